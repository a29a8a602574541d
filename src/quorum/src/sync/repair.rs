//! Counts a member's self-repairs, raises their alarm, and decides whether the data that a snapshot
//! replaces goes into the quarantine.
//!
//! A snapshot usually replaces a prefix of the leader's history, which needs no quarantine. To
//! recognise the exceptions, a Ferrokeeper leader puts the last zxid of each epoch in its log into
//! the SNAP packet, whose data Java ignores.

use std::sync::atomic::Ordering;
use std::time::Duration;

use base::ids::Zxid;
use storage::quarantine::Reason;
use storage::repair::HistoryWithoutLog;
use storage::{Install, LastRepair, StorageError};
use telemetry::alarms::{Alarm, AlarmKind};
use zab::timeline::Lineage;
use zab::{FORGOTTEN_EPOCHS_MAX, TreeVerdict};

use super::Synchroniser;
use crate::records::Records;

const ALARM_DURATION: Duration = Duration::from_hours(24);

impl Synchroniser {
    /// Records a repair if the tree that is replaced was wrong, and returns the reason. A repair
    /// keeps the old data as evidence.
    pub(super) fn record_divergence(
        &self,
        verdict: TreeVerdict,
    ) -> Result<Option<String>, StorageError> {
        let TreeVerdict::Wrong(zxid) = verdict else {
            return Ok(None);
        };
        base::hooks::reached("tree differs");
        let why = format!("the tree differed from that of most members at zxid {zxid}");
        self.record_repair(&why)?;
        Ok(Some(why))
    }

    pub(super) fn record_repair(&self, why: &str) -> Result<(), StorageError> {
        self.records.files.repairs().record(why)?;
        self.publish_repairs();
        Ok(())
    }

    /// Whether the last repair is at least an hour old.
    pub(crate) fn may_repair(&self) -> bool {
        self.records.files.repairs().wait().is_zero()
    }

    /// Sets the counter and the alarm from the durable record.
    pub(crate) fn publish_repairs(&self) {
        let Some(last) = self.records.files.repairs().last() else {
            return;
        };

        let repairs = &self.context.stats.repairs;
        repairs.store(last.count, Ordering::Relaxed);

        if let Some(rest) = ALARM_DURATION.checked_sub(last.age()) {
            let LastRepair { why, time, .. } = last;
            let text = format!(
                "this member has replaced its data, because {why}. Check the disk and the memory. If they are sound, \
                 report a bug. The old data stays in ferrokeeper/quarantine until you delete it."
            );
            let alarm = Alarm::new(AlarmKind::Repaired, text).since(time);
            self.context.alarms.raise(alarm.lasting(rest));
        }
    }

    /// Whether the log, which ends at `last`, may stay beside the leader's snapshot. A log that
    /// lacks transactions may not, because after a return to Java, Java would send a DIFF across
    /// the gap (ZOOKEEPER-2846).
    pub(super) fn may_keep_log(&self, snapshot: Zxid, last: Zxid) -> bool {
        let epoch = self.records.epochs.read(|epochs| {
            // Restored files may have other transactions under the same zxids.
            let is_restored = epochs.is_restored() || epochs.record().standing.is_lost();
            // Java may store an epoch before the history that belongs to it (ZOOKEEPER-4643).
            let is_ours = epochs.record().confirmed_identity().is_some();
            epochs.current().filter(|_| is_ours && !is_restored)
        });

        epoch.is_some_and(|epoch| {
            self.leader_history
                .lock()
                .is_level_with(snapshot, last, epoch)
        })
    }

    /// Whether this member is intact, and the ensemble has skipped epochs since its last leader.
    /// The new leader's history may then come from a copy, which has other transactions under the
    /// zxids that this member has used since a restore. Timelines keep such a leader out, but a
    /// copy from Java has none.
    fn may_have_reused_zxids(&self) -> bool {
        self.records.epochs.read(|epochs| {
            let record = epochs.record();
            let both = epochs.accepted().zip(epochs.current());
            let has_skipped = both
                .is_some_and(|(accepted, current)| accepted.0 - current.0 >= FORGOTTEN_EPOCHS_MAX);
            has_skipped && record.confirmed_identity().is_some() && !record.standing.is_lost()
        })
    }

    /// Keeps the files that the leader's snapshot replaces in the quarantine, if they may still be
    /// needed. Their log ends at `last`, and `diverged` says why their tree was wrong, if so.
    /// Damaged files are left to [`Install::replace_damaged`]. For intact files, the first case
    /// that applies decides:
    ///
    /// - The leader lacks a transaction that this member has applied, as when this member is at
    ///   0x500000009 and the leader's epoch 5 ends at 0x500000007. The files are kept as lost
    ///   writes.
    /// - The tree was wrong. The files are kept as evidence.
    /// - The leader may have other transactions under the same zxids. The files are kept.
    /// - The leader's known history does not reach back far enough to tell, or lacks the end of the
    ///   log of a member that counts as having lost data. The files are kept, unless the quarantine
    ///   has replaced files already.
    ///
    /// Otherwise the files hold a prefix of the leader's history, and need no quarantine.
    pub(super) fn quarantine_replaced_data(
        &self,
        install: &Install,
        last: Zxid,
        diverged: Option<String>,
    ) -> Result<(), StorageError> {
        let Records { epochs, files, .. } = &*self.records;
        if let Some(history) = files.history_without_log() {
            self.quarantine_history_without_log(install, &history)?;
        }
        if files.damage().is_some() {
            return epochs.write(|epochs| install.replace_damaged(epochs));
        }

        let committed = self.context.tree.read().applied_zxid();
        let has = self.leader_history.lock().has(committed);
        if let Some(why) = diverged.filter(|_| has != Some(false)) {
            return install.keep_old(Reason::Diverged, &why);
        }

        // The commit mark of a copy lags behind its log, so the rest of the log may have been
        // committed too.
        let lacks_end_of_copy = epochs.read(|epochs| epochs.record().standing.is_lost())
            && self.leader_history.lock().has(last) == Some(false);
        let end = match has {
            Some(false) => return self.quarantine_lost_writes(install, committed),
            Some(true) | None if self.may_have_reused_zxids() => last,
            Some(true) if !lacks_end_of_copy => return Ok(()),
            // A mere possibility arises on ordinary days, and must not fill the disk with copies.
            _ if files.has_copy(Reason::Replaced) => return Ok(()),
            Some(true) => last,
            None => committed,
        };
        install.keep_old(Reason::Replaced, &leader_lacks("may lack", end))
    }

    /// Keeps the dataDir of a member whose log is missing as expected, unless the leader provably
    /// has all of it.
    fn quarantine_history_without_log(
        &self,
        install: &Install,
        history: &HistoryWithoutLog,
    ) -> Result<(), StorageError> {
        // Without a log this member has shown no timeline to the leader. Its record has the
        // leader's timeline by now.
        let (timeline, epoch) = self.records.epochs.read(|epochs| {
            let epoch = epochs.accepted().unwrap_or_default();
            (epochs.record().timeline.clone(), epoch)
        });
        let leader = Lineage::new(&timeline, epoch, Zxid::ZERO);
        let committed = history.committed;
        let own = Lineage::new(&history.timeline, committed.epoch(), committed);

        let has = self.leader_history.lock().has(committed);
        if has == Some(false) || own.fork(leader).is_some() {
            self.quarantine_lost_writes(install, committed)
        } else if has == Some(true) && leader.has_end_of(own) {
            Ok(())
        } else {
            install.keep_old(Reason::WithoutLog, &leader_lacks("may lack", committed))
        }
    }

    /// Keeps files with committed transactions that the leader lacks, and raises the alarm.
    fn quarantine_lost_writes(
        &self,
        install: &Install,
        committed: Zxid,
    ) -> Result<(), StorageError> {
        let why = leader_lacks("lacks", committed);
        install.keep_old(Reason::Replaced, &why)?;

        // Beside Java and with imported data, this member's idea of what was committed may be
        // wrong.
        let epochs = &self.records.epochs;
        if epochs.read(|epochs| epochs.record().confirmed_identity().is_some()) {
            let text = format!(
                "{why}. This member's former data is in ferrokeeper/quarantine/replaced: check with `ferrokeeper history` \
                 whether the applications need any of those writes"
            );
            // The election may raise an alarm of this kind too, which must not replace this text.
            let alarm = Alarm::new(AlarmKind::DataMayBeLost, text).about(self.id);
            self.context.alarms.raise(alarm.lasting(ALARM_DURATION));
        }
        Ok(())
    }
}

fn leader_lacks(lacks: &str, end: Zxid) -> String {
    format!("the leader {lacks} transactions that this member had committed, up to zxid {end}")
}

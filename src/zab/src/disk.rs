//! Tracks what is durable on this server's disk and which writes are in flight.
//!
//! Must not know why something is written. Roles consult it before they acknowledge anything. What
//! is committed is delivered at once, even if it is not durable here (`peer::backlog`). Corresponds
//! to Java's epoch files and `SyncRequestProcessor`, as the roles see them.

use std::collections::{BTreeMap, VecDeque};

use base::ids::{Epoch, LinkId, ServerId, Zxid};
use proto::additions::identity::MemberRecord;
use proto::additions::standing::{Lead, MemberStanding};
use proto::additions::trailer::MemberSummary;

use super::pop_if;
use crate::own_record::{OwnHistory, OwnRecord};
use crate::timeline::Lineage;
use crate::{Durable, LogShape, Mark, Output, Txn, Write};

/// The state of the disk as it will be once all writes in flight have completed, and how far those
/// writes have got.
#[derive(Debug)]
pub(super) struct Disk {
    accepted_epoch: Epoch,
    current_epoch: Epoch,
    /// The epoch since which all leaders have logged a fence for each session that moved, as the
    /// leader of the current epoch announced (`fencing`). Not durable, because `None` is always
    /// safe.
    pub(super) fenced_since: Option<Epoch>,
    /// The log, including entries that are not durable yet.
    log: LogShape,
    /// The log is durable up to here.
    durable: Zxid,
    /// The log is known to be committed up to here, and has been delivered.
    committed: Zxid,
    /// Sync responses and tree measurements. Each is emitted after its zxid is delivered, and
    /// before any later zxid.
    after_delivery: VecDeque<(Zxid, Output)>,
    /// False from the start of a snapshot until the snapshot is installed or the old tree is loaded
    /// again.
    has_tree: bool,
    /// The last zxid of a history that was restored from a backup.
    restored: Option<Zxid>,
    /// The disk has no space to extend the log.
    is_log_out_of_space: bool,
    /// The log after this zxid is too large for a DIFF.
    far_behind: Option<Zxid>,
    /// Like the epochs, the member record may not be durable yet.
    own: OwnRecord,
    /// Marks of the writes in flight, in order.
    pending: VecDeque<Mark>,
}

impl Disk {
    /// Takes over the state that the driver has found at startup. The whole log is durable then.
    pub(super) fn new(durable: Durable) -> Disk {
        let last = durable.log.last();
        assert!(
            durable.log.contains(durable.delivered),
            "the last applied zxid, {}, is not in the log, {:?}",
            durable.delivered,
            durable.log
        );

        Disk {
            own: OwnRecord::new(&durable),
            accepted_epoch: durable.accepted_epoch,
            current_epoch: durable.current_epoch,
            fenced_since: None,
            log: durable.log,
            durable: last,
            committed: durable.delivered,
            after_delivery: VecDeque::new(),
            restored: durable.is_restored.then_some(last),
            has_tree: true,
            is_log_out_of_space: false,
            far_behind: None,
            pending: VecDeque::new(),
        }
    }

    pub(super) fn accepted_epoch(&self) -> Epoch {
        self.accepted_epoch
    }

    pub(super) fn current_epoch(&self) -> Epoch {
        self.current_epoch
    }

    pub(super) fn record(&self) -> &MemberRecord {
        self.own.record()
    }

    pub(super) fn record_changes(&self) -> u64 {
        self.own.changes()
    }

    /// Writes the record if `change` changes it.
    pub(super) fn update_record(
        &mut self,
        change: impl FnOnce(&mut MemberRecord),
        out: &mut Vec<Output>,
    ) {
        if let Some(record) = self.own.update(change) {
            self.write(Write::Record(Box::new(record)), out);
        }
    }

    /// Stops voting, and uses this record of a lost member in memory only. The disk keeps the
    /// former record until a leader's snapshot replaces the data, so a restart undoes the step.
    pub(super) fn assume_data_lost(&mut self, record: MemberRecord) {
        self.own.assume_loss(record);
    }

    /// Replaces the record's positions: for each voter, the last committed zxid that the voter is
    /// known to have acknowledged. Older positions remain true, so no write is requested. The
    /// driver stores the positions periodically.
    pub(super) fn set_reached(&mut self, reached: BTreeMap<ServerId, Zxid>) {
        self.own.set_positions(reached);
    }

    /// How far this server's history reaches: see [`MemberSummary::history`]. A lost server's
    /// history may be incomplete, and so counts as none.
    pub(super) fn history(&self) -> Zxid {
        if self.standing().is_lost() {
            return Zxid::ZERO;
        }
        crate::vote::history(self.current_epoch, self.log.last())
    }

    /// The end of the log, if this server has no vote but may lead from its files: see
    /// [`MemberSummary::copy_end`].
    pub(super) fn copy_end(&self) -> Option<Zxid> {
        (self.standing().may_lead() == Lead::FromCopy).then(|| self.log.last())
    }

    /// What the record's timeline proves about this server's history.
    pub(super) fn lineage(&self) -> Lineage<'_> {
        Lineage::new(&self.record().timeline, self.current_epoch, self.log.last())
    }

    /// What this server tells other Ferrokeeper members about itself.
    pub(super) fn summary(&self) -> MemberSummary {
        MemberSummary {
            record: self.record().clone(),
            history: Some(self.history()),
            log_end: Some(self.log.last()),
            current_epoch: Some(self.current_epoch),
            copy_end: self.copy_end(),
            is_empty: self.own_history() != OwnHistory::Durable,
        }
    }

    pub(super) fn log(&self) -> &LogShape {
        &self.log
    }

    pub(super) fn durable(&self) -> Zxid {
        self.durable
    }

    pub(super) fn committed(&self) -> Zxid {
        self.committed
    }

    pub(super) fn own_history(&self) -> OwnHistory {
        self.own.history(self.current_epoch)
    }

    /// The standing by which this server acts.
    pub(super) fn standing(&self) -> MemberStanding {
        self.own.standing()
    }

    /// Whether `zxid` belongs to a restored history. Another server may have different transactions
    /// under the same zxid.
    pub(super) fn is_from_backup(&self, zxid: Zxid) -> bool {
        self.restored.is_some_and(|end| zxid <= end)
    }

    pub(super) fn note_far_behind(&mut self, zxid: Zxid) {
        self.far_behind = self.far_behind.max(Some(zxid));
    }

    /// Whether a learner at `zxid` is missing too many bytes for a DIFF, and a snapshot would
    /// advance it.
    pub(super) fn is_far_behind(&self, zxid: Zxid) -> bool {
        Some(zxid) <= self.far_behind && zxid < self.committed
    }

    /// Whether this server wants a snapshot because the log is out of space: the leader's tree may
    /// be smaller.
    pub(super) fn is_log_out_of_space(&self) -> bool {
        self.is_log_out_of_space
    }

    pub(super) fn mark_log_out_of_space(&mut self) {
        self.is_log_out_of_space = true;
    }

    /// The log has the leader's whole history, so it is no longer out of space.
    pub(super) fn clear_log_out_of_space(&mut self) {
        self.is_log_out_of_space = false;
    }

    /// Whether no write is in flight.
    pub(super) fn is_idle(&self) -> bool {
        self.pending.is_empty()
    }

    /// Asserts that the commit point and the durable end lie within the log. Called after every
    /// step.
    pub(super) fn assert_order(&self) {
        let last = self.log.last();
        assert!(
            self.log.base() <= self.committed && self.committed.max(self.durable) <= last,
            "the log's positions are out of order: {self:?}"
        );
        assert!(
            self.durable == last || !self.is_idle(),
            "the end of the log is neither durable nor being written: {self:?}"
        );
    }

    pub(super) fn is_writing_committed_config(&self) -> bool {
        let mut pending = self.pending.iter();
        pending.any(|mark| matches!(mark, Mark::CommittedConfig(_)))
    }

    fn is_log_idle(&self) -> bool {
        !self.pending.iter().any(|mark| matches!(mark, Mark::Log(_)))
    }

    /// Asks the driver for a write, and at once updates the state that roles see. The write is
    /// pending until [`Disk::on_persisted`]. Panics if the write would break an invariant, such as
    /// truncating an applied transaction.
    pub(super) fn write(&mut self, write: Write, out: &mut Vec<Output>) {
        match &write {
            Write::AcceptedEpoch(epoch) => {
                assert!(*epoch > self.accepted_epoch, "acceptedEpoch must increase");
                self.accepted_epoch = *epoch;
            }
            Write::CurrentEpoch(epoch) => {
                assert!(*epoch >= self.current_epoch && *epoch <= self.accepted_epoch);
                self.current_epoch = *epoch;
                self.own.on_epoch_write();
            }
            Write::Append(txns) => {
                assert!(!txns.is_empty(), "an append has no transactions");
                for txn in txns {
                    self.log
                        .append(txn.zxid)
                        .expect("roles validate the zxid order");
                }
            }
            Write::Truncate(zxid) => {
                assert!(self.is_log_idle(), "truncation during an append");
                assert!(*zxid >= self.committed, "truncation of delivered entries");
                assert!(self.log.truncate(*zxid), "truncation to an unknown zxid");
                self.durable = self.durable.min(*zxid);
            }
            Write::Snapshot { zxid, .. } => {
                assert!(self.is_log_idle(), "snapshot during an append");
                self.log = LogShape::starting_at(*zxid);
                self.durable = *zxid;
                self.committed = *zxid;
                self.is_log_out_of_space = false;
                self.restored = None;
                self.far_behind = None;
            }
            Write::Record(record) => assert_eq!(**record, *self.own.record()),
            Write::DropSnapshot(_) | Write::SeenConfig(_) | Write::CommittedConfig(_) => {}
        }

        self.pending.push_back(write.mark());
        out.push(Output::Persist(write));
    }

    pub(super) fn append(&mut self, txns: Vec<Txn>, out: &mut Vec<Output>) {
        self.write(Write::Append(txns), out);
    }

    pub(super) fn has_tree(&self) -> bool {
        self.has_tree
    }

    /// Has the driver free the tree, and receive a snapshot on this link.
    pub(super) fn receive_snapshot(&mut self, link: LinkId, out: &mut Vec<Output>) {
        self.has_tree = false;
        out.push(Output::ReceiveSnapshot(link));
    }

    /// Replaces the tree and the log by the received snapshot. The record is written first, so that
    /// after a crash the new files do not pass for the old ones.
    pub(super) fn install(&mut self, link: LinkId, zxid: Zxid, out: &mut Vec<Output>) {
        if let Some(record) = self.own.confirm_loss() {
            self.write(Write::Record(Box::new(record)), out);
        }

        self.update_record(|record| record.standing = record.standing.snapshot(), out);
        self.write(Write::Snapshot { link, zxid }, out);
    }

    /// Records a completed write. Writes complete in order, and one [`Mark::Log`] may cover several
    /// appends.
    pub(super) fn on_persisted(&mut self, mark: Mark) {
        let Mark::Log(zxid) = mark else {
            let expected = self.pending.pop_front();
            assert_eq!(Some(mark), expected, "disk writes complete in order");
            if let Mark::CurrentEpoch(_) = mark {
                self.own.on_epoch_durable();
            }
            self.has_tree |= matches!(mark, Mark::Snapshot(_) | Mark::DropSnapshot(_));
            return;
        };

        let covered = |pending: &Mark| matches!(pending, Mark::Log(last) if *last <= zxid);
        assert!(
            self.pending.front().is_some_and(covered),
            "log durable up to {zxid}, while {:?} was to be written",
            self.pending.front()
        );

        while self.pending.front().is_some_and(covered) {
            self.pending.pop_front();
        }
        assert!(zxid > self.durable, "{zxid} was durable already");
        self.durable = zxid;
    }

    /// Advances the commit point to `zxid`, and has the driver apply the log up to there. Queued
    /// responses are emitted in between, each after the zxid that the response waits for. Lower
    /// values are ignored.
    pub(super) fn commit(&mut self, zxid: Zxid, out: &mut Vec<Output>) {
        assert!(
            zxid <= self.committed || self.log.contains(zxid),
            "{zxid} is committed and not in the log"
        );

        while let Some((after, response)) =
            pop_if(&mut self.after_delivery, |(after, _)| *after <= zxid)
        {
            self.deliver(after, out);
            assert_eq!(after, self.committed, "a delivery overtook a sync response");
            out.push(response);
        }

        self.deliver(zxid, out);
    }

    fn deliver(&mut self, zxid: Zxid, out: &mut Vec<Output>) {
        if zxid > self.committed {
            assert!(self.has_tree, "delivery of {zxid} without a tree");
            self.committed = zxid;
            out.push(Output::Deliver(zxid));
        }
    }

    /// Emits the response to a sync after `zxid`, which may not be in the log yet, and before any
    /// later commit: the client may have pipelined more requests after the sync, and gets all
    /// responses in order.
    pub(super) fn emit_after(&mut self, zxid: Zxid, output: Output, out: &mut Vec<Output>) {
        let at = self
            .after_delivery
            .partition_point(|(after, _)| *after <= zxid);
        self.after_delivery.insert(at, (zxid, output));
        self.commit(self.committed, out);
    }

    /// Drops the queued sync responses when the role ends.
    pub(super) fn drop_sync_responses(&mut self) {
        self.after_delivery.clear();
    }

    /// Forgets the log's entries up to `zxid`, but none that is not committed.
    pub(super) fn purge(&mut self, zxid: Zxid) {
        self.log.purge(zxid.min(self.committed));
    }
}

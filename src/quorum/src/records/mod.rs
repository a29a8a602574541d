//! What a member keeps on disk: the stores, the epochs, the member record and the configuration
//! files.

mod config_files;
mod epochs;
pub mod recovery;
mod start;

use std::sync::Arc;

use base::hooks::reached;
use base::ids::{ServerId, SessionId, Zxid};
use base::locks::Mutex;
use config_files::ConfigFiles;
use context::Context;
use epochs::SharedEpochs;
use pipeline::Replica;
use proto::additions::identity::MemberRecord;
use proto::additions::timeline::Timeline;
pub(crate) use start::without_discarded_version;
pub use start::{forget_initialize, start_standalone};
use storage::{Epochs, Files, Log, LogHandle, StateStore, StorageError};
use telemetry::alarms::AlarmKind;
use zab::{Peer, Write};

const LOST_DATA: &str = "this member has lost its data, or has only an older copy, and does not vote until a leader has \
    brought it up to date. If there is no leader, start the other voters that have data. If they still elect none, stop \
    the member with the newest data, run `ferrokeeper ensemble recover zoo.cfg` there, and let the others join it. See \
    `ferrokeeper help lost-quorum`";

/// The stores on disk, which a leader's snapshot may replace.
pub struct Stores {
    pub log: LogHandle,
    pub state: Arc<StateStore>,
    pub files: Files,
    pub epochs: Epochs,
    /// See [`storage::Opened`].
    pub ran_out_of_space: bool,
}

/// The stores and the small files of a running member.
pub(crate) struct Records {
    /// The end of the log at startup, if the files had no commit mark, as after Java has run or
    /// after a restore.
    pub unmarked_log_end: Option<Zxid>,
    /// The timeline at startup. A recovered member replaces its timeline when it is elected.
    pub timeline_at_start: Timeline,
    context: Arc<Context>,
    replica: Arc<dyn Replica>,
    pub log: LogHandle,
    pub state: Arc<StateStore>,
    pub files: Files,
    pub epochs: SharedEpochs,
    /// `None` if reconfiguration is disabled, because then only the operator's file exists.
    config_files: Option<Mutex<ConfigFiles>>,
}

impl Records {
    /// Executes a write of the state machine. Call on the log writer, which keeps the writes in
    /// order.
    pub(crate) fn write(&self, log: &mut Log, write: Write) -> Result<(), StorageError> {
        let files = self.config_files.as_ref();
        match write {
            Write::AcceptedEpoch(epoch) => self.epochs.write(|epochs| epochs.set_accepted(epoch)),
            Write::CurrentEpoch(epoch) => self.epochs.write(|epochs| epochs.set_current(epoch)),
            Write::Record(record) => self.epochs.write(|epochs| epochs.set_record(*record)),
            Write::SeenConfig(new) => files.map_or(Ok(()), |files| files.lock().see(&new)),
            Write::CommittedConfig(new) => files.map_or(Ok(()), |files| files.lock().commit(&new)),
            Write::Truncate(zxid) => log.truncate(zxid),
            Write::Append(_) | Write::Snapshot { .. } | Write::DropSnapshot(_) => {
                unreachable!("appends go to the pipeline, and snapshots to the synchroniser")
            }
        }
    }

    pub(crate) fn is_reconfig_enabled(&self) -> bool {
        self.config_files.is_some()
    }

    fn applied_and_durable(&self) -> Zxid {
        self.context
            .tree
            .read()
            .applied_zxid()
            .min(self.log.last_zxid())
    }

    /// Persists the zxid up to which the log is known to be committed.
    pub(crate) fn note_committed(&self) {
        let zxid = self.applied_and_durable();
        // A lower mark would hide the rest of that log from read-only mode after a restart.
        if Some(zxid) >= self.unmarked_log_end {
            self.epochs.write(|epochs| epochs.note_committed(zxid));
        }
    }

    /// Clears the fuzzy flag. Call this once the tree has a leader's complete history.
    pub(crate) fn mark_tree_exact(&self) {
        if self.epochs.read(Epochs::is_fuzzy) {
            let zxid = self.applied_and_durable();
            if let Err(e) = self.epochs.write(|epochs| epochs.set_exact_from(zxid)) {
                storage::fatal(&e);
            }
        }
    }

    /// Stores how far each voter is known to be, which is the field `reached` of `known`. The other
    /// fields are not stored here, because they must stay in order with the state machine's writes.
    pub(crate) fn store_positions(&self, known: MemberRecord) {
        self.epochs.write(|epochs| {
            let record = MemberRecord {
                reached: known.reached,
                ..epochs.record().clone()
            };
            // The file is replaced atomically, and the older positions remain true.
            if record != *epochs.record()
                && let Err(e) = epochs.set_record(record)
            {
                storage::warn_or_exit("record the positions of the voters", &e);
            }
        });
    }

    /// Closes the sessions that come from a backup, because their clients cannot know what happened
    /// to their ephemeral znodes. Call on a new leader.
    ///
    /// If this member is the restored one, closes all sessions, and returns their ids. Any other
    /// member closes only the sessions whose timeout marks them as restored, and returns `None`.
    pub(crate) fn end_restored_sessions(&self) -> Option<Vec<SessionId>> {
        let is_restored = self.epochs.read(Epochs::is_restored);
        let is_over = |timeout| is_restored || timeout == datatree::session::RESTORED_TIMEOUT;
        let ending = self.replica.session_tracker().end_sessions(is_over);
        is_restored.then_some(ending)
    }

    /// Clears the durable flag which says that this member's data was restored from a backup.
    pub(crate) fn forget_restore(&self) {
        if self.epochs.read(Epochs::is_restored)
            && let Err(e) = self.epochs.write(|epochs| epochs.set_restored(false))
        {
            storage::fatal(&e);
        }
    }

    /// Clears the restore flag if none of these sessions is in the tree any more.
    pub(crate) fn forget_restore_once_closed(&self, sessions: &[SessionId]) {
        let tree = self.context.tree.read();
        let is_closed = |id: &SessionId| tree.session_timeout(*id).is_none();
        if sessions.iter().all(is_closed) {
            drop(tree);
            self.forget_restore();
        }
    }

    /// Raises or clears the alarm `lost_data`. Called at startup, after each notification, and
    /// whenever the member record is written.
    pub(crate) fn report_lost_data(&self, peer: &Peer) {
        let standing = peer.record().standing;
        if standing.is_lost() {
            reached("lost data");
        }

        let advice = || {
            let specific = standing.awaits().map(advice_after_join);
            let specific = specific.or_else(|| self.damage_advice());
            specific.unwrap_or(LOST_DATA.to_owned())
        };
        self.context
            .alarms
            .set(AlarmKind::LostData, standing.is_lost().then(advice));
    }

    /// The text of the alarm `lost_data`, if the cause is damage or a missing log.
    fn damage_advice(&self) -> Option<String> {
        let mut cause = self.files.damage()?;
        if self.files.history_without_log().is_some() {
            cause = "dataLogDir is new, as snapshot.atStop allows".to_owned();
        }

        Some(format!(
            "{cause}. This member leaves its files in place, and does not vote until a leader has sent a snapshot. \
             If a volume is not mounted, mount it and restart this member. Otherwise start all other voters. If no \
             voter has intact data, stop all members, run `ferrokeeper recover zoo.cfg` on each, and start them. If \
             the intact voters are behind, run `ferrokeeper ensemble recover zoo.cfg` on the member with the newest \
             data instead, and let the others join it. To start over without data, add --empty to `recover` on all members. \
             See `ferrokeeper help corrupted-data`"
        ))
    }
}

/// The text of the alarm `lost_data`, if the operator has let this member join server `source`.
fn advice_after_join(source: ServerId) -> String {
    format!(
        "this member waits for the data of server {source}, whose ensemble it has joined. If that ensemble serves, \
         there is nothing to do. Otherwise start server {source}, and let the other members join it too. \
         If a different server has the right data, stop this member, and run \
         `ferrokeeper ensemble recover zoo.cfg --join HOST`. To start anew without any data, run `ferrokeeper recover \
         zoo.cfg --empty` on all members instead. See `ferrokeeper help lost-quorum`"
    )
}

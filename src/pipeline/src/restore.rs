//! Online restore for a standalone server: an operator's backup replaces the tree, on disk and in memory. Corresponds
//! to Java's `ZooKeeperServer.restoreFromSnapshot`, which only replaces the in-memory tree.

use std::sync::Arc;
use std::sync::mpsc::sync_channel;
use std::time::Duration;

use base::ids::{Epoch, SessionId, Zxid};
use base::time::WallTime;
use datatree::ops::outstanding::Pending;
use datatree::ops::{self, Rules, Unwatched, Write, WriteContext};
use datatree::tree::Tree;
use storage::{Log, StateStore, StorageError};

use crate::checkpoint::recovery::{TtlsDisabled, check_types, remove_orphans};
use crate::checkpoint::stored_bytes;
use crate::role::Role;
use crate::{NewRole, Pipeline};

/// Why the tree was not replaced.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    #[error("restore is only supported on a standalone server")]
    NotStandalone,
    #[error(transparent)]
    Types(#[from] TtlsDisabled),
    #[error("the disk has no space for the restored data beside the current data")]
    NoSpace,
    #[error("the server is stopping")]
    Stopping,
    /// Nothing has changed, so the server resumes with the old tree.
    #[error(transparent)]
    BeforeSwitch(StorageError),
    /// A restart may find either tree, so clients must not see the old one again. The sync thread stops the process with
    /// the original error, so only the message is kept here.
    #[error("{0}")]
    InSwitch(String),
}

impl Pipeline {
    /// Replaces the tree with `new`, discarding earlier acknowledged writes. Clients are disconnected and reconnect to
    /// the new tree. Blocks. After an error either nothing has changed, or the server is stopping.
    pub fn restore(
        self: &Arc<Self>,
        mut new: Tree,
        state: Arc<StateStore>,
    ) -> Result<(), RestoreError> {
        if self.role() != Role::Standalone {
            return Err(RestoreError::NotStandalone);
        }
        check_types(&new)?;
        remove_orphans(&mut new);
        if state.files().spare_bytes() <= stored_bytes(&new) {
            return Err(RestoreError::NoSpace);
        }
        self.stop_serving();
        let (done, outcome) = sync_channel(1);
        let pipeline = self.clone();
        self.sync.log_job(Box::new(move |log| {
            let seen = pipeline.await_applied(log);
            // So after a crash at any point, a restart finds either the old tree or one that accepts the old clients.
            if seen > new.applied_zxid() {
                begin_epoch(&mut new, &pipeline.context.rules, seen.epoch().next());
            }
            let install = match state.files().stage(&new) {
                Ok(install) => install,
                Err(e) => {
                    let _ = done.send(Err(RestoreError::BeforeSwitch(e)));
                    return Ok(());
                }
            };
            let handle = log.handle();
            let checkpointer = pipeline.checkpointer(&state, &handle);
            let result = checkpointer.install(new, install, log);
            let failure = |e: &StorageError| RestoreError::InSwitch(e.to_string());
            let _ = done.send(result.as_ref().copied().map_err(failure));
            result
        }));
        let result = outcome.recv().map_err(|_| RestoreError::Stopping)?;
        if !matches!(result, Err(RestoreError::InSwitch(_))) {
            self.set_role(NewRole::Standalone);
        }
        result
    }

    /// Waits until the whole log is applied, and returns its last zxid. The new tree must not reuse these zxids.
    fn await_applied(&self, log: &Log) -> Zxid {
        while self.tree().applied_zxid() < log.last_zxid() {
            std::thread::sleep(Duration::from_millis(1));
        }
        log.last_zxid()
    }
}

/// Starts an epoch that no client has seen, and closes all sessions, in a tree that is about to be installed. The first
/// transaction for this is a no-op. Returns the zxid of the last one.
///
/// Without the new epoch, every server would reject clients that have seen a later zxid. And if such a client resumed
/// its session, the client would rely on locks that are gone.
pub fn begin_epoch(tree: &mut Tree, rules: &Rules, epoch: Epoch) -> Zxid {
    let sessions = tree.sessions().map(|(id, _)| (Write::CloseSession, id));
    let nothing = (Write::Unknown, SessionId::NONE);
    let requests: Vec<_> = std::iter::once(nothing).chain(sessions).collect();
    let mut zxid = Zxid::new(epoch, 0);
    for (op, session) in requests {
        zxid = zxid.next();
        let mut txn = Vec::new();
        let mut ctx = WriteContext {
            tree,
            pending: &mut Pending::default(),
            rules,
            session,
            session_error: None,
            ephemeral_error: None,
            ids: &[],
            zxid,
            time: WallTime::now(),
            is_remote: true,
            members: None,
            work_meter: Default::default(),
        };
        ops::write(&mut ctx, 0, op, &[], &mut txn);
        if let Err(e) = ops::apply(tree, &txn, &mut Unwatched) {
            panic!("cannot decode a server-generated transaction: {e}");
        }
    }
    zxid
}

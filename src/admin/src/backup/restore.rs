//! Online restore for a standalone server: an operator's backup replaces the tree, on disk and in
//! memory. Corresponds to Java's `ZooKeeperServer.restoreFromSnapshot`, which only replaces the
//! in-memory tree.

use std::io::ErrorKind;
use std::sync::Arc;
use std::sync::mpsc::sync_channel;
use std::time::Duration;

use base::ids::{Epoch, SessionId, Zxid};
use base::time::WallTime;
use checkpoint::recovery::{TtlsDisabled, check_types, remove_orphans};
use context::{Context, PipelineRole};
use datatree::ops::outstanding::Pending;
use datatree::ops::{self, Rules, Unwatched, Write, WriteContext};
use datatree::tree::Tree;
use pipeline::{Clients, JobLength, NewRole, Pipeline};
use storage::quarantine::Reason;
use storage::{Install, Log, StateStore, StorageError};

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
    /// A restart may find either tree, so clients must not see the old one again. The sync thread
    /// stops the process with the original error, so only the message is kept here.
    #[error("{0}")]
    InSwitch(String),
}

impl RestoreError {
    pub(crate) fn kind(&self) -> ErrorKind {
        match self {
            Self::NoSpace | Self::BeforeSwitch(StorageError::NoSpace { .. }) => {
                ErrorKind::StorageFull
            }
            _ => ErrorKind::Other,
        }
    }
}

/// Replaces the tree with `new`, and moves all history into the quarantine. Clients are
/// disconnected and reconnect to the new tree. Blocks. After an error either nothing has changed,
/// or the server is stopping.
pub fn restore(
    pipeline: &Pipeline,
    mut new: Tree,
    state: Arc<StateStore>,
) -> Result<(), RestoreError> {
    let context = pipeline.context().clone();
    let replica = pipeline.replica();
    if context.role() != PipelineRole::Standalone {
        return Err(RestoreError::NotStandalone);
    }

    check_types(&new)?;
    remove_orphans(&mut new);
    if state.files().spare_bytes() <= new.stored_bytes() {
        return Err(RestoreError::NoSpace);
    }

    replica.set_role(NewRole::Looking(Clients::Close));
    let (done, outcome) = sync_channel(1);
    replica.log_job(
        JobLength::WholeTree,
        Box::new(move |log| {
            let seen = await_applied(&context, log);
            // So after a crash at any point, a restart finds either the old tree or one that
            // accepts the old clients.
            if seen > new.applied_zxid() {
                begin_epoch(&mut new, &context.rules, seen.epoch().next());
            }

            let install = match prepare(&state, &new, seen) {
                Ok(install) => install,
                Err(e) => {
                    let _ = done.send(Err(RestoreError::BeforeSwitch(e)));
                    return Ok(());
                }
            };

            let result = checkpoint::replace::install(&context, &state, new, install, log);
            let failure = |e: &StorageError| RestoreError::InSwitch(e.to_string());
            let _ = done.send(result.as_ref().copied().map_err(failure));
            result
        }),
    );

    let result = outcome.recv().map_err(|_| RestoreError::Stopping)?;
    // After a failure in the switch a restart may find either tree, so the old one must not be
    // served again.
    if !matches!(result, Err(RestoreError::InSwitch(_))) {
        replica.set_role(NewRole::Standalone);
    }
    result
}

/// Stages the new tree, and keeps the present files in the quarantine. Their log ends at `last`.
fn prepare(state: &StateStore, new: &Tree, last: Zxid) -> Result<Install, StorageError> {
    let install = state.files().stage(new)?;
    let why = format!("the AdminServer's `restore` has replaced the data at zxid {last}");
    install.keep_old(Reason::BeforeRestore, &why)?;
    Ok(install)
}

/// Waits until the whole log is applied, and returns its last zxid. The new tree must not reuse
/// these zxids.
fn await_applied(context: &Context, log: &Log) -> Zxid {
    while context.tree.read().applied_zxid() < log.last_zxid() {
        std::thread::sleep(Duration::from_millis(1));
    }
    log.last_zxid()
}

/// Starts an epoch that no client has seen, and closes all sessions, in a tree that is about to be
/// installed. The first transaction for this is a no-op. Returns the zxid of the last one.
///
/// Without the new epoch, every server would reject clients that have seen a later zxid. And if
/// such a client resumed its session, the client would rely on locks that are gone.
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

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::sync::mpsc::channel;

    use base::child_process::in_mount_namespace;
    use base::time::millis;
    use datatree::tree::stored::StoredNode;
    use datatree::tree::{Kind, NewNode};
    use pipeline::testing::{OK, Rig, Shorthand, Stop, create, opened, stores, wait_until};
    use storage::testing::SmallDisk;

    use super::*;

    #[test]
    fn containers_are_not_removed_during_restore() {
        let dir = tempfile::tempdir().unwrap();
        let (log, state) = stores(dir.path());
        let rig = Rig::new();
        let mut other = Tree::new(true);
        let acl = other.open_acl();
        let orphan = NewNode {
            path: "/lock",
            data: None,
            acl,
            kind: Kind::Ephemeral(SessionId(7)),
            parent_cversion: -1,
            zxid: Zxid(1),
            time: WallTime::ZERO,
        };
        other.create(orphan).unwrap();
        let zxid = Zxid(1000);
        other.set_last_zxid(zxid);
        std::thread::scope(|scope| {
            scope.spawn(|| rig.pipeline.run_sync(log).unwrap());
            let _stop = Stop(&rig.pipeline);
            rig.pipeline.await_disk();
            let pipeline = rig.pipeline.clone();
            let (tell, told) = channel();
            // This job continues once the restore is queued for the log.
            rig.pipeline.replica().log_job(
                JobLength::Short,
                Box::new(move |_| {
                    wait_until(|| pipeline.has_queued_log_job());
                    tell.send(pipeline.remove_outdated("/container")).unwrap();
                    Ok(())
                }),
            );
            restore(&rig.pipeline, other, Arc::new(state)).unwrap();
            assert!(!told.recv().unwrap(), "there is nobody to ask");
            assert_eq!(rig.pipeline.role(), PipelineRole::Standalone);
            let peer = opened(&rig);
            rig.send(&peer, &create(1, "/a", 0));
            wait_until(|| rig.answers(&peer) == [(1, OK)]);
        });
        assert_eq!(rig.pipeline.tree().last_zxid(), Zxid(zxid.0 + 2));
        assert!(rig.pipeline.tree().get("/lock").is_none(), "of no session");
    }

    /// Servers reject a client that has seen a later zxid, and no session may continue with stale
    /// knowledge.
    #[test]
    fn restoring_older_tree_advances_zxid_and_closes_sessions() {
        let dir = tempfile::tempdir().unwrap();
        let (log, state) = stores(dir.path());
        let rig = Rig::new();
        let mut earlier = Tree::new(true);
        let at = Zxid(1);
        earlier.add_session(SessionId(7), millis(4000));
        earlier.set_last_zxid(at);
        std::thread::scope(|scope| {
            scope.spawn(|| rig.pipeline.run_sync(log).unwrap());
            let _stop = Stop(&rig.pipeline);
            rig.pipeline.await_disk();
            let peer = opened(&rig);
            rig.send(&peer, &create(1, "/a", 0));
            wait_until(|| rig.answers(&peer) == [(1, OK)]);
            let seen = rig.pipeline.tree().last_zxid();
            let pipeline = rig.pipeline.clone();
            let (restored, is_restored) = channel();
            let (found, finds) = channel();
            // Block writes until the restore returns: the disk then holds what a restart would
            // find.
            rig.pipeline.replica().log_job(
                JobLength::Short,
                Box::new(move |_| {
                    wait_until(|| pipeline.has_queued_log_job());
                    pipeline.replica().log_job(
                        JobLength::Short,
                        Box::new(move |log| {
                            is_restored.recv().unwrap();
                            found.send(log.last_zxid()).unwrap();
                            Ok(())
                        }),
                    );
                    Ok(())
                }),
            );
            restore(&rig.pipeline, earlier, Arc::new(state)).unwrap();
            restored.send(()).unwrap();
            assert!(finds.recv().unwrap() > seen);
            let tree = rig.pipeline.tree();
            assert!(tree.applied_zxid() > seen);
            assert_eq!(tree.session_count(), 0);
        });
    }

    #[test]
    #[ignore = "needs a mount namespace"]
    fn restore_without_disk_space_changes_nothing() {
        in_mount_namespace(|| {
            let disk = SmallDisk::mount(30);
            let (log, state) = stores(disk.dir.path());
            let rig = Rig::new();
            let mut other = Tree::new(true);
            let data = vec![1; 1 << 20];
            for n in 0..40 {
                let node = StoredNode {
                    data: Some(&data),
                    ..StoredNode::default()
                };
                other.restore_node(&format!("/{n}"), node).unwrap();
            }
            std::thread::scope(|scope| {
                scope.spawn(|| rig.pipeline.run_sync(log).unwrap());
                let _stop = Stop(&rig.pipeline);
                rig.pipeline.await_disk();
                let peer = opened(&rig);
                let refused = restore(&rig.pipeline, other, Arc::new(state));
                let refused = refused.unwrap_err();
                assert!(refused.to_string().contains("no space"));
                assert_eq!(refused.kind(), ErrorKind::StorageFull);
                rig.send(&peer, &create(1, "/a", 0));
                wait_until(|| rig.answers(&peer) == [(1, OK)]);
            });
        });
    }

    /// After a failed switch the disk may hold either tree, and the process is about to stop.
    #[test]
    fn failed_install_does_not_resume_serving() {
        let dir = tempfile::tempdir().unwrap();
        let (log, state) = stores(dir.path());
        let rig = Rig::new();
        // The switch creates this file, which fails if a directory has its name.
        let snapshot = dir.path().join("version-2/snapshot.1");
        let mut other = Tree::new(true);
        other.set_last_zxid(Zxid(1));
        std::thread::scope(|scope| {
            let sync_thread = scope.spawn(|| rig.pipeline.run_sync(log).map(drop));
            let _stop = Stop(&rig.pipeline);
            let pipeline = rig.pipeline.clone();
            let (started, has_started) = channel();
            rig.pipeline.replica().log_job(
                JobLength::Short,
                Box::new(move |_| {
                    started.send(()).unwrap();
                    wait_until(|| pipeline.has_queued_log_job());
                    std::fs::create_dir(snapshot).unwrap();
                    Ok(())
                }),
            );
            has_started.recv().unwrap();
            let restored = restore(&rig.pipeline, other, Arc::new(state));
            assert!(restored.unwrap_err().to_string().contains("Is a directory"));
            assert!(sync_thread.join().unwrap().is_err());
        });
        assert!(!rig.pipeline.context().serves_clients());
    }
}

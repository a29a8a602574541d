//! Executes the writes that the ZAB state machine requests. All of them go through the log thread, in order.

use std::sync::Arc;

use storage::{Log, StorageError};
use zab::{Input, Write};

use crate::config_files::ConfigFiles;
use crate::{Core, QuorumPeer};

impl QuorumPeer {
    /// Submits this step's transactions as one batch, so that the log thread is woken only once.
    pub(super) fn append(&self, core: &mut Core) {
        if !core.appended.is_empty() {
            self.pipeline.sync.append(&core.appended);
            core.appended.clear();
        }
    }

    /// Sets whether appends wait for the disk, from the next append on. Earlier appends are durable after
    /// [`QuorumPeer::disk_is_ready`].
    pub(super) fn wait_for_the_disk(&self, core: &mut Core, sync_on_append: bool) {
        if self.settings.observes_lazily {
            self.log_job(core, move |log| log.set_sync_on_append(sync_on_append));
        }
    }

    /// Waits until the log is as durable as the current role requires. Await this before reporting the log's contents
    /// to other servers: an observer that becomes a voter acknowledges earlier log entries.
    pub(super) async fn disk_is_ready(&self) {
        if self.settings.observes_lazily {
            let (done, ready) = tokio::sync::oneshot::channel();
            let job = move |_: &mut Log| {
                let _ = done.send(());
                Ok(())
            };
            self.pipeline.sync.log_job(Box::new(job));
            // An error means that the disk thread has exited, and the process is about to.
            let _ = ready.await;
        }
    }

    /// Queues a job for the log writer, after this step's earlier appends.
    pub(crate) fn log_job(
        &self,
        core: &mut Core,
        job: impl FnOnce(&mut Log) -> Result<(), StorageError> + Send + 'static,
    ) {
        self.append(core);
        core.has_log_jobs = true;
        self.pipeline.sync.log_job(Box::new(job));
    }

    /// Executes any write other than an append.
    pub(crate) fn persist(self: &Arc<Self>, core: &mut Core, write: Write) {
        if let Write::Record(_) = write {
            self.report_lost_data(&core.peer);
        }
        let member = self.clone();
        self.log_job(core, move |log| {
            let mark = write.mark();
            member.write(log, write)?;
            member.input(Input::Persisted(mark));
            Ok(())
        });
    }

    fn write(&self, log: &mut Log, write: Write) -> Result<(), StorageError> {
        match write {
            Write::Append(_) => unreachable!("appends are batched and go to the sync thread"),
            Write::AcceptedEpoch(epoch) => self.epochs.write(|epochs| epochs.set_accepted(epoch.0)),
            Write::CurrentEpoch(epoch) => self.epochs.write(|epochs| epochs.set_current(epoch.0)),
            Write::Truncate(zxid) => {
                log.truncate(zxid.0)?;
                self.pipeline.commit.forget_logged_after(zxid);
                Ok(())
            }
            Write::Snapshot { zxid, .. } => self.install_snapshot(log, zxid),
            Write::DropSnapshot(_) => self.drop_snapshot(),
            Write::SeenConfig(members) => self.keep(|files| files.see(&members)),
            Write::CommittedConfig(members) => self.keep(|files| files.commit(&members)),
            Write::Record(record) => self.epochs.write(|epochs| epochs.set_record(*record)),
        }
    }

    /// A no-op if reconfiguration is disabled, because then only the operator's file exists.
    fn keep(
        &self,
        write: impl FnOnce(&mut ConfigFiles) -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        match &self.config_files {
            Some(files) => write(&mut files.lock()),
            None => Ok(()),
        }
    }
}

//! The threads of a server, and the order in which they stop.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;

use admin::Status;
use base::hooks;
use base::threads::spawn_named;
use checkpoint::{Checkpointer, Checkpoints, Policy};
use config::Config;
use storage::fatal;
use tokio::runtime::Handle;

use crate::alarms::AlarmMonitor;
use crate::client_port::loops::Loops;
use crate::data::Writers;
use crate::housekeeping::{Housekeeper, write_files};
use crate::tls::TlsContexts;

/// The handles of a running server's threads.
pub(crate) struct Threads {
    status: Arc<Status>,
    /// The event loops of the I/O threads, which serve clients.
    pub loops: Arc<Loops>,
    io: Vec<JoinHandle<()>>,
    sync: JoinHandle<()>,
    checkpoint: JoinHandle<()>,
    checkpoints: Arc<Checkpoints>,
    /// These threads park between their rounds, and end once `stop` is set.
    periodic: Vec<JoinHandle<()>>,
    stop: Arc<AtomicBool>,
}

impl Threads {
    /// Starts the threads for the log, the checkpoints, client I/O and housekeeping, and the one
    /// that reloads certificates if that is enabled.
    pub(crate) fn start(
        config: &Config,
        io_threads: usize,
        status: &Arc<Status>,
        writers: Writers,
        tls: &TlsContexts,
        runtime: &Handle,
    ) -> io::Result<Threads> {
        let checkpoints = writers.checkpoints.clone();
        let stop = Arc::new(AtomicBool::new(false));
        let mut alarms = AlarmMonitor::new(config, writers.log.handle(), tls.certificates.clone());
        // A standalone server says this before it serves.
        alarms.warn_of_missing_acls(&status.context);

        let (sync, checkpoint) = start_writers(config, status, writers)?;
        let (loops, io) = Loops::start(io_threads)?;

        let housekeeper = Housekeeper::new(config, alarms);
        let since = housekeeper.data_dir.writing_since.clone();
        let housekeeping = {
            let status = status.clone();
            let stop = stop.clone();
            let runtimes: Vec<_> = loops.runtimes().chain([runtime]).cloned().collect();
            let run = move || housekeeper.run(&status, &stop, &runtimes);
            spawn_named("clock", run)?
        };

        let files = {
            let status = status.clone();
            let stop = stop.clone();
            let data_dir = config.data_dir.clone();
            let server = config.member_id().unwrap_or_default();
            let run = move || write_files(&status, &stop, &data_dir, server, &since);
            spawn_named("files", run)?
        };

        let mut periodic = vec![housekeeping, files];
        periodic.extend(tls.watch(stop.clone())?);
        Ok(Threads {
            status: status.clone(),
            loops,
            io,
            sync,
            checkpoint,
            checkpoints,
            periodic,
            stop,
        })
    }

    /// Hands leadership over, stops reading client requests, finishes the accepted ones, and writes
    /// a final checkpoint.
    pub(crate) fn stop(self) {
        if let Some(member) = &self.status.member {
            member.hand_over_before_stop();
        }

        self.loops.stop();
        for thread in self.io {
            let _ = thread.join();
        }

        if let Some(member) = &self.status.member {
            member.leave();
        }

        self.status.pipeline.stop_sync();
        let _ = self.sync.join();
        self.checkpoints.make_last();
        let _ = self.checkpoint.join();

        self.stop.store(true, Ordering::Relaxed);
        for thread in self.periodic {
            thread.thread().unpark();
            let _ = thread.join();
        }
    }
}

/// Starts the threads that write the log and the checkpoints.
fn start_writers(
    config: &Config,
    status: &Status,
    writers: Writers,
) -> io::Result<(JoinHandle<()>, JoinHandle<()>)> {
    let log_handle = writers.log.handle();
    let sync = {
        let pipeline = status.pipeline.clone();
        spawn_named("disk", move || match pipeline.run_sync(writers.log) {
            Ok(log) => drop(log),
            Err(e) => fatal(&e),
        })?
    };

    let checkpoint = {
        let context = status.context.clone();
        let member = status.member.clone();
        let policy = Policy {
            log_end_at_start: log_handle.last_zxid(),
            snapshot_txns: config.files.snapshot_txns,
            snapshot_log_bytes: config.files.snapshot_log_bytes,
            snapshot_at_stop: config.files.snapshot_at_stop,
            retained_snapshots: config.files.retained_snapshots,
            retained_txns: hooks::scaled(config.retained_txns_min as usize) as u64,
            retained_age: config.log_retention,
        };

        spawn_named("checkpoint", move || {
            let checkpointer = Checkpointer {
                context: &context,
                checkpoints: &writers.checkpoints,
                state: &writers.state,
                log: &log_handle,
                may_purge: &|purge| member.as_ref().is_none_or(|member| member.may_purge(purge)),
            };
            if let Err(e) = checkpointer.run(&writers.stop_checkpoints, policy) {
                fatal(&e);
            }
        })?
    };

    Ok((sync, checkpoint))
}

//! The two threads for periodic work. Only one writes files, so sessions expire and alarms fire
//! while a disk hangs. Corresponds to the threads of Java's `SessionTrackerImpl` and
//! `ContainerManager`.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use admin::Status;
use base::hooks;
use base::ids::ServerId;
use base::locks::{Condvar, Mutex};
use config::Config;
use context::PipelineRole;
use pipeline::Pipeline;
use storage::release_thread_memory_if_asked;
use telemetry::events::Events;
use telemetry::logging;
use tokio::runtime::Handle;

use crate::alarms::AlarmMonitor;
use crate::client_port::free_thread_buffers;
use crate::containers::Containers;
use crate::data_dir::{DataDirMonitor, WritingSince};

/// Interval of housekeeping, such as closing connections that have not completed a handshake.
const SWEEP: Duration = Duration::from_secs(1);

/// How long a worker that has released its memory waits for the other workers to wake up.
const WORKER_WAIT_MAX: Duration = Duration::from_millis(50);

/// How often a member stores the positions of the voters, if they have changed. That takes two
/// fsyncs.
const POSITIONS_INTERVAL: Duration = Duration::from_secs(3);

/// How long a leader rejects writes on a nearly full disk before stepping down. A snapshot may free
/// space in the meantime.
const DISK_FULL_GRACE: Duration = Duration::from_secs(3);

/// Does the periodic work that may block on the disk, until `stop` is set and the thread is
/// unparked.
///
/// Each round stores a member's progress, the client log and the events. `writing_since` shows when
/// the current round began, so that [`DataDirMonitor`] notices a disk that hangs.
pub(crate) fn write_files(
    status: &Status,
    stop: &AtomicBool,
    data_dir: &Path,
    server: ServerId,
    writing_since: &WritingSince,
) {
    let Status {
        context, member, ..
    } = status;
    let events = &context.events;

    // Like the text log, this file stays out of simulations.
    let events_file = (!hooks::shares_process()).then(|| Events::file(data_dir, server));
    if let Some(file) = &events_file {
        events.load(file);
    }
    let save_events = || {
        events_file
            .as_ref()
            .map_or(Ok(()), |file| events.save(file))
    };

    let mut is_last = false;
    let mut positions_due = Instant::now();
    let mut has_warned = false;
    while !is_last {
        std::thread::park_timeout(SWEEP);
        is_last = stop.load(Ordering::Relaxed);

        *writing_since.lock() = Some(Instant::now());
        if let Some(member) = member {
            member.store_progress();
            if is_last || positions_due <= Instant::now() {
                member.store_positions();
                positions_due = Instant::now() + POSITIONS_INTERVAL;
            }
        }

        // The last free space is for deletes and a restart. Meanwhile the entries wait in memory.
        if !context.disk_space.is_low()
            && let Err(e) = events.client_log.write(data_dir).and(save_events())
            && !std::mem::replace(&mut has_warned, true)
        {
            tracing::warn!(
                "cannot write the client log or the events in {}: {e}; `ferrokeeper history`, `session` and `events` may have gaps",
                data_dir.display()
            );
        }

        *writing_since.lock() = None;
    }
}

/// Periodic work: expires sessions, closes connections without a handshake, deletes empty
/// containers and expired TTL znodes, and polls for alarms.
pub(crate) struct Housekeeper {
    containers: Containers,
    alarms: AlarmMonitor,
    pub data_dir: DataDirMonitor,
    handshake_timeout: Duration,
    next_sweep: Instant,
    last_had_space: Instant,
}

impl Housekeeper {
    pub(crate) fn new(config: &Config, alarms: AlarmMonitor) -> Housekeeper {
        let now = Instant::now();
        Housekeeper {
            containers: Containers::new(&config.container, now),
            alarms,
            data_dir: DataDirMonitor::new(config.sync_limit()),
            handshake_timeout: config.sessionless_timeout,
            next_sweep: now + SWEEP,
            last_had_space: now,
        }
    }

    /// Does the periodic work, until `stop` is set and the thread is unparked. When memory is to be
    /// released, also wakes the threads of `runtimes`, so that those free their buffers.
    pub(crate) fn run(mut self, status: &Status, stop: &AtomicBool, runtimes: &[Handle]) {
        let Status {
            pipeline, context, ..
        } = status;

        // Pauses of the process are detected from the first check on.
        pipeline.session_tracker().expire_sessions();

        while !stop.load(Ordering::Relaxed) {
            let until_overdue = pipeline.close_overdue().unwrap_or(SWEEP);
            let wait = self.until_due(pipeline).min(until_overdue);
            let events = &context.events;
            events.sleep(Instant::now() + wait, || std::thread::park_timeout(wait));

            pipeline.session_tracker().expire_sessions();
            let now = Instant::now();
            if now >= self.next_sweep {
                self.next_sweep = now + SWEEP;
                self.sweep(status, now);
            }
            self.containers.delete_next_if_due(pipeline, now);

            if release_thread_memory_if_asked(free_thread_buffers) {
                for runtime in runtimes {
                    run_on_workers(runtime, WORKER_WAIT_MAX, || {
                        release_thread_memory_if_asked(free_thread_buffers);
                    });
                }
            }
        }
    }

    fn until_due(&self, pipeline: &Pipeline) -> Duration {
        let next = self.next_sweep.min(self.containers.next);
        let due = next.saturating_duration_since(Instant::now());
        let due = due.min(pipeline.session_tracker().until_expiry());
        due.max(Duration::from_millis(1))
    }

    /// Does the work that is due once a second: checks connections, disks and memory, ends the
    /// intervals of the metrics, and polls the alarms. A leader whose disk has been nearly full for
    /// `DISK_FULL_GRACE` reports that, in order to step down.
    fn sweep(&mut self, status: &Status, now: Instant) {
        let Status {
            pipeline,
            context,
            connections,
            member,
            ..
        } = status;

        pipeline
            .session_tracker()
            .check_connections(self.handshake_timeout);
        connections.check_probes();

        let applied = context.tree.read().applied_zxid();
        let data_dir = self.data_dir.poll(applied, &context.events, now);
        if let Some(member) = member {
            member.report_disks(data_dir);
            member.send_heartbeat_if_due();
            member.compare_trees();
        }

        status.large_nodes.advance(context);
        context.hot_paths.end_interval(&context.stats.received);
        context.stats.end_interval(now);
        logging::level::revert_if_due(now);

        status.memory.check();
        connections.enforce_watch_budget();
        self.alarms.poll(status, data_dir, now);

        if !context.disk_space.is_low() {
            self.last_had_space = now;
        }
        let full_for = now - self.last_had_space;
        if let Some(member) = member
            && full_for >= DISK_FULL_GRACE
            && context.role() == PipelineRole::Leading
        {
            // Another leader may have space. If all members are full, they still serve reads.
            member.report_out_of_space();
        }
    }
}

/// Runs `job` on the only thread of a runtime, or on all of its workers but one. That one stays
/// free for the links. The runtime wakes it as well, to look for more tasks, so it runs
/// `on_thread_park`.
///
/// The runtime prefers the workers that ran last. To reach the others, each task blocks its worker
/// until all tasks have run, but for at most `wait_max`. If workers are busy, the links may wait
/// that long too.
fn run_on_workers(runtime: &Handle, wait_max: Duration, job: impl Fn() + Clone + Send + 'static) {
    let tasks = (runtime.metrics().num_workers() - 1).max(1);
    let deadline = Instant::now() + wait_max;
    let progress = Arc::new((Mutex::new(0), Condvar::new()));

    for _ in 0..tasks {
        let progress = progress.clone();
        let job = job.clone();
        runtime.spawn(async move {
            job();

            let (done, changed) = &*progress;
            let mut done = done.lock();
            *done += 1;
            changed.notify_all();
            while *done < tasks && !changed.wait_until(&mut done, deadline).timed_out() {}
        });
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use std::collections::HashSet;
    use std::sync::mpsc::channel;

    use tokio::runtime::{Builder, Runtime};

    use super::*;

    const WORKERS: usize = 8;

    fn runtime() -> Runtime {
        let mut builder = Builder::new_multi_thread();
        builder.worker_threads(WORKERS).build().unwrap()
    }

    #[test]
    fn job_reaches_all_workers_but_one() {
        let runtime = runtime();
        let (sender, threads) = channel();
        let job = move || sender.send(std::thread::current().id()).unwrap();
        run_on_workers(runtime.handle(), Duration::from_mins(1), job);
        assert_eq!(HashSet::<_>::from_iter(threads).len(), WORKERS - 1);
    }

    #[test]
    fn wait_times_out_if_workers_are_busy() {
        let runtime = runtime();
        let (sender, runs) = channel();
        let busy = Arc::new(std::sync::Barrier::new(3));
        for _ in 0..2 {
            let busy = busy.clone();
            runtime.spawn(async move { [busy.wait(), busy.wait()] });
        }
        busy.wait();
        let job = move || sender.send(()).unwrap();
        run_on_workers(runtime.handle(), WORKER_WAIT_MAX, job);
        let count = runs.iter().count();
        busy.wait();
        assert_eq!(count, WORKERS - 1);
    }
}

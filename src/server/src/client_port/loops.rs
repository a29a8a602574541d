//! The I/O threads. Each polls only its own connections, and a connection never changes threads.
//! With work stealing, threads would wake each other for work that one of them would have finished
//! sooner.

use std::future::poll_fn;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread::JoinHandle;
use std::time::Instant;

use base::time_slice::TimeSlice;
use connection::outbox::Outbox;
use net::io_thread;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::AbortHandle;

/// The event loops of the I/O threads, each with the outbox of its connections.
pub(crate) struct Loops {
    loops: Vec<(Handle, Arc<Outbox>)>,
    next: AtomicUsize,
    stop: watch::Sender<()>,
}

impl Loops {
    /// Starts threads that run until [`Loops::stop`].
    pub(crate) fn start(count: usize) -> io::Result<(Arc<Loops>, Vec<JoinHandle<()>>)> {
        let (stop, stopped) = watch::channel(());
        let mut loops = Vec::new();
        let mut threads = Vec::new();

        for n in 0..count {
            let outbox = Arc::new(Outbox::of_thread(n));
            let runtime = io_thread::runtime()?;
            loops.push((runtime.handle().clone(), outbox.clone()));

            let mut stopped = stopped.clone();
            let run = move || {
                runtime.spawn(flush_outbox(outbox.clone()));
                runtime.spawn(advance_watermark(outbox));
                let _ = runtime.block_on(stopped.changed());
            };
            threads.push(base::threads::spawn_named(&format!("net-{n}"), run)?);
        }

        let next = AtomicUsize::new(0);
        Ok((Arc::new(Loops { loops, next, stop }), threads))
    }

    pub(crate) fn runtimes(&self) -> impl Iterator<Item = &Handle> {
        self.loops.iter().map(|(runtime, _)| runtime)
    }

    /// Spawns a task on the first I/O thread.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) -> AbortHandle {
        self.loops[0].0.spawn(task).abort_handle()
    }

    /// Assigns a new connection to a thread, round-robin.
    pub(crate) fn serve<F>(&self, connection: impl FnOnce(Arc<Outbox>) -> F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let n = self.next.fetch_add(1, Ordering::Relaxed) % self.loops.len();
        let (handle, outbox) = &self.loops[n];
        handle.spawn(connection(outbox.clone()));
    }

    /// Drops all connections.
    pub(crate) fn stop(&self) {
        let _ = self.stop.send(());
    }
}

/// Flushes this thread's connections whenever they have output.
async fn flush_outbox(outbox: Arc<Outbox>) {
    let mut clients = Vec::new();
    loop {
        poll_fn(|cx| outbox.poll_take(cx, &mut clients)).await;

        let mut rest = clients.iter().peekable();
        while rest.peek().is_some() {
            let mut slice = TimeSlice::new(Instant::now(), TimeSlice::BRIEF);
            for client in rest.by_ref() {
                client.flush();
                if slice.count_short_step() {
                    break;
                }
            }
            tokio::task::yield_now().await;
        }

        clients.clear();
    }
}

/// On request, advances the poll watermark once this thread has read all its sockets.
async fn advance_watermark(outbox: Arc<Outbox>) {
    loop {
        poll_fn(|cx| outbox.watermark.poll_asked(cx)).await;
        // During the yield, the runtime polls the sockets and handles their input.
        tokio::task::yield_now().await;
        outbox.watermark.mark_polled();
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use std::io::Write;
    use std::os::unix::net::UnixStream;
    use std::sync::atomic::AtomicBool;
    use std::sync::mpsc::channel;

    use base::time::SessionTime;
    use tokio::io::AsyncReadExt;

    use super::*;

    impl Loops {
        /// Serves connections on the given runtime, without dedicated threads.
        pub(crate) fn inside(runtime: &Handle) -> Arc<Loops> {
            let outbox = Arc::<Outbox>::default();
            runtime.spawn(flush_outbox(outbox.clone()));
            runtime.spawn(advance_watermark(outbox.clone()));
            Arc::new(Loops {
                loops: vec![(runtime.clone(), outbox)],
                next: AtomicUsize::new(0),
                stop: watch::channel(()).0,
            })
        }
    }

    #[test]
    fn connections_are_assigned_round_robin_and_dropped_on_stop() {
        let (loops, threads) = Loops::start(2).unwrap();
        let (tell, told) = std::sync::mpsc::channel();
        for _ in 0..4 {
            let tell = tell.clone();
            loops.serve(|_| async move {
                let name = std::thread::current().name().unwrap().to_owned();
                tell.send(name).unwrap();
                std::future::pending().await
            });
        }
        drop(tell);
        let mut names: Vec<String> = told.iter().take(4).collect();
        names.sort();
        assert_eq!(names, ["net-0", "net-0", "net-1", "net-1"]);
        loops.stop();
        for thread in threads {
            thread.join().unwrap();
        }
        assert!(told.recv().is_err(), "their tasks are dropped");
    }

    #[test]
    fn watermark_advances_only_after_input_is_handled() {
        let (loops, threads) = Loops::start(1).unwrap();
        let (mut near, far) = UnixStream::pair().unwrap();
        far.set_nonblocking(true).unwrap();
        let is_handled = Arc::new(AtomicBool::new(false));
        let handled = is_handled.clone();
        loops.spawn(async move {
            let mut far = tokio::net::UnixStream::from_std(far).unwrap();
            far.read_u8().await.unwrap();
            handled.store(true, Ordering::Relaxed);
        });
        let (begin, began) = channel();
        let (end, ended) = channel::<()>();
        loops.spawn(async move {
            begin.send(()).unwrap();
            ended.recv().unwrap();
        });
        began.recv().unwrap();
        near.write_all(&[1]).unwrap();
        let watermark = &loops.loops[0].1.watermark;
        let asked_at = SessionTime::from_millis(5);
        watermark.ask(asked_at);
        assert_eq!(watermark.polled_until(), None, "it is busy");
        end.send(()).unwrap();
        while watermark.polled_until() != Some(asked_at) {
            std::thread::yield_now();
        }
        assert!(is_handled.load(Ordering::Relaxed));
        loops.stop();
        threads
            .into_iter()
            .for_each(|thread| thread.join().unwrap());
    }
}

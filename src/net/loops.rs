//! The I/O threads. Each polls only its own connections, and a connection stays on its thread. With work stealing,
//! threads would wake each other for work that one of them would have finished sooner.

use std::cell::Cell;
use std::future::{Future, poll_fn};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll, Waker};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use tokio::runtime::{Builder, Handle};
use tokio::sync::watch;
use tokio::task::AbortHandle;

use super::park::{ParkPolicy, SPIN_TIME};
use crate::pipeline::serving::outbox::Outbox;

/// How many connections are flushed before yielding to other tasks.
const SENDS_AT_ONCE: usize = 64;
/// Cap on the configured thread count.
const ASKED_THREADS_MAX: usize = 64;

pub struct Loops {
    loops: Vec<(Handle, Arc<Outbox>)>,
    next: AtomicUsize,
    stop: watch::Sender<()>,
}

impl Loops {
    /// Half of the cores. The rest are for the disk, for applying transactions, and for the kernel's network stack. The
    /// configuration may only raise the count: in Java that setting counts only selector threads.
    pub fn count(min: usize) -> usize {
        let half = std::thread::available_parallelism().map_or(1, |cores| cores.get().div_ceil(2));
        half.max(min.min(ASKED_THREADS_MAX))
    }

    /// Starts threads that run until [`Loops::stop`].
    pub fn start(count: usize) -> io::Result<(Arc<Loops>, Vec<JoinHandle<()>>)> {
        let (stop, stopped) = watch::channel(());
        let mut loops = Vec::new();
        let mut threads = Vec::new();
        for n in 0..count.max(1) {
            let outbox = Arc::<Outbox>::default();
            let idle = Arc::new(SharedIdleState::new());
            let (begin_idle, end_idle) = (idle.clone(), idle.clone());
            let runtime = Builder::new_current_thread()
                .enable_all()
                .on_thread_park(move || begin_idle.begin_idle())
                .on_thread_unpark(move || end_idle.end_idle())
                .build()?;
            loops.push((runtime.handle().clone(), outbox.clone()));
            let mut stopped = stopped.clone();
            let run = move || {
                runtime.spawn(flush_outbox(outbox.clone()));
                runtime.spawn(advance_watermark(outbox));
                runtime.spawn(spin(idle));
                runtime.block_on(async {
                    let _ = stopped.changed().await;
                });
            };
            threads.push(crate::server::thread(&format!("net-{n}"), run)?);
        }
        let next = AtomicUsize::new(0);
        Ok((Arc::new(Loops { loops, next, stop }), threads))
    }

    /// Serves connections on the given runtime, without dedicated threads.
    #[cfg(test)]
    pub fn inside(runtime: &Handle) -> Arc<Loops> {
        let outbox = Arc::<Outbox>::default();
        runtime.spawn(flush_outbox(outbox.clone()));
        runtime.spawn(advance_watermark(outbox.clone()));
        Arc::new(Loops {
            loops: vec![(runtime.clone(), outbox)],
            next: AtomicUsize::new(0),
            stop: watch::channel(()).0,
        })
    }

    /// Spawns a task on the first I/O thread.
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) -> AbortHandle {
        self.loops[0].0.spawn(task).abort_handle()
    }

    /// Assigns a new connection to a thread, round-robin.
    pub fn serve<F>(&self, connection: impl FnOnce(Arc<Outbox>) -> F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let n = self.next.fetch_add(1, Ordering::Relaxed) % self.loops.len();
        let (handle, outbox) = &self.loops[n];
        handle.spawn(connection(outbox.clone()));
    }

    /// Drops all connections.
    pub fn stop(&self) {
        let _ = self.stop.send(());
    }
}

/// Flushes this thread's connections whenever they have output.
async fn flush_outbox(outbox: Arc<Outbox>) {
    let mut clients = Vec::new();
    loop {
        poll_fn(|cx| outbox.poll_take(cx, &mut clients)).await;
        for some in clients.chunks(SENDS_AT_ONCE) {
            for client in some {
                client.flush();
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

/// Wakes this task after the runtime has polled the thread's sockets and handled their input. A task that simply wakes
/// itself runs about sixty times before that poll.
pub(super) fn wake_after_others(cx: &mut Context<'_>) {
    let turn = std::pin::pin!(tokio::task::yield_now());
    let _ = turn.poll(cx);
}

thread_local! {
    static WORK: Cell<u64> = const { Cell::new(0) };
}

/// Counts a unit of work on this thread, for the spin-or-park policy.
pub(super) fn worked() {
    WORK.set(WORK.get() + 1);
}

/// This thread's spin-or-park state. Only the thread itself takes the lock.
struct SharedIdleState(Mutex<IdleState>);

struct IdleState {
    rest: ParkPolicy,
    /// Tells the `spin` task to spin.
    wanted: bool,
    waker: Option<Waker>,
}

impl SharedIdleState {
    fn new() -> SharedIdleState {
        SharedIdleState(Mutex::new(IdleState {
            rest: ParkPolicy::new(Instant::now()),
            wanted: false,
            waker: None,
        }))
    }

    fn begin_idle(&self) {
        let mut state = self.0.lock();
        let now = Instant::now();
        if state.rest.begin_idle(now, WORK.get(), thread_cpu) {
            state.wanted = true;
            if let Some(waker) = &state.waker {
                waker.wake_by_ref();
            }
        }
    }

    fn end_idle(&self) {
        self.0.lock().rest.end_idle(Instant::now());
    }

    fn record_spin(&self, took: Duration, in_vain: bool) {
        self.0.lock().rest.record_spin(took, WORK.get(), in_vain);
    }

    fn poll_wanted(&self, cx: &Context<'_>) -> Poll<()> {
        let mut state = self.0.lock();
        if std::mem::take(&mut state.wanted) {
            return Poll::Ready(());
        }
        if state.waker.is_none() {
            state.waker = Some(cx.waker().clone());
        }
        Poll::Pending
    }
}

/// Spins instead of parking when [`ParkPolicy`] says so: until work arrives, but for at most [`SPIN_TIME`].
async fn spin(idle: Arc<SharedIdleState>) {
    loop {
        poll_fn(|cx| idle.poll_wanted(cx)).await;
        let (began, before) = (Instant::now(), WORK.get());
        let in_vain = loop {
            // Runs all ready tasks and polls the sockets.
            tokio::task::yield_now().await;
            if WORK.get() != before {
                break false;
            }
            if began.elapsed() >= SPIN_TIME {
                break true;
            }
            // Lets other threads use this core first.
            std::thread::yield_now();
        };
        idle.record_spin(began.elapsed(), in_vain);
    }
}

/// The CPU time that this thread has used.
fn thread_cpu() -> Duration {
    let mut time = libc::timespec {
        tv_sec: 0,
        tv_nsec: 0,
    };
    // SAFETY: `clock_gettime` only writes the given struct. This clock always exists.
    unsafe { libc::clock_gettime(libc::CLOCK_THREAD_CPUTIME_ID, &raw mut time) };
    Duration::new(time.tv_sec as u64, time.tv_nsec as u32)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use std::io::Write;
    use std::os::unix::net::UnixStream;
    use std::sync::atomic::AtomicBool;
    use std::sync::mpsc::channel;

    use tokio::io::AsyncReadExt;

    use super::*;

    #[test]
    fn busy_task_does_not_starve_socket_polling() {
        let runtime = Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let (near, far) = tokio::net::UnixStream::pair().unwrap();
            let turns = Arc::new(AtomicUsize::new(0));
            let taken = turns.clone();
            let busy = tokio::spawn(poll_fn(move |cx| {
                taken.fetch_add(1, Ordering::Relaxed);
                wake_after_others(cx);
                Poll::<()>::Pending
            }));
            let heard = tokio::spawn(async move { near.readable().await });
            while turns.load(Ordering::Relaxed) < 3 {
                tokio::task::yield_now().await;
            }
            let before = turns.load(Ordering::Relaxed);
            far.try_write(b"I am here").unwrap();
            heard.await.unwrap().unwrap();
            let waited = turns.load(Ordering::Relaxed) - before;
            assert!(waited < 5, "{waited}");
            busy.abort();
        });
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
        watermark.ask(5);
        assert_eq!(watermark.polled_until_ms(), None, "it is busy");
        end.send(()).unwrap();
        while watermark.polled_until_ms() != Some(5) {
            std::thread::yield_now();
        }
        assert!(is_handled.load(Ordering::Relaxed));
        loops.stop();
        threads
            .into_iter()
            .for_each(|thread| thread.join().unwrap());
    }
}

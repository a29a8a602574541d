//! The runtime of an I/O thread: how a task yields, and when an idle thread spins.

use std::cell::Cell;
use std::io;
use std::sync::Arc;
use std::task::Context;
use std::time::Instant;

use base::locks::Mutex;
use platform::threads::cpu_time;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::Notify;

use crate::park::{ParkPolicy, SPIN_TIME};

/// Builds the single-threaded runtime of one I/O thread.
pub fn runtime() -> io::Result<Runtime> {
    // Only the thread itself takes the lock.
    let policy = Arc::new(Mutex::new(ParkPolicy::new(Instant::now())));
    let should_spin = Arc::new(Notify::new());
    let spinner = spin(policy.clone(), should_spin.clone());

    let parking = policy.clone();
    let begin_idle = move || {
        if parking
            .lock()
            .begin_idle(Instant::now(), WORK.get(), cpu_time)
        {
            should_spin.notify_one();
        }
    };

    let runtime = Builder::new_current_thread()
        .enable_all()
        .on_thread_park(begin_idle)
        .on_thread_unpark(move || policy.lock().end_idle(Instant::now()))
        .build()?;
    runtime.spawn(spinner);
    Ok(runtime)
}

/// Wakes this task after the runtime has polled the thread's sockets and handled their input. A
/// task that simply wakes itself runs about sixty times before that poll.
pub fn wake_after_others(cx: &mut Context<'_>) {
    let turn = std::pin::pin!(tokio::task::yield_now());
    let _ = turn.poll(cx);
}

thread_local! {
    static WORK: Cell<u64> = const { Cell::new(0) };
}

/// Counts a unit of work on this thread, for the spin-or-park policy.
#[inline]
pub fn count_work() {
    WORK.set(WORK.get() + 1);
}

/// Spins instead of parking when [`ParkPolicy`] says so: until work arrives, but for at most
/// [`SPIN_TIME`].
async fn spin(policy: Arc<Mutex<ParkPolicy>>, should_spin: Arc<Notify>) {
    loop {
        should_spin.notified().await;

        let began = Instant::now();
        let before = WORK.get();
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

        let took = began.elapsed();
        policy.lock().record_spin(took, WORK.get(), in_vain);
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use std::future::poll_fn;
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::task::Poll;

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
}

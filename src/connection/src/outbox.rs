//! Decides which thread flushes the output produced by applying transactions: the applying thread
//! itself for a few connections, the connections' I/O threads for many. This module does no I/O.

use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use base::locks::Mutex;

use super::client::Client;
use crate::flow::liveness::PollWatermark;
use crate::flow::scheduler::ThreadScheduler;

/// The applying thread flushes up to this many connections itself, which saves a thread hop.
const DIRECT_SENDS_MAX: usize = 64;

/// One I/O thread's connections that have output to flush. While the thread is busy with some of
/// them, further output for the others accumulates and is sent in one go.
#[derive(Default)]
pub struct Outbox {
    /// The thread's number, from 0.
    pub(crate) thread: usize,
    waiting: Mutex<Waiting>,
    /// The thread's poll watermark.
    pub watermark: PollWatermark,
    pub scheduler: Arc<ThreadScheduler>,
}

#[derive(Default)]
struct Waiting {
    clients: Vec<Arc<Client>>,
    waker: Option<Waker>,
}

impl Outbox {
    pub fn of_thread(thread: usize) -> Outbox {
        Outbox {
            thread,
            ..Outbox::default()
        }
    }

    fn put(&self, mut clients: Vec<Arc<Client>>) {
        let mut waiting = self.waiting.lock();
        waiting.clients.append(&mut clients);
        let waker = waiting.waker.take();
        drop(waiting);
        if let Some(waker) = waker {
            waker.wake();
        }
    }

    /// Moves all waiting connections into `clients`, which must be empty. Pending if there are
    /// none.
    pub fn poll_take(&self, cx: &mut Context<'_>, clients: &mut Vec<Arc<Client>>) -> Poll<()> {
        let mut waiting = self.waiting.lock();
        if waiting.clients.is_empty() {
            waiting.waker = Some(cx.waker().clone());
            return Poll::Pending;
        }
        std::mem::swap(&mut waiting.clients, clients);
        Poll::Ready(())
    }
}

/// Flushes these connections, directly or through their I/O threads.
pub fn flush_clients(clients: Vec<Arc<Client>>) {
    if clients.len() <= DIRECT_SENDS_MAX {
        for client in clients {
            client.flush();
        }
        return;
    }

    let mut by_thread: Vec<(Arc<Outbox>, Vec<Arc<Client>>)> = Vec::new();
    for client in clients {
        let outbox = client.outbox();
        match by_thread.iter_mut().find(|(o, _)| Arc::ptr_eq(o, outbox)) {
            Some((_, clients)) => clients.push(client),
            None => by_thread.push((outbox.clone(), vec![client])),
        }
    }

    for (outbox, clients) in by_thread {
        outbox.put(clients);
    }
}

#[cfg(test)]
mod tests {
    use std::io;
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::task::Wake;

    use base::ids::ConnId;
    use base::memory::Account;

    use super::*;
    use crate::client::Sink;
    use crate::flow::buffer_budget::BufferBudget;
    use crate::flow::gate::Gate;

    #[derive(Clone, Default)]
    struct Counted(Arc<AtomicUsize>);

    impl Sink for Counted {
        fn try_send(&self, bytes: &[u8], _last: bool) -> io::Result<usize> {
            self.0.fetch_add(1, Ordering::Relaxed);
            Ok(bytes.len())
        }

        fn end(&self) {}
    }

    impl Wake for Counted {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    fn with_output(count: usize, outbox: &Arc<Outbox>) -> (Vec<Arc<Client>>, Counted) {
        let sends = Counted::default();
        let client = |n| {
            let remote = "127.0.0.1:1000".parse().expect("it is an address");
            let sink = Box::new(sends.clone());
            let outbox = outbox.clone();
            let budget = BufferBudget::new(Account::with_limit(usize::MAX));
            let charge = budget.charge_for(ConnId(n));
            let gate = Arc::new(Gate::new(base::time::Clock::start()));
            let client = Client::new(ConnId(n), remote, Arc::from([]), sink, outbox, gate, charge);
            client.state().out().push(1);
            Arc::new(client)
        };
        ((0..count as u32).map(client).collect(), sends)
    }

    #[test]
    fn few_connections_are_flushed_directly() {
        let outbox = Arc::<Outbox>::default();
        let (clients, sends) = with_output(DIRECT_SENDS_MAX, &outbox);
        flush_clients(clients);
        assert_eq!(sends.0.load(Ordering::Relaxed), DIRECT_SENDS_MAX);
        let mut cx = Context::from_waker(Waker::noop());
        assert!(outbox.poll_take(&mut cx, &mut Vec::new()).is_pending());
    }

    #[test]
    fn many_connections_wake_each_thread_once() {
        let outboxes = [Arc::<Outbox>::default(), Arc::default()];
        let wakes = Arc::new(Counted::default());
        let waker = Waker::from(wakes.clone());
        let mut cx = Context::from_waker(&waker);
        for outbox in &outboxes {
            assert!(outbox.poll_take(&mut cx, &mut Vec::new()).is_pending());
        }
        let (mut clients, sends) = with_output(100, &outboxes[0]);
        clients.extend(with_output(50, &outboxes[1]).0);
        flush_clients(clients);
        assert_eq!(wakes.0.load(Ordering::Relaxed), 2);
        assert_eq!(sends.0.load(Ordering::Relaxed), 0);
        for (outbox, count) in outboxes.iter().zip([100, 50]) {
            let mut taken = Vec::new();
            assert!(outbox.poll_take(&mut cx, &mut taken).is_ready());
            assert_eq!(taken.len(), count);
        }
    }
}

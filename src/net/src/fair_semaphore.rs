//! A fair semaphore for work that anyone can request. A pool of permits is shared by all sources
//! (IP addresses). When the pool is empty, a few sources get one spare permit each, and waiting
//! sources are served round-robin. This bounds the work, and a greedy source cannot starve the
//! others. Tokio's `Semaphore` alone is fair among waiters, not among addresses.
//!
//! Must not know what the work is.

use std::io;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;

use base::hashing::RandomState;
use base::locks::Mutex;
use hashbrown::HashMap;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};

#[derive(Debug)]
pub struct FairSemaphore {
    shared: Arc<Semaphore>,
    /// The sources that hold a spare permit.
    spare: Arc<Mutex<Vec<IpAddr>>>,
    spare_max: usize,
    /// One wait queue for each source that has waiters.
    queues: Arc<WaitQueues>,
}

type WaitQueues = Mutex<HashMap<IpAddr, WaitQueue, RandomState>>;

/// The waiters of one source. Only the first competes for a permit.
#[derive(Debug, Default)]
pub struct WaitQueue {
    length: usize,
    first: Arc<tokio::sync::Mutex<()>>,
    /// Signalled when this source releases its spare permit.
    spare_ended: Arc<Notify>,
}

/// Counts as a waiter in the source's queue until dropped.
struct Waiter<'a>(&'a FairSemaphore, IpAddr);

/// The right to run one piece of work. Released on drop.
pub enum Permit {
    Shared { _permit: OwnedSemaphorePermit },
    Spare(Arc<Mutex<Vec<IpAddr>>>, Arc<WaitQueues>, IpAddr),
}

impl FairSemaphore {
    pub fn new(shared_max: usize, spare_max: usize) -> FairSemaphore {
        FairSemaphore {
            shared: Arc::new(Semaphore::new(shared_max)),
            spare: Arc::default(),
            spare_max,
            queues: Arc::default(),
        }
    }

    /// Takes a shared permit, or else the spare permit of this address, without waiting.
    pub fn take(&self, remote: IpAddr) -> Option<Permit> {
        if let Ok(_permit) = self.shared.clone().try_acquire_owned() {
            return Some(Permit::Shared { _permit });
        }
        self.take_spare(network(remote))
    }

    /// Takes a spare permit, unless the source has one already or all are taken.
    fn take_spare(&self, source: IpAddr) -> Option<Permit> {
        let mut spare = self.spare.lock();
        if spare.len() >= self.spare_max || spare.contains(&source) {
            return None;
        }

        spare.push(source);
        Some(Permit::Spare(
            self.spare.clone(),
            self.queues.clone(),
            source,
        ))
    }

    /// Waits for a shared permit.
    pub async fn wait(&self) -> io::Result<Permit> {
        let permit = self.shared.clone().acquire_owned().await;
        let _permit = permit.map_err(io::Error::other)?;
        Ok(Permit::Shared { _permit })
    }

    /// Waits for a permit behind all earlier waiters of this source, but behind only one waiter of
    /// each other source. Their work may be slow, so this source's spare permit is used too when
    /// free.
    async fn wait_fairly(&self, source: IpAddr) -> io::Result<Permit> {
        let (first, spare_ended) = {
            let mut queues = self.queues.lock();
            let queue = queues.entry(source).or_default();
            queue.length += 1;
            (queue.first.clone(), queue.spare_ended.clone())
        };
        let _waiter = Waiter(self, source);
        let _first = first.lock().await;

        let mut shared = std::pin::pin!(self.wait());
        loop {
            if let Some(permit) = self.take_spare(source) {
                return Ok(permit);
            }
            tokio::select! {
                biased;
                permit = &mut shared => return permit,
                () = spare_ended.notified() => {}
            }
        }
    }

    /// Acquires a permit and runs `work` on a blocking thread. If the caller is cancelled while
    /// waiting, `work` never runs. Otherwise `work` holds the permit until done.
    pub async fn run<T: Send + 'static>(
        &self,
        remote: IpAddr,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<T> {
        let permit = match self.take(remote) {
            Some(permit) => permit,
            None => self.wait_fairly(network(remote)).await?,
        };

        let done = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            work()
        });
        done.await.map_err(io::Error::other)
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        let Waiter(semaphore, source) = self;
        let mut queues = semaphore.queues.lock();
        if let Some(queue) = queues.get_mut(source) {
            queue.length -= 1;
            if queue.length == 0 {
                queues.remove(source);
            }
        }
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        if let Permit::Spare(spare, queues, source) = self {
            spare.lock().retain(|other| other != source);
            if let Some(queue) = queues.lock().get(source) {
                queue.spare_ended.notify_one();
            }
        }
    }
}

/// Maps an address to a source. An IPv6 host can use any address in a /64, so the whole network is
/// one source.
pub fn network(source: IpAddr) -> IpAddr {
    match source.to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
        v4 => v4,
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    fn source(n: u8) -> IpAddr {
        IpAddr::from([10, 0, 0, n])
    }

    #[test]
    fn limited_sources_get_one_spare_permit_each() {
        let semaphore = FairSemaphore::new(1, 2);
        let mut taken = [1, 1, 1, 2, 3].map(|n| semaphore.take(source(n)));
        assert_eq!(
            taken.each_ref().map(Option::is_some),
            [true, true, false, true, false]
        );
        taken[1] = None;
        assert!(semaphore.take(source(3)).is_some());
    }

    #[tokio::test]
    async fn cancelled_work_does_not_pile_up() {
        let semaphore = FairSemaphore::new(1, 2);
        let mut cx = std::task::Context::from_waker(std::task::Waker::noop());
        // Each job runs until its sender is dropped.
        let ends = [(); 4].map(|()| {
            let (end, ended) = std::sync::mpsc::channel::<()>();
            let left =
                std::pin::pin!(semaphore.run(source(1), move || while ended.recv().is_ok() {}));
            assert!(left.poll(&mut cx).is_pending());
            end
        });
        let goes_on = ends.each_ref().map(|end| end.send(()).is_ok());
        assert_eq!(goes_on, [true, true, false, false]);
        assert_eq!(semaphore.run(source(2), || 7).await.unwrap(), 7);
        drop(ends);
        assert_eq!(semaphore.run(source(1), || 7).await.unwrap(), 7);
    }

    #[tokio::test]
    async fn waiting_sources_are_served_round_robin() {
        let semaphore = Arc::new(FairSemaphore::new(1, 0));
        let taken = semaphore.take(source(1));
        let order = Arc::new(Mutex::new(Vec::new()));
        let tasks = [1, 1, 1, 1, 2, 2, 3].map(|n| {
            let semaphore = semaphore.clone();
            let order = order.clone();
            tokio::spawn(
                async move { semaphore.run(source(n), move || order.lock().push(n)).await },
            )
        });
        tokio::task::yield_now().await;
        // Cancel the first waiter of source 1.
        tasks[0].abort();
        drop(taken);
        for task in tasks.into_iter().skip(1) {
            task.await.unwrap().unwrap();
        }
        let mut first = order.lock()[..3].to_vec();
        first.sort_unstable();
        assert_eq!(first, [1, 2, 3]);
        assert!(semaphore.queues.lock().is_empty());
    }

    #[tokio::test]
    async fn waiter_gets_the_spare_permit_of_its_source() {
        let semaphore = FairSemaphore::new(1, 1);
        let mut cx = std::task::Context::from_waker(std::task::Waker::noop());
        let _shared = semaphore.take(source(1));
        let mut spare = semaphore.take(source(2));
        let mut queue = [(); 3].map(|()| Box::pin(semaphore.wait_fairly(source(2))));
        for next in 0..queue.len() {
            for waiting in &mut queue[next..] {
                assert!(waiting.as_mut().poll(&mut cx).is_pending());
            }
            drop(spare);
            let std::task::Poll::Ready(permit) = queue[next].as_mut().poll(&mut cx) else {
                panic!("it waits for the permit that another source keeps");
            };
            spare = Some(permit.unwrap());
        }
    }

    #[test]
    fn a_network_of_ipv6_is_one_source() {
        let of = |text: &str| network(text.parse().unwrap());
        assert_eq!(of("2001:db8::1"), of("2001:db8::ffff:1:2:3"));
        assert_ne!(of("2001:db8::1"), of("2001:db8:0:1::1"));
        assert_eq!(of("::ffff:10.0.0.1"), source(1));
        assert_ne!(source(1), source(2));
    }
}

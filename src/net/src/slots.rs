//! Bounded slots for connections that anybody can open and leave idle. When all slots are taken, a
//! new connection evicts another: from the source with the most slots, the connection that has kept
//! this server waiting longest. So a client that sends its request is served, however many others
//! stay silent.
//!
//! Knows source addresses and waits. Must not know what is sent.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use base::hashing::RandomState;
use base::locks::Mutex;
use hashbrown::HashMap;
use tokio::sync::Notify;

use crate::fair_semaphore::network;

/// A fixed number of slots for the connections of a port.
pub struct ConnectionSlots {
    max: usize,
    taken: Mutex<Taken>,
}

#[derive(Default)]
struct Taken {
    by_number: HashMap<u64, Occupant, RandomState>,
    /// Logical clock for slot numbers and the start times of waits.
    clock: u64,
}

struct Occupant {
    source: IpAddr,
    /// When this server began to wait for the peer. `None` while the peer waits for this server.
    waits_since: Option<u64>,
    evicted: Arc<Notify>,
}

/// Whether a new connection may evict the occupant of a slot.
#[derive(Clone, Copy, PartialEq, Eq)]
enum SlotState {
    WaitingForPeer,
    Protected,
}

/// A slot, held until its connection closes.
pub struct ConnectionSlot {
    slots: Arc<ConnectionSlots>,
    number: u64,
    /// Signals that this slot was evicted.
    evicted: Arc<Notify>,
}

impl ConnectionSlots {
    pub fn new(max: usize) -> Arc<ConnectionSlots> {
        Arc::new(ConnectionSlots {
            max,
            taken: Mutex::default(),
        })
    }

    /// Takes a slot for a new connection, and evicts another connection if necessary. Returns
    /// `None` if all slots are taken and none can be evicted, because no connection keeps this
    /// server waiting.
    pub fn enter(self: &Arc<Self>, source: IpAddr) -> Option<ConnectionSlot> {
        let mut taken = self.taken.lock();
        if taken.by_number.len() >= self.max {
            let number = taken.next_to_evict()?;
            let entry = taken.by_number.remove(&number)?;
            entry.evicted.notify_one();
        }

        taken.clock += 1;
        let number = taken.clock;
        let evicted = Arc::new(Notify::new());
        let entry = Occupant {
            source: network(source),
            waits_since: Some(number),
            evicted: evicted.clone(),
        };
        taken.by_number.insert(number, entry);

        Some(ConnectionSlot {
            slots: self.clone(),
            number,
            evicted,
        })
    }
}

impl Taken {
    /// Chooses the slot to evict among those that wait for their peer: from the source with the
    /// most slots, the one that has waited longest.
    fn next_to_evict(&self) -> Option<u64> {
        let mut by_source: HashMap<IpAddr, usize, RandomState> = HashMap::default();
        for entry in self.by_number.values() {
            *by_source.entry(entry.source).or_default() += 1;
        }

        let waiting = self.by_number.iter().filter_map(|(number, entry)| {
            let since = entry.waits_since?;
            Some((by_source[&entry.source], std::cmp::Reverse(since), *number))
        });
        waiting.max().map(|(.., number)| number)
    }
}

impl ConnectionSlot {
    /// Runs `done`, which waits for the peer. Meanwhile the slot can be evicted, and afterwards it
    /// is protected. Fails after `limit`, or when the slot is evicted.
    pub async fn wait<T>(
        &self,
        limit: Duration,
        done: impl Future<Output = io::Result<T>>,
    ) -> io::Result<T> {
        self.set_state(SlotState::WaitingForPeer);
        let ended = tokio::select! {
            biased;
            ended = tokio::time::timeout(limit, done) => ended,
            () = self.evicted.notified() => {
                let why = "evicted: too many connections, and this one was stalled the longest";
                return Err(io::Error::new(io::ErrorKind::ConnectionAborted, why));
            }
        };

        self.set_state(SlotState::Protected);
        ended.map_err(io::Error::from)?
    }

    /// Yields to other tasks. Meanwhile the slot can be evicted, and then this fails: otherwise a
    /// connection that always has more input would keep its slot forever.
    pub async fn pause(&self) -> io::Result<()> {
        self.set_state(SlotState::WaitingForPeer);
        // In a task of its own, because any other wake-up of this task would end the yield early.
        tokio::spawn(tokio::task::yield_now()).await?;
        if self.set_state(SlotState::Protected) {
            Ok(())
        } else {
            Err(io::ErrorKind::ConnectionAborted.into())
        }
    }

    /// Waits until the slot is evicted.
    pub async fn lost(&self) {
        self.evicted.notified().await;
    }

    /// Protects the slot from eviction.
    pub fn keep(&self) {
        self.set_state(SlotState::Protected);
    }

    /// Records whether the slot may be evicted from now on. Returns false if the slot was evicted.
    fn set_state(&self, state: SlotState) -> bool {
        let mut taken = self.slots.taken.lock();
        taken.clock += 1;
        let now = taken.clock;
        let Some(entry) = taken.by_number.get_mut(&self.number) else {
            return false;
        };
        entry.waits_since = (state == SlotState::WaitingForPeer).then_some(now);
        true
    }
}

impl Drop for ConnectionSlot {
    fn drop(&mut self) {
        self.slots.taken.lock().by_number.remove(&self.number);
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use std::future::{pending, ready};
    use std::task::{Context, Poll, Waker};

    use super::*;

    const LONG: Duration = Duration::from_hours(1);

    fn source(n: u8) -> IpAddr {
        IpAddr::from([10, 0, 0, n])
    }

    /// For each slot, whether it was evicted.
    fn lost(places: &[&ConnectionSlot]) -> Vec<bool> {
        let mut lost = Vec::new();
        for slot in places {
            let evicted = std::pin::pin!(slot.evicted.notified());
            let mut cx = Context::from_waker(Waker::noop());
            lost.push(evicted.poll(&mut cx).is_ready());
        }
        lost
    }

    #[tokio::test]
    async fn longest_idle_connection_is_evicted_first() {
        let places = ConnectionSlots::new(2);
        let first = places.enter(source(1)).unwrap();
        let second = places.enter(source(1)).unwrap();
        // The first connection sends something, and goes idle again.
        first.wait(LONG, ready(Ok(()))).await.unwrap();
        first.set_state(SlotState::WaitingForPeer);
        let third = places.enter(source(1)).unwrap();
        assert_eq!(lost(&[&first, &second, &third]), [false, true, false]);
        drop(third);
        drop(second);
        let _fourth = places.enter(source(1)).unwrap();
        assert_eq!(lost(&[&first]), [false], "there was a free one");
    }

    #[tokio::test]
    async fn source_with_most_slots_is_evicted_first() {
        let places = ConnectionSlots::new(4);
        let alone = places.enter(source(1)).unwrap();
        let many = [2; 3].map(|n| places.enter(source(n)).unwrap());
        let _one_more = places.enter(source(2)).unwrap();
        let _another = places.enter(source(3)).unwrap();
        let [a, b, c] = &many;
        assert_eq!(lost(&[&alone, a, b, c]), [false, true, true, false]);
    }

    #[tokio::test]
    async fn connection_being_served_is_not_evicted() {
        let places = ConnectionSlots::new(1);
        let slot = places.enter(source(1)).unwrap();
        slot.wait(LONG, ready(Ok(()))).await.unwrap();
        assert!(places.enter(source(2)).is_none());
        let mut wait = Box::pin(slot.wait(LONG, pending::<io::Result<()>>()));
        let mut cx = Context::from_waker(Waker::noop());
        assert!(wait.as_mut().poll(&mut cx).is_pending());
        let _other = places.enter(source(2)).unwrap();
        let Poll::Ready(Err(error)) = wait.as_mut().poll(&mut cx) else {
            panic!("it waits without a place");
        };
        assert_eq!(error.kind(), io::ErrorKind::ConnectionAborted);
    }
}

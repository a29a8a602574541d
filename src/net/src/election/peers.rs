//! Per-peer election state: the pending message and the connection. Makes the decisions, and does
//! no I/O.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::ids::ServerId;
use bytes::Bytes;
use proto::election::ANONYMOUS;
use telemetry::logging::RepeatFilter;
use tokio::sync::Notify;

/// Limit on connected servers that are in no configuration, since anybody can claim to be one. At
/// the limit, the oldest connection is evicted.
pub(crate) const UNLISTED_MAX: usize = 128;

/// Whether a server is in the committed or the last seen configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Listing {
    Listed,
    Unlisted,
}

/// The election state of all other servers, by id.
pub(super) struct Peers {
    id: ServerId,
    slots: BTreeMap<ServerId, Slot>,
    connections: u64,
    /// The id to assign to the next anonymous observer.
    next_anonymous: i64,
}

/// The messages and the connection of one peer.
#[derive(Default)]
struct Slot {
    /// The pending message. Replaced by any newer one.
    waiting: Option<Bytes>,
    /// The last message sent. Resent after a reconnect, in case of loss.
    last: Option<Bytes>,
    worker: Option<Worker>,
    /// A task is dialling this peer right now.
    is_dialling: bool,
    /// A task dials this peer periodically.
    has_retry_task: bool,
    /// The latest connection of this peer has brought only a greeting.
    is_silent: bool,
    /// A listed member keeps its slot even without a connection.
    is_listed: bool,
    /// Suppresses repeated log messages about an unreachable peer.
    trouble: RepeatFilter,
}

impl Slot {
    fn close(&mut self) {
        if let Some(worker) = self.worker.take() {
            worker.stop.notify_one();
        }
    }
}

/// Handle to an established connection.
#[derive(Clone)]
pub(super) struct Worker {
    number: u64,
    /// Signals that a message is pending.
    pub wake: Arc<Notify>,
    /// Signals the connection to close, as when another replaces it.
    pub stop: Arc<Notify>,
}

/// What to do with an inbound connection.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Tie {
    /// The peer's id is larger: keep the connection, under this id.
    Keep(ServerId),
    /// The peer's id is smaller: close the connection and dial back.
    DialBack,
    /// The peer claims this server's id.
    Myself,
}

impl Peers {
    pub(super) fn new(id: ServerId) -> Peers {
        Peers {
            id,
            slots: BTreeMap::new(),
            connections: 0,
            next_anonymous: -1,
        }
    }

    /// Queues a message for a server, in place of any pending one. Returns true if the caller has
    /// to dial. A message for an unlisted server without a slot is dropped.
    pub(super) fn post(&mut self, to: ServerId, frame: Bytes, listing: Listing) -> bool {
        let is_listed = listing == Listing::Listed;
        if !is_listed && !self.slots.contains_key(&to) {
            return false;
        }

        let slot = self.slots.entry(to).or_default();
        slot.is_listed = is_listed;
        slot.waiting = Some(frame);

        match &slot.worker {
            Some(worker) => {
                worker.wake.notify_one();
                false
            }
            None => true,
        }
    }

    /// Drops old messages after a change of role or membership. They carry an old vote and
    /// configuration, which a server that starts would believe. Servers in the looking state will
    /// ask again.
    pub(super) fn drop_stale_messages(&mut self) {
        for slot in self.slots.values_mut() {
            slot.last = None;
            slot.waiting.take_if(|_| slot.worker.is_none());
        }
    }

    /// Closes the connection to a peer, and forgets the last message. Resending the last message
    /// would provoke the same response, and so another disconnect.
    pub(super) fn disconnect(&mut self, peer: ServerId) {
        if let Some(slot) = self.slots.get_mut(&peer) {
            slot.last = None;
            slot.close();
        }
    }

    pub(super) fn is_connected(&self, peer: ServerId) -> bool {
        let slot = self.slots.get(&peer);
        slot.is_some_and(|slot| slot.worker.is_some())
    }

    /// Claims the right to dial a peer. Returns true if the caller may dial, and must then call
    /// [`Peers::end_dial`]: there is no connection, and no other dial in progress.
    pub(super) fn begin_dial(&mut self, peer: ServerId, listing: Listing) -> bool {
        let Some(slot) = self.slot_for(peer, listing) else {
            return false;
        };
        let is_needed = !slot.is_dialling && slot.worker.is_none();
        slot.is_dialling |= is_needed;
        is_needed
    }

    /// Registers the caller as the task that keeps dialling a peer. Returns false if there is such
    /// a task already, because one is enough, or if the peer has no slot.
    pub(super) fn begin_retries(&mut self, peer: ServerId) -> bool {
        let slot = self.slots.get_mut(&peer);
        slot.is_some_and(|slot| !std::mem::replace(&mut slot.has_retry_task, true))
    }

    pub(super) fn end_retries(&mut self, peer: ServerId) {
        if let Some(slot) = self.slots.get_mut(&peer) {
            slot.has_retry_task = false;
        }
    }

    /// Notes that the peer's latest connection has brought only a greeting. Returns whether that
    /// was already noted.
    pub(super) fn mark_silent(&mut self, peer: ServerId) -> bool {
        let slot = self.slots.get_mut(&peer);
        slot.is_some_and(|slot| std::mem::replace(&mut slot.is_silent, true))
    }

    pub(super) fn clear_silent(&mut self, peer: ServerId) {
        if let Some(slot) = self.slots.get_mut(&peer) {
            slot.is_silent = false;
        }
    }

    /// The filter for log messages about this peer's reachability.
    pub(super) fn trouble(&mut self, peer: ServerId) -> Option<&mut RepeatFilter> {
        self.slots.get_mut(&peer).map(|slot| &mut slot.trouble)
    }

    pub(super) fn end_dial(&mut self, peer: ServerId) {
        if let Some(slot) = self.slots.get_mut(&peer) {
            slot.is_dialling = false;
        }
        self.forget_if_unused(peer);
    }

    /// Decides what to do with a connection that `peer` opened. If this server's id is larger, any
    /// existing connection is closed, because the peer has evidently lost that connection. An
    /// anonymous observer gets a negative id, and keeps its connection.
    pub(super) fn break_tie(&mut self, peer: ServerId) -> Tie {
        if peer == ANONYMOUS {
            self.next_anonymous -= 1;
            return Tie::Keep(ServerId(self.next_anonymous + 1));
        }
        if peer == self.id {
            return Tie::Myself;
        }
        if peer > self.id {
            return Tie::Keep(peer);
        }

        self.slots.entry(peer).and_modify(Slot::close);
        Tie::DialBack
    }

    /// Registers a connection, replacing any older one. If no message is pending, the last one is
    /// resent. Returns `None` if there is no room for another unlisted server.
    pub(super) fn begin_connection(&mut self, peer: ServerId, listing: Listing) -> Option<Worker> {
        self.connections += 1;
        let worker = Worker {
            number: self.connections,
            wake: Arc::new(Notify::new()),
            stop: Arc::new(Notify::new()),
        };

        let slot = self.slot_for(peer, listing)?;
        if slot.waiting.is_none() {
            slot.waiting = slot.last.clone();
        }

        slot.close();
        slot.worker = Some(worker.clone());
        worker.wake.notify_one();
        Some(worker)
    }

    pub(super) fn end_connection(&mut self, peer: ServerId, worker: &Worker) {
        if let Some(slot) = self.slot_of(peer, worker) {
            slot.worker = None;
        }
        self.forget_if_unused(peer);
    }

    /// The next message for this connection.
    pub(super) fn next_frame(&mut self, peer: ServerId, worker: &Worker) -> Option<Bytes> {
        let slot = self.slot_of(peer, worker)?;
        let frame = slot.waiting.take()?;
        slot.last = Some(frame.clone());
        Some(frame)
    }

    /// The peer's slot, if `worker` is still the peer's connection. `None` if the connection has
    /// been closed or replaced.
    fn slot_of(&mut self, peer: ServerId, worker: &Worker) -> Option<&mut Slot> {
        let slot = self.slots.get_mut(&peer)?;
        (slot.worker.as_ref()?.number == worker.number).then_some(slot)
    }

    /// Returns the peer's slot, which is created if necessary. At the limit on unlisted servers, a
    /// new one evicts the oldest unlisted connection. Returns `None` if none can be evicted,
    /// because all are being dialled.
    fn slot_for(&mut self, peer: ServerId, listing: Listing) -> Option<&mut Slot> {
        let is_listed = listing == Listing::Listed;
        if !is_listed && !self.slots.contains_key(&peer) {
            let unlisted = self.slots.iter().filter(|(_, slot)| !slot.is_listed);
            if unlisted.clone().count() >= UNLISTED_MAX {
                let idle = unlisted.filter(|(_, slot)| !slot.is_dialling);
                let connected = idle.filter_map(|(id, slot)| Some((*id, slot.worker.clone()?)));
                let (oldest, worker) = connected.min_by_key(|(_, worker)| worker.number)?;
                worker.stop.notify_one();
                self.slots.remove(&oldest);
            }
        }

        let slot = self.slots.entry(peer).or_default();
        slot.is_listed |= is_listed;
        Some(slot)
    }

    fn forget_if_unused(&mut self, peer: ServerId) {
        let is_unused = |slot: &Slot| !slot.is_listed && !slot.is_dialling && slot.worker.is_none();
        if self.slots.get(&peer).is_some_and(is_unused) {
            self.slots.remove(&peer);
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    const ME: ServerId = ServerId(5);
    const PEER: ServerId = ServerId(7);

    fn frame(byte: u8) -> Bytes {
        vec![byte].into()
    }

    #[test]
    fn only_the_newest_message_waits() {
        let mut peers = Peers::new(ME);
        assert!(peers.post(PEER, frame(1), Listing::Listed));
        assert!(peers.post(PEER, frame(2), Listing::Listed));
        let worker = peers.begin_connection(PEER, Listing::Listed).unwrap();
        assert!(
            !peers.post(PEER, frame(3), Listing::Listed),
            "there is a connection"
        );
        assert_eq!(peers.next_frame(PEER, &worker), Some(frame(3)));
        assert_eq!(peers.next_frame(PEER, &worker), None);
    }

    #[test]
    fn a_new_connection_repeats_the_last_message() {
        let mut peers = Peers::new(ME);
        peers.post(PEER, frame(1), Listing::Listed);
        let first = peers.begin_connection(PEER, Listing::Listed).unwrap();
        peers.next_frame(PEER, &first);
        let second = peers.begin_connection(PEER, Listing::Listed).unwrap();
        assert_eq!(peers.next_frame(PEER, &first), None, "it was replaced");
        assert_eq!(peers.next_frame(PEER, &second), Some(frame(1)));
        // Closing the first connection does not affect the second.
        peers.end_connection(PEER, &first);
        assert!(!peers.post(PEER, frame(2), Listing::Listed));
        peers.end_connection(PEER, &second);
        assert!(peers.post(PEER, frame(3), Listing::Listed));
        let third = peers.begin_connection(PEER, Listing::Listed).unwrap();
        assert_eq!(
            peers.next_frame(PEER, &third),
            Some(frame(3)),
            "not the last one"
        );
    }

    #[test]
    fn old_messages_are_not_resent_after_a_membership_change() {
        let mut peers = Peers::new(ME);
        let hears = |peers: &mut Peers| {
            let worker = peers.begin_connection(PEER, Listing::Unlisted).unwrap();
            let heard = peers.next_frame(PEER, &worker);
            peers.end_connection(PEER, &worker);
            heard
        };
        peers.post(PEER, frame(1), Listing::Listed);
        assert_eq!(hears(&mut peers), Some(frame(1)));
        assert_eq!(hears(&mut peers), Some(frame(1)));
        peers.drop_stale_messages();
        assert_eq!(hears(&mut peers), None);
        peers.post(PEER, frame(2), Listing::Listed);
        peers.drop_stale_messages();
        assert_eq!(hears(&mut peers), None, "nor what waited for it");
        peers.post(PEER, frame(3), Listing::Listed);
        assert_eq!(hears(&mut peers), Some(frame(3)));
    }

    #[test]
    fn disconnect_makes_the_next_message_dial() {
        let mut peers = Peers::new(ME);
        peers.post(PEER, frame(1), Listing::Listed);
        let first = peers.begin_connection(PEER, Listing::Listed).unwrap();
        peers.next_frame(PEER, &first);
        peers.disconnect(PEER);
        let second = peers.begin_connection(PEER, Listing::Listed).unwrap();
        assert_eq!(peers.next_frame(PEER, &second), None);
        peers.disconnect(PEER);
        assert!(peers.post(PEER, frame(2), Listing::Listed));
    }

    #[test]
    fn one_attempt_at_a_time() {
        let mut peers = Peers::new(ME);
        peers.post(PEER, frame(1), Listing::Listed);
        assert!(peers.begin_dial(PEER, Listing::Listed));
        assert!(!peers.begin_dial(PEER, Listing::Listed));
        peers.end_dial(PEER);
        assert!(peers.begin_dial(PEER, Listing::Listed));
        peers.begin_connection(PEER, Listing::Listed).unwrap();
        peers.end_dial(PEER);
        assert!(!peers.begin_dial(PEER, Listing::Listed), "it is connected");
    }

    #[test]
    fn the_larger_id_owns_the_connection() {
        let mut peers = Peers::new(ME);
        assert_eq!(peers.break_tie(ServerId(6)), Tie::Keep(ServerId(6)));
        assert_eq!(peers.break_tie(ME), Tie::Myself);
        assert_eq!(peers.break_tie(ServerId(4)), Tie::DialBack);
        assert_eq!(peers.break_tie(ANONYMOUS), Tie::Keep(ServerId(-1)));
        assert_eq!(peers.break_tie(ANONYMOUS), Tie::Keep(ServerId(-2)));
    }

    #[test]
    fn a_smaller_server_that_dials_has_lost_its_connection() {
        let mut peers = Peers::new(ME);
        let smaller = ServerId(4);
        peers.begin_connection(smaller, Listing::Listed).unwrap();
        assert!(!peers.begin_dial(smaller, Listing::Listed));
        peers.break_tie(smaller);
        assert!(peers.begin_dial(smaller, Listing::Listed));
    }

    #[test]
    fn unlisted_servers_get_messages_only_while_connected() {
        let mut peers = Peers::new(ME);
        let stranger = ServerId(99);
        assert!(!peers.post(stranger, frame(1), Listing::Unlisted));
        let worker = peers.begin_connection(stranger, Listing::Unlisted).unwrap();
        assert_eq!(peers.next_frame(stranger, &worker), None);
        peers.post(stranger, frame(2), Listing::Unlisted);
        assert_eq!(peers.next_frame(stranger, &worker), Some(frame(2)));
        peers.end_connection(stranger, &worker);
        assert!(peers.slots.is_empty());
    }

    #[test]
    fn unlisted_servers_evict_each_other_but_not_members() {
        let mut peers = Peers::new(ME);
        peers.post(PEER, frame(1), Listing::Listed);
        peers.begin_connection(PEER, Listing::Listed).unwrap();
        let unlisted = 2 * UNLISTED_MAX as i64;
        for id in 0..unlisted {
            assert!(
                peers
                    .begin_connection(ServerId(1000 + id), Listing::Unlisted)
                    .is_some()
            );
        }
        let last = peers.slots.keys().next_back();
        assert_eq!(last, Some(&ServerId(1000 + unlisted - 1)));
        assert_eq!(peers.slots.len(), UNLISTED_MAX + 1);
        assert!(peers.slots.contains_key(&PEER));
        assert!(
            peers
                .begin_connection(ServerId(1), Listing::Listed)
                .is_some()
        );
    }
}

//! Shared watch events, for a transaction that fires thousands of events at thousands of
//! connections. A copy per connection would take gigabytes, and reads would be blocked during the
//! copying. So the events are stored once, and each connection copies out its own in chunks as the
//! socket drains.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::collections::binary_heap::PeekMut;
use std::hash::BuildHasher;
use std::sync::{Arc, OnceLock};

use base::hashing::RandomState;
use base::ids::ConnId;
use base::memory::{Account, Reservation};
use datatree::tree::acl::AclList;
use hashbrown::{HashMap, HashTable};

use super::xid64;

/// A connection copies about this many bytes at once. If its socket is full, the connection keeps
/// the copy.
const CHUNK_BYTES: usize = 16 << 10;

/// Collects the events of the transaction that is being applied.
#[derive(Default)]
pub struct EventCollector {
    frames: Vec<u8>,
    list: Vec<EventSpan>,
    audiences: Vec<Audience>,
    /// Lookup table for audiences: the hash and the index in `audiences`.
    numbers: HashTable<(u64, usize)>,
    hasher: RandomState,
}

/// The place of one encoded event. The events of an audience form a linked list.
struct EventSpan {
    /// Offsets in `frames`.
    start: u32,
    end: u32,
    /// Index of the next event with the same audience, or 0.
    next: u32,
}

/// Connections that receive the same events.
struct Audience {
    /// Sorted.
    watching: Vec<ConnId>,
    /// The znode's ACL, unless the znode is world-readable.
    acl: Option<AclList>,
    /// The connections in `watching` that may read the znode.
    recipients: Vec<ConnId>,
    first: u32,
    last: u32,
    events: u64,
    bytes: usize,
}

impl Audience {
    fn is(&self, watching: &[ConnId], acl: Option<&AclList>) -> bool {
        pointer(self.acl.as_ref()) == pointer(acl) && self.watching == watching
    }
}

/// ACLs are interned, so pointer comparison is enough.
fn pointer(acl: Option<&AclList>) -> Option<*const ()> {
    acl.map(|acl| Arc::as_ptr(acl).cast())
}

/// One connection's subset of the events.
#[derive(Default)]
pub struct EventSelection {
    /// The next event of each audience that the connection belongs to.
    next: BinaryHeap<Reverse<u32>>,
    pub events: u64,
    pub bytes: usize,
    has_xid64: bool,
}

impl EventCollector {
    pub fn is_empty(&self) -> bool {
        self.audiences.is_empty()
    }

    fn hash(&self, watching: &[ConnId], acl: Option<&AclList>) -> u64 {
        self.hasher.hash_one((watching, pointer(acl)))
    }

    /// Finds an existing audience.
    pub fn find(&self, watching: &[ConnId], acl: Option<&AclList>) -> Option<usize> {
        let is_match = |(_, number): &(u64, usize)| self.audiences[*number].is(watching, acl);
        let found = self.numbers.find(self.hash(watching, acl), is_match);
        found.map(|(_, number)| *number)
    }

    /// Adds an audience. `recipients` are the connections that `acl` allows to read the znode.
    pub fn add(
        &mut self,
        watching: &[ConnId],
        acl: Option<&AclList>,
        recipients: Vec<ConnId>,
    ) -> usize {
        let hash = self.hash(watching, acl);
        let number = self.audiences.len();
        self.numbers
            .insert_unique(hash, (hash, number), |(hash, _)| *hash);

        self.audiences.push(Audience {
            watching: watching.to_vec(),
            acl: acl.cloned(),
            recipients,
            first: 0,
            last: 0,
            events: 0,
            bytes: 0,
        });
        number
    }

    /// Adds an event for an audience. `put_event` encodes the frame, and is not called if nobody in
    /// the audience may read the znode.
    pub fn push(&mut self, audience: usize, put_event: impl FnOnce(&mut Vec<u8>)) {
        let audience = &mut self.audiences[audience];
        if audience.recipients.is_empty() {
            return;
        }

        let number = self.list.len() as u32;
        let start = self.frames.len();
        put_event(&mut self.frames);
        self.list.push(EventSpan {
            start: start as u32,
            end: self.frames.len() as u32,
            next: 0,
        });

        match audience.events {
            0 => audience.first = number,
            _ => self.list[audience.last as usize].next = number,
        }
        audience.last = number;
        audience.events += 1;
        audience.bytes += self.frames.len() - start;
    }

    /// Returns the events, and the selection of each connection that receives any, sorted by id.
    pub fn finish(self) -> (Arc<SharedEvents>, Vec<(ConnId, EventSelection)>) {
        let mut selections = HashMap::<ConnId, EventSelection, RandomState>::default();
        for audience in &self.audiences {
            for conn in &audience.recipients {
                let selection = selections.entry(*conn).or_default();
                selection.next.push(Reverse(audience.first));
                selection.events += audience.events;
                selection.bytes += audience.bytes;
            }
        }
        let mut selections: Vec<_> = selections.into_iter().collect();
        selections.sort_unstable_by_key(|(conn, _)| *conn);

        let events = SharedEvents {
            frames: self.frames,
            list: self.list,
            charge: OnceLock::new(),
        };
        (Arc::new(events), selections)
    }
}

/// The shared events of an applied transaction.
pub struct SharedEvents {
    frames: Vec<u8>,
    list: Vec<EventSpan>,
    charge: OnceLock<Reservation>,
}

impl SharedEvents {
    pub fn bytes(&self) -> usize {
        self.frames.capacity() + self.list.capacity() * size_of::<EventSpan>()
    }

    /// Charges the events once, until the last connection has consumed them.
    pub fn charge(&self, account: &Account) {
        self.charge.get_or_init(|| account.reserve(self.bytes()));
    }
}

/// The shared events that one connection has not consumed yet.
pub struct EventCursor {
    pub events: Arc<SharedEvents>,
    pub selection: EventSelection,
}

impl EventCursor {
    /// The length of the remaining events.
    pub(crate) fn len(&self) -> usize {
        self.selection.bytes
    }

    /// Gives the events 64-bit xids. Call before the first chunk.
    pub(super) fn widen(&mut self) {
        self.selection.has_xid64 = true;
        self.selection.bytes += self.selection.events as usize * xid64::EXTRA_BYTES;
    }

    /// Copies out about [`CHUNK_BYTES`] of this connection's next events. Merges the lists of the
    /// connection's audiences, so that the events keep the order in which they were added.
    pub(crate) fn next_chunk(&mut self) -> Vec<u8> {
        let events = &*self.events;
        let mut out = Vec::with_capacity(self.len().min(CHUNK_BYTES));
        while out.len() < CHUNK_BYTES
            && let Some(mut next) = self.selection.next.peek_mut()
        {
            let event = &events.list[next.0 as usize];
            let frame = &events.frames[event.start as usize..event.end as usize];
            if self.selection.has_xid64 {
                out.reserve_exact(frame.len() + xid64::EXTRA_BYTES);
                xid64::put_event(&mut out, frame);
            } else {
                out.reserve_exact(frame.len());
                out.extend_from_slice(frame);
            }

            match event.next {
                0 => _ = PeekMut::pop(next),
                later => next.0 = later,
            }
        }

        self.selection.bytes -= out.len();
        out
    }

    /// Memory used by this connection only.
    pub fn own_bytes(&self) -> usize {
        self.selection.next.capacity() * size_of::<u32>()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// If each connection scanned all events, this would take hours.
    #[test]
    fn connection_does_not_scan_events_of_others() {
        const CONNS: u32 = 300_000;
        let mut collector = EventCollector::default();
        for conn in (0..CONNS).map(ConnId) {
            assert_eq!(collector.find(&[conn], None), None);
            let audience = collector.add(&[conn], None, vec![conn]);
            collector.push(audience, |out| out.extend(conn.0.to_be_bytes()));
        }
        let (events, selections) = collector.finish();
        assert_eq!(selections.len(), CONNS as usize);
        for (conn, selection) in selections {
            let events = events.clone();
            let mut cursor = EventCursor { events, selection };
            assert_eq!(cursor.next_chunk(), conn.0.to_be_bytes());
        }
    }
}

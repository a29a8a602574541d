//! Watch events of one transaction, if there are thousands of them for thousands of connections. A copy for each connection
//! would take gigabytes, and reads would wait while it is made. So the events are kept once. Each connection copies its own
//! events piece by piece, as its socket takes them.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::collections::binary_heap::PeekMut;
use std::hash::BuildHasher;
use std::sync::Arc;

use hashbrown::{HashMap, HashTable};

use super::kept::Share;
use crate::hashing::RandomState;
use crate::ids::ConnId;
use crate::tree::acl::AclList;

/// A connection copies this many bytes at once. Then other connections have their turn.
const BYTES_AT_ONCE: usize = 64 << 10;

/// The events of a transaction that is being applied.
#[derive(Default)]
pub struct Gathered {
    frames: Vec<u8>,
    list: Vec<Event>,
    audiences: Vec<Audience>,
    /// Finds an audience: its hash and its index in `audiences`.
    numbers: HashTable<(u64, usize)>,
    hasher: RandomState,
}

struct Event {
    /// In `frames`.
    start: u32,
    end: u32,
    /// The next one with the same audience, or 0.
    next: u32,
}

/// Connections that hear the same events.
struct Audience {
    /// Sorted.
    watching: Vec<ConnId>,
    /// The access list of the node, if not everybody may read it.
    acl: Option<AclList>,
    /// The connections of `watching` that may read the node.
    hearing: Vec<ConnId>,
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

/// Equal access lists are kept once.
fn pointer(acl: Option<&AclList>) -> Option<*const ()> {
    acl.map(|acl| Arc::as_ptr(acl).cast())
}

/// What a connection hears of all events.
#[derive(Default)]
pub struct Heard {
    /// The next event of each audience that it belongs to.
    next: BinaryHeap<Reverse<u32>>,
    pub events: u64,
    pub bytes: usize,
}

impl Gathered {
    pub fn is_empty(&self) -> bool {
        self.audiences.is_empty()
    }

    fn hash(&self, watching: &[ConnId], acl: Option<&AclList>) -> u64 {
        self.hasher.hash_one((watching, pointer(acl)))
    }

    /// Finds an audience that had events before.
    pub fn find(&self, watching: &[ConnId], acl: Option<&AclList>) -> Option<usize> {
        let is_it = |(_, number): &(u64, usize)| self.audiences[*number].is(watching, acl);
        let found = self.numbers.find(self.hash(watching, acl), is_it);
        found.map(|(_, number)| *number)
    }

    /// Adds an audience. `hearing` are the connections that `acl` lets read the node.
    pub fn add(
        &mut self,
        watching: &[ConnId],
        acl: Option<&AclList>,
        hearing: Vec<ConnId>,
    ) -> usize {
        let (hash, number) = (self.hash(watching, acl), self.audiences.len());
        self.numbers
            .insert_unique(hash, (hash, number), |(hash, _)| *hash);
        self.audiences.push(Audience {
            watching: watching.to_vec(),
            acl: acl.cloned(),
            hearing,
            first: 0,
            last: 0,
            events: 0,
            bytes: 0,
        });
        number
    }

    pub fn push(&mut self, audience: usize, put_event: impl FnOnce(&mut Vec<u8>)) {
        let audience = &mut self.audiences[audience];
        if audience.hearing.is_empty() {
            return;
        }
        let (number, start) = (self.list.len() as u32, self.frames.len());
        put_event(&mut self.frames);
        self.list.push(Event {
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

    /// All connections that hear something, in their order.
    pub fn heard(&self) -> Vec<(ConnId, Heard)> {
        let mut all = HashMap::<ConnId, Heard, RandomState>::default();
        for audience in &self.audiences {
            for conn in &audience.hearing {
                let heard = all.entry(*conn).or_default();
                heard.next.push(Reverse(audience.first));
                heard.events += audience.events;
                heard.bytes += audience.bytes;
            }
        }
        let mut all: Vec<_> = all.into_iter().collect();
        all.sort_unstable_by_key(|(conn, _)| *conn);
        all
    }

    /// `share` counts the memory until the last connection has taken its events.
    pub fn shared(self, share: impl FnOnce(usize) -> Share) -> Arc<Events> {
        let Gathered { frames, list, .. } = self;
        let bytes = frames.capacity() + list.capacity() * size_of::<Event>();
        Arc::new(Events {
            frames,
            list,
            _share: share(bytes),
        })
    }
}

/// The events of a transaction that was applied.
pub struct Events {
    frames: Vec<u8>,
    list: Vec<Event>,
    _share: Share,
}

/// The events that a connection has not taken yet.
pub struct Untaken {
    pub events: Arc<Events>,
    pub heard: Heard,
}

impl Untaken {
    /// Appends the next events to `out`.
    pub fn take(&mut self, out: &mut Vec<u8>) {
        let (events, before) = (&*self.events, out.len());
        while out.len() < BYTES_AT_ONCE
            && let Some(mut next) = self.heard.next.peek_mut()
        {
            let event = &events.list[next.0 as usize];
            out.extend_from_slice(&events.frames[event.start as usize..event.end as usize]);
            match event.next {
                0 => _ = PeekMut::pop(next),
                later => next.0 = later,
            }
        }
        self.heard.bytes -= out.len() - before;
    }

    /// Memory of this connection alone.
    pub fn own_bytes(&self) -> usize {
        self.heard.next.capacity() * size_of::<u32>()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pipeline::serving::kept::Kept;

    /// If each connection looked at all events, this would take hours.
    #[test]
    fn a_connection_with_one_event_does_not_look_at_the_others() {
        const CONNS: u32 = 300_000;
        let mut gathered = Gathered::default();
        for conn in (0..CONNS).map(ConnId) {
            assert_eq!(gathered.find(&[conn], None), None);
            let audience = gathered.add(&[conn], None, vec![conn]);
            gathered.push(audience, |out| out.extend(conn.0.to_be_bytes()));
        }
        let heard = gathered.heard();
        assert_eq!(heard.len(), CONNS as usize);
        let kept = Arc::new(Kept::new(0));
        let events = gathered.shared(|bytes| kept.share(bytes));
        for (conn, heard) in heard {
            let events = events.clone();
            let (mut untaken, mut out) = (Untaken { events, heard }, Vec::new());
            untaken.take(&mut out);
            assert_eq!(out, conn.0.to_be_bytes());
        }
    }
}

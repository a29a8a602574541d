//! A slab that numbers its entries densely, and returns memory as they go.

use std::collections::BTreeSet;
use std::ops::{Index, IndexMut};

use crate::tree::size_class::allocated;

/// A place in a chunk fits into a byte.
const CHUNK: u32 = 256;

/// Entries never move, so growing copies nothing. A new entry goes into the first chunk that has space.
pub(super) struct Slots<T> {
    chunks: Vec<Chunk<T>>,
    /// The chunks that are not full.
    vacant: BTreeSet<u32>,
    /// The number of chunks that hold memory.
    chunks_used: usize,
    len: usize,
}

struct Chunk<T> {
    entries: Vec<Option<T>>,
    free: Vec<u8>,
}

impl<T> Chunk<T> {
    const EMPTY: Chunk<T> = Chunk {
        entries: Vec::new(),
        free: Vec::new(),
    };

    fn len(&self) -> u32 {
        (self.entries.len() - self.free.len()) as u32
    }
}

impl<T> Default for Slots<T> {
    fn default() -> Self {
        Slots {
            chunks: Vec::new(),
            vacant: BTreeSet::new(),
            chunks_used: 0,
            len: 0,
        }
    }
}

impl<T> Slots<T> {
    /// Returns the entry's number.
    pub(super) fn insert(&mut self, entry: T) -> u32 {
        let index = self.vacant.first().copied().unwrap_or_else(|| {
            let index = self.chunks.len() as u32;
            self.chunks.push(Chunk::EMPTY);
            self.vacant.insert(index);
            index
        });
        let chunk = &mut self.chunks[index as usize];
        if chunk.entries.is_empty() {
            chunk.entries.reserve_exact(CHUNK as usize);
            self.chunks_used += 1;
        }
        let place = chunk.free.pop().map_or(chunk.entries.len(), usize::from);
        match chunk.entries.get_mut(place) {
            Some(slot) => *slot = Some(entry),
            None => chunk.entries.push(Some(entry)),
        }
        if chunk.len() == CHUNK {
            self.vacant.remove(&index);
        }
        self.len += 1;
        index * CHUNK + place as u32
    }

    pub(super) fn remove(&mut self, number: u32) -> T {
        let chunk = &mut self.chunks[(number / CHUNK) as usize];
        if chunk.len() == CHUNK {
            self.vacant.insert(number / CHUNK);
        }
        let place = (number % CHUNK) as u8;
        let entry = chunk.entries[usize::from(place)].take();
        chunk.free.push(place);
        if chunk.len() == 0 {
            *chunk = Chunk::EMPTY;
            self.chunks_used -= 1;
        }
        self.len -= 1;
        entry.expect("the number is in use")
    }

    pub(super) fn get(&self, number: u32) -> Option<&T> {
        let chunk = self.chunks.get((number / CHUNK) as usize)?;
        chunk.entries.get((number % CHUNK) as usize)?.as_ref()
    }

    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// All numbers are below this one.
    pub(super) fn end(&self) -> u32 {
        self.chunks.len() as u32 * CHUNK
    }

    /// Includes the free slots between the entries.
    pub(super) fn bytes(&self) -> usize {
        self.chunks_used * allocated(CHUNK as usize * size_of::<Option<T>>())
    }
}

impl<T> Index<u32> for Slots<T> {
    type Output = T;

    fn index(&self, number: u32) -> &T {
        self.get(number).expect("the number is in use")
    }
}

impl<T> IndexMut<u32> for Slots<T> {
    fn index_mut(&mut self, number: u32) -> &mut T {
        let chunk = &mut self.chunks[(number / CHUNK) as usize];
        let slot = &mut chunk.entries[(number % CHUNK) as usize];
        slot.as_mut().expect("the number is in use")
    }
}

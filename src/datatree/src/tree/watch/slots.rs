//! A slab that numbers its entries densely, and returns memory as they go.
//!
//! A client may leave, and with it most entries. The others must not pin that client's memory,
//! neither in the slab nor in the allocator's pages. So a chunk packs its entries and their names
//! into one vector each, and shrinks both.

use std::collections::BTreeSet;
use std::ops::{Index, IndexMut, Range};

use crate::tree::size_class::allocated;

/// The number of places in a chunk, chosen so that a place fits into a byte.
const PLACES: usize = 256;
/// A chunk with this many bytes of names is full, which bounds the time to repack the chunk. The
/// last name usually still fits into an allocation of 64 KiB.
const NAMES_BYTES_MAX: usize = 60 << 10;

/// A slab of numbered entries. Each entry has a name, which may be empty. A new entry goes into the
/// first chunk that has space.
pub(super) struct Slots<T> {
    chunks: Vec<Option<Box<Chunk<T>>>>,
    /// The chunks that are not full.
    vacant: BTreeSet<usize>,
    len: usize,
    bytes: usize,
}

struct Chunk<T> {
    entries: Vec<SlotEntry<T>>,
    /// The place of each entry, followed by the free places.
    places: [u8; PLACES],
    /// The inverse of `places`.
    positions: [u8; PLACES],
    /// The entries' names, concatenated. Also has the names of removed entries, until the chunk is
    /// repacked.
    names: String,
    names_len: usize,
}

struct SlotEntry<T> {
    name: Range<u32>,
    value: T,
}

impl<T> Default for Slots<T> {
    fn default() -> Self {
        Slots {
            chunks: Vec::new(),
            vacant: BTreeSet::new(),
            len: 0,
            bytes: 0,
        }
    }
}

impl<T> Slots<T> {
    /// The memory of an entry in a full chunk, without its name.
    pub(super) const ENTRY_BYTES: usize =
        size_of::<SlotEntry<T>>() + size_of::<Chunk<T>>() / PLACES;

    /// Adds an entry, and returns the entry's number.
    pub(super) fn insert(&mut self, name: &str, value: T) -> u32 {
        let index = self.vacant.first().copied().unwrap_or(self.chunks.len());
        if index == self.chunks.len() {
            self.chunks.push(None);
            self.vacant.insert(index);
        }

        self.len += 1;
        let place = self.change(index, |chunk| chunk.insert(name, value));
        (index * PLACES) as u32 + u32::from(place)
    }

    pub(super) fn remove(&mut self, number: u32) -> T {
        self.len -= 1;
        self.change(number as usize / PLACES, |chunk| chunk.remove(number))
    }

    /// Calls `change` on a chunk, and updates the byte count and the set of vacant chunks.
    /// Allocates the chunk first if necessary, and frees a chunk that ends up empty.
    fn change<R>(&mut self, index: usize, change: impl FnOnce(&mut Chunk<T>) -> R) -> R {
        let slot = &mut self.chunks[index];
        self.bytes -= slot.as_ref().map_or(0, |chunk| chunk.bytes());
        let chunk = slot.get_or_insert_with(|| Box::new(Chunk::new()));
        let was_full = chunk.is_full();
        let result = change(chunk);

        if chunk.is_full() {
            self.vacant.remove(&index);
        } else if was_full {
            self.vacant.insert(index);
        }

        if chunk.entries.is_empty() {
            *slot = None;
        } else {
            self.bytes += chunk.bytes();
        }
        result
    }

    pub(super) fn get(&self, number: u32) -> Option<(&str, &T)> {
        let chunk = self.chunks.get(number as usize / PLACES)?.as_ref()?;
        let entry = chunk.entries.get(chunk.position(number))?;
        Some((entry.name(&chunk.names), &entry.value))
    }

    #[inline]
    pub(super) fn name(&self, number: u32) -> &str {
        self.get(number).expect("the number is in use").0
    }

    #[inline]
    pub(super) fn get_mut(&mut self, number: u32) -> (&str, &mut T) {
        let chunk = self.chunks[number as usize / PLACES].as_deref_mut();
        let chunk = chunk.expect("the number is in use");
        let position = chunk.position(number);
        let entry = &mut chunk.entries[position];
        (entry.name(&chunk.names), &mut entry.value)
    }

    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// All numbers are below this one.
    pub(super) fn end(&self) -> u32 {
        (self.chunks.len() * PLACES) as u32
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }
}

impl<T> Index<u32> for Slots<T> {
    type Output = T;

    fn index(&self, number: u32) -> &T {
        let chunk = self.chunks[number as usize / PLACES].as_deref();
        let chunk = chunk.expect("the number is in use");
        &chunk.entries[chunk.position(number)].value
    }
}

impl<T> IndexMut<u32> for Slots<T> {
    fn index_mut(&mut self, number: u32) -> &mut T {
        let chunk = self.chunks[number as usize / PLACES].as_deref_mut();
        let chunk = chunk.expect("the number is in use");
        let position = chunk.position(number);
        &mut chunk.entries[position].value
    }
}

impl<T> Chunk<T> {
    fn new() -> Chunk<T> {
        let identity = std::array::from_fn(|place| place as u8);
        Chunk {
            entries: Vec::new(),
            places: identity,
            positions: identity,
            names: String::new(),
            names_len: 0,
        }
    }

    /// The index in `entries` for this number. Beyond the entries if the number is free.
    fn position(&self, number: u32) -> usize {
        self.positions[number as usize % PLACES].into()
    }

    fn is_full(&self) -> bool {
        self.entries.len() == PLACES || self.names_len >= NAMES_BYTES_MAX
    }

    /// Adds an entry to this chunk, which must not be full, and returns the entry's place.
    fn insert(&mut self, name: &str, value: T) -> u8 {
        if self.names.capacity() - self.names.len() < name.len() {
            self.repack(name.len() + self.names_len / 4);
        }

        let place = self.places[self.entries.len()];
        self.names_len += name.len();
        let name = append(&mut self.names, name);
        self.entries.push(SlotEntry { name, value });

        if self.is_full() && self.names.capacity() > allocated(self.names_len) {
            self.repack(0);
        }
        place
    }

    /// Removes an entry, and moves the last entry into the gap. Shrinks both vectors if they are
    /// mostly unused.
    fn remove(&mut self, number: u32) -> T {
        let position = self.position(number);
        let entry = self.entries.swap_remove(position);

        let last = self.entries.len();
        self.places.swap(position, last);
        for moved in [position, last] {
            self.positions[usize::from(self.places[moved])] = moved as u8;
        }
        self.names_len -= entry.name.len();

        if self.entries.len() <= self.entries.capacity() / 4 {
            self.entries.shrink_to_fit();
        }
        if self.names_len < self.names.capacity() / 2 {
            self.repack(0);
        }
        entry.value
    }

    /// Copies the names of the current entries into a new buffer, with space for `spare_bytes`
    /// more.
    fn repack(&mut self, spare_bytes: usize) {
        let mut names = String::with_capacity(allocated(self.names_len + spare_bytes));
        if self.names.len() == self.names_len {
            names.push_str(&self.names);
        } else {
            for entry in &mut self.entries {
                entry.name = append(&mut names, entry.name(&self.names));
            }
        }
        self.names = names;
    }

    fn bytes(&self) -> usize {
        let entries = self.entries.capacity() * size_of::<SlotEntry<T>>();
        allocated(size_of::<Chunk<T>>()) + allocated(entries) + self.names.capacity()
    }
}

impl<T> SlotEntry<T> {
    fn name<'a>(&self, names: &'a str) -> &'a str {
        &names[self.name.start as usize..self.name.end as usize]
    }
}

fn append(names: &mut String, name: &str) -> Range<u32> {
    let start = names.len() as u32;
    names.push_str(name);
    start..names.len() as u32
}

//! The two sparse bit sets of the watch table. Both store only the words that have a bit.
//!
//! Unlike a roaring bitmap, each knows its memory without a scan, and a path's only watcher needs
//! no allocation.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::iter;

use smallvec::SmallVec;

use super::Modes;
use crate::tree::size_class::allocated;

/// The watchers of one path, with their modes. A sorted vector is enough, because 64,000 watchers
/// are 1,000 blocks.
#[derive(Default)]
pub(super) struct WatcherSet(SmallVec<Block, 1>);

/// Of 64 consecutive watchers, those that have exactly these modes.
#[derive(Clone, Copy)]
pub(super) struct Block {
    pub word: u32,
    modes: Modes,
    pub bits: u64,
}

impl Block {
    /// The numbers of the block's watchers, in ascending order.
    pub(super) fn numbers(mut self) -> impl Iterator<Item = u32> {
        iter::from_fn(move || {
            let number = self.word * u64::BITS + self.bits.trailing_zeros();
            self.bits &= self.bits.checked_sub(1)?;
            Some(number)
        })
    }
}

impl WatcherSet {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn len(&self) -> usize {
        let counts = self.0.iter().map(|block| block.bits.count_ones());
        counts.sum::<u32>() as usize
    }

    pub(super) fn has(&self, wanted: Modes) -> bool {
        self.blocks(wanted).next().is_some()
    }

    pub(super) fn blocks(&self, wanted: Modes) -> impl Iterator<Item = Block> {
        let blocks = self.0.iter().copied();
        blocks.filter(move |block| block.modes.intersects(wanted))
    }

    /// The watchers that have one of the `wanted` modes, with all their modes.
    pub(super) fn iter(&self, wanted: Modes) -> impl Iterator<Item = (u32, Modes)> {
        let watchers = |block: Block| block.numbers().zip(iter::repeat(block.modes));
        self.blocks(wanted).flat_map(watchers)
    }

    pub(super) fn modes(&self, number: u32) -> Modes {
        let word = number / u64::BITS;
        let first = self.0.partition_point(|block| block.word < word);
        self.0[first..]
            .iter()
            .take_while(|block| block.word == word)
            .find(|block| block.bits & 1 << (number % u64::BITS) != 0)
            .map_or(Modes::default(), |block| block.modes)
    }

    /// Sets a watcher's modes to `after`. `before` must be the watcher's current modes.
    pub(super) fn change(&mut self, number: u32, before: Modes, after: Modes) {
        for modes in [before, after] {
            if !modes.is_empty() {
                self.toggle(number, modes);
            }
        }

        if self.0.spilled() && self.0.len() <= self.0.capacity() / 4 {
            self.0.shrink_to_fit();
        }
    }

    /// Flips a watcher's bit in the block for these modes. Adds the block if it is missing, and
    /// removes a block that becomes empty.
    fn toggle(&mut self, number: u32, modes: Modes) {
        let word = number / u64::BITS;
        let bits = 1 << (number % u64::BITS);
        if self.0.is_empty() {
            return self.0.push(Block { word, modes, bits });
        }

        let key = |block: &Block| (block.word, block.modes.0);
        match self.0.binary_search_by_key(&(word, modes.0), key) {
            Ok(0) if self.0.len() == 1 && self.0[0].bits == bits => self.0.clear(),
            Ok(place) if self.0[place].bits == bits => _ = self.0.remove(place),
            Ok(place) => self.0[place].bits ^= bits,
            Err(place) => self.0.insert(place, Block { word, modes, bits }),
        }
    }

    pub(super) fn heap_bytes(&self) -> usize {
        if self.0.spilled() {
            allocated(self.0.capacity() * size_of::<Block>())
        } else {
            0
        }
    }
}

/// The paths of one watcher, of which there may be millions.
#[derive(Default)]
pub(super) struct PathSet {
    /// The newest word, which is not among `others`. New paths have consecutive numbers, so most
    /// insertions need no search, and a watcher's only path needs no allocation.
    word: u32,
    bits: u32,
    others: BTreeMap<u32, u32>,
}

/// An entry of a [`PathSet`], in B-tree nodes that are half full.
const WORD_BYTES: usize = 22;

impl PathSet {
    pub(super) fn insert(&mut self, number: u32) {
        let word = number / u32::BITS;
        let bit = 1 << (number % u32::BITS);

        if word == self.word {
            self.bits |= bit;
        } else if let Some(bits) = self.others.get_mut(&word) {
            *bits |= bit;
        } else {
            if self.bits != 0 {
                self.others.insert(self.word, self.bits);
            }
            self.word = word;
            self.bits = bit;
        }
    }

    pub(super) fn remove(&mut self, number: u32) {
        let word = number / u32::BITS;
        let bit = 1 << (number % u32::BITS);
        if word == self.word {
            self.bits &= !bit;
        } else if let Entry::Occupied(mut bits) = self.others.entry(word) {
            *bits.get_mut() &= !bit;
            if *bits.get() == 0 {
                bits.remove();
            }
        }
    }

    /// Removes any one path.
    pub(super) fn pop(&mut self) -> Option<u32> {
        if self.bits == 0 {
            (self.word, self.bits) = self.others.pop_last()?;
        }
        let place = self.bits.ilog2();
        self.bits ^= 1 << place;
        Some(self.word * u32::BITS + place)
    }

    pub(super) fn heap_bytes(&self) -> usize {
        self.others.len() * WORD_BYTES
    }
}

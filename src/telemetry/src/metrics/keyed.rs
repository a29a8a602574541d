//! A hash table for the keys of a metric, which only grows. Every read of a znode looks up a key,
//! so a lookup must not write to shared memory, as the lock around an ordinary map would.

use std::hash::BuildHasher;
use std::sync::OnceLock;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use base::hashing::RandomState;

const CHAINS: usize = 256;
const KEY_BYTES_MAX: usize = 255;

/// Values by key. Clients and peers choose the keys, so their number and length are capped.
pub struct Keyed<T> {
    chains: Box<[Link<T>]>,
    hasher: RandomState,
    len: AtomicUsize,
}

type Link<T> = OnceLock<Box<KeyedEntry<T>>>;

/// A key and its value. All threads read an entry, so it must not share a cache line with what the
/// inserting thread has allocated beside it, such as a reference count of one of its connections.
#[repr(align(128))]
struct KeyedEntry<T> {
    key: Box<str>,
    value: T,
    next: Link<T>,
}

impl<T> Default for Keyed<T> {
    fn default() -> Self {
        Keyed {
            chains: (0..CHAINS).map(|_| Link::new()).collect(),
            hasher: RandomState::default(),
            len: AtomicUsize::new(0),
        }
    }
}

impl<T: Default> Keyed<T> {
    /// Returns the value of `key`, or `None` if the key is new, and invalid or beyond `keys_max`.
    /// Threads that insert at the same moment can exceed that cap by one key each.
    #[inline]
    pub(super) fn get_or_insert(&self, key: &[u8], keys_max: usize) -> Option<&T> {
        let mut link = &self.chains[self.hasher.hash_one(key) as usize % CHAINS];
        loop {
            let entry = match link.get() {
                Some(entry) => entry,
                None => self.append(link, key, keys_max)?,
            };
            if entry.key.as_bytes() == key {
                return Some(&entry.value);
            }
            link = &entry.next;
        }
    }

    /// Fills the last link of a chain. The returned entry may have another key, if another thread
    /// was faster.
    #[cold]
    fn append<'a>(
        &self,
        link: &'a Link<T>,
        key: &[u8],
        keys_max: usize,
    ) -> Option<&'a KeyedEntry<T>> {
        if self.len.load(Relaxed) >= keys_max || key.len() > KEY_BYTES_MAX {
            return None;
        }
        let key = str::from_utf8(key).ok()?;

        Some(link.get_or_init(|| {
            self.len.fetch_add(1, Relaxed);
            Box::new(KeyedEntry {
                key: key.into(),
                value: T::default(),
                next: Link::new(),
            })
        }))
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&str, &T)> {
        self.chains
            .iter()
            .flat_map(|first| std::iter::successors(first.get(), |entry| entry.next.get()))
            .map(|entry| (&*entry.key, &entry.value))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn threads_that_insert_the_same_keys_share_their_values() {
        const THREADS: usize = 4;
        const KEYS: usize = 8 * CHAINS;
        let counts = Keyed::<AtomicUsize>::default();
        let count_all = || {
            for key in 0..KEYS {
                let count = counts.get_or_insert(key.to_string().as_bytes(), usize::MAX);
                count.expect("there is no cap").fetch_add(1, Relaxed);
            }
        };
        std::thread::scope(|scope| (0..THREADS).for_each(|_| drop(scope.spawn(count_all))));
        let found = Vec::from_iter(counts.iter().map(|(_, count)| count.load(Relaxed)));
        assert_eq!(found, [THREADS; KEYS]);
    }
}

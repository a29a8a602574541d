//! A prefix index for paths that apply to a whole subtree: quotas and recursive watches. One pass
//! over a path finds all of its indexed ancestors, at any depth.

use std::hash::BuildHasher;

use base::hashing::QualityState;
use hashbrown::HashTable;
use hashbrown::hash_table::Entry;

#[derive(Clone, Debug)]
pub(super) struct PrefixIndex<T, S = QualityState> {
    seed: S,
    entries: HashTable<PrefixEntry<T>>,
}

#[derive(Clone, Debug)]
struct PrefixEntry<T> {
    hash: u64,
    path: Box<str>,
    value: T,
}

impl<T, S: Default> Default for PrefixIndex<T, S> {
    fn default() -> Self {
        PrefixIndex {
            seed: S::default(),
            entries: HashTable::new(),
        }
    }
}

/// The hash of the root.
const ROOT: u64 = 0;

impl<T, S: BuildHasher> PrefixIndex<T, S> {
    /// Adds or replaces the value of a path. `path` must start with a slash: the first character is
    /// not hashed.
    pub(crate) fn insert(&mut self, path: &str, value: T) {
        let hash = self.hash(path);
        let is_match = |top: &PrefixEntry<T>| *top.path == *path;
        match self.entries.entry(hash, is_match, |top| top.hash) {
            Entry::Occupied(mut entry) => entry.get_mut().value = value,
            Entry::Vacant(entry) => {
                let path = path.into();
                entry.insert(PrefixEntry { hash, path, value });
            }
        }
    }

    pub(crate) fn remove(&mut self, path: &str) -> Option<T> {
        let hash = self.hash(path);
        let entry = self.entries.find_entry(hash, |top| *top.path == *path);
        Some(entry.ok()?.remove().0.value)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &str> {
        self.entries.iter().map(|top| &*top.path)
    }

    /// Returns the entries for `path` and its ancestors, from the root down.
    pub(crate) fn over<'a>(&'a self, path: &'a str) -> impl Iterator<Item = (&'a str, &'a T)> {
        self.likely_over(path)
            .filter(move |(top, _)| path.starts_with(top))
    }

    /// Like `over`, but skips the string comparison. The caller must filter out false positives,
    /// which are not prefixes of `path`.
    pub(crate) fn likely_over<'a>(
        &'a self,
        path: &'a str,
    ) -> impl Iterator<Item = (&'a str, &'a T)> {
        self.prefixes(path).flat_map(|(hash, end)| {
            let found = self.entries.iter_hash(hash);
            let likely = found.filter(move |top| top.hash == hash && top.path.len() == end);
            likely.map(|top| (&*top.path, &top.value))
        })
    }

    /// The last item of [`PrefixIndex::over`]. Avoids string comparisons for the other items, since
    /// there may be one at each level.
    pub(crate) fn nearest<'a>(&self, path: &'a str) -> Option<&'a str> {
        let is_likely = |(hash, end): &(u64, usize)| {
            let found = self.entries.find(*hash, |top| top.path.len() == *end);
            found.is_some()
        };
        let (hash, end) = self.prefixes(path).filter(is_likely).last()?;

        let prefix = path.get(..end)?;
        match self.entries.find(hash, |top| *top.path == *prefix) {
            Some(_) => Some(prefix),
            None => path.get(..self.over(path).last()?.0.len()),
        }
    }

    fn hash(&self, path: &str) -> u64 {
        self.prefixes(path).last().map_or(ROOT, |(hash, _)| hash)
    }

    /// Yields the hash and length of each prefix of `path` that ends a component, starting with the
    /// root. Each hash is chained from the previous one.
    fn prefixes(&self, path: &str) -> impl Iterator<Item = (u64, usize)> {
        let path = path.as_bytes();
        let seed = &self.seed;
        let mut hash = ROOT;
        let mut end = 0;

        let below = std::iter::from_fn(move || {
            let rest = path.get(end + 1..).filter(|rest| !rest.is_empty())?;
            let name = rest.split(|byte| *byte == b'/').next()?;
            hash = seed.hash_one((hash, name));
            end += 1 + name.len();
            Some((hash, end))
        });
        std::iter::once((ROOT, 1)).chain(below)
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::hash::{DefaultHasher, Hasher};

    use super::*;

    #[test]
    fn finds_exactly_the_indexed_ancestors() {
        let mut tops = PrefixIndex::<usize>::default();
        for (value, path) in ["/", "/a", "/a/b/c", "/a/bc", "/b"].into_iter().enumerate() {
            tops.insert(path, value);
        }
        let over = |tops: &PrefixIndex<usize>, path: &str| -> Vec<usize> {
            tops.over(path).map(|(_, value)| *value).collect()
        };
        assert_eq!(over(&tops, "/a/b/c/d"), [0, 1, 2]);
        assert_eq!(over(&tops, "/a/b/c"), [0, 1, 2]);
        assert_eq!(over(&tops, "/a/b"), [0, 1]);
        assert_eq!(over(&tops, "/"), [0]);
        assert_eq!(over(&tops, ""), [0usize; 0]);
        assert_eq!(tops.nearest("/a/b/cd"), Some("/a"));
        tops.remove("/a");
        tops.remove("/a/b");
        tops.insert("/b", 7);
        assert_eq!(over(&tops, "/a/bc/d"), [0, 3]);
        assert_eq!(over(&tops, "/b/c"), [0, 7]);
        assert_eq!(tops.nearest("/c"), Some("/"));
        assert_eq!(tops.iter().count(), 4);
    }

    thread_local! {
        static HASHED: Cell<usize> = const { Cell::new(0) };
    }

    /// A hasher that counts its input bytes.
    #[derive(Default)]
    struct Counting(DefaultHasher);

    impl Hasher for Counting {
        fn write(&mut self, bytes: &[u8]) {
            HASHED.set(HASHED.get() + bytes.len());
            self.0.write(bytes);
        }

        fn finish(&self) -> u64 {
            self.0.finish()
        }
    }

    /// Regression test: rehashing the path for each ancestor made a write at depth 1,000 take a
    /// millisecond.
    #[test]
    fn deep_path_is_hashed_in_linear_time() {
        let mut tops = PrefixIndex::<(), std::hash::BuildHasherDefault<Counting>>::default();
        let path = "/abcdefgh".repeat(1000);
        tops.insert("/abcdefgh", ());
        HASHED.set(0);
        assert_eq!(tops.nearest(&path), Some("/abcdefgh"));
        assert!(HASHED.get() < 5 * path.len(), "{}", HASHED.get());
    }
}

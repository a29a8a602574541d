//! Watches that were admitted, and wait to be merged into the watch table.

use std::ops::Range;

use base::ids::ConnId;

use super::{Modes, unshared_bytes};

/// A list of watches, with all paths in one allocation.
#[derive(Default)]
pub struct WatchQueue {
    watches: Vec<(ConnId, Range<usize>, Modes)>,
    paths: String,
    bytes: usize,
}

impl WatchQueue {
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.watches.is_empty()
    }

    /// What the queued watches and this one would take in the table if they shared no path.
    #[inline]
    pub fn bytes_with(&self, path: &str, modes: Modes) -> usize {
        self.bytes + unshared_bytes(path, modes)
    }

    #[inline]
    pub fn push(&mut self, conn: ConnId, path: &str, modes: Modes) {
        let start = self.paths.len();
        self.paths.push_str(path);
        self.watches.push((conn, start..self.paths.len(), modes));
        self.bytes = self.bytes_with(path, modes);
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (ConnId, &str, Modes)> {
        let watches = self.watches.iter().cloned();
        watches.map(|(conn, path, modes)| (conn, &self.paths[path], modes))
    }
}

//! Holds a leader's snapshot from the first byte until the state machine requests the install.

use std::collections::HashMap;

use base::ids::LinkId;
use base::locks::Mutex;
use bytes::{Buf, BytesMut};
use datatree::tree::Tree;
use storage::snapshot::{Limits, SnapshotReader};

pub(super) struct Snapshots {
    limits: Limits,
    extended_types: bool,
    by_link: Mutex<HashMap<LinkId, SnapshotReader>>,
}

impl Snapshots {
    pub fn new(limits: Limits, extended_types: bool) -> Self {
        Snapshots {
            limits,
            extended_types,
            by_link: Mutex::default(),
        }
    }

    /// Consumes more of the stream. Returns true when the snapshot is complete.
    pub fn take(&self, link: LinkId, bytes: &mut BytesMut) -> Result<bool, String> {
        let mut by_link = self.by_link.lock();
        let reader = by_link.entry(link).or_insert_with(|| {
            SnapshotReader::packet(Tree::bare(self.extended_types), self.limits)
        });
        let used = reader.push(bytes).map_err(|e| e.to_string())?;
        bytes.advance(used);
        Ok(reader.is_complete())
    }

    /// Removes and returns this link's snapshot, complete or not.
    pub fn remove(&self, link: LinkId) -> Option<SnapshotReader> {
        self.by_link.lock().remove(&link)
    }
}

//! Finds the differences between a running member and its files whose effect no self-check can
//! predict. Pure. The table of keys says how each setting is checked. Java has no counterpart.

use std::collections::BTreeSet;

use crate::keys::Restart;
use crate::{Config, Membership};

impl Config {
    /// The keys of the lines in `on_disk` that differ from this running configuration in a way that
    /// is not checked. `members` is the membership in force, which a reconfiguration may have
    /// changed since the start.
    pub fn unverified_changes(&self, members: &Membership, on_disk: &Config) -> BTreeSet<String> {
        let mut keys = changed_members(members, &on_disk.membership);
        for change in self.source.changes_to(&on_disk.source) {
            let is_covered = match change.restart {
                Restart::Covered | Restart::Members => true,
                Restart::SafeIf(holds) => holds(self, on_disk),
                Restart::Unverified => false,
            };
            if !is_covered {
                keys.insert(change.key.to_owned());
            }
        }

        if on_disk.client_listeners().is_empty() && !self.client_listeners().is_empty() {
            keys.insert("clientPort".to_owned());
        }
        keys
    }
}

/// The keys of the lines that differ. Client addresses do not count, because each member binds its
/// own.
fn changed_members(old: &Membership, new: &Membership) -> BTreeSet<String> {
    let lines = |members: &Membership| {
        let mut members = members.clone();
        for line in members.servers.values_mut() {
            line.client = None;
            line.secure_client = None;
        }
        BTreeSet::from_iter(members.file_lines())
    };
    lines(old)
        .symmetric_difference(&lines(new))
        .filter_map(|line| Some(line.split_once('=')?.0.to_owned()))
        .collect()
}

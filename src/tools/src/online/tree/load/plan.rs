//! Decides what `tree load` does with each znode, and what remains to be done once its descendants
//! are loaded. Knows no server.
//!
//! A znode's ACL may forbid the load to create the znode's children, or to restore its numbers.
//! Such a znode is created with one more entry, for the load's own identities, and gets its final
//! ACL after its last descendant. So no znode is ever open to others.
//!
//! No request sets both data and ACL. While a load replaces both, only the load has access: the old
//! ACL must not show the new data, nor the new ACL the old data.

use client::acl;
use client::path::{self, is_within};
use datatree::auth::{digest, perm};
use datatree::tree::Kind;
use proto::{Acl, Stat};

use super::budget::{Gap, WRITE_BYTES};
use crate::online::tree::format::{self, DumpRecord};
use crate::online::tree::numbers::{self, Number};

/// The digest user that a load adds to its session, with a random password. This user lets a load
/// work without credentials, and marks the ACLs that an interrupted load has not finished.
pub(super) const LOAD_USER: &str = "ferrokeeper-load";

/// What a load needs on a parent, to create the children and to advance the sequence counter.
const PARENT_PERMS: i32 = perm::READ | perm::CREATE | perm::DELETE;

/// The approximate size of the fixed fields of a create, or of an ACL entry.
const FIELD_BYTES: usize = 32;

/// The approximate size of the znode's part of a multi.
pub(super) fn request_bytes(record: &DumpRecord) -> usize {
    FIELD_BYTES + record.path.len() + record.data.as_ref().map_or(0, Vec::len) + acl_bytes(record)
}

fn acl_bytes(record: &DumpRecord) -> usize {
    let entries = record.acl.iter();
    entries
        .map(|entry| FIELD_BYTES + entry.id.id.or_empty().len())
        .sum()
}

/// The record of an ancestor that the dump lacks.
pub(super) fn implied(path: &str) -> DumpRecord {
    DumpRecord {
        path: path.to_owned(),
        data: Some(Vec::new()),
        acl: acl::open(),
        kind: Kind::Persistent,
        may_have_children: true,
        counter: None,
        version: 0,
        acl_version: 0,
        is_implied: true,
    }
}

/// The ancestors of `path`, from the top down, that do not also lead to the previous path.
pub(super) fn new_ancestors<'a>(path: &'a str, previous: &'a str) -> impl Iterator<Item = &'a str> {
    let ancestors = path.match_indices('/').map(|(at, _)| &path[..at.max(1)]);
    ancestors.filter(move |ancestor| *ancestor != path && !is_within(previous, ancestor))
}

/// Moves a path from below `top` to below `to`.
pub(super) fn relocate(path: &str, top: &str, to: &str) -> String {
    match path[top.len()..].trim_start_matches('/') {
        "" => to.to_owned(),
        below => path::child(to, below),
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    Create,
    Overwrite,
    Keep,
    /// The znode is kept, although it differs from the dump or cannot be compared.
    KeepDiffering,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Step {
    pub action: Action,
    pub sets_data: bool,
    /// Whether the ACL is set after the znode's descendants.
    pub sets_acl: bool,
    /// The stat before the step, if the znode exists and is readable.
    pub found: Option<Stat>,
}

impl Step {
    /// Returns the step that creates a znode. The final ACL is deferred if that ACL could keep the
    /// load from creating children, or from advancing a number.
    pub(crate) fn missing(record: &DumpRecord) -> Step {
        let is_parent = record.may_have_children || record.counter > Some(0);
        let forbids_children = is_parent && !lets_anybody(record, PARENT_PERMS);
        let forbids_data_version =
            record.version > 0 && !lets_anybody(record, perm::READ | perm::WRITE);
        let forbids_acl_version =
            record.acl_version > 0 && !lets_anybody(record, perm::READ | perm::ADMIN);

        Step {
            action: Action::Create,
            sets_data: false,
            sets_acl: forbids_children || forbids_data_version || forbids_acl_version,
            found: None,
        }
    }

    pub(crate) fn unreadable(record: &DumpRecord, overwrite: bool) -> Step {
        let action = match (record.is_implied, overwrite) {
            (true, _) => Action::Keep,
            (false, true) => Action::Overwrite,
            (false, false) => Action::KeepDiffering,
        };

        let writes = action == Action::Overwrite;
        Step {
            action,
            sets_data: writes,
            sets_acl: writes,
            found: None,
        }
    }

    /// Returns the step for a znode that exists and is readable. A differing znode is overwritten
    /// only with `overwrite`, and never if ephemeral. An ACL that an interrupted load has left
    /// counts as equal, and is finished unless the znode is kept with other data.
    pub(crate) fn existing(
        record: &DumpRecord,
        data: &[u8],
        acl: &[Acl<'_>],
        stat: &Stat,
        overwrite: bool,
    ) -> Step {
        let is_unfinished = !record.is_implied && acl.iter().any(is_of_load);
        let data_differs = data != record.data.as_deref().unwrap_or_default();
        let acl_differs = !is_unfinished && !is_same_acl(acl, &record.acl);

        let action = if record.is_implied || !(data_differs || acl_differs) {
            Action::Keep
        } else if overwrite && stat.ephemeral_owner == 0 {
            Action::Overwrite
        } else {
            Action::KeepDiffering
        };

        let writes = action == Action::Overwrite;
        let finishes_acl = is_unfinished && action != Action::KeepDiffering;
        Step {
            action,
            sets_data: writes && data_differs,
            sets_acl: (writes && acl_differs) || finishes_acl,
            found: Some(*stat),
        }
    }

    /// The approximate size of the step's transactions.
    pub(crate) fn log_bytes(&self, record: &DumpRecord) -> u64 {
        let data_bytes = usize::from(self.writes_data()) * request_bytes(record);
        let acl_write_bytes = WRITE_BYTES + record.path.len() + acl_bytes(record);
        (data_bytes + self.acl_writes() * acl_write_bytes) as u64
    }

    pub(crate) fn writes_data(&self) -> bool {
        self.action == Action::Create || self.sets_data
    }

    pub(crate) fn acl_writes(&self) -> usize {
        usize::from(self.sets_acl) + 2 * usize::from(self.replaces_data_and_acl())
    }

    pub(crate) fn replaces_data_and_acl(&self) -> bool {
        self.sets_data && self.sets_acl
    }

    /// Returns the ACL that the znode has while the load works below the znode: that of the dump,
    /// and an entry for the load if the final ACL comes later.
    pub(crate) fn initial_acl<'a>(&self, record: &'a DumpRecord) -> Vec<Acl<'a>> {
        let temporary = || acl::entry("auth", "", perm::ALL);
        let acl = record.acl.iter().cloned();
        acl.chain(self.sets_acl.then(temporary)).collect()
    }
}

fn lets_anybody(record: &DumpRecord, perms: i32) -> bool {
    let mut entries = record.acl.iter();
    entries.any(|entry| entry.id.scheme.or_empty() == "world" && entry.perms & perms == perms)
}

pub(super) fn exclusive_acl() -> Vec<Acl<'static>> {
    vec![acl::entry("auth", "", perm::ALL)]
}

fn is_of_load(entry: &Acl<'_>) -> bool {
    entry.id.scheme.or_empty() == "digest" && user(entry) == LOAD_USER
}

fn user<'a>(entry: &'a Acl<'_>) -> &'a str {
    digest::user_of(entry.id.id.or_empty())
}

/// Whether two ACLs have the same entries in the same order. A masked digest is compared by its
/// user.
fn is_same_acl(found: &[Acl<'_>], wanted: &[Acl<'_>]) -> bool {
    let is_same = |(found, wanted): (&Acl<'_>, &Acl<'_>)| {
        found.perms == wanted.perms
            && found.id.scheme.or_empty() == wanted.id.scheme.or_empty()
            && (found.id.id.or_empty() == wanted.id.id.or_empty()
                || format::is_masked(found) && user(found) == user(wanted))
    };
    found.len() == wanted.len() && found.iter().zip(wanted).all(is_same)
}

/// A loaded znode, and what is known of its children.
pub(super) struct Parent {
    pub record: DumpRecord,
    pub step: Step,
    children: i64,
    created_children: i64,
    /// The highest sequence number in the children's names.
    sequence_max: Option<i64>,
}

impl Parent {
    /// The znode's numbers that the load must advance.
    pub(crate) fn gaps(&self) -> impl Iterator<Item = Gap<'_>> {
        Number::ALL.into_iter().filter_map(|number| {
            let reached = self.reached(number);
            Some(Gap {
                path: &self.record.path,
                number,
                reached,
                target: self.target(number).filter(|target| *target > reached)?,
                content_bytes: match number {
                    Number::DataVersion => self.record.data.as_ref().map_or(0, Vec::len),
                    Number::Counter | Number::AclVersion => acl_bytes(&self.record),
                },
            })
        })
    }

    /// The value that a number must reach before the final ACL is set, or `None` if the load leaves
    /// that number alone.
    fn target(&self, number: Number) -> Option<i64> {
        let Parent { record, step, .. } = self;
        match number {
            _ if step.found.is_some_and(|stat| stat.ephemeral_owner != 0) => None,
            // The server deletes an empty container that has had a child, so no client can rely on
            // that counter.
            Number::Counter if record.kind == Kind::Container && self.children == 0 => None,
            Number::Counter => record.counter.max(self.sequence_max.map(|max| max + 1)),
            // The versions of the dump do not belong to other contents.
            _ if step.action == Action::KeepDiffering => None,
            Number::DataVersion => Some(record.version.into()),
            Number::AclVersion => Some(i64::from(record.acl_version) - i64::from(step.sets_acl)),
        }
    }

    /// The value that a number has at least, now that the znode and its children are loaded.
    fn reached(&self, number: Number) -> i64 {
        let step = &self.step;
        let found = step.found.map_or(0, |stat| number.of(&stat));
        match number {
            Number::Counter => self.children.max(found + self.created_children),
            Number::DataVersion => found + i64::from(step.sets_data),
            Number::AclVersion => found,
        }
    }
}

/// The last loaded znode and its ancestors, from the root down.
#[derive(Default)]
pub(super) struct Ancestors(Vec<Parent>);

impl Ancestors {
    /// Whether the load has created an ancestor of `path`, so that `path` cannot exist yet.
    pub(crate) fn is_below_new(&self, path: &str) -> bool {
        self.0.iter().any(|parent| {
            parent.step.action == Action::Create && is_within(path, &parent.record.path)
        })
    }

    /// Records a completed step. Appends the znodes whose descendants are now all loaded to
    /// `finished`.
    pub(crate) fn push(&mut self, record: DumpRecord, step: Step, finished: &mut Vec<Parent>) {
        let is_finished = |parent: &mut Parent| {
            parent.record.path == record.path || !is_within(&record.path, &parent.record.path)
        };
        finished.extend(std::iter::from_fn(|| self.0.pop_if(is_finished)));

        if let Some(parent) = self.0.last_mut() {
            let number = numbers::in_name(path::split(&record.path).1, parent.record.counter);
            parent.sequence_max = parent.sequence_max.max(number);
            parent.children += 1;
            parent.created_children += i64::from(step.action == Action::Create);
        }

        self.0.push(Parent {
            record,
            step,
            children: 0,
            created_children: 0,
            sequence_max: None,
        });
    }

    pub(crate) fn finish(&mut self) -> Vec<Parent> {
        self.0.drain(..).rev().collect()
    }

    pub(crate) fn has_unfinished_acls(&self) -> bool {
        self.0.iter().any(|parent| parent.step.sets_acl)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(path: &str, acl: &[Acl<'static>]) -> DumpRecord {
        DumpRecord {
            acl: acl.to_vec(),
            is_implied: false,
            ..implied(path)
        }
    }

    fn digest(id: &str) -> Acl<'static> {
        acl::entry("digest", id, perm::ALL)
    }

    #[test]
    fn paths_are_relocated() {
        assert_eq!(relocate("/a/b/c", "/a", "/x/y"), "/x/y/b/c");
        assert_eq!(relocate("/a/b", "/a", "/"), "/b");
        assert_eq!(relocate("/a", "/a", "/"), "/");
        assert_eq!(relocate("/a", "/", "/x"), "/x/a");
        assert_eq!(relocate("/", "/", "/x"), "/x");
    }

    #[test]
    fn each_ancestor_is_implied_once() {
        let implied = |path, previous| Vec::from_iter(new_ancestors(path, previous));
        assert_eq!(implied("/a/b/c", ""), ["/", "/a", "/a/b"]);
        assert_eq!(implied("/a/b/c", "/a/bb"), ["/a/b"]);
        assert!(implied("/a/b/c", "/a/b").is_empty() && implied("/", "").is_empty());
    }

    #[test]
    fn only_protected_parents_get_a_temporary_entry() {
        let entries = |record: &DumpRecord| Step::missing(record).initial_acl(record).len();
        let mut protected = record("/a", &[digest("bob:hash")]);
        assert_eq!(entries(&protected), 2);
        protected.may_have_children = false;
        assert_eq!(entries(&protected), 1);
        assert_eq!(entries(&record("/a", &acl::open())), 1);
    }

    #[test]
    fn existing_znodes_change_only_on_request() {
        let bob = record("/a", &[digest("bob:hash")]);
        let step = |record, data: &[u8], ids: &[&str], ephemeral_owner, overwrite| {
            let acl = Vec::from_iter(ids.iter().map(|id| digest(id)));
            let stat = Stat {
                ephemeral_owner,
                ..Stat::default()
            };
            let step = Step::existing(record, data, &acl, &stat, overwrite);
            (step.action, step.sets_data, step.sets_acl)
        };
        let same = (Action::Keep, false, false);
        let differing = (Action::KeepDiffering, false, false);
        assert_eq!(step(&bob, b"", &["bob:hash"], 0, true), same);
        assert_eq!(step(&bob, b"", &["bob:x"], 0, true), same);
        assert_eq!(step(&bob, b"new", &["eve:hash"], 0, false), differing);
        assert_eq!(step(&bob, b"new", &["bob:hash"], 7, true), differing);
        assert_eq!(
            step(&bob, b"new", &["bob:hash"], 0, true),
            (Action::Overwrite, true, false)
        );
        assert_eq!(
            step(&bob, b"", &["bob:other"], 0, true),
            (Action::Overwrite, false, true)
        );
        let unfinished = ["bob:hash", "ferrokeeper-load:hash"];
        assert_eq!(
            step(&bob, b"", &unfinished, 0, false),
            (Action::Keep, false, true)
        );
        assert_eq!(step(&bob, b"new", &unfinished, 0, false), differing);
        let implied = implied("/a");
        assert_eq!(step(&implied, b"new", &unfinished, 0, true), same);
    }

    #[test]
    fn each_parent_has_its_highest_sequence_number() {
        let mut ancestors = Ancestors::default();
        let mut finished = Vec::new();
        for path in [
            "/",
            "/a",
            "/a/n0000000000",
            "/a/n0000000001",
            "/b",
            "/b/n0000000007",
            "/c",
            "/c/1795235426",
        ] {
            let record = implied(path);
            let step = Step::missing(&record);
            ancestors.push(record, step, &mut finished);
        }
        finished.extend(ancestors.finish());
        let highest = finished
            .iter()
            .filter_map(|parent| Some((&*parent.record.path, parent.sequence_max?)));
        assert_eq!(Vec::from_iter(highest), [("/a", 1), ("/b", 7)]);
    }
}

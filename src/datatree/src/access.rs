//! Decides who may take an administrative action, at any port. The port authenticates the user, and
//! names the [`Right`] that the action needs. The handbook has the table, under "Administrator
//! access".
//!
//! Corresponds to Java's `Commands.handleAuthorization`, which checks only the root. That is too
//! little for an action on all data: the root is open by default, even where applications protect
//! their subtrees.

use std::ops::Deref;

use crate::auth::{Acl, AclEntry, Id, Providers, perm, scheme, without_hash};
use crate::tree::{Tree, path};

/// Limit on the distinct ACLs that one check visits. A tree with more needs the super user.
const CHECKED_ACLS_MAX: usize = 1000;
/// Limit on the total size of one client's user names.
const USERS_BYTES_MAX: usize = 1 << 10;

/// What an administrative action requires of the user.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Right {
    /// All permissions on the root.
    Operate,
    /// `Operate`, and the permissions to read the data and the ACL of every znode.
    ReadTree,
    /// `ReadTree`, also for deleted znodes. A delete needs no permission on the znode, and must not
    /// publish its past.
    ReadHistory,
    /// Only for the super user, because a transaction does not say which ACL protected its value.
    ReadLog,
    /// All permissions on every znode, except for the configuration, which is read-only by default.
    ReplaceTree,
    /// The permission to write the configuration. A reconfig itself is a write of that znode, which
    /// prep checks.
    ManageMembers,
}

/// Why a user lacks a [`Right`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Forbidden {
    /// The ACL of the root, or of the configuration, does not grant the right.
    NoAdministrator,
    ProtectedZnodes,
    ProtectedLog,
}

/// Explains [`Forbidden::ProtectedZnodes`].
pub const NEEDS_SUPER_USER: &str = "this command covers all data, and ACLs protect znodes here, or did so recently. \
    Use the super user (--auth digest:super:PASSWORD, or the header Authorization: digest super:PASSWORD), and see \
    `ferrokeeper help super-user set-up-a-super-user`";

/// Explains [`Forbidden::ProtectedLog`]. A refusal travels as text alone, so `ferrokeeper backup`
/// compares a refusal with this constant to tell that a password is not the super user's. With a
/// server that has another wording, the command shows the server's text instead.
pub const LOG_NEEDS_SUPER_USER: &str = "only the super user may read the log, which has all earlier values of all \
    znodes. Pass --auth digest:super:PASSWORD (see `ferrokeeper help super-user set-up-a-super-user`), or back up on the \
    server's machine, with `ferrokeeper backup zoo.cfg DIR`";

/// A client's identities, with the providers that check those against ACLs.
#[derive(Clone, Copy)]
pub struct User<'a> {
    pub providers: &'a Providers,
    pub ids: &'a [Id],
}

impl User<'_> {
    /// Checks that the user has `right`.
    ///
    /// A super user has every right. Any other user first needs the permissions on the root, or on
    /// the configuration for [`Right::ManageMembers`]. A right that covers all data then requires
    /// the permissions in each distinct ACL of the tree too. For example, a user who administers
    /// `/` lacks [`Right::ReadTree`] if only `bob` can read `/secret`.
    ///
    /// If `tree` is a lock guard, the lock is released before the ACLs of all znodes are checked.
    pub fn authorize(self, right: Right, tree: impl Deref<Target = Tree>) -> Result<(), Forbidden> {
        if self.passes_every_acl() {
            return Ok(());
        }

        let (path, perms) = match right {
            Right::ReadLog => return Err(Forbidden::ProtectedLog),
            Right::ManageMembers => (path::CONFIG, perm::WRITE),
            _ => ("/", perm::ALL),
        };
        let is_administrator = tree
            .get(path)
            .is_some_and(|node| self.has(perms, tree.acl(node)));
        if !is_administrator {
            return Err(Forbidden::NoAdministrator);
        }

        let exempt = match right {
            Right::Operate | Right::ManageMembers => return Ok(()),
            Right::ReadHistory if tree.released_protected_acls() > 0 => {
                return Err(Forbidden::ProtectedZnodes);
            }
            Right::ReadTree | Right::ReadHistory | Right::ReadLog => None,
            Right::ReplaceTree => tree.unshared_acl_id(path::CONFIG),
        };

        let lists = tree.acl_lists().filter(|(id, _)| Some(*id) != exempt);
        let lists = Vec::from_iter(
            lists
                .take(CHECKED_ACLS_MAX + 1)
                .map(|(_, list)| list.clone()),
        );
        drop(tree);

        let allows = |list: &Acl| match right {
            Right::ReplaceTree => self.has(perm::ALL, list),
            _ => self.sees(list),
        };
        if lists.len() > CHECKED_ACLS_MAX || !lists.iter().all(|list| allows(list)) {
            return Err(Forbidden::ProtectedZnodes);
        }
        Ok(())
    }

    /// Whether no ACL can deny this user anything. That is true of a super user, and of every user
    /// under `skipACL`. Tested with an ACL that grants nothing.
    fn passes_every_acl(self) -> bool {
        self.has(perm::READ, &[AclEntry::world(0)])
    }

    /// Whether getData and getACL would show all of a znode with this ACL, including the hashes of
    /// passwords.
    fn sees(self, list: &Acl) -> bool {
        let visible = self.providers.visible_acl(list, self.ids);
        self.has(perm::READ, list) && visible.as_deref() == Some(list)
    }

    /// Whether the ACL grants the user all of `perms`. Checks each permission separately, because a
    /// check of several passes with any one of them (CVE-2025-58457).
    fn has(self, perms: i32, list: &Acl) -> bool {
        let mut bits = (0..perm::ALL.count_ones()).map(|bit| perms & (1 << bit));
        bits.all(|bit| bit == 0 || self.providers.check(list, bit, self.ids))
    }
}

/// A client's user names, without password digests. IP identities are skipped, because the address
/// is shown elsewhere.
pub fn users(ids: &[Id]) -> Vec<String> {
    let users = ids.iter().filter(|id| &*id.scheme != scheme::IP);
    let name = |id: &Id| match &*id.scheme {
        scheme::SUPER => "super".to_owned(),
        other => without_hash(other, &id.id).to_owned(),
    };

    let mut shown = Vec::new();
    let mut left = USERS_BYTES_MAX;
    for mut name in users.map(name) {
        // Each name costs one extra byte, so that the number of empty names is bounded too.
        if name.len() >= left {
            name.truncate(name.floor_char_boundary(left));
            shown.push(name + "…");
            break;
        }
        left -= name.len() + 1;
        shown.push(name);
    }
    shown
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::auth::AuthSettings;

    #[test]
    fn reader_must_see_the_data_and_the_unmasked_acl() {
        let providers = &Providers::new(AuthSettings::default()).unwrap();
        let alice = |perms| AclEntry::new(perms, "digest", "alice:hash");
        let stranger = [];
        let as_alice = [Id::new("digest", "alice:hash")];
        for (list, seen) in [
            (vec![AclEntry::world(perm::READ)], [true, true]),
            (vec![alice(perm::ALL)], [false, true]),
            (
                vec![alice(perm::ALL), AclEntry::world(perm::READ)],
                [false, true],
            ),
            (vec![alice(perm::READ)], [false, false]),
            (vec![alice(perm::ADMIN)], [false, false]),
        ] {
            let sees = |ids| User { providers, ids }.sees(&list);
            assert_eq!([sees(&stranger[..]), sees(&as_alice[..])], seen, "{list:?}");
        }
    }

    #[test]
    fn users_are_shown_without_password_digests() {
        let ids = [
            Id::new(scheme::IP, "10.0.0.1"),
            Id::new("digest", "bob:hash"),
            Id::new("sasl", "kafka@REALM"),
        ];
        assert_eq!(users(&ids), ["bob", "kafka@REALM"]);
    }

    #[test]
    fn long_user_names_are_truncated() {
        let name = "é".repeat(300);
        let ids = vec![Id::new("sasl", name.as_str()); 20];
        assert_eq!(users(&ids), [name, "é".repeat(211) + "…"]);
    }
}

//! Znodes whose ACL a snapshot lacks.
//!
//! Java writes a snapshot's ACLs before its znodes, so a znode can name an ACL that is not there.
//! Usually the transaction that set the ACL follows in the log. If none does (ZOOKEEPER-4689), Java
//! fails every request that checks the ACL. Here the znode keeps a stand-in that denies everybody.

use std::fmt;

use super::Tree;
use super::acl::AclList;
use crate::auth::AclEntry;

/// A message names at most this many znodes.
const NAMED_MAX: usize = 20;

/// The ACL of such a znode. It has the same entry twice, which no client's ACL can have. So it is
/// still recognised after it has been stored, or sent to another member.
pub fn stand_in() -> AclList {
    AclList::from([AclEntry::world(0), AclEntry::world(0)])
}

/// The znodes that have the stand-in. Displays as a message for the operator.
#[derive(Debug, PartialEq, Eq)]
pub struct MissingAcls {
    named: Vec<String>,
    others: usize,
}

impl MissingAcls {
    /// Finds the znodes that have the stand-in ACL, or returns `None` if there are none. Call after
    /// the log has been replayed. Visits the znodes only if one has the stand-in.
    pub fn find(tree: &Tree) -> Option<MissingAcls> {
        let stand_in = tree.acls.id_of(&stand_in())?;
        let mut found = tree.all().filter(|(_, node)| node.acl == stand_in);

        let first = found.by_ref().take(NAMED_MAX);
        let named = Vec::from_iter(first.map(|(id, _)| tree.path_of(id)));
        let others = found.count();
        (!named.is_empty()).then_some(MissingAcls { named, others })
    }
}

impl fmt::Display for MissingAcls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "a snapshot from Java lacks the ACL of {}",
            self.named.join(", ")
        )?;
        if self.others > 0 {
            write!(f, " and {} more znodes", self.others)?;
        }
        write!(
            f,
            " (ZOOKEEPER-4689), so only a super user has access. Set each ACL again: see `ferrokeeper help \
             troubleshooting a-znode-has-lost-its-acl`"
        )
    }
}

//! The ACL table of a snapshot: a copy of the tree's table, made in batches while the tree changes.
//!
//! A snapshot has its ACLs before its nodes, and a node names its ACL by a key, which is the ACL's
//! id in the tree. The tree reuses the ids of ACLs that no node has. So a node gets its ACL's key
//! only if the copy has that very ACL there.
//!
//! That holds for every node whose ACL has not been set since the snapshot began. Other nodes may
//! get an ACL that denies everything, which the replay of the later transactions replaces.

use std::sync::Arc;

use base::hooks;
use datatree::auth::AclEntry;
use datatree::tree::acl::AclList;
use datatree::tree::{Node, Tree};

use super::OPEN_KEY;

/// The ids that are copied under one acquisition of the tree's lock.
const BATCH_IDS: usize = 4096;

pub(super) struct AclCopy {
    /// The ACLs by id. The open ACL is left out, because it has a key of its own.
    lists: Vec<Option<AclList>>,
    /// The number of ACLs in `lists`.
    count: usize,
    /// Ids from this one on were unused when the snapshot began.
    end: usize,
    deny_all: AclList,
    /// The id of that ACL, once the copy has it.
    deny_all_id: Option<usize>,
}

impl AclCopy {
    pub(super) fn new(tree: &Tree) -> AclCopy {
        let end = tree.acl_id_bound();
        let mut lists = Vec::with_capacity(end + 1);
        lists.push(None);
        AclCopy {
            lists,
            count: 0,
            end,
            deny_all: AclList::from([AclEntry::world(0)]),
            deny_all_id: None,
        }
    }

    /// Copies the next batch. Returns false once the copy is complete.
    pub(super) fn advance(&mut self, tree: &Tree) -> bool {
        let first = self.lists.len();
        let end = self.end.min(first + hooks::scaled(BATCH_IDS));
        for id in first..end {
            self.push(tree.acl_with_id(id as u32).cloned());
        }
        if end < self.end {
            return true;
        }

        if self.deny_all_id.is_none() {
            self.push(Some(self.deny_all.clone()));
        }
        false
    }

    fn push(&mut self, list: Option<AclList>) {
        if let Some(list) = &list {
            self.count += 1;
            if **list == *self.deny_all {
                self.deny_all_id = Some(self.lists.len());
            }
        }
        self.lists.push(list);
    }

    pub(super) fn len(&self) -> usize {
        self.count
    }

    /// The first ACL whose id is at least `from`.
    pub(super) fn first_from(&self, from: u32) -> Option<(u32, &AclList)> {
        let mut rest = (from..).zip(&self.lists[from as usize..]);
        rest.find_map(|(id, list)| Some((id, list.as_ref()?)))
    }

    /// The key that the snapshot stores for the node's ACL. The copy must be complete.
    pub(super) fn key_of(&self, tree: &Tree, node: &Node) -> i64 {
        if tree.acl_is_open(node) {
            return OPEN_KEY;
        }

        match self.lists.get(node.acl as usize) {
            Some(Some(copied)) if Arc::ptr_eq(copied, tree.acl(node)) => node.acl.into(),
            _ => self.deny_all_id.expect("a complete copy has this ACL") as i64,
        }
    }
}

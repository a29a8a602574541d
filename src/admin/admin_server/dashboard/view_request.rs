//! A request for one of the dashboard's views, and what its user may see.

use std::sync::Arc;

use datatree::access::Right;
use datatree::auth::{AclEntry, Id, Providers, perm, scheme};
use datatree::tree::{Node, Tree};
use pipeline::Pipeline;

use super::history::History;
use super::members;
use super::recent_requests::RecentRequests;
use crate::admin_server::auth;
use crate::commands::Arguments;
use crate::status::Status;

pub(super) struct ViewRequest {
    pub status: Arc<Status>,
    pub ids: Vec<Id>,
    /// Whether this user could connect to a client port.
    pub is_served: bool,
    pub arguments: Arguments,
    pub members: members::Poll,
    pub history: Arc<History>,
    pub lately: Arc<RecentRequests>,
    pub edits: bool,
}

impl ViewRequest {
    pub fn argument(&self, name: &str) -> &str {
        self.arguments.get(name).map_or("", String::as_str)
    }

    pub fn may_read(&self, tree: &Tree, node: &Node) -> bool {
        let providers = &self.status.pipeline.rules().providers;
        self.is_served && providers.check(tree.acl(node), perm::READ, &self.ids)
    }

    pub fn may_operate(&self) -> bool {
        let pipeline = &self.status.pipeline;
        let user = pipeline.user(&self.ids);
        self.is_served && user.authorize(Right::Operate, pipeline.tree()).is_ok()
    }

    pub fn may_find(&self, path: &str) -> bool {
        let providers = &self.status.pipeline.rules().providers;
        may_find(&self.status.pipeline.tree(), providers, path, &self.ids)
    }
}

/// Whether a client without credentials could discover the path.
pub(crate) fn is_public(pipeline: &Pipeline, path: &str) -> bool {
    auth::is_served(pipeline, &[])
        && may_find(&pipeline.tree(), &pipeline.rules().providers, path, &[])
}

/// Limit on the ACL entries checked for one path, because the tree is locked meanwhile.
const PATH_ENTRIES_MAX: usize = 4096;

/// Whether these identities could discover the path by listing children from the root down. A path reveals the names of
/// all its ancestors. A deleted ancestor has no known ACL, and then only the super user sees the path. The same
/// applies if the ancestors' ACLs have too many entries in total.
pub(crate) fn may_find(tree: &Tree, providers: &Providers, path: &str, ids: &[Id]) -> bool {
    let unknown = [AclEntry::new(perm::READ, scheme::SUPER, "")];
    let ends = path.match_indices('/').map(|(at, _)| at);
    let mut above = ends.map(|at| {
        tree.get(&path[..at])
            .map_or(&unknown[..], |node| tree.acl(node))
    });
    let mut entries = 0;
    above.all(|acl| {
        entries += acl.len();
        let acl = if entries > PATH_ENTRIES_MAX {
            &unknown
        } else {
            acl
        };
        providers.check(acl, perm::READ, ids)
    })
}

#[cfg(test)]
mod tests {
    use datatree::auth::AuthSettings;
    use datatree::tree::{Kind, NewNode};

    use super::*;

    #[test]
    fn path_is_visible_only_if_ancestors_are_readable() {
        let acl = vec![AclEntry::new(perm::READ, "digest", "bob:x")];
        let tree = tree(&[("/a", acl), ("/a/open", vec![AclEntry::world(perm::ALL)])]);
        let providers = Providers::new(AuthSettings::default()).expect("they are valid");
        let (bob, root) = ([Id::new("digest", "bob:x")], [Id::new(scheme::SUPER, "")]);
        for (path, by_anybody, by_bob) in [
            ("/", true, true),
            ("/a", true, true),
            ("/a/open", false, true),
            ("/a/open/x", false, true),
            ("/gone", true, true),
            ("/gone/x", false, false),
        ] {
            let may = |ids: &[Id]| may_find(&tree, &providers, path, ids);
            assert_eq!(
                (may(&[]), may(&bob), may(&root)),
                (by_anybody, by_bob, true),
                "{path}"
            );
        }
    }

    #[test]
    fn path_below_many_long_acls_needs_the_super_user() {
        let entry = |n| AclEntry::new(perm::READ, "digest", format!("user{n}:x"));
        let acl: Vec<_> = (0..1000).map(entry).collect();
        let paths: Vec<_> = (1..=6).map(|depth| "/a".repeat(depth)).collect();
        let nodes: Vec<_> = paths.iter().map(|path| (&**path, acl.clone())).collect();
        let tree = tree(&nodes);
        let providers = Providers::new(AuthSettings::default()).expect("they are valid");
        let may = |path: &str, id: &Id| may_find(&tree, &providers, path, std::slice::from_ref(id));
        let (user, root) = (Id::new("digest", "user0:x"), Id::new(scheme::SUPER, ""));
        assert!(may(&paths[4], &user));
        assert!(!may(&paths[5], &user) && may(&paths[5], &root));
    }

    fn tree(nodes: &[(&str, Vec<AclEntry>)]) -> Tree {
        let mut tree = Tree::new(false);
        for (path, acl) in nodes {
            let node = NewNode {
                path,
                data: None,
                acl: acl.clone().into(),
                kind: Kind::Persistent,
                parent_cversion: 1,
                zxid: 1,
                time: 0,
            };
            assert!(tree.create(node).is_ok());
        }
        tree
    }
}

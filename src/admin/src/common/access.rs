//! Decides what a user may see of the tree, and names users, at every port.

use base::time::WallTime;
use context::Context;
use datatree::access::Right;
pub(crate) use datatree::access::users;
use datatree::auth::{AclEntry, Id, Providers, is_super, perm, scheme};
use datatree::tree::Tree;
use pipeline::AdminRequest;

/// Whether these identities would be accepted on the client port (`enforce.auth.*`). If not, they
/// get no data over HTTP either. The super user is always accepted, because there is no SASL login
/// over HTTP.
pub(crate) fn is_served(context: &Context, ids: &[Id]) -> bool {
    let providers = &context.rules.providers;
    passes_enforcement(
        &context.settings.live.get().enforced_schemes,
        providers,
        ids,
    )
}

fn passes_enforcement(enforced_schemes: &[String], providers: &Providers, ids: &[Id]) -> bool {
    is_super(ids) || providers.satisfies_enforcement(enforced_schemes, ids)
}

/// Whether a client without credentials could discover the path.
pub(crate) fn is_public(context: &Context, path: &str) -> bool {
    is_served(context, &[]) && may_find(&context.tree.read(), &context.rules.providers, path, &[])
}

/// Whether these identities may see a path that was recorded at a given time. [`may_find`] alone
/// would hide a lock whose container has been deleted. The tree knows whether deleted znodes were
/// protected, but only since it was loaded.
pub(crate) fn history_filter<'a>(
    context: &'a Context,
    ids: &'a [Id],
) -> impl Fn(&str, WallTime) -> bool {
    let user = context.user(ids);
    let sees_all = user
        .authorize(Right::ReadHistory, context.tree.read())
        .is_ok()
        && context.installs() == 0;
    let started_at = WallTime::now() - context.uptime();

    move |path, time| {
        (sees_all && time > started_at) || may_find(&context.tree.read(), user.providers, path, ids)
    }
}

/// Limit on the ACL entries checked for one path, because the tree is locked meanwhile.
const PATH_ENTRIES_MAX: usize = 4096;

/// Whether these identities could discover the path by listing children from the root down. A path
/// reveals the names of all its ancestors. A deleted ancestor has no known ACL, and then only the
/// super user sees the path. The same applies if the ancestors' ACLs have too many entries in
/// total.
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

/// The sender of a request, for the log: `alice from 10.0.0.1:5000`.
pub(crate) fn who(request: &AdminRequest) -> String {
    let users = users(&request.ids);
    let remote = request.client.remote;
    if users.is_empty() {
        format!("a client from {remote}")
    } else {
        format!("{} from {remote}", users.join(","))
    }
}

#[cfg(test)]
mod tests {
    use base::ids::Zxid;
    use datatree::auth::AuthSettings;
    use datatree::tree::{Kind, NewNode};

    use super::*;

    #[test]
    fn path_is_visible_only_if_ancestors_are_readable() {
        let acl = vec![AclEntry::new(perm::READ, "digest", "bob:x")];
        let tree = tree(&[("/a", acl), ("/a/open", vec![AclEntry::world(perm::ALL)])]);
        let providers = Providers::new(AuthSettings::default()).expect("they are valid");
        let bob = [Id::new("digest", "bob:x")];
        let root = [Id::new(scheme::SUPER, "")];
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
        let user = Id::new("digest", "user0:x");
        let root = Id::new(scheme::SUPER, "");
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
                zxid: Zxid(1),
                time: WallTime::ZERO,
            };
            assert!(tree.create(node).is_ok());
        }
        tree
    }

    #[test]
    fn enforced_auth_schemes_apply_to_http() {
        let providers = Providers::new(Default::default()).expect("they are valid");
        let ids = |all: &[&str]| -> Vec<Id> { all.iter().map(|s| Id::new(*s, "a")).collect() };
        let nobody = ids(&[]);
        let address = ids(&["ip"]);
        let bob = ids(&["digest"]);
        let root = ids(&["super", "digest"]);
        let may = |schemes: &[&str], ids: &[Id]| {
            let schemes: Vec<String> = schemes.iter().map(|s| (*s).to_owned()).collect();
            passes_enforcement(&schemes, &providers, ids)
        };
        assert!(may(&[], &nobody));
        assert_eq!(
            [&nobody, &address, &bob, &root].map(|ids| may(&["digest"], ids)),
            [false, false, true, true]
        );
        assert_eq!(
            [&nobody, &address, &bob, &root].map(|ids| may(&["sasl"], ids)),
            [false, false, false, true]
        );
    }
}

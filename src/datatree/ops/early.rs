//! `enableEagerACLCheck`: a member checks the permissions for its clients' writes before forwarding them to the leader.
//! The leader checks again, because the local tree may be stale. Corresponds to Java's
//! `ZooKeeperServer.authWriteRequest`.

use proto::client::{CreateRequest, DeleteRequest, SetAclRequest, SetDataRequest};
use proto::{Acl, ErrorCode};

use super::write_context::fix_up;
use super::{Rules, Write};
use crate::auth::{Id, perm};
use crate::tree::{Tree, path};

/// The error with which the leader would reject the request. `None` leaves the decision to the leader: for malformed
/// requests, missing znodes and all other operations.
pub fn refusal(
    tree: &Tree,
    rules: &Rules,
    ids: &[Id],
    op: Write,
    mut body: &[u8],
) -> Option<ErrorCode> {
    let body = &mut body;
    match op {
        Write::Create | Write::Create2 => {
            let request: CreateRequest<'_> = jute::read(body).ok()?;
            let (parent, _) = path::split(request.path.or_empty())?;
            of_list(tree, rules, ids, request.acl.as_ref())
                .or_else(|| of_node(tree, rules, ids, parent, perm::CREATE))
        }
        Write::Delete => {
            let request: DeleteRequest<'_> = jute::read(body).ok()?;
            let (parent, _) = path::split(request.path.or_empty())?;
            of_node(tree, rules, ids, parent, perm::DELETE)
        }
        Write::SetData => {
            let request: SetDataRequest<'_> = jute::read(body).ok()?;
            of_node(tree, rules, ids, request.path.or_empty(), perm::WRITE)
        }
        Write::SetAcl => {
            let request: SetAclRequest<'_> = jute::read(body).ok()?;
            let path = request.path.or_empty();
            of_list(tree, rules, ids, request.acl.as_ref())
                .or_else(|| of_node(tree, rules, ids, path, perm::ADMIN))
        }
        Write::CreateContainer
        | Write::CreateTtl
        | Write::DeleteContainer
        | Write::Reconfig
        | Write::Multi
        | Write::CheckNotExists
        | Write::CreateIfNotExists
        | Write::RemoveRecursive
        | Write::CheckStat
        | Write::TryRemove
        | Write::CreateSession
        | Write::CloseSession
        | Write::Unknown => None,
    }
}

fn of_list(
    tree: &Tree,
    rules: &Rules,
    ids: &[Id],
    requested: Option<&Vec<Acl<'_>>>,
) -> Option<ErrorCode> {
    // Only an invalid ACL is rejected here. The leader reports all other errors.
    fix_up(tree, rules, ids, requested)
        .err()
        .filter(|code| *code == ErrorCode::INVALID_ACL)
}

fn of_node(tree: &Tree, rules: &Rules, ids: &[Id], path: &str, perm: i32) -> Option<ErrorCode> {
    let node = tree.get(path)?;
    let may = rules.providers.check(tree.acl(node), perm, ids);
    (!may).then_some(ErrorCode::NO_AUTH)
}

//! `enableEagerACLCheck`: a member checks the permissions for its clients' writes before forwarding
//! them to the leader. The leader checks again, because the local tree may be stale. Corresponds to
//! Java's `ZooKeeperServer.authWriteRequest`.

use proto::client::{CreateRequest, DeleteRequest, SetAclRequest, SetDataRequest};
use proto::{Acl, ErrorCode};

use super::write_context::fix_up;
use super::{Rules, Write};
use crate::auth::{Id, perm};
use crate::tree::{Tree, path};

/// The error with which the leader would reject the request. `None` leaves the decision to the
/// leader: for malformed requests, missing znodes and all other operations.
pub fn refusal(
    tree: &Tree,
    rules: &Rules,
    ids: &[Id],
    op: Write,
    mut body: &[u8],
) -> Option<ErrorCode> {
    let body = &mut body;
    let of_list = |requested: Option<&[Acl<'_>]>| {
        let error = fix_up(tree, rules, ids, requested).err();
        error.filter(|code| *code == ErrorCode::INVALID_ACL)
    };
    let of_node = |path: &str, perm| {
        let may = rules.providers.check(tree.acl(tree.get(path)?), perm, ids);
        (!may).then_some(ErrorCode::NO_AUTH)
    };

    match op {
        Write::Create | Write::Create2 => {
            let request: CreateRequest<'_> = jute::read(body).ok()?;
            let (parent, _) = path::split(request.path.or_empty())?;
            of_list(request.acl.as_deref()).or_else(|| of_node(parent, perm::CREATE))
        }
        Write::Delete => {
            let request: DeleteRequest<'_> = jute::read(body).ok()?;
            let (parent, _) = path::split(request.path.or_empty())?;
            of_node(parent, perm::DELETE)
        }
        Write::SetData => {
            let request: SetDataRequest<'_> = jute::read(body).ok()?;
            of_node(request.path.or_empty(), perm::WRITE)
        }
        Write::SetAcl => {
            let request: SetAclRequest<'_> = jute::read(body).ok()?;
            let path = request.path.or_empty();
            of_list(request.acl.as_deref()).or_else(|| of_node(path, perm::ADMIN))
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
        | Write::Raise
        | Write::CreateSession
        | Write::CloseSession
        | Write::Unknown => None,
    }
}

//! raise: sets a znode's sequence counter, data version or ACL version to a higher value. Java has
//! no counterpart.
//!
//! ZooKeeper's transactions carry absolute numbers, so the request becomes an ordinary one, which
//! Java applies too:
//!
//! | Number | Transaction | Needs on the znode |
//! |---|---|---|
//! | counter | a multi that creates and deletes a child | CREATE and DELETE |
//! | data version | setData, with the same data | WRITE |
//! | ACL version | setACL, with the same ACL | ADMIN |
//!
//! The client must also be an administrator, because one request can use up a counter. No quota
//! applies, because no usage changes.

use jute::Buffer;
use proto::additions::raise::{Number, RaiseRequest, TRANSIENT_CHILD, Versions};
use proto::{ErrorCode, OpCode};

use super::outstanding::{ChangeRecord, Effect};
use super::write_context::WriteContext;
use super::{create, multi, put, valid_path};
use crate::access::{Right, User};
use crate::auth::perm;
use crate::tree::{Kind, usage};

/// Validates a raise. `tree load` relies on the order of the checks, to learn what it may do from
/// requests that fail.
pub(super) fn check(
    ctx: &mut WriteContext<'_>,
    request: &RaiseRequest<'_>,
    out: &mut Vec<u8>,
) -> Result<OpCode, ErrorCode> {
    ctx.check_session()?;
    let user = User {
        providers: &ctx.rules.providers,
        ids: ctx.ids,
    };
    user.authorize(Right::Operate, ctx.tree)
        .map_err(|_| ErrorCode::NO_AUTH)?;

    let target = i32::try_from(request.target).map_err(|_| ErrorCode::BAD_ARGUMENTS)?;
    let path = valid_path(&request.path)?;
    // The server changes its own znodes without a new version.
    if path.split('/').nth(1) == Some("zookeeper") {
        return Err(ErrorCode::BAD_ARGUMENTS);
    }

    let node = ctx.node(path)?;
    for perm in permissions(request.number) {
        ctx.allow(&node, *perm)?;
    }

    let stat = node.client_stat();
    let is_raisable =
        Versions::of(&stat) == request.expected && request.number.of(&stat) < request.target;
    if !is_raisable {
        return Err(ErrorCode::BAD_VERSION);
    }

    match request.number {
        Number::Counter => raise_counter(ctx, path, node, target, out),
        Number::DataVersion => raise_data_version(ctx, path, node, target, out),
        Number::AclVersion => Ok(raise_acl_version(ctx, path, node, target, out)),
    }
}

fn permissions(number: Number) -> &'static [i32] {
    match number {
        Number::Counter => &[perm::CREATE, perm::DELETE],
        Number::DataVersion => &[perm::WRITE],
        Number::AclVersion => &[perm::ADMIN],
    }
}

/// Sets the znode's sequence counter to `target`. Appends a multi that creates a child with that
/// parent cversion, and deletes the child again.
fn raise_counter(
    ctx: &mut WriteContext<'_>,
    path: &str,
    mut node: ChangeRecord,
    target: i32,
    out: &mut Vec<u8>,
) -> Result<OpCode, ErrorCode> {
    // The server would delete an empty container that has had a child.
    let is_empty_container = node.kind == Kind::Container && node.children == 0;
    if !node.kind.allows_children() || is_empty_container {
        return Err(ErrorCode::NO_CHILDREN_FOR_EPHEMERALS);
    }
    // An outstanding create has overflowed the counter, which stays at its maximum in the tree.
    if node.stat.cversion < 0 {
        return Err(ErrorCode::BAD_VERSION);
    }
    let child = format!("{}/{TRANSIENT_CHILD}", path.trim_end_matches('/'));
    if ctx.node(&child).is_ok() {
        return Err(ErrorCode::NODE_EXISTS);
    }

    put(out, &2i32);
    multi::put_part(out, |out| {
        put(out, &(&child, Buffer::from(b"")));
        put(out, &*node.acl);
        create::put_kind(out, Kind::Persistent, target);
        Ok(OpCode::CREATE)
    })?;
    multi::put_part(out, |out| {
        put(out, &child);
        Ok(OpCode::DELETE)
    })?;

    let is_first_child = node.stat.cversion == 0;
    node.stat.cversion = target;
    node.stat.pzxid = ctx.zxid;
    ctx.record_change(path, node, Effect::StatFields);
    if is_first_child {
        ctx.pending.record_resize(0, usage::dir_bytes(path.len()));
    }
    Ok(OpCode::MULTI)
}

/// Appends a setData with the znode's current data and the version `target`. Fails with BadVersion
/// while a change of the data is outstanding.
fn raise_data_version(
    ctx: &mut WriteContext<'_>,
    path: &str,
    mut node: ChangeRecord,
    target: i32,
    out: &mut Vec<u8>,
) -> Result<OpCode, ErrorCode> {
    // An outstanding change has no data, so the last write must be in the tree.
    let applied = ctx.tree.get(path);
    let current = applied.filter(|applied| applied.stat_fields().mzxid == node.stat.mzxid);
    let data = current.ok_or(ErrorCode::BAD_VERSION)?.data();

    put(out, &(path, Buffer::from(data), target));
    node.stat.version = target;
    node.stat.mzxid = ctx.zxid;
    node.stat.mtime = ctx.time.as_millis();
    ctx.record_change(path, node, Effect::StatFields);
    Ok(OpCode::SET_DATA)
}

/// Appends a setACL with the znode's current ACL and the ACL version `target`.
fn raise_acl_version(
    ctx: &mut WriteContext<'_>,
    path: &str,
    mut node: ChangeRecord,
    target: i32,
    out: &mut Vec<u8>,
) -> OpCode {
    put(out, &(path, &*node.acl, target));
    node.stat.aversion = target;
    ctx.record_change(path, node, Effect::StatFields);
    OpCode::SET_ACL
}

//! delete, and the removal of empty containers and expired TTL znodes.

use base::time::WallTime;
use proto::client::{DeleteContainerRequest, DeleteRequest};
use proto::txn::DeleteTxn;
use proto::{ErrorCode, OpCode};

use super::apply_context::{Applied, Apply};
use super::outstanding::{ChangeRecord, Effect};
use super::write_context::{WriteContext, next_version};
use super::{ChangeListener, put, required};
use crate::auth::perm;
use crate::tree::path;

/// Validates a client's delete, which needs the DELETE permission on the parent. Appends the
/// record, and records the outstanding changes.
pub(super) fn check(
    ctx: &mut WriteContext<'_>,
    request: &DeleteRequest<'_>,
    out: &mut Vec<u8>,
) -> Result<OpCode, ErrorCode> {
    ctx.check_session()?;
    let path = required(&request.path)?;
    let parent_path = deletable(path)?;
    let parent = ctx.node(parent_path)?;
    ctx.allow(&parent, perm::DELETE)?;

    let node = ctx.node(path)?;
    next_version(node.stat.version, request.version)?;
    if node.children > 0 {
        return Err(ErrorCode::NOT_EMPTY);
    }

    record_change(ctx, path, parent_path, node, out)?;
    Ok(OpCode::DELETE)
}

/// Validates a server-issued deleteContainer. The znode may have changed since it was selected, so
/// eligibility is checked again.
pub(super) fn check_container(
    ctx: &mut WriteContext<'_>,
    body: &[u8],
    out: &mut Vec<u8>,
) -> Result<OpCode, ErrorCode> {
    let request: DeleteContainerRequest<'_> = jute::from_slice(body)?;
    let path = required(&request.path)?;
    let parent_path = deletable(path)?;

    let node = ctx.node(path)?;
    if node.children > 0 {
        return Err(ErrorCode::NOT_EMPTY);
    }
    let age = ctx.time - WallTime::from_millis(node.stat.mtime);
    if !ctx.rules.is_outdated(node.kind, node.stat.cversion, age) {
        return Err(ErrorCode::BAD_VERSION);
    }

    record_change(ctx, path, parent_path, node, out)?;
    Ok(OpCode::DELETE_CONTAINER)
}

/// The parent's path, if the node may be deleted.
pub(super) fn deletable(path: &str) -> Result<&str, ErrorCode> {
    if !path::has_parent(path) || path::is_reserved(path) {
        return Err(ErrorCode::BAD_ARGUMENTS);
    }
    path::split(path)
        .map(|(parent, _)| parent)
        .ok_or(ErrorCode::BAD_ARGUMENTS)
}

/// Records the delete as an outstanding change, visible to later requests, and appends the
/// transaction's record.
pub(super) fn record_change(
    ctx: &mut WriteContext<'_>,
    path: &str,
    parent_path: &str,
    node: ChangeRecord,
    out: &mut Vec<u8>,
) -> Result<(), ErrorCode> {
    let mut parent = ctx.node(parent_path)?;
    parent.stat.pzxid = ctx.zxid;
    parent.children -= 1;
    ctx.record_change(parent_path, parent, Effect::StatFields);

    let bytes = node.memory_bytes(path);
    ctx.record_change(path, node, Effect::Gone);
    ctx.pending.record_resize(bytes, 0);

    put(out, path);
    Ok(())
}

pub(super) fn apply<'a>(
    cx: &mut Apply<'_, impl ChangeListener>,
    body: &mut &'a [u8],
) -> Result<Applied<'a>, jute::Error> {
    let txn: DeleteTxn<'_> = jute::read(body)?;
    Ok(match cx.delete(txn.path.or_empty()) {
        Ok(()) => Applied::Nothing,
        Err(code) => Applied::Error(code),
    })
}

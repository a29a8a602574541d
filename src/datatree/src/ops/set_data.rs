//! setData: replaces a znode's data.

use proto::client::SetDataRequest;
use proto::txn::SetDataTxn;
use proto::{ErrorCode, OpCode};

use super::apply_context::{Applied, Apply};
use super::outstanding::Effect;
use super::write_context::{WriteContext, next_version};
use super::{ChangeListener, put, quota, valid_path};
use crate::auth::perm;

/// Validates a setData, appends its record with the new version, and records the outstanding
/// change.
pub(super) fn check(
    ctx: &mut WriteContext<'_>,
    request: &SetDataRequest<'_>,
    out: &mut Vec<u8>,
) -> Result<OpCode, ErrorCode> {
    ctx.check_session()?;
    let path = valid_path(&request.path)?;
    let mut node = ctx.node(path)?;
    ctx.allow(&node, perm::WRITE)?;
    quota::check_set(ctx, path, node.data_len, request.data.as_bytes())?;
    node.stat.version = next_version(node.stat.version, request.version)?;

    let old_bytes = node.memory_bytes(path);
    node.data_len = request.data.or_empty().len();
    let new_bytes = node.memory_bytes(path);
    node.stat.mzxid = ctx.zxid;
    node.stat.mtime = ctx.time.as_millis();

    put(out, &request.path);
    put(out, &request.data);
    put(out, &node.stat.version);

    ctx.record_change(path, node, Effect::Data(request.data.as_bytes()));
    ctx.pending.record_resize(old_bytes, new_bytes);
    Ok(OpCode::SET_DATA)
}

pub(super) fn apply<'a>(
    cx: &mut Apply<'_, impl ChangeListener>,
    body: &mut &'a [u8],
) -> Result<Applied<'a>, jute::Error> {
    let txn: SetDataTxn<'_> = jute::read(body)?;
    let path = txn.path.or_empty();
    let Some(id) = cx.tree.find(path) else {
        return Ok(Applied::Error(ErrorCode::NO_NODE));
    };

    let old_len = cx.tree.node(id).data_len();
    cx.tree
        .set_data(id, txn.data.as_bytes(), txn.version, cx.zxid, cx.time);
    quota::on_changed(cx.tree, path, old_len, txn.data.or_empty().len());

    cx.on_data_changed(id, path);
    Ok(Applied::Stat(cx.tree.stat(cx.tree.node(id))))
}

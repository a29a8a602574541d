//! setACL: replaces a znode's ACL.

use proto::client::SetAclRequest;
use proto::txn::SetAclTxn;
use proto::{ErrorCode, OpCode};

use super::apply_context::{Applied, Apply};
use super::outstanding::Effect;
use super::write_context::{WriteContext, next_version};
use super::{ChangeListener, put, valid_path};
use crate::auth::perm;
use crate::tree::acl::{self, AclList};

/// Validates a setACL, appends its record with the expanded ACL and the new ACL version, and
/// records the outstanding change.
pub(super) fn check(
    ctx: &mut WriteContext<'_>,
    request: &SetAclRequest<'_>,
    out: &mut Vec<u8>,
) -> Result<OpCode, ErrorCode> {
    ctx.check_session()?;
    let path = valid_path(&request.path)?;
    let acl = ctx.fix_up(request.acl.as_deref())?;
    let mut node = ctx.node(path)?;
    ctx.allow(&node, perm::ADMIN)?;
    node.stat.aversion = next_version(node.stat.aversion, request.version)?;

    put(out, &request.path);
    put(out, &*acl);
    put(out, &node.stat.aversion);

    let bytes = ctx.tree.new_acl_bytes(&acl);
    node.acl = acl;
    ctx.record_change(path, node, Effect::StatFields);
    ctx.pending.record_resize(0, bytes);
    Ok(OpCode::SET_ACL)
}

pub(super) fn apply<'a>(
    cx: &mut Apply<'_, impl ChangeListener>,
    body: &mut &'a [u8],
) -> Result<Applied<'a>, jute::Error> {
    let txn: SetAclTxn<'_> = jute::read(body)?;
    let Some(id) = cx.tree.find(txn.path.or_empty()) else {
        return Ok(Applied::Error(ErrorCode::NO_NODE));
    };

    let entries = txn.acl.unwrap_or_default();
    let acl = AclList::from_iter(entries.iter().map(acl::from_wire));
    cx.tree.set_acl(id, acl, txn.version);
    Ok(Applied::Stat(cx.tree.stat(cx.tree.node(id))))
}

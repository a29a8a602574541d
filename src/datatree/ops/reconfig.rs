//! reconfig: changes the ensemble's membership.
//!
//! Errors are checked in the same order as in Java. The order is part of the interface: a caller without permission
//! learns whether the feature is enabled, and whether the new configuration is valid.

use proto::client::ReconfigRequest;
use proto::membership::Membership;
use proto::membership::change::{self, ChangeError};
use proto::txn::{SetDataTxn, TxnHeader};
use proto::{ErrorCode, OpCode};

use super::apply_context::{Applied, Apply};
use super::outstanding::Effect;
use super::write_context::{DIGEST_BYTES, WriteContext};
use super::{ChangeListener, LIMIT_EXCEEDED, put, set_data};
use crate::auth::perm;
use crate::tree::path;

/// The config znode's data version, which never changes.
const VERSION: i32 = -1;

pub(super) fn check(
    ctx: &mut WriteContext<'_>,
    request: &ReconfigRequest<'_>,
    out: &mut Vec<u8>,
) -> Result<OpCode, ErrorCode> {
    if !ctx.rules.reconfig_enabled {
        return Err(ErrorCode::RECONFIG_DISABLED);
    }
    ctx.check_session()?;
    let next = next_members(ctx, request)?;
    let mut node = ctx.node(path::CONFIG)?;
    ctx.allow(&node, perm::WRITE)?;
    let text = next.to_string();
    let txn = SetDataTxn {
        path: path::CONFIG.into(),
        data: text.as_bytes().into(),
        version: VERSION,
    };
    let began = out.len();
    put(out, &txn);
    // `propose` below cannot be undone, so this is checked first.
    if TxnHeader::LEN + out.len() - began + DIGEST_BYTES > ctx.rules.txn_bytes_max {
        return Err(LIMIT_EXCEEDED);
    }
    node.version = VERSION;
    node.data_len = text.len();
    node.mzxid = ctx.zxid;
    node.mtime = ctx.time;
    ctx.record_change(path::CONFIG, node, Effect::Data(Some(text.as_bytes())));
    if let Some(members) = &mut ctx.members {
        members.propose(next);
    }
    Ok(OpCode::RECONFIG)
}

fn next_members(
    ctx: &WriteContext<'_>,
    request: &ReconfigRequest<'_>,
) -> Result<Membership, ErrorCode> {
    let Some(members) = &ctx.members else {
        return Err(ErrorCode::UNIMPLEMENTED);
    };
    if members.is_changing() {
        return Err(ErrorCode::RECONFIG_IN_PROGRESS);
    }
    let last = members.last_seen();
    if request.cur_config_id != -1 && request.cur_config_id != last.version {
        return Err(ErrorCode::BAD_VERSION);
    }
    let next = match request.new_members.as_str() {
        Some(text) => change::replace(text, members.limits),
        None => {
            let (joining, leaving) = (&request.joining_servers, &request.leaving_servers);
            change::adjust(last, joining.as_str(), leaving.as_str(), members.limits)
        }
    };
    let next = next.map_err(|error| {
        tracing::warn!("reconfig refused: {error}");
        match error {
            ChangeError::BadArguments(_) => ErrorCode::BAD_ARGUMENTS,
            ChangeError::Unreadable(_) => ErrorCode::MARSHALLING_ERROR,
        }
    })?;
    // A Java server does not report its version. An older one could no longer follow, which might cost the quorum.
    let may_be_old = ctx.rules.extensions.may_have_java_members() && !last.has_secure_ports();
    if may_be_old && next.has_secure_ports() {
        tracing::warn!(
            "reconfig refused: a member may be ZooKeeper before 3.10, which cannot read a secure client port; \
             see ferrokeeper help operations"
        );
        return Err(ErrorCode::BAD_ARGUMENTS);
    }
    if !members.are_synced(&next) {
        tracing::warn!(
            "reconfig refused: too few voters of the new configuration are connected and synced"
        );
        return Err(ErrorCode::NEW_CONFIG_NO_QUORUM);
    }
    Ok(Membership {
        version: ctx.zxid,
        ..next
    })
}

/// Applied like setData. The response contains the new configuration.
pub(super) fn apply<'a>(
    cx: &mut Apply<'_, impl ChangeListener>,
    body: &mut &'a [u8],
) -> Result<Applied<'a>, jute::Error> {
    let mut record = *body;
    let applied = set_data::apply(cx, body)?;
    let txn: SetDataTxn<'_> = jute::read(&mut record)?;
    Ok(match applied {
        Applied::Stat(stat) => Applied::Data(txn.data, stat),
        other => other,
    })
}

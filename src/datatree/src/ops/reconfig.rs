//! reconfig: changes the ensemble's membership.
//!
//! Errors are checked in the same order as in Java. The order is part of the interface: a caller
//! without permission learns whether the feature is enabled, and whether the new configuration is
//! valid.
//!
//! What Java accepts is accepted, also a voter that is absent: Kubernetes operators and scripts add
//! members before they run, and while a quorum remains the change can be undone. The log warns, and
//! `ferrokeeper ensemble add` is stricter.

use base::ids::{ServerId, Zxid};
use proto::client::ReconfigRequest;
use proto::membership::Membership;
use proto::membership::change::{self, ChangeError};
use proto::txn::{SetDataTxn, TxnHeader};
use proto::{ErrorCode, OpCode};

use super::apply_context::{Applied, Apply};
use super::members::Members;
use super::outstanding::Effect;
use super::write_context::{DIGEST_BYTES, WriteContext};
use super::{ChangeListener, LIMIT_EXCEEDED, put, set_data};
use crate::auth::{Id, perm, without_hash};
use crate::tree::path;

/// The config znode's data version, which never changes.
const VERSION: i32 = -1;

/// Why a reconfig is refused: the code for the client, and the reason for the log.
struct Refused(ErrorCode, String);

impl From<ErrorCode> for Refused {
    fn from(code: ErrorCode) -> Refused {
        let why = match code {
            ErrorCode::RECONFIG_DISABLED => "reconfigEnabled is false",
            ErrorCode::UNIMPLEMENTED => "this server is standalone",
            ErrorCode::RECONFIG_IN_PROGRESS => "another reconfiguration is in progress",
            ErrorCode::NO_AUTH => "the client may not write /zookeeper/config",
            ErrorCode::NEW_CONFIG_NO_QUORUM => {
                "too few voters of the new configuration are connected and synced"
            }
            LIMIT_EXCEEDED => "the request exceeds a limit",
            _ => return Refused(code, code.to_string()),
        };
        Refused(code, why.to_owned())
    }
}

pub(super) fn check(
    ctx: &mut WriteContext<'_>,
    request: &ReconfigRequest<'_>,
    out: &mut Vec<u8>,
) -> Result<OpCode, ErrorCode> {
    propose(ctx, request, out).map_err(|Refused(code, why)| {
        tracing::warn!("reconfig refused: {why}; requested by {}", requester(ctx));
        code
    })
}

/// Validates a reconfig, and appends its record: a setData of the configuration znode. Also records
/// the new membership as proposed, which blocks further reconfigs until the membership is active.
fn propose(
    ctx: &mut WriteContext<'_>,
    request: &ReconfigRequest<'_>,
    out: &mut Vec<u8>,
) -> Result<OpCode, Refused> {
    if !ctx.rules.reconfig_enabled {
        return Err(ErrorCode::RECONFIG_DISABLED.into());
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

    // `Members::propose` below cannot be undone, so this is checked first.
    if TxnHeader::LEN + out.len() - began + DIGEST_BYTES > ctx.rules.txn_bytes_max {
        return Err(LIMIT_EXCEEDED.into());
    }

    node.stat.version = VERSION;
    node.data_len = text.len();
    node.stat.mzxid = ctx.zxid;
    node.stat.mtime = ctx.time.as_millis();
    ctx.record_change(path::CONFIG, node, Effect::Data(Some(text.as_bytes())));

    let requester = requester(ctx);
    if let Some(members) = &mut ctx.members {
        log_proposal(members, &next, &requester);
        members.propose(next);
    }
    Ok(OpCode::RECONFIG)
}

/// The session and its first few identities, without password hashes.
fn requester(ctx: &WriteContext<'_>) -> String {
    const IDS_MAX: usize = 4;
    let name = |id: &Id| format!("{}:{:.256}", id.scheme, without_hash(&id.scheme, &id.id));
    let names: Vec<String> = ctx
        .ids
        .iter()
        .filter(|id| !id.id.is_empty())
        .take(IDS_MAX)
        .map(name)
        .collect();
    format!("session {} ({})", ctx.session, names.join(", "))
}

/// Logs the proposed change, and warns of new voters that are not synced with the leader.
fn log_proposal(members: &Members, next: &Membership, requester: &str) {
    let last = members.last_seen();
    let voters = |of: &Membership| ServerId::list(of.voter_ids());
    tracing::info!(
        "reconfig by {requester} {}. Version {:x} has the voters {}, and version {:x} is proposed with the voters {}",
        change::describe(last, next),
        last.version,
        voters(last),
        next.version,
        voters(next),
    );

    let new_voters = next.voter_ids();
    let absent = ServerId::list(
        new_voters.filter(|id| !last.servers.contains_key(id) && !members.is_synced(*id)),
    );
    if !absent.is_empty() {
        tracing::warn!(
            "reconfig adds voters that do not follow the leader ({absent}), so the ensemble survives fewer failures: \
             start those servers, or undo the change with `ferrokeeper ensemble remove`"
        );
    }
}

/// Computes the membership that the request asks for, with this transaction's zxid as its version.
/// Refuses on a standalone server, during another reconfig, and if the request is invalid or
/// expects another version. Also refuses if an old Java member might be unable to read the result,
/// or if no quorum of the new voters is synced with the leader.
fn next_members(
    ctx: &WriteContext<'_>,
    request: &ReconfigRequest<'_>,
) -> Result<Membership, Refused> {
    let Some(members) = &ctx.members else {
        return Err(ErrorCode::UNIMPLEMENTED.into());
    };
    if members.is_changing() {
        return Err(ErrorCode::RECONFIG_IN_PROGRESS.into());
    }

    let last = members.last_seen();
    let expects_other_version =
        request.cur_config_id != Zxid::NONE && request.cur_config_id != last.version;
    if expects_other_version {
        let why = format!(
            "the version is {:x}, not {:x}",
            last.version, request.cur_config_id
        );
        return Err(Refused(ErrorCode::BAD_VERSION, why));
    }

    let next = match request.new_members.as_str() {
        Some(text) => change::replace(text, members.limits),
        None => {
            let joining = &request.joining_servers;
            let leaving = &request.leaving_servers;
            change::adjust(last, joining.as_str(), leaving.as_str(), members.limits)
        }
    };
    let next = next.map_err(|error| match error {
        ChangeError::BadArguments(why) => Refused(ErrorCode::BAD_ARGUMENTS, why),
        ChangeError::Unreadable(why) => Refused(ErrorCode::MARSHALLING_ERROR, why),
    })?;

    // A Java server does not report its version. An older one could no longer follow, which might
    // cost the quorum.
    let may_be_old = ctx.rules.extensions.may_have_java_members() && !last.has_secure_ports();
    if may_be_old && next.has_secure_ports() {
        let why = "a member may be ZooKeeper before 3.10, which cannot read a secure client port; \
                   see ferrokeeper help change-members";
        return Err(Refused(ErrorCode::BAD_ARGUMENTS, why.to_owned()));
    }

    if !members.are_synced(&next) {
        return Err(ErrorCode::NEW_CONFIG_NO_QUORUM.into());
    }

    Ok(Membership {
        version: ctx.zxid,
        ..next
    })
}

/// Applies a reconfig like a setData. The response contains the new configuration.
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

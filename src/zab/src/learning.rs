//! The steps that followers and observers share, during synchronisation and broadcast: logging a
//! transaction, validating a commit, and activating a configuration.

use base::ids::{Epoch, ServerId, Zxid};
use proto::membership::Membership;
use proto::quorum::QuorumPacket;

use super::Txn;
use super::errors::{Cause, HistoryError};
use super::role::{End, RoleCtx};

pub(super) fn txn_of(packet: &QuorumPacket) -> Result<Txn, End> {
    match &packet.data {
        Some(bytes) => Ok(Txn {
            zxid: packet.zxid,
            bytes: bytes.clone(),
        }),
        None => End::look(Cause::MissingTransaction(packet.kind)),
    }
}

/// Appends a transaction that continues the log. Duplicates are ignored: they may follow a fuzzy
/// snapshot, or the leader may have lost track of what it sent to this learner.
pub(super) fn log_proposal(
    txn: Txn,
    epoch: Epoch,
    ctx: &mut RoleCtx<'_>,
) -> Result<(), HistoryError> {
    let log = ctx.disk.log();
    let last = log.last();
    let next = txn.zxid;
    if next.epoch() > epoch {
        // Logging the transaction would wrongly prove that its epoch was entered.
        return Err(HistoryError::LaterEpoch { next, epoch });
    }

    if log.continues_with(next) {
        ctx.disk.append(vec![txn], ctx.out);
        return Ok(());
    }

    let is_duplicate = log.contains(next) || next <= log.base();
    if is_duplicate {
        Ok(())
    } else {
        Err(HistoryError::Gap { next, last })
    }
}

/// The new commit point, if this COMMIT advances it. There is one COMMIT per transaction, in order.
pub(super) fn next_committed(
    committed: Zxid,
    zxid: Zxid,
    ctx: &RoleCtx<'_>,
) -> Result<Option<Zxid>, HistoryError> {
    if zxid <= committed {
        return Ok(None);
    }
    if ctx.disk.log().successor(committed) == Some(zxid) {
        Ok(Some(zxid))
    } else {
        Err(HistoryError::CommitOutOfOrder { zxid, committed })
    }
}

pub(super) fn commit(zxid: Zxid, ctx: &mut RoleCtx<'_>) -> Result<(), End> {
    let horizon = next_committed(ctx.disk.committed(), zxid, ctx)?;
    if let Some(committed) = horizon {
        ctx.disk.commit(committed, ctx.out);
    }
    Ok(())
}

/// Activates a configuration. Ends the role if the leader changes, or if this server becomes an
/// observer or stops being one.
pub(super) fn activate(
    designated: ServerId,
    leader: ServerId,
    config: Option<Membership>,
    ctx: &mut RoleCtx<'_>,
) -> Result<(), End> {
    let Some(config) = config else {
        return End::look(Cause::ConfigNotProposed);
    };
    if !ctx.config.reconfig_enabled {
        return Ok(());
    }

    let has_switched_observer_role = ctx.configs.commit(config, ctx.disk, ctx.out);
    if has_switched_observer_role || designated != leader {
        Err(End::Designated(designated))
    } else {
        Ok(())
    }
}

//! Tracks since which epoch every leader has fenced the sessions that moved.
//!
//! A member may resend a write only if the log would show that the write's session has moved
//! (`pipeline::forward`). A Java leader logs no such fence, and may have served an epoch that the
//! member never saw. So each leader announces in NEWLEADER the first epoch of an unbroken series of
//! fencing leaders. Java has no counterpart.
//!
//! A fence is a transaction that records that a session has resumed on another connection.

use base::ids::Epoch;

use crate::election::QuorumRule;
use crate::role::RoleCtx;

/// The first epoch of the unbroken series of fencing leaders that the new leader of `epoch`
/// continues. `None` if this leader logs no fences. Call before the record and the current epoch
/// change.
pub(super) fn fenced_since(
    epoch: Epoch,
    quorum_rule: QuorumRule,
    ctx: &RoleCtx<'_>,
) -> Option<Epoch> {
    // An epoch serves only once it is the current epoch of a quorum, and no voter of the new
    // leader's quorum is ahead of that leader. So no epoch has served since the leader's current
    // one, unless voters have forgotten.
    let after_current = ctx.disk.current_epoch().next();
    let is_nothing_forgotten =
        quorum_rule == QuorumRule::IntactVoters && ctx.disk.standing().copy_of().is_none();
    let since = if is_nothing_forgotten {
        ctx.disk.fenced_since.unwrap_or(after_current)
    } else {
        epoch
    };
    ctx.config.fences_sessions.then_some(since)
}

//! Decides when a handshake waits instead of being refused.
//!
//! The clients of a dead leader arrive at the other members during the election. Java refuses them,
//! and a client that all members have refused backs off, ClickHouse for 10 s. So a handshake waits
//! briefly for the end of an election, and for a zxid that the member is about to apply. If the
//! election takes longer, the member may be cut off, and refuses at once.
//!
//! In a storm of reconnects, a new session also waits briefly for the resumptions, whose sessions
//! may be about to expire. Each renewal of the lease checks again.

use base::ids::SessionId;
use connection::handshake::PendingHandshake;
use context::PipelineRole;

use super::batch::Batch;

/// New sessions wait while this many resumptions wait for the leader.
pub(crate) const STORM_RESUMPTIONS: usize = 64;

/// Whether the handshake waits: for an election, for a zxid, or for a storm of resumptions to pass.
pub(super) fn must_wait(pending: &PendingHandshake, batch: &Batch<'_>) -> bool {
    let context = &batch.stages.context;
    if let Some(shut_for) = batch.stages.connections.gate.shut_for() {
        return context.settings.seamless_elections && shut_for < context.settings.handshake_wait;
    }

    let yields_to_storm = pending.session == SessionId::NONE
        && batch.stages.forwarder.resumptions() >= STORM_RESUMPTIONS;
    if yields_to_storm {
        return true;
    }

    let is_near = || match context.role() {
        PipelineRole::Leading => batch.stages.prep.prepared() >= Some(pending.zxid_seen),
        PipelineRole::Learner => pending.zxid_seen.epoch() == batch.tree.last_zxid().epoch(),
        PipelineRole::Standalone | PipelineRole::Looking | PipelineRole::ReadOnly => false,
    };
    is_ahead(pending, batch) && context.serves_clients() && is_near()
}

/// Whether the client has seen a zxid that this server has not applied.
pub(super) fn is_ahead(pending: &PendingHandshake, batch: &Batch<'_>) -> bool {
    pending.zxid_seen > batch.tree.last_zxid()
}

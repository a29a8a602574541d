//! A handshake that has no response yet, and when it waits instead of being refused.
//!
//! The clients of a dead leader arrive at the other members during the election. Java refuses them, and a client that
//! all members have refused backs off, ClickHouse for 10 s. So a handshake waits briefly for the end of an election, and
//! for a zxid that the member is about to apply. A member whose election takes longer may be cut off, and refuses at once.
//!
//! In a storm of reconnects, a new session also waits briefly for the resumptions, whose sessions may be about to expire.
//! Each renewal of the lease checks again.

use std::time::{Duration, Instant};

use base::ids::{SessionId, Zxid};
use base::injected_bug::{InjectedBug, is_enabled};

use super::batch::Batch;
use crate::connection::request_queue::SessionTerms;
use crate::role::Role;

/// A handshake waits for at most this part of its session timeout, so that the client has time to try all members.
const WAIT_DIVISOR: u32 = 10;
/// Java's client gives a handshake up after its session timeout divided by the number of members.
const CONNECT_TIMEOUT_DIVISOR: u32 = 5;
/// New sessions wait while this many resumptions wait for the leader.
pub(crate) const STORM_RESUMPTIONS: usize = 64;

#[derive(Clone, Copy)]
pub(crate) struct PendingHandshake {
    pub session: SessionId,
    pub is_password_valid: bool,
    pub allows_read_only: bool,
    pub zxid_seen: Zxid,
    pub terms: SessionTerms,
    pub arrived_at: Instant,
    /// What this member had applied by then. `None` once the leader has contested the handshake.
    pub applied: Option<Zxid>,
}

impl PendingHandshake {
    pub(crate) fn must_wait(&self, batch: &Batch<'_>) -> bool {
        let context = batch.stages.context;
        if let Some(shut_for) = context.gate.shut_for() {
            return context.settings.seamless_elections
                && shut_for < context.settings.handshake_wait;
        }
        if self.session == SessionId::NONE
            && batch.stages.forwarder.resumptions() >= STORM_RESUMPTIONS
        {
            return true;
        }
        let is_near = || match context.role() {
            Role::Leading => batch.stages.prep.prepared() >= Some(self.zxid_seen),
            Role::Learner => self.zxid_seen.epoch() == batch.tree.last_zxid().epoch(),
            Role::Standalone | Role::Looking | Role::ReadOnly => false,
        };
        self.is_ahead(batch) && context.serves_clients() && is_near()
    }

    pub(crate) fn is_ahead(&self, batch: &Batch<'_>) -> bool {
        self.zxid_seen > batch.tree.last_zxid() && !is_enabled(InjectedBug::ClientAheadAccepted)
    }

    pub(crate) fn deadline(&self, wait_max: Duration) -> Instant {
        self.arrived_at + wait_max.min(self.terms.timeout / WAIT_DIVISOR)
    }

    pub(crate) fn may_be_abandoned(&self) -> bool {
        self.arrived_at.elapsed() >= self.terms.timeout / CONNECT_TIMEOUT_DIVISOR
    }
}

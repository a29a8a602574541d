//! What a connection remembers of its connect request, until the request has a response.

use std::time::{Duration, Instant};

use base::ids::{SessionId, Zxid};

/// A handshake waits for at most this part of its session timeout, so that the client has time to
/// try all members.
const WAIT_DIVISOR: u32 = 10;
/// Java's client gives a handshake up after its session timeout divided by the number of members.
const CONNECT_TIMEOUT_DIVISOR: u32 = 5;

/// What a handshake has negotiated.
#[derive(Clone, Copy)]
pub struct SessionTerms {
    pub timeout: Duration,
    /// The client is too old to know the field `read_only`.
    pub legacy: bool,
}

/// A connect request that has no response yet.
#[derive(Clone, Copy)]
pub struct PendingHandshake {
    pub session: SessionId,
    pub is_password_valid: bool,
    pub allows_read_only: bool,
    pub zxid_seen: Zxid,
    pub terms: SessionTerms,
    pub arrived_at: Instant,
    /// The last zxid that this member had applied when the request arrived. `None` once the leader
    /// has contested the handshake.
    pub applied: Option<Zxid>,
}

impl PendingHandshake {
    /// When a handshake that waits is overdue.
    pub fn deadline(&self, wait_max: Duration) -> Instant {
        self.arrived_at + wait_max.min(self.terms.timeout / WAIT_DIVISOR)
    }

    /// Whether the client may have given up, and tried another member.
    pub fn may_be_abandoned(&self) -> bool {
        self.arrived_at.elapsed() >= self.terms.timeout / CONNECT_TIMEOUT_DIVISOR
    }
}

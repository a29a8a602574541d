//! The packets with which Ferrokeeper members renew leases, and tell each other when clients were
//! heard. Java has no such packets, and is never sent one. `zab/PROTOCOL.md` has the rules.

use base::ids::SessionId;
use jute::Trailing;
use serde::{Deserialize, Serialize};

use crate::quorum::{PacketKind, QuorumPacket, Touch};

/// The data of LEASE.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Lease {
    /// How often the sender pings.
    pub interval_ms: i64,
    /// How many of the ping responses on this link arrived before the sender's last contact with
    /// the quorum.
    pub responses: i64,
    /// Whether the leader has a learner that takes no leases, so that all members must elect as
    /// Java does.
    pub is_mixed: bool,
}

impl Lease {
    pub fn to_packet(self) -> QuorumPacket {
        QuorumPacket::with_record(PacketKind::LEASE, &self)
    }

    /// Decodes a LEASE packet. `None` for malformed data. Later releases may append fields.
    pub fn from_packet(packet: &QuorumPacket) -> Option<Lease> {
        jute::from_slice(packet.data_or_empty()).ok()
    }
}

/// A random name of a process that takes leases. The server's id would not do, because a restarted
/// member must not vouch for the touches that its previous process has lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Lessee(pub i64);

/// The data of SESSIONS.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct SessionUpdate {
    /// From the leader, before a ping: the sessions that any member has touched since the last
    /// ping.
    pub touched: Vec<Touch>,
    /// In both directions, when a follower starts to serve. Sorted by id. A missing session counts
    /// as just heard.
    pub silences: Option<Vec<Silence>>,
    /// From a follower, before a ping response: the last reports of its observers.
    pub observers: Vec<ReportAge>,
    /// The ages of `touched`, or from a learner those of the touches in the next ping response. A
    /// missing age is 0.
    pub ages_ms: Trailing<Vec<i32>>,
    /// The ids that `silences` covers, if the list has several parts. Needs `ages_ms`, as the field
    /// before.
    pub part: Trailing<IdRange>,
}

/// Session ids, including both ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct IdRange {
    pub first: SessionId,
    pub last: SessionId,
}

impl Default for IdRange {
    fn default() -> IdRange {
        IdRange::ALL
    }
}

impl IdRange {
    pub const ALL: IdRange = IdRange {
        first: SessionId(i64::MIN),
        last: SessionId(i64::MAX),
    };

    pub fn is_last_part(self) -> bool {
        self.last == IdRange::ALL.last
    }
}

/// How long a session's client has not been heard.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Silence {
    pub session_id: SessionId,
    /// The sender knows of no touch in this time.
    pub silent_ms: i32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ReportAge {
    pub lessee: Lessee,
    /// How long ago the ping was sent, and how long ago the response arrived.
    pub asked_ms: i32,
    pub arrived_ms: i32,
}

impl SessionUpdate {
    pub fn to_packet(&self) -> QuorumPacket {
        QuorumPacket::with_record(PacketKind::SESSIONS, self)
    }

    /// Decodes a SESSIONS packet. `None` for malformed data. Later releases may append fields.
    pub fn from_packet(packet: &QuorumPacket) -> Option<SessionUpdate> {
        jute::from_slice(packet.data_or_empty()).ok()
    }
}

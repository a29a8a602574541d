//! The records of a planned hand-over of leadership: a client's request, and the packets between
//! Ferrokeeper members. Java has neither, and is never sent such a packet.

use std::fmt;

use base::ids::{Epoch, ServerId};
use serde::{Deserialize, Serialize};

use crate::quorum::{PacketKind, QuorumPacket};

/// A client's request to hand leadership over. The member responds at once. The client repeats the
/// request with `begins` unset, until the response shows a refusal or a new epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HandOverRequest {
    pub begins: bool,
    /// The successor's id, or [`ANY_SERVER`].
    pub to: ServerId,
}

/// Leaves the choice of the successor to the leader.
pub const ANY_SERVER: ServerId = ServerId(-1);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HandOverResponse {
    /// The leader under which the member has served last, and that leader's epoch.
    pub leader: ServerId,
    pub epoch: Epoch,
    pub refusal: Refusal,
}

/// The data of a HANDOVER packet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HandOverMessage {
    /// Asks the leader to hand over. The ticket identifies the requester.
    Request {
        to: Option<ServerId>,
        ticket: i64,
    },
    /// Tells the requester why there is no hand-over.
    Refused {
        why: Refusal,
        ticket: i64,
    },
    /// To a follower: respond if able to lead. The number tells the leader's attempts apart.
    Offer(i64),
    Accept(i64),
    /// To all learners: this epoch is over, and that server leads the next.
    Designate(ServerId),
    /// On all links: the sender was told to stop. Only for the log.
    Stopping,
}

impl HandOverMessage {
    pub fn to_packet(self) -> QuorumPacket {
        let numbers: [i64; 3] = match self {
            HandOverMessage::Request { to, ticket } => [0, to.unwrap_or(ANY_SERVER).0, ticket],
            HandOverMessage::Refused { why, ticket } => [1, why.0.into(), ticket],
            HandOverMessage::Offer(attempt) => [2, attempt, 0],
            HandOverMessage::Accept(attempt) => [3, attempt, 0],
            HandOverMessage::Designate(successor) => [4, successor.0, 0],
            HandOverMessage::Stopping => [5, 0, 0],
        };
        QuorumPacket::with_record(PacketKind::HANDOVER, &numbers)
    }

    /// Decodes a HANDOVER packet. `None` if the data is malformed, or has the tag of a later
    /// release.
    pub fn from_packet(packet: &QuorumPacket) -> Option<HandOverMessage> {
        let [tag, number, ticket]: [i64; 3] = jute::from_slice(packet.data_or_empty()).ok()?;
        Some(match tag {
            0 => HandOverMessage::Request {
                to: successor(ServerId(number)),
                ticket,
            },
            1 => HandOverMessage::Refused {
                why: Refusal(number.try_into().ok()?),
                ticket,
            },
            2 => HandOverMessage::Offer(number),
            3 => HandOverMessage::Accept(number),
            4 => HandOverMessage::Designate(ServerId(number)),
            5 => HandOverMessage::Stopping,
            _ => return None,
        })
    }
}

/// The successor that a request names, if any.
pub fn successor(to: ServerId) -> Option<ServerId> {
    (to != ANY_SERVER).then_some(to)
}

/// Why leadership was not handed over. The leader goes on as before.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Refusal(pub i32);

impl Refusal {
    pub const NONE: Refusal = Refusal(0);
    pub const NO_LEADER: Refusal = Refusal(1);
    pub const JAVA_LEADER: Refusal = Refusal(2);
    pub const JAVA_VOTER: Refusal = Refusal(3);
    pub const IN_PROGRESS: Refusal = Refusal(4);
    pub const UNKNOWN_SERVER: Refusal = Refusal(5);
    pub const NOT_A_VOTER: Refusal = Refusal(6);
    pub const NOT_CONNECTED: Refusal = Refusal(7);
    pub const LAGS: Refusal = Refusal(8);
    pub const TOO_FEW_FOLLOWERS: Refusal = Refusal(9);
    pub const NOT_DRAINED: Refusal = Refusal(10);
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match *self {
            Refusal::NO_LEADER => "this member has no leader: try again after the election",
            Refusal::JAVA_LEADER => {
                "this member learns from a Java server, which cannot hand over: restart the leader instead"
            }
            Refusal::JAVA_VOTER => {
                "a Java voter accepts no named successor: leave out --to, and the other voters elect one"
            }
            Refusal::IN_PROGRESS => "a hand-over or a reconfiguration is in progress: try again",
            Refusal::UNKNOWN_SERVER => "the successor is not in the configuration: check the id",
            Refusal::NOT_A_VOTER => "the successor is an observer or has no weight: name a voter",
            Refusal::NOT_CONNECTED => {
                "the successor is not connected to the leader, or is still synchronising: try again once it serves"
            }
            Refusal::LAGS => {
                "the successor lags, or cannot lead now: check that member's log and alarms, and try again"
            }
            Refusal::TOO_FEW_FOLLOWERS => "too few followers are connected: start more voters",
            Refusal::NOT_DRAINED => "the writes in flight did not complete in time: try again",
            Refusal(code) => return write!(f, "reason {code}: see the leader's log"),
        })
    }
}

//! The entries of the client log. Their JSON is the format of the files, and of the responses to
//! `ferrokeeper session`.

use std::net::SocketAddr;

use base::ids::SessionId;
use base::time::{Millis, WallTime};
use serde::{Deserialize, Serialize};
/// One event of a client, of a session or of the server itself. Entries sort by time.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ClientLogEntry {
    #[serde(rename = "unix_ms")]
    pub time: WallTime,
    /// Zero for an event of the server itself.
    pub session: SessionId,
    pub event: ClientEvent,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub address: Option<SocketAddr>,
    /// For example `digest:bob`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub users: Vec<String>,
    /// The client is one of the operator's commands.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_tool: bool,
    /// The connection was the last one here of a session that expired.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_of_expiry: bool,
}

impl ClientLogEntry {
    pub fn new(time: WallTime, session: SessionId, event: ClientEvent) -> ClientLogEntry {
        ClientLogEntry {
            time,
            session,
            event,
            address: None,
            users: Vec::new(),
            is_tool: false,
            is_of_expiry: false,
        }
    }

    /// Says in a sentence how the connection ended, and when the client was last heard. `None`
    /// unless the event is a connection's record.
    pub fn describe_connection(&self) -> Option<String> {
        let ClientEvent::Connection(record) = &self.event else {
            return None;
        };
        let address = self.address?;
        let state = record.state.describe();
        let heard = record.heard_at;
        Some(format!(
            "the connection from {address} {state}; last heard {heard}"
        ))
    }
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ClientEvent {
    Connected,
    Authenticated,
    Connection(ConnectionRecord),
    Session(SessionRecord),
    /// The client tried to resume a session that had ended.
    Refused,
    /// This administrator has begun to end the session.
    Killed(String),
    /// An outage and its duration. The entry's time is the end of the outage.
    Outage(Outage, Millis),
    Started,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ConnectionRecord {
    pub state: ConnectionState,
    #[serde(rename = "since_unix_ms")]
    pub since: WallTime,
    #[serde(rename = "heard_unix_ms")]
    pub heard_at: WallTime,
    /// The server owed the client a response.
    pub was_waiting: bool,
}

base::named_enum! {
    /// Why a connection has ended. Of two records of one connection, the one with the greater state
    /// is more precise.
    pub enum ConnectionState {
        Open = "open",
        /// Still open when the session expired. A probe refines this to one of the next three.
        Silent = "silent",
        Frozen = "frozen",
        Unreachable = "unreachable",
        NotReading = "not_reading",
        Closed = "closed",
        Reset = "reset",
        Evicted = "evicted",
        NoQuorum = "no_quorum",
        Shed = "shed",
        Moved = "moved",
        Rejected = "rejected",
        SessionClosed = "session_closed",
    }
}

impl ConnectionState {
    /// Completes "the connection ...".
    pub fn describe(self) -> &'static str {
        match self {
            Self::Open => "is open",
            Self::Silent => "was open but silent",
            Self::Frozen => "was open but silent, although the client's machine responded",
            Self::Unreachable => "was open but silent, and the client's machine did not respond",
            Self::NotReading => "was full of responses that the client did not read",
            Self::Closed => "was closed from the client's side",
            Self::Reset => "was reset from the client's side",
            Self::Evicted => "was evicted for using too much memory",
            Self::NoQuorum => "was closed by the server, which had no leader or no quorum",
            Self::Shed => {
                "was closed by an operator's session kill, drain, rebalance, shed or change of ports"
            }
            Self::Moved => "was replaced by another connection",
            Self::Rejected => "was closed by the server, as after a bad request or a failed login",
            Self::SessionClosed => "ended with the session",
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SessionRecord {
    pub state: SessionState,
    #[serde(rename = "timeout_ms")]
    pub timeout: Millis,
    pub ephemerals: usize,
    /// Some of the ephemerals.
    pub paths: Vec<String>,
}

/// Whether a session is alive, or how it has ended. Where members disagree, the greatest state is
/// right: only the member with the connection sees the request to close.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SessionState {
    #[default]
    Unknown,
    Alive,
    Expired,
    Closed,
}

/// A time in which a server could not respond. Each kind may cause those below.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Outage {
    Pause,
    DiskStall,
    Election,
}

impl Outage {
    /// Completes "server 2 ...".
    pub fn describe(self, length: Millis) -> String {
        let what = match self {
            Outage::Pause => "was paused",
            Outage::DiskStall => "had a stalled disk",
            Outage::Election => "had no leader",
        };
        format!("{what} for {:.2} s", length.0.as_millis() as f64 / 1000.0)
    }
}

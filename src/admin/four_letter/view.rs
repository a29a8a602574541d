//! The data for the answers. The server provides it.

use std::net::SocketAddr;
use std::ops::ControlFlow;

use crate::admin::metrics::{Metrics, Sink};
use crate::admin::stats::Sizes;
use crate::proto::OpCode;

/// Provides the data. Each method is called at most once for a word, only if the word needs it, and from the task of
/// the connection that sent the word. So no method may wait for that connection.
pub trait StatusSource {
    /// `None`: the server does not serve clients (no leader, syncing, or shutting down). Then only the trace mask is
    /// read.
    fn state(&self) -> Option<ServerState>;
    /// False for a leader that leaves clients to the other members. Then the words answer as if it did not serve.
    fn serves_clients(&self) -> bool {
        true
    }
    /// For `stat`, `srvr` and `mntr`.
    fn server(&self) -> ServerView;
    /// The number of nodes that are nearly too long for clients, for `stat` and `srvr`.
    fn long_nodes(&self) -> usize {
        0
    }
    /// For `mntr`.
    fn gauges(&self) -> Gauges;
    /// Further gauges, for the role of this server and for its quotas.
    fn more_gauges(&self, _sink: &mut Sink<'_>) {}
    fn metrics(&self) -> &Metrics;
    /// For example `leading - broadcast`; only in an ensemble.
    fn peer_state(&self) -> Option<String> {
        None
    }
    /// For `conf`.
    fn config(&self) -> ConfigView;
    /// For `dirs` and `conf`: the size of the data directory and of the log directory in bytes.
    fn directory_sizes(&self) -> (u64, u64);

    /// The connections of the same listener, including the one that sent the word.
    fn connections(&self, each: &mut dyn FnMut(ConnectionView));
    /// The global sessions, which the whole ensemble knows.
    fn global_sessions(&self) -> GlobalSessions;
    /// Local sessions by the time at which they expire, ascending; `None` if the server has no local sessions.
    fn local_session_buckets(&self) -> Option<Vec<ExpiryBucket>> {
        None
    }
    /// Connections by the time at which they are closed if they stay idle, ascending. May be empty.
    fn connection_buckets(&self) -> Vec<ConnectionBucket> {
        Vec::new()
    }
    /// Sessions with ephemerals, and the paths of these. A very long list is cut.
    fn ephemerals(&self) -> Vec<(i64, Vec<String>)>;

    /// Data and exists watches; child watches are not shown.
    fn watch_summary(&self) -> WatchSummary;
    /// A `WatchLine::Session` and then its paths, for each session; stops when told to.
    fn watches_by_session(&self, line: &mut dyn FnMut(WatchLine<'_>) -> ControlFlow<()>);
    /// A `WatchLine::Path` and then its sessions, for each path; stops when told to.
    fn watches_by_path(&self, line: &mut dyn FnMut(WatchLine<'_>) -> ControlFlow<()>);

    /// Recorded digests of the tree: zxid and digest, oldest first.
    fn digests(&self) -> Vec<(i64, u64)> {
        Vec::new()
    }

    /// `crst`: the figures of every connection.
    fn reset_connections(&self);
    /// `srst`: the figures of the server, its metrics included.
    fn reset_server(&self);

    fn trace_mask(&self) -> i64;
    fn set_trace_mask(&self, mask: i64);
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ServerState {
    Standalone,
    Leader,
    Follower,
    Observer,
    ReadOnly,
}

impl ServerState {
    pub fn name(self) -> &'static str {
        match self {
            ServerState::Standalone => "standalone",
            ServerState::Leader => "leader",
            ServerState::Follower => "follower",
            ServerState::Observer => "observer",
            ServerState::ReadOnly => "read-only",
        }
    }
}

/// Figures for `stat`, `srvr` and `mntr`.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct ServerView {
    pub latency_ms_min: i64,
    /// At most four decimals: `Totals::average`.
    pub latency_ms_avg: f64,
    pub latency_ms_max: i64,
    pub packets_received: u64,
    pub packets_sent: u64,
    pub connections: u64,
    pub requests_outstanding: u64,
    pub zxid: i64,
    /// Java counts the root twice: a fresh server has 5.
    pub nodes: u64,
    /// Only on a leader.
    pub proposal_bytes: Option<Sizes>,
}

/// Figures that only `mntr` shows, for every server.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Gauges {
    pub uptime_ms: i64,
    pub watches: u64,
    pub ephemerals: u64,
    /// The total length of paths and data.
    pub approximate_data_bytes: u64,
    pub global_sessions: u64,
    pub local_sessions: u64,
    pub connection_drop_probability: f64,
    pub response_bytes: Sizes,
    pub tls_handshakes_outstanding: u64,
    pub auth_failed: u64,
    pub non_mtls_remote_connections: u64,
    pub non_mtls_local_connections: u64,
}

/// A connection of a client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConnectionView {
    pub peer: SocketAddr,
    /// 1 while the server reads from it, 4 while output waits, 0 for the connection that sent the word.
    pub interest_ops: u32,
    pub queued: u64,
    pub received: u64,
    pub sent: u64,
    pub since_unix_ms: i64,
    pub session: Option<ConnectionSession>,
}

/// The part of `cons` for a connection that has a session.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConnectionSession {
    pub id: i64,
    /// A result of [`last_operation`]; `NA` before the first one.
    pub last_operation: &'static str,
    pub established_unix_ms: i64,
    pub timeout_ms: i32,
    /// -1 before the first one. Pings and similar requests do not count.
    pub last_xid: i64,
    /// -1 before the first.
    pub last_zxid: i64,
    /// By a monotonic clock.
    pub last_response_ms: i64,
    pub last_latency_ms: i64,
    pub latency_ms_min: i64,
    pub latency_ms_avg: i64,
    pub latency_ms_max: i64,
}

/// The name of an operation in `cons`.
pub fn last_operation(op: OpCode) -> &'static str {
    match op {
        OpCode::PING => "PING",
        OpCode::CREATE_SESSION => "SESS",
        OpCode::CLOSE_SESSION => "CLOS",
        OpCode::CREATE
        | OpCode::CREATE2
        | OpCode::CREATE_TTL
        | OpCode::CREATE_CONTAINER
        | OpCode::CREATE_IF_NOT_EXISTS => "CREA",
        OpCode::DELETE
        | OpCode::DELETE_CONTAINER
        | OpCode::TRY_REMOVE
        | OpCode::REMOVE_RECURSIVE => "DELE",
        OpCode::SET_DATA => "SETD",
        OpCode::SET_ACL => "SETA",
        OpCode::GET_DATA => "GETD",
        OpCode::GET_ACL => "GETA",
        OpCode::GET_CHILDREN
        | OpCode::GET_CHILDREN2
        | OpCode::GET_CHILDREN_PAGE
        | OpCode::FILTERED_LIST
        | OpCode::LIST_WITH_STATS_AND_DATA
        | OpCode::LIST_RECURSIVE => "GETC",
        OpCode::GET_ALL_CHILDREN_NUMBER => "GETACN",
        OpCode::EXISTS => "EXIS",
        OpCode::MULTI => "MULT",
        OpCode::MULTI_READ => "MLTR",
        OpCode::SYNC => "SYNC",
        OpCode::CHECK | OpCode::CHECK_NOT_EXISTS | OpCode::CHECK_STAT => "CHEC",
        OpCode::CHECK_WATCHES => "CHKW",
        OpCode::REMOVE_WATCHES => "REMW",
        OpCode::SET_WATCHES => "SETW",
        OpCode::SET_WATCHES2 => "STW2",
        OpCode::ADD_WATCH => "ADDW",
        OpCode::RECONFIG => "RECO",
        OpCode::GET_EPHEMERALS => "GETE",
        OpCode::WHO_AM_I => "HOMI",
        _ => "NA",
    }
}

/// Data for `conf`, except for the sizes of the directories.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConfigView {
    /// -1 if there is none. The same holds for the secure port.
    pub client_port: i32,
    pub secure_client_port: i32,
    /// Absolute, and ends with `version-2`.
    pub data_dir: String,
    pub data_log_dir: String,
    pub tick_time_ms: i32,
    pub client_connections_max: i32,
    pub session_timeout_ms_min: i32,
    pub session_timeout_ms_max: i32,
    pub listen_backlog: i32,
    pub server_id: i64,
    pub ensemble: Option<EnsembleView>,
}

/// The part of `conf` that only an ensemble has.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EnsembleView {
    pub init_limit: i32,
    pub sync_limit: i32,
    pub election_ports: Vec<u16>,
    pub quorum_ports: Vec<u16>,
    pub observer: bool,
    /// The stored configuration: a line for each server, then `version=`, without a line end. A read-only server does
    /// not show it.
    pub membership: Option<String>,
}

/// The global sessions, as far as this server knows them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum GlobalSessions {
    /// This server expires them: sessions by the time at which they expire, ascending.
    Expiring(Vec<ExpiryBucket>),
    /// Another server expires them: sessions with their timeouts in milliseconds, ascending.
    Known(Vec<(i64, i32)>),
}

/// Sessions that expire at the same time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExpiryBucket {
    pub expires_unix_ms: i64,
    pub sessions: Vec<i64>,
}

/// Connections that are closed at the same time if they stay idle.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConnectionBucket {
    pub expires_unix_ms: i64,
    /// Each with its session, or 0.
    pub connections: Vec<(SocketAddr, i64)>,
}

/// Data for `wchs`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WatchSummary {
    pub connections: u64,
    pub paths: u64,
    pub watches: u64,
}

/// A line of `wchc` or `wchp`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WatchLine<'a> {
    Session(i64),
    Path(&'a str),
}

//! The data behind the four-letter commands, supplied by the server.

use std::net::SocketAddr;
use std::ops::ControlFlow;

use base::alarms::Alarm;
use base::memory::MemoryBudget;
use base::metrics::{Metrics, Sink};
use proto::OpCode;
pub use quorum::view::{EnsembleView, ServerState};

use crate::stats::Sizes;

/// Supplies the data. A method is called only if the command needs it, and the requesting connection waits for the
/// result, so no method may block on that connection.
pub trait StatusSource {
    /// `None` if the server is not serving clients (no leader, syncing, or shutting down). In that case only the trace
    /// mask is read.
    fn state(&self) -> Option<ServerState>;
    /// False for a leader that leaves clients to the other members. Commands then respond as if the server were not
    /// serving.
    fn serves_clients(&self) -> bool {
        true
    }
    /// For `stat`, `srvr` and `mntr`.
    fn server(&self) -> ServerView;
    /// The number of znodes that are close to the size limit of clients, for `stat` and `srvr`.
    fn large_nodes(&self) -> usize {
        0
    }
    /// For `alrm`: each alarm, with the description that a stranger may see.
    fn alarms(&self) -> Vec<(Alarm, String)> {
        Vec::new()
    }
    /// For `alrm`: why the server is not serving clients.
    fn outage(&self) -> Option<String> {
        None
    }
    /// For `rprt`: a JSON object.
    fn report(&self) -> String {
        "{}".to_owned()
    }
    /// For `rqld` and `ydld`: asks the leader to hand over, to this member or to any other. Does not wait.
    fn request_hand_over(&self, _to_self: bool) {}
    /// For `mntr`.
    fn gauges(&self) -> Gauges;
    /// Role-specific and quota gauges.
    fn more_gauges(&self, _sink: &mut Sink<'_>) {}
    /// For `mntr`. Prometheus gets the accounts as labels instead.
    fn memory(&self) -> Option<&MemoryBudget> {
        None
    }
    fn metrics(&self) -> &Metrics;
    /// For example `leading - broadcast`; only in an ensemble.
    fn peer_state(&self) -> Option<String> {
        None
    }
    /// For `conf`.
    fn config(&self) -> ConfigView;
    /// For `dirs` and `conf`: the size of the data directory and of the log directory in bytes.
    fn directory_sizes(&self) -> (u64, u64);

    /// The size at which a listing is truncated: a server may have millions of watches, and anyone may request the
    /// list.
    fn listing_bytes_max(&self) -> usize;
    /// The connections on the same listener, including the one that sent the command.
    fn connections(&self, each: &mut dyn FnMut(ConnectionView));
    /// The global sessions, which the whole ensemble knows.
    fn global_sessions(&self) -> GlobalSessions;
    /// Local sessions bucketed by expiry time, ascending; `None` if local sessions are disabled.
    fn local_session_buckets(&self) -> Option<Vec<ExpiryBucket>> {
        None
    }
    /// Connections bucketed by idle deadline, ascending. May be empty.
    fn connection_buckets(&self) -> Vec<ConnectionBucket> {
        Vec::new()
    }
    /// Sessions that own ephemerals, with the paths. A very long list is truncated.
    fn ephemerals(&self) -> Vec<(i64, Vec<String>)>;

    /// Data and exists watches; child watches are not shown.
    fn watch_summary(&self) -> WatchSummary;
    /// For each session, emits a `WatchLine::Session` and then the watched paths. Stops on `Break`.
    fn watches_by_session(&self, line: &mut dyn FnMut(WatchLine<'_>) -> ControlFlow<()>);
    /// For each path, emits a `WatchLine::Path` and then the watching sessions. Stops on `Break`.
    fn watches_by_path(&self, line: &mut dyn FnMut(WatchLine<'_>) -> ControlFlow<()>);

    /// Recorded digests of the tree: zxid and digest, oldest first.
    fn digests(&self) -> Vec<(i64, u64)> {
        Vec::new()
    }

    /// `crst`: resets the statistics of every connection.
    fn reset_connections(&self);
    /// `srst`: resets the server statistics and metrics.
    fn reset_server(&self);

    fn trace_mask(&self) -> i64;
    fn set_trace_mask(&self, mask: i64);
}

/// Statistics for `stat`, `srvr` and `mntr`.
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

/// Gauges that only `mntr` shows, in every role.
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

/// A client connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConnectionView {
    pub peer: SocketAddr,
    /// Java NIO's bits: 1 while the server is reading, 4 while output is pending; 0 for the connection that sent the
    /// command.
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
    /// A name from [`last_operation`]; `NA` before the first request.
    pub last_operation: &'static str,
    pub established_unix_ms: i64,
    pub timeout_ms: i32,
    /// -1 before the first request. Pings and similar requests do not count.
    pub last_xid: i64,
    /// -1 before the first request.
    pub last_zxid: i64,
    /// Monotonic clock time.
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
    /// -1 if there is no such port; likewise `secure_client_port`.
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

/// The global sessions, as far as this server knows them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum GlobalSessions {
    /// This server tracks expiry: sessions bucketed by expiry time, ascending.
    Expiring(Vec<ExpiryBucket>),
    /// Another server tracks expiry: session ids, ascending, with their timeouts in milliseconds.
    Known(Vec<(i64, i32)>),
}

/// Sessions that expire at the same time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExpiryBucket {
    pub expires_unix_ms: i64,
    pub sessions: Vec<i64>,
}

/// Connections with the same idle deadline.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConnectionBucket {
    pub expires_unix_ms: i64,
    /// Peer address and session id, or 0 if there is no session.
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

//! The lists of connections, sessions, ephemerals and watches, for the four-letter commands and the
//! AdminServer. Fields have the names and the order of the AdminServer's responses.

use std::collections::{BTreeMap, HashSet};
use std::ops::ControlFlow;
use std::sync::atomic::Ordering::Relaxed;

use base::ids::{ConnId, SessionId, Zxid};
use base::time::{AsMillis, SessionTime, WallTime};
use connection::Connections;
use connection::client::Client;
use context::Context;
use datatree::tree::Tree;
use proto::OpCode;
use serde::Serialize;

/// What `cons` shows of a connection that has a session.
#[derive(Default, Serialize)]
pub(crate) struct SessionStats {
    pub session_id: SessionId,
    pub last_operation: &'static str,
    pub established: WallTime,
    pub session_timeout: i32,
    /// -1 before the first request, like `last_zxid`. Pings and similar requests do not count.
    pub last_cxid: i32,
    pub last_zxid: Zxid,
    /// By the monotonic clock.
    pub last_response_time: i64,
    pub last_latency: i64,
    pub min_latency: i64,
    pub avg_latency: i64,
    pub max_latency: i64,
}

pub(crate) fn session_stats(client: &Client) -> Option<SessionStats> {
    let session = client.session()?;
    let stats = &client.stats;
    let answered = stats.answered.load(Relaxed).max(1) as i64;

    Some(SessionStats {
        session_id: session.id,
        last_operation: last_operation(OpCode(stats.last_op.load(Relaxed))),
        established: client.since,
        session_timeout: session.timeout().millis_i32(),
        last_cxid: stats.last_xid.load(Relaxed),
        last_zxid: stats.last_zxid.load(Relaxed),
        last_response_time: stats.last_response_at.load(Relaxed).as_millis(),
        last_latency: stats.last_latency_ms.load(Relaxed),
        min_latency: match stats.min_latency_ms.load(Relaxed) {
            i64::MAX => 0,
            min => min,
        },
        avg_latency: stats.total_latency_ms.load(Relaxed) / answered,
        max_latency: stats.max_latency_ms.load(Relaxed),
    })
}

/// Returns the interest set that Java's NIO would show for a connection: 1 while the server is
/// reading; 0 for the connection that sent the command.
pub(crate) fn interest_ops(client: &Client) -> u8 {
    client.session().is_some().into()
}

/// The name of an operation in `cons`.
fn last_operation(op: OpCode) -> &'static str {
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

/// Items by the time at which they expire.
pub(crate) type Buckets<T> = BTreeMap<WallTime, Vec<T>>;

/// Groups items by their expiry, converted to wall-clock time.
pub(crate) fn buckets<T>(
    context: &Context,
    items: impl Iterator<Item = (T, SessionTime)>,
) -> Buckets<T> {
    let started_at = WallTime::now() - context.uptime();
    let mut buckets = Buckets::<T>::new();
    for (item, at) in items {
        buckets
            .entry(started_at + (at - SessionTime::ZERO))
            .or_default()
            .push(item);
    }
    buckets
}

/// The global and the local sessions, each only if this server tracks their expiry.
pub(crate) fn expiring_sessions(context: &Context) -> [Option<Buckets<SessionId>>; 2] {
    let sessions = |is_local| {
        let mut sessions = context.sessions.snapshot(is_local);
        sessions.sort_unstable();
        buckets(context, sessions.into_iter())
    };
    [
        context.owns_sessions().then(|| sessions(false)),
        context.settings.local_sessions.then(|| sessions(true)),
    ]
}

/// Each session's ephemeral paths, up to `bytes_max` in total. Reads in chunks, so that no write
/// waits for the whole scan.
pub(crate) fn ephemerals(context: &Context, bytes_max: usize) -> Vec<(SessionId, Vec<String>)> {
    const PIECE: usize = 4096;
    let owners = |tree: &Tree| Vec::from_iter(tree.ephemeral_owners().map(|(owner, _)| owner));
    let owners = owners(&context.tree.read());

    let mut all = Vec::new();
    let mut bytes = 0;
    for owner in owners {
        let mut paths = Vec::new();
        loop {
            let tree = context.tree.read();
            let before = paths.len();
            for id in tree.ephemerals_of(owner).skip(before).take(PIECE) {
                if bytes >= bytes_max {
                    break;
                }
                let path = tree.path_of(id);
                bytes += path.len();
                paths.push(path);
            }
            if paths.len() < before + PIECE {
                break;
            }
        }

        if !paths.is_empty() {
            all.push((owner, paths));
        }
    }

    if bytes >= bytes_max {
        tracing::warn!("the list of ephemerals is truncated after {bytes} bytes");
    }
    all
}

/// The counts of data and exists watches. No listing shows child watches.
#[derive(Default, Serialize)]
pub(crate) struct WatchSummary {
    pub num_connections: usize,
    pub num_paths: usize,
    pub num_total_watches: usize,
}

pub(crate) fn watch_summary(connections: &Connections) -> WatchSummary {
    let mut summary = WatchSummary::default();
    let mut conns = HashSet::new();
    connections.each_data_watch(|_, watching| {
        let before = summary.num_total_watches;
        for conn in watching {
            conns.insert(conn);
            summary.num_total_watches += 1;
        }
        summary.num_paths += usize::from(summary.num_total_watches > before);
        ControlFlow::Continue(())
    });

    summary.num_connections = conns.len();
    summary
}

/// The paths that each session watches, up to `bytes_max` in total.
pub(crate) fn watches_by_session(
    connections: &Connections,
    bytes_max: usize,
) -> impl Iterator<Item = (SessionId, Vec<String>)> {
    let mut by_conn = BTreeMap::<ConnId, Vec<String>>::new();
    let mut bytes = 0;
    connections.each_data_watch(|path, conns| {
        for conn in conns {
            by_conn.entry(conn).or_default().push(path.to_owned());
            bytes += path.len();
            check_length(bytes, bytes_max)?;
        }
        ControlFlow::Continue(())
    });

    let with_session = |(conn, paths)| (session_of(connections, conn), paths);
    by_conn.into_iter().map(with_session)
}

/// The sessions that watch each path, up to `bytes_max` in total.
pub(crate) fn watches_by_path(
    connections: &Connections,
    bytes_max: usize,
) -> impl Iterator<Item = (String, Vec<SessionId>)> {
    let mut by_path = Vec::new();
    let mut bytes = 0;
    connections.each_data_watch(|path, conns| {
        let conns: Vec<ConnId> = conns.collect();
        if !conns.is_empty() {
            bytes += path.len() + conns.len() * size_of::<ConnId>();
            by_path.push((path.to_owned(), conns));
        }
        check_length(bytes, bytes_max)
    });

    by_path.into_iter().map(|(path, conns)| {
        let sessions = conns.into_iter().map(|conn| session_of(connections, conn));
        (path, sessions.collect())
    })
}

fn check_length(bytes: usize, bytes_max: usize) -> ControlFlow<()> {
    if bytes >= bytes_max {
        tracing::warn!("the list of watches is truncated after {bytes} bytes");
        return ControlFlow::Break(());
    }
    ControlFlow::Continue(())
}

fn session_of(connections: &Connections, conn: ConnId) -> SessionId {
    let session = connections.get(conn).and_then(|c| c.session());
    session.map_or(SessionId::NONE, |session| session.id)
}

#[cfg(test)]
mod tests {
    use pipeline::testing::{Rig, create, request};
    use proto::Text;
    use proto::client::ExistsRequest;

    use super::*;

    #[test]
    fn ephemeral_list_is_bounded() {
        let rig = Rig::new();
        for paths in [["/a", "/b"], ["/c", "/d"], ["/e", "/f"]] {
            let peer = rig.connected();
            rig.send(&peer, &paths.map(|path| create(1, path, 1)).concat());
            rig.disk();
        }
        let counts = |bytes_max| {
            let listed = ephemerals(rig.pipeline.context(), bytes_max);
            Vec::from_iter(listed.iter().map(|(_, paths)| paths.len()))
        };
        assert_eq!(counts(usize::MAX), [2, 2, 2]);
        assert_eq!(counts(6), [2, 1]);
    }

    #[test]
    fn watch_list_is_bounded_within_one_path() {
        let rig = Rig::new();
        let record = ExistsRequest {
            path: Text::from("/a"),
            watch: true,
        };
        for _ in 0..5 {
            rig.send(&rig.connected(), &request(1, OpCode::EXISTS, &record));
        }
        assert_eq!(
            watches_by_session(rig.pipeline.connections(), usize::MAX).count(),
            5
        );
        assert_eq!(watches_by_session(rig.pipeline.connections(), 6).count(), 3);
    }
}

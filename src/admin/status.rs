//! Collects the server status for four-letter commands, the AdminServer and metrics.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::UNIX_EPOCH;

use base::alarms::{Alarm, AlarmKind};
use base::ids::{ConnId, ServerId, SessionId};
use base::memory::MemoryBudget;
use base::metrics::{Metrics, Sink};
use base::process;
use config::ConfigSource;
use config::{Config, MetricsProvider};
use datatree::tree::Tree;
use net::fair_semaphore::FairSemaphore;
use net::{Detection, FourLetterHandler};
use pipeline::Pipeline;
use pipeline::connection::client::Client;
use pipeline::role::Role;
use proto::OpCode;
use quorum::QuorumPeer;
use storage::{LogHandle, disk_space};

use crate::admin_server::dashboard::is_public;
use crate::commands::{AdminSource, LeaderView, LearnerView, SnapshotView, VoterView, ZabView};
use crate::four_letter::{
    self, ConfigView, ConnectionBucket, ConnectionSession, ConnectionView, ExpiryBucket, Gauges,
    GlobalSessions, Response, ServerState, ServerView, StatusSource, WatchLine, WatchSummary,
    Whitelist, Word,
};
use crate::pools::Pools;
use crate::requests::backup::RemoteBackups;
use crate::stats::Sizes;

/// The Java server's default trace mask.
const TRACE_MASK: i64 = 306;

pub struct Status {
    pub pipeline: Arc<Pipeline>,
    pub config: ConfigView,
    pub whitelist: Whitelist,
    pub(crate) pools: Arc<Pools>,
    pub metrics: Arc<Metrics>,
    /// The directories whose sizes `dirs` and `conf` show.
    pub data_dir: PathBuf,
    pub data_log_dir: PathBuf,
    /// `None` on a standalone server.
    member: Option<Arc<QuorumPeer>>,
    /// initLimit and syncLimit, for `conf`.
    limits: (u32, u32),
    /// The configuration file, with secrets redacted.
    source: ConfigSource,
    log: LogHandle,
    /// Whether `srst` leaves the metrics untouched: scrapers expect counters to be monotonic.
    keeps_metrics: bool,
    trace_mask: AtomicI64,
    /// The tree's digest mismatches that are already counted in the metric.
    mismatches: AtomicU64,
    /// The dashboard's URL, if enabled.
    pub dashboard: OnceLock<String>,
    /// Unset if `admin.snapshot.enabled` is off.
    pub(crate) remote_backups: OnceLock<RemoteBackups>,
    /// Tells this process from another with the same server id.
    pub(crate) instance: u32,
    /// Set once the server has been told to stop.
    pub is_stopping: AtomicBool,
}

/// Further arguments of [`Status::new`].
pub struct StatusParams {
    /// initLimit and syncLimit.
    pub limits: (u32, u32),
    pub source: ConfigSource,
    pub log: LogHandle,
    /// `srst` does not reset metrics.
    pub keeps_metrics: bool,
}

/// The status of a server with this configuration.
pub fn status(
    config: &Config,
    pipeline: &Arc<Pipeline>,
    member: Option<Arc<QuorumPeer>>,
    log: LogHandle,
) -> Status {
    let data_dir =
        std::path::absolute(&config.data_dir).unwrap_or_else(|_| config.data_dir.clone());
    let data_log_dir =
        std::path::absolute(&config.data_log_dir).unwrap_or_else(|_| config.data_log_dir.clone());
    let view = ConfigView {
        client_port: config
            .client_address
            .as_ref()
            .map_or(-1, |a| i32::from(a.port)),
        secure_client_port: config
            .secure_client_address
            .as_ref()
            .map_or(-1, |a| i32::from(a.port)),
        // Append Java's subdirectory, which tools expect.
        data_dir: data_dir.join("version-2").display().to_string(),
        data_log_dir: data_log_dir.join("version-2").display().to_string(),
        tick_time_ms: config.tick_ms as i32,
        client_connections_max: config.connections_per_ip_max as i32,
        session_timeout_ms_min: config.session_timeout_ms_min as i32,
        session_timeout_ms_max: config.session_timeout_ms_max as i32,
        listen_backlog: config.listen_backlog.map_or(-1, |b| b as i32),
        server_id: config.server_id.filter(|_| member.is_some()).unwrap_or(0),
        ensemble: None,
    };
    let words = &config.four_letter_whitelist;
    let mut allowed = words.words.join(",");
    if words.all {
        allowed.push_str(",*");
    }
    Status::new(
        pipeline.clone(),
        view,
        Whitelist::new(Some(&allowed), config.read_only_mode),
        data_dir,
        data_log_dir,
        member,
        StatusParams {
            limits: (
                config.ensemble.init_limit_ticks,
                config.ensemble.sync_limit_ticks,
            ),
            source: config.source.clone(),
            log,
            keeps_metrics: config.metrics.provider == MetricsProvider::Prometheus,
        },
    )
}

impl Status {
    /// The plaintext and TLS client ports; -1 for none. A reconfiguration may have changed them.
    pub(super) fn client_ports(&self) -> [i32; 2] {
        match self
            .member
            .as_ref()
            .and_then(|member| member.client_ports())
        {
            Some(ports) => ports.map(|port| port.map_or(-1, i32::from)),
            None => [self.config.client_port, self.config.secure_client_port],
        }
    }

    pub fn new(
        pipeline: Arc<Pipeline>,
        config: ConfigView,
        whitelist: Whitelist,
        data_dir: PathBuf,
        data_log_dir: PathBuf,
        member: Option<Arc<QuorumPeer>>,
        params: StatusParams,
    ) -> Status {
        let StatusParams {
            limits,
            source,
            log,
            keeps_metrics,
        } = params;
        let metrics = pipeline.stats.metrics.clone();
        let pools = Arc::new(Pools::new(pipeline.settings().memory.output.clone()));
        Status {
            pipeline,
            config,
            whitelist,
            pools,
            metrics,
            data_dir,
            data_log_dir,
            member,
            limits,
            source,
            log,
            keeps_metrics,
            trace_mask: AtomicI64::new(TRACE_MASK),
            mismatches: AtomicU64::new(0),
            dashboard: OnceLock::new(),
            is_stopping: AtomicBool::new(false),
            remote_backups: OnceLock::new(),
            instance: UNIX_EPOCH.elapsed().map_or(0, |now| now.subsec_nanos()),
        }
    }

    fn unix_ms(&self, monotonic_ms: i64) -> i64 {
        base::timestamp::wall_ms() + monotonic_ms - self.pipeline.now_ms()
    }

    /// Length of the argument that follows a four-letter command. Zero if the command is not whitelisted, so that the
    /// command is rejected without waiting for more input.
    fn argument_len(&self, word: Word) -> usize {
        if self.whitelist.allows(word) {
            word.argument_len()
        } else {
            0
        }
    }

    /// Sessions, grouped by the time at which they expire.
    fn buckets(&self, local: bool) -> Vec<ExpiryBucket> {
        let mut sessions = self.pipeline.sessions().snapshot(local);
        sessions.sort_unstable_by_key(|(id, expires)| (*expires, *id));
        let mut buckets: Vec<ExpiryBucket> = Vec::new();
        for (id, expires) in sessions {
            let expires_unix_ms = self.unix_ms(expires);
            match buckets.last_mut() {
                Some(bucket) if bucket.expires_unix_ms == expires_unix_ms => {
                    bucket.sessions.push(id.0)
                }
                _ => buckets.push(ExpiryBucket {
                    expires_unix_ms,
                    sessions: vec![id.0],
                }),
            }
        }
        buckets
    }

    pub fn log(&self) -> &LogHandle {
        &self.log
    }

    /// `None` on a standalone server.
    pub fn member(&self) -> Option<&Arc<QuorumPeer>> {
        self.member.as_ref()
    }

    /// Free and total bytes of the disk with the least free space.
    pub fn disk_space(&self) -> Option<(u64, u64)> {
        let dirs = [&self.data_dir, &self.data_log_dir];
        dirs.into_iter().filter_map(|dir| disk_space(dir)).min()
    }

    fn is_read_only(&self) -> bool {
        self.pipeline.role() == Role::ReadOnly
    }

    fn session_of(&self, conn: ConnId) -> i64 {
        self.pipeline
            .connections
            .get(conn)
            .and_then(|c| c.session())
            .map_or(0, |s| s.id.0)
    }
}

impl FourLetterHandler for Status {
    fn detect(&self, first: &[u8]) -> Detection {
        let Some(bytes) = first.first_chunk::<4>() else {
            return Detection::More(4);
        };
        let Some(word) = Word::from_bytes(*bytes) else {
            return Detection::NoWord;
        };
        let wanted = 4 + self.argument_len(word);
        if first.len() < wanted {
            Detection::More(wanted)
        } else {
            Detection::Word
        }
    }

    fn pool(&self, first: &[u8]) -> Option<Arc<FairSemaphore>> {
        let word = Word::from_bytes(*first.first_chunk()?);
        match word.filter(|word| self.whitelist.allows(*word))? {
            // `mntr` counts the connections' file descriptors.
            Word::Alrm | Word::Cons | Word::Crst | Word::Stat | Word::Mntr | Word::Rprt => {
                Some(self.pools.cheap.clone())
            }
            Word::Conf | Word::Dirs | Word::Dump | Word::Wchc | Word::Wchp | Word::Wchs => {
                Some(self.pools.expensive.clone())
            }
            _ => None,
        }
    }

    fn respond(&self, first: &[u8], remote: std::net::SocketAddr) -> String {
        let Some(word) = first.first_chunk().copied().and_then(Word::from_bytes) else {
            return String::new();
        };
        tracing::debug!("Processing {} command from {remote}", word.name());
        let argument = &first[4..4 + self.argument_len(word)];
        let Response::Text(text) = four_letter::execute(word, argument, &self.whitelist, self)
        else {
            return String::new();
        };
        // Only a check: the connection charges the text to the budget.
        if matches!(word, Word::Dump | Word::Wchc | Word::Wchp)
            && let Err(why) = self.pools.check_space(&text)
        {
            return format!("{}: {why}.\n", word.name());
        }
        text
    }
}

impl StatusSource for Status {
    fn state(&self) -> Option<ServerState> {
        match &self.member {
            None => Some(ServerState::Standalone),
            Some(_) if self.is_read_only() => Some(ServerState::ReadOnly),
            Some(member) => member.ensemble_status().server_state(),
        }
    }

    fn serves_clients(&self) -> bool {
        self.pipeline.serves_clients()
    }

    fn peer_state(&self) -> Option<String> {
        let member = self.member.as_ref().filter(|_| !self.is_read_only())?;
        Some(member.ensemble_status().peer_state())
    }

    fn request_hand_over(&self, to_self: bool) {
        if let Some(member) = &self.member {
            let to = to_self.then_some(ServerId(self.config.server_id));
            member.request_hand_over(to, SessionId::NONE.0);
        }
    }

    fn large_nodes(&self) -> usize {
        self.pipeline.large_nodes.found().count
    }

    fn alarms(&self) -> Vec<(Alarm, String)> {
        let described = |alarm: Alarm| {
            let text = alarm.describe(|path| is_public(&self.pipeline, path));
            (alarm, text)
        };
        let alarms = self.pipeline.alarms.list();
        alarms.into_iter().map(described).collect()
    }

    fn outage(&self) -> Option<String> {
        match self.pipeline.role() {
            _ if self.serves_clients() => None,
            Role::Leading => {
                Some("the server leads, and leaves clients to the other members".to_owned())
            }
            _ => match self.member.as_ref()?.outage() {
                Some(outage) => Some(outage.text),
                None => (self.pipeline.alarms.is_raised(AlarmKind::TreesDiffer))
                    .then(|| "the server's tree differs from that of the other members".to_owned()),
            },
        }
    }

    fn report(&self) -> String {
        crate::report::report(self)
    }

    fn memory(&self) -> Option<&MemoryBudget> {
        Some(self.pipeline.sample_memory())
    }

    fn more_gauges(&self, sink: &mut Sink<'_>) {
        if let Some(member) = self.member.as_ref().filter(|_| !self.is_read_only()) {
            member.ensemble_status().gauges(sink);
        }
    }

    fn server(&self) -> ServerView {
        let stats = &self.pipeline.stats;
        let latency_ms = stats.latency_ms.totals();
        let tree = self.pipeline.tree();
        ServerView {
            latency_ms_min: latency_ms.min,
            latency_ms_avg: latency_ms.average(),
            latency_ms_max: latency_ms.max,
            packets_received: stats.received.get(),
            packets_sent: stats.sent.get(),
            connections: self.pipeline.connections.count() as u64,
            requests_outstanding: self.pipeline.outstanding() as u64,
            zxid: tree.last_zxid().0,
            // Java's node table holds the root under two keys.
            nodes: tree.node_count() as u64 + 1,
            proposal_bytes: (self.pipeline.role() == Role::Leading).then(|| Sizes {
                last: stats.proposal_bytes.last.load(Ordering::Relaxed),
                min: stats.proposal_bytes.min.load(Ordering::Relaxed),
                max: stats.proposal_bytes.max.load(Ordering::Relaxed),
            }),
        }
    }

    fn gauges(&self) -> Gauges {
        let tree = self.pipeline.tree();
        Gauges {
            uptime_ms: self.pipeline.now_ms(),
            watches: self.pipeline.connections.watch_count() as u64,
            ephemerals: tree.ephemeral_count() as u64,
            approximate_data_bytes: tree.data_bytes(),
            global_sessions: tree.session_count() as u64,
            local_sessions: self.pipeline.local_session_count() as u64,
            connection_drop_probability: self.pipeline.connection_drop_chance(),
            response_bytes: Sizes::NONE,
            tls_handshakes_outstanding: self.pipeline.stats.handshakes.load(Ordering::Relaxed),
            auth_failed: self.pipeline.stats.auth_failed.load(Ordering::Relaxed),
            non_mtls_remote_connections: self
                .pipeline
                .stats
                .non_mtls_remote
                .load(Ordering::Relaxed),
            non_mtls_local_connections: self.pipeline.stats.non_mtls_local.load(Ordering::Relaxed),
        }
    }

    fn metrics(&self) -> &Metrics {
        let tree = self.pipeline.tree();
        let seen = tree.digest().map_or(0, |digest| digest.mismatches());
        let counted = self.mismatches.swap(seen, Ordering::Relaxed);
        // The count restarts at zero when the tree is replaced.
        let new = seen.checked_sub(counted).unwrap_or(seen);
        self.metrics.digest_mismatches_count.add(new);
        &self.metrics
    }

    fn config(&self) -> ConfigView {
        let ensemble = self.member.as_ref().map(|member| {
            let (init_limit, sync_limit) = self.limits;
            let mut view = member.ensemble_view(init_limit, sync_limit);
            if self.is_read_only() {
                view.membership = None;
            }
            view
        });
        let [client_port, secure_client_port] = self.client_ports();
        ConfigView {
            ensemble,
            client_port,
            secure_client_port,
            ..self.config.clone()
        }
    }

    fn directory_sizes(&self) -> (u64, u64) {
        (size_of_dir(&self.data_dir), size_of_dir(&self.data_log_dir))
    }

    fn listing_bytes_max(&self) -> usize {
        self.pools.listing_bytes_max()
    }

    fn connections(&self, each: &mut dyn FnMut(ConnectionView)) {
        for client in self.pipeline.connections.all() {
            each(connection(&client));
        }
    }

    fn global_sessions(&self) -> GlobalSessions {
        match self.pipeline.role() {
            Role::Standalone | Role::Leading => GlobalSessions::Expiring(self.buckets(false)),
            Role::Learner | Role::Looking | Role::ReadOnly => {
                let tree = self.pipeline.tree();
                let mut sessions: Vec<_> = tree.sessions().map(|(id, ms)| (id.0, ms)).collect();
                sessions.sort_unstable();
                GlobalSessions::Known(sessions)
            }
        }
    }

    fn local_session_buckets(&self) -> Option<Vec<ExpiryBucket>> {
        let has_any = self.pipeline.settings().local_sessions;
        has_any.then(|| self.buckets(true))
    }

    fn connection_buckets(&self) -> Vec<ConnectionBucket> {
        let mut by_end: BTreeMap<i64, Vec<_>> = BTreeMap::new();
        for client in self.pipeline.connections.all() {
            if let Some(session) = client.session() {
                by_end
                    .entry(session.expires_at_ms())
                    .or_default()
                    .push((client.remote, session.id.0));
            }
        }
        by_end
            .into_iter()
            .map(|(end, connections)| ConnectionBucket {
                expires_unix_ms: self.unix_ms(end),
                connections,
            })
            .collect()
    }

    fn ephemerals(&self) -> Vec<(i64, Vec<String>)> {
        ephemerals(&self.pipeline, self.listing_bytes_max())
    }

    fn watch_summary(&self) -> WatchSummary {
        let mut summary = WatchSummary {
            connections: 0,
            paths: 0,
            watches: 0,
        };
        let mut conns = std::collections::HashSet::new();
        self.pipeline.connections.each_data_watch(|_, watching| {
            let before = summary.watches;
            for conn in watching {
                conns.insert(conn);
                summary.watches += 1;
            }
            summary.paths += u64::from(summary.watches > before);
            ControlFlow::Continue(())
        });
        summary.connections = conns.len() as u64;
        summary
    }

    fn watches_by_session(&self, line: &mut dyn FnMut(WatchLine<'_>) -> ControlFlow<()>) {
        for (conn, paths) in watched_paths(&self.pipeline, self.listing_bytes_max()) {
            if line(WatchLine::Session(self.session_of(conn))).is_break() {
                return;
            }
            for path in paths {
                if line(WatchLine::Path(&path)).is_break() {
                    return;
                }
            }
        }
    }

    fn watches_by_path(&self, line: &mut dyn FnMut(WatchLine<'_>) -> ControlFlow<()>) {
        let mut by_path: Vec<(String, Vec<ConnId>)> = Vec::new();
        let (mut bytes, bytes_max) = (0, self.listing_bytes_max());
        self.pipeline.connections.each_data_watch(|path, conns| {
            let conns: Vec<ConnId> = conns.collect();
            if !conns.is_empty() {
                bytes += path.len() + conns.len() * size_of::<ConnId>();
                by_path.push((path.to_owned(), conns));
            }
            if bytes >= bytes_max {
                tracing::warn!("the list of watches is truncated after {bytes} bytes");
                ControlFlow::Break(())
            } else {
                ControlFlow::Continue(())
            }
        });
        for (path, conns) in by_path {
            if line(WatchLine::Path(&path)).is_break() {
                return;
            }
            for conn in conns {
                if line(WatchLine::Session(self.session_of(conn))).is_break() {
                    return;
                }
            }
        }
    }

    fn digests(&self) -> Vec<(i64, u64)> {
        let tree = self.pipeline.tree();
        tree.digest().map_or(Vec::new(), |d| d.records().collect())
    }

    fn reset_connections(&self) {
        for client in self.pipeline.connections.all() {
            client.stats.reset();
        }
    }

    fn reset_server(&self) {
        self.pipeline.stats.reset();
        if !self.keeps_metrics {
            self.metrics.reset();
        }
    }

    fn trace_mask(&self) -> i64 {
        self.trace_mask.load(Ordering::Relaxed)
    }

    fn set_trace_mask(&self, mask: i64) {
        self.trace_mask.store(mask, Ordering::Relaxed);
    }
}

impl AdminSource for Status {
    fn initial_configuration(&self) -> String {
        self.source.redacted_text()
    }

    fn system_properties(&self) -> Vec<(String, String)> {
        let own = process::environment()
            .into_iter()
            .filter(|(name, _)| !matches!(*name, "zookeeper.version" | "host.name"));
        let mut all: Vec<(String, String)> =
            own.map(|(name, value)| (name.to_owned(), value)).collect();
        all.extend(self.source.properties.iter().cloned());
        all.sort();
        all
    }

    fn last_snapshot(&self) -> Option<SnapshotView> {
        let last = self.pipeline.checkpoints.last()?;
        Some(SnapshotView {
            zxid: last.zxid.0,
            unix_s: last.unix_ms / 1000,
        })
    }

    fn slow_syncs(&self) -> u64 {
        self.log.slow_syncs()
    }

    fn all_connections(&self, each: &mut dyn FnMut(ConnectionView, bool)) {
        for client in self.pipeline.connections.all() {
            each(connection(&client), client.is_secure());
        }
    }

    fn leader(&self) -> Option<LeaderView> {
        self.member.as_ref().map(|member| member.leader_view())
    }

    fn zab(&self) -> Option<ZabView> {
        let member = self.member.as_ref().filter(|_| !self.is_read_only())?;
        let applied = self.pipeline.tree().last_zxid();
        Some(member.zab_view(applied))
    }

    fn observers(&self) -> Vec<LearnerView> {
        let member = self.member.as_ref().filter(|_| !self.is_read_only());
        member.map_or(Vec::new(), |member| member.observer_views())
    }

    fn voters(&self) -> Vec<VoterView> {
        let member = self.member.as_ref().filter(|_| !self.is_read_only());
        member.map_or(Vec::new(), |member| member.voter_views())
    }
}

/// Each session's ephemeral paths, up to `bytes_max` in total. Reads in chunks, so that no write waits for the whole
/// scan.
fn ephemerals(pipeline: &Pipeline, bytes_max: usize) -> Vec<(i64, Vec<String>)> {
    const PIECE: usize = 4096;
    let owners = |tree: &Tree| Vec::from_iter(tree.ephemeral_owners().map(|(owner, _)| owner));
    let owners = owners(&pipeline.tree());
    let (mut all, mut bytes) = (Vec::new(), 0);
    for owner in owners {
        let mut paths = Vec::new();
        loop {
            let tree = pipeline.tree();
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
            all.push((owner.0, paths));
        }
    }
    if bytes >= bytes_max {
        tracing::warn!("the list of ephemerals is truncated after {bytes} bytes");
    }
    all
}

/// The paths of each connection's data watches, up to `bytes_max` in total.
fn watched_paths(pipeline: &Pipeline, bytes_max: usize) -> BTreeMap<ConnId, Vec<String>> {
    let mut by_conn: BTreeMap<ConnId, Vec<String>> = BTreeMap::new();
    let mut bytes = 0;
    pipeline.connections.each_data_watch(|path, conns| {
        for conn in conns {
            by_conn.entry(conn).or_default().push(path.to_owned());
            bytes += path.len();
            if bytes >= bytes_max {
                tracing::warn!("the list of watches is truncated after {bytes} bytes");
                return ControlFlow::Break(());
            }
        }
        ControlFlow::Continue(())
    });
    by_conn
}

fn connection(client: &Client) -> ConnectionView {
    let stats = &client.stats;
    let answered = stats.answered.load(Ordering::Relaxed).max(1) as i64;
    let session = client.session().map(|session| ConnectionSession {
        id: session.id.0,
        last_operation: four_letter::last_operation(OpCode(stats.last_op.load(Ordering::Relaxed))),
        established_unix_ms: client.since_ms,
        timeout_ms: session.timeout_ms(),
        last_xid: i64::from(stats.last_xid.load(Ordering::Relaxed)),
        last_zxid: stats.last_zxid.load(Ordering::Relaxed),
        last_response_ms: stats.last_response_ms.load(Ordering::Relaxed),
        last_latency_ms: stats.last_latency_ms.load(Ordering::Relaxed),
        latency_ms_min: match stats.min_latency_ms.load(Ordering::Relaxed) {
            i64::MAX => 0,
            min => min,
        },
        latency_ms_avg: stats.total_latency_ms.load(Ordering::Relaxed) / answered,
        latency_ms_max: stats.max_latency_ms.load(Ordering::Relaxed),
    });
    ConnectionView {
        peer: client.remote,
        interest_ops: u32::from(session.is_some()),
        queued: client.queued() as u64,
        received: stats.received.load(Ordering::Relaxed),
        sent: stats.sent.load(Ordering::Relaxed),
        since_unix_ms: client.since_ms,
        session,
    }
}

fn size_of_dir(dir: &Path) -> u64 {
    let Ok(entries) = std::fs::read_dir(dir) else {
        return 0;
    };
    entries
        .flatten()
        .map(|entry| match entry.file_type() {
            Ok(kind) if kind.is_dir() => size_of_dir(&entry.path()),
            Ok(kind) if kind.is_file() => entry.metadata().map_or(0, |m| m.len()),
            _ => 0,
        })
        .sum()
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
            let listed = ephemerals(&rig.pipeline, bytes_max);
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
        assert_eq!(watched_paths(&rig.pipeline, usize::MAX).len(), 5);
        assert_eq!(watched_paths(&rig.pipeline, 6).len(), 3);
    }
}

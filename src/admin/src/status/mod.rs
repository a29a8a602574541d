//! Gives all commands one view of the running server, and fills in the server's own [`Report`].

pub mod self_check;

use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, UNIX_EPOCH};

use base::ids::{ServerId, Zxid};
use base::locks::Mutex;
use base::time::Millis;
use config::{Config, ConfigSource, ListenAddress, MetricsProvider};
use connection::Connections;
use context::{Context, PipelineRole};
use pipeline::Pipeline;
use quorum::QuorumPeer;
use quorum::view::Position;
use storage::{LogHandle, disk_space};
use telemetry::alarms::AlarmKind;
use telemetry::metrics::Metrics;

use self::self_check::SelfCheckState;
use crate::backup::Backup;
use crate::common::access::is_public;
use crate::common::other_members::ReportRelay;
use crate::common::pools::Pools;
use crate::monitors::large_nodes::LargeNodeScan;
use crate::monitors::memory::MemoryMonitor;
use crate::monitors::recent_requests::RecentRequests;
use crate::report::key_fingerprints::KeyFingerprints;
use crate::report::{
    Alarm, Announced, MemberReport, PendingSettings, ProcessReport, Report, ReportedRole,
    ServerState, Summary,
};

/// The Java server's default trace mask.
const TRACE_MASK: i64 = 306;
/// How long after the last contact with a quorum a member reports `NoContact`, although the member
/// still has its role. Contact is renewed several times a second.
const CONTACT_AGE_MAX: Duration = Duration::from_secs(2);

pub struct Status {
    pub pipeline: Arc<Pipeline>,
    pub context: Arc<Context>,
    pub connections: Arc<Connections>,
    pub memory: MemoryMonitor,
    pub large_nodes: LargeNodeScan,
    /// The configuration as of the start.
    pub(crate) config: Config,
    /// The settings in force. `None` until the first reload.
    pub reloaded_source: Mutex<Option<ConfigSource>>,
    pub pending_settings: Mutex<PendingSettings>,
    /// `None` on a standalone server.
    pub member: Option<Arc<QuorumPeer>>,
    pub(crate) log: LogHandle,
    pub(crate) backup: Arc<Backup>,
    pub(crate) pools: Arc<Pools>,
    pub(crate) recent_requests: RecentRequests,
    pub(crate) trace_mask: AtomicI64,
    /// The tree's digest mismatches that are already counted in the metric.
    mismatches: AtomicU64,
    /// The dashboard's URL, if enabled.
    pub dashboard: OnceLock<String>,
    pub(crate) self_check: OnceLock<Arc<SelfCheckState>>,
    pub(crate) report_relay: OnceLock<ReportRelay>,
    /// Tells this process from another with the same server id.
    pub(crate) instance: u64,
    /// Set once the server has been told to stop.
    pub is_stopping: AtomicBool,
}

impl Status {
    pub fn new(
        config: &Config,
        backup: Backup,
        member: Option<Arc<QuorumPeer>>,
        log: LogHandle,
    ) -> Status {
        let pipeline = backup.pipeline.clone();
        let context = pipeline.context().clone();
        Status {
            pools: Arc::new(Pools::new(context.settings.memory.output.clone())),
            memory: MemoryMonitor::new(&pipeline),
            large_nodes: LargeNodeScan::new(),
            connections: pipeline.connections().clone(),
            context,
            pipeline,
            config: config.clone(),
            reloaded_source: Mutex::default(),
            pending_settings: Mutex::default(),
            member,
            log,
            backup: Arc::new(backup),
            recent_requests: RecentRequests::default(),
            trace_mask: AtomicI64::new(TRACE_MASK),
            mismatches: AtomicU64::new(0),
            dashboard: OnceLock::new(),
            self_check: OnceLock::new(),
            report_relay: OnceLock::new(),
            instance: UNIX_EPOCH.elapsed().map_or(0, |t| t.subsec_nanos().into()),
            is_stopping: AtomicBool::new(false),
        }
    }

    pub(crate) fn source_in_force(&self) -> ConfigSource {
        let reloaded = self.reloaded_source.lock();
        reloaded.as_ref().unwrap_or(&self.config.source).clone()
    }

    /// Returns the role in which the server serves. `None` while the server has no leader,
    /// synchronises or shuts down.
    pub fn role(&self) -> Option<ReportedRole> {
        match self.peer() {
            Some(peer) => peer.role.filter(|_| peer.is_serving),
            None if self.member.is_some() => Some(ReportedRole::ReadOnly),
            None => Some(ReportedRole::Standalone),
        }
    }

    /// Returns this member's position in the ensemble. `None` on a standalone server, and also in
    /// read-only mode, in which Java shows nothing of the ensemble.
    pub(crate) fn peer(&self) -> Option<Position> {
        let member = self.member.as_ref()?;
        (self.context.role() != PipelineRole::ReadOnly).then(|| member.position())
    }

    /// Why the server is not serving clients.
    pub fn outage(&self) -> Option<String> {
        match self.context.role() {
            _ if self.context.serves_clients() => None,
            PipelineRole::Leading => {
                Some("the server leads, and leaves clients to the other members".to_owned())
            }
            _ => match self.member.as_ref()?.outage() {
                Some(outage) => Some(outage.text),
                None => (self.context.alarms.is_raised(AlarmKind::TreesDiffer))
                    .then(|| "the server's tree differs from that of the other members".to_owned()),
            },
        }
    }

    /// Reads the figures of `srvr`. `role` is what the caller has seen, so that one response does
    /// not mix two roles.
    pub(crate) fn summary(&self, role: Option<ReportedRole>) -> Summary {
        let tree = self.context.tree.read();
        let zxid = tree.last_zxid();
        let nodes = tree.node_count() as u64 + 1;
        drop(tree);

        Summary {
            version: Some(base::version::FULL.to_owned()),
            role,
            zxid,
            nodes,
            connections: self.connections.count() as u64,
            outstanding: self.connections.limits.admission.requests() as u64,
            received: self.context.stats.received.get(),
            long_nodes: self.large_nodes.found().count as u64,
        }
    }

    /// Describes this server, except for the history and the dashboard's URL, which only a status
    /// query gets.
    pub(crate) fn report(&self) -> Report {
        let position = self.member.as_ref().map(|member| member.position());
        let role = self.role();
        let mut report = Report::from(self.summary(role));
        report.state = self.state(role, position.as_ref());

        // Without Java's second root.
        report.nodes = report.nodes.map(|nodes| nodes - 1);
        let connections = self.connections.all();
        let clients = connections.iter().filter_map(|client| client.session());
        report.clients = Some(clients.count() as u64);

        let memory = &self.memory.sample().tree;
        let [has_plain, has_secure] = self.client_ports().map(|port| port >= 0);
        let (disk_free_bytes, disk_total_bytes) = self.disk_space().unzip();
        let pending_settings = self.pending_settings.lock().clone();
        report.process = ProcessReport {
            pending_settings,
            instance: Some(self.instance),
            disk_free_bytes,
            disk_total_bytes,
            log_wait: Millis(self.pipeline.log_busy_for()),
            write_us: self.context.stats.recent_writes.means_us(),
            fsync_us: self.context.stats.recent_syncs.means_us(),
            is_drained: self.connections.drain.is_on(),
            outage: self.outage(),
            memory_used_bytes: Some(memory.used() as u64),
            memory_limit_bytes: Some(memory.limit() as u64),
            alarms: self.alarms(),
            is_tls_only: has_secure.then_some(!has_plain),
            has_unified_member_ports: self.member.is_some()
                && self
                    .config
                    .quorum_tls
                    .as_ref()
                    .is_some_and(|tls| tls.unified),
            dashboard: None,
            session_keys: Some(KeyFingerprints::of(&self.context.settings.session_keys)),
        };

        if let Some((member, position)) = self.member.as_ref().zip(position) {
            report.role = position.role;
            report.leader = position.leader;
            report.snapshot_nodes = position.snapshot_nodes.map(|nodes| nodes as u64);

            let addresses = member.client_addresses().into_iter();
            let addresses = addresses.map(|(id, at)| Announced {
                id,
                plain: at.plain,
                secure: at.secure,
            });
            let absences = member.absences().into_iter();
            report.epoch = position.epoch;

            report.member = MemberReport {
                id: self.member_id(),
                absences: absences.map(|(id, age)| (id, Millis(age))).collect(),
                ensemble: position.ensemble,
                reconfig_enabled: Some(position.is_reconfig_enabled),
                membership: Some(position.membership),
                client_addresses: addresses.collect(),
                history: None,
                self_check: self.self_check.get().map(|own| own.report(self, member)),
            };
        }

        report
    }

    /// Derives the state for the report. Stopping takes precedence over all else, and a lost
    /// contact with the quorum over a drain.
    fn state(&self, role: Option<ReportedRole>, position: Option<&Position>) -> ServerState {
        let contact_age = position.and_then(|position| position.contact_age);
        let serves_clients = self.context.serves_clients();

        match role {
            _ if self.is_stopping.load(Ordering::Relaxed) => ServerState::Stopping,
            Some(ReportedRole::ReadOnly) => ServerState::ReadOnly,
            None if position.is_some_and(|position| position.role.is_none()) => {
                ServerState::Looking
            }
            None => ServerState::Syncing,
            // The pipeline takes up a role a moment after the state machine.
            Some(ReportedRole::Follower | ReportedRole::Observer) if !serves_clients => {
                ServerState::Syncing
            }
            Some(_) if contact_age.is_some_and(|age| age > CONTACT_AGE_MAX) => {
                ServerState::NoContact
            }
            Some(_) if self.connections.drain.is_on() => ServerState::Drained,
            Some(_) => ServerState::Serving,
        }
    }

    /// Lists the alarms, with the descriptions that a stranger may see.
    pub(crate) fn alarms(&self) -> Vec<Alarm> {
        let alarms = self.context.alarms.list().into_iter().map(|alarm| Alarm {
            since: alarm.since.to_string(),
            text: alarm.describe(|path| is_public(&self.context, path)),
            name: alarm.kind.to_string(),
            severity: alarm.kind.severity().to_string(),
        });
        alarms.collect()
    }

    /// The metrics, brought up to date for a reader.
    pub(crate) fn metrics(&self) -> &Metrics {
        let metrics = &self.context.stats.metrics;
        let tree = self.context.tree.read();
        let seen = tree.digest().map_or(0, |digest| digest.mismatches());
        let counted = self.mismatches.swap(seen, Ordering::Relaxed);
        // The count restarts at zero when the tree is replaced.
        let new = seen.checked_sub(counted).unwrap_or(seen);
        metrics.digest_mismatches_count.add(new);
        metrics
    }

    /// Returns this server's id, or 0 on a standalone server.
    pub(crate) fn server_id(&self) -> ServerId {
        self.member_id().unwrap_or_default()
    }

    /// Returns this member's id, or `None` for a standalone server.
    pub(crate) fn member_id(&self) -> Option<ServerId> {
        self.member.as_ref().and(self.config.server_id)
    }

    /// The plaintext and TLS client ports; -1 for none.
    pub(crate) fn client_ports(&self) -> [i32; 2] {
        self.listen_addresses()
            .map(|at| at.map_or(-1, |at| at.port.into()))
    }

    /// The plaintext and TLS client addresses. A reconfiguration may have changed them.
    fn listen_addresses(&self) -> [Option<ListenAddress>; 2] {
        let Status { config, member, .. } = self;
        let configured = [&config.client_address, &config.secure_client_address];
        let current = member.as_ref().and_then(|member| member.listen_addresses());
        current.unwrap_or_else(|| configured.map(Clone::clone))
    }

    /// The free and the total bytes of the disk that has the least free space.
    pub(crate) fn disk_space(&self) -> Option<(u64, u64)> {
        self.directories()
            .into_iter()
            .filter_map(|dir| disk_space(&dir.join(storage::java::VERSION_DIR)))
            .min()
    }

    fn directories(&self) -> [&Path; 2] {
        [&self.config.data_dir, &self.config.data_log_dir]
    }

    /// The data directory and the log directory, with Java's subdirectory, which tools expect.
    pub(crate) fn directory_names(&self) -> [String; 2] {
        self.directories().map(|dir| {
            let dir = std::path::absolute(dir).unwrap_or_else(|_| dir.to_owned());
            dir.join("version-2").display().to_string()
        })
    }

    pub(crate) fn directory_sizes(&self) -> [u64; 2] {
        self.directories().map(size_of_dir)
    }

    /// The last, the smallest and the largest proposal. Only on a leader.
    pub(crate) fn proposal_sizes(&self) -> Option<[i64; 3]> {
        let sizes = &self.context.stats.proposal_bytes;
        (self.context.role() == PipelineRole::Leading).then(|| sizes.last_min_max())
    }

    /// Recorded digests of the tree: zxid and digest, oldest first.
    pub(crate) fn digests(&self) -> Vec<(Zxid, u64)> {
        let tree = self.context.tree.read();
        tree.digest().map_or(Vec::new(), |d| d.records().collect())
    }

    pub(crate) fn reset_connections(&self) {
        for client in self.connections.all() {
            client.stats.reset();
        }
    }

    pub(crate) fn reset_server(&self) {
        self.context.stats.reset();
        // Scrapers expect counters to be monotonic.
        if self.config.metrics.provider != MetricsProvider::Prometheus {
            self.context.stats.metrics.reset();
        }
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

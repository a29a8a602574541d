//! Reads zoo.cfg and its companion files into a validated [`Config`]. A server runs on the `Config`
//! of its start, which is passed down as an argument. Only its [`Reloadable`] part changes
//! afterwards (`reload`).
//!
//! Text becomes entries (`properties`), entries become settings with an origin (`settings`, using
//! the table in `keys`), and settings become a `Config` (`build`). Only `load`, `dynamic` and
//! `service` touch files; nothing here logs, reads the environment or resolves host names.
//! Corresponds to Java's `QuorumPeerConfig`, `ServerConfig` and the system properties that Java
//! classes read directly.

#![forbid(unsafe_code)]

mod build;
mod diagnostics;
pub mod dynamic;
mod finding;
mod keys;
mod load;
mod membership;
pub mod properties;
mod purpose;
mod redact;
mod reload;
pub mod report;
mod restart;
mod sasl;
mod service;
mod settings;
mod system_properties;
mod tls;
pub mod values;

use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use base::address_family::PreferredFamily;
use base::ids::ServerId;
pub use diagnostics::{ConfigError, Invalid};
pub use finding::{Finding, Impact};
pub use load::{SourceFile, Sources};
pub use membership::is_membership_key;
pub use proto::membership::{ListenAddress, Membership, PeerAddress, Role, ServerLine};
pub use purpose::Purpose;
pub use reload::{Reloadable, SettingChange};
pub use sasl::{Kerberos, QuorumSasl, Sasl};
pub use service::ServiceFlags;
pub use settings::{UnusedKey, check_key};
pub use system_properties::{SystemProperties, split_flags};
pub use tls::{
    CIPHER_SUITES, ClientAuth, ClientTls, QuorumTls, StoreFormat, Tls, TlsProtocols, TlsStore,
};

/// A configuration, and findings for the operator.
pub type Loaded = (Config, Vec<Finding>);

/// All settings, validated and typed. A limit of 0 means "no limit" wherever it does in Java;
/// settings that Java disables with -1, and durations that it disables with 0, are `None`.
#[derive(Debug, Clone)]
pub struct Config {
    pub source: ConfigSource,
    /// A running server has the values in force in its `Context`.
    pub reloadable: Reloadable,

    /// As configured, so possibly relative.
    pub data_dir: PathBuf,
    pub data_log_dir: PathBuf,
    /// Create missing directories below the two above.
    pub data_dir_autocreate: bool,
    /// Treat a member with an empty data directory as new, not as having lost its data.
    pub db_autocreate: bool,
    /// A member checks ACLs locally before forwarding a request to the leader.
    pub eager_acl_check: bool,
    /// Enables the extensions of ClickHouse Keeper.
    pub clickhouse_extensions: bool,
    /// The total of the memory budget. `None`: the cgroup's limit, or the machine's memory.
    pub memory_limit_bytes: Option<u64>,

    /// The plaintext port, if any.
    pub client_address: Option<ListenAddress>,
    pub secure_client_address: Option<ListenAddress>,
    pub preferred_family: PreferredFamily,
    /// listen(2)'s argument; `None`: the platform's default (Java: 50, `conf` prints -1).
    pub listen_backlog: Option<u32>,
    pub client_tcp_keepalive: bool,

    pub tick: Duration,
    pub session_timeout_min: Duration,
    pub session_timeout_max: Duration,
    /// A connection that sends no connect request is closed after this long.
    pub sessionless_timeout: Duration,
    /// The number of threads that serve clients. `None`: the server chooses.
    pub client_threads: Option<usize>,
    /// The least number that the server may choose.
    pub client_threads_min: usize,
    /// The number of in-flight requests at which the server stops reading from sockets.
    pub global_outstanding_limit: u32,
    /// `jute.maxbuffer`: the longest frame accepted from a client.
    pub frame_bytes_max: u32,
    /// Added to `frame_bytes_max` for data that the server itself adds: see
    /// [`Config::field_bytes_max`].
    pub frame_bytes_extra: u32,

    pub force_sync: bool,
    pub group_commit: GroupCommitSettings,
    pub fsync_warning_threshold: Duration,
    /// `autopurge.purgeInterval`: how long older snapshots and logs are kept, while there is disk
    /// space; `None`: forever.
    pub log_retention: Option<Duration>,
    /// The number of transactions that a log purge retains, for learners that lag only slightly.
    pub retained_txns_min: u32,
    pub files: Files,
    /// Whether transactions and checkpoints have a digest of the tree.
    pub tree_digest_enabled: bool,
    /// Whether closeSession transactions list the session's ephemerals.
    pub close_session_txn_enabled: bool,

    pub skip_acl: bool,
    pub auth: Auth,
    pub sasl: Sasl,

    pub extended_types_enabled: bool,
    pub container: Container,
    /// `None`: disabled.
    pub request_throttle: Option<RequestThrottleSettings>,
    /// `None`: disabled.
    pub connection_throttle: Option<ConnectionThrottleSettings>,
    pub large_request: LargeRequestSettings,
    pub multi_read: MultiRead,

    /// Adds `isro` to the whitelist, and lets a partitioned server serve read-only clients.
    pub read_only_mode: bool,
    /// Sessions start as local sessions. Never on a standalone server, which does not replicate
    /// sessions anyway.
    pub local_sessions: bool,
    pub reconfig_enabled: bool,
    pub standalone_enabled: bool,
    /// From `myid`.
    pub server_id: Option<ServerId>,
    pub membership: Membership,
    /// If `membership` omits this server: the server's line from the last configuration that had
    /// one.
    pub unlisted: Option<ServerLine>,
    /// The membership that was proposed when the server stopped. The proposal may have been
    /// committed since, so it counts if its version is higher.
    pub last_seen: Option<Membership>,
    pub ensemble: Ensemble,

    /// `None`: client connections are plaintext only.
    pub client_tls: Option<ClientTls>,
    /// `None`: quorum connections are plaintext only.
    pub quorum_tls: Option<QuorumTls>,

    pub admin: Admin,
    pub metrics: Metrics,
    pub audit_enabled: bool,
}

/// The source of a configuration.
#[derive(Clone, Default)]
pub struct ConfigSource {
    /// `None`: started with positional arguments, or without arguments.
    pub path: Option<PathBuf>,
    /// The complete text of the file, for the admin command `initial_configuration`.
    pub text: String,
    /// The settings that would be system properties in Java, for the admin command
    /// `system_properties`. Passwords are hidden.
    pub properties: Vec<(String, String)>,
    pub dynamic_files: dynamic::FoundFiles,
    settings: settings::Settings,
}

impl ConfigSource {
    /// The file's text with passwords redacted.
    pub fn redacted_text(&self) -> String {
        redact::text(&self.text)
    }

    /// The settings that come from files, as the text of a zoo.cfg with passwords redacted.
    pub fn redacted_settings(&self) -> String {
        redact::file_settings(&self.settings)
    }

    /// The reloadable settings that are set, with passwords and users redacted.
    pub fn reloadable_settings(&self) -> Vec<(&str, &str)> {
        redact::reloadable(&self.settings)
    }
}

impl fmt::Debug for ConfigSource {
    /// Omits the text and the settings, which contain passwords.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ConfigSource")
            .field("path", &self.path)
            .finish_non_exhaustive()
    }
}

#[derive(Debug, Clone)]
pub struct Auth {
    /// Whether the scheme `digest` is available.
    pub digest_enabled: bool,
    /// The hash algorithm for digest ids, by its Java name.
    pub digest_algorithm: String,
    /// Values of `authProvider.*`: names of Java classes that this server has an equivalent for.
    pub provider_classes: Vec<String>,
    /// `ensembleAuthName`, as configured: comma-separated names.
    pub ensemble_names: Option<String>,
    /// ACL entries with this id match every SASL-authenticated user.
    pub let_any_sasl_user_do: Option<String>,
    pub allow_sasl_failed_clients: bool,
    pub session_keys: SessionKeyFiles,
}

/// The files with the secrets for session passwords. `None` stands for ZooKeeper's passwords, which
/// need no secret.
#[derive(Debug, Clone)]
pub struct SessionKeyFiles {
    pub issue: Option<PathBuf>,
    /// Accepted besides `issue`, and by default the same.
    pub accept: Option<PathBuf>,
}

impl SessionKeyFiles {
    /// The value of such a setting, for messages. A value that is as long as a key, and does not
    /// look like a path, may be the key itself. A Base64 key can begin with a slash, so a value
    /// that may be Base64 is hidden too.
    pub fn redacted(value: &str) -> &str {
        const KEY_BYTES_MIN: usize = 32;
        // Two in five characters of a random key are capital letters. A path has few.
        const CAPITALS_MIN: usize = 5;

        let is_base64_char = |c: char| c.is_ascii_alphanumeric() || matches!(c, '+' | '/');
        let capitals = value.matches(char::is_uppercase).count();
        let is_base64 =
            value.ends_with('=') || (value.chars().all(is_base64_char) && capitals >= CAPITALS_MIN);

        let is_path = value.starts_with(['/', '.']) && !is_base64;
        if value.len() < KEY_BYTES_MIN || is_path {
            value
        } else {
            "(hidden)"
        }
    }
}

#[derive(Debug, Clone)]
pub struct Container {
    pub check_interval: Duration,
    /// 0: containers are never removed.
    pub deletions_per_minute_max: u32,
    /// `None`: a container that never had a child is not deleted.
    pub never_used_max: Option<Duration>,
}

/// How long a group of transactions may wait for more before it is written.
#[derive(Debug, Clone, Copy)]
pub struct GroupCommitSettings {
    /// `None`: no wait.
    pub flush_delay: Option<Duration>,
    /// The wait ends early if no transaction arrives for this long.
    pub write_queue_poll: Duration,
    /// The wait also ends at this many transactions.
    pub batch_max: usize,
}

#[derive(Debug, Clone, Copy)]
pub struct RequestThrottleSettings {
    pub requests_max: usize,
    /// How often a waiting request is rechecked.
    pub stall: Duration,
    pub drop_stale: bool,
    /// A request is stale if its client has disconnected.
    pub stale_connection_check: bool,
    /// A request is stale if it has waited longer than the session timeout.
    pub stale_latency_check: bool,
    /// A request that has waited longer than this fails with THROTTLEDOP when it reaches the front.
    pub op_wait: Option<Duration>,
}

/// A token bucket. Token counts are in units of the cheapest kind of session.
#[derive(Debug, Clone, Copy)]
pub struct ConnectionThrottleSettings {
    pub tokens_max: i64,
    pub fill_interval: Duration,
    pub fill_tokens: i64,
    /// Time between adjustments of the drop probability. `None`: the probability stays 0.
    pub freeze: Option<Duration>,
    pub drop_increase: f64,
    pub drop_decrease: f64,
    /// The drop probability decreases while at most this fraction of the tokens is missing.
    pub decrease_ratio: f64,
    pub new_session_tokens: i64,
    pub renewed_session_tokens: i64,
}

#[derive(Debug, Clone, Copy)]
pub struct LargeRequestSettings {
    /// Longer requests count as large; `usize::MAX`: none does.
    pub threshold_bytes: usize,
    /// Limit on the total size of in-flight large requests. A request that exceeds the limit closes
    /// its connection.
    pub in_flight_bytes_max: usize,
}

/// `multiRead.*`; 0: no limit.
#[derive(Debug, Clone)]
pub struct MultiRead {
    pub ops_max: u32,
    pub response_bytes_max: u64,
}

/// Settings that only members of an ensemble use.
#[derive(Debug, Clone)]
pub struct Ensemble {
    pub init_limit_ticks: u32,
    pub sync_limit_ticks: u32,
    /// `election.failureTimeoutMs`: after this long without a response, a Ferrokeeper member counts
    /// as failed.
    pub failure_timeout: Duration,
    /// `earlyCommits`: a follower that forms a quorum with the leader commits after its own fsync.
    pub early_commits: bool,
    /// The zxid counter at which an epoch ends. Where `testingonly.initialZxid` makes Java's epochs
    /// begin later, ours end that much earlier, because the log allows no gap.
    pub counter_end: u32,
    /// `election.seamless`. If false, an election closes all client connections and only
    /// `syncLimit` detects a silent member, as in ZooKeeper.
    pub seamless_elections: bool,
    /// `connectToLearnerMasterLimit`, or else `initLimit`.
    pub connect_limit: Duration,
    pub role: Role,
    pub listen_on_all_addresses: bool,
    pub leader_serves: bool,
    pub local_sessions_upgrading_enabled: bool,
    /// The port on which followers serve observers; `None`: observers connect to the leader.
    pub observer_master_port: Option<u16>,
    pub dynamic_config_file: Option<PathBuf>,
    /// Always sync learners with a snapshot, even if a diff would do.
    pub always_snapshot: bool,
    /// Limits on concurrent snapshot syncs and diff syncs. An observer over the limit has to
    /// reconnect later.
    pub snapshot_syncs_max: u32,
    pub diff_syncs_max: u32,
    /// A leader that has waited longer than this for epochs gives up when one of its voters starts
    /// looking again; `None`: the leader keeps waiting.
    pub epoch_wait_max: Option<Duration>,
    /// Observers wait for the log to reach the disk, as voters must.
    pub observer_sync_enabled: bool,
    /// Acknowledgement latency is sampled for one in this many proposals; zero or negative: never.
    pub ack_logging_frequency: i32,
    /// Whether a server may have several addresses. If so, all of them are sent to other servers.
    pub multiple_addresses: bool,
    /// How long to wait for the first of several addresses to respond; `None`: the addresses are
    /// tried in sequence.
    pub reachability_check: Option<Duration>,
    pub election: ElectionPort,
    /// The delay between attempts to connect to a leader, which may not be listening yet.
    pub leader_connect_retry: Duration,
    /// Upper bounds on the random delays before an observer looks for a leader again.
    pub observer_reconnect_max: Duration,
    pub observer_election_max: Duration,
}

/// Settings for election connections.
#[derive(Debug, Clone)]
pub struct ElectionPort {
    pub connect_timeout: Duration,
    /// How long a new connection may take to send its server id.
    pub handshake_timeout: Duration,
    pub tcp_keepalive: bool,
    /// The number of bind attempts, one per second; 0: no limit.
    pub bind_attempts_max: u32,
    /// An unanswered vote is resent after the minimum interval, then with backoff up to the
    /// maximum.
    pub notification_min: Duration,
    pub notification_max: Duration,
}

/// The snapshots and logs in `version-2`. A limit is `None` if unset or disabled.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Files {
    /// `autopurge.snapRetainCount`
    pub retained_snapshots: usize,
    /// `snapCount`
    pub snapshot_txns: Option<u64>,
    /// `snapSizeLimitInKb`
    pub snapshot_log_bytes: Option<u64>,
    /// `txnLogSizeLimitInKb`
    pub log_file_bytes: Option<u64>,
    /// `snapshot.trust.empty`
    pub trusts_missing_snapshot: bool,
    /// `snapshot.atStop`
    pub snapshot_at_stop: bool,
}

#[derive(Debug, Clone)]
pub struct Admin {
    pub enabled: bool,
    /// Whether `admin.enableServer` is set.
    pub is_explicit: bool,
    pub address: ListenAddress,
    pub is_address_explicit: bool,
    /// Begins with a slash and ends without one.
    pub command_url: String,
    pub idle_timeout: Duration,
    /// Whether plaintext is accepted, with or without TLS on the same port.
    pub accepts_plaintext: bool,
    /// `None`: plaintext only.
    pub tls: Option<Tls>,
    /// Decides whether a client certificate identifies a user. `None`: no certificate is requested.
    pub users: Option<Tls>,
    pub snapshot_enabled: bool,
    pub restore_enabled: bool,
    /// Host names that requests may use in addition to this server's known names.
    pub allowed_hosts: Vec<String>,
    /// At most one snapshot and one restore are allowed per interval.
    pub rate_interval: Duration,
    /// Take the client address from the `X-Forwarded-For` header.
    pub trusts_forwarded_for: bool,
}

#[derive(Debug, Clone)]
pub struct Metrics {
    pub provider: MetricsProvider,
    pub address: ListenAddress,
    /// `None` without `metricsProvider.httpsPort`.
    pub tls: Option<Tls>,
    pub accepts_plaintext: bool,
    /// `metricsProvider.exportJvmInfo`
    pub exports_process_metrics: bool,
    /// `metricsProvider.totalSuffix`
    pub has_totals: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MetricsProvider {
    Default,
    Null,
    Prometheus,
}

/// A password, which is never printed.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret(String);

impl Secret {
    pub fn new(text: String) -> Self {
        Secret(text)
    }

    pub fn reveal(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret(..)")
    }
}

/// Java's positional arguments.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Positional {
    /// 0: any free port.
    pub port: u16,
    pub data_dir: String,
    pub tick: Option<Duration>,
    /// `None` or 0: no limit. The default of 60 applies only to configuration files.
    pub connections_per_ip_max: Option<u32>,
}

impl Config {
    /// The longest string or buffer that members read from each other and from their logs (Java:
    /// `BinaryInputArchive.checkLength`).
    pub fn field_bytes_max(&self) -> usize {
        const EXTRA_MIN: u32 = 1024;
        let extra = self.frame_bytes_extra.max(EXTRA_MIN);
        let all = self.frame_bytes_max.saturating_add(extra);
        all.min(i32::MAX as u32) as usize
    }

    pub fn init_limit(&self) -> Duration {
        self.tick * self.ensemble.init_limit_ticks
    }

    pub fn sync_limit(&self) -> Duration {
        self.tick * self.ensemble.sync_limit_ticks
    }

    /// The id, unless the server is standalone.
    pub fn member_id(&self) -> Option<ServerId> {
        self.server_id.filter(|_| self.is_distributed())
    }

    /// Whether this server is a member of an ensemble.
    pub fn is_distributed(&self) -> bool {
        self.membership.is_distributed(self.standalone_enabled) || self.unlisted.is_some()
    }

    /// Whether the start fails if the AdminServer's port cannot be opened.
    pub fn requires_admin_server(&self) -> bool {
        self.admin.is_explicit && !self.is_distributed()
    }

    /// Whether the quorum and election ports refuse a peer that has neither a SASL login nor a
    /// certificate.
    pub fn authenticates_members(&self) -> bool {
        let needs_login = |sasl: &QuorumSasl| sasl.server_requires;
        let needs_certificate =
            |port: &QuorumTls| !port.unified && port.tls.client_auth == ClientAuth::Need;
        self.sasl.members.as_ref().is_some_and(needs_login)
            || self.quorum_tls.as_ref().is_some_and(needs_certificate)
    }

    /// This server's line, from the current membership or saved from an earlier one.
    pub fn own_line(&self) -> Option<&ServerLine> {
        let id = self.server_id?;
        let listed = self.membership.servers.get(&id);
        listed.or(self.unlisted.as_ref())
    }

    /// Whether clients can connect only with TLS.
    pub fn has_only_tls_port(&self) -> bool {
        self.client_address.is_none() && self.secure_client_address.is_some()
    }

    /// All client listen addresses.
    pub fn client_listeners(&self) -> Vec<ClientListener> {
        let listener = |address: &Option<ListenAddress>, is_secure| {
            let address = address.clone()?;
            Some(ClientListener { address, is_secure })
        };
        let plain = listener(&self.client_address, false);
        let secure = listener(&self.secure_client_address, true);
        plain.into_iter().chain(secure).collect()
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClientListener {
    pub address: ListenAddress,
    pub is_secure: bool,
}

#[cfg(test)]
mod tests;

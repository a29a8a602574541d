//! The settings for request processing, derived from the configuration.

use std::sync::Arc;
use std::time::Duration;

use base::atomics::{AtomicU64, Ordering};
use base::ids::ServerId;
use base::locks::Mutex;
use base::memory::MemoryBudget;
use config::{
    Config, ConnectionThrottleSettings, GroupCommitSettings, LargeRequestSettings, Reloadable,
    RequestThrottleSettings,
};
use datatree::auth::{AuthConfigError, AuthSettings, Providers, SuperUsers};
use datatree::ops::Rules;
use datatree::ops::keeper::Extensions;
use datatree::ops::read::MultiReadLimits;
use datatree::session::password::SessionKeys;

/// How long a handshake waits for an election. That suffices beside Java members too, which take
/// 200 ms longer.
const HANDSHAKE_WAIT: Duration = Duration::from_secs(1);

/// The settings that affect request processing.
#[derive(Debug)]
pub struct Settings {
    /// Top byte of the session ids that this server generates. Unique within an ensemble.
    pub session_id_byte: u8,
    pub session_keys: SessionKeys,
    pub tick: Duration,
    pub session_timeout_min: Duration,
    pub session_timeout_max: Duration,
    /// `jute.maxbuffer`.
    pub frame_bytes_max: usize,
    /// `globalOutstandingLimit`.
    pub outstanding_max: usize,
    pub live: LiveSettings,

    pub group_commit: GroupCommitSettings,
    pub large_request: LargeRequestSettings,
    /// `None`: disabled.
    pub request_throttle: Option<RequestThrottleSettings>,
    /// `None`: disabled.
    pub connection_throttle: Option<ConnectionThrottleSettings>,
    /// New sessions are local sessions, known only to this server.
    pub local_sessions: bool,
    /// A local session that creates an ephemeral is upgraded to a global session.
    pub local_session_upgrades: bool,
    /// `audit.enable`.
    pub audit: bool,
    /// `leaderServes`.
    pub leader_serves: bool,
    /// `election.seamless`, on a member.
    pub seamless_elections: bool,
    /// The zxid counter at which a leader's epoch ends.
    pub counter_end: u32,
    /// `enableEagerACLCheck`.
    pub eager_acl_check: bool,
    /// The longest wait of a handshake, and for how long after the loss of a leader handshakes wait
    /// at all.
    pub handshake_wait: Duration,
    /// Shared by all parts of this server.
    pub memory: MemoryBudget,
}

/// The reloadable settings that are in force.
#[derive(Debug, Default)]
pub struct LiveSettings {
    all: Mutex<Arc<Reloadable>>,
    /// A copy that requests read without the lock.
    slow_threshold_ms: AtomicU64,
}

impl LiveSettings {
    pub fn new(settings: &Reloadable) -> LiveSettings {
        let live = LiveSettings::default();
        live.set(settings);
        live
    }

    /// Returns the settings in force. Takes a lock, so this is for new connections and for
    /// commands, and not for requests.
    pub fn get(&self) -> Arc<Reloadable> {
        self.all.lock().clone()
    }

    /// `slowRequest.thresholdMs`.
    #[inline]
    pub fn slow_threshold(&self) -> Duration {
        Duration::from_millis(self.slow_threshold_ms.load(Ordering::Relaxed))
    }

    pub(crate) fn set(&self, settings: &Reloadable) {
        *self.all.lock() = Arc::new(settings.clone());
        let threshold = settings.slow_request_threshold.as_millis() as u64;
        self.slow_threshold_ms.store(threshold, Ordering::Relaxed);
    }
}

/// The rules by which operations are validated. Fails if the authentication settings are invalid.
pub fn rules(config: &Config) -> Result<Rules, AuthConfigError> {
    let auth = &config.auth;
    let settings = AuthSettings {
        skip_acl: config.skip_acl,
        digest_enabled: auth.digest_enabled,
        digest_algorithm: auth.digest_algorithm.clone(),
        provider_classes: auth.provider_classes.clone(),
        ensemble_names: auth.ensemble_names.clone(),
        let_any_sasl_user_do: auth.let_any_sasl_user_do.clone(),
    };

    let providers = Providers::new(settings)?;
    providers.set_super_users(super_users(&config.reloadable));
    if !config.reloadable.enforced_schemes.is_empty() {
        providers.check_enforced_schemes(&config.reloadable.enforced_schemes)?;
    }

    Ok(Rules {
        providers,
        extended_types: config.extended_types_enabled,
        enforce_quota: config.reloadable.enforce_quota.into(),
        close_session_lists_paths: config.close_session_txn_enabled,
        txn_bytes_max: config.field_bytes_max(),
        reconfig_enabled: config.reconfig_enabled,
        unused_container_age_max: config.container.never_used_max,
        quota_warnings: Default::default(),
        metrics: Default::default(),
        tree_limit: Default::default(),
        multi_read: MultiReadLimits {
            ops_max: config.multi_read.ops_max as usize,
            bytes_max: config.multi_read.response_bytes_max as usize,
        },
        extensions: Extensions::new(
            config.clickhouse_extensions,
            config.frame_bytes_max as usize,
        ),
    })
}

pub(crate) fn super_users(settings: &Reloadable) -> SuperUsers {
    let digest = settings.super_digest.as_ref();
    SuperUsers {
        digest: digest.map(|secret| secret.reveal().to_owned()),
        x509: settings.x509_super_user.clone(),
    }
}

/// Derives the settings from the configuration, without reading any further file. A server replaces
/// `session_keys` with those of its key files.
pub fn settings(config: &Config) -> Settings {
    Settings {
        session_id_byte: session_id_byte(config.member_id()),
        session_keys: SessionKeys::default(),
        tick: config.tick,
        session_timeout_min: config.session_timeout_min,
        session_timeout_max: config.session_timeout_max,
        frame_bytes_max: config.frame_bytes_max as usize,
        outstanding_max: config.global_outstanding_limit as usize,
        live: LiveSettings::new(&config.reloadable),

        group_commit: config.group_commit,
        large_request: config.large_request,
        request_throttle: config.request_throttle,
        connection_throttle: config.connection_throttle,
        local_sessions: config.local_sessions,
        local_session_upgrades: config.ensemble.local_sessions_upgrading_enabled,
        audit: config.audit_enabled,
        leader_serves: config.ensemble.leader_serves,
        seamless_elections: config.is_distributed() && config.ensemble.seamless_elections,
        counter_end: config.ensemble.counter_end,
        eager_acl_check: config.eager_acl_check,
        handshake_wait: HANDSHAKE_WAIT,
        memory: memory_budget(config),
    }
}

/// Creates the memory budget from the configured limit, or else from the available memory. The
/// budget is unlimited if neither is known.
fn memory_budget(config: &Config) -> MemoryBudget {
    let total = config
        .memory_limit_bytes
        .or_else(platform::memory::available_bytes);
    total.map_or_else(MemoryBudget::unlimited, |bytes| {
        MemoryBudget::new(bytes as usize)
    })
}

/// The top byte of session ids: the low byte of the server id, as in Java. A standalone server
/// ignores its id.
fn session_id_byte(member: Option<ServerId>) -> u8 {
    member.map_or(1, |id| id.0 as u8)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn session_id_byte_of_members_and_standalone() {
        for (member, byte) in [(None, 1), (Some(1), 1), (Some(2), 2), (Some(0x1fe), 0xfe)] {
            assert_eq!(session_id_byte(member.map(ServerId)), byte, "{member:?}");
        }
    }
}

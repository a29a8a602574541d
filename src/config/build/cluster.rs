//! The membership, and the ensemble-only settings.
//!
//! Corresponds to Java's `QuorumPeerConfig.setupQuorumPeerConfig`.

use std::path::PathBuf;

use base::ids::ServerId;

use super::{COUNT, INT, MILLISECONDS, POSITIVE, TICKS};
use crate::diagnostics::ConfigError;
use crate::settings::Reader;
use crate::{Config, ElectionPort, Ensemble, Membership, Role, membership, release};

/// Java's message, with which ours begins.
pub(crate) const MY_ID_IS_MISSING: &str = "myid file is missing";

pub(super) fn membership(version: i64, standalone_enabled: bool, r: &mut Reader<'_>) -> Membership {
    // Marks these keys as read, only for the test that every key is read.
    for family in ["server.", "group.", "weight."] {
        let _ = r.family(family);
    }
    // Java reads the system property in one place and the zoo.cfg key in another. Here either works.
    let multiple_addresses = r.boolean("multiAddress.enabled", false);
    let lines = release::membership_settings(r.settings);
    let mut membership = membership::read(lines, multiple_addresses, r.diagnostics);
    membership.version = version;
    let had_errors = release::membership_settings(r.settings).any(|(name, _)| {
        r.diagnostics
            .errors
            .iter()
            .any(|error| error.key.as_deref() == Some(name))
    });
    // Invalid lines were skipped, so further checks would only produce misleading errors.
    if !had_errors {
        membership::check(&membership, standalone_enabled, r.diagnostics);
    }
    membership
}

pub(super) fn ensemble(
    server_id: Option<i64>,
    membership: &Membership,
    is_distributed: bool,
    tick_ms: u32,
    r: &mut Reader<'_>,
) -> Ensemble {
    let init_limit_ticks = count_of("initLimit", is_distributed, r);
    let sync_limit_ticks = count_of("syncLimit", is_distributed, r);
    let connect_limit = count_of("connectToLearnerMasterLimit", is_distributed, r);
    if is_distributed {
        let data_dir = r
            .settings
            .get("dataDir")
            .map_or("dataDir", |dir| &dir.value);
        let no_id = format!(
            "{MY_ID_IS_MISSING}: write the N of this member's server.N line to {data_dir}/myid"
        );
        let missing = [
            (init_limit_ticks == 0, "initLimit is not set"),
            (sync_limit_ticks == 0, "syncLimit is not set"),
            (server_id.is_none(), &no_id),
        ];
        let missing = missing.into_iter().filter(|(is_missing, _)| *is_missing);
        r.diagnostics
            .errors
            .extend(missing.map(|(_, message)| ConfigError::general(message)));
    }
    Ensemble {
        init_limit_ticks,
        sync_limit_ticks,
        failure_timeout_ms: r.int("election.failureTimeoutMs", 500, POSITIVE, MILLISECONDS) as u32,
        seamless_elections: r.boolean("election.seamless", true),
        connect_to_leader_limit_ticks: Some(connect_limit).filter(|ticks| *ticks > 0),
        role: role(server_id, membership, r),
        listen_on_all_addresses: r.boolean("quorumListenOnAllIPs", false),
        leader_serves: !r.is_word("leaderServes", "no"),
        local_sessions_enabled: r.boolean("localSessionsEnabled", false),
        local_sessions_upgrading_enabled: r.boolean("localSessionsUpgradingEnabled", false),
        observer_master_port: observer_master_port(r),
        dynamic_config_file: r.nonempty("dynamicConfigFile").map(PathBuf::from),
        always_snapshot: r.boolean("forceSnapshotSync", false),
        snapshot_syncs_max: r.int("leader.maxConcurrentSnapSyncs", 10, POSITIVE, COUNT) as u32,
        diff_syncs_max: r.int("leader.maxConcurrentDiffSyncs", 100, POSITIVE, COUNT) as u32,
        epoch_wait_ms_max: epoch_wait_ms_max(r),
        observer_sync_enabled: r.boolean("syncEnabled", true),
        ack_logging_frequency: r.int("leader.ackLoggingFrequency", 1000, INT, COUNT) as i32,
        multiple_addresses: r.boolean("multiAddress.enabled", false),
        reachability_check_ms: reachability_check_ms(r),
        election: election_port(u64::from(tick_ms) * u64::from(sync_limit_ticks), r),
        leader_connect_retry_ms: milliseconds("leaderConnectDelayDuringRetryMs", 100, r),
        observer_reconnect_ms_max: milliseconds("observer.reconnectDelayMs", 0, r),
        observer_election_ms_max: milliseconds("observer.election.DelayMs", 200, r),
    }
}

/// `None` if unset. As in Java, zero or a negative number means unset.
fn observer_master_port(r: &mut Reader<'_>) -> Option<u16> {
    let port = r.int(
        "observerMasterPort",
        0,
        *INT.start()..=65535,
        "a port number",
    );
    u16::try_from(port).ok().filter(|port| *port > 0)
}

/// `None` if the setting is negative.
fn epoch_wait_ms_max(r: &mut Reader<'_>) -> Option<u32> {
    let ms = r.int("leader.maxTimeToWaitForEpoch", -1, INT, MILLISECONDS);
    u32::try_from(ms).ok()
}

fn reachability_check_ms(r: &mut Reader<'_>) -> Option<u32> {
    let is_enabled = r.boolean("multiAddress.reachabilityCheckEnabled", true);
    let name = "multiAddress.reachabilityCheckTimeoutMs";
    let ms = r.int(name, 1000, POSITIVE, MILLISECONDS) as u32;
    is_enabled.then_some(ms)
}

fn election_port(sync_limit_ms: u64, r: &mut Reader<'_>) -> ElectionPort {
    let handshake_ms = r.int("quorumCnxnTimeoutMs", -1, INT, MILLISECONDS);
    let notification_ms_min = r.int(
        "fastleader.minNotificationInterval",
        200,
        POSITIVE,
        MILLISECONDS,
    );
    let notification_ms_max = r.int(
        "fastleader.maxNotificationInterval",
        60_000,
        POSITIVE,
        MILLISECONDS,
    );
    ElectionPort {
        connect_timeout_ms: r.int("cnxTimeout", 5000, POSITIVE, MILLISECONDS) as u32,
        handshake_timeout_ms: u64::try_from(handshake_ms)
            .ok()
            .filter(|ms| *ms > 0)
            .unwrap_or(sync_limit_ms),
        tcp_keepalive: r.boolean("tcpKeepAlive", false),
        bind_attempts_max: r.int("electionPortBindRetry", 3, 0..=i64::from(i32::MAX), COUNT) as u32,
        notification_ms_min: notification_ms_min as u32,
        notification_ms_max: notification_ms_max.max(notification_ms_min) as u32,
    }
}

fn milliseconds(name: &str, default: i64, r: &mut Reader<'_>) -> u32 {
    r.int(name, default, 0..=i64::from(i32::MAX), MILLISECONDS) as u32
}

/// A standalone server does not use these limits, so it accepts any number that Java accepts.
fn count_of(name: &str, is_distributed: bool, r: &mut Reader<'_>) -> u32 {
    let least = if is_distributed { 0 } else { i32::MIN };
    let ticks = r.int(name, 0, least.into()..=i32::MAX.into(), TICKS);
    ticks.max(0) as u32
}

fn role(server_id: Option<i64>, membership: &Membership, r: &mut Reader<'_>) -> Role {
    let configured = match r.setting("peerType") {
        None => Role::Participant,
        Some(setting) => match setting.value.to_ascii_lowercase().as_str() {
            "participant" => Role::Participant,
            "observer" => Role::Observer,
            _ => {
                let message = format!(
                    "Unrecognised peertype: {}. Choose participant or observer",
                    setting.value
                );
                r.diagnostics.error(&setting.origin, "peerType", message);
                Role::Participant
            }
        },
    };
    let own = server_id.and_then(|id| membership.servers.get(&ServerId(id)));
    let listed = own.map_or(Role::Participant, |own| own.role);
    if listed != configured
        && let Some(setting) = r.settings.get("peerType")
    {
        let upper = |role: Role| role.to_string().to_uppercase();
        let text = format!(
            "Peer type from servers list ({}) doesn't match peerType ({}). Defaulting to servers list.",
            upper(listed),
            upper(configured)
        );
        r.diagnostics.warn(&setting.origin, text);
    }
    listed
}

/// A session id starts with the server id, and a TTL node's ephemeral owner starts with 255, so no server may have that
/// id.
pub(super) fn check_extended_server_ids(config: &Config, r: &mut Reader<'_>) {
    if config.extended_types_enabled
        && let Some(id) = config.server_id.filter(|id| *id > 254)
    {
        let message = format!(
            "server ids must be at most 254 with extendedTypesEnabled=true, this one is {id}"
        );
        r.diagnostics.errors.push(ConfigError::general(message));
    }
}

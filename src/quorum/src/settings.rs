//! Derives the settings of the driver, the state machine and the election port from the
//! configuration.

use std::sync::Arc;
use std::time::Duration;

use base::ids::ServerId;
use config::Config;
use net::election::ElectionNetConfig;
use net::peer_auth::PeerAuth;
use net::peer_stream::PeerSecurity;
use net::quorum::{Dialling, LinkLimits};
use proto::membership::change::MembershipLimits;
use zab::{Heartbeat, PeerConfig};

use crate::jitter::{fresh_identity, random_delay};

/// How long an election waits for better votes after it has a quorum.
const FINALIZE_WAIT: Duration = Duration::from_millis(200);

/// A learner that is missing more transactions than this gets a snapshot, which is faster.
const HISTORY_SENT_MAX: u64 = 100_000;

/// The shortest time without a leader before read-only mode begins. A successful election takes
/// less.
const READ_ONLY_GRACE_MIN: Duration = Duration::from_secs(2);

/// The driver's settings. The state machine has its own.
pub(crate) struct Settings {
    pub id: ServerId,
    pub listen_on_all_addresses: bool,
    /// How a learner connects to its leader.
    pub dialling: Dialling,
    /// Maximum random delay before an observer connects to a leader.
    pub observer_reconnect_max: Duration,
    /// How long either side of a connection may take to authenticate.
    pub handshake_limit: Duration,
    /// `syncLimit`
    pub sync_limit: Duration,
    /// How long a stopping leader waits for lagging followers.
    pub leaving_limit: Duration,
    /// `None`: members do not authenticate.
    pub auth: Option<Arc<PeerAuth>>,
    /// The port at which followers serve observers. `None`: observers connect to the leader.
    pub observer_master_port: Option<u16>,
    pub link_limits: LinkLimits,
    /// Restrictions on the reconfigurations that clients may request.
    pub change_limits: MembershipLimits,
    /// After this long without a leader, serve clients that allow read-only mode. `None`: never.
    pub read_only_after: Option<Duration>,
    /// `syncEnabled=false`: a serving observer does not wait for the disk, because nothing relies
    /// on an observer's log.
    pub observes_lazily: bool,
    pub ack_logging_frequency: i32,
    /// TLS at the quorum port.
    pub security: PeerSecurity,
}

impl Settings {
    pub(crate) fn new(
        config: &Config,
        id: ServerId,
        security: PeerSecurity,
        auth: Option<Arc<PeerAuth>>,
    ) -> Settings {
        let ensemble = &config.ensemble;
        Settings {
            id,
            listen_on_all_addresses: ensemble.listen_on_all_addresses,
            dialling: Dialling {
                limit: ensemble.connect_limit,
                pause: ensemble.leader_connect_retry,
                check: ensemble.reachability_check,
                family: config.preferred_family,
            },
            observer_reconnect_max: ensemble.observer_reconnect_max,
            link_limits: LinkLimits {
                packet_bytes_max: config.field_bytes_max(),
                snapshot_silence: config.init_limit(),
            },
            handshake_limit: config.init_limit(),
            sync_limit: config.sync_limit(),
            leaving_limit: config.tick / 2,
            auth,
            observer_master_port: ensemble.observer_master_port,
            change_limits: MembershipLimits {
                standalone_enabled: config.standalone_enabled,
                multiple_addresses: ensemble.multiple_addresses,
            },
            observes_lazily: !ensemble.observer_sync_enabled,
            ack_logging_frequency: ensemble.ack_logging_frequency,
            read_only_after: config
                .read_only_mode
                .then(|| READ_ONLY_GRACE_MIN.max(config.tick)),
            security,
        }
    }
}

/// The settings of the ZAB state machine.
pub(crate) fn peer_config(config: &Config, id: ServerId) -> PeerConfig {
    let ensemble = &config.ensemble;
    let heartbeat = Heartbeat::with_timeout(ensemble.failure_timeout);
    PeerConfig {
        id,
        tick: config.tick,
        init_limit: config.init_limit(),
        sync_limit: config.sync_limit(),
        connect_limit: ensemble.connect_limit,
        heartbeat: ensemble.seamless_elections.then_some(heartbeat),
        min_notification: ensemble.election.notification_min,
        max_notification: ensemble.election.notification_max,
        finalize_wait: FINALIZE_WAIT,
        observer_election_delay: random_delay(ensemble.observer_election_max),
        observer_dial_delay_max: ensemble.observer_reconnect_max,
        counter_end: ensemble.counter_end,
        reconfig_enabled: config.reconfig_enabled,
        serves_observers: ensemble.observer_master_port.is_some(),
        early_commits: ensemble.early_commits,
        fences_sessions: ensemble.seamless_elections,
        committed: config.membership.clone(),
        last_seen: config.last_seen.clone(),
        history_sent_max: HISTORY_SENT_MAX,
        always_snapshot: ensemble.always_snapshot,
        snapshot_syncs_max: u64::from(ensemble.snapshot_syncs_max),
        diff_syncs_max: u64::from(ensemble.diff_syncs_max),
        epoch_wait_max: ensemble.epoch_wait_max,
        fresh_identity: fresh_identity(),
    }
}

/// The settings of the election port.
pub fn election_config(
    config: &Config,
    id: ServerId,
    security: PeerSecurity,
    auth: Option<Arc<PeerAuth>>,
) -> ElectionNetConfig {
    let port = &config.ensemble.election;
    ElectionNetConfig {
        id,
        committed: config.membership.clone(),
        last_seen: config.last_seen.clone(),
        unlisted: config.unlisted.clone(),
        listen_on_all_addresses: config.ensemble.listen_on_all_addresses,
        family: config.preferred_family,
        connect_timeout: port.connect_timeout,
        handshake_timeout: port.handshake_timeout,
        tcp_keepalive: port.tcp_keepalive,
        bind_attempts_max: port.bind_attempts_max,
        multiple_addresses: config.ensemble.multiple_addresses,
        reachability_check: config.ensemble.reachability_check,
        security,
        auth,
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use config::SystemProperties;

    use super::*;

    fn peer_config_of(lines: &str) -> PeerConfig {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("myid"), "1").unwrap();
        let members = "server.1=a:1:2\nserver.2=b:1:2\nserver.3=c:1:2\n";
        let text = format!(
            "dataDir={}\nclientPort=2181\ninitLimit=10\nsyncLimit=5\n{members}{lines}",
            dir.path().display()
        );
        let file = dir.path().join("zoo.cfg");
        std::fs::write(&file, text).unwrap();
        let (config, _) = Config::load(&file, &SystemProperties::default()).unwrap();
        peer_config(&config, ServerId(1))
    }

    #[test]
    fn leader_settings_reach_the_peer_config() {
        let limits = |config: &PeerConfig| {
            let syncs = (config.snapshot_syncs_max, config.diff_syncs_max);
            (config.always_snapshot, syncs, config.epoch_wait_max)
        };
        assert_eq!(limits(&peer_config_of("")), (false, (10, 100), None));
        let set = peer_config_of(
            "forceSnapshotSync=true\nleader.maxConcurrentSnapSyncs=3\nleader.maxConcurrentDiffSyncs=4\n\
             leader.maxTimeToWaitForEpoch=5000\n",
        );
        assert_eq!(limits(&set), (true, (3, 4), Some(Duration::from_secs(5))));
        let never = peer_config_of("leader.maxTimeToWaitForEpoch=-1\n");
        assert_eq!(limits(&never).2, None);
    }
}

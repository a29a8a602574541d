//! Builds a member from the configuration and on-disk state, and opens the sockets.

use std::collections::VecDeque;
use std::path::Path;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use base::atomic_file;
use base::ids::{Epoch, ServerId, Zxid};
use base::injected_bug::{InjectedBug, is_enabled};
use base::locks::{Condvar, Mutex, RwLock};
use config::Config;
use net::election::{ElectionInbox, ElectionNet, ElectionNetConfig};
use net::peer_auth::PeerAuth;
use net::peer_stream::PeerSecurity;
use net::quorum::{self, Dialling, LinkLimits, Links};
use pipeline::Pipeline;
use proto::membership::change;
use storage::snapshot::Limits;
use storage::{Epochs, LogHandle};
use zab::{Durable, Heartbeat, Input, LogShape, Peer, PeerConfig, Status, Timestamp};

use crate::acks::Acks;
use crate::client_addresses::AddressBook;
use crate::combining_lock::CombiningLock;
use crate::config_files::ConfigFiles;
use crate::duplicates::Duplicates;
use crate::error::JoinError;
use crate::events::Recorder;
use crate::jitter::random_below;
use crate::learner_master::Masters;
use crate::listeners::Listeners;
use crate::order::ZxidOrder;
use crate::receive::IncomingSnapshot;
use crate::sync_stream::fill_stubs;
use crate::times::ElectionTimes;
use crate::{Core, QuorumAdapter, QuorumPeer, QuorumPeerSettings, Stores, identity};

/// How long an election waits for better votes after it has a quorum.
const FINALIZE_WAIT_MS: u64 = 200;
/// A learner that is missing more transactions than this gets a snapshot, which is faster.
const HISTORY_SENT_MAX: u64 = 100_000;

/// The settings of the ZAB state machine.
pub(super) fn peer_config(config: &Config, id: ServerId) -> PeerConfig {
    let ensemble = &config.ensemble;
    let heartbeat = Heartbeat::with_timeout(ensemble.failure_timeout_ms.into());
    PeerConfig {
        id,
        tick_ms: u64::from(config.tick_ms),
        init_limit: u64::from(ensemble.init_limit_ticks),
        sync_limit: u64::from(ensemble.sync_limit_ticks),
        connect_limit: u64::from(ensemble.connect_to_leader_limit_ticks.unwrap_or(0)),
        heartbeat: ensemble.seamless_elections.then_some(heartbeat),
        min_notification_ms: u64::from(ensemble.election.notification_ms_min),
        max_notification_ms: u64::from(ensemble.election.notification_ms_max),
        finalize_wait_ms: FINALIZE_WAIT_MS,
        observer_election_delay_ms: random_below(u64::from(ensemble.observer_election_ms_max)),
        observer_dial_delay_ms_max: u64::from(ensemble.observer_reconnect_ms_max),
        counter_end: u32::MAX,
        reconfig_enabled: config.reconfig_enabled,
        serves_observers: ensemble.observer_master_port.is_some(),
        fences_sessions: ensemble.seamless_elections,
        committed: config.membership.clone(),
        last_seen: config.last_seen.clone(),
        history_sent_max: HISTORY_SENT_MAX,
        always_snapshot: ensemble.always_snapshot,
        snapshot_syncs_max: u64::from(ensemble.snapshot_syncs_max),
        diff_syncs_max: u64::from(ensemble.diff_syncs_max),
        epoch_wait_ms_max: ensemble.epoch_wait_ms_max.map(u64::from),
        fresh_identity: identity::fresh_identity(),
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
    let reachability_check = config.ensemble.reachability_check_ms;
    let reachability_check = reachability_check.map(|ms| Duration::from_millis(ms.into()));
    ElectionNetConfig {
        id,
        committed: config.membership.clone(),
        last_seen: config.last_seen.clone(),
        unlisted: config.unlisted.clone(),
        listen_on_all_addresses: config.ensemble.listen_on_all_addresses,
        connect_timeout: Duration::from_millis(port.connect_timeout_ms.into()),
        handshake_timeout: Duration::from_millis(port.handshake_timeout_ms),
        tcp_keepalive: port.tcp_keepalive,
        bind_attempts_max: port.bind_attempts_max,
        multiple_addresses: config.ensemble.multiple_addresses,
        reachability_check,
        security,
        auth,
    }
}

/// The zxid ranges in the log.
fn shape(log: &LogHandle) -> Result<LogShape, JoinError> {
    // This scan is the first to read the part of the log that precedes the state.
    let runs = log.runs().inspect_err(|error| {
        if error.damage().is_some() {
            storage::fatal(error);
        }
    })?;
    let zxids = runs.runs.into_iter();
    let zxids = zxids.map(|(first, last)| (Zxid(first), Zxid(last)));
    LogShape::read(Zxid(runs.base), zxids)
        .map_err(|gap| JoinError::Ensemble(format!("the transaction log has a gap: {gap}")))
}

/// Whether this server may have lost data that it voted for: the log is empty, and the operator has not declared the
/// server new, either with an `initialize` file next to the log directory or with `db.autocreate`.
///
/// This holds until the server has a leader's complete history. The current epoch is written last, so a server with an
/// accepted epoch but no current epoch may have the leader's snapshot without the transactions that follow.
fn may_have_lost_data(
    data_log_dir: &Path,
    autocreate: bool,
    epochs: &mut Epochs,
    shape: &LogShape,
) -> Result<bool, JoinError> {
    let marker = data_log_dir.join(INITIALIZE);
    let is_empty = shape.last() <= Zxid(0);
    if epochs.current().is_none() {
        let is_new = is_empty && marker.exists();
        if is_new {
            tracing::info!(
                "{} exists: starting with an empty database",
                marker.display()
            );
        }
        // A formerly standalone server has data but no epoch files.
        let was_standalone = !is_empty && epochs.accepted().is_none();
        if is_new || was_standalone {
            // From now on the epoch file shows that this server has lost no data.
            epochs.set_current(shape.last().epoch().0)?;
        }
    }
    forget_initialize(data_log_dir)?;
    let is_lost = epochs.current().is_none() && !autocreate;
    if is_lost {
        let what = if is_empty {
            format!("no local data, and no {}", marker.display())
        } else {
            "the first synchronisation with a leader is incomplete".to_owned()
        };
        tracing::warn!("{what}: not voting until synchronised with a leader (db.autocreate=false)");
    }
    Ok(is_lost)
}

/// The marker file with which the operator declares that an empty server is new and has not lost data.
const INITIALIZE: &str = "initialize";

/// Removes the marker, which is valid for one start only. Otherwise the server would still vote after a later data
/// loss.
pub fn forget_initialize(data_log_dir: &Path) -> Result<(), JoinError> {
    if is_enabled(InjectedBug::InitializeStays) {
        return Ok(());
    }
    let marker = data_log_dir.join(INITIALIZE);
    atomic_file::remove(&marker)
        .map_err(|e| JoinError::Ensemble(format!("removing {}: {e}", marker.display())))
}

/// The durable state. A missing epoch file defaults to the epoch of the last transaction. That epoch can also be higher
/// than the files say, because a standalone server's counter overflows into the next epoch.
pub(super) fn durable(epochs: &Epochs, shape: LogShape, delivered: Zxid) -> Durable {
    let of_log = shape.last().epoch();
    let current_epoch = epochs.current().map_or(of_log, Epoch);
    let accepted_epoch = epochs.accepted().map_or(of_log, Epoch);
    Durable {
        accepted_epoch: accepted_epoch.max(current_epoch).max(of_log),
        current_epoch,
        log: shape,
        delivered,
        may_have_lost_data: false,
        is_restored: epochs.is_restored(),
        record: epochs.record().clone(),
    }
}

impl QuorumPeer {
    /// Opens the election port and attaches to the pipeline. [`QuorumPeer::begin`] starts the election.
    pub async fn new(
        config: &Config,
        id: ServerId,
        pipeline: Arc<Pipeline>,
        mut stores: Stores,
        security: PeerSecurity,
        auth: Option<Arc<PeerAuth>>,
    ) -> Result<(Arc<QuorumPeer>, ElectionInbox), JoinError> {
        let net = election_config(config, id, security.clone(), auth.clone());
        let reachability_check = net.reachability_check;
        let (election, inbox) = ElectionNet::start(net)
            .await
            .map_err(|e| JoinError::Ensemble(e.to_string()))?;
        let peer_config = peer_config(config, id);
        let config_files = ConfigFiles::of(config, id)?;
        let delivered = pipeline.tree().applied_zxid();
        let connect_ticks = config
            .ensemble
            .connect_to_leader_limit_ticks
            .unwrap_or(config.ensemble.init_limit_ticks);
        let settings = QuorumPeerSettings {
            id,
            listen_on_all_addresses: config.ensemble.listen_on_all_addresses,
            dialling: Dialling {
                limit: ticks(config, connect_ticks),
                pause: Duration::from_millis(config.ensemble.leader_connect_retry_ms.into()),
                check: reachability_check,
            },
            observer_reconnect_ms_max: config.ensemble.observer_reconnect_ms_max.into(),
            link_limits: LinkLimits {
                packet_bytes_max: config.field_bytes_max(),
                snapshot_silence: ticks(config, config.ensemble.init_limit_ticks),
            },
            handshake_limit: ticks(config, config.ensemble.init_limit_ticks),
            sync_limit: ticks(config, config.ensemble.sync_limit_ticks),
            leaving_limit: ticks(config, 1) / 2,
            auth,
            observer_master_port: config.ensemble.observer_master_port,
            change_limits: change::Limits {
                standalone_enabled: config.standalone_enabled,
                multiple_addresses: config.ensemble.multiple_addresses,
            },
            observes_lazily: !config.ensemble.observer_sync_enabled,
            read_only_after: crate::read_only::grace(config),
            security,
        };
        let limits = Limits {
            field_bytes_max: config.field_bytes_max(),
        };
        let began = Instant::now();
        identity::start_as_member(&mut stores)?;
        let shape = shape(&stores.log)?;
        let mut durable = durable(&stores.epochs, shape.clone(), delivered);
        // The data may have been wiped while the dynamic configuration files were kept. The next reconfiguration needs
        // a higher version than theirs.
        let seen = config.last_seen.as_ref().map_or(0, |seen| seen.version);
        let version = Zxid(config.membership.version.max(seen));
        durable.accepted_epoch = durable.accepted_epoch.max(version.epoch());
        durable.may_have_lost_data = may_have_lost_data(
            &config.data_log_dir,
            config.db_autocreate,
            &mut stores.epochs,
            &shape,
        )?;
        // The state machine does not write an already accepted epoch, and the file must never be below the current
        // epoch.
        if durable.accepted_epoch.0 > stores.epochs.accepted().unwrap_or(0) {
            stores.epochs.set_accepted(durable.accepted_epoch.0)?;
        }
        let mut peer = Peer::new(Timestamp::default(), peer_config, durable);
        if stores.ran_out_of_space {
            peer.log_is_outgrown();
        }
        let (account, log) = (&pipeline.settings().memory.links, stores.log.clone());
        let transport = Links::new(account.clone(), move |packets| {
            Box::new(fill_stubs(log.clone(), packets))
        });
        let member = Arc::new(QuorumPeer {
            address_book: AddressBook::new(config),
            settings,
            core: Mutex::new(Core {
                recorder: Recorder::new(peer.committed_config().clone()),
                peer,
                proposals_charge: account.reserve(0),
                order: ZxidOrder::new(delivered, shape.last()),
                out: Vec::new(),
                deferred: VecDeque::new(),
                appended: Vec::new(),
                unflushed: Vec::new(),
                accepting: None,
                dialing: None,
                last_links: Default::default(),
                masters: Masters::default(),
                wake_at: None,
                proposing: false,
                accepted: false,
                has_log_jobs: false,
                leading_since: None,
                pinged_at: None,
                contact: None,
                times: ElectionTimes::begin(&pipeline.stats.metrics),
                acks: Acks::new(config.ensemble.ack_logging_frequency),
                deserted: 0,
                extended: Default::default(),
                sessions: Default::default(),
                mismatches: Default::default(),
                read_only_timer: None,
            }),
            deferred: CombiningLock::default(),
            election,
            log: stores.log.clone(),
            state: stores.state,
            places: stores.places,
            links: Mutex::default(),
            backlogs: Mutex::default(),
            transport,
            inbound: quorum::InboundSlots::default(),
            upstream: RwLock::new(None),
            snapshot: IncomingSnapshot::new(limits, config.extended_types_enabled),
            epochs: crate::epochs::SharedEpochs::new(stores.epochs),
            restored_sessions: Mutex::default(),
            config_files: config_files.map(Mutex::new),
            listeners: OnceLock::new(),
            runtime: tokio::runtime::Handle::current(),
            hand_over_results: Mutex::default(),
            timer: Condvar::new(),
            leaving: AtomicBool::new(false),
            observes: AtomicBool::new(false),
            began,
            pipeline: pipeline.clone(),
        });
        pipeline.join(
            Arc::new(QuorumAdapter(member.clone())),
            member.clone(),
            stores.log,
        );
        pipeline.serve_hand_overs(Box::new(QuorumAdapter(member.clone())));
        member.publish_repairs();
        Ok((member, inbox))
    }

    /// Starts the election.
    pub fn begin(self: &Arc<Self>, mut inbox: ElectionInbox, listeners: impl Listeners + 'static) {
        let first = self.listeners.set(Box::new(listeners)).is_ok();
        assert!(first, "a quorum peer is started only once");
        self.report_lost_data(&self.core.lock().peer);
        self.apply_committed();
        let member = self.clone();
        self.runtime.spawn(async move {
            let mut duplicates = Duplicates::new(member.settings.sync_limit);
            loop {
                let (from, notification) = inbox.recv().await;
                member.yield_if_unused(from, &notification);
                duplicates.check(&member, from, &notification);
                member.notified(from, notification);
            }
        });
        self.reset_read_only_timer(&mut self.core.lock(), Status::Looking);
        self.input(Input::Tick);
        self.start_timer();
    }

    /// Applies what was known to be committed before the restart. A leader needs a quorum to commit the rest, and a
    /// follower with a full disk can only join through a snapshot that is newer than its own log.
    fn apply_committed(self: &Arc<Self>) {
        // A checkpoint could use up the disk space needed for the leader's snapshot.
        if self.core.lock().peer.is_outgrown() {
            return;
        }
        let committed = self.epochs.read(Epochs::committed);
        self.inputs(committed.map(|zxid| Input::WasCommitted(Zxid(zxid))));
    }
}

fn ticks(config: &Config, ticks: u32) -> Duration {
    Duration::from_millis(u64::from(config.tick_ms) * u64::from(ticks))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use config::SystemProperties;

    use super::*;

    #[test]
    fn empty_directory_counts_as_data_loss_unless_declared_new() {
        let dir = tempfile::tempdir().unwrap();
        let empty = LogShape::read(Zxid(0), []).unwrap();
        let lost = |autocreate, shape: &LogShape| {
            let mut epochs = Epochs::open(dir.path()).unwrap();
            may_have_lost_data(dir.path(), autocreate, &mut epochs, shape).unwrap()
        };
        assert!(!lost(true, &empty));
        assert!(lost(false, &empty));
        let used = LogShape::read(Zxid(0), [(Zxid::new(Epoch(1), 1), Zxid::new(Epoch(1), 2))]);
        assert!(!lost(false, &used.unwrap()));
        let marker = dir.path().join("initialize");
        std::fs::write(&marker, "").unwrap();
        assert!(!lost(false, &empty));
        assert!(!marker.exists(), "it counts once");
        assert!(!lost(false, &empty), "and is remembered");
        std::fs::write(&marker, "").unwrap();
        assert!(!lost(false, &empty));
        assert!(!marker.exists(), "it is of one start, whatever is there");
        std::fs::remove_file(dir.path().join("currentEpoch")).unwrap();
        assert!(lost(false, &empty), "unless all is gone again");
    }

    /// The server was killed after the leader's snapshot, but before the end of the transactions that follow.
    #[test]
    fn incomplete_sync_prevents_voting_after_a_restart() {
        let dir = tempfile::tempdir().unwrap();
        let snapshot = LogShape::read(Zxid::new(Epoch(1), 7), []).unwrap();
        let open = || Epochs::open(dir.path()).unwrap();
        let lost = || may_have_lost_data(dir.path(), false, &mut open(), &snapshot).unwrap();
        open().set_accepted(2).unwrap();
        assert!(lost());
        assert!(lost(), "at every start");
        open().set_current(2).unwrap();
        assert!(!lost(), "all of it is here");
    }

    #[test]
    fn formerly_standalone_server_has_lost_no_data() {
        let dir = tempfile::tempdir().unwrap();
        let used = LogShape::read(Zxid(0), [(Zxid::new(Epoch(1), 1), Zxid::new(Epoch(1), 2))]);
        let used = used.unwrap();
        let open = || Epochs::open(dir.path()).unwrap();
        let lost = || may_have_lost_data(dir.path(), false, &mut open(), &used).unwrap();
        assert!(!lost());
        open().set_accepted(2).unwrap();
        assert!(
            !lost(),
            "also when it was killed before it entered an epoch"
        );
    }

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
            (config.always_snapshot, syncs, config.epoch_wait_ms_max)
        };
        assert_eq!(limits(&peer_config_of("")), (false, (10, 100), None));
        let set = peer_config_of(
            "forceSnapshotSync=true\nleader.maxConcurrentSnapSyncs=3\nleader.maxConcurrentDiffSyncs=4\n\
             leader.maxTimeToWaitForEpoch=5000\n",
        );
        assert_eq!(limits(&set), (true, (3, 4), Some(5000)));
        let never = peer_config_of("leader.maxTimeToWaitForEpoch=-1\n");
        assert_eq!(limits(&never).2, None);
    }
}

//! Derives a world's scenario from the seed: the number of servers and clients, their settings, and
//! the faults.

use base::ids::Zxid;
use base::injected_bug::InjectedBug;
use base::rng::Rng;

use super::kind::Kind;
use super::relays::RelayFault;
use super::sessions::{DISTURBANCES, Disturbance};
use super::{MS, OBSERVER_MASTER_PORT, Time, directories};
use crate::checkers::holders;
use crate::workload::Behaviour;

/// A request limit that fits any single request, but not the paths of all of a session's
/// ephemerals.
const SMALL_REQUEST_BYTES: u32 = 4000;
/// A memory limit that fits the tree, but not the buffers of a flooding client or of a frozen
/// learner.
const SMALL_MEMORY_BYTES: u64 = 1 << 20;

const KINDS: &[(u64, Kind)] = &[
    (125, Kind::Faults),
    (18, Kind::Sessions),
    (15, Kind::Failover),
    (5, Kind::Slow),
    (1, Kind::NewPort),
    (16, Kind::HostileClients),
    (6, Kind::LowBandwidth),
    (6, Kind::StalledDisk),
    (2, Kind::Backups),
    (5, Kind::Restore),
    (1, Kind::SmallDisk),
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    Kill,
    KillAll,
    /// All machines lose power at once, so only what was synced is certain to survive.
    PowerFailure,
    /// The server is killed before or after one of its next fsyncs.
    KillAtSync,
    /// The operator stops and restarts the server.
    Stop,
    HandOver,
    Freeze,
    /// The leader is frozen while deleting expired TTL znodes.
    FreezeAtWork,
    /// A learner is killed, and rejoins over a low-bandwidth link.
    Rejoin,
    Partition,
    /// A learner's requests stop reaching the leader. The learner's clients move with undecided
    /// writes, and then the leader is killed.
    CutThenKill,
    /// The second step of `CutThenKill`.
    MoveClients,
    /// The third step of `CutThenKill`.
    KillLeader,
    Cut,
    SlowNetwork,
    /// The bandwidth to the server is limited.
    LowBandwidth,
    SlowDisk,
    /// The next fsync takes seconds.
    HangingDisk,
    /// One of the next fsyncs fails.
    FailingDisk,
    /// The disk becomes nearly full, or regains its space.
    FullDisk,
    /// The disk is lost, and the server starts with an empty one, or with an earlier copy.
    Wipe,
    /// A learner is killed. Once the learner lags behind, all servers are killed, and the leader
    /// loses its disk.
    LagThenWipe,
    /// The second half of `LagThenWipe`.
    KillAllAndWipe,
    /// Bytes change in one of the server's files.
    FlipBytes,
    /// Files are deleted under the running server.
    DeleteFiles,
    /// The server takes writes by itself, and returns with that data.
    ForeignData,
    /// A recovered copy of the server's data starts at the server's address.
    RecoveredClone,
    /// All servers but one lose their data, and the operator recovers the ensemble.
    LostQuorum,
    /// The wall clock is set off by up to an hour.
    Clock,
    HostileClient,
    /// Silent connections occupy all connection slots of every election port, until the end of the
    /// run.
    ElectionPortFlood,
}

/// Faults with their weights.
type Faults = &'static [(u64, Fault)];

const ALL: Faults = &[
    (10, Fault::Kill),
    (4, Fault::KillAll),
    (12, Fault::KillAtSync),
    (4, Fault::Stop),
    (6, Fault::HandOver),
    (14, Fault::Freeze),
    (14, Fault::Partition),
    (4, Fault::CutThenKill),
    (5, Fault::Cut),
    (4, Fault::SlowNetwork),
    (5, Fault::LowBandwidth),
    (5, Fault::SlowDisk),
    (8, Fault::HangingDisk),
    (5, Fault::FailingDisk),
    (3, Fault::FullDisk),
    (5, Fault::Wipe),
    (3, Fault::Clock),
    (3, Fault::HostileClient),
    (1, Fault::ElectionPortFlood),
];
const KILLS: Faults = &[
    (4, Fault::Kill),
    (4, Fault::KillAll),
    (3, Fault::PowerFailure),
    (8, Fault::KillAtSync),
    (2, Fault::FailingDisk),
    (1, Fault::Wipe),
    (3, Fault::LagThenWipe),
    (1, Fault::SlowDisk),
];
const ACCIDENTS: Faults = &[
    (3, Fault::Wipe),
    (4, Fault::LagThenWipe),
    (5, Fault::FlipBytes),
    (5, Fault::DeleteFiles),
    (5, Fault::ForeignData),
    (4, Fault::RecoveredClone),
    (5, Fault::LostQuorum),
    (3, Fault::Kill),
    (3, Fault::KillAtSync),
    (3, Fault::Partition),
];
const JOINS: Faults = &[
    (6, Fault::Rejoin),
    (2, Fault::FreezeAtWork),
    (1, Fault::KillAtSync),
    (1, Fault::Cut),
];
const NETWORK: Faults = &[
    (5, Fault::Partition),
    (5, Fault::CutThenKill),
    (2, Fault::HandOver),
    (3, Fault::Cut),
    (2, Fault::SlowNetwork),
    (2, Fault::LowBandwidth),
];

/// The properties of a world, chosen by its seed.
#[derive(Debug)]
pub(crate) struct Scenario {
    pub kind: Kind,
    pub voters: usize,
    pub observers: usize,
    pub is_standalone: bool,
    /// The zxid of the empty tree that the server starts with.
    pub first_zxid: Zxid,
    /// Whether an operator reconfigures the ensemble.
    pub reconfigures: bool,
    pub clients: usize,
    /// The number of further clients, which only keep a session.
    pub holders: usize,
    pub behaviour: Behaviour,
    pub faults: Faults,
    /// The most frequent one in [`Kind::Sessions`].
    pub disturbance: Disturbance,
    /// Replaces the disturbances.
    pub relay_fault: Option<RelayFault>,
    pub faults_until: Time,
    pub pause: (Time, Time),
    pub link_delay: (Time, Time),
    pub disk_delay: (Time, Time),
    /// See `hooks::scaled`.
    pub shrinks_by: usize,
    /// The probability per step, per mille, that a server is asked for a checkpoint, and likewise
    /// for a snapshot.
    pub checkpoints: u64,
    /// `snapCount`. After each snapshot a server purges its files.
    snapshot_txns: Option<u64>,
    /// With one snapshot, as on a tight disk, purges follow the writes closely and overtake
    /// learners.
    pub retained_snapshots: usize,
    /// The probability, per mille, that a stopped server loses its RocksDB, and so starts from a
    /// fuzzy snapshot.
    pub state_losses: u64,
    has_log_dir: bool,
    early_commits: bool,
    /// See `threads::allow_preemption`.
    pub preemptions: u64,
    /// How many times longer than its estimated cost a request takes. On a slow CPU the small
    /// simulated workloads fill time slices and queue at the scheduler.
    pub cpu_slowdown: u32,
    /// Each server's memory limit. The default would depend on the machine.
    pub memory_limit_bytes: u64,
    /// A server without data votes only if the operator marks the server as new
    /// (`db.autocreate=false`).
    pub marks_new_servers: bool,
    /// The first server starts long after the others, and so does not know who has had data.
    pub has_late_member: bool,
    /// The operator copies each disk early, and restores a lost disk from that copy.
    pub copies_disks: bool,
    /// The failure timeout is as long as `syncLimit`, so only the lease silences a member that is
    /// cut off.
    pub detects_slowly: bool,
    /// Otherwise the failure timeout is 500 ms, with which more faults cause an election.
    pub has_default_timeout: bool,
    /// `election.seamless`. Without that setting the servers behave like ZooKeeper's.
    pub is_seamless: bool,
    /// Only the first server goes without that setting, and so stands for a Java member.
    is_mixed: bool,
    tick_ms: u64,
    /// Observers may learn from a follower.
    observer_masters: bool,
    local_sessions: bool,
    request_bytes_max: u32,
    /// `syncLimit`: how long a follower may take to acknowledge, in ticks.
    sync_limit: u64,
    /// The number of client I/O threads per server. A world sees one core, so the default would be
    /// one thread.
    client_threads: usize,
    /// Additional lines of `zoo.cfg`.
    options: Vec<&'static str>,
}

/// Optional settings, each of which is used in some worlds.
const OPTIONS: &[&str] = &[
    "readonlymode.enabled=true",
    "forceSnapshotSync=true",
    "syncEnabled=false",
    "flushDelay=6",
    "globalOutstandingLimit=2",
    "request_throttle_max_requests=4",
];

impl Scenario {
    pub(crate) fn of(rng: &mut Rng) -> Scenario {
        let kind = *rng.weighted(KINDS);
        let has_faults = kind == Kind::Faults;
        let voters = match kind {
            Kind::NewPort | Kind::Restore | Kind::SmallDisk => 1,
            Kind::LowBandwidth | Kind::StalledDisk => 3,
            Kind::Failover | Kind::Slow | Kind::Sessions => *rng.pick(&[3, 3, 5]),
            _ => *rng.weighted(&[(2, 1), (15, 3), (3, 5)]),
        };
        let is_standalone = voters == 1 && kind != Kind::NewPort;

        // Separate generators, so that these choices do not affect the rest of the seed's world.
        let mut of_accidents = rng.clone().fork();
        let mut of_elections = of_accidents.clone().fork();
        let mut of_files = of_elections.clone().fork().fork();
        let has_accidents = has_faults && !is_standalone && of_accidents.chance(250);

        let faults = [ALL, ALL, KILLS, NETWORK, JOINS][rng.index(5)];
        let faults = if has_accidents { ACCIDENTS } else { faults };
        // Learner syncs are only stressed by a large tree that changes quickly.
        let is_busy = has_faults && faults == JOINS;
        // With frequent faults there is hardly ever a leader, and clients make no progress.
        let pause = if rng.chance(350) {
            (rng.between(20, 300) * MS, rng.between(400, 2500) * MS)
        } else {
            (rng.between(100, 1000) * MS, rng.between(2000, 6000) * MS)
        };
        let options = OPTIONS.iter().filter(|_| has_faults && rng.chance(150));

        let mut scenario = Scenario {
            options: options.copied().collect(),
            kind,
            voters,
            is_standalone,
            observers: match kind {
                Kind::Faults
                | Kind::Failover
                | Kind::Slow
                | Kind::Sessions
                | Kind::HostileClients
                    if !is_standalone =>
                {
                    *rng.weighted(&[(9, 0), (2, 1), (1, 2)])
                }
                _ => 0,
            },
            first_zxid: if has_faults && is_standalone && rng.chance(400) {
                Zxid((1 << 32) - rng.between(1, 100) as i64)
            } else {
                Zxid::ZERO
            },
            reconfigures: has_faults && !is_standalone && rng.chance(600) && !has_accidents,
            clients: if is_busy {
                5
            } else {
                rng.between(2, 5) as usize
            },
            holders: usize::from(has_faults),
            behaviour: Behaviour {
                busy: if is_busy { 1000 } else { rng.between(200, 800) },
                moves: *rng.pick(&[3, 3, 30]),
                timeout_ms: (2000, 5000),
                restarts_xids: rng.chance(300),
                many_ephemerals: rng.chance(200),
                large_nodes: if is_busy { 800 } else { *rng.pick(&[200, 700]) },
            },
            faults,
            disturbance: *of_elections.clone().fork().pick(DISTURBANCES),
            relay_fault: None,
            faults_until: rng.between(if has_faults { 6000 } else { 10_000 }, 15_000) * MS,
            pause,
            link_delay: (rng.between(0, 2000), rng.between(2000, 8000)),
            // With a fast disk, the threads of clients write or propose inline.
            disk_delay: (20, *rng.pick(&[200, 200, 2 * MS, 5 * MS, 12 * MS])),
            shrinks_by: match kind {
                Kind::SmallDisk => 1,
                _ => *rng.weighted(&[(1, 1), (4, 256)]),
            },
            checkpoints: if is_busy { 4 } else { 1 },
            snapshot_txns: match kind {
                Kind::SmallDisk => None,
                _ if is_busy || kind == Kind::Backups => Some(10),
                _ => *of_files.pick(&[Some(4), Some(10), Some(40), None]),
            },
            state_losses: if has_faults {
                *of_files.pick(&[0, 200, 700])
            } else {
                0
            },
            has_log_dir: of_files.chance(300),
            retained_snapshots: if is_busy {
                1
            } else {
                *of_files.pick(&[1, 1, 3])
            },
            early_commits: of_files.chance(500),
            preemptions: *rng.pick(&[0, 5, 40]),
            marks_new_servers: !is_standalone && rng.chance(300),
            has_late_member: has_accidents && of_accidents.chance(600),
            copies_disks: has_faults
                && [ACCIDENTS, KILLS].contains(&faults)
                && of_accidents.chance(600),
            detects_slowly: matches!(kind, Kind::Faults | Kind::Failover)
                && of_elections.chance(250),
            is_seamless: match kind {
                Kind::Faults => of_elections.chance(900),
                Kind::HostileClients => of_elections.chance(700),
                _ => true,
            },
            is_mixed: has_faults && of_files.chance(600),
            has_default_timeout: of_files.chance(400),
            tick_ms: 200,
            observer_masters: rng.chance(500),
            local_sessions: rng.chance(350),
            request_bytes_max: match kind {
                Kind::SmallDisk => 1 << 20,
                _ => *rng.pick(&[1 << 20, 1 << 20, SMALL_REQUEST_BYTES]),
            },
            sync_limit: match kind {
                Kind::StalledDisk => 50,
                Kind::LowBandwidth => 10,
                _ => *rng.pick(&[5, 5, 50]),
            },
            client_threads: *rng.pick(&[1, 2, 3]),
            cpu_slowdown: *rng.pick(&[1, 1, 30, 300, if has_faults { 1500 } else { 300 }]),
            // Evictions close connections and links, which a calm scenario does not allow.
            memory_limit_bytes: if has_faults && rng.chance(200) {
                SMALL_MEMORY_BYTES
            } else {
                1 << 30
            },
        };

        // Without the marks, nothing tells a late member that another one has lost its data.
        scenario.has_late_member &= scenario.marks_new_servers;
        if matches!(kind, Kind::Failover | Kind::Slow | Kind::Sessions) {
            scenario.make_ordinary(&mut of_elections);
        }
        scenario
    }

    /// Chooses the machines and settings for which the server promises unnoticed elections, and no
    /// needless ones.
    fn make_ordinary(&mut self, rng: &mut Rng) {
        // A short tick expires sessions more punctually, which leaves less margin against two
        // holders.
        (self.tick_ms, self.sync_limit) = if self.detects_slowly || rng.chance(400) {
            (200, 50)
        } else {
            (2000, 5)
        };

        // The shortest sessions for which the handbook promises that the replacement of a frozen
        // leader is only a pause.
        let timeout_ms = if self.kind == Kind::Failover && self.has_default_timeout {
            6000
        } else {
            holders::TIMEOUT_MS_MIN
        };
        self.behaviour.timeout_ms = (timeout_ms, timeout_ms);
        self.behaviour.moves = 3;
        self.clients = 4;
        self.holders = 6;

        if self.kind == Kind::Sessions {
            self.behaviour.moves = 0;
            self.clients = rng.between(1, 3) as usize;
            self.holders = 2 * self.servers();
            self.faults_until = 14_000 * MS;
            // A local session cannot move.
            self.local_sessions = false;
            self.request_bytes_max = 1 << 20;
        }

        if self.kind != Kind::Slow {
            self.link_delay = (0, 2 * MS);
            self.disk_delay = (20, *rng.pick(&[200, 2 * MS]));
            self.cpu_slowdown = 1;
            self.preemptions = self.preemptions.min(5);
            // A survivor that needs a snapshot may close connections.
            self.shrinks_by = 1;
            self.checkpoints = 0;
            self.snapshot_txns = None;
        }

        if self.kind == Kind::Sessions && rng.chance(200) {
            let fault = *rng.pick(&[
                RelayFault::LostTouch,
                RelayFault::ReadOnlyMaster,
                RelayFault::LaggingMaster,
            ]);
            self.relay_fault = Some(fault);
            self.observers = self.observers.max(1);
            self.observer_masters = true;
            // One script is enough.
            self.faults_until = 8000 * MS;
            if fault == RelayFault::ReadOnlyMaster {
                self.options.push("readonlymode.enabled=true");
            }
        }
    }

    /// Whether a server may refuse writes for lack of disk space or memory.
    pub(crate) fn may_run_out_of_space(&self) -> bool {
        self.kind == Kind::SmallDisk
            || self.has(Fault::FullDisk)
            || self.memory_limit_bytes == SMALL_MEMORY_BYTES
    }

    pub(crate) fn servers(&self) -> usize {
        self.voters + self.observers
    }

    pub(crate) fn has_observer_master(&self) -> bool {
        self.observer_masters && self.observers > 0
    }

    pub(crate) fn has_accidents(&self) -> bool {
        self.faults == ACCIDENTS
    }

    pub(crate) fn has(&self, fault: Fault) -> bool {
        self.kind == Kind::Faults && self.faults.iter().any(|(_, other)| *other == fault)
    }

    /// The lines of `zoo.cfg` that the scenario decides, for one server.
    pub(crate) fn settings(&self, at: usize) -> String {
        let mut text = format!(
            "tickTime={tick_ms}\ninitLimit=10\nsyncLimit={sync_limit}\nextendedTypesEnabled=true\n\
             znode.container.checkIntervalMs=1500\nznode.container.maxPerMinute=12000\nnio.sessionlessCnxnTimeout=2000\n\
             admin.enableServer={restores}\nadmin.snapshot.enabled=true\nadmin.restore.enabled=true\n\
             localSessionsEnabled={local}\nlocalSessionsUpgradingEnabled={local}\n\
             reconfigEnabled={reconfigures}\ndb.autocreate={autocreate}\njute.maxbuffer={request_max}\n\
             nio.numSelectorThreads={threads}\n4lw.commands.whitelist=rqld,ydld\n",
            tick_ms = self.tick_ms,
            threads = self.client_threads,
            restores = self.kind == Kind::Restore,
            local = self.local_sessions,
            reconfigures = self.reconfigures || self.kind == Kind::NewPort,
            autocreate = !self.marks_new_servers,
            request_max = self.request_bytes_max,
            sync_limit = self.sync_limit,
        );

        if self.detects_slowly {
            text += &format!(
                "election.failureTimeoutMs={}\n",
                self.tick_ms * self.sync_limit
            );
        } else if !self.has_default_timeout {
            text += "election.failureTimeoutMs=500\n";
        }

        // A short tick would otherwise cap the timeouts that these scenarios ask for.
        if matches!(self.kind, Kind::Sessions | Kind::Failover) {
            text += "maxSessionTimeout=40000\n";
        }
        if self.early_commits {
            text += "earlyCommits=true\n";
        }

        let stands_for_java = !self.is_seamless && (at == 0 || !self.is_mixed);
        if stands_for_java {
            text += "election.seamless=false\n";
        }
        if self.observer_masters {
            text += &format!("observerMasterPort={OBSERVER_MASTER_PORT}\n");
        }
        if self.kind == Kind::Backups {
            text += "autopurge.purgeInterval=1\n";
        }
        if let Some(txns) = self.snapshot_txns {
            text += &format!("snapCount={txns}\n");
        }
        if self.has_log_dir {
            text += &format!("{}\n", directories::SEPARATE_LOG_DIR);
        }

        text + &self.options.join("\n") + "\n"
    }

    /// Whether this injected bug is likely to show in this scenario. Other worlds can be skipped.
    pub(crate) fn can_expose(&self, bug: InjectedBug) -> bool {
        use InjectedBug as Bug;
        let is = |kind| self.kind == kind;
        let is_shrunk = self.shrinks_by > 1;
        let is_ensemble = !self.is_standalone;
        let has_short_requests = self.request_bytes_max == SMALL_REQUEST_BYTES;
        let has_large_tree = is_ensemble && is_shrunk && self.faults == JOINS && !self.reconfigures;
        let has = |disturbance| {
            is(Kind::Sessions) && self.relay_fault.is_none() && self.disturbance == disturbance
        };

        match bug {
            Bug::ReportsOutliveRole => self.relay_fault == Some(RelayFault::LostTouch),
            Bug::ReportsOutliveReadOnlyMode => self.relay_fault == Some(RelayFault::ReadOnlyMaster),
            Bug::UnappliedSessionNotRelayed => self.relay_fault == Some(RelayFault::LaggingMaster),
            Bug::RejoinTouchesSessions => has(Disturbance::Rejoin),
            Bug::LateTouchCountsAsNew => has(Disturbance::Rejoin) || has(Disturbance::OneWayDelay),
            Bug::ElectionRestartsTimeouts => has(Disturbance::Election),
            Bug::ShortHoldInSilence | Bug::OutageCountsAsSilence => has(Disturbance::Outage),
            Bug::PingsBehindProposals => has(Disturbance::NarrowLink),
            Bug::LeaderWritesInline => has(Disturbance::LeaderStall) && self.disk_delay.1 < MS,
            Bug::InitializeStays => {
                self.marks_new_servers && self.has_late_member && self.voters == 3
            }
            Bug::LostDataForgotten => {
                !self.marks_new_servers && self.has_accidents() && self.voters == 3
            }
            Bug::OldCopyVotes => self.copies_disks && self.voters == 3 && !self.reconfigures,
            Bug::IdentityIgnored => self.has_accidents(),
            // A fence keeps the requests of two connections apart.
            Bug::ForwardedByXid => is(Kind::HostileClients) && is_ensemble && !self.is_seamless,
            Bug::ClientAheadAccepted => is(Kind::HostileClients),
            Bug::DeliveredWriteResent | Bug::ResentOutOfOrder => is(Kind::Failover),
            Bug::MovedSessionResends => {
                is(Kind::Faults)
                    && is_ensemble
                    && self.faults == NETWORK
                    && self.is_seamless
                    && !self.local_sessions
                    && !self.reconfigures
            }
            Bug::LeaseIgnored | Bug::MissingReportsIgnored => {
                is(Kind::Failover) && self.detects_slowly && !self.local_sessions
            }
            Bug::StaleUpgrade => is(Kind::HostileClients) && self.local_sessions && is_ensemble,
            Bug::SessionEndsTooLong => self.behaviour.many_ephemerals && has_short_requests,
            Bug::RemovedMemberRefused => self.reconfigures,
            Bug::LeaderKeepsOldPort => is(Kind::NewPort),
            Bug::ExLeaderWrites | Bug::PurgedLogSkipped | Bug::ParentMissesDelete => {
                is(Kind::Faults) && has_large_tree
            }
            Bug::TouchesLost | Bug::ManyIdentities => is(Kind::HostileClients) && is_ensemble,
            Bug::TxnTooLong => is(Kind::HostileClients) && is_ensemble && has_short_requests,
            Bug::ReadsPileUp | Bug::SlowReaderPingsIgnored | Bug::ConnectionOutlivesSession => {
                is(Kind::HostileClients) && is_shrunk
            }
            Bug::LateFromProposal => is(Kind::LowBandwidth),
            Bug::LinkWaitsForDisk => is(Kind::StalledDisk),
            Bug::PurgedTooYoung | Bug::ManifestReadInPart | Bug::RestoreBeyondBackup => {
                is(Kind::Backups)
            }
            Bug::WritesDuringRestore => is(Kind::Restore),
            Bug::SpaceCheckedRarely | Bug::SessionsNeedSpace | Bug::NoBallast => {
                is(Kind::SmallDisk)
            }
            Bug::LogNotSynced | Bug::DirectoryNotSynced => is(Kind::Faults) && self.faults == KILLS,
            Bug::IdleConnectionsKeepSlots => is_ensemble && self.has(Fault::ElectionPortFlood),
            Bug::CounterMayNotWrap => self.first_zxid > Zxid::ZERO,
            _ => is(Kind::Faults) && is_ensemble,
        }
    }
}

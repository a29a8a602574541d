//! Derives a scenario from a seed: the number of servers, network and disk latency, and the kinds
//! and rates of faults.

use std::time::Duration;

use base::rng::Rng;
use zab::Heartbeat;

use crate::workload::{MS, Time};

/// The probability, per mille, that the nemesis chooses each fault.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Faults {
    pub crash: u64,
    pub crash_all: u64,
    /// The server crashes at its n-th output from now.
    pub crash_midway: u64,
    pub partition: u64,
    pub one_way: u64,
    pub break_links: u64,
    pub slow_disk: u64,
    pub slow_link: u64,
    pub lose_notifications: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Accident {
    /// The server starts with an empty disk.
    Wipe,
    /// The server crashes. Once it lags behind, the leader is wiped, and these two start before the
    /// others.
    LagThenWipe,
    /// The server has found its data damaged and runs on empty stores. Usually the accepted epoch
    /// and the record are still readable.
    Damage,
    /// The operator copies all disks. From then on a lost disk may be restored from its copy.
    CopyDisks,
    /// A recovered copy of the server's disk starts at the server's address.
    RecoveredClone,
    /// The server starts with a disk of another ensemble.
    ForeignDisk,
    /// All servers but one are lost, and the operator recovers the ensemble from that one.
    LostQuorum,
}

#[derive(Clone, Debug)]
pub(crate) struct Scenario {
    pub voters: usize,
    pub observers: usize,
    /// The longest pause between a member's writes or syncs.
    pub pause_of_work: Time,
    pub tick: Time,
    pub init_limit: Time,
    pub sync_limit: Time,
    pub heartbeat: Option<Heartbeat>,
    /// The longest pause between two requests for a hand-over, if the operator makes any.
    pub pause_of_hand_overs: Option<Time>,
    pub faults_from: Time,
    pub faults_until: Time,
    /// The minimum and maximum pause between faults.
    pub pause: (Time, Time),
    pub faults: Faults,
    /// The accidents that may happen besides the faults. Empty in most worlds.
    pub accidents: &'static [Accident],
    pub link_delay: (Time, Time),
    pub disk_delay: (Time, Time),
    /// Failure probability per fsync, per mille.
    pub fsync_fails: u64,
    pub clock_skew_ppm: u64,
    /// Checkpoint probability per half tick, per mille.
    pub checkpoint: u64,
    pub retain_max: usize,
    pub history_sent_max: u64,
    pub always_snapshot: bool,
    pub early_commits: bool,
    /// The maximum number of concurrent learner syncs, by snapshot or by diff.
    pub syncs_max: u64,
    pub epoch_wait_max: Option<Duration>,
    /// Whether the operator reconfigures the ensemble.
    pub reconfigures: bool,
    /// The number of spare servers, which run from the start but are not initial members.
    pub spares: usize,
    /// The zxid counter at which an epoch is exhausted.
    pub counter_end: u32,
}

/// The share of worlds, per mille, in which epochs exhaust their zxid counter.
const SHORT_EPOCHS: u64 = 100;

/// The accidents of a world, with their weights.
const ACCIDENTS: &[(u64, &[Accident])] = {
    use Accident::*;
    &[
        (13, &[]),
        (3, &[Wipe, LagThenWipe, Damage]),
        (4, &[CopyDisks, LagThenWipe, LagThenWipe]),
        (1, &[RecoveredClone]),
        (1, &[ForeignDisk]),
        (1, &[LostQuorum]),
        (
            2,
            &[
                Wipe,
                LagThenWipe,
                Damage,
                CopyDisks,
                RecoveredClone,
                ForeignDisk,
                LostQuorum,
            ],
        ),
    ]
};

impl Scenario {
    pub(crate) fn of(seed: u64, servers: Option<usize>) -> (Scenario, Rng) {
        let mut rng = Rng::new(seed);
        let voters = servers.unwrap_or_else(|| *rng.pick(&[3, 3, 3, 3, 3, 5, 5, 7]));
        let observers = if rng.chance(250) {
            rng.between(1, 2) as usize
        } else {
            0
        };

        let all = Faults {
            crash: 220,
            crash_all: 80,
            crash_midway: 250,
            partition: 150,
            one_way: 80,
            break_links: 120,
            slow_disk: 100,
            slow_link: 100,
            lose_notifications: 50,
        };
        let none = Faults::default();
        let faults = match rng.below(10) {
            0 => none,
            1 => Faults {
                crash: 400,
                crash_midway: 500,
                crash_all: 200,
                ..none
            },
            2 => Faults {
                partition: 400,
                one_way: 200,
                break_links: 200,
                slow_link: 200,
                ..none
            },
            3 => Faults {
                crash_all: 300,
                crash_midway: 400,
                slow_disk: 300,
                ..none
            },
            _ => all,
        };

        // A separate generator, so that these choices do not affect the rest of the seed's world.
        let mut operator = Rng::new(!seed);
        let reconfigures = operator.chance(400);
        let spares = operator.index(3);

        // A second generator, for the same reason.
        let mut of_epochs = Rng::new(seed.rotate_left(32));
        let counter_end = if of_epochs.chance(SHORT_EPOCHS) {
            of_epochs.between(20, 200) as u32
        } else {
            u32::MAX
        };

        // A third generator, for limits that most ensembles leave at their defaults.
        let mut of_limits = Rng::new((!seed).rotate_left(32));
        let always_snapshot = of_limits.chance(50);
        let syncs_max = if of_limits.chance(200) { 1 } else { 100 };
        let waits_less = of_limits.chance(150);
        let epoch_wait = Duration::from_millis(of_limits.between(0, 1500));
        let accidents = *of_limits.weighted(ACCIDENTS);
        let failure_timeout = of_limits
            .pick(&[None, Some(200), Some(500), Some(500)])
            .map(Duration::from_millis);
        let pause_of_hand_overs = *of_limits.pick(&[None, None, Some(800 * MS), Some(3000 * MS)]);

        let scenario = Scenario {
            heartbeat: failure_timeout.map(Heartbeat::with_timeout),
            pause_of_hand_overs,
            accidents,
            counter_end,
            always_snapshot,
            early_commits: seed.is_multiple_of(2),
            syncs_max,
            epoch_wait_max: waits_less.then_some(epoch_wait),
            voters,
            observers,
            pause_of_work: rng.between(2, 60) * MS,
            tick: 200 * MS,
            init_limit: 2000 * MS,
            sync_limit: 1000 * MS,
            faults_from: 800 * MS,
            faults_until: rng.between(4000, 9000) * MS,
            pause: (rng.between(5, 100) * MS, rng.between(200, 1200) * MS),
            faults,
            link_delay: (rng.between(50, 500), rng.between(600, 6000)),
            disk_delay: (rng.between(100, 1000), rng.between(1000, 12_000)),
            fsync_fails: if rng.chance(300) { 3 } else { 0 },
            clock_skew_ppm: rng.below(30_000),
            checkpoint: rng.between(5, 60),
            retain_max: rng.between(0, 80) as usize,
            history_sent_max: rng.between(5, 200),
            reconfigures,
            spares: if reconfigures { spares } else { 0 },
        };
        (scenario, rng)
    }
}

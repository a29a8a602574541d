//! The nemesis: chooses and injects the next fault, and finally ends all faults.

use std::collections::BTreeSet;

use super::kind::Kind;
use super::scenario::Fault;
use super::side_workloads::{self, administrator, hostile_clients};
use super::system::disks::{self, SyncFault};
use super::system::{clocks, threads};
use super::{MS, Node, Phase, Time, World};

/// The free space on a nearly full disk: enough for clients to delete znodes.
const NEARLY_FULL_BYTES: u64 = 3 << 20;

impl World {
    pub(super) fn nemesis(&mut self) {
        if self.heal_at.take_if(|at| *at <= self.now).is_some() {
            self.wires.block(BTreeSet::new());
            self.wires.impaired.clear();
            self.drivers.iter_mut().for_each(|d| d.confined_to = None);
            trace!("the network is whole");
        }

        if self.phase != Phase::Faults || self.now < self.nemesis_at {
            return;
        }

        match self.scenario.kind {
            Kind::Faults => {
                let (low, high) = self.scenario.pause;
                self.nemesis_at = self.now + self.rng.between(low, high);
                let fault = self
                    .planned
                    .take()
                    .unwrap_or(*self.rng.weighted(self.scenario.faults));
                let victim = self.victim(fault);
                trace!("{fault:?} at server {}", victim + 1);
                self.cause(fault, victim);
            }
            Kind::Failover if self.has_begun => self.begin_round(),
            Kind::Sessions if self.has_begun => self.disturb_sessions(),
            Kind::Slow if self.has_begun => self.slow_down(),
            _ if !self.has_begun && self.nodes.iter().all(Node::serves) => {
                self.has_begun = true;
                self.begin_calm_scenario();
            }
            _ => {}
        }
    }

    /// Makes the network, a disk or a machine slow for a while.
    fn slow_down(&mut self) {
        let victim = self.victim(Fault::SlowDisk);
        let until = self.within(300, 3000);
        self.nemesis_at = until + self.rng.between(100, 500) * MS;

        match self.rng.below(4) {
            0 => {
                trace!("the network is slow");
                self.wires.slow_until = until;
                self.wires.slow_by = 150 * MS;
            }
            1 => {
                trace!("all disks are slow");
                (0..self.nodes.len()).for_each(|at| disks::of(at).slow_until = until);
            }
            2 => {
                trace!("the disk of server {} hangs", victim + 1);
                disks::of(victim).hangs_until = until;
            }
            _ => {
                trace!("server {} is throttled", victim + 1);
                threads::freeze(victim, self.within(50, 250));
                self.nemesis_at = self.now + 300 * MS;
            }
        }
    }

    /// A random time between `low_ms` and `high_ms` from now.
    pub(super) fn within(&mut self, low_ms: u64, high_ms: u64) -> Time {
        let until = self.now + self.rng.between(low_ms, high_ms) * MS;
        trace!("until {:.3} s", until as f64 / 1e6);
        until
    }

    fn cause(&mut self, fault: Fault, victim: usize) {
        let all = 0..self.nodes.len();
        match fault {
            Fault::Kill | Fault::KillLeader => self.kill(victim),
            Fault::KillAll => all.for_each(|node| self.kill(node)),
            Fault::PowerFailure => all.for_each(|node| self.kill_with_power_failures(node, 1000)),
            Fault::KillAtSync => {
                let sync_faults = [SyncFault::KilledBeforeSync, SyncFault::KilledAfterSync];
                let sync_fault = (self.rng.below(30), *self.rng.pick(&sync_faults));
                // Sometimes all servers are killed, so that only the data on disk survives.
                let hits_all = self.rng.chance(300);
                for at in all.filter(|at| hits_all || *at == victim) {
                    disks::of(at).sync_fault = Some(sync_fault);
                }
            }
            Fault::Stop => self.nodes[victim].stop = None,
            Fault::HandOver => self.spawn_side_workload(victim, administrator::asks_for_leadership),
            Fault::Freeze => threads::freeze(victim, self.within(100, 6000)),
            Fault::FreezeAtWork => {
                self.spawn_side_workload(victim, administrator::freezes_during_ttl_cleanup)
            }
            Fault::Rejoin => {
                self.kill(victim);
                self.wires.bandwidth_limit = Some((victim, self.rng.between(100_000, 200_000)));
            }
            Fault::LagThenWipe => {
                self.kill(victim);
                self.planned = Some(Fault::KillAllAndWipe);
                self.nemesis_at = self.within(100, 500);
            }
            Fault::KillAllAndWipe if !self.has_spare_copies(victim) => self.kill(victim),
            Fault::KillAllAndWipe => {
                // The servers that have all the data restart last.
                self.nemesis_at = self.now + 1500 * MS;
                for at in all {
                    let is_late = at != victim && self.nodes[at].serves();
                    self.kill(at);
                    self.nodes[at].starts_at =
                        Some(if is_late { self.nemesis_at } else { self.now });
                }
                self.wipe(victim);
            }
            Fault::Partition => self.partition(victim),
            Fault::CutThenKill => {
                self.wires
                    .block((0..self.nodes.len()).map(|to| (victim, to)).collect());
                self.planned = Some(Fault::MoveClients);
                self.nemesis_at = self.within(50, 300);
            }
            Fault::MoveClients => {
                self.move_clients(victim);
                self.nemesis_at = self.within(100, 300);
                self.planned = Some(Fault::KillLeader);
                self.heal_at = Some(self.nemesis_at);
            }
            Fault::Cut => self.wires.cut(victim, || self.rng.chance(700)),
            Fault::SlowNetwork => {
                (self.wires.slow_until, self.wires.slow_by) = (self.within(100, 2000), 50 * MS)
            }
            Fault::LowBandwidth => {
                self.wires.bandwidth_limit = Some((victim, self.rng.between(10_000, 100_000)))
            }
            Fault::SlowDisk => disks::of(victim).slow_until = self.within(100, 4000),
            Fault::HangingDisk => disks::of(victim).hangs_until = self.within(500, 10_000),
            Fault::FailingDisk => {
                disks::of(victim).sync_fault = Some((self.rng.below(60), SyncFault::SyncFails))
            }
            Fault::FullDisk => {
                let mut disk = disks::of(victim);
                match disk.others_bytes {
                    0 => disk.fill(NEARLY_FULL_BYTES),
                    _ => disk.others_bytes = 0,
                }
                disk.has_failed = true;
            }
            Fault::Wipe => self.wipe(victim),
            Fault::FlipBytes => self.flip_bytes(victim),
            Fault::DeleteFiles => self.delete_files(victim),
            Fault::ForeignData => self.send_away(victim),
            Fault::RecoveredClone => self.clone_and_recover(victim),
            Fault::LostQuorum => self.lose_quorum(),
            Fault::Clock => clocks::set_skew(victim, self.rng.between(0, 7200) as i64 - 3600),
            Fault::HostileClient => {
                let script = *self.rng.pick(hostile_clients::ALL);
                self.spawn_side_workload(victim, script);
            }
            Fault::ElectionPortFlood => all.for_each(side_workloads::flood_election_port),
        }
    }

    fn begin_calm_scenario(&mut self) {
        self.must_serve = !matches!(
            self.scenario.kind,
            Kind::Restore | Kind::Failover | Kind::Sessions
        );

        let follower = self
            .nodes
            .iter()
            .position(|node| !node.leads())
            .unwrap_or(0);

        match self.scenario.kind {
            Kind::Faults | Kind::Slow | Kind::Sessions => {}
            // Clients need time to connect.
            Kind::Failover => self.nemesis_at = self.now + 1000 * MS,
            Kind::HostileClients => {
                for script in hostile_clients::ALL {
                    let server = self.rng.index(self.nodes.len());
                    self.spawn_side_workload(server, *script);
                }
                // Each role handles a sync differently.
                for server in 0..self.nodes.len() {
                    self.spawn_side_workload(server, hostile_clients::writes_behind_syncs);
                }
            }
            Kind::LowBandwidth => self.wires.bandwidth_limit = Some((follower, 4000)),
            Kind::StalledDisk => {
                self.spawn_side_workload(follower, hostile_clients::outlasts_a_stalled_disk)
            }
            Kind::Backups => self.spawn_side_workload(follower, administrator::backs_up),
            Kind::NewPort => self.spawn_side_workload(0, administrator::moves_the_quorum_port),
            Kind::Restore => self.spawn_side_workload(0, administrator::restores),
            Kind::SmallDisk => self.spawn_side_workload(0, administrator::fills_the_disk),
        }
    }

    /// Decides whether to kill a starting server before it serves.
    pub(super) fn kills_at_start(&mut self) -> bool {
        self.phase == Phase::Faults && self.scenario.has(Fault::KillAtSync) && self.rng.chance(80)
    }

    fn partition(&mut self, victim: usize) {
        let mut blocked = self.wires.blocked().clone();
        let (outbound, inbound) =
            *self
                .rng
                .weighted(&[(3, (true, true)), (1, (true, false)), (1, (false, true))]);

        for other in (0..self.nodes.len()).filter(|other| *other != victim && self.rng.chance(800))
        {
            if outbound {
                blocked.insert((victim, other));
            }
            if inbound {
                blocked.insert((other, victim));
            }
        }
        trace!("blocked, counted from 0: {blocked:?}");

        self.wires.block(blocked);
        self.confine_clients(victim);
        self.heal_at = Some(self.within(100, 5000));
    }

    /// Picks the server to hit, preferring the leader.
    fn victim(&mut self, fault: Fault) -> usize {
        let count = self.nodes.len();
        let Some(leader) = self.nodes.iter().position(Node::leads) else {
            return self.rng.index(count);
        };

        match fault {
            Fault::FreezeAtWork
            | Fault::KillAllAndWipe
            | Fault::MoveClients
            | Fault::KillLeader => leader,
            Fault::Rejoin | Fault::LagThenWipe | Fault::CutThenKill => {
                (leader + 1 + self.rng.index(count - 1)) % count
            }
            _ if self.rng.chance(400) => leader,
            _ => self.rng.index(count),
        }
    }

    pub(super) fn end_faults(&mut self) {
        self.heal_at = Some(self.now);
        self.wires.slow_until = 0;
        self.wires.bandwidth_limit = None;

        for at in 0..self.nodes.len() {
            threads::freeze(at, 0);
            let mut disk = disks::of(at);
            disk.slow_until = 0;
            disk.hangs_until = 0;
            disk.sync_fault = None;
            disk.others_bytes = 0;
            disk.counted = None;
        }
    }
}

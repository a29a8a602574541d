//! Accidents that cost a server its data: a wiped, damaged, outdated or foreign disk, and a lost
//! quorum that an operator recovers. The ordinary checkers stay in force: no committed transaction
//! is lost, and no two trees differ.
//!
//! An accident happens only where the ensemble can survive it. Each precondition below is a limit
//! of that promise.

use std::sync::Arc;

use base::ids::{Epoch, ServerId, Zxid};
use datatree::tree::Tree;
use proto::additions::identity::EnsembleId;
use zab::quorum::Quorum;

use crate::checkers::durability::holds;
use crate::checkers::foreign::FOREIGN_EPOCH;
use crate::disk::{Disk, Stable};
use crate::image::Image;
use crate::network::NodeIx;
use crate::scenario::{Accident, Scenario};
use crate::server::Server;
use crate::workload::MS;
use crate::world::{Event, Phase, World};

/// What a server's disk holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Data {
    Own,
    /// The data was lost, and the server has not served since.
    Lost,
    /// An earlier copy of the server's data, and the server has not served since.
    Stale,
    /// The data of another ensemble. The server's own disk is the last of [`Server::former_disks`].
    Foreign,
    /// The data from before a recovery.
    Superseded,
}

impl Data {
    /// Whether the server must stay out of the ensemble.
    pub(crate) fn is_foreign(self) -> bool {
        matches!(self, Data::Foreign | Data::Superseded)
    }
}

impl World {
    pub(crate) fn accident(&mut self) {
        if self.phase != Phase::Faults {
            return;
        }

        let next = self.now + self.rng.between(100, 2000) * MS;
        self.schedule(next, Event::Accident);

        let node = self.victim();
        let accident = *self.rng.pick(self.scenario.accidents);
        if self.servers[node].data.is_foreign() {
            return self.replace_foreign_disk(node);
        }

        let is_survivable = match accident {
            Accident::Wipe | Accident::Damage => self.may_lose_data(node),
            Accident::LagThenWipe => self.leader().is_some_and(|leader| leader != node),
            Accident::CopyDisks => self.all_know_their_ensemble(),
            Accident::RecoveredClone => {
                let (members, _) = self.configs_at_start(node);
                self.all_know_their_ensemble() && members.voters().count() > 1
            }
            Accident::ForeignDisk => self.all_know_their_ensemble(),
            Accident::LostQuorum => self.all_know_their_ensemble() && self.may_recover(node),
        };
        if !is_survivable {
            return;
        }

        self.trace(|| format!("{accident:?} at server {node}"));
        self.accidents += 1;
        match accident {
            Accident::Wipe | Accident::Damage => self.lose_data(node, accident),
            Accident::LagThenWipe => {
                self.crash(node);
                let at = self.now + self.rng.between(30, 300) * MS;
                self.schedule(at, Event::WipeLeader(node));
            }
            Accident::CopyDisks => {
                for server in &mut self.servers {
                    server
                        .copy
                        .get_or_insert_with(|| server.disk.stable.clone());
                }
            }
            Accident::RecoveredClone => self.mount_recovered_clone(node),
            Accident::ForeignDisk => self.mount_foreign_disk(node),
            Accident::LostQuorum => self.recover(node),
        }
    }

    /// The second half of [`Accident::LagThenWipe`].
    pub(crate) fn wipe_leader(&mut self, lagging: NodeIx) {
        if self.phase != Phase::Faults {
            return;
        }
        let Some(leader) = self.leader().filter(|leader| self.may_lose_data(*leader)) else {
            return;
        };

        self.trace(|| format!("Wipe at server {leader}"));
        (0..self.servers.len()).for_each(|node| self.crash(node));
        self.lose_data(leader, Accident::Wipe);
        for node in [leader, lagging] {
            self.schedule(self.now, Event::Start(node));
        }
    }

    /// Whether the ensemble survives if this server loses its data now.
    fn may_lose_data(&self, node: NodeIx) -> bool {
        let victim = &self.servers[node];
        let voters = Quorum::new(self.oracle.configs.newest());
        let others = || self.servers.iter().filter(|other| other.id != victim.id);
        let intact = || others().filter(|other| other.data == Data::Own);
        let intact_voters = || intact().filter(|other| voters.is_voter(other.id));

        // A voter that has never heard of the victim's data cannot tell the victim from a new
        // member.
        let knows = |other: &Server| other.disk.stable.record.had_data.contains(&victim.id);
        let is_unaware = |other: &Server| other.data.is_foreign() || other.data == Data::Stale;
        if others().any(is_unaware) || !intact_voters().all(knows) {
            return false;
        }

        if self.scenario.reconfigures {
            // The voters may change before the victim is back, and a leader does not hand over to
            // an empty server.
            return intact().count() == others().count()
                && intact_voters().count() >= 2
                && intact().all(knows);
        }

        let is_lost = |id: ServerId| intact().all(|other| other.id != id);
        let has_all = |other: &Server| {
            let stable = &other.disk.stable;
            let truth = &self.oracle.truth;
            let is_replaced = other.process.as_ref().is_some_and(|p| !p.peer.has_tree());
            let zxids = [truth.last(), victim.disk.stable.last()];
            // An older epoch may end in transactions that a later leader has dropped.
            let newest = self
                .oracle
                .leadership
                .newest()
                .max(Some(victim.disk.stable.current));
            !is_replaced
                && Some(stable.current) >= newest
                && zxids.into_iter().all(|zxid| holds(truth, stable, zxid))
        };

        // If a whole quorum loses its data, one copy has to remain.
        !voters.met(is_lost) || intact_voters().any(has_all)
    }

    /// A member without a confirmed identity adopts any.
    fn all_know_their_ensemble(&self) -> bool {
        self.servers.iter().all(|server| {
            let identity = server.disk.stable.record.identity;
            server.data == Data::Own && identity.is_some_and(|identity| identity.is_confirmed)
        })
    }

    fn may_recover(&self, survivor: NodeIx) -> bool {
        !self.scenario.reconfigures && self.oracle.configs.is_voter(self.servers[survivor].id)
    }

    /// Whether this empty server has to wait before it starts. A quorum of empty servers that hears
    /// from nobody else cannot know that it is not a new ensemble.
    pub(crate) fn would_found_ensemble(&self, node: NodeIx) -> bool {
        let is_blank = |server: &Server| {
            let record = &server.disk.stable.record;
            server.data == Data::Lost && !record.standing.is_lost() && record.identity.is_none()
        };
        let starting = &self.servers[node];
        let runs = |server: &Server| server.process.is_some() || server.id == starting.id;
        let blank = self.servers.iter().filter(|s| is_blank(s) && runs(s));
        let founders: Vec<ServerId> = blank.map(|server| server.id).collect();
        is_blank(starting) && Quorum::new(&self.membership).met(|id| founders.contains(&id))
    }

    fn lose_data(&mut self, node: NodeIx, accident: Accident) {
        self.crash(node);

        let old = &self.servers[node].disk.stable;
        let mut new = without_data(old);
        if accident == Accident::Damage {
            match self.rng.below(10) {
                0 => new.accepted = old.accepted,
                1 => new.record = old.record.clone(),
                _ => (new.accepted, new.record) = (old.accepted, old.record.clone()),
            }
            new.record.standing = new.record.standing.lost();
        }

        let mut data = Data::Lost;
        if let Some(copy) = self.take_copy_known_as_stale(node) {
            self.trace(|| format!("server {node} is restored from its copy"));
            new.accepted = new.accepted.max(copy.accepted);
            new.current = copy.current;
            new.log = copy.log;
            new.checkpoint = copy.checkpoint;
            new.record = copy.record;
            new.is_restored = copy.is_restored;
            data = Data::Stale;
        }

        let old = self.swap_disk(node, new, data);
        self.servers[node].former_disks.push(old);

        // The loss only matters in an election.
        if let Some(leader) = self.leader()
            && self.rng.chance(600)
        {
            self.crash(leader);
        }
    }

    /// A server that has not seen the victim go beyond the copy cannot tell the copy from a disk
    /// that merely lags.
    fn take_copy_known_as_stale(&mut self, node: NodeIx) -> Option<Stable> {
        let history = |stable: &Stable| Some(stable.last().max(Zxid::new(stable.current, 0)));
        let victim = &self.servers[node];
        let of_copy = history(victim.copy.as_ref()?);
        let knows = |other: &Server| {
            let stable = &other.disk.stable;
            let reached = stable.record.reached.get(&victim.id).copied();
            other.data == Data::Own && of_copy < reached.min(history(stable))
        };

        let is_known = self
            .servers
            .iter()
            .all(|other| other.id == victim.id || knows(other));
        self.servers[node].copy.take_if(|_| is_known)
    }

    /// Gives a stopped server another disk, and returns the old one.
    fn swap_disk(&mut self, node: NodeIx, new: Stable, data: Data) -> Stable {
        if matches!(data, Data::Lost | Data::Stale) {
            self.oracle.leadership.forget_promises(node);
        }
        let server = &mut self.servers[node];
        server.data = data;
        std::mem::replace(&mut server.disk, Disk::of(new)).stable
    }

    /// The disk comes from a short run of another world, whose servers have the same ids.
    fn mount_foreign_disk(&mut self, node: NodeIx) {
        let scenario = Scenario {
            accidents: &[],
            reconfigures: false,
            spares: 0,
            faults_until: self.rng.between(0, 2000) * MS,
            ..self.scenario.clone()
        };
        let mut other = World::new(scenario, self.rng.fork(), false);
        // Without this, both ensembles use the same epochs and zxids.
        if self.rng.chance(500) {
            for server in &mut other.servers {
                server.disk.stable.accepted = FOREIGN_EPOCH;
            }
        }

        let outcome = other.run();
        self.oracle.note(outcome.violation.map_or(Ok(()), Err));

        let mut foreign = self.rng.pick(&other.servers).disk.stable.clone();
        if self.scenario.reconfigures {
            other.membership.version = foreign.last();
            foreign.committed_config = Some(other.membership);
        }

        self.crash(node);
        let own = self.swap_disk(node, foreign, Data::Foreign);
        self.servers[node].former_disks.push(own);
    }

    fn mount_recovered_clone(&mut self, node: NodeIx) {
        self.crash(node);
        let mut clone = self.servers[node].disk.stable.clone();
        recover_disk(&mut clone, EnsembleId(self.rng.next_u64()), FOREIGN_EPOCH);
        let own = self.swap_disk(node, clone, Data::Foreign);
        self.servers[node].former_disks.push(own);
    }

    /// The operator mounts the right disk again, or moves the superseded data away.
    pub(crate) fn replace_foreign_disk(&mut self, node: NodeIx) {
        self.trace(|| format!("server {node} is rid of its foreign data"));
        self.crash(node);
        let server = &mut self.servers[node];
        let own = server.former_disks.pop_if(|_| server.data == Data::Foreign);
        let (new, data) = match own {
            Some(own) => (own, Data::Own),
            None => (without_data(&server.disk.stable), Data::Lost),
        };
        self.swap_disk(node, new, data);
    }

    /// Some lost servers return with their old data, but never a quorum of them: such a quorum may
    /// go on by itself for as long as it does not hear of the recovery. An empty server counts if a
    /// returning one takes it for new.
    fn recover(&mut self, survivor: NodeIx) {
        let voters = Quorum::new(&self.membership);
        let ids: Vec<ServerId> = self.servers.iter().map(|server| server.id).collect();
        let mut old_voters = Vec::new();

        for node in 0..self.servers.len() {
            self.crash(node);
            let server = &mut self.servers[node];
            let had_data = &server.disk.stable.record.had_data;
            let joins = |id: &&ServerId| **id == server.id || !had_data.contains(id);
            let joining: Vec<ServerId> = ids.iter().filter(joins).copied().collect();
            let is_minority = !voters.met(|id| joining.contains(&id) || old_voters.contains(&id));
            if node == survivor {
                continue;
            }

            if is_minority && self.rng.chance(400) {
                old_voters.extend(joining);
                server.data = Data::Superseded;
            } else {
                let empty = without_data(&server.disk.stable);
                self.swap_disk(node, empty, Data::Lost);
            }
        }

        let fresh = EnsembleId(self.rng.next_u64());
        let stable = &mut self.servers[survivor].disk.stable;
        // The real command derives an unused epoch from the clock.
        recover_disk(stable, fresh, Epoch(stable.accepted.0 + 100_000));
        self.oracle.recovered_from(stable);

        // The operator's decision stands in for a quorum's acknowledgements of the survivor's
        // history.
        let recovered = stable.clone();
        for server in &mut self.servers {
            server.former_disks = vec![recovered.clone()];
            server.copy = None;
        }
    }
}

/// Does what `ferrokeeper ensemble recover` does.
fn recover_disk(stable: &mut Stable, fresh: EnsembleId, epoch: Epoch) {
    stable.record = zab::recovery::recovered(&stable.record, fresh, None);
    stable.accepted = epoch;
    stable.current = epoch;
    stable.is_restored = true;
}

/// The configuration files are not in the data directory, so they stay. As in the real driver,
/// their version is a lower bound of the accepted epoch.
fn without_data(old: &Stable) -> Stable {
    let configs = old.committed_config.iter().chain(&old.seen_config);
    let epochs = configs.map(|config| config.version.epoch());
    Stable {
        accepted: epochs.max().unwrap_or(Epoch(0)),
        seen_config: old.seen_config.clone(),
        committed_config: old.committed_config.clone(),
        ..Stable::empty(Arc::new(Image::of(&Tree::new(true))))
    }
}

//! Restores members at the end of a run, from copies that were taken at random moments among its
//! faults.
//!
//! All members stop, and some or all of them get a copy that is whole, set back or cut. They start
//! in a random order. In most runs the ensemble takes writes meanwhile, and members restart. A
//! restore undoes commits, so the oracle's verdicts end where the restore begins, and this module
//! checks the promises about restores:
//!
//! - P10: all voters serve a tree that is at least as new as the one that Java's first quorum would
//!   have elected.
//! - P11: a write that is acknowledged after the restore stays.
//! - P12: members that serve have one history.
//! - Nobody is foreign, or stays out, unless a leader has begun another branch.

use base::ids::Zxid;
use datatree::ops;
use proto::additions::identity::{Identity, MemberRecord};
use proto::additions::standing::MemberStanding;
use zab::{Status, vote};

use crate::checkers::{Verdict, violated};
use crate::disk::{Disk, Stable};
use crate::image::digest;
use crate::network::NodeIx;
use crate::requests;
use crate::server::Process;
use crate::workload::{MS, Time};
use crate::world::{Event, Outcome, World};

const NAME: &str = "restores";
/// The time between two steps, in which a quorum can elect a leader and serve.
const STEP_PAUSE: Time = 3000 * MS;
/// The time in which a leader commits a few writes.
const WRITE_PAUSE: Time = 300 * MS;
/// The time limit from the last start until all members serve.
const SERVING_MAX: Time = 10_000 * MS;

/// What the operator does between the restore and the last start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    /// One more member starts.
    Start,
    /// A running member restarts, and may crash once more while it joins.
    Restart,
    /// The running members restart together with one more member.
    RestartAll,
}

const BUSY_STEPS: &[(u64, Step)] = &[(3, Step::Start), (1, Step::Restart), (2, Step::RestartAll)];

/// What has happened since the restore.
#[derive(Default)]
struct Aftermath {
    /// The members that have yet to start, in that order.
    stopped: Vec<NodeIx>,
    /// The members that have started, in that order, each with its disk before the start.
    started: Vec<(NodeIx, Stable)>,
    /// The znodes whose creation a leader has committed.
    acknowledged: Vec<String>,
    writes: u64,
}

impl World {
    /// Like [`World::run`], and then restores members. The scenario must keep one identity and
    /// membership.
    pub(crate) fn run_and_restore(&mut self) -> Outcome {
        let moments = [(); 3].map(|()| self.rng.below(self.scenario.faults_until));
        let moments = &moments[..*self.rng.pick(&[1, 3])];
        for node in 0..self.members() {
            let at = *self.rng.pick(moments) + self.rng.below(100) * MS;
            self.schedule(at, Event::Copy(node));
        }

        let mut outcome = self.run();
        outcome.violation = outcome.violation.or_else(|| self.restore().err());
        outcome
    }

    /// Copies a server's disk, as soon as that holds a member's history.
    pub(crate) fn copy_disk(&mut self, node: NodeIx) {
        let server = &mut self.servers[node];
        let record = &server.disk.stable.record;
        if record.confirmed_identity().is_some() && !record.standing.is_lost() {
            server.copy = Some(server.disk.stable.clone());
        } else {
            self.schedule(self.now + 100 * MS, Event::Copy(node));
        }
    }

    fn members(&self) -> usize {
        self.scenario.voters + self.scenario.observers
    }

    fn restore(&mut self) -> Verdict {
        (0..self.servers.len()).for_each(|node| self.crash(node));
        self.idle(STEP_PAUSE);
        self.oracle.forks.restore_begins();

        // P10 is about a quiet restore of all voters.
        let is_quiet = self.rng.chance(300);
        let mut aftermath = Aftermath {
            stopped: self.put_back_some(is_quiet),
            ..Aftermath::default()
        };
        while !aftermath.stopped.is_empty() {
            let step = if is_quiet {
                Step::Start
            } else {
                *self.rng.weighted(BUSY_STEPS)
            };
            self.trace(|| format!("---- {step:?}"));
            self.take_step(step, &mut aftermath);
            self.check_promises(&aftermath, &format!("{step:?}"))?;
            if !is_quiet && self.rng.chance(700) {
                self.write_znodes(&mut aftermath);
            }
        }

        let limit = self.now + SERVING_MAX;
        while self.served_by_all().is_err() && self.now < limit {
            self.idle(STEP_PAUSE);
        }
        self.check_promises(&aftermath, "the last start")?;
        let served = self.served_by_all()?;
        if is_quiet {
            self.compare_with_java(served, &aftermath)?;
        }
        Ok(())
    }

    /// Restores some members, and returns the order in which all members start. Those that have
    /// missed a restore tend to start late, as when their hosts were down.
    fn put_back_some(&mut self, includes_all_voters: bool) -> Vec<NodeIx> {
        let mut remaining = Vec::from_iter(0..self.members());
        let mut order = Vec::new();
        while !remaining.is_empty() {
            order.push(remaining.swap_remove(self.rng.index(remaining.len())));
        }

        let are_whole = self.rng.chance(500);
        for (place, node) in order.iter().enumerate() {
            let chance = match place {
                _ if includes_all_voters && *node < self.scenario.voters => 1000,
                early if early <= self.members() / 2 => 900,
                _ => 300,
            };
            if self.rng.chance(chance) {
                self.put_back(*node, are_whole && !includes_all_voters);
            }
        }
        order
    }

    /// Gives a server its copy, with the record that `storage` writes at the start. A whole copy
    /// includes the directory `ferrokeeper`, or comes without one, and so shows no sign of the
    /// restore.
    fn put_back(&mut self, node: NodeIx, is_whole: bool) {
        let server = &mut self.servers[node];
        let mut copy = server.copy.take().unwrap_or(server.disk.stable.clone());
        let whole = copy.record;
        let set_back = MemberRecord {
            timeline: whole.timeline.clone(),
            standing: whole
                .origin()
                .map_or(MemberStanding::Imported, MemberStanding::SetBack),
            ..MemberRecord::default()
        };
        let cut = MemberRecord {
            identity: whole.identity.map(|own| Identity {
                is_confirmed: false,
                ..own
            }),
            ..set_back.clone()
        };

        let records = [(5, whole), (3, set_back), (1, cut)];
        let choice = if is_whole { &records[..1] } else { &records };
        copy.record = self.rng.weighted(choice).clone();
        server.disk = Disk::of(copy);
    }

    fn take_step(&mut self, step: Step, aftermath: &mut Aftermath) {
        let running = Vec::from_iter(aftermath.started.iter().map(|(node, _)| *node));
        match step {
            Step::Start => self.start_another(aftermath),
            Step::Restart if running.is_empty() => return,
            Step::Restart => {
                let node = *self.rng.pick(&running);
                self.crash(node);
                self.start(node);
                self.servers[node].crash_in = Some(self.rng.between(1, 40));
                self.idle(STEP_PAUSE);
                self.servers[node].crash_in = None;
                self.start(node);
            }
            Step::RestartAll => {
                running.iter().for_each(|node| self.crash(*node));
                self.start_another(aftermath);
                running.iter().for_each(|node| self.start(*node));
            }
        }

        self.idle(STEP_PAUSE);
    }

    fn start_another(&mut self, aftermath: &mut Aftermath) {
        let node = aftermath.stopped.remove(0);
        let disk = self.servers[node].disk.stable.clone();
        aftermath.started.push((node, disk));
        self.start(node);
    }

    /// Has the leader create znodes with new names, if there is a leader.
    fn write_znodes(&mut self, aftermath: &mut Aftermath) {
        let Some((leader, _)) = self.serving_leader() else {
            return;
        };

        let first = aftermath.writes;
        aftermath.writes += self.rng.between(1, 60);
        let paths = Vec::from_iter((first..aftermath.writes).map(|n| format!("/since-{n}")));
        for path in &paths {
            let body = requests::create(path, b"", requests::PERSISTENT);
            self.write(leader, ops::Write::Create, &body);
        }
        self.idle(WRITE_PAUSE);

        if let Some(process) = &self.servers[leader].process {
            let committed = paths
                .into_iter()
                .filter(|path| process.tree.get(path).is_some());
            aftermath.acknowledged.extend(committed);
        }
    }

    /// Lets time pass without clients, and without starting a server.
    fn idle(&mut self, length: Time) {
        let end = self.now + length;
        while let Some(event) = self.next_event(end) {
            if !matches!(event, Event::Start(_) | Event::Work(..) | Event::Touch(_)) {
                self.happen(event);
            }
        }
        self.now = end;
    }

    fn running(&self) -> impl Iterator<Item = (NodeIx, &Process)> {
        let servers = self.servers.iter().enumerate();
        servers.filter_map(|(node, server)| Some((node, server.process.as_ref()?)))
    }

    fn serving(&self) -> impl Iterator<Item = (NodeIx, &Process)> {
        self.running()
            .filter(|(_, process)| process.serving.is_some())
    }

    fn serving_leader(&self) -> Option<(NodeIx, &Process)> {
        self.serving()
            .find(|(_, process)| process.status == Status::Leading)
    }

    /// Checks P11 and P12, and that nobody is foreign without cause.
    fn check_promises(&self, aftermath: &Aftermath, after: &str) -> Verdict {
        for (node, process) in self.running() {
            for other in &self.servers {
                if let Some(why) = process.peer.why_foreign(other.id) {
                    self.oracle.forks.check_foreign(node, other.id, why)?;
                }
            }
        }

        let Some((_, leader)) = self.serving_leader() else {
            return Ok(());
        };
        let mut acknowledged = aftermath.acknowledged.iter();
        if let Some(path) = acknowledged.find(|path| leader.tree.get(path).is_none()) {
            return violated(NAME, format!("a write is lost after {after}: {path}"));
        }

        for (node, process) in self.serving() {
            let is_level = process.peer.delivered() == leader.peer.delivered();
            if is_level && digest(&process.tree) != digest(&leader.tree) {
                return violated(NAME, format!("another tree is served: by server {node}"));
            }
        }
        Ok(())
    }

    /// The zxid at which all members serve, apart from those that have a reason to stay out.
    fn served_by_all(&self) -> Result<Zxid, crate::Violation> {
        let fail = |what| crate::Violation {
            checker: NAME,
            what,
        };
        let (_, leader) = self
            .serving_leader()
            .ok_or_else(|| fail("nobody leads".to_owned()))?;
        let zxid = leader.peer.delivered();

        for (node, process) in self.running() {
            let peer = &process.peer;
            let is_level = process.serving.is_some() && peer.delivered() == zxid;
            let is_foreign = peer.leader().is_none() && peer.exclusion().is_some();
            let history = vote::history(peer.current_epoch(), peer.log().last());
            let is_on_other_branch = is_foreign && self.oracle.forks.may_exclude(history);
            // As in ZooKeeper, such an observer waits for the next elections.
            let is_ahead =
                peer.is_observer() && peer.accepted_epoch() > leader.peer.current_epoch();
            if !is_level && !is_on_other_branch && !is_ahead {
                return Err(fail(format!("server {node} does not serve {zxid}")));
            }
        }
        Ok(zxid)
    }

    fn compare_with_java(&self, served: Zxid, aftermath: &Aftermath) -> Verdict {
        let started = aftermath.started.iter();
        let voters = started.filter(|(node, _)| *node < self.scenario.voters);
        let copies = Vec::from_iter(voters.map(|(_, copy)| copy));

        let first_quorum = copies.iter().take(copies.len() / 2 + 1);
        let of_java = first_quorum.map(|copy| (copy.current, copy.last())).max();
        let of_java = of_java.map_or(Zxid::ZERO, |(_, last)| last);

        // A copy that has entered a later epoch is newer, even if it has logged nothing there.
        let mut winners = copies.iter().filter(|copy| copy.last() == served);
        if winners.any(|copy| vote::history(copy.current, served) >= of_java) {
            return Ok(());
        }
        violated(
            NAME,
            format!("the tree is at {served}, Java's at {of_java}"),
        )
    }
}

//! Restores all voters at the end of a run, from copies that were taken at random moments among its faults.
//!
//! Each copy is whole, set back or cut, and the voters start in a random order. Then all must serve one tree, which is
//! at least as new as the one that Java's first quorum would have elected. A restore undoes commits, so the oracle's
//! verdicts end where the restore begins.

use base::ids::Zxid;
use proto::additions::identity::{Identity, MemberRecord};
use zab::vote;

use crate::checkers::{Verdict, violated};
use crate::disk::{Disk, Stable};
use crate::network::NodeIx;
use crate::workload::{MS, Time};
use crate::world::{Event, Outcome, World};

const NAME: &str = "restores";
/// The time between two starts, in which a quorum can elect a leader and serve.
const START_PAUSE: Time = 3000 * MS;
/// The time limit from the last start until all voters serve.
const SERVING_MAX: Time = 10_000 * MS;

impl World {
    /// Like [`World::run`], and then restores all voters. The scenario must keep one identity and membership.
    pub(crate) fn run_and_restore(&mut self) -> Outcome {
        let moments = [(); 3].map(|()| self.rng.below(self.scenario.faults_until));
        for node in 0..self.scenario.voters {
            let at = *self.rng.pick(&moments) + self.rng.below(100) * MS;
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
        if record.confirmed_identity().is_some() && !record.has_lost_data {
            server.copy = Some(server.disk.stable.clone());
        } else {
            self.schedule(self.now + 100 * MS, Event::Copy(node));
        }
    }

    fn restore(&mut self) -> Verdict {
        (0..self.servers.len()).for_each(|node| self.crash(node));
        self.idle(START_PAUSE);
        let mut stopped = Vec::from_iter(0..self.scenario.voters);
        let mut started = Vec::new();
        while !stopped.is_empty() {
            let node = stopped.swap_remove(self.rng.index(stopped.len()));
            started.push(self.put_back(node));
            self.start(node);
            self.idle(START_PAUSE);
        }
        let limit = self.now + SERVING_MAX;
        while self.served_by_all().is_err() && self.now < limit {
            self.idle(START_PAUSE);
        }
        let served = self.served_by_all()?;
        let first_quorum = started.iter().take(started.len() / 2 + 1);
        let of_java = first_quorum.map(|copy| (copy.current, copy.last())).max();
        let of_java = of_java.map_or(Zxid::ZERO, |(_, last)| last);
        // A copy that has entered a later epoch is newer, even if it has logged nothing there.
        let mut winners = started.iter().filter(|copy| copy.last() == served);
        if winners.any(|copy| vote::history(copy.current, served) >= of_java) {
            return Ok(());
        }
        violated(
            NAME,
            format!("the tree is at {served}, Java's at {of_java}"),
        )
    }

    /// Gives a server its copy, with the record that `storage` writes at the start. Returns that disk.
    fn put_back(&mut self, node: NodeIx) -> Stable {
        let server = &mut self.servers[node];
        let mut copy = server.copy.take().unwrap_or(server.disk.stable.clone());
        let whole = copy.record;
        let set_back = MemberRecord {
            is_imported: true,
            copy_of: whole.origin(),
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
        copy.record = self.rng.weighted(&records).clone();
        server.disk = Disk::of(copy.clone());
        copy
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

    /// The zxid at which all voters serve.
    fn served_by_all(&self) -> Result<Zxid, crate::Violation> {
        let voters = self.servers.iter().take(self.scenario.voters);
        let trees = Vec::from_iter(voters.map(|server| {
            let process = server.process.as_ref()?;
            process.serving.as_ref().map(|_| process.peer.delivered())
        }));
        let common = trees[0].filter(|_| trees.iter().all(|tree| *tree == trees[0]));
        common.ok_or_else(|| crate::Violation {
            checker: NAME,
            what: format!("the voters serve {trees:?}"),
        })
    }
}

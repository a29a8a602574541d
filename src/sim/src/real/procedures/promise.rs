//! The promise to an operator who follows a procedure, literally and at any pace:
//!
//! 1. The intended members serve the chosen history, with one list of members. They still do after
//!    an election, and after a restart of all.
//! 2. No member that the procedure has handled serves an empty or a discarded tree meanwhile.

use datatree::tree::{Tree, path};
use proto::membership::Membership;

use super::site::Members;
use super::{Checked, Markers, World};
use crate::checkers::{Verdict, Violation, violated};
use crate::real::servers;

/// What is promised at present.
pub(super) enum Promise {
    /// The procedure has not begun.
    NotYet,
    /// Only promise 1 holds, because some member starts without its step.
    Outcome,
    /// Both promises hold. The markers are those of the chosen history, and of all others.
    Throughout { chosen: Markers, discarded: Markers },
}

impl Promise {
    /// The violation for a step that has failed.
    pub(super) fn broken(&self, what: String) -> Violation {
        let checker = match self {
            Promise::NotYet => "before the procedure",
            Promise::Outcome | Promise::Throughout { .. } => "promise 1",
        };
        Violation { checker, what }
    }
}

pub(super) fn marker_path(marker: usize) -> String {
    format!("/marker{marker}")
}

impl World {
    /// Begins the procedure, which is to continue this history.
    pub(super) fn choose(&mut self, chosen: Markers) {
        trace!("---- the procedure begins, and keeps the markers {chosen:?}");
        let all = 0..self.markers;
        let discarded = all.filter(|marker| !chosen.contains(marker)).collect();
        self.history = chosen.clone();
        self.promise = Promise::Throughout { chosen, discarded };
    }

    /// Ends a procedure, so that another can begin.
    pub(super) fn withdraw_promise(&mut self) {
        self.promise = Promise::NotYet;
        for machine in &mut self.machines {
            machine.is_handled = false;
        }
    }

    /// Checks promise 2. Call at each step.
    pub(super) fn check_handled_members(&self) -> Verdict {
        let Promise::Throughout { chosen, discarded } = &self.promise else {
            return Ok(());
        };

        for at in (0..self.machines.len()).filter(|at| self.machines[*at].is_handled) {
            if let Some(served) = self.served_markers(at)
                && !(served.is_superset(chosen) && served.is_disjoint(discarded))
            {
                let id = at + 1;
                let what = format!("server {id} serves the markers {served:?}, not {chosen:?}");
                return violated("promise 2", what);
            }
        }
        Ok(())
    }

    /// Checks promise 1. Call once the procedure is complete.
    pub(super) fn check_outcome(&mut self) -> Verdict {
        trace!("---- the procedure is complete, with {:?}", self.members);
        let members = self.members.all();
        assert_eq!(self.running(), members, "the procedure starts all members");
        self.maybe_write()?;

        trace!("---- an election");
        self.hold_election()?;

        trace!("---- a restart of all");
        self.stop_all(&members)?;
        for at in self.shuffled(members) {
            self.start(at);
        }
        self.write()
    }

    /// Kills the leader, and writes without it if the others have a quorum. Then starts it again.
    pub(super) fn hold_election(&mut self) -> Verdict {
        let leader = self.await_leader()?;
        self.kill(leader);
        if self.members.is_quorum(&self.running()) {
            self.write()?;
        }
        self.start(leader);
        self.settle()
    }

    pub(super) fn await_leader(&mut self) -> Checked<usize> {
        self.wait_for(|world| world.leader().is_none().then(|| "nobody leads".to_owned()))?;
        Ok(self.leader().expect("the wait has found one"))
    }

    pub(super) fn leader(&self) -> Option<usize> {
        let mut running = self.running().into_iter();
        running.find(|at| self.machines[*at].leads())
    }

    /// Waits until all running members serve the intended history with the intended list.
    pub(super) fn settle(&mut self) -> Verdict {
        let running = self.running();
        // The trees come first, because reading the configuration files is slow.
        self.wait_for(|world| {
            let mut flaws = running.iter().filter_map(|at| world.flaw_of_tree(*at));
            let flaw = flaws.next();
            flaw.or_else(|| running.iter().find_map(|at| world.flaw_of_files(*at)))
        })?;

        for at in running {
            self.machines[at].history = self.history.clone();
        }
        Ok(())
    }

    /// Says how a member differs from one that serves the intended history and list.
    pub(super) fn flaw_of_tree(&self, at: usize) -> Option<String> {
        let id = at + 1;
        let Some(served) = self.served_markers(at) else {
            return Some(format!("server {id} does not serve"));
        };
        if served != self.history {
            let history = &self.history;
            return Some(format!(
                "server {id} serves the markers {served:?}, not {history:?}"
            ));
        }

        let listed = self.read_tree(at, |tree| {
            let text = tree.get(path::CONFIG).and_then(|node| node.data());
            let text = String::from_utf8_lossy(text.unwrap_or_default());
            Members::of(&Membership::part(&text).expect("a server's list is valid"))
        })?;
        self.flaw_of_list(at, &listed, path::CONFIG)
    }

    fn flaw_of_files(&self, at: usize) -> Option<String> {
        match servers::load(&self.machines[at].dir) {
            Ok(config) => self.flaw_of_list(at, &Members::of(&config.membership), "its files"),
            Err(why) => Some(format!("server {} could not restart: {why}", at + 1)),
        }
    }

    fn flaw_of_list(&self, at: usize, listed: &Members, place: &str) -> Option<String> {
        let id = at + 1;
        let members = &self.members;
        (listed != members)
            .then(|| format!("server {id} has {listed:?} in {place}, not {members:?}"))
    }

    /// The markers that a client of this server would see.
    pub(super) fn served_markers(&self, at: usize) -> Option<Markers> {
        self.read_tree(at, |tree| {
            let is_there = |marker: &usize| tree.get(&marker_path(*marker)).is_some();
            (0..self.markers).filter(is_there).collect()
        })
    }

    /// `None` if the server does not serve, or is changing its tree.
    fn read_tree<T>(&self, at: usize, read: impl FnOnce(&Tree) -> T) -> Option<T> {
        let tree = self.machines[at].serving()?.context().tree.try_read()?;
        Some(read(&tree))
    }
}

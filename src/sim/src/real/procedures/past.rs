//! What a site has been through before the accident: writes, and changes of the members. The
//! procedures use the same steps to add and remove members.

use base::hooks::reached;
use proto::OpCode;
use proto::membership::Role;

use super::machines::{self, WAIT_MAX};
use super::{Checked, World, promise, site};
use crate::checkers::Verdict;
use crate::real::directories;
use crate::real::side_workloads::administrator;
use crate::real::system::threads::{self, Owner};
use crate::requests::{self, PERSISTENT};
use crate::workload::{MS, Time};

/// How long a rolling restart waits for a member to serve.
const RESTART_PATIENCE: Time = 5000 * MS;

#[derive(Clone, Copy)]
enum Change {
    Add,
    Remove,
    Replace,
}

impl World {
    /// Starts the first members, and may change them.
    pub(super) fn set_up(&mut self) -> Verdict {
        for at in self.members.all() {
            self.install(at, &self.members.clone());
        }
        self.start_new_ensemble()?;
        self.live_on("past: members changed early")?;

        if self.site.is_dynamic && self.rng.chance(200) {
            self.turn_reconfiguration_off()?;
        }
        Ok(())
    }

    /// The members keep their dynamic files, and so the versions of their lists.
    fn turn_reconfiguration_off(&mut self) -> Verdict {
        reached("past: reconfiguration turned off");
        self.site.is_dynamic = false;
        self.site.was_dynamic = true;

        self.roll(self.running(), |world, at| {
            let zoo_cfg = world.machines[at].zoo_cfg();
            machines::remove_setting(&zoo_cfg, "reconfigEnabled");
            machines::edit(&zoo_cfg, &["reconfigEnabled=false".to_owned()]);
        })?;
        self.settle()
    }

    /// Starts all members, of which none has data.
    pub(super) fn start_new_ensemble(&mut self) -> Verdict {
        for at in self.members.all() {
            if !self.site.autocreates {
                directories::mark_new(&self.machines[at].dir);
            }
            self.start(at);
        }
        self.write()
    }

    /// Makes up to three changes of the members, and then writes. `period` names them for coverage.
    pub(super) fn live_on(&mut self, period: &'static str) -> Verdict {
        let is_one_down = self.running() != self.members.all();
        let changes: &[u64] = if is_one_down {
            &[0, 1, 1, 2, 3]
        } else {
            &[0, 0, 0, 1, 1, 2]
        };

        for _ in 0..*self.rng.pick(changes) {
            let before = self.members.clone();
            self.change_members()?;
            if self.members != before {
                reached(period);
            }
        }
        self.write()
    }

    /// Sometimes takes a member down, and lets the others go on without it. Returns that member,
    /// which may have been removed since.
    pub(super) fn leave_one_behind(&mut self) -> Checked<Option<usize>> {
        if self.rng.chance(450) {
            return Ok(None);
        }

        reached("past: a member was down");
        let laggard = self.pick(&self.members.all());
        self.kill(laggard);
        self.live_on("past: members changed while one was down")?;
        Ok(Some(laggard))
    }

    fn change_members(&mut self) -> Verdict {
        let change = *self
            .rng
            .pick(&[Change::Add, Change::Remove, Change::Replace]);

        // A member that is down is the likeliest to be removed.
        let all = self.members.all();
        let down = all.iter().copied().find(|at| !self.machines[*at].runs());
        let old = match down {
            Some(down) if self.rng.chance(500) => down,
            _ => self.pick(&all),
        };
        let role = self.members.0[&old];
        let may_shrink = role == Role::Observer || self.members.voters().len() > 3;

        match (change, self.spare_machine()) {
            (Change::Remove, _) if may_shrink => {
                reached("past: member removed");
                self.remove_member(old)
            }
            (Change::Add, Some(new)) => {
                reached("past: member added");
                self.add_member(new, role)
            }
            (Change::Replace | Change::Remove, Some(new)) => {
                reached("past: member replaced");
                self.add_member(new, role)?;
                self.remove_member(old)
            }
            (_, None) => Ok(()),
        }
    }

    /// A machine that was never used.
    pub(super) fn spare_machine(&self) -> Option<usize> {
        let mut machines = self.machines.iter();
        machines.position(|machine| machine.installed.0.is_empty())
    }

    /// Adds a new machine as `ensemble add` does: as an observer, which gets its vote later.
    pub(super) fn add_member(&mut self, at: usize, role: Role) -> Verdict {
        self.set_role(at, Some(Role::Observer))?;
        self.install(at, &self.members.clone());
        self.start(at);
        self.promote(at, role)?;

        self.machines[at].installed = self.members.clone();
        Ok(())
    }

    /// Waits until a new observer serves, and then gives it its role.
    pub(super) fn promote(&mut self, at: usize, role: Role) -> Verdict {
        self.settle()?;
        if role == Role::Observer {
            return Ok(());
        }

        // An observer counts towards no quorum. If the new list needs its vote, the observer is
        // removed first. It then follows without a vote, and counts.
        let voting = self.members.voters().into_iter();
        let present = voting.filter(|at| self.machines[*at].runs()).count();
        let needs_vote = 2 * present <= self.members.voters().len() + 1;
        if self.site.is_dynamic && needs_vote {
            self.set_role(at, None)?;
        }
        self.set_role(at, Some(role))
    }

    pub(super) fn remove_member(&mut self, at: usize) -> Verdict {
        if self.site.is_dynamic {
            self.set_role(at, None)?;
            self.stop(at)
        } else {
            self.stop(at)?;
            self.set_role(at, None)
        }
    }

    /// Changes one line of the list, or removes it. A member that is down misses the change.
    pub(super) fn set_role(&mut self, at: usize, role: Option<Role>) -> Verdict {
        trace!("server {} gets the role {role:?}", at + 1);
        // Only a reconfiguration needs a quorum of the old list.
        if self.site.is_dynamic {
            self.settle()?;
        }

        let before = self.running();
        match role {
            Some(role) => self.members.0.insert(at, role),
            None => self.members.0.remove(&at),
        };

        if self.site.is_dynamic {
            let joining = role.map(|role| site::full_line(at, role));
            let leaving = role.is_none().then(|| (at + 1).to_string());
            let body = requests::reconfig(joining.as_deref(), leaving.as_deref(), None);
            self.insist(&before, OpCode::RECONFIG, &body)?;

            if self.site.is_read_only && self.site.updates_zoo_cfg {
                for member in self.running() {
                    self.update_zoo_cfg(member);
                }
            }
        } else {
            // A member that gets a vote comes first, because the others then need one more.
            let mut order = before;
            order.sort_by_key(|member| *member != at);
            self.roll(order, World::update_list)?;
        }
        self.settle()
    }

    /// A rolling restart with the leader last, which changes each stopped machine by `change`.
    /// Beside a member that is down, a restarted member may not serve before the next has changed.
    fn roll(&mut self, machines: Vec<usize>, change: impl Fn(&World, usize)) -> Verdict {
        for at in self.with_leader_last(machines) {
            self.stop(at)?;
            change(self, at);
            self.start(at);
            self.wait_up_to(RESTART_PATIENCE, |world| world.lack_of_service(at))?;
        }
        Ok(())
    }

    pub(super) fn with_leader_last(&self, mut machines: Vec<usize>) -> Vec<usize> {
        machines.sort_by_key(|at| self.machines[*at].leads());
        machines
    }

    /// What `ferrokeeper status` would complain of.
    pub(super) fn lack_of_service(&self, at: usize) -> Option<String> {
        let is_out = self.machines[at].serving().is_none();
        is_out.then(|| format!("server {} does not serve", at + 1))
    }

    /// Waits until all running members serve. Often no client writes then, so that the log shows
    /// nothing of the last election.
    pub(super) fn maybe_write(&mut self) -> Verdict {
        if self.rng.chance(500) {
            return self.write();
        }
        self.settle()
    }

    /// Adds a marker to the history, and waits until all running members have it.
    pub(super) fn write(&mut self) -> Verdict {
        self.settle()?;
        let (marker, body) = self.new_marker();
        self.insist(&self.running(), OpCode::CREATE, &body)?;

        self.history.insert(marker);
        self.settle()
    }

    /// The number of a new marker, and the body of the request that creates it.
    pub(super) fn new_marker(&mut self) -> (usize, Vec<u8>) {
        let marker = self.markers;
        self.markers += 1;
        let path = promise::marker_path(marker);
        (marker, requests::create(&path, b"", PERSISTENT))
    }

    /// Repeats a request at any of these servers until it succeeds.
    fn insist(&mut self, servers: &[usize], op: OpCode, body: &[u8]) -> Verdict {
        let until = threads::now() + WAIT_MAX;
        loop {
            let server = self.pick(servers);
            match self.ask(server, op, body.to_vec())? {
                Ok(()) => return Ok(()),
                Err(why) if threads::now() >= until => {
                    return Err(self.promise.broken(why));
                }
                Err(_) => self.wait(500 * MS)?,
            }
        }
    }

    /// Sends one request as the super user.
    pub(super) fn ask(
        &mut self,
        at: usize,
        op: OpCode,
        body: Vec<u8>,
    ) -> Checked<Result<(), String>> {
        let request = move || administrator::asks(at, op, body).map_err(|why| why.to_string());
        let client = threads::spawn(Owner::SideWorkload, request);
        self.wait_for(|_| (!client.is_finished()).then(|| format!("{op} does not end")))?;

        let response = client.join().expect("a panic ends the world");
        trace!("{op} at server {}: {response:?}", at + 1);
        Ok(response)
    }
}

//! The operator, who follows the handbook. The functions have the names of its sections and steps.
//!
//! The operator knows what has happened to each machine, and which members serve. What the files
//! hold is known only from the output of the commands. `Machine::history` is for the promise.

use std::path::Path;

use base::hooks::reached;
use proto::OpCode;
use proto::membership::Role;

use super::commands::{Output, Refusal};
use super::promise::Promise;
use super::site::{self, Members};
use super::{Checked, World, machines};
use crate::checkers::Verdict;
use crate::real::{directories, servers};
use crate::workload::{MS, Time};

/// How long the operator waits before concluding that a member finds no leader.
const PATIENCE: Time = 30_000 * MS;
/// How many dry runs may be needed for one decision.
const DRY_RUNS_MAX: usize = 8;

/// The intended members after a recovery.
pub(super) enum Scope {
    All,
    /// There are no replacements. These survivors keep their roles.
    Survivors(Vec<usize>),
    /// These survivors all become voters.
    Voters(Vec<usize>),
}

/// How the members without data come back after a recovery.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Return {
    /// They join, as the handbook says.
    Join,
    /// They get the right list, and simply start.
    Start,
    /// They start too early with any list, and are then stopped to join.
    StartEarly,
    /// Before any has joined, the operator decides to go on with another survivor alone.
    Never,
}

#[derive(PartialEq, Eq)]
enum Joined {
    Yes,
    /// The member has newer data, which the operator wants to keep.
    No,
}

/// The outcome of step 2 of "Lost quorum".
pub(super) struct Decision {
    first: usize,
    options: String,
}

impl World {
    /// The time between two steps.
    pub(super) fn pause(&mut self) -> Verdict {
        let time = self.site.pace.pause(&mut self.rng);
        self.wait(time)
    }

    /// "Lost member", for a stopped member that may have wrong data. Besides the join, operators do
    /// what they did with ZooKeeper, and with earlier releases.
    pub(super) fn repair_member(&mut self, at: usize) -> Verdict {
        match self.rng.below(4) {
            0 => {
                if self.empty(at)?.says("--join") {
                    reached("step: the emptied member is told to join");
                    return self.join_serving_member(at);
                }
                self.start_lost_member(at)
            }
            // The only voter of a list refuses to start without `version-2`.
            1 if self.list_in_force(at)?.voters() != [at] => {
                reached("step: version-2 is deleted");
                directories::remove(&self.machines[at].dir, directories::VERSION_2);
                self.machines[at].history.clear();
                self.start_lost_member(at)
            }
            _ => self.join_serving_member(at),
        }
    }

    /// "Lost member", once the member is without data.
    pub(super) fn start_lost_member(&mut self, at: usize) -> Verdict {
        if !self.site.is_dynamic {
            self.update_list(at);
        }
        let has_present_list = self.list_in_force(at)? == self.members;
        self.start_handled(at)?;
        if has_present_list {
            return self.settle();
        }

        // Only in an election do the others listen to this member's list.
        if self.rng.chance(500) {
            reached("step: an election beside an outdated list");
            let leader = self.await_leader()?;
            self.stop(leader)?;
            self.start(leader);
        }

        // Only an outdated list justifies a member that finds no leader.
        let flaw = self.wait_up_to(PATIENCE, |world| world.flaw_of_tree(at))?;
        if flaw.is_some() && self.machines[at].serving().is_none() {
            reached("step: the member finds no leader");
            self.join_serving_member(at)?;
        }
        self.settle()
    }

    /// "Replace a member", with the same name and id.
    pub(super) fn replace_member(&mut self, at: usize) -> Verdict {
        let healthy = self.pick(&self.running());
        self.install(at, &self.members.clone());
        self.copy_configuration(healthy, at);
        if self.site.is_read_only {
            self.update_zoo_cfg(at);
        }
        self.start_handled(at)
    }

    /// Steps 1 and 2 of "Lost quorum": returns the survivor that is furthest ahead.
    pub(super) fn compare(&mut self, survivors: &[usize]) -> Checked<usize> {
        for at in survivors {
            if !self.machines[*at].runs() {
                self.start(*at);
            }
        }
        // The operator acts on an outage, and a leader needs a moment to notice its loss.
        self.wait_for(|world| {
            let is_ready = |at: &usize| {
                let machine = &world.machines[*at];
                machine.has_loaded() && machine.serving().is_none()
            };
            let early = survivors.iter().find(|at| !is_ready(at));
            early.map(|at| format!("server {} serves without a quorum", at + 1))
        })?;
        self.wait(200 * MS)?;

        let mut reports = Vec::new();
        for at in survivors {
            self.pause()?;
            let output = self.inspect(*at, "ensemble recover zoo.cfg --dry-run")?;
            let zxid = output.own_zxid().ok_or_else(|| output.failure())?;
            reports.push((zxid, *at));
        }

        let furthest = reports.into_iter().max_by_key(|(zxid, _)| *zxid);
        Ok(furthest.expect("there is a survivor").1)
    }

    /// Step 2 of "Lost quorum": repeats the dry run until it shows the intended members.
    pub(super) fn decide(&mut self, mut first: usize, scope: &Scope) -> Checked<Decision> {
        let mut options = self.options(first, scope);
        for _ in 0..DRY_RUNS_MAX {
            let dry_run = format!("ensemble recover zoo.cfg {options} --dry-run");
            let output = self.inspect(first, &dry_run)?;
            let intended = self.intended(first, scope);

            match (output.refusal(), output.members()) {
                (Some(Refusal::Behind(ahead)), _) => {
                    reached("refusal: another survivor is ahead");
                    first = ahead;
                    options = self.options(first, scope);
                }
                (Some(Refusal::NoVote(proposed)), _) => {
                    reached("refusal: no vote");
                    options = proposed;
                }
                // A dry run without options names the file to correct.
                (Some(Refusal::UnknownMember), _) => options.clear(),
                (None, Some((_, shown))) if shown == intended => {
                    self.members = intended;
                    return Ok(Decision { first, options });
                }
                (None, Some((file, _))) => {
                    self.correct_list(first, &file);
                    options = self.options(first, scope);
                }
                _ => return Err(output.failure()),
            }
        }

        let what = format!("the dry runs on server {} go in circles", first + 1);
        Err(self.promise.broken(what))
    }

    /// The members after a recovery on `first`, which always has a vote.
    fn intended(&self, first: usize, scope: &Scope) -> Members {
        let mut members = self.members.clone();
        match scope {
            Scope::All => {}
            Scope::Survivors(kept) => members.0.retain(|at, _| kept.contains(at)),
            Scope::Voters(kept) => {
                members.0.retain(|at, _| kept.contains(at));
                members
                    .0
                    .values_mut()
                    .for_each(|role| *role = Role::Participant);
            }
        }
        members.0.insert(first, Role::Participant);
        members
    }

    fn options(&self, first: usize, scope: &Scope) -> String {
        match scope {
            Scope::All => String::new(),
            Scope::Survivors(_) | Scope::Voters(_) => self.intended(first, scope).options(),
        }
    }

    /// Writes the last list of the ensemble, and `first` if that has been removed from the list.
    fn correct_list(&self, first: usize, file: &Path) {
        reached("step: the list is corrected");
        let mut members = self.members.clone();
        members.0.entry(first).or_insert(Role::Participant);
        machines::edit(file, &self.site.lines(&members));
    }

    /// Steps 3 and 4 of "Lost quorum".
    pub(super) fn recover(&mut self, decision: Decision, way: Return) -> Verdict {
        let Decision { first, options } = decision;
        let mut unlisted = Vec::from_iter(0..self.machines.len());
        unlisted.retain(|at| !self.members.has(*at));
        self.stop_all(&unlisted)?;

        self.stop(first)?;
        let command = format!("ensemble recover zoo.cfg {options} --yes");
        self.change(first, &command)?.success()?;

        let mut others = self.shuffled(self.members.all());
        others.retain(|at| *at != first);
        let mut blank = others.clone();
        blank.retain(|at| self.machines[*at].history.is_empty());

        if way == Return::StartEarly {
            self.start_early(&blank)?;
        }
        self.start_handled(first)?;

        match way {
            Return::Join => {}
            Return::Never => {
                let has_same_data = |at: &&usize| self.machines[**at].history == self.history;
                if let Some(other) = others.iter().find(has_same_data) {
                    return self.go_on_alone(*other, first);
                }
            }
            Return::Start => others.retain(|at| !blank.contains(at)),
            Return::StartEarly => {
                self.pause()?;
                self.stop_all(&blank)?;
            }
        }
        for at in &others {
            if self.join(*at, first)? == Joined::No {
                return self.begin_again(*at, way);
            }
        }

        if way == Return::Start {
            self.start_blank_members(&blank)?;
        }
        self.settle()?;

        if self.rng.chance(200) {
            self.repeat_joins(&others, first)?;
        }
        Ok(())
    }

    /// Step 4 of "Lost quorum" a second time, which must cost no member its vote.
    fn repeat_joins(&mut self, others: &[usize], first: usize) -> Verdict {
        reached("step: the joins are repeated");
        for at in others {
            self.stop(*at)?;
            let output = self.change(*at, &join_command(first))?.success()?;
            if output.says("quarantine") {
                return Err(output.failure());
            }
            self.start_handled(*at)?;
        }
        self.settle()
    }

    /// Repeats the recovery on a member that the command has called ahead.
    fn begin_again(&mut self, first: usize, way: Return) -> Verdict {
        reached("step: the recovery begins again");
        self.stop_all(&self.members.all())?;
        // Advice that leads to any other history breaks the promise.
        let history = &self.machines[first].history;
        if history.is_superset(&self.history) {
            self.choose(history.clone());
        }

        let decision = self.decide(first, &Scope::All)?;
        self.recover(decision, way)
    }

    /// Makes a survivor the only member, and forgets to stop the `recovered` member first.
    fn go_on_alone(&mut self, at: usize, recovered: usize) -> Verdict {
        let mut others = self.members.all();
        others.retain(|other| *other != recovered);
        self.stop_all(&others)?;
        self.members = Members([(at, Role::Participant)].into());

        let command = format!("ensemble recover zoo.cfg {} --yes", self.members.options());
        let mut output = self.change(at, &command)?;
        self.stop(recovered)?;
        if let Some(Refusal::RecoveredAlready) = output.refusal() {
            reached("refusal: another member has been recovered");
            output = self.change(at, &command)?;
        }

        output.success()?;
        self.start_handled(at)?;
        self.settle()
    }

    /// "A member has started before its step". If these members serve, a client writes there.
    fn start_early(&mut self, blank: &[usize]) -> Verdict {
        self.promise = Promise::Outcome;
        for at in blank {
            reached("step: a member starts before its step");
            self.start(*at);
        }
        self.wait(3000 * MS)?;

        let serves_nothing = |at: &&usize| self.served_markers(**at).is_some_and(|m| m.is_empty());
        if let Some(at) = blank.iter().find(serves_nothing) {
            reached("step: early members serve an empty tree");
            let (_, body) = self.new_marker();
            self.ask(*at, OpCode::CREATE, body)?.ok();
        }
        Ok(())
    }

    fn start_blank_members(&mut self, blank: &[usize]) -> Verdict {
        self.promise = Promise::Outcome;
        for at in blank {
            reached("step: a blank member simply starts");
            self.install(*at, &self.members.clone());
            self.start_handled(*at)?;
        }
        Ok(())
    }

    /// "Bring a server back".
    pub(super) fn bring_back(&mut self, at: usize, role: Role) -> Verdict {
        reached("step: a server is brought back");
        self.stop(at)?;
        self.settle()?;

        // The mistake of joining before the server is listed.
        if self.rng.chance(400) {
            let member = self.pick(&self.running());
            let output = self.change(at, &join_command(member))?;
            let Some(Refusal::NotListed) = output.refusal() else {
                return Err(output.failure());
            };
            reached("refusal: not listed");
        }

        if self.site.is_dynamic {
            self.set_role(at, Some(Role::Observer))?;
            self.join_serving_member(at)?;
            return self.promote(at, role);
        }

        self.bring_back_without_reconfiguration(at, role)
    }

    fn bring_back_without_reconfiguration(&mut self, at: usize, role: Role) -> Verdict {
        reached("step: a server is brought back without reconfiguration");
        let mut present = self.with_leader_last(self.running());
        let is_lone_voter = self.members.voters().len() == 1;
        if is_lone_voter {
            present.rotate_right(1);
        }
        self.members.0.insert(at, role);

        self.update_list(at);
        self.empty(at)?;
        self.start_handled(at)?;
        if !is_lone_voter {
            self.wait_for(|world| world.lack_of_service(at))?;
        }

        for member in present {
            self.stop(member)?;
            self.update_list(member);
            self.start_handled(member)?;
            self.wait_for(|world| world.lack_of_service(member))?;
        }
        self.settle()
    }

    pub(super) fn join_serving_member(&mut self, at: usize) -> Verdict {
        self.stop(at)?;
        self.settle()?;
        let member = self.pick(&self.running());
        self.join(at, member).map(drop)
    }

    /// Lets a member join another, and starts it.
    fn join(&mut self, at: usize, member: usize) -> Checked<Joined> {
        self.stop(at)?;
        let command = join_command(member);
        let mut output = self.change(at, &command)?;

        // The message says to wait, unless the member needs this server for its quorum.
        if let Some(Refusal::NotServing) = output.refusal() {
            reached("refusal: the member to join does not serve");
            if self.members.is_quorum(&self.running()) {
                self.wait_for(|world| world.lack_of_service(member))?;
                output = self.change(at, &command)?;
            } else {
                output = self.change(at, &format!("{command} --force"))?;
            }
        }

        // The message offers both ways, and the handbook says to begin again.
        let keeps_own_data = match output.refusal() {
            Some(Refusal::Ahead) => Some(!output.says("(this one): damaged")),
            Some(Refusal::MayBeAhead) => Some(output.has_better_tree()),
            _ => None,
        };
        if let Some(keeps_own_data) = keeps_own_data {
            reached("refusal: the joining server is ahead");
            if keeps_own_data {
                return Ok(Joined::No);
            }
            output = self.change(at, &format!("{command} --force"))?;
        }

        output.success()?;
        self.start_handled(at)?;
        Ok(Joined::Yes)
    }

    /// Stops a member, and moves its data into the quarantine.
    pub(super) fn empty(&mut self, at: usize) -> Checked<Output> {
        self.stop(at)?;
        self.machines[at].history.clear();
        self.change(at, "recover zoo.cfg --empty --yes")?.success()
    }

    /// Step 4 of "Restore an ensemble".
    pub(super) fn restore(&mut self, at: usize, backup: &Path) -> Verdict {
        let command = format!("restore {} zoo.cfg", backup.display());
        loop {
            let output = self.change(at, &command)?;
            let Some(Refusal::HasData) = output.refusal() else {
                return output.success().map(drop);
            };
            reached("refusal: restore finds data");
            self.empty(at)?;
        }
    }

    /// Starts a member as a step of the procedure, and waits until it has loaded its data.
    fn start_handled(&mut self, at: usize) -> Verdict {
        self.pause()?;
        self.machines[at].is_handled = true;

        // An observer with `observerMasterPort` needs a follower that has it too, whoever leads.
        let has_setting = |voter: &usize| {
            let text = std::fs::read_to_string(self.machines[*voter].zoo_cfg());
            text.is_ok_and(|text| text.contains("observerMasterPort"))
        };
        let masters = self.members.voters().into_iter().filter(has_setting);
        if masters.count() < 2 && self.members.observers().contains(&at) {
            machines::remove_setting(&self.machines[at].zoo_cfg(), "observerMasterPort");
        }

        self.start(at);
        self.wait_for(|world| {
            let loads = !world.machines[at].has_loaded();
            loads.then(|| format!("server {} does not start", at + 1))
        })?;
        self.wait(50 * MS)
    }

    fn list_in_force(&self, at: usize) -> Checked<Members> {
        match servers::load(&self.machines[at].dir) {
            Ok(config) => Ok(Members::of(&config.membership)),
            Err(why) => Err(self.promise.broken(why)),
        }
    }
}

fn join_command(member: usize) -> String {
    let host = site::host(member);
    format!("ensemble recover zoo.cfg --join {host} --yes")
}

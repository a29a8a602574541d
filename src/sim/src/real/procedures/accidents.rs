//! The accidents. Each function continues the site's past, lets the accident happen, chooses the
//! history to keep, and calls the operator's steps for it.

use base::hooks::reached;
use proto::membership::Role;

use super::operator::{Return, Scope};
use super::{Checked, Markers, World};
use crate::checkers::Verdict;
use crate::real::directories;
use crate::workload::MS;

/// What happens to one machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Loss {
    /// The machine is off, and returns with its data.
    Outage,
    /// `version-2` is deleted.
    Files,
    /// `dataDir` and `dataLogDir` are lost. The configuration files stay.
    Disk,
    /// A new machine gets the configuration that the old one was installed with.
    Machine,
}

const LOSSES: &[Loss] = &[Loss::Outage, Loss::Files, Loss::Disk, Loss::Machine];

impl World {
    /// One member loses its data, or has wrong data, beside a quorum.
    pub(super) fn lose_member(&mut self) -> Verdict {
        let at = self.take_one_down()?;
        let loss = *self.rng.pick(LOSSES);
        self.suffer(at, loss);

        self.choose(self.history.clone());
        if loss == Loss::Outage || self.rng.chance(300) {
            return self.repair_member(at);
        }
        reached("step: a lost member simply starts");
        self.start_lost_member(at)
    }

    /// One machine is gone, and its replacement has the same name or another.
    pub(super) fn lose_machine(&mut self) -> Verdict {
        let at = self.take_one_down()?;
        self.choose(self.history.clone());

        match self.spare_machine() {
            Some(new) if self.rng.chance(300) => {
                let role = self.members.0[&at];
                self.machines[new].is_handled = true;
                self.remove_member(at)?;
                self.add_member(new, role)
            }
            _ => self.replace_member(at),
        }
    }

    /// Returns a member that is down, perhaps since before some changes of the members.
    fn take_one_down(&mut self) -> Checked<usize> {
        let laggard = self.leave_one_behind()?;
        let laggard = laggard.filter(|at| self.members.has(*at));
        let at = laggard.unwrap_or_else(|| self.pick(&self.members.all()));
        self.kill(at);
        Ok(at)
    }

    /// So many members are lost that the survivors have no quorum.
    pub(super) fn lose_quorum(&mut self) -> Verdict {
        let laggard = self.leave_one_behind()?;
        let mut survivors = Vec::from_iter(laggard);
        for at in self.shuffled(self.running()) {
            let is_spared = survivors.is_empty() || self.rng.chance(400);
            survivors.push(at);
            if !is_spared || self.members.is_quorum(&survivors) {
                survivors.pop();
            }
        }

        let (scope, way) = match self.rng.below(10) {
            0..3 => (Scope::Survivors(survivors.clone()), Return::Join),
            3 => (Scope::All, Return::Start),
            4 => (Scope::All, Return::StartEarly),
            5 => (Scope::All, Return::Never),
            _ => (Scope::All, Return::Join),
        };
        let former = self.members.clone();
        self.recover_from(survivors, &scope, way)?;

        let mut unlisted = former.all().into_iter().chain(laggard);
        match unlisted.find(|at| !self.members.has(*at)) {
            Some(at) if self.rng.chance(500) => self.bring_back(at, Role::Participant),
            _ => Ok(()),
        }
    }

    /// The operator recovers on a minority, which then serves. The majority returns with its data,
    /// and the operator follows "Give up a recovery".
    pub(super) fn lose_majority_for_a_while(&mut self) -> Verdict {
        let mut minority = self.shuffled(self.members.voters());
        let count_max = (minority.len() - 1) / 2;
        minority.truncate(1 + self.rng.index(count_max));
        let mut majority = self.members.all();
        majority.retain(|at| !minority.contains(at));

        if self.rng.chance(500) {
            self.stop_all(&minority)?;
            self.write()?;
        }
        for at in &majority {
            self.suffer(*at, Loss::Outage);
        }
        let old_members = self.members.clone();
        let old_history = self.history.clone();

        self.choose(self.machines[minority[0]].history.clone());
        let first = self.compare(&minority)?;
        let decision = self.decide(first, &Scope::Survivors(minority.clone()))?;
        self.recover(decision, Return::Join)?;
        self.maybe_write()?;

        self.stop_all(&minority)?;
        self.withdraw_promise();
        self.members = old_members;
        self.choose(old_history);
        for at in majority {
            self.start(at);
        }
        self.settle()?;
        minority
            .into_iter()
            .try_for_each(|at| self.repair_member(at))
    }

    /// All voters are lost, and the observers take over. Sometimes the operator then fails back.
    pub(super) fn lose_first_site(&mut self) -> Verdict {
        self.leave_one_behind()?;
        let first_site = self.members.voters();
        let standby = self.members.observers();
        if standby.is_empty() {
            // The past has removed all observers.
            let survivor = self.pick(&first_site);
            return self.recover_from(vec![survivor], &Scope::All, Return::Join);
        }

        let scope = Scope::Voters(standby.clone());
        self.recover_from(standby.clone(), &scope, Return::Join)?;
        if self.rng.chance(600) {
            return Ok(());
        }

        reached("step: fail back");
        self.write()?;
        for at in first_site {
            self.bring_back(at, Role::Participant)?;
        }
        standby
            .into_iter()
            .try_for_each(|at| self.remove_member(at))
    }

    /// Loses all members but the survivors, and follows "Lost quorum".
    fn recover_from(&mut self, survivors: Vec<usize>, scope: &Scope, way: Return) -> Verdict {
        for at in self.members.all() {
            if !survivors.contains(&at) {
                let loss = *self.rng.pick(LOSSES);
                self.suffer(at, loss);
            } else if self.rng.chance(300) {
                self.kill(at);
            }
        }

        let histories = survivors.iter().map(|at| &self.machines[*at].history);
        let longest = histories.max_by_key(|history| history.len());
        self.choose(longest.cloned().expect("there is a survivor"));

        let survivors = self.shuffled(survivors);
        let mut first = self.compare(&survivors)?;
        // The mistake of misreading the reports.
        if self.rng.chance(300) {
            first = self.pick(&survivors);
        }
        let decision = self.decide(first, scope)?;
        self.recover(decision, way)
    }

    /// The data is ruined or lost some time after a backup.
    pub(super) fn ruin_data(&mut self) -> Verdict {
        let backup = directories::of_world(std::process::id()).join("backup");
        let source = self.pick(&self.running());
        // A backup ends at the last transaction that the files show as committed.
        self.wait(2000 * MS)?;
        let command = format!("backup zoo.cfg {}", backup.display());
        self.inspect(source, &command)?.success()?;
        let saved = self.history.clone();

        self.live_on("past: members changed after a backup")?;
        self.leave_one_behind()?;
        if self.rng.chance(500) {
            for at in self.members.all() {
                let loss = *self.rng.pick(LOSSES);
                self.suffer(at, loss);
            }
        }

        self.choose(saved);
        for at in self.members.all() {
            self.empty(at)?;
        }
        let first = self.pick(&self.members.voters());
        self.restore(first, &backup)?;
        let decision = self.decide(first, &Scope::All)?;
        self.recover(decision, Return::Join)
    }

    /// A majority is restored from copies of its volumes, and the others have another continuation.
    pub(super) fn restore_volumes(&mut self) -> Verdict {
        let mut restored = self.shuffled(self.members.voters());
        restored.truncate(restored.len() / 2 + 1);
        let observers = self.members.observers().into_iter();
        restored.extend(observers.filter(|_| self.rng.chance(400)));

        let copy_of = |world: &World, at: usize| world.machines[at].dir.with_file_name("copy");
        for at in &restored {
            directories::copy_to(&self.machines[*at].dir, &copy_of(self, *at));
        }
        let copied_members = self.members.clone();
        let copied_history = self.history.clone();

        self.hold_election()?;
        self.live_on("past: members changed after a copy")?;
        self.stop_all(&self.running())?;
        let other_members = std::mem::replace(&mut self.members, copied_members);
        let other_history = std::mem::replace(&mut self.history, copied_history.clone());

        reached("accident: restored volumes");
        for at in &restored {
            let copy = copy_of(self, *at);
            let machine = &mut self.machines[*at];
            machine.dir = directories::next(&machine.dir);
            directories::copy_to(&copy, &machine.dir);
            self.start(*at);
        }
        self.maybe_write()?;
        let has_written = self.history != copied_history;

        let mut other_side = other_members.all();
        other_side.retain(|at| !restored.contains(at));
        if other_side.is_empty() {
            return self.keep_majority(&restored, None);
        }
        let other = self.pick(&other_side);
        // A member of the other side may start, and stays out. Before a write it would undo the
        // restore, as the handbook warns.
        if has_written && self.rng.chance(600) {
            self.start(other);
            self.wait(3000 * MS)?;
        }

        if self.rng.chance(500) {
            return self.keep_majority(&restored, Some(other));
        }

        reached("step: keep the other history");
        self.stop_all(&Vec::from_iter(0..self.machines.len()))?;
        self.members = other_members;
        self.choose(other_history);
        let decision = self.decide(other, &Scope::All)?;
        self.recover(decision, Return::Join)
    }

    /// Keeps the history of the restored members. `other` may be running with another history.
    fn keep_majority(&mut self, restored: &[usize], other: Option<usize>) -> Verdict {
        reached("step: keep the majority's history");
        self.choose(self.history.clone());
        if let Some(other) = other {
            self.stop(other)?;
        }

        let mut outsiders = self.shuffled(self.members.all());
        outsiders.retain(|at| !restored.contains(at));
        for at in outsiders {
            self.repair_member(at)?;
        }

        match other {
            Some(at) if !self.members.has(at) => self.bring_back(at, Role::Participant),
            _ => Ok(()),
        }
    }

    /// The operator starts anew, by deleting or emptying all members.
    pub(super) fn give_up_data(&mut self) -> Verdict {
        self.choose(Markers::new());
        self.stop_all(&self.members.all())?;

        let deletes = self.rng.chance(500);
        for at in self.members.all() {
            if deletes {
                directories::remove_data(&self.machines[at].dir);
            } else {
                self.empty(at)?;
            }
            self.machines[at].is_handled = true;
        }
        self.start_new_ensemble()
    }

    fn suffer(&mut self, at: usize, loss: Loss) {
        trace!("machine {} suffers: {loss:?}", at + 1);
        self.kill(at);

        let machine = &mut self.machines[at];
        match loss {
            Loss::Outage => return reached("accident: outage"),
            Loss::Files => {
                reached("accident: deleted version-2");
                directories::remove(&machine.dir, directories::VERSION_2);
            }
            Loss::Disk => {
                reached("accident: lost disk");
                directories::remove(&machine.dir, &["data", "log"]);
                directories::write_myid(&machine.dir, at + 1);
            }
            Loss::Machine => {
                reached("accident: lost machine");
                let installed = machine.installed.clone();
                self.install(at, &installed);
            }
        }
        self.machines[at].history.clear();
    }
}

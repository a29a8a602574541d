//! The search of the recovery procedures. A seed draws a [`site`], a [`past`], an accident
//! ([`accidents`]) and a pace. A simulated [`operator`] then follows the handbook: runs the real
//! command lines ([`commands`]), and decides by what they print. A second accident may follow.
//! [`promise`] says what must hold.
//!
//! This world has real servers and the simulated system, but neither clients nor a nemesis. It is
//! one sequential script, and each wait in that script moves the bytes between the servers
//! ([`machines`]). A history is known by its markers, which are znodes that the script creates.

mod accidents;
mod commands;
mod machines;
mod operator;
mod past;
mod promise;
mod site;

use std::collections::BTreeSet;

use base::hooks::reached;
use base::rng::Rng;
use machines::Machine;
use promise::Promise;
use site::{Members, Site};

use super::seeds::RunStats;
use super::system::{SERVERS_MAX, threads};
use super::wires::Wires;
use crate::checkers::{Verdict, Violation};
use crate::workload::MS;

/// A procedure of the handbook.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Procedure {
    LostMember,
    ReplaceMember,
    LostQuorum,
    GiveUpRecovery,
    StandbySite,
    RestoreEnsemble,
    TwoHistories,
    StartAnew,
}

impl Procedure {
    /// The first draw of a seed.
    pub(super) fn of(rng: &mut Rng) -> Procedure {
        *rng.weighted(&[
            (3, Procedure::LostMember),
            (1, Procedure::ReplaceMember),
            (7, Procedure::LostQuorum),
            (3, Procedure::GiveUpRecovery),
            (2, Procedure::StandbySite),
            (3, Procedure::RestoreEnsemble),
            (4, Procedure::TwoHistories),
            (1, Procedure::StartAnew),
        ])
    }

    fn name(self) -> &'static str {
        match self {
            Procedure::LostMember => "procedure: lost member",
            Procedure::ReplaceMember => "procedure: replace a member",
            Procedure::LostQuorum => "procedure: lost quorum",
            Procedure::GiveUpRecovery => "procedure: give up a recovery",
            Procedure::StandbySite => "procedure: standby site",
            Procedure::RestoreEnsemble => "procedure: restore an ensemble",
            Procedure::TwoHistories => "procedure: two histories",
            Procedure::StartAnew => "procedure: start anew",
        }
    }
}

/// The result of a step during which the servers run, and so may break a promise.
type Checked<T> = Result<T, Violation>;

/// The markers of a history, by their numbers.
type Markers = BTreeSet<usize>;

struct World {
    rng: Rng,
    site: Site,
    machines: Vec<Machine>,
    wires: Wires,
    /// The list of members that the operator intends.
    members: Members,
    /// The history that the members should serve.
    history: Markers,
    /// How many markers have been created, in any history.
    markers: usize,
    promise: Promise,
}

/// Runs one world, prints the result, and exits: with status 0 if there was no violation.
pub(super) fn run(seed: u64, traces: bool) -> ! {
    let mut rng = Rng::new(seed);
    let procedure = Procedure::of(&mut rng);
    let site = Site::draw(procedure, &mut rng);
    super::begin(rng.fork(), 0, traces);
    trace!("{procedure:?} on {site:?}");

    let mut world = World {
        machines: (0..SERVERS_MAX).map(Machine::new).collect(),
        wires: Wires::default(),
        members: site.first_members.clone(),
        history: Markers::new(),
        markers: 0,
        promise: Promise::NotYet,
        site,
        rng,
    };
    let verdict = world.run(procedure).map_err(|violation| Violation {
        what: format!("{} ({})", violation.what, procedure.name()),
        ..violation
    });

    let stats = RunStats {
        simulated_ms: threads::now() / MS,
        txns: world.markers as u64,
        ..RunStats::default()
    };
    super::end(&verdict, &stats)
}

impl World {
    fn run(&mut self, procedure: Procedure) -> Verdict {
        reached(procedure.name());
        self.site.report_coverage();
        self.set_up()?;
        self.play(procedure)?;

        // The second accident meets whatever the first procedure has left in the files.
        if self.members.voters().len() < 3 || self.rng.chance(650) {
            return Ok(());
        }
        reached("accident: a second one");
        let second = *self.rng.weighted(&[
            (4, Procedure::LostMember),
            (1, Procedure::ReplaceMember),
            (2, Procedure::LostQuorum),
        ]);
        trace!("---- a second accident: {second:?}");
        self.withdraw_promise();
        self.play(second)
    }

    /// Lets an accident happen, follows its procedure, and checks the outcome.
    fn play(&mut self, procedure: Procedure) -> Verdict {
        match procedure {
            Procedure::LostMember => self.lose_member(),
            Procedure::ReplaceMember => self.lose_machine(),
            Procedure::LostQuorum => self.lose_quorum(),
            Procedure::GiveUpRecovery => self.lose_majority_for_a_while(),
            Procedure::StandbySite => self.lose_first_site(),
            Procedure::RestoreEnsemble => self.ruin_data(),
            Procedure::TwoHistories => self.restore_volumes(),
            Procedure::StartAnew => self.give_up_data(),
        }?;

        self.check_outcome()
    }

    /// One of these machines.
    fn pick(&mut self, machines: &[usize]) -> usize {
        *self.rng.pick(machines)
    }

    /// These machines in a random order.
    fn shuffled(&mut self, mut machines: Vec<usize>) -> Vec<usize> {
        for last in (1..machines.len()).rev() {
            machines.swap(last, self.rng.index(last + 1));
        }
        machines
    }
}

//! Runs many seeds of both simulators on the optimised library: no seed fails, and every injected
//! bug is detected. The command is `cargo sim-test`. The tests that inject a bug are ignored there,
//! because they need the wrong code: `compat-tests/with-bugs sim-test -- --ignored`.
//! The qualification of a release counts the seeds and bugs that these tests print.
//!
//! No test pins the seed that once found a bug, because a seed takes another course after any
//! change of the server. Such a bug gets a scripted test, or becomes an injected bug.

use base::injected_bug::{InjectedBug, inject};
use sim::real::seeds::{Found, Search, run_world_if_asked};
use sim::{Options, run};

fn count(variable: &str, default: u64) -> u64 {
    std::env::var(variable).map_or(default, |count| count.parse().expect("a number of seeds"))
}

fn real_seeds() -> u64 {
    count("SIM_REAL_SEEDS", 200)
}

const SEARCH: Search<'_> = Search {
    arguments: &[
        "--exact",
        "--nocapture",
        "servers_as_they_ship_lose_nothing",
    ],
    procedures: false,
    bug: None,
    only_accidents: false,
    only_failovers: false,
    only_observer_masters: false,
    traces: false,
    keeps_going: false,
};

/// Each injected bug must be detected within this many seeds. `sim --real --bug all` reports how
/// many are needed.
const REAL_SEEDS_MAX: u64 = 40_000;

#[test]
#[should_panic = "overflow"]
fn overflows_are_checked() {
    let _ = std::hint::black_box(u8::MAX) + 1;
}

#[test]
fn servers_as_they_ship_lose_nothing() {
    // Each world of real servers runs in a child process, which runs this test again.
    run_world_if_asked();
    let seeds = real_seeds();
    let found = SEARCH.run(0..seeds);
    assert_eq!(found.failures, []);
    assert!(found.stats.txns > 100 * seeds, "{}", found.stats);
    assert!(found.stats.snapshots > seeds / 4, "{}", found.stats);
    let branches = [
        "scheduler queue",
        "admission wait",
        "queued watch",
        "expiry slice",
        "failover: silent leader",
        "failover: hand-over",
        "dead session ended",
        "accident: wiped disk",
        "accident: flipped bytes",
        "accident: foreign data",
        "accident: old copy",
        "accident: recovered clone",
        "accident: lost quorum",
        "accident: deleted files",
        "accident: lost state",
        "start from a fuzzy snapshot",
        "superseded state",
        "purge",
    ];
    widen_until_reached(&SEARCH, seeds, found, &branches, seeds / 100);
    println!("{seeds} server seeds");
}

#[test]
fn recovery_procedures_keep_their_promise() {
    let search = Search {
        procedures: true,
        ..SEARCH
    };
    let seeds = count("SIM_PROCEDURE_SEEDS", 200);
    let found = search.run(0..seeds);
    assert_eq!(found.failures, []);

    let branches = [
        "procedure: lost member",
        "procedure: replace a member",
        "procedure: lost quorum",
        "procedure: give up a recovery",
        "procedure: standby site",
        "procedure: restore an ensemble",
        "procedure: two histories",
        "procedure: start anew",
        "site: five voters",
        "site: observer masters",
        "site: static members",
        "site: read-only zoo.cfg",
        "site: dataLogDir",
        "site: db.autocreate=false",
        "past: members changed early",
        "past: members changed after a backup",
        "past: members changed after a copy",
        "past: members changed while one was down",
        "past: reconfiguration turned off",
        "accident: a second one",
        "pace: a pause of minutes",
        "command: interrupted and repeated",
        "refusal: another survivor is ahead",
        "refusal: another member has been recovered",
        "refusal: no vote",
        "refusal: not listed",
        "refusal: the joining server is ahead",
        "refusal: zoo.cfg cannot be changed",
        "step: the list is corrected",
        "step: a blank member simply starts",
        "step: a member starts before its step",
        "step: the joins are repeated",
        "step: the emptied member is told to join",
        "step: version-2 is deleted",
        "step: an election beside an outdated list",
        "step: a server is brought back without reconfiguration",
        "step: fail back",
        "step: keep the other history",
    ];
    widen_until_reached(&search, seeds, found, &branches, seeds / 200);
    println!("{seeds} procedure seeds");
}

/// Runs the seeds from `next` on, until each of `branches` has been reached in `times` worlds.
///
/// Which seeds reach a rare branch changes with any change of the server, so no fixed range is sure
/// to contain them.
fn widen_until_reached(search: &Search, next: u64, found: Found, branches: &[&str], times: u64) {
    const BATCH: u64 = 25;
    let mut reached = found.reached;
    for first in (next..10 * next).step_by(BATCH as usize) {
        let is_covered = |branch: &&str| reached.get(*branch).copied().unwrap_or(0) >= times;
        if branches.iter().all(is_covered) {
            return;
        }
        let more = search.run(first..first + BATCH);
        assert_eq!(more.failures, []);
        for (branch, worlds) in more.reached {
            *reached.entry(branch).or_default() += worlds;
        }
    }
    panic!("not each of {branches:?} was reached {times} times: {reached:?}");
}

/// One seed in fifty has such a pause, so this test picks the failovers from a wider range.
#[test]
fn no_client_notices_a_short_pause_of_the_leader() {
    let search = Search {
        only_failovers: true,
        ..SEARCH
    };
    let found = search.run(200..600);
    assert_eq!(found.failures, []);
    widen_until_reached(&search, 600, found, &["failover: short pause"], 2);
}

#[test]
#[ignore = "injects bugs"]
fn injected_server_bugs_are_detected() {
    // Panics in a build without the bugs. In a child process, that panic would count as a find.
    inject(Some(InjectedBug::LogNotSynced));
    inject(None);

    let of_protocol = [
        InjectedBug::CommitWithoutQuorum,
        InjectedBug::LeaderForgetsTail,
        InjectedBug::UncommittedDelivered,
        InjectedBug::IdentityIgnored,
        InjectedBug::LostDataForgotten,
        InjectedBug::OldCopyVotes,
    ];
    let mut unnoticed = Vec::new();
    for bug in InjectedBug::OF_SERVERS.iter().chain(&of_protocol) {
        let search = Search {
            bug: Some(*bug),
            ..SEARCH
        };
        let found = search.run(0..REAL_SEEDS_MAX);
        let Some((seed, what)) = found.failures.first() else {
            unnoticed.push(*bug);
            continue;
        };
        assert!(!what.starts_with("signal"), "{bug:?}: {what}");
        println!("{bug:?}: seed {seed}");
        // Another test runs the first seeds without a bug.
        if *seed >= real_seeds() {
            assert_eq!(SEARCH.run(*seed..=*seed).failures, [], "without {bug:?}");
        }
    }
    assert_eq!(unnoticed, []);
}

#[test]
fn protocol_passes_under_faults() {
    let seeds = count("SIM_SEEDS", 4000);
    let mut accidents = 0;
    for seed in 0..seeds {
        let outcome = run(seed, Options::default());
        assert_eq!(outcome.violation, None, "seed {seed}");
        accidents += outcome.accidents;
    }
    assert!(accidents > seeds / 4, "{accidents} accidents");
    println!("{seeds} protocol seeds");
}

#[test]
fn protocol_passes_with_reconfigs_under_faults() {
    let options = Options {
        operator: true,
        ..Options::default()
    };
    let seeds = count("SIM_SEEDS", 4000);
    for seed in 0..seeds {
        assert_eq!(run(seed, options).violation, None, "seed {seed}");
    }
    println!("{seeds} protocol seeds");
}

/// Without timelines, a member that has missed a restore deposes the leader, wins after a restart,
/// or serves another tree.
#[test]
#[ignore = "injects a bug"]
fn restores_go_wrong_in_three_ways_without_timelines() {
    let options = Options {
        bug: Some(InjectedBug::TimelinesIgnored),
        ..Options::default()
    };
    let mut unseen = vec![
        "a write is lost after Start:",
        "a write is lost after RestartAll:",
        "another tree is served:",
    ];
    for seed in 0..SEEDS_MAX {
        if let Some(violation) = run(seed, options).violation {
            unseen.retain(|defect| !violation.what.starts_with(defect));
        }
        if unseen.is_empty() {
            return;
        }
    }
    panic!("no seed shows {unseen:?}");
}

/// Each injected protocol bug must be detected within this many seeds. The rarest,
/// `EarlyCommitsForgotten`, needs a rejoin while no other follower acknowledges, and fails one seed
/// in several hundred.
const SEEDS_MAX: u64 = 6000;

#[test]
#[ignore = "injects bugs"]
fn injected_protocol_bugs_are_detected() {
    for bug in InjectedBug::OF_PROTOCOL {
        let options = Options {
            bug: Some(*bug),
            operator: bug.needs_reconfig(),
            ..Options::default()
        };
        let noticed = (0..SEEDS_MAX).find(|seed| run(*seed, options).violation.is_some());
        let seed = noticed.unwrap_or_else(|| panic!("{bug:?} goes unnoticed"));
        println!("{bug:?}: seed {seed}");
    }
}

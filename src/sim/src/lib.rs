//! Two deterministic simulators, each of which runs a whole ensemble from a seed. One run is called
//! a world. The simulator in this module runs only the protocol: the `zab` peers, leases, trees and
//! operations are real; network, disks, clocks and the driver are simulated. It runs thousands of
//! worlds a minute, thirty times as many as the other. [`real`] runs the rest of the server as
//! well, including client connections. A failing seed is printed and can be replayed: see
//! `cargo sim --help`.
//!
//! Both simulators also wipe members that are known to have had data, damage files, swap in foreign
//! data, and recover after a lost quorum. A repair that no injected fault explains fails the seed.
//! The directory `bugs` has the wrong code of past bugs, and a test shows that some seed detects
//! each. For a race between two exact points, a test interleaves only those threads
//! (`base::interleave`).
//!
//! The protocol simulator also restores members from copies of their disks (`restores`).
//!
//! A search of its own follows the handbook's recovery procedures on real servers, with the real
//! commands, on sites that have been reconfigured (`real::procedures`).
//!
//! Not simulated: TLS, SASL, DNS, TCP's own timers, Java members, trees that differ, and a recovery
//! with weighted voters. RocksDB's background syncs never fail.
//!
//! Outside of [`real`], nothing here may depend on a clock, a thread, a source of randomness or the
//! order of a hash table.

#![cfg(any(test, feature = "testing"))]
#![deny(clippy::disallowed_methods)]

mod accidents;
pub mod checkers;
mod disk;
mod drive;
mod faults;
mod holders;
mod image;
mod network;
mod operator;
mod oracle;
#[cfg(target_os = "linux")]
#[expect(unsafe_code, reason = "replaces functions of the C library")]
pub mod real;
mod requests;
mod restores;
mod scenario;
mod server;
#[cfg(test)]
mod tests;
mod truth;
mod work;
mod workload;
mod world;

use std::panic::{AssertUnwindSafe, catch_unwind};

use base::injected_bug::{self, InjectedBug};
pub use checkers::Violation;
pub use world::Outcome;

/// The options of a run besides the seed.
#[derive(Clone, Copy, Debug, Default)]
pub struct Options {
    /// The number of voters. If `None`, the seed decides.
    pub servers: Option<usize>,
    /// Allows reconfigurations, which then happen in some worlds.
    pub operator: bool,
    /// Prints every step.
    pub trace: bool,
    /// The bug to inject into the core.
    pub bug: Option<InjectedBug>,
}

/// Runs one world to completion.
pub fn run(seed: u64, options: Options) -> Outcome {
    let (mut scenario, rng) = scenario::Scenario::of(seed, options.servers);
    scenario.reconfigures &= options.operator;
    if options.trace {
        println!("seed {seed}: {scenario:?}");
    }

    injected_bug::inject(options.bug);
    let restores = scenario.accidents.is_empty() && !scenario.reconfigures;
    let mut world = world::World::new(scenario, rng, options.trace);
    let done = catch_unwind(AssertUnwindSafe(|| {
        if restores {
            world.run_and_restore()
        } else {
            world.run()
        }
    }));
    injected_bug::inject(None);

    done.unwrap_or_else(|panic| {
        let what = panic
            .downcast_ref::<String>()
            .cloned()
            .or_else(|| panic.downcast_ref::<&str>().map(|s| (*s).to_owned()))
            .unwrap_or_default();
        Outcome {
            violation: Some(Violation {
                checker: "panic",
                what,
            }),
            events: 0,
            committed: 0,
            epochs: 0,
            accidents: 0,
        }
    })
}

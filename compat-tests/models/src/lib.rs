//! Models of `src/zab/PROTOCOL.md`: `cargo test --release -p compat-models -- --nocapture`.

#![cfg(test)]

mod ensemble;
mod newcomers;
mod restores;
mod sessions;
mod timelines;

use std::fmt::Debug;
use std::hash::Hash;

use stateright::{Checker, HasDiscoveries, Model};

/// Visits every state, and fails with the shortest run that breaks a promise.
fn assert_holds<M>(name: &str, model: M)
where
    M: Model<State: Clone + Debug + Eq + Hash + Send + Sync, Action: Clone + Debug + Eq>
        + Send
        + Sync
        + 'static,
{
    let checker = model.checker().finish_when(HasDiscoveries::AnyFailures);
    let checker = checker.spawn_bfs().join();
    println!("{name}: {} states", checker.unique_state_count());
    checker.assert_properties();
}

/// Prints the shortest run in which the wrong rule breaks the promise, and fails if there is none.
fn assert_breaks<M>(wrong: impl Debug, model: M, promise: &'static str)
where
    M: Model<State: Clone + Debug + Eq + Hash + Send + Sync, Action: Clone + Debug + Eq>
        + Send
        + Sync
        + 'static,
{
    let checker = model
        .checker()
        .finish_when(HasDiscoveries::AnyOf([promise].into()));
    let run = checker.spawn_bfs().join().discovery(promise);
    let run = run.unwrap_or_else(|| panic!("{wrong:?} goes unnoticed"));
    println!("{wrong:?}: {:?}", run.into_actions());
}

//! A few seeds of real servers. `compat-tests/sim` runs many, and puts mistakes back.

use super::seeds::{Search, run_world_if_asked};

/// Each world runs in a process of its own: this program, started for this test.
#[test]
fn one_world() {
    run_world_if_asked();
}

#[test]
fn a_few_seeds_pass() {
    let search = Search {
        arguments: &["--exact", "--nocapture", "sim::real::tests::one_world"],
        ..Search::default()
    };
    let found = search.run(0..6);
    assert_eq!(found.failures, []);
    assert!(found.figures.txns > 0, "{}", found.figures);
}

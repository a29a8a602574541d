//! A few seeds of real servers. `compat-tests/workspace/seeds.rs` runs many, and injects bugs.

use super::seeds::{Search, run_world_if_asked};

#[test]
fn a_few_seeds_pass() {
    // Each world runs in a child process, which runs this test again.
    run_world_if_asked();
    let search = Search {
        arguments: &["--exact", "--nocapture", "real::tests::a_few_seeds_pass"],
        ..Search::default()
    };
    let found = search.run(0..6);
    assert_eq!(found.failures, []);
    assert!(found.stats.txns > 0, "{}", found.stats);
}

//! A few seeds of the protocol simulator. `tests/seeds.rs` runs many, and injects bugs.

use crate::{Options, run};

#[test]
fn runs_are_deterministic() {
    for seed in [1, 77, 4711] {
        let a = run(seed, Options::default());
        let b = run(seed, Options::default());
        let stats = |o: &crate::Outcome| (o.events, o.committed, o.epochs, o.violation.clone());
        assert_eq!(stats(&a), stats(&b));
        assert!(a.committed > 0, "seed {seed} did nothing");
    }
}

#[test]
fn a_few_seeds_pass_with_and_without_an_operator() {
    for seed in 0..30 {
        let options = Options {
            operator: seed % 2 == 1,
            ..Options::default()
        };
        assert_eq!(run(seed, options).violation, None, "seed {seed}");
    }
}

/// ZOOKEEPER-1277: leaders repeatedly step down before the zxid counter overflows, and no data is
/// lost.
#[test]
fn exhausted_zxid_counter_starts_a_new_epoch() {
    let end = |seed: &u64| crate::scenario::Scenario::of(*seed, None).0.counter_end;
    let short = (0..100).filter(|seed| end(seed) < u32::MAX);
    let mut has_come_to_it = false;
    for seed in short {
        let outcome = run(seed, Options::default());
        assert_eq!(outcome.violation, None, "seed {seed}");
        has_come_to_it |= outcome.committed > end(&seed) as usize;
    }
    assert!(has_come_to_it);
}

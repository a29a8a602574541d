//! Watch table tests: individual cases, and a comparison with a simple model.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;

use super::*;

const A: ConnId = ConnId(1);
const B: ConnId = ConnId(2);

fn fired(watches: &mut Watches, path: &str, table: Table) -> Vec<u32> {
    let mut here = Vec::new();
    let mut above = Vec::new();
    watches.trigger(path, table, &mut here, &mut above);
    assert!(here.is_sorted() && above.is_sorted());
    here.extend(above);
    here.sort_unstable();
    here.into_iter().map(|c| c.0).collect()
}

fn add(watches: &mut Watches, conn: ConnId, path: &str, modes: Modes) {
    assert_eq!(watches.add(conn, path, modes), Ok(()));
}

#[test]
fn listing_batch_is_bounded_by_watch_count() {
    let mut watches = Watches::default();
    let conns = 7;
    let paths = 5000;
    for path in 0..paths {
        for conn in 0..conns {
            add(
                &mut watches,
                ConnId(conn as u32),
                &format!("/{path}"),
                Modes::DATA,
            );
        }
    }
    let mut next = 0;
    let mut all = 0;
    while let Some(piece) = watches.data_watches(&mut next) {
        let listed: usize = piece.map(|(_, conns)| conns.count()).sum();
        assert!(listed < BATCH_WATCHES + conns, "{listed} at once");
        all += listed;
    }
    assert_eq!(all, paths * conns);
}

/// The number of watch modes, paths and connections.
fn sizes(watches: &Watches) -> (usize, usize, usize) {
    let paths = (0..watches.paths.end()).filter_map(|at| watches.paths.get(at));
    assert_eq!(watches.path_count(), paths.count());
    (watches.total(), watches.path_count(), watches.by_conn.len())
}

#[test]
fn one_shot_fires_once_and_leaves_nothing() {
    let mut w = Watches::default();
    add(&mut w, A, "/a", Modes::DATA);
    add(&mut w, A, "/a", Modes::DATA);
    add(&mut w, B, "/a", Modes::CHILD);
    assert_eq!(fired(&mut w, "/a", Table::Data), [1]);
    assert_eq!(fired(&mut w, "/a", Table::Data), [0u32; 0]);
    assert_eq!(fired(&mut w, "/a", Table::Child), [2]);
    assert_eq!(sizes(&w), (0, 0, 0));
}

#[test]
fn watch_changes_invalidate_cached_watchers() {
    let mut w = Watches::default();
    add(&mut w, A, "/a", Modes::PERSISTENT);
    assert_eq!(fired(&mut w, "/a", Table::Data), [1]);
    assert_eq!(fired(&mut w, "/a", Table::Data), [1]);
    add(&mut w, B, "/a", Modes::DATA);
    assert_eq!(fired(&mut w, "/a", Table::Data), [1, 2]);
    assert_eq!(fired(&mut w, "/a", Table::Data), [1]);
    assert!(w.remove(A, "/a", Modes::ANY));
    add(&mut w, B, "/b", Modes::PERSISTENT);
    assert_eq!(fired(&mut w, "/b", Table::Data), [2]);
}

#[test]
fn recursive_watch_fires_once_for_descendants_and_not_for_child_events() {
    let mut w = Watches::default();
    add(&mut w, A, "/", Modes::RECURSIVE);
    add(&mut w, A, "/a/b", Modes::RECURSIVE);
    add(&mut w, B, "/a/b/c", Modes::DATA);
    assert_eq!(fired(&mut w, "/a/b/c", Table::Data), [1, 2]);
    assert_eq!(fired(&mut w, "/a/b/c", Table::Data), [1]);
    assert_eq!(fired(&mut w, "/x", Table::Data), [1]);
    assert_eq!(fired(&mut w, "/a/b", Table::Child), [0u32; 0]);
    assert!(w.remove(A, "/", Modes::RECURSIVE));
    assert_eq!(fired(&mut w, "/x", Table::Data), [0u32; 0]);
    assert_eq!(fired(&mut w, "/a/b", Table::Data), [1]);
}

/// Strings like "xa" hash like "/a", so every change under "/a" would be compared with each of
/// them.
#[test]
fn non_path_is_not_indexed_as_recursive() {
    let mut w = Watches::default();
    for path in ["", "x", "xa", "ya"] {
        add(&mut w, A, path, Modes::RECURSIVE);
    }
    assert!(w.recursive.is_empty());
    assert!(w.remove(A, "xa", Modes::RECURSIVE));
}

#[test]
fn connection_watching_every_level_is_notified_once() {
    let mut w = Watches::default();
    for depth in 1..=200 {
        add(&mut w, B, &"/a".repeat(depth), Modes::RECURSIVE);
        add(&mut w, A, &"/a".repeat(depth), Modes::RECURSIVE);
    }
    assert_eq!(fired(&mut w, &"/a".repeat(201), Table::Data), [1, 2]);
    assert!(w.above.conns.capacity() < 200);
}

#[test]
fn trigger_does_not_scan_each_connection_at_each_level() {
    const LEVELS: u32 = 100;
    let mut w = Watches::default();
    let conns = || (0..640).map(|n| n * 1000);
    for (number, conn) in (0..).zip(conns()) {
        for depth in (1..=LEVELS).filter(|depth| (number + depth) % 3 == 0) {
            let path = "/a".repeat(depth as usize);
            add(&mut w, ConnId(conn), &path, Modes::RECURSIVE);
        }
    }
    let path = "/a".repeat(LEVELS as usize + 1);
    let looked_at = w.recursive.over(&path).map(|(_, at)| &w.paths[*at]);
    let looked_at = looked_at.map(|there| there.blocks(Modes::ANY).count());
    assert!(looked_at.sum::<usize>() <= 10 * LEVELS as usize);
    assert_eq!(fired(&mut w, &path, Table::Data), Vec::from_iter(conns()));

    assert!(!w.remove_some(ConnId(70_000)));
    add(&mut w, A, "/b", Modes::RECURSIVE);
    let others = conns().filter(|conn| *conn != 70_000);
    assert_eq!(fired(&mut w, &path, Table::Data), Vec::from_iter(others));
    assert_eq!(fired(&mut w, "/b/c", Table::Data), [1]);
}

#[test]
fn shared_watches_take_less_than_two_bytes_each() {
    let mut w = Watches::default();
    let paths = Vec::from_iter((0..400).map(|path| format!("/segment-{path:071}")));
    for conn in (0..600).map(ConnId) {
        for path in &paths {
            add(&mut w, conn, path, Modes::DATA);
        }
    }
    assert!(w.bytes() < 2 * w.total(), "{} bytes", w.bytes());
    for path in &paths {
        assert_eq!(fired(&mut w, path, Table::Data), Vec::from_iter(0..600));
    }
    assert_eq!((w.bytes(), sizes(&w)), (0, (0, 0, 0)));
}

#[test]
fn unshared_watch_takes_its_path_and_at_most_84_bytes() {
    // With many connections in turn, each watch has a word of its own in its connection's set.
    for conns in [1, 50] {
        let mut w = Watches::default();
        for number in 0..51_200 {
            let path = format!("/{number:015}");
            add(&mut w, ConnId(number % conns), &path, Modes::PERSISTENT);
        }
        assert!(w.bytes() <= 51_200 * (84 + 16), "{} bytes", w.bytes());
    }
}

#[test]
fn few_watches_do_not_pin_the_memory_of_a_connection_that_has_left() {
    let mut w = Watches::default();
    let path = |number: usize| format!("/{number:0width$}", width = number % 200);
    for number in 0..50_000 {
        let conn = if number % 250 == 0 { B } else { A };
        add(&mut w, conn, &path(number), Modes::DATA);
    }
    let before = w.bytes();
    while w.remove_some(A) {}
    assert!(w.bytes() < before / 20, "{} of {before} bytes", w.bytes());
    for number in 0..50_000 {
        assert_eq!(w.has(B, &path(number), Modes::DATA), number % 250 == 0);
    }
}

#[test]
fn closing_connection_removes_its_watches() {
    let mut w = Watches::default();
    for i in 0..100 {
        add(&mut w, A, &format!("/{i}"), Modes::PERSISTENT);
        add(&mut w, B, &format!("/{i}"), Modes::DATA);
    }
    assert_eq!(w.total(), 300);
    assert!(!w.remove_some(A));
    assert_eq!(sizes(&w), (100, 100, 1));
    assert!(!w.has(A, "/5", Modes::ANY));
    assert!(w.has(B, "/5", Modes::DATA));
    assert!(!w.remove(A, "/5", Modes::ANY));
}

#[test]
fn watches_of_closed_connection_are_removed_in_batches() {
    let mut w = Watches::default();
    add(&mut w, B, "/1", Modes::CHILD);
    for i in 0..2 * BATCH_WATCHES + 1 {
        add(&mut w, A, &format!("/{i}"), Modes::DATA);
    }
    let mut pieces = 1;
    while w.remove_some(A) {
        pieces += 1;
    }
    assert_eq!((pieces, sizes(&w)), (3, (1, 1, 1)));
    assert_eq!(fired(&mut w, "/1", Table::Child), [2]);
}

#[test]
fn removal_batch_is_bounded_by_path_bytes() {
    let mut w = Watches::default();
    for i in 0..10 {
        add(&mut w, A, &format!("/{i}").repeat(50_000), Modes::RECURSIVE);
    }
    assert!(w.remove_some(A));
    assert_eq!(w.count_of(A), 7);
}

#[test]
fn one_connection_cannot_exhaust_the_watch_budget() {
    let account = Account::with_limit(1 << 20);
    let mut w = Watches::new(&account);
    fill(&mut w, A);
    assert!((780..=810).contains(&(w.bytes() * 1000 / account.limit())));
    add(&mut w, B, "/b", Modes::DATA);
    assert_eq!((account.refusals(), w.to_evict()), (1, Vec::new()));
    (2..100).for_each(|conn| fill(&mut w, ConnId(conn)));
    assert!(account.used() <= account.limit() && account.used() > account.limit() / 10 * 9);
    for conn in 1..100 {
        while w.remove_some(ConnId(conn)) {}
    }
    assert_eq!((w.bytes(), account.used()), (0, 0));
}

/// Adds watches until one is refused.
fn fill(watches: &mut Watches, conn: ConnId) {
    let mut paths = (0..1_000_000).map(|n| format!("/{n}"));
    assert!(paths.any(|path| watches.add(conn, &path, Modes::DATA).is_err()));
}

#[test]
fn largest_holder_is_evicted_when_the_tree_takes_the_budget_back() {
    let budget = MemoryBudget::new(4 << 20);
    let mut w = Watches::new(&budget.watches);
    add(&mut w, B, "/b", Modes::DATA);
    fill(&mut w, A);
    let _tree = budget.tree.reserve(budget.tree.limit());
    assert_eq!(w.to_evict(), [(A, w.bytes_of(A))]);
    while w.remove_some(A) {}
    assert_eq!(w.to_evict(), []);
    add(&mut w, B, "/c", Modes::DATA);
}

#[test]
fn refused_first_watch_leaves_no_trace() {
    let mut nothing = Watches::new(&Account::with_limit(0));
    assert_eq!(nothing.add(A, "/0", Modes::DATA), Err(Full));
    assert!(!nothing.remove_some(A));
}

#[test]
fn one_round_of_evictions_frees_what_the_tree_has_taken() {
    let budget = MemoryBudget::new(4 << 20);
    let mut w = Watches::new(&budget.watches);
    for conn in 0..100 {
        for path in 0..20 {
            let path = format!("/{conn}/{path:01000}");
            add(&mut w, ConnId(conn), &path, Modes::DATA);
        }
    }
    let _tree = budget.tree.reserve(budget.tree.limit() / 2);
    let evicted = w.to_evict();
    assert!((20..50).contains(&evicted.len()), "{}", evicted.len());
    for (conn, _) in evicted {
        while w.remove_some(conn) {}
    }
    assert!(w.bytes() <= budget.watches.limit());
}

/// A simple model that maps connection and path to watch modes.
type Model = BTreeMap<(ConnId, String), u8>;

#[derive(Clone, Debug)]
enum Step {
    Add(u32, usize, u8),
    Merge(Vec<(u32, usize, u8)>),
    Remove(u32, usize, u8),
    Trigger(usize, bool),
    Leave(u32),
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        6 => (0..4u32, 0..PATHS.len(), 1..32u8).prop_map(|(c, p, m)| Step::Add(c, p, m)),
        2 => (0..4u32, 0..PATHS.len(), 1..32u8).prop_map(|(c, p, m)| Step::Remove(c, p, m)),
        2 => (0..PATHS.len(), any::<bool>()).prop_map(|(p, data)| Step::Trigger(p, data)),
        1 => proptest::collection::vec((0..4u32, 0..PATHS.len(), 1..32u8), 0..6).prop_map(Step::Merge),
        1 => (0..4u32).prop_map(Step::Leave),
    ]
}

const PATHS: [&str; 5] = ["/", "/a", "/a/b", "/a/b/c", "/x"];

fn is_above(upper: &str, path: &str) -> bool {
    let rest = path.strip_prefix(upper.trim_end_matches('/'));
    upper != path && rest.is_some_and(|rest| rest.starts_with('/'))
}

fn trigger(model: &mut Model, path: &str, table: Table) -> Vec<u32> {
    let (reach, once) = match table {
        Table::Data => (Modes::DATA_TABLE.0, Modes::DATA.0),
        Table::Child => (Modes::CHILD_TABLE.0, Modes::CHILD.0),
    };
    let mut out = BTreeSet::new();
    for ((conn, watched), modes) in model.iter_mut() {
        if watched == path && *modes & reach != 0 {
            *modes &= !once;
            out.insert(conn.0);
        }
        let is_recursive = *modes & Modes::RECURSIVE.0 != 0;
        if table == Table::Data && is_recursive && is_above(watched, path) {
            out.insert(conn.0);
        }
    }
    model.retain(|_, modes| *modes != 0);
    out.into_iter().collect()
}

proptest! {
    #[test]
    fn path_set_matches_a_plain_set(steps in proptest::collection::vec((0..4, 0..16u32), 1..100)) {
        let mut set = PathSet::default();
        let mut model = BTreeSet::new();
        for (step, number) in steps {
            // A few numbers in each of several words.
            let number = number * 11;
            match step {
                0 => prop_assert!(set.pop().map_or(model.is_empty(), |popped| model.remove(&popped))),
                1 => {
                    set.remove(number);
                    model.remove(&number);
                }
                _ => {
                    set.insert(number);
                    model.insert(number);
                }
            }
        }
        while let Some(popped) = set.pop() {
            prop_assert!(model.remove(&popped));
        }
        prop_assert_eq!((model.len(), set.heap_bytes()), (0, 0));
    }

    #[test]
    fn matches_reference_model(steps in proptest::collection::vec(step(), 1..200)) {
        let mut w = Watches::default();
        let mut model = Model::new();
        // The model's connections get numbers in different words of a bit set.
        let spacers = (100..170).map(ConnId);
        add(&mut w, ConnId(0), "/spacer", Modes::DATA);
        spacers.clone().for_each(|conn| add(&mut w, conn, "/spacer", Modes::DATA));
        model.extend(spacers.chain([ConnId(0)]).map(|conn| ((conn, "/spacer".to_owned()), Modes::DATA.0)));
        for step in steps {
            match step {
                Step::Add(conn, path, modes) => {
                    add(&mut w, ConnId(conn), PATHS[path], Modes(modes));
                    *model.entry((ConnId(conn), PATHS[path].to_owned())).or_default() |= modes;
                }
                Step::Merge(watches) => {
                    let mut queue = WatchQueue::default();
                    for (conn, path, modes) in watches {
                        queue.push(ConnId(conn), PATHS[path], Modes(modes));
                        *model.entry((ConnId(conn), PATHS[path].to_owned())).or_default() |= modes;
                    }
                    w.merge(&queue);
                }
                Step::Remove(conn, path, modes) => {
                    let held = model.entry((ConnId(conn), PATHS[path].to_owned())).or_default();
                    let was_there = *held & modes != 0;
                    *held &= !modes;
                    prop_assert_eq!(w.remove(ConnId(conn), PATHS[path], Modes(modes)), was_there);
                }
                Step::Trigger(path, data) => {
                    let table = if data { Table::Data } else { Table::Child };
                    let expected = trigger(&mut model, PATHS[path], table);
                    prop_assert_eq!(fired(&mut w, PATHS[path], table), expected);
                }
                Step::Leave(conn) => {
                    prop_assert!(!w.remove_some(ConnId(conn)));
                    model.retain(|(who, _), _| who.0 != conn);
                }
            }
            model.retain(|_, modes| *modes != 0);
            let modes: u32 = model.values().map(|modes| modes.count_ones()).sum();
            let paths: BTreeSet<_> = model.keys().map(|(_, path)| path).collect();
            let conns: BTreeSet<_> = model.keys().map(|(conn, _)| conn).collect();
            prop_assert_eq!(sizes(&w), (modes as usize, paths.len(), conns.len()));
        }
        for (conn, _) in model.keys() {
            w.remove_some(*conn);
        }
        prop_assert_eq!(w.bytes(), 0);
    }
}

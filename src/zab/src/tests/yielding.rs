//! A candidate whose quorum port nobody reaches.

use super::cluster::Cluster;
use super::*;

/// Three stopped servers with the same history. Server 3 would win an election, and is behind a
/// firewall.
fn firewalled(prepare: impl FnOnce(&mut Cluster)) -> Cluster {
    let mut cluster = Cluster::new(&members(3, 0));
    cluster.start_all();
    cluster.until_served_by(&[1, 2, 3]);
    cluster.commit(3);
    prepare(&mut cluster);
    for id in 1..=3 {
        cluster.crash(id);
    }
    cluster.firewalled.insert(3);
    cluster
}

#[test]
fn unreachable_candidate_yields_and_follows() {
    let mut cluster = firewalled(|_| {});
    let began = cluster.now;
    cluster.start_all();
    cluster.until_served_by(&[1, 2, 3]);
    assert_eq!(cluster.leader(), Some(2));
    assert!(cluster.now < began + millis(25_000), "two attempts");
}

#[test]
fn yielding_candidate_votes_for_an_equal_history() {
    let mut cluster = firewalled(|_| {});
    cluster.start(1);
    cluster.start(3);
    cluster.until_served_by(&[1, 3]);
    assert_eq!(cluster.leader(), Some(1));
}

#[test]
fn yielding_candidate_refuses_an_older_history_and_stands_again() {
    let mut cluster = firewalled(|cluster| {
        cluster.crash(1);
        cluster.commit(2);
    });
    cluster.start(1);
    cluster.start(3);
    cluster.pass(millis(200_000));
    assert!(
        !cluster.nodes[&1]
            .notes
            .contains(&Output::Became(Status::Leading))
    );
    cluster.firewalled.clear();
    cluster.until_served_by(&[1, 3]);
    assert_eq!(cluster.nodes[&1].store.tree.len(), 5);
}

#[test]
fn others_go_on_without_the_uncommitted_tail_of_an_unreachable_candidate() {
    let mut cluster = firewalled(|cluster| {
        cluster.crash(1);
        cluster.crash(2);
        cluster.commit(2);
    });
    cluster.start(1);
    cluster.start(3);
    cluster.pass(millis(4_000));
    cluster.start(2);
    cluster.until_served_by(&[1, 2, 3]);
    assert_eq!(cluster.leader(), Some(2));
}

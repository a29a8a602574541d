//! Empty members with new ids, beside a voter that has data.

use proto::election::PeerState;

use super::cluster::Cluster;
use super::script::said;
use super::*;

/// Longer than every timeout, and than the election's backoff.
const LONG: Duration = Duration::from_secs(200);

/// Servers 1 to 3 serve. Servers 4 and 5 have not started, and list only each other and `old`.
fn beside(old: i64) -> Cluster {
    let mut cluster = Cluster::new(&members(3, 0));
    cluster.start_all();
    cluster.until_served_by(&[1, 2, 3]);
    cluster.commit(3);
    let mut future = members(5, 0);
    future.servers.retain(|id, _| [old, 4, 5].contains(&id.0));
    // Otherwise the newcomers would adopt the old list, because reconfiguration is enabled.
    future.version = cluster.peer(old).committed_config().version;
    for id in [4, 5] {
        cluster.add(id, &future);
        cluster.nodes.get_mut(&id).unwrap().store.accepted = future.version.epoch();
    }
    cluster
}

fn assert_nothing_is_founded(cluster: &mut Cluster) {
    cluster.pass(LONG);
    for id in [4, 5] {
        assert_eq!(cluster.peer(id).current_epoch(), Epoch::ZERO);
        assert!(cluster.peer(id).record().standing.has_vote());
    }
}

#[test]
fn newcomers_wait_for_as_long_as_a_voter_with_data_responds() {
    for old in [1, 3] {
        for gap in [Duration::ZERO, LONG] {
            let mut cluster = beside(old);
            cluster.start(4);
            cluster.pass(gap);
            cluster.start(5);
            assert_nothing_is_founded(&mut cluster);
            assert_eq!(cluster.peer(4).voter_with_data(), Some(ServerId(old)));

            (1..=3).for_each(|id| cluster.crash(id));
            cluster.pass(millis(7000));
            assert!(cluster.serves(&[4, 5]));
        }
    }
}

#[test]
fn newcomers_wait_beside_a_voter_that_has_lost_its_quorum() {
    let mut cluster = beside(1);
    (2..=3).for_each(|id| cluster.crash(id));
    (4..=5).for_each(|id| cluster.start(id));
    assert_nothing_is_founded(&mut cluster);
}

#[test]
fn response_counts_until_the_wait_for_a_better_vote_ends() {
    let mut cluster = beside(1);
    cluster.muted.extend([(1, 4), (1, 5)]);
    (4..=5).for_each(|id| cluster.start(id));
    cluster.run();
    cluster.muted.clear();
    for id in [4, 5] {
        let response = said(PeerState::Following, 3, Zxid::ZERO, 1);
        cluster.input(id, Input::Notification(ServerId(1), response));
    }
    assert_nothing_is_founded(&mut cluster);
}

#[test]
fn only_a_quorum_that_was_declared_new_founds_an_ensemble_beside_data() {
    for order in [[4, 5], [5, 4]] {
        let mut cluster = beside(1);
        (4..=5).for_each(|id| cluster.start(id));
        for id in order {
            assert_nothing_is_founded(&mut cluster);
            cluster.crash(id);
            cluster.nodes.get_mut(&id).unwrap().store.is_declared_new = true;
            cluster.start(id);
        }
        cluster.until_served_by(&[4, 5]);
    }
}

#[test]
fn forged_notification_delays_a_first_start_by_seconds() {
    let mut cluster = Cluster::new(&members(3, 0));
    for id in [1, 2] {
        cluster.start(id);
        cluster.run();
        let forged = said(PeerState::Following, 9, z(9, 9), 9);
        cluster.input(id, Input::Notification(ServerId(3), forged));
    }
    cluster.pass(millis(7000));
    assert!(cluster.serves(&[1, 2]));
}

#[test]
fn first_start_waits_for_no_timeout_whenever_the_last_member_comes() {
    for late in 1..=3 {
        for events in 0..80 {
            let mut cluster = Cluster::new(&members(3, 0));
            (1..=3)
                .filter(|id| *id != late)
                .for_each(|id| cluster.start(id));
            for _ in 0..events {
                if !cluster.happen(0) {
                    cluster.now += millis(200);
                    cluster.tick_all();
                }
            }
            cluster.start(late);
            cluster.pass(millis(2000));
            assert!(cluster.serves(&[1, 2, 3]), "{late} after {events} events");
        }
    }
}

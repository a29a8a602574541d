//! Planned hand-overs.

use proto::additions::hand_over::Refusal;

use super::cluster::Cluster;
use super::*;

/// Three voters, of which server 3 leads, and an observer.
fn ensemble() -> Cluster {
    let mut cluster = Cluster::new(&members(3, 1));
    cluster.heartbeat = Some(Heartbeat::with_timeout(millis(500)));
    cluster.start_all();
    cluster.until_served_by(&[1, 2, 3, 4]);
    assert_eq!(cluster.leader(), Some(3));
    cluster.commit(3);
    cluster
}

fn request(to: Option<i64>) -> Input {
    let to = to.map(ServerId);
    Input::HandOver { to, ticket: 7 }
}

fn has_noted(cluster: &Cluster, id: i64, output: &Output) -> bool {
    cluster.nodes[&id].notes.contains(output)
}

fn is_refused(cluster: &Cluster, id: i64, why: Refusal) -> bool {
    has_noted(cluster, id, &Output::HandOverRefused { why, ticket: 7 })
}

/// Runs single events, without advancing the clock.
fn run_until(cluster: &mut Cluster, holds: impl Fn(&Cluster) -> bool) {
    while !holds(cluster) {
        assert!(cluster.happen(0), "no event is left");
    }
}

/// The server handles no input, and its links stay open.
fn freeze(cluster: &mut Cluster, id: i64) {
    let node = cluster.nodes.get_mut(&id).unwrap();
    node.peer = None;
    node.serving = None;
}

#[test]
fn any_member_can_request_and_no_timer_runs() {
    let mut cluster = ensemble();
    let began = cluster.now;
    for (asked, to) in [(3, 1), (2, 3), (4, 2), (1, 1)] {
        let last = cluster.propose(5);
        cluster.input(asked, request(Some(to)));
        assert_eq!(cluster.leader(), Some(to));
        assert!(cluster.serves(&[1, 2, 3, 4]));
        assert_eq!(cluster.history.last(), Some(&last));
        cluster.assert_trees_equal(&[1, 2, 3, 4]);
    }
    assert_eq!(cluster.now, began);
}

#[test]
fn old_leader_applies_all_before_its_role_ends() {
    let mut cluster = ensemble();
    cluster.step(3, request(Some(1)));
    run_until(&mut cluster, |cluster| {
        has_noted(cluster, 3, &Output::PausePrep)
    });
    let last = cluster.propose(5);
    run_until(&mut cluster, |cluster| !cluster.serves(&[3]));
    assert_eq!(cluster.nodes[&3].store.tree_zxid, last);
}

#[test]
fn unsuitable_successors_are_refused() {
    let mut cluster = ensemble();
    cluster.cut_off(2);
    cluster.run();
    let epoch = cluster.nodes[&3].serving;
    for (to, why) in [
        (9, Refusal::UNKNOWN_SERVER),
        (4, Refusal::NOT_A_VOTER),
        (2, Refusal::NOT_CONNECTED),
    ] {
        for asked in [1, 3, 4] {
            cluster.input(asked, request(Some(to)));
            assert!(is_refused(&cluster, asked, why), "{why} at {asked}");
        }
    }
    cluster.input(1, request(Some(3)));
    assert_eq!(cluster.nodes[&3].serving, epoch);
    assert!(!has_noted(&cluster, 3, &Output::PausePrep));
}

#[test]
fn silent_successor_is_refused_without_a_pause() {
    let mut cluster = ensemble();
    freeze(&mut cluster, 2);
    cluster.input(3, request(Some(2)));
    cluster.input(1, request(Some(1)));
    assert!(is_refused(&cluster, 1, Refusal::IN_PROGRESS));
    cluster.until("the refusal", |cluster| !cluster.peer(3).is_handing_over());
    assert!(is_refused(&cluster, 3, Refusal::LAGS));
    assert!(!has_noted(&cluster, 3, &Output::PausePrep));
    assert_eq!(cluster.leader(), Some(3));
}

#[test]
fn leader_chooses_the_highest_id_that_responds() {
    let mut cluster = ensemble();
    cluster.input(3, request(None));
    assert_eq!(cluster.leader(), Some(2));
    freeze(&mut cluster, 3);
    let began = cluster.now;
    cluster.input(2, request(None));
    cluster.until("the hand-over", |cluster| cluster.leader() == Some(1));
    assert!(cluster.now <= began + millis(200));
}

#[test]
fn prep_resumes_if_the_successor_fails_during_the_pause() {
    for fail in [Cluster::crash, freeze] {
        let mut cluster = ensemble();
        let epoch = cluster.nodes[&3].serving;
        cluster.step(3, request(Some(1)));
        run_until(&mut cluster, |cluster| {
            has_noted(cluster, 3, &Output::PausePrep)
        });
        fail(&mut cluster, 1);
        cluster.propose(1);
        cluster.until("the end of the pause", |cluster| {
            has_noted(cluster, 3, &Output::ResumePrep)
        });
        let last = cluster.commit(1);
        assert_eq!(cluster.history.last(), Some(&last));
        assert_eq!(cluster.nodes[&3].serving, epoch);
    }
}

#[test]
fn election_follows_if_the_designated_successor_dies() {
    let mut cluster = ensemble();
    let began = cluster.now;
    cluster.step(3, request(Some(1)));
    run_until(&mut cluster, |cluster| !cluster.serves(&[1]));
    cluster.crash(1);
    cluster.until_served_by(&[2, 3]);
    assert!(cluster.now < began + millis(3000), "far below initLimit");
}

#[test]
fn successor_gives_up_if_no_other_voter_was_told() {
    let mut cluster = ensemble();
    let began = cluster.now;
    cluster.step(3, request(Some(1)));
    run_until(&mut cluster, |cluster| {
        has_noted(cluster, 3, &Output::PausePrep)
    });
    cluster.cut_off(2);
    run_until(&mut cluster, |cluster| !cluster.serves(&[1]));
    cluster.crash(3);
    cluster.reconnect(2);
    cluster.until_served_by(&[1, 2]);
    assert!(cluster.now < began + millis(3000), "far below initLimit");
}

#[test]
fn learners_wait_for_a_successor_with_a_slow_disk() {
    let mut cluster = ensemble();
    cluster.stall_disk(1);
    cluster.input(3, request(Some(1)));
    cluster.pass(millis(2000));
    cluster.resume_disk(1);
    cluster.until_served_by(&[1, 2, 3]);
    assert_eq!(cluster.leader(), Some(1));
}

#[test]
fn successor_gives_up_when_its_learners_have() {
    let mut cluster = ensemble();
    let began = cluster.now;
    cluster.stall_disk(1);
    cluster.input(3, request(Some(1)));
    cluster.until_served_by(&[2, 3]);
    assert_eq!(cluster.peer(1).status(), Status::Looking);
    cluster.resume_disk(1);
    cluster.until_served_by(&[1, 2, 3]);
    assert!(cluster.now < began + millis(6000), "below initLimit");
}

#[test]
fn stopping_leader_hands_over_and_does_not_follow() {
    let mut cluster = ensemble();
    cluster.input(3, Input::Stopping);
    assert_eq!(cluster.leader(), Some(2));
    assert!(cluster.serves(&[1, 2, 4]));
    assert_eq!(cluster.peer(3).status(), Status::Looking);

    // Server 1 alone is no quorum.
    cluster.crash(3);
    cluster.input(2, Input::Stopping);
    assert_eq!(cluster.leader(), Some(2));
    assert!(!cluster.peer(2).is_handing_over());
}

#[test]
fn leader_hands_over_before_the_zxid_counter_ends() {
    let mut cluster = Cluster::new(&members(3, 0));
    cluster.counter_end = 128;
    cluster.heartbeat = Some(Heartbeat::with_timeout(millis(500)));
    cluster.start_all();
    cluster.until_served_by(&[1, 2, 3]);
    cluster.commit(125);
    cluster.pass(millis(2000));
    assert_eq!(cluster.leader(), Some(3));
    cluster.commit(1);
    cluster.pass(millis(2000));
    assert_eq!(cluster.leader(), Some(2));
    assert_eq!(cluster.history.len(), 126);
}

#[test]
fn leader_whose_data_dir_hangs_hands_over_only_to_a_quorum_with_working_ones() {
    use crate::DataDirHealth::{Hangs, Slow, Works};
    for (own, of_follower, leader) in [(Hangs, Works, 2), (Hangs, Slow, 3), (Slow, Works, 3)] {
        let mut cluster = ensemble();
        cluster.input(1, Input::DataDir(of_follower));
        cluster.input(3, Input::DataDir(own));
        cluster.until("the end", |cluster| !cluster.peer(3).is_handing_over());
        assert_eq!(cluster.leader(), Some(leader));
        assert_eq!(has_noted(&cluster, 3, &Output::PausePrep), leader != 3);
    }
}

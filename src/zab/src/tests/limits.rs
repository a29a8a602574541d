//! Operator-configured limits for leaders, and for followers that serve observers. Learner N is on
//! link N. Learners above 3 are observers.

use proto::quorum::PacketKind;

use super::script::*;
use super::*;

const NONE: [&str; 0] = [];
/// Even a learner that is fully up to date.
#[test]
fn force_snapshot_sync_applies_to_every_learner() {
    let mut config = config(3, members(3, 1));
    config.always_snapshot = true;
    let mut script = Script::elected(config, used(3, 3));
    script.greet(1, 1);
    script.persist_all();
    assert_eq!(script.ack_epoch(1, 1, z(1, 3))[2..], ["1 <- snapshot"]);
}

/// Server 3 is the serving leader, with follower 1. One learner at a time may get a snapshot, and
/// one a DIFF.
fn limited() -> Script {
    let mut config = config(3, members(3, 3));
    config.snapshot_syncs_max = 1;
    config.diff_syncs_max = 1;
    let mut script = Script::elected(config, used(3, 3));
    script.greet(1, 1);
    script.persist_all();
    script.ack_epoch(1, 1, z(1, 3));
    script.persist_all();
    script.from(1, PacketKind::ACK, z(2, 0));
    assert_eq!(script.peer.serving(), Some(Epoch(2)));
    script.persist_all();
    script
}

#[test]
fn observers_over_sync_limit_are_rejected_until_a_slot_frees() {
    let link = LinkId(4);
    for (last, first, second, sent) in [
        (z(1, 3), "4 <- DIFF 1.3", "5 <- DIFF 1.3", Input::Sent(link)),
        (
            Zxid(-1),
            "4 <- snapshot",
            "5 <- snapshot",
            Input::SentSnapshot(link, z(1, 3)),
        ),
    ] {
        let mut script = limited();
        script.greet(4, 1);
        script.greet(5, 1);
        assert_eq!(script.ack_epoch(4, 1, last)[0], first);
        assert_eq!(script.ack_epoch(5, 1, last), ["5 close"]);
        script.step(sent);
        script.greet(5, 1);
        assert_eq!(
            script.ack_epoch(5, 1, last),
            ["5 close"],
            "what was sent is not there yet"
        );
        script.from(4, PacketKind::ACK, z(2, 0));
        script.greet(5, 1);
        assert_eq!(script.ack_epoch(5, 1, last)[0], second);
        script.step(Input::Down(LinkId(5)));
        script.greet(6, 1);
        assert_ne!(
            script.ack_epoch(6, 1, last),
            ["6 close"],
            "it left its place"
        );
    }
}

#[test]
fn snapshot_and_diff_syncs_are_counted_separately() {
    let mut script = limited();
    script.greet(4, 1);
    script.greet(5, 1);
    assert_eq!(script.ack_epoch(4, 1, Zxid(-1))[0], "4 <- snapshot");
    assert_eq!(script.ack_epoch(5, 1, z(1, 3))[0], "5 <- DIFF 1.3");
    let under_way = |script: &Script| {
        [SyncKind::Snapshot, SyncKind::Log].map(|kind| script.peer.syncs_under_way(kind))
    };
    assert_eq!(under_way(&script), [1, 1]);
    script.from(5, PacketKind::ACK, z(2, 0));
    assert_eq!(under_way(&script), [1, 0]);
}

#[test]
fn followers_bypass_sync_limit_but_count_towards_it() {
    let mut script = limited();
    script.greet(4, 1);
    script.ack_epoch(4, 1, z(1, 3));
    script.greet(2, 1);
    assert_eq!(script.ack_epoch(2, 1, z(1, 3))[0], "2 <- DIFF 1.3");
    script.from(4, PacketKind::ACK, z(2, 0));
    script.greet(5, 1);
    assert_eq!(script.ack_epoch(5, 1, z(1, 3)), ["5 close"]);
}

#[test]
fn observers_that_came_before_the_epoch_are_limited_too() {
    let mut config = config(3, members(3, 3));
    config.diff_syncs_max = 2;
    let mut script = Script::elected(config, used(3, 3));
    for id in [4, 5, 1] {
        script.greet(id, 1);
    }
    script.persist_all();
    let out = [4, 5, 1]
        .map(|id| script.ack_epoch(id, 1, z(1, 3)))
        .concat();
    let is_there = |line: &str| out.iter().any(|said| said == line);
    assert!(is_there("1 <- DIFF 1.3"), "{out:?}");
    assert!(is_there("5 close") && !is_there("4 close"), "{out:?}");
}

/// A leader is waiting for epochs, and server `voter` goes back to LOOKING after `after`.
fn voter_looks(
    by: &[i64],
    voter: i64,
    max: Option<Duration>,
    after: Duration,
) -> (Vec<String>, u64) {
    let mut config = config(3, members(5, 0));
    config.epoch_wait_max = max;
    let mut script = Script::elected_with(config, used(3, 3), by);
    script.pass(after);
    let vote = said(proto::election::PeerState::Looking, 3, z(1, 3), 1);
    let out = script.step(Input::Notification(ServerId(voter), vote));
    (out, script.peer.aborted_leaderships())
}

#[test]
fn leader_past_epoch_wait_gives_up_when_voter_is_looking() {
    let gives_up = (vec!["became Looking".to_owned()], 1);
    let goes_on = (Vec::new(), 0);
    assert_eq!(
        voter_looks(&[1, 2], 1, Some(millis(1000)), millis(1001)),
        gives_up
    );
    assert_eq!(
        voter_looks(&[1, 2], 1, Some(millis(1000)), millis(1000)),
        goes_on
    );
    assert_eq!(voter_looks(&[1, 2], 1, None, millis(5000)), goes_on);
    assert_eq!(
        voter_looks(&[1, 2], 4, Some(millis(1000)), millis(5000)),
        goes_on,
        "it is none of those who elected it"
    );
}

/// Server 1 elects server 3, and then sends this vote. Returns how long server 3 keeps leading.
fn leads_for(leader: i64, round: i64, is_joined: bool) -> Duration {
    let mut script = Script::elected_with(config(3, members(3, 0)), used(3, 3), &[1]);
    let vote = Notification {
        election_epoch: round,
        ..said(proto::election::PeerState::Looking, leader, z(1, 3), 1)
    };
    script.step(Input::Notification(ServerId(1), vote));
    if is_joined {
        script.greet(2, 1);
        script.persist_all();
    }
    let began = script.now;
    while script.peer.status() == Status::Leading {
        script.pass(script.peer.deadline().unwrap() - script.now);
    }
    script.now - began
}

#[test]
fn leader_gives_up_early_when_vote_is_withdrawn() {
    let config = config(3, members(3, 0));
    let short = config.tick / 2;
    let long = config.init_limit;
    assert_eq!(leads_for(2, 1, false), short, "another candidate");
    assert_eq!(leads_for(3, 2, false), short, "another round");
    assert_eq!(leads_for(3, 1, false), long, "the vote is repeated");
    assert_eq!(leads_for(2, 1, true), long, "another voter has come");
}

/// Server 1 votes but cannot reach the quorum port, so it withdraws each vote. Server 2 is slow to
/// connect.
#[test]
fn a_leader_that_gave_up_early_waits_longer_the_next_time() {
    let config = config(3, members(3, 0));
    let short = config.tick / 2;
    let long = config.init_limit;
    let mut script = Script::elected_with(config, used(3, 3), &[1]);
    let vote = |leader, round| {
        let looking = proto::election::PeerState::Looking;
        let vote = Notification {
            election_epoch: round,
            ..said(looking, leader, z(1, 3), 1)
        };
        Input::Notification(ServerId(1), vote)
    };
    for round in 2..10 {
        script.step(vote(1, 2 * round));
        let began = script.now;
        while script.peer.status() == Status::Leading {
            script.pass(script.peer.deadline().unwrap() - script.now);
        }
        assert_eq!(script.now - began, long.min(short * (1 << (round - 2))));
        if round > 2 {
            // The server yields, and stands again because no other candidate appears.
            script.step(vote(3, 2 * round));
            script.pass(2 * long);
        }
        script.step(vote(3, 2 * round));
        assert_eq!(script.pass(millis(200)), ["became Leading"]);
    }
}

/// A Java leader keeps proposing after designating a successor, so the old leader's log is the
/// longer one.
#[test]
fn a_leader_whose_voter_is_ahead_does_not_wait_for_long() {
    let leads_for = |ahead: i64, is_joined: bool| {
        let mut script = Script::elected(config(3, members(3, 1)), used(3, 3));
        for id in [1, 2, 4] {
            script.greet(id, 1);
        }
        script.persist_all();
        script.ack_epoch(ahead, 1, z(1, 4));
        if is_joined {
            script.ack_epoch(2, 1, z(1, 3));
            script.persist_all();
        }
        let began = script.now;
        while script.peer.status() == Status::Leading {
            script.pass(script.peer.deadline().unwrap() - script.now);
        }
        script.now - began
    };
    let config = config(3, members(3, 1));
    let short = config.tick / 2;
    let long = config.init_limit;
    assert_eq!(leads_for(1, false), short);
    assert_eq!(leads_for(1, true), long, "another voter has promised");
    assert_eq!(leads_for(4, false), long, "an observer cannot lead");
}

#[test]
fn leader_with_fixed_epoch_ignores_looking_voters() {
    let mut config = config(3, members(3, 0));
    config.epoch_wait_max = Some(Duration::ZERO);
    let mut script = Script::elected(config, used(3, 3));
    script.greet(1, 1);
    script.pass(millis(100));
    let vote = said(proto::election::PeerState::Looking, 3, z(1, 3), 1);
    assert_eq!(script.step(Input::Notification(ServerId(2), vote)), NONE);
}

#[test]
fn a_follower_that_serves_observers_has_the_same_limits() {
    let mut config = config(1, members(3, 2));
    config.serves_observers = true;
    config.diff_syncs_max = 1;
    let mut script = Script::new(config, used(3, 3));
    script.find_leader();
    script.ask(2);
    script.join(z(1, 3));
    script.greet(4, 1);
    script.greet(5, 1);
    assert_eq!(script.ack_epoch(4, 1, z(1, 3))[0], "4 <- DIFF 1.3");
    assert_eq!(script.ack_epoch(5, 1, z(1, 3)), ["5 close"]);
    script.from(4, PacketKind::ACK, z(2, 0));
    script.greet(5, 1);
    assert_eq!(script.ack_epoch(5, 1, z(1, 3))[0], "5 <- DIFF 1.3");
}

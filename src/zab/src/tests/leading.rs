//! Rules for leaders, one per test. Learner N is on link N, and learner 4 is an observer.

use proto::quorum::PacketKind;

use super::script::*;
use super::*;

pub(super) const NONE: [&str; 0] = [];

#[test]
fn new_epoch_is_sent_once_quorum_reported_and_it_is_durable() {
    let mut script = Script::leading(used(3, 3));
    assert_eq!(
        script.greet(4, 8),
        NONE,
        "an observer is heard and does not count"
    );
    assert_eq!(script.greet(1, 5), ["write accepted 9"]);
    assert_eq!(script.greet(2, 9), NONE, "too late to raise it");
    let expected = [
        "write seen 9.0",
        "1 <- LEADERINFO 9.0",
        "2 <- LEADERINFO 9.0",
        "4 <- LEADERINFO 9.0",
    ];
    assert_eq!(script.persist(), expected);
}

/// Otherwise that voter could not follow for as long as this epoch lasts.
#[test]
fn voter_with_later_epoch_forces_election_with_higher_epoch() {
    let mut script = Script::leading_two(used(3, 3));
    assert_eq!(
        script.greet(4, 20),
        ["4 <- LEADERINFO 2.0"],
        "an observer has to wait"
    );
    script.step(Input::Down(LinkId(2)));
    assert_eq!(
        script.greet(2, 7).last().map(String::as_str),
        Some("became Looking")
    );
    script.persist_all();
    for id in [1, 2] {
        let vote = Notification {
            election_epoch: 2,
            ..said(proto::election::PeerState::Looking, 3, z(1, 3), 2)
        };
        script.step(Input::Notification(ServerId(id), vote));
    }
    assert_eq!(script.pass(millis(200)), ["became Leading"]);
    assert_eq!(script.greet(1, 2), ["write accepted 8"]);
}

/// Otherwise the write of the timeline would make each failover slower.
#[test]
fn history_is_sent_while_the_leader_enters_its_epoch() {
    let mut script = Script::leading(used(3, 3));
    script.greet(1, 1);
    script.persist_all();
    let expected = [
        "write record",
        "write current 2",
        "1 <- DIFF 1.3",
        "1 <- history (1.1, 1.3] Committed",
        "1 <- NEWLEADER 2.0",
    ];
    assert_eq!(script.ack_epoch(1, 1, z(1, 1)), expected);

    assert_eq!(script.from(1, PacketKind::ACK, z(2, 0)), NONE);
    assert_eq!(script.persist(), NONE);
    let expected = ["write config 2.0", "serve 2", "1 <- UPTODATE -1"];
    assert_eq!(script.persist(), expected);
}

#[test]
fn leader_does_not_serve_before_its_own_epoch_is_durable() {
    let mut script = Script::leading(used(3, 3));
    for id in [1, 2] {
        script.greet(id, 1);
    }
    script.persist_all();
    for id in [1, 2] {
        script.ack_epoch(id, 1, z(1, 3));
        script.from(id, PacketKind::ACK, z(2, 0));
    }
    assert_eq!(script.peer.serving(), None);

    script.persist_all();
    assert_eq!(script.peer.serving(), Some(Epoch(2)));
}

#[test]
fn zookeeper_3104_newleader_follows_snapshot_and_its_txns() {
    let mut script = Script::leading(used(3, 1));
    script.greet(1, 0);
    script.persist_all();
    script.ack_epoch(1, 0, Zxid(-1));
    script.greet(2, 1);
    script.ack_epoch(2, 1, z(1, 9));
    assert_eq!(
        script.writes,
        [],
        "neither counts: one asks for a snapshot, one has a more recent history"
    );
    let mut script = Script::leading(used(3, 1));
    script.greet(1, 0);
    script.persist_all();
    assert_eq!(script.ack_epoch(1, 0, z(0, 7))[2..], ["1 <- snapshot"]);
    let expected = ["1 <- history (1.1, 1.3] Committed", "1 <- NEWLEADER 2.0"];
    let out = script.step(Input::SentSnapshot(LinkId(1), z(1, 1)));
    assert_eq!(out, expected, "the tree has what is delivered");
}

/// Java learners keep their log when they get a snapshot, and on restart replay the entries above
/// the snapshot's zxid. That zxid is above all entries of earlier epochs only if the leader is
/// serving.
#[test]
fn leader_not_yet_serving_truncates_tail_of_later_epoch() {
    let entered = || Durable {
        accepted_epoch: Epoch(3),
        current_epoch: Epoch(3),
        ..used(3, 3)
    };
    let answer = |durable, last| {
        let mut script = Script::leading(durable);
        script.greet(1, 2);
        script.persist_all();
        script.ack_epoch(1, 2, last).split_off(2)
    };
    let cut = ["1 <- TRUNC 1.3", "1 <- NEWLEADER 4.0"];
    assert_eq!(answer(entered(), z(2, 1)), cut);
    assert_eq!(answer(entered(), z(2, 0)), ["1 <- snapshot"], "no tail");
    let restored = Durable {
        is_restored: true,
        ..entered()
    };
    assert_eq!(answer(restored, z(2, 1)), ["1 <- snapshot"]);

    let mut script = Script::leading_two(entered());
    script.greet(4, 2);
    assert_eq!(script.ack_epoch(4, 2, z(2, 1)), ["4 <- snapshot"]);
}

/// A fuzzy snapshot contains parts of the transactions applied while it is sent. A learner that
/// served without the rest would expose half a transaction.
#[test]
fn txns_committed_during_snapshot_precede_newleader() {
    let mut script = Script::leading_two(used(3, 3));
    script.greet(4, 0);
    assert_eq!(script.ack_epoch(4, 0, Zxid(-1)), ["4 <- snapshot"]);
    script.propose([z(2, 1), z(2, 2)]);
    script.persist_all();
    let out = script.from(1, PacketKind::ACK, z(2, 1));
    assert!(!out.iter().any(|line| line.starts_with("4 ")), "{out:?}");
    let expected = ["4 <- history (1.3, 2.1] Committed", "4 <- NEWLEADER 2.0"];
    let out = script.step(Input::SentSnapshot(LinkId(4), z(1, 3)));
    assert_eq!(out, expected);
    script.from(1, PacketKind::ACK, z(2, 2));
    let expected = ["4 <- UPTODATE -1", "4 <- history (2.1, 2.2] Inform"];
    assert_eq!(script.from(4, PacketKind::ACK, z(2, 0)), expected, "once");
}

#[test]
fn newer_history_disconnects_and_repeated_ackepoch_does_not_count() {
    let mut script = Script::leading(used(3, 3));
    script.greet(1, 1);
    script.greet(2, 1);
    script.persist_all();
    assert_eq!(script.ack_epoch(1, 1, z(1, 4)), ["1 close"]);
    assert_eq!(script.ack_epoch(2, -1, z(1, 9)), NONE);
    script.greet(1, 1);
    assert_eq!(
        script.ack_epoch(1, 2, z(1, 1)),
        ["1 close"],
        "the epoch is compared first"
    );
    script.greet(1, 1);
    let out = script.ack_epoch(1, 1, z(1, 3));
    assert_eq!(out[..2], ["write record", "write current 2"]);
}

#[test]
fn zookeeper_4685_newleader_ack_may_follow_proposal_acks() {
    let mut script = Script::leading(used(3, 3));
    script.greet(1, 1);
    script.persist_all();
    script.ack_epoch(1, 1, z(1, 1));
    script.persist_all();
    assert_eq!(script.from(1, PacketKind::ACK, z(1, 2)), NONE);
    assert_eq!(script.from(1, PacketKind::ACK, z(1, 3)), NONE);
    let out = script.from(1, PacketKind::ACK, z(2, 0));
    assert_eq!(out.last().map(String::as_str), Some("1 <- UPTODATE -1"));
}

#[test]
fn zookeeper_4394_nothing_is_sent_between_newleader_and_uptodate() {
    let mut script = Script::leading_two(used(3, 3));
    script.from(1, PacketKind::PING, z(2, 0));
    script.step(Input::Down(LinkId(1)));
    script.greet(1, 2);
    let expected = [
        "1 <- DIFF 1.3",
        "1 <- history (1.2, 1.3] Committed",
        "1 <- NEWLEADER 2.0",
    ];
    assert_eq!(script.ack_epoch(1, -1, z(1, 2)), expected);
    let out = script.propose([z(2, 1), z(2, 2), z(2, 3)]);
    let expected = [
        "2 <- PROPOSAL 2.1",
        "2 <- PROPOSAL 2.2",
        "2 <- PROPOSAL 2.3",
        "write log 2.1 2.2 2.3",
    ];
    assert_eq!(out, expected);
    script.step(Input::Persisted(Mark::Log(z(2, 3))));
    script.writes.clear();
    assert_eq!(
        script.from(2, PacketKind::ACK, z(2, 1)),
        ["2 <- COMMIT 2.1", "deliver 2.1"]
    );
    // First from the log, then from memory, then the uncommitted proposals.
    let expected = [
        "1 <- UPTODATE -1",
        "1 <- history (1.3, 2.1] Committed",
        "1 <- PROPOSAL 2.2",
        "1 <- PROPOSAL 2.3",
    ];
    assert_eq!(script.from(1, PacketKind::ACK, z(2, 0)), expected);
}

#[test]
fn what_is_committed_and_not_durable_here_is_sent_from_memory() {
    let mut script = Script::leading_two(used(3, 3));
    script.greet(4, 0);
    script.ack_epoch(4, 1, z(1, 3));
    script.propose([z(2, 1), z(2, 2)]);
    script.from(1, PacketKind::ACK, z(2, 1));
    script.from(2, PacketKind::ACK, z(2, 1));
    assert_eq!(
        script.from(4, PacketKind::ACK, z(2, 0)),
        ["4 <- UPTODATE -1", "4 <- INFORM 2.1"]
    );
    script.from(1, PacketKind::ACK, z(2, 2));
    let out = script.from(2, PacketKind::ACK, z(2, 2));
    assert_eq!(
        out,
        [
            "1 <- COMMIT 2.2",
            "2 <- COMMIT 2.2",
            "4 <- INFORM 2.2",
            "deliver 2.2"
        ]
    );
    assert_eq!(script.persist(), NONE);
}

/// The leader's own disk lags. What a quorum of followers has is committed, and a follower must
/// keep it.
#[test]
fn a_follower_keeps_what_is_committed_without_this_server() {
    let mut script = Script::leading_two(used(3, 3));
    script.propose([z(2, 1), z(2, 2), z(2, 3)]);
    script.from(1, PacketKind::ACK, z(2, 2));
    script.from(2, PacketKind::ACK, z(2, 2));
    script.step(Input::Down(LinkId(1)));
    script.greet(1, 2);
    assert_eq!(
        script.ack_epoch(1, -1, z(2, 2)),
        ["1 <- DIFF 2.2", "1 <- NEWLEADER 2.0"]
    );
    assert_eq!(
        script.from(1, PacketKind::ACK, z(2, 0)),
        ["1 <- UPTODATE -1", "1 <- PROPOSAL 2.3"]
    );
    script.step(Input::Down(LinkId(2)));
    script.greet(2, 2);
    let expected = [
        "2 <- DIFF 2.2",
        "2 <- PROPOSAL 2.2",
        "2 <- COMMIT 2.2",
        "2 <- NEWLEADER 2.0",
    ];
    assert_eq!(script.ack_epoch(2, -1, z(2, 1)), expected);
}

#[test]
fn a_quorum_commits_with_or_without_this_server() {
    let mut script = Script::leading_two(used(3, 3));
    script.propose([z(2, 1)]);
    assert_eq!(script.from(1, PacketKind::ACK, z(2, 1)), NONE);
    let expected = ["1 <- COMMIT 2.1", "2 <- COMMIT 2.1", "deliver 2.1"];
    assert_eq!(script.from(2, PacketKind::ACK, z(2, 1)), expected);
    assert_eq!(script.persist(), NONE);
    script.propose([z(2, 2)]);
    assert_eq!(script.persist(), NONE);
    let expected = ["1 <- COMMIT 2.2", "2 <- COMMIT 2.2", "deliver 2.2"];
    assert_eq!(script.from(2, PacketKind::ACK, z(2, 2)), expected);
    assert_eq!(script.from(1, PacketKind::ACK, z(2, 2)), NONE);
}

#[test]
fn acks_are_cumulative_and_unproposed_ack_disconnects() {
    let mut script = Script::leading_two(used(3, 3));
    script.propose([z(2, 1), z(2, 2), z(2, 3)]);
    script.persist();
    let out = script.from(1, PacketKind::ACK, z(2, 3));
    assert_eq!(out.len(), 2 * 3 + 1);
    assert_eq!(script.from(2, PacketKind::ACK, z(2, 2)), NONE);
    assert_eq!(script.from(2, PacketKind::ACK, z(2, 0)), NONE);
    assert_eq!(script.from(2, PacketKind::ACK, z(2, 4)), ["2 close"]);
}

/// Such a zxid sorts between the history and the first proposal, so a quorum of these ACKs would
/// commit an entry that does not exist.
#[test]
fn ack_of_unknown_zxid_of_earlier_epoch_closes_the_link() {
    let mut script = Script::leading_two(used(3, 3));
    script.propose([z(2, 1)]);
    script.persist();
    assert_eq!(script.from(1, PacketKind::ACK, z(1, 3)), NONE);
    assert_eq!(script.from(1, PacketKind::ACK, z(1, 7)), ["1 close"]);
}

#[test]
fn acks_from_before_reconnect_do_not_count() {
    let mut script = Script::leading_two(used(3, 3));
    script.step(Input::Down(LinkId(2)));
    script.propose([z(2, 1)]);
    script.from(1, PacketKind::ACK, z(2, 1));
    script.step(Input::Down(LinkId(1)));
    script.greet(1, 2);
    // The follower has to drop what it acknowledged, because that is not committed. The entry is in
    // a later epoch than the commit point, so the leader sends a snapshot.
    assert_eq!(script.ack_epoch(1, -1, z(2, 1)), ["1 <- snapshot"]);
    assert_eq!(script.persist(), NONE, "nobody else has it now");
}

#[test]
fn an_observer_does_not_count() {
    let mut script = Script::leading_two(used(3, 3));
    script.greet(4, 0);
    script.ack_epoch(4, 1, z(1, 3));
    script.from(4, PacketKind::ACK, z(2, 0));
    script.propose([z(2, 1)]);
    script.persist();
    assert_eq!(script.from(4, PacketKind::ACK, z(2, 1)), NONE);
    let out = script.from(1, PacketKind::ACK, z(2, 1));
    assert_eq!(
        out,
        [
            "1 <- COMMIT 2.1",
            "2 <- COMMIT 2.1",
            "4 <- INFORM 2.1",
            "deliver 2.1"
        ]
    );
}

#[test]
fn sync_response_follows_awaited_commits() {
    let mut script = Script::leading_two(used(3, 3));
    script.propose([z(2, 1)]);
    script.persist();
    script.step(Input::Sync(LinkId(1), z(2, 1)));
    script.from(2, PacketKind::PING, z(2, 1));
    assert_eq!(script.peer.pending_sync_count(), 1);
    let out = script.from(2, PacketKind::ACK, z(2, 1));
    assert_eq!(
        out,
        [
            "1 <- COMMIT 2.1",
            "2 <- COMMIT 2.1",
            "deliver 2.1",
            "1 <- SYNC 0.0"
        ]
    );
    assert_eq!(script.peer.pending_sync_count(), 0);
}

#[test]
fn a_sync_does_not_overtake_a_request_that_is_prepared_and_not_yet_proposed() {
    let mut script = Script::leading_two(used(3, 3));
    script.step(Input::Sync(LinkId(1), z(2, 1)));
    script.from(2, PacketKind::PING, z(2, 0));
    assert_eq!(script.peer.pending_sync_count(), 1);
    script.propose([z(2, 1)]);
    script.persist();
    let out = script.from(2, PacketKind::ACK, z(2, 1));
    assert_eq!(
        out,
        [
            "1 <- COMMIT 2.1",
            "2 <- COMMIT 2.1",
            "deliver 2.1",
            "1 <- SYNC 0.0"
        ]
    );
}

#[test]
fn sync_response_precedes_later_commits() {
    let mut script = Script::leading_two(used(3, 3));
    script.propose([z(2, 1)]);
    script.step(Input::Sync(LinkId(1), z(2, 1)));
    script.propose([z(2, 2)]);
    script.persist_all();
    let out = script.from(2, PacketKind::ACK, z(2, 2));
    let to_one: Vec<_> = out.iter().filter(|line| line.starts_with("1 ")).collect();
    assert_eq!(
        to_one,
        ["1 <- COMMIT 2.1", "1 <- SYNC 0.0", "1 <- COMMIT 2.2"]
    );
}

/// This would take many minutes if each sync scanned the pending ones.
#[test]
fn very_many_syncs_may_wait_for_one_ping() {
    const SYNCS: usize = 1_000_000;
    let mut script = Script::leading_two(used(3, 3));
    for _ in 0..SYNCS {
        script.step(Input::SyncHere(z(2, 0)));
    }
    for left in [SYNCS - 1, 0] {
        script.from(1, PacketKind::PING, z(2, 0));
        assert_eq!(script.peer.pending_sync_count(), left);
    }
}

/// The syncs of a leader's own clients reach the peer later than those of learners.
#[test]
fn a_sync_does_not_wait_behind_one_that_needs_a_later_commit() {
    let mut script = Script::leading_two(used(3, 3));
    script.step(Input::Sync(LinkId(1), z(2, 2)));
    script.step(Input::SyncHere(z(2, 1)));
    script.propose([z(2, 1), z(2, 2)]);
    script.persist_all();
    let mut out = script.from(2, PacketKind::ACK, z(2, 2));
    out.retain(|line| !line.contains("<-"));
    assert_eq!(out, ["deliver 2.1", "synced here", "deliver 2.2"]);
}

/// The leader may have been paused while the others elected a new one.
#[test]
fn a_sync_is_answered_when_a_quorum_still_follows() {
    let mut script = Script::leading_two(used(3, 3));
    let pings = ["1 <- PING 2.0", "2 <- PING 2.0"];
    // These pings are sent before the syncs, so answers to them do not count.
    assert_eq!(script.pass(millis(500)), pings);
    assert_eq!(script.step(Input::SyncHere(z(2, 0))), pings);
    assert_eq!(script.step(Input::Sync(LinkId(1), z(2, 0))), NONE);
    let mut respond = || script.from(1, PacketKind::PING, z(2, 0)).split_off(1);
    assert_eq!(respond(), NONE);
    assert_eq!(respond(), [&["synced here"], &pings[..]].concat());
    assert_eq!(respond(), ["1 <- SYNC 0.0"]);
    assert_eq!(
        script.step(Input::SyncHere(z(1, 3))),
        NONE,
        "of a lost role"
    );
    assert_eq!(script.peer.pending_sync_count(), 0);
}

#[test]
fn session_report_does_not_count_as_ping_response() {
    let mut script = Script::leading_two(used(3, 3));
    assert_eq!(script.step(Input::SyncHere(z(2, 0))).len(), 2);
    let out = script.from(1, PacketKind::PING, Zxid::NONE);
    assert_eq!(out, ["1 upward PING"]);
    let out = script.from(1, PacketKind::PING, z(2, 0));
    assert_eq!(out, ["1 upward PING", "synced here"]);
}

/// The follower's FOLLOWERINFO and ACK may have been in flight for a long time.
#[test]
fn joining_follower_does_not_confirm_earlier_syncs() {
    let mut script = Script::leading_two(used(3, 3));
    script.step(Input::Down(LinkId(2)));
    script.greet(2, 2);
    script.ack_epoch(2, 2, z(1, 3));
    assert_eq!(script.step(Input::SyncHere(z(2, 0))), ["1 <- PING 2.0"]);
    script.from(2, PacketKind::ACK, z(2, 0));
    let out = script.step(Input::SyncHere(z(2, 0)));
    assert_eq!(out, ["1 <- PING 2.0", "2 <- PING 2.0"]);
    let out = script.from(2, PacketKind::PING, z(2, 0));
    assert_eq!(out, ["2 upward PING", "synced here", "synced here"]);
}

/// The client may have pipelined a write after the sync, and gets the responses in order.
#[test]
fn later_commit_releases_pending_sync_first() {
    let mut script = Script::leading_two(used(3, 3));
    assert_eq!(script.step(Input::SyncHere(z(2, 0))).len(), 2);
    script.step(Input::Sync(LinkId(1), z(2, 0)));
    script.propose([z(2, 1)]);
    script.persist();
    let out = script.from(2, PacketKind::ACK, z(2, 1));
    let expected = [
        "1 <- SYNC 0.0",
        "1 <- COMMIT 2.1",
        "2 <- COMMIT 2.1",
        "synced here",
        "deliver 2.1",
    ];
    assert_eq!(out, expected);
}

/// No other server can lead.
#[test]
fn sole_voter_answers_syncs_immediately() {
    let mut script = Script::new(config(1, members(1, 0)), used(3, 3));
    script.tick();
    while script.peer.serving().is_none() {
        script.persist_all();
        script.pass(millis(200));
    }
    let epoch = script.peer.serving().unwrap();
    let out = script.step(Input::SyncHere(Zxid::new(epoch, 0)));
    assert_eq!(out, ["synced here"]);
}

#[test]
fn requests_and_touches_are_forwarded_only_from_live_learners() {
    let mut script = Script::leading_two(used(3, 3));
    for kind in [
        PacketKind::REQUEST,
        PacketKind::REVALIDATE,
        PacketKind::PING,
    ] {
        assert_eq!(script.from(1, kind, Zxid(-1)), [format!("1 upward {kind}")]);
    }
    script.step(Input::Down(LinkId(1)));
    script.greet(1, 2);
    script.ack_epoch(1, -1, z(1, 3));
    assert_eq!(script.from(1, PacketKind::REQUEST, Zxid(-1)), ["1 close"]);
}

#[test]
fn learners_are_pinged_from_newleader_on_twice_a_tick() {
    let mut script = Script::leading(used(3, 3));
    script.greet(1, 1);
    script.persist_all();
    assert_eq!(script.pass(millis(500)), NONE);
    script.ack_epoch(1, 1, z(1, 3));
    script.persist_all();
    assert_eq!(script.pass(millis(500)), ["1 <- PING 1.3"]);
    script.from(1, PacketKind::ACK, z(2, 0));
    assert_eq!(script.pass(millis(500)), ["1 <- PING 2.0"]);
    assert_eq!(script.peer.deadline(), Some(script.now + millis(500)));
}

#[test]
fn a_leader_whose_followers_are_silent_steps_down() {
    let mut script = Script::leading_two(used(3, 3));
    let mut out = Vec::new();
    for _ in 0..9 {
        out.extend(script.pass(millis(500)));
    }
    assert!(!out.contains(&"became Looking".to_owned()));
    out.extend(script.pass(millis(500)));
    out.extend(script.pass(millis(500)));
    assert!(out.contains(&"became Looking".to_owned()), "{out:?}");
    assert_eq!(script.peer.serving(), None);
}

#[test]
fn partial_packet_resets_learner_timeout() {
    let mut script = Script::leading_two(used(3, 3));
    for _ in 0..20 {
        script.step(Input::Heard(LinkId(1)));
        let out = script.pass(millis(500));
        assert!(!out.contains(&"1 close".to_owned()), "{out:?}");
    }
    assert!(script.peer.serving().is_some());
}

#[test]
fn a_leader_without_a_quorum_in_time_looks_again() {
    let mut script = Script::leading(used(3, 3));
    assert_eq!(script.pass(millis(9_999)), NONE);
    assert_eq!(script.pass(millis(1)), ["became Looking"]);
    let mut script = Script::leading(used(3, 3));
    script.pass(millis(5_000));
    script.greet(1, 1);
    script.persist_all();
    assert_eq!(
        script.pass(millis(9_000)),
        NONE,
        "each wait has its own time"
    );
}

#[test]
fn joining_observers_do_not_extend_wait_for_quorum() {
    let mut script = Script::leading(used(3, 3));
    script.greet(1, 1);
    script.persist_all();
    script.ack_epoch(1, 1, z(1, 3));
    script.persist_all();
    script.greet(4, 1);
    script.ack_epoch(4, 1, z(1, 1));
    script.pass(millis(9_000));
    script.step(Input::Sent(LinkId(4)));
    let out = script.pass(millis(1_000));
    assert!(out.contains(&"became Looking".to_owned()), "{out:?}");
}

/// A large tree on a slow network may take longer than initLimit, and the next leader would have to
/// send it again.
#[test]
fn leader_waits_for_voter_that_is_receiving_history() {
    let mut script = Script::leading(used(3, 3));
    script.greet(1, 1);
    script.persist_all();
    script.ack_epoch(1, 1, z(1, 1));
    script.persist_all();
    for _ in 0..100 {
        let out = script.pass(millis(500));
        assert_eq!(out, ["1 <- PING 1.3"]);
        assert!(script.peer.deadline() > Some(script.now));
    }
    script.step(Input::Sent(LinkId(1)));
    script.pass(millis(9_999));
    assert_eq!(script.peer.status(), Status::Leading);
    script.pass(millis(1));
    assert_eq!(script.peer.status(), Status::Looking);
}

#[test]
fn follower_with_late_acks_is_disconnected() {
    let mut script = Script::leading_two(used(3, 3));
    script.propose([z(2, 1)]);
    script.persist();
    script.from(1, PacketKind::ACK, z(2, 1));
    let mut wait = |passes, pinged| {
        for _ in 0..passes {
            let out = script.pass(millis(500));
            assert_eq!(out, ["1 <- PING 2.1", "2 <- PING 2.1"]);
            for id in [1, 2] {
                script.from(id, PacketKind::PING, pinged);
            }
        }
    };
    // As long as the follower answers earlier pings, the proposal is still in flight.
    wait(30, z(2, 0));
    wait(11, z(2, 1));
    assert_eq!(script.pass(millis(500)), ["2 close", "1 <- PING 2.1"]);
}

#[test]
fn the_log_is_needed_until_a_learner_has_what_was_held_back_for_it() {
    let mut script = Script::leading_two(used(3, 3));
    assert!(!script.peer.needs_log());
    script.greet(4, 1);
    let out = script.ack_epoch(4, 1, z(1, 1));
    assert_eq!(out[1], "4 <- history (1.1, 1.3] Committed");
    assert!(script.peer.needs_log(), "it is being sent");
    script.step(Input::Sent(LinkId(4)));
    assert!(script.peer.needs_log(), "what comes now is held back");
    script.propose([z(2, 1)]);
    script.persist_all();
    script.from(1, PacketKind::ACK, z(2, 1));
    let pings = script.pass(millis(500));
    assert_eq!(pings.last().unwrap(), "4 <- PING 1.3", "it has no more yet");
    let out = script.from(4, PacketKind::ACK, z(2, 0));
    assert_eq!(out[1], "4 <- history (1.3, 2.1] Inform");
    assert!(script.peer.needs_log(), "and sent");
    script.step(Input::Sent(LinkId(4)));
    assert!(!script.peer.needs_log());
}

/// The leader would reject all writes, although other servers may have space.
#[test]
fn leader_with_full_disk_steps_down_if_followers_form_quorum() {
    let mut script = Script::leading_two(used(3, 3));
    let out = script.step(Input::OutOfSpace);
    assert_eq!(out, ["1 close", "2 close", "became Looking"]);
    let pause = script.peer.deadline();
    assert_eq!(
        pause,
        Some(script.now + millis(2000)),
        "an election without it"
    );

    let mut script = Script::leading_two(used(3, 3));
    script.step(Input::Down(LinkId(1)));
    assert_eq!(script.step(Input::OutOfSpace), [""; 0], "it is needed");
}

#[test]
fn invalid_learner_info_is_rejected() {
    use proto::quorum::LearnerInfo;
    let greeting = |serverid, protocol_version, config_version| {
        let info = LearnerInfo {
            serverid,
            protocol_version,
            config_version,
        };
        QuorumPacket::with_data(PacketKind::FOLLOWERINFO, Zxid::ZERO, info.encode())
    };
    let cases = [
        ("an old protocol", greeting(ServerId(1), 1, Zxid::ZERO)),
        (
            "a newer configuration",
            greeting(ServerId(1), 0x10000, Zxid(1)),
        ),
        ("my number", greeting(ServerId(3), 0x10000, Zxid::ZERO)),
        ("no greeting", packet(PacketKind::ACK, Zxid::ZERO)),
        (
            "half a greeting",
            QuorumPacket::with_data(PacketKind::FOLLOWERINFO, Zxid::ZERO, vec![1, 2, 3]),
        ),
    ];
    for (name, greeting) in cases {
        let mut script = Script::leading(used(3, 3));
        script.step(Input::Accepted(LinkId(1)));
        assert_eq!(
            script.step(Input::Packet(LinkId(1), greeting)),
            ["1 close"],
            "{name}"
        );
    }
}

/// Such a version is left from a time when reconfiguration was enabled.
#[test]
fn newer_configuration_is_accepted_without_reconfiguration() {
    let config = PeerConfig {
        reconfig_enabled: false,
        ..config(3, members(3, 0))
    };
    let mut script = Script::elected(config, used(3, 3));
    let info = proto::quorum::LearnerInfo {
        serverid: ServerId(1),
        protocol_version: 0x10000,
        config_version: z(1, 0),
    };
    let greeting = QuorumPacket::with_data(PacketKind::FOLLOWERINFO, z(1, 0), info.encode());

    script.step(Input::Accepted(LinkId(1)));
    assert_eq!(
        script.step(Input::Packet(LinkId(1), greeting)),
        ["write accepted 2"]
    );
}

/// Opens a second connection with the id of server 1, which already follows on link 1.
fn connect_again() -> (Script, Vec<String>) {
    let mut script = Script::leading_two(used(3, 3));
    script.step(Input::Accepted(LinkId(7)));
    let info = proto::quorum::LearnerInfo {
        serverid: ServerId(1),
        protocol_version: 0x10000,
        config_version: Zxid::ZERO,
    };
    let greeting = QuorumPacket::with_data(PacketKind::FOLLOWERINFO, z(2, 0), info.encode());
    let out = script.step(Input::Packet(LinkId(7), greeting));
    (script, out)
}

#[test]
fn a_learner_that_connects_again_replaces_its_older_connection() {
    let (mut script, out) = connect_again();
    assert_eq!(out, NONE, "the end of the older one may be on its way");
    let out = script.step(Input::Down(LinkId(1)));
    assert_eq!(out, ["7 <- LEADERINFO 2.0"]);

    let (mut script, _) = connect_again();
    script.pass(millis(500));
    let out = script.pass(millis(500));
    assert_eq!(out[..2], ["1 close", "7 <- LEADERINFO 2.0"], "it is silent");
}

#[test]
fn duplicate_id_of_live_learner_is_rejected() {
    let (mut script, _) = connect_again();
    script.pass(millis(500));
    script.from(1, PacketKind::PING, z(2, 0));
    assert_eq!(script.pass(millis(500))[0], "7 close");
    let mut learners = script.peer.learners().into_iter();
    assert!(learners.any(|one| one.link == LinkId(1) && one.is_synced));
}

#[test]
fn silent_learner_is_disconnected_except_during_transfer() {
    let link = LinkId(4);
    for (last, history, sent) in [
        (
            Zxid(-1),
            "4 <- snapshot",
            Input::SentSnapshot(link, z(1, 3)),
        ),
        (
            z(1, 1),
            "4 <- history (1.1, 1.3] Committed",
            Input::Sent(link),
        ),
    ] {
        let mut script = Script::leading_two(used(3, 3));
        script.greet(4, 0);
        let out = script.ack_epoch(4, 0, last);
        assert!(out.contains(&history.to_owned()), "{out:?}");
        let wait = |script: &mut Script| {
            let mut out = Vec::new();
            for _ in 0..22 {
                out.extend(script.pass(millis(500)));
                for id in [1, 2] {
                    script.from(id, PacketKind::PING, z(2, 0));
                }
            }
            out
        };
        assert!(!wait(&mut script).contains(&"4 close".to_owned()));
        script.step(sent);
        assert!(wait(&mut script).contains(&"4 close".to_owned()));
    }
}

/// The follower may serve with an empty voter, while this server crashes before it serves.
#[test]
fn recovery_is_no_longer_repeatable_once_the_history_is_sent() {
    let record = recovery::recovered(&MemberRecord::default(), EnsembleId(1), None);
    let mut script = Script::leading(Durable {
        record,
        ..used(3, 3)
    });
    let next_identity = |script: &Script| {
        let record = recovery::recovered(script.peer.record(), EnsembleId(2), None);
        record.identity.unwrap().id
    };
    script.greet(1, 0);
    script.persist_all();
    assert_eq!(next_identity(&script), EnsembleId(1));
    assert_eq!(script.ack_epoch(1, 0, Zxid::ZERO), ["write record"]);
    assert_eq!(next_identity(&script), EnsembleId(2));
    assert!(script.persist().contains(&"1 <- NEWLEADER 2.0".to_owned()));
}

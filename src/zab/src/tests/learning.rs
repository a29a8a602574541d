//! Rules for followers and observers, one per test.

use proto::election::PeerState;
use proto::quorum::PacketKind;

use super::script::*;
use super::*;

const NONE: [&str; 0] = [];
const LOOKING: [&str; 2] = ["9 close", "became Looking"];

fn leader_info(epoch: i64) -> QuorumPacket {
    QuorumPacket::with_number(PacketKind::LEADERINFO, z(epoch, 0), 0x10000)
}

#[test]
fn ackepoch_is_sent_once_accepted_epoch_is_durable() {
    let mut script = Script::following(used(3, 3));
    assert_eq!(
        script.step(Input::Connected(ServerId(2), UP)),
        ["9 <- FOLLOWERINFO 1.0"]
    );
    assert_eq!(
        script.step(Input::Packet(UP, leader_info(4))),
        ["write accepted 4"]
    );
    assert_eq!(script.persist(), ["9 <- ACKEPOCH 1.3 1"]);
}

#[test]
fn already_accepted_epoch_is_acked_with_minus_one() {
    let mut durable = used(3, 3);
    durable.accepted_epoch = Epoch(4);
    let mut script = Script::following(durable);
    script.step(Input::Connected(ServerId(2), UP));
    assert_eq!(
        script.step(Input::Packet(UP, leader_info(4))),
        ["9 <- ACKEPOCH 1.3 -1"]
    );
}

#[test]
fn learner_leaves_leader_with_old_epoch() {
    let mut durable = used(3, 3);
    durable.accepted_epoch = Epoch(4);
    let mut script = Script::following(durable);
    script.step(Input::Connected(ServerId(2), UP));
    assert_eq!(script.step(Input::Packet(UP, leader_info(3))), LOOKING);
    assert_eq!(
        script.peer.deadline(),
        Some(script.now + millis(200)),
        "not found again at once"
    );
}

/// The history becomes durable first, then the epoch, and only then is the ACK sent.
#[test]
fn zookeeper_3911_4643_history_is_durable_before_the_epoch_and_both_before_the_ack() {
    let mut script = Script::asking(used(3, 3), 2);
    assert_eq!(script.up(PacketKind::DIFF, z(1, 5)), NONE);
    assert_eq!(script.up_proposal(z(1, 4)), ["write log 1.4"]);
    assert_eq!(script.up(PacketKind::COMMIT, z(1, 4)), NONE);
    assert_eq!(script.up_proposal(z(1, 5)), ["write log 1.5"]);
    assert_eq!(
        script.up(PacketKind::NEWLEADER, z(2, 0)),
        ["write current 2"]
    );
    assert_eq!(script.persist(), NONE);
    assert_eq!(script.persist(), NONE);
    assert_eq!(script.persist(), ["9 <- ACK 2.0"]);
}

#[test]
fn zookeeper_4646_4785_a_proposal_is_acknowledged_when_it_is_durable() {
    let mut script = Script::serving(used(3, 3));
    assert_eq!(script.up_proposal(z(2, 1)), ["write log 2.1"]);
    assert_eq!(script.up_proposal(z(2, 2)), ["write log 2.2"]);
    assert_eq!(script.persist(), ["9 <- ACK 2.1"]);
    assert_eq!(script.persist(), ["9 <- ACK 2.2"]);
}

#[test]
fn uncommitted_proposals_from_sync_are_acked_after_uptodate() {
    let mut script = Script::asking(used(3, 3), 2);
    script.up(PacketKind::DIFF, z(1, 5));
    script.up_proposal(z(1, 4));
    script.up(PacketKind::COMMIT, z(1, 4));
    script.up_proposal(z(1, 5));
    script.up(PacketKind::NEWLEADER, z(2, 0));
    script.persist_all();
    let up_to_date = Input::Packet(UP, QuorumPacket::new(PacketKind::UPTODATE, Zxid(-1)));
    let expected = ["deliver 1.4", "9 <- ACK 2.0", "serve 2", "9 <- ACK 1.5"];
    assert_eq!(script.step(up_to_date), expected);
}

#[test]
fn commit_is_delivered_at_once_and_acknowledged_when_durable() {
    let mut script = Script::serving(used(3, 3));
    script.up_proposal(z(2, 1));
    assert_eq!(script.up(PacketKind::COMMIT, z(2, 1)), ["deliver 2.1"]);
    assert_eq!(script.persist(), ["9 <- ACK 2.1"]);
}

/// The COMMIT comes between NEWLEADER and UPTODATE, for a proposal from before NEWLEADER.
#[test]
fn zookeeper_4394_commit_may_follow_newleader() {
    let mut script = Script::asking(used(3, 3), 2);
    script.up(PacketKind::DIFF, z(1, 4));
    script.up_proposal(z(1, 4));
    script.up(PacketKind::NEWLEADER, z(2, 0));
    assert_eq!(script.up(PacketKind::COMMIT, z(1, 4)), NONE);
    script.persist_all();
    let out = script.step(Input::Packet(
        UP,
        QuorumPacket::new(PacketKind::UPTODATE, Zxid(-1)),
    ));
    assert_eq!(
        out,
        ["deliver 1.4", "9 <- ACK 2.0", "serve 2", "9 <- ACK 1.4"]
    );
}

/// Java leaders send the last proposed configuration, whether or not it is committed.
#[test]
fn uptodate_does_not_activate_uncommitted_config() {
    for (version, in_force) in [(z(2, 0), true), (z(1, 4), true), (z(2, 1), false)] {
        let mut script = Script::asking(used(3, 3), 2);
        script.up(PacketKind::DIFF, z(1, 3));
        let mut config = members(3, 1);
        config.version = version;
        let text = config.to_string().into_bytes();
        let packet = QuorumPacket::with_data(PacketKind::NEWLEADER, z(2, 0), text);
        script.step(Input::Packet(UP, packet));
        script.persist_all();
        script.up(PacketKind::UPTODATE, Zxid(-1));
        assert_eq!(script.peer.committed_config() == &config, in_force);
        assert_eq!(script.peer.last_seen_config(), &config);
    }
}

/// Otherwise the log would end in an epoch that this server never accepted, and the server could
/// not restart.
#[test]
fn data_from_epoch_above_leaders_is_rejected() {
    let mut joining = Script::asking(used(3, 3), 2);
    joining.up(PacketKind::DIFF, z(1, 3));
    let mut serving = Script::serving(used(3, 3));
    for script in [&mut joining, &mut serving] {
        let out = script.up_proposal(z(3, 1));
        assert_eq!(out[..2], LOOKING);
        assert_eq!(script.peer.log().last(), z(1, 3));
    }
    for zxid in [z(3, 0), Zxid(-1), Zxid(i64::MAX)] {
        let mut script = Script::asking(used(3, 3), 2);
        assert_eq!(script.up(PacketKind::SNAP, zxid), LOOKING, "{zxid}");
    }
}

/// The synchronisation has a gap.
#[test]
fn zookeeper_2846_a_hole_in_a_diff_is_answered_by_asking_for_a_snapshot() {
    for (name, hole) in [("in an epoch", z(1, 5)), ("at its beginning", z(2, 2))] {
        let mut script = Script::asking(used(3, 3), 3);
        script.up(PacketKind::DIFF, hole);
        let out = script.up_proposal(hole);
        let expected = [
            "9 close",
            "became Looking",
            "became Following(ServerId(2))",
            "dial 2",
        ];
        assert_eq!(out, expected, "{name}");
        script.step(Input::Connected(ServerId(2), UP));
        let out = script.step(Input::Packet(UP, leader_info(3)));
        assert_eq!(out, ["9 <- ACKEPOCH -1 -1"]);
        assert_eq!(
            script.up(PacketKind::DIFF, hole),
            LOOKING,
            "no second try without one"
        );
    }
}

/// Servers that started from scratch may have used the backup's zxids for different transactions.
#[test]
fn a_restored_server_takes_a_snapshot() {
    let restored = Durable {
        is_restored: true,
        ..used(3, 3)
    };
    let mut script = Script::asking(restored, 3);
    let out = script.up(PacketKind::DIFF, z(1, 5));
    assert_eq!(out.last().map(String::as_str), Some("dial 2"));
    script.step(Input::Connected(ServerId(2), UP));
    let out = script.step(Input::Packet(UP, leader_info(3)));
    assert_eq!(out, ["9 <- ACKEPOCH -1 -1"]);
    script.up(PacketKind::SNAP, z(1, 2));
    script.up_proposal(z(1, 3));
    script.up(PacketKind::COMMIT, z(1, 3));
    let expected = [
        "write record",
        "write snapshot 1.2",
        "write log 1.3",
        "write record",
        "write current 3",
    ];
    assert_eq!(script.up(PacketKind::NEWLEADER, z(3, 0)), expected);
}

/// The leader that was going to send the snapshot has to be re-elected, and may need this ACKEPOCH
/// for its quorum.
#[test]
fn learner_wanting_snapshot_still_counts_for_new_epoch() {
    let mut script = Script::asking(used(3, 3), 3);
    script.up(PacketKind::DIFF, z(1, 5));
    script.up_proposal(z(1, 5));
    script.step(Input::Connected(ServerId(2), UP));
    script.step(Input::Packet(UP, leader_info(4)));
    assert_eq!(script.persist(), ["9 <- ACKEPOCH 1.3 1"]);
}

#[test]
fn zookeeper_3642_half_a_snapshot_is_dropped() {
    let mut script = Script::asking(used(3, 3), 2);
    assert_eq!(script.up(PacketKind::SNAP, z(1, 9)), ["9 receive snapshot"]);
    assert_eq!(
        script.peer.deadline(),
        None,
        "the bytes are watched by who sees them"
    );
    let expected = ["9 drop snapshot", "became Looking"];
    assert_eq!(script.step(Input::Down(UP)), expected);
    assert_eq!(script.peer.log().last(), z(1, 3));
    let mut script = Script::asking(used(3, 3), 2);
    script.up(PacketKind::SNAP, z(1, 9));
    script.up(PacketKind::NEWLEADER, z(2, 0));
    assert_eq!(
        script.writes,
        [Mark::Snapshot(z(1, 9)), Mark::CurrentEpoch(Epoch(2))]
    );
}

#[test]
fn server_without_its_tree_neither_votes_nor_delivers() {
    let mut script = Script::asking(used(5, 3), 2);
    script.up(PacketKind::SNAP, z(1, 9));
    script.step(Input::Down(UP));
    assert!(!script.peer.has_tree());
    let vote = Input::Notification(ServerId(2), said(PeerState::Looking, 1, z(1, 5), 1));
    let mut out = Vec::new();
    for input in [Input::Tick, vote, Input::WasCommitted(z(1, 4))] {
        script
            .peer
            .step(script.now + millis(60_000), input, &mut out);
    }
    assert_eq!(out, []);

    let reloaded = Input::Persisted(Mark::DropSnapshot(UP));
    script.now += millis(60_000);
    script.peer.step(script.now, reloaded, &mut out);
    let is_vote =
        |output: &Output| matches!(output, Output::Notify(_, vote) if vote.zxid == z(1, 5));
    assert!(out.iter().any(is_vote), "{out:?}");
    assert_eq!(script.step(Input::WasCommitted(z(1, 4))), ["deliver 1.4"]);
}

/// The snapshot is older than this server's log, which has the transactions after it. Installing
/// the snapshot would leave committed transactions without a quorum until they are written again.
#[test]
fn snapshot_does_not_discard_entries_shared_with_leader() {
    let mut script = Script::asking(used(5, 2), 3);
    script.up(PacketKind::SNAP, z(1, 3));
    assert_eq!(script.up_proposal(z(1, 4)), NONE);
    assert_eq!(script.up(PacketKind::COMMIT, z(1, 4)), NONE);
    assert_eq!(script.up_proposal(z(2, 1)), NONE);
    assert_eq!(script.up(PacketKind::COMMIT, z(2, 1)), NONE);
    let expected = [
        "9 drop snapshot",
        "write cut 1.4",
        "write log 2.1",
        "write current 3",
    ];
    assert_eq!(script.up(PacketKind::NEWLEADER, z(3, 0)), expected);
    assert_eq!(script.persist_all(), ["9 <- ACK 3.0"]);
    let out = script.step(Input::Packet(
        UP,
        QuorumPacket::new(PacketKind::UPTODATE, Zxid(-1)),
    ));
    assert_eq!(out, ["deliver 2.1", "9 <- ACK 3.0", "serve 3"]);
}

#[test]
fn a_snapshot_replaces_a_tree_of_the_same_zxid() {
    let mut script = Script::asking(used(3, 3), 2);
    script.up(PacketKind::SNAP, z(1, 3));
    let expected = ["write snapshot 1.3", "write current 2"];
    assert_eq!(script.up(PacketKind::NEWLEADER, z(2, 0)), expected);
}

#[test]
fn snapshot_replaces_diverged_tree() {
    let mut script = Script::asking(used(5, 5), 3);
    script.up(PacketKind::SNAP, z(1, 3));
    script.up_proposal(z(2, 1));
    script.up(PacketKind::COMMIT, z(2, 1));
    let expected = [
        "write record",
        "write snapshot 1.3",
        "write log 2.1",
        "write record",
        "write current 3",
    ];
    assert_eq!(script.up(PacketKind::NEWLEADER, z(3, 0)), expected);
}

#[test]
fn txns_already_in_snapshot_are_ignored() {
    let mut script = Script::asking(used(3, 3), 2);
    script.up(PacketKind::SNAP, z(1, 9));
    assert_eq!(script.up_proposal(z(1, 8)), ["write snapshot 1.9"]);
    assert_eq!(script.up(PacketKind::COMMIT, z(1, 8)), NONE);
    script.up_proposal(z(1, 9));
    script.up(PacketKind::COMMIT, z(1, 9));
    assert_eq!(script.up_proposal(z(1, 10)), ["write log 1.10"]);
    script.up(PacketKind::COMMIT, z(1, 10));
    script.up(PacketKind::NEWLEADER, z(2, 0));
    assert_eq!(script.persist_all(), ["9 <- ACK 2.0"]);
    let out = script.step(Input::Packet(
        UP,
        QuorumPacket::new(PacketKind::UPTODATE, Zxid(-1)),
    ));
    assert_eq!(out, ["deliver 1.10", "9 <- ACK 2.0", "serve 2"]);
}

/// Transactions received during synchronisation are part of the history for the next leader.
#[test]
fn zookeeper_4925_what_came_in_the_synchronisation_is_in_the_log() {
    let mut script = Script::asking(used(3, 3), 2);
    script.up(PacketKind::DIFF, z(1, 5));
    for counter in [4, 5] {
        script.up_proposal(z(1, counter));
        script.up(PacketKind::COMMIT, z(1, counter));
    }
    script.up(PacketKind::NEWLEADER, z(2, 0));
    script.persist_all();
    script.step(Input::Packet(
        UP,
        QuorumPacket::new(PacketKind::UPTODATE, Zxid(-1)),
    ));
    script.up_proposal(z(2, 1));
    assert_eq!(script.peer.log().count_after(z(1, 3)), 3);
}

/// The next role starts only when the log is stable.
#[test]
fn zookeeper_4712_no_election_before_the_disk_is_done() {
    let mut script = Script::serving(used(3, 3));
    script.up_proposal(z(2, 1));
    assert_eq!(script.step(Input::Down(UP)), ["became Looking"]);
    let mut out = Vec::new();
    script.peer.step(script.now, Input::Tick, &mut out);
    assert_eq!(out, [], "it does not say what it would vote for");
    script
        .peer
        .step(script.now, Input::Persisted(Mark::Log(z(2, 1))), &mut out);
    let Some(Output::Notify(_, vote)) = out.first() else {
        panic!("{out:?}");
    };
    assert_eq!((vote.zxid, vote.peer_epoch), (z(2, 1), Epoch(2)));
}

#[test]
fn trunc_drops_undelivered_entries() {
    let mut script = Script::asking(used(5, 3), 2);
    assert_eq!(script.up(PacketKind::TRUNC, z(1, 4)), ["write cut 1.4"]);
    assert_eq!(
        script.up(PacketKind::NEWLEADER, z(2, 0)),
        ["write current 2"]
    );
    assert_eq!(script.persist_all(), ["9 <- ACK 2.0"]);
    assert_eq!(script.peer.log().last(), z(1, 4));
}

#[test]
fn impossible_trunc_triggers_snapshot_request() {
    for (name, at) in [("delivered", z(1, 2)), ("unknown", z(1, 9))] {
        let mut script = Script::asking(used(5, 3), 2);
        let out = script.up(PacketKind::TRUNC, at);
        assert_eq!(out.last().map(String::as_str), Some("dial 2"), "{name}");
    }
}

/// If the leader failed after the truncation, this server would vote without transactions that it
/// has acknowledged.
#[test]
fn whole_log_is_not_truncated_even_if_nothing_is_delivered() {
    let durable = Durable {
        delivered: Zxid::ZERO,
        ..used(5, 3)
    };
    let mut script = Script::asking(durable, 2);
    let out = script.up(PacketKind::TRUNC, Zxid::ZERO);
    assert_eq!(out.last().map(String::as_str), Some("dial 2"));
    assert_eq!(script.peer.log().last(), z(1, 5));
}

#[test]
fn commits_come_in_order() {
    let mut script = Script::serving(used(3, 3));
    script.up_proposal(z(2, 1));
    script.up_proposal(z(2, 2));
    script.persist_all();
    assert_eq!(script.up(PacketKind::COMMIT, z(2, 2)), LOOKING);
    let mut script = Script::serving(used(3, 3));
    assert_eq!(
        script.up(PacketKind::COMMIT, z(2, 1)),
        LOOKING,
        "never proposed"
    );
}

#[test]
fn unexpected_packets_close_the_connection() {
    let mut script = Script::asking(used(3, 3), 2);
    assert_eq!(
        script.up(PacketKind::NEWLEADER, z(2, 0)),
        LOOKING,
        "no DIFF"
    );
    let mut script = Script::asking(used(3, 3), 2);
    script.up(PacketKind::DIFF, z(1, 3));
    assert_eq!(
        script.up(PacketKind::NEWLEADER, z(3, 0)),
        LOOKING,
        "another epoch"
    );
    let mut script = Script::asking(used(3, 3), 2);
    script.up(PacketKind::DIFF, z(1, 3));
    assert_eq!(
        script.up(PacketKind::UPTODATE, Zxid(-1)),
        LOOKING,
        "no NEWLEADER"
    );
    let mut script = Script::serving(used(3, 3));
    assert_eq!(script.up(PacketKind::NEWLEADER, z(2, 0)), LOOKING, "twice");
    let mut script = Script::serving(used(3, 3));
    assert_eq!(
        script.up_proposal(z(2, 2)),
        LOOKING,
        "a proposal is missing"
    );
    let mut script = Script::serving(used(3, 3));
    assert_eq!(
        script.up(PacketKind::PROPOSAL, z(2, 1)),
        LOOKING,
        "without a transaction"
    );
}

#[test]
fn unknown_packets_are_skipped() {
    let mut script = Script::asking(used(3, 3), 2);
    script.up(PacketKind::DIFF, z(1, 3));
    assert_eq!(script.up(PacketKind(77), z(1, 3)), NONE);
    script.up(PacketKind::NEWLEADER, z(2, 0));
    script.persist_all();
    script.up(PacketKind::UPTODATE, Zxid(-1));
    assert_eq!(script.up(PacketKind(77), z(1, 3)), NONE);
}

#[test]
fn only_serving_learners_answer_pings() {
    let mut script = Script::asking(used(3, 3), 2);
    script.up(PacketKind::DIFF, z(1, 3));
    assert_eq!(script.up(PacketKind::PING, z(1, 3)), NONE);
    let mut script = Script::serving(used(3, 3));
    assert_eq!(script.up(PacketKind::PING, z(2, 0)), ["9 <- touches 2.0"]);
}

#[test]
fn sync_response_waits_neither_for_the_disk_nor_for_proposals() {
    let mut script = Script::serving(used(3, 3));
    assert_eq!(script.up(PacketKind::SYNC, Zxid::ZERO), ["9 upward SYNC"]);
    script.up_proposal(z(2, 1));
    script.up(PacketKind::COMMIT, z(2, 1));
    script.up_proposal(z(2, 2));
    assert_eq!(script.up(PacketKind::SYNC, Zxid::ZERO), ["9 upward SYNC"]);
}

/// A client may have pipelined a write after its sync, so the sync response has to go out before
/// that write is delivered.
#[test]
fn sync_response_precedes_later_commits() {
    let mut script = Script::serving(used(3, 3));
    for counter in [1, 2, 3] {
        script.up_proposal(z(2, counter));
        if counter < 3 {
            assert_eq!(script.up(PacketKind::SYNC, z(2, counter)), NONE);
        }
    }
    script.persist_all();
    assert_eq!(
        script.up(PacketKind::EARLYCOMMIT, z(2, 3)),
        [
            "deliver 2.1",
            "9 upward SYNC",
            "deliver 2.2",
            "9 upward SYNC",
            "deliver 2.3"
        ]
    );
}

#[test]
fn sync_responses_are_dropped_when_role_ends() {
    let mut script = Script::serving(used(3, 3));
    script.up_proposal(z(2, 1));
    assert_eq!(script.up(PacketKind::SYNC, z(2, 1)), NONE);
    script.step(Input::Down(UP));
    assert_eq!(script.persist(), NONE);
    script.find_leader();
    script.ask(2);
    let mut out = script.up(PacketKind::DIFF, z(2, 1));
    out.extend(script.up(PacketKind::NEWLEADER, z(2, 0)));
    out.extend(script.persist_all());
    out.extend(script.up(PacketKind::UPTODATE, Zxid(-1)));
    assert!(out.contains(&"deliver 2.1".to_owned()), "{out:?}");
    assert!(!out.contains(&"9 upward SYNC".to_owned()), "{out:?}");
}

#[test]
fn leader_timeout_is_init_limit_then_sync_limit() {
    let mut script = Script::asking(used(3, 3), 2);
    assert_eq!(script.pass(millis(9_999)), NONE);
    assert_eq!(script.pass(millis(1)), LOOKING);
    let mut script = Script::serving(used(3, 3));
    assert_eq!(script.pass(millis(4_999)), NONE);
    script.up(PacketKind::PING, z(2, 0));
    assert_eq!(script.pass(millis(4_999)), NONE);
    // A large packet is arriving.
    script.step(Input::Heard(UP));
    assert_eq!(script.pass(millis(4_999)), NONE);
    assert_eq!(script.pass(millis(1)), LOOKING);
}

#[test]
fn learner_leaves_unreachable_leader() {
    let mut script = Script::following(used(3, 3));
    assert_eq!(
        script.step(Input::Unreachable(ServerId(3))),
        NONE,
        "an older try"
    );
    assert_eq!(
        script.step(Input::Unreachable(ServerId(2))),
        ["became Looking"]
    );
}

#[test]
fn unexpected_connection_is_closed() {
    let mut script = Script::following(used(3, 3));
    assert_eq!(
        script.step(Input::Connected(ServerId(3), LinkId(5))),
        ["5 close"]
    );
    script.step(Input::Connected(ServerId(2), UP));
    assert_eq!(
        script.step(Input::Connected(ServerId(2), LinkId(6))),
        ["6 close"]
    );
    assert_eq!(script.step(Input::Accepted(LinkId(7))), ["7 close"]);
}

#[test]
fn a_server_that_may_have_lost_data_does_not_vote_and_gets_a_snapshot() {
    let mut durable = used(3, 3);
    durable.starts_lost = true;
    let mut script = Script::new(config(1, members(3, 0)), durable);
    let mut out = Vec::new();
    script.peer.step(script.now, Input::Tick, &mut out);
    let zxids: Vec<i64> = out
        .iter()
        .filter_map(|output| match output {
            Output::Notify(_, vote) => Some(vote.zxid.0),
            _ => None,
        })
        .collect();
    assert_eq!(zxids, [-1, -1]);
    script.find_leader();
    script.step(Input::Connected(ServerId(2), UP));
    script.step(Input::Packet(UP, leader_info(2)));
    assert_eq!(script.persist(), ["9 <- ACKEPOCH -1 1"]);
}

/// Otherwise there would be no leader if a quorum needs such a server.
#[test]
fn ackepoch_counts_although_log_is_out_of_space() {
    let mut script = Script::new(config(1, members(3, 0)), used(3, 3));
    script.peer.mark_log_out_of_space();
    script.find_leader();
    script.step(Input::Connected(ServerId(2), UP));
    script.step(Input::Packet(UP, leader_info(2)));
    assert_eq!(script.persist(), ["9 <- ACKEPOCH 1.3 1"]);
    script.join(z(1, 3));
}

/// More log entries would use up the space that the snapshot needs.
#[test]
fn a_log_that_has_outgrown_its_disk_takes_no_diff_of_a_new_leader() {
    let mut script = Script::new(config(1, members(3, 0)), used(3, 3));
    script.peer.mark_log_out_of_space();
    script.find_leader();
    script.step(Input::Connected(ServerId(2), UP));
    script.step(Input::Packet(UP, leader_info(2)));
    script.persist_all();
    script.up(PacketKind::DIFF, z(1, 9));
    script.step(Input::Connected(ServerId(2), UP));
    let out = script.step(Input::Packet(UP, leader_info(2)));
    assert_eq!(out, ["9 <- ACKEPOCH -1 -1"]);
}

/// Server 1, with entries 1 to 5 and no space for more. It has already accepted the epoch.
fn outgrown() -> Script {
    let mut durable = used(5, 2);
    durable.accepted_epoch = Epoch(2);
    let mut script = Script::new(config(1, members(3, 0)), durable);
    script.peer.mark_log_out_of_space();
    script.find_leader();
    script.step(Input::Connected(ServerId(2), UP));
    let out = script.step(Input::Packet(UP, leader_info(2)));
    assert_eq!(out, ["9 <- ACKEPOCH -1 -1"]);
    script
}

#[test]
fn a_server_whose_log_has_outgrown_its_disk_gets_a_snapshot() {
    let mut script = outgrown();
    script.up(PacketKind::SNAP, z(2, 7));
    assert_eq!(script.up_proposal(z(2, 8))[0], "write snapshot 2.7");
}

/// Commits may depend on this server's ACKs, and the leader may fail before it has resent those
/// transactions.
#[test]
fn interrupted_sync_keeps_log_that_is_out_of_space() {
    let mut script = outgrown();
    script.up(PacketKind::SNAP, z(1, 3));
    assert_eq!(script.up_proposal(z(1, 4)), NONE);
    script.step(Input::Down(UP));
    assert_eq!(script.peer.log().last(), z(1, 5));
}

#[test]
fn server_that_may_have_lost_data_does_not_vote_after_interrupted_sync() {
    let mut durable = fresh();
    durable.starts_lost = true;
    let mut script = Script::asking(durable, 2);
    script.up(PacketKind::SNAP, z(1, 3));
    assert_eq!(script.up_proposal(z(1, 4)), NONE);
    script.up(PacketKind::COMMIT, z(1, 4));
    script.step(Input::Down(UP));
    assert_eq!(script.peer.log().last(), Zxid::ZERO);

    script.persist_all();
    script.find_leader();
    script.ask(3);
    script.up(PacketKind::SNAP, z(1, 3));
    script.up_proposal(z(1, 4));
    let expected = ["write snapshot 1.3", "write log 1.4", "write current 3"];
    assert_eq!(script.up(PacketKind::NEWLEADER, z(3, 0)), expected);
}

#[test]
fn a_server_that_may_have_lost_data_does_not_vote_with_a_history_that_has_a_hole() {
    let mut durable = fresh();
    durable.starts_lost = true;
    let mut script = Script::asking(durable, 2);
    script.up(PacketKind::SNAP, z(1, 3));
    script.up_proposal(z(1, 5));
    script.up(PacketKind::NEWLEADER, z(2, 0));
    script.persist_all();
    assert_eq!(script.peer.log().last(), z(1, 3));
    assert_eq!(script.peer.current_epoch(), Epoch(0));

    script.find_leader();
    script.step(Input::Connected(ServerId(2), UP));
    script.step(Input::Packet(UP, leader_info(3)));
    assert_eq!(script.persist(), ["9 <- ACKEPOCH -1 0"]);
}

/// The server crashed after logging a transaction of an epoch, but before writing the epoch file.
#[test]
fn current_epoch_is_recovered_from_log_at_startup() {
    let mut durable = used(3, 3);
    durable.accepted_epoch = Epoch(2);
    durable.current_epoch = Epoch(0);
    let mut script = Script::new(config(1, members(3, 0)), durable);
    assert_eq!(script.tick(), ["write current 1"]);
    assert_eq!(script.persist(), NONE);
    assert_eq!(script.peer.current_epoch(), Epoch(1));
}

#[test]
fn a_log_of_an_epoch_that_was_never_accepted_stops_the_server() {
    let mut durable = used(3, 3);
    durable.accepted_epoch = Epoch(0);
    durable.current_epoch = Epoch(0);
    let mut script = Script::new(config(1, members(3, 0)), durable);
    let expected = "stop: the log ends in epoch 1, and no epoch above 0 was accepted";
    assert_eq!(script.tick(), [expected]);
    assert_eq!(script.tick(), NONE);
    assert_eq!(script.peer.deadline(), None);
}

#[test]
fn an_observer_is_informed_and_acknowledges_nothing() {
    let mut script = Script::observing(used(3, 3));
    assert_eq!(
        script.step(Input::Connected(ServerId(2), UP)),
        ["9 <- OBSERVERINFO 1.0"]
    );
    script.step(Input::Packet(UP, leader_info(2)));
    script.persist();
    script.up(PacketKind::DIFF, z(1, 4));
    script.up_proposal(z(1, 4));
    script.up(PacketKind::COMMIT, z(1, 4));
    let inform =
        |zxid| QuorumPacket::with_data(PacketKind::INFORM, z(1, zxid), txn(z(1, zxid)).bytes);
    assert_eq!(script.step(Input::Packet(UP, inform(5))), ["write log 1.5"]);
    script.up(PacketKind::NEWLEADER, z(2, 0));
    assert_eq!(script.persist_all(), ["9 <- ACK 2.0"]);
    let out = script.step(Input::Packet(
        UP,
        QuorumPacket::new(PacketKind::UPTODATE, Zxid(-1)),
    ));
    assert_eq!(out, ["deliver 1.5", "9 <- ACK 2.0", "serve 2"]);
    assert_eq!(
        script.step(Input::Packet(UP, inform(6))),
        ["write log 1.6", "deliver 1.6"]
    );
    assert_eq!(script.persist(), NONE);
    assert_eq!(script.up_proposal(z(2, 1)), NONE);
    assert_eq!(script.up(PacketKind::COMMIT, z(2, 1)), NONE);
    assert_eq!(
        script.step(Input::Packet(UP, inform(8))),
        LOOKING,
        "one is missing"
    );
}

#[test]
fn an_observer_pauses_before_it_looks_again() {
    let mut script = Script::observing(used(3, 3));
    script.step(Input::Unreachable(ServerId(2)));
    assert_eq!(script.peer.deadline(), Some(script.now + millis(100)));
}

#[test]
fn config_is_stored_on_proposal_and_activated_on_commit() {
    let mut script = Script::serving(used(3, 3));
    let mut config = members(3, 1);
    config.version = z(2, 1);
    let txn = reconfig_txn(z(2, 1), &config);
    let proposal = QuorumPacket::with_data(PacketKind::PROPOSAL, z(2, 1), txn.bytes);
    let out = script.step(Input::Packet(UP, proposal));
    assert_eq!(out, ["write seen 2.1", "write log 2.1"]);
    assert_eq!(script.peer.last_seen_config().version, z(2, 1));
    script.persist_all();
    let activate = QuorumPacket::with_designated_leader(
        PacketKind::COMMITANDACTIVATE,
        z(2, 1),
        ServerId(2),
        &[],
    );
    let out = script.step(Input::Packet(UP, activate));
    assert_eq!(out, ["deliver 2.1", "write config 2.1"]);
    assert_eq!(script.peer.committed_config().version, z(2, 1));
}

#[test]
fn a_configuration_with_another_leader_ends_the_role_and_names_the_next() {
    let mut script = Script::serving(used(3, 3));
    let mut config = members(3, 1);
    config.version = z(2, 1);
    let txn = reconfig_txn(z(2, 1), &config);
    let proposal = QuorumPacket::with_data(PacketKind::PROPOSAL, z(2, 1), txn.bytes);
    script.step(Input::Packet(UP, proposal));
    script.persist_all();
    let activate = QuorumPacket::with_designated_leader(
        PacketKind::COMMITANDACTIVATE,
        z(2, 1),
        ServerId(3),
        &[],
    );
    let out = script.step(Input::Packet(UP, activate));
    assert_eq!(
        out,
        [
            "deliver 2.1",
            "write config 2.1",
            "9 close",
            "became Looking"
        ]
    );
    assert_eq!(
        script.persist(),
        ["became Following(ServerId(3))", "dial 3"]
    );
}

/// Seed 747918 of the simulated operator: the sender did not resend its vote, because it kept
/// hearing from others.
#[test]
fn the_vote_that_brings_a_newer_configuration_counts() {
    let mut script = Script::new(config(1, members(3, 0)), used(3, 3));
    script.tick();
    let mut newer = members(3, 1);
    newer.version = z(1, 3);
    let vote = Notification {
        config: Some(newer.to_string().into()),
        ..said(PeerState::Looking, 3, z(1, 3), 1)
    };
    script.step(Input::Notification(ServerId(3), vote));
    assert_eq!(script.peer.committed_config().version, newer.version);
    let out = script.pass(millis(200));
    assert_eq!(out, ["became Following(ServerId(3))"]);
}

fn very_long_proposal(zxid: Zxid) -> Input {
    let packet = QuorumPacket::with_data(PacketKind::PROPOSAL, zxid, vec![0; 17 << 20]);
    Input::Packet(UP, packet)
}

#[test]
fn long_history_after_snapshot_is_written_once_past_local_log() {
    let mut script = Script::asking(used(5, 2), 2);
    script.up(PacketKind::SNAP, z(1, 3));
    for counter in 4..=6 {
        assert_eq!(script.step(very_long_proposal(z(1, counter))), NONE);
    }
    let expected = ["9 drop snapshot", "write log 1.6", "write log 1.7"];
    assert_eq!(script.up_proposal(z(1, 7)), expected);
}

#[test]
fn a_server_that_may_have_lost_data_does_not_count_with_a_part_of_a_long_history() {
    let mut durable = fresh();
    durable.starts_lost = true;
    let mut script = Script::asking(durable, 2);
    script.up(PacketKind::SNAP, z(1, 3));
    script.step(very_long_proposal(z(1, 4)));
    let expected = ["write snapshot 1.3", "write log 1.4"];
    assert_eq!(script.up(PacketKind::COMMIT, z(1, 4)), expected);
    script.persist_all();
    script.step(Input::Down(UP));

    script.find_leader();
    script.step(Input::Connected(ServerId(2), UP));
    script.step(Input::Packet(UP, leader_info(3)));
    assert_eq!(script.persist(), ["9 <- ACKEPOCH -1 0"]);
}

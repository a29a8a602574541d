//! Rules for a follower that serves observers, one per test. The observer is server 4, on link 4.

use std::assert_matches;

use proto::quorum::PacketKind;

use super::script::*;
use super::*;

const NONE: [&str; 0] = [];

/// Server 1 of three voters, configured to serve observers. It has learned that server 2 is the
/// leader.
fn following(durable: Durable) -> Script {
    let mut config = config(1, members(3, 1));
    config.serves_observers = true;
    let mut script = Script::new(config, durable);
    script.find_leader();
    script
}

/// A follower that serves in epoch 2, with a history that ends at (1, 3).
fn master() -> Script {
    let mut script = following(used(3, 3));
    script.ask(2);
    script.join(z(1, 3));
    script
}

fn with_observer() -> Script {
    let mut script = master();
    join(&mut script, z(1, 3));
    script
}

fn join(script: &mut Script, last: Zxid) -> Vec<String> {
    script.greet(4, 1);
    script.ack_epoch(4, 1, last);
    script.from(4, PacketKind::ACK, z(2, 0))
}

#[test]
fn an_observer_joins_without_waiting_for_anybody() {
    let mut script = master();
    assert_eq!(script.greet(4, 1), ["4 <- LEADERINFO 2.0"]);
    assert_eq!(
        script.ack_epoch(4, 1, z(1, 1)),
        [
            "4 <- DIFF 1.3",
            "4 <- history (1.1, 1.3] Committed",
            "4 <- NEWLEADER 2.0"
        ]
    );
    assert_eq!(
        script.from(4, PacketKind::ACK, z(2, 0)),
        ["4 <- UPTODATE -1"]
    );
    assert_eq!(script.from(4, PacketKind::ACK, z(2, 0)), NONE);
    let status = &script.peer.learners()[..];
    assert_matches!(status, [one] if one.is_synced && one.server == Some(ServerId(4)));
}

#[test]
fn an_observer_without_a_history_gets_a_snapshot() {
    let mut script = master();
    script.greet(4, 1);
    assert_eq!(script.ack_epoch(4, 1, Zxid(-1)), ["4 <- snapshot"]);
    script.up_proposal(z(2, 1));
    script.persist_all();
    assert_eq!(script.up(PacketKind::COMMIT, z(2, 1)), ["deliver 2.1"]);
    let out = script.step(Input::SentSnapshot(LinkId(4), z(1, 3)));
    let behind = ["4 <- history (1.3, 2.1] Committed", "4 <- NEWLEADER 2.0"];
    assert_eq!(out, behind, "the tree changed while it was sent");
}

#[test]
fn only_committed_txns_are_forwarded() {
    let mut script = with_observer();
    assert_eq!(script.up_proposal(z(2, 1)), ["write log 2.1"]);
    assert_eq!(
        script.up(PacketKind::COMMIT, z(2, 1)),
        ["deliver 2.1", "4 <- INFORM 2.1"],
        "a quorum has it, whatever the disk here"
    );
    assert_eq!(script.persist(), ["9 <- ACK 2.1"]);
    script.up_proposal(z(2, 2));
    assert_eq!(script.persist(), ["9 <- ACK 2.2"]);
    assert_eq!(
        script.up(PacketKind::COMMIT, z(2, 2)),
        ["deliver 2.2", "4 <- INFORM 2.2"]
    );
}

#[test]
fn txns_committed_during_sync_follow_uptodate() {
    let mut script = master();
    script.greet(4, 1);
    script.ack_epoch(4, 1, z(1, 3));
    script.up_proposal(z(2, 1));
    script.persist_all();
    assert_eq!(script.up(PacketKind::COMMIT, z(2, 1)), ["deliver 2.1"]);
    script.up_proposal(z(2, 2));
    assert_eq!(script.up(PacketKind::COMMIT, z(2, 2)), ["deliver 2.2"]);
    assert_eq!(
        script.from(4, PacketKind::ACK, z(2, 0)),
        [
            "4 <- UPTODATE -1",
            "4 <- history (1.3, 2.1] Inform",
            "4 <- INFORM 2.2"
        ]
    );
}

/// Java would skip these transactions, because they were proposed before the follower started
/// serving observers.
#[test]
fn observers_are_accepted_once_earlier_proposals_are_readable_from_log() {
    let mut script = following(used(3, 3));
    script.ask(2);
    script.up(PacketKind::DIFF, z(1, 3));
    script.up(PacketKind::NEWLEADER, z(2, 0));
    script.persist_all();
    script.up_proposal(z(1, 4));
    let up_to_date = QuorumPacket::new(PacketKind::UPTODATE, Zxid(-1));
    script.step(Input::Packet(UP, up_to_date));
    assert_eq!(script.step(Input::Accepted(LinkId(4))), ["4 close"]);
    script.persist();
    join(&mut script, z(1, 3));
    assert_eq!(
        script.up(PacketKind::COMMIT, z(1, 4)),
        ["deliver 1.4", "4 <- history (1.3, 1.4] Inform"]
    );
}

#[test]
fn an_observers_sync_is_answered_before_what_is_committed_later() {
    let mut script = with_observer();
    script.up_proposal(z(2, 1));
    script.up_proposal(z(2, 2));
    script.up(PacketKind::COMMIT, z(2, 1));
    let answer = Input::Synced(LinkId(4));
    assert_eq!(script.step(answer.clone()), ["4 <- SYNC 0.0"]);
    assert_eq!(
        script.up(PacketKind::COMMIT, z(2, 2)),
        ["deliver 2.2", "4 <- INFORM 2.2"]
    );
    script.step(Input::Down(LinkId(4)));
    assert_eq!(script.step(answer), NONE);
}

#[test]
fn requests_and_touches_are_forwarded() {
    let mut script = with_observer();
    for kind in [
        PacketKind::REQUEST,
        PacketKind::REVALIDATE,
        PacketKind::PING,
    ] {
        assert_eq!(script.from(4, kind, Zxid(-1)), [format!("4 upward {kind}")]);
    }
}

#[test]
fn only_observers_are_served_and_only_if_enabled() {
    assert_eq!(master().greet(3, 1), ["3 close"]);
    let mut too_early = following(used(3, 3));
    assert_eq!(
        too_early.step(Input::Accepted(LinkId(4))),
        ["4 close"],
        "it does not serve yet"
    );
    let mut unwanted = Script::serving(used(3, 3));
    assert_eq!(unwanted.step(Input::Accepted(LinkId(4))), ["4 close"]);
}

#[test]
fn an_observer_acknowledges_no_transaction() {
    let mut script = with_observer();
    assert_eq!(script.from(4, PacketKind::ACK, z(1, 3)), ["4 close"]);
    assert!(script.peer.learners().is_empty());
}

#[test]
fn observers_are_pinged_and_disconnected_when_silent() {
    let mut script = with_observer();
    assert_eq!(script.pass(millis(500)), ["4 <- PING 1.3"]);
    for _ in 0..9 {
        script.up(PacketKind::PING, z(1, 3));
        script.pass(millis(500));
    }
    assert!(script.peer.learners().is_empty());
    assert_eq!(script.peer.status(), Status::Following(ServerId(2)));
}

#[test]
fn duplicate_id_of_live_observer_is_rejected() {
    for is_alive in [true, false] {
        let mut script = with_observer();
        script.step(Input::Accepted(LinkId(7)));
        let info = proto::quorum::LearnerInfo {
            serverid: ServerId(4),
            protocol_version: proto::quorum::PROTOCOL_VERSION,
            config_version: Zxid::ZERO,
        };
        let greeting = QuorumPacket::with_data(PacketKind::OBSERVERINFO, Zxid::ZERO, info.encode());
        assert_eq!(script.step(Input::Packet(LinkId(7), greeting)), NONE);
        script.pass(millis(500));
        if is_alive {
            script.from(4, PacketKind::PING, z(1, 3));
        }
        let closed = if is_alive { "7 close" } else { "4 close" };
        assert_eq!(script.pass(millis(500))[0], closed);
    }
}

#[test]
fn observers_are_disconnected_when_role_ends() {
    let mut script = with_observer();
    assert_eq!(script.step(Input::Down(UP)), ["4 close", "became Looking"]);
}

#[test]
fn observer_disconnect_does_not_affect_follower() {
    let mut script = with_observer();
    assert_eq!(script.step(Input::Down(LinkId(4))), NONE);
    script.up_proposal(z(2, 1));
    assert_eq!(script.up(PacketKind::COMMIT, z(2, 1)), ["deliver 2.1"]);
}

/// The leader commits a new configuration with (2, 1).
fn activate(script: &mut Script) -> Vec<String> {
    let mut config = members(3, 1);
    config.version = z(2, 1);
    let txn = reconfig_txn(z(2, 1), &config);
    let proposal = QuorumPacket::with_data(PacketKind::PROPOSAL, z(2, 1), txn.bytes.clone());
    script.step(Input::Packet(UP, proposal));
    let commit = QuorumPacket::with_designated_leader(
        PacketKind::COMMITANDACTIVATE,
        z(2, 1),
        ServerId(2),
        &[],
    );
    script.step(Input::Packet(UP, commit))
}

#[test]
fn committed_config_is_forwarded_as_informandactivate() {
    let out = activate(&mut with_observer());
    assert!(
        out.contains(&"4 <- INFORMANDACTIVATE 2.1".to_owned()),
        "{out:?}"
    );
}

/// The observer got the old configuration in NEWLEADER, and the packets after UPTODATE do not
/// change that.
#[test]
fn observer_joining_during_reconfig_is_disconnected() {
    let mut script = master();
    script.greet(4, 1);
    script.ack_epoch(4, 1, z(1, 3));
    let out = activate(&mut script);
    assert!(out.contains(&"4 close".to_owned()), "{out:?}");
}

/// Java observers activate the configuration in NEWLEADER, and pass it to voters in the next
/// election.
#[test]
fn joining_observer_gets_committed_config() {
    let mut script = master();
    let mut config = members(2, 1);
    config.version = z(2, 1);
    let txn = reconfig_txn(z(2, 1), &config);
    let proposal = QuorumPacket::with_data(PacketKind::PROPOSAL, z(2, 1), txn.bytes);
    script.step(Input::Packet(UP, proposal));
    assert_eq!(script.peer.last_seen_config().version, config.version);
    script.greet(4, 1);
    let promise = QuorumPacket::with_number(PacketKind::ACKEPOCH, z(1, 3), 1);
    let mut out = Vec::new();
    let input = Input::Packet(LinkId(4), promise);
    script.peer.step(script.now, input, &mut out);
    let told = out.iter().find_map(|output| match output {
        Output::Send(_, packet) if packet.kind == PacketKind::NEWLEADER => packet.data.as_deref(),
        _ => None,
    });
    let committed = script.peer.committed_config().to_string();
    assert_eq!(told, Some(committed.as_bytes()));
}

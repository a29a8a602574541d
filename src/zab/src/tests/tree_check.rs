//! Comparing trees: who is wrong, and who may take whose tree.

use proto::additions::trailer::GreetingTrailer;
use proto::additions::tree_check::{Tally, TreeCheck};
use proto::quorum::{LearnerInfo, PROTOCOL_VERSION, PacketKind};

use super::script::*;
use super::*;

const NONE: [&str; 0] = [];
const RIGHT: u64 = 7;
const ODD: u64 = 8;

fn start() -> Zxid {
    z(2, 0)
}

fn sweep(script: &mut Script, may_repair: bool) -> Vec<String> {
    script.step(Input::CompareTrees { may_repair })
}

fn receive(script: &mut Script, link: LinkId, check: TreeCheck) -> Vec<String> {
    script.step(Input::Packet(link, check.to_packet(start())))
}

/// Server 3 leads in epoch 2. Of the followers 1 and 2, those in `ferrokeepers` have sent a
/// trailer.
fn leading(ferrokeepers: &[i64]) -> Script {
    let mut script = Script::leading(used(3, 3));
    for id in [1, 2] {
        let link = LinkId(id as u64);
        let info = LearnerInfo {
            serverid: ServerId(id),
            protocol_version: PROTOCOL_VERSION,
            config_version: Zxid::ZERO,
        };
        let mut greeting =
            QuorumPacket::with_data(PacketKind::FOLLOWERINFO, z(1, 0), info.encode());
        if ferrokeepers.contains(&id) {
            greeting = greeting.with_trailer(&GreetingTrailer::default());
        }
        script.step(Input::Accepted(link));
        script.step(Input::Packet(link, greeting));
    }
    script.persist_all();
    for id in [1, 2] {
        script.ack_epoch(id, 1, z(1, 3));
    }
    script.persist_all();
    for id in [1, 2] {
        script.from(id, PacketKind::ACK, start());
    }
    script.persist_all();
    assert_eq!(script.peer.serving(), Some(Epoch(2)));
    script
}

/// One comparison on the leader. Returns the outputs of the responses.
fn poll(script: &mut Script, own: u64, followers: &[u64]) -> Vec<String> {
    sweep(script, true);
    let mut out = script.step(Input::TreeMeasured(start(), own));
    for (link, digest) in (1..).zip(followers) {
        out.extend(receive(script, LinkId(link), TreeCheck::Response(*digest)));
    }
    out
}

/// One comparison on a learner. Returns the outputs of the tally.
fn compare(script: &mut Script, own: u64, sender: u64, quorum: Option<u64>) -> Vec<String> {
    assert_eq!(receive(script, UP, TreeCheck::Request), ["measure 2.0"]);
    let response = format!("9 <- Response({own}) 2.0");
    assert_eq!(script.step(Input::TreeMeasured(start(), own)), [response]);
    receive(script, UP, TreeCheck::Tally(Tally { sender, quorum }))
}

fn follower(may_repair: bool) -> Script {
    let mut script = Script::serving(used(3, 3));
    assert_eq!(sweep(&mut script, may_repair), NONE);
    script
}

/// Finds the leader again, and joins with an empty DIFF.
fn rejoin(script: &mut Script) {
    script.persist_all();
    script.find_leader();
    script.ask(2);
    script.join(z(1, 3));
}

fn has(out: &[String], line: &str) -> bool {
    out.iter().any(|other| other == line)
}

#[test]
fn leader_asks_only_ferrokeeper_learners() {
    let mut script = leading(&[1]);
    assert_eq!(
        sweep(&mut script, true),
        ["1 <- Request 2.0", "measure 2.0"]
    );
    assert_eq!(sweep(&mut script, true), NONE, "one comparison at a time");
}

#[test]
fn learner_measures_between_the_same_commits_as_the_leader() {
    let mut script = follower(true);
    script.up_proposal(z(2, 1));
    script.up_proposal(z(2, 2));
    script.up(PacketKind::COMMIT, z(2, 1));
    assert_eq!(
        receive(&mut script, UP, TreeCheck::Request),
        NONE,
        "another zxid"
    );
    let request = Input::Packet(UP, TreeCheck::Request.to_packet(z(2, 1)));
    assert_eq!(script.step(request), ["measure 2.1"]);
    assert_eq!(script.up(PacketKind::COMMIT, z(2, 2)), ["deliver 2.2"]);
}

/// The leader asks at its last early commit, which the partner applies only after its own fsync.
#[test]
fn partner_measures_at_an_early_commit_that_is_not_durable_yet() {
    let mut script = follower(true);
    script.up_proposal(z(2, 1));
    script.up_proposal(z(2, 2));
    script.up(PacketKind::EARLYCOMMIT, z(2, 1));
    script.step(Input::Packet(UP, TreeCheck::Request.to_packet(z(2, 1))));
    script.up(PacketKind::EARLYCOMMIT, z(2, 2));
    script.writes.clear();
    let out = script.step(Input::Persisted(Mark::Log(z(2, 2))));
    assert_eq!(out[2..], ["deliver 2.1", "measure 2.1", "deliver 2.2"]);
}

#[test]
fn leader_in_the_quorum_goes_on() {
    let mut script = leading(&[1, 2]);
    let out = poll(&mut script, RIGHT, &[ODD, RIGHT]);
    let tally = "Tally(Tally { sender: 7, quorum: Some(7) }) 2.0";
    assert_eq!(out, [format!("1 <- {tally}"), format!("2 <- {tally}")]);
    assert_eq!(script.peer.tree_verdict(), TreeVerdict::Confirmed);
}

#[test]
fn leader_steps_down_if_a_quorum_has_another_tree() {
    let mut script = leading(&[1, 2]);
    let out = poll(&mut script, ODD, &[RIGHT, RIGHT]);
    assert_eq!(
        out[0],
        "1 <- Tally(Tally { sender: 8, quorum: Some(7) }) 2.0"
    );
    assert!(has(&out, "became Looking"), "{out:?}");
    assert_eq!(script.peer.tree_verdict(), TreeVerdict::Wrong(start()));
    assert!(script.peer.withholds_tree());
}

#[test]
fn leader_goes_on_if_no_quorum_agrees() {
    let cases = [(&[1, 2][..], &[ODD, ODD + 1][..]), (&[1], &[ODD])];
    for (ferrokeepers, digests) in cases {
        let mut script = leading(ferrokeepers);
        let out = poll(&mut script, RIGHT, digests);
        assert_eq!(out[0], "1 <- Tally(Tally { sender: 7, quorum: None }) 2.0");
        assert_eq!(script.peer.tree_verdict(), TreeVerdict::Disputed(start()));
        assert_eq!(script.peer.status(), Status::Leading);
    }
}

#[test]
fn silent_follower_agrees_with_nobody() {
    let mut script = leading(&[1, 2]);
    assert_eq!(poll(&mut script, RIGHT, &[ODD]), NONE);
    script.now += millis(5000);
    let out = sweep(&mut script, true);
    assert_eq!(out[0], "1 <- Tally(Tally { sender: 7, quorum: None }) 2.0");
    assert!(has(&out, "measure 2.0"), "{out:?}");
}

#[test]
fn wrong_learner_takes_a_snapshot_and_serves_again() {
    let mut script = follower(true);
    let out = compare(&mut script, ODD, RIGHT, Some(RIGHT));
    assert!(
        has(&out, "dial 2") && script.peer.withholds_tree(),
        "{out:?}"
    );
    script.step(Input::Connected(ServerId(2), UP));
    let info = QuorumPacket::with_number(PacketKind::LEADERINFO, start(), PROTOCOL_VERSION);
    assert_eq!(
        script.step(Input::Packet(UP, info)),
        ["9 <- ACKEPOCH -1 -1"]
    );
    script.up(PacketKind::SNAP, z(1, 3));
    let out = script.up(PacketKind::NEWLEADER, start());
    assert!(has(&out, "write snapshot 1.3"), "{out:?}");
    script.persist_all();
    assert!(!script.peer.withholds_tree());
}

#[test]
fn learner_keeps_the_tree_unless_a_quorum_has_another() {
    let mut script = follower(true);
    assert_eq!(compare(&mut script, RIGHT, ODD, Some(RIGHT)), NONE);
    assert_eq!(script.peer.tree_verdict(), TreeVerdict::Confirmed);
    assert_eq!(compare(&mut script, RIGHT, ODD, None), NONE);
    assert_eq!(script.peer.tree_verdict(), TreeVerdict::Disputed(start()));
    assert_eq!(compare(&mut script, RIGHT, RIGHT, None), NONE);
    assert_eq!(script.peer.tree_verdict(), TreeVerdict::Unknown);
}

#[test]
fn wrong_learner_takes_no_snapshot_from_a_wrong_leader() {
    let mut script = follower(true);
    let out = compare(&mut script, ODD, ODD + 1, Some(RIGHT));
    assert_eq!(out, ["9 close", "became Looking"]);
    assert!(script.peer.withholds_tree());
}

#[test]
fn wrong_learner_acknowledges_while_a_repair_is_not_allowed() {
    let mut script = follower(false);
    let out = compare(&mut script, ODD, RIGHT, Some(RIGHT));
    assert_eq!(out, ["9 close", "became Looking"]);
    rejoin(&mut script);
    assert_eq!(compare(&mut script, ODD, RIGHT, Some(RIGHT)), NONE);
    assert_eq!(compare(&mut script, ODD, RIGHT, None), NONE);
    assert!(script.peer.withholds_tree());
    script.up_proposal(z(2, 1));
    assert_eq!(script.persist_all(), ["9 <- ACK 2.1"]);
    sweep(&mut script, true);
    let out = compare(&mut script, ODD, RIGHT, Some(RIGHT));
    assert!(has(&out, "dial 2"), "{out:?}");
}

#[test]
fn failed_repairs_back_off() {
    let mut script = follower(true);
    let mut attempts = Vec::new();
    for second in 0..40 {
        if has(&compare(&mut script, ODD, RIGHT, Some(RIGHT)), "dial 2") {
            attempts.push(second);
            script.step(Input::Unreachable(ServerId(2)));
            rejoin(&mut script);
        }
        script.now += millis(1000);
    }
    assert_eq!(attempts, [0, 5, 15, 35]);
}

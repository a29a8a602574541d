//! Early commits, at the leader and at its partner.

use proto::additions::trailer::GreetingTrailer;
use proto::quorum::PacketKind;

use super::leading::NONE;
use super::script::*;
use super::*;

/// A leader of three, whose follower 1 asks for early commits. Follower 2 is a Java server.
fn leading() -> Script {
    leading_with(config(3, members(3, 0)))
}

fn leading_with(config: PeerConfig) -> Script {
    let mut script = Script::leading_two_with(config, used(3, 3));
    script.takes_early_commits = vec![1];
    rejoin(&mut script, z(1, 3));
    script.from(1, PacketKind::ACK, z(2, 0));
    script.persist_all();
    script
}

fn rejoin(script: &mut Script, last: Zxid) -> Vec<String> {
    script.step(Input::Down(LinkId(1)));
    script.greet(1, 2);
    script.ack_epoch(1, -1, last)
}

fn sync(script: &mut Script, link: u64) -> Vec<String> {
    script.step(Input::Sync(LinkId(link), Zxid::ZERO))
}

#[test]
fn partner_gets_only_an_early_commit_after_the_fsync_of_the_leader() {
    let mut script = leading();
    let expected = ["1 <- PROPOSAL 2.1", "2 <- PROPOSAL 2.1", "write log 2.1"];
    assert_eq!(script.propose([z(2, 1)]), expected);
    assert_eq!(script.persist(), ["1 <- EARLYCOMMIT 2.1"]);
    let out = script.from(1, PacketKind::ACK, z(2, 1));
    assert_eq!(out, ["2 <- COMMIT 2.1", "deliver 2.1"]);
}

#[test]
fn followers_commit_while_the_disk_of_the_leader_stalls() {
    let mut script = leading();
    script.propose([z(2, 1)]);
    script.from(1, PacketKind::ACK, z(2, 1));
    let out = script.from(2, PacketKind::ACK, z(2, 1));
    assert_eq!(out, ["1 <- COMMIT 2.1", "2 <- COMMIT 2.1", "deliver 2.1"]);
    assert_eq!(script.persist(), NONE);
}

#[test]
fn reconfiguration_is_not_committed_early() {
    let mut script = leading();
    let mut config = members(3, 1);
    config.version = z(2, 1);
    script.step(Input::Propose(vec![reconfig_txn(z(2, 1), &config)]));
    script.propose([z(2, 2)]);
    assert_eq!(script.persist_all(), NONE);
}

#[test]
fn sync_of_a_partner_needs_no_ping_and_names_its_place() {
    let mut script = leading();
    assert_eq!(sync(&mut script, 1), ["1 <- SYNC 1.3"]);
    assert_eq!(
        script.step(Input::Sync(LinkId(1), z(2, 1))),
        ["1 <- SYNC 2.1"]
    );
    script.propose([z(2, 1), z(2, 2)]);
    assert_eq!(sync(&mut script, 1), ["1 <- SYNC 2.2"]);
}

#[test]
fn sync_elsewhere_waits_for_what_a_partner_may_have_applied() {
    let mut script = leading();
    script.propose([z(2, 1)]);
    script.persist();
    assert_eq!(sync(&mut script, 2), ["1 <- PING 2.1", "2 <- PING 2.1"]);
    assert_eq!(script.from(2, PacketKind::PING, z(2, 1)), ["2 upward PING"]);
    let out = script.from(2, PacketKind::ACK, z(2, 1));
    assert_eq!(
        out,
        [
            "1 <- COMMIT 2.1",
            "2 <- COMMIT 2.1",
            "deliver 2.1",
            "2 <- SYNC 0.0"
        ]
    );
}

#[test]
fn returning_follower_keeps_its_early_commits_or_gets_them_again() {
    let mut script = leading();
    script.propose([z(2, 1)]);
    script.persist();
    script.propose([z(2, 2)]);
    assert_eq!(
        rejoin(&mut script, z(2, 2)),
        ["1 <- TRUNC 2.1", "1 <- NEWLEADER 2.0"]
    );
    assert_eq!(rejoin(&mut script, Zxid(-1)), ["1 <- snapshot"]);
    let out = script.step(Input::SentSnapshot(LinkId(1), z(1, 3)));
    assert_eq!(
        out,
        ["1 <- PROPOSAL 2.1", "1 <- COMMIT 2.1", "1 <- NEWLEADER 2.0"]
    );
    let expected = [
        "1 <- UPTODATE -1",
        "1 <- PROPOSAL 2.2",
        "2 <- COMMIT 2.1",
        "deliver 2.1",
    ];
    assert_eq!(script.from(1, PacketKind::ACK, z(2, 0)), expected);
}

#[test]
fn trees_are_compared_at_the_last_early_commit() {
    let mut script = leading();
    script.propose([z(2, 1)]);
    script.persist();
    let out = script.step(Input::CompareTrees { may_repair: true });
    assert_eq!(out, ["1 <- Request 2.1"]);
    script.propose([z(2, 2)]);
    script.persist();
    let out = script.from(1, PacketKind::ACK, z(2, 2));
    assert_eq!(out[2..], ["deliver 2.1", "measure 2.1", "deliver 2.2"]);
}

#[test]
fn leader_without_the_setting_has_no_partner() {
    let mut script = leading_with(PeerConfig {
        early_commits: false,
        ..config(3, members(3, 0))
    });
    script.propose([z(2, 1)]);
    assert_eq!(script.persist(), NONE);
    let out = script.from(1, PacketKind::ACK, z(2, 1));
    assert_eq!(out, ["1 <- COMMIT 2.1", "2 <- COMMIT 2.1", "deliver 2.1"]);
    assert_eq!(sync(&mut script, 1), ["1 <- PING 2.1", "2 <- PING 2.1"]);
}

#[test]
fn follower_asks_only_with_the_setting() {
    for early_commits in [false, true] {
        let config = PeerConfig {
            early_commits,
            ..config(1, members(3, 0))
        };
        let mut script = Script::new(config, used(3, 3));
        script.find_leader();
        let mut out = Vec::new();
        script
            .peer
            .step(script.now, Input::Connected(ServerId(2), UP), &mut out);
        let [Output::Send(UP, greeting)] = &out[..] else {
            panic!("{out:?}")
        };
        assert_eq!(
            greeting
                .trailer::<GreetingTrailer>()
                .unwrap()
                .takes_early_commits,
            early_commits
        );
    }
}

/// A partner that has an early commit of (2, 1) and a sync response behind it, before its own
/// fsync.
fn waiting_partner() -> Script {
    let mut script = Script::serving(used(3, 3));
    assert_eq!(script.up(PacketKind::SYNC, z(2, 1)), NONE);
    assert_eq!(script.up_proposal(z(2, 1)), ["write log 2.1"]);
    assert_eq!(script.up(PacketKind::EARLYCOMMIT, z(2, 1)), NONE);
    script
}

#[test]
fn partner_applies_after_both_fsyncs_in_either_order() {
    let mut script = waiting_partner();
    script.up_proposal(z(2, 2));
    assert_eq!(
        script.persist(),
        ["9 <- ACK 2.1", "deliver 2.1", "9 upward SYNC"]
    );
    assert_eq!(script.persist(), ["9 <- ACK 2.2"]);
    assert_eq!(script.up(PacketKind::EARLYCOMMIT, z(2, 2)), ["deliver 2.2"]);
    assert_eq!(
        script.up(PacketKind::COMMIT, z(2, 1)),
        NONE,
        "crossed the ACK"
    );
}

#[test]
fn partner_with_a_stalled_disk_applies_on_commit() {
    let mut script = waiting_partner();
    assert_eq!(
        script.up(PacketKind::COMMIT, z(2, 1)),
        ["deliver 2.1", "9 upward SYNC"]
    );
    assert_eq!(script.persist(), ["9 <- ACK 2.1"]);
}

#[test]
fn early_commit_is_forgotten_with_the_role() {
    let mut script = waiting_partner();
    script.step(Input::Down(UP));
    assert_eq!(script.persist(), NONE);
    script.find_leader();
    script.ask(3);
    assert_eq!(script.up(PacketKind::TRUNC, z(1, 3)), ["write cut 1.3"]);
}

//! A leader of three, whose follower 1 takes early commits. Follower 2 is a Java server.

use proto::quorum::PacketKind;

use super::leading::NONE;
use super::script::*;
use super::*;

fn leading() -> Script {
    let mut script = Script::leading_two(used(3, 3));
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
fn partner_gets_one_commit_after_the_fsync_of_the_leader() {
    let mut script = leading();
    let expected = ["1 <- PROPOSAL 2.1", "2 <- PROPOSAL 2.1", "write log 2.1"];
    assert_eq!(script.propose([z(2, 1)]), expected);
    assert_eq!(script.persist(), ["1 <- COMMIT 2.1"]);
    let out = script.from(1, PacketKind::ACK, z(2, 1));
    assert_eq!(out, ["2 <- COMMIT 2.1", "deliver 2.1"]);
}

#[test]
fn followers_commit_while_the_disk_of_the_leader_stalls() {
    let mut script = leading();
    script.propose([z(2, 1)]);
    script.from(1, PacketKind::ACK, z(2, 1));
    let out = script.from(2, PacketKind::ACK, z(2, 1));
    assert_eq!(out, ["1 <- COMMIT 2.1", "2 <- COMMIT 2.1"]);
    assert_eq!(script.persist(), ["deliver 2.1"]);
}

#[test]
fn reconfiguration_is_not_committed_early() {
    let mut script = leading();
    let mut config = members(3, 1);
    config.version = z(2, 1).0;
    script.step(Input::Propose(vec![reconfig_txn(z(2, 1), &config)]));
    script.propose([z(2, 2)]);
    assert_eq!(script.persist_all(), NONE);
}

#[test]
fn sync_of_a_partner_needs_no_ping_and_keeps_its_place() {
    let mut script = leading();
    assert_eq!(sync(&mut script, 1), ["1 <- SYNC 0.0"]);
    assert_eq!(script.step(Input::Sync(LinkId(1), z(2, 1))), NONE);
    script.propose([z(2, 1), z(2, 2)]);
    assert_eq!(
        script.persist(),
        ["1 <- COMMIT 2.1", "1 <- SYNC 0.0", "1 <- COMMIT 2.2"]
    );
}

#[test]
fn sync_elsewhere_waits_for_what_a_partner_may_have_applied() {
    let mut script = leading();
    script.propose([z(2, 1)]);
    script.persist();
    assert_eq!(sync(&mut script, 2), ["1 <- PING 2.1", "2 <- PING 2.1"]);
    assert_eq!(script.from(2, PacketKind::PING, z(2, 1)), ["2 upward PING"]);
    let out = script.from(2, PacketKind::ACK, z(2, 1));
    assert_eq!(out, ["2 <- COMMIT 2.1", "deliver 2.1", "2 <- SYNC 0.0"]);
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

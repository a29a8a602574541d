//! How an ensemble gets its identity, and keeps out the members of other ensembles.

use std::assert_matches;

use proto::additions::trailer::{MemberSummary, Trailer};
use proto::election::PeerState;
use proto::quorum::{LearnerInfo, PROTOCOL_VERSION, PacketKind};

use super::cluster::Cluster;
use super::script::*;
use super::*;
use crate::identity::{Exclusion, start_as_member, start_standalone};

const OURS: &str = "identity=a\nconfirmed=true\n";
const OTHERS: &str = "identity=b\nconfirmed=true\n";
const RECOVERED: &str = "identity=c\nconfirmed=true\npredecessor=a\n";

fn record(text: &str) -> MemberRecord {
    MemberRecord::decode(text).unwrap()
}

fn trailer<T: Trailer>(text: &str) -> T {
    T::decode(text).unwrap()
}

fn disk(text: &str) -> Durable {
    Durable {
        record: record(text),
        ..used(3, 3)
    }
}

fn vote(from: i64, leader: i64, text: &str) -> Input {
    let notification = Notification {
        trailer: Some(Box::new(trailer(text))),
        ..said(PeerState::Looking, leader, z(9, 9), 9)
    };
    Input::Notification(ServerId(from), notification)
}

fn greet(script: &mut Script, id: i64, accepted: i64, text: &str) -> Vec<String> {
    let info = LearnerInfo {
        serverid: ServerId(id),
        protocol_version: PROTOCOL_VERSION,
        config_version: Zxid::ZERO,
    };
    let greeting = QuorumPacket::with_data(PacketKind::FOLLOWERINFO, z(accepted, 0), info.encode());
    let link = LinkId(id as u64);
    script.step(Input::Accepted(link));
    script.step(Input::Packet(
        link,
        greeting.with_trailer(&trailer::<MemberSummary>(text)),
    ))
}

fn serving(voters: i64, observers: i64) -> Cluster {
    let mut cluster = Cluster::new(&members(voters, observers));
    cluster.start_all();
    cluster.until_served_by(&(1..=voters + observers).collect::<Vec<_>>());
    cluster.commit(3);
    cluster
}

fn stored(cluster: &Cluster, id: i64) -> Option<Identity> {
    cluster.nodes[&id].store.record.identity
}

/// Restarts a server with this identity, and with epochs that would win any election.
fn restart_as(cluster: &mut Cluster, id: i64, identity: Identity) {
    cluster.crash(id);
    let store = &mut cluster.nodes.get_mut(&id).unwrap().store;
    store.accepted = Epoch(50);
    store.current = Epoch(50);
    store.record.identity = Some(identity);
    cluster.start(id);
}

#[test]
fn all_members_store_one_identity_that_outlives_leaders() {
    let mut cluster = serving(3, 1);
    let identity = stored(&cluster, 1);
    assert!(identity.unwrap().is_confirmed);
    let leader = cluster.leader().unwrap();
    cluster.crash(leader);
    cluster.until("a new leader", |cluster| cluster.leader().is_some());
    cluster.start(leader);
    cluster.until_served_by(&[1, 2, 3, 4]);
    for id in 1..=4 {
        assert_eq!(stored(&cluster, id), identity, "{id}");
    }
}

#[test]
fn member_without_identity_cannot_elect_a_foreign_one_for_the_others() {
    let mut cluster = serving(5, 0);
    for id in 1..=5 {
        cluster.crash(id);
    }
    cluster.nodes.get_mut(&2).unwrap().store.record.identity = None;
    restart_as(&mut cluster, 1, record(OTHERS).identity.unwrap());
    for id in 2..=5 {
        cluster.start(id);
    }
    cluster.until_served_by(&[2, 3, 4, 5]);
    assert_eq!(stored(&cluster, 2), stored(&cluster, 5));
    assert!(!cluster.serves(&[1]));
}

#[test]
fn foreign_configuration_is_ignored_and_refusals_get_no_response() {
    let mut script = Script::new(config(1, members(3, 0)), disk(OURS));
    script.tick();
    script.step(vote(3, 3, OTHERS));
    let newer = "server.7=h:1:2:participant\nversion=5";
    let said = Notification {
        config: Some(newer.into()),
        trailer: Some(Box::new(trailer(OTHERS))),
        ..said(PeerState::Looking, 3, z(9, 9), 9)
    };
    let mut step = |said| {
        let mut out = Vec::new();
        let input = Input::Notification(ServerId(3), said);
        script.peer.step(script.now, input, &mut out);
        out
    };
    let out = step(said);
    let [Output::Notify(ServerId(3), refusal), Output::Foreign(..)] = &out[..] else {
        panic!("{out:?}");
    };
    assert!(refusal.trailer.as_ref().unwrap().is_refusal);
    let out = step(Notification {
        trailer: Some(Box::new(trailer(&format!("{OTHERS}refusal=true")))),
        ..refusal.clone()
    });
    assert_matches!(out[..], [Output::Foreign(..), Output::CloseElection(_)]);
    assert_eq!(*script.peer.committed_config(), members(3, 0));
}

#[test]
fn foreign_greeting_does_not_depose_the_leader() {
    let mut script = Script::leading_two(disk(OURS));
    script.step(Input::Down(LinkId(1)));
    let out = greet(&mut script, 1, 50, OTHERS);
    assert_eq!(out, ["foreign 1", "1 <- LEADERINFO 0.0", "1 close"]);
    assert_eq!(script.peer.serving(), Some(Epoch(2)));
}

#[test]
fn learner_promises_nothing_to_a_foreign_leader() {
    let mut script = Script::following(disk(OURS));
    script.step(Input::Connected(ServerId(2), UP));
    let info = QuorumPacket::with_number(PacketKind::LEADERINFO, z(50, 0), PROTOCOL_VERSION);
    let out = script.step(Input::Packet(
        UP,
        info.with_trailer(&trailer::<MemberSummary>(OTHERS)),
    ));
    assert_eq!(out, ["foreign 2", "9 close", "became Looking"]);
}

/// A leader with this record, up to the NEWLEADER for a voter with that trailer.
fn leading_one(own: &str, brought: &str) -> Script {
    let mut script = Script::leading(disk(own));
    greet(&mut script, 1, 1, brought);
    script.persist_all();
    script.ack_epoch(1, 1, z(1, 3));
    script.persist_all();
    script
}

#[test]
fn leader_prefers_a_confirmed_identity_then_its_own() {
    let cases = [
        ("", "", "identity=3"),
        ("", "identity=b", "identity=b"),
        ("identity=a", "identity=b", "identity=a"),
        ("identity=a", OTHERS, OTHERS),
        (OURS, "identity=b", OURS),
    ];
    for (own, brought, expected) in cases {
        let chosen = leading_one(own, brought).peer.record().identity;
        assert_eq!(chosen, record(expected).identity, "{own} {brought}");
    }
}

#[test]
fn leader_that_is_about_to_confirm_does_not_overwrite_a_latecomer() {
    let mut script = leading_one("", "");
    greet(&mut script, 2, 1, OURS);
    assert_eq!(script.ack_epoch(2, 1, z(1, 9)), ["2 close"]);
}

#[test]
fn identity_is_confirmed_only_by_a_quorum_of_ferrokeeper_voters() {
    let is_confirmed = |script: &Script| script.peer.record().identity.unwrap().is_confirmed;
    let mut script = Script::leading_two(disk(""));
    script.step(Input::Down(LinkId(1)));
    greet(&mut script, 1, 2, "");
    script.ack_epoch(1, -1, z(1, 3));
    script.pass(millis(500));
    assert!(!is_confirmed(&script));
    script.from(1, PacketKind::ACK, z(2, 0));
    script.pass(millis(500));
    assert!(is_confirmed(&script));
}

#[test]
fn learner_stores_the_identity_before_the_epoch_and_its_confirmation_later() {
    let mut script = Script::asking(disk(""), 2);
    script.up(PacketKind::DIFF, z(1, 3));
    let new_leader = packet(PacketKind::NEWLEADER, z(2, 0))
        .with_trailer(&trailer::<MemberSummary>("identity=a"));
    let out = script.step(Input::Packet(UP, new_leader));
    assert_eq!(out, ["write record", "write current 2"]);
    script.persist_all();
    script.up(PacketKind::UPTODATE, Zxid(-1));
    let ping = packet(PacketKind::PING, z(2, 0)).with_trailer(&trailer::<MemberSummary>(OURS));
    script.step(Input::Packet(UP, ping));
    script.up(PacketKind::PING, z(2, 0));
    assert_eq!(script.peer.record().identity, record(OURS).identity);
}

#[test]
fn identity_becomes_tentative_under_a_java_leader() {
    let script = Script::serving(disk(OURS));
    assert_eq!(script.peer.record().identity, record("identity=a").identity);
}

#[test]
fn successor_does_not_stop_a_member_that_serves() {
    let mut script = Script::leading_two(disk(OURS));
    let before = script.peer.record().clone();
    script.step(vote(1, 1, RECOVERED));
    assert_eq!(
        (script.peer.serving(), script.peer.exclusion()),
        (Some(Epoch(2)), None)
    );
    assert_eq!(*script.peer.record(), before);
}

/// Restarts a server as the successor of the ensemble.
fn recover(cluster: &mut Cluster, id: i64) {
    let old = &cluster.nodes[&id].store.record;
    let record = crate::recovery::recovered(old, EnsembleId(0xc), None);
    restart_as(cluster, id, record.identity.unwrap());
}

#[test]
fn old_members_form_no_quorum_for_as_long_as_they_hear_a_successor() {
    let mut cluster = serving(3, 0);
    (2..=3).for_each(|id| cluster.crash(id));
    recover(&mut cluster, 1);
    (2..=3).for_each(|id| cluster.start(id));
    cluster.pass(millis(200_000));
    assert_eq!((cluster.leader(), cluster.established.len()), (None, 1));
    assert_eq!(
        cluster.peer(2).exclusion(),
        Some(Exclusion::Superseded(ServerId(1)))
    );

    cluster.crash(1);
    cluster.pass(millis(7000));
    assert!(cluster.serves(&[2, 3]));
}

#[test]
fn member_that_hears_a_successor_joins_a_leader_with_a_quorum() {
    let mut cluster = serving(5, 0);
    recover(&mut cluster, 1);
    cluster.crash(2);
    cluster.start(2);
    cluster.until_served_by(&[2, 3, 4, 5]);
    assert_eq!(
        (cluster.peer(2).exclusion(), cluster.established.len()),
        (None, 1)
    );
}

#[test]
fn standalone_run_supersedes_only_members_that_have_not_gone_further() {
    for (history, is_superseded) in [(z(1, 3), false), (z(1, 4), true)] {
        let mut script = Script::new(config(3, members(3, 0)), disk(OURS));
        script.tick();
        script.step(vote(1, 1, &format!("{RECOVERED}history={}", history.0)));
        assert_eq!(script.peer.exclusion().is_some(), is_superseded);
    }
}

#[test]
fn restart_undoes_yielding_to_a_recovery_that_never_came() {
    let mut cluster = serving(3, 0);
    for id in 1..=3 {
        let forged = record(RECOVERED).identity.unwrap();
        cluster.input(id, Input::Recovered(forged, z(9, 9)));
    }
    cluster.pass(millis(60_000));
    assert_eq!(cluster.leader(), None);
    (1..=3).for_each(|id| cluster.crash(id));
    cluster.start_all();
    cluster.until_served_by(&[1, 2, 3]);
}

/// A joined member has the list of its own recovery, which could overrule that of the other.
#[test]
fn joined_member_does_not_yield_to_another_recovery() {
    let recovered = record(RECOVERED).identity.unwrap();
    for (awaits, yields) in [("", true), ("awaits=2", false)] {
        let mut cluster = Cluster::new(&members(3, 0));
        let own = record(&format!("{OTHERS}lost-data=true\n{awaits}"));
        cluster.nodes.get_mut(&1).unwrap().store.record = own;
        cluster.start(1);

        cluster.input(1, Input::Recovered(recovered, z(9, 9)));
        assert_eq!(cluster.peer(1).record().identity == Some(recovered), yields);
    }
}

#[test]
fn only_standalone_writes_change_the_identity() {
    let member = record(&format!("{OURS}had-data=1,2"));
    let standalone = start_standalone(&member, EnsembleId(0xb), z(1, 3));
    let restarted = start_standalone(&standalone, EnsembleId(0xc), z(1, 4));
    assert_eq!(start_as_member(&standalone, z(1, 3)), member);
    let continued = record(&format!("{OTHERS}predecessor=a\nrecovering=true"));
    assert_eq!(start_as_member(&restarted, z(1, 4)), continued);
}

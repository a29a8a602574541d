//! Rules for a leader during reconfiguration, one per test. Learner N is on link N.

use proto::election::PeerState;
use proto::quorum::PacketKind;

use super::leading::NONE;
use super::script::*;
use super::*;

/// A leader that has proposed adding voters 4 and 5 as 2.1, followed by 2.2.
fn growing() -> Script {
    let mut script = Script::leading_two(used(3, 3));
    for id in [4, 5] {
        script.step(Input::Accepted(LinkId(id)));
        let info = proto::quorum::LearnerInfo {
            serverid: ServerId(id as i64),
            protocol_version: 0x10000,
            config_version: Zxid::ZERO,
        };
        let info = QuorumPacket::with_data(PacketKind::FOLLOWERINFO, Zxid::ZERO, info.encode());
        script.step(Input::Packet(LinkId(id), info));
        script.ack_epoch(id as i64, 1, z(1, 3));
        script.from(id as i64, PacketKind::ACK, z(2, 0));
    }
    let mut config = members(5, 0);
    config.version = z(2, 1);
    let out = script.step(Input::Propose(vec![
        reconfig_txn(z(2, 1), &config),
        txn(z(2, 2)),
    ]));
    assert_eq!(out[8..], ["write seen 2.1", "write log 2.1 2.2"]);
    script.persist_all();
    script
}

#[test]
fn a_reconfiguration_needs_quorums_of_both_configurations() {
    let mut script = growing();
    assert_eq!(
        script.from(1, PacketKind::ACK, z(2, 2)),
        NONE,
        "a quorum of the old one"
    );
    let out = script.from(4, PacketKind::ACK, z(2, 1));
    let activate = |id| format!("{id} <- COMMITANDACTIVATE 2.1");
    assert_eq!(out[0], "write config 2.1");
    assert_eq!(
        out[1..5],
        [activate(1), activate(2), activate(4), activate(5)]
    );
    assert_eq!(out[5..], ["deliver 2.1"], "of the new one, two have more");
    let out = script.from(5, PacketKind::ACK, z(2, 2));
    assert_eq!(out.last().map(String::as_str), Some("deliver 2.2"));
}

/// The same after the reconfiguration has committed. Only the leader and the new voters have 2.2.
fn grown() -> Script {
    let mut script = growing();
    script.from(1, PacketKind::ACK, z(2, 1));
    let mut out = script.from(4, PacketKind::ACK, z(2, 2));
    out.extend(script.from(5, PacketKind::ACK, z(2, 2)));
    out.extend(script.persist_all());
    assert!(out.contains(&"deliver 2.1".to_owned()), "{out:?}");
    assert!(!out.contains(&"deliver 2.2".to_owned()), "{out:?}");
    script
}

/// If the leader died before its commit arrived, an old member would be elected, and 2.2 would be
/// truncated.
#[test]
fn what_was_proposed_during_a_reconfiguration_needs_the_old_members_as_well() {
    let out = grown().from(2, PacketKind::ACK, z(2, 2));
    assert_eq!(out.last().map(String::as_str), Some("deliver 2.2"));
}

#[test]
fn new_members_that_acknowledge_a_later_proposal_do_not_need_the_old_ones() {
    let mut script = grown();
    script.propose([z(2, 3)]);
    script.persist_all();
    assert_eq!(script.from(4, PacketKind::ACK, z(2, 3)), NONE);
    let out = script.from(5, PacketKind::ACK, z(2, 3));
    assert_eq!(out.last().map(String::as_str), Some("deliver 2.3"));
}

/// A follower that becomes an observer disconnects at the commit, and never acknowledges the writes
/// that were in flight.
#[test]
fn old_member_reconnecting_with_new_config_is_not_awaited() {
    let delivers = |serverid, config_version| {
        let mut script = grown();
        script.step(Input::Down(LinkId(1)));
        script.step(Input::Accepted(LinkId(7)));
        let info = proto::quorum::LearnerInfo {
            serverid,
            protocol_version: 0x10000,
            config_version,
        };
        let info = QuorumPacket::with_data(PacketKind::OBSERVERINFO, z(2, 0), info.encode());
        let out = script.step(Input::Packet(LinkId(7), info));
        out.contains(&"deliver 2.2".to_owned())
    };
    assert!(delivers(ServerId(1), z(2, 1)));
    assert!(
        !delivers(ServerId(1), z(2, 0)),
        "it does not know of the commit"
    );
    assert!(!delivers(ServerId(6), z(2, 1)), "it is no old member");
}

/// Old members that observe through a follower never reconnect to the leader.
#[test]
fn a_leader_that_waits_for_old_members_asks_for_a_later_proposal() {
    let asks = |mut script: Script| {
        let next_pass = script.peer.deadline().unwrap();
        let out = script.pass(next_pass - script.now);
        out.contains(&"propose empty".to_owned())
    };
    assert!(asks(grown()));
    let mut script = grown();
    script.propose([z(2, 3)]);
    assert!(!asks(script), "there is one");
    let mut script = grown();
    script.from(1, PacketKind::ACK, z(2, 2));
    assert!(!asks(script), "nothing waits");
}

#[test]
fn a_leader_does_not_wait_for_ever_for_old_members_that_are_gone() {
    let looks = |mut script: Script| {
        for link in [1, 2] {
            script.step(Input::Down(LinkId(link)));
        }
        (0..1000).any(|_| {
            for id in [4, 5] {
                script.from(id, PacketKind::PING, z(2, 2));
            }
            script
                .pass(millis(100))
                .contains(&"became Looking".to_owned())
        })
    };
    assert!(looks(grown()));
    let mut script = grown();
    script.from(1, PacketKind::ACK, z(2, 2));
    assert!(!looks(script), "nothing waits for them");
}

/// The followers switch to the next leader immediately. But a local client that removed this server
/// still waits for its response.
#[test]
fn outgoing_leader_applies_commits_before_handover() {
    let mut script = Script::leading_two(used(3, 3));
    let mut config = members(2, 0);
    config.version = z(2, 1);
    script.step(Input::Propose(vec![reconfig_txn(z(2, 1), &config)]));
    script.from(1, PacketKind::ACK, z(2, 1));
    let out = script.from(2, PacketKind::ACK, z(2, 1));
    assert!(out.contains(&"1 <- COMMITANDACTIVATE 2.1".to_owned()));
    assert!(out.contains(&"deliver 2.1".to_owned()), "{out:?}");
    assert_eq!(script.step(Input::Down(LinkId(1))), NONE);
    assert_eq!(script.step(Input::Down(LinkId(2))), ["became Looking"]);
}

#[test]
fn synced_followers_are_reported_on_change() {
    let mut script = Script::leading_two(used(3, 3));
    let mut synced = |input| {
        let mut out = Vec::new();
        script.peer.step(script.now, input, &mut out);
        let told = out.into_iter().filter_map(|output| match output {
            Output::Synced(servers) => Some(servers),
            _ => None,
        });
        told.collect::<Vec<_>>()
    };
    assert_eq!(synced(Input::Tick), Vec::<Vec<ServerId>>::new());
    let left = synced(Input::Down(LinkId(1)));
    assert_eq!(left, [[ServerId(2)]]);
}

/// Seed 3079 of the simulated operator: UPTODATE made a joining server activate a configuration
/// that no quorum had yet.
#[test]
fn learner_joining_during_reconfig_gets_committed_config() {
    let mut script = Script::leading_two(used(3, 3));
    let in_force = script.peer.committed_config().clone();
    let mut config = members(2, 0);
    config.version = z(2, 1);
    script.step(Input::Propose(vec![reconfig_txn(z(2, 1), &config)]));
    assert_eq!(script.peer.last_seen_config(), &config);
    script.greet(4, 1);
    let mut out = Vec::new();
    let ack = QuorumPacket::with_number(PacketKind::ACKEPOCH, z(1, 3), 1);
    script
        .peer
        .step(script.now, Input::Packet(LinkId(4), ack), &mut out);
    let told = out.into_iter().find_map(|output| match output {
        Output::Send(_, packet) if packet.kind == PacketKind::NEWLEADER => packet.data,
        _ => None,
    });
    assert_eq!(told.unwrap(), in_force.to_string());
}

/// Seed 429 of the simulated operator: the proposed configuration needs the vote of a server that
/// is an observer until the configuration is active.
#[test]
fn promoted_observer_counts_towards_new_quorum() {
    let mut config = config(3, members(3, 1));
    let mut newer = members(3, 0);
    newer.servers = members(5, 0).servers;
    newer.servers.retain(|id, _| id.0 > 2 && id.0 < 5);
    newer.version = z(1, 3);
    config.last_seen = Some(newer);
    let mut script = Script::elected_with(config, used(3, 2), &[1, 2, 4]);
    for id in [1, 2, 4] {
        script.greet(id, 1);
    }
    script.persist_all();
    for id in [1, 2, 4] {
        script.ack_epoch(id, 1, z(1, 3));
    }
    script.persist_all();
    for id in [1, 2] {
        script.from(id, PacketKind::ACK, z(2, 0));
    }
    assert_eq!(script.peer.serving(), None, "4 is missing");
    script.from(4, PacketKind::ACK, z(2, 0));
    assert_eq!(script.peer.serving(), Some(Epoch(2)));
}

#[test]
fn a_configuration_from_the_election_is_durable_before_the_learner_dials() {
    let mut script = Script::new(config(1, members(3, 0)), used(3, 3));
    script.tick();
    let mut newer = members(3, 1);
    newer.version = z(1, 3);
    let mut out = Vec::new();
    for (id, state) in [(2, PeerState::Leading), (3, PeerState::Following)] {
        let mut notification = said(state, 2, z(1, 3), 1);
        notification.config = Some(newer.to_string().into());
        out.extend(script.step(Input::Notification(ServerId(id), notification)));
    }
    let dials = |out: &[String]| out.iter().filter(|line| *line == "dial 2").count();
    assert_eq!(script.peer.status(), Status::Following(ServerId(2)));
    assert_eq!(dials(&out), 0);
    assert_eq!(dials(&script.persist_all()), 1);
}

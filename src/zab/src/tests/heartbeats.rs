//! Quick failure detection and leases, with a failure timeout of 500 ms and a `syncLimit` of 5 s.

use proto::additions::lease::Lease;
use proto::additions::trailer::{GreetingTrailer, Trailer};
use proto::election::PeerState;
use proto::quorum::{LearnerInfo, PROTOCOL_VERSION, PacketKind};

use super::cluster::Cluster;
use super::script::{Script, UP, said, used};
use super::*;

const HEARTBEAT: Heartbeat = Heartbeat {
    interval: Duration::from_millis(100),
    timeout: Duration::from_millis(500),
};

fn with_heartbeat(id: i64) -> PeerConfig {
    PeerConfig {
        heartbeat: Some(HEARTBEAT),
        ..config(id, members(3, 0))
    }
}

/// Voters that serve, led by the highest id.
fn cluster(voters: i64) -> Cluster {
    let mut cluster = Cluster::new(&members(voters, 0));
    cluster.heartbeat = Some(HEARTBEAT);
    cluster.start_all();
    cluster.until_served_by(&(1..=voters).collect::<Vec<_>>());
    cluster.pass(millis(1000));
    assert_eq!(cluster.leader(), Some(voters));
    cluster
}

fn contact_age(cluster: &Cluster, id: i64) -> Duration {
    cluster.now - cluster.nodes[&id].leases.contact().unwrap()
}

fn lease(responses: i64) -> Input {
    let lease = Lease {
        interval_ms: 100,
        responses,
        is_mixed: false,
    };
    Input::Packet(UP, lease.to_packet())
}

/// Server 1, which has been sent everything but UPTODATE.
fn acknowledged(config: PeerConfig) -> Script {
    let mut script = Script::new(config, used(3, 3));
    acknowledge(&mut script);
    script
}

fn acknowledge(script: &mut Script) {
    script.find_leader();
    script.ask(2);
    script.up(PacketKind::DIFF, z(1, 3));
    script.up(PacketKind::NEWLEADER, z(2, 0));
    script.persist_all();
}

fn serve_with_lease(script: &mut Script) {
    script.step(lease(0));
    script.up(PacketKind::UPTODATE, Zxid(-1));
    assert!(script.peer.serving().is_some());
}

fn leased_follower() -> Script {
    let mut script = acknowledged(with_heartbeat(1));
    serve_with_lease(&mut script);
    script
}

/// Ticks at each deadline, and returns the time until the role ends.
fn time_until_looking(script: &mut Script) -> Duration {
    let began = script.now;
    while script.peer.status() != Status::Looking {
        script.now = script.now.max(script.peer.deadline().unwrap());
        script.tick();
    }
    script.now - began
}

#[test]
fn healthy_members_keep_their_leader_and_a_recent_contact() {
    let mut cluster = cluster(5);
    for _ in 0..300 {
        cluster.jump();
        assert!((1..=5).all(|id| contact_age(&cluster, id) <= millis(300)));
        assert!(
            !cluster
                .peer(5)
                .is_contact_overdue(cluster.nodes[&5].leases.contact(), cluster.now)
        );
    }
    assert_eq!(cluster.established.len(), 1);
}

#[test]
fn silent_leader_is_replaced_after_the_timeout_and_its_contact_stays_behind() {
    let mut cluster = cluster(3);
    let cut_at = cluster.now;
    cluster.muted.extend([(3, 1), (3, 2), (1, 3), (2, 3)]);
    cluster.until("a new epoch", |cluster| cluster.established.len() == 2);
    assert!((millis(400)..=millis(510)).contains(&(cluster.now - cut_at)));
    assert!(cluster.nodes[&3].leases.contact().unwrap() <= cut_at);
}

#[test]
fn silent_leader_of_a_mixed_ensemble_stays_until_sync_limit() {
    let mut cluster = cluster(5);
    cluster.crash(1);
    cluster.heartbeat = None;
    cluster.start(1);
    cluster.until_served_by(&[1]);
    cluster
        .muted
        .extend((1..5).flat_map(|id| [(5, id), (id, 5)]));
    cluster.pass(millis(4500));
    assert!(cluster.serves(&[1, 2, 3, 4, 5]));
    assert_eq!(cluster.established.len(), 1);
    cluster.until("a new epoch", |cluster| cluster.established.len() == 2);
}

#[test]
fn leader_that_hears_nobody_steps_down_before_sync_limit() {
    let mut cluster = cluster(3);
    let cut_at = cluster.now;
    cluster.muted.extend([(1, 3), (2, 3)]);
    cluster.pass(millis(500));
    for id in 1..=3 {
        assert!(
            cluster.nodes[&id].leases.contact().unwrap() <= cut_at,
            "pings alone prove nothing"
        );
    }
    cluster.until("a new epoch", |cluster| cluster.established.len() == 2);
    assert!(cluster.now - cut_at <= millis(1200));
}

/// Closes the links of leader 3, and returns how long that server takes to follow the next leader.
fn time_to_rejoin(cluster: &mut Cluster) -> Duration {
    assert_eq!(cluster.leader(), Some(3));
    let began = cluster.now;
    cluster.cut_off(3);
    cluster.reconnect(3);
    cluster.until("the former leader to follow", |cluster| {
        cluster.leader() == Some(2) && cluster.serves(&[3])
    });
    cluster.now - began
}

/// One cluster for each heartbeat of a tick, because the leader also counts its followers once a
/// tick.
fn clusters_in_every_phase() -> impl Iterator<Item = Cluster> {
    (0..10).map(|heartbeats| {
        let mut cluster = cluster(3);
        cluster.pass(heartbeats * HEARTBEAT.interval);
        cluster
    })
}

#[test]
fn leader_that_was_replaced_during_its_pause_rejoins_within_a_heartbeat() {
    for mut cluster in clusters_in_every_phase() {
        cluster.now += millis(650);
        // The timer runs, and responses are read, before the links are found closed.
        cluster.input(3, Input::Tick);
        assert!(time_to_rejoin(&mut cluster) <= HEARTBEAT.interval);
    }
}

#[test]
fn leader_that_heard_nobody_rejoins_within_a_heartbeat_once_its_links_close() {
    for mut cluster in clusters_in_every_phase() {
        cluster.muted.extend([(1, 3), (2, 3)]);
        cluster.pass(millis(650));
        cluster.muted.clear();
        assert!(time_to_rejoin(&mut cluster) <= HEARTBEAT.interval);
    }
}

#[test]
fn leader_waits_for_links_that_close_long_after_a_pause() {
    let times = clusters_in_every_phase().map(|mut cluster| {
        cluster.now += millis(650);
        cluster.pass(millis(1000));
        time_to_rejoin(&mut cluster)
    });
    assert!(times.max() >= Some(HEARTBEAT.timeout));
}

#[test]
fn follower_that_suspects_alone_deposes_nobody() {
    let mut cluster = cluster(3);
    for _ in 0..3 {
        cluster.muted.insert((3, 1));
        cluster.until("suspicion", |cluster| !cluster.serves(&[1]));
        cluster.muted.clear();
        cluster.until_served_by(&[1]);
    }
    assert_eq!(cluster.established.len(), 1);
}

#[test]
fn learner_that_is_not_heard_loses_its_lease() {
    let mut cluster = cluster(3);
    let cut_at = cluster.now;
    cluster.muted.insert((1, 3));
    cluster.pass(millis(3000));
    assert!(cluster.nodes[&1].leases.contact().unwrap() <= cut_at);
    assert!(contact_age(&cluster, 2) <= millis(300) && contact_age(&cluster, 3) <= millis(100));
}

#[test]
fn follower_in_the_leaders_minority_loses_its_lease() {
    let mut cluster = cluster(5);
    let cut_at = cluster.now;
    cluster.muted.extend([(1, 5), (2, 5), (3, 5)]);
    cluster.pass(millis(1000));
    assert!(cluster.serves(&[4, 5]));
    assert!(cluster.nodes[&4].leases.contact().unwrap() <= cut_at);
}

#[test]
fn sole_voter_needs_no_lease() {
    assert_eq!(cluster(1).nodes[&1].leases.contact(), None);
}

#[test]
fn leader_sends_no_lease_to_java_and_needs_none_beside_it() {
    let mut script = Script::elected(with_heartbeat(3), used(3, 3));
    script.greet(1, 1);
    script.persist_all();
    script.ack_epoch(1, 1, z(1, 3));
    script.persist_all();
    script.from(1, PacketKind::ACK, z(2, 0));
    assert_eq!(script.pass(millis(10)), ["1 <- PING 2.0"]);
    assert_eq!(script.pass(millis(100)), ["1 <- PING 2.0"]);
    script.now += millis(3000);
    script.from(1, PacketKind::PING, z(2, 0));
    assert_eq!(script.leases.contact(), None);
}

#[test]
fn follower_dates_its_contact_by_its_own_response() {
    let mut script = leased_follower();
    script.now += millis(100);
    let first = script.now;
    script.up(PacketKind::PING, z(2, 0));
    script.now += millis(100);
    script.up(PacketKind::PING, z(2, 0));
    // The lease has waited in the socket during a freeze.
    script.now += millis(3000);
    script.step(lease(1));
    assert_eq!(script.leases.contact(), Some(first));
    for unknown in [0, 3, -1, i64::MAX] {
        script.step(lease(unknown));
    }
    assert_eq!(script.leases.contact(), Some(first));
    script.step(lease(2));
    assert_eq!(script.leases.contact(), Some(first + millis(100)));
}

#[test]
fn sync_limit_applies_under_a_java_leader_and_without_heartbeats() {
    let mut under_java = acknowledged(with_heartbeat(1));
    under_java.up(PacketKind::UPTODATE, Zxid(-1));
    let mut switched_off = acknowledged(config(1, members(3, 0)));
    serve_with_lease(&mut switched_off);
    for mut script in [under_java, switched_off] {
        assert_eq!(script.leases.contact(), None);
        assert_eq!(time_until_looking(&mut script), millis(5000));
    }
}

#[test]
fn own_pause_and_unread_input_are_not_silence() {
    assert_eq!(time_until_looking(&mut leased_follower()), millis(500));

    let mut frozen = leased_follower();
    assert_eq!(frozen.pass(millis(3000)), ["9 <- touches -1"]);
    assert!(
        frozen
            .peer
            .is_contact_overdue(frozen.leases.contact(), frozen.now)
    );
    assert_eq!(time_until_looking(&mut frozen), millis(300));

    let mut busy = leased_follower();
    for _ in 0..20 {
        busy.now += millis(100);
        busy.step(Input::Unread(UP));
        busy.tick();
    }
    assert_eq!(time_until_looking(&mut busy), millis(500));
}

#[test]
fn gaps_raise_the_timeout_for_a_while() {
    for (healthy_pings, timeout) in [(0, 800), (600, 500)] {
        let mut script = leased_follower();
        (0..4).for_each(|_| drop(script.pass(millis(100))));
        script.up(PacketKind::PING, z(2, 0));
        for _ in 0..healthy_pings {
            script.pass(millis(100));
            script.up(PacketKind::PING, z(2, 0));
        }
        assert_eq!(time_until_looking(&mut script), millis(timeout));
    }
}

#[test]
fn false_suspicion_doubles_the_timeout() {
    let mut script = leased_follower();
    for timeout in [500, 1000, 2000, 4000, 5000] {
        assert_eq!(time_until_looking(&mut script), millis(timeout));
        script.persist_all();
        acknowledge(&mut script);
        serve_with_lease(&mut script);
    }
}

#[test]
fn raised_timeout_does_not_delay_an_election_that_another_voter_has_begun() {
    let mut cluster = cluster(3);
    for _ in 0..3 {
        cluster.muted.insert((3, 1));
        cluster.until("suspicion", |cluster| !cluster.serves(&[1]));
        cluster.muted.clear();
        cluster.until_served_by(&[1]);
    }
    let cut_at = cluster.now;
    cluster.muted.extend([(3, 1), (3, 2), (1, 3), (2, 3)]);
    cluster.until("a new epoch", |cluster| cluster.established.len() == 2);
    assert!(cluster.now - cut_at <= millis(610));

    cluster.pass(millis(1000));
    let cut_at = cluster.now;
    cluster.muted.insert((2, 1));
    cluster.until("suspicion", |cluster| !cluster.serves(&[1]));
    assert!(
        cluster.now - cut_at <= millis(510),
        "gaps belong to a leader"
    );
}

#[test]
fn connection_that_a_proxy_closes_before_the_leader_listens_is_dialled_again() {
    let mut script = Script::new(with_heartbeat(1), used(3, 3));
    script.find_leader();
    let began = script.now;
    let mut dialled_at = Vec::new();
    loop {
        script.step(Input::Connected(ServerId(2), UP));
        if script.step(Input::Down(UP)) == ["became Looking"] {
            break;
        }
        script.now = script.peer.deadline().unwrap();
        assert_eq!(script.tick(), ["dial 2"]);
        dialled_at.push(script.now - began);
    }
    assert_eq!(dialled_at, [5, 10, 20, 40, 80, 160, 320].map(millis));
}

#[test]
fn leases_alone_prevent_suspicion_until_sync_limit() {
    let mut script = leased_follower();
    let began = script.now;
    while script.peer.serving().is_some() {
        script.step(lease(0));
        script.pass(millis(50));
    }
    assert_eq!(script.now - began, millis(5000));
}

#[test]
fn suspected_leader_is_not_awaited_once_another_voter_has_left() {
    let mut script = leased_follower();
    time_until_looking(&mut script);
    script.persist_all();
    script.find_leader();
    script.step(Input::Connected(ServerId(2), UP));
    let looking = Notification {
        election_epoch: 2,
        ..said(PeerState::Looking, 3, z(1, 3), 2)
    };
    script.step(Input::Notification(ServerId(3), looking));
    assert_eq!(time_until_looking(&mut script), millis(500));
}

#[test]
fn observer_master_passes_on_no_more_than_its_own_lease() {
    const OBSERVER: LinkId = LinkId(4);
    let mut script = acknowledged(PeerConfig {
        serves_observers: true,
        ..with_heartbeat(1)
    });
    serve_with_lease(&mut script);
    script.up(PacketKind::PING, z(2, 0));
    script.step(lease(1));
    let info = LearnerInfo {
        serverid: ServerId(4),
        protocol_version: PROTOCOL_VERSION,
        config_version: Zxid::ZERO,
    };
    let greeting = QuorumPacket::with_data(PacketKind::OBSERVERINFO, Zxid::ZERO, info.encode());
    script.step(Input::Accepted(OBSERVER));
    script.step(Input::Packet(
        OBSERVER,
        greeting.with_trailer(&GreetingTrailer::decode("lessee=4").unwrap()),
    ));
    script.ack_epoch(4, 1, z(1, 3));
    let out = script.from(4, PacketKind::ACK, z(2, 0));
    assert_eq!(out, ["4 <- lease 0", "4 <- UPTODATE -1"]);
    assert_eq!(script.tick(), ["4 <- lease 0", "4 <- PING 1.3"]);

    script.now += millis(70);
    let out = script.from(4, PacketKind::PING, z(1, 3));
    assert_eq!(out, ["4 upward PING"]);
    // The observer's touches go with this server's second response, so only a lease for that
    // response covers them.
    for (own_responses, responses) in [(1, 0), (2, 1)] {
        script.now += millis(100);
        script.up(PacketKind::PING, z(2, 0));
        script.step(lease(own_responses));
        assert_eq!(script.tick()[0], format!("4 <- lease {responses}"));
    }
}

#[test]
fn member_that_has_just_started_lets_java_voters_finish_their_election() {
    let mut script = Script::new(with_heartbeat(1), used(3, 3));
    script.tick();
    let mut worse_vote = said(PeerState::Looking, 3, z(1, 2), 1);
    worse_vote.election_epoch = 5;
    let mut rounds_sent_after = |pause| {
        let mut out = Vec::new();
        script.now += pause;
        let input = Input::Notification(ServerId(3), worse_vote.clone());
        script.peer.step(script.now, input, &mut out);
        let rounds = out.into_iter().filter_map(|output| match output {
            Output::Notify(_, said) => Some(said.election_epoch),
            _ => None,
        });
        rounds.max()
    };
    assert_eq!(rounds_sent_after(millis(0)), None);
    assert_eq!(rounds_sent_after(millis(900)), None);
    // Java does not repeat its vote, so the member must have kept it.
    let mut out = Vec::new();
    (script.peer).step(script.now + millis(100), Input::Tick, &mut out);
    let is_in_javas_round =
        |output| matches!(output, Output::Notify(_, said) if said.election_epoch == 5);
    assert!(out.into_iter().any(is_in_javas_round));
}

#[test]
fn silence_before_a_lost_link_counts_once_a_ping_is_missing() {
    for (waited, expected) in [(millis(150), None), (millis(400), Some(millis(400)))] {
        let mut script = leased_follower();
        script.now += waited;
        script.step(Input::Down(UP));
        assert_eq!(script.peer.serving(), None);
        assert_eq!(script.peer.take_leader_silence(), expected);
    }
}

//! Connections while the member has no leader, or no contact with the quorum.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use base::ids::{Epoch, Zxid};
use base::time::{SessionTime, millis};
use connection::flow::Blocked;
use datatree::ops::keeper::Reach;

use super::member::{LINK, Server, client_of, has_ended};
use super::*;
use crate::forward::ServingPeriod;

const EVENT: i32 = -1;
const PING: i32 = -2;
/// More than the lease of any session in these tests.
const STALE: Duration = Duration::from_millis(1100);

#[derive(Default)]
pub(super) struct Wakes(pub AtomicUsize);

impl std::task::Wake for Wakes {
    fn wake(self: Arc<Self>) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }
}

/// Lets the server take both the leader before the next election and the one after it for
/// Ferrokeeper's.
fn expect_fences(server: &Server) {
    for epoch in [Epoch(1), Epoch(2)] {
        server
            .pipeline()
            .stages
            .forwarder
            .set_period(ServingPeriod {
                epoch,
                fenced_since: Some(Epoch(1)),
                is_relayed: false,
            });
    }
}

fn learner_with_client() -> (Server, Server, Peer) {
    let mut leader = Server::leader();
    let mut learner = Server::learner();
    let peer = client_of(&mut learner, &mut leader);
    expect_fences(&learner);
    (leader, learner, peer)
}

fn is_held(server: &Server, peer: &Peer) -> bool {
    let received = server.pipeline().receive_unpaced(&peer.client, &ping());
    (received.consumed, received.blocked) == (0, Some(Blocked::Quorum))
}

fn responds(server: &Server, peer: &Peer) -> bool {
    server.rig.send(peer, &ping());
    server.rig.answers(peer) == [(PING, OK)]
}

fn watch(server: &Server, peer: &Peer, path: &'static str) {
    let path = Text::from(path);
    let watch = true;
    let exists = request(1, OpCode::EXISTS, &ExistsRequest { path, watch });
    server.rig.send(peer, &exists);
    assert_eq!(server.rig.answers(peer), [(1, NO_NODE)]);
}

/// Returns the transactions with which a new client of the leader creates `path`.
fn created(leader: &mut Server, path: &'static str) -> Vec<proto::Txn> {
    let writer = leader.rig.peer();
    leader.rig.send(&writer, &connect());
    let mut txns = leader.commit();
    leader.rig.send(&writer, &create(1, path, 0));
    txns.extend(leader.commit());
    txns
}

/// A contact that no delay of the test can outdate.
fn renew(server: &Server) {
    let contact = server.pipeline().now() + Duration::from_hours(1);
    server
        .pipeline()
        .connections()
        .gate
        .set_quorum_contact(Some(contact));
}

#[test]
fn requests_wait_for_the_next_role_which_wakes_the_connection() {
    let (_, learner, peer) = learner_with_client();
    let wakes = Arc::<Wakes>::default();
    let waker = Waker::from(wakes.clone());
    learner.pipeline().hold_clients();
    assert!(is_held(&learner, &peer));
    assert_eq!(peer.client.next(&waker, true), Next::Hold);
    assert_eq!(wakes.0.load(Ordering::Relaxed), 0);

    learner.pipeline().learn(Epoch(2));
    assert_eq!(wakes.0.load(Ordering::Relaxed), 1);
    assert_eq!(peer.client.next(&waker, true), Next::Read);
    assert!(responds(&learner, &peer));
    let metrics = &learner.pipeline().context().stats.metrics;
    assert_eq!(metrics.election_held_connections.get(), 1);
    assert_eq!(metrics.election_closed_connections.get(), 0);
}

#[test]
fn pause_for_a_hand_over_holds_new_requests_and_completes_the_others() {
    let mut leader = Server::leader();
    expect_fences(&leader);
    let peer = leader.rig.peer();
    leader.rig.send(&peer, &connect());
    leader.commit();
    peer.client.flush();
    peer.wire.0.lock().clear();
    leader.rig.send(&peer, &create(1, "/a", 0));
    let last = leader.pipeline().stages.pause_prep();
    assert!(is_held(&leader, &peer));
    assert_eq!(leader.commit().last().map(|txn| txn.zxid), last);
    assert_eq!(leader.rig.answers(&peer), [(1, OK)]);
    leader.pipeline().stages.resume_prep();
    assert!(responds(&leader, &peer));

    leader.pipeline().stages.pause_prep();
    leader.pipeline().hold_clients();
    leader.pipeline().stages.resume_prep();
    assert!(is_held(&leader, &peer));
    leader.pipeline().learn(Epoch(2));
    assert!(responds(&leader, &peer));
}

#[test]
fn held_connection_gets_the_events_of_a_diff() {
    let (mut leader, mut learner, peer) = learner_with_client();
    watch(&learner, &peer, "/a");
    learner.pipeline().hold_clients();
    learner.follow(&created(&mut leader, "/a"));
    learner.pipeline().learn(Epoch(2));
    assert_eq!(learner.rig.answers(&peer), [(EVENT, OK)]);
}

#[test]
fn held_session_writes_and_expires_at_the_new_leader() {
    let (_, mut learner, peer) = learner_with_client();
    learner.pipeline().hold_clients();
    learner.pipeline().lead(Epoch(2));
    learner.rig.send(&peer, &create(1, "/e", 1));
    learner.commit();
    assert_eq!(learner.rig.answers(&peer), [(1, OK)]);

    let tracker = learner.pipeline().session_tracker();
    tracker.check_sessions(FAR_FUTURE);
    learner.commit();
    assert!(has_ended(&peer));
    assert!(learner.pipeline().tree().find("/e").is_none());
}

#[test]
fn held_session_is_reported_to_the_new_leader() {
    let (_, learner, peer) = learner_with_client();
    let id = peer.client.session().unwrap().id;
    assert!(responds(&learner, &peer));
    learner.pipeline().hold_clients();
    learner.pipeline().learn(Epoch(2));
    assert_eq!(learner.pipeline().take_touched_timeouts(), [(id, 4000)]);
}

#[test]
fn change_of_role_is_no_sign_of_life() {
    let (_, learner, peer) = learner_with_client();
    let pipeline = learner.pipeline();
    let session = peer.client.session().unwrap();
    assert!(responds(&learner, &peer));
    pipeline.stages.forwarder.take_touched();
    pipeline.hold_clients();
    pipeline.learn(Epoch(2));
    member::rejoin_after_contact(pipeline, session.touched_at());
    assert_eq!(pipeline.take_touched_timeouts(), [(session.id, 4000)]);
    member::rejoin_after_contact(pipeline, session.touched_at() + millis(1));
    assert_eq!(pipeline.take_touched_timeouts(), []);
}

#[test]
fn member_that_rides_out_a_silence_reads_while_its_lease_lasts() {
    let (_, learner, peer) = learner_with_client();
    let pipeline = learner.pipeline();
    renew(&learner);
    pipeline
        .connections()
        .gate
        .extend_hold(Duration::from_mins(10));
    pipeline.hold_clients();
    pipeline
        .stages
        .close_overdue_at(pipeline.now() + millis(9000));
    assert!(responds(&learner, &peer));
    learner.rig.send(&peer, &[ping(), get(1, "/")].concat());
    assert_eq!(learner.rig.answers(&peer), [(PING, OK), (1, OK)]);
    pipeline.connections().gate.set_contact_age(STALE);
    assert!(is_held(&learner, &peer));
}

#[test]
fn read_during_a_hold_overtakes_nothing() {
    let (mut leader, mut learner, idle) = learner_with_client();
    let writer = client_of(&mut learner, &mut leader);
    learner.rig.send(&writer, &create(1, "/a", 0));
    renew(&learner);
    learner.pipeline().hold_clients();
    assert!(is_held(&learner, &writer));
    for held in [create(2, "/b", 0), member::sync(2), close(2)] {
        let input = [get(1, "/"), held, get(3, "/")].concat();
        let receive = |input| learner.pipeline().receive_unpaced(&idle.client, input);
        let rest = receive(&input[receive(&input).consumed..]);
        assert_eq!((rest.consumed, rest.blocked), (0, Some(Blocked::Quorum)));
        assert_eq!(learner.rig.answers(&idle), [(1, OK)]);
    }
}

#[test]
fn connection_whose_leases_all_arrive_too_late_is_closed() {
    let (_, learner, peer) = learner_with_client();
    let pipeline = learner.pipeline();
    pipeline.connections().gate.set_contact_age(STALE);
    assert!(is_held(&learner, &peer));
    let now = pipeline.connections().gate.contact() + STALE;
    // The contact is recent, but the connection has been held for three leases.
    peer.client.state().note_lapsed_lease(now - millis(3000));
    pipeline.stages.close_overdue_at(now - millis(1));
    assert!(!has_ended(&peer));
    pipeline.stages.close_overdue_at(now);
    assert!(has_ended(&peer));
}

#[test]
fn distant_member_grants_a_timeout_that_its_lease_can_cover() {
    let gate = connection::flow::gate::Gate::new(base::time::Clock::start());
    let contact = SessionTime::ZERO;
    std::thread::sleep(Duration::from_millis(700));
    gate.set_quorum_contact(Some(contact));
    assert_eq!(gate.timeout_min(), Duration::ZERO, "one late renewal");
    (0..6).for_each(|_| gate.set_quorum_contact(Some(contact)));
    assert_eq!(gate.timeout_min(), millis(4200));
}

#[test]
fn session_that_expired_meanwhile_loses_its_connection() {
    let (mut leader, mut learner, peer) = learner_with_client();
    learner.pipeline().hold_clients();
    let tracker = leader.pipeline().session_tracker();
    tracker.check_sessions(FAR_FUTURE);
    learner.follow(&leader.commit());
    assert!(has_ended(&peer));
}

#[test]
fn expiry_that_was_lost_with_the_role_is_repeated() {
    let mut leader = Server::leader();
    let peer = leader.rig.peer();
    leader.rig.send(&peer, &connect());
    leader.commit();
    let session = peer.client.session().unwrap();
    session.set_heard(|_| SessionTime::from_millis(-1000));
    for epoch in [2, 3] {
        let tracker = leader.pipeline().session_tracker();
        tracker.check_sessions(FAR_FUTURE);
        assert_eq!(leader.pipeline().outstanding(), 1);
        leader.pipeline().hold_clients();
        leader.pipeline().lead(Epoch(epoch));
        assert!(has_ended(&peer));
        let tracked = leader.pipeline().sessions().get(session.id).unwrap();
        assert_eq!(
            tracked.heard_at().as_millis(),
            -1000,
            "an election is no sign of life"
        );
    }
}

#[test]
fn local_sessions_survive_with_and_without_a_connection() {
    let (_, learner) = local::leader_and_learner(true);
    let (peer, _) = local::client_of(&learner);
    let (gone, session) = local::client_of(&learner);
    expect_fences(&learner);
    learner.pipeline().disconnect(&gone.client);
    learner.pipeline().hold_clients();
    learner.pipeline().learn(Epoch(2));
    assert!(responds(&learner, &peer));
    assert!(learner.pipeline().sessions().get(session.id).is_some());
}

#[test]
fn held_connection_is_closed_under_a_java_leader() {
    let (_, learner, peer) = learner_with_client();
    learner.pipeline().hold_clients();
    let forwarder = &learner.pipeline().stages.forwarder;
    forwarder.set_period(ServingPeriod::default());
    learner.pipeline().learn(Epoch(2));
    assert!(has_ended(&peer));
    let metrics = &learner.pipeline().context().stats.metrics;
    assert_eq!(metrics.election_closed_connections.get(), 1);
}

#[test]
fn connection_is_closed_after_a_third_of_its_timeout() {
    let (_, learner, peer) = learner_with_client();
    let pipeline = learner.pipeline();
    assert_eq!(pipeline.stages.close_overdue_at(FAR_FUTURE), None);
    let before = pipeline.now();
    pipeline.hold_clients();
    let after = pipeline.now();
    pipeline.stages.close_overdue_at(before + millis(1300));
    assert!(!has_ended(&peer));
    assert_eq!(pipeline.stages.close_overdue_at(after + millis(1334)), None);
    assert!(has_ended(&peer));
}

#[test]
fn lease_holds_requests_events_and_queued_responses() {
    let (mut leader, mut learner, peer) = learner_with_client();
    watch(&learner, &peer, "/a");
    let requests = [create(2, "/a", 0), get(3, "/a")].concat();
    learner.rig.send(&peer, &requests);
    learner.pass_on(LINK, &leader);
    learner.pipeline().connections().gate.set_contact_age(STALE);
    learner.follow(&leader.commit());
    assert_eq!(learner.rig.answers(&peer), []);
    assert_eq!(peer.client.next(Waker::noop(), false), Next::Hold);
    assert!(is_held(&learner, &peer));

    renew(&learner);
    assert_eq!(peer.client.next(Waker::noop(), false), Next::SendOn);
    assert_eq!(learner.rig.answers(&peer), [(EVENT, OK), (2, OK), (3, OK)]);
}

#[test]
fn leader_without_a_lease_responds_to_no_handshake() {
    let (leader, _, peer) = learner_with_client();
    leader.pipeline().connections().gate.set_contact_age(STALE);
    for session in [peer.client.session().unwrap().id, SessionId(77)] {
        let other = leader.rig.peer();
        leader.rig.send(&other, &greeting(session, 4000, false));
        other.client.flush();
        assert!(other.wire.0.lock().is_empty());
    }
}

#[test]
fn read_only_mode_closes_connections_at_both_ends() {
    let (_, learner) = local::leader_and_learner(true);
    let (held, _) = local::client_of(&learner);
    learner.pipeline().connections().gate.set_contact_age(STALE);
    learner.pipeline().hold_clients();
    learner.pipeline().serve_read_only();
    assert!(has_ended(&held));

    let reader = learner.rig.peer();
    learner
        .rig
        .send(&reader, &greeting(SessionId::NONE, 4000, true));
    learner.rig.connect_responses(&reader);
    assert!(responds(&learner, &reader));
    learner.pipeline().hold_clients();
    assert!(has_ended(&reader));
    learner.pipeline().learn(Epoch(2));
    assert_eq!(learner.pipeline().context().local_session_count(), 0);
}

#[test]
fn users_of_extensions_are_closed_if_the_new_leader_lacks_them() {
    let (mut leader, mut learner, plain) = learner_with_client();
    let extended = client_of(&mut learner, &mut leader);
    extended.client.is_extended.store(true, Ordering::Relaxed);
    for (epoch, reach) in [(2, Reach::Everywhere), (3, Reach::Nowhere)] {
        learner.pipeline().hold_clients();
        learner
            .pipeline()
            .context()
            .rules
            .extensions
            .set_reach(reach);
        learner.pipeline().learn(Epoch(epoch));
        assert_eq!(has_ended(&extended), reach == Reach::Nowhere);
        assert!(!has_ended(&plain));
    }
}

#[test]
fn configuration_that_changes_without_a_transaction_closes_connections() {
    let (_, learner, peer) = learner_with_client();
    for (epoch, version) in [(2, 0), (3, 7)] {
        let membership = proto::membership::Membership {
            version: Zxid(version),
            ..Default::default()
        };
        learner.pipeline().hold_clients();
        learner.pipeline().stages.set_configuration(&membership);
        learner.pipeline().learn(Epoch(epoch));
        assert_eq!(has_ended(&peer), version != 0);
    }
}

#[test]
fn settings_that_close_connections() {
    for (seamless_elections, leader_serves) in [(false, true), (true, false)] {
        let mut learner = Server::of(Settings {
            seamless_elections,
            leader_serves,
            ..settings()
        });
        learner.pipeline().learn(Epoch(1));
        let peer = client_of(&mut learner, &mut Server::leader());
        expect_fences(&learner);
        learner.pipeline().hold_clients();
        assert_eq!(has_ended(&peer), !seamless_elections);
        learner.pipeline().lead(Epoch(2));
        assert!(has_ended(&peer));
    }
}

//! Handshakes that wait for a leader or a zxid, and handshakes that reach the leader late.

use std::sync::atomic::Ordering;
use std::time::Duration;

use base::ids::{Epoch, LinkId, Zxid};
use base::time::millis;

use super::hold::Wakes;
use super::member::*;
use super::*;
use crate::forward::ServingPeriod;
use crate::intake::pending::STORM_RESUMPTIONS;

const HOUR_MS: i32 = 3_600_000;

fn server(session_id_byte: u8, handshake_wait: Duration) -> Server {
    let server = Server::of(Settings {
        session_id_byte,
        handshake_wait,
        session_timeout_min: millis(1),
        session_timeout_max: millis(HOUR_MS),
        ..settings()
    });
    server
        .pipeline()
        .stages
        .forwarder
        .set_period(ServingPeriod {
            epoch: Epoch(1),
            fenced_since: Some(Epoch(1)),
            is_relayed: false,
        });
    server
}

/// A leader, a learner, and a session that both know.
fn members() -> (Server, Server, SessionId) {
    let [mut leader, mut learner] = [2, 1].map(|id| server(id, Duration::MAX));
    leader.pipeline().lead(Epoch(1));
    learner.pipeline().learn(Epoch(1));
    let session = client_of(&mut learner, &mut leader).client.session();
    (leader, learner, session.unwrap().id)
}

fn greet(server: &Server, session: SessionId, timeout_ms: i32, seen: Zxid) -> Peer {
    let peer = server.rig.peer();
    let mut frame = greeting(session, timeout_ms, false);
    frame[8..16].copy_from_slice(&seen.0.to_be_bytes());
    server.rig.send(&peer, &frame);
    peer
}

fn expect_wait(server: &Server, peer: &Peer) -> Arc<Wakes> {
    assert_eq!(peer.client.next(Waker::noop(), false), Next::Handshake);
    let wakes = Arc::<Wakes>::default();
    let waker = Waker::from(wakes.clone());
    assert!(
        server
            .pipeline()
            .poll_handshake(&peer.client, &waker, false)
            .is_pending()
    );
    wakes
}

fn proceed(server: &Server, peer: &Peer) {
    assert!(
        server
            .pipeline()
            .poll_handshake(&peer.client, Waker::noop(), false)
            .is_ready()
    );
}

fn is_contested(leader: &Server, learner: &Server) -> bool {
    let request = learner.upstream.last_revalidation.lock().take().unwrap();
    leader
        .pipeline()
        .stages
        .learner_requests()
        .is_contested(LINK, request)
}

#[test]
fn handshakes_in_flight_and_new_ones_wait_for_the_election() {
    let (_, mut learner, known) = members();
    let in_flight = [known, SessionId::NONE].map(|id| greet(&learner, id, 4000, Zxid::ZERO));
    learner.pipeline().hold_clients();
    let new = greet(&learner, SessionId::NONE, 4000, Zxid::ZERO);
    learner.pipeline().hold_clients();
    let peers = [&in_flight[0], &in_flight[1], &new];
    let waits = peers.map(|peer| (peer, expect_wait(&learner, peer)));
    learner.pipeline().lead(Epoch(2));
    for (peer, wakes) in waits {
        assert_eq!(wakes.0.load(Ordering::Relaxed), 1);
        proceed(&learner, peer);
        learner.commit();
        learner.rig.connect_responses(peer);
        learner.rig.send(peer, &get(1, "/"));
        assert_eq!(learner.rig.answers(peer), [(1, OK)]);
    }
}

#[test]
fn new_sessions_wait_for_a_storm_of_resumptions_but_are_not_refused() {
    let (_, learner, _) = members();
    let sessions = (1..=STORM_RESUMPTIONS as i64 + 1).map(SessionId);
    for session in sessions.clone() {
        let peer = greet(&learner, session, 4000, Zxid::ZERO);
        assert_ne!(peer.client.next(Waker::noop(), false), Next::Handshake);
    }
    let [overdue, patient] = [(); 2].map(|()| greet(&learner, SessionId::NONE, 4000, Zxid::ZERO));
    expect_wait(&learner, &overdue);
    let pipeline = learner.pipeline();
    let polled = pipeline.poll_handshake(&overdue.client, Waker::noop(), true);
    assert!(polled.is_ready());
    assert_eq!(learner.take_packets().len(), 1);

    expect_wait(&learner, &patient);
    for session in sessions.take(2) {
        pipeline.revalidated(session, false);
    }
    proceed(&learner, &patient);
    assert_eq!(learner.take_packets().len(), 1);
}

#[test]
fn overdue_handshake_is_refused() {
    let looking = server(1, Duration::MAX);
    let peer = greet(&looking, SessionId::NONE, 4000, Zxid::ZERO);
    expect_wait(&looking, &peer);
    assert!(
        looking
            .pipeline()
            .poll_handshake(&peer.client, Waker::noop(), true)
            .is_ready()
    );
    assert!(has_ended(&peer));
    assert!(peer.wire.0.lock().is_empty());
}

#[test]
fn member_that_has_long_been_without_a_leader_refuses_at_once() {
    let wait = Duration::from_millis(5);
    let looking = server(1, wait);
    std::thread::sleep(wait);
    looking.pipeline().hold_clients();
    assert!(has_ended(&greet(
        &looking,
        SessionId::NONE,
        4000,
        Zxid::ZERO
    )));
}

#[test]
fn client_that_is_ahead_waits_for_a_zxid_that_is_near() {
    let (mut leader, mut learner, session) = members();
    create_as(&leader, LINK, session, 1, "/early");
    let proposed = leader.pipeline().stages.prep.prepared().unwrap();
    assert!(has_ended(&greet(&leader, session, 4000, proposed.next())));
    assert!(has_ended(&greet(
        &learner,
        session,
        4000,
        Zxid::new(Epoch(2), 1)
    )));
    let at_leader = greet(&leader, session, 4000, proposed);
    let at_learner = greet(&learner, session, 4000, proposed);
    let wakes = [
        expect_wait(&leader, &at_leader),
        expect_wait(&learner, &at_learner),
    ];
    learner.follow(&leader.commit());
    assert_eq!(wakes.map(|one| one.0.load(Ordering::Relaxed)), [1, 1]);
    proceed(&leader, &at_leader);
    assert_eq!(at_leader.client.phase(), Phase::Established);
    proceed(&learner, &at_learner);
    assert_eq!(*learner.upstream.revalidations.lock(), [(session, 4000)]);
}

#[test]
fn abandoned_handshake_does_not_take_the_session_back() {
    let (leader, learner, session) = members();
    let abandoned = greet(&learner, session, 5, Zxid::ZERO);
    std::thread::sleep(Duration::from_millis(5));
    greet(&leader, session, 4000, Zxid::ZERO);
    assert!(is_contested(&leader, &learner));
    learner
        .pipeline()
        .stages
        .revalidated(session, Validity::Contested);
    assert!(has_ended(&abandoned));
    assert!(
        abandoned.wire.0.lock().is_empty(),
        "the session has not expired"
    );
}

#[test]
fn client_that_moves_twice_in_quick_succession_is_served() {
    let (leader, learner, session) = members();
    assert!(leader.pipeline().stages.learner_requests().revalidate(
        LinkId(8),
        session,
        millis(HOUR_MS),
        Some(3)
    ));
    let peer = greet(&learner, session, HOUR_MS, Zxid::ZERO);
    assert!(is_contested(&leader, &learner));
    learner
        .pipeline()
        .stages
        .revalidated(session, Validity::Contested);
    proceed(&learner, &peer);
    assert!(!is_contested(&leader, &learner));
    learner.pipeline().revalidated(session, true);
    assert_eq!(peer.client.phase(), Phase::Established);
}

#[test]
fn handshake_after_the_last_fence_is_not_contested() {
    let (mut leader, mut learner, session) = members();
    greet(&leader, session, 4000, Zxid::ZERO);
    learner.follow(&leader.commit());
    greet(&learner, session, 4000, Zxid::ZERO);
    assert!(!is_contested(&leader, &learner));
}

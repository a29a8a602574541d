//! Local sessions.

use base::ids::Epoch;
use base::time::millis;
use datatree::session::Session;
use proto::client::MultiHeader;

use super::member::{LINK, Server, error_of, has_ended};
use super::*;

const LEADER: u8 = 2;
const LEARNER: u8 = 1;

fn server(id: u8, upgrades: bool) -> Server {
    Server::of(Settings {
        session_id_byte: id,
        local_sessions: true,
        local_session_upgrades: upgrades,
        ..settings()
    })
}

pub(super) fn leader_and_learner(upgrades: bool) -> (Server, Server) {
    let leader = server(LEADER, upgrades);
    let learner = server(LEARNER, upgrades);
    leader.pipeline().lead(Epoch(1));
    learner.pipeline().learn(Epoch(1));
    (leader, learner)
}

/// Connects a client with a local session.
pub(super) fn client_of(server: &Server) -> (Peer, Arc<Session>) {
    let peer = server.rig.peer();
    server.rig.send(&peer, &connect());
    assert_eq!(peer.client.phase(), Phase::Established);
    server.rig.connect_responses(&peer);
    let session = peer.client.session().unwrap();
    assert!(session.is_local());
    (peer, session)
}

/// Forwards the learner's requests, commits them and delivers them back. Returns the error codes.
fn pass_through(learner: &mut Server, leader: &mut Server) -> Vec<i32> {
    learner.pass_on(LINK, leader);
    let txns = leader.commit();
    learner.follow(&txns);
    txns.iter().map(error_of).collect()
}

/// The opcodes forwarded to the leader.
fn sent_up(learner: &Server) -> Vec<OpCode> {
    let requests = learner.upstream.requests.lock();
    requests.iter().map(|(_, _, op, _)| *op).collect()
}

/// A multi that creates a persistent znode and a second one, optionally ephemeral.
fn multi(xid: i32, ephemeral: bool) -> Vec<u8> {
    let part = |path, flags| create(0, path, flags)[12..].to_vec();
    framed(|out| {
        let op = OpCode::MULTI;
        put(out, &RequestHeader { xid, op });
        for (path, flags) in [("/p", 0), ("/e", i32::from(ephemeral))] {
            put(out, &MultiHeader::request(OpCode::CREATE));
            out.extend(part(path, flags));
        }
        put(out, &MultiHeader::END);
    })
}

/// The error codes of a multi's results.
fn parts(peer: &Peer) -> Vec<i32> {
    peer.client.flush();
    let sent = std::mem::take(&mut *peer.wire.0.lock());
    let mut rest = &sent[20..];
    let mut codes = Vec::new();
    loop {
        let header: MultiHeader = jute::read(&mut rest).unwrap();
        if header.done {
            return codes;
        }
        codes.push(header.err.0);
        if header.op == OpCode::ERROR {
            assert_eq!(jute::read::<i32>(&mut rest).unwrap(), header.err.0);
        } else {
            jute::read::<Text<'_>>(&mut rest).unwrap();
        }
    }
}

const EPHEMERAL: i32 = 1;

#[test]
fn a_session_begins_without_a_transaction() {
    let (leader, learner) = leader_and_learner(true);
    for server in [&leader, &learner] {
        let (peer, session) = client_of(server);
        server.rig.send(&peer, &get(1, "/"));
        assert_eq!(server.rig.answers(&peer), [(1, OK)]);
        let prepared = server.pipeline().stages.prep.prepared();
        assert!(prepared.is_none_or(|last| last.counter() == 0));
        assert_eq!(server.pipeline().context().local_session_count(), 1);
        assert_eq!(
            session.id.0.to_be_bytes()[0],
            server.pipeline().context().settings.session_id_byte
        );
        assert!(server.pipeline().stages.forwarder.take_touched().is_empty());
    }
    assert!(sent_up(&learner).is_empty());
}

#[test]
fn non_ephemeral_writes_need_no_upgrade() {
    let (mut leader, mut learner) = leader_and_learner(true);
    let (peer, session) = client_of(&learner);
    learner.rig.send(&peer, &create(1, "/a", 0));
    assert_eq!(pass_through(&mut learner, &mut leader), [OK]);
    assert_eq!(learner.rig.answers(&peer), [(1, OK)]);
    let (own, _) = client_of(&leader);
    leader.rig.send(&own, &multi(1, false));
    leader.commit();
    assert_eq!(leader.rig.answers(&own).len(), 1);
    assert!(session.is_local());
    assert_eq!(leader.pipeline().tree().session_count(), 0);
}

#[test]
fn ephemeral_upgrades_session_on_learner() {
    let (mut leader, mut learner) = leader_and_learner(true);
    let (peer, session) = client_of(&learner);
    learner.rig.send(&peer, &create(7, "/e", EPHEMERAL));
    assert_eq!(sent_up(&learner), [OpCode::CREATE_SESSION, OpCode::CREATE]);
    assert!(!session.is_local());
    assert_eq!(pass_through(&mut learner, &mut leader), [OK, OK]);
    assert_eq!(learner.rig.answers(&peer), [(7, OK)]);
    for server in [&leader, &learner] {
        let tree = server.pipeline().tree();
        assert_eq!(tree.session_timeout(session.id), Some(millis(4000)));
        assert_eq!(tree.ephemerals_of(session.id).count(), 1);
    }
    // The upgrade happens only once, and the session is now reported to the leader.
    learner.rig.send(&peer, &create(8, "/f", EPHEMERAL));
    assert_eq!(sent_up(&learner), [OpCode::CREATE]);
    assert_eq!(
        learner.pipeline().take_touched_timeouts(),
        [(session.id, 4000)]
    );
}

#[test]
fn ephemeral_upgrades_session_on_leader() {
    let mut leader = leader_and_learner(true).0;
    let (peer, session) = client_of(&leader);
    leader.rig.send(&peer, &multi(1, true));
    let txns = leader.commit();
    assert_eq!(txns.len(), 2);
    assert_eq!(parts(&peer), [OK, OK]);
    assert!(!session.is_local());
    assert_eq!(leader.pipeline().tree().session_count(), 1);
    assert_eq!(leader.pipeline().outstanding(), 0);
}

#[test]
fn upgrade_txn_completes_no_request() {
    let (mut leader, mut learner) = leader_and_learner(true);
    let (peer, _) = client_of(&learner);
    // Use the same cxid as the upgrade transaction.
    learner.rig.send(&peer, &create(0, "/e", EPHEMERAL));
    learner.pass_on(LINK, &leader);
    let txns = leader.commit();
    learner.follow(&txns[..1]);
    assert!(learner.rig.answers(&peer).is_empty());
    learner.follow(&txns[1..]);
    assert_eq!(learner.rig.answers(&peer), [(0, OK)]);
}

#[test]
fn ephemerals_are_rejected_without_upgrades() {
    let (mut leader, mut learner) = leader_and_learner(false);
    let refused = ErrorCode::EPHEMERAL_ON_LOCAL_SESSION.0;
    let (peer, session) = client_of(&learner);
    learner.rig.send(&peer, &create(1, "/e", EPHEMERAL));
    // The leader rejects with a different error. The client gets the learner's error.
    let expired = ErrorCode::SESSION_EXPIRED.0;
    assert_eq!(pass_through(&mut learner, &mut leader), [expired]);
    assert_eq!(learner.rig.answers(&peer), [(1, refused)]);
    // Except in a multi: Java passes on the leader's result for each operation.
    learner.rig.send(&peer, &multi(2, true));
    pass_through(&mut learner, &mut leader);
    assert_eq!(parts(&peer), [OK, expired]);
    assert!(session.is_local());

    let (own, _) = client_of(&leader);
    leader.rig.send(&own, &create(1, "/e", EPHEMERAL));
    assert_eq!(error_of(&leader.commit()[0]), refused);
    assert_eq!(leader.rig.answers(&own), [(1, refused)]);
    leader.rig.send(&own, &multi(2, true));
    leader.commit();
    assert_eq!(parts(&own), [OK, refused]);
    assert_eq!(leader.pipeline().tree().session_count(), 0);
}

#[test]
fn close_needs_no_txn_and_keeps_request_order() {
    let (mut leader, mut learner) = leader_and_learner(true);
    let (peer, session) = client_of(&learner);
    // Requests after the close are ignored.
    let frames = [create(1, "/a", 0), close(2), create(3, "/e", EPHEMERAL)];
    learner.rig.send(&peer, &frames.concat());
    assert_eq!(sent_up(&learner), [OpCode::CREATE]);
    assert!(learner.rig.answers(&peer).is_empty());
    assert_eq!(pass_through(&mut learner, &mut leader), [OK]);
    assert_eq!(learner.rig.answers(&peer), [(1, OK), (2, OK)]);
    assert!(has_ended(&peer));
    assert!(learner.pipeline().sessions().get(session.id).is_none());
    assert!(session.has_ended_locally());
}

#[test]
fn disconnect_before_close_completes_removes_session() {
    let (_leader, learner) = leader_and_learner(true);
    let (peer, session) = client_of(&learner);
    learner
        .rig
        .send(&peer, &[create(1, "/a", 0), close(2)].concat());
    learner.pipeline().disconnect(&peer.client);
    assert!(learner.pipeline().sessions().get(session.id).is_none());
}

#[test]
fn close_after_upgrade_is_global() {
    // ZOOKEEPER-3471: the close was treated as local, so the ephemeral stayed until the leader
    // expired the session.
    let (mut leader, mut learner) = leader_and_learner(true);
    let (peer, session) = client_of(&learner);
    let frames = [create(1, "/e", EPHEMERAL), close(2)];
    learner.rig.send(&peer, &frames.concat());
    assert_eq!(pass_through(&mut learner, &mut leader), [OK, OK, OK]);
    assert_eq!(learner.rig.answers(&peer), [(1, OK), (2, OK)]);
    for server in [&leader, &learner] {
        assert!(server.pipeline().tree().get("/e").is_none());
        assert_eq!(server.pipeline().tree().session_count(), 0);
        assert!(server.pipeline().sessions().get(session.id).is_none());
    }
}

#[test]
fn local_session_expires_without_txn() {
    let (mut leader, mut learner) = leader_and_learner(true);
    let (silent, _) = client_of(&learner);
    let (upgraded, session) = client_of(&learner);
    learner.rig.send(&upgraded, &create(1, "/e", EPHEMERAL));
    pass_through(&mut learner, &mut leader);
    learner
        .pipeline()
        .session_tracker()
        .check_sessions(FAR_FUTURE);
    assert!(has_ended(&silent));
    assert!(sent_up(&learner).is_empty());
    assert_eq!(learner.pipeline().context().local_session_count(), 0);
    // Only the leader expires a global session.
    assert!(!has_ended(&upgraded) && !session.is_closing());
}

#[test]
fn local_session_resumes_only_on_its_own_server() {
    let (mut leader, learner) = leader_and_learner(true);
    let (old, session) = client_of(&learner);
    let again = learner.rig.peer();
    learner.rig.send(&again, &greeting(session.id, 5000, false));
    assert_eq!(again.client.phase(), Phase::Established);
    assert_eq!(old.client.next(Waker::noop(), false), Next::Close);
    assert_eq!(session.timeout(), millis(5000));
    assert!(session.is_local());
    assert!(learner.upstream.revalidations.lock().is_empty());

    let knows = |leader: &Server, id| {
        leader
            .pipeline()
            .stages
            .learner_requests()
            .revalidate(LINK, id, millis(4000), None)
    };
    assert!(!knows(&leader, session.id));
    let (_own, of_leader) = client_of(&leader);
    assert!(!knows(&leader, of_leader.id), "it is not the learner's");

    // The leader knows the session as soon as it receives the upgrade request.
    learner.rig.send(&again, &create(1, "/e", EPHEMERAL));
    learner.pass_on(LINK, &leader);
    assert!(knows(&leader, session.id));
    let third = learner.rig.peer();
    learner.rig.send(&third, &greeting(session.id, 5000, false));
    assert_eq!(*learner.upstream.revalidations.lock(), [(session.id, 5000)]);
    leader.commit();
}

#[test]
fn leader_accepts_unknown_sessions_only_from_other_servers() {
    let mut leader = leader_and_learner(true).0;
    let of = |server: u8| SessionId((i64::from(server) << 56) | 0x77);
    let frame = create(1, "/a", 0);
    for id in [of(LEARNER), of(LEADER)] {
        let request = super::member::forwarded(id, 1, OpCode::CREATE, &frame[12..]);
        leader.hears(LINK, &[request]);
    }
    let codes: Vec<i32> = leader.commit().iter().map(error_of).collect();
    assert_eq!(codes, [OK, ErrorCode::SESSION_EXPIRED.0]);
}

#[test]
fn standalone_server_has_no_local_sessions() {
    let rig = Rig::of(Settings {
        local_sessions: true,
        ..settings()
    });
    let peer = rig.connected();
    assert!(!peer.client.session().unwrap().is_local());
    assert_eq!(rig.pipeline.tree().session_count(), 1);
}

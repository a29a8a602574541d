//! Read-only mode of a member without a leader.

use base::ids::Epoch;
use context::PipelineRole;
use proto::client::ConnectResponse;

use super::member::{Server, has_ended, sync};
use super::*;

/// Returns a read-only server with the ephemeral `/e`, and the id of the global session that owns
/// the ephemeral.
fn secluded(local_sessions: bool) -> (Server, SessionId) {
    let mut server = Server::of(Settings {
        local_sessions,
        local_session_upgrades: true,
        ..settings()
    });
    server.pipeline().lead(Epoch(1));
    let peer = server.rig.peer();
    server.rig.send(&peer, &connect());
    server.commit();
    server.rig.send(&peer, &create(1, "/e", 1));
    server.commit();
    let id = peer.client.session().unwrap().id;
    server.pipeline().stop_serving();
    assert!(has_ended(&peer));
    server.pipeline().disconnect(&peer.client);
    server.pipeline().serve_read_only();
    (server, id)
}

fn greeted(server: &Server, session: SessionId, read_only: bool) -> Peer {
    let peer = server.rig.peer();
    server.rig.send(&peer, &greeting(session, 4000, read_only));
    peer
}

/// The session id and the read-only flag of the connect response.
fn answer(peer: &Peer) -> Option<(i64, bool)> {
    peer.client.flush();
    let sent = std::mem::take(&mut *peer.wire.0.lock());
    if sent.is_empty() {
        return None;
    }
    let response: ConnectResponse<'_> = jute::from_slice(&sent[4..]).unwrap();
    Some((response.session_id.0, response.read_only.0.unwrap()))
}

const NOT_READ_ONLY: i32 = ErrorCode::NOT_READ_ONLY.0;

#[test]
fn serves_only_clients_that_allow_read_only() {
    let (server, _) = secluded(true);
    let demanding = greeted(&server, SessionId::NONE, false);
    assert!(has_ended(&demanding));
    assert_eq!(answer(&demanding), None);

    let modest = greeted(&server, SessionId::NONE, true);
    let (session, is_read_only) = answer(&modest).unwrap();
    assert!(is_read_only);
    let requests = [
        get(1, "/e"),
        create(2, "/b", 0),
        create(3, "/b", 1),
        delete(4, "/e"),
    ];
    server.rig.send(
        &modest,
        &[&requests[..], &[sync(5), get(6, "/e")]].concat().concat(),
    );
    let refused = |xid| (xid, NOT_READ_ONLY);
    assert_eq!(
        server.rig.answers(&modest),
        [
            (1, OK),
            refused(2),
            refused(3),
            refused(4),
            refused(5),
            (6, OK)
        ]
    );
    // The session can be resumed and closed normally while the server is read-only.
    let again = greeted(&server, SessionId(session), true);
    assert_eq!(answer(&again), Some((session, true)));
    assert!(has_ended(&modest));
    server.rig.send(&again, &close(7));
    assert_eq!(server.rig.answers(&again), [(7, OK)]);
    assert!(has_ended(&again));
    let over = greeted(&server, SessionId(session), true);
    assert_eq!(answer(&over), Some((0, true)));
}

#[test]
fn read_only_server_writes_nothing() {
    let (mut server, _) = secluded(true);
    let zxid = server.pipeline().tree().last_zxid();
    let peer = greeted(&server, SessionId::NONE, true);
    server.rig.send(&peer, &create(1, "/b", 0));
    // Nor does the server expire a global session, whose liveness it cannot know.
    server
        .pipeline()
        .session_tracker()
        .check_sessions(FAR_FUTURE);
    server.write();
    assert!(server.told.proposed.lock().is_empty());
    assert_eq!(server.pipeline().tree().last_zxid(), zxid);
    assert!(server.pipeline().tree().get("/e").is_some());
    assert!(has_ended(&peer), "its own session is the server's to end");
}

#[test]
fn global_sessions_cannot_resume() {
    for local_sessions in [true, false] {
        let (server, global) = secluded(local_sessions);
        let peer = greeted(&server, global, true);
        assert!(has_ended(&peer));
        assert_eq!(answer(&peer), None, "not over: it may go on elsewhere");
    }
}

#[test]
fn new_sessions_require_local_sessions() {
    let (server, _) = secluded(false);
    let peer = greeted(&server, SessionId::NONE, true);
    assert!(has_ended(&peer));
    assert_eq!(answer(&peer), None);
    // As in Java, an unknown session is assumed to be valid.
    let unknown = SessionId(0x7700);
    let peer = greeted(&server, unknown, true);
    assert_eq!(answer(&peer), Some((unknown.0, true)));
    server.rig.send(&peer, &[get(1, "/e"), close(2)].concat());
    assert_eq!(server.rig.answers(&peer), [(1, OK), (2, NOT_READ_ONLY)]);
}

#[test]
fn leaving_read_only_mode_disconnects_clients() {
    let (server, global) = secluded(true);
    let peer = greeted(&server, SessionId::NONE, true);
    let (session, _) = answer(&peer).unwrap();
    server.pipeline().stop_serving();
    assert!(has_ended(&peer));
    server.pipeline().disconnect(&peer.client);
    server.pipeline().lead(Epoch(2));
    assert_eq!(server.pipeline().role(), PipelineRole::Leading);
    let back = greeted(&server, global, true);
    assert_eq!(answer(&back), Some((global.0, false)));
    let over = greeted(&server, SessionId(session), true);
    assert_eq!(answer(&over), Some((0, false)));
}

/// A client that resumes an unknown session may vanish without closing it.
#[test]
fn timed_out_sessions_are_forgotten() {
    let (mut server, _) = secluded(false);
    for id in 0..10 {
        let peer = greeted(&server, SessionId(0x7700 + id), true);
        server.pipeline().disconnect(&peer.client);
    }
    assert_eq!(server.pipeline().sessions().len(), 10);
    server
        .pipeline()
        .session_tracker()
        .check_sessions(FAR_FUTURE);
    assert_eq!(server.pipeline().sessions().len(), 0);
    server.write();
    assert!(server.told.proposed.lock().is_empty());
}

//! Per-session ordering, as seen by the client.

use std::time::{Duration, Instant};

use base::time::SessionTime;

use super::*;

#[test]
fn read_sees_earlier_writes_but_not_later_ones() {
    let rig = Rig::new();
    let peer = rig.connected();
    let burst = [
        get(1, "/a"),
        create(2, "/a", 0),
        get(3, "/a"),
        delete(4, "/a"),
        get(5, "/a"),
    ];
    rig.send(&peer, &burst.concat());
    assert_eq!(rig.answers(&peer), [(1, NO_NODE)]);
    assert_eq!(rig.disk(), 2);
    assert_eq!(
        rig.answers(&peer),
        [(2, OK), (3, OK), (4, OK), (5, NO_NODE)]
    );
}

#[test]
fn other_sessions_do_not_wait() {
    let rig = Rig::new();
    let writer = rig.connected();
    let reader = rig.connected();
    rig.send(&writer, &create(1, "/a", 0));
    rig.send(&reader, &get(1, "/a"));
    assert_eq!(rig.answers(&reader), [(1, NO_NODE)]);
    rig.disk();
    rig.send(&reader, &get(2, "/a"));
    assert_eq!(rig.answers(&reader), [(2, OK)]);
    assert_eq!(rig.answers(&writer), [(1, OK)]);
}

#[test]
fn write_is_not_acknowledged_before_fsync() {
    let rig = Rig::new();
    let peer = rig.connected();
    rig.send(&peer, &create(1, "/a", 0));
    assert!(rig.answers(&peer).is_empty());
    assert!(rig.pipeline.tree().get("/a").is_none());
    rig.disk();
    assert_eq!(rig.answers(&peer), [(1, OK)]);
}

#[test]
fn early_error_response_keeps_request_order() {
    let rig = Rig::new();
    let peer = rig.connected();
    let mut cut = request(
        2,
        OpCode::SET_DATA,
        &SetDataRequest {
            path: Text::from("/a"),
            data: Buffer::from(b"y"),
            version: -1,
        },
    );
    cut.truncate(cut.len() - 2);
    let len = (cut.len() - 4) as u32;
    cut[..4].copy_from_slice(&len.to_be_bytes());
    rig.send(&peer, &[create(1, "/a", 0), cut, get(3, "/a")].concat());
    assert!(rig.answers(&peer).is_empty());
    assert_eq!(rig.disk(), 1);
    let undecodable = ErrorCode::MARSHALLING_ERROR.0;
    assert_eq!(rig.answers(&peer), [(1, OK), (2, undecodable), (3, OK)]);
}

#[test]
fn closing_ends_the_session_and_its_ephemerals() {
    let rig = Rig::new();
    let peer = rig.connected();
    let other = rig.connected();
    let burst = [create(1, "/e", 1), close(2), get(3, "/e")];
    rig.send(&peer, &burst.concat());
    rig.disk();
    assert_eq!(rig.answers(&peer), [(1, OK), (2, OK)]);
    let next = peer.client.next(Waker::noop(), false);
    assert_eq!(next, Next::AwaitEnd);
    let now = Instant::now();
    let second = Duration::from_secs(1);
    let patience = Duration::MAX;
    assert!(!peer.client.is_idle_too_long(now, patience));
    assert!(peer.client.is_idle_too_long(now + second, patience));
    let exists = ExistsRequest {
        path: Text::from("/e"),
        watch: false,
    };
    rig.send(&other, &request(1, OpCode::EXISTS, &exists));
    assert_eq!(rig.answers(&other), [(1, NO_NODE)]);
    assert_eq!(rig.pipeline.sessions().len(), 1);
}

#[test]
fn connecting_client_is_paused_only_if_it_sends_more() {
    let rig = Rig::new();
    let peer = rig.peer();
    rig.send(&peer, &connect());
    assert_eq!(peer.client.next(Waker::noop(), false), Next::Read);
    let early = rig.pipeline.receive_unpaced(&peer.client, &get(1, "/"));
    assert_eq!(early.consumed, 0);
    assert_eq!(peer.client.next(Waker::noop(), true), Next::Pause);
    rig.disk();
    peer.client.flush();
    assert_eq!(peer.client.next(Waker::noop(), true), Next::Read);
}

#[test]
fn a_session_whose_client_left_before_it_began_can_expire() {
    let rig = Rig::new();
    let peer = rig.peer();
    rig.send(&peer, &connect());
    rig.pipeline.disconnect(&peer.client);
    rig.disk();
    let expired = std::iter::from_fn(|| rig.pipeline.sessions().next_expired(SessionTime::MAX));
    assert_eq!(expired.count(), 1);
    assert_eq!(rig.pipeline.tree().sessions().count(), 1);
}

#[test]
fn writes_of_disconnected_client_apply_without_response() {
    let rig = Rig::new();
    let peer = rig.connected();
    rig.send(&peer, &create(1, "/a", 0));
    rig.pipeline.disconnect(&peer.client);
    rig.disk();
    assert!(peer.wire.0.lock().is_empty());
    assert!(rig.pipeline.tree().get("/a").is_some());
    assert_eq!(rig.pipeline.outstanding(), 0);
}

#[test]
fn unsent_responses_apply_backpressure() {
    let rig = Rig::new();
    let peer = rig.connected();
    rig.send(&peer, &create(1, "/a", 0));
    rig.disk();
    let big = SetDataRequest {
        path: Text::from("/a"),
        data: Buffer::from(vec![7; 1_000_000]),
        version: -1,
    };
    rig.send(&peer, &request(2, OpCode::SET_DATA, &big));
    rig.disk();
    assert_eq!(rig.answers(&peer), [(1, OK), (2, OK)]);
    // Nothing is flushed in between: the second response fills the buffer, so the third request has
    // to wait.
    let burst = [get(3, "/a"), get(4, "/a"), get(5, "/a")].concat();
    let received = rig.pipeline.receive_unpaced(&peer.client, &burst);
    assert_eq!(received.consumed, burst.len() * 2 / 3);
    assert!(burst.len() - received.consumed >= received.wanted);
    assert_eq!(rig.answers(&peer), [(3, OK), (4, OK)]);
    rig.send(&peer, &burst[received.consumed..]);
    assert_eq!(rig.answers(&peer), [(5, OK)]);
}

#[test]
fn session_id_contains_server_id() {
    let rig = Rig::new();
    let peer = rig.connected();
    let session = peer.client.state().session().map(|s| s.id.0 as u64);
    assert_eq!(session.map(|id| id >> 56), Some(0x5e));
}

#[test]
fn a_read_waits_for_writes_of_earlier_connections() {
    for is_noticed in [true, false] {
        let rig = Rig::new();
        let mut peer = rig.connected();
        let session = peer.client.session().unwrap().id;
        rig.send(&peer, &create(1, "/lock", 1));
        for _ in 0..2 {
            if is_noticed {
                rig.pipeline.disconnect(&peer.client);
            }
            peer = rig.peer();
            rig.send(
                &peer,
                &[greeting(session, 4000, false), get(2, "/lock")].concat(),
            );
            rig.connect_responses(&peer);
        }
        rig.disk();
        assert_eq!(rig.answers(&peer), [(2, OK)]);
        rig.send(&rig.peer(), &greeting(session, 4000, false));
        assert_eq!(rig.disk(), 0, "no write was unanswered");
    }
}

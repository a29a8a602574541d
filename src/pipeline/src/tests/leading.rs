//! A leader and its clients: when responses are sent, which requests are rejected, and when the
//! leader steps down.

use std::time::Duration;

use base::ids::{Epoch, LinkId, Zxid};
use base::time::millis;

use super::member::*;
use super::*;

#[test]
fn leader_responds_only_after_commit() {
    let mut leader = Server::leader();
    let peer = leader.rig.peer();
    leader.rig.send(&peer, &connect());
    let first = leader.commit();
    assert_eq!(first[0].zxid, Zxid::new(Epoch(1), 1));
    leader.rig.connect_responses(&peer);
    leader.rig.send(&peer, &create(1, "/a", 0));
    leader.rig.send(&peer, &get(2, "/a"));
    leader.write();
    let txns = std::mem::take(&mut *leader.told.proposed.lock());
    assert_eq!(*leader.told.durable.lock().last().unwrap(), txns[0].zxid.0);
    assert!(leader.rig.answers(&peer).is_empty());
    assert_eq!(leader.pipeline().outstanding(), 1);
    leader.deliver(&txns[0]);
    assert_eq!(leader.rig.answers(&peer), [(1, OK), (2, OK)]);
    assert_eq!(leader.pipeline().outstanding(), 0);
}

#[test]
fn sync_on_leader_waits_for_quorum_and_earlier_writes() {
    let mut leader = Server::leader();
    let writer = leader.rig.peer();
    let reader = leader.rig.peer();
    for peer in [&writer, &reader] {
        leader.rig.send(peer, &connect());
        leader.commit();
        leader.rig.connect_responses(peer);
    }
    leader.rig.send(&reader, &sync(1));
    assert!(
        leader.rig.answers(&reader).is_empty(),
        "another server may lead"
    );
    leader.commit();
    assert_eq!(leader.rig.answers(&reader), [(1, OK)]);
    leader.rig.send(&writer, &create(1, "/a", 0));
    // The followers may commit the write before this server's own disk has finished.
    leader
        .rig
        .send(&reader, &[sync(2), get(3, "/a"), sync(4)].concat());
    assert!(leader.rig.answers(&reader).is_empty());
    leader.commit();
    let answers = leader.rig.answers(&reader);
    assert_eq!(answers, [(2, OK), (3, OK), (4, OK)]);
}

/// All requests are sent and applied together. Each read sees the earlier writes and none of the
/// later ones.
#[test]
fn sync_on_leader_keeps_order_with_later_writes() {
    let mut leader = Server::leader();
    let writer = leader.rig.peer();
    let peer = leader.rig.peer();
    for peer in [&writer, &peer] {
        leader.rig.send(peer, &connect());
        leader.commit();
        leader.rig.connect_responses(peer);
    }
    let requests = [
        create(1, "/a", 0),
        sync(2),
        get(3, "/b"),
        create(4, "/b", 0),
        sync(5),
        get(6, "/b"),
        create(7, "/c", 0),
    ];
    leader.rig.send(&peer, &requests.concat());
    leader.rig.send(&writer, &create(1, "/d", 0));
    leader.commit();
    let no_node = ErrorCode::NO_NODE.0;
    assert_eq!(
        leader.rig.answers(&peer),
        [
            (1, OK),
            (2, OK),
            (3, no_node),
            (4, OK),
            (5, OK),
            (6, OK),
            (7, OK)
        ]
    );
    assert_eq!(leader.rig.answers(&writer), [(1, OK)]);
}

#[test]
fn moved_session_cannot_write_on_old_server() {
    let mut leader = Server::leader();
    let mut learner = Server::learner();
    let peer = client_of(&mut learner, &mut leader);
    let session = peer.client.session().unwrap().id;
    let elsewhere = LinkId(8);
    assert!(leader.pipeline().stages.learner_requests().revalidate(
        elsewhere,
        session,
        millis(4000),
        None
    ));
    create_as(&leader, elsewhere, session, 5, "/new");
    learner.rig.send(&peer, &create(1, "/old", 0));
    learner.pass_on(LINK, &leader);
    let txns = leader.commit();
    let codes: Vec<i32> = txns.iter().map(error_of).collect();
    assert_eq!(codes, [OK, ErrorCode::SESSION_MOVED.0]);
    learner.follow(&txns);
    assert!(peer.wire.0.lock().is_empty(), "no answer, only the end");
    assert!(has_ended(&peer));
}

#[test]
fn late_touch_from_old_server_keeps_new_timeout() {
    let mut leader = Server::leader();
    let mut learner = Server::learner();
    let before = client_of(&mut learner, &mut leader);
    let id = before.client.session().unwrap().id;
    let peer = leader.rig.peer();
    leader.rig.send(&peer, &greeting(id, 20_000, false));
    leader
        .pipeline()
        .session_tracker()
        .touch_remote(LINK, id, millis(4000), Duration::ZERO);
    assert_eq!(peer.client.session().unwrap().timeout(), millis(20_000));
}

#[test]
fn session_outlives_its_timeout_while_a_report_is_missing() {
    let mut leader = Server::leader();
    let mut learner = Server::learner();
    let id = client_of(&mut learner, &mut leader)
        .client
        .session()
        .unwrap()
        .id;
    let pipeline = leader.pipeline();
    let session = pipeline.sessions().get(id).unwrap();
    let heard_at = pipeline.now();
    pipeline.sessions().touch(&session, heard_at);
    let greeting = leases::LearnerGreeting {
        server: base::ids::ServerId(2),
        is_follower: true,
        lessee: Some(proto::additions::lease::Lessee(2)),
    };
    let responded = leases::Input::Responded {
        link: LINK,
        is_waiting: false,
    };
    for (after_ms, input) in [
        (0, leases::Input::Lead),
        (0, leases::Input::Joined(LINK, greeting)),
        (1000, leases::Input::Ping(LINK)),
        (1500, responded),
    ] {
        member::step_leases(pipeline, heard_at + millis(after_ms), input);
    }
    for (after_ms, has_expired) in [(5400, false), (5900, true)] {
        pipeline
            .session_tracker()
            .check_sessions(heard_at + millis(after_ms));
        assert_eq!(session.is_closing(), has_expired);
    }
}

/// Java's leader rejects such reads too: the client could miss what the session did on another
/// server.
#[test]
fn moved_session_cannot_read_on_leader() {
    let mut leader = Server::leader();
    let peer = leader.rig.peer();
    leader.rig.send(&peer, &connect());
    leader.commit();
    leader.rig.connect_responses(&peer);
    leader.rig.send(&peer, &get(1, "/a"));
    assert_eq!(leader.rig.answers(&peer), [(1, NO_NODE)]);
    let session = peer.client.session().unwrap().id;
    assert!(leader.pipeline().stages.learner_requests().revalidate(
        LINK,
        session,
        millis(4000),
        None
    ));
    leader.rig.send(&peer, &get(2, "/a"));
    assert!(leader.rig.answers(&peer).is_empty());
    assert!(has_ended(&peer));
}

#[test]
fn zookeeper_1277_epoch_ends_before_zxid_counter_overflows() {
    let mut leader = Server::leader();
    let peer = leader.rig.peer();
    leader.rig.send(&peer, &connect());
    leader.commit();
    let last = leader.pipeline().stages.prep.end_epoch_after(1);
    let writes = [create(1, "/a", 0), create(2, "/b", 0), create(3, "/c", 0)];
    leader.rig.send(&peer, &writes.concat());
    leader.write();
    let proposed = std::mem::take(&mut *leader.told.proposed.lock());
    let zxids: Vec<Zxid> = proposed.iter().map(|txn| txn.zxid).collect();
    assert_eq!(zxids, [Zxid(last.0 - 1), last]);
    assert!(proposed[1].bytes.is_empty(), "a sign, and no transaction");
    let durable = leader.told.durable.lock().last().copied();
    assert_eq!(durable, Some(last.0 - 1), "the sign is not logged");
    leader.deliver(&proposed[0]);
    leader.rig.send(&peer, &create(4, "/d", 0));
    leader.pipeline().stop_serving();
    leader.write();
    assert!(leader.told.proposed.lock().is_empty());
    leader.pipeline().lead(Epoch(2));
    let next = leader.rig.peer();
    leader.rig.send(&next, &connect());
    assert_eq!(leader.commit()[0].zxid, Zxid::new(Epoch(2), 1));
}

#[test]
fn invalid_forwarded_request_yields_exactly_one_txn() {
    let mut leader = Server::leader();
    let unknown = SessionId(0x77);
    create_as(&leader, LINK, unknown, 1, "/a");
    let ask = |op, body: &[u8]| {
        let request = forwarded(unknown, 0, op, body);
        leader.hears(LINK, &[request]);
    };
    ask(OpCode::CREATE_SESSION, &4000i32.to_be_bytes());
    ask(OpCode::CREATE, &[1, 2, 3]);
    ask(OpCode::GET_DATA, &[]);
    ask(OpCode(4711), &[]);
    ask(OpCode::CLOSE_SESSION, &[]);
    create_as(&leader, LINK, unknown, 1, "/a");
    let codes: Vec<i32> = leader.commit().iter().map(error_of).collect();
    let expired = ErrorCode::SESSION_EXPIRED.0;
    let unimplemented = ErrorCode::UNIMPLEMENTED.0;
    assert_eq!(
        codes,
        [
            expired,
            OK,
            ErrorCode::MARSHALLING_ERROR.0,
            unimplemented,
            unimplemented,
            OK,
            expired
        ]
    );
}

#[test]
fn only_leader_expires_sessions() {
    let mut leader = Server::leader();
    let mut learner = Server::learner();
    let peer = client_of(&mut learner, &mut leader);
    let session = peer.client.session().unwrap();
    learner.pipeline().session_tracker().expire_sessions();
    assert!(!session.is_closing());
    learner.rig.pipeline.remove_outdated("/x");
    assert!(learner.upstream.requests.lock().is_empty());
    assert!(learner.told.proposed.lock().is_empty());
}

#[test]
fn leader_serves_off_rejects_clients() {
    let server = Server::of(Settings {
        leader_serves: false,
        ..settings()
    });
    let turned_away = || {
        let peer = server.rig.peer();
        server.rig.send(&peer, &connect());
        has_ended(&peer)
    };
    server.pipeline().lead(Epoch(1));
    assert!(!server.pipeline().context().serves_clients());
    assert!(turned_away());
    server.pipeline().stop_serving();
    server.pipeline().learn(Epoch(2));
    assert!(server.pipeline().context().serves_clients());
    assert!(!turned_away());
}

#[test]
fn a_leader_does_not_run_far_ahead_of_its_quorum() {
    let mut leader = Server::leader();
    let peer = leader.rig.peer();
    leader.rig.send(&peer, &connect());
    leader.commit();
    let data = vec![0; 1_000_000];
    let record = SetDataRequest {
        path: Text::from("/"),
        data: Buffer::from(&data[..]),
        version: -1,
    };
    for xid in 1..=34 {
        assert!(!leader.pipeline().connections().limits.admission.is_full());
        leader
            .rig
            .send(&peer, &request(xid, OpCode::SET_DATA, &record));
        if xid % 15 == 0 {
            leader.write();
        }
    }
    assert!(leader.pipeline().connections().limits.admission.is_full());
    // Commit part of a group first.
    let second = leader.told.proposed.lock()[1].clone();
    leader.deliver(&second);
    assert!(!leader.pipeline().connections().limits.admission.is_full());
    leader.commit();
    assert_eq!(leader.pipeline().outstanding_bytes(), 0);
}

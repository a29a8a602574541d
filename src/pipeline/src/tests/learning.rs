//! A learner and its clients: what is forwarded to the leader, and how transactions are matched to
//! requests.

use std::time::Duration;

use base::ids::{Epoch, Zxid};
use base::time::{SessionTime, millis};

use super::member::*;
use super::*;

#[test]
fn clients_are_rejected_without_a_leader() {
    let server = Server::new();
    let peer = server.rig.peer();
    server.rig.send(&peer, &connect());
    assert!(has_ended(&peer));
    assert!(server.told.proposed.lock().is_empty());
}

#[test]
fn forwarded_write_completes_when_its_txn_is_delivered() {
    let mut leader = Server::leader();
    let mut learner = Server::learner();
    let peer = client_of(&mut learner, &mut leader);
    let a = create(1, "/a", 0);
    let b = create(2, "/a", 0);
    learner
        .rig
        .send(&peer, &[a, b, get(3, "/a"), get(4, "/b")].concat());
    learner.pass_on(LINK, &leader);
    let txns = leader.commit();
    assert_eq!(txns.len(), 2, "an error is a transaction, too");
    learner.follow(&txns[..1]);
    assert_eq!(learner.rig.answers(&peer), [(1, OK)]);
    learner.follow(&txns[1..]);
    let exists = ErrorCode::NODE_EXISTS.0;
    assert_eq!(
        learner.rig.answers(&peer),
        [(2, exists), (3, OK), (4, NO_NODE)]
    );
}

#[test]
fn small_forwarded_write_is_charged_with_its_packet() {
    let mut leader = Server::leader();
    let mut learner = Server::learner();
    let peer = client_of(&mut learner, &mut leader);
    let frame = create(1, "/a", 0);
    learner.rig.send(&peer, &frame);
    let packet = size_of::<proto::quorum::QuorumPacket>() + size_of::<proto::Id<'_>>();
    assert!(learner.pipeline().outstanding_bytes() >= frame.len() + packet);
}

#[test]
fn txns_of_other_sessions_complete_no_request() {
    let mut leader = Server::leader();
    let mut learner = Server::learner();
    let peer = client_of(&mut learner, &mut leader);
    learner.rig.send(&peer, &create(1, "/a", 0));
    let other = leader.rig.peer();
    leader.rig.send(&other, &connect());
    learner.follow(&leader.commit());
    leader.rig.connect_responses(&other);
    // The same cxid, from another session.
    leader.rig.send(&other, &create(1, "/b", 0));
    learner.follow(&leader.commit());
    assert!(learner.rig.answers(&peer).is_empty());
    learner.pass_on(LINK, &leader);
    learner.follow(&leader.commit());
    assert_eq!(learner.rig.answers(&peer), [(1, OK)]);
}

#[test]
fn syncs_complete_in_order_after_earlier_writes() {
    let mut leader = Server::leader();
    let mut learner = Server::learner();
    let peer = client_of(&mut learner, &mut leader);
    learner.rig.send(
        &peer,
        &[create(1, "/a", 0), sync(2), get(3, "/a"), sync(4)].concat(),
    );
    let ops: Vec<OpCode> = learner
        .upstream
        .requests
        .lock()
        .iter()
        .map(|r| r.2)
        .collect();
    assert_eq!(ops, [OpCode::CREATE, OpCode::SYNC, OpCode::SYNC]);
    learner
        .upstream
        .requests
        .lock()
        .retain(|r| r.2 != OpCode::SYNC);
    let answer = |learner: &Server| {
        assert_eq!(
            learner.pipeline().stages.forwarder.record_sync_response(),
            None
        );
        learner.pipeline().stages.complete_sync();
    };
    answer(&learner);
    assert!(learner.rig.answers(&peer).is_empty());
    learner.pass_on(LINK, &leader);
    learner.follow(&leader.commit());
    assert_eq!(learner.rig.answers(&peer), [(1, OK), (2, OK), (3, OK)]);
    answer(&learner);
    assert_eq!(learner.rig.answers(&peer), [(4, OK)]);
}

#[test]
fn forwarded_write_is_outstanding_until_delivered() {
    let mut leader = Server::leader();
    let mut learner = Server::learner();
    let peer = client_of(&mut learner, &mut leader);
    let writes = [create(1, "/a", 0), create(2, "/b", 0)];
    learner.rig.send(&peer, &writes.concat());
    assert_eq!(learner.pipeline().outstanding(), 2);
    learner.pass_on(LINK, &leader);
    let txns = leader.commit();
    learner.follow(&txns[..1]);
    assert_eq!(learner.pipeline().outstanding(), 1);
    learner.pipeline().disconnect(&peer.client);
    assert_eq!(learner.pipeline().outstanding(), 1);
    learner.follow(&txns[1..]);
    assert_eq!(learner.pipeline().outstanding(), 0);
}

#[test]
fn reconnect_waits_for_revalidation() {
    let mut leader = Server::leader();
    let mut learner = Server::learner();
    let old = client_of(&mut learner, &mut leader);
    let id = old.client.session().unwrap().id;
    let resume = greeting(id, 5000, false);
    let valid = learner.rig.peer();
    let refused = learner.rig.peer();
    learner.rig.send(&valid, &resume);
    learner.rig.send(&refused, &resume);
    assert_eq!(*learner.upstream.revalidations.lock(), [(id, 5000); 2]);
    learner.pipeline().revalidated(id, true);
    learner.pipeline().revalidated(id, false);
    assert_eq!(valid.client.phase(), Phase::Established);
    assert_eq!(
        valid.client.session().unwrap().conn(),
        Some(valid.client.id)
    );
    assert!(refused.client.session().is_none());
    assert_eq!(
        old.client.next(Waker::noop(), false),
        Next::Close,
        "replaced"
    );
    // An unexpected response is ignored.
    learner.pipeline().revalidated(id, true);
}

#[test]
fn touched_sessions_are_reported_once() {
    let mut leader = Server::leader();
    let mut learner = Server::learner();
    let peer = client_of(&mut learner, &mut leader);
    let id = peer.client.session().unwrap().id;
    learner
        .rig
        .send(&peer, &[get(1, "/"), get(2, "/")].concat());
    learner.rig.send(&peer, &get(3, "/"));
    assert_eq!(learner.pipeline().take_touched_timeouts(), [(id, 4000)]);
    assert!(
        learner
            .pipeline()
            .stages
            .forwarder
            .take_touched()
            .is_empty()
    );
    learner.rig.send(&peer, &get(4, "/"));
    assert_eq!(learner.pipeline().take_touched_timeouts(), [(id, 4000)]);
}

#[test]
fn late_create_session_keeps_new_timeout() {
    let mut leader = Server::leader();
    let mut learner = Server::learner();
    let first = leader.rig.peer();
    leader.rig.send(&first, &connect());
    let beginning = leader.commit();
    let id = first.client.session().unwrap().id;
    let peer = learner.rig.peer();
    learner.rig.send(&peer, &greeting(id, 20_000, false));
    learner.pipeline().revalidated(id, true);
    learner.follow(&beginning);
    learner.rig.send(&peer, &ping());
    assert_eq!(learner.pipeline().take_touched_timeouts(), [(id, 20_000)]);
}

/// The leader uses the last reported timeout, and the client may stay silent for longer than the
/// old one.
#[test]
fn a_report_with_the_old_timeout_is_corrected_when_the_session_is_resumed() {
    let mut leader = Server::leader();
    let mut learner = Server::learner();
    let old = client_of(&mut learner, &mut leader);
    let id = old.client.session().unwrap().id;
    learner.rig.send(&old, &ping());
    let peer = learner.rig.peer();
    learner.rig.send(&peer, &greeting(id, 20_000, false));
    assert_eq!(learner.pipeline().take_touched_timeouts(), [(id, 4000)]);
    learner.pipeline().revalidated(id, true);
    assert_eq!(learner.pipeline().take_touched_timeouts(), [(id, 20_000)]);
}

#[test]
fn renegotiated_timeout_is_reported_to_each_leader() {
    let mut leader = Server::leader();
    let mut learner = Server::learner();
    let old = client_of(&mut learner, &mut leader);
    let pipeline = learner.pipeline();
    let id = old.client.session().unwrap().id;
    let peer = learner.rig.peer();
    learner.rig.send(&peer, &greeting(id, 20_000, false));
    pipeline.revalidated(id, true);
    pipeline.stages.forwarder.take_touched();
    member::rejoin_after_contact(pipeline, pipeline.now() + millis(1));
    assert_eq!(pipeline.take_touched_timeouts(), [(id, 20_000)]);
}

#[test]
fn late_touch_from_the_leader_keeps_the_timeout_of_an_observers_client() {
    let learner = Server::learner();
    let pipeline = learner.pipeline();
    let id = SessionId(7);
    pipeline
        .sessions()
        .track_created(id, millis(4000), SessionTime::ZERO);
    let forwarder = &pipeline.stages.forwarder;
    let observer = base::ids::LinkId(99);
    forwarder.revalidate_for_observer(observer, id, millis(20_000), || {});
    pipeline.revalidated(id, true);
    pipeline
        .session_tracker()
        .touch_remote(LINK, id, millis(4000), Duration::ZERO);
    assert_eq!(pipeline.take_touched_timeouts(), [(id, 20_000)]);
}

/// Transactions may overtake the leader's response, especially on a follower that relays both to an
/// observer.
#[test]
fn session_closed_during_revalidation_is_not_resumed() {
    let mut leader = Server::leader();
    let mut learner = Server::learner();
    let old = client_of(&mut learner, &mut leader);
    let other = client_of(&mut learner, &mut leader);
    let [id, other_id] = [&old, &other].map(|peer| peer.client.session().unwrap().id);
    let late = learner.rig.peer();
    let valid = learner.rig.peer();
    learner.rig.send(&late, &greeting(id, 4000, false));
    learner.rig.send(&valid, &greeting(other_id, 4000, false));
    let upstream = &learner.pipeline().stages.forwarder;
    upstream.revalidate_for_observer(LINK, id, millis(4000), || {});
    learner.rig.send(&old, &close(1));
    learner.pass_on(LINK, &leader);
    learner.follow(&leader.commit());

    assert_eq!(learner.pipeline().revalidated(id, true), None);
    assert!(late.client.session().is_none());
    assert!(has_ended(&late));
    assert_eq!(learner.pipeline().revalidated(id, true), Some(LINK));
    assert!(learner.pipeline().sessions().get(id).is_none());
    learner.pipeline().revalidated(other_id, true);
    assert_eq!(valid.client.phase(), Phase::Established);
}

#[test]
fn a_learner_forgets_sessions_that_ended() {
    let mut leader = Server::leader();
    let mut learner = Server::learner();
    let peer = client_of(&mut learner, &mut leader);
    let session = Arc::downgrade(&peer.client.session().unwrap());
    learner.rig.send(&peer, &close(1));
    learner.pass_on(LINK, &leader);
    learner.follow(&leader.commit());
    assert_eq!(learner.rig.answers(&peer), [(1, OK)]);
    learner.pipeline().disconnect(&peer.client);
    drop(peer);
    learner.pipeline().stages.forwarder.take_touched();
    learner
        .pipeline()
        .session_tracker()
        .check_sessions(FAR_FUTURE);
    assert!(session.upgrade().is_none());
}

#[test]
fn eager_acl_check_rejects_without_forwarding() {
    let mut server = Server::of(Settings {
        eager_acl_check: true,
        ..settings()
    });
    let pipeline = server.rig.pipeline.clone();
    pipeline.lead(Epoch(1));
    let peer = server.rig.peer();
    server.rig.send(&peer, &connect());
    server.commit();
    server.rig.connect_responses(&peer);
    server.rig.send(&peer, &create(1, "/a", 0));
    server.rig.send(&peer, &closed_to_all(2, "/a"));
    let zxid = server.commit().last().unwrap().zxid;
    assert_eq!(server.rig.answers(&peer), [(1, OK), (2, OK)]);
    // A leader creates no transaction for such a request either.
    server.rig.send(&peer, &create(3, "/a/b", 0));
    server.write();
    assert_eq!(pipeline.tree().last_zxid(), zxid);
    assert_eq!(server.rig.answers(&peer), [(3, ErrorCode::NO_AUTH.0)]);

    let session = peer.client.session().unwrap().id;
    pipeline.stop_serving();
    pipeline.learn(Epoch(2));
    let peer = server.rig.peer();
    server.rig.send(&peer, &greeting(session, 4000, false));
    pipeline.revalidated(session, true);
    server.rig.connect_responses(&peer);
    server.rig.send(&peer, &create(4, "/a/b", 0));
    assert_eq!(server.rig.answers(&peer), [(4, ErrorCode::NO_AUTH.0)]);
    assert!(server.upstream.requests.lock().is_empty());
    // A request that the learner cannot check is forwarded.
    server.rig.send(&peer, &create(5, "/nowhere/b", 0));
    assert_eq!(server.upstream.requests.lock().len(), 1);
}

#[test]
fn forwarded_bytes_are_bounded() {
    let mut leader = Server::leader();
    let mut learner = Server::learner();
    let peer = client_of(&mut learner, &mut leader);
    let data = vec![0; 1_000_000];
    let write = |xid| {
        let record = SetDataRequest {
            path: Text::from("/"),
            data: Buffer::from(&data[..]),
            version: -1,
        };
        request(xid, OpCode::SET_DATA, &record)
    };
    let frames: Vec<u8> = (1..=40).flat_map(write).collect();
    let pipeline = learner.pipeline();
    let mut taken = 0;
    while !pipeline.connections().limits.admission.is_full() {
        let received = pipeline.receive_unpaced(&peer.client, &frames[taken..]);
        taken += received.consumed;
    }
    assert!((32 << 20..35 << 20).contains(&taken), "{taken}");
    pipeline.disconnect(&peer.client);
    assert!(pipeline.connections().limits.admission.is_full());
    pipeline.stop_serving();
    assert!(!pipeline.connections().limits.admission.is_full());
}

/// The zxid in a read response to a client that reconnects having seen `seen`.
fn told_to(server: &Server, session: SessionId, seen: Zxid) -> Zxid {
    let mut hello = greeting(session, 4000, false);
    // After the frame length and the protocol version.
    hello[8..16].copy_from_slice(&seen.0.to_be_bytes());
    let peer = server.rig.peer();
    server.rig.send(&peer, &hello);
    server.pipeline().revalidated(session, true);
    assert_eq!(peer.client.phase(), Phase::Established);
    server.rig.connect_responses(&peer);
    server.rig.send(&peer, &get(1, "/"));
    peer.client.flush();
    let header: ReplyHeader = jute::from_slice(&peer.wire.0.lock()[4..20]).unwrap();
    header.zxid
}

/// Java's learners reject a client that has seen this zxid, although Java's leader sends it.
#[test]
fn epoch_start_zxid_is_sent_only_to_clients_that_saw_it() {
    let mut leader = Server::leader();
    let mut learner = Server::learner();
    let peer = client_of(&mut learner, &mut leader);
    let session = peer.client.session().unwrap().id;
    let applied = Zxid::new(Epoch(1), 1);
    let begin = Zxid::new(Epoch(2), 0);
    leader.pipeline().stop_serving();
    leader.pipeline().lead(Epoch(2));
    learner.pipeline().stop_serving();
    learner.pipeline().learn(Epoch(2));
    for server in [&learner, &leader] {
        assert_eq!(told_to(server, session, Zxid::ZERO), applied);
        assert_eq!(told_to(server, session, applied), applied);
        assert_eq!(told_to(server, session, begin), begin);
    }
}

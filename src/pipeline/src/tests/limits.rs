//! Limits on the resources that one connection can use.

use base::ids::Zxid;
use connection::flow::Blocked;
use connection::flow::pacer::Grants;
use connection::flow::scheduler::CpuShare;
use proto::additions::raise::{Number, RaiseRequest, Versions};
use proto::client::{
    AuthPacket, FilteredListRequest, GetAllChildrenNumberRequest, GetEphemeralsRequest,
    MultiHeader, RemoveRecursiveRequest, SetWatches, SyncRequest,
};
use proto::quorum::{ForwardedRequest, QuorumPacket};

use super::member::{LINK, Server, client_of};
use super::*;

fn identify(user: &str) -> Vec<u8> {
    let record = AuthPacket {
        kind: 0,
        scheme: Text::from("digest"),
        auth: Buffer::from(user.as_bytes()),
    };
    request(-4, OpCode::AUTH, &record)
}

#[test]
fn too_many_identities_close_connection() {
    let rig = Rig::new();
    let peer = rig.connected();
    for user in 0..100 {
        rig.send(&peer, &identify(&format!("user-{user}")));
    }
    let before = peer.client.state().ids().clone();
    rig.send(&peer, &identify("user-7"));
    assert!(Arc::ptr_eq(&before, peer.client.state().ids()));
    assert!(rig.answers(&peer).iter().all(|(_, err)| *err == OK));

    let mut more = 100..;
    while peer.client.state().is_open() {
        let user = more.next().unwrap();
        rig.send(&peer, &identify(&format!("user-{user}")));
    }
    let refused = (-4, ErrorCode::AUTH_FAILED.0);
    assert_eq!(rig.answers(&peer).last(), Some(&refused));

    // A leader accepts as many identities as a connection can have.
    let ids = peer.client.state().ids().clone();
    let ids: Vec<_> = ids.iter().map(datatree::auth::Id::to_wire).collect();
    let mut packet = bytes::BytesMut::new();
    ForwardedRequest::put(
        &mut packet,
        Zxid(-1),
        SessionId(1),
        1,
        OpCode::CREATE,
        &[],
        &ids,
    );
    let packet = QuorumPacket::decode(&mut packet, 1024).unwrap().unwrap();
    assert_eq!(packet.authinfo.unwrap().len(), ids.len());
}

/// Processes `input` with this share of the thread.
fn receive_with(rig: &Rig, peer: &Peer, input: &[u8], cpu: CpuShare) -> crate::Received {
    let mut grants = Grants {
        cpu,
        ..Grants::default()
    };
    rig.pipeline.receive(&peer.client, input, &mut grants)
}

/// Whether the request has to wait while other slow work is queued on its thread.
fn waits_for_cpu(rig: &Rig, peer: &Peer, frame: &[u8]) -> bool {
    receive_with(rig, peer, frame, CpuShare::CheapOnly).blocked == Some(Blocked::Cpu)
}

#[test]
fn connection_yields_after_its_time_slice() {
    let rig = Rig::new();
    let peer = rig.connected();
    // On any machine these take longer than a brief slice. Their responses cause no backpressure.
    let pings = ping().repeat(50_000);
    let received = receive_with(&rig, &peer, &pings, CpuShare::CheapOnly);
    assert!((1..pings.len()).contains(&received.consumed));
    assert_eq!(received.blocked, None);
}

#[test]
fn bulk_reads_wait_in_thread_queue() {
    let rig = Rig::new();
    let peer = rig.connected();
    let ephemerals = GetEphemeralsRequest {
        prefix_path: Text::from("/"),
    };
    let ephemerals = request(1, OpCode::GET_EPHEMERALS, &ephemerals);
    assert!(waits_for_cpu(&rig, &peer, &ephemerals));
    assert!(!waits_for_cpu(&rig, &peer, &get(1, "/")));
    let granted = receive_with(&rig, &peer, &ephemerals, CpuShare::Granted);
    assert_eq!(granted.consumed, ephemerals.len());
}

/// Creates children of the root with 4000-byte names.
fn create_long_names(rig: &Rig, peer: &Peer, count: usize) {
    for node in 0..count {
        let anyone = vec![(31, "world", "anyone")];
        let record = (format!("/{node:04000}"), "", anyone, 0);
        rig.send(peer, &request(1, OpCode::CREATE, &record));
        rig.disk();
        rig.answers(peer);
    }
}

#[test]
fn large_child_list_waits_in_thread_queue() {
    let rig = Rig::new();
    let peer = rig.connected();
    create_long_names(&rig, &peer, 300);
    let list = |path| request(1, OpCode::GET_CHILDREN, &(path, false));
    assert!(!waits_for_cpu(&rig, &peer, &list("/zookeeper")));
    rig.send(&peer, &list("/"));
    rig.answers(&peer);
    assert!(waits_for_cpu(&rig, &peer, &list("/")));
}

#[test]
fn connection_with_debt_waits_in_thread_queue() {
    let rig = Rig::new();
    let received = receive_with(&rig, &rig.connected(), &get(1, "/"), CpuShare::None);
    assert_eq!(
        (received.consumed, received.blocked),
        (0, Some(Blocked::Cpu))
    );
}

#[test]
fn uncached_child_list_waits_in_thread_queue() {
    let rig = Rig::new();
    let peer = rig.connected();
    create_long_names(&rig, &peer, 20);
    let list = request(1, OpCode::GET_CHILDREN, &("/", false));
    let waits = || waits_for_cpu(&rig, &peer, &list);
    assert!(waits());
    rig.send(&peer, &list);
    assert!(!waits());
}

#[test]
fn expanding_auth_acl_waits_in_thread_queue() {
    let rig = Rig::new();
    let peer = rig.connected();
    for user in 0..20 {
        rig.send(&peer, &identify(&format!("user-{user}")));
    }
    let waits = |entries| {
        let acl: Vec<_> = (1..=entries).map(|perms| (perms, "auth", "")).collect();
        let frame = request(1, OpCode::CREATE, &("/a", "", acl, 0));
        waits_for_cpu(&rig, &peer, &frame)
    };
    assert!(waits(31));
    assert!(!waits(1));
}

/// All queued reads would be served at once, blocking other clients.
#[test]
fn expensive_reads_are_not_queued_behind_a_write() {
    let rig = Rig::new();
    let peer = rig.connected();
    let count = GetAllChildrenNumberRequest {
        path: Text::from("/"),
    };
    let counts = request(2, OpCode::GET_ALL_CHILDREN_NUMBER, &count).repeat(100);
    let burst = [create(1, "/a", 0), counts].concat();
    rig.pipeline.receive_unpaced(&peer.client, &burst);
    assert_eq!(peer.client.queued(), 1, "the write");
}

/// The leader may be slow to respond, and all forwarded requests share one connection.
#[test]
fn large_syncs_trigger_backpressure() {
    let mut leader = Server::leader();
    let mut learner = Server::learner();
    let peer = client_of(&mut learner, &mut leader);
    let long = SyncRequest {
        path: Text::from(format!("/{}", "x".repeat(400_000))),
    };
    let long = request(1, OpCode::SYNC, &long);
    let pipeline = learner.pipeline();
    let received = pipeline.receive_unpaced(&peer.client, &long.repeat(20));
    assert_eq!(received.consumed, 3 * long.len());
    let under_way = || pipeline.outstanding_bytes();
    assert!(under_way() > 1_200_000);
    for _ in 0..3 {
        pipeline.stages.forwarder.record_sync_response();
        pipeline.stages.complete_sync();
    }
    assert_eq!(learner.rig.answers(&peer), [(1, OK); 3]);
    assert_eq!(under_way(), 0);
    let received = pipeline.receive_unpaced(&peer.client, &long);
    assert_eq!(received.consumed, long.len());
}

/// Feeds `bytes` in small chunks, as a socket would. Returns the peak size of the receive buffer.
fn send_in_pieces(rig: &Rig, peer: &Peer, bytes: &[u8]) -> usize {
    let mut unread = Vec::new();
    let mut wanted = 0;
    let mut kept = 0;
    for piece in bytes.chunks(1000) {
        unread.extend_from_slice(piece);
        while !unread.is_empty() && unread.len() >= wanted {
            let received = rig.pipeline.receive_unpaced(&peer.client, &unread);
            unread.drain(..received.consumed);
            wanted = received.wanted;
        }
        kept = kept.max(unread.len());
    }
    assert!(unread.is_empty());
    kept
}

fn clickhouse(rig: &Rig) -> Peer {
    let peer = rig.connected();
    rig.send(&peer, &get(1, "/keeper/feature_flags"));
    rig.answers(&peer);
    peer
}

#[test]
fn oversized_request_closes_connection() {
    let rig = Rig::new();
    for op in [OpCode::SET_DATA, OpCode::MULTI_READ] {
        let peer = rig.connected();
        let frame = request(1, op, &vec![0i32; 1 << 19]);
        rig.pipeline.receive_unpaced(&peer.client, &frame);
        assert!(!peer.client.state().is_open());
        assert_eq!(rig.answers(&peer), []);
    }
}

#[test]
fn oversized_request_of_clickhouse_gets_an_error() {
    let rig = Rig::new();
    let peer = clickhouse(&rig);
    let data = vec![1; 3 << 20];
    let long = SetDataRequest {
        path: Text::from("/a"),
        data: Buffer::from(&data[..]),
        version: -1,
    };
    let long = request(2, OpCode::SET_DATA, &long);
    let frames = [create(1, "/a", 0), long, get(3, "/a")].concat();
    let kept = send_in_pieces(&rig, &peer, &frames);
    assert!(kept < 6000, "{kept}");
    rig.disk();
    let refused = (2, ErrorCode::BAD_ARGUMENTS.0);
    assert_eq!(rig.answers(&peer), [(1, OK), refused, (3, OK)]);
    assert_eq!(rig.pipeline.tree().get("/a").unwrap().data_len(), 1);
}

/// ClickHouse reads a whole block of rows, or a whole queue, in one request.
#[test]
fn a_multi_read_of_clickhouse_may_be_longer_than_other_requests() {
    let rig = Rig::new();
    let peer = clickhouse(&rig);
    let path = format!("/{}", "a".repeat(10_000));
    let outcome = |op, part, parts| {
        let frame = framed(|out| {
            put(out, &RequestHeader { xid: 1, op });
            for _ in 0..parts {
                put(out, &MultiHeader::request(part));
                put(out, &path);
                match part {
                    OpCode::CHECK => put(out, &-1i32),
                    _ => put(out, &false),
                }
            }
            put(out, &MultiHeader::END);
        });
        let kept = send_in_pieces(&rig, &peer, &frame);
        (rig.answers(&peer)[0].1, kept > 6000)
    };
    let read_past = (ErrorCode::BAD_ARGUMENTS.0, false);
    let reads = |parts| outcome(OpCode::MULTI_READ, OpCode::GET_DATA, parts);
    assert_eq!(reads(200), (OK, true));
    assert_eq!(reads(1700), read_past);
    assert_eq!(outcome(OpCode::MULTI, OpCode::CHECK, 200), read_past);
}

/// The rest of the request may arrive in chunks of any length, none of which starts a frame.
#[test]
fn discarded_bytes_are_not_parsed_as_a_frame() {
    let rig = Rig::new();
    let peer = clickhouse(&rig);
    let mut frame = request(1, OpCode::SET_DATA, &vec![0i32; 5000]);
    frame[..4].copy_from_slice(&(2u32 << 20).to_be_bytes());
    let received = rig.pipeline.receive_unpaced(&peer.client, &frame);
    assert_eq!((received.consumed, received.wanted), (frame.len(), 0));
}

#[test]
fn only_the_beginning_of_an_oversized_request_is_buffered() {
    let rig = Rig::new();
    let peer = rig.connected();
    let beginning = (100u32 << 20).to_be_bytes();
    let received = rig.pipeline.receive_unpaced(&peer.client, &beginning);
    assert_eq!(received.consumed, 0);
    assert!(received.wanted < 5000, "{}", received.wanted);
}

#[test]
fn huge_or_essential_oversized_request_closes_connection() {
    let rig = Rig::new();
    let begin = |op: OpCode, length: u32| {
        let peer = clickhouse(&rig);
        let mut frame = request(1, op, &vec![0i32; 5000]);
        frame[..4].copy_from_slice(&length.to_be_bytes());
        rig.pipeline.receive_unpaced(&peer.client, &frame);
        peer.client.state().is_open()
    };
    assert!(begin(OpCode::SET_DATA, 100 << 20));
    assert!(!begin(OpCode::SET_DATA, 200 << 20));
    assert!(!begin(OpCode::SET_WATCHES, 2 << 20));
    assert!(!begin(OpCode::AUTH, 2 << 20));
    // The length prefix alone is enough to close the connection.
    let peer = rig.connected();
    rig.pipeline.receive_unpaced(&peer.client, b"ruok");
    assert!(!peer.client.state().is_open());
}

/// A client that reconnects with its watches assumes that they are set.
#[test]
fn set_watches_over_budget_closes_connection() {
    let rig = Rig::of(Settings {
        memory: base::memory::MemoryBudget {
            watches: base::memory::Account::with_limit(10_000),
            ..base::memory::MemoryBudget::unlimited()
        },
        ..settings()
    });
    let watches = |count: usize| {
        let paths = (0..count).map(|n| Text::from(format!("/{n}")));
        let record = SetWatches {
            relative_zxid: Zxid::ZERO,
            data_watches: Some(Vec::new()),
            exist_watches: Some(paths.collect()),
            child_watches: Some(Vec::new()),
        };
        request(-8, OpCode::SET_WATCHES, &record)
    };
    let [few, many] = [rig.connected(), rig.connected()];
    rig.send(&few, &watches(10));
    assert_eq!(rig.answers(&few), [(-8, OK)]);
    rig.send(&many, &[watches(1000), get(1, "/")].concat());
    assert_eq!(rig.answers(&many), []);
    assert!(!many.client.state().is_open());
    // The same after a write.
    let many = rig.connected();
    rig.send(&many, &create(1, "/a", 0));
    rig.disk();
    rig.send(&many, &watches(1000));
    assert_eq!(rig.answers(&many), [(1, OK)]);
    assert!(!many.client.state().is_open());
    assert!(few.client.state().is_open());
}

/// If the next packet is refused, the client must not believe that it has seen the changes since
/// its last connection.
#[test]
fn packets_of_watches_do_not_change_the_zxid_of_their_client() {
    let rig = Rig::new();
    let peer = rig.connected();
    // Java's client sends the short packet first.
    for count in [10, 1280, 10] {
        let paths = (0..count).map(|n| Text::from(format!("/{n:099}")));
        let record = SetWatches {
            relative_zxid: Zxid(1),
            data_watches: Some(Vec::new()),
            exist_watches: Some(paths.collect()),
            child_watches: Some(Vec::new()),
        };
        rig.send(&peer, &request(-8, OpCode::SET_WATCHES, &record));
        peer.client.flush();
        let sent = std::mem::take(&mut *peer.wire.0.lock());
        let header: proto::client::ReplyHeader = jute::from_slice(&sent[4..]).unwrap();
        assert_eq!((header.zxid, header.err.0), (Zxid::ZERO, OK));
    }
}

#[test]
fn a_quota_that_is_malformed_or_has_no_path_is_refused() {
    let rig = Rig::new();
    let peer = rig.connected();
    let outcome = |path: &str, data: &str| {
        let open = vec![(31, "world", "anyone")];
        rig.send(&peer, &request(1, OpCode::CREATE, &(path, data, open, 0)));
        rig.disk();
        rig.answers(&peer)[0].1
    };
    let limits = "/zookeeper/quota/a/zookeeper_limits";
    let refused = ErrorCode::BAD_ARGUMENTS.0;
    assert_eq!(outcome("/zookeeper/quota/a", ""), OK);
    assert_eq!(
        outcome("/zookeeper/quota/zookeeper_limits", "count=1"),
        refused
    );
    assert_eq!(outcome(limits, "count=x"), refused);
    assert_eq!(outcome(limits, "count=1"), OK);
}

#[test]
fn learner_limits_short_but_expensive_requests() {
    let multi = |op, frame: &[u8], parts| {
        framed(|out| {
            put(
                out,
                &RequestHeader {
                    xid: 1,
                    op: OpCode::MULTI,
                },
            );
            for _ in 0..parts {
                put(out, &MultiHeader::request(op));
                out.extend_from_slice(&frame[12..]);
            }
            put(out, &MultiHeader::END);
        })
    };
    let removal = RemoveRecursiveRequest {
        path: Text::from("/a"),
        limit: -1,
    };
    let removal = request(1, OpCode::REMOVE_RECURSIVE, &removal);
    let mine = |perms| Acl {
        perms,
        id: Id {
            scheme: Text::from("auth"),
            id: Text::from(""),
        },
    };
    let swelling = CreateRequest {
        path: Text::from("/nowhere/a"),
        data: Buffer::from(b""),
        acl: Some((0..100).map(mine).collect()),
        flags: 0,
    };
    let swelling = request(1, OpCode::CREATE, &swelling);
    let mut leader = Server::leader();
    let mut learner = Server::learner();
    for costly in [
        multi(OpCode::DELETE, &delete(1, "/a"), 500),
        multi(OpCode::REMOVE_RECURSIVE, &removal, 1),
        multi(OpCode::CREATE, &swelling, 1),
        removal,
        swelling,
    ] {
        let peer = client_of(&mut learner, &mut leader);
        learner
            .rig
            .send(&peer, &identify(&format!("{}:secret", "u".repeat(10_000))));
        while !learner.pipeline().connections().limits.admission.is_full() {
            learner.rig.send(&peer, &costly);
            assert!(learner.pipeline().outstanding() < 100);
        }
        learner.pipeline().disconnect(&peer.client);
        assert!(learner.pipeline().outstanding_bytes() > 30 << 20);
        learner.pass_on(LINK, &leader);
        learner.follow(&leader.commit());
        assert_eq!(learner.pipeline().outstanding_bytes(), 0);
    }
}

#[test]
fn raise_is_charged_for_the_value_that_it_copies() {
    let mut leader = Server::leader();
    let mut learner = Server::learner();
    let extensions = &learner.pipeline().context().rules.extensions;
    extensions.set_reach(datatree::ops::keeper::Reach::Here);
    let peer = client_of(&mut learner, &mut leader);
    let value = "x".repeat(500_000);
    let large = ("/a", &value, vec![(31, "world", "anyone")], 0);
    learner.rig.send(&peer, &request(1, OpCode::CREATE, &large));
    learner.pass_on(LINK, &leader);
    learner.follow(&leader.commit());
    let raise = RaiseRequest {
        path: "/a".into(),
        expected: Versions {
            czxid: leader.pipeline().tree().last_zxid(),
            ..Versions::default()
        },
        number: Number::DataVersion,
        target: 10,
    };
    learner.rig.send(&peer, &request(2, OpCode::RAISE, &raise));
    learner.pass_on(LINK, &leader);
    for member in [&learner, &leader] {
        assert!(member.pipeline().outstanding_bytes() > value.len());
    }
    learner.follow(&leader.commit());
    assert_eq!(learner.rig.answers(&peer), [(1, OK), (2, OK)]);
    assert_eq!(learner.pipeline().outstanding_bytes(), 0);
}

#[test]
fn a_filtered_list_behind_a_write_stays_in_the_input() {
    let rig = Rig::new();
    let peer = rig.connected();
    let list = FilteredListRequest {
        path: Text::from("/a"),
        watch: false,
        filter: 1,
    };
    rig.send(&peer, &create(1, "/a", 0));
    let list = request(2, OpCode::FILTERED_LIST, &list);
    assert_eq!(
        rig.pipeline.receive_unpaced(&peer.client, &list).consumed,
        0
    );
    assert_eq!(peer.client.next(Waker::noop(), true), Next::Pause);
}

#[test]
fn forwarded_writes_stay_charged_after_disconnect() {
    let mut leader = Server::leader();
    let mut learner = Server::learner();
    let under_way = |learner: &Server| learner.pipeline().outstanding_bytes();
    let peer = client_of(&mut learner, &mut leader);
    learner.rig.send(&peer, &delete(1, "/a").repeat(3));
    let before = under_way(&learner);
    learner.pipeline().disconnect(&peer.client);
    assert_eq!(under_way(&learner), before);
    learner.pass_on(LINK, &leader);
    learner.follow(&leader.commit());
    assert_eq!(under_way(&learner), 0);
}

#[test]
fn a_client_of_the_leader_cannot_use_the_number_of_a_learners_write() {
    let mut leader = Server::leader();
    let mut learner = Server::learner();
    let peer = client_of(&mut learner, &mut leader);
    learner.rig.send(&peer, &delete(1, "/a"));
    learner.pipeline().disconnect(&peer.client);
    let number = learner.upstream.requests.lock()[0].1;
    let other = leader.rig.peer();
    leader.rig.send(&other, &connect());
    learner.follow(&leader.commit());
    leader.rig.connect_responses(&other);
    leader.rig.send(&other, &delete(number, "/a"));
    learner.follow(&leader.commit());
    assert_eq!(leader.rig.answers(&other), [(number, NO_NODE)]);
    assert_ne!(learner.pipeline().outstanding_bytes(), 0);
}

#[test]
fn write_delivered_during_disconnect_is_not_charged() {
    let mut leader = Server::leader();
    let mut learner = Server::learner();
    let peer = client_of(&mut learner, &mut leader);
    learner.rig.send(&peer, &delete(1, "/a"));
    peer.client.kill();
    learner.pass_on(LINK, &leader);
    learner.follow(&leader.commit());
    learner.pipeline().disconnect(&peer.client);
    assert_eq!(learner.pipeline().outstanding_bytes(), 0);
}

#[test]
fn forwarded_syncs_stay_charged_after_disconnect() {
    let mut leader = Server::leader();
    let mut learner = Server::learner();
    let peer = client_of(&mut learner, &mut leader);
    learner.rig.send(&peer, &super::member::sync(1));
    learner.pipeline().disconnect(&peer.client);
    assert_ne!(learner.pipeline().outstanding_bytes(), 0);
    learner.pipeline().stages.forwarder.record_sync_response();
    assert_eq!(learner.pipeline().outstanding_bytes(), 0);
}

/// Such a multi may delete ten times as many znodes as a single removal.
#[test]
fn a_learner_sends_fewer_multis_if_they_have_many_removals() {
    let sent = |removals| {
        let multi = framed(|out| {
            put(out, &(1, OpCode::MULTI));
            for _ in 0..removals {
                let header = MultiHeader::request(OpCode::REMOVE_RECURSIVE);
                put(out, &(header, "/a", -1));
            }
            put(out, &MultiHeader::END);
        });
        let mut leader = Server::leader();
        let mut learner = Server::learner();
        let peer = client_of(&mut learner, &mut leader);
        let mut sent = 0;
        while !learner.pipeline().connections().limits.admission.is_full() {
            learner.rig.send(&peer, &multi);
            sent += 1;
        }
        sent
    };
    let of_one = sent(1);
    let of_many = sent(10);
    assert!(3 * of_many <= of_one, "{of_many} and {of_one}");
}

//! Clients that read their responses slowly, or not at all.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::Wake;
use std::time::{Duration, Instant};

use base::ids::Zxid;
use base::memory::{Account, MemoryBudget};
use base::time::{WallTime, millis};
use connection::flow::Blocked;
use connection::flow::buffer_budget::SCARCE_CHECKS_MAX;
use proto::client::{AddWatchRequest, GetAclRequest, MultiHeader};

use super::*;

const PATIENCE: Duration = Duration::from_secs(10);

/// A socket that accepts only this many bytes.
#[derive(Clone, Default)]
struct Narrow(Arc<AtomicUsize>);

impl Sink for Narrow {
    fn try_send(&self, bytes: &[u8], _last: bool) -> io::Result<usize> {
        let room = self.0.load(Ordering::Relaxed).min(bytes.len());
        if room == 0 {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        self.0.fetch_sub(room, Ordering::Relaxed);
        Ok(room)
    }

    fn end(&self) {}
}

impl Narrow {
    fn makes_room(&self, bytes: usize) {
        self.0.store(bytes, Ordering::Relaxed);
    }
}

#[derive(Default)]
struct Wakes(AtomicUsize);

impl Wake for Wakes {
    fn wake(self: Arc<Self>) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }
}

fn set(xid: i32, path: &'static str, bytes: usize) -> Vec<u8> {
    let record = SetDataRequest {
        path: Text::from(path),
        data: Buffer::from(vec![7; bytes]),
        version: -1,
    };
    request(xid, OpCode::SET_DATA, &record)
}

/// A rig with a one-megabyte znode `/big`, and a session on a full socket.
fn slow() -> (Rig, Arc<Client>, Narrow) {
    let rig = Rig::new();
    create_big(&rig);
    let (client, socket) = slow_client(&rig);
    (rig, client, socket)
}

fn create_big(rig: &Rig) {
    let writer = rig.connected();
    rig.send(&writer, &create(1, "/big", 0));
    rig.disk();
    rig.send(&writer, &set(2, "/big", 1_000_000));
    rig.disk();
}

fn slow_client(rig: &Rig) -> (Arc<Client>, Narrow) {
    let socket = Narrow::default();
    let remote = "127.0.0.1:1000".parse().unwrap();
    let sink = Box::new(socket.clone());
    let client = rig
        .pipeline
        .connections()
        .add(remote, Vec::new(), sink, Arc::default());
    rig.pipeline.receive_unpaced(&client, &connect());
    rig.disk();
    socket.makes_room(usize::MAX);
    assert!(client.flush_rest());
    socket.makes_room(0);
    (client, socket)
}

/// A rig whose output account fits two of these clients after [`ask`], but not three.
fn crowd(clients: usize) -> (Rig, Vec<(Arc<Client>, Narrow)>) {
    let rig = Rig::of(Settings {
        memory: MemoryBudget {
            output: Account::with_limit(2_500_000),
            ..MemoryBudget::unlimited()
        },
        ..settings()
    });
    create_big(&rig);
    let clients = (0..clients).map(|_| slow_client(&rig)).collect();
    (rig, clients)
}

/// Leaves the client with an unsent megabyte that the tree no longer has. The read has waited for
/// memory in vain.
fn ask(rig: &Rig, client: &Arc<Client>) {
    (0..SCARCE_CHECKS_MAX).for_each(|_| rig.pipeline.connections().output.check());
    rig.pipeline.receive_unpaced(client, &get(1, "/big"));
    client.flush();
    rig.send(&rig.connected(), &set(1, "/big", 1_000_000));
    rig.disk();
}

/// Creates a znode whose data is too short to be shared, and returns reads of that znode for about
/// 120 kB.
fn copied_reads(rig: &Rig) -> Vec<u8> {
    let burst = [create(1, "/copied", 0), set(2, "/copied", 10_000)].concat();
    rig.send(&rig.connected(), &burst);
    rig.disk();
    get(2, "/copied").repeat(12)
}

#[test]
fn disconnected_client_releases_response_budget() {
    let (rig, clients) = crowd(3);
    clients[..2]
        .iter()
        .for_each(|(client, _)| ask(&rig, client));
    // The `Client` may stay referenced for a while.
    rig.pipeline.disconnect(&clients[0].0);
    ask(&rig, &clients[2].0);
    rig.send(&rig.peer(), &connect());
    assert!(
        clients[1..]
            .iter()
            .all(|(client, _)| client.state().is_open())
    );
}

#[test]
fn longest_stalled_client_is_evicted_first() {
    let (rig, clients) = crowd(4);
    let ask = |client| ask(&rig, client);
    let open = || -> Vec<bool> {
        rig.send(&rig.peer(), &connect());
        let clients = clients.iter();
        clients
            .map(|(client, _)| client.state().is_open())
            .collect()
    };
    clients[..2].iter().for_each(|(client, _)| ask(client));
    // One client reads its responses after all, and later sends more requests.
    clients[0].1.makes_room(usize::MAX);
    assert!(clients[0].0.flush_rest());
    clients[0].1.makes_room(0);
    ask(&clients[2].0);
    assert_eq!(open(), [true; 4]);
    ask(&clients[0].0);
    assert_eq!(open(), [true, false, true, true]);
    ask(&clients[3].0);
    assert_eq!(open(), [true, false, false, true]);
}

fn kept_bytes(clients: &[(Arc<Client>, Narrow)]) -> usize {
    let bytes = clients
        .iter()
        .map(|(client, _)| client.state().output.own_bytes());
    bytes.sum()
}

#[test]
fn responses_queued_behind_one_group_are_bounded() {
    let (rig, clients) = crowd(600);
    let quick = rig.connected();
    let burst = [delete(1, "/none"), copied_reads(&rig)].concat();
    rig.send(&quick, &burst);
    for (client, _) in &clients {
        rig.pipeline.receive_unpaced(client, &burst);
    }
    rig.disk();
    assert!(kept_bytes(&clients) < 50_000_000);
    assert_eq!(rig.answers(&quick)[1..], [(2, OK); 12]);
}

#[test]
fn events_of_one_group_are_bounded() {
    let (rig, clients) = crowd(20);
    let path = &*format!("/{}", "x".repeat(100_000)).leak();
    let watch = AddWatchRequest {
        path: Text::from(path),
        mode: 0,
    };
    let watch = request(1, OpCode::ADD_WATCH, &watch);
    for (client, _) in &clients {
        rig.pipeline.receive_unpaced(client, &watch);
    }
    let writer = rig.connected();
    rig.send(&writer, &create(1, path, 0));
    rig.send(&writer, &set(2, path, 0).repeat(40));
    rig.disk();
    assert!(kept_bytes(&clients) < 50_000_000);
}

#[test]
fn responses_queued_behind_syncs_are_bounded() {
    let (rig, clients) = crowd(50);
    let reads = copied_reads(&rig);
    rig.pipeline.learn(base::ids::Epoch(1));
    let burst = [member::sync(1), reads].concat();
    for (client, _) in &clients {
        rig.pipeline.receive_unpaced(client, &burst);
    }
    for _ in &clients {
        rig.pipeline.stages.forwarder.record_sync_response();
        rig.pipeline.stages.complete_sync();
    }
    assert!((1..3_000_000).contains(&kept_bytes(&clients)));
}

#[test]
fn event_after_huge_response_does_not_close_connection() {
    let (rig, client, socket) = slow();
    let writer = rig.connected();
    {
        let mut tree = rig.pipeline.context().tree.write();
        let big = tree.find("/big").unwrap();
        let zxid = tree.last_zxid().0;
        tree.set_data(big, Some(&vec![7; 65 << 20]), 1, Zxid(zxid), WallTime::ZERO);
    }
    let read = GetDataRequest {
        path: Text::from("/big"),
        watch: true,
    };
    let read = request(1, OpCode::GET_DATA, &read);
    rig.pipeline.receive_unpaced(&client, &read);
    client.flush();
    rig.send(&writer, &set(1, "/big", 1));
    rig.disk();
    socket.makes_room(usize::MAX);
    assert!(client.flush_rest());
    assert!(client.state().is_open());
}

#[test]
fn large_responses_behind_a_write_come_a_few_at_a_time() {
    let rig = Rig::new();
    let peer = rig.connected();
    rig.send(&peer, &create(1, "/big", 0));
    rig.disk();
    rig.send(&peer, &set(2, "/big", 1_000_000));
    rig.disk();
    let entry = |scheme, id| Acl {
        perms: 31,
        id: Id {
            scheme: Text::from(scheme),
            id: Text::from(id),
        },
    };
    let long = format!("user:{}", "x".repeat(1_000_000));
    let acl = SetAclRequest {
        path: Text::from("/big"),
        acl: Some(vec![entry("world", "anyone"), entry("digest", &*long)]),
        version: -1,
    };
    rig.send(&peer, &request(2, OpCode::SET_ACL, &acl));
    rig.disk();
    assert_eq!(rig.answers(&peer), [(1, OK), (2, OK), (2, OK)]);
    let mut burst = create(3, "/small", 0);
    (4..54).for_each(|xid| burst.extend(get(xid, "/big")));
    let path = GetAclRequest {
        path: Text::from("/big"),
    };
    (54..104).for_each(|xid| burst.extend(request(xid, OpCode::GET_ACL, &path)));
    let mut rest = &burst[..];
    let mut answers = Vec::new();
    while !rest.is_empty() {
        let received = rig.pipeline.receive_unpaced(&peer.client, rest);
        rest = &rest[received.consumed..];
        rig.disk();
        peer.client.flush();
        assert!(peer.wire.0.lock().len() < 3_000_000);
        answers.extend(rig.answers(&peer));
    }
    let expected: Vec<_> = (3..104).map(|xid| (xid, OK)).collect();
    assert_eq!(answers, expected);
}

#[test]
fn partial_sends_keep_responses_intact_and_ordered() {
    let rig = Rig::new();
    let peer = Wire::default();
    let room = Narrow::default();
    let wire = peer.clone();
    struct Both(Narrow, Wire);
    impl Sink for Both {
        fn try_send(&self, bytes: &[u8], last: bool) -> io::Result<usize> {
            let taken = self.0.try_send(bytes, last)?;
            self.1.try_send(&bytes[..taken], last)
        }

        fn end(&self) {}
    }
    let remote = "127.0.0.1:1000".parse().unwrap();
    let sink = Box::new(Both(room.clone(), wire));
    let client = rig
        .pipeline
        .connections()
        .add(remote, Vec::new(), sink, Arc::default());
    rig.pipeline.receive_unpaced(&client, &connect());
    rig.disk();
    let peer = Peer { client, wire: peer };
    for xid in 1..20 {
        rig.send(&peer, &get(xid, "/none"));
        room.makes_room(7);
        peer.client.flush_rest();
    }
    room.makes_room(usize::MAX);
    assert!(peer.client.flush_rest());
    let welcome = 4 + 37;
    peer.wire.0.lock().drain(..welcome);
    let expected: Vec<_> = (1..20).map(|xid| (xid, NO_NODE)).collect();
    assert_eq!(rig.answers(&peer), expected);
}

#[test]
fn only_connection_task_retries_full_socket() {
    let (rig, client, socket) = slow();
    rig.pipeline.receive_unpaced(&client, &get(1, "/big"));
    client.flush();
    let wakes = Arc::new(Wakes::default());
    assert_eq!(
        client.next(&wakes.clone().into(), false),
        Next::AwaitWritable
    );
    for _ in 0..3 {
        client.flush();
    }
    assert_eq!(wakes.0.load(Ordering::Relaxed), 0);
    socket.makes_room(usize::MAX);
    assert!(client.flush_rest());
    assert_eq!(client.next(Waker::noop(), false), Next::Read);
}

#[test]
fn stalled_client_times_out_after_session_close() {
    let (rig, client, socket) = slow();
    let last = [get(1, "/big"), close(2)].concat();
    let received = rig.pipeline.receive_unpaced(&client, &last);
    assert_eq!(received.consumed, last.len());
    rig.disk();
    assert_eq!(client.next(Waker::noop(), false), Next::AwaitWritable);
    let now = Instant::now();
    assert!(!client.is_idle_too_long(now, PATIENCE));
    assert!(!client.is_idle_too_long(now + PATIENCE / 2, PATIENCE));
    // The client is slow, but making progress.
    socket.makes_room(1000);
    client.flush_rest();
    assert!(!client.is_idle_too_long(now + PATIENCE, PATIENCE));
    assert!(!client.is_idle_too_long(now + PATIENCE * 3 / 2, PATIENCE));
    assert!(client.is_idle_too_long(now + PATIENCE * 2, PATIENCE));
}

#[test]
fn waiting_for_slow_disk_does_not_expire_session() {
    let (rig, client, socket) = slow();
    let session = client.session().unwrap();
    let burst = [create(1, "/a", 0), get(2, "/big"), get(3, "/big")].concat();
    rig.pipeline.receive_unpaced(&client, &burst);
    assert_eq!(client.next(Waker::noop(), true), Next::Pause);
    let long = rig.pipeline.now() + millis(100_000);
    rig.pipeline.session_tracker().check_sessions(long);
    assert!(!session.is_closing());
    rig.disk();
    socket.makes_room(usize::MAX);
    client.flush_rest();
    assert_eq!(client.next(Waker::noop(), false), Next::Read);
    rig.pipeline
        .session_tracker()
        .check_sessions(long + millis(100_000));
    assert!(session.is_closing());
}

#[test]
fn idle_timeout_applies_only_without_session() {
    let (rig, client, _) = slow();
    rig.pipeline.receive_unpaced(&client, &get(1, "/big"));
    client.flush();
    let now = Instant::now();
    assert!(!client.is_idle_too_long(now, PATIENCE));
    assert!(!client.is_idle_too_long(now + 100 * PATIENCE, PATIENCE));
    let silent = rig.peer().client;
    assert!(!silent.is_idle_too_long(now, PATIENCE));
    assert!(silent.is_idle_too_long(now + PATIENCE, PATIENCE));
}

#[test]
fn reading_large_response_keeps_session_alive() {
    let (rig, client, socket) = slow();
    rig.pipeline.receive_unpaced(&client, &get(1, "/big"));
    client.flush();
    let session = client.session().unwrap();
    let is_heard = || {
        let long_ago = rig.pipeline.now() - millis(100_000);
        rig.pipeline.sessions().shorten(&session, long_ago);
        rig.pipeline.session_tracker().check_connections(PATIENCE);
        session.expires_at() > rig.pipeline.now()
    };
    is_heard();
    assert!(!is_heard(), "nothing moves");
    socket.makes_room(1000);
    client.flush_rest();
    assert!(is_heard());
    assert!(!is_heard());
    socket.makes_room(usize::MAX);
    assert!(client.flush_rest());
    assert!(!is_heard(), "now it can speak for itself");
}

#[test]
fn busy_io_thread_does_not_expire_session() {
    let rig = Rig::new();
    let client = rig.connected().client;
    let session = client.session().unwrap();
    let watermark = &client.outbox().watermark;
    let listens = |at| {
        watermark.ask(at);
        watermark.mark_polled();
    };
    let began = rig.pipeline.now();
    listens(began);
    let later = began + millis(10_000);
    rig.pipeline.session_tracker().check_sessions(later);
    assert!(!session.is_closing());
    rig.pipeline
        .session_tracker()
        .touch_if_unread(&client, later);
    assert!(session.expires_at() > later, "its leader is told so");

    // The thread is still busy, but has polled since, and nothing had arrived.
    listens(later);
    let last = later + millis(10_000);
    rig.pipeline
        .session_tracker()
        .touch_if_unread(&client, last);
    assert!(session.expires_at() < last);
    rig.pipeline.session_tracker().check_sessions(last);
    assert!(session.is_closing());
}

#[test]
fn large_read_waits_until_others_have_received_their_responses() {
    let (rig, clients) = crowd(3);
    clients[..2]
        .iter()
        .for_each(|(client, _)| ask(&rig, client));
    let late = &clients[2].0;
    let wakes = Arc::new(Wakes::default());
    let reads = [get(1, "/"), get(2, "/big")];
    let received = rig.pipeline.receive_unpaced(late, &reads.concat());
    assert_eq!(received.consumed, reads[0].len());
    assert_eq!(received.blocked, Some(Blocked::OutputMemory));
    clients[2].1.makes_room(usize::MAX);
    late.flush_rest();
    assert_eq!(late.next(&wakes.clone().into(), true), Next::Pause);
    assert!(late.is_kept_waiting());

    clients[0].1.makes_room(usize::MAX);
    assert!(clients[0].0.flush_rest());
    assert_eq!(wakes.0.load(Ordering::Relaxed), 1);
    assert_eq!(late.next(Waker::noop(), true), Next::Read);
    assert_eq!(rig.pipeline.receive_unpaced(late, &reads[1]).blocked, None);
}

#[test]
fn pipelined_reads_are_slowed_down_before_anybody_is_evicted() {
    let (rig, clients) = crowd(10);
    let reads = copied_reads(&rig).repeat(5);
    for (client, _) in &clients {
        assert!(rig.pipeline.receive_unpaced(client, &reads).consumed > 0);
        client.flush();
    }
    assert!(clients.iter().all(|(client, _)| client.state().is_open()));
    assert!(kept_bytes(&clients) < 2_500_000);
}

/// Sends requests as the connection's task would. Returns the number of responses per group of
/// transactions.
fn in_rounds(rig: &Rig, peer: &Peer, mut rest: &[u8]) -> Vec<usize> {
    let mut rounds = Vec::new();
    while !rest.is_empty() {
        let received = rig.pipeline.receive_unpaced(&peer.client, rest);
        rest = &rest[received.consumed..];
        if received.blocked.is_some() || rest.is_empty() {
            rig.disk();
            rounds.push(rig.answers(peer).len());
        }
    }
    rounds
}

#[test]
fn queued_reads_are_charged_for_growth_by_earlier_writes() {
    let rig = Rig::new();
    let peer = rig.connected();
    let reads = get(3, "/a").repeat(80);
    let burst = [create(1, "/a", 0), set(2, "/a", 1_000_000), reads].concat();
    assert_eq!(in_rounds(&rig, &peer, &burst).iter().sum::<usize>(), 82);

    let sequential = create(4, format!("/a/{}", "x".repeat(2000)).leak(), 2);
    let lists = request(5, OpCode::GET_CHILDREN, &("/a", false)).repeat(400);
    let burst = [sequential.repeat(100), lists].concat();
    assert_eq!(in_rounds(&rig, &peer, &burst).iter().sum::<usize>(), 500);

    // Completed writes are no longer charged.
    let burst = [delete(6, "/none"), get(7, "/").repeat(100)].concat();
    assert_eq!(in_rounds(&rig, &peer, &burst), [101]);
}

#[test]
fn expensive_read_behind_a_write_is_served_by_its_own_task() {
    let rig = Rig::new();
    let peer = rig.connected();
    let reads = [request(2, OpCode::GET_EPHEMERALS, &"/"), get(3, "/a")].concat();
    rig.send(&peer, &create(1, "/a", 0));
    assert_eq!(
        rig.pipeline.receive_unpaced(&peer.client, &reads).consumed,
        0
    );
    let wakes = Arc::new(Wakes::default());
    assert_eq!(peer.client.next(&wakes.clone().into(), true), Next::Pause);
    assert!(peer.client.is_kept_waiting());
    rig.disk();
    assert_eq!(wakes.0.load(Ordering::Relaxed), 1);
    assert_eq!(peer.client.next(Waker::noop(), true), Next::Read);
    rig.send(&peer, &reads);
    assert_eq!(rig.answers(&peer), [(1, OK), (2, OK), (3, OK)]);
}

#[test]
fn few_reads_with_long_acl_are_queued_behind_a_write() {
    let rig = Rig::new();
    let writer = rig.connected();
    let early = rig.connected();
    let long = format!("user:{}", "x".repeat(500_000));
    let acl = ("/a", vec![(31, "digest", &*long)], -1);
    rig.send(&writer, &create(1, "/a", 0));
    rig.send(&writer, &request(2, OpCode::SET_ACL, &acl));
    let reads = request(2, OpCode::EXISTS, &("/a", false)).repeat(3000);
    let burst = [delete(1, "/none"), reads].concat();
    rig.send(&early, &burst);
    rig.disk();
    assert!(!early.client.state().is_open());

    let rounds = in_rounds(&rig, &rig.connected(), &burst);
    assert!(rounds[0] < 50, "{rounds:?}");
    assert_eq!(rounds.iter().sum::<usize>(), 3001);
}

#[test]
fn chatty_client_does_not_monopolise_flushing_thread() {
    /// A sink that receives a new request during each send.
    #[derive(Clone)]
    struct Asking(Arc<Pipeline>, Arc<Mutex<Vec<Arc<Client>>>>);
    impl Sink for Asking {
        fn try_send(&self, bytes: &[u8], _last: bool) -> io::Result<usize> {
            let next = self.1.lock().pop();
            if let Some(client) = next {
                self.0.receive_unpaced(&client, &ping());
            }
            Ok(bytes.len())
        }

        fn end(&self) {}
    }
    let rig = Rig::new();
    let socket = Asking(rig.pipeline.clone(), Arc::default());
    let remote = "127.0.0.1:1000".parse().unwrap();
    let sink = Box::new(socket.clone());
    let connections = &rig.pipeline.connections();
    let client = connections.add(remote, Vec::new(), sink, Arc::default());
    *socket.1.lock() = vec![client.clone(); 100];
    rig.pipeline.receive_unpaced(&client, &connect());
    let wakes = Arc::new(Wakes::default());
    client.next(&wakes.clone().into(), false);
    rig.disk();
    assert!(socket.1.lock().len() > 90);
    assert_eq!(wakes.0.load(Ordering::Relaxed), 1);
    while client.next(Waker::noop(), false) == Next::SendOn {
        client.flush();
    }
    assert!(socket.1.lock().is_empty());
    rig.pipeline.disconnect(&client);
}

#[test]
fn queued_reads_of_growing_znode_are_bounded() {
    let rig = Rig::new();
    let writer = rig.connected();
    let readers = [(); 8].map(|()| rig.connected());
    let burst = |reads| [delete(1, "/none"), get(2, "/a").repeat(reads)].concat();
    rig.send(&writer, &create(1, "/a", 0));
    rig.send(&writer, &set(2, "/a", 1_000_000));
    for reader in &readers {
        rig.send(reader, &burst(30));
    }
    rig.send(&writer, &burst(2));
    rig.disk();
    assert_eq!(rig.answers(&readers[0]).len(), 31);
    assert!(!readers[7].client.state().is_open());
    assert_eq!(rig.answers(&writer).len(), 5);
}

#[test]
fn heavy_readers_are_limited() {
    let rig = Rig::new();
    let peers = [(); 40].map(|()| rig.connected());
    rig.send(&peers[0], &set(1, "/", 200_000));
    rig.disk();
    let waits = |peer: &&Peer| {
        rig.send(peer, &[delete(2, "/none"), get(3, "/none")].concat());
        rig.pipeline
            .receive_unpaced(&peer.client, &get(4, "/"))
            .consumed
            > 0
    };
    // Each borrows a megabyte, and the writes need a little of the sixteen.
    assert_eq!(peers.iter().filter(waits).count(), 15);
    rig.disk();
    rig.send(&peers[39], &get(4, "/"));
    assert_eq!(
        rig.answers(&peers[39]),
        [(2, NO_NODE), (3, NO_NODE), (4, OK)]
    );
    assert!(waits(&&peers[39]));
}

#[test]
fn queued_reads_of_growing_child_list_are_bounded() {
    let rig = Rig::new();
    let writer = rig.connected();
    let modest = rig.connected();
    let readers = [(); 40].map(|()| rig.connected());
    let child = create(1, format!("/{}", "x".repeat(1_000_000)).leak(), 2);
    rig.send(&writer, &[child.repeat(4), set(2, "/", 1_000_000)].concat());
    let list = request(2, OpCode::GET_CHILDREN, &("/", false));
    for reader in &readers {
        rig.send(reader, &[&delete(1, "/none")[..], &list].concat());
    }
    rig.send(&modest, &[delete(1, "/none"), get(2, "/")].concat());
    rig.disk();
    assert_eq!(rig.answers(&readers[0]), [(1, NO_NODE), (2, OK)]);
    assert!(!readers[39].client.state().is_open());
    assert_eq!(rig.answers(&modest), [(1, NO_NODE), (2, OK)]);
}

#[test]
fn short_multi_reads_do_not_hold_up_the_writes_behind_them() {
    let behind_write = |parts| {
        let mut read = Vec::new();
        put(&mut read, &(2, OpCode::MULTI_READ));
        for _ in 0..parts {
            put(
                &mut read,
                &(MultiHeader::success(OpCode::GET_DATA), "/", false),
            );
        }
        put(&mut read, &MultiHeader::END);
        [delete(1, "/none"), framed(|out| out.extend(read))].concat()
    };
    let rig = Rig::new();
    let [peer, writer, late] = [(); 3].map(|()| rig.connected());
    assert_eq!(in_rounds(&rig, &peer, &behind_write(3).repeat(20)), [40]);
    assert_eq!(in_rounds(&rig, &peer, &behind_write(500)), [1, 1]);

    // MultiReads are charged by the size of their znodes, both when queued and when served.
    rig.send(&writer, &set(1, "/", 1_000_000));
    rig.send(&writer, &behind_write(100));
    rig.send(&late, &behind_write(100));
    rig.disk();
    assert!(!late.client.state().is_open());
    assert_eq!(in_rounds(&rig, &peer, &behind_write(3)), [1, 1]);
}

#[test]
fn queued_reads_are_charged_for_identity_checks() {
    let rig = Rig::new();
    let peer = rig.connected();
    let acl = ("/", vec![(31, "digest", "other:hash")], -1);
    let burst = [request(1, OpCode::SET_ACL, &acl), get(2, "/").repeat(500)].concat();
    assert_eq!(in_rounds(&rig, &peer, &burst), [501]);
    for user in 0..200 {
        let packet = (0, "digest", user.to_string());
        rig.send(&peer, &request(-4, OpCode::AUTH, &packet));
    }
    rig.answers(&peer);
    let rounds = in_rounds(&rig, &peer, &burst);
    assert!(rounds[0] < 400, "{rounds:?}");
    assert_eq!(rounds.iter().sum::<usize>(), 501);
}

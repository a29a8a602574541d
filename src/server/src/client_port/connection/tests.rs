//! Tests of the connection task, with real sockets.

#![allow(clippy::unwrap_used)]

use std::assert_matches;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::net::UnixStream;

use base::memory::{Account, MemoryBudget};
use base::time::millis;
use connection::flow::Blocked;
use context::Settings;
use datatree::tree::watch::Modes;
use net::fair_semaphore::FairSemaphore;
use pipeline::testing::{Rig, connect, create, get, ping, request, settings};
use proto::client::{ExistsRequest, MultiHeader, SetDataRequest};
use proto::{Buffer, OpCode, Text};

use super::*;

/// Four-letter commands that respond with the id of the thread that runs them.
struct ThreadWords;

impl FourLetterHandler for ThreadWords {
    fn detect(&self, first: &[u8]) -> Detection {
        Command::decode(first).map_or(Detection::NoCommand, Detection::Command)
    }

    fn pool(&self, command: Command) -> Option<Arc<FairSemaphore>> {
        (command == Command::Dump).then(|| Arc::new(FairSemaphore::new(1, 0)))
    }

    fn respond(&self, _: Command, _: &[u8], _: SocketAddr) -> String {
        this_thread()
    }
}

fn this_thread() -> String {
    format!("{:?}", std::thread::current().id())
}

/// Returns the client end of a connection and the future that serves it. The server's send buffer
/// is small.
fn served(rig: &Rig, outbox: Arc<Outbox>) -> (TcpStream, impl Future<Output = ()> + Send + use<>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let other = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
    let (accepted, remote) = listener.accept().unwrap();
    let raw = socket2::Socket::from(accepted);
    raw.set_nonblocking(true).unwrap();
    raw.set_send_buffer_size(4096).unwrap();
    let pipeline = rig.pipeline.clone();
    let serve = async move {
        let socket = Socket::new(raw).unwrap();
        let commands = Arc::new(ThreadWords);
        serve(socket, remote, Vec::new(), outbox, pipeline, commands).await;
    };
    (other, serve)
}

/// Returns a socket with `input` ready to read, and the remote end.
fn socket_with(input: &[u8]) -> (Socket, UnixStream) {
    let (near, mut far) = UnixStream::pair().unwrap();
    near.set_nonblocking(true).unwrap();
    far.write_all(input).unwrap();
    (Socket::new(near.into()).unwrap(), far)
}

/// Serves a new connection that sends a four-letter command. Returns the client end.
fn says(
    rig: &Rig,
    remote: SocketAddr,
    word: &[u8],
    commands: Arc<dyn FourLetterHandler>,
) -> UnixStream {
    let (socket, far) = socket_with(word);
    let outbox = Arc::default();
    let pipeline = rig.pipeline.clone();
    tokio::spawn(serve(
        socket,
        remote,
        Vec::new(),
        outbox,
        pipeline,
        commands,
    ));
    far
}

async fn until(done: impl Fn() -> bool) {
    while !done() {
        tokio::task::yield_now().await;
    }
}

/// Serves a new connection and establishes a session.
async fn established(rig: &Rig) -> (TcpStream, Arc<Client>, tokio::task::JoinHandle<()>) {
    established_at(rig, Arc::default()).await
}

/// Connections that share an outbox count as being on the same thread.
async fn established_at(
    rig: &Rig,
    outbox: Arc<Outbox>,
) -> (TcpStream, Arc<Client>, tokio::task::JoinHandle<()>) {
    let (mut other, serve) = served(rig, outbox);
    let own = other.local_addr().unwrap();
    let serving = tokio::spawn(serve);
    other.write_all(&connect()).unwrap();
    until(|| rig.disk() > 0).await;
    let mut clients = rig.pipeline.connections().all().into_iter();
    let client = clients.find(|client| client.remote == own).unwrap();
    until(|| client.phase() == Phase::Established).await;
    (other, client, serving)
}

/// Sends two pieces of input, and after each waits until the session is touched.
async fn is_heard(rig: &Rig, client: &Client, other: &mut TcpStream, says: [&[u8]; 2]) {
    let session = client.session().unwrap();
    let sessions = &rig.pipeline.context().sessions;
    let now = rig.pipeline.context().now();
    for some in says {
        sessions.shorten(&session, now - millis(100_000));
        let before = session.expires_at();
        other.write_all(some).unwrap();
        until(|| session.expires_at() > before).await;
    }
}

#[tokio::test]
async fn pipelining_client_yields_to_other_connections() {
    let rig = Rig::new();
    let (mut other, client, serving) = established(&rig).await;
    // Large requests with small responses, which this client does not read.
    let long = ExistsRequest {
        path: Text::from(format!("/{}", "x".repeat(4000))),
        watch: false,
    };
    let long = request(1, OpCode::EXISTS, &long);
    let length = long.len();
    let requests = 1000;
    let asking = std::thread::spawn(move || {
        other.write_all(&long.repeat(requests)).unwrap();
        other
    });
    let handled = || client.stats.received.load(Ordering::Relaxed) as usize;
    let first = handled();
    while handled() < first + requests {
        let before = handled();
        tokio::task::yield_now().await;
        let at_once = (handled() - before) * length;
        assert!(
            at_once < 2 * STEPS_PER_POLL * READ_BYTES,
            "{at_once} bytes at once"
        );
    }
    asking.join().unwrap();
    serving.abort();
}

#[tokio::test]
async fn fast_reader_of_large_responses_yields_to_other_connections() {
    let rig = Rig::new();
    // This client's responses bypass the socket, so there is no backpressure.
    let peer = rig.connected();
    let long = ("/", Buffer::from(vec![7; 600_000]), -1);
    rig.send(&peer, &request(1, OpCode::SET_DATA, &long));
    rig.disk();
    let (socket, _far) = socket_with(b"");
    let client = peer.client.clone();
    let pipeline = rig.pipeline.clone();
    let mut connection = Connection::new(socket, client, pipeline, Arc::new(ThreadWords));
    connection.receive_buffer = get(2, "/").repeat(20);
    let polled = poll_fn(|cx| Poll::Ready(connection.poll(cx))).await;
    assert!(polled.is_pending());
    assert_eq!(connection.receive_buffer, get(2, "/").repeat(18));
}

#[tokio::test]
async fn sockets_are_read_between_the_long_requests_of_many_connections() {
    let rig = Rig::new();
    let outbox = Arc::<Outbox>::default();
    let maker = rig.connected();
    for node in 0..1000 {
        let anyone = vec![(31, "world", "anyone")];
        let record = (format!("/{node}"), "", anyone, 0);
        rig.send(&maker, &request(1, OpCode::CREATE, &record));
        rig.disk();
    }
    // On any machine, this request takes far longer than a connection may hold the tree lock.
    let mut long = request(1, OpCode::MULTI_READ, &());
    for _ in 0..500 {
        let part = (MultiHeader::request(OpCode::LIST_RECURSIVE), "/", -1);
        datatree::ops::put(&mut long, &part);
    }
    datatree::ops::put(&mut long, &MultiHeader::END);
    let length = long.len() as u32 - 4;
    long[..4].copy_from_slice(&length.to_be_bytes());
    let mut all = Vec::new();
    for _ in 0..5 {
        all.push(established_at(&rig, outbox.clone()).await);
    }
    let mut clients = Vec::new();
    for (other, client, _) in &mut all {
        client.is_extended.store(true, Ordering::Relaxed);
        other.write_all(&long).unwrap();
        clients.push(client.clone());
    }
    let received = |client: &Arc<Client>| client.stats.received.load(Ordering::Relaxed);
    let handled = || clients.iter().map(received).sum::<u64>();
    let first = handled();
    while handled() < first + 5 {
        let before = handled();
        tokio::task::yield_now().await;
        let at_once = handled() - before;
        assert!(at_once <= 2, "{at_once} at once");
    }
}

/// A request that counts as slow.
fn slow_request(xid: i32) -> Vec<u8> {
    request(xid, OpCode::GET_ALL_CHILDREN_NUMBER, &"/")
}

fn received(client: &Client) -> u64 {
    client.stats.received.load(Ordering::Relaxed)
}

fn add_watches(rig: &Rig, client: &Arc<Client>, count: usize) {
    for number in 0..count {
        let watch = request(1, OpCode::ADD_WATCH, &(format!("/{number}").as_str(), 1));
        rig.pipeline
            .receive(client, &watch, &mut Default::default());
    }
    assert_eq!(rig.pipeline.connections().watch_count(), count);
}

#[tokio::test]
async fn closed_connection_leaves_only_its_watches_waiting() {
    let rig = Rig::new();
    let (mut other, client, serving) = established(&rig).await;
    add_watches(&rig, &client, FEW_WATCHES + 1);
    let admission = &rig.pipeline.connections().limits.admission;
    let large_write = admission.join(0);
    let slow_work = client.outbox().scheduler.join();
    let long = ("/", Buffer::from(vec![7; 17_000]), -1);
    other
        .write_all(&request(2, OpCode::SET_DATA, &long))
        .unwrap();
    until(|| client.is_kept_waiting()).await;
    client.close();
    settle().await;
    drop(large_write);
    assert!(!admission.is_contended());

    // The slot goes with the task, and the socket with the client.
    assert!(serving.is_finished());
    assert!(Arc::into_inner(client).is_some());
    let connections = rig.pipeline.connections();
    assert_eq!(connections.count(), 0);
    assert_eq!(connections.watchers_of("/0", Modes::ANY), []);

    assert_eq!(connections.watch_count(), FEW_WATCHES + 1);
    drop(slow_work);
    until(|| connections.watch_count() == 0).await;
}

#[tokio::test]
async fn watches_do_not_wait_for_their_removal_if_they_are_few_or_memory_is_short() {
    for (count, is_short) in [(FEW_WATCHES, false), (FEW_WATCHES + 1, true)] {
        let account = Account::with_limit(16 << 20);
        let rig = Rig::of(Settings {
            memory: MemoryBudget {
                watches: account.clone(),
                ..MemoryBudget::unlimited()
            },
            ..settings()
        });
        let (_other, client, _) = established(&rig).await;
        add_watches(&rig, &client, count);

        let _other_watches = is_short.then(|| account.reserve(8 << 20));
        let _slow_work = client.outbox().scheduler.join();
        client.kill();
        settle().await;
        assert_eq!(rig.pipeline.connections().watch_count(), 0);
    }
}

/// Runs all tasks until they block on a socket or a timer.
async fn settle() {
    for _ in 0..100 {
        tokio::task::yield_now().await;
    }
}

#[tokio::test]
async fn request_passes_admission_then_scheduler_then_throttle_and_blocks_no_earlier_queue() {
    let rig = Rig::throttled(1);
    let (mut other, client, _) = established(&rig).await;
    let limits = &rig.pipeline.connections().limits;
    let scheduler = &client.outbox().scheduler;
    let large_write = limits.admission.join(0);
    let slow_work = scheduler.join();
    let throttle_permit = limits.throttle.as_ref().unwrap().try_enter().unwrap();
    let mut multi = request(1, OpCode::MULTI, &());
    for _ in 0..100 {
        datatree::ops::put(&mut multi, &(MultiHeader::request(OpCode::CHECK), "/", -1));
    }
    datatree::ops::put(&mut multi, &MultiHeader::END);
    let length = multi.len() as u32 - 4;
    multi[..4].copy_from_slice(&length.to_be_bytes());
    other.write_all(&multi).unwrap();
    until(|| matches!(client.blocked(), Some(Blocked::Admission { .. }))).await;

    drop(large_write);
    until(|| client.blocked() == Some(Blocked::Cpu)).await;
    assert!(!limits.admission.is_contended());
    assert_ne!(limits.admission.bytes(), 0, "the bytes are reserved");

    drop(slow_work);
    until(|| client.blocked() == Some(Blocked::Throttle)).await;
    settle().await;
    let next = scheduler.join();
    assert!(next.poll(std::task::Waker::noop()).is_ready());

    // The request has passed both queues, and is not queued again.
    let _next_large_write = limits.admission.join(0);
    drop(throttle_permit);
    until(|| rig.disk() == 1).await;
    assert_eq!(limits.admission.bytes(), 0);
}

#[tokio::test]
async fn cheap_requests_overtake_the_scheduler_queue() {
    let rig = Rig::new();
    let (mut other, client, _) = established(&rig).await;
    let slow_work = client.outbox().scheduler.join();
    let before = received(&client);
    other
        .write_all(&[ping(), get(1, "/"), slow_request(2)].concat())
        .unwrap();
    until(|| client.blocked() == Some(Blocked::Cpu)).await;
    assert_eq!(received(&client), before + 2);
    drop(slow_work);
    until(|| received(&client) == before + 3).await;
}

/// This happens when a session has moved. The client may take seconds to close.
#[tokio::test]
async fn closing_connection_releases_throttle_permit() {
    let rig = Rig::throttled(1);
    let (mut other, client, _) = established(&rig).await;
    let throttle = rig.pipeline.connections().limits.throttle.as_ref().unwrap();
    let permit = throttle.try_enter().unwrap();
    other.write_all(&get(1, "/")).unwrap();
    let waits = &rig
        .pipeline
        .context()
        .stats
        .metrics
        .request_throttle_wait_count;
    until(|| waits.get() > 0).await;
    client.finish_with(Vec::new());
    client.wake();
    settle().await;
    drop(permit);
    assert!(throttle.try_enter().is_some());
}

/// The socket fills up during the wait, as in a burst of watch events.
#[tokio::test]
async fn backpressured_connection_stays_queued_without_blocking_the_queue() {
    let rig = Rig::new();
    let (mut other, client, _) = established(&rig).await;
    let scheduler = &client.outbox().scheduler;
    let path = &*format!("/{}", "x".repeat(900_000)).leak();
    rig.pipeline.receive(
        &client,
        &request(1, OpCode::ADD_WATCH, &(path, 0)),
        &mut Default::default(),
    );
    let slow_work = scheduler.join();
    let before = received(&client);
    other.write_all(&slow_request(2)).unwrap();
    until(|| client.is_kept_waiting()).await;
    let writer = rig.connected();
    rig.send(&writer, &create(1, path, 0));
    rig.send(&writer, &request(2, OpCode::SET_DATA, &(path, "", -1)));
    rig.disk();
    settle().await;
    assert_eq!(client.blocked(), Some(Blocked::Cpu));
    let next = scheduler.join();
    drop(slow_work);
    settle().await;
    assert_eq!(client.blocked(), Some(Blocked::Output));
    assert!(!client.is_kept_waiting() && received(&client) == before);
    assert!(next.poll(std::task::Waker::noop()).is_ready());
}

#[tokio::test]
async fn slow_four_letter_command_runs_off_the_io_thread() {
    for (word, is_answered_here) in [(b"ruok", true), (b"dump", false)] {
        let (mut other, serve) = served(&Rig::new(), Arc::default());
        other.write_all(word).unwrap();
        let reader = tokio::task::spawn_blocking(move || {
            let mut answer = String::new();
            other.read_to_string(&mut answer).unwrap();
            answer
        });
        serve.await;
        let answer = reader.await.unwrap();
        assert!(answer.starts_with("ThreadId"), "{answer}");
        assert_eq!(answer == this_thread(), is_answered_here);
    }
}

/// Four-letter commands with responses larger than the socket buffer.
struct LongWords;

impl FourLetterHandler for LongWords {
    fn detect(&self, _: &[u8]) -> Detection {
        Detection::Command(Command::Dump)
    }

    fn pool(&self, _: Command) -> Option<Arc<FairSemaphore>> {
        None
    }

    fn respond(&self, _: Command, _: &[u8], _: SocketAddr) -> String {
        "x".repeat(10 << 20)
    }
}

#[tokio::test]
async fn unsent_four_letter_responses_are_bounded_without_sessions() {
    let rig = Rig::of(Settings {
        memory: MemoryBudget {
            output: Account::with_limit(25 << 20),
            ..MemoryBudget::unlimited()
        },
        ..settings()
    });
    let mut others = Vec::new();
    for pending_command in 1..=10 {
        let remote = SocketAddr::from(([10, 0, 0, 1], pending_command));
        others.push(says(&rig, remote, b"dump", Arc::new(LongWords)));
        let sent = || rig.pipeline.context().stats.sent.get();
        until(|| sent() == u64::from(pending_command)).await;
        settle().await;
    }
    assert_eq!(rig.pipeline.connections().count(), 3);
}

/// Four-letter commands that record each requester's address.
struct NotedWords(Arc<FairSemaphore>, base::locks::Mutex<Vec<SocketAddr>>);

impl FourLetterHandler for NotedWords {
    fn detect(&self, _: &[u8]) -> Detection {
        Detection::Command(Command::Dump)
    }

    fn pool(&self, _: Command) -> Option<Arc<FairSemaphore>> {
        Some(self.0.clone())
    }

    fn respond(&self, _: Command, _: &[u8], remote: SocketAddr) -> String {
        self.1.lock().push(remote);
        String::new()
    }
}

#[tokio::test]
async fn queued_four_letter_commands_alternate_between_addresses() {
    let rig = Rig::new();
    let commands = Arc::new(NotedWords(
        Arc::new(FairSemaphore::new(1, 0)),
        Default::default(),
    ));
    let [many, one] = [1, 2].map(|n| SocketAddr::from(([10, 0, 0, n], 1)));
    let taken = commands.0.take(many.ip());
    let mut others = Vec::new();
    for remote in [many, many, many, one] {
        others.push(says(&rig, remote, b"dump", commands.clone()));
        settle().await;
    }
    drop(taken);
    until(|| commands.1.lock().len() == others.len()).await;
    assert_eq!(*commands.1.lock(), [many, one, many, many]);
}

#[tokio::test]
async fn partial_request_touches_the_session() {
    let rig = Rig::new();
    let (mut other, client, serving) = established(&rig).await;
    let long = vec![0; 10_000];
    let begin = (1_000_000_u32).to_be_bytes();
    let rest = &long[..];
    is_heard(&rig, &client, &mut other, [&begin, rest]).await;
    serving.abort();
}

#[tokio::test]
async fn pings_touch_the_session_during_a_large_response() {
    let rig = Rig::new();
    let long = SetDataRequest {
        path: Text::from("/"),
        data: Buffer::from(vec![7; 1_000_000]),
        version: -1,
    };
    rig.send(&rig.connected(), &request(1, OpCode::SET_DATA, &long));
    rig.disk();
    let (mut other, client, serving) = established(&rig).await;
    // More than the socket buffers of both ends hold.
    let reads: Vec<u8> = (2..22).flat_map(|xid| get(xid, "/")).collect();
    other.write_all(&reads).unwrap();
    is_heard(&rig, &client, &mut other, [&ping(), &ping()]).await;
    let reader = tokio::task::spawn_blocking(move || {
        let mut answers = vec![0; 20 * 1_000_000];
        other.read_exact(&mut answers).unwrap();
    });
    reader.await.unwrap();
    serving.abort();
}

#[tokio::test]
async fn small_writes_bypass_queued_large_writes() {
    let write = |bytes| {
        let record = SetDataRequest {
            path: Text::from("/"),
            data: Buffer::from(vec![7; bytes]),
            version: -1,
        };
        request(1, OpCode::SET_DATA, &record)
    };
    let rig = Rig::new();
    let flooding = rig.connected();
    let mut writers = Vec::new();
    for _ in 0..3 {
        writers.push(established(&rig).await);
    }
    let (mut short, ..) = established(&rig).await;
    while !rig.pipeline.connections().limits.admission.is_full() {
        rig.send(&flooding, &write(1_000_000));
    }
    let before = rig.pipeline.connections().limits.admission.requests();
    for (other, client, _) in &mut writers {
        other.write_all(&write(17_000)).unwrap();
        // Being queued keeps the session alive.
        until(|| client.is_kept_waiting()).await;
        assert_eq!(
            rig.pipeline.connections().limits.admission.requests(),
            before
        );
    }
    short.write_all(&write(100)).unwrap();
    until(|| rig.pipeline.connections().limits.admission.requests() > before).await;
    // The head of the queue disconnects.
    writers[0].1.close();
    assert_eq!(rig.disk(), before + 1);
    let late = rig
        .pipeline
        .receive(&flooding.client, &write(17_000), &mut Default::default());
    assert_matches!(late.blocked, Some(Blocked::Admission { .. }));
    until(|| rig.pipeline.connections().limits.admission.requests() == 2).await;
    assert!(!writers[2].1.is_kept_waiting());
}

//! A client's connection: one task that reads what the socket has, handles all complete frames, and writes once. There
//! is no channel and no second task. A read allocates nothing, and an idle connection has no buffer.

use std::cell::RefCell;
use std::future::{Future, poll_fn};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, ready};
use std::time::Instant;

use tokio::task::JoinHandle;
use tokio::time::Sleep;

use super::socket::Socket;
use super::{Heard, Held, Words};
use crate::auth::Id;
use crate::mistake::{Mistake, makes};
use crate::pipeline::Pipeline;
use crate::pipeline::serving::admission::{Place, RequestThrottle, Waited};
use crate::pipeline::serving::client::{Client, Next, Phase};
use crate::pipeline::serving::line::{AwaitedTurn, InLine, Turn};
use crate::pipeline::serving::outbox::Outbox;

/// The most that one read takes from a socket.
const READ_BYTES: usize = 64 << 10;
/// A connection with this many unhandled bytes is not read any more.
const UNREAD_BYTES_MAX: usize = 64 << 10;
/// After handling this many bytes of requests from one client, the thread serves its other connections first.
const TURN_BYTES: usize = 128 << 10;

thread_local! {
    static SCRATCH: RefCell<Box<[u8]>> = RefCell::new(vec![0; READ_BYTES].into_boxed_slice());
}

struct Connection {
    socket: Socket,
    client: Arc<Client>,
    pipeline: Arc<Pipeline>,
    words: Arc<dyn Words>,
    /// Bytes that were read and not handled: the beginning of a frame, or frames after a handshake.
    unread: Vec<u8>,
    /// `unread` is handled when it has at least this many bytes.
    wanted: usize,
    /// The frames in `unread` wait until fewer requests are in process.
    stall: Option<Stall>,
    /// The first frame in `unread` is a long write in the line, or may take long and is in the line of this thread.
    line: Option<Box<Standing>>,
    /// The answer to a word that another thread makes.
    asked: Option<JoinHandle<Option<(String, Held)>>>,
    /// The place of a long answer, held until that is sent.
    long_answer: Held,
    /// Bytes of its requests that were handled since the other connections of this thread had their turn.
    handled: usize,
    /// The last requests of this client were many or took long. The thread serves its other connections first.
    had_its_turn: bool,
}

/// A connection is in one line at a time. Otherwise all of one line would wait for the whole other line, each in turn.
enum Standing {
    /// With what the connection has when its turn comes.
    Waits(InLine, AwaitedTurn),
    First(InLine, #[expect(dead_code)] Turn),
    /// It had its turn in the line of its thread, and waits for the throttle. The line goes on meanwhile.
    Through,
}

/// The wait of a connection for a place among the requests in process.
struct Stall {
    waited: Waited,
    throttle: Arc<RequestThrottle>,
    /// Set while the connection waits for nothing else.
    turn: Option<Pin<Box<dyn Future<Output = Option<Place>> + Send>>>,
    next_look: Pin<Box<Sleep>>,
}

impl Stall {
    fn new(throttle: &Arc<RequestThrottle>, bytes: usize) -> Stall {
        Stall {
            waited: Waited::new(bytes, Instant::now()),
            throttle: throttle.clone(),
            turn: None,
            next_look: Box::pin(tokio::time::sleep(throttle.settings.stall)),
        }
    }

    /// Ready with a place, or when it is time to check whether the client is still there.
    fn poll(&mut self, socket: &Socket, cx: &mut Context<'_>) -> Poll<()> {
        let throttle = &self.throttle;
        let turn = self.turn.get_or_insert_with(|| throttle.enter());
        if let Poll::Ready(place) = turn.as_mut().poll(cx) {
            self.turn = None;
            self.waited.place = place;
        }
        if self.waited.place.is_none() {
            ready!(self.next_look.as_mut().poll(cx));
            let next = tokio::time::Instant::now() + throttle.settings.stall;
            self.next_look.as_mut().reset(next);
        }
        self.waited.peer_gone = socket.is_peer_gone(cx);
        Poll::Ready(())
    }
}

/// Serves a connection until it ends. `proved` has the client's identities from its TLS handshake.
///
/// This is no `async fn`, because that would keep each argument twice, and there are many idle connections.
pub fn serve(
    socket: Socket,
    remote: SocketAddr,
    proved: Vec<Id>,
    outbox: Arc<Outbox>,
    pipeline: Arc<Pipeline>,
    words: Arc<dyn Words>,
) -> impl Future<Output = ()> + Send {
    let client = pipeline
        .connections
        .add(remote, proved, socket.output(), outbox);
    let mut connection = Connection {
        socket,
        client,
        pipeline,
        words,
        unread: Vec::new(),
        wanted: 0,
        stall: None,
        line: None,
        asked: None,
        long_answer: None,
        handled: 0,
        had_its_turn: false,
    };
    async move {
        poll_fn(|cx| connection.poll(cx)).await;
        Box::pin(connection.end()).await;
    }
}

/// Removes the watches of a connection that has ended. Thousands may end at once. Of those that watch much, the thread
/// removes about one piece between two looks at its sockets.
async fn forget(pipeline: &Pipeline, client: &Client) {
    let connections = &pipeline.connections;
    while let Some(bytes) = connections.watches_much(client) {
        let _turn = client.outbox().leaving.join(bytes).await;
        connections.forget_some(client);
        tokio::task::yield_now().await;
    }
    while connections.forget_some(client) {}
}

impl Connection {
    /// Its watches may take seconds to forget. So it first gives up its turns and buffers, and tells its client.
    fn end(self) -> impl Future<Output = ()> + Send {
        let (pipeline, client) = (self.pipeline, self.client);
        pipeline.leave(&client);
        if pipeline.connections.watches_much(&client).is_some() {
            self.socket.end();
        }
        async move { forget(&pipeline, &client).await }
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        loop {
            if let Some(asked) = &mut self.asked {
                let answer = ready!(Pin::new(asked).poll(cx));
                self.asked = None;
                let Ok(Some(answer)) = answer else {
                    return Poll::Ready(());
                };
                self.answer_word(answer);
            }
            self.client.flush();
            match self.client.next(cx.waker(), !self.unread.is_empty()) {
                Next::Close => return Poll::Ready(()),
                Next::Pause => {
                    self.wait(cx);
                    return Poll::Pending;
                }
                Next::AwaitWritable => {
                    let client = &self.client;
                    match self.socket.poll_send(cx, || client.flush_rest()) {
                        Poll::Ready(Ok(())) => continue,
                        Poll::Ready(Err(_)) => return Poll::Ready(()),
                        Poll::Pending => {}
                    }
                    self.wait(cx);
                    return Poll::Pending;
                }
                Next::SendOn => {
                    self.wait(cx);
                    super::loops::wake_after_others(cx);
                    return Poll::Pending;
                }
                Next::AwaitEnd => {
                    self.long_answer = None;
                    self.give_up_turn();
                    return self.drain(cx);
                }
                Next::Read => {}
            }
            if std::mem::take(&mut self.had_its_turn) {
                super::loops::wake_after_others(cx);
                return Poll::Pending;
            }
            if self.pipeline.is_busy() && self.client.pause_if_waiting() {
                self.give_up_turn();
                self.listen(cx);
                return Poll::Pending;
            }
            if self.stall.is_some() || self.line.is_some() {
                self.listen(cx);
            }
            if let Some(standing) = self.line.as_deref_mut()
                && let Standing::Waits(has, turn) = standing
            {
                let turn = ready!(turn.as_mut().poll(cx));
                self.client.set_in_line(*has);
                *standing = Standing::First(*has, turn);
            }
            if let Some(stall) = &mut self.stall {
                ready!(stall.poll(&self.socket, cx));
                let unread = std::mem::take(&mut self.unread);
                self.handle(&unread);
                continue;
            }
            if !self.unread.is_empty() && self.unread.len() >= self.wanted {
                let unread = std::mem::take(&mut self.unread);
                self.handle(&unread);
                continue;
            }
            if ready!(self.read(cx)).is_break() {
                return Poll::Ready(());
            }
        }
    }

    /// Reads once and handles what came. Breaks at the end of the input.
    fn read(&mut self, cx: &mut Context<'_>) -> Poll<std::ops::ControlFlow<()>> {
        SCRATCH.with_borrow_mut(|scratch| {
            let Ok(n @ 1..) = ready!(self.socket.poll_read(cx, scratch)) else {
                return Poll::Ready(std::ops::ControlFlow::Break(()));
            };
            super::loops::worked();
            let input = &scratch[..n];
            if self.unread.is_empty() {
                self.handle(input);
            } else {
                self.unread.extend_from_slice(input);
                if self.unread.len() >= self.wanted {
                    let unread = std::mem::take(&mut self.unread);
                    self.handle(&unread);
                } else {
                    self.note_unread();
                }
            }
            if !self.unread.is_empty() {
                // A long request may take longer to arrive than its client may be silent.
                self.pipeline.heard(&self.client);
            }
            Poll::Ready(std::ops::ControlFlow::Continue(()))
        })
    }

    /// Reads on while nothing can be handled. It keeps its place in a line or at the throttle: otherwise a client with
    /// frequent events would never get to the front.
    fn wait(&mut self, cx: &mut Context<'_>) {
        let is_before_its_turn = match (&mut self.stall, self.line.as_deref_mut()) {
            (Some(stall), _) => {
                let turn = stall.turn.as_mut();
                turn.is_some_and(|turn| turn.as_mut().poll(cx).is_pending())
            }
            (None, Some(Standing::Waits(_, turn))) => turn.as_mut().poll(cx).is_pending(),
            (None, _) => false,
        };
        if !is_before_its_turn {
            self.give_up_turn();
        }
        self.listen(cx);
    }

    /// Others get the turn that this connection cannot use.
    fn give_up_turn(&mut self) {
        if let Some(stall) = &mut self.stall {
            stall.turn = None;
        }
        self.leave_line();
    }

    fn leave_line(&mut self) {
        if self.line.take().is_some() {
            self.client.set_in_line(InLine::No);
        }
    }

    fn join_line(&mut self, is_long_write: bool) {
        let standing = if is_long_write {
            Standing::Waits(InLine::HasTurn, self.pipeline.clone().join_line())
        } else {
            let outbox = self.client.outbox().clone();
            let turn = async move { outbox.line.join().await };
            Standing::Waits(InLine::HasThread, Box::pin(turn))
        };
        self.line = Some(Box::new(standing));
        self.client.set_in_line(InLine::Waits);
    }

    /// Holds its turn and the line of this thread until the thread has looked at its sockets, and handled what came.
    #[cold]
    fn let_others_pass(&mut self) {
        let turns = (self.line.take(), self.client.outbox().line.try_join());
        self.client.set_in_line(InLine::No);
        tokio::spawn(async move {
            tokio::task::yield_now().await;
            drop(turns);
        });
    }

    /// Reads ahead, because the pings of a client that waits for answers have to be noticed. It also counts a request's
    /// waiting time from its arrival, not from the end of the one before.
    fn listen(&mut self, cx: &mut Context<'_>) {
        let before = self.unread.len();
        SCRATCH.with_borrow_mut(|scratch| {
            while self.unread.len() < UNREAD_BYTES_MAX && !makes(Mistake::SlowReaderUnheard) {
                let Poll::Ready(Ok(n @ 1..)) = self.socket.poll_read(cx, scratch) else {
                    break;
                };
                self.unread.extend_from_slice(&scratch[..n]);
                if let Some(stall) = &mut self.stall {
                    stall.waited.arrived(n, Instant::now());
                }
            }
        });
        if self.unread.len() > before {
            self.pipeline.heard(&self.client);
            self.note_unread();
        }
    }

    fn note_unread(&self) {
        self.pipeline
            .connections
            .keeps_unread(&self.client, &self.unread);
    }

    fn handle(&mut self, input: &[u8]) {
        if self.client.phase() == Phase::New {
            match self.words.hear(input) {
                Heard::NoWord => {}
                Heard::More(wanted) => {
                    self.unread.extend_from_slice(input);
                    self.wanted = wanted;
                    return;
                }
                Heard::Word => {
                    self.pipeline.stats.received(1);
                    self.client.stats.received.fetch_add(1, Ordering::Relaxed);
                    let (words, remote) = (self.words.clone(), self.client.remote);
                    let turns = words.turns(input);
                    if turns.is_some() || words.takes_long(input) {
                        let word = input.to_vec();
                        let answer = move || words.answer(&word, remote);
                        self.asked = Some(tokio::spawn(async move {
                            match turns {
                                Some(turns) => turns.run(remote.ip(), answer).await.ok(),
                                None => tokio::task::spawn_blocking(answer).await.ok(),
                            }
                        }));
                        return;
                    }
                    return self.answer_word(words.answer(input, remote));
                }
            }
        }
        let waited = self.stall.as_mut().map(|stall| &mut stall.waited);
        let received = self.pipeline.receive(&self.client, input, waited);
        self.unread.extend_from_slice(&input[received.consumed..]);
        self.wanted = received.wanted;
        self.handled += received.consumed;
        // Requests are left because the answers were long. The socket may take those at once, again and again.
        let has_more = self.unread.len() >= self.wanted.max(1);
        let waits = received.stalled || received.needs_turn || received.needs_thread;
        self.had_its_turn = received.took_long || self.handled >= TURN_BYTES || has_more && !waits;
        if self.had_its_turn {
            self.handled = 0;
        }
        if received.held_thread {
            self.let_others_pass();
        }
        // A long write keeps its turn while it waits for the throttle.
        if !received.stalled || received.consumed > 0 {
            self.leave_line();
        } else if let Some(standing @ Standing::First(InLine::HasThread, _)) =
            self.line.as_deref_mut()
        {
            *standing = Standing::Through;
        }
        if received.needs_turn || received.needs_thread {
            self.join_line(received.needs_turn);
        }
        if !received.stalled {
            self.stall = None;
        } else if let Some(stall) = &mut self.stall {
            stall.waited.consumed(received.consumed);
        } else if let Some(throttle) = self.pipeline.request_throttle() {
            self.stall = Some(Stall::new(throttle, self.unread.len()));
        }
        self.note_unread();
    }

    fn answer_word(&mut self, (text, held): (String, Held)) {
        self.pipeline.stats.sent(1);
        self.pipeline.connections.make_room_for_answers();
        self.long_answer = held;
        self.client.finish_with(text.into_bytes());
    }

    /// Ready when the other side has closed. Anything that it still sends is ignored.
    fn drain(&self, cx: &mut Context<'_>) -> Poll<()> {
        SCRATCH.with_borrow_mut(|scratch| {
            while let Ok(1..) = ready!(self.socket.poll_read(cx, scratch)) {}
            Poll::Ready(())
        })
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use std::io::{Read, Write};
    use std::net::{TcpListener, TcpStream};

    use super::*;
    use crate::pipeline::Settings;
    use crate::pipeline::tests::{Rig, connect, get, ping, request, settings};
    use crate::proto::client::{ExistsRequest, MultiHeader, SetDataRequest};
    use crate::proto::{Buffer, OpCode, Text};
    use crate::turns::Turns;

    /// Words that are answered with the thread that does so.
    struct ThreadWords;

    impl Words for ThreadWords {
        fn hear(&self, first: &[u8]) -> Heard {
            match first {
                b"here" | b"long" | b"much" => Heard::Word,
                _ => Heard::NoWord,
            }
        }

        fn takes_long(&self, first: &[u8]) -> bool {
            first == b"long"
        }

        fn turns(&self, first: &[u8]) -> Option<Arc<Turns>> {
            (first == b"much").then(|| Arc::new(Turns::new(1, 0)))
        }

        fn answer(&self, _: &[u8], _: SocketAddr) -> (String, Held) {
            (this_thread(), None)
        }
    }

    fn this_thread() -> String {
        format!("{:?}", std::thread::current().id())
    }

    /// The other side of a connection that is served, with small socket buffers in between.
    fn served(
        rig: &Rig,
        outbox: Arc<Outbox>,
    ) -> (TcpStream, impl Future<Output = ()> + Send + use<>) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let other = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (accepted, remote) = listener.accept().unwrap();
        let raw = socket2::Socket::from(accepted);
        raw.set_nonblocking(true).unwrap();
        raw.set_send_buffer_size(4096).unwrap();
        let pipeline = rig.pipeline.clone();
        let serve = async move {
            let socket = Socket::new(raw).unwrap();
            let words = Arc::new(ThreadWords);
            serve(socket, remote, Vec::new(), outbox, pipeline, words).await;
        };
        (other, serve)
    }

    async fn until(done: impl Fn() -> bool) {
        while !done() {
            tokio::task::yield_now().await;
        }
    }

    /// The same, with a session.
    async fn established(rig: &Rig) -> (TcpStream, Arc<Client>, tokio::task::JoinHandle<()>) {
        established_at(rig, Arc::default()).await
    }

    /// Connections with the same outbox count as those of one thread.
    async fn established_at(
        rig: &Rig,
        outbox: Arc<Outbox>,
    ) -> (TcpStream, Arc<Client>, tokio::task::JoinHandle<()>) {
        let (mut other, serve) = served(rig, outbox);
        let own = other.local_addr().unwrap();
        let serving = tokio::spawn(serve);
        other.write_all(&connect()).unwrap();
        until(|| rig.disk() > 0).await;
        let mut clients = rig.pipeline.connections.all().into_iter();
        let client = clients.find(|client| client.remote == own).unwrap();
        until(|| client.phase() == Phase::Established).await;
        (other, client, serving)
    }

    /// Sends two parts, and waits after each until the session is extended.
    async fn is_heard(rig: &Rig, client: &Client, other: &mut TcpStream, says: [&[u8]; 2]) {
        let session = client.session().unwrap();
        let (sessions, now) = (rig.pipeline.sessions(), rig.pipeline.now_ms());
        for some in says {
            sessions.touch_with(&session, 4000, now - 100_000);
            let before = session.expires_at_ms();
            other.write_all(some).unwrap();
            until(|| session.expires_at_ms() > before).await;
        }
    }

    #[tokio::test]
    async fn who_always_has_more_to_ask_lets_others_have_their_turn() {
        let rig = Rig::new();
        let (mut other, client, serving) = established(&rig).await;
        // Long requests with short answers, which this client does not read.
        let long = ExistsRequest {
            path: Text::from(format!("/{}", "x".repeat(4000))),
            watch: false,
        };
        let long = request(1, OpCode::EXISTS, &long);
        let (length, requests) = (long.len(), 1000);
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
            assert!(at_once < 2 * TURN_BYTES, "{at_once} bytes at once");
        }
        asking.join().unwrap();
        serving.abort();
    }

    #[tokio::test]
    async fn who_takes_long_answers_at_once_lets_others_have_their_turn() {
        let rig = Rig::new();
        // Its answers do not go to the socket, so there is always room for them.
        let peer = rig.connected();
        let long = ("/", Buffer::from(vec![7; 600_000]), -1);
        rig.send(&peer, &request(1, OpCode::SET_DATA, &long));
        rig.disk();
        let (near, _far) = std::os::unix::net::UnixStream::pair().unwrap();
        near.set_nonblocking(true).unwrap();
        let mut connection = Connection {
            socket: Socket::new(near.into()).unwrap(),
            client: peer.client.clone(),
            pipeline: rig.pipeline.clone(),
            words: Arc::new(ThreadWords),
            unread: get(2, "/").repeat(20),
            wanted: 0,
            stall: None,
            line: None,
            asked: None,
            long_answer: None,
            handled: 0,
            had_its_turn: false,
        };
        let polled = poll_fn(|cx| Poll::Ready(connection.poll(cx))).await;
        assert!(polled.is_pending());
        assert_eq!(connection.unread, get(2, "/").repeat(18));
    }

    #[tokio::test]
    async fn sockets_are_read_between_the_long_requests_of_many_connections() {
        let (rig, outbox) = (Rig::new(), Arc::<Outbox>::default());
        let maker = rig.connected();
        for node in 0..1000 {
            let anyone = vec![(31, "world", "anyone")];
            let record = (format!("/{node}"), "", anyone, 0);
            rig.send(&maker, &request(1, OpCode::CREATE, &record));
            rig.disk();
        }
        // It takes far longer than a connection may hold the tree, on any machine.
        let mut long = request(1, OpCode::MULTI_READ, &());
        for _ in 0..500 {
            let part = (MultiHeader::request(OpCode::LIST_RECURSIVE), "/", -1);
            crate::ops::put(&mut long, &part);
        }
        crate::ops::put(&mut long, &MultiHeader::END);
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

    /// Twenty connections with one watch each end. Returns the most watches that go between two looks at the sockets.
    async fn most_forgotten_at_once(path_bytes: usize) -> usize {
        let (rig, outbox) = (Rig::new(), Arc::<Outbox>::default());
        let watch = request(1, OpCode::ADD_WATCH, &("/".repeat(path_bytes), 1));
        let mut all = Vec::new();
        for _ in 0..20 {
            all.push(established_at(&rig, outbox.clone()).await);
        }
        for (_, client, _) in &all {
            rig.pipeline.receive(client, &watch, None);
            client.kill();
        }
        let watches = || rig.pipeline.connections.watch_count();
        assert_eq!(watches(), 20);
        let mut most = 0;
        while watches() > 0 {
            let before = watches();
            tokio::task::yield_now().await;
            most = most.max(before - watches());
        }
        most
    }

    #[tokio::test]
    async fn sockets_are_read_between_the_ends_of_connections_that_watch_much() {
        let most = most_forgotten_at_once(900_000).await;
        assert!(most <= 2, "{most} at once");
    }

    #[tokio::test]
    async fn connections_that_watch_less_end_together() {
        let most = most_forgotten_at_once(20_000).await;
        assert!(most >= 10, "{most} at once");
    }

    #[tokio::test]
    async fn an_ended_connection_holds_nothing_while_its_watches_are_forgotten() {
        let rig = Rig::new();
        let (mut other, client, _) = established(&rig).await;
        let watch = request(1, OpCode::ADD_WATCH, &("/".repeat(100_000), 1));
        rig.pipeline.receive(&client, &watch, None);
        let Outbox { line, leaving, .. } = &**client.outbox();
        let (turn, _others_leave) = (line.join().await, leaving.join(usize::MAX).await);
        let multi = request(2, OpCode::MULTI, &MultiHeader::END);
        other.write_all(&multi).unwrap();
        until(|| client.is_kept_waiting()).await;
        client.kill();
        settle().await;
        drop(turn);
        assert_eq!(rig.pipeline.connections.watch_count(), 1);
        assert!(!line.is_taken());
        let patience = std::time::Duration::from_secs(10);
        other.set_read_timeout(Some(patience)).unwrap();
        other.read_to_end(&mut Vec::new()).unwrap();
    }

    /// Lets all tasks do what they can without a socket or a clock.
    async fn settle() {
        for _ in 0..100 {
            tokio::task::yield_now().await;
        }
    }

    #[tokio::test]
    async fn the_line_of_long_writes_does_not_wait_for_that_of_a_thread() {
        let rig = Rig::new();
        let (mut other, client, _) = established(&rig).await;
        let _of_thread = client.outbox().line.join().await;
        let of_writes = rig.pipeline.clone().join_line().await;
        let long = ("/", Buffer::from(vec![7; 17_000]), -1);
        let long = request(1, OpCode::SET_DATA, &long);
        other.write_all(&long).unwrap();
        until(|| client.is_kept_waiting()).await;
        drop(of_writes);
        settle().await;
        assert_eq!(rig.disk(), 1);
    }

    #[tokio::test]
    async fn a_request_that_waits_for_the_throttle_does_not_hold_the_line_of_its_thread() {
        let rig = Rig::throttled(1);
        let (mut other, client, _) = established(&rig).await;
        let line = &client.outbox().line;
        let place = rig.pipeline.request_throttle().unwrap().enter().await;
        let turn = line.join().await;
        let multi = request(1, OpCode::MULTI, &MultiHeader::END);
        other.write_all(&multi).unwrap();
        until(|| client.is_kept_waiting()).await;
        drop(turn);
        settle().await;
        let _next = line.try_join().unwrap();
        // It has had its turn, and does not join the line again.
        let before = client.stats.received.load(Ordering::Relaxed);
        drop(place);
        settle().await;
        assert_eq!(client.stats.received.load(Ordering::Relaxed), before + 1);
    }

    /// As when its session has moved. Its client may take seconds to close.
    #[tokio::test]
    async fn who_was_told_its_end_takes_no_place_at_the_throttle() {
        let rig = Rig::throttled(1);
        let (mut other, client, _) = established(&rig).await;
        let throttle = rig.pipeline.request_throttle().unwrap();
        let place = throttle.enter().await;
        other.write_all(&get(1, "/")).unwrap();
        let waits = &rig.pipeline.stats.metrics.request_throttle_wait_count;
        until(|| waits.get() > 0).await;
        client.finish_with(Vec::new());
        client.wake();
        settle().await;
        drop(place);
        assert!(throttle.try_enter().is_some());
    }

    /// Its socket is full for a moment, as with many events.
    #[tokio::test]
    async fn who_has_output_keeps_its_place_in_the_line_but_does_not_hold_it_up() {
        let rig = Rig::new();
        let (mut other, client, _) = established(&rig).await;
        let line = &client.outbox().line;
        let long = ("/", Buffer::from(vec![7; 900_000]), -1);
        rig.send(&rig.connected(), &request(1, OpCode::SET_DATA, &long));
        rig.disk();
        let turn = line.join().await;
        let multi = request(2, OpCode::MULTI, &MultiHeader::END);
        other.write_all(&multi).unwrap();
        until(|| client.is_kept_waiting()).await;
        rig.pipeline.receive(&client, &get(1, "/"), None);
        client.set_in_line(InLine::Waits);
        client.wake();
        settle().await;
        assert!(client.is_kept_waiting());
        drop(turn);
        settle().await;
        assert!(!line.is_taken() && !client.is_kept_waiting());
    }

    #[tokio::test]
    async fn a_word_that_takes_long_does_not_keep_the_thread() {
        for (word, is_answered_here) in [(b"here", true), (b"long", false), (b"much", false)] {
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

    /// Words whose answers are longer than a socket takes.
    struct LongWords;

    impl Words for LongWords {
        fn hear(&self, _: &[u8]) -> Heard {
            Heard::Word
        }

        fn takes_long(&self, _: &[u8]) -> bool {
            false
        }

        fn answer(&self, _: &[u8], _: SocketAddr) -> (String, Held) {
            ("x".repeat(10 << 20), None)
        }
    }

    #[tokio::test]
    async fn answers_to_words_do_not_pile_up_on_a_server_without_sessions() {
        let rig = Rig::of(Settings {
            memory_share_bytes: 25 << 20,
            ..settings()
        });
        let mut others = Vec::new();
        for asked in 1..=10 {
            let (near, mut far) = std::os::unix::net::UnixStream::pair().unwrap();
            near.set_nonblocking(true).unwrap();
            far.write_all(b"long").unwrap();
            others.push(far);
            tokio::spawn(serve(
                Socket::new(near.into()).unwrap(),
                SocketAddr::from(([10, 0, 0, 1], asked)),
                Vec::new(),
                Arc::default(),
                rig.pipeline.clone(),
                Arc::new(LongWords),
            ));
            let sent = || rig.pipeline.stats.sent.load(Ordering::Relaxed);
            until(|| sent() == u64::from(asked)).await;
            settle().await;
        }
        assert_eq!(rig.pipeline.connections.count(), 3);
    }

    /// Words that note who has asked.
    struct NotedWords(Arc<Turns>, parking_lot::Mutex<Vec<SocketAddr>>);

    impl Words for NotedWords {
        fn hear(&self, _: &[u8]) -> Heard {
            Heard::Word
        }

        fn takes_long(&self, _: &[u8]) -> bool {
            false
        }

        fn turns(&self, _: &[u8]) -> Option<Arc<Turns>> {
            Some(self.0.clone())
        }

        fn answer(&self, _: &[u8], asker: SocketAddr) -> (String, Held) {
            self.1.lock().push(asker);
            (String::new(), None)
        }
    }

    #[tokio::test]
    async fn addresses_whose_words_wait_take_turns() {
        let rig = Rig::new();
        let words = Arc::new(NotedWords(Arc::new(Turns::new(1, 0)), Default::default()));
        let [many, one] = [1, 2].map(|n| SocketAddr::from(([10, 0, 0, n], 1)));
        let taken = words.0.take(many.ip());
        let mut others = Vec::new();
        for remote in [many, many, many, one] {
            let (near, mut far) = std::os::unix::net::UnixStream::pair().unwrap();
            near.set_nonblocking(true).unwrap();
            far.write_all(b"much").unwrap();
            others.push(far);
            let (socket, pipeline) = (Socket::new(near.into()).unwrap(), rig.pipeline.clone());
            let words = words.clone();
            tokio::spawn(serve(
                socket,
                remote,
                Vec::new(),
                Arc::default(),
                pipeline,
                words,
            ));
            settle().await;
        }
        drop(taken);
        until(|| words.1.lock().len() == others.len()).await;
        assert_eq!(*words.1.lock(), [many, one, many, many]);
    }

    #[tokio::test]
    async fn a_client_is_heard_while_its_request_comes() {
        let rig = Rig::new();
        let (mut other, client, serving) = established(&rig).await;
        let long = vec![0; 10_000];
        let (begin, rest) = ((1_000_000_u32).to_be_bytes(), &long[..]);
        is_heard(&rig, &client, &mut other, [&begin, rest]).await;
        serving.abort();
    }

    #[tokio::test]
    async fn a_client_is_heard_while_it_takes_a_long_answer() {
        let rig = Rig::new();
        let long = SetDataRequest {
            path: Text::from("/"),
            data: Buffer::from(vec![7; 1_000_000]),
            version: -1,
        };
        rig.send(&rig.connected(), &request(1, OpCode::SET_DATA, &long));
        rig.disk();
        let (mut other, client, serving) = established(&rig).await;
        // More than the socket buffers of both sides hold.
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
    async fn long_writes_wait_for_room_and_short_ones_pass_them() {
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
        while !rig.pipeline.is_busy() {
            rig.send(&flooding, &write(1_000_000));
        }
        let before = rig.pipeline.outstanding();
        for (other, client, _) in &mut writers {
            other.write_all(&write(17_000)).unwrap();
            // This keeps its session alive.
            until(|| client.is_kept_waiting()).await;
            assert_eq!(rig.pipeline.outstanding(), before);
        }
        short.write_all(&write(100)).unwrap();
        until(|| rig.pipeline.outstanding() > before).await;
        // The first in the line leaves.
        writers[0].1.kill();
        assert_eq!(rig.disk(), before + 1);
        let late = rig.pipeline.receive(&flooding.client, &write(17_000), None);
        assert!(late.needs_turn, "it overtakes the line");
        until(|| rig.pipeline.outstanding() == 2).await;
        assert!(!writers[2].1.is_kept_waiting());
    }
}

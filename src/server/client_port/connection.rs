//! A client connection: one task reads what the socket has, handles all complete frames, and writes once. There is no
//! channel and no second task. A read allocates nothing, and an idle connection holds no buffer.

use std::cell::RefCell;
use std::future::{Future, poll_fn};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, ready};
use std::time::Instant;

use base::injected_bug::{InjectedBug, is_enabled};
use datatree::auth::Id;
use net::{Detection, FourLetterHandler};
use pipeline::Pipeline;
use pipeline::connection::client::{Client, Next, Phase};
use pipeline::connection::outbox::Outbox;
use pipeline::flow::throttle::{RequestThrottle, ThrottlePermit, Waited};
use pipeline::flow::wait_queue::{PendingPermit, QueuePermit, QueuePosition};
use tokio::task::JoinHandle;
use tokio::time::Sleep;

use super::socket::Socket;

/// Maximum size of one socket read.
const READ_BYTES: usize = 64 << 10;
/// Read-ahead stops once this many unhandled bytes are buffered.
const UNREAD_BYTES_MAX: usize = 64 << 10;
/// After handling this many request bytes from one client, the task yields to the thread's other connections.
const TURN_BYTES: usize = 128 << 10;

thread_local! {
    static SCRATCH: RefCell<Box<[u8]>> = RefCell::new(vec![0; READ_BYTES].into_boxed_slice());
}

struct Connection {
    socket: Socket,
    client: Arc<Client>,
    pipeline: Arc<Pipeline>,
    words: Arc<dyn FourLetterHandler>,
    /// Receive buffer: a partial frame, or complete frames that cannot be handled yet, as after a handshake.
    unread: Vec<u8>,
    /// `unread` is handled once this many bytes are buffered.
    wanted: usize,
    /// Set while the frames in `unread` are blocked by the request throttle.
    stall: Option<Stall>,
    /// Set while the first frame in `unread` is queued: a large write in the write queue, or a possibly slow request in
    /// this thread's queue.
    line: Option<Box<WaitState>>,
    /// The pending response to a four-letter command that runs on another thread.
    asked: Option<JoinHandle<Option<String>>>,
    /// Request bytes handled since this task last yielded.
    handled: usize,
    /// The latest requests were many or slow, so the task must yield before handling more.
    must_yield: bool,
}

/// A connection waits in one queue at a time. Otherwise each waiter in one queue would, in turn, block that queue while
/// waiting through all of the other.
enum WaitState {
    /// Queued. The first field is the position that the connection gets with the permit.
    Waits(QueuePosition, PendingPermit),
    First(QueuePosition, #[expect(dead_code)] QueuePermit),
    /// Has passed its thread's queue and waits for the throttle, without blocking that queue.
    Through,
}

/// A connection's wait for a request throttle permit.
struct Stall {
    waited: Waited,
    throttle: Arc<RequestThrottle>,
    /// The pending permit. Set only while nothing else blocks the connection.
    turn: Option<Pin<Box<dyn Future<Output = Option<ThrottlePermit>> + Send>>>,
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

    /// Ready when a permit is acquired, or when it is time to check whether the client has disconnected.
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

/// Serves a connection until closed. `proved` holds the client's identities from the TLS handshake.
///
/// Not an `async fn`: that future would store each argument twice, and there are many idle connections.
pub fn serve(
    socket: Socket,
    remote: SocketAddr,
    proved: Vec<Id>,
    outbox: Arc<Outbox>,
    pipeline: Arc<Pipeline>,
    words: Arc<dyn FourLetterHandler>,
) -> impl Future<Output = ()> + Send {
    let client = pipeline
        .connections
        .add(remote, proved, socket.output(), outbox);
    let mut connection = Connection::new(socket, client, pipeline, words);
    async move {
        poll_fn(|cx| connection.poll(cx)).await;
        if let Some(forgetting) = connection.end() {
            forgetting.await;
        }
    }
}

/// Removes the watches of a closed connection. Thousands may close at once, so for connections with many watches the
/// thread removes only about one batch between two socket polls.
async fn remove_watches(pipeline: &Pipeline, client: &Client) {
    let connections = &pipeline.connections;
    while let Some(bytes) = connections.watches_much(client) {
        let _turn = client.outbox().leaving.join(bytes).await;
        connections.forget_some(client);
        tokio::task::yield_now().await;
    }
    while connections.forget_some(client) {}
}

impl Connection {
    fn new(
        socket: Socket,
        client: Arc<Client>,
        pipeline: Arc<Pipeline>,
        words: Arc<dyn FourLetterHandler>,
    ) -> Connection {
        Connection {
            socket,
            client,
            pipeline,
            words,
            unread: Vec::new(),
            wanted: 0,
            stall: None,
            line: None,
            asked: None,
            handled: 0,
            must_yield: false,
        }
    }

    /// Removes the connection's watches inline if there are few. Removing many may take seconds, so in that case this
    /// releases the permits and buffers, shuts down the socket's write side, and returns the removal as a future.
    fn end(self) -> Option<Pin<Box<impl Future<Output = ()> + Send>>> {
        let (pipeline, client) = (self.pipeline, self.client);
        pipeline.leave(&client);
        if pipeline.connections.watches_much(&client).is_none() {
            while pipeline.connections.forget_some(&client) {}
            return None;
        }
        self.socket.end();
        Some(Box::pin(
            async move { remove_watches(&pipeline, &client).await },
        ))
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        loop {
            if let Some(asked) = &mut self.asked {
                let answer = ready!(Pin::new(asked).poll(cx));
                self.asked = None;
                let Ok(Some(answer)) = answer else {
                    return Poll::Ready(());
                };
                self.respond_to_command(answer);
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
                    net::io_thread::wake_after_others(cx);
                    return Poll::Pending;
                }
                Next::AwaitEnd => {
                    self.release_permits();
                    return self.drain(cx);
                }
                Next::Read => {}
            }
            if std::mem::take(&mut self.must_yield) {
                net::io_thread::wake_after_others(cx);
                return Poll::Pending;
            }
            if self.pipeline.is_busy() && self.client.pause_if_waiting() {
                self.release_permits();
                self.read_ahead(cx);
                return Poll::Pending;
            }
            if self.stall.is_some() || self.line.is_some() {
                self.read_ahead(cx);
            }
            if let Some(standing) = self.line.as_deref_mut()
                && let WaitState::Waits(has, turn) = standing
            {
                let turn = ready!(turn.as_mut().poll(cx));
                self.client.set_queue_position(*has);
                *standing = WaitState::First(*has, turn);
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

    /// Reads once and handles the input. Returns `Break` at EOF.
    fn read(&mut self, cx: &mut Context<'_>) -> Poll<std::ops::ControlFlow<()>> {
        SCRATCH.with_borrow_mut(|scratch| {
            let Ok(n @ 1..) = ready!(self.socket.poll_read(cx, scratch)) else {
                return Poll::Ready(std::ops::ControlFlow::Break(()));
            };
            net::io_thread::worked();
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
                // A large request may take longer than the session timeout to arrive.
                self.pipeline.heard(&self.client);
            }
            Poll::Ready(std::ops::ControlFlow::Continue(()))
        })
    }

    /// Keeps reading ahead while no request can be handled. The connection keeps its position in a queue or at the
    /// throttle: otherwise a client with frequent watch events would never reach the front.
    fn wait(&mut self, cx: &mut Context<'_>) {
        let is_before_its_turn = match (&mut self.stall, self.line.as_deref_mut()) {
            (Some(stall), _) => {
                let turn = stall.turn.as_mut();
                turn.is_some_and(|turn| turn.as_mut().poll(cx).is_pending())
            }
            (None, Some(WaitState::Waits(_, turn))) => turn.as_mut().poll(cx).is_pending(),
            (None, _) => false,
        };
        if !is_before_its_turn {
            self.release_permits();
        }
        self.read_ahead(cx);
    }

    /// Releases a permit or queue position that this connection cannot use now.
    fn release_permits(&mut self) {
        if let Some(stall) = &mut self.stall {
            stall.turn = None;
        }
        self.leave_line();
    }

    fn leave_line(&mut self) {
        if self.line.take().is_some() {
            self.client.set_queue_position(QueuePosition::No);
        }
    }

    fn join_write_queue(&mut self, is_long_write: bool) {
        let standing = if is_long_write {
            WaitState::Waits(
                QueuePosition::HasTurn,
                self.pipeline.clone().join_write_queue(),
            )
        } else {
            let outbox = self.client.outbox().clone();
            let turn = async move { outbox.line.join().await };
            WaitState::Waits(QueuePosition::HasThread, Box::pin(turn))
        };
        self.line = Some(Box::new(standing));
        self.client.set_queue_position(QueuePosition::Waits);
    }

    /// Holds this connection's permit and blocks this thread's queue until the thread has polled its sockets and
    /// handled their input.
    #[cold]
    fn let_others_pass(&mut self) {
        let turns = (self.line.take(), self.client.outbox().line.try_join());
        self.client.set_queue_position(QueuePosition::No);
        tokio::spawn(async move {
            tokio::task::yield_now().await;
            drop(turns);
        });
    }

    /// Reads ahead, so that pings are noticed while the client waits for responses. This also lets a request's wait
    /// time count from its arrival, not from the end of the previous request.
    fn read_ahead(&mut self, cx: &mut Context<'_>) {
        let before = self.unread.len();
        SCRATCH.with_borrow_mut(|scratch| {
            while self.unread.len() < UNREAD_BYTES_MAX
                && !is_enabled(InjectedBug::SlowReaderUnheard)
            {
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
            .charge_receive_buffer(&self.client, &self.unread);
    }

    fn handle(&mut self, input: &[u8]) {
        if self.client.phase() == Phase::New {
            match self.words.detect(input) {
                Detection::NoWord => {}
                Detection::More(wanted) => {
                    self.unread.extend_from_slice(input);
                    self.wanted = wanted;
                    return;
                }
                Detection::Word => {
                    self.pipeline.stats.received(1);
                    self.client.stats.received.fetch_add(1, Ordering::Relaxed);
                    let (words, remote) = (self.words.clone(), self.client.remote);
                    if let Some(pool) = words.pool(input) {
                        let command = input.to_vec();
                        let respond = move || words.respond(&command, remote);
                        let run = async move { pool.run(remote.ip(), respond).await.ok() };
                        self.asked = Some(tokio::spawn(run));
                        return;
                    }
                    return self.respond_to_command(words.respond(input, remote));
                }
            }
        }
        let waited = self.stall.as_mut().map(|stall| &mut stall.waited);
        let received = self.pipeline.receive(&self.client, input, waited);
        self.unread.extend_from_slice(&input[received.consumed..]);
        self.wanted = received.wanted;
        self.handled += received.consumed;
        // Requests may be left over because the responses were large. Yield then too, since the socket may accept such
        // responses immediately, again and again.
        let has_more = self.unread.len() >= self.wanted.max(1);
        let waits = received.stalled || received.needs_turn || received.needs_thread;
        self.must_yield = received.took_long || self.handled >= TURN_BYTES || has_more && !waits;
        if self.must_yield {
            self.handled = 0;
        }
        if received.held_thread {
            self.let_others_pass();
        }
        // A large write keeps its queue permit while waiting for the throttle.
        if !received.stalled || received.consumed > 0 {
            self.leave_line();
        } else if let Some(standing @ WaitState::First(QueuePosition::HasThread, _)) =
            self.line.as_deref_mut()
        {
            *standing = WaitState::Through;
        }
        if received.needs_turn || received.needs_thread {
            self.join_write_queue(received.needs_turn);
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

    fn respond_to_command(&mut self, text: String) {
        self.pipeline.stats.sent(1);
        self.pipeline.connections.enforce_response_budget();
        self.client.finish_with(text.into_bytes());
    }

    /// Discards all input until the client closes the connection.
    fn drain(&self, cx: &mut Context<'_>) -> Poll<()> {
        SCRATCH.with_borrow_mut(|scratch| {
            while let Ok(1..) = ready!(self.socket.poll_read(cx, scratch)) {}
            Poll::Ready(())
        })
    }
}

#[cfg(test)]
mod tests;

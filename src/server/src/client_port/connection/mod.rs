//! A client connection: one task reads what the socket has, handles all complete frames, and writes
//! once. There is no channel and no second task. A read allocates nothing, and an idle connection
//! holds no buffer.

use std::cell::RefCell;
use std::future::{Future, poll_fn};
use std::net::SocketAddr;
use std::ops::ControlFlow::{self, Break, Continue};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, ready};
use std::time::Instant;

use base::ids::ConnId;
use base::memory::Reservation;
use connection::client::{Client, Next, Phase};
use connection::flow::Blocked;
use connection::flow::input_budget::READ_AHEAD_BYTES;
use connection::flow::pacer::Pacer;
use connection::flow::scheduler::{Priority, ThreadScheduler};
use connection::outbox::Outbox;
use connection::waits::WaitRecorder;
use datatree::auth::Id;
use net::{Detection, FourLetterHandler};
use pipeline::Pipeline;
use proto::four_letter::Command;
use telemetry::client_log::ConnectionState;
use tokio::task::JoinHandle;
use tokio::time::{Sleep, sleep_until};

use super::socket::Socket;

/// Maximum size of one socket read.
const READ_BYTES: usize = 64 << 10;
/// After this many reads or batches, the task yields to the other connections of its thread.
const STEPS_PER_POLL: usize = 2;
/// Removing this many watches takes less time than closing the socket.
const FEW_WATCHES: usize = 16;

thread_local! {
    static SCRATCH: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
}

fn with_scratch<T>(read: impl FnOnce(&mut [u8]) -> T) -> T {
    SCRATCH.with_borrow_mut(|scratch| {
        scratch.resize(READ_BYTES, 0);
        read(scratch)
    })
}

/// Frees the buffers that this thread keeps for its connections. The next request allocates new
/// ones.
pub(crate) fn free_thread_buffers() {
    SCRATCH.set(Vec::new());
    security::tls::session::free_read_buffer();
    connection::free_spare_buffer();
}

/// The state of the task that serves one client connection.
struct Connection {
    socket: Socket,
    client: Arc<Client>,
    pipeline: Arc<Pipeline>,
    commands: Arc<dyn FourLetterHandler>,
    /// Receive buffer: a partial frame, or complete frames that cannot be handled yet, as after a
    /// handshake.
    receive_buffer: Vec<u8>,
    /// `receive_buffer` is handled once this many bytes are buffered.
    wanted: usize,
    /// The charge for `receive_buffer`, except while the pacer has a permit for a large request.
    charge: Reservation,
    pacer: Pacer,
    /// The pending response to a four-letter command that runs on another thread.
    pending_command: Option<JoinHandle<Option<String>>>,
    /// Set while the handshake waits.
    handshake_timer: Option<Pin<Box<Sleep>>>,
}

/// Serves a connection until closed. `tls_ids` holds the client's identities from the TLS
/// handshake.
///
/// Not an `async fn`: that future would store each argument twice, and there are many idle
/// connections.
pub(crate) fn serve(
    socket: Socket,
    remote: SocketAddr,
    tls_ids: Vec<Id>,
    outbox: Arc<Outbox>,
    pipeline: Arc<Pipeline>,
    commands: Arc<dyn FourLetterHandler>,
) -> impl Future<Output = ()> + Send {
    let client = pipeline
        .connections()
        .add(remote, tls_ids, socket.output(), outbox);
    let mut connection = Connection::new(socket, client, pipeline, commands);

    async move {
        poll_fn(|cx| connection.poll(cx)).await;
        connection.end();
    }
}

/// Removes the watches of a closed connection. Thousands may close at once, so this counts as slow
/// work, which can wait for seconds.
///
/// The watches stay charged to their budget. That also bounds the number of these tasks, because
/// each has more than [`FEW_WATCHES`]. Once half of the budget is used, the watches could displace
/// those of clients that reconnect, so their removal is urgent.
async fn remove_watches(pipeline: Arc<Pipeline>, scheduler: Arc<ThreadScheduler>, conn: ConnId) {
    let connections = pipeline.connections();
    let step = || connections.remove_some_watches(conn);

    let mut has_more = true;
    while has_more {
        let priority = if connections.is_short_of_watch_memory() {
            Priority::Urgent
        } else {
            Priority::Normal
        };
        has_more = scheduler.run(priority, step).await;
    }
}

impl Connection {
    fn new(
        socket: Socket,
        client: Arc<Client>,
        pipeline: Arc<Pipeline>,
        commands: Arc<dyn FourLetterHandler>,
    ) -> Connection {
        Connection {
            socket,
            pacer: Pacer::new(client.outbox().scheduler.clone()),
            charge: pipeline.connections().limits.input.account().reserve(0),
            client,
            pipeline,
            commands,
            receive_buffer: Vec::new(),
            wanted: 0,
            pending_command: None,
            handshake_timer: None,
        }
    }

    /// Ends the connection. Many watches are left to another task, so that the socket, the permits
    /// and the connection's slot do not wait for their removal.
    fn end(self) {
        let pipeline = self.pipeline;
        let client = self.client;
        let connections = pipeline.connections();
        WaitRecorder::new(
            pipeline.context(),
            &client,
            &mut client.state(),
            Instant::now(),
        )
        .record_close(
            &self.receive_buffer,
            &connections.limits,
            pipeline.log_busy_for(),
        );
        connections.leave(&client);

        if connections.watch_count_of(client.id) <= FEW_WATCHES {
            while connections.remove_some_watches(client.id) {}
        } else {
            let scheduler = client.outbox().scheduler.clone();
            tokio::spawn(remove_watches(pipeline, scheduler, client.id));
        }
    }

    /// Runs the connection's loop: flushes the output, waits until flow control lets the next
    /// request run, and handles one batch. Yields to the thread's other connections after
    /// `STEPS_PER_POLL` reads or batches. Ready once the connection has ended.
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let mut steps_left = STEPS_PER_POLL;
        loop {
            if let Some(pending_command) = &mut self.pending_command {
                let answer = ready!(Pin::new(pending_command).poll(cx));
                self.pending_command = None;
                let Ok(Some(answer)) = answer else {
                    return Poll::Ready(());
                };
                self.respond_to_command(answer);
            }

            if ready!(self.poll_output(cx)).is_break() {
                return Poll::Ready(());
            }

            if steps_left == 0 {
                net::io_thread::wake_after_others(cx);
                return Poll::Pending;
            }

            if self.pacer.is_waiting() {
                self.read_ahead(cx);
                let needed_memory = self.needs_memory();
                ready!(
                    self.pacer
                        .poll_wait(cx, |cx| self.socket.check_peer_gone(cx))
                );
                if needed_memory {
                    self.begin_transfer();
                }
            }

            if self.has_request() {
                self.handle_buffered();
            } else if self.needs_memory() {
                self.wait_for_memory();
                continue;
            } else if ready!(self.read(cx)).is_break() {
                return Poll::Ready(());
            }

            // Requests are left over after a whole time slice, or after large responses. Yield
            // then, because the socket may accept such responses immediately, again and again.
            steps_left = if self.has_request() {
                0
            } else {
                steps_left - 1
            };
        }
    }

    /// Flushes the send buffer. Pending while the connection is blocked by its own output or
    /// requests, and `Break` once the connection has ended.
    fn poll_output(&mut self, cx: &mut Context<'_>) -> Poll<ControlFlow<()>> {
        loop {
            self.client.flush();
            match self
                .client
                .next(cx.waker(), !self.receive_buffer.is_empty())
            {
                Next::Read => return Poll::Ready(Continue(())),
                Next::Close => return Poll::Ready(Break(())),
                Next::AwaitEnd => {
                    self.pacer.cancel();
                    return self.drain(cx).map(Break);
                }
                Next::AwaitWritable => match self.socket.poll_send(cx, || self.client.flush_rest())
                {
                    Poll::Ready(Ok(())) => continue,
                    Poll::Ready(Err(_)) => return Poll::Ready(Break(())),
                    Poll::Pending => {}
                },
                Next::SendOn => net::io_thread::wake_after_others(cx),
                Next::Pause => {}
                Next::Handshake => {
                    self.pacer.cancel();
                    self.read_ahead(cx);
                    // A handshake that the client has given up must not move the session.
                    if self.socket.check_peer_gone(cx) {
                        return Poll::Ready(Break(()));
                    }
                    ready!(self.poll_handshake(cx));
                    continue;
                }
                Next::Hold => {
                    self.pacer.cancel();
                    self.read_ahead(cx);
                    // The requests of a client that has given up must not run later.
                    let is_gone = self.socket.check_peer_gone(cx);
                    return if is_gone {
                        Poll::Ready(Break(()))
                    } else {
                        Poll::Pending
                    };
                }
            }

            // A connection in a wait queue must keep polling that queue, or the waiters behind
            // would stall. Leaving the queue is no option: a client with frequent watch events
            // would never reach the front.
            if self.pacer.is_waiting() {
                return Poll::Ready(Continue(()));
            }

            self.read_ahead(cx);
            return Poll::Pending;
        }
    }

    /// Retries a session handshake that has to wait, and runs the timer for the handshake's
    /// deadline. Ready once no handshake is waiting.
    #[cold]
    fn poll_handshake(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let pending = self.client.state().waiting_handshake();
        if let Some(pending) = pending {
            let deadline = pending.deadline(self.pipeline.context().settings.handshake_wait);
            let start = || Box::pin(sleep_until(deadline.into()));
            let timer = self.handshake_timer.get_or_insert_with(start);
            let is_overdue = timer.as_mut().poll(cx).is_ready();
            ready!(
                self.pipeline
                    .poll_handshake(&self.client, cx.waker(), is_overdue)
            );
        }

        self.handshake_timer = None;
        Poll::Ready(())
    }

    /// Whether the receive buffer has enough bytes to be handled.
    fn has_request(&self) -> bool {
        self.receive_buffer.len() >= self.wanted.max(1)
    }

    /// Whether the next request is large, and has no memory reserved yet.
    fn needs_memory(&self) -> bool {
        self.wanted > READ_AHEAD_BYTES && !self.pacer.has_input_permit()
    }

    /// Queues the connection for the memory that its next, large request needs.
    fn wait_for_memory(&mut self) {
        let blocked = Blocked::InputMemory { bytes: self.wanted };
        self.client.set_blocked(blocked);
        self.record_wait(Some(blocked));
        let limits = &self.pipeline.connections().limits;
        self.pacer
            .wait_for(Some(blocked), limits, self.receive_buffer.len());
    }

    /// Prepares to receive a large request, once the memory for that request is reserved.
    fn begin_transfer(&mut self) {
        self.client.begin_transfer();
        self.record_wait(None);
        self.receive_buffer
            .reserve_exact(self.wanted - self.receive_buffer.len());
        self.charge_receive_buffer();
    }

    /// Records for the slow log that a wait begins, or with `None` that the wait has ended. This is
    /// for waits outside of a batch of requests.
    fn record_wait(&self, blocked: Option<Blocked>) {
        let limits = &self.pipeline.connections().limits;
        let state = &mut self.client.state();
        WaitRecorder::new(self.pipeline.context(), &self.client, state, Instant::now())
            .record_input(&self.receive_buffer, 0, blocked, limits);
    }

    fn handle_buffered(&mut self) {
        let receive_buffer = std::mem::take(&mut self.receive_buffer);
        self.handle(&receive_buffer);
    }

    /// Reads once, and handles the input if that completes a request. Returns `Break` at EOF or
    /// after an error. With an empty receive buffer, the input is handled in the thread's scratch
    /// buffer, and only the rest is copied.
    fn read(&mut self, cx: &mut Context<'_>) -> Poll<ControlFlow<()>> {
        with_scratch(|scratch| {
            let bytes_max = self
                .wanted
                .max(self.pipeline.connections().limits.input.read_ahead_bytes());
            let scratch = &mut scratch[..READ_BYTES.min(bytes_max - self.receive_buffer.len())];
            let read = ready!(self.socket.poll_read(cx, scratch));
            let Ok(n @ 1..) = read else {
                if read.is_err() {
                    self.client.set_end_reason(ConnectionState::Reset);
                }
                return Poll::Ready(Break(()));
            };

            net::io_thread::count_work();
            let input = &scratch[..n];
            if self.receive_buffer.is_empty() {
                self.handle(input);
            } else {
                self.receive_buffer.extend_from_slice(input);
                if self.pacer.has_input_permit() {
                    self.client.advance_transfer(n);
                }
                if self.has_request() {
                    self.handle_buffered();
                } else {
                    self.charge_receive_buffer();
                }
            }

            if !self.receive_buffer.is_empty() {
                // A large request may take longer than the session timeout to arrive.
                self.pipeline
                    .session_tracker()
                    .touch_connection(&self.client);
            }
            Poll::Ready(Continue(()))
        })
    }

    /// Reads ahead, so that pings are noticed while the client waits for responses. This also lets
    /// a request's wait time count from its arrival, not from the end of the previous request.
    fn read_ahead(&mut self, cx: &mut Context<'_>) {
        let before = self.receive_buffer.len();
        let bytes_max = self.pipeline.connections().limits.input.read_ahead_bytes();
        with_scratch(|scratch| {
            while self.receive_buffer.len() < bytes_max {
                let scratch = &mut scratch[..READ_BYTES.min(bytes_max - self.receive_buffer.len())];
                let Poll::Ready(Ok(n @ 1..)) = self.socket.poll_read(cx, scratch) else {
                    break;
                };
                self.receive_buffer.extend_from_slice(&scratch[..n]);
                self.pacer.record_arrival(n);
            }
        });

        if self.receive_buffer.len() > before {
            self.pipeline
                .session_tracker()
                .touch_connection(&self.client);
            self.charge_receive_buffer();
        }
    }

    /// Charges the receive buffer to the input budget, unless the permit for a large request
    /// already covers the buffer.
    fn charge_receive_buffer(&mut self) {
        let is_reserved = self.pacer.has_input_permit();
        let bytes = if is_reserved {
            0
        } else {
            self.receive_buffer.capacity()
        };
        self.charge.resize_in_steps(bytes);
    }

    /// Handles `input`, which must include all bytes that were in the receive buffer.
    ///
    /// On a new connection the input may be a four-letter command, which runs here or on a pool.
    /// Otherwise the pipeline takes one batch of requests. The remaining bytes go back into the
    /// receive buffer, and the pacer learns what blocks them, if anything.
    fn handle(&mut self, input: &[u8]) {
        if self.client.phase() == Phase::New {
            match self.commands.detect(input) {
                Detection::NoCommand => {}
                Detection::More(wanted) => {
                    self.receive_buffer.extend_from_slice(input);
                    self.wanted = wanted;
                    return;
                }
                Detection::Command(command) => {
                    self.pipeline.context().stats.received.increment();
                    self.client.stats.received.fetch_add(1, Ordering::Relaxed);

                    let commands = self.commands.clone();
                    let remote = self.client.remote;
                    let argument = input[Command::LEN..].to_vec();
                    let pool = commands.pool(command);
                    let respond = move || commands.respond(command, &argument, remote);
                    if let Some(pool) = pool {
                        let run = async move { pool.run(remote.ip(), respond).await.ok() };
                        self.pending_command = Some(tokio::spawn(run));
                        return;
                    }
                    return self.respond_to_command(respond());
                }
            }
        }

        let grants = self.pacer.begin_batch();
        let received = self.pipeline.receive(&self.client, input, grants);
        self.receive_buffer
            .extend_from_slice(&input[received.consumed..]);
        self.wanted = received.wanted;

        if received.consumed > 0 && self.pacer.has_input_permit() {
            self.client.end_transfer();
        }
        self.pacer.end_batch(received.took, received.consumed);
        let limits = &self.pipeline.connections().limits;
        self.pacer
            .wait_for(received.blocked, limits, self.receive_buffer.len());
        self.charge_receive_buffer();
    }

    fn respond_to_command(&mut self, text: String) {
        self.pipeline.context().stats.sent.increment();
        self.pipeline.connections().enforce_response_budget();
        self.client.finish_with(text.into_bytes());
    }

    /// Discards all input until the client closes the connection.
    fn drain(&self, cx: &mut Context<'_>) -> Poll<()> {
        with_scratch(|scratch| {
            while let Ok(1..) = ready!(self.socket.poll_read(cx, scratch)) {}
            Poll::Ready(())
        })
    }
}

#[cfg(test)]
mod tests;

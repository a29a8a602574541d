//! The session task, which owns the connection: tries the servers in turn until one accepts the
//! session, sends requests, and reconnects when the connection is lost. Corresponds to Java's
//! `ClientCnxn.SendThread`.

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use base::ids::{SessionId, Zxid};
use proto::client::{ReplyHeader, SetWatches, WatcherEvent};
use proto::{ErrorCode, EventType, KeeperState, OpCode};
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};

use crate::connection::{Connection, Handshake, Identity, Xids, read_write_address};
use crate::{
    CLOSE_LIMIT, ClientState, ConnectFailure, Options, QueuedRequest, Shared, WatchedEvent,
    four_letter, interrupt, sasl, srv,
};

/// Reserved xids, not assigned to ordinary requests.
const NOTIFICATION: i32 = -1;
const PING: i32 = -2;
const AUTH: i32 = -4;
const SET_WATCHES: i32 = -8;

/// Backoff after all servers have failed, or after a connection was lost before it was ready for
/// requests.
const PAUSE: Duration = Duration::from_millis(500);
/// While connected to a read-only server: the interval between probes for a read-write server, and
/// each probe's timeout.
const RW_PROBE_INTERVAL: Duration = Duration::from_secs(1);

pub(super) struct Session {
    options: Options,
    shared: Arc<Shared>,
    requests: mpsc::Receiver<QueuedRequest>,
    identity: Identity,
    /// The session timeout last negotiated; initially the requested one.
    granted: Duration,
    /// The server to try next.
    next: usize,
    /// The address of the last connection.
    address: Option<SocketAddr>,
    /// The address at which the next server just reported read-write mode. The host's other
    /// addresses may be read-only.
    writer: Option<SocketAddr>,
    xids: Xids,
    /// Outstanding requests, in the order sent.
    pending: VecDeque<(i32, QueuedRequest)>,
    /// Credentials, which are sent on every connection.
    auths: Vec<Vec<u8>>,
}

/// How a session ended.
enum SessionEnd {
    Closed,
    Expired,
    AuthFailed,
}

/// How a connection ended.
enum End {
    Lost(String),
    Closed,
    AuthFailed,
}

impl<E: std::error::Error> From<E> for End {
    fn from(error: E) -> End {
        End::Lost(error.to_string())
    }
}

impl Session {
    pub(super) fn new(
        options: Options,
        password: &[u8],
        shared: Arc<Shared>,
        requests: mpsc::Receiver<QueuedRequest>,
    ) -> Session {
        let identity = Identity {
            id: SessionId::NONE,
            password: password.to_vec(),
            last_zxid: Zxid::ZERO,
            timeout: options.session_timeout,
            read_only: options.read_only,
        };
        // Starts at a random server, so that clients with the same list do not all pick the first.
        let next = getrandom::u32().unwrap_or(0) as usize % options.servers.servers.len();
        Session {
            granted: options.session_timeout,
            options,
            shared,
            requests,
            identity,
            next,
            address: None,
            writer: None,
            xids: Xids::default(),
            pending: VecDeque::new(),
            auths: Vec::new(),
        }
    }

    pub(super) async fn run(mut self) {
        let (state, event, code) = match self.keep_connected().await {
            SessionEnd::Closed => (
                ClientState::Closed,
                KeeperState::CLOSED,
                ErrorCode::SESSION_EXPIRED,
            ),
            SessionEnd::Expired => (
                ClientState::Closed,
                KeeperState::EXPIRED,
                ErrorCode::SESSION_EXPIRED,
            ),
            SessionEnd::AuthFailed => (
                ClientState::AuthFailed,
                KeeperState::AUTH_FAILED,
                ErrorCode::AUTH_FAILED,
            ),
        };

        self.set(state);
        self.emit_state(event);
        self.fail_sent(code);

        // Dropping the queue would strand a request that is just being added, and its caller would
        // wait forever.
        self.requests.close();
        while let Some(request) = self.requests.recv().await {
            self.complete(request, Err(code));
        }
    }

    /// Serves requests on one connection after another, until the session ends.
    async fn keep_connected(&mut self) -> SessionEnd {
        let shared = self.shared.clone();
        let closing = shared.closing.notified();
        tokio::pin!(closing);
        let mut should_back_off = false;
        loop {
            if std::mem::take(&mut should_back_off) {
                self.fail_queued();
                tokio::select! {
                    () = tokio::time::sleep(PAUSE) => {}
                    () = &mut closing => return SessionEnd::Closed,
                }
            }

            let connected = tokio::select! {
                connected = self.connect() => connected,
                () = &mut closing => return SessionEnd::Closed,
            };
            let Some((mut connection, handshake)) = connected else {
                should_back_off = true;
                continue;
            };
            if handshake.timeout.is_zero() {
                return SessionEnd::Expired;
            }

            let Err(end) = self.serve(&mut connection, handshake).await;
            connection.hang_up();
            match end {
                End::Lost(why) => {
                    // Backs off if the connection was lost during setup. This is how old servers
                    // reject a SASL password.
                    should_back_off = *shared.state.lock() == ClientState::Connecting;
                    self.record_failure(why, None);
                    self.set(ClientState::Connecting);
                    self.fail_sent(ErrorCode::CONNECTION_LOSS);
                    self.emit_state(KeeperState::DISCONNECTED);
                }
                End::Closed => return SessionEnd::Closed,
                End::AuthFailed => return SessionEnd::AuthFailed,
            }
        }
    }

    fn set(&self, state: ClientState) {
        *self.shared.state.lock() = state;
    }

    fn record_failure(&self, why: String, reached: Option<(String, u16)>) {
        *self.shared.last_failure.lock() = Some(ConnectFailure { why, reached });
    }

    fn emit_state(&self, state: KeeperState) {
        self.emit(state, EventType::NONE, None, Zxid::NONE);
    }

    /// Passes an event to the listener. `path` includes the chroot, which this function strips.
    fn emit(&self, state: KeeperState, kind: EventType, path: Option<&str>, zxid: Zxid) {
        let path = path.map(|path| {
            self.options
                .servers
                .relative(path)
                .unwrap_or(path.to_owned())
        });
        (self.shared.listener)(WatchedEvent {
            state,
            kind,
            path,
            zxid,
        });
    }

    /// Fails the outstanding requests. The server may or may not have executed them.
    fn fail_sent(&mut self, code: ErrorCode) {
        for (_, request) in std::mem::take(&mut self.pending) {
            self.complete(request, Err(code));
        }
    }

    /// Fails the requests that wait for a connection.
    fn fail_queued(&mut self) {
        while let Ok(request) = self.requests.try_recv() {
            if request.op == OpCode::AUTH {
                // The credentials will be sent to the next server.
                self.auths.push(request.body);
                continue;
            }
            self.complete(request, Err(ErrorCode::CONNECTION_LOSS));
        }
    }

    /// Re-resolves the servers of a `dns-srv://` connect string. Keeps the known servers if the
    /// lookup fails.
    async fn look_up_again(&mut self) {
        let Some(name) = self.options.servers.service.clone() else {
            return;
        };
        let asked = tokio::task::spawn_blocking(move || srv::look_up(&name));
        if let Ok(Ok(servers)) = asked.await {
            self.next %= servers.len();
            self.options.servers.servers = servers;
        }
    }

    /// Tries each server once. `None` if none accepted the session.
    async fn connect(&mut self) -> Option<(Connection, Handshake)> {
        let count = self.options.servers.servers.len();
        let limit = self.granted / count as u32;
        for _ in 0..count {
            let server = self.options.servers.servers[self.next].clone();
            self.next = (self.next + 1) % count;

            let first = self.writer.take();
            let last = &mut self.address;
            let tls = self.options.tls.as_deref();
            let dial = Connection::dial(&server, limit, first, last, tls, &self.identity);
            let why = match dial.await {
                Ok(connected) => return Some(connected),
                Err(why) => why,
            };

            let is_reached = four_letter::reached_server(&why);
            let why = four_letter::remedy(&why).map_or_else(|| why.to_string(), str::to_owned);
            let (host, port) = &server;
            let why = format!("{host}:{port}: {why}");
            self.record_failure(why, is_reached.then_some(server));
        }

        self.look_up_again().await;
        None
    }

    /// Serves the session on one connection: authenticates, resends credentials and watches, and
    /// then sends requests and pings, and handles responses. Returns only with the reason why the
    /// connection has ended. After a signal, closes the session and never returns.
    async fn serve(&mut self, connection: &mut Connection, handshake: Handshake) -> Result<!, End> {
        let mut interrupted = interrupt::subscribe();
        // The signal may have come during the handshake.
        if *interrupted.borrow() {
            interrupted.mark_changed();
        }

        self.granted = handshake.timeout;
        // A session created on a read-only server cannot be resumed: no other server knows it, and
        // neither does that server once it has a quorum.
        if !handshake.read_only {
            self.identity.id = handshake.id;
            self.identity.password = handshake.password;
        }
        *self.shared.session_id.lock() = handshake.id;

        self.authenticate(connection).await?;
        self.prime_connection(connection).await?;

        let (state, event) = if handshake.read_only {
            (
                ClientState::ConnectedReadOnly,
                KeeperState::CONNECTED_READ_ONLY,
            )
        } else {
            (ClientState::Connected, KeeperState::SYNC_CONNECTED)
        };
        self.set(state);
        self.emit_state(event);
        if self.options.login.is_some() {
            self.emit_state(KeeperState::SASL_AUTHENTICATED);
        }

        let mut last_sent = Instant::now();
        let mut writer = std::pin::pin!(self.find_read_write_server());
        loop {
            let ping_at = last_sent + self.granted / 3;
            let silence = connection.silence();
            tokio::select! {
                frame = connection.frame() => self.handle_frame(&frame?)?,
                request = self.requests.recv() => {
                    let Some(request) = request else {
                        // If this fails, the session is left to expire.
                        let _ = timeout(CLOSE_LIMIT, self.close_session(connection)).await;
                        return Err(End::Closed);
                    };
                    last_sent = Instant::now();
                    self.send(connection, request).await?;
                }
                _ = interrupted.changed() => {
                    let _ = self.close_session(connection).await;
                    drop(interrupted);
                    return std::future::pending().await;
                }
                () = tokio::time::sleep_until(ping_at) => {
                    last_sent = Instant::now();
                    connection.send(PING, OpCode::PING, &[]).await?;
                }
                why = silence => return Err(why.into()),
                (at, address) = &mut writer, if handshake.read_only && self.pending.is_empty() => {
                    self.next = at;
                    self.writer = Some(address);
                    return Err(End::Lost("found a read-write server".to_owned()));
                }
            }
        }
    }

    /// Probes the servers in turn until one is read-write. Returns that server's index and address.
    fn find_read_write_server(&self) -> impl Future<Output = (usize, SocketAddr)> + use<> {
        let servers = self.options.servers.servers.clone();
        let tls = self.options.tls.clone();
        let mut at = self.next;
        async move {
            loop {
                tokio::time::sleep(RW_PROBE_INTERVAL).await;
                let asked = read_write_address(&servers[at], RW_PROBE_INTERVAL, tls.as_deref());
                if let Ok(address) = asked.await {
                    return (at, address);
                }
                at = (at + 1) % servers.len();
            }
        }
    }

    /// Runs the SASL exchange, if a login is configured. SASL goes first, because the server
    /// authorizes all later requests against the resulting identity.
    async fn authenticate(&mut self, connection: &mut Connection) -> Result<(), End> {
        let Some(login) = &self.options.login else {
            return Ok(());
        };
        let limit = self.granted;
        match timeout(limit, sasl::authenticate(connection, login, &mut self.xids)).await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(sasl::Failure::Lost(why))) => Err(why.into()),
            Ok(Err(refused)) => {
                self.record_failure(refused.to_string(), None);
                Err(End::AuthFailed)
            }
            Err(_) => Err(End::Lost(format!("no SASL response within {limit:?}"))),
        }
    }

    /// Resends the credentials and watches on a new connection.
    async fn prime_connection(&mut self, connection: &mut Connection) -> Result<(), End> {
        for auth in &self.auths {
            connection.send(AUTH, OpCode::AUTH, auth).await?;
        }

        let zxid = self.identity.last_zxid;
        let packets = self.shared.watches.lock().set_watches_packets(zxid);
        for watches in packets {
            let any = |list: &Option<Vec<_>>| list.as_ref().is_some_and(|list| !list.is_empty());
            let is_persistent =
                any(&watches.persistent_watches) || any(&watches.persistent_recursive_watches);
            let (op, body) = if is_persistent {
                (OpCode::SET_WATCHES2, jute::to_vec(&watches)?)
            } else {
                // Servers before 3.6 support only this request.
                let watches = SetWatches {
                    relative_zxid: watches.relative_zxid,
                    data_watches: watches.data_watches,
                    exist_watches: watches.exist_watches,
                    child_watches: watches.child_watches,
                };
                (OpCode::SET_WATCHES, jute::to_vec(&watches)?)
            };
            connection.send(SET_WATCHES, op, &body).await?;
        }
        Ok(())
    }

    async fn send(
        &mut self,
        connection: &mut Connection,
        request: QueuedRequest,
    ) -> io::Result<()> {
        if request.op == OpCode::AUTH {
            self.auths.push(request.body.clone());
            return connection.send(AUTH, request.op, &request.body).await;
        }

        let xid = self.xids.next();
        let sent = connection.send(xid, request.op, &request.body).await;
        self.pending.push_back((xid, request));
        sent
    }

    /// Handles one frame from the server. A response with an ordinary xid must belong to the oldest
    /// outstanding request. Otherwise the connection counts as lost.
    fn handle_frame(&mut self, frame: &[u8]) -> Result<(), End> {
        let mut body = frame;
        let header: ReplyHeader = jute::read(&mut body)?;
        match header.xid {
            NOTIFICATION => self.on_notification(header.zxid, body),
            AUTH if header.err.is_ok() => Ok(()),
            AUTH => {
                // An earlier connection's failure is not the reason.
                *self.shared.last_failure.lock() = None;
                Err(End::AuthFailed)
            }
            PING | SET_WATCHES => Ok(()),
            xid => {
                let Some((expected, request)) = self.pending.pop_front() else {
                    let why = format!("response has xid {xid}, but no request is pending");
                    return Err(End::Lost(why));
                };
                if xid != expected {
                    self.complete(request, Err(ErrorCode::CONNECTION_LOSS));
                    let why = format!("response has xid {xid}, expected {expected}");
                    return Err(End::Lost(why));
                }

                if header.zxid > Zxid::ZERO {
                    self.identity.last_zxid = header.zxid;
                }
                let result = match header.err {
                    ErrorCode::OK => Ok(body.to_vec()),
                    code => Err(code),
                };
                self.complete(request, result);
                Ok(())
            }
        }
    }

    fn on_notification(&mut self, zxid: Zxid, body: &[u8]) -> Result<(), End> {
        let event: WatcherEvent<'_> = jute::from_slice(body)?;
        let path = event.path.or_empty();
        if self.shared.watches.lock().fire(event.kind, path) {
            self.emit(event.state, event.kind, Some(path), zxid);
        }
        Ok(())
    }

    /// Updates the watches that a request registers or removes, and passes the result to the
    /// caller.
    fn complete(&self, request: QueuedRequest, mut result: Result<Vec<u8>, ErrorCode>) {
        if let Some(registration) = request.watch {
            let code = result.as_ref().err().copied().unwrap_or(ErrorCode::OK);
            let removed = self.shared.watches.lock().on_response(registration, code);
            for (kind, path) in removed.iter().flatten() {
                self.emit(KeeperState::SYNC_CONNECTED, *kind, Some(path), Zxid::NONE);
                // A local removal succeeds even if the connection was lost.
                result = Ok(Vec::new());
            }
            result = removed.and(result);
        }

        // The caller may have given up.
        let _ = request.reply.send(result);
    }

    async fn close_session(&mut self, connection: &mut Connection) -> Result<(), End> {
        let xid = self.xids.next();
        connection.send(xid, OpCode::CLOSE_SESSION, &[]).await?;
        while jute::from_slice::<ReplyHeader>(&connection.frame().await?)?.xid != xid {}
        Ok(())
    }
}

//! The session task, which owns the connection: tries the servers in turn until one accepts the session, sends
//! requests, and reconnects when the connection is lost. Corresponds to Java's `ClientCnxn.SendThread`.

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use proto::client::{AuthPacket, ReplyHeader, SetWatches, WatcherEvent};
use proto::{ErrorCode, KeeperState, OpCode};
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout, timeout_at};

use crate::connection::{Connection, Handshake, Identity, packet, read_write_address};
use crate::{
    CLOSE_LIMIT, ConnectFailure, Event, Options, Request, Shared, State, four_letter, sasl, srv,
};

/// Reserved xids, not assigned to ordinary requests.
const NOTIFICATION: i32 = -1;
const PING: i32 = -2;
const AUTH: i32 = -4;
const SET_WATCHES: i32 = -8;

/// Backoff after all servers have failed, or after a connection was lost before it was ready for requests.
const PAUSE: Duration = Duration::from_millis(500);
/// While connected to a read-only server: the interval between probes for a read-write server, and each probe's
/// timeout.
const RW_PROBE_INTERVAL: Duration = Duration::from_secs(1);

pub(super) struct Session {
    options: Options,
    shared: Arc<Shared>,
    requests: mpsc::Receiver<Request>,
    identity: Identity,
    /// The session timeout last negotiated; initially the requested one.
    granted: Duration,
    /// The server to try next.
    next: usize,
    /// The address of the last connection.
    address: Option<SocketAddr>,
    /// The address at which the next server just reported read-write mode. The host's other addresses may be read-only.
    writer: Option<SocketAddr>,
    xid: i32,
    /// Outstanding requests, in the order sent.
    pending: VecDeque<(i32, Request)>,
    /// Credentials, which are sent on every connection.
    auths: Vec<Vec<u8>>,
}

/// How a connection ended.
enum End {
    Lost(io::Error),
    Closed,
    AuthFailed,
}

impl Session {
    pub(super) fn new(
        options: Options,
        password: &[u8],
        shared: Arc<Shared>,
        requests: mpsc::Receiver<Request>,
    ) -> Session {
        let identity = Identity {
            id: 0,
            password: password.to_vec(),
            last_zxid: 0,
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
            xid: 0,
            pending: VecDeque::new(),
            auths: Vec::new(),
        }
    }

    pub(super) async fn run(mut self) {
        let shared = self.shared.clone();
        let closing = shared.closing.notified();
        tokio::pin!(closing);
        let mut should_back_off = false;
        let state = loop {
            if std::mem::take(&mut should_back_off) {
                self.fail_all(ErrorCode::CONNECTION_LOSS);
                tokio::select! {
                    () = tokio::time::sleep(PAUSE) => {}
                    () = &mut closing => break KeeperState::CLOSED,
                }
            }
            let connected = tokio::select! {
                connected = self.connect() => connected,
                () = &mut closing => break KeeperState::CLOSED,
            };
            let Some((connection, handshake)) = connected else {
                should_back_off = true;
                continue;
            };
            if handshake.timeout.is_zero() {
                self.set(State::Closed);
                self.emit_state(KeeperState::EXPIRED);
                self.fail_all(ErrorCode::SESSION_EXPIRED);
                return;
            }
            match self.serve(connection, handshake).await {
                End::Lost(why) => {
                    // Backs off if the connection was lost during setup. This is how old servers reject a SASL
                    // password.
                    should_back_off = *shared.state.lock() == State::Connecting;
                    self.record_failure(why.to_string(), None);
                    self.set(State::Connecting);
                    self.fail_sent();
                    self.emit_state(KeeperState::DISCONNECTED);
                }
                End::Closed => break KeeperState::CLOSED,
                End::AuthFailed => {
                    self.set(State::AuthFailed);
                    self.emit_state(KeeperState::AUTH_FAILED);
                    self.fail_all(ErrorCode::AUTH_FAILED);
                    return;
                }
            }
        };
        self.set(State::Closed);
        self.fail_all(ErrorCode::SESSION_EXPIRED);
        self.emit_state(state);
    }

    fn set(&self, state: State) {
        *self.shared.state.lock() = state;
    }

    fn record_failure(&self, why: String, reached: Option<(String, u16)>) {
        *self.shared.last_failure.lock() = Some(ConnectFailure { why, reached });
    }

    fn emit_state(&self, state: KeeperState) {
        (self.shared.listener)(Event::of_session(state));
    }

    /// Fails the outstanding requests. The server may or may not have executed them.
    fn fail_sent(&mut self) {
        for (_, request) in std::mem::take(&mut self.pending) {
            self.complete(request, Err(ErrorCode::CONNECTION_LOSS));
        }
    }

    fn fail_all(&mut self, code: ErrorCode) {
        self.fail_sent();
        while let Ok(request) = self.requests.try_recv() {
            if request.op == OpCode::AUTH {
                // The credentials will be sent to the next server.
                self.auths.push(request.body);
                continue;
            }
            self.complete(request, Err(code));
        }
    }

    /// Re-resolves the servers of a `dns-srv://` connect string. Keeps the known servers if the lookup fails.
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
            let (tls, first) = (self.options.tls.as_ref(), self.writer.take());
            let dial = Connection::dial(
                &server,
                limit,
                first,
                &mut self.address,
                tls,
                &self.identity,
            );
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

    async fn serve(&mut self, mut connection: Connection, handshake: Handshake) -> End {
        let timeout = handshake.timeout;
        self.granted = timeout;
        // A session created on a read-only server cannot be resumed: no other server knows it, and neither does that
        // server once it has a quorum.
        if !handshake.read_only {
            self.identity.id = handshake.id;
            self.identity.password = handshake.password;
        }
        *self.shared.session_id.lock() = handshake.id;
        if let Err(end) = self.authenticate(&mut connection, timeout).await {
            connection.hang_up();
            return end;
        }
        if let Err(why) = self.prime_connection(&mut connection).await {
            return End::Lost(why);
        }
        let (state, event) = if handshake.read_only {
            (State::ConnectedReadOnly, KeeperState::CONNECTED_READ_ONLY)
        } else {
            (State::Connected, KeeperState::SYNC_CONNECTED)
        };
        self.set(state);
        self.emit_state(event);
        if self.options.login.is_some() {
            self.emit_state(KeeperState::SASL_AUTHENTICATED);
        }

        let ping_after = timeout / 3;
        let mut last_sent = Instant::now();
        let mut writer = std::pin::pin!(self.find_read_write_server());
        loop {
            let (ping_at, silence) = (last_sent + ping_after, connection.silence());
            let done = tokio::select! {
                frame = connection.frame() => match frame {
                    Ok(frame) => self.handle_frame(&frame),
                    Err(why) => Err(End::Lost(why)),
                },
                request = self.requests.recv() => match request {
                    Some(request) => {
                        last_sent = Instant::now();
                        self.send(&mut connection, request).await.map_err(End::Lost)
                    }
                    None => {
                        self.close_session(connection).await;
                        return End::Closed;
                    }
                },
                () = tokio::time::sleep_until(ping_at) => {
                    last_sent = Instant::now();
                    let ping = packet(PING, OpCode::PING, &[]);
                    match ping {
                        Ok(ping) => connection.write(&ping).await.map_err(End::Lost),
                        Err(why) => Err(End::Lost(why)),
                    }
                }
                why = silence => Err(End::Lost(why)),
                (at, address) = &mut writer, if handshake.read_only && self.pending.is_empty() => {
                    (self.next, self.writer) = (at, Some(address));
                    Err(End::Lost(io::Error::other("found a read-write server")))
                }
            };
            if let Err(end) = done {
                connection.hang_up();
                return end;
            }
        }
    }

    /// Probes the servers in turn until one is read-write. Returns that server's index and address.
    fn find_read_write_server(&self) -> impl Future<Output = (usize, SocketAddr)> + use<> {
        let (servers, tls) = (
            self.options.servers.servers.clone(),
            self.options.tls.clone(),
        );
        let mut at = self.next;
        async move {
            loop {
                tokio::time::sleep(RW_PROBE_INTERVAL).await;
                let asked = read_write_address(&servers[at], RW_PROBE_INTERVAL, tls.as_ref());
                if let Ok(address) = asked.await {
                    return (at, address);
                }
                at = (at + 1) % servers.len();
            }
        }
    }

    /// SASL goes first, because the server authorizes all later requests against the resulting identity.
    async fn authenticate(
        &mut self,
        connection: &mut Connection,
        limit: Duration,
    ) -> Result<(), End> {
        let Some(login) = &self.options.login else {
            return Ok(());
        };
        let xid = &mut self.xid;
        let next_xid = || {
            *xid = xid.checked_add(1).unwrap_or(1);
            *xid
        };
        let proved = timeout(limit, sasl::authenticate(connection, login, next_xid)).await;
        match proved {
            Ok(Ok(())) => Ok(()),
            Ok(Err(sasl::Failure::Lost(why))) => Err(End::Lost(why)),
            Ok(Err(refused)) => {
                self.record_failure(refused.to_string(), None);
                Err(End::AuthFailed)
            }
            Err(_) => Err(End::Lost(io::Error::other(format!(
                "no SASL response within {limit:?}"
            )))),
        }
    }

    /// Resends the credentials and watches on a new connection.
    async fn prime_connection(&mut self, connection: &mut Connection) -> io::Result<()> {
        for auth in &self.auths {
            connection.write(&packet(AUTH, OpCode::AUTH, auth)?).await?;
        }
        let watches = self
            .shared
            .watches
            .lock()
            .set_watches_packets(self.identity.last_zxid);
        for watches in watches {
            let lasting =
                |list: &Option<Vec<_>>| list.as_ref().is_some_and(|list| !list.is_empty());
            let packet = if lasting(&watches.persistent_watches)
                || lasting(&watches.persistent_recursive_watches)
            {
                let body = jute::to_vec(&watches).map_err(io::Error::other)?;
                packet(SET_WATCHES, OpCode::SET_WATCHES2, &body)?
            } else {
                // Servers before 3.6 support only this request.
                let watches = SetWatches {
                    relative_zxid: watches.relative_zxid,
                    data_watches: watches.data_watches,
                    exist_watches: watches.exist_watches,
                    child_watches: watches.child_watches,
                };
                let body = jute::to_vec(&watches).map_err(io::Error::other)?;
                packet(SET_WATCHES, OpCode::SET_WATCHES, &body)?
            };
            connection.write(&packet).await?;
        }
        Ok(())
    }

    async fn send(&mut self, connection: &mut Connection, request: Request) -> io::Result<()> {
        let (xid, op) = match request.op {
            OpCode::AUTH => (AUTH, OpCode::AUTH),
            op => {
                self.xid = self.xid.checked_add(1).unwrap_or(1);
                (self.xid, op)
            }
        };
        let packet = packet(xid, op, &request.body)?;
        if op == OpCode::AUTH {
            self.auths.push(request.body);
        } else {
            self.pending.push_back((xid, request));
        }
        connection.write(&packet).await
    }

    fn handle_frame(&mut self, frame: &[u8]) -> Result<(), End> {
        let mut body = frame;
        let header: ReplyHeader = jute::read(&mut body).map_err(malformed)?;
        match header.xid {
            NOTIFICATION => self.notified(header.zxid, body),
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
                    return Err(End::Lost(io::Error::other(why)));
                };
                if xid != expected {
                    self.complete(request, Err(ErrorCode::CONNECTION_LOSS));
                    let why = format!("response has xid {xid}, expected {expected}");
                    return Err(End::Lost(io::Error::other(why)));
                }
                if header.zxid > 0 {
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

    fn notified(&mut self, zxid: i64, body: &[u8]) -> Result<(), End> {
        let event: WatcherEvent<'_> = jute::from_slice(body).map_err(malformed)?;
        let path = event.path.or_empty();
        let mut watches = self.shared.watches.lock();
        if watches.fire(event.kind, path) {
            let shown = watches.shown(path).to_owned();
            drop(watches);
            (self.shared.listener)(Event {
                state: event.state,
                kind: event.kind,
                path: Some(shown),
                zxid,
            });
        }
        Ok(())
    }

    fn complete(&self, request: Request, mut result: Result<Vec<u8>, ErrorCode>) {
        if let Some(registration) = request.watch {
            let mut watches = self.shared.watches.lock();
            let code = result.as_ref().err().copied().unwrap_or(ErrorCode::OK);
            let told = watches.answered(registration, code);
            match told {
                Err(code) => result = Err(code),
                Ok(told) => {
                    let events: Vec<Event> = told
                        .iter()
                        .map(|(kind, path)| Event {
                            state: KeeperState::SYNC_CONNECTED,
                            kind: *kind,
                            path: Some(watches.shown(path).to_owned()),
                            zxid: -1,
                        })
                        .collect();
                    drop(watches);
                    if !events.is_empty() {
                        // A local removal succeeds even if the connection was lost.
                        result = result.or(Ok(Vec::new()));
                    }
                    events
                        .into_iter()
                        .for_each(|event| (self.shared.listener)(event));
                }
            }
        }
        // The caller may have given up.
        let _ = request.reply.send(result);
    }

    /// Sends closeSession. If that fails, the session is left to expire.
    async fn close_session(&mut self, mut connection: Connection) {
        self.xid = self.xid.checked_add(1).unwrap_or(1);
        let limit = Instant::now() + CLOSE_LIMIT;
        let xid = self.xid;
        let goodbye = async {
            connection
                .write(&packet(xid, OpCode::CLOSE_SESSION, &[])?)
                .await?;
            loop {
                let frame = connection.frame().await?;
                let header: ReplyHeader = jute::from_slice(&frame).map_err(io::Error::other)?;
                if header.xid == xid {
                    return Ok::<(), io::Error>(());
                }
            }
        };
        let _ = timeout_at(limit, goodbye).await;
        connection.hang_up();
    }
}

fn malformed(error: jute::Error) -> End {
    End::Lost(io::Error::other(error))
}

/// The body of an `auth` request.
pub(super) fn auth_body(scheme: &str, auth: &[u8]) -> Result<Vec<u8>, jute::Error> {
    jute::to_vec(&AuthPacket {
        kind: 0,
        scheme: scheme.into(),
        auth: auth.into(),
    })
}

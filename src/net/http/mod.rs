//! The subset of HTTP/1.1 that operators' tools need: sequential requests, request and response bodies, optional TLS. A
//! [`Site`] handles the requests. Connections, head sizes and all waits are bounded; the site bounds the
//! memory of its responses.
//!
//! Must not know what is served. Corresponds to the Jetty servers of Java's `JettyAdminServer` and
//! `PrometheusMetricsProvider`.

pub mod head;
#[cfg(test)]
mod tests;

use std::fs::File;
use std::io::{self, Read};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use base::time::WallTime;
use bytes::{Buf, Bytes, BytesMut};
use head::{Framing, HEAD_BYTES_MAX, Head, Refused};
use rustls::pki_types::CertificateDer;
use security::tls::PeerError;
use security::tls::context::Context;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use crate::fair_semaphore::{FairSemaphore, Permit};
use crate::handshakes::check_peer;
use crate::listener::{self, ACCEPT_RETRY, BACKLOG};
use crate::peer_stream::PeerStream;
use crate::slots::{ConnectionSlot, ConnectionSlots};

/// At the limit, a new connection evicts one that is silent, between two requests, or between two reads of a body.
pub(crate) const CONNECTIONS_MAX: usize = 64;
/// Limit on requests handled concurrently. Trivial requests are exempt, so that liveness probes always get through. A
/// request does not count while waiting for its body.
const CONCURRENT_REQUESTS_MAX: usize = CONNECTIONS_MAX / 2;
/// At that limit, this many sources get one spare permit each, so that one busy client cannot starve the others.
const SPARE_PERMITS_MAX: usize = CONNECTIONS_MAX / 4;
/// Limit on concurrent certificate checks. The same number of sources get one spare permit each.
const CHECKS_MAX: usize = 16;
const PIECE_BYTES: usize = 64 << 10;
/// How much of an unread body is discarded to keep the connection alive.
const UNREAD_BYTES_MAX: u64 = 64 << 10;
/// Limit on all trailer lines of a request together.
const TRAILER_BYTES_MAX: usize = 8 << 10;
/// Timeout for the first byte and the TLS handshake.
const HANDSHAKE_LIMIT: Duration = Duration::from_secs(10);
/// HSTS: a browser that has used TLS once keeps using it.
const STRICT_TRANSPORT: &str = "max-age=86400; includeSubDomains";

/// Whether a port speaks TLS.
#[derive(Clone)]
pub enum Transport {
    Plain,
    /// TLS or plaintext, detected from the first byte.
    Either(Arc<Context>),
    Tls(Arc<Context>),
}

/// An HTTP request handler.
pub trait Site: Send + Sync {
    /// Any part of the body that the handler does not read is discarded.
    fn answer<'a>(&'a self, request: &'a Request, body: &'a mut Body<'_>) -> ResponseFuture<'a>;

    /// Whether the request is trivial, and so exempt from the concurrency limit.
    fn is_quick(&self, _: &Head) -> bool {
        false
    }

    /// Called when a client uses plaintext on a port that also accepts TLS.
    fn on_plaintext(&self) {}
}

pub type ResponseFuture<'a> = Pin<Box<dyn Future<Output = Response> + Send + 'a>>;

pub struct Request {
    pub head: Head,
    pub remote: SocketAddr,
    pub is_secure: bool,
    /// The client's certificate chain, leaf first. Empty unless it identifies a user: see [`HttpPort::with_users`].
    pub certificates: Vec<CertificateDer<'static>>,
}

pub struct Response {
    pub status: u16,
    pub headers: Vec<(&'static str, String)>,
    pub content: Content,
}

pub enum Content {
    Bytes(Bytes),
    /// This many bytes of a file, from its current position. Sending is aborted if the slot is evicted.
    File(File, u64, ConnectionSlot),
}

impl Response {
    pub fn new(status: u16, content_type: &str, content: impl Into<Bytes>) -> Response {
        Response {
            status,
            headers: vec![("Content-Type", content_type.to_owned())],
            content: Content::Bytes(content.into()),
        }
    }

    /// A response whose body is just the status and its reason phrase.
    pub fn of_status(status: u16) -> Response {
        let text = format!("{status} {}\n", reason(status));
        Response::new(status, "text/plain;charset=utf-8", text)
    }

    pub fn with(mut self, name: &'static str, value: impl Into<String>) -> Response {
        self.headers.push((name, value.into()));
        self
    }
}

fn reason(status: u16) -> &'static str {
    match status {
        200 => "OK",
        204 => "No Content",
        304 => "Not Modified",
        400 => "Bad Request",
        401 => "Unauthorized",
        403 => "Forbidden",
        404 => "Not Found",
        405 => "Method Not Allowed",
        408 => "Request Timeout",
        409 => "Conflict",
        413 => "Content Too Large",
        429 => "Too Many Requests",
        431 => "Request Header Fields Too Large",
        500 => "Internal Server Error",
        501 => "Not Implemented",
        503 => "Service Unavailable",
        505 => "HTTP Version Not Supported",
        _ => "Unknown",
    }
}

/// An HTTP listener.
pub struct HttpPort {
    listener: TcpListener,
    transport: Transport,
    users: Option<Arc<Context>>,
    /// Idle timeout of a connection.
    idle: Duration,
    site: Arc<dyn Site>,
    /// Limits the requests handled concurrently.
    permits: FairSemaphore,
    /// Limits concurrent certificate checks, which keep running after their connection closes.
    checks: FairSemaphore,
}

impl HttpPort {
    /// Binds the port. Must be called inside the runtime.
    pub fn bind(
        address: SocketAddr,
        transport: Transport,
        idle: Duration,
        site: Arc<dyn Site>,
    ) -> io::Result<HttpPort> {
        Ok(HttpPort {
            listener: TcpListener::from_std(listener::bind(address, BACKLOG, false)?.into())?,
            transport,
            users: None,
            idle,
            site,
            permits: FairSemaphore::new(CONCURRENT_REQUESTS_MAX, SPARE_PERMITS_MAX),
            checks: FairSemaphore::new(CHECKS_MAX, CHECKS_MAX),
        })
    }

    /// Passes client certificates to the site if `users` trusts them. A client with any other certificate is served as
    /// if it had none.
    pub fn with_users(self, users: Option<Arc<Context>>) -> HttpPort {
        HttpPort { users, ..self }
    }

    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr()
    }

    /// Accepts connections until the runtime shuts down.
    pub async fn run(self) {
        let port = Arc::new(self);
        let slots = ConnectionSlots::new(CONNECTIONS_MAX);
        loop {
            match crate::descriptors::accept(&port.listener).await {
                Ok((tcp, remote)) => {
                    let Some(slot) = slots.enter(remote.ip()) else {
                        tracing::warn!(
                            "closing the HTTP connection of {remote}: {CONNECTIONS_MAX} requests are already in \
                             progress"
                        );
                        continue;
                    };
                    let port = port.clone();
                    tokio::spawn(async move {
                        if let Err(e) = port.serve(tcp, remote, slot).await {
                            tracing::debug!(%remote, "HTTP connection ended: {e}");
                        }
                    });
                }
                Err(e) => {
                    tracing::warn!("cannot accept an HTTP connection: {e}");
                    tokio::time::sleep(ACCEPT_RETRY).await;
                }
            }
        }
    }

    async fn serve(
        &self,
        tcp: TcpStream,
        remote: SocketAddr,
        slot: ConnectionSlot,
    ) -> io::Result<()> {
        let remote = SocketAddr::new(remote.ip().to_canonical(), remote.port());
        let limit = HANDSHAKE_LIMIT.min(self.idle);
        let Some(stream) = slot.wait(limit, self.begin(tcp, remote)).await? else {
            return Ok(());
        };
        let chain = stream.peer_certificates().unwrap_or_default();
        let mut connection = Connection {
            certificates: slot.wait(limit, self.of_user(chain, remote)).await?,
            is_secure: stream.tls().is_some(),
            stream,
            slot,
            remote,
            input: BytesMut::new(),
            idle: self.idle,
        };
        while connection.serve_one(self).await? {
            // The client may have pipelined more requests. Yield to this thread's other connections first.
            connection.slot.pause().await?;
        }
        connection.end().await;
        Ok(())
    }

    /// Returns the chain if it identifies a user, otherwise an empty one.
    async fn of_user(
        &self,
        chain: Vec<CertificateDer<'static>>,
        remote: SocketAddr,
    ) -> io::Result<Vec<CertificateDer<'static>>> {
        let Some(users) = self.users.clone().filter(|_| !chain.is_empty()) else {
            return Ok(Vec::new());
        };
        let check = move || users.check_client(&chain).map(|()| chain);
        let checked = self.checks.run(remote.ip(), check).await?;
        let untrusted = |why: &PeerError| tracing::info!(%remote, "client certificate not accepted as a user identity: {why}");
        Ok(checked.inspect_err(untrusted).unwrap_or_default())
    }

    /// Does the TLS handshake, if any. Returns `None` if the client closed without sending anything.
    async fn begin(&self, tcp: TcpStream, remote: SocketAddr) -> io::Result<Option<PeerStream>> {
        let context = match &self.transport {
            Transport::Plain => return Ok(Some(PeerStream::plain(tcp))),
            Transport::Tls(context) => context,
            Transport::Either(context) => {
                let mut first = [0];
                if tcp.peek(&mut first).await? == 0 {
                    return Ok(None);
                }
                if first[0] != TLS_HANDSHAKE {
                    self.site.on_plaintext();
                    return Ok(Some(PeerStream::plain(tcp)));
                }
                context
            }
        };
        let current = context.current();
        let stream = PeerStream::accept(tcp, current.server.clone()).await?;
        let checks = &self.checks;
        let ip = remote.ip();
        if let Err(why) = check_peer(checks, context, current, stream.tls(), ip, None).await {
            tracing::warn!(%remote, "a certificate is not accepted: {why}");
            return Err(why);
        }
        Ok(Some(stream))
    }
}

/// The first byte of a TLS handshake.
const TLS_HANDSHAKE: u8 = 0x16;

struct Connection {
    stream: PeerStream,
    slot: ConnectionSlot,
    remote: SocketAddr,
    certificates: Vec<CertificateDer<'static>>,
    is_secure: bool,
    /// Receive buffer.
    input: BytesMut,
    idle: Duration,
}

impl Connection {
    /// Serves one request. Returns whether another one may follow.
    async fn serve_one(&mut self, port: &HttpPort) -> io::Result<bool> {
        let head = read_head(&mut self.stream, &mut self.input);
        let head = match self.slot.wait(self.idle, head).await {
            Ok(None) => return Ok(false),
            Err(e) if e.kind() == io::ErrorKind::TimedOut => return Ok(false),
            Err(e) => return Err(e),
            Ok(Some(Ok(head))) => head,
            Ok(Some(Err(Refused(status)))) => {
                self.send(Response::of_status(status), true, false).await?;
                return Ok(false);
            }
        };
        let request = Request {
            head,
            remote: self.remote,
            is_secure: self.is_secure,
            certificates: self.certificates.clone(),
        };
        let head = &request.head;
        let mut body = Body {
            left: match head.framing {
                Framing::Length(len) => BodyState::Bytes(len),
                Framing::Chunked => BodyState::Chunk,
            },
            owes_continue: head.expects_continue,
            connection: self,
            permit: port.permits.take(request.remote.ip()),
            permits: &port.permits,
        };
        let mut response = match &*head.method {
            "TRACE" => Response::of_status(403),
            _ if body.permit.is_none() && !port.site.is_quick(head) => Response::of_status(503),
            _ => port.site.answer(&request, &mut body).await,
        };
        body.permit = None;
        let keeps_alive = head.keeps_alive && body.skip().await;
        if head.method == "HEAD" && matches!(response.content, Content::File(..)) {
            response.content = Content::Bytes(Bytes::new());
        }
        self.send(response, head.method != "HEAD", keeps_alive)
            .await?;
        Ok(keeps_alive)
    }

    /// Reads more input. EOF is an error.
    async fn read_more(&mut self) -> io::Result<()> {
        // Yield, because a large body may arrive as fast as this task reads.
        self.slot.pause().await?;
        self.input.reserve(PIECE_BYTES);
        let read = self.stream.read_buf(&mut self.input);
        match self.slot.wait(self.idle, read).await? {
            0 => Err(io::ErrorKind::UnexpectedEof.into()),
            _ => Ok(()),
        }
    }

    async fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        for piece in bytes.chunks(PIECE_BYTES) {
            let written = self.stream.write_all(piece);
            self.slot.wait(self.idle, written).await?;
        }
        Ok(())
    }

    async fn send(
        &mut self,
        response: Response,
        with_content: bool,
        keeps_alive: bool,
    ) -> io::Result<()> {
        let len = match &response.content {
            Content::Bytes(bytes) => bytes.len() as u64,
            Content::File(_, len, _) => *len,
        };
        let status = response.status;
        let mut head = format!("HTTP/1.1 {status} {}\r\n", reason(status));
        let mut put = |name: &str, value: &str| head.extend([name, ": ", value, "\r\n"]);
        for (name, value) in &response.headers {
            put(name, value);
        }
        put("Date", &http_date(WallTime::now()));
        put("Content-Length", &len.to_string());
        put("X-Content-Type-Options", "nosniff");
        if self.is_secure {
            put("Strict-Transport-Security", STRICT_TRANSPORT);
        }
        put(
            "Connection",
            if keeps_alive { "keep-alive" } else { "close" },
        );
        head.push_str("\r\n");
        match response.content {
            Content::Bytes(bytes) if with_content => {
                // A small response goes out in one packet, and a large one is not copied.
                let (begin, rest) = bytes.split_at(bytes.len().min(PIECE_BYTES));
                self.write(&[head.as_bytes(), begin].concat()).await?;
                self.write(rest).await
            }
            Content::Bytes(_) => self.write(head.as_bytes()).await,
            Content::File(file, len, slot) => {
                self.write(head.as_bytes()).await?;
                tokio::select! {
                    sent = self.send_file(file, len) => sent,
                    () = slot.lost() => Err(io::Error::other("evicted: too many concurrent file downloads")),
                }
            }
        }
    }

    async fn send_file(&mut self, mut file: File, len: u64) -> io::Result<()> {
        let mut left = len;
        while left > 0 {
            let read = tokio::task::spawn_blocking(move || {
                let mut piece = vec![0; left.min(4 * PIECE_BYTES as u64) as usize];
                file.read_exact(&mut piece).map(|()| (file, piece))
            });
            let piece;
            (file, piece) = read.await.map_err(io::Error::other)??;
            left -= piece.len() as u64;
            self.write(&piece).await?;
        }
        Ok(())
    }

    /// Lingering close, so that the last response arrives: closing with unread input makes the client lose any data not
    /// read yet.
    async fn end(mut self) {
        if self.stream.shutdown().await.is_err() {
            return;
        }
        let mut rest = self.stream.take(UNREAD_BYTES_MAX);
        let mut sink = tokio::io::sink();
        let drain = tokio::io::copy(&mut rest, &mut sink);
        let _ = self.slot.wait(Duration::from_secs(1), drain).await;
    }
}

/// `Sun, 06 Nov 1994 08:49:37 GMT`
fn http_date(time: WallTime) -> String {
    time.utc("%a, %d %b %Y %T GMT")
}

/// Returns `None` at EOF.
async fn read_head(
    stream: &mut PeerStream,
    input: &mut BytesMut,
) -> io::Result<Option<Result<Head, Refused>>> {
    loop {
        match head::parse(input) {
            Ok(Some((head, len))) => {
                input.advance(len);
                return Ok(Some(Ok(head)));
            }
            Ok(None) => {}
            Err(refused) => return Ok(Some(Err(refused))),
        }
        input.reserve(HEAD_BYTES_MAX);
        if stream.read_buf(input).await? == 0 {
            return Ok(None);
        }
    }
}

/// The body of a request.
pub struct Body<'a> {
    connection: &'a mut Connection,
    left: BodyState,
    /// The client waits for `100 Continue` before sending the body.
    owes_continue: bool,
    /// The request's permit under the concurrency limit.
    permit: Option<Permit>,
    permits: &'a FairSemaphore,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum BodyState {
    Bytes(u64),
    /// A chunk-size line.
    Chunk,
    /// The rest of a chunk, and then a CRLF.
    ChunkBytes(u64),
    /// Lines after the last chunk, up to an empty one. They may take this many more bytes.
    Trailer(usize),
}

impl Body<'_> {
    pub fn is_empty(&self) -> bool {
        self.left == BodyState::Bytes(0)
    }

    /// Returns the next bytes, or `None` at the end of the body. Releases the request's permit while waiting for them.
    pub async fn next(&mut self) -> io::Result<Option<Bytes>> {
        let had_permit = self.permit.take().is_some();
        let piece = self.read().await?;
        if had_permit {
            let permits = self.permits;
            let Connection { slot, idle, .. } = &*self.connection;
            self.permit = Some(slot.wait(*idle, permits.wait()).await?);
        }
        Ok(piece)
    }

    async fn read(&mut self) -> io::Result<Option<Bytes>> {
        if self.owes_continue && !self.is_empty() {
            self.owes_continue = false;
            self.connection
                .write(b"HTTP/1.1 100 Continue\r\n\r\n")
                .await?;
        }
        let bad = |Refused(_)| io::Error::from(io::ErrorKind::InvalidData);
        loop {
            let input = &mut self.connection.input;
            // The next state, and the length of the line that leads there.
            let next = match &mut self.left {
                BodyState::Bytes(0) => return Ok(None),
                BodyState::ChunkBytes(0) => {
                    let end = head::crlf_line(input, 0).map_err(bad)?;
                    end.map(|(_, len)| (BodyState::Chunk, len))
                }
                BodyState::Bytes(_) | BodyState::ChunkBytes(_) if input.is_empty() => None,
                BodyState::Bytes(left) | BodyState::ChunkBytes(left) => {
                    let len = u64::min(*left, input.len() as u64);
                    *left -= len;
                    return Ok(Some(input.split_to(len as usize).freeze()));
                }
                BodyState::Chunk => match head::chunk_line(input).map_err(bad)? {
                    Some((0, len)) => Some((BodyState::Trailer(TRAILER_BYTES_MAX), len)),
                    line => line.map(|(chunk, len)| (BodyState::ChunkBytes(chunk), len)),
                },
                BodyState::Trailer(left) => match head::crlf_line(input, *left).map_err(bad)? {
                    Some(([], len)) => Some((BodyState::Bytes(0), len)),
                    line => {
                        line.map(|(_, len)| (BodyState::Trailer(left.saturating_sub(len)), len))
                    }
                },
            };
            if let Some((state, len)) = next {
                self.left = state;
                input.advance(len);
            } else {
                self.connection.read_more().await?;
            }
        }
    }

    /// The whole body. `None` if it is longer than `bytes_max`.
    pub async fn whole(&mut self, bytes_max: usize) -> io::Result<Option<Vec<u8>>> {
        let mut whole = Vec::new();
        while let Some(piece) = self.next().await? {
            if whole.len() + piece.len() > bytes_max {
                return Ok(None);
            }
            whole.extend_from_slice(&piece);
        }
        Ok(Some(whole))
    }

    /// Discards the rest of the body. Returns whether the start of the next request is known.
    async fn skip(&mut self) -> bool {
        // Without `100 Continue` the client may or may not send the body, so the start of the next request is unknown.
        if self.owes_continue && !self.is_empty() {
            return false;
        }
        matches!(self.whole(UNREAD_BYTES_MAX as usize).await, Ok(Some(_)))
    }
}

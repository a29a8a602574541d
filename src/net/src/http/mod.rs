//! The HTTP/1 server for operators' tools, with optional TLS. Hyper speaks the protocol, and a
//! [`Site`] handles the requests. This module bounds connections, head sizes and all waits; the
//! site bounds the memory of its responses.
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

use bytes::Bytes;
use head::Head;
use http_body_util::BodyExt;
use http_body_util::channel::{Channel, Sender};
use hyper::body::{Body as _, Incoming};
pub use hyper::{Method, StatusCode};
use rustls::pki_types::CertificateDer;
use security::tls::PeerError;
use security::tls::context::TlsContext;
use telemetry::logging::RepeatFilter;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, DuplexStream};
use tokio::net::TcpStream;
use tokio::sync::{mpsc, oneshot};

use crate::fair_semaphore::{FairSemaphore, Permit};
use crate::handshakes::check_peer;
use crate::listener;
use crate::listener::{Listener, PerFamily};
use crate::peer_stream::PeerStream;
use crate::slots::{ConnectionSlot, ConnectionSlots};

/// Limit on the connections of one port. At the limit, a new connection evicts one that is silent,
/// between two requests, or between two reads of a body.
pub(crate) const CONNECTIONS_MAX: usize = 64;
/// Limit on requests handled concurrently. Trivial requests are exempt, so that liveness probes
/// always get through. A request does not count while waiting for its body.
const CONCURRENT_REQUESTS_MAX: usize = CONNECTIONS_MAX / 2;
/// At that limit, this many sources get one spare permit each, so that one busy client cannot
/// starve the others.
const SPARE_PERMITS_MAX: usize = CONNECTIONS_MAX / 4;
/// Limit on concurrent certificate checks. The same number of sources get one spare permit each.
const CHECKS_MAX: usize = 16;
/// Size limit for a request's head and for its trailers. Jetty has the same limit for the head.
const HEAD_BYTES_MAX: usize = 8 << 10;
/// The unit of sending, the limit on each of hyper's buffers, and how much input hyper can get
/// without yielding. The last three pieces of a response share one idle timeout, so larger pieces
/// would cut off slow readers.
const PIECE_BYTES: usize = 16 << 10;
/// The unit of reading a file.
const READ_BYTES: u64 = 256 << 10;
/// How much of an unread body is discarded to keep the connection alive.
const UNREAD_BYTES_MAX: usize = 64 << 10;
/// Timeout for the first byte and the TLS handshake.
const HANDSHAKE_LIMIT: Duration = Duration::from_secs(10);
const LINGER_LIMIT: Duration = Duration::from_secs(1);
/// HSTS: a browser that has used TLS once keeps using it.
const STRICT_TRANSPORT: &str = "max-age=86400; includeSubDomains";

/// Whether a port speaks TLS.
#[derive(Clone)]
pub enum Transport {
    Plain,
    /// TLS or plaintext, detected from the first byte.
    Either(Arc<TlsContext>),
    Tls(Arc<TlsContext>),
}

/// An HTTP request handler.
pub trait Site: Send + Sync {
    /// Any part of the body that the handler does not read is discarded.
    fn answer<'a>(&'a self, request: &'a HttpRequest, body: &'a mut Body<'_>)
    -> ResponseFuture<'a>;

    /// Whether the request is trivial, and so exempt from the concurrency limit.
    fn is_quick(&self, _: &Head) -> bool {
        false
    }

    /// Called when a client uses plaintext on a port that also accepts TLS.
    fn on_plaintext(&self) {}
}

pub type ResponseFuture<'a> = Pin<Box<dyn Future<Output = Response> + Send + 'a>>;

pub struct HttpRequest {
    pub head: Head,
    pub remote: SocketAddr,
    pub is_secure: bool,
    /// The client's certificate chain, leaf first. Empty unless it identifies a user: see
    /// [`HttpPort::with_users`].
    pub certificates: Vec<CertificateDer<'static>>,
}

pub struct Response {
    pub status: StatusCode,
    pub headers: Vec<(&'static str, String)>,
    pub content: Content,
}

pub enum Content {
    Bytes(Bytes),
    /// This many bytes of a file, from its current position. Sending is aborted if the slot is
    /// evicted.
    File(File, u64, ConnectionSlot),
}

impl Response {
    pub fn new(status: StatusCode, content_type: &str, content: impl Into<Bytes>) -> Response {
        Response {
            status,
            headers: vec![("Content-Type", content_type.to_owned())],
            content: Content::Bytes(content.into()),
        }
    }

    /// A response whose body is just the status and its reason phrase.
    pub fn of_status(status: StatusCode) -> Response {
        Response::new(status, "text/plain;charset=utf-8", format!("{status}\n"))
    }

    /// Refuses a request's method.
    pub fn not_allowed(methods: &str) -> Response {
        Response::of_status(StatusCode::METHOD_NOT_ALLOWED).with("Allow", methods)
    }

    pub fn with(mut self, name: &'static str, value: impl Into<String>) -> Response {
        self.headers.push((name, value.into()));
        self
    }
}

/// An HTTP listener.
pub struct HttpPort {
    listener: Listener,
    transport: Transport,
    users: Option<Arc<TlsContext>>,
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
        addresses: impl Into<PerFamily<SocketAddr>>,
        transport: Transport,
        idle: Duration,
        site: Arc<dyn Site>,
    ) -> io::Result<HttpPort> {
        Ok(HttpPort {
            listener: Listener::bind(addresses.into())?,
            transport,
            users: None,
            idle,
            site,
            permits: FairSemaphore::new(CONCURRENT_REQUESTS_MAX, SPARE_PERMITS_MAX),
            checks: FairSemaphore::new(CHECKS_MAX, CHECKS_MAX),
        })
    }

    /// Passes client certificates to the site if `users` trusts them. A client with any other
    /// certificate is served as if it had none.
    pub fn with_users(self, users: Option<Arc<TlsContext>>) -> HttpPort {
        HttpPort { users, ..self }
    }

    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr()
    }

    /// Accepts connections until the runtime shuts down.
    pub async fn run(self) {
        let port = Arc::new(self);
        let slots = ConnectionSlots::new(CONNECTIONS_MAX);
        let mut trouble = RepeatFilter::default();

        loop {
            let (tcp, remote) = listener::accept(&port.listener, "HTTP", &mut trouble).await;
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
    }

    /// Serves one connection: does the TLS handshake, checks whether the client's certificate
    /// identifies a user, and then handles the requests.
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
        let connection = Connection {
            port: self,
            certificates: slot
                .wait(limit, self.check_user_chain(chain, remote))
                .await?,
            stream,
            slot,
            remote,
        };
        connection.run().await
    }

    /// Returns the chain if it identifies a user, otherwise an empty one.
    async fn check_user_chain(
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

    /// Does the TLS handshake, if any. Returns `None` if the client closed without sending
    /// anything.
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

/// A request from hyper, and the way back for its response.
type Exchange = (
    hyper::Request<Incoming>,
    oneshot::Sender<hyper::Response<Channel<Bytes>>>,
);

/// Runs hyper until the connection ends. Hyper passes on one request at a time.
async fn run_hyper(
    input: &mut (dyn AsyncRead + Send + Unpin),
    output: &mut (dyn AsyncWrite + Send + Unpin),
    exchanges: mpsc::Sender<Exchange>,
) -> hyper::Result<()> {
    let service = hyper::service::service_fn(move |request| {
        let (responder, response) = oneshot::channel();
        // A failure drops the responder, which ends the connection.
        let _ = exchanges.try_send((request, responder));
        response
    });

    let connection = hyper::server::conn::http1::Builder::new()
        .half_close(true)
        .title_case_headers(true)
        .preserve_header_case(true)
        .max_header_size(HEAD_BYTES_MAX)
        .max_buf_size(PIECE_BYTES)
        .serve_connection(
            hyper_util::rt::TokioIo::new(tokio::io::join(input, output)),
            service,
        );
    connection.await
}

/// Returns the extensions that make hyper send these header names as they are spelled, because
/// scripts search for Java's `last_zxid`. Hyper only creates such extensions while parsing a
/// request, so this has hyper parse a dummy request with the same names.
async fn header_case_extensions(headers: &[(&str, String)]) -> hyper::http::Extensions {
    let lines = String::from_iter(headers.iter().map(|(name, _)| format!("{name}:\n")));
    let request = format!("GET / HTTP/1.0\n{lines}\n");

    let (sender, mut exchanges) = mpsc::channel::<Exchange>(1);
    let parsed = async {
        exchanges
            .recv()
            .await
            .map(|(request, _)| request.extensions().clone())
    };

    let mut input = request.as_bytes();
    let mut output = tokio::io::sink();
    let (_, extensions) = tokio::join!(run_hyper(&mut input, &mut output, sender), parsed);
    extensions.unwrap_or_default()
}

/// Copies the client's bytes to hyper. The pipe bounds hyper's work in one poll: reading from the
/// socket itself, hyper would not yield while an endless chunk size keeps arriving.
async fn forward(mut stream: PeerStream, mut pipe: DuplexStream) -> io::Result<u64> {
    let mut first = Vec::with_capacity(HEAD_BYTES_MAX);
    stream.read_buf(&mut first).await?;
    pipe.write_all(&head::rewrite_like_jetty(&first)).await?;
    tokio::io::copy(&mut stream, &mut pipe).await
}

/// One HTTP connection. This type enforces the timeouts, because hyper has none here: whenever
/// hyper waits for the client, the connection waits for hyper in its slot.
struct Connection<'a> {
    port: &'a HttpPort,
    stream: PeerStream,
    slot: ConnectionSlot,
    remote: SocketAddr,
    certificates: Vec<CertificateDer<'static>>,
}

impl Connection<'_> {
    /// Runs hyper and the site's handlers side by side until no request follows, and then closes
    /// the connection.
    async fn run(mut self) -> io::Result<()> {
        let (pipe, mut input) = tokio::io::duplex(PIECE_BYTES);
        let (sender, exchanges) = mpsc::channel(1);
        let mut output = self.stream.clone();

        let transfer = async {
            let forwarding = forward(self.stream.clone(), pipe);
            // An error in the input only closes the pipe: the last response is still to be sent.
            let _ = tokio::join!(forwarding, run_hyper(&mut input, &mut output, sender));
            // `serve_all` notices the end, after the site's handler has finished.
            std::future::pending().await
        };
        tokio::select! {
            biased;
            () = transfer => {}
            served = self.serve_all(exchanges) => served?,
        }

        // Lingering close, so that the last response arrives: closing with unread input makes the
        // client lose any data not read yet.
        let _ = self.stream.shutdown().await;
        let mut rest = self.stream.take(UNREAD_BYTES_MAX as u64);
        let mut sink = tokio::io::sink();
        self.slot
            .wait(LINGER_LIMIT, tokio::io::copy(&mut rest, &mut sink))
            .await?;
        Ok(())
    }

    /// Serves requests until hyper has ended, or the client is idle for too long.
    async fn serve_all(&self, mut exchanges: mpsc::Receiver<Exchange>) -> io::Result<()> {
        loop {
            match self.wait(async { Ok(exchanges.recv().await) }).await {
                Ok(Some(exchange)) => self.serve_one(exchange).await?,
                Err(e) if e.kind() != io::ErrorKind::TimedOut => return Err(e),
                _ => return Ok(()),
            }
            // The client may have pipelined more requests. Yield to this thread's other connections
            // first.
            self.slot.pause().await?;
        }
    }

    /// Handles one request, and hands the response to hyper: first the head, with the headers that
    /// every response has, and then the content piece by piece.
    async fn serve_one(&self, (request, responder): Exchange) -> io::Result<()> {
        let with_content = request.method() != Method::HEAD;
        let (response, keeps_alive) = match Head::of(&request) {
            Ok(head) => self.answer(head, request.into_body()).await,
            Err(status) => (Response::of_status(status), false),
        };

        let len = match &response.content {
            Content::Bytes(bytes) => bytes.len() as u64,
            Content::File(_, len, _) => *len,
        };
        let mut builder = hyper::Response::builder().status(response.status);
        for (name, value) in &response.headers {
            builder = builder.header(*name, value);
        }
        builder = builder
            .header("content-length", len)
            .header("x-content-type-options", "nosniff");
        if self.stream.tls().is_some() {
            builder = builder.header("strict-transport-security", STRICT_TRANSPORT);
        }
        if !keeps_alive {
            builder = builder.header("connection", "close");
        }

        let (mut output, content) = Channel::new(1);
        let mut message = builder.body(content).map_err(io::Error::other)?;
        *message.extensions_mut() = header_case_extensions(&response.headers).await;
        // If hyper has ended, the next wait notices.
        let _ = responder.send(message);

        match response.content {
            _ if !with_content => Ok(()),
            Content::Bytes(bytes) => self.send(&mut output, bytes).await,
            Content::File(file, len, slot) => tokio::select! {
                sent = self.send_file(&mut output, file, len) => sent,
                () = slot.lost() => Err(io::Error::other("evicted: too many concurrent file downloads")),
            },
        }
    }

    /// Has the site answer a request. Returns the response, and whether another request may follow.
    ///
    /// TRACE gets 403, and a request over the concurrency limit gets 503 unless it is trivial. The
    /// connection is kept alive only if the unread rest of the body can be discarded.
    async fn answer(&self, head: Head, incoming: Incoming) -> (Response, bool) {
        let HttpPort { site, permits, .. } = self.port;
        let expects_continue = head
            .header("expect")
            .is_some_and(|value| value.eq_ignore_ascii_case("100-continue"));
        let request = HttpRequest {
            head,
            remote: self.remote,
            is_secure: self.stream.tls().is_some(),
            certificates: self.certificates.clone(),
        };

        let mut body = Body {
            connection: self,
            owes_continue: expects_continue && !incoming.is_end_stream(),
            incoming,
            permit: permits.take(self.remote.ip()),
        };

        let response = if request.head.method == Method::TRACE {
            Response::of_status(StatusCode::FORBIDDEN)
        } else if body.permit.is_none() && !site.is_quick(&request.head) {
            Response::of_status(StatusCode::SERVICE_UNAVAILABLE)
        } else {
            site.answer(&request, &mut body).await
        };
        body.permit = None;

        // Without `100 Continue` the client may or may not send the body.
        if request.head.is_last || body.owes_continue {
            return (response, false);
        }
        let is_skipped = matches!(body.whole(UNREAD_BYTES_MAX).await, Ok(Some(_)));
        (response, is_skipped)
    }

    /// Passes bytes to hyper in pieces, each within the idle timeout.
    async fn send(&self, output: &mut Sender<Bytes>, bytes: Bytes) -> io::Result<()> {
        for piece in bytes.chunks(PIECE_BYTES) {
            let sent = output.send_data(bytes.slice_ref(piece));
            self.wait(async { sent.await.map_err(io::Error::other) })
                .await?;
        }
        Ok(())
    }

    /// Sends `len` bytes of a file, which is read on a blocking thread.
    async fn send_file(
        &self,
        output: &mut Sender<Bytes>,
        mut file: File,
        len: u64,
    ) -> io::Result<()> {
        let mut left = len;
        while left > 0 {
            let read = tokio::task::spawn_blocking(move || {
                let mut piece = vec![0; left.min(READ_BYTES) as usize];
                file.read_exact(&mut piece).map(|()| (file, piece))
            });
            let piece;
            (file, piece) = read.await.map_err(io::Error::other)??;

            left -= piece.len() as u64;
            self.send(output, piece.into()).await?;
        }
        Ok(())
    }

    /// Waits for the client. Fails after the idle timeout, or if the connection is evicted.
    async fn wait<T>(&self, done: impl Future<Output = io::Result<T>>) -> io::Result<T> {
        self.slot.wait(self.port.idle, done).await
    }
}

/// The body of a request.
pub struct Body<'a> {
    connection: &'a Connection<'a>,
    incoming: Incoming,
    /// The client waits for `100 Continue`, which hyper sends at the first read.
    owes_continue: bool,
    /// The request's permit under the concurrency limit.
    permit: Option<Permit>,
}

impl Body<'_> {
    /// Returns the next bytes, or `None` at the end of the body. Releases the request's permit
    /// while waiting for them.
    pub async fn next(&mut self) -> io::Result<Option<Bytes>> {
        if self.incoming.is_end_stream() {
            return Ok(None);
        }

        let connection = self.connection;
        let had_permit = self.permit.take().is_some();
        self.owes_continue = false;

        // Yield, because a large body may arrive as fast as this task reads.
        connection.slot.pause().await?;
        let invalid = |e| io::Error::new(io::ErrorKind::InvalidData, e);
        let read = async { self.incoming.frame().await.transpose().map_err(invalid) };
        let frame = connection.wait(read).await?;

        if had_permit {
            self.permit = Some(connection.wait(connection.port.permits.wait()).await?);
        }
        // The only frame without data is the last one, with the trailers.
        Ok(frame.and_then(|frame| frame.into_data().ok()))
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
}

//! One TLS connection: converts between plaintext and TLS records. The socket is an argument, so
//! any socket type works, and any thread can write while another reads.
//!
//! Must not know about readiness, tasks or the content. Corresponds to Netty's `SslHandler` and
//! Java's `SSLSocket`.

use std::cell::RefCell;
use std::io::{self, IoSlice, Read, Write};
use std::sync::Arc;

use base::locks::{Mutex, Rank};
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::server::{Accepted, Acceptor};
use rustls::{ClientConfig, ClientConnection, Connection, HandshakeKind};

use super::ServerConfigs;

/// Maximum plaintext encrypted per call.
const WRITE_BYTES: usize = 64 << 10;
/// Maximum size of one socket read.
const READ_BYTES: usize = 32 << 10;
/// After this many received bytes that carry no plaintext, the reader yields to the thread's other
/// connections. The peer may send endless key updates, padding and empty records.
const OVERHEAD_BYTES_MAX: usize = 24 << 10;
/// Limit on bytes received during a handshake: enough for a hello and the longest certificate
/// chain. Otherwise the peer could send megabytes of empty records as early data, while other
/// connections wait for the thread.
const HANDSHAKE_BYTES_MAX: usize = 128 << 10;

thread_local! {
    static RECORDS: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
}

/// Frees this thread's read buffer. The next read allocates a new one.
pub fn free_read_buffer() {
    RECORDS.set(Vec::new());
}

/// The TLS state of one connection. Does not own the socket: each method that does I/O takes a
/// non-blocking socket as an argument.
pub struct Session {
    state: Mutex<TlsState>,
}

struct TlsState {
    phase: Phase,
    /// Plaintext bytes that were encrypted, but whose records are not all sent yet. They are
    /// reported as written only once all are sent. Until then the caller must pass the same bytes
    /// again.
    unreported: usize,
    /// Received records that did not fit into the reader's buffer.
    ahead: Vec<u8>,
    /// Received bytes that produced no plaintext, since the reader last yielded.
    overhead: usize,
    /// Bytes received during the handshake.
    handshake_bytes: usize,
    /// The position in the outgoing messages, if each message must end a record: see
    /// [`Session::with_record_per_message`].
    framing: Option<Framing>,
}

/// Whether the connection has a rustls configuration yet.
enum Phase {
    /// A server waits for the client's hello, from which it chooses its configuration.
    Accepting(Acceptor, Arc<ServerConfigs>),
    /// The rest of the handshake, and all that follows.
    Configured(Connection),
}

/// The position in a stream of messages, each of which begins with its length in four bytes.
#[derive(Clone, Default)]
struct Framing {
    /// The current message's length, as far as the four bytes of that length have passed.
    length: usize,
    /// The bytes of the current message that have passed, including those of the length.
    passed: usize,
}

/// Whether a handshake is done, or which socket readiness it waits for.
#[derive(Debug, PartialEq, Eq)]
pub enum Handshake {
    Done,
    Readable,
    Writable,
}

impl Session {
    /// Creates the session of an inbound connection.
    pub fn server(configs: Arc<ServerConfigs>) -> Session {
        Session::new(Phase::Accepting(Acceptor::default(), configs))
    }

    /// Creates the session of an outbound connection. `name` is sent as SNI if it is a host name.
    /// The caller must verify the certificate's host.
    pub fn client(config: Arc<ClientConfig>, name: ServerName<'static>) -> io::Result<Session> {
        let connection = ClientConnection::new(config, name).map_err(io::Error::other)?;
        Ok(Session::new(Phase::configured(connection.into())))
    }

    fn new(phase: Phase) -> Session {
        Session {
            state: Rank::AboveLeaves.mutex(TlsState {
                phase,
                unreported: 0,
                ahead: Vec::new(),
                overhead: 0,
                handshake_bytes: 0,
                framing: None,
            }),
        }
    }

    /// Ends a record with each length-prefixed message, as Java does on the client port. Kazoo and
    /// the C client read one message and then wait for the socket, so they would overlook a second
    /// message in the same record.
    pub fn with_record_per_message(self) -> Session {
        self.state.lock().framing = Some(Framing::default());
        self
    }

    /// Continues the handshake as far as the socket allows.
    pub fn handshake(&self, socket: &mut (impl Read + Write)) -> io::Result<Handshake> {
        let state = &mut *self.state.lock();
        loop {
            if let Phase::Configured(connection) = &mut state.phase {
                if !send_records(connection, socket)? {
                    return Ok(Handshake::Writable);
                }
                if !connection.is_handshaking() {
                    return Ok(Handshake::Done);
                }
            }

            if state.handshake_bytes > HANDSHAKE_BYTES_MAX {
                let why = "the TLS handshake is too long";
                return Err(io::Error::new(io::ErrorKind::InvalidData, why));
            }
            match state.phase.read_tls(socket) {
                Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
                Ok(n) => {
                    state.handshake_bytes += n;
                    state.phase.process(socket)?;
                }
                Err(e) if e.kind() == io::ErrorKind::WouldBlock => return Ok(Handshake::Readable),
                Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
                Err(e) => return Err(e),
            }
        }
    }

    /// Reads plaintext. Returns 0 at EOF, and `WouldBlock` if the socket is drained. After
    /// `Interrupted` the caller must yield to its other connections before reading on.
    pub fn read(&self, socket: &mut (impl Read + Write), out: &mut [u8]) -> io::Result<usize> {
        RECORDS.with_borrow_mut(|records| {
            records.resize(READ_BYTES, 0);
            loop {
                let mut state = self.state.lock();
                if let Some(done) = state.decrypt(socket, &[], out)? {
                    return Ok(done);
                }

                if state.overhead > OVERHEAD_BYTES_MAX {
                    state.overhead = 0;
                    return Err(io::ErrorKind::Interrupted.into());
                }

                // Only one thread reads, so reading the socket needs no lock.
                drop(state);
                let n = match socket.read(records) {
                    Ok(0) => return Ok(0),
                    Ok(n) => n,
                    Err(e) if e.kind() == io::ErrorKind::Interrupted => continue,
                    Err(e) => return Err(e),
                };

                if let Some(done) = self.state.lock().decrypt(socket, &records[..n], out)? {
                    return Ok(done);
                }
            }
        })
    }

    /// Reads buffered data that did not fit into an earlier read. `None` if there is none.
    pub fn read_ahead(&self, socket: &mut impl Write, out: &mut [u8]) -> io::Result<Option<usize>> {
        self.state.lock().decrypt(socket, &[], out)
    }

    /// Encrypts and sends plaintext, and returns how many bytes of `plain` were sent. After
    /// `WouldBlock` the caller has to pass the same bytes again first.
    pub fn try_write(&self, socket: &mut impl Write, plain: &[u8]) -> io::Result<usize> {
        self.try_write_vectored(socket, &[IoSlice::new(plain)])
    }

    /// Like [`Session::try_write`], for the concatenation of `plain`.
    pub fn try_write_vectored(
        &self,
        socket: &mut impl Write,
        plain: &[IoSlice<'_>],
    ) -> io::Result<usize> {
        let mut state = self.state.lock();
        if !send_records(state.phase.connection()?, socket)? {
            return Err(io::ErrorKind::WouldBlock.into());
        }

        if state.unreported > 0 {
            let reported = state
                .unreported
                .min(plain.iter().map(|slice| slice.len()).sum());
            state.unreported -= reported;
            return Ok(reported);
        }

        let taken = state.encrypt(plain)?;
        if send_records(state.phase.connection()?, socket)? {
            return Ok(taken);
        }

        state.unreported = taken;
        Err(io::ErrorKind::WouldBlock.into())
    }

    /// Sends close_notify, unless the socket is full.
    pub fn end(&self, socket: &mut impl Write) {
        if let Ok(connection) = self.state.lock().phase.connection() {
            connection.send_close_notify();
            let _ = send_records(connection, socket);
        }
    }

    /// The peer's certificate chain, leaf first.
    pub fn peer_certificates(&self) -> Option<Vec<CertificateDer<'static>>> {
        self.inspect(|connection| Some(connection.peer_certificates()?.to_vec()))
    }

    /// Whether this connection resumes an earlier TLS session. If so, the peer's certificates are
    /// those from the session's first handshake.
    pub(crate) fn is_resumed(&self) -> bool {
        self.inspect(|connection| connection.handshake_kind()) == Some(HandshakeKind::Resumed)
    }

    /// TLS version and cipher suite, for the log.
    pub fn negotiated(&self) -> String {
        let version = self.inspect(|connection| connection.protocol_version());
        let suite = self.inspect(|connection| connection.negotiated_cipher_suite());
        let version = version.and_then(|v| v.as_str()).unwrap_or_default();
        let suite = suite.and_then(|s| s.suite().as_str()).unwrap_or_default();
        format!("{version} {suite}")
    }

    /// Reads a result of the handshake. `None` if the handshake has not come that far.
    pub(super) fn inspect<T>(&self, get: impl FnOnce(&Connection) -> Option<T>) -> Option<T> {
        get(self.state.lock().phase.connection().ok()?)
    }
}

impl Phase {
    fn configured(mut connection: Connection) -> Phase {
        connection.set_buffer_limit(Some(WRITE_BYTES));
        Phase::Configured(connection)
    }

    fn connection(&mut self) -> io::Result<&mut Connection> {
        match self {
            Phase::Accepting(..) => Err(io::ErrorKind::NotConnected.into()),
            Phase::Configured(connection) => Ok(connection),
        }
    }

    fn read_tls(&mut self, socket: &mut impl Read) -> io::Result<usize> {
        match self {
            Phase::Accepting(acceptor, _) => acceptor.read_tls(socket),
            Phase::Configured(connection) => connection.read_tls(socket),
        }
    }

    /// Processes the records that have been read. A complete hello ends the phase `Accepting`.
    fn process(&mut self, socket: &mut impl Write) -> io::Result<()> {
        if let Phase::Accepting(acceptor, configs) = self {
            let accepted = acceptor.accept().and_then(|accepted| {
                let connect = |accepted: Accepted| {
                    let config = configs.for_hello(&accepted.client_hello());
                    accepted.into_connection(config)
                };
                accepted.map(connect).transpose()
            });

            match accepted {
                Ok(None) => return Ok(()),
                Ok(Some(connection)) => *self = Phase::configured(connection.into()),
                Err((error, mut alert)) => {
                    let _ = alert.write_all(socket);
                    return Err(io::Error::new(io::ErrorKind::InvalidData, error));
                }
            }
        }
        process(self.connection()?, socket)
    }
}

impl TlsState {
    /// Encrypts plaintext into the connection's send buffer, and returns how many bytes were taken.
    /// The buffer's limit caps that at `WRITE_BYTES`.
    fn encrypt(&mut self, plain: &[IoSlice<'_>]) -> io::Result<usize> {
        let mut writer = self.phase.connection()?.writer();
        let Some(framing) = &mut self.framing else {
            return writer.write_vectored(plain);
        };

        let mut total = 0;
        for mut rest in plain.iter().map(|slice| &slice[..]) {
            while !rest.is_empty() {
                let wanted = framing.clone().advance(rest);
                let taken = writer.write(&rest[..wanted])?;
                total += framing.advance(&rest[..taken]);
                if taken < wanted {
                    return Ok(total);
                }
                rest = &rest[taken..];
            }
        }
        Ok(total)
    }

    /// Decrypts these records and returns how many bytes are in `out`; `None` if more records are
    /// needed.
    fn decrypt(
        &mut self,
        socket: &mut impl Write,
        records: &[u8],
        out: &mut [u8],
    ) -> io::Result<Option<usize>> {
        self.overhead += records.len();
        let ahead = std::mem::take(&mut self.ahead);
        let joined;
        let mut records = if ahead.is_empty() {
            records
        } else {
            joined = [&ahead, records].concat();
            &joined
        };

        let connection = self.phase.connection()?;
        let mut filled = 0;
        loop {
            let rest = &mut out[filled..];
            match connection.reader().read(rest) {
                // EOF, or `out` is full.
                Ok(0) if filled == 0 => return Ok(Some(0)),
                Ok(0) => break,
                Ok(n) => {
                    filled += n;
                    continue;
                }
                Err(e) if e.kind() == io::ErrorKind::WouldBlock => {}
                // A close without close_notify counts as a normal EOF.
                Err(e) if e.kind() == io::ErrorKind::UnexpectedEof => return Ok(Some(filled)),
                Err(e) => return Err(e),
            }

            if records.is_empty() {
                break;
            }
            connection.read_tls(&mut records)?;
            process(connection, socket)?;
        }

        self.ahead.extend_from_slice(records);
        self.overhead = self.overhead.saturating_sub(filled);
        Ok((filled > 0).then_some(filled))
    }
}

impl Framing {
    /// Passes over `bytes`, at most to the end of the current message. Returns how many bytes that
    /// took.
    fn advance(&mut self, bytes: &[u8]) -> usize {
        const LENGTH_BYTES: usize = 4;
        for byte in bytes.iter().take(LENGTH_BYTES.saturating_sub(self.passed)) {
            self.length = self.length << 8 | usize::from(*byte);
        }

        let left = LENGTH_BYTES + self.length - self.passed;
        if bytes.len() < left {
            self.passed += bytes.len();
            return bytes.len();
        }
        *self = Framing::default();
        left
    }
}

/// Processes the records that have been read, and sends whatever rustls responds.
fn process(connection: &mut Connection, socket: &mut impl Write) -> io::Result<()> {
    let processed = connection.process_new_packets();
    // Send the alert after an error, or a protocol response. Whatever does not fit goes out with
    // the next write.
    let _ = send_records(connection, socket);
    processed
        .map(|_| ())
        .map_err(|e| io::Error::new(io::ErrorKind::InvalidData, e))
}

/// Writes the buffered records until the socket is full. Returns whether all records were sent.
fn send_records(connection: &mut Connection, socket: &mut impl Write) -> io::Result<bool> {
    while connection.wants_write() {
        match connection.write_tls(socket) {
            Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
            Ok(_) => {}
            Err(e) if e.kind() == io::ErrorKind::WouldBlock => return Ok(false),
            Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
            Err(e) => return Err(e),
        }
    }
    Ok(true)
}

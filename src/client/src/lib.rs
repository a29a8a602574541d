//! A client for any ZooKeeper server: a session that survives reconnects, blocking calls, and
//! events. Used by the shell (`crate::shell`) and the tools, not by the server.
//!
//! Must not depend on the terminal or on output formats. Corresponds to Java's `ZooKeeper` and
//! `ClientCnxn`.
//!
//! The crate `zookeeper-client` is not used, because the shell and the tools need every operation
//! of the server, and our administrative requests.

pub mod acl;
mod calls;
pub mod connect_string;
mod connection;
pub mod four_letter;
pub mod interrupt;
pub mod path;
pub mod pipelined;
pub mod reconfig;
pub mod sasl;
mod session;
pub mod shell;
mod srv;
mod subtree;
#[cfg(test)]
mod tests;
pub mod tls;
mod watches;

use std::io;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use base::ids::{SessionId, Zxid};
use base::locks::Mutex;
pub use calls::{CallError, CreateKind, Watch};
use connect_string::ConnectString;
pub use proto::additions::admin::AdminError;
use proto::{ErrorCode, EventType, KeeperState, OpCode};
use tokio::sync::{Notify, mpsc};
pub use watches::WatchKind;
use watches::{Registration, Watches};

/// Capacity of the request queue to the session task. Callers block when the queue is full.
const REQUESTS_WAITING_MAX: usize = 64;
/// The time limit for closing a session.
const CLOSE_LIMIT: Duration = Duration::from_secs(5);

pub struct Options {
    pub servers: ConnectString,
    pub session_timeout: Duration,
    /// Also accept a read-only server, which has no quorum.
    pub read_only: bool,
    pub tls: Option<Arc<tls::ClientTls>>,
    /// SASL credentials, used on each connection before any other request.
    pub login: Option<sasl::Mechanism>,
}

/// A session state change or a watch notification.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WatchedEvent {
    pub state: KeeperState,
    pub kind: EventType,
    pub path: Option<String>,
    pub zxid: Zxid,
}

base::named_enum! {
    /// The state of the client's session, displayed with Java's names.
    pub enum ClientState {
        Connecting = "CONNECTING",
        Connected = "CONNECTED",
        ConnectedReadOnly = "CONNECTEDREADONLY",
        Closed = "CLOSED",
        AuthFailed = "AUTH_FAILED",
    }
}

impl ClientState {
    /// The error of every request once the session has ended. `None` until then.
    fn end_code(self) -> Option<ErrorCode> {
        match self {
            ClientState::Connecting | ClientState::Connected | ClientState::ConnectedReadOnly => {
                None
            }
            ClientState::Closed => Some(ErrorCode::SESSION_EXPIRED),
            ClientState::AuthFailed => Some(ErrorCode::AUTH_FAILED),
        }
    }
}

/// Why the client is not connected.
#[derive(Clone)]
struct ConnectFailure {
    why: String,
    /// The server, if it accepted the connection but granted no session.
    reached: Option<(String, u16)>,
}

type Encoded = Result<Vec<u8>, jute::Error>;
type Decode<T> = fn(&[u8]) -> Result<T, jute::Error>;
type Answer = Result<Vec<u8>, ErrorCode>;
pub type Listener = Arc<dyn Fn(WatchedEvent) + Send + Sync>;

/// State shared between the callers' threads and the session task.
struct Shared {
    state: Mutex<ClientState>,
    session_id: Mutex<SessionId>,
    watches: Mutex<Watches>,
    listener: Listener,
    /// Why the last attempt to connect failed, for error messages.
    last_failure: Mutex<Option<ConnectFailure>>,
    closing: Notify,
}

struct QueuedRequest {
    op: OpCode,
    body: Vec<u8>,
    watch: Option<Registration>,
    reply: std::sync::mpsc::Sender<Answer>,
}

pub struct Client {
    shared: Arc<Shared>,
    requests: Option<mpsc::Sender<QueuedRequest>>,
    thread: Option<JoinHandle<()>>,
    servers: ConnectString,
    by_tls: bool,
}

impl Client {
    /// Starts connecting and returns immediately. Calls block until the session is established.
    pub fn begin(options: Options, listener: Listener) -> io::Result<Client> {
        Client::begin_with(options, listener, &[0; 16])
    }

    /// Like [`Client::begin`], for an operator's tool: a drained member accepts the session too.
    pub fn begin_as_tool(options: Options, listener: Listener) -> io::Result<Client> {
        Client::begin_with(options, listener, proto::additions::drain::TOOL_PASSWORD)
    }

    fn begin_with(options: Options, listener: Listener, password: &[u8]) -> io::Result<Client> {
        let servers = options.servers.clone();
        let by_tls = options.tls.is_some();
        let shared = Arc::new(Shared {
            state: Mutex::new(ClientState::Connecting),
            session_id: Mutex::new(SessionId::NONE),
            watches: Mutex::default(),
            listener,
            last_failure: Mutex::new(None),
            closing: Notify::new(),
        });

        let (requests, incoming) = mpsc::channel(REQUESTS_WAITING_MAX);
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?;
        let session = session::Session::new(options, password, shared.clone(), incoming);
        let thread = std::thread::Builder::new()
            .name("client".to_owned())
            .spawn(move || {
                runtime.block_on(session.run());
                // A call that waits for DNS or the KDC cannot be cancelled.
                runtime.shutdown_background();
            })?;

        Ok(Client {
            shared,
            requests: Some(requests),
            thread: Some(thread),
            servers,
            by_tls,
        })
    }

    pub fn state(&self) -> ClientState {
        *self.shared.state.lock()
    }

    pub fn session_id(&self) -> SessionId {
        *self.shared.session_id.lock()
    }

    /// Describes the last connection failure, if any. If that server was reachable, probes it for
    /// the cause.
    pub fn last_failure(&self) -> Option<String> {
        let ConnectFailure { why, reached } = self.shared.last_failure.lock().clone()?;
        let Some((host, port)) = reached else {
            return Some(why);
        };
        let told = four_letter::diagnose((&host, port), self.by_tls);
        Some(told.map_or(why, |told| format!("{host}:{port}: {told}")))
    }

    /// Sends a request without waiting for the response. Consecutive requests keep their order.
    fn send<T>(
        &self,
        op: OpCode,
        body: Encoded,
        watch: Option<Registration>,
        decode: Decode<T>,
    ) -> Response<T> {
        let (reply, answer) = std::sync::mpsc::channel();
        let queued = body
            .map_err(|_| ErrorCode::MARSHALLING_ERROR)
            .and_then(|body| {
                let request = QueuedRequest {
                    op,
                    body,
                    watch,
                    reply,
                };
                let queued = self
                    .requests
                    .as_ref()
                    .and_then(|queue| queue.blocking_send(request).ok());
                queued.ok_or(ErrorCode::SESSION_EXPIRED)
            });

        Response {
            answer: queued.map(|()| answer),
            shared: self.shared.clone(),
            decode,
        }
    }
}

/// Closes the session, which deletes its ephemeral znodes.
impl Drop for Client {
    fn drop(&mut self) {
        self.requests = None;
        self.shared.closing.notify_one();
        if let Some(thread) = self.thread.take() {
            // A panic in that thread would already have ended the process.
            let _ = thread.join();
        }
    }
}

/// The response to an outstanding request.
pub struct Response<T> {
    /// An error if the request was not sent.
    answer: Result<std::sync::mpsc::Receiver<Answer>, ErrorCode>,
    shared: Arc<Shared>,
    decode: Decode<T>,
}

impl<T> Response<T> {
    pub fn wait(self) -> Result<T, ErrorCode> {
        let over = |code| self.shared.state.lock().end_code().unwrap_or(code);
        // A dropped sender means that the session has ended.
        let answer = self.answer.map_err(over)?.recv();
        let body = answer.map_err(|_| over(ErrorCode::CONNECTION_LOSS))??;
        (self.decode)(&body).map_err(|_| ErrorCode::MARSHALLING_ERROR)
    }

    /// As [`Response::wait`], with an error that names `path`.
    fn wait_at(self, path: &str) -> Result<T, CallError> {
        self.wait().map_err(|code| CallError::at(path, code))
    }
}

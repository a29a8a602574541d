//! Servers that tests start and kill, a relay that can be cut, and short names for what the tests
//! say often.

use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, OnceLock};
use std::time::Duration;

use tokio::sync::watch;
use zookeeper_client::{
    Acls, Client, Connector, CreateMode, CreateOptions, EventType, SessionState, StateWatcher,
    WatchedEvent,
};

/// How long a test waits for something that has to happen. Only a broken server or client reaches
/// it.
const PATIENCE: Duration = Duration::from_mins(1);

pub(crate) const ALL: Acls<'static> = Acls::anyone_all();
pub(crate) const PERSISTENT: CreateOptions<'static> = CreateMode::Persistent.with_acls(ALL);
pub(crate) const SEQUENTIAL: CreateOptions<'static> =
    CreateMode::PersistentSequential.with_acls(ALL);
pub(crate) const EPHEMERAL: CreateOptions<'static> = CreateMode::Ephemeral.with_acls(ALL);

pub(crate) struct Server {
    directory: PathBuf,
    pub port: u16,
    process: Child,
}

impl Server {
    /// A server for the caller alone.
    pub(crate) fn start(name: &str) -> Server {
        let work = variable("WORK");
        let directory = PathBuf::from(work).join(name);
        let (process, port) = Server::run(&directory, 0);
        Server {
            directory,
            port,
            process,
        }
    }

    /// Starts on the directory, new or used before, and returns once it serves. Port 0 is a free
    /// port.
    fn run(directory: &PathBuf, port: u16) -> (Child, u16) {
        let mut process = Command::new(variable("SERVER_COMMAND"))
            .arg("serve")
            .arg(directory)
            .arg(port.to_string())
            .args(["minSessionTimeout=1000", "extendedTypesEnabled=true"])
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let output = std::io::read_to_string(process.stdout.take().unwrap()).unwrap();
        let port = output.trim().parse().expect("the server did not start");
        (process, port)
    }

    pub(crate) fn end(&mut self, signal: &str) {
        // The shell's builtin: a minimal system has no `kill` program.
        let sent = Command::new("sh")
            .args(["-c", &format!("kill -s {signal} {}", self.process.id())])
            .status()
            .unwrap();
        assert!(sent.success());
        self.process.wait().unwrap();
    }

    pub(crate) fn restart(&mut self) {
        (self.process, self.port) = Server::run(&self.directory, self.port);
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

fn variable(name: &str) -> String {
    std::env::var(name).expect("test_rust_client.py starts this suite")
}

/// The port of the server shared by all tests that do not stop theirs. The pytest harness kills it
/// at the end.
pub(crate) fn shared() -> u16 {
    static SERVER: OnceLock<Mutex<Server>> = OnceLock::new();
    SERVER
        .get_or_init(|| Mutex::new(Server::start("shared")))
        .lock()
        .unwrap()
        .port
}

/// Forwards a port to another, except while it is cut.
pub(crate) struct Relay {
    pub port: u16,
    cut: watch::Sender<bool>,
}

impl Relay {
    pub(crate) async fn to(port: u16) -> Relay {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let own = listener.local_addr().unwrap().port();
        let (cut, state) = watch::channel(false);
        tokio::spawn(async move {
            while let Ok((mut client, _)) = listener.accept().await {
                let mut state = state.clone();
                tokio::spawn(async move {
                    if *state.borrow_and_update() {
                        return;
                    }
                    let Ok(mut server) = tokio::net::TcpStream::connect(("127.0.0.1", port)).await
                    else {
                        return;
                    };
                    tokio::select! {
                        _ = tokio::io::copy_bidirectional(&mut client, &mut server) => {}
                        _ = state.wait_for(|cut| *cut) => {}
                    }
                });
            }
        });
        Relay { port: own, cut }
    }

    pub(crate) fn cut(&self) {
        self.cut.send_replace(true);
    }

    pub(crate) fn join(&self) {
        self.cut.send_replace(false);
    }
}

#[cfg(not(feature = "tls"))]
pub(crate) fn connector() -> Connector {
    Client::connector()
}

#[cfg(feature = "tls")]
pub(crate) fn connector() -> Connector {
    let authority = std::fs::read_to_string(std::env::var("TLS_CA").unwrap()).unwrap();
    let options = zookeeper_client::TlsOptions::new().with_pem_ca(&authority);
    Client::connector().with_tls(options.unwrap())
}

pub(crate) async fn connect(port: u16) -> Client {
    connect_for(port, Duration::from_secs(20)).await
}

pub(crate) async fn connect_for(port: u16, timeout: Duration) -> Client {
    connector()
        .with_session_timeout(timeout)
        .connect(&format!("127.0.0.1:{port}"))
        .await
        .unwrap()
}

/// A fresh znode's path.
pub(crate) async fn home(client: &Client) -> String {
    static SERIAL: AtomicUsize = AtomicUsize::new(0);
    let path = format!("/rust-{}", SERIAL.fetch_add(1, Ordering::Relaxed));
    client.create(&path, b"", &PERSISTENT).await.unwrap();
    path
}

pub(crate) async fn soon<T>(what: &str, future: impl Future<Output = T>) -> T {
    tokio::time::timeout(PATIENCE, future)
        .await
        .unwrap_or_else(|_| panic!("{what} never came"))
}

/// Waits until the session has been in that state.
pub(crate) async fn state(states: &mut StateWatcher, wanted: SessionState) {
    soon(&format!("state {wanted}"), async {
        let mut state = states.state();
        while state != wanted {
            state = states.changed().await;
        }
    })
    .await;
}

/// Waits for an event and checks it; returns its zxid.
pub(crate) async fn event(
    changed: impl Future<Output = WatchedEvent>,
    kind: EventType,
    path: &str,
) -> i64 {
    let event = soon(&format!("{kind} of {path}"), changed).await;
    assert_eq!((event.event_type, event.path.as_str()), (kind, path));
    event.zxid
}

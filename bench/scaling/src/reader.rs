//! A server without ports or a disk, and a connection that reads from that server as an I/O thread would.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::task::Waker;
use std::time::{Duration, Instant};

use base::ids::{SessionId, Zxid};
use base::time::{AsMillis, WallTime};
use config::Config;
use connection::client::{Client, Next, Phase, Sink};
use connection::flow::pacer::Grants;
use context::settings::{rules, settings};
use datatree::ops::{WatchTable, encoded};
use datatree::session::password::zookeeper_password;
use datatree::tree::{Kind, NewNode, Tree};
use pipeline::Pipeline;
use proto::client::{ConnectRequest, GetDataRequest, RequestHeader};
use proto::{Buffer, OpCode, Text, Trailing};

const PARENTS: usize = 4;
const LEAVES: usize = 1000;
const DATA: [u8; 100] = [7; 100];
/// The header, the data with its length, and the stat.
const RESPONSE_BYTES: usize = 16 + 4 + DATA.len() + 68;
const SESSION_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Clone, Copy)]
pub(crate) struct Load {
    /// The number of requests that arrive together.
    pub batch: usize,
    pub watch: bool,
}

/// A standalone server with the default settings.
pub(crate) fn server() -> Arc<Pipeline> {
    let mut tree = Tree::new(false);
    let parents = (0..PARENTS).map(|number| format!("/app{number}"));
    for path in parents.chain((0..LEAVES).map(leaf)) {
        let node = NewNode {
            path: &path,
            data: Some(&DATA),
            acl: tree.open_acl(),
            kind: Kind::Persistent,
            parent_cversion: -1,
            zxid: Zxid(1),
            time: WallTime::from_millis(1),
        };
        tree.create(node).expect("parents come first");
    }
    let (config, _) = Config::embedded(&Default::default()).expect("the defaults are valid");
    let rules = rules(&config).expect("the defaults are valid");
    Pipeline::new(tree, rules, settings(&config))
}

fn leaf(number: usize) -> String {
    format!("/app{}/leaf{number:08}", number % PARENTS)
}

/// A connection with a session, and its encoded requests.
pub(crate) struct Reader<'a> {
    server: &'a Pipeline,
    client: Arc<Client>,
    load: Load,
    batches: Vec<Vec<u8>>,
}

impl<'a> Reader<'a> {
    pub(crate) fn connect(server: &'a Pipeline, load: Load) -> Self {
        let request = |number| {
            let path = leaf(number);
            let header = RequestHeader {
                xid: 1,
                op: OpCode::GET_DATA,
            };
            let body = GetDataRequest {
                path: Text::from(path.as_str()),
                watch: load.watch,
            };
            framed(&encoded(&(header, body)))
        };
        let requests = Vec::from_iter((0..LEAVES).map(request));
        let remote = ([127, 0, 0, 1], 1).into();
        let connections = server.connections();
        let reader = Reader {
            server,
            client: connections.add(remote, Vec::new(), Box::new(Discard), Arc::default()),
            load,
            batches: requests.chunks(load.batch).map(<[_]>::concat).collect(),
        };
        reader.resume_session();
        reader
    }

    /// Plants a session and resumes it, because a new session would need a log.
    fn resume_session(&self) {
        static NEXT_ID: AtomicI64 = AtomicI64::new(1);
        let id = SessionId(NEXT_ID.fetch_add(1, Ordering::Relaxed));
        let context = self.server.context();
        context.sessions.track(id, SESSION_TIMEOUT, context.now());
        self.send(&framed(&encoded(&ConnectRequest {
            protocol_version: 0,
            last_zxid_seen: Zxid::ZERO,
            time_out: SESSION_TIMEOUT.millis_i32(),
            session_id: id,
            passwd: Buffer::from(&zookeeper_password(id)),
            read_only: Trailing(Some(false)),
        })));
        assert_eq!(self.client.phase(), Phase::Established);
    }

    /// Reads for this long, and returns the reads per second.
    pub(crate) fn rate(&self, time: Duration) -> f64 {
        let responses = &self.server.context().stats.response_sizes;
        let began = Instant::now();
        let mut reads = 0;
        while began.elapsed() < time {
            self.read_all();
            reads += LEAVES;
        }
        let rate = reads as f64 / began.elapsed().as_secs_f64();
        assert_eq!(
            responses.totals().min as usize,
            RESPONSE_BYTES,
            "a read has failed"
        );
        rate
    }

    /// Reads each leaf once. Then removes the watches, so that the next pass sets new ones.
    pub(crate) fn read_all(&self) {
        for batch in &self.batches {
            self.send(batch);
        }
        if self.load.watch {
            let mut table = self.server.connections().watches();
            table.with(&mut |watches| while watches.remove_some(self.client.id) {});
        }
    }

    fn send(&self, mut input: &[u8]) {
        while !input.is_empty() {
            let received = self
                .server
                .receive(&self.client, input, &mut Grants::default());
            input = &input[received.consumed..];
            self.client.flush();
            assert_eq!(
                self.client.next(Waker::noop(), !input.is_empty()),
                Next::Read
            );
        }
    }
}

fn framed(body: &[u8]) -> Vec<u8> {
    [&(body.len() as u32).to_be_bytes(), body].concat()
}

/// Stands in for a socket that is never full.
struct Discard;

impl Sink for Discard {
    fn try_send(&self, bytes: &[u8], _last: bool) -> io::Result<usize> {
        Ok(bytes.len())
    }

    fn end(&self) {}
}

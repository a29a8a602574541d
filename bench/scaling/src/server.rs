//! A server without ports, and connections that pass requests to that server as an I/O thread
//! would.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::task::Waker;
use std::time::Duration;

use base::ids::{SessionId, Zxid};
use base::time::{AsMillis, WallTime};
use config::Config;
use connection::client::{Client, Next, Phase, Sink};
use connection::flow::pacer::Grants;
use connection::outbox::Outbox;
use context::settings::{rules, settings};
use datatree::ops::encoded;
use datatree::session::password::zookeeper_password;
use datatree::tree::{Kind, NewNode, Tree};
use pipeline::Pipeline;
use proto::client::{ConnectRequest, RequestHeader};
use proto::{Buffer, OpCode, Trailing};

const PARENTS: usize = 4;
pub(crate) const LEAVES: usize = 2000;
pub(crate) const DATA: [u8; 100] = [7; 100];
const SESSION_TIMEOUT: Duration = Duration::from_secs(30);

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

pub(crate) fn leaf(number: usize) -> String {
    format!("/app{}/leaf{number:08}", number % PARENTS)
}

/// A connection with a session.
pub(crate) struct Connection<'a> {
    server: &'a Pipeline,
    pub client: Arc<Client>,
}

impl<'a> Connection<'a> {
    pub(crate) fn open(server: &'a Pipeline, sink: Box<dyn Sink>, outbox: Arc<Outbox>) -> Self {
        let remote = ([127, 0, 0, 1], 1).into();
        let client = server.connections().add(remote, Vec::new(), sink, outbox);
        let connection = Connection { server, client };
        connection.resume_session();
        connection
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

    pub(crate) fn send(&self, mut input: &[u8]) {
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

pub(crate) fn request(op: OpCode, body: &[u8]) -> Vec<u8> {
    let header = encoded(&RequestHeader { xid: 1, op });
    framed(&[&header[..], body].concat())
}

fn framed(body: &[u8]) -> Vec<u8> {
    [&(body.len() as u32).to_be_bytes(), body].concat()
}

//! A client's requests, served from a tree. Every write becomes a transaction that a follower
//! accepts, and that has the effect which the leader predicted. The resulting tree can be sent to a
//! learner.
//!
//! A request is an opcode and a record.

use std::net::Ipv4Addr;

use base::atomics::AtomicBool;
use base::ids::{ConnId, ServerId, SessionId, Zxid};
use base::memory::Account;
use base::time::WallTime;
use datatree::auth::{AuthOutcome, AuthSettings, Id, Providers, SuperUsers};
use datatree::ops::members::Members;
use datatree::ops::outstanding::Pending;
use datatree::ops::{
    self, Forwarding, Read, ReadContext, Route, Rules, Unwatched, Write, WriteContext, Written,
    keeper,
};
use datatree::tree::Tree;
use datatree::tree::watch::Watches;
use jute::Buffer;
use proto::OpCode;
use proto::client::{AuthPacket, MultiHeader};

use crate::seeds::{encoded, join, split};
use crate::{membership, snapshot};

pub(crate) fn run(input: &[u8]) {
    let mut server = Server::new();
    for mut request in split(input) {
        let Ok(op) = jute::read::<OpCode>(&mut request) else {
            continue;
        };
        match ops::route(op) {
            Route::Write(op) => server.write(op, request),
            Route::Read(op) => server.read(op, request),
            Route::Identity => server.authenticate(request),
            Route::Refused => {}
        }
    }
    snapshot::pass_on(&server.tree);
}

/// A leader with one client.
struct Server {
    tree: Tree,
    pending: Pending,
    watches: Watches,
    members: Members,
    rules: Rules,
    session: SessionId,
    ids: Vec<Id>,
    zxid: Zxid,
}

impl Server {
    fn new() -> Server {
        let classes = ["SASL", "X509"]
            .map(|name| format!("org.apache.zookeeper.server.auth.{name}AuthenticationProvider"));
        let settings = AuthSettings {
            provider_classes: classes.into(),
            ..AuthSettings::default()
        };
        let providers = Providers::new(settings).expect("the settings are valid");
        providers.set_super_users(SuperUsers {
            // super:test
            digest: Some("super:D/InIHSb7yEEbrWz8b9l71RjZJU=".to_owned()),
            x509: None,
        });
        let mut server = Server {
            tree: Tree::new(true),
            pending: Pending::default(),
            watches: Watches::new(&Account::with_limit(1 << 20)),
            members: Members::new(
                ServerId(1),
                membership::LIMITS,
                |_, _| true,
                &membership::three(),
            ),
            rules: Rules {
                providers,
                extended_types: true,
                enforce_quota: true.into(),
                close_session_lists_paths: true,
                txn_bytes_max: 1 << 20,
                reconfig_enabled: true,
                unused_container_age_max: None,
                quota_warnings: Default::default(),
                metrics: Default::default(),
                multi_read: Default::default(),
                extensions: keeper::Extensions::new(true, 1 << 20),
                tree_limit: Default::default(),
            },
            session: SessionId(0),
            ids: vec![Providers::initial_id(Ipv4Addr::LOCALHOST.into())],
            zxid: Zxid(1 << 32),
        };
        server.open_session();
        server
    }

    fn open_session(&mut self) {
        self.session.0 += 1;
        self.write(Write::CreateSession, &encoded(30_000));
    }

    fn write(&mut self, op: Write, body: &[u8]) {
        let _ = ops::early_refusal(&self.tree, &self.rules, &self.ids, op, body);
        let _ = ops::needs_global_session(op, body);
        let _ = ops::only_deletes(body);
        let _ = Forwarding::of(op, body, &self.ids);
        let mut context = WriteContext {
            tree: &self.tree,
            pending: &mut self.pending,
            rules: &self.rules,
            session: self.session,
            session_error: None,
            ephemeral_error: None,
            ids: &self.ids,
            zxid: self.zxid.next(),
            time: WallTime::from_millis(1),
            is_remote: false,
            members: Some(&mut self.members),
            work_meter: Default::default(),
        };
        let mut txn = Vec::new();
        let written = ops::write(&mut context, 1, op, body, &mut txn);
        if written == Written::Undecodable {
            return;
        }
        self.zxid = self.zxid.next();
        assert_eq!(ops::validate(self.zxid, &txn), Ok(()));
        let (_, applied) =
            ops::apply(&mut self.tree, &txn, &mut Unwatched).expect("a valid transaction");
        self.pending.on_applied(self.zxid);
        if written == Written::Extended {
            let _ = keeper::answer(op.code(), body, &txn, &applied);
        }
        assert_eq!(
            self.tree.digest().map(|digest| digest.mismatches()),
            Some(0)
        );
        if op == Write::CloseSession {
            self.open_session();
        }
    }

    fn read(&mut self, op: Read, body: &[u8]) {
        let _ = ops::estimate_response_bytes(&self.tree, op, body, &self.ids);
        let _ = ops::new_list_bytes(&self.tree, op, body);
        let mut context = ReadContext {
            tree: &self.tree,
            watches: &mut self.watches,
            rules: &self.rules,
            conn: ConnId(1),
            session: self.session,
            ids: &self.ids,
            work_meter: Default::default(),
            is_extended: &AtomicBool::new(true),
            shared: Default::default(),
        };
        let _ = ops::read(&mut context, op, body, &mut Vec::new(), &mut Vec::new());
    }

    fn authenticate(&mut self, body: &[u8]) {
        let Ok(packet) = jute::from_slice::<AuthPacket<'_>>(body) else {
            return;
        };
        let scheme = packet.scheme.as_str();
        let data = packet.auth.as_bytes();
        let outcome = self
            .rules
            .providers
            .authenticate(scheme, data, Ipv4Addr::LOCALHOST.into());
        if let AuthOutcome::Added(ids) = outcome {
            self.ids.extend(ids);
        }
    }
}

/// Each operation, alone and in a multi, after the requests that it needs to succeed.
pub(crate) fn seeds() -> Vec<Vec<u8>> {
    // The fields of a record follow each other, as do those of a tuple.
    macro_rules! request {
        ($op:ident $(, $field:expr)*) => { encoded((OpCode::$op, $($field,)*)) };
    }
    let data = Buffer::from(&b"x"[..]);
    let open = vec![(31, "world", "anyone")];
    let acl = vec![
        (31, "auth", ""),
        (1, "ip", "127.0.0.0/8"),
        (2, "ip", "::1/64"),
        (4, "digest", "a:b"),
        (8, "x509", "CN=a,O=b"),
        (16, "sasl", "a@B"),
    ];
    let create = |path: &str, flags: i32| request!(CREATE, path, &data, &open, flags);
    let paths = vec!["/a", "/c"];
    let setup = [
        request!(AUTH, 0, "digest", "super:test"),
        create("/a", 0),
        create("/a/b", 1),
    ];
    let requests = [
        create("/a/s", 2),
        request!(RAISE, "/", 0i64, 0, 0, 0, 1000i64),
        request!(CREATE2, "/c", &data, &acl, 0),
        request!(CREATE_CONTAINER, "/c", &data, &open, 4),
        request!(CREATE_TTL, "/c", &data, &open, 5, 1000i64),
        request!(CREATE_IF_NOT_EXISTS, "/a", &data, &open, 0),
        request!(DELETE, "/a/b", -1),
        request!(TRY_REMOVE, "/a/b", -1),
        request!(REMOVE_RECURSIVE, "/a", 10),
        request!(SET_DATA, "/a", &data, 0),
        request!(SET_ACL, "/a", &acl, 0),
        request!(CHECK, "/a", 0),
        request!(CHECK_NOT_EXISTS, "/c", -1),
        request!(CHECK_STAT, "/a", -1, [-1; 17]),
        request!(RECONFIG, "server.4=d:1:2;3", "3", -1, -1i64),
        request!(CLOSE_SESSION),
        request!(EXISTS, "/c", true),
        request!(GET_DATA, "/a", true),
        request!(GET_ACL, "/a"),
        request!(GET_CHILDREN, "/a", true),
        request!(GET_CHILDREN2, "/a", true),
        request!(GET_CHILDREN_PAGE, "/a", "a", 10),
        request!(GET_EPHEMERALS, "/a"),
        request!(GET_ALL_CHILDREN_NUMBER, "/a"),
        request!(FILTERED_LIST, "/a", true, 1u8),
        request!(LIST_WITH_STATS_AND_DATA, "/a", true, 0u8, true, true),
        request!(LIST_RECURSIVE, "/", 10),
        request!(SYNC, "/"),
        request!(WHO_AM_I),
        request!(SET_WATCHES, 1i64, &paths, &paths, &paths),
        request!(SET_WATCHES2, 1i64, &paths, &paths, &paths, &paths, &paths),
    ];
    let mut endings = vec![
        vec![
            request!(ADD_WATCH, "/a", 1),
            request!(CHECK_WATCHES, "/a", 3),
            request!(REMOVE_WATCHES, "/a", 3),
        ],
        vec![
            create("/zookeeper/quota/a", 0),
            request!(
                CREATE,
                "/zookeeper/quota/a/zookeeper_limits",
                "count=2,bytes=9;countHardLimit=3",
                &open,
                0
            ),
            create("/zookeeper/quota/a/zookeeper_stats", 0),
            create("/a/c", 0),
        ],
    ];
    for request in requests {
        let (op, record) = request.split_at(4);
        let op: OpCode = jute::from_slice(op).expect("an opcode");
        let multi = match ops::route(op) {
            Route::Read(_) => OpCode::MULTI_READ,
            _ => OpCode::MULTI,
        };
        let part = [&encoded(MultiHeader::success(op)), record].concat();
        endings.push(vec![
            [encoded(multi), part, encoded(MultiHeader::END)].concat(),
        ]);
        endings.push(vec![request]);
    }
    endings
        .iter()
        .map(|ending| join(&[&setup[..], ending].concat()))
        .collect()
}

//! Limits on the size and cost of requests.

use base::atomics::{AtomicBool, Ordering};
use base::ids::Zxid;
use base::time::{WallTime, millis};
use proto::additions::raise::{Number, RaiseRequest, Versions};
use proto::client::{FilteredListRequest, GetChildrenRequest, GetDataRequest};
use proto::txn::ErrorTxn;

use super::*;
use crate::auth;
use crate::tree::watch::Watches;

const EPHEMERAL: i32 = 1;

fn submit_as(server: &mut Server, ids: &[auth::Id], op: OpCode, body: &[u8]) -> Vec<u8> {
    server.zxid += 1;
    let mut txn = Vec::new();
    let mut ctx = WriteContext {
        tree: &server.tree,
        pending: &mut server.pending,
        rules: &server.rules,
        is_remote: false,
        members: None,
        session: SessionId(1),
        session_error: None,
        ephemeral_error: None,
        ids,
        zxid: Zxid(server.zxid),
        time: WallTime::from_millis(5),
        work_meter: Default::default(),
    };
    assert_ne!(
        write(&mut ctx, 1, Write::of(op).unwrap(), body, &mut txn),
        Written::Undecodable
    );
    txn
}

/// The error that a transaction carries.
fn error(txn: &[u8]) -> ErrorCode {
    let mut rest = txn;
    let header: TxnHeader = jute::read(&mut rest).unwrap();
    assert_eq!(header.op, OpCode::ERROR);
    jute::read::<ErrorTxn>(&mut rest).unwrap().err
}

fn mine() -> Vec<Acl<'static>> {
    vec![Acl {
        perms: 31,
        id: Id {
            scheme: Text::from("auth"),
            id: Text::from(""),
        },
    }]
}

#[test]
fn oversized_txn_is_rejected_and_rolled_back() {
    let mut server = Server::new(Tree::new(true));
    server.rules.txn_bytes_max = 10_000;
    let user = |n| auth::Id::new("digest", format!("user-{n}:{}", "x".repeat(28)));
    let ids: Vec<_> = (0..100).map(user).collect();
    let part = |n| {
        let request = CreateRequest {
            path: Text::from(format!("/node-{n}")),
            data: Buffer::from(b""),
            acl: Some(mine()),
            flags: 0,
        };
        (OpCode::CREATE, jute::to_vec(&request).unwrap())
    };
    let digest = server.pending.digest(&server.tree);
    let parts: Vec<_> = (0..1000).map(part).collect();
    let txn = submit_as(&mut server, &ids, OpCode::MULTI, &multi(&parts, false));
    assert_eq!(error(&txn), ErrorCode::MARSHALLING_ERROR);
    assert!(txn.capacity() < 50_000, "{}", txn.capacity());
    assert!(server.pending.is_empty());
    assert_eq!(server.pending.digest(&server.tree), digest);

    // The first create fits alone. The znode does not exist yet, because the rejected multi changed
    // nothing.
    let txn = submit_as(&mut server, &ids, parts[0].0, &parts[0].1);
    apply(&mut server.tree, &txn, &mut Unwatched).unwrap();
    assert!(server.tree.get("/node-0").is_some());
    assert_eq!(server.tree.digest().unwrap().mismatches(), 0);
}

#[test]
fn raise_obeys_the_txn_size_limit_and_cannot_be_multiplied() {
    let mut server = Server::new(Tree::new(true));
    server.submit(1, OpCode::CREATE, &create("/a", &[0; 1000], 0));
    server.apply(1);
    let raise = encoded(&RaiseRequest {
        path: "/a".into(),
        expected: Versions::of(&server.tree.stat(server.tree.get("/a").unwrap())),
        number: Number::DataVersion,
        target: 10,
    });
    let in_multi = multi(&[(OpCode::RAISE, raise.clone())], false);
    let txn = submit_as(&mut server, &[], OpCode::MULTI, &in_multi);
    assert_eq!(error(&txn), ErrorCode::MARSHALLING_ERROR);

    server.rules.txn_bytes_max = 1000;
    let txn = submit_as(&mut server, &[], OpCode::RAISE, &raise);
    assert_eq!(error(&txn), LIMIT_EXCEEDED);
    assert!(server.pending.is_empty());
    server.rules.txn_bytes_max = 1100;
    assert!(submit_as(&mut server, &[], OpCode::RAISE, &raise).len() > 1000);
}

#[test]
fn close_session_always_fits_txn_size_limit() {
    let mut server = Server::new(Tree::new(true));
    server.rules.txn_bytes_max = 300;
    for node in 0..20 {
        let path = format!("/{node}-{}", "x".repeat(50));
        server.submit(1, OpCode::CREATE, &create(&path, b"", EPHEMERAL));
    }
    server.apply(10);
    server.submit(1, OpCode::CLOSE_SESSION, &[]);
    let end = server.waiting.back().unwrap();
    assert!((200..=300).contains(&end.len()), "{}", end.len());
    server.apply(usize::MAX);
    assert_eq!(server.tree.ephemeral_count(), 0);
    assert_eq!(server.tree.digest().unwrap().mismatches(), 0);
}

/// A fuzzy snapshot may contain a parent from before the closeSession, but none of its ephemerals.
#[test]
fn truncated_close_session_list_covers_every_parent() {
    let mut server = Server::new(Tree::new(true));
    server.rules.txn_bytes_max = 300;
    for parent in ["/a", "/z"] {
        server.submit(1, OpCode::CREATE, &create(parent, b"", 0));
        for node in 0..10 {
            let path = format!("{parent}/{node}-{}", "x".repeat(50));
            server.submit(1, OpCode::CREATE, &create(&path, b"", EPHEMERAL));
        }
    }
    server.apply(usize::MAX);
    server.submit(1, OpCode::CLOSE_SESSION, &[]);
    for id in server.tree.ephemerals_of(SessionId(1)).collect::<Vec<_>>() {
        server.tree.delete(id, Zxid::ZERO);
    }
    server.apply(usize::MAX);
    assert_eq!(server.tree.get("/z").unwrap().pzxid(), Zxid(server.zxid));
    assert_eq!(server.tree.digest().unwrap().mismatches(), 0);
}

#[test]
fn recreated_ephemeral_survives_close_of_previous_owner() {
    let mut server = Server::new(Tree::new(true));
    server.submit(1, OpCode::CREATE, &create("/lock", b"", EPHEMERAL));
    server.apply(1);
    let release = DeleteRequest {
        path: Text::from("/lock"),
        version: -1,
    };
    server.submit(1, OpCode::DELETE, &jute::to_vec(&release).unwrap());
    server.submit(2, OpCode::CREATE, &create("/lock", b"", EPHEMERAL));
    server.submit(1, OpCode::CLOSE_SESSION, &[]);
    server.apply(usize::MAX);
    let lock = server.tree.get("/lock").map(|node| node.owner);
    assert_eq!(lock, Some(2));
}

#[test]
fn ephemeral_path_bytes_are_limited_per_session() {
    let mut server = Server::new(Tree::new(true));
    let long = |node: u32| create(&format!("/{node}{}", "x".repeat(1 << 20)), b"", EPHEMERAL);
    for node in 0..7 {
        let txn = submit_as(&mut server, &[], OpCode::CREATE, &long(node));
        apply(&mut server.tree, &txn, &mut Unwatched).unwrap();
    }
    let txn = submit_as(&mut server, &[], OpCode::CREATE, &long(7));
    assert_eq!(error(&txn), ErrorCode::QUOTA_EXCEEDED);
    // Persistent znodes do not count towards the limit.
    let path = format!("/p{}", "x".repeat(1 << 20));
    server.submit(1, OpCode::CREATE, &create(&path, b"", 0));
    server.apply(1);
    assert!(server.tree.get(&path).is_some());
}

#[test]
fn multi_read_limits_ops_and_response_size() {
    let mut server = Server::new(Tree::new(true));
    server.submit(1, OpCode::CREATE, &create("/big", &vec![1; 1_000_000], 0));
    server.apply(1);
    let is_extended = AtomicBool::new(false);
    let read = |op, body: &[u8]| {
        let mut ctx = ReadContext {
            tree: &server.tree,
            watches: &mut Watches::default(),
            rules: &server.rules,
            conn: base::ids::ConnId(1),
            session: SessionId(1),
            ids: &[],
            work_meter: Default::default(),
            is_extended: &is_extended,
            shared: Default::default(),
        };
        let mut out = Vec::new();
        let outcome = read(
            &mut ctx,
            Read::of(op).unwrap(),
            body,
            &mut out,
            &mut Vec::new(),
        );
        (outcome, out.len() + ctx.shared.bytes())
    };
    let get = GetDataRequest {
        path: Text::from("/big"),
        watch: false,
    };
    let get = (OpCode::GET_DATA, jute::to_vec(&get).unwrap());
    let times = |count| multi(&vec![get.clone(); count], false);
    let (outcome, bytes) = read(OpCode::MULTI_READ, &times(20));
    assert_eq!(outcome, Ok(()));
    assert!(bytes > 20_000_000);
    let (outcome, bytes) = read(OpCode::MULTI_READ, &times(400));
    assert_eq!(outcome, Err(ErrorCode::BAD_ARGUMENTS));
    assert!(bytes < 3_000_000, "{bytes}");
    let nothing = GetDataRequest {
        path: Text::from("/nothing"),
        watch: false,
    };
    let nothing = (OpCode::GET_DATA, jute::to_vec(&nothing).unwrap());
    let times = |count| multi(&vec![nothing.clone(); count], false);
    assert_eq!(read(OpCode::MULTI_READ, &times(1000)).0, Ok(()));
    let (outcome, bytes) = read(OpCode::MULTI_READ, &times(1001));
    assert_eq!((outcome, bytes), (Err(ErrorCode::BAD_ARGUMENTS), 0));
    // ClickHouse clients have a higher limit.
    is_extended.store(true, Ordering::Relaxed);
    assert_eq!(read(OpCode::MULTI_READ, &times(100_000)).0, Ok(()));
    let (outcome, _) = read(OpCode::MULTI_READ, &times(100_001));
    assert_eq!(outcome, Err(ErrorCode::BAD_ARGUMENTS));
}

#[test]
fn clickhouse_response_limit_grows_with_tree_size() {
    let mut server = Server::new(Tree::new(false));
    server.rules.multi_read.bytes_max = 100_000;
    let part = (OpCode::GET_DATA, jute::to_vec(&("/0", false)).unwrap());
    let mut outcomes = |nodes: std::ops::Range<usize>| {
        for node in nodes {
            let create = create(&format!("/{node}"), &[1; 10_000], 0);
            server.submit(1, OpCode::CREATE, &create);
        }
        server.apply(usize::MAX);
        [9, 39, 41].map(|times| read_for_clickhouse(&server, &part, times).is_ok())
    };
    assert_eq!(outcomes(0..1), [true, false, false]);
    assert_eq!(outcomes(1..100), [true, true, false]);
}

#[test]
fn repeated_filtered_lists_hit_work_limit() {
    let mut server = Server::new(Tree::new(false));
    server.submit(1, OpCode::CREATE, &create("/many", b"", 0));
    for child in 0..1000 {
        let path = format!("/many/{child}");
        server.submit(1, OpCode::CREATE, &create(&path, b"", 0));
    }
    server.apply(usize::MAX);
    let ephemerals = FilteredListRequest {
        path: Text::from("/many"),
        watch: false,
        filter: 2,
    };
    let part = (OpCode::FILTERED_LIST, jute::to_vec(&ephemerals).unwrap());
    let read = |count| {
        let mut ctx = ReadContext {
            tree: &server.tree,
            watches: &mut Watches::default(),
            rules: &server.rules,
            conn: base::ids::ConnId(1),
            session: SessionId(1),
            ids: &[],
            work_meter: Default::default(),
            is_extended: &AtomicBool::new(true),
            shared: Default::default(),
        };
        let body = multi(&vec![part.clone(); count], false);
        read(
            &mut ctx,
            Read::MultiRead,
            &body,
            &mut Vec::new(),
            &mut Vec::new(),
        )
    };
    assert_eq!(read(1000), Ok(()));
    assert_eq!(read(10_000), Err(ErrorCode::MARSHALLING_ERROR));
}

#[test]
fn repeated_recursive_lists_hit_work_limit() {
    let mut server = Server::new(Tree::new(false));
    for child in 0..1000 {
        server.submit(1, OpCode::CREATE, &create(&format!("/{child}"), b"", 0));
    }
    server.apply(usize::MAX);
    let part = (OpCode::LIST_RECURSIVE, jute::to_vec(&("/", -1)).unwrap());
    assert_eq!(read_for_clickhouse(&server, &part, 100), Ok(()));
    assert_eq!(
        read_for_clickhouse(&server, &part, 2000),
        Err(LIMIT_EXCEEDED)
    );
}

#[test]
fn recursive_list_charges_for_omitted_znodes() {
    let mut server = Server::new(Tree::new(false));
    for child in 0..1000 {
        let path = format!("/{child}");
        server.submit(1, OpCode::CREATE, &create(&path, b"", 0));
        server.apply(1);
        let closed = [auth::AclEntry::world(0)].into();
        let id = server.tree.find(&path).unwrap();
        server.tree.set_acl(id, closed, 1);
    }
    let part = (OpCode::LIST_RECURSIVE, jute::to_vec(&("/", -1)).unwrap());
    assert_eq!(read_for_clickhouse(&server, &part, 100), Ok(()));
    assert_eq!(
        read_for_clickhouse(&server, &part, 2000),
        Err(LIMIT_EXCEEDED)
    );
}

#[test]
fn shared_acl_is_checked_once_per_read() {
    let mut server = Server::new(Tree::new(false));
    let ids = [auth::Id::new("ip", "10.0.0.1")];
    let list = |network: u8| -> crate::tree::acl::AclList {
        let entry =
            |n: u32| auth::AclEntry::new(31, "ip", format!("{network}.0.{}.{}", n / 256, n % 256));
        (0..1000).map(entry).collect()
    };
    let lists = [list(10), list(11)];
    server.submit(1, OpCode::CREATE, &create("/many", b"", 0));
    server.apply(1);
    for child in 0..200 {
        let path = format!("/many/{child}");
        server.submit(1, OpCode::CREATE, &create(&path, b"", 0));
        server.apply(1);
        let id = server.tree.find(&path).unwrap();
        server.tree.set_acl(id, lists[child % 2].clone(), 1);
    }
    let mut ctx = ReadContext {
        tree: &server.tree,
        watches: &mut Watches::default(),
        rules: &server.rules,
        conn: base::ids::ConnId(1),
        session: SessionId(1),
        ids: &ids,
        work_meter: Default::default(),
        is_extended: &AtomicBool::new(true),
        shared: Default::default(),
    };
    let body = jute::to_vec(&("/many", -1)).unwrap();
    let mut out = Vec::new();
    read(
        &mut ctx,
        Read::ListRecursive,
        &body,
        &mut out,
        &mut Vec::new(),
    )
    .unwrap();
    let paths: Vec<Text<'_>> = jute::from_slice(&out).unwrap();
    assert_eq!(paths.len(), 100);
    assert!(
        paths
            .iter()
            .all(|path| path.or_empty().ends_with(['0', '2', '4', '6', '8']))
    );
    assert!(ctx.work_meter.acl_bytes() < 5000 * ENTRY_BYTES);
}

/// Runs a multiRead that repeats `part` the given number of times.
fn read_for_clickhouse(
    server: &Server,
    part: &(OpCode, Vec<u8>),
    times: usize,
) -> Result<(), ErrorCode> {
    let mut ctx = ReadContext {
        tree: &server.tree,
        watches: &mut Watches::default(),
        rules: &server.rules,
        conn: base::ids::ConnId(1),
        session: SessionId(1),
        ids: &[],
        work_meter: Default::default(),
        is_extended: &AtomicBool::new(true),
        shared: Default::default(),
    };
    let body = multi(&vec![part.clone(); times], false);
    let out = &mut Vec::new();
    let events = &mut Vec::new();
    read(&mut ctx, Read::MultiRead, &body, out, events)
}

/// Building a child list visits all children.
#[test]
fn uncached_list_is_rejected_over_work_limit() {
    let mut server = Server::new(Tree::new(false));
    server.submit(1, OpCode::CREATE, &create("/many", b"", 0));
    server.submit(1, OpCode::CREATE, &create("/many/child", b"", 0));
    server.apply(usize::MAX);
    let list = GetChildrenRequest {
        path: Text::from("/many"),
        watch: false,
    };
    let list = jute::to_vec(&list).unwrap();
    // Simulates a read after earlier operations have used `took` of the work budget.
    let read = |took: usize| {
        let work_meter = WorkMeter::default();
        work_meter.charge(took).unwrap();
        let mut ctx = ReadContext {
            tree: &server.tree,
            watches: &mut Watches::default(),
            rules: &server.rules,
            conn: base::ids::ConnId(1),
            session: SessionId(1),
            ids: &[],
            work_meter,
            is_extended: &AtomicBool::new(false),
            shared: Default::default(),
        };
        let out = &mut Vec::new();
        let events = &mut Vec::new();
        read(&mut ctx, Read::GetChildren, &list, out, events)
    };
    assert_eq!(read(WORK_MAX + 1), Err(LIMIT_EXCEEDED));
    assert_eq!(read(0), Ok(()));
    // The list is now cached.
    assert_eq!(read(WORK_MAX + 1), Ok(()));
}

#[test]
fn repeated_large_acl_checks_hit_work_limit() {
    let mut server = Server::new(Tree::new(true));
    let ids = [auth::Id::new("digest", "somebody:else")];
    let entry = |user: u32| Acl {
        perms: 31,
        id: Id {
            scheme: Text::from("digest"),
            id: Text::from(format!("{user}:x")),
        },
    };
    let mut acl: Vec<_> = (0..1000).map(entry).collect();
    acl.extend(mine());
    let request = CreateRequest {
        path: Text::from("/guarded"),
        data: Buffer::from(b""),
        acl: Some(acl),
        flags: 0,
    };
    let body = jute::to_vec(&request).unwrap();
    let txn = submit_as(&mut server, &ids, OpCode::CREATE, &body);
    apply(&mut server.tree, &txn, &mut Unwatched).unwrap();
    let check = CheckVersionRequest {
        path: Text::from("/guarded"),
        version: 0,
    };
    let check = (OpCode::CHECK, jute::to_vec(&check).unwrap());
    let few = multi(&vec![check.clone(); 100], false);
    let txn = submit_as(&mut server, &ids, OpCode::MULTI, &few);
    assert_eq!(
        jute::read::<TxnHeader>(&mut &txn[..]).unwrap().op,
        OpCode::MULTI
    );
    let many = multi(&vec![check; 30_000], false);
    let txn = submit_as(&mut server, &ids, OpCode::MULTI, &many);
    assert_eq!(error(&txn), ErrorCode::MARSHALLING_ERROR);
}

#[test]
fn acl_expansion_for_existing_znodes_hits_work_limit() {
    let mut server = Server::new(Tree::new(true));
    let user = |n| auth::Id::new("digest", format!("user-{n}:x"));
    let ids: Vec<_> = (0..200).map(user).collect();
    let request = CreateRequest {
        path: Text::from("/zookeeper"),
        data: Buffer::from(b""),
        acl: Some(mine()),
        flags: 0,
    };
    let part = (
        OpCode::CREATE_IF_NOT_EXISTS,
        jute::to_vec(&request).unwrap(),
    );
    let few = multi(&vec![part.clone(); 100], false);
    let txn = submit_as(&mut server, &ids, OpCode::MULTI, &few);
    assert_eq!(
        parts(&txn).filter(|(op, _)| *op == OpCode::CHECK).count(),
        100
    );
    let many = multi(&vec![part; 5000], false);
    let txn = submit_as(&mut server, &ids, OpCode::MULTI, &many);
    assert_eq!(error(&txn), ErrorCode::MARSHALLING_ERROR);
}

#[test]
fn quota_data_size_is_limited() {
    let mut server = Server::new(Tree::new(true));
    let usage = "/zookeeper/quota/a/zookeeper_stats";
    server.submit(1, OpCode::CREATE, &create("/zookeeper/quota/a", b"", 0));
    let long = vec![b';'; 600];
    let txn = submit_as(&mut server, &[], OpCode::CREATE, &create(usage, &long, 0));
    assert_eq!(error(&txn), ErrorCode::BAD_ARGUMENTS);
    server.submit(1, OpCode::CREATE, &create(usage, b"", 0));
    let set = |path| SetDataRequest {
        path: Text::from(path),
        data: Buffer::from(&long[..]),
        version: -1,
    };
    let body = jute::to_vec(&set(usage)).unwrap();
    let txn = submit_as(&mut server, &[], OpCode::SET_DATA, &body);
    assert_eq!(error(&txn), ErrorCode::BAD_ARGUMENTS);
    let body = jute::to_vec(&set("/zookeeper/quota/a")).unwrap();
    server.submit(1, OpCode::SET_DATA, &body);
    server.apply(usize::MAX);
    let data = server.tree.get("/zookeeper/quota/a").unwrap().data_len();
    assert_eq!(data, 600);
}

#[test]
fn quota_entry_count_is_limited() {
    let mut server = Server::new(Tree::new(true));
    server.submit(1, OpCode::CREATE, &create("/zookeeper/quota/a", b"", 0));
    let text = |entries| (0..entries).map(|n| format!("{n}=1;")).collect::<String>();
    for leaf in ["zookeeper_limits", "zookeeper_stats"] {
        let path = format!("/zookeeper/quota/a/{leaf}");
        server.submit(1, OpCode::CREATE, &create(&path, text(100).as_bytes(), 0));
        let txn = server.waiting.back().unwrap();
        assert_eq!(error(txn), ErrorCode::BAD_ARGUMENTS);
        server.submit(1, OpCode::CREATE, &create(&path, text(10).as_bytes(), 0));
        server.apply(usize::MAX);
        assert!(server.tree.get(&path).is_some());
    }
}

/// If logging is slow, a warning per write would stall all requests.
#[test]
fn a_soft_limit_does_not_warn_with_every_write() {
    let warnings = LogRateLimit::default();
    let due = [5000, 5001, 5999, 6000, 6999, 3000, 3001]
        .map(|ms| warnings.admit(WallTime::from_millis(ms), millis(1000)));
    assert_eq!(due, [true, false, false, true, false, true, false]);
}

#[test]
fn path_depth_times_length_is_limited() {
    let mut server = Server::new(Tree::new(true));
    let mut path = String::new();
    let depth = loop {
        path.push_str("/a");
        let txn = submit_as(&mut server, &[], OpCode::CREATE, &create(&path, b"", 0));
        if jute::read::<TxnHeader>(&mut &txn[..]).unwrap().op == OpCode::ERROR {
            assert_eq!(error(&txn), ErrorCode::BAD_ARGUMENTS);
            break path.len() / 2;
        }
        apply(&mut server.tree, &txn, &mut Unwatched).unwrap();
    };
    assert!((1000..2000).contains(&depth), "{depth}");
    let long = format!("/{}", "x".repeat(1_000_000));
    server.submit(1, OpCode::CREATE, &create(&long, b"", 0));
    server.apply(1);
    assert!(server.tree.get(&long).is_some());
}

#[test]
fn failed_lists_count_towards_multi_read_size() {
    let mut server = Server::new(Tree::new(false));
    server.rules.multi_read.bytes_max = 100_000;
    let long = |name: &str| format!("/d/{}", name.repeat(10_000));
    for path in ["/d", &long("a"), "/d/closed", &long("b")] {
        server.submit(1, OpCode::CREATE, &create(path, b"", 0));
    }
    server.apply(usize::MAX);
    let closed = server.tree.find("/d/closed").unwrap();
    server
        .tree
        .set_acl(closed, [auth::AclEntry::world(0)].into(), 1);
    let persistent = FilteredListRequest {
        path: Text::from("/d"),
        watch: false,
        filter: 1,
    };
    let part = (OpCode::FILTERED_LIST, jute::to_vec(&persistent).unwrap());
    let read = |count| {
        let mut ctx = ReadContext {
            tree: &server.tree,
            watches: &mut Watches::default(),
            rules: &server.rules,
            conn: base::ids::ConnId(1),
            session: SessionId(1),
            ids: &[],
            work_meter: Default::default(),
            is_extended: &AtomicBool::new(true),
            shared: Default::default(),
        };
        let body = multi(&vec![part.clone(); count], false);
        let out = &mut Vec::new();
        let events = &mut Vec::new();
        read(&mut ctx, Read::MultiRead, &body, out, events)
    };
    assert_eq!(read(5), Ok(()));
    assert_eq!(read(50), Err(ErrorCode::BAD_ARGUMENTS));
}

#[test]
fn listing_bytes_matches_encoded_listing() {
    let mut server = Server::new(Tree::new(false));
    for path in ["/d", "/d/a", "/d/a-longer-name", "/d/gone", "/d/b"] {
        server.submit(1, OpCode::CREATE, &create(path, b"", 0));
    }
    server.apply(usize::MAX);
    let tree = &mut server.tree;
    tree.delete(tree.find("/d/gone").unwrap(), Zxid(9));
    let id = tree.find("/d").unwrap();
    assert_eq!(tree.listing(id).unwrap().len(), tree.listing_bytes(id));
}

#[test]
fn outstanding_ephemerals_count_towards_session_limit() {
    let mut server = Server::new(Tree::new(false));
    let path = |node: u32| format!("/{node}{}", "x".repeat(1 << 20));
    let long = |node| create(&path(node), b"", EPHEMERAL);
    for node in 0..8 {
        server.submit(1, OpCode::CREATE, &long(node));
    }
    let last = server.waiting.back().unwrap();
    assert_eq!(error(last), ErrorCode::QUOTA_EXCEEDED);
    server.apply(3);
    server.submit(1, OpCode::DELETE, &jute::to_vec(&(path(0), -1)).unwrap());
    server.submit(1, OpCode::CREATE, &long(8));
    server.apply(usize::MAX);
    assert!(server.tree.get(&path(8)).is_some());
    let size = server.pending.ephemerals_size(&server.tree, SessionId(1));
    assert_eq!(size, (7, 7 * path(0).len()));
}

#[test]
fn read_estimate_covers_znode_data() {
    let mut server = Server::new(Tree::new(true));
    let mut estimate_with = |path: &str, bytes: usize| {
        server.submit(1, OpCode::CREATE, &create(path, &vec![0; bytes], 0));
        server.apply(usize::MAX);
        let request = GetDataRequest {
            path: path.into(),
            watch: false,
        };
        let body = jute::to_vec(&request).unwrap();
        estimate_response_bytes(&server.tree, Read::GetData, &body, &[])
    };
    for (path, bytes) in [("/a", 10), ("/b", 900), ("/c", 100_000), ("/d", 10)] {
        let estimate = estimate_with(path, bytes);
        assert!((bytes..bytes + 1200).contains(&estimate), "{path}");
    }
}

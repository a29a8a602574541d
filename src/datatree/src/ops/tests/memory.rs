//! Writes near the memory limit of the tree.

use base::memory::Account;
use proto::client::{MultiHeader, SetAclRequest};
use proto::txn::ErrorTxn;

use super::*;
use crate::ops::TreeLimit;

const LIMIT: usize = 1 << 20;
const DATA: &[u8] = &[7; 10_000];
const REFUSED: ErrorCode = ErrorCode::SYSTEM_ERROR;

fn small_server() -> (Server, Account) {
    let account = Account::with_limit(LIMIT);
    let mut server = Server::new(Tree::new(true));
    server.rules.tree_limit = TreeLimit::new(account.clone());
    (server, account)
}

/// Validates a request without applying its transaction.
fn outcome(server: &mut Server, op: OpCode, body: &[u8]) -> ErrorCode {
    server.submit(1, op, body);
    let mut txn = &server.waiting.back().unwrap()[..];
    match jute::read::<TxnHeader>(&mut txn).unwrap().op {
        OpCode::ERROR => jute::read::<ErrorTxn>(&mut txn).unwrap().err,
        _ => ErrorCode::OK,
    }
}

/// Creates znodes until one is refused, and only then applies the transactions.
fn fill(server: &mut Server) {
    let mut creates = (0..1000).map(|n| create(&format!("/{n}"), DATA, 0));
    assert!(creates.any(|body| outcome(server, OpCode::CREATE, &body) == REFUSED));
    server.apply(usize::MAX);
}

fn set(path: &str, data: &[u8]) -> Vec<u8> {
    let path = Text::from(path);
    let data = Buffer::from(data);
    let version = -1;
    jute::to_vec(&SetDataRequest {
        path,
        data,
        version,
    })
    .unwrap()
}

fn delete(path: &str) -> Vec<u8> {
    let path = Text::from(path);
    jute::to_vec(&DeleteRequest { path, version: -1 }).unwrap()
}

fn set_acl(path: &str, acl: Acl<'_>) -> Vec<u8> {
    let path = Text::from(path);
    let acl = Some(vec![acl]);
    let version = -1;
    jute::to_vec(&SetAclRequest { path, acl, version }).unwrap()
}

fn multi(parts: &[(OpCode, Vec<u8>)]) -> Vec<u8> {
    let mut body = Vec::new();
    for (op, record) in parts {
        put(&mut body, &MultiHeader::request(*op));
        body.extend_from_slice(record);
    }
    put(&mut body, &MultiHeader::END);
    body
}

#[test]
fn outstanding_creates_count_towards_the_limit() {
    let (mut server, account) = small_server();
    fill(&mut server);
    let left = server.rules.tree_limit.content_bytes_max() - server.tree.content_bytes();
    assert!(left < DATA.len() + 500, "{left}");
    assert_eq!(account.refusals(), 1);
}

#[test]
fn only_writes_that_grow_the_tree_are_refused() {
    let (mut server, _) = small_server();
    fill(&mut server);
    // As after a restart with less memory.
    server.rules.tree_limit = TreeLimit::new(Account::with_limit(LIMIT / 2));
    let read_only = Acl {
        perms: 1,
        ..anyone()
    };
    let create_only = Acl {
        perms: 4,
        ..anyone()
    };
    let new = (OpCode::CREATE, create("/n", DATA, 0));
    let session = jute::to_vec(&CreateSessionTxn { time_out: 1000 }).unwrap();
    for (op, body, expected) in [
        (OpCode::CREATE, create("/n", b"", 0), REFUSED),
        (OpCode::CREATE, create("/0", b"", 0), ErrorCode::NODE_EXISTS),
        (OpCode::SET_DATA, set("/0", &[0; 20_000]), REFUSED),
        (OpCode::SET_DATA, set("/0", DATA), ErrorCode::OK),
        (OpCode::SET_DATA, set("/0", b""), ErrorCode::OK),
        (OpCode::SET_ACL, set_acl("/0", create_only), REFUSED),
        // The config znode has this ACL already.
        (OpCode::SET_ACL, set_acl("/0", read_only), ErrorCode::OK),
        (OpCode::DELETE, delete("/1"), ErrorCode::OK),
        (OpCode::MULTI, multi(std::slice::from_ref(&new)), REFUSED),
        (
            OpCode::MULTI,
            multi(&[new, (OpCode::DELETE, delete("/2"))]),
            ErrorCode::OK,
        ),
        (OpCode::CREATE_SESSION, session, ErrorCode::OK),
    ] {
        assert_eq!(outcome(&mut server, op, &body), expected, "{op:?}");
        server.apply(usize::MAX);
    }
    assert_eq!(server.tree.digest().unwrap().mismatches(), 0);
}

#[test]
fn outstanding_delete_makes_space_for_one_create() {
    let (mut server, _) = small_server();
    fill(&mut server);
    assert_eq!(
        outcome(&mut server, OpCode::DELETE, &delete("/0")),
        ErrorCode::OK
    );
    let outcomes =
        ["/a", "/b"].map(|path| outcome(&mut server, OpCode::CREATE, &create(path, DATA, 0)));
    assert_eq!(outcomes, [ErrorCode::OK, REFUSED]);
}

#[test]
fn smaller_voter_lowers_the_limit() {
    let (mut server, _) = small_server();
    server
        .rules
        .tree_limit
        .set_lowest_of_voters(Some(LIMIT / 4));
    fill(&mut server);
    assert!(server.tree.memory_bytes() <= LIMIT / 4);
    server.rules.tree_limit.set_lowest_of_voters(None);
    assert_eq!(
        outcome(&mut server, OpCode::CREATE, &create("/a", DATA, 0)),
        ErrorCode::OK
    );
}

#[test]
fn refusal_names_what_takes_the_memory() {
    let (mut server, _) = small_server();
    let explain = |server: &Server| {
        let growth = DATA.len() as isize;
        server
            .rules
            .tree_limit
            .explain_refusal(&server.tree, growth)
    };
    let paths: Vec<_> = (0..4000).map(|n| format!("/empty{n}")).collect();
    for path in &paths {
        server.submit(1, OpCode::CREATE, &create(path, b"", 0));
    }
    server.apply(usize::MAX);
    // The root keeps the chunk of these znodes.
    for path in &paths {
        server.submit(1, OpCode::DELETE, &delete(path));
    }
    server.apply(usize::MAX);
    fill(&mut server);
    assert!(explain(&server).contains("restart the servers"));

    let (mut server, _) = small_server();
    fill(&mut server);
    assert!(explain(&server).contains("delete znodes"));
    let _image = server.tree.begin_image();
    for n in 0..50 {
        server.submit(1, OpCode::DELETE, &delete(&format!("/{n}")));
    }
    server.apply(usize::MAX);
    assert!(explain(&server).contains("wait for the checkpoint"));
}

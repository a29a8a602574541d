//! Automatic removal of container and TTL znodes, including znodes that changed after they were
//! selected.

use proto::client::CreateTtlRequest;

use super::*;

const WITH_TTL: i32 = 5;
const CONTAINER: i32 = 4;

/// Submits a deleteContainer, and returns whether prep accepted it.
fn is_removed(server: &mut Server, path: &str) -> bool {
    let body = jute::to_vec(&Text::from(path)).unwrap();
    server.submit(0, OpCode::DELETE_CONTAINER, &body);
    let mut last = &server.waiting.back().unwrap()[..];
    jute::read::<TxnHeader>(&mut last).unwrap().op == OpCode::DELETE_CONTAINER
}

fn pass(server: &mut Server, milliseconds: i64) {
    server.zxid += milliseconds;
}

#[test]
fn outstanding_write_resets_ttl() {
    let mut server = Server::new(Tree::new(true));
    let request = CreateTtlRequest {
        path: Text::from("/a"),
        data: Buffer::from(b""),
        acl: Some(vec![anyone()]),
        flags: WITH_TTL,
        ttl: 100,
    };
    let body = jute::to_vec(&request).unwrap();
    server.submit(1, OpCode::CREATE_TTL, &body);
    server.apply(1);
    pass(&mut server, 200);
    let write = SetDataRequest {
        path: Text::from("/a"),
        data: Buffer::from(b"I am alive"),
        version: -1,
    };
    server.submit(1, OpCode::SET_DATA, &jute::to_vec(&write).unwrap());
    assert!(!is_removed(&mut server, "/a"));
    pass(&mut server, 200);
    assert!(is_removed(&mut server, "/a"));
}

#[test]
fn recreated_container_is_kept_until_it_has_had_a_child() {
    let mut server = Server::new(Tree::new(true));
    let make = |server: &mut Server| {
        server.submit(1, OpCode::CREATE_CONTAINER, &create("/c", b"", CONTAINER));
    };
    let delete = |server: &mut Server, path: &str| {
        let request = DeleteRequest {
            path: Text::from(path),
            version: -1,
        };
        server.submit(1, OpCode::DELETE, &jute::to_vec(&request).unwrap());
    };
    make(&mut server);
    server.submit(1, OpCode::CREATE, &create("/c/a", b"", 0));
    delete(&mut server, "/c/a");
    server.apply(usize::MAX);
    // The container is deleted and recreated after the server has selected it for removal.
    delete(&mut server, "/c");
    make(&mut server);
    assert!(!is_removed(&mut server, "/c"));
    server.submit(1, OpCode::CREATE, &create("/c/b", b"", 0));
    assert!(!is_removed(&mut server, "/c"));
    delete(&mut server, "/c/b");
    assert!(is_removed(&mut server, "/c"));
}

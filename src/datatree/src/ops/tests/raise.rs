//! Raises among other writes, and their replay.

use proto::additions::raise::{NUMBER_MAX, Number, RaiseRequest, Versions};

use super::*;

/// The stats and data of all znodes outside `/zookeeper`.
fn contents(tree: &Tree) -> Vec<(String, proto::Stat, Option<Vec<u8>>)> {
    let all = tree.all().map(|(id, node)| {
        let data = node.data().map(<[u8]>::to_vec);
        (tree.path_of(id), tree.stat(node), data)
    });
    let mut all = Vec::from_iter(all.filter(|(path, ..)| !path.starts_with("/zookeeper")));
    all.sort_by(|a, b| a.0.cmp(&b.0));
    all
}

/// Submits a raise that expects the znode's latest versions, and checks that no number goes back.
fn raise(server: &mut Server, path: &str, number: Number, target: i64) {
    let stat = |server: &Server| {
        let node = server.pending.get(&server.tree, path);
        node.map_or_default(|node| node.client_stat())
    };
    let before = stat(server);
    let request = RaiseRequest {
        path: path.into(),
        expected: Versions::of(&before),
        number,
        target,
    };
    server.submit(1, OpCode::RAISE, &encoded(&request));
    let header: TxnHeader = jute::from_slice(server.waiting.back().unwrap()).unwrap();
    for other in Number::ALL {
        let is_raised = other == number && header.op != OpCode::ERROR;
        let expected = if is_raised { target } else { other.of(&before) };
        assert_eq!(other.of(&stat(server)), expected);
        assert!((other.of(&before)..=NUMBER_MAX).contains(&expected));
    }
}

#[test]
fn raise_does_not_undo_an_outstanding_write() {
    let mut server = Server::new(Tree::new(true));
    server.submit(1, OpCode::CREATE, &create("/a", b"old", 0));
    server.apply(1);
    let set = ("/a", Buffer::from(b"new"), -1);
    server.submit(1, OpCode::SET_DATA, &encoded(&set));
    for version in [1, 500] {
        raise(&mut server, "/a", Number::DataVersion, 500);
        server.apply(2);
        let node = server.tree.get("/a").unwrap();
        assert_eq!(node.data(), Some(&b"new"[..]));
        assert_eq!(node.stat_fields().version, version);
    }
}

proptest! {
    #[test]
    fn raises_keep_the_digest_and_replay_over_a_later_tree(
        steps in prop::collection::vec((any::<u8>(), 0..4u8, -1..1i64 << 30, 0..3usize), 1..60),
        window in any::<[prop::sample::Index; 2]>(),
    ) {
        let mut server = Server::new(Tree::new(true));
        let mut log = Vec::new();
        for (kind, which, target, applied) in steps {
            if kind % 2 == 0 {
                let path = ["/", "/a", "/b", "/a/a"][usize::from(which)];
                let overflow = i64::from(kind > 230) << 32;
                raise(&mut server, path, Number::ALL[usize::from(kind % 3)], target + overflow);
            } else {
                let (op, body) = request(kind, which, &[kind]);
                server.submit(1, op, &body);
            }
            log.extend(server.waiting.back().cloned());
            server.apply(applied);
        }
        server.apply(log.len());
        prop_assert_eq!(server.tree.digest().unwrap().mismatches(), 0);
        prop_assert_eq!(server.tree.digest_sum(), Some(recount(&server.tree)));

        let snapshot_end = window[0].index(log.len() + 1);
        let snapshot_start = window[1].index(snapshot_end + 1);
        let mut replayed = Tree::new(true).without_digest();
        for txn in log[..snapshot_end].iter().chain(&log[snapshot_start..]) {
            apply(&mut replayed, txn, &mut Unwatched).unwrap();
        }
        prop_assert_eq!(contents(&replayed), contents(&server.tree));
    }
}

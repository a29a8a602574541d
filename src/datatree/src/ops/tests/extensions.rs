//! ClickHouse Keeper's extensions: their behaviour, and that Java can read their transactions.

use std::collections::BTreeSet;

use base::ids::Zxid;
use base::time::WallTime;
use proto::client::{CheckStatRequest, RemoveRecursiveRequest};
use proto::{ErrorCode, Stat};

use super::*;
use crate::tree::quota::QuotaUsage;

const ALL: i32 = -1;

fn remove(path: &str, limit: i32) -> Vec<u8> {
    let path = Text::from(path);
    jute::to_vec(&RemoveRecursiveRequest { path, limit }).unwrap()
}

fn version(path: &str, version: i32) -> Vec<u8> {
    let path = Text::from(path);
    jute::to_vec(&CheckVersionRequest { path, version }).unwrap()
}

fn check_stat(path: &str, stat: Stat) -> Vec<u8> {
    let path = Text::from(path);
    let version = -1;
    let request = CheckStatRequest {
        path,
        version,
        stat,
    };
    jute::to_vec(&request).unwrap()
}

const ANY: Stat = Stat {
    czxid: Zxid(-1),
    mzxid: Zxid(-1),
    ctime: -1,
    mtime: -1,
    version: -1,
    cversion: -1,
    aversion: -1,
    ephemeral_owner: -1,
    data_length: -1,
    num_children: -1,
    pzxid: Zxid(-1),
};

/// The error codes of a multi's operations, or the error of a single request.
type Outcome = Result<Vec<ErrorCode>, ErrorCode>;

impl Server {
    fn of(paths: &[&str]) -> Server {
        let mut server = Server::new(Tree::new(true));
        for path in paths {
            server.submit(1, OpCode::CREATE, &create(path, b"", 0));
        }
        server
    }

    /// Runs a request. Returns the client's response and the sub-transactions.
    fn execute(&mut self, op: OpCode, body: &[u8]) -> (Outcome, Vec<String>) {
        self.apply(usize::MAX);
        self.zxid += 1;
        let mut txn = Vec::new();
        let mut ctx = WriteContext {
            tree: &self.tree,
            pending: &mut self.pending,
            rules: &self.rules,
            is_remote: false,
            members: None,
            session: SessionId(1),
            session_error: None,
            ephemeral_error: None,
            ids: &[],
            zxid: Zxid(self.zxid),
            time: WallTime::from_millis(1_700_000_000_000 + self.zxid),
            work_meter: Default::default(),
        };
        let written = write(&mut ctx, 1, Write::of(op).unwrap(), body, &mut txn);
        let (header, applied) = apply(&mut self.tree, &txn, &mut Unwatched).unwrap();
        self.pending.on_applied(header.zxid);
        let answer = keeper::answer(op, body, &txn, &applied).unwrap_or(applied);
        let outcome = match answer {
            Applied::Error(code) => Err(code),
            Applied::Multi(results) => {
                let code = |(_, result): &(OpCode, Applied<'_>)| match result {
                    Applied::Error(code) => *code,
                    _ => ErrorCode::OK,
                };
                Ok(results.iter().map(code).collect())
            }
            _ => Ok(Vec::new()),
        };
        let parts = match header.op {
            OpCode::MULTI => parts(&txn)
                .map(|(op, path)| format!("{op} {path}"))
                .collect(),
            op => vec![op.to_string()],
        };
        assert_eq!(written, Written::Extended);
        (outcome, parts)
    }
}

#[test]
fn extensions_produce_java_compatible_transactions() {
    let of = |paths: &[&str], op, body: &[u8]| Server::of(paths).execute(op, body);
    let done = |parts: &[&str]| {
        (
            Ok(Vec::new()),
            parts
                .iter()
                .map(|part| (*part).to_owned())
                .collect::<Vec<_>>(),
        )
    };
    let refused = |code| (Err(code), vec!["ERROR".to_owned()]);

    let op = OpCode::CREATE_IF_NOT_EXISTS;
    assert_eq!(of(&[], op, &create("/a", b"x", 0)), done(&["CREATE /a"]));
    assert_eq!(of(&["/a"], op, &create("/a", b"x", 0)), done(&["CHECK /a"]));
    assert_eq!(
        of(&[], op, &create("/a/b", b"x", 0)),
        refused(ErrorCode::NO_NODE)
    );
    assert_eq!(
        of(&[], op, &create("/a", b"x", 2)),
        refused(ErrorCode::BAD_ARGUMENTS)
    );

    let op = OpCode::TRY_REMOVE;
    assert_eq!(of(&["/a"], op, &version("/a", 0)), done(&["DELETE /a"]));
    assert_eq!(of(&["/a"], op, &version("/a", 1)), done(&["CHECK /a"]));
    assert_eq!(
        of(&["/a", "/a/b"], op, &version("/a", -1)),
        done(&["CHECK /a"])
    );
    assert_eq!(of(&[], op, &version("/a/b", -1)), done(&["CHECK /a/b"]));

    let op = OpCode::CHECK_NOT_EXISTS;
    assert_eq!(of(&[], op, &version("/a", -1)), done(&["CHECK /a"]));
    assert_eq!(of(&["/a"], op, &version("/a", 1)), done(&["CHECK /a"]));
    assert_eq!(
        of(&["/a"], op, &version("/a", 0)),
        refused(ErrorCode::NODE_EXISTS)
    );
    assert_eq!(
        of(&["/a"], op, &version("/a", -1)),
        refused(ErrorCode::NODE_EXISTS)
    );

    let op = OpCode::REMOVE_RECURSIVE;
    let tree = ["/a", "/a/b", "/a/b/c", "/a/b-c", "/ab"];
    let all = done(&["DELETE /a/b/c", "DELETE /a/b-c", "DELETE /a/b", "DELETE /a"]);
    assert_eq!(of(&tree, op, &remove("/a", ALL)), all);
    assert_eq!(of(&tree, op, &remove("/a", 4)), all);
    assert_eq!(
        of(&tree, op, &remove("/a", 3)),
        refused(ErrorCode::NOT_EMPTY)
    );
    assert_eq!(
        of(&tree, op, &remove("/a", 0)),
        refused(ErrorCode::NOT_EMPTY)
    );
    assert_eq!(of(&tree, op, &remove("/x/y", ALL)), done(&["CHECK /x/y"]));
    assert_eq!(
        of(&tree, op, &remove("/", ALL)),
        refused(ErrorCode::BAD_ARGUMENTS)
    );

    let op = OpCode::CHECK_STAT;
    let with = |version, num_children| Stat {
        version,
        num_children,
        ..ANY
    };
    assert_eq!(
        of(&tree, op, &check_stat("/a", with(0, 2))),
        done(&["CHECK /a"])
    );
    assert_eq!(
        of(&tree, op, &check_stat("/a", with(0, 1))),
        refused(ErrorCode::BAD_VERSION)
    );
    assert_eq!(
        of(&[], op, &check_stat("/a", ANY)),
        refused(ErrorCode::NO_NODE)
    );
}

#[test]
fn check_stat_uses_client_visible_stat() {
    let mut server = Server::of(&["/a", "/a/b", "/a/c"]);
    server.submit(1, OpCode::DELETE, &version("/a/b", -1));
    server.apply(usize::MAX);
    let stat = server.tree.stat(server.tree.get("/a").unwrap());
    let (outcome, _) = server.execute(OpCode::CHECK_STAT, &check_stat("/a", stat));
    assert_eq!(outcome, Ok(Vec::new()));
}

#[test]
fn multi_returns_one_result_per_operation() {
    let parts = [
        (OpCode::REMOVE_RECURSIVE, remove("/a", ALL)),
        (OpCode::CREATE_IF_NOT_EXISTS, create("/a", b"new", 0)),
        (OpCode::CREATE_IF_NOT_EXISTS, create("/a", b"newer", 0)),
        (OpCode::REMOVE_RECURSIVE, remove("/nowhere", ALL)),
        (OpCode::CREATE2, create("/a/b", b"", 0)),
        (OpCode::TRY_REMOVE, version("/a", -1)),
    ];
    let mut server = Server::of(&["/a", "/a/b"]);
    let (outcome, written) = server.execute(OpCode::MULTI, &multi(&parts, false));
    assert_eq!(outcome, Ok(vec![ErrorCode::OK; 6]));
    assert_eq!(
        written,
        [
            "DELETE /a/b",
            "DELETE /a",
            "CREATE /a",
            "CHECK /a",
            "CHECK /nowhere",
            "CREATE2 /a/b",
            "CHECK /a"
        ]
    );
    assert_eq!(server.tree.get("/a").unwrap().data(), Some(&b"new"[..]));

    let (outcome, _) = server.execute(OpCode::MULTI, &multi(&parts, true));
    let mut expected = vec![ErrorCode::OK; 6];
    expected.push(ErrorCode::NO_NODE);
    assert_eq!(outcome, Ok(expected));
    let (outcome, _) = server.execute(
        OpCode::MULTI,
        &multi(
            &[
                (OpCode::REMOVE_RECURSIVE, remove("/a", 1)),
                parts[1].clone(),
            ],
            false,
        ),
    );
    assert_eq!(
        outcome,
        Ok(vec![ErrorCode::NOT_EMPTY, ErrorCode::RUNTIME_INCONSISTENCY])
    );
    assert!(server.tree.get("/a/b").is_some());
}

#[test]
fn removal_exceeding_txn_size_deletes_nothing() {
    let mut server = Server::of(&["/a"]);
    server.rules.txn_bytes_max = 1000;
    for n in 0..100 {
        server.submit(1, OpCode::CREATE, &create(&format!("/a/{n}"), b"", 0));
    }
    let (outcome, _) = server.execute(OpCode::REMOVE_RECURSIVE, &remove("/a", ALL));
    assert_eq!(outcome, Err(ErrorCode::NOT_EMPTY));
    assert_eq!(server.tree.get("/a").unwrap().child_count(), 100);
}

/// NotEmpty is Keeper's error for too large a subtree. After MarshallingError, its clients close
/// the session.
#[test]
fn removal_exceeding_remaining_multi_size_fails_with_not_empty() {
    let mut server = Server::of(&["/a", "/b"]);
    server.rules.txn_bytes_max = 1000;
    for n in 0..35 {
        for top in ["/a", "/b"] {
            server.submit(1, OpCode::CREATE, &create(&format!("{top}/{n}"), b"", 0));
        }
    }
    let parts = ["/a", "/b"].map(|top| (OpCode::REMOVE_RECURSIVE, remove(top, ALL)));
    let (outcome, _) = server.execute(OpCode::MULTI, &multi(&parts, false));
    assert_eq!(outcome, Ok(vec![ErrorCode::OK, ErrorCode::NOT_EMPTY]));
    let (outcome, _) = server.execute(OpCode::MULTI, &multi(&parts[1..], false));
    assert_eq!(outcome, Ok(vec![ErrorCode::OK]));
}

/// Each operation sees the outstanding changes of the earlier ones, just as it may see those of
/// other clients.
#[test]
fn unrelated_outstanding_changes_do_not_fail_removals() {
    let paths: Vec<_> = (0..3000).map(|n| format!("/{n}")).collect();
    let paths: Vec<_> = paths.iter().map(String::as_str).collect();
    let mut server = Server::of(&paths);
    let part = |path: &&str| (OpCode::REMOVE_RECURSIVE, remove(path, ALL));
    let parts: Vec<_> = paths.iter().map(part).collect();
    let (outcome, _) = server.execute(OpCode::MULTI, &multi(&parts, false));
    assert_eq!(outcome, Ok(vec![ErrorCode::OK; paths.len()]));
    assert!(paths.iter().all(|path| server.tree.get(path).is_none()));
}

/// Each removal overlaps the outstanding deletes of the first one.
#[test]
fn repeated_scans_of_outstanding_changes_hit_work_limit() {
    let long = vec![format!("/a/{}", "n".repeat(500_000))];
    let many = (0..3000).map(|n| format!("/a/{n}")).collect();
    for below in [long, many] {
        let mut server = Server::of(&["/a"]);
        for path in &below {
            server.submit(1, OpCode::CREATE, &create(path, b"", 0));
        }
        let again = [
            (OpCode::REMOVE_RECURSIVE, remove("/a", ALL)),
            (OpCode::CREATE, create("/a", b"", 0)),
        ];
        let parts: Vec<_> = again.iter().cycle().take(1200).cloned().collect();
        let (outcome, _) = server.execute(OpCode::MULTI, &multi(&parts, false));
        assert_eq!(outcome.err(), Some(ErrorCode::MARSHALLING_ERROR));
        let (outcome, _) = server.execute(OpCode::MULTI, &multi(&parts[..20], false));
        assert_eq!(outcome, Ok(vec![ErrorCode::OK; 20]));
    }
}

/// A large removal would block other requests.
#[test]
fn recursive_removal_is_limited_by_znode_count() {
    let mut server = Server::of(&["/a"]);
    for n in 0..10_000 {
        server.submit(1, OpCode::CREATE, &create(&format!("/a/{n}"), b"", 0));
    }
    let remove = remove("/a", ALL);
    let (outcome, _) = server.execute(OpCode::REMOVE_RECURSIVE, &remove);
    assert_eq!(outcome, Err(ErrorCode::NOT_EMPTY));
    server.submit(1, OpCode::DELETE, &version("/a/7", -1));
    let (outcome, parts) = server.execute(OpCode::REMOVE_RECURSIVE, &remove);
    assert_eq!((outcome, parts.len()), (Ok(Vec::new()), 10_000));
}

#[test]
fn extended_multi_is_rejected_when_extensions_are_unavailable() {
    let mut server = Server::of(&[]);
    server.rules.extensions.set_reach(keeper::Reach::Nowhere);
    let body = multi(&[(OpCode::TRY_REMOVE, version("/a", -1))], false);
    server.submit(1, OpCode::MULTI, &body);
    let txn = server.waiting.pop_back().unwrap();
    let header: TxnHeader = jute::from_slice(&txn).unwrap();
    assert_eq!(header.op, OpCode::ERROR);
}

proptest! {
    /// Holds no matter how many of the earlier requests are still outstanding.
    #[test]
    fn recursive_removal_deletes_exactly_the_subtree(
        steps in proptest::collection::vec((0..10usize, 0..12usize, 0..4usize), 1..80),
    ) {
        let paths = ["/a", "/a/a", "/a/a/a", "/a/a/b", "/a/b", "/a/b/a", "/a-", "/b", "/b/a", "/b/a/a", "/c", "/c/a"];
        let mut server = Server::new(Tree::new(true));
        let mut model = BTreeSet::new();
        for (kind, which, applied) in steps {
            let path = paths[which];
            let (parent, _) = path.rsplit_once('/').unwrap();
            let is_below = |other: &&str| other.strip_prefix(path).is_some_and(|rest| rest.starts_with('/'));
            match kind {
                0 => {
                    server.submit(1, OpCode::REMOVE_RECURSIVE, &remove(path, ALL));
                    model.retain(|other| *other != path && !is_below(other));
                }
                1 | 2 => {
                    server.submit(1, OpCode::TRY_REMOVE, &version(path, -1));
                    if !model.iter().any(is_below) {
                        model.remove(path);
                    }
                }
                _ => {
                    server.submit(1, OpCode::CREATE_IF_NOT_EXISTS, &create(path, b"x", 0));
                    if parent.is_empty() || model.contains(parent) {
                        model.insert(path);
                    }
                }
            }
            server.apply(applied);
        }
        server.apply(usize::MAX);
        let there: BTreeSet<_> = paths.into_iter().filter(|path| server.tree.get(path).is_some()).collect();
        prop_assert_eq!(there, model);
        prop_assert_eq!(server.tree.digest().unwrap().mismatches(), 0);
        prop_assert_eq!(server.tree.digest_sum(), Some(recount(&server.tree)));
    }
}

#[test]
fn quotas_apply_to_extension_writes() {
    let usage = "/zookeeper/quota/a/zookeeper_stats";
    let mut server = Server::of(&["/a", "/a/b", "/zookeeper/quota/a", usage]);
    server.rules.enforce_quota = true.into();
    let limits = b"count=-1,bytes=-1=;byteHardLimit=-1;countHardLimit=3";
    let limits = create("/zookeeper/quota/a/zookeeper_limits", limits, 0);
    server.submit(1, OpCode::CREATE, &limits);
    let mut used_after = |op, body: Vec<u8>| {
        server.execute(op, &body).0?;
        let used = QuotaUsage::parse(server.tree.get(usage).unwrap().data());
        Ok((used.count, used.bytes))
    };
    let op = OpCode::CREATE_IF_NOT_EXISTS;
    assert_eq!(used_after(op, create("/a/b/c", b"xy", 0)), Ok((3, 2)));
    assert_eq!(used_after(op, create("/a/b/c", b"xyz", 0)), Ok((3, 2)));
    assert_eq!(
        used_after(op, create("/a/d", b"", 0)),
        Err(ErrorCode::QUOTA_EXCEEDED)
    );
    assert_eq!(
        used_after(OpCode::REMOVE_RECURSIVE, remove("/a/b", ALL)),
        Ok((1, 0))
    );
    assert_eq!(
        used_after(OpCode::TRY_REMOVE, version("/a", -1)),
        Ok((0, 0))
    );
}

//! Tests for reading Java's snapshots and our own, and for writing snapshots while the tree
//! changes.

#![allow(clippy::unwrap_used)]

use std::collections::BTreeMap;
use std::time::Duration;

use base::ids::{SessionId, Zxid};
use base::time::{AsMillis, WallTime};
use datatree::ops;
use datatree::tree::acl::AclList;
use datatree::tree::{Kind, NewNode, Tree};
use proptest::prelude::*;
use proto::txn::{
    CloseSessionTxn, CreateTxn, DeleteTxn, SetAclTxn, SetDataTxn, TxnDigest, TxnHeader,
};
use proto::{OpCode, Stat};

use super::*;
use crate::StateVisitor;

/// Files that Java's release writes for a list of transactions; see `compat-tests/protocol/golden`.
const GOLDEN: &str = include_str!("../../../../compat-tests/protocol/golden/files.txt");
const GOLDEN_ZXID: Zxid = Zxid(0x5_0000_0017);

const LIMITS: SnapshotLimits = SnapshotLimits {
    field_bytes_max: 1 << 20,
};

fn golden(kind: &str) -> impl Iterator<Item = Vec<&'static str>> {
    GOLDEN
        .lines()
        .map(|line| line.split(' ').collect::<Vec<_>>())
        .filter(move |words| words[0] == kind)
}

fn from_hex(hex: &str) -> Vec<u8> {
    let digits = hex.as_bytes().chunks(2);
    digits
        .map(|d| u8::from_str_radix(std::str::from_utf8(d).unwrap(), 16).unwrap())
        .collect()
}

fn golden_bytes(kind: &str) -> Vec<u8> {
    from_hex(golden(kind).next().unwrap()[1])
}

fn reader(file: bool) -> SnapshotReader {
    let new = if file {
        SnapshotReader::file
    } else {
        SnapshotReader::packet
    };
    new(Tree::bare(true), LIMITS)
}

fn read(file: bool, bytes: &[u8], step: usize) -> Result<Snapshot, SnapshotError> {
    let mut reader = reader(file);
    for piece in bytes.chunks(step) {
        assert_eq!(reader.push(piece)?, piece.len());
    }
    reader.finish(GOLDEN_ZXID)
}

/// Everything in a tree that a snapshot must preserve.
type Content = (
    BTreeMap<String, (Option<Vec<u8>>, Stat, i64, AclList)>,
    BTreeMap<SessionId, Duration>,
);

fn content(tree: &Tree) -> Content {
    let nodes = tree.all().map(|(id, node)| {
        let data = node.data().map(<[u8]>::to_vec);
        let acl = tree.acl(node).clone();
        (tree.path_of(id), (data, tree.stat(node), node.owner, acl))
    });
    (nodes.collect(), tree.sessions().collect())
}

fn write(mut writer: SnapshotWriter, tree: &Tree, piece: usize) -> Vec<u8> {
    let mut bytes = Vec::new();
    while writer.fill(tree, piece, &mut bytes) {}
    bytes
}

#[test]
fn files_and_streams_of_java_are_read() {
    let file = read(true, &golden_bytes("snapshot"), usize::MAX).unwrap();
    let stream = read(false, &golden_bytes("packet"), usize::MAX).unwrap();
    assert_eq!(
        file.digest,
        Some((GOLDEN_ZXID, file.tree.digest_sum().unwrap()))
    );
    assert_eq!(stream.digest, None);
    assert_eq!(content(&file.tree), content(&stream.tree));
    let (nodes, sessions) = content(&file.tree);
    assert_eq!(sessions.len(), 1);
    assert_eq!(file.tree.last_zxid(), GOLDEN_ZXID);
    let mut expected = 0;
    for words in golden("node") {
        let path = String::from_utf8(from_hex(words[1])).unwrap();
        let (data, stat, ..) = &nodes[&path];
        let wanted = (words[2] != "-").then(|| from_hex(words[2]));
        assert_eq!(data, &wanted, "{path}");
        let stat_bytes = from_hex(words[3]);
        assert_eq!(*stat, jute::from_slice(&stat_bytes).unwrap(), "{path}");
        expected += 1;
    }
    assert_eq!(nodes.len(), expected);
    let ephemerals = file.tree.ephemerals_of(SessionId(0x1000_1234_5678_0000));
    assert_eq!(ephemerals.count(), 1);
    assert_eq!(file.tree.ttls().count(), 1);
}

#[test]
fn result_is_independent_of_chunk_size() {
    for (file, kind) in [(true, "snapshot"), (false, "packet")] {
        let bytes = golden_bytes(kind);
        let whole = content(&read(file, &bytes, usize::MAX).unwrap().tree);
        for step in [1, 2, 3, 7, 64, 100] {
            let pieces = read(file, &bytes, step).unwrap();
            assert_eq!(content(&pieces.tree), whole, "{kind} in pieces of {step}");
        }
    }
}

#[test]
fn bytes_after_stream_are_not_consumed() {
    let mut bytes = golden_bytes("packet");
    let len = bytes.len();
    bytes.extend_from_slice(b"the next packet");
    for first in [1, len - 1, len, len + 3] {
        let mut reader = reader(false);
        let mut used = reader.push(&bytes[..first]).unwrap();
        if !reader.is_complete() {
            used += reader.push(&bytes[first..]).unwrap();
        }
        assert!(reader.is_complete());
        assert_eq!(used, len, "{first}");
        assert_eq!(reader.push(b"more").unwrap(), 0);
    }
}

#[test]
fn snapshot_round_trips() {
    let tree = read(true, &golden_bytes("snapshot"), 1000).unwrap().tree;
    for piece in [1, 50, 1 << 20] {
        let file = write(SnapshotWriter::file(&tree), &tree, piece);
        let again = read(true, &file, 100).unwrap();
        assert_eq!(content(&again.tree), content(&tree));
        assert_eq!(again.tree.digest_sum(), tree.digest_sum());
        assert_eq!(
            again.digest,
            Some((GOLDEN_ZXID, tree.digest_sum().unwrap()))
        );
        let stream = write(SnapshotWriter::packet(&tree), &tree, piece);
        assert_eq!(
            content(&read(false, &stream, 100).unwrap().tree),
            content(&tree)
        );
    }
}

/// Nodes arrive as they do from storage: sorted by key, with "/" as the root's path.
#[test]
fn the_state_on_disk_becomes_a_file_of_the_same_tree() {
    let tree = read(true, &golden_bytes("snapshot"), 1000).unwrap().tree;
    let mut writer = StateWriter::new(Vec::new());
    for (id, list) in tree.acl_lists() {
        let mut bytes = Vec::new();
        let list: Vec<_> = list.iter().map(datatree::tree::acl::to_wire).collect();
        ops::put(&mut bytes, &list);
        writer.acl(id, &bytes).unwrap();
    }
    for (session, timeout) in tree.sessions() {
        writer.session(session, timeout.millis_i32());
    }
    let nodes: BTreeMap<_, _> = tree
        .all()
        .map(|(id, node)| (tree.path_of(id), node))
        .collect();
    for (path, node) in nodes {
        let record = crate::StoredNode::of(node);
        writer.node(&path, record).unwrap();
    }
    writer.marker(GOLDEN_ZXID);
    let (zxid, file) = writer.finish().unwrap();
    assert_eq!(zxid, GOLDEN_ZXID);
    let mut reader = reader(true);
    reader.push(&file).unwrap();
    let (again, zxid) = reader.finish_file().unwrap();
    assert_eq!(zxid, GOLDEN_ZXID);
    assert_eq!(content(&again.tree), content(&tree));
    assert_eq!(
        again.digest,
        Some((GOLDEN_ZXID, tree.digest_sum().unwrap()))
    );
}

/// Transactions already included in a fuzzy snapshot are replayed. Their digests do not match the
/// tree yet.
#[test]
fn fuzzy_tree_checks_digests_once_consistent() {
    let txns = || crate::testing::golden_txns();
    let mut late = Tree::new(true);
    let mut early = Tree::new(true);
    for (zxid, txn) in txns() {
        ops::apply(&mut late, &txn, &mut ops::Unwatched).unwrap();
        if zxid == Zxid(0x5_0000_0004) {
            let stream = write(SnapshotWriter::packet(&late), &late, 1 << 20);
            early = read(false, &stream, 1000).unwrap().tree;
        }
    }
    // Make the tree fuzzy: the zxid is older than the content, and one ACL is not known yet.
    let node = early.find("/a/b").unwrap();
    let owned = AclList::from([datatree::auth::AclEntry::world(0)]);
    let aversion = 0;
    early.set_acl(node, owned, aversion);
    early.set_last_zxid(Zxid(0x5_0000_0002));
    for (_, txn) in txns().into_iter().skip(2) {
        ops::apply(&mut early, &txn, &mut ops::Unwatched).unwrap();
    }
    assert_eq!(early.digest().unwrap().mismatches(), 0);
    assert_eq!(content(&early), content(&late));
}

/// Earlier digests would look like corruption when servers are compared.
#[test]
fn fuzzy_tree_records_digests_once_consistent() {
    let mut tree = Tree::new(true);
    tree.extend_fuzzy_range(Zxid(0x180));
    for zxid in [0x80, 0x100, 0x180, 0x200] {
        tree.finish_txn(Zxid(zxid), None);
    }
    let remembered = tree.digest().unwrap().records().map(|(zxid, _)| zxid.0);
    assert_eq!(remembered.collect::<Vec<_>>(), [0x180, 0x200]);
}

/// Found by the fault simulation, seed 478065564: a node was still a child when its parent was
/// sent, but was deleted before it was sent itself.
#[test]
fn digest_checks_start_after_first_match() {
    let mut tree = Tree::new(true);
    tree.extend_fuzzy_range(Zxid(0x100));
    tree.mark_from_snapshot();
    let says = |tree_digest| {
        let version = datatree::tree::digest::VERSION;
        Some(TxnDigest {
            version,
            tree_digest,
        })
    };
    let right = tree.digest_sum().unwrap() as i64;
    let wrong = right + 1;
    for (zxid, said) in [
        (0x100, wrong),
        (0x180, wrong),
        (0x181, right),
        (0x200, right),
    ] {
        tree.finish_txn(Zxid(zxid), says(said));
    }
    let digest = tree.digest().unwrap();
    let remembered = digest.records().map(|(zxid, _)| zxid.0);
    assert_eq!(remembered.collect::<Vec<_>>(), [0x200]);
    assert_eq!(digest.mismatches(), 0);
    tree.finish_txn(Zxid(0x201), says(wrong));
    assert_eq!(tree.digest().unwrap().mismatches(), 1);
}

/// A tree from a leader's snapshot, and a digest that does not match the tree.
fn sent_and_wrong() -> (Tree, Option<TxnDigest>) {
    let tree = Tree::new(true);
    let stream = write(SnapshotWriter::packet(&tree), &tree, 1 << 20);
    let tree = read(false, &stream, 1000).unwrap().tree;
    let wrong = TxnDigest {
        version: datatree::tree::digest::VERSION,
        tree_digest: tree.digest_sum().unwrap() as i64 + 1,
    };
    (tree, Some(wrong))
}

/// The snapshot's nodes may be several epochs old, and any number of transactions may commit during
/// the transfer.
#[test]
fn digest_grace_period_starts_when_member_serves() {
    let (mut tree, wrong) = sent_and_wrong();
    for zxid in [0x5_0000_0018, 0x5_0010_0000, 0x6_0000_0001, 0x6_0010_0000] {
        tree.finish_txn(Zxid(zxid), wrong);
    }
    tree.begin_epoch(Zxid(0x6_0000_0000));
    tree.finish_txn(Zxid(0x6_0010_ffff), wrong);
    assert_eq!(tree.digest().unwrap().mismatches(), 0);
    tree.begin_epoch(Zxid(0x6_0000_0000));
    tree.finish_txn(Zxid(0x6_0011_0000), wrong);
    assert_eq!(tree.digest().unwrap().mismatches(), 1, "it never was right");
}

#[test]
fn digest_grace_period_starts_at_end_of_file() {
    let mut tree = read(true, &golden_bytes("snapshot"), 64).unwrap().tree;
    let wrong = sent_and_wrong().1;
    for (later, mismatches) in [(0xffff, 0), (0x1_0000, 1)] {
        tree.finish_txn(Zxid(GOLDEN_ZXID.0 + later), wrong);
        assert_eq!(tree.digest().unwrap().mismatches(), mismatches);
    }
}

#[test]
fn a_transaction_without_a_digest_does_not_settle_a_tree() {
    let (mut tree, _) = sent_and_wrong();
    tree.finish_txn(Zxid(1), None);
    assert!(!tree.is_digest_confirmed());
}

#[test]
fn trailer_sections_are_optional() {
    let bytes = golden_bytes("snapshot");
    let seal = 8 + 4 + 1;
    let digest = 8 + 4 + 8;
    let zxid = 8;
    let last = seal + zxid;
    for cut in [0, last, last + seal + digest] {
        let file = read(true, &bytes[..bytes.len() - cut], 64).unwrap();
        assert_eq!(file.digest.is_some(), cut <= last);
    }
    // A last zxid without a digest, as written by servers that have digests disabled.
    let without = read(true, &bytes[..bytes.len() - last - seal - digest], 64).unwrap();
    let tree = without.tree.without_digest();
    let mut file = write(SnapshotWriter::file(&tree), &tree, 64);
    file.extend_from_slice(&GOLDEN_ZXID.0.to_be_bytes());
    let seal = Seal {
        sum: i64::from(adler2::adler32_slice(&file)),
        end: Text::from(END),
    };
    ops::put(&mut file, &seal);
    assert_eq!(read(true, &file, 64).unwrap().digest, None);
}

#[test]
fn truncation_and_bit_flips_are_detected() {
    let bytes = golden_bytes("snapshot");
    let seal = 13;
    let digest = 20;
    let zxid = 8;
    let good = [0, seal + zxid, seal + zxid + seal + digest];
    for len in 0..bytes.len() {
        let is_good = good.contains(&(bytes.len() - len));
        assert_eq!(
            read(true, &bytes[..len], usize::MAX).is_ok(),
            is_good,
            "{len}"
        );
    }
    for at in 0..bytes.len() {
        let mut bad = bytes.clone();
        bad[at] ^= 0x10;
        // The database id is unused, but the seals cover it.
        assert!(read(true, &bad, usize::MAX).is_err(), "byte {at}");
    }
}

#[test]
fn errors_report_the_offset() {
    let error = read(true, b"PK\x03\x04 and so on, no snapshot", 5)
        .err()
        .unwrap();
    assert_eq!(
        (error.offset, error.expected),
        (0, "the header of a snapshot")
    );

    let mut bytes = golden_bytes("packet");
    let at = bytes.len() - SIGNATURE.len();
    bytes[at] = b'b';
    let error = read(false, &bytes, 100).err().unwrap();
    assert_eq!(error.offset as usize, at - 4);
    assert!(error.found.contains("benWasHere"), "{error}");

    let mut stream = vec![0; 8];
    let node = |stream: &mut Vec<u8>, path: &str| {
        let tree = Tree::new(true);
        let mut whole = Vec::new();
        let mut writer = SnapshotWriter::packet(&tree);
        while writer.fill(&tree, 1 << 20, &mut whole) {}
        let root_len = 4 + 4 + 8 + 4 * 8 + 3 * 4 + 2 * 8;
        let lists = 4 + 4 + 2 * (8 + 4 + 4 + 4 + 5 + 4 + 6);
        ops::put(stream, &Text::from(path));
        stream.extend_from_slice(&whole[lists + 4..lists + root_len]);
    };
    node(&mut stream, "");
    node(&mut stream, "/b");
    let offset = stream.len() as u64;
    for (path, found) in [
        ("", "second time"),
        ("/b", "second time"),
        ("/a/b", "no parent"),
        ("a", "not a valid path"),
        ("/a/", "not a valid path"),
        ("//a", "not a valid path"),
    ] {
        let mut stream = stream.clone();
        node(&mut stream, path);
        let error = read(false, &stream, 1000).err().unwrap();
        assert_eq!(error.offset, offset, "{error}");
        assert!(error.found.contains(found), "{error}");
    }
}

#[test]
fn untrusted_counts_do_not_preallocate() {
    for bytes in [
        &[0x7f, 0xff, 0xff, 0xff][..],
        &[0, 0, 0, 0, 0x7f, 0xff, 0xff, 0xff],
        &[
            0, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 9, 0x7f, 0xff, 0xff, 0xff,
        ],
    ] {
        let mut reader = reader(false);
        reader.push(bytes).unwrap();
        assert!(reader.finish(Zxid(1)).is_err());
    }
    // A string above the limit, and a list that never ends.
    let mut long = reader(false);
    assert!(long.push(&[0, 0, 0, 0, 0, 0, 0, 0, 0, 0x20, 0, 0]).is_err());
    let mut list = reader(false);
    list.push(&[
        0, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 9, 0x7f, 0xff, 0xff, 0xff,
    ])
    .unwrap();
    let endless = (0..100)
        .map(|_| list.push(&[0; 60_000]))
        .find_map(Result::err);
    assert!(endless.unwrap().found.contains("unterminated"));
    // A negative count is rejected too.
    assert!(reader(false).push(&[0xff; 4]).is_err());
}

fn create(tree: &mut Tree, path: &str, zxid: i64, perms: i32) {
    let acl = AclList::from([datatree::auth::AclEntry::world(perms)]);
    let node = NewNode {
        path,
        data: Some(path.as_bytes()),
        acl,
        kind: Kind::Persistent,
        parent_cversion: -1,
        zxid: Zxid(zxid),
        time: WallTime::from_millis(zxid),
    };
    // Ignore failures: the node may already exist or have no parent.
    let _ = tree.create(node);
}

/// Ids of ACLs are freed and reused between the batches of the copy, both behind it and ahead of
/// it.
#[test]
fn acls_are_copied_in_batches_and_no_node_gets_the_acl_of_another() {
    const NODES: i32 = 10_000;
    let path = |n: i32| format!("/{n}");
    let acl = |perms| AclList::from([datatree::auth::AclEntry::world(perms)]);
    let mut tree = Tree::new(true);
    for n in 0..NODES {
        create(&mut tree, &path(n), 0, 100 + n);
    }

    let mut writer = SnapshotWriter::packet(&tree);
    let mut bytes = Vec::new();
    let mut changed = Vec::new();
    let mut batches = 0;
    while writer.fill(&tree, 1000, &mut bytes) {
        if bytes.is_empty() {
            batches += 1;
            for n in [batches, NODES - batches, 10 + batches] {
                tree.set_acl(tree.find(&path(n)).unwrap(), acl(-n), 1);
                changed.push(n);
            }
        }
    }
    assert!(batches > 1);

    let written = content(&read(false, &bytes, 1000).unwrap().tree).0;
    for n in 0..NODES {
        let (.., written) = &written[&path(n)];
        if changed.contains(&n) {
            assert!([acl(-n), acl(0)].contains(written), "{n}: {written:?}");
        } else {
            assert_eq!(*written, acl(100 + n));
        }
    }
}

proptest! {
    /// Writes continue between chunks. A node that existed throughout appears once, after its
    /// parent, with its own ACL or the deny-all ACL. A node created after the start does not
    /// appear.
    #[test]
    fn snapshot_tolerates_concurrent_writes(
        before in proptest::collection::vec((0..60usize, 1..31), 1..80),
        during in proptest::collection::vec((0..3u8, 0..60usize, 1..31), 0..60),
        piece in 1..300usize,
    ) {
        let path = |n: usize| match n {
            0..10 => format!("/{n}"),
            _ => format!("/{}/{}", n % 10, n / 10),
        };
        let mut tree = Tree::new(true);
        let mut zxid = 0;
        for (n, perms) in before {
            zxid += 1;
            create(&mut tree, &path(n), zxid, perms);
            tree.set_last_zxid(Zxid(zxid));
        }
        let at_start = content(&tree).0;
        let mut stayed = at_start.clone();
        let nobody = AclList::from([datatree::auth::AclEntry::world(0)]);
        let mut lists: Vec<(String, AclList)> = Vec::new();
        let mut writer = SnapshotWriter::packet(&tree);
        let mut bytes = Vec::new();
        let mut changes = during.into_iter();
        while writer.fill(&tree, piece, &mut bytes) {
            let Some((change, n, perms)) = changes.next() else { continue };
            zxid += 1;
            let found = tree.find(&path(n));
            match (change, found) {
                (0, _) => create(&mut tree, &path(n), zxid, perms),
                (1, Some(id)) if tree.node(id).child_count() == 0 => {
                    tree.delete(id, Zxid(zxid));
                    stayed.remove(&path(n));
                }
                (2, Some(id)) => {
                    let acl = AclList::from([datatree::auth::AclEntry::world(perms)]);
                    lists.push((path(n), acl.clone()));
                    tree.set_acl(id, acl, 7);
                }
                _ => {}
            }
            tree.set_last_zxid(Zxid(zxid));
        }
        let result = content(&read(false, &bytes, 1000).unwrap().tree).0;
        for (path, (_, stat, _, acl)) in &stayed {
            let (_, written, _, written_acl) = &result[path];
            prop_assert_eq!(written.czxid, stat.czxid);
            let had = |(of, list): &(String, AclList)| of == path && list == written_acl;
            prop_assert!(written_acl == acl || *written_acl == nobody || lists.iter().any(had));
        }
        for (path, (_, stat, ..)) in &result {
            prop_assert!(at_start.get(path).is_some_and(|(_, s, ..)| s.czxid == stat.czxid), "{} is new", path);
        }
    }

    #[test]
    fn garbage_never_panics(bytes in any::<Vec<u8>>(), at in any::<usize>(), flip in any::<u8>(), step in 1..50usize) {
        let _ = read(true, &bytes, step);
        let _ = read(false, &bytes, step);
        let mut bent = golden_bytes("packet");
        let at = at % bent.len();
        bent[at] ^= flip;
        let mut reader = reader(false);
        for piece in bent.chunks(step) {
            if reader.push(piece).is_err() {
                break;
            }
        }
    }

    /// The snapshot is written while the tree changes, by this server's writer or by a model of
    /// Java's. Replaying the transactions after the snapshot's zxid must restore the exact tree:
    /// data, ACLs, counters, and the zxids that watches use to detect missed events.
    #[test]
    fn replay_makes_fuzzy_snapshot_consistent(
        before in proptest::collection::vec(any::<(u8, u8)>(), 0..60),
        during in proptest::collection::vec(any::<(u8, u8)>(), 0..80),
        pace in 1..8usize,
        is_java in any::<bool>(),
        lists_ephemerals in any::<bool>(),
    ) {
        let mut history = History { lists_ephemerals, ..History::default() };
        for step in before {
            history.go_on(step);
        }
        let began = history.txns.len();
        let mut steps = during.into_iter();
        let mut write_piece: WritePiece = if is_java { Box::new(java_writer(&history.tree)) } else {
            let mut writer = SnapshotWriter::packet(&history.tree);
            Box::new(move |tree, out| writer.fill(tree, 1, out))
        };
        let mut bytes = Vec::new();
        while write_piece(&history.tree, &mut bytes) {
            for step in steps.by_ref().take(pace) {
                history.go_on(step);
            }
        }
        let mut reader = reader(false);
        reader.push(&bytes).unwrap();
        let mut tree = reader.finish(Zxid(began as i64)).unwrap().tree;
        for txn in &history.txns[began..] {
            ops::apply(&mut tree, txn, &mut ops::Unwatched).unwrap();
        }
        let mut mended = content(&tree);
        let mut exact = content(&history.tree);
        if !lists_ephemerals {
            // Without that list, no transaction records a node that was deleted before it was
            // written.
            for (_, stat, ..) in mended.0.values_mut().chain(exact.0.values_mut()) {
                stat.pzxid = Zxid::ZERO;
            }
        } else {
            prop_assert_eq!(tree.digest_sum(), history.tree.digest_sum());
        }
        prop_assert_eq!(mended, exact);
    }
}

type WritePiece = Box<dyn FnMut(&Tree, &mut Vec<u8>) -> bool>;

/// Transactions as a leader generates them, and the resulting tree.
struct History {
    tree: Tree,
    txns: Vec<Vec<u8>>,
    /// Whether `closeSession` lists the nodes that it removes, as since 3.6.
    lists_ephemerals: bool,
}

impl Default for History {
    fn default() -> History {
        History {
            tree: Tree::new(true),
            txns: Vec::new(),
            lists_ephemerals: true,
        }
    }
}

impl History {
    /// Applies one more transaction, if it is valid for the current tree.
    fn go_on(&mut self, (kind, place): (u8, u8)) {
        let names = ["/a", "/b", "/a/a", "/a/b", "/b/a", "/a/a/a", "/a/a/b"];
        let path = names[place as usize % names.len()];
        let session = i64::from(place % 2) + 1;
        let zxid = self.txns.len() as i64 + 1;
        let node = self.tree.get(path);
        let acl = |perms| {
            let id = proto::Id {
                scheme: "world".into(),
                id: "anyone".into(),
            };
            Some(vec![Acl { perms, id }])
        };
        let data = vec![kind; place as usize % 5];
        let mut record = Vec::new();
        let op = match (kind % 8, node) {
            (0..4, None) => {
                let (parent, _) = datatree::tree::path::split(path).unwrap();
                let parent = self.tree.get(parent);
                let Some(parent) = parent.filter(|parent| parent.owner == 0) else {
                    return;
                };
                let txn = CreateTxn {
                    path: path.into(),
                    data: data[..].into(),
                    acl: acl(i32::from(kind % 31) + 1),
                    ephemeral: kind % 8 == 3,
                    parent_c_version: parent.cversion() + 1,
                };
                ops::put(&mut record, &txn);
                OpCode::CREATE
            }
            (0..3, Some(node)) if node.child_count() == 0 => {
                ops::put(&mut record, &DeleteTxn { path: path.into() });
                OpCode::DELETE
            }
            (3..5, Some(node)) => {
                let txn = SetDataTxn {
                    path: path.into(),
                    data: data[..].into(),
                    version: node.version + 1,
                };
                ops::put(&mut record, &txn);
                OpCode::SET_DATA
            }
            (5..7, Some(node)) => {
                let txn = SetAclTxn {
                    path: path.into(),
                    acl: acl(i32::from(kind % 31) + 1),
                    version: node.aversion + 1,
                };
                ops::put(&mut record, &txn);
                OpCode::SET_ACL
            }
            (7, _) => {
                if self.lists_ephemerals {
                    let nodes = self.tree.ephemerals_of(SessionId(session));
                    let paths: Vec<_> = nodes.map(|id| self.tree.path_of(id)).collect();
                    let paths2_delete = paths.iter().map(|path| Text::from(&**path)).collect();
                    ops::put(&mut record, &CloseSessionTxn { paths2_delete });
                }
                OpCode::CLOSE_SESSION
            }
            _ => return,
        };
        let header = TxnHeader {
            client_id: SessionId(session),
            cxid: 1,
            zxid: Zxid(zxid),
            time: zxid,
            op,
        };
        let mut txn = Vec::new();
        ops::put(&mut txn, &header);
        txn.extend_from_slice(&record);
        ops::apply(&mut self.tree, &txn, &mut ops::Unwatched).unwrap();
        self.txns.push(txn);
    }
}

/// Writes a snapshot as Java does: after each node, visits the children that the node had when it
/// was written. The snapshot can therefore contain nodes that are newer than the recorded state of
/// their parent.
fn java_writer(tree: &Tree) -> impl FnMut(&Tree, &mut Vec<u8>) -> bool + use<> {
    const LATER_LIST: i64 = 1 << 40;
    let lists = tree.acl_lists();
    let keys: Vec<(i64, AclList)> = lists.map(|(id, list)| (id.into(), list.clone())).collect();
    let mut begun = false;
    let mut waiting = vec![String::new()];
    move |tree, out| {
        if !std::mem::replace(&mut begun, true) {
            ops::put(out, &0i32);
            ops::put(out, &(keys.len() as i32));
            for (key, list) in &keys {
                let list = Some(list.iter().map(datatree::tree::acl::to_wire).collect());
                ops::put(out, &AclRecord { key: *key, list });
            }
        }
        let Some(path) = waiting.pop() else {
            ops::put(out, &Text::from(END));
            ops::put(out, &Text::from(SIGNATURE));
            return false;
        };
        let Some(id) = tree.find(&path) else {
            return true;
        };
        let node = tree.node(id);
        let key = keys.iter().find(|(_, list)| list == tree.acl(node));
        let acl = if tree.acl_is_open(node) {
            OPEN_KEY
        } else {
            key.map_or(LATER_LIST, |(key, _)| *key)
        };
        ops::put(out, &Text::from(&*path));
        let record = NodeRecord {
            data: node.data().map_or(Buffer::NULL, Buffer::from),
            acl,
            stat: node.stat_fields(),
        };
        ops::put(out, &record);
        let children = tree
            .children(id)
            .map(|(_, child)| format!("{path}/{}", child.name()));
        waiting.extend(children);
        true
    }
}

//! Lists a znode's children, sorted by name. The tree stores them unsorted, so this scans all
//! children in chunks and keeps the smallest names. A write waits for at most one chunk.

use std::io;
use std::ops::ControlFlow::{self, Break, Continue};
use std::sync::Arc;
use std::time::{Duration, Instant};

use base::ids::Zxid;
use base::time_slice::TimeSlice;
use context::Context;
use datatree::tree::first_names::{FirstNames, Page};
use datatree::tree::{Node, NodeId, Tree, path};
use serde_json::{Value, json};

use super::view_request::ViewRequest;
use crate::ports::admin_server::response::error;

/// Limits on the children scanned per hold of the tree lock, and on the children in one response.
const CHILDREN_SEEN_MAX: usize = 2000;
const CHILDREN_MAX: usize = 2000;
/// The default page size.
const CHILDREN_SHOWN: usize = 200;
/// Limit on the total size of the names in a chunk or a response. One name can be as long as a
/// request.
const NAMES_BYTES_MAX: usize = 128 << 10;
/// Limit on attempts. The scan restarts if the last child of the previous chunk was deleted.
const ATTEMPTS_MAX: usize = 5;

/// The state of a scan between chunks.
struct Search {
    first: FirstNames<String>,
    found: i64,
    /// The last name of the previous chunk, and that child's czxid: a recreated child has a
    /// different position.
    seen: Option<(String, Zxid)>,
}

impl Search {
    fn new(limit: usize) -> Search {
        Search {
            first: FirstNames::new(limit.min(CHILDREN_MAX), NAMES_BYTES_MAX),
            found: 0,
            seen: None,
        }
    }
}

/// The first children after the name `after` whose names contain `find`. A long scan releases and
/// reacquires the permit many times.
pub(super) async fn children(asked: ViewRequest) -> io::Result<Value> {
    let asked = Arc::new(asked);
    let pool = &asked.status.pools.expensive;
    let remote = asked.viewer.remote;
    let limit = asked.argument("limit").parse().unwrap_or(CHILDREN_SHOWN);

    for _ in 0..ATTEMPTS_MAX {
        let mut search = Search::new(limit);
        loop {
            let asked = asked.clone();
            let go_on = move || {
                let arguments = ["path", "after", "find"].map(|name| asked.argument(name));
                let may_read = |tree: &Tree, node: &Node| asked.may_read(tree, node);
                continue_scan(
                    &asked.status.context,
                    arguments,
                    may_read,
                    search,
                    TimeSlice::LONG,
                )
            };
            match pool.run(remote, go_on).await? {
                Some(Break(answer)) => return Ok(answer),
                Some(Continue(further)) => search = further,
                None => break,
            }
        }
    }

    Ok(error(
        "the children change too quickly to be listed: try again",
    ))
}

/// Continues a scan for `time`, but for at least one chunk. Returns `None` if the scan must
/// restart.
fn continue_scan(
    context: &Context,
    [wanted, after, find]: [&str; 3],
    may_read: impl Fn(&Tree, &Node) -> bool,
    mut search: Search,
    time: Duration,
) -> Option<ControlFlow<Value, Search>> {
    let slice = TimeSlice::new(Instant::now(), time);
    let find = find.to_lowercase();

    loop {
        let tree = context.tree.read();
        let Some(parent) = self::find(&tree, wanted) else {
            return Some(Break(error("no such node")));
        };
        if !may_read(&tree, tree.node(parent)) {
            return Some(Break(json!({ "denied": true })));
        }

        let mut rest = match &search.seen {
            None => tree.children(parent),
            Some((name, czxid)) => {
                let seen = child_of(&tree, wanted, name);
                tree.siblings_after(seen.filter(|seen| tree.node(*seen).czxid == *czxid)?)
            }
        };
        let mut czxid = Zxid::ZERO;
        let mut piece = piece(rest.by_ref().map(|(_, child)| {
            czxid = child.czxid;
            child.name()
        }));
        let is_last = rest.next().is_none();
        let count = i64::from(tree.node(parent).child_count());
        // Unlock first: searching a long name is much slower than copying.
        drop(tree);

        for name in &piece {
            if !find.is_empty() && !name.to_lowercase().contains(&find) {
                continue;
            }
            search.found += 1;
            if name.as_str() > after {
                search.first.see(name.clone());
            }
        }

        if !is_last {
            search.seen = piece.pop().map(|name| (name, czxid));
            if slice.is_over() {
                return Some(Continue(search));
            }
            continue;
        }

        let Page { names, has_more } = search.first.finish();
        let next = names.last().filter(|_| has_more).cloned();
        let shown = names.iter().filter_map(|name| {
            let tree = context.tree.read();
            let id = child_of(&tree, wanted, name)?;
            let child = tree.node(id);
            // Only users who may read a child see more than its name.
            Some(if may_read(&tree, child) {
                json!({
                    "name": name,
                    "children": child.child_count(),
                    "bytes": child.data_len(),
                    "subtree": subtree(&tree, id),
                    "ephemeral": tree.stat(child).ephemeral_owner != 0,
                })
            } else {
                json!({ "name": name })
            })
        });

        return Some(Break(json!({
            "count": count,
            "found": search.found,
            "children": shown.collect::<Vec<_>>(),
            "next": next,
        })));
    }
}

/// The znodes and the data of a subtree, including its top. The tree maintains these totals, so
/// nothing is traversed. Like `getAllChildrenNumber`, the totals need read permission only on the
/// top.
pub(super) fn subtree(tree: &Tree, top: NodeId) -> Value {
    let below = tree.below(top);
    json!({
        "nodes": u64::from(below.nodes) + 1,
        "bytes": below.bytes + tree.node(top).data_len() as u64,
    })
}

/// Copies the names of one chunk, under one hold of the tree lock.
fn piece<'a>(names: impl Iterator<Item = &'a str>) -> Vec<String> {
    let mut piece = Vec::new();
    let mut bytes = 0;
    for name in names.take(CHILDREN_SEEN_MAX) {
        piece.push(name.to_owned());
        bytes += name.len();
        if bytes >= NAMES_BYTES_MAX {
            break;
        }
    }
    piece
}

pub(super) fn find(tree: &Tree, wanted: &str) -> Option<NodeId> {
    if !path::is_valid(wanted) {
        return None;
    }
    tree.find(wanted)
}

fn child_of(tree: &Tree, parent: &str, name: &str) -> Option<NodeId> {
    let parent = if parent == "/" { "" } else { parent };
    tree.find(&format!("{parent}/{name}"))
}

#[cfg(test)]
mod tests {
    use pipeline::testing::{Rig, create, request};
    use proto::OpCode;

    use super::*;

    /// Scans one chunk of the root's children.
    fn one_piece(rig: &Rig, find: &str, search: Search) -> Option<ControlFlow<Value, Search>> {
        let arguments = ["/", "", find];
        continue_scan(
            rig.pipeline.context(),
            arguments,
            |_, _| true,
            search,
            Duration::ZERO,
        )
    }

    #[test]
    fn long_scan_resumes_after_yielding() {
        let rig = Rig::new();
        let peer = rig.connected();
        for n in 0..3 {
            let path = format!("/{n}{}", "X".repeat(NAMES_BYTES_MAX));
            rig.send(&peer, &create(1, path.leak(), 0));
            rig.disk();
        }
        let turn = |search| one_piece(&rig, "x", search);
        let mut search = Search::new(CHILDREN_SHOWN);
        let mut turns = 1;
        let answer = loop {
            match turn(search).expect("no child is deleted") {
                Break(answer) => break crate::ports::json::print(&answer),
                Continue(further) => (search, turns) = (further, turns + 1),
            }
        };
        assert!(turns >= 3, "{turns} turns");
        assert!(answer.replace(' ', "").contains("\"found\":3,"));
    }

    #[test]
    fn scan_restarts_if_its_last_child_was_recreated() {
        let rig = Rig::new();
        let peer = rig.connected();
        let path = &*format!("/{}", "x".repeat(NAMES_BYTES_MAX)).leak();
        rig.send(&peer, &create(1, path, 0));
        rig.disk();
        let turn = |search| one_piece(&rig, "", search);
        let Some(Continue(search)) = turn(Search::new(CHILDREN_SHOWN)) else {
            panic!("the first piece is the last");
        };
        for again in [request(2, OpCode::DELETE, &(path, -1)), create(3, path, 0)] {
            rig.send(&peer, &again);
            rig.disk();
        }
        assert!(turn(search).is_none());
    }

    #[test]
    fn chunk_is_limited_by_count_and_bytes() {
        for (bytes, count) in [
            (1, CHILDREN_SEEN_MAX),
            (NAMES_BYTES_MAX / 4, 4),
            (1 << 20, 1),
        ] {
            let name = "x".repeat(bytes);
            let mut names = std::iter::repeat_n(name.as_str(), count + 3);
            assert_eq!(piece(names.by_ref()).len(), count);
            assert_eq!(names.len(), 3);
        }
    }
}

//! closeSession: ends a session and deletes its ephemerals.

use std::collections::BTreeSet;

use base::injected_bug::{InjectedBug, is_enabled};
use jute::Text;
use proto::txn::{CloseSessionTxn, TxnHeader};
use proto::{ErrorCode, OpCode};

use super::apply_context::{Applied, Apply};
use super::outstanding::Effect;
use super::write_context::{DIGEST_BYTES, WriteContext};
use super::{ChangeListener, put};
use crate::tree::path::parent_of;

/// Size of the length prefix of a string or list.
const LENGTH_BYTES: usize = 4;
/// Size of the header, the path count and the digest.
const BESIDE_PATHS_BYTES: usize = TxnHeader::LEN + LENGTH_BYTES + DIGEST_BYTES;

pub(super) fn check(ctx: &mut WriteContext<'_>, out: &mut Vec<u8>) -> Result<OpCode, ErrorCode> {
    // Sort, so that the same requests produce the same bytes: hash table order varies.
    let mut paths = ctx.pending.ephemerals(ctx.tree, ctx.session);
    paths.sort_unstable();
    ctx.pending.reserve(paths.len());
    for siblings in paths.chunk_by(|a, b| parent_of(a) == parent_of(b)) {
        if let Ok(mut parent) = ctx.node(parent_of(&siblings[0])) {
            parent.stat.pzxid = ctx.zxid;
            parent.children -= siblings.len() as u32;
            ctx.record_change(parent_of(&siblings[0]), parent, Effect::StatFields);
        }
        for path in siblings {
            if let Ok(node) = ctx.node(path) {
                ctx.record_change(path, node, Effect::Gone);
            }
        }
    }
    if ctx.rules.close_session_lists_paths {
        // The list may be truncated to fit, because every member also deletes unlisted ephemerals. The list only
        // matters to members whose tree is ahead (a fuzzy snapshot) and no longer has the znodes.
        let mut room = if is_enabled(InjectedBug::SessionEndsTooLong) {
            usize::MAX
        } else {
            ctx.rules.txn_bytes_max.saturating_sub(BESIDE_PATHS_BYTES)
        };
        let bytes = paths.iter().map(|path| LENGTH_BYTES + path.len());
        if bytes.sum::<usize>() > room {
            paths = one_of_each_parent_first(paths);
        }
        let fits = |path: &String| {
            let left = room.checked_sub(LENGTH_BYTES + path.len());
            room = left.unwrap_or(0);
            left.is_some()
        };
        let listed = paths.into_iter().take_while(fits).map(Text::from);
        let paths2_delete = listed.collect();
        put(out, &CloseSessionTxn { paths2_delete });
    }
    Ok(OpCode::CLOSE_SESSION)
}

/// Moves one child of each parent to the front. A fuzzy snapshot may contain a parent from before this transaction but
/// none of its ephemerals, and only a listed child then updates the parent's pzxid.
#[cold]
fn one_of_each_parent_first(paths: Vec<String>) -> Vec<String> {
    let mut parents = BTreeSet::new();
    let is_first = |path: &String| parents.insert(parent_of(path).to_owned());
    let (mut first, others): (Vec<_>, Vec<_>) = paths.into_iter().partition(is_first);
    first.extend(others);
    first
}

pub(super) fn apply<'a>(
    cx: &mut Apply<'_, impl ChangeListener>,
    body: &mut &'a [u8],
) -> Result<Applied<'a>, jute::Error> {
    cx.tree.remove_session(cx.session);
    // Servers before 3.6, or with the list disabled, write no list. Then either nothing or a digest follows, and a
    // digest rarely parses as a list.
    let mut rest = *body;
    if let Ok(txn) = jute::read::<CloseSessionTxn<'_>>(&mut rest) {
        *body = rest;
        for path in &txn.paths2_delete {
            // The znode may already be deleted.
            let _ = cx.delete(path.or_empty());
        }
    }
    let left: Vec<_> = cx.tree.ephemerals_of(cx.session).collect();
    for id in left {
        let path = cx.tree.path_of(id);
        let _ = cx.delete(&path);
    }
    Ok(Applied::Nothing)
}

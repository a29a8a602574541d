//! closeSession: ends a session and deletes its ephemerals.

use std::collections::BTreeSet;

use super::applying::{Applied, Apply};
use super::judging::{DIGEST_BYTES, WriteContext};
use super::pending::Effect;
use super::{Observer, put};
use crate::mistake::{Mistake, makes};
use crate::proto::txn::{CloseSessionTxn, TxnHeader};
use crate::proto::{ErrorCode, OpCode};
use crate::tree::path;
use jute::Text;

/// The length of a string or a list.
const LENGTH_BYTES: usize = 4;
/// The header, the number of paths and the digest.
const BESIDE_PATHS_BYTES: usize = TxnHeader::LEN + LENGTH_BYTES + DIGEST_BYTES;

pub(super) fn check(ctx: &mut WriteContext<'_>, out: &mut Vec<u8>) -> Result<OpCode, ErrorCode> {
    // Sorted, so that the same requests give the same bytes: the order of a hash table varies.
    let mut paths = ctx.pending.ephemerals(ctx.tree, ctx.session);
    paths.sort_unstable();
    ctx.pending.reserve(paths.len());
    for siblings in paths.chunk_by(|a, b| parent_of(a) == parent_of(b)) {
        if let Ok(mut parent) = ctx.node(parent_of(&siblings[0])) {
            parent.pzxid = ctx.zxid;
            parent.children -= siblings.len() as u32;
            ctx.promise(parent_of(&siblings[0]), parent, Effect::Numbers);
        }
        for path in siblings {
            if let Ok(node) = ctx.node(path) {
                ctx.promise(path, node, Effect::Gone);
            }
        }
    }
    if ctx.rules.close_session_lists_paths {
        // Every member also removes ephemerals that are not listed, so the list may be cut to fit. It only tells
        // members whose tree is of a later moment which nodes there were.
        let mut room = match makes(Mistake::SessionEndsTooLong) {
            true => usize::MAX,
            false => ctx.rules.txn_bytes_max.saturating_sub(BESIDE_PATHS_BYTES),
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

/// A snapshot may have a parent from before this transaction, and none of its ephemerals. Only a listed child gives that
/// parent its pzxid.
#[cold]
fn one_of_each_parent_first(paths: Vec<String>) -> Vec<String> {
    let mut parents = BTreeSet::new();
    let is_first = |path: &String| parents.insert(parent_of(path).to_owned());
    let (mut first, others): (Vec<_>, Vec<_>) = paths.into_iter().partition(is_first);
    first.extend(others);
    first
}

fn parent_of(path: &str) -> &str {
    path::split(path).map_or("", |(parent, _)| parent)
}

pub(super) fn apply<'a>(
    cx: &mut Apply<'_, impl Observer>,
    body: &mut &'a [u8],
) -> Result<Applied<'a>, jute::Error> {
    cx.tree.remove_session(cx.session);
    // Servers before 3.6, or with the list switched off, write no list. Then nothing or a digest follows, which seldom
    // reads as a list.
    let mut rest = *body;
    if let Ok(txn) = jute::read::<CloseSessionTxn<'_>>(&mut rest) {
        *body = rest;
        for path in &txn.paths2_delete {
            // The node may be deleted already.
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

//! closeSession: ends a session and deletes its ephemerals.

use std::collections::BTreeSet;

use jute::Text;
use proto::txn::{CloseSessionTxn, TxnHeader};
use proto::{ErrorCode, OpCode};

use super::apply_context::{Applied, Apply};
use super::outstanding::{ChangeRecord, Effect, Ephemeral};
use super::write_context::{DIGEST_BYTES, WriteContext};
use super::{ChangeListener, put};
use crate::tree::path::parent_of;

/// Size of the length prefix of a string or list.
const LENGTH_BYTES: usize = 4;
/// Size of the header, the path count and the digest.
const BESIDE_PATHS_BYTES: usize = TxnHeader::LEN + LENGTH_BYTES + DIGEST_BYTES;

/// Validates a closeSession, which never fails. Records the deletion of the session's ephemerals as
/// outstanding changes, and appends their paths if the transaction is to list them.
pub(super) fn check(ctx: &mut WriteContext<'_>, out: &mut Vec<u8>) -> Result<OpCode, ErrorCode> {
    let ephemerals = ctx.pending.ephemerals(ctx.tree, ctx.session);
    let are_siblings = |a: &Ephemeral, b: &Ephemeral| parent_of(&a.path) == parent_of(&b.path);
    let groups = Vec::from_iter(ephemerals.chunk_by(are_siblings));

    ctx.pending.reserve(ephemerals.len() + groups.len());
    for siblings in &groups {
        record_deletes(ctx, siblings);
    }

    if ctx.rules.close_session_lists_paths {
        let bytes_max = ctx.rules.txn_bytes_max.saturating_sub(BESIDE_PATHS_BYTES);
        let paths2_delete = listed_paths(&groups, bytes_max);
        put(out, &CloseSessionTxn { paths2_delete });
    }
    Ok(OpCode::CLOSE_SESSION)
}

/// Records the deletion of the siblings as outstanding changes, with one change of their parent.
fn record_deletes(ctx: &mut WriteContext<'_>, siblings: &[Ephemeral]) {
    let parent_path = parent_of(&siblings[0].path);
    if let Ok(mut parent) = ctx.node(parent_path) {
        parent.stat.pzxid = ctx.zxid;
        parent.children -= siblings.len() as u32;
        ctx.record_change(parent_path, parent, Effect::StatFields);
    }

    for Ephemeral { path, unchanged } in siblings {
        let node = match unchanged {
            Some(id) => Ok(ChangeRecord::of(ctx.tree, ctx.tree.node(*id))),
            None => ctx.node(path),
        };
        if let Ok(node) = node {
            ctx.record_change(path, node, Effect::Gone);
        }
    }
}

/// Selects the paths that the transaction lists: as many as fit into `bytes_max`. Each of `groups`
/// is a run of siblings.
///
/// Every member also deletes the ephemerals that are not listed. The list only matters if a
/// member's tree is ahead (a fuzzy snapshot), and no longer has the znodes. That member may have a
/// parent from before this transaction, whose pzxid only a listed child updates. So one child of
/// each parent comes first: for `/a/1`, `/a/2` and `/b/1` the order is `/a/1`, `/b/1`, `/a/2`.
fn listed_paths<'e>(groups: &[&'e [Ephemeral]], bytes_max: usize) -> Vec<Text<'e>> {
    let mut parents = BTreeSet::new();
    let mut firsts = Vec::new();
    let mut others = Vec::new();
    for &siblings in groups {
        let is_new_parent = parents.insert(parent_of(&siblings[0].path));
        let (first, rest) = siblings.split_at(usize::from(is_new_parent));
        firsts.extend(first);
        others.push(rest);
    }

    let mut bytes = 0;
    let fits = |ephemeral: &&Ephemeral| {
        bytes += LENGTH_BYTES + ephemeral.path.len();
        bytes <= bytes_max
    };
    let ordered = firsts.into_iter().chain(others.into_iter().flatten());
    let listed = ordered.take_while(fits);
    listed
        .map(|ephemeral| Text::from(&*ephemeral.path))
        .collect()
}

/// Removes the session, and deletes the listed paths and then the session's remaining ephemerals.
pub(super) fn apply<'a>(
    cx: &mut Apply<'_, impl ChangeListener>,
    body: &mut &'a [u8],
) -> Result<Applied<'a>, jute::Error> {
    cx.tree.remove_session(cx.session);
    // Servers before 3.6, or with the list disabled, write no list. Then either nothing or a digest
    // follows, and a digest rarely parses as a list.
    let mut rest = *body;
    if let Ok(txn) = jute::read::<CloseSessionTxn<'_>>(&mut rest) {
        *body = rest;
        for path in &txn.paths2_delete {
            // The znode may already be deleted.
            let _ = cx.delete(path.or_empty());
        }
    }

    let mut path = String::new();
    for id in Vec::from_iter(cx.tree.ephemerals_of(cx.session)) {
        // After a fuzzy snapshot, an ephemeral may be below another one, and so be gone already.
        if cx.tree.live_node(id).is_some() {
            cx.tree.path_into(id, &mut path);
            let _ = cx.delete_node(id, &path);
        }
    }
    Ok(Applied::Nothing)
}

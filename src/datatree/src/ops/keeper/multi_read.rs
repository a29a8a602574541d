//! multiRead for ClickHouse clients: accepts more read types than Java, with watches, and far more
//! operations.

use proto::ErrorCode;
use proto::client::{
    FilteredListRequest, GetDataRequest, ListRecursiveRequest, ListWithStatsAndDataRequest,
    MultiHeader,
};

use super::super::read::refuse_multi_read;
use super::super::read_context::ReadContext;
use super::super::{LIMIT_EXCEEDED, Read, estimate_response_bytes, put, read};
use crate::auth::Id;
use crate::tree::{NodeId, Tree};

/// Executes the reads in `body` in order, and appends a header and a result for each. A read that
/// fails has only a header, with the error, and the later reads still run. A malformed request or
/// an exceeded limit fails the whole multiRead.
pub(crate) fn multi_read(
    ctx: &mut ReadContext<'_>,
    body: &[u8],
    out: &mut Vec<u8>,
) -> Result<(), ErrorCode> {
    let mut rest = body;
    let began = out.len();
    let mut ops = 0;
    let mut dropped_bytes = 0;
    let limits = &ctx.rules.multi_read;
    let tree_bytes = ctx.tree.below(NodeId::ROOT).bytes as usize;

    loop {
        let header: MultiHeader = jute::read(&mut rest)?;
        if header.done {
            put(out, &MultiHeader::END);
            return Ok(());
        }

        ops += 1;
        if !limits.allow_extended_ops(ops) {
            return Err(refuse_multi_read(ctx, "multiRead.maxOps"));
        }
        let op = Read::of(header.op).ok_or(ErrorCode::MARSHALLING_ERROR)?;
        let request = rest;
        skip(op, &mut rest)?;

        let start = out.len();
        put(out, &MultiHeader::success(header.op));
        if let Err(err) = read(ctx, op, request, out, &mut Vec::new()) {
            if err == LIMIT_EXCEEDED {
                return Err(err);
            }
            // A listing may fail at its last child, after the work is done, so discarded bytes
            // count too.
            dropped_bytes += out.len() - start;
            out.truncate(start);
            // Java responds with an error record. ClickHouse expects the operation's own type, with
            // the error in the header.
            let failed = MultiHeader {
                err,
                ..MultiHeader::success(header.op)
            };
            put(out, &failed);
        }

        let bytes = out.len() - began + ctx.shared.bytes();
        if !limits.allow_extended_bytes(bytes + dropped_bytes, tree_bytes) {
            return Err(refuse_multi_read(ctx, "multiRead.maxResponseBytes"));
        }
    }
}

/// The sum of [`estimate_response_bytes`] over a multiRead's operations, or `None` if there are too
/// many or one is malformed. Also handles ZooKeeper's multiRead, which has the same records.
pub(crate) fn multi_read_bytes(tree: &Tree, mut rest: &[u8], ids: &[Id]) -> Option<usize> {
    const PARTS_MAX: usize = 128;
    let mut bytes = 0;
    for _ in 0..=PARTS_MAX {
        let header: MultiHeader = jute::read(&mut rest).ok()?;
        if header.done {
            return Some(bytes);
        }

        let op = Read::of(header.op)?;
        let request = rest;
        skip(op, &mut rest).ok()?;
        bytes += estimate_response_bytes(tree, op, request, ids);
    }
    None
}

/// Advances `rest` past one request.
fn skip(op: Read, rest: &mut &[u8]) -> Result<(), jute::Error> {
    match op {
        Read::GetData | Read::Exists | Read::GetChildren | Read::GetChildren2 => {
            jute::read::<GetDataRequest<'_>>(rest).map(drop)
        }
        Read::FilteredList => jute::read::<FilteredListRequest<'_>>(rest).map(drop),
        Read::ListWithStatsAndData => jute::read::<ListWithStatsAndDataRequest<'_>>(rest).map(drop),
        Read::ListRecursive => jute::read::<ListRecursiveRequest<'_>>(rest).map(drop),
        _ => Err(serde::de::Error::custom(
            "operation not allowed in a multiRead",
        )),
    }
}

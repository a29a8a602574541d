//! Extended writes and checks, as single requests or in a multi.

use jute::Text;
use proto::client::{
    CheckStatRequest, CheckVersionRequest, CreateRequest, DeleteRequest, RemoveRecursiveRequest,
};
use proto::txn::CheckVersionTxn;
use proto::{ErrorCode, OpCode, Stat};

use super::super::write_context::{WriteContext, next_version};
use super::super::{create, delete, multi, put, valid_path};
use super::nodes;
use crate::auth::perm;
use crate::ops::create::NO_TTL;
use crate::tree::path;

pub(crate) enum ExtendedRequest<'a> {
    CheckNotExists(CheckVersionRequest<'a>),
    CreateIfNotExists(CreateRequest<'a>),
    RemoveRecursive(RemoveRecursiveRequest<'a>),
    CheckStat(CheckStatRequest<'a>),
    TryRemove(DeleteRequest<'a>),
}

impl<'a> ExtendedRequest<'a> {
    /// Decodes an extended write or check. `None` for other operations.
    pub(crate) fn read(
        op: OpCode,
        rest: &mut &'a [u8],
    ) -> Result<Option<ExtendedRequest<'a>>, jute::Error> {
        Ok(Some(match op {
            OpCode::CHECK_NOT_EXISTS => ExtendedRequest::CheckNotExists(jute::read(rest)?),
            OpCode::CREATE_IF_NOT_EXISTS => ExtendedRequest::CreateIfNotExists(jute::read(rest)?),
            OpCode::REMOVE_RECURSIVE => ExtendedRequest::RemoveRecursive(jute::read(rest)?),
            OpCode::CHECK_STAT => ExtendedRequest::CheckStat(jute::read(rest)?),
            OpCode::TRY_REMOVE => ExtendedRequest::TryRemove(jute::read(rest)?),
            _ => return Ok(None),
        }))
    }

    pub(crate) fn op(&self) -> OpCode {
        match self {
            ExtendedRequest::CheckNotExists(_) => OpCode::CHECK_NOT_EXISTS,
            ExtendedRequest::CreateIfNotExists(_) => OpCode::CREATE_IF_NOT_EXISTS,
            ExtendedRequest::RemoveRecursive(_) => OpCode::REMOVE_RECURSIVE,
            ExtendedRequest::CheckStat(_) => OpCode::CHECK_STAT,
            ExtendedRequest::TryRemove(_) => OpCode::TRY_REMOVE,
        }
    }

    pub(crate) fn path(&self) -> &Text<'a> {
        match self {
            ExtendedRequest::CheckNotExists(r) => &r.path,
            ExtendedRequest::CreateIfNotExists(r) => &r.path,
            ExtendedRequest::RemoveRecursive(r) => &r.path,
            ExtendedRequest::CheckStat(r) => &r.path,
            ExtendedRequest::TryRemove(r) => &r.path,
        }
    }
}

/// Validates one extended operation, appends its sub-transactions and returns their count. Only the
/// last one has the request's path, which lets `responses` map them back to the request. An
/// operation that succeeds without a change, such as a tryRemove of a missing znode, is encoded as
/// a check. `bytes_before` is the size of the multi so far.
pub(crate) fn check(
    ctx: &mut WriteContext<'_>,
    request: &ExtendedRequest<'_>,
    bytes_before: usize,
    out: &mut Vec<u8>,
) -> Result<i32, ErrorCode> {
    ctx.check_session()?;
    let path = valid_path(request.path())?;
    // A client may create a real znode at a virtual znode's path.
    let is_create = matches!(request, ExtendedRequest::CreateIfNotExists(_));
    if !is_create && nodes::is_reserved(ctx, path) {
        return Err(ErrorCode::BAD_ARGUMENTS);
    }

    let done = match request {
        ExtendedRequest::CheckNotExists(r) => {
            if let Ok(node) = ctx.node(path) {
                ctx.allow(&node, perm::READ)?;
                if next_version(node.stat.version, r.version).is_ok() {
                    return Err(ErrorCode::NODE_EXISTS);
                }
            }
            0
        }
        ExtendedRequest::CheckStat(r) => {
            let node = ctx.node(path)?;
            ctx.allow(&node, perm::READ)?;
            next_version(node.stat.version, r.version)?;
            if !stat_matches(&node.client_stat(), &r.stat) {
                return Err(ErrorCode::BAD_VERSION);
            }
            0
        }
        ExtendedRequest::CreateIfNotExists(r) => {
            const PERSISTENT: i32 = 0;
            const EPHEMERAL: i32 = 1;
            if !matches!(r.flags, PERSISTENT | EPHEMERAL) {
                return Err(ErrorCode::BAD_ARGUMENTS);
            }
            match multi::put_part(out, |out| {
                create::check(ctx, OpCode::CREATE, r, NO_TTL, out)
            }) {
                Err(ErrorCode::NODE_EXISTS) => 0,
                made => made.map(|()| 1)?,
            }
        }
        ExtendedRequest::TryRemove(r) => {
            match multi::put_part(out, |out| delete::check(ctx, r, out)) {
                Err(ErrorCode::NO_NODE | ErrorCode::BAD_VERSION | ErrorCode::NOT_EMPTY) => 0,
                removed => removed.map(|()| 1)?,
            }
        }
        ExtendedRequest::RemoveRecursive(r) => {
            remove_subtree(ctx, path, r.limit as u32, bytes_before, out)?
        }
    };
    if done > 0 {
        return Ok(done);
    }

    let record = CheckVersionTxn {
        path: Text::from(path),
        version: -1,
    };
    multi::put_part(out, |out| {
        put(out, &record);
        Ok(OpCode::CHECK)
    })?;
    Ok(1)
}

/// Whether a stat has the expected values; -1 matches any value.
fn stat_matches(stat: &Stat, expected: &Stat) -> bool {
    let is = |value: i64, expected: i64| expected == -1 || value == expected;
    is(stat.czxid.0, expected.czxid.0)
        && is(stat.mzxid.0, expected.mzxid.0)
        && is(stat.ctime, expected.ctime)
        && is(stat.mtime, expected.mtime)
        && is(stat.version.into(), expected.version.into())
        && is(stat.cversion.into(), expected.cversion.into())
        && is(stat.aversion.into(), expected.aversion.into())
        && is(stat.ephemeral_owner, expected.ephemeral_owner)
        && is(stat.data_length.into(), expected.data_length.into())
        && is(stat.num_children.into(), expected.num_children.into())
        && is(stat.pzxid.0, expected.pzxid.0)
}

/// Transaction overhead: per deleted znode (excluding the path), and fixed.
const PART_BYTES: usize = 12;
const REST_BYTES: usize = 64;

/// The most znodes that one recursive removal may delete. Validating them blocks other writes, even
/// if the removal is then rejected.
const REMOVED_MAX: usize = 10_000;

/// Deletes a subtree, children first. Deletes nothing if the subtree has more than `limit` or
/// [`REMOVED_MAX`] znodes, or does not fit in the transaction.
fn remove_subtree(
    ctx: &mut WriteContext<'_>,
    top: &str,
    limit: u32,
    bytes_before: usize,
    out: &mut Vec<u8>,
) -> Result<i32, ErrorCode> {
    let Ok(parent) = ctx.node(delete::deletable(top)?) else {
        return Ok(0);
    };
    ctx.allow(&parent, perm::DELETE)?;
    if ctx.node(top).is_err() {
        return Ok(0);
    }

    let bytes_max = ctx
        .rules
        .txn_bytes_max
        .saturating_sub(REST_BYTES + bytes_before);
    let pending = &ctx.pending;
    let max = REMOVED_MAX.min(limit as usize);
    let mut paths = pending.unchanged_subtree_paths(ctx.tree, top, max, bytes_max);
    if paths.is_none() {
        let mut work = 0;
        paths = pending.subtree_paths(ctx.tree, top, max, bytes_max, &mut work);
        ctx.work_meter.charge(work)?;
    }
    let paths = paths
        .filter(|paths| {
            let bytes = paths.iter().map(|path| PART_BYTES + path.len());
            bytes.sum::<usize>() <= bytes_max
        })
        .ok_or(ErrorCode::NOT_EMPTY)?;

    ctx.pending.reserve(2 * paths.len());
    // A parent's path is a prefix of its children's, so in reverse order the children come first.
    for path in paths.iter().rev() {
        let node = ctx.node(path)?;
        ctx.allow(&node, perm::DELETE)?;
        let (parent, _) = path::split(path).ok_or(ErrorCode::BAD_ARGUMENTS)?;
        multi::put_part(out, |out| {
            delete::record_change(ctx, path, parent, node, out)?;
            Ok(OpCode::DELETE)
        })?;
    }
    Ok(paths.len() as i32)
}

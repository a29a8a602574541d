//! create, create2, createContainer and createTTL, as single requests and in a multi.

use base::ids::SessionId;
use base::time::{AsMillis, millis};
use jute::{Buffer, Text};
use proto::client::CreateRequest;
use proto::{Acl, ErrorCode, OpCode};

use super::apply_context::{Applied, Apply};
use super::outstanding::{ChangeRecord, Effect};
use super::write_context::WriteContext;
use super::{ChangeListener, put, quota, required};
use crate::auth::{self, perm};
use crate::tree::acl::{self, AclList};
use crate::tree::{CreateError, Kind, NewNode, TTL_MS_MAX, path, usage};

pub(super) const FLAG_CONTAINER: i32 = 4;

/// The TTL of a request that has none.
pub(super) const NO_TTL: i64 = -1;

/// The parent cversion of a transaction that has none. Applying increments the parent's cversion
/// then.
const NO_CVERSION: i32 = -1;
/// Per-session limits on ephemerals. One transaction deletes all of them, and blocks other requests
/// meanwhile. A Java ensemble fails earlier: the transaction lists every path, and exceeds the size
/// that the members accept.
const EPHEMERALS_MAX: usize = 200_000;
const EPHEMERAL_PATH_BYTES_MAX: usize = 8 << 20;

/// Limits the depth of a znode, as the approximate total length of its ancestors' paths, which the
/// tree stores. Allows hundreds of short names, or a few long ones.
const ABOVE_BYTES_MAX: usize = 4 << 20;

/// The cost of building one ACL entry, in comparisons.
const ACL_ENTRY_COST: usize = 16;

fn is_too_deep(path: &str) -> bool {
    // Shorter paths are never too deep.
    const SHORT: usize = 2048;
    path.len() > SHORT && path.matches('/').count() * path.len() > ABOVE_BYTES_MAX
}

pub(super) fn is_known_flag(flags: i32) -> bool {
    (0..=6).contains(&flags)
}

pub(super) fn is_ttl_flag(flags: i32) -> bool {
    matches!(flags, 5 | 6)
}

pub(super) fn is_ephemeral(flags: i32) -> bool {
    matches!(flags, 1 | 3)
}

fn is_sequential(flags: i32) -> bool {
    matches!(flags, 2 | 3 | 6)
}

/// Validates a create, appends its record to `out`, and records the new znode and its changed
/// parent as outstanding changes. Returns the type of the transaction. The record has the final
/// path, including a sequence number, and the expanded ACL.
pub(super) fn check(
    ctx: &mut WriteContext<'_>,
    op: OpCode,
    request: &CreateRequest<'_>,
    ttl: i64,
    out: &mut Vec<u8>,
) -> Result<OpCode, ErrorCode> {
    let flags = request.flags;
    check_mode(ctx, op, flags, ttl)?;
    let path = required(&request.path)?;
    if !path::has_parent(path) {
        return Err(ErrorCode::BAD_ARGUMENTS);
    }
    let acl = ctx.fix_up(request.acl.as_deref())?;

    let (parent_path, _) = path::split(path).ok_or(ErrorCode::BAD_ARGUMENTS)?;
    let mut parent = ctx.node(parent_path)?;
    ctx.allow(&parent, perm::CREATE)?;

    let with_suffix;
    let path = if is_sequential(flags) {
        with_suffix = format!("{path}{:010}", parent.stat.cversion);
        &with_suffix
    } else {
        path
    };
    if !path::is_valid(path) || is_too_deep(path) {
        return Err(ErrorCode::BAD_ARGUMENTS);
    }

    if ctx.pending.get(ctx.tree, path).is_some() {
        // Charge for the ACL: a multi continues after a createIfNotExists, and discarded ACLs do
        // not count towards the transaction size limit.
        ctx.work_meter.charge(auth::weight(&acl) * ACL_ENTRY_COST)?;
        return Err(ErrorCode::NODE_EXISTS);
    }
    if !parent.kind.allows_children() {
        return Err(ErrorCode::NO_CHILDREN_FOR_EPHEMERALS);
    }

    if is_ephemeral(flags) {
        let (count, path_bytes) = ctx.pending.ephemerals_size(ctx.tree, ctx.session);
        let exceeds_limits =
            count >= EPHEMERALS_MAX || path_bytes + path.len() > EPHEMERAL_PATH_BYTES_MAX;
        if exceeds_limits {
            return Err(ErrorCode::QUOTA_EXCEEDED);
        }
    }

    let data = request.data.as_bytes();
    let data_len = data.map_or(0, <[u8]>::len);
    quota::check_create(ctx, path, data)?;

    let kind = match op {
        OpCode::CREATE_CONTAINER => Kind::Container,
        OpCode::CREATE_TTL => Kind::Ttl(millis(ttl)),
        _ if is_ephemeral(flags) => Kind::Ephemeral(ctx.session),
        _ => Kind::Persistent,
    };

    let mut bytes = ctx.tree.new_acl_bytes(&acl);
    if parent.stat.cversion == 0 {
        bytes += usage::dir_bytes(parent_path.len());
    }
    parent.stat.cversion = parent.stat.cversion.wrapping_add(1);
    parent.stat.pzxid = ctx.zxid;
    parent.children += 1;

    put(out, &(path, &request.data));
    put(out, &*acl);
    put_kind(out, kind, parent.stat.cversion);

    ctx.record_change(parent_path, parent, Effect::StatFields);
    let node = ChangeRecord::new_node(kind, acl, data_len, ctx.zxid, ctx.time);
    bytes += node.memory_bytes(path);
    ctx.record_change(path, node, Effect::Data(data));
    ctx.pending.record_resize(0, bytes);
    Ok(op)
}

/// Checks that the flags and the TTL fit together, and that the session may create such a znode.
fn check_mode(ctx: &WriteContext<'_>, op: OpCode, flags: i32, ttl: i64) -> Result<(), ErrorCode> {
    if !is_known_flag(flags) {
        return Err(ErrorCode::BAD_ARGUMENTS);
    }
    if is_ttl_flag(flags) && !ctx.rules.extended_types {
        return Err(ErrorCode::UNIMPLEMENTED);
    }

    let ttl_is_valid = if is_ttl_flag(flags) {
        (1..=TTL_MS_MAX).contains(&ttl)
    } else {
        ttl < 0
    };
    // Java accepts a negative TTL with a non-TTL flag, and then fails when applying the
    // transaction.
    let lacks_ttl_flag = op == OpCode::CREATE_TTL && !is_ttl_flag(flags);
    if !ttl_is_valid || lacks_ttl_flag {
        return Err(ErrorCode::BAD_ARGUMENTS);
    }

    if is_ephemeral(flags) {
        ctx.check_owner()
    } else {
        ctx.check_session()
    }
}

/// Writes the fields that follow the ACL, in which the create transactions differ. The boolean is
/// the record's field `ephemeral`.
pub(super) fn put_kind(out: &mut Vec<u8>, kind: Kind, parent_cversion: i32) {
    match kind {
        Kind::Container => put(out, &parent_cversion),
        Kind::Ttl(ttl) => put(out, &(parent_cversion, ttl.millis_i64())),
        Kind::Ephemeral(_) => put(out, &(true, parent_cversion)),
        Kind::Persistent => put(out, &(false, parent_cversion)),
    }
}

/// All create transactions as one type.
pub struct AnyCreateTxn<'a> {
    pub path: Text<'a>,
    pub data: Buffer<'a>,
    pub acl: Option<Vec<Acl<'a>>>,
    pub kind: Kind,
    parent_cversion: i32,
}

impl AnyCreateTxn<'_> {
    /// The sequence number at the end of the path, if that number is the parent's counter before
    /// this create. No flag in a transaction says that the create was sequential.
    pub fn sequence_number(&self) -> Option<u32> {
        let number = u32::try_from(self.parent_cversion.wrapping_sub(1)).ok()?;
        let suffix = format!("{number:010}");
        self.path.or_empty().ends_with(&suffix).then_some(number)
    }
}

/// Reads any create transaction of this session.
pub fn read<'a>(
    op: OpCode,
    session: SessionId,
    body: &mut &'a [u8],
) -> Result<AnyCreateTxn<'a>, jute::Error> {
    let (path, data, acl) = jute::read(body)?;
    let has_flag = matches!(op, OpCode::CREATE | OpCode::CREATE2);
    let is_ephemeral = has_flag && jute::read::<bool>(body)?;
    let parent_cversion = match jute::read(body) {
        // Logs from before 3.4 lack the trailing parent cversion.
        Err(_) if op == OpCode::CREATE => NO_CVERSION,
        cversion => cversion?,
    };

    let kind = match op {
        OpCode::CREATE_CONTAINER => Kind::Container,
        OpCode::CREATE_TTL => Kind::Ttl(millis(jute::read::<i64>(body)? & TTL_MS_MAX)),
        _ if is_ephemeral => Kind::Ephemeral(session),
        _ => Kind::Persistent,
    };
    Ok(AnyCreateTxn {
        path,
        data,
        acl,
        kind,
        parent_cversion,
    })
}

/// Creates the znode of a create transaction, updates the quota usage, and notifies the listener.
/// Replaces a znode that exists already, as happens in a replay over a fuzzy snapshot.
pub(super) fn apply<'a>(
    cx: &mut Apply<'_, impl ChangeListener>,
    op: OpCode,
    body: &mut &'a [u8],
) -> Result<Applied<'a>, jute::Error> {
    let new = read(op, cx.session, body)?;
    let acl = match new.acl.as_deref() {
        Some([only]) if super::write_context::is_open(only) => cx.tree.open_acl(),
        list => AclList::from_iter(list.unwrap_or_default().iter().map(acl::from_wire)),
    };

    let path = new.path.or_empty();
    let node = |acl| NewNode {
        path,
        data: new.data.as_bytes(),
        acl,
        kind: new.kind,
        parent_cversion: new.parent_cversion,
        zxid: cx.zxid,
        time: cx.time,
    };

    let id = match cx.tree.create(node(acl)) {
        Ok(id) => id,
        Err(CreateError::NoParent) => return Ok(Applied::Error(ErrorCode::NO_NODE)),
        Err(CreateError::Exists(acl)) => {
            // The tree comes from a fuzzy snapshot, and holds a later version of this znode or a
            // later znode with the same path. Recreate the znode: the later transactions will be
            // replayed, and expect its original state.
            let again = node(acl);
            match cx
                .delete(path)
                .ok()
                .and_then(|()| cx.tree.create(again).ok())
            {
                Some(id) => id,
                None => return Ok(Applied::Error(ErrorCode::NODE_EXISTS)),
            }
        }
    };

    // Take the stat first: the next step overwrites the data of a quota stats znode.
    let stat = (op != OpCode::CREATE).then(|| cx.tree.stat(cx.tree.node(id)));
    quota::on_created(cx.tree, path, new.data.as_bytes());
    cx.on_created(id, path);
    if op == OpCode::CREATE_TTL {
        cx.listener.on_ttl_node_created();
    }

    Ok(match stat {
        Some(stat) => Applied::PathStat(new.path, stat),
        None => Applied::Path(new.path),
    })
}

//! Read-only requests. Responses are encoded directly into the connection's output buffer, except
//! for large values, which they share with the tree.

use std::sync::atomic::Ordering;

use jute::{Text, from_slice};
use proto::additions::reads::{GetChildrenPageRequest, GetChildrenPageResponse, SHOW_KIND};
use proto::client::{
    AddWatchRequest, CheckWatchesRequest, ErrorResponse, ExistsRequest, GetAclRequest,
    GetAllChildrenNumberRequest, GetChildren2Request, GetChildrenRequest, GetDataRequest,
    GetEphemeralsRequest, MultiHeader, RemoveWatchesRequest, SetWatches, SetWatches2, SyncRequest,
    WhoAmIResponse,
};
use proto::{ClientInfo, ErrorCode, OpCode, Stat};

use super::read_context::ReadContext;
use super::{
    ENTRY_BYTES, LIMIT_EXCEEDED, Read, ephemerals, keeper, leading_bytes, multi, put, required,
    watches,
};
use crate::auth::{self, AclEntry, Id, perm};
use crate::tree::Tree;
use crate::tree::first_names::{FirstNames, Page};
use crate::tree::watch::Modes;

/// Executes a read. Appends the response body to `out` and `ctx.shared`. On error `out` may hold a
/// partial response, which the caller removes. `events` receives the notification frames that must
/// be sent before the response.
#[inline]
pub fn read(
    ctx: &mut ReadContext<'_>,
    op: Read,
    body: &[u8],
    out: &mut Vec<u8>,
    events: &mut Vec<u8>,
) -> Result<(), ErrorCode> {
    let shared_bytes = ctx.shared.bytes();
    dispatch(ctx, op, body, out, events).inspect_err(|_| ctx.shared.truncate(shared_bytes))
}

/// Decodes the request's body, and appends the response of that operation.
fn dispatch(
    ctx: &mut ReadContext<'_>,
    op: Read,
    body: &[u8],
    out: &mut Vec<u8>,
    events: &mut Vec<u8>,
) -> Result<(), ErrorCode> {
    match op {
        Read::GetData => {
            let request: GetDataRequest<'_> = from_slice(body)?;
            let stat = put_data(ctx, required(&request.path)?, out)?;
            if request.watch {
                ctx.watch(request.path.or_empty(), Modes::DATA)?;
            }
            put_stat(out, &stat);
            Ok(())
        }
        Read::Exists => {
            let request: ExistsRequest<'_> = from_slice(body)?;
            exists(ctx, &request, out)
        }
        Read::GetChildren => {
            let request: GetChildrenRequest<'_> = from_slice(body)?;
            children(ctx, required(&request.path)?, request.watch, out)?;
            Ok(())
        }
        Read::GetChildren2 => {
            let request: GetChildren2Request<'_> = from_slice(body)?;
            let stat = children(ctx, required(&request.path)?, request.watch, out)?;
            put_stat(out, &stat);
            Ok(())
        }
        Read::GetAcl => {
            let request: GetAclRequest<'_> = from_slice(body)?;
            let shows_kind = matches!(from_slice(body), Ok((GetAclRequest { .. }, SHOW_KIND)));
            get_acl(ctx, required(&request.path)?, shows_kind, out)
        }
        Read::Sync => {
            let request: SyncRequest<'_> = from_slice(body)?;
            put(out, &request.path);
            Ok(())
        }
        Read::Ping => Ok(()),
        Read::MultiRead => multi_read(ctx, body, out),
        Read::GetEphemerals => {
            let request: GetEphemeralsRequest<'_> = from_slice(body)?;
            ephemerals::get(ctx, request.prefix_path.as_str(), out);
            Ok(())
        }
        Read::GetAllChildrenNumber => {
            let request: GetAllChildrenNumberRequest<'_> = from_slice(body)?;
            if let Some(stat) = keeper::stat(ctx, request.path.or_empty()) {
                put(out, &stat.num_children);
                return Ok(());
            }

            let (id, node) = ctx.find(required(&request.path)?)?;
            ctx.allow(node, perm::READ)?;
            // For the path "", Java also counts the root itself.
            let root = i32::from(request.path.or_empty().is_empty());
            put(out, &(ctx.tree.below(id).nodes as i32 + root));
            Ok(())
        }
        Read::GetChildrenPage => put_page(ctx, &from_slice(body)?, out),
        Read::FilteredList => keeper::filtered(ctx, &from_slice(body)?, out),
        Read::ListWithStatsAndData => keeper::with_stats_and_data(ctx, &from_slice(body)?, out),
        Read::ListRecursive => keeper::recursive(ctx, &from_slice(body)?, out),
        Read::WhoAmI => {
            who_am_i(ctx, out);
            Ok(())
        }
        Read::AddWatch => {
            let request: AddWatchRequest<'_> = from_slice(body)?;
            watches::add(ctx, request.path.or_empty(), request.mode)?;
            put(out, &ErrorResponse { err: ErrorCode::OK });
            Ok(())
        }
        Read::CheckWatches => {
            let request: CheckWatchesRequest<'_> = from_slice(body)?;
            watches::check(ctx, request.path.or_empty(), request.kind)
        }
        Read::RemoveWatches => {
            let request: RemoveWatchesRequest<'_> = from_slice(body)?;
            watches::remove(ctx, request.path.or_empty(), request.kind)
        }
        Read::SetWatches => {
            let request: SetWatches<'_> = from_slice(body)?;
            watches::set(ctx, &request.into(), events)
        }
        Read::SetWatches2 => {
            let request: SetWatches2<'_> = from_slice(body)?;
            watches::set(ctx, &request, events)
        }
    }
}

/// A read with an estimated cost of at least this runs only on its connection's task.
pub const LONG_READ_BYTES: usize = 1 << 20;

/// Estimates the size of a read's response without computing the response. Reads that may be large
/// or slow are estimated at [`LONG_READ_BYTES`]. Includes the cost of checking the znode's ACL
/// against `ids`.
pub fn estimate_response_bytes(tree: &Tree, op: Read, body: &[u8], ids: &[Id]) -> usize {
    /// Upper bound on the size of a connection's identities.
    const IDENTITIES: usize = 16 << 10;
    const HEADER_AND_STAT: usize = 96;
    /// If no znode in the tree costs more than this, skip the lookup and use the upper bound.
    const SMALL_NODE_BYTES: usize = 1 << 10;

    let found = || {
        let id = tree.guess(leading_bytes(body))?;
        let node = tree.node(id);
        let checked = auth::weight(tree.acl(node)) + ids.len();
        Some((id, node, checked * ENTRY_BYTES))
    };
    let (data_max, acl_max) = tree.largest_node();
    let at_most = data_max + (acl_max + ids.len()) * ENTRY_BYTES;

    let long = match op {
        Read::Exists | Read::GetData if at_most <= SMALL_NODE_BYTES => at_most,
        Read::Exists => found().map_or(0, |(_, _, check)| check),
        Read::GetData => found().map_or(0, |(_, node, check)| check + node.data_len()),
        Read::FilteredList if keeper::visits_every_child(body) => LONG_READ_BYTES,
        Read::GetChildren | Read::GetChildren2 | Read::FilteredList => {
            found().map_or(0, |(id, _, check)| check + tree.listing_bytes(id))
        }
        Read::GetAcl => found().map_or(0, |(_, node, check)| {
            let bytes = |entry: &AclEntry| 12 + entry.scheme.len() + entry.id.len();
            check + tree.acl(node).iter().map(bytes).sum::<usize>()
        }),
        Read::WhoAmI => IDENTITIES,
        Read::MultiRead => keeper::multi_read_bytes(tree, body, ids).unwrap_or(LONG_READ_BYTES),
        Read::GetAllChildrenNumber
        | Read::GetEphemerals
        | Read::GetChildrenPage
        | Read::ListWithStatsAndData
        | Read::ListRecursive
        | Read::SetWatches
        | Read::SetWatches2 => LONG_READ_BYTES,
        Read::Sync | Read::Ping | Read::CheckWatches | Read::RemoveWatches | Read::AddWatch => 0,
    };
    HEADER_AND_STAT + long
}

/// The size of the child list that this read has to build; 0 if the list is cached.
pub fn new_list_bytes(tree: &Tree, op: Read, body: &[u8]) -> usize {
    if !matches!(op, Read::GetChildren | Read::GetChildren2) {
        return 0;
    }
    tree.guess(leading_bytes(body))
        .filter(|id| tree.cached_listing_bytes(*id).is_none())
        .map_or(0, |id| tree.listing_bytes(id))
}

pub fn put_stat(out: &mut Vec<u8>, stat: &Stat) {
    out.extend_from_slice(&stat.to_bytes());
}

/// Appends a znode's data, and returns the stat. Falls back to the virtual znodes under `/keeper`.
fn put_data(ctx: &mut ReadContext<'_>, path: &str, out: &mut Vec<u8>) -> Result<Stat, ErrorCode> {
    let Some(node) = ctx.tree.get(path) else {
        let data = keeper::data(ctx, path).ok_or(ErrorCode::NO_NODE)?;
        put(out, &jute::Buffer::from(&data[..]));
        return keeper::stat(ctx, path).ok_or(ErrorCode::NO_NODE);
    };
    ctx.allow(node, perm::READ)?;

    match node.data_value() {
        Some((value, start)) => {
            out.extend_from_slice(&(node.data_len() as i32).to_be_bytes());
            ctx.shared.put(out, value, start);
        }
        None => out.extend_from_slice(&(-1i32).to_be_bytes()),
    }
    Ok(ctx.tree.stat(node))
}

fn exists(
    ctx: &mut ReadContext<'_>,
    request: &ExistsRequest<'_>,
    out: &mut Vec<u8>,
) -> Result<(), ErrorCode> {
    let path = required(&request.path)?;
    if path.contains('\0') {
        return Err(ErrorCode::BAD_ARGUMENTS);
    }

    let found = ctx.tree.get(path);
    if let Some(node) = found {
        ctx.allow(node, perm::READ)?;
    }

    // The watch is set even if the znode is missing, so that the client learns of its creation.
    if request.watch {
        ctx.watch(path, Modes::DATA)?;
    }

    let stat = match found {
        Some(node) => ctx.tree.stat(node),
        None => keeper::exists(ctx, path).ok_or(ErrorCode::NO_NODE)?,
    };
    put_stat(out, &stat);
    Ok(())
}

/// Size limit for the response to a single read. No client accepts more.
pub(super) const RESPONSE_BYTES_MAX: usize = 1 << 30;

/// The cost of visiting one child for a listing, in comparisons.
pub(super) const LISTED_CHILD_COST: usize = 8;

/// Appends the list of a znode's children, sets a child watch if `watch` is true, and returns the
/// znode's stat. Falls back to the virtual znodes under `/keeper`.
pub(super) fn children(
    ctx: &mut ReadContext<'_>,
    path: &str,
    watch: bool,
    out: &mut Vec<u8>,
) -> Result<Stat, ErrorCode> {
    let Ok((id, node)) = ctx.find(path) else {
        let names = keeper::children(ctx, path).ok_or(ErrorCode::NO_NODE)?;
        put(out, names);
        if watch {
            ctx.watch(path, Modes::CHILD)?;
        }
        return keeper::stat(ctx, path).ok_or(ErrorCode::NO_NODE);
    };

    ctx.allow(node, perm::READ)?;
    if ctx.tree.cached_listing_bytes(id).is_none() {
        // Charging nothing only checks the limit: a request that is beyond it may not build another
        // list.
        ctx.work_meter.charge(0)?;
    }

    let stat = ctx.tree.stat(node);
    if watch {
        ctx.watch(path, Modes::CHILD)?;
    }

    if ctx.tree.listing_bytes(id) > RESPONSE_BYTES_MAX {
        return Err(LIMIT_EXCEEDED);
    }
    match ctx.tree.listing(id) {
        Some(listing) => ctx.shared.put(out, listing, 0),
        None => out.extend_from_slice(&0i32.to_be_bytes()),
    }
    Ok(stat)
}

/// Page limits. All clients accept responses of this size.
const PAGE_NAMES_MAX: usize = 10_000;
const PAGE_BYTES_MAX: usize = 512 << 10;

/// Appends one page of a znode's children: the first names in sorted order after `request.after`.
/// The server keeps no cursor, so each page visits all children.
fn put_page(
    ctx: &ReadContext<'_>,
    request: &GetChildrenPageRequest<'_>,
    out: &mut Vec<u8>,
) -> Result<(), ErrorCode> {
    let limit = usize::try_from(request.limit).map_err(|_| ErrorCode::BAD_ARGUMENTS)?;
    let path = required(&request.path)?;
    let after = request.after.or_empty();
    let mut first = FirstNames::new(limit.min(PAGE_NAMES_MAX), PAGE_BYTES_MAX);
    let mut see = |name| {
        if name > after {
            first.see(name);
        }
    };

    let stat = if let Some(names) = keeper::children(ctx, path) {
        names.iter().for_each(|name| see(*name));
        keeper::stat(ctx, path).ok_or(ErrorCode::NO_NODE)?
    } else {
        let (id, node) = ctx.find(path)?;
        ctx.allow(node, perm::READ)?;
        ctx.tree.visit_children(id, |child| see(child.name()));
        ctx.tree.stat(node)
    };

    let Page { names, has_more } = first.finish();
    let page = GetChildrenPageResponse {
        children: names.into_iter().map(Text::from).collect(),
        stat,
        has_more,
    };
    put(out, &page);
    Ok(())
}

/// Appends a znode's ACL, as far as the client may see it, and the stat. With `shows_kind`, the
/// stat's owner is the stored value, which marks containers and TTL znodes.
fn get_acl(
    ctx: &ReadContext<'_>,
    path: &str,
    shows_kind: bool,
    out: &mut Vec<u8>,
) -> Result<(), ErrorCode> {
    if let Some(stat) = keeper::stat(ctx, path) {
        put(out, &vec![(perm::READ, "world", "anyone")]);
        put_stat(out, &stat);
        return Ok(());
    }

    let (_, node) = ctx.find(path)?;
    ctx.work_meter.count(ctx.tree.acl(node), ctx.ids)?;
    let visible = ctx
        .rules
        .providers
        .visible_acl(ctx.tree.acl(node), ctx.ids)
        .ok_or(ErrorCode::NO_AUTH)?;

    put(out, &*visible);
    let mut stat = ctx.tree.stat(node);
    if shows_kind {
        stat.ephemeral_owner = node.owner;
    }
    put_stat(out, &stat);
    Ok(())
}

/// Limits for a multiRead, which may read the same node many times. 0: no limit.
pub struct MultiReadLimits {
    pub ops_max: usize,
    /// Counts znode data and child names.
    pub bytes_max: usize,
}

impl Default for MultiReadLimits {
    fn default() -> Self {
        MultiReadLimits {
            ops_max: 1000,
            bytes_max: 64 << 20,
        }
    }
}

impl MultiReadLimits {
    fn allow_ops(&self, ops: usize) -> bool {
        self.ops_max == 0 || ops <= self.ops_max
    }

    /// Whether an extended multiRead may have this many operations. ClickHouse reads a block of
    /// 65,409 rows at once.
    pub(super) fn allow_extended_ops(&self, ops: usize) -> bool {
        const TIMES: usize = 100;
        self.allow_ops(ops.div_ceil(TIMES))
    }

    /// Whether an extended multiRead may return this many bytes. The limit grows with the tree's
    /// data size, so that a small tree cannot be amplified into a larger response.
    pub(super) fn allow_extended_bytes(&self, bytes: usize, tree_bytes: usize) -> bool {
        const TIMES: usize = 4;
        let more = tree_bytes.min(self.bytes_max.saturating_mul(TIMES - 1));
        bytes <= RESPONSE_BYTES_MAX && self.allow_bytes(bytes.saturating_sub(more))
    }

    fn allow_bytes(&self, bytes: usize) -> bool {
        bytes <= RESPONSE_BYTES_MAX && (self.bytes_max == 0 || bytes <= self.bytes_max)
    }
}

/// Returns the error for a multiRead that exceeds the setting `key`, and logs that key, since
/// ClickHouse shows its user only "Bad arguments". ZooKeeper has these limits only since 3.9.7, so
/// a previously working client may hit them.
#[cold]
pub(super) fn refuse_multi_read(ctx: &ReadContext<'_>, key: &str) -> ErrorCode {
    let session = ctx.session;
    tracing::warn!("refusing a multiRead of session {session}: limit exceeded. Raise {key}");
    ErrorCode::BAD_ARGUMENTS
}

/// Size of the length prefix of data and lists.
const COUNT_BYTES: usize = 4;

/// The reads in ZooKeeper's multiRead set no watch, whatever the request says.
const NO_WATCH: bool = false;

/// Executes a multiRead of getData and getChildren operations. A read that fails gets an error
/// result, and the later reads still run. A client that knows Keeper's extensions gets Keeper's
/// multiRead instead.
fn multi_read(ctx: &mut ReadContext<'_>, body: &[u8], out: &mut Vec<u8>) -> Result<(), ErrorCode> {
    if ctx.is_extended.load(Ordering::Relaxed) {
        return keeper::multi_read(ctx, body, out);
    }

    let requests = multi::decode_reads(body)?;
    let rules = ctx.rules;
    let limits = &rules.multi_read;
    if !limits.allow_ops(requests.len()) {
        return Err(refuse_multi_read(ctx, "multiRead.maxOps"));
    }

    let mut bytes = 0;
    for (op, path) in requests {
        let start = out.len();
        put(out, &MultiHeader::success(op));
        let value_at = out.len() + ctx.shared.bytes() + COUNT_BYTES;
        let outcome = match op {
            OpCode::GET_DATA => put_data(ctx, path.or_empty(), out).map(Some),
            _ => children(ctx, path.or_empty(), NO_WATCH, out).map(|_| None),
        };

        let outcome = outcome.map(|stat| {
            bytes += out.len() + ctx.shared.bytes() - value_at;
            if let Some(stat) = stat {
                put_stat(out, &stat);
            }
        });

        if let Err(err) = outcome {
            // `put_data` and `children` fail before they share a value.
            out.truncate(start);
            put(out, &MultiHeader::failure(err));
            put(out, &ErrorResponse { err });
        }

        if !limits.allow_bytes(bytes) {
            return Err(refuse_multi_read(ctx, "multiRead.maxResponseBytes"));
        }
    }

    put(out, &MultiHeader::END);
    Ok(())
}

fn who_am_i(ctx: &ReadContext<'_>, out: &mut Vec<u8>) {
    let client_info = ctx
        .ids
        .iter()
        .map(|id| ClientInfo {
            auth_scheme: Text::from(&*id.scheme),
            user: Text::from(ctx.rules.providers.user_name(id)),
        })
        .collect();
    put(out, &WhoAmIResponse { client_info });
}

//! Extended listings: filtered children, children with stats and data, and all descendants.

use std::collections::VecDeque;

use proto::ErrorCode;
use proto::client::{FilteredListRequest, ListRecursiveRequest, ListWithStatsAndDataRequest};

use super::super::read::{LISTED_CHILD_COST, RESPONSE_BYTES_MAX, children};
use super::super::read_context::ReadContext;
use super::super::{LIMIT_EXCEEDED, put, put_stat, required};
use super::nodes;
use crate::auth::perm;
use crate::tree::watch::Modes;
use crate::tree::{Kind, Node};

/// The largest response that a ClickHouse client accepts.
const LIST_BYTES_MAX: usize = 255 << 20;
const _: () = assert!(LIST_BYTES_MAX <= RESPONSE_BYTES_MAX);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Filter {
    All,
    Persistent,
    Ephemeral,
}

impl Filter {
    fn of(number: u8) -> Result<Filter, ErrorCode> {
        match number {
            0 => Ok(Filter::All),
            1 => Ok(Filter::Persistent),
            2 => Ok(Filter::Ephemeral),
            _ => Err(ErrorCode::BAD_ARGUMENTS),
        }
    }

    fn accepts(self, kind: Kind) -> bool {
        let is_ephemeral = matches!(kind, Kind::Ephemeral(_));
        match self {
            Filter::All => true,
            Filter::Persistent => !is_ephemeral,
            Filter::Ephemeral => is_ephemeral,
        }
    }
}

/// Whether a filtered list must visit every child and check its ACL, regardless of the response
/// size.
pub(crate) fn visits_every_child(body: &[u8]) -> bool {
    jute::from_slice::<FilteredListRequest<'_>>(body)
        .is_ok_and(|request| Filter::of(request.filter) != Ok(Filter::All))
}

/// Appends the response to a filteredList: the names of the children that pass the filter, and the
/// parent's stat.
pub(crate) fn filtered(
    ctx: &mut ReadContext<'_>,
    request: &FilteredListRequest<'_>,
    out: &mut Vec<u8>,
) -> Result<(), ErrorCode> {
    let path = required(&request.path)?;
    put_names(ctx, path, request.watch, Filter::of(request.filter)?, out)
}

/// Appends the child names and the parent's stat. Without a filter, the client needs no permission
/// on the children.
fn put_names(
    ctx: &mut ReadContext<'_>,
    path: &str,
    watch: bool,
    filter: Filter,
    out: &mut Vec<u8>,
) -> Result<(), ErrorCode> {
    if filter != Filter::All && nodes::children(ctx, path).is_none() {
        return put_matching_children(ctx, path, watch, filter, out).map(drop);
    }

    let began = out.len();
    let stat = children(ctx, path, watch, out)?;
    if filter == Filter::Ephemeral {
        // The virtual znodes under `/keeper` are persistent.
        out.truncate(began);
        put(out, &0i32);
    }
    put_stat(out, &stat);
    Ok(())
}

/// The paths of the children, if `path` is a virtual znode.
fn virtual_children(ctx: &ReadContext<'_>, path: &str) -> Option<Vec<String>> {
    let names = nodes::children(ctx, path)?.iter();
    Some(names.map(|name| format!("{path}/{name}")).collect())
}

/// Appends the response to a listWithStatsAndData: the children's names, the parent's stat, a list
/// of the children's stats, and a list of their data. A list that the client has not asked for is
/// empty.
pub(crate) fn with_stats_and_data(
    ctx: &mut ReadContext<'_>,
    request: &ListWithStatsAndDataRequest<'_>,
    out: &mut Vec<u8>,
) -> Result<(), ErrorCode> {
    let path = required(&request.path)?;
    let filter = Filter::of(request.filter)?;
    if !request.with_stats && !request.with_data {
        put_names(ctx, path, request.watch, filter, out)?;
        put(out, &(0i32, 0i32));
        return Ok(());
    }

    if let Some(paths) = virtual_children(ctx, path) {
        put_names(ctx, path, request.watch, filter, out)?;
        let asked = |is_asked| {
            paths
                .iter()
                .filter(move |_| is_asked && filter != Filter::Ephemeral)
        };
        let stats: Vec<_> = asked(request.with_stats)
            .filter_map(|path| nodes::stat(ctx, path))
            .collect();
        let data: Vec<_> = asked(request.with_data)
            .filter_map(|path| nodes::data(ctx, path))
            .collect();
        let data: Vec<_> = data
            .iter()
            .map(|data| jute::Buffer::from(&data[..]))
            .collect();
        put(out, &(stats, data));
        return Ok(());
    }

    let began = out.len();
    let nodes = put_matching_children(ctx, path, request.watch, filter, out)?;
    let count = |is_asked: bool| if is_asked { nodes.len() as i32 } else { 0 };

    put(out, &count(request.with_stats));
    if request.with_stats {
        nodes
            .iter()
            .for_each(|node| put_stat(out, &ctx.tree.stat(node)));
    }

    put(out, &count(request.with_data));
    for node in nodes.iter().filter(|_| request.with_data) {
        put(out, &jute::Buffer::from(node.data()));
        if out.len() - began > LIST_BYTES_MAX {
            return Err(LIMIT_EXCEEDED);
        }
    }
    Ok(())
}

/// Appends the names of the children that pass `filter` and the parent's stat, and returns those
/// children. The whole request fails if the client may not read one of the children.
fn put_matching_children<'t>(
    ctx: &mut ReadContext<'t>,
    path: &str,
    watch: bool,
    filter: Filter,
    out: &mut Vec<u8>,
) -> Result<Vec<&'t Node>, ErrorCode> {
    let tree = ctx.tree;
    let (id, parent) = ctx.find(path)?;
    ctx.allow(parent, perm::READ)?;
    // Charge for filtered-out children too, because a multiRead may repeat the request many times.
    ctx.work_meter.charge(parent.child_count() as usize)?;

    let began = out.len();
    let mut nodes = Vec::new();
    put(out, &0i32);
    for (_, node) in tree.children(id) {
        // Check filtered-out children too: their absence reveals whether they are ephemeral.
        ctx.allow(node, perm::READ)?;
        if !filter.accepts(tree.kind(node)) {
            continue;
        }
        put(out, node.name());
        nodes.push(node);
        if out.len() - began > LIST_BYTES_MAX {
            return Err(LIMIT_EXCEEDED);
        }
    }
    out[began..began + 4].copy_from_slice(&(nodes.len() as i32).to_be_bytes());

    if watch {
        ctx.watch(path, Modes::CHILD)?;
    }
    put_stat(out, &tree.stat(parent));
    Ok(nodes)
}

/// Lists all descendants breadth-first. A znode that the client may not read is omitted along with
/// its subtree.
pub(crate) fn recursive(
    ctx: &ReadContext<'_>,
    request: &ListRecursiveRequest<'_>,
    out: &mut Vec<u8>,
) -> Result<(), ErrorCode> {
    let path = required(&request.path)?;
    let limit = request.limit as u32;
    if let Some(mut paths) = virtual_children(ctx, path) {
        paths.truncate(limit as usize);
        put(out, &paths);
        return Ok(());
    }

    let (top, node) = ctx.find(path)?;
    ctx.allow(node, perm::READ)?;

    let began = out.len();
    let mut count = 0u32;
    let mut looked_at = 0;
    put(out, &0i32);

    let mut parents = VecDeque::from([top]);
    while let Some(parent) = parents.pop_front() {
        for (id, node) in ctx.tree.children(parent) {
            if count >= limit {
                parents.clear();
                break;
            }

            looked_at += 1;
            match ctx.allow(node, perm::READ) {
                Err(ErrorCode::NO_AUTH) => continue,
                may => may?,
            }

            put(out, &ctx.tree.path_of(id));
            count += 1;
            if out.len() - began > LIST_BYTES_MAX {
                return Err(LIMIT_EXCEEDED);
            }
            if node.child_count() > 0 {
                parents.push_back(id);
            }
        }
    }

    out[began..began + 4].copy_from_slice(&count.to_be_bytes());
    // A multiRead may repeat the request many times.
    ctx.work_meter.charge(looked_at * LISTED_CHILD_COST)
}

//! Virtual znodes that advertise the server's extensions. They are not in the tree, so `ls /` and
//! the digest match Java's. A real `/keeper` znode hides them.

use std::sync::atomic::Ordering;

use proto::Stat;

use super::super::Rules;
use super::super::read_context::ReadContext;
use super::super::write_context::WriteContext;

const TOP: &str = "/keeper";
const NAMES: [&str; 2] = ["api_version", "feature_flags"];

/// One extension. If the flag is set, clients rely on the whole feature.
///
/// Two of Keeper's flags are absent for that reason:
/// - 4, recursive removal. The request is served, but only for a subtree that fits into one
///   transaction. ClickHouse would leave a larger subtree behind, and without the flag deletes
///   znode by znode.
/// - 14, the size limit of requests. Clients apply one limit to all requests, and here a multiRead
///   may be larger than a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flag {
    FilteredList = 0,
    /// A multiRead that accepts all reads.
    MultiRead = 1,
    CheckNotExists = 2,
    CreateIfNotExists = 3,
    /// Watches for the reads in a multiRead.
    MultiWatches = 5,
    CheckStat = 6,
    PersistentWatches = 7,
    /// create2.
    CreateWithStats = 8,
    TryRemove = 9,
    ListWithStatsAndData = 10,
    ListRecursive = 11,
    CreateTtl = 12,
    CreateContainer = 13,
}

/// The flags that depend on no other setting.
const FLAGS: [Flag; 12] = [
    Flag::FilteredList,
    Flag::MultiRead,
    Flag::CheckNotExists,
    Flag::CreateIfNotExists,
    Flag::MultiWatches,
    Flag::CheckStat,
    Flag::PersistentWatches,
    Flag::CreateWithStats,
    Flag::TryRemove,
    Flag::ListWithStatsAndData,
    Flag::ListRecursive,
    Flag::CreateContainer,
];

impl Flag {
    pub const PATH: &str = "/keeper/feature_flags";

    /// The first flag is the highest bit of the first byte.
    fn bit(self) -> (usize, u8) {
        let number = self as usize;
        (number / 8, 0x80 >> (number % 8))
    }

    pub fn is_in(self, flags: &[u8]) -> bool {
        let (at, bit) = self.bit();
        flags.get(at).is_some_and(|byte| byte & bit != 0)
    }
}

/// For clients that do not know feature flags. This version implies the first three flags.
const API_VERSION: &[u8] = b"3";

/// Whether a check or removal of `path` targets a virtual znode or a path below one.
pub(crate) fn is_reserved(ctx: &mut WriteContext<'_>, path: &str) -> bool {
    let is_inside = path
        .strip_prefix(TOP)
        .is_some_and(|rest| rest.is_empty() || rest.starts_with('/'));
    is_inside && ctx.rules.extensions.are_advertised() && ctx.node(TOP).is_err()
}

/// The data of a virtual znode. Reading the feature flags marks the client as aware of the
/// extensions.
pub(crate) fn data(ctx: &ReadContext<'_>, path: &str) -> Option<Vec<u8>> {
    let data = content(ctx, path)?;
    if path == Flag::PATH {
        ctx.is_extended.store(true, Ordering::Relaxed);
    }
    Some(data)
}

/// The data of the virtual znode at `path`. `None` if there is no such znode, if the extensions are
/// not advertised, or if a real `/keeper` exists.
fn content(ctx: &ReadContext<'_>, path: &str) -> Option<Vec<u8>> {
    let name = path.strip_prefix(TOP)?;
    if !ctx.rules.extensions.are_advertised() || ctx.tree.find(TOP).is_some() {
        return None;
    }
    match name {
        "" => Some(Vec::new()),
        "/api_version" => Some(API_VERSION.to_vec()),
        "/feature_flags" => Some(feature_flags(ctx.rules)),
        _ => None,
    }
}

pub(crate) fn stat(ctx: &ReadContext<'_>, path: &str) -> Option<Stat> {
    let data_length = content(ctx, path)?.len() as i32;
    let num_children = children(ctx, path)?.len() as i32;
    Some(Stat {
        data_length,
        num_children,
        ..Stat::default()
    })
}

/// The response to `exists`, which hides `/keeper` itself. A client creates a znode only if it does
/// not exist, and `/keeper` must really be created before it can have children.
pub(crate) fn exists(ctx: &ReadContext<'_>, path: &str) -> Option<Stat> {
    if path == TOP {
        return None;
    }
    stat(ctx, path)
}

pub(crate) fn children(ctx: &ReadContext<'_>, path: &str) -> Option<&'static [&'static str]> {
    content(ctx, path)?;
    Some(if path == TOP { &NAMES } else { &[] })
}

fn feature_flags(rules: &Rules) -> Vec<u8> {
    let mut bytes = vec![0; 2];
    let ttl = rules.all_have_ttl().then_some(Flag::CreateTtl);
    for flag in FLAGS.into_iter().chain(ttl) {
        let (at, bit) = flag.bit();
        bytes[at] |= bit;
    }
    bytes
}

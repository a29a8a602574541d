//! The order in which Java lists a znode's children: that of the `HashSet` in `DataNode`.
//!
//! Nothing promises an order, but programs and their tests come to rely on one.

use super::Node;

/// Longer lists stay unsorted, because hashing and sorting would add noticeably to the first
/// listing after each change.
pub(super) const CHILDREN_MAX: u32 = 24;
const BUCKETS_MIN: usize = 8;

/// Sorts children as Java's hash table lists them: by bucket, and within a bucket by age. The order
/// can still differ, because Java's table is larger if the znode once had more children.
pub(super) fn sorted(mut children: Vec<&Node>) -> Vec<&Node> {
    // The table doubles when it is more than three quarters full.
    let buckets = (children.len() * 4)
        .div_ceil(3)
        .next_power_of_two()
        .max(BUCKETS_MIN);

    children.sort_by_cached_key(|node| {
        (
            hash(node.name()) % buckets,
            node.stat_fields().czxid,
            node.name(),
        )
    });
    children
}

/// `String.hashCode`, as `HashMap` spreads it.
fn hash(name: &str) -> usize {
    let step = |hash: u32, unit: u16| hash.wrapping_mul(31).wrapping_add(unit.into());
    let hash = name.encode_utf16().fold(0, step);
    (hash ^ hash >> 16) as usize
}

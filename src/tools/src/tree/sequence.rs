//! Advances a parent's sequence counter beyond its loaded children. Otherwise new sequential names would sort before
//! the loaded ones, and a create that hits a loaded name would fail for ever.
//!
//! The counter is the number of children ever created, and no request sets the counter. So a child is created and
//! deleted once for each missing number, within multis, so that no client can read that child.

use client::pipelined::{ANY_VERSION, Write};
use client::{Client, CreateKind, acl, path};
use proto::ErrorCode;

use super::plan::LOAD_USER;
use crate::progress::Progress;

const DIGITS: usize = 10;
/// A server may create children after a dump has read the parent's stat.
const CREATED_MEANWHILE_MAX: i64 = 10_000;
/// Without the parent's stat, a leading zero tells a sequence number from a timestamp.
const WITH_LEADING_ZERO_MAX: i64 = 999_999_999;
/// The size of a create and a delete in a multi, without their paths.
const PAIR_BYTES: usize = 64;

/// The number of the next sequential child. A stat's cversion counts creations and deletions.
pub(super) fn counter(cversion: i32, children: i32) -> i64 {
    i64::from(cversion.wrapping_add(children) as u32 / 2)
}

/// The number at the end of a child's name, if the parent's counter can have produced that number.
pub(super) fn number(name: &str, dumped_counter: Option<i64>) -> Option<i64> {
    let digits = name.get(name.len().checked_sub(DIGITS)?..)?;
    let number = digits.parse().ok()?;
    let max = dumped_counter.map_or(WITH_LEADING_ZERO_MAX, |next| next + CREATED_MEANWHILE_MAX);
    (number <= max && digits.bytes().all(|byte| byte.is_ascii_digit())).then_some(number)
}

/// How many numbers the parent's counter must skip to exceed `highest`.
pub(super) fn gap(client: &Client, parent: &str, highest: i64) -> Result<usize, ErrorCode> {
    let (_, stat) = client.begin_get_acl(parent).wait()?;
    let next = counter(stat.cversion, stat.num_children);
    Ok(usize::try_from(highest + 1 - next).unwrap_or(0))
}

/// Skips `gap` numbers. Halves `batch_bytes` when a multi fails, in case the server's `jute.maxbuffer` is small.
pub(super) fn skip(
    client: &Client,
    parent: &str,
    mut gap: usize,
    batch_bytes: &mut usize,
) -> Result<(), ErrorCode> {
    let progress = Progress::new("advancing a sequence counter", gap as u64);
    let path = &path::child(parent, LOAD_USER);
    let pair_bytes = PAIR_BYTES + 2 * path.len();
    let pair = |_| {
        let create = Write::create(client, path, None, &acl::open(), CreateKind::default());
        [create, Write::delete(client, path, ANY_VERSION)]
    };
    while gap > 0 {
        let pairs = (*batch_bytes / pair_bytes).clamp(1, gap);
        match client.write_all((0..pairs).flat_map(pair).collect()) {
            Ok(()) => {
                gap -= pairs;
                progress.add(pairs as u64);
            }
            Err(error) if error.index.is_none() && pairs > 1 => {
                *batch_bytes = pairs * pair_bytes / 2;
                super::sync(client).map_err(|_| error.code)?;
            }
            Err(error) => return Err(error.code),
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_numbers_of_the_counter_count() {
        assert_eq!(number("n0000000007", Some(8)), Some(7));
        assert_eq!(number("n0000000007", None), Some(7));
        assert_eq!(
            number("n1795235426", Some(1_795_235_427)),
            Some(1_795_235_426)
        );
        assert_eq!(number("at-1795235426", None), None);
        assert_eq!(number("phone-0795235426", Some(8)), None);
        assert_eq!(number("n-000000007", Some(8)), None);
    }

    #[test]
    fn counter_outlasts_the_overflow_of_the_cversion() {
        assert_eq!(counter(7, 3), 5);
        assert_eq!(counter(-3, 1), i64::from(i32::MAX));
    }
}

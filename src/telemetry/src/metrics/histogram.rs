//! Summaries with percentiles.
//!
//! Java keeps a random sample of 4096 values. This server counts every value in a histogram, which
//! is exact below 128 and has a relative error of at most 1/64 above. That is cheaper and gives
//! more stable results.

use std::sync::OnceLock;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use super::cells::{RESET_PASSES, Summary, Totals};
use super::slot::{Cells, Slot};
use super::{MetricSink, Value};

/// Each value below 2^`EXACT_BITS` has its own bucket. Above that, each power of two gets half as
/// many buckets.
const EXACT_BITS: u32 = 7;
const EXACT: usize = 1 << EXACT_BITS;
const PER_POWER: usize = EXACT / 2;
/// Values of 2^`BITS_MAX` (a year in milliseconds) and above share the last bucket.
const BITS_MAX: u32 = 35;
const BUCKETS: usize = EXACT + (BITS_MAX - EXACT_BITS) as usize * PER_POWER;

/// A summary with percentiles.
#[derive(Default)]
pub struct DetailedSummary {
    pub(super) summary: Summary,
    buckets: Cells<Buckets>,
}

/// One thread's buckets, in rows that are allocated at their first use. All rows would take 15 KiB
/// for each summary and thread, but the values of a summary lie within a few powers of two.
#[derive(Default)]
struct Buckets([OnceLock<Box<Row>>; BUCKETS / PER_POWER]);

type Row = [AtomicU64; PER_POWER];

impl Buckets {
    fn get(&self, bucket: usize) -> &AtomicU64 {
        let new_row = || Box::new([const { AtomicU64::new(0) }; PER_POWER]);
        &self.0[bucket / PER_POWER].get_or_init(new_row)[bucket % PER_POWER]
    }

    /// The allocated rows, each with the number of its first bucket.
    fn rows(&self) -> impl Iterator<Item = (usize, &Row)> {
        let rows = self.0.iter().enumerate();
        rows.filter_map(|(index, row)| Some((index * PER_POWER, &**row.get()?)))
    }
}

impl DetailedSummary {
    pub fn record(&self, value: i64) {
        self.record_many(value, 1);
    }

    /// Records `value` `count` times.
    pub fn record_many(&self, value: i64, count: u64) {
        self.summary
            .record_many(value.wrapping_mul(count as i64), value, value, count);
        let slot = Slot::of_this_thread();
        slot.add(self.buckets.of(slot).get(bucket(value)), count);
    }

    pub fn totals(&self) -> Totals {
        self.summary.totals()
    }

    /// The count of each bucket.
    pub(super) fn counts(&self) -> Vec<u64> {
        let mut counts = vec![0u64; BUCKETS];
        for (first, row) in self.buckets.iter().flat_map(Buckets::rows) {
            for (count, cell) in counts[first..].iter_mut().zip(row) {
                *count += cell.load(Relaxed);
            }
        }
        counts
    }

    /// For each fraction, the smallest value that is at least as large as that fraction of the
    /// recorded values; 0 if nothing was recorded.
    pub fn percentiles<const N: usize>(&self, fractions: [f64; N]) -> [i64; N] {
        Recent::default().percentiles(self, fractions)
    }

    /// Cumulative counts: for each limit, the number of values at or below it. The limits must be
    /// ascending.
    pub(super) fn at_most<const N: usize>(&self, limits: [i64; N]) -> [u64; N] {
        let counts = self.counts();
        limits.map(|limit| counts[..=bucket(limit)].iter().sum())
    }

    pub fn reset(&self) {
        self.summary.reset();
        for (_, row) in self.buckets.iter().flat_map(Buckets::rows) {
            for cell in (0..RESET_PASSES).flat_map(|_| row) {
                cell.store(0, Relaxed);
            }
        }
    }

    pub(super) fn dump(&self, name: &str, sink: &mut MetricSink<'_>) {
        self.summary.dump(name, sink);
        let names = ["p50", "p95", "p99", "p999"];
        let values = self.percentiles([0.5, 0.95, 0.99, 0.999]);
        for (percentile, value) in names.into_iter().zip(values) {
            sink(&format!("{percentile}_{name}"), Value::Int(value));
        }
    }
}

/// Percentiles of the values that were recorded between two calls.
#[derive(Default)]
pub struct Recent {
    before: Vec<u64>,
}

impl Recent {
    /// Percentiles of the values since the last call; 0 if there are none.
    pub fn percentiles<const N: usize>(
        &mut self,
        summary: &DetailedSummary,
        fractions: [f64; N],
    ) -> [i64; N] {
        let now = summary.counts();
        let new = counts_since(&self.before, &now);
        self.before = now;
        let max = summary.totals().max;
        fractions.map(|fraction| percentile(&new, max, fraction).unwrap_or(0))
    }
}

/// What each bucket has gained. `before` may be empty, and counts can decrease after a reset.
pub(super) fn counts_since(before: &[u64], now: &[u64]) -> Vec<u64> {
    let before = before.iter().chain(std::iter::repeat(&0));
    let gain = |(now, before): (&u64, &u64)| now.checked_sub(*before).unwrap_or(*now);
    now.iter().zip(before).map(gain).collect()
}

/// The value at this fraction of the bucket `counts`: the midpoint of its bucket, but at most
/// `max`. `None` if there are no values.
pub(super) fn percentile(counts: &[u64], max: i64, fraction: f64) -> Option<i64> {
    let all: u64 = counts.iter().sum();
    let wanted = (fraction * all as f64).ceil() as u64;

    let mut seen = 0;
    for (at, count) in counts.iter().enumerate() {
        seen += count;
        if seen > 0 && seen >= wanted {
            // A bucket's midpoint may exceed the largest recorded value.
            return Some(middle(at).min(max));
        }
    }
    None
}

/// The index of the bucket that counts `value`. A negative value counts as 0.
fn bucket(value: i64) -> usize {
    let value = u64::try_from(value).unwrap_or(0);
    if value < EXACT as u64 {
        return value as usize;
    }
    let power = value.ilog2();
    if power >= BITS_MAX {
        return BUCKETS - 1;
    }

    let within = (value >> (power + 1 - EXACT_BITS)) as usize - PER_POWER;
    EXACT + (power - EXACT_BITS) as usize * PER_POWER + within
}

/// The midpoint of the values in a bucket.
fn middle(bucket: usize) -> i64 {
    if bucket < EXACT {
        return bucket as i64;
    }
    let above = bucket - EXACT;
    let shift = (above / PER_POWER) as u32 + 1;
    let least = ((above % PER_POWER + PER_POWER) as i64) << shift;
    least + (1 << (shift - 1))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn percentiles_of_known_values() {
        let summary = DetailedSummary::default();
        assert_eq!(summary.percentiles([0.5, 0.999]), [0, 0]);
        for value in 1..=100 {
            summary.record(value);
        }
        assert_eq!(
            summary.percentiles([0.5, 0.95, 0.99, 0.999]),
            [50, 95, 99, 100]
        );
        summary.record_many(7, 10_000);
        assert_eq!(summary.percentiles([0.5, 0.99]), [7, 7]);
        assert_eq!(summary.totals().count, 10_100);
        assert_eq!(summary.totals().sum, 5_050 + 70_000);
    }

    #[test]
    fn recent_percentiles_cover_values_since_last_call() {
        let summary = DetailedSummary::default();
        let mut recent = Recent::default();
        let mut look = |summary: &DetailedSummary| recent.percentiles(summary, [0.5, 1.0]);
        assert_eq!(look(&summary), [0, 0]);
        summary.record_many(5, 100);
        assert_eq!(look(&summary), [5, 5]);
        summary.record(7);
        summary.record(90);
        assert_eq!(look(&summary), [7, 90]);
        assert_eq!(look(&summary), [0, 0]);
        summary.reset();
        summary.record(3);
        assert_eq!(look(&summary), [3, 3]);
    }

    #[test]
    fn extreme_values_map_to_a_valid_bucket() {
        for value in [i64::MIN, -1, 0, 1, 1 << 35, i64::MAX] {
            assert!(bucket(value) < BUCKETS);
        }
        assert_eq!(bucket((1 << 35) - 1), BUCKETS - 1);
    }

    #[test]
    fn only_used_rows_are_allocated() {
        let summary = DetailedSummary::default();
        for value in [0, 3, 1_000, 1_020] {
            summary.record(value);
        }
        assert_eq!(summary.buckets.iter().flat_map(Buckets::rows).count(), 2);
    }

    proptest! {
        #[test]
        fn each_value_is_counted_in_its_bucket(values: Vec<(i64, u8)>) {
            let summary = DetailedSummary::default();
            let mut expected = vec![0; BUCKETS];
            for value in values.into_iter().map(|(bits, shift)| bits >> (shift % 64)) {
                summary.record(value);
                expected[bucket(value)] += 1;
            }
            prop_assert_eq!(summary.counts(), expected);
        }

        #[test]
        fn bucket_error_is_bounded(value in 0i64..1 << 35) {
            let found = middle(bucket(value));
            prop_assert!((found - value).abs() <= value / 64, "{} {}", value, found);
        }
    }
}

//! Keeps a stage's mean latency in the last few seconds in which the stage had work.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use base::locks::Mutex;

use super::DetailedSummary;

/// How many intervals are kept. One stall ends in one interval, or in two, so this many slow
/// intervals in a row indicate a lasting condition.
pub const INTERVALS: usize = 3;
const AGE_MAX: Duration = Duration::from_secs(30);

#[derive(Default)]
pub struct RecentLatency(Mutex<Intervals>);

#[derive(Default)]
struct Intervals {
    /// The stage's totals when the current interval began.
    sum_us: i64,
    count: u64,
    /// When each interval ended, and its mean in microseconds. The newest first.
    means: VecDeque<(Instant, u64)>,
}

impl RecentLatency {
    /// Stores the stage's mean latency since the last call, if the stage had work, and drops means
    /// that are too old. Call about once a second.
    pub fn end_interval(&self, stage: &DetailedSummary, now: Instant) {
        let totals = stage.totals();
        let mut intervals = self.0.lock();
        let sum_us = totals.sum.wrapping_sub(intervals.sum_us).max(0) as u64;
        if let Some(mean) = sum_us.checked_div(totals.count.saturating_sub(intervals.count)) {
            intervals.means.truncate(INTERVALS - 1);
            intervals.means.push_front((now, mean));
        }

        intervals.means.retain(|(ended, _)| now - *ended < AGE_MAX);
        intervals.sum_us = totals.sum;
        intervals.count = totals.count;
    }

    /// The means of at most [`INTERVALS`] intervals, the newest first.
    pub fn means_us(&self) -> Vec<u64> {
        self.0.lock().means.iter().map(|(_, mean)| *mean).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn idle_intervals_do_not_count_and_old_ones_are_forgotten() {
        let stage = DetailedSummary::default();
        let recent = RecentLatency::default();
        let start = Instant::now();
        for (second, values) in (0..).zip([&[1][..], &[10, 30], &[], &[5], &[7]]) {
            values.iter().for_each(|value| stage.record(*value));
            recent.end_interval(&stage, start + Duration::from_secs(second));
        }
        assert_eq!(recent.means_us(), [7, 5, 20]);
        recent.end_interval(&stage, start + AGE_MAX + Duration::from_secs(3));
        assert_eq!(recent.means_us(), [7]);
    }
}

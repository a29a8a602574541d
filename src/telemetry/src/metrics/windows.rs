//! Quantiles over the last few minutes, computed by subtracting earlier bucket counts from the
//! current ones.
//!
//! The metrics hold no window state: each reader keeps its own earlier counts. Corresponds to the
//! age buckets of summaries in the Prometheus Java client.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use super::DetailedSummary;
use super::histogram::{counts_since, percentile};
use crate::prometheus::{Exposition, Kind};

/// Quantiles cover between one and two such windows.
const WINDOW: Duration = Duration::from_mins(5);

/// Bucket counts saved from earlier scrapes.
pub struct Windows {
    older: HashMap<(&'static str, Box<str>), Vec<u64>>,
    newer: HashMap<(&'static str, Box<str>), Vec<u64>>,
    /// When the counts in `newer` were read.
    since: Instant,
    /// Whether the current scrape saves its counts.
    saves_counts: bool,
}

impl Windows {
    pub fn new(now: Instant) -> Windows {
        Windows {
            older: HashMap::new(),
            newer: HashMap::new(),
            since: now,
            saves_counts: false,
        }
    }

    /// Begins a scrape, and rotates the windows if due.
    pub fn begin(&mut self, now: Instant) {
        self.saves_counts = now.saturating_duration_since(self.since) >= WINDOW;
        if self.saves_counts {
            self.older = std::mem::take(&mut self.newer);
            self.since = now;
        }
    }

    pub(super) fn expose(
        &mut self,
        name: &'static str,
        summary: &DetailedSummary,
        quantiles: &[(&str, f64)],
        out: &mut Exposition,
    ) {
        out.family(name, Kind::Summary);
        self.expose_one((name, None), summary, quantiles, out);
    }

    /// Writes the samples of one summary, with a label if the summary belongs to a key of a set.
    /// The quantiles cover the values since the older saved counts, while the count and the sum
    /// cover all values.
    pub(super) fn expose_one(
        &mut self,
        (name, key): (&'static str, Option<&str>),
        summary: &DetailedSummary,
        quantiles: &[(&str, f64)],
        out: &mut Exposition,
    ) {
        let totals = summary.totals();
        let remembered = (name, key.unwrap_or_default().into());
        let mut recent = Vec::new();
        if totals.count > 0 {
            let counts = summary.counts();
            let older = self.older.get(&remembered).map(Vec::as_slice);
            recent = counts_since(older.unwrap_or_default(), &counts);
            if self.saves_counts {
                self.newer.insert(remembered, counts);
            }
        }

        let label = key.map(|key| ("key", key));
        for (quantile, fraction) in quantiles {
            let value = percentile(&recent, totals.max, *fraction);
            let value = value.map_or(f64::NAN, |value| value as f64);
            let labels: Vec<_> = label.into_iter().chain([("quantile", *quantile)]).collect();
            out.sample(name, &labels, value);
        }

        let labels = label.as_slice();
        out.sample(&format!("{name}_count"), labels, totals.count as f64);
        out.sample(&format!("{name}_sum"), labels, totals.sum as f64);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn median(windows: &mut Windows, now: Instant, summary: &DetailedSummary) -> String {
        let mut out = Exposition::new(vec!["m".to_owned()], false);
        windows.begin(now);
        windows.expose("m", summary, &[("0.5", 0.5)], &mut out);
        let text = out.text();
        text.lines().last().unwrap_or_default().to_owned()
    }

    #[test]
    fn old_values_leave_the_window() {
        let begin = Instant::now();
        let at = |windows: u32| begin + WINDOW * windows;
        let summary = DetailedSummary::default();
        let mut windows = Windows::new(begin);
        assert_eq!(
            median(&mut windows, at(0), &summary),
            "m{quantile=\"0.5\",} NaN"
        );
        summary.record_many(5, 10);
        assert_eq!(
            median(&mut windows, at(0), &summary),
            "m{quantile=\"0.5\",} 5.0"
        );
        assert_eq!(
            median(&mut windows, at(1), &summary),
            "m{quantile=\"0.5\",} 5.0"
        );
        summary.record(100);
        assert_eq!(
            median(&mut windows, at(2), &summary),
            "m{quantile=\"0.5\",} 100.0"
        );
        assert_eq!(
            median(&mut windows, at(3), &summary),
            "m{quantile=\"0.5\",} NaN"
        );
        summary.reset();
        summary.record(7);
        assert_eq!(
            median(&mut windows, at(3), &summary),
            "m{quantile=\"0.5\",} 7.0"
        );
    }
}

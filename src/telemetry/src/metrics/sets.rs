//! Keyed counters and summaries. A key is a server id or the name of a top-level znode, which
//! clients control.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use super::cells::Summary;
use super::histogram::DetailedSummary;
use super::keyed::Keyed;
use super::windows::Windows;
use super::{MetricSink, Value};
use crate::prometheus::{DETAILED_QUANTILES, Exposition, Kind};

/// Clients can create keys, so the number of keys is capped. Further keys are not recorded.
const KEYS_MAX: usize = 1000;
/// Larger than any real ensemble. The cap is needed because anyone who can reach the quorum port
/// can claim any id.
const LEARNERS_MAX: usize = 255;

impl<T: Default> Keyed<Arc<T>> {
    /// Returns one learner's value. The caller keeps the handle and records without further
    /// lookups.
    pub fn of(&self, key: &str) -> Arc<T> {
        let value = self.get_or_insert(key.as_bytes(), LEARNERS_MAX);
        value.cloned().unwrap_or_default()
    }
}

pub type CounterSet = Keyed<AtomicU64>;

impl CounterSet {
    pub fn increment(&self, key: &str) {
        if let Some(counter) = self.get_or_insert(key.as_bytes(), KEYS_MAX) {
            counter.fetch_add(1, Relaxed);
        }
    }

    pub(super) fn reset(&self) {
        for (_, counter) in self.iter() {
            counter.store(0, Relaxed);
        }
    }

    pub(super) fn dump(&self, name: &str, sink: &mut MetricSink<'_>) {
        for (key, counter) in self.iter() {
            sink(
                &format!("{key}_{name}"),
                Value::Int(counter.load(Relaxed) as i64),
            );
        }
    }

    pub(super) fn expose(&self, name: &str, out: &mut Exposition) {
        for name in out.counter_names(name) {
            out.family(&name, Kind::Counter);
            for (key, counter) in self.iter() {
                out.sample(&name, &[("key", key)], counter.load(Relaxed) as f64);
            }
        }
    }
}

pub type SummarySet = Keyed<Arc<Summary>>;

/// The name of a path's top-level znode. Empty for the root.
pub fn namespace(path: &str) -> &str {
    path.split('/').nth(1).unwrap_or_default()
}

impl SummarySet {
    /// Records the length of the path plus `bytes`, under the path's namespace.
    #[inline]
    pub fn record(&self, path: &[u8], bytes: usize) {
        let key = path.split(|byte| *byte == b'/').nth(1).unwrap_or_default();
        if !key.is_empty()
            && let Some(summary) = self.get_or_insert(key, KEYS_MAX)
        {
            summary.record((path.len() + bytes) as i64);
        }
    }

    pub(super) fn reset(&self) {
        for (_, summary) in self.iter() {
            summary.reset();
        }
    }

    pub(super) fn dump(&self, name: &str, sink: &mut MetricSink<'_>) {
        for (key, summary) in self.iter() {
            summary.dump(&format!("{key}_{name}"), sink);
        }
    }

    /// Writes each key's summary in Prometheus format. If the set is empty, writes zeros under the
    /// key `always`, because a missing series breaks dashboards.
    pub(super) fn expose(&self, name: &str, always: Option<&str>, out: &mut Exposition) {
        out.family(name, Kind::Summary);
        let nothing = Arc::<Summary>::default();
        let first = always.filter(|_| self.iter().next().is_none());
        let first = first.map(|key| (key, &nothing));

        for (key, summary) in first.into_iter().chain(self.iter()) {
            let totals = summary.totals();
            let key = ("key", key);
            // Sets have no percentiles. Java also reports NaN when few values were recorded
            // recently.
            out.sample(name, &[key, ("quantile", "0.5")], f64::NAN);
            out.sample(&format!("{name}_count"), &[key], totals.count as f64);
            out.sample(&format!("{name}_sum"), &[key], totals.sum as f64);
        }
    }
}

pub type DetailedSummarySet = Keyed<Arc<DetailedSummary>>;

impl DetailedSummarySet {
    pub(super) fn reset(&self) {
        for (_, summary) in self.iter() {
            summary.reset();
        }
    }

    /// Passes each key's summary to `sink`. As in Java, a key appears only after its first recorded
    /// value.
    pub(super) fn dump(&self, name: &str, sink: &mut MetricSink<'_>) {
        let recorded = self.iter().filter(|(_, s)| s.totals().count > 0);
        for (key, summary) in recorded {
            summary.dump(&format!("{key}_{name}"), sink);
        }
    }

    pub(super) fn expose(&self, name: &'static str, windows: &mut Windows, out: &mut Exposition) {
        out.family(name, Kind::Summary);
        for (key, summary) in self.iter() {
            windows.expose_one((name, Some(key)), summary, &DETAILED_QUANTILES, out);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_without_values_are_omitted_from_mntr() {
        let set = DetailedSummarySet::default();
        let slow = set.of("1");
        let _silent = set.of("2");
        slow.record(7);
        let mut names = Vec::new();
        set.dump("ack_latency", &mut |name, _| names.push(name.to_owned()));
        assert!(names.contains(&"cnt_1_ack_latency".to_owned()), "{names:?}");
        assert!(!names.iter().any(|name| name.contains('2')), "{names:?}");
    }

    #[test]
    fn number_of_keys_is_capped() {
        let set = CounterSet::default();
        for round in 0..2 {
            for key in 0..2 * KEYS_MAX {
                set.increment(&format!("key{key}-{}", key % 2 * round));
            }
        }
        let mut keys = 0;
        set.dump("m", &mut |_, _| keys += 1);
        assert_eq!(keys, KEYS_MAX);
        set.increment("key0-0");
        let mut first = None;
        set.dump("m", &mut |name, value| {
            if name == "key0-0_m" {
                first = Some(value);
            }
        });
        assert_eq!(first, Some(Value::Int(3)));
    }

    #[test]
    fn learner_series_are_exposed_before_the_first_value() {
        let sizes = SummarySet::default();
        let times = DetailedSummarySet::default();
        let mut windows = Windows::new(std::time::Instant::now());
        let mut text = |sizes: &SummarySet, times: &DetailedSummarySet| {
            let mut out = Exposition::new(Vec::new(), false);
            sizes.expose("size", None, &mut out);
            times.expose("time", &mut windows, &mut out);
            out.text()
        };
        assert!(!text(&sizes, &times).contains("key"));
        let size = sizes.of("2");
        let time = times.of("2");
        let found = text(&sizes, &times);
        for line in ["size_sum{key=\"2\",} 0.0", "time_count{key=\"2\",} 0.0"] {
            assert!(found.contains(line), "{line} in\n{found}");
        }
        size.record(5);
        time.record(7);
        let found = text(&sizes, &times);
        for line in [
            "size_sum{key=\"2\",} 5.0",
            "time{key=\"2\",quantile=\"0.5\",} 7.0",
            "time_sum{key=\"2\",} 7.0",
        ] {
            assert!(found.contains(line), "{line} in\n{found}");
        }
        let mut dumped = Vec::new();
        times.dump("time", &mut |name, _| dumped.push(name.to_owned()));
        for name in ["avg_2_time", "p99_2_time"] {
            assert!(dumped.iter().any(|one| one == name), "{name}: {dumped:?}");
        }
    }
}

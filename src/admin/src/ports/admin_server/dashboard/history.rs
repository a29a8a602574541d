//! Keeps the metrics of the last ten minutes, so that the charts are full as soon as the page
//! opens. Sampling is always on: reading a few counters and three histograms takes under a
//! millisecond every few seconds. All samples together take under 100 KiB.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use base::locks::Mutex;
use base::time::WallTime;
use serde_json::{Value, json};
use telemetry::metrics::Recent;

use crate::status::Status;

const EVERY: Duration = Duration::from_secs(3);
/// Ten minutes of history. The oldest sample is evicted.
const SAMPLES_MAX: usize = 200;
/// The columns of a sample. Latencies are in microseconds: median, 99th percentile and maximum.
const COLUMNS: [&str; 14] = [
    "unix_ms",
    "requests_per_s",
    "txns_per_s",
    "outstanding",
    "connections",
    "read_p50",
    "read_p99",
    "read_max",
    "write_p50",
    "write_p99",
    "write_max",
    "sync_p50",
    "sync_p99",
    "sync_max",
];

#[derive(Default)]
pub(super) struct History(Mutex<Ring>);

#[derive(Default)]
struct Ring {
    samples: VecDeque<Vec<i64>>,
    /// Samples taken since startup.
    taken: usize,
}

impl History {
    /// Takes samples until the server stops.
    pub(crate) async fn record(&self, status: &Status) {
        let stats = &status.context.stats;
        let stages = [&stats.stages.read, &stats.stages.write, &stats.stages.sync];
        let mut stages = stages.map(|stage| (stage, Recent::default()));
        let counters = || {
            let received = stats.received.get();
            (Instant::now(), received, stats.metrics.commit_count.get())
        };

        let mut before = counters();
        loop {
            tokio::time::sleep(EVERY).await;

            let now = counters();
            let ms = now.0.duration_since(before.0).as_millis().max(1) as u64;
            // Saturate, because counters can be reset.
            let per_s = |now: u64, before: u64| (now.saturating_sub(before) * 1000 / ms) as i64;
            let requests = per_s(now.1, before.1);
            let txns = per_s(now.2, before.2);
            status.recent_requests.record_counts(&status.connections);
            before = now;

            let outstanding = status.connections.limits.admission.requests() as i64;
            let connections = status.connections.count() as i64;
            let mut sample = vec![
                WallTime::now().as_millis(),
                requests,
                txns,
                outstanding,
                connections,
            ];
            for (stage, recent) in &mut stages {
                sample.extend(recent.percentiles(stage, [0.5, 0.99, 1.0]));
            }

            self.0.lock().push(sample);
        }
    }

    /// All samples but the first `seen`.
    pub(crate) fn show(&self, seen: usize) -> Value {
        let ring = self.0.lock();
        let new = ring.taken.saturating_sub(seen).min(ring.samples.len());
        let samples = ring.samples.iter().skip(ring.samples.len() - new);
        json!({
            "every_ms": EVERY.as_millis(),
            "samples_max": SAMPLES_MAX,
            "taken": ring.taken,
            "columns": COLUMNS,
            "samples": samples.collect::<Vec<_>>(),
        })
    }
}

impl Ring {
    fn push(&mut self, sample: Vec<i64>) {
        if self.samples.len() >= SAMPLES_MAX {
            self.samples.pop_front();
        }
        self.samples.push_back(sample);
        self.taken += 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keeps_the_latest_samples_and_skips_seen_ones() {
        let history = History::default();
        let told = |seen| match history.show(seen).get("samples") {
            Some(Value::Array(samples)) => samples.len(),
            _ => 0,
        };
        for at in 0..SAMPLES_MAX + 5 {
            history.0.lock().push(vec![at as i64; COLUMNS.len()]);
        }
        let all = SAMPLES_MAX + 5;
        assert_eq!(
            (told(0), told(all - 2), told(all), told(all + 9)),
            (SAMPLES_MAX, 2, 0, 0)
        );
    }
}

//! Counts, latencies and resource usage of a measurement, as text and as JSON for comparisons.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Result, ensure};
use hdrhistogram::Histogram;
use platform::counters::Ticks;

use crate::Load;
use crate::poller::uptime;
use crate::process::{self, Sample, Switches};
use crate::progress::Progress;
use crate::tracepoint::{Counter, Tracepoint};

/// Longer latencies are clamped to this value.
const LATENCY_NS_MAX: u64 = 100_000_000_000;

const PERCENTILES: [(&str, f64); 6] = [
    ("p50", 0.5),
    ("p90", 0.9),
    ("p99", 0.99),
    ("p99_9", 0.999),
    ("p99_99", 0.9999),
    ("max", 1.0),
];

/// Collects the results of a workload. Only operations between `start` and `stop` count.
pub(crate) struct Meter {
    pids: Vec<u32>,
    measuring: bool,
    started_at: Duration,
    seconds: f64,
    pub done: u64,
    latencies: Histogram<u64>,
    errors: BTreeMap<i32, u64>,
    pub progress: Progress,
    counters: Vec<Counter>,
    before: Usage,
    after: Usage,
}

/// The resources used up to one moment. The default stands for a measurement that never began.
#[derive(Default)]
struct Usage {
    servers: Option<Sample>,
    own: Option<Sample>,
    switches: Switches,
    ticks: Option<Ticks>,
    /// The value of each counter.
    counts: Vec<u64>,
}

impl Meter {
    pub(crate) fn new(
        pids: &[u32],
        tracepoints: &[Tracepoint],
        progress: Progress,
    ) -> Result<Meter> {
        let counters = tracepoints
            .iter()
            .map(|tracepoint| Counter::open(tracepoint, pids));
        Ok(Meter {
            pids: pids.to_vec(),
            measuring: false,
            started_at: Duration::ZERO,
            seconds: 0.0,
            done: 0,
            latencies: Histogram::new_with_bounds(1, LATENCY_NS_MAX, 3)?,
            errors: BTreeMap::new(),
            progress,
            counters: counters.collect::<Result<_>>()?,
            before: Usage::default(),
            after: Usage::default(),
        })
    }

    fn usage(&self) -> Result<Usage> {
        Ok(Usage {
            servers: process::sum(&self.pids)?,
            own: process::sum(&[std::process::id()])?,
            switches: Switches::sample(&self.pids)?,
            ticks: Ticks::sample(),
            counts: self
                .counters
                .iter()
                .map(Counter::read)
                .collect::<Result<_>>()?,
        })
    }

    pub(crate) fn start(&mut self) -> Result<()> {
        self.before = self.usage()?;
        // Sampling a JVM's many threads takes CPU time, which must not count.
        self.before.servers = process::sum(&self.pids)?;
        self.before.own = process::sum(&[std::process::id()])?;

        self.started_at = uptime();
        self.progress.start(self.started_at);
        self.measuring = true;
        Ok(())
    }

    pub(crate) fn stop(&mut self) -> Result<()> {
        // An interrupted warm-up ends without a measurement.
        if !std::mem::take(&mut self.measuring) {
            return Ok(());
        }

        let now = uptime();
        self.seconds = (now - self.started_at).as_secs_f64();
        self.progress.stop(now);
        self.after = self.usage()?;
        Ok(())
    }

    pub(crate) fn is_measuring(&self) -> bool {
        self.measuring
    }

    /// Records `weight` operations that began at `begun` and ended at `now`.
    #[inline]
    pub(crate) fn record(&mut self, begun: Duration, now: Duration, weight: u64) {
        self.progress.record(begun, now, weight);
        if !self.measuring {
            return;
        }
        self.done += weight;
        let latency_ns = now.saturating_sub(begun).as_nanos() as u64;
        self.latencies.saturating_record(latency_ns.max(1));
    }

    /// Records an unexpected error. Errors during the warm-up count too.
    pub(crate) fn error(&mut self, code: i32) {
        *self.errors.entry(code).or_default() += 1;
        self.progress.error();
    }

    /// Fails if a reply was wrong, or no operation completed.
    pub(crate) fn check(&self, work: &str) -> Result<()> {
        let errors = self
            .errors
            .iter()
            .map(|(code, n)| format!("{n} x error {code}"));
        let errors = Vec::from_iter(errors).join(", ");
        ensure!(errors.is_empty(), "{work}: unexpected answers: {errors}");
        ensure!(self.done > 0, "{work}: nothing was completed");
        Ok(())
    }

    fn per_second(&self) -> f64 {
        self.done as f64 / self.seconds.max(1e-9)
    }

    fn per_op(&self, total: f64) -> f64 {
        total / self.done.max(1) as f64
    }

    fn cpu_us(&self) -> Option<f64> {
        Some(self.after.servers?.cpu_us - self.before.servers?.cpu_us)
    }

    fn own_cpu_us_per_op(&self) -> Option<f64> {
        Some(self.per_op(self.after.own?.cpu_us - self.before.own?.cpu_us))
    }

    fn steal_percent(&self) -> Option<f64> {
        Some(self.after.ticks?.steal_percent_since(&self.before.ticks?))
    }

    /// Named events in the servers.
    fn counts_per_op(&self) -> impl Iterator<Item = (&str, f64)> {
        let mut counts = Vec::new();
        if self.after.servers.is_some() {
            let (wakeups, preemptions) = self.after.switches.since(&self.before.switches);
            counts = vec![("wakeups", wakeups), ("preemptions", preemptions)];
        }
        for (at, after) in self.after.counts.iter().enumerate() {
            counts.push((
                self.counters[at].name.as_str(),
                after - self.before.counts[at],
            ));
        }

        counts
            .into_iter()
            .map(move |(name, count)| (name, self.per_op(count as f64)))
    }

    pub(crate) fn text(&self, work: &str, load: &Load) -> String {
        let mut text = format!(
            "{work}, {} connections x depth {}: {:.0} {}/s",
            load.connections,
            load.depth,
            self.per_second(),
            load.kind.unit()
        );

        if !self.latencies.is_empty() {
            text.push_str("\nlatency (us):");
            for (name, q) in PERCENTILES {
                text += &format!(
                    " {name} {:.1}",
                    self.latencies.value_at_quantile(q) as f64 / 1e3
                );
            }
        }

        text += &match self.steal_percent() {
            Some(percent) => format!("\nsteal {percent:.1} %"),
            None => "\nsteal unknown".to_owned(),
        };
        if let Some(us) = self.cpu_us() {
            text += &format!("  server CPU {:.2} us/op", self.per_op(us));
        }
        if let Some(us) = self.own_cpu_us_per_op() {
            text += &format!("  own CPU {us:.2} us/op");
        }
        if let (Some(a), Some(b)) = (self.before.servers, self.after.servers) {
            text += &format!(
                "  RSS {:.1} -> {:.1} MB",
                a.rss_kib as f64 / 1e3 * 1.024,
                b.rss_kib as f64 / 1e3 * 1.024
            );
        }
        for (name, count) in self.counts_per_op() {
            text += &format!("  {name} {count:.2}/op");
        }

        format!("{text}\n{}", self.progress.summary())
    }

    pub(crate) fn json(&self, work: &str, load: &Load) -> String {
        let mut fields = vec![
            format!("\"work\":\"{work}\""),
            format!("\"unit\":\"{}\"", load.kind.unit()),
            format!("\"connections\":{}", load.connections),
            format!("\"depth\":{}", load.depth),
            format!("\"seconds\":{:.3}", self.seconds),
            format!("\"done\":{}", self.done),
            format!("\"per_second\":{:.1}", self.per_second()),
            format!("\"errors\":{}", self.errors.values().sum::<u64>()),
            format!(
                "\"longest_pause_us\":{}",
                self.progress.longest_pause().as_micros()
            ),
        ];

        if !self.latencies.is_empty() {
            fields.push(format!("\"mean_us\":{:.2}", self.latencies.mean() / 1e3));
            for (name, q) in PERCENTILES {
                fields.push(format!(
                    "\"{name}_us\":{:.2}",
                    self.latencies.value_at_quantile(q) as f64 / 1e3
                ));
            }
        }

        let optional = [
            ("cpu_us_total", self.cpu_us()),
            ("cpu_us_per_op", self.cpu_us().map(|us| self.per_op(us))),
            ("own_cpu_us_per_op", self.own_cpu_us_per_op()),
            (
                "rss_before_kib",
                self.before.servers.map(|s| s.rss_kib as f64),
            ),
            (
                "rss_after_kib",
                self.after.servers.map(|s| s.rss_kib as f64),
            ),
            ("steal_percent", self.steal_percent()),
        ];
        for (name, value) in optional {
            fields.extend(value.map(|value| format!("\"{name}\":{value:.3}")));
        }
        for (name, count) in self.counts_per_op() {
            fields.push(format!("\"{name}_per_op\":{count:.3}"));
        }

        let seconds = &self.progress.each_second;
        let done = Vec::from_iter(seconds.iter().map(|s| s.done.to_string()));
        fields.push(format!("\"each_second\":[{}]", done.join(",")));
        let slowest = Vec::from_iter(seconds.iter().map(|s| s.slowest.as_micros().to_string()));
        fields.push(format!("\"max_us_each_second\":[{}]", slowest.join(",")));

        format!("{{{}}}", fields.join(","))
    }
}

//! Counts, latencies and resource usage of a measurement, as text and as JSON for comparisons.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::time::Duration;

use anyhow::Result;
use hdrhistogram::Histogram;

use crate::epoll::uptime;
use crate::process::{self, Sample, Switches, Ticks};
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
    stopped_at: Duration,
    pub done: u64,
    latencies: Histogram<u64>,
    errors: BTreeMap<i32, u64>,
    before: Option<Sample>,
    after: Option<Sample>,
    own_before: Option<Sample>,
    own_after: Option<Sample>,
    pub progress: Progress,
    /// Each with its count at the start.
    counters: Vec<(Counter, u64)>,
    switches_before: Switches,
    ticks_before: Ticks,
    counts: Vec<(String, u64)>,
    steal_percent: f64,
}

impl Meter {
    pub(crate) fn new(
        pids: &[u32],
        tracepoints: &[Tracepoint],
        progress: Progress,
    ) -> Result<Meter> {
        let counters = tracepoints
            .iter()
            .map(|tracepoint| Ok((Counter::open(tracepoint, pids)?, 0)));
        Ok(Meter {
            pids: pids.to_vec(),
            measuring: false,
            started_at: Duration::ZERO,
            stopped_at: Duration::ZERO,
            done: 0,
            latencies: Histogram::new_with_bounds(1, LATENCY_NS_MAX, 3)?,
            errors: BTreeMap::new(),
            before: None,
            after: None,
            own_before: None,
            own_after: None,
            progress,
            counters: counters.collect::<Result<_>>()?,
            switches_before: Switches::default(),
            ticks_before: Ticks::default(),
            counts: Vec::new(),
            steal_percent: 0.0,
        })
    }

    pub(crate) fn start(&mut self) -> Result<()> {
        for (counter, before) in &mut self.counters {
            *before = counter.read()?;
        }
        self.switches_before = Switches::sample(&self.pids)?;
        self.ticks_before = Ticks::sample()?;
        self.before = process::sum(&self.pids)?;
        self.own_before = Some(process::sample(std::process::id())?);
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
        self.stopped_at = uptime();
        self.progress.stop(self.stopped_at);
        self.after = process::sum(&self.pids)?;
        self.own_after = Some(process::sample(std::process::id())?);
        self.steal_percent = Ticks::sample()?.steal_percent_since(&self.ticks_before);
        if !self.pids.is_empty() {
            let (wakeups, preemptions) = Switches::sample(&self.pids)?.since(&self.switches_before);
            self.counts = vec![
                ("wakeups".into(), wakeups),
                ("preemptions".into(), preemptions),
            ];
        }
        for (counter, before) in &self.counters {
            self.counts
                .push((counter.name.clone(), counter.read()? - before));
        }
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

    pub(crate) fn report(self, work: &str, unit: &'static str) -> Report {
        let seconds = self
            .stopped_at
            .saturating_sub(self.started_at)
            .as_secs_f64();
        let per = |a: Option<Sample>, b: Option<Sample>| Some(b?.cpu_us - a?.cpu_us);
        Report {
            work: work.to_string(),
            unit,
            connections: 0,
            depth: 0,
            seconds,
            done: self.done,
            latencies: self.latencies,
            errors: self.errors,
            cpu_us: per(self.before, self.after),
            own_cpu_us: per(self.own_before, self.own_after),
            rss_before_kib: self.before.map(|s| s.rss_kib),
            rss_after_kib: self.after.map(|s| s.rss_kib),
            progress: self.progress,
            counts: self.counts,
            steal_percent: self.steal_percent,
        }
    }
}

pub(crate) struct Report {
    pub work: String,
    pub unit: &'static str,
    pub connections: usize,
    pub depth: usize,
    pub seconds: f64,
    pub done: u64,
    latencies: Histogram<u64>,
    errors: BTreeMap<i32, u64>,
    cpu_us: Option<f64>,
    own_cpu_us: Option<f64>,
    rss_before_kib: Option<u64>,
    rss_after_kib: Option<u64>,
    progress: Progress,
    /// Named events in the servers.
    counts: Vec<(String, u64)>,
    steal_percent: f64,
}

impl Report {
    pub(crate) fn failure(&self) -> Option<String> {
        if !self.errors.is_empty() {
            let list: Vec<String> = self
                .errors
                .iter()
                .map(|(code, n)| format!("{n} x error {code}"))
                .collect();
            return Some(format!(
                "{}: unexpected answers: {}",
                self.work,
                list.join(", ")
            ));
        }
        (self.done == 0).then(|| format!("{}: nothing was completed", self.work))
    }

    fn per_op(&self, us: Option<f64>) -> Option<f64> {
        us.map(|us| us / self.done.max(1) as f64)
    }

    fn counts_per_op(&self) -> impl Iterator<Item = (&str, f64)> {
        let ops = self.done.max(1) as f64;
        self.counts
            .iter()
            .map(move |(name, count)| (name.as_str(), *count as f64 / ops))
    }

    pub(crate) fn text(&self) -> String {
        let mut text = format!(
            "{}, {} connections x depth {}: {:.0} {}/s",
            self.work,
            self.connections,
            self.depth,
            self.done as f64 / self.seconds.max(1e-9),
            self.unit
        );
        if !self.latencies.is_empty() {
            text.push_str("\nlatency (us):");
            for (name, q) in PERCENTILES {
                let _ = write!(
                    text,
                    " {name} {:.1}",
                    self.latencies.value_at_quantile(q) as f64 / 1e3
                );
            }
        }
        let _ = write!(text, "\nsteal {:.1} %", self.steal_percent);
        if let Some(us) = self.per_op(self.cpu_us) {
            let _ = write!(text, "  server CPU {us:.2} us/op");
        }
        if let Some(us) = self.per_op(self.own_cpu_us) {
            let _ = write!(text, "  own CPU {us:.2} us/op");
        }
        if let (Some(a), Some(b)) = (self.rss_before_kib, self.rss_after_kib) {
            let _ = write!(
                text,
                "  RSS {:.1} -> {:.1} MB",
                a as f64 / 1e3 * 1.024,
                b as f64 / 1e3 * 1.024
            );
        }
        for (name, count) in self.counts_per_op() {
            let _ = write!(text, "  {name} {count:.2}/op");
        }
        format!("{text}\n{}", self.progress.summary())
    }

    pub(crate) fn json(&self) -> String {
        let mut fields = vec![
            format!("\"work\":\"{}\"", self.work),
            format!("\"unit\":\"{}\"", self.unit),
            format!("\"connections\":{}", self.connections),
            format!("\"depth\":{}", self.depth),
            format!("\"seconds\":{:.3}", self.seconds),
            format!("\"done\":{}", self.done),
            format!(
                "\"per_second\":{:.1}",
                self.done as f64 / self.seconds.max(1e-9)
            ),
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
            ("cpu_us_total", self.cpu_us),
            ("cpu_us_per_op", self.per_op(self.cpu_us)),
            ("own_cpu_us_per_op", self.per_op(self.own_cpu_us)),
            ("rss_before_kib", self.rss_before_kib.map(|v| v as f64)),
            ("rss_after_kib", self.rss_after_kib.map(|v| v as f64)),
            ("steal_percent", Some(self.steal_percent)),
        ];
        let given = optional
            .iter()
            .filter_map(|(name, value)| value.map(|v| (*name, v)));
        for (name, value) in given {
            fields.push(format!("\"{name}\":{value:.3}"));
        }
        for (name, count) in self.counts_per_op() {
            fields.push(format!("\"{name}_per_op\":{count:.3}"));
        }
        let seconds: Vec<String> = self
            .progress
            .each_second
            .iter()
            .map(u64::to_string)
            .collect();
        fields.push(format!("\"each_second\":[{}]", seconds.join(",")));
        format!("{{{}}}", fields.join(","))
    }
}

//! Estimates the request rates of the busiest paths by sampling. In each interval of about a
//! second, a sample stands in for all requests: a busy server briefly considers one request in
//! sixteen, and records the paths of a few hundred. Outside of sampling, the cost is one flag check
//! per batch.
//!
//! Memory is bounded by the samples of an interval, and by the paths and intervals that are kept:
//! about 2 MiB with the longest paths. Java has no equivalent except a log line.

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::{Duration, Instant};

use base::locks::Mutex;
use rand_xoshiro::SplitMix64;
use rand_xoshiro::rand_core::{Rng, SeedableRng};

use crate::metrics::Counter;

/// Older requests are forgotten.
pub const WINDOW_MAX: Duration = Duration::from_mins(1);
/// One for each second, and one for each reading by `top`.
const INTERVALS_MAX: usize = 120;
/// The paths that are kept of each interval.
const PATHS_MAX: usize = 32;
/// Longer paths are not counted.
pub const PATH_BYTES_MAX: usize = 512;
/// Samples per interval. They are taken during about the first 1/`PART_OF_TIME` of the interval.
const SAMPLES_MAX: u64 = 256;
const PART_OF_TIME: u64 = 16;
const EVERY_MAX: u64 = 1 << 20;

#[derive(Default)]
pub struct HotPaths {
    is_counting: AtomicBool,
    /// One in this many requests is sampled. A power of two.
    every: AtomicU32,
    samples: Mutex<Samples>,
    /// The start of the current interval, and the requests received until then.
    began: Mutex<Option<(Instant, u64)>>,
    /// Newest first.
    intervals: Mutex<VecDeque<Interval>>,
}

#[derive(Clone, Debug, PartialEq, serde::Serialize, serde::Deserialize)]
pub struct HotPath {
    /// `/parent/*` stands for children that are too many, or too rarely requested, to be listed one
    /// by one.
    pub path: Box<str>,
    pub reads_per_s: f64,
    pub writes_per_s: f64,
}

/// The samples of the current interval.
#[derive(Default)]
struct Samples {
    /// Includes requests without a path.
    taken: u64,
    paths: Vec<Requests>,
}

struct Interval {
    length: Duration,
    paths: Vec<Requests>,
}

/// The requests for one path.
struct Requests {
    path: Box<str>,
    reads: f64,
    writes: f64,
}

impl Requests {
    fn count(&self) -> f64 {
        self.reads + self.writes
    }
}

thread_local! {
    static RANDOM: RefCell<SplitMix64> = RefCell::new(SplitMix64::seed_from_u64(0));
}

impl HotPaths {
    #[inline]
    pub fn is_counting(&self) -> bool {
        self.is_counting.load(Ordering::Relaxed)
    }

    /// Samples a client request. `path_of` returns its path, and whether it is a write.
    /// Skips the sample rather than waiting if the samples are locked.
    #[cold]
    pub fn note<'a>(&self, path_of: impl FnOnce() -> Option<(&'a str, bool)>) {
        let every = self.every.load(Ordering::Relaxed);
        let random = RANDOM.with_borrow_mut(SplitMix64::next_u32);
        let is_sampled = random & every.saturating_sub(1) == 0;
        if !is_sampled {
            return;
        }

        let Some(mut samples) = self.samples.try_lock() else {
            return;
        };
        if samples.taken == SAMPLES_MAX {
            self.is_counting.store(false, Ordering::Relaxed);
            return;
        }

        samples.taken += 1;
        if let Some((path, is_write)) = path_of() {
            let (reads, writes) = if is_write { (0.0, 1.0) } else { (1.0, 0.0) };
            add(&mut samples.paths, path, reads, writes);
        }
    }

    /// Ends the current interval, and starts the next. Call about once a second, and before a
    /// reading that must be up to date.
    pub fn end_interval(&self, received: &Counter) {
        let mut began = self.began.lock();
        let now = Instant::now();
        let received = received.get();
        let (since, before) = began.replace((now, received)).unwrap_or((now, 0));
        drop(began);

        // `srst` resets the counter.
        let requests = received.checked_sub(before).unwrap_or(received);
        self.rotate(requests, now - since);
    }

    /// Turns the samples of an interval with this many requests into estimates, and stores those.
    /// Also chooses the next interval's sampling rate, so that the same load fills the samples
    /// early in that interval. If every request was sampled, the counts are exact and are not
    /// scaled.
    fn rotate(&self, requests: u64, length: Duration) {
        let every = (requests / (SAMPLES_MAX * PART_OF_TIME)).max(1);
        let every = every.next_power_of_two().min(EVERY_MAX);

        let samples = {
            let mut samples = self.samples.lock();
            self.is_counting.store(true, Ordering::Relaxed);
            std::mem::take(&mut *samples)
        };

        let every_before = self.every.swap(every as u32, Ordering::Relaxed);
        let is_census = every_before == 1 && samples.taken < SAMPLES_MAX;
        let weight = if is_census {
            1.0
        } else {
            requests as f64 / samples.taken.max(1) as f64
        };
        let paths = estimate(samples.paths, weight);

        let mut intervals = self.intervals.lock();
        intervals.truncate(INTERVALS_MAX - 1);
        intervals.push_front(Interval { length, paths });
    }

    /// The average rates in the latest intervals that lie mostly within `window`. The busiest path
    /// comes first.
    pub fn top(&self, window: Duration) -> Vec<HotPath> {
        let intervals = self.intervals.lock();
        let mut sums = BTreeMap::<&str, (f64, f64)>::new();
        let mut covered = Duration::ZERO;
        for interval in intervals.iter() {
            if covered + interval.length / 2 > window {
                break;
            }
            for requests in &interval.paths {
                let (reads, writes) = sums.entry(&requests.path).or_default();
                *reads += requests.reads;
                *writes += requests.writes;
            }
            covered += interval.length;
        }

        let rate = |(path, (reads, writes)): (&str, (f64, f64))| HotPath {
            path: path.into(),
            reads_per_s: reads / covered.as_secs_f64(),
            writes_per_s: writes / covered.as_secs_f64(),
        };
        let mut paths = Vec::from_iter(sums.into_iter().map(rate));
        let total = |hot: &HotPath| hot.reads_per_s + hot.writes_per_s;
        paths.sort_by(|a, b| total(b).total_cmp(&total(a)));
        paths
    }
}

/// Estimates the busiest paths from samples that each represent `weight` requests.
///
/// A single sample says little about its path, and a queue or a lock never uses one path twice. So
/// such samples, and the paths for which there is no space, count for the parent's children
/// together.
fn estimate(mut sampled: Vec<Requests>, weight: f64) -> Vec<Requests> {
    let busiest_first = |a: &Requests, b: &Requests| b.count().total_cmp(&a.count());
    sampled.sort_by(busiest_first);

    let is_exact = weight <= 1.0 && sampled.len() <= PATHS_MAX;
    let mut paths = Vec::new();
    for (rank, one) in sampled.iter().enumerate() {
        let reads = one.reads * weight;
        let writes = one.writes * weight;
        let is_busy = rank < PATHS_MAX / 2 && one.count() > 1.0;
        if is_exact || is_busy {
            add(&mut paths, &one.path, reads, writes);
        } else {
            let (parent, _) = one.path.rsplit_once('/').unwrap_or_default();
            add(&mut paths, &format!("{parent}/*"), reads, writes);
        }
    }

    paths.sort_by(busiest_first);
    paths.truncate(PATHS_MAX);
    paths.shrink_to_fit();
    paths
}

fn add(paths: &mut Vec<Requests>, path: &str, reads: f64, writes: f64) {
    if let Some(known) = paths.iter_mut().find(|known| &*known.path == path) {
        known.reads += reads;
        known.writes += writes;
    } else {
        let path = path.into();
        paths.push(Requests {
            path,
            reads,
            writes,
        });
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn rates(hot: &HotPaths, window: Duration) -> Vec<String> {
        let shown = |hot: HotPath| format!("{} {} {}", hot.path, hot.reads_per_s, hot.writes_per_s);
        hot.top(window).into_iter().map(shown).collect()
    }

    #[test]
    fn low_traffic_is_counted_exactly_and_forgotten() {
        let hot = HotPaths::default();
        assert!(!hot.is_counting());
        hot.rotate(0, SECOND);
        for _ in 0..3 {
            hot.note(|| Some(("/a", false)));
        }
        hot.note(|| Some(("/a", true)));
        hot.note(|| Some(("/b", true)));
        hot.rotate(7, SECOND);
        assert_eq!(rates(&hot, SECOND), ["/a 3 1", "/b 0 1"]);
        assert_eq!(rates(&hot, WINDOW_MAX), ["/a 1.5 0.5", "/b 0 0.5"]);
        for _ in 1..WINDOW_MAX.as_secs() {
            hot.rotate(0, SECOND);
        }
        assert!(hot.top(SECOND).is_empty());
        assert_eq!(hot.top(WINDOW_MAX).len(), 2);
        hot.rotate(0, SECOND);
        assert!(hot.top(WINDOW_MAX).is_empty());
        (0..INTERVALS_MAX).for_each(|_| hot.rotate(0, SECOND));
        assert!(hot.top(Duration::MAX).is_empty());
    }

    #[test]
    fn rarely_requested_children_count_together() {
        let hot = HotPaths::default();
        hot.rotate(0, SECOND);
        for at in 0..100 {
            let child = format!("/queue/{at}");
            hot.note(|| Some((&child, true)));
            let lone = format!("/once/{at}/x");
            hot.note(|| Some((&lone, false)));
            if at % 20 == 0 {
                hot.note(|| Some(("/often", false)));
            }
        }
        hot.rotate(205, SECOND);
        let rates = rates(&hot, SECOND);
        assert_eq!(rates[..2], ["/queue/* 0 100", "/often 5 0"]);
        assert_eq!(rates.len(), PATHS_MAX);
    }

    #[test]
    fn high_traffic_is_sampled_proportionally() {
        let hot = HotPaths::default();
        hot.rotate(400_000, SECOND);
        for _ in 0..8 {
            let mut looked = 0;
            for at in 0..400_000 {
                if hot.is_counting() {
                    looked += 1;
                    hot.note(|| match at % 4 {
                        0 => Some(("/quarter", false)),
                        1 => None,
                        _ => Some(("/half", false)),
                    });
                }
            }
            assert!(looked < 100_000, "{looked}");
            hot.rotate(400_000, SECOND);
        }
        let paths = hot.top(8 * SECOND);
        let half = paths[0].reads_per_s;
        let quarter = paths[1].reads_per_s;
        assert!((180_000.0..220_000.0).contains(&half), "{half}");
        assert!((80_000.0..120_000.0).contains(&quarter), "{quarter}");
    }
}

//! Tracks the most requested paths of the last few minutes by sampling. Every few seconds a sample stands in for all
//! requests: a busy server briefly considers one request in sixteen, and records the paths of a few hundred. Outside of
//! sampling, the cost is one flag check per batch.
//!
//! Memory is bounded by the Space-Saving algorithm (Metwally, Agrawal and El Abbadi): when the table is full, a new
//! path evicts the least requested one and inherits its count. So a count may be too high by the reported error, and no
//! path requested more often than that is missing. Java has no equivalent except a log line.

use std::cell::Cell;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use base::locks::Mutex;
use datatree::ops::{self, Route};
use proto::OpCode;
use proto::client::RequestHeader;

/// At this many paths, the least requested one is evicted.
const PATHS_MAX: usize = 256;
/// Longer paths are not counted.
const PATH_BYTES_MAX: usize = 512;
/// Samples per interval. They are taken during about the first 1/`PART_OF_TIME` of the interval.
const SAMPLES_MAX: u64 = 600;
const PART_OF_TIME: u64 = 16;
const EVERY_MAX: u64 = 1 << 20;
/// Counts are halved every this many intervals.
const HALF_LIFE_BEATS: u32 = 20;

#[derive(Default)]
pub struct HotPaths {
    is_counting: AtomicBool,
    /// One in this many requests is sampled. A power of two.
    every: AtomicU32,
    seen: Mutex<Seen>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HotPath {
    pub path: Box<str>,
    pub reads: u64,
    pub writes: u64,
    /// Upper bound on the overestimate of `reads + writes`.
    pub excess: u64,
}

impl HotPath {
    fn count(&self) -> u64 {
        self.reads + self.writes
    }
}

#[derive(Default)]
struct Seen {
    paths: Vec<HotPath>,
    /// Samples left in this interval, and the number of requests that each represents.
    left: u64,
    weight: u64,
    beats: u32,
}

thread_local! {
    static RANDOM: Cell<u32> = const { Cell::new(0x9e37_79b9) };
}

/// Marsaglia's xorshift. Not cryptographically secure.
fn random() -> u32 {
    let mut x = RANDOM.get();
    x ^= x << 13;
    x ^= x >> 17;
    x ^= x << 5;
    RANDOM.set(x);
    x
}

impl HotPaths {
    pub fn is_counting(&self) -> bool {
        self.is_counting.load(Ordering::Relaxed)
    }

    /// Samples a client request. Skips the sample rather than waiting if the counts are locked.
    #[cold]
    pub(crate) fn note(&self, frame: &[u8]) {
        let every = self.every.load(Ordering::Relaxed);
        if random() & every.saturating_sub(1) != 0 {
            return;
        }
        let Some((path, is_write)) = path_of(frame) else {
            return;
        };
        let Some(mut seen) = self.seen.try_lock() else {
            return;
        };
        if seen.left == 0 {
            self.is_counting.store(false, Ordering::Relaxed);
            return;
        }
        seen.left -= 1;
        let weight = seen.weight;
        seen.add(path, is_write, weight);
    }

    /// Starts a new interval. Call every few seconds with the number of requests since the last call, which serves as
    /// the estimate for the next interval.
    pub fn beat(&self, requests: u64) {
        let mut seen = self.seen.lock();
        seen.beats += 1;
        if seen.beats.is_multiple_of(HALF_LIFE_BEATS) {
            seen.halve();
        }
        seen.left = SAMPLES_MAX;
        seen.weight = (requests / SAMPLES_MAX).max(1);
        let every = (requests / (SAMPLES_MAX * PART_OF_TIME)).max(1);
        let every = every.next_power_of_two().min(EVERY_MAX);
        self.every.store(every as u32, Ordering::Relaxed);
        self.is_counting.store(true, Ordering::Relaxed);
    }

    /// Most requested first.
    pub fn top(&self) -> Vec<HotPath> {
        let mut paths = self.seen.lock().paths.clone();
        paths.sort_by(|a, b| b.count().cmp(&a.count()).then_with(|| a.path.cmp(&b.path)));
        paths
    }
}

impl Seen {
    /// `count`: the number of requests that this sample represents.
    fn add(&mut self, path: &str, is_write: bool, count: u64) {
        let at = match self.paths.iter().position(|known| &*known.path == path) {
            Some(at) => at,
            None => self.room_for(path),
        };
        let known = &mut self.paths[at];
        if is_write {
            known.writes += count
        } else {
            known.reads += count
        }
    }

    fn room_for(&mut self, path: &str) -> usize {
        let mut new = HotPath {
            path: path.into(),
            reads: 0,
            writes: 0,
            excess: 0,
        };
        let least = (0..self.paths.len()).min_by_key(|at| self.paths[*at].count());
        match least {
            Some(at) if self.paths.len() >= PATHS_MAX => {
                let old = &self.paths[at];
                (new.reads, new.writes, new.excess) = (old.reads, old.writes, old.count());
                self.paths[at] = new;
                at
            }
            _ => {
                self.paths.push(new);
                self.paths.len() - 1
            }
        }
    }

    fn halve(&mut self) {
        for path in &mut self.paths {
            path.reads /= 2;
            path.writes /= 2;
            path.excess /= 2;
        }
        self.paths.retain(|path| path.count() > 0);
    }
}

/// The path that a request starts with, and whether the request is a write.
fn path_of(frame: &[u8]) -> Option<(&str, bool)> {
    let mut body = frame;
    let header: RequestHeader = jute::read(&mut body).ok()?;
    let is_write = match header.op {
        // These have several paths, no path, or a path that does not name a znode.
        OpCode::MULTI
        | OpCode::MULTI_READ
        | OpCode::RECONFIG
        | OpCode::CLOSE_SESSION
        | OpCode::PING
        | OpCode::WHO_AM_I
        | OpCode::SET_WATCHES
        | OpCode::SET_WATCHES2
        | OpCode::GET_EPHEMERALS => return None,
        op => match ops::route(op) {
            Route::Write(_) => true,
            Route::Read(_) => false,
            Route::Identity | Route::Refused => return None,
        },
    };
    let path = ops::leading_path(body);
    (!path.is_empty() && path.len() <= PATH_BYTES_MAX).then_some((path, is_write))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use datatree::ops::put;
    use jute::Text;

    use super::*;

    fn frame(op: OpCode, path: &str) -> Vec<u8> {
        let mut out = Vec::new();
        put(&mut out, &RequestHeader { xid: 1, op });
        put(&mut out, &Text::from(path.to_owned()));
        out
    }

    fn counts(hot: &HotPaths) -> Vec<(String, u64, u64)> {
        let paths = hot.top().into_iter();
        paths
            .map(|hot| (hot.path.into(), hot.reads, hot.writes))
            .collect()
    }

    #[test]
    fn low_traffic_is_counted_exactly_and_decays() {
        let hot = HotPaths::default();
        assert!(!hot.is_counting());
        hot.beat(0);
        for _ in 0..3 {
            hot.note(&frame(OpCode::GET_DATA, "/a"));
        }
        hot.note(&frame(OpCode::SET_DATA, "/a"));
        hot.note(&frame(OpCode::CREATE, "/b"));
        let expected = [("/a".to_owned(), 3, 1), ("/b".to_owned(), 0, 1)];
        assert_eq!(counts(&hot), expected);
        for _ in 0..HALF_LIFE_BEATS {
            hot.beat(5);
        }
        assert_eq!(counts(&hot), [("/a".to_owned(), 1, 0)]);
        for _ in 0..HALF_LIFE_BEATS {
            hot.beat(0);
        }
        assert_eq!(counts(&hot), []);
    }

    #[test]
    fn hottest_path_is_not_evicted() {
        let hot = HotPaths::default();
        for round in 0..20 {
            hot.beat(0);
            for at in 0..500 {
                hot.note(&frame(OpCode::EXISTS, &format!("/once/{round}/{at}")));
                if at % 20 == 0 {
                    hot.note(&frame(OpCode::EXISTS, "/often"));
                }
            }
        }
        let paths = hot.top();
        assert_eq!(paths.len(), PATHS_MAX);
        assert_eq!(&*paths[0].path, "/often");
        // The last interval halved the count.
        let first = &paths[0];
        assert!(first.count() >= 250 && first.count() - first.excess <= 500);
    }

    #[test]
    fn high_traffic_is_sampled_proportionally() {
        let hot = HotPaths::default();
        let mut looked_at = Vec::new();
        for _ in 0..8 {
            hot.beat(400_000);
            let mut looked = 0;
            for at in 0..400_000 {
                if hot.is_counting() {
                    looked += 1;
                    let path = if at % 4 == 0 { "/quarter" } else { "/rest" };
                    hot.note(&frame(OpCode::EXISTS, path));
                }
            }
            looked_at.push(looked);
        }
        assert!(looked_at.iter().all(|n| *n < 100_000), "{looked_at:?}");
        let paths = hot.top();
        let (rest, quarter) = (paths[0].count(), paths[1].count());
        let all = rest + quarter;
        assert!((3_000_000..3_300_000).contains(&all), "{all}");
        assert!((all / 5..all / 3).contains(&quarter), "{quarter} of {all}");
    }

    #[test]
    fn requests_without_znode_path_are_ignored() {
        let long = "/".to_owned() + &"x".repeat(PATH_BYTES_MAX);
        let frames = [
            Vec::new(),
            vec![0; 8],
            frame(OpCode::PING, "/a"),
            frame(OpCode::MULTI, "/a"),
            frame(OpCode::AUTH, "/a"),
            frame(OpCode(-7), "/a"),
            frame(OpCode::GET_DATA, "a"),
            frame(OpCode::GET_DATA, &long),
            frame(OpCode::GET_DATA, "/cut")[..10].to_vec(),
        ];
        for frame in frames {
            assert_eq!(path_of(&frame), None, "{frame:?}");
        }
        let told = frame(OpCode::GET_CHILDREN, "/a");
        assert_eq!(path_of(&told), Some(("/a", false)));
    }
}

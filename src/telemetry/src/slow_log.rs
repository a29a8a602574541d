//! The slow log: the requests that waited longer than `slowRequest.thresholdMs`, and what they
//! waited for. Java has no equivalent.
//!
//! A request carries no trace. The stages compare durations that they measure anyway with the
//! threshold, and `connection::waits` infers the cause afterwards, from pauses, the disk's stalls
//! and the gate's history.
//!
//! Each cause has its own records, so a client that does not read cannot displace the records of an
//! election. With the longest paths and identities the records take about 3 MiB.

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::ops::Range;
use std::time::{Duration, Instant};

use base::locks::Mutex;
use base::time::{AsMillis, Millis, WallTime};
use serde::{Deserialize, Serialize};

use crate::metrics::LabeledCounters;

/// Both limits apply to each cause, so the records cover at least 100 seconds of overload.
const RECORDS_MAX: usize = 300;
const RECORDS_PER_SECOND: usize = 3;
const LOG_INTERVAL: Duration = Duration::from_secs(10);
const DISK_STALLS_MAX: usize = 256;
/// A request may wait for several log writes, so a write counts as a stall from this fraction of
/// the threshold.
pub const STALL_FRACTION: u32 = 8;

base::named_enum! {
    /// What a request waited for.
    pub enum Cause {
        /// Capacity on the write path, memory for a buffer, or the request throttle.
        Admission = "admission",
        /// A leader. Includes the time that it took to notice the loss of the previous leader.
        Election = "election",
        /// A commit, or the renewal of the lease.
        Quorum = "quorum",
        /// This server's log.
        Disk = "disk",
        /// The client, which did not read its responses.
        Client = "client",
        /// The execution of this request or of others.
        Cpu = "cpu",
        /// This process, which did not run.
        Pause = "pause",
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SlowRequest {
    /// The end of the wait.
    #[serde(rename = "unix_ms")]
    pub time: WallTime,
    #[serde(rename = "waited_ms")]
    pub waited: Millis,
    pub cause: Cause,
    pub session: String,
    pub address: SocketAddr,
    pub users: Vec<String>,
    pub operation: String,
    /// `None` if unknown, or hidden from the user.
    pub path: Option<String>,
    pub bytes: usize,
    /// This request, and the faster ones of the same second for which there was no space.
    pub count: u64,
}

/// The recent slow requests by cause, and the recent stalls of the disk. The queues have their
/// newest entry first.
pub struct SlowLog {
    by_cause: Mutex<BTreeMap<Cause, VecDeque<SlowRequest>>>,
    disk_stalls: Mutex<VecDeque<Range<Instant>>>,
    /// Counts all slow requests, also those that are not kept.
    pub counts: LabeledCounters<Cause>,
}

impl Default for SlowLog {
    fn default() -> SlowLog {
        SlowLog {
            by_cause: Mutex::default(),
            disk_stalls: Mutex::default(),
            counts: LabeledCounters::new(Cause::ALL),
        }
    }
}

impl SlowLog {
    pub fn requests(&self) -> Vec<SlowRequest> {
        self.by_cause.lock().values().flatten().cloned().collect()
    }

    #[cold]
    pub fn add_disk_stall(&self, stall: Range<Instant>) {
        let mut stalls = self.disk_stalls.lock();
        stalls.truncate(DISK_STALLS_MAX - 1);
        stalls.push_front(stall);
    }

    /// The total time for which the disk has stalled after `since`.
    pub fn stalled_since(&self, since: Instant) -> Duration {
        let stalls = self.disk_stalls.lock();
        let recent = stalls.iter().take_while(|stall| stall.end > since);
        recent.map(|stall| stall.end - stall.start.max(since)).sum()
    }

    /// Records a slow request. Returns whether a log line is due, which is once in each
    /// `LOG_INTERVAL` for each cause.
    ///
    /// Each cause keeps `RECORDS_PER_SECOND` records of one second. Further requests of that second
    /// are merged into the newest record, which then shows the slowest of them and counts all.
    pub fn add(&self, request: &SlowRequest) -> bool {
        self.counts.add(request.cause, request.count);

        let mut by_cause = self.by_cause.lock();
        let kept = by_cause.entry(request.cause).or_default();
        let shares_interval = |index: usize, length: Duration| {
            let interval = |one: &SlowRequest| one.time.as_millis() / length.millis_i64();
            kept.get(index).map(interval) == Some(interval(request))
        };
        let is_log_line_due = !shares_interval(0, LOG_INTERVAL);

        if shares_interval(RECORDS_PER_SECOND - 1, Duration::from_secs(1)) {
            let count = kept[0].count + request.count;
            if request.waited > kept[0].waited {
                kept[0] = request.clone();
            }
            kept[0].count = count;
        } else {
            kept.truncate(RECORDS_MAX - 1);
            kept.push_front(request.clone());
        }

        is_log_line_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(cause: Cause, unix_ms: i64, waited_ms: i64) -> SlowRequest {
        SlowRequest {
            time: WallTime::from_millis(unix_ms),
            waited: waited_ms.into(),
            cause,
            session: String::new(),
            address: ([127, 0, 0, 1], 1).into(),
            users: Vec::new(),
            operation: String::new(),
            path: None,
            bytes: 0,
            count: 1,
        }
    }

    #[test]
    fn burst_keeps_the_slowest_and_counts_all() {
        let log = SlowLog::default();
        for waited_ms in [300, 400, 500, 900, 350, 700] {
            log.add(&request(Cause::Disk, 5000, waited_ms));
        }
        let kept = Vec::from_iter(
            log.requests()
                .iter()
                .map(|one| (one.waited.0.as_millis(), one.count)),
        );
        assert_eq!(kept, [(900, 4), (400, 1), (300, 1)]);
    }

    #[test]
    fn flood_is_bounded_and_displaces_no_other_cause() {
        let log = SlowLog::default();
        log.add(&request(Cause::Election, 0, 300));
        let log_lines = (0..10_000).filter(|n| log.add(&request(Cause::Client, n * 100, 300)));
        assert_eq!(log_lines.count(), 100);
        assert_eq!(log.requests().len(), 1 + RECORDS_MAX);
        assert_eq!(log.requests()[0].cause, Cause::Election);
    }

    #[test]
    fn only_the_overlap_of_a_stall_counts() {
        let log = SlowLog::default();
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        (0..1000).for_each(|n| log.add_disk_stall(at(n * 1000)..at(n * 1000 + 100)));
        assert_eq!(log.disk_stalls.lock().len(), DISK_STALLS_MAX);
        assert_eq!(log.stalled_since(at(998_080)).as_millis(), 20 + 100);
    }
}

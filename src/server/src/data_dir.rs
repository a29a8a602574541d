//! Judges the disk of `dataDir` by the periodic writes of `housekeeping::write_files`. No request
//! waits for that disk, so nothing else would notice that checkpoints have stopped.

use std::sync::Arc;
use std::time::{Duration, Instant};

use base::ids::Zxid;
use base::locks::Mutex;
use quorum::DataDirHealth;
use telemetry::events::Events;

use crate::alarms::SLOW_DISK_MEMORY;

/// A round of writes, which has two fsyncs, is slow if it takes this long.
pub(crate) const SLOW_ROUND: Duration = Duration::from_secs(3);
/// The shortest time after which the disk counts as hanging. This long after a commit, every member
/// has tried to write to its own `dataDir`, and knows whether that is slow too.
const HANG_MIN: Duration = Duration::from_secs(10);

/// When the current round of writes began. `None` between rounds.
pub(crate) type WritingSince = Arc<Mutex<Option<Instant>>>;

/// Judges the disk of `dataDir` by how long the current round of writes has been running.
pub(crate) struct DataDirMonitor {
    pub writing_since: WritingSince,
    hang_limit: Duration,
    last_slow_at: Option<Instant>,
    applied: Zxid,
    /// When the first commit was seen since the current round became slow.
    behind_since: Option<Instant>,
}

impl DataDirMonitor {
    pub(crate) fn new(sync_limit: Duration) -> DataDirMonitor {
        DataDirMonitor {
            writing_since: WritingSince::default(),
            hang_limit: sync_limit.max(HANG_MIN),
            last_slow_at: None,
            applied: Zxid::ZERO,
            behind_since: None,
        }
    }

    /// Judges whether the disk works, is slow or hangs. Call about once a second.
    ///
    /// The disk is slow during a slow round, and for `SLOW_DISK_MEMORY` afterwards. The disk hangs
    /// if that round is still running `hang_limit` after a commit. So on an idle server the disk
    /// never counts as hanging. Pauses of the whole process do not count.
    pub(crate) fn poll(&mut self, applied: Zxid, events: &Events, now: Instant) -> DataDirHealth {
        let has_committed = std::mem::replace(&mut self.applied, applied) != applied;
        let writing_since = *self.writing_since.lock();
        let running_time = |since| now - since - events.paused_during(since..now);

        if writing_since.is_some_and(|since| running_time(since) >= SLOW_ROUND) {
            self.last_slow_at = Some(now);
            self.behind_since = self.behind_since.or(has_committed.then_some(now));
        } else {
            self.behind_since = None;
        }

        match (self.behind_since, self.last_slow_at) {
            (Some(since), _) if running_time(since) >= self.hang_limit => DataDirHealth::Hangs,
            (_, Some(at)) if now - at < SLOW_DISK_MEMORY => DataDirHealth::Slow,
            _ => DataDirHealth::Works,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hang_counts_from_a_commit_and_slowness_is_remembered() {
        use DataDirHealth::{Hangs, Slow, Works};
        let mut monitor = DataDirMonitor::new(Duration::ZERO);
        let start = Instant::now();
        for (second, is_writing, applied, expected) in [
            (2, true, 1, Works),
            (3, true, 1, Slow),
            (50, true, 2, Slow),
            (59, true, 3, Slow),
            (60, true, 3, Hangs),
            (61, false, 4, Slow),
            (120, false, 5, Works),
        ] {
            *monitor.writing_since.lock() = is_writing.then_some(start);
            let now = start + Duration::from_secs(second);
            let health = monitor.poll(Zxid(applied), &Events::default(), now);
            assert_eq!(health, expected, "at {second} s");
        }
    }

    #[test]
    fn pause_of_the_process_makes_no_round_slow() {
        let mut monitor = DataDirMonitor::new(Duration::ZERO);
        let events = Events::default();
        let frozen = Instant::now();
        let thawed = frozen + 10 * SLOW_ROUND;
        *monitor.writing_since.lock() = Some(frozen);
        events.sleep(frozen, || {
            let mut health_at = |now| monitor.poll(Zxid::ZERO, &events, now);
            assert_eq!(health_at(thawed), DataDirHealth::Works);
            assert_eq!(health_at(thawed + SLOW_ROUND), DataDirHealth::Slow);
        });
    }
}

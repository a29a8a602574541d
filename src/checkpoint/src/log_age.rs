//! Tracks the age of log entries for time-based retention. Entries written since startup are aged
//! by the monotonic clock. Timestamps in the log may have been wrong for a while, so they are used
//! only for older entries.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use base::ids::Zxid;

/// Samples kept per retention period.
const SAMPLES_MAX: u32 = 64;

/// Samples of a time and the log's last zxid at that time.
pub(super) struct Ages(VecDeque<(Instant, Zxid)>);

impl Ages {
    pub(crate) fn new(last: Zxid, now: Instant) -> Ages {
        Ages([(now, last)].into())
    }

    /// Returns the zxid up to which the log is older than `age`. `last` is the log's current last
    /// zxid. `by_time` computes the result from the timestamps in the log.
    pub(crate) fn find_outdated(
        &mut self,
        age: Duration,
        last: Zxid,
        now: Instant,
        by_time: impl FnOnce() -> Zxid,
    ) -> Zxid {
        // The log may have been truncated or replaced.
        self.0.retain(|(_, zxid)| *zxid <= last);

        let newest = self.0.back();
        if newest.is_none_or(|(at, _)| now.duration_since(*at) >= age / SAMPLES_MAX) {
            self.0.push_back((now, last));
        }

        let is_old = |(at, _): &(Instant, Zxid)| now.duration_since(*at) >= age;
        while self.0.get(1).is_some_and(is_old) {
            self.0.pop_front();
        }

        match self.0.front() {
            Some(first) if is_old(first) => first.1,
            first => by_time().min(first.map_or(Zxid::ZERO, |first| first.1)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const AGE: Duration = Duration::from_hours(2);

    #[test]
    fn wall_clock_jump_does_not_age_entries() {
        let begin = Instant::now();
        let mut ages = Ages::new(Zxid(100), begin);
        let mut outdated = |minutes: u64, last, by_time: i64| {
            let now = begin + Duration::from_secs(60 * minutes);
            ages.find_outdated(AGE, last, now, || Zxid(by_time))
        };
        assert_eq!(
            outdated(0, Zxid(100), 40),
            Zxid(40),
            "from before the start"
        );
        for minutes in 1..120 {
            let wrong = i64::MAX;
            assert_eq!(
                outdated(minutes, Zxid(100 + minutes as i64), wrong),
                Zxid(100)
            );
        }
        for minutes in 120..1000 {
            let old = outdated(minutes, Zxid(100 + minutes as i64), i64::MAX);
            let exact = 100 + minutes as i64 - 120;
            assert!((exact - 2..=exact).contains(&old.0), "{minutes}: {old:?}");
        }
    }

    #[test]
    fn samples_are_bounded_and_dropped_on_truncation() {
        let begin = Instant::now();
        let mut ages = Ages::new(Zxid::ZERO, begin);
        for seconds in 0..20_000 {
            let now = begin + Duration::from_secs(seconds);
            ages.find_outdated(AGE, Zxid(seconds as i64), now, || Zxid::ZERO);
        }
        assert!(ages.0.len() <= SAMPLES_MAX as usize + 2, "{}", ages.0.len());
        let now = begin + Duration::from_secs(20_000);
        assert_eq!(ages.find_outdated(AGE, Zxid(5), now, || Zxid(3)), Zxid(3));
    }
}

//! Limits how long one piece of work may keep a thread or a lock from other work.
//!
//! Pure code has no clock, and limits its batches by count instead.

use std::time::{Duration, Instant};

/// The clock is read once in this many steps, because most steps take less time than a few reads of
/// the clock.
const STEPS_PER_CLOCK_READ: u32 = 8;

/// A period after which the work must yield. The slice is checked between steps, so the last step
/// may overrun it.
#[derive(Clone, Copy, Debug)]
pub struct TimeSlice {
    ends: Instant,
    steps: u32,
}

impl TimeSlice {
    /// The slice for work that has overtaken a queue. An ordinary batch of requests takes less.
    pub const BRIEF: Duration = Duration::from_micros(250);
    /// The slice for work on an I/O thread, or under a lock that requests need.
    pub const STANDARD: Duration = Duration::from_millis(5);
    /// The slice for work that is expensive to resume.
    pub const LONG: Duration = Duration::from_millis(20);

    #[inline]
    pub fn new(began: Instant, length: Duration) -> TimeSlice {
        TimeSlice {
            ends: began + length,
            steps: 0,
        }
    }

    #[inline]
    pub fn is_over(&self) -> bool {
        Instant::now() >= self.ends
    }

    /// Counts one of many small steps, and returns whether the slice is over. Reads the clock only
    /// every few steps, and after a step that `was_long`.
    #[inline]
    pub fn count_step(&mut self, was_long: bool) -> bool {
        self.steps = (self.steps + 1) % STEPS_PER_CLOCK_READ;
        (was_long || self.steps == 0) && self.is_over()
    }

    /// Like [`TimeSlice::count_step`], for work whose steps are all short.
    #[inline]
    pub fn count_short_step(&mut self) -> bool {
        self.count_step(false)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expired_slice_is_noticed_within_a_few_steps_or_after_a_long_step() {
        let expired = TimeSlice::new(Instant::now(), Duration::ZERO);
        let steps = |mut slice: TimeSlice, was_long| (1..100).find(|_| slice.count_step(was_long));
        assert_eq!(steps(expired, false), Some(STEPS_PER_CLOCK_READ));
        assert_eq!(steps(expired, true), Some(1));
        let running = TimeSlice::new(Instant::now(), Duration::from_hours(1));
        assert_eq!(steps(running, true), None);
    }
}

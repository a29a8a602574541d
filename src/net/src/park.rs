//! Spin-or-park policy: decides whether an idle I/O thread parks at once, or first spins for new
//! work. Waking a thread costs more than most requests, especially on a virtual machine. But
//! spinning costs CPU time too. So each thread measures the CPU cost per request in both modes, and
//! spins if that costs at most 1.5 times as much as parking. A thread whose requests are too
//! infrequent does not even try.
//!
//! Knows no sockets and no clock: time is an argument.

use std::time::{Duration, Instant};

/// How long a thread spins before parking.
pub(crate) const SPIN_TIME: Duration = Duration::from_micros(200);
/// A thread tries spinning if the average idle period is shorter than this: much of that time may
/// be wakeup latency, here and at the client.
const TRIED_BELOW: Duration = Duration::from_micros(400);
/// Costs are averaged over this many idle periods.
const WINDOW_IDLE_PERIODS: u32 = 64;
/// How many spins in one window may find no work.
const IN_VAIN_MAX: u32 = WINDOW_IDLE_PERIODS / 4;
/// The acceptable cost of a request with spinning, in percent of the cost with parking. More than
/// 100, because spinning lowers the client's latency.
const WORTH_PERCENT: u128 = 150;
/// How long a decision holds: initially, and at most. The time doubles with each confirmation.
const HOLDS: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(16));

/// The state of one thread.
pub(crate) struct ParkPolicy {
    mode: Mode,
    window: Window,
    /// When the current mode is re-evaluated.
    reevaluate_at: Instant,
    holds: Duration,
    /// The work count at the last spin that found nothing. The thread does not spin again until
    /// that count grows.
    in_vain_at: Option<u64>,
    idle_since: Instant,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mode {
    Park,
    /// Spins on trial, to compare with this cost of parking.
    Trial(Cost),
    Spin,
}

/// CPU time, and the work done in that time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Cost {
    time: Duration,
    work: u64,
}

impl Cost {
    /// Whether the CPU time per unit of work is at most [`WORTH_PERCENT`] percent of that of
    /// `against`.
    fn is_worth(self, against: Cost) -> bool {
        let mine = self.time.as_nanos();
        let others = against.time.as_nanos();
        mine * u128::from(against.work) * 100 <= others * u128::from(self.work) * WORTH_PERCENT
    }
}

/// The measurements since the last decision. `cpu` and `work` are the thread's totals at the start
/// of the window.
#[derive(Default)]
struct Window {
    cpu: Duration,
    work: u64,
    idle_periods: u32,
    in_vain: u32,
    /// Idle time, parked or spinning.
    idle_time: Duration,
}

impl ParkPolicy {
    pub(crate) fn new(now: Instant) -> ParkPolicy {
        ParkPolicy {
            mode: Mode::Park,
            window: Window::default(),
            reevaluate_at: now,
            holds: HOLDS.0,
            in_vain_at: None,
            idle_since: now,
        }
    }

    /// Records that the thread goes idle. `work` counts the work done so far, and `cpu` returns the
    /// thread's CPU time. Returns true if the thread should spin before parking.
    pub(crate) fn begin_idle(
        &mut self,
        now: Instant,
        work: u64,
        cpu: impl FnOnce() -> Duration,
    ) -> bool {
        self.idle_since = now;
        self.window.idle_periods += 1;
        if self.window.idle_periods >= WINDOW_IDLE_PERIODS {
            self.end_window(now, work, cpu());
        }
        self.mode != Mode::Park && self.in_vain_at != Some(work)
    }

    /// Records that the thread has woken up.
    pub(crate) fn end_idle(&mut self, now: Instant) {
        self.window.idle_time += now - self.idle_since;
    }

    /// Records a spin that lasted `took`. `in_vain` means that nothing arrived, so `work` has not
    /// changed.
    pub(crate) fn record_spin(&mut self, took: Duration, work: u64, in_vain: bool) {
        self.window.idle_time += took;
        if in_vain {
            self.window.in_vain += 1;
            self.in_vain_at = Some(work);
        }
    }

    /// Ends a window of measurements, and chooses the mode for the next one.
    ///
    /// A parking thread with short idle periods tries spinning for one window, and then holds the
    /// better mode for a while. A spinning thread parks again if too many spins find nothing, or
    /// when the hold ends, so that the cost of parking is measured anew.
    fn end_window(&mut self, now: Instant, work: u64, cpu: Duration) {
        let done = std::mem::take(&mut self.window);
        self.window.cpu = cpu;
        self.window.work = work;

        let cost = Cost {
            time: cpu.saturating_sub(done.cpu),
            work: work.saturating_sub(done.work),
        };
        let found_too_little = done.in_vain > IN_VAIN_MAX || cost.work == 0;

        match self.mode {
            Mode::Park => {
                let is_worth_trying = now >= self.reevaluate_at
                    && done.idle_time < TRIED_BELOW * done.idle_periods
                    && cost.work > 0;
                if is_worth_trying {
                    self.mode = Mode::Trial(cost);
                }
            }
            Mode::Trial(against) if !found_too_little && cost.is_worth(against) => {
                self.hold_mode(now, Mode::Spin);
            }
            Mode::Trial(_) => self.hold_mode(now, Mode::Park),
            Mode::Spin if found_too_little => {
                self.holds = HOLDS.0;
                self.mode = Mode::Park;
            }
            Mode::Spin if now >= self.reevaluate_at => self.mode = Mode::Park,
            Mode::Spin => {}
        }
    }

    /// Switches to `mode` for the current hold time, and doubles that time for the next decision.
    fn hold_mode(&mut self, now: Instant, mode: Mode) {
        self.reevaluate_at = now + self.holds;
        self.holds = (self.holds * 2).min(HOLDS.1);
        self.mode = mode;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MICROSECOND: Duration = Duration::from_micros(1);

    /// A simulated thread that gets each request `gap` after finishing the previous one.
    struct Thread {
        rest: ParkPolicy,
        now: Instant,
        cpu: Duration,
        work: u64,
        gap: Duration,
        /// The CPU time that a wakeup costs.
        waking: Duration,
        spins: u32,
    }

    impl Thread {
        fn new(gap_us: u32, waking_us: u32) -> Thread {
            let now = Instant::now();
            Thread {
                rest: ParkPolicy::new(now),
                now,
                cpu: Duration::ZERO,
                work: 0,
                gap: MICROSECOND * gap_us,
                waking: MICROSECOND * waking_us,
                spins: 0,
            }
        }

        fn busy(&mut self, time: Duration) {
            self.now += time;
            self.cpu += time;
        }

        /// One idle period, and the request that ends it.
        fn request(&mut self) {
            let mut left = self.gap;
            if self.rest.begin_idle(self.now, self.work, || self.cpu) {
                self.spins += 1;
                let took = left.min(SPIN_TIME);
                left -= took;
                self.busy(took);
                self.rest.record_spin(took, self.work, !left.is_zero());
                self.rest.end_idle(self.now);
                if !left.is_zero() {
                    assert!(
                        !self.rest.begin_idle(self.now, self.work, || self.cpu),
                        "once"
                    );
                }
            }
            if !left.is_zero() {
                self.now += left;
                self.rest.end_idle(self.now);
                self.busy(self.waking);
            }
            self.work += 1;
            self.busy(MICROSECOND * 5);
        }

        /// Runs for `time`. Returns the percentage of idle periods that began with a spin.
        fn run(&mut self, time: Duration) -> u32 {
            let end = self.now + time;
            let mut requests = 0;
            let spins = self.spins;
            while self.now < end {
                self.request();
                requests += 1;
            }
            (self.spins - spins) * 100 / requests
        }
    }

    const MINUTE: Duration = Duration::from_mins(1);

    #[test]
    fn spins_when_wakeups_are_expensive() {
        assert!(Thread::new(20, 40).run(MINUTE) > 95);
    }

    #[test]
    fn parks_when_wakeups_are_cheap() {
        let mut thread = Thread::new(80, 5);
        let share = thread.run(MINUTE);
        assert!(thread.spins > 0, "it has tried");
        assert!(share < 2, "{share}");
    }

    #[test]
    fn never_spins_when_requests_are_infrequent() {
        let mut thread = Thread::new(1000, 40);
        thread.run(MINUTE);
        assert_eq!(thread.spins, 0);
    }

    #[test]
    fn stops_soon_when_requests_become_rare() {
        let mut thread = Thread::new(20, 40);
        thread.run(MINUTE);
        thread.gap = MICROSECOND * 1000;
        let spins = thread.spins;
        thread.run(MINUTE);
        assert!(thread.spins - spins <= 2 * WINDOW_IDLE_PERIODS);
        thread.gap = MICROSECOND * 20;
        assert!(thread.run(MINUTE) > 90, "and begins again");
    }
}

//! A line for each second of a run, and the longest pause: a time in which a request waited and
//! no connection got a reply. A percentile hides a pause, because a closed loop sends nothing
//! meanwhile.

use std::fmt::Display;
use std::io::{self, Write};
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);
/// A phase begins a little late, so its last second is that much shorter, and still gets its line.
const SLACK: Duration = Duration::from_millis(100);

#[derive(Default)]
pub(crate) struct Progress {
    unit: &'static str,
    is_quiet: bool,
    phase: Phase,
    second: Second,
    second_ends_at: Duration,
    last_reply: Duration,
    /// Of the seconds that have ended.
    longest_pause: Duration,
    errors: u64,
    /// The seconds of the measurement.
    pub each_second: Vec<Second>,
}

#[derive(Clone, Copy, Default, PartialEq)]
enum Phase {
    #[default]
    Preparing,
    WarmingUp,
    Measuring,
    /// Waits for the last replies. A pause that lasts beyond the measurement counts in full.
    Draining,
}

#[derive(Clone, Copy, Default)]
pub(crate) struct Second {
    pub done: u64,
    /// The highest latency of the operations that ended in this second.
    pub slowest: Duration,
    errors: u64,
    /// The longest pause that ended in this second.
    pause: Duration,
}

impl Progress {
    pub(crate) fn new(unit: &'static str, is_quiet: bool) -> Progress {
        Progress {
            unit,
            is_quiet,
            ..Progress::default()
        }
    }

    /// Ends the warm-up, of which only the errors count.
    pub(crate) fn start(&mut self, now: Duration) {
        self.tick(now + SLACK);
        self.phase = Phase::Measuring;
        self.second = Second::default();
        self.second_ends_at = now + SECOND;
    }

    pub(crate) fn stop(&mut self, now: Duration) {
        self.tick(now + SLACK);
        if self.second.done > 0 {
            self.each_second.push(self.second);
        }
        self.phase = Phase::Draining;
    }

    #[inline]
    pub(crate) fn record(&mut self, begun: Duration, now: Duration, weight: u64) {
        let pause = now.saturating_sub(begun.max(self.last_reply));
        self.second.pause = self.second.pause.max(pause);
        self.second.slowest = self.second.slowest.max(now.saturating_sub(begun));
        self.second.done += weight;
        self.last_reply = now;
    }

    pub(crate) fn error(&mut self) {
        self.second.errors += 1;
        self.errors += 1;
    }

    /// Call after each wait for events, even if none came.
    #[inline]
    pub(crate) fn tick(&mut self, now: Duration) {
        while now >= self.second_ends_at {
            self.next_second(now);
        }
    }

    #[cold]
    fn next_second(&mut self, now: Duration) {
        self.second_ends_at += SECOND;
        let label = match self.phase {
            Phase::Preparing => {
                self.phase = Phase::WarmingUp;
                self.second_ends_at = now + SECOND;
                return;
            }
            Phase::WarmingUp => "warm-up".to_owned(),
            Phase::Measuring => {
                self.longest_pause = self.longest_pause.max(self.second.pause);
                self.each_second.push(self.second);
                format!("{} s", self.each_second.len())
            }
            Phase::Draining => return,
        };

        let second = std::mem::take(&mut self.second);
        let events = match second.done {
            0 => "no reply".to_owned(),
            _ => describe(second.errors, second.pause),
        };
        self.print(format!(
            "{label:>7} {:>9} {}/s  {events}",
            second.done, self.unit
        ));
    }

    pub(crate) fn longest_pause(&self) -> Duration {
        self.longest_pause.max(self.second.pause)
    }

    pub(crate) fn summary(&self) -> String {
        describe(self.errors, self.longest_pause())
    }

    /// Counts what has ended the run early, such as a closed connection, and prints the summary if
    /// there was any load.
    pub(crate) fn abort(&mut self) {
        self.error();
        if self.phase != Phase::Preparing {
            self.print(self.summary());
        }
    }

    fn print(&self, line: String) {
        if !self.is_quiet {
            print(line);
        }
    }
}

fn describe(errors: u64, pause: Duration) -> String {
    let plural = if errors == 1 { "" } else { "s" };
    let pause_ms = pause.as_secs_f64() * 1e3;
    format!("{errors} error{plural}, longest pause {pause_ms:.1} ms")
}

/// Ignores a closed pipe, so that the run still removes its znodes.
pub(crate) fn print(line: impl Display) {
    let _ = writeln!(io::stdout(), "{line}");
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn pause_needs_a_waiting_request_and_silence_on_all_connections() {
        let mut progress = Progress::new("ops", true);
        progress.record(Duration::ZERO, 900 * MS, 1);
        progress.start(1000 * MS);
        // Nothing was sent for half a second.
        progress.record(1500 * MS, 1510 * MS, 1);
        // This request took 40 ms, but another reply came meanwhile.
        progress.record(1500 * MS, 1540 * MS, 1);
        progress.error();
        assert_eq!(progress.summary(), "1 error, longest pause 30.0 ms");
    }

    #[test]
    fn pause_at_the_end_counts_in_full() {
        let mut progress = Progress::new("ops", true);
        progress.start(Duration::ZERO);
        progress.record(Duration::ZERO, MS, 10);
        progress.stop(1999 * MS);
        progress.tick(4000 * MS);
        progress.record(MS, 5001 * MS, 10);
        let seconds = progress.each_second.iter().map(|s| (s.done, s.slowest));
        assert_eq!(Vec::from_iter(seconds), [(10, MS), (0, Duration::ZERO)]);
        assert_eq!(progress.longest_pause(), Duration::from_secs(5));
    }
}

//! A timer that wakes a poll with a finer resolution than the poll's own timeout.

use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::time::Duration;

#[cfg(linux)]
use nix::sys::timerfd::{self, Expiration, TimerFd, TimerFlags, TimerSetTimeFlags};
use nix::time::{ClockId, clock_gettime};

/// The monotonic clock.
#[inline]
pub fn uptime() -> Duration {
    let now = clock_gettime(ClockId::CLOCK_MONOTONIC).expect("POSIX has this clock");
    now.into()
}

/// A descriptor that becomes readable at a given time.
pub struct Timer {
    #[cfg(linux)]
    fd: TimerFd,
    /// A thread sleeps until each deadline, and then writes to the other end.
    #[cfg(not(linux))]
    fd: std::os::unix::net::UnixStream,
    #[cfg(not(linux))]
    deadlines: std::sync::mpsc::Sender<Duration>,
}

#[cfg(linux)]
impl Timer {
    pub fn new() -> io::Result<Timer> {
        let flags = TimerFlags::TFD_NONBLOCK | TimerFlags::TFD_CLOEXEC;
        let fd = TimerFd::new(timerfd::ClockId::CLOCK_MONOTONIC, flags)?;
        Ok(Timer { fd })
    }

    /// Arms the timer for `at` on the clock of [`uptime`], and clears any earlier expiration.
    pub fn set(&self, at: Duration) -> io::Result<()> {
        let at = Expiration::OneShot(at.into());
        Ok(self.fd.set(at, TimerSetTimeFlags::TFD_TIMER_ABSTIME)?)
    }
}

#[cfg(not(linux))]
impl Timer {
    /// Starts a thread that waits for the latest deadline, and then makes the descriptor readable.
    /// The thread ends when the timer is dropped.
    pub fn new() -> io::Result<Timer> {
        use std::io::Write;
        use std::sync::mpsc::{self, RecvTimeoutError};

        let (fd, mut bell) = std::os::unix::net::UnixStream::pair()?;
        fd.set_nonblocking(true)?;

        let (deadlines, received) = mpsc::channel();
        std::thread::Builder::new().spawn(move || {
            let mut at = Duration::MAX;
            loop {
                at = match received.recv_timeout(at.saturating_sub(uptime())) {
                    Ok(next) => next,
                    Err(RecvTimeoutError::Timeout) if bell.write_all(&[0]).is_ok() => Duration::MAX,
                    Err(_) => return,
                };
            }
        })?;
        Ok(Timer { fd, deadlines })
    }

    pub fn set(&self, at: Duration) -> io::Result<()> {
        // Fails if the timer has not expired.
        let _ = io::Read::read(&mut &self.fd, &mut [0; 64]);
        self.deadlines.send(at).map_err(io::Error::other)
    }
}

impl AsFd for Timer {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.fd.as_fd()
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use nix::poll::{PollFd, PollFlags, PollTimeout, poll};

    use super::*;

    #[test]
    fn timer_becomes_readable_at_each_deadline() {
        let timer = Timer::new().unwrap();
        for _ in 0..2 {
            let at = uptime() + Duration::from_millis(30);
            timer.set(at).unwrap();
            let expiry = PollFd::new(timer.as_fd(), PollFlags::POLLIN);
            poll(&mut [expiry], PollTimeout::NONE).unwrap();
            assert!(uptime() >= at);
        }
    }
}

//! Readiness of file descriptors, and the clock for all measurements. Knows nothing of the
//! protocol.

use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::time::Duration;

use nix::errno::Errno;
use nix::sys::epoll::{self, EpollCreateFlags, EpollEvent, EpollFlags, EpollTimeout};
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use nix::sys::signal::{SigSet, Signal};
use nix::sys::signalfd::{SfdFlags, SignalFd};
use nix::sys::timerfd::{self, Expiration, TimerFd, TimerFlags, TimerSetTimeFlags};
use nix::time::{ClockId, clock_gettime};

pub struct Epoll {
    epoll: epoll::Epoll,
    events: Vec<EpollEvent>,
}

impl Epoll {
    pub fn new() -> io::Result<Epoll> {
        Ok(Epoll {
            epoll: epoll::Epoll::new(EpollCreateFlags::EPOLL_CLOEXEC)?,
            events: vec![EpollEvent::empty(); 512],
        })
    }

    pub fn add(&self, fd: impl AsFd, token: usize) -> io::Result<()> {
        Ok(self.epoll.add(fd, interest(token, false))?)
    }

    pub fn modify(&self, fd: impl AsFd, token: usize, write: bool) -> io::Result<()> {
        Ok(self.epoll.modify(fd, &mut interest(token, write))?)
    }

    /// Waits at most `timeout` and fills `ready` with (token, readable, closed by peer).
    /// `Duration::MAX` avoids the cost of a timer.
    pub fn wait(
        &mut self,
        timeout: Duration,
        ready: &mut Vec<(usize, bool, bool)>,
    ) -> io::Result<()> {
        let timeout: EpollTimeout = timeout.try_into().unwrap_or(EpollTimeout::NONE);
        ready.clear();
        let count = match self.epoll.wait(&mut self.events, timeout) {
            Err(Errno::EINTR) => 0,
            other => other?,
        };

        let closed = EpollFlags::EPOLLRDHUP | EpollFlags::EPOLLHUP | EpollFlags::EPOLLERR;
        ready.extend(self.events[..count].iter().map(|event| {
            let flags = event.events();
            let is_readable = !flags.difference(EpollFlags::EPOLLOUT).is_empty();
            (event.data() as usize, is_readable, flags.intersects(closed))
        }));
        Ok(())
    }
}

fn interest(token: usize, write: bool) -> EpollEvent {
    // Edge-triggered: re-arming the event after each use would cost as much as handling it.
    let mut flags = EpollFlags::EPOLLIN | EpollFlags::EPOLLRDHUP | EpollFlags::EPOLLET;
    flags.set(EpollFlags::EPOLLOUT, write);
    EpollEvent::new(flags, token as u64)
}

/// A high-resolution timer for the open loop, because epoll's timeout is in milliseconds.
pub struct Timer(TimerFd);

impl Timer {
    pub fn new() -> io::Result<Timer> {
        let flags = TimerFlags::TFD_NONBLOCK | TimerFlags::TFD_CLOEXEC;
        Ok(Timer(TimerFd::new(
            timerfd::ClockId::CLOCK_MONOTONIC,
            flags,
        )?))
    }

    pub fn fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }

    /// Arms the timer for `at` on the clock of [`uptime`], and clears any earlier expiration.
    pub fn set(&self, at: Duration) -> io::Result<()> {
        let at = Expiration::OneShot(at.into());
        Ok(self.0.set(at, TimerSetTimeFlags::TFD_TIMER_ABSTIME)?)
    }
}

/// While this exists, SIGINT makes a file descriptor readable instead of ending the process.
pub struct Interrupt(SignalFd);

impl Interrupt {
    pub fn new() -> io::Result<Interrupt> {
        let signals = SigSet::from(Signal::SIGINT);
        let fd = SignalFd::with_flags(&signals, SfdFlags::SFD_NONBLOCK | SfdFlags::SFD_CLOEXEC)?;
        signals.thread_block()?;
        Ok(Interrupt(fd))
    }

    pub fn fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

impl Drop for Interrupt {
    fn drop(&mut self) {
        // A pending signal would end the process as soon as it is unblocked.
        let _ = self.0.read_signal();
        let _ = SigSet::from(Signal::SIGINT).thread_unblock();
    }
}

/// The monotonic clock.
pub fn uptime() -> Duration {
    let now = clock_gettime(ClockId::CLOCK_MONOTONIC).expect("Linux has this clock");
    now.into()
}

/// Raises the soft limit on open file descriptors to `wanted`. Fails if the hard limit is lower.
pub fn raise_descriptor_limit(wanted: u64) -> io::Result<()> {
    let (soft, hard) = getrlimit(Resource::RLIMIT_NOFILE)?;
    if soft >= wanted {
        return Ok(());
    }
    if hard < wanted {
        return Err(io::Error::other(format!(
            "{wanted} file descriptors are needed, the hard limit (ulimit -Hn) is {hard}; use several processes"
        )));
    }
    Ok(setrlimit(Resource::RLIMIT_NOFILE, wanted, hard)?)
}

//! Readiness of file descriptors, and the clock for all measurements. Knows nothing of the
//! protocol.

use std::io;
use std::os::fd::{AsFd, AsRawFd};
use std::time::Duration;

use mio::unix::SourceFd;
use mio::{Events, Interest, Poll, Token};
use nix::sys::resource::{Resource, getrlimit, setrlimit};
pub use platform::timer::uptime;

/// Edge-triggered: re-arming an event after each use would cost as much as handling it.
pub struct Poller {
    poll: Poll,
    events: Events,
}

impl Poller {
    pub fn new() -> io::Result<Poller> {
        Ok(Poller {
            poll: Poll::new()?,
            events: Events::with_capacity(512),
        })
    }

    pub fn add(&self, fd: impl AsFd, token: usize) -> io::Result<()> {
        let source = &mut SourceFd(&fd.as_fd().as_raw_fd());
        self.poll
            .registry()
            .register(source, Token(token), Interest::READABLE)
    }

    pub fn modify(&self, fd: impl AsFd, token: usize, write: bool) -> io::Result<()> {
        let interest = if write {
            Interest::READABLE | Interest::WRITABLE
        } else {
            Interest::READABLE
        };
        let source = &mut SourceFd(&fd.as_fd().as_raw_fd());
        self.poll
            .registry()
            .reregister(source, Token(token), interest)
    }

    /// Waits at most `timeout` and fills `ready` with (token, readable, closed by peer).
    /// `Duration::MAX` avoids the cost of a timer.
    pub fn wait(
        &mut self,
        timeout: Duration,
        ready: &mut Vec<(usize, bool, bool)>,
    ) -> io::Result<()> {
        let timeout = (timeout != Duration::MAX).then_some(timeout);
        ready.clear();
        match self.poll.poll(&mut self.events, timeout) {
            Err(e) if e.kind() == io::ErrorKind::Interrupted => return Ok(()),
            other => other?,
        }

        ready.extend(self.events.iter().map(|event| {
            let is_closed = event.is_read_closed() || event.is_error();
            (event.token().0, event.is_readable() || is_closed, is_closed)
        }));
        Ok(())
    }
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

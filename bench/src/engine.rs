//! Sends requests and reads replies, on one thread for all connections. In a closed loop, every
//! connection keeps `depth` requests in flight. In an open loop, requests are sent at a fixed rate
//! regardless of the server's speed, and latency is measured from the scheduled send time. A
//! `Workload` generates the requests and checks the replies.

use std::collections::VecDeque;
use std::ops::Range;
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use platform::signals::{catch_interrupt, is_interrupted};
use platform::timer::Timer;

use crate::Server;
use crate::conn::Conn;
use crate::poller::{Poller, uptime};
use crate::report::Meter;
use crate::wire::{self, Reply};

/// The longest wait for events, after which a workload checks the clock.
pub(crate) const TICK: Duration = Duration::from_millis(50);
/// After this long without a reply, the server is considered hung and the run fails.
const STALL: Duration = Duration::from_mins(1);
/// Maximum requests in flight in an open loop, which has no `depth`. Above this, the server cannot
/// keep up with the rate.
const IN_FLIGHT_MAX: usize = 4_000_000;
pub const SCRATCH_BYTES: usize = 1 << 18;

pub(crate) struct Limits {
    /// Connections are spread evenly over the servers.
    pub servers: Vec<Server>,
    pub connections: usize,
    pub depth: usize,
    /// Requests per second in an open loop.
    pub rate: Option<f64>,
    /// Busy-poll for replies instead of sleeping.
    pub poll: bool,
    pub warmup: Duration,
    /// Duration of the measurement. `None` runs until the workload has no more requests.
    pub measured: Option<Duration>,
    /// The measurement ends after this many operations.
    pub ops: Option<u64>,
    pub session_timeout: Duration,
}

impl Limits {
    /// The server of the connection with this index.
    pub(crate) fn server(&self, conn: usize) -> &Server {
        &self.servers[conn % self.servers.len()]
    }

    /// When the measurement begins and ends, if the warm-up begins now.
    pub(crate) fn period(&self) -> Range<Duration> {
        let start = uptime() + self.warmup;
        start..self.measured.map_or(Duration::MAX, |length| start + length)
    }

    /// Starts and stops the meter when due. Returns false at the end of the measurement.
    pub(crate) fn advance(
        &self,
        period: &Range<Duration>,
        now: Duration,
        meter: &mut Meter,
    ) -> Result<bool> {
        if now >= period.start && !meter.is_measuring() {
            meter.start()?;
        }

        let is_enough = meter.is_measuring() && self.ops.is_some_and(|ops| meter.done >= ops);
        let is_over = is_enough || now >= period.end;
        if is_over {
            meter.stop()?;
        }
        Ok(!is_over)
    }
}

pub(crate) trait Workload {
    /// Appends the next request of a connection and returns how many operations it counts as.
    /// `None` if there are no more requests.
    fn request(&mut self, conn: usize, xid: i32, out: &mut Vec<u8>) -> Option<u32>;

    /// The error in a reply, or 0.
    fn verdict(&self, reply: &Reply) -> Result<i32> {
        Ok(reply.err)
    }
}

struct InFlight {
    begun: Duration,
    weight: u32,
    xid: i32,
}

struct Run<'a, W> {
    limits: &'a Limits,
    work: W,
    meter: &'a mut Meter,
    conns: Vec<Conn>,
    waiting: Vec<VecDeque<InFlight>>,
    in_flight: usize,
    sending: bool,
    poller: Poller,
    last_reply: Duration,
}

pub(crate) fn run<W: Workload>(limits: &Limits, work: W, meter: &mut Meter) -> Result<()> {
    let conns = Conn::open(limits, limits.connections)?;
    let mut run = Run {
        limits,
        work,
        meter,
        waiting: conns.iter().map(|_| VecDeque::new()).collect(),
        conns,
        in_flight: 0,
        sending: true,
        poller: Poller::new()?,
        last_reply: uptime(),
    };

    run.drive()?;
    Conn::close(run.conns)
}

impl<W: Workload> Run<'_, W> {
    fn drive(&mut self) -> Result<()> {
        for (token, conn) in self.conns.iter().enumerate() {
            self.poller.add(conn.fd(), token)?;
        }
        let timer = Timer::new()?;
        let timer_token = self.conns.len();
        self.poller.add(&timer, timer_token)?;
        // The first SIGINT ends the measurement, and a second one the process.
        let mut interrupt = Some(catch_interrupt());

        let begun = uptime();
        let period = self.limits.period();
        let mut scheduled = 0u64;
        let mut next_conn = 0;
        if self.limits.warmup.is_zero() {
            self.meter.start()?;
        }
        if self.limits.rate.is_none() {
            for token in 0..self.conns.len() {
                self.issue(token, self.limits.depth, uptime());
                self.conns[token].flush(&self.poller, token)?;
            }
        }

        let mut ready = Vec::new();
        let mut scratch = vec![0; SCRATCH_BYTES];
        while self.sending || self.in_flight > 0 {
            if self.sending
                && let Some(rate) = self.limits.rate
            {
                let interval_ns = 1e9 / rate;
                let mut to_flush = Vec::new();
                loop {
                    let due = begun + Duration::from_nanos((scheduled as f64 * interval_ns) as u64);
                    if due > uptime() {
                        timer.set(due)?;
                        break;
                    }
                    self.issue(next_conn, 1, due);
                    to_flush.push(next_conn);
                    scheduled += 1;
                    next_conn = (next_conn + 1) % self.conns.len();
                    // A long backlog of requests must not delay the reading of replies.
                    if to_flush.len() >= self.conns.len() || !self.sending {
                        timer.set(uptime())?;
                        break;
                    }
                }

                ensure!(
                    self.in_flight <= IN_FLIGHT_MAX,
                    "the server is {} requests behind the rate",
                    self.in_flight
                );
                for token in to_flush {
                    self.conns[token].flush(&self.poller, token)?;
                }
            }

            let wait = if self.limits.poll {
                Duration::ZERO
            } else {
                TICK
            };
            self.poller.wait(wait, &mut ready)?;
            if is_interrupted() {
                interrupt = None;
            }
            for &(token, readable, _) in &ready {
                if token == timer_token {
                    continue;
                }
                if readable {
                    self.receive(token, &mut scratch)?;
                }
                self.conns[token].flush(&self.poller, token)?;
            }

            let now = uptime();
            self.meter.progress.tick(now);
            let should_stop = self.sending
                && (!self.limits.advance(&period, now, self.meter)? || interrupt.is_none());
            if should_stop {
                self.sending = false;
                self.meter.stop()?;
            }
            if now.saturating_sub(self.last_reply) > STALL && self.in_flight > 0 {
                bail!(
                    "no reply for {} s with {} requests under way",
                    STALL.as_secs(),
                    self.in_flight
                );
            }
        }
        // If the workload ran out of requests, the last reply ends the measurement.
        self.meter.stop()
    }

    fn issue(&mut self, token: usize, n: usize, begun: Duration) {
        let conn = &mut self.conns[token];
        for _ in 0..n {
            let xid = conn.next_xid();
            let Some(weight) = self.work.request(token, xid, &mut conn.out) else {
                self.sending = false;
                return;
            };
            self.waiting[token].push_back(InFlight { begun, weight, xid });
            self.in_flight += 1;
        }
    }

    fn receive(&mut self, token: usize, scratch: &mut [u8]) -> Result<()> {
        let waiting = &mut self.waiting[token];
        let mut answered = 0;
        let mut now = Duration::ZERO;
        let open = self.conns[token].receive(scratch, |_, frame| {
            if now.is_zero() {
                now = uptime();
            }

            let reply = wire::reply(frame)?;
            if reply.xid == wire::XID_NOTIFICATION || reply.xid == wire::XID_PING {
                return Ok(());
            }
            let Some(request) = waiting.pop_front().filter(|r| r.xid == reply.xid) else {
                bail!(
                    "a reply with xid {} that is not the next in order",
                    reply.xid
                );
            };

            answered += 1;
            let verdict = self.work.verdict(&reply)?;
            if verdict != 0 {
                self.meter.error(verdict);
            }
            self.meter.record(request.begun, now, request.weight.into());
            Ok(())
        })?;

        ensure!(
            open,
            "the server closed a connection with {} requests under way",
            self.in_flight
        );

        if answered > 0 {
            self.last_reply = now;
            self.in_flight -= answered;
            if self.sending && self.limits.rate.is_none() {
                self.issue(token, answered, uptime());
            }
        }
        Ok(())
    }
}

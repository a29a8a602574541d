//! Sends requests and reads replies, on one thread for all connections. In a closed loop, every connection keeps
//! `depth` requests in flight. In an open loop, requests are sent at a fixed rate regardless of the server's speed, and
//! latency is measured from the scheduled send time. A `Workload` generates the requests and checks the replies.

use std::collections::VecDeque;

use anyhow::{Result, bail, ensure};

use crate::Server;
use crate::conn::Conn;
use crate::epoll::{Epoll, Interrupt, Timer, now_ns};
use crate::report::Meter;
use crate::wire::{self, Reply};

const SECOND: u64 = 1_000_000_000;
/// After this long without a reply, the server is considered hung and the run fails.
const STALL_NS: u64 = 60 * SECOND;
/// Maximum requests in flight in an open loop, which has no `depth`. Above this, the server cannot keep up with the
/// rate.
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
    pub warmup_ns: u64,
    /// Duration of the measurement. `None` runs until the workload has no more requests.
    pub measured_ns: Option<u64>,
    /// The measurement ends after this many operations.
    pub ops: Option<u64>,
    pub session_timeout_ms: i32,
}

pub(crate) trait Workload {
    /// Appends the next request of a connection and returns its kind; `None` if there are no more requests.
    fn request(&mut self, conn: usize, xid: i32, out: &mut Vec<u8>) -> Option<u32>;

    /// The error in the reply to a request of this kind, or 0.
    fn verdict(&self, _kind: u32, reply: &Reply) -> Result<i32> {
        Ok(reply.err)
    }

    /// How many operations a request of this kind counts as.
    fn weight(&self, _kind: u32) -> u64 {
        1
    }
}

struct InFlight {
    begun: u64,
    kind: u32,
    xid: i32,
}

struct Run<'a, W> {
    limits: &'a Limits,
    work: &'a mut W,
    meter: &'a mut Meter,
    conns: Vec<Conn>,
    waiting: Vec<VecDeque<InFlight>>,
    in_flight: usize,
    sending: bool,
    epoll: Epoll,
    last_reply: u64,
}

pub(crate) fn run<W: Workload>(limits: &Limits, work: &mut W, meter: &mut Meter) -> Result<()> {
    let conns = Conn::open(
        &limits.servers,
        limits.connections,
        limits.session_timeout_ms,
    )?;
    let mut run = Run {
        limits,
        work,
        meter,
        waiting: conns.iter().map(|_| VecDeque::new()).collect(),
        conns,
        in_flight: 0,
        sending: true,
        epoll: Epoll::new()?,
        last_reply: now_ns(),
    };
    run.drive()?;
    Conn::close(run.conns)
}

impl<W: Workload> Run<'_, W> {
    fn drive(&mut self) -> Result<()> {
        for (token, conn) in self.conns.iter().enumerate() {
            self.epoll.add(conn.fd(), token, false)?;
        }
        let timer = Timer::new()?;
        let timer_token = self.conns.len();
        self.epoll.add(timer.fd(), timer_token, false)?;
        // The first SIGINT ends the measurement, and a second one the process.
        let interrupt = Interrupt::new()?;
        let interrupt_token = timer_token + 1;
        self.epoll.add(interrupt.fd(), interrupt_token, false)?;
        let mut interrupt = Some(interrupt);

        let begun = now_ns();
        let measure_at = begun + self.limits.warmup_ns;
        let end_at = self.limits.measured_ns.map(|ns| measure_at + ns);
        let mut scheduled = 0u64;
        let mut next_conn = 0;
        if self.limits.warmup_ns == 0 {
            self.meter.start()?;
        }
        if self.limits.rate.is_none() {
            for token in 0..self.conns.len() {
                self.issue(token, self.limits.depth, now_ns());
                self.conns[token].flush(&self.epoll, token)?;
            }
        }

        let mut ready = Vec::new();
        let mut scratch = vec![0; SCRATCH_BYTES];
        while self.sending || self.in_flight > 0 {
            if let (true, Some(rate)) = (self.sending, self.limits.rate) {
                let interval = SECOND as f64 / rate;
                let mut to_flush = Vec::new();
                loop {
                    let due = begun + (scheduled as f64 * interval) as u64;
                    if due > now_ns() {
                        timer.set(due)?;
                        break;
                    }
                    self.issue(next_conn, 1, due);
                    to_flush.push(next_conn);
                    scheduled += 1;
                    next_conn = (next_conn + 1) % self.conns.len();
                    // A long backlog of requests must not delay the reading of replies.
                    if to_flush.len() >= self.conns.len() || !self.sending {
                        timer.set(now_ns())?;
                        break;
                    }
                }
                ensure!(
                    self.in_flight <= IN_FLIGHT_MAX,
                    "the server is {} requests behind the rate",
                    self.in_flight
                );
                for token in to_flush {
                    self.conns[token].flush(&self.epoll, token)?;
                }
            }
            let wait_ms = if self.limits.poll { 0 } else { 50 };
            self.epoll.wait(wait_ms, &mut ready)?;
            for &(token, readable, _) in &ready {
                if token == interrupt_token {
                    interrupt = None;
                }
                if token >= timer_token {
                    continue;
                }
                if readable {
                    self.receive(token, &mut scratch)?;
                }
                self.conns[token].flush(&self.epoll, token)?;
            }

            let now = now_ns();
            self.meter.progress.tick(now);
            if self.sending && !self.meter.is_measuring() && now >= measure_at {
                self.meter.start()?;
            }
            let enough = self.meter.is_measuring()
                && self.limits.ops.is_some_and(|ops| self.meter.done >= ops);
            if self.sending && (enough || interrupt.is_none() || end_at.is_some_and(|at| now >= at))
            {
                self.sending = false;
                self.meter.stop()?;
            }
            if now.saturating_sub(self.last_reply) > STALL_NS && self.in_flight > 0 {
                bail!(
                    "no reply for {} s with {} requests under way",
                    STALL_NS / SECOND,
                    self.in_flight
                );
            }
        }
        // If the workload ran out of requests, the last reply ends the measurement.
        if self.meter.is_measuring() {
            self.meter.stop()?;
        }
        Ok(())
    }

    fn issue(&mut self, token: usize, n: usize, begun: u64) {
        let conn = &mut self.conns[token];
        for _ in 0..n {
            let xid = conn.next_xid();
            let Some(kind) = self.work.request(token, xid, &mut conn.out) else {
                self.sending = false;
                return;
            };
            self.waiting[token].push_back(InFlight { begun, kind, xid });
            self.in_flight += 1;
        }
    }

    fn receive(&mut self, token: usize, scratch: &mut [u8]) -> Result<()> {
        let waiting = &mut self.waiting[token];
        let work = &mut *self.work;
        let meter = &mut *self.meter;
        let mut answered = 0;
        let mut now = 0;
        let open = self.conns[token].receive(scratch, |_, frame| {
            if now == 0 {
                now = now_ns();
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
            let verdict = work.verdict(request.kind, &reply)?;
            if verdict != 0 {
                meter.error(verdict);
            }
            meter.record(request.begun, now, work.weight(request.kind));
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
                self.issue(token, answered, now_ns());
            }
        }
        Ok(())
    }
}

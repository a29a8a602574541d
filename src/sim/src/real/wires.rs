//! The network between simulated servers. Delays data, blocks directions, limits bandwidth, and
//! breaks connections.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;

use base::rng::Rng;

use super::OBSERVER_MASTER_PORT;
use super::system::sockets::{self, Opened, Stream};
use crate::workload::{MS, Time};

/// One direction of a connection.
#[derive(Default)]
pub(crate) struct Pipe {
    waiting: VecDeque<(Time, Vec<u8>)>,
    waiting_bytes: usize,
    /// The arrival time of the last queued data. Later data never arrives earlier.
    last: Time,
    /// Whether EOF was read, and (`eof_forwarded`) whether EOF was forwarded.
    ended: bool,
    eof_forwarded: bool,
}

impl Pipe {
    pub(crate) fn put(&mut self, arrives: Time, bytes: Vec<u8>) {
        self.last = self.last.max(arrives);
        self.waiting_bytes += bytes.len();
        self.waiting.push_back((self.last, bytes));
    }

    /// Reads from `from` until the buffer is full or no data is left.
    fn fill(&mut self, from: &Stream, arrives: impl FnOnce() -> Time) {
        let space = sockets::buffer_bytes().saturating_sub(self.waiting_bytes);
        let mut bytes = Vec::new();
        self.ended = self.ended || !from.read(&mut bytes, space);
        if !bytes.is_empty() {
            self.put(arrives(), bytes);
        }
    }

    /// Writes up to `bytes_max` of the due data to `to`, and finally forwards EOF. Returns false if
    /// the connection broke.
    pub(crate) fn empty(&mut self, to: &Stream, now: Time, mut bytes_max: usize) -> bool {
        while let Some((due, bytes)) = self.waiting.front_mut() {
            if *due > now || bytes_max == 0 {
                return true;
            }
            let written = match to.write(&bytes[..bytes.len().min(bytes_max)]) {
                Ok(written) => written,
                Err(e) => return e.kind() == io::ErrorKind::WouldBlock,
            };

            bytes.drain(..written);
            bytes_max -= written;
            self.waiting_bytes -= written;
            if bytes.is_empty() {
                self.waiting.pop_front();
            }
        }

        if self.ended && !self.eof_forwarded {
            self.eof_forwarded = true;
            to.end();
        }
        true
    }
}

/// A bandwidth-limited link delivers one chunk per interval.
const THROTTLE_INTERVAL: Time = 50 * MS;

/// What is wrong with one direction between two servers.
#[derive(Clone, Copy)]
pub(crate) enum Impairment {
    Delay(Time),
    /// The delay is a part of the time that has passed, so the receiver notices no gap.
    GrowingDelay {
        since: Time,
        percent: u64,
    },
    BytesPerSecond(u64),
}

#[derive(Default)]
pub(crate) struct Wires {
    /// The pipes are indexed by the sending end.
    wires: Vec<(Opened, [Pipe; 2])>,
    /// Directions (from, to) that are blocked.
    blocked: BTreeSet<(usize, usize)>,
    pub impaired: BTreeMap<(usize, usize), Impairment>,
    /// Latency is increased by up to `slow_by` until this time.
    pub slow_until: Time,
    pub slow_by: Time,
    /// A server, and the bandwidth limit of each connection to that server, in bytes per second.
    pub bandwidth_limit: Option<(usize, u64)>,
}

impl Wires {
    pub(crate) fn block(&mut self, blocked: BTreeSet<(usize, usize)>) {
        sockets::set_blocked(blocked.clone());
        self.blocked = blocked;
    }

    pub(crate) fn blocked(&self) -> &BTreeSet<(usize, usize)> {
        &self.blocked
    }

    /// The follower to which this observer has connected last, if that connection still exists.
    pub(crate) fn master_of(&self, observer: usize) -> Option<usize> {
        let mut wires = self.wires.iter().map(|(wire, _)| wire);
        let wire =
            wires.rfind(|wire| wire.servers[0] == observer && wire.port == OBSERVER_MASTER_PORT);
        wire.map(|wire| wire.servers[1])
    }

    /// Advances all connections by one step.
    pub(crate) fn pass(&mut self, now: Time, delays: (Time, Time), rng: &mut Rng) {
        for opened in sockets::take_opened() {
            self.wires.push((opened, Default::default()));
        }

        let slow = if now < self.slow_until {
            self.slow_by
        } else {
            0
        };
        let delay = |from, to| match self.impaired.get(&(from, to)) {
            Some(Impairment::Delay(delay)) => *delay,
            Some(Impairment::GrowingDelay { since, percent }) => (now - since) * percent / 100,
            _ => 0,
        };
        let bandwidth = |from, to| match (self.impaired.get(&(from, to)), self.bandwidth_limit) {
            (Some(Impairment::BytesPerSecond(limit)), _) => Some(*limit),
            (_, Some((server, limit))) if server == to => Some(limit),
            _ => None,
        };
        let bytes_max = |from, to| match bandwidth(from, to) {
            _ if self.blocked.contains(&(from, to)) => None,
            None => Some(usize::MAX),
            Some(per_second) => now
                .is_multiple_of(THROTTLE_INTERVAL)
                .then_some((per_second * THROTTLE_INTERVAL / (1000 * MS)) as usize),
        };

        self.wires.retain_mut(
            |(
                Opened {
                    servers, streams, ..
                },
                pipes,
            )| {
                let mut is_whole = true;
                for (from, to) in [(0, 1), (1, 0)] {
                    let earliest = now + delay(servers[from], servers[to]);
                    let arrives = || earliest + rng.between(delays.0, delays.1 + slow);
                    pipes[from].fill(&streams[from], arrives);
                    if let Some(bytes_max) = bytes_max(servers[from], servers[to]) {
                        is_whole &= pipes[from].empty(&streams[to], now, bytes_max);
                    }
                }
                is_whole && !pipes.iter().all(|pipe| pipe.eof_forwarded)
            },
        );
    }

    /// Breaks those connections of `server` for which `does` returns true.
    pub(crate) fn cut(&mut self, server: usize, mut does: impl FnMut() -> bool) {
        self.wires
            .retain(|(wire, _)| !(wire.servers.contains(&server) && does()));
    }
}

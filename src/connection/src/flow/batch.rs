//! Applies flow control to a batch: the requests that one connection handles under one
//! acquisition of the locks.
//!
//! A request passes the gate, its connection's own backpressure, the budgets, and last Java's
//! throttle. The first check that fails ends the batch, and the request stays in the receive
//! buffer.

use std::time::{Duration, Instant};

use base::time_slice::TimeSlice;
use context::Context;
use datatree::ops::{self, Read, Route};
use datatree::tree::Tree;
use proto::OpCode;
use proto::client::RequestHeader;

use super::Blocked;
use super::buffer_budget::SMALL_READ_BYTES_MAX;
use super::cost::Cost;
use super::pacer::Grants;
use super::scheduler::CpuShare;
use super::throttle::{Arrival, RequestThrottle, ThrottlePermit, Verdict};
use crate::Connections;
use crate::client::{ClientState, Phase, UnreadInput};

/// Decides for each request of one batch whether it may run now.
pub struct BatchFlow<'a> {
    context: &'a Context,
    connections: &'a Connections,
    grants: &'a mut Grants,
    began: Instant,
    /// No request of the batch has run yet. The grants are for the first one.
    is_first: bool,
    /// The gate holds this connection: there is no leader, the leader is handing over, or the lease
    /// has run out. A handshake has a wait of its own.
    is_held: bool,
    /// While false, no cost has to be estimated for admission.
    is_admission_contended: bool,
    /// Large reads must wait. Read under the tree's lock, so the tree drops no value between
    /// this check and the batch's first read.
    is_output_contended: bool,
}

/// What Java's request throttle has done with a request that no longer waits.
pub enum Throttled {
    No,
    /// The request has waited too long, and gets an error.
    TooLate,
    /// Nobody waits for the response any more, and the connection must be closed.
    Stale,
}

impl<'a> BatchFlow<'a> {
    /// Starts a batch. The caller holds the tree's lock and the connection's lock.
    #[inline]
    pub fn new(
        context: &'a Context,
        connections: &'a Connections,
        grants: &'a mut Grants,
        state: &ClientState,
        began: Instant,
    ) -> Self {
        let is_shut = |timeout| !connections.gate.is_open(timeout, context.clock.at(began));
        BatchFlow {
            context,
            connections,
            grants,
            began,
            is_first: true,
            is_held: state.timeout().is_some_and(is_shut) && state.takes_requests(),
            is_admission_contended: connections.limits.admission.is_contended(),
            is_output_contended: connections.output.is_contended(),
        }
    }

    /// Checks whether the batch may begin, and returns for how long it may run. `request` is what
    /// has arrived of the first request.
    #[inline]
    pub fn check_batch(
        &self,
        state: &ClientState,
        tree: &Tree,
        request: &[u8],
    ) -> Result<TimeSlice, Blocked> {
        if self.is_held {
            self.check_passes_gate(state, tree, request)?;
        }

        let admission = &self.connections.limits.admission;
        let pending = state.queue.len();
        // Checked once per batch. A check per request would shrink batches just when the server is
        // busiest.
        let waits_for_own_requests =
            pending > 0 && self.grants.admission.is_none() && admission.is_full();
        if waits_for_own_requests {
            return Err(Blocked::OwnRequests { pending });
        }

        Ok(self.grants.cpu.time_slice(self.began))
    }

    /// Checks whether the connection may take another request, which need not be complete yet.
    #[inline]
    pub fn check_connection(
        &self,
        state: &ClientState,
        tree: &Tree,
        request: &[u8],
    ) -> Result<(), Blocked> {
        if self.is_held && !self.is_first {
            self.check_passes_gate(state, tree, request)?;
        }
        state.check_backpressure(UnreadInput::Present)
    }

    /// Lets a read or a ping pass the shut gate while the lease lasts, unless an earlier request of
    /// the connection waits. Every other request is blocked.
    ///
    /// Such a read sees the right tree, because a snapshot closes all connections between the
    /// release of the old tree and the arrival of the new one.
    #[cold]
    fn check_passes_gate(
        &self,
        state: &ClientState,
        tree: &Tree,
        mut request: &[u8],
    ) -> Result<(), Blocked> {
        let gate = &self.connections.gate;
        let rules = &self.context.rules;
        let is_read = |header: RequestHeader| {
            matches!(ops::route(header.op), Route::Read(read) if read != Read::Sync)
                && (!ops::keeper::covers(header.op) || rules.extensions.are_served())
        };

        // Without a whole header there is nothing to run yet, and more input is read.
        let header = jute::read::<RequestHeader>(&mut request).ok();
        let passes = header.is_none_or(is_read)
            && state.queue.is_empty()
            && state.oversized.is_none()
            && !tree.is_placeholder()
            && state
                .timeout()
                .is_some_and(|timeout| gate.passes_reads(timeout));

        if passes { Ok(()) } else { Err(Blocked::Quorum) }
    }

    /// Checks whether the request in `frame` may run at its estimated cost. Asks the output budget
    /// or admission, then the scheduler. Estimates the cost only if one of them is contended.
    #[inline]
    pub fn check_cost(
        &self,
        state: &ClientState,
        tree: &Tree,
        frame: &[u8],
    ) -> Result<(), Blocked> {
        let is_contended =
            self.is_admission_contended || self.is_output_contended || self.grants.cpu.is_limited();
        if is_contended && state.phase() == Phase::Established {
            self.check_cost_when_contended(state, tree, frame)
        } else {
            Ok(())
        }
    }

    /// Estimates the cost of a request, and returns the first limit that blocks the request. A
    /// frame without a valid header passes, because there is nothing to estimate.
    #[cold]
    fn check_cost_when_contended(
        &self,
        state: &ClientState,
        tree: &Tree,
        mut body: &[u8],
    ) -> Result<(), Blocked> {
        let Ok(header) = jute::read::<RequestHeader>(&mut body) else {
            return Ok(());
        };
        let route = ops::route(header.op);
        let cost = Cost::of(tree, route, body, state.ids());

        let waits_for_memory = self.is_output_contended
            && matches!(route, Route::Read(_))
            && cost.bytes - body.len() > SMALL_READ_BYTES_MAX;
        if waits_for_memory {
            return Err(Blocked::OutputMemory);
        }

        let is_admitted = self.is_first && self.grants.admission.is_some();
        // A sync is forwarded like a write.
        if !is_admitted && matches!(route, Route::Write(_) | Route::Read(Read::Sync)) {
            let admission = &self.connections.limits.admission;
            admission.check(cost.bytes, state.queue.len())?;
        }

        match self.grants.cpu {
            CpuShare::None => Err(Blocked::Cpu),
            CpuShare::CheapOnly if cost.is_slow() => Err(Blocked::Cpu),
            CpuShare::CheapOnly | CpuShare::Free | CpuShare::Granted => Ok(()),
        }
    }

    /// Asks Java's request throttle about the frame that ends at offset `end` of the input, and
    /// leaves the request's permit in `permit`. If the previous request was served at once, its
    /// permit is still there, and is reused.
    #[inline]
    pub fn check_throttle(
        &mut self,
        state: &ClientState,
        frame: &[u8],
        end: usize,
        permit: &mut Option<ThrottlePermit>,
    ) -> Result<Throttled, Blocked> {
        let Some(throttle) = &self.connections.limits.throttle else {
            return Ok(Throttled::No);
        };

        let (granted, throttled) =
            match self.ask_throttle(throttle, state, frame, end, permit.take()) {
                Verdict::Run(granted) => (granted, Throttled::No),
                Verdict::TooLate(granted) => (granted, Throttled::TooLate),
                Verdict::Wait => return Err(Blocked::Throttle),
                Verdict::Stale => return Ok(Throttled::Stale),
            };
        *permit = Some(granted);
        Ok(throttled)
    }

    /// Describes the request to the throttle, and returns the verdict. A request that has waited
    /// brings its age, and any permit that was granted during the wait.
    #[cold]
    fn ask_throttle(
        &mut self,
        throttle: &RequestThrottle,
        state: &ClientState,
        frame: &[u8],
        end: usize,
        mut granted: Option<ThrottlePermit>,
    ) -> Verdict {
        let op = match state.phase() {
            Phase::New => OpCode::CREATE_SESSION,
            _ => jute::from_slice::<RequestHeader>(frame).map_or(OpCode(0), |header| header.op),
        };

        let mut request = Arrival {
            op,
            age: Duration::ZERO,
            session_timeout: state.timeout().unwrap_or(Duration::MAX),
            is_peer_gone: false,
        };
        if let Some(waited) = &mut self.grants.throttled {
            request.age = waited.age(end, self.began);
            request.is_peer_gone = waited.is_peer_gone;
            granted = granted.or_else(|| waited.permit.take());
        }

        throttle.judge(&request, granted, &self.context.stats.metrics)
    }

    /// Records that a request has run. `has_forwarded`: the batch has requests for the leader.
    #[inline]
    pub fn end_request(&mut self, has_forwarded: bool) {
        self.is_first = false;
        if has_forwarded {
            // Forwarded writes are charged one by one, and may cost a thousand times their length.
            self.is_admission_contended = self.connections.limits.admission.is_contended();
        }
    }
}

//! One connection's side of flow control: the queue in which the connection waits, and what its
//! next request has been granted. The connection's task owns the pacer, so nothing here is shared.

use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use base::locks::Mutex;
use base::time::SessionTime;
use context::Settings;

use super::admission::{self, Admission, AdmissionPermit};
use super::blocked::Blocked;
use super::connection_throttle::ConnectionThrottle;
use super::input_budget::{self, InputBudget};
use super::scheduler::{self, CpuShare, Debt, ThreadScheduler};
use super::throttle::{self, LargeRequests, RequestThrottle, Waited};

/// The limits that all connections of a server share.
pub struct FlowLimits {
    pub input: Arc<InputBudget>,
    pub admission: Arc<Admission>,
    /// The throttle of `request_throttle_max_requests`. `None` if disabled.
    pub throttle: Option<RequestThrottle>,
    pub large_requests: LargeRequests,
    /// The rate limit for handshakes. `None` if disabled.
    pub connection_throttle: Option<Mutex<ConnectionThrottle>>,
}

impl FlowLimits {
    pub(crate) fn new(settings: &Settings) -> FlowLimits {
        let admission = Admission::new(
            settings.outstanding_max,
            settings.memory.outstanding.clone(),
        );

        FlowLimits {
            input: InputBudget::new(settings.memory.input.clone()),
            admission: Arc::new(admission),
            throttle: settings.request_throttle.map(RequestThrottle::new),
            large_requests: LargeRequests::new(
                settings.large_request.threshold_bytes,
                settings.large_request.in_flight_bytes_max,
            ),
            connection_throttle: settings
                .connection_throttle
                .map(|settings| Mutex::new(ConnectionThrottle::new(settings, SessionTime::ZERO))),
        }
    }

    /// Probability that a handshake is rejected before the token bucket is consulted.
    pub fn connection_drop_chance(&self) -> f64 {
        self.connection_throttle
            .as_ref()
            .map_or(0.0, |throttle| throttle.lock().drop_chance())
    }
}

/// What the request at the front of the receive buffer has been granted so far.
#[derive(Default)]
pub struct Grants {
    /// The reservation of a large write that has waited for admission.
    pub admission: Option<AdmissionPermit>,
    pub cpu: CpuShare,
    /// Set while the connection waits for the throttle.
    pub throttled: Option<Waited>,
}

/// The connection's place in one of the wait queues.
enum Wait {
    Input(input_budget::Waiter),
    Admission(admission::Waiter),
    Cpu(scheduler::Waiter),
    Throttle(throttle::Waiter),
}

/// Keeps one connection's place in a wait queue, and its grants.
pub struct Pacer {
    scheduler: Arc<ThreadScheduler>,
    debt: Debt,
    grants: Grants,
    wait: Option<Wait>,
    /// The memory of a large request. Unlike the grants, this is kept until the request is
    /// consumed, because the request occupies the memory.
    input: Option<input_budget::InputPermit>,
}

impl Pacer {
    pub fn new(scheduler: Arc<ThreadScheduler>) -> Pacer {
        Pacer {
            scheduler,
            debt: Debt::default(),
            grants: Grants::default(),
            wait: None,
            input: None,
        }
    }

    /// Returns the grants for the next batch. Asks the scheduler for a CPU share, unless the
    /// connection has already waited for its turn.
    #[inline]
    pub fn begin_batch(&mut self) -> &mut Grants {
        if self.grants.cpu != CpuShare::Granted {
            self.grants.cpu = self.scheduler.share(&self.debt);
        }
        &mut self.grants
    }

    /// Charges the time of a batch to the scheduler. If the batch has consumed any input, releases
    /// the memory, the admission permit and the CPU share of the first request. Follow with
    /// [`Pacer::wait_for`].
    #[inline]
    pub fn end_batch(&mut self, took: Duration, consumed: usize) {
        let grants = &mut self.grants;
        self.scheduler.charge(&mut self.debt, grants.cpu, took);

        if consumed > 0 {
            self.input = None;
            grants.admission = None;
            grants.cpu = CpuShare::Free;
            if let Some(waited) = &mut grants.throttled {
                waited.consume(consumed);
            }
        }
    }

    /// Joins the queue, if any, that the batch ran into. The order of the queues is admission, CPU,
    /// throttle, and the request keeps only the grants that precede the queue which it joins. A
    /// connection that is not blocked, or is blocked without a queue, gives up all grants.
    #[inline]
    pub fn wait_for(&mut self, blocked: Option<Blocked>, limits: &FlowLimits, unread_bytes: usize) {
        match blocked {
            None
            | Some(
                Blocked::Quorum
                | Blocked::Output
                | Blocked::OutputMemory
                | Blocked::OwnRequests { .. },
            ) => self.cancel(),
            Some(Blocked::InputMemory { bytes }) => {
                self.cancel();
                self.wait = Some(Wait::Input(limits.input.join(bytes)));
            }
            Some(Blocked::Admission { bytes }) => {
                self.cancel();
                self.wait = Some(Wait::Admission(limits.admission.join(bytes)));
            }
            Some(Blocked::Cpu) => {
                self.grants.throttled = None;
                self.wait = Some(Wait::Cpu(self.scheduler.join()));
            }
            Some(Blocked::Throttle) if self.grants.throttled.is_some() => {}
            Some(Blocked::Throttle) => {
                let throttle = limits.throttle.as_ref();
                let throttle = throttle.expect("only an enabled throttle blocks requests");
                self.grants.throttled = Some(Waited::new(unread_bytes, Instant::now()));
                self.wait = Some(Wait::Throttle(throttle.join()));
            }
        }
    }

    /// Leaves the queue and gives up all grants.
    #[inline]
    pub fn cancel(&mut self) {
        self.wait = None;
        self.grants = Grants::default();
    }

    #[inline]
    pub fn is_waiting(&self) -> bool {
        self.wait.is_some()
    }

    /// Whether memory is reserved for the request at the front of the receive buffer.
    #[inline]
    pub fn has_input_permit(&self) -> bool {
        self.input.is_some()
    }

    /// Polls the queue in which the connection waits, and stores what that queue grants. Ready when
    /// the next batch must run. `is_peer_gone` lets the throttle drop the requests of a
    /// disconnected client.
    pub fn poll_wait(
        &mut self,
        cx: &mut Context<'_>,
        is_peer_gone: impl FnOnce(&mut Context<'_>) -> bool,
    ) -> Poll<()> {
        match &mut self.wait {
            None => {}
            Some(Wait::Input(waiter)) => {
                self.input = Some(ready!(waiter.poll(cx.waker())));
                self.wait = None;
            }
            Some(Wait::Admission(waiter)) => {
                self.grants.admission = Some(ready!(waiter.poll(cx.waker())));
                self.wait = None;
            }
            Some(Wait::Cpu(waiter)) => {
                ready!(waiter.poll(cx.waker()));
                self.grants.cpu = CpuShare::Granted;
                self.wait = None;
            }
            // The waiter stays, so that a periodic check for stale requests does not cost its
            // position.
            Some(Wait::Throttle(waiter)) => {
                let permit = ready!(waiter.poll(cx));
                if let Some(waited) = &mut self.grants.throttled {
                    waited.permit = permit;
                    waited.is_peer_gone = is_peer_gone(cx);
                }
            }
        }
        Poll::Ready(())
    }

    /// Records input that arrived during a wait, because the throttle judges requests by their age.
    pub fn record_arrival(&mut self, bytes: usize) {
        if let Some(waited) = &mut self.grants.throttled {
            waited.record_arrival(bytes, Instant::now());
        }
    }
}

//! Flow control: decides when a connection's next request may run. Corresponds to Java's
//! `RequestThrottler` and `globalOutstandingLimit`. [`batch::BatchFlow`] applies all the checks to
//! the requests of one connection.
//!
//! # Why no queue can grow
//!
//! A request that may not run yet stays in its connection's receive buffer, and [`Blocked`] says
//! why. The server reads 64 KiB ahead of a blocked connection, to notice pings, and then TCP makes
//! the client wait. So a blocked request allocates nothing beyond that buffer, and each place where
//! a request can be has a bound:
//!
//! 1. **The receive buffer** holds the read-ahead, or one larger request. Such a request waits
//!    until the [`input_budget`] has reserved its length. The read-ahead shrinks while that budget
//!    is exhausted.
//! 2. **The wait queues** of [`input_budget`], `admission`, `scheduler` and `throttle` hold
//!    connections, not requests, and a connection is in at most one. The number of connections is
//!    limited.
//! 3. **The write path** (prep, log, quorum, apply, and a learner's link to the leader) is bounded
//!    by admission, and a member's backlog by the sync stage. Every write holds an admission permit
//!    until the transaction is applied or dropped, even if the connection closes first. Beyond the
//!    limit, a connection gets one small write in at a time, and large writes are admitted one by
//!    one. The total therefore exceeds the limit by at most one batch for each connection. A leader
//!    cannot stop reading a learner's link, which also carries acknowledgements, so each learner
//!    applies the limit to what it forwards, lowered to the window that the leader announces. A
//!    Java learner ignores the window, and is disconnected if its requests exhaust the leader's
//!    account for backlogs.
//! 4. A connection's request queue holds the requests behind its writes, and is limited by
//!    count and by the estimated `cost` of the responses. A read that is too expensive stays in the
//!    receive buffer instead.
//! 5. **The send buffer** blocks its connection above a high-water mark. Only watch events and the
//!    queued responses can add to it then. All send buffers are charged to the `buffer_budget`.
//!    While half of that budget is in use, the mark is lower and large reads wait. If the budget is
//!    exceeded anyway, the oldest output is evicted.
//!
//! # Why every wait ends
//!
//! A request passes admission first, then the scheduler, then Java's throttle, and keeps each grant
//! while waiting for the next. Nothing waits in the opposite order, and a connection that is
//! blocked by its own output or requests gives up all grants ([`pacer`]). So a client that does not
//! read delays only itself. The queues are FIFO, and freeing capacity wakes the head. While the
//! server makes a connection wait, the session does not expire (`liveness`).
//!
//! A large request reserves its input memory before all that, and keeps the reservation until
//! handled. A holder that stalls while others wait is evicted. A large read waits for output memory
//! without any grant, and for a limited time.
//!
//! Before all of these comes the `gate`, which holds a connection while this member has no contact
//! with a quorum. A held connection gives up all grants too, and is closed before its session can
//! expire.
//!
//! Latency is best effort. Cheap requests overtake the queues, so pings and ordinary clients wait
//! for about one slow request, and not for one from each connection. Slow requests get no fair
//! share: they run in order of arrival.

pub mod admission;
pub mod batch;
mod blocked;
pub mod buffer_budget;
pub mod connection_throttle;
pub mod cost;
pub mod gate;
pub mod input_budget;
#[cfg(test)]
mod interleaved;
pub mod liveness;
pub mod pacer;
pub mod scheduler;
pub mod throttle;
mod wait_queue;
#[cfg(all(test, feature = "loom"))]
mod weak_memory;

pub use blocked::Blocked;

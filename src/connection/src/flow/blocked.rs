//! The reasons for which a connection's next request has to wait.

/// Why a connection's next request stays in the receive buffer. A connection is blocked for one
/// reason at a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Blocked {
    /// This member has no leader, or its lease has run out: see `gate`.
    Quorum,
    /// The client has to read some responses first.
    Output,
    /// The connection's earlier requests have to complete, until fewer than `pending` remain.
    OwnRequests { pending: usize },
    /// The body of a large request is not read until this many bytes are reserved for the request.
    InputMemory { bytes: usize },
    /// A large read waits until other clients have received their responses.
    OutputMemory,
    /// A large write waits until the write path has capacity for this many bytes.
    Admission { bytes: usize },
    /// A slow request waits for its share of the I/O thread.
    Cpu,
    /// The request waits for a permit of `request_throttle_max_requests`.
    Throttle,
}

impl Blocked {
    /// Blocked until all earlier requests of the connection have completed.
    pub const UNTIL_IDLE: Blocked = Blocked::OwnRequests { pending: 1 };

    /// Whether the reason still holds for a connection with `pending_now` requests. `Output` never
    /// does, because the caller measures the send buffer again. A wait in a queue always does,
    /// until the next batch runs.
    #[inline]
    pub(crate) fn persists(self, pending_now: usize) -> bool {
        match self {
            Blocked::Output => false,
            Blocked::OwnRequests { pending } => pending_now >= pending,
            Blocked::Quorum
            | Blocked::InputMemory { .. }
            | Blocked::OutputMemory
            | Blocked::Admission { .. }
            | Blocked::Cpu
            | Blocked::Throttle => true,
        }
    }
}

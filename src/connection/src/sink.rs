//! The sending side of a connection's socket, as the pipeline sees it.

use std::io::{self, IoSlice};

/// A non-blocking output that any thread may write to. After `WouldBlock` the same bytes are
/// offered again.
pub trait Sink: Send + Sync {
    /// Sends as many bytes as the transport accepts now, and returns their number. `last` means
    /// that these are the final bytes, and that [`Sink::end`] follows.
    fn try_send(&self, bytes: &[u8], last: bool) -> io::Result<usize>;

    /// Like [`Sink::try_send`], for the concatenation of `slices`. No slice is empty.
    fn try_send_vectored(&self, slices: &[IoSlice<'_>], last: bool) -> io::Result<usize> {
        self.try_send(&slices[0], last && slices.len() == 1)
    }

    /// Shuts down the sending side.
    fn end(&self);

    /// Bytes that were sent but that the peer has not received yet.
    fn under_way(&self) -> usize {
        0
    }

    /// The part of [`Sink::under_way`] that has not left this machine. `None` unless the transport
    /// is TCP.
    fn unsent(&self) -> Option<usize> {
        None
    }

    /// Whether the transport is protected against eavesdropping.
    fn is_secure(&self) -> bool {
        false
    }
}

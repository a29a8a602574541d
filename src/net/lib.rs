//! Transports: the election port, the links between leader and learners, and HTTP, with their limits on connections.
//! Does not know what a packet or a request means. The client port is in `server`.

pub mod descriptors;
pub mod election;
pub mod fair_semaphore;
pub mod handshakes;
pub mod http;
pub mod io_thread;
pub mod listener;
mod park;
pub mod peer_auth;
pub mod peer_stream;
pub mod quorum;
pub mod reach;
pub mod resolve;
pub mod slots;

use std::sync::Arc;

use crate::fair_semaphore::FairSemaphore;

/// Whether the first bytes of a connection are a four-letter command.
#[derive(Debug, PartialEq, Eq)]
pub enum Detection {
    NoWord,
    /// Undecided until this many bytes have arrived.
    More(usize),
    /// A complete command.
    Word,
}

/// A guard that is dropped once its response is sent or abandoned.
pub type Held = Option<Box<dyn Send>>;

/// Handler for four-letter commands.
pub trait FourLetterHandler: Send + Sync {
    fn detect(&self, first: &[u8]) -> Detection;

    /// Whether this command may be slow. Slow commands run on a blocking thread.
    fn takes_long(&self, first: &[u8]) -> bool;

    /// For a command that is never rejected but is too expensive for an I/O thread: the semaphore under which the
    /// command runs on a blocking thread.
    fn turns(&self, _first: &[u8]) -> Option<Arc<FairSemaphore>> {
        None
    }

    /// Returns the text to send before closing, and a guard to hold until then. `first` must be a complete command.
    fn answer(&self, first: &[u8], asker: std::net::SocketAddr) -> (String, Held);
}

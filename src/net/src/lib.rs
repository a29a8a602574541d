//! Transports: the election port, the links between leader and learners, and HTTP, with their
//! limits on connections. Does not know what a packet or a request means. The client port is in
//! `server`.

pub mod descriptors;
pub mod election;
pub mod fair_semaphore;
pub mod handshakes;
pub mod http;
pub mod io_thread;
pub mod listener;
mod names;
mod park;
pub mod peer_auth;
mod peer_security;
pub mod peer_stream;
pub mod quorum;
mod reach;
pub mod resolve;
pub mod slots;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use proto::four_letter::Command;

use crate::fair_semaphore::FairSemaphore;

/// Whether the first bytes of a connection are a four-letter command.
#[derive(Debug, PartialEq, Eq)]
pub enum Detection {
    NoCommand,
    /// Undecided until this many bytes have arrived.
    More(usize),
    /// The command is complete, with its argument.
    Command(Command),
}

/// Handler for four-letter commands.
pub trait FourLetterHandler: Send + Sync {
    fn detect(&self, first: &[u8]) -> Detection;

    /// The pool under whose permit this command runs on a blocking thread. `None` if the command
    /// takes constant time, and may run on an I/O thread.
    fn pool(&self, command: Command) -> Option<Arc<FairSemaphore>>;

    /// Returns the text to send before closing.
    fn respond(&self, command: Command, argument: &[u8], remote: std::net::SocketAddr) -> String;
}

/// Fails with `TimedOut` unless `work` completes in time.
pub async fn within<T>(time: Duration, work: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    let why = || format!("no response within {time:?}");
    let done = tokio::time::timeout(time, work).await;
    done.map_err(|_| io::Error::new(io::ErrorKind::TimedOut, why()))?
}

fn denied(why: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> io::Error {
    io::Error::new(io::ErrorKind::PermissionDenied, why)
}

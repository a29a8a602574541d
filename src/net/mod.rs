//! Sockets and what comes through them. Knows frames, and that a connection may begin with a four-letter word instead
//! of one. What either means is decided elsewhere. Answers to `NIOServerCnxnFactory` and `NIOServerCnxn`.

pub mod client;
pub mod descriptors;
pub mod election;
mod handshakes;
pub mod http;
pub mod listener;
pub mod loops;
pub mod peer_auth;
pub mod peer_stream;
pub mod places;
pub mod quorum;
pub mod reach;
mod rest;
pub mod security;
mod socket;

use std::sync::Arc;

use crate::turns::Turns;

/// Whether the first bytes of a connection are a four-letter word.
#[derive(Debug, PartialEq, Eq)]
pub enum Heard {
    NoWord,
    /// Unknown before this many bytes have come.
    More(usize),
    /// A complete word.
    Word,
}

/// Dropped when the answer it belongs to is sent, or will never be.
pub type Held = Option<Box<dyn Send>>;

/// Answers to four-letter words.
pub trait Words: Send + Sync {
    fn hear(&self, first: &[u8]) -> Heard;

    /// Whether the answer to this word may take long. Then it is asked for on another thread.
    fn takes_long(&self, first: &[u8]) -> bool;

    /// For a word that is never refused, but is too much work for a thread that serves clients: it is asked for on another
    /// thread, in one of these turns.
    fn turns(&self, _first: &[u8]) -> Option<Arc<Turns>> {
        None
    }

    /// The text to send before closing, and what to hold until it is sent. `first` was a word.
    fn answer(&self, first: &[u8], asker: std::net::SocketAddr) -> (String, Held);
}

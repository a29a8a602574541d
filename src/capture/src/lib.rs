//! Reads the client protocol from a packet capture.
//!
//! `packets` finds the TCP segments in a file, `stream` joins those of one direction into frames,
//! and `conversation` pairs requests with responses. A capture may begin in the middle of a
//! connection, and may lack, repeat or reorder packets. This crate knows no tree.

#![forbid(unsafe_code)]

mod conversation;
mod packets;
mod stream;

use std::collections::BTreeMap;
use std::net::SocketAddr;

use base::ids::{ConnId, SessionId};
use conversation::Conversation;
pub use packets::{CaptureError, Packets, Segment};
use proto::EventType;
use proto::client::{ReplyHeader, RequestHeader};

/// Something that happened on a client's connection.
pub struct Message {
    pub conn: ConnId,
    pub client: SocketAddr,
    pub server: SocketAddr,
    pub content: Content,
}

pub enum Content {
    /// The capture has the connection from its beginning.
    Handshake(SessionId),
    Exchange(Exchange),
    /// The connection is encrypted, or has its first gap.
    Unreadable(Obstacle),
    /// At least this many responses and events cannot be compared.
    Skipped {
        why: Obstacle,
        responses: usize,
        events: usize,
    },
    Closed,
}

/// Why a part of the traffic cannot be read.
#[derive(Clone, Copy)]
pub enum Obstacle {
    Tls,
    LostPackets,
    /// The connection or the capture has ended before the response.
    Unanswered,
}

/// A request and its response.
pub struct Exchange {
    pub request: RequestHeader,
    pub request_body: Vec<u8>,
    pub response: ReplyHeader,
    pub response_body: Vec<u8>,
    /// The watch events since the previous response.
    pub events: Vec<Event>,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub struct Event {
    pub kind: EventType,
    pub path: String,
}

#[derive(Clone, Copy, PartialEq)]
pub enum Port {
    Plain,
    Secure,
}

/// The connections to the servers' client ports.
pub struct Connections {
    ports: BTreeMap<u16, Port>,
    /// By the addresses of the client and the server.
    open: BTreeMap<(SocketAddr, SocketAddr), Conversation>,
    last: ConnId,
}

impl Connections {
    pub fn new(ports: BTreeMap<u16, Port>) -> Connections {
        Connections {
            ports,
            open: BTreeMap::new(),
            last: ConnId(0),
        }
    }

    /// Appends the messages that the segment completes.
    pub fn push(&mut self, segment: &Segment, out: &mut Vec<Message>) {
        let is_from_client = self.ports.contains_key(&segment.to.port());
        let key @ (client, server) = if is_from_client {
            (segment.from, segment.to)
        } else {
            (segment.to, segment.from)
        };
        let Some(&port) = self.ports.get(&server.port()) else {
            return;
        };

        let opens = segment.is_syn && is_from_client;
        if opens && let Some(earlier) = self.open.remove(&key) {
            earlier.close(out);
        }
        if opens || !segment.payload.is_empty() {
            self.open.entry(key).or_insert_with(|| {
                self.last = ConnId(self.last.0.wrapping_add(1));
                Conversation::new(self.last, client, server, port, opens)
            });
        }

        if let Some(conversation) = self.open.get_mut(&key) {
            conversation.push(segment, out);
        }

        let closes = segment.is_reset || (segment.is_fin && !is_from_client);
        if closes && let Some(conversation) = self.open.remove(&key) {
            conversation.close(out);
        }
    }

    pub fn finish(self, out: &mut Vec<Message>) {
        self.open
            .into_values()
            .for_each(|conversation| conversation.close(out));
    }
}

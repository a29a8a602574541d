//! Sorts messages by zxid within a window, and keeps the order of each connection.
//!
//! A capture is only roughly in that order: a server has many sending threads, and some clients
//! read slowly.

use std::collections::{BTreeMap, HashMap};

use base::ids::{ConnId, Zxid};
use capture::{Content, Message, Obstacle};
use datatree::ops::Write;

const WINDOW_BYTES: usize = 32 << 20;

/// A point in the history. A write comes before the reads that see it.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Position {
    zxid: Zxid,
    is_applied: bool,
}

#[derive(Default)]
pub(super) struct ZxidOrder {
    /// By position, and then by arrival.
    window: BTreeMap<(Position, u64), Box<Message>>,
    latest: HashMap<ConnId, Position>,
    /// The position of the last response on any connection.
    current: Position,
    arrivals: u64,
    bytes: usize,
}

impl ZxidOrder {
    pub(super) fn push(&mut self, message: Message) {
        let latest = self.latest.entry(message.conn).or_default();
        if let Content::Exchange(exchange) = &message.content {
            let zxid = exchange.response.zxid;
            let is_applied = Write::of(exchange.request.op).is_none();
            // A connection's position never goes back, so the window keeps that connection's order.
            *latest = Position { zxid, is_applied }.max(*latest);
            self.current = *latest;
        } else if let Content::Skipped {
            why: Obstacle::Unanswered,
            ..
        } = message.content
        {
            // The connection's watches fire until its end.
            *latest = self.current.max(*latest);
        }

        let key = (*latest, self.arrivals);
        if matches!(message.content, Content::Closed) {
            self.latest.remove(&message.conn);
        }
        self.arrivals += 1;
        self.bytes += bytes_of(&message);
        self.window.insert(key, Box::new(message));
    }

    pub(super) fn is_full(&self) -> bool {
        self.bytes > WINDOW_BYTES
    }

    pub(super) fn pop(&mut self) -> Option<Message> {
        let (_, message) = self.window.pop_first()?;
        self.bytes -= bytes_of(&message);
        Some(*message)
    }
}

fn bytes_of(message: &Message) -> usize {
    let Content::Exchange(exchange) = &message.content else {
        return size_of::<Message>();
    };
    let events: usize = exchange
        .events
        .iter()
        .map(|event| size_of_val(event) + event.path.len())
        .sum();
    size_of::<Message>() + exchange.request_body.len() + exchange.response_body.len() + events
}

//! Newtypes for numbers that must not be mixed up. On the wire and in JSON, each is its plain
//! number.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::atomics::{AtomicI64, Ordering};

/// Parses the 64 bits of an id from hexadecimal, with or without `0x`.
pub fn parse_hex(text: &str) -> Option<i64> {
    let digits = text.trim_prefix("0x");
    u64::from_str_radix(digits, 16).ok().map(|bits| bits as i64)
}

/// A transaction id: the leader's epoch in the upper 32 bits, a counter in the lower 32. Only this
/// file knows the layout.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct Zxid(pub i64);

impl Zxid {
    pub const ZERO: Zxid = Zxid(0);
    /// Java's -1, in packets and responses that refer to no transaction.
    pub const NONE: Zxid = Zxid(-1);
    pub const MAX: Zxid = Zxid(i64::MAX);
    const COUNTER_BITS: u32 = 32;

    pub const fn new(epoch: Epoch, counter: u32) -> Self {
        Zxid((epoch.0 << Self::COUNTER_BITS) | counter as i64)
    }

    /// Parses what `{:x}` prints, as in the names of files.
    pub fn from_hex(digits: &str) -> Option<Zxid> {
        i64::from_str_radix(digits, 16).ok().map(Zxid)
    }

    pub const fn epoch(self) -> Epoch {
        Epoch(self.0 >> Self::COUNTER_BITS)
    }

    pub const fn counter(self) -> u32 {
        self.0 as u32
    }

    #[must_use]
    pub const fn next(self) -> Self {
        Zxid(self.0 + 1)
    }

    #[must_use]
    pub const fn previous(self) -> Self {
        Zxid(self.0 - 1)
    }

    /// Whether this zxid follows `last` without a gap, as the next number or the first zxid of a
    /// later epoch. When the counter overflows, a standalone server continues with the next number
    /// instead of starting a new epoch.
    pub fn follows(self, last: Zxid) -> bool {
        let is_next = last.0.checked_add(1) == Some(self.0);
        let begins_later_epoch = self.epoch() > last.epoch() && self.counter() == 1;
        is_next || begins_later_epoch
    }
}

impl fmt::Display for Zxid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "0x{:x}", self.0)
    }
}

impl fmt::LowerHex for Zxid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// A [`Zxid`] that threads share.
#[derive(Debug, Default)]
pub struct AtomicZxid(AtomicI64);

impl AtomicZxid {
    pub fn new(zxid: Zxid) -> Self {
        AtomicZxid(AtomicI64::new(zxid.0))
    }

    #[inline]
    pub fn load(&self, order: Ordering) -> Zxid {
        Zxid(self.0.load(order))
    }

    #[inline]
    pub fn store(&self, zxid: Zxid, order: Ordering) {
        self.0.store(zxid.0, order);
    }

    pub fn swap(&self, zxid: Zxid, order: Ordering) -> Zxid {
        Zxid(self.0.swap(zxid.0, order))
    }

    pub fn fetch_min(&self, zxid: Zxid, order: Ordering) -> Zxid {
        Zxid(self.0.fetch_min(zxid.0, order))
    }

    pub fn fetch_max(&self, zxid: Zxid, order: Ordering) -> Zxid {
        Zxid(self.0.fetch_max(zxid.0, order))
    }

    /// Atomically replaces the zxid with the result of `change`. Calls `change` again if another
    /// thread has stored a zxid meanwhile.
    pub fn update(&self, order: Ordering, change: impl Fn(Zxid) -> Zxid) {
        let change = |bits| Some(change(Zxid(bits)).0);
        let _ = self.0.try_update(order, Ordering::Relaxed, change);
    }
}

/// An epoch number. Each leader starts a new epoch.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct Epoch(pub i64);

impl Epoch {
    pub const ZERO: Epoch = Epoch(0);

    #[must_use]
    pub const fn next(self) -> Self {
        Epoch(self.0 + 1)
    }
}

impl fmt::Display for Epoch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// A client's session, which can outlive its connections.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct SessionId(pub i64);

impl SessionId {
    /// For requests of the server itself, and for connections without a session.
    pub const NONE: SessionId = SessionId(0);

    /// The low byte of the id of the server that created the session.
    pub const fn server_byte(self) -> u8 {
        (self.0 >> 56) as u8
    }

    /// Parses a session id as hexadecimal, with or without `0x`, or else as decimal. Kazoo and
    /// Java's AdminServer show decimal ids, which are negative or too long to be taken for
    /// hexadecimal.
    pub fn parse(text: &str) -> Option<SessionId> {
        parse_hex(text).or_else(|| text.parse().ok()).map(SessionId)
    }
}

impl fmt::Display for SessionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "0x{:x}", self.0)
    }
}

impl fmt::LowerHex for SessionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// A client's request id, which the server only echoes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Xid(pub i32);

impl Xid {
    pub const NOTIFICATION: Xid = Xid(-1);
    pub const PING: Xid = Xid(-2);
}

/// Identifies a connection within this process. The id is not reused while the connection exists.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ConnId(pub u32);

/// The id of a member: N of `server.N`, and the content of `myid`.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct ServerId(pub i64);

impl ServerId {
    /// Formats ids as `1, 2, 3`.
    pub fn list(ids: impl Iterator<Item = ServerId>) -> String {
        let ids: Vec<String> = ids.map(|id| id.to_string()).collect();
        ids.join(", ")
    }
}

impl fmt::Display for ServerId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Identifies a connection between a learner and its leader, on either side. Ids are not reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LinkId(pub u64);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn follows_detects_gaps() {
        let z = |epoch, counter| Zxid::new(Epoch(epoch), counter);
        let cases = [
            (z(0, 0), z(0, 1), true),
            (z(0, 0), z(1, 1), true),
            (z(1, 0), z(1, 1), true),
            (z(1, 7), z(1, 8), true),
            (z(1, 7), z(3, 1), true),
            (z(1, u32::MAX), z(2, 0), true),
            (z(1, u32::MAX), z(2, 1), true),
            (z(1, 7), z(1, 7), false),
            (z(1, 7), z(1, 9), false),
            (z(1, 7), z(2, 2), false),
            (z(1, 7), z(2, 0), false),
            (z(2, 7), z(1, 1), false),
            (Zxid(i64::MAX), Zxid(i64::MIN), false),
        ];
        for (last, next, expected) in cases {
            assert_eq!(next.follows(last), expected, "{last} {next}");
        }
    }
}

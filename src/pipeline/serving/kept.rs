//! What this server keeps because connections do not go on, of all of them together: answers that they do not take, and
//! requests of which the end does not come. Each has a bound of its own, but there may be thousands.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use crate::locks::Mutex;

use crate::ids::ConnId;

pub struct Kept {
    bytes: AtomicUsize,
    bytes_max: usize,
    /// Connections with many bytes, those first that have had them for longest.
    conns: Mutex<VecDeque<ConnId>>,
}

impl Kept {
    pub fn new(bytes_max: usize) -> Kept {
        Kept {
            bytes: AtomicUsize::new(0),
            bytes_max,
            conns: Mutex::default(),
        }
    }

    /// Notes the bytes of a connection: 0 unless they are many.
    pub fn change(&self, conn: ConnId, before: usize, now: usize) {
        self.bytes.fetch_add(now, Ordering::Relaxed);
        self.bytes.fetch_sub(before, Ordering::Relaxed);
        match (before, now) {
            (0, 1..) => self.conns.lock().push_back(conn),
            (1.., 0) => self.conns.lock().retain(|other| *other != conn),
            _ => {}
        }
    }

    /// Notes memory that several connections keep together.
    pub fn share(self: &Arc<Self>, bytes: usize) -> Share {
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
        Share {
            kept: self.clone(),
            bytes,
        }
    }

    fn is_too_much(&self) -> bool {
        self.bytes.load(Ordering::Relaxed) > self.bytes_max
    }

    /// The connection that has had many bytes for longest, if all together have too many.
    pub fn next_to_go(&self) -> Option<ConnId> {
        match self.is_too_much() {
            true => self.conns.lock().pop_front(),
            false => None,
        }
    }
}

/// Memory that several connections keep together, as long as one of them does.
pub struct Share {
    kept: Arc<Kept>,
    bytes: usize,
}

impl Drop for Share {
    fn drop(&mut self) {
        self.kept.bytes.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

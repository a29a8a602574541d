//! Server-wide memory budget, used for unsent responses and for partial requests. Each connection has its own limit,
//! but there may be thousands of connections.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use base::ids::ConnId;
use base::locks::Mutex;

pub struct MemoryBudget {
    bytes: AtomicUsize,
    bytes_max: usize,
    /// Connections with large buffers, in eviction order: the longest-standing first.
    conns: Mutex<VecDeque<ConnId>>,
}

impl MemoryBudget {
    pub fn new(bytes_max: usize) -> MemoryBudget {
        MemoryBudget {
            bytes: AtomicUsize::new(0),
            bytes_max,
            conns: Mutex::default(),
        }
    }

    /// Updates a connection's charge. Pass 0 for a small buffer.
    pub fn change(&self, conn: ConnId, before: usize, now: usize) {
        self.bytes.fetch_add(now, Ordering::Relaxed);
        self.bytes.fetch_sub(before, Ordering::Relaxed);
        match (before, now) {
            (0, 1..) => self.conns.lock().push_back(conn),
            (1.., 0) => self.conns.lock().retain(|other| *other != conn),
            _ => {}
        }
    }

    /// Charges memory that several connections share.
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

    /// If the budget is exceeded, returns the connection to evict: the one that has held a large buffer the longest.
    pub fn next_to_evict(&self) -> Option<ConnId> {
        if self.is_too_much() {
            self.conns.lock().pop_front()
        } else {
            None
        }
    }
}

/// A charge for shared memory, released when the last connection drops it.
pub struct Share {
    kept: Arc<MemoryBudget>,
    bytes: usize,
}

impl Drop for Share {
    fn drop(&mut self) {
        self.kept.bytes.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

/// The charge for one buffer of one connection. Released when dropped.
pub struct BufferCharge {
    budget: Arc<MemoryBudget>,
    conn: ConnId,
    bytes: AtomicUsize,
}

impl BufferCharge {
    pub fn new(budget: Arc<MemoryBudget>, conn: ConnId) -> BufferCharge {
        let bytes = AtomicUsize::new(0);
        BufferCharge {
            budget,
            conn,
            bytes,
        }
    }

    pub fn bytes(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }

    pub fn set(&self, bytes: usize) {
        if bytes != self.bytes() {
            let before = self.bytes.swap(bytes, Ordering::Relaxed);
            self.budget.change(self.conn, before, bytes);
        }
    }
}

impl Drop for BufferCharge {
    fn drop(&mut self) {
        self.set(0);
    }
}

//! Records pauses, on the session clock, during which this server could not receive heartbeats. Each session is
//! credited the time that it lost, and no more, so frequent pauses cannot keep a dead session alive.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicI64, Ordering};

use base::locks::Mutex;

#[derive(Default)]
pub struct PauseDetector {
    /// Newest last.
    gaps: Mutex<VecDeque<Gap>>,
    /// Time of the last check; 0 before the first.
    looked_at_ms: AtomicI64,
}

struct Gap {
    until_ms: i64,
    length_ms: i64,
    /// True if the whole process or machine was paused, false if only an I/O thread was blocked on the disk.
    is_of_all: bool,
}

/// More than the disk causes during the lifetime of almost any session.
const GAPS_MAX: usize = 1024;
/// Sessions are checked every second. A gap this long between checks means that the whole process was paused.
const STOOD_STILL_MS: i64 = 2000;

impl PauseDetector {
    pub fn own_clients(&self, until_ms: i64, length_ms: i64) {
        self.add(Gap {
            until_ms,
            length_ms,
            is_of_all: false,
        });
    }

    pub fn look(&self, now_ms: i64) {
        let before = self.looked_at_ms.swap(now_ms, Ordering::Relaxed);
        if before != 0 && now_ms - before >= STOOD_STILL_MS {
            self.add(Gap {
                until_ms: now_ms,
                length_ms: now_ms - before,
                is_of_all: true,
            });
        }
    }

    fn add(&self, gap: Gap) {
        let mut gaps = self.gaps.lock();
        if gaps.len() >= GAPS_MAX {
            gaps.pop_front();
        }
        gaps.push_back(gap);
    }

    /// Total pause time since `since_ms`. Disk stalls count only for a session that is connected to this server.
    pub fn since(&self, since_ms: i64, is_connected: bool) -> i64 {
        let gaps = self.gaps.lock();
        let newer = gaps.iter().rev().take_while(|gap| gap.until_ms > since_ms);
        newer
            .filter(|gap| gap.is_of_all || is_connected)
            .map(|gap| gap.length_ms.min(gap.until_ms - since_ms))
            .sum()
    }
}

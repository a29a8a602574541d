//! Tracks how much can still be written before the disk is full. The log writer polls the free space periodically, and
//! more often as it shrinks. Admitting a request only compares two numbers.

use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};

use base::injected_bug::{InjectedBug, is_enabled};
use datatree::ops::{self, Write};
use storage::{Headroom, Log};

use crate::journal::Journal;

/// Maximum age of a free-space reading, since other processes write to the disk too.
const LOOK_US: u64 = 100_000;
/// Poll again after 1/`LOOK_PART` of the remaining space has been written.
const LOOK_PART: i64 = 16;
/// An early warning is logged below this multiple of the reserve, and re-armed at twice as much.
const SCARCE_TIMES: i64 = 8;
/// A shortage ends when the disk has twice its reserve free, or has not been below the reserve for this long.
const RECOVERY_US: u64 = 1_000_000;

pub struct Space {
    /// Bytes of transactions that still fit. The open group is not subtracted yet.
    left: AtomicI64,
    /// The part of `left` that is reserved for requests that free space.
    reserved: AtomicI64,
    look_below: AtomicI64,
    look_at_us: AtomicU64,
    on_log_disk: Shortage,
    /// Used only if the state is on a separate disk.
    on_state_disk: Shortage,
}

/// The low-space state of one disk.
#[derive(Default)]
struct Shortage {
    is_low: AtomicBool,
    is_scarce: AtomicBool,
    /// When free space was last seen below the reserve.
    refused_at_us: AtomicU64,
}

impl Default for Space {
    /// Unlimited until the disk is first polled.
    fn default() -> Space {
        Space {
            left: AtomicI64::new(i64::MAX),
            reserved: AtomicI64::new(0),
            look_below: AtomicI64::new(i64::MAX),
            look_at_us: AtomicU64::new(0),
            on_log_disk: Shortage::default(),
            on_state_disk: Shortage::default(),
        }
    }
}

impl Space {
    /// Subtracts what is about to be written.
    pub fn take(&self, bytes: usize) {
        if !is_enabled(InjectedBug::SpaceLookedAtRarely) {
            self.left.fetch_sub(bytes as i64, Ordering::Relaxed);
        }
    }

    pub fn left(&self) -> i64 {
        self.left.load(Ordering::Relaxed)
    }

    /// Remaining bytes, excluding the reserve.
    pub fn left_to_all(&self) -> i64 {
        self.left() - self.reserved.load(Ordering::Relaxed)
    }

    /// Whether writes that do not free space are rejected.
    pub fn is_low(&self) -> bool {
        self.on_log_disk.is_low() || self.on_state_disk.is_low()
    }

    pub fn wants_a_look(&self, now_us: u64) -> bool {
        if is_enabled(InjectedBug::SpaceLookedAtRarely) {
            return false;
        }
        now_us >= self.look_at_us.load(Ordering::Relaxed)
            || self.left() < self.look_below.load(Ordering::Relaxed)
    }

    /// Records a free-space reading. `for_state` is the reading for the state's disk, if that is a separate one. A full
    /// state disk never blocks deletes: they stay in the log until their checkpoint fits.
    pub fn note(&self, now_us: u64, left: Headroom, for_state: Option<Headroom>) {
        let (mut reserved, mut step) = (left.reserved, look_step(left));
        if let Some(state) = for_state {
            reserved = reserved.max(left.bytes - (state.bytes - state.reserved));
            step = step.min(look_step(state));
        }
        self.reserved.store(reserved, Ordering::Relaxed);
        self.left.store(left.bytes, Ordering::Relaxed);
        self.look_below.store(left.bytes - step, Ordering::Relaxed);
        self.look_at_us.store(now_us + LOOK_US, Ordering::Relaxed);
        if let Some(relief) = self.note_shortages(now_us, left, for_state) {
            tracing::warn!("{relief}");
        }
    }

    /// Returns a message to log if a disk has recovered.
    fn note_shortages(
        &self,
        now_us: u64,
        left: Headroom,
        for_state: Option<Headroom>,
    ) -> Option<&'static str> {
        let for_log = self.on_log_disk.note(now_us, left, "dataLogDir");
        let for_state =
            for_state.is_some_and(|left| self.on_state_disk.note(now_us, left, "dataDir"));
        let lows = (self.on_log_disk.is_low(), self.on_state_disk.is_low());
        (for_log || for_state).then_some(match lows {
            (false, false) => "there is room on the disk again: accepting writes",
            (true, _) => "dataDir has room again, but the disk of dataLogDir is still nearly full",
            (_, true) => "dataLogDir has room again, but the disk of dataDir is still nearly full",
        })
    }
}

/// The remaining bytes and the reserve, both excluding the space set aside for compaction. Margins are multiples of
/// this reserve, so they do not grow with the tree.
fn without_merge(left: Headroom) -> (i64, i64) {
    (
        left.bytes - left.for_compaction,
        left.reserved - left.for_compaction,
    )
}

/// How many bytes may be written before the next poll.
fn look_step(left: Headroom) -> i64 {
    let (bytes, reserved) = without_merge(left);
    bytes.max(reserved) / LOOK_PART
}

impl Shortage {
    fn is_low(&self) -> bool {
        self.is_low.load(Ordering::Relaxed)
    }

    /// `dir` is the setting that names a directory on this disk. Returns whether a shortage has just ended.
    fn note(&self, now_us: u64, left: Headroom, dir: &str) -> bool {
        let (bytes, reserved) = without_merge(left);
        self.tell_in_time(bytes, reserved, dir);
        if bytes < reserved {
            self.refused_at_us.store(now_us, Ordering::Relaxed);
        }
        // Hysteresis, so that the state does not flap.
        let was_low = self.is_low();
        let lingers = was_low && now_us < self.refused_at_us.load(Ordering::Relaxed) + RECOVERY_US;
        let is_low = bytes < if lingers { 2 * reserved } else { reserved };
        if is_low == was_low {
            return false;
        }
        self.is_low.store(is_low, Ordering::Relaxed);
        if is_low {
            tracing::error!(
                "the disk is nearly full: refusing writes other than deletes until there is room; free space where \
                 {dir} is, or delete nodes"
            );
        }
        was_low
    }

    fn tell_in_time(&self, bytes: i64, reserved: i64, dir: &str) {
        let was_scarce = self.is_scarce.load(Ordering::Relaxed);
        let times = if was_scarce { 2 } else { 1 } * SCARCE_TIMES;
        let is_scarce = bytes < times * reserved;
        if is_scarce == was_scarce {
            return;
        }
        self.is_scarce.store(is_scarce, Ordering::Relaxed);
        if is_scarce && bytes >= reserved {
            tracing::warn!(
                "the disk is filling up: writes will be refused after another {} MiB of transactions; free space \
                 where {dir} is",
                (bytes - reserved) >> 20
            );
        }
    }
}

impl Journal {
    /// Polls the free space. The caller must hold the log's lock.
    pub fn poll_free_space(&self, log: &Log) {
        let now_us = self.epoch.elapsed().as_micros() as u64;
        let log = log.handle();
        self.space
            .note(now_us, log.left(), log.state_disk_headroom());
    }

    /// Call about once a second, to cover periods without writes.
    pub fn poll_free_space_if_idle(&self) {
        // If the log is locked, its writer polls.
        if let Some(held) = self.disk.try_log()
            && let Some(log) = &*held
        {
            self.poll_free_space(log);
        }
    }

    /// Bytes that may still be written, excluding the reserve.
    pub fn space_left(&self) -> i64 {
        self.space.left_to_all()
    }

    pub fn is_out_of_space(&self) -> bool {
        self.space.is_low()
    }

    /// Whether the log's disk is low on space, in which case purging the log helps.
    pub fn is_log_out_of_space(&self) -> bool {
        self.space.on_log_disk.is_low()
    }

    /// Whether even the reserve is used up.
    pub fn refuses_deletes(&self) -> bool {
        self.space.left() < 0
    }

    /// Whether to reject this write for lack of disk space. Writes are rejected well before the log becomes unwritable,
    /// so that acknowledged transactions can still be persisted. Deletes, and new sessions for clients that want to
    /// delete, may use the reserve. `waiting` is the size of the open group.
    pub fn refuses(&self, op: Write, body: &[u8], waiting: usize) -> bool {
        let left = self.space.left().saturating_sub_unsigned(waiting as u64);
        if left >= self.space.reserved.load(Ordering::Relaxed) {
            return false;
        }
        match op {
            Write::CloseSession => false,
            Write::CreateSession if is_enabled(InjectedBug::SessionsNeedSpace) => true,
            Write::Delete | Write::TryRemove | Write::RemoveRecursive | Write::CreateSession => {
                left < 0
            }
            Write::Multi => left < 0 || !ops::only_deletes(body),
            _ => true,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEFT: Headroom = Headroom {
        bytes: 1 << 20,
        reserved: 1 << 16,
        for_compaction: 0,
    };

    #[test]
    fn large_compaction_reserve_does_not_delay_recovery() {
        let space = Space::default();
        let for_compaction = 1 << 30;
        let reserved = LEFT.reserved + for_compaction;
        let is_low = |bytes| {
            space.note(
                0,
                Headroom {
                    bytes,
                    reserved,
                    for_compaction,
                },
                None,
            );
            space.is_low()
        };
        let lows = [reserved - 1, reserved + 1, reserved + LEFT.reserved].map(is_low);
        assert_eq!(lows, [true, true, false]);
    }

    /// Otherwise a leader that accepts every write would step down again and again.
    #[test]
    fn a_shortage_ends_when_no_write_was_refused_for_a_second() {
        let space = Space::default();
        let is_low = |(ms, beyond): (u64, i64)| {
            let bytes = LEFT.reserved + beyond;
            space.note(ms * 1000, Headroom { bytes, ..LEFT }, None);
            space.is_low()
        };
        let looks = [(5000, -1), (5900, 1), (5950, -1), (6900, 1), (7000, 1)];
        assert_eq!(looks.map(is_low), [true, true, true, true, false]);
    }

    #[test]
    fn full_state_disk_allows_deletes_and_does_not_purge_log() {
        let space = Space::default();
        space.note(0, LEFT, Some(Headroom { bytes: -1, ..LEFT }));
        assert!(space.left_to_all() < 0 && space.is_low());
        assert!(space.left() == LEFT.bytes && !space.on_log_disk.is_low());
        let bytes = 2 * LEFT.bytes;
        space.note(0, LEFT, Some(Headroom { bytes, ..LEFT }));
        assert!(space.left_to_all() == LEFT.bytes - LEFT.reserved && !space.is_low());
    }

    #[test]
    fn recovery_is_logged_only_when_both_disks_have_room() {
        let space = Space::default();
        let full = Headroom { bytes: 0, ..LEFT };
        let told = |log, state| {
            space
                .note_shortages(0, log, Some(state))
                .unwrap_or("nothing")
        };
        assert_eq!(told(full, full), "nothing");
        assert!(told(LEFT, full).ends_with("dataDir is still nearly full"));
        assert_eq!(told(LEFT, full), "nothing");
        assert!(told(full, LEFT).ends_with("dataLogDir is still nearly full"));
        assert!(told(LEFT, LEFT).ends_with("accepting writes"));
        assert_eq!(told(LEFT, LEFT), "nothing");
    }

    #[test]
    fn low_space_warning_is_logged_once() {
        let space = Space::default();
        let tells = |times| {
            let bytes = times * LEFT.reserved;
            space.note(0, Headroom { bytes, ..LEFT }, None);
            space.on_log_disk.is_scarce.load(Ordering::Relaxed)
        };
        let told = [9, 7, 9, 15, 17, 9, 7].map(tells);
        assert_eq!(told, [false, true, true, true, false, false, true]);
        assert!(!space.is_low());
    }

    #[test]
    fn free_space_is_polled_by_bytes_written_and_by_time() {
        let space = Space::default();
        assert!(space.wants_a_look(0), "never yet");
        space.note(5, LEFT, None);
        assert!(!space.wants_a_look(6));
        space.take(1 << 15);
        assert!(!space.wants_a_look(6));
        space.take((1 << 15) + 1);
        assert!(space.wants_a_look(6));
        space.note(6, LEFT, None);
        assert!(!space.wants_a_look(7) && space.wants_a_look(6 + LOOK_US));
    }
}

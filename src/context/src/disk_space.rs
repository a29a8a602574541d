//! Tracks how much can still be written before the disk is full. The log writer polls the free
//! space periodically, and more often as it shrinks. Admitting a request only compares two numbers.

use std::time::Duration;

use base::atomics::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use base::time::{AtomicTime, SessionClock, SessionTime};
use datatree::ops::{self, Write};
use storage::{Headroom, LogHandle};

/// Maximum age of a free-space reading, since other processes write to the disk too.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The disk is polled again after 1/`POLL_PART` of the remaining space has been written.
const POLL_PART: i64 = 16;
/// An early warning begins below this multiple of the reserve, and ends at twice as much.
const SCARCE_TIMES: i64 = 8;
/// A shortage ends when the disk has twice its reserve free, or has not been below the reserve for
/// this long.
const RECOVERY: Duration = Duration::from_secs(1);

/// The latest reading of the free disk space, less what has been written since.
pub struct DiskSpace {
    /// Bytes of transactions that still fit. The open group is not subtracted yet.
    left: AtomicI64,
    /// The part of `left` that is reserved for requests that free space.
    reserved: AtomicI64,
    /// The next poll is due when `left` falls below this value, or at `poll_at`.
    poll_below: AtomicI64,
    poll_at: AtomicTime<SessionClock>,
    /// The size of the tree at the last poll, and when the checkpoint thread last reserved space
    /// for a snapshot.
    tree_bytes: AtomicU64,
    reserved_tree_bytes: AtomicU64,
    on_log_disk: Shortage,
    /// Used only if the state is on a separate disk.
    on_state_disk: Shortage,
}

/// The low-space state of one disk.
#[derive(Default)]
struct Shortage {
    /// Whether the free space is below the reserve, or has not yet recovered. See [`RECOVERY`].
    is_low: AtomicBool,
    /// Whether the early warning applies. See [`SCARCE_TIMES`].
    is_scarce: AtomicBool,
    /// When free space was last seen below the reserve.
    refused_at: AtomicTime<SessionClock>,
}

impl Default for DiskSpace {
    /// Unlimited until the disk is first polled.
    fn default() -> DiskSpace {
        DiskSpace {
            left: AtomicI64::new(i64::MAX),
            reserved: AtomicI64::new(0),
            poll_below: AtomicI64::new(i64::MAX),
            poll_at: AtomicTime::default(),
            tree_bytes: AtomicU64::new(0),
            reserved_tree_bytes: AtomicU64::new(u64::MAX),
            on_log_disk: Shortage::default(),
            on_state_disk: Shortage::default(),
        }
    }
}

impl DiskSpace {
    /// Subtracts what is about to be written.
    pub fn take(&self, bytes: usize) {
        self.left.fetch_sub(bytes as i64, Ordering::Relaxed);
    }

    #[inline]
    pub(crate) fn left(&self) -> i64 {
        self.left.load(Ordering::Relaxed)
    }

    /// Remaining bytes, excluding the reserve.
    pub(crate) fn left_above_reserve(&self) -> i64 {
        self.left() - self.reserved.load(Ordering::Relaxed)
    }

    /// Whether writes that do not free space are rejected.
    pub fn is_low(&self) -> bool {
        self.on_log_disk.is_low() || self.on_state_disk.is_low()
    }

    /// The text of the alarm while writes are refused.
    pub fn refusal(&self) -> Option<String> {
        let dir = self.directory_where(Shortage::is_low)?;
        Some(format!(
            "only deletes are accepted, for lack of disk space: free space where {dir} is, or delete znodes"
        ))
    }

    /// The text of the early warning, which lasts through a shortage.
    pub fn warning(&self) -> Option<String> {
        let dir = self.directory_where(|disk| disk.is_scarce.load(Ordering::Relaxed))?;
        Some(format!(
            "the disk is filling up: writes will be refused after another {} MiB of transactions; free space where \
             {dir} is",
            self.left_above_reserve().max(0) >> 20
        ))
    }

    /// Returns the name of the setting for the first disk on which the condition `holds`.
    fn directory_where(&self, holds: fn(&Shortage) -> bool) -> Option<&'static str> {
        let of_log = holds(&self.on_log_disk).then_some("dataLogDir");
        of_log.or(holds(&self.on_state_disk).then_some("dataDir"))
    }

    /// Whether even the reserve is used up.
    pub fn is_exhausted(&self) -> bool {
        self.left() < 0
    }

    /// Whether to reject this write for lack of disk space. Writes are rejected well before the log
    /// becomes unwritable, so that acknowledged transactions can still be persisted. Deletes, and
    /// new sessions for clients that want to delete, may use the reserve. `waiting` is the size of
    /// the open group.
    #[inline]
    pub fn refuses(&self, op: Write, body: &[u8], waiting: usize) -> bool {
        let left = self.left().saturating_sub_unsigned(waiting as u64);
        if left >= self.reserved.load(Ordering::Relaxed) {
            return false;
        }

        match op {
            Write::CloseSession => false,
            Write::Delete | Write::TryRemove | Write::RemoveRecursive | Write::CreateSession => {
                left < 0
            }
            Write::Multi => left < 0 || !ops::only_deletes(body),
            _ => true,
        }
    }

    /// Whether a session must not resume here, because there is no space for the fence, the
    /// transaction that a resumed session logs. Fences leave the end of the reserve alone, so that
    /// clients which reconnect in a loop cannot keep a new session from deleting.
    pub fn refuses_fence(&self, waiting: usize) -> bool {
        const KEPT_BYTES_MAX: i64 = 1 << 20;
        let kept = KEPT_BYTES_MAX.min(self.reserved.load(Ordering::Relaxed) / 4);
        self.left().saturating_sub_unsigned(waiting as u64) < kept
    }

    pub fn is_poll_due(&self, now: SessionTime) -> bool {
        now >= self.poll_at.load(Ordering::Relaxed)
            || self.left() < self.poll_below.load(Ordering::Relaxed)
    }

    /// Records that the disk budget has space set aside for a snapshot of this size.
    pub fn set_reserved_tree(&self, bytes: u64) {
        self.reserved_tree_bytes.store(bytes, Ordering::Relaxed);
        self.tree_bytes.store(bytes, Ordering::Relaxed);
    }

    /// Reads and records the free space, less the `backlog_bytes` that the log has yet to write.
    ///
    /// Also sets space aside for what the tree has grown since [`DiskSpace::set_reserved_tree`].
    /// The checkpoint thread may be busy for seconds, and the tree must not outgrow the space for
    /// its snapshot meanwhile. `tree_bytes` is `None` if the tree is locked, and then the size at
    /// the last poll is used.
    pub fn poll(
        &self,
        now: SessionTime,
        log: &LogHandle,
        tree_bytes: Option<u64>,
        backlog_bytes: usize,
    ) {
        let tree_bytes = tree_bytes.unwrap_or_else(|| self.tree_bytes.load(Ordering::Relaxed));
        self.tree_bytes.store(tree_bytes, Ordering::Relaxed);
        let grown = tree_bytes.saturating_sub(self.reserved_tree_bytes.load(Ordering::Relaxed));

        let mut left = log.left();
        left.bytes -= backlog_bytes as i64;
        match log.state_disk_headroom() {
            None => self.note(now, left.reserving(grown), None),
            // Twice: see `Files::set_tree_bytes`.
            Some(other) => self.note(now, left, Some(other.reserving(2 * grown))),
        }
    }

    /// Records a free-space reading. `for_state` is the reading for the state's disk, if that is a
    /// separate one. A full state disk never blocks deletes: they stay in the log until a snapshot
    /// fits.
    pub fn note(&self, now: SessionTime, left: Headroom, for_state: Option<Headroom>) {
        let mut reserved = left.reserved;
        let mut step = poll_step(left);
        if let Some(state) = for_state {
            // Raise the reserve, so that writes are refused as soon as either disk reaches its own
            // reserve.
            reserved = reserved.max(left.bytes - (state.bytes - state.reserved));
            step = step.min(poll_step(state));
        }

        self.reserved.store(reserved, Ordering::Relaxed);
        self.left.store(left.bytes, Ordering::Relaxed);
        self.poll_below.store(left.bytes - step, Ordering::Relaxed);
        self.poll_at.store(now + POLL_INTERVAL, Ordering::Relaxed);

        if let Some(relief) = self.note_shortages(now, left, for_state) {
            tracing::warn!("{relief}");
        }
    }

    /// Updates the low-space state of both disks. Returns a message to log if a disk has recovered.
    fn note_shortages(
        &self,
        now: SessionTime,
        left: Headroom,
        for_state: Option<Headroom>,
    ) -> Option<&'static str> {
        let for_log = self.on_log_disk.note(now, left, "dataLogDir");
        let for_state = for_state.is_some_and(|left| self.on_state_disk.note(now, left, "dataDir"));

        let lows = (self.on_log_disk.is_low(), self.on_state_disk.is_low());
        (for_log || for_state).then_some(match lows {
            (false, false) => "there is room on the disk again: accepting writes",
            (true, _) => "dataDir has room again, but the disk of dataLogDir is still nearly full",
            (_, true) => "dataLogDir has room again, but the disk of dataDir is still nearly full",
        })
    }
}

/// The remaining bytes and the reserve, both excluding the space set aside for a snapshot. Margins
/// are multiples of this reserve, so they do not grow with the tree.
fn without_snapshot(left: Headroom) -> (i64, i64) {
    (
        left.bytes - left.for_snapshot,
        left.reserved - left.for_snapshot,
    )
}

/// How many bytes may be written before the next poll.
fn poll_step(left: Headroom) -> i64 {
    let (bytes, reserved) = without_snapshot(left);
    bytes.max(reserved) / POLL_PART
}

impl Shortage {
    fn is_low(&self) -> bool {
        self.is_low.load(Ordering::Relaxed)
    }

    /// Updates this disk's state from a free-space reading, and logs the start of a shortage. `dir`
    /// is the setting that names a directory on this disk. Returns whether a shortage has just
    /// ended.
    fn note(&self, now: SessionTime, left: Headroom, dir: &str) -> bool {
        let (bytes, reserved) = without_snapshot(left);
        self.note_scarcity(bytes, reserved);
        if bytes < reserved {
            self.refused_at.store(now, Ordering::Relaxed);
        }

        // Hysteresis, so that the state does not flap.
        let was_low = self.is_low();
        let lingers = was_low && now < self.refused_at.load(Ordering::Relaxed) + RECOVERY;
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

    /// Starts or ends the early warning. The threshold doubles while the warning lasts, so that the
    /// warning does not flap.
    fn note_scarcity(&self, bytes: i64, reserved: i64) {
        let was_scarce = self.is_scarce.load(Ordering::Relaxed);
        let times = if was_scarce { 2 } else { 1 } * SCARCE_TIMES;
        self.is_scarce
            .store(bytes < times * reserved, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: i64) -> SessionTime {
        SessionTime::from_millis(ms)
    }

    const LEFT: Headroom = Headroom {
        bytes: 1 << 20,
        reserved: 1 << 16,
        for_snapshot: 0,
    };

    #[test]
    fn large_snapshot_reserve_does_not_delay_recovery() {
        let space = DiskSpace::default();
        let for_snapshot = 1 << 30;
        let reserved = LEFT.reserved + for_snapshot;
        let is_low = |bytes| {
            space.note(
                at(0),
                Headroom {
                    bytes,
                    reserved,
                    for_snapshot,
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
        let space = DiskSpace::default();
        let is_low = |(ms, beyond): (i64, i64)| {
            let bytes = LEFT.reserved + beyond;
            space.note(at(ms), Headroom { bytes, ..LEFT }, None);
            space.is_low()
        };
        let polls = [(5000, -1), (5900, 1), (5950, -1), (6900, 1), (7000, 1)];
        assert_eq!(polls.map(is_low), [true, true, true, true, false]);
    }

    #[test]
    fn full_state_disk_allows_deletes_and_does_not_purge_log() {
        let space = DiskSpace::default();
        space.note(at(0), LEFT, Some(Headroom { bytes: -1, ..LEFT }));
        assert!(space.left_above_reserve() < 0 && space.is_low());
        assert!(space.left() == LEFT.bytes && !space.on_log_disk.is_low());
        let bytes = 2 * LEFT.bytes;
        space.note(at(0), LEFT, Some(Headroom { bytes, ..LEFT }));
        assert!(space.left_above_reserve() == LEFT.bytes - LEFT.reserved && !space.is_low());
    }

    #[test]
    fn recovery_is_logged_only_when_both_disks_have_space() {
        let space = DiskSpace::default();
        let full = Headroom { bytes: 0, ..LEFT };
        let logged = |log, state| {
            space
                .note_shortages(at(0), log, Some(state))
                .unwrap_or("nothing")
        };
        assert_eq!(logged(full, full), "nothing");
        assert!(logged(LEFT, full).ends_with("dataDir is still nearly full"));
        assert_eq!(logged(LEFT, full), "nothing");
        assert!(logged(full, LEFT).ends_with("dataLogDir is still nearly full"));
        assert!(logged(LEFT, LEFT).ends_with("accepting writes"));
        assert_eq!(logged(LEFT, LEFT), "nothing");
    }

    #[test]
    fn low_space_warning_does_not_flap() {
        let space = DiskSpace::default();
        let warns = |times| {
            let bytes = times * LEFT.reserved;
            space.note(at(0), Headroom { bytes, ..LEFT }, None);
            space.warning().is_some()
        };
        let logged = [9, 7, 9, 15, 17, 9, 7].map(warns);
        assert_eq!(logged, [false, true, true, true, false, false, true]);
        assert!(!space.is_low());
    }

    #[test]
    fn free_space_is_polled_by_bytes_written_and_by_time() {
        let space = DiskSpace::default();
        assert!(space.is_poll_due(at(0)), "never yet");
        space.note(at(5), LEFT, None);
        assert!(!space.is_poll_due(at(6)));
        space.take(1 << 15);
        assert!(!space.is_poll_due(at(6)));
        space.take((1 << 15) + 1);
        assert!(space.is_poll_due(at(6)));
        space.note(at(6), LEFT, None);
        assert!(!space.is_poll_due(at(7)) && space.is_poll_due(at(6) + POLL_INTERVAL));
    }
}

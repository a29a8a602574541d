//! Paces background writes, so that they do not delay the log's fsync.
//!
//! A disk serves its requests roughly in order, and a cloud volume does so at a fixed rate. At
//! 125 MiB/s, an fsync of the log behind a table of 32 MiB waits for a quarter of a second. So
//! snapshots, checkpoints and compactions write in small steps. After each step they wait until
//! the disk has the data, and then rest for a multiple of that wait. A slower disk causes
//! longer rests, so no setting has to describe the disk.
//!
//! Background work must still keep up with the log, which only a snapshot lets the server purge.
//! While the log grows faster than the work proceeds, there are no rests, and a step of a snapshot
//! or a checkpoint is as large as the log's growth, up to `SYNC_BYTES`.
//!
//! RocksDB's rate limiter is not used, because it needs a fixed rate.

use std::fs::File;
use std::io::{self, Write};
use std::time::{Duration, Instant};

use base::hooks;

use super::Files;

/// The usual step. Cloud volumes count up to this size as one operation.
pub(crate) const STEP_BYTES: u64 = 256 << 10;
/// The largest step, and the interval between the fsyncs of a file. The steps between those only
/// wait for the data, which costs no commit of the file system's journal. But such a wait flushes
/// no cache of the disk, and some file systems ignore the request.
const SYNC_BYTES: u64 = 4 << 20;
/// A rest is this many times as long as the wait before it, so the work keeps the disk busy for a
/// sixth of the time. A volume answers quickly until its limit is reached, so the wait understates
/// the load. Azure's P4 answers in 2.5 ms and allows 120 operations per second, of which a factor
/// of 3 would take 100.
const REST_FACTOR: u32 = 5;
/// One stall of the disk must not cause a long rest. A stop or an install must wait for the current
/// rest.
const REST_MAX: Duration = Duration::from_millis(50);

/// Whether a write may take longer in order to keep the log's latency low.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Urgency {
    /// Gives way to the log.
    Background,
    /// Takes the largest steps, without rests: the server starts, stops or joins, repairs a loss,
    /// or is short of memory or disk space.
    Urgent,
}

/// What follows a step.
#[derive(Debug, PartialEq, Eq)]
struct StepPlan {
    rest: Duration,
    step_bytes: u64,
}

/// Decides what follows a step of `bytes`, which has waited for `wait`. The log has grown by
/// `log_bytes` since the step before.
fn plan_step(bytes: u64, wait: Duration, log_bytes: u64, urgency: Urgency) -> StepPlan {
    // Whole steps, so that no page is written twice.
    let like_the_log = log_bytes
        .clamp(STEP_BYTES, SYNC_BYTES)
        .next_multiple_of(STEP_BYTES);
    let (rest, step_bytes) = match urgency {
        Urgency::Urgent => (Duration::ZERO, SYNC_BYTES),
        Urgency::Background if log_bytes >= bytes => (Duration::ZERO, like_the_log),
        Urgency::Background => (REST_MAX.min(wait * REST_FACTOR), like_the_log),
    };
    StepPlan { rest, step_bytes }
}

/// Takes the rests of one task, and chooses the size of its steps.
pub(crate) struct Pacer {
    files: Files,
    /// The log's appended bytes at the end of the last step.
    appended_bytes: u64,
}

impl Pacer {
    pub(crate) fn new(files: &Files) -> Pacer {
        Pacer {
            files: files.clone(),
            appended_bytes: files.0.log.appended_bytes(),
        }
    }

    /// Rests after a step of `bytes`, which has waited for `wait`. Returns the size of the next
    /// one.
    pub(crate) fn end_step(&mut self, bytes: u64, wait: Duration, urgency: Urgency) -> u64 {
        let log = &self.files.0.log;
        let before = std::mem::replace(&mut self.appended_bytes, log.appended_bytes());
        // The log can grow by the size of the tree during a paced snapshot.
        let is_short_of_space = log.left().spare_bytes() < self.files.tree_bytes();
        let urgency = if is_short_of_space {
            Urgency::Urgent
        } else {
            urgency
        };

        let plan = plan_step(bytes, wait, self.appended_bytes - before, urgency);
        std::thread::sleep(plan.rest);
        plan.step_bytes
    }
}

/// A new file that is written in steps. Its pages stay in the page cache, for the next start.
///
/// The error of a step means that data was lost, like that of an fsync. A later fsync does not
/// report the loss again, so the file must then be discarded.
pub struct PacedFile {
    file: File,
    pub(crate) urgency: Urgency,
    pacer: Pacer,
    step_bytes: u64,
    /// How much of the current step is written.
    written_bytes: u64,
    /// The size of the completed steps since the last fsync.
    unsynced_bytes: u64,
}

impl PacedFile {
    pub fn new(file: File, files: &Files, urgency: Urgency) -> PacedFile {
        PacedFile {
            file,
            urgency,
            pacer: Pacer::new(files),
            step_bytes: scaled(STEP_BYTES),
            written_bytes: 0,
            unsynced_bytes: 0,
        }
    }

    pub(crate) fn sync_all(&self) -> io::Result<()> {
        self.file.sync_all()
    }

    /// Returns the file, whose last step is not synced yet.
    pub fn into_inner(self) -> File {
        self.file
    }

    /// Waits until the disk has the current step, rests as the pacer decides, and takes the size of
    /// the next step.
    fn end_step(&mut self) -> io::Result<()> {
        let bytes = std::mem::take(&mut self.written_bytes);
        self.unsynced_bytes += bytes;

        let began = Instant::now();
        if self.unsynced_bytes >= scaled(SYNC_BYTES) {
            self.file.sync_data()?;
            self.unsynced_bytes = 0;
        } else {
            platform::files::write_back(&self.file)?;
        }

        self.step_bytes = scaled(self.pacer.end_step(bytes, began.elapsed(), self.urgency));
        Ok(())
    }
}

impl Write for PacedFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let room = (self.step_bytes - self.written_bytes) as usize;
        let written = self.file.write(&bytes[..bytes.len().min(room)])?;
        self.written_bytes += written as u64;
        if written == room {
            self.end_step()?;
        }
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn scaled(bytes: u64) -> u64 {
    hooks::scaled(bytes as usize) as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The rest in ms and the next step in KiB, after a usual step.
    fn after(wait_ms: u64, log_kib: u64, urgency: Urgency) -> (u128, u64) {
        let wait = Duration::from_millis(wait_ms);
        let plan = plan_step(STEP_BYTES, wait, log_kib << 10, urgency);
        (plan.rest.as_millis(), plan.step_bytes >> 10)
    }

    #[test]
    fn slower_disk_causes_longer_rests() {
        let rests = [1, 8, 7000].map(|wait_ms| after(wait_ms, 100, Urgency::Background));
        assert_eq!(rests, [(5, 256), (40, 256), (50, 256)]);
    }

    #[test]
    fn work_keeps_up_with_a_fast_log() {
        let steps = [256, 900, 32_000].map(|log_kib| after(8, log_kib, Urgency::Background));
        assert_eq!(steps, [(0, 256), (0, 1024), (0, 4096)]);
    }

    #[test]
    fn urgent_work_never_rests() {
        assert_eq!(after(8, 0, Urgency::Urgent), (0, 4096));
    }
}

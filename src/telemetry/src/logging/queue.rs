//! The bounded queue between the threads that log and the one thread that writes the text log.
//!
//! The log's disk or reader may hang, and every thread logs, sometimes while all others wait for
//! that thread. So a line that does not fit into the queue is dropped, and the number of dropped
//! lines is logged once writing resumes. Only audit records wait for space, and only while the
//! writer makes progress.
//!
//! `tracing-appender` is not used, because this queue is bounded in bytes, and files must roll by
//! size, as Java's do.

use std::collections::VecDeque;
use std::time::Duration;

use parking_lot::{Condvar, Mutex, MutexGuard};

const QUEUED_BYTES_MAX: usize = 1 << 20;
/// Above this, audit records and the warning about dropped lines wait, so that they are not dropped
/// themselves.
const BACKPRESSURE_BYTES: usize = QUEUED_BYTES_MAX / 2;
/// Lines are joined up to this size, which a pipe takes in one piece.
const CHUNK_BYTES: usize = 4096;
/// A writer that takes longer for one chunk counts as hung.
const WRITE_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct LineQueue {
    backlog: Mutex<Backlog>,
    pushed: Condvar,
    written: Condvar,
}

#[derive(Default)]
struct Backlog {
    chunks: VecDeque<Vec<u8>>,
    /// Includes the chunk that is being written.
    bytes: usize,
    dropped_lines: u64,
    /// A thread has waited in vain for the current write.
    is_hung: bool,
}

impl LineQueue {
    /// Queues a line without blocking. If the queue is full, drops the line and counts it.
    pub(super) fn push(&self, line: &[u8]) {
        let mut backlog = self.backlog.lock();
        if backlog.bytes >= QUEUED_BYTES_MAX {
            backlog.dropped_lines += 1;
            return;
        }

        backlog.bytes += line.len();
        match backlog.chunks.back_mut() {
            Some(last) if last.len() + line.len() <= CHUNK_BYTES => last.extend_from_slice(line),
            _ => backlog.chunks.push_back(line.to_vec()),
        }
        drop(backlog);
        self.pushed.notify_one();
    }

    /// Waits until the queued lines are written, but not for long: other threads may go on logging.
    pub(super) fn flush(&self) {
        let is_pending = |backlog: &mut Backlog| backlog.bytes > 0;
        self.written
            .wait_while_for(&mut self.backlog.lock(), is_pending, WRITE_TIMEOUT);
    }

    /// Blocks while the queue is more than half full, so that a slow reader loses no line. Gives up
    /// if the writer hangs.
    pub(super) fn wait_for_space(&self) {
        let mut backlog = self.backlog.lock();
        while backlog.bytes > BACKPRESSURE_BYTES && !backlog.is_hung {
            backlog.is_hung = self
                .written
                .wait_for(&mut backlog, WRITE_TIMEOUT)
                .timed_out();
        }
    }

    /// Waits for a chunk, and passes the chunk to `write`. Returns how many lines were dropped,
    /// once there is space to log that.
    pub(super) fn write_next(&self, write: impl FnOnce(&[u8])) -> u64 {
        let mut backlog = self.backlog.lock();
        self.pushed
            .wait_while(&mut backlog, |backlog| backlog.chunks.is_empty());
        let chunk = backlog.chunks.pop_front().unwrap_or_default();

        MutexGuard::unlocked(&mut backlog, || write(&chunk));
        backlog.bytes -= chunk.len();
        backlog.is_hung = false;
        self.written.notify_all();

        if backlog.bytes > BACKPRESSURE_BYTES {
            return 0;
        }
        std::mem::take(&mut backlog.dropped_lines)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LINE: [u8; 1024] = [b'x'; 1024];
    const FITTING: usize = QUEUED_BYTES_MAX / LINE.len();

    #[test]
    fn lines_are_dropped_and_counted_while_the_writer_hangs() {
        let queue = LineQueue::default();
        for _ in 0..FITTING + 7 {
            queue.wait_for_space();
            queue.push(&LINE);
        }
        queue.flush();
        let mut written = 0;
        let mut dropped = 0;
        while written < QUEUED_BYTES_MAX {
            dropped += queue.write_next(|chunk| written += chunk.len());
        }
        assert_eq!(dropped, 7);
        queue.push(b"again\n");
        assert_eq!(queue.write_next(|chunk| assert_eq!(chunk, b"again\n")), 0);
    }
}

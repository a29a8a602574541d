//! Reads the log one transaction at a time, starting at any zxid. A reader does not see later
//! appends, and ends early if the log is truncated or replaced.

use base::ids::Zxid;

use super::LogHandle;
use super::table::INDEX_BYTES;
use crate::StorageError;
use crate::java::JavaError;
use crate::java::log_file::{LogEntry, LogFile};

impl LogHandle {
    /// Iterates over the transactions from `zxid` on, as of now.
    pub fn read_from(&self, zxid: Zxid) -> LogReader<'_> {
        let table = self.shared.table.lock();
        let first = table
            .segments
            .first()
            .map_or(table.base, |first| first.first);
        LogReader {
            log: self,
            generation: self.generation(),
            next: zxid.max(first.min(table.base.next())),
            last: table.last(),
            segment: None,
        }
    }

    /// Iterates over all transactions after `zxid`, as of now. Returns `None` if some of them may
    /// have been purged.
    pub fn read_after(&self, zxid: Zxid) -> Option<LogReader<'_>> {
        let reader = self.read_from(zxid.next());
        (self.purged_zxid() <= zxid).then_some(reader)
    }

    /// The entry with this zxid, if the log has one.
    pub(crate) fn entry(&self, zxid: Zxid) -> Result<Option<LogEntry>, StorageError> {
        let entry = self.read_from(zxid).next_entry()?;
        Ok(entry.filter(|entry| entry.zxid == zxid))
    }

    /// Summarises the log as a base zxid followed by runs of contiguous zxids.
    pub fn runs(&self) -> Runs {
        let table = self.shared.table.lock();
        let base = table.base;
        let segments = table.segments_from(table.base.next());
        let epochs = segments.chunk_by(|a, b| a.first.epoch() == b.first.epoch());
        let runs = epochs.map(|run| (run[0].first.max(base.next()), run[run.len() - 1].last));
        Runs {
            base,
            runs: runs.collect(),
        }
    }
}

/// The zxids that the log has, as runs without a gap.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Runs {
    /// The zxid just before the first run.
    pub base: Zxid,
    /// The first and last zxid of each run. There is at most one run per epoch.
    pub runs: Vec<(Zxid, Zxid)>,
}

/// A cursor over the log's transactions, from [`LogHandle::read_from`].
pub struct LogReader<'a> {
    log: &'a LogHandle,
    generation: u64,
    next: Zxid,
    last: Zxid,
    /// The open file, and the last zxid to read from that file.
    segment: Option<(LogFile, Zxid)>,
}

impl LogReader<'_> {
    /// The next transaction and its zxid; `None` at the end of the log.
    #[expect(clippy::should_implement_trait, reason = "lends what it returns")]
    pub fn next(&mut self) -> Result<Option<(Zxid, &[u8])>, StorageError> {
        let found = self.next_entry()?.zip(self.segment.as_ref());
        Ok(found.map(|(entry, (file, _))| (entry.zxid, file.txn(entry))))
    }

    /// Reads the next entry. Returns `None` at the end, and if the log was truncated or replaced
    /// since this reader began. Damage in a part that is not purged is recorded for
    /// [`LogHandle::lost_file`].
    pub(super) fn next_entry(&mut self) -> Result<Option<LogEntry>, StorageError> {
        if self.next > self.last {
            return Ok(None);
        }

        let read = self.read().map_err(StorageError::from);
        // After a truncation or an install, the bytes may belong to another history, and an error
        // is no damage.
        if self.log.generation() != self.generation {
            return Ok(None);
        }

        if matches!(read, Err(StorageError::Damaged { .. })) && self.next > self.log.purged_zxid() {
            self.log.note_unreadable(self.next);
        }
        read
    }

    /// Reads up to the entry with the zxid `self.next`, and opens the next segment if the current
    /// one has ended. Fails if the file lacks that entry. The offsets that the reader passes are
    /// added to the segment's index, so that later readers skip less.
    fn read(&mut self) -> Result<Option<LogEntry>, JavaError> {
        let needs_segment = self
            .segment
            .as_ref()
            .is_none_or(|(_, last)| *last < self.next);
        if needs_segment {
            let expected = self.next;
            let ended = self.segment.take();
            self.segment = self.open_segment()?;
            // The zxids have jumped to another epoch. The table may know the end of the old epoch
            // only from the next file's header, which has no checksum. If the old file goes on
            // after that end, the log is damaged.
            if let Some((mut file, _)) = ended
                && self.next > expected
                && file.next()?.is_some_and(|entry| entry.zxid == expected)
            {
                return Err(file.damaged());
            }
        }

        let Some((file, _)) = &mut self.segment else {
            return Ok(None);
        };
        loop {
            let entry = file.next()?.filter(|entry| entry.zxid <= self.next);
            let entry = entry.ok_or_else(|| file.damaged())?;

            let crosses_index_step = entry.end / INDEX_BYTES > entry.offset / INDEX_BYTES;
            if crosses_index_step {
                let mut table = self.log.shared.table.lock();
                let position = table.position(entry.zxid);
                if let Some(segment) = table.segments.get_mut(position)
                    && segment.first <= entry.zxid
                    && self.log.generation() == self.generation
                {
                    segment.index.insert(entry.zxid.next(), entry.end);
                }
            }

            if entry.zxid == self.next {
                self.next = entry.zxid.next();
                return Ok(Some(entry));
            }
        }
    }

    /// Opens the first segment that does not end before `self.next`, at the closest indexed entry.
    /// Returns the file and the segment's last zxid, or `None` if the transactions are gone. If the
    /// segment begins a later epoch, `self.next` jumps to the segment's first zxid.
    fn open_segment(&mut self) -> Result<Option<(LogFile, Zxid)>, JavaError> {
        let table = self.log.shared.table.lock();
        let Some((segment, later)) = table.segments_from(self.next).split_first() else {
            return Ok(None);
        };
        // A purge has overtaken this reader.
        if self.next < segment.first && self.next <= table.base {
            return Ok(None);
        }

        self.next = self.next.max(segment.first);
        let (_, offset) = segment.floor(self.next);
        let path = segment.path.clone();
        let last = segment.last;
        let open = table.newest.clone().filter(|_| later.is_empty());
        drop(table);

        let txn_bytes_max = self.log.shared.config.limits.field_bytes_max;
        let mut file = match open {
            Some(file) => LogFile::new(file, &path, txn_bytes_max)?,
            None => LogFile::open(&path, txn_bytes_max)?,
        };
        file.offset = offset;
        Ok(Some((file, last)))
    }
}

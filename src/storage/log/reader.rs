//! Reads the log one transaction at a time, starting at any zxid. A reader sees a point-in-time view, unaffected by
//! later appends and purges.

use std::marker::PhantomData;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use base::ids::Zxid;
use rocksdb::{DBRawIterator, ReadOptions};

use super::{LogHandle, Shared, Store, checked, damaged, key};
use crate::StorageError;
use crate::error::unless_damaged;
use crate::group::Txns;

impl LogHandle {
    /// Iterates over the transactions from `zxid` on, as of now.
    pub fn read_from(&self, zxid: i64) -> LogReader<'_> {
        let zxid = zxid.max(*self.readable.start());
        LogReader {
            from: zxid,
            to: *self.readable.end(),
            position: 0,
            groups: self.shared.groups(zxid),
        }
    }

    /// Iterates over all transactions after `zxid`, as of now. Returns `None` if some of them may have been purged.
    pub fn read_after(&self, zxid: i64) -> Option<LogReader<'_>> {
        // Create the reader first: the reader pins its view, and a purge advances the purge mark before deleting
        // anything.
        let reader = self.read_from(zxid + 1);
        let purged = reader.groups.store.purged.load(Ordering::Acquire);
        (purged <= zxid).then_some(reader)
    }

    /// The zxids on either side of the first gap after `zxid`, if any. Scans the rest of the log.
    ///
    /// Appends never leave a gap. But RocksDB skips a WAL block that starts with zeros, and a read-only view misses a
    /// WAL that the server recycled while the view was being opened. Zxids cannot reveal a gap that ends exactly at an
    /// epoch boundary: see `Store::end_of_epoch`.
    pub fn hole_after(&self, zxid: i64) -> Result<Option<(i64, i64)>, StorageError> {
        let (mut reader, mut last) = (self.read_from(zxid + 1), zxid);
        while let Some((next, _)) = reader.next()? {
            if !Zxid(next).follows(Zxid(last)) {
                return Ok(Some((last, next)));
            }
            last = next;
        }
        Ok(None)
    }

    /// Narrows a salvaged log to the transactions after `zxid`, up to the first gap or damage.
    pub(crate) fn run_after(mut self, zxid: i64) -> Result<LogHandle, StorageError> {
        let (mut reader, mut last) = (self.read_from(zxid + 1), zxid);
        while let Some((next, _)) = unless_damaged(reader.next())?
            && Zxid(next).follows(Zxid(last))
            // Below the purge mark, a jump to the next epoch may hide a gap.
            && (next == last + 1 || last >= self.purged_zxid())
        {
            last = next;
        }
        drop(reader);
        self.shared.store().purged.store(zxid, Ordering::Release);
        self.shared.last.store(last, Ordering::Release);
        self.readable = zxid + 1..=last;
        Ok(self)
    }

    /// Summarises the log as a base zxid followed by runs of contiguous zxids. Each epoch must start at its first zxid
    /// and be contiguous. If there is a gap, everything before the gap is omitted. Scans the whole log, so use only at
    /// startup and in tests.
    pub fn runs(&self) -> Result<Runs, StorageError> {
        let base = self.purged_zxid();
        let mut runs = Runs {
            base,
            runs: Vec::new(),
        };
        let mut reader = self.read_from(base + 1);
        while let Some((zxid, _)) = reader.next()? {
            runs.append(zxid);
        }
        Ok(runs)
    }
}

/// See [`LogHandle::runs`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Runs {
    /// The zxid just before the first run.
    pub base: i64,
    /// The first and last zxid of each run. There is at most one run per epoch.
    pub runs: Vec<(i64, i64)>,
}

impl Runs {
    fn append(&mut self, next: i64) {
        let last = self.runs.last().map_or(self.base, |(_, last)| *last);
        if !Zxid(next).follows(Zxid(last)) {
            self.base = next - 1;
            self.runs.clear();
        }
        match self.runs.last_mut() {
            Some((_, last)) if Zxid(next).epoch() == Zxid(*last).epoch() => *last = next,
            _ => self.runs.push((next, next)),
        }
    }
}

impl Shared {
    pub(super) fn groups(&self, zxid: i64) -> Groups<'_> {
        let mut read = ReadOptions::default();
        read.fill_cache(false);
        read.set_readahead_size(1 << 20);
        let store = self.store();
        let mut iter = store.db.raw_iterator_opt(read);
        iter.seek(key(zxid.max(0)));
        // SAFETY: the iterator borrows the database, which `Groups` keeps alive. Fields drop in declaration order,
        // iterator first, and moving the `Arc` does not move the database.
        let iter =
            unsafe { std::mem::transmute::<DBRawIterator<'_>, DBRawIterator<'static>>(iter) };
        Groups {
            iter,
            store,
            _log: PhantomData,
        }
    }
}

/// Iterates over the log's groups.
pub(super) struct Groups<'a> {
    iter: DBRawIterator<'static>,
    store: Arc<Store>,
    _log: PhantomData<&'a Shared>,
}

impl Groups<'_> {
    pub(super) fn current(&self) -> Result<Option<(i64, &[u8])>, StorageError> {
        let Some((found, group)) = self.iter.item() else {
            checked(&self.iter, &self.store.dir)?;
            return Ok(None);
        };
        match found.try_into() {
            Ok(bytes) => Ok(Some((i64::from_be_bytes(bytes), group))),
            Err(_) => Err(damaged(&self.store.dir, "a key is not a zxid".to_owned())),
        }
    }
}

/// See `LogHandle::read_from`.
pub struct LogReader<'a> {
    from: i64,
    to: i64,
    position: usize,
    groups: Groups<'a>,
}

impl LogReader<'_> {
    /// The next transaction and its zxid; `None` at the end of the log.
    #[expect(clippy::should_implement_trait, reason = "lends what it returns")]
    pub fn next(&mut self) -> Result<Option<(i64, &[u8])>, StorageError> {
        if self.from > self.to {
            return Ok(None);
        }
        loop {
            let Some((last, group)) = self.groups.current()? else {
                return Ok(None);
            };
            let rest = &group[self.position..];
            let mut txns = Txns::new(rest);
            let malformed = |_| self.groups.store.malformed(last);
            match txns.next().map_err(malformed)? {
                None => {
                    self.position = 0;
                    self.groups.iter.next();
                }
                Some((zxid, _)) => {
                    let len = rest.len() - txns.rest_len();
                    let start = self.position + 4;
                    self.position += len;
                    if zxid >= self.from {
                        self.from = zxid.saturating_add(1);
                        let end = self.position;
                        let (_, group) =
                            self.groups.current()?.expect("the iterator has not moved");
                        return Ok(Some((zxid, &group[start..end])));
                    }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// New logs have no gaps, but logs written by earlier versions may.
    #[test]
    fn runs_omit_everything_before_a_gap() {
        let epoch = 1 << 32;
        let mut found = Runs::default();
        for (next, base, runs) in [
            (1, 0, vec![(1, 1)]),
            (2, 0, vec![(1, 2)]),
            (27, 26, vec![(27, 27)]),
            (epoch + 1, 26, vec![(27, 27), (epoch + 1, epoch + 1)]),
            (epoch + 3, epoch + 2, vec![(epoch + 3, epoch + 3)]),
        ] {
            found.append(next);
            assert_eq!(found, Runs { base, runs });
        }
    }
}

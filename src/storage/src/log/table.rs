//! The index of the log: which file holds which transactions, and roughly where.

use std::collections::BTreeMap;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use base::ids::Zxid;
use base::time::WallTime;
use proto::txn::TxnHeader;

use crate::StorageConfig;
use crate::java::log_file::{HEADER_BYTES, LogFile};
use crate::java::{self, JavaError, LogFiles};

/// The distance between indexed entries. A reader skips about this much before the first
/// transaction that it wants.
pub(super) const INDEX_BYTES: u64 = 64 << 10;

/// The segments of the log, oldest first and without a gap.
#[derive(Default)]
pub(crate) struct SegmentTable {
    /// The log has every transaction after this zxid.
    pub base: Zxid,
    pub(super) segments: Vec<Segment>,
    /// The last segment's file stays open, so that its content survives a deletion.
    pub(super) newest: Option<Arc<File>>,
}

/// The transactions of one epoch in one file. Only Java's files have several segments.
pub(super) struct Segment {
    pub path: PathBuf,
    pub first: Zxid,
    pub last: Zxid,
    /// The time of the first transaction.
    pub began_at: WallTime,
    /// The offset after the last entry.
    pub end: u64,
    /// The offsets of the first entry and of some others.
    pub index: BTreeMap<Zxid, u64>,
}

impl Segment {
    pub(super) fn new(path: &Path, first: Zxid, txn: &[u8], offset: u64) -> Segment {
        Segment {
            path: path.to_path_buf(),
            first,
            last: first,
            began_at: TxnHeader::time_of(txn).unwrap_or_default(),
            end: offset,
            index: BTreeMap::from([(first, offset)]),
        }
    }

    /// Adds the entries up to `last`, which ends at the offset `end`.
    pub(super) fn extend(&mut self, last: Zxid, end: u64) {
        if end / INDEX_BYTES > self.end / INDEX_BYTES {
            self.index.insert(last.next(), end);
        }
        self.last = last;
        self.end = end;
    }

    /// The last indexed entry that is not after `zxid`.
    pub(super) fn floor(&self, zxid: Zxid) -> (Zxid, u64) {
        let mut earlier = self.index.range(..=zxid.max(self.first));
        let (zxid, offset) = earlier.next_back().expect("the first entry is indexed");
        (*zxid, *offset)
    }

    /// Estimates the segment's size from `zxid` on. Interpolates between the indexed entries.
    pub(super) fn bytes_from(&self, zxid: Zxid) -> u64 {
        let zxid = zxid.max(self.first);
        let (low, start) = self.floor(zxid);
        let next = self.index.range(zxid.next()..).next();
        let (high, end) = next.map_or((self.last.next(), self.end), |(zxid, at)| (*zxid, *at));
        let entry_bytes = end.saturating_sub(start) / high.0.abs_diff(low.0);
        self.end
            .saturating_sub(start + entry_bytes * zxid.0.abs_diff(low.0))
    }
}

impl SegmentTable {
    pub(crate) fn after(base: Zxid) -> SegmentTable {
        SegmentTable {
            base,
            ..SegmentTable::default()
        }
    }

    pub(crate) fn last(&self) -> Zxid {
        self.segments.last().map_or(self.base, |last| last.last)
    }

    /// The index of the first segment that does not end before `zxid`.
    pub(super) fn position(&self, zxid: Zxid) -> usize {
        self.segments.partition_point(|segment| segment.last < zxid)
    }

    pub(super) fn segments_from(&self, zxid: Zxid) -> &[Segment] {
        &self.segments[self.position(zxid)..]
    }

    /// Adds all entries of `files`, or those before an error.
    pub(crate) fn scan(&mut self, files: &mut LogFiles) -> Result<(), JavaError> {
        while let Some((file, entry)) = files.next_entry()? {
            let continued = self.segments.last_mut().filter(|last| {
                last.path.as_os_str() == file.path && last.last.epoch() == entry.zxid.epoch()
            });

            if let Some(segment) = continued {
                segment.extend(entry.zxid, entry.end);
            } else {
                let mut segment =
                    Segment::new(&file.path, entry.zxid, file.txn(entry), entry.offset);
                segment.extend(entry.zxid, entry.end);
                self.segments.push(segment);
            }
        }
        Ok(())
    }

    /// Adds the files before those that were scanned, as far as their predecessors reach. Only
    /// their first entries are read. Java's files are left out, because a snapshot from a leader
    /// leaves a gap in them (ZOOKEEPER-2846). Our log starts anew at such a snapshot, so the search
    /// stops at a zxid that `may_be_installed`.
    ///
    /// For example, a start from the state scans only `log.300`, from the marker on. If that file's
    /// header names the predecessor 0x2ff, then `log.200` is taken to end at 0x2ff, and the header
    /// of `log.200` leads further back.
    pub(crate) fn add_earlier_files(
        &mut self,
        config: &StorageConfig,
        may_be_installed: impl Fn(Zxid) -> bool,
    ) -> Result<(), JavaError> {
        let Some(scanned) = self.segments.first_mut() else {
            return Ok(());
        };
        let Some((predecessor, whole)) = peek_segment(&scanned.path, scanned.first, config) else {
            return Ok(());
        };

        scanned.first = whole.first;
        scanned.began_at = whole.began_at;
        scanned.index.extend(whole.index);
        self.base = predecessor;

        let logs = java::logs(&config.data_log_dir)?;
        for (_, path) in logs.iter().rev().filter(|(first, _)| *first < whole.first) {
            if may_be_installed(self.base) {
                break;
            }
            let Some((predecessor, segment)) = peek_segment(path, self.base, config) else {
                break;
            };
            self.base = predecessor;
            self.segments.insert(0, segment);
        }
        Ok(())
    }
}

/// Builds the segment of a file that is expected to end with `last`, from only the header and the
/// first entry. Also returns the file's predecessor, which is the zxid that the file continues.
/// Returns `None` if the file is Java's, is unreadable, or does not fit `last`.
fn peek_segment(path: &Path, last: Zxid, config: &StorageConfig) -> Option<(Zxid, Segment)> {
    let mut file = LogFile::open(path, config.limits.field_bytes_max).ok()?;
    let predecessor = file.predecessor?;
    let first = file.next().ok()??;
    let segment = Segment {
        last,
        end: path.metadata().ok()?.len(),
        ..Segment::new(path, first.zxid, file.txn(first), HEADER_BYTES)
    };

    let fits =
        first.zxid.follows(predecessor) && first.zxid.epoch() == last.epoch() && first.zxid <= last;
    fits.then_some((predecessor, segment))
}

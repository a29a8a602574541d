//! Reads all transactions from `log.*` files, in order, and fails at a gap. Java's reader silently
//! skips the rest of a file after an incomplete entry.

use std::path::{Path, PathBuf};

use base::ids::Zxid;

use super::log_file::{HEADER_BYTES, LogEntry, LogFile, Tail};
use super::{JavaError, logs};
use crate::snapshot::SnapshotLimits;

/// Iterates over the transactions in a directory's log files.
pub struct LogFiles {
    paths: std::vec::IntoIter<PathBuf>,
    /// The file with the last entry, and the files opened since.
    opened: Vec<LogFile>,
    /// Transactions up to this zxid are skipped.
    last: Zxid,
    txn_bytes_max: usize,
    /// See [`LogFiles::passing_snapshots`].
    snapshots: Vec<Zxid>,
}

/// Returns the zxid before the first logged transaction, and a reader over all logs in the
/// directory.
///
/// That zxid is 0 if the oldest file's header shows that the history begins there.
pub fn all_logs(log_dir: &Path, limits: SnapshotLimits) -> Result<(Zxid, LogFiles), JavaError> {
    let Some((first, path)) = logs(log_dir)?.into_iter().next() else {
        let dir = log_dir.join(super::VERSION_DIR);
        return Err(JavaError::Nothing { dir });
    };

    let is_whole = LogFile::open(&path, 0).is_ok_and(|file| file.predecessor == Some(Zxid::ZERO));
    let after = if is_whole {
        Zxid::ZERO
    } else {
        first.previous()
    };
    Ok((after, logs_after(log_dir, first.previous(), limits)?))
}

/// The transactions after `zxid` in the logs of a directory.
pub fn logs_after(
    log_dir: &Path,
    zxid: Zxid,
    limits: SnapshotLimits,
) -> Result<LogFiles, JavaError> {
    let all = logs(log_dir)?;
    let first = all.iter().rposition(|(first, _)| first.previous() <= zxid);
    let needed = all.into_iter().skip(first.unwrap_or(0));
    let paths = needed.map(|(_, path)| path).collect();
    Ok(LogFiles::of(paths, zxid, limits.field_bytes_max))
}

impl LogFiles {
    /// The transactions after `zxid` in exactly these files, which are in order.
    pub fn of(paths: Vec<PathBuf>, zxid: Zxid, txn_bytes_max: usize) -> Self {
        LogFiles {
            paths: paths.into_iter(),
            opened: Vec::new(),
            last: zxid,
            txn_bytes_max,
            snapshots: Vec::new(),
        }
    }

    /// Makes the reader report a gap if Java's log jumps over the zxid of a snapshot. Use this if
    /// the reader starts before the newest snapshot.
    ///
    /// For example, a follower has logged up to 0x100000005, gets `snapshot.100000009` from the
    /// leader, and next logs 0x200000001. The log looks like an ordinary change of epoch, but lacks
    /// the last transactions of epoch 1.
    pub(crate) fn passing_snapshots(mut self, data_dir: &Path) -> Result<Self, JavaError> {
        let found = super::all_snapshots(data_dir)?;
        self.snapshots = found.into_iter().map(|(zxid, _)| zxid).collect();
        Ok(self)
    }

    /// Returns the next zxid and its transaction as logged: header, record and digest. A server may
    /// be appending.
    #[expect(clippy::should_implement_trait, reason = "an error ends it")]
    pub fn next(&mut self) -> Result<Option<(Zxid, Vec<u8>)>, JavaError> {
        if let Some((file, entry)) = self.next_entry()? {
            return Ok(Some((entry.zxid, file.txn(entry).to_vec())));
        }
        check_tails(&mut self.opened, self.last).map(|()| None)
    }

    /// Opens the first file at `offset`, without consuming the entry there. Returns that entry if
    /// its zxid is the next one that this reader expects. After `None`, the caller must not use the
    /// reader.
    pub(crate) fn seek(&mut self, offset: u64) -> Result<Option<LogEntry>, JavaError> {
        let Some(path) = self.paths.next() else {
            return Ok(None);
        };
        let mut file = LogFile::open(&path, self.txn_bytes_max)?;
        file.offset = offset;
        let entry = file.next()?;
        file.offset = offset;
        self.opened.push(file);
        Ok(entry.filter(|entry| entry.zxid == self.last.next()))
    }

    /// Returns the next entry and its file. Leaves the end of the log to the caller: see
    /// [`LogFiles::into_ends`].
    pub(crate) fn next_entry(&mut self) -> Result<Option<(&LogFile, LogEntry)>, JavaError> {
        loop {
            let entry = self.opened.last_mut().map_or(Ok(None), LogFile::next)?;
            let Some(entry) = entry else {
                let Some(path) = self.paths.next() else {
                    return Ok(None);
                };
                self.opened.push(LogFile::open(&path, self.txn_bytes_max)?);
                continue;
            };

            // Otherwise the entry is in the snapshot, or a duplicate, which some versions log.
            if entry.zxid > self.last {
                self.check_continues(entry)?;
                self.last = entry.zxid;
                self.opened.drain(..self.opened.len() - 1);
                return Ok(Some((&self.opened[0], entry)));
            }
        }
    }

    /// The file with the last entry and all later files, each positioned after its last valid
    /// entry.
    pub(crate) fn into_ends(self) -> Vec<LogFile> {
        self.opened
    }

    /// Fails if transactions may be missing between `self.last` and `entry`.
    ///
    /// The next zxid of the same epoch always passes. A jump to the start of a later epoch, as from
    /// 0x100000005 to 0x200000001, passes if the entry begins a file whose header names 0x100000005
    /// as the predecessor. Java's files name no predecessor. There the jump passes unless an
    /// earlier file ends in damage, or the jump skips a snapshot (see
    /// [`LogFiles::passing_snapshots`]).
    fn check_continues(&mut self, entry: LogEntry) -> Result<(), JavaError> {
        let (file, earlier) = self.opened.split_last_mut().expect("the entry has a file");
        let predecessor = file.predecessor.filter(|_| entry.offset == HEADER_BYTES);
        let follows = entry.zxid.follows(self.last);
        let is_successor = follows && predecessor == Some(self.last);
        if entry.zxid == self.last.next() || is_successor {
            return Ok(());
        }

        check_tails(earlier, self.last)?;
        let is_skipped = |zxid: &Zxid| self.last < *zxid && *zxid < entry.zxid;
        // Java's files have no predecessor, so any jump to the start of an epoch passes, unless it
        // skips a snapshot.
        let is_plausible_jump =
            follows && predecessor.is_none() && !self.snapshots.iter().any(is_skipped);
        if is_plausible_jump {
            return Ok(());
        }

        Err(JavaError::Gap {
            path: file.path.clone(),
            after: self.last,
            next: entry.zxid,
        })
    }
}

/// Fails if one of the files ends in damage. Only the ack mark can tell whether a torn file of ours
/// is damaged.
fn check_tails(files: &mut [LogFile], last: Zxid) -> Result<(), JavaError> {
    files
        .iter_mut()
        .try_for_each(|file| match file.tail(last)? {
            Tail::Cut | Tail::Zeros | Tail::Interrupted => Ok(()),
            Tail::Torn if file.predecessor.is_some() => Ok(()),
            Tail::Torn | Tail::Corrupt => Err(file.damaged()),
        })
}

//! Writes the log's files: appends groups, begins new files, and cuts tails.
//!
//! A sync is slow if the file has grown, so small groups overwrite zeros that an earlier append has
//! written. Large groups extend the file, and so reach the disk once. A file gets its name when its
//! first group is durable, because Java does not start beside a file without a header. Files are
//! never reused: a hard link may be somebody's backup.

use std::fs::{self, File};
use std::io::{self, Read, Seek};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use base::ids::{Epoch, Zxid};
use base::locks::Mutex;
use base::{atomic_file, hooks};

use super::table::{Segment, SegmentTable};
use crate::disk::budget::DiskBudget;
use crate::disk::layout::{Directory, Layout};
use crate::disk::mark::AckMark;
use crate::group::Txns;
use crate::java::log_file::{ENTRY_HEAD_BYTES, HEADER_BYTES, put_entry, put_header};
use crate::{epochs, quarantine};

const BLOCK_BYTES: usize = 4 << 10;
const ZEROED_BYTES: usize = 256 << 10;
/// From this size on, writing a group's blocks twice costs more than the sync of a file that has
/// grown.
const LARGE_GROUP_BYTES: usize = 32 << 10;
/// The size of one write. A larger group is written in parts, which fit in the CPU's cache.
const BUFFER_BYTES: usize = 256 << 10;
/// Large groups leave the page cache once this much follows them. Reusing their pages halves the
/// cost of a write.
const CACHED_BYTES: u64 = 2 << 20;
const NEXT_FILE: &str = "next-log.tmp";

/// Appends groups to the newest file, and owns the ack mark.
pub(super) struct LogAppender {
    pub layout: Layout,
    pub mark: AckMark,
    file_bytes: u64,
    /// The file that takes appends. `None` if the next append begins a file.
    active: Option<ActiveFile>,
    buffer: Vec<u8>,
}

struct ActiveFile {
    file: Arc<File>,
    epoch: Epoch,
    /// The offset after the last entry. Zeros follow, up to `len`.
    end: u64,
    len: u64,
    is_synced: bool,
}

impl LogAppender {
    pub(super) fn new(layout: Layout, mark: AckMark, file_bytes: u64) -> LogAppender {
        LogAppender {
            layout,
            mark,
            file_bytes,
            active: None,
            buffer: Vec::new(),
        }
    }

    /// Appends a valid group, and syncs the file if `syncs` is set. A new file begins with each
    /// epoch, even in the middle of a group, and when the active file has reached its size limit.
    pub(super) fn append(
        &mut self,
        group: &[u8],
        syncs: bool,
        table: &Mutex<SegmentTable>,
    ) -> io::Result<()> {
        let mut txns = Txns::new(group);
        while let Ok(Some((first, txn))) = txns.clone().next() {
            match &mut self.active {
                Some(active) if active.epoch == first.epoch() && active.end < self.file_bytes => {
                    let last = active.write(&mut txns, &mut self.buffer)?;
                    if syncs {
                        active.sync()?;
                    }

                    let mut table = table.lock();
                    let segment = table
                        .segments
                        .last_mut()
                        .expect("the last segment is never purged");
                    segment.extend(last, active.end);
                }
                _ => {
                    let path = self.layout.log.files.join(format!("log.{first:x}"));
                    let segment = Segment::new(&path, first, txn, HEADER_BYTES);
                    self.begin_file(segment, &mut txns, table)?;
                }
            }
        }
        Ok(())
    }

    /// Ends the active file, and begins the file of `segment` with the next transactions of that
    /// epoch. The new file is durable on return, and takes the later appends.
    fn begin_file(
        &mut self,
        mut segment: Segment,
        txns: &mut Txns<'_>,
        table: &Mutex<SegmentTable>,
    ) -> io::Result<()> {
        // The previous file is durable before this one has a name. Otherwise a power failure could
        // leave a gap.
        self.end_file()?;

        let predecessor = table.lock().last();
        let epoch = segment.first.epoch();
        // The epoch is announced before the log enters it, or Java could not start after a crash.
        if epoch != predecessor.epoch() {
            epochs::announce(&self.layout.data, epoch)?;
        }

        let (staged, file) = self.layout.log.create_staged(NEXT_FILE)?;
        let mut active = ActiveFile {
            file: Arc::new(file),
            epoch,
            end: 0,
            len: 0,
            is_synced: false,
        };

        // The first group is synced before the rename, even if appends are not, so no named file
        // lacks its header.
        put_header(&mut self.buffer, Some(predecessor));
        let last = active.write(txns, &mut self.buffer)?;
        active.sync()?;
        Self::publish(&staged, &segment.path)?;

        segment.extend(last, active.end);
        let mut table = table.lock();
        table.segments.push(segment);
        table.newest = Some(Arc::clone(&active.file));
        self.active = Some(active);
        Ok(())
    }

    /// Durably renames a staged file to `path`.
    fn publish(staged: &Path, path: &Path) -> io::Result<()> {
        fs::rename(staged, path)?;
        // Until the directory is synced, a power failure can undo the rename, and so lose the
        // writes in the file.
        atomic_file::sync_parent(path)
    }

    /// Makes all appends durable. The next append begins a file.
    pub(super) fn end_file(&mut self) -> io::Result<()> {
        self.active
            .take()
            .map_or(Ok(()), |mut active| active.sync())
    }

    /// Writes a deleted file again from its descriptor, up to the offset `end`.
    ///
    /// If another file has taken the name, that file goes into the quarantine. Returns the new
    /// copy.
    pub(super) fn rewrite(&mut self, deleted: &File, end: u64, path: &Path) -> io::Result<File> {
        let (staged, file) = stage_copy(&self.layout.log, deleted, end)?;

        if path.exists() {
            tracing::error!(
                "{} was replaced, and goes into the quarantine: stop the server before you restore files",
                path.display()
            );
            // The acknowledged writes matter more than the operator's copy.
            if let Err(e) = quarantine::keep_file(&self.layout.log.files.with_file_name(""), path) {
                tracing::error!("cannot keep {}: {e}", path.display());
            }
        }

        Self::publish(&staged, path)?;
        // The log is complete again, and the caller must learn that. The next check retries the
        // mark, and reports an error.
        let _ = self.mark.restore(&self.layout.log);
        Ok(file)
    }
}

/// Durably replaces everything from the offset `end` on with padding. Removes a file that has no
/// entry left. A file with another link is replaced by a copy, because another server may be
/// appending to that file.
pub(crate) fn cut(dir: &Directory, path: &Path, end: u64) -> io::Result<()> {
    if end <= HEADER_BYTES {
        return atomic_file::remove(path);
    }
    if !atomic_file::is_linked(path) {
        return pad(&File::options().write(true).open(path)?, end);
    }

    DiskBudget::of_files(dir).free_space_for_start(end);
    let (staged, _) = stage_copy(dir, &File::open(path)?, end)?;
    LogAppender::publish(&staged, path)
}

/// Durably copies a file of the log up to the offset `end`, under a name that no server reads.
fn stage_copy(dir: &Directory, mut source: &File, end: u64) -> io::Result<(PathBuf, File)> {
    let (staged, mut file) = dir.create_staged(NEXT_FILE)?;
    // Not every file system has permissions.
    let _ = file.set_permissions(source.metadata()?.permissions());

    source.rewind()?;
    io::copy(&mut source.take(end), &mut file)
        .and_then(|_| pad(&file, end))
        .inspect_err(|_| drop(fs::remove_file(&staged)))?;
    Ok((staged, file))
}

/// Durably ends a file with padding at the offset `end`.
fn pad(file: &File, end: u64) -> io::Result<()> {
    // The file shrinks first, so that the padding is zeros and not the old bytes.
    file.set_len(end)?;
    file.set_len(end + ENTRY_HEAD_BYTES as u64)?;
    file.sync_all()
}

impl ActiveFile {
    /// Writes `buffer`, which may hold the file's header, and then the leading transactions of
    /// `txns` that belong to this file's epoch. Advances `txns` past those, and returns their last
    /// zxid. Does not sync.
    fn write(&mut self, txns: &mut Txns<'_>, buffer: &mut Vec<u8>) -> io::Result<Zxid> {
        let start = self.end;
        let mut last = Zxid::ZERO;
        let mut ahead = txns.clone();
        self.is_synced = false;

        while let Ok(Some((zxid, txn))) = ahead.next()
            && zxid.epoch() == self.epoch
        {
            if buffer.len() >= BUFFER_BYTES {
                self.file.write_all_at(buffer, self.end)?;
                self.end += buffer.len() as u64;
                buffer.clear();
            }
            put_entry(buffer, txn);
            last = zxid;
            txns.clone_from(&ahead);
        }

        let end = self.end + buffer.len() as u64;
        let is_large = end - start >= LARGE_GROUP_BYTES as u64;
        // Zeros always follow the last entry. A file without them looks as if Java had truncated
        // it: see `Tail::Cut`.
        let padded = end + ENTRY_HEAD_BYTES as u64;
        let grows = padded > self.len;
        if grows {
            self.len = padded.next_multiple_of(BLOCK_BYTES as u64);
            buffer.resize((self.len - self.end) as usize, 0);
        }
        self.file.write_all_at(buffer, self.end)?;

        if grows && start > 0 && !is_large {
            self.zero_ahead(end - start)?;
        }

        self.end = end;
        buffer.clear();
        if is_large && end / CACHED_BYTES > start / CACHED_BYTES {
            platform::files::evict(&self.file, start.saturating_sub(CACHED_BYTES));
        }
        Ok(last)
    }

    /// Extends the file with zeros, for more groups of about this size.
    ///
    /// Linux caches one write in one folio, and accounts the whole folio as written whenever an
    /// append changes a part of it. So each write of zeros is only as large as a group, or a block.
    fn zero_ahead(&mut self, group_bytes: u64) -> io::Result<()> {
        static ZEROS: [u8; LARGE_GROUP_BYTES] = [0; LARGE_GROUP_BYTES];
        let piece = group_bytes.next_power_of_two().max(BLOCK_BYTES as u64);
        let step = hooks::scaled(ZEROED_BYTES).max(BLOCK_BYTES);
        let len = self.len.next_multiple_of(step as u64);
        while self.len < len {
            let end = (self.len + 1).next_multiple_of(piece).min(len);
            let zeros = &ZEROS[..(end - self.len) as usize];
            self.file.write_all_at(zeros, self.len)?;
            self.len = end;
        }
        Ok(())
    }

    fn sync(&mut self) -> io::Result<()> {
        if !self.is_synced {
            self.file.sync_data()?;
            self.is_synced = true;
        }
        Ok(())
    }
}

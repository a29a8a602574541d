//! The format of one `log.<zxid of the first entry>`.
//!
//! ```text
//! header   "ZKLG", i32 2, i64 dbid
//! entry    i64 Adler-32 of the transaction, i32 length, transaction, "B"
//! end      zeros, or the end of the file
//! ```
//! Java writes 0 as the dbid, and never interprets the field. Our server stores one more than the
//! zxid that the file continues. Zxids jump between epochs, so without this predecessor the lost
//! end of an epoch would go unnoticed.

use std::fs::File;
use std::io::ErrorKind;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use base::ids::Zxid;

use super::{JavaError, io};
use crate::{group, os};

const MAGIC: &[u8] = b"ZKLG\0\0\0\x02";
pub(crate) const HEADER_BYTES: u64 = 16;
/// The checksum and the length of an entry.
pub(crate) const ENTRY_HEAD_BYTES: usize = 12;
const END_OF_ENTRY: u8 = b'B';
/// A disk writes a sector completely or not at all.
const SECTOR_BYTES: usize = 512;
/// The readahead doubles up to this size.
const READ_BYTES_MAX: usize = 256 << 10;

pub(crate) fn put_header(out: &mut Vec<u8>, predecessor: Option<Zxid>) {
    out.extend_from_slice(MAGIC);
    out.extend_from_slice(&predecessor.map_or(0, |zxid| zxid.next().0).to_be_bytes());
}

pub(crate) fn put_entry(out: &mut Vec<u8>, txn: &[u8]) {
    out.extend_from_slice(&checksum(txn).to_be_bytes());
    out.extend_from_slice(&(txn.len() as u32).to_be_bytes());
    out.extend_from_slice(txn);
    out.push(END_OF_ENTRY);
}

fn checksum(txn: &[u8]) -> u64 {
    simd_adler32::adler32(&txn).into()
}

/// Whether the file still begins with a header. False if the file is gone, or was emptied under its
/// writer, as `logrotate` does.
pub(crate) fn has_header(path: &Path) -> bool {
    match LogFile::open(path, 0) {
        Ok(file) => file.offset > 0,
        Err(_) => !os::is_gone(path),
    }
}

/// The position of a log entry whose checksum is right.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LogEntry {
    pub zxid: Zxid,
    pub checksum: u64,
    pub offset: u64,
    pub end: u64,
}

/// What follows the last valid entry of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Tail {
    /// The file ends without padding. Both servers pad their files, so this is the work of Java's
    /// TRUNC or of `LogChopper`.
    Cut,
    /// Only padding follows, as in any intact file.
    Zeros,
    /// The writer was killed in the middle of an entry, or has overtaken a program that was copying
    /// the file.
    Interrupted,
    /// Sectors of the next entry are zeros: a power failure before the sync, or damage.
    Torn,
    /// The bytes fit neither an interrupted write nor a torn one.
    Corrupt,
}

/// Reads the entries of one file.
pub(crate) struct LogFile {
    pub path: PathBuf,
    /// The zxid that the file continues. `None` in Java's files.
    pub predecessor: Option<Zxid>,
    /// The offset of the next entry. Stays 0 if the header is invalid.
    pub offset: u64,
    file: Arc<File>,
    txn_bytes_max: usize,
    buffer: Vec<u8>,
    buffer_offset: u64,
}

impl LogFile {
    pub(crate) fn open(path: &Path, txn_bytes_max: usize) -> Result<LogFile, JavaError> {
        let file = File::open(path).map_err(io("opening", path))?;
        LogFile::new(Arc::new(file), path, txn_bytes_max)
    }

    pub(crate) fn new(
        file: Arc<File>,
        path: &Path,
        txn_bytes_max: usize,
    ) -> Result<LogFile, JavaError> {
        let mut log = LogFile {
            path: path.to_path_buf(),
            predecessor: None,
            offset: 0,
            file,
            txn_bytes_max,
            buffer: Vec::new(),
            buffer_offset: 0,
        };

        let dbid = log.read(0, HEADER_BYTES as usize)?.strip_prefix(MAGIC);
        if let Some(Ok(dbid)) = dbid.map(jute::from_slice::<i64>) {
            log.predecessor = (dbid > 0).then(|| Zxid(dbid - 1));
            log.offset = HEADER_BYTES;
        }
        Ok(log)
    }

    /// Reads the next entry. `None` if no valid entry follows: see [`LogFile::tail`].
    pub(crate) fn next(&mut self) -> Result<Option<LogEntry>, JavaError> {
        let offset = self.offset;
        let Some((checksum, len @ 1..)) = self.head()? else {
            return Ok(None);
        };

        let start = offset + ENTRY_HEAD_BYTES as u64;
        let zxid = match self.read(start, len + 1)?.split_at_checked(len) {
            Some((txn, [END_OF_ENTRY])) if self::checksum(txn) == checksum => group::zxid_of(txn),
            _ => None,
        };
        let Some(zxid) = zxid.filter(|zxid| (Zxid::ZERO..Zxid::MAX).contains(zxid)) else {
            return Ok(None);
        };

        self.offset = start + len as u64 + 1;
        Ok(Some(LogEntry {
            zxid,
            checksum,
            offset,
            end: self.offset,
        }))
    }

    /// The transaction of the entry that was read last.
    pub(crate) fn txn(&self, entry: LogEntry) -> &[u8] {
        let start = entry.offset + ENTRY_HEAD_BYTES as u64 - self.buffer_offset;
        let end = entry.end - 1 - self.buffer_offset;
        &self.buffer[start as usize..end as usize]
    }

    /// The checksum and the length of the next entry, if the length is possible.
    fn head(&mut self) -> Result<Option<(u64, usize)>, JavaError> {
        let head = self.read(self.offset, ENTRY_HEAD_BYTES)?;
        let (Some(checksum), Some(len)) = (head.first_chunk(), head.last_chunk()) else {
            return Ok(None);
        };
        let checksum = u64::from_be_bytes(*checksum);
        let len = u32::from_be_bytes(*len) as usize;
        let is_valid = head.len() == ENTRY_HEAD_BYTES && len <= self.txn_bytes_max;
        Ok((is_valid && self.offset > 0).then_some((checksum, len)))
    }

    /// Classifies what follows the last valid entry, whose zxid is `last`. If a valid entry appears
    /// there meanwhile, a server is appending, and the tail counts as interrupted.
    pub(crate) fn tail(&mut self, last: Zxid) -> Result<Tail, JavaError> {
        let offset = self.offset;
        // A running server may have appended since the last read, and may be appending now.
        self.buffer.clear();
        let tail = self.classify(last)?;

        self.buffer.clear();
        let has_grown = self.next()?.is_some();
        self.offset = offset;
        Ok(if has_grown { Tail::Interrupted } else { tail })
    }

    /// Decides which kind of [`Tail`] begins at `self.offset`, where no valid entry is.
    ///
    /// Reads the sectors that the entry would cover according to its length field. A killed writer
    /// leaves the beginning of one entry, and nothing but zeros after that. A power failure may
    /// lose any sectors of the last write, so whole sectors are zeros and data may follow. Most
    /// other patterns are corruption.
    fn classify(&mut self, last: Zxid) -> Result<Tail, JavaError> {
        let offset = self.offset;
        let len = self.head()?.map_or(0, |(_, len)| len);
        let extent = ENTRY_HEAD_BYTES + len + 1;
        let only_zeros_follow = self.is_zero_from(offset + extent as u64 - 1)?;

        // `skew` is the entry's offset within its first sector.
        let skew = offset as usize % SECTOR_BYTES;
        let sectors = self.read(
            offset,
            (skew + extent).next_multiple_of(SECTOR_BYTES) - skew,
        )?;
        let (first, others) = sectors.split_at(sectors.len().min(SECTOR_BYTES - skew));

        Ok(match (is_zero(sectors), only_zeros_follow) {
            _ if sectors.is_empty() => Tail::Cut,
            (true, true) => Tail::Zeros,
            // Damage would begin with a sector, or seem to begin with the four zeros at the start
            // of every entry.
            (true, false) if skew > 0 && first.len() > 4 => Tail::Interrupted,
            _ if has_corrupt_length(sectors) => Tail::Corrupt,
            (false, true) if hides_an_entry(sectors, last) => Tail::Torn,
            (false, true) => Tail::Interrupted,
            _ if is_zero(first) || others.chunks(SECTOR_BYTES).any(is_zero) => Tail::Torn,
            _ => Tail::Corrupt,
        })
    }

    /// The error that reports damage at the current offset.
    pub(crate) fn damaged(&self) -> JavaError {
        JavaError::Log {
            path: self.path.clone(),
            offset: self.offset,
        }
    }

    fn is_zero_from(&mut self, mut offset: u64) -> Result<bool, JavaError> {
        loop {
            match self.read(offset, READ_BYTES_MAX)? {
                [] => return Ok(true),
                bytes if is_zero(bytes) => offset += bytes.len() as u64,
                _ => return Ok(false),
            }
        }
    }

    /// Reads `len` bytes through the buffer, or fewer at the end of the file.
    fn read(&mut self, offset: u64, len: usize) -> Result<&[u8], JavaError> {
        let buffer_end = self.buffer_offset + self.buffer.len() as u64;
        if offset < self.buffer_offset || offset + len as u64 > buffer_end {
            let filled = self.fill(offset, len);
            filled.map_err(io("reading", &self.path))?;
        }
        let rest = &self.buffer[(offset - self.buffer_offset) as usize..];
        Ok(&rest[..rest.len().min(len)])
    }

    /// Refills the buffer from `offset`, with `len` bytes and some readahead, as far as the file
    /// reaches.
    fn fill(&mut self, offset: u64, len: usize) -> std::io::Result<()> {
        let readahead = (2 * self.buffer.len()).clamp(8 * SECTOR_BYTES, READ_BYTES_MAX);
        let left = self.file.metadata()?.len().saturating_sub(offset);
        let wanted = readahead.max(len + ENTRY_HEAD_BYTES);
        self.buffer.resize(wanted.min(left as usize), 0);
        self.buffer_offset = offset;

        match self.file.read_exact_at(&mut self.buffer, offset) {
            // The server has truncated the file.
            Err(e) if e.kind() == ErrorKind::UnexpectedEof => self.buffer.clear(),
            read => read?,
        }
        Ok(())
    }
}

pub(crate) fn is_zero(bytes: &[u8]) -> bool {
    let zeros = [0; SECTOR_BYTES];
    let mut sectors = bytes.chunks(SECTOR_BYTES);
    sectors.all(|sector| zeros.starts_with(sector))
}

/// Whether a prefix of a seemingly torn entry matches the checksum. If so, the length field is
/// corrupt and hides the following entries.
fn has_corrupt_length(torn: &[u8]) -> bool {
    let Some((head, bytes)) = torn.split_at_checked(ENTRY_HEAD_BYTES) else {
        return false;
    };
    let mut sum = simd_adler32::Adler32::new();
    bytes.iter().any(|byte| {
        let ends =
            *byte == END_OF_ENTRY && head.starts_with(&u64::from(sum.finish()).to_be_bytes());
        sum.write(&[*byte]);
        ends
    })
}

/// Whether a seemingly torn entry contains the framing of an entry with a zxid after `last`. If so,
/// garbage has overwritten the torn entry's length and first bytes. Checksums are not verified,
/// because crafted client data could make that very slow.
fn hides_an_entry(torn: &[u8], last: Zxid) -> bool {
    let zxid_at = |at: usize| {
        // The log stores a checksum in eight bytes, of which the first four are zero.
        let rest = torn[at..].strip_prefix(&[END_OF_ENTRY, 0, 0, 0, 0])?;
        let (length, rest) = rest.get(4..)?.split_first_chunk()?;
        let (txn, rest) = rest.split_at_checked(u32::from_be_bytes(*length) as usize)?;
        let zxid = group::zxid_of(txn)?;
        (rest.first() == Some(&END_OF_ENTRY)).then_some(zxid)
    };
    (0..torn.len()).filter_map(zxid_at).any(|zxid| zxid > last)
}

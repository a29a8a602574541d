//! Reads all transactions from `log.*` files, in order.

use std::fs::File;
use std::io::{BufReader, ErrorKind, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};

use base::ids::Zxid;

use super::{JavaError, io, numbered};
use crate::group;

pub(super) const HEADER: [u8; 16] = *b"ZKLG\0\0\0\x02\0\0\0\0\0\0\0\0";
/// The byte that terminates every entry.
pub(super) const END_OF_ENTRY: u8 = b'B';

/// Iterates over the transactions in a directory's log files.
pub struct LogFiles {
    files: std::vec::IntoIter<PathBuf>,
    current: Option<OpenLog>,
    /// Transactions up to this zxid are skipped.
    last: i64,
    entry_bytes_max: usize,
    /// A log that ended with a torn entry, and the entry's offset. This is an error only if later logs continue after
    /// it.
    torn: Option<(PathBuf, u64)>,
    /// The most recently opened log and its end.
    end: Option<(PathBuf, LogEnd)>,
    /// Log ends where no zxid gap would reveal missing transactions: the final ones, and those before a new epoch. Each
    /// has the file, the offset and the last zxid before that offset.
    unconfirmed: Vec<(PathBuf, u64, i64)>,
}

/// The bytes after a log's last complete entry: either nothing, or a partial write left by a crashed server. They
/// change if a server appends to the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogEnd {
    pub offset: u64,
    pub bytes: u64,
    pub crc: u32,
}

impl LogEnd {
    pub fn new(offset: u64, found: &[u8]) -> LogEnd {
        // Preallocated space holds zeros.
        let mut padded = [0; ENTRY_HEAD_BYTES];
        let found = match padded.get_mut(..found.len()) {
            Some(begin) => {
                begin.copy_from_slice(found);
                &padded
            }
            None => found,
        };
        LogEnd {
            offset,
            bytes: found.len() as u64,
            crc: crc32fast::hash(found),
        }
    }
}

/// The checksum and the length of an entry.
const ENTRY_HEAD_BYTES: usize = 12;

struct OpenLog {
    path: PathBuf,
    reader: BufReader<File>,
    offset: u64,
}

impl LogFiles {
    /// Reads transactions after `zxid`, the zxid of the snapshot before them.
    pub(crate) fn after(dir: &Path, zxid: i64, entry_bytes_max: usize) -> Result<Self, JavaError> {
        let all = numbered(dir, "log")?;
        // Start with the last log that begins at or before the next zxid.
        let first = all.iter().rposition(|(begins, _)| *begins <= zxid + 1);
        let files: Vec<PathBuf> = all
            .into_iter()
            .skip(first.unwrap_or(0))
            .map(|(_, path)| path)
            .collect();
        Ok(LogFiles::of(files, zxid, entry_bytes_max))
    }

    /// The transactions after `zxid` in exactly these files, which are in order.
    pub fn of(files: Vec<PathBuf>, zxid: i64, entry_bytes_max: usize) -> Self {
        LogFiles {
            files: files.into_iter(),
            current: None,
            last: zxid,
            entry_bytes_max,
            torn: None,
            end: None,
            unconfirmed: Vec::new(),
        }
    }

    /// Returns the next zxid and its transaction as logged: header, record and digest.
    #[expect(clippy::should_implement_trait, reason = "an error ends it")]
    pub fn next(&mut self) -> Result<Option<(i64, Vec<u8>)>, JavaError> {
        loop {
            let Some(log) = &mut self.current else {
                let Some(path) = self.files.next() else {
                    return Ok(None);
                };
                let mut log = OpenLog::open(path)?;
                let is_begun = log.take_header(self.files.len() == 0)?;
                self.end = Some((log.path.clone(), LogEnd::new(log.offset, &[])));
                self.current = is_begun.then_some(log);
                continue;
            };
            let at = log.offset;
            let entry = match log.entry(self.entry_bytes_max)? {
                Entry::Whole(bytes) => bytes,
                Entry::End(head) => {
                    self.end = Some((log.path.clone(), LogEnd::new(at, &head)));
                    self.unconfirmed.push((log.path.clone(), at, self.last));
                    self.current = None;
                    continue;
                }
                Entry::Torn(found) => {
                    let path = log.path.clone();
                    tracing::warn!(
                        "{} ends in the middle of an entry at byte {at}: the Java server's last write was interrupted",
                        path.display()
                    );
                    self.end = Some((path.clone(), LogEnd::new(at, &found)));
                    self.unconfirmed.push((path.clone(), at, self.last));
                    self.torn.get_or_insert((path, at));
                    self.current = None;
                    continue;
                }
            };
            let Some(zxid) = group::zxid_of(&entry) else {
                return Err(log.damaged(at, "the entry has no header".to_owned()));
            };
            if zxid <= self.last {
                // Already in the snapshot, or a duplicate, which some versions log.
                continue;
            }
            if !Zxid(zxid).follows(Zxid(self.last)) {
                // An earlier torn entry explains the gap, so report that instead.
                if let Some((path, offset)) = self.torn.take() {
                    let why = "an entry is torn, but later log files contain further transactions"
                        .to_owned();
                    return Err(JavaError::Log { path, offset, why });
                }
                let path = log.path.clone();
                return Err(JavaError::Gap {
                    path,
                    after: self.last,
                    next: zxid,
                });
            }
            self.unconfirmed.retain(|(.., last)| *last != zxid - 1);
            self.last = zxid;
            return Ok(Some((zxid, entry)));
        }
    }

    /// The last log and its end. Valid once all transactions have been read.
    pub fn end(&self) -> Option<(&Path, &LogEnd)> {
        self.end.as_ref().map(|(path, end)| (&**path, end))
    }

    /// Fails if a log has data after its apparent end, which indicates corruption. Call only after all transactions
    /// have been read, and only if no server is writing to the logs.
    pub fn check_ends(&self) -> Result<(), JavaError> {
        for (path, offset, last) in &self.unconfirmed {
            let mut log = OpenLog::open(path.clone())?;
            if log.goes_on(*offset, *last, self.entry_bytes_max)? {
                let why = "the entry is incomplete, but more transactions follow. To discard the later transactions, \
                           as a Java server would, truncate the file at that offset";
                return Err(log.damaged(*offset, why.to_owned()));
            }
        }
        Ok(())
    }
}

enum Entry {
    Whole(Vec<u8>),
    /// No entry: preallocated space or end of file. A checksum may already have been written.
    End([u8; ENTRY_HEAD_BYTES]),
    /// The bytes of an incomplete entry.
    Torn(Vec<u8>),
}

impl OpenLog {
    fn open(path: PathBuf) -> Result<OpenLog, JavaError> {
        let file = File::open(&path).map_err(io("opening", &path))?;
        Ok(OpenLog {
            path,
            reader: BufReader::with_capacity(1 << 20, file),
            offset: 0,
        })
    }

    /// Reads and checks the file header. Returns false for a last log that has no header yet.
    fn take_header(&mut self, is_last: bool) -> Result<bool, JavaError> {
        let mut header = [0; HEADER.len()];
        let have = self.fill(&mut header)?;
        if have < HEADER.len() && is_last {
            return Ok(false);
        }
        if header[..8] != HEADER[..8] {
            return Err(self.damaged(0, "the transaction log header is invalid".to_owned()));
        }
        Ok(true)
    }

    fn entry(&mut self, bytes_max: usize) -> Result<Entry, JavaError> {
        let start = self.offset;
        let mut head = [0; ENTRY_HEAD_BYTES];
        match self.fill(&mut head)? {
            ENTRY_HEAD_BYTES => {}
            have if head[..have].iter().all(|byte| *byte == 0) => return Ok(Entry::End(head)),
            have => return Ok(Entry::Torn(head[..have].to_vec())),
        }
        let sum = i64::from_be_bytes(*head.first_chunk().unwrap_or(&[0; 8]));
        let len = i32::from_be_bytes(*head.last_chunk().unwrap_or(&[0; 4]));
        if len == 0 {
            return Ok(Entry::End(head));
        }
        let len = match usize::try_from(len) {
            Ok(len) if len <= bytes_max => len,
            _ => return Err(self.damaged(start, format!("invalid entry length of {len} bytes"))),
        };
        let mut bytes = Vec::new();
        let limited = Read::take(&mut self.reader, len as u64).read_to_end(&mut bytes);
        let have = limited.map_err(io("reading", &self.path))?;
        self.offset += have as u64;
        let mut end = [0];
        let ends = have == len && self.fill(&mut end)? == 1;
        if !ends || end[0] != END_OF_ENTRY {
            let end = if ends { &end[..] } else { &[] };
            return Ok(Entry::Torn([&head[..], &bytes[..], end].concat()));
        }
        if i64::from(adler2::adler32_slice(&bytes)) != sum {
            return Err(self.damaged(start, "the checksum of the entry is wrong".to_owned()));
        }
        Ok(Entry::Whole(bytes))
    }

    /// Whether the file holds more than a torn entry and preallocated space from `offset` on. `last` is the zxid before
    /// `offset`.
    fn goes_on(&mut self, offset: u64, last: i64, bytes_max: usize) -> Result<bool, JavaError> {
        let moved = self.reader.seek(SeekFrom::Start(offset));
        self.offset = moved.map_err(io("reading", &self.path))?;
        if let Entry::Torn(found) = self.entry(bytes_max)?
            && (ends_earlier(&found) || hides_an_entry(&found, last))
        {
            return Ok(true);
        }
        let mut piece = [0; 4096];
        while let have @ 1.. = self.fill(&mut piece)? {
            if piece[..have].iter().any(|byte| *byte != 0) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Reads until `into` is full or the file ends. Returns the number of bytes read.
    fn fill(&mut self, into: &mut [u8]) -> Result<usize, JavaError> {
        let mut have = 0;
        while have < into.len() {
            match self.reader.read(&mut into[have..]) {
                Ok(0) => break,
                Ok(more) => have += more,
                Err(e) if e.kind() == ErrorKind::Interrupted => {}
                Err(e) => return Err(io("reading", &self.path)(e)),
            }
        }
        self.offset += have as u64;
        Ok(have)
    }

    fn damaged(&self, offset: u64, why: String) -> JavaError {
        let path = self.path.clone();
        JavaError::Log { path, offset, why }
    }
}

/// Whether a prefix of a seemingly torn entry matches the checksum. If so, the length field is corrupt and hides the
/// following entries.
fn ends_earlier(torn: &[u8]) -> bool {
    let Some((head, bytes)) = torn.split_at_checked(ENTRY_HEAD_BYTES) else {
        return false;
    };
    let mut sum = adler2::Adler32::new();
    bytes.iter().any(|byte| {
        let ends =
            *byte == END_OF_ENTRY && head.starts_with(&u64::from(sum.checksum()).to_be_bytes());
        sum.write_slice(&[*byte]);
        ends
    })
}

/// Whether a seemingly torn entry contains the framing of an entry with a zxid after `last`. If so, garbage has
/// overwritten the torn entry's length and first bytes. Checksums are not verified, because crafted client data could
/// make that very slow.
fn hides_an_entry(torn: &[u8], last: i64) -> bool {
    let zxid_at = |at: usize| {
        // The log stores a checksum in eight bytes, of which the first four are zero.
        let rest = torn[at..].strip_prefix(&[END_OF_ENTRY, 0, 0, 0, 0])?;
        let (length, rest) = rest.get(4..)?.split_first_chunk()?;
        let (txn, rest) = rest.split_at_checked(u32::from_be_bytes(*length) as usize)?;
        group::zxid_of(txn).filter(|_| rest.first() == Some(&END_OF_ENTRY))
    };
    (0..torn.len()).filter_map(zxid_at).any(|zxid| zxid > last)
}

//! A prototype of a transaction log in ZooKeeper's format. It only appends, but pays for all that a server would pay for:
//! framing, checksums, zeroing ahead, new files with a sync of their directory, and the ack mark.

use std::fs::File;
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use base::atomic_file;
use base::ids::Zxid;
use nix::fcntl::OFlag;
use storage::group::Txns;

const HEADER: &[u8] = b"ZKLG\0\0\0\x02\0\0\0\0\0\0\0\0";
const END_OF_ENTRY: &[u8] = b"B";
const FILE_BYTES: u64 = 64 << 20;
/// Direct I/O needs addresses, offsets and lengths that are multiples of this.
const BLOCK_BYTES: usize = 4096;
const GROUP_BYTES_MAX: usize = 1 << 20;
const ZEROED_BYTES: usize = 256 << 10;
/// From this size on, writing a group's blocks twice costs more than the sync of an inode that has grown.
const LARGE_GROUP_BYTES: usize = 32 << 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Method {
    /// Every group extends the file.
    Append,
    /// Small groups overwrite zeros, so that their sync changes no inode.
    Zeroed,
    /// The same, bypassing the page cache. The last block is written again with each group.
    ZeroedDirect,
}

pub(crate) struct Prototype {
    directory: PathBuf,
    method: Method,
    ack_mark: File,
    file: Option<LogFile>,
    /// Between appends, holds the bytes of the file's last, incomplete block.
    buffer: AlignedBuffer,
}

struct LogFile {
    file: File,
    /// Where the buffer's first byte belongs.
    offset: u64,
    len: u64,
}

impl Prototype {
    pub(crate) fn create(directory: &Path, method: Method) -> io::Result<Prototype> {
        Ok(Prototype {
            directory: storage::java::version_dir(directory).map_err(io::Error::other)?,
            method,
            ack_mark: File::create(directory.join("ack-mark"))?,
            file: None,
            buffer: AlignedBuffer::new(GROUP_BYTES_MAX + ZEROED_BYTES),
        })
    }

    /// Durable on return.
    pub(crate) fn append(&mut self, first: Zxid, last: Zxid, group: &[u8]) -> io::Result<()> {
        let mut log = match self.file.take() {
            Some(log) if log.offset < FILE_BYTES => log,
            _ => self.create_file(first)?,
        };
        let mut txns = Txns::new(group);
        while let Some((_, txn)) = txns.next().expect("the group is well formed") {
            self.buffer
                .push(&u64::from(simd_adler32::adler32(&txn)).to_be_bytes());
            self.buffer.push(&(txn.len() as u32).to_be_bytes());
            self.buffer.push(txn);
            self.buffer.push(END_OF_ENTRY);
        }
        let used = self.buffer.len;
        let is_beyond_zeros = log.offset + used as u64 > log.len;
        let len = match self.method {
            Method::Append => used,
            _ if is_beyond_zeros && group.len() < LARGE_GROUP_BYTES => {
                used.next_multiple_of(ZEROED_BYTES)
            }
            _ => used.next_multiple_of(BLOCK_BYTES),
        };
        log.file
            .write_all_at(self.buffer.padded_to(len), log.offset)?;
        log.file.sync_data()?;
        log.len = log.len.max(log.offset + len as u64);
        log.offset += self.buffer.remove_complete_blocks() as u64;
        self.file = Some(log);
        self.ack_mark.write_all_at(&last.0.to_be_bytes(), 0)
    }

    fn create_file(&mut self, first: Zxid) -> io::Result<LogFile> {
        let path = self.directory.join(format!("log.{:x}", first.0));
        let mut options = File::options();
        if self.method == Method::ZeroedDirect {
            options.custom_flags(OFlag::O_DIRECT.bits());
        }
        let file = options.write(true).create_new(true).open(&path)?;
        atomic_file::sync_parent(&path)?;
        self.buffer.len = 0;
        self.buffer.push(HEADER);
        Ok(LogFile {
            file,
            offset: 0,
            len: 0,
        })
    }
}

/// Bytes that begin at a block boundary in memory.
struct AlignedBuffer {
    memory: Box<[u8]>,
    start: usize,
    len: usize,
}

impl AlignedBuffer {
    fn new(capacity: usize) -> AlignedBuffer {
        let memory = vec![0; capacity + BLOCK_BYTES].into_boxed_slice();
        let start = memory.as_ptr().align_offset(BLOCK_BYTES);
        AlignedBuffer {
            memory,
            start,
            len: 0,
        }
    }

    fn push(&mut self, bytes: &[u8]) {
        self.memory[self.start + self.len..][..bytes.len()].copy_from_slice(bytes);
        self.len += bytes.len();
    }

    fn padded_to(&mut self, len: usize) -> &[u8] {
        let bytes = &mut self.memory[self.start..][..len];
        bytes[self.len..].fill(0);
        bytes
    }

    /// Returns the number of bytes removed.
    fn remove_complete_blocks(&mut self) -> usize {
        let complete = self.len - self.len % BLOCK_BYTES;
        self.memory[self.start..].copy_within(complete..self.len, 0);
        self.len -= complete;
        complete
    }
}

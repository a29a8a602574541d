//! The cheapest durable log: one write and one fdatasync per group, into a file whose blocks exist
//! already. The file is used as a ring, and is never read.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;

use anyhow::{Context, Result};

const FILE_BYTES: u64 = 16 << 20;

pub(crate) struct Log {
    file: File,
    offset: u64,
}

impl Log {
    pub(crate) fn create(directory: &Path) -> Result<Log> {
        let path = directory.join("bare.log");
        let file = File::create(&path);
        let file = file.with_context(|| format!("cannot create {}", path.display()))?;
        // Writes zeros, because the first write to a merely preallocated block changes metadata.
        file.write_all_at(&vec![0; FILE_BYTES as usize], 0)?;
        file.sync_all()?;
        Ok(Log { file, offset: 0 })
    }

    pub(crate) fn sync(&mut self, group: &[u8]) -> Result<()> {
        if self.offset + group.len() as u64 > FILE_BYTES {
            self.offset = 0;
        }
        self.file.write_all_at(group, self.offset)?;
        self.offset += group.len() as u64;
        self.file.sync_data().context("cannot sync the log")
    }
}

//! The small files in the `version-2` of dataDir. Their contents stay in memory, to be written
//! again if they vanish.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read};
use std::sync::Arc;

use base::atomic_file;
use base::locks::Mutex;

use crate::disk::layout::Directory;
use crate::{StorageError, os};

/// How much of a file is read. Enough for a record of tens of thousands of members. A longer file
/// fails its checksum.
const BYTES_MAX: u64 = 1 << 20;

#[derive(Clone, Debug, Default)]
pub(crate) struct SmallFiles {
    pub dir: Directory,
    /// The content of each file, by name. The lock is held during writes.
    contents: Arc<Mutex<BTreeMap<&'static str, Vec<u8>>>>,
}

impl SmallFiles {
    pub(crate) fn new(dir: Directory) -> SmallFiles {
        let contents = Arc::default();
        SmallFiles { dir, contents }
    }

    /// Reads and decodes a file. `None` if the file is missing. A file that `decode` rejects is
    /// damaged.
    pub(crate) fn read<T>(
        &self,
        name: &'static str,
        decode: impl FnOnce(&[u8]) -> Option<T>,
    ) -> Result<Option<T>, StorageError> {
        let path = self.dir.files.join(name);
        let mut content = Vec::new();
        match File::open(&path).and_then(|file| file.take(BYTES_MAX).read_to_end(&mut content)) {
            Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(None),
            read => read.map_err(|e| StorageError::io("reading", &path, e))?,
        };

        let Some(value) = decode(&content) else {
            let why = "the file is malformed, or its checksum is wrong";
            return Err(StorageError::damaged(name, &self.dir.files, why));
        };

        self.contents.lock().insert(name, content);
        Ok(Some(value))
    }

    /// Replaces or removes a file. Durable on return.
    pub(crate) fn set(
        &self,
        name: &'static str,
        content: Option<Vec<u8>>,
    ) -> Result<(), StorageError> {
        let path = self.dir.files.join(name);
        let failed = |e| StorageError::io("writing", &path, e);

        let mut contents = self.contents.lock();
        if let Some(content) = content {
            self.dir.replace(name, &content).map_err(failed)?;
            contents.insert(name, content);
        } else {
            atomic_file::remove(&path).map_err(failed)?;
            contents.remove(name);
        }
        Ok(())
    }

    /// Writes the missing files again, and returns their names.
    pub(crate) fn restore(&self) -> io::Result<Vec<&'static str>> {
        let contents = self.contents.lock();
        let missing = contents
            .iter()
            .filter(|(name, _)| os::is_gone(&self.dir.files.join(name)));
        missing
            .map(|(name, content)| self.dir.replace(name, content).map(|()| *name))
            .collect()
    }
}

//! Files with one JSON record per line, for the client log and the events. They are not part of the
//! data, and are never synced: a lost record only leaves a question unanswered.

use std::fs::{self, File, OpenOptions};
use std::io::{self, BufRead, BufReader, Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::PathBuf;

use base::atomic_file;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// Far more than all of these files together.
const FREE_BYTES_FOR_COPY: u64 = 512 << 20;

/// A file that is only appended to, and its predecessor.
pub struct LineFile {
    pub(crate) path: PathBuf,
    /// A file of this size replaces its predecessor. One append must be smaller.
    pub(crate) bytes_max: u64,
}

impl LineFile {
    /// Appends the records as JSON lines. First rotates a full file, and replaces a file that has
    /// another hard link with a copy.
    pub(crate) fn append(&self, records: &[impl Serialize]) -> io::Result<()> {
        if records.is_empty() {
            return Ok(());
        }

        let mut lines = Vec::new();
        for record in records {
            // The newline comes first, because a crash may have left a partial last line.
            lines.push(b'\n');
            serde_json::to_writer(&mut lines, record)?;
        }

        if fs::metadata(&self.path).is_ok_and(|file| file.len() >= self.bytes_max) {
            fs::rename(&self.path, self.older())?;
        }
        if atomic_file::is_linked(&self.path) {
            self.unshare()?;
        }

        let mut options = OpenOptions::new();
        // Addresses and user names are sensitive.
        options.append(true).create(true).mode(0o600);
        options.open(&self.path)?.write_all(&lines)
    }

    /// Returns the records in the order of writing. Skips whatever cannot be read.
    pub(crate) fn read<T: DeserializeOwned>(&self) -> impl Iterator<Item = T> + use<T> {
        // Open both files at once, so that a rotation during the scan hides nothing.
        let files = [&self.older(), &self.path].map(File::open);
        // A damaged file may be one line of any length.
        let limit = 2 * self.bytes_max;
        let lines = move |file: File| {
            BufReader::new(file.take(limit))
                .split(b'\n')
                .map_while(Result::ok)
        };
        let all = files.into_iter().flatten().flat_map(lines);
        all.filter_map(|line| serde_json::from_slice(&line).ok())
    }

    /// Replaces the file with a copy, because its other hard link may belong to a running server.
    /// The file stays shared on a nearly full disk, where the transaction log needs the space.
    fn unshare(&self) -> io::Result<()> {
        let (free_bytes, _) = platform::files::disk_space(&self.path)?;
        if free_bytes < FREE_BYTES_FOR_COPY {
            return Ok(());
        }

        let copy = self.path.with_extension("tmp");
        atomic_file::remove_if_linked(&copy)?;
        fs::copy(&self.path, &copy)?;
        fs::rename(copy, &self.path)
    }

    fn older(&self) -> PathBuf {
        self.path.with_extension("old")
    }
}

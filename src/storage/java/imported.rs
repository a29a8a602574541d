//! Tracks Java's files in this server's data directories: which ones were imported or exported, and whether a Java
//! server has written more since.
//!
//! `<dataDir>/ferrokeeper/taken-over` has a line for each file, and one for the log that was read last:
//!
//! ```text
//! origin import
//! version-2/log.1
//! currentEpoch 5
//! end version-2/log.1 <offset> <bytes> <crc32>       the bytes after the last entry that was read
//! ```

use std::fs::{self, File};
use std::io::{self, Read, Seek, SeekFrom};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use base::atomic_file;

use super::log::LogEnd;
use super::{EPOCH_FILES, VERSION_DIR, guard};

/// The Java files that the stores supersede.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct ImportedFiles {
    /// Set if the files also have everything that the stores have, so that Java may continue from the files.
    pub origin: Option<Origin>,
    files: Vec<String>,
    end: Option<(String, LogEnd)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    Import,
    Export,
}

impl ImportedFiles {
    /// Lists Java's files. Call before reading the first one: files that appear later do not count as imported.
    pub fn list(data_dir: &Path, data_log_dir: &Path) -> ImportedFiles {
        let mut names = [files(data_dir), files(data_log_dir), epochs(data_dir)].concat();
        names.sort_unstable();
        names.dedup();
        ImportedFiles {
            origin: None,
            files: names,
            end: None,
        }
    }

    /// Records where and how the last log ended.
    pub fn ends(&mut self, (log, end): (&Path, &LogEnd)) {
        let name = log.file_name().unwrap_or_default().to_string_lossy();
        self.end = Some((format!("{VERSION_DIR}/{name}"), end.clone()));
    }

    /// Looks for a file that a Java server has written since the import, and returns its directory and name. A Java
    /// server starts a new log and writes a snapshot at startup. One that is still running appends to its last log.
    pub fn is_outdated<'a>(&self, dirs: [&'a Path; 2]) -> Option<(&'a Path, String)> {
        dirs.into_iter().find_map(|dir| {
            let mut found = files(dir);
            if self.origin.is_some() && dir == dirs[0] {
                // A member can take part in an election without logging a transaction.
                found.extend(epochs(dir));
            }
            let new = found
                .into_iter()
                .find(|name| !self.files.iter().any(|known| number(known) == number(name)));
            let grown = || {
                let (name, end) = self.end.as_ref()?;
                goes_on(&dir.join(name), end).then(|| format!("{name} has grown"))
            };
            new.or_else(grown).map(|example| (dir, example))
        })
    }

    /// Reads the `taken-over` file. A missing file means that nothing was imported.
    pub fn read(data_dir: &Path) -> io::Result<ImportedFiles> {
        let text = match fs::read(place(data_dir)) {
            Err(e) if e.kind() == io::ErrorKind::NotFound => Vec::new(),
            text => text?,
        };
        let mut taken = ImportedFiles::default();
        for line in String::from_utf8_lossy(&text).lines() {
            match line.split_once(' ') {
                Some(("end", end)) => taken.end = parse_end(end),
                Some(("origin", "import")) => taken.origin = Some(Origin::Import),
                Some(("origin", "export")) => taken.origin = Some(Origin::Export),
                _ if line.contains(guard::PREFIX) => {}
                _ => taken.files.push(line.to_owned()),
            }
        }
        Ok(taken)
    }

    /// Durable on return.
    pub fn write(&self, data_dir: &Path) -> io::Result<()> {
        let end = self.end.iter();
        let end = end.map(|(name, LogEnd { offset, bytes, crc })| {
            format!("end {name} {offset} {bytes} {crc:08x}")
        });
        let origin = self.origin.iter().map(|origin| match origin {
            Origin::Import => "origin import".to_owned(),
            Origin::Export => "origin export".to_owned(),
        });
        // Earlier versions would take an unlisted guard for newer data.
        let files = self.files.iter().cloned().chain(guard::names());
        let lines: Vec<String> = origin.chain(files).chain(end).collect();
        atomic_file::replace(&place(data_dir), lines.join("\n").as_bytes())
    }

    /// Call when the files are gone. Durable on return.
    pub fn forget(data_dir: &Path) -> io::Result<()> {
        let none = ImportedFiles::default();
        // A restart needs no disk space.
        if place(data_dir).exists() && ImportedFiles::read(data_dir)? == none {
            return Ok(());
        }
        none.write(data_dir)
    }

    /// Whether a Java server has since started with an empty tree, which Java saves at once.
    pub fn has_java_started_empty(&self, data_dir: &Path) -> bool {
        let is_first = |name: &String| number(name).ends_with("/snapshot.0");
        files(data_dir).iter().any(is_first) && !self.files.iter().any(is_first)
    }
}

fn epochs(data_dir: &Path) -> Vec<String> {
    let line = |name| {
        let epoch = fs::read_to_string(data_dir.join(VERSION_DIR).join(name)).ok()?;
        Some(format!("{name} {}", epoch.trim()))
    };
    EPOCH_FILES.into_iter().filter_map(line).collect()
}

fn parse_end(text: &str) -> Option<(String, LogEnd)> {
    let words: Vec<&str> = text.split(' ').collect();
    let (name, end) = match words[..] {
        // The format of earlier versions.
        [name, offset] => (name, LogEnd::new(offset.parse().ok()?, &[])),
        [name, offset, bytes, crc] => {
            let end = LogEnd {
                offset: offset.parse().ok()?,
                bytes: bytes.parse().ok()?,
                crc: u32::from_str_radix(crc, 16).ok()?,
            };
            (name, end)
        }
        _ => return None,
    };
    Some((name.to_owned(), end))
}

/// Strips a compression suffix: `version-2/log.1.gz` becomes `version-2/log.1`. Operators may compress old files.
fn number(name: &str) -> &str {
    let end = name.match_indices('.').nth(1);
    end.map_or(name, |(at, _)| &name[..at])
}

fn place(data_dir: &Path) -> PathBuf {
    data_dir.join("ferrokeeper").join("taken-over")
}

/// Lists Java's snapshots and logs under `dir`.
pub fn files(dir: &Path) -> Vec<String> {
    let Ok(entries) = fs::read_dir(dir.join(VERSION_DIR)) else {
        return Vec::new();
    };
    let name = |entry: fs::DirEntry| {
        let name = entry.file_name().into_string().ok()?;
        let is_snapshot = name.starts_with("snapshot.") && !name.starts_with(guard::PREFIX);
        (is_snapshot || name.starts_with("log.")).then(|| format!("{VERSION_DIR}/{name}"))
    };
    entries.flatten().filter_map(name).collect()
}

/// Whether the bytes at the end of a log have changed since the log was read.
fn goes_on(log: &Path, end: &LogEnd) -> bool {
    let read = || {
        let (mut log, mut found) = (File::open(log)?, Vec::new());
        log.seek(SeekFrom::Start(end.offset))?;
        log.take(end.bytes).read_to_end(&mut found)?;
        io::Result::Ok(found)
    };
    read().is_ok_and(|found| LogEnd::new(end.offset, &found) != *end)
}

/// The PID of a process that has one of Java's files open for writing, among the processes this user can inspect.
pub fn writer(dir: &Path) -> Option<String> {
    let dir = dir.join(VERSION_DIR).canonicalize().ok()?;
    let writes = |fd: fs::DirEntry| {
        // The permissions of a descriptor's symlink reflect the mode the file was opened with.
        let may_write = fd
            .metadata()
            .is_ok_and(|link| link.permissions().mode() & 0o200 != 0);
        may_write && fs::read_link(fd.path()).is_ok_and(|file| file.starts_with(&dir))
    };
    let entries = fs::read_dir("/proc").ok()?.flatten();
    let names = entries.filter_map(|entry| entry.file_name().into_string().ok());
    let mut processes = names.filter(|name| name.parse::<u32>().is_ok());
    processes.find(|process| {
        fs::read_dir(format!("/proc/{process}/fd")).is_ok_and(|fds| fds.flatten().any(writes))
    })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::io::Write;

    use super::*;

    fn directory() -> tempfile::TempDir {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join(VERSION_DIR)).unwrap();
        fs::create_dir(dir.path().join("ferrokeeper")).unwrap();
        dir
    }

    #[test]
    fn new_file_and_grown_log_are_detected() {
        let dir = directory();
        let (log, snapshot) = ("version-2/log.1", "version-2/snapshot.9");
        fs::write(dir.path().join(log), b"12345").unwrap();
        let mut taken = ImportedFiles::list(dir.path(), dir.path());
        taken.ends((&dir.path().join(log), &LogEnd::new(5, &[])));
        taken.write(dir.path()).unwrap();
        assert_eq!(ImportedFiles::read(dir.path()).unwrap(), taken);
        let example = || {
            taken
                .is_outdated([dir.path(); 2])
                .map(|(_, example)| example)
        };
        assert_eq!(example(), None);

        fs::write(dir.path().join(log), b"12345\0\0\0\0\0\0\0\0\0").unwrap();
        assert_eq!(example(), None, "there is room for more, and nothing in it");
        fs::write(dir.path().join(log), b"12345\0\0\0\x01").unwrap();
        assert_eq!(example(), Some(format!("{log} has grown")));

        // An operator who no longer needs Java's files compresses or removes them.
        let packed = dir.path().join(format!("{log}.gz"));
        fs::rename(dir.path().join(log), &packed).unwrap();
        assert_eq!(example(), None);
        fs::remove_file(packed).unwrap();
        assert_eq!(example(), None);
        fs::write(dir.path().join(snapshot), b"").unwrap();
        assert_eq!(example(), Some(snapshot.to_owned()));
    }

    #[test]
    fn process_writing_to_log_is_found() {
        let dir = directory();
        let path = dir.path().join("version-2/log.1");
        fs::write(&path, b"1").unwrap();
        let reader = File::open(&path).unwrap();
        assert_eq!(writer(dir.path()), None);
        let mut log = File::options().append(true).open(&path).unwrap();
        log.write_all(b"2").unwrap();
        assert_eq!(writer(dir.path()), Some(std::process::id().to_string()));
        drop((log, reader));
        assert_eq!(writer(dir.path()), None);
    }
}

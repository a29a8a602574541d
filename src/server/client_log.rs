//! The client log: a file that maps sessions to the clients that connected. Written by the server and read by
//! `ferrokeeper log`. The file is not part of the data: if entries are lost or rotated out, `ferrokeeper log` cannot
//! name the clients of some sessions.

use std::collections::HashMap;
use std::fs::{self, File, OpenOptions};
use std::io::{self, BufRead, BufReader, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

/// Size limit per file. There are two files, and the older is deleted when the newer is full.
const FILE_BYTES_MAX: u64 = 8 << 20;

/// The client of a session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientLogEntry {
    pub address: String,
    /// For example `digest:bob, sasl:eve`. Empty if the client did not authenticate.
    pub users: String,
}

fn file(data_dir: &Path) -> PathBuf {
    data_dir.join("ferrokeeper").join("clients")
}

fn older(file: &Path) -> PathBuf {
    file.with_extension("old")
}

pub(crate) struct Writer {
    file: PathBuf,
    has_warned: bool,
}

impl Writer {
    pub(crate) fn new(data_dir: &Path) -> Writer {
        Writer {
            file: file(data_dir),
            has_warned: false,
        }
    }

    /// Logs only the first failure.
    pub(crate) fn append(&mut self, lines: &str) {
        if let Err(e) = append(&self.file, lines)
            && !std::mem::replace(&mut self.has_warned, true)
        {
            tracing::warn!(
                "{}: {e}; `ferrokeeper log` will not know some clients",
                self.file.display()
            );
        }
    }
}

fn append(path: &Path, lines: &str) -> io::Result<()> {
    if lines.is_empty() {
        return Ok(());
    }
    let open = || {
        let mut options = OpenOptions::new();
        // Addresses and user names are sensitive.
        options.append(true).create(true).mode(0o600).open(path)
    };
    let mut file = open()?;
    if file.metadata()?.len() >= FILE_BYTES_MAX {
        fs::rename(path, older(path))?;
        file = open()?;
    }
    // Start with a newline, because a crash may have left a partial last line.
    file.write_all(format!("\n{lines}").as_bytes())
}

/// The clients by session id. For a client that reconnected, the latest entry.
pub fn read(data_dir: &Path) -> HashMap<i64, ClientLogEntry> {
    let newer = file(data_dir);
    let mut client_log = HashMap::new();
    for path in [older(&newer), newer] {
        // A missing file only leaves clients unnamed.
        let Ok(file) = File::open(path) else { continue };
        let lines = BufReader::new(file).lines().map_while(Result::ok);
        client_log.extend(lines.filter_map(|line| parse_entry(&line)));
    }
    client_log
}

/// Returns `None` for a line that a crash left too short to parse.
fn parse_entry(line: &str) -> Option<(i64, ClientLogEntry)> {
    let (session, rest) = line.strip_prefix("0x")?.split_once(' ')?;
    let session = u64::from_str_radix(session, 16).ok()? as i64;
    let (address, users) = rest.split_once(' ').unwrap_or((rest, ""));
    let entry = ClientLogEntry {
        address: address.to_owned(),
        users: users.to_owned(),
    };
    Some((session, entry))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn latest_entry_wins_and_files_are_bounded() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("ferrokeeper")).unwrap();
        let file = file(dir.path());
        assert_eq!(read(dir.path()).len(), 0);
        append(&file, "0x1 10.0.0.7:1\n0xff00000000000001 10.0.0.8:1\n").unwrap();
        append(&file, "0x1 10.0.0.7:2 digest:bob, sasl:eve\n0x2 10").unwrap();
        let client_log = read(dir.path());
        let bob = ClientLogEntry {
            address: "10.0.0.7:2".to_owned(),
            users: "digest:bob, sasl:eve".to_owned(),
        };
        assert_eq!(client_log[&1], bob);
        assert_eq!(client_log[&-0xff_ffff_ffff_ffff].address, "10.0.0.8:1");

        let line = "0x3 10.0.0.9:1\n";
        let full = line.repeat(FILE_BYTES_MAX as usize / line.len() + 1);
        for _ in 0..4 {
            append(&file, &full).unwrap();
        }
        assert_eq!(read(dir.path()).len(), 1);
        let bytes = |path: &Path| fs::metadata(path).unwrap().len();
        assert!(bytes(&file) + bytes(&older(&file)) <= 2 * (full.len() as u64 + 1));
    }
}

//! The files of the client log, with one entry per line. They are not part of the data, and are never synced: a lost
//! entry only leaves a question unanswered.

use std::fs::{self, File, OpenOptions};
use std::io::{self, BufRead, BufReader, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use super::{ClientEvent, ClientLogEntry, SessionState};

/// Size limit per file. A full file replaces its predecessor.
const FILE_BYTES_MAX: u64 = 12 << 20;
const ROUTINE: &str = "ferrokeeper/clients";
/// Rotated separately, so that short sessions and reconnects do not displace the last night's expiries.
const INCIDENTS: &str = "ferrokeeper/clients-incidents";

pub(super) fn write(data_dir: &Path, entries: &[ClientLogEntry]) -> io::Result<()> {
    let mut routine = Vec::new();
    let mut incidents = Vec::new();
    for entry in entries {
        let is_incident = match &entry.event {
            ClientEvent::Session(record) => record.state == SessionState::Expired,
            ClientEvent::Outage(..) => true,
            _ => entry.is_of_expiry,
        };
        let lines = if is_incident {
            &mut incidents
        } else {
            &mut routine
        };
        // The newline comes first, because a crash may have left a partial last line.
        lines.push(b'\n');
        serde_json::to_writer(lines, entry)?;
    }
    append(&data_dir.join(INCIDENTS), &incidents)?;
    append(&data_dir.join(ROUTINE), &routine)
}

fn append(path: &Path, lines: &[u8]) -> io::Result<()> {
    if lines.is_empty() {
        return Ok(());
    }
    if fs::metadata(path).is_ok_and(|file| file.len() >= FILE_BYTES_MAX) {
        fs::rename(path, older(path))?;
    }
    let mut options = OpenOptions::new();
    // Addresses and user names are sensitive.
    options.append(true).create(true).mode(0o600);
    options.open(path)?.write_all(lines)
}

fn older(file: &Path) -> PathBuf {
    file.with_extension("old")
}

/// The incidents and then the other entries, each in the order of writing. Skips whatever cannot be read.
pub fn read(data_dir: &Path) -> impl Iterator<Item = ClientLogEntry> + use<> {
    let newer = [INCIDENTS, ROUTINE].map(|name| data_dir.join(name));
    // Open all files at once, so that a rotation during the scan hides nothing.
    let files = newer.map(|path| [older(&path), path].map(File::open));
    let lines = |file| BufReader::new(file).split(b'\n').map_while(Result::ok);
    let all = files.into_iter().flatten().flatten().flat_map(lines);
    all.filter_map(|line| serde_json::from_slice(&line).ok())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use base::ids::SessionId;
    use base::time::WallTime;

    use super::*;

    fn data_dir() -> tempfile::TempDir {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("ferrokeeper")).unwrap();
        dir
    }

    #[test]
    fn damaged_lines_are_skipped() {
        let dir = data_dir();
        let lines = b"0x2 10\n\xff\n{\"unix";
        append(&dir.path().join(ROUTINE), lines).unwrap();
        let mut new = ClientLogEntry::new(
            WallTime::from_millis(1),
            SessionId(3),
            ClientEvent::Connected,
        );
        new.users.push("sasl:eve\n0x4 10.0.0.7:3 forged".to_owned());
        write(dir.path(), std::slice::from_ref(&new)).unwrap();
        assert_eq!(Vec::from_iter(read(dir.path())), [new]);
    }

    #[test]
    fn routine_entries_are_rotated_out_and_leave_the_incidents() {
        let dir = data_dir();
        let mut entries = [ClientEvent::Connected, ClientEvent::Refused]
            .map(|event| ClientLogEntry::new(WallTime::from_millis(1), SessionId(1), event));
        entries[0].is_of_expiry = true;
        write(dir.path(), &entries).unwrap();
        let mut full = vec![b'x'; FILE_BYTES_MAX as usize];
        full[0] = b'\n';
        for left in [2, 2, 1] {
            append(&dir.path().join(ROUTINE), &full).unwrap();
            assert_eq!(Vec::from_iter(read(dir.path())), entries[..left]);
        }
    }
}

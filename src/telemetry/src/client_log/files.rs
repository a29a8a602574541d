//! The two files of the client log.

use std::io;
use std::path::Path;

use super::{ClientEvent, ClientLogEntry, SessionState};
use crate::line_file::LineFile;

const FILE_BYTES_MAX: u64 = 12 << 20;
const ROUTINE: &str = "ferrokeeper/clients";
/// Rotated separately, so that short sessions and reconnects do not displace the last night's
/// expiries.
const INCIDENTS: &str = "ferrokeeper/clients-incidents";

/// Appends expiries and outages to the file of incidents, and all other entries to the routine
/// file.
pub(super) fn write(data_dir: &Path, entries: &[ClientLogEntry]) -> io::Result<()> {
    let is_incident = |entry: &&ClientLogEntry| match &entry.event {
        ClientEvent::Session(record) => record.state == SessionState::Expired,
        ClientEvent::Outage(..) => true,
        _ => entry.is_of_expiry,
    };
    let (incidents, routine): (Vec<_>, _) = entries.iter().partition(is_incident);
    file(data_dir, INCIDENTS).append(&incidents)?;
    file(data_dir, ROUTINE).append(&routine)
}

/// The incidents and then the other entries, each in the order of writing. Skips whatever cannot be
/// read.
pub fn read(data_dir: &Path) -> impl Iterator<Item = ClientLogEntry> + use<> {
    let incidents = file(data_dir, INCIDENTS).read();
    incidents.chain(file(data_dir, ROUTINE).read())
}

fn file(data_dir: &Path, name: &str) -> LineFile {
    LineFile {
        path: data_dir.join(name),
        bytes_max: FILE_BYTES_MAX,
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::fs;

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
        fs::write(dir.path().join(ROUTINE), lines).unwrap();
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
        let full = ["x".repeat(FILE_BYTES_MAX as usize)];
        for left in [2, 2, 1] {
            file(dir.path(), ROUTINE).append(&full).unwrap();
            assert_eq!(Vec::from_iter(read(dir.path())), entries[..left]);
        }
    }
}

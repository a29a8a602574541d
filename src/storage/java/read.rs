//! Reads the data that a Java server would start from.

use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

use base::atomic_file;
use base::ids::{Epoch, Zxid};
use datatree::tree::Tree;

use super::{JavaError, LogFiles, VERSION_DIR, io, numbered};
use crate::snapshot::{Limits, Snapshot, SnapshotError, SnapshotReader};

/// How many snapshots are tried, newest first.
const SNAPSHOTS_MAX: usize = 100;

pub struct JavaData {
    pub snapshot: Snapshot,
    /// The zxid in the snapshot's file name. The log is read from there on.
    pub zxid: Zxid,
    /// Later snapshots that could not be read, newest first. The log must contain the transaction at each one's zxid.
    /// Otherwise that snapshot may have come from a leader in place of a part of the log.
    pub unreadable: Vec<(Zxid, PathBuf)>,
    pub log: LogFiles,
    pub accepted_epoch: Option<i64>,
    pub current_epoch: Option<i64>,
}

/// Reads the newest complete snapshot and locates the log after it. `bare` creates the tree to load into.
pub fn read(
    data_dir: &Path,
    log_dir: &Path,
    limits: Limits,
    bare: impl Fn() -> Tree,
) -> Result<JavaData, JavaError> {
    let (state, logs) = (data_dir.join(VERSION_DIR), log_dir.join(VERSION_DIR));
    check_places(&state, &logs)?;
    let (mut newest, mut unreadable) = (None, Vec::new());
    for (zxid, path) in numbered(&state, "snapshot")?
        .into_iter()
        .rev()
        .take(SNAPSHOTS_MAX)
    {
        match read_snapshot(&path, Zxid(zxid), limits, bare()) {
            Ok(snapshot) => {
                newest = Some((Zxid(zxid), snapshot));
                break;
            }
            Err(error @ JavaError::Snapshot { .. }) => {
                tracing::warn!("{error}; trying the previous snapshot");
                unreadable.push((Zxid(zxid), path));
            }
            Err(error) => return Err(error),
        }
    }
    let (zxid, snapshot) = match newest {
        Some(newest) => newest,
        None => match numbered(&logs, "log")?.first() {
            None => return Err(JavaError::Nothing { dir: state }),
            Some((first, _)) if is_the_beginning(Zxid(*first), !unreadable.is_empty()) => {
                (Zxid::ZERO, nothing(&bare()))
            }
            Some(_) => return Err(JavaError::NoSnapshot { dir: state }),
        },
    };
    unreadable.retain(|(later, _)| *later > zxid);
    // An entry is one transaction with its header, and a multi may hold several large fields.
    let entry_bytes_max = limits.field_bytes_max;
    Ok(JavaData {
        snapshot,
        zxid,
        unreadable,
        log: LogFiles::after(&logs, zxid.0, entry_bytes_max)?,
        accepted_epoch: epoch(&state.join("acceptedEpoch"))?,
        current_epoch: epoch(&state.join("currentEpoch"))?,
    })
}

/// Whether `first` is the first transaction of a history. Servers before 3.5 write their first snapshot only after
/// 100,000 transactions. An ensemble that started as a standalone server has data in the snapshots that predates the
/// first epoch.
fn is_the_beginning(first: Zxid, had_snapshots: bool) -> bool {
    first == Zxid(1) || (first == Zxid::new(Epoch(1), 1) && !had_snapshots)
}

/// The snapshot of a new, empty server.
fn nothing(bare: &Tree) -> Snapshot {
    let tree = Tree::new(bare.extended_types());
    Snapshot {
        tree: match bare.digest() {
            Some(_) => tree,
            None => tree.without_digest(),
        },
        digest: None,
    }
}

/// Returns the zxid before the first logged transaction, and a reader over all logs in the directory.
pub fn all_logs(log_dir: &Path, limits: Limits) -> Result<(i64, LogFiles), JavaError> {
    let logs = log_dir.join(VERSION_DIR);
    let first = numbered(&logs, "log")?.first().map(|(zxid, _)| *zxid);
    let first = first.ok_or(JavaError::Nothing { dir: logs.clone() })?;
    let before = first - 1;
    Ok((before, logs_after(log_dir, before, limits)?))
}

/// The transactions after `zxid` in the logs of a directory.
pub fn logs_after(log_dir: &Path, zxid: i64, limits: Limits) -> Result<LogFiles, JavaError> {
    LogFiles::after(&log_dir.join(VERSION_DIR), zxid, limits.field_bytes_max)
}

/// With separate data and log directories, files in the wrong one would be silently ignored. An ignored log means lost
/// writes.
fn check_places(state: &Path, logs: &Path) -> Result<(), JavaError> {
    if let (Ok(state), Ok(logs)) = (state.canonicalize(), logs.canonicalize())
        && state == logs
    {
        return Ok(());
    }
    if state.is_dir() && !logs.is_dir() {
        // Java creates both directories when it starts.
        let dir = logs.to_path_buf();
        return Err(JavaError::NoLogDirectory { dir });
    }
    for (dir, kind) in [(logs, "snapshot"), (state, "log")] {
        if let Some((_, found)) = numbered(dir, kind)?.into_iter().next() {
            return Err(JavaError::Misplaced { kind, found });
        }
    }
    Ok(())
}

pub fn read_snapshot(
    path: &Path,
    zxid: Zxid,
    limits: Limits,
    into: Tree,
) -> Result<Snapshot, JavaError> {
    let wrong = |error| JavaError::Snapshot {
        path: path.to_path_buf(),
        error,
    };
    if let Some(found @ ("gz" | "snappy")) = path.extension().and_then(|e| e.to_str()) {
        return Err(wrong(SnapshotError {
            offset: 0,
            expected: "a snapshot without compression",
            found: found.to_owned(),
        }));
    }
    let mut file = File::open(path).map_err(io("opening", path))?;
    let mut reader = SnapshotReader::file(into, limits);
    let mut buffer = vec![0; 1 << 20];
    loop {
        match file.read(&mut buffer).map_err(io("reading", path))? {
            0 => break,
            len => reader.push(&buffer[..len]).map_err(wrong)?,
        };
    }
    reader.finish(zxid).map_err(wrong)
}

fn epoch(path: &Path) -> Result<Option<i64>, JavaError> {
    let Some(content) = atomic_file::read(path).map_err(io("reading", path))? else {
        return Ok(None);
    };
    let text = String::from_utf8_lossy(&content);
    match text.trim().parse() {
        Ok(epoch) if epoch >= 0 => Ok(Some(epoch)),
        _ => Err(JavaError::Epoch {
            path: path.to_path_buf(),
        }),
    }
}

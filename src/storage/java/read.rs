//! Reads the data that a Java server would start from.

use std::fs::File;
use std::io::{self, Read};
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
            _ if super::guard::exists(data_dir) => return Err(JavaError::Guarded { dir: state }),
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
    let file = File::open(path).map_err(io("opening", path))?;
    let mut decoder = Decoder::new(file, path);
    let mut reader = SnapshotReader::file(into, limits);
    let mut offset = 0;
    loop {
        match decoder.next() {
            Ok(chunk) if chunk.is_empty() => return reader.finish(zxid).map_err(wrong),
            Ok(chunk) => {
                reader.push(&chunk).map_err(wrong)?;
                offset += chunk.len() as u64;
            }
            Err(e) if e.raw_os_error().is_some() => return Err(io("reading", path)(e)),
            Err(e) => {
                return Err(wrong(SnapshotError {
                    offset,
                    expected: "compressed data",
                    found: e.to_string(),
                }));
            }
        }
    }
}

/// Reads a snapshot file in chunks, with the compression that its name shows. Corresponds to Java's `SnapStream`.
enum Decoder {
    Stream(Box<dyn Read>),
    /// The format of snappy-java: a header, then raw blocks with a length prefix.
    Snappy(File),
}

impl Decoder {
    const BYTES_MAX: usize = 1 << 20;
    const SNAPPY_MAGIC: &[u8] = b"\x82SNA";

    fn new(file: File, path: &Path) -> Decoder {
        match path.extension().and_then(|extension| extension.to_str()) {
            Some("gz") => Decoder::Stream(Box::new(flate2::read::GzDecoder::new(file))),
            Some("snappy") => Decoder::Snappy(file),
            _ => Decoder::Stream(Box::new(file)),
        }
    }

    /// Empty at the end of the file.
    fn next(&mut self) -> io::Result<Vec<u8>> {
        let file = match self {
            Decoder::Stream(stream) => return read_up_to(stream, Self::BYTES_MAX),
            Decoder::Snappy(file) => file,
        };
        let mut prefix = read_up_to(file, 4)?;
        if prefix == Self::SNAPPY_MAGIC {
            read_up_to(file, 12)?;
            prefix = read_up_to(file, 4)?;
        }
        let Ok(len) = prefix.try_into().map(u32::from_be_bytes) else {
            return Ok(Vec::new());
        };
        let block = read_up_to(file, Self::BYTES_MAX.min(len as usize))?;
        if snap::raw::decompress_len(&block)? > Self::BYTES_MAX {
            return Err(io::Error::other("an oversized block"));
        }
        Ok(snap::raw::Decoder::new().decompress_vec(&block)?)
    }
}

fn read_up_to(from: &mut impl Read, len: usize) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::with_capacity(len);
    from.take(len as u64).read_to_end(&mut bytes)?;
    Ok(bytes)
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

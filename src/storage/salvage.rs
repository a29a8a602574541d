//! Reads what is left of stores that fail the server's checks, and changes nothing.
//!
//! The result is the newest checkpoint that can be read completely, and the log from there up to the first gap or bad
//! block. Either part may be empty. So a salvaged tree may be old, but is never a part of a tree.

use std::os::unix::fs::symlink;
use std::path::Path;
use std::{fmt, fs, io};

use base::ids::Zxid;
use base::timestamp::iso_date;
use datatree::tree::stored::StoredNode;
use proto::txn::TxnHeader;

use crate::error::unless_damaged;
use crate::state::StateView;
use crate::view::{self, View};
use crate::{Epochs, LogHandle, Restore, StorageConfig, StorageError};
use crate::{install, layout, manifest, mark, quarantine};

/// How many flushes, checkpoints and compactions a reader goes back.
const VERSIONS_MAX: usize = 64;

/// Why the data of a view may be incomplete, and how far the data reaches.
#[derive(Clone, Debug)]
pub struct Salvaged {
    pub why: String,
    last: Zxid,
    /// The time of the last change, or 0.
    last_ms: i64,
    /// The last zxid that the marks prove to have existed.
    marked: Zxid,
    is_fuzzy: bool,
}

impl fmt::Display for Salvaged {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{}.\nThe data reaches up to zxid {}",
            self.why, self.last
        )?;
        if self.last_ms > 0 {
            write!(f, ", last changed at {}", iso_date(self.last_ms))?;
        }
        write!(f, ". Any later writes are missing")?;
        if self.marked > self.last {
            write!(f, ": the server had reached zxid {}", self.marked)?;
        }
        if self.is_fuzzy {
            write!(
                f,
                ". The tree is from a fuzzy snapshot, and may be inconsistent"
            )?;
        }
        write!(f, ".")
    }
}

impl View {
    /// Like [`View::open`], but salvages stores that do not open.
    pub fn open_or_salvage(config: &StorageConfig) -> Result<View, StorageError> {
        match View::open(config) {
            Ok(view) if quarantine::reason_of(&config.data_dir).is_none() => Ok(view),
            _ => View::salvage(config),
        }
    }

    /// Checks every block of stores that are not in use. Sets [`View::salvaged`], unless the stores are intact.
    pub fn salvage(config: &StorageConfig) -> Result<View, StorageError> {
        let intact = view::attempt(config).and_then(|view| {
            view.restore(&mut Scan::default())?;
            view.log.runs().map(|_| view)
        });
        let why = match (intact, quarantine::reason_of(&config.data_dir)) {
            (Ok(view), None) => return Ok(view),
            (Ok(_), Some(why)) => format!("this copy was quarantined, because {why}"),
            (Err(error), _) => layout::damage(config, error)?,
        };
        let (log_root, state_root) = layout::roots(config);
        let (log_dir, state_dir) = install::likely_in_use(&log_root, &state_root);
        let (state, state_ms) = newest_version(&state_dir, |dir| {
            let (state, mut scan) = (StateView::open(dir)?, Scan::default());
            state.restore(&mut scan)?;
            Ok((state, scan.newest_ms))
        })?
        .unzip();
        let marker = state.as_ref().map_or(0, StateView::marker);
        let mut log = LogHandle::empty(&log_dir, marker)?;
        if !layout::are_unrelated(&log_root, &state_root) {
            // A missing table may be an old one that is not needed, or a new one whose WAL an earlier version reads.
            for needs_all_tables in [false, true] {
                let open =
                    |dir: &Path| LogHandle::salvage(dir, needs_all_tables)?.run_after(marker);
                let found = newest_version(&log_dir, open)?;
                log = found
                    .filter(|found| found.last_zxid() > log.last_zxid())
                    .unwrap_or(log);
            }
        }
        let (epochs, last) = (Epochs::salvage(&state_root)?, log.last_zxid());
        let logged_ms = log
            .read_from(last)
            .next()?
            .and_then(|(_, txn)| TxnHeader::time_of(txn));
        let marked = mark::read_hint(&log_dir.join("ack-mark")).max(epochs.committed());
        let salvaged = Some(Salvaged {
            why,
            last: Zxid(last),
            last_ms: logged_ms.or(state_ms).unwrap_or(0),
            marked: Zxid(marked.unwrap_or(0)),
            is_fuzzy: epochs.is_fuzzy_at(last),
        });
        Ok(View {
            log,
            epochs,
            salvaged,
            state,
            state_dir,
        })
    }
}

/// Opens the log alone, including transactions that do not continue the state.
pub fn open_log(config: &StorageConfig) -> Result<LogHandle, StorageError> {
    let (log, state) = layout::roots(config);
    LogHandle::salvage(&install::likely_in_use(&log, &state).0, false)
}

/// Opens the newest version of the store in `dir` in which `open` finds no damage.
///
/// In a copy of a running server, the manifest may name tables that are newer than the copy. Each prefix of the
/// manifest is an earlier version of the database. RocksDB's own `best_efforts_recovery` does not fit here: that mode
/// ignores the WALs, and accepts a checkpoint that lacks some of its tables.
fn newest_version<T>(
    dir: &Path,
    open: impl Fn(&Path) -> Result<T, StorageError>,
) -> Result<Option<T>, StorageError> {
    let attempt = |dir: &Path| unless_damaged(open(dir).map(Some));
    if !dir.join("db").is_dir() {
        return Ok(None);
    }
    if let Some(opened) = attempt(dir)? {
        return Ok(Some(opened));
    }
    let failed = |e| StorageError::io("linking from $TMPDIR to the files", dir, e);
    // A reader keeps its files open, and so outlives the links.
    let links = tempfile::tempdir().map_err(failed)?;
    let db = links.path().join("db");
    let manifest = link_files(&dir.join("db"), &db).map_err(failed)?;
    fs::write(db.join("CURRENT"), "MANIFEST-000001\n").map_err(failed)?;
    let records = manifest::records(&manifest);
    for (_, end) in records.into_iter().rev().take(VERSIONS_MAX) {
        fs::write(db.join("MANIFEST-000001"), &manifest[..end]).map_err(failed)?;
        if let Some(opened) = attempt(links.path())? {
            return Ok(Some(opened));
        }
    }
    Ok(None)
}

/// Fills the new directory `links` with links to the tables and WALs in `db`. Returns the newest manifest's content.
fn link_files(db: &Path, links: &Path) -> io::Result<Vec<u8>> {
    fs::create_dir(links)?;
    let mut newest = None;
    for entry in fs::read_dir(db.canonicalize()?)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        if name.ends_with(".sst") || name.ends_with(".log") {
            symlink(entry.path(), links.join(name))?;
        } else if let Some(Ok(number)) = name.strip_prefix("MANIFEST-").map(str::parse::<u64>) {
            newest = newest.max(Some((number, entry.path())));
        }
    }
    newest.map_or(Ok(Vec::new()), |(_, path)| fs::read(path))
}

/// Reads a state without building the tree.
#[derive(Default)]
pub struct Scan {
    newest_ms: i64,
}

impl Restore for Scan {
    fn acl(&mut self, _: u32, _: &[u8]) -> Result<(), String> {
        Ok(())
    }

    fn session(&mut self, _: i64, _: i32) {}

    fn node(&mut self, _: &str, node: StoredNode<'_>) -> Result<(), String> {
        self.newest_ms = self.newest_ms.max(node.stat.mtime);
        Ok(())
    }

    fn marker(&mut self, _: i64) {}

    fn txn(&mut self, _: i64, _: &[u8]) -> Result<(), String> {
        Ok(())
    }
}

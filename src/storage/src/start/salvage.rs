//! Reads what is left of files that fail the server's checks, and changes nothing.
//!
//! The result is the state or a snapshot that can be read completely, and the log from there up to
//! the first gap or bad entry: whichever reaches furthest. So a salvaged tree may be old, but is
//! never a part of a tree.

use base::ids::Zxid;
use base::time::WallTime;
use proto::txn::TxnHeader;

use super::view::{self, Salvaged, TreeOrigin, View};
use crate::disk::layout::Layout;
use crate::disk::mark::AckMark;
use crate::error::unless_damaged;
use crate::java::{self, LogFiles};
use crate::log::SegmentTable;
use crate::state::StateView;
use crate::{Epochs, LogHandle, StorageConfig, StorageError, quarantine};

/// How many snapshots are tried.
const SNAPSHOTS_MAX: usize = 10;

impl View {
    /// Like [`View::open`], but salvages files that do not open.
    pub fn open_or_salvage(config: &StorageConfig) -> Result<View, StorageError> {
        match View::open(config) {
            Ok(view) if quarantine::reason_of(&config.data_dir).is_none() => Ok(view),
            _ => View::salvage(config),
        }
    }

    /// Opens files that are not in use, and reads all that a start would read. If a server could
    /// start from the files, the result is an ordinary view.
    ///
    /// Otherwise, and for any copy in the quarantine, the result is the readable history that
    /// reaches furthest, and [`View::salvaged`] says why data may be missing. That history may be
    /// empty.
    pub fn salvage(config: &StorageConfig) -> Result<View, StorageError> {
        view::check_has_data(config)?;
        let why = match quarantine::reason_of(&config.data_dir) {
            Some(why) => format!("this copy was quarantined, because {why}"),
            None => match View::attempt(config).and_then(|view| view.tree().map(|_| view)) {
                Ok(view) => return Ok(view),
                Err(error) => error.damage().ok_or(error)?,
            },
        };

        let epochs = Epochs::salvage(&config.data_dir)?;
        let acknowledged = AckMark::read(&Layout::of(config).log);
        let marked = acknowledged.max(epochs.committed()).unwrap_or_default();

        for (origin, table) in histories(config)?.into_iter().rev() {
            let last = table.last();
            let mut view = View {
                log: LogHandle::new(table, config),
                epochs: epochs.clone(),
                salvaged: None,
                rolled_back_from: None,
                newer_state: None,
                has_unknown_snapshot: false,
                config: config.clone(),
                origin,
                ends: Vec::new(),
            };
            let Some(tree) = unless_damaged(view.tree().map(Some))? else {
                continue;
            };

            let logged_at = view
                .log
                .read_from(last)
                .next()?
                .and_then(|(_, txn)| TxnHeader::time_of(txn));
            let modified_at = || tree.all().map(|(_, node)| node.mtime).max();
            view.salvaged = Some(Salvaged {
                why,
                last,
                changed_at: logged_at
                    .or_else(modified_at)
                    .filter(|time| *time > WallTime::ZERO),
                marked,
                is_fuzzy: epochs.is_fuzzy_at(last) || tree.exact_from() > last,
            });
            return Ok(view);
        }
        unreachable!("the empty history can be read")
    }
}

/// Lists the candidates for a salvage: the empty tree, the newest snapshots and the state, each
/// with the readable part of the log that continues that tree. The list is sorted by the last zxid,
/// so the best candidate comes last. No tree is loaded yet.
fn histories(config: &StorageConfig) -> Result<Vec<(TreeOrigin, SegmentTable)>, StorageError> {
    let continued = |origin: TreeOrigin, files: Option<LogFiles>| {
        let mut table = SegmentTable::after(origin.zxid());
        let scanned = files.map_or(Ok(()), |files| {
            table.scan(&mut files.passing_snapshots(&config.data_dir)?)
        });
        unless_damaged(scanned.map_err(StorageError::from)).map(|()| (origin, table))
    };

    let mut histories = vec![(TreeOrigin::Nothing, SegmentTable::default())];
    let snapshots = java::snapshots(&config.data_dir)?;
    let newest = snapshots.iter().rev().take(SNAPSHOTS_MAX);
    for zxid in newest.map(|(zxid, _)| *zxid).chain([Zxid::ZERO]) {
        histories.push(continued(
            TreeOrigin::Files(zxid),
            Some(config.logs_after(zxid)?),
        )?);
    }

    if let Ok(state) = StateView::open(config) {
        let marker = state.marker;
        // An entry that differs belongs to another history. An entry that is lost says nothing.
        let mut own = config.logs_after(marker.zxid.previous())?;
        let is_other =
            matches!(own.next_entry(), Ok(Some((_, entry))) if entry.zxid == marker.zxid);
        let files = match view::log_from(config, marker)? {
            None if !is_other => Some(config.logs_after(marker.zxid)?),
            files => files,
        };
        histories.push(continued(TreeOrigin::State(state), files)?);
    }

    histories.sort_by_key(|(origin, table)| (table.last(), origin.zxid()));
    Ok(histories)
}

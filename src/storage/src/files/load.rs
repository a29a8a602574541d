//! Builds a tree from the state or from a snapshot, and replays the log.

use std::time::Instant;

use base::ids::{Epoch, Zxid};
use datatree::ops::{self, Unwatched};
use datatree::tree::Tree;

use crate::disk::layout::Layout;
use crate::java::log_file::LogFile;
use crate::java::{self, JavaError};
use crate::{LogHandle, PROGRESS_INTERVAL, StorageConfig, StorageError};

/// Applies the log after the tree, up to `up_to` or the log's end. Returns the number of
/// transactions.
pub fn replay(tree: &mut Tree, log: &LogHandle, up_to: Zxid) -> Result<u64, StorageError> {
    let first = tree.applied_zxid();
    let mut reader = log.read_after(first).ok_or_else(|| StorageError::Restore {
        place: "the log".into(),
        why: format!("the transactions after {first} are missing"),
    })?;

    let mut replayed = 0;
    let mut reported = Instant::now();
    while tree.applied_zxid() < up_to
        && let Some((zxid, txn)) = reader.next()?
        && zxid <= up_to
    {
        apply(tree, txn)?;
        replayed += 1;

        if reported.elapsed() >= PROGRESS_INTERVAL {
            reported = Instant::now();
            let end = log.last_zxid();
            tracing::info!("replaying the log: {replayed} transactions, at zxid {zxid} of {end}");
        }
    }
    Ok(replayed)
}

fn apply(tree: &mut Tree, txn: &[u8]) -> Result<(), StorageError> {
    match ops::apply(tree, txn, &mut Unwatched) {
        Ok(_) => Ok(()),
        Err(e) => Err(StorageError::Restore {
            place: "the log".into(),
            why: format!("the transaction after {}: {e}", tree.applied_zxid()),
        }),
    }
}

/// Builds the tree as of exactly `zxid`, from the snapshots and logs that are retained. The server
/// may be running.
///
/// Fails with [`StorageError::NotRetained`] if no snapshot is old enough, if no transaction has
/// that zxid, or if a fuzzy snapshot from a leader already shows later changes.
pub fn tree_at(config: &StorageConfig, zxid: Zxid) -> Result<Tree, StorageError> {
    let epochs = crate::Epochs::salvage(&config.data_dir)?;
    let snapshots = java::snapshots(&config.data_dir)?;

    // The marks describe the last snapshot from a leader, and not the history before that snapshot.
    let is_earlier = snapshots
        .iter()
        .any(|(begun, _)| zxid < *begun && epochs.may_be_from_leader(*begun));
    let is_fuzzy = epochs.is_fuzzy_at(zxid) && !is_earlier;

    let why = match from_files(config, zxid, |tree| tree.exact_from() <= zxid) {
        // A snapshot from the leader leaves a gap, which needs no recovery.
        Err(StorageError::Damaged { place, why, .. }) if is_earlier => {
            format!("{why} ({})", place.display())
        }
        Err(error) => return Err(error),
        Ok(Some(_)) if is_fuzzy => "the snapshot from the leader shows later changes".to_owned(),
        Ok(Some(tree)) if tree.applied_zxid() == zxid => return Ok(tree),
        Ok(Some(tree)) => format!("the last transaction before it is {}", tree.applied_zxid()),
        Ok(None) => match snapshots.first() {
            Some((oldest, _)) => format!("the oldest snapshot was begun at zxid {oldest}"),
            None => "there is no snapshot".to_owned(),
        },
    };

    let dir = Layout::of(config).data.files;
    Err(StorageError::NotRetained { dir, zxid, why })
}

/// Like [`tree_at`], but the tree may be fuzzy, and missing files are damage.
pub(crate) fn rebuild(config: &StorageConfig, zxid: Zxid) -> Result<Tree, StorageError> {
    let tree = from_files(config, zxid, |_| true)?;
    tree.filter(|tree| tree.applied_zxid() == zxid)
        .ok_or_else(|| {
            let why = format!("no snapshot can be read from which the log leads to zxid {zxid}");
            StorageError::damaged("the data", &Layout::of(config).data.files, why)
        })
}

/// Loads the newest snapshot that can be read and `fits`, and replays the log files up to `zxid`.
///
/// Snapshots that were begun after `zxid` are ignored. If no snapshot is usable, the replay starts
/// from an empty tree if the log begins there, and otherwise the result is `None`. The tree stops
/// short of `zxid` if the log does.
fn from_files(
    config: &StorageConfig,
    zxid: Zxid,
    fits: impl Fn(&Tree) -> bool,
) -> Result<Option<Tree>, StorageError> {
    let mut snapshots = java::snapshots(&config.data_dir)?;
    snapshots.retain(|(begun, _)| *begun <= zxid);

    let mut tree = loop {
        let Some((begun, path)) = snapshots.pop() else {
            if !begins_empty(config)? {
                return Ok(None);
            }
            break config.tree(Tree::new);
        };
        match java::read_snapshot(&path, begun, config.limits, config.tree(Tree::bare)) {
            Ok(mut snapshot) if fits(&snapshot.tree) => {
                if snapshot.digest.is_some() {
                    snapshot.tree.shorten_digest_grace();
                }
                break snapshot.tree;
            }
            Ok(_) => {}
            Err(error @ JavaError::Snapshot { .. }) => {
                tracing::warn!("{error}; trying the previous snapshot")
            }
            Err(error) => return Err(error.into()),
        }
    };

    let mut log = config
        .logs_after(tree.applied_zxid())?
        .passing_snapshots(&config.data_dir)?;
    while tree.applied_zxid() < zxid
        && let Some((file, entry)) = log.next_entry()?
        && entry.zxid <= zxid
    {
        apply(&mut tree, file.txn(entry))?;
    }
    Ok(Some(tree))
}

/// Whether the oldest log begins with an empty tree, so that a replay needs no snapshot.
///
/// Our files say so in their header. Java's files qualify if they begin with zxid 1, or if they
/// begin with the first zxid of epoch 1 and there is no snapshot. With `snapshot.trust.empty`, any
/// epoch will do. The reason is that servers before 3.5 write their first snapshot only after
/// 100,000 transactions. A snapshot rules this case out, because an ensemble that started as a
/// standalone server has data in the snapshots that predates the first epoch.
pub(crate) fn begins_empty(config: &StorageConfig) -> Result<bool, StorageError> {
    let snapshots = java::all_snapshots(&config.data_dir)?;
    let Some((first, path)) = java::logs(&config.data_log_dir)?.into_iter().next() else {
        return Ok(snapshots.iter().all(|(zxid, _)| *zxid == Zxid::ZERO));
    };
    if let Some(predecessor) = LogFile::open(&path, 0)?.predecessor {
        return Ok(predecessor == Zxid::ZERO);
    }

    let is_first_epoch = first.epoch() == Epoch(1) || config.trusts_missing_snapshot;
    let precedes_any_snapshot = first.counter() == 1 && is_first_epoch && snapshots.is_empty();
    Ok(first == Zxid(1) || precedes_any_snapshot)
}

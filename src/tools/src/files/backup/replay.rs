//! Rebuilds a tree from a backup's snapshot and logs.

use std::fmt;

use base::ids::Zxid;
use datatree::ops::{self, Unwatched};
use datatree::tree::Tree;
use storage::java::LogFiles;
use storage::snapshot::Snapshot;

use crate::common::error::{Result, bail};
use crate::common::progress::Progress;
use crate::common::text;

/// Summary of a restore, for the operator.
#[derive(Debug, PartialEq, Eq)]
pub struct Summary {
    pub snapshot: Zxid,
    pub last: Zxid,
    pub nodes: usize,
    /// Transactions after the snapshot.
    pub txns: u64,
    /// The number of digests, in transactions or in the snapshot, that differ from the rebuilt
    /// tree's digest.
    pub mismatches: u64,
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "a snapshot of {} at zxid {}, and a log of {} up to zxid {}",
            text::count(self.nodes as u64, "znode"),
            self.snapshot,
            text::count(self.txns, "transaction"),
            self.last
        )?;

        if self.mismatches > 0 {
            write!(
                f,
                ". The local data does not match {}, so writes may be missing. Compare the \
                 data before you rely on it",
                text::count(self.mismatches, "digest")
            )?;
        }
        Ok(())
    }
}

impl Summary {
    /// For a snapshot of `tree`, without a log.
    fn of(tree: &Tree) -> Summary {
        Summary {
            snapshot: tree.last_zxid(),
            last: tree.last_zxid(),
            nodes: tree.node_count(),
            txns: 0,
            mismatches: 0,
        }
    }
}

/// Applies the log up to and including `up_to`. The tree may still be fuzzy there.
pub(crate) fn replay(
    snapshot: Snapshot,
    mut log: LogFiles,
    up_to: Zxid,
) -> Result<(Tree, Summary)> {
    let Snapshot {
        mut tree, digest, ..
    } = snapshot;
    let differs_from_snapshot = |tree: &Tree| {
        digest.is_some_and(|(at, sum)| {
            let is_there = at == tree.last_zxid() && at >= tree.exact_from();
            is_there && tree.digest_sum().is_some_and(|own| own != sum)
        })
    };

    let mut summary = Summary::of(&tree);
    let mut differs = differs_from_snapshot(&tree);
    let progress = Progress::new("replaying transactions", 0);
    while let Some((zxid, txn)) = log.next()?
        && zxid <= up_to
    {
        apply(&mut tree, zxid, &txn)?;
        differs |= differs_from_snapshot(&tree);
        summary.last = zxid;
        summary.txns += 1;
        progress.add(1);
    }

    let last = summary.last;
    if last != up_to {
        bail!("there is no transaction {up_to}: the last one before it is {last}");
    }

    // If the snapshot contains parts of the next transaction, the snapshot's digest may not cover
    // them. In that case the next transaction's digest decides.
    summary.mismatches = u64::from(differs && !tree.is_digest_confirmed())
        + tree.digest().map_or(0, |digest| digest.mismatches());
    Ok((tree, summary))
}

pub(super) fn apply(tree: &mut Tree, zxid: Zxid, txn: &[u8]) -> Result<()> {
    match ops::apply(tree, txn, &mut Unwatched) {
        Ok(_) => Ok(()),
        Err(e) => bail!("transaction {zxid} cannot be read: {e}"),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use storage::java::{self, LogWriter};
    use storage::testing::golden_txns;

    use super::*;
    use crate::files::common::data::FOREIGN_LIMITS;
    use crate::testing::tree_of;

    /// Replays the golden log onto a snapshot that was begun after `begun` transactions, and ended
    /// after `ended`.
    fn replayed(begun: usize, ended: usize, sum: u64, up_to: Zxid) -> Result<Summary> {
        let dir = tempfile::tempdir().unwrap();
        let txns = golden_txns();
        let zxid = txns[begun - 1].0;
        let path = java::write_snapshot(dir.path(), &tree_of(&txns[..ended]))?;
        let mut snapshot = java::read_snapshot(&path, zxid, FOREIGN_LIMITS, Tree::bare(true))?;
        snapshot.digest = Some((zxid, sum));
        let mut log = LogWriter::create(dir.path(), txns[0].0)?;
        txns.iter().try_for_each(|(_, txn)| log.append(txn))?;
        log.finish()?;
        let log = java::logs_after(dir.path(), zxid, FOREIGN_LIMITS)?;
        Ok(replay(snapshot, log, up_to)?.1)
    }

    /// Java records the digest after a transaction, and by then the snapshot may contain parts of
    /// the next one.
    #[test]
    fn digest_older_than_snapshot_content_is_no_mismatch() {
        let txns = golden_txns();
        let all = txns.len();
        let last = txns[all - 1].0;
        for begun in 1..=all {
            let sum = tree_of(&txns[..begun]).digest_sum().unwrap();
            for ended in [begun, all.min(begun + 1), all] {
                let summary = replayed(begun, ended, sum, last).unwrap();
                assert_eq!(summary.txns, (all - begun) as u64);
                assert_eq!(summary.mismatches, 0, "{begun}, {ended}");
            }
        }
        assert_eq!(replayed(all, all, 1, last).unwrap().mismatches, 1);
    }

    #[test]
    fn nonexistent_zxid_is_refused() {
        let refused = replayed(4, 4, 0, Zxid::MAX).unwrap_err().to_string();
        assert!(refused.contains("there is no transaction"), "{refused}");
    }
}

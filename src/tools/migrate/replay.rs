//! Rebuilds a tree from a snapshot and logs in Java's format, for an import, a restore, or a look into a backup.

use base::ids::Zxid;
use datatree::tree::Tree;
use storage::java::JavaData;

use crate::error::{Result, bail};

pub(crate) struct Replay {
    pub java: JavaData,
    /// The last transaction that is wanted. `None`: all.
    pub up_to: Option<Zxid>,
    /// The last transaction that was applied, or the snapshot's zxid.
    pub last: Zxid,
    pub txns: u64,
    /// Whether the log was found to go on after `up_to`.
    pub is_past_target: bool,
}

impl Replay {
    pub(crate) fn new(java: JavaData, up_to: Option<Zxid>) -> Replay {
        Replay {
            last: java.zxid,
            java,
            up_to,
            txns: 0,
            is_past_target: false,
        }
    }

    pub(crate) fn tree(&self) -> &Tree {
        &self.java.snapshot.tree
    }

    /// Whether the snapshot contains parts of transactions that are yet to be applied.
    pub(crate) fn is_fuzzy(&self) -> bool {
        self.last < self.tree().exact_from()
    }

    /// Applies and returns the next transaction, if one is wanted.
    pub(crate) fn step(&mut self) -> Result<Option<Vec<u8>>> {
        let Some((zxid, txn)) = self.java.log.next()? else {
            return Ok(None);
        };
        self.is_past_target = self.up_to.is_some_and(|up_to| zxid > up_to.0);
        if self.is_past_target {
            return Ok(None);
        }
        super::apply(&mut self.java.snapshot.tree, zxid, &txn)?;
        self.java.unreadable.retain(|(of, _)| of.0 != zxid);
        (self.last, self.txns) = (Zxid(zxid), self.txns + 1);
        Ok(Some(txn))
    }

    /// Whether the tree is at the zxid of the snapshot's digest but has a different digest.
    pub(crate) fn differs(&self) -> bool {
        let tree = self.tree();
        self.java.snapshot.digest.is_some_and(|(at, sum)| {
            let is_there = at == tree.last_zxid() && at >= tree.exact_from();
            is_there && tree.digest_sum().is_some_and(|own| own != sum)
        })
    }

    /// After the last step: fails unless the tree has all transactions that are wanted.
    pub(crate) fn check_complete(&self) -> Result<()> {
        let last = self.last;
        match (self.up_to, self.java.unreadable.first()) {
            (Some(up_to), _) if up_to != last => {
                bail!("there is no transaction {up_to}: the last one before it is {last}")
            }
            (None, Some((zxid, path))) => bail!(
                "{} cannot be read, and without it changes up to zxid {zxid} would be missing, because the log lacks \
                 them. To skip this snapshot, move it away",
                path.display()
            ),
            _ => Ok(()),
        }
    }
}

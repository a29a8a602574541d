//! Durability before acknowledgement: the epochs and log entries that a server reports are on that
//! server's disk, and committed transactions are on the disks of a quorum.

use std::collections::BTreeMap;

use base::ids::{Epoch, ServerId, Zxid};
use zab::quorum::Quorum;

use super::{Verdict, violated};
use crate::disk::Stable;
use crate::network::NodeIx;
use crate::truth::Truth;

const NAME: &str = "durability";

#[derive(Default)]
pub struct Durability {
    /// The end of the leader's log at the start of each epoch. Followers must have everything up to
    /// that zxid.
    initial: BTreeMap<Epoch, Zxid>,
}

impl Durability {
    /// Records that a leader enters its epoch.
    pub fn leads_from(&mut self, epoch: Epoch, log_end: Zxid) {
        self.initial.entry(epoch).or_insert(log_end);
    }

    /// Checks a server that sent LEADERINFO, or ACKEPOCH for the leader's epoch.
    pub fn epoch_promised(node: NodeIx, stable: &Stable, epoch: Epoch) -> Verdict {
        if stable.accepted >= epoch {
            return Ok(());
        }
        violated(
            NAME,
            format!(
                "server {node} promised epoch {} with {} on its disk",
                epoch.0, stable.accepted.0
            ),
        )
    }

    pub fn acknowledged(
        &self,
        truth: &Truth,
        node: NodeIx,
        stable: &Stable,
        zxid: Zxid,
    ) -> Verdict {
        if zxid.counter() != 0 {
            if holds(truth, stable, zxid) {
                return Ok(());
            }
            return violated(
                NAME,
                format!(
                    "server {node} acknowledged {zxid} with {} on its disk",
                    stable.last()
                ),
            );
        }

        // An ACK with the counter 0 responds to NEWLEADER.
        let epoch = zxid.epoch();
        if stable.current != epoch {
            return violated(
                NAME,
                format!(
                    "server {node} joined epoch {} with current epoch {} on its disk",
                    epoch.0, stable.current.0
                ),
            );
        }
        self.has_initial_history(truth, node, stable, epoch)
    }

    /// Must hold as soon as the current epoch is durable, because votes are compared by epoch
    /// first.
    pub fn has_initial_history(
        &self,
        truth: &Truth,
        node: NodeIx,
        stable: &Stable,
        epoch: Epoch,
    ) -> Verdict {
        let Some(initial) = self.initial.get(&epoch).copied() else {
            return Ok(());
        };
        let is_txn = initial != Zxid::ZERO && initial.counter() != 0;
        if !is_txn || holds(truth, stable, initial) {
            return Ok(());
        }

        violated(
            NAME,
            format!(
                "server {node} is of epoch {} without its initial history to {initial}; its disk ends at {}",
                epoch.0,
                stable.last()
            ),
        )
    }

    /// Checks a `zxid` that a server treats as committed.
    pub fn committed<'a>(
        truth: &Truth,
        zxid: Zxid,
        mut quorums: impl Iterator<Item = Quorum>,
        disks: impl Iterator<Item = (ServerId, &'a Stable)>,
    ) -> Verdict {
        let have = disks.filter(|(_, stable)| holds(truth, stable, zxid));
        let have: Vec<ServerId> = have.map(|(id, _)| id).collect();
        match quorums.find(|quorum| !quorum.met(|id| have.contains(&id))) {
            None => Ok(()),
            Some(quorum) => violated(
                NAME,
                format!(
                    "{zxid} was committed with {have:?} having it on disk, of {:?}",
                    quorum.voters()
                ),
            ),
        }
    }
}

/// Whether this disk holds the transaction that was proposed with this zxid.
pub fn holds(truth: &Truth, stable: &Stable, zxid: Zxid) -> bool {
    if stable.checkpoint.zxid >= zxid || stable.log.base >= zxid {
        return true;
    }
    stable.log.get(zxid).is_some_and(|txn| {
        truth
            .proposed
            .get(&zxid)
            .is_some_and(|p| p.bytes == txn.bytes)
    })
}

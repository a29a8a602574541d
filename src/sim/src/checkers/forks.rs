//! A member takes another for one on a different branch of the history only if a leader has begun
//! such a branch. That needs a restore: no crash, partition or survivable accident does it. This
//! checker sees epochs, and no timelines. So once a branch exists it accepts any pair as foreign,
//! and only judges who still stays out at the end.

use base::ids::{Epoch, ServerId, Zxid};
use zab::identity::Foreign;

use super::{Verdict, violated};
use crate::network::NodeIx;

const NAME: &str = "forks";

#[derive(Default)]
pub struct Forks {
    is_restored: bool,
    /// The highest epoch that a leader has entered.
    highest: Epoch,
    /// The oldest epoch from which a leader has begun another branch.
    oldest_base: Option<Epoch>,
}

impl Forks {
    pub fn restore_begins(&mut self) {
        self.is_restored = true;
    }

    /// Records that a leader whose history ends in the epoch `base` enters `epoch`. `served` is the
    /// newest epoch in which any leader has served.
    pub fn leader_enters(&mut self, epoch: Epoch, base: Epoch, served: Option<Epoch>) {
        let is_fork = epoch <= self.highest || Some(base) < served;
        if self.is_restored && is_fork {
            self.oldest_base = Some(self.oldest_base.map_or(base, |oldest| oldest.min(base)));
        }
        self.highest = self.highest.max(epoch);
    }

    /// Whether a member whose history ends here can be on another branch than the leader.
    pub fn may_exclude(&self, history: Zxid) -> bool {
        self.oldest_base.is_some_and(|base| history.epoch() > base)
    }

    /// Checks a server that takes `other` for foreign. Another ensemble's data is the business of
    /// [`super::foreign`].
    pub fn check_foreign(&self, node: NodeIx, other: ServerId, why: Foreign) -> Verdict {
        match why {
            Foreign::Branch(fork) if self.oldest_base.is_none() => violated(
                NAME,
                format!("server {node} sees a fork with id {other} that does not exist: {fork:?}"),
            ),
            _ => Ok(()),
        }
    }
}

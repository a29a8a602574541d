//! A member serves ahead of its own disk, but not without end: "A quorum of disks" in `PROTOCOL.md`.
//!
//! A disk counts as stalled only if other disks have committed what this one lacks. If all disks are slow, no member
//! could serve the clients better.

use base::ids::Zxid;

use super::{Peer, Role};
use crate::role::End;
use crate::{Output, Timestamp};

/// A burst may fill the backlog of a healthy disk, but such a disk catches up within this time.
pub(super) const FULL_MS_MAX: u64 = 2_000;

const STALLED: &str = "the disk of dataLogDir does not keep up with the other members";

/// The appends that are not durable yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Backlog {
    Empty,
    /// The log ended at `last` at that time. Only one append at a time is watched.
    Waiting {
        last: Zxid,
        since: Timestamp,
    },
    /// Lasts until the backlog is empty.
    Stalled,
}

impl Peer {
    /// Whether this member has given up on its disk, so that its clients are better off elsewhere.
    pub fn is_disk_stalled(&self) -> bool {
        self.backlog == Backlog::Stalled
    }

    pub(super) fn watch_backlog(&mut self, now: Timestamp, age_ms_max: u64, out: &mut Vec<Output>) {
        let durable = self.disk.durable();
        let end = self.disk.log().last();
        match self.backlog {
            _ if durable == end => self.backlog = Backlog::Empty,
            Backlog::Stalled => {}
            Backlog::Waiting { last, since } if durable < last => {
                if now.ms_since(since) >= age_ms_max && self.disk.committed() > durable {
                    self.backlog = Backlog::Stalled;
                    if let (Role::Leading(leader), mut ctx) = self.role(now, out) {
                        leader.hand_over_to_quorum(STALLED, &mut ctx);
                    }
                }
            }
            Backlog::Empty | Backlog::Waiting { .. } => {
                self.backlog = Backlog::Waiting {
                    last: end,
                    since: now,
                };
            }
        }
    }

    pub(super) fn leave_if_stalled(&self) -> Result<(), End> {
        if self.is_disk_stalled() && self.serving().is_some() && !self.is_handing_over() {
            End::look(STALLED)
        } else {
            Ok(())
        }
    }
}

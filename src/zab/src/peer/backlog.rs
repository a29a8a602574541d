//! Bounds how far a member's tree may run ahead of its log: "A quorum of disks" in `PROTOCOL.md`.
//!
//! A member proposes and applies without waiting for its own disk. What its log still lacks is the
//! **backlog**. If the backlog gets too old or too large, the member leaves its role and closes its
//! connections; a leader hands over first.
//!
//! A disk counts as stalled only if other disks have committed what this one lacks. If all disks
//! are slow, no member could serve the clients better.
//!
//! Example: `transcripts/stalled-disk.md`.

use std::time::Duration;

use base::ids::Zxid;
use base::time::PeerTime;

use super::{Peer, PeerRole};
use crate::errors::Cause;
use crate::role::End;
use crate::{Output, Status};

/// The limit for a lagging disk while the backlog is full, so that clients wait for the disk.
/// Otherwise the limit is `syncLimit`. A healthy disk catches up with a burst within this time.
pub(super) const BLOCKING_MAX: Duration = Duration::from_secs(2);

/// The part of the backlog that other disks have committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DiskLag {
    None,
    /// The disk lacks the committed transaction `last`. Only one commit at a time is watched.
    Behind {
        last: Zxid,
        /// How long the disk has had to write `last`, as of `checked_at`.
        age: Duration,
        checked_at: PeerTime,
    },
    /// This member has given up on the disk, until the disk has caught up.
    Stalled,
}

impl Peer {
    /// Whether this member has given up on its disk, so that its clients are better off elsewhere.
    pub fn is_disk_stalled(&self) -> bool {
        self.disk_lag == DiskLag::Stalled
    }

    /// Measures for how long the disk has lacked a committed transaction, and gives up on the disk
    /// after `age_max`. Once the disk has written that transaction, the measurement starts again
    /// with the latest commit.
    pub(super) fn watch_disk_lag(
        &mut self,
        now: PeerTime,
        age_max: Duration,
        out: &mut Vec<Output>,
    ) {
        let durable = self.disk.durable();
        let committed = self.disk.committed();

        match self.disk_lag {
            _ if durable >= committed => self.disk_lag = DiskLag::None,
            DiskLag::Stalled => {}
            DiskLag::Behind {
                last,
                ref mut age,
                ref mut checked_at,
            } if durable < last => {
                // Pings and `Input::DataDir` keep the gaps between steps short. A long gap is a
                // pause of the process, in which the log writer could not run either, so no gap
                // counts for more than half of the shorter limit.
                let gap_max = age_max.min(BLOCKING_MAX) / 2;
                *age += gap_max.min(now - *checked_at);
                *checked_at = now;

                if *age >= age_max {
                    self.give_up_on_disk(now, out);
                }
            }
            DiskLag::None | DiskLag::Behind { .. } => {
                self.disk_lag = DiskLag::Behind {
                    last: committed,
                    age: Duration::ZERO,
                    checked_at: now,
                };
            }
        }
    }

    /// Marks the disk as stalled, and has a leader begin a hand-over. A leader whose followers are
    /// no quorum goes on instead.
    fn give_up_on_disk(&mut self, now: PeerTime, out: &mut Vec<Output>) {
        match self.role_and_ctx(now, out) {
            // Nobody else could lead, and this leader still serves reads.
            (PeerRole::Leading(leader), ctx) if !leader.has_quorum_without_self(&ctx) => return,
            (PeerRole::Leading(leader), mut ctx) => {
                leader.hand_over_to_quorum(Cause::LogDiskStalled, &mut ctx)
            }
            // The driver decides again whether to hold the clients.
            (PeerRole::AwaitingDisk(..), ctx) => ctx.out.push(Output::Became(Status::Looking)),
            _ => {}
        }

        self.disk_lag = DiskLag::Stalled;
    }

    /// Ends the role of a serving member whose disk is stalled, unless a hand-over is under way.
    pub(super) fn leave_if_stalled(&self) -> Result<(), End> {
        let must_leave =
            self.is_disk_stalled() && self.serving().is_some() && !self.is_handing_over();
        if must_leave {
            End::look(Cause::LogDiskStalled)
        } else {
            Ok(())
        }
    }
}

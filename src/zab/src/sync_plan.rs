//! Chooses how a leader synchronises a learner: learner's last zxid, leader's log -> DIFF, TRUNC or
//! SNAP.
//!
//! A pure function with table-driven tests. Unless the log certainly continues the learner's
//! history, the plan is SNAP, which is always safe. Corresponds to Java's
//! `LearnerHandler.syncFollower`.
//!
//! Examples: `transcripts/diff.md`, `transcripts/trunc.md`, `transcripts/snap.md`.

use base::ids::Zxid;

use crate::LogShape;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SyncPlan {
    /// The learner's history is a prefix of the leader's, and ends at this zxid.
    Diff {
        after: Zxid,
    },
    /// The learner has `to`, and has to drop everything after it. Transactions may follow only for
    /// a Ferrokeeper learner: until NEWLEADER, Java learners apply them only in memory. If the
    /// connection breaks at that point, they continue with that tree and a gap in the log.
    Trunc {
        to: Zxid,
    },
    Snap,
}

impl SyncPlan {
    /// Describes the plan for a log message.
    pub(crate) fn describe(self, end: Zxid) -> String {
        match self {
            SyncPlan::Diff { after } if after == end => format!("is up to date at zxid {end}"),
            SyncPlan::Diff { after } => format!("gets a DIFF after zxid {after}, up to {end}"),
            SyncPlan::Trunc { to } => format!("must truncate its log to zxid {to}"),
            SyncPlan::Snap => "gets a snapshot".to_owned(),
        }
    }
}

/// Chooses the plan for a learner whose log ends at `learner`.
///
/// Only the part of `log` up to `end` counts. Later entries are sent as proposals. A learner that
/// lacks more than `history_max` transactions gets a snapshot.
pub(crate) fn plan_sync(learner: Zxid, log: &LogShape, end: Zxid, history_max: u64) -> SyncPlan {
    let plan = plan_by_position(learner, log, end);
    let after = match plan {
        SyncPlan::Diff { after } => after,
        SyncPlan::Trunc { to } => to,
        SyncPlan::Snap => return SyncPlan::Snap,
    };

    if log.count_after(after) - log.count_after(end) > history_max {
        SyncPlan::Snap
    } else {
        plan
    }
}

/// The entry at which a learner's log leaves the leader's history, as that of a deposed leader
/// does. Nothing in the learner's log after that entry is committed. The base does not qualify,
/// because the base may be a restored backup.
pub fn fork_point(learner: Zxid, log: &LogShape, end: Zxid) -> Option<Zxid> {
    let floor = log.floor(learner.min(end))?;
    let has_tail = floor < learner && learner.counter() != 0;
    (log.base() < floor && has_tail).then_some(floor)
}

/// Chooses the plan by where the learner's last zxid lies in the log: DIFF from an entry or from
/// the start of an epoch, TRUNC for a tail beyond `end` in the same epoch, and otherwise SNAP.
fn plan_by_position(learner: Zxid, log: &LogShape, end: Zxid) -> SyncPlan {
    if learner < log.base() {
        return SyncPlan::Snap;
    }
    if learner <= end && log.contains(learner) {
        return SyncPlan::Diff { after: learner };
    }

    let Some(floor) = log.floor(learner.min(end)) else {
        return SyncPlan::Snap;
    };
    if learner.counter() == 0 {
        // The learner led an epoch, or got a snapshot from a leader, before anything was proposed
        // in that epoch. That leader was established, so all history before the epoch is committed,
        // and this leader has it. But a log with only later epochs may continue a restored backup
        // that lacks part of that history.
        let may_be_restored = floor == log.base() && !log.contains(learner.next());
        return if learner < end && !may_be_restored {
            SyncPlan::Diff { after: floor }
        } else {
            SyncPlan::Snap
        };
    }

    // Within an epoch, proposals reach a learner without gaps. So a learner with a later zxid of
    // the same epoch has `floor`. If the epochs differ, nothing is certain. A zxid with counter 0
    // is not a transaction.
    let learner_has_floor = floor.epoch() == learner.epoch() && floor.counter() != 0;
    if floor == end && learner_has_floor {
        SyncPlan::Trunc { to: floor }
    } else {
        SyncPlan::Snap
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use base::ids::Epoch;

    use super::SyncPlan::{Diff, Snap, Trunc};
    use super::*;

    fn z(epoch: i64, counter: u32) -> Zxid {
        Zxid::new(Epoch(epoch), counter)
    }

    /// The base is (2, 3), the entries are (2, 4) to (2, 6) and (4, 1) to (4, 5).
    fn log() -> LogShape {
        let mut log = LogShape::starting_at(z(2, 3));
        for zxid in (4..=6).map(|n| z(2, n)).chain((1..=5).map(|n| z(4, n))) {
            log.append(zxid).unwrap();
        }
        log
    }

    #[test]
    fn plans() {
        let all = z(4, 5);
        let cases = [
            ("nothing is missing", all, all, Diff { after: all }),
            ("the middle", z(2, 5), all, Diff { after: z(2, 5) }),
            ("the base", z(2, 3), all, Diff { after: z(2, 3) }),
            ("below the base", z(2, 2), all, Snap),
            ("far below", z(0, 0), all, Snap),
            ("it asks for a snapshot", Zxid(-1), all, Snap),
            ("a tail of the last epoch", z(4, 9), all, Trunc { to: all }),
            ("a tail, and more behind it", z(2, 8), all, Snap),
            (
                "a tail of the epoch before",
                z(2, 8),
                z(2, 6),
                Trunc { to: z(2, 6) },
            ),
            ("a tail of an epoch without history", z(3, 1), all, Snap),
            ("a tail of a later epoch", z(5, 1), all, Snap),
            (
                "a new epoch, before ours",
                z(3, 0),
                all,
                Diff { after: z(2, 6) },
            ),
            ("a new epoch, ours", z(4, 0), all, Diff { after: z(2, 6) }),
            ("a new epoch, later", z(5, 0), all, Snap),
            (
                "above the end, in its epoch",
                z(4, 4),
                z(4, 2),
                Trunc { to: z(4, 2) },
            ),
            ("above the end, in another epoch", z(4, 1), z(2, 6), Snap),
            ("at the end", z(4, 2), z(4, 2), Diff { after: z(4, 2) }),
        ];
        for (name, learner, end, expected) in cases {
            assert_eq!(plan_sync(learner, &log(), end, 100), expected, "{name}");
        }
    }

    #[test]
    fn epoch_rolled_back_by_restore_needs_snapshot() {
        let backup = z(1, 2);
        let end = z(9, 1);
        let mut log = LogShape::starting_at(backup);
        log.append(end).unwrap();
        assert_eq!(plan_sync(z(2, 0), &log, end, 10), Snap);
        assert_eq!(plan_sync(z(9, 0), &log, end, 10), Diff { after: backup });
    }

    #[test]
    fn fork_point_is_the_last_entry_before_a_tail() {
        let mut log = log();
        let learners = [z(2, 8), z(3, 1), z(2, 5), z(5, 0), Zxid(-1)];
        let forks = learners.map(|learner| fork_point(learner, &log, z(4, 5)));
        assert_eq!(forks, [Some(z(2, 6)), Some(z(2, 6)), None, None, None]);
        log.purge(z(2, 6));
        assert_eq!(fork_point(z(2, 8), &log, z(4, 5)), None);
    }

    #[test]
    fn long_diff_becomes_snapshot() {
        for (history_max, expected) in [(8, Diff { after: z(2, 3) }), (7, Snap)] {
            assert_eq!(plan_sync(z(2, 3), &log(), z(4, 5), history_max), expected);
        }
        let expected = Diff { after: z(2, 3) };
        assert_eq!(
            plan_sync(z(2, 3), &log(), z(2, 6), 3),
            expected,
            "only up to the end"
        );
    }

    #[test]
    fn plans_for_empty_log_based_at_epoch_start() {
        let base = z(4, 0);
        let empty = LogShape::starting_at(base);
        assert_eq!(plan_sync(base, &empty, base, 10), Diff { after: base });
        assert_eq!(
            plan_sync(z(4, 1), &empty, base, 10),
            Snap,
            "a cut at a counter of 0 cuts nothing"
        );
        let fresh = LogShape::default();
        assert_eq!(
            plan_sync(Zxid::ZERO, &fresh, Zxid::ZERO, 10),
            Diff { after: Zxid::ZERO }
        );
        assert_eq!(plan_sync(z(1, 4), &fresh, Zxid::ZERO, 10), Snap);
    }
}

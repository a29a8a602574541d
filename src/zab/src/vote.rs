//! Votes: how they are ordered, and when two support the same leader.
//!
//! Corresponds to Java's `Vote` and `FastLeaderElection.totalOrderPredicate`.

use base::ids::{Epoch, ServerId, Zxid};
use proto::election::PeerState;

/// A proposed leader and its credentials.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Vote {
    pub leader: ServerId,
    /// The last zxid in the proposed leader's log.
    pub zxid: Zxid,
    /// The round in which the vote was cast.
    pub round: i64,
    /// The epoch of that log. In a running ensemble, the epoch of the ensemble.
    pub peer_epoch: Epoch,
}

impl Vote {
    /// Whether this vote beats the other. The more recent history wins, and ties go to the larger
    /// server id.
    pub fn is_better_than(&self, other: &Vote) -> bool {
        let key = |vote: &Vote| (vote.peer_epoch, vote.zxid, vote.leader);
        key(self) > key(other)
    }
}

/// How far a member's history reaches: the end of its log, or the start of its current epoch if
/// that is later.
pub fn history(current_epoch: Epoch, last: Zxid) -> Zxid {
    last.max(Zxid::new(current_epoch, 0))
}

/// The position that a leader records for a voter: the last committed zxid that the voter has
/// acknowledged, and at least the start of the epoch. Only committed transactions count, because
/// others may be truncated.
pub fn position(epoch: Epoch, acked: Zxid, committed: Zxid) -> Zxid {
    history(epoch, acked.min(committed))
}

/// Whether a member's `history` ends before the `position` that another member, the informant, has
/// recorded for that member. The member has then lost transactions that it had acknowledged, and
/// loses its vote.
///
/// An informant is believed only up to its own history, so the best history of all is never stale.
pub fn is_stale(history: Zxid, position: Option<&Zxid>, history_of_informant: Zxid) -> bool {
    position.is_some_and(|position| history < history_of_informant.min(*position))
}

/// A key that orders the histories in an election with voters that have lost data. The greatest
/// wins.
///
/// A copy is what such a voter has left: an old state of this ensemble's files. `end` is a voter's
/// [`history`], but for a copy the end of the log, because the copy's epoch file may be newer than
/// the log. A copy loses a tie.
pub fn rank(end: Zxid, is_copy: bool, server: ServerId) -> impl Ord {
    (end, !is_copy, server)
}

/// A vote received from another server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReceivedVote {
    pub vote: Vote,
    pub state: PeerState,
    /// 0 if the notification has no version field.
    pub version: i32,
}

impl ReceivedVote {
    /// Whether both support the same leader. For servers that have a leader, zxid and round are not
    /// compared: they come from the election that found the leader, or from what the server heard
    /// later (ZOOKEEPER-1805). Servers that send no version do not update the epoch of their vote
    /// either (ZOOKEEPER-1732).
    pub(crate) fn agrees_with(&self, other: &ReceivedVote) -> bool {
        if self.state == PeerState::Looking || other.state == PeerState::Looking {
            return self.vote == other.vote;
        }
        let one_is_old = (self.version > 0) != (other.version > 0);
        self.vote.leader == other.vote.leader
            && (one_is_old || self.vote.peer_epoch == other.vote.peer_epoch)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn vote(peer_epoch: i64, zxid: i64, leader: i64) -> Vote {
        Vote {
            leader: ServerId(leader),
            zxid: Zxid(zxid),
            round: 1,
            peer_epoch: Epoch(peer_epoch),
        }
    }

    #[test]
    fn votes_order_by_epoch_then_zxid_then_id() {
        let from_worst = [
            vote(-1, 9, 9),
            vote(1, -1, 3),
            vote(1, 5, 1),
            vote(1, 5, 2),
            vote(1, 6, 1),
            vote(2, 0, 1),
        ];
        for (at, one) in from_worst.iter().enumerate() {
            for (beside, other) in from_worst.iter().enumerate() {
                assert_eq!(one.is_better_than(other), at > beside, "{one:?} {other:?}");
            }
        }
        let later = Vote {
            round: 2,
            ..vote(1, 5, 2)
        };
        assert!(!later.is_better_than(&vote(1, 5, 2)));
    }

    #[test]
    fn what_counts_as_the_same_vote() {
        let received = |state, version, round, zxid, peer_epoch, leader| ReceivedVote {
            vote: Vote {
                round,
                ..vote(peer_epoch, zxid, leader)
            },
            state,
            version,
        };
        let looking = |round, zxid| received(PeerState::Looking, 2, round, zxid, 1, 3);
        let leading =
            |version, zxid, epoch| received(PeerState::Leading, version, 1, zxid, epoch, 3);
        let cases = [
            (looking(1, 5), looking(1, 5), true),
            (looking(1, 5), looking(2, 5), false),
            (looking(1, 5), looking(1, 6), false),
            (looking(1, 5), leading(2, 5, 1), true),
            (looking(1, 6), leading(2, 5, 1), false),
            (leading(2, 5, 1), leading(2, 6, 1), true),
            (leading(2, 5, 1), leading(2, 5, 2), false),
            (leading(0, 5, 1), leading(2, 5, 2), true),
            (leading(0, 5, 1), leading(0, 5, 2), false),
            (
                leading(2, 5, 1),
                received(PeerState::Following, 2, 1, 5, 1, 2),
                false,
            ),
        ];
        for (one, other, expected) in cases {
            assert_eq!(one.agrees_with(&other), expected, "{one:?} {other:?}");
            assert_eq!(other.agrees_with(&one), expected, "{other:?} {one:?}");
        }
    }
}

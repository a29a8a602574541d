//! Decodes the notifications of an election.
//!
//! On the wire, a server that casts no vote fills the vote's fields with sentinels. Only this
//! module knows those: the election sees a [`Ballot`]. Java uses the same sentinels, but sends
//! no `Deferred`.
//!
//! | Ballot | leader | zxid | epoch |
//! |---|---|---|---|
//! | `For` | the candidate | the candidate's | the candidate's |
//! | `Lost` | the sender, or none | -1 | the sender's |
//! | `Withheld` | none | the sender's | the sender's |
//! | `Deferred` | none | the best that the sender knows | none |
//! | `Observer` | none | none | none |

use base::ids::{Epoch, ServerId, Zxid};
use bytes::Bytes;
use proto::additions::trailer::{MemberSummary, NotificationTrailer};
use proto::election::{Notification, PeerState};

use crate::vote::Vote;

const NOBODY: ServerId = ServerId(i64::MIN);
const NO_HISTORY: Zxid = Zxid(i64::MIN);
const NO_EPOCH: Epoch = Epoch(i64::MIN);
const LOST_DATA: Zxid = Zxid::NONE;

/// A server's part in an election.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ballot {
    /// The server proposes this leader, or has it.
    For(Vote),
    /// The server may lack writes that it has acknowledged, and so has no vote. The server names
    /// itself as the candidate, unless it stays out of this election for another reason. Such a
    /// candidate may lead if its files are an old copy of the ensemble's history. The trailer says
    /// where that copy ends.
    Lost {
        candidate: Option<ServerId>,
        epoch: Epoch,
    },
    /// The server has no candidate, and gives its own history. It is no voter, yields after it has
    /// failed to lead, or abstains because its ensemble has been recovered elsewhere.
    Withheld { zxid: Zxid, epoch: Epoch },
    /// The server names no candidate, because a lost voter has a better history, and is expected to
    /// lead.
    Deferred { zxid: Zxid },
    /// The server takes no part: it is an observer that has heard no vote yet, or is foreign to the
    /// receiver.
    Observer,
}

impl Ballot {
    /// The vote, if the ballot is one that can be counted.
    pub fn vote(self) -> Option<Vote> {
        match self {
            Ballot::For(vote) => Some(vote),
            _ => None,
        }
    }

    /// The server that the ballot names, with or without a vote.
    pub fn candidate(self) -> Option<ServerId> {
        match self {
            Ballot::For(vote) => Some(vote.leader),
            Ballot::Lost { candidate, .. } => candidate,
            Ballot::Withheld { .. } | Ballot::Deferred { .. } | Ballot::Observer => None,
        }
    }

    pub fn is_lost(self) -> bool {
        matches!(self, Ballot::Lost { .. })
    }

    /// Whether the ballot shows that some server has logged a transaction or entered an epoch, and
    /// has not lost that.
    pub fn shows_history(self) -> bool {
        let (zxid, epoch) = match self {
            Ballot::For(vote) => (vote.zxid, vote.peer_epoch),
            Ballot::Withheld { zxid, epoch } => (zxid, epoch),
            Ballot::Deferred { zxid } => (zxid, Epoch::ZERO),
            Ballot::Lost { .. } | Ballot::Observer => return false,
        };
        zxid > Zxid::ZERO || (zxid == Zxid::ZERO && epoch > Epoch::ZERO)
    }

    /// The same ballot without its candidate.
    #[must_use]
    pub(crate) fn withheld(self) -> Ballot {
        match self {
            Ballot::For(vote) => Ballot::Withheld {
                zxid: vote.zxid,
                epoch: vote.peer_epoch,
            },
            Ballot::Lost { epoch, .. } => Ballot::Lost {
                candidate: None,
                epoch,
            },
            Ballot::Withheld { .. } | Ballot::Deferred { .. } | Ballot::Observer => self,
        }
    }

    /// What a server sends in place of this ballot while it waits for a lost voter to lead.
    #[must_use]
    pub(crate) fn deferred(self) -> Ballot {
        let (_, zxid, _) = self.fields();
        Ballot::Deferred { zxid }
    }

    /// Decodes the sentinels of a notification, by the table at the top.
    pub fn of(message: &Notification) -> Ballot {
        let candidate = Some(message.leader).filter(|leader| *leader != NOBODY);
        let is_looking = message.state == PeerState::Looking;

        match (candidate, message.zxid, message.peer_epoch) {
            (_, LOST_DATA, epoch) if is_looking => Ballot::Lost { candidate, epoch },
            (Some(leader), zxid, peer_epoch) => Ballot::For(Vote {
                leader,
                zxid,
                round: message.election_epoch,
                peer_epoch,
            }),
            (None, NO_HISTORY, NO_EPOCH) => Ballot::Observer,
            (None, zxid, NO_EPOCH) => Ballot::Deferred { zxid },
            (None, zxid, epoch) => Ballot::Withheld { zxid, epoch },
        }
    }

    /// Encodes the ballot as a notification's leader, zxid and epoch.
    fn fields(self) -> (ServerId, Zxid, Epoch) {
        match self {
            Ballot::For(vote) => (vote.leader, vote.zxid, vote.peer_epoch),
            Ballot::Lost { candidate, epoch } => (candidate.unwrap_or(NOBODY), LOST_DATA, epoch),
            Ballot::Withheld { zxid, epoch } => (NOBODY, zxid, epoch),
            Ballot::Deferred { zxid } => (NOBODY, zxid, NO_EPOCH),
            Ballot::Observer => (NOBODY, NO_HISTORY, NO_EPOCH),
        }
    }
}

/// A notification with its ballot decoded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ElectionMessage {
    pub state: PeerState,
    pub round: i64,
    pub ballot: Ballot,
    /// 0 if the notification has no version field.
    pub version: i32,
    /// The sender's committed configuration.
    pub config: Option<Bytes>,
    /// `None` from a Java server.
    pub trailer: Option<Box<NotificationTrailer>>,
}

impl ElectionMessage {
    /// What the sender says about its data. `None` from a Java server.
    pub(crate) fn sender(&self) -> Option<&MemberSummary> {
        Some(&self.trailer.as_ref()?.sender)
    }
}

impl From<Notification> for ElectionMessage {
    fn from(message: Notification) -> ElectionMessage {
        ElectionMessage {
            state: message.state,
            round: message.election_epoch,
            ballot: Ballot::of(&message),
            version: message.version,
            config: message.config,
            trailer: message.trailer,
        }
    }
}

impl From<ElectionMessage> for Notification {
    fn from(report: ElectionMessage) -> Notification {
        let (leader, zxid, peer_epoch) = report.ballot.fields();
        Notification {
            state: report.state,
            leader,
            zxid,
            election_epoch: report.round,
            peer_epoch,
            version: report.version,
            config: report.config,
            trailer: report.trailer,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ballots_have_the_sentinels_of_java() {
        let none = i64::MIN;
        let (zxid, epoch) = (Zxid(5), Epoch(2));
        let vote = Vote {
            leader: ServerId(3),
            zxid,
            round: 7,
            peer_epoch: epoch,
        };
        let lost = |candidate| Ballot::Lost { candidate, epoch };

        for (fields, ballot) in [
            ((3, 5, 2), Ballot::For(vote)),
            ((3, -1, 2), lost(Some(ServerId(3)))),
            ((none, -1, 2), lost(None)),
            ((none, 5, 2), Ballot::Withheld { zxid, epoch }),
            ((none, 5, none), Ballot::Deferred { zxid }),
            ((none, none, none), Ballot::Observer),
        ] {
            let notification = Notification {
                state: PeerState::Looking,
                leader: ServerId(fields.0),
                zxid: Zxid(fields.1),
                election_epoch: 7,
                peer_epoch: Epoch(fields.2),
                version: Notification::VERSION,
                config: None,
                trailer: None,
            };
            let report = ElectionMessage::from(notification.clone());
            assert_eq!(report.ballot, ballot);
            assert_eq!(Notification::from(report), notification);
        }
    }
}

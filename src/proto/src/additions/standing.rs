//! A member's **standing**: what its data is worth to the ensemble.
//!
//! The standing decides whether the member's vote counts, whether the member may lead, and what it
//! must fetch from a leader. It is a part of the [`MemberRecord`](super::identity::MemberRecord).
//! `zab/PROTOCOL.md` has the same states as a table, and the arguments. Java has no counterpart.
//!
//! ```text
//!        has a vote               :           has no vote
//!                                 :
//!   Intact --- lost, damaged -----:--------> Lost(Missing) <--------------+
//!    |  |                         :                                       |
//!    |  +----- stale -------------:--------> Lost(Stale) -- snapshot, ----+
//!    |                            :                         damaged       |
//!    | set_back                   :                                       |
//!    +--> SetBack -- lost, stale -:--------> Lost(SetBack) -- snapshot ---+
//!    |       |                    :           ^      |
//!    |       | snapshot   +-------:-- stale --+      | damaged
//!    |       v            |       :                  v
//!    +--> Imported -------+- lost :--------> Lost(Imported)
//! ```
//!
//! These lead from any standing:
//!
//! | Event | To |
//! |---|---|
//! | entering an epoch, `ensemble recover`, a standalone run that logs something | `Intact` |
//! | `restore`, `recover`; `used_by_java` unless the member is intact | `Imported` |
//! | `set_back` | `SetBack` if the files are a copy, and otherwise `Imported` |
//! | `ensemble recover --join` | `Lost(Joined)` |

use base::ids::ServerId;

use super::identity::EnsembleId;

/// What a member's data is worth to the ensemble.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum MemberStanding {
    /// As far as the member knows, it has all that it has acknowledged. So has a new member.
    #[default]
    Intact,
    /// The data is of unknown age and origin: it has no record, or was restored or salvaged. The
    /// member votes as in ZooKeeper, until an informant says that the member has had data.
    Imported,
    /// Like `Imported`, but the files are known to be a copy of this ensemble's history: they are
    /// older than what the member had, or their log was cut.
    SetBack(EnsembleId),
    /// The member may have acknowledged writes that it no longer has.
    Lost(Loss),
}

/// What is left to a lost member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Loss {
    /// No usable history: the files are gone or damaged, or a leader's history has arrived in part.
    Missing,
    /// No history, because the operator has let the member join the ensemble of this server. An
    /// election treats this like `Missing`.
    Joined(ServerId),
    /// Imported data, which may be newer than that of any other voter. No election that needs this
    /// member succeeds without the operator.
    Imported,
    /// A copy that the member itself has found to be old.
    SetBack(EnsembleId),
    /// A copy that an informant has shown to be old.
    Stale(EnsembleId),
}

/// How a member can become the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lead {
    /// By the votes of the others, as in ZooKeeper.
    IfElected,
    /// By inviting the others, if its copy is the best history among them.
    FromCopy,
    Never,
}

/// What a member must get from a leader before it follows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fetch {
    /// What its log lacks, as in ZooKeeper: by DIFF or TRUNC, or by a snapshot if the leader
    /// prefers.
    Difference,
    /// A snapshot, because its log cannot be trusted.
    Snapshot,
}

/// What a standing allows and requires.
impl MemberStanding {
    /// Whether the member's vote, and its promise in discovery, count towards a quorum.
    pub fn has_vote(self) -> bool {
        !self.is_lost()
    }

    pub fn may_lead(self) -> Lead {
        match self {
            Self::Intact | Self::Imported | Self::SetBack(_) => Lead::IfElected,
            Self::Lost(Loss::SetBack(_) | Loss::Stale(_)) => Lead::FromCopy,
            Self::Lost(Loss::Missing | Loss::Joined(_) | Loss::Imported) => Lead::Never,
        }
    }

    pub fn must_fetch(self) -> Fetch {
        match self {
            Self::Intact | Self::Imported | Self::SetBack(_) => Fetch::Difference,
            Self::Lost(_) => Fetch::Snapshot,
        }
    }

    pub fn is_lost(self) -> bool {
        matches!(self, Self::Lost(_))
    }

    /// If the files are a **copy**: the ensemble of whose history they hold a prefix.
    pub fn copy_of(self) -> Option<EnsembleId> {
        match self {
            Self::SetBack(of) | Self::Lost(Loss::SetBack(of) | Loss::Stale(of)) => Some(of),
            _ => None,
        }
    }

    /// Whether the age of the files is unknown, so that their epoch proves nothing.
    pub fn is_of_unknown_age(self) -> bool {
        matches!(
            self,
            Self::Imported | Self::SetBack(_) | Self::Lost(Loss::Imported | Loss::SetBack(_))
        )
    }

    /// The server whose ensemble the operator has let the member join.
    pub fn awaits(self) -> Option<ServerId> {
        match self {
            Self::Lost(Loss::Joined(source)) => Some(source),
            _ => None,
        }
    }
}

/// The transitions. Each returns the standing after the event that its comment describes.
/// `identity` is the one in the member's record.
impl MemberStanding {
    /// The start finds files that may lack writes, or that have no record.
    #[must_use]
    pub fn set_back(self, identity: Option<EnsembleId>) -> Self {
        let copy_of = match self {
            Self::Intact => identity,
            _ => self.copy_of(),
        };
        copy_of.map_or(Self::Imported, Self::SetBack)
    }

    /// The start cannot read the files, and continues with empty stores.
    #[must_use]
    pub fn damaged(self) -> Self {
        match self.lost() {
            Self::Lost(Loss::SetBack(_)) => Self::Lost(Loss::Imported),
            Self::Lost(Loss::Stale(_)) => Self::Lost(Loss::Missing),
            lost => lost,
        }
    }

    /// The start finds that Java has run on the files. Java may have done so without meeting a
    /// leader, so a doubt about the data remains.
    #[must_use]
    pub fn used_by_java(self) -> Self {
        match self {
            Self::Intact => Self::Intact,
            _ => Self::Imported,
        }
    }

    /// The member learns that it may lack what it has acknowledged. It is empty or of unknown age,
    /// and an informant says that it has had data. Or it takes a snapshot that ends before its log,
    /// or starts without an epoch under `db.autocreate=false`.
    #[must_use]
    pub fn lost(self) -> Self {
        Self::Lost(match self {
            Self::Intact => Loss::Missing,
            Self::Imported => Loss::Imported,
            Self::SetBack(of) => Loss::SetBack(of),
            Self::Lost(loss) => loss,
        })
    }

    /// An informant shows that the member has acknowledged more than its history has. Without an
    /// identity nobody could tell whose history the files are a copy of.
    #[must_use]
    pub fn stale(self, identity: Option<EnsembleId>) -> Self {
        match (self, identity) {
            (Self::Intact, Some(of)) => Self::Lost(Loss::Stale(of)),
            (Self::Imported, Some(of)) => Self::Lost(Loss::SetBack(of)),
            _ => self.lost(),
        }
    }

    /// A leader's snapshot is about to replace the files, which are then no copy any more. Without
    /// the transactions after it, the snapshot must neither win an election nor hold one up.
    #[must_use]
    pub fn snapshot(self) -> Self {
        match self {
            Self::SetBack(_) => Self::Imported,
            Self::Lost(Loss::SetBack(_) | Loss::Stale(_)) => Self::Lost(Loss::Missing),
            _ => self,
        }
    }
}

/// A standing as the keys of a record, on disk and on the wire.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Keys {
    pub(super) lost_data: bool,
    pub(super) imported: bool,
    pub(super) copy_of: Option<EnsembleId>,
    pub(super) awaits: Option<ServerId>,
}

impl From<MemberStanding> for Keys {
    fn from(standing: MemberStanding) -> Keys {
        Keys {
            lost_data: standing.is_lost(),
            imported: standing.is_of_unknown_age(),
            copy_of: standing.copy_of(),
            awaits: standing.awaits(),
        }
    }
}

/// No release writes the other combinations. They never gain a vote by being read.
impl From<Keys> for MemberStanding {
    fn from(keys: Keys) -> MemberStanding {
        match (keys.lost_data, keys.imported, keys.copy_of) {
            (false, false, None) => Self::Intact,
            (false, true, None) => Self::Imported,
            (false, _, Some(of)) => Self::SetBack(of),
            (true, false, None) => Self::Lost(keys.awaits.map_or(Loss::Missing, Loss::Joined)),
            (true, true, None) => Self::Lost(Loss::Imported),
            (true, true, Some(of)) => Self::Lost(Loss::SetBack(of)),
            (true, false, Some(of)) => Self::Lost(Loss::Stale(of)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::additions::identity::MemberRecord;

    const OWN: EnsembleId = EnsembleId(0xa);

    /// Each standing, and its text. Data directories and other releases depend on that text.
    const ALL: [(MemberStanding, &str); 8] = [
        (MemberStanding::Intact, ""),
        (MemberStanding::Imported, "imported=true\n"),
        (
            MemberStanding::SetBack(OWN),
            "imported=true\ncopy-of=000000000000000a\n",
        ),
        (MemberStanding::Lost(Loss::Missing), "lost-data=true\n"),
        (
            MemberStanding::Lost(Loss::Joined(ServerId(3))),
            "lost-data=true\nawaits=3\n",
        ),
        (
            MemberStanding::Lost(Loss::Imported),
            "lost-data=true\nimported=true\n",
        ),
        (
            MemberStanding::Lost(Loss::SetBack(OWN)),
            "lost-data=true\nimported=true\ncopy-of=000000000000000a\n",
        ),
        (
            MemberStanding::Lost(Loss::Stale(OWN)),
            "lost-data=true\ncopy-of=000000000000000a\n",
        ),
    ];

    #[test]
    fn each_standing_has_its_text() {
        for (standing, text) in ALL {
            let record = MemberRecord {
                standing,
                ..MemberRecord::default()
            };
            assert_eq!(record.encode(), text);
            assert_eq!(MemberRecord::decode(text), Some(record));
        }
    }

    /// A member that is rolled back to 0.4.0 continues from these keys, by that release's rules.
    #[test]
    fn events_change_the_keys_as_the_previous_release_does() {
        for (standing, _) in ALL {
            let keys = Keys::from(standing);
            let lost = Keys {
                lost_data: true,
                ..keys
            };
            assert_eq!(Keys::from(standing.lost()), lost);

            let damaged = Keys {
                copy_of: None,
                ..lost
            };
            assert_eq!(Keys::from(standing.damaged()), damaged);

            let snapshot = Keys {
                copy_of: None,
                imported: keys.imported && !(keys.lost_data && keys.copy_of.is_some()),
                ..keys
            };
            assert_eq!(Keys::from(standing.snapshot()), snapshot);

            let used_by_java = Keys {
                imported: keys.imported || keys.lost_data,
                ..Keys::default()
            };
            assert_eq!(Keys::from(standing.used_by_java()), used_by_java);

            for identity in [None, Some(OWN)] {
                let is_prefix = keys.copy_of.is_some() || !(keys.lost_data || keys.imported);
                let set_back = Keys {
                    imported: true,
                    copy_of: keys.copy_of.or(identity).filter(|_| is_prefix),
                    ..Keys::default()
                };
                assert_eq!(Keys::from(standing.set_back(identity)), set_back);

                // Only a member with a vote asks whether it is stale.
                let stale = Keys {
                    copy_of: keys.copy_of.or(identity),
                    ..lost
                };
                assert!(keys.lost_data || Keys::from(standing.stale(identity)) == stale);
            }
        }
    }
}

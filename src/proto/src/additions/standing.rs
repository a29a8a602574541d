//! A member's **standing**: what its data is worth to the ensemble.
//!
//! The standing decides whether the member's vote counts, whether the member may lead, and what it
//! must fetch from a leader. It is a part of the [`MemberRecord`](super::identity::MemberRecord).
//! `zab/PROTOCOL.md` has the same states as a table, and the arguments. Java has no counterpart.
//!
//! ```text
//!            has a vote             :               has no vote
//!                                   :
//!               set_back            :  lost
//!   Intact -------+--> Imported ----:-------> Lost(Imported)
//!     |           |       ^         :              ^ damaged
//!     |           |       | snapshot:  lost        |
//!     |           +--> SetBack -----:-------> Lost(SetBack) ---+
//!     |                             :                          | snapshot
//!     |  stale                      :                          |
//!     +-----------------------------:-------> Lost(Stale) -----+ snapshot, damaged
//!     |  lost, damaged              :                          |
//!     +-----------------------------:-------> Lost(Missing) <--+
//!                                   :
//!   any -- ensemble recover --join -:-------> Lost(Joined)
//!   any -- restore, recover --> Imported
//!   any -- enters an epoch, ensemble recover --> Intact
//! ```

use base::ids::ServerId;

use super::identity::EnsembleId;

/// What a member's data is worth to the ensemble.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Standing {
    /// As far as the member knows, it has all that it has acknowledged. So has a new member.
    #[default]
    Intact,
    /// The data is of unknown age and origin: it has no record, or was restored or salvaged. The
    /// member votes as in ZooKeeper, until a witness says that the member has had data.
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
    /// No history, because the operator has let the member join the ensemble of this server. Only
    /// the alarm and the tools tell this from `Missing`.
    Joined(ServerId),
    /// Imported data, which may be newer than that of any other voter. No election that needs this
    /// member succeeds without the operator.
    Imported,
    /// A copy that the member itself has found to be old.
    SetBack(EnsembleId),
    /// A copy that a witness has shown to be old.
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

/// The questions.
impl Standing {
    /// Whether the member's vote, and its promise in discovery, count towards a quorum.
    pub fn has_vote(self) -> bool {
        !matches!(self, Standing::Lost(_))
    }

    pub fn may_lead(self) -> Lead {
        match self {
            Standing::Intact | Standing::Imported | Standing::SetBack(_) => Lead::IfElected,
            Standing::Lost(Loss::SetBack(_) | Loss::Stale(_)) => Lead::FromCopy,
            Standing::Lost(Loss::Missing | Loss::Joined(_) | Loss::Imported) => Lead::Never,
        }
    }

    pub fn must_fetch(self) -> Fetch {
        match self {
            Standing::Intact | Standing::Imported | Standing::SetBack(_) => Fetch::Difference,
            Standing::Lost(_) => Fetch::Snapshot,
        }
    }

    /// If the files are a **copy**: the ensemble of whose history they hold a prefix.
    pub fn copy_of(self) -> Option<EnsembleId> {
        match self {
            Standing::SetBack(of) | Standing::Lost(Loss::SetBack(of) | Loss::Stale(of)) => Some(of),
            _ => None,
        }
    }

    /// Whether the age of the files is unknown, so that their epoch proves nothing.
    pub fn is_of_unknown_age(self) -> bool {
        matches!(
            self,
            Standing::Imported
                | Standing::SetBack(_)
                | Standing::Lost(Loss::Imported | Loss::SetBack(_))
        )
    }

    /// The server whose ensemble the operator has let the member join.
    pub fn awaits(self) -> Option<ServerId> {
        match self {
            Standing::Lost(Loss::Joined(source)) => Some(source),
            _ => None,
        }
    }
}

/// The events. `identity` is the one in the member's record.
impl Standing {
    /// The start finds files that may lack writes, or that have no record.
    #[must_use]
    pub fn set_back(self, identity: Option<EnsembleId>) -> Standing {
        let copy_of = match self {
            Standing::Intact => identity,
            _ => self.copy_of(),
        };
        copy_of.map_or(Standing::Imported, Standing::SetBack)
    }

    /// The start cannot read the files, and continues with empty stores.
    #[must_use]
    pub fn damaged(self) -> Standing {
        match self.lost() {
            Standing::Lost(Loss::SetBack(_)) => Standing::Lost(Loss::Imported),
            Standing::Lost(Loss::Stale(_)) => Standing::Lost(Loss::Missing),
            lost => lost,
        }
    }

    /// The start finds that Java has run on the files. Java may have done so without meeting a
    /// leader, so a doubt about the data remains.
    #[must_use]
    pub fn used_by_java(self) -> Standing {
        match self {
            Standing::Intact => Standing::Intact,
            _ => Standing::Imported,
        }
    }

    /// The member learns that it may lack what it has acknowledged. It is empty or of unknown age,
    /// and a witness says that it has had data. Or it takes a snapshot that ends before its log, or
    /// starts without an epoch under `db.autocreate=false`.
    #[must_use]
    pub fn lost(self) -> Standing {
        Standing::Lost(match self {
            Standing::Intact => Loss::Missing,
            Standing::Imported => Loss::Imported,
            Standing::SetBack(of) => Loss::SetBack(of),
            Standing::Lost(loss) => loss,
        })
    }

    /// A witness has recorded a position for the member that is beyond the member's history.
    #[must_use]
    pub fn stale(self, identity: Option<EnsembleId>) -> Standing {
        match (self, identity) {
            (Standing::Intact, Some(of)) => Standing::Lost(Loss::Stale(of)),
            (Standing::Imported, Some(of)) => Standing::Lost(Loss::SetBack(of)),
            _ => self.lost(),
        }
    }

    /// A leader's snapshot is about to replace the files, which are then no copy any more. Without
    /// the transactions after it, the snapshot must neither win an election nor hold one up.
    #[must_use]
    pub fn snapshot(self) -> Standing {
        match self {
            Standing::SetBack(_) => Standing::Imported,
            Standing::Lost(Loss::SetBack(_) | Loss::Stale(_)) => Standing::Lost(Loss::Missing),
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

impl From<Standing> for Keys {
    fn from(standing: Standing) -> Keys {
        Keys {
            lost_data: !standing.has_vote(),
            imported: standing.is_of_unknown_age(),
            copy_of: standing.copy_of(),
            awaits: standing.awaits(),
        }
    }
}

/// No release writes the other combinations. They never gain a vote by being read.
impl From<Keys> for Standing {
    fn from(keys: Keys) -> Standing {
        match (keys.lost_data, keys.imported, keys.copy_of) {
            (false, false, None) => Standing::Intact,
            (false, true, None) => Standing::Imported,
            (false, _, Some(of)) => Standing::SetBack(of),
            (true, false, None) => Standing::Lost(keys.awaits.map_or(Loss::Missing, Loss::Joined)),
            (true, true, None) => Standing::Lost(Loss::Imported),
            (true, true, Some(of)) => Standing::Lost(Loss::SetBack(of)),
            (true, false, Some(of)) => Standing::Lost(Loss::Stale(of)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::additions::identity::MemberRecord;

    const OWN: EnsembleId = EnsembleId(0xa);

    /// Each standing, and its text. Data directories and other releases depend on that text.
    const ALL: [(Standing, &str); 8] = [
        (Standing::Intact, ""),
        (Standing::Imported, "imported=true\n"),
        (
            Standing::SetBack(OWN),
            "imported=true\ncopy-of=000000000000000a\n",
        ),
        (Standing::Lost(Loss::Missing), "lost-data=true\n"),
        (
            Standing::Lost(Loss::Joined(ServerId(3))),
            "lost-data=true\nawaits=3\n",
        ),
        (
            Standing::Lost(Loss::Imported),
            "lost-data=true\nimported=true\n",
        ),
        (
            Standing::Lost(Loss::SetBack(OWN)),
            "lost-data=true\nimported=true\ncopy-of=000000000000000a\n",
        ),
        (
            Standing::Lost(Loss::Stale(OWN)),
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

//! Corrects the wrong digests that Java logs after a `create` or `create2` with the container flag.
//!
//! Such a request creates a persistent znode, but `PrepRequestProcessor` predicts the digest for a
//! container. Each prediction builds on the one before, so the error, the **drift**, lasts until
//! Java has no outstanding change. The drift changes with the znode for as long as Java takes that
//! znode from an outstanding change.
//!
//! A transaction shows neither the flag nor what was outstanding, so all possibilities are tried.
//! One of them must give the logged digest exactly. They are at most 512, so about one real
//! difference in a million could pass as a drift.

use std::collections::VecDeque;

use proto::StatPersisted;
use proto::txn::TxnDigest;

use super::digest::NodeDigest;
use super::{Kind, NodeId, Tree};

/// Older suspects are unlikely to be outstanding still.
const SUSPECTS_MAX: usize = 256;
/// The terms of a transaction that are tried independently. Further terms go with the last of
/// these.
const CHOICES_MAX: usize = 8;

#[derive(Default)]
pub(super) struct Drift {
    /// Java's prediction minus the tree's digest.
    offset: i64,
    /// Oldest first.
    suspects: VecDeque<Suspect>,
}

/// A persistent znode that Java may take for a container.
#[derive(Clone, Copy)]
struct Suspect {
    id: NodeId,
    digest: NodeDigest,
    /// The znode's digest as a container minus its real digest.
    error: i64,
}

/// A change that one transaction may have made to the drift.
enum Term {
    Add(Suspect),
    Remove(Suspect),
}

impl Tree {
    /// By how much the digests in Java's transactions currently exceed the right ones.
    pub fn digest_drift(&self) -> i64 {
        self.drift.offset
    }

    /// Returns the digest of the transaction that was just applied, corrected if a drift explains
    /// it. `created` lists the paths of the transaction's `create` and `create2` operations.
    #[inline]
    pub(crate) fn without_drift<'p>(
        &mut self,
        logged: TxnDigest,
        created: impl FnOnce() -> Vec<&'p str>,
    ) -> TxnDigest {
        let tree_digest = self
            .digest_sum()
            .map_or(logged.tree_digest, |sum| sum as i64);
        let offset = logged.tree_digest.wrapping_sub(tree_digest);
        let is_exact = offset == 0 && self.drift.offset == 0;
        if is_exact || !self.follow_drift(offset, &created()) {
            return logged;
        }

        TxnDigest {
            tree_digest,
            ..logged
        }
    }

    /// Whether the last transaction can have changed the drift to `offset`. If so, adopts that
    /// drift.
    ///
    /// Each suspect that the transaction has changed or deleted may have taken its old error out of
    /// the drift, and a changed one may have added a new error. Each persistent znode in `created`
    /// may have added an error too.
    #[cold]
    fn follow_drift(&mut self, offset: i64, created: &[&str]) -> bool {
        let mut suspects = std::mem::take(&mut self.drift.suspects);
        let mut terms = Vec::new();
        suspects.retain(|old| {
            let is_unchanged = self
                .live_node(old.id)
                .is_some_and(|node| node.digest == old.digest);
            if !is_unchanged {
                terms.push(Term::Remove(*old));
                terms.extend(self.suspect(old.id).map(Term::Add));
            }
            is_unchanged
        });
        self.drift.suspects = suspects;

        let new = created
            .iter()
            .filter_map(|path| self.suspect(self.find(path)?));
        terms.extend(new.map(Term::Add));
        self.drift.follow(offset, &terms)
    }

    /// The node as a suspect, with the error that Java's digest would have. `None` unless the node
    /// is live, persistent and part of the digest.
    fn suspect(&self, id: NodeId) -> Option<Suspect> {
        let node = self.live_node(id)?;
        let as_container = node.digest.with(&StatPersisted {
            ephemeral_owner: Kind::Container.owner(),
            ..node.stat_fields()
        });
        (node.counts() && self.kind(node) == Kind::Persistent).then(|| Suspect {
            id,
            digest: node.digest,
            error: as_container.value() as i64 - node.digest.value() as i64,
        })
    }
}

impl Drift {
    /// Looks for a subset of `terms` that leads to `offset`, from the previous drift or from none.
    /// If there is one, adopts `offset`, keeps the znodes that the subset adds as suspects, and
    /// returns true.
    ///
    /// For example, the drift is 5, and a multi creates two znodes with the errors 7 and -3. An
    /// offset of 12 means that the first had the container flag. So does an offset of 7, but Java
    /// then had nothing outstanding before, and the earlier suspects are dropped.
    fn follow(&mut self, offset: i64, terms: &[Term]) -> bool {
        let chosen = |subset: u32| {
            let numbered = terms.iter().enumerate();
            numbered
                .filter(move |(at, _)| subset & (1 << (CHOICES_MAX - 1).min(*at)) != 0)
                .map(|(_, term)| term)
        };
        let change = |subset| chosen(subset).map(Term::value).sum::<i64>();
        let continues = |subset| offset == self.offset.wrapping_add(change(subset));
        let fits = |subset: &u32| continues(*subset) || offset == change(*subset);

        let mut fitting = (0..1 << terms.len().min(CHOICES_MAX)).filter(fits);
        // Two znodes can have the same error. If several subsets fit, the znodes of all of them
        // stay suspects.
        let Some(possible) = fitting.clone().reduce(|all, subset| all | subset) else {
            return false;
        };

        // An offset of zero alone does not show that nothing was outstanding: the errors of two
        // znodes can cancel out.
        if !fitting.any(continues) {
            self.suspects.clear();
        }
        self.offset = offset;

        for term in chosen(possible) {
            if let Term::Add(suspect) = term {
                self.suspects.push_back(*suspect);
            }
        }
        self.suspects
            .drain(..self.suspects.len().saturating_sub(SUSPECTS_MAX));
        true
    }
}

impl Term {
    fn value(&self) -> i64 {
        match self {
            Term::Add(suspect) => suspect.error,
            Term::Remove(suspect) => -suspect.error,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn znodes_with_equal_or_opposite_errors_stay_suspects() {
        let add = |id, error| {
            Term::Add(Suspect {
                id: NodeId(id),
                digest: NodeDigest::default(),
                error,
            })
        };
        let mut drift = Drift::default();
        assert!(drift.follow(7, &[add(1, 7), add(2, 7)]));
        assert!(drift.follow(0, &[add(3, -7)]));
        assert_eq!(drift.suspects.len(), 3);
        assert!(drift.follow(5, &[add(4, 5)]));
        assert!(drift.follow(0, &[]));
        assert!(drift.suspects.is_empty());
    }
}

//! At most one server leads an epoch, no epoch is used twice, and no server promises an epoch
//! twice.

use std::collections::BTreeMap;

use base::ids::{Epoch, LinkId};

use super::{Verdict, violated};
use crate::network::NodeIx;

const NAME: &str = "leadership";

#[derive(Default)]
pub struct Leadership {
    /// The leader of each epoch, with that server's term. A restart or a role change starts a new
    /// term.
    established: BTreeMap<Epoch, (NodeIx, u64)>,
    promised: BTreeMap<(NodeIx, Epoch), LinkId>,
}

impl Leadership {
    /// Checks an ACKEPOCH that counts towards a quorum. Two leaders may propose the same epoch, but
    /// only one can get a quorum.
    pub fn promised(&mut self, epoch: Epoch, node: NodeIx, link: LinkId) -> Verdict {
        match self.promised.insert((node, epoch), link) {
            Some(first) if first != link => violated(
                NAME,
                format!("server {node} promised epoch {} twice", epoch.0),
            ),
            _ => Ok(()),
        }
    }

    /// Records that a server lost the disk with its promises.
    pub fn forget_promises(&mut self, node: NodeIx) {
        self.promised.retain(|(by, _), _| *by != node);
    }

    /// Checks a leader that started serving.
    pub fn established(&mut self, epoch: Epoch, node: NodeIx, term: u64) -> Verdict {
        let holder = *self.established.entry(epoch).or_insert((node, term));
        if holder == (node, term) {
            return Ok(());
        }
        violated(
            NAME,
            format!(
                "epoch {} was led by server {} (term {}) and by server {node} (term {term})",
                epoch.0, holder.0, holder.1
            ),
        )
    }

    /// The number of epochs in which a leader served.
    pub fn count(&self) -> usize {
        self.established.len()
    }

    pub fn newest(&self) -> Option<Epoch> {
        self.established.last_key_value().map(|(epoch, _)| *epoch)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn one_leader_for_an_epoch() {
        let mut leadership = Leadership::default();
        leadership.established(Epoch(1), 0, 1).unwrap();
        leadership.established(Epoch(1), 0, 1).unwrap();
        leadership.established(Epoch(2), 1, 5).unwrap();
        assert!(leadership.established(Epoch(1), 1, 6).is_err());
        assert!(leadership.established(Epoch(2), 1, 7).is_err());
        assert_eq!(leadership.newest(), Some(Epoch(2)));
        leadership.promised(Epoch(3), 0, LinkId(1)).unwrap();
        leadership.promised(Epoch(3), 1, LinkId(2)).unwrap();
        assert!(leadership.promised(Epoch(3), 0, LinkId(4)).is_err());
    }
}

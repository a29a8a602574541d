//! Combines all checkers. The world reports events, and the oracle keeps the first violation.

use base::ids::{Epoch, LinkId, ServerId, Zxid};
use bytes::Bytes;
use datatree::tree::Tree;
use proto::election::{Notification, PeerState};
use proto::membership::Membership;
use proto::quorum::{PacketKind, QuorumPacket};
use zab::ballot::Ballot;
use zab::quorum::Quorum;
use zab::vote;

use crate::checkers::configs::Configs;
use crate::checkers::delivery::Delivery;
use crate::checkers::digest::Digests;
use crate::checkers::durability::Durability;
use crate::checkers::forks::Forks;
use crate::checkers::leadership::Leadership;
use crate::checkers::{Verdict, Violation, logs, votes};
use crate::disk::{Stable, Write};
use crate::network::NodeIx;
use crate::truth::Truth;

pub(crate) struct Oracle {
    pub truth: Truth,
    pub configs: Configs,
    pub delivery: Delivery,
    pub forks: Forks,
    pub leadership: Leadership,
    durability: Durability,
    digests: Digests,
    /// Committed transactions that a disk has removed since the last check.
    lost: Vec<Zxid>,
    pub violation: Option<Violation>,
}

impl Oracle {
    pub(crate) fn new(nodes: usize, members: Membership) -> Oracle {
        Oracle {
            truth: Truth::default(),
            configs: Configs::new(members),
            delivery: Delivery::new(nodes),
            forks: Forks::default(),
            leadership: Leadership::default(),
            durability: Durability::default(),
            digests: Digests::default(),
            lost: Vec::new(),
            violation: None,
        }
    }

    /// Starts over after a recovery. The survivor's history is now the committed one, including the
    /// end of its log.
    pub(crate) fn recovered_from(&mut self, survivor: &Stable) {
        let new = Oracle::new(self.delivery.servers(), self.configs.newest().clone());
        let old = std::mem::replace(self, new);
        self.violation = old.violation;

        let log = &survivor.log;
        let applied = survivor.checkpoint.zxid;
        let state = &old.truth.committed[..old.truth.position(applied)];
        let state = state.iter().map(|txn| (txn.zxid, &txn.bytes));
        let rest = log.txns.range(log.after(applied)..);
        for (zxid, bytes) in state.chain(rest.map(|txn| (txn.zxid, &txn.bytes))) {
            self.proposed(old.truth.proposed[&zxid].by, zxid, bytes);
            if let Err(why) = self.truth.commit(zxid, bytes) {
                self.fail("delivery", why);
            }
        }
    }

    pub(crate) fn note(&mut self, verdict: Verdict) {
        if let Err(violation) = verdict {
            self.violation.get_or_insert(violation);
        }
    }

    pub(crate) fn fail(&mut self, checker: &'static str, what: String) {
        self.note(Err(Violation { checker, what }));
    }

    pub(crate) fn proposed(&mut self, by: NodeIx, zxid: Zxid, bytes: &Bytes) {
        let earlier = self.truth.proposed.insert(
            zxid,
            crate::truth::Proposal {
                by,
                bytes: bytes.clone(),
            },
        );

        if let Some(earlier) = earlier {
            let what = format!(
                "{zxid} was proposed by server {by}, and before by server {}",
                earlier.by
            );
            self.fail("delivery", what);
        }
    }

    /// Checks a transaction that a server delivered. At the first delivery, the transaction must be
    /// on the disks of a quorum.
    pub(crate) fn delivered<'a>(
        &mut self,
        node: NodeIx,
        zxid: Zxid,
        bytes: &Bytes,
        disks: impl Iterator<Item = (ServerId, &'a Stable)> + Clone,
    ) {
        match self.delivery.delivered(&mut self.truth, node, zxid, bytes) {
            Ok(false) => {}
            Ok(true) => {
                let quorums = self.configs.of(zxid);
                let verdict = Durability::committed(&self.truth, zxid, quorums, disks.clone());
                self.note(verdict);
                let verdict = self.configs.committed(&self.truth, zxid, disks);
                self.note(verdict);
            }
            Err(violation) => self.note(Err(violation)),
        }
    }

    pub(crate) fn tree_is_at(&mut self, node: NodeIx, tree: &Tree) {
        let verdict = self.digests.at(node, tree.last_zxid(), tree);
        self.note(verdict);
    }

    pub(crate) fn restored(&mut self, node: NodeIx, zxid: Zxid) {
        let verdict = self.delivery.restored(&self.truth, node, zxid);
        self.note(verdict);
    }

    pub(crate) fn leader_serves(&mut self, node: NodeIx, term: u64, epoch: Epoch) {
        let verdict = self.leadership.established(epoch, node, term);
        self.note(verdict);
        let verdict = self.delivery.leader_serves(&self.truth, node, epoch);
        self.note(verdict);
    }

    /// A leader with this disk begins to store its epoch, and to synchronise its learners.
    pub(crate) fn leader_enters(&mut self, stable: &Stable, epoch: Epoch) {
        self.durability.leads_from(epoch, stable.last());
        let base = vote::history(stable.current, stable.last()).epoch();
        self.forks
            .leader_enters(epoch, base, self.leadership.newest());
    }

    pub(crate) fn writes(&mut self, node: NodeIx, stable: &Stable, write: &Write) {
        let verdict = logs::about_to_write(&self.truth, node, stable, write, &mut self.lost);
        self.note(verdict);
        if let Write::CurrentEpoch(epoch) = write {
            let verdict = self
                .durability
                .has_initial_history(&self.truth, node, stable, *epoch);
            self.note(verdict);
        }
    }

    /// Called after a disk write. A quorum must still have any committed transactions that the
    /// write removed.
    pub(crate) fn wrote<'a>(
        &mut self,
        disks: impl Iterator<Item = (ServerId, &'a Stable)> + Clone,
    ) {
        for zxid in std::mem::take(&mut self.lost) {
            let newest = std::iter::once(Quorum::new(self.configs.newest()));
            let verdict = Durability::committed(&self.truth, zxid, newest, disks.clone());
            self.note(verdict);
        }
    }

    /// Checks a packet that a server sends on a quorum link. `asked` is the epoch that the leader
    /// announced on this link.
    pub(crate) fn sends(
        &mut self,
        node: NodeIx,
        link: LinkId,
        asked: Option<Epoch>,
        stable: &Stable,
        packet: &QuorumPacket,
    ) {
        let zxid = packet.zxid;
        if packet.kind == PacketKind::ACKEPOCH
            && let Some(epoch) = asked
        {
            let verdict = Durability::epoch_promised(node, stable, epoch);
            self.note(verdict);
        }

        match packet.kind {
            PacketKind::LEADERINFO => {
                let verdict = Durability::epoch_promised(node, stable, zxid.epoch());
                self.note(verdict);
            }
            // A learner that had already accepted the epoch sends -1, which does not count towards
            // a quorum.
            PacketKind::ACKEPOCH if packet.data_or_empty() != (-1i32).to_be_bytes() => {
                if let Some(epoch) = asked {
                    let verdict = self.leadership.promised(epoch, node, link);
                    self.note(verdict);
                }
            }
            PacketKind::ACK => {
                let verdict = self
                    .durability
                    .acknowledged(&self.truth, node, stable, zxid);
                self.note(verdict);
                let verdict = Configs::acknowledged(&self.truth, node, stable, zxid);
                self.note(verdict);
            }
            _ => {}
        }
    }

    /// Checks a notification from one voter to another. Non-voters are sent the vote of the last
    /// election instead.
    pub(crate) fn notifies(
        &mut self,
        node: NodeIx,
        id: ServerId,
        stable: &Stable,
        vote: &Notification,
    ) {
        let counts = !Ballot::of(vote).is_lost();
        let votes_for_itself = vote.state == PeerState::Looking && vote.leader == id;
        if votes_for_itself && counts {
            let claimed = (vote.zxid, vote.peer_epoch);
            let verdict = votes::for_itself(node, claimed, stable.last(), stable.current);
            self.note(verdict);
        }
    }
}

//! Compares the members' trees, and decides who has to replace a tree that differs. Java has no
//! counterpart.
//!
//! The digest in a transaction cannot decide that. If the leader's tree is the wrong one, every
//! follower sees a mismatch. And a mismatch may be false: Java logs wrong digests in some cases,
//! and so does every leader after a parent's counter has ended. So the leader periodically names a
//! zxid that no member has passed, and each reports the digest of the tree at that zxid. Only a
//! quorum that agrees on a digest proves another tree wrong, and that quorum can serve without the
//! wrong member. Java members are not asked, and so agree with nobody.
//!
//! ```text
//! leader    Request ->             counts -> Tally ->           wrong: steps down, and is asked as a learner
//! learner              Response ->                    compares  wrong: rejoins, for a snapshot if the leader is right
//! ```
//! A learner with a wrong tree serves neither clients nor observers. That learner still votes and
//! acknowledges, because the log came from the leaders and may hold one of the copies of a
//! committed transaction. Nothing here is durable: after a restart the next comparison finds the
//! difference again.
//!
//! Example: `transcripts/different-trees.md`.

use std::collections::BTreeMap;
use std::time::Duration;

use base::ids::{LinkId, ServerId, Zxid};
use base::time::PeerTime;
use proto::additions::tree_check::{Tally, TreeCheck};
use proto::quorum::QuorumPacket;

use super::{Peer, PeerRole};
use crate::errors::Cause;
use crate::role::End;
use crate::{Output, Status};

/// The longest pause between two requests for a snapshot, if the snapshots are not installed.
const RETRY_MAX: Duration = Duration::from_hours(1);

/// What the comparisons have shown about this server's tree. A zxid is that of the first comparison
/// with this result.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum TreeVerdict {
    /// No quorum has confirmed the tree in this role, and no other tree is known to differ.
    #[default]
    Unknown,
    /// A quorum has the same tree.
    Confirmed,
    /// The trees of the leader and a learner differ, and no quorum agrees on a tree.
    Disputed(Zxid),
    /// A quorum agrees on another tree. Holds until a snapshot is installed, or a quorum confirms
    /// the tree.
    Wrong(Zxid),
}

/// This server's state in the comparison of trees.
#[derive(Debug, Default)]
pub(super) struct TreeChecker {
    verdict: TreeVerdict,
    /// This server's latest digest.
    own: Option<(Zxid, u64)>,
    /// Leader: the comparison in progress.
    poll: Option<Poll>,
    /// Learner: a tally that may have arrived before this server has applied that zxid.
    tally: Option<(Zxid, Tally)>,
    may_repair: bool,
    /// How many snapshots were requested since the last one was installed, and the earliest time
    /// for another.
    attempts: u32,
    next_attempt: PeerTime,
}

/// One comparison, in which the leader collects the digests at `zxid`.
#[derive(Debug)]
struct Poll {
    zxid: Zxid,
    deadline: PeerTime,
    /// The learners that have not responded yet.
    awaited: BTreeMap<LinkId, ServerId>,
    digests: BTreeMap<ServerId, u64>,
}

impl TreeChecker {
    pub(super) fn on_role_end(&mut self) {
        self.own = None;
        self.poll = None;
        self.tally = None;
        if !self.is_wrong() {
            self.verdict = TreeVerdict::Unknown;
        }
    }

    pub(super) fn on_tree_replaced(&mut self) {
        self.verdict = TreeVerdict::Unknown;
        self.may_repair = false;
        self.attempts = 0;
    }

    fn is_wrong(&self) -> bool {
        matches!(self.verdict, TreeVerdict::Wrong(_))
    }

    /// Updates the verdict from the own digest and from the digest on which a quorum agrees, if
    /// any. `has_dissent`: the leader and a learner have different digests.
    fn judge(&mut self, zxid: Zxid, own: u64, quorum: Option<u64>, has_dissent: bool) {
        self.verdict = match (self.verdict, quorum) {
            (_, Some(digest)) if digest == own => TreeVerdict::Confirmed,
            (TreeVerdict::Wrong(_), _) => return,
            (_, Some(_)) => TreeVerdict::Wrong(zxid),
            (_, None) if !has_dissent => TreeVerdict::Unknown,
            (TreeVerdict::Disputed(_), None) => return,
            (_, None) => TreeVerdict::Disputed(zxid),
        };
    }

    /// Whether a snapshot may be requested now. If so, doubles the pause before the next request.
    fn begin_attempt(&mut self, now: PeerTime, first_pause: Duration) -> bool {
        if !self.may_repair || now < self.next_attempt {
            return false;
        }

        let pause = first_pause.saturating_mul(1 << self.attempts.min(16));
        self.next_attempt = now + pause.min(RETRY_MAX);
        self.attempts = self.attempts.saturating_add(1);
        true
    }
}

impl Peer {
    pub fn tree_verdict(&self) -> TreeVerdict {
        self.trees.verdict
    }

    /// Whether this server is a learner that must not serve, in spite of [`Output::Serve`]. A
    /// leader with a wrong tree serves for as long as no other server can lead.
    pub fn withholds_tree(&self) -> bool {
        self.trees.is_wrong() && self.status != Status::Leading
    }

    /// Notes whether this server may replace a wrong tree. A serving leader also ends a comparison
    /// that is overdue, and starts the next one.
    pub(super) fn compare_trees(
        &mut self,
        now: PeerTime,
        may_repair: bool,
        out: &mut Vec<Output>,
    ) -> Result<(), End> {
        self.trees.may_repair = may_repair;
        self.count_digests(now, out)?;

        if let Some(committed) = self.commit_point()
            && let PeerRole::Leading(leader) = &self.role
            && self.trees.poll.is_none()
        {
            // With early commits a follower may have applied more than the leader, and no member
            // can measure a zxid that it has passed.
            let zxid = committed.max(leader.last_commit_sent());
            self.trees.poll = Some(Poll {
                zxid,
                deadline: now + self.config.sync_limit,
                awaited: self.synced_ferrokeepers(),
                digests: BTreeMap::new(),
            });
            self.measure_trees(zxid, out);
        }
        Ok(())
    }

    /// Takes this server's own digest from the driver. A leader counts the digest. A learner sends
    /// the digest to the leader, and compares it with the tally if that has already arrived.
    pub(super) fn on_tree_measured(
        &mut self,
        now: PeerTime,
        zxid: Zxid,
        digest: u64,
        out: &mut Vec<Output>,
    ) -> Result<(), End> {
        if self.serving().is_none() {
            return Ok(());
        }

        self.trees.own = Some((zxid, digest));
        let Some(upstream) = self.upstream() else {
            return self.count_digests(now, out);
        };

        let response = TreeCheck::Response(digest).to_packet(zxid);
        out.push(Output::Send(upstream, response));
        self.apply_tally(now, out)
    }

    /// Handles a TREECHECK packet: the leader's request or tally on a learner, or a learner's
    /// digest on the leader. A request for a zxid that this server has already passed is ignored.
    pub(super) fn on_tree_check_packet(
        &mut self,
        now: PeerTime,
        link: LinkId,
        packet: &QuorumPacket,
        out: &mut Vec<Output>,
    ) -> Result<(), End> {
        let zxid = packet.zxid;
        let is_from_upstream = self.upstream() == Some(link);
        let is_not_passed =
            |committed: Zxid| committed <= zxid && committed.epoch() == zxid.epoch();

        match TreeCheck::from_packet(packet) {
            Some(TreeCheck::Request)
                if is_from_upstream && self.commit_point().is_some_and(is_not_passed) =>
            {
                self.measure_trees(zxid, out);
            }
            Some(TreeCheck::Tally(tally)) if is_from_upstream => {
                self.trees.tally = Some((zxid, tally));
                return self.apply_tally(now, out);
            }
            Some(TreeCheck::Response(digest)) => {
                if let Some(poll) = &mut self.trees.poll
                    && poll.zxid == zxid
                    && let Some(server) = poll.awaited.remove(&link)
                {
                    poll.digests.insert(server, digest);
                    return self.count_digests(now, out);
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// Has this server and its learners take the digest once everything up to `zxid` is applied.
    fn measure_trees(&mut self, zxid: Zxid, out: &mut Vec<Output>) {
        self.send_to_learners(TreeCheck::Request, zxid, out);
        match zxid.counter() {
            // The start of an epoch is no entry of the log: see `commit_point`.
            0 => self
                .disk
                .emit_after(self.disk.committed(), Output::MeasureTree(zxid), out),
            _ => self.disk.emit_after(zxid, Output::MeasureTree(zxid), out),
        }
    }

    /// Ends the leader's comparison once a quorum agrees, or no more responses are expected, and
    /// sends the tally to the learners. The leader steps down if a quorum has another tree.
    fn count_digests(&mut self, now: PeerTime, out: &mut Vec<Output>) -> Result<(), End> {
        let Some(poll) = &mut self.trees.poll else {
            return Ok(());
        };

        let zxid = poll.zxid;
        let is_overdue = now >= poll.deadline;
        let Some((_, own)) = self.trees.own.filter(|(at, _)| *at == zxid) else {
            if is_overdue {
                self.trees.poll = None;
            }
            return Ok(());
        };

        poll.digests.insert(self.config.id, own);
        let has_quorum = |digest: &&u64| {
            self.configs
                .met(|id| poll.digests.get(&id) == Some(*digest))
        };
        let quorum = poll.digests.values().find(has_quorum).copied();
        let awaits_responses = !poll.awaited.is_empty() && !is_overdue;
        if quorum.is_none() && awaits_responses {
            return Ok(());
        }

        let has_dissent = poll.digests.values().any(|digest| *digest != own);
        self.trees.poll = None;
        self.trees.judge(zxid, own, quorum, has_dissent);

        let tally = Tally {
            sender: own,
            quorum,
        };
        self.send_to_learners(TreeCheck::Tally(tally), zxid, out);

        if quorum.is_some_and(|digest| digest != own) {
            return self.step_down(now, Cause::TreeOutvoted, out);
        }
        Ok(())
    }

    /// Compares a learner's digest with the tally, once both are there. A learner with a wrong tree
    /// requests a snapshot, if the sender's tree is right and a repair is allowed now. Otherwise
    /// the learner ends its role if the tree has become wrong or right, or else passes the tally on
    /// to its observers.
    fn apply_tally(&mut self, now: PeerTime, out: &mut Vec<Output>) -> Result<(), End> {
        let Some((zxid, own)) = self.trees.own else {
            return Ok(());
        };
        let Some((_, tally)) = self.trees.tally.take_if(|(at, _)| *at == zxid) else {
            return Ok(());
        };

        let was_wrong = self.trees.is_wrong();
        self.trees
            .judge(zxid, own, tally.quorum, tally.sender != own);
        let is_wrong = self.trees.is_wrong();

        let is_sender_right = tally.quorum == Some(tally.sender);
        let is_repairable = is_wrong && is_sender_right;
        if is_repairable && self.trees.begin_attempt(now, self.config.sync_limit) {
            return Err(End::Resync(Cause::TreeOutvoted));
        }

        // Serving starts and stops only with a role.
        match (was_wrong, is_wrong) {
            (false, true) => End::look(Cause::TreeOutvoted),
            (true, false) => End::look(Cause::TreeConfirmedAgain),
            _ => {
                let forwarded = Tally {
                    sender: own,
                    ..tally
                };
                self.send_to_learners(TreeCheck::Tally(forwarded), zxid, out);
                Ok(())
            }
        }
    }

    fn send_to_learners(&self, check: TreeCheck, zxid: Zxid, out: &mut Vec<Output>) {
        let links = self.synced_ferrokeepers().into_keys();
        out.extend(links.map(|link| Output::Send(link, check.to_packet(zxid))));
    }

    /// The links of the Ferrokeeper learners that have acknowledged NEWLEADER.
    pub(super) fn synced_ferrokeepers(&self) -> BTreeMap<LinkId, ServerId> {
        let learners = self.learners().into_iter();
        learners
            .filter(|learner| learner.is_synced && learner.is_ferrokeeper)
            .filter_map(|learner| Some((learner.link, learner.server?)))
            .collect()
    }

    /// The last committed zxid, or `None` unless this server serves. Before the first commit of an
    /// epoch, servers may know the same history by different zxids, so the start of the epoch
    /// stands for all of them.
    fn commit_point(&self) -> Option<Zxid> {
        Some(self.disk.committed().max(Zxid::new(self.serving()?, 0)))
    }

    /// A serving learner's link to its leader or observer master.
    pub(super) fn upstream(&self) -> Option<LinkId> {
        match &self.role {
            PeerRole::Learning(learner) => learner.serving().and(learner.link()),
            _ => None,
        }
    }
}

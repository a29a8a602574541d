//! Sync requests: after a sync, a client sees everything that any client was told before.
//!
//! So the leader has to be sure that it was still the leader when the sync arrived. The leader may have been paused or
//! partitioned while the others elected a new one. Leadership is confirmed when a quorum answers a ping sent after the
//! sync arrived, or acknowledges a proposal made after it. Java's leader responds immediately (ZOOKEEPER-2136). One
//! ping at a time serves all pending syncs. Corresponds to Java's `Leader.processSync`.

use std::collections::VecDeque;

use base::ids::{LinkId, ServerId, Zxid};
use proto::quorum::PacketKind;

use super::{Leader, Phase};
use crate::Output;
use crate::learner_link::LearnerLink;
use crate::pop_if;
use crate::role::{Ctx, simple};

/// A pending sync.
#[derive(Clone, Copy, Debug)]
struct SyncRequest {
    /// The zxid that has to be committed first.
    after: Zxid,
    /// The sequence number of the first ping sent after the sync arrived.
    ping: u64,
    /// The learner that sent it. `None`: a client of this server.
    requester: Option<LinkId>,
}

/// Pending syncs: one queue for local clients and one for learners. There may be very many. `after` and `ping` never
/// decrease within a queue, so the syncs that are due are at the front.
#[derive(Debug, Default)]
pub(super) struct Syncs([VecDeque<SyncRequest>; 2]);

impl Syncs {
    fn push(&mut self, sync: SyncRequest) {
        self.0[usize::from(sync.requester.is_some())].push_back(sync);
    }

    pub(super) fn len(&self) -> usize {
        self.0.iter().map(VecDeque::len).sum()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub(super) fn forget(&mut self, link: LinkId) {
        let [_, of_learners] = &mut self.0;
        of_learners.retain(|sync| sync.requester != Some(link));
    }

    /// The first zxid above `committed` that a sync waits for.
    pub(super) fn next_awaited(&self, committed: Zxid) -> Option<Zxid> {
        let next = |queue: &VecDeque<SyncRequest>| {
            let at = queue.partition_point(|sync| sync.after <= committed);
            queue.get(at).map(|sync| sync.after)
        };
        self.0.iter().filter_map(next).min()
    }

    fn need_ping_after(&self, pinged: u64) -> bool {
        let mut newest = self.0.iter().filter_map(VecDeque::back);
        newest.any(|sync| sync.ping > pinged)
    }
}

impl Leader {
    pub(crate) fn sync(&mut self, link: LinkId, prepared: Zxid, ctx: &mut Ctx<'_>) {
        if self.links.get(&link).is_some_and(LearnerLink::is_live) {
            self.ask_for_sync(Some(link), prepared, ctx);
        }
    }

    pub(crate) fn sync_here(&mut self, prepared: Zxid, ctx: &mut Ctx<'_>) {
        // A sync from an earlier epoch is submitted again, or its connection is closed.
        if self.phase == Phase::Serving && prepared.epoch() == self.epoch {
            self.ask_for_sync(None, prepared, ctx);
        }
    }

    fn ask_for_sync(&mut self, requester: Option<LinkId>, prepared: Zxid, ctx: &mut Ctx<'_>) {
        // Counter 0 marks the start of an epoch, not a transaction.
        let after = match prepared.counter() {
            0 => self.proposals.last(),
            _ => self.proposals.last().max(prepared),
        };
        self.syncs.push(SyncRequest {
            after,
            ping: self.pinged + 1,
            requester,
        });
        self.respond_to_syncs(ctx);
    }

    /// A follower went live. The ACK may have been sent before the pending syncs arrived, so the follower only counts
    /// for them once it answers a new ping.
    pub(super) fn require_new_ping(&mut self) {
        for sync in self.syncs.0.iter_mut().flatten() {
            sync.ping = self.pinged + 1;
        }
    }

    /// A live learner answered a ping. Learners answer pings in order, so counting is enough.
    pub(super) fn ping_answered(&mut self, link: LinkId, ctx: &mut Ctx<'_>) {
        if let Some(learner) = self.links.get_mut(&link) {
            learner.answered = self.pinged.min(learner.answered + 1);
        }
        if !self.syncs.is_empty() {
            self.respond_to_syncs(ctx);
        }
    }

    /// Responds to the syncs that are due. Sends the next ping if one is needed.
    pub(super) fn respond_to_syncs(&mut self, ctx: &mut Ctx<'_>) {
        if self.syncs.is_empty() {
            return;
        }
        let (committed, answered) = (self.proposals.committed(), self.answered_by_quorum(ctx));
        self.answer_where(ctx, |sync| sync.after <= committed && sync.ping <= answered);
        if answered >= self.pinged && self.syncs.need_ping_after(self.pinged) {
            self.ping(|learner| learner.is_live() && !learner.is_observer, ctx);
        }
    }

    /// Responds to syncs before the commit point moves past them, because a learner expects responses in request order.
    /// They need no ping: a quorum has acknowledged a proposal made after they arrived.
    pub(super) fn answer_overtaken_syncs(&mut self, ctx: &mut Ctx<'_>) {
        let committed = self.proposals.committed();
        self.answer_where(ctx, |sync| sync.after <= committed);
    }

    fn answer_where(&mut self, ctx: &mut Ctx<'_>, is_due: impl Fn(&SyncRequest) -> bool) {
        for queue in &mut self.syncs.0 {
            while let Some(sync) = pop_if(queue, &is_due) {
                match sync.requester {
                    Some(link) => ctx.send(link, simple(PacketKind::SYNC, Zxid::ZERO)),
                    None => ctx.disk.upward(Output::SyncedHere, ctx.out),
                }
            }
        }
    }

    /// The last ping that a quorum has answered.
    fn answered_by_quorum(&self, ctx: &Ctx<'_>) -> u64 {
        let answered = |id: ServerId| {
            let mut links = self.links.values();
            if id == self.id {
                u64::MAX
            } else {
                links
                    .find(|learner| learner.is_follower(id) && learner.is_live())
                    .map_or(0, |learner| learner.answered)
            }
        };
        ctx.configs.quorum().highest_reached(answered).unwrap_or(0)
    }
}

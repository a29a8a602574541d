//! Sync requests: after a sync, a client sees everything that any client was told before.
//!
//! So the leader has to be sure that it was still the leader when the sync arrived. The leader may
//! have been paused or partitioned while the others elected a new one. Leadership is confirmed when
//! a quorum answers a ping sent after the sync arrived, or acknowledges a proposal made after it. A
//! partner's sync needs neither: the partner takes the response only while it still follows this
//! leader, and the two are a quorum. Java's leader responds immediately (ZOOKEEPER-2136). One ping
//! at a time serves all pending syncs. Corresponds to Java's `Leader.processSync`.
//!
//! A partner is a follower that takes early commits, and forms a quorum with the leader alone.
//! `prepared` is the last zxid that the leader has assigned to a request, which may not be proposed
//! yet.
//!
//! Example: `transcripts/sync.md`.

use std::collections::{BTreeMap, VecDeque};

use base::ids::{LinkId, ServerId, Zxid};
use proto::quorum::PacketKind;

use super::{Leader, Phase};
use crate::learner_link::LearnerLink;
use crate::role::{RoleCtx, bare_packet};
use crate::{Output, pop_if};

/// A pending sync.
#[derive(Clone, Copy, Debug)]
struct SyncRequest {
    /// The zxid that has to be committed first.
    after: Zxid,
    /// The sequence number of the first ping sent after the sync arrived.
    ping: u64,
}

/// The learner that sent a sync. `None`: a client of this server.
type SyncSource = Option<LinkId>;

/// Pending syncs, in the order in which each source expects the responses. There may be very many.
#[derive(Debug, Default)]
pub(super) struct Syncs(BTreeMap<SyncSource, VecDeque<SyncRequest>>);

impl Syncs {
    pub(super) fn len(&self) -> usize {
        self.0.values().map(VecDeque::len).sum()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub(super) fn has_pending(&self, link: LinkId) -> bool {
        self.0
            .get(&Some(link))
            .is_some_and(|queue| !queue.is_empty())
    }

    pub(super) fn forget(&mut self, link: LinkId) {
        self.0.remove(&Some(link));
    }

    /// Responds to the source's syncs that must precede the commit of `zxid`. Call before the
    /// source gets that commit. These syncs need no ping, because the quorum of that commit was in
    /// this epoch after they arrived.
    pub(super) fn respond_before(&mut self, source: SyncSource, zxid: Zxid, ctx: &mut RoleCtx<'_>) {
        self.respond_while(source, |sync| sync.after < zxid, ctx);
    }

    /// Responds to the source's oldest syncs, up to the first one that is not due.
    fn respond_while(
        &mut self,
        source: SyncSource,
        is_due: impl Fn(&SyncRequest) -> bool,
        ctx: &mut RoleCtx<'_>,
    ) {
        let Some(queue) = self.0.get_mut(&source) else {
            return;
        };

        while let Some(sync) = pop_if(queue, &is_due) {
            match source {
                Some(link) => ctx.send(link, bare_packet(PacketKind::SYNC, Zxid::ZERO)),
                None => ctx.disk.emit_after(sync.after, Output::SyncedHere, ctx.out),
            }
        }
    }

    fn need_ping_after(&self, pinged: u64) -> bool {
        let mut newest = self.0.values().filter_map(VecDeque::back);
        newest.any(|sync| sync.ping > pinged)
    }
}

impl Leader {
    pub(crate) fn on_learner_sync(&mut self, link: LinkId, prepared: Zxid, ctx: &mut RoleCtx<'_>) {
        if self.links.get(&link).is_some_and(LearnerLink::is_live) {
            self.enqueue_sync(Some(link), prepared, ctx);
        }
    }

    pub(crate) fn on_local_sync(&mut self, prepared: Zxid, ctx: &mut RoleCtx<'_>) {
        // A sync from an earlier epoch is submitted again, or its connection is closed.
        if self.phase == Phase::Serving && prepared.epoch() == self.epoch {
            self.enqueue_sync(None, prepared, ctx);
        }
    }

    /// Queues a sync until everything proposed or prepared so far is committed, and a quorum has
    /// answered a later ping. A partner gets the response at once.
    fn enqueue_sync(&mut self, source: SyncSource, prepared: Zxid, ctx: &mut RoleCtx<'_>) {
        // Counter 0 marks the start of an epoch, not a transaction.
        let after = match prepared.counter() {
            0 => self.proposals.last(),
            _ => self.proposals.last().max(prepared),
        };

        // A partner and this leader are a quorum, so no ping is needed, and the partner itself
        // waits for the zxid (P9).
        if let Some(link) = source
            && self.links[&link].is_partner(ctx)
            && !self.syncs.has_pending(link)
        {
            return ctx.send(link, bare_packet(PacketKind::SYNC, after));
        }

        let queue = self.syncs.0.entry(source).or_default();
        let ping = self.pinged + 1;
        queue.push_back(SyncRequest { after, ping });
        self.respond_to_syncs(ctx);
    }

    /// Makes all pending syncs wait for a ping that is not sent yet. Call when a follower goes
    /// live: that follower's ACK may have been sent before the syncs arrived, and so confirms
    /// nothing.
    pub(super) fn require_new_ping(&mut self) {
        for sync in self.syncs.0.values_mut().flatten() {
            sync.ping = self.pinged + 1;
        }
    }

    /// Counts a live learner's ping response, and responds to the syncs that this confirms.
    /// Learners answer pings in order, so counting is enough.
    pub(super) fn count_ping_response(&mut self, link: LinkId, ctx: &mut RoleCtx<'_>) {
        if let Some(learner) = self.links.get_mut(&link) {
            learner.answered = self.pinged.min(learner.answered + 1);
        }
        self.respond_to_syncs(ctx);
    }

    /// Responds to the syncs that are due. Sends the next ping if one is needed.
    pub(super) fn respond_to_syncs(&mut self, ctx: &mut RoleCtx<'_>) {
        if self.syncs.is_empty() {
            return;
        }

        let answered = self.answered_by_quorum(ctx);
        let committed = self.proposals.committed();
        for source in std::iter::once(None).chain(self.links.keys().copied().map(Some)) {
            let is_due = |sync: &SyncRequest| sync.after <= committed && sync.ping <= answered;
            self.syncs.respond_while(source, is_due, ctx);
        }

        let is_ping_in_flight = answered < self.pinged_for_syncs;
        if !is_ping_in_flight && self.syncs.need_ping_after(self.pinged) {
            self.ping(|learner| learner.is_live() && !learner.is_observer, ctx);
            self.pinged_for_syncs = self.pinged;
        }
    }

    /// The last ping that a quorum has answered.
    fn answered_by_quorum(&self, ctx: &RoleCtx<'_>) -> u64 {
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

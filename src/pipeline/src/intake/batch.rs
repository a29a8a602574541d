//! The requests that a connection handles under one acquisition of the locks. Everything that costs
//! an atomic operation or a wake-up is done once for the batch.

use std::sync::Arc;
use std::time::{Duration, Instant};

use base::ids::SessionId;
use base::locks::RwLockReadGuard;
use base::time::{AsMillis, WallTime};
use connection::client::Client;
use connection::flow::cost::Cost;
use connection::flow::throttle::{HeldPermits, Large, ThrottlePermit, held};
use context::PipelineRole;
use datatree::auth::Id;
use datatree::ops::{Forwarding, Write, Written};
use datatree::tree::Tree;

use crate::group::GroupSource;
use crate::prep::{Prep, Preparing, WriteRequest};
use crate::stages::Stages;

/// The locks of one batch, and what is left to do when they are released.
pub(crate) struct Batch<'a> {
    pub stages: &'a Stages,
    pub tree: RwLockReadGuard<'a, Tree>,
    /// The prep lock, acquired on first use.
    preparing: Option<Preparing<'a>>,
    /// When the tree's lock was acquired.
    pub now: Instant,
    /// Wall-clock time for the batch's transactions, read for the first one.
    wall_time: Option<WallTime>,
    /// Responses that were sent without waiting.
    pub answered: u64,
    submitted: usize,
    /// A request was queued for forwarding to the leader.
    pub forwarded: bool,
    /// A client of this leader issued a sync.
    syncs_here: bool,
    /// The throttle permit for the current request.
    pub throttle_permit: Option<ThrottlePermit>,
}

impl<'a> Batch<'a> {
    /// Takes the tree's read lock.
    pub(crate) fn new(stages: &'a Stages) -> Batch<'a> {
        Batch {
            stages,
            tree: stages.context.tree.read(),
            preparing: None,
            now: Instant::now(),
            wall_time: None,
            answered: 0,
            submitted: 0,
            forwarded: false,
            syncs_here: false,
            throttle_permit: None,
        }
    }

    /// Acquires the prep lock, which is then held for the rest of the batch. `None` unless this
    /// server is leader or standalone.
    pub(crate) fn prep(&mut self) -> Option<&mut Prep> {
        let prep = &self.stages.prep;
        self.preparing.get_or_insert_with(|| prep.lock()).prep()
    }

    /// Makes a transaction of the request. `None` unless this server is leader or standalone.
    #[inline]
    pub(crate) fn submit(&mut self, request: WriteRequest<'_>) -> Option<Written> {
        let Stages { context, prep, .. } = self.stages;
        let time = *self.wall_time.get_or_insert_with(WallTime::now);
        let prep = self.preparing.get_or_insert_with(|| prep.lock()).prep()?;
        let written = prep.submit(&self.tree, &context.rules, time, request);
        self.submitted += usize::from(written != Written::Undecodable);
        Some(written)
    }

    /// On a learner: forwards a write, and charges admission until its transaction arrives. Returns
    /// the write's number, and whether the write uses an extension.
    #[inline]
    pub(crate) fn forward(
        &mut self,
        session: SessionId,
        op: Write,
        body: &[u8],
        ids: &[Id],
    ) -> (i32, bool) {
        let forwarder = &self.stages.forwarder;
        let number = forwarder.write(session, op.code(), body, ids);
        self.forwarded = true;

        let forwarding = Forwarding::of(op, body, ids);
        let bytes = Cost::of_write(&forwarding, body, ids).forwarded_bytes(ids);
        let permit = self.stages.connections.limits.admission.charge(1, bytes);
        forwarder.hold_until_delivered(number, permit);
        (number, forwarding.is_extended)
    }

    /// Begins a client's sync on a member. A learner forwards the sync to the leader. A leader
    /// notes the last prepared zxid, and has the quorum confirm the sync when the batch ends.
    /// Returns false if the member neither learns nor leads any more.
    pub(crate) fn sync(
        &mut self,
        client: &Arc<Client>,
        session: SessionId,
        xid: i32,
        body: &[u8],
    ) -> bool {
        let context = &self.stages.context;
        let forwarder = &self.stages.forwarder;
        if context.role() == PipelineRole::Learner {
            let permit = self
                .stages
                .connections
                .limits
                .admission
                .charge(1, body.len());
            forwarder.sync(client, session, xid, body, permit);
            self.forwarded = true;
        } else if let Some(prep) = self.prep() {
            forwarder.sync_here(client, prep.last());
            self.syncs_here = true;
        } else {
            return false;
        }
        true
    }

    /// The size of the open group, including this batch's transactions.
    pub(crate) fn waiting_bytes(&self) -> usize {
        match &self.preparing {
            Some(preparing) => preparing.waiting_bytes(),
            None => self.stages.prep.waiting_bytes(),
        }
    }

    /// Takes the permits that the current request holds until the response: the throttle's, and
    /// `large` for a large request.
    #[inline]
    pub(crate) fn take_held(&mut self, large: Option<Large>) -> HeldPermits {
        held(self.throttle_permit.take(), large)
    }

    /// Ends the batch: releases the locks, sends the forwarded requests, records the metrics of the
    /// immediate responses, and schedules the flush of the prepared writes. Returns how long the
    /// locks were held.
    ///
    /// The caller must have released the connection's state, because the log may be written on this
    /// thread.
    pub(crate) fn finish(self, client: &Client) -> Duration {
        let Stages {
            context,
            sync,
            commit,
            forwarder,
            ..
        } = self.stages;

        let took = self.now.elapsed();
        let last_zxid = self.tree.last_zxid();
        drop(self.tree);

        if self.forwarded {
            forwarder.flush();
        }
        let source = GroupSource::One(client.id);
        let wake = (self.preparing).map(|preparing| preparing.finish_batch(self.submitted, source));
        if self.syncs_here {
            commit.request_syncs();
        }

        if self.answered > 0 {
            let stats = &context.stats;
            let count = self.answered;
            let took_ms = took.millis_i64();
            stats
                .stages
                .read
                .record_many(took.as_micros() as i64, count);
            stats.record_response(count, took_ms);
            stats.metrics.readlatency.record_many(took_ms, count);
            let now = context.clock.at(self.now + took);
            client.stats.record_response(count, took_ms, last_zxid, now);
        }

        if let Some(wake) = wake {
            sync.schedule_flush(wake);
        }
        took
    }
}

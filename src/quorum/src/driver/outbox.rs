//! Collects what the steps under one hold of the core lock produce: packets, writes, and deferred
//! work. Each of the three keeps its order.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use base::ids::{Epoch, LinkId, Zxid};
use net::quorum::{Chunks, Link};
use pipeline::{JobLength, Pipeline, Replica, ServingPeriod};
use proto::quorum::QuorumPacket;
use storage::{Log, StorageError};
use tokio::sync::oneshot;
use zab::{Status, Txn};

use crate::links::Links;
use crate::role::Served;

/// The packets, appends and deferred actions that steps have produced, and that are not yet passed
/// on.
pub(crate) struct Outbox {
    replica: Arc<dyn Replica>,
    links: Arc<Links>,
    /// The links with buffered packets.
    pub(super) unflushed: Vec<Arc<Link>>,
    /// Transactions for a learner's log.
    appends: Vec<Txn>,
    pub(super) deferred: VecDeque<Deferred>,
}

/// Work that runs after the core lock is released.
pub(crate) enum Deferred {
    Deliver(Zxid),
    /// One link's REQUEST, REVALIDATE and SYNC packets. Without packets, only the link's backlog is
    /// drained.
    Forwarded(LinkId, Vec<QuorumPacket>),
    ContinueTimeouts,
    SyncedHere,
    ServingPeriod(ServingPeriod),
    DropBacklog(LinkId),
    MeasureTree(Zxid),
    ProposeEmpty,
    PausePrep,
    ResumePrep,
    Became(Status),
    BackdateOutage(Duration),
    Lead(Epoch),
    Learn(Epoch, Status, LinkId),
    ServeReadOnly,
    MoveClientPorts,
    Extensions(Served),
    /// Dropping the sender signals that all earlier actions have completed.
    Barrier(oneshot::Sender<()>),
}

impl Outbox {
    pub(crate) fn new(pipeline: &Pipeline, links: &Arc<Links>) -> Outbox {
        Outbox {
            replica: pipeline.replica(),
            links: links.clone(),
            unflushed: Vec::new(),
            appends: Vec::new(),
            deferred: VecDeque::new(),
        }
    }

    pub(crate) fn send(&mut self, link: LinkId, packet: &QuorumPacket) {
        if let Some(link) = self.link(link) {
            link.send(packet);
        }
    }

    pub(crate) fn send_stream(&mut self, link: LinkId, chunks: Box<dyn Chunks>) {
        if let Some(link) = self.link(link) {
            link.send_chunks(chunks);
        }
    }

    /// Returns the link, marked to be flushed when the core lock is released.
    pub(crate) fn link(&mut self, link: LinkId) -> Option<&Arc<Link>> {
        if let Some(at) = self.unflushed.iter().position(|other| other.id == link) {
            return self.unflushed.get(at);
        }
        self.unflushed.push(self.links.get(link)?);
        self.unflushed.last()
    }

    pub(crate) fn append(&mut self, txns: Vec<Txn>) {
        self.appends.extend(txns);
    }

    /// Submits the appends as one batch, so that the log writer is woken only once.
    pub(crate) fn submit_appends(&mut self) {
        if !self.appends.is_empty() {
            self.replica.append(&self.appends);
            self.appends.clear();
        }
    }

    /// Queues a job for the log writer, after the earlier appends.
    pub(crate) fn log_job(
        &mut self,
        length: JobLength,
        job: impl FnOnce(&mut Log) -> Result<(), StorageError> + Send + 'static,
    ) {
        self.submit_appends();
        self.replica.log_job(length, Box::new(job));
    }

    pub(crate) fn defer(&mut self, action: Deferred) {
        self.deferred.push_back(action);
    }

    /// Defers applying the transactions up to `zxid`. Consecutive deliveries are merged.
    pub(crate) fn deliver(&mut self, zxid: Zxid) {
        match self.deferred.back_mut() {
            Some(Deferred::Deliver(last)) => *last = zxid,
            _ => self.defer(Deferred::Deliver(zxid)),
        }
    }

    /// Defers the handling of a forwarded packet. Consecutive packets of one link form one batch.
    pub(crate) fn push_forwarded(&mut self, link: LinkId, packet: QuorumPacket) {
        match self.deferred.back_mut() {
            Some(Deferred::Forwarded(of, packets)) if *of == link => packets.push(packet),
            _ => self.defer(Deferred::Forwarded(link, vec![packet])),
        }
    }

    /// Defers draining a link's backlog, unless a queued action will drain that backlog anyway.
    pub(crate) fn poll_backlog(&mut self, link: LinkId) {
        let polls = |action: &Deferred| matches!(action, Deferred::Forwarded(of, _) if *of == link);
        if !self.deferred.iter().any(polls) {
            self.defer(Deferred::Forwarded(link, Vec::new()));
        }
    }
}

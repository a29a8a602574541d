//! The pipeline as the quorum peer sees it. [`crate::ensemble`] is the other direction.

use std::time::Duration;

use base::ids::{LinkId, SessionId, Zxid};
use base::time::{WallTime, millis};
use datatree::ops::members::Members;
use datatree::ops::{Write, encoded};
use datatree::tree::path;
use proto::additions::piggyback::Revalidate;
use proto::client::MultiHeader;
use proto::membership::Membership;
use proto::quorum::{ForwardedRequest, PacketError, PacketKind, QuorumPacket, Touch};
use proto::{OpCode, Txn};
use storage::StorageError;

use crate::forward::{ServingPeriod, Synced};
use crate::intake::{handshake, resend};
use crate::prep::{LogJob, Wake};
use crate::roles::NewRole;
use crate::session_tracker::SessionTracker;
use crate::stages::Stages;
use crate::sync::Proposal;

/// The stages as the quorum peer calls them. The implementation below describes each method. Besides, the peer shares
/// the server's `Context`, and sets the gate and the admission window of its `Connections`.
pub trait Replica: Send + Sync {
    // Roles and sessions.
    fn set_role(&self, role: NewRole);
    fn set_period(&self, period: ServingPeriod);
    fn set_configuration(&self, membership: &Membership);
    fn session_tracker(&self) -> SessionTracker<'_>;

    // Every member logs proposals, and applies them once they are committed.
    fn append(&self, txns: &[Txn]);
    fn deliver(&self, up_to: Zxid) -> Result<(), StorageError>;
    fn backlog(&self) -> LogBacklog;
    fn log_job(&self, job: LogJob);
    fn truncate_after(&self, zxid: Zxid);
    fn reset_to(&self, zxid: Zxid);

    // A leader prepares requests, and proposes their transactions.
    fn prepare_forwarded(
        &self,
        link: LinkId,
        packets: &[QuorumPacket],
        time_left: &mut Duration,
    ) -> Result<usize, PacketError>;
    fn prepare_empty(&self);
    fn prepared(&self) -> Option<Zxid>;
    fn take_proposal(&self) -> Option<(Vec<Txn>, Proposal)>;
    fn append_own(&self, proposal: Proposal);
    fn take_syncs(&self) -> Vec<Zxid>;
    fn revalidate(&self, link: LinkId, request: Revalidate) -> Validity;
    fn set_members(&self, members: Members);
    fn change_members(&self, change: &dyn Fn(&mut Members));
    fn pause_prep(&self) -> Option<Zxid>;
    fn resume_prep(&self);
    fn is_prep_paused(&self) -> bool;

    // A learner gets the leader's responses, for its own clients or for an observer.
    fn revalidated(&self, id: SessionId, validity: Validity) -> Option<LinkId>;
    fn record_sync_response(&self) -> Option<LinkId>;
    fn complete_sync(&self);
    fn forward_for_observer(
        &self,
        observer: LinkId,
        packet: &QuorumPacket,
        send: &dyn Fn(),
    ) -> Result<(), PacketError>;

    // Only for an injected bug.
    fn schedule_flush(&self, wake: Wake);
}

/// The proposals that this member's disk has yet to write.
pub struct LogBacklog {
    pub bytes: usize,
    /// The memory budget allows no more.
    pub is_full: bool,
}

/// The leader's decision on a session that a client wants to resume at a learner.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Validity {
    Valid,
    Ended,
    /// The session may have resumed elsewhere meanwhile. The learner must confirm that its client still waits.
    Contested,
}

/// The data version of `/zookeeper/config`, which never changes.
const CONFIG_VERSION: i32 = -1;

impl Replica for Stages {
    /// Ends the current role, or begins the next.
    fn set_role(&self, role: NewRole) {
        self.change_role(role);
    }

    /// Says under which leader this member is about to serve, which decides whether requests can be resent.
    fn set_period(&self, period: ServingPeriod) {
        self.forwarder.set_period(period);
    }

    /// Updates `/zookeeper/config`. Apart from reconfig transactions, the znode changes only here, locally on each
    /// server before a role begins: for the initial configuration, and for one learned in an election. That fires no
    /// watch, so a new version closes the held connections.
    fn set_configuration(&self, membership: &Membership) {
        let mut tree = self.context.tree.write();
        if let Some(node) = tree.find(path::CONFIG) {
            if tree.node(node).mzxid != membership.version {
                self.close_all_held();
            }
            let text = membership.to_string();
            let data = Some(text.as_bytes());
            tree.set_data(
                node,
                data,
                CONFIG_VERSION,
                membership.version,
                WallTime::now(),
            );
        }
    }

    fn session_tracker(&self) -> SessionTracker<'_> {
        SessionTracker(self)
    }

    /// Queues a leader's proposals for the log, and keeps them until they are delivered.
    fn append(&self, txns: &[Txn]) {
        self.sync.append(txns);
    }

    /// Applies the committed transactions up to this zxid, and responds to their clients, on the calling thread.
    fn deliver(&self, up_to: Zxid) -> Result<(), StorageError> {
        self.commit.deliver(up_to)?;
        self.sync.propose_if_due();
        Ok(())
    }

    fn backlog(&self) -> LogBacklog {
        LogBacklog {
            bytes: self.sync.backlog_bytes(),
            is_full: self.sync.is_backlog_full(),
        }
    }

    /// Has the log writer run a job, in order with the appends.
    fn log_job(&self, job: LogJob) {
        self.sync.log_job(job);
    }

    /// Has the queued transactions written. Only an injected bug calls this: an append wakes the log writer itself.
    fn schedule_flush(&self, wake: Wake) {
        self.sync.schedule_flush(wake);
    }

    /// Forgets the proposals after `zxid`, because the log is going to be truncated there.
    fn truncate_after(&self, zxid: Zxid) {
        self.commit.truncate_after(zxid);
    }

    /// Forgets all proposals, because a snapshot at `zxid` is going to replace the log.
    fn reset_to(&self, zxid: Zxid) {
        self.commit.reset_to(zxid);
    }

    /// Turns a learner's REQUEST packets into transactions. Subtracts the time spent from `time_left`, and stops when
    /// none is left. Returns the number of packets consumed, at least one.
    fn prepare_forwarded(
        &self,
        link: LinkId,
        packets: &[QuorumPacket],
        time_left: &mut Duration,
    ) -> Result<usize, PacketError> {
        self.learner_requests().prepare(link, packets, time_left)
    }

    /// Prepares an empty multi, for a leader that needs a proposal.
    fn prepare_empty(&self) {
        self.submit_own(SessionId::NONE, Write::Multi, &encoded(&MultiHeader::END));
    }

    /// The zxid of the last prepared transaction, proposed or not. `None` unless this server leads.
    fn prepared(&self) -> Option<Zxid> {
        self.prep.prepared()
    }

    /// Takes the prepared transactions. The caller proposes them, and passes the [`Proposal`] to `append_own`.
    fn take_proposal(&self) -> Option<(Vec<Txn>, Proposal)> {
        self.sync.take_proposal()
    }

    /// Like `append`, for this leader's own proposal.
    fn append_own(&self, proposal: Proposal) {
        self.sync.append_own(proposal);
    }

    /// Takes the new syncs of this leader's own clients, each as the last zxid prepared before it.
    fn take_syncs(&self) -> Vec<Zxid> {
        self.forwarder.take_syncs()
    }

    /// Moves a session to the learner at which its client has reconnected, if the session is valid.
    fn revalidate(&self, link: LinkId, request: Revalidate) -> Validity {
        let learners = self.learner_requests();
        let Touch {
            session_id,
            timeout_ms,
        } = request.touch;
        if learners.is_contested(link, request) {
            Validity::Contested
        } else if learners.revalidate(link, session_id, millis(timeout_ms), request.server_byte) {
            Validity::Valid
        } else {
            Validity::Ended
        }
    }

    /// Sets the membership against which reconfigurations are validated. Call before the server starts to lead.
    fn set_members(&self, members: Members) {
        self.prep.set_members(members);
    }

    fn change_members(&self, change: &dyn Fn(&mut Members)) {
        self.prep.change_members(change);
    }

    /// For a hand-over: keeps new requests from prep until `resume_prep` or the end of the role. The requests
    /// in flight still get their responses. Returns the last prepared zxid.
    fn pause_prep(&self) -> Option<Zxid> {
        // Waits for the batches that have already passed the gate.
        let tree = self.context.tree.write();
        let last = self.prep.prepared()?;
        self.prep.set_paused(true);
        self.connections.gate.shut(self.context.now());
        drop(tree);
        self.sync.propose_if_due();
        Some(last)
    }

    fn resume_prep(&self) {
        let tree = self.context.tree.write();
        // After the end of the role, the gate stays shut.
        if self.prep.is_paused() {
            self.prep.set_paused(false);
            self.connections.gate.open();
            drop(tree);
            self.connections.gate.wake_all();
        }
    }

    fn is_prep_paused(&self) -> bool {
        self.prep.is_paused()
    }

    /// Continues the handshake that waits for the leader's decision. Returns the observer's link if an observer asked.
    fn revalidated(&self, id: SessionId, validity: Validity) -> Option<LinkId> {
        match validity {
            Validity::Contested => handshake::contested(self, id),
            _ => handshake::revalidated(self, id, validity == Validity::Valid),
        }
    }

    /// Records the response to the oldest sync. Returns the observer's link if an observer asked, and otherwise
    /// `complete_sync` must follow.
    fn record_sync_response(&self) -> Option<LinkId> {
        self.forwarder.record_sync_response()
    }

    /// Completes the oldest answered sync. Everything that it waited for must have been delivered.
    fn complete_sync(&self) {
        match self.forwarder.next_synced() {
            Some(Synced::Respond(client)) => self.finalize.complete_sync(&client),
            Some(Synced::Resend) => resend::resend_all(self),
            None => {}
        }
    }

    /// Notes that an observer waits for the response to this packet, and calls `send` to pass the packet to the leader.
    fn forward_for_observer(
        &self,
        observer: LinkId,
        packet: &QuorumPacket,
        send: &dyn Fn(),
    ) -> Result<(), PacketError> {
        match packet.kind {
            PacketKind::REVALIDATE => {
                self.context.stats.metrics.revalidate_count.increment();
                let touch = Touch::decode_one(packet)?;
                let timeout = millis(touch.timeout_ms);
                self.forwarder
                    .revalidate_for_observer(observer, touch.session_id, timeout, send);
            }
            PacketKind::REQUEST => {
                let request = ForwardedRequest::decode(packet)?;
                if request.op == OpCode::CREATE_SESSION {
                    self.learner_requests().track_requested(&request);
                }
                match request.op {
                    OpCode::SYNC => self.forwarder.sync_for_observer(observer, send),
                    _ => send(),
                }
            }
            _ => {}
        }
        Ok(())
    }
}

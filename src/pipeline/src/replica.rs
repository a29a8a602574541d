//! The pipeline as the quorum peer sees it. [`crate::ensemble`] is the other direction.

use std::time::Duration;

use base::ids::{LinkId, SessionId, Zxid};
use base::time::{SessionTime, WallTime, millis};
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
use crate::prep::{JobLength, LogJob};
use crate::roles::NewRole;
use crate::session_tracker::SessionTracker;
use crate::stages::Stages;
use crate::sync::Proposal;

/// The replicated state of one member: its log, its tree, its sessions and their clients.
///
/// The quorum peer decides which role the member has, and what is proposed and committed. This
/// trait is how the peer carries those decisions out. Once started, the peer otherwise only shares
/// the server's `Context`.
///
/// A write takes these steps:
///
/// 1. The leader prepares the request. A learner's request gets there by
///    [`Self::prepare_forwarded`].
/// 2. The leader calls [`Self::take_proposal`], sends the transactions to its followers, and calls
///    [`Self::append_own`]. The followers call [`Self::append`].
/// 3. Each log writer reports what is durable, through [`crate::ensemble`].
/// 4. Once a quorum has logged the transactions, every member calls [`Self::deliver`].
pub trait Replica: Send + Sync {
    // Roles. Every member calls these when it begins or stops to serve.

    /// Ends the current role, or begins the next. At the end of a role, the clients are held or
    /// disconnected.
    fn set_role(&self, role: NewRole);

    /// Says under which leader this member is about to serve, which decides whether requests can be
    /// resent.
    fn set_period(&self, period: ServingPeriod);

    /// Updates `/zookeeper/config`. Apart from reconfig transactions, the znode changes only here,
    /// locally on each server before a role begins: for the initial configuration, and for one
    /// learned in an election. That fires no watch, so a new version closes the held connections.
    fn set_configuration(&self, membership: &Membership);

    /// Holds the clients for longer than usual. Call when a role ends because the other members are
    /// silent, in which case a Java server would keep its clients for `sync_limit`.
    fn extend_hold(&self, sync_limit: Duration);

    /// Adds the silence that has ended a role to the outage in metrics and events. Call after that
    /// role has ended.
    fn backdate_outage(&self, silence: Duration);

    // Sessions and leases.

    /// Gives access to the sessions, to exchange touches with other members and to expire sessions.
    fn session_tracker(&self) -> SessionTracker<'_>;

    /// Renews the lease under which this member sends to its clients. `contact` is the latest time
    /// at which the quorum is known to have supported this member. `None` means that no lease
    /// applies, as beside Java members.
    fn set_quorum_contact(&self, contact: Option<SessionTime>);

    /// Whether the current or the last role has had a lease.
    fn is_leased(&self) -> bool;

    /// Stops expiring global sessions, because this server is shutting down and no longer receives
    /// their pings.
    fn suspend_expiry(&self);

    // The log. Every member logs proposals, and applies them once they are committed.

    /// Queues a leader's proposals for the log, and keeps them until they are delivered.
    fn append(&self, txns: &[Txn]);

    /// Applies the committed transactions up to this zxid, and responds to their clients, on the
    /// calling thread.
    fn deliver(&self, up_to: Zxid) -> Result<(), StorageError>;

    /// Has the log writer run a job, in order with the appends.
    fn log_job(&self, length: JobLength, job: LogJob);

    /// Forgets the proposals after `zxid`, because the log is going to be truncated there.
    fn truncate_after(&self, zxid: Zxid);

    /// Forgets all proposals, because a snapshot at `zxid` is going to replace the log.
    fn reset_to(&self, zxid: Zxid);

    // Flow control.

    /// Reports how far this member's disk is behind the appends.
    fn backlog(&self) -> LogBacklog;

    /// The bytes that admission has granted to the writes in flight, and to the reads queued behind
    /// them.
    fn admitted_bytes(&self) -> usize;

    /// The limit for [`Self::admitted_bytes`]: this server's own, or the leader's window if that is
    /// smaller.
    fn admitted_bytes_max(&self) -> usize;

    /// On a learner: applies the leader's limit on the bytes of writes in flight. `None` removes
    /// that limit.
    fn set_admission_window(&self, bytes: Option<usize>);

    // Leading. A leader prepares requests, and proposes their transactions.

    /// Turns a learner's REQUEST packets into transactions. Subtracts the time spent from
    /// `time_left`, and stops when none is left. Returns the number of packets consumed, at least
    /// one.
    fn prepare_forwarded(
        &self,
        link: LinkId,
        packets: &[QuorumPacket],
        time_left: &mut Duration,
    ) -> Result<usize, PacketError>;

    /// Prepares an empty multi, for a leader that needs a proposal.
    fn prepare_empty(&self);

    /// The zxid of the last prepared transaction, proposed or not. `None` unless this server leads.
    fn prepared(&self) -> Option<Zxid>;

    /// Takes the prepared transactions. The caller proposes them, and passes the [`Proposal`] to
    /// [`Self::append_own`], all under one lock, which keeps proposals in order. `None` if nothing
    /// is prepared, or the backlog is full.
    fn take_proposal(&self) -> Option<(Vec<Txn>, Proposal)>;

    /// Queues this leader's own proposal for the log. The thread that asked for the proposal wakes
    /// the log writer.
    fn append_own(&self, proposal: Proposal);

    /// Moves a session to the learner at which its client has reconnected, if the session is valid.
    fn revalidate(&self, link: LinkId, request: Revalidate) -> Validity;

    /// Sets the membership against which reconfigurations are validated. Call before the server
    /// starts to lead.
    fn set_members(&self, members: Members);

    /// Updates what [`Self::set_members`] has set, while the server leads.
    fn change_members(&self, change: &dyn Fn(&mut Members));

    // Hand-over. A leader stops preparing, so that its successor can catch up.

    /// Keeps new requests from prep until [`Self::resume_prep`] or the end of the role. The
    /// requests in flight still get their responses. Returns the last prepared zxid, or `None`
    /// unless this server leads.
    fn pause_prep(&self) -> Option<Zxid>;

    /// Takes requests again, after a hand-over has failed. Does nothing if the role has ended
    /// meanwhile.
    fn resume_prep(&self);

    /// Whether [`Self::pause_prep`] is in effect.
    fn is_prep_paused(&self) -> bool;

    // Learning. A learner gets the leader's responses, for its own clients or for an observer.

    /// Handles the leader's response to the oldest revalidation of session `id`, and continues the
    /// handshake that waits for that response. If an observer asked, returns the observer's link,
    /// so that the caller can relay the response.
    fn revalidated(&self, id: SessionId, validity: Validity) -> Option<LinkId>;

    /// Notes that an observer waits for the response to this packet, and calls `send` to pass the
    /// packet to the leader.
    fn forward_for_observer(
        &self,
        observer: LinkId,
        packet: &QuorumPacket,
        send: &dyn Fn(),
    ) -> Result<(), PacketError>;

    // Syncs, on a leader or a learner. They get their responses in the order of the requests.

    /// Takes the new syncs of this leader's own clients. Returns, for each sync, the last zxid that
    /// was prepared before the sync arrived.
    fn take_syncs(&self) -> Vec<Zxid>;

    /// Records the response to the oldest sync. Returns the observer's link if an observer asked,
    /// and otherwise [`Self::complete_sync`] must follow.
    fn record_sync_response(&self) -> Option<LinkId>;

    /// Completes the oldest answered sync. Everything that it waited for must have been delivered.
    fn complete_sync(&self);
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
    /// The session may have resumed elsewhere meanwhile. The learner must confirm that its client
    /// still waits.
    Contested,
}

/// The data version of `/zookeeper/config`, which never changes.
const CONFIG_VERSION: i32 = -1;

impl Replica for Stages {
    fn set_role(&self, role: NewRole) {
        self.change_role(role);
    }

    fn set_period(&self, period: ServingPeriod) {
        self.forwarder.set_period(period);
    }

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

    fn extend_hold(&self, sync_limit: Duration) {
        self.connections.gate.extend_hold(sync_limit);
    }

    fn backdate_outage(&self, silence: Duration) {
        if let Some(cost) = &mut *self.election_cost.lock() {
            cost.since = cost.since - silence;
        }
    }

    fn session_tracker(&self) -> SessionTracker<'_> {
        SessionTracker(self)
    }

    fn set_quorum_contact(&self, contact: Option<SessionTime>) {
        self.connections.gate.set_quorum_contact(contact);
    }

    fn is_leased(&self) -> bool {
        self.connections.gate.is_leased()
    }

    fn suspend_expiry(&self) {
        self.connections.liveness.suspend_expiry();
    }

    fn append(&self, txns: &[Txn]) {
        self.sync.append(txns);
    }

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

    fn admitted_bytes(&self) -> usize {
        self.connections.limits.admission.bytes()
    }

    fn admitted_bytes_max(&self) -> usize {
        self.connections.limits.admission.bytes_max()
    }

    fn set_admission_window(&self, bytes: Option<usize>) {
        self.connections.limits.admission.set_window(bytes);
    }

    fn log_job(&self, length: JobLength, job: LogJob) {
        self.sync.log_job(length, job);
    }

    fn truncate_after(&self, zxid: Zxid) {
        self.commit.truncate_after(zxid);
    }

    fn reset_to(&self, zxid: Zxid) {
        self.commit.reset_to(zxid);
    }

    fn prepare_forwarded(
        &self,
        link: LinkId,
        packets: &[QuorumPacket],
        time_left: &mut Duration,
    ) -> Result<usize, PacketError> {
        self.learner_requests().prepare(link, packets, time_left)
    }

    fn prepare_empty(&self) {
        self.submit_own(SessionId::NONE, Write::Multi, &encoded(&MultiHeader::END));
    }

    fn prepared(&self) -> Option<Zxid> {
        self.prep.prepared()
    }

    fn take_proposal(&self) -> Option<(Vec<Txn>, Proposal)> {
        self.sync.take_proposal()
    }

    fn append_own(&self, proposal: Proposal) {
        self.sync.append_own(proposal);
    }

    fn take_syncs(&self) -> Vec<Zxid> {
        self.forwarder.take_syncs()
    }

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

    fn set_members(&self, members: Members) {
        self.prep.set_members(members);
    }

    fn change_members(&self, change: &dyn Fn(&mut Members)) {
        self.prep.change_members(change);
    }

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

    fn revalidated(&self, id: SessionId, validity: Validity) -> Option<LinkId> {
        match validity {
            Validity::Contested => handshake::on_contested(self, id),
            _ => handshake::on_revalidated(self, id, validity == Validity::Valid),
        }
    }

    fn record_sync_response(&self) -> Option<LinkId> {
        self.forwarder.record_sync_response()
    }

    fn complete_sync(&self) {
        match self.forwarder.take_synced() {
            Some(Synced::Respond(client)) => self.finalize.complete_sync(&client),
            Some(Synced::Resend) => resend::resend_all(self),
            None => {}
        }
    }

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

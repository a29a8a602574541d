//! ZAB: election, discovery, synchronisation and broadcast, as state machines without sockets,
//! clock, tasks, disk or randomness. Transactions are opaque bytes with a zxid.
//!
//! [`Peer::step`] takes an input and the time, and returns the actions to perform. The driver
//! performs them, preserving their order for each destination and for the disk. An acknowledgement
//! is sent only after what it acknowledges is durable: the peer emits it only after the
//! [`Input::Persisted`] of that write. The simulator drives the same code. Corresponds to Java's
//! `QuorumPeer`, `Leader`, `LearnerHandler`, `Learner`, `Follower`, `Observer` and
//! `FastLeaderElection`.
//!
//! Deliberately absent: the oracle for two-server ensembles.
//!
//! `PROTOCOL.md` has the rules that Ferrokeeper adds, and the directory `transcripts` beside that
//! page has recorded examples.

#![forbid(unsafe_code)]
#![deny(clippy::disallowed_methods)]

pub mod ballot;
mod configs;
mod disk;
pub mod election;
mod errors;
mod fencing;
mod follower;
mod heartbeat;
pub mod identity;
mod leader;
mod learner;
mod learner_link;
mod learner_master;
mod learning;
mod log_shape;
mod observer;
mod observer_master;
mod own_record;
mod peer;
mod proposals;
pub mod quorum;
pub mod recovery;
mod role;
pub mod sync_plan;
#[cfg(any(test, feature = "testing"))]
mod testing;
pub mod timeline;
pub mod vote;

use std::collections::VecDeque;
use std::time::Duration;

use base::ids::{Epoch, LinkId, ServerId, Zxid};
use base::time::{AsMillis, millis};
pub use errors::EpochNotAccepted;
pub use heartbeat::Heartbeat;
use identity::Foreign;
pub use leader::FORGOTTEN_EPOCHS_MAX;
pub use log_shape::LogShape;
pub use peer::{Peer, TreeVerdict};
pub use proto::Txn;
use proto::additions::hand_over::Refusal;
use proto::additions::identity::{EnsembleId, Identity, MemberRecord};
use proto::election::Notification;
use proto::membership::Membership;
use proto::quorum::QuorumPacket;
pub use role::RoleEnd;
#[cfg(any(test, feature = "testing"))]
pub use testing::PlainLeases;

/// The settings of one member's protocol.
#[derive(Clone, Debug)]
pub struct PeerConfig {
    pub id: ServerId,
    /// `tickTime`
    pub tick: Duration,
    /// How long a learner may take to join, and a new leader to find a quorum (`initLimit`).
    pub init_limit: Duration,
    /// How long a link may be silent once the learner serves (`syncLimit`).
    pub sync_limit: Duration,
    /// How long a learner dials its leader (`connectToLearnerMasterLimit`).
    pub connect_limit: Duration,
    /// The settings of quick failure detection. `None`: failures are detected as in ZooKeeper,
    /// after `sync_limit`.
    pub heartbeat: Option<Heartbeat>,
    /// The first and the longest interval at which a vote is resent.
    pub min_notification: Duration,
    pub max_notification: Duration,
    /// How long an election waits for better votes after it has a quorum.
    pub finalize_wait: Duration,
    /// How long an observer that lost its leader waits before looking for another. The driver
    /// chooses the value, because this module has no randomness.
    pub observer_election_delay: Duration,
    /// The longest that an observer's driver may delay an [`Output::Dial`].
    pub observer_dial_delay_max: Duration,
    /// The counter at which an epoch ends. No transaction gets this value (ZOOKEEPER-1277).
    /// `u32::MAX`, except in rollover tests.
    pub counter_end: u32,
    pub reconfig_enabled: bool,
    /// Whether a follower accepts observers (`observerMasterPort`).
    pub serves_observers: bool,
    /// A leader sends early commits, and a follower asks for them.
    pub early_commits: bool,
    /// As leader, this server has a fence logged for each session that moves.
    pub fences_sessions: bool,
    /// The committed configuration at startup.
    pub committed: Membership,
    /// The configuration in `.dynamic.next`. Ignored unless its version is above the committed
    /// one's.
    pub last_seen: Option<Membership>,
    /// A learner that lacks more transactions than this gets a snapshot.
    pub history_sent_max: u64,
    /// Every learner gets a snapshot (`forceSnapshotSync`).
    pub always_snapshot: bool,
    /// Limits on concurrent snapshot syncs and on concurrent DIFF or TRUNC syncs. An observer over
    /// the limit has to reconnect later.
    pub snapshot_syncs_max: u64,
    pub diff_syncs_max: u64,
    /// A leader that has waited longer than this for epochs gives up when one of its voters is
    /// LOOKING again. With `None` the leader waits until `init_limit`.
    pub epoch_wait_max: Option<Duration>,
    /// A random number from the driver. Becomes the identity of an ensemble that has none when this
    /// server leads. Also names this process in its leases, and seeds the tags of its epochs.
    pub fresh_identity: EnsembleId,
}

impl PeerConfig {
    /// Half a tick, rounded down to whole milliseconds.
    fn half_tick(&self) -> Duration {
        millis(self.tick.millis_i64() / 2)
    }
}

/// The on-disk state at startup.
#[derive(Clone, Debug)]
pub struct Durable {
    /// The highest epoch that this server has promised to follow. Not below `current_epoch`. If the
    /// file is missing, the epoch of the last zxid is used.
    pub accepted_epoch: Epoch,
    /// The last epoch whose initial history this server has stored.
    pub current_epoch: Epoch,
    pub log: LogShape,
    /// The zxid of the tree: that of the on-disk state, or the last one delivered during startup.
    pub delivered: Zxid,
    /// The server has no vote whatever its record says, because it has no current epoch, and
    /// `db.autocreate` is false. That is found again at each start, and so not stored.
    pub starts_lost: bool,
    /// The operator wants this server to start empty, so it may found an ensemble beside a voter
    /// that has data.
    pub is_declared_new: bool,
    /// The data was restored from a backup and has not been served since. Other servers may have
    /// used the same zxids for different transactions.
    pub is_restored: bool,
    pub record: MemberRecord,
}

/// An event for the peer, which handles every input immediately. The driver must not hold an input
/// back because earlier outputs are still being carried out.
#[derive(Clone, Debug)]
pub enum Input {
    /// Time passed. Needed at [`Peer::deadline`], allowed at any time.
    Tick,
    /// A notification arrived on the election port.
    Notification(ServerId, Notification),
    /// Leader: a learner connected. Serving follower: an observer connected. Nothing has been read
    /// from the link yet.
    Accepted(LinkId),
    /// An [`Output::Dial`] succeeded. Nothing has been sent or read yet.
    Connected(ServerId, LinkId),
    /// An [`Output::Dial`] failed on every attempt.
    Unreachable(ServerId),
    /// A packet, in arrival order. A SNAP is passed in when it arrives, and the next packet once
    /// the snapshot stream is complete. Of consecutive ACKs with counters above 0, the last one is
    /// enough.
    Packet(LinkId, QuorumPacket),
    /// Serving follower: the leader has responded to a sync from this observer. Passed instead of
    /// that SYNC. The observer gets its response after everything committed so far, and before any
    /// later commit.
    Synced(LinkId),
    /// Part of a packet arrived. A large packet may take longer to arrive than the timeout for a
    /// silent server.
    Heard(LinkId),
    /// Bytes are waiting in the link's socket, so the other end is not silent. Needed before an
    /// [`Input::Tick`] if [`Peer::is_contact_overdue`].
    Unread(LinkId),
    /// The connection ended. Also allowed after [`Output::Close`].
    Down(LinkId),
    /// Serving leader: one or more new transactions from prep, contiguous with the earlier ones.
    /// Ignored if this server is no longer the serving leader. One of them may carry a new
    /// configuration, whose version is its zxid. Prep makes no other reconfiguration until that one
    /// is active.
    Propose(Vec<Txn>),
    /// Leader: a learner's sync. Responds with SYNC on that link once everything proposed so far is
    /// committed, as well as this zxid, the last that prep has assigned. So earlier requests from
    /// the link get their COMMIT before the response.
    Sync(LinkId, Zxid),
    /// The same for one of this server's own clients. The response is [`Output::SyncedHere`].
    SyncHere(Zxid),
    /// An [`Output::SendHistory`] was sent completely. The learner's timeout applies from now on.
    /// Until then, and while a snapshot is being received, the driver monitors the transfer's
    /// progress.
    Sent(LinkId),
    /// An [`Output::SendSnapshot`] was sent completely. The tree was at this zxid when the snapshot
    /// started. The snapshot is fuzzy, so everything delivered so far has to follow before the
    /// learner can serve.
    SentSnapshot(LinkId, Zxid),
    /// An [`Output::Persist`] has completed. Writes complete in order. Of consecutive appends, the
    /// last one's mark is enough.
    Persisted(Mark),
    /// Leader: this server rejects writes because the disk is full. The leader steps down if the
    /// others form a quorum.
    OutOfSpace,
    /// The appends that are not durable yet fill their memory budget. Repeated while that lasts.
    BacklogFull,
    /// Reports the health of `dataDir`, about once a second and in every role. The steady inputs
    /// also let the peer measure for how long the log's disk has lagged.
    DataDir(DataDirHealth),
    /// In any role: asks the leader to hand over, to this server or to any. The result is
    /// [`Output::HandOverRefused`] with this ticket, or a new epoch. Nothing happens if `to` leads
    /// already.
    HandOver { to: Option<ServerId>, ticket: i64 },
    /// The server is about to stop. A leader tries to hand over, for as long as
    /// [`Peer::is_handing_over`].
    Stopping,
    /// The response to [`Output::PausePrep`]: the last zxid that prep has assigned.
    PrepPaused(Zxid),
    /// Lets this server give up an unused ensemble for the one with this identity. A member of
    /// that ensemble was just recovered, or outnumbers this server together with others. No client
    /// has changed a znode here up to this zxid. If the log has no more, this server yields.
    Recovered(Identity, Zxid),
    /// Lets a leader start a comparison of the members' trees. Sent periodically, in every role.
    /// `may_repair`: this server may replace a tree that proves wrong.
    CompareTrees { may_repair: bool },
    /// The response to [`Output::MeasureTree`]: the tree's digest.
    TreeMeasured(Zxid, u64),
    /// Looking: this zxid was known to be committed before a restart, and should be delivered.
    /// Ignored if it is not in the log, or without [`Peer::has_tree`].
    WasCommitted(Zxid),
    /// The log will drop all entries up to this zxid, and continue from the state at this zxid.
    /// Must be passed in before the entries are deleted. Unless the disk is full, only allowed
    /// while [`Peer::needs_log`] is false.
    Purged(Zxid),
    /// The log after this zxid is too large for a DIFF. Must be passed in before the ACKEPOCH of a
    /// learner at this zxid.
    FarBehind(Zxid),
}

/// The state of the disk that has the epochs, and that need not be the log's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DataDirHealth {
    Works,
    /// A follower accepts no hand-over.
    Slow,
    /// In addition, a leader tries to hand over.
    Hangs,
}

/// An action for the driver. Order must be preserved for each link, each server and the disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output {
    /// Send this to the server's election port, connecting first if necessary. Replaces an older
    /// message that is still queued.
    Notify(ServerId, Notification),
    /// Close the connection to the server's election port, and forget the last message. A foreign
    /// server holds that connection, so the next message has to go to the configured address.
    CloseElection(ServerId),
    /// A server with this id and foreign data was turned away.
    Foreign(ServerId, Foreign),
    /// Connect to that server's quorum port, retrying for as long as [`PeerConfig::connect_limit`]
    /// allows. A new `Dial` replaces the current one, and [`Output::Became`] cancels it.
    Dial(ServerId),
    /// Send this packet on a link of the quorum port.
    Send(LinkId, QuorumPacket),
    /// Read (after, up_to] from the local log, as far as it is durable, and send it. On failure,
    /// close the link and pass in [`Input::Down`].
    SendHistory {
        link: LinkId,
        after: Zxid,
        up_to: Zxid,
        form: HistoryForm,
    },
    /// Send SNAP with the tree's current zxid, the snapshot, and `BenWasHere`. Nothing else is sent
    /// on the link until [`Input::SentSnapshot`].
    SendSnapshot(LinkId),
    /// Write this, in order, and report completion with [`Input::Persisted`].
    Persist(Write),
    /// Apply the local log up to this zxid, which is committed. The appends may not have completed
    /// yet.
    Deliver(Zxid),
    /// A packet for the driver to handle.
    ///
    /// - Leader: a learner's REQUEST, REVALIDATE, SESSIONS or PING (with its live sessions).
    /// - Follower: the same from an observer, to be forwarded to the leader.
    /// - Learner, only after [`Output::Serve`]: the leader's SYNC, REVALIDATE or SESSIONS. A SYNC
    ///   comes after the Deliver that it waits for, and before any later one.
    Forwarded(LinkId, QuorumPacket),
    /// Learner: respond with a PING that carries this zxid and the live sessions. The zxid is -1 if
    /// no ping has arrived for a while.
    AnswerPing(LinkId, Zxid),
    /// Step the [`leases`] machine with this input, and send its packets, before any later output.
    /// The same goes for a forwarded PING or SESSIONS, and for [`Output::AnswerPing`].
    Leases(leases::Input),
    /// The role changed. This is the first output of the new role. A former leader closes its
    /// quorum port, and a new leader opens the port before anything else. Clients are not served
    /// until [`Output::Serve`]. Each link of the previous role gets its own [`Output::Close`].
    Became(Status),
    /// Clients may be served. A leader's prep starts at (epoch, 0). A learner may send REQUEST and
    /// REVALIDATE on `upstream` until the role ends. But see [`Peer::withholds_tree`].
    Serve {
        epoch: Epoch,
        upstream: Option<LinkId>,
    },
    /// Leader: the response to the oldest [`Input::SyncHere`]. Comes after the Deliver that it
    /// waits for, and before any later one.
    SyncedHere,
    /// Pass the tree's digest in with [`Input::TreeMeasured`], unless digests are disabled. Comes
    /// after the Deliver of this zxid, and before any later one.
    MeasureTree(Zxid),
    /// These configurations now apply to election addresses, client ports and the quorum port. The
    /// znode `/zookeeper/config` holds the text of the committed configuration, with its version as
    /// the mzxid.
    Configure {
        committed: Membership,
        last_seen: Option<Box<Membership>>,
    },
    /// Leader: the followers that have this leader's initial history. A new configuration may only
    /// be proposed if they and this server form a quorum of it.
    Synced(Vec<ServerId>),
    /// Leader: have prep make a no-op transaction, and pass it in with [`Input::Propose`] like any
    /// other.
    ProposeEmpty,
    /// Leader: keep new requests from prep until [`Output::ResumePrep`] or the end of the role.
    /// Respond with [`Input::PrepPaused`].
    PausePrep,
    ResumePrep,
    /// A requested hand-over will not take place. The ticket may be that of a request at another
    /// member.
    HandOverRefused {
        why: Refusal,
        ticket: i64,
    },
    /// Learner: a snapshot follows on this link. Free the tree to make space for the snapshot, and
    /// leave the disk as it is. Until a [`Write::Snapshot`] or a [`Write::DropSnapshot`] completes,
    /// this server delivers nothing, serves nobody and takes no part in an election.
    ReceiveSnapshot(LinkId),
    Close(LinkId),
    /// Stop the server, because continuing is unsafe.
    Stop(EpochNotAccepted),
}

// Each write makes several outputs. Moving a larger one is a call of `memmove`.
const _: () = assert!(size_of::<Output>() <= 128);

/// From where a learner gets what its log lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SyncKind {
    /// DIFF or TRUNC.
    Log,
    Snapshot,
}

/// The form in which a leader sends committed transactions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HistoryForm {
    /// PROPOSAL and COMMIT in pairs: to followers, and to all learners before NEWLEADER.
    Committed,
    /// INFORM: to observers after UPTODATE.
    Inform,
}

/// A change of the disk. Writes are performed and completed in order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Write {
    AcceptedEpoch(Epoch),
    CurrentEpoch(Epoch),
    /// Append to the log.
    Append(Vec<Txn>),
    /// Truncate the log after this zxid, which is an entry or the base.
    Truncate(Zxid),
    /// Replace the tree and the on-disk state with the snapshot from that link, and start a new log
    /// after it.
    Snapshot {
        link: LinkId,
        zxid: Zxid,
    },
    /// Discard the snapshot from that link, complete or not, and load the tree from the disk again,
    /// up to the last delivered zxid.
    DropSnapshot(LinkId),
    /// Write `.dynamic.next`.
    SeenConfig(Membership),
    /// Write the dynamic configuration file, and the reference to it in the static file. Delete
    /// `.dynamic.next` unless its version is above this one's.
    CommittedConfig(Membership),
    /// Replace the record that [`Durable`] has at the next start.
    Record(Box<MemberRecord>),
}

/// Identifies a write that has become durable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mark {
    AcceptedEpoch(Epoch),
    CurrentEpoch(Epoch),
    /// All appends up to here.
    Log(Zxid),
    Truncate(Zxid),
    Snapshot(Zxid),
    DropSnapshot(LinkId),
    SeenConfig(Zxid),
    CommittedConfig(Zxid),
    Record,
}

impl Write {
    /// The mark to report in [`Input::Persisted`] when this write completes.
    pub fn mark(&self) -> Mark {
        match self {
            Write::AcceptedEpoch(epoch) => Mark::AcceptedEpoch(*epoch),
            Write::CurrentEpoch(epoch) => Mark::CurrentEpoch(*epoch),
            Write::Append(txns) => Mark::Log(txns.last().map_or(Zxid::ZERO, |txn| txn.zxid)),
            Write::Truncate(zxid) => Mark::Truncate(*zxid),
            Write::Snapshot { zxid, .. } => Mark::Snapshot(*zxid),
            Write::DropSnapshot(link) => Mark::DropSnapshot(*link),
            Write::SeenConfig(config) => Mark::SeenConfig(config.version),
            Write::CommittedConfig(config) => Mark::CommittedConfig(config.version),
            Write::Record(_) => Mark::Record,
        }
    }
}

/// The role of a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Status {
    Looking,
    Following(ServerId),
    Observing(ServerId),
    Leading,
}

/// A learner as `mntr` and `/leader` show it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LearnerStatus {
    pub link: LinkId,
    /// `None` until its FOLLOWERINFO or OBSERVERINFO arrives.
    pub server: Option<ServerId>,
    pub is_observer: bool,
    /// The learner's greeting had a trailer.
    pub is_ferrokeeper: bool,
    /// The learner has acknowledged NEWLEADER.
    pub is_synced: bool,
    /// The learner is a follower, and was sent a COMMIT for a proposal that it has not acknowledged
    /// yet.
    pub is_behind: bool,
}

/// Pops the head of the queue if the head is due.
fn pop_if<T>(queue: &mut VecDeque<T>, due: impl Fn(&T) -> bool) -> Option<T> {
    match queue.front() {
        Some(first) if due(first) => queue.pop_front(),
        _ => None,
    }
}

#[cfg(test)]
mod tests;

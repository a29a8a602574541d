//! Why a role ends, why a learner is disconnected, and why the server stops. The texts go into the
//! server's log.

use std::fmt;
use std::time::Duration;

use base::ids::{Epoch, ServerId, Zxid};
use proto::additions::identity::EnsembleId;
use proto::quorum::{PacketError, PacketKind};

use crate::identity::Foreign;

/// Why a server ends its role or hands over. [`End`](crate::role::End) says what comes next.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Cause {
    #[error(transparent)]
    Foreign(#[from] ForeignServer),
    #[error(transparent)]
    Packet(#[from] PacketError),
    #[error(transparent)]
    History(#[from] HistoryError),
    #[error("{kind} while {doing}")]
    UnexpectedPacket {
        kind: PacketKind,
        doing: &'static str,
    },
    #[error("ensemble {0} replaces this one, in which no client has changed a znode")]
    EnsembleReplaced(EnsembleId),
    #[error("the disk of dataLogDir does not keep up with the other members")]
    LogDiskStalled,
    #[error("the server is stopping")]
    Stopping,
    #[error("the disk of dataDir hangs")]
    DataDirHangs,
    #[error("the successor of a hand-over has not started an epoch in time")]
    SuccessorLate,
    #[error("the disk is full")]
    DiskFull,
    #[error("most members have another tree")]
    TreeOutvoted,
    #[error("most members have this server's tree again")]
    TreeConfirmedAgain,
    #[error("server {0} knows that this empty server has had data")]
    HadData(ServerId),
    #[error("server {0} knows that this server has had newer data")]
    HadNewerData(ServerId),
    #[error("the epoch's zxid counter is exhausted")]
    CounterExhausted,
    #[error("the epoch's zxid counter is nearly exhausted")]
    CounterNearlyExhausted,
    #[error("a hand-over was requested")]
    HandOverRequested,
    #[error("too few followers are left")]
    FollowersLeft,
    #[error("too few followers respond")]
    FollowersSilent,
    #[error(
        "server {0} voted for this server but is looking for a leader again, and no quorum has joined"
    )]
    VoterLooksAgain(ServerId),
    #[error("too few servers have joined in time")]
    QuorumLate,
    #[error("no quorum has acknowledged the proposals made during the reconfiguration")]
    OverlapNotAcknowledged,
    #[error("the leader proposes epoch {epoch}, but acceptedEpoch is {accepted}")]
    OldEpoch { epoch: Epoch, accepted: Epoch },
    #[error("invalid SNAP zxid {zxid} in epoch {epoch}")]
    InvalidSnapshotZxid { zxid: Zxid, epoch: Epoch },
    #[error("the leader did not send the requested snapshot")]
    SnapshotNotSent,
    #[error("the data is from a backup, and needs a snapshot")]
    DataFromBackup,
    #[error("the disk has no space for more of the log")]
    LogOutOfSpace,
    #[error("TRUNC would discard the whole log")]
    TruncToZero,
    #[error("the log cannot be truncated to {0}")]
    CannotTruncate(Zxid),
    #[error("nothing heard from the leader, and another voter has left it too")]
    LeaderSilentForOthersToo,
    #[error("nothing heard from the leader")]
    LeaderSilent,
    #[error("the connection to the leader is lost")]
    LeaderLinkLost,
    #[error("the epoch does not fit the protocol")]
    EpochTooLarge,
    #[error("server {0}, the leader, cannot be reached")]
    LeaderUnreachable(ServerId),
    #[error("the ensemble was reconfigured during sync")]
    ReconfiguredDuringSync,
    #[error("NEWLEADER of another epoch")]
    NewLeaderOfOtherEpoch,
    #[error("the configuration in NEWLEADER cannot be read")]
    UnreadableConfig,
    #[error("UPTODATE before NEWLEADER was acknowledged")]
    EarlyUpToDate,
    #[error("the new configuration changes the leader or this server's role")]
    ConfigChangesRoles,
    #[error("{0} without a transaction")]
    MissingTransaction(PacketKind),
    #[error("a configuration was activated that was not proposed here")]
    ConfigNotProposed,
    #[error("nothing heard from the leader for {} ms (election.failureTimeoutMs)", .0.as_millis())]
    HeartbeatTimeout(Duration),
}

/// Why a leader or an observer master closes the link to one learner. The text follows the
/// learner's name.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum CloseReason {
    #[error(transparent)]
    Foreign(#[from] ForeignServer),
    #[error(transparent)]
    Packet(#[from] PacketError),
    #[error("it acknowledged {0}, which was not proposed")]
    AckNotProposed(Zxid),
    #[error("{kind} instead of {expected}")]
    UnexpectedPacket {
        kind: PacketKind,
        expected: &'static str,
    },
    #[error("it has our myid")]
    OwnServerId,
    #[error("its acceptedEpoch is already at the maximum")]
    EpochAtMaximum,
    #[error("its history, {current} {zxid}, is more recent than the leader's")]
    NewerHistory { current: i32, zxid: Zxid },
    #[error("it acknowledged {0}, which was not sent to it")]
    AckNotSent(Zxid),
    #[error("timed out waiting for an ACK")]
    AckTimeout,
    #[error("unexpected {0} before the leader's reply")]
    PacketBeforeReply(PacketKind),
    #[error("the configuration changed while it joined")]
    ConfigChanged,
    #[error("protocol {0:#x} is too old")]
    OldProtocol(i32),
    #[error("its configuration is newer than this server's")]
    NewerConfig,
    #[error("replaced by a new connection")]
    Replaced,
    #[error("read timed out")]
    ReadTimeout,
    #[error("another server with its id is running: two have the same myid")]
    DuplicateServerId,
    #[error(
        "{under_way} learners are receiving {name}, the limit is {max}; the observer must retry"
    )]
    Throttled {
        under_way: u64,
        name: &'static str,
        max: u64,
    },
    #[error("unexpected ACK from an observer")]
    AckFromObserver,
    #[error("{0}: only observers are served here")]
    NoObserver(PacketKind),
}

/// A proposal or a commit from the leader that does not fit the learner's log.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum HistoryError {
    #[error("a proposal {next} in epoch {epoch}")]
    LaterEpoch { next: Zxid, epoch: Epoch },
    #[error("proposal {next} does not continue a log that ends at {last}")]
    Gap { next: Zxid, last: Zxid },
    #[error("COMMIT {zxid} does not follow {committed}")]
    CommitOutOfOrder { zxid: Zxid, committed: Zxid },
}

/// The server at the other end of a link has the data of another ensemble or branch.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) struct ForeignServer {
    pub(crate) server: ServerId,
    pub(crate) why: Foreign,
}

impl fmt::Display for ForeignServer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let server = self.server;
        match self.why {
            Foreign::Ensemble(id) => write!(f, "server {server} belongs to another ensemble, {id}"),
            Foreign::Branch(_) => write!(f, "server {server} is on another branch of the history"),
        }
    }
}

/// The log has a transaction of an epoch that this server has never accepted, so the server's files
/// do not belong together.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the log ends in epoch {last}, and no epoch above {accepted} was accepted")]
pub struct EpochNotAccepted {
    pub(crate) last: Epoch,
    pub(crate) accepted: Epoch,
}

//! What all roles share: their context, and the reasons why they end.
//!
//! Only `peer` ends a role.
//!
//! An [`End`] travels up to `peer` as the error of a `Result`.

use base::ids::{Epoch, LinkId, ServerId, Zxid};
use base::time::PeerTime;
use proto::OpCode;
use proto::membership::Membership;
use proto::quorum::{PacketKind, QuorumPacket};
use proto::txn::{SetDataTxn, TxnHeader};

use crate::configs::PeerMemberships;
use crate::disk::Disk;
use crate::errors::Cause;
use crate::heartbeat::FailureDetector;
use crate::learner_link::LearnerLink;
use crate::sync_plan::{SyncPlan, fork_point, plan_sync};
use crate::{HistoryForm, Output, PeerConfig, Txn};

/// What ACKEPOCH reports in place of the current epoch, if the learner had accepted the proposed
/// epoch before.
pub(super) const ALREADY_ACCEPTED: i32 = -1;

/// The peer's state that outlives roles, lent to the current role for one step.
pub(super) struct RoleCtx<'a> {
    pub(super) now: PeerTime,
    pub(super) config: &'a PeerConfig,
    pub(super) disk: &'a mut Disk,
    pub(super) configs: &'a mut PeerMemberships,
    pub(super) detector: &'a mut FailureDetector,
    pub(super) out: &'a mut Vec<Output>,
}

impl RoleCtx<'_> {
    pub(super) fn send(&mut self, link: LinkId, packet: QuorumPacket) {
        self.out.push(Output::Send(link, packet));
    }

    pub(super) fn tell_leases(&mut self, input: leases::Input) {
        self.out.push(Output::Leases(input));
    }

    /// Sends one committed transaction in the given form.
    pub(super) fn send_committed(&mut self, link: LinkId, txn: &Txn, form: HistoryForm) {
        match form {
            HistoryForm::Inform => self.send(link, with_txn(PacketKind::INFORM, txn)),
            HistoryForm::Committed => {
                self.send(link, with_txn(PacketKind::PROPOSAL, txn));
                self.send(link, bare_packet(PacketKind::COMMIT, txn.zxid));
            }
        }
    }

    /// Chooses DIFF, TRUNC or SNAP for a learner whose log ends at `learner`, and that needs the
    /// history up to `end`.
    ///
    /// A snapshot would cost a Ferrokeeper learner its clients. So if that learner has an
    /// uncommitted tail, the plan is to truncate the tail and to send the rest from the log. A
    /// learner that has applied a part of the tail refuses, and asks for a snapshot.
    pub(super) fn plan_sync(&self, link: &LearnerLink, learner: Zxid, end: Zxid) -> SyncPlan {
        if link.shares_identity(self.disk)
            && let Some(to) = fork_point(learner, self.disk.log(), end)
            && self.plan_for_any_learner(to, end) != SyncPlan::Snap
        {
            return SyncPlan::Trunc { to };
        }

        self.plan_for_any_learner(learner, end)
    }

    /// Like [`Self::plan_sync`], but with only the plans that are safe for a Java learner.
    fn plan_for_any_learner(&self, learner: Zxid, end: Zxid) -> SyncPlan {
        let needs_snapshot = self.disk.is_from_backup(learner) || self.disk.is_far_behind(learner);
        if self.config.always_snapshot || needs_snapshot {
            SyncPlan::Snap
        } else {
            plan_sync(learner, self.disk.log(), end, self.config.history_sent_max)
        }
    }

    /// The plan of a leader that is not serving yet. Its snapshot has no zxid of the new epoch, so
    /// the snapshot may be behind the learner's log. Java learners keep that log and replay its
    /// tail on restart, so the tail is truncated instead. A learner with a transaction of a later
    /// epoch has `end`, because that epoch started with all of this leader's history.
    pub(super) fn plan_first_sync(&self, link: &LearnerLink, learner: Zxid, end: Zxid) -> SyncPlan {
        let has_tail = learner > end && learner.counter() != 0 && end.counter() != 0;
        let may_truncate = !self.config.always_snapshot && !self.disk.is_from_backup(end);
        if has_tail && may_truncate {
            SyncPlan::Trunc { to: end }
        } else {
            self.plan_sync(link, learner, end)
        }
    }

    /// If the transaction proposes a configuration, returns that configuration and records it as
    /// the last seen.
    pub(super) fn note_proposed_config(&mut self, txn: &Txn) -> Option<Membership> {
        let config = reconfig_of(txn)?;
        self.configs
            .store_proposed(config.clone(), self.disk, self.out);
        Some(config)
    }
}

/// Why a role ends, and what comes next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum End {
    /// Start an election.
    Look(Cause),
    /// The same, because other members are silent or have closed their links.
    NoContact(Cause),
    /// Start an election after a pause. Without the pause the same unsuitable leader would be found
    /// again.
    LookLater(Cause),
    /// Leave the election to the other servers, which form a quorum.
    StepDown(Cause),
    /// Start an election. The next leader's epoch has to be above this one, which a voter has
    /// accepted.
    Outdated(Epoch),
    /// Rejoin the same leader to get a snapshot.
    Resync(Cause),
    /// Switch to the leader that a reconfiguration designated, without an election.
    Designated(ServerId),
    /// The same for the successor of a planned hand-over.
    HandedOver(ServerId),
}

/// Why a role has ended, in an operator's terms.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RoleEnd {
    Failure(String),
    /// A failure that a pause of this process would explain.
    NoContact(String),
    /// Leadership moves to this server as planned.
    Successor(ServerId),
}

/// A role ends in an election after any error that has no better remedy.
impl<E: Into<Cause>> From<E> for End {
    fn from(error: E) -> End {
        End::Look(error.into())
    }
}

impl End {
    /// Converts the end for the driver. `has_timed_out` says that other members fell silent.
    pub(super) fn summary(&self, has_timed_out: bool) -> RoleEnd {
        match self {
            End::Look(why) | End::LookLater(why) => RoleEnd::Failure(why.to_string()),
            End::Resync(why) => RoleEnd::Failure(format!("a snapshot is needed: {why}")),
            End::NoContact(why) => RoleEnd::NoContact(why.to_string()),
            End::StepDown(why) if has_timed_out => RoleEnd::NoContact(why.to_string()),
            End::StepDown(why) => RoleEnd::Failure(why.to_string()),
            End::Outdated(epoch) => {
                RoleEnd::Failure(format!("epoch {epoch} was accepted elsewhere"))
            }
            End::Designated(next) | End::HandedOver(next) => RoleEnd::Successor(*next),
        }
    }

    pub(super) fn look<T>(cause: Cause) -> Result<T, End> {
        Err(End::Look(cause))
    }

    pub(super) fn no_contact<T>(cause: Cause) -> Result<T, End> {
        Err(End::NoContact(cause))
    }
}

pub(super) fn packet_out_of_place<T>(packet: &QuorumPacket, doing: &'static str) -> Result<T, End> {
    let kind = packet.kind;
    End::look(Cause::UnexpectedPacket { kind, doing })
}

pub(super) fn bare_packet(kind: PacketKind, zxid: Zxid) -> QuorumPacket {
    QuorumPacket::new(kind, zxid)
}

pub(super) fn with_txn(kind: PacketKind, txn: &Txn) -> QuorumPacket {
    QuorumPacket::with_data(kind, txn.zxid, txn.bytes.clone())
}

/// The configuration that a transaction proposes. `None` if it is not a reconfiguration.
pub(super) fn reconfig_of(txn: &Txn) -> Option<Membership> {
    // The offset of the type in the header. Checking it first avoids decoding most transactions.
    const TYPE_AT: std::ops::Range<usize> = 28..32;
    if txn.bytes.get(TYPE_AT)? != OpCode::RECONFIG.0.to_be_bytes() {
        return None;
    }

    let mut bytes = &txn.bytes[..];
    let _: TxnHeader = jute::read(&mut bytes).ok()?;
    let record: SetDataTxn<'_> = jute::read(&mut bytes).ok()?;
    membership(record.data.or_empty())
}

pub(super) fn membership(text: &[u8]) -> Option<Membership> {
    std::str::from_utf8(text).ok()?.parse().ok()
}

/// Handles a packet from the leader that carries no transaction, on a serving learner. Pings and
/// session packets go to the driver. A SYNC goes there once the commits that precede the SYNC are
/// applied. Unknown kinds are ignored.
pub(super) fn handle_control_packet(
    link: LinkId,
    packet: QuorumPacket,
    ctx: &mut RoleCtx<'_>,
) -> Result<(), End> {
    match packet.kind {
        PacketKind::PING => ctx.out.push(Output::AnswerPing(link, packet.zxid)),
        PacketKind::REVALIDATE | PacketKind::SESSIONS => {
            ctx.out.push(Output::Forwarded(link, packet))
        }
        PacketKind::SYNC => {
            // The zxid is 0, except for a follower that takes early commits.
            let after = ctx.disk.committed().max(packet.zxid);
            ctx.disk
                .emit_after(after, Output::Forwarded(link, packet), ctx.out);
        }
        PacketKind::NEWLEADER | PacketKind::UPTODATE => {
            return packet_out_of_place(&packet, "serving");
        }
        _ => {}
    }
    Ok(())
}

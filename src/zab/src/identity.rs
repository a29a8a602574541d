//! Keeps out members with the data of another ensemble, or of another branch of this ensemble's
//! history.
//!
//! An ensemble's **identity** is a random number that each member stores with the data. Zxids and
//! epochs only compare histories of one ensemble. A volume from elsewhere may have higher ones, and
//! would then replace everybody's tree. Java has no counterpart.
//!
//! ```text
//!        a leader chooses one,              a quorum of Ferrokeeper
//!        learners store it at NEWLEADER     voters has stored it
//! none ---------------------------> tentative ------------------------> confirmed
//!                                       ^                                   |
//!                                       +---- the leader is a Java server --+
//! ```
//! Two members are **foreign** to each other if both identities are confirmed and differ, or if
//! their [timelines](crate::timeline) show a fork. So Java servers and new, imported or upgraded
//! members are never foreign.
//!
//! One history never has two confirmed identities: every voter stores the identity before it enters
//! the epoch, and a later leader has entered that epoch or a later one. A Java leader breaks this
//! chain, because the others may all be replaced while it leads. That is why the learners of a Java
//! leader make their identity tentative again.
//!
//! Foreign members ignore each other's votes, epochs and configurations. A server that logs a
//! transaction while standalone counts as recovered, and gets a new identity.
//!
//! This module has the rules. `peer::foreign` applies them at the election port, and the roles at
//! the quorum port.
//!
//! Example: `transcripts/foreign-volume.md`.

use base::ids::{LinkId, ServerId, Zxid};
use proto::additions::identity::{EnsembleId, Identity, MemberRecord, StandaloneRun};
use proto::additions::trailer::{GreetingTrailer, LeaderInfoTrailer, MemberSummary};
use proto::quorum::{PROTOCOL_VERSION, PacketKind, QuorumPacket};

use crate::Output;
use crate::errors::{CloseReason, ForeignServer};
use crate::recovery::recovered;
use crate::role::RoleCtx;
use crate::timeline::{Fork, Lineage};

/// Why another member's data is foreign.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Foreign {
    /// The data belongs to this other ensemble.
    Ensemble(EnsembleId),
    /// The data is on another branch of the history.
    Branch(Fork),
}

impl Foreign {
    /// The error for a link to `server`, which is foreign for this reason.
    pub(super) fn of(self, server: ServerId) -> ForeignServer {
        ForeignServer { server, why: self }
    }
}

/// Why a member takes no part in the ensemble around it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Exclusion {
    /// These voters are foreign, and the rest cannot form a quorum.
    Outnumbered(Vec<ServerId>),
    /// These voters are on another branch, and the rest cannot form a quorum. The fork is with the
    /// first of them.
    Forked(Vec<ServerId>, Fork),
    /// This server is heard from, and its ensemble continues the history of the member's ensemble.
    Superseded(ServerId),
}

/// Why the senders of two trailers are foreign to each other, if they are. A Java server sends no
/// trailer.
pub fn foreign(own: &MemberSummary, other: Option<&MemberSummary>) -> Option<Foreign> {
    let other = other?;
    match foreign_identity(&own.record, other) {
        Some(identity) => Some(Foreign::Ensemble(identity.id)),
        None => Lineage::of(own)
            .fork(Lineage::of(other))
            .map(Foreign::Branch),
    }
}

/// The identity in a trailer, if that identity is foreign to the owner of the record.
fn foreign_identity(own: &MemberRecord, other: &MemberSummary) -> Option<Identity> {
    let other = other.record.identity?;
    (own.confirmed_identity().is_some() && contradicts(own, other)).then_some(other)
}

/// Whether `other` is confirmed, and is not the identity in the record.
fn contradicts(own: &MemberRecord, other: Identity) -> bool {
    other.is_confirmed && own.identity.is_some_and(|own| own.id != other.id)
}

/// Whether the other member's ensemble continues this member's history, whose log ends at `last`. A
/// recovery always does, because its epoch is above all earlier ones. A standalone run does unless
/// the ensemble has gone further.
pub fn is_successor(own: &MemberRecord, last: Zxid, other: &MemberSummary) -> bool {
    let predecessor = foreign_identity(own, other).and_then(|identity| identity.predecessor);
    own.identity.is_some_and(|own| predecessor == Some(own.id))
        && other.history.is_none_or(|history| history > last)
}

/// Chooses and stores the identity of a new leader's epoch.
///
/// `brought` are the identities of the voters that have promised. A confirmed identity wins over a
/// tentative one, and then the leader's own wins. If nobody has one, the leader takes `continued`,
/// the ensemble that its restored files came from, or else draws a new identity.
pub(super) fn choose(
    brought: impl Iterator<Item = Identity>,
    continued: Option<EnsembleId>,
    ctx: &mut RoleCtx<'_>,
) {
    let own = ctx.disk.record().identity;
    let is_own = |identity: &Identity| own.is_some_and(|own| own.id == identity.id);
    let best = brought
        .chain(own)
        .max_by_key(|identity| (identity.is_confirmed, is_own(identity)));
    let chosen = best.unwrap_or(Identity {
        id: continued.unwrap_or(ctx.config.fresh_identity),
        is_confirmed: false,
        predecessor: None,
    });

    ctx.disk
        .update_record(|record| record.identity = Some(chosen), ctx.out);
}

/// Confirms a serving leader's identity, once the voters for which `has_stored` holds form a
/// quorum.
pub(super) fn confirm(has_stored: impl Fn(ServerId) -> bool, ctx: &mut RoleCtx<'_>) {
    let Some(own) = ctx.disk.record().identity else {
        return;
    };

    if !own.is_confirmed && ctx.configs.met(has_stored) {
        tracing::info!("the identity of this ensemble is {}", own.id);
        let identity = Identity {
            is_confirmed: true,
            ..own
        };
        ctx.disk
            .update_record(|record| record.identity = Some(identity), ctx.out);
    }
}

/// Takes over the leader's identity and the voters' positions, on a learner that has the leader's
/// history. Called at NEWLEADER, before the current epoch is written, and with each later trailer.
///
/// `None` stands for a Java leader. The learner then drops the positions, and keeps its own
/// identity as a tentative one.
pub(super) fn learn(leader: Option<&MemberSummary>, ctx: &mut RoleCtx<'_>) {
    let tentative = |own| Identity {
        is_confirmed: false,
        ..own
    };

    let reached = leader.map(|trailer| trailer.record.reached.clone());
    ctx.disk.set_reached(reached.unwrap_or_default());

    let of_leader = leader.and_then(|trailer| trailer.record.identity);
    ctx.disk.update_record(
        |record| record.identity = of_leader.or(record.identity.map(tentative)),
        ctx.out,
    );
}

/// Fails if the FOLLOWERINFO or OBSERVERINFO is from a foreign learner, and then tells the driver
/// and the learner why. The caller closes the link.
pub(super) fn check_greeting(
    link: LinkId,
    server: ServerId,
    greeting: &QuorumPacket,
    ctx: &mut RoleCtx<'_>,
) -> Result<(), CloseReason> {
    let learner = greeting
        .trailer::<GreetingTrailer>()
        .map(|trailer| trailer.sender);
    let Some(other) = foreign(&ctx.disk.summary(), learner.as_ref()) else {
        return Ok(());
    };

    ctx.out.push(Output::Foreign(server, other));
    // The trailer tells the learner why. The packet offers no epoch.
    let response = QuorumPacket::with_number(PacketKind::LEADERINFO, Zxid::ZERO, PROTOCOL_VERSION);
    let trailer = LeaderInfoTrailer {
        sender: ctx.disk.summary(),
        ..LeaderInfoTrailer::default()
    };
    ctx.send(link, response.with_trailer(&trailer));
    Err(other.of(server).into())
}

/// Fails if a leader must not replace this learner's history, although the greeting was accepted.
/// The leader may have entered its epoch since, may have chosen or confirmed its identity, or may
/// be about to confirm it. Only a leader that serves with a tentative identity, as among Java
/// servers, takes a learner with any identity.
pub(super) fn check_sync(
    server: ServerId,
    learner: Option<&MemberSummary>,
    is_serving: bool,
    own: &MemberSummary,
) -> Result<(), CloseReason> {
    if let Some(other) = foreign(own, learner) {
        return Err(other.of(server).into());
    }

    match learner.and_then(|trailer| trailer.record.identity) {
        Some(other) if !is_serving && contradicts(&own.record, other) => {
            Err(Foreign::Ensemble(other.id).of(server).into())
        }
        _ => Ok(()),
    }
}

/// The record for a server that starts standalone, with a log that ends at `last`. The identity is
/// drawn now, so that copies of the data directory can form an ensemble together.
pub fn start_standalone(record: &MemberRecord, fresh: EnsembleId, last: Zxid) -> MemberRecord {
    let run = StandaloneRun {
        id: fresh,
        began_at: last,
    };
    MemberRecord {
        standalone: record.standalone.or(Some(run)),
        ..record.clone()
    }
}

/// The record for a server that starts as a member. If the server has logged anything standalone,
/// its history is a new one, because the former ensemble may use the same zxids for other
/// transactions. That counts as a recovery.
pub fn start_as_member(record: &MemberRecord, last: Zxid) -> MemberRecord {
    match record.standalone {
        Some(run) if run.began_at != last => {
            recovered(&MemberRecord::default(), run.id, record.ensemble())
        }
        _ => MemberRecord {
            standalone: None,
            ..record.clone()
        },
    }
}

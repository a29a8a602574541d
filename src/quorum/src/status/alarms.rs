//! The alarms about foreign data and lost writes. `zab` decides who is foreign, and who votes.

use std::time::Duration;

use base::hooks::reached;
use base::ids::{ServerId, Zxid};
use proto::additions::identity::EnsembleId;
use proto::membership::Membership;
use telemetry::alarms::{Alarm, AlarmKind};
use zab::Peer;
use zab::identity::{Exclusion, Foreign};
use zab::timeline::Fork;

use super::Monitor;
use crate::recovery::join_command;

/// How long the alarm about a foreign member lasts unless it is raised again. By default a LOOKING
/// server repeats its notification at least once a minute.
const FOREIGN_MEMBER_LIFETIME: Duration = Duration::from_mins(3);

const DATA_MAY_BE_LOST: &str = "too few voters had kept their data to form a quorum, so all voters went on with the \
    best history that was left. The latest acknowledged writes may be missing: check the applications' data. If a \
    member has a directory `ferrokeeper/quarantine`, the writes may be there";

/// How long the alarm about lost writes lasts: long enough for somebody to notice after a night.
const DATA_MAY_BE_LOST_SHOWN: Duration = Duration::from_hours(24);

impl Monitor {
    /// Clears the alarm about the sender of a notification, unless the sender is still foreign.
    pub(crate) fn on_notification(&self, peer: &Peer, from: ServerId) {
        if peer.why_foreign(from).is_none() {
            let alarms = &self.context.alarms;
            alarms.clear_about(AlarmKind::ForeignMember, from);
        }
    }

    /// Raises the alarm that `server` has foreign data. The text takes no side: either server may
    /// be the one with the wrong data.
    pub(crate) fn report_foreign(&self, peer: &Peer, server: ServerId, why: Foreign) {
        let (Some(own), None) = (peer.record().origin(), peer.exclusion()) else {
            return;
        };

        let text = match why {
            Foreign::Ensemble(other) => format!(
                "server {server} has the data of ensemble {other}, and this server that of ensemble {own}, so the two \
                 ignore each other. Check the address and the data directory of server {server}, and see its alarms"
            ),
            Foreign::Branch(fork) => format!(
                "server {server} is on another branch of the history, as after a restore of only some members, so the \
                 two ignore each other. {}. To choose one, see `ferrokeeper help two-histories`",
                parting(fork)
            ),
        };

        let alarm = Alarm::new(AlarmKind::ForeignMember, text).about(server);
        let alarms = &self.context.alarms;
        alarms.raise(alarm.lasting(FOREIGN_MEMBER_LIFETIME));
    }

    /// Raises or clears the alarm about this server's own data. Returns whether that data is
    /// foreign.
    pub(crate) fn report_exclusion(&self, peer: &Peer) -> bool {
        let alarms = &self.context.alarms;
        let (Some(own), Some(exclusion)) = (peer.record().origin(), peer.exclusion()) else {
            alarms.clear(AlarmKind::ForeignData);
            return false;
        };

        alarms.clear(AlarmKind::ForeignMember);
        let text = advice(own, &exclusion, peer.committed_config());
        alarms.raise(Alarm::new(AlarmKind::ForeignData, text));
        true
    }

    /// Raises an alarm if committed writes may have been lost. Called when this member starts to
    /// serve.
    pub(crate) fn report_lost_writes(&self, peer: &Peer) {
        if peer.may_have_lost_writes() {
            reached("all voters present");
            let alarm = Alarm::new(AlarmKind::DataMayBeLost, DATA_MAY_BE_LOST);
            self.context
                .alarms
                .raise(alarm.lasting(DATA_MAY_BE_LOST_SHOWN));
        }
    }
}

/// Says where two histories part, with zxids that `ferrokeeper history` shows.
fn parting(fork: Fork) -> String {
    match fork.last_shared {
        Some(epoch) => format!(
            "The histories part in epoch {epoch}, the last that they share: compare them from zxid {} on",
            Zxid::new(epoch, 1)
        ),
        None => "The histories share none of their recent epochs".to_owned(),
    }
}

/// Returns the text of the alarm `foreign_data`: why this server stays out, and what the operator
/// can do.
fn advice(own: EnsembleId, exclusion: &Exclusion, members: &Membership) -> String {
    let join = |id: Option<&ServerId>| join_command(id.and_then(|id| members.servers.get(id)));
    match exclusion {
        Exclusion::Outnumbered(servers) => format!(
            "this server has the data of ensemble {own}, and these voters have other data: {}. This server stays out \
             and keeps its data. Check the addresses and the data directories. If the other voters have the right \
             data, stop this server, run {}, and start the server again. If this server has the right data, stop the \
             others, and follow `ferrokeeper help lost-quorum` from here",
            ServerId::list(servers.iter().copied()),
            join(servers.first())
        ),
        Exclusion::Forked(servers, fork) => format!(
            "these voters are on another branch of the history than this server, as after a restore of only some \
             members: {}. {}. This server stays out and keeps its data. To keep their data, stop this server, run {}, \
             and start it. To keep this server's data, follow `ferrokeeper help two-histories`",
            ServerId::list(servers.iter().copied()),
            parting(*fork),
            join(servers.first())
        ),
        Exclusion::Superseded(server) => format!(
            "this server has the data of ensemble {own}, which server {server} has continued after a recovery or a \
             standalone run. This server keeps its data, and does not vote while it hears from server {server}. If \
             server {server} has the right data, stop this server, run {}, and start this server again. If server \
             {server} is a clone, was started by mistake, or belongs to a recovery that you give up, stop server \
             {server} instead: see `ferrokeeper help lost-quorum give-up-a-recovery`",
            join(Some(server))
        ),
    }
}

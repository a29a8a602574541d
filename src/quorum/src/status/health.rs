//! What an operator must know about this member's place in the ensemble: why the member is not
//! serving, and whether the ensemble could lose another voter. Only observes.
//!
//! The texts avoid the names of roles, because scripts search the output of `zkServer.sh status`
//! for those.

use std::collections::BTreeMap;
use std::time::Duration;

use base::ids::ServerId;
use proto::additions::identity::ClientAddresses;
use telemetry::alarms::AlarmKind;
use zab::quorum::Quorum;
use zab::{Peer, Status, SyncKind};

use crate::QuorumPeer;
use crate::recovery::{HistoryReport, join_command, written_at};
use crate::sync::streams::epoch_ends;

/// Why a member is not serving.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NotServing {
    /// The alarm to raise if the outage lasts. `None` if another alarm already names the cause.
    pub alarm: Option<AlarmKind>,
    pub text: String,
}

const NO_QUORUM: &str = "the server is running but has no quorum: start more members. If they are already running, the \
                         server's log lists the unreachable ones. If a majority is lost for good, see `ferrokeeper \
                         help recovery`";
const NO_VOTE: &str = "the server has no quorum, and no vote after the loss of its data: bring back the members that \
                       still have data, or see `ferrokeeper help recovery`";
const STALLED: &str =
    "the server stays out until the disk of dataLogDir has caught up: check that disk";
const FOREIGN: &str = "the server stays out, because its data belongs to another ensemble, or to another branch \
                       of the history";
const NOT_A_MEMBER: &str = "this server was removed from the ensemble, or has yet to be added. It has no vote, but \
                            still serves clients: stop it, or run `ferrokeeper ensemble add`";

impl QuorumPeer {
    /// Why the member is not serving. `None` while the member serves as part of a quorum.
    pub fn outage(&self) -> Option<NotServing> {
        if self.core.lock().peer.serving().is_some() {
            return None;
        }

        let is_raised = |kind| self.context.alarms.is_raised(kind);
        let voter_with_data = self.core.lock().peer.voter_with_data();
        let (alarm, text) = if is_raised(AlarmKind::ForeignData) {
            (None, FOREIGN.to_owned())
        } else if self.core.lock().peer.is_disk_stalled() {
            (Some(AlarmKind::NoQuorum), STALLED.to_owned())
        } else if let Some(progress) = self.sync_progress() {
            let text = format!("the server is synchronising {progress}. Wait for that to finish");
            (Some(AlarmKind::Synchronising), text)
        } else if is_raised(AlarmKind::LostData) {
            (Some(AlarmKind::NoQuorum), NO_VOTE.to_owned())
        } else if let Some(advice) = advice_after_recovery(&self.core.lock().peer) {
            (Some(AlarmKind::NoQuorum), advice)
        } else if let Some(voter) = voter_with_data {
            (Some(AlarmKind::NoQuorum), advice_for_newcomer(voter))
        } else {
            (Some(AlarmKind::NoQuorum), NO_QUORUM.to_owned())
        };
        Some(NotServing { alarm, text })
    }

    /// Describes the synchronisation that is under way, as words that follow "the server is
    /// synchronising". `None` if there is none.
    fn sync_progress(&self) -> Option<String> {
        let core = self.core.lock();
        let peer = &core.peer;

        match peer.status() {
            Status::Looking => None,
            Status::Leading => {
                let learners = peer.learners().into_iter();
                let behind = learners.filter(|learner| !learner.is_synced);
                let behind: Vec<_> = behind.filter_map(|learner| learner.server).collect();
                let is_sending = peer.syncs_under_way(SyncKind::Snapshot)
                    + peer.syncs_under_way(SyncKind::Log)
                    > 0;
                is_sending.then(|| format!("with {}, as the source", names(&behind)))
            }
            // The leader has not accepted a connection.
            _ if self.links.all().is_empty() => None,
            Status::Following(leader) | Status::Observing(leader) => {
                let source = self.links.master().unwrap_or(leader);
                let progress = if peer.has_tree() {
                    format!("the log has reached zxid {}", peer.log().last())
                } else {
                    let kib = self.sync.received_bytes() >> 10;
                    format!("{kib} KiB of a snapshot have arrived")
                };
                Some(format!("with server {source}: {progress}"))
            }
        }
    }

    /// On a leader: a warning if voters are missing, and the loss of one more could end the quorum.
    pub fn lack_of_spare_voter(&self) -> Option<String> {
        let core = self.core.lock();
        if core.peer.status() != Status::Leading || core.peer.serving().is_none() {
            return None;
        }

        let mut present = core.peer.synced_followers();
        present.push(self.settings.id);
        let missing = missing_without_spare(&Quorum::new(core.peer.committed_config()), &present)?;
        Some(format!(
            "the leader lacks {}, and the loss of one more voter can stop the ensemble: bring the missing \
             voters back before any other maintenance",
            names(&missing)
        ))
    }

    /// A warning if the configuration does not list this server.
    pub fn lack_of_membership(&self) -> Option<String> {
        let position = self.position();
        let is_listed = position.membership.servers.contains_key(&self.settings.id);
        (position.is_reconfig_enabled && !is_listed).then(|| NOT_A_MEMBER.to_owned())
    }

    /// Describes this member's history for `ferrokeeper ensemble recover`.
    pub fn history_report(&self) -> HistoryReport {
        let unused_at = self.records.unused_at();
        let written_at = written_at(&self.records.log, || self.context.tree.read());

        let peer = &self.core.lock().peer;
        let voters = peer.committed_config().voters();
        let mut record = peer.record().clone();
        // A member that is to join compares its history with the log that was recovered.
        if record.is_recovering {
            record.timeline = self.records.timeline_at_start.clone();
        }

        HistoryReport {
            is_serving: peer.serving().is_some(),
            is_unused: unused_at >= Some(peer.log().last()),
            is_damaged: self.records.files.damage().is_some(),
            accepted_epoch: peer.accepted_epoch(),
            current_epoch: peer.current_epoch(),
            last: peer.log().last(),
            epoch_ends: epoch_ends(peer.log()).0,
            written_at,
            voters: voters.map(|voter| voter.id).collect(),
            record,
        }
    }

    /// The addresses that the members were started with, as far as known. A `server.N` line with a
    /// port takes precedence, because a reconfiguration may have moved the port.
    pub fn client_addresses(&self) -> BTreeMap<ServerId, ClientAddresses> {
        let mut all = self.election.client_addresses(self.settings.id);
        let core = self.core.lock();
        all.retain(|id, _| core.peer.committed_config().servers.contains_key(id));
        all
    }

    /// Notes which election connections have begun or ended. Call about once a second.
    pub fn poll_connections(&self) {
        let members = self.members().into_iter().map(|member| member.id);
        let connected = members
            .filter(|id| self.election.net.is_connected(*id))
            .collect();
        let recorder = &mut self.core.lock().monitor.recorder;
        recorder.update_connections(connected);
    }

    /// How long ago this server lost contact with each absent member.
    pub fn absences(&self) -> Vec<(ServerId, Duration)> {
        let core = self.core.lock();
        let absent = core.monitor.recorder.absent.iter();
        absent.map(|(id, since)| (*id, since.elapsed())).collect()
    }
}

/// Returns the advice for a recovered member that still waits for the other voters to join. `None`
/// on any other member.
fn advice_after_recovery(peer: &Peer) -> Option<String> {
    peer.record().is_recovering.then(|| {
        format!(
            "the ensemble continues from this server's data, and waits for a quorum of the voters {}. On each other \
             member run {}, and start it. See `ferrokeeper help lost-quorum`",
            ServerId::list(peer.committed_config().voter_ids()),
            join_command(peer.own_line())
        )
    })
}

fn advice_for_newcomer(voter: ServerId) -> String {
    format!(
        "the server is empty and has no quorum. It forms no new ensemble while server {voter}, which has data, responds. \
         To join that server, this one must list and reach the same members: stop the new members, and see \
         `ferrokeeper help change-members add-a-member`. To start an empty ensemble instead, create the file `initialize` \
         in the dataLogDir of each new member, and restart them"
    )
}

/// Returns the missing voters, if the loss of one more present voter could end the quorum. Returns
/// `None` if no voter is missing: a complete ensemble of one or two voters has no spare voter by
/// design, which is no reason for an alarm.
fn missing_without_spare(quorum: &Quorum, present: &[ServerId]) -> Option<Vec<ServerId>> {
    let is_spare = |lost: &ServerId| quorum.met(|id| id != *lost && present.contains(&id));
    let voters = quorum.voters().iter().copied();
    let missing: Vec<_> = voters.filter(|id| !present.contains(id)).collect();
    (!missing.is_empty() && !present.iter().all(is_spare)).then_some(missing)
}

fn names(servers: &[ServerId]) -> String {
    let names = servers.iter().map(|id| format!("server {id}"));
    names.collect::<Vec<_>>().join(" and ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spare_voter_is_lacking_only_if_a_voter_is_missing() {
        let missing = |voters: i64, present: i64| {
            let lines = (1..=voters).map(|id| format!("server.{id}=host{id}:1:2\n"));
            let membership = lines.collect::<String>().parse().expect("valid lines");
            let present: Vec<_> = (1..=present).map(ServerId).collect();
            missing_without_spare(&Quorum::new(&membership), &present).map(|ids| names(&ids))
        };
        for (voters, present) in [(1, 1), (2, 2), (3, 3), (5, 4)] {
            assert_eq!(missing(voters, present), None, "{present} of {voters}");
        }
        assert_eq!(missing(3, 2).as_deref(), Some("server 3"));
        assert_eq!(missing(5, 3).as_deref(), Some("server 4 and server 5"));
    }
}

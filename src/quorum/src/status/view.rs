//! A member's state as plain data, from which `admin` makes all reports.

use std::net::SocketAddr;
use std::time::Duration;

use base::ids::{Epoch, ServerId};
use proto::additions::identity::EnsembleId;
use proto::membership::Membership;
use telemetry::metrics::{MetricSink, Value};
use zab::LearnerStatus;

base::named_enum! {
    /// A server's role as operators know it.
    pub enum ReportedRole {
        Standalone = "standalone",
        Leader = "leader",
        Follower = "follower",
        Observer = "observer",
        ReadOnly = "read-only",
    }
}

/// A member's role, or its progress towards one, as the dashboard shows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    Serving(ReportedRole),
    /// Has a leader, and is not yet synchronised.
    Joining,
    Looking,
}

impl Mode {
    pub fn name(self) -> &'static str {
        match self {
            Mode::Serving(role) => role.name(),
            Mode::Joining => "joining",
            Mode::Looking => "looking",
        }
    }

    pub fn role(self) -> Option<ReportedRole> {
        match self {
            Mode::Serving(role) => Some(role),
            Mode::Joining | Mode::Looking => None,
        }
    }
}

/// A member's place in the ensemble, at one instant.
pub struct Position {
    /// `None` while looking. A member has its role before it serves.
    pub role: Option<ReportedRole>,
    /// Whether the member serves clients. Also false while the member withholds a tree that is
    /// wrong.
    pub is_serving: bool,
    pub leader: Option<ServerId>,
    /// `None` until the member serves.
    pub epoch: Option<Epoch>,
    /// The time since the last contact with a quorum. `None` without leases, as beside Java
    /// members.
    pub contact_age: Option<Duration>,
    /// How many znodes have arrived, while the member receives a snapshot.
    pub snapshot_nodes: Option<usize>,
    /// The identity, if confirmed.
    pub ensemble: Option<EnsembleId>,
    pub membership: Membership,
    pub is_reconfig_enabled: bool,
    pub(super) learners: Vec<LearnerStatus>,
    /// The ids and addresses of the synchronised observers that learn from this member.
    pub observers: Vec<(Option<ServerId>, Option<SocketAddr>)>,
    pub(super) leading_for: Duration,
    /// Learners' sync requests that have no response yet.
    pub(super) pending_syncs: usize,
    /// For an observer: the follower that serves it. `None` if the leader does.
    pub(super) master: Option<ServerId>,
}

impl Position {
    /// The role and the phase of ZAB as text, for example `leading - broadcast`.
    pub fn peer_state(&self) -> String {
        let state = match self.role {
            Some(ReportedRole::Leader) => "leading",
            Some(ReportedRole::Follower) => "following",
            Some(ReportedRole::Observer) => "observing",
            _ => return "looking".to_owned(),
        };
        if self.is_serving {
            format!("{state} - broadcast")
        } else {
            format!("{state} - synchronization")
        }
    }

    /// The ensemble gauges for the current role.
    pub fn gauges(&self, sink: &mut MetricSink<'_>) {
        let mut int = |name: &str, value: usize| sink(name, Value::Int(value as i64));
        int("quorum_size", self.membership.voters().count());

        let synced = self.learners.iter().filter(|learner| learner.is_synced);
        match (self.role, self.master.or(self.leader)) {
            (Some(ReportedRole::Leader), _) => {
                let followers = Vec::from_iter(synced.filter(|learner| !learner.is_observer));
                let votes = |id| self.membership.is_voter(id);
                let non_voting = followers.iter().filter(|f| !f.server.is_some_and(votes));

                int("learners", self.learners.len());
                int("synced_followers", followers.len());
                int("synced_non_voting_followers", non_voting.count());
                int("synced_observers", self.observers.len());
                // The name before 3.6. Some tools still read it.
                int("followers", followers.len());
                int("pending_syncs", self.pending_syncs);
                int("leader_uptime", self.leading_for.as_millis() as usize);
            }
            (Some(ReportedRole::Follower), _) => int("synced_observers", synced.count()),
            (Some(ReportedRole::Observer), Some(master)) => {
                int("observer_master_id", master.0 as usize)
            }
            _ => {}
        }
    }
}

//! What a member tells about itself: status, metrics, events and alarms. Only observes.

mod acks;
mod alarms;
mod events;
pub mod health;
mod metrics;
mod monitor;
pub(crate) mod tree_check;
pub mod view;

use std::time::Duration;

pub(crate) use acks::Acks;
use base::ids::ServerId;
pub(crate) use metrics::{LeaderPacketMetrics, LearnerQueueMetrics};
pub(crate) use monitor::Monitor;
use net::election::ElectionNet;
use proto::membership::{ListenAddress, ServerLine};
use zab::Status;

use crate::QuorumPeer;
use crate::view::{Mode, Position, ReportedRole};

/// This server's view of a member.
pub struct MemberView {
    pub id: ServerId,
    pub is_self: bool,
    pub is_voter: bool,
    pub host: String,
    /// The member's client address, as far as this server can tell.
    pub client: Option<(String, u16)>,
    /// The leader is always identified. Other members' modes are known only if they are this
    /// server's learners.
    pub mode: Option<Mode>,
}

impl QuorumPeer {
    /// Returns this member's role, leader, configuration and learners, read under one hold of the
    /// core lock.
    pub fn position(&self) -> Position {
        let core = self.core.lock();
        let peer = &core.peer;
        let learners = core.peer.learners();

        let role = match peer.status() {
            Status::Looking => None,
            Status::Leading => Some(ReportedRole::Leader),
            Status::Following(_) => Some(ReportedRole::Follower),
            Status::Observing(_) => Some(ReportedRole::Observer),
        };
        let is_receiving = role.is_some() && !peer.has_tree();
        let observers = learners.iter().filter(|l| l.is_observer && l.is_synced);
        let observers = observers.map(|l| (l.server, self.links.get(l.link).map(|at| at.remote)));

        Position {
            role,
            is_serving: peer.serving().is_some() && !peer.withholds_tree(),
            leader: peer.leader(),
            epoch: peer.serving(),
            contact_age: core.sessions.contact().map(|at| self.clock.now() - at),
            snapshot_nodes: is_receiving.then(|| self.sync.received_nodes()),
            ensemble: peer.record().confirmed_identity(),
            membership: peer.committed_config().clone(),
            is_reconfig_enabled: self.records.is_reconfig_enabled(),
            observers: observers.collect(),
            learners,
            leading_for: match core.role {
                crate::role::DriverRole::Leading { since, .. } => since.elapsed(),
                _ => Duration::ZERO,
            },
            pending_syncs: peer.pending_sync_count(),
            master: self.links.master(),
        }
    }

    /// The current plaintext and TLS client addresses. `None` before [`QuorumPeer::begin`].
    pub fn listen_addresses(&self) -> Option<[Option<ListenAddress>; 2]> {
        Some(self.listeners.get()?.addresses())
    }

    /// The ensemble's members, from local knowledge only.
    pub fn members(&self) -> Vec<MemberView> {
        let position = self.position();
        let own_port = self
            .listen_addresses()
            .and_then(|[plain, _]| Some(plain?.port));
        let learners = &position.learners;
        let servers = &position.membership.servers;
        let host = |server: &ServerLine| server.addresses.first().map(|at| at.host.clone());
        let own_host = servers.get(&self.settings.id).and_then(host);

        let view = |server: &ServerLine| {
            let learner = learners.iter().find(|l| l.server == Some(server.id));
            let host = host(server);
            // For a wildcard client address, use the member's host. If the configuration has no
            // client port, assume this server's own: members on other machines nearly always use
            // the same port.
            let client = match &server.client {
                Some(at) if at.is_wildcard() => host.clone().map(|host| (host, at.port)),
                Some(at) => at.host.clone().map(|host| (host, at.port)),
                None if host == own_host => None,
                None => host.clone().zip(own_port),
            };

            MemberView {
                id: server.id,
                is_self: server.id == self.settings.id,
                is_voter: position.membership.is_voter(server.id),
                host: host.unwrap_or_default(),
                client,
                mode: match learner {
                    _ if Some(server.id) == position.leader => {
                        Some(Mode::Serving(ReportedRole::Leader))
                    }
                    Some(learner) if !learner.is_synced => Some(Mode::Joining),
                    Some(learner) if learner.is_observer => {
                        Some(Mode::Serving(ReportedRole::Observer))
                    }
                    Some(_) => Some(Mode::Serving(ReportedRole::Follower)),
                    None => None,
                },
            }
        };

        servers.values().map(view).collect()
    }

    /// The members whose latest notification has said that their ports may be probed.
    pub fn probe_offers(&self) -> Vec<ServerId> {
        self.election.probe_offers()
    }

    /// The election port, through which other members can be queried.
    pub fn election_net(&self) -> &ElectionNet {
        &self.election.net
    }
}

//! What a member tells about itself: status, metrics, events and alarms. Only observes.

mod acks;
mod alarms;
mod events;
pub mod health;
mod metrics;
mod monitor;
pub(crate) mod tree_check;
pub mod view;

use std::sync::Arc;
use std::time::{Duration, Instant};

pub(crate) use acks::Acks;
use base::ids::{ServerId, Zxid};
use base::metrics::{Sink, Value};
pub(crate) use metrics::{Heard, LearnerQueueMetrics};
pub(crate) use monitor::Monitor;
use net::election::About;
use proto::membership::{HostText, PeerAddress, Role, ServerLine};
use zab::quorum::is_quorum;
use zab::{LearnerStatus, Status};

use crate::QuorumPeer;
use crate::view::{EnsembleView, ServerState};
use crate::view::{LeaderView, LearnerView, VoterView, ZabView};

/// A point-in-time view of the member's state.
pub struct EnsembleStatus {
    pub status: Status,
    pub is_serving: bool,
    pub voters: usize,
    pub learners: Vec<LearnerStatus>,
    /// Synced followers that are not voters, or not members at all.
    pub non_voting_followers: usize,
    pub leading_since: Option<Instant>,
    /// Learners' sync requests that have no response yet.
    pub pending_syncs: usize,
    /// For an observer: the follower that serves it. `None` if the leader does.
    pub master: Option<ServerId>,
}

/// This server's view of a member.
pub struct MemberView {
    pub id: ServerId,
    pub is_self: bool,
    pub is_voter: bool,
    pub host: String,
    /// The member's client address, as far as this server can tell.
    pub client: Option<(String, u16)>,
    /// The leader is always identified. Other members' states are known only if they are this server's learners.
    pub state: Option<&'static str>,
}

impl QuorumPeer {
    pub fn ensemble_status(&self) -> EnsembleStatus {
        let core = self.core.lock();
        let learners = core.peer.learners();
        let votes = |id| core.peer.committed_config().is_voter(id);
        let followers = learners.iter().filter(|l| l.is_synced && !l.is_observer);
        let non_voting_followers = followers.filter(|l| !l.server.is_some_and(votes)).count();
        EnsembleStatus {
            status: core.peer.status(),
            is_serving: core.peer.serving().is_some() && !core.peer.withholds_tree(),
            voters: core.peer.committed_config().voters().count(),
            learners,
            non_voting_followers,
            leading_since: match core.role {
                crate::role::Role::Leading { since, .. } => Some(since),
                _ => None,
            },
            pending_syncs: core.peer.pending_sync_count(),
            master: self.links.master(),
        }
    }

    /// The current plaintext and TLS client ports. `None` before [`QuorumPeer::begin`].
    pub fn client_ports(&self) -> Option<[Option<u16>; 2]> {
        Some(self.listeners.get()?.numbers())
    }

    pub fn leader_view(&self) -> LeaderView {
        let core = self.core.lock();
        let own = self.settings.id;
        let leader = match core.peer.status() {
            Status::Looking => None,
            Status::Leading => Some(own),
            Status::Following(leader) | Status::Observing(leader) => Some(leader),
        };
        let servers = &core.peer.committed_config().servers;
        let line = leader.and_then(|id| servers.get(&id));
        let address = line.and_then(|line| line.addresses.first());
        LeaderView {
            is_self: leader == Some(own),
            id: leader.map_or(-1, |id| id.0),
            address: address.map_or_else(String::new, |address| address.host.clone()),
        }
    }

    pub fn zab_view(&self, last_zxid: Zxid) -> ZabView {
        let core = self.core.lock();
        let committed = core.peer.committed_config();
        let own = committed.servers.get(&self.settings.id);
        let address = own.and_then(|own| own.addresses.first());
        let at = |port: fn(&PeerAddress) -> u16| {
            address.map_or_else(Default::default, |a| (a.host.clone(), port(a)))
        };
        let client = own.and_then(|own| own.client.as_ref());
        let status = core.peer.status();
        ZabView {
            id: self.settings.id.0,
            is_leader: status == Status::Leading && core.peer.serving().is_some(),
            is_voter: committed.is_voter(self.settings.id),
            quorum_address: at(|a| a.quorum_port),
            election_address: at(|a| a.election_port),
            client_address: client.map(|at| {
                let host = at.host.clone().unwrap_or_else(|| "0.0.0.0".to_owned());
                (host, at.port)
            }),
            last_zxid: last_zxid.0,
            phase: match status {
                Status::Looking => "election",
                _ if core.peer.serving().is_some() => "broadcast",
                _ => "synchronization",
            },
        }
    }

    pub fn observer_views(&self) -> Vec<LearnerView> {
        let core = self.core.lock();
        let learners = core.peer.learners().into_iter();
        let observers = learners.filter(|learner| learner.is_observer && learner.is_synced);
        observers
            .map(|learner| LearnerView {
                address: self.links.get(learner.link).map(|link| link.remote),
                id: learner.server.map_or(-1, |id| id.0),
            })
            .collect()
    }

    pub fn voter_views(&self) -> Vec<VoterView> {
        let core = self.core.lock();
        let voters = core.peer.committed_config().voters();
        let view = |voter: &ServerLine| {
            let each = |port: fn(&PeerAddress) -> u16| {
                let addresses = voter.addresses.iter();
                addresses
                    .map(|a| format!("{}:{}", HostText(&a.host), port(a)))
                    .collect()
            };
            VoterView {
                id: voter.id.0,
                server_addresses: each(|a| a.quorum_port),
                election_addresses: each(|a| a.election_port),
                client_address: voter.client.as_ref().map_or_else(String::new, |at| {
                    let host = at.host.as_deref().unwrap_or("0.0.0.0");
                    format!("{}:{}", HostText(host), at.port)
                }),
            }
        };
        voters.map(view).collect()
    }

    /// The ensemble's members, from local knowledge only.
    pub fn members(&self) -> Vec<MemberView> {
        let leader = self.leader_view().id;
        let own_port = self.client_ports().and_then(|[plain, _]| plain);
        let core = self.core.lock();
        let learners = core.peer.learners();
        let servers = &core.peer.committed_config().servers;
        let host = |server: &ServerLine| server.addresses.first().map(|at| at.host.clone());
        let own_host = servers.get(&self.settings.id).and_then(host);
        let view = |server: &ServerLine| {
            let learner = learners.iter().find(|l| l.server == Some(server.id));
            let host = host(server);
            // For a wildcard client address, use the member's host. If the configuration has no client port, assume
            // this server's own: members on other machines nearly always use the same port.
            let client = match &server.client {
                Some(at) if at.is_wildcard() => host.clone().map(|host| (host, at.port)),
                Some(at) => at.host.clone().map(|host| (host, at.port)),
                None if host == own_host => None,
                None => host.clone().zip(own_port),
            };
            MemberView {
                id: server.id,
                is_self: server.id == self.settings.id,
                is_voter: server.role == Role::Participant,
                host: host.unwrap_or_default(),
                client,
                state: match learner {
                    _ if server.id.0 == leader => Some("leader"),
                    Some(learner) if !learner.is_synced => Some("joining"),
                    Some(learner) if learner.is_observer => Some("observer"),
                    Some(_) => Some("follower"),
                    None => None,
                },
            }
        };
        servers.values().map(view).collect()
    }

    /// Whether these members are a quorum.
    pub fn are_quorum(&self, serving: &[ServerId]) -> bool {
        let core = self.core.lock();
        is_quorum(core.peer.committed_config(), &|id| serving.contains(&id))
    }

    /// Queries another member's status. See [`ElectionNet::ask`](net::election::ElectionNet::ask).
    pub async fn ask(&self, other: ServerId) -> std::io::Result<String> {
        self.election.net.ask(other).await
    }

    pub fn is_connected(&self, other: ServerId) -> bool {
        self.election.net.is_connected(other)
    }

    /// Sets the callback that responds to other members' status queries.
    pub fn respond_with(&self, about: Arc<About>) {
        self.election.net.respond_with(about);
    }

    /// The ensemble as `conf` shows it.
    pub fn ensemble_view(&self, init_limit: u32, sync_limit: u32) -> EnsembleView {
        let core = self.core.lock();
        let committed = core.peer.committed_config();
        let own = committed.servers.get(&self.settings.id);
        let addresses = own.map_or(&[][..], |own| &own.addresses);
        EnsembleView {
            init_limit: init_limit as i32,
            sync_limit: sync_limit as i32,
            election_ports: addresses.iter().map(|a| a.election_port).collect(),
            quorum_ports: addresses.iter().map(|a| a.quorum_port).collect(),
            observer: own.is_some_and(|own| own.role == Role::Observer),
            membership: Some(committed.to_string()),
        }
    }
}

impl EnsembleStatus {
    /// `None` while not serving clients.
    pub fn server_state(&self) -> Option<ServerState> {
        match self.status {
            _ if !self.is_serving => None,
            Status::Looking => None,
            Status::Leading => Some(ServerState::Leader),
            Status::Following(_) => Some(ServerState::Follower),
            Status::Observing(_) => Some(ServerState::Observer),
        }
    }

    pub fn peer_state(&self) -> String {
        let state = match self.status {
            Status::Looking => return "looking".to_owned(),
            Status::Leading => "leading",
            Status::Following(_) => "following",
            Status::Observing(_) => "observing",
        };
        let phase = if self.is_serving {
            "broadcast"
        } else {
            "synchronization"
        };
        format!("{state} - {phase}")
    }

    /// The ensemble gauges for the current role.
    pub fn gauges(&self, sink: &mut Sink<'_>) {
        let mut int = |name: &str, value: usize| sink(name, Value::Int(value as i64));
        int("quorum_size", self.voters);
        match self.status {
            Status::Leading => {
                let synced = |learner: &&LearnerStatus| learner.is_synced;
                let count = |is_observer: bool| {
                    let all = self.learners.iter().filter(synced);
                    all.filter(|learner| learner.is_observer == is_observer)
                        .count()
                };
                int("learners", self.learners.len());
                int("synced_followers", count(false));
                int("synced_non_voting_followers", self.non_voting_followers);
                int("synced_observers", count(true));
                // The name before 3.6. Some tools still read it.
                int("followers", count(false));
                int("pending_syncs", self.pending_syncs);
                let uptime = self.leading_since.map_or(Duration::ZERO, |at| at.elapsed());
                int("leader_uptime", uptime.as_millis() as usize);
            }
            Status::Following(_) => {
                let synced = self.learners.iter().filter(|learner| learner.is_synced);
                int("synced_observers", synced.count());
            }
            Status::Observing(leader) => {
                let master = self.master.unwrap_or(leader);
                int("observer_master_id", master.0 as usize);
            }
            Status::Looking => {}
        }
    }
}

//! The simulated operator: reconfigures the ensemble concurrently with the workload and the faults.
//! Also starts servers that are no longer listed in their own configuration.

use std::collections::BTreeMap;

use base::ids::{ServerId, Zxid};
use datatree::ops;
use datatree::ops::members::Members;
use proto::client::ReconfigRequest;
use proto::membership::change::MembershipLimits;
use proto::membership::{Membership, Role, ServerLine};
use zab::{Peer, Status, quorum};

use crate::network::NodeIx;
use crate::workload::MS;
use crate::world::{Event, Phase, World};

pub(crate) const LIMITS: MembershipLimits = MembershipLimits {
    standalone_enabled: false,
    multiple_addresses: false,
};

/// The membership as a leader's prep stage needs it.
pub(crate) fn members_of(peer: &Peer, id: ServerId) -> Members {
    let mut members = Members::new(id, LIMITS, quorum::is_quorum, peer.committed_config());
    let learners = peer.learners().into_iter();
    let synced = learners.filter(|learner| learner.is_synced && !learner.is_observer);
    members.set_synced(synced.filter_map(|learner| learner.server).collect());
    members
}

impl World {
    /// The configurations that this server starts with. An unlisted server would refuse to start,
    /// so the operator adds the server to its local file. The file keeps its version: a server that
    /// forgot which configuration it had acknowledged could form a quorum with others that never
    /// saw that configuration. The server is added as an observer, because it has no vote until a
    /// reconfiguration adds it.
    pub(crate) fn configs_at_start(&mut self, node: NodeIx) -> (Membership, Option<Membership>) {
        let stable = &self.servers[node].disk.stable;
        let last_seen = stable.seen_config.clone();
        let own = &self.lines[node];

        let Some(mut committed) = stable.committed_config.clone() else {
            // A fresh installation: the initial members plus this server.
            let mut first = self.membership.clone();
            first.servers.insert(own.id, own.clone());
            return (first, last_seen);
        };

        if !committed.servers.contains_key(&own.id) {
            let mut line = own.clone();
            line.role = Role::Observer;
            self.oracle.configs.listed(committed.version, own.id);
            committed.servers.insert(own.id, line);
        }
        (committed, last_seen)
    }

    pub(crate) fn operate(&mut self) {
        if self.phase != Phase::Faults {
            return;
        }

        let next = self.now + self.operator.between(50, 900) * MS;
        self.schedule(next, Event::Operator);

        let leads = |process: &crate::server::Process| {
            process.status == Status::Leading && process.serving.is_some()
        };
        let leaders = self.servers.iter().enumerate();
        let leaders: Vec<NodeIx> = leaders
            .filter(|(_, server)| server.process.as_ref().is_some_and(leads))
            .map(|(node, _)| node)
            .collect();
        if leaders.is_empty() {
            return;
        }

        let leader = *self.operator.pick(&leaders);
        let request = self.wanted_change(leader);
        self.trace(|| format!("server {leader} is asked for {request:?}"));
        self.ask_for(leader, &request);
        self.overlap(leader);

        if self.operator.chance(500) {
            let victim = if self.operator.chance(500) {
                leader
            } else {
                self.operator.index(self.servers.len())
            };
            let things = self.operator.between(1, 30);
            self.servers[victim].crash_in.get_or_insert(things);
        }
    }

    /// Schedules writes while the reconfiguration is uncommitted. A slow disk may persist the
    /// writes much later than the reconfiguration.
    fn overlap(&mut self, leader: NodeIx) {
        let longest = 2 * self.scenario.disk_delay.1;
        for _ in 0..self.operator.below(6) {
            let at = self.now + self.operator.below(longest);
            self.schedule(at, Event::WriteBehind(leader));
        }

        if self.operator.chance(500) {
            let slow = self.operator.index(self.servers.len());
            let until = &mut self.servers[slow].slow_disk_until;
            *until = (*until).max(self.now + 200 * MS);
        }
    }

    /// A random reconfiguration: one server joins, leaves, or changes its role or address, or the
    /// whole membership is replaced.
    fn wanted_change(&mut self, leader: NodeIx) -> Wanted {
        let Some(process) = &self.servers[leader].process else {
            return Wanted::default();
        };
        let now = process.peer.committed_config().clone();

        if self.operator.chance(150) {
            let mut all = BTreeMap::new();
            for line in self.lines.clone() {
                if self.operator.chance(650) {
                    all.insert(line.id, self.changed(line));
                }
            }
            let lines: Vec<String> = all.values().map(ServerLine::to_string).collect();
            return Wanted {
                all: Some(lines.join(",")),
                ..Wanted::default()
            };
        }

        let line = self.lines[self.operator.index(self.lines.len())].clone();
        let is_member = now.servers.contains_key(&line.id);
        if is_member && self.operator.chance(500) {
            return Wanted {
                leaving: Some(line.id.to_string()),
                ..Wanted::default()
            };
        }

        let line = self.changed(line);
        Wanted {
            joining: Some(line.to_string()),
            ..Wanted::default()
        }
    }

    /// The server's line, sometimes with a different role or address. (Simulated servers find each
    /// other by id, not by address.)
    fn changed(&mut self, mut line: ServerLine) -> ServerLine {
        line.role = if self.operator.chance(200) {
            Role::Observer
        } else {
            Role::Participant
        };
        if self.operator.chance(150) {
            line.addresses[0].quorum_port += self.operator.between(1, 3) as u16;
        }
        line
    }

    fn ask_for(&mut self, leader: NodeIx, wanted: &Wanted) {
        let request = ReconfigRequest {
            joining_servers: wanted.joining.as_deref().into(),
            leaving_servers: wanted.leaving.as_deref().into(),
            new_members: wanted.all.as_deref().into(),
            cur_config_id: Zxid::NONE,
        };
        let body = jute::to_vec(&request).expect("it is a record of the protocol");
        self.write(leader, ops::Write::Reconfig, &body);
    }
}

#[derive(Debug, Default)]
struct Wanted {
    joining: Option<String>,
    leaving: Option<String>,
    all: Option<String>,
}

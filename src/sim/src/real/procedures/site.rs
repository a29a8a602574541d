//! A site: its first members, its settings, and the habits of its operator.

use std::collections::BTreeMap;
use std::fmt;

use base::hooks::reached;
use base::rng::Rng;
use datatree::auth::digest::{self, Algorithm};
use proto::membership::{Membership, Role};

use super::Procedure;
use crate::real::system::sockets;
use crate::real::{CLIENT_PORT, OBSERVER_MASTER_PORT, SUPER, directories, operator};
use crate::workload::{MS, Time};

#[derive(Debug)]
pub(super) struct Site {
    pub first_members: Members,
    /// Whether reconfiguration is enabled. Otherwise the operator edits every `zoo.cfg`.
    pub is_dynamic: bool,
    /// Whether reconfiguration was enabled, and has been turned off since.
    pub was_dynamic: bool,
    pub is_read_only: bool,
    /// Whether the operator puts the new list into a read-only `zoo.cfg` after a reconfiguration.
    pub updates_zoo_cfg: bool,
    /// `db.autocreate`.
    pub autocreates: bool,
    pub pace: Pace,
    has_log_dir: bool,
    has_observer_masters: bool,
    allows_standalone: bool,
    /// Whether the client ports are in the `server.N` lines, or in settings of their own.
    lists_client_ports: bool,
    tick_ms: u64,
}

/// How long the operator pauses between two steps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Pace {
    Script,
    Seconds,
    /// Most pauses take seconds, and some take minutes.
    Minutes,
}

impl Pace {
    pub(super) fn pause(self, rng: &mut Rng) -> Time {
        match self {
            Pace::Script => 0,
            Pace::Minutes if rng.chance(150) => {
                reached("pace: a pause of minutes");
                rng.between(60_000, 180_000) * MS
            }
            Pace::Seconds | Pace::Minutes => (rng.below(8000) * MS) >> rng.below(4),
        }
    }
}

impl Site {
    pub(super) fn draw(procedure: Procedure, rng: &mut Rng) -> Site {
        let voters = *rng.pick(&[3, 3, 5]);
        let observers = match procedure {
            Procedure::StandbySite => *rng.pick(&[2, 3, 3]),
            _ => *rng.pick(&[0, 0, 1, 2]),
        };
        let voting = (0..voters).map(|at| (at, Role::Participant));
        let observing = (voters..voters + observers).map(|at| (at, Role::Observer));

        Site {
            first_members: Members(voting.chain(observing).collect()),
            is_dynamic: rng.chance(750),
            was_dynamic: false,
            is_read_only: rng.chance(400),
            updates_zoo_cfg: rng.chance(300),
            autocreates: rng.chance(750),
            pace: *rng.weighted(&[(3, Pace::Script), (6, Pace::Seconds), (1, Pace::Minutes)]),
            has_log_dir: rng.chance(400),
            has_observer_masters: observers > 0 && rng.chance(350),
            allows_standalone: rng.chance(400),
            lists_client_ports: rng.chance(500),
            tick_ms: *rng.pick(&[500, 2000]),
        }
    }

    pub(super) fn report_coverage(&self) {
        let members = &self.first_members;
        let kinds = [
            (members.voters().len() == 5, "site: five voters"),
            (!members.observers().is_empty(), "site: observers"),
            (self.has_observer_masters, "site: observer masters"),
            (self.is_dynamic, "site: dynamic members"),
            (!self.is_dynamic, "site: static members"),
            (self.is_read_only, "site: read-only zoo.cfg"),
            (self.has_log_dir, "site: dataLogDir"),
            (!self.autocreates, "site: db.autocreate=false"),
        ];
        for (_, name) in kinds.into_iter().filter(|(applies, _)| *applies) {
            reached(name);
        }
    }

    /// A machine's `zoo.cfg`, for [`directories::prepare`].
    pub(super) fn zoo_cfg(&self, at: usize, members: &Members) -> String {
        let super_digest = digest::id_of(Algorithm::Sha1, SUPER);
        let mut lines = vec![
            format!("tickTime={}\ninitLimit=10\nsyncLimit=5", self.tick_ms),
            "admin.enableServer=false\nnio.numSelectorThreads=1\npreAllocSize=16".to_owned(),
            format!("DigestAuthenticationProvider.superDigest={super_digest}"),
            format!("reconfigEnabled={}", self.is_dynamic),
            format!("db.autocreate={}", self.autocreates),
        ];

        if !self.lists_client_ports {
            lines.push(format!("clientPort={CLIENT_PORT}"));
            lines.push(client_port_address(at));
        }
        if !self.allows_standalone {
            lines.push("standaloneEnabled=false".to_owned());
        }
        if self.has_observer_masters {
            lines.push(format!("observerMasterPort={OBSERVER_MASTER_PORT}"));
        }
        if self.has_log_dir {
            lines.push(directories::SEPARATE_LOG_DIR.to_owned());
        }

        lines.extend(self.lines(members));
        lines.join("\n") + "\n"
    }

    /// The `server.N` lines of these members. A reconfiguration puts the client ports there.
    pub(super) fn lines(&self, members: &Members) -> Vec<String> {
        let is_reconfigured =
            self.was_dynamic || (self.is_dynamic && *members != self.first_members);
        let line = if self.lists_client_ports || is_reconfigured {
            full_line
        } else {
            short_line
        };
        Vec::from_iter(members.0.iter().map(|(at, role)| line(*at, *role)))
    }
}

/// A `server.N` line with the client port.
pub(super) fn full_line(at: usize, role: Role) -> String {
    operator::line(at, role == Role::Observer, 0)
}

fn short_line(at: usize, role: Role) -> String {
    let client = format!(";{}", sockets::address(at, CLIENT_PORT));
    full_line(at, role).replace(&client, "")
}

pub(super) fn host(at: usize) -> String {
    sockets::address(at, 0).ip().to_string()
}

/// The only line of `zoo.cfg` that names the machine itself.
pub(super) fn client_port_address(at: usize) -> String {
    format!("clientPortAddress={}", host(at))
}

/// A list of members: the role of each listed machine. A machine's server id is its index plus 1.
#[derive(Clone, Default, PartialEq, Eq)]
pub(super) struct Members(pub BTreeMap<usize, Role>);

impl Members {
    pub(super) fn of(membership: &Membership) -> Members {
        let lines = membership.servers.values();
        let roles = lines.map(|line| (line.id.0 as usize - 1, line.role));
        Members(roles.collect())
    }

    pub(super) fn has(&self, at: usize) -> bool {
        self.0.contains_key(&at)
    }

    pub(super) fn all(&self) -> Vec<usize> {
        self.0.keys().copied().collect()
    }

    pub(super) fn voters(&self) -> Vec<usize> {
        self.in_role(Role::Participant)
    }

    pub(super) fn observers(&self) -> Vec<usize> {
        self.in_role(Role::Observer)
    }

    fn in_role(&self, role: Role) -> Vec<usize> {
        let mut members = self.all();
        members.retain(|at| self.0[at] == role);
        members
    }

    pub(super) fn is_quorum(&self, machines: &[usize]) -> bool {
        let voters = self.voters();
        let present = voters.iter().filter(|at| machines.contains(at));
        present.count() > voters.len() / 2
    }

    /// The options of `ensemble recover` that name these members.
    pub(super) fn options(&self) -> String {
        let mut options = format!("--voters {}", ids(&self.voters()));
        if !self.observers().is_empty() {
            options += &format!(" --observers {}", ids(&self.observers()));
        }
        options
    }
}

/// Allocates nothing, because a trace must not change the run.
impl fmt::Debug for Members {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let roles = self.0.iter().map(|(at, role)| (at + 1, role));
        f.debug_map().entries(roles).finish()
    }
}

/// The server ids of these machines, as in `1,2,3`.
fn ids(machines: &[usize]) -> String {
    let ids = machines.iter().map(|at| (at + 1).to_string());
    Vec::from_iter(ids).join(",")
}

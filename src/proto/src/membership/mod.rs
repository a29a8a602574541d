//! The members of an ensemble, as plain data: in a configuration file, in messages between servers,
//! and in the znode `/zookeeper/config`.
//!
//! Must not know where the text came from, resolve names, or count votes. Corresponds to Java's
//! `QuorumVerifier` and `QuorumPeer.QuorumServer`.

#![deny(clippy::disallowed_methods)]

pub mod address;
pub mod change;
pub mod server_line;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

pub use address::{HostText, ListenAddress, with_zone};
use base::ids::{ServerId, Zxid};
pub use server_line::{MultiAddress, PeerAddress, Role, ServerLine};

/// The members and the weights of their votes. `Display` gives the text that servers exchange, as
/// Java prints it.
///
/// `==` compares everything, unlike [`Membership::has_same_members`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Membership {
    pub servers: BTreeMap<ServerId, ServerLine>,
    /// Empty: all voters have the same weight.
    pub groups: BTreeMap<i64, Vec<ServerId>>,
    /// For hierarchical quorums. A voter without an entry has the weight 1.
    pub weights: BTreeMap<ServerId, i64>,
    /// The zxid of the transaction that made this configuration; 0 for one that an operator wrote.
    pub version: Zxid,
}

impl Membership {
    /// Whether any server has a secure client port. ZooKeeper before 3.10 cannot parse such a
    /// membership.
    pub fn has_secure_ports(&self) -> bool {
        let mut lines = self.servers.values();
        lines.any(|line| line.secure_client.is_some())
    }

    pub fn voters(&self) -> impl Iterator<Item = &ServerLine> {
        self.servers
            .values()
            .filter(|server| server.role == Role::Participant)
    }

    pub fn voter_ids(&self) -> impl Iterator<Item = ServerId> {
        self.voters().map(|voter| voter.id)
    }

    pub fn observers(&self) -> impl Iterator<Item = &ServerLine> {
        self.servers
            .values()
            .filter(|server| server.role == Role::Observer)
    }

    pub fn is_voter(&self, id: ServerId) -> bool {
        self.servers
            .get(&id)
            .is_some_and(|server| server.role == Role::Participant)
    }

    pub fn is_hierarchical(&self) -> bool {
        !self.groups.is_empty() || !self.weights.is_empty()
    }

    /// Whether this server runs the quorum protocol: there is more than one voter, or standalone
    /// mode is off.
    pub fn is_distributed(&self, standalone_enabled: bool) -> bool {
        self.voters().count() > usize::from(standalone_enabled)
    }

    /// Whether both have the same servers with the same addresses, roles and weights. Hosts are
    /// compared as text: two names for one address differ here, but are equal in Java.
    pub fn has_same_members(&self, other: &Membership) -> bool {
        let alike = |(a, b): (&ServerLine, &ServerLine)| a.is_same_member(b);
        self.is_hierarchical() == other.is_hierarchical()
            && self.servers.len() == other.servers.len()
            && self.servers.values().zip(other.servers.values()).all(alike)
            && self.group_of() == other.group_of()
            && self.effective_weights() == other.effective_weights()
    }

    /// The group of each server.
    pub fn group_of(&self) -> BTreeMap<ServerId, i64> {
        let pairs = self.groups.iter();
        pairs
            .flat_map(|(group, servers)| servers.iter().map(|id| (*id, *group)))
            .collect()
    }

    /// The configured weights, and 1 for each voter without one. Empty without groups.
    pub fn effective_weights(&self) -> BTreeMap<ServerId, i64> {
        if !self.is_hierarchical() {
            return BTreeMap::new();
        }
        let mut weights: BTreeMap<ServerId, i64> =
            self.voters().map(|voter| (voter.id, 1)).collect();
        weights.extend(&self.weights);
        weights
    }

    /// The lines of a dynamic configuration file, sorted bytewise. The version is omitted, because
    /// the file name contains it.
    pub fn file_lines(&self) -> Vec<String> {
        let mut lines: Vec<String> = self.lines().collect();
        lines.sort();
        lines
    }

    /// The server, group and weight lines, in the order in which Java prints them.
    fn lines(&self) -> impl Iterator<Item = String> {
        let servers = in_java_order(&self.servers, |id| id.0).map(|(_, line)| line.to_string());

        let mut members: BTreeMap<i64, Vec<String>> = BTreeMap::new();
        for (id, group) in in_java_order(self.group_of(), |id| id.0) {
            members.entry(group).or_default().push(id.to_string());
        }
        let groups = in_java_order(members, |group| *group)
            .map(|(group, ids)| format!("group.{group}={}", ids.join(":")));

        let weights = in_java_order(self.effective_weights(), |id| id.0)
            .map(|(id, weight)| format!("weight.{id}={weight}"));
        servers.chain(groups).chain(weights)
    }
}

impl fmt::Display for Membership {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for line in self.lines() {
            writeln!(f, "{line}")?;
        }
        write!(f, "version={:x}", self.version)
    }
}

/// Sorts entries in the iteration order of a Java `HashMap` of longs. Parsers do not need this
/// order, but it makes equal memberships print identically on every server of an ensemble,
/// including Java servers.
fn in_java_order<K, V>(
    map: impl IntoIterator<Item = (K, V)>,
    number_of: fn(&K) -> i64,
) -> impl Iterator<Item = (K, V)> {
    let mut entries = Vec::from_iter(map);
    let mut buckets = 16;
    while entries.len() * 4 > buckets * 3 {
        buckets *= 2;
    }

    entries.sort_by_key(|(key, _)| {
        let number = number_of(key);
        let hash = (number ^ ((number as u64) >> 32) as i64) as u32;
        let bucket = (hash ^ (hash >> 16)) as usize & (buckets - 1);
        (bucket, number)
    });
    entries.into_iter()
}

/// Why a text is not a valid list of members.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum MembershipError {
    #[error(
        "Unrecognised parameter: {0}. Only server, group and weight lines and the version are allowed here"
    )]
    Key(String),
    #[error("{key}: For input string: \"{text}\"")]
    Number { key: String, text: String },
    #[error("{key}: {error}")]
    Server {
        key: String,
        error: server_line::ServerLineError,
    },
    #[error("Server {0} is in multiple groups")]
    SeveralGroups(ServerId),
    #[error("Server {0} is not in a group")]
    NoGroup(ServerId),
    #[error("Observers w/o participants is an invalid configuration")]
    OnlyObservers,
}

/// Parses the output of `Display`, with its lines in any order. Multiple addresses per server are
/// always accepted.
impl std::str::FromStr for Membership {
    type Err = MembershipError;

    fn from_str(text: &str) -> Result<Membership, MembershipError> {
        let membership = Membership::part(text)?;
        membership.check()?;
        Ok(membership)
    }
}

/// The servers in the text after `group.<id>=`. Java drops trailing empty parts.
pub fn group_parts(text: &str) -> impl Iterator<Item = &str> {
    let listed = text.trim_end_matches(':');
    let has_parts = !listed.is_empty() || text.is_empty();
    listed.split(':').map(str::trim).filter(move |_| has_parts)
}

/// The keys and values of the lines, as in a properties file.
fn entries(text: &str) -> impl Iterator<Item = (&str, &str)> {
    let lines = text.lines().map(str::trim);
    let lines = lines.filter(|line| !line.is_empty() && !line.starts_with(['#', '!']));
    lines.map(|line| {
        let end = line.find(|c: char| c == '=' || c == ':' || c.is_whitespace());
        let (key, value) = line.split_at(end.unwrap_or(line.len()));
        let value = value.trim_start();
        let value = value.trim_prefix(['=', ':']).trim();
        (key, value)
    })
}

impl Membership {
    /// Parses a partial membership, which need not form a valid ensemble.
    pub fn part(text: &str) -> Result<Membership, MembershipError> {
        let mut membership = Membership::default();
        for (key, value) in entries(text) {
            membership.read_line(key, value, MultiAddress::Enabled)?;
        }
        Ok(membership)
    }

    /// Adds one line to the membership: `server.N`, `group.N`, `weight.N` or `version`. A repeated
    /// key replaces the earlier value.
    fn read_line(
        &mut self,
        key: &str,
        value: &str,
        multi_address: MultiAddress,
    ) -> Result<(), MembershipError> {
        let no_number = |text: &str| MembershipError::Number {
            key: key.to_owned(),
            text: text.to_owned(),
        };
        let number = |text: &str| text.parse::<i64>().map_err(|_| no_number(text));

        match key.split_once('.') {
            Some(("server", id)) => {
                let id = ServerId(number(id)?);
                let wrong = |error| MembershipError::Server {
                    key: key.to_owned(),
                    error,
                };
                let server = server_line::parse(id, value, multi_address).map_err(wrong)?;
                self.servers.insert(id, server);
            }
            Some(("group", group)) => {
                let servers = group_parts(value).map(|id| number(id).map(ServerId));
                let servers = servers.collect::<Result<_, _>>()?;
                self.groups.insert(number(group)?, servers);
            }
            Some(("weight", id)) => {
                let weight = number(value)?;
                self.weights.insert(ServerId(number(id)?), weight);
            }
            None if key == "version" => {
                self.version = Zxid::from_hex(value).ok_or_else(|| no_number(value))?;
            }
            _ => return Err(MembershipError::Key(key.to_owned())),
        }
        Ok(())
    }

    /// Checks that the lines fit together: observers need a voter, no server is in two groups, and
    /// in a hierarchical quorum each voter is in a group.
    fn check(&self) -> Result<(), MembershipError> {
        if self.voters().next().is_none() && !self.servers.is_empty() {
            return Err(MembershipError::OnlyObservers);
        }

        let mut grouped = BTreeSet::new();
        for id in self.groups.values().flatten() {
            if !grouped.insert(*id) {
                return Err(MembershipError::SeveralGroups(*id));
            }
        }

        let mut voters = self.voter_ids();
        match voters.find(|id| self.is_hierarchical() && !grouped.contains(id)) {
            Some(id) => Err(MembershipError::NoGroup(id)),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests;

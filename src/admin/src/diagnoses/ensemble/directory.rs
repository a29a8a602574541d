//! Works out each member's client address from what the servers report. Knows no network.
//!
//! The tools log in at these addresses, so **each host is one that the operator or a `server.N`
//! line names.** A member's announcement only adds the port, because anybody who reaches an open
//! election port can forge one. No other host is even asked for a report, which could name further
//! members.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use base::ids::ServerId;
use proto::additions::identity::ClientAddresses;
use proto::membership::{ListenAddress, Membership};

use super::Address;
use crate::report::Report;

/// What is known so far about the members and their client addresses.
#[derive(Clone, Debug, Default)]
pub(super) struct Directory {
    pub membership: Option<Membership>,
    /// Each member's host. A member's own file often has a wildcard in place of the member's host,
    /// so hosts come from all memberships.
    hosts: BTreeMap<ServerId, String>,
    announced: BTreeMap<ServerId, ClientAddresses>,
    /// The given addresses at which a Java member has told its id.
    pub identified_java: BTreeSet<Address>,
    uses_tls: bool,
    /// The port that the operator gave.
    given_port: u16,
    given_hosts: BTreeSet<String>,
}

/// The client address at which to ask one member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Location {
    pub address: Address,
    pub is_guessed: bool,
    /// The announced host is in neither `--server` nor the member's line. Often it is just the
    /// named host's IP address.
    pub may_be_elsewhere: bool,
}

impl Directory {
    pub(crate) fn new(uses_tls: bool, given: &[Address]) -> Directory {
        Directory {
            uses_tls,
            given_port: given.first().map_or(0, |address| address.port),
            given_hosts: given.iter().map(|address| address.host.clone()).collect(),
            ..Directory::default()
        }
    }

    /// Takes the membership and the announced client addresses from these reports. A member in a
    /// quorum is trusted most, then a later epoch, then the leader, and then a higher version of
    /// the membership. Of reports that are equally trustworthy, the last one's membership wins.
    pub(crate) fn learn(&mut self, reports: &[&Report]) {
        let mut reports = reports.to_vec();
        reports.sort_by_key(|report| {
            let version = report
                .member
                .membership
                .as_ref()
                .map(|members| members.version);
            (report.is_in_quorum(), report.epoch, report.leads(), version)
        });

        let mut announcements = Vec::new();
        for report in reports {
            if let Some(membership) = &report.member.membership {
                self.set_membership(membership);
            }
            let addresses = report.member.client_addresses.iter();
            announcements.extend(addresses.map(|of| (report.member.id == Some(of.id), of)));
        }

        // What a member says of itself comes last, and wins.
        announcements.sort_by_key(|(is_own, _)| *is_own);
        for (_, of) in announcements {
            let plain = of.plain.clone();
            let secure = of.secure.clone();
            self.announced
                .insert(of.id, ClientAddresses { plain, secure });
        }
    }

    pub(crate) fn set_membership(&mut self, membership: &Membership) {
        for line in membership.servers.values() {
            let mut hosts = line.addresses.iter().map(|address| &address.host);
            if let Some(host) = hosts.find(|host| !ListenAddress::new(Some(host), 0).is_wildcard())
            {
                self.hosts.insert(line.id, host.clone());
            }
        }
        self.membership = Some(membership.clone());
    }

    /// Records the id of a Java member that has responded at an address which the operator named.
    /// The address itself may be a load balancer's, behind which another member would pass for this
    /// one. So the host counts only if no other is known.
    pub(crate) fn learn_java(&mut self, id: ServerId, address: &Address) {
        self.identified_java.insert(address.clone());
        self.hosts.entry(id).or_insert_with(|| address.host.clone());
        let port = Some(ListenAddress::new(None, address.port));
        let known = self.announced.entry(id).or_default();
        if self.uses_tls {
            known.secure = port;
        } else {
            known.plain = port;
        }
    }

    pub(crate) fn ids(&self) -> impl Iterator<Item = ServerId> {
        self.membership
            .iter()
            .flat_map(|members| members.servers.keys().copied())
    }

    /// Returns the client address of a member. If neither the member's line nor an announcement has
    /// a port, the port is guessed from the other members or from the operator's address. `None` if
    /// the host is unknown, or if a guess is needed and another member has the same host.
    pub(crate) fn locate(&self, id: ServerId) -> Option<Location> {
        let host = self.hosts.get(&id);
        let Some(listen) = self.listen_address(id) else {
            // Members on different machines nearly always use the same port, and on one machine
            // they cannot.
            let is_shared = self
                .ids()
                .any(|other| other != id && self.hosts.get(&other) == host);
            if is_shared {
                return None;
            }

            let known = self.ids().find_map(|other| self.listen_address(other));
            let address = Address {
                host: host?.clone(),
                port: known.map_or(self.given_port, |known| known.port),
            };
            return Some(Location {
                address,
                is_guessed: true,
                may_be_elsewhere: false,
            });
        };

        // Another machine's loopback address would lead to this machine.
        let is_elsewhere =
            |own: &&String| is_loopback(own) && host.is_some_and(|host| !is_loopback(host));
        let own = listen
            .host
            .as_ref()
            .filter(|own| !listen.is_wildcard() && !is_elsewhere(own));
        let named = own.filter(|own| self.is_named(id, own));

        let address = Address {
            host: named.or(host)?.clone(),
            port: listen.port,
        };
        Some(Location {
            address,
            is_guessed: false,
            may_be_elsewhere: own != named,
        })
    }

    /// Whether the operator or this member's line names the host.
    fn is_named(&self, id: ServerId, host: &str) -> bool {
        let line = self
            .membership
            .as_ref()
            .and_then(|members| members.servers.get(&id));
        let is_in_line = line.is_some_and(|line| {
            let mut for_clients = line.client.iter().chain(&line.secure_client);
            line.addresses.iter().any(|at| at.host == host)
                || for_clients.any(|at| at.host.as_deref() == Some(host))
        });
        is_in_line || self.given_hosts.contains(host)
    }

    /// Returns the listen address that fits the caller's use of TLS. The member's line takes
    /// precedence over an announcement.
    fn listen_address(&self, id: ServerId) -> Option<&ListenAddress> {
        let line = self.membership.as_ref()?.servers.get(&id)?;
        let announced = self.announced.get(&id);
        let announced_plain = announced.and_then(|addresses| addresses.plain.as_ref());
        let plain = line.client.as_ref().or(announced_plain);
        let secure = line
            .secure_client
            .as_ref()
            .or(announced.and_then(|addresses| addresses.secure.as_ref()));

        if self.uses_tls {
            // The plain port may take TLS too. But a Java member's line usually omits a secure port
            // that exists.
            secure.or(plain.filter(|plain| announced.is_some() || plain.port == self.given_port))
        } else {
            // A secure port at least yields an error that says what to do.
            plain.or(secure)
        }
    }
}

/// Whether only this machine can reach the host. Resolves no name.
pub fn is_loopback(host: &str) -> bool {
    host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn report(id: i64, state: &str, lines: &str, addresses: &str) -> Report {
        let lines = lines.replace(' ', "\\n");
        let text = format!(
            r#"{{"id":{id},"state":"{state}","membership":"{lines}","client_addresses":[{addresses}]}}"#
        );
        serde_json::from_str(&text).unwrap()
    }

    /// A guess is marked with `?`.
    fn located(uses_tls: bool, reports: &[&Report]) -> Vec<String> {
        let given = Address {
            host: "given".to_owned(),
            port: 7,
        };
        let mut directory = Directory::new(uses_tls, &[given]);
        directory.learn(reports);
        let text = |id| match directory.locate(id) {
            Some(at) => format!("{}{}", at.address, if at.is_guessed { "?" } else { "" }),
            None => "unknown".to_owned(),
        };
        directory.ids().map(text).collect()
    }

    #[test]
    fn ports_come_from_lines_then_announcements_then_a_guess() {
        let lines = "server.1=a:1:2;11 server.2=b:1:2 server.3=c:1:2 server.4=a:3:4";
        let announced =
            r#"{"id":1,"plain":"0.0.0.0:10","secure":null},{"id":2,"plain":"x:20","secure":"21"}"#;
        let report = report(1, "serving", lines, announced);
        assert_eq!(
            located(false, &[&report]),
            ["a:11", "b:20", "c:11?", "unknown"]
        );
        assert_eq!(located(true, &[&report])[..2], ["a:11", "b:21"]);
    }

    #[test]
    fn announced_host_counts_only_if_the_operator_or_the_line_names_it() {
        for (line, host, expected) in [
            ("b:1:2", "stranger", "b:5"),
            ("b:1:2", "given", "given:5"),
            ("b:1:2;5", "stranger", "b:5"),
            ("b:1:2;clients:5", "clients", "clients:5"),
            ("127.0.0.1:1:2", "127.0.0.9", "127.0.0.1:5"),
            ("0.0.0.0:1:2", "stranger", "unknown"),
        ] {
            let announced = format!(r#"{{"id":2,"plain":"{host}:5","secure":"{host}:5"}}"#);
            for (sender, uses_tls) in [(1, false), (1, true), (2, false), (2, true)] {
                let report = report(sender, "serving", &format!("server.2={line}"), &announced);
                assert_eq!(located(uses_tls, &[&report]), [expected], "{line}, {host}");
            }
        }
    }

    #[test]
    fn wildcards_and_foreign_loopback_addresses_are_never_dialled() {
        let first = report(
            1,
            "serving",
            "server.1=0.0.0.0:1:2;5 server.2=b:1:2;127.0.0.1:5",
            "",
        );
        let second = report(2, "serving", "server.1=a:1:2;5 server.2=0.0.0.0:1:2;5", "");
        assert_eq!(located(false, &[&first]), ["unknown", "b:5"]);
        assert_eq!(located(false, &[&first, &second]), ["a:5", "b:5"]);
    }

    #[test]
    fn serving_member_knows_the_membership_best() {
        let serving = report(1, "serving", "server.1=a:1:2;5 version=1", "");
        let looking = report(2, "looking", "server.2=b:1:2;5 version=2", "");
        assert_eq!(located(false, &[&serving, &looking]), ["a:5"]);
    }
}

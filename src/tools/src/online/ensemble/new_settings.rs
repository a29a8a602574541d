//! Derives the zoo.cfg of a new member from that of a running one, because many settings must agree
//! across an ensemble.
//!
//! The new member must be no more open than the running one. A `server.N` line overrules zoo.cfg,
//! also that of a server that comes back with its own. So a port moves into the line only if it is
//! known to be open beyond loopback.

use std::collections::BTreeMap;

use admin::diagnoses::ensemble::is_loopback;
use base::ids::ServerId;
use config::{is_membership_key, properties};
use datatree::auth::digest::{self, Algorithm};
use proto::ErrorCode;
use proto::additions::admin::{AdminCommand, AdminError};
use proto::membership::{ListenAddress, Membership, ServerLine};

use super::change::Ensemble;
use super::enable_reconfig::SUPER_DIGEST;
use crate::common::error::Failure;

/// What the server shows in the place of a secret.
const HIDDEN: &str = "<hidden>";
/// The new member's own line stands for these.
const OWN_KEYS: [&str; 3] = ["peerType", "dynamicConfigFile", "version"];
/// Where these name the running member's own address, the new member gets its own.
const ADDRESS_KEYS: [&str; 4] = [
    PLAIN.address,
    SECURE.address,
    "admin.serverAddress",
    "metricsProvider.httpHost",
];

const PLAIN: PortKeys = PortKeys {
    port: "clientPort",
    address: "clientPortAddress",
};
const SECURE: PortKeys = PortKeys {
    port: "secureClientPort",
    address: "secureClientPortAddress",
};

/// The two settings of a client port.
struct PortKeys {
    port: &'static str,
    address: &'static str,
}

impl PortKeys {
    fn read(&self, settings: &BTreeMap<String, String>) -> Option<ListenAddress> {
        let port = settings.get(self.port)?.parse().ok()?;
        let host = settings.get(self.address).filter(|host| !host.is_empty());
        let host = host.map(|host| host.trim_matches(['[', ']']));
        (port != 0).then(|| ListenAddress::new(host, port))
    }

    fn remove(&self, settings: &mut BTreeMap<String, String>) {
        settings.remove(self.port);
        settings.remove(self.address);
    }
}

/// What a survey has shown about the running member's plaintext port.
#[derive(Clone, Copy)]
enum PlainPort {
    Closed,
    /// A response on the port would not tell on which other addresses the member listens.
    Unknown,
}

pub(super) struct Template {
    /// The running member's line, with the client ports that belong in the new member's line.
    pub model: ServerLine,
    /// Empty for a Java member, and without the right to read them.
    settings: BTreeMap<String, String>,
}

impl Template {
    /// Asks a serving member other than the new one, and prefers a Ferrokeeper voter.
    pub(super) fn fetch(ensemble: &Ensemble<'_>, new: ServerId) -> Result<Template, Failure> {
        let (_, membership) = ensemble.configuration()?;
        let members = ensemble.survey.serving();
        let listed =
            members.filter_map(|member| Some((member, membership.servers.get(&member.id?)?)));
        let best = listed
            .min_by_key(|(member, line)| (line.id == new, member.is_java(), !member.is_voter));
        let (member, line) = best.ok_or_else(|| Failure::transient("no member serves"))?;

        let mut text = Vec::new();
        if !member.is_java() {
            let client = ensemble.session(|other| other.id == member.id)?;
            match client.admin(AdminCommand::SETTINGS, &[]) {
                Ok(response) => text = response,
                Err(error @ AdminError::Code(ErrorCode::CONNECTION_LOSS)) => {
                    return Err(Failure::Transient(error.to_string()));
                }
                // The reconfiguration fails too if a right is missing, and says what to do.
                Err(_) => {}
            }
        }

        let is_tls_only = member
            .reported()
            .and_then(|report| report.process.is_tls_only);
        let plain_port = match is_tls_only {
            Some(true) => PlainPort::Closed,
            _ => PlainPort::Unknown,
        };
        Ok(Template::new(line.clone(), &text, plain_port))
    }

    fn new(mut model: ServerLine, zoo_cfg: &[u8], plain_port: PlainPort) -> Template {
        let entries = properties::parse(zoo_cfg).unwrap_or_default().into_iter();
        // The last of several values counts.
        let mut settings = BTreeMap::from_iter(entries.map(|entry| (entry.key, entry.value)));
        settings.retain(|key, _| !is_membership_key(key) && !OWN_KEYS.contains(&key.as_str()));

        let is_local = |at: &ListenAddress| at.host.as_deref().is_some_and(is_loopback);
        let plain = match plain_port {
            // The settings are those of the start, and a reconfiguration may have closed the port
            // since.
            PlainPort::Closed => None,
            PlainPort::Unknown => PLAIN.read(&settings),
        };

        if !model.has_client_ports() {
            match &plain {
                Some(plain) if is_local(plain) => {}
                Some(plain) => model.client = Some(plain.clone()),
                None => model.secure_client = SECURE.read(&settings).filter(|at| !is_local(at)),
            }
        }

        if model.client.is_some() || !plain.as_ref().is_some_and(is_local) {
            PLAIN.remove(&mut settings);
        }
        if model.secure_client.is_some() {
            SECURE.remove(&mut settings);
        }
        Template { model, settings }
    }

    /// Moves the operator's port numbers from `line` to the settings, for the ports that stay in
    /// zoo.cfg. A port for which the operator has named a host stays in the line.
    pub(super) fn take_ports_of_zoo_cfg(&mut self, line: &mut ServerLine) {
        for (keys, given) in [(PLAIN, &mut line.client), (SECURE, &mut line.secure_client)] {
            if let Some(port) = self.settings.get_mut(keys.port)
                && let Some(given) = given.take_if(|given| given.is_wildcard())
            {
                *port = given.port.to_string();
            }
        }
    }

    /// `credentials`: the tool's own, as `user:password`.
    pub(super) fn zoo_cfg<'a>(
        &self,
        id: ServerId,
        membership: &Membership,
        mut credentials: impl Iterator<Item = &'a str>,
    ) -> String {
        let from = self.model.id;
        let mut text = format!(
            "# zoo.cfg of server {id}. Write {id} to the file myid in an otherwise empty dataDir, and start it.\n\
             # Give it the JVMFLAGS and the key stores that the other members have, if any. On a machine with another\n\
             # member, change dataDir and the ports of the AdminServer and the metrics.\n"
        );

        let super_digest = credentials.find(|given| given.starts_with("super:"));
        let super_digest =
            super_digest.and_then(|given| Some(digest::id_of(self.algorithm()?, given)));
        let new_line = membership.servers.get(&id);
        let has_plain_port = new_line.is_some_and(|line| line.client.is_some());
        let has_secure_port = new_line.is_some_and(|line| line.secure_client.is_some());
        if self.settings.is_empty() {
            let port = if has_plain_port { ", clientPort" } else { "" };
            text += &format!(
                "# Add all settings of server {from}, except for the server lines{port} and dynamicConfigFile.\n\
                 reconfigEnabled=true\n"
            );
            if let Some(digest) = &super_digest {
                text += &format!("{SUPER_DIGEST}={digest}\n");
            }
        }

        let new_host = new_line.and_then(|line| Some(&line.addresses.first()?.host));
        let is_in_line = |key: &str| {
            (has_plain_port && [PLAIN.port, PLAIN.address].contains(&key))
                || (has_secure_port && [SECURE.port, SECURE.address].contains(&key))
        };
        for (key, value) in self.settings.iter().filter(|(key, _)| !is_in_line(key)) {
            let is_address = ADDRESS_KEYS.iter().any(|name| key.ends_with(name));
            let known = if value == HIDDEN {
                super_digest
                    .as_deref()
                    .filter(|_| key.ends_with(SUPER_DIGEST))
            } else if is_address && let Some(new_host) = new_host {
                Some(corresponding_host(value, &self.model, new_host))
            } else {
                Some(value.as_str())
            };

            let line = properties::write([(key.as_str(), known.unwrap_or_default())]);
            text += &match known {
                Some(_) => line,
                None => format!("# Secret, to be copied from server {from}: {line}"),
            };
        }

        text + &membership.file_lines().join("\n") + "\n"
    }

    fn algorithm(&self) -> Option<Algorithm> {
        let mut settings = self.settings.iter();
        let setting = settings.find(|(key, _)| key.ends_with(".digestAlg"));
        Algorithm::from_name(setting.map_or("SHA1", |(_, name)| name))
    }
}

/// The host on which the member at `new_host` listens, where `model` listens on `host`. The
/// wildcard and loopback addresses work on every machine, and stay. Any other address is the
/// model's own.
pub(super) fn corresponding_host<'a>(
    host: &'a str,
    model: &ServerLine,
    new_host: &'a str,
) -> &'a str {
    let bare = host.trim_matches(['[', ']']);
    // Members that share a machine may each have a loopback address of their own.
    let is_own_loopback = is_loopback(new_host) && model.addresses.iter().any(|at| at.host == bare);
    let is_wildcard = ListenAddress::new(Some(bare), 0).is_wildcard();

    if is_wildcard || (is_loopback(bare) && !is_own_loopback) {
        host
    } else {
        new_host
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use proto::membership::server_line;

    use super::*;
    use crate::testing::voters;

    fn template(zoo_cfg: &str) -> Template {
        template_of("", zoo_cfg, PlainPort::Unknown)
    }

    /// `ports`: the end of the running member's line.
    fn template_of(ports: &str, zoo_cfg: &str, plain_port: PlainPort) -> Template {
        let zoo_cfg = zoo_cfg.replace(' ', "\n");
        Template::new(line(ports), zoo_cfg.as_bytes(), plain_port)
    }

    fn line(ports: &str) -> ServerLine {
        server_line::parse(
            ServerId(1),
            &format!("zk1:2888:3888{ports}"),
            server_line::MultiAddress::Enabled,
        )
        .unwrap()
    }

    /// The settings that are printed for server 2, whose line has no client port.
    fn printed(template: &Template) -> String {
        let text = template.zoo_cfg(ServerId(2), &voters(2), std::iter::empty());
        let is_setting = |line: &&str| !line.starts_with('#') && !line.starts_with("server.");
        Vec::from_iter(text.lines().filter(is_setting)).join(" ")
    }

    #[test]
    fn shared_settings_are_copied_and_secrets_are_named() {
        let template = template(&format!(
            "tickTime=1 tickTime=2 clientPort=5 server.1=old:1:2 dynamicConfigFile=/x peerType=observer \
             {SUPER_DIGEST}={HIDDEN} ssl.keyStore.password={HIDDEN}"
        ));
        let text = template.zoo_cfg(ServerId(2), &voters(2), ["bob:x", "super:test"].into_iter());
        let settings: Vec<&str> = text.lines().filter(|line| !line.starts_with('#')).collect();
        let expected = [
            "DigestAuthenticationProvider.superDigest=super:D/InIHSb7yEEbrWz8b9l71RjZJU=",
            "tickTime=2",
            "server.1=zk1:2888:3888:participant",
            "server.2=zk2:2888:3888:participant",
        ];
        assert_eq!(settings, expected);
        assert!(
            text.contains("from server 1: ssl.keyStore.password=\n"),
            "{text}"
        );
    }

    #[test]
    fn addresses_of_the_running_member_are_replaced() {
        let template = template(
            "clientPort=5 clientPortAddress=10.0.0.1 admin.serverAddress=10.0.0.1 metricsProvider.httpHost=127.0.0.1",
        );
        assert!(template.model.to_string().ends_with(";10.0.0.1:5"));
        let text = template.zoo_cfg(ServerId(2), &voters(2), std::iter::empty());
        assert!(
            text.contains("admin.serverAddress=zk2\nmetricsProvider.httpHost=127.0.0.1\n"),
            "{text}"
        );
    }

    #[test]
    fn model_gets_a_client_port() {
        let ports = |zoo_cfg| template(zoo_cfg).model.to_string();
        assert!(ports("clientPort=5 secureClientPort=6").ends_with("participant;0.0.0.0:5"));
        assert!(ports("secureClientPort=6").ends_with("participant;;0.0.0.0:6"));
    }

    #[test]
    fn loopback_port_stays_in_zoo_cfg() {
        for (ports, zoo_cfg) in [
            ("", "clientPort=5 clientPortAddress=127.0.0.1"),
            (
                "",
                "clientPort=5 clientPortAddress=127.0.1.1 secureClientPort=6",
            ),
            ("", "secureClientPort=6 secureClientPortAddress=localhost"),
            (";;6", "clientPort=5 clientPortAddress=localhost"),
        ] {
            let template = template_of(ports, zoo_cfg, PlainPort::Unknown);
            assert_eq!(template.model, line(ports));
            assert_eq!(printed(&template), zoo_cfg);
        }
    }

    #[test]
    fn port_that_a_reconfiguration_has_closed_is_not_copied() {
        let zoo_cfg = "clientPort=5 clientPortAddress=127.0.0.1 tickTime=1";
        let template = template_of(";;6", zoo_cfg, PlainPort::Closed);
        assert_eq!(printed(&template), "tickTime=1");
    }

    #[test]
    fn other_port_numbers_keep_the_addresses_of_zoo_cfg() {
        let mut template = template(
            "clientPort=5 clientPortAddress=127.0.0.1 secureClientPort=6 secureClientPortAddress=10.0.0.1",
        );
        let mut wanted = line(";7;8");
        template.take_ports_of_zoo_cfg(&mut wanted);

        assert_eq!(wanted, line(""));
        assert_eq!(
            printed(&template),
            "clientPort=7 clientPortAddress=127.0.0.1 secureClientPort=8 secureClientPortAddress=zk2"
        );
    }

    #[test]
    fn java_member_is_a_model_only_for_the_ports_in_its_line() {
        for ports in ["", ";zk1:99", ";;99"] {
            assert_eq!(
                template_of(ports, "", PlainPort::Unknown).model,
                line(ports)
            );
        }
    }
}

//! Derives the zoo.cfg of a new member from that of a running one, because many settings must agree across an ensemble.

use std::collections::BTreeMap;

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
const OWN_KEYS: [&str; 5] = [
    "clientPort",
    "clientPortAddress",
    "peerType",
    "dynamicConfigFile",
    "version",
];
/// Where these name the running member's own address, the new member gets its own.
const ADDRESS_KEYS: [&str; 3] = [
    "secureClientPortAddress",
    "admin.serverAddress",
    "metricsProvider.httpHost",
];

pub(super) struct Template {
    /// The running member's line, with a client port.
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

        let port = member.address.as_ref().map(|address| address.port);
        Ok(Template::new(line.clone(), &text, port))
    }

    /// `reached_at`: the port at which the member has responded.
    fn new(mut model: ServerLine, zoo_cfg: &[u8], reached_at: Option<u16>) -> Template {
        let entries = properties::parse(zoo_cfg).unwrap_or_default().into_iter();
        // The last of several values counts.
        let mut settings = BTreeMap::from_iter(entries.map(|entry| (entry.key, entry.value)));

        if !model.has_client_ports() {
            let listen =
                |key: &str, port| ListenAddress::new(settings.get(key).map(String::as_str), port);
            let port = |key: &str| settings.get(key)?.parse().ok();
            if let (None, Some(secure)) = (port("clientPort"), port("secureClientPort")) {
                model.secure_client = Some(listen("secureClientPortAddress", secure));
            } else if let Some(plain) = port("clientPort").or(reached_at) {
                model.client = Some(listen("clientPortAddress", plain));
            }
        }

        settings.retain(|key, _| !is_membership_key(key) && !OWN_KEYS.contains(&key.as_str()));
        Template { model, settings }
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
        if self.settings.is_empty() {
            text += &format!(
                "# Add all settings of server {from}, except for the server lines, clientPort and dynamicConfigFile.\n\
                 reconfigEnabled=true\n"
            );
            if let Some(digest) = &super_digest {
                text += &format!("{SUPER_DIGEST}={digest}\n");
            }
        }

        let new_line = membership.servers.get(&id);
        let new_host = new_line.and_then(|line| Some(&line.addresses.first()?.host));
        let has_secure_port = new_line.is_some_and(|line| line.secure_client.is_some());
        let is_in_line = |key: &str| has_secure_port && key.starts_with("secureClientPort");
        for (key, value) in self.settings.iter().filter(|(key, _)| !is_in_line(key)) {
            let is_address = ADDRESS_KEYS.iter().any(|name| key.ends_with(name));
            let known = if value == HIDDEN {
                super_digest
                    .as_ref()
                    .filter(|_| key.ends_with(SUPER_DIGEST))
            } else if is_address && Self::is_own_address(value) {
                new_host.or(Some(value))
            } else {
                Some(value)
            };

            let line = properties::write([(key.as_str(), known.map_or("", String::as_str))]);
            text += &match known {
                Some(_) => line,
                None => format!("# Secret, to be copied from server {from}: {line}"),
            };
        }

        text + &membership.file_lines().join("\n") + "\n"
    }

    /// Whether the address belongs to the running member alone. The wildcard and 127.0.0.1 work on every machine.
    fn is_own_address(host: &str) -> bool {
        let is_local = ["localhost", "127.0.0.1", "::1"].contains(&host);
        !is_local && !ListenAddress::new(Some(host), 0).is_wildcard()
    }

    fn algorithm(&self) -> Option<Algorithm> {
        let mut settings = self.settings.iter();
        let setting = settings.find(|(key, _)| key.ends_with(".digestAlg"));
        Algorithm::from_name(setting.map_or("SHA1", |(_, name)| name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::voters;

    fn template(zoo_cfg: &str) -> Template {
        let model = voters(1).servers[&ServerId(1)].clone();
        Template::new(model, zoo_cfg.replace(' ', "\n").as_bytes(), Some(99))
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
        assert!(ports("").ends_with("participant;0.0.0.0:99"));
    }
}

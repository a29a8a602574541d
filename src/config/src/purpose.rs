//! What a configuration is loaded for, which decides the errors that matter.
//!
//! A tool may lack the JVM flags of the server's service. Then many settings are invalid for the
//! tool, although the server runs with them. Java's tools read no zoo.cfg.

use crate::build::cluster::MY_ID;
use crate::{Config, ConfigError, is_membership_key};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// Running the server, or predicting its start.
    Server,
    /// Using the server's files, or finding its client ports. Settings with an error have their
    /// default.
    Files,
    /// As `Files`, and also connecting to the election ports of the other members.
    Members,
}

/// The keys that say where the files are, who the members are, and on which ports the server
/// listens.
const OF_FILES: [&str; 10] = [
    "dataDir",
    "dataLogDir",
    MY_ID,
    "dynamicConfigFile",
    "standaloneEnabled",
    "reconfigEnabled",
    "multiAddress.enabled",
    "clientPort",
    "clientPortAddress",
    "secureClientPortAddress",
];

impl Purpose {
    /// Whether `error` makes the partly read `config` unfit for this purpose.
    pub(crate) fn fails_with(self, error: &ConfigError, config: &Config) -> bool {
        let Some(key) = error.key.as_deref() else {
            return true;
        };

        // This key also gets the errors of the key stores, which leave the port known.
        let lacks_secure_port = key == "secureClientPort" && config.secure_client_address.is_none();
        let is_of_files = OF_FILES.contains(&key) || is_membership_key(key) || lacks_secure_port;
        match self {
            Purpose::Server => true,
            Purpose::Files => is_of_files,
            Purpose::Members => is_of_files || protects_members(key),
        }
    }
}

impl ConfigError {
    /// Whether the error is about TLS or logins, which ZooKeeper's sites often complete with JVM
    /// flags.
    pub fn may_lack_flag(&self) -> bool {
        self.key.as_deref().is_some_and(|key| {
            let protects_clients = matches!(key, "secureClientPort" | "client.portUnification")
                || key.starts_with("enforce.auth.");
            protects_clients || protects_members(key)
        })
    }
}

fn protects_members(key: &str) -> bool {
    matches!(key, "sslQuorum" | "portUnification")
        || key.starts_with("ssl.quorum.")
        || key.starts_with("quorum.auth.")
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::fs;

    use super::*;
    use crate::SystemProperties;

    #[test]
    fn a_tool_fails_only_for_a_setting_that_it_needs() {
        // With each line: whether the tools for files, and those that ask members, still work.
        let cases = [
            ("secureClientPort=2182", true, true),
            (
                "enforce.auth.enabled=true\nenforce.auth.schemes=sasl",
                true,
                true,
            ),
            ("maxClientCnxns=many", true, true),
            ("quorum.auth.enableSasl=true", true, false),
            ("sslQuorum=true", true, false),
            ("secureClientPort=many", false, false),
            ("server.3=nonsense", false, false),
        ];
        for (line, has_files, has_members) in cases {
            let dir = tempfile::tempdir().unwrap();
            let file = dir.path().join("zoo.cfg");
            let text = format!(
                "dataDir={}\ninitLimit=5\nsyncLimit=2\nserver.1=a:1:2\nserver.2=b:1:2\n{line}",
                dir.path().display()
            );
            fs::write(&file, text).unwrap();
            fs::write(dir.path().join("myid"), "1").unwrap();

            let works =
                |purpose| Config::load_for(purpose, &file, &SystemProperties::default()).is_ok();
            let purposes = [Purpose::Server, Purpose::Files, Purpose::Members];
            assert_eq!(
                purposes.map(works),
                [false, has_files, has_members],
                "{line}"
            );
        }
    }
}

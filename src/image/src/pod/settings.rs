//! Filters the chart's value `configuration`, whose lines are appended to the generated zoo.cfg and
//! so override it.

#![deny(clippy::disallowed_methods)]

use std::path::Path;

use anyhow::{Result, ensure};
use config::{is_membership_key, properties};

use crate::zoo_cfg::ZooCfg;

/// The keys that the chart needs for its membership and its probes.
const RESERVED: [&str; 9] = [
    "admin.enableServer",
    "admin.serverAddress",
    "admin.serverPort",
    "clientPortAddress",
    "db.autocreate",
    "dynamicConfigFile",
    "peerType",
    "reconfigEnabled",
    "standaloneEnabled",
];

#[derive(Debug, Default)]
pub(super) struct Filtered {
    pub text: String,
    pub ignored_keys: Vec<String>,
}

pub(super) fn filter(configuration: &[u8], generated: &ZooCfg) -> Result<Filtered> {
    let is_set_by_chart = |key: &str| {
        is_membership_key(key) || RESERVED.contains(&key) || key.ends_with(".superDigest")
    };

    let mut filtered = Filtered::default();
    for entry in properties::parse(configuration)? {
        let value = entry.value.as_str();
        match entry.key.as_str() {
            // Ignoring another directory would leave its data behind.
            key @ ("dataDir" | "dataLogDir" | "clientPort") => {
                let own = generated.get(key).unwrap_or_default();
                ensure!(
                    Path::new(value) == Path::new(own),
                    "{key}={value} contradicts the chart's {key}={own}"
                );
            }
            key if is_set_by_chart(key) => filtered.ignored_keys.push(key.to_owned()),
            key @ "4lw.commands.whitelist" => {
                filtered.text += &properties::write([(key, &*with_conf(value))])
            }
            key => filtered.text += &properties::write([(key, value)]),
        }
    }
    Ok(filtered)
}

/// Adds the four-letter command with which pods ask each other for the members.
pub(super) fn with_conf(whitelist: &str) -> String {
    format!("{whitelist}, conf")
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::variables::{Image, Variables};

    fn filtered(text: &str) -> Result<Filtered> {
        let generated = crate::zoo_cfg::generate(
            Image::Bitnami,
            &Variables::default(),
            "/d".as_ref(),
            "/l".as_ref(),
        );
        filter(text.as_bytes(), &generated?)
    }

    #[test]
    fn keys_of_the_chart_are_left_out() {
        let kept = filtered("dataDir = /d/\n# a\nserver.9:a:1:2\n  peerType observer\n4lw.commands.whitelist=srvr\na=b\\\nc").unwrap();
        assert_eq!(kept.text, "4lw.commands.whitelist=srvr, conf\na=bc\n");
        assert_eq!(kept.ignored_keys, ["server.9", "peerType"]);
    }

    #[test]
    fn another_directory_is_refused() {
        let error = filtered("dataLogDir=/other").unwrap_err();
        assert_eq!(
            error.to_string(),
            "dataLogDir=/other contradicts the chart's dataLogDir=/l"
        );
    }
}

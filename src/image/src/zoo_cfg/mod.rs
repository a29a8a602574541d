//! Translates the variables of the three images into a zoo.cfg and a JAAS file, without I/O.
//!
//! The variables of all images work together, and the image only selects the defaults. An unknown
//! variable causes a warning, or stops the start if its name suggests authentication, ACLs or TLS.
//!
//! If the user and a feature such as `ZOO_ENABLE_AUTH` both set a key, the user's value wins,
//! unless that value would weaken logins or TLS. A JVM flag never wins, because in ZooKeeper a line
//! of zoo.cfg overrides a flag, and `JVMFLAGS` may be meant for the shell. The start logs each
//! setting of the user that a feature overrides.

#![deny(clippy::disallowed_methods)]

mod tables;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fmt;
use std::num::NonZero;
use std::path::Path;

use anyhow::{Result, bail, ensure};
use config::SystemProperties;
pub(crate) use tables::ID_VARIABLES;
use tables::{
    FEATURES, Feature, IRREGULAR, JaasSection, KEYS, LOG_LEVEL_VARIABLES, NUMBERED,
    OTHER_VARIABLES, SECURITY_WORDS, TLS_KEYS, WHITELIST_OF_3_4,
};

use crate::variables::{Image, Variables};

/// A generated zoo.cfg. As in the other images, the values are written without escapes.
#[derive(Default)]
pub(crate) struct ZooCfg {
    settings: BTreeMap<String, String>,
    pub member_lines: Vec<String>,
    /// The variables that have no effect.
    pub ignored: Vec<String>,
    /// One line for the log for each setting of the user that has lost to a feature or to another.
    pub overridden: Vec<String>,
}

pub(crate) fn generate(
    image: Image,
    variables: &Variables,
    data_dir: &Path,
    log_dir: &Path,
) -> Result<ZooCfg> {
    if let Some(value) = variables.get("ALLOW_ANONYMOUS_LOGIN") {
        ensure!(
            variables.is_on("ALLOW_ANONYMOUS_LOGIN") || variables.is_on("ZOO_ENABLE_AUTH"),
            "ALLOW_ANONYMOUS_LOGIN={value} needs ZOO_ENABLE_AUTH=yes: without it anybody may connect"
        );
    }

    let mut config = ZooCfg::default();
    for (key, value) in tables::defaults(image) {
        config.set(key, value);
    }
    config.set("dataDir", data_dir.display());
    config.set("dataLogDir", log_dir.display());

    for (name, value) in variables
        .iter()
        .filter(|(name, value)| !is_for_a_service(name, value))
    {
        config.apply_variable(name, value)?;
    }
    config.keep_defaults_of_3_4(image, variables, data_dir);

    for feature in enabled_features(variables) {
        config.apply_feature(feature, variables);
    }

    // By default the AdminServer listens only on loopback. In a container, publishing the port
    // decides who reaches it.
    if config.get("admin.enableServer") == Some("true") {
        config.set_default("admin.serverAddress", "0.0.0.0");
    }
    config.member_lines = member_lines(image, variables, config.get("clientPort"));
    Ok(config)
}

impl ZooCfg {
    pub(crate) fn get(&self, key: &str) -> Option<&str> {
        self.settings
            .get(key)
            .map(String::as_str)
            .filter(|value| !value.is_empty())
    }

    pub(crate) fn set(&mut self, key: &str, value: impl fmt::Display) {
        self.settings.insert(key.to_owned(), value.to_string());
    }

    fn set_default(&mut self, key: &str, value: &str) {
        if self.get(key).is_none() {
            self.set(key, value);
        }
    }

    /// Sets the keys that one variable stands for. An unknown variable of the images is recorded as
    /// ignored, or fails if the name suggests a restriction of access.
    fn apply_variable(&mut self, name: &str, value: &str) -> Result<()> {
        if name == "ZOO_CFG_EXTRA" {
            for entry in value.split_ascii_whitespace() {
                let (key, value) = entry.split_once(['=', ':']).unwrap_or((entry, entry));
                self.set(key, value);
            }
        } else if let Some(key) = name.strip_prefix("ZOO_CFG_") {
            self.set(&key.replace('_', "."), value);
        } else if let Some(provider) = name.strip_prefix("ZOOKEEPER_AUTH_PROVIDER_") {
            self.set(&format!("authProvider.{}", provider.to_lowercase()), value);
        } else if is_read_elsewhere(name) {
            // Nothing to set, and nothing to warn of.
        } else if let Some(rest) = name
            .strip_prefix("ZOO_")
            .or(name.strip_prefix("ZOOKEEPER_"))
        {
            match key_of(rest) {
                Some(key) => self.set(&key, as_in_java(name, value)),
                None if may_restrict_access(name, value) => {
                    bail!("{name} is unknown here, and it would not be safe to ignore it")
                }
                None => self.ignored.push(name.to_owned()),
            }
        } else if name.starts_with("KAFKA_") || name == "ZK_SERVER_HEAP" {
            self.ignored.push(name.to_owned());
        }
        Ok(())
    }

    /// Sets the keys of an enabled feature, and records each conflict with a setting or a flag of
    /// the user. No image has a default for a feature's key, so a value that is already set is the
    /// user's.
    fn apply_feature(&mut self, feature: &Feature, variables: &Variables) {
        let flags = SystemProperties::new(|name| variables.get(name).unwrap_or("").into(), []);
        let switch = feature.switch;
        let options = feature
            .options
            .iter()
            .filter_map(|(name, key)| Some((*key, variables.get(name)?)));

        for (key, own) in BTreeMap::from_iter(feature.settings.iter().copied().chain(options)) {
            let option = feature.option_for(key);
            let flag = flags.get(&format!("zookeeper.{key}"));
            let conflict = Conflict::find(key, own, self.get(key), flag);

            let advice = option.map_or(String::new(), |name| format!(". Set {name} instead"));
            let notice = match conflict {
                Conflict::None => None,
                // The user has given two values, and one may be a leftover.
                Conflict::UserWins => option
                    .filter(|name| variables.get(name).is_some())
                    .map(|name| format!("your {key} overrides {name}")),
                Conflict::UserLoses => Some(format!(
                    "{switch} overrides your {key}, which would weaken logins or TLS{advice}"
                )),
                Conflict::FlagLoses => Some(format!(
                    "{switch} overrides the JVM flag -Dzookeeper.{key}, which applies only to the \
                     shell{advice}"
                )),
            };
            self.overridden.extend(notice);

            if conflict != Conflict::UserWins {
                self.set(key, own);
            }
        }
    }

    /// Applies the defaults of 3.4 if the variables or the data directory come from such an image.
    /// ZooKeeper 3.4 had no AdminServer that other hosts could reach, and allowed most four-letter
    /// commands.
    fn keep_defaults_of_3_4(&mut self, image: Image, variables: &Variables, data_dir: &Path) {
        // The official image of 3.4 added the client port itself.
        let lacks_port = image == Image::Official
            && variables
                .get("ZOO_SERVERS")
                .is_some_and(|servers| !servers.contains(';'))
            && self
                .get("clientPort")
                .or(self.get("secureClientPort"))
                .is_none();
        if lacks_port {
            self.set("clientPort", official_port(variables));
        }

        if lacks_port || data_dir.to_string_lossy().starts_with("/opt/zookeeper-3.4") {
            self.set_default("admin.serverAddress", "127.0.0.1");
            let has_whitelist = |name| {
                variables
                    .get(name)
                    .is_some_and(|flags| flags.contains("4lw.commands"))
            };
            if !has_whitelist("JVMFLAGS") && !has_whitelist("SERVER_JVMFLAGS") {
                self.set_default("4lw.commands.whitelist", WHITELIST_OF_3_4);
            }
        }
    }
}

impl fmt::Display for ZooCfg {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (key, value) in &self.settings {
            writeln!(f, "{key}={value}")?;
        }
        self.member_lines
            .iter()
            .try_for_each(|line| writeln!(f, "{line}"))
    }
}

/// Whether the user or a JVM flag contradicts a feature's setting, and whose value applies.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Conflict {
    None,
    UserWins,
    UserLoses,
    FlagLoses,
}

impl Conflict {
    /// Compares the feature's `own` value of `key` with the user's setting, or without such a
    /// setting with the value of a JVM flag. The user wins unless the user's value is weaker, and a
    /// flag never wins.
    fn find(key: &str, own: &str, users: Option<&str>, flag: Option<&str>) -> Conflict {
        match (users, flag) {
            (Some(users), _) if users == own => Conflict::None,
            (Some(users), _) if is_weaker(key, users, own) => Conflict::UserLoses,
            (Some(_), _) => Conflict::UserWins,
            (None, Some(flag)) if flag != own => Conflict::FlagLoses,
            (None, _) => Conflict::None,
        }
    }
}

/// Whether the user's value demands less than the feature's own: a switch is off, the TLS port is
/// closed, or fewer peers need a certificate. Another port, store or password is not weaker.
fn is_weaker(key: &str, users: &str, own: &str) -> bool {
    let rank = |value: &str| {
        let mut levels = ["none", "want", "need"].iter();
        levels.position(|level| level.eq_ignore_ascii_case(value))
    };
    match key {
        "ssl.clientAuth" | "ssl.quorum.clientAuth" => rank(users) < rank(own),
        "secureClientPort" => users.parse::<NonZero<u16>>().is_err(),
        _ if key.starts_with("ssl.") || key.starts_with("metricsProvider.") => false,
        _ => !users.eq_ignore_ascii_case(own),
    }
}

/// Whether Kubernetes has set this variable for a service, which may be called zookeeper.
fn is_for_a_service(name: &str, value: &str) -> bool {
    let port = name
        .rsplit_once("_PORT_")
        .and_then(|(_, rest)| rest.split_once('_'));
    value.starts_with("tcp://")
        || name.ends_with("_SERVICE_HOST")
        || name.contains("_SERVICE_PORT")
        || port.is_some_and(|(port, _)| port.parse::<u16>().is_ok())
}

fn is_read_elsewhere(name: &str) -> bool {
    let is_in = |pairs: tables::Pairs| pairs.iter().any(|(variable, _)| *variable == name);
    let is_of_feature = |feature: &Feature| {
        let mut sections = feature
            .logins
            .iter()
            .flat_map(|logins| [&logins.server, &logins.client]);
        feature.switch == name
            || is_in(feature.options)
            || sections.any(|section| [section.user, section.password].contains(&name))
    };

    let is_directory = name.starts_with("ZOO_") && name.ends_with("_DIR");
    let is_listed = [&ID_VARIABLES[..], &LOG_LEVEL_VARIABLES, &OTHER_VARIABLES]
        .concat()
        .contains(&name);
    is_directory || is_listed || is_in(NUMBERED) || FEATURES.iter().any(is_of_feature)
}

/// The key that a variable sets. `name` is without `ZOO_` or `ZOOKEEPER_`, and its underscores do
/// not matter.
fn key_of(name: &str) -> Option<String> {
    let letters = name.replace('_', "");
    let has_the_letters = |known: &str| known.replace(['_', '.'], "").to_uppercase() == letters;
    if let Some((_, key)) = IRREGULAR.iter().find(|(known, _)| has_the_letters(known)) {
        return Some(key.to_string());
    }

    let tls = TLS_KEYS
        .iter()
        .flat_map(|key| [format!("ssl.{key}"), format!("ssl.quorum.{key}")]);
    KEYS.iter()
        .map(|key| key.to_string())
        .chain(tls)
        .find(|key| has_the_letters(key))
}

/// Translates Bitnami's booleans.
fn as_in_java<'a>(name: &str, value: &'a str) -> &'a str {
    match &*value.to_lowercase() {
        "yes" if name.starts_with("ZOO_") => "true",
        "no" if name.starts_with("ZOO_") => "false",
        "1" if name == "ZOO_FIPS_MODE" => "true",
        _ => value,
    }
}

fn may_restrict_access(name: &str, value: &str) -> bool {
    SECURITY_WORDS.iter().any(|word| name.contains(word))
        && !matches!(&*value.to_lowercase(), "no" | "false")
}

/// Returns the client port of the official image: `ZOO_PORT`, or 2181. For a service called zoo,
/// Kubernetes sets `ZOO_PORT=tcp://...`, which does not count.
fn official_port(variables: &Variables) -> u16 {
    variables.parse("ZOO_PORT").unwrap_or(2181)
}

fn member_lines(image: Image, variables: &Variables, client_port: Option<&str>) -> Vec<String> {
    let mut lines = match variables.get("ZOO_SERVERS") {
        // The official image lists whole lines.
        Some(lines) if lines.contains('=') => {
            lines.split_ascii_whitespace().map(str::to_owned).collect()
        }
        None if image == Image::Official => {
            vec![format!(
                "server.1=localhost:2888:3888;{}",
                official_port(variables)
            )]
        }
        _ => bitnami_member_lines(
            &variables.list("ZOO_SERVERS"),
            client_port.unwrap_or("2181"),
        ),
    };

    for (name, key) in NUMBERED {
        let items = variables.list(name).into_iter().zip(1..);
        lines.extend(items.map(|(item, number)| format!("{key}.{number}={item}")));
    }
    lines
}

/// Converts Bitnami's `ZOO_SERVERS` to `server.N` lines. Each item is `host:2888:3888::ID`, or has
/// its position as the id. A single item means a standalone server.
fn bitnami_member_lines(items: &[&str], client_port: &str) -> Vec<String> {
    if items.len() < 2 {
        return Vec::new();
    }
    let line = |(item, position): (&&str, u32)| match item.rsplit_once("::") {
        Some((address, id)) => format!("server.{id}={address};{client_port}"),
        None => format!("server.{position}={item};{client_port}"),
    };
    items.iter().zip(1..).map(line).collect()
}

fn enabled_features(variables: &Variables) -> impl Iterator<Item = &'static Feature> {
    FEATURES
        .iter()
        .filter(|feature| variables.is_on(feature.switch))
}

/// The JAAS file that the variables ask for, which may be empty.
pub(crate) fn jaas(variables: &Variables) -> Result<String> {
    const MODULE: &str = "org.apache.zookeeper.server.auth.DigestLoginModule";
    let section = |name, options: String| format!("{name} {{ {MODULE} required\n{options}; }};\n");

    let mut text = String::new();
    for logins in enabled_features(variables).flat_map(|feature| &feature.logins) {
        text += &section(logins.server.name, accounts(variables, &logins.server)?);

        let JaasSection {
            name,
            user,
            password,
        } = logins.client;
        if variables.get(user).is_some() || !logins.is_client_optional {
            let value = |name| quoted(variables.get(name).unwrap_or_default());
            text += &section(
                name,
                format!("username={} password={}", value(user), value(password)),
            );
        }
    }
    Ok(text)
}

fn accounts(variables: &Variables, section: &JaasSection) -> Result<String> {
    let users = variables.list(section.user);
    let passwords = variables.list(section.password);
    ensure!(
        !users.is_empty(),
        "{} names nobody who may log in",
        section.user
    );
    ensure!(
        users.len() == passwords.len(),
        "{} and {} are not of the same length",
        section.user,
        section.password
    );

    let lines = users
        .iter()
        .zip(passwords)
        .map(|(user, password)| format!("user_{user}={}", quoted(password)));
    Ok(Vec::from_iter(lines).join("\n"))
}

fn quoted(text: &str) -> String {
    format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""))
}

/// The value for `RUST_LOG`: its own, or else Log4j's level.
pub(crate) fn log_level(variables: &Variables) -> Option<String> {
    if let Some(own) = variables.get("RUST_LOG") {
        return Some(own.to_owned());
    }

    let level = variables.first(&LOG_LEVEL_VARIABLES)?.split(',').next()?;
    match &*level.to_uppercase() {
        "" => None,
        "FATAL" => Some("error".to_owned()),
        "ALL" => Some("trace".to_owned()),
        _ => Some(level.to_owned()),
    }
}

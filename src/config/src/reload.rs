//! Decides what a running server takes from a changed zoo.cfg. The table of keys says which
//! settings can be reloaded. Java has no counterpart, apart from a few setters in JMX.
//!
//! The file may be half-written, and such a file is often valid. So a reload opens nothing because
//! a key is missing, and does not replace an invalid value with the default, as a start does.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use proto::four_letter::Command;

use crate::diagnostics::{Diagnostics, Invalid};
use crate::keys::{Key, Reload, Restart};
use crate::settings::{Reader, Setting, Settings};
use crate::{Config, ConfigSource, Secret, build, dynamic, redact};

/// The settings that can change while the server runs. None may size memory or time a lease.
#[derive(Debug, Clone, Default)]
pub struct Reloadable {
    /// Per remote address; 0: no limit.
    pub connections_per_ip_max: u32,
    /// Per listener; 0: no limit.
    pub connections_max: u32,
    /// Includes the commands that are always allowed.
    pub four_letter_whitelist: BTreeSet<Command>,
    /// A connection must authenticate with one of these schemes, which are in lower case. Empty: no
    /// enforcement.
    pub enforced_schemes: Arc<[String]>,
    /// `super:<base64 of the hash>`
    pub super_digest: Option<Secret>,
    pub x509_super_user: Option<String>,
    /// `superUser` and `superUser.*`: SASL ids.
    pub sasl_super_users: Vec<String>,
    pub enforce_quota: bool,
    pub slow_request_threshold: Duration,
}

impl Reloadable {
    pub fn enforces_sasl(&self) -> bool {
        self.enforced_schemes.iter().any(|scheme| scheme == "sasl")
    }
}

/// A setting that differs between two configurations. Displays neither a secret nor a user.
pub struct SettingChange<'a> {
    /// As in the table of keys, so `superUser.*` for each key of that family.
    pub key: &'static str,
    pub(crate) restart: Restart,
    new: Option<&'a Setting>,
}

impl fmt::Display for SettingChange<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let key = self.key;
        match self.new {
            None => write!(f, "a line for {key} is removed"),
            Some(_) if redact::is_private(key) => write!(f, "{key} has changed"),
            Some(new) => write!(f, "{key} is now {}", new.value),
        }
    }
}

impl Config {
    /// The configuration that is in force after this one has reloaded `on_disk`.
    pub fn reloaded(&self, on_disk: &Config) -> Result<Config, Invalid> {
        let source = self.source.merged(&on_disk.source);
        let mut found = Diagnostics::default();
        let mut reader = Reader::new(&source.settings, &mut found);
        // An enforced scheme needs a provider in the running server, whatever the file says.
        let reloadable = build::reloadable(&self.auth, self.read_only_mode, &mut reader);
        let mut sasl = self.sasl.clone();
        sasl.super_password = build::super_password(&mut reader);

        let text = &on_disk.source.text;
        let unfinished_line = (!text.ends_with(['\n', '\r'])).then(|| text.lines().count() as u32);
        let warnings = std::mem::take(&mut found.findings);

        let changes = self.source.changes_to(&source);
        for Setting { key, origin, .. } in changes.iter().filter_map(|change| change.new) {
            // The first letters of a user or a password would admit somebody else.
            let may_be_truncated = unfinished_line.is_some() && origin.line() == unfinished_line;
            if may_be_truncated && redact::is_private(key.name) {
                let why = "the value may be truncated: end the line with a line break";
                found.error(origin, key.name, why);
            } else if warnings.iter().any(|one| one.line == origin.line()) {
                found.error(origin, key.name, "the value is invalid");
            }
        }

        if !found.errors.is_empty() {
            return Err(found);
        }
        Ok(Config {
            source,
            reloadable,
            sasl,
            ..self.clone()
        })
    }

    /// The keys whose values in `on_disk` a reload would apply.
    pub fn keys_awaiting_reload(&self, on_disk: &Config) -> BTreeSet<String> {
        let merged = self.source.merged(&on_disk.source);
        let changes = self.source.changes_to(&merged);
        changes.iter().map(|one| one.key.to_owned()).collect()
    }

    /// The keys whose values in `on_disk` only a restart would apply, without those that
    /// reconfigurations maintain.
    pub fn keys_awaiting_restart(&self, on_disk: &Config) -> BTreeSet<String> {
        let own = [self, on_disk].into_iter().filter_map(Config::own_line);
        let own = Vec::from_iter(own.cloned());
        let merged = self.source.merged(&on_disk.source);
        let mut changes = merged.changes_to(&on_disk.source);
        changes.retain(|one| !(self.reconfig_enabled && dynamic::is_moved(one.key, &own)));
        changes.iter().map(|one| one.key.to_owned()).collect()
    }
}

impl ConfigSource {
    pub fn changes_to<'a>(&'a self, new: &'a ConfigSource) -> Vec<SettingChange<'a>> {
        let changes = self.pairs(new).filter_map(|(_, old, new)| {
            let &Key {
                name: key, restart, ..
            } = old.or(new)?.key;
            let differs = old.map(|old| &old.value) != new.map(|new| &new.value);
            differs.then_some(SettingChange { key, restart, new })
        });
        changes.collect()
    }

    /// These settings, with what a reload takes from `on_disk`.
    fn merged(&self, on_disk: &ConfigSource) -> ConfigSource {
        let settings = self.pairs(on_disk).filter_map(|(name, old, new)| {
            let chosen = match old.or(new)?.key.reload {
                Reload::Never => old,
                Reload::OnChangeOrRemoval if new.is_none() => None,
                // A system property does not take the place of a missing line.
                _ => new.filter(|new| new.origin.line().is_some()).or(old),
            };
            Some((name.to_owned(), chosen?.clone()))
        });

        let settings = Settings::from_iter(settings);
        ConfigSource {
            dynamic_files: self.dynamic_files.clone(),
            path: self.path.clone(),
            text: on_disk.text.clone(),
            properties: redact::properties(&settings),
            settings,
        }
    }

    /// Each name that either source sets, with its setting here and in `other`.
    fn pairs<'a>(
        &'a self,
        other: &'a ConfigSource,
    ) -> impl Iterator<Item = (&'a str, Option<&'a Setting>, Option<&'a Setting>)> {
        let both = self.settings.iter().chain(other.settings.iter());
        let names = BTreeSet::from_iter(both.map(|(name, _)| name));
        let pair = |name| (name, self.settings.get(name), other.settings.get(name));
        names.into_iter().map(pair)
    }
}

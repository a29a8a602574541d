//! Merges the keys and values of all sources into one value per known key, with its origin. Reports
//! each key that is unknown, misspelled, rejected or without effect.
//!
//! Knows spellings and precedence, but not what a value means. Corresponds to the dispatch in
//! Java's `QuorumPeerConfig.parseProperties`: the file takes precedence over system properties.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use base::time::millis;

use crate::diagnostics::{Diagnostics, Origin};
use crate::keys::{self, Found, Key, Verdict};
use crate::system_properties::SystemProperties;
use crate::{Impact, Secret, redact, values};

pub(crate) const MILLISECONDS: &str = "a number of milliseconds";
pub(crate) const COUNT: &str = "a whole number";
pub(crate) const BYTES: &str = "a number of bytes";
pub(crate) const KILOBYTES: &str = "a number of kilobytes";
pub(crate) const INT: RangeInclusive<i64> = i32::MIN as i64..=i32::MAX as i64;
pub(crate) const NATURAL: RangeInclusive<i64> = 0..=i32::MAX as i64;
pub(crate) const POSITIVE: RangeInclusive<i64> = 1..=i32::MAX as i64;
pub(crate) const LONG: RangeInclusive<i64> = i64::MIN..=i64::MAX;

/// The effective value of a key.
#[derive(Debug, Clone)]
pub(crate) struct Setting {
    pub key: &'static Key,
    pub value: String,
    pub origin: Origin,
}

/// The settings by their names in zoo.cfg.
#[derive(Debug, Clone, Default)]
pub(crate) struct Settings {
    values: BTreeMap<String, Setting>,
}

impl FromIterator<(String, Setting)> for Settings {
    fn from_iter<I: IntoIterator<Item = (String, Setting)>>(all: I) -> Settings {
        let values = BTreeMap::from_iter(all);
        Settings { values }
    }
}

/// A raw key and value, from a file or from the arguments.
#[derive(Debug, Clone)]
pub(crate) struct RawSetting {
    pub key: String,
    pub value: String,
    pub origin: Origin,
}

impl Settings {
    pub(crate) fn resolve(
        given: Vec<RawSetting>,
        properties: &SystemProperties,
        diagnostics: &mut Diagnostics,
    ) -> Settings {
        let mut settings = Settings::default();
        for line in given {
            settings.take_line(line, diagnostics);
        }
        for (name, value) in properties.iter() {
            settings.take_property(name, value, diagnostics);
        }
        for (variable, flag) in &properties.dropped {
            settings.report_dropped(variable, flag, diagnostics);
        }
        settings
    }

    pub(crate) fn get(&self, name: &str) -> Option<&Setting> {
        self.values.get(name)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&str, &Setting)> {
        self.values
            .iter()
            .map(|(name, setting)| (name.as_str(), setting))
    }

    /// System properties first, then in the order of the file.
    pub(crate) fn by_line(&self) -> Vec<(&str, &Setting)> {
        let mut all: Vec<_> = self.iter().collect();
        all.sort_by_key(|(_, setting)| setting.origin.line());
        all
    }

    /// All settings whose key starts with `prefix`, with the prefix stripped.
    pub(crate) fn family(&self, prefix: &'static str) -> impl Iterator<Item = (&str, &Setting)> {
        let from = self.values.range(prefix.to_owned()..);
        from.map_while(move |(name, setting)| Some((name.strip_prefix(prefix)?, setting)))
    }

    fn take_line(&mut self, line: RawSetting, diagnostics: &mut Diagnostics) {
        let RawSetting {
            key: spelling,
            value,
            origin,
        } = line;

        // Java ignores such a line, so it must not take effect after a migration to this server.
        let unprefixed = spelling.strip_prefix("zookeeper.").and_then(keys::find);
        if let Some(Found { name, .. }) = unprefixed {
            let text = format!(
                "{spelling} has no effect, as with ZooKeeper: keys of this file have no zookeeper. prefix. \
                 Did you mean {name}?"
            );
            diagnostics.warn(&origin, text);
            return;
        }

        let Some(Found { key, name }) = keys::find(&spelling) else {
            let text = if redact::is_stray(&spelling, &value) {
                "unknown key without a value, it has no effect. The line is not shown, because it may be a secret".to_owned()
            } else {
                format!("{spelling}: {}", unknown("key", &spelling))
            };
            return diagnostics.add(Impact::UnknownKey, &origin, text);
        };
        let is_alias = name != spelling;
        if is_alias {
            diagnostics.add(
                Impact::Hint,
                &origin,
                format!("{spelling}: taken as {name}"),
            );
        }

        if let Some(earlier) = self.get(&name).map(|earlier| &earlier.origin) {
            if is_alias {
                let text = format!("{spelling}: ignored, {name} is set at {earlier}");
                return diagnostics.warn(&origin, text);
            }
            let text = format!("{spelling}: set before at {earlier}; the last value counts");
            diagnostics.warn(&origin, text);
        }

        if counts(key, &spelling, &origin, diagnostics) {
            self.values.insert(name, Setting { key, value, origin });
        }
    }

    /// Never prints a value, which may be a password.
    fn report_dropped(&self, variable: &str, flag: &str, diagnostics: &mut Diagnostics) {
        if flag.starts_with("-javaagent") {
            let text = format!(
                "-javaagent in {variable} has no effect, because there is no JVM. In place of a JMX exporter, set \
                 metricsProvider.className for Prometheus, but only once this server has left Java: with that setting, \
                 Java does not start unless it has the jar zookeeper-prometheus-metrics. See `ferrokeeper help migration \
                 replace-a-jmx-exporter`"
            );
            diagnostics.general(Impact::Warning, text);
            return;
        }

        if let Some((property, value)) = crate::system_properties::definition(flag)
            && let Some(Found { key, name }) = keys::find_property(&property)
            && key.is_read()
            && !self.values.contains_key(&name)
        {
            let text =
                format!("this server does not read {variable}. Put the flag into SERVER_JVMFLAGS");
            let origin = Origin::Property(property);
            if restricts_access(&name, &value) {
                let text = format!(
                    "{text}, or unset {variable} to start without this restriction of access"
                );
                diagnostics.error(&origin, &name, text);
            } else {
                diagnostics.warn(&origin, text);
            }
        }
    }

    fn take_property(&mut self, property: &str, value: &str, diagnostics: &mut Diagnostics) {
        let origin = Origin::Property(property.to_owned());
        let Some(Found { key, name }) = keys::find_property(property) else {
            if let Some(text) = unknown_property(property) {
                diagnostics.warn(&origin, text);
            }
            return;
        };

        if !self.values.contains_key(&name) && counts(key, property, &origin, diagnostics) {
            let value = value.to_owned();
            self.values.insert(name, Setting { key, value, origin });
        }
    }
}

/// Whether the server would admit more without this property.
fn restricts_access(name: &str, value: &str) -> bool {
    let is_true = value.eq_ignore_ascii_case("true");
    match name.replace("ssl.quorum.", "ssl.").as_str() {
        "sessionRequireClientSASLAuth"
        | "enforce.auth.enabled"
        | "admin.forceHttps"
        | "admin.needClientAuth"
        | "ssl.clientHostnameVerification"
        | "ssl.crl"
        | "ssl.ocsp"
        | "com.sun.net.ssl.checkRevocation" => is_true,
        "allowSaslFailedClients"
        | "DigestAuthenticationProvider.enabled"
        | "admin.enableServer"
        | "admin.snapshot.enabled"
        | "admin.restore.enabled" => !is_true,
        other => other == "ensembleAuthName",
    }
}

/// Whether the value is used. Warns if the key has no effect.
fn counts(key: &Key, spelling: &str, origin: &Origin, diagnostics: &mut Diagnostics) -> bool {
    if let Verdict::NoEffect(reason) = key.verdict {
        let text = format!("{spelling} has no effect in this server: {reason}");
        diagnostics.warn(origin, text);
    }
    key.is_read()
}

/// Why a key of zoo.cfg would have no effect.
#[derive(Debug, thiserror::Error)]
pub enum UnusedKey {
    #[error("{}", unknown("key", .0))]
    Unknown(String),
    #[error("no effect in this server: {0}")]
    NoEffect(&'static str),
}

pub fn check_key(spelling: &str) -> Result<(), UnusedKey> {
    let found = keys::find(spelling).ok_or_else(|| UnusedKey::Unknown(spelling.to_owned()))?;
    match found.key.verdict {
        Verdict::NoEffect(reason) => Err(UnusedKey::NoEffect(reason)),
        _ => Ok(()),
    }
}

fn unknown(what: &str, spelling: &str) -> String {
    match keys::nearest(spelling) {
        Some(nearest) => format!("unknown {what}, it has no effect. Did you mean {nearest}?"),
        None => format!("unknown {what}, it has no effect"),
    }
}

/// Properties of the JVM and its libraries. They are ignored without a warning, because nobody
/// expects an effect here.
const JVM_NAMES: &[&str] = &[
    "java.",
    "javax.",
    "jdk.",
    "sun.",
    "com.sun.",
    "user.",
    "file.",
    "os.",
    "io.netty.",
    "log4j",
    "logback.",
    "org.",
    "networkaddress.",
    "http.",
    "https.",
    "snappy",
    "line.",
];

fn unknown_property(property: &str) -> Option<String> {
    if JVM_NAMES.iter().any(|prefix| property.starts_with(prefix)) {
        return None;
    }

    let name = property.trim_prefix("zookeeper.");
    let Some(Found { key, name }) = keys::find(name) else {
        return Some(unknown("property", name));
    };
    Some(match key.property_name(&name) {
        Some(property) => format!("no effect under this name; the property is {property}"),
        None => format!("no effect as a system property; put {name} into zoo.cfg"),
    })
}

/// Reads typed values. An invalid value is an error if Java parses the key strictly. Where Java
/// falls back to the default, so does this reader, with a warning.
pub(crate) struct Reader<'a> {
    pub settings: &'a Settings,
    pub diagnostics: &'a mut Diagnostics,
    /// All names that were read, with their defaults. Tests find unread keys here, and generate the
    /// reference.
    #[cfg(test)]
    pub asked: BTreeMap<String, Option<String>>,
}

impl<'a> Reader<'a> {
    pub(crate) fn new(settings: &'a Settings, diagnostics: &'a mut Diagnostics) -> Self {
        Reader {
            settings,
            diagnostics,
            #[cfg(test)]
            asked: Default::default(),
        }
    }

    pub(crate) fn setting(&mut self, name: &str) -> Option<&'a Setting> {
        debug_assert_eq!(keys::find(name).map(|key| key.name).as_deref(), Some(name));
        #[cfg(test)]
        self.asked.entry(name.to_owned()).or_default();
        self.settings.get(name)
    }

    fn setting_or(&mut self, name: &str, _default: &dyn std::fmt::Display) -> Option<&'a Setting> {
        #[cfg(test)]
        self.asked
            .insert(name.to_owned(), Some(_default.to_string()));
        self.setting(name)
    }

    pub(crate) fn family(&mut self, prefix: &'static str) -> Vec<(&'a str, &'a Setting)> {
        #[cfg(test)]
        self.asked.insert(format!("{prefix}*"), None);
        self.settings.family(prefix).collect()
    }

    /// Warns at the place where the key is set. A key that is not set gets no warning.
    pub(crate) fn warn(&mut self, name: &str, text: impl Into<String>) {
        self.report(Impact::Warning, name, text);
    }

    /// Adds a finding at the place where the key is set.
    pub(crate) fn report(&mut self, impact: Impact, name: &str, text: impl Into<String>) {
        if let Some(setting) = self.settings.get(name) {
            self.diagnostics.add(impact, &setting.origin, text);
        }
    }

    /// Reports an error at the place where the key is set, or else for the whole configuration.
    pub(crate) fn error(&mut self, name: &str, why: impl Into<String>) {
        match self.settings.get(name) {
            Some(setting) => self.diagnostics.error(&setting.origin, name, why.into()),
            None => self.diagnostics.general_error(why),
        }
    }

    pub(crate) fn text(&mut self, name: &str) -> Option<&'a str> {
        self.setting(name).map(|setting| setting.value.as_str())
    }

    /// `None` if the key is missing or its value is empty.
    pub(crate) fn nonempty(&mut self, name: &str) -> Option<String> {
        Some(self.text(name)?.to_owned()).filter(|value| !value.is_empty())
    }

    pub(crate) fn nonempty_or(&mut self, name: &str, default: &str) -> String {
        self.nonempty(name).unwrap_or_else(|| default.to_owned())
    }

    pub(crate) fn secret(&mut self, name: &str) -> Option<Secret> {
        self.nonempty(name).map(Secret::new)
    }

    pub(crate) fn positive(&mut self, name: &str, default: i64) -> u32 {
        self.int(name, default, POSITIVE, COUNT) as u32
    }

    /// Reads milliseconds. A negative number counts as 0.
    pub(crate) fn duration(
        &mut self,
        name: &str,
        default: i64,
        range: RangeInclusive<i64>,
    ) -> Duration {
        millis(self.int(name, default, range, MILLISECONDS))
    }

    pub(crate) fn positive_duration(&mut self, name: &str, default: i64) -> Duration {
        self.duration(name, default, POSITIVE)
    }

    /// Reads a timeout. 0 and a negative number mean none, and count as Java's longest, which is 24
    /// days.
    pub(crate) fn timeout(&mut self, name: &str, default: i64) -> Duration {
        let timeout = self.duration_unless_zero(name, default, INT);
        timeout.unwrap_or(millis(i32::MAX))
    }

    /// `None` for 0 and for a negative number.
    pub(crate) fn duration_unless_zero(
        &mut self,
        name: &str,
        default: i64,
        range: RangeInclusive<i64>,
    ) -> Option<Duration> {
        Some(self.duration(name, default, range)).filter(|length| !length.is_zero())
    }

    /// `None` by default and for a negative number.
    pub(crate) fn duration_unless_negative(&mut self, name: &str) -> Option<Duration> {
        let count = self.int(name, -1, INT, MILLISECONDS);
        (count >= 0).then(|| millis(count))
    }

    /// A negative number counts as 0.
    pub(crate) fn count(&mut self, name: &str, default: i64) -> u32 {
        self.int(name, default, INT, COUNT).max(0) as u32
    }

    /// `None` by default, for 0 and for a negative number.
    pub(crate) fn limit(&mut self, name: &str) -> Option<u32> {
        Some(self.count(name, -1)).filter(|limit| *limit > 0)
    }

    /// Reads an integer. `what` describes the value in messages ("a number of milliseconds").
    pub(crate) fn int(
        &mut self,
        name: &str,
        default: i64,
        range: RangeInclusive<i64>,
        what: &str,
    ) -> i64 {
        let expected = format!("{what}{}", bounds(&range));
        self.parsed(name, default, &expected, |text| {
            values::integer(text).filter(|number| range.contains(number))
        })
    }

    pub(crate) fn decimal(&mut self, name: &str, default: f64) -> f64 {
        self.parsed(name, default, "a number", values::decimal)
    }

    /// Reads a value with a custom parser.
    pub(crate) fn parsed<T: std::fmt::Display>(
        &mut self,
        name: &str,
        default: T,
        expected: &str,
        parse: impl FnOnce(&str) -> Option<T>,
    ) -> T {
        let Some(setting) = self.setting_or(name, &default) else {
            return default;
        };
        if let Some(value) = parse(&setting.value) {
            return value;
        }

        let value = &setting.value;
        let message = format!("For input string: \"{value}\": expected {expected}");
        if setting.key.is_strict() {
            self.error(name, message);
        } else {
            let text = format!("{name}: {message}; the default of {default} is used");
            self.warn(name, text);
        }
        default
    }

    pub(crate) fn boolean(&mut self, name: &str, default: bool) -> bool {
        let Some(setting) = self.setting_or(name, &default) else {
            return default;
        };
        let value = setting.value.as_str();
        if value.eq_ignore_ascii_case("true") {
            return true;
        }

        if !value.eq_ignore_ascii_case("false") {
            if setting.key.is_strict() {
                let message =
                    format!("Invalid option {value} for {name}. Choose 'true' or 'false.'");
                self.error(name, message);
                // Already reported. Guessing a value could only lead to misleading errors.
                return default;
            }
            let text = format!("{name}: '{value}' counts as false. Choose true or false");
            self.warn(name, text);
        }
        false
    }

    /// Whether the value is exactly `word`. For switches that use a word other than true or false.
    pub(crate) fn is_word(&mut self, name: &str, word: &str) -> bool {
        let value = self.text(name).unwrap_or_default();
        let confusing = ["yes", "no", "true", "false", "on", "off", "0", "1"];
        let other = if word == "no" { "yes" } else { "no" };
        let is_exact = value == word || value == other;
        if !is_exact && confusing.contains(&&*value.to_ascii_lowercase()) {
            let text =
                format!("{name}: only the exact word {word} changes anything, not '{value}'");
            self.warn(name, text);
        }
        value == word
    }
}

fn bounds(allowed: &RangeInclusive<i64>) -> String {
    match (*allowed.start(), *allowed.end()) {
        (i64::MIN, i64::MAX) => String::new(),
        // If negative numbers mean "none", the lower bound is left out.
        (low, high) if low < -1 => format!(" up to {high}"),
        (low, i64::MAX) => format!(" of at least {low}"),
        (low, high) => format!(" from {low} to {high}"),
    }
}

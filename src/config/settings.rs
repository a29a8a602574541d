//! Merges the keys and values of all sources into one value per known key, with its origin. Reports each key that is
//! unknown, misspelled, rejected or without effect.
//!
//! Knows spellings and precedence, but not what a value means. Corresponds to the dispatch in Java's
//! `QuorumPeerConfig.parseProperties`: the file takes precedence over system properties.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use crate::diagnostics::{ConfigError, Level, Notice, Origin};
use crate::keys::{self, Found, Key, Verdict};
use crate::system_properties::SystemProperties;
use crate::values;

/// Collects errors and notices.
#[derive(Debug, Default)]
pub struct Diagnostics {
    pub errors: Vec<ConfigError>,
    pub notices: Vec<Notice>,
}

impl Diagnostics {
    pub fn warn(&mut self, origin: &Origin, text: impl Into<String>) {
        self.notices.push(Notice::at(Level::Warn, origin, text));
    }

    pub fn general(&mut self, level: Level, text: impl Into<String>) {
        self.notices.push(Notice::general(level, text));
    }

    pub fn error(&mut self, origin: &Origin, key: &str, message: impl Into<String>) {
        self.errors.push(ConfigError::at(origin, key, message));
    }
}

/// The effective value of a key.
#[derive(Debug, Clone)]
pub struct Setting {
    pub key: &'static Key,
    pub value: String,
    pub origin: Origin,
}

/// The settings by their names in zoo.cfg.
#[derive(Debug, Default)]
pub struct Settings {
    values: BTreeMap<String, Setting>,
}

/// A raw key and value, from a file or from the arguments.
#[derive(Debug, Clone)]
pub struct RawSetting {
    pub key: String,
    pub value: String,
    pub origin: Origin,
}

impl Settings {
    pub fn resolve(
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

    pub fn get(&self, name: &str) -> Option<&Setting> {
        self.values.get(name)
    }

    pub fn iter(&self) -> impl Iterator<Item = (&str, &Setting)> {
        self.values
            .iter()
            .map(|(name, setting)| (name.as_str(), setting))
    }

    /// All settings whose key starts with `prefix`, with the prefix stripped.
    pub fn family(&self, prefix: &str) -> impl Iterator<Item = (&str, &Setting)> {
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
        let Some(found) = keys::find(&spelling) else {
            diagnostics.warn(&origin, format!("{spelling}: {}", unknown(&spelling)));
            return;
        };
        let Found {
            key,
            name,
            is_alias,
        } = found;
        if is_alias {
            let text = format!("{spelling}: taken as {name}");
            let notice = Notice::at(Level::Info, &origin, text);
            diagnostics.notices.push(notice);
        }
        if let Some(earlier) = self.values.get(&name) {
            let earlier_origin = &earlier.origin;
            if is_alias {
                diagnostics.warn(
                    &origin,
                    format!("{spelling}: ignored, {name} is set at {earlier_origin}"),
                );
                return;
            }
            diagnostics.warn(
                &origin,
                format!("{spelling}: set before at {earlier_origin}; the last value counts"),
            );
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
                 metricsProvider.className for Prometheus: see `ferrokeeper help monitoring`"
            );
            diagnostics.general(Level::Warn, text);
        } else if let Some((property, value)) = crate::system_properties::definition(flag)
            && let Some(Found { key, name, .. }) = keys::find_property(&property)
            && matches!(key.verdict, Verdict::Honour | Verdict::EnsembleOnly)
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
        let Some(Found { key, name, .. }) = keys::find_property(property) else {
            if let Some(text) = unknown_property(property) {
                diagnostics.warn(&origin, text);
            }
            return;
        };
        if self.values.contains_key(&name) {
            return;
        }
        if counts(key, property, &origin, diagnostics) {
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
    match key.verdict {
        Verdict::Honour | Verdict::EnsembleOnly => true,
        Verdict::Silent => false,
        Verdict::NoEffect(reason) => {
            diagnostics.warn(
                origin,
                format!("{spelling} has no effect in this server: {reason}"),
            );
            false
        }
    }
}

fn unknown(spelling: &str) -> String {
    match keys::nearest(spelling) {
        Some(nearest) => format!("unknown key, it has no effect. Did you mean {nearest}?"),
        None => "unknown key, it has no effect".to_owned(),
    }
}

/// Properties of the JVM and its libraries. They are ignored without a warning, because nobody expects an effect here.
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
    let name = property.strip_prefix("zookeeper.").unwrap_or(property);
    let text = match keys::find(name) {
        Some(Found { key, name, .. }) => match key.property {
            keys::Property::None => {
                format!("no effect as a system property; put {name} into zoo.cfg")
            }
            keys::Property::Prefixed => {
                format!("no effect under this name; the property is zookeeper.{name}")
            }
            keys::Property::Named(names) => {
                format!("no effect under this name; the property is {}", names[0])
            }
        },
        None => match keys::nearest(name) {
            Some(nearest) => format!("unknown property, it has no effect. Did you mean {nearest}?"),
            None => "unknown property, it has no effect".to_owned(),
        },
    };
    Some(text)
}

/// Reads typed values. An invalid value is an error if Java parses the key strictly. Where Java falls back to the
/// default, so does this reader, with a warning.
pub struct Reader<'a> {
    pub settings: &'a Settings,
    pub diagnostics: &'a mut Diagnostics,
    /// All names that were read, with their defaults. Tests find unread keys here, and generate the reference.
    #[cfg(test)]
    pub asked: BTreeMap<String, Option<String>>,
}

impl<'a> Reader<'a> {
    pub fn new(settings: &'a Settings, diagnostics: &'a mut Diagnostics) -> Self {
        Reader {
            settings,
            diagnostics,
            #[cfg(test)]
            asked: Default::default(),
        }
    }

    pub fn setting(&mut self, name: &str) -> Option<&'a Setting> {
        debug_assert!(
            keys::find(name).is_some_and(|found| !found.is_alias),
            "{name}"
        );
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

    pub fn family(
        &mut self,
        prefix: &str,
    ) -> impl Iterator<Item = (&'a str, &'a Setting)> + use<'a> {
        #[cfg(test)]
        self.asked.insert(format!("{prefix}*"), None);
        let settings: Vec<_> = self.settings.family(prefix).collect();
        settings.into_iter()
    }

    pub fn text(&mut self, name: &str) -> Option<String> {
        self.setting(name).map(|setting| setting.value.clone())
    }

    /// `None` if the key is missing or its value is empty.
    pub fn nonempty(&mut self, name: &str) -> Option<String> {
        self.text(name).filter(|value| !value.is_empty())
    }

    /// Reads an integer. `what` describes the value in messages ("a number of milliseconds").
    pub fn int(
        &mut self,
        name: &str,
        default: i64,
        allowed: RangeInclusive<i64>,
        what: &str,
    ) -> i64 {
        let range = bounds(&allowed);
        self.parsed(name, default, &format!("{what}{range}"), |text| {
            values::integer(text).filter(|number| allowed.contains(number))
        })
    }

    pub fn decimal(&mut self, name: &str, default: f64, what: &str) -> f64 {
        self.parsed(name, default, what, values::decimal)
    }

    /// Reads a value with a custom parser.
    pub fn parsed<T: std::fmt::Display>(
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
        let message = format!(
            "For input string: \"{}\": expected {expected}",
            setting.value
        );
        if setting.key.is_strict() {
            self.diagnostics.error(&setting.origin, name, message);
        } else {
            let text = format!("{name}: {message}; the default of {default} is used");
            self.diagnostics.warn(&setting.origin, text);
        }
        default
    }

    pub fn boolean(&mut self, name: &str, default: bool) -> bool {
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
                self.diagnostics.error(&setting.origin, name, message);
                // Already reported. Guessing a value could only lead to misleading errors.
                return default;
            } else {
                let text = format!("{name}: '{value}' counts as false. Choose true or false");
                self.diagnostics.warn(&setting.origin, text);
            }
        }
        false
    }

    /// Whether the value is exactly `word`. For switches that use a word other than true or false.
    pub fn is_word(&mut self, name: &str, word: &str) -> bool {
        let Some(setting) = self.setting(name) else {
            return false;
        };
        let confusing = ["yes", "no", "true", "false", "on", "off", "0", "1"];
        let other = if word == "no" { "yes" } else { "no" };
        if setting.value != word
            && setting.value != other
            && confusing.contains(&setting.value.to_ascii_lowercase().as_str())
        {
            let text = format!(
                "{name}: only the exact word {word} changes anything, not '{}'",
                setting.value
            );
            self.diagnostics.warn(&setting.origin, text);
        }
        setting.value == word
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

//! Key metadata, and lookup of a key by any of its spellings.
//!
//! Values and defaults are in `build`, where each key is read. The keys themselves are in `table`.
//! Corresponds to the dispatch by name in Java's `QuorumPeerConfig.parseProperties`.

mod table;

pub(crate) use table::{JAVA_FILES, RESPONSE_CACHE, SECTIONS, THROTTLE_SHUTDOWN};

use crate::Config;

pub(crate) fn all() -> impl Iterator<Item = &'static Key> {
    SECTIONS.iter().flat_map(|(_, keys)| *keys)
}

/// How this server handles a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// Read into `Config`.
    Honour,
    /// The value must be valid for Java, but has no effect. Keys with the same reason share one
    /// warning.
    OnlyChecked(&'static str),
    /// A member warns of any value but Java's default. A standalone server ignores the key, as in
    /// Java.
    IgnoredByMembers {
        default: &'static str,
        reason: &'static str,
    },
    /// Accepted with a warning that gives this reason.
    NoEffect(&'static str),
    /// Accepted without a warning: the key is meant for a JVM or a client.
    Silent,
}

/// When a running server takes a key from a changed zoo.cfg.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reload {
    Never,
    /// If the line is removed, the value stays until a restart, because the default may admit more.
    OnChange,
    /// If the line is removed, the default applies, which admits nobody.
    OnChangeOrRemoval,
}

/// How a running member finds out whether it would come back from a restart with another value of a
/// key.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Restart {
    /// A change needs no check here, because the self-check would find a value with which the
    /// member does not come back.
    ///
    /// The self-check reads every value and its files as a start does, which is enough for most
    /// keys. It also uses TLS, SASL, reachability checks and session keys on connections to the
    /// other members, or compares them with theirs (`admin::checks::self_check`). And it binds the
    /// ports, and compares the memory limit with the tree (`server::next_start`).
    ///
    /// This mark adds no check. A key that can load and still keep the member out needs one there
    /// first.
    Covered,
    /// The membership that results must be the one in force.
    Members,
    /// As `Covered` if this holds for the running and the new configuration, and otherwise
    /// `Unverified`.
    SafeIf(fn(&Config, &Config) -> bool),
    /// Only the restart would tell, so the member's outlook is `unknown`.
    Unverified,
}

/// Whether a key can also be a Java system property, and under which name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Property {
    /// Only in the file.
    None,
    /// `-Dzookeeper.<name>`
    Prefixed,
    /// `-D` with one of these full names.
    Named(&'static [&'static str]),
}

#[derive(Debug)]
pub(crate) struct Key {
    /// The spelling in zoo.cfg. `x.*` means every key that begins with `x.`.
    pub name: &'static str,
    pub property: Property,
    /// Documented spellings that Java does not recognize in zoo.cfg.
    pub aliases: &'static [&'static str],
    pub verdict: Verdict,
    pub reload: Reload,
    pub restart: Restart,
}

impl Key {
    pub(crate) fn matches(&self, name: &str) -> bool {
        match self.family() {
            Some(prefix) => name.len() > prefix.len() && name.starts_with(prefix),
            None => name == self.name,
        }
    }

    /// The prefix of a key family: `x.` for `x.*`.
    pub(crate) fn family(&self) -> Option<&'static str> {
        self.name.strip_suffix('*')
    }

    /// Whether an invalid value prevents startup. Java parses file-only keys strictly, but falls
    /// back to the default for an invalid system property.
    pub(crate) fn is_strict(&self) -> bool {
        self.property == Property::None
    }

    /// Whether `build` gets to see the value.
    pub(crate) fn is_read(&self) -> bool {
        !matches!(self.verdict, Verdict::NoEffect(_) | Verdict::Silent)
    }

    /// The system property for `name`, which is this key or a member of its family.
    pub(crate) fn property_name(&self, name: &str) -> Option<String> {
        match self.property {
            Property::None => None,
            Property::Prefixed => Some(format!("zookeeper.{name}")),
            Property::Named(names) => Some(names.first()?.to_string()),
        }
    }

    fn has_named_property(&self, property: &str) -> bool {
        matches!(self.property, Property::Named(names) if names.contains(&property))
    }
}

/// A known key.
#[derive(Debug, Clone)]
pub(crate) struct Found {
    pub key: &'static Key,
    /// The canonical spelling, which `build` uses.
    pub name: String,
}

fn found(key: &'static Key, name: &str) -> Found {
    let name = name.to_owned();
    Found { key, name }
}

/// Finds a key by its spelling in zoo.cfg. Exact names win over families.
pub(crate) fn find(given: &str) -> Option<Found> {
    if let Some(key) = by_name(given) {
        return Some(found(key, given));
    }
    let alias = all().find(|key| key.aliases.contains(&given) || key.has_named_property(given))?;
    Some(found(alias, alias.name))
}

/// Finds a key by the full name of its Java system property.
pub(crate) fn find_property(property: &str) -> Option<Found> {
    if let Some(key) = all().find(|key| key.has_named_property(property)) {
        return Some(found(key, key.name));
    }
    let name = property.strip_prefix("zookeeper.")?;
    let key = by_name(name).filter(|key| key.property == Property::Prefixed)?;
    Some(found(key, name))
}

fn by_name(name: &str) -> Option<&'static Key> {
    let exact = all().find(|key| key.name == name);
    exact.or_else(|| all().find(|key| key.matches(name)))
}

/// The known spelling closest to an unknown key, if any is close enough.
pub(crate) fn nearest(given: &str) -> Option<&'static str> {
    let spellings = all().flat_map(|key| std::iter::once(&key.name).chain(key.aliases));
    let candidates = spellings.filter(|spelling| !spelling.ends_with('*'));
    let lower: String = given.to_lowercase().chars().take(200).collect();
    let distance = |spelling: &str| strsim::levenshtein(&lower, &spelling.to_lowercase());
    let (distance, best) = candidates.map(|one| (distance(one), *one)).min()?;
    (distance <= 1 + given.chars().count() / 3).then_some(best)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn spellings_are_unique() {
        let mut seen = BTreeSet::new();
        for key in all() {
            assert!(seen.insert(key.name), "{} twice", key.name);
            for alias in key.aliases {
                assert!(seen.insert(alias), "{alias} twice");
            }
        }
    }

    #[test]
    fn exact_names_win_over_families() {
        assert_eq!(find("server.1").unwrap().key.name, "server.*");
        assert_eq!(find("server.realm").unwrap().key.name, "server.realm");
        assert_eq!(
            find("sasl.clientconfig").unwrap().key.name,
            "sasl.clientconfig"
        );
        assert!(find("server.").is_none());
    }

    #[test]
    fn aliases_and_properties() {
        let throttle = find("connectionMaxTokens").unwrap();
        assert_eq!(throttle.name, "connection_throttle_tokens");
        assert_eq!(
            find_property("zookeeper.connection_throttle_tokens")
                .unwrap()
                .name,
            throttle.name
        );
        assert_eq!(
            find_property("fsync.warningthresholdms").unwrap().name,
            "fsync.warningthresholdms"
        );
        assert_eq!(
            find_property("jute.maxbuffer").unwrap().name,
            "jute.maxbuffer"
        );
        assert_eq!(
            find_property("zookeeper.authProvider.sasl").unwrap().name,
            "authProvider.sasl"
        );
        // These are only read from the file, or have another prefix.
        assert!(find_property("zookeeper.tickTime").is_none());
        assert!(find_property("tickTime").is_none());
        assert!(find_property("zookeeper.server.1").is_none());
    }

    #[test]
    fn typos_get_a_suggestion() {
        let cases = [
            ("ticktime", Some("tickTime")),
            ("tickTme", Some("tickTime")),
            ("maxClientCnxs", Some("maxClientCnxns")),
            (
                "autopurge.snapRetainCont",
                Some("autopurge.snapRetainCount"),
            ),
            ("4lw.command.whitelist", Some("4lw.commands.whitelist")),
            ("completely.different.thing.altogether", None),
            ("", None),
        ];
        for (given, expected) in cases {
            assert_eq!(nearest(given), expected, "{given}");
        }
    }
}

//! Key metadata, and lookup of a key by any of its spellings.
//!
//! Values and defaults are in `build`, where each key is read. The keys themselves are in `table`. Corresponds to the
//! dispatch by name in Java's `QuorumPeerConfig.parseProperties`.

mod table;

pub(crate) use table::SECTIONS;

pub fn all() -> impl Iterator<Item = &'static Key> {
    SECTIONS.iter().flat_map(|(_, keys)| *keys)
}

/// How this server handles a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// Read into `Config`.
    Honour,
    /// Read into `Config`, but unused in standalone mode, as in Java.
    EnsembleOnly,
    /// Accepted with a warning that gives this reason.
    NoEffect(&'static str),
    /// Accepted without a warning: the key is meant for a JVM or a client.
    Silent,
}

/// Whether a key can also be a Java system property, and under which name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Property {
    /// Only in the file.
    None,
    /// `-Dzookeeper.<name>`
    Prefixed,
    /// `-D` with one of these full names.
    Named(&'static [&'static str]),
}

/// The feature that a key belongs to. A release may lack some features.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Feature {
    Core,
    Tls,
    Audit,
    /// The format of Java's own log and snapshot files.
    JavaFiles,
    /// The part of request throttling that only matters when the server stops.
    ThrottleShutdown,
    ResponseCache,
}

#[derive(Debug)]
pub struct Key {
    /// The spelling in zoo.cfg. `x.*` means every key that begins with `x.`.
    pub name: &'static str,
    pub property: Property,
    /// Documented spellings that Java does not recognize in zoo.cfg.
    pub aliases: &'static [&'static str],
    pub verdict: Verdict,
    pub feature: Feature,
    /// The value is a password or password hash, and is never printed.
    pub secret: bool,
    /// The description in the handbook's reference. Empty for a key without effect.
    pub about: &'static str,
    /// The default in words, where the value that `build` passes to the reader would not explain the default.
    pub default: Option<&'static str>,
}

impl Key {
    pub fn matches(&self, name: &str) -> bool {
        match self.family() {
            Some(prefix) => name.len() > prefix.len() && name.starts_with(prefix),
            None => name == self.name,
        }
    }

    /// The prefix of a key family: `x.` for `x.*`.
    pub fn family(&self) -> Option<&'static str> {
        self.name.strip_suffix('*')
    }

    /// Whether an invalid value prevents startup. Java parses file-only keys strictly, but falls back to the default
    /// for an invalid system property.
    pub fn is_strict(&self) -> bool {
        self.property == Property::None
    }

    fn has_property(&self, property: &str) -> bool {
        match self.property {
            Property::None => false,
            Property::Prefixed => property
                .strip_prefix("zookeeper.")
                .is_some_and(|name| self.matches(name)),
            Property::Named(names) => names.contains(&property),
        }
    }
}

/// A known key, with the spelling that was used.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Found {
    pub key: &'static Key,
    /// The canonical spelling, which `build` uses.
    pub name: String,
    pub is_alias: bool,
}

impl PartialEq for &'static Key {
    fn eq(&self, other: &Self) -> bool {
        std::ptr::eq(*self, *other)
    }
}
impl Eq for &'static Key {}

/// Finds a key by its spelling in zoo.cfg. Exact names win over families.
pub fn find(given: &str) -> Option<Found> {
    let found = |key, name: &str, is_alias| Found {
        key,
        name: name.to_owned(),
        is_alias,
    };
    let exact = all().find(|key| key.name == given);
    if let Some(key) = exact.or_else(|| longest_family(given)) {
        return Some(found(key, given, false));
    }
    let alias = all().find(|key| {
        key.aliases.contains(&given)
            || matches!(key.property, Property::Named(names) if names.contains(&given))
    })?;
    Some(found(alias, alias.name, true))
}

/// Finds a key by the full name of its Java system property.
pub fn find_property(property: &str) -> Option<Found> {
    let named = all().find(|key| key.family().is_none() && key.has_property(property));
    if let Some(key) = named {
        return Some(Found {
            key,
            name: key.name.to_owned(),
            is_alias: false,
        });
    }
    let name = property.strip_prefix("zookeeper.")?;
    let key = longest_family(name).filter(|key| key.has_property(property))?;
    Some(Found {
        key,
        name: name.to_owned(),
        is_alias: false,
    })
}

fn longest_family(given: &str) -> Option<&'static Key> {
    let families = all().filter(|key| key.family().is_some() && key.matches(given));
    families.max_by_key(|key| key.name.len())
}

/// The known spelling closest to an unknown key, if any is close enough.
pub fn nearest(given: &str) -> Option<&'static str> {
    let spellings = all().flat_map(|key| std::iter::once(&key.name).chain(key.aliases));
    let candidates = spellings.filter(|spelling| !spelling.ends_with('*'));
    let (distance, best) = candidates
        .map(|spelling| (edit_distance(given, spelling), *spelling))
        .min()?;
    (distance <= 1 + given.chars().count() / 3).then_some(best)
}

/// Case-insensitive Levenshtein distance.
fn edit_distance(a: &str, b: &str) -> usize {
    let a: Vec<char> = a.chars().take(200).flat_map(char::to_lowercase).collect();
    let b: Vec<char> = b.chars().flat_map(char::to_lowercase).collect();
    let mut row: Vec<usize> = (0..=b.len()).collect();
    for (i, x) in a.iter().enumerate() {
        let mut diagonal = row[0];
        row[0] = i + 1;
        for (j, y) in b.iter().enumerate() {
            let substituted = diagonal + usize::from(x != y);
            diagonal = row[j + 1];
            row[j + 1] = substituted.min(row[j] + 1).min(diagonal + 1);
        }
    }
    row[b.len()]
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
        assert!(throttle.is_alias);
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
        assert_eq!(find_property("zookeeper.tickTime"), None);
        assert_eq!(find_property("tickTime"), None);
        assert_eq!(find_property("zookeeper.server.1"), None);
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

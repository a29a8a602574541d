//! Quotas: the text format, finding the quota that applies to a znode, and checking usage against
//! limits.
//!
//! The tree owns the znodes under /zookeeper/quota; this module only handles paths and text.
//! Corresponds to Java's `Quotas`, `StatsTrack`, `PathTrie` and `ZooKeeperServer.checkQuota`.

use std::collections::BTreeMap;
use std::fmt;

use super::prefix_index::PrefixIndex;

/// The parent of all quota nodes.
pub const QUOTA_ROOT: &str = "/zookeeper/quota";
/// Name of the leaf znode that holds a quota's limits.
pub(crate) const LIMITS_NODE: &str = "zookeeper_limits";
/// Name of the leaf znode that holds a quota's usage.
const STATS_NODE: &str = "zookeeper_stats";

const COUNT: &str = "count";
const BYTES: &str = "bytes";
const COUNT_HARD_LIMIT: &str = "countHardLimit";
const BYTE_HARD_LIMIT: &str = "byteHardLimit";

/// The path of the limits znode for `path`.
pub fn limits_path(path: &str) -> String {
    format!("{QUOTA_ROOT}{path}/{LIMITS_NODE}")
}

/// The path of the stats znode for `path`.
pub fn stats_path(path: &str) -> String {
    format!("{QUOTA_ROOT}{path}/{STATS_NODE}")
}

/// Maps a `zookeeper_limits` znode to the path that it limits; `None` for any other znode. The root
/// cannot have a quota.
pub fn limited_path(path: &str) -> Option<&str> {
    quota_of(path, LIMITS_NODE)
}

/// Maps a `zookeeper_stats` znode to the path that it tracks.
pub(crate) fn tracked_path(path: &str) -> Option<&str> {
    quota_of(path, STATS_NODE)
}

fn quota_of<'a>(path: &'a str, leaf: &str) -> Option<&'a str> {
    let of = path
        .strip_prefix(QUOTA_ROOT)?
        .strip_suffix(leaf)?
        .strip_suffix('/')?;
    // Rejects an empty prefix (the root), and siblings whose name merely starts with "quota".
    (of.len() > 1 && of.starts_with('/')).then_some(of)
}

/// Whether `data`, which may be null, is valid for `path`. Only limits and stats znodes are
/// restricted.
pub fn may_hold(path: &str, data: Option<&[u8]>) -> bool {
    let below_quotas = path
        .strip_prefix(QUOTA_ROOT)
        .and_then(|rest| rest.strip_prefix('/'));
    let (of, leaf) = match below_quotas {
        Some(rest) => rest.rsplit_once('/').unwrap_or(("", rest)),
        None => return true,
    };
    if leaf != LIMITS_NODE && leaf != STATS_NODE {
        return true;
    }

    let is_text = |data| entries(&String::from_utf8_lossy(data)).all(|entry| entry.is_some());
    !of.is_empty() && data.is_some_and(is_text)
}

/// The `name=number` pairs of a limits or stats znode, including unknown names.
struct Entries<'a>(BTreeMap<&'a str, i64>);

impl<'a> Entries<'a> {
    /// Malformed entries are ignored: older servers accepted them. For duplicate names, the last
    /// entry wins.
    fn parse(text: &'a str) -> Self {
        let mut map = BTreeMap::new();
        map.extend(entries(text).flatten());
        Entries(map)
    }

    /// Removes an entry and returns its number, or -1 if the name is missing.
    fn take(&mut self, name: &str) -> i64 {
        self.0.remove(name).unwrap_or(-1)
    }
}

/// Parses `name=number` entries separated by commas or semicolons. Yields `None` for a malformed
/// entry.
fn entries(text: &str) -> impl Iterator<Item = Option<(&str, i64)>> {
    const SEPARATORS: [char; 2] = [',', ';'];
    let text = text.trim_end_matches(SEPARATORS);
    // A leading separator yields an empty first entry, as in Java's split.
    let missing = text.starts_with(SEPARATORS).then_some(None);
    let parts = text.split(SEPARATORS).filter(|part| !part.is_empty());
    missing.into_iter().chain(parts.map(entry))
}

/// Parses one `name=number` entry. Text after a second `=` is ignored: newer servers write
/// `bytes=10=` to end the part that old ones read.
fn entry(part: &str) -> Option<(&str, i64)> {
    // Java's split drops trailing empty strings. So `count=` has no second part, while `count==3`
    // has an empty one.
    let (name, rest) = part.trim_end_matches('=').split_once('=')?;
    let number = match rest.split('=').next() {
        None | Some("") => -1,
        Some(number) => number.parse().ok()?,
    };
    (!name.is_empty()).then_some((name, number))
}

/// The limits of a path; -1 means no limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct QuotaLimits {
    pub count: i64,
    pub bytes: i64,
    pub count_hard: i64,
    pub bytes_hard: i64,
}

impl QuotaLimits {
    /// Reads a limits znode. A missing or malformed number means no limit.
    pub(crate) fn parse(data: Option<&[u8]>) -> Self {
        let text = String::from_utf8_lossy(data.unwrap_or_default());
        let mut entries = Entries::parse(&text);
        QuotaLimits {
            count: entries.take(COUNT),
            bytes: entries.take(BYTES),
            count_hard: entries.take(COUNT_HARD_LIMIT),
            bytes_hard: entries.take(BYTE_HARD_LIMIT),
        }
    }
}

/// The usage of a subtree, including its root.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct QuotaUsage {
    pub count: i64,
    pub bytes: i64,
}

impl QuotaUsage {
    /// Reads a stats znode. A missing or malformed number is -1.
    pub(crate) fn parse(data: Option<&[u8]>) -> Self {
        let QuotaLimits { count, bytes, .. } = QuotaLimits::parse(data);
        QuotaUsage { count, bytes }
    }

    /// Returns the updated data of a stats znode. Extra entries written by clients are preserved,
    /// sorted by name.
    pub(crate) fn charge(data: Option<&[u8]>, count_change: i64, bytes_change: i64) -> Vec<u8> {
        let text = String::from_utf8_lossy(data.unwrap_or_default());
        let mut entries = Entries::parse(&text);
        let changed = QuotaUsage {
            count: entries.take(COUNT).wrapping_add(count_change),
            bytes: entries.take(BYTES).wrapping_add(bytes_change),
        };

        let mut text = changed.to_string();
        if !entries.0.is_empty() {
            text.push('=');
        }
        for (name, number) in entries.0 {
            use fmt::Write;
            write!(text, ";{name}={number}").expect("writing to a String cannot fail");
        }
        text.into_bytes()
    }
}

impl fmt::Display for QuotaUsage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{COUNT}={},{BYTES}={}", self.count, self.bytes)
    }
}

/// A limit that a write would exceed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Exceeded {
    pub dimension: Dimension,
    /// A hard limit rejects the write; a soft limit is only logged.
    pub hard: bool,
    /// The usage after the write.
    pub usage: i64,
    pub limit: i64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Dimension {
    Count,
    Bytes,
}

impl Exceeded {
    /// The message that the Java server logs.
    pub(crate) fn message(&self, path: &str) -> String {
        let (dimension, limit) = match self.dimension {
            Dimension::Count => ("count", "CountLimit"),
            Dimension::Bytes => ("bytes", "ByteLimit"),
        };
        let kind = if self.hard { "hard" } else { "soft" };
        format!(
            "Quota exceeded: {path} [current {dimension}={}, {kind}{limit}={}]",
            self.usage, self.limit
        )
    }
}

/// The limits that a write with these deltas would exceed, count before bytes. Stops after the
/// first exceeded hard limit.
pub(crate) fn exceeds(
    usage: QuotaUsage,
    limits: QuotaLimits,
    count_change: i64,
    bytes_change: i64,
) -> impl Iterator<Item = Exceeded> {
    let check = |dimension, used: i64, change, soft_limit, hard_limit| {
        let hard = hard_limit > -1;
        let limit = if hard { hard_limit } else { soft_limit };
        let usage = used.saturating_add(change);
        let is_exceeded = change != 0 && limit >= 0 && usage > limit;
        is_exceeded.then_some(Exceeded {
            dimension,
            hard,
            usage,
            limit,
        })
    };

    let soft = limits.count;
    let hard = limits.count_hard;
    let count = check(Dimension::Count, usage.count, count_change, soft, hard);

    let soft = limits.bytes;
    let hard = limits.bytes_hard;
    let bytes = check(Dimension::Bytes, usage.bytes, bytes_change, soft, hard);

    let is_refused = count.is_some_and(|count| count.hard);
    count.into_iter().chain(bytes.filter(|_| !is_refused))
}

/// The paths that have a quota.
#[derive(Debug, Clone, Default)]
pub(crate) struct QuotaIndex {
    marked: PrefixIndex<()>,
}

impl QuotaIndex {
    /// Adds a quota for `path`. The root cannot have one.
    pub(crate) fn mark(&mut self, path: &str) {
        if path.len() > 1 && path.starts_with('/') {
            self.marked.insert(path, ());
        }
    }

    /// Removes the quota of `path`.
    pub(crate) fn unmark(&mut self, path: &str) {
        self.marked.remove(path);
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.marked.is_empty()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &str> {
        self.marked.iter()
    }

    /// The path whose quota applies to `path`: the path itself or its nearest ancestor with a
    /// quota.
    pub(crate) fn deepest<'a>(&self, path: &'a str) -> Option<&'a str> {
        if self.marked.is_empty() {
            None
        } else {
            self.marked.nearest(path)
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// The text that clients write.
    impl fmt::Display for QuotaLimits {
        fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            write!(f, "{COUNT}={},{BYTES}={}", self.count, self.bytes)?;
            let hard = [
                (BYTE_HARD_LIMIT, self.bytes_hard),
                (COUNT_HARD_LIMIT, self.count_hard),
            ];
            if hard.iter().any(|(_, limit)| *limit != -1) {
                f.write_str("=")?;
            }
            for (name, limit) in hard {
                if limit != -1 {
                    write!(f, ";{name}={limit}")?;
                }
            }
            Ok(())
        }
    }

    const UNLIMITED: QuotaLimits = QuotaLimits {
        count: -1,
        bytes: -1,
        count_hard: -1,
        bytes_hard: -1,
    };

    fn limits(text: &str) -> QuotaLimits {
        QuotaLimits::parse(Some(text.as_bytes()))
    }

    fn usage(text: &str) -> QuotaUsage {
        QuotaUsage::parse(Some(text.as_bytes()))
    }

    #[test]
    fn text_of_limits() {
        let all = QuotaLimits {
            count: 3,
            bytes: 10,
            count_hard: 5,
            bytes_hard: 9,
        };
        let text = "count=3,bytes=10=;byteHardLimit=9;countHardLimit=5";
        assert_eq!(all.to_string(), text);
        assert_eq!(limits(text), all);
        assert_eq!(UNLIMITED.to_string(), "count=-1,bytes=-1");
        let soft = QuotaLimits {
            count: 3,
            ..UNLIMITED
        };
        assert_eq!(soft.to_string(), "count=3,bytes=-1");
        let hard = QuotaLimits {
            count_hard: 7,
            ..UNLIMITED
        };
        assert_eq!(hard.to_string(), "count=-1,bytes=-1=;countHardLimit=7");
    }

    #[test]
    fn usage_parsing() {
        for (text, count, bytes) in [
            ("count=3,bytes=10", 3, 10),
            ("bytes=10,count=3", 3, 10),
            ("count=3;;,;bytes=10,,", 3, 10),
            ("count=3,bytes=10=;x=1", 3, 10),
            ("count=3=4,bytes==7", 3, -1),
            ("count=3==,bytes=10=", 3, 10),
            ("count=1,count=2", 2, -1),
            ("count=+3,bytes=-5", 3, -5),
            ("=7", -1, -1),
            ("", -1, -1),
            (";,", -1, -1),
        ] {
            assert_eq!(usage(text), QuotaUsage { count, bytes }, "{text}");
        }
    }

    #[test]
    fn malformed_entries_are_ignored() {
        for (text, count) in [
            ("count", -1),
            ("count=3,bytes=x", 3),
            ("count=", -1),
            ("count=3,bytes==", 3),
            (",count=3", 3),
            ("=7,count=3", 3),
            ("count=3 ", -1),
            ("count=99999999999999999999", -1),
        ] {
            assert_eq!(usage(text), QuotaUsage { count, bytes: -1 }, "{text}");
            assert_eq!(limits(text).count, count, "{text}");
            for leaf in [LIMITS_NODE, STATS_NODE] {
                let path = format!("{QUOTA_ROOT}/a/{leaf}");
                assert!(!may_hold(&path, Some(text.as_bytes())), "{text}");
            }
        }
        assert_eq!(QuotaLimits::parse(None), UNLIMITED);
        assert_eq!(usage("\u{fffd}"), QuotaUsage::parse(None));
    }

    #[test]
    fn only_limits_and_stats_znodes_are_validated() {
        for (path, text, may) in [
            (
                "/zookeeper/quota/a/zookeeper_limits",
                Some("count=1=;x=1"),
                true,
            ),
            ("/zookeeper/quota/a/b/zookeeper_stats", Some(""), true),
            ("/zookeeper/quota/a/b/zookeeper_stats", Some(",;"), true),
            ("/zookeeper/quota/a/zookeeper_stats", None, false),
            ("/zookeeper/quota/zookeeper_limits", Some("count=1"), false),
            ("/zookeeper/quota/zookeeper_stats", Some("count=1"), false),
            ("/zookeeper/quota/a/my_zookeeper_limits", None, true),
            ("/zookeeper/quota/a", Some("x"), true),
            ("/zookeeper/quota", Some("x"), true),
            ("/zookeeper/quotas/a/zookeeper_limits", Some("x"), true),
            ("/a/zookeeper_limits", Some("x"), true),
        ] {
            assert_eq!(
                may_hold(path, text.map(str::as_bytes)),
                may,
                "{path} {text:?}"
            );
        }
    }

    #[test]
    fn charging() {
        for (before, count, bytes, after) in [
            (Some("count=3,bytes=10"), 1, 5, "count=4,bytes=15"),
            (Some("count=3,bytes=10"), -1, -10, "count=2,bytes=0"),
            (
                Some("count=1,bytes=1=;z=1;a=2;z=3"),
                1,
                0,
                "count=2,bytes=1=;a=2;z=3",
            ),
            (Some("garbage,count=3"), 1, 5, "count=4,bytes=4"),
            (None, 1, 5, "count=0,bytes=4"),
            (Some(""), 1, 5, "count=0,bytes=4"),
        ] {
            let data = QuotaUsage::charge(before.map(str::as_bytes), count, bytes);
            assert_eq!(String::from_utf8_lossy(&data), after, "{before:?}");
        }
    }

    #[test]
    fn crossing_limits() {
        let held = QuotaUsage {
            count: 5,
            bytes: 100,
        };
        for (text, count, bytes, crossed) in [
            ("count=6,bytes=200", 1, 1, vec![]),
            (
                "count=5,bytes=100",
                1,
                1,
                vec![
                    "[current count=6, softCountLimit=5]",
                    "[current bytes=101, softByteLimit=100]",
                ],
            ),
            ("count=5,bytes=100", 0, 0, vec![]),
            ("count=5,bytes=100", 0, -1, vec![]),
            (
                "count=1,bytes=1",
                0,
                -1,
                vec!["[current bytes=99, softByteLimit=1]"],
            ),
            ("count=-1,bytes=-1", 1, 1, vec![]),
            (
                "count=0,bytes=-1",
                1,
                1,
                vec!["[current count=6, softCountLimit=0]"],
            ),
            (
                "count=1,bytes=1=;countHardLimit=9;byteHardLimit=900",
                1,
                1,
                vec![],
            ),
            (
                "count=9,bytes=1=;countHardLimit=5;byteHardLimit=1",
                1,
                1,
                vec!["[current count=6, hardCountLimit=5]"],
            ),
            (
                "count=1,bytes=1=;byteHardLimit=100",
                1,
                1,
                vec![
                    "[current count=6, softCountLimit=1]",
                    "[current bytes=101, hardByteLimit=100]",
                ],
            ),
        ] {
            let found: Vec<_> = exceeds(held, limits(text), count, bytes)
                .map(|e| e.message("/p"))
                .collect();
            let expected: Vec<_> = crossed
                .iter()
                .map(|text| format!("Quota exceeded: /p {text}"))
                .collect();
            assert_eq!(found, expected, "{text} {count} {bytes}");
        }
    }

    #[test]
    fn paths_of_quota_nodes() {
        assert_eq!(limits_path("/a/b"), "/zookeeper/quota/a/b/zookeeper_limits");
        assert_eq!(stats_path("/a"), "/zookeeper/quota/a/zookeeper_stats");
        for (path, limited) in [
            ("/zookeeper/quota/a/zookeeper_limits", Some("/a")),
            ("/zookeeper/quota/a/b/zookeeper_limits", Some("/a/b")),
            ("/zookeeper/quota/zookeeper_limits", None),
            ("/zookeeper/zookeeper_limits", None),
            ("/zookeeper/a/zookeeper_limits", None),
            ("/zookeeper/quotas/zookeeper_limits", None),
            ("/zookeeper/quotas/a/zookeeper_limits", None),
            ("/zookeeper/quota/a/my_zookeeper_limits", None),
            ("/zookeeper/quota/a/zookeeper_limits/b", None),
            ("/zookeeper/quota/a/zookeeper_stats", None),
            ("/a/zookeeper_limits", None),
            ("", None),
        ] {
            assert_eq!(limited_path(path), limited, "{path}");
        }
        assert_eq!(
            tracked_path("/zookeeper/quota/a/zookeeper_stats"),
            Some("/a")
        );
    }

    #[test]
    fn nearest_quota_is_charged() {
        let mut index = QuotaIndex::default();
        assert_eq!(index.deepest("/a/b"), None);
        for path in ["/", "", "/a", "/a/b/c", "/x/y"] {
            index.mark(path);
        }
        for (path, charged) in [
            ("/", None),
            ("", None),
            ("/a", Some("/a")),
            ("/ab", None),
            ("/a/b", Some("/a")),
            ("/a/b/c", Some("/a/b/c")),
            ("/a/b/c/d/e", Some("/a/b/c")),
            ("/a/b/cd", Some("/a")),
            ("/x", None),
            ("/x/y/z", Some("/x/y")),
        ] {
            assert_eq!(index.deepest(path), charged, "{path}");
        }
        index.unmark("/a/b/c");
        index.unmark("/never");
        assert_eq!(index.deepest("/a/b/c/d"), Some("/a"));
        index.unmark("/a");
        index.unmark("/x/y");
        assert!(index.is_empty());
    }

    proptest! {
        #[test]
        fn arbitrary_quota_data_does_not_panic(data in any::<Vec<u8>>(), near in "(count|bytes|x|=|,|;|[0-9]{1,20}|-){0,9}") {
            for data in [&data[..], near.as_bytes()] {
                let charged = QuotaUsage::charge(Some(data), i64::MAX, i64::MIN);
                let _ = exceeds(QuotaUsage::parse(Some(&charged)), QuotaLimits::parse(Some(data)), i64::MAX, 1).count();
            }
        }

        #[test]
        fn limits_round_trip(count in -1i64.., bytes in -1i64.., count_hard in -1i64.., bytes_hard in -1i64..) {
            let written = QuotaLimits { count, bytes, count_hard, bytes_hard };
            prop_assert_eq!(limits(&written.to_string()), written);
        }
    }
}

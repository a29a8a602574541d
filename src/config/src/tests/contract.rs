//! Checks the handling of every key that ZooKeeper administrators know. The table has one row per
//! key, with a valid value and the name of the system property. Deviations are listed in
//! `DIFFERENT`, with reasons.

use std::iter;

use super::*;

/// The expected effect of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Expected {
    /// Works as in Java.
    Works,
    /// No effect; causes one warning that gives the line number.
    Warns,
    /// No effect and no warning, because nobody expects an effect.
    Passes,
}
use Expected::*;

/// The table, one row per line.
const CONTRACT: &str = include_str!("contract.txt");

struct Row {
    key: String,
    fate: Expected,
    /// `None`: the key only works in the file.
    property: Option<String>,
    value: String,
    /// Whether the key is checked only in an ensemble configuration.
    of_members: bool,
}

/// Keys that work in Java but only give a warning here, and why.
const DIFFERENT: &str = "
    preAllocSize: the log sizes its own preallocation
    snapshot.compression.method: compressed snapshots are read, but not written
    serializeLastProcessedZxid.enabled: snapshots always have it
    snapshotSizeFactor: the server itself decides what a learner gets
    observerMaster.sizeLimit: what is not in memory comes from the log
    kerberos.minReLoginTimeMs: no thread renews tickets
    kerberos.shutdownTimeoutMs: no thread renews tickets
    maxResponseCacheSize: there is no cache
    maxGetChildrenResponseCacheSize: there is no cache
    request_throttler.shutdownTimeout: what waits is not answered at the end
";

/// Other settings that a key depends on, added to avoid unrelated messages. They cause no messages
/// themselves.
fn with(key: &str) -> &'static str {
    match key {
        "maxWriteQueuePollTime" => "flushDelay=5\n",
        "authProvider.2" => "ssl.authProvider=x509\n",
        _ if key.starts_with("request_throttle") => "request_throttle_max_requests=5\n",
        _ => "",
    }
}

const MEMBERS: &str = "initLimit=10\nsyncLimit=5\nserver.1=a:1:2\nserver.2=b:1:2\nserver.3=c:1:2\n";

/// The warnings and errors for a key in a minimal file, and the line of the key.
fn said(key: &str, value: &str, members: bool) -> (Vec<String>, Vec<String>, usize) {
    let own = format!("{key}=");
    let base: String = format!("{BASE}{}", if members { MEMBERS } else { "" })
        .lines()
        .filter(|line| !line.starts_with(&own))
        .map(|line| format!("{line}\n"))
        .collect();
    let before = format!("{base}{}", with(key));
    let line = before.lines().count() + 1;
    let mut sources = sources(&format!("{before}{key}={value}\n"));
    sources.my_id = file("/d/myid", "1");
    let mine = |text: &String| text.contains(key);
    match Config::from_sources(&sources, &SystemProperties::default()) {
        Ok(loaded) => (
            warnings(&loaded).into_iter().filter(mine).collect(),
            Vec::new(),
            line,
        ),
        Err(invalid) => {
            let warned = invalid.findings.iter().filter(|n| n.impact.is_warning());
            let errors = invalid.errors.iter().map(ConfigError::to_string);
            let warned = warned.map(Finding::to_string).filter(mine);
            (warned.collect(), errors.collect(), line)
        }
    }
}

fn rows() -> Vec<Row> {
    let mut rows = Vec::new();
    let mut of_members = false;
    for line in CONTRACT.lines() {
        if let Some(title) = line.strip_prefix("# ") {
            of_members = title.starts_with("Cluster");
            continue;
        }
        let mut cells = line.split_whitespace();
        let Some(key) = cells.next() else {
            continue;
        };
        let fate = match cells.next() {
            Some("works") => Works,
            Some("warns") => Warns,
            Some("passes") => Passes,
            other => panic!("{line}: {other:?}"),
        };
        let property = cells.next().unwrap();
        let value = cells.collect::<Vec<_>>().join(" ");
        let prefixes: &[&str] = match key.strip_prefix("ssl.Q.") {
            Some(_) => &["ssl.", "ssl.quorum."],
            None => &[""],
        };
        for prefix in prefixes {
            let key = format!("{prefix}{}", key.trim_prefix("ssl.Q."));
            let property = match property {
                "file" => None,
                "prop" => Some(format!("zookeeper.{key}")),
                other => Some(other.to_owned()),
            };
            rows.push(Row {
                key,
                fate,
                property,
                value: value.clone(),
                of_members,
            });
        }
    }
    rows
}

#[test]
fn every_key_behaves_as_the_table_says() {
    let mut wrong = Vec::new();
    let alone = rows().into_iter().filter(|row| !row.of_members);
    for (row, members) in alone
        .zip(iter::repeat(false))
        .chain(rows().into_iter().zip(iter::repeat(true)))
    {
        let Row { key, value, .. } = &row;
        let is_different = |line: &str| line.split(": ").next() == Some(key.as_str());
        // As in Java, a standalone server ignores ensemble settings.
        let is_of_use = members
            || keys::find(key).is_some_and(|known| {
                !matches!(known.key.verdict, Verdict::IgnoredByMembers { .. })
            });
        let fate = if is_of_use && DIFFERENT.lines().map(str::trim).any(is_different) {
            Warns
        } else {
            row.fate
        };
        let (warned, errors, line) = said(key, value, members);
        let at = format!("./zoo.cfg:{line}: ");
        let holds = match fate {
            Works | Passes => {
                let complaint = [
                    "unknown key",
                    "has no effect",
                    "have no effect",
                    "not available",
                ];
                errors.is_empty()
                    && !warned
                        .iter()
                        .any(|text| complaint.iter().any(|c| text.contains(c)))
            }
            Warns => {
                errors.is_empty()
                    && warned.len() == 1
                    && warned[0].starts_with(&at)
                    && warned[0].contains("no effect")
            }
        };
        if !holds {
            wrong.push(format!(
                "{key}={value}, members: {members}: {fate:?} expected; warned {warned:?}, refused {errors:?}"
            ));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn every_system_property_is_known() {
    for Row { key, property, .. } in rows() {
        let Some(property) = property else {
            // The key does not work as a property, so the warning names zoo.cfg.
            let told = warnings(&read_with("", &format!("-Dzookeeper.{key}=1")));
            assert!(
                told.iter().any(|text| text.contains("zoo.cfg")),
                "{key}: {told:?}"
            );
            continue;
        };
        let found = keys::find_property(&property);
        assert_eq!(found.map(|found| found.name), Some(key), "{property}");
    }
}

#[test]
fn typo_in_any_key_suggests_the_right_key() {
    for Row { key, fate, .. } in rows() {
        let families = ["authProvider.", "superUser.", "pathStats.", "server."];
        if fate == Passes || families.iter().any(|family| key.starts_with(family)) {
            continue;
        }
        // Swaps two letters.
        let mut letters: Vec<char> = key.chars().collect();
        let at = letters.len() / 2;
        letters.swap(at - 1, at);
        let slip: String = letters.into_iter().collect();
        if slip == key || keys::find(&slip).is_some() {
            continue;
        }
        let told = only_warning(&format!("\n{slip}=1"));
        let wanted =
            format!("./zoo.cfg:4: {slip}: unknown key, it has no effect. Did you mean {key}?");
        assert_eq!(told, wanted);
    }
}

#[test]
fn contract_covers_the_key_table() {
    let rows = rows();
    let known = |name: &str| {
        rows.iter().any(|row| row.key == name)
            // Other keys are members of families, or have tests of their own.
            || name.ends_with('*')
            || name.starts_with("metricsProvider.")
    };
    let others: Vec<&str> = keys::all()
        .filter(|key| !matches!(key.verdict, Verdict::NoEffect(_) | Verdict::Silent))
        .map(|key| key.name)
        .filter(|name| !known(name))
        .collect();
    assert_eq!(
        others,
        [
            "memory.limit",
            "slowRequest.thresholdMs",
            "snapshot.atStop",
            "clientThreads",
            "clickhouse.extensions",
            "earlyCommits",
            "dynamicConfigFile",
            "java.net.preferIPv4Stack",
            "java.net.preferIPv6Addresses",
            "election.failureTimeoutMs",
            "election.seamless",
            "sessionKey.issue",
            "sessionKey.accept",
            "java.security.auth.login.config",
            "java.security.krb5.conf",
            "java.security.krb5.realm",
            "secureClientPort",
            "secureClientPortAddress",
            "ssl.ocsp",
            "ssl.quorum.ocsp",
            "admin.allowedHosts",
        ]
    );
}

//! Generates the handbook's reference of settings from the key table, and fails if the page
//! differs. Only the meanings are written by hand, in the page itself.
//! `UPDATE_HANDBOOK=1 cargo test -p config reference` rewrites the page.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use super::*;
use crate::keys::{Key, Property, Reload, Restart, SECTIONS};

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../handbook/settings.md");

const INTRODUCTION: &str = "\
<!-- All but the meanings is generated: UPDATE_HANDBOOK=1 cargo test -p config reference -->
# Settings

These are all the settings of `zoo.cfg`. A [reload](reload-settings.md) applies those marked (reload), and the
others need a restart. Check the file first: `ferrokeeper config check zoo.cfg`.

Most settings also work as Java system properties, on the command line or in `JVMFLAGS`: `-Dzookeeper.NAME=VALUE`. The
file takes precedence. Settings marked (file) work only in the file, and those marked (-D) are properties without the
prefix `zookeeper.`.

After a change of a setting marked (unverified), a member cannot tell whether it [may stop](health.md#the-outlook-is-unknown-after-a-change).
";

/// The defaults that the value which `build` passes to the reader would not explain.
const DEFAULTS: &[(&str, &str)] = &[
    ("dataLogDir", "dataDir"),
    ("clientPort", ""),
    ("clientPortAddress", "all addresses"),
    (
        "memory.limit",
        "the cgroup's limit, or the machine's memory",
    ),
    ("forceSync", "yes"),
    ("maxWriteQueuePollTime", "flushDelay / 3"),
    ("autopurge.purgeInterval", "until the next snapshot"),
    ("snapCount", "none"),
    ("snapSizeLimitInKb", "none"),
    ("txnLogSizeLimitInKb", "65536"),
    ("jute.maxbuffer.extrasize", "jute.maxbuffer"),
    ("minSessionTimeout", "2 x tickTime"),
    ("maxSessionTimeout", "20 x tickTime"),
    ("4lw.commands.whitelist", "srvr"),
    ("weight.*", "1"),
    ("initLimit", ""),
    ("syncLimit", ""),
    ("connectToLearnerMasterLimit", "initLimit"),
    ("java.net.preferIPv6Addresses", "false"),
    ("leaderServes", "yes"),
    ("quorumCnxnTimeoutMs", "syncLimit x tickTime"),
    ("peerType", "participant"),
    ("observerMasterPort", ""),
    ("skipACL", "no"),
    ("sessionKey.issue", "zookeeper"),
    ("DigestAuthenticationProvider.digestAlg", "SHA1"),
    ("sasl.serverconfig", "Server"),
    ("security.auth_to_local", "DEFAULT"),
    ("kerberos.removeHostFromPrincipal", "false"),
    ("kerberos.removeRealmFromPrincipal", "false"),
    ("fips-mode", ""),
    ("quorum.auth.learner.saslLoginContext", "QuorumLearner"),
    ("quorum.auth.server.saslLoginContext", "QuorumServer"),
    (
        "quorum.auth.kerberos.servicePrincipal",
        "zkquorum/localhost",
    ),
    ("kerberos.canonicalizeHostNames", "false"),
    ("secureClientPort", ""),
    ("secureClientPortAddress", "all addresses"),
    ("ssl.clientAuth", "need"),
    ("ssl.protocol", "TLSv1.3"),
    ("ssl.authProvider", "x509"),
    ("ssl.quorum.clientAuth", "need"),
    ("ssl.quorum.protocol", "TLSv1.3"),
    ("admin.serverAddress", "127.0.0.1"),
    ("admin.commandURL", "/commands"),
    ("metricsProvider.httpHost", "all addresses"),
    ("metricsProvider.httpPort", "7000"),
    ("metricsProvider.exportJvmInfo", "true"),
    ("metricsProvider.ssl.need.client.auth", "true"),
    ("metricsProvider.ssl.want.client.auth", "true"),
];

#[test]
fn page_matches_the_key_table() {
    let page = generate(&std::fs::read_to_string(PAGE).unwrap());
    if std::env::var_os("UPDATE_HANDBOOK").is_some() {
        std::fs::write(PAGE, &page).unwrap();
    }
    assert!(
        std::fs::read_to_string(PAGE).unwrap() == page,
        "{PAGE} is out of date: its first line says how to update it"
    );
    assert!(!page.contains(UNDESCRIBED), "{PAGE} lacks a meaning");
}

const UNDESCRIBED: &str = "UNDESCRIBED";

/// The last cell of the key's row, without the aliases.
fn meaning<'a>(key: &Key, page: &'a str) -> Option<&'a str> {
    let start = format!("| `{}`", key.name);
    let row = page.lines().find(|row| row.starts_with(&start))?;
    let (_, cell) = row.strip_suffix(" |")?.rsplit_once(" | ")?;
    cell.split(" Also `").next()
}

fn generate(old_page: &str) -> String {
    let defaults = keys_read();
    let mut page = INTRODUCTION.to_owned();
    for (heading, keys) in SECTIONS {
        writeln!(page, "\n## {heading}\n").unwrap();
        if *heading == "Settings without effect" {
            without_effect(keys, &mut page);
            continue;
        }
        page.push_str("| Setting | Default | Meaning |\n|---|---|---|\n");
        for key in *keys {
            assert!(
                why_ignored(key).is_none() && key.verdict != Verdict::Silent,
                "{} has no effect",
                key.name
            );
            let read = defaults.get(key.name).and_then(Option::as_deref);
            let described = DEFAULTS.iter().find(|(name, _)| *name == key.name);
            let default = described
                .map(|(_, text)| *text)
                .or(read)
                .unwrap_or_default();
            let mark = match key.property {
                Property::None => " (file)",
                Property::Named(names) if names.contains(&key.name) => " (-D)",
                Property::Named(_) | Property::Prefixed => "",
            };
            let reload = match key.reload {
                Reload::Never => "",
                Reload::OnChange | Reload::OnChangeOrRemoval => " (reload)",
            };
            let restart = match key.restart {
                Restart::Members | Restart::Unverified => " (unverified)",
                Restart::Covered | Restart::SafeIf(_) => "",
            };
            let aliases: String = key
                .aliases
                .iter()
                .map(|alias| format!(" Also `{alias}`."))
                .collect();
            writeln!(
                page,
                "| `{}`{mark}{reload}{restart} | {default} | {}{aliases} |",
                key.name,
                meaning(key, old_page).unwrap_or(UNDESCRIBED)
            )
            .unwrap();
        }
    }
    page
}

fn without_effect(keys: &[Key], page: &mut String) {
    let mut by_reason: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    let mut silent = Vec::new();
    for key in keys {
        let names = match why_ignored(key) {
            Some(reason) => by_reason.entry(reason).or_default(),
            None if key.verdict == Verdict::Silent => &mut silent,
            None => panic!("{} has an effect, and needs a description", key.name),
        };
        names.push(format!("`{}`", key.name));
    }
    page.push_str("The server starts with these settings, and warns that they have no effect:\n\n");
    for (reason, names) in by_reason {
        writeln!(page, "- {}: {reason}.", names.join(", ")).unwrap();
    }
    let silent = silent.join(", ");
    writeln!(
        page,
        "\nThese concern only a JVM or a client, and are ignored without a warning: {silent}."
    )
    .unwrap();
}

fn why_ignored(key: &Key) -> Option<&'static str> {
    match key.verdict {
        Verdict::NoEffect(reason)
        | Verdict::OnlyChecked(reason)
        | Verdict::IgnoredByMembers { reason, .. } => Some(reason),
        Verdict::Honour | Verdict::Silent => None,
    }
}

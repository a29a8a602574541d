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

This page lists all settings of `zoo.cfg`, with their defaults. After you edit the file, check it with
`ferrokeeper config check zoo.cfg`, and restart the server.

You can also give most settings as Java system properties, on the command line or in `JVMFLAGS`: `-Dzookeeper.NAME=VALUE`.
If a setting is both in `zoo.cfg` and in a property, the value in `zoo.cfg` is used.

Some settings have marks after their names:

- (reload): you can change the setting without a restart, by [reloading the configuration](reload-settings.md).
- (file): the setting works only in `zoo.cfg`, and not as a system property.
- (-D): the system property has no prefix `zookeeper.`, as in `-Djute.maxbuffer=VALUE`.
- (unverified): a running member cannot test a new value in advance. After you edit such a setting, the check of whether
  the member may safely be restarted gives [the result `unknown`](health.md#the-outlook-is-unknown-after-a-change).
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
        "\nThe server silently ignores these settings, which concern only a JVM or a client: {silent}."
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

//! What a reload takes from a changed file.

use std::assert_matches;
use std::collections::BTreeSet;

use proto::four_letter::Command::{Dump, Ruok};

use super::*;
use crate::keys::Reload;

const ENFORCED: &str = "enforce.auth.schemes=digest\nenforce.auth.enabled=true\n";

fn reload(before: &str, after: &str) -> Result<Config, Invalid> {
    read(before).0.reloaded(&read(after).0)
}

#[test]
fn table_marks_the_keys_that_a_reload_reads() {
    let settings = Settings::default();
    let mut diagnostics = Default::default();
    let mut reader = Reader::new(&settings, &mut diagnostics);
    build::reloadable(&read("").0.auth, false, &mut reader);
    build::super_password(&mut reader);
    let marked = keys::all().filter(|key| key.reload != Reload::Never);
    assert_eq!(
        BTreeSet::from_iter(marked.map(|key| key.name)),
        BTreeSet::from_iter(reader.asked.keys().map(String::as_str))
    );
}

#[test]
fn file_that_ends_at_any_byte_opens_nothing() {
    let flags = "-Dzookeeper.4lw.commands.whitelist=* -Dzookeeper.enforceQuota=false";
    let closed = format!(
        "{ENFORCED}maxCnxns=10\nmaxClientCnxns=20\nenforceQuota=true\n4lw.commands.whitelist=ruok\n\
         superUser=bobby\nSASLAuthenticationProvider.superPassword=long\n"
    );
    let edited = format!("# edited\n{closed}");
    for after in [&closed, &edited] {
        let start = read_with(&closed, flags).0;
        let mut previous = start.clone();
        for end in 0..=after.len() {
            let text = &after[..end];
            let Ok((on_disk, _)) = try_read(&format!("{BASE}{text}"), flags) else {
                continue;
            };
            let results = [start.reloaded(&on_disk), previous.reloaded(&on_disk)];
            for config in results.into_iter().flatten() {
                let now = &config.reloadable;
                assert_eq!(*now.enforced_schemes, ["digest"], "{text}");
                assert_matches!(now.connections_max, 1 | 10, "{text}");
                assert_matches!(now.connections_per_ip_max, 2 | 20, "{text}");
                assert!(now.enforce_quota, "{text}");
                assert!(!now.four_letter_whitelist.contains(&Dump), "{text}");
                assert!(
                    now.sasl_super_users.iter().all(|user| user == "bobby"),
                    "{text}"
                );
                assert_eq!(config.sasl.super_password, start.sasl.super_password);
                previous = config;
            }
        }
        assert!(start.source.changes_to(&previous.source).is_empty());
    }
}

#[test]
fn limit_needs_no_final_line_break() {
    let config = reload("maxClientCnxns=60", "maxClientCnxns=200").unwrap();
    assert_eq!(config.reloadable.connections_per_ip_max, 200);
}

#[test]
fn removed_grant_ends_and_removed_restriction_waits() {
    let before = format!("{ENFORCED}4lw.commands.whitelist=ruok\nsuperUser.1=bob\n");
    let config = reload(&before, "").unwrap();
    assert!(config.reloadable.sasl_super_users.is_empty());
    assert!(!config.reloadable.four_letter_whitelist.contains(&Ruok));
    assert_eq!(
        Vec::from_iter(config.keys_awaiting_restart(&read("").0)),
        ["enforce.auth.enabled", "enforce.auth.schemes"]
    );
}

#[test]
fn flaws_in_unchanged_lines_refuse_nothing() {
    let flawed = "enforceQuota=yes\n4lw.commands.whitelist=ruok,foo";
    let config = reload(flawed, &format!("maxCnxns=1\nmaxCnxns=2\n{flawed}")).unwrap();
    assert_eq!(config.reloadable.connections_max, 2);
}

#[test]
fn other_settings_have_no_indirect_effect() {
    let config = reload("", "readonlymode.enabled=true\n").unwrap();
    let whitelist = read("").0.reloadable.four_letter_whitelist;
    assert_eq!(config.reloadable.four_letter_whitelist, whitelist);

    let sasl = "authProvider.1=org.apache.zookeeper.server.auth.SASLAuthenticationProvider\n\
                sessionRequireClientSASLAuth=true\n";
    let error = reload("", sasl).unwrap_err().to_string();
    assert!(error.contains("sasl is not available"), "{error}");
}

//! Which changes of a member's files make its restart unpredictable.

use super::*;

fn member(lines: &str) -> Config {
    let members = "server.1=a:1:2\nserver.2=b:1:2\nserver.3=c:1:2";
    let sources = Sources {
        my_id: file("myid", "1"),
        ..sources(&format!(
            "{BASE}initLimit=10\nsyncLimit=5\n{members}\n{lines}"
        ))
    };
    Config::from_sources(&sources, &SystemProperties::default())
        .unwrap()
        .0
}

fn unverified(old: &str, new: &str) -> String {
    let old = member(old);
    Vec::from_iter(old.unverified_changes(&old.membership, &member(new))).join(" ")
}

#[test]
fn only_differences_without_a_check_are_named() {
    for (line, keys) in [
        ("snapCount=5", ""),
        ("dataLogDir=/d/", ""),
        ("server.2=b:1:2:participant;2181", ""),
        ("dataLogDir=/e", "dataLogDir"),
        ("server.2=b:1:3", "server.2"),
        ("server.2=b:1:2:observer", "server.2"),
        ("server.4=d:1:2\ntickTime=5", "server.4 tickTime"),
        ("group.1=1:2:3", "group.1 weight.1 weight.2 weight.3"),
    ] {
        assert_eq!(unverified("", line), keys, "{line}");
        assert_eq!(unverified(line, ""), keys, "{line}");
        assert_eq!(unverified(line, line), "", "{line}");
    }
}

#[test]
fn some_settings_are_safe_in_one_direction() {
    for (key, from, to) in [
        ("clientPort", "0", "2181"),
        ("jute.maxbuffer", "1000", "2000"),
        ("initLimit", "5", "6"),
        ("syncLimit", "5", "6"),
        ("connectToLearnerMasterLimit", "5", "6"),
        ("election.failureTimeoutMs", "5", "6"),
        ("cnxTimeout", "5", "6"),
        ("quorumCnxnTimeoutMs", "5", "6"),
        ("extendedTypesEnabled", "false", "true"),
        ("reconfigEnabled", "false", "true"),
        ("fips-mode", "true", "false"),
    ] {
        let [from, to] = [from, to].map(|value| format!("{key}={value}"));
        assert_eq!(unverified(&from, &to), "");
        assert_eq!(unverified(&to, &from), key);
    }
}

#[test]
fn members_are_compared_with_the_last_reconfiguration() {
    let started = member("");
    let grown = member("server.4=d:1:2");
    let changes = |on_disk| Vec::from_iter(started.unverified_changes(&grown.membership, on_disk));
    assert!(changes(&grown).is_empty());
    assert_eq!(changes(&started), ["server.4"]);
}

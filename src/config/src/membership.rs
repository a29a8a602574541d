//! Parses the `server.N`, `group.G` and `weight.N` lines into a `Membership`.
//!
//! Must not decide whether this server takes part. Corresponds to Java's `QuorumMaj`,
//! `QuorumHierarchical` and the checks in `QuorumPeerConfig.parseDynamicConfig`.

use std::collections::{BTreeMap, BTreeSet};

use base::ids::ServerId;
use proto::membership::{Membership, group_parts, server_line};

use crate::diagnostics::Diagnostics;
use crate::settings::Reader;
use crate::{Impact, values};

/// Whether the key of a setting describes the members: `server.N`, `group.N` or `weight.N`.
pub fn is_membership_key(key: &str) -> bool {
    let family = key.split_once('.').map(|(family, _)| family);
    matches!(family, Some("server" | "group" | "weight"))
}

/// Parses the three kinds of lines. Invalid lines are reported and skipped.
pub(super) fn read(standalone_enabled: bool, r: &mut Reader<'_>) -> Membership {
    // Java reads the system property in one place and the zoo.cfg key in another. Here either
    // works.
    let multiple_addresses = r.boolean("multiAddress.enabled", false);
    let groups = lines("group.", r, |_, value| {
        let expected = "server numbers joined by colons, as in 1:2:3";
        let ids = group_parts(value).map(|part| number(part, expected).map(ServerId));
        ids.collect()
    });
    let servers = lines("server.", r, |id, value| {
        let multi_address = server_line::MultiAddress::enabled_if(multiple_addresses);
        server_line::parse(id, value, multi_address).map_err(|error| error.to_string())
    });
    let membership = Membership {
        servers,
        groups: groups.into_iter().map(|(id, ids)| (id.0, ids)).collect(),
        weights: lines("weight.", r, |_, value| number(value, "a number")),
        ..Membership::default()
    };

    // Only a warning, because a reconfiguration may have written the negative weight.
    for (suffix, line) in r.family("weight.") {
        if let Some(weight @ ..0_i64) = values::integer(&line.value) {
            let key = format!("weight.{suffix}");
            r.warn(&key, format!("{key}: {weight} counts as 0"));
        }
    }

    check_groups(&membership, r);
    // Further checks would only produce misleading errors.
    if !r.diagnostics.has_error_in(is_membership_key) {
        check(&membership, standalone_enabled, r.diagnostics);
    }
    membership
}

/// The values of one family of keys, by the number in the key.
fn lines<T>(
    family: &'static str,
    r: &mut Reader<'_>,
    parse: impl Fn(ServerId, &str) -> Result<T, String>,
) -> BTreeMap<ServerId, T> {
    let expected = format!("the number of a {}", family.trim_end_matches('.'));
    let parsed = r.family(family).into_iter().filter_map(|(suffix, line)| {
        let id = number(suffix, &expected).map(ServerId);
        let parsed = id.and_then(|id| Ok((id, parse(id, &line.value)?)));
        let key = format!("{family}{suffix}");
        parsed.map_err(|why| r.error(&key, why)).ok()
    });
    parsed.collect()
}

fn number(text: &str, expected: &str) -> Result<i64, String> {
    values::integer(text)
        .ok_or_else(|| format!("For input string: \"{text}\": expected {expected}"))
}

fn check_groups(membership: &Membership, r: &mut Reader<'_>) {
    let mut grouped = BTreeSet::new();
    for (group, servers) in &membership.groups {
        for server in servers.iter().filter(|server| !grouped.insert(**server)) {
            let message = format!("Server {server} is in multiple groups");
            r.error(&format!("group.{group}"), message);
        }
    }

    for voter in membership.voters() {
        if membership.is_hierarchical() && !grouped.contains(&voter.id) {
            let message = format!("Server {} is not in a group", voter.id);
            r.diagnostics.general_error(message);
        }
    }
}

/// The checks that Java runs on the whole membership before choosing between standalone and
/// ensemble mode.
fn check(membership: &Membership, standalone_enabled: bool, diagnostics: &mut Diagnostics) {
    let voters = membership.voters().count();
    let has_observers = membership.observers().next().is_some();

    let mut error = |text: &str| diagnostics.general_error(text);
    match voters {
        0 if !standalone_enabled => {
            error("standaloneEnabled = false then number of participants should be >0");
        }
        0 if has_observers => error("Observers w/o participants is an invalid configuration"),
        0 => {}
        1 if standalone_enabled => {
            if has_observers {
                error("Observers w/o quorum is an invalid configuration");
            }
            let text = "Invalid configuration, only one server specified (ignoring)";
            diagnostics.general(Impact::Warning, text);
        }
        1 | 2 => {
            let text = "No server failure will be tolerated. You need at least 3 servers.";
            diagnostics.general(Impact::Warning, text);
        }
        _ if voters.is_multiple_of(2) => {
            let text = "Non-optimal configuration, consider an odd number of servers.";
            diagnostics.general(Impact::Warning, text);
        }
        _ => {}
    }
}

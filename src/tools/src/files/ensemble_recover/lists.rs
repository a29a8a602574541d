//! Decides the list of members of a recovery, and what a joining member makes of that list. Does no
//! I/O.

use base::ids::{ServerId, Zxid};
use proto::membership::{Membership, PeerAddress, Role, ServerLine};
use zab::quorum::Quorum;

use super::verdict::Member;

/// The list for `--voters` and `--observers`: these of the `known` members and no others, with
/// equal weights.
pub(super) fn select(
    known: &Membership,
    voters: &[ServerId],
    observers: &[ServerId],
) -> Result<Membership, String> {
    let mut selected = Membership {
        version: known.version,
        ..Membership::default()
    };

    // A member that is named twice votes.
    for (ids, role) in [(observers, Role::Observer), (voters, Role::Participant)] {
        for id in ids {
            let line = known.servers.get(id).cloned();
            let line = line.ok_or_else(|| format!("server {id} is not a member: add its line"))?;
            selected.servers.insert(*id, ServerLine { role, ..line });
        }
    }
    Ok(selected)
}

pub(super) fn can_lead(members: &Membership, id: ServerId) -> bool {
    let quorum = Quorum::new(members);
    quorum.is_voter(id) && quorum.has_weight(id)
}

/// The options that keep all `known` members, and give server `id` a vote.
pub(super) fn options_to_promote(known: &Membership, id: ServerId) -> String {
    let ids = known.servers.keys();
    let (voters, observers): (Vec<ServerId>, Vec<ServerId>) =
        ids.partition(|other| **other == id || known.is_voter(**other));

    let text = |ids: Vec<ServerId>| ServerId::list(ids.into_iter()).replace(' ', "");
    let mut options = format!("--voters {}", text(voters));
    if !observers.is_empty() {
        options += &format!(" --observers {}", text(observers));
    }
    options
}

/// The list with which the member `own` joins `source`, which has responded at `host`.
///
/// With reconfiguration all members have one list, so that is the source's. Without, a member keeps
/// its own line. It keeps its addresses for the others too if it reaches the source under another
/// address than the source's own, because behind proxies or NAT each member has its own addresses.
pub(super) fn adopt(
    source: &Member,
    own: &Member,
    is_reconfig_enabled: bool,
    host: Option<&str>,
) -> Membership {
    let Member {
        id: own_id,
        list: own,
        ..
    } = own;
    let mut adopted = source.list.clone();
    if is_reconfig_enabled {
        // The operator's first list gets a version from each leader. Storing that beside a
        // read-only zoo.cfg would overrule the operator's next edit.
        let is_first = adopted.version.counter() == 0 && own.version == Zxid::ZERO;
        if is_first && adopted.has_same_members(own) {
            adopted.version = Zxid::ZERO;
        }
        return adopted;
    }

    let shares_addresses = source.list.servers.get(&source.id).is_some_and(|line| {
        let is_known = own
            .servers
            .get(&line.id)
            .is_some_and(|known| known.addresses == line.addresses);
        is_known
            || line
                .addresses
                .iter()
                .any(|address| Some(address.host.as_str()) == host)
    });
    for line in adopted.servers.values_mut() {
        let keeps_own = line.id == *own_id || !shares_addresses;
        if let Some(known) = own.servers.get(&line.id).filter(|_| keeps_own) {
            *line = ServerLine {
                role: line.role,
                ..known.clone()
            };
        } else if let Some(host) = host.filter(|_| line.id == source.id) {
            let wildcards = line
                .addresses
                .iter_mut()
                .filter(|address| address.is_wildcard());
            wildcards.for_each(|address| address.host = host.to_owned());
        }
    }

    // A version is left if reconfiguration was once enabled, and a leader refuses a learner with a
    // higher one.
    let is_unchanged = adopted.has_same_members(own) && own.version <= adopted.version;
    adopted.version = if is_unchanged {
        own.version
    } else {
        Zxid::ZERO
    };
    adopted
}

/// The members that the two lists reach at different addresses.
pub(super) fn differing_addresses(one: &Membership, other: &Membership) -> Vec<ServerId> {
    let is_dialable = |line: &ServerLine| !line.addresses.iter().any(PeerAddress::is_wildcard);
    let differs = |line: &&ServerLine| {
        other.servers.get(&line.id).is_some_and(|other| {
            is_dialable(line) && is_dialable(other) && line.addresses != other.addresses
        })
    };
    one.servers
        .values()
        .filter(differs)
        .map(|line| line.id)
        .collect()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use proptest::prelude::*;

    use super::*;
    use crate::files::ensemble_recover::verdict::tests::member;

    fn list(text: &str) -> Membership {
        text.replace(' ', "\n").parse().unwrap()
    }

    /// Server 1 always votes. The others are missing, voters or observers, on one of two hosts
    /// each.
    fn any_list() -> impl Strategy<Value = Membership> {
        let lines = prop::collection::vec(prop::option::of(any::<(bool, bool)>()), 4);
        (lines, 0..4_i64).prop_map(|(lines, version)| {
            let mut text = format!("server.1=a1:1:2 version={version}");
            for (id, line) in (2..).zip(lines) {
                let Some((votes, has_moved)) = line else {
                    continue;
                };
                let role = if votes { "participant" } else { "observer" };
                text += &format!(
                    " server.{id}={}{id}:1:2:{role}",
                    if has_moved { "b" } else { "a" }
                );
            }
            list(&text)
        })
    }

    fn second(list: Membership) -> Member {
        Member {
            list,
            ..member(2, 0xa, 5)
        }
    }

    fn roles(members: &Membership) -> Vec<(ServerId, Role)> {
        members
            .servers
            .values()
            .map(|line| (line.id, line.role))
            .collect()
    }

    proptest! {
        #[test]
        fn joining_member_has_the_members_of_its_source(
            decided in any_list(),
            own in any_list(),
            is_reconfig_enabled in any::<bool>(),
        ) {
            let source = Member { list: decided.clone(), ..member(1, 0xa, 5) };
            let join = |list: &Membership| adopt(&source, &second(list.clone()), is_reconfig_enabled, None);
            let adopted = join(&own);

            prop_assert_eq!(roles(&adopted), roles(&decided));
            prop_assert!(adopted.version <= decided.version);
            prop_assert_eq!(&join(&adopted), &adopted);
            if is_reconfig_enabled {
                prop_assert!(adopted.has_same_members(&decided));
            } else {
                prop_assert!(!differing_addresses(&adopted, &own).contains(&ServerId(2)));
                prop_assert!(differing_addresses(&adopted, &decided).iter().all(|id| id.0 == 2));
            }
        }

        #[test]
        fn proposed_options_keep_all_members_and_let_this_one_lead(known in any_list(), at in 0..5_usize) {
            let id = *known.servers.keys().cycle().nth(at).unwrap();
            let options = options_to_promote(&known, id);
            let words = Vec::from_iter(options.split(' '));
            let ids = |at: usize| {
                let ids = words.get(at).into_iter().flat_map(|ids| ids.split(','));
                Vec::from_iter(ids.map(|id| ServerId(id.parse().unwrap())))
            };

            let selected = select(&known, &ids(1), &ids(3)).unwrap();
            prop_assert!(can_lead(&selected, id));
            for line in known.servers.values() {
                let role = if line.id == id { Role::Participant } else { line.role };
                prop_assert_eq!(selected.servers[&line.id].role, role);
            }
        }
    }

    #[test]
    fn new_addresses_are_adopted_except_behind_proxies() {
        let decided = "server.1=new:1:2 server.2=b:1:2 server.3=c:1:2";
        let source = Member {
            list: list(decided),
            ..member(1, 0xa, 5)
        };
        let moved = "server.1=old:1:2 server.2=b:1:2 server.3=gone:1:2";
        let proxied = "server.1=proxy:1:2 server.2=b:1:2 server.3=proxy:3:4";
        for (own, host, expected) in [(moved, "new", decided), (proxied, "proxy", proxied)] {
            assert_eq!(
                adopt(&source, &second(list(own)), false, Some(host)),
                list(expected)
            );
        }
    }

    #[test]
    fn wildcard_in_the_own_line_of_a_source_is_not_adopted() {
        let source = Member {
            list: list("server.1=0.0.0.0:1:2 server.2=b:1:2"),
            ..member(1, 0xa, 5)
        };
        for own in [
            "server.1=a:1:2 server.2=0.0.0.0:1:2",
            "server.2=0.0.0.0:1:2",
        ] {
            let adopted = adopt(&source, &second(list(own)), false, Some("a"));
            assert_eq!(adopted, list("server.1=a:1:2 server.2=0.0.0.0:1:2"));
            assert_eq!(differing_addresses(&adopted, &source.list), []);
        }
    }
}

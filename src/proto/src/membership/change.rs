//! Computes the next membership from the current one and a reconfiguration request.
//!
//! Must not know whether the change is allowed right now. Clients see the error codes, so they
//! match Java's: requests that Java rejects get a different code from those that cause an
//! unexpected exception there. Corresponds to the core of the reconfiguration in Java's
//! `PrepRequestProcessor`, and `QuorumPeerConfig.parseDynamicConfig`.

use std::collections::BTreeSet;
use std::net::IpAddr;

use base::ids::ServerId;

use super::server_line::{self, MultiAddress, ServerLineError};
use super::{HostText, Membership, MembershipError, ServerLine, entries};

/// The settings that decide which memberships are valid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MembershipLimits {
    /// If true, at least two voters are required.
    pub standalone_enabled: bool,
    /// Whether a server may have several addresses.
    pub multiple_addresses: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ChangeError {
    /// The response is BadArguments (-8).
    #[error("{0}")]
    BadArguments(String),
    /// The response is MarshallingError (-5), because Java does not expect such a request.
    #[error("{0}")]
    Unreadable(String),
}

use ChangeError::{BadArguments, Unreadable};

/// The longest list in a request, enough for several hundred members. Parsing it blocks all writes,
/// and the sender needs no permission to cause that.
const LIST_BYTES_MAX: usize = 64 << 10;

fn check_length(list: &str) -> Result<(), ChangeError> {
    if list.len() > LIST_BYTES_MAX {
        Err(BadArguments(format!(
            "a list of members has {} bytes, at most {LIST_BYTES_MAX} are allowed",
            list.len()
        )))
    } else {
        Ok(())
    }
}

/// Replaces all members. `text` has one entry per member, separated by commas or newlines.
pub fn replace(text: &str, limits: MembershipLimits) -> Result<Membership, ChangeError> {
    check_length(text)?;

    let text = text.replace(',', "\n");
    let mut next = Membership::default();
    let multi_address = MultiAddress::enabled_if(limits.multiple_addresses);
    for (key, value) in entries(&text) {
        let read = next.read_line(key, value, multi_address);
        read.map_err(membership_error)?;
    }

    next.check().map_err(membership_error)?;
    let weights = next.effective_weights();
    let mut grouped = next.groups.values().flatten();
    if let Some(id) = grouped.find(|id| !weights.contains_key(id)) {
        return Err(Unreadable(format!(
            "server {id} is in a group and has no weight"
        )));
    }

    let voters = next.voters().count();
    let observers = next.observers().count();
    match voters {
        0 if !limits.standalone_enabled => Err(Unreadable("no participants are left".to_owned())),
        1 if limits.standalone_enabled && observers > 0 => Err(Unreadable(
            "Observers w/o quorum is an invalid configuration".to_owned(),
        )),
        _ => require_enough_voters(next, limits),
    }
}

/// Removes members by id, and adds or replaces others by their lines. Both lists are separated by
/// commas.
pub fn adjust(
    last: &Membership,
    joining: Option<&str>,
    leaving: Option<&str>,
    limits: MembershipLimits,
) -> Result<Membership, ChangeError> {
    if last.is_hierarchical() {
        let why = "incremental reconfig is not supported with hierarchical quorums (groups)";
        return Err(BadArguments(why.to_owned()));
    }

    let joining = joining.unwrap_or_default();
    let leaving = leaving.unwrap_or_default();
    check_length(joining)?;
    check_length(leaving)?;

    let mut next = last.clone();
    for leaving in parts(leaving, ',') {
        next.servers.remove(&number(leaving)?);
    }

    let mut taken: Taken = next.servers.values().flat_map(addresses).collect();
    for joining in parts(joining, ',') {
        let line = parse_joining(joining, limits)?;
        for before in next.servers.get(&line.id).into_iter().flat_map(addresses) {
            taken.remove(&before);
        }
        take_addresses(&line, &mut taken)?;
        next.servers.insert(line.id, line);
    }

    require_enough_voters(next, limits)
}

/// What differs between two memberships, in one line.
pub fn describe(before: &Membership, after: &Membership) -> String {
    let mut parts = Vec::new();
    for (id, line) in &after.servers {
        match before.servers.get(id) {
            None => parts.push(format!("adds {line}")),
            Some(old) if old != line => parts.push(format!("changes {old} to {line}")),
            Some(_) => {}
        }
    }

    let gone = before.servers.values();
    let gone = gone.filter(|line| !after.servers.contains_key(&line.id));
    parts.extend(gone.map(|line| format!("removes {line}")));

    if before.group_of() != after.group_of() {
        parts.push("changes the groups".to_owned());
    } else if before.effective_weights() != after.effective_weights() {
        parts.push("changes the weights".to_owned());
    }

    if parts.is_empty() {
        return "changes nothing".to_owned();
    }
    parts.join(", ")
}

/// Parses one joining server, such as `server.5=host:2888:3888;2181`, which must have a client
/// port. In the key, text before the last dot is ignored.
fn parse_joining(text: &str, limits: MembershipLimits) -> Result<ServerLine, ChangeError> {
    let sides: Vec<&str> = parts(text, '=').collect();
    let &[key, value] = &sides[..] else {
        return Err(BadArguments(format!(
            "{text} does not have the form server.N=..."
        )));
    };

    let id = number(key.rsplit('.').next().unwrap_or(key))?;
    let multi_address = MultiAddress::enabled_if(limits.multiple_addresses);
    let line = server_line::parse(id, value, multi_address).map_err(server_line_error)?;
    if !line.has_client_ports() {
        return Err(BadArguments(format!("server.{id} has no client port")));
    }
    Ok(line)
}

fn require_enough_voters(
    next: Membership,
    limits: MembershipLimits,
) -> Result<Membership, ChangeError> {
    let needed = 1 + usize::from(limits.standalone_enabled);
    if next.voters().count() < needed {
        Err(BadArguments(format!(
            "a configuration needs at least {needed} participants"
        )))
    } else {
        Ok(next)
    }
}

/// Splits text as Java does: parts are trimmed, and empty ones are dropped.
fn parts(text: &str, separator: char) -> impl Iterator<Item = &str> {
    let parts = text.split(separator).map(str::trim);
    parts.filter(|part| !part.is_empty())
}

fn number(text: &str) -> Result<ServerId, ChangeError> {
    let unreadable = |_| Unreadable(format!("For input string: \"{text}\""));
    text.parse().map(ServerId).map_err(unreadable)
}

/// Maps an invalid membership to the error that Java responds with.
fn membership_error(error: MembershipError) -> ChangeError {
    let text = error.to_string();
    match error {
        MembershipError::Server { error, .. } => server_line_error(error),
        // Java recognises a group or weight by the key's prefix, and then expects a number.
        MembershipError::Key(key) if key.starts_with("group") || key.starts_with("weight") => {
            Unreadable(text)
        }
        MembershipError::Number { .. } | MembershipError::OnlyObservers => Unreadable(text),
        _ => BadArguments(text),
    }
}

/// Maps an invalid server line to the error that Java responds with.
fn server_line_error(error: ServerLineError) -> ChangeError {
    let text = error.to_string();
    match error {
        // The value is a number, but not a valid port.
        ServerLineError::PortRange(port) if i32::try_from(port).is_ok() => Unreadable(text),
        _ => BadArguments(text),
    }
}

/// Addresses in use, with the server that uses each.
type Taken = BTreeSet<(String, ServerId)>;

/// Adds a server's addresses to `taken`, or fails if another server has one of them. Names are not
/// resolved, so they are only compared as text. Loopback and wildcard addresses are not compared.
fn take_addresses(line: &ServerLine, taken: &mut Taken) -> Result<(), ChangeError> {
    let own = addresses(line);
    for (address, id) in &own {
        let of = |id| (address.clone(), ServerId(id));
        if let Some((_, other)) = taken.range(of(i64::MIN)..=of(i64::MAX)).next() {
            return Err(BadArguments(format!(
                "{address} of server.{id} conflicts {address} of server.{other}"
            )));
        }
    }
    taken.extend(own);
    Ok(())
}

/// A server's quorum, election and client addresses as lower-case `host:port`, each with the
/// server's id. Leaves out loopback and wildcard addresses.
fn addresses(line: &ServerLine) -> Vec<(String, ServerId)> {
    let of_peers = line.addresses.iter();
    let of_peers = of_peers.flat_map(|peer| {
        [peer.quorum_port, peer.election_port].map(|port| (peer.host.as_str(), port))
    });
    let of_client = line.client.iter().chain(&line.secure_client);
    let of_client = of_client.filter_map(|client| Some((client.host.as_deref()?, client.port)));
    let all = of_peers.chain(of_client);
    let compared = all.filter(|(host, _)| !is_loopback_or_wildcard(host));
    compared
        .map(|(host, port)| format!("{}:{port}", HostText(&host.to_lowercase())))
        .map(|address| (address, line.id))
        .collect()
}

fn is_loopback_or_wildcard(host: &str) -> bool {
    let address: Option<IpAddr> = host.parse().ok();
    address.map_or(host.eq_ignore_ascii_case("localhost"), |address| {
        address.is_loopback() || address.is_unspecified()
    })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use proptest::prelude::*;

    use super::*;

    const ENSEMBLE: MembershipLimits = MembershipLimits {
        standalone_enabled: false,
        multiple_addresses: false,
    };
    const USUAL: MembershipLimits = MembershipLimits {
        standalone_enabled: true,
        multiple_addresses: false,
    };

    fn three() -> Membership {
        "server.1=a:1:2;3\nserver.2=b:1:2;3\nserver.3=c:1:2;3\nversion=7"
            .parse()
            .unwrap()
    }

    fn code<T>(result: Result<T, ChangeError>) -> i32 {
        match result {
            Ok(_) => 0,
            Err(BadArguments(_)) => -8,
            Err(Unreadable(_)) => -5,
        }
    }

    #[test]
    fn members_join_leave_and_move() {
        let adjust = |joining, leaving| {
            let next = adjust(&three(), joining, leaving, USUAL).unwrap();
            next.file_lines().join(" ")
        };
        let line = |id, host, role| format!("server.{id}={host}:1:2:{role};0.0.0.0:3");
        let one = line(1, "a", "participant");
        let two = line(2, "b", "participant");
        let three = line(3, "c", "participant");
        assert_eq!(adjust(None, None), format!("{one} {two} {three}"));
        assert_eq!(adjust(None, Some("3")), format!("{one} {two}"));
        assert_eq!(
            adjust(Some(""), Some(" 9, 3 ,,")),
            format!("{one} {two}"),
            "9 is not there"
        );
        let observer = line(3, "c", "observer");
        assert_eq!(
            adjust(Some("server.3=c:1:2:observer;3"), None),
            format!("{one} {two} {observer}")
        );
        let four = line(4, "d", "participant");
        assert_eq!(
            adjust(Some(" server.4 = d:1:2;3 "), Some("1")),
            format!("{two} {three} {four}")
        );
        assert_eq!(
            adjust(Some("x.y.4=d:1:2;3"), None),
            format!("{one} {two} {three} {four}")
        );
        // A server that leaves and joins in the same request gets the new line.
        let moved = "server.1=e:1:2:participant;0.0.0.0:3";
        assert_eq!(
            adjust(Some("server.1=e:1:2;3"), Some("1")),
            format!("{moved} {two} {three}")
        );
    }

    #[test]
    fn malformed_joining_servers_are_rejected() {
        let code = |joining| code(adjust(&three(), Some(joining), None, USUAL));
        assert_eq!(code("server.4=d:1:2;3"), 0);
        for bad in [
            "server.4",
            "server.4=",
            "server.4=d:1:2;3=x",
            "server.4=d:1:2",
            "server.4=d:1:2;",
            "server.4=nonsense",
            "server.4=d:1:1;3",
            "server.4=d:x:2;3",
            "server.4=d:1:2:voter;3",
            "server.4=d:1:2|e:1:2;3",
            "server.4=d:1:2;3;x",
            "server.4=d:1:2;;",
            "server.4=d:1:2;x",
            "server.4=d:1:99999999999;3",
        ] {
            assert_eq!(code(bad), -8, "{bad}");
        }
        for bad in [
            "server.x=d:1:2;3",
            "=d:1:2;3,server.4.=d:1:2;3",
            "server.4=d:1:65536;3",
            "server.4=d:1:2;70000",
        ] {
            let expected = if bad.starts_with('=') { -8 } else { -5 };
            assert_eq!(code(bad), expected, "{bad}");
        }
    }

    #[test]
    fn leaving_ids_must_be_numeric_and_leave_enough_voters() {
        let code_of = |leaving, limits| code(adjust(&three(), None, Some(leaving), limits));
        assert_eq!(code_of("x", USUAL), -5);
        assert_eq!(code_of("1 2", USUAL), -5);
        assert_eq!(code_of("1,2", USUAL), -8, "one would be left");
        assert_eq!(code_of("1,2", ENSEMBLE), 0);
        assert_eq!(code_of("1,2,3", ENSEMBLE), -8);
        let grouped: Membership = "server.1=a:1:2\nserver.2=b:1:2\ngroup.1=1:2"
            .parse()
            .unwrap();
        assert_eq!(code(adjust(&grouped, None, None, USUAL)), -8);
    }

    #[test]
    fn secure_address_counts_as_client_address() {
        let code = |joining| code(adjust(&three(), Some(joining), None, USUAL));
        assert_eq!(code("server.4=d:1:2;3;4"), 0);
        assert_eq!(code("server.4=d:1:2;;4"), 0);
        assert_eq!(code("server.4=d:1:2;;a:1"), -8);
    }

    #[test]
    fn two_servers_do_not_share_an_address() {
        let last: Membership = "server.1=10.0.0.1:1:2;10.0.0.1:3\nserver.2=127.0.0.1:1:2;3"
            .parse()
            .unwrap();
        let code = |joining| code(adjust(&last, Some(joining), None, USUAL));
        assert_eq!(code("server.4=10.0.0.1:2:5;7"), -8);
        assert_eq!(code("server.4=10.0.0.1:8:9;10.0.0.1:3"), -8);
        assert_eq!(
            code("server.4=10.0.0.1:8:9;3"),
            0,
            "of the wildcard nothing is known"
        );
        assert_eq!(code("server.4=127.0.0.1:1:2;3"), 0);
        assert_eq!(code("server.1=10.0.0.1:1:2;10.0.0.1:3"), 0, "its own");
        assert_eq!(code("server.4=d:1:2;3,server.5=D:2:5;3"), -8);
        assert_eq!(code("server.1=d:1:2;3,server.4=10.0.0.1:1:2;3"), 0);
        assert_eq!(code("server.4=10.0.0.1:1:2;3,server.1=d:1:2;3"), -8);
    }

    #[test]
    fn a_list_that_is_too_long_is_not_read() {
        for (blanks, expected) in [(60 << 10, 0), (64 << 10, -8)] {
            let long = |list: &str| format!("{list}{}", " ".repeat(blanks));
            let joining = long("server.4=d:1:2;3");
            let leaving = long("3");
            let codes = [
                code(adjust(&three(), Some(&joining), None, USUAL)),
                code(adjust(&three(), None, Some(&leaving), USUAL)),
                code(replace(&long("server.1=a:1:2,server.2=b:1:2"), USUAL)),
            ];
            assert_eq!(codes, [expected; 3]);
        }
    }

    #[test]
    fn replace_parses_and_validates_membership() {
        let next = replace(
            "server.1=a:1:2, server.2 = b:1:2:observer;3\nserver.3:c:1:2,version=99",
            USUAL,
        )
        .unwrap();
        let lines = [
            "server.1=a:1:2:participant",
            "server.2=b:1:2:observer;0.0.0.0:3",
            "server.3=c:1:2:participant",
        ];
        assert_eq!(next.file_lines(), lines);
        let cases = [
            ("", -8, -5),
            ("server.1=a:1:2", -8, 0),
            ("server.1=a:1:2,server.2=b:1:2:observer", -5, 0),
            ("server.1=a:1:2:observer", -5, -5),
            ("server.1=a:1:2,server.2=b:1:2,x=y", -8, -8),
            ("server.1=a:1:2,server.two=b:1:2", -5, -5),
            ("server.1=a:1:2,server.2=b:1", -8, -8),
            ("server.1=a:1:2,server.2=b:1:2;3;4", 0, 0),
            ("server.1=a:1:2,server.2=b:1:70000", -5, -5),
            ("server.1=a:1:2,server.2=b:1:2,version=z", -5, -5),
            ("server.1=a:1:2,server.2=b:1:2,group.1=1:2", 0, 0),
            ("server.1=a:1:2,server.2=b:1:2,group.1=1", -8, -8),
            (
                "server.1=a:1:2,server.2=b:1:2,group.1=1:2,group.2=1",
                -8,
                -8,
            ),
            ("server.1=a:1:2,server.2=b:1:2,group.1=1:2:9", -5, -5),
            ("server.1=a:1:2,server.2=b:1:2,groups=1:2", -5, -5),
        ];
        for (text, usual, ensemble) in cases {
            assert_eq!(code(replace(text, USUAL)), usual, "{text}");
            assert_eq!(
                code(replace(text, ENSEMBLE)),
                ensemble,
                "{text}, standaloneEnabled=false"
            );
        }
    }

    proptest! {
        #[test]
        fn nothing_panics(text in "((server|group|weight|version)?[.=:]?[0-9a:;|., ]{0,12}){0,4}", other in ".{0,60}") {
            for text in [text, other] {
                let _ = replace(&text, USUAL);
                let _ = adjust(&three(), Some(&text), Some(&text), ENSEMBLE);
            }
        }
    }
}

//! Explains the result of a reconfiguration. A refusal has only an error code, so the leader's
//! checks are repeated.

use std::io;

use base::ids::ServerId;
use proto::ErrorCode;
use proto::membership::change::{self, ChangeError, MembershipLimits};
use proto::membership::{Membership, ServerLine};

use crate::four_letter;

/// What NO_AUTH means for a reconfiguration, a hand-over or a drain.
pub const NO_RIGHT: &str = "this command needs the right to write /zookeeper/config, which by default only a super \
    user has (tools: --auth digest:super:PASSWORD). If you gave a password, it is wrong, or the member runs without \
    its superDigest. To set up a super user, see `ferrokeeper help super-user set-up-a-super-user`";

/// The lists of a reconfig request.
#[derive(Clone, Copy, Default)]
pub struct Change<'a> {
    pub joining: Option<&'a str>,
    pub leaving: Option<&'a str>,
    pub members: Option<&'a str>,
}

impl Change<'_> {
    /// The membership that results if the leader's settings allow the change.
    fn apply_to(&self, current: &Membership) -> Result<Membership, ChangeError> {
        let limits = MembershipLimits {
            standalone_enabled: false,
            multiple_addresses: true,
        };
        match self.members {
            Some(members) => change::replace(members, limits),
            None => change::adjust(current, self.joining, self.leaving, limits),
        }
    }

    /// Why the leader has responded with this code. `None` if the code says all that is known.
    pub fn explain(&self, code: ErrorCode, current: &Membership) -> Option<String> {
        Some(match code {
            ErrorCode::BAD_ARGUMENTS | ErrorCode::MARSHALLING_ERROR => match self.apply_to(current)
            {
                Err(error) => error.to_string(),
                Ok(next) => refused_by_settings(current, &next).to_owned(),
            },
            ErrorCode::BAD_VERSION => {
                format!("the configuration has the version {:x}", current.version)
            }
            ErrorCode::NO_AUTH => NO_RIGHT.to_owned(),
            _ => return None,
        })
    }
}

/// The voters in a request's list whose client port accepts no connection from here, each with the
/// error.
pub(crate) fn unreachable_voters(list: &str) -> Vec<(ServerId, io::Error)> {
    let named = Membership::part(&list.replace(',', "\n")).unwrap_or_default();
    let failure = |voter: &ServerLine| {
        let port = voter.client.as_ref().or(voter.secure_client.as_ref())?;
        let host = port.host.as_ref().filter(|_| !port.is_wildcard());
        let host = host.unwrap_or(&voter.addresses.first()?.host);
        Some((voter.id, four_letter::dial((host, port.port)).err()?))
    };
    named.voters().filter_map(failure).collect()
}

/// Guesses which of the leader's settings forbids a change that is valid in itself.
fn refused_by_settings(current: &Membership, next: &Membership) -> &'static str {
    if next.voters().count() < 2 {
        "a single voter needs standaloneEnabled=false on all members"
    } else if next.servers.values().any(|line| line.addresses.len() > 1) {
        "several addresses for one member need multiAddress.enabled=true on all members"
    } else if next.has_secure_ports() && !current.has_secure_ports() {
        "a member may be ZooKeeper before 3.10, which cannot read a secure client port"
    } else {
        "the leader's log has the reason"
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusals_are_explained() {
        let current = "server.1=a:1:2;3\nserver.2=b:1:2;3\nversion=1f";
        let current: Membership = current.parse().expect("valid lines");
        for (joining, leaving, code, expected) in [
            (
                "server.3=c:1:2",
                "",
                ErrorCode::BAD_ARGUMENTS,
                "server.3 has no client port",
            ),
            (
                "server.3=a:1:4;5",
                "",
                ErrorCode::BAD_ARGUMENTS,
                "conflicts a:1 of server.1",
            ),
            (
                "server.3=c:1:2|d:1:2;3",
                "",
                ErrorCode::BAD_ARGUMENTS,
                "multiAddress.enabled",
            ),
            (
                "server.3=c:1:2;;3",
                "",
                ErrorCode::BAD_ARGUMENTS,
                "before 3.10",
            ),
            ("", "2", ErrorCode::BAD_ARGUMENTS, "standaloneEnabled=false"),
            ("", "x", ErrorCode::MARSHALLING_ERROR, "\"x\""),
            ("", "2", ErrorCode::BAD_VERSION, "version 1f"),
        ] {
            let change = Change {
                joining: Some(joining),
                leaving: Some(leaving),
                members: None,
            };
            let why = change.explain(code, &current).unwrap_or_default();
            assert!(why.contains(expected), "{why}");
        }
    }
}

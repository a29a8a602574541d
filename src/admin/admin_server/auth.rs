//! Authenticates a command by its `Authorization` header. Corresponds to Java's `Commands.handleAuthentication`.

use std::net::IpAddr;

use datatree::access::{Forbidden, NEEDS_SUPER_USER};
use datatree::auth::{AuthOutcome, Id, Providers, scheme};
use net::http::Request;
use pipeline::Pipeline;
use security::tls::names;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Denied {
    Missing,
    NotAuthenticated,
    Forbidden(Forbidden),
}

impl Denied {
    pub fn status(self) -> u16 {
        match self {
            Denied::Missing | Denied::NotAuthenticated => 401,
            Denied::Forbidden(_) => 403,
        }
    }

    pub fn text(self) -> &'static str {
        match self {
            Denied::Missing => "Auth info is missing for the command",
            Denied::NotAuthenticated => "Not authenticated",
            Denied::Forbidden(Forbidden::NoAdministrator) => "Not authorized",
            Denied::Forbidden(Forbidden::ProtectedZnodes) => NEEDS_SUPER_USER,
        }
    }
}

pub(super) fn identities(
    request: &Request,
    providers: &Providers,
    trusts_forwarded_for: bool,
) -> Result<Vec<Id>, Denied> {
    let given = request.head.header("authorization");
    let given = given.ok_or(Denied::Missing)?;
    let (scheme, credential) = parts(given).ok_or(Denied::NotAuthenticated)?;
    let ids = match scheme {
        scheme::X509 if providers.has_scheme(scheme) => {
            let own = request.certificates.first();
            let subject = own.and_then(|own| names::subject_of(own).ok());
            subject.map_or(Vec::new(), |subject| providers.x509_ids(&subject))
        }
        scheme::IP => vec![Providers::initial_id(address(
            request,
            trusts_forwarded_for,
        ))],
        _ => {
            let credential = credential.map(str::as_bytes);
            match providers.authenticate(Some(scheme), credential, request.remote.ip()) {
                AuthOutcome::Added(ids) => ids,
                AuthOutcome::Accepted | AuthOutcome::Refused | AuthOutcome::Close => Vec::new(),
            }
        }
    };
    if ids.is_empty() {
        return Err(Denied::NotAuthenticated);
    }
    Ok(ids)
}

/// Splits the header into a scheme and an optional credential, separated by one space.
fn parts(given: &str) -> Option<(&str, Option<&str>)> {
    let mut parts = given.trim_end_matches(' ').split(' ');
    match (parts.next(), parts.next(), parts.next()) {
        (Some(scheme), credential, None) => Some((scheme, credential)),
        _ => None,
    }
}

/// The client's address. Anyone can send `X-Forwarded-For`, so the header is only trusted if configured.
fn address(request: &Request, trusts_forwarded_for: bool) -> IpAddr {
    let remote = request.remote.ip();
    let forwarded = request.head.last_header("x-forwarded-for");
    forwarded
        .filter(|_| trusts_forwarded_for)
        // The proxy appends an entry, either to the existing header or as a new header, so the last entry is the
        // proxy's.
        .and_then(|list| list.rsplit(',').next())
        .and_then(|last| last.trim().parse().ok())
        .unwrap_or(remote)
}

pub(crate) fn is_super(ids: &[Id]) -> bool {
    ids.iter().any(|id| &*id.scheme == scheme::SUPER)
}

/// Whether these identities would be accepted on the client port (`enforce.auth.*`). If not, they get no data over HTTP
/// either. The super user is always accepted, because there is no SASL login over HTTP.
pub(super) fn is_served(pipeline: &Pipeline, ids: &[Id]) -> bool {
    let providers = &pipeline.rules().providers;
    passes_enforcement(&pipeline.settings().enforced_schemes, providers, ids)
}

fn passes_enforcement(enforced_schemes: &[String], providers: &Providers, ids: &[Id]) -> bool {
    is_super(ids) || providers.satisfies_enforcement(enforced_schemes, ids)
}

#[cfg(test)]
mod tests {
    use net::http::head;

    use super::*;

    #[test]
    fn client_cannot_spoof_its_address() {
        let of = |lines: &str| {
            let text = format!("GET / HTTP/1.0\r\n{lines}\r\n");
            let (head, _) = head::parse(text.as_bytes())
                .expect("it is valid")
                .expect("it is whole");
            let request = Request {
                head,
                remote: ([10, 0, 0, 1], 1).into(),
                is_secure: false,
                certificates: Vec::new(),
            };
            [true, false].map(|trusts| address(&request, trusts).to_string())
        };
        assert_eq!(of(""), ["10.0.0.1", "10.0.0.1"]);
        let in_one = of("X-Forwarded-For: 10.0.0.9, 192.0.2.1\r\n");
        assert_eq!(in_one, ["192.0.2.1", "10.0.0.1"]);
        // HAProxy adds a separate header.
        let in_two = of("X-Forwarded-For: 10.0.0.9\r\nX-Forwarded-For: 192.0.2.1\r\n");
        assert_eq!(in_two, ["192.0.2.1", "10.0.0.1"]);
    }

    #[test]
    fn enforced_auth_schemes_apply_to_http() {
        let providers = Providers::new(Default::default()).expect("they are valid");
        let ids = |all: &[&str]| -> Vec<Id> { all.iter().map(|s| Id::new(*s, "a")).collect() };
        let (nobody, address, bob) = (ids(&[]), ids(&["ip"]), ids(&["digest"]));
        let root = ids(&["super", "digest"]);
        let may = |schemes: &[&str], ids: &[Id]| {
            let schemes: Vec<String> = schemes.iter().map(|s| (*s).to_owned()).collect();
            passes_enforcement(&schemes, &providers, ids)
        };
        assert!(may(&[], &nobody));
        assert_eq!(
            [&nobody, &address, &bob, &root].map(|ids| may(&["digest"], ids)),
            [false, false, true, true]
        );
        assert_eq!(
            [&nobody, &address, &bob, &root].map(|ids| may(&["sasl"], ids)),
            [false, false, false, true]
        );
    }

    #[test]
    fn one_scheme_and_one_credential_at_most() {
        assert_eq!(parts("digest a:b"), Some(("digest", Some("a:b"))));
        assert_eq!(parts("digest a:b  "), Some(("digest", Some("a:b"))));
        assert_eq!(parts("ip"), Some(("ip", None)));
        assert_eq!(parts("digest  a:b"), None);
        assert_eq!(parts("digest a b"), None);
        assert_eq!(parts(""), Some(("", None)));
    }
}

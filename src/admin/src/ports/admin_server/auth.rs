//! Authenticates a command by its `Authorization` header. Corresponds to Java's
//! `Commands.handleAuthentication`.

use std::net::IpAddr;

use config::ClientAuth;
use datatree::access::{Forbidden, LOG_NEEDS_SUPER_USER, NEEDS_SUPER_USER, Right};
use datatree::auth::{AuthOutcome, Id, Providers, is_super, scheme};
use net::http::{HttpRequest, StatusCode};
use security::tls::names;
use serde::{Deserialize, Serialize};

use crate::common::access;
use crate::status::Status;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Denied {
    Missing,
    NotAuthenticated,
    Forbidden(Forbidden),
}

impl Denied {
    pub(crate) fn status(self) -> StatusCode {
        match self {
            Denied::Missing | Denied::NotAuthenticated => StatusCode::UNAUTHORIZED,
            Denied::Forbidden(_) => StatusCode::FORBIDDEN,
        }
    }

    pub(crate) fn text(self) -> &'static str {
        match self {
            Denied::Missing => "Auth info is missing for the command",
            Denied::NotAuthenticated => "Not authenticated",
            Denied::Forbidden(Forbidden::NoAdministrator) => "Not authorized",
            Denied::Forbidden(Forbidden::ProtectedZnodes) => NEEDS_SUPER_USER,
            Denied::Forbidden(Forbidden::ProtectedLog) => LOG_NEEDS_SUPER_USER,
        }
    }
}

/// The user of an HTTP request.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Viewer {
    /// The user's address, which only decides whose turn it is in a pool. An `ip` identity is among
    /// `ids`.
    pub remote: IpAddr,
    has_certificate: bool,
    pub ids: Vec<Id>,
}

impl Viewer {
    /// Authenticates the user. A request without the header has no identities.
    pub(super) fn of(status: &Status, request: &HttpRequest) -> Result<Viewer, Denied> {
        let ids = match request.head.header("authorization") {
            None => Vec::new(),
            Some(given) => identities(status, request, given)?,
        };
        Ok(Viewer {
            remote: request.remote.ip(),
            has_certificate: !request.certificates.is_empty(),
            ids,
        })
    }

    /// A user who has proved nothing.
    pub(super) fn anonymous(remote: IpAddr) -> Viewer {
        Viewer {
            remote,
            has_certificate: false,
            ids: Vec::new(),
        }
    }

    /// Whether this user could connect to a client port. No one else may read or write data over
    /// HTTP.
    pub(super) fn could_use_client_port(&self, status: &Status) -> bool {
        let [plain_port, _] = status.client_ports();
        let only_tls = status.config.client_tls.as_ref().filter(|_| plain_port < 0);
        let needs_certificate =
            only_tls.is_some_and(|port| port.tls.client_auth == ClientAuth::Need);
        let passes_tls = self.has_certificate || !needs_certificate;
        is_super(&self.ids) || passes_tls && access::is_served(&status.context, &self.ids)
    }

    pub(super) fn authorize(&self, status: &Status, right: Right) -> Result<(), Forbidden> {
        if !self.could_use_client_port(status) {
            return Err(Forbidden::NoAdministrator);
        }
        status
            .context
            .user(&self.ids)
            .authorize(right, status.context.tree.read())
    }
}

/// Returns the identities that the `Authorization` header `given` proves. The scheme `x509` uses
/// the client's certificate, `ip` uses the client's address, and any other scheme uses the
/// credential in the header.
fn identities(status: &Status, request: &HttpRequest, given: &str) -> Result<Vec<Id>, Denied> {
    let providers = &status.context.rules.providers;

    let (scheme, credential) = parts(given).ok_or(Denied::NotAuthenticated)?;
    let ids = match scheme {
        scheme::X509 if providers.has_scheme(scheme) => {
            let own = request.certificates.first();
            let subject = own.and_then(|own| names::subject_of(own).ok());
            subject.map_or(Vec::new(), |subject| providers.x509_ids(&subject))
        }
        scheme::IP => {
            let address = address(request, status.config.admin.trusts_forwarded_for);
            vec![Providers::initial_id(address)]
        }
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

/// The client's address. Anyone can send `X-Forwarded-For`, so the header is only trusted if
/// configured.
fn address(request: &HttpRequest, trusts_forwarded_for: bool) -> IpAddr {
    let remote = request.remote.ip();
    if !trusts_forwarded_for {
        return remote;
    }

    // The proxy appends an entry, either to the existing header or as a new header, so the last
    // entry is the proxy's.
    let forwarded = request.head.headers.get_all("x-forwarded-for");
    forwarded
        .iter()
        .next_back()
        .and_then(|list| list.rsplit(',').next())
        .and_then(|last| last.trim().parse().ok())
        .unwrap_or(remote)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::http_get;

    #[test]
    fn client_cannot_spoof_its_address() {
        let of = |lists: &[&str]| {
            let headers = Vec::from_iter(lists.iter().map(|list| ("X-Forwarded-For", *list)));
            let request = http_get("/", &headers);
            [true, false].map(|trusts| address(&request, trusts).to_string())
        };
        assert_eq!(of(&[]), ["10.0.0.1", "10.0.0.1"]);
        let in_one = of(&["10.0.0.9, 192.0.2.1"]);
        assert_eq!(in_one, ["192.0.2.1", "10.0.0.1"]);
        // HAProxy adds a separate header.
        let in_two = of(&["10.0.0.9", "192.0.2.1"]);
        assert_eq!(in_two, ["192.0.2.1", "10.0.0.1"]);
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

//! Kerberos principal names: `primary/instance@REALM`.

use std::fmt;

/// The name of a Kerberos user or service, such as `alice@EXAMPLE.ORG` or
/// `zookeeper/host1@EXAMPLE.ORG`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Principal {
    components: Vec<String>,
    realm: String,
}

/// Why a text is not a principal name.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PrincipalError {
    #[error("{0:?} is not of the form name/host@REALM")]
    Malformed(String),
    #[error("{0:?} has no realm, and no default realm is set: append @REALM")]
    NoRealm(String),
}

impl Principal {
    /// Parses a name from a configuration file or a ticket. A name without a realm gets
    /// `default_realm`.
    pub fn parse(text: &str, default_realm: Option<&str>) -> Result<Principal, PrincipalError> {
        let parts = text.split_once('@').or(Some(text).zip(default_realm));
        let (name, realm) = parts.ok_or_else(|| PrincipalError::NoRealm(text.to_owned()))?;
        let principal = Principal {
            components: name.split('/').map(str::to_owned).collect(),
            realm: realm.to_owned(),
        };

        if principal.is_well_formed() {
            Ok(principal)
        } else {
            Err(PrincipalError::Malformed(text.to_owned()))
        }
    }

    /// Whether all parts are non-empty and free of special characters. The library escapes a `/` or
    /// `@` inside a component with a backslash, and such a name could collide with another
    /// principal. Control characters could forge log lines. Like Java's `KerberosName`, allows at
    /// most two components.
    fn is_well_formed(&self) -> bool {
        let is_plain = |part: &String| {
            !part.is_empty() && !part.contains(|c: char| "/@\\".contains(c) || c.is_control())
        };
        (1..=2).contains(&self.components.len())
            && self.components.iter().all(is_plain)
            && is_plain(&self.realm)
    }

    /// The first component: the name of the user or the service.
    pub(crate) fn primary(&self) -> &str {
        self.components.first().map_or("", String::as_str)
    }

    /// The second component, if there is one. For a service, that is the host.
    pub fn instance(&self) -> Option<&str> {
        self.components.get(1).map(String::as_str)
    }

    pub(crate) fn components(&self) -> &[String] {
        &self.components
    }

    pub fn realm(&self) -> &str {
        &self.realm
    }
}

impl fmt::Display for Principal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.components.join("/"), self.realm)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn parse_and_display() {
        let service = Principal::parse("zookeeper/localhost@EXAMPLE.ORG", None).unwrap();
        assert_eq!(
            (service.primary(), service.instance()),
            ("zookeeper", Some("localhost"))
        );
        assert_eq!(service.realm(), "EXAMPLE.ORG");
        assert_eq!(service.to_string(), "zookeeper/localhost@EXAMPLE.ORG");
        let user = Principal::parse("alice", Some("R")).unwrap();
        assert_eq!(
            (user.to_string().as_str(), user.instance()),
            ("alice@R", None)
        );
        assert_eq!(
            Principal::parse("alice", None),
            Err(PrincipalError::NoRealm("alice".to_owned()))
        );
    }

    #[test]
    fn malformed_and_ambiguous_names_are_rejected() {
        for text in [
            "", "@R", "a/@R", "/a@R", "a/b/c@R", "a@", "a@R@S", "a@R/S", "a\n@R", "a\\@R",
            "a\\/b@R",
        ] {
            let parsed = Principal::parse(text, Some("R"));
            assert!(parsed.is_err(), "{text:?}: {parsed:?}");
        }
    }
}

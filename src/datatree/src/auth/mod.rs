//! Connection identities, and the permissions that ACLs grant them.
//!
//! Identities (`Id`) belong to connections and ACLs (`AclEntry`) to znodes. `Providers` holds this
//! server's authentication schemes and makes the decisions. This module knows nothing of
//! connections, znodes or requests: the caller passes in the ACL and the identities, and stores the
//! result.
//!
//! Corresponds to Java's `ProviderRegistry`, `AuthenticationProvider` and its implementations,
//! `ZooKeeperServer.checkACL`, `PrepRequestProcessor.fixupACL` and `AuthenticationHelper`.

#![deny(clippy::disallowed_methods)]

pub mod digest;
mod ip;
mod sasl;
mod x509;

mod acl;

use std::net::IpAddr;

pub use acl::IndexedIds;
use base::locks::Mutex;
use digest::Algorithm;

/// Permission bits. A request may contain any int: unknown bits are stored and never match.
pub mod perm {
    pub const READ: i32 = 1;
    pub const WRITE: i32 = 2;
    pub const CREATE: i32 = 4;
    pub const DELETE: i32 = 8;
    pub const ADMIN: i32 = 16;
    pub const ALL: i32 = 31;

    const LETTERS: [(char, i32); 5] = [
        ('c', CREATE),
        ('d', DELETE),
        ('r', READ),
        ('w', WRITE),
        ('a', ADMIN),
    ];

    /// As the shell writes permissions: `cdrwa`.
    pub fn letters(perms: i32) -> String {
        let held = LETTERS.iter().filter(|(_, bit)| perms & bit != 0);
        held.map(|(letter, _)| letter).collect()
    }

    pub fn of_letter(letter: char) -> Option<i32> {
        let (_, bit) = LETTERS.into_iter().find(|(known, _)| *known == letter)?;
        Some(bit)
    }
}

/// Schemes with a special meaning.
pub mod scheme {
    pub const WORLD: &str = "world";
    pub const AUTH: &str = "auth";
    pub const DIGEST: &str = "digest";
    pub const IP: &str = "ip";
    pub const X509: &str = "x509";
    pub const SASL: &str = "sasl";
    pub const SUPER: &str = "super";
    pub const ENSEMBLE: &str = "ensemble";
}

/// The id of world entries.
pub(crate) const ANYONE: &str = "anyone";

/// An identity of a connection.
#[derive(
    Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord, serde::Serialize, serde::Deserialize,
)]
pub struct Id {
    pub scheme: Box<str>,
    pub id: Box<str>,
}

impl Id {
    pub fn new(scheme: impl Into<Box<str>>, id: impl Into<Box<str>>) -> Self {
        Id {
            scheme: scheme.into(),
            id: id.into(),
        }
    }

    /// Converts an identity sent by a learner. Null is treated as empty.
    pub fn from_wire(id: &proto::Id<'_>) -> Self {
        Id::new(id.scheme.or_empty(), id.id.or_empty())
    }

    pub fn to_wire(&self) -> proto::Id<'_> {
        proto::Id {
            scheme: (&*self.scheme).into(),
            id: (&*self.id).into(),
        }
    }
}

/// Whether one of these identities is that of the super user.
pub fn is_super(ids: &[Id]) -> bool {
    ids.iter().any(|id| &*id.scheme == scheme::SUPER)
}

/// An ACL as logs may show it: `digest:bob:cdrwa,world:anyone:r`.
pub fn acl_without_hashes(acl: &[proto::Acl<'_>]) -> String {
    let entry = |entry: &proto::Acl<'_>| {
        let scheme = entry.id.scheme.or_empty();
        let id = without_hash(scheme, entry.id.id.or_empty());
        format!("{scheme}:{id}:{}", perm::letters(entry.perms))
    };
    acl.iter().map(entry).collect::<Vec<_>>().join(",")
}

/// An id as logs and other users may see it: a digest id loses its hash, and also its name if that
/// is the whole login.
pub fn without_hash<'a>(scheme: &str, id: &'a str) -> &'a str {
    match scheme {
        scheme::DIGEST => digest::shown_user(id),
        _ => id,
    }
}

/// The names of all identities, separated by commas and without password hashes.
pub fn names_without_hashes(ids: &[Id]) -> String {
    Vec::from_iter(ids.iter().map(|id| without_hash(&id.scheme, &id.id))).join(",")
}

/// An entry of a stored ACL. `fix_up` has validated the scheme and id. Serialises like
/// [`proto::Acl`].
#[derive(Debug, Clone, PartialEq, Eq, Hash, serde::Serialize)]
pub struct AclEntry {
    pub perms: i32,
    pub scheme: Box<str>,
    pub id: Box<str>,
    /// The pre-parsed id of an `ip` entry. An ACL is checked for every request and every watcher,
    /// which blocks other clients.
    #[serde(skip)]
    addresses: Option<Box<ip::Pattern>>,
}

impl AclEntry {
    pub fn new(perms: i32, scheme: impl Into<Box<str>>, id: impl Into<Box<str>>) -> Self {
        let scheme: Box<str> = scheme.into();
        let id: Box<str> = id.into();
        let addresses = match &*scheme {
            scheme::IP => ip::Pattern::parse(&id).map(Box::new),
            _ => None,
        };
        AclEntry {
            perms,
            scheme,
            id,
            addresses,
        }
    }

    /// An entry for everyone.
    pub fn world(perms: i32) -> Self {
        AclEntry::new(perms, scheme::WORLD, ANYONE)
    }

    /// Whether the entry needs neither credentials nor a particular address: `world:anyone`, or
    /// `ip:0.0.0.0/0`.
    pub fn is_public(&self) -> bool {
        self.is_world()
            || self
                .addresses
                .as_deref()
                .is_some_and(ip::Pattern::matches_all)
    }

    pub(crate) fn is_world(&self) -> bool {
        &*self.scheme == scheme::WORLD && &*self.id == ANYONE
    }
}

pub type Acl = [AclEntry];

/// The cost of checking an ACL once, in entries. An entry with a long id counts as several.
pub fn weight(acl: &Acl) -> usize {
    const ENTRY_BYTES: usize = 128;
    acl.iter()
        .map(|entry| 1 + entry.id.len() / ENTRY_BYTES)
        .sum()
}

/// The authentication settings. `Default` is Java's default.
#[derive(Debug, Clone)]
pub struct AuthSettings {
    /// `zookeeper.skipACL` equals `yes`.
    pub skip_acl: bool,
    /// `zookeeper.DigestAuthenticationProvider.enabled`
    pub digest_enabled: bool,
    /// `zookeeper.DigestAuthenticationProvider.digestAlg`: a JVM algorithm name.
    pub digest_algorithm: String,
    /// The values of `zookeeper.authProvider.*`: Java class names.
    pub provider_classes: Vec<String>,
    /// `zookeeper.ensembleAuthName`: names, comma-separated.
    pub ensemble_names: Option<String>,
    /// `zookeeper.letAnySaslUserDoX`
    pub let_any_sasl_user_do: Option<String>,
}

impl Default for AuthSettings {
    fn default() -> Self {
        AuthSettings {
            skip_acl: false,
            digest_enabled: true,
            digest_algorithm: "SHA1".to_owned(),
            provider_classes: Vec::new(),
            ensemble_names: None,
            let_any_sasl_user_do: None,
        }
    }
}

/// The logins that also get the identity of the super user.
#[derive(Debug, Default)]
pub struct SuperUsers {
    /// `zookeeper.DigestAuthenticationProvider.superDigest`: `super:<base64>`.
    pub digest: Option<String>,
    /// `zookeeper.X509AuthenticationProvider.superUser`
    pub x509: Option<String>,
}

/// Unsupported settings. The server must refuse to start with them, or clients could be wrongly
/// admitted or locked out.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AuthConfigError {
    #[error(
        "DigestAuthenticationProvider.digestAlg: '{0}' is not a known digest; use one of MD5, SHA1, SHA-224, SHA-256, SHA-384, SHA-512, SHA-512/224, SHA-512/256, SHA3-224, SHA3-256, SHA3-384, SHA3-512"
    )]
    UnknownDigestAlgorithm(String),
    #[error(
        "authProvider: the class '{0}' is not known; the SASL, X509, IP, Digest and Ensemble providers of org.apache.zookeeper.server.auth are available"
    )]
    UnknownProvider(String),
    // Two spaces, as in Java's message.
    #[error(
        "zookeeper.enforce.auth.enabled is true zookeeper.enforce.auth.schemes must be  configured."
    )]
    NoEnforcedScheme,
    #[error("Authentication scheme {0} is not available.")]
    EnforcedSchemeUnavailable(String),
}

/// The result of an auth packet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AuthOutcome {
    /// Respond OK and add these identities to the connection, skipping duplicates.
    Added(Vec<Id>),
    /// Respond OK without adding an identity.
    Accepted,
    /// Respond with AuthFailed and close.
    Refused,
    /// Close without a response, so that the client tries another server.
    Close,
}

/// A scheme that can have a provider.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Provider {
    Digest,
    Ip,
    X509,
    Sasl,
    Ensemble,
}

impl Provider {
    /// Whether this scheme's ids are authenticated identities, which the `auth` scheme expands to.
    pub(crate) fn authenticates(self) -> bool {
        matches!(self, Provider::Digest | Provider::X509 | Provider::Sasl)
    }
}

/// The authentication schemes of this server.
#[derive(Debug)]
pub struct Providers {
    settings: AuthSettings,
    /// Read at a login, and by an ACL check that would otherwise fail.
    super_users: Mutex<SuperUsers>,
    digest_algorithm: Algorithm,
    digest: bool,
    x509: bool,
    sasl: bool,
    ensemble: bool,
}

const CLASS_PREFIX: &str = "org.apache.zookeeper.server.auth.";

impl Providers {
    pub fn new(settings: AuthSettings) -> Result<Self, AuthConfigError> {
        let digest_algorithm = Algorithm::from_name(&settings.digest_algorithm).ok_or(
            AuthConfigError::UnknownDigestAlgorithm(settings.digest_algorithm.clone()),
        )?;
        let mut providers = Providers {
            digest_algorithm,
            digest: settings.digest_enabled,
            x509: false,
            sasl: false,
            ensemble: false,
            super_users: Mutex::default(),
            settings,
        };

        for class in &providers.settings.provider_classes {
            match class.trim().strip_prefix(CLASS_PREFIX) {
                Some("SASLAuthenticationProvider") => providers.sasl = true,
                Some("X509AuthenticationProvider") => providers.x509 = true,
                Some("EnsembleAuthenticationProvider") => providers.ensemble = true,
                Some("DigestAuthenticationProvider") => providers.digest = true,
                // Always available.
                Some("IPAuthenticationProvider") => {}
                // Java's sample provider. Not implemented: ACL entries of its scheme are rejected
                // and match nobody.
                Some("KeyAuthenticationProvider") => {}
                _ => return Err(AuthConfigError::UnknownProvider(class.clone())),
            }
        }
        Ok(providers)
    }

    /// Sets the super users for later logins.
    pub fn set_super_users(&self, users: SuperUsers) {
        *self.super_users.lock() = users;
    }

    /// The provider of the scheme `name`.
    pub(crate) fn provider(&self, name: &str) -> Option<Provider> {
        match name {
            scheme::DIGEST if self.digest => Some(Provider::Digest),
            scheme::IP => Some(Provider::Ip),
            scheme::X509 if self.x509 => Some(Provider::X509),
            scheme::SASL if self.sasl => Some(Provider::Sasl),
            scheme::ENSEMBLE if self.ensemble => Some(Provider::Ensemble),
            _ => None,
        }
    }

    /// Whether `name` has a provider.
    pub fn has_scheme(&self, name: &str) -> bool {
        self.provider(name).is_some()
    }

    /// Handles an auth packet. A null scheme has no provider, and null data is refused if the
    /// provider needs data.
    pub fn authenticate(
        &self,
        scheme: Option<&str>,
        data: Option<&[u8]>,
        remote: IpAddr,
    ) -> AuthOutcome {
        let Some(provider) = scheme.and_then(|name| self.provider(name)) else {
            return AuthOutcome::Refused;
        };

        match (provider, data) {
            (Provider::Digest, Some(data)) => AuthOutcome::Added(self.digest_ids(data)),
            (Provider::Ip, _) => AuthOutcome::Added(vec![Self::initial_id(remote)]),
            (Provider::Ensemble, data) => self.ensemble_outcome(data.unwrap_or_default()),
            // SASL has its own packets, and X.509 uses the TLS handshake.
            (Provider::Digest | Provider::X509 | Provider::Sasl, _) => AuthOutcome::Refused,
        }
    }

    /// The identities for a login with `user:password`: the digest id, preceded by the super user's
    /// id if the digest is the configured `superDigest`.
    fn digest_ids(&self, data: &[u8]) -> Vec<Id> {
        let credentials = String::from_utf8_lossy(data);
        let id = digest::id_of(self.digest_algorithm, &credentials);
        let mut ids = Vec::with_capacity(2);
        if self.super_users.lock().digest.as_deref() == Some(id.as_str()) {
            ids.push(Id::new(scheme::SUPER, ""));
        }
        ids.push(Id::new(scheme::DIGEST, id));
        ids
    }

    /// The identities of a connection whose certificate has this subject.
    pub fn x509_ids(&self, subject: &str) -> Vec<Id> {
        let mut ids = Vec::with_capacity(2);
        if self.super_users.lock().x509.as_deref() == Some(subject) {
            ids.push(Id::new(scheme::SUPER, subject));
        }
        ids.push(Id::new(scheme::X509, subject));
        ids
    }

    /// Handles an auth packet of the scheme `ensemble`, in which a client names the ensemble that
    /// it expects. Closes the connection if `ensembleAuthName` is set and does not list that name.
    /// An empty name is accepted.
    fn ensemble_outcome(&self, data: &[u8]) -> AuthOutcome {
        match &self.settings.ensemble_names {
            Some(names) if !data.is_empty() => {
                let name = String::from_utf8_lossy(data);
                if names.split(',').any(|known| known.trim() == name) {
                    AuthOutcome::Accepted
                } else {
                    AuthOutcome::Close
                }
            }
            _ => AuthOutcome::Accepted,
        }
    }

    /// The identity that every connection starts with.
    pub fn initial_id(remote: IpAddr) -> Id {
        Id::new(scheme::IP, base::java_text::ip(remote))
    }

    /// The user name of an identity for whoAmI.
    pub(crate) fn user_name<'a>(&self, id: &'a Id) -> &'a str {
        match self.provider(&id.scheme) {
            Some(Provider::Digest) => digest::user_of(&id.id),
            Some(_) => &id.id,
            None => "",
        }
    }

    /// Whether a connection with `ids` may send requests when `schemes` are enforced. An empty
    /// `schemes` enforces nothing.
    pub fn satisfies_enforcement<S: AsRef<str>>(&self, schemes: &[S], ids: &[Id]) -> bool {
        schemes.is_empty()
            || ids
                .iter()
                .any(|id| schemes.iter().any(|scheme| scheme.as_ref() == &*id.scheme))
    }

    /// Checks that the enforced schemes are available on this server. Call at startup.
    pub fn check_enforced_schemes<S: AsRef<str>>(
        &self,
        schemes: &[S],
    ) -> Result<(), AuthConfigError> {
        if schemes.is_empty() {
            return Err(AuthConfigError::NoEnforcedScheme);
        }

        let mut schemes = schemes.iter().map(S::as_ref);
        match schemes.find(|scheme| !self.has_scheme(scheme)) {
            Some(scheme) => Err(AuthConfigError::EnforcedSchemeUnavailable(scheme.into())),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests;

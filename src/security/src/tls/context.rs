//! Builds the rustls configurations from the settings, and rebuilds them when a store changes. Open
//! connections keep their old configuration. Corresponds to Java's `SSLContextAndOptions` and
//! `FileChangeWatcher`.

use std::net::{IpAddr, ToSocketAddrs};
use std::ops::RangeInclusive;
use std::os::unix::fs::MetadataExt;
use std::sync::Arc;

use base::locks::{Mutex, Rank, RwLock};
use config::{ClientAuth, Tls, TlsProtocols, TlsStore};
use rustls::client::{ResolvesClientCert, Resumption};
use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use rustls::server::{ClientHello, NoServerSessionStorage, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::{ClientConfig, ServerConfig, SignatureScheme, SupportedProtocolVersion, version};

use super::aws_lc::X509;
use super::key_exchange::{CLIENT_GROUPS, FirstGroup, Group};
use super::revocation::CrlCache;
use super::session::Session;
use super::session_cache::SessionCache;
use super::store::{self, KeyEntry, KeyError, StoreError, StoreProblem, UnusableKey};
use super::trust::{ClientVerifier, Purpose, Trust};
use super::x509::Certificate;
use super::{PeerError, ServerConfigs, ciphers, names};
use crate::dns::reverse_lookup;

/// The TLS state for one group of settings, such as `ssl.*` or `ssl.quorum.*`: the loaded stores,
/// which a reload replaces, and the cache of certificate revocation lists (CRLs).
pub struct TlsContext {
    settings: Tls,
    current: RwLock<Arc<Current>>,
    /// Stamps of the files at the last load, even if that load failed.
    stamps: Mutex<Vec<Stamp>>,
    crl_cache: Arc<CrlCache>,
}

/// The result of loading the stores once: the rustls configurations, and the keys and trusted
/// certificates in them. A reload creates a new `Current`, and leaves the old one unchanged.
pub struct Current {
    /// The configurations for inbound connections.
    pub server: Arc<ServerConfigs>,
    /// The configuration for outbound connections. `None` without a trust store.
    pub client: Option<Arc<ClientConfig>>,
    /// Verifies client certificates.
    trust_in_clients: Option<Arc<Trust>>,
    /// Verifies the certificates of the servers that this server dials.
    trust_in_servers: Option<Arc<Trust>>,
    session_cache: Arc<SessionCache>,
    /// The validity period of each certificate in this server's own chains, in Unix seconds.
    pub validities: Vec<RangeInclusive<i64>>,
    /// What is wrong with certificates in the stores. Logging is left to the caller.
    pub warnings: Vec<String>,
    /// The keys that this server presents on inbound connections.
    keys: Arc<Keys>,
    /// The keys that this server presents on outbound connections.
    client_keys: Arc<Keys>,
    /// Stamps of the files from which this was loaded.
    stamps: Vec<Stamp>,
}

/// What the dates of a server's own certificates mean for its peers, from the best to the worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Dates {
    Valid,
    /// A certificate is outside its dates, but a peer may have stored it as trusted, or may not
    /// need it.
    Doubtful,
    /// The certificate of every key comes from a CA, and is outside its dates.
    Invalid,
}

impl Current {
    /// Whether the certificates that this server presents on inbound connections are within their
    /// validity periods.
    pub fn server_dates(&self, now: UnixTime) -> Dates {
        self.keys.dates(now)
    }

    /// Like [`Current::server_dates`], for outbound connections.
    pub fn client_dates(&self, now: UnixTime) -> Dates {
        self.client_keys.dates(now)
    }

    /// Rechecks the certificate of a client that resumes a TLS session. Only the session's first
    /// handshake checked the certificate, which may have expired since.
    pub fn check_resumed(&self, session: &Session, now: UnixTime) -> Result<(), PeerError> {
        let Some(trust) = &self.trust_in_clients else {
            return Ok(());
        };
        if !session.is_resumed() {
            return Ok(());
        }
        let chain = session.peer_certificates().unwrap_or_default();
        let Some((own, others)) = chain.split_first() else {
            return Ok(());
        };

        let checked = trust.check(own, others, Purpose::Client, now);
        checked.map_err(|why| {
            // Otherwise the client would resume again. A full handshake reports the reason to the
            // client, or gets a new certificate.
            self.session_cache.clear();
            why.into()
        })
    }
}

/// Identifies a file and its content, after following symlinks. The stamp changes when the file is
/// replaced, and also when its owner or mode changes, which may make the file readable.
type Stamp = Option<(u64, u64, u64, (i64, i64))>;

impl TlsContext {
    /// Loads the stores that the settings name.
    pub fn new(settings: Tls) -> Result<TlsContext, StoreError> {
        let current = Arc::new(load(&settings)?);
        Ok(TlsContext::from_parts(
            settings,
            current,
            CrlCache::default(),
        ))
    }

    /// Like [`TlsContext::new`], but shares with this context the stores and CRLs that have not
    /// changed.
    pub fn reopen(&self, settings: Tls) -> Result<TlsContext, StoreError> {
        let mut current = self.current();
        if settings != self.settings || stamps(&settings) != current.stamps {
            current = Arc::new(load(&settings)?);
        }
        Ok(TlsContext::from_parts(
            settings,
            current,
            self.crl_cache.reopen(),
        ))
    }

    fn from_parts(settings: Tls, current: Arc<Current>, crl_cache: CrlCache) -> TlsContext {
        TlsContext {
            stamps: Rank::AboveLeaves.mutex(current.stamps.clone()),
            current: RwLock::new(current),
            crl_cache: Arc::new(crl_cache),
            settings,
        }
    }

    pub fn settings(&self) -> &Tls {
        &self.settings
    }

    pub fn current(&self) -> Arc<Current> {
        self.current.read().clone()
    }

    /// Reloads the stores if one of them changed. On failure the old ones stay in use. Returns
    /// `None` if nothing changed.
    pub fn reload(&self) -> Option<Result<(), StoreError>> {
        let has_changed = stamps(&self.settings) != *self.stamps.lock();
        has_changed.then(|| self.force_reload())
    }

    /// Reloads the stores, changed or not. On failure the old ones stay in use.
    pub fn force_reload(&self) -> Result<(), StoreError> {
        // Held throughout, so that an older load cannot overtake a newer one.
        let mut known = self.stamps.lock();
        *known = stamps(&self.settings);
        load(&self.settings).map(|loaded| *self.current.write() = Arc::new(loaded))
    }

    /// Runs the checks that follow a handshake, as far as the settings enable them: revocation, and
    /// host name verification. Blocks.
    ///
    /// `host` is the host that this server dialled, or `None` for an inbound connection. `current`
    /// has the stores that the handshake used.
    pub fn check_peer(
        &self,
        chain: &[CertificateDer<'static>],
        address: IpAddr,
        host: Option<&str>,
        current: &Current,
    ) -> Result<(), PeerError> {
        let (trust, verifies_host) = match host {
            Some(_) => (&current.trust_in_servers, self.settings.verify_server_host),
            None => (&current.trust_in_clients, self.settings.verify_client_host),
        };

        // The handshake has already decided whether a peer without a certificate is allowed.
        if self.settings.crl
            && !chain.is_empty()
            && let Some(trust) = trust
        {
            self.crl_cache.check(chain, trust)?;
        }

        match chain.first() {
            Some(own) if verifies_host => self.check_host(own, address, host),
            _ => Ok(()),
        }
    }

    /// Checks a client certificate that was accepted in a handshake with other settings. Blocks.
    pub fn check_client(&self, chain: &[CertificateDer<'static>]) -> Result<(), PeerError> {
        let current = self.current();
        let trust = current
            .trust_in_clients
            .as_ref()
            .ok_or(PeerError::NoTrustStore)?;
        let (own, others) = chain.split_first().ok_or(PeerError::NoCertificate)?;
        trust.check(own, others, Purpose::Client, UnixTime::now())?;

        if self.settings.crl {
            self.crl_cache.check(chain, trust)
        } else {
            Ok(())
        }
    }

    /// Checks this server's own certificates as a peer with the same settings would, apart from
    /// names and revocation.
    pub fn check_own_chains(&self) -> Result<(), PeerError> {
        let current = self.current();
        let check = |keys: &Keys, trust: Option<&Trust>, purpose| {
            keys.check_any(|own, others| match trust {
                Some(trust) if trust.is_meant_to_accept(own) => {
                    Ok(trust.check(own, others, purpose, UnixTime::now())?)
                }
                _ => Ok(()),
            })
        };

        check(
            &current.keys,
            current.trust_in_servers.as_deref(),
            Purpose::Server,
        )?;
        if self.settings.client_auth == ClientAuth::Need {
            check(
                &current.client_keys,
                current.trust_in_clients.as_deref(),
                Purpose::Client,
            )?;
        }
        Ok(())
    }

    /// Checks this server's own certificate as a peer would that dials `host`. Blocks on DNS,
    /// unless the certificate names `host`. A host without an address passes, because the
    /// certificate may name that address.
    pub fn check_own_host(&self, host: &str) -> Result<(), PeerError> {
        self.current().keys.check_any(|own, _| {
            if !self.settings.verify_server_host || names::check_host(own, host).is_ok() {
                return Ok(());
            }

            let addresses = (host, 0).to_socket_addrs().into_iter().flatten();
            // A member's own line may have a wildcard, which no peer dials.
            let dialled = addresses
                .map(|address| address.ip())
                .filter(|ip| !ip.is_unspecified());
            let results = dialled.map(|ip| self.check_host(own, ip, Some(host)));
            results.reduce(Result::or).unwrap_or(Ok(()))
        })
    }

    /// Whether [`TlsContext::check_peer`] checks anything.
    pub fn checks_peers(&self) -> bool {
        let settings = &self.settings;
        settings.crl || settings.verify_server_host || settings.verify_client_host
    }

    /// Checks that a certificate is for the peer at `address`. Tries the IP address first, then the
    /// name: the host that was dialled, or else the reverse DNS name of the address.
    fn check_host(&self, own: &[u8], address: IpAddr, host: Option<&str>) -> Result<(), PeerError> {
        let by_address = names::check_host(own, &address.to_string());
        let name = host.filter(|host| host.parse::<IpAddr>().is_err());
        match (by_address, name) {
            (Ok(()), _) => Ok(()),
            (Err(_), Some(name)) => names::check_host(own, name),
            (Err(why), None) if !self.settings.reverse_lookup => Err(why),
            (Err(why), None) => match reverse_lookup(address) {
                Some(name) => names::check_host(own, &name)
                    .map_err(|e| PeerError::OtherAddressAndName(why.into(), e.into())),
                None => Err(PeerError::OtherAddress(why.into())),
            },
        }
    }
}

/// The stamps of all stores and password files that the settings name.
fn stamps(settings: &Tls) -> Vec<Stamp> {
    let stamp = |path| {
        let about = std::fs::metadata(path).ok()?;
        let changed = (about.ctime(), about.ctime_nsec());
        Some((about.dev(), about.ino(), about.len(), changed))
    };
    let stores = settings.stores();
    let files = stores.flat_map(|store| store.password_path.iter().chain([&store.path]));
    files.map(stamp).collect()
}

/// Reads all stores, and builds the rustls configurations from them.
fn load(settings: &Tls) -> Result<Current, StoreError> {
    let stamps = stamps(settings);
    let mut warnings = Vec::new();
    let keys = Keys::read(&settings.key_store, &mut warnings)?;
    let client_keys = match &settings.client_key_store {
        Some(store) => Keys::read(store, &mut warnings)?,
        None => keys.clone(),
    };

    let mut trust_of = |store: &TlsStore| {
        let trust = read_trust(store, &mut warnings)?;
        for subject in trust.implicit_cas() {
            warnings.push(format!(
                "{}: {subject} is a self-signed version 1 certificate, so it counts as a CA and can issue any name. \
                 If it belongs to a client or a member, replace it with a version 3 certificate with CA:FALSE",
                store.path.display()
            ));
        }
        Ok(trust)
    };

    let all_keys = keys.0.iter().chain(&client_keys.0);
    let own = all_keys.flat_map(|key| &key.cert);
    let validities = own.filter_map(|der| Some(Certificate::parse(der)?.validity));
    let validities = validities.collect();

    let trust_in_servers = settings
        .trust_store
        .as_ref()
        .map(&mut trust_of)
        .transpose()?;
    let trust_in_clients = match &settings.server_trust_store {
        Some(store) => Some(trust_of(store)?),
        None => trust_in_servers.clone(),
    };

    let protocols = settings.protocols;
    let suites = &settings.cipher_suites;
    let unusable = |e: rustls::Error| store::error(&settings.key_store, StoreProblem::Rustls(e));

    let session_cache = Arc::<SessionCache>::default();
    let versions = versions(protocols);
    let server = ServerConfigs::build(&versions, |groups| {
        let server = ServerConfig::builder_with_provider(provider(suites, groups))
            .with_protocol_versions(&versions)?;
        let server = match (trust_in_clients.clone(), settings.client_auth) {
            (Some(trust), client_auth @ (ClientAuth::Want | ClientAuth::Need)) => {
                server.with_client_cert_verifier(Arc::new(ClientVerifier { trust, client_auth }))
            }
            _ => server.with_no_client_auth(),
        };
        let mut server = server.with_cert_resolver(keys.clone());

        if settings.resumes {
            server.session_storage = session_cache.clone();
        } else {
            server.send_tls13_tickets = 0;
            server.session_storage = Arc::new(NoServerSessionStorage {});
        }
        Ok(server)
    });

    let client = trust_in_servers.clone();
    let client =
        client.map(|trust| client_config(Some(client_keys.clone()), trust, protocols, suites));

    Ok(Current {
        server: Arc::new(server.map_err(unusable)?),
        client: client.transpose().map_err(unusable)?,
        trust_in_clients,
        trust_in_servers,
        session_cache,
        validities,
        warnings,
        keys,
        client_keys,
        stamps,
    })
}

/// Builds a client configuration. The key store is optional, but the trust store is not.
pub fn for_client(
    key_store: Option<&TlsStore>,
    trust_store: &TlsStore,
    protocols: TlsProtocols,
    cipher_suites: &[String],
) -> Result<Arc<ClientConfig>, StoreError> {
    let mut warnings = Vec::new();
    let trust = read_trust(trust_store, &mut warnings)?;
    let keys = key_store
        .map(|store| Keys::read(store, &mut warnings))
        .transpose()?;

    for warning in warnings {
        tracing::warn!("{warning}");
    }

    client_config(keys, trust, protocols, cipher_suites)
        .map_err(|e| store::error(trust_store, StoreProblem::Rustls(e)))
}

/// Builds a client configuration for connecting to the server that has these settings. Trusts only
/// the key store's certificate, and presents that same certificate unless there is a client key
/// store.
pub fn for_own_server(settings: &Tls) -> Result<Arc<ClientConfig>, StoreError> {
    let store = &settings.key_store;
    let own = store::read_keys(store)?
        .into_iter()
        .filter_map(|key| key.chain.into_iter().next());
    let trust = new_trust(store, own.collect())?;

    let shown = settings.client_key_store.as_ref().unwrap_or(store);
    // The server reports the warnings about its own stores.
    let keys = Keys::read(shown, &mut Vec::new())?;
    let protocols = settings.protocols;
    let suites = &settings.cipher_suites;
    client_config(Some(keys), trust, protocols, suites)
        .map_err(|e| store::error(store, StoreProblem::Rustls(e)))
}

/// Builds a client configuration that verifies servers with `trust`, and presents one of `keys` if
/// a server asks for a certificate.
fn client_config(
    keys: Option<Arc<Keys>>,
    trust: Arc<Trust>,
    protocols: TlsProtocols,
    cipher_suites: &[String],
) -> Result<Arc<ClientConfig>, rustls::Error> {
    let client = ClientConfig::builder_with_provider(provider(cipher_suites, &CLIENT_GROUPS))
        .with_protocol_versions(&versions(protocols))?
        .dangerous()
        .with_custom_certificate_verifier(trust);
    let mut client = match keys {
        None => client.with_no_client_auth(),
        Some(keys) => client.with_client_cert_resolver(keys),
    };

    client.resumption = Resumption::disabled();
    client.kx_selector = &FirstGroup;
    Ok(Arc::new(client))
}

fn read_trust(store: &TlsStore, warnings: &mut Vec<String>) -> Result<Arc<Trust>, StoreError> {
    let trusted = store::read_trusted(store, warnings)?;
    warn_if_malformed(
        store,
        &trusted,
        "the certificates that it has issued",
        warnings,
    );
    new_trust(store, trusted)
}

fn new_trust(
    store: &TlsStore,
    trusted: Vec<CertificateDer<'static>>,
) -> Result<Arc<Trust>, StoreError> {
    let known = aws_lc_rs::default_provider().signature_verification_algorithms;
    let trust = Trust::new(trusted, known).map_err(|reason| store::error(store, reason))?;
    Ok(Arc::new(trust))
}

/// Warns about each certificate that AWS-LC cannot parse, although Java may. `refused` says what
/// fails as a result.
fn warn_if_malformed(
    store: &TlsStore,
    certificates: &[CertificateDer<'_>],
    refused: &str,
    warnings: &mut Vec<String>,
) {
    let malformed = certificates.iter().filter(|der| X509::parse(der).is_none());
    for subject in malformed.filter_map(|der| names::subject_of(der).ok()) {
        warnings.push(format!(
            "{}: {subject} is malformed, so Ferrokeeper refuses {refused}. Reissue the certificate. Common causes are \
             a serial number padded with zeros, and a path length together with CA:FALSE",
            store.path.display()
        ));
    }
}

fn provider(cipher_suites: &[String], groups: &[Group]) -> Arc<CryptoProvider> {
    Arc::new(CryptoProvider {
        cipher_suites: ciphers::by_name(cipher_suites),
        kx_groups: groups.to_vec(),
        ..aws_lc_rs::default_provider()
    })
}

fn versions(protocols: TlsProtocols) -> Vec<&'static SupportedProtocolVersion> {
    let v1_3 = protocols.v1_3.then_some(&version::TLS13);
    let v1_2 = protocols.v1_2.then_some(&version::TLS12);
    v1_3.into_iter().chain(v1_2).collect()
}

/// The keys of a store. Which one is used depends on the signature schemes that the peer supports.
#[derive(Debug)]
struct Keys(Vec<Arc<CertifiedKey>>);

impl Keys {
    /// Reads the usable keys of a store. Fails if there is none.
    fn read(store: &TlsStore, warnings: &mut Vec<String>) -> Result<Arc<Keys>, StoreError> {
        let mut keys = Vec::new();
        let mut unusable = Vec::new();
        for KeyEntry { name, key, chain } in store::read_keys(store)? {
            warn_if_malformed(store, &chain, "a chain that needs it", warnings);
            match certified_key(key, chain) {
                Ok(key) => keys.push(Arc::new(key)),
                Err(why) => unusable.push(UnusableKey { name, why }),
            }
        }

        if keys.is_empty() {
            Err(store::error(store, StoreProblem::NoUsableKey(unusable)))
        } else {
            Ok(Arc::new(Keys(keys)))
        }
    }

    fn dates(&self, now: UnixTime) -> Dates {
        let is_outdated =
            |one: &Certificate<'_>| !one.validity.contains(&now.as_secs().cast_signed());
        let is_invalid_leaf =
            |own: Certificate<'_>| is_outdated(&own) && own.issuer != own.subject.der;

        let mut leaves = self
            .0
            .iter()
            .map(|key| Certificate::parse(key.cert.first()?));
        if leaves.all(|leaf| leaf.is_some_and(is_invalid_leaf)) {
            return Dates::Invalid;
        }

        let all = self.0.iter().flat_map(|key| &key.cert);
        let has_outdated = all
            .filter_map(|der| Certificate::parse(der))
            .any(|one| is_outdated(&one));
        if has_outdated {
            Dates::Doubtful
        } else {
            Dates::Valid
        }
    }

    /// Runs `check` on the chain of each key, and succeeds if any chain passes. `check` gets the
    /// leaf and the rest of the chain.
    fn check_any(
        &self,
        check: impl Fn(&CertificateDer<'_>, &[CertificateDer<'_>]) -> Result<(), PeerError>,
    ) -> Result<(), PeerError> {
        let chains = self.0.iter().filter_map(|key| key.cert.split_first());
        let results = chains.map(|(own, others)| check(own, others));
        results
            .reduce(Result::or)
            .unwrap_or(Err(PeerError::NoCertificate))
    }

    /// The first key that can sign with one of the peer's signature schemes.
    fn choose(&self, schemes: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        let mut keys = self.0.iter();
        keys.find(|key| key.key.choose_scheme(schemes).is_some())
            .cloned()
    }
}

/// Loads a private key, and checks that the key belongs to the first certificate of `chain`. Unlike
/// `CertifiedKey::from_der`, accepts certificates below version 3.
fn certified_key(
    key: PrivateKeyDer<'static>,
    chain: Vec<CertificateDer<'static>>,
) -> Result<CertifiedKey, KeyError> {
    // The provider wipes the encoded key.
    let keys = aws_lc_rs::default_provider().key_provider;
    let key = keys.load_private_key(key).map_err(KeyError::Rejected)?;
    let own = chain.first().ok_or(KeyError::NoCertificate)?;
    let own = Certificate::parse(own).ok_or(KeyError::MalformedCertificate)?;

    match key.public_key() {
        Some(public) if *public != *own.key => Err(KeyError::CertificateMismatch),
        _ => Ok(CertifiedKey::new(chain, key)),
    }
}

impl ResolvesServerCert for Keys {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        self.choose(hello.signature_schemes())
    }
}

impl ResolvesClientCert for Keys {
    fn resolve(&self, _: &[&[u8]], schemes: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        self.choose(schemes)
    }

    fn has_certs(&self) -> bool {
        true
    }
}

//! Sets up TLS for client and quorum connections, and reloads the contexts when a key store or
//! trust store changes, or on SIGHUP.

use std::collections::BTreeMap;
use std::io;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use base::locks::Mutex;
use config::{Config, Finding, Impact, QuorumTls};
use net::fair_semaphore::FairSemaphore;
use net::peer_stream::PeerSecurity;
use net::slots::ConnectionSlots;
use rustls::pki_types::UnixTime;
use security::tls::context::{Dates, TlsContext};

use crate::client_port::transport::{CHECKS_MAX, ClientSecurity};
use crate::error::ServerError;
use crate::findings::log;

/// Interval for polling the store files. Symlinks to the files and their directories are resolved
/// each time.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

const MEMBERS: &str = "other servers";

/// The TLS settings of all ports.
pub(crate) struct TlsContexts {
    pub clients: Option<Arc<ClientSecurity>>,
    pub peers: PeerSecurity,
    /// `None`: the AdminServer speaks plaintext, or has no usable certificate.
    pub admin: Option<Arc<TlsContext>>,
    /// Verifies the client certificates that identify AdminServer users. `None`: no certificate
    /// identifies a user.
    pub admin_users: Option<Arc<TlsContext>>,
    /// `None`: the Prometheus port speaks plaintext.
    pub metrics: Option<Arc<TlsContext>>,
    pub certificates: Arc<Certificates>,
}

/// The contexts of all ports, each with a name for the log.
pub(crate) struct Certificates(Vec<(&'static str, Arc<TlsContext>)>);

impl Certificates {
    /// Reloads all key and trust stores, changed or not, for SIGHUP. Blocks.
    pub(crate) fn reload_all(&self) {
        if self.0.is_empty() {
            tracing::info!("SIGHUP: there are no certificates to reload");
        }

        for (what, context) in &self.0 {
            match context.force_reload() {
                Ok(()) => {
                    warnings(context).iter().for_each(log);
                    tracing::info!(
                        "SIGHUP: the key and trust stores for {what} are reloaded: new connections use them"
                    );
                }
                Err(e) => tracing::error!(
                    "SIGHUP: the key and trust stores for {what} cannot be used, so the previous ones stay in use: {e}"
                ),
            }
        }
    }

    /// The validity of each of this server's certificates, in Unix seconds.
    pub(crate) fn validities(&self) -> impl Iterator<Item = (&'static str, RangeInclusive<i64>)> {
        self.0.iter().flat_map(|(what, context)| {
            let validities = context.current().validities.clone();
            validities.into_iter().map(|validity| (*what, validity))
        })
    }
}

/// The context that was last opened for each port, so that repeated checks load only the stores
/// that have changed.
#[derive(Default)]
pub(crate) struct ContextCache(Mutex<BTreeMap<&'static str, Arc<TlsContext>>>);

impl ContextCache {
    pub(crate) fn of(running: &Certificates) -> ContextCache {
        ContextCache(Mutex::new(running.0.iter().cloned().collect()))
    }

    fn open(&self, what: &'static str, tls: &config::Tls) -> Result<Arc<TlsContext>, ServerError> {
        let last = self.0.lock().get(what).cloned();
        let context = match last {
            Some(last) => last.reopen(tls.clone()),
            None => TlsContext::new(tls.clone()),
        };
        let context = Arc::new(context.map_err(ServerError::config)?);
        self.0.lock().insert(what, context.clone());
        Ok(context)
    }
}

impl TlsContexts {
    pub(crate) fn new(
        config: &Config,
        findings: &mut Vec<Finding>,
    ) -> Result<TlsContexts, ServerError> {
        TlsContexts::with_cache(config, &ContextCache::default(), findings)
    }

    /// Loads the TLS contexts of all ports, and reuses from `cache` the stores that have not
    /// changed. Adds findings about the settings and the certificates.
    ///
    /// An unusable store is an error for clients, members and metrics. For the AdminServer, and for
    /// client settings that no port uses yet, such a store only causes a warning.
    pub(crate) fn with_cache(
        config: &Config,
        cache: &ContextCache,
        findings: &mut Vec<Finding>,
    ) -> Result<TlsContexts, ServerError> {
        let mut all = Vec::new();
        let mut context = |what, tls: &config::Tls| {
            let context = cache.open(what, tls)?;
            all.push((what, context.clone()));
            Ok::<_, ServerError>(context)
        };

        let clients = match &config.client_tls {
            None => None,
            Some(own) => match context("clients", &own.tls) {
                Err(e) if own.is_spare => {
                    let text = format!("a reconfiguration cannot open a secure port here: {e}");
                    findings.push(Finding::new(Impact::Warning, text));
                    None
                }
                context => Some(Arc::new(ClientSecurity {
                    context: context?,
                    handshakes: own.handshakes_max.map(|n| ConnectionSlots::new(n as usize)),
                    checks: FairSemaphore::new(CHECKS_MAX, CHECKS_MAX),
                    early_drop: own.early_drop,
                })),
            },
        };

        let peers = match &config.quorum_tls {
            None => PeerSecurity::default(),
            Some(own) => {
                findings.extend(quorum_mode(own));
                let context = context(MEMBERS, &own.tls)?;
                findings.extend(refusal_by_members(config, own, &context));
                PeerSecurity::new(context, own.dials, own.unified)
            }
        };

        let mut optional = |what, tls: Option<&config::Tls>, consequence: &str| {
            let warn =
                |e| findings.push(Finding::new(Impact::Warning, format!("{consequence}: {e}")));
            context(what, tls?).map_err(warn).ok()
        };
        // As in Java, the server then runs without the AdminServer.
        let consequence = "Problem starting AdminServer";
        let admin = optional("the AdminServer", config.admin.tls.as_ref(), consequence);
        let users = config.admin.users.as_ref().filter(|_| admin.is_some());
        let consequence = "AdminServer users cannot authenticate by certificate";
        let admin_users = optional("users of the AdminServer", users, consequence);

        let metrics = config.metrics.tls.as_ref();
        let metrics = metrics.map(|tls| context("metrics", tls)).transpose()?;

        findings.extend(all.iter().flat_map(|(_, context)| warnings(context)));
        let contexts = TlsContexts {
            clients,
            peers,
            admin,
            admin_users,
            metrics,
            certificates: Arc::new(Certificates(all)),
        };

        let outdated = contexts.outdated(config);
        findings.extend(
            outdated
                .iter()
                .map(|(_, text)| Finding::new(Impact::Warning, text)),
        );
        Ok(contexts)
    }

    /// Describes each key store in use that has a certificate outside its dates. The texts name no
    /// file.
    pub(crate) fn outdated(&self, config: &Config) -> Vec<(Dates, String)> {
        let now = UnixTime::now();
        let mut all = Vec::new();

        if let Some(clients) = &self.clients
            && config.client_tls.as_ref().is_some_and(|own| !own.is_spare)
        {
            all.push(("clients", clients.context.current().server_dates(now)));
        }

        let mut contexts = self.certificates.0.iter();
        let of_members = contexts.find(|(what, _)| *what == MEMBERS);
        let dials_with_tls = config.quorum_tls.as_ref().is_some_and(|own| own.dials);
        // Members accept an expired certificate that is in their trust store.
        if let Some((_, context)) = of_members
            && dials_with_tls
            && context.check_own_chains().is_err()
        {
            let current = context.current();
            all.push((
                MEMBERS,
                current.server_dates(now).max(current.client_dates(now)),
            ));
        }

        for (what, context) in [("the AdminServer", &self.admin), ("metrics", &self.metrics)] {
            // Probes and scrapers often verify nothing.
            let dates = context
                .as_ref()
                .map(|context| context.current().server_dates(now));
            all.extend(dates.map(|dates| (what, dates.min(Dates::Doubtful))));
        }

        all.retain(|(_, dates)| *dates != Dates::Valid);
        let text = |what| {
            format!("the key store for {what} has a certificate that is expired or not yet valid")
        };
        all.into_iter()
            .map(|(what, dates)| (dates, text(what)))
            .collect()
    }

    /// Starts a thread that polls for changes until `stop` is set. Returns `None` if no context has
    /// reloading enabled.
    pub(crate) fn watch(&self, stop: Arc<AtomicBool>) -> io::Result<Option<JoinHandle<()>>> {
        let mut contexts = self.certificates.0.clone();
        contexts.retain(|(_, context)| context.settings().reload);
        if contexts.is_empty() {
            return Ok(None);
        }

        let run = move || {
            while !stop.load(Ordering::Relaxed) {
                std::thread::park_timeout(POLL_INTERVAL);
                for (what, context) in &contexts {
                    match context.reload() {
                        None => {}
                        Some(Ok(())) => {
                            warnings(context).iter().for_each(log);
                            tracing::info!(
                                "the key and trust stores for {what} changed: new connections use them"
                            );
                        }
                        Some(Err(e)) => tracing::error!(
                            "the key and trust stores for {what} changed and cannot be used, so the previous ones \
                             stay in use: {e}"
                        ),
                    }
                }
            }
        };

        base::threads::spawn_named("tls-reload", run).map(Some)
    }
}

fn warnings(context: &TlsContext) -> Vec<Finding> {
    let warning = |text| Finding::new(Impact::Warning, text);
    context
        .current()
        .warnings
        .iter()
        .cloned()
        .map(warning)
        .collect()
}

/// The findings that say whether members connect with TLS, and whether port unification is on.
fn quorum_mode(tls: &QuorumTls) -> [Finding; 2] {
    let kind = if tls.dials {
        "TLS encrypted"
    } else {
        "insecure (non-TLS)"
    };
    let unification = if tls.unified {
        Finding::new(Impact::Hint, "Port unification enabled")
    } else {
        Finding::new(Impact::Echo, "Port unification disabled")
    };
    [
        Finding::new(Impact::Hint, format!("Using {kind} quorum communication")),
        unification,
    ]
}

/// Says why members with this configuration would refuse this member's certificate, if they would.
fn refusal_by_members(config: &Config, tls: &QuorumTls, context: &TlsContext) -> Option<Finding> {
    let why = match context.check_own_chains() {
        Err(why) => format!("{why}. Issue a new one, from a CA in the trust store"),
        Ok(()) => {
            let mut hosts = config
                .own_line()?
                .addresses
                .iter()
                .map(|address| &address.host);
            let host = hosts.find(|host| context.check_own_host(host).is_err())?;
            format!("issue one that names {host}, or set ssl.quorum.hostnameVerification=false")
        }
    };

    let file = tls.tls.key_store.path.display();
    let text = format!("{file}: members with these settings refuse this certificate: {why}");
    let impact = if tls.dials {
        Impact::CannotJoin
    } else {
        Impact::Warning
    };
    Some(Finding::new(impact, text))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::io::{Read, Write};
    use std::net::SocketAddr;

    use config::{SourceFile, Sources, SystemProperties};
    use net::http::{
        Body, HttpPort, HttpRequest, Response, ResponseFuture, Site, StatusCode, Transport,
    };

    use super::*;

    fn securities(settings: &str) -> Result<TlsContexts, ServerError> {
        let text = format!("dataDir=/d\nclientPort=2181\n{settings}");
        let sources = Sources {
            overruled: None,
            zoo_cfg: SourceFile {
                name: "./zoo.cfg".to_owned(),
                bytes: text.into_bytes(),
            },
            dynamic: None,
            is_dynamic_in_data_dir: false,
            earlier: Vec::new(),
            next: None,
            own: None,
            my_id: None,
        };
        let (config, _) = Config::from_sources(&sources, &SystemProperties::default()).unwrap();
        TlsContexts::new(&config, &mut Vec::new())
    }

    /// The Java server starts regardless. But a server without a key would lock out all clients, so
    /// it is better to fail and leave the previous server in place.
    #[test]
    fn missing_key_is_fatal_except_for_the_admin_server() {
        let admin = "admin.forceHttps=true\nssl.quorum.keyStore.location=/nowhere/key.pem";
        assert!(securities(admin).unwrap().admin.is_none());
        let clients =
            "secureClientPort=2281\nssl.clientAuth=none\nssl.keyStore.location=/nowhere/key.pem";
        assert!(securities(clients).is_err());
    }

    /// Responds with 200 to an identified user, otherwise with 401.
    struct ForUsers;

    impl Site for ForUsers {
        fn answer<'a>(
            &'a self,
            request: &'a HttpRequest,
            _: &'a mut Body<'_>,
        ) -> ResponseFuture<'a> {
            let status = if request.certificates.is_empty() {
                StatusCode::UNAUTHORIZED
            } else {
                StatusCode::OK
            };
            Box::pin(async move { Response::of_status(status) })
        }
    }

    /// Sends a request with a member's certificate, and returns the HTTP status.
    async fn status_with(settings: &str) -> String {
        let settings = format!(
            "admin.forceHttps=true\nadmin.needClientAuth=true\nssl.quorum.keyStore.location=DATA/server.pem\n\
             ssl.quorum.trustStore.location=DATA/ca.pem\n{settings}"
        );
        let data = concat!(env!("CARGO_MANIFEST_DIR"), "/../security/testdata");
        let securities = securities(&settings.replace("DATA", data)).unwrap();
        let admin = securities.admin.unwrap();
        let client = admin.current().client.clone().unwrap();
        let address = SocketAddr::from(([127, 0, 0, 1], 0));
        let port = HttpPort::bind(
            address,
            Transport::Tls(admin),
            Duration::MAX,
            Arc::new(ForUsers),
        );
        let port = port.unwrap().with_users(securities.admin_users);
        let address = port.local_addr().unwrap();
        let server = tokio::spawn(port.run());
        let ask = move || {
            let tls = rustls::ClientConnection::new(client, address.ip().into()).unwrap();
            let tcp = std::net::TcpStream::connect(address).unwrap();
            let mut stream = rustls::StreamOwned::new(tls, tcp);
            stream.write_all(b"GET / HTTP/1.0\r\n\r\n").unwrap();
            let mut begin = [0; 12];
            stream.read_exact(&mut begin).unwrap();
            String::from_utf8_lossy(&begin[9..]).into_owned()
        };
        let status = tokio::task::spawn_blocking(ask).await.unwrap();
        server.abort();
        status
    }

    #[tokio::test]
    async fn certificate_untrusted_for_clients_identifies_no_admin_user() {
        for (settings, status) in [
            ("", "200"),
            ("ssl.trustStore.location=DATA/ca.pem", "200"),
            ("ssl.trustStore.location=DATA/mallory.pem", "401"),
            (
                "ssl.trustStore.location=DATA/ca.pem\nssl.server.trustStore.location=DATA/mallory.pem",
                "401",
            ),
            ("ssl.trustStore.location=/nowhere/ca.pem", "401"),
        ] {
            assert_eq!(status_with(settings).await, status, "{settings}");
        }
    }
}

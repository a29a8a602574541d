//! Client-side TLS, configured like Java's client through properties from `-D`, `CLIENT_JVMFLAGS`
//! or the `-client-configuration` file. Corresponds to Java's `ZKClientConfig` and
//! `ClientX509Util`.

use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;

use config::{CIPHER_SUITES, Secret, StoreFormat, Tls, TlsProtocols, TlsStore};
use net::peer_stream::PeerStream;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, ClientConnection, StreamOwned};
use security::tls::store::StoreError;
use security::tls::{context, names};
use tokio::net::TcpStream;

/// Properties keyed by name, without the `zookeeper.` prefix.
pub type Properties = BTreeMap<String, String>;

pub(crate) fn is_on(properties: &Properties, name: &str, default: bool) -> bool {
    let value = properties.get(name);
    value.map_or(default, |value| value.eq_ignore_ascii_case("true"))
}

pub struct ClientTls {
    config: Arc<ClientConfig>,
    /// Whether hostname verification is enabled.
    verifies_host: bool,
}

/// Why the properties give no usable TLS configuration.
#[derive(Debug, thiserror::Error)]
pub enum TlsSettingsError {
    #[error(
        "client.secure is set, but zookeeper.ssl.trustStore.location is not: cannot verify the server"
    )]
    NoTrustStore,
    #[error("ssl.enabledProtocols: this client speaks TLSv1.2 and TLSv1.3")]
    NoProtocol,
    #[error("{key}.type: unknown format of {location}; choose JKS, PKCS12 or PEM")]
    Format { key: &'static str, location: String },
    #[error(transparent)]
    Store(#[from] StoreError),
}

impl ClientTls {
    /// Builds the TLS configuration from a Java client's properties. `None` unless `client.secure`
    /// is set.
    pub fn new(properties: &Properties) -> Result<Option<Arc<ClientTls>>, TlsSettingsError> {
        let get = |name: &str| properties.get(name).map(String::as_str);
        if !is_on(properties, "client.secure", false) {
            return Ok(None);
        }

        let key_store = match store("ssl.client.keyStore", properties)? {
            None => store("ssl.keyStore", properties)?,
            for_clients => for_clients,
        };
        let trust_store =
            store("ssl.trustStore", properties)?.ok_or(TlsSettingsError::NoTrustStore)?;

        let is_enabled = |version: &str| match get("ssl.enabledProtocols") {
            Some(enabled) => enabled.split(',').any(|name| name.trim() == version),
            // Java's `ssl.protocol` sets the maximum version.
            None => version == "TLSv1.2" || get("ssl.protocol") != Some("TLSv1.2"),
        };
        let [v1_2, v1_3] = ["TLSv1.2", "TLSv1.3"].map(is_enabled);
        let protocols = TlsProtocols { v1_2, v1_3 };
        if !protocols.v1_2 && !protocols.v1_3 {
            return Err(TlsSettingsError::NoProtocol);
        }

        let suites: Vec<String> = get("ssl.ciphersuites")
            .unwrap_or_default()
            .split(',')
            .map(|name| name.trim().to_owned())
            .filter(|name| CIPHER_SUITES.contains(&name.as_str()))
            .collect();
        let config = context::for_client(key_store.as_ref(), &trust_store, protocols, &suites)?;
        Ok(Some(Arc::new(ClientTls {
            config,
            verifies_host: is_on(properties, "ssl.hostnameVerification", true),
        })))
    }

    /// A client configuration for connecting to the server that these settings belong to, at any
    /// address.
    pub fn of_server(settings: &Tls) -> Result<ClientTls, StoreError> {
        Ok(ClientTls {
            config: context::for_own_server(settings)?,
            verifies_host: false,
        })
    }

    /// A client configuration for the other members of the ensemble that these settings belong to.
    /// Without a trust store only members with the same certificate can be verified.
    pub fn of_members(settings: &Tls) -> Result<ClientTls, StoreError> {
        let Some(trust_store) = &settings.trust_store else {
            return ClientTls::of_server(settings);
        };

        let key_store = settings.client_key_store.as_ref();
        let key_store = key_store.or(Some(&settings.key_store));
        let protocols = settings.protocols;
        let suites = &settings.cipher_suites;
        Ok(ClientTls {
            config: context::for_client(key_store, trust_store, protocols, suites)?,
            verifies_host: settings.verify_server_host,
        })
    }

    /// The same configuration without hostname verification. The server's certificate must still be
    /// trusted.
    pub fn for_any_host(&self) -> ClientTls {
        ClientTls {
            config: self.config.clone(),
            verifies_host: false,
        }
    }

    pub(super) async fn connect(&self, tcp: TcpStream, host: &str) -> io::Result<PeerStream> {
        let address = tcp.peer_addr()?.ip();
        let name = ServerName::try_from(host.to_owned()).unwrap_or(address.into());
        let stream = PeerStream::connect(tcp, self.config.clone(), name).await?;
        let chain = stream.peer_certificates();
        self.check_host(chain.as_deref(), host, address)?;
        Ok(stream)
    }

    /// The blocking version of `connect`.
    pub fn blocking(
        &self,
        tcp: std::net::TcpStream,
        host: &str,
    ) -> io::Result<StreamOwned<ClientConnection, std::net::TcpStream>> {
        let address = tcp.peer_addr()?.ip();
        let name = ServerName::try_from(host.to_owned()).unwrap_or(address.into());
        let session = ClientConnection::new(self.config.clone(), name).map_err(io::Error::other)?;
        let mut stream = StreamOwned::new(session, tcp);

        while stream.conn.is_handshaking() {
            stream.conn.complete_io(&mut stream.sock)?;
        }
        self.check_host(stream.conn.peer_certificates(), host, address)?;
        Ok(stream)
    }

    /// Checks that the server's certificate names the host or the host's address, unless hostname
    /// verification is off.
    fn check_host(
        &self,
        chain: Option<&[CertificateDer<'_>]>,
        host: &str,
        address: IpAddr,
    ) -> io::Result<()> {
        if !self.verifies_host {
            return Ok(());
        }

        let own = chain
            .and_then(|chain| chain.first())
            .ok_or_else(|| io::Error::other("the server presented no certificate"))?;
        names::check_host(own, host)
            .or_else(|why| names::check_host(own, &address.to_string()).map_err(|_| why))
            .map_err(io::Error::other)
    }
}

/// Reads the properties of the store with the prefix `key`. Without a type, the file's extension
/// decides the format. `None` if no location is set.
fn store(key: &'static str, properties: &Properties) -> Result<Option<TlsStore>, TlsSettingsError> {
    let get = |suffix: &str| properties.get(&format!("{key}.{suffix}"));
    let Some(location) = get("location").filter(|location| !location.is_empty()) else {
        return Ok(None);
    };

    let path = Path::new(location);
    let extension = path.extension().and_then(|e| e.to_str()).unwrap_or("");
    let format = match get("type").map_or("", String::as_str) {
        "" => extension.to_ascii_uppercase(),
        given => given.to_ascii_uppercase(),
    };
    let format = match format.as_str() {
        "JKS" => StoreFormat::Jks,
        "PKCS12" | "P12" | "PFX" => StoreFormat::Pkcs12,
        "PEM" => StoreFormat::Pem,
        _ => {
            let location = location.clone();
            return Err(TlsSettingsError::Format { key, location });
        }
    };

    Ok(Some(TlsStore {
        key,
        path: path.to_owned(),
        password: Secret::new(get("password").cloned().unwrap_or_default()),
        password_path: get("passwordPath").map(Into::into),
        format,
        key_path: get("keyPath").map(Into::into),
    }))
}

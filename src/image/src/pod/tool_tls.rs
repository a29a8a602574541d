//! TLS for the tools in the chart's pods and jobs, which send the super user's password, and may
//! receive all data.
//!
//! A tool reads the Secret that all servers share, and trusts only the certificate in that Secret.
//! So the certificate needs no name of a pod, and the trust store, which is for clients'
//! certificates, need not have the issuer.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use config::{Secret, StoreFormat, TlsStore};
use security::tls::store;

use crate::entry_point::write_secret;
use crate::log;
use crate::variables::Variables;

const ADVICE: &str = "see `ferrokeeper help kubernetes-security a-pod-or-job-cannot-use-tls`";

/// Writes the files that the client needs, and returns the client's flags.
pub(super) fn client_flags(variables: &Variables) -> Result<String> {
    // Not on a member's volume, which outlives the pod.
    let dir = Path::new("/tmp");
    let store = key_store(variables)?;
    let keys = store::read_keys(&store)
        .with_context(|| format!("cannot read the servers' certificate ({ADVICE})"))?;
    log(format!(
        "using TLS with the servers' certificate. If no server accepts the connection, {ADVICE}"
    ));

    let certificates = keys.iter().filter_map(|key| key.chain.first()).map(|der| {
        let text = STANDARD.encode(der);
        format!("-----BEGIN CERTIFICATE-----\n{text}\n-----END CERTIFICATE-----\n")
    });
    let trusted = dir.join("servers.pem");
    write_secret(&trusted, String::from_iter(certificates).as_bytes())?;

    let mut flags = vec![
        "client.secure=true".to_owned(),
        "ssl.hostnameVerification=false".to_owned(),
        format!("ssl.trustStore.location={}", trusted.display()),
        "ssl.trustStore.type=PEM".to_owned(),
    ];

    // Presents the servers' certificate as the client's, except with `want`. That mode admits a
    // client without a certificate, but refuses one whose certificate is only for servers.
    if variables.get("ZOO_TLS_CLIENT_AUTH") != Some("want") {
        flags.push(format!("ssl.keyStore.location={}", store.path.display()));
        if let Some(key) = &store.key_path {
            flags.push("ssl.keyStore.type=PEM".to_owned());
            flags.push(format!("ssl.keyStore.keyPath={}", key.display()));
        }
        if !store.password.reveal().is_empty() {
            // A flag cannot contain a space.
            let file = dir.join("key-store-password");
            write_secret(&file, format!("{}\n", store.password.reveal()).as_bytes())?;
            flags.push(format!("ssl.keyStore.passwordPath={}", file.display()));
        }
    }
    Ok(format!("-Dzookeeper.{}", flags.join(" -Dzookeeper.")))
}

/// Locates the servers' key store. As for a server, the PEM files of a Secret win over its key
/// store.
fn key_store(variables: &Variables) -> Result<TlsStore> {
    let named: PathBuf = variables.parse("ZOO_TLS_CLIENT_KEYSTORE_FILE")?;
    let key_path = Some(named.with_file_name("tls.key")).filter(|key| key.is_file());
    let is_pem = key_path.is_some() || named.extension().is_some_and(|end| end == "pem");
    let password = variables.get("ZOO_TLS_CLIENT_KEYSTORE_PASSWORD");

    Ok(TlsStore {
        key: "ssl.keyStore",
        path: match &key_path {
            Some(key) => key.with_file_name("tls.crt"),
            None => named,
        },
        password: Secret::new(password.unwrap_or_default().to_owned()),
        password_path: None,
        // The reader tells JKS from PKCS12 by the content.
        format: if is_pem {
            StoreFormat::Pem
        } else {
            StoreFormat::Jks
        },
        key_path,
    })
}

//! Turns the Secrets of cert-manager and of the chart, which have the key and the certificate
//! apart, into key stores.

use std::fs;
use std::path::PathBuf;

use anyhow::{Context, Result};

use crate::entry_point::write_secret;
use crate::variables::Variables;

/// Each kind of port as Bitnami's variables name it, and the variable that makes the server reload
/// its stores.
const PORTS: [(&str, &str); 2] = [
    ("CLIENT", "ZOO_CFG_client_certReload"),
    ("QUORUM", "ZOO_CFG_sslQuorumReloadCertFiles"),
];

/// A mounted Secret with PEM files.
pub(super) struct PemSecret {
    port: &'static str,
    dir: PathBuf,
    key_store: PathBuf,
}

/// Writes the key stores, and names them in the variables.
pub(super) fn prepare(variables: &mut Variables) -> Result<()> {
    for (port, reload) in PORTS {
        if variables.is_on(&format!("ZOO_TLS_{port}_ENABLE")) {
            variables.set(reload, true);
        }
    }

    for secret in PemSecret::mounted() {
        secret.update_key_store()?;
        let port = secret.port;
        for (store, file) in [
            ("KEYSTORE", secret.key_store),
            ("TRUSTSTORE", secret.dir.join("ca.crt")),
        ] {
            variables.set(&format!("ZOO_TLS_{port}_{store}_FILE"), file.display());
            variables.set(&format!("ZOO_TLS_{port}_{store}_TYPE"), "PEM");
        }
    }
    Ok(())
}

impl PemSecret {
    pub(super) fn mounted() -> Vec<PemSecret> {
        let secrets = PORTS.into_iter().map(|(port, _)| PemSecret {
            port,
            dir: format!("/certs/{}", port.to_lowercase()).into(),
            key_store: format!("/tmp/{port}.pem").into(),
        });
        secrets
            .filter(|secret| secret.dir.join("tls.key").is_file())
            .collect()
    }

    /// Joins the key and the certificate in one file, unless that file is up to date.
    pub(super) fn update_key_store(&self) -> Result<()> {
        let read = |name| {
            fs::read(self.dir.join(name))
                .with_context(|| format!("cannot read {name} in {}", self.dir.display()))
        };
        let joined = [read("tls.key")?, read("tls.crt")?].join(&b'\n');

        if fs::read(&self.key_store).is_ok_and(|stored| stored == joined) {
            return Ok(());
        }
        write_secret(&self.key_store, &joined)
    }
}

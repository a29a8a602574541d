//! Client-side SASL, configured like Java's client through properties and a JAAS file. Only DIGEST-MD5 is supported.
//! Corresponds to Java's `ZooKeeperSaslClient` and the SASL part of `ZKClientConfig`.
//!
//! Unlike Java, the client fails if the JAAS section is unusable, instead of connecting without authentication.

use std::io;

use jute::Buffer;
use proto::OpCode;
use proto::client::{GetSaslRequest, ReplyHeader, SetSaslResponse};
use security::sasl::digest_md5::{Client, Refusal, Service};
use security::sasl::jaas::{Jaas, SectionError};
use security::sasl::{Login, nonce};

use crate::connection::Connection;
use crate::connection::packet;
use crate::tls::Properties;

const FILE: &str = "java.security.auth.login.config";
/// The JAAS section to use, unless `zookeeper.sasl.clientconfig` names another.
const SECTION: &str = "Client";

/// The SASL settings derived from the properties.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct ClientSaslSettings {
    /// `None`: no authentication.
    pub login: Option<Login>,
    /// A warning to show the user.
    pub remark: Option<String>,
}

/// A JAAS file without a `Client` section is not an error: scripts often pass the same `JVMFLAGS` to server and client.
pub fn settings(properties: &Properties) -> Result<ClientSaslSettings, String> {
    let is = |name: &str, default: bool| {
        let value = properties.get(name);
        value.map_or(default, |value| value.eq_ignore_ascii_case("true"))
    };
    let named = properties.get("sasl.clientconfig");
    let path = match properties.get(FILE).filter(|path| !path.is_empty()) {
        Some(path) if is("sasl.client", true) => path,
        _ => return Ok(ClientSaslSettings::default()),
    };
    let unusable = |why: String| format!("{path}: {why}");
    let bytes = std::fs::read(path).map_err(|e| unusable(e.to_string()))?;
    let jaas = Jaas::from_bytes(&bytes).map_err(|e| unusable(e.to_string()))?;
    let name = named.map_or(SECTION, String::as_str);
    let Some(section) = jaas.section(name) else {
        let missing = unusable(format!("there is no section {name}"));
        return match named {
            Some(_) => Err(missing),
            None => Ok(ClientSaslSettings {
                login: None,
                remark: Some(format!("{missing}; connecting without SASL authentication")),
            }),
        };
    };
    let login = section.login().map_err(|error| {
        unusable(match error {
            SectionError::QuorumKerberos => format!(
                "section {name}: this client does not support Kerberos, only DIGEST-MD5; -Dzookeeper.sasl.client=false \
                 connects without SASL"
            ),
            other => format!("section {name}: {other}"),
        })
    })?;
    if is("fips-mode", false) {
        return Err(unusable(
            "the login uses DIGEST-MD5, which FIPS mode does not allow; set zookeeper.fips-mode=false".to_owned(),
        ));
    }
    Ok(ClientSaslSettings {
        login: Some(login),
        remark: None,
    })
}

/// Why the authentication failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum Failure {
    #[error(transparent)]
    Lost(#[from] io::Error),
    #[error("SASL: {0}")]
    Refused(String),
}

impl From<Refusal> for Failure {
    fn from(refusal: Refusal) -> Failure {
        Failure::Refused(refusal.to_string())
    }
}

impl From<jute::Error> for Failure {
    fn from(error: jute::Error) -> Failure {
        Failure::Lost(io::Error::other(error))
    }
}

/// Runs the DIGEST-MD5 exchange, the first one on a connection. Each side must prove that it knows the password.
pub(super) async fn authenticate(
    connection: &mut Connection,
    login: &Login,
    mut next_xid: impl FnMut() -> i32,
) -> Result<(), Failure> {
    let client = Client::new(Service::CLIENTS, login, nonce().map_err(io::Error::other)?);
    let challenge = ask(connection, next_xid(), &[]).await?;
    let (response, reply) = client.respond(&challenge)?;
    let answer = ask(connection, next_xid(), &response).await?;
    Ok(reply.check(&answer)?)
}

/// Sends a token and returns the server's token. No other request is outstanding, so the next frame is the response.
async fn ask(connection: &mut Connection, xid: i32, token: &[u8]) -> Result<Vec<u8>, Failure> {
    let token = Buffer::from(token);
    let request = jute::to_vec(&GetSaslRequest { token })?;
    connection
        .write(&packet(xid, OpCode::SASL, &request)?)
        .await?;
    let frame = connection.frame().await?;
    let mut body = &frame[..];
    let header: ReplyHeader = jute::read(&mut body)?;
    if header.xid != xid {
        let why = format!("response has xid {}, expected {xid}", header.xid);
        return Err(Failure::Lost(io::Error::other(why)));
    }
    if !header.err.is_ok() {
        return Err(Failure::Refused(
            "the server rejected the credentials".to_owned(),
        ));
    }
    let response: SetSaslResponse<'_> = jute::from_slice(body)?;
    Ok(response.token.or_empty().to_vec())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    const JAAS: &str = "
        Server { org.apache.zookeeper.server.auth.DigestLoginModule required user_bob=\"secret\"; };
        Client { org.apache.zookeeper.server.auth.DigestLoginModule required username=\"bob\" password=\"secret\"; };
        Other { org.apache.zookeeper.server.auth.DigestLoginModule required username=\"eve\" password=\"x\"; };
        Ticket { com.sun.security.auth.module.Krb5LoginModule required useKeyTab=true; };";

    fn settings_with(file: &str, others: &[(&str, &str)]) -> Result<ClientSaslSettings, String> {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("jaas.conf");
        std::fs::write(&path, file).unwrap();
        let mut properties: Properties = others
            .iter()
            .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
            .collect();
        let path = path.to_str().unwrap().to_owned();
        properties.entry(FILE.to_owned()).or_insert(path);
        settings(&properties)
    }

    fn user(file: &str, others: &[(&str, &str)]) -> Option<String> {
        settings_with(file, others)
            .unwrap()
            .login
            .map(|login| login.user)
    }

    #[test]
    fn uses_client_section_unless_another_is_named() {
        assert_eq!(
            settings(&Properties::new()),
            Ok(ClientSaslSettings::default())
        );
        assert_eq!(user(JAAS, &[]).as_deref(), Some("bob"));
        let named = user(JAAS, &[("sasl.clientconfig", "Other")]);
        assert_eq!(named.as_deref(), Some("eve"));
        assert_eq!(user(JAAS, &[("sasl.client", "false")]), None);
    }

    #[test]
    fn unusable_configuration_is_reported() {
        let of_server = JAAS.replace("Client", "Cliente");
        let settings = settings_with(&of_server, &[]).unwrap();
        assert_eq!(settings.login, None);
        assert!(settings.remark.unwrap().contains("no section Client"));
        for (others, told) in [
            (("sasl.clientconfig", "Missing"), "no section Missing"),
            (("sasl.clientconfig", "Ticket"), "Kerberos"),
            (("sasl.clientconfig", "Server"), "no username and password"),
            (("fips-mode", "true"), "FIPS"),
            ((FILE, "/missing/jaas.conf"), "/missing/jaas.conf: "),
        ] {
            let why = settings_with(JAAS, &[others]).unwrap_err();
            assert!(why.contains(told), "{others:?}: {why}");
        }
    }
}

//! Client-side SASL, configured like Java's client through properties and a JAAS file. DIGEST-MD5
//! or Kerberos. Corresponds to Java's `ZooKeeperSaslClient` and the SASL part of `ZKClientConfig`.
//!
//! Unlike Java, the client fails if the JAAS section is unusable, instead of connecting without
//! authentication.

use std::io;
use std::path::Path;
use std::sync::Arc;

use jute::Buffer;
use proto::OpCode;
use proto::client::{GetSaslRequest, ReplyHeader, SetSaslResponse};
use security::dns::canonical_host;
use security::kerberos::{self, Initiator, Source};
use security::sasl::digest_md5::{Client, Refusal, Service};
use security::sasl::gssapi::{self, ClientStep};
use security::sasl::jaas::{Credentials, Jaas, JaasError, SectionError};
use security::sasl::service_name::{MalformedServiceName, ServiceName};
use security::sasl::{Login, nonce};

use crate::connection::{Connection, Xids};
use crate::tls::{Properties, is_on};

const FILE: &str = "java.security.auth.login.config";
const KRB5_CONF: &str = "java.security.krb5.conf";
/// The JAAS section to use, unless `zookeeper.sasl.clientconfig` names another.
const SECTION: &str = "Client";

/// The SASL settings derived from the properties.
#[derive(Debug, Default)]
pub struct ClientSaslSettings {
    /// `None`: no authentication.
    pub login: Option<Mechanism>,
    /// A warning to show the user.
    pub remark: Option<String>,
}

#[derive(Clone, Debug)]
pub enum Mechanism {
    DigestMd5(Login),
    Gssapi(Arc<KerberosLogin>),
}

#[derive(Debug)]
pub struct KerberosLogin {
    initiator: Initiator,
    server: ServiceName,
    /// Whether the server's principal has the name from reverse DNS, or the name in the connect
    /// string.
    canonicalizes: bool,
}

/// Why the JAAS file gives no login.
#[derive(Debug, thiserror::Error)]
#[error("{path}: {cause}")]
pub struct JaasFileError {
    path: String,
    cause: Cause,
}

#[derive(Debug, thiserror::Error)]
enum Cause {
    #[error(transparent)]
    Read(io::Error),
    #[error(transparent)]
    Syntax(JaasError),
    #[error("there is no section {0}")]
    NoSection(String),
    #[error("section {0}: {1}")]
    Section(String, LoginError),
    #[error(
        "the login uses DIGEST-MD5, which FIPS mode does not allow; set zookeeper.fips-mode=false"
    )]
    Fips,
}

#[derive(Debug, thiserror::Error)]
enum LoginError {
    #[error(transparent)]
    Credentials(SectionError),
    #[error("the server's principal: {0}")]
    Principal(#[from] MalformedServiceName),
    #[error(transparent)]
    Kerberos(#[from] kerberos::Error),
}

/// Derives the SASL login from the properties and the JAAS file that they name. A JAAS file without
/// a `Client` section is not an error: scripts often pass the same `JVMFLAGS` to server and client.
pub fn settings(properties: &Properties) -> Result<ClientSaslSettings, JaasFileError> {
    let named = properties.get("sasl.clientconfig");
    let path = match properties.get(FILE).filter(|path| !path.is_empty()) {
        Some(path) if is_on(properties, "sasl.client", true) => path,
        _ => return Ok(ClientSaslSettings::default()),
    };

    let unusable = |cause| JaasFileError {
        path: path.clone(),
        cause,
    };
    let bytes = std::fs::read(path).map_err(|e| unusable(Cause::Read(e)))?;
    let jaas = Jaas::from_bytes(&bytes).map_err(|e| unusable(Cause::Syntax(e)))?;

    let name = named.map_or(SECTION, String::as_str);
    let Some(section) = jaas.section(name) else {
        let missing = unusable(Cause::NoSection(name.to_owned()));
        return match named {
            Some(_) => Err(missing),
            None => Ok(ClientSaslSettings {
                login: None,
                remark: Some(format!("{missing}; connecting without SASL authentication")),
            }),
        };
    };

    let in_section = |error| unusable(Cause::Section(name.to_owned(), error));
    let credentials = section.credentials().map_err(LoginError::Credentials);
    let login = match credentials.map_err(in_section)? {
        Credentials::Password(_) if is_on(properties, "fips-mode", false) => {
            return Err(unusable(Cause::Fips));
        }
        Credentials::Password(login) => Mechanism::DigestMd5(login),
        Credentials::Kerberos(source) => Mechanism::Gssapi(Arc::new(
            kerberos_login(source, properties).map_err(in_section)?,
        )),
    };

    Ok(ClientSaslSettings {
        login: Some(login),
        remark: None,
    })
}

fn kerberos_login(source: Source, properties: &Properties) -> Result<KerberosLogin, LoginError> {
    let get = |name: &str| properties.get(name).map(String::as_str);
    let service = get("sasl.client.username").unwrap_or("zookeeper");
    let server = get("server.principal").map_or_else(|| format!("{service}/_HOST"), str::to_owned);
    let server = ServiceName::parse(&server)?;

    select_krb5_conf(properties)?;
    Ok(KerberosLogin {
        initiator: Initiator::new(source)?,
        server,
        canonicalizes: is_on(properties, "sasl.client.canonicalize.hostname", true),
    })
}

/// Makes Kerberos use the file of `java.security.krb5.conf`, if that property is set. Call before
/// the process starts a thread, because the GSSAPI library is configured through the environment.
pub fn select_krb5_conf(properties: &Properties) -> Result<(), kerberos::Error> {
    let conf = properties.get(KRB5_CONF).map(Path::new);
    conf.map_or(Ok(()), kerberos::select_config)
}

/// Why the authentication failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum Failure {
    #[error(transparent)]
    Lost(#[from] io::Error),
    #[error("SASL: {0}")]
    Password(#[from] Refusal),
    #[error("SASL: {0}")]
    Ticket(#[from] gssapi::Refusal),
    #[error("SASL: the server rejected the credentials")]
    Rejected,
}

impl From<jute::Error> for Failure {
    fn from(error: jute::Error) -> Failure {
        Failure::Lost(io::Error::other(error))
    }
}

/// Runs the exchange, the first one on a connection. The server must prove its identity too.
pub(super) async fn authenticate(
    connection: &mut Connection,
    mechanism: &Mechanism,
    xids: &mut Xids,
) -> Result<(), Failure> {
    match mechanism {
        Mechanism::DigestMd5(login) => authenticate_by_password(connection, login, xids).await,
        Mechanism::Gssapi(login) => authenticate_by_ticket(connection, login.clone(), xids).await,
    }
}

async fn authenticate_by_ticket(
    connection: &mut Connection,
    login: Arc<KerberosLogin>,
    xids: &mut Xids,
) -> Result<(), Failure> {
    let (dialled, address) = connection.server.clone();
    let begin = move || {
        let address = login.canonicalizes.then(|| address.to_string());
        let canonical = || canonical_host(address.as_deref()?);
        let host = login.server.host(|| canonical().unwrap_or(dialled));
        gssapi::Client::begin(&login.initiator, login.server.service(), &host)
    };
    let (mut client, mut token) = blocking(begin).await??;

    loop {
        let challenge = ask(connection, xids.next(), &token).await?;
        match blocking(move || client.step(&challenge)).await?? {
            ClientStep::Continue(next, response) => (client, token) = (next, response),
            ClientStep::Last(response) => {
                return ask(connection, xids.next(), &response).await.map(drop);
            }
        }
    }
}

/// Runs `work` on a blocking thread. The GSSAPI library waits for the KDC, and the session's time
/// limits must still apply.
async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> io::Result<T> {
    Ok(tokio::task::spawn_blocking(work).await?)
}

async fn authenticate_by_password(
    connection: &mut Connection,
    login: &Login,
    xids: &mut Xids,
) -> Result<(), Failure> {
    let client = Client::new(Service::CLIENTS, login, nonce().map_err(io::Error::other)?);
    let challenge = ask(connection, xids.next(), &[]).await?;
    let (response, reply) = client.respond(&challenge)?;
    let answer = ask(connection, xids.next(), &response).await?;
    Ok(reply.check(&answer)?)
}

/// Sends a token and returns the server's token. No other request is outstanding, so the next frame
/// is the response.
async fn ask(connection: &mut Connection, xid: i32, token: &[u8]) -> Result<Vec<u8>, Failure> {
    let token = Buffer::from(token);
    let request = jute::to_vec(&GetSaslRequest { token })?;
    connection.send(xid, OpCode::SASL, &request).await?;

    let frame = connection.frame().await?;
    let mut body = &frame[..];
    let header: ReplyHeader = jute::read(&mut body)?;
    if header.xid != xid {
        let why = format!("response has xid {}, expected {xid}", header.xid);
        return Err(Failure::Lost(io::Error::other(why)));
    }
    if !header.err.is_ok() {
        return Err(Failure::Rejected);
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
        settings(&properties).map_err(|e| e.to_string())
    }

    fn user(file: &str, others: &[(&str, &str)]) -> Option<String> {
        match settings_with(file, others).unwrap().login? {
            Mechanism::DigestMd5(login) => Some(login.user),
            Mechanism::Gssapi(login) => panic!("{login:?}"),
        }
    }

    #[test]
    fn uses_client_section_unless_another_is_named() {
        assert!(settings(&Properties::new()).unwrap().login.is_none());
        assert_eq!(user(JAAS, &[]).as_deref(), Some("bob"));
        let named = user(JAAS, &[("sasl.clientconfig", "Other")]);
        assert_eq!(named.as_deref(), Some("eve"));
        assert_eq!(user(JAAS, &[("sasl.client", "false")]), None);
    }

    #[test]
    fn unusable_configuration_is_reported() {
        let of_server = JAAS.replace("Client", "Cliente");
        let settings = settings_with(&of_server, &[]).unwrap();
        assert!(settings.login.is_none());
        assert!(settings.remark.unwrap().contains("no section Client"));
        for (others, told) in [
            (("sasl.clientconfig", "Missing"), "no section Missing"),
            (("sasl.clientconfig", "Ticket"), "needs useTicketCache=true"),
            (("sasl.clientconfig", "Server"), "no username and password"),
            (("fips-mode", "true"), "FIPS"),
            ((FILE, "/missing/jaas.conf"), "/missing/jaas.conf: "),
        ] {
            let why = settings_with(JAAS, &[others]).unwrap_err();
            assert!(why.contains(told), "{others:?}: {why}");
        }
    }
}

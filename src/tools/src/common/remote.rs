//! The options of all commands that talk to running servers, and the two ways to talk: sessions and
//! four-letter commands. Both use the client port, because the AdminServer is usually local or off.

use std::ffi::OsStr;
use std::io::{self, IsTerminal, Write};
use std::path::{Path, PathBuf};
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};
use std::{fmt, thread};

use admin::diagnoses::ensemble::survey::{AskError, Member};
pub(crate) use admin::diagnoses::ensemble::{Address, in_parallel};
use admin::diagnoses::query::Query;
use clap::builder::TypedValueParser;
use clap::error::ErrorKind;
use clap::{Args, ValueHint};
use client::connect_string::ConnectString;
use client::sasl::Mechanism;
use client::tls::{ClientTls, Properties};
use client::{Client, ClientState, Listener, Options, Watch, four_letter};
use config::Config;
use proto::ErrorCode;
use proto::additions::admin::AdminCommand;
use proto::four_letter::Command;
use proto::membership::Membership;
use serde::de::DeserializeOwned;

use crate::common::arguments::Environment;
use crate::common::error::{Error, Result, bail};
use crate::common::output::Output;
use crate::common::progress::Progress;
use crate::common::text::escaped;

const DEFAULT_SERVER: &str = "localhost:2181";
const SESSION_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a failed connection is retried. A member refuses handshakes while it changes roles, as
/// after a hand-over.
const CONNECT_RETRY: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(5);
const COMMAND_TIMEOUT: Duration = Duration::from_secs(10);
const SECOND_CHANCE: Duration = Duration::from_millis(500);
/// Where Linux distributions keep the certificates of the trusted authorities.
const SYSTEM_AUTHORITIES: [&str; 3] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/cert.pem",
];
const CONNECTION: &str = "Connection";

#[derive(Debug, PartialEq, Args)]
pub(crate) struct RemoteArgs {
    /// Any member: host:port, a connect string with a chroot, or a zoo.cfg [default:
    /// localhost:2181]
    #[arg(long, env = "FERROKEEPER_SERVER", help_heading = CONNECTION)]
    pub server: Option<String>,
    /// Credentials, such as digest:super:PASSWORD. May be repeated; the variable takes one per line
    #[arg(long, env = "FERROKEEPER_AUTH", hide_env_values = true, help_heading = CONNECTION)]
    #[arg(value_name = "SCHEME:CREDENTIALS", value_parser = CredentialsParser, value_delimiter = '\n')]
    pub auth: Vec<Credentials>,
    /// Use TLS, and trust the system's certificate authorities. Java's -Dzookeeper.ssl.* properties
    /// work too
    #[arg(long, help_heading = CONNECTION)]
    tls: bool,
    /// Use TLS, and trust the certificate authorities in this PEM file
    #[arg(long, env = "FERROKEEPER_CACERT", help_heading = CONNECTION)]
    #[arg(value_name = "FILE", value_hint = ValueHint::FilePath)]
    cacert: Option<PathBuf>,
    /// Use TLS, and present the client certificate in this PEM file
    #[arg(long, env = "FERROKEEPER_CERT", help_heading = CONNECTION)]
    #[arg(value_name = "FILE", value_hint = ValueHint::FilePath)]
    cert: Option<PathBuf>,
    /// The private key of --cert, unless that file has the key
    #[arg(long, env = "FERROKEEPER_KEY", requires = "cert", help_heading = CONNECTION)]
    #[arg(value_name = "FILE", value_hint = ValueHint::FilePath)]
    key: Option<PathBuf>,
    #[command(flatten)]
    pub output: Output,
}

impl RemoteArgs {
    /// Builds the [`Remote`] that the options describe, and reads the files that they name.
    /// Contacts no server.
    pub(crate) fn open(&self, environment: &Environment) -> Result<Remote> {
        let remote = self.without_servers(environment)?;
        let server = self.server();
        if Path::new(server).is_file() {
            return remote.at_file(&environment.load(Path::new(server))?);
        }

        let servers = connect_string(server)?;
        Ok(Remote { servers, ..remote })
    }

    pub(crate) fn without_servers(&self, environment: &Environment) -> Result<Remote> {
        let sasl = client::sasl::settings(environment.client).map_err(Error::wrong)?;
        if let Some(remark) = &sasl.remark {
            let _ = writeln!(io::stderr(), "{remark}");
        }

        let auth = self.auth.iter().cloned().map(|it| (it.scheme, it.secret));
        Ok(Remote {
            login: sasl.login,
            auth: auth.filter(|pair| *pair != Default::default()).collect(),
            output: self.output,
            ..Remote::of_servers(ConnectString::default(), self.tls(environment)?)
        })
    }

    pub(crate) fn server(&self) -> &str {
        self.named_server().unwrap_or(DEFAULT_SERVER)
    }

    /// The value of `--server` or of its variable.
    pub(crate) fn named_server(&self) -> Option<&str> {
        self.server.as_deref().filter(|server| !server.is_empty())
    }

    /// Whether `--server` was given. The variable may be set for other commands, and an argument
    /// overrides it.
    pub(crate) fn has_server_option(&self) -> bool {
        self.server != std::env::var("FERROKEEPER_SERVER").ok()
    }

    pub(crate) fn tls(&self, environment: &Environment) -> Result<Option<Arc<ClientTls>>> {
        ClientTls::new(&self.with_tls_options(environment.client)?).map_err(Error::wrong)
    }

    pub(crate) fn has_tls_options(&self) -> bool {
        self.tls || self.cacert.is_some() || self.cert.is_some()
    }

    /// The Java client's properties, overridden by the TLS options.
    fn with_tls_options(&self, client: &Properties) -> Result<Properties> {
        let mut properties = client.clone();
        if !self.has_tls_options() {
            return Ok(properties);
        }

        let mut authorities = self.cacert.as_deref();
        if authorities.is_none() && !client.contains_key("ssl.trustStore.location") {
            let mut files = SYSTEM_AUTHORITIES.into_iter().map(Path::new);
            let none = "this machine has no list of certificate authorities: add --cacert FILE";
            let found = files.find(|file| file.is_file());
            authorities = Some(found.ok_or_else(|| Error::wrong(none))?);
        }

        let stores = [
            ("ssl.trustStore", authorities),
            ("ssl.keyStore", self.cert.as_deref()),
        ];
        for (store, file) in stores {
            if let Some(file) = file {
                properties.insert(format!("{store}.location"), file.display().to_string());
                properties.insert(format!("{store}.type"), "PEM".to_owned());
            }
        }

        if self.cert.is_some() {
            properties.remove("ssl.client.keyStore.location");
        }
        if let Some(key) = &self.key {
            properties.insert("ssl.keyStore.keyPath".to_owned(), key.display().to_string());
        }

        properties.insert("client.secure".to_owned(), "true".to_owned());
        Ok(properties)
    }
}

/// Parses a connect string, unless the text was evidently meant as the name of a file.
pub(crate) fn connect_string(server: &str) -> Result<ConnectString> {
    let extension = Path::new(server).extension().and_then(OsStr::to_str);
    let is_path =
        server.starts_with(['/', '.']) || matches!(extension, Some("cfg" | "conf" | "properties"));
    if is_path && !server.contains(':') {
        return Err(Error::wrong(format!("{server}: there is no such file")));
    }

    ConnectString::parse(server).map_err(Error::wrong)
}

/// The value of `--auth`.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Credentials {
    pub scheme: String,
    pub secret: String,
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:***", self.scheme)
    }
}

/// Parses the value of `--auth`. Clap's own error for an invalid value would repeat the password.
#[derive(Clone)]
struct CredentialsParser;

impl TypedValueParser for CredentialsParser {
    type Value = Credentials;

    fn parse_ref(
        &self,
        _: &clap::Command,
        _: Option<&clap::Arg>,
        value: &OsStr,
    ) -> Result<Credentials, clap::Error> {
        // An empty variable, or the line after a final newline, stands for no credentials.
        let parts = match value.to_str() {
            Some("") => Some(("", "")),
            text => text.and_then(|text| text.split_once(':')),
        };
        let (scheme, secret) = parts.ok_or_else(|| {
            let text =
                "--auth and FERROKEEPER_AUTH begin with the scheme, as in digest:super:PASSWORD";
            clap::Error::raw(ErrorKind::InvalidValue, text)
        })?;

        Ok(Credentials {
            scheme: scheme.to_owned(),
            secret: secret.to_owned(),
        })
    }
}

/// How to reach the servers.
#[derive(Default)]
pub(crate) struct Remote {
    pub output: Output,
    pub login: Option<Mechanism>,
    /// Schemes and their credentials.
    pub auth: Vec<(String, String)>,
    pub servers: ConnectString,
    /// The members in the configuration file, if a member's file was given.
    pub membership: Option<Membership>,
    /// The servers that have just let a whole timeout pass. A four-letter command gives them only a
    /// short second chance.
    pub silent: Vec<Address>,
    /// Whether a survey may ask one member about the others. Not for commands that go on to open
    /// sessions there.
    pub accepts_relayed_reports: bool,
    /// The TLS configuration for `servers`.
    pub given_tls: Option<Arc<ClientTls>>,
    /// The TLS configuration for all other addresses.
    members_tls: Option<Arc<ClientTls>>,
}

impl Remote {
    pub(crate) fn of_servers(servers: ConnectString, tls: Option<Arc<ClientTls>>) -> Remote {
        Remote {
            servers,
            given_tls: tls.clone(),
            members_tls: tls,
            ..Remote::default()
        }
    }

    /// Points at the server of this configuration, only to ask whether that server serves. Without
    /// `tls`, a server that has only a TLS port is asked with its own stores.
    ///
    /// The host name is not verified, because certificates rarely name `localhost` or a listen
    /// address. So the result has no credentials.
    pub(crate) fn for_status(config: &Config, tls: Option<&ClientTls>) -> Result<Remote> {
        let tls = match (tls, &config.client_tls) {
            (Some(tls), _) => Some(tls.for_any_host()),
            (None, Some(settings)) if config.has_only_tls_port() => {
                Some(ClientTls::of_server(&settings.tls).map_err(Error::failed)?)
            }
            (None, _) => None,
        };
        Remote::of_servers(ConnectString::default(), tls.map(Arc::new)).at_file(config)
    }

    /// Points at the server of this configuration, and its ensemble.
    /// If the server has only a TLS port and the options say nothing of TLS, the server's own
    /// stores are used.
    pub(crate) fn at_file(mut self, config: &Config) -> Result<Remote> {
        let listeners = config.client_listeners();
        let fitting = listeners.iter().find(|at| at.is_secure == self.uses_tls());
        let listener = fitting.or(listeners.first());
        let listener = listener.ok_or_else(|| Error::wrong("the file has no client port"))?;

        let address = &listener.address;
        let host = address.host.clone().filter(|_| !address.is_wildcard());
        let server = (host.unwrap_or_else(|| "localhost".to_owned()), address.port);
        self.servers = ConnectString::of(vec![server]);
        self.membership = config.is_distributed().then(|| config.membership.clone());

        let needs_stores = listener.is_secure && !self.uses_tls();
        if needs_stores && let Some(settings) = &config.client_tls {
            let own = ClientTls::of_server(&settings.tls).map_err(Error::failed)?;
            let others = ClientTls::of_members(&settings.tls).map_err(Error::failed)?;
            self.given_tls = Some(own.into());
            self.members_tls = Some(others.into());
        }

        Ok(self)
    }

    pub(crate) fn uses_tls(&self) -> bool {
        self.given_tls.is_some()
    }

    /// The `user:password` of each `--auth digest:`.
    pub(crate) fn digest_credentials(&self) -> impl Iterator<Item = &str> {
        let digests = self.auth.iter().filter(|(scheme, _)| scheme == "digest");
        digests.map(|(_, secret)| secret.as_str())
    }

    /// The addresses that the operator gave.
    pub(crate) fn addresses(&self) -> Vec<Address> {
        let servers = self.servers.servers.iter().cloned();
        servers.map(|(host, port)| Address { host, port }).collect()
    }

    /// Opens a session at any of the given addresses, with the chroot of the connect string.
    pub(crate) fn session(&self) -> Result<Client> {
        self.session_with(Arc::new(drop))
    }

    /// As [`Remote::session`], with a listener for the session's events.
    pub(crate) fn session_with(&self, listener: Listener) -> Result<Client> {
        self.connect(self.servers.clone(), &self.addresses(), listener)
    }

    /// Opens a session at one of these addresses, without a chroot.
    pub(crate) fn session_at(&self, addresses: &[Address]) -> Result<Client> {
        if addresses.is_empty() {
            bail!("no member serves clients: `ferrokeeper ensemble` shows why");
        }

        let pair = |address: &Address| (address.host.clone(), address.port);
        let servers = ConnectString::of(addresses.iter().map(pair).collect());
        self.connect(servers, addresses, Arc::new(drop))
    }

    /// Opens a session for administrative requests.
    pub(crate) fn admin_session(&self, member: &Member) -> Result<Client, AskError> {
        member.check_not_java()?;
        let address = std::slice::from_ref(member.serving_address()?);
        Ok(self.session_at(address).map_err(io::Error::other)?)
    }

    /// Opens a session, and waits until a first read shows that the session works. A failed
    /// connection is retried for [`CONNECT_RETRY`]. Rejected credentials fail at once.
    fn connect(
        &self,
        servers: ConnectString,
        addresses: &[Address],
        listener: Listener,
    ) -> Result<Client> {
        let options = Options {
            servers,
            session_timeout: SESSION_TIMEOUT,
            read_only: false,
            tls: self.tls_for(addresses),
            login: self.login.clone(),
        };
        let client = Client::begin_as_tool(options, listener)?;
        for (scheme, secret) in &self.auth {
            client.add_auth(scheme, secret.as_bytes());
        }

        let names: Vec<String> = addresses.iter().map(Address::to_string).collect();
        let names = escaped(&names.join(","));
        let waiting = || Progress::new(format!("waiting for {names}"), 0);
        let _progress = io::stderr().is_terminal().then(waiting);

        // A read is the first request, because not every request can be repeated after a lost
        // connection.
        let began = Instant::now();
        let why = loop {
            let code = match client.exists("/", Watch::None) {
                Err(error) => error.code(),
                Ok(_) => return Ok(client),
            };
            match client.state() {
                ClientState::AuthFailed => {
                    // A Kerberos login can fail without the server.
                    let of_auth =
                        "the server rejected the credentials (--auth takes digest:USER:PASSWORD)";
                    break client.last_failure().unwrap_or_else(|| of_auth.to_owned());
                }
                _ if code == ErrorCode::SESSION_CLOSED_REQUIRE_SASL_AUTH => {
                    break "the server requires authentication: see `ferrokeeper help security`"
                        .to_owned();
                }
                _ if code == ErrorCode::NO_AUTH => return Ok(client),
                _ if began.elapsed() < CONNECT_RETRY => thread::sleep(POLL_INTERVAL),
                ClientState::Connected => return Ok(client),
                _ => break client.last_failure().unwrap_or_else(|| code.to_string()),
            }
        };

        // `why` is about the last member only.
        let hint = if addresses.len() > 1 && client.state() == ClientState::Connecting {
            ". `ferrokeeper ensemble` shows the other members, and whether they have a quorum"
        } else {
            ""
        };
        let why = why.trim_prefix(&format!("{names}: "));
        bail!("cannot connect to {names}: {}{hint}", escaped(why))
    }

    /// Sends a four-letter command, and returns the response.
    pub(crate) fn ask(&self, address: &Address, command: Command) -> io::Result<String> {
        self.ask_within(address, command, COMMAND_TIMEOUT)
    }

    /// Sends a four-letter command, and waits at most `limit` for the response. The limit covers
    /// everything, also the DNS lookup. The error's text says what to do, where that is known.
    pub(crate) fn ask_within(
        &self,
        address: &Address,
        command: Command,
        limit: Duration,
    ) -> io::Result<String> {
        let tls = self.tls_for(std::slice::from_ref(address));
        let (waited, limit) = if self.silent.contains(address) {
            (limit, SECOND_CHANCE)
        } else {
            (Duration::ZERO, limit)
        };

        let address = address.clone();
        let (sender, receiver) = mpsc::channel();
        // Detached, because a lookup cannot be cancelled. The socket's own timeouts end the thread.
        thread::Builder::new().spawn(move || {
            let address = (address.host.as_str(), address.port);
            let response = match four_letter::ask(address, tls.as_deref(), command) {
                // A TLS alert happens to be valid UTF-8.
                Ok(text) if text.as_bytes().starts_with(&four_letter::TLS_ALERT) => {
                    Err(io::ErrorKind::InvalidData.into())
                }
                response => response,
            };
            let explained = |e| io::Error::other(explain(&e, address, tls.is_some()));
            let _ = sender.send(response.map_err(explained));
        })?;

        receiver.recv_timeout(limit).unwrap_or_else(|_| {
            let total = waited + limit;
            let text = format!("no response within {total:?}: down, frozen, overloaded or cut off");
            Err(io::Error::new(io::ErrorKind::TimedOut, text))
        })
    }

    pub(crate) fn tls_for(&self, addresses: &[Address]) -> Option<Arc<ClientTls>> {
        let given = self.addresses();
        if addresses.iter().all(|address| given.contains(address)) {
            self.given_tls.clone()
        } else {
            self.members_tls.clone()
        }
    }
}

/// Sends a query to the member at which the client has its session.
pub(crate) fn query<T: DeserializeOwned>(client: &Client, query: &Query) -> Result<T, AskError> {
    let response = client.admin(AdminCommand::QUERY, &serde_json::to_vec(query)?)?;
    Ok(serde_json::from_slice(&response)?)
}

fn explain(error: &io::Error, address: (&str, u16), by_tls: bool) -> String {
    if error.kind() == io::ErrorKind::ConnectionRefused {
        return format!("{error}: the server is not running, or is still loading its data");
    }

    let remedy = four_letter::remedy(error).map(str::to_owned);
    let diagnosis = || {
        if four_letter::reached_server(error) {
            four_letter::diagnose(address, by_tls)
        } else {
            None
        }
    };
    let advice = remedy.or_else(diagnosis);
    advice.unwrap_or_else(|| error.to_string())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use clap::Parser;

    use super::*;

    #[derive(Debug, Parser)]
    struct Line {
        #[command(flatten)]
        remote: RemoteArgs,
    }

    fn parse(line: &str) -> Result<RemoteArgs, clap::Error> {
        let words = std::iter::once("tool").chain(line.split(' '));
        Line::try_parse_from(words).map(|line| line.remote)
    }

    #[test]
    fn credentials_are_never_shown() {
        let arguments = parse("--auth digest:a:hush\nip: --auth digest:b:hush").unwrap();
        let secrets = arguments.auth.iter().map(|auth| auth.secret.as_str());
        assert_eq!(Vec::from_iter(secrets), ["a:hush", "", "b:hush"]);
        assert!(!format!("{arguments:?}").contains("hush"));
        let error = parse("--auth hush").unwrap_err().to_string();
        assert!(error.contains("scheme") && !error.contains("hush"));
    }

    #[test]
    fn tls_options_override_the_properties_of_java() {
        let java = [
            ("ssl.trustStore.location", "t"),
            ("ssl.keyStore.type", "JKS"),
        ];
        let java = Properties::from(java.map(|(key, value)| (key.to_owned(), value.to_owned())));
        let merged = |line| parse(line).unwrap().with_tls_options(&java).unwrap();
        assert_eq!(merged("--output json"), java);
        let properties = merged("--cert c --key k");
        assert_eq!(properties["client.secure"], "true");
        assert_eq!(properties["ssl.trustStore.location"], "t");
        assert_eq!(properties["ssl.keyStore.type"], "PEM");
        assert_eq!(merged("--cacert a")["ssl.trustStore.location"], "a");
    }
}

//! `ferrokeeper status`: queries a server as `zkServer.sh status` does, and prints the same messages.

use std::io::{self, Read, Write};
use std::path::Path;
use std::sync::Arc;

use admin::four_letter::LONG_NODES;
use base::json::Json;
use client::connect_string::ConnectString;
use client::four_letter;
use client::tls::{ClientTls, Properties};
use config::{Config, SystemProperties};

use crate::{FAILED, Stopped, WRONG};

/// A server's address and optional TLS settings.
struct Server {
    host: String,
    port: u16,
    tls: Option<Arc<ClientTls>>,
}

pub(super) fn run(
    server: &str,
    json: bool,
    properties: &SystemProperties,
    client: &Properties,
) -> Result<(), Stopped> {
    let file = Path::new(server);
    let servers = if file.is_file() {
        vec![of_file(file, properties, client)?]
    } else {
        of_address(server, client)?
    };
    let mut down = Vec::new();
    for server in &servers {
        if let Some(why) = server.report(json)? {
            down.push(match servers.len() {
                1 => why,
                _ => format!("{}:{}: {why}", server.host, server.port),
            });
        }
    }
    if down.is_empty() {
        return Ok(());
    }
    // Text output has already printed the reasons to stdout, as zkServer.sh does.
    let said = if json { down.join("\n") } else { String::new() };
    Err(stopped(said, FAILED))
}

const MODE: &str = "Mode:";

fn stopped(text: impl Into<String>, exit_code: u8) -> Stopped {
    Stopped {
        text: text.into(),
        exit_code,
    }
}

/// The servers of a connect string.
fn of_address(server: &str, client: &Properties) -> Result<Vec<Server>, Stopped> {
    let is_path = server.contains('/') || server.ends_with(".cfg") || server.ends_with(".conf");
    if is_path && !server.contains(':') {
        return Err(stopped(format!("{server}: there is no such file"), WRONG));
    }
    let parsed = ConnectString::parse(server).map_err(|why| stopped(why, WRONG))?;
    let tls = ClientTls::new(client).map_err(|why| stopped(why, WRONG))?;
    let servers = parsed.servers.into_iter();
    Ok(servers
        .map(|(host, port)| Server {
            host,
            port,
            tls: tls.clone(),
        })
        .collect())
}

/// The client port from a configuration file. With only a TLS port and no client TLS settings, uses the server's own
/// key store and trust store.
fn of_file(
    file: &Path,
    properties: &SystemProperties,
    client: &Properties,
) -> Result<Server, Stopped> {
    let (config, _) = Config::load(file, properties)?;
    let listeners = config.client_listeners();
    let listener = listeners.first().ok_or_else(|| {
        let text =
            "Unable to find either secure or unsecure client port in any configs. Terminating.";
        stopped(text, FAILED)
    })?;
    let host = if listener.address.is_wildcard() {
        "localhost".to_owned()
    } else {
        listener.address.host.clone().unwrap_or_default()
    };
    let port = listener.address.port;
    let mut tls = None;
    if let Some(settings) = config.client_tls.filter(|_| listener.is_secure) {
        tls = ClientTls::new(client).map_err(|why| stopped(why, WRONG))?;
        if tls.is_none() {
            let own = ClientTls::of_server(&settings.tls);
            tls = Some(Arc::new(own.map_err(|e| stopped(e.to_string(), FAILED))?));
        }
    }
    Ok(Server { host, port, tls })
}

impl Server {
    /// Prints the server's status. If the server is not serving, returns the reason and prints no JSON.
    fn report(&self, json: bool) -> io::Result<Option<String>> {
        let Server { host, port, tls } = self;
        let mut out = io::stdout();
        if !json {
            let is_secure = tls.is_some();
            writeln!(
                out,
                "Client port found: {port}. Client address: {host}. Client SSL: {is_secure}."
            )?;
        }
        let answer = match self.ask() {
            Ok(answer) => answer,
            Err(why) => {
                if !json {
                    writeln!(out, "{why}")?;
                }
                return Ok(Some(why));
            }
        };
        let value = |name: &str| {
            let value = answer.lines().find_map(|line| line.strip_prefix(name));
            value.map(|value| value.trim().to_owned())
        };
        if !json {
            writeln!(out, "Mode: {}", value(MODE).unwrap_or_default())?;
            if let Some(count) = value(&format!("{LONG_NODES}:")) {
                writeln!(
                    out,
                    "{LONG_NODES}: {count}. The server's log and its dashboard name them."
                )?;
            }
            return Ok(None);
        }
        let line = Json::object(vec![
            ("server", format!("{host}:{port}").into()),
            ("mode", value(MODE).into()),
            ("version", value("Zookeeper version:").into()),
            ("zxid", value("Zxid:").into()),
            ("connections", value("Connections:").into()),
            ("outstanding", value("Outstanding:").into()),
            ("nodes", value("Node count:").into()),
            ("long_nodes", value(&format!("{LONG_NODES}:")).into()),
        ]);
        writeln!(out, "{line}")?;
        Ok(None)
    }

    /// Returns the response to `srvr` if the server is serving, or else a reason to show to the user.
    fn ask(&self) -> Result<String, String> {
        let address = (self.host.as_str(), self.port);
        let answer = match &self.tls {
            None => four_letter::ask(address, "srvr"),
            Some(tls) => self.ask_by_tls(tls),
        };
        let why = match answer {
            Ok(answer) if answer.lines().any(|line| line.starts_with(MODE)) => return Ok(answer),
            Ok(answer) => answer.lines().next().unwrap_or("no answer").to_owned(),
            Err(e) if !four_letter::reached_server(&e) => {
                return Err(format!(
                    "Error contacting service. It is probably not running. ({e})"
                ));
            }
            Err(e) => match four_letter::remedy(&e) {
                Some(remedy) => return Err(format!("Error contacting service: {remedy}.")),
                None => e.to_string(),
            },
        };
        let told = four_letter::diagnose(address, self.tls.is_some());
        let why = told.map_or_else(
            || format!("the server is not serving requests ({why})"),
            str::to_owned,
        );
        Err(format!("Error contacting service: {why}."))
    }

    fn ask_by_tls(&self, tls: &ClientTls) -> io::Result<String> {
        let tcp = four_letter::dial((&self.host, self.port))?;
        let mut stream = tls.blocking(tcp, &self.host)?;
        stream.write_all(b"srvr")?;
        let mut answer = String::new();
        // Some servers close without a TLS close_notify. The response is still complete.
        match stream.take(1 << 20).read_to_string(&mut answer) {
            Err(e) if answer.is_empty() => Err(e),
            _ => Ok(answer),
        }
    }
}

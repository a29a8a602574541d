//! `ferrokeeper status`: queries a server as `zkServer.sh status` does, and prints the same messages, followed by
//! the server's alarms.

use std::io::{self, Write};
use std::path::Path;
use std::sync::Arc;

use admin::four_letter::LONG_NODES;
use base::json::Json;
use clap::Args;
use client::four_letter;
use client::tls::{ClientTls, Properties};

use crate::arguments::Environment;
use crate::error::{Error, FAILED, Result, WRONG};
use crate::output::Output;
use crate::remote;

#[derive(Clone, Debug, PartialEq, Eq, Args)]
pub struct StatusArgs {
    /// host:port, or several separated by commas, or the server's configuration file
    #[arg(default_value = "localhost:2181")]
    server: String,
    /// The same as SERVER
    #[arg(long = "server", value_name = "SERVER", conflicts_with = "server")]
    server_option: Option<String>,
    #[command(flatten)]
    output: Output,
}

/// A server's address and optional TLS settings.
struct Server {
    host: String,
    port: u16,
    tls: Option<Arc<ClientTls>>,
}

pub(super) fn run(arguments: &StatusArgs, environment: &Environment) -> Result<()> {
    let server = arguments.server_option.as_ref();
    let server = server.unwrap_or(&arguments.server);
    let json = arguments.output.is_json();
    let file = Path::new(server);
    let servers = if file.is_file() {
        vec![of_file(file, environment)?]
    } else {
        of_address(server, environment.client)?
    };
    let mut down = Vec::new();
    for server in &servers {
        if let Some(why) = server
            .report(json)
            .map_err(|e| stopped(e.to_string(), FAILED))?
        {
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
const ALARM: &str = "Alarm: ";

/// Parses `Alarm: NAME SEVERITY since TIME: TEXT`.
fn alarm_as_json(line: &str) -> Option<Json> {
    let (head, text) = line.strip_prefix(ALARM)?.split_once(": ")?;
    let (name, rest) = head.split_once(' ')?;
    let (severity, since) = rest.split_once(" since ")?;
    Some(Json::object(vec![
        ("name", name.into()),
        ("severity", severity.into()),
        ("since", since.into()),
        ("text", text.into()),
    ]))
}

fn stopped(text: impl Into<String>, exit_code: u8) -> Error {
    Error::Exit {
        text: text.into(),
        exit_code,
    }
}

/// The servers of a connect string.
fn of_address(server: &str, client: &Properties) -> Result<Vec<Server>> {
    let parsed = remote::connect_string(server)?;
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
fn of_file(file: &Path, environment: &Environment) -> Result<Server> {
    let config = environment.load(file)?;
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
        tls = ClientTls::new(environment.client).map_err(|why| stopped(why, WRONG))?;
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
        let answer = self.ask("srvr");
        // Java logs a warning about a command that it does not know.
        let may_have_alarms = answer.as_ref().is_ok_and(|answer| {
            answer.contains("-ferrokeeper-") || answer.starts_with(four_letter::NOT_SERVING)
        });
        let report = may_have_alarms.then(|| self.ask("alrm").ok());
        let report = report.flatten().unwrap_or_default();
        let alarms = report.lines().filter(|line| line.starts_with(ALARM));
        let answer = match self.if_serving(answer, &report) {
            Ok(answer) => answer,
            Err(why) => {
                let why = alarms.fold(why, |text, alarm| format!("{text}\n{alarm}"));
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
            for alarm in alarms {
                writeln!(out, "{alarm}")?;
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
            (
                "alarms",
                Json::List(alarms.filter_map(alarm_as_json).collect()),
            ),
        ]);
        writeln!(out, "{line}")?;
        Ok(None)
    }

    /// Returns the response to `srvr` if the server is serving, or else a reason to show to the user. `alarms` is the
    /// response to `alrm`.
    fn if_serving(&self, answer: io::Result<String>, alarms: &str) -> Result<String, String> {
        let why = match answer {
            Ok(answer) if answer.lines().any(|line| line.starts_with(MODE)) => return Ok(answer),
            Ok(answer) if answer.starts_with(four_letter::NOT_SERVING) => {
                let why = four_letter::outage(alarms);
                return Err(format!("Error contacting service: {why}."));
            }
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
        let told = four_letter::diagnose((&self.host, self.port), self.tls.is_some());
        let why = told.unwrap_or_else(|| format!("the server is not serving requests ({why})"));
        Err(format!("Error contacting service: {why}."))
    }

    fn ask(&self, word: &str) -> io::Result<String> {
        four_letter::ask_with((&self.host, self.port), self.tls.as_deref(), word)
    }
}

//! `ferrokeeper status`: queries a server as `zkServer.sh status` does, and prints the same
//! messages, followed by the server's alarms.

use std::io::{self, Write};
use std::path::Path;

use admin::report::{LONG_NODES, Report};
use clap::Args;
use client::four_letter;
use client::tls::ClientTls;
use proto::four_letter::Command;
use serde_json::json;

use crate::common::arguments::Environment;
use crate::common::error::{Error, Result, bail};
use crate::common::output::stdout;
use crate::common::remote::{self, Address, Remote, RemoteArgs};

#[derive(Debug, PartialEq, Args)]
pub struct StatusArgs {
    /// Takes the place of --server and its variable
    #[arg(value_name = "SERVER")]
    target: Option<String>,
    #[command(flatten)]
    remote: RemoteArgs,
}

pub(crate) fn run(arguments: &StatusArgs, environment: &Environment) -> Result<()> {
    let target = arguments.target.as_deref();
    let options = &arguments.remote;
    if target.is_some() && options.has_server_option() {
        return Err(Error::wrong("name either SERVER or --server, not both"));
    }

    let remote = open(target.unwrap_or(options.server()), options, environment)?;
    let addresses = remote.addresses();
    let json = options.output.is_json();
    let tls = remote.given_tls;

    let mut down = Vec::new();
    for Address { host, port } in &addresses {
        match show(host, *port, tls.as_deref(), json).map_err(Error::failed)? {
            Some(why) if addresses.len() > 1 => down.push(format!("{host}:{port}: {why}")),
            why => down.extend(why),
        }
    }

    if down.is_empty() {
        return Ok(());
    }
    // Text output has already printed the reasons to stdout, as zkServer.sh does.
    let text = if json { down.join("\n") } else { String::new() };
    Err(Error::failed(text))
}

/// Works out the address and the TLS settings of the server to ask. Opens no session, and so reads
/// no JAAS file: a health check must not fail over that file.
fn open(server: &str, options: &RemoteArgs, environment: &Environment) -> Result<Remote> {
    let tls = || options.tls(environment);
    if !Path::new(server).is_file() {
        return Ok(Remote::of_servers(remote::connect_string(server)?, tls()?));
    }

    let config = environment.load(Path::new(server))?;
    let listeners = config.client_listeners();
    let Some(is_secure) = listeners.first().map(|at| at.is_secure) else {
        bail!("Unable to find either secure or unsecure client port in any configs. Terminating.");
    };

    // Like zkServer.sh, prefer the plain port whatever Java's properties say.
    let has_secure_port = listeners.iter().any(|at| at.is_secure);
    let uses_tls = is_secure || (has_secure_port && options.has_tls_options());
    let tls = if uses_tls { tls()? } else { None };
    Remote::for_status(&config, tls.as_deref())
}

/// Prints the server's status. If the server is not serving, returns the reason and prints no JSON.
fn show(host: &str, port: u16, tls: Option<&ClientTls>, json: bool) -> io::Result<Option<String>> {
    let mut out = stdout();
    let is_secure = tls.is_some();
    if !json {
        writeln!(
            out,
            "Client port found: {port}. Client address: {host}. Client SSL: {is_secure}."
        )?;
    }

    let ask = |command| four_letter::ask((host, port), tls, command);
    let srvr = ask(Command::Srvr);
    let report = srvr.as_deref().ok().and_then(Report::from_srvr);
    let ask_ours = |command| match &report {
        Some(report) if !report.is_java => ask(command).unwrap_or_default(),
        _ => String::new(),
    };

    let full = Report::from_json(&ask_ours(Command::Rprt));
    let alarms = full.unwrap_or_default().process.alarms;
    let alarm_lines = String::from_iter(alarms.iter().map(|alarm| format!("\n{alarm}")));

    let Some(summary) = report.as_ref().and_then(|report| report.summary.as_ref()) else {
        let why = match &report {
            Some(_) => format!(
                "Error contacting service: {}.",
                four_letter::outage(&ask_ours(Command::Alrm))
            ),
            None => explain(srvr, (host, port), is_secure),
        };
        if !json {
            writeln!(out, "{why}{alarm_lines}")?;
        }
        return Ok(Some(why + &alarm_lines));
    };

    let long_nodes = (summary.long_nodes > 0).then(|| summary.long_nodes.to_string());
    if json {
        let line = json!({
            "server": format!("{host}:{port}"),
            "mode": summary.mode_name(),
            "version": summary.version,
            "zxid": summary.zxid.to_string(),
            "connections": summary.connections.to_string(),
            "outstanding": summary.outstanding.to_string(),
            "nodes": summary.nodes.to_string(),
            "long_nodes": long_nodes,
            "alarms": alarms,
        });
        writeln!(out, "{line}")?;
    } else {
        let long_nodes = long_nodes.map_or(String::new(), |count| {
            format!("\n{LONG_NODES}: {count}. The server's log and its dashboard name them.")
        });
        writeln!(
            out,
            "Mode: {}{long_nodes}{alarm_lines}",
            summary.mode_name()
        )?;
    }
    Ok(None)
}

/// Why `srvr` has brought no report.
fn explain(srvr: io::Result<String>, address: (&str, u16), by_tls: bool) -> String {
    let finding = if by_tls && srvr.is_err() {
        "the server may be serving, but cannot be asked over TLS"
    } else {
        "the server is not serving requests"
    };
    let why = match srvr {
        Ok(response) => response.lines().next().unwrap_or("no answer").to_owned(),
        Err(e) if !four_letter::reached_server(&e) => {
            return format!("Error contacting service. It is probably not running. ({e})");
        }
        Err(e) => match four_letter::remedy(&e) {
            Some(remedy) => return format!("Error contacting service: {remedy}."),
            None => e.to_string(),
        },
    };

    let diagnosis = four_letter::diagnose(address, by_tls);
    let why = diagnosis.unwrap_or_else(|| format!("{finding} ({why})"));
    format!("Error contacting service: {why}.")
}

//! Directories, listen addresses and session timeouts.
//!
//! Corresponds to the middle of Java's `QuorumPeerConfig.parseProperties`, and to `setupClientPort`.

use std::net::Ipv4Addr;
use std::path::PathBuf;

use super::{INT, MILLISECONDS, POSITIVE, is_membership, warn_of_relative};
use crate::diagnostics::{ConfigError, Level};
use crate::settings::{Reader, Setting};
use crate::{ListenAddress, ServerLine, values};

pub(super) fn directories(r: &mut Reader<'_>) -> (PathBuf, PathBuf) {
    for key in ["dataDir", "dataLogDir"] {
        if let Some(Setting { value, origin, .. }) = r.setting(key) {
            warn_of_relative(key, value, Some(origin), r.diagnostics);
        }
    }
    let Some(data_dir) = r.nonempty("dataDir") else {
        r.diagnostics.errors.push(ConfigError::general(
            "dataDir is not set: name the directory that keeps this server's data",
        ));
        return Default::default();
    };
    let data_log_dir = r.nonempty("dataLogDir").unwrap_or_else(|| data_dir.clone());
    (data_dir.into(), data_log_dir.into())
}

fn listen_address(port_key: &str, host_key: &str, r: &mut Reader<'_>) -> Option<ListenAddress> {
    let errors_before = r.diagnostics.errors.len();
    let port = r.int(port_key, 0, 0..=65535, "a port number, 0 for none,") as u16;
    let host = r
        .setting(host_key)
        .filter(|setting| !setting.value.is_empty());
    // As in Java, `clientPort=0` means any free port.
    let is_any = port_key == "clientPort" && r.setting(port_key).is_some();
    match (port, host) {
        // The port is invalid, which has already been reported.
        (0, _) if r.diagnostics.errors.len() > errors_before => None,
        (0, Some(host)) if !is_any => {
            let message = format!("{host_key} is set but {port_key} is not set");
            r.diagnostics.error(&host.origin, host_key, message);
            None
        }
        (0, None) if !is_any => None,
        (port, host) => {
            let bare = host.map(|host| host.value.trim_start_matches('[').trim_end_matches(']'));
            Some(ListenAddress::new(bare, port))
        }
    }
}

/// Java resolves host names before comparing addresses. This module cannot resolve, so a name matches any address.
fn agrees(from_file: &ListenAddress, line: &ListenAddress) -> bool {
    let is_name = |address: &ListenAddress| {
        let host = address.host.as_deref();
        host.is_some_and(|host| !host.contains(':') && host.parse::<Ipv4Addr>().is_err())
    };
    from_file.port == line.port
        && (from_file.is_wildcard()
            || from_file.host == line.host
            || is_name(from_file)
            || is_name(line))
}

/// The plaintext and TLS client addresses. Addresses in this server's own line take precedence. `only` is the sole
/// server line, used if the server does not know its id.
pub(super) fn for_clients(
    own: Option<&ServerLine>,
    only: Option<&ServerLine>,
    r: &mut Reader<'_>,
) -> (Option<ListenAddress>, Option<ListenAddress>) {
    // `clientPort=0` means no port up to ZooKeeper 3.8, and any free port since. The older meaning applies wherever
    // another port is configured, or a reconfiguration can add one: a server meant for TLS only must not open a
    // plaintext port.
    let has_other_port = r
        .setting("secureClientPort")
        .is_some_and(|port| values::integer(&port.value) != Some(0))
        || own.is_some()
        || only.is_some_and(ServerLine::has_client_ports);
    let mut read = |key: &str, what: &str, part: fn(&ServerLine) -> Option<&ListenAddress>| {
        let from_file = listen_address(key, &format!("{key}Address"), r)
            .filter(|address| !has_other_port || address.port != 0);
        if let Some((own, line)) = own.and_then(|own| Some((own, part(own)?))) {
            if let (Some(from_file), Some(setting)) = (&from_file, r.settings.get(key))
                && !agrees(from_file, line)
            {
                let message = format!(
                    "{what} for this server (id = {}) in static config file is {from_file} \
                     is different from {what} found in dynamic file: {line}",
                    own.id
                );
                r.diagnostics.error(&setting.origin, key, message);
            }
            return Some(line.clone());
        }
        if from_file.is_some() {
            return from_file;
        }
        // Java would start without listening on any port, because without myid no `server.N` line is known to be this
        // server's.
        let (id, line) = (only?.id, part(only?)?);
        let text = format!("no {key} and no myid; {line} is taken from server.{id}, the only one");
        r.diagnostics.general(Level::Warn, text);
        Some(line.clone())
    };
    let plain = read("clientPort", "client address", |line| line.client.as_ref());
    let secure = read("secureClientPort", "secure client address", |line| {
        line.secure_client.as_ref()
    });
    let failed_port = r.diagnostics.errors.iter().any(|error| {
        error
            .key
            .as_deref()
            .is_some_and(|key| key.starts_with("clientPort") || is_membership(key))
    });
    if plain.is_none() && secure.is_none() && !failed_port {
        let text = "clientPort is not set, and no server line gives a client port: no client can connect. \
                    Set clientPort=2181";
        r.diagnostics.general(Level::Warn, text);
    }
    (plain, secure)
}

pub(super) fn session_times(r: &mut Reader<'_>) -> (u32, u32, u32) {
    let tick_ms = match r.setting("tickTime") {
        Some(setting) if values::integer(&setting.value) == Some(0) => {
            let message =
                "tickTime is not set: 0 is not allowed, expected a number of milliseconds";
            r.diagnostics.error(&setting.origin, "tickTime", message);
            3000
        }
        _ => r.int("tickTime", 3000, POSITIVE, MILLISECONDS),
    };
    let from_ticks = |ticks: i64| (tick_ms * ticks).min(i64::from(i32::MAX));
    let mut bound = |key: &str, ticks| match r.int(key, -1, INT, MILLISECONDS) {
        -1 => from_ticks(ticks),
        ms => ms.max(0),
    };
    let (min, max) = (
        bound("minSessionTimeout", 2),
        bound("maxSessionTimeout", 20),
    );
    if min > max {
        let message = format!(
            "minSessionTimeout must not be larger than maxSessionTimeout ({min} > {max} ms)"
        );
        let blamed = ["minSessionTimeout", "maxSessionTimeout"]
            .into_iter()
            .find_map(|key| Some((key, r.settings.get(key)?)));
        match blamed {
            Some((key, setting)) => r.diagnostics.error(&setting.origin, key, message),
            None => r.diagnostics.errors.push(ConfigError::general(message)),
        }
    }
    (tick_ms as u32, min as u32, max as u32)
}

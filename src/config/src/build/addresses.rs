//! Directories, listen addresses and session timeouts.
//!
//! Corresponds to the middle of Java's `QuorumPeerConfig.parseProperties`, and to
//! `setupClientPort`.

use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::time::Duration;

use base::time::millis;

use crate::membership::is_membership_key;
use crate::settings::{INT, MILLISECONDS, POSITIVE, Reader};
use crate::{Impact, ListenAddress, ServerLine, values};

pub(super) fn directories(r: &mut Reader<'_>) -> (PathBuf, PathBuf) {
    for key in ["dataDir", "dataLogDir"] {
        if let Some(text) = r.text(key).and_then(warning_if_relative) {
            r.warn(key, format!("{key}: {text}"));
        }
    }

    let Some(data_dir) = r.nonempty("dataDir") else {
        let message = "dataDir is not set: name the directory that keeps this server's data";
        r.diagnostics.general_error(message);
        return Default::default();
    };
    let data_log_dir = r.nonempty_or("dataLogDir", &data_dir);
    (data_dir.into(), data_log_dir.into())
}

pub(super) fn warning_if_relative(path: &str) -> Option<String> {
    let is_relative = !path.starts_with(['/', '.']);
    is_relative.then(|| format!("{path} is relative. Prepend ./ to indicate that you're sure!"))
}

fn listen_address(port_key: &str, host_key: &str, r: &mut Reader<'_>) -> Option<ListenAddress> {
    let port = r.int(port_key, 0, 0..=65535, "a port number, 0 for none,") as u16;
    let host = r.text(host_key).filter(|host| !host.is_empty());
    if r.diagnostics.has_error_in(|key| key == port_key) {
        return None;
    }

    // As in Java, `clientPort=0` means any free port.
    let is_set = port != 0 || (port_key == "clientPort" && r.text(port_key).is_some());
    if !is_set && host.is_some() {
        let message = format!("{host_key} is set but {port_key} is not set");
        r.error(host_key, message);
    }

    let bare = host.map(|host| host.trim_start_matches('[').trim_end_matches(']'));
    is_set.then(|| ListenAddress::new(bare, port))
}

/// Whether a client address in zoo.cfg may be the same as the one in the server's line. Java
/// resolves host names before comparing addresses. This module cannot resolve, so a name matches
/// any address.
fn agrees(from_file: &ListenAddress, line: &ListenAddress) -> bool {
    let is_name = |address: &ListenAddress| {
        let host = address.host.as_deref();
        host.is_some_and(|host| !host.contains(':') && host.parse::<Ipv4Addr>().is_err())
    };

    let has_name = is_name(from_file) || is_name(line);
    let may_be_same_host = from_file.is_wildcard() || from_file.host == line.host || has_name;
    from_file.port == line.port && may_be_same_host
}

/// The plaintext and TLS client addresses. Addresses in this server's own line take precedence.
/// `only` is the sole server line, used if the server does not know its id.
pub(super) fn for_clients(
    own: Option<&ServerLine>,
    only: Option<&ServerLine>,
    r: &mut Reader<'_>,
) -> (Option<ListenAddress>, Option<ListenAddress>) {
    // `clientPort=0` means no port up to ZooKeeper 3.8, and any free port since. The older meaning
    // applies wherever another port is configured, or a reconfiguration can add one: a server meant
    // for TLS only must not open a plaintext port.
    let secure_port = r.text("secureClientPort");
    let has_other_port = secure_port.is_some_and(|port| values::integer(port) != Some(0))
        || own.is_some()
        || only.is_some_and(ServerLine::has_client_ports);

    let mut read = |key: &str, what: &str, part: fn(&ServerLine) -> Option<&ListenAddress>| {
        let from_file = listen_address(key, &format!("{key}Address"), r)
            .filter(|address| !has_other_port || address.port != 0);
        if let Some((own, line)) = own.and_then(|own| Some((own, part(own)?))) {
            if let Some(from_file) = from_file.filter(|from_file| !agrees(from_file, line)) {
                let message = format!(
                    "{what} for this server (id = {}) in static config file is {from_file} \
                     is different from {what} found in dynamic file: {line}",
                    own.id
                );
                r.error(key, message);
            }
            return Some(line.clone());
        }

        if from_file.is_some() {
            return from_file;
        }

        // Java would start without listening on any port, because without myid no `server.N` line
        // is known to be this server's.
        let id = only?.id;
        let line = part(only?)?;
        let text = format!("no {key} and no myid; {line} is taken from server.{id}, the only one");
        r.diagnostics.general(Impact::Warning, text);
        Some(line.clone())
    };

    let plain = read("clientPort", "client address", |line| line.client.as_ref());
    let secure = read("secureClientPort", "secure client address", |line| {
        line.secure_client.as_ref()
    });

    let gives_port = |key: &str| key.starts_with("clientPort") || is_membership_key(key);
    let failed_port = r.diagnostics.has_error_in(gives_port);
    let has_port = plain.is_some() || secure.is_some();
    if !has_port && !failed_port {
        let text = "clientPort is not set, and no server line gives a client port: no client can connect. \
                    Set clientPort=2181";
        r.diagnostics.general(Impact::Warning, text);
    }
    (plain, secure)
}

/// Reads the tick, and the minimum and maximum session timeouts, which default to 2 and 20 ticks.
pub(super) fn session_times(r: &mut Reader<'_>) -> (Duration, Duration, Duration) {
    let tick = match r.text("tickTime").and_then(values::integer) {
        Some(0) => {
            let message =
                "tickTime is not set: 0 is not allowed, expected a number of milliseconds";
            r.error("tickTime", message);
            3000
        }
        _ => r.int("tickTime", 3000, POSITIVE, MILLISECONDS),
    };

    let from_ticks = |ticks: i64| (tick * ticks).min(i64::from(i32::MAX));
    let mut bound = |key: &str, ticks| match r.int(key, -1, INT, MILLISECONDS) {
        -1 => from_ticks(ticks),
        ms => ms.max(0),
    };
    let min = bound("minSessionTimeout", 2);
    let max = bound("maxSessionTimeout", 20);

    if min > max {
        let message = format!(
            "minSessionTimeout must not be larger than maxSessionTimeout ({min} > {max} ms)"
        );
        match r.text("minSessionTimeout") {
            Some(_) => r.error("minSessionTimeout", message),
            None => r.error("maxSessionTimeout", message),
        }
    }

    (millis(tick), millis(min), millis(max))
}

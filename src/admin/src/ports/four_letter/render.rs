//! Formats the responses to four-letter commands.

use std::fmt::{self, Display, Write};
use std::sync::atomic::Ordering::Relaxed;

use base::ids::SessionId;
use base::java_text::{Address, Double};
use base::timestamp::JAVA_DATE;
use base::version;
use connection::client::Client;
use proto::four_letter::{Command, NOT_SERVING};
use proto::membership::{self, Membership, PeerAddress};
use serde_json::json;
use telemetry::metrics::Value;
use telemetry::process;

use crate::common::other_members::ReportRelay;
use crate::ports::gauges;
use crate::ports::listings::{self, Buckets};
use crate::report::{LONG_NODES, ReportedRole};
use crate::status::Status;
use crate::status::self_check::PAUSE_FOR_COMMANDS;

/// Executes a whitelisted command.
pub(super) fn reply(
    status: &Status,
    role: Option<ReportedRole>,
    command: Command,
    argument: &[u8],
    out: &mut String,
) -> fmt::Result {
    use Command::*;
    let bytes_max = status.pools.listing_bytes_max();
    let hand_over = |to| {
        if let Some(member) = &status.member {
            member.request_hand_over(to, SessionId::NONE.0);
        }
    };
    let serves = role.is_some() && status.context.serves_clients();

    match command {
        TelnetClose => Ok(()),
        Ruok => out.write_str("imok"),
        Alrm => write_alarms(status, out),
        Rprt => {
            status.refresh_self_check(PAUSE_FOR_COMMANDS);
            writeln!(out, "{}", json!(status.report()))
        }
        Mbrs => {
            let reports = status.report_relay.get().and_then(ReportRelay::reports);
            writeln!(out, "{}", json!(reports))
        }
        Envi => write_environment(out),
        Gtmk => write!(out, "{}", status.trace_mask.load(Relaxed)),
        Stmk => argument.first_chunk().map_or(Ok(()), |mask| {
            let mask = i64::from_be_bytes(*mask);
            status.trace_mask.store(mask, Relaxed);
            write!(out, "{mask}")
        }),
        Isro if !serves => out.write_str("null"),
        Isro if role == Some(ReportedRole::ReadOnly) => out.write_str("ro"),
        Isro => out.write_str("rw"),
        // These also work on a leader that serves no clients. The responses are ClickHouse
        // Keeper's.
        Rqld if matches!(role, Some(ReportedRole::Leader | ReportedRole::Follower)) => {
            hand_over(Some(status.server_id()));
            out.write_str("Sent leadership request to leader.")
        }
        Rqld => out.write_str("Failed to send leadership request to leader."),
        Ydld => {
            if role == Some(ReportedRole::Leader) {
                hand_over(None);
            }
            out.write_str("Sent yield leadership request to leader.")
        }
        // The only "not serving" response without a trailing newline.
        Hash if !serves => out.write_str(NOT_SERVING),
        _ if !serves => writeln!(out, "{NOT_SERVING}"),
        Stat | Srvr => write_server(status, role, command == Stat, out),
        Mntr => write_monitor(status, role, out),
        Cons => write_connections(status, write_session, out),
        Conf => write_config(status, role, out),
        Dirs => {
            let [data, log] = status.directory_sizes();
            writeln!(out, "datadir_size: {data}\nlogdir_size: {log}")
        }
        Dump => dump(status, out),
        Wchs => {
            let watches = listings::watch_summary(&status.connections);
            let connections = watches.num_connections;
            let paths = watches.num_paths;
            writeln!(out, "{connections} connections watching {paths} paths")?;
            writeln!(out, "Total watches:{}", watches.num_total_watches)
        }
        Wchc => {
            let groups = listings::watches_by_session(&status.connections, bytes_max);
            write_watches(groups, bytes_max, out)
        }
        Wchp => {
            let groups = listings::watches_by_path(&status.connections, bytes_max);
            write_watches(groups, bytes_max, out)
        }
        Hash => {
            let mut digests = status.digests().into_iter();
            digests.try_for_each(|(zxid, digest)| writeln!(out, "{zxid:x}: {digest}"))
        }
        Crst => {
            status.reset_connections();
            out.write_str("Connection stats reset.\n")
        }
        Srst => {
            status.reset_server();
            out.write_str("Server stats reset.\n")
        }
    }
}

/// Writes the response to `alrm`. The alarms have a command of their own, because scripts search
/// the response to `srvr` for words that an alarm may contain.
fn write_alarms(status: &Status, out: &mut String) -> fmt::Result {
    if let Some(why) = status.outage() {
        writeln!(out, "Not serving: {why}")?;
    }
    let alarms = status.alarms();
    writeln!(out, "Alarms: {}", alarms.len())?;
    alarms.iter().try_for_each(|alarm| writeln!(out, "{alarm}"))
}

fn write_environment(out: &mut String) -> fmt::Result {
    out.write_str("Environment:\n")?;
    for (key, value) in process::environment() {
        writeln!(out, "{key}={value}")?;
    }
    Ok(())
}

/// Writes the response to `srvr`, or with `has_clients` to `stat`.
fn write_server(
    status: &Status,
    role: Option<ReportedRole>,
    has_clients: bool,
    out: &mut String,
) -> fmt::Result {
    writeln!(out, "Zookeeper version: {}", version::FULL)?;
    if role == Some(ReportedRole::ReadOnly) {
        out.write_str("READ-ONLY mode; serving only read-only clients\n")?;
    }
    if has_clients {
        out.write_str("Clients:\n")?;
        write_connections(status, |_, _| Ok(()), out)?;
    }

    let summary = status.summary(role);
    let stats = &status.context.stats;
    let latency = stats.latency_ms.totals();
    let min = latency.min;
    let avg = Double(latency.average());
    let max = latency.max;

    writeln!(out, "Latency min/avg/max: {min}/{avg}/{max}")?;
    writeln!(out, "Received: {}", summary.received)?;
    writeln!(out, "Sent: {}", stats.sent.get())?;
    writeln!(out, "Connections: {}", summary.connections)?;
    writeln!(out, "Outstanding: {}", summary.outstanding)?;
    writeln!(out, "Zxid: {}", summary.zxid)?;
    writeln!(out, "Mode: {}", summary.mode_name())?;
    writeln!(out, "Node count: {}", summary.nodes)?;

    if let Some([last, min, max]) = status.proposal_sizes() {
        writeln!(out, "Proposal sizes last/min/max: {last}/{min}/{max}")?;
    }
    // Java has no such line.
    match summary.long_nodes {
        0 => Ok(()),
        count => writeln!(out, "{LONG_NODES}: {count}"),
    }
}

fn write_connections(
    status: &Status,
    more_fields: fn(&Client, &mut String) -> fmt::Result,
    out: &mut String,
) -> fmt::Result {
    for client in status.connections.all() {
        let peer = Address(client.remote);
        let ops = listings::interest_ops(&client);
        write!(out, " {peer}[{ops:x}](queued={}", client.queued())?;
        write!(out, ",recved={}", client.stats.received.load(Relaxed))?;
        write!(out, ",sent={}", client.stats.sent.load(Relaxed))?;
        more_fields(&client, out)?;
        out.write_str(")\n")?;
    }
    out.write_char('\n')
}

fn write_session(client: &Client, out: &mut String) -> fmt::Result {
    let Some(stats) = listings::session_stats(client) else {
        return Ok(());
    };

    write!(out, ",sid={}", stats.session_id)?;
    write!(out, ",lop={}", stats.last_operation)?;
    write!(out, ",est={}", stats.established.as_millis())?;
    write!(out, ",to={}", stats.session_timeout)?;
    if stats.last_cxid >= 0 {
        write!(out, ",lcxid=0x{:x}", stats.last_cxid)?;
    }

    write!(out, ",lzxid={}", stats.last_zxid)?;
    write!(out, ",lresp={}", stats.last_response_time)?;
    write!(out, ",llat={}", stats.last_latency)?;
    write!(out, ",minlat={}", stats.min_latency)?;
    write!(out, ",avglat={}", stats.avg_latency)?;
    write!(out, ",maxlat={}", stats.max_latency)
}

fn write_config(status: &Status, role: Option<ReportedRole>, out: &mut String) -> fmt::Result {
    let config = &status.config;
    let [plain_port, secure_port] = status.client_ports();
    let [data_dir, log_dir] = status.directory_names();
    let [data_bytes, log_bytes] = status.directory_sizes();
    let backlog = config.listen_backlog.map_or(-1, i64::from);

    writeln!(out, "clientPort={plain_port}")?;
    writeln!(out, "secureClientPort={secure_port}")?;
    writeln!(out, "dataDir={data_dir}")?;
    writeln!(out, "dataDirSize={data_bytes}")?;
    writeln!(out, "dataLogDir={log_dir}")?;
    writeln!(out, "dataLogSize={log_bytes}")?;
    writeln!(out, "tickTime={}", config.tick.as_millis())?;
    let per_ip_max = status.context.settings.live.get().connections_per_ip_max;
    writeln!(out, "maxClientCnxns={per_ip_max}")?;
    writeln!(
        out,
        "minSessionTimeout={}",
        config.session_timeout_min.as_millis()
    )?;
    writeln!(
        out,
        "maxSessionTimeout={}",
        config.session_timeout_max.as_millis()
    )?;
    writeln!(out, "clientPortListenBacklog={backlog}")?;
    writeln!(out, "serverId={}", status.server_id())?;

    // Until the first reload, the response is exactly Java's.
    if let Some(source) = &*status.reloaded_source.lock() {
        for (key, value) in source.reloadable_settings() {
            if key != "maxClientCnxns" {
                writeln!(out, "{key}={value}")?;
            }
        }
    }

    match &status.member {
        Some(member) => write_ensemble(status, role, &member.position().membership, out),
        None => Ok(()),
    }
}

/// The rest of `conf` on a member.
pub(super) fn write_ensemble(
    status: &Status,
    role: Option<ReportedRole>,
    members: &Membership,
    out: &mut String,
) -> fmt::Result {
    let settings = &status.config.ensemble;
    let own = members.servers.get(&status.server_id());
    let is_observer = own.is_some_and(|own| own.role == membership::Role::Observer);
    let ports = |port: fn(&PeerAddress) -> u16| {
        let addresses = own.iter().flat_map(|own| &own.addresses);
        Vec::from_iter(addresses.map(|at| port(at).to_string())).join("|")
    };

    writeln!(out, "initLimit={}", settings.init_limit_ticks)?;
    writeln!(out, "syncLimit={}", settings.sync_limit_ticks)?;
    writeln!(out, "electionAlg=3")?;
    writeln!(out, "electionPort={}", ports(|at| at.election_port))?;
    writeln!(out, "quorumPort={}", ports(|at| at.quorum_port))?;
    writeln!(out, "peerType={}", u8::from(is_observer))?;

    if role == Some(ReportedRole::ReadOnly) {
        return Ok(());
    }
    // The trailing space is required: an external tool matches on it.
    write!(out, "membership: \n{members}")
}

/// Writes the response to `dump`: the sessions, their ephemerals, and the connections by expiry.
fn dump(status: &Status, out: &mut String) -> fmt::Result {
    out.write_str("SessionTracker dump:\n")?;
    let [global, local] = listings::expiring_sessions(&status.context);
    let mut title = "Session";
    if let Some(local) = local {
        sets("Local Session", local, |id| id, out)?;
        title = "Global Session";
    }
    if let Some(global) = global {
        sets(title, global, |id| id, out)?;
    } else {
        let mut known = Vec::from_iter(status.context.tree.read().sessions());
        known.sort_unstable();
        writeln!(out, "Global Sessions({}):", known.len())?;
        for (session, timeout) in known {
            writeln!(out, "{session}\t{}ms", timeout.as_millis())?;
        }
    }

    out.write_str("ephemeral nodes dump:\n")?;
    let ephemerals = listings::ephemerals(&status.context, status.pools.listing_bytes_max());
    writeln!(out, "Sessions with Ephemerals ({}):", ephemerals.len())?;
    for (session, paths) in ephemerals {
        writeln!(out, "{session}:")?;
        for path in paths {
            writeln!(out, "\t{path}")?;
        }
    }

    out.write_str("Connections dump:\n")?;
    let clients = status.connections.all().into_iter().filter_map(|client| {
        let session = client.session()?;
        Some(((client.remote, session.id), session.expires_at()))
    });
    let buckets = listings::buckets(&status.context, clients);
    let show = |(peer, session)| format!("ip: {} sessionId: {session}", Address(peer));
    sets("Connections", buckets, show, out)
}

/// Writes items under the time at which they expire, in Java's format.
pub(super) fn sets<T, S: Display>(
    title: &str,
    buckets: Buckets<T>,
    show: impl Fn(T) -> S,
    out: &mut String,
) -> fmt::Result {
    let count: usize = buckets.values().map(Vec::len).sum();
    writeln!(out, "{title} Sets ({})/({count}):", buckets.len())?;

    for (time, items) in buckets {
        let date = time.utc(JAVA_DATE);
        writeln!(out, "{} expire at {date}:", items.len())?;
        for item in items {
            writeln!(out, "\t{}", show(item))?;
        }
    }
    Ok(())
}

/// Writes each heading with its items, until the response has `bytes_max`.
pub(super) fn write_watches(
    groups: impl Iterator<Item = (impl Display, impl IntoIterator<Item: Display>)>,
    bytes_max: usize,
    out: &mut String,
) -> fmt::Result {
    for (heading, items) in groups {
        writeln!(out, "{heading}")?;
        for item in items {
            writeln!(out, "\t{item}")?;
            if out.len() >= bytes_max {
                return out.write_char('\n');
            }
        }
    }
    out.write_char('\n')
}

fn write_monitor(status: &Status, role: Option<ReportedRole>, out: &mut String) -> fmt::Result {
    let summary = status.summary(role);
    writeln!(out, "zk_version\t{}", version::FULL)?;
    writeln!(out, "zk_server_state\t{}", summary.mode_name())?;
    if let Some(peer) = status.peer() {
        writeln!(out, "zk_peer_state\t{}", peer.peer_state())?;
    }

    gauges::monitor(status, &summary, &mut |name, value| match value {
        Value::Int(value) => *out += &format!("zk_{name}\t{value}\n"),
        Value::Float(value) => *out += &format!("zk_{name}\t{}\n", Double(value)),
    });
    Ok(())
}

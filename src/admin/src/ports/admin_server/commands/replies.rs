//! Builds each command's response, with the fields in Java's order. `json!` copies its values, so
//! long lists are moved into their objects instead.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::atomic::Ordering::Relaxed;

use base::ids::{SessionId, Zxid};
use base::java_text::Address;
use base::time::AsMillis;
use base::version;
use connection::client::Client;
use proto::membership::{HostText, PeerAddress};
use serde::Serialize;
use serde_json::{Value, json};
use telemetry::process;

use crate::ports::gauges;
use crate::ports::json::merged;
use crate::ports::listings::{self, Buckets, SessionStats};
use crate::report::ReportedRole;
use crate::status::Status;

/// Arguments by name. If a name is repeated, the first value wins.
pub(crate) type Arguments = HashMap<String, String>;

/// Caps watch listings: a server may have millions of watches, and anyone may request the list.
const WATCHES_MAX: usize = 500_000;
/// Java's digest version.
const DIGEST_VERSION: i64 = 2;
/// Java's name for the state of a member without a leader.
const LOOKING: &str = "leaderelection";

pub(super) fn configuration(status: &Status) -> Value {
    let config = &status.config;
    let [data_dir, log_dir] = status.directory_names();
    json!({
        "client_port": status.client_ports()[0],
        "data_dir": data_dir,
        "data_log_dir": log_dir,
        "tick_time": config.tick.millis_i64(),
        "max_client_cnxns": status.context.settings.live.get().connections_per_ip_max,
        "min_session_timeout": config.session_timeout_min.millis_i64(),
        "max_session_timeout": config.session_timeout_max.millis_i64(),
        "server_id": status.server_id(),
        "client_port_listen_backlog": config.listen_backlog.map_or(-1, i64::from),
    })
}

pub(super) fn reset_connections(status: &Status) -> Value {
    status.reset_connections();
    json!({})
}

pub(super) fn connections(status: &Status) -> Value {
    list_connections(status, |client| {
        // For a connection without a session, Java shows the initial field values.
        let session = listings::session_stats(client).unwrap_or(SessionStats {
            last_operation: "NA",
            established: client.since,
            last_cxid: -1,
            last_zxid: Zxid::NONE,
            ..SessionStats::default()
        });
        merged(brief(client), json!(session))
    })
}

fn list_connections(status: &Status, describe: fn(&Client) -> Value) -> Value {
    let clients = status.connections.all();
    let list = |is_secure| {
        let clients = clients.iter().filter(|c| c.is_secure() == is_secure);
        Value::from_iter(clients.map(|client| describe(client)))
    };
    Value::from_iter([
        ("connections", list(false)),
        ("secure_connections", list(true)),
    ])
}

fn brief(client: &Client) -> Value {
    json!({
        // Java's address format, minus the leading slash of an address without a host name.
        "remote_socket_address": Address(client.remote).to_string().trim_start_matches('/'),
        "interest_ops": listings::interest_ops(client),
        "outstanding_requests": client.queued(),
        "packets_received": client.stats.received.load(Relaxed),
        "packets_sent": client.stats.sent.load(Relaxed),
    })
}

pub(super) fn dirs(status: &Status) -> Value {
    let [data, log] = status.directory_sizes();
    json!({ "datadir_size": data, "logdir_size": log })
}

pub(super) fn dump(status: &Status) -> Value {
    let mut by_time = Buckets::<SessionId>::new();
    let sessions = listings::expiring_sessions(&status.context);
    for (time, sessions) in sessions.into_iter().flatten().flatten() {
        by_time.entry(time).or_default().extend(sessions);
    }

    let ephemerals = listings::ephemerals(&status.context, status.pools.listing_bytes_max());
    let mut out = json!({ "expiry_time_to_session_ids": by_time });
    out["session_id_to_ephemeral_paths"] =
        grouped(ephemerals.into_iter().map(in_decimal), usize::MAX);
    out
}

pub(super) fn environment(_: &Status) -> Value {
    Value::from_iter(process::environment())
}

pub(super) fn get_trace_mask(status: &Status) -> Value {
    json!({ "tracemask": status.trace_mask.load(Relaxed) })
}

pub(crate) fn set_trace_mask(status: &Status, arguments: &Arguments) -> Value {
    const REQUIRED: &str = "setTraceMask requires long traceMask argument";
    let Some(given) = arguments.get("traceMask") else {
        return json!({ "error": REQUIRED });
    };
    let Ok(mask) = given.parse() else {
        return json!({ "error": format!("{REQUIRED}, got {given}") });
    };
    status.trace_mask.store(mask, Relaxed);
    json!({ "tracemask": mask })
}

pub(super) fn hash(status: &Status) -> Value {
    let digests = status.digests().into_iter().map(|(zxid, digest)| {
        // Java prints a signed long.
        json!({ "zxid": zxid, "digest_version": DIGEST_VERSION, "digest": digest.cast_signed() })
    });
    json!({ "digests": Value::from_iter(digests) })
}

pub(super) fn config_file(status: &Status) -> Value {
    json!({ "initial_configuration": status.config.source.redacted_text() })
}

pub(super) fn is_read_only(status: &Status) -> Value {
    json!({ "read_only": status.role() == Some(ReportedRole::ReadOnly) })
}

pub(super) fn last_snapshot(status: &Status) -> Value {
    let last = status.backup.checkpoints.last();
    let (zxid, unix_s) = last.map_or((-1, -1), |last| (last.zxid.0, last.time.as_secs()));
    json!({ "zxid": format!("{zxid:x}"), "timestamp": unix_s })
}

pub(super) fn leader(status: &Status) -> Value {
    let Some(peer) = status.peer() else {
        return json!({ "error": "server is not initialized" });
    };
    let line = peer.leader.and_then(|id| peer.membership.servers.get(&id));
    json!({
        "is_leader": peer.leader == Some(status.server_id()),
        "leader_id": peer.leader.map_or(-1, |id| id.0),
        "leader_ip": line.and_then(|line| line.addresses.first()).map_or("", |at| &at.host),
    })
}

pub(super) fn monitor(status: &Status) -> Value {
    let role = status.role();
    let mut out = json!({
        "version": version::FULL,
        "server_state": role.map_or(LOOKING, ReportedRole::name),
    });
    if let Some(peer) = status.peer() {
        out["peer_state"] = peer.peer_state().into();
    }

    let mut sink = |name: &str, value| out[name] = json!(value);
    gauges::monitor(status, &status.summary(role), &mut sink);
    out
}

pub(super) fn observers(status: &Status) -> Value {
    let observers = status.peer().map_or(Vec::new(), |peer| peer.observers);
    let shown = observers.iter().map(|(id, address)| {
        let address = address.map_or(String::new(), |at| Address(at).to_string());
        json!({ "remote_socket_address": address, "sid": id.map_or(-1, |id| id.0) })
    });
    json!({ "synced_observers": observers.len(), "observers": Value::from_iter(shown) })
}

fn sizes([last, min, max]: [i64; 3]) -> Value {
    json!({ "last_buffer_size": last, "min_buffer_size": min, "max_buffer_size": max })
}

pub(super) fn server_stats(status: &Status) -> Value {
    let role = status.role();
    let stats = &status.context.stats;
    let summary = status.summary(role);
    let latency_ms = stats.latency_ms.totals();
    let [data, log] = status.directory_sizes();
    let response_sizes = sizes(stats.response_sizes.last_min_max());

    let mut out = json!({
        "version": summary.version,
        "read_only": role == Some(ReportedRole::ReadOnly),
        "server_stats": {
            "packets_sent": stats.sent.get(),
            "packets_received": summary.received,
            "fsync_threshold_exceed_count": status.log.slow_syncs(),
            "client_response_stats": response_sizes,
            "data_dir_size": data,
            "log_dir_size": log,
            "last_processed_zxid": summary.zxid,
            "outstanding_requests": summary.outstanding,
            "num_alive_client_connections": summary.connections,
            "auth_failed_count": stats.auth_failed.load(Relaxed),
            "non_mtlsremote_conn_count": stats.non_mtls_remote.load(Relaxed),
            "non_mtlslocal_conn_count": stats.non_mtls_local.load(Relaxed),
            "avg_latency": latency_ms.average(),
            "server_state": role.map_or("", ReportedRole::name),
            "max_latency": latency_ms.max,
            "min_latency": latency_ms.min,
            "provider_null": false,
            "uptime": status.context.now().as_millis(),
        },
        "client_response": response_sizes,
    });

    if let Some(proposals) = status.proposal_sizes() {
        out["proposal_stats"] = sizes(proposals);
    }
    out["node_count"] = summary.nodes.into();
    out
}

pub(super) fn stats(status: &Status) -> Value {
    let server = server_stats(status);
    merged(server, list_connections(status, brief))
}

pub(super) fn stat_reset(status: &Status) -> Value {
    status.reset_server();
    json!({})
}

/// The settings that would be Java system properties, by name. Passwords are hidden.
pub(super) fn system_properties(status: &Status) -> Value {
    let source = status.source_in_force();
    let mut all = BTreeMap::from_iter(process::environment());
    all.retain(|name, _| !matches!(*name, "zookeeper.version" | "host.name"));
    for (name, value) in &source.properties {
        all.insert(name, value.clone());
    }
    json!(all)
}

pub(super) fn voting_view(status: &Status) -> Value {
    let members = status.peer().map(|peer| peer.membership);
    let voters = members.iter().flat_map(|all| all.voters()).map(|voter| {
        let each = |port: fn(&PeerAddress) -> u16| {
            let addresses = voter.addresses.iter();
            Vec::from_iter(addresses.map(|at| format!("{}:{}", HostText(&at.host), port(at))))
        };
        let view = json!({
            "server_addresses": each(|at| at.quorum_port),
            "election_addresses": each(|at| at.election_port),
            "client_address": voter.client.as_ref().map_or(String::new(), ToString::to_string),
            "learner_type": "participant",
        });
        (voter.id.to_string(), view)
    });
    json!({ "current_config": Value::from_iter(voters) })
}

pub(super) fn watch_summary(status: &Status) -> Value {
    json!(listings::watch_summary(&status.connections))
}

pub(super) fn watches(status: &Status) -> Value {
    let groups =
        listings::watches_by_session(&status.connections, status.pools.listing_bytes_max());
    Value::from_iter([(
        "session_id_to_watched_paths",
        grouped(groups.map(in_decimal), WATCHES_MAX),
    )])
}

pub(super) fn watches_by_path(status: &Status) -> Value {
    let groups = listings::watches_by_path(&status.connections, status.pools.listing_bytes_max());
    Value::from_iter([("path_to_session_ids", grouped(groups, WATCHES_MAX))])
}

/// Converts the heading of a group to a plain number. Java's AdminServer shows session ids in
/// decimal, also as keys.
fn in_decimal<T>((session, items): (SessionId, T)) -> (i64, T) {
    (session.0, items)
}

/// An object that maps each heading to its items, with at most `left` items in all.
fn grouped(
    groups: impl IntoIterator<Item = (impl ToString, Vec<impl Serialize>)>,
    mut left: usize,
) -> Value {
    Value::from_iter(groups.into_iter().map_while(|(heading, mut items)| {
        items.truncate(left);
        left -= items.len();
        (!items.is_empty()).then(|| (heading.to_string(), json!(items)))
    }))
}

/// The fields of Java's `MultipleAddresses` for one port of this server. Its own addresses all
/// count as reachable.
fn multiple_addresses(addresses: &[PeerAddress], port: fn(&PeerAddress) -> u16) -> Value {
    let hosts: Vec<_> = addresses.iter().map(|at| &at.host).collect();
    let ports: BTreeSet<_> = addresses.iter().map(port).collect();
    let wildcards: Vec<_> = ports.iter().map(|port| format!("0.0.0.0:{port}")).collect();
    let all: Vec<_> = (addresses.iter())
        .map(|at| format!("{}:{}", at.host, port(at)))
        .collect();

    json!({
        "empty": all.is_empty(),
        "one": all.first(),
        "all_addresses": all,
        "all_host_strings": hosts,
        "all_ports": ports,
        "wildcard_addresses": wildcards,
        "reachable_address": all.first(),
        "reachable_or_one": all.first(),
        "all_reachable_addresses": all,
        "all_reachable_addresses_or_all": all,
    })
}

pub(super) fn zab_state(status: &Status) -> Value {
    let Some(peer) = status.peer() else {
        return json!({ "voting": false, "zabstate": "" });
    };

    let id = status.server_id();
    let own = peer.membership.servers.get(&id);
    let addresses = own.map_or(&[][..], |own| &own.addresses);
    let client = own.and_then(|own| own.client.as_ref());
    let client =
        client.map(|at| format!("{}:{}", at.host.as_deref().unwrap_or("0.0.0.0"), at.port));
    let zxid = status.context.tree.read().last_zxid();

    json!({
        "myid": id,
        "is_leader": peer.leader == Some(id) && peer.epoch.is_some(),
        "quorum_address": multiple_addresses(addresses, |at| at.quorum_port),
        "election_address": multiple_addresses(addresses, |at| at.election_port),
        "client_address": client,
        "voting": peer.membership.is_voter(id),
        "last_zxid": zxid.to_string(),
        "zab_epoch": zxid.epoch(),
        "zab_counter": zxid.counter(),
        "zabstate": match (peer.leader, peer.epoch) {
            (None, _) => "election",
            (_, None) => "synchronization",
            _ => "broadcast",
        },
    })
}

//! The response to the four-letter command `rprt`: one line of JSON, from which `ferrokeeper ensemble` makes a row.
//!
//! A member that is looking or synchronising grants no session, so the report needs none. Anybody may therefore read
//! the report, which must contain no znode path, no address of a client and no file name.

use std::sync::atomic::Ordering;
use std::time::Duration;

use base::json::{Json, Object};
use base::timestamp;
use proto::membership::ListenAddress;
use quorum::health::Position;
use quorum::view::ServerState;

use crate::four_letter::StatusSource;
use crate::status::Status;

/// Contact with a quorum is renewed several times a second. After this long, the role is only a memory.
const CONTACT_AGE_MAX: Duration = Duration::from_secs(2);

pub(crate) fn report(status: &Status) -> String {
    let pipeline = &status.pipeline;
    let position = status.member().map(|member| member.position());
    let (zxid, nodes) = {
        let tree = pipeline.tree();
        (tree.last_zxid(), tree.node_count())
    };
    let connections = pipeline.connections.all();
    let clients = connections
        .iter()
        .filter(|client| client.session().is_some());
    let memory = &pipeline.sample_memory().tree;
    let (disk_free, disk_total) = status.disk_space().unzip();
    let alarms = status.alarms().into_iter().map(|(alarm, text)| {
        Object::default()
            .with("name", alarm.kind.name())
            .with("severity", alarm.kind.severity().name())
            .with("since", timestamp::iso_date(alarm.since_unix_ms))
            .with("text", text)
    });
    let mut report = Object::default()
        .with("version", env!("CARGO_PKG_VERSION"))
        .with("instance", u64::from(status.instance))
        .with("state", state(status, position.as_ref()))
        .with("outage", status.outage())
        .with("zxid", zxid.to_string())
        .with("nodes", nodes)
        .with("clients", clients.count())
        .with("requests", pipeline.stats.received.get())
        .with("memory_used_bytes", memory.used())
        .with("memory_limit_bytes", memory.limit())
        .with("disk_free_bytes", disk_free)
        .with("disk_total_bytes", disk_total)
        .with(
            "log_wait_ms",
            pipeline.sync.is_busy_for().as_millis() as u64,
        )
        .with("alarms", Vec::from_iter(alarms));
    let Some((member, position)) = status.member().zip(position) else {
        return Json::from(report.with("role", "standalone")).to_string();
    };
    let text = |address: Option<ListenAddress>| address.map(|address| address.to_string());
    let addresses = member
        .client_addresses()
        .into_iter()
        .map(|(id, addresses)| {
            Object::default()
                .with("id", id.0)
                .with("plain", text(addresses.plain))
                .with("secure", text(addresses.secure))
        });
    report.put("id", status.config.server_id);
    report.put("role", position.role.map(ServerState::name));
    report.put("leader", position.leader.map(|id| id.0));
    report.put("epoch", position.epoch.map(|epoch| epoch.0));
    report.put("ensemble", position.ensemble.map(|id| id.to_string()));
    report.put("snapshot_nodes", position.snapshot_nodes);
    report.put("reconfig_enabled", position.is_reconfig_enabled);
    report.put("membership", position.membership.to_string());
    report.put("client_addresses", Vec::from_iter(addresses));
    Json::from(report).to_string()
}

fn state(status: &Status, position: Option<&Position>) -> &'static str {
    let contact_age = position.and_then(|position| position.contact_age);
    match status.state() {
        _ if status.is_stopping.load(Ordering::Relaxed) => "stopping",
        Some(ServerState::ReadOnly) => "read-only",
        None if position.is_some_and(|position| position.role.is_none()) => "looking",
        None => "syncing",
        // The pipeline takes up a role a moment after the state machine.
        Some(ServerState::Follower | ServerState::Observer) if !status.serves_clients() => {
            "syncing"
        }
        Some(_) if contact_age.is_some_and(|age| age > CONTACT_AGE_MAX) => "no contact",
        Some(_) if status.pipeline.drain.is_on() => "drained",
        Some(_) => "serving",
    }
}

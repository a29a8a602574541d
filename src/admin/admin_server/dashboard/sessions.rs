//! Lists the connected clients, busiest first, and explains why sessions ended.

use std::cmp::Reverse;
use std::sync::atomic::Ordering;

use serde_json::{Value, json};

use super::recent_requests::RecentRequests;
use super::view_request::ViewRequest;
use crate::access::users;
use crate::admin_server::response::hex;
use crate::sessions::explain_locally;

const SESSIONS_MAX: usize = 100;

pub(super) fn explain(asked: &ViewRequest) -> Value {
    let reports = || explain_locally(&asked.status, asked.argument("who"), &asked.ids);
    json!({ "sessions": asked.may_operate().then(reports) })
}

/// One page of clients, sorted by `order` and starting at `offset`.
pub(super) fn sessions(asked: &ViewRequest, recent: &RecentRequests) -> Value {
    let pipeline = &asked.status.pipeline;
    let shows_users = asked.may_operate();
    let offset: usize = asked.argument("offset").parse().unwrap_or(0);
    let lately = recent.0.lock();
    let (since, before) = &lately[0];
    let lately_s = since.elapsed().as_secs().max(1);
    let clients = pipeline.connections.all().into_iter();
    let mut clients: Vec<_> = clients
        .filter_map(|client| {
            let session = client.session()?;
            let received = client.stats.received.load(Ordering::Relaxed);
            let lately = received.saturating_sub(before.get(&client.id).copied().unwrap_or(0));
            let watches = pipeline.connections.watch_count_of(client.id);
            let (ephemerals, _) = pipeline.tree().ephemerals_size(session.id);
            Some((lately, watches, ephemerals, session, client))
        })
        .collect();
    clients.sort_by_key(|(lately, watches, ephemerals, _, client)| {
        let first = match asked.argument("order") {
            "watches" => *watches as u64,
            "ephemerals" => *ephemerals as u64,
            // The oldest first.
            "age" => u64::MAX - client.since_ms as u64,
            _ => *lately,
        };
        (Reverse(first), client.id)
    });
    let page = clients.iter().skip(offset).take(SESSIONS_MAX);
    let page = page.map(|(lately, watches, ephemerals, session, client)| {
        let mut one = json!({
            "id": hex(session.id.0),
            "address": client.remote.to_string(),
            "secure": client.is_secure(),
            "since_unix_ms": client.since_ms,
            "timeout_ms": session.timeout_ms(),
            "requests_lately": *lately,
            "queued": client.queued(),
            "latency_max_ms": client.stats.max_latency_ms.load(Ordering::Relaxed),
            "watches": *watches,
            "ephemerals": *ephemerals,
        });
        if shows_users {
            one["users"] = json!(users(&client.ids()));
        }
        one
    });
    json!({
        "connected": clients.len(),
        "known": pipeline.tree().session_count(),
        "lately_s": lately_s,
        "sessions": page.collect::<Vec<_>>(),
    })
}

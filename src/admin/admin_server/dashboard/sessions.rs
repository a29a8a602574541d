//! Lists the connected clients, busiest first.

use std::cmp::Reverse;
use std::sync::atomic::Ordering;

use base::json::Object;
use datatree::auth::{Id, scheme};

use super::view_request::ViewRequest;
use crate::admin_server::response::hex;

const SESSIONS_MAX: usize = 100;
/// Limit on the total size of one client's user names.
const USERS_BYTES_MAX: usize = 1 << 10;

/// One page of clients, sorted by `order` and starting at `offset`.
pub(super) fn sessions(asked: &ViewRequest) -> Object {
    let pipeline = &asked.status.pipeline;
    let shows_users = asked.may_operate();
    let offset: usize = asked.argument("offset").parse().unwrap_or(0);
    let lately = asked.lately.0.lock();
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
        let one = Object::default()
            .with("id", hex(session.id.0))
            .with("address", client.remote.to_string())
            .with("secure", client.is_secure())
            .with("since_unix_ms", client.since_ms)
            .with("timeout_ms", session.timeout_ms())
            .with("requests_lately", *lately)
            .with("queued", client.queued())
            .with(
                "latency_max_ms",
                client.stats.max_latency_ms.load(Ordering::Relaxed),
            )
            .with("watches", *watches)
            .with("ephemerals", *ephemerals);
        if shows_users {
            one.with("users", users(&client.ids()))
        } else {
            one
        }
    });
    Object::default()
        .with("connected", clients.len())
        .with("known", pipeline.tree().session_count())
        .with("lately_s", lately_s)
        .with("sessions", page.collect::<Vec<_>>())
}

/// A client's user names, without password digests. IP identities are skipped, because the address is shown elsewhere.
pub(crate) fn users(ids: &[Id]) -> Vec<String> {
    let users = ids.iter().filter(|id| &*id.scheme != scheme::IP);
    let name = |id: &Id| match (&*id.scheme, id.id.split_once(':')) {
        ("digest", Some((user, _))) => user.to_owned(),
        (scheme::SUPER, _) => "super".to_owned(),
        _ => id.id.to_string(),
    };
    let (mut shown, mut left) = (Vec::new(), USERS_BYTES_MAX);
    for mut name in users.map(name) {
        // Each name costs one extra byte, so that the number of empty names is bounded too.
        if name.len() >= left {
            name.truncate(name.floor_char_boundary(left));
            shown.push(name + "…");
            break;
        }
        left -= name.len() + 1;
        shown.push(name);
    }
    shown
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn users_are_shown_without_password_digests() {
        let ids = [
            Id::new(scheme::IP, "10.0.0.1"),
            Id::new("digest", "bob:hash"),
            Id::new("sasl", "kafka@REALM"),
        ];
        assert_eq!(users(&ids), ["bob", "kafka@REALM"]);
    }

    #[test]
    fn long_user_names_are_truncated() {
        let name = "é".repeat(300);
        let ids = vec![Id::new("sasl", name.as_str()); 20];
        assert_eq!(users(&ids), [name, "é".repeat(211) + "…"]);
    }
}

//! Lists the connections with their counters, and the busiest paths. The tool derives the
//! connections' rates from two listings, so the server keeps no state for the tool.

use std::time::Duration;

use connection::Connections;
use context::Context;
use datatree::auth::Id;
use serde::{Deserialize, Serialize};
use telemetry::hot_paths::HotPath;

use super::ClientRow;
use crate::common::access::may_find;

const PAGE_BYTES: usize = 512 << 10;
/// The approximate size of a connection in JSON. The names of its users add up to a few kilobytes.
const CONNECTION_BYTES: usize = 280;
const PATHS_MAX: usize = 100;

#[derive(Default, Serialize, Deserialize)]
pub struct TopPage {
    pub connections: Vec<ClientRow>,
    /// Where the next page begins. Zero on the last page.
    pub next: i64,
    pub paths: Vec<HotPath>,
}

/// Returns one page of this member's connections, beginning at the connection id `from`. The first
/// page also has the busiest paths of the last `window`.
pub(crate) fn list(
    context: &Context,
    connections: &Connections,
    from: i64,
    window: Duration,
    ids: &[Id],
) -> TopPage {
    let mut response = page(context, connections, from, PAGE_BYTES);
    if from == 0 {
        // So the paths cover the time between two listings, like the rates of the connections.
        context.hot_paths.end_interval(&context.stats.received);
        response.paths = paths(context, window, ids);
    }
    response
}

/// The connections whose ids are at least `from`, until the page has `bytes_max`.
fn page(context: &Context, connections: &Connections, from: i64, bytes_max: usize) -> TopPage {
    let mut clients = connections.all();
    clients.retain(|client| i64::from(client.id.0) >= from);
    clients.sort_unstable_by_key(|client| client.id);

    let mut response = TopPage::default();
    let mut bytes = 0;
    for client in clients {
        if bytes >= bytes_max {
            response.next = client.id.0.into();
            break;
        }
        if let Some(connection) = ClientRow::of(context, connections, &client) {
            let names = connection.users.iter().flatten();
            bytes += CONNECTION_BYTES + names.map(|name| 4 + name.len()).sum::<usize>();
            response.connections.push(connection);
        }
    }
    response
}

/// The busiest of the paths that these identities could discover by listing children.
fn paths(context: &Context, window: Duration, ids: &[Id]) -> Vec<HotPath> {
    let providers = &context.rules.providers;
    let is_visible = |hot: &HotPath| may_find(&context.tree.read(), providers, &hot.path, ids);
    let busiest = context.hot_paths.top(window).into_iter().take(PATHS_MAX);
    busiest.filter(is_visible).collect()
}

#[cfg(test)]
mod tests {
    use pipeline::testing::Rig;

    use super::*;

    #[test]
    fn pages_list_each_session_once() {
        let rig = Rig::new();
        let _without_session = rig.peer();
        let peers = [(); 5].map(|()| rig.connected());
        let mut from = 0;
        let mut pages = Vec::new();
        loop {
            let page = page(
                rig.pipeline.context(),
                rig.pipeline.connections(),
                from,
                2 * CONNECTION_BYTES,
            );
            pages.push(Vec::from_iter(
                page.connections.iter().map(|c| c.id.clone()),
            ));
            from = page.next;
            if from == 0 {
                break;
            }
        }
        let sessions = peers.iter().filter_map(|peer| peer.client.session());
        let sessions = Vec::from_iter(sessions.map(|session| session.id.to_string()));
        assert_eq!(pages, Vec::from_iter(sessions.chunks(2)));
    }
}

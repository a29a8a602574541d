//! Lists the connections with their counters, and the busiest paths. The tool derives the connections' rates from two
//! listings, so the server keeps no state for the tool.

use std::sync::atomic::Ordering;
use std::time::Duration;

use base::time::millis;
use datatree::auth::Id;
use pipeline::Pipeline;
use pipeline::admin::AdminRequest;
use pipeline::connection::client::Client;
use pipeline::hot_paths::HotPath;
use proto::additions::admin::{AdminError, TopConnection, TopPath, TopRequest, TopResponse};

use crate::access::{may_find, users};

/// A connection takes about 70 bytes, and the names of its users up to a few kilobytes.
const PAGE_BYTES: usize = 256 << 10;
const CONNECTION_BYTES: usize = 70;
const PATHS_MAX: usize = 100;

pub(super) fn execute(pipeline: &Pipeline, request: &AdminRequest) -> Result<Vec<u8>, AdminError> {
    let TopRequest { from, window_ms } = jute::from_slice(&request.body)?;
    let mut response = page(pipeline, from, PAGE_BYTES);
    if from == 0 {
        response.paths = paths(pipeline, millis(window_ms), &request.ids);
    }
    Ok(jute::to_vec(&response)?)
}

/// The connections whose ids are at least `from`, until the page has `bytes_max`.
fn page(pipeline: &Pipeline, from: i64, bytes_max: usize) -> TopResponse {
    let mut clients = pipeline.connections.all();
    clients.retain(|client| i64::from(client.id.0) >= from);
    clients.sort_unstable_by_key(|client| client.id);
    let mut response = TopResponse::default();
    let mut bytes = 0;
    for client in clients {
        if bytes >= bytes_max {
            response.next = client.id.0.into();
            break;
        }
        if let Some(connection) = describe(pipeline, &client) {
            let names = connection.users.iter();
            bytes += CONNECTION_BYTES + names.map(|name| 4 + name.len()).sum::<usize>();
            response.connections.push(connection);
        }
    }
    response
}

fn describe(pipeline: &Pipeline, client: &Client) -> Option<TopConnection> {
    let session = client.open_session()?.id;
    let (ephemerals, _) = pipeline.tree().ephemerals_size(session);
    Some(TopConnection {
        address: client.remote.to_string(),
        session,
        users: users(&client.ids()),
        received: client.stats.received.load(Ordering::Relaxed) as i64,
        queued: client.queued() as i64,
        watches: pipeline.connections.watch_count_of(client.id) as i64,
        ephemerals: ephemerals as i64,
    })
}

/// The busiest of the paths that these identities could discover by listing children.
fn paths(pipeline: &Pipeline, window: Duration, ids: &[Id]) -> Vec<TopPath> {
    // So the paths cover the time between two listings, like the rates of the connections.
    pipeline.hot_paths.end_interval(&pipeline.stats.received);
    let providers = &pipeline.rules().providers;
    let is_visible = |hot: &HotPath| may_find(&pipeline.tree(), providers, &hot.path, ids);
    let busiest = pipeline.hot_paths.top(window).into_iter().take(PATHS_MAX);
    let shown = busiest.filter(is_visible).map(|hot| TopPath {
        path: hot.path.into(),
        reads_per_minute: (hot.reads_per_s * 60.0).round() as i64,
        writes_per_minute: (hot.writes_per_s * 60.0).round() as i64,
    });
    shown.collect()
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
            let page = page(&rig.pipeline, from, 2 * CONNECTION_BYTES);
            pages.push(Vec::from_iter(page.connections.iter().map(|c| c.session)));
            from = page.next;
            if from == 0 {
                break;
            }
        }
        let sessions = peers.iter().filter_map(|peer| peer.client.session());
        let sessions = Vec::from_iter(sessions.map(|session| session.id));
        assert_eq!(pages, Vec::from_iter(sessions.chunks(2)));
    }
}

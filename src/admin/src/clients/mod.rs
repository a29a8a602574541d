//! Ranks the connected clients of all members, for the dashboard.

mod recent_requests;

use std::cmp::Reverse;
use std::net::SocketAddr;
use std::sync::atomic::Ordering;

use base::time::{AsMillis, WallTime};
use pipeline::connection::client::Client;
use proto::additions::admin::{AdminCommand, AdminError};
pub(crate) use recent_requests::RecentRequests;
use serde::{Deserialize, Serialize};

use crate::access::users;
use crate::ensemble::responses::{Members, NoResponse, Responses, Sourced};
use crate::status::Status;

const PAGE_ROWS: usize = 100;
/// Each member sends its rows up to the end of the page, so the ranking ends somewhere.
const ROWS_MAX: usize = 5000;

#[derive(Serialize)]
pub(crate) struct Page {
    sessions: Vec<Sourced<Row>>,
    connected: usize,
    has_more: bool,
    warnings: Vec<String>,
}

#[derive(Serialize, Deserialize)]
struct Row {
    id: String,
    address: SocketAddr,
    #[serde(skip_serializing_if = "Option::is_none")]
    users: Option<Vec<String>>,
    secure: bool,
    #[serde(rename = "since_unix_ms")]
    since: WallTime,
    timeout_ms: i32,
    requests_per_hour: i64,
    queued: usize,
    latency_max_ms: i64,
    watches: usize,
    ephemerals: usize,
}

/// One member's first rows.
#[derive(Serialize, Deserialize)]
struct Ranking {
    rows: Vec<Row>,
    connected: usize,
}

impl Row {
    /// `order` names a column of the page.
    fn rank(&self, order: &str) -> (Reverse<i64>, WallTime) {
        let value = match order {
            "watches" => self.watches as i64,
            "ephemerals" => self.ephemerals as i64,
            "age" => 0,
            _ => self.requests_per_hour,
        };
        (Reverse(value), self.since)
    }
}

pub(crate) fn gather(members: &dyn Members, order: &str, offset: u16) -> Result<Page, NoResponse> {
    let request = (order, i32::from(offset));
    let responses = Responses::collect(members, AdminCommand::CLIENTS, &request)?;
    Ok(page(responses, order, offset.into()))
}

/// What anybody may see: this member's clients without their users, as in the AdminServer's `connections`.
pub(crate) fn public_page(status: &Status, order: &str, offset: u16) -> Page {
    let mut own = ranking(status, order, offset.into());
    own.rows.iter_mut().for_each(|row| row.users = None);
    let why = "Users, and the clients of other members, need all permissions on /. Sign in on the Tree tab.";
    let responses = Responses {
        reports: vec![(status.member_id(), own)],
        warnings: vec![why.to_owned()],
    };
    page(responses, order, offset.into())
}

fn page(responses: Responses<Ranking>, order: &str, offset: usize) -> Page {
    let mut rows = Vec::new();
    let mut connected = 0;
    for (server, ranking) in responses.reports {
        connected += ranking.connected;
        let records = ranking.rows.into_iter();
        rows.extend(records.map(|record| Sourced { server, record }));
    }
    rows.sort_by_key(|row| row.record.rank(order));
    Page {
        sessions: rows.into_iter().skip(offset).take(PAGE_ROWS).collect(),
        connected,
        has_more: offset + PAGE_ROWS < connected.min(ROWS_MAX),
        warnings: responses.warnings,
    }
}

pub(crate) fn execute(status: &Status, body: &[u8]) -> Result<Vec<u8>, AdminError> {
    let (order, offset): (&str, i32) = jute::from_slice(body)?;
    let ranking = ranking(status, order, offset.unsigned_abs() as usize);
    Ok(crate::json::encode(ranking))
}

fn ranking(status: &Status, order: &str, offset: usize) -> Ranking {
    let pipeline = &status.pipeline;
    status.recent_requests.beat(pipeline);
    let row = |client: &Client| {
        let session = client.session()?;
        let (ephemerals, _) = pipeline.tree().ephemerals_size(session.id);
        Some(Row {
            id: session.id.to_string(),
            address: client.remote,
            users: Some(users(&client.ids())),
            secure: client.is_secure(),
            since: client.since,
            timeout_ms: session.timeout().millis_i32(),
            requests_per_hour: status.recent_requests.per_hour(client),
            queued: client.queued(),
            latency_max_ms: client.stats.max_latency_ms.load(Ordering::Relaxed),
            watches: pipeline.connections.watch_count_of(client.id),
            ephemerals,
        })
    };
    let clients = pipeline.connections.all();
    let mut rows = Vec::from_iter(clients.iter().filter_map(|client| row(client)));
    let connected = rows.len();
    rows.sort_by_key(|row| row.rank(order));
    rows.truncate(ROWS_MAX.min(offset + PAGE_ROWS));
    Ranking { rows, connected }
}

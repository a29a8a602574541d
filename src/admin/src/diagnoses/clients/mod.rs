//! Lists the connected clients with their counters: ranked across all members for the dashboard,
//! and in full for [`top`].

pub mod top;

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::atomic::Ordering;

use base::time::{AsMillis, WallTime};
use connection::Connections;
use connection::client::Client;
use context::Context;
use serde::{Deserialize, Serialize};

use crate::common::access::users;
use crate::diagnoses::query::{Inquiry, NoResponse, Query, Sourced, sourced};
use crate::status::Status;

const PAGE_ROWS: usize = 100;
/// The length of the longest ranking. Each member sends its rows up to the end of the page, so the
/// ranking ends somewhere.
const ROWS_MAX: usize = 5000;

#[derive(Serialize)]
pub(crate) struct Page {
    sessions: Vec<Sourced<ClientRow>>,
    connected: usize,
    has_more: bool,
}

/// A connection that has a session.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ClientRow {
    /// The session's id.
    pub id: String,
    pub address: String,
    /// `None` if the reader may not know the users.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub users: Option<Vec<String>>,
    /// The schemes of the client's identities. Empty if the reader may not know the users, or the
    /// member does not tell.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub schemes: BTreeSet<String>,
    pub secure: bool,
    #[serde(rename = "since_unix_ms")]
    pub since: WallTime,
    pub timeout_ms: i32,
    /// The requests since the connection was opened, or since `crst`.
    pub received: u64,
    pub requests_per_hour: i64,
    pub queued: usize,
    pub latency_max_ms: i64,
    pub watches: usize,
    pub ephemerals: usize,
}

/// One member's first rows.
#[derive(Serialize, Deserialize)]
pub(crate) struct Ranking {
    rows: Vec<ClientRow>,
    connected: usize,
}

impl ClientRow {
    /// Describes a connection, except for its rate of requests.
    fn of(context: &Context, connections: &Connections, client: &Client) -> Option<ClientRow> {
        let session = client.open_session()?;
        let (ephemerals, _) = context.tree.read().ephemerals_size(session.id);
        let ids = client.ids();
        Some(ClientRow {
            id: session.id.to_string(),
            address: client.remote.to_string(),
            received: client.stats.received.load(Ordering::Relaxed),
            users: Some(users(&ids)),
            schemes: ids.iter().map(|id| id.scheme.to_string()).collect(),
            secure: client.is_secure(),
            since: client.since,
            timeout_ms: session.timeout().millis_i32(),
            requests_per_hour: 0,
            queued: client.queued(),
            latency_max_ms: client.stats.max_latency_ms.load(Ordering::Relaxed),
            watches: connections.watch_count_of(client.id),
            ephemerals,
        })
    }

    /// Returns the sort key. `order` names a column of the page.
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

/// Ranks the clients of all members by the column `order`, and returns the page at `offset`.
pub(crate) fn gather(
    inquiry: &mut Inquiry<'_>,
    order: &str,
    offset: u16,
) -> Result<Page, NoResponse> {
    let rankings = inquiry.ask(Query::Clients {
        order: order.to_owned(),
        offset,
    })?;
    Ok(page(rankings, order, offset.into()))
}

/// Returns the page that anybody may see: this member's clients without their users, as in the
/// AdminServer's `connections`.
pub(crate) fn public_page(status: &Status, order: &str, offset: u16) -> Page {
    let mut own = ranking(status, order, offset.into());
    for row in &mut own.rows {
        row.users = None;
        row.schemes.clear();
    }

    let own = Sourced {
        record: own,
        server: status.member_id(),
    };
    page(vec![own], order, offset.into())
}

fn page(rankings: Vec<Sourced<Ranking>>, order: &str, offset: usize) -> Page {
    let mut rows = Vec::new();
    let mut connected = 0;
    for Sourced { record, server } in rankings {
        connected += record.connected;
        rows.extend(sourced(server, record.rows));
    }

    rows.sort_by_key(|row| row.record.rank(order));
    Page {
        sessions: rows.into_iter().skip(offset).take(PAGE_ROWS).collect(),
        connected,
        has_more: offset + PAGE_ROWS < connected.min(ROWS_MAX),
    }
}

/// Ranks this member's clients by the column `order`, and returns all rows up to the end of the
/// page at `offset`. The earlier rows are needed to merge the members' rankings.
pub(crate) fn ranking(status: &Status, order: &str, offset: usize) -> Ranking {
    status.recent_requests.record_counts(&status.connections);

    let row = |client: &Client| {
        Some(ClientRow {
            requests_per_hour: status.recent_requests.per_hour(client),
            ..ClientRow::of(&status.context, &status.connections, client)?
        })
    };
    let clients = status.connections.all();
    let mut rows = Vec::from_iter(clients.iter().filter_map(|client| row(client)));
    let connected = rows.len();

    rows.sort_by_key(|row| row.rank(order));
    rows.truncate(ROWS_MAX.min(offset + PAGE_ROWS));
    Ranking { rows, connected }
}

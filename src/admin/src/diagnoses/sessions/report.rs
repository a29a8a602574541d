//! Merges the members' entries into the history of one session, as the command and the dashboard
//! show it.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use base::ids::SessionId;
use base::time::WallTime;
use serde::Serialize;
use telemetry::client_log::{
    ClientEvent, ClientLogEntry, ConnectionRecord, SessionRecord, SessionState,
};

use super::verdict::{Facts, verdict};
use crate::diagnoses::ensemble::survey::server_name;
use crate::diagnoses::query::Sourced;

/// How many of the servers' own events a history shows.
const SERVER_EVENTS_MAX: usize = 12;

/// An entry, and the member that has recorded the entry.
pub type Evidence = Sourced<ClientLogEntry>;

#[derive(Serialize)]
pub struct SessionReport {
    pub session: String,
    pub address: Option<SocketAddr>,
    pub users: Vec<String>,
    #[serde(flatten)]
    pub record: SessionRecord,
    #[serde(rename = "heard_unix_ms")]
    pub heard_at: Option<WallTime>,
    #[serde(rename = "ended_unix_ms")]
    pub ended_at: Option<WallTime>,
    pub history: Vec<HistoryLine>,
    /// The name of the cause. The handbook lists these names.
    pub cause: &'static str,
    /// One sentence that explains the cause.
    pub verdict: String,
}

#[derive(Serialize)]
pub struct HistoryLine {
    #[serde(rename = "unix_ms")]
    pub time: WallTime,
    pub text: String,
}

/// Tells the history of a session, and judges its end. With `is_partial`, the entries of some
/// members are missing.
pub fn explain(session: SessionId, all: &[Evidence], is_partial: bool) -> SessionReport {
    let of = |session| all.iter().filter(move |one| one.record.session == session);
    let records = of(session).filter_map(|one| match &one.record.event {
        ClientEvent::Session(record) => Some((record, one)),
        _ => None,
    });
    let best = records.max_by_key(|(record, one)| (record.state, Reverse(one.record.time)));
    let record = best.map_or_default(|(record, _)| record.clone());
    let end = best
        .unzip()
        .1
        .filter(|_| record.state != SessionState::Alive);
    let ended_at = end.map(|one| one.record.time);

    let connections = connections(of(session));
    let last = connections.last().copied();
    let heard_at = last.and_then(|one| Some(one.connection()?.heard_at));
    let (cause, verdict) = verdict(&Facts {
        state: record.state,
        timeout: record.timeout.0,
        ended_at: ended_at.unwrap_or_default(),
        last,
        is_killed: of(session).any(|one| matches!(one.record.event, ClientEvent::Killed(_))),
        has_returned: of(session).any(|one| one.record.event == ClientEvent::Refused),
        of_servers: of(SessionId::NONE).collect(),
        is_partial,
    });

    let is_record =
        |event: &ClientEvent| matches!(event, ClientEvent::Connection(_) | ClientEvent::Session(_));
    let mut shown = BTreeSet::from_iter(of(session).filter(|one| !is_record(&one.record.event)));
    shown.extend(connections.into_iter().chain(end));
    let first_at = shown.first().map(|one| one.record.time);
    let silent_since = heard_at.map(|heard_at| heard_at - record.timeout.0);
    let meanwhile = BTreeSet::from_iter(of(SessionId::NONE).filter(|one| {
        Some(one.record.time) >= silent_since.max(first_at)
            && ended_at.is_none_or(|end| one.began_at() <= end)
    }));
    shown.extend(meanwhile.into_iter().rev().take(SERVER_EVENTS_MAX));

    let admitted = of(session).filter(|one| one.record.event != ClientEvent::Refused);
    let users = BTreeSet::from_iter(admitted.flat_map(|one| &one.record.users));
    SessionReport {
        session: session.to_string(),
        address: last.and_then(|one| one.record.address),
        users: users.into_iter().cloned().collect(),
        record,
        heard_at,
        ended_at,
        history: shown.into_iter().filter_map(Evidence::line).collect(),
        cause,
        verdict,
    }
}

/// The most precise entry of each connection, in the order in which the connections began.
fn connections<'a>(entries: impl Iterator<Item = &'a Evidence>) -> Vec<&'a Evidence> {
    let mut connections = BTreeMap::new();
    for one in entries {
        let since = match one.record.event {
            ClientEvent::Connected => one.record.time,
            ClientEvent::Connection(record) => record.since,
            _ => continue,
        };

        let key = (since, one.record.address);
        let best = connections.entry(key).or_insert(one);
        if one.connection() > best.connection() {
            *best = one;
        }
    }
    connections.into_values().collect()
}

impl Evidence {
    pub(super) fn connection(&self) -> Option<ConnectionRecord> {
        match self.record.event {
            ClientEvent::Connection(record) => Some(record),
            _ => None,
        }
    }

    pub(super) fn began_at(&self) -> WallTime {
        match self.record.event {
            ClientEvent::Outage(_, length) => self.record.time - length.0,
            _ => self.record.time,
        }
    }

    pub(super) fn line(&self) -> Option<HistoryLine> {
        let entry = &self.record;
        let server = server_name(self.server);
        let text = match &entry.event {
            ClientEvent::Connected => format!("{} connected to {server}", entry.address?),
            ClientEvent::Authenticated => format!("authenticated as {}", entry.users.join(", ")),
            ClientEvent::Connection(_) => format!("at {server}, {}", entry.describe_connection()?),
            ClientEvent::Session(record) if record.state == SessionState::Expired => {
                "the session expired".to_owned()
            }
            ClientEvent::Session(_) => "the session was closed".to_owned(),
            ClientEvent::Killed(by) => format!("{by} killed the session"),
            ClientEvent::Refused => format!("{} came back to {server}, too late", entry.address?),
            ClientEvent::Outage(outage, length) => format!("{server} {}", outage.describe(*length)),
            ClientEvent::Started => format!("{server} started"),
        };
        let time = entry.time;
        Some(HistoryLine { time, text })
    }
}

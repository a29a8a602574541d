//! Explains why a session ended, and whose it was. Each member searches its client log, and
//! [`explain`] judges the entries of all members. Java has no counterpart.
//!
//! A question takes two rounds, because only the members that had a session's connections know its
//! address and users: the first yields session ids, and the second what each member knows about
//! those sessions.

mod report;
#[cfg(test)]
mod tests;
mod verdict;

use std::collections::{BTreeMap, BTreeSet};

use base::ids::SessionId;
use base::time::{SessionTime, WallTime};
use datatree::auth::Id;
pub use report::{Evidence, SessionReport, explain};
use serde::{Deserialize, Serialize};
use telemetry::client_log::{ClientEvent, ClientLogEntry, ConnectionState, SessionState};

use crate::common::access::history_filter;
use crate::diagnoses::query::{Inquiry, NoResponse, Period, Query};
use crate::status::Status;

pub const SESSIONS_MAX: usize = 50;
/// How many of the latest entries a response has for each session, and for the server itself.
const SESSION_ENTRIES_MAX: usize = 32;
const SERVER_ENTRIES_MAX: usize = 4096;

/// A session that fits the question. A greater match is more likely the session in question.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Match {
    /// The session is connected, or has lost a connection.
    is_notable: bool,
    #[serde(rename = "unix_ms")]
    time: WallTime,
    session: SessionId,
}

/// Explains the sessions that [`Query::FindSessions`] finds, the best match first.
pub fn gather(
    inquiry: &mut Inquiry<'_>,
    who: &str,
    period: Period,
) -> Result<Vec<SessionReport>, NoResponse> {
    let who = who.to_owned();
    let found = inquiry.list(Query::FindSessions { who, period })?;
    let mut matches = Vec::from_iter(found.into_iter().map(|one| one.record));
    keep_best(&mut matches);
    if matches.is_empty() {
        return Ok(Vec::new());
    }

    let sessions = matches.iter().map(|one| one.session).collect();
    let evidence = inquiry.list(Query::ClientLog { sessions })?;
    let report = |one: &Match| explain(one.session, &evidence, !inquiry.warnings.is_empty());
    Ok(matches.iter().map(report).collect())
}

/// Keeps the best match of the best [`SESSIONS_MAX`] sessions, the best first.
fn keep_best(matches: &mut Vec<Match>) {
    let mut seen = BTreeSet::new();
    matches.sort_unstable_by(|a, b| b.cmp(a));
    matches.retain(|one| seen.len() < SESSIONS_MAX && seen.insert(one.session));
}

/// Searches this member's client log for the sessions that `who` names: a session id, an address or
/// a user. An empty `who` finds the expired sessions. Returns the best matches first.
pub(crate) fn find(status: &Status, who: &str, period: Period) -> Vec<Match> {
    let id = SessionId::parse(who).filter(|id| *id != SessionId::NONE);
    let ids = Vec::from_iter(id);

    let mut matches = Vec::new();
    for entry in scan(status, &ids).filter(|entry| period.contains(entry.time)) {
        if ids.contains(&entry.session) || is_match(&entry, who) {
            matches.push(Match {
                is_notable: matches!(entry.event, ClientEvent::Connection(_)),
                time: entry.time,
                session: entry.session,
            });
        }
        // Pruning during the scan bounds the memory, however long the client log is.
        if matches.len() > 2 * SESSIONS_MAX {
            keep_best(&mut matches);
        }
    }

    keep_best(&mut matches);
    matches
}

fn is_match(entry: &ClientLogEntry, who: &str) -> bool {
    if who.is_empty() {
        return matches!(&entry.event, ClientEvent::Session(record) if record.state == SessionState::Expired);
    }
    let is_address = entry.address.is_some_and(|address| {
        who.parse() == Ok(address) || who.parse() == Ok(address.ip().to_canonical())
    });
    let is_user = |user: &String| user == who || user.split_once(':').unzip().1 == Some(who);
    !entry.is_tool && (is_address || entry.users.iter().any(is_user))
}

/// The entries of these sessions and of the server, without the paths that these identities could
/// not discover.
pub(crate) fn entries(status: &Status, sessions: &[SessionId], ids: &[Id]) -> Vec<ClientLogEntry> {
    let sessions = &sessions[..sessions.len().min(SESSIONS_MAX)];
    let mut by_session = BTreeMap::<SessionId, BTreeSet<ClientLogEntry>>::new();
    for entry in scan(status, sessions) {
        let entries_max = match entry.session {
            SessionId::NONE => SERVER_ENTRIES_MAX,
            session if sessions.contains(&session) => SESSION_ENTRIES_MAX,
            _ => continue,
        };

        let latest = by_session.entry(entry.session).or_default();
        // A client that keeps returning must not displace the end of its session.
        let is_refusal = |entry: &ClientLogEntry| entry.event == ClientEvent::Refused;
        if !(is_refusal(&entry) && latest.iter().any(is_refusal)) {
            latest.insert(entry);
        }
        if latest.len() > entries_max {
            latest.pop_first();
        }
    }

    let is_visible = history_filter(&status.context, ids);
    let mut entries = Vec::from_iter(by_session.into_values().flatten());
    for entry in &mut entries {
        if let ClientEvent::Session(record) = &mut entry.event {
            record.paths.retain(|path| is_visible(path, entry.time));
        }
    }
    entries
}

/// The client log, and entries for the present: the server's start, its connections, and those of
/// `sessions` that live.
fn scan(status: &Status, sessions: &[SessionId]) -> impl Iterator<Item = ClientLogEntry> + use<> {
    let now = status.context.now();
    let started_at = WallTime::now() - (now - SessionTime::ZERO);
    let mut present = vec![ClientLogEntry::new(
        started_at,
        SessionId::NONE,
        ClientEvent::Started,
    )];
    for client in status.connections.all() {
        present.extend(client.entry(ConnectionState::Open, now));
    }

    let living = |id: &SessionId| status.context.sessions.get(*id);
    for session in sessions.iter().filter_map(living) {
        let mut record = session.record(SessionState::Alive);
        let tree = status.context.tree.read();
        let paths = tree.ephemerals_of(session.id).map(|id| tree.path_of(id));
        record.set_ephemerals(tree.ephemerals_size(session.id).0, paths);
        present.push(ClientLogEntry::new(
            WallTime::now(),
            session.id,
            ClientEvent::Session(record),
        ));
    }

    let client_log = &status.context.events.client_log;
    client_log.entries(&status.config.data_dir).chain(present)
}

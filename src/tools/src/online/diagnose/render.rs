//! Formats the result of each diagnosis as text. No I/O.

use admin::diagnoses::events::{Line, longest_pause};
use admin::diagnoses::lock::{Lock, Participant, ParticipantState};
use admin::diagnoses::sessions::{SESSIONS_MAX, SessionReport};
use admin::diagnoses::slow::SlowRequests;
use base::time::Millis;
use jiff::SignedDuration;

use crate::common::text::{self, Table, WIDTH, cell, count, escaped};

/// The table lists this many of the slowest requests.
const ROWS_MAX: usize = 30;
/// What the columns beside a lock's path may take, however long the path is.
const HOLDER_WIDTH: usize = 75;

pub(super) fn events(events: &[Line]) -> String {
    let mut table = Table::new(&["TIME", "KIND", "EVENT"]);
    for line in events {
        table.row(vec![
            line.record.time.local("%FT%T%.3f"),
            line.kind.to_string(),
            line.text.clone(),
        ]);
    }
    match longest_pause(events) {
        Some(pause) => format!("{table}\n{pause}"),
        None if events.is_empty() => "No event is on record for this period.".to_owned(),
        None => table.to_string(),
    }
}

pub(super) fn slow(slow: &SlowRequests) -> String {
    let mut rows = Vec::from_iter(slow.requests.iter().take(ROWS_MAX));
    rows.sort_by_key(|row| row.record.time);
    let mut table = Table::new(&[
        "TIME", "SERVER", ">WAITED", "FOR", "CLIENT", "USER", "SESSION", "REQUEST", ">SIZE", "PATH",
    ]);
    for row in rows {
        let request = &row.record;
        table.row(vec![
            request.time.local("%FT%T"),
            cell(row.server),
            format!("{} ms", request.waited.0.as_millis()),
            request.cause.to_string(),
            request.address.to_string(),
            request.users.join(","),
            request.session.clone(),
            request.operation.clone(),
            text::bytes(request.bytes as u64),
            cell(request.path.as_ref()),
        ]);
    }
    format!("{table}\n{}", slow.summary)
}

pub(super) fn lock(lock: &Lock) -> String {
    let mut text = String::new();
    if !lock.participants.is_empty() {
        let mut table = Table::new(&[
            "STATE", ">QUEUED", "SESSION", "SERVER", "~CLIENT", "~USER", "~DATA",
        ]);
        for participant in &lock.participants {
            let Participant { state, mode, .. } = participant;
            let client = participant.client.as_ref();
            table.row(vec![
                match &**mode {
                    "shared" => format!("{state} (shared)"),
                    _ => state.to_string(),
                },
                age(participant),
                cell(participant.session.as_ref()),
                cell(client.and_then(|client| client.server)),
                cell(client.map(|client| &client.record.address)),
                cell(client.map(|client| client.record.users.join(","))),
                match state {
                    ParticipantState::Watches => format!("({mode} watch on {})", participant.znode),
                    _ if participant.session.is_none() => format!("(znode {})", participant.znode),
                    ParticipantState::Holds | ParticipantState::Waits => {
                        cell(participant.data.as_ref())
                    }
                },
            ]);
        }
        text += &format!("{}\n", table.fit(WIDTH));
    }
    if !lock.locks_below.is_empty() {
        let mut table = Table::new(&["LOCK", ">WAITING", ">QUEUED", "HOLDER", "~CLIENT", "~DATA"]);
        for below in &lock.locks_below {
            let holder = &below.holder;
            table.row(vec![
                below.path.clone(),
                below.waiting.to_string(),
                age(holder),
                cell(holder.session.as_ref()),
                cell(holder.client.as_ref().map(|client| &client.record.address)),
                cell(holder.data.as_ref()),
            ]);
        }
        // People paste these paths, so a long one widens the table.
        let widths = lock
            .locks_below
            .iter()
            .map(|below| below.path.len() + HOLDER_WIDTH);
        text += &format!("{}\n", table.fit(widths.fold(WIDTH, usize::max)));
    }
    text + &lock.summary
}

fn age(participant: &Participant) -> String {
    let text = |age: Millis| format!("{:#}", SignedDuration::from_secs(age.0.as_secs() as i64));
    cell(participant.age.map(text))
}

pub(super) fn sessions(reports: &[SessionReport], who: &str) -> String {
    match reports {
        [] if who.is_empty() => "No expired session is on record.".to_owned(),
        [] => format!("No session with the id, IP address or user {who} is on record."),
        [report] => details(report),
        _ => list(reports),
    }
}

fn list(reports: &[SessionReport]) -> String {
    let mut table = Table::new(&["SESSION", "ENDED", "CLIENT", ">EPHEMERALS", "CAUSE"]);
    for report in reports {
        table.row(vec![
            report.session.clone(),
            cell(report.ended_at.map(|time| time.local("%FT%T"))),
            owner(report),
            report.record.ephemerals.to_string(),
            report.cause.to_owned(),
        ]);
    }
    let mut text = format!("{table}\n`ferrokeeper session ID` explains one session.");
    if reports.len() == SESSIONS_MAX {
        text += " There may be more: give an address, a user, --since or --until.";
    }
    text
}

fn details(report: &SessionReport) -> String {
    let record = &report.record;
    let mut text = format!("Session {} of {}", report.session, owner(report));
    if !record.timeout.0.is_zero() {
        let ephemerals = count(record.ephemerals as u64, "ephemeral znode");
        text += &format!(
            ", timeout {} ms, {ephemerals}",
            record.timeout.0.as_millis()
        );
    }
    for path in &record.paths {
        text += &format!("\n  {}", escaped(path));
    }
    if let hidden @ 1.. = record.ephemerals.saturating_sub(record.paths.len()) {
        text += &format!(
            "\n  ({hidden} not shown: not recorded, outside the chroot, or hidden by ACLs)"
        );
    }
    text += "\n\n";
    for line in &report.history {
        text += &format!("{}  {}\n", line.time, escaped(&line.text));
    }
    format!("{text}\n{}", report.verdict)
}

fn owner(report: &SessionReport) -> String {
    match report.address {
        None => "an unknown client".to_owned(),
        Some(address) if report.users.is_empty() => address.to_string(),
        Some(address) => escaped(&format!("{address} ({})", report.users.join(", "))),
    }
}

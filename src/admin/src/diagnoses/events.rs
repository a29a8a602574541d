//! Merges the [`telemetry::events`] of all members in the order of time, for `ferrokeeper events`
//! and the dashboard. The order relies on the members' clocks.

use std::collections::BTreeSet;

use base::ids::ServerId;
use serde::Serialize;
use telemetry::events::{EventKind, EventRecord, ServerEvent};

use crate::diagnoses::ensemble::survey::server_name;
use crate::diagnoses::query::{Inquiry, NoResponse, Period, Query, Sourced};

/// An event as the user sees it.
#[derive(Serialize)]
pub struct Line {
    /// `None` for a standalone server.
    pub server: Option<ServerId>,
    pub kind: EventKind,
    /// Begins with the name of the server.
    pub text: String,
    #[serde(flatten)]
    pub record: EventRecord,
}

/// Returns the events of a period, the oldest first.
pub fn gather(inquiry: &mut Inquiry<'_>, period: Period) -> Result<Vec<Line>, NoResponse> {
    let mut events = merge(inquiry.list(Query::Events)?);
    events.retain(|line| period.contains(line.record.time));
    Ok(events)
}

pub(crate) fn merge(records: impl IntoIterator<Item = Sourced<EventRecord>>) -> Vec<Line> {
    let lines = records.into_iter().map(|Sourced { record, server }| Line {
        server,
        kind: record.event.kind(),
        text: format!("{} {}", server_name(server), record.event),
        record,
    });
    let mut lines = Vec::from_iter(lines);
    lines.sort_by_key(|line| line.record.time);
    mark_elections(&mut lines);
    lines
}

/// Marks the first learner to join a new epoch as the election, if the leader's own event is
/// missing. That happens if the leader is Java, is down or has lost its files.
fn mark_elections(lines: &mut [Line]) {
    let elected = lines.iter().filter_map(|line| match line.record.event {
        ServerEvent::Elected { epoch } => Some(epoch),
        _ => None,
    });
    let elected = BTreeSet::from_iter(elected);

    let mut latest = None;
    for line in lines {
        if let ServerEvent::JoinedLeader { epoch, .. } | ServerEvent::Elected { epoch } =
            line.record.event
        {
            let is_new_epoch = latest.is_some_and(|latest| epoch > latest);
            if is_new_epoch && !elected.contains(&epoch) {
                line.kind = EventKind::Election;
            }
            latest = latest.max(Some(epoch));
        }
    }
}

/// A sentence that names the member with the longest pause.
pub fn longest_pause(lines: &[Line]) -> Option<String> {
    let pauses = lines.iter().filter(|line| line.kind == EventKind::Pause);
    let longest = pauses.max_by_key(|line| line.record.event.pause())?;
    Some(format!(
        "Longest pause: {}, until {}. Check that machine for SIGSTOP, swapping and CPU limits.",
        longest.text,
        longest.record.time.local("%FT%T")
    ))
}

#[cfg(test)]
mod tests {
    use base::ids::Epoch;
    use base::time::WallTime;

    use super::*;
    use crate::diagnoses::query::sourced;

    fn joined(ms: i64, epoch: i64) -> EventRecord {
        let event = ServerEvent::JoinedLeader {
            leader: ServerId(3),
            epoch: Epoch(epoch),
        };
        let time = WallTime::from_millis(ms);
        EventRecord { time, event }
    }

    #[test]
    fn deposed_leader_knows_of_the_election_by_its_own_events() {
        let elected = EventRecord {
            time: WallTime::ZERO,
            event: ServerEvent::Elected { epoch: Epoch(1) },
        };
        let lines = merge(sourced(Some(ServerId(1)), vec![elected, joined(10, 2)]));
        assert_eq!(lines[1].kind, EventKind::Election);
    }

    #[test]
    fn each_new_epoch_is_one_election_even_without_its_leader() {
        let first = vec![joined(10, 1), joined(30, 1), joined(60, 2)];
        let second = vec![joined(20, 1), joined(50, 2)];
        let lines =
            merge(sourced(Some(ServerId(1)), first).chain(sourced(Some(ServerId(2)), second)));
        assert!(lines.is_sorted_by_key(|line| line.record.time));
        let elections = lines.iter().filter(|line| line.kind == EventKind::Election);
        let texts = Vec::from_iter(elections.map(|line| &line.text));
        assert_eq!(texts, ["server 2 joined server 3, the leader of epoch 2"]);
    }
}

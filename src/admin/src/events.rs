//! What has happened in the ensemble: the [`telemetry::events`] of all members in the order of time, for
//! `ferrokeeper events` and the dashboard. The order relies on the members' clocks.

use std::collections::BTreeSet;

use base::ids::ServerId;
use base::time::WallTime;
use pipeline::Pipeline;
use proto::additions::admin::AdminCommand;
use serde::{Deserialize, Serialize};
use telemetry::events::{EventKind, EventRecord, ServerEvent};

use crate::ensemble::responses::{Members, NoResponse, Responses};

/// Includes both ends.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub struct Period {
    pub since: WallTime,
    pub until: WallTime,
}

impl Period {
    pub(crate) const ALWAYS: Period = Period {
        since: WallTime::MIN,
        until: WallTime::MAX,
    };

    pub(crate) fn contains(self, time: WallTime) -> bool {
        (self.since..=self.until).contains(&time)
    }
}

#[derive(Serialize)]
pub struct Timeline {
    /// The oldest first.
    pub events: Vec<Line>,
    pub warnings: Vec<String>,
}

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

pub(crate) fn execute(pipeline: &Pipeline) -> Vec<u8> {
    let records = pipeline.context.events.list();
    crate::json::encode(records)
}

pub fn gather(members: &dyn Members, period: Period) -> Result<Timeline, NoResponse> {
    let Responses { reports, warnings } = Responses::collect(members, AdminCommand::EVENTS, &())?;
    let mut events = merge(reports);
    events.retain(|line| period.contains(line.record.time));
    Ok(Timeline { events, warnings })
}

pub(crate) fn merge(
    reports: impl IntoIterator<Item = (Option<ServerId>, Vec<EventRecord>)>,
) -> Vec<Line> {
    let mut lines = Vec::new();
    for (server, records) in reports {
        let name = server_name(server);
        lines.extend(records.into_iter().map(|record| Line {
            server,
            kind: record.event.kind(),
            text: format!("{name} {}", record.event),
            record,
        }));
    }
    lines.sort_by_key(|line| line.record.time);
    mark_elections(&mut lines);
    lines
}

pub(crate) fn server_name(server: Option<ServerId>) -> String {
    server.map_or_else(|| "the server".to_owned(), |id| format!("server {id}"))
}

/// A leader's own event is missing if that leader is Java, is down or has restarted. Then the first learner to join the
/// new epoch stands for the election.
fn mark_elections(lines: &mut [Line]) {
    let elected = lines.iter().filter_map(|line| match line.record.event {
        ServerEvent::Elected { epoch } => Some(epoch),
        _ => None,
    });
    let elected = BTreeSet::from_iter(elected);
    let mut latest = None;
    for line in lines {
        if let ServerEvent::JoinedLeader { epoch, .. } = line.record.event {
            if latest.is_some_and(|latest| epoch > latest) && !elected.contains(&epoch) {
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
        "Longest freeze: {}, until {}. Check that machine for SIGSTOP, swapping and CPU limits.",
        longest.text,
        longest.record.time.local("%FT%T")
    ))
}

#[cfg(test)]
mod tests {
    use base::ids::Epoch;

    use super::*;

    fn joined(ms: i64, epoch: i64) -> EventRecord {
        let event = ServerEvent::JoinedLeader {
            leader: ServerId(3),
            epoch: Epoch(epoch),
        };
        let time = WallTime::from_millis(ms);
        EventRecord { time, event }
    }

    #[test]
    fn each_new_epoch_is_one_election_even_without_its_leader() {
        let first = vec![joined(10, 1), joined(30, 1), joined(60, 2)];
        let second = vec![joined(20, 1), joined(50, 2)];
        let lines = merge([(Some(ServerId(1)), first), (Some(ServerId(2)), second)]);
        assert!(lines.is_sorted_by_key(|line| line.record.time));
        let elections = lines.iter().filter(|line| line.kind == EventKind::Election);
        let texts = Vec::from_iter(elections.map(|line| &line.text));
        assert_eq!(texts, ["server 2 joined server 3, the leader of epoch 2"]);
    }
}

//! The recent history of a server: elections, joins, reconfigurations and alarms. The dashboard shows the history on a
//! time line. The history is bounded and lost at a restart; the log is the durable record. Java has no equivalent.
//!
//! The history's lock is a leaf, so events may be recorded under any other lock. Nothing here belongs on the request
//! path.

use std::collections::VecDeque;

use crate::alarms::Severity;
use crate::locks::Mutex;

/// The oldest event is evicted.
const EVENTS_MAX: usize = 256;
/// Longer texts are truncated.
const TEXT_BYTES_MAX: usize = 512;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EventKind {
    /// This server lost the leader, or gave up leadership.
    Election,
    /// This server serves under a leader again.
    Leader,
    Join,
    Departure,
    Reconfiguration,
    /// An operator's action, such as a hand-over.
    Maintenance,
    Alarm(Severity),
    AlarmEnded,
}

impl EventKind {
    pub fn name(self) -> &'static str {
        match self {
            EventKind::Election => "election",
            EventKind::Leader => "leader",
            EventKind::Join => "join",
            EventKind::Departure => "departure",
            EventKind::Reconfiguration => "reconfiguration",
            EventKind::Maintenance => "maintenance",
            EventKind::Alarm(severity) => severity.name(),
            EventKind::AlarmEnded => "resolved",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    pub unix_ms: i64,
    pub kind: EventKind,
    pub text: String,
}

#[derive(Default)]
pub struct Events(Mutex<VecDeque<Event>>);

impl Events {
    /// Anybody who reaches the dashboard may read the text, so the text must name no path, user or client.
    pub fn record(&self, kind: EventKind, text: impl AsRef<str>) {
        let whole = text.as_ref();
        let mut text = whole[..whole.floor_char_boundary(TEXT_BYTES_MAX)].to_owned();
        if text.len() < whole.len() {
            text.push('…');
        }
        let mut events = self.0.lock();
        if events.len() >= EVENTS_MAX {
            events.pop_front();
        }
        events.push_back(Event {
            unix_ms: crate::timestamp::wall_ms(),
            kind,
            text,
        });
    }

    /// The oldest event first.
    pub fn list(&self) -> Vec<Event> {
        self.0.lock().iter().cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn history_is_bounded_in_events_and_bytes() {
        let events = Events::default();
        for number in 0..EVENTS_MAX {
            events.record(EventKind::Join, number.to_string());
        }
        events.record(EventKind::Join, format!("x{}", "é".repeat(TEXT_BYTES_MAX)));
        let all = events.list();
        assert_eq!((all.len(), &*all[0].text), (EVENTS_MAX, "1"));
        let last = &all[EVENTS_MAX - 1].text;
        assert!(last.len() < TEXT_BYTES_MAX + 4 && last.ends_with("é…"));
    }
}

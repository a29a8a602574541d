//! The one record of what has happened to a server: pauses, elections, joins, reconfigurations and
//! alarms. The code that detects a [`ServerEvent`] records it once. The log, `events`, `slow`,
//! `session` and the dashboard take it from here, so they cannot disagree. Java has no equivalent.
//!
//! The record is bounded, and in memory. Recording takes only leaf locks, so events may be recorded
//! under any other lock. Nothing here belongs on the request path.
//!
//! **Restarts.** The thread that writes the client log also appends new events to a file, and reads
//! that file when it starts. That thread holds no lock meanwhile, so nobody else waits for the
//! disk.
//!
//! **Pauses.** A process cannot notice a freeze until afterwards, and then every thread wakes at
//! once and finds its timeouts expired. So the periodic threads announce when they will wake
//! ([`Events::sleep`]), and a thread that is about to blame a peer or the disk first checks for an
//! overdue wake-up ([`Events::last_pause`]). Whichever thread comes first records the pause.

mod event;

use std::io;
use std::ops::Range;
use std::path::Path;
use std::time::{Duration, Instant};

use base::ids::{ServerId, SessionId};
use base::locks::{Mutex, MutexGuard, Rank};
use base::time::WallTime;
pub use event::{EventKind, ServerEvent, Severity, Text};
use serde::{Deserialize, Serialize};

use crate::client_log::{self, ClientLog, ClientLogEntry, Outage};
use crate::line_file::LineFile;
use crate::metrics::LabeledCounters;
use crate::prometheus::Exposition;

/// Each kind has its own limit, so that a flapping alarm cannot displace a pause or an election.
const PER_KIND_MAX: usize = 64;
/// Enough for several thousand events.
const FILE_BYTES_MAX: u64 = 1 << 20;
/// A wake-up that is this late is a pause.
const PAUSE_MIN: Duration = Duration::from_millis(500);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EventRecord {
    #[serde(rename = "unix_ms")]
    pub time: WallTime,
    #[serde(flatten)]
    pub event: ServerEvent,
}

pub struct Events {
    records: Mutex<Records>,
    pauses: Mutex<PauseDetector>,
    counts: LabeledCounters<EventKind>,
    outage_ms: LabeledCounters<EventKind>,
    /// The events of clients, which only operators may read.
    pub client_log: ClientLog,
}

#[derive(Default)]
struct Records {
    /// The oldest first.
    all: Vec<EventRecord>,
    /// How many of the newest records the file lacks.
    unsaved: usize,
}

impl Records {
    /// Appends a record. If its kind has reached the limit, drops the oldest record of that kind
    /// first.
    fn push(&mut self, record: EventRecord) {
        let is_same_kind = |other: &EventRecord| other.event.kind() == record.event.kind();
        if self.all.iter().filter(|one| is_same_kind(one)).count() >= PER_KIND_MAX
            && let Some(oldest) = self.all.iter().position(is_same_kind)
        {
            if oldest >= self.all.len() - self.unsaved {
                self.unsaved -= 1;
            }
            self.all.remove(oldest);
        }

        self.all.push(record);
        self.unsaved += 1;
    }
}

#[derive(Default)]
struct PauseDetector {
    /// When each sleeping thread is due to wake.
    wake_ups: Vec<Instant>,
    last: Option<Range<Instant>>,
}

impl Default for Events {
    fn default() -> Events {
        Events {
            records: Mutex::default(),
            pauses: Rank::AboveLeaves.mutex(PauseDetector::default()),
            counts: LabeledCounters::new(EventKind::ALL),
            outage_ms: LabeledCounters::new(&[
                EventKind::Pause,
                EventKind::DiskStall,
                EventKind::NoLeader,
            ]),
            client_log: ClientLog::default(),
        }
    }
}

impl Events {
    /// Records an event at the current time, and counts it. An outage also goes into the client
    /// log.
    pub fn record(&self, event: ServerEvent) {
        event.log();
        self.counts.add(event.kind(), 1);

        let time = WallTime::now();
        if let ServerEvent::Outage { outage, length } = event {
            self.outage_ms
                .add(event.kind(), length.0.as_millis() as u64);
            let outage = client_log::ClientEvent::Outage(outage, length);
            self.client_log
                .push(ClientLogEntry::new(time, SessionId::NONE, outage));
        }

        self.records.lock().push(EventRecord { time, event });
    }

    /// The file for a server's events. The name has the id, because operators copy one member's
    /// directory to another.
    pub fn file(data_dir: &Path, server: ServerId) -> LineFile {
        LineFile {
            path: data_dir.join(format!("ferrokeeper/events-{server}")),
            bytes_max: FILE_BYTES_MAX,
        }
    }

    /// Puts the events of earlier processes before those of this one. Call once, before
    /// [`Events::save`].
    pub fn load(&self, file: &LineFile) {
        let mut earlier = Records::default();
        // An event from a clock that was ahead would count as recent until its time comes.
        file.read::<EventRecord>()
            .filter(|record| record.time <= WallTime::now())
            .for_each(|record| earlier.push(record));
        earlier.unsaved = 0;

        let mut records = self.records.lock();
        for record in std::mem::replace(&mut *records, earlier).all {
            records.push(record);
        }
    }

    /// Appends the new events to the file. After an error those events remain only in memory.
    pub fn save(&self, file: &LineFile) -> io::Result<()> {
        let mut records = self.records.lock();
        let saved = records.all.len() - std::mem::take(&mut records.unsaved);
        let new = records.all[saved..].to_vec();
        drop(records);
        file.append(&new)
    }

    /// Records an outage that has lasted for `length`. Call at the end of the outage.
    pub fn record_outage(&self, outage: Outage, length: Duration) {
        let length = length.into();
        self.record(ServerEvent::Outage { outage, length });
    }

    /// The recorded events, the oldest first.
    pub fn list(&self) -> Vec<EventRecord> {
        self.records.lock().all.clone()
    }

    /// Writes the counters of what this process has recorded, here and in the client log.
    pub fn expose(&self, out: &mut Exposition) {
        self.counts.expose("ferrokeeper_events_total", "kind", out);
        self.outage_ms
            .expose_divided("ferrokeeper_outage_seconds_total", "kind", 1e3, out);
        self.client_log
            .disconnects
            .expose("ferrokeeper_closed_connections_total", "cause", out);
        self.client_log
            .expiries
            .expose("ferrokeeper_expired_sessions_total", "cause", out);
    }

    /// Calls `wait`, and records a pause if this thread or another sleeper is overdue afterwards.
    /// `wait` must return at `until` or earlier unless the process is paused.
    pub fn sleep(&self, until: Instant, wait: impl FnOnce()) {
        self.pauses.lock().wake_ups.push(until);
        wait();
        let mut detector = self.detect_pause(Instant::now());
        detector.wake_ups.retain(|due| *due != until);
    }

    /// The latest pause of this process, even if the pause has only just ended.
    pub fn last_pause(&self, now: Instant) -> Option<Range<Instant>> {
        self.detect_pause(now).last.clone()
    }

    /// How much of this period the latest pause has taken.
    pub fn paused_during(&self, period: Range<Instant>) -> Duration {
        self.last_pause(period.end).map_or(Duration::ZERO, |pause| {
            let start = pause.start.max(period.start);
            pause.end.min(period.end).saturating_duration_since(start)
        })
    }

    /// Records a pause if the earliest announced wake-up is overdue by at least `PAUSE_MIN`. The
    /// pause lasts from that wake-up until `now`. Returns the locked detector.
    fn detect_pause(&self, now: Instant) -> MutexGuard<'_, PauseDetector> {
        let mut detector = self.pauses.lock();
        let due = detector.wake_ups.iter().min().copied();
        if let Some(due) = due.filter(|due| now >= *due + PAUSE_MIN) {
            detector.wake_ups.retain(|other| *other > now);
            detector.last = Some(due..now);
            // Under the lock, so that the pause is recorded before its consequences.
            self.record_outage(Outage::Pause, now - due);
        }
        detector
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn connected(id: usize) -> ServerEvent {
        let member = ServerId(id as i64);
        ServerEvent::Connected { member }
    }

    #[test]
    fn flood_is_bounded_and_displaces_no_other_kind() {
        let events = Events::default();
        events.record(ServerEvent::Started);
        (0..=PER_KIND_MAX).for_each(|id| events.record(connected(id)));
        let all = events.list();
        assert_eq!(all.len(), 1 + PER_KIND_MAX);
        assert_eq!(all[0].event, ServerEvent::Started);
        assert_eq!(all[1].event, connected(1));
    }

    #[test]
    fn each_event_is_saved_once_and_the_limit_holds_after_a_restart() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(dir.path().join("ferrokeeper")).unwrap();
        let file = Events::file(dir.path(), ServerId(1));
        let saved = || file.read::<EventRecord>().count();
        let first = Events::default();
        first.record(ServerEvent::Started);
        for round in 1..=2 {
            (0..2 * PER_KIND_MAX).for_each(|id| first.record(connected(id)));
            first.save(&file).unwrap();
            assert_eq!(saved(), 1 + round * PER_KIND_MAX);
        }

        let second = Events::default();
        second.record(ServerEvent::Drained);
        let expected = [first.list(), second.list()].concat();
        second.load(&file);
        assert_eq!(second.list(), expected);
        second.save(&file).unwrap();
        assert_eq!(saved(), 2 + 2 * PER_KIND_MAX);
    }

    #[test]
    fn first_thread_to_run_records_the_pause_once() {
        let events = Events::default();
        let due = Instant::now() + 3600 * SECOND;
        let thawed = due + 12 * SECOND;
        events.sleep(due + SECOND, || {
            events.sleep(due, || {
                assert_eq!(events.last_pause(due + PAUSE_MIN / 2), None);
                assert_eq!(events.last_pause(thawed), Some(due..thawed));
                let period = thawed - SECOND..thawed + SECOND;
                assert_eq!(events.paused_during(period), SECOND);
            });
        });
        let texts = Vec::from_iter(events.list().iter().map(|one| one.event.to_string()));
        assert_eq!(texts, ["was paused for 12.00 s"]);
        assert_eq!(events.client_log.entries(Path::new("/dev/null")).count(), 1);
    }

    #[test]
    fn thread_that_woke_early_is_not_missed() {
        let events = Events::default();
        let due = Instant::now() + 3600 * SECOND;
        events.sleep(due, || {});
        assert_eq!(events.last_pause(due + 12 * SECOND), None);
    }
}

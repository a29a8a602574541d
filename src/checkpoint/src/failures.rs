//! Raises an alarm for a background task that keeps failing. Java only logs such failures.

use std::cell::Cell;
use std::time::{Duration, Instant};

use storage::StorageError;
use telemetry::alarms::{Alarm, AlarmKind, Alarms};

/// A task that fails again after this long, without a success in between, raises its alarm. A
/// passing shortage does not.
const FAILING_MAX: Duration = Duration::from_secs(20);

/// The alarm of one task.
pub(crate) struct FailureAlarm<'a> {
    alarms: &'a Alarms,
    kind: AlarmKind,
    /// What fails, in the plural.
    task: &'static str,
    consequence: &'static str,
    failing_since: Cell<Option<Instant>>,
    /// Two tasks may share a kind, and one must not clear an alarm that only the other has raised.
    is_raised: Cell<bool>,
}

impl<'a> FailureAlarm<'a> {
    pub(crate) fn new(
        alarms: &'a Alarms,
        kind: AlarmKind,
        task: &'static str,
        consequence: &'static str,
    ) -> Self {
        FailureAlarm {
            alarms,
            kind,
            task,
            consequence,
            failing_since: Cell::new(None),
            is_raised: Cell::new(false),
        }
    }

    pub(crate) fn note_failure(&self, error: &StorageError, now: Instant) {
        let since = self.failing_since.get().unwrap_or(now);
        self.failing_since.set(Some(since));

        if now - since >= FAILING_MAX {
            let text = format!(
                "{} keep failing: {}. {}. Remove the cause: the server tries again by itself",
                self.task,
                error.cause(),
                self.consequence
            );
            self.alarms.raise(Alarm::new(self.kind, text));
            self.is_raised.set(true);
        }
    }

    pub(crate) fn clear(&self) {
        self.failing_since.set(None);
        if self.is_raised.take() {
            self.alarms.clear(self.kind);
        }
    }
}

//! Raises an alarm for a background task that keeps failing. Java only logs such failures.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use storage::StorageError;
use telemetry::alarms::{AlarmKind, Alarms};

/// A task that fails again after this long, without a success in between, raises its alarm. A
/// passing shortage does not.
const FAILING_MAX: Duration = Duration::from_secs(20);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Task {
    Checkpoint,
    /// Shares the alarm of `Checkpoint`. It is a task of its own, because a successful checkpoint
    /// follows each failed compaction.
    Compaction,
    Snapshot,
    Purge,
}

impl Task {
    fn alarm(self) -> AlarmKind {
        match self {
            Task::Checkpoint | Task::Compaction => AlarmKind::CheckpointsFailing,
            Task::Snapshot => AlarmKind::SnapshotsFailing,
            Task::Purge => AlarmKind::PurgesFailing,
        }
    }

    fn alarm_text(self, error: &StorageError) -> String {
        let (tasks, consequence) = match self {
            Task::Checkpoint => (
                "checkpoints",
                "No data is at risk, but a start takes longer",
            ),
            Task::Compaction => (
                "compactions",
                "No data is at risk, but the server writes its whole tree after each failure",
            ),
            Task::Snapshot => (
                "snapshots",
                "The log cannot be purged, and will fill the disk",
            ),
            Task::Purge => ("purges", "Old snapshots and logs will fill the disk"),
        };

        format!(
            "{tasks} keep failing: {}. {consequence}. Remove the cause: the server tries again by \
             itself",
            error.cause()
        )
    }
}

/// The failures of a task since its last success.
struct Streak {
    since: Instant,
    /// Set once the streak has lasted for [`FAILING_MAX`].
    alarm_text: Option<String>,
}

/// Keeps an alarm raised for as long as one of its tasks keeps failing.
pub(crate) struct Failures<'a> {
    alarms: &'a Alarms,
    streaks: RefCell<BTreeMap<Task, Streak>>,
}

impl<'a> Failures<'a> {
    pub(crate) fn new(alarms: &'a Alarms) -> Self {
        Failures {
            alarms,
            streaks: RefCell::default(),
        }
    }

    pub(crate) fn record(&self, task: Task, error: &StorageError, now: Instant) {
        let since = self.streaks.borrow().get(&task).map_or(now, |s| s.since);
        let alarm_text = (now - since >= FAILING_MAX).then(|| task.alarm_text(error));

        let streak = Streak { since, alarm_text };
        self.streaks.borrow_mut().insert(task, streak);
        self.update(task.alarm());
    }

    pub(crate) fn clear(&self, task: Task) {
        let was_failing = self.streaks.borrow_mut().remove(&task).is_some();
        if was_failing {
            self.update(task.alarm());
        }
    }

    fn update(&self, kind: AlarmKind) {
        let streaks = self.streaks.borrow();
        let text = streaks
            .iter()
            .filter(|(task, _)| task.alarm() == kind)
            .find_map(|(_, streak)| streak.alarm_text.clone());
        self.alarms.set(kind, text);
    }
}

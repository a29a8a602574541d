//! The file `last-repair`: the number of a member's self-repairs, and the time and cause of the
//! last one.
//!
//! A repair can hide a bug or a failing disk, so there is at most one an hour.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use base::atomic_file;
use base::locks::Mutex;
use base::time::WallTime;

use crate::StorageError;

const INTERVAL_MIN: Duration = Duration::from_hours(1);
const LAST_REPAIR: &str = "last-repair";

/// The durable record of this member's repairs, of damaged files and of a diverged tree alike.
#[derive(Clone, Debug)]
pub struct Repairs {
    pub(crate) path: PathBuf,
    last: Arc<Mutex<Option<LastRepair>>>,
}

/// When and why the member last repaired itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LastRepair {
    /// The number of repairs in this data directory.
    pub count: u64,
    pub time: WallTime,
    pub why: String,
}

impl LastRepair {
    /// The time since the repair. A time in the future counts by its distance too, so that a wrong
    /// clock cannot forbid repairs for long.
    pub fn age(&self) -> Duration {
        WallTime::now().abs_diff(self.time)
    }

    fn parse(text: &str) -> Option<LastRepair> {
        let mut lines = text.splitn(3, '\n');
        Some(LastRepair {
            count: lines.next()?.parse().ok()?,
            time: WallTime::from_millis(lines.next()?.parse().ok()?),
            why: lines.next()?.trim().to_owned(),
        })
    }
}

impl Repairs {
    /// Reads the record beside the state's directory. A damaged record counts as none.
    pub(crate) fn read(state: &Path) -> Repairs {
        let path = state.with_file_name(LAST_REPAIR);
        let text = fs::read_to_string(&path).unwrap_or_default();
        let last = Arc::new(Mutex::new(LastRepair::parse(&text)));
        Repairs { path, last }
    }

    pub fn last(&self) -> Option<LastRepair> {
        self.last.lock().clone()
    }

    /// The time until the next repair is allowed. Does not touch the disk.
    pub fn wait(&self) -> Duration {
        let age = self.last.lock().as_ref().map(LastRepair::age);
        age.map_or(Duration::ZERO, |age| INTERVAL_MIN.saturating_sub(age))
    }

    /// Counts and logs a repair. Durable on return.
    pub fn record(&self, why: &str) -> Result<LastRepair, StorageError> {
        let count = self.last().map_or(0, |last| last.count).saturating_add(1);
        let time = WallTime::now();
        let why = why.to_owned();

        let text = format!("{count}\n{}\n{why}\n", time.as_millis());
        atomic_file::replace(&self.path, text.as_bytes())
            .map_err(|e| StorageError::io("writing", &self.path, e))?;

        tracing::error!(
            "self-repair number {count}: {why}. This member replaces its data with a snapshot from the leader"
        );
        let last = LastRepair { count, time, why };
        *self.last.lock() = Some(last.clone());
        Ok(last)
    }
}

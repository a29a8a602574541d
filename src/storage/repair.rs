//! Self-repair: a member whose files are damaged leaves them in place, and runs on empty interim stores.
//!
//! The member counts as one that has lost data, and so does not vote and asks for a snapshot. Only the install of that
//! snapshot moves the damaged stores into the quarantine. Until then nothing but the accepted epoch is written: the
//! tools still find the data, and the next startup judges the files anew. Damage that a running server finds is
//! written to a file, and the process restarts.
//!
//! ```text
//! <dataDir>/ferrokeeper/last-repair     the number of repairs, and the time and cause of the last one
//! <dataDir>/ferrokeeper/interim-state/  the empty state; `interim-log` is in dataLogDir
//! <dataDir>/ferrokeeper/damage          what a running server found; in dataLogDir if the damage is in the log
//! ```
//! A repair can hide a bug or a failing disk, so there is at most one an hour. A full disk, a permission, a lock
//! and a newer format are not damage. Java refuses to start on damaged files.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use base::locks::Mutex;
use base::timestamp::wall_ms;
use base::{atomic_file, hooks};

use crate::mark::AckMark;
use crate::{Epochs, Restore, Storage, StorageConfig, StorageError, epochs, layout, quarantine};

const INTERVAL_MIN: Duration = Duration::from_secs(3600);
const LAST_REPAIR: &str = "last-repair";
const DAMAGE: &str = "damage";

/// Like [`crate::open`], but opens interim stores in place of damaged ones. Only for a member that can get the data
/// from another voter. `new_target` is called for each attempt.
pub fn open<R: Restore>(
    config: &StorageConfig,
    new_target: impl Fn() -> R,
) -> Result<(Storage, R), StorageError> {
    let (log, state) = layout::roots(config);
    let mut target = new_target();
    let damage =
        match take_report(&log, &state).map_or_else(|| crate::open(config, &mut target), Err) {
            Ok(storage) => return Ok((storage, target)),
            // The state's volume is not mounted, or no other member has ever had this data.
            Err(error) if !epochs::exist(&state) => return Err(error),
            Err(error) => layout::damage(config, error)?,
        };
    let repairs = Repairs::read(&state);
    let wait = repairs.wait();
    if !wait.is_zero() {
        return Err(StorageError::RepairedRecently {
            damage,
            minutes: wait.as_secs().div_ceil(60),
            record: repairs.path,
        });
    }
    hooks::reached("self-repair");
    target = new_target();
    Ok((open_interim(config, damage, &mut target)?, target))
}

/// Opens empty stores beside the existing ones. The next install must call [`crate::Install::replace_damaged`].
pub fn open_interim(
    config: &StorageConfig,
    damage: String,
    into: &mut dyn Restore,
) -> Result<Storage, StorageError> {
    let layout = layout::claim(config)?;
    let [log, state] = interim_dirs(&layout.log, &layout.state);
    for dir in [&log, &state] {
        let created = quarantine::remove(dir).and_then(|()| fs::create_dir(dir));
        created.map_err(|e| StorageError::io("creating", dir, e))?;
    }
    AckMark::create(&log, 0)?;
    let epochs = Epochs::interim(&layout.state)?;
    let storage = crate::open_stores(config, layout, (log, state), epochs, into)?;
    *storage.places.damage.lock() = Some(damage);
    Ok(storage)
}

pub(super) fn interim_dirs(log: &Path, state: &Path) -> [PathBuf; 2] {
    [
        log.with_file_name("interim-log"),
        state.with_file_name("interim-state"),
    ]
}

static RESTART: OnceLock<Box<dyn Fn() + Send + Sync>> = OnceLock::new();

/// Makes [`crate::fatal`] call `restart` after damage, instead of exiting. `restart` must replace or end the process.
pub fn restart_after_damage(restart: impl Fn() + Send + Sync + 'static) {
    RESTART.get_or_init(|| Box::new(restart));
}

/// If `error` is damage, tells the next startup, which may not read the damaged block. Then restarts, if possible.
pub(super) fn report(error: &StorageError) {
    let (StorageError::Damaged { place, .. }, Some(damage)) = (error, error.damage()) else {
        return;
    };
    let is_root =
        |dir: &&Path| dir.ends_with("ferrokeeper/log") || dir.ends_with("ferrokeeper/state");
    let Some(root) = place.ancestors().find(is_root) else {
        return;
    };
    if atomic_file::replace(&root.with_file_name(DAMAGE), damage.as_bytes()).is_ok()
        && let Some(restart) = RESTART.get()
    {
        tracing::error!("restarting for a self-repair: {damage}");
        restart();
    }
}

/// Removes and returns what [`report`] has written. A report counts once, so restarts cannot loop.
pub(super) fn take_report(log: &Path, state: &Path) -> Option<StorageError> {
    [log, state].into_iter().find_map(|root| {
        let path = root.with_file_name(DAMAGE);
        let text = fs::read(&path).ok()?;
        // If the removal fails, so does a repair.
        let _ = atomic_file::remove(&path);
        let text = String::from_utf8_lossy(&text);
        let why = format!("the previous run found that {text}");
        Some(StorageError::damaged("the data", root.parent()?, why))
    })
}

/// The durable record of this member's repairs, of damaged files and of a diverged tree alike.
#[derive(Clone, Debug)]
pub struct Repairs {
    path: PathBuf,
    last: Arc<Mutex<Option<LastRepair>>>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LastRepair {
    /// The number of repairs in this data directory.
    pub count: u64,
    pub unix_ms: i64,
    pub why: String,
}

impl LastRepair {
    /// A time in the future counts by its distance too, so that a wrong clock cannot forbid repairs for long.
    pub fn age(&self) -> Duration {
        Duration::from_millis(wall_ms().abs_diff(self.unix_ms))
    }

    fn parse(text: &str) -> Option<LastRepair> {
        let mut lines = text.splitn(3, '\n');
        Some(LastRepair {
            count: lines.next()?.parse().ok()?,
            unix_ms: lines.next()?.parse().ok()?,
            why: lines.next()?.trim().to_owned(),
        })
    }
}

impl Repairs {
    /// A damaged record counts as none.
    pub(super) fn read(state: &Path) -> Repairs {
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
        let (unix_ms, why) = (wall_ms(), why.to_owned());
        let text = format!("{count}\n{unix_ms}\n{why}\n");
        atomic_file::replace(&self.path, text.as_bytes())
            .map_err(|e| StorageError::io("writing", &self.path, e))?;
        tracing::error!(
            "self-repair number {count}: {why}. This member replaces its data with a snapshot from the leader"
        );
        let last = LastRepair {
            count,
            unix_ms,
            why,
        };
        *self.last.lock() = Some(last.clone());
        Ok(last)
    }
}

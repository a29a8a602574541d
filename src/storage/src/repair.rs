//! Self-repair: a member whose files are damaged leaves them in place, and runs with an empty tree and an interim log.
//!
//! The member counts as one that has lost data, and so does not vote and asks for a snapshot. Only the install of that
//! snapshot moves the damaged files into the quarantine. Until then nothing but the accepted epoch is written: the
//! tools still find the data, and the next startup judges the files anew. A running member restarts if it finds damage
//! that it cannot repair from memory.
//!
//! ```text
//! <dataDir>/ferrokeeper/last-repair     the number of repairs, and the time and cause of the last one
//! <dataLogDir>/ferrokeeper/interim/     the interim log
//! ```
//! A repair can hide a bug or a failing disk, so there is at most one an hour. A full disk, a permission, a lock
//! and another format are not damage. Java refuses to start on damaged files.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use base::locks::Mutex;
use base::time::WallTime;
use base::{atomic_file, hooks};
use datatree::tree::Tree;

use crate::layout::{self, Directory, Layout};
use crate::log::Table;
use crate::{
    Epochs, Files, Log, LogHandle, Opened, State, Storage, StorageConfig, StorageError, epochs,
};

const INTERVAL_MIN: Duration = Duration::from_secs(3600);
const LAST_REPAIR: &str = "last-repair";

/// Like [`crate::open`], but opens an interim log in place of damaged files. Only for a member that can get the data
/// from another voter.
pub fn open(config: &StorageConfig) -> Result<(Storage, Tree), StorageError> {
    let dir = Directory::for_data(&config.data_dir);
    // Deleting `version-2` is how operators reset a member.
    let is_reset = !layout::has_files(config);
    let damage = match crate::open(config) {
        Err(error) if is_reset || epochs::was_member(&dir) => error.damage().ok_or(error)?,
        opened => return opened,
    };
    let repairs = Repairs::read(&dir.own);
    let wait = repairs.wait();
    if !wait.is_zero() && !is_reset {
        return Err(StorageError::RepairedRecently {
            damage,
            minutes: wait.as_secs().div_ceil(60),
            record: repairs.path,
        });
    }
    hooks::reached("self-repair");
    open_interim(config, damage)
}

/// Opens an empty log beside the existing files. The next install must call [`crate::Install::replace_damaged`].
pub fn open_interim(
    config: &StorageConfig,
    damage: String,
) -> Result<(Storage, Tree), StorageError> {
    let locks = Arc::new(layout::claim(config)?);
    let dir = interim_dir(config);
    layout::remove(&dir).map_err(|e| StorageError::io("removing", &dir, e))?;
    let interim = Layout {
        data: Directory::for_data(&dir),
        log: Directory::for_logs(&dir),
    };
    let log = Log::open(
        LogHandle::new(Table::default(), config),
        &interim,
        Arc::clone(&locks),
    )?;
    let epochs = Epochs::interim(&config.data_dir)?;
    let files = Files::new(config, log.handle(), &epochs, locks)?;
    *files.0.damage.lock() = Some(damage);
    let storage = Storage {
        log,
        state: State::new(&files, None),
        epochs,
        files,
        opened: Opened::default(),
    };
    Ok((storage, config.tree(Tree::new)))
}

pub(super) fn interim_dir(config: &StorageConfig) -> PathBuf {
    config.data_log_dir.join("ferrokeeper/interim")
}

static RESTART: OnceLock<Box<dyn Fn() + Send + Sync>> = OnceLock::new();

/// Makes [`crate::fatal`] call `restart` after damage, instead of exiting. `restart` must replace or end the process.
pub fn restart_after_damage(restart: impl Fn() + Send + Sync + 'static) {
    RESTART.get_or_init(|| Box::new(restart));
}

pub(super) fn restart_if_damage(error: &StorageError) {
    if let (Some(damage), Some(restart)) = (error.damage(), RESTART.get()) {
        tracing::error!("restarting for a self-repair: {damage}");
        restart();
    }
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
    pub time: WallTime,
    pub why: String,
}

impl LastRepair {
    /// A time in the future counts by its distance too, so that a wrong clock cannot forbid repairs for long.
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

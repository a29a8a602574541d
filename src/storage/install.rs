//! Snapshot install: atomically replaces the state and the log with a complete new tree.
//!
//! ```text
//! <state>/generation        the number N of the stores in use; no such file: 0
//! <state>/N/db/             the state; for generation 0 it is <state>/db/
//! <log>/N/                  ack-mark purge-mark db/; for generation 0 all of it is in <log>/
//! ```
//! The new stores are built under the next generation number. Durably replacing the `generation` file switches both at
//! once: a crash leaves either the old stores or the new ones, and the next startup removes the unused ones. The new
//! log starts after the snapshot, so no entry of the old log can be sent as a continuation of the snapshot
//! (ZOOKEEPER-2846). Corresponds to how Java's `Learner` and `ZKDatabase` handle a snapshot from the leader.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use base::atomic_file;
use base::locks::Mutex;

use crate::batch::CheckpointBatch;
use crate::disk_budget::DiskBudget;
use crate::error::StorageError;
use crate::layout::Locks;
use crate::log::Log;
use crate::quarantine::{self, Quarantined, Reason};
use crate::repair::{self, Repairs};
use crate::state::{Checkpoint, Pace, State};
use crate::{Epochs, StorageConfig, layout, mark};

const GENERATION: &str = "generation";
/// The files and directories of generation 0. They live directly in the root, whereas later generations each have a
/// subdirectory.
const FIRST: [&str; 5] = ["db", "tables", "ack-mark", "ack-mark.tmp", "purge-mark"];

/// The root directories of this server's stores, needed to install new stores.
#[derive(Clone)]
pub struct StoreDirs {
    pub(super) log: PathBuf,
    pub(super) state: PathBuf,
    pub(super) config: StorageConfig,
    pub(super) locks: Arc<Locks>,
    pub(super) repairs: Repairs,
    pub(super) damage: Arc<Mutex<Option<String>>>,
}

/// Returns the directories of the current generation and removes all other generations.
pub(super) fn current(log: &Path, state: &Path) -> Result<(PathBuf, PathBuf), StorageError> {
    let generation = read(state)?;
    // If the current generation is missing, another one may hold the only copy of the data. In that case remove nothing
    // and let the open fail.
    let is_there = store(log, generation).join("ack-mark").exists()
        && store(state, generation).join("db").exists();
    if is_there && let Err(e) = retire_others(log, state, generation) {
        let (log, state) = (log.display(), state.display());
        tracing::warn!("cannot remove obsolete stores in {log} and {state}: {e}");
    }
    Ok((store(log, generation), store(state, generation)))
}

/// Like `current`, but for readers: removes nothing.
pub(super) fn in_use(log: &Path, state: &Path) -> Result<(PathBuf, PathBuf), StorageError> {
    let generation = read(state)?;
    Ok((store(log, generation), store(state, generation)))
}

/// Like `in_use`, but the `generation` file may be wrong. Of several generations, the later ones are aborted installs.
pub(super) fn likely_in_use(log: &Path, state: &Path) -> (PathBuf, PathBuf) {
    let existing = [generations(state), generations(log)].concat();
    let named = read(state)
        .ok()
        .filter(|named| store(state, *named).join("db").exists());
    let generation = named.or(existing.first().copied()).unwrap_or(0);
    (store(log, generation), store(state, generation))
}

/// The generations that have a database in `root`, oldest first.
fn generations(root: &Path) -> Vec<u64> {
    let entries = fs::read_dir(root).into_iter().flatten().flatten();
    let numbers = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    let mut found: Vec<u64> = numbers.chain([0]).collect();
    found.retain(|number| store(root, *number).join("db").exists());
    found.sort_unstable();
    found
}

fn read(state: &Path) -> Result<u64, StorageError> {
    let path = state.join(GENERATION);
    let content = atomic_file::read(&path).map_err(|e| StorageError::io("reading", &path, e))?;
    let Some(content) = content else {
        return Ok(0);
    };
    let text = String::from_utf8_lossy(&content);
    text.trim().parse().map_err(|_| {
        StorageError::damaged(
            "the state",
            &path,
            "the generation file does not contain a number",
        )
    })
}

fn store(root: &Path, generation: u64) -> PathBuf {
    match generation {
        0 => root.to_path_buf(),
        n => root.join(n.to_string()),
    }
}

/// Removes all generations but `generation`, or moves them into the copy that [`Install::keep_old`] asked for.
fn retire_others(log: &Path, state: &Path, generation: u64) -> io::Result<()> {
    for reason in [Reason::Damaged, Reason::Diverged, Reason::Replaced] {
        let copy = Quarantined::of(log, state, reason);
        if !copy.is_incomplete() {
            continue;
        }
        if read(&copy.counterpart(state)).is_ok_and(|old| old == generation) {
            // The process ended before the switch.
            copy.discard()?;
        } else {
            for root in [log, state] {
                for entry in others(root, generation)? {
                    copy.take(root, &entry)?;
                }
            }
            copy.finish()?;
        }
    }
    for dir in repair::interim_dirs(log, state) {
        quarantine::remove(&dir)?;
    }
    for root in [log, state] {
        for entry in others(root, generation)? {
            quarantine::remove(&entry)?;
        }
    }
    Ok(())
}

/// The files and directories in `root` that belong to another generation.
fn others(root: &Path, generation: u64) -> io::Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(root)? {
        let entry = entry?;
        let name = entry.file_name();
        let Some(name) = name.to_str() else { continue };
        let is_other = match name.parse::<u64>() {
            Ok(number) => number != generation,
            Err(_) => generation != 0 && FIRST.contains(&name),
        };
        if is_other {
            found.push(entry.path());
        }
    }
    found.sort();
    Ok(found)
}

/// A new generation of stores under construction.
pub struct Install {
    places: StoreDirs,
    generation: u64,
    zxid: i64,
    /// Taken by [`Install::switch`].
    stores: Option<(Log, State)>,
}

impl StoreDirs {
    pub fn repairs(&self) -> &Repairs {
        &self.repairs
    }

    /// Whether the quarantine has a copy for this reason.
    pub fn has_copy(&self, reason: Reason) -> bool {
        Quarantined::of(&self.log, &self.state, reason).exists()
    }

    /// What is wrong with the server's stores, while interim stores stand in for them.
    pub fn damage(&self) -> Option<String> {
        self.damage.lock().clone()
    }

    fn next_generation(&self) -> Result<u64, StorageError> {
        if self.damage().is_none() {
            return Ok(read(&self.state)? + 1);
        }
        // Any generation may hold the data.
        let existing = [generations(&self.state), generations(&self.log)].concat();
        Ok(existing
            .into_iter()
            .chain(read(&self.state))
            .max()
            .unwrap_or(0)
            + 1)
    }

    /// Creates new stores for a tree at `zxid`. They take effect with [`Install::switch`].
    pub fn begin_install(&self, zxid: i64) -> Result<Install, StorageError> {
        let generation = self.next_generation()?;
        let (log_dir, state_dir) = (store(&self.log, generation), store(&self.state, generation));
        for dir in [&log_dir, &state_dir] {
            // Remove leftovers of an aborted install.
            quarantine::remove(dir)
                .and_then(|()| fs::create_dir(dir))
                .and_then(|()| atomic_file::sync_parent(dir))
                .map_err(|e| StorageError::io("creating", dir, e))?;
        }
        // The new log is complete after this zxid and holds nothing earlier.
        mark::write_purged(&log_dir, zxid)?;
        mark::AckMark::create(&log_dir, zxid)?;
        let (locks, room) = (Arc::clone(&self.locks), DiskBudget::of(&self.log));
        room.clear_out_of_space();
        let log = Log::open(&log_dir, &self.config, locks, room)?;
        let state = self.open_state(generation, &log, Pace::Fast)?;
        Ok(Install {
            places: self.clone(),
            generation,
            zxid,
            stores: Some((log, state)),
        })
    }

    fn open_state(&self, generation: u64, log: &Log, pace: Pace) -> Result<State, StorageError> {
        let locks = Arc::clone(&self.locks);
        let (dir, room) = (store(&self.state, generation), DiskBudget::of(&self.state));
        State::open(&dir, room, log.handle(), locks, pace)
    }
}

impl Install {
    pub fn zxid(&self) -> i64 {
        self.zxid
    }

    /// Makes [`Install::switch`] move the old stores into the quarantine. `why` follows the word "because".
    pub fn keep_old(&self, reason: Reason, why: &str) -> Result<(), StorageError> {
        let StoreDirs { log, state, .. } = &self.places;
        let begun = Quarantined::of(log, state, reason).begin(why);
        begun.map_err(|e| StorageError::io("quarantining the data", state, e))
    }

    /// If interim stores are in use, gives up the damaged ones. Call when the new stores are complete.
    pub fn replace_damaged(&self, epochs: &mut Epochs) -> Result<(), StorageError> {
        let Some(damage) = self.places.damage() else {
            return Ok(());
        };
        self.keep_old(Reason::Damaged, &damage)?;
        epochs.end_interim()
    }

    /// Starts writing the tree as a single checkpoint.
    pub fn begin(&self) -> Result<Checkpoint<'_>, StorageError> {
        match &self.stores {
            Some((_, state)) => state.begin(self.zxid, 0),
            None => unreachable!("the stores are taken by `switch`, which takes `self`"),
        }
    }

    /// Appends a group that follows the tree to the new log. See `Log::append`.
    pub fn append(&mut self, last_zxid: i64, group: &[u8]) -> Result<(), StorageError> {
        match &mut self.stores {
            Some((log, _)) => log.append(last_zxid, group).map(drop),
            None => unreachable!("the stores are taken by `switch`, which takes `self`"),
        }
    }

    /// Durably switches to the new stores and removes the old ones. Afterwards `log`, `state` and all log handles refer
    /// to the new stores. The caller borrows `log` from the log writer, so no append runs concurrently. After an error
    /// the process must stop: the next startup finds either the old stores or the new ones.
    pub fn switch(mut self, log: &mut Log, state: &State) -> Result<(), StorageError> {
        let Some((new_log, new_state)) = self.stores.take() else {
            unreachable!("the stores are taken here only");
        };
        new_state.write(CheckpointBatch::new(self.zxid))?;
        assert_eq!(
            new_state.durable_zxid(),
            self.zxid,
            "the new state is at the snapshot's zxid"
        );
        // The state was opened without a rate limit. Reopen with a limit, to leave disk bandwidth for the log.
        drop(new_state);
        let new_state = self
            .places
            .open_state(self.generation, &new_log, Pace::Background)?;
        let (log_root, state_root) = (&self.places.log, &self.places.state);
        let path = state_root.join(GENERATION);
        atomic_file::replace(&path, format!("{}\n", self.generation).as_bytes())
            .map_err(|e| StorageError::io("writing", &path, e))?;
        state.replace(new_state, || log.replace(new_log));
        if let Err(e) = retire_others(log_root, state_root, self.generation) {
            let (log, state) = (log_root.display(), state_root.display());
            tracing::warn!("cannot remove the old stores in {log} and {state}: {e}");
        }
        // After the switch, so that the old stores never pass for a pair.
        if self.places.damage.lock().take().is_some() {
            layout::make_pair(log_root, state_root)?;
        }
        if self.places.config.warm_log {
            log.warm();
        }
        Ok(())
    }
}

impl Drop for Install {
    /// Removes the new stores if the install was aborted.
    fn drop(&mut self) {
        if self.stores.take().is_some() {
            for root in [&self.places.log, &self.places.state] {
                let dir = store(root, self.generation);
                if let Err(e) = fs::remove_dir_all(&dir) {
                    tracing::warn!("cannot remove {}: {e}", dir.display());
                }
            }
        }
    }
}

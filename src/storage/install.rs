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

use crate::batch::CheckpointBatch;
use crate::disk_budget::DiskBudget;
use crate::error::{ADVICE_DAMAGED, StorageError};
use crate::layout::Locks;
use crate::log::Log;
use crate::quarantine::{self, Quarantined, Reason};
use crate::repair::Repairs;
use crate::state::{Checkpoint, Pace, State};
use crate::{StorageConfig, mark};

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
}

/// Returns the directories of the current generation and removes all other generations.
pub(super) fn current(log: &Path, state: &Path) -> Result<(PathBuf, PathBuf), StorageError> {
    let generation = read(state)?;
    // If the current generation is missing, another one may hold the only copy of the data. In that case remove nothing
    // and let the open fail.
    let is_there = store(log, generation).join("ack-mark").exists();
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

fn read(state: &Path) -> Result<u64, StorageError> {
    let path = state.join(GENERATION);
    let content = atomic_file::read(&path).map_err(|e| StorageError::io("reading", &path, e))?;
    let Some(content) = content else {
        return Ok(0);
    };
    let text = String::from_utf8_lossy(&content);
    text.trim().parse().map_err(|_| StorageError::Damaged {
        what: "the state",
        place: path,
        why: "the generation file does not contain a number".to_owned(),
        advice: ADVICE_DAMAGED,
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
    for reason in [Reason::Diverged, Reason::Replaced] {
        let copy = Quarantined::of(log, state, reason);
        if !copy.is_incomplete() {
            continue;
        }
        if read(&copy.counterpart(state)).is_ok_and(|old| old == generation) {
            // The process ended before the switch.
            copy.discard()?;
        } else if let Err(e) = move_others(&copy, [log, state], generation) {
            tracing::warn!("cannot keep the previous data: {e}");
            copy.discard()?;
        }
    }
    for root in [log, state] {
        for entry in others(root, generation)? {
            quarantine::remove(&entry)?;
        }
    }
    Ok(())
}

fn move_others(copy: &Quarantined, roots: [&Path; 2], generation: u64) -> io::Result<()> {
    for root in roots {
        for entry in others(root, generation)? {
            copy.take(root, &entry)?;
        }
    }
    copy.finish()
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
    keeps_old: Option<(Reason, String)>,
}

impl StoreDirs {
    pub fn repairs(&self) -> &Repairs {
        &self.repairs
    }

    /// Whether the quarantine has a copy for this reason.
    pub fn has_copy(&self, reason: Reason) -> bool {
        Quarantined::of(&self.log, &self.state, reason).exists()
    }

    /// Deletes the copies in the quarantine if a new state of `bytes` might not fit otherwise.
    pub fn make_space_for(&self, bytes: u64) {
        for (root, bytes) in [(&self.state, bytes), (&self.log, 0)] {
            let room = DiskBudget::of(root);
            if !room.has_space_for(bytes) {
                room.release_quarantine();
            }
        }
    }

    /// Creates new stores for a tree at `zxid`. They take effect with [`Install::switch`].
    pub fn begin_install(&self, zxid: i64) -> Result<Install, StorageError> {
        let in_use = read(&self.state)?;
        let generation = in_use + 1;
        let (log_dir, state_dir) = (store(&self.log, generation), store(&self.state, generation));
        for dir in [&log_dir, &state_dir] {
            // Remove leftovers of an aborted install.
            let removed = match fs::remove_dir_all(dir) {
                Err(e) if e.kind() == std::io::ErrorKind::NotFound => Ok(()),
                removed => removed,
            };
            removed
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
            keeps_old: None,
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
    pub fn keep_old(&mut self, reason: Reason, why: &str) {
        self.keeps_old = Some((reason, why.to_owned()));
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
        if let Some((reason, why)) = &self.keeps_old
            && let Err(e) = Quarantined::of(log_root, state_root, *reason).begin(why)
        {
            tracing::warn!("cannot keep the previous data, although {why}: {e}");
        }
        let path = state_root.join(GENERATION);
        atomic_file::replace(&path, format!("{}\n", self.generation).as_bytes())
            .map_err(|e| StorageError::io("writing", &path, e))?;
        state.replace(new_state, || log.replace(new_log));
        if let Err(e) = retire_others(log_root, state_root, self.generation) {
            let (log, state) = (log_root.display(), state_root.display());
            tracing::warn!("cannot remove the old stores in {log} and {state}: {e}");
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

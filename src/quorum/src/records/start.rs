//! Reads the records at startup, and decides whether the member starts lost.

use std::path::Path;
use std::sync::Arc;

use base::atomic_file;
use base::ids::{Epoch, ServerId, Zxid};
use base::locks::Mutex;
use config::Config;
use pipeline::Pipeline;
use storage::{Epochs, INITIALIZE, LogHandle, StorageError, java, quarantine};
use zab::{Durable, LogShape, identity};

use super::{ConfigFiles, Records, SharedEpochs, Stores};
use crate::JoinError;
use crate::jitter::fresh_identity;

impl Records {
    /// Reads the member's records. Also returns the durable state from which the state machine
    /// starts. `has_dropped_version` says that `config` comes from [`without_discarded_version`].
    pub(crate) fn open(
        config: &Config,
        id: ServerId,
        pipeline: &Pipeline,
        mut stores: Stores,
        has_dropped_version: bool,
    ) -> Result<(Arc<Records>, Durable), JoinError> {
        let mut config_files = ConfigFiles::open(config, id)?;
        if has_dropped_version && let Some(files) = &mut config_files {
            files.discard_lists_at_next_write(config);
        }

        let delivered = pipeline.context().tree.read().applied_zxid();
        start_as_member(&mut stores)?;
        let durable = read_durable(config, config_files.as_ref(), &mut stores, delivered)?;

        let records = Records {
            context: pipeline.context().clone(),
            replica: pipeline.replica(),
            unmarked_log_end: (!stores.epochs.has_commit_mark()).then(|| stores.log.last_zxid()),
            timeline_at_start: durable.record.timeline.clone(),
            log: stores.log,
            state: stores.state,
            files: stores.files,
            epochs: SharedEpochs::new(stores.epochs),
            config_files: config_files.map(Mutex::new),
        };
        Ok((Arc::new(records), durable))
    }
}

/// Returns a copy of `config` whose list of members has version 0, as after `recover --empty`, if
/// the operator has deleted this member's `version-2`. Returns `None` if `config` applies as it is.
///
/// The list belongs to the deleted history. If that was a recovery which has been given up, the
/// list's version is above that of the intact members, which would adopt the list. Under version 0
/// the lines are only addresses to dial. The files keep the version until the member has another
/// list.
///
/// The directory `ferrokeeper` shows that `version-2` was deleted. A blank disk may be an accident,
/// so there the list keeps its version, and may be the only news of a reconfiguration for a member
/// that lags.
pub(crate) fn without_discarded_version(config: &Config, stores: &Stores) -> Option<Config> {
    let has_version = config.membership.version > Zxid::ZERO || config.last_seen.is_some();
    let is_deleted = || {
        let has_lost_files = match stores.files.damage() {
            Some(_) => java::files(&config.data_dir).is_empty(),
            // A member that has joined, and never got the data, misses no files.
            None => {
                stores.log.last_zxid() == Zxid::ZERO && quarantine::dir(&config.data_dir).exists()
            }
        };
        has_lost_files && stores.epochs.record().identity.is_none()
    };
    if !(config.reconfig_enabled && has_version && is_deleted()) {
        return None;
    }

    tracing::info!("the data was deleted: this member will adopt the others' list of members");
    let mut config = config.clone();
    config.membership.version = Zxid::ZERO;
    config.last_seen = None;
    Some(config)
}

/// Reads the durable state from which the state machine starts. Also raises the accepted epoch on
/// disk, if the current epoch, the log or a configuration's version has a higher epoch.
///
/// A missing epoch file defaults to the epoch of the last transaction. That epoch can also be
/// higher than the files say, because a standalone server's counter overflows into the next epoch.
fn read_durable(
    config: &Config,
    config_files: Option<&ConfigFiles>,
    stores: &mut Stores,
    delivered: Zxid,
) -> Result<Durable, JoinError> {
    let log = shape(&stores.log)?;
    let epochs = &mut stores.epochs;
    let of_log = log.last().epoch();
    let current_epoch = epochs.current().unwrap_or(of_log);

    // The data may have been wiped while the dynamic configuration files were kept. The next
    // reconfiguration needs a higher version than theirs.
    let seen = config
        .last_seen
        .as_ref()
        .map_or(Zxid::ZERO, |seen| seen.version);
    let fixed = config_files.map_or(Zxid::ZERO, |files| files.fixed_version(config));
    let of_config = config.membership.version.max(seen).max(fixed).epoch();
    let accepted_epoch = epochs.accepted().unwrap_or(of_log);
    let accepted_epoch = accepted_epoch.max(current_epoch).max(of_log).max(of_config);

    let dir = &config.data_log_dir;
    let autocreate = config.db_autocreate;
    let starts_lost = starts_lost(dir, autocreate, epochs, &log)?;
    let durable = Durable {
        accepted_epoch,
        current_epoch,
        delivered,
        is_restored: epochs.is_restored(),
        record: epochs.record().clone(),
        starts_lost,
        // The file `initialize` has been replaced by this epoch.
        is_declared_new: epochs.current() == Some(Epoch::ZERO) && log.last() == Zxid::ZERO,
        log,
    };

    // The state machine does not write an already accepted epoch, and the file must never be below
    // the current epoch.
    if accepted_epoch > epochs.accepted().unwrap_or(Epoch::ZERO) {
        epochs.set_accepted(accepted_epoch)?;
    }
    Ok(durable)
}

/// The zxid ranges in the log.
fn shape(log: &LogHandle) -> Result<LogShape, JoinError> {
    let runs = log.runs();
    LogShape::read(runs.base, runs.runs)
        .map_err(|gap| JoinError::Ensemble(format!("the transaction log has a gap: {gap}")))
}

/// Whether this server may have lost data that it voted for: the log is empty, and the operator has
/// not declared the server new, either with an `initialize` file next to the log directory or with
/// `db.autocreate`.
///
/// This holds until the server has a leader's complete history. The current epoch is written last,
/// so a server with an accepted epoch but no current epoch may have the leader's snapshot without
/// the transactions that follow.
///
/// This function also writes. A server that is declared new, or was standalone, gets a current
/// epoch, and the `initialize` file is removed.
fn starts_lost(
    data_log_dir: &Path,
    autocreate: bool,
    epochs: &mut Epochs,
    shape: &LogShape,
) -> Result<bool, JoinError> {
    let marker = data_log_dir.join(INITIALIZE);
    let is_empty = shape.last() <= Zxid::ZERO;

    if epochs.current().is_none() {
        let is_new = is_empty && marker.exists();
        if is_new {
            tracing::info!(
                "{} exists: starting with an empty database",
                marker.display()
            );
        }

        // A formerly standalone server has data but no epoch files.
        let was_standalone = !is_empty && epochs.accepted().is_none();
        if is_new || was_standalone {
            // From now on the epoch file shows that this server has lost no data.
            epochs.set_current(shape.last().epoch())?;
        }
    }

    forget_initialize(data_log_dir)?;

    let is_lost = epochs.current().is_none() && !autocreate;
    if is_lost {
        let what = if is_empty {
            format!("no local data, and no {}", marker.display())
        } else {
            "the first synchronisation with a leader is incomplete".to_owned()
        };
        tracing::warn!("{what}: not voting until synchronised with a leader (db.autocreate=false)");
    }
    Ok(is_lost)
}

/// Removes the file `initialize`, which declares a server new for one start only. Otherwise the
/// server would still vote after a later data loss.
pub fn forget_initialize(data_log_dir: &Path) -> Result<(), JoinError> {
    let marker = data_log_dir.join(INITIALIZE);
    atomic_file::remove(&marker)
        .map_err(|e| JoinError::Ensemble(format!("removing {}: {e}", marker.display())))
}

/// Notes the start of a standalone run in the member record. Call before a standalone server takes
/// writes.
pub fn start_standalone(stores: &mut Stores) -> Result<(), StorageError> {
    let before = stores.epochs.record();
    let last = stores.log.last_zxid();
    let was_member = before.identity.is_some();
    let record = identity::start_standalone(before, fresh_identity(), last);
    if record == *before {
        return Ok(());
    }

    match stores.epochs.set_record(record) {
        // A full disk must not keep a server from starting that has no ensemble to return to.
        Err(e) if !was_member => {
            storage::warn_or_exit("give the data an identity", &e);
            Ok(())
        }
        result => result,
    }
}

/// Ends a standalone run in the member record: data that the run has changed gets a new identity.
/// Call before a member reads its record.
fn start_as_member(stores: &mut Stores) -> Result<(), StorageError> {
    let before = stores.epochs.record();
    let record = identity::start_as_member(before, stores.log.last_zxid());
    if record == *before {
        return Ok(());
    }

    if let (Some(old), Some(new)) = (before.identity, record.identity)
        && old != new
    {
        tracing::warn!(
            "this server has logged transactions while it ran standalone, so its data no longer belongs to ensemble \
             {}. The new identity is {}",
            old.id,
            new.id
        );
    }

    stores.epochs.set_record(record)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn empty_directory_counts_as_data_loss_unless_declared_new() {
        let dir = tempfile::tempdir().unwrap();
        let empty = LogShape::read(Zxid(0), []).unwrap();
        let lost = |autocreate, shape: &LogShape| {
            let mut epochs = Epochs::open(dir.path()).unwrap();
            starts_lost(dir.path(), autocreate, &mut epochs, shape).unwrap()
        };
        assert!(!lost(true, &empty));
        assert!(lost(false, &empty));
        let used = LogShape::read(Zxid(0), [(Zxid::new(Epoch(1), 1), Zxid::new(Epoch(1), 2))]);
        assert!(!lost(false, &used.unwrap()));
        let marker = dir.path().join("initialize");
        std::fs::write(&marker, "").unwrap();
        assert!(!lost(false, &empty));
        assert!(!marker.exists(), "it counts once");
        assert!(!lost(false, &empty), "and is remembered");
        std::fs::write(&marker, "").unwrap();
        assert!(!lost(false, &empty));
        assert!(!marker.exists(), "it is of one start, whatever is there");
        std::fs::remove_file(dir.path().join("version-2/currentEpoch")).unwrap();
        assert!(lost(false, &empty), "unless all is gone again");
    }

    /// The server was killed after the leader's snapshot, but before the end of the transactions
    /// that follow.
    #[test]
    fn incomplete_sync_prevents_voting_after_a_restart() {
        let dir = tempfile::tempdir().unwrap();
        let snapshot = LogShape::read(Zxid::new(Epoch(1), 7), []).unwrap();
        let open = || Epochs::open(dir.path()).unwrap();
        let lost = || starts_lost(dir.path(), false, &mut open(), &snapshot).unwrap();
        open().set_accepted(Epoch(2)).unwrap();
        assert!(lost());
        assert!(lost(), "at every start");
        open().set_current(Epoch(2)).unwrap();
        assert!(!lost(), "all of it is here");
    }

    #[test]
    fn formerly_standalone_server_has_lost_no_data() {
        let dir = tempfile::tempdir().unwrap();
        let used = LogShape::read(Zxid(0), [(Zxid::new(Epoch(1), 1), Zxid::new(Epoch(1), 2))]);
        let used = used.unwrap();
        let open = || Epochs::open(dir.path()).unwrap();
        let lost = || starts_lost(dir.path(), false, &mut open(), &used).unwrap();
        assert!(!lost());
        open().set_accepted(Epoch(2)).unwrap();
        assert!(
            !lost(),
            "also when it was killed before it entered an epoch"
        );
    }
}

//! Opens the stores, loads the tree from them, and builds the pipeline around that tree.

use std::sync::Arc;
use std::time::Instant;

use admin::Backup;
use base::hooks;
use base::time::AsMillis;
use checkpoint::recovery::{check_types, remove_orphans};
use checkpoint::{Checkpoints, StopReceiver, raise_files_lost};
use config::Config;
use context::Settings;
use datatree::ops::Rules;
use datatree::tree::Tree;
use pipeline::Pipeline;
use quorum::Stores;
use storage::snapshot::SnapshotLimits;
use storage::{Epochs, Install, Log, Opened, Replay, StateStore, Storage, StorageConfig};

use crate::error::ServerError;

/// What the threads that write to the disk will own.
pub(crate) struct Writers {
    pub log: Log,
    pub state: Arc<StateStore>,
    pub checkpoints: Arc<Checkpoints>,
    pub stop_checkpoints: StopReceiver,
}

/// Opens the stores, loads the tree, and builds the pipeline. Also returns what the quorum peer and
/// the writer threads need. Raises the alarm `files_lost` if the files may lack writes.
pub(crate) fn load(
    config: &Config,
    rules: Rules,
    settings: Settings,
) -> Result<(Arc<Pipeline>, Stores, Writers), ServerError> {
    let began = Instant::now();
    let total_bytes = settings.memory.total_bytes;
    tracing::info!("memory limit: {} MiB", total_bytes >> 20);
    avoid_huge_pages_if_small(total_bytes);

    let storage = storage_config(config);
    let (store, mut tree) = open_store(config, &storage)?;

    // Writes a snapshot if orphans were removed, because the removal is not logged, and a replay
    // would skip a later create of the same path. A tree that is still fuzzy gets no snapshot,
    // which would lack znodes.
    if remove_orphans(&mut tree)
        && tree.exact_from() <= tree.applied_zxid()
        && let Err(e) = store.files.stage(&tree).and_then(Install::add)
    {
        tracing::warn!(
            "cannot write a snapshot, so version-2 still has the ephemeral znodes without a session: {e}"
        );
    }

    let opened = store.opened;
    store.files.set_tree_bytes(tree.stored_bytes());
    store.files.ensure_ballast();
    log_loaded(&store, &tree, began);

    let pipeline = Pipeline::new(tree, rules, settings);
    let context = pipeline.context();
    if let Some(text) = loss_at_start(opened) {
        raise_files_lost(&context.alarms, text);
    }
    let metrics = &context.stats.metrics;
    metrics.dbinittime.record(opened.took.millis_i64());
    metrics.startup_txns_loaded.record(opened.replayed as i64);
    pipeline.poll_free_space(&store.log);

    let log = store.log;
    let state = Arc::new(store.state);
    let stores = Stores {
        log: log.handle(),
        state: state.clone(),
        files: store.files,
        epochs: store.epochs,
        ran_out_of_space: opened.ran_out_of_space,
    };

    let (checkpoints, stop_checkpoints) = checkpoint::channel();
    let writers = Writers {
        log,
        state,
        checkpoints,
        stop_checkpoints,
    };
    Ok((pipeline, stores, writers))
}

/// Turns transparent huge pages off if the memory budget is small. Partly used huge pages waste
/// tens of megabytes under load, which is more than a small budget leaves to the allocator.
fn avoid_huge_pages_if_small(total_bytes: usize) {
    const SMALL_BYTES_MAX: usize = 512 << 20;
    if total_bytes <= SMALL_BYTES_MAX && !hooks::shares_process() {
        platform::memory::avoid_huge_pages();
    }
}

/// Logs how much data the server has. A member applies only what it knows to be committed, which on
/// Java's files may be next to nothing. So the line begins with what is on disk.
fn log_loaded(store: &Storage, tree: &Tree, began: Instant) {
    let loaded = format!(
        "{} nodes at zxid {} ({} transactions replayed) in {} ms",
        tree.node_count(),
        tree.last_zxid(),
        store.opened.replayed,
        began.elapsed().as_millis()
    );

    match store.log.handle().txns_after(tree.applied_zxid()) {
        0 => tracing::info!("{loaded}"),
        waiting => tracing::info!(
            "the data on disk reaches zxid {}. Its last {waiting} transactions are applied once a leader has \
             confirmed them. Loaded so far: {loaded}",
            store.log.last_zxid()
        ),
    }
}

/// Says which writes `version-2` lacks, if any, and how to get them back.
fn loss_at_start(opened: Opened) -> Option<String> {
    let Some(reached) = opened.rolled_back_from else {
        let text = "the log was cut at an unreadable entry. That is harmless after a power failure, and otherwise later \
                    writes are missing. The whole file is in ferrokeeper/quarantine/logs";
        return opened.may_have_cut_writes.then(|| text.to_owned());
    };

    let from_state = opened.newer_state.map_or(String::new(), |zxid| {
        format!(
            ". If no server has those, `ferrokeeper recover zoo.cfg --quarantine rolled-back` returns to zxid {zxid}"
        )
    });
    Some(format!(
        "version-2 was replaced by older files, cut, or is not mounted: this server had reached zxid {reached} or more. \
         If you did not mean to go back, stop all servers that were set back, and on each move away the snapshots and \
         logs written since this start, and put the newer files back{from_state}"
    ))
}

/// The AdminServer's access to the data, for `snapshot` and `restore`.
pub(crate) fn backup(config: &Config, pipeline: &Arc<Pipeline>, writers: &Writers) -> Backup {
    Backup {
        pipeline: pipeline.clone(),
        state: writers.state.clone(),
        checkpoints: writers.checkpoints.clone(),
        storage: storage_config(config),
        config: config.clone(),
        busy: Default::default(),
    }
}

/// Extracts the storage settings from a server's configuration.
pub fn storage_config(config: &Config) -> StorageConfig {
    let defaults = StorageConfig::new(&config.data_dir);
    StorageConfig {
        data_log_dir: config.data_log_dir.clone(),
        force_sync: config.force_sync,
        autocreate: config.data_dir_autocreate,
        fsync_warning_threshold: config.fsync_warning_threshold,
        replay: if config.is_distributed() {
            Replay::None
        } else {
            Replay::All
        },
        log_file_bytes: config
            .files
            .log_file_bytes
            .map_or(defaults.log_file_bytes, |bytes| bytes as usize),
        extended_types: config.extended_types_enabled,
        has_digest: config.tree_digest_enabled,
        limits: SnapshotLimits {
            field_bytes_max: config
                .field_bytes_max()
                .max(defaults.limits.field_bytes_max),
        },
        trusts_missing_snapshot: config.files.trusts_missing_snapshot,
        expects_missing_log: config.files.snapshot_at_stop,
        ..defaults
    }
}

/// Opens the stores, and builds the tree from them.
pub(crate) fn open_store(
    config: &Config,
    storage: &StorageConfig,
) -> Result<(Storage, Tree), ServerError> {
    let (store, tree) = if has_other_voter(config) {
        storage::repair::open(storage)?
    } else {
        storage::open(storage)?
    };

    check_restored(config, &store.epochs)?;
    check_types(&tree).map_err(ServerError::config)?;
    Ok((store, tree))
}

/// Fails if the data was restored for an ensemble, and the server is standalone.
pub(crate) fn check_restored(config: &Config, epochs: &Epochs) -> Result<(), ServerError> {
    if epochs.is_restored() && !config.is_distributed() {
        return Err(ServerError::Config(
            "the data was restored for an ensemble, and a standalone server would revive its sessions and their \
             locks. Start it as a member, or restore the backup again with this configuration".to_owned(),
        ));
    }
    Ok(())
}

/// Whether another voter can replace damaged data.
pub(crate) fn has_other_voter(config: &Config) -> bool {
    let mut voters = config.membership.voters();
    config.is_distributed() && voters.any(|voter| Some(voter.id) != config.server_id)
}

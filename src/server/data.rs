//! Opens the stores, loads the tree from them, and builds the pipeline around that tree.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Instant;

use admin::Backup;
use config::Config;
use datatree::ops::Rules;
use datatree::tree::Tree;
use pipeline::checkpoint::Pending;
use pipeline::checkpoint::recovery::{Restoring, check_types};
use pipeline::{Pipeline, Settings};
use quorum::Stores;
use storage::snapshot::Limits;
use storage::{Log, Replay, State, Storage, StorageConfig};

use crate::error::ServerError;

/// What the threads that write to the disk will own.
pub(crate) struct Writers {
    pub log: Log,
    pub state: Arc<State>,
    pub checkpoints: Pending,
}

pub(crate) fn load(
    config: &Config,
    rules: Rules,
    settings: Settings,
) -> Result<(Arc<Pipeline>, Stores, Writers), ServerError> {
    let began = Instant::now();
    let total_bytes = settings.memory.total_bytes;
    tracing::info!("memory limit: {} MiB", total_bytes >> 20);
    crate::footprint::avoid_huge_pages_if_small(total_bytes);
    let storage = storage_config(config).within_memory(settings.memory.rocksdb.limit());
    let (store, tree) = open_store(config, &storage)?;
    let opened = store.opened;
    let (pipeline, checkpoints) = Pipeline::new(tree, rules, settings);
    let nodes = pipeline.tree().node_count();
    tracing::info!(
        "{nodes} nodes at zxid {} ({} transactions replayed) in {} ms",
        pipeline.tree().last_zxid(),
        opened.replayed,
        began.elapsed().as_millis()
    );
    let metrics = &pipeline.stats.metrics;
    metrics.dbinittime.record(opened.took.as_millis() as i64);
    metrics.startup_txns_loaded.record(opened.replayed as i64);
    pipeline.sync.poll_free_space(&store.log);
    let (log, state) = (store.log, Arc::new(store.state));
    let stores = Stores {
        log: log.handle(),
        state: state.clone(),
        places: store.places,
        epochs: store.epochs,
        ran_out_of_space: opened.ran_out_of_space,
    };
    let writers = Writers {
        log,
        state,
        checkpoints,
    };
    Ok((pipeline, stores, writers))
}

/// The AdminServer's access to the data, for `snapshot` and `restore`.
pub(crate) fn backup(config: &Config, pipeline: &Arc<Pipeline>, stores: &Stores) -> Backup {
    Backup {
        pipeline: pipeline.clone(),
        state: stores.state.clone(),
        storage: storage_config(config),
        places: (!config.is_distributed()).then(|| stores.places.clone()),
        dir: config.data_dir.clone(),
        limits: Limits {
            field_bytes_max: config.field_bytes_max(),
        },
        extended_types: config.extended_types_enabled,
        has_digest: config.tree_digest_enabled,
        is_busy: AtomicBool::new(false),
    }
}

pub fn storage_config(config: &Config) -> StorageConfig {
    StorageConfig {
        data_log_dir: config.data_log_dir.clone(),
        force_sync: config.force_sync,
        autocreate: config.data_dir_autocreate,
        fsync_warning_threshold_ms: config.fsync_warning_threshold_ms,
        replay: if config.is_distributed() {
            Replay::None
        } else {
            Replay::All
        },
        ..StorageConfig::new(&config.data_dir)
    }
}

/// Opens the stores, and builds the tree from them.
pub(crate) fn open_store(
    config: &Config,
    storage: &StorageConfig,
) -> Result<(Storage, Tree), ServerError> {
    let empty = || Restoring::new(config.extended_types_enabled, config.tree_digest_enabled);
    let (store, restoring) = if has_other_voter(config) {
        storage::repair::open(storage, empty)?
    } else {
        let mut restoring = empty();
        (storage::open(storage, &mut restoring)?, restoring)
    };
    if store.epochs.is_restored() && !config.is_distributed() {
        return Err(ServerError::Config(
            "the data was restored for an ensemble, and a standalone server would revive its sessions and their \
             locks. Start it as a member, or restore the backup again with this configuration"
                .to_owned(),
        ));
    }
    let mut tree = restoring.finish();
    if store.epochs.is_fuzzy_at(store.opened.marker) {
        tree.mark_from_snapshot();
    }
    check_types(&tree).map_err(ServerError::Config)?;
    Ok((store, tree))
}

/// Whether another voter can replace damaged data.
pub(crate) fn has_other_voter(config: &Config) -> bool {
    let mut voters = config.membership.voters();
    config.is_distributed() && voters.any(|voter| Some(voter.id.0) != config.server_id)
}

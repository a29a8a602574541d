//! Imports and exports data directories in Java's format. Only `switch` moves or deletes Java's files.

pub(crate) mod command;
mod install;
mod replay;
pub mod switch;

use std::io::ErrorKind;
use std::net::TcpListener;
use std::path::Path;

use base::ids::{Epoch, ServerId, Zxid};
use config::Config;
use datatree::ops::{self, Unwatched};
use datatree::session::RESTORED_TIMEOUT_MS;
use datatree::tree::Tree;
pub(crate) use install::{Purpose, install};
use net::resolve::resolve;
pub(crate) use replay::Replay;
use storage::java::{self, LogWriter};
use storage::snapshot::Limits;
use storage::view::View;
use storage::{Importing, StorageConfig};

use crate::chown::ChownGuard;
use crate::error::{Result, bail};
use crate::progress::Progress;
use crate::salvage;
use crate::staging::{ACCEPTED_EPOCH, Staging};

pub(super) fn storage_config(config: &Config) -> StorageConfig {
    StorageConfig {
        data_log_dir: config.data_log_dir.clone(),
        allow_java_files: true,
        replay: storage::Replay::None,
        warm_log: false,
        ..StorageConfig::new(&config.data_dir)
    }
}

/// For another server's files, whose own limit is unknown.
pub(crate) const FOREIGN_LIMITS: Limits = Limits {
    field_bytes_max: 1 << 30,
};

pub(crate) fn limits(config: &Config) -> Limits {
    let field_bytes_max = config.field_bytes_max();
    Limits { field_bytes_max }
}

/// The tree to load a snapshot into.
pub(crate) fn bare_tree(config: &Config) -> Tree {
    let tree = Tree::bare(config.extended_types_enabled);
    if config.tree_digest_enabled {
        tree
    } else {
        tree.without_digest()
    }
}

fn dirs(config: &Config) -> [&Path; 2] {
    [&config.data_dir, &config.data_log_dir]
}

/// Summary of an import or export, for the operator.
#[derive(Debug, PartialEq, Eq)]
pub struct Migrated {
    pub snapshot: Zxid,
    pub last: Zxid,
    pub nodes: usize,
    /// Transactions after the snapshot.
    pub txns: u64,
    /// The number of digests, in transactions or in the snapshot, that differ from the rebuilt tree's digest.
    pub mismatches: u64,
}

impl std::fmt::Display for Migrated {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "{} nodes of a snapshot at zxid {}, and {} up to {}",
            self.nodes,
            self.snapshot,
            crate::text::count(self.txns, "transaction"),
            self.last
        )?;
        if self.mismatches > 0 {
            write!(
                f,
                ". {} digests differ from those computed for the local data, so writes may be missing. Compare the \
                 data before you rely on it. After `ferrokeeper reset`, a member of an ensemble gets the data from its \
                 leader instead",
                self.mismatches
            )?;
        }
        Ok(())
    }
}

/// Builds this server's stores from the Java files in the configured directories. The stores are staged and then
/// installed atomically, so a starting server finds either a Java directory or complete stores.
pub fn import(config: &Config) -> Result<Migrated> {
    check_java_has_stopped(config)?;
    let _chown_guards = chown_guards(config);
    let _lock = Importing::lock(&config.data_dir)?;
    switch::prepare_import(config)?;
    import_files(config)
}

/// Does not check for a running server.
fn import_files(config: &Config) -> Result<Migrated> {
    let [data_dir, log_dir] = dirs(config);
    let read = || java::read(data_dir, log_dir, limits(config), || bare_tree(config));
    install(config, Purpose::Import, || Ok(Replay::new(read()?, None)))
}

/// Guards that chown the stores to the server's user on drop.
pub(super) fn chown_guards(config: &Config) -> [Option<ChownGuard>; 2] {
    dirs(config).map(|dir| ChownGuard::of(&dir.join("ferrokeeper")))
}

/// Fails if a Java server is still running, because the import would miss its later writes.
fn check_java_has_stopped(config: &Config) -> Result<()> {
    const ADVICE: &str = "Stop the Java server, and try again";
    for dir in dirs(config) {
        if let Some(pid) = java::writer(dir) {
            let dir = dir.display();
            bail!("process {pid} is writing to {dir}. {ADVICE}");
        }
    }
    for listener in config.client_listeners() {
        let port = listener.address.port;
        if let Ok(address) = resolve(&listener.address)
            && let Err(e) = TcpListener::bind(address)
            && e.kind() == ErrorKind::AddrInUse
        {
            bail!("port {port} is in use. {ADVICE}");
        }
    }
    Ok(())
}

/// Lets all sessions expire as soon as a server has started from this tree.
pub(super) fn expire_sessions(tree: &mut Tree) {
    for (id, _) in tree.sessions().collect::<Vec<_>>() {
        tree.restore_session(id, RESTORED_TIMEOUT_MS);
    }
}

pub(super) fn is_voter(config: &Config) -> bool {
    let own = config.server_id.map(ServerId);
    own.is_some_and(|own| config.membership.is_voter(own))
}

/// Picks an epoch that no client has seen. Elections and earlier restores of the same backup may have used epochs
/// beyond the backup's end, so the epoch also grows with wall-clock time, faster than servers elect leaders.
pub(super) fn unseen_epoch(seen: Zxid, now_ms: i64) -> Epoch {
    /// No ensemble sustains a higher election rate.
    const MS_PER_EPOCH: i64 = 1000;
    const YEAR_2020_MS: i64 = 1_577_836_800_000;
    /// Java's epochs have 31 bits. Half of the range is left for elections, whatever the clock says.
    const BY_TIME_MAX: i64 = 1 << 30;
    let by_time = ((now_ms - YEAR_2020_MS) / MS_PER_EPOCH).min(BY_TIME_MAX);
    Epoch(by_time.max(seen.epoch().0 + 1))
}

pub(super) fn apply(tree: &mut Tree, zxid: i64, txn: &[u8]) -> Result<()> {
    match ops::apply(tree, txn, &mut Unwatched) {
        Ok(_) => Ok(()),
        Err(e) => bail!("transaction 0x{zxid:x} cannot be read: {e}"),
    }
}

/// Writes this server's data to `to/version-2`, from which a Java server can start.
pub(crate) fn export(config: &Config, to: &Path, log_to: &Path) -> Result<Migrated> {
    // Locking may create files.
    let _own = chown_guards(config);
    let (view, _locks) = salvage::open_stopped(config)?;
    let tree = first_exact_tree(config, &view)?;
    let _chown_guards = [to, log_to].map(|dir| ChownGuard::of(&dir.join("version-2")));
    let (exported, [for_snapshot, for_log]) = stage(config, &view, &tree, [to, log_to])?;
    java::remove_current_epoch(to)?;
    for_snapshot.move_file(ACCEPTED_EPOCH, to)?;
    for_log.move_to(log_to)?;
    for_snapshot.move_to(to)?;
    Ok(exported)
}

/// The stored tree may come from a leader's fuzzy snapshot.
fn first_exact_tree(config: &Config, view: &View) -> Result<Tree> {
    let mut tree = salvage::first_tree(config, view, config.tree_digest_enabled)?;
    let mut reader = view.log.read_from(tree.last_zxid().0 + 1);
    while tree.last_zxid() < tree.exact_from()
        && let Some((zxid, txn)) = reader.next()?
    {
        apply(&mut tree, zxid, txn)?;
    }
    Ok(tree)
}

/// Writes the tree, the log after the tree, and the epochs into the staging directories of a dataDir and a dataLogDir.
fn stage(
    config: &Config,
    view: &View,
    tree: &Tree,
    [to, log_to]: [&Path; 2],
) -> Result<(Migrated, [Staging; 2])> {
    salvage::check_and_warn(config, view)?;
    for dir in [to, log_to] {
        java::check_unused(dir)?;
    }
    if view.epochs.is_restored() {
        bail!(
            "this data is from a backup, and a Java server would revive its sessions and their locks. Let this \
             member serve for a few seconds, and export again"
        );
    }
    let snapshot = tree.last_zxid();
    let (mut txns, mut last) = (0, snapshot.0);
    // Stage the files: a partial export would block both this server's startup and another export.
    let (for_snapshot, for_log) = (Staging::begin(to)?, Staging::begin(log_to)?);
    let mut log = None;
    let progress = Progress::new("copying transactions", 0);
    // Include the snapshot's last transaction. Java can only truncate its log at a transaction that the log contains,
    // and a leader may truncate back to the snapshot.
    let mut reader = view.log.read_from(snapshot.0);
    while let Some((zxid, txn)) = reader.next()? {
        progress.at(txns);
        let log = match &mut log {
            Some(log) => log,
            None => log.insert(LogWriter::create(for_log.dir(), zxid)?),
        };
        log.append(txn)?;
        (txns, last) = (txns + u64::from(zxid > snapshot.0), zxid);
    }
    if let Some(log) = log {
        log.finish()?;
    }
    drop(progress);
    let _progress = Progress::new("writing the snapshot", 0);
    java::write_snapshot(for_snapshot.dir(), tree)?;
    // Java refuses to start with an epoch older than that of its last transaction. Raising the epoch is safe: a member
    // with that transaction has the whole history of that epoch's leader.
    let raised = |epoch: Option<i64>| epoch.map(|epoch| epoch.max(Zxid(last).epoch().0));
    let [accepted, current] = [view.epochs.accepted(), view.epochs.current()].map(raised);
    java::write_epochs(for_snapshot.dir(), accepted, current)?;
    let exported = Migrated {
        snapshot,
        last: Zxid(last),
        nodes: tree.node_count(),
        txns,
        mismatches: 0,
    };
    Ok((exported, [for_snapshot, for_log]))
}

#[cfg(test)]
mod tests;

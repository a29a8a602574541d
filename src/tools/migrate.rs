//! Imports and exports data directories in Java's format. Only `switch` moves or deletes Java's files.

pub mod switch;

use std::io::ErrorKind;
use std::net::TcpListener;
use std::path::Path;

use base::ids::{Epoch, ServerId, Zxid};
use base::timestamp::wall_ms;
use config::Config;
use datatree::ops::{self, Unwatched};
use datatree::session::RESTORED_TIMEOUT_MS;
use datatree::tree::Tree;
use net::resolve::resolve;
use pipeline::checkpoint::recovery::{Restoring, check_types};
use pipeline::checkpoint::write_aside;
use pipeline::restore::{GROUP_BYTES, begin_epoch};
use pipeline::settings::rules;
use proto::additions::identity::{Identity, MemberRecord};
use proto::membership::Role;
use server::ServerError;
use storage::java::{self, ImportedFiles, LogWriter, Origin};
use storage::quarantine::{self, Reason};
use storage::snapshot::Limits;
use storage::view::View;
use storage::{Importing, Replay, StorageConfig, group};

use crate::chown::ChownGuard;
use crate::progress::Progress;
use crate::staging::{ACCEPTED_EPOCH, Staging};
use crate::{refused, salvage};

pub(super) fn storage_config(config: &Config) -> StorageConfig {
    StorageConfig {
        data_log_dir: config.data_log_dir.clone(),
        allow_java_files: true,
        replay: Replay::None,
        warm_log: false,
        ..StorageConfig::new(&config.data_dir)
    }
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
pub fn import(config: &Config) -> Result<Migrated, ServerError> {
    check_java_has_stopped(config)?;
    let _chown_guards = chown_guards(config);
    let _lock = Importing::lock(&config.data_dir)?;
    switch::prepare_import(config)?;
    import_from(config, &config.data_dir, &config.data_log_dir, None, None)
}

/// Guards that chown the stores to the server's user on drop.
pub(super) fn chown_guards(config: &Config) -> [Option<ChownGuard>; 2] {
    [&config.data_dir, &config.data_log_dir].map(|dir| ChownGuard::of(&dir.join("ferrokeeper")))
}

/// Fails if a Java server is still running, because the import would miss its later writes.
fn check_java_has_stopped(config: &Config) -> Result<(), ServerError> {
    const ADVICE: &str = "Stop the Java server, and try again";
    for dir in [&config.data_dir, &config.data_log_dir] {
        if let Some(pid) = java::writer(dir) {
            let dir = dir.display();
            return Err(refused(format!(
                "process {pid} is writing to {dir}. {ADVICE}"
            )));
        }
    }
    for listener in config.client_listeners() {
        let port = listener.address.port;
        if let Ok(address) = resolve(&listener.address)
            && let Err(e) = TcpListener::bind(address)
            && e.kind() == ErrorKind::AddrInUse
        {
            return Err(refused(format!("port {port} is in use. {ADVICE}")));
        }
    }
    Ok(())
}

/// Imports from the given directories, stopping at transaction `up_to` if set. If that is impossible, fails before
/// installing the stores. For a restore, `seen` is the last zxid that clients of the previous server may have seen.
pub(super) fn import_from(
    config: &Config,
    data_dir: &Path,
    log_dir: &Path,
    up_to: Option<Zxid>,
    seen: Option<Zxid>,
) -> Result<Migrated, ServerError> {
    let rules = rules(config).map_err(ServerError::Config)?;
    let bare = || {
        let tree = Tree::bare(config.extended_types_enabled);
        if config.tree_digest_enabled {
            tree
        } else {
            tree.without_digest()
        }
    };
    let limits = Limits {
        field_bytes_max: config.field_bytes_max(),
    };
    let mut taken_over = ImportedFiles::list(&config.data_dir, &config.data_log_dir);
    let phase = Progress::new("reading the snapshot", 0);
    let java = java::read(data_dir, log_dir, limits, bare);
    let mut java = java.map_err(refused)?;
    phase.set_label("writing the stores");

    // Do not mark existing stores as incomplete: they must stay usable even if this run is interrupted.
    let importing = if Importing::is_target_unused(&config.data_dir) {
        Some(Importing::begin(&config.data_dir)?)
    } else {
        None
    };
    let mut nothing = Restoring::new(config.extended_types_enabled, false);
    let mut store = match storage::open(&storage_config(config), &mut nothing) {
        Ok(store) => store,
        Err(error) => {
            if let Some(importing) = importing {
                importing.give_up();
            }
            return Err(error.into());
        }
    };
    if store.opened.last_zxid != 0 || store.opened.marker != 0 {
        importing.map_or(Ok(()), Importing::end)?;
        let (dir, log_dir) = (config.data_dir.display(), config.data_log_dir.display());
        // Both directories must be moved away, because either one would bring the data back.
        let and_log = if config.data_log_dir == config.data_dir {
            String::new()
        } else {
            format!(" and {log_dir}/ferrokeeper")
        };
        return Err(refused(format!(
            "{dir} already holds this server's data (up to zxid 0x{:x}). To replace it, move \
             {dir}/ferrokeeper{and_log} away first",
            store.opened.last_zxid
        )));
    }
    let importing = importing.map_or_else(|| Importing::begin(&config.data_dir), Ok)?;
    let mut tree = java.snapshot.tree;
    let nodes = tree.node_count();
    let expected = java.snapshot.digest;
    let mut differs = differs(&tree, expected);
    // A fuzzy snapshot may contain parts of later transactions, but the state must be exact at one zxid, so apply those
    // transactions first. They are committed, because they had been applied when the snapshot was taken.
    let is_wanted = |zxid| up_to.is_none_or(|up_to| Zxid(zxid) <= up_to);
    // When restoring an ensemble member, apply all transactions to the tree and start the log after them. Other members
    // may have reused those zxids for other transactions, so no learner may sync from the middle.
    let is_whole = seen.is_some() && config.is_distributed();
    let (mut txns, mut last) = (0, java.zxid.0);
    let progress = Progress::new("replaying transactions", 0);
    while (is_whole || last < tree.exact_from().0)
        && let Some((zxid, txn)) = java.log.next().map_err(refused)?
    {
        if !is_wanted(zxid) {
            if last >= tree.exact_from().0 {
                break;
            }
            return Err(refused(format!(
                "the snapshot at zxid {} is fuzzy: it can only be restored to zxid {} or later",
                java.zxid,
                tree.exact_from()
            )));
        }
        replay(&mut tree, zxid, &txn)?;
        java.unreadable.retain(|(of, _)| of.0 != zxid);
        differs |= self::differs(&tree, expected);
        (txns, last) = (txns + 1, zxid);
        progress.at(txns);
    }
    drop(progress);
    if last < tree.exact_from().0 {
        tracing::warn!(
            "the snapshot shows changes up to zxid {}, but the log ends at {}: some may be missing",
            tree.exact_from(),
            Zxid(last)
        );
        if !config.is_distributed() {
            // Clients have seen these changes, so the zxid must not go backwards.
            last = tree.exact_from().0;
        }
    }
    if is_whole {
        for (id, _) in tree.sessions().collect::<Vec<_>>() {
            tree.restore_session(id, RESTORED_TIMEOUT_MS);
        }
    }
    let mut install = write_aside(&tree, Zxid(last), &store.places)?;

    // The rest stays in the log, and an ensemble decides how much is committed. It is applied here only for validation.
    let mut bytes = Vec::new();
    let progress = Progress::new("replaying transactions", 0);
    while let Some((zxid, txn)) = java.log.next().map_err(refused)? {
        if !is_wanted(zxid) {
            break;
        }
        progress.at(txns);
        replay(&mut tree, zxid, &txn)?;
        java.unreadable.retain(|(of, _)| of.0 != zxid);
        group::push(&mut bytes, &txn);
        (txns, last) = (txns + 1, zxid);
        if bytes.len() >= GROUP_BYTES {
            install.append(last, &bytes)?;
            bytes.clear();
        }
    }
    if !bytes.is_empty() {
        install.append(last, &bytes)?;
    }
    drop(progress);
    if let Some(up_to) = up_to.filter(|up_to| *up_to != Zxid(last)) {
        return Err(refused(format!(
            "there is no transaction {up_to}: the last one before it is {}",
            Zxid(last)
        )));
    }
    check_types(&tree).map_err(refused)?;
    if let Some((zxid, path)) = java.unreadable.first()
        && up_to.is_none()
    {
        return Err(refused(format!(
            "{} cannot be read, and without it changes up to zxid {zxid} would be missing, because the log lacks them. \
             To skip this snapshot, move it away",
            path.display()
        )));
    }
    let is_import = data_dir == config.data_dir;
    taken_over.origin = is_import.then_some(Origin::Import);
    if let Some(end) = java.log.end().filter(|_| is_import) {
        taken_over.ends(end);
    }
    if let Some((dir, example)) = taken_over.is_outdated([&config.data_dir, &config.data_log_dir]) {
        let dir = dir.display();
        return Err(refused(format!(
            "a Java server is writing to {dir} ({example}). Stop it, and run this command again"
        )));
    }
    if is_import {
        java.log.check_ends().map_err(refused)?;
    }
    // If the snapshot contains parts of the next transaction, the snapshot's digest may not cover them. In that case
    // the next transaction's digest decides.
    let differs = differs && !tree.is_digest_confirmed();
    if differs {
        tracing::error!("the loaded data does not match the snapshot's digest");
    }
    let mut end = Zxid(last);
    let mut promised = java.accepted_epoch;
    if let Some(seen) = seen {
        let epoch = unseen_epoch(seen.max(end), wall_ms());
        if config.is_distributed() {
            // An ensemble elects the newest history, and members that have served since the backup must win. So leave
            // this history unchanged and only raise the accepted epoch, which makes the next leader's epoch later. Do
            // this for voters only: an observer cannot become leader, and with the raised epoch it could not follow a
            // leader of an earlier epoch.
            if is_voter(config) {
                promised = Some(epoch.0);
            }
        } else {
            end = begin_epoch(&mut tree, &rules, epoch, &mut install)?;
        }
    }
    // Also clears the flag left by an interrupted restore.
    store.epochs.set_restored(is_whole)?;
    if config.is_distributed() {
        store.epochs.set_record(member_record(config, is_import)?)?;
    }
    // A backup has no epoch files, so use the epoch of the last transaction.
    let of_end = (!is_import).then(|| end.epoch().0);
    let current = java.current_epoch.or(of_end);
    if let Some(epoch) = promised.or(current) {
        store.epochs.set_accepted(epoch)?;
    }
    if let Some(epoch) = current {
        store.epochs.set_current(epoch)?;
    }
    // Write the list before installing the stores, because startup checks Java's files against it.
    taken_over.write(&config.data_dir).map_err(refused)?;
    install.switch(&mut store.log, &store.state)?;
    importing.end()?;
    let of_txns = tree.digest().map_or(0, |digest| digest.mismatches());
    Ok(Migrated {
        snapshot: java.zxid,
        last: Zxid(last),
        nodes,
        txns,
        mismatches: of_txns + u64::from(differs),
    })
}

/// A member that returns from Java has its whole history, and so keeps its vote. Its identity is tentative, as after
/// any time under a Java leader.
fn member_record(config: &Config, is_import: bool) -> Result<MemberRecord, ServerError> {
    let has_returned = is_import && ImportedFiles::read(&config.data_dir)?.origin.is_some();
    let before =
        quarantine::record(&storage_config(config), Reason::Exported).filter(|_| has_returned);
    let tentative = |identity| Identity {
        is_confirmed: false,
        ..identity
    };
    Ok(MemberRecord {
        is_imported: before.as_ref().is_none_or(|before| before.is_imported),
        identity: before.and_then(|before| before.identity).map(tentative),
        ..MemberRecord::default()
    })
}

pub(super) fn is_voter(config: &Config) -> bool {
    let own = config.server_id.map(ServerId);
    let own = own.and_then(|id| config.membership.servers.get(&id));
    own.is_some_and(|own| own.role == Role::Participant)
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

pub(super) fn replay(tree: &mut Tree, zxid: i64, txn: &[u8]) -> Result<(), ServerError> {
    let applied = ops::apply(tree, txn, &mut Unwatched);
    applied
        .map(drop)
        .map_err(|e| refused(format!("transaction 0x{zxid:x} cannot be read: {e}")))
}

/// Whether the tree is at the zxid of the snapshot's digest but has a different digest.
fn differs(tree: &Tree, expected: Option<(Zxid, u64)>) -> bool {
    expected.is_some_and(|(at, sum)| {
        let is_there = at == tree.last_zxid() && at >= tree.exact_from();
        is_there && tree.digest_sum().is_some_and(|own| own != sum)
    })
}

/// Writes this server's data to `to/version-2`, from which a Java server can start.
pub fn export(config: &Config, to: &Path, log_to: &Path) -> Result<Migrated, ServerError> {
    // Locking may create files.
    let _own = chown_guards(config);
    let (view, _locks) = salvage::open_stopped(config)?;
    let tree = first_exact_tree(config, &view)?;
    let _chown_guards = [to, log_to].map(|dir| ChownGuard::of(&dir.join("version-2")));
    let (exported, [for_snapshot, for_log]) = stage(config, &view, &tree, [to, log_to])?;
    java::remove_current_epoch(to).map_err(refused)?;
    for_snapshot.move_file(ACCEPTED_EPOCH, to)?;
    for_log.move_to(log_to)?;
    for_snapshot.move_to(to)?;
    Ok(exported)
}

/// The stored tree may come from a leader's fuzzy snapshot.
fn first_exact_tree(config: &Config, view: &View) -> Result<Tree, ServerError> {
    let mut tree = salvage::first_tree(config, view, config.tree_digest_enabled)?;
    let mut reader = view.log.read_from(tree.last_zxid().0 + 1);
    while tree.last_zxid() < tree.exact_from()
        && let Some((zxid, txn)) = reader.next()?
    {
        replay(&mut tree, zxid, txn)?;
    }
    Ok(tree)
}

/// Writes the tree, the log after the tree, and the epochs into the staging directories of a dataDir and a dataLogDir.
fn stage(
    config: &Config,
    view: &View,
    tree: &Tree,
    [to, log_to]: [&Path; 2],
) -> Result<(Migrated, [Staging; 2]), ServerError> {
    salvage::check_and_warn(config, view)?;
    for dir in [to, log_to] {
        java::check_unused(dir).map_err(refused)?;
    }
    if view.epochs.is_restored() {
        return Err(refused(
            "this data is from a backup, and a Java server would revive its sessions and their locks. Let this \
             member serve for a few seconds, and export again",
        ));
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
            None => log.insert(LogWriter::create(for_log.dir(), zxid).map_err(refused)?),
        };
        log.append(txn).map_err(refused)?;
        (txns, last) = (txns + u64::from(zxid > snapshot.0), zxid);
    }
    if let Some(log) = log {
        log.finish().map_err(refused)?;
    }
    drop(progress);
    let _progress = Progress::new("writing the snapshot", 0);
    java::write_snapshot(for_snapshot.dir(), tree).map_err(refused)?;
    // Java refuses to start with an epoch older than that of its last transaction. Raising the epoch is safe: a member
    // with that transaction has the whole history of that epoch's leader.
    let raised = |epoch: Option<i64>| epoch.map(|epoch| epoch.max(Zxid(last).epoch().0));
    let [accepted, current] = [view.epochs.accepted(), view.epochs.current()].map(raised);
    java::write_epochs(for_snapshot.dir(), accepted, current).map_err(refused)?;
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

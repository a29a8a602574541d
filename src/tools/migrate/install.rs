//! Builds a server's stores from a [`Replay`]: the steps that an import and a restore share.

use base::ids::Zxid;
use base::timestamp::wall_ms;
use config::Config;
use pipeline::checkpoint::recovery::{Restoring, check_types};
use pipeline::checkpoint::write_aside;
use pipeline::restore::{GROUP_BYTES, begin_epoch};
use pipeline::settings::rules;
use proto::additions::identity::{Identity, MemberRecord};
use storage::java::{ImportedFiles, JavaData, Origin};
use storage::quarantine::{self, Reason};
use storage::{Epochs, Importing, Install, Storage, group};

use super::{Migrated, Replay, dirs, expire_sessions, is_voter, storage_config, unseen_epoch};
use crate::error::{Error, Result, bail};
use crate::progress::Progress;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// The files are in the server's own directories.
    Import,
    /// Has the last zxid that clients of the previous server may have seen.
    Restore(Zxid),
}

/// Installs what `read` returns. If that is impossible, fails before installing the stores.
pub(crate) fn install(
    config: &Config,
    purpose: Purpose,
    read: impl FnOnce() -> Result<Replay>,
) -> Result<Migrated> {
    let rules = rules(config).map_err(Error::Config)?;
    let mut taken_over = ImportedFiles::list(&config.data_dir, &config.data_log_dir);
    let phase = Progress::new("reading the snapshot", 0);
    let mut replay = read()?;
    let nodes = replay.tree().node_count();

    phase.set_label("writing the stores");
    let (mut store, importing) = open_empty(config)?;
    let differs = replay_into_state(config, purpose, &mut replay)?;
    let mut install = write_aside(replay.tree(), replay.last, &store.places)?;
    replay_into_log(&mut replay, &mut install)?;

    replay.check_complete()?;
    check_types(replay.tree()).map_err(Error::failed)?;
    check_unchanged(config, purpose, &replay.java, &mut taken_over)?;
    // If the snapshot contains parts of the next transaction, the snapshot's digest may not cover them. In that case
    // the next transaction's digest decides.
    let differs = differs && !replay.tree().is_digest_confirmed();
    if differs {
        tracing::error!("the loaded data does not match the snapshot's digest");
    }

    if let Purpose::Restore(seen) = purpose {
        let (java, mut end) = (&mut replay.java, replay.last);
        let epoch = unseen_epoch(seen.max(end), wall_ms());
        if !config.is_distributed() {
            end = begin_epoch(&mut java.snapshot.tree, &rules, epoch, &mut install)?;
        } else if is_voter(config) {
            // An ensemble elects the newest history, and members that have served since the backup must win. So leave
            // this history unchanged and only raise the accepted epoch, which makes the next leader's epoch later. An
            // observer cannot become leader, and with the raised epoch it could not follow a leader of an earlier one.
            java.accepted_epoch = Some(epoch.0);
        }
        // A backup has no epoch files.
        java.current_epoch = Some(end.epoch().0);
    }
    write_records(config, purpose, &replay.java, &mut store.epochs)?;
    super::switch::keep_java_from_starting_empty(config)?;
    // Write the list before installing the stores, because startup checks Java's files against it.
    taken_over.write(&config.data_dir).map_err(Error::failed)?;
    install.switch(&mut store.log, &store.state)?;
    importing.end()?;

    let of_txns = replay.tree().digest().map(|digest| digest.mismatches());
    Ok(Migrated {
        snapshot: replay.java.zxid,
        last: replay.last,
        nodes,
        txns: replay.txns,
        mismatches: of_txns.unwrap_or(0) + u64::from(differs),
    })
}

/// Opens the server's stores, which must hold no data, and marks them as incomplete.
fn open_empty(config: &Config) -> Result<(Storage, Importing)> {
    let begin = || Importing::begin(&config.data_dir);
    // Do not mark existing stores yet: they must stay usable even if this run is interrupted.
    let is_unused = Importing::is_target_unused(&config.data_dir);
    let mut importing = is_unused.then(begin).transpose()?;
    let mut nothing = Restoring::new(config.extended_types_enabled, false);
    let store = storage::open(&storage_config(config), &mut nothing).inspect_err(|_| {
        if let Some(importing) = importing.take() {
            importing.give_up();
        }
    })?;
    let last = Zxid(store.opened.last_zxid);
    if last == Zxid::ZERO && store.opened.marker == 0 {
        return Ok((store, importing.map_or_else(begin, Ok)?));
    }
    importing.map_or(Ok(()), Importing::end)?;
    let dir = config.data_dir.display();
    let mut stores = format!("{dir}/ferrokeeper");
    // Both directories must be moved away, because either one would bring the data back.
    if config.data_log_dir != config.data_dir {
        stores += &format!(" and {}/ferrokeeper", config.data_log_dir.display());
    }
    bail!(
        "{dir} already holds this server's data (up to zxid {last}). To replace it, move {stores} away first"
    )
}

/// Applies the transactions that go into the stored state. Returns whether the tree differs from the snapshot's digest.
///
/// A fuzzy snapshot may contain parts of later transactions, but the state must be exact at one zxid. Those transactions
/// are committed, because they had been applied when the snapshot was taken.
fn replay_into_state(config: &Config, purpose: Purpose, replay: &mut Replay) -> Result<bool> {
    // A restored member's log starts after all transactions. Other members may have reused those zxids for other
    // transactions, so no learner may sync from the middle.
    let is_whole = purpose != Purpose::Import && config.is_distributed();
    let mut differs = replay.differs();
    let progress = Progress::new("replaying transactions", 0);
    while (is_whole || replay.is_fuzzy()) && replay.step()?.is_some() {
        differs |= replay.differs();
        progress.at(replay.txns);
    }
    drop(progress);
    if replay.is_fuzzy() {
        let (first, last, exact) = (replay.java.zxid, replay.last, replay.tree().exact_from());
        if replay.is_past_target {
            bail!(
                "the snapshot at zxid {first} is fuzzy: it can only be restored to zxid {exact} or later"
            );
        }
        tracing::warn!(
            "the snapshot shows changes up to zxid {exact}, but the log ends at {last}: some may be missing"
        );
        if !config.is_distributed() {
            // Clients have seen these changes, so the zxid must not go backwards.
            replay.last = exact;
        }
    }
    if is_whole {
        expire_sessions(&mut replay.java.snapshot.tree);
    }
    Ok(differs)
}

/// The rest stays in the log, and an ensemble decides how much is committed. It is applied here only for validation.
fn replay_into_log(replay: &mut Replay, install: &mut Install) -> Result<()> {
    let progress = Progress::new("replaying transactions", 0);
    let mut bytes = Vec::new();
    while let Some(txn) = replay.step()? {
        progress.at(replay.txns);
        group::push(&mut bytes, &txn);
        if bytes.len() >= GROUP_BYTES {
            install.append(replay.last.0, &bytes)?;
            bytes.clear();
        }
    }
    if !bytes.is_empty() {
        install.append(replay.last.0, &bytes)?;
    }
    Ok(())
}

/// Completes the list of Java's files, and fails if a Java server has written since the list was made.
fn check_unchanged(
    config: &Config,
    purpose: Purpose,
    java: &JavaData,
    files: &mut ImportedFiles,
) -> Result<()> {
    let is_import = purpose == Purpose::Import;
    files.origin = is_import.then_some(Origin::Import);
    if let Some(end) = java.log.end().filter(|_| is_import) {
        files.ends(end);
    }
    if let Some((dir, example)) = files.is_outdated(dirs(config)) {
        let dir = dir.display();
        bail!("a Java server is writing to {dir} ({example}). Stop it, and run this command again");
    }
    if is_import {
        java.log.check_ends()?;
    }
    Ok(())
}

fn write_records(
    config: &Config,
    purpose: Purpose,
    java: &JavaData,
    to: &mut Epochs,
) -> Result<()> {
    let is_import = purpose == Purpose::Import;
    // Also clears the flag left by an interrupted restore.
    to.set_restored(!is_import && config.is_distributed())?;
    if config.is_distributed() {
        to.set_record(member_record(config, is_import)?)?;
    }
    if let Some(epoch) = java.accepted_epoch.or(java.current_epoch) {
        to.set_accepted(epoch)?;
    }
    if let Some(epoch) = java.current_epoch {
        to.set_current(epoch)?;
    }
    Ok(())
}

/// A member that returns from Java has its whole history, and so keeps its vote. Its identity is tentative, as after
/// any time under a Java leader.
fn member_record(config: &Config, is_import: bool) -> Result<MemberRecord> {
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

//! `ferrokeeper export`: writes one snapshot and the log after it into a new data directory, from which either server
//! can start. Unlike a copy of `version-2`, an export also works on damaged files.

use std::path::{Path, PathBuf};

use base::ids::Epoch;
use clap::Args;
use config::Config;
use storage::java::{self, LogWriter};

use crate::arguments::Environment;
use crate::backup::replay::Summary;
use crate::data::{self, QuarantineArgs};
use crate::error::{Result, bail};
use crate::output::print_line;
use crate::progress::Progress;
use crate::staging::{ACCEPTED_EPOCH, Staging};

#[derive(Debug, PartialEq, Args)]
pub struct ExportArgs {
    /// The server's configuration file
    file: PathBuf,
    /// The new directory, for use as both dataDir and dataLogDir
    to: PathBuf,
    #[command(flatten)]
    quarantine: QuarantineArgs,
}

pub(crate) fn run(arguments: &ExportArgs, environment: &Environment) -> Result<()> {
    let config = arguments
        .quarantine
        .redirect(&environment.load(&arguments.file)?);
    print_line(format!("exported: {}", export(&config, &arguments.to)?))
}

pub(crate) fn export(config: &Config, to: &Path) -> Result<Summary> {
    let (view, _locks) = data::open_stopped(config)?;
    data::check_and_warn(config, &view)?;
    java::check_unused(to)?;
    if view.epochs.is_restored() {
        bail!(
            "this data is from a backup, and a Java server would revive its sessions and their locks. Let this \
             member serve for a few seconds, and export again"
        );
    }
    let tree = data::first_tree(&view)?;
    let mut summary = Summary::of(&tree);
    let _progress = Progress::new("writing the files", 0);
    let staging = Staging::begin(to)?;
    java::write_snapshot(staging.dir(), &tree)?;
    let mut log = None;
    // Include the snapshot's last transaction. Java can only truncate its log at a transaction that the log contains,
    // and a leader may truncate back to the snapshot.
    let mut reader = view.log.read_from(summary.snapshot);
    while let Some((zxid, txn)) = reader.next()? {
        let log = match &mut log {
            Some(log) => log,
            None => log.insert(LogWriter::create(staging.dir(), zxid)?),
        };
        log.append(txn)?;
        summary.last = zxid;
        summary.txns += u64::from(summary.last > summary.snapshot);
    }
    log.map_or(Ok(()), LogWriter::finish)?;
    // Java refuses to start with an epoch older than that of its last transaction. Raising the epoch is safe: a member
    // with that transaction has the whole history of that epoch's leader.
    let raised = |epoch: Option<Epoch>| epoch.map(|epoch| epoch.max(summary.last.epoch()));
    let [accepted, current] = [view.epochs.accepted(), view.epochs.current()].map(raised);
    java::write_epochs(staging.dir(), accepted, current)?;
    java::remove_current_epoch(to)?;
    staging.move_file(ACCEPTED_EPOCH, to)?;
    staging.move_to(to)?;
    Ok(summary)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::fs;

    use base::ids::{Epoch, Zxid};
    use storage::testing::golden_txns;

    use super::*;
    use crate::testing::{append, config, installed, open, renumbered, start, tree_of};

    fn server() -> (tempfile::TempDir, Config, PathBuf) {
        let dir = tempfile::tempdir().unwrap();
        let config = installed(dir.path(), &golden_txns(), 4);
        let to = dir.path().join("exported");
        (dir, config, to)
    }

    #[test]
    fn snapshot_is_exact_and_log_begins_with_its_last_transaction() {
        let txns = golden_txns();
        for at in [6, txns.len() - 1] {
            let (_dir, own, to) = server();
            open(&own).epochs.set_exact_from(txns[at].0).unwrap();
            let summary = export(&own, &to).unwrap();
            assert_eq!(summary.snapshot, txns[at].0);
            assert_eq!(summary.txns, (txns.len() - 1 - at) as u64);
            let (_, mut log) = java::all_logs(&to, data::FOREIGN_LIMITS).unwrap();
            assert_eq!(log.next().unwrap().unwrap(), txns[at]);
            assert_eq!(
                start(&config(&to)).1.digest_sum(),
                tree_of(&txns).digest_sum()
            );
        }
    }

    /// A member that stops while catching up has transactions from an epoch that is not yet its current epoch.
    #[test]
    fn no_exported_epoch_is_older_than_the_last_transaction() {
        let (_dir, config, to) = server();
        open(&config).epochs.set_accepted(Epoch(7)).unwrap();
        open(&config).epochs.set_current(Epoch(5)).unwrap();
        append(
            &config,
            &[renumbered(&golden_txns()[0].1, Zxid::new(Epoch(6), 1))],
        );
        export(&config, &to).unwrap();
        let epochs = storage::Epochs::open(&to).unwrap();
        assert_eq!(
            (epochs.accepted(), epochs.current()),
            (Some(Epoch(7)), Some(Epoch(6)))
        );
    }

    #[test]
    fn failed_export_leaves_no_files_and_existing_files_are_refused() {
        let (_dir, config, to) = server();
        let in_the_way = to.join("version-2/currentEpoch");
        fs::create_dir_all(&in_the_way).unwrap();
        export(&config, &to).unwrap_err();
        assert_eq!(java::files(&to), [""; 0]);
        fs::remove_dir(in_the_way).unwrap();
        export(&config, &to).unwrap();
        let refused = export(&config, &to).unwrap_err().to_string();
        assert!(refused.contains("already"), "{refused}");
    }

    #[test]
    fn export_without_data_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let config = config(dir.path());
        let to = dir.path().join("java");
        let refused = export(&config, &to).unwrap_err().to_string();
        assert!(refused.contains("no data"), "{refused}");
        assert!(!to.exists() && !config.data_dir.join("ferrokeeper").exists());
    }
}

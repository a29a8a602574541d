//! How the tools read stores that may be incomplete, and `ferrokeeper salvage`, which lets a server start from them.
//!
//! A salvaged server is like one that was restored from a backup: all sessions end, and a member does not vote if
//! another member remembers that the member has had data. Java starts from whatever it can read, without asking.

use std::io::{self, Write};
use std::path::{Path, PathBuf};

use base::ids::Zxid;
use base::timestamp::wall_ms;
use clap::Args;
use config::Config;
use datatree::tree::Tree;
use pipeline::checkpoint::recovery::{Restoring, check_types};
use pipeline::checkpoint::write_aside;
use pipeline::restore::begin_epoch;
use pipeline::settings::rules;
use proto::additions::identity::MemberRecord;
use storage::salvage::Scan;
use storage::view::View;
use storage::{Locks, Storage, quarantine, repair};

use crate::arguments::Environment;
use crate::error::{Error, Result};
use crate::migrate::{
    apply, chown_guards, expire_sessions, is_voter, storage_config, unseen_epoch,
};
use crate::progress::Progress;

#[derive(Clone, Debug, PartialEq, Eq, Args)]
pub struct SalvageArgs {
    /// The server's configuration file
    file: PathBuf,
    /// Only show how far the data reaches
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    copy: QuarantineArgs,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Args)]
pub struct QuarantineArgs {
    /// Read this quarantined copy instead of the server's data, for example damaged or replaced-1
    #[arg(long, value_name = "NAME")]
    pub(crate) quarantine: Option<String>,
}

impl QuarantineArgs {
    /// `config`, with the directories that are to be read.
    pub fn select(&self, config: &Config) -> Config {
        let mut config = config.clone();
        if let Some(name) = &self.quarantine {
            for dir in [&mut config.data_dir, &mut config.data_log_dir] {
                *dir = quarantine::dir(dir).join(name);
            }
        }
        config
    }
}

pub(crate) fn run(arguments: &SalvageArgs, environment: &Environment) -> Result<()> {
    let config = environment.load(&arguments.file)?;
    let _chown_guards = chown_guards(&config);
    let source = arguments.copy.select(&config);
    let (view, locks) = open_stopped(&source)?;
    check_and_warn(&source, &view)?;
    let last = Zxid(view.log.last_zxid());
    let outcome = if view.salvaged.is_none() {
        format!("the data is intact, up to zxid {last}: nothing was changed")
    } else if arguments.dry_run {
        "nothing was changed".to_owned()
    } else {
        drop(locks);
        let mut store = install_salvaged(&config, &view)?;
        if config.is_distributed() && is_voter(&config) {
            // Clients may have seen zxids that are lost, and refuse a server that is behind those.
            let accepted = store.epochs.accepted().unwrap_or(0);
            let epoch = unseen_epoch(last, wall_ms()).0.max(accepted);
            store.epochs.set_accepted(epoch)?;
        }
        format!("salvaged: the server can start from zxid {last}. All sessions end")
    };
    Ok(writeln!(io::stdout(), "{outcome}")?)
}

/// Reads the stores of a server that may be running.
pub(crate) fn open(config: &Config) -> Result<View> {
    let view = View::open_or_salvage(&storage_config(config))?;
    check_and_warn(config, &view)?;
    Ok(view)
}

/// Reads the stores of a stopped server, which cannot start until the locks are dropped.
pub(crate) fn open_stopped(config: &Config) -> Result<(View, Locks)> {
    let _progress = Progress::new("checking the stores", 0);
    let storage = storage_config(config);
    if !storage::is_any_there(&storage) {
        return Err(no_data(&config.data_dir));
    }
    let locks = Locks::take(&storage)?;
    let view = View::salvage(&storage)?;
    // Otherwise the data would lack writes that Java has acknowledged since the import.
    storage::check_no_newer_java_data(&storage)?;
    if view.salvaged.is_some() {
        crate::migrate::switch::check_no_intact_copy(config)?;
    }
    Ok((view, locks))
}

/// Warns what salvaged data may lack. Fails if the stores are empty because the data was lost.
pub(crate) fn check_and_warn(config: &Config, view: &View) -> Result<()> {
    if let Some(salvaged) = &view.salvaged {
        let _ = writeln!(io::stderr(), "warning: {salvaged}");
    }
    if view.log.last_zxid() == 0 && view.epochs.record().has_lost_data {
        return Err(no_data(&config.data_dir));
    }
    Ok(())
}

pub(crate) fn no_data(data_dir: &Path) -> Error {
    let (dir, copies) = (data_dir.display(), quarantine::dir(data_dir));
    let mut text = format!(
        "this server has no data in {dir} that can be read. Use another member, or restore a backup. To let Java \
         start here without data, run `ferrokeeper reset zoo.cfg`"
    );
    if copies.exists() {
        let copies = copies.display();
        text += &format!(". To read a copy in {copies}, add --quarantine NAME");
    }
    Error::failed(text)
}

/// The earliest non-fuzzy tree that can be built from the stores.
pub(crate) fn first_tree(config: &Config, view: &View, has_digest: bool) -> Result<Tree> {
    let _progress = Progress::new("reading the tree", 0);
    let mut restoring = Restoring::new(config.extended_types_enabled, has_digest);
    view.restore(&mut restoring)?;
    let mut tree = restoring.finish();
    // The state may still be a leader's snapshot, which can silently lack znodes that later transactions delete.
    let stored = tree.last_zxid().0;
    if view.epochs.is_fuzzy() {
        tree.mark_from_snapshot();
    } else if let Some(exact_from) = view.epochs.exact_from().filter(|zxid| *zxid > stored) {
        tree.mark_from_snapshot();
        replay(&mut tree, view, exact_from)?;
    }
    Ok(tree)
}

/// The tree at the end of the log, committed or not.
pub(crate) fn last_tree(config: &Config, view: &View) -> Result<Tree> {
    let mut tree = first_tree(config, view, config.tree_digest_enabled)?;
    let _progress = Progress::new("replaying transactions", 0);
    replay(&mut tree, view, i64::MAX)?;
    Ok(tree)
}

fn replay(tree: &mut Tree, view: &View, up_to: i64) -> Result<()> {
    let mut reader = view.log.read_from(tree.last_zxid().0 + 1);
    while let Some((zxid, txn)) = reader.next()?.filter(|(zxid, _)| *zxid <= up_to) {
        apply(tree, zxid, txn)?;
    }
    Ok(())
}

/// Opens the server's stores. If `view` is salvaged, its data replaces the stores, which go into the quarantine.
pub(crate) fn install_salvaged(config: &Config, view: &View) -> Result<Storage> {
    let storage = storage_config(config);
    let Some(salvaged) = &view.salvaged else {
        return Ok(storage::open(&storage, &mut Scan::default())?);
    };
    let why = format!("the operator has salvaged data ({})", salvaged.why);
    let mut store = repair::open_interim(&storage, why, &mut Scan::default())?;
    let (mut tree, mut last) = (last_tree(config, view)?, Zxid(view.log.last_zxid()));
    check_types(&tree).map_err(Error::failed)?;
    expire_sessions(&mut tree);
    let _progress = Progress::new("writing the stores", 0);
    let mut install = write_aside(&tree, last, &store.places)?;
    if !config.is_distributed() {
        let rules = rules(config).map_err(Error::Config)?;
        let epoch = unseen_epoch(last, wall_ms());
        last = begin_epoch(&mut tree, &rules, epoch, &mut install)?;
    }
    let epochs = &mut store.epochs;
    epochs.set_record(MemberRecord {
        is_imported: config.is_distributed(),
        ..MemberRecord::default()
    })?;
    install.replace_damaged(epochs)?;
    epochs.set_restored(config.is_distributed())?;
    epochs.set_accepted(epochs.accepted().unwrap_or(0).max(last.epoch().0))?;
    epochs.set_current(last.epoch().0)?;
    install.switch(&mut store.log, &store.state)?;
    Ok(store)
}

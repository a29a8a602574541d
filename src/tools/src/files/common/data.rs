//! Opens and reads a server's files, which may be in use, damaged or quarantined.

use std::io::{self, ErrorKind, Write};
use std::net::TcpListener;
use std::path::Path;
use std::sync::Arc;

use base::ids::Zxid;
use clap::Args;
use config::Config;
use datatree::tree::Tree;
use net::resolve::resolve;
use server::storage_config;
use storage::snapshot::SnapshotLimits;
use storage::view::View;
use storage::{Locks, java, quarantine};

use crate::common::error::{Error, Result, bail};
use crate::common::progress::Progress;
use crate::files::common::owner::as_root;

/// The size limits for reading another server's files, whose own limit is unknown.
pub(crate) const FOREIGN_LIMITS: SnapshotLimits = SnapshotLimits {
    field_bytes_max: 1 << 30,
};

#[derive(Debug, Default, PartialEq, Args)]
pub struct QuarantineArgs {
    /// Read this quarantined copy instead of the server's data, for example damaged or replaced-1
    #[arg(id = "quarantine", long = "quarantine", value_name = "NAME")]
    pub(crate) name: Option<String>,
}

impl QuarantineArgs {
    /// `config`, with the directories that are to be read.
    pub fn redirect(&self, config: &Config) -> Config {
        let mut config = config.clone();
        if let Some(name) = &self.name {
            [config.data_dir, config.data_log_dir] =
                quarantine::find(&config.data_dir, &config.data_log_dir, name);
        }
        config
    }
}

/// Reads the files of a server that may be running.
pub(crate) fn open(config: &Config) -> Result<View> {
    let view = View::open_or_salvage(&storage_config(config))?;
    check_and_warn(config, &view)?;
    Ok(view)
}

/// Reads the files of a stopped server, which cannot start until the locks are dropped.
pub(crate) fn open_stopped(config: &Config) -> Result<(View, Arc<Locks>)> {
    let _progress = Progress::new("checking the files", 0);
    let storage = storage_config(config);
    if !storage::is_any_there(&storage) {
        return Err(no_data(&config.data_dir));
    }

    let locks = lock(config)?;
    Ok((View::salvage(&storage)?, locks))
}

/// Locks the server's files, and fails if a server uses them. A Java server takes no lock, and is
/// recognised by its open log.
pub(crate) fn lock(config: &Config) -> Result<Arc<Locks>> {
    let locks = Arc::default();
    complete_locks(config, &locks)?;
    Ok(locks)
}

/// Repeats the checks of [`lock`] without releasing anything. A server may have started since, if
/// it runs Java, or if the directories did not exist.
pub(crate) fn complete_locks(config: &Config, locks: &Locks) -> Result<()> {
    locks.complete(&storage_config(config))?;
    if base::hooks::shares_process() {
        return Ok(());
    }

    for dir in [&config.data_log_dir, &config.data_dir] {
        // Only root sees the descriptors of a process with another user or group.
        if let Some(pid) = as_root(|| Ok(java::writer(dir)))? {
            let dir = dir.display();
            bail!("process {pid} is writing to {dir}. Stop the Java server, and try again");
        }
    }
    Ok(())
}

/// Like [`complete_locks`], and also fails if a client port is in use. A Java server has no open
/// log until its first write.
pub(crate) fn lock_to_empty(config: &Config, locks: &Locks) -> Result<()> {
    complete_locks(config, locks)?;
    as_root(|| check_ports_are_free(config))
}

fn check_ports_are_free(config: &Config) -> Result<()> {
    for listener in config.client_listeners() {
        let port = listener.address.port;
        if let Ok(addresses) = resolve(&listener.address, config.preferred_family)
            && let Err(e) = TcpListener::bind(addresses.preferred)
            && e.kind() == ErrorKind::AddrInUse
        {
            bail!("port {port} is in use. Stop the server, and try again");
        }
    }
    Ok(())
}

/// Warns what the data may lack. Fails if the stores are empty because the data was lost.
pub(crate) fn check_and_warn(config: &Config, view: &View) -> Result<()> {
    if let Some(salvaged) = &view.salvaged {
        let _ = writeln!(io::stderr(), "warning: {salvaged}");
    }
    if let Some(reached) = view.rolled_back_from {
        let last = view.log.last_zxid();
        let _ = writeln!(
            io::stderr(),
            "warning: version-2 ends at zxid {last}, but this server had reached zxid {reached}"
        );
    }

    if view.log.last_zxid() == Zxid::ZERO && view.epochs.record().standing.is_lost() {
        return Err(no_data(&config.data_dir));
    }
    Ok(())
}

pub(crate) fn no_data(data_dir: &Path) -> Error {
    let copies = quarantine::dir(data_dir);
    let dir = data_dir.display();
    let mut text = format!(
        "this server has no data in {dir} that can be read. Use another member, or restore a backup. To start \
         here without data, run `ferrokeeper recover zoo.cfg --empty`"
    );
    if copies.exists() {
        let copies = copies.display();
        text += &format!(". To read a copy in {copies}, add --quarantine NAME");
    }
    Error::failed(text)
}

/// The earliest non-fuzzy tree of the view.
pub(crate) fn first_tree(view: &View) -> Result<Tree> {
    let _progress = Progress::new("reading the tree", 0);
    Ok(view.tree()?)
}

/// The tree at the end of the log, committed or not.
pub(crate) fn last_tree(view: &View) -> Result<Tree> {
    let mut tree = first_tree(view)?;
    let _progress = Progress::new("replaying transactions", 0);
    storage::replay(&mut tree, &view.log, view.log.last_zxid())?;
    Ok(tree)
}

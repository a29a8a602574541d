//! Finds the files that `history` and `tree` read, also for a user who knows no file's name.
//!
//! The **local server** is the first of these: that of `./zoo.cfg`, that of the `zoo.cfg` which `zkServer.sh` would use
//! in the image, and the server without a configuration file, which keeps its data in `./data`. Only commands that read
//! use this module. A command that changes files must be told which.

use std::env;
use std::path::{Path, PathBuf};

use config::Config;
use storage::java;

use crate::arguments::Environment;
use crate::backup;
use crate::data::FOREIGN_LIMITS;
use crate::error::{Error, Result};
use crate::progress::note;

const ZOO_CFG: &str = "zoo.cfg";

pub(crate) enum Files {
    Server(Box<Config>),
    /// A backup, a quarantined copy, or the data of a server whose configuration is unknown.
    Directory(PathBuf),
}

impl Files {
    /// The files that an argument names. Without one, or for a `zoo.cfg` that is not here, those of the local server.
    pub(crate) fn find(named: Option<&Path>, environment: &Environment) -> Result<Files> {
        let config = match named {
            // The configuration also knows a separate directory for the log.
            Some(dir) if dir.is_dir() => match local_server(environment) {
                Ok(config) if is_same(dir, &config.data_dir) => config,
                _ => return Ok(Files::Directory(dir.to_owned())),
            },
            Some(file) if file.exists() || file != Path::new(ZOO_CFG) => environment.load(file)?,
            _ => {
                let config = local_server(environment)?;
                let dir = config.data_dir.display();
                note(format!("reading the files of the server in {dir}"));
                config
            }
        };
        Ok(Files::Server(Box::new(config)))
    }

    /// Takes a directory that is no backup for the data of a server with the default settings. That needs a log in the
    /// directory, because the snapshots alone would pass for the latest tree.
    pub(crate) fn with_default_config(self, environment: &Environment) -> Result<Files> {
        let has_log = |dir: &Path| java::all_logs(dir, FOREIGN_LIMITS).is_ok();
        match self {
            Files::Directory(dir) if !backup::is_in(&dir) && has_log(&dir) => {
                let (mut config, _) = Config::embedded(environment.server)?;
                config.data_log_dir = dir.clone();
                config.data_dir = dir;
                Ok(Files::Server(Box::new(config)))
            }
            files => Ok(files),
        }
    }
}

fn local_server(environment: &Environment) -> Result<Config> {
    if let Some(file) = config_files().find(|file| file.is_file()) {
        return environment.load(&file);
    }
    let (config, _) = Config::embedded(environment.server)?;
    if !config.data_dir.join(java::VERSION_DIR).is_dir() {
        return Err(Error::wrong(
            "there is no zoo.cfg here or in ZOOCFGDIR, and no server's data in ./data. Run the command in the \
             server's directory or container, or name the configuration file, such as /etc/ferrokeeper/zoo.cfg",
        ));
    }
    Ok(config)
}

/// The places of the local server's configuration file, in order. `docker/bin/environment.sh` has the last two.
fn config_files() -> impl Iterator<Item = PathBuf> {
    let variable = |name| env::var_os(name).map(PathBuf::from);
    let fallback = variable("ZOO_FALLBACK_DIR").zip(nix::sys::utsname::uname().ok());
    let fallback = fallback.map(|(shared, host)| shared.join(host.nodename()));
    let dirs = [Some(PathBuf::new()), variable("ZOOCFGDIR"), fallback];
    dirs.into_iter().flatten().map(|dir| dir.join(ZOO_CFG))
}

fn is_same(a: &Path, b: &Path) -> bool {
    matches!((a.canonicalize(), b.canonicalize()), (Ok(a), Ok(b)) if a == b)
}

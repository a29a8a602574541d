//! Finds the files that `history` and `tree` read, also for a user who knows no file's name.
//!
//! The **local server** is that of the `zoo.cfg` which `zkServer.sh` would use in the image, or else the server without a
//! configuration file, which keeps its data in `./data`. Only commands that read use this module. A command that changes
//! files must be told which.

use std::env;
use std::path::{Path, PathBuf};

use config::Config;
use storage::{Locks, java};

use crate::common::arguments::Environment;
use crate::common::error::{Error, Result};
use crate::common::progress::note;
use crate::files::backup;
use crate::files::common::data::FOREIGN_LIMITS;

const ZOO_CFG: &str = "zoo.cfg";

pub(crate) enum Files {
    Server(Box<Config>),
    /// Anything else that was named: a backup, a directory with logs, or a path that does not exist.
    Other(PathBuf),
}

impl Files {
    /// The files that an argument names. Without one, or for a `zoo.cfg` that is not here, those of the local server.
    ///
    /// `server` is the server that the command would otherwise connect to, if the user has named one.
    pub(crate) fn find(
        named: Option<&Path>,
        server: Option<&str>,
        environment: &Environment,
    ) -> Result<Files> {
        let is_placeholder = |path: &Path| path == ZOO_CFG && path.symlink_metadata().is_err();
        let config = match named.filter(|path| !is_placeholder(path)) {
            None => unnamed(server, environment)?,
            Some(file) if file.is_file() => environment.load(file)?,
            // The configuration also knows a separate directory for the log.
            Some(path) => {
                let configured = configured_server(environment).ok().flatten();
                let mut servers = configured.into_iter().chain(default_server(environment));
                match servers.find(|config| is_same(path, &config.data_dir)) {
                    Some(config) if !backup::is_in(path) => config,
                    _ => return Ok(Files::Other(path.to_owned())),
                }
            }
        };
        Ok(Files::Server(Box::new(config)))
    }
}

/// The local server, unless the user may mean another. A dump of the wrong server would be loaded into the right one.
fn unnamed(server: Option<&str>, environment: &Environment) -> Result<Config> {
    let refuse = |why: &str| {
        Err(Error::wrong(format!(
            "{why}. Name the files, for `tree` with --from: a backup, the server's configuration file, such as \
             /etc/ferrokeeper/zoo.cfg, or `data` for a server without one"
        )))
    };
    if let Some(server) = server {
        return refuse(&format!(
            "this reads files, and cannot tell those of {server}"
        ));
    }
    // `./data` outlives its server, and another server may have taken the port since.
    let is_running = |config: &Config| Locks::is_holder_running(&config.data_dir);
    let running = default_server(environment).filter(is_running);
    let config = match (configured_server(environment)?, running) {
        (Some(configured), Some(running)) if !is_same(&configured.data_dir, &running.data_dir) => {
            return refuse("a server runs in ./data, but ZOOCFGDIR has the zoo.cfg of another");
        }
        (Some(config), _) | (None, Some(config)) => config,
        (None, None) => {
            return refuse(
                "found no running server of this user with its log in ./data, and ZOOCFGDIR has no zoo.cfg",
            );
        }
    };
    let dir = config.data_dir.display();
    note(format!("reading the files of the server in {dir}"));
    Ok(config)
}

fn configured_server(environment: &Environment) -> Result<Option<Config>> {
    let file = config_files().find(|file| file.is_file());
    file.map(|file| environment.load(&file)).transpose()
}

fn default_server(environment: &Environment) -> Option<Config> {
    let (config, _) = Config::embedded(environment.server).ok()?;
    // A `./data` without a log belongs to a server with a `dataLogDir`, and its snapshots would pass for the latest tree.
    let has_log = java::all_logs(&config.data_log_dir, FOREIGN_LIMITS).is_ok();
    has_log.then_some(config)
}

/// The places of the image's configuration file, in the order of `docker/bin/environment.sh`.
fn config_files() -> impl Iterator<Item = PathBuf> {
    let variable = |name| env::var_os(name).map(PathBuf::from);
    let fallback = variable("ZOO_FALLBACK_DIR").zip(nix::sys::utsname::uname().ok());
    let fallback = fallback.map(|(shared, host)| shared.join(host.nodename()));
    let dirs = [variable("ZOOCFGDIR"), fallback];
    dirs.into_iter().flatten().map(|dir| dir.join(ZOO_CFG))
}

fn is_same(a: &Path, b: &Path) -> bool {
    matches!((a.canonicalize(), b.canonicalize()), (Ok(a), Ok(b)) if a == b)
}

//! Finds the files that `history` and `tree` read, also for a user who knows no file's name.
//!
//! The local server is that of the `zoo.cfg` which `zkServer.sh` would use in the image, or
//! else the server without a configuration file, which keeps its data in `./data`. Only commands
//! that read use this module. A command that changes files must be told which.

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
    /// Anything else that was named: a backup, a directory with logs, or a path that does not
    /// exist.
    Other(PathBuf),
}

impl Files {
    /// Finds the files that a command reads, by the rule of [`Facts::decide`].
    ///
    /// `server` is the server that the command would otherwise connect to, if the user has named
    /// one.
    pub(crate) fn find(
        named: Option<&Path>,
        server: Option<&str>,
        environment: &Environment,
    ) -> Result<Files> {
        let facts = Facts::gather(named, server, environment)?;
        let is_unnamed = matches!(facts, Facts::Nothing { .. });
        let files = facts.decide()?;

        if is_unnamed && let Files::Server(config) = &files {
            let dir = config.data_dir.display();
            note(format!("reading the files of the server in {dir}"));
        }
        Ok(files)
    }
}

/// What the user has named, with all that the decision needs to know about this machine in that
/// case.
enum Facts<'a> {
    /// A file, which is a server's configuration.
    ConfigFile(Box<Config>),
    /// A path that is not a file.
    OtherPath {
        path: &'a Path,
        /// `None` if the path does not exist.
        canonical: Option<PathBuf>,
        is_backup: bool,
        local: LocalServers,
    },
    /// No path, but the address of a server.
    Address(&'a str),
    /// Neither a path nor an address.
    Nothing {
        local: LocalServers,
        is_default_running: bool,
    },
}

/// The two candidates for the local server.
struct LocalServers {
    /// The server of the image's `zoo.cfg`. An error if that file exists and does not load.
    configured: Result<Option<Candidate>>,
    /// The server without a configuration file, if `./data` has its log.
    default: Option<Candidate>,
}

struct Candidate {
    config: Box<Config>,
    /// The data directory, or `None` if it does not exist.
    canonical: Option<PathBuf>,
}

impl<'a> Facts<'a> {
    /// Collects the facts, and so does all the I/O. A `zoo.cfg` that is not here counts as no path:
    /// the user has copied it from an example.
    fn gather(
        named: Option<&'a Path>,
        server: Option<&'a str>,
        environment: &Environment,
    ) -> Result<Facts<'a>> {
        let is_placeholder = |path: &Path| path == ZOO_CFG && path.symlink_metadata().is_err();
        let named = named.filter(|path| !is_placeholder(path));

        Ok(match (named, server) {
            (Some(file), _) if file.is_file() => {
                Facts::ConfigFile(Box::new(environment.load(file)?))
            }
            (Some(path), _) => Facts::OtherPath {
                path,
                canonical: path.canonicalize().ok(),
                is_backup: backup::is_in(path),
                local: LocalServers::gather(environment),
            },
            (None, Some(address)) => Facts::Address(address),
            (None, None) => {
                let local = LocalServers::gather(environment);
                let is_running =
                    |server: &Candidate| Locks::is_holder_running(&server.config.data_dir);
                Facts::Nothing {
                    is_default_running: local.default.as_ref().is_some_and(is_running),
                    local,
                }
            }
        })
    }

    /// Decides which files to read. Pure.
    ///
    /// The rule is that **a path is never refused, and without a path the files must be those of
    /// the only server that the user can mean.** A dump of the wrong server would be loaded into
    /// the right one.
    ///
    /// - A path to a local server's data directory stands for that server, whose configuration also
    ///   knows a separate directory for the log. The configured server goes before the default one,
    ///   and a backup is always read as a backup.
    /// - Without a path, the user can mean the configured server, and the default server while that
    ///   runs. Both count as one if they have the same data directory. An address, or a `zoo.cfg`
    ///   that does not load, may mean any server.
    fn decide(self) -> Result<Files> {
        match self {
            Facts::ConfigFile(config) => Ok(Files::Server(config)),
            Facts::OtherPath {
                path,
                canonical,
                is_backup,
                local,
            } => {
                let configured = local.configured.ok().flatten();
                let mut servers = configured.into_iter().chain(local.default);
                let named = servers.find(|server| server.has_data_in(canonical.as_deref()));
                match named {
                    Some(server) if !is_backup => Ok(Files::Server(server.config)),
                    _ => Ok(Files::Other(path.to_owned())),
                }
            }
            Facts::Address(address) => Err(refusal(&format!(
                "this reads files, and cannot tell those of {address}"
            ))),
            Facts::Nothing {
                local,
                is_default_running,
            } => {
                // `./data` outlives its server, and another server may have taken the port since.
                let running = local.default.filter(|_| is_default_running);
                only_server(local.configured?, running)
            }
        }
    }
}

fn only_server(configured: Option<Candidate>, running: Option<Candidate>) -> Result<Files> {
    match (configured, running) {
        (Some(configured), Some(running))
            if !configured.has_data_in(running.canonical.as_deref()) =>
        {
            Err(refusal(
                "a server runs in ./data, but ZOOCFGDIR has the zoo.cfg of another",
            ))
        }
        (Some(server), _) | (None, Some(server)) => Ok(Files::Server(server.config)),
        (None, None) => Err(refusal(
            "found no running server of this user with its log in ./data, and ZOOCFGDIR has no zoo.cfg",
        )),
    }
}

fn refusal(why: &str) -> Error {
    Error::wrong(format!(
        "{why}. Name the files, for `tree` with --from: a backup, the server's configuration file, such as \
         /etc/ferrokeeper/zoo.cfg, or `data` for a server without one"
    ))
}

impl Candidate {
    fn examine(config: Config) -> Candidate {
        Candidate {
            canonical: config.data_dir.canonicalize().ok(),
            config: Box::new(config),
        }
    }

    /// Whether this server's data directory is `canonical`. A directory that does not exist equals
    /// no other.
    fn has_data_in(&self, canonical: Option<&Path>) -> bool {
        canonical.is_some() && canonical == self.canonical.as_deref()
    }
}

impl LocalServers {
    fn gather(environment: &Environment) -> LocalServers {
        LocalServers {
            configured: configured_server(environment).map(|found| found.map(Candidate::examine)),
            default: default_server(environment).map(Candidate::examine),
        }
    }
}

fn configured_server(environment: &Environment) -> Result<Option<Config>> {
    let file = config_files().find(|file| file.is_file());
    file.map(|file| environment.load(&file)).transpose()
}

fn default_server(environment: &Environment) -> Option<Config> {
    let (config, _) = Config::embedded(environment.server).ok()?;
    // A `./data` without a log belongs to a server with a `dataLogDir`, and its snapshots would
    // pass for the latest tree.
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

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const CONFIGURED: &str = "configured";
    const DEFAULT: &str = "default";
    const NAMED: &str = "named";
    const INVALID: &str = "zoo.cfg is invalid";

    /// One of a few directories, or `None` for one that does not exist.
    type Directory = Option<u8>;

    /// The data directories of the local servers that exist.
    #[derive(Clone, Copy, Debug)]
    struct Machine {
        configured: Result<Option<Directory>, ()>,
        default: Option<Directory>,
    }

    #[derive(Debug, PartialEq)]
    enum Outcome {
        /// With the name of the server.
        Server(String),
        Other(PathBuf),
        Refused(String),
    }

    impl Machine {
        fn local_servers(self) -> LocalServers {
            let candidate = |name, dir| Candidate {
                config: config(name),
                canonical: canonical(dir),
            };
            let configured = self.configured.map_err(|()| Error::wrong(INVALID));
            LocalServers {
                configured: configured.map(|dir| dir.map(|dir| candidate(CONFIGURED, dir))),
                default: self.default.map(|dir| candidate(DEFAULT, dir)),
            }
        }
    }

    /// A configuration that has the server's name in place of its data directory.
    fn config(name: &str) -> Box<Config> {
        let (mut config, _) =
            Config::embedded(&Default::default()).expect("the defaults are valid");
        config.data_dir = name.into();
        Box::new(config)
    }

    fn canonical(dir: Directory) -> Option<PathBuf> {
        dir.map(|number| format!("/{number}").into())
    }

    fn outcome(facts: Facts<'_>) -> Outcome {
        match facts.decide() {
            Ok(Files::Server(config)) => Outcome::Server(config.data_dir.display().to_string()),
            Ok(Files::Other(path)) => Outcome::Other(path),
            Err(error) => Outcome::Refused(error.to_string()),
        }
    }

    fn server(name: &str) -> Outcome {
        Outcome::Server(name.to_owned())
    }

    fn is_refused(outcome: &Outcome, why: &str) -> bool {
        matches!(outcome, Outcome::Refused(text) if text.starts_with(why))
    }

    fn directory() -> impl Strategy<Value = Directory> {
        prop::option::weighted(0.7, 0..2_u8)
    }

    fn machine() -> impl Strategy<Value = Machine> {
        let server = || prop::option::weighted(0.7, directory());
        let configured = prop::result::maybe_ok_weighted(0.8, server(), Just(()));
        (configured, server()).prop_map(|(configured, default)| Machine {
            configured,
            default,
        })
    }

    #[test]
    fn configuration_file_names_its_server() {
        assert_eq!(outcome(Facts::ConfigFile(config(NAMED))), server(NAMED));
    }

    #[test]
    fn address_is_refused() {
        let outcome = outcome(Facts::Address("zk1:2181"));
        assert!(is_refused(
            &outcome,
            "this reads files, and cannot tell those of zk1:2181. Name the files"
        ));
    }

    proptest! {
        #[test]
        fn path_stands_for_a_server_only_if_it_is_its_data_directory(
            machine in machine(),
            dir in directory(),
            is_backup in any::<bool>(),
        ) {
            let outcome = outcome(Facts::OtherPath {
                path: Path::new(NAMED),
                canonical: canonical(dir),
                is_backup,
                local: machine.local_servers(),
            });

            let may_be_server = dir.is_some() && !is_backup;
            let expected = if may_be_server && machine.configured == Ok(Some(dir)) {
                server(CONFIGURED)
            } else if may_be_server && machine.default == Some(dir) {
                server(DEFAULT)
            } else {
                Outcome::Other(NAMED.into())
            };
            prop_assert_eq!(outcome, expected);
        }

        #[test]
        fn without_a_path_only_an_unambiguous_server_is_read(
            machine in machine(),
            is_default_running in any::<bool>(),
        ) {
            let outcome = outcome(Facts::Nothing {
                local: machine.local_servers(),
                is_default_running,
            });

            // The servers that the user can mean.
            let mut servers = Vec::new();
            if let Ok(Some(dir)) = machine.configured {
                servers.push((CONFIGURED, dir));
            }
            if is_default_running && let Some(dir) = machine.default {
                servers.push((DEFAULT, dir));
            }
            servers.dedup_by(|(_, one), (_, other)| one.is_some() && one == other);

            let is_expected = match servers[..] {
                _ if machine.configured.is_err() => is_refused(&outcome, INVALID),
                [] => is_refused(&outcome, "found no running server"),
                [(name, _)] => outcome == server(name),
                _ => is_refused(&outcome, "a server runs in ./data, but"),
            };
            prop_assert!(is_expected, "{:?}", outcome);
        }
    }
}

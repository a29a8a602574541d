//! Chooses dataDir and dataLogDir, without I/O.
//!
//! Compose files collect the variables of several images over the years, so the variables decide
//! last:
//!
//! 1. A directory that has data is used. If that is impossible or ambiguous, the server does not
//!    start.
//! 2. New data goes to a volume that the user has mounted.
//! 3. Otherwise the variables decide, and then the default of the image that they belong to.

#![deny(clippy::disallowed_methods)]

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use storage::Contents;

use crate::mounts::{Backing, Mounts};
use crate::variables::Image;

pub(crate) const OFFICIAL_DATA: &str = "/data";
const OFFICIAL_LOG: &str = "/datalog";
const BITNAMI_DATA: &str = "/bitnami/zookeeper/data";
/// Debian's dataDir. Our image declares Confluent's two volumes below it.
const VAR_LIB: &str = "/var/lib/zookeeper";
const CONFLUENT_DATA: &str = "/var/lib/zookeeper/data";
const CONFLUENT_LOG: &str = "/var/lib/zookeeper/log";
const ALTINITY_LOG: &str = "/var/lib/zookeeper/datalog";
const DEBEZIUM_DATA: &str = "/zookeeper/data";
const DEBEZIUM_LOG: &str = "/zookeeper/txns";

pub(crate) const DATA_DIRS: [&str; 5] = [
    OFFICIAL_DATA,
    BITNAMI_DATA,
    CONFLUENT_DATA,
    VAR_LIB,
    DEBEZIUM_DATA,
];
pub(crate) const LOG_DIRS: [&str; 4] = [OFFICIAL_LOG, CONFLUENT_LOG, ALTINITY_LOG, DEBEZIUM_LOG];

/// The directories that the user has asked for.
#[derive(Clone, Debug)]
pub(crate) enum RequestedDirs {
    /// A zoo.cfg exists, and is never overruled.
    ZooCfg { data: PathBuf, log: PathBuf },
    Variables {
        data: Option<PathBuf>,
        log: Option<PathBuf>,
    },
}

/// What the container can see of its volumes.
#[derive(Clone, Debug, Default)]
pub(crate) struct Volumes {
    pub mounts: Mounts,
    /// The known and the requested directories.
    pub states: BTreeMap<PathBuf, DirState>,
    /// The data directories of `wurstmeister/zookeeper`, whose paths contain a version.
    pub versioned: Vec<PathBuf>,
}

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct DirState {
    /// The device and the inode, because one volume may be mounted at two paths.
    pub identity: (u64, u64),
    pub contents: Contents,
    /// The directory has files that no server has written, and so was mounted for another purpose.
    pub has_other_files: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Directories {
    pub data: Choice,
    pub log: Choice,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Choice {
    pub path: PathBuf,
    pub reason: Reason,
    pub is_on_user_volume: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reason {
    ZooCfg,
    HasData,
    Mounted,
    Variable,
    Default,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Refusal {
    #[error("there is data in both {0} and {1}: unmount one of them")]
    Ambiguous(PathBuf, PathBuf),
    #[error(
        "found data in {found}, and none in {named}, so the server would start empty: correct dataDir in zoo.cfg, or \
         unmount that data"
    )]
    BesideData { named: PathBuf, found: PathBuf },
    #[error(
        "this image's empty volume at {0} hides that directory of your volume at {VAR_LIB}: append -plain to the \
         image's tag, and remove this container"
    )]
    Hidden(PathBuf),
}

/// Chooses both directories by the rules of this module, or refuses the start.
pub(crate) fn choose(
    image: Image,
    request: &RequestedDirs,
    volumes: &Volumes,
) -> Result<Directories, Refusal> {
    let chooser = Chooser { image, volumes };
    let directories = match request {
        RequestedDirs::ZooCfg { data, log } => chooser.accept(data, log)?,
        RequestedDirs::Variables { data, log } => {
            let data = chooser.data_dir(data.as_deref(), log.as_deref())?;
            let log = chooser.log_dir(log.as_deref(), &data.path)?;
            Directories { data, log }
        }
    };

    for Choice { path, .. } in [&directories.data, &directories.log] {
        if chooser.may_hide_data(path) {
            return Err(Refusal::Hidden(path.clone()));
        }
    }
    Ok(directories)
}

struct Chooser<'a> {
    image: Image,
    volumes: &'a Volumes,
}

impl Chooser<'_> {
    /// Accepts the directories of a zoo.cfg, unless that dataDir has no data while a known
    /// directory has.
    fn accept(&self, data: &Path, log: &Path) -> Result<Directories, Refusal> {
        let log_only = (log != data).then_some(log);
        if !self.has_data(data, log_only)
            && let Some(found) = self.data_dirs().find(|dir| self.has_data(dir, log_only))
        {
            return Err(Refusal::BesideData {
                named: data.into(),
                found: found.into(),
            });
        }

        Ok(Directories {
            data: self.choice(data, Reason::ZooCfg),
            log: self.choice(log, Reason::ZooCfg),
        })
    }

    /// Chooses dataDir: the named directory if that has data, or else the only known directory with
    /// data, or else a new one.
    fn data_dir(&self, named: Option<&Path>, named_log: Option<&Path>) -> Result<Choice, Refusal> {
        let has_data = |dir: &&Path| self.has_data(dir, named_log);
        let found = match named.filter(has_data) {
            Some(named) => Some(named),
            None => self.only(self.data_dirs().filter(has_data))?,
        };
        if let Some(found) = found {
            return Ok(self.choice(found, Reason::HasData));
        }

        let default = match self.image {
            Image::Official => self
                .volumes
                .versioned
                .first()
                .map_or(Path::new(OFFICIAL_DATA), PathBuf::as_path),
            Image::Bitnami => Path::new(BITNAMI_DATA),
            Image::Confluent => Path::new(CONFLUENT_DATA),
        };
        Ok(self.new_dir(named, default, self.data_dirs()))
    }

    /// Chooses dataLogDir: the named or default directory if that has a log, or else the only
    /// directory with a log, or else a new one.
    fn log_dir(&self, named: Option<&Path>, data: &Path) -> Result<Choice, Refusal> {
        let default = self.default_log_dir(data);
        let known = LOG_DIRS.map(Path::new);
        let has_log = |dir: &&Path| self.state_of(dir).contents.has_log;

        let found = match Some(named.unwrap_or(default)).filter(has_log) {
            Some(preferred) => Some(preferred),
            None => self.only([data].into_iter().chain(known).filter(has_log))?,
        };

        Ok(match found {
            Some(found) => self.choice(found, Reason::HasData),
            None => self.new_dir(named, default, [default].into_iter().chain(known)),
        })
    }

    /// Where the image that this dataDir belongs to keeps its log, so that the way back to that
    /// image stays open.
    fn default_log_dir<'a>(&self, data: &'a Path) -> &'a Path {
        let has_own_log = data.starts_with("/bitnami")
            || data == Path::new(VAR_LIB)
            || self.volumes.versioned.iter().any(|dir| dir == data);
        match self.image {
            _ if data == Path::new(OFFICIAL_DATA) => Path::new(OFFICIAL_LOG),
            _ if has_own_log => data,
            Image::Confluent if data == Path::new(CONFLUENT_DATA) => Path::new(CONFLUENT_LOG),
            Image::Bitnami => data,
            Image::Official | Image::Confluent => Path::new(OFFICIAL_LOG),
        }
    }

    /// Chooses among directories without data. One of `others` is taken if the user has mounted
    /// only that.
    fn new_dir<'a>(
        &self,
        named: Option<&Path>,
        default: &Path,
        mut others: impl Iterator<Item = &'a Path>,
    ) -> Choice {
        let preferred = match named {
            Some(named) => self.choice(named, Reason::Variable),
            None => self.choice(default, Reason::Default),
        };
        if preferred.is_on_user_volume || self.may_hide_data(&preferred.path) {
            return preferred;
        }

        let mounted =
            others.find(|dir| self.is_on_user_volume(dir) && !self.state_of(dir).has_other_files);
        mounted.map_or(preferred, |dir| self.choice(dir, Reason::Mounted))
    }

    /// Whether the directory is a used dataDir. ZooKeeper 3.4 can run for a long time before its
    /// first snapshot, so `version-2` alone counts too, unless the directory is known to be for the
    /// log.
    fn has_data(&self, dir: &Path, log_dir: Option<&Path>) -> bool {
        let contents = self.state_of(dir).contents;
        contents.has_tree || (contents.has_version_dir && Some(dir) != log_dir)
    }

    /// Whether the directory is a new anonymous volume on top of the user's volume. A container
    /// cannot look beneath a mount.
    fn may_hide_data(&self, dir: &Path) -> bool {
        let is_used = |dir: &Path| self.state_of(dir).contents != Contents::default();
        let is_below = |dir: &Path| dir.parent() == Some(Path::new(VAR_LIB));

        // Confluent's image hides the same directories, so only another image can have written
        // beneath them.
        let is_from_other_image = self.image != Image::Confluent
            || self
                .volumes
                .states
                .keys()
                .any(|dir| is_below(dir) && self.is_on_user_volume(dir) && is_used(dir));

        let is_anonymous_on_user_volume = is_below(dir)
            && self.volumes.mounts.backing(dir) == Backing::Anonymous
            && self.is_on_user_volume(Path::new(VAR_LIB));
        is_anonymous_on_user_volume && !is_used(dir) && is_from_other_image
    }

    /// The first of these directories, if all are the same one.
    fn only<'a>(
        &self,
        mut dirs: impl Iterator<Item = &'a Path>,
    ) -> Result<Option<&'a Path>, Refusal> {
        let Some(first) = dirs.next() else {
            return Ok(None);
        };
        match dirs.find(|dir| self.state_of(dir).identity != self.state_of(first).identity) {
            Some(second) => Err(Refusal::Ambiguous(first.into(), second.into())),
            None => Ok(Some(first)),
        }
    }

    fn data_dirs(&self) -> impl Iterator<Item = &Path> {
        let versioned = self.volumes.versioned.iter().map(PathBuf::as_path);
        DATA_DIRS.map(Path::new).into_iter().chain(versioned)
    }

    fn state_of(&self, dir: &Path) -> DirState {
        self.volumes.states.get(dir).copied().unwrap_or_default()
    }

    /// Whether the directory's `version-2` is on a volume that the user has mounted. Some compose
    /// files mount only `version-2`, which has all data.
    fn is_on_user_volume(&self, dir: &Path) -> bool {
        self.volumes
            .mounts
            .backing(&dir.join(storage::java::VERSION_DIR))
            == Backing::UserVolume
    }

    fn choice(&self, dir: &Path, reason: Reason) -> Choice {
        Choice {
            path: dir.into(),
            reason,
            is_on_user_volume: self.is_on_user_volume(dir),
        }
    }
}

impl Directories {
    /// Whether the next container will have the snapshots, but not the log.
    pub(crate) fn loses_only_the_log(&self) -> bool {
        self.data.is_on_user_volume && !self.log.is_on_user_volume
    }

    /// Says which directories the server uses and why, and warns of those that end with the
    /// container.
    pub(crate) fn describe(&self) -> Vec<String> {
        let mut lines = vec![
            self.data.describe("dataDir"),
            self.log.describe("dataLogDir"),
        ];

        if self.loses_only_the_log() {
            lines.push(format!(
                "warning: you have mounted a volume for the snapshots, but none for the transaction log. Removing \
                 this container loses its latest writes, unless the server has logged a final snapshot when it stopped. \
                 Mount a volume at {}: see `ferrokeeper help containers the-transaction-log-has-no-volume`",
                self.log.path.display()
            ));
        } else if !self.data.is_on_user_volume {
            lines.push(format!(
                "warning: you have mounted no volume at {}, so the data is lost when this container is removed",
                self.data.path.display()
            ));
        }
        lines
    }
}

impl Choice {
    fn describe(&self, key: &str) -> String {
        let why = match self.reason {
            Reason::ZooCfg => "zoo.cfg says so",
            Reason::HasData => "that directory has the server's files",
            Reason::Mounted => "you have mounted a volume there",
            Reason::Variable => "a variable says so",
            Reason::Default => "that is the default for these variables and volumes",
        };
        format!("{key} is {}, because {why}", self.path.display())
    }
}

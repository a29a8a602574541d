//! Reads the files that make up a configuration: zoo.cfg, the dynamic file it names, and myid.
//!
//! Apart from `dynamic`, no other part of `config` does disk I/O. Corresponds to Java's `QuorumPeerConfig.parse` and
//! `VerifyingFileFactory`.

use std::io;
use std::path::{Path, PathBuf};

use crate::diagnostics::ConfigError;
use crate::{dynamic, properties};

/// A file's name and raw contents.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SourceFile {
    /// The path as configured, for messages.
    pub name: String,
    pub bytes: Vec<u8>,
}

/// The input of `Config::from_sources`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Sources {
    pub zoo_cfg: SourceFile,
    pub dynamic: Option<SourceFile>,
    /// `dynamic` was found in dataDir because zoo.cfg could not be replaced. The membership in zoo.cfg is stale.
    pub is_dynamic_in_data_dir: bool,
    /// If `is_dynamic_in_data_dir`, the other dynamic files: the one that zoo.cfg names, and the rest of those in
    /// dataDir.
    pub earlier: Vec<SourceFile>,
    /// The last proposed membership, `<zoo.cfg>.dynamic.next`. Only used together with a dynamic file.
    pub next: Option<SourceFile>,
    /// This server's own line, `<zoo.cfg>.dynamic.own`. Only used if the dynamic file does not list this server.
    pub own: Option<SourceFile>,
    /// `<dataDir>/myid`, if there is one.
    pub my_id: Option<SourceFile>,
}

pub fn read(path: &Path) -> Result<Sources, ConfigError> {
    read_or(path, Err)
}

/// Like `read`, but a missing dynamic file is reported to `missed` instead of failing.
pub fn read_lenient(
    path: &Path,
    mut missed: impl FnMut(ConfigError),
) -> Result<Sources, ConfigError> {
    read_or(path, |error| {
        missed(error);
        Ok(())
    })
}

fn read_or(
    path: &Path,
    mut missing: impl FnMut(ConfigError) -> Result<(), ConfigError>,
) -> Result<Sources, ConfigError> {
    let zoo_cfg = read_file(path)?;
    // If zoo.cfg cannot be parsed, no other files are read, and `from_sources` reports the error with its line number.
    let entries = properties::parse(&zoo_cfg.bytes).unwrap_or_default();
    let last = |key: &str| {
        let named = entries.iter().rev().find(|entry| entry.key == key);
        named
            .map(|entry| entry.value.as_str())
            .filter(|value| !value.is_empty())
    };
    let dynamic_file = match last("dynamicConfigFile").map(Path::new) {
        Some(file) => match read_file(file) {
            Err(error) if !file.exists() => missing(error).map(|()| None),
            read => read.map(Some),
        }?,
        None => None,
    };
    let data_dir = last("dataDir").map(Path::new);
    let named = dynamic_file.as_ref();
    let named = named.map_or(0, |file| dynamic::version_of(&file.name));
    let kept = data_dir
        .and_then(dynamic::newest_in_data_dir)
        .filter(|(_, version)| *version >= named);
    let is_dynamic_in_data_dir = kept.is_some();
    let mut earlier = Vec::new();
    let (dynamic_file, base) = match (kept, data_dir) {
        (Some((file, _)), Some(dir)) => {
            let others = dynamic::all_in_data_dir(dir).filter(|(other, _)| *other != file);
            earlier.extend(dynamic_file);
            earlier.extend(others.filter_map(|(other, _)| read_file(&other).ok()));
            (Some(read_file(&file)?), dynamic::in_data_dir(dir))
        }
        _ => (dynamic_file, path.to_owned()),
    };
    let beside_dynamic = |file: PathBuf| {
        if dynamic_file.is_some() && file.is_file() {
            read_file(&file).map(Some)
        } else {
            Ok(None)
        }
    };
    let next = beside_dynamic(dynamic::proposed_file(&base))?;
    let own = beside_dynamic(dynamic::own_file(&base))?;
    let my_id = match data_dir.map(|dir| dir.join("myid")) {
        Some(my_id) if my_id.is_file() => Some(read_file(&my_id)?),
        _ => None,
    };
    Ok(Sources {
        zoo_cfg,
        dynamic: dynamic_file,
        is_dynamic_in_data_dir,
        earlier,
        next,
        own,
        my_id,
    })
}

fn read_file(path: &Path) -> Result<SourceFile, ConfigError> {
    let name = path.display().to_string();
    match std::fs::read(path) {
        Ok(bytes) => Ok(SourceFile { name, bytes }),
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            Err(ConfigError::general(format!("{name} file is missing")))
        }
        Err(error) if error.kind() == io::ErrorKind::IsADirectory => Err(ConfigError::in_file(
            &name,
            "this is a directory: name the configuration file, as zoo.cfg",
        )),
        Err(error) => Err(ConfigError::in_file(
            &name,
            format!("cannot be read: {error}"),
        )),
    }
}

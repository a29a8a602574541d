//! Reads the files that make up a configuration: zoo.cfg, the dynamic file it names, and myid.
//!
//! Apart from `dynamic` and `service`, no other part of `config` does disk I/O. Corresponds to
//! Java's `QuorumPeerConfig.parse` and `VerifyingFileFactory`.

use std::io;
use std::path::{Path, PathBuf};

use base::ids::Zxid;

use crate::diagnostics::ConfigError;
use crate::dynamic::FoundFiles;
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
    /// `dynamic` was found in dataDir because zoo.cfg could not be replaced. The membership in
    /// zoo.cfg may be stale.
    pub is_dynamic_in_data_dir: bool,
    /// If `is_dynamic_in_data_dir`, the dynamic file that zoo.cfg names.
    pub overruled: Option<SourceFile>,
    /// If `is_dynamic_in_data_dir`, the other dynamic files in dataDir.
    pub earlier: Vec<SourceFile>,
    /// The last proposed membership, `<zoo.cfg>.dynamic.next`. Only used together with a dynamic
    /// file.
    pub next: Option<SourceFile>,
    /// This server's own line, `<zoo.cfg>.dynamic.own`. Only used if the dynamic file does not list
    /// this server.
    pub own: Option<SourceFile>,
    /// `<dataDir>/myid`, if there is one.
    pub my_id: Option<SourceFile>,
}

impl Sources {
    pub(crate) fn found_files(&self) -> FoundFiles {
        let path = |file: &Option<SourceFile>| Some(PathBuf::from(&file.as_ref()?.name));
        if self.is_dynamic_in_data_dir {
            FoundFiles {
                named: path(&self.overruled),
                in_data_dir: path(&self.dynamic),
            }
        } else {
            FoundFiles {
                named: path(&self.dynamic),
                in_data_dir: None,
            }
        }
    }
}

/// Reads zoo.cfg, the membership files and myid. A membership file in dataDir takes precedence,
/// unless the file that zoo.cfg names has a higher version. `missing` decides whether a missing
/// dynamic file is an error.
pub(crate) fn read(
    path: &Path,
    mut missing: impl FnMut(ConfigError) -> Result<(), ConfigError>,
) -> Result<Sources, ConfigError> {
    let zoo_cfg = read_file(path)?;
    // If zoo.cfg cannot be parsed, no other files are read, and `from_sources` reports the error
    // with its line number.
    let entries = properties::parse(&zoo_cfg.bytes).unwrap_or_default();
    let last = |key: &str| {
        let entry = entries.iter().rfind(|entry| entry.key == key)?;
        (!entry.value.is_empty()).then_some(Path::new(&entry.value))
    };

    let dynamic_file = match last("dynamicConfigFile") {
        Some(file) => match read_file(file) {
            Err(error) if !file.exists() => missing(error).map(|()| None),
            read => read.map(Some),
        }?,
        None => None,
    };

    let data_dir = last("dataDir");
    let named = dynamic_file.as_ref();
    let named = named.map_or(Zxid::ZERO, |file| dynamic::version_of(&file.name));
    let kept = data_dir
        .and_then(dynamic::newest_in_data_dir)
        .filter(|(_, version)| *version >= named);
    let is_dynamic_in_data_dir = kept.is_some();

    let mut overruled = None;
    let mut earlier = Vec::new();
    let (dynamic_file, base) = match (kept, data_dir) {
        (Some((file, _)), Some(dir)) => {
            let others = dynamic::ever_in_data_dir(dir).filter(|other| *other != file);
            overruled = dynamic_file;
            earlier.extend(others.filter_map(|other| read_file(&other).ok()));
            (Some(read_file(&file)?), dynamic::in_data_dir(dir))
        }
        _ => (dynamic_file, path.to_owned()),
    };

    let if_present = |file: Option<PathBuf>| {
        let file = file.filter(|file| file.is_file());
        file.as_deref().map(read_file).transpose()
    };
    let base = dynamic_file.is_some().then_some(base.as_path());
    Ok(Sources {
        zoo_cfg,
        dynamic: dynamic_file,
        is_dynamic_in_data_dir,
        overruled,
        earlier,
        next: if_present(base.map(dynamic::proposed_file))?,
        own: if_present(base.map(dynamic::own_file))?,
        my_id: if_present(data_dir.map(|dir| dir.join("myid")))?,
    })
}

fn read_file(path: &Path) -> Result<SourceFile, ConfigError> {
    let name = path.display().to_string();
    let bytes = std::fs::read(path).map_err(|error| match error.kind() {
        io::ErrorKind::NotFound => format!("{name} file is missing"),
        io::ErrorKind::IsADirectory => {
            format!("{name}: this is a directory: name the configuration file, as zoo.cfg")
        }
        _ => format!("{name}: cannot be read: {error}"),
    });
    let bytes = bytes.map_err(ConfigError::general)?;
    Ok(SourceFile { name, bytes })
}

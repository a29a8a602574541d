//! The files that a reconfiguration writes next to zoo.cfg: the committed membership, the proposed
//! membership, and zoo.cfg itself, which points to the committed file. If zoo.cfg cannot be
//! replaced, the first two go in dataDir, and the newest committed file applies without a pointer.
//!
//! Pure functions generate the contents; [`DynamicFiles`] replaces the files. Corresponds to Java's
//! `QuorumPeerConfig.writeDynamicConfig`, `editStaticConfig` and `backupOldConfig`.

use std::path::{Path, PathBuf};
use std::{fs, io};

use base::atomic_file;
use base::ids::{ServerId, Zxid};
use proto::membership::{Membership, ServerLine};

use crate::properties::{self, PropertyEntry};

/// The suffix of a membership file in dataDir that belongs to a discarded history.
const DISCARDED: &str = ".discarded";

/// The dynamic membership files that a start finds. Without any, the lines of zoo.cfg are in force.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FoundFiles {
    /// The file that zoo.cfg names.
    pub named: Option<PathBuf>,
    /// The newest file in dataDir, unless zoo.cfg names a newer one.
    pub in_data_dir: Option<PathBuf>,
}

impl FoundFiles {
    pub fn in_force(&self) -> Option<&Path> {
        self.in_data_dir.as_deref().or(self.named.as_deref())
    }

    /// The version of the file that zoo.cfg names. A file in dataDir needs at least this version to
    /// be in force.
    pub fn named_version(&self) -> Zxid {
        let named = self.named.as_ref();
        named.map_or(Zxid::ZERO, |file| version_of(&file.to_string_lossy()))
    }
}

/// The contents of the committed membership file. The version goes in the file name instead:
/// `zoo.cfg.dynamic.100000000`.
pub fn committed_text(members: &Membership) -> String {
    members.file_lines().join("\n")
}

/// The contents of the proposed membership file, `zoo.cfg.dynamic.next`. Includes the version,
/// which the file name lacks.
fn proposed_text(members: &Membership) -> String {
    let mut lines = members.file_lines();
    lines.push(format!("version={:x}", members.version));
    // Sorted by bytes, so `version` comes before `weight`.
    lines.sort();
    lines.join("\n")
}

/// zoo.cfg without the settings that moved to the dynamic file. Comments are lost, as in Java.
/// `own` holds this server's lines: a client address set in any of them is removed from zoo.cfg.
fn static_text(entries: &[PropertyEntry], dynamic_file: &str, own: &[ServerLine]) -> String {
    let kept = entries.iter().filter(|entry| !is_moved(&entry.key, own));
    let kept = kept.map(|entry| (entry.key.as_str(), entry.value.as_str()));
    properties::write(kept.chain([("dynamicConfigFile", dynamic_file)]))
}

/// Whether this zoo.cfg key is superseded by a dynamic file that this server wrote.
pub(super) fn is_moved(key: &str, own: &[ServerLine]) -> bool {
    let members = [
        "server.",
        "group",
        "weight",
        "dynamicConfigFile",
        "peerType",
    ];
    let is_of_members = members.iter().any(|prefix| key.starts_with(prefix));

    let is_port_of = |own: &ServerLine| {
        (own.client.is_some() && key.starts_with("clientPort"))
            || (own.secure_client.is_some() && key.starts_with("secureClientPort"))
    };
    is_of_members || own.iter().any(is_port_of)
}

/// zoo.cfg with `members` in place of the members from `entries`. Comments are lost.
pub fn with_members(entries: &[PropertyEntry], members: &Membership) -> String {
    let kept = entries.iter().filter(|entry| !is_moved(&entry.key, &[]));
    let kept = kept.map(|entry| (entry.key.as_str(), entry.value.as_str()));
    format!("{}{}\n", properties::write(kept), committed_text(members))
}

/// The version in a file name: `zoo.cfg.dynamic.100000000` -> 0x100000000. Other names have
/// version 0.
pub(super) fn version_of(file_name: &str) -> Zxid {
    let suffix = file_name.rsplit_once('.').map(|(_, suffix)| suffix);
    suffix.and_then(Zxid::from_hex).unwrap_or(Zxid::ZERO)
}

/// The path prefix of the membership files when zoo.cfg cannot be replaced.
pub(super) fn in_data_dir(data_dir: &Path) -> PathBuf {
    data_dir.join("members")
}

/// The newest committed membership file in `data_dir`, and its version.
pub fn newest_in_data_dir(data_dir: &Path) -> Option<(PathBuf, Zxid)> {
    all_in_data_dir(data_dir).max_by_key(|(_, version)| *version)
}

/// All committed membership files in `data_dir`, with their versions.
fn all_in_data_dir(data_dir: &Path) -> impl Iterator<Item = (PathBuf, Zxid)> {
    files_in_data_dir(data_dir, "")
}

/// The membership files in `data_dir` that have been in force at some time, in this history or in a
/// discarded one.
pub(super) fn ever_in_data_dir(data_dir: &Path) -> impl Iterator<Item = PathBuf> {
    let all = all_in_data_dir(data_dir).chain(files_in_data_dir(data_dir, DISCARDED));
    all.map(|(file, _)| file)
}

fn files_in_data_dir(
    data_dir: &Path,
    suffix: &'static str,
) -> impl Iterator<Item = (PathBuf, Zxid)> {
    let entries = fs::read_dir(data_dir).into_iter().flatten().flatten();
    entries.filter_map(move |entry| {
        let name = entry.file_name();
        let version = name.to_str()?.strip_prefix("members.dynamic.")?;
        Some((entry.path(), Zxid::from_hex(version.strip_suffix(suffix)?)?))
    })
}

/// Takes the membership files in `data_dir` out of force, except that of version `kept`.
///
/// The files are only renamed, because they show which client ports a reconfiguration has closed.
/// The newest goes last, so that a crash puts no older list in force.
pub fn discard_in_data_dir(data_dir: &Path, kept: Option<Zxid>) -> io::Result<()> {
    atomic_file::remove(&proposed_file(&in_data_dir(data_dir)))?;

    let mut files = Vec::from_iter(all_in_data_dir(data_dir));
    files.retain(|(_, version)| Some(*version) != kept);
    files.sort_by_key(|(_, version)| *version);
    for (file, _) in files {
        let mut discarded = file.clone().into_os_string();
        discarded.push(DISCARDED);
        fs::rename(&file, discarded)?;
        atomic_file::sync_parent(&file)?;
    }
    Ok(())
}

/// Locates and writes the files of a dynamic configuration.
#[derive(Clone, Debug)]
pub struct DynamicFiles {
    /// zoo.cfg, or its stand-in in dataDir. The other file names use this path as their prefix.
    base: PathBuf,
    /// Whether `base` is zoo.cfg, which must point to the committed membership file.
    is_static_file: bool,
    id: ServerId,
}

impl DynamicFiles {
    pub fn new(static_file: impl Into<PathBuf>, id: ServerId) -> Self {
        DynamicFiles {
            base: static_file.into(),
            is_static_file: true,
            id,
        }
    }

    /// Keeps the files in dataDir, for a zoo.cfg that cannot be replaced.
    pub fn in_data_dir(data_dir: &Path, id: ServerId) -> Self {
        DynamicFiles {
            base: in_data_dir(data_dir),
            is_static_file: false,
            id,
        }
    }

    fn committed_file(&self, version: Zxid) -> PathBuf {
        self.base
            .with_added_extension(format!("dynamic.{version:x}"))
    }

    /// Backs up zoo.cfg as the operator wrote it. Call at startup if reconfiguration is enabled and
    /// there is no dynamic file yet.
    pub fn back_up(&self) -> io::Result<()> {
        let text = fs::read(&self.base)?;
        atomic_file::replace_as(&self.base.with_added_extension("bak"), &text, &self.base)
    }

    /// Tests whether zoo.cfg can be replaced, by rewriting it unchanged. Fails in a read-only
    /// directory, and for a single file mounted into a container.
    pub fn try_to_replace(&self) -> io::Result<()> {
        let text = fs::read(&self.base)?;
        atomic_file::replace_as(&self.base, &text, &self.base)
    }

    /// Persists a proposed membership, which may have been committed by the time the server
    /// restarts.
    pub fn write_proposed(&self, members: &Membership) -> io::Result<()> {
        atomic_file::replace(
            &proposed_file(&self.base),
            proposed_text(members).as_bytes(),
        )
    }

    /// Persists this server's own line, which is needed to start with a membership that omits this
    /// server (not yet added, or removed). The server then follows without a vote.
    pub fn write_own(&self, own: &ServerLine) -> io::Result<()> {
        atomic_file::replace(&own_file(&self.base), own.to_string().as_bytes())
    }

    /// Persists the committed membership, and deletes the proposed membership file unless the
    /// proposal is newer. `seen_version` is the version of the newest proposal; `earlier` is this
    /// server's previous line.
    pub fn write_committed(
        &self,
        members: &Membership,
        seen_version: Zxid,
        earlier: Option<ServerLine>,
    ) -> io::Result<()> {
        let file = self.committed_file(members.version);
        let text = committed_text(members);
        if self.is_static_file {
            // Every reader of zoo.cfg needs this file too.
            atomic_file::replace_as(&file, text.as_bytes(), &self.base)?;
            self.refer_to(&file, members, earlier)?;
        } else {
            atomic_file::replace(&file, text.as_bytes())?;
        }

        // The proposal is removed last, so that a crash in between does not lose the new
        // membership.
        if seen_version <= members.version {
            atomic_file::remove(&proposed_file(&self.base))?;
        }
        Ok(())
    }

    /// Rewrites zoo.cfg to point to `file`.
    fn refer_to(
        &self,
        file: &Path,
        members: &Membership,
        earlier: Option<ServerLine>,
    ) -> io::Result<()> {
        let own = members.servers.get(&self.id);
        // A port that was removed from the line stays closed.
        let earlier = earlier.filter(|_| own.is_some_and(ServerLine::has_client_ports));
        let own: Vec<ServerLine> = own.cloned().into_iter().chain(earlier).collect();

        let before = fs::read(&self.base)?;
        let entries = properties::parse(&before).map_err(|error| {
            let at = format!("{}:{}: {error}", self.base.display(), error.line);
            io::Error::new(io::ErrorKind::InvalidData, at)
        })?;

        let pointer = fs::canonicalize(file)?.display().to_string();
        let text = static_text(&entries, &pointer, &own);
        atomic_file::replace_as(&self.base, text.as_bytes(), &self.base)
    }
}

pub(super) fn proposed_file(static_file: &Path) -> PathBuf {
    static_file.with_added_extension("dynamic.next")
}

pub(super) fn own_file(static_file: &Path) -> PathBuf {
    static_file.with_added_extension("dynamic.own")
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use proto::membership::Role;

    use super::*;
    use crate::{Config, SystemProperties};

    fn members(version: i64) -> Membership {
        let text = "server.10=c:1:2;2181\nserver.2=b:1:2:observer\nserver.1=a:1:2;a:2181";
        Membership {
            version: Zxid(version),
            ..text.parse().unwrap()
        }
    }

    fn entries(text: &str) -> Vec<PropertyEntry> {
        properties::parse(text.as_bytes()).unwrap()
    }

    #[test]
    fn files_have_sorted_lines_and_no_trailing_newline() {
        let lines = "server.10=c:1:2:participant;0.0.0.0:2181\nserver.1=a:1:2:participant;a:2181\n\
                     server.2=b:1:2:observer";
        assert_eq!(committed_text(&members(0x1f)), lines);
        assert_eq!(
            proposed_text(&members(0x1f)),
            format!("{lines}\nversion=1f")
        );
        let grouped: Membership = "server.1=a:1:2\ngroup.1=1\nversion=2".parse().unwrap();
        assert_eq!(
            proposed_text(&grouped),
            "group.1=1\nserver.1=a:1:2:participant\nversion=2\nweight.1=1"
        );
        assert_eq!(proposed_text(&members(5)).parse(), Ok(members(5)));
    }

    #[test]
    fn zoo_cfg_keeps_settings_that_did_not_move() {
        let before = "# mine\ndataDir=/d\nserver.1=a:1:2\ngroup.1=1\nweight.1=1\npeerType=participant\n\
                      dynamicConfigFile=/old\nclientPort=2181\nclientPortAddress=h\nsecureClientPort=7\nx = c\\\\d";
        let kept = "dataDir=/d\nsecureClientPort=7\nx=c\\\\d\ndynamicConfigFile=/new\n";
        let with = |ports: &str| {
            let members: Membership = format!("server.1=a:1:2{ports}").parse().unwrap();
            static_text(
                &entries(before),
                "/new",
                &Vec::from_iter(members.servers.into_values()),
            )
        };
        assert_eq!(with(";2181"), kept);
        let kept = "dataDir=/d\nclientPort=2181\nclientPortAddress=h\nsecureClientPort=7\nx=c\\\\d\n\
                    dynamicConfigFile=/new\n";
        assert_eq!(with(""), kept);
        assert_eq!(with(";;7"), kept.replace("secureClientPort=7\n", ""));
    }

    const STATIC: &str =
        "tickTime=2000\ninitLimit=5\nsyncLimit=2\nreconfigEnabled=true\nclientPort=2181\n";

    fn directory() -> (tempfile::TempDir, DynamicFiles) {
        let dir = tempfile::tempdir().unwrap();
        let data = dir.path().join("data");
        fs::create_dir(&data).unwrap();
        fs::write(data.join("myid"), "1\n").unwrap();
        let zoo_cfg = dir.path().join("zoo.cfg");
        let members = "server.1=a:1:2\nserver.2=b:1:2\nserver.3=c:1:2\n";
        let text = format!("dataDir={}\n{STATIC}{members}", data.display());
        fs::write(&zoo_cfg, text).unwrap();
        (dir, DynamicFiles::new(zoo_cfg, ServerId(1)))
    }

    fn sources(files: &DynamicFiles) -> crate::Sources {
        crate::load::read(&files.base, Err).unwrap()
    }

    #[test]
    fn written_files_are_loaded_on_restart() {
        let (_dir, files) = directory();
        files.back_up().unwrap();
        let backup = fs::read_to_string(files.base.with_added_extension("bak")).unwrap();
        assert_eq!(backup, fs::read_to_string(&files.base).unwrap());

        files.write_proposed(&members(0x2_0000_0005)).unwrap();
        assert_eq!(
            sources(&files).next,
            None,
            "zoo.cfg has no dynamic file yet"
        );
        // A single voter is not an ensemble, so this is an initial configuration and the proposed
        // one does not matter.
        let alone = Membership {
            version: Zxid(0x1_0000_0000),
            .."server.1=a:1:2;a:2181".parse().unwrap()
        };
        files
            .write_committed(&alone, Zxid(0x2_0000_0005), None)
            .unwrap();
        let name = sources(&files).dynamic.unwrap().name;
        assert!(name.ends_with("/zoo.cfg.dynamic.100000000"), "{name}");
        assert!(Path::new(&name).is_absolute());
        let (config, _) = Config::load(&files.base, &SystemProperties::default()).unwrap();
        assert_eq!(config.membership, alone);
        assert_eq!(config.last_seen, Some(members(0x2_0000_0005)));

        files
            .write_committed(&members(0x2_0000_0005), Zxid(0x2_0000_0005), None)
            .unwrap();
        assert_eq!(sources(&files).next, None);
        let text = fs::read_to_string(&files.base).unwrap();
        assert_eq!(text.matches("dynamicConfigFile").count(), 1, "{text}");
        assert!(!text.contains("clientPort"), "{text}");
        assert!(text.contains("reconfigEnabled=true\n"), "{text}");
    }

    #[test]
    fn a_server_that_is_not_listed_finds_its_addresses() {
        let (_dir, files) = directory();
        let others = Membership {
            version: Zxid(7),
            .."server.2=b:1:2\nserver.3=c:1:2".parse().unwrap()
        };
        files.write_committed(&others, Zxid(7), None).unwrap();
        let load = || Config::load(&files.base, &SystemProperties::default());
        let error = load().unwrap_err().to_string();
        assert!(error.contains("My id 1 not in the peer list"), "{error}");

        for role in [Role::Participant, Role::Observer] {
            let own = ServerLine {
                role,
                ..members(7).servers[&ServerId(1)].clone()
            };
            files.write_own(&own).unwrap();
            let (config, _) = load().unwrap();
            assert_eq!(config.membership, others, "it has no vote");
            assert_eq!(config.own_line(), Some(&own));
        }

        let other = Membership {
            version: Zxid(8),
            .."server.2=b:1:2".parse().unwrap()
        };
        files.write_committed(&other, Zxid(8), None).unwrap();
        let (config, _) = load().unwrap();
        assert!(config.is_distributed(), "it follows, and is not alone");
    }

    /// zoo.cfg may contain key store passwords.
    #[test]
    fn rewrite_and_backup_preserve_file_mode() {
        use std::os::unix::fs::PermissionsExt;
        let (_dir, files) = directory();
        let backup = files.base.with_added_extension("bak");
        let mode = |file: &Path| fs::metadata(file).unwrap().permissions().mode() & 0o777;
        for expected in [0o600, 0o640] {
            let permissions = fs::Permissions::from_mode(expected);
            fs::set_permissions(&files.base, permissions).unwrap();
            files.back_up().unwrap();
            files.write_committed(&members(7), Zxid(7), None).unwrap();
            assert_eq!([mode(&files.base), mode(&backup)], [expected; 2]);
        }
    }

    /// Reconfigures a server that cannot replace its zoo.cfg.
    #[test]
    fn membership_in_data_dir_overrides_older_zoo_cfg() {
        let (dir, zoo_cfg) = directory();
        let load = || Config::load(&zoo_cfg.base, &SystemProperties::default());
        let before = fs::read_to_string(&zoo_cfg.base).unwrap();
        let data = dir.path().join("data");
        let files = DynamicFiles::in_data_dir(&data, ServerId(1));
        files.write_proposed(&members(0x1_0000_0005)).unwrap();
        let (config, _) = load().unwrap();
        assert_eq!(
            (config.membership.version, config.last_seen),
            (Zxid::ZERO, None)
        );

        for (version, client) in [(0x1_0000_000f, "a:2182"), (0x1_0000_0010, "a:2183")] {
            let line = format!("server.1=a:1:2;{client}\nserver.2=b:1:2");
            let members = Membership {
                version: Zxid(version),
                ..line.parse().unwrap()
            };
            files
                .write_committed(&members, Zxid(version), None)
                .unwrap();
            files.write_proposed(&self::members(version + 1)).unwrap();
            let (config, findings) = load().unwrap();
            assert_eq!(config.membership, members);
            assert_eq!(config.last_seen, Some(self::members(version + 1)));
            assert_eq!(config.client_address.unwrap().to_string(), client);
            let findings: Vec<_> = findings.iter().map(ToString::to_string).collect();
            let file = format!("members.dynamic.{version:x}");
            assert!(findings.join("\n").contains(&file), "{findings:?}");
        }
        assert_eq!(fs::read_to_string(&zoo_cfg.base).unwrap(), before);

        // This server is removed from the membership but still finds its own address.
        let own = "server.1=a:1:2;a:2183".parse::<Membership>().unwrap();
        files.write_own(&own.servers[&ServerId(1)]).unwrap();
        let others = Membership {
            version: Zxid(0x1_0000_0020),
            .."server.2=b:1:2\nserver.3=c:1:2".parse().unwrap()
        };
        files
            .write_committed(&others, others.version, None)
            .unwrap();
        assert_eq!(load().unwrap().0.membership, others);

        zoo_cfg
            .write_committed(&members(0x1_0000_0021), Zxid::ZERO, None)
            .unwrap();
        let newer = load().unwrap().0.membership.version;
        assert_eq!(newer, Zxid(0x1_0000_0021), "zoo.cfg names newer ones");
    }

    #[test]
    fn superseded_proposal_file_is_deleted() {
        let (_dir, files) = directory();
        files.write_proposed(&members(5)).unwrap();
        files.write_committed(&members(6), Zxid(5), None).unwrap();
        assert!(!proposed_file(&files.base).exists());
        files.write_committed(&members(7), Zxid(7), None).unwrap();
    }
}

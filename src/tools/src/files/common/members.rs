//! The list of members of a stopped server, which belongs to the server's history.
//!
//! The list's version is a zxid, and members adopt any list with a higher one. A version that
//! outlives its history would therefore overrule the right list. So each command that discards or
//! replaces a history calls [`replace_history`]. Only commands do: a server that has lost its disk
//! keeps its list, which may be the only news of a reconfiguration for a member that lags.

use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::{fs, io};

use base::atomic_file;
use base::ids::{ServerId, Zxid};
use config::dynamic::{self, DynamicFiles};
use config::{Config, properties};
use nix::unistd::{AccessFlags, access, geteuid};
use proto::membership::{ListenAddress, Membership};

use crate::common::error::{Result, bail};
use crate::common::progress::note;
use crate::files::common::owner::as_root;

/// Gives a stopped server another history, or none. `replace_data` changes `version-2` and the
/// state, and this function changes what lies outside: the list in force, the proposed list, and
/// the earlier lists in dataDir.
///
/// A `decided` list that cannot be stored is a refusal, before anything has changed. Without a
/// decision the server keeps its members as addresses to dial, under version 0, and so adopts the
/// list of any ensemble that it finds.
pub(crate) fn replace_history<T>(
    config: &Config,
    decided: Option<&Membership>,
    replace_data: impl FnOnce() -> Result<T>,
) -> Result<T> {
    let Some(members) = decided else {
        let replaced = replace_data()?;
        drop_version(config);
        return Ok(replaced);
    };

    let change = Change::prepare(config, members)?;
    let replaced = replace_data()?;
    if let Some(change) = change {
        change.write().map_err(|e| {
            format!(
                "the list of members cannot be written: {e}. Remove the cause, and repeat this command before you \
                 start the server"
            )
        })?;
    }
    Ok(replaced)
}

/// The file that has the list in force.
pub(crate) fn file_in_force(config: &Config) -> &Path {
    let dynamic = config.source.dynamic_files.in_force();
    let file = dynamic.or(config.source.path.as_deref());
    file.unwrap_or(Path::new("zoo.cfg"))
}

/// The lines of a list, each indented and with a line break.
pub(crate) fn quoted(members: &Membership) -> String {
    let lines = members.file_lines().into_iter();
    lines.map(|line| format!("  {line}\n")).collect()
}

/// Resets the version of the server's list of members to 0. Only warns if that fails, because the
/// data is gone by now, and most lists do no harm.
fn drop_version(config: &Config) {
    let members = Membership {
        version: Zxid::ZERO,
        ..config.membership.clone()
    };
    let written = Change::prepare(config, &members)
        .and_then(|change| change.as_ref().map_or(Ok(()), Change::write));

    if let Err(error) = written {
        // A refusal goes on with advice that does not apply here.
        let error = error.to_string();
        let why = error.lines().next().unwrap_or_default();
        note(format!(
            "warning: {} cannot be changed ({why}), and keeps the members of the old history. That does no harm if the \
             ensemble still has this history. Otherwise put the right `server.N` lines into zoo.cfg before you start \
             this server, in place of dynamicConfigFile, and delete any members.dynamic.* in dataDir",
            file_in_force(config).display()
        ));
    } else if let Some((file, _)) = dynamic::newest_in_data_dir(&config.data_dir) {
        note(format!(
            "note: this server will dial the members in {}, whatever zoo.cfg lists. To put the list of zoo.cfg in \
             force, check its client ports, and delete members.dynamic.* in dataDir",
            file.display()
        ));
    }
}

/// Where a list is stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Location {
    /// As `server.N` lines, which have version 0.
    InZooCfg,
    /// In a dynamic file that zoo.cfg names.
    BesideZooCfg,
    InDataDir,
}

/// The users that can replace zoo.cfg.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Access {
    Server,
    /// This command runs under root, and the server does not.
    OnlyRoot,
    Nobody,
}

/// What decides where a list can be stored.
#[derive(Clone, Copy, Debug)]
struct Site {
    /// The location of the list in force.
    present: Location,
    zoo_cfg: Access,
    /// The version of the dynamic file that zoo.cfg names.
    named_version: Zxid,
    /// The members maintain the list, and not the operator.
    is_dynamic: bool,
}

impl Site {
    /// Where a list with this version would be in force at the next start. `None` if the operator
    /// has to edit zoo.cfg.
    ///
    /// A dynamic list goes where the server would put it. A static list never moves to dataDir,
    /// where it would overrule each later edit.
    fn location_for(self, version: Zxid) -> Option<Location> {
        let fits_zoo_cfg =
            version == Zxid::ZERO && (self.present == Location::InZooCfg || !self.is_dynamic);
        let prefers_data_dir = self.present == Location::InDataDir
            || (self.zoo_cfg != Access::Server && self.is_dynamic && !fits_zoo_cfg);

        if prefers_data_dir && version >= self.named_version {
            Some(Location::InDataDir)
        } else if self.zoo_cfg == Access::Nobody {
            None
        } else if fits_zoo_cfg {
            Some(Location::InZooCfg)
        } else {
            Some(Location::BesideZooCfg)
        }
    }
}

/// A list that differs from the one in force, and has a location.
struct Change<'a> {
    config: &'a Config,
    id: ServerId,
    zoo_cfg: &'a Path,
    members: &'a Membership,
    location: Location,
    /// See [`needed_edits`].
    edits: Vec<Edit>,
}

/// A change of zoo.cfg's settings.
enum Edit {
    Add(String),
    /// Deletes the port's lines. `clientPort=0` would not do: ZooKeeper since 3.9 reads that as any
    /// free port.
    ClosePlaintextPort,
}

impl<'a> Change<'a> {
    /// Decides where to store `members`, and which edits zoo.cfg needs. Fails with instructions if
    /// zoo.cfg must change but cannot. `None` if the list is in force already, or the server is
    /// standalone. Changes no content.
    fn prepare(config: &'a Config, members: &'a Membership) -> Result<Option<Change<'a>>> {
        let Some((id, zoo_cfg)) = config.member_id().zip(config.source.path.as_deref()) else {
            return Ok(None);
        };

        let is_in_force = config.membership.has_same_members(members)
            && config.membership.version == members.version
            && config.last_seen.is_none();
        if is_in_force {
            return Ok(None);
        }

        let files = &config.source.dynamic_files;
        let probe = || Ok(DynamicFiles::new(zoo_cfg, id).try_to_replace()?);
        let replaced = with_rights_for(zoo_cfg, probe);
        let site = Site {
            present: match (&files.in_data_dir, &files.named) {
                (Some(_), _) => Location::InDataDir,
                (None, Some(_)) => Location::BesideZooCfg,
                (None, None) => Location::InZooCfg,
            },
            zoo_cfg: match replaced {
                Ok(()) if may_write_beside(zoo_cfg) => Access::Server,
                Ok(()) => Access::OnlyRoot,
                Err(_) => Access::Nobody,
            },
            named_version: files.named_version(),
            // Only a dynamic file can omit this server.
            is_dynamic: config.reconfig_enabled || !members.servers.contains_key(&id),
        };
        let edits = needed_edits(config, id, members);

        match (site.location_for(members.version), replaced) {
            (Some(location), replaced) if replaced.is_ok() || edits.is_empty() => {
                Ok(Some(Change {
                    config,
                    id,
                    zoo_cfg,
                    members,
                    location,
                    edits,
                }))
            }
            (location, replaced) => {
                let why = replaced.err().map_or_default(|e| e.to_string());
                let edit = describe_edit(location.is_none().then_some(members), &edits);
                bail!(
                    "refused: {} cannot be changed ({why}).\n{edit}Then repeat this command",
                    zoo_cfg.display()
                )
            }
        }
    }

    /// Edits zoo.cfg, stores the list, and takes the other lists in dataDir out of force. Each step
    /// can be repeated after a crash, and leaves the old list or the new one in force.
    fn write(&self) -> Result<()> {
        let data_dir = &self.config.data_dir;
        let is_in_data_dir = self.location == Location::InDataDir;

        if !self.edits.is_empty() || !is_in_data_dir {
            with_rights_for(self.zoo_cfg, || Ok(self.edit_zoo_cfg()?))?;
        }
        if is_in_data_dir {
            self.write_dynamic(&DynamicFiles::in_data_dir(data_dir, self.id))?;
        }

        let kept = is_in_data_dir.then_some(self.members.version);
        Ok(dynamic::discard_in_data_dir(data_dir, kept)?)
    }

    /// Adds the needed lines to zoo.cfg, removes those of closed ports, and stores the list unless
    /// the list goes to dataDir. The operator's file is first copied to `*.before-recovery`.
    fn edit_zoo_cfg(&self) -> io::Result<()> {
        let path = self.zoo_cfg;
        let mut text = fs::read(path)?;
        // A zoo.cfg that names a version was written by a program, and must not replace the copy of
        // the operator's.
        if self.config.source.dynamic_files.named_version() == Zxid::ZERO {
            atomic_file::replace_as(&path.with_added_extension("before-recovery"), &text, path)?;
        }

        let additions = self.edits.iter().filter_map(|edit| match edit {
            Edit::Add(line) => Some(line.as_str()),
            Edit::ClosePlaintextPort => None,
        });
        let additions = Vec::from_iter(additions);
        if !additions.is_empty() {
            text.extend(format!("\n{}\n", additions.join("\n")).bytes());
            atomic_file::replace_as(path, &text, path)?;
        }

        // Only the earlier lists in dataDir may keep such a port closed, and those are about to
        // lose their effect.
        let mut entries = properties::parse(&text).map_err(io::Error::other)?;
        let closed = entries.extract_if(.., |entry| is_of_closed_port(self.config, &entry.key));
        if closed.count() > 0 {
            let pairs = entries
                .iter()
                .map(|entry| (entry.key.as_str(), entry.value.as_str()));
            atomic_file::replace_as(path, properties::write(pairs).as_bytes(), path)?;
        }

        match self.location {
            Location::InZooCfg => {
                let text = dynamic::with_members(&entries, self.members);
                atomic_file::replace_as(path, text.as_bytes(), path)
            }
            Location::BesideZooCfg => self.write_dynamic(&DynamicFiles::new(path, self.id)),
            Location::InDataDir => Ok(()),
        }
    }

    fn write_dynamic(&self, files: &DynamicFiles) -> io::Result<()> {
        let own = self.config.own_line();
        if let Some(own) = own.filter(|own| !self.members.servers.contains_key(&own.id)) {
            files.write_own(own)?;
        }
        files.write_committed(self.members, self.members.version, own.cloned())
    }
}

/// What must change in zoo.cfg for server `id` to serve with these members.
fn needed_edits(config: &Config, id: ServerId, members: &Membership) -> Vec<Edit> {
    let mut edits = Vec::new();
    let Some(own) = members.servers.get(&id) else {
        return edits;
    };

    // A sole voter would start standalone, refuse the data, and be unable to grow.
    if !members.is_distributed(config.standalone_enabled) {
        edits.push(Edit::Add("standaloneEnabled=false".to_owned()));
    }

    if !own.has_client_ports() {
        edits.extend(port_edits(config));
    }
    edits
}

/// The edits that let the server keep its client ports under a list without ports. Such a list
/// leaves the ports to zoo.cfg, which an earlier list may have overruled or emptied.
fn port_edits(config: &Config) -> Vec<Edit> {
    let entries = properties::parse(config.source.text.as_bytes()).unwrap_or_default();
    let is_set = |key: &str| {
        let last = entries.iter().rfind(|entry| entry.key == key);
        last.is_some_and(|entry| !matches!(entry.value.as_str(), "" | "0"))
    };
    let set = |key: &str, address: &ListenAddress| {
        let host = address
            .host
            .iter()
            .map(|host| format!("{key}Address={host}"));
        let lines = host.chain([format!("{key}={}", address.port)]);
        Vec::from_iter(lines.map(Edit::Add))
    };

    let mut edits = match &config.client_address {
        None if is_set("clientPort") => vec![Edit::ClosePlaintextPort],
        // Beside a TLS port in zoo.cfg, such a list is how the plaintext port is closed.
        Some(plain) if !is_set("clientPort") && !is_set("secureClientPort") => {
            set("clientPort", plain)
        }
        _ => Vec::new(),
    };
    if let Some(secure) = config
        .secure_client_address
        .as_ref()
        .filter(|_| !is_set("secureClientPort"))
    {
        edits.extend(set("secureClientPort", secure));
    }
    edits
}

fn is_of_closed_port(config: &Config, key: &str) -> bool {
    match key {
        "clientPort" | "clientPortAddress" => config.client_address.is_none(),
        "secureClientPort" | "secureClientPortAddress" => config.secure_client_address.is_none(),
        _ => false,
    }
}

/// Tells the operator how to change a zoo.cfg by hand.
fn describe_edit(members: Option<&Membership>, edits: &[Edit]) -> String {
    let mut text = String::new();
    if let Some(members) = members {
        text +=
            "Replace all its server, group, weight and dynamicConfigFile lines by these lines:\n";
        text += &quoted(members);
    }
    for edit in edits {
        match edit {
            Edit::Add(line) => text += &format!("Add this line:\n  {line}\n"),
            Edit::ClosePlaintextPort => {
                text += "Delete its clientPort and clientPortAddress lines, so that the port stays closed.\n";
            }
        }
    }
    text
}

fn may_write_beside(zoo_cfg: &Path) -> bool {
    access(&zoo_cfg.with_file_name("."), AccessFlags::W_OK).is_ok()
}

/// Runs `edit` as the server's user if that user could put links beside zoo.cfg, and otherwise as
/// root.
fn with_rights_for<T>(zoo_cfg: &Path, edit: impl FnOnce() -> Result<T>) -> Result<T> {
    let dir = zoo_cfg.with_file_name(".");
    let owner = as_root(|| Ok(dir.metadata()?.uid()))?;
    if owner == geteuid().as_raw() || may_write_beside(zoo_cfg) {
        edit()
    } else {
        as_root(edit)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use config::SystemProperties;
    use proptest::prelude::*;

    use super::*;
    use crate::testing::voters;

    /// The files of server 1, after some reconfigurations.
    #[derive(Clone, Debug)]
    struct Files {
        is_reconfig_enabled: bool,
        is_standalone_enabled: bool,
        is_read_only: bool,
        /// The versions of the lists that were written beside zoo.cfg, and in dataDir.
        beside: Option<i64>,
        in_data_dir: Vec<i64>,
        has_proposal: bool,
    }

    prop_compose! {
        fn any_files()(
            flags in any::<[bool; 4]>(),
            beside in prop::option::of(0..9_i64),
            in_data_dir in prop::collection::vec(0..9_i64, 0..3),
        ) -> Files {
            let [is_reconfig_enabled, is_standalone_enabled, is_read_only, has_proposal] = flags;
            Files { is_reconfig_enabled, is_standalone_enabled, is_read_only, beside, in_data_dir, has_proposal }
        }
    }

    fn list(count: i64, version: i64) -> Membership {
        Membership {
            version: Zxid(version),
            ..voters(count)
        }
    }

    impl Files {
        fn write(&self, dir: &Path) {
            let zoo_cfg = dir.join("zoo.cfg");
            let text = format!(
                "dataDir={}\nclientPort=2181\ninitLimit=5\nsyncLimit=2\nreconfigEnabled={}\nstandaloneEnabled={}\n{}\n",
                dir.display(),
                self.is_reconfig_enabled,
                self.is_standalone_enabled,
                dynamic::committed_text(&voters(3))
            );
            fs::write(&zoo_cfg, text).unwrap();
            fs::write(dir.join("myid"), "1").unwrap();

            let beside = DynamicFiles::new(&zoo_cfg, ServerId(1));
            let in_data_dir = DynamicFiles::in_data_dir(dir, ServerId(1));
            let written = self.beside.iter().map(|version| (&beside, *version));
            for (files, version) in written.chain(
                self.in_data_dir
                    .iter()
                    .map(|version| (&in_data_dir, *version)),
            ) {
                let members = list(4 + version, version);
                files.write_committed(&members, Zxid::ZERO, None).unwrap();
                if self.has_proposal {
                    files.write_proposed(&list(7, 20)).unwrap();
                }
            }
            if self.is_read_only {
                // Unlike a permission, this also stops root.
                fs::create_dir(dir.join("zoo.cfg.tmp")).unwrap();
            }
        }
    }

    fn load(dir: &Path) -> Config {
        let loaded = Config::load(&dir.join("zoo.cfg"), &SystemProperties::default());
        loaded.unwrap().0
    }

    /// Edits zoo.cfg as a refusal says.
    fn follow(dir: &Path, refusal: &str) {
        let lines = Vec::from_iter(refusal.lines().filter_map(|line| line.strip_prefix("  ")));
        let has_list = lines.iter().any(|line| line.starts_with("server."));
        let is_of_list = |line: &str| line.starts_with("server.") || line.starts_with("dynamic");
        let closes_port = refusal.contains("Delete its clientPort");

        let before = fs::read_to_string(dir.join("zoo.cfg")).unwrap();
        let kept = before
            .lines()
            .filter(|line| !(has_list && is_of_list(line)))
            .filter(|line| !(closes_port && line.starts_with("clientPort")));
        let after = Vec::from_iter(kept.chain(lines)).join("\n");
        fs::write(dir.join("zoo.cfg"), after).unwrap();
    }

    proptest! {
        #[test]
        fn decided_list_is_in_force_after_at_most_one_edit(
            files in any_files(),
            count in 1..4_i64,
            version in 0..12_i64,
        ) {
            let dir = tempfile::tempdir().unwrap();
            let dir = dir.path();
            files.write(dir);
            // Only a site with reconfiguration gets a version.
            let decided = list(count, if files.is_reconfig_enabled { version } else { 0 });

            let before = load(dir);
            let mut has_replaced_data = false;
            let outcome = replace_history(&before, Some(&decided), || {
                has_replaced_data = true;
                Ok(())
            });
            if let Err(refusal) = outcome {
                prop_assert!(files.is_read_only && !has_replaced_data, "{refusal}");
                prop_assert_eq!(load(dir).membership, before.membership);
                follow(dir, &refusal.to_string());
                replace_history(&load(dir), Some(&decided), || Ok(())).unwrap();
            }

            let after = load(dir);
            prop_assert!(after.is_distributed());
            prop_assert_eq!((after.membership, after.last_seen), (decided, None));
        }

        #[test]
        fn discarded_history_leaves_addresses_without_a_version(files in any_files()) {
            let dir = tempfile::tempdir().unwrap();
            let dir = dir.path();
            files.write(dir);

            let before = load(dir);
            replace_history(&before, None, || Ok(())).unwrap();
            let after = load(dir);

            prop_assert!(after.membership.has_same_members(&before.membership));
            let is_pinned = files.is_read_only && files.beside.is_some();
            if !is_pinned {
                prop_assert_eq!((after.membership.version, after.last_seen), (Zxid::ZERO, None));
            }
        }
    }

    proptest! {
        #[test]
        fn list_without_ports_opens_no_port_and_leaves_the_last_one(
            lines in prop::sample::select(vec![";h:6", ";;7", ";6;7"]),
            in_zoo_cfg in prop::sample::select(vec!["", "clientPort=6", "secureClientPort=7"]),
            is_read_only in any::<bool>(),
        ) {
            let dir = tempfile::tempdir().unwrap();
            let dir = dir.path();
            let list_with = |ports| format!("server.1=a:1:2{ports}\nserver.2=b:1:2");
            let zoo_cfg = format!(
                "dataDir={}\ninitLimit=5\nsyncLimit=2\nreconfigEnabled=true\n{in_zoo_cfg}\n\
                 ssl.keyStore.location=/k.pem\nssl.trustStore.location=/t.pem\n{}",
                dir.display(),
                list_with(";6"),
            );
            fs::write(dir.join("zoo.cfg"), zoo_cfg).unwrap();
            fs::write(dir.join("members.dynamic.5"), list_with(lines)).unwrap();
            fs::write(dir.join("myid"), "1").unwrap();
            if is_read_only {
                fs::create_dir(dir.join("zoo.cfg.tmp")).unwrap();
            }

            let before = load(dir);
            let decided = list(3, 9);
            if let Err(refusal) = replace_history(&before, Some(&decided), || Ok(())) {
                prop_assert!(is_read_only, "{refusal}");
                follow(dir, &refusal.to_string());
                replace_history(&load(dir), Some(&decided), || Ok(())).unwrap();
            }

            let has_tls_in_zoo_cfg = in_zoo_cfg.starts_with("secure");
            let port = |address: &Option<ListenAddress>| address.as_ref().map(|address| address.port);
            let plain = port(&before.client_address).filter(|_| !has_tls_in_zoo_cfg);
            let after = load(dir);
            prop_assert_eq!(after.membership, decided);
            prop_assert_eq!(port(&after.client_address), plain);
            prop_assert!(!in_zoo_cfg.is_empty() || after.client_address == before.client_address);
            prop_assert_eq!(after.secure_client_address, before.secure_client_address);
            // Java would open a port for this line.
            prop_assert!(!after.source.text.contains("clientPort=0"));
        }
    }

    #[test]
    fn port_that_a_discarded_list_has_closed_stays_closed() {
        // With a named file, the list moves out of dataDir.
        for names_a_file in [false, true] {
            let dir = tempfile::tempdir().unwrap();
            let dir = dir.path();
            let lines = |ports| format!("server.1=a:1:2{ports}\nserver.2=b:1:2");
            let mut first = lines("");
            if names_a_file {
                fs::write(dir.join("zoo.cfg.dynamic.4"), first).unwrap();
                first = format!("dynamicConfigFile={}/zoo.cfg.dynamic.4", dir.display());
            }
            let zoo_cfg = format!(
                "dataDir={}\ninitLimit=5\nsyncLimit=2\nreconfigEnabled=true\nclientPort=6\n{first}\n\
                 ssl.keyStore.location=/k.pem\nssl.trustStore.location=/t.pem",
                dir.display()
            );
            fs::write(dir.join("zoo.cfg"), zoo_cfg).unwrap();
            fs::write(dir.join("myid"), "1").unwrap();
            fs::write(dir.join("members.dynamic.5"), lines(";6;7")).unwrap();
            fs::write(dir.join("members.dynamic.6"), lines(";;7")).unwrap();

            replace_history(&load(dir), None, || Ok(())).unwrap();
            let after = load(dir);
            assert_eq!(after.membership.version, Zxid::ZERO);
            assert_eq!(after.client_address, None);
        }
    }
}

//! The configuration files of a member with dynamic reconfiguration. The log thread writes them.
//!
//! Must not know why or when a configuration is written. Corresponds to the file handling in Java's
//! `QuorumPeer.setQuorumVerifier` and `setLastSeenQuorumVerifier`. Unlike in Java, a failed write
//! is fatal, like a failed log write.

use std::io;
use std::path::PathBuf;

use base::ids::{ServerId, Zxid};
use config::Config;
use config::dynamic::{self, DynamicFiles};
use proto::membership::{Membership, ServerLine};
use storage::StorageError;

use crate::JoinError;

/// Writes proposed and committed configurations to disk.
pub(super) struct ConfigFiles {
    files: DynamicFiles,
    /// Whether the configurations are written under dataDir, and not beside zoo.cfg.
    is_in_data_dir: bool,
    /// The path of zoo.cfg, for messages.
    place: PathBuf,
    /// The active configuration while not yet written to any file, because zoo.cfg cannot be
    /// replaced and no reconfiguration has happened yet. Until then an operator's edits to the
    /// members in zoo.cfg take effect, as in Java.
    unwritten: Option<Membership>,
    /// Version of the newest configuration written, whether committed or not.
    seen_version: Zxid,
    id: ServerId,
    /// This server's `server.N` line in the last committed configuration that had one.
    own: Option<ServerLine>,
    /// Set while the files have a list of a discarded history, whose version may be the highest.
    discarded: Option<DiscardedLists>,
}

/// Lists of members that are still on disk after the operator has deleted `version-2`. The next
/// write removes them, because their versions could be higher than that of the new list.
struct DiscardedLists {
    data_dir: PathBuf,
    /// The list in force, which has version 0.
    in_force: Membership,
}

impl ConfigFiles {
    /// Prepares the configuration files at startup. Returns `None` if reconfiguration is disabled.
    /// Backs up a zoo.cfg that still lists the members, because the file will be rewritten. Also
    /// probes whether zoo.cfg can be replaced; if not, new configurations are written under
    /// dataDir.
    pub(crate) fn open(config: &Config, id: ServerId) -> Result<Option<ConfigFiles>, JoinError> {
        if !config.reconfig_enabled {
            return Ok(None);
        }
        let Some(place) = config.source.path.clone() else {
            let why = "reconfigEnabled=true needs a configuration file to write to";
            return Err(JoinError::Config(why.to_owned()));
        };

        let version = config.membership.version;
        let seen_version = config
            .last_seen
            .as_ref()
            .map_or(Zxid::ZERO, |seen| seen.version);
        let mut files = ConfigFiles {
            files: DynamicFiles::new(place.clone(), id),
            is_in_data_dir: false,
            place,
            unwritten: None,
            seen_version: seen_version.max(version),
            id,
            own: config.own_line().cloned(),
            discarded: None,
        };

        let is_stored_in_data_dir =
            dynamic::newest_in_data_dir(&config.data_dir).is_some_and(|(_, kept)| kept == version);
        let replaced = if is_stored_in_data_dir {
            Ok(())
        } else {
            files.files.try_to_replace()
        };
        if is_stored_in_data_dir || replaced.is_err() {
            files.files = DynamicFiles::in_data_dir(&config.data_dir, id);
            files.is_in_data_dir = true;
        }

        match replaced {
            Err(error) => {
                tracing::warn!(
                    "{} cannot be replaced ({error}): after a reconfiguration the membership will be stored in {}, \
                     and the server list in zoo.cfg will be ignored",
                    files.place.display(),
                    config.data_dir.display()
                );
                files.unwritten = Some(config.membership.clone());
                if let Some(seen) = &config.last_seen {
                    files.see(seen)?;
                }
            }
            Ok(()) if !is_stored_in_data_dir && config.ensemble.dynamic_config_file.is_none() => {
                let copied = files.files.back_up();
                copied.map_err(|error| files.failed("backing up zoo.cfg", &error))?;
            }
            Ok(()) => {}
        }

        Ok(Some(files))
    }

    /// The version of the list that a read-only zoo.cfg names. This server cannot remove that list,
    /// which would overrule any lower version at the next start.
    pub(crate) fn fixed_version(&self, config: &Config) -> Zxid {
        if self.is_in_data_dir {
            config.source.dynamic_files.named_version()
        } else {
            Zxid::ZERO
        }
    }

    /// Notes that the files have a higher version than `config`. The next write then replaces
    /// their lists.
    pub(crate) fn discard_lists_at_next_write(&mut self, config: &Config) {
        self.unwritten = None;
        self.discarded = Some(DiscardedLists {
            data_dir: config.data_dir.clone(),
            in_force: config.membership.clone(),
        });
    }

    /// Stores the list in force under version 0, and discards the others in dataDir, where the
    /// highest version counts.
    fn remove_discarded_lists(&mut self) -> Result<(), StorageError> {
        let Some(DiscardedLists { data_dir, in_force }) = self.discarded.take() else {
            return Ok(());
        };

        let kept = self.is_in_data_dir.then_some(in_force.version);
        self.write_committed(&in_force)
            .and_then(|()| dynamic::discard_in_data_dir(&data_dir, kept))
            .map_err(|error| self.failed("discarding the old configuration", &error))
    }

    /// Persists a proposed configuration.
    ///
    /// If zoo.cfg cannot be replaced, the initial configuration is not written. The first real
    /// reconfiguration then writes the configuration in force before the proposed one.
    pub(crate) fn see(&mut self, members: &Membership) -> Result<(), StorageError> {
        self.remove_discarded_lists()?;
        self.seen_version = members.version;
        if self.unwritten.is_some() && is_initial(members) {
            return Ok(());
        }

        let in_force = self.unwritten.take();
        let written = in_force.map_or(Ok(()), |in_force| self.write_committed(&in_force));
        let written = written.and_then(|()| self.files.write_proposed(members));
        written.map_err(|error| self.failed("writing the proposed configuration", &error))
    }

    /// Persists a committed configuration.
    pub(crate) fn commit(&mut self, members: &Membership) -> Result<(), StorageError> {
        self.remove_discarded_lists()?;
        self.seen_version = self.seen_version.max(members.version);
        if self.unwritten.is_some() && is_initial(members) {
            self.unwritten = Some(members.clone());
            return Ok(());
        }

        self.unwritten = None;
        let written = self.write_committed(members);
        written.map_err(|error| self.failed("writing the new configuration", &error))
    }

    /// Writes `members` as the committed configuration. If `members` does not list this server,
    /// first saves this server's last `server.N` line, so that the next start knows the addresses.
    fn write_committed(&mut self, members: &Membership) -> io::Result<()> {
        let earlier = self.own.clone();
        match (members.servers.get(&self.id), &self.own) {
            (None, Some(own)) => self.files.write_own(own)?,
            (None, None) => {}
            (listed, _) => self.own = listed.cloned(),
        }
        self.files
            .write_committed(members, self.seen_version, earlier)
    }

    fn failed(&self, doing: &'static str, error: &io::Error) -> StorageError {
        StorageError::Io {
            doing,
            place: self.place.clone(),
            why: error.to_string(),
        }
    }
}

/// Whether this is the operator's initial configuration, which also gets a version from the leader.
fn is_initial(members: &Membership) -> bool {
    members.version.counter() == 0
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use config::SystemProperties;

    use super::*;

    const FIRST: i64 = 0x1_0000_0000;

    fn members(version: i64, last: u8) -> Membership {
        let lines = (1..=last).map(|id| format!("server.{id}=127.0.0.{id}:2:3:participant"));
        Membership {
            version: Zxid(version),
            ..lines.collect::<Vec<_>>().join("\n").parse().unwrap()
        }
    }

    /// A zoo.cfg that cannot be replaced, even by root: a directory occupies the name of the
    /// temporary file.
    fn fixed() -> tempfile::TempDir {
        let dir = tempfile::tempdir().unwrap();
        let at = dir.path();
        std::fs::create_dir(at.join("zoo.cfg.tmp")).unwrap();
        std::fs::create_dir(at.join("data")).unwrap();
        std::fs::write(at.join("data/myid"), "1").unwrap();
        let text = format!(
            "dataDir={}/data\nclientPort=2181\ninitLimit=10\nsyncLimit=5\nreconfigEnabled=true\n{}",
            at.display(),
            dynamic::committed_text(&members(0, 3))
        );
        std::fs::write(at.join("zoo.cfg"), text).unwrap();
        dir
    }

    fn start(dir: &tempfile::TempDir) -> (Config, ConfigFiles) {
        let zoo_cfg = dir.path().join("zoo.cfg");
        let (config, _) = Config::load(&zoo_cfg, &SystemProperties::default()).unwrap();
        let files = ConfigFiles::open(&config, ServerId(1)).unwrap().unwrap();
        (config, files)
    }

    /// The committed and last seen configurations that the next start would load.
    fn known(dir: &tempfile::TempDir) -> (Membership, Option<Membership>) {
        let (config, _) = start(dir);
        (config.membership, config.last_seen)
    }

    #[test]
    fn list_of_a_discarded_history_stays_in_force_only_until_the_next_write() {
        let dir = fixed();
        let discarded = members(9 * FIRST + 1, 2);
        start(&dir).1.commit(&discarded).unwrap();

        let (mut config, _) = start(&dir);
        config.membership.version = Zxid::ZERO;
        let mut files = ConfigFiles::open(&config, ServerId(1)).unwrap().unwrap();
        files.discard_lists_at_next_write(&config);
        assert_eq!(known(&dir), (discarded, None));

        let adopted = members(FIRST, 3);
        files.see(&adopted).unwrap();
        assert_eq!(known(&dir), (members(0, 2), Some(adopted.clone())));
        files.commit(&adopted).unwrap();
        assert_eq!(known(&dir), (adopted, None));
    }

    #[test]
    fn changed_members_survive_beside_a_zoo_cfg_that_cannot_be_replaced() {
        let dir = fixed();
        let (_, mut files) = start(&dir);
        let changed = members(FIRST + 5, 4);
        files.see(&members(FIRST, 3)).unwrap();
        files.commit(&members(FIRST, 3)).unwrap();
        assert_eq!(known(&dir), (members(0, 3), None), "the operator's count");
        files.see(&changed).unwrap();
        let both = (members(FIRST, 3), Some(changed.clone()));
        assert_eq!(known(&dir), both);
        files.commit(&changed).unwrap();
        assert_eq!(known(&dir), (changed.clone(), None));

        // zoo.cfg can be replaced again, but the files stay under dataDir.
        std::fs::remove_dir(dir.path().join("zoo.cfg.tmp")).unwrap();
        let (_, mut files) = start(&dir);
        let next = members(FIRST + 6, 5);
        files.see(&next).unwrap();
        assert_eq!(known(&dir), (changed, Some(next.clone())));
        files.commit(&next).unwrap();
        assert_eq!(known(&dir), (next, None));
    }

    /// The server's own zoo.cfg lists the server, but the ensemble's configuration does not yet.
    #[test]
    fn a_server_that_is_to_be_added_finds_its_addresses_again() {
        let dir = fixed();
        let (config, mut files) = start(&dir);
        let own = config.own_line().cloned();
        let others = |version| {
            let mut others = members(version, 3);
            others.servers.remove(&ServerId(1));
            others
        };
        files.see(&others(FIRST)).unwrap();
        files.commit(&others(FIRST)).unwrap();
        files.see(&others(FIRST + 5)).unwrap();
        let (config, _) = start(&dir);
        assert_eq!(config.membership, others(FIRST));
        assert_eq!(config.own_line().cloned(), own);
    }

    #[test]
    fn a_proposal_survives_when_zoo_cfg_cannot_be_replaced_any_more() {
        let dir = fixed();
        let blocker = dir.path().join("zoo.cfg.tmp");
        std::fs::remove_dir(&blocker).unwrap();
        let (_, mut files) = start(&dir);
        files.commit(&members(FIRST, 3)).unwrap();
        files.see(&members(FIRST + 5, 4)).unwrap();
        std::fs::create_dir(&blocker).unwrap();
        for _ in 0..2 {
            let both = (members(FIRST, 3), Some(members(FIRST + 5, 4)));
            assert_eq!(known(&dir), both);
        }
    }

    /// Whether `clientPort` from zoo.cfg is opened at startup, after the `server.N` line had each
    /// of these ports in turn.
    fn is_open_after(ports: &[&str], is_replaced: bool) -> bool {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path();
        let id = ServerId(1);
        let lines = |ports| format!("server.1=a:1:2{ports}\nserver.2=b:1:2");
        let zoo_cfg = format!(
            "dataDir={0}\ndynamicConfigFile={0}/zoo.cfg.dynamic.5\ninitLimit=5\nsyncLimit=2\n\
             reconfigEnabled=true\nclientPort=6\nssl.keyStore.location=/k.pem\nssl.trustStore.location=/t.pem",
            dir.display()
        );
        std::fs::write(dir.join("zoo.cfg"), zoo_cfg).unwrap();
        std::fs::write(dir.join("zoo.cfg.dynamic.5"), lines(ports[0])).unwrap();
        std::fs::write(dir.join("myid"), "1").unwrap();
        let load = || Config::load(&dir.join("zoo.cfg"), &SystemProperties::default());
        let mut files = ConfigFiles::open(&load().unwrap().0, id).unwrap().unwrap();
        if !is_replaced {
            files.files = DynamicFiles::in_data_dir(dir, id);
        }
        for (version, &ports) in (6..).zip(&ports[1..]) {
            let members = lines(ports).parse().unwrap();
            files
                .commit(&Membership {
                    version: Zxid(version),
                    ..members
                })
                .unwrap();
        }
        load().unwrap().0.client_address.is_some()
    }

    #[test]
    fn a_port_that_left_the_line_stays_closed_after_a_restart() {
        for is_replaced in [true, false] {
            assert!(!is_open_after(&[";6", ";;7"], is_replaced));
            assert!(!is_open_after(&["", ";6;7", ";;7", ";;8"], is_replaced));
            assert!(is_open_after(&["", ";;7"], is_replaced));
            assert!(is_open_after(&[";6", ""], is_replaced));
        }
    }
}

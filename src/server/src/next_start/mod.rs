//! Examines a running member's machine for `admin::checks::self_check`: rereads the files as the
//! next start would, compares them with what is in force, and tries what can decay without a
//! change.

mod ports;

use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt;
use std::sync::Arc;

use admin::Status;
use admin::checks::self_check::{NextSettings, NextStart};
use config::{Config, Finding, Impact};
use ports::OwnPorts;
use quorum::QuorumPeer;
use security::tls::context::Dates;
use storage::StorageError;

use crate::reload::ConfigFile;
use crate::tls::{ContextCache, TlsContexts};
use crate::{findings, sasl, storage_config};

/// Predicts whether this running member would start again, and could vote and lead.
pub(crate) struct Examiner {
    file: Arc<ConfigFile>,
    status: Arc<Status>,
    member: Arc<QuorumPeer>,
    contexts: ContextCache,
    /// As of the start. A new mount or symlink puts another directory at the same path.
    directories: [Directory; 2],
}

impl Examiner {
    /// Creates the examiner of a member. Returns `None` for a standalone server.
    pub(crate) fn new(
        file: Arc<ConfigFile>,
        status: &Arc<Status>,
        tls: &TlsContexts,
    ) -> Option<Examiner> {
        Some(Examiner {
            member: status.member.clone()?,
            status: status.clone(),
            contexts: ContextCache::of(&tls.certificates),
            directories: directories(&file.in_force()),
            file,
        })
    }

    /// Rereads the configuration, and tests what a restart or a failover would need. The result has
    /// the settings of the next start or the fault that would prevent that start, the changes that
    /// no check covers, and any reason why this member could not vote or lead. Blocks on files and
    /// DNS.
    pub(crate) fn examine(&self) -> NextStart {
        let running = self.file.in_force();
        let position = self.member.position();
        let has_admin = self.status.dashboard.get().is_some();
        let ports = OwnPorts::new(&running, &position.membership, has_admin);

        let mut doubts = Vec::new();
        let settings = self.read(&running).and_then(|next| {
            let mut keys = running.unverified_changes(&position.membership, &next);
            let moved = directories(&next)
                .into_iter()
                .filter(|dir| !self.directories.contains(dir));
            keys.extend(moved.map(|dir| dir.key.to_owned()));
            keys.extend(ports.try_next(&next)?.into_iter().map(str::to_owned));
            keys.extend(self.lacks_memory(&next).then(|| "memory.limit".to_owned()));

            if !keys.is_empty() {
                let keys = Vec::from_iter(keys).join(", ");
                doubts.push(format!("no check covers the change of {keys}"));
            }
            self.prepare_start(&next, &mut doubts)
        });

        let cannot_write = storage::try_writes(&storage_config(&running)).is_err();
        let is_port_taken = position
            .leader
            .is_some_and(|leader| ports.is_quorum_port_taken(leader));

        NextStart {
            settings,
            doubts,
            vote: cannot_write.then(|| "it cannot write to dataDir or dataLogDir".to_owned()),
            lead: is_port_taken.then(|| "another process has its quorum port".to_owned()),
        }
    }

    /// Rereads zoo.cfg. Fails if the file is invalid, or no longer describes this member.
    fn read(&self, running: &Config) -> Result<Config, Finding> {
        let (next, _) = self.file.read().map_err(cannot_start)?;
        if next.member_id() != running.member_id() || next.own_line().is_none() {
            return Err(Finding::new(Impact::CannotJoin, self.file.path.display()));
        }
        Ok(next)
    }

    /// Whether `next` has less memory than this process, and too little for the tree.
    fn lacks_memory(&self, next: &Config) -> bool {
        let now = &self.status.context.settings.memory;
        let then = context::settings::settings(next).memory;
        then.total_bytes < now.total_bytes && then.tree.limit() < now.tree.used()
    }

    /// Does what a start with `next` would do before loading the data: checks the settings, tries
    /// the directories, and loads the certificates and the SASL logins. Returns the settings for
    /// connections between members, or the first fault. Adds to `doubts` what may or may not do
    /// harm.
    fn prepare_start(&self, next: &Config, doubts: &mut Vec<String>) -> NextSettings {
        let found = findings::check_with(next, &self.contexts);
        // `CannotJoin` is a guess about the other members, whom the probes ask.
        let is_fault = |impact: Impact| impact.keeps_server_out() && impact != Impact::CannotJoin;
        if let Some(fault) = found.iter().find(|one| is_fault(one.impact)) {
            return Err(fault.clone());
        }

        match storage::try_writes(&storage_config(next)) {
            Ok(()) => {}
            // A start deletes the ballast file, which may or may not free enough.
            Err(e) if is_disk_full(&e) => {
                doubts.push("its disk is full, and a start may not free enough space".to_owned());
            }
            Err(e) => return Err(Finding::new(Impact::Unavailable, e)),
        }

        let tls =
            TlsContexts::with_cache(next, &self.contexts, &mut Vec::new()).map_err(cannot_start)?;
        for (dates, text) in tls.outdated(next) {
            if dates == Dates::Invalid {
                return Err(Finding::new(Impact::RefusesLogins, text));
            }
            doubts.push(text);
        }

        let unchecked = found
            .into_iter()
            .find(|one| one.impact == Impact::Unchecked);
        let sasl = sasl::accounts(&next.sasl, &mut Vec::new())
            .map_err(|e| unchecked.unwrap_or_else(|| cannot_start(e)))?;
        if let Some(auth) = &sasl.members {
            auth.hosts.set(&next.membership, next.last_seen.as_ref());
        }

        let id = next.member_id().expect("`read` has compared the ids");
        Ok(quorum::election_config(next, id, tls.peers, sasl.members).into())
    }
}

fn is_disk_full(error: &StorageError) -> bool {
    let StorageError::CannotWriteDirectory { source, .. } = error else {
        return false;
    };
    matches!(
        source.kind(),
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded
    )
}

fn cannot_start(why: impl ToString) -> Finding {
    Finding::new(Impact::CannotStart, why)
}

#[derive(PartialEq)]
struct Directory {
    key: &'static str,
    device_and_inode: Option<(u64, u64)>,
}

fn directories(config: &Config) -> [Directory; 2] {
    let both = [
        ("dataDir", &config.data_dir),
        ("dataLogDir", &config.data_log_dir),
    ];
    both.map(|(key, path)| Directory {
        key,
        device_and_inode: path.metadata().ok().map(|dir| (dir.dev(), dir.ino())),
    })
}

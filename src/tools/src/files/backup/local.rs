//! A server's stores as the source of a backup, whether the server runs or not. The stores are read
//! directly, and a running server is only asked for its zxid and mode.

use std::fmt::Display;
use std::path::Path;
use std::time::{Duration, Instant};

use admin::report::Report;
use base::ids::Zxid;
use base::time::WallTime;
use client::four_letter;
use client::tls::ClientTls;
use config::Config;
use proto::four_letter::Command;
use server::storage_config;
use storage::view::View;
use storage::{LogReader, StorageConfig, StorageError, java};

use super::replay::apply;
use super::source::{EachTxn, Extent, Snapshot, Source};
use super::{count_after, logged_at};
use crate::common::error::{Result, bail};
use crate::common::progress::{Progress, note};
use crate::common::remote::{Address, Remote};
use crate::files::common::data::{check_and_warn, first_tree};
use crate::files::common::owner::{Owner, as_root};

pub(super) struct LocalServer<'a> {
    config: &'a Config,
    /// The user as whom the server's files are read. Another user may write the backup.
    owner: Owner,
    view: View,
    served: Option<Report>,
    /// The times just before and after the view was opened.
    asked_at: WallTime,
    opened_at: WallTime,
}

impl LocalServer<'_> {
    pub(crate) fn open<'a>(
        config: &'a Config,
        tls: Option<&ClientTls>,
        owner: Owner,
    ) -> Result<LocalServer<'a>> {
        let _progress = Progress::new("opening the stores", 0);
        // Query the server before opening the stores, so that the view includes everything applied
        // by now.
        let asked_at = WallTime::now();
        let served = served(config, tls);

        let view =
            owner.run(|| open_view(config, served.as_ref().and_then(|report| report.zxid)))?;
        check_and_warn(config, &view)?;

        let may_lack_txns =
            view.salvaged.is_none() && config.is_distributed() && view.epochs.is_fuzzy();
        if may_lack_txns {
            bail!(
                "this member received a snapshot from its leader and may still lack the transactions that complete \
                 it. Back up again once the member is serving, or back up another member"
            );
        }

        Ok(LocalServer {
            config,
            owner,
            view,
            served,
            asked_at,
            opened_at: WallTime::now(),
        })
    }

    fn has_leader(&self) -> bool {
        self.served.as_ref().is_some_and(Report::is_in_quorum)
    }

    /// Counts the logged transactions after `last`, unless the server serves. See
    /// [`super::BackupSummary::left_out`].
    pub(crate) fn left_out(&self, last: Zxid) -> Result<u64> {
        if self.has_leader() {
            Ok(0)
        } else {
            self.owner.run(|| count_after(&self.view.log, last))
        }
    }
}

/// Opens a view of the server's stores. Waits for the log to reach `applied`, because a member's
/// tree may be ahead of its disk. After `syncLimit` the backup takes what is there.
fn open_view(config: &Config, applied: Option<Zxid>) -> Result<View> {
    const POLL: Duration = Duration::from_millis(100);
    let storage = StorageConfig {
        // For comparing histories.
        has_digest: true,
        ..storage_config(config)
    };
    // The start of an epoch is no entry of the log.
    let awaited = applied.filter(|zxid| config.is_distributed() && zxid.counter() != 0);

    let deadline = Instant::now() + config.sync_limit();
    loop {
        let view = View::open_or_salvage(&storage)?;
        let logged = view.log.last_zxid();
        if Some(logged) >= awaited || view.salvaged.is_some() {
            return Ok(view);
        }
        if Instant::now() >= deadline {
            note(format!(
                "this member's disk lags, so the backup ends at zxid {logged}: back up another member"
            ));
            return Ok(view);
        }
        std::thread::sleep(POLL);
    }
}

impl Source for LocalServer<'_> {
    fn extent(&self) -> Result<Extent> {
        let config = self.config;
        let logged = self.view.log.last_zxid();
        let applied = self.served.as_ref().and_then(|report| report.zxid);
        let (committed, until) = match applied {
            // No later run can add the end of a salvaged log.
            _ if self.view.salvaged.is_some() => (logged, None),
            // A standalone server is never behind.
            _ if !config.is_distributed() => (logged, Some(self.asked_at)),
            Some(applied) if applied.counter() != 0 && applied > logged => (logged, None),
            // A member that lags by more than `syncLimit` is disconnected from its leader.
            Some(applied) if self.has_leader() => {
                (applied, Some(self.asked_at - config.sync_limit()))
            }
            Some(applied) => (applied, None),
            None => (Zxid::ZERO, None),
        };

        Ok(Extent {
            purged: self.view.log.purged_zxid(),
            logged,
            committed: committed.max(self.view.committed()).min(logged),
            until,
            asked_at: self.asked_at,
            identity: self.view.identity(),
            is_member: config.is_distributed(),
            extended_types: config.extended_types_enabled,
        })
    }

    fn has_log_after(&self, zxid: Zxid) -> Result<bool> {
        Ok(self.view.log.purged_zxid() <= zxid)
    }

    fn read_log(&self, after: Zxid, up_to: Zxid, each: EachTxn<'_>) -> Result<bool> {
        let Some(mut reader) = self.view.log.read_after(after) else {
            return Ok(false);
        };

        let mut last = after;
        while last < up_to {
            let mut batch = Vec::new();
            let has_more = self
                .owner
                .run(|| Ok(read_batch(&mut reader, up_to, &mut batch)))?;
            for (zxid, txn) in batch {
                each(zxid, &txn)?;
                last = zxid;
            }

            match has_more {
                Ok(true) => {}
                Ok(false) => break,
                // A view is only known to be intact after its marker. A new snapshot makes up for
                // the rest.
                Err(error) => {
                    let damage = error.damage().filter(|_| last < self.view.marker());
                    note(format!("warning: {}", damage.ok_or(error)?));
                    return Ok(false);
                }
            }
        }
        Ok(true)
    }

    fn digest(&self) -> Result<Option<(Zxid, u64)>> {
        let tree = self.owner.run(|| first_tree(&self.view))?;
        Ok(tree.digest_sum().map(|sum| (tree.last_zxid(), sum)))
    }

    fn write_snapshot(
        &self,
        to: &Path,
        oldest: Zxid,
        has: &dyn Fn(Zxid) -> bool,
    ) -> Result<Snapshot> {
        let mut tree = self.owner.run(|| first_tree(&self.view))?;
        if !self.config.tree_digest_enabled {
            tree = tree.without_digest();
        }

        // The server's state may be many transactions behind its log.
        let up_to = oldest.min(self.extent()?.committed);
        if tree.last_zxid() < up_to {
            self.read_log(tree.last_zxid(), up_to, &mut |zxid, txn| {
                apply(&mut tree, zxid, txn)
            })?;
        }

        let zxid = tree.last_zxid();
        if !has(zxid) {
            let _progress = Progress::new("writing the snapshot", 0);
            let dir = java::version_dir(to)?;
            self.check_space(&dir, tree.stored_bytes(), "another tree")?;
            java::write_snapshot(to, &tree)?;
        }

        let last_time = self.owner.run(|| logged_at(&self.view.log, zxid))?;
        Ok(Snapshot {
            zxid,
            nodes: tree.node_count(),
            // The local clock may be behind. The timestamp must not precede the snapshot's last
            // transaction.
            taken_at: self.opened_at.max(last_time.unwrap_or_default()),
        })
    }

    fn check_space(&self, dir: &Path, bytes: u64, what: &str) -> Result<()> {
        if !as_root(|| Ok(self.view.has_spare_space(dir, bytes)))? {
            let dir = dir.display();
            bail!("{dir} is on the server's disk, which has no space for {what}");
        }
        Ok(())
    }
}

/// Adds the next transactions up to `up_to` to `batch`, and returns whether more may follow.
/// Changing the user for each transaction would be slow.
fn read_batch(
    reader: &mut LogReader<'_>,
    up_to: Zxid,
    batch: &mut Vec<(Zxid, Vec<u8>)>,
) -> Result<bool, StorageError> {
    const BATCH_BYTES: usize = 1 << 20;
    let mut bytes = 0;
    while let Some((zxid, txn)) = reader.next()?
        && zxid <= up_to
    {
        batch.push((zxid, txn.to_vec()));
        bytes += txn.len();
        if zxid == up_to || bytes >= BATCH_BYTES {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Queries the configured server with `srvr`. A failure of TLS is only a warning, because the files
/// are still readable.
fn served(config: &Config, tls: Option<&ClientTls>) -> Option<Report> {
    let warn = |why: &dyn Display| {
        // The whole log of a standalone server is committed.
        if config.has_only_tls_port() && config.is_distributed() {
            note(format!(
                "warning: this member may be serving, but cannot be asked over TLS ({why}), so the backup may lack \
                 the latest writes. Pass a client's --cacert and --cert"
            ));
        }
    };

    let remote = Remote::for_status(config, tls)
        .inspect_err(|e| warn(e))
        .ok()?;
    let Address { host, port } = remote.addresses().pop()?;

    match four_letter::ask((&host, port), remote.given_tls.as_deref(), Command::Srvr) {
        Ok(response) => return Report::from_srvr(&response),
        Err(e) if four_letter::reached_server(&e) => warn(&e),
        Err(_) => {}
    }
    None
}

//! A running server as the source of a backup, through its client port. Nothing is held in memory
//! but one chunk.

use std::fs::File;
use std::io::Write;
use std::path::Path;
use std::time::Duration;

use admin::requests::backup::{BackupRequest, LogChunk, Part, Position, SnapshotChunk};
use base::ids::Zxid;
use base::time::WallTime;
use client::{AdminError, Client};
use datatree::access::LOG_NEEDS_SUPER_USER;
use proto::ErrorCode;
use proto::additions::admin::AdminCommand;
use proto::additions::identity::EnsembleId;
use proto::txn::TxnHeader;
use serde::Deserialize;
use storage::group::Txns;
use storage::java;

use super::source::{EachTxn, Extent, Snapshot, Source};
use crate::common::error::{Error, Result, in_file};
use crate::common::progress::{Progress, note};
use crate::common::remote::{Address, Remote};
use crate::files::common::owner::as_root;

const POLL_INTERVAL: Duration = Duration::from_millis(50);
const NOT_SUPER_USER: &str = "a backup reads the log, and the given credentials are not the super user's. Check the \
    password, and that this member has the superDigest: see `ferrokeeper help super-user set-up-a-super-user`";

pub(super) struct RemoteServer {
    address: Address,
    client: Client,
}

impl RemoteServer {
    /// The first of the given servers that can be backed up, and an iterator that connects to those
    /// after it. Any may be down, or be a Java server.
    pub(crate) fn connect(
        remote: &Remote,
    ) -> Result<(RemoteServer, impl Iterator<Item = Result<RemoteServer>>)> {
        if let Some(chroot) = &remote.servers.chroot {
            note(format!(
                "a backup has the whole tree: `ferrokeeper tree dump` saves only {chroot}"
            ));
        }

        let mut failures = Vec::new();
        let mut servers = remote
            .addresses()
            .into_iter()
            .map(|address| RemoteServer::at(remote, address));
        let first = servers.find_map(|server| {
            server
                .map_err(|error| failures.push(error.to_string()))
                .ok()
        });

        let first = first.ok_or_else(|| Error::failed(failures.join("\n")))?;
        Ok((first, servers))
    }

    fn at(remote: &Remote, address: Address) -> Result<RemoteServer> {
        let _progress = Progress::new(format!("connecting to {address}"), 0);
        // A login may read credentials.
        let client = as_root(|| remote.session_at(std::slice::from_ref(&address)))?;
        let server = RemoteServer { address, client };
        server.position().map(|_| server)
    }

    fn position(&self) -> Result<Position> {
        self.decode(&self.ask(Part::POSITION, 0, 0)?)
    }

    fn ask(&self, part: Part, from: i64, to: i64) -> Result<Vec<u8>> {
        let request = jute::to_vec(&BackupRequest { part, from, to })?;
        let response = self.client.admin(AdminCommand::BACKUP, &request);
        response.map_err(|error| self.explain(error))
    }

    fn explain(&self, error: AdminError) -> Error {
        match error {
            AdminError::Code(ErrorCode::UNIMPLEMENTED) => self.failed(
                "a Java server cannot send a backup. Name a Ferrokeeper member of the \
                 ensemble, or save the znodes with `ferrokeeper tree dump /`, or copy the server's version-2 \
                 directories",
            ),
            AdminError::Refused(why) if why == LOG_NEEDS_SUPER_USER && self.has_password() => self.failed(NOT_SUPER_USER),
            AdminError::Code(ErrorCode::CONNECTION_LOSS) => {
                self.failed(format!("{error}: back up again"))
            }
            error => self.failed(error),
        }
    }

    fn has_password(&self) -> bool {
        let ids = self.client.who_am_i().unwrap_or_default();
        ids.iter().any(|(scheme, _)| scheme == "digest")
    }

    fn decode<'a, T: Deserialize<'a>>(&self, response: &'a [u8]) -> Result<T> {
        jute::from_slice(response).map_err(|_| self.malformed())
    }

    fn malformed(&self) -> Error {
        self.failed("the response is malformed")
    }

    fn failed(&self, why: impl std::fmt::Display) -> Error {
        Error::failed(format!("{}: {why}", self.address))
    }

    /// Waits until the server has written a snapshot, and returns the snapshot's zxid, node count
    /// and size. The server limits this wait, by the size of its tree.
    fn await_snapshot(&self) -> Result<(Zxid, usize, u64)> {
        let _progress = Progress::new("waiting for the server's snapshot", 0);
        loop {
            let response = self.ask(Part::SNAPSHOT, 0, 0)?;
            let chunk: SnapshotChunk<'_> = self.decode(&response)?;
            if !chunk.is_pending {
                let nodes = chunk.nodes as usize;
                let bytes = chunk.total_bytes as u64;
                return Ok((chunk.zxid, nodes, bytes));
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    fn download(&self, path: &Path, total_bytes: u64) -> Result<()> {
        let failed = &in_file(path);
        let mut file = File::create(path).map_err(failed)?;
        let progress = Progress::bytes("copying the snapshot", total_bytes);

        let mut offset = 0;
        while offset < total_bytes {
            let response = self.ask(Part::SNAPSHOT, offset as i64, 0)?;
            let chunk: SnapshotChunk<'_> = self.decode(&response)?;
            let bytes = chunk.bytes.or_empty();
            if bytes.is_empty() {
                return Err(self.malformed());
            }

            file.write_all(bytes).map_err(failed)?;
            offset += bytes.len() as u64;
            progress.at(offset);
        }

        file.sync_all().map_err(failed)
    }
}

impl Source for RemoteServer {
    fn extent(&self) -> Result<Extent> {
        // After a sync the member has applied all that was committed before, however far it lagged.
        let asked_at = WallTime::now();
        if let Err(error) = self.client.sync("/") {
            return Err(self.explain(AdminError::Code(error.code())));
        }

        let position = self.position()?;
        Ok(Extent {
            purged: position.purged,
            logged: position.applied,
            committed: position.applied,
            until: Some(asked_at),
            asked_at,
            identity: (position.identity != 0).then_some(EnsembleId(position.identity as u64)),
            is_member: position.is_member,
            extended_types: position.extended_types,
        })
    }

    fn is_synced(&self) -> bool {
        true
    }

    fn has_log_after(&self, zxid: Zxid) -> Result<bool> {
        Ok(self.position()?.purged <= zxid)
    }

    fn read_log(&self, after: Zxid, up_to: Zxid, each: EachTxn<'_>) -> Result<bool> {
        let mut last = after;
        while last < up_to {
            let response = self.ask(Part::LOG, last.0, up_to.0)?;
            let chunk: LogChunk<'_> = self.decode(&response)?;
            let mut txns = match chunk.txns.as_bytes() {
                None => return Ok(false),
                Some([]) => break,
                Some(group) => Txns::new(group),
            };

            while let Some((zxid, txn)) = txns.next().map_err(|_| self.malformed())? {
                if !zxid.follows(last) {
                    return Err(self.failed(format!(
                        "the log lacks transactions between {last} and {zxid}: back up another member"
                    )));
                }
                each(zxid, txn)?;
                last = zxid;
            }
        }
        Ok(true)
    }

    fn digest(&self) -> Result<Option<(Zxid, u64)>> {
        let position = self.position()?;
        let digest = (position.applied, position.digest as u64);
        Ok(position.has_digest.then_some(digest))
    }

    /// Downloads a snapshot, unless the backup has one at that zxid. The server's snapshot has all
    /// that was committed when it was asked for.
    fn write_snapshot(&self, to: &Path, _: Zxid, has: &dyn Fn(Zxid) -> bool) -> Result<Snapshot> {
        let (zxid, nodes, total_bytes) = self.await_snapshot()?;

        // This machine's clock may be behind. The time must not precede the snapshot's last
        // transaction.
        let mut taken_at = WallTime::now();
        self.read_log(zxid.previous(), zxid, &mut |_, txn| {
            taken_at = taken_at.max(TxnHeader::time_of(txn).unwrap_or_default());
            Ok(())
        })?;

        if !has(zxid) {
            let dir = java::version_dir(to)?;
            self.download(&dir.join(super::snapshot_name(zxid)), total_bytes)?;
        }

        Ok(Snapshot {
            zxid,
            nodes,
            taken_at,
        })
    }
}

//! The server's side of `ferrokeeper backup --server`: sends committed transactions and a snapshot
//! in bounded chunks, which the tool pulls one at a time. Java has no counterpart.
//!
//! The log is read without state, so a tool that dies pins nothing. A snapshot is the
//! AdminServer's: an unlinked file, written from the state while the tree keeps changing. There is
//! at most one, and it ends with its connection.

use std::io;
use std::os::unix::fs::FileExt;
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};

use base::ids::Zxid;
use base::locks::{Mutex, Rank};
use connection::client::Client;
use jute::Buffer;
use pipeline::AdminRequest;
use proto::ErrorCode;
use proto::additions::admin::AdminError;
use serde::{Deserialize, Serialize};
use storage::view::data_identity;
use storage::{LogHandle, group};

use crate::backup::{Backup, Destination, Taken};
use crate::common::access::who;
use crate::status::Status;

/// The size of a chunk. A chunk of the log exceeds this by at most one transaction.
const CHUNK_BYTES: usize = 1 << 20;
/// How long a download may be idle before the snapshot is dropped. A tool that stops reading its
/// snapshot must not keep other backups out.
const IDLE_MAX: Duration = Duration::from_mins(1);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Part(i32);

impl Part {
    /// The response is a [`Position`].
    pub const POSITION: Part = Part(1);
    /// The transactions after the zxid `from`, up to the zxid `to`. The response is a [`LogChunk`].
    pub const LOG: Part = Part(2);
    /// The bytes from the offset `from`. The first request begins the snapshot. The response is a
    /// [`SnapshotChunk`].
    pub const SNAPSHOT: Part = Part(3);
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupRequest {
    pub part: Part,
    pub from: i64,
    pub to: i64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    /// The log begins after this zxid.
    pub purged: Zxid,
    /// The last transaction in the tree, which holds only committed transactions.
    pub applied: Zxid,
    pub has_digest: bool,
    /// Of the tree at `applied`.
    pub digest: i64,
    /// See [`data_identity`]. Zero if there is none.
    pub identity: i64,
    pub is_member: bool,
    pub extended_types: bool,
    pub field_bytes_max: i64,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct LogChunk<'a> {
    /// A [`group`], which is empty at the end of the range. Null if the log no longer begins that
    /// early.
    #[serde(borrow)]
    pub txns: Buffer<'a>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct SnapshotChunk<'a> {
    /// This snapshot, or another connection's, is still being written or sent: ask again.
    pub is_pending: bool,
    pub zxid: Zxid,
    pub nodes: i64,
    pub total_bytes: i64,
    #[serde(borrow)]
    pub bytes: Buffer<'a>,
}

pub(super) struct RemoteBackups {
    /// The current download, which its task owns.
    download: Mutex<Weak<Download>>,
}

impl Default for RemoteBackups {
    fn default() -> RemoteBackups {
        let download = Rank::AboveLeaves.mutex(Weak::new());
        RemoteBackups { download }
    }
}

struct Download {
    client: Arc<Client>,
    snapshot: OnceLock<io::Result<Taken>>,
    last_request: Mutex<Instant>,
}

impl RemoteBackups {
    /// Answers a backup request with the position, a chunk of the log, or a chunk of the snapshot.
    /// Sends nothing after `applied`, which is committed. Whatever the log truncates or appends
    /// later lies beyond.
    pub(crate) fn execute(
        &self,
        status: &Status,
        request: &AdminRequest,
        applied: Zxid,
    ) -> Result<Vec<u8>, AdminError> {
        if !status.config.admin.snapshot_enabled {
            return Err(refused(
                "admin.snapshot.enabled is false, so this server does not send its data: back up on its machine, \
                 with `ferrokeeper backup zoo.cfg DIR`",
            ));
        }

        let BackupRequest { part, from, to } = jute::from_slice(&request.body)?;
        match part {
            Part::POSITION => Ok(jute::to_vec(&position(status)?)?),
            Part::LOG => log_chunk(&status.log, Zxid(from), Zxid(to).min(applied)),
            Part::SNAPSHOT => snapshot_chunk(self.download_of(status, request, from)?, from),
            _ => Err(AdminError::Code(ErrorCode::UNIMPLEMENTED)),
        }
    }

    /// The download of the request's connection, begun if necessary. `None` while another
    /// connection has one.
    fn download_of(
        &self,
        status: &Status,
        request: &AdminRequest,
        offset: i64,
    ) -> Result<Option<Arc<Download>>, AdminError> {
        let mut current = self.download.lock();
        match current.upgrade() {
            Some(own) if Arc::ptr_eq(&own.client, &request.client) => {
                *own.last_request.lock() = Instant::now();
                Ok(Some(own))
            }
            _ if offset != 0 => Err(refused(
                "the download of the snapshot was interrupted: back up again",
            )),
            Some(_) => Ok(None),
            None => {
                tracing::info!("taking a snapshot for a backup by {}", who(request));
                let download = Arc::new(Download {
                    client: request.client.clone(),
                    snapshot: OnceLock::new(),
                    last_request: Mutex::new(Instant::now()),
                });
                *current = Arc::downgrade(&download);
                tokio::spawn(download.clone().hold(status.backup.clone()));
                Ok(Some(download))
            }
        }
    }
}

/// Describes the tree and the log, after waiting until the log has every applied transaction.
fn position(status: &Status) -> Result<Position, AdminError> {
    let identity = data_identity(&status.backup.storage).map_err(refused)?;

    let tree = status.context.tree.read();
    let applied = tree.applied_zxid();
    let digest = tree.digest_sum();
    drop(tree);

    // A member's tree may be ahead of its log.
    crate::backup::wait_for(Duration::ZERO, || {
        (status.log.last_zxid() >= applied).then_some(())
    })
    .map_err(refused)?;

    Ok(Position {
        identity: identity.map_or(0, |id| id.0 as i64),
        purged: status.log.purged_zxid(),
        applied,
        has_digest: digest.is_some(),
        digest: digest.unwrap_or(0) as i64,
        is_member: status.config.is_distributed(),
        extended_types: status.config.extended_types_enabled,
        field_bytes_max: status.config.field_bytes_max() as i64,
    })
}

fn log_chunk(log: &LogHandle, after: Zxid, up_to: Zxid) -> Result<Vec<u8>, AdminError> {
    let Some(mut log) = log.read_after(after.min(up_to)) else {
        return Ok(jute::to_vec(&LogChunk { txns: Buffer::NULL })?);
    };

    let mut txns = Vec::new();
    while txns.len() < CHUNK_BYTES
        && let Some((zxid, txn)) = log.next().map_err(refused)?
        && zxid <= up_to
    {
        group::push(&mut txns, txn);
    }

    let txns = Buffer::from(&txns[..]);
    Ok(jute::to_vec(&LogChunk { txns })?)
}

/// Encodes the chunk at `offset`, or tells the tool to ask again while this connection has no
/// finished snapshot.
fn snapshot_chunk(download: Option<Arc<Download>>, offset: i64) -> Result<Vec<u8>, AdminError> {
    let mut chunk = SnapshotChunk {
        is_pending: true,
        zxid: Zxid::ZERO,
        nodes: 0,
        total_bytes: 0,
        bytes: Buffer::NULL,
    };
    let Some(snapshot) = download.as_ref().and_then(|own| own.snapshot.get()) else {
        return Ok(jute::to_vec(&chunk)?);
    };

    let snapshot = snapshot.as_ref().map_err(cannot_take)?;
    let left = snapshot.bytes.checked_sub(offset as u64);
    let (Some(file), Some(left)) = (&snapshot.file, left) else {
        return Err(AdminError::Code(ErrorCode::BAD_ARGUMENTS));
    };

    let mut bytes = vec![0; left.min(CHUNK_BYTES as u64) as usize];
    let read = file.read_exact_at(&mut bytes, offset as u64);
    read.map_err(|e| cannot_take(&e))?;

    chunk = SnapshotChunk {
        is_pending: false,
        zxid: snapshot.zxid,
        nodes: snapshot.nodes as i64,
        total_bytes: snapshot.bytes as i64,
        bytes: Buffer::from(&bytes[..]),
    };
    Ok(jute::to_vec(&chunk)?)
}

impl Download {
    /// Writes the snapshot, and keeps the file for as long as the tool reads.
    async fn hold(self: Arc<Self>, data: Arc<Backup>) {
        let taken = tokio::task::spawn_blocking(move || data.take(Destination::Download)).await;
        let taken = taken.map_err(io::Error::other).flatten();
        if let Err(e) = self.snapshot.get_or_init(|| taken) {
            tracing::error!("cannot take a snapshot for a backup: {e}");
        }

        while self.client.open_session().is_some() && self.last_request.lock().elapsed() < IDLE_MAX
        {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

fn cannot_take(error: &io::Error) -> AdminError {
    if error.kind() == io::ErrorKind::StorageFull {
        refused("the server's disk has no space for a temporary snapshot: back up another member")
    } else {
        refused(format!("the server cannot take a snapshot: {error}"))
    }
}

fn refused(why: impl ToString) -> AdminError {
    AdminError::Refused(why.to_string())
}

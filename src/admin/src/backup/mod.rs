//! The AdminServer's `snapshot` and `restore` commands, in Java's snapshot format. Corresponds to
//! Java's `ZooKeeperServer.takeSnapshot` and `restoreFromSnapshot`.

pub mod restore;

use std::fs::{self, File, OpenOptions};
use std::io::{self, BufWriter, Seek};
use std::sync::Arc;
use std::time::{Duration, Instant};

use base::ids::Zxid;
use checkpoint::{AfterSnapshot, Checkpoints};
use config::Config;
use datatree::tree::Tree;
use net::http::Body;
use pipeline::Pipeline;
use storage::snapshot::{SnapshotLimits, SnapshotReader, StateWriter};
use storage::{PacedFile, StateStore, StateView, StorageConfig, Urgency};
use tokio::sync::{Mutex, MutexGuard};

use self::restore::restore;

/// Bytes per write.
const PIECE_BYTES: usize = 256 << 10;
const WAIT_MAX: Duration = Duration::from_mins(2);
/// The slowest write rate that a wait allows for. A wait for a checkpoint or a snapshot gets extra
/// time for writing the tree at this rate, which a slow volume reaches with pacing.
const BYTES_PER_SECOND_MIN: u64 = 2 << 20;
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Takes snapshots of the running server, and restores uploaded ones.
pub struct Backup {
    pub pipeline: Arc<Pipeline>,
    pub checkpoints: Arc<Checkpoints>,
    pub state: Arc<StateStore>,
    pub storage: StorageConfig,
    pub config: Config,
    /// Allows only one snapshot or restore at a time.
    pub busy: Mutex<()>,
}

/// Where [`Backup::take`] writes a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Destination {
    /// An unlinked file, which the caller sends to a client.
    Download,
    /// A regular snapshot file in `version-2`.
    DataDir,
}

/// A snapshot that has been written.
pub(crate) struct Taken {
    pub zxid: Zxid,
    pub nodes: u64,
    pub bytes: u64,
    /// The file for a download, positioned at the start. The file is already unlinked, so closing
    /// frees the space.
    pub file: Option<File>,
}

impl Backup {
    fn begin(&self) -> io::Result<MutexGuard<'_, ()>> {
        self.busy
            .try_lock()
            .map_err(|_| io::Error::other("another snapshot or restore is in progress"))
    }

    /// Writes a snapshot that includes every transaction applied before the call. A snapshot for a
    /// download is exact, and not fuzzy. Blocks.
    pub(crate) fn take(&self, destination: Destination) -> io::Result<Taken> {
        let _busy = self.begin()?;
        let wanted = self.pipeline.context().tree.read().applied_zxid();
        let writing_time =
            Duration::from_secs(self.state.files().tree_bytes() / BYTES_PER_SECOND_MIN);

        if destination == Destination::Download {
            if !self.state.is_supported() {
                let why = "RocksDB cannot run on the file system of dataDir: back up from the server's files";
                return Err(io::Error::new(io::ErrorKind::Unsupported, why));
            }

            self.checkpoints.request_checkpoint();
            let is_current = || !self.state.is_empty() && self.state.durable_zxid() >= wanted;
            wait_for(writing_time, || {
                (is_current() || !self.state.fits()).then_some(())
            })?;
            return if is_current() {
                self.write_file()
            } else {
                Err(io::ErrorKind::StorageFull.into())
            };
        }

        if self.pipeline.context().disk_space.is_low() {
            return Err(io::ErrorKind::StorageFull.into());
        }

        // Purges only if `autopurge.purgeInterval` is set. Otherwise the retention is zero, only
        // the count of snapshots protects the history, and a few calls would purge what an operator
        // needs for an undo. With an interval, frequent calls must purge, because no regular
        // snapshot is ever due.
        let after = match self.config.log_retention {
            Some(Duration::ZERO) => AfterSnapshot::Keep,
            _ => AfterSnapshot::Purge,
        };
        self.checkpoints.request_snapshot(after);
        let zxid = wait_for(writing_time, || {
            self.state
                .files()
                .newest_snapshot()
                .filter(|zxid| *zxid >= wanted)
        })?;

        let tree = self.pipeline.context().tree.read();
        Ok(Taken {
            zxid,
            nodes: tree.node_count() as u64,
            bytes: tree.data_bytes(),
            file: None,
        })
    }

    /// Writes the snapshot from a point-in-time view of the state, while the tree keeps changing.
    fn write_file(&self) -> io::Result<Taken> {
        let bytes = self.pipeline.context().tree.read().stored_bytes();
        if self.state.files().spare_bytes() <= bytes {
            return Err(io::ErrorKind::StorageFull.into());
        }
        let tables = StateView::file_count(&self.storage);
        net::descriptors::check_for_files(tables)?;

        let path = self
            .config
            .data_dir
            .join(format!("snapshot-{}.tmp", std::process::id()));
        let file = OpenOptions::new()
            .read(true)
            .write(true)
            .create(true)
            .truncate(true)
            .open(&path)?;
        // Unlink the open file, so that the space is freed on close whatever happens next.
        fs::remove_file(&path)?;

        let file = PacedFile::new(file, self.state.files(), Urgency::Background);
        let mut writer = StateWriter::new(BufWriter::with_capacity(PIECE_BYTES, file));
        let view = wait_for(Duration::ZERO, || StateView::open(&self.storage).ok())?;
        view.restore(&mut writer).map_err(io::Error::other)?;

        let nodes = writer.node_count();
        let (zxid, file) = writer.finish()?;
        let mut file = file.into_inner()?.into_inner();
        let bytes = file.stream_position()?;
        file.rewind()?;

        Ok(Taken {
            zxid,
            nodes,
            bytes,
            file: Some(file),
        })
    }

    /// The reason why this server cannot restore a snapshot, if any.
    pub fn restore_refusal(&self) -> Option<&'static str> {
        self.config.is_distributed().then_some(
            "a snapshot cannot be restored on a single member of an ensemble: stop all members, empty version-2 on each, \
             put the snapshot there, and start them. See `ferrokeeper help data-files copy-move-or-delete-files`. For a backup of \
             Ferrokeeper, see `ferrokeeper help restore-backup restore-an-ensemble`",
        )
    }

    /// Reads a snapshot and replaces the tree with it. The old tree is served until the upload has
    /// proved valid, so both trees are charged to the memory budget. Fails with
    /// [`io::ErrorKind::OutOfMemory`] if they do not fit.
    ///
    /// `authorized` is awaited after the upload, which may take so long that the tree has gained
    /// protected znodes.
    pub(crate) async fn restore<Denied: Send + 'static>(
        &self,
        body: &mut Body<'_>,
        authorized: impl Future<Output = Result<(), Denied>>,
    ) -> io::Result<Result<Zxid, Denied>> {
        let _busy = self.begin()?;

        let tree = Tree::bare(self.config.extended_types_enabled);
        let tree = if self.config.tree_digest_enabled {
            tree
        } else {
            tree.without_digest()
        };
        let field_bytes_max = self.config.field_bytes_max();
        let mut reader = SnapshotReader::file(tree, SnapshotLimits { field_bytes_max });

        let account = &self.pipeline.context().settings.memory.tree;
        while let Some(chunk) = body.next().await? {
            reader.push(&chunk).map_err(io::Error::other)?;
            // Checked after each chunk, so that a snapshot that is too large is refused before it
            // exhausts the memory.
            reader.tree().charge_to(account);
            if account.is_exceeded() {
                account.count_refusal();
                let why = "the snapshot does not fit into the memory beside the current data: restore it on a \
                           server with an empty data directory, or give this server more memory";
                return Err(io::Error::new(io::ErrorKind::OutOfMemory, why));
            }
        }

        if let Err(denied) = authorized.await {
            return Ok(Err(denied));
        }

        let pipeline = self.pipeline.clone();
        let state = self.state.clone();
        let put = move || {
            let (snapshot, zxid) = reader.finish_file().map_err(io::Error::other)?;
            restore(&pipeline, snapshot.tree, state).map_err(|e| io::Error::new(e.kind(), e))?;
            Ok(Ok(zxid))
        };
        tokio::task::spawn_blocking(put).await?
    }
}

/// Polls until the checkpoint thread has done its work.
pub(crate) fn wait_for<T>(extra_time: Duration, poll: impl Fn() -> Option<T>) -> io::Result<T> {
    let began = Instant::now();
    while began.elapsed() < WAIT_MAX + extra_time {
        if let Some(done) = poll() {
            return Ok(done);
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    Err(io::ErrorKind::TimedOut.into())
}

//! A learner's synchronisation. `streams` is the sender's side; this file receives a snapshot in
//! place of the tree.
//!
//! Memory may not suffice for two trees, so the old tree is freed before the new one is built. The
//! stores on disk are untouched until the snapshot is complete, and then replaced in an order that
//! Java and Ferrokeeper can both start from after a crash. If the transfer fails, or the state
//! machine finds that the log suffices, the old tree is loaded from the stores again, as after a
//! restart, before the member votes.
//!
//! All three steps are jobs of the log writer, which orders them with each other and with the state
//! machine's writes.

mod repair;
pub(crate) mod streams;

use std::io;
use std::sync::Arc;

use base::atomics::{AtomicBool, AtomicUsize, Ordering};
use base::hooks;
use base::ids::{LinkId, ServerId, Zxid};
use base::locks::Mutex;
use bytes::{Buf, BytesMut};
use checkpoint::replace;
use config::Config;
use context::Context;
use datatree::tree::Tree;
use pipeline::{Clients, JobLength, NewRole, Pipeline, Replica};
use proto::additions::piggyback::EpochEnds;
use proto::quorum::{PacketKind, QuorumPacket};
use storage::snapshot::{SnapshotLimits, SnapshotReader};
use storage::{Log, StorageError};
use zab::TreeVerdict;

use crate::driver::Outbox;
use crate::records::Records;

/// A learner gets a snapshot when missing more log bytes than both this limit and the size of the
/// tree.
pub(crate) const HISTORY_BYTES_MAX: u64 = 64 << 20;

/// Receives a leader's snapshot, and then installs or drops that snapshot.
pub(crate) struct Synchroniser {
    id: ServerId,
    context: Arc<Context>,
    replica: Arc<dyn Replica>,
    records: Arc<Records>,
    limits: SnapshotLimits,
    extended_types: bool,
    /// Present only while the state machine expects a snapshot.
    reader: Mutex<Option<(LinkId, SnapshotReader)>>,
    awaits_release: AtomicBool,
    received_bytes: AtomicUsize,
    received_nodes: AtomicUsize,
    /// What the last SNAP packet said about its sender's history.
    leader_history: Mutex<EpochEnds>,
}

impl Synchroniser {
    pub(crate) fn new(
        config: &Config,
        id: ServerId,
        pipeline: &Pipeline,
        records: &Arc<Records>,
    ) -> Arc<Self> {
        let field_bytes_max = config.field_bytes_max();
        Arc::new(Synchroniser {
            id,
            context: pipeline.context().clone(),
            replica: pipeline.replica(),
            records: records.clone(),
            limits: SnapshotLimits { field_bytes_max },
            extended_types: config.extended_types_enabled,
            reader: Mutex::default(),
            awaits_release: AtomicBool::new(false),
            received_bytes: AtomicUsize::new(0),
            received_nodes: AtomicUsize::new(0),
            leader_history: Mutex::default(),
        })
    }

    /// Whether the DIFF for a learner at `zxid` would be too large. A Java learner holds the whole
    /// DIFF in memory.
    #[cold]
    pub(crate) fn is_far_behind(&self, zxid: Zxid) -> bool {
        self.records.log.bytes_from(zxid) > HISTORY_BYTES_MAX.max(self.records.files.tree_bytes())
    }

    /// Reads the SNAP packet, if the leader's `packets` end with one.
    pub(crate) fn read_announcement(&self, packets: &[QuorumPacket]) {
        if let Some(snap) = packets.last().filter(|last| last.kind == PacketKind::SNAP) {
            *self.leader_history.lock() = EpochEnds::decode(snap.data_or_empty(), snap.zxid);
        }
    }

    /// Frees the tree, and expects a snapshot on `link`.
    pub(crate) fn receive(self: &Arc<Self>, outbox: &mut Outbox, link: LinkId, delivered: Zxid) {
        let reader = SnapshotReader::packet(Tree::bare(self.extended_types), self.limits);
        let previous = self.reader.lock().replace((link, reader));
        assert!(previous.is_none(), "two snapshots at once");

        self.awaits_release.store(true, Ordering::Relaxed);
        self.received_bytes.store(0, Ordering::Relaxed);
        self.received_nodes.store(0, Ordering::Relaxed);

        let sync = self.clone();
        outbox.log_job(JobLength::WholeTree, move |_| {
            replace::release_tree(&sync.context, &sync.records.state, delivered);
            // A connection attempt of an earlier role may have brought this link up before that
            // role's last action.
            sync.replica.set_role(NewRole::Looking(Clients::Close));
            sync.awaits_release.store(false, Ordering::Relaxed);
            Ok(())
        });
    }

    /// How much of the latest snapshot has arrived.
    pub(crate) fn received_bytes(&self) -> usize {
        self.received_bytes.load(Ordering::Relaxed)
    }

    pub(crate) fn received_nodes(&self) -> usize {
        self.received_nodes.load(Ordering::Relaxed)
    }

    /// Whether the old tree still occupies the memory. Meanwhile the link must not be read.
    pub(crate) fn awaits_release(&self) -> bool {
        self.awaits_release.load(Ordering::Relaxed)
    }

    /// Consumes more of the stream. Returns true when the snapshot is complete.
    pub(crate) fn push(&self, link: LinkId, bytes: &mut BytesMut) -> io::Result<bool> {
        let mut reader = self.reader.lock();
        let Some((_, reader)) = reader.as_mut().filter(|(expected, _)| *expected == link) else {
            return Err(io::Error::other("an unexpected snapshot"));
        };

        let used = reader.push(bytes).map_err(io::Error::other)?;
        bytes.advance(used);

        self.received_bytes.fetch_add(used, Ordering::Relaxed);
        let nodes = reader.tree().node_count();
        self.received_nodes.store(nodes, Ordering::Relaxed);
        Ok(reader.is_complete())
    }

    /// Removes and returns the snapshot, complete or not.
    fn take(&self) -> Option<SnapshotReader> {
        self.reader.lock().take().map(|(_, reader)| reader)
    }

    /// Replaces tree, state and log with the snapshot that the leader has sent at `zxid`. The old
    /// files go into the quarantine if they are evidence of a fault, or may have writes that the
    /// leader lacks: `quarantine_replaced_data` has the rule. `verdict` tells whether the replaced
    /// tree differed from that of most members.
    pub(crate) fn install(
        &self,
        log: &mut Log,
        zxid: Zxid,
        verdict: impl FnOnce() -> TreeVerdict,
    ) -> Result<(), StorageError> {
        let Records { epochs, files, .. } = &*self.records;
        let snapshot = self.take();
        let snapshot = snapshot.expect("a snapshot is installed only after it was received");

        // The flag is durable before any file is replaced. Otherwise a restart could take the
        // snapshot for an exact tree, although the transactions that repair it have not arrived.
        epochs.write(|epochs| epochs.set_fuzzy(true))?;
        let snapshot = snapshot.finish(zxid).map_err(|e| StorageError::Restore {
            place: "the snapshot that the leader sent".into(),
            why: e.to_string(),
        })?;
        let mut install = files
            .stage(&snapshot.tree)
            .inspect_err(|_| files.fall_back_to_log())?;

        let diverged = self.record_divergence(verdict())?;
        if diverged.is_none() && self.may_keep_log(zxid, log.last_zxid()) {
            install.keep_history();
        }
        self.quarantine_replaced_data(&install, log.last_zxid(), diverged)?;

        // Read these first, because the installation clears the damage and moves the end of the
        // log.
        let is_expected = files.history_without_log().is_some();
        let damage = files.damage().filter(|_| !is_expected);
        let is_newer = zxid > log.last_zxid();
        replace::install(
            &self.context,
            &self.records.state,
            snapshot.tree,
            install,
            log,
        )?;

        if let Some(damage) = damage {
            self.record_repair(&damage)?;
        }
        if is_newer {
            // The sessions now come from the leader, not from a backup. They must survive even if
            // this server leads next.
            self.records.forget_restore();
        }
        Ok(())
    }

    /// Frees what has arrived of the snapshot, and then loads the old tree.
    pub(crate) fn drop_snapshot(&self) -> Result<(), StorageError> {
        hooks::reached("dropped snapshot");
        drop(self.take());
        tracing::info!("the snapshot is not installed: loading the tree from disk again");

        let Records { epochs, state, .. } = &*self.records;
        let marker = state.durable_zxid();
        let is_fuzzy = epochs.read(|epochs| epochs.is_fuzzy_at(marker));
        replace::reload_tree(&self.context, &self.records.state, is_fuzzy)
    }
}

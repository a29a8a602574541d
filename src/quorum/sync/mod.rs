//! Receives a leader's snapshot in place of the tree.
//!
//! Memory may not suffice for two trees, so the old tree is freed before the new one is built. The stores on disk are
//! untouched until the snapshot is complete, and then replaced in one durable step. If the transfer fails, or the state
//! machine finds that the log suffices, the old tree is loaded from the stores again, as after a restart.
//!
//! All three steps are jobs of the log writer, which orders them with each other and with the state machine's writes.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use base::hooks;
use base::ids::{LinkId, Zxid};
use base::locks::Mutex;
use bytes::{Buf, BytesMut};
use datatree::tree::Tree;
use pipeline::checkpoint::write_aside;
use proto::additions::piggyback::EpochEnds;
use proto::quorum::{PacketKind, QuorumPacket};
use storage::snapshot::{Limits, SnapshotReader};
use storage::{Log, StorageError};

use crate::{Core, QuorumPeer};

pub(super) struct IncomingSnapshot {
    limits: Limits,
    extended_types: bool,
    /// Present only while the state machine expects a snapshot.
    reader: Mutex<Option<(LinkId, SnapshotReader)>>,
    awaits_release: AtomicBool,
    received_bytes: AtomicUsize,
    received_nodes: AtomicUsize,
    /// What the last SNAP packet said about its sender's history.
    pub leader_history: Mutex<EpochEnds>,
    /// Why the stores that the next snapshot replaces are evidence of a diverged tree.
    pub diverged: Mutex<Option<String>>,
}

impl IncomingSnapshot {
    pub fn new(limits: Limits, extended_types: bool) -> Self {
        IncomingSnapshot {
            limits,
            extended_types,
            reader: Mutex::default(),
            awaits_release: AtomicBool::new(false),
            received_bytes: AtomicUsize::new(0),
            received_nodes: AtomicUsize::new(0),
            leader_history: Mutex::default(),
            diverged: Mutex::default(),
        }
    }

    /// Reads the SNAP packet, if the leader's `packets` end with one.
    pub fn read_announcement(&self, packets: &[QuorumPacket]) {
        if let Some(snap) = packets.last().filter(|last| last.kind == PacketKind::SNAP) {
            *self.leader_history.lock() = EpochEnds::decode(snap.data_or_empty(), Zxid(snap.zxid));
        }
    }

    fn begin(&self, link: LinkId) {
        let reader = SnapshotReader::packet(Tree::bare(self.extended_types), self.limits);
        let previous = self.reader.lock().replace((link, reader));
        assert!(previous.is_none(), "two snapshots at once");
        self.awaits_release.store(true, Ordering::Relaxed);
        self.received_bytes.store(0, Ordering::Relaxed);
        self.received_nodes.store(0, Ordering::Relaxed);
    }

    /// How much of the latest snapshot has arrived.
    pub fn received_bytes(&self) -> usize {
        self.received_bytes.load(Ordering::Relaxed)
    }

    pub fn received_nodes(&self) -> usize {
        self.received_nodes.load(Ordering::Relaxed)
    }

    /// Whether the old tree still occupies the memory. Meanwhile the link must not be read.
    pub fn awaits_release(&self) -> bool {
        self.awaits_release.load(Ordering::Relaxed)
    }

    /// Consumes more of the stream. Returns true when the snapshot is complete.
    pub fn push(&self, link: LinkId, bytes: &mut BytesMut) -> Result<bool, String> {
        let mut reader = self.reader.lock();
        let Some((_, reader)) = reader.as_mut().filter(|(expected, _)| *expected == link) else {
            return Err("an unexpected snapshot".to_owned());
        };
        let used = reader.push(bytes).map_err(|e| e.to_string())?;
        bytes.advance(used);
        self.received_bytes.fetch_add(used, Ordering::Relaxed);
        let nodes = reader.tree().node_count();
        self.received_nodes.store(nodes, Ordering::Relaxed);
        Ok(reader.is_complete())
    }

    /// Removes and returns the snapshot, complete or not.
    pub fn take(&self) -> Option<SnapshotReader> {
        self.reader.lock().take().map(|(_, reader)| reader)
    }
}

impl QuorumPeer {
    /// Frees the tree, and expects a snapshot on `link`.
    pub(super) fn receive_snapshot(self: &Arc<Self>, core: &mut Core, link: LinkId) {
        self.snapshot.begin(link);
        let (member, delivered) = (self.clone(), core.peer.delivered());
        self.log_job(core, move |_| {
            let checkpointer = member.pipeline.checkpointer(&member.state, &member.log);
            checkpointer.release_tree(delivered);
            // A connection attempt of an earlier role may have brought this link up before that role's last action.
            member.pipeline.stop_serving();
            let awaits_release = &member.snapshot.awaits_release;
            awaits_release.store(false, Ordering::Relaxed);
            Ok(())
        });
    }

    /// Replaces tree, state and log with a leader's snapshot.
    pub(super) fn install_snapshot(&self, log: &mut Log, zxid: Zxid) -> Result<(), StorageError> {
        let snapshot = self.snapshot.take();
        let snapshot = snapshot.expect("a snapshot is installed only after it was received");
        self.epochs.write(|epochs| epochs.set_fuzzy(true))?;
        let snapshot = snapshot.finish(zxid).map_err(|e| StorageError::Restore {
            place: "the snapshot that the leader sent".into(),
            why: e.to_string(),
        })?;
        let install = write_aside(&snapshot.tree, zxid, &self.places)?;
        self.record_repair_of_wrong_tree()?;
        self.keep_replaced_data(&install)?;
        let damage = self.places.damage();
        let is_newer = zxid.0 > log.last_zxid();
        let checkpointer = self.pipeline.checkpointer(&self.state, &self.log);
        checkpointer.install(snapshot.tree, install, log)?;
        if let Some(damage) = damage {
            self.places.repairs().record(&damage)?;
            self.publish_repairs();
        }
        if is_newer {
            // The sessions now come from the leader, not from a backup. They must survive even if this server leads
            // next.
            self.forget_restore();
        }
        Ok(())
    }

    /// Frees what has arrived of the snapshot, and then loads the old tree.
    pub(super) fn drop_snapshot(&self) -> Result<(), StorageError> {
        hooks::reached("dropped snapshot");
        drop(self.snapshot.take());
        tracing::info!("the snapshot is not installed: loading the tree from disk again");
        let marker = self.state.durable_zxid();
        let is_fuzzy = self.epochs.read(|epochs| epochs.is_fuzzy_at(marker));
        let checkpointer = self.pipeline.checkpointer(&self.state, &self.log);
        checkpointer.reload_tree(is_fuzzy)
    }
}

//! Sync streams, which are too large for a link's send queue: a range of the log, or the whole tree. They are generated
//! in chunks as the socket drains.

use std::io;
use std::sync::Arc;

use base::hooks;
use base::ids::Zxid;
use base::injected_bug::{InjectedBug, is_enabled};
use bytes::BytesMut;
use net::quorum::Chunks;
use pipeline::Pipeline;
use proto::quorum::{PacketKind, QuorumPacket};
use storage::LogHandle;
use storage::snapshot::SnapshotWriter;
use zab::HistoryForm;

/// The chunk size.
const PIECE_BYTES: usize = 1 << 20;

/// The transactions (after, up_to] of the log, as packets for a learner.
pub(super) struct History {
    log: LogHandle,
    after: Zxid,
    up_to: Zxid,
    form: HistoryForm,
}

pub(super) fn history(log: LogHandle, after: Zxid, up_to: Zxid, form: HistoryForm) -> History {
    History {
        log,
        after,
        up_to,
        form,
    }
}

impl Chunks for History {
    fn next(&mut self, out: &mut BytesMut) -> io::Result<bool> {
        let Some(mut reader) = self.log.read_after(self.after.0) else {
            if is_enabled(InjectedBug::PurgedLogSkipped) {
                return Ok(false);
            }
            return Err(io::Error::other(format!(
                "the transactions after {} were purged from the log; the learner must reconnect",
                self.after
            )));
        };
        while self.after < self.up_to {
            let next = reader.next().map_err(io::Error::other)?;
            let goes_on = |zxid: i64| Zxid(zxid).follows(self.after) && zxid <= self.up_to.0;
            let Some((zxid, bytes)) = next.filter(|(zxid, _)| goes_on(*zxid)) else {
                return Err(io::Error::other(format!(
                    "the log ends at {} and not at {}",
                    self.after, self.up_to
                )));
            };
            match self.form {
                HistoryForm::Committed => {
                    QuorumPacket::put(out, PacketKind::PROPOSAL, zxid, bytes);
                    QuorumPacket::new(PacketKind::COMMIT, zxid).encode(out);
                }
                HistoryForm::Inform => QuorumPacket::put(out, PacketKind::INFORM, zxid, bytes),
            }
            self.after = Zxid(zxid);
            if out.len() >= hooks::scaled(PIECE_BYTES) {
                break;
            }
        }
        Ok(self.after < self.up_to)
    }
}

/// Wraps a stream, and calls `done` after the last chunk is generated.
pub(super) struct OnComplete<P, F> {
    pieces: P,
    done: F,
}

impl<P, F> OnComplete<P, F> {
    pub(super) fn new(pieces: P, done: F) -> OnComplete<P, F> {
        OnComplete { pieces, done }
    }
}

impl<P: Chunks, F: Fn(&P) + Send> Chunks for OnComplete<P, F> {
    fn next(&mut self, out: &mut BytesMut) -> io::Result<bool> {
        let more = self.pieces.next(out)?;
        if !more {
            (self.done)(&self.pieces);
        }
        Ok(more)
    }
}

/// A snapshot of the tree, which starts when the first chunk is requested.
pub(super) struct SnapshotChunks {
    pipeline: Arc<Pipeline>,
    /// How often the tree had been replaced when the snapshot was requested.
    installs: u64,
    writer: Option<SnapshotWriter>,
    piece: Vec<u8>,
}

pub(super) fn snapshot(pipeline: Arc<Pipeline>) -> SnapshotChunks {
    SnapshotChunks {
        installs: pipeline.checkpoints.installs(),
        pipeline,
        writer: None,
        piece: Vec::new(),
    }
}

impl SnapshotChunks {
    /// The zxid of the tree when the snapshot began.
    pub(super) fn zxid(&self) -> Zxid {
        let writer = self.writer.as_ref();
        writer.map_or(Zxid::ZERO, SnapshotWriter::zxid)
    }
}

impl Chunks for SnapshotChunks {
    fn next(&mut self, out: &mut BytesMut) -> io::Result<bool> {
        // Lock for one chunk only, to bound how long writes wait.
        let tree = self.pipeline.tree();
        // A chunk may run long after its link has closed, when this server already learns from another.
        if self.pipeline.checkpoints.installs() != self.installs {
            return Err(io::Error::other("the tree was replaced"));
        }
        let writer = self.writer.get_or_insert_with(|| {
            let writer = SnapshotWriter::packet(&tree);
            QuorumPacket::new(PacketKind::SNAP, writer.zxid().0).encode(out);
            writer
        });
        self.piece.clear();
        let more = writer.fill(&tree, hooks::scaled(PIECE_BYTES / 4), &mut self.piece);
        out.extend_from_slice(&self.piece);
        Ok(more)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use base::ids::Epoch;
    use pipeline::checkpoint::recovery::Restoring;
    use storage::{Storage, StorageConfig, group};

    use super::*;
    use crate::links::tests::txn;

    /// Zxids jump between epochs, so a learner could not detect a gap there.
    #[test]
    fn a_history_is_sent_whole_or_not_at_all() {
        let dir = tempfile::tempdir().unwrap();
        let config = StorageConfig::new(dir.path());
        let mut restoring = Restoring::new(true, false);
        let opened = storage::open(&config, &mut restoring).unwrap();
        let Storage {
            mut log,
            state,
            places,
            ..
        } = opened;
        let (purged, next) = (Zxid::new(Epoch(1), 7), Zxid::new(Epoch(2), 1));
        let install = places.begin_install(purged.0).unwrap();
        install.switch(&mut log, &state).unwrap();
        let mut bytes = Vec::new();
        group::push(&mut bytes, &txn(next.0));
        log.append(next.0, &bytes).unwrap();

        let send = |after| {
            let mut out = BytesMut::new();
            history(log.handle(), after, next, HistoryForm::Committed)
                .next(&mut out)
                .map(|more| (more, !out.is_empty()))
        };
        assert_eq!(send(purged).unwrap(), (false, true));
        let error = send(Zxid::new(Epoch(1), 6)).unwrap_err().to_string();
        assert!(error.contains("purged"), "{error}");
    }
}

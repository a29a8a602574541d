//! Sync streams, which are too large for a link's send queue: a range of the log, the transactions
//! of stubs, or the whole tree. They are generated in chunks as the socket drains.
//!
//! The log is not purged while a learner synchronises from it, unless the disk is nearly full.

use std::io;
use std::sync::Arc;

use base::hooks;
use base::ids::Zxid;
use bytes::BytesMut;
use context::Context;
use net::quorum::{Chunks, is_stub};
use proto::additions::piggyback::EpochEnds;
use proto::quorum::{PacketKind, QuorumPacket};
use storage::snapshot::SnapshotWriter;
use storage::{LogHandle, LogReader, StorageError};
use zab::{HistoryForm, Input, LogShape};

use crate::driver::DriverHandle;

const CHUNK_BYTES: usize = 256 << 10;
/// Bytes of a snapshot per acquisition of the tree's lock. A write waits for one piece, and delays
/// later reads.
const SNAPSHOT_PIECE_BYTES: usize = 8 << 10;

/// The transactions (after, up_to] of the log, as packets for a learner.
pub(crate) struct History {
    log: LogHandle,
    after: Zxid,
    up_to: Zxid,
    form: HistoryForm,
}

impl History {
    pub(crate) fn new(log: LogHandle, after: Zxid, up_to: Zxid, form: HistoryForm) -> History {
        History {
            log,
            after,
            up_to,
            form,
        }
    }
}

impl Chunks for History {
    /// Appends the next transactions of the range, each as PROPOSAL and COMMIT, or as INFORM. Fails
    /// if the log has been purged, has a gap, or ends before `up_to`.
    fn next(&mut self, out: &mut BytesMut) -> io::Result<bool> {
        let Some(mut reader) = self.log.read_after(self.after) else {
            return Err(io::Error::other(format!(
                "the transactions after {} were purged from the log; the learner must reconnect",
                self.after
            )));
        };

        while self.after < self.up_to {
            let next = reader.next().map_err(read_failed)?;
            let goes_on = |zxid: Zxid| zxid.follows(self.after) && zxid <= self.up_to;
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

            self.after = zxid;
            if out.len() >= hooks::scaled(CHUNK_BYTES) {
                break;
            }
        }

        Ok(self.after < self.up_to)
    }
}

/// A batch of packets from a send queue, with the transaction of each stub read from the log.
pub(crate) struct FilledStubs {
    log: LogHandle,
    encoded: BytesMut,
    /// A stub whose transaction was not in the log yet: a leader proposes a transaction before
    /// logging it.
    waiting: Option<QuorumPacket>,
}

pub(crate) fn fill_stubs(log: LogHandle, encoded: BytesMut) -> FilledStubs {
    FilledStubs {
        log,
        encoded,
        waiting: None,
    }
}

impl Chunks for FilledStubs {
    /// Appends the next packets of the batch, and fills each stub (a proposal that was queued
    /// without its transaction) from the log. Stops at a stub that is not logged yet, which the
    /// next call tries again.
    fn next(&mut self, out: &mut BytesMut) -> io::Result<bool> {
        // Read before the reader is created, which sees the log as of then.
        let logged = self.log.last_zxid();
        let mut reader = None;

        while out.len() < hooks::scaled(CHUNK_BYTES) {
            let packet = match self.waiting.take() {
                Some(stub) => stub,
                None if self.encoded.is_empty() => return Ok(false),
                None => {
                    let decoded = QuorumPacket::decode(&mut self.encoded, usize::MAX);
                    let decoded = decoded.map_err(io::Error::other)?;
                    decoded.expect("a batch holds whole packets")
                }
            };

            if !is_stub(&packet) {
                packet.encode(out);
            } else if packet.zxid <= logged {
                let reader = reader.get_or_insert_with(|| self.log.read_from(packet.zxid));
                put_filled(reader, &packet, out)?;
            } else {
                self.waiting = Some(packet);
                break;
            }
        }
        Ok(true)
    }
}

/// Advances `reader` to the stub's transaction, and appends the complete packet to `out`. Fails if
/// the log no longer has that transaction.
fn put_filled(
    reader: &mut LogReader<'_>,
    stub: &QuorumPacket,
    out: &mut BytesMut,
) -> io::Result<()> {
    while let Some((zxid, txn)) = reader.next().map_err(read_failed)?
        && zxid <= stub.zxid
    {
        // Earlier transactions were sent in full, such as a reconfiguration.
        if zxid == stub.zxid {
            QuorumPacket::put(out, stub.kind, zxid, txn);
            return Ok(());
        }
    }

    Err(io::Error::other(format!(
        "transaction {} was purged from the log; the learner must reconnect",
        stub.zxid
    )))
}

/// Converts a failed read of the log into the link's error. The checkpoint thread withdraws a
/// damaged part of the log, so the learner will get a snapshot instead.
fn read_failed(error: StorageError) -> io::Error {
    io::Error::other(error.damage().unwrap_or_else(|| error.to_string()))
}

/// A stream whose end is reported to the state machine.
struct OnComplete<P, F> {
    chunks: P,
    feed: DriverHandle,
    sent: F,
}

/// After the last chunk, feeds the input that `sent` returns to the state machine.
pub(crate) fn reporting<P: Chunks + 'static>(
    chunks: P,
    feed: &DriverHandle,
    sent: impl Fn(&P) -> Input + Send + 'static,
) -> Box<dyn Chunks> {
    let feed = feed.clone();
    Box::new(OnComplete { chunks, feed, sent })
}

impl<P: Chunks, F: Fn(&P) -> Input + Send> Chunks for OnComplete<P, F> {
    fn next(&mut self, out: &mut BytesMut) -> io::Result<bool> {
        let more = self.chunks.next(out)?;
        if !more {
            self.feed.input((self.sent)(&self.chunks));
        }
        Ok(more)
    }
}

/// A snapshot of the tree, which starts when the first chunk is requested.
pub(crate) struct Snapshot {
    context: Arc<Context>,
    /// How often the tree had been replaced when the snapshot was requested.
    installs: u64,
    history: EpochEnds,
    writer: Option<SnapshotWriter>,
    piece: Vec<u8>,
}

impl Snapshot {
    pub(crate) fn new(context: Arc<Context>, log: &LogShape) -> Snapshot {
        Snapshot {
            installs: context.installs(),
            context,
            history: epoch_ends(log),
            writer: None,
            piece: Vec::new(),
        }
    }

    /// The zxid of the tree when the snapshot began.
    pub(crate) fn zxid(&self) -> Zxid {
        let writer = self.writer.as_ref();
        writer.map_or(Zxid::ZERO, SnapshotWriter::zxid)
    }

    /// Replaces `piece` with the next one. Before the first piece, appends the SNAP packet to
    /// `out`.
    ///
    /// Returns whether more pieces follow. Fails if the tree has been replaced since the snapshot
    /// was requested.
    fn fill_piece(&mut self, out: &mut BytesMut) -> io::Result<bool> {
        let tree = self.context.tree.read();
        // A chunk may run long after its link has closed, when this server already learns from
        // another.
        if self.context.installs() != self.installs {
            return Err(io::Error::other("the tree was replaced"));
        }

        let writer = self.writer.get_or_insert_with(|| {
            let writer = SnapshotWriter::packet(&tree);
            let history = self.history.encode();
            QuorumPacket::put(out, PacketKind::SNAP, writer.zxid(), &history);
            writer
        });

        self.piece.clear();
        Ok(writer.fill(&tree, hooks::scaled(SNAPSHOT_PIECE_BYTES), &mut self.piece))
    }
}

impl Chunks for Snapshot {
    fn next(&mut self, out: &mut BytesMut) -> io::Result<bool> {
        while out.len() < hooks::scaled(CHUNK_BYTES) {
            let more = self.fill_piece(out)?;
            out.extend_from_slice(&self.piece);
            if !more {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

/// Returns the last zxid of each recent epoch in the log, newest first.
pub(crate) fn epoch_ends(log: &LogShape) -> EpochEnds {
    let previous = |end: &Zxid| log.floor(Zxid::new(end.epoch(), 0).previous());
    let ends = std::iter::successors(Some(log.last()), previous);
    EpochEnds(ends.take(EpochEnds::COUNT_MAX).collect())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use base::ids::Epoch;
    use storage::{Storage, StorageConfig, group};

    use super::*;
    use crate::tests::txn;

    #[test]
    fn stubs_wait_for_the_log_and_fail_without_their_transaction() {
        let dir = tempfile::tempdir().unwrap();
        let config = StorageConfig::new(dir.path());
        let mut log = storage::open(&config).unwrap().0.log;
        let handle = log.handle();
        let mut append = |zxid: i64| {
            let mut bytes = Vec::new();
            group::push(&mut bytes, &txn(zxid));
            log.append(Zxid(zxid), &bytes).unwrap();
        };
        let encode = |packets: &[QuorumPacket]| {
            let mut bytes = BytesMut::new();
            packets.iter().for_each(|packet| packet.encode(&mut bytes));
            bytes
        };
        let stub = |zxid| QuorumPacket::new(PacketKind::INFORM, zxid);
        let full = |zxid| QuorumPacket::with_data(PacketKind::INFORM, zxid, txn(zxid.0));
        let ping = QuorumPacket::with_data(PacketKind::PING, Zxid(1), vec![1, 2]);
        let next = |chunks: &mut FilledStubs| {
            let mut out = BytesMut::new();
            chunks.next(&mut out).map(|more| (out, more))
        };

        (1..=3).for_each(&mut append);
        let batch = encode(&[stub(Zxid(1)), ping.clone(), stub(Zxid(3)), stub(Zxid(4))]);
        let mut chunks = fill_stubs(handle.clone(), batch);
        let logged = encode(&[full(Zxid(1)), ping, full(Zxid(3))]);
        assert_eq!(next(&mut chunks).unwrap(), (logged, true));
        assert_eq!(next(&mut chunks).unwrap(), (BytesMut::new(), true));
        append(4);
        assert_eq!(
            next(&mut chunks).unwrap(),
            (encode(&[full(Zxid(4))]), false)
        );

        append(Zxid::new(Epoch(1), 1).0);
        let error = next(&mut fill_stubs(handle, encode(&[stub(Zxid(5))]))).unwrap_err();
        assert!(error.to_string().contains("purged"), "{error}");
    }

    /// Zxids jump between epochs, so a learner could not detect a gap there.
    #[test]
    fn a_history_is_sent_whole_or_not_at_all() {
        let dir = tempfile::tempdir().unwrap();
        let config = StorageConfig::new(dir.path());
        let (opened, mut tree) = storage::open(&config).unwrap();
        let Storage {
            mut log,
            state,
            files,
            ..
        } = opened;
        let purged = Zxid::new(Epoch(1), 7);
        let next = Zxid::new(Epoch(2), 1);
        tree.set_last_zxid(purged);
        let install = files.stage(&tree).unwrap();
        install.switch(&mut log, &state).unwrap();
        let mut bytes = Vec::new();
        group::push(&mut bytes, &txn(next.0));
        log.append(next, &bytes).unwrap();

        let send = |after| {
            let mut out = BytesMut::new();
            History::new(log.handle(), after, next, HistoryForm::Committed)
                .next(&mut out)
                .map(|more| (more, !out.is_empty()))
        };
        assert_eq!(send(purged).unwrap(), (false, true));
        let error = send(Zxid::new(Epoch(1), 6)).unwrap_err().to_string();
        assert!(error.contains("purged"), "{error}");
    }

    fn z(epoch: i64, counter: u32) -> Zxid {
        Zxid::new(Epoch(epoch), counter)
    }

    #[test]
    fn epoch_ends_tell_whether_the_leader_has_a_zxid() {
        let log = LogShape::read(z(2, 3), [(z(2, 4), z(2, 6)), (z(4, 1), z(4, 5))]).unwrap();
        let ends = EpochEnds::decode(&epoch_ends(&log).encode(), z(4, 2));
        assert_eq!(ends, EpochEnds(vec![z(4, 5), z(2, 6)]));
        for (zxid, has) in [
            (Zxid::ZERO, Some(true)),
            (z(1, 9), None),
            (z(2, 1), Some(true)),
            (z(2, 6), Some(true)),
            (z(2, 7), Some(false)),
            (z(3, 0), Some(true)),
            (z(3, 1), Some(false)),
            (z(4, 5), Some(true)),
            (z(5, 1), Some(false)),
        ] {
            assert_eq!(ends.has(zxid), has, "{zxid}");
        }
    }

    #[test]
    fn only_a_log_without_a_gap_or_a_surplus_is_level() {
        for (ends, snapshot, last, epoch, is_level) in [
            (vec![z(2, 0)], z(3, 0), z(1, 7), 2, true),
            (vec![z(3, 1), z(2, 0)], z(3, 0), z(1, 7), 2, true),
            (vec![z(1, 7)], z(3, 0), z(2, 0), 2, true),
            (vec![z(1, 7)], z(1, 7), z(1, 7), 1, true),
            (vec![z(2, 0)], z(3, 0), z(1, 7), 1, false),
            (vec![z(1, 9)], z(3, 0), z(1, 7), 2, false),
            (vec![z(1, 7)], z(3, 0), z(1, 9), 2, false),
            (vec![z(2, 0)], z(3, 0), z(2, 1), 2, false),
            (vec![z(3, 1)], z(3, 0), z(1, 7), 2, false),
            (vec![z(3, 1), z(2, 0)], z(3, 1), z(1, 7), 2, false),
        ] {
            let ends = EpochEnds(ends);
            let found = ends.is_level_with(snapshot, last, Epoch(epoch));
            assert_eq!(found, is_level, "{ends:?} {snapshot} {last} {epoch}");
        }
    }

    #[test]
    fn java_leader_is_judged_by_the_snapshot() {
        let ends = EpochEnds::decode(&[], z(4, 2));
        let answers = [z(3, 1), z(4, 2), z(4, 3)].map(|zxid| ends.has(zxid));
        assert_eq!(answers, [None, Some(true), Some(false)]);
    }
}

//! The packets that wait for one link's socket, and their charge to the memory budget.
//!
//! A quorum commits without its slowest member, so no backpressure slows a leader down for one
//! learner, and that learner's queue grows as fast as clients write. Closing the link at the limit
//! is not enough: a healthy follower that pauses for a moment, or that is catching up, would be
//! disconnected too. Therefore a queue that has outgrown its share of the account takes **stubs**:
//! proposals without their transaction, which is read from the log when the stub is sent. The
//! learner receives the same bytes in the same order. Only if the stubs themselves exhaust the
//! account is the largest queue closed.

use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::time::Instant;

use base::hooks;
use base::ids::Zxid;
use base::memory::{Account, Reservation, STEP_BYTES};
use bytes::{Buf, Bytes, BytesMut};
use proto::quorum::{PacketKind, QuorumPacket, SHARED_TXN_BYTES_MIN};

use crate::peer_stream::PeerStream;

/// Packets are queued in batches of about this size, so that more urgent ones can go in between,
/// and memory is returned as the socket drains.
const BATCH_BYTES: usize = 64 << 10;

/// Data that is too large to queue as bytes, and is generated in chunks.
pub trait Chunks: Send {
    /// Appends the next chunk, or nothing if the data is not available yet. Returns `false` after
    /// the last chunk. May block: runs on a blocking thread.
    fn next(&mut self, out: &mut BytesMut) -> io::Result<bool>;
}

/// One entry of a send queue.
pub(super) enum Item {
    Packets(Batch),
    /// Packets among which are stubs, and the zxid of the first stub.
    Stubs(Batch, Zxid),
    Chunks(Box<dyn Chunks>),
}

/// Encoded packets.
#[derive(Default)]
pub(super) struct Batch {
    pub(super) bytes: BytesMut,
    /// The last packet's transaction and authinfo, if other links share the transaction. No packet
    /// can be added then.
    shared: Option<[Bytes; 2]>,
    pub(super) count: usize,
    /// When the batch began to wait. `None` if there was no wait.
    pub(super) since: Option<Instant>,
}

/// What one link has yet to send, in three priorities: urgent packets, `items`, and forwarded
/// requests.
pub(super) struct SendQueue {
    items: VecDeque<Item>,
    /// Heartbeats, which overtake all but the first `pinned` items.
    urgent: Batch,
    /// How many items at the front must be sent before any urgent packet.
    pinned: usize,
    /// Forwarded client requests. Sent only when `items` is empty.
    requests: VecDeque<Batch>,
    /// How many batches have left `requests`.
    request_batches_dequeued: i64,
    /// Bytes of all unsent packets, including those that the link's task is writing.
    bytes: usize,
    charge: Reservation,
    /// The first stub of the batch that the link's task is writing.
    stub_in_progress: Option<Zxid>,
    /// The link's task is writing, so no other thread may.
    pub(super) is_busy: bool,
    is_closed: bool,
}

/// Whether a packet of a stub batch lacks its transaction.
pub fn is_stub(packet: &QuorumPacket) -> bool {
    has_logged_txn(packet.kind) && packet.data.is_none()
}

/// Whether the data of such a packet is exactly the log's entry at the packet's zxid.
fn has_logged_txn(kind: PacketKind) -> bool {
    matches!(kind, PacketKind::PROPOSAL | PacketKind::INFORM)
}

impl SendQueue {
    pub(super) fn new(account: &Account) -> SendQueue {
        SendQueue {
            items: VecDeque::new(),
            urgent: Batch::default(),
            pinned: 0,
            requests: VecDeque::new(),
            request_batches_dequeued: 0,
            bytes: 0,
            charge: account.reserve(0),
            stub_in_progress: None,
            is_busy: false,
            is_closed: false,
        }
    }

    /// Appends a packet to the last batch, or to a new one. A PROPOSAL or INFORM becomes a stub if
    /// the queue exceeds its share of the account, or if the last batch has stubs and room for
    /// more. Does nothing on a closed queue.
    pub(super) fn push(&mut self, packet: &QuorumPacket) {
        if self.is_closed {
            return;
        }

        let has_space = |batch: &Batch| batch.bytes.len() < BATCH_BYTES && batch.shared.is_none();
        let is_txn = has_logged_txn(packet.kind);
        // Urgent packets are sent while stubs are filled, and a learner ignores heartbeats before
        // UPTODATE.
        let may_be_overtaken = packet.kind != PacketKind::UPTODATE;
        match self.items.back() {
            // Stubs stay together even if memory is available again, because each batch costs a
            // seek in the log.
            Some(Item::Stubs(batch, _)) if has_space(batch) && may_be_overtaken => {}
            _ if is_txn && self.exceeds_share(packet.data_or_empty().len()) => {
                hooks::reached("link stub");
                let stubs = Item::Stubs(Batch::default(), packet.zxid);
                self.items.push_back(stubs);
            }
            Some(Item::Packets(batch)) if has_space(batch) => {}
            _ => self.items.push_back(Item::Packets(Batch::default())),
        }

        let added = match self.items.back_mut() {
            Some(Item::Stubs(batch, _)) if is_txn => {
                batch.add(|out| QuorumPacket::new(packet.kind, packet.zxid).encode(out))
            }
            Some(Item::Packets(batch)) if is_txn => batch.add_txn(packet),
            Some(Item::Stubs(batch, _) | Item::Packets(batch)) => {
                batch.add(|out| packet.encode(out))
            }
            _ => unreachable!("the last item is a batch"),
        };
        self.set_bytes(self.bytes + added);
    }

    /// Whether `added` more bytes would exceed this queue's share. A queue's share is half of what
    /// is free in the account. One stalled learner thus takes a third of the account, two take a
    /// quarter each, and memory always remains for the other learners and for stubs.
    fn exceeds_share(&self, added: usize) -> bool {
        let bytes = self.bytes + added;
        let account = self.charge.account();
        let share = || account.limit().saturating_sub(account.used()) / 2;
        bytes >= hooks::scaled(STEP_BYTES) && bytes > hooks::scaled(share())
    }

    pub(super) fn push_urgent(&mut self, packet: &QuorumPacket) {
        if !self.is_closed {
            let added = self.urgent.add(|out| packet.encode(out));
            self.set_bytes(self.bytes + added);
        }
    }

    /// Keeps urgent packets behind everything that is queued now.
    pub(super) fn pin_all(&mut self) {
        self.pinned = self.items.len();
    }

    /// Takes the urgent packets, if it is their turn. Their bytes stay charged until
    /// [`SendQueue::record_sent`].
    pub(super) fn take_urgent(&mut self) -> Option<Batch> {
        (self.pinned == 0 && self.urgent.count > 0).then(|| std::mem::take(&mut self.urgent))
    }

    /// Appends a forwarded request, which `put` encodes. Does nothing on a closed queue.
    pub(super) fn push_request(&mut self, put: impl FnOnce(&mut BytesMut)) {
        if self.is_closed {
            return;
        }

        let last = self.requests.back();
        if last.is_none_or(|last| last.bytes.len() >= BATCH_BYTES) {
            self.requests.push_back(Batch::default());
        }
        let added = self.requests.back_mut().map_or(0, |last| last.add(put));
        self.set_bytes(self.bytes + added);
    }

    pub(super) fn push_chunks(&mut self, chunks: Box<dyn Chunks>) {
        if !self.is_closed {
            self.items.push_back(Item::Chunks(chunks));
        }
    }

    /// Returns the next item to send, first moving it to the front of `items` if necessary. The
    /// item stays there, because the caller may send only a part.
    pub(super) fn front(&mut self) -> Option<&mut Item> {
        if let Some(urgent) = self.take_urgent() {
            self.items.push_front(Item::Packets(urgent));
        }
        if self.items.is_empty() {
            let requests = self.requests.pop_front().map(Item::Packets);
            self.request_batches_dequeued += i64::from(requests.is_some());
            self.items.extend(requests);
        }

        // The front item may be sent in part, so urgent packets must not overtake it.
        self.pinned = self.pinned.max(1).min(self.items.len());
        self.items.front_mut()
    }

    /// Dequeues the next item. Its bytes stay charged until [`SendQueue::record_sent`].
    pub(super) fn pop(&mut self) -> Option<Item> {
        self.front();
        let item = self.items.pop_front();
        self.pinned = self.pinned.saturating_sub(1);
        self.stub_in_progress = item.as_ref().and_then(Item::first_stub);
        item
    }

    /// Returns the charge for bytes that the socket has accepted.
    pub(super) fn record_sent(&mut self, bytes: usize) {
        if !self.is_closed {
            let left = self.bytes.checked_sub(bytes);
            self.set_bytes(left.expect("a link sends no more than was queued"));
        }
    }

    /// Whether nothing is left to send. Call while no item is being written.
    pub(super) fn is_drained(&self) -> bool {
        let is_drained =
            self.items.is_empty() && self.requests.is_empty() && self.urgent.count == 0;
        assert!(
            !is_drained || self.bytes == 0,
            "an empty send queue is charged for {} bytes",
            self.bytes
        );
        is_drained
    }

    fn set_bytes(&mut self, bytes: usize) {
        self.bytes = bytes;
        self.charge.resize_in_steps(bytes);
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// The number of queued packets and requests, without chunks and without the urgent packets
    /// that are not among the items yet.
    pub(super) fn packet_count(&self) -> usize {
        let counts = self.items.iter().map(|item| match item {
            Item::Packets(batch) | Item::Stubs(batch, _) => batch.count,
            Item::Chunks(_) => 0,
        });
        let requests = self.requests.iter().map(|batch| batch.count);
        counts.chain(requests).sum()
    }

    /// The zxid of the oldest stub that is queued or being sent.
    pub(super) fn first_stub(&self) -> Option<Zxid> {
        let queued = || self.items.iter().find_map(Item::first_stub);
        self.stub_in_progress.or_else(queued)
    }

    pub(super) fn request_positions(&self) -> (i64, i64) {
        let before = self.request_batches_dequeued;
        (before, before + self.requests.len() as i64)
    }

    /// Timestamps the last batch.
    pub(super) fn start_wait_timer(&mut self) {
        if let Some(Item::Packets(last) | Item::Stubs(last, _)) = self.items.back_mut() {
            last.since.get_or_insert_with(Instant::now);
        }
    }

    pub(super) fn is_closed(&self) -> bool {
        self.is_closed
    }

    /// Drops everything that is queued now or later.
    pub(super) fn close(&mut self) {
        self.is_closed = true;
        self.items.clear();
        self.urgent = Batch::default();
        self.requests.clear();
        self.stub_in_progress = None;
        self.set_bytes(0);
    }
}

impl Item {
    fn first_stub(&self) -> Option<Zxid> {
        match self {
            Item::Stubs(_, first) => Some(*first),
            Item::Packets(_) | Item::Chunks(_) => None,
        }
    }
}

impl Batch {
    /// Adds a packet. Returns its length.
    fn add(&mut self, put: impl FnOnce(&mut BytesMut)) -> usize {
        let before = self.bytes.len();
        put(&mut self.bytes);
        self.count += 1;
        self.bytes.len() - before
    }

    /// Adds a packet with a transaction, which is not copied if it is large. Returns the packet's
    /// length.
    fn add_txn(&mut self, packet: &QuorumPacket) -> usize {
        match (&packet.data, &packet.authinfo) {
            (Some(txn), None) if txn.len() >= SHARED_TXN_BYTES_MIN => {
                let before = self.len();
                let rest = QuorumPacket::put_shared(&mut self.bytes, packet.kind, packet.zxid, txn);
                self.shared = Some(rest);
                self.count += 1;
                self.len() - before
            }
            _ => self.add(|out| packet.encode(out)),
        }
    }

    /// The number of unsent bytes.
    pub(super) fn len(&self) -> usize {
        self.bytes.len() + self.shared.iter().flatten().map(Bytes::len).sum::<usize>()
    }

    /// Sends and removes as many bytes as the socket accepts now.
    pub(super) fn try_send(&mut self, stream: &PeerStream) -> io::Result<usize> {
        let head = &mut self.bytes;
        let Some([txn, end]) = &mut self.shared else {
            return stream.try_write(head).inspect(|sent| head.advance(*sent));
        };
        let sent = stream.try_write_vectored(&[&head[..], txn, end].map(IoSlice::new))?;
        head.chain(txn).chain(end).advance(sent);
        Ok(sent)
    }

    /// Sends the whole batch, and waits for the socket as necessary.
    pub(super) async fn send(&mut self, stream: &PeerStream) -> io::Result<()> {
        while self.len() > 0 {
            match self.try_send(stream) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(_) => {}
                Err(e) if e.kind() == io::ErrorKind::WouldBlock => stream.tcp().writable().await?,
                Err(e) => return Err(e),
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    const LIMIT: usize = 12 << 20;

    fn proposal(zxid: i64, bytes: usize) -> QuorumPacket {
        QuorumPacket::with_data(PacketKind::PROPOSAL, Zxid(zxid), vec![7; bytes])
    }

    /// Sends everything, and returns the packets.
    fn drain(queue: &mut SendQueue) -> Vec<QuorumPacket> {
        let mut packets = Vec::new();
        while let Some(Item::Packets(mut batch) | Item::Stubs(mut batch, _)) = queue.pop() {
            queue.record_sent(batch.len());
            batch.bytes.extend(batch.shared.into_iter().flatten());
            while let Some(packet) = QuorumPacket::decode(&mut batch.bytes, LIMIT).unwrap() {
                packets.push(packet);
            }
        }
        assert!(queue.is_drained());
        packets
    }

    #[test]
    fn large_transaction_is_charged_but_not_copied() {
        let account = Account::with_limit(LIMIT);
        let mut queue = SendQueue::new(&account);
        let packets = [proposal(1, 100), proposal(2, 1 << 20), proposal(3, 100)];
        packets.iter().for_each(|packet| queue.push(packet));
        let is_shared = |packet: &QuorumPacket| !packet.data.as_ref().unwrap().is_unique();
        assert_eq!(packets.each_ref().map(is_shared), [false, true, false]);
        assert_eq!(account.used(), 1 << 20);
        assert_eq!(drain(&mut queue), packets);
    }

    #[test]
    fn stalled_queue_takes_stubs_and_keeps_the_order() {
        let account = Account::with_limit(LIMIT);
        let mut queue = SendQueue::new(&account);
        for zxid in 1..=1000 {
            queue.push(&proposal(zxid, 100_000));
            queue.push(&QuorumPacket::new(PacketKind::COMMIT, Zxid(zxid)));
        }
        assert!((LIMIT / 4..LIMIT / 2).contains(&account.used()));
        let first_stub = queue.first_stub().unwrap();

        let packets = drain(&mut queue);
        assert_eq!(packets.len(), 2000);
        for (pair, zxid) in packets.chunks(2).zip(1..) {
            assert_eq!((pair[0].kind, pair[0].zxid.0), (PacketKind::PROPOSAL, zxid));
            assert_eq!(is_stub(&pair[0]), zxid >= first_stub.0);
            assert_eq!(pair[1], QuorumPacket::new(PacketKind::COMMIT, Zxid(zxid)));
        }
        assert_eq!((account.used(), queue.first_stub()), (0, None));
        queue.push(&proposal(1001, 100_000));
        assert_eq!(drain(&mut queue), [proposal(1001, 100_000)]);
    }

    #[test]
    fn urgent_packets_overtake_what_is_neither_pinned_nor_begun() {
        let mut queue = SendQueue::new(&Account::with_limit(LIMIT));
        let ping = |zxid| QuorumPacket::new(PacketKind::PING, zxid);
        let zxids = |queue: &mut _| Vec::from_iter(drain(queue).iter().map(|packet| packet.zxid.0));
        (1..=2).for_each(|zxid| queue.push(&proposal(zxid, BATCH_BYTES)));
        queue.pin_all();
        queue.push(&proposal(3, BATCH_BYTES));
        (8..=9).for_each(|zxid| queue.push_urgent(&ping(Zxid(zxid))));
        assert_eq!(zxids(&mut queue), [1, 2, 8, 9, 3]);

        (4..=5).for_each(|zxid| queue.push(&proposal(zxid, BATCH_BYTES)));
        queue.front();
        queue.push_urgent(&ping(Zxid(9)));
        assert_eq!(zxids(&mut queue), [4, 9, 5]);
    }

    #[test]
    fn urgent_packets_wait_for_an_uptodate_that_follows_stubs() {
        let mut queue = SendQueue::new(&Account::with_limit(LIMIT));
        queue.push(&proposal(1, LIMIT));
        queue.push(&QuorumPacket::new(PacketKind::UPTODATE, Zxid(1)));
        queue.pin_all();
        queue.push_urgent(&QuorumPacket::new(PacketKind::PING, Zxid(1)));
        assert!(matches!(queue.pop(), Some(Item::Stubs(..))));
        assert!(queue.take_urgent().is_none());
    }

    #[test]
    fn stalled_queues_leave_memory_for_a_healthy_one() {
        let account = Account::with_limit(LIMIT);
        let mut stalled = [(); 3].map(|()| SendQueue::new(&account));
        let mut healthy = SendQueue::new(&account);
        for zxid in 1..=200 {
            let packet = proposal(zxid, 500_000);
            stalled.iter_mut().for_each(|queue| queue.push(&packet));
            healthy.push(&packet);
            assert_eq!(drain(&mut healthy), [packet]);
            assert!(!account.is_exceeded());
        }
    }

    #[test]
    fn transaction_larger_than_the_account_becomes_a_stub() {
        let account = Account::with_limit(1 << 20);
        let mut queue = SendQueue::new(&account);
        queue.push(&proposal(5, 2 << 20));
        assert_eq!((account.used(), queue.first_stub()), (0, Some(Zxid(5))));
        let _writing = queue.pop();
        assert_eq!(queue.first_stub(), Some(Zxid(5)), "until it is sent");
    }

    #[test]
    fn batch_in_progress_stays_charged_until_the_queue_closes() {
        let account = Account::with_limit(LIMIT);
        let mut queue = SendQueue::new(&account);
        queue.push(&proposal(1, 1 << 20));
        let _writing = queue.pop();
        assert_eq!(account.used(), 1 << 20);
        queue.close();
        queue.record_sent(1 << 20);
        queue.push(&proposal(2, 1 << 20));
        assert_eq!(account.used(), 0);
    }
}

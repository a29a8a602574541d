//! Both ends of the links between learners and their leader: quorum packets over TCP.
//!
//! The sending thread writes directly as long as the socket accepts data. The link's own task
//! writes the rest. Data too large to queue (a snapshot, a history) is generated chunk by chunk as
//! the socket drains. Must not know what a packet means, except that a snapshot stream follows
//! SNAP, and which packets carry a logged transaction. Corresponds to Java's `LearnerHandler`,
//! `LearnerSender` and the sockets of `Learner`.

mod send_queue;

use std::mem::MaybeUninit;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};
use std::{fmt, io};

use base::address_family::PreferredFamily;
use base::atomics::{AtomicBool, AtomicU64, Ordering};
use base::ids::{LinkId, ServerId, Zxid};
use base::locks::{Mutex, Rank};
use base::memory::Account;
use bytes::{Buf, BytesMut};
use proto::quorum::{DecoderState, PacketKind, QuorumPacket};
use send_queue::{Batch, Item, SendQueue};
pub use send_queue::{Chunks, is_stub};
use socket2::SockRef;
use telemetry::logging::RepeatFilter;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::Notify;

use crate::fair_semaphore::FairSemaphore;
use crate::listener::Listener;
use crate::peer_stream::{PeerSecurity, PeerStream};
use crate::reach::Tries;
use crate::slots::{ConnectionSlot, ConnectionSlots};

const READ_BYTES: usize = 64 << 10;
/// After reading this many bytes from a link, the task yields to the thread's other connections.
const YIELD_BYTES: usize = 64 << 10;
/// Limit on unsent data in the kernel, so that other packets do not wait behind requests or
/// proposals there either.
const NOT_SENT_BYTES: u32 = 256 << 10;
/// How often a link checks whether reading may resume under backpressure, or whether a missing
/// chunk is available.
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// How often progress on a partial packet is reported.
const PART_PAUSE: Duration = Duration::from_millis(50);
/// How often urgent packets are sent while other packets wait for the log.
const URGENT_PAUSE: Duration = Duration::from_millis(25);
/// Limit on quorum port connections that have sent something: more than any ensemble has learners.
/// At the limit, a new connection evicts a learner that is not served yet.
const LEARNERS_MAX: usize = 1024;
/// Limit on connections that have sent nothing. At the limit, a new connection evicts another.
pub(crate) const SILENT_MAX: usize = 128;
/// Packet size limit for a learner that is not served yet, which only sends its id and position.
const GREETING_BYTES_MAX: usize = 4096;
/// Limit on snapshot and history chunks generated concurrently. The same number of sources get one
/// spare permit each. A chunk in progress holds a thread and memory, even after its link has
/// closed.
const CONCURRENT_CHUNKS_MAX: usize = 8;
/// How often a learner dials again after the configured delay, as in Java: a newly elected leader
/// may not be listening yet.
const DIAL_PAUSES: usize = 4;
/// Shorter delays that come before the configured ones, because both servers usually decide at the
/// same time. Together they are longer than the 200 ms that a Java server waits after its last
/// message before deciding.
const SHORT_PAUSES_MS: [u64; 5] = [5, 10, 20, 40, 75];

/// Callbacks for link events. They run on the link's task, so they must not block for long.
pub trait Events: Send + Sync + 'static {
    fn on_up(&self, link: &Arc<Link>);
    /// Handles the packets of one read, in order. A SNAP is always the last one. An error closes
    /// the link.
    fn on_packets(&self, link: &Arc<Link>, packets: &mut Vec<QuorumPacket>) -> io::Result<()>;
    /// More bytes of an incomplete packet have arrived.
    fn on_partial_packet(&self, link: &Arc<Link>);
    /// Consumes as much as possible of the stream that follows a SNAP packet. Returns `true` at the
    /// end of the stream.
    fn snapshot(&self, link: &Arc<Link>, bytes: &mut BytesMut) -> io::Result<bool>;
    /// Whether the receiver can take more packets. While this is false, the link is not read.
    fn has_space(&self) -> bool {
        true
    }
    /// Reports that the link has ended. This is the link's last event. `closing` is how long the
    /// close took.
    fn on_down(&self, link: &Arc<Link>, closing: Duration);
}

/// Records how long packets are queued before they are sent. Must not block.
pub trait QueueMetrics: Send + Sync {
    /// A batch of `packets` was sent. The first of them was queued for `waited`.
    fn record_sent(&self, packets: usize, waited: Duration);
}

/// One end of a connection between a learner and the member that it learns from. Any thread may
/// queue packets and flush them.
pub struct Link {
    pub id: LinkId,
    pub remote: SocketAddr,
    stream: PeerStream,
    queue: Mutex<SendQueue>,
    /// Wakes the link's write loop.
    more: Notify,
    /// Stops the link's read loop.
    close: Notify,
    /// The error with which [`Link::flush`] has closed the link, for the link's task to log.
    flush_error: OnceLock<io::ErrorKind>,
    waits: OnceLock<Box<dyn QueueMetrics>>,
    /// The server at the other end, once it is known.
    server: OnceLock<ServerId>,
    /// The connection slot, if a learner dialled this server.
    slot: Option<ConnectionSlot>,
    is_served: AtomicBool,
    /// The peer has announced a planned stop, so the end of the link is no reason for a warning.
    pub is_stopping: AtomicBool,
}

impl Link {
    /// Marks the learner as served. Until then, other connections can evict the link.
    pub fn mark_served(&self) {
        self.is_served.store(true, Ordering::Relaxed);
        if let Some(slot) = &self.slot {
            slot.keep();
        }
    }

    /// Whether the peer is a learner that is not served yet.
    fn is_joining(&self) -> bool {
        self.slot.is_some() && !self.is_served.load(Ordering::Relaxed)
    }

    /// The size limit for a whole packet, including authinfo.
    fn whole_bytes_max(&self) -> usize {
        if self.is_joining() {
            GREETING_BYTES_MAX
        } else {
            usize::MAX
        }
    }

    /// Sets the server at the other end. Call once.
    pub fn set_server(&self, server: ServerId) {
        let _ = self.server.set(server);
    }

    /// Keeps urgent packets behind everything that is queued now.
    pub fn pin_queued(&self) {
        self.queue.lock().pin_all();
    }

    /// Queues a packet ahead of the proposals, so that a full link or a slow disk does not look
    /// like a dead server. Urgent packets keep their order. Only for a learner that is served,
    /// because its chunks consist of whole packets.
    pub fn send_urgent(&self, packet: &QuorumPacket) {
        self.queue.lock().push_urgent(packet);
    }

    /// Whether bytes are waiting in the socket.
    pub fn has_unread(&self) -> bool {
        let peeked = SockRef::from(self.stream.tcp()).peek(&mut [MaybeUninit::uninit()]);
        peeked.is_ok_and(|bytes| bytes > 0)
    }

    /// Waits until another connection evicts this link. Never completes on a link that this server
    /// has dialled.
    async fn evicted(&self) {
        match &self.slot {
            Some(slot) => slot.lost().await,
            None => std::future::pending().await,
        }
    }

    /// Starts recording queueing times. Call once.
    pub fn measure(&self, waits: Box<dyn QueueMetrics>) {
        let _ = self.waits.set(waits);
    }

    /// Queues a packet for the next [`Link::flush`]. The transaction of a PROPOSAL or INFORM must
    /// be in the log, or on its way there, because the queue may keep only a stub.
    pub fn send(&self, packet: &QuorumPacket) {
        self.queue.lock().push(packet);
    }

    /// Queues the packet that `put` encodes at low priority, for client requests forwarded to the
    /// leader. There may be many, and they must not delay the pings and acknowledgements. Requests
    /// keep their order.
    pub fn send_request(&self, put: impl FnOnce(&mut BytesMut)) {
        self.queue.lock().push_request(put);
    }

    /// Queues data that is generated as the socket drains, such as a snapshot.
    pub fn send_chunks(&self, chunks: Box<dyn Chunks>) {
        self.queue.lock().push_chunks(chunks);
    }

    pub fn unsent_bytes(&self) -> usize {
        self.queue.lock().bytes()
    }

    /// The oldest transaction that this link has yet to read from the log for a stub.
    pub fn first_stub(&self) -> Option<Zxid> {
        self.queue.lock().first_stub()
    }

    /// The sequence numbers of the last request batch dequeued for sending, and of the last one
    /// queued. Both only grow.
    pub fn request_positions(&self) -> (i64, i64) {
        self.queue.lock().request_positions()
    }

    /// Writes what the socket accepts now, and leaves the rest to the link's task. Returns how many
    /// packets were queued.
    ///
    /// Writes nothing while the link's task is writing. Stubs and chunks are always left to that
    /// task, because they need a blocking thread. A write error closes the link.
    pub fn flush(&self) -> usize {
        let mut queue = self.queue.lock();
        let packets = queue.packet_count();
        if queue.is_busy {
            self.start_wait_timer(&mut queue);
            return packets;
        }

        while let Some(Item::Packets(batch)) = queue.front() {
            match batch.try_send(&self.stream) {
                Ok(sent) => {
                    if batch.len() == 0 {
                        self.record_wait(batch);
                        queue.pop();
                    }
                    queue.record_sent(sent);
                }
                Err(e) if e.kind() == io::ErrorKind::WouldBlock => break,
                Err(e) => {
                    let _ = self.flush_error.set(e.kind());
                    self.shut(&mut queue);
                    return 0;
                }
            }
        }

        if !queue.is_drained() {
            queue.is_busy = true;
            self.start_wait_timer(&mut queue);
            self.more.notify_one();
        }
        packets
    }

    /// Timestamps the last batch, if queueing times are recorded. The clock is read only when
    /// packets have to wait.
    fn start_wait_timer(&self, queue: &mut SendQueue) {
        if self.waits.get().is_some() {
            queue.start_wait_timer();
        }
    }

    fn record_wait(&self, sent: &Batch) {
        if let Some(waits) = self.waits.get() {
            let waited = sent.since.map_or(Duration::ZERO, |at| at.elapsed());
            waits.record_sent(sent.count, waited);
        }
    }

    /// Closes the link. Returns false if the link was closed already.
    pub fn close(&self) -> bool {
        let mut queue = self.queue.lock();
        let was_open = !queue.is_closed();
        self.shut(&mut queue);
        was_open
    }

    fn shut(&self, queue: &mut SendQueue) {
        queue.close();
        self.close.notify_one();
        self.more.notify_one();
    }
}

/// The peer's name in the log.
impl fmt::Display for Link {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.server.get() {
            Some(server) => write!(f, "server {server}"),
            None => self.remote.fmt(f),
        }
    }
}

#[derive(Clone, Copy, Debug)]
pub struct LinkLimits {
    /// Limits the data of one packet.
    pub packet_bytes_max: usize,
    /// Progress timeout while a snapshot or a history is sent, when no packets show that the peer
    /// is alive. Within this time the receiver must get some bytes (until the packet after a
    /// snapshot), and the sender must be able to write some.
    pub snapshot_silence: Duration,
}

async fn within<T>(limit: Duration, done: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    tokio::time::timeout(limit, done).await.map_err(|_| {
        let why = format!("no progress for {limit:?} during synchronisation");
        io::Error::new(io::ErrorKind::TimedOut, why)
    })?
}

/// Turns a batch of encoded packets with stubs into the complete packets.
type FillStubs = Box<dyn Fn(BytesMut) -> Box<dyn Chunks> + Send + Sync>;

/// Runs links, and holds what they share.
pub struct Links {
    next_id: AtomicU64,
    /// Limits concurrent chunk generation.
    chunk_permits: FairSemaphore,
    /// Pays for the send queues.
    account: Account,
    fill_stubs: FillStubs,
    failed_joins: Mutex<RepeatFilter>,
}

impl Links {
    pub fn new(
        account: Account,
        fill_stubs: impl Fn(BytesMut) -> Box<dyn Chunks> + Send + Sync + 'static,
    ) -> Links {
        Links {
            next_id: AtomicU64::default(),
            chunk_permits: FairSemaphore::new(CONCURRENT_CHUNKS_MAX, CONCURRENT_CHUNKS_MAX),
            account,
            fill_stubs: Box::new(fill_stubs),
            failed_joins: Mutex::default(),
        }
    }

    /// Whether it is worth calling [`Links::close_largest`].
    #[inline]
    pub fn is_over_budget(&self) -> bool {
        self.account.is_exceeded()
    }

    /// Closes the learner's link with the largest send queue, if the learners' queues alone exceed
    /// the account. The rest of the account, such as the requests on the link to this server's own
    /// leader, is bounded by admission.
    pub fn close_largest<'a>(&self, links: impl Iterator<Item = &'a Arc<Link>>) {
        let learners = links.filter(|link| link.slot.is_some());
        let queues: Vec<_> = learners.map(|link| (link.unsent_bytes(), link)).collect();
        let total: usize = queues.iter().map(|(bytes, _)| bytes).sum();
        let largest = queues.iter().max_by_key(|(bytes, link)| (*bytes, link.id));

        if total > self.account.limit()
            && let Some((bytes, link)) = largest
            && link.close()
        {
            self.account.count_refusal();
            tracing::warn!(
                "closing the connection to {link}: {bytes} bytes unsent, memory budget for links exhausted"
            );
        }
    }

    /// Makes a link of a connection, and runs both directions until the link is closed. Reports the
    /// link's start and end to `events`, and logs an unexpected end. `received` holds bytes that
    /// were already read. `slot` is set if a learner has dialled this server.
    pub async fn run(
        &self,
        stream: PeerStream,
        received: BytesMut,
        remote: SocketAddr,
        events: Arc<dyn Events>,
        limits: LinkLimits,
        slot: Option<ConnectionSlot>,
    ) {
        let _ = stream.tcp().set_nodelay(true);
        platform::sockets::limit_unsent(&SockRef::from(stream.tcp()), NOT_SENT_BYTES);

        let link = Arc::new(Link {
            id: LinkId(self.next_id.fetch_add(1, Ordering::Relaxed)),
            remote,
            stream,
            queue: Rank::SendQueue.mutex(SendQueue::new(&self.account)),
            more: Notify::new(),
            close: Notify::new(),
            flush_error: OnceLock::new(),
            waits: OnceLock::new(),
            server: OnceLock::new(),
            slot,
            is_served: AtomicBool::new(false),
            is_stopping: AtomicBool::new(false),
        });
        events.on_up(&link);

        let ended = self.exchange(&link, received, &*events, limits).await;

        let closing = Instant::now();
        match ended {
            Ok(()) => {}
            Err(End::Left(_)) if link.is_stopping.load(Ordering::Relaxed) => {}
            Err(End::Left(why)) if link.is_joining() => {
                let name = link.to_string();
                if self.failed_joins.lock().admit(&name, closing) {
                    tracing::warn!("{link} left before it had joined: {why}");
                }
            }
            Err(End::Left(why)) => tracing::warn!("{link} left: {why}"),
            Err(End::Refused(why)) => tracing::warn!("closing the connection to {link}: {why}"),
        }

        link.close();
        // Other threads may still hold the link.
        link.stream.close();
        events.on_down(&link, closing.elapsed());
    }

    /// Reads and writes until the link ends. Returns `Ok` if this server has chosen to close it.
    async fn exchange(
        &self,
        link: &Arc<Link>,
        received: BytesMut,
        events: &dyn Events,
        limits: LinkLimits,
    ) -> Result<(), End> {
        let read = async {
            tokio::select! {
                ended = read(link.stream.clone(), received, link, events, limits) => ended,
                () = link.close.notified() => Ok(()),
                () = link.evicted() => {
                    let why = "evicted: too many pending learner connections";
                    Err(End::Refused(io::Error::other(why)))
                }
            }
        };
        let write = self.write(link, limits.snapshot_silence);
        tokio::select! {
            ended = read => ended?,
            ended = write => ended.map_err(End::Left)?,
        }

        match link.flush_error.get() {
            Some(&kind) => Err(End::Left(kind.into())),
            None => Ok(()),
        }
    }

    /// Sends the queued items one by one, and sleeps while there are none. Returns when the link is
    /// closed or a write fails. While this loop has work, `is_busy` keeps [`Link::flush`] from
    /// writing to the socket too.
    async fn write(&self, link: &Link, silence: Duration) -> io::Result<()> {
        let mut output = link.stream.clone();
        loop {
            let item = {
                let mut queue = link.queue.lock();
                if queue.is_closed() {
                    return Ok(());
                }
                queue.is_busy = !queue.is_drained();
                queue.pop()
            };

            let (written, sent) = match item {
                None => {
                    link.more.notified().await;
                    continue;
                }
                Some(Item::Packets(mut batch)) => {
                    let bytes = batch.len();
                    let written = batch.send(&output).await;
                    link.record_wait(&batch);
                    (written, bytes)
                }
                Some(Item::Stubs(mut batch, _)) => {
                    let bytes = batch.bytes.len();
                    let chunks = (self.fill_stubs)(batch.bytes.split());
                    let writing =
                        self.write_chunks(&mut output, link.remote, &link.queue, chunks, silence);
                    let written = writing.await;
                    link.record_wait(&batch);
                    (written, bytes)
                }
                Some(Item::Chunks(chunks)) => {
                    let writing =
                        self.write_chunks(&mut output, link.remote, &link.queue, chunks, silence);
                    (writing.await, 0)
                }
            };

            link.queue.lock().record_sent(sent);
            written?;
        }
    }

    /// Generates chunks on a blocking thread and sends them, until the last one. Sends urgent
    /// packets between the chunks, also while a chunk is being generated, unless queued items are
    /// pinned before them. Fails if the socket accepts nothing for `silence`.
    async fn write_chunks(
        &self,
        output: &mut (impl AsyncWriteExt + Unpin),
        remote: SocketAddr,
        queue: &Mutex<SendQueue>,
        mut chunks: Box<dyn Chunks>,
        silence: Duration,
    ) -> io::Result<()> {
        let mut buffer = BytesMut::new();
        loop {
            let mut making = pin!(self.chunk_permits.run(remote.ip(), move || {
                buffer.clear();
                let more = chunks.next(&mut buffer);
                (chunks, buffer, more)
            }));

            let made = loop {
                let urgent = queue.lock().take_urgent();
                if let Some(urgent) = urgent {
                    within(silence, output.write_all(&urgent.bytes)).await?;
                    queue.lock().record_sent(urgent.bytes.len());
                }
                if let Ok(made) = tokio::time::timeout(URGENT_PAUSE, &mut making).await {
                    break made;
                }
            };

            let more;
            (chunks, buffer, more) = made?;
            let more = more?;
            if more && buffer.is_empty() {
                tokio::time::sleep(POLL_INTERVAL).await;
            }

            let _charge = self.account.reserve(buffer.len());
            while buffer.has_remaining() {
                // A slow receiver is fine as long as there is progress.
                if within(silence, output.write_buf(&mut buffer)).await? == 0 {
                    return Err(io::ErrorKind::WriteZero.into());
                }
            }

            if !more {
                return Ok(());
            }
        }
    }
}

/// Why a link has ended.
enum End {
    /// The peer closed the connection, or the network failed.
    Left(io::Error),
    /// This server has rejected the peer's input, or has evicted the link.
    Refused(io::Error),
}

/// Reads a link, and passes the packets to `events`. Returns only when the link has failed or the
/// peer has closed it.
///
/// After a SNAP packet the bytes go to [`Events::snapshot`] until that stream ends. Bytes that
/// leave a packet incomplete are reported at most every [`PART_PAUSE`], so that a large packet on a
/// slow link counts as progress. After each [`YIELD_BYTES`] the task yields, and waits until
/// `events` has space.
async fn read(
    mut input: PeerStream,
    mut buffer: BytesMut,
    link: &Arc<Link>,
    events: &dyn Events,
    limits: LinkLimits,
) -> Result<(), End> {
    let mut packets = Vec::new();
    let mut progress = DecoderState::default();
    // A SNAP packet is followed by a raw stream, not by packets.
    let mut in_snapshot = false;
    // The consumer of the packets applies no timeout until the packet after that stream, so this
    // loop does.
    let mut limit = None;
    let mut reported_at = Instant::now();
    let mut handled = 0;

    loop {
        let mut is_part = !buffer.is_empty();
        loop {
            if in_snapshot && !events.snapshot(link, &mut buffer).map_err(End::Refused)? {
                break;
            }

            let bytes_max = link.whole_bytes_max();
            let last =
                decode_up_to_snapshot(&mut buffer, &mut progress, limits, bytes_max, &mut packets)
                    .map_err(End::Refused)?;
            if let Some(kind) = last {
                limit = (kind == PacketKind::SNAP).then_some(limits.snapshot_silence);
            }

            if !packets.is_empty() {
                // A narrow link can take `syncLimit` for a backlog of heartbeats, which do not
                // count as progress.
                is_part = !buffer.is_empty();
                events
                    .on_packets(link, &mut packets)
                    .map_err(End::Refused)?;
                packets.clear();
            }

            in_snapshot = last == Some(PacketKind::SNAP);
            if !in_snapshot {
                break;
            }
        }

        if is_part && reported_at.elapsed() >= PART_PAUSE {
            reported_at = Instant::now();
            events.on_partial_packet(link);
        }

        if handled >= YIELD_BYTES {
            handled = 0;
            tokio::task::yield_now().await;
            while !events.has_space() {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        }

        // The decoder has reserved space for the rest of a large packet. Reserving more would copy
        // what has arrived.
        if in_snapshot || buffer.len() < READ_BYTES {
            buffer.reserve(READ_BYTES);
        }
        let more = input.read_buf(&mut buffer);
        let more = match limit {
            Some(limit) => within(limit, more).await,
            None => more.await,
        };

        match more {
            Ok(0) => {
                let closed = io::Error::other("the peer closed the connection");
                return Err(End::Left(closed));
            }
            Ok(read) => handled += read,
            Err(e) => return Err(End::Left(e)),
        }
    }
}

/// Decodes all complete packets into `packets`, and stops after a SNAP. Returns the kind of the
/// last one. Fails if a packet is malformed or too large.
fn decode_up_to_snapshot(
    buffer: &mut BytesMut,
    progress: &mut DecoderState,
    limits: LinkLimits,
    whole_bytes_max: usize,
    packets: &mut Vec<QuorumPacket>,
) -> io::Result<Option<PacketKind>> {
    let mut last = None;
    while last != Some(PacketKind::SNAP) {
        let before = buffer.len();
        let length_max = limits.packet_bytes_max.min(whole_bytes_max);
        let decoded = QuorumPacket::decode_resuming(buffer, length_max, progress);
        let decoded = decoded.map_err(io::Error::other)?;

        // An incomplete packet counts with all that has arrived, so a peer cannot fill the buffer
        // by never ending one.
        let behind = decoded.as_ref().map_or(0, |_| buffer.len());
        if before - behind > whole_bytes_max {
            let why = format!("a packet has more than {whole_bytes_max} bytes");
            return Err(io::Error::other(why));
        }

        let Some(packet) = decoded else { break };
        last = Some(packet.kind);
        packets.push(packet);
    }
    Ok(last)
}

/// Listens on `host`, or on all addresses if `on_all` is set.
pub async fn listen(
    host: &str,
    port: u16,
    on_all: bool,
    family: PreferredFamily,
) -> io::Result<Listener> {
    let host = if on_all { "0.0.0.0" } else { host };
    crate::listener::bind_for_members(&crate::names::look_up(host, port).await?, family)
}

/// Connection limits shared by all quorum listeners.
pub struct InboundSlots {
    silent: Arc<ConnectionSlots>,
    learners: Arc<ConnectionSlots>,
}

impl Default for InboundSlots {
    fn default() -> InboundSlots {
        InboundSlots {
            silent: ConnectionSlots::new(SILENT_MAX),
            learners: ConnectionSlots::new(LEARNERS_MAX),
        }
    }
}

impl InboundSlots {
    /// Takes the slot that a connection holds from the first bytes until the close.
    pub fn enter(&self, remote: SocketAddr) -> io::Result<ConnectionSlot> {
        let slot = self.learners.enter(remote.ip());
        slot.ok_or_else(|| io::Error::other("there are too many learners"))
    }
}

/// Accepts connections forever, and passes each to `begin` with a slot for silent connections.
/// Closes a connection for which there is no such slot.
pub async fn accept(
    listener: Listener,
    slots: &InboundSlots,
    begin: impl Fn(TcpStream, SocketAddr, ConnectionSlot),
) {
    let mut trouble = RepeatFilter::default();
    loop {
        let (stream, mut remote) = crate::listener::accept(&listener, "quorum", &mut trouble).await;
        remote.set_ip(remote.ip().to_canonical());
        if let Some(slot) = slots.silent.enter(remote.ip()) {
            begin(stream, remote, slot);
        }
    }
}

/// How a server is dialled.
#[derive(Clone, Copy, Debug)]
pub struct Dialling {
    /// Timeout for all attempts together.
    pub limit: Duration,
    /// Delay between rounds of attempts.
    pub pause: Duration,
    /// How long a server's addresses are tried in parallel. With `None` they are tried
    /// sequentially.
    pub check: Option<Duration>,
    pub family: PreferredFamily,
}

impl Dialling {
    /// Tries each address once, and returns the first connection that completes the TLS handshake,
    /// if there is one to do. Each address gets an equal share of the timeout.
    pub async fn once(
        &self,
        hosts: &[(String, u16)],
        security: &PeerSecurity,
    ) -> io::Result<(PeerStream, SocketAddr)> {
        let connect_timeout = self.limit / hosts.len().max(1) as u32;
        let mut tries = Tries::begin(hosts, self.family, self.check, connect_timeout).await;

        let mut last = io::Error::from(io::ErrorKind::AddrNotAvailable);
        while let Some(((host, _), connected)) = tries.next().await {
            let secured = async {
                let tcp = connected?;
                let remote = tcp.peer_addr()?;
                let stream = crate::within(connect_timeout, security.dialled(tcp, host)).await?;
                Ok((stream, remote))
            };

            match secured.await {
                Ok(connected) => return Ok(connected),
                Err(e) => last = e,
            }
        }
        Err(last)
    }
}

/// Connects to the first of the leader's addresses that works. Retries after short pauses, and then
/// after the configured one, all within `dialling.limit`.
pub async fn dial(
    hosts: &[(String, u16)],
    dialling: &Dialling,
    security: &PeerSecurity,
) -> io::Result<(PeerStream, SocketAddr)> {
    let pause = dialling.pause;
    let attempts = async {
        let short = SHORT_PAUSES_MS.map(Duration::from_millis);
        let short = short.into_iter().filter(|short| *short < pause);

        for pause in short.chain(std::iter::repeat_n(pause, DIAL_PAUSES)) {
            if let Ok(connected) = dialling.once(hosts, security).await {
                return Ok(connected);
            }
            if !pause.is_zero() {
                tokio::time::sleep(pause).await;
            }
        }
        dialling.once(hosts, security).await
    };
    crate::within(dialling.limit, attempts).await
}

#[cfg(test)]
mod tests;

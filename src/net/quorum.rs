//! Both ends of the links between learners and their leader: quorum packets over TCP.
//!
//! The sending thread writes directly as long as the socket accepts data. The link's own task writes the rest. Data too
//! large to queue (a snapshot, a history) is generated chunk by chunk as the socket drains. Must not know what a packet
//! means, except that a snapshot stream follows SNAP. Corresponds to Java's `LearnerHandler`, `LearnerSender` and the
//! sockets of `Learner`.

use std::collections::VecDeque;
use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use base::ids::{LinkId, ServerId};
use base::locks::Mutex;
use base::logging::RepeatFilter;
use bytes::{Buf, BytesMut};
use proto::quorum::{PacketKind, Progress, QuorumPacket};
use socket2::SockRef;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Notify;

use crate::fair_semaphore::FairSemaphore;
use crate::peer_stream::{PeerSecurity, PeerStream};
use crate::reach::Tries;
use crate::slots::{ConnectionSlot, ConnectionSlots};

/// Limit on bytes queued for a slow learner, on top of [`Link::allow`]. Beyond that, the learner is disconnected and
/// has to resync.
const UNSENT_BYTES_MAX: usize = 256 << 20;
const READ_BYTES: usize = 64 << 10;
/// After reading this many bytes from a link, the task yields to the thread's other connections.
const TURN_BYTES: usize = 64 << 10;
/// Forwarded requests are sent in batches of about this size, so that other packets can go in between.
const REQUEST_BATCH_BYTES: usize = 64 << 10;
/// Limit on unsent data in the kernel, so that other packets do not wait behind requests there either.
const NOT_SENT_BYTES: u32 = 256 << 10;
/// How often a link under backpressure checks whether reading may resume.
const ROOM_PAUSE: Duration = Duration::from_millis(5);
/// How often progress on a partial packet is reported.
const PART_PAUSE: Duration = Duration::from_millis(250);
/// Limit on quorum port connections that have sent something: more than any ensemble has learners. At the limit, a new
/// connection evicts a learner that is not served yet.
const LEARNERS_MAX: usize = 1024;
/// Limit on connections that have sent nothing. At the limit, a new connection evicts another.
const SILENT_MAX: usize = 128;
/// Packet size limit for a learner that is not served yet, which only sends its id and position.
const GREETING_BYTES_MAX: usize = 4096;
/// Limit on snapshot and history chunks generated concurrently. The same number of sources get one spare permit each. A
/// chunk in progress holds a thread and memory, even after its link has closed.
const CONCURRENT_CHUNKS_MAX: usize = 8;
/// Delay after a failed accept, for example when descriptors are exhausted.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// A newly elected leader may not be listening yet. Java retries four times, after the configured delay. Here shorter
/// delays come first, because both servers usually decide at the same time. Together they are longer than the 200 ms
/// that a Java server waits after its last message before deciding.
const DIAL_PAUSES: usize = 4;
const SHORT_PAUSES_MS: [u64; 5] = [5, 10, 20, 40, 75];

/// Callbacks for link events. They run on the link's task, so they must not block for long.
pub trait Events: Send + Sync + 'static {
    fn up(&self, link: &Arc<Link>);
    /// The packets of one read, in order. A SNAP is always the last one. An error closes the link.
    fn packets(&self, link: &Arc<Link>, packets: &mut Vec<QuorumPacket>) -> Result<(), String>;
    /// More bytes of an incomplete packet have arrived.
    fn part(&self, link: &Arc<Link>);
    /// More of the stream that follows a SNAP packet. Consumes as much as possible. Returns `true` at the end of the
    /// stream.
    fn snapshot(&self, link: &Arc<Link>, bytes: &mut BytesMut) -> Result<bool, String>;
    /// Backpressure: while this is false, the link is not read.
    fn has_space(&self) -> bool {
        true
    }
    /// The link's last event. `closing` is how long the close took.
    fn down(&self, link: &Arc<Link>, closing: Duration);
}

/// Records how long packets are queued before they are sent. Must not block.
pub trait QueueMetrics: Send + Sync {
    /// A batch of `packets` was sent. The first of them was queued for `waited`.
    fn sent(&self, packets: usize, waited: Duration);
}

/// Data that is too large to queue as bytes, and is generated in chunks.
pub trait Chunks: Send {
    /// Appends the next chunk. Returns `false` after the last one. May block: runs on a blocking thread.
    fn next(&mut self, out: &mut BytesMut) -> io::Result<bool>;
}

enum Item {
    Packets(Packets),
    Chunks(Box<dyn Chunks>),
}

/// A batch of encoded packets.
#[derive(Default)]
struct Packets {
    bytes: BytesMut,
    count: usize,
    /// When the batch began to wait. `None` if there was no wait.
    since: Option<Instant>,
}

#[derive(Default)]
struct Queue {
    items: VecDeque<Item>,
    /// Forwarded client requests. Sent only when `items` is empty.
    requests: VecDeque<Packets>,
    /// How many batches have left `requests`.
    request_batches_dequeued: i64,
    /// Bytes of all packets in both queues.
    bytes: usize,
    /// The link's task is writing, so no other thread may.
    busy: bool,
    closed: bool,
}

impl Packets {
    /// Adds a packet. Returns its length.
    fn add(&mut self, put: impl FnOnce(&mut BytesMut)) -> usize {
        let before = self.bytes.len();
        put(&mut self.bytes);
        self.count += 1;
        self.bytes.len() - before
    }
}

impl Queue {
    /// Returns the next item to send, first moving it to the front of `items` if necessary.
    fn next(&mut self) -> Option<&mut Item> {
        if self.items.is_empty() {
            let requests = self.requests.pop_front().map(Item::Packets);
            self.request_batches_dequeued += i64::from(requests.is_some());
            self.items.extend(requests);
        }
        self.items.front_mut()
    }

    fn packets(&self) -> usize {
        let packets = self.items.iter().map(|item| match item {
            Item::Packets(packets) => packets.count,
            Item::Chunks(_) => 0,
        });
        let requests = self.requests.iter().map(|packets| packets.count);
        packets.chain(requests).sum()
    }
}

pub struct Link {
    pub id: LinkId,
    pub remote: SocketAddr,
    stream: PeerStream,
    queue: Mutex<Queue>,
    more: Notify,
    close: Notify,
    waits: OnceLock<Box<dyn QueueMetrics>>,
    allowed: OnceLock<Box<dyn Fn() -> usize + Send + Sync>>,
    /// The server at the other end, once it is known.
    server: OnceLock<ServerId>,
    /// The connection slot, if a learner dialled this server.
    slot: Option<ConnectionSlot>,
    is_served: AtomicBool,
}

impl Link {
    /// Marks the learner as served. Until then, other connections can evict the link.
    pub fn mark_served(&self) {
        self.is_served.store(true, Ordering::Relaxed);
        if let Some(slot) = &self.slot {
            slot.keep();
        }
    }

    /// The size limit for a whole packet, including authinfo.
    fn whole_bytes_max(&self) -> usize {
        if self.slot.is_some() && !self.is_served.load(Ordering::Relaxed) {
            GREETING_BYTES_MAX
        } else {
            usize::MAX
        }
    }

    /// Sets the server at the other end. Call once.
    pub fn belongs_to(&self, server: ServerId) {
        let _ = self.server.set(server);
    }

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

    /// Raises the limit on queued bytes by `bytes()`, for data that is bounded elsewhere. `bytes` must not take a lock.
    /// Call once.
    pub fn allow(&self, bytes: impl Fn() -> usize + Send + Sync + 'static) {
        let _ = self.allowed.set(Box::new(bytes));
    }

    /// Queues a packet. [`Link::flush`] sends it.
    pub fn send(&self, packet: &QuorumPacket) {
        self.put(|out| packet.encode(out));
    }

    /// Like [`Link::send`], but `put` encodes the packet.
    pub fn put(&self, put: impl FnOnce(&mut BytesMut)) {
        let mut queue = self.queue.lock();
        if queue.closed {
            return;
        }
        if !matches!(queue.items.back(), Some(Item::Packets(_))) {
            queue.items.push_back(Item::Packets(Packets::default()));
        }
        let Some(Item::Packets(packets)) = queue.items.back_mut() else {
            unreachable!("a packet batch was just pushed");
        };
        queue.bytes += packets.add(put);
        self.check_unsent(&mut queue);
    }

    /// Like [`Link::put`], but at low priority, for client requests forwarded to the leader. There may be many, and
    /// they must not delay the pings and acknowledgements. Requests keep their order.
    pub fn ask(&self, put: impl FnOnce(&mut BytesMut)) {
        let mut queue = self.queue.lock();
        if queue.closed {
            return;
        }
        let last = queue.requests.back();
        if last.is_none_or(|last| last.bytes.len() >= REQUEST_BATCH_BYTES) {
            queue.requests.push_back(Packets::default());
        }
        let last = queue.requests.back_mut();
        queue.bytes += last.map_or(0, |last| last.add(put));
        self.check_unsent(&mut queue);
    }

    pub fn unsent_bytes(&self) -> usize {
        self.queue.lock().bytes
    }

    /// The sequence numbers of the last request batch dequeued for sending, and of the last one queued. Both only grow.
    pub fn request_positions(&self) -> (i64, i64) {
        let queue = self.queue.lock();
        let before = queue.request_batches_dequeued;
        (before, before + queue.requests.len() as i64)
    }

    fn check_unsent(&self, queue: &mut Queue) {
        let allowed = || self.allowed.get().map_or(0, |bytes| bytes());
        if queue.bytes > UNSENT_BYTES_MAX && queue.bytes - UNSENT_BYTES_MAX > allowed() {
            tracing::warn!(
                "closing the connection to {self}: {} bytes unsent, send queue limit exceeded",
                queue.bytes
            );
            self.shut(queue);
        }
    }

    pub fn send_chunks(&self, chunks: Box<dyn Chunks>) {
        let mut queue = self.queue.lock();
        if !queue.closed {
            queue.items.push_back(Item::Chunks(chunks));
        }
    }

    /// Writes what the socket accepts now, and leaves the rest to the link's task. Returns how many packets were
    /// queued.
    pub fn flush(&self) -> usize {
        let mut queue = self.queue.lock();
        if queue.closed {
            return 0;
        }
        let packets = queue.packets();
        if queue.busy {
            self.start_wait_timer(&mut queue);
            return packets;
        }
        while let Some(Item::Packets(packets)) = queue.next() {
            match self.stream.try_write(&packets.bytes) {
                Ok(sent) => {
                    packets.bytes.advance(sent);
                    let count = packets.count;
                    let empty = packets.bytes.is_empty();
                    queue.bytes -= sent;
                    if empty {
                        queue.items.pop_front();
                        if let Some(waits) = self.waits.get() {
                            waits.sent(count, Duration::ZERO);
                        }
                    }
                }
                Err(e) if e.kind() == io::ErrorKind::WouldBlock => break,
                // The reading task also sees and logs the error.
                Err(_) => {
                    self.shut(&mut queue);
                    return 0;
                }
            }
        }
        if !queue.items.is_empty() {
            queue.busy = true;
            self.start_wait_timer(&mut queue);
            self.more.notify_one();
        }
        packets
    }

    /// Timestamps the last batch. The clock is read only when packets have to wait.
    fn start_wait_timer(&self, queue: &mut Queue) {
        if self.waits.get().is_some()
            && let Some(Item::Packets(last)) = queue.items.back_mut()
        {
            last.since.get_or_insert_with(Instant::now);
        }
    }

    pub fn close(&self) {
        self.shut(&mut self.queue.lock());
    }

    fn shut(&self, queue: &mut Queue) {
        queue.closed = true;
        queue.items.clear();
        queue.requests.clear();
        queue.bytes = 0;
        self.close.notify_one();
        self.more.notify_one();
    }

    /// The link's write loop.
    async fn write(
        &self,
        mut output: impl AsyncWriteExt + Unpin,
        chunk_permits: &FairSemaphore,
        silence: Duration,
    ) {
        loop {
            let item = {
                let mut queue = self.queue.lock();
                if queue.closed {
                    return;
                }
                queue.next();
                let item = queue.items.pop_front();
                if let Some(Item::Packets(packets)) = &item {
                    queue.bytes -= packets.bytes.len();
                }
                queue.busy = item.is_some();
                item
            };
            let written = match item {
                None => {
                    self.more.notified().await;
                    continue;
                }
                Some(Item::Packets(packets)) => {
                    let written = output.write_all(&packets.bytes).await;
                    if let Some(waits) = self.waits.get() {
                        let waited = packets.since.map_or(Duration::ZERO, |at| at.elapsed());
                        waits.sent(packets.count, waited);
                    }
                    written
                }
                Some(Item::Chunks(chunks)) => {
                    write_chunks(&mut output, self.remote, chunks, chunk_permits, silence).await
                }
            };
            if let Err(e) = written {
                tracing::warn!("{self} left: {e}");
                return self.close();
            }
        }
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

async fn write_chunks(
    output: &mut (impl AsyncWriteExt + Unpin),
    remote: SocketAddr,
    mut chunks: Box<dyn Chunks>,
    chunk_permits: &FairSemaphore,
    silence: Duration,
) -> io::Result<()> {
    let mut buffer = BytesMut::new();
    loop {
        let made = chunk_permits.run(remote.ip(), move || {
            buffer.clear();
            let more = chunks.next(&mut buffer);
            (chunks, buffer, more)
        });
        let (back, filled, more) = made.await?;
        chunks = back;
        buffer = filled;
        let more = more?;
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

#[derive(Clone, Copy, Debug)]
pub struct LinkLimits {
    /// Limits the data of one packet.
    pub packet_bytes_max: usize,
    /// Progress timeout while a snapshot or a history is sent, when no packets show that the peer is alive. Within this
    /// time the receiver must get some bytes (until the packet after a snapshot), and the sender must be able to write
    /// some.
    pub snapshot_silence: Duration,
}

async fn within<T>(limit: Duration, done: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    match tokio::time::timeout(limit, done).await {
        Ok(done) => done,
        Err(_) => Err(io::Error::new(
            io::ErrorKind::TimedOut,
            format!("no progress for {limit:?} during synchronisation"),
        )),
    }
}

/// Creates links with unique ids.
pub struct Links {
    next: AtomicU64,
    /// Limits concurrent chunk generation.
    chunk_permits: FairSemaphore,
}

impl Default for Links {
    fn default() -> Links {
        Links {
            next: AtomicU64::default(),
            chunk_permits: FairSemaphore::new(CONCURRENT_CHUNKS_MAX, CONCURRENT_CHUNKS_MAX),
        }
    }
}

impl Links {
    /// Runs both directions of a connection until closed. `received` holds bytes that were already read.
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
        if slot.is_none() {
            let _ = SockRef::from(stream.tcp()).set_tcp_notsent_lowat(NOT_SENT_BYTES);
        }
        let input = stream.clone();
        let link = Arc::new(Link {
            id: LinkId(self.next.fetch_add(1, Ordering::Relaxed)),
            remote,
            stream,
            queue: Mutex::default(),
            more: Notify::new(),
            close: Notify::new(),
            waits: OnceLock::new(),
            allowed: OnceLock::new(),
            server: OnceLock::new(),
            slot,
            is_served: AtomicBool::new(false),
        });
        events.up(&link);
        let read = async {
            tokio::select! {
                ended = read(input, received, &link, &*events, limits) => ended,
                () = link.close.notified() => Ok(()),
                () = link.evicted() => {
                    Err(End::Refused("evicted: too many pending learner connections".to_owned()))
                }
            }
        };
        let write = link.write(
            link.stream.clone(),
            &self.chunk_permits,
            limits.snapshot_silence,
        );
        let ended = tokio::select! {
            ended = read => ended,
            () = write => Ok(()),
        };
        match ended {
            Ok(()) => {}
            Err(End::Left(why)) => tracing::warn!("{link} left: {why}"),
            Err(End::Refused(why)) => tracing::warn!("closing the connection to {link}: {why}"),
        }
        let closing = Instant::now();
        link.close();
        // Other threads may still hold the link.
        link.stream.close();
        events.down(&link, closing.elapsed());
    }
}

/// Why reading ended.
enum End {
    /// The peer closed the connection, or the network failed.
    Left(String),
    Refused(String),
}

impl From<String> for End {
    fn from(why: String) -> End {
        End::Refused(why)
    }
}

async fn read(
    mut input: PeerStream,
    mut buffer: BytesMut,
    link: &Arc<Link>,
    events: &dyn Events,
    limits: LinkLimits,
) -> Result<(), End> {
    let mut packets = Vec::new();
    let mut progress = Progress::default();
    // A SNAP packet is followed by a raw stream, not by packets.
    let mut in_snapshot = false;
    // The consumer of the packets applies no timeout until the packet after that stream, so this loop does.
    let mut limit = None;
    let mut told = Instant::now();
    let mut handled = 0;
    loop {
        let mut is_part = !buffer.is_empty();
        loop {
            if in_snapshot && !events.snapshot(link, &mut buffer)? {
                break;
            }
            let bytes_max = link.whole_bytes_max();
            let last =
                decode_up_to_snapshot(&mut buffer, &mut progress, limits, bytes_max, &mut packets)?;
            if let Some(kind) = last {
                limit = (kind == PacketKind::SNAP).then_some(limits.snapshot_silence);
            }
            if !packets.is_empty() {
                is_part = false;
                events.packets(link, &mut packets)?;
                packets.clear();
            }
            in_snapshot = last == Some(PacketKind::SNAP);
            if !in_snapshot {
                break;
            }
        }
        if is_part && told.elapsed() >= PART_PAUSE {
            told = Instant::now();
            events.part(link);
        }
        if handled >= TURN_BYTES {
            handled = 0;
            tokio::task::yield_now().await;
            while !events.has_space() {
                tokio::time::sleep(ROOM_PAUSE).await;
            }
        }
        buffer.reserve(READ_BYTES);
        let more = input.read_buf(&mut buffer);
        let more = match limit {
            Some(limit) => within(limit, more).await,
            None => more.await,
        };
        match more {
            Ok(0) => return Err(End::Left("the peer closed the connection".to_owned())),
            Ok(read) => handled += read,
            Err(e) => return Err(End::Left(e.to_string())),
        }
    }
}

/// Decodes all complete packets up to a SNAP. Returns the kind of the last one.
fn decode_up_to_snapshot(
    buffer: &mut BytesMut,
    progress: &mut Progress,
    limits: LinkLimits,
    whole_bytes_max: usize,
    packets: &mut Vec<QuorumPacket>,
) -> Result<Option<PacketKind>, String> {
    let mut last = None;
    while last != Some(PacketKind::SNAP) {
        let before = buffer.len();
        let length_max = limits.packet_bytes_max.min(whole_bytes_max);
        let decoded = QuorumPacket::decode_resuming(buffer, length_max, progress);
        let decoded = decoded.map_err(|e| e.to_string())?;
        let behind = decoded.as_ref().map_or(0, |_| buffer.len());
        if before - behind > whole_bytes_max {
            return Err(format!("a packet has more than {whole_bytes_max} bytes"));
        }
        let Some(packet) = decoded else { break };
        last = Some(packet.kind);
        packets.push(packet);
    }
    Ok(last)
}

/// Listens on `host`, or on all addresses if `on_all` is set.
pub async fn listen(host: &str, port: u16, on_all: bool) -> io::Result<TcpListener> {
    let host = if on_all { "0.0.0.0" } else { host };
    crate::listener::for_members((host, port)).await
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

/// Accepts connections forever.
pub async fn accept(
    listener: TcpListener,
    room: &InboundSlots,
    begin: impl Fn(TcpStream, SocketAddr, ConnectionSlot),
) {
    let mut trouble = RepeatFilter::default();
    loop {
        match crate::descriptors::accept(&listener).await {
            Ok((stream, mut remote)) => {
                remote.set_ip(remote.ip().to_canonical());
                if let Some(slot) = room.silent.enter(remote.ip()) {
                    begin(stream, remote, slot);
                }
            }
            Err(e) => {
                if trouble.should_log(&e.to_string(), Instant::now()) {
                    tracing::warn!("cannot accept on the quorum port: {e}");
                }
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

/// Timeouts for dialling a server.
#[derive(Clone, Copy, Debug)]
pub struct Dialling {
    /// Timeout for all attempts together.
    pub limit: Duration,
    /// Delay between rounds of attempts.
    pub pause: Duration,
    /// How long a server's addresses are tried in parallel. With `None` they are tried sequentially.
    pub check: Option<Duration>,
}

impl Dialling {
    /// One round of attempts. Each address gets an equal share of the timeout.
    pub async fn once(
        &self,
        hosts: &[(String, u16)],
        security: &PeerSecurity,
    ) -> io::Result<(PeerStream, SocketAddr)> {
        let connect_timeout = self.limit / hosts.len().max(1) as u32;
        let mut tries = Tries::begin(hosts, self.check, connect_timeout).await;
        let mut last = io::Error::from(io::ErrorKind::AddrNotAvailable);
        while let Some(((host, _), connected)) = tries.next().await {
            let secured = async {
                let tcp = connected?;
                let remote = tcp.peer_addr()?;
                let securing = security.dialled(tcp, host);
                let secured = tokio::time::timeout(connect_timeout, securing).await;
                let stream = secured.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))??;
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

/// Connects to the first of the leader's addresses that works.
pub async fn dial(
    hosts: &[(String, u16)],
    dialling: &Dialling,
    security: &PeerSecurity,
) -> io::Result<(PeerStream, SocketAddr)> {
    let pause = dialling.pause;
    let attempts = async {
        let mut last = io::Error::from(io::ErrorKind::AddrNotAvailable);
        let short = SHORT_PAUSES_MS.map(Duration::from_millis);
        let short = short.into_iter().filter(|short| *short < pause);
        let pauses = short.chain(std::iter::repeat_n(pause, DIAL_PAUSES));
        for pause in std::iter::once(Duration::ZERO).chain(pauses) {
            if !pause.is_zero() {
                tokio::time::sleep(pause).await;
            }
            match dialling.once(hosts, security).await {
                Ok(connected) => return Ok(connected),
                Err(e) => last = e,
            }
        }
        Err(last)
    };
    tokio::time::timeout(dialling.limit, attempts)
        .await
        .unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
}

#[cfg(test)]
mod tests;

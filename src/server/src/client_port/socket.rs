//! A connected socket, with or without TLS. Its I/O thread reads, and any thread may write. Tracks
//! readiness to save system calls. Knows nothing about the data.

use std::io::{self, IoSlice, Read, Write};
use std::mem::MaybeUninit;
use std::net::Shutdown;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use connection::client::Sink;
use net::{descriptors, handshakes};
use platform::sockets::{Queued, SEND_FLAGS, queued_bytes, send_flags};
use security::tls::ServerConfigs;
use security::tls::session::{Handshake, Session};
use socket2::Socket as Raw;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::time::Sleep;

use super::slots::Slot;

/// How a TLS connection begins: the type of its first record, and the first byte of the version.
const HANDSHAKE_RECORD: u8 = 0x16;
const TLS_MAJOR: u8 = 3;
/// How often a write to a full socket is retried if no descriptor is left to watch for writability.
const SEND_RETRY: Duration = Duration::from_millis(100);

/// A client's socket, as the connection's task holds it. Other threads send through
/// [`Socket::output`].
pub(crate) struct Socket {
    fd: AsyncFd<Arc<Raw>>,
    /// The wait for the socket to become writable. Set only while the send buffer is full. Most
    /// connections never need this.
    writable: Option<Writable>,
    tls: Option<Arc<Session>>,
    slot: Weak<Slot>,
}

/// How a connection waits for its socket to become writable.
enum Writable {
    /// By watching a duplicate of the socket's descriptor.
    Watched(AsyncFd<Arc<Raw>>),
    /// By a retry timer, because no descriptor was left. If the connection were closed instead, the
    /// client could not reconnect.
    RetryTimer(Pin<Box<Sleep>>),
}

impl Writable {
    fn new(raw: &Raw) -> Writable {
        descriptors::dup_for_client(raw)
            .and_then(|again| watch(again, Interest::WRITABLE))
            .map_or_else(
                |_| Writable::RetryTimer(Box::pin(tokio::time::sleep(SEND_RETRY))),
                Writable::Watched,
            )
    }
}

/// The sending half of a [`Socket`], which any thread may use.
struct Output {
    raw: Arc<Raw>,
    tls: Option<Arc<Session>>,
    /// The slot to mark as closing. Weak, because the output can outlive the connection.
    slot: Weak<Slot>,
}

/// Registers the socket with this thread's reactor.
#[expect(
    unsafe_code,
    reason = "tokio cannot check that the descriptor stays open"
)]
pub(crate) fn watch(raw: Raw, interest: Interest) -> io::Result<AsyncFd<Arc<Raw>>> {
    // SAFETY: a socket owns its descriptor until dropped, and this one is not taken out of the
    // `AsyncFd` earlier.
    Ok(unsafe { AsyncFd::register_with_interest(Arc::new(raw), interest) }?)
}

impl Socket {
    /// Registers the socket with this thread's reactor. `raw` must be non-blocking. Call this on
    /// the thread that will serve the socket.
    pub(crate) fn new(raw: Raw) -> io::Result<Socket> {
        Ok(Socket {
            fd: watch(raw, Interest::READABLE)?,
            writable: None,
            tls: None,
            slot: Weak::new(),
        })
    }

    /// Sets the slot that is told when the output ends.
    pub(crate) fn with_slot(mut self, slot: &Arc<Slot>) -> Socket {
        self.slot = Arc::downgrade(slot);
        self
    }

    pub(crate) fn output(&self) -> Box<dyn Sink> {
        let raw = self.fd.get_ref().clone();
        let tls = self.tls.clone();
        let slot = self.slot.clone();
        Box::new(Output { raw, tls, slot })
    }

    /// Whether the peer closed without sending anything, as port probes do.
    pub(crate) async fn is_probe(&self) -> bool {
        let peek = |raw: &Arc<Raw>| raw.peek(&mut [MaybeUninit::uninit()]);
        !matches!(self.fd.async_io(Interest::READABLE, peek).await, Ok(1..))
    }

    /// Peeks at the first bytes to detect a TLS handshake.
    #[expect(unsafe_code, reason = "`socket2` peeks only into `MaybeUninit`")]
    pub(crate) async fn begins_with_tls(&self) -> io::Result<bool> {
        loop {
            let mut ready = self.fd.readable().await?;
            let is_closed = ready.ready().is_read_closed();
            let mut first = [MaybeUninit::new(0); 2];
            let Ok(peeked) = ready.try_io(|fd| fd.get_ref().peek(&mut first)) else {
                continue;
            };

            // SAFETY: both bytes were initialized above.
            match (peeked?, first.map(|byte| unsafe { byte.assume_init() })) {
                // If the peer has closed, the socket stays ready and no second byte will arrive.
                (1, [HANDSHAKE_RECORD, _]) if !is_closed => ready.clear_ready(),
                (_, first) => return Ok(first == [HANDSHAKE_RECORD, TLS_MAJOR]),
            }
        }
    }

    /// Does the server's side of the TLS handshake. Afterwards everything is encrypted. Each step
    /// of the handshake runs on the pool for handshakes, and this task waits for the socket in
    /// between.
    pub(crate) async fn secure(mut self, configs: Arc<ServerConfigs>) -> io::Result<Socket> {
        let session = Arc::new(Session::server(configs).with_record_per_message());
        let raw = self.fd.get_ref().clone();
        let remote = raw.peer_addr()?.as_socket();
        let remote = remote.ok_or(io::ErrorKind::InvalidInput)?.ip();

        let step = || {
            let session = session.clone();
            let raw = raw.clone();
            handshakes::OF_CLIENTS.run(remote, move || session.handshake(&mut &*raw))
        };

        let mut waits_for = step().await??;
        loop {
            match waits_for {
                Handshake::Done => break,
                Handshake::Readable => {
                    let mut ready = self.fd.readable().await?;
                    waits_for = step().await??;
                    if waits_for == Handshake::Readable {
                        ready.clear_ready();
                    }
                }
                Handshake::Writable => {
                    let watched = watch(descriptors::dup_for_client(&raw)?, Interest::WRITABLE)?;
                    watched.writable().await?.retain_ready();
                    waits_for = step().await??;
                }
            }
        }

        self.tls = Some(session);
        Ok(self)
    }

    pub(crate) fn tls(&self) -> Option<&Session> {
        self.tls.as_deref()
    }

    /// Reads into `buf`, and decrypts if the socket has TLS. Returns 0 at EOF.
    pub(crate) fn poll_read(
        &self,
        cx: &mut Context<'_>,
        buf: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        if let Some(tls) = &self.tls {
            return self.poll_read_tls(tls, cx, buf);
        }

        loop {
            let mut ready = ready!(self.fd.poll_read_ready(cx))?;
            match (&**self.fd.get_ref()).read(buf) {
                Ok(n) => {
                    // A short read means that the socket is drained.
                    if 0 < n && n < buf.len() {
                        ready.clear_ready();
                    }
                    return Poll::Ready(Ok(n));
                }
                Err(e) if e.kind() == io::ErrorKind::WouldBlock => ready.clear_ready(),
                Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
                Err(e) => return Poll::Ready(Err(e)),
            }
        }
    }

    /// Reads decrypted bytes into `buf`. Clears the socket's readiness only if a read has drained
    /// the socket. If the TLS session reports `Interrupted`, the task yields to the other
    /// connections, and is polled again.
    fn poll_read_tls(
        &self,
        tls: &Session,
        cx: &mut Context<'_>,
        buf: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        let mut raw = DrainDetector {
            raw: self.fd.get_ref(),
            is_drained: false,
        };

        loop {
            let Poll::Ready(ready) = self.fd.poll_read_ready(cx) else {
                // Decrypted bytes may be buffered, and those do not make the socket readable.
                return match tls.read_ahead(&mut raw, buf).transpose() {
                    Some(done) => Poll::Ready(done),
                    None => Poll::Pending,
                };
            };

            let mut ready = ready?;
            let read = tls.read(&mut raw, buf);
            if raw.is_drained {
                ready.clear_ready();
                raw.is_drained = false;
            }

            match read {
                Err(e) if e.kind() == io::ErrorKind::WouldBlock => {}
                Err(e) if e.kind() == io::ErrorKind::Interrupted => {
                    net::io_thread::wake_after_others(cx);
                    return Poll::Pending;
                }
                done => return Poll::Ready(done),
            }
        }
    }

    /// Whether the peer has closed. Data sent earlier may still be unread.
    pub(crate) fn check_peer_gone(&self, cx: &mut Context<'_>) -> bool {
        match self.fd.poll_read_ready(cx) {
            Poll::Ready(Ok(guard)) => guard.ready().is_read_closed(),
            Poll::Ready(Err(_)) => true,
            Poll::Pending => false,
        }
    }

    /// Waits until the bytes that [`Output::try_send`] left over are sent. `send` retries them, and
    /// returns whether all were sent.
    pub(crate) fn poll_send(
        &mut self,
        cx: &mut Context<'_>,
        send: impl Fn() -> bool,
    ) -> Poll<io::Result<()>> {
        loop {
            let is_sent = match self
                .writable
                .get_or_insert_with(|| Writable::new(self.fd.get_ref()))
            {
                Writable::Watched(again) => {
                    let mut ready = ready!(again.poll_write_ready(cx))?;
                    let is_sent = send();
                    ready.clear_ready();
                    is_sent
                }
                Writable::RetryTimer(pause) => {
                    ready!(pause.as_mut().poll(cx));
                    self.writable = None;
                    send()
                }
            };

            if is_sent {
                self.writable = None;
                return Poll::Ready(Ok(()));
            }
        }
    }
}

/// Records whether the last read drained the socket.
struct DrainDetector<'a> {
    raw: &'a Raw,
    is_drained: bool,
}

impl Read for DrainDetector<'_> {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        let read = self.raw.read(buf);
        self.is_drained = match &read {
            Ok(n) => 0 < *n && *n < buf.len(),
            Err(e) => e.kind() == io::ErrorKind::WouldBlock,
        };
        read
    }
}

impl Write for DrainDetector<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.raw.send_with_flags(bytes, SEND_FLAGS)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Sink for Output {
    fn try_send(&self, bytes: &[u8], last: bool) -> io::Result<usize> {
        match &self.tls {
            None => self.raw.send_with_flags(bytes, send_flags(last)),
            Some(tls) => tls.try_write(&mut &*self.raw, bytes),
        }
    }

    fn try_send_vectored(&self, slices: &[IoSlice<'_>], last: bool) -> io::Result<usize> {
        match &self.tls {
            None => self.raw.send_vectored_with_flags(slices, send_flags(last)),
            Some(tls) => tls.try_write_vectored(&mut &*self.raw, slices),
        }
    }

    fn end(&self) {
        // This comes first, because the client may connect again as soon as it sees the end.
        if let Some(slot) = self.slot.upgrade() {
            slot.begin_closing();
        }
        if let Some(tls) = &self.tls {
            tls.end(&mut &*self.raw);
        }
        // Fails if the peer has already closed.
        let _ = self.raw.shutdown(Shutdown::Write);
    }

    /// Bytes in the kernel's send queue that the peer has not acknowledged yet.
    fn under_way(&self) -> usize {
        queued_bytes(&self.raw, Queued::Unacknowledged).unwrap_or(0)
    }

    fn unsent(&self) -> Option<usize> {
        queued_bytes(&self.raw, Queued::Unsent)
    }

    fn is_secure(&self) -> bool {
        self.tls.is_some()
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use std::cell::Cell;
    use std::future::poll_fn;
    use std::net::{TcpListener, TcpStream};

    use super::*;
    use crate::client_port::slots::Slots;

    fn pair() -> (Raw, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let other = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let raw = Raw::from(listener.accept().unwrap().0);
        raw.set_nonblocking(true).unwrap();
        (raw, other)
    }

    fn run<T>(task: impl Future<Output = T>) -> T {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        runtime.enable_all().build().unwrap().block_on(task)
    }

    #[test]
    fn blocked_write_resumes_when_writable() {
        send_more_than_there_is_room_for();
    }

    #[test]
    fn a_client_gets_a_long_answer_when_no_descriptor_is_left() {
        base::child_process::with_low_limit(|| {
            let _others = base::child_process::use_up_to(192);
            send_more_than_there_is_room_for();
        });
    }

    fn send_more_than_there_is_room_for() {
        let (raw, mut other) = pair();
        let bytes = vec![7; 16 << 20];
        let sent = Cell::new(0);
        let received = run(async {
            let mut socket = Socket::new(raw).unwrap();
            let output = socket.output();
            let send = || {
                while let Ok(n @ 1..) = output.try_send(&bytes[sent.get()..], false) {
                    sent.set(sent.get() + n);
                }
                sent.get() == bytes.len()
            };
            assert!(!send(), "more than any buffer takes");
            let reader = std::thread::spawn(move || {
                let mut received = Vec::new();
                other.read_to_end(&mut received).unwrap();
                received
            });
            poll_fn(|cx| socket.poll_send(cx, send)).await.unwrap();
            assert!(socket.writable.is_none());
            output.end();
            reader.join().unwrap()
        });
        assert_eq!(received.len(), bytes.len());
    }

    /// Regression test: this input used to spin the I/O thread forever, which stalled all its
    /// connections.
    #[test]
    fn tls_detection_ends_at_eof_after_one_byte() {
        let (raw, mut other) = pair();
        other.write_all(&[HANDSHAKE_RECORD]).unwrap();
        other.shutdown(Shutdown::Write).unwrap();
        run(async {
            let socket = Socket::new(raw).unwrap();
            assert!(!socket.begins_with_tls().await.unwrap());
        });
    }

    #[test]
    fn tls_detection_waits_for_the_second_byte() {
        let (raw, mut other) = pair();
        run(async {
            let socket = Socket::new(raw).unwrap();
            let mut found = std::pin::pin!(socket.begins_with_tls());
            other.write_all(&[HANDSHAKE_RECORD]).unwrap();
            socket.fd.readable().await.unwrap().retain_ready();
            assert!(poll_fn(|cx| Poll::Ready(found.as_mut().poll(cx).is_pending())).await);
            other.write_all(&[TLS_MAJOR]).unwrap();
            assert!(found.await.unwrap());
        });
    }

    #[test]
    fn end_of_the_output_frees_the_slot() {
        let (raw, _other) = pair();
        let slots = Arc::<Slots>::default();
        let slot = Arc::new(slots.take([127, 0, 0, 1].into(), 0, 0).unwrap());
        run(async { Socket::new(raw).unwrap().with_slot(&slot).output().end() });
        assert_eq!(slots.open(), 0);
    }

    #[test]
    fn the_last_bytes_arrive_with_the_end() {
        let (raw, mut other) = pair();
        run(async {
            let socket = Socket::new(raw).unwrap();
            let output = socket.output();
            assert_eq!(output.try_send(b"bye", true).unwrap(), 3);
            output.end();
            let mut received = Vec::new();
            other.read_to_end(&mut received).unwrap();
            assert_eq!(received, b"bye");
            drop(other);
            let mut buf = [0; 8];
            let read = poll_fn(|cx| socket.poll_read(cx, &mut buf)).await;
            assert_eq!(read.unwrap(), 0);
            assert!(poll_fn(|cx| Poll::Ready(socket.check_peer_gone(cx))).await);
        });
    }
}

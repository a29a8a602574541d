//! A byte stream between two servers, with or without TLS. Callers need not know which.
//!
//! Clones share the connection. Only one of them reads. Any thread may write, but only one at a
//! time. Corresponds to the sockets from Java's `UnifiedServerSocket` and
//! `X509Util.createSSLSocket`.

use std::io::{self, IoSlice, Read, Write};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use platform::sockets::SEND_FLAGS;
use rustls::ClientConfig;
use rustls::pki_types::{CertificateDer, ServerName};
use security::tls::ServerConfigs;
use security::tls::session::{Handshake, Session};
use socket2::SockRef;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, Interest, ReadBuf};
use tokio::net::TcpStream;

use crate::handshakes;
pub use crate::peer_security::PeerSecurity;

#[derive(Clone)]
pub struct PeerStream(Arc<Inner>);

struct Inner {
    tcp: TcpStream,
    tls: Option<Session>,
}

/// Non-blocking reads and writes on the socket.
struct Raw<'a>(&'a TcpStream);

impl Raw<'_> {
    /// Reads once, and updates tokio's readiness. `read` takes up to `room` bytes from the socket.
    /// A short read means that the socket is drained. Clearing tokio's readiness then saves the
    /// next read a futile system call.
    fn read_with(
        &self,
        room: usize,
        read: impl FnOnce() -> io::Result<usize>,
    ) -> io::Result<usize> {
        let mut taken = None;
        let told = self.0.try_io(Interest::READABLE, || {
            let n = read()?;
            taken = Some(n);
            if 0 < n && n < room {
                Err(io::ErrorKind::WouldBlock.into())
            } else {
                Ok(n)
            }
        });

        taken.map_or(told, Ok)
    }
}

impl Read for Raw<'_> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        self.read_with(out.len(), || (&*SockRef::from(self.0)).read(out))
    }
}

impl Write for Raw<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.try_write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Whether the peer closed without sending anything, as port probes do. A dialling member always
/// sends first.
pub async fn is_probe(tcp: &TcpStream) -> bool {
    matches!(tcp.peek(&mut [0]).await, Ok(0) | Err(_))
}

impl PeerStream {
    pub fn plain(tcp: TcpStream) -> PeerStream {
        PeerStream(Arc::new(Inner { tcp, tls: None }))
    }

    /// Does the server side of the TLS handshake, which verifies the peer's chain. The caller
    /// checks revocation, the host name and a resumed session: see `handshakes::check_peer`.
    pub async fn accept(tcp: TcpStream, configs: Arc<ServerConfigs>) -> io::Result<PeerStream> {
        PeerStream::shake_hands(tcp, Session::server(configs)).await
    }

    /// Does the client side of the TLS handshake, which verifies the peer's chain. The caller
    /// checks revocation, the host name and a resumed session: see `handshakes::check_peer`.
    pub async fn connect(
        tcp: TcpStream,
        config: Arc<ClientConfig>,
        name: ServerName<'static>,
    ) -> io::Result<PeerStream> {
        PeerStream::shake_hands(tcp, Session::client(config, name)?).await
    }

    /// Drives a TLS handshake to the end. Each step runs on a blocking thread, and this task waits
    /// for the socket between the steps.
    async fn shake_hands(tcp: TcpStream, session: Session) -> io::Result<PeerStream> {
        let remote = tcp.peer_addr()?.ip();
        let tls = Some(session);
        let stream = PeerStream(Arc::new(Inner { tcp, tls }));

        loop {
            let same = stream.clone();
            let step = move || match same.tls() {
                Some(session) => session.handshake(&mut Raw(same.tcp())),
                None => Ok(Handshake::Done),
            };
            match handshakes::OF_MEMBERS_AND_HTTP.run(remote, step).await?? {
                Handshake::Done => return Ok(stream),
                Handshake::Readable => stream.tcp().readable().await?,
                Handshake::Writable => stream.tcp().writable().await?,
            }
        }
    }

    pub fn tls(&self) -> Option<&Session> {
        self.0.tls.as_ref()
    }

    pub fn peer_certificates(&self) -> Option<Vec<CertificateDer<'static>>> {
        self.tls()?.peer_certificates()
    }

    /// Version and cipher suite, for the log.
    pub(crate) fn negotiated(&self) -> String {
        self.tls()
            .map_or_else(|| "plaintext".to_owned(), Session::negotiated)
    }

    pub fn tcp(&self) -> &TcpStream {
        &self.0.tcp
    }

    /// Writes as many bytes as the socket accepts now. After `WouldBlock`, the next write must
    /// begin with the same bytes.
    pub fn try_write(&self, bytes: &[u8]) -> io::Result<usize> {
        match self.tls() {
            None => self.0.tcp.try_write(bytes),
            Some(tls) => tls.try_write(&mut Raw(&self.0.tcp), bytes),
        }
    }

    /// As [`PeerStream::try_write`], for the concatenation of `parts`.
    pub(crate) fn try_write_vectored(&self, parts: &[IoSlice<'_>]) -> io::Result<usize> {
        let tcp = &self.0.tcp;
        match self.tls() {
            None => tcp.try_io(Interest::WRITABLE, || {
                SockRef::from(tcp).send_vectored_with_flags(parts, SEND_FLAGS)
            }),
            Some(tls) => tls.try_write_vectored(&mut Raw(tcp), parts),
        }
    }

    /// Closes the connection so that all sent data arrives. With TLS, shuts down the sending side,
    /// and discards input until the peer closes or `limit` has passed. Closing with unread input
    /// makes the peer lose any data not read yet, and a TLS server sends data after its handshake.
    pub async fn hang_up(mut self, limit: Duration) {
        if self.tls().is_none() || self.shutdown().await.is_err() {
            return;
        }
        let drain = async {
            let mut rest = [0; 1024];
            while let Ok(1..) = self.read(&mut rest).await {}
        };
        // A timeout only means that the peer is slow. No data is lost by then.
        let _ = tokio::time::timeout(limit, drain).await;
    }

    /// Shuts down both directions, even if other clones exist.
    pub fn close(&self) {
        if let Some(tls) = self.tls() {
            tls.end(&mut Raw(&self.0.tcp));
        }
        // Fails if the peer has already closed.
        let _ = SockRef::from(&self.0.tcp).shutdown(std::net::Shutdown::Both);
    }

    #[expect(
        unsafe_code,
        reason = "zeroing the buffer before each read would cost more than the read"
    )]
    fn try_read(&self, out: &mut ReadBuf<'_>) -> io::Result<()> {
        match self.tls() {
            None => {
                let raw = Raw(&self.0.tcp);
                // SAFETY: `recv` only writes to the buffer.
                let room = unsafe { out.unfilled_mut() };
                let n = raw.read_with(room.len(), || SockRef::from(raw.0).recv(room))?;
                // SAFETY: `n` bytes were written.
                unsafe { out.assume_init(n) };
                out.advance(n);
            }
            Some(tls) => {
                let n = tls.read(&mut Raw(&self.0.tcp), out.initialize_unfilled())?;
                out.advance(n);
            }
        }
        Ok(())
    }
}

impl AsyncRead for PeerStream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        loop {
            // Read first: decrypted bytes may be buffered, and those do not make the socket
            // readable.
            match self.try_read(buf) {
                Err(e) if e.kind() == io::ErrorKind::WouldBlock => {
                    ready!(self.0.tcp.poll_read_ready(cx))?
                }
                Err(e) if e.kind() == io::ErrorKind::Interrupted => {
                    crate::io_thread::wake_after_others(cx);
                    return Poll::Pending;
                }
                done => return Poll::Ready(done),
            }
        }
    }
}

impl AsyncWrite for PeerStream {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        loop {
            match self.try_write(bytes) {
                Err(e) if e.kind() == io::ErrorKind::WouldBlock => {
                    ready!(self.0.tcp.poll_write_ready(cx))?
                }
                done => return Poll::Ready(done),
            }
        }
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        if let Some(tls) = self.tls() {
            tls.end(&mut Raw(&self.0.tcp));
        }
        Poll::Ready(SockRef::from(&self.0.tcp).shutdown(std::net::Shutdown::Write))
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use tokio::net::TcpListener;

    use super::*;

    async fn pair() -> (PeerStream, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let (dialled, accepted) = tokio::join!(TcpStream::connect(address), listener.accept());
        (PeerStream::plain(dialled.unwrap()), accepted.unwrap().0)
    }

    #[tokio::test]
    async fn short_read_clears_readiness() {
        let (mut stream, mut other) = pair().await;
        let mut buffer = [0; 8];
        other.write_all(b"one").await.unwrap();
        assert_eq!(stream.read(&mut buffer).await.unwrap(), 3);
        let looks = || -> io::Result<()> { panic!("nothing has come") };
        let looked = stream.tcp().try_io(Interest::READABLE, looks);
        assert_eq!(looked.unwrap_err().kind(), io::ErrorKind::WouldBlock);
        other.write_all(b"eightytwo").await.unwrap();
        assert_eq!(stream.read(&mut buffer).await.unwrap(), 8);
        assert_eq!(&buffer, b"eightytw");
        assert_eq!(stream.read(&mut buffer).await.unwrap(), 1, "the rest");
        other.write_all(b"bye").await.unwrap();
        drop(other);
        assert_eq!(stream.read(&mut buffer).await.unwrap(), 3);
        assert_eq!(stream.read(&mut buffer).await.unwrap(), 0, "the end");
    }
}

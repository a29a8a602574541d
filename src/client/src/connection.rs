//! One connection to a server: TCP connect, optional TLS handshake, session handshake, then frames
//! in both directions.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use base::ids::{SessionId, Zxid};
use base::time::AsMillis;
use bytes::{Bytes, BytesMut};
use jute::frame::FrameCodec;
use jute::{Buffer, Trailing};
use net::peer_stream::PeerStream;
use net::within;
use proto::OpCode;
use proto::client::{ConnectRequest, ConnectResponse, RequestHeader};
use proto::four_letter::Command;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, lookup_host};
use tokio::time::{Instant, sleep_until};
use tokio_util::codec::{Decoder, Encoder};

use crate::four_letter;
use crate::tls::ClientTls;

/// Maximum size of a frame from the server, above any `jute.maxbuffer` used in practice.
const FRAME_BYTES_MAX: usize = 256 << 20;

/// The session state sent in the next connect request.
pub(super) struct Identity {
    pub id: SessionId,
    pub password: Vec<u8>,
    pub last_zxid: Zxid,
    pub timeout: Duration,
    pub read_only: bool,
}

/// Numbers the requests of a session.
#[derive(Default)]
pub(super) struct Xids(i32);

impl Xids {
    pub(super) fn next(&mut self) -> i32 {
        self.0 = self.0.checked_add(1).unwrap_or(1);
        self.0
    }
}

/// The server's connect response. A zero timeout means that the session has expired.
pub(super) struct Handshake {
    pub id: SessionId,
    pub password: Vec<u8>,
    pub timeout: Duration,
    pub read_only: bool,
}

pub(super) struct Connection {
    /// The host as the connect string names it, and the address that was reached.
    pub server: (String, IpAddr),
    stream: PeerStream,
    codec: FrameCodec,
    input: BytesMut,
    /// When bytes were last received.
    last_received: Instant,
    /// How long the server may be silent. Shorter than the session timeout, to leave time to fail
    /// over to another server.
    read_timeout: Duration,
}

impl Connection {
    /// Connects to a server, and performs the session handshake. Tries all addresses of a host
    /// within `limit`, starting with `first` if it is among them. `last` is the address of the
    /// previous connection, and is updated on success.
    pub(super) async fn dial(
        (host, port): &(String, u16),
        limit: Duration,
        first: Option<SocketAddr>,
        last: &mut Option<SocketAddr>,
        tls: Option<&ClientTls>,
        identity: &Identity,
    ) -> io::Result<(Connection, Handshake)> {
        let addresses = within(limit, lookup_host((host.as_str(), *port))).await?;
        let dial = |address| Self::dial_address(address, host, tls, identity);
        try_each(addresses.collect(), limit, first, last, dial).await
    }

    async fn dial_address(
        address: SocketAddr,
        host: &str,
        tls: Option<&ClientTls>,
        identity: &Identity,
    ) -> io::Result<(Connection, Handshake)> {
        let mut connection = Connection {
            server: (host.to_owned(), address.ip()),
            stream: open(address, host, tls).await?,
            codec: FrameCodec::new(FRAME_BYTES_MAX),
            input: BytesMut::new(),
            last_received: Instant::now(),
            read_timeout: identity.timeout,
        };

        let request = ConnectRequest {
            protocol_version: 0,
            last_zxid_seen: identity.last_zxid,
            time_out: identity.timeout.millis_i32(),
            session_id: identity.id,
            passwd: Buffer::from(&identity.password[..]),
            read_only: Trailing(Some(identity.read_only)),
        };
        let request = jute::to_vec(&request).map_err(io::Error::other)?;
        connection.write(&request).await?;

        let answer = connection.frame().await?;
        let answer: ConnectResponse<'_> = jute::from_slice(&answer).map_err(io::Error::other)?;
        let handshake = Handshake {
            id: answer.session_id,
            password: answer.passwd.or_empty().to_vec(),
            timeout: Duration::from_millis(u64::try_from(answer.time_out).unwrap_or(0)),
            read_only: answer.read_only.0.unwrap_or(false),
        };
        connection.read_timeout = handshake.timeout * 2 / 3;

        Ok((connection, handshake))
    }

    /// Reads the next frame. Cancel-safe.
    pub(super) async fn frame(&mut self) -> io::Result<Bytes> {
        loop {
            if let Some(frame) = self.codec.decode(&mut self.input)? {
                return Ok(frame);
            }
            self.read().await?;
        }
    }

    async fn read(&mut self) -> io::Result<()> {
        if self.stream.read_buf(&mut self.input).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        self.last_received = Instant::now();
        Ok(())
    }

    /// Resolves when the read timeout expires, counted from the last bytes received before this
    /// call.
    pub(super) fn silence(&self) -> impl Future<Output = io::Error> + use<> {
        let last_received = self.last_received;
        let limit = self.read_timeout;
        async move {
            sleep_until(last_received + limit).await;
            io::Error::other(format!("received nothing from the server for {limit:?}"))
        }
    }

    pub(super) async fn send(&mut self, xid: i32, op: OpCode, body: &[u8]) -> io::Result<()> {
        let header = jute::to_vec(&RequestHeader { xid, op }).map_err(io::Error::other)?;
        self.write(&[&header, body].concat()).await
    }

    /// Writes one frame. Keeps reading while the send buffer is full, to detect whether the server
    /// is alive.
    async fn write(&mut self, packet: &[u8]) -> io::Result<()> {
        let mut out = BytesMut::new();
        self.codec.encode(packet, &mut out)?;

        let mut writer = self.stream.clone();
        let mut written = std::pin::pin!(writer.write_all(&out));
        loop {
            let silence = self.silence();
            tokio::select! {
                biased;
                written = &mut written => return written,
                read = self.read(), if self.input.len() < FRAME_BYTES_MAX => read?,
                why = silence => return Err(why),
            }
        }
    }

    pub(super) fn hang_up(self) {
        self.stream.close();
    }
}

async fn open(address: SocketAddr, host: &str, tls: Option<&ClientTls>) -> io::Result<PeerStream> {
    let tcp = TcpStream::connect(address).await?;
    tcp.set_nodelay(true)?;
    match tls {
        None => Ok(PeerStream::plain(tcp)),
        Some(tls) => tls.connect(tcp, host).await,
    }
}

/// Returns an address of this host that reports read-write mode to `isro`.
pub(super) async fn read_write_address(
    (host, port): &(String, u16),
    limit: Duration,
    tls: Option<&ClientTls>,
) -> io::Result<SocketAddr> {
    let addresses = within(limit, lookup_host((host.as_str(), *port))).await?;
    let ask = |address| async move {
        let mut stream = open(address, host, tls).await?;
        let mut answer = [0; 2];
        stream.write_all(Command::Isro.encode()).await?;
        stream.read_exact(&mut answer).await?;
        match &answer {
            b"rw" => Ok(address),
            _ => Err(io::ErrorKind::ReadOnlyFilesystem.into()),
        }
    };
    try_each(addresses.collect(), limit, None, &mut None, ask).await
}

/// Dials the addresses in turn, and returns the first success. Gives each address an equal share of
/// `limit`, because one may drop packets, or accept connections without serving. Addresses keep the
/// resolver's order, except that `first` is tried first and the one just lost is tried last.
async fn try_each<T, F: Future<Output = io::Result<T>>>(
    mut addresses: Vec<SocketAddr>,
    limit: Duration,
    first: Option<SocketAddr>,
    last: &mut Option<SocketAddr>,
    dial: impl Fn(SocketAddr) -> F,
) -> io::Result<T> {
    addresses.sort_by_key(|address| (Some(*address) != first, Some(*address) == *last));
    let share = limit / addresses.len().max(1) as u32;

    let mut failed = io::ErrorKind::AddrNotAvailable.into();
    for address in addresses {
        match within(share, dial(address)).await {
            Ok(connected) => {
                *last = Some(address);
                return Ok(connected);
            }
            // An error from a server that was reached is more informative than a failure to
            // connect.
            Err(_) if four_letter::reached_server(&failed) => {}
            Err(why) => failed = why,
        }
    }
    Err(failed)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    /// Returns a connection with this session timeout, and the server's end of it. Pauses the tokio
    /// clock, so time then advances only while all tasks are idle.
    async fn pair(timeout_ms: i32) -> (Connection, TcpStream) {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let server = ("127.0.0.1".to_owned(), port);
        let identity = Identity {
            id: SessionId::NONE,
            password: vec![0; 16],
            last_zxid: Zxid::ZERO,
            timeout: Duration::from_secs(30),
            read_only: false,
        };
        let greet = async {
            let (mut stream, _) = listener.accept().await.unwrap();
            // Frame length, protocol version, timeout in ms, session id, empty password.
            let handshake = jute::to_vec(&(20, 0, timeout_ms, 1_i64, 0)).unwrap();
            stream.write_all(&handshake).await.unwrap();
            stream
        };
        let mut last = None;
        let dial = Connection::dial(&server, identity.timeout, None, &mut last, None, &identity);
        let (dialled, stream) = tokio::join!(dial, greet);
        tokio::time::pause();
        (dialled.unwrap().0, stream)
    }

    #[tokio::test(start_paused = true)]
    async fn silent_address_times_out_and_lost_address_is_tried_last() {
        let all = ["10.0.0.3:1", "10.0.0.2:1", "10.0.0.1:1"];
        let all @ [silent, second, third] = all.map(|address| address.parse().unwrap());
        let dial = |address: SocketAddr| async move {
            if address == silent {
                std::future::pending().await
            } else {
                Ok(address)
            }
        };
        let limit = Duration::from_secs(6);
        let mut last = None;
        for expected in [second, third, second] {
            let began = Instant::now();
            let reached = try_each(all.to_vec(), limit, None, &mut last, dial).await;
            assert_eq!(reached.unwrap(), expected);
            assert_eq!(began.elapsed().as_secs(), 2);
        }
    }

    #[tokio::test]
    async fn read_write_address_is_tried_first() {
        let all = ["10.0.0.1:1", "10.0.0.2:1", "10.0.0.3:1"];
        let all @ [left, _, writer] = all.map(|address| address.parse().unwrap());
        let limit = Duration::from_secs(6);
        let mut last = Some(left);
        let dial = |address| async move { Ok(address) };
        let reached = try_each(all.to_vec(), limit, Some(writer), &mut last, dial).await;
        assert_eq!(reached.unwrap(), writer);
    }

    #[tokio::test]
    async fn blocked_write_fails_before_session_expires() {
        let (mut connection, _server) = pair(4500).await;
        let packet = vec![0; 1 << 20];
        let fill = async {
            tokio::time::sleep(Duration::from_secs(2)).await;
            while connection.write(&packet).await.is_ok() {}
        };
        let ended = tokio::time::timeout(Duration::from_millis(4500), fill).await;
        assert!(ended.is_ok());
    }

    #[tokio::test]
    async fn reads_continue_while_write_is_blocked() {
        let (mut connection, mut server) = pair(1500).await;
        server.set_nodelay(true).unwrap();
        let packet = vec![0; 16 << 20];
        let speak = async {
            for _ in 0..20 {
                server.write_all(&[0, 0, 0, 1, 7]).await.unwrap();
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        };
        tokio::select! {
            written = connection.write(&packet) => panic!("{written:?}"),
            () = speak => {}
        }
        assert_eq!(connection.frame().await.unwrap()[..], [7]);
    }
}

//! One connection: connects, does the TLS handshake if wanted, and greets. Then it carries frames in both directions.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use jute::frame::FrameCodec;
use jute::{Buffer, Trailing};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_util::codec::{Decoder, Encoder};

use super::tls::ClientTls;
use crate::net::peer_stream::PeerStream;
use crate::proto::client::{ConnectRequest, ConnectResponse};

/// The longest frame from a server: more than any server's `jute.maxbuffer` in practice.
const FRAME_BYTES_MAX: usize = 256 << 20;

/// The session, as it is presented to the next server.
pub(super) struct Identity {
    pub id: i64,
    pub password: Vec<u8>,
    pub last_zxid: i64,
    pub timeout: Duration,
    pub read_only: bool,
}

/// The server's answer. With a timeout of zero, the session has expired.
pub(super) struct Greeting {
    pub id: i64,
    pub password: Vec<u8>,
    pub timeout: Duration,
    pub read_only: bool,
}

pub(super) struct Connection {
    stream: PeerStream,
    codec: FrameCodec,
    input: BytesMut,
    /// The time limit for a write: the session's timeout.
    write_limit: Duration,
}

impl Connection {
    pub(super) async fn dial(
        (host, port): &(String, u16),
        tls: Option<&Arc<ClientTls>>,
        identity: &Identity,
    ) -> io::Result<(Connection, Greeting)> {
        let tcp = TcpStream::connect((host.as_str(), *port)).await?;
        tcp.set_nodelay(true)?;
        let stream = match tls {
            None => PeerStream::plain(tcp),
            Some(tls) => tls.connect(tcp, host).await?,
        };
        let mut connection = Connection {
            stream,
            codec: FrameCodec::new(FRAME_BYTES_MAX),
            input: BytesMut::new(),
            write_limit: identity.timeout,
        };
        let request = ConnectRequest {
            protocol_version: 0,
            last_zxid_seen: identity.last_zxid,
            time_out: i32::try_from(identity.timeout.as_millis()).unwrap_or(i32::MAX),
            session_id: identity.id,
            passwd: Buffer::from(&identity.password[..]),
            read_only: Trailing(Some(identity.read_only)),
        };
        let request = jute::to_vec(&request).map_err(io::Error::other)?;
        connection.write(&request).await?;
        let answer = connection.frame().await?;
        let answer: ConnectResponse<'_> = jute::from_slice(&answer).map_err(io::Error::other)?;
        let greeting = Greeting {
            id: answer.session_id,
            password: answer.passwd.or_empty().to_vec(),
            timeout: Duration::from_millis(u64::try_from(answer.time_out).unwrap_or(0)),
            read_only: answer.read_only.0.unwrap_or(false),
        };
        connection.write_limit = greeting.timeout;
        Ok((connection, greeting))
    }

    /// The next frame. The future may be dropped without losing anything.
    pub(super) async fn frame(&mut self) -> io::Result<Bytes> {
        loop {
            if let Some(frame) = self.codec.decode(&mut self.input)? {
                return Ok(frame);
            }
            if self.stream.read_buf(&mut self.input).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
    }

    pub(super) async fn write(&mut self, packet: &[u8]) -> io::Result<()> {
        let mut out = BytesMut::new();
        self.codec.encode(packet, &mut out)?;
        let limit = self.write_limit;
        let written = tokio::time::timeout(limit, self.stream.write_all(&out)).await;
        written
            .map_err(|_| io::Error::other(format!("the server took no request for {limit:?}")))?
    }

    pub(super) fn hang_up(self) {
        self.stream.close();
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[tokio::test]
    async fn a_server_that_reads_nothing_is_given_up() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let server = ("127.0.0.1".to_owned(), port);
        let identity = Identity {
            id: 0,
            password: vec![0; 16],
            last_zxid: 0,
            timeout: Duration::from_secs(30),
            read_only: false,
        };
        let greet = async {
            let (mut stream, _) = listener.accept().await.unwrap();
            // The length, the version, the timeout in ms, the session, and an empty password.
            let greeting = jute::to_vec(&(20, 0, 100, 1_i64, 0)).unwrap();
            stream.write_all(&greeting).await.unwrap();
            stream
        };
        let (dialled, _stream) = tokio::join!(Connection::dial(&server, None, &identity), greet);
        let (mut connection, _) = dialled.unwrap();
        let packet = vec![0; 1 << 20];
        let fill = async { while connection.write(&packet).await.is_ok() {} };
        let ended = tokio::time::timeout(Duration::from_secs(10), fill).await;
        assert!(ended.is_ok());
    }
}

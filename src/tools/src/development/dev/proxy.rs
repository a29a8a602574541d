//! The proxy before the client ports. Delays, holds back or drops frames, and never changes or
//! invents one.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::OnceLock;
use std::time::Duration;

use base::ids::SessionId;
use datatree::ops::{self, Write};
use jute::frame::{self, HEADER_LEN};
use net::listener::{self, ACCEPT_RETRY, BACKLOG, Keepalive};
use proto::client::{ConnectRequest, ConnectResponse, ReplyHeader, RequestHeader};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, sleep, sleep_until};

use super::narration::narrate;

/// The longest frame, which is less than the length that a four-letter command or a TLS handshake
/// appears to announce.
const FRAME_BYTES_MAX: usize = 256 << 20;
/// How many responses the proxy queues for each connection. With more responses waiting for the
/// client, the member feels backpressure.
const QUEUED_FRAMES_MAX: usize = 64;

#[derive(Clone, Default)]
pub(super) struct Proxy(watch::Sender<ProxyState>);

#[derive(Default)]
pub(super) struct ProxyState {
    pub delay: Duration,
    /// The pending losses. Each waits for a write at or below its path.
    pub losses: Vec<(Loss, String)>,
    /// The sessions for which nothing passes, not even the client's closing of a connection, and
    /// until when.
    pub cut_until: BTreeMap<SessionId, Instant>,
    /// All sessions that have used the proxy.
    pub seen: BTreeSet<SessionId>,
    /// The open connections, by member and by the client's address. Dropping the sender closes the
    /// connection.
    pub connections: BTreeMap<(u16, SocketAddr), (SessionId, oneshot::Sender<()>)>,
}

#[derive(Clone, Copy, Debug, serde::Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Loss {
    Request,
    Response,
}

impl Proxy {
    pub(super) fn state(&self) -> watch::Ref<'_, ProxyState> {
        self.0.borrow()
    }

    pub(super) fn update<T>(&self, change: impl FnOnce(&mut ProxyState) -> T) {
        self.0.send_modify(|state| drop(change(state)));
    }

    pub(super) fn connected(&self) -> BTreeSet<SessionId> {
        BTreeSet::from_iter(self.state().connections.values().map(|(id, _)| *id))
    }

    /// Closes the connections of these sessions. No frame passes on the present connections of
    /// these sessions after this call.
    pub(super) fn disconnect(&self, ids: &BTreeSet<SessionId>) {
        self.update(|state| state.connections.retain(|_, (id, _)| !ids.contains(id)));
    }

    /// Lets nothing pass for these sessions for some time, and narrates the end.
    pub(super) fn cut(&self, ids: BTreeSet<SessionId>, duration: Duration) {
        let end = Instant::now() + duration;
        self.update(|state| state.cut_until.extend(ids.iter().map(|id| (*id, end))));

        let proxy = self.clone();
        tokio::spawn(async move {
            sleep_until(end).await;
            for id in ids {
                // `heal` or another cut may have come meanwhile.
                if proxy.state().cut_until.get(&id) == Some(&end) {
                    proxy.update(|state| state.cut_until.remove(&id));
                    narrate(format!("session {id} is no longer cut off"));
                }
            }
        });
    }

    pub(super) fn bind(port: u16) -> io::Result<TcpListener> {
        let socket = listener::bind((Ipv4Addr::LOCALHOST, port).into(), BACKLOG, Keepalive::Off)?;
        TcpListener::from_std(socket.into())
    }

    pub(super) async fn accept(self, member_id: u16, backend: SocketAddr, listener: TcpListener) {
        loop {
            match listener.accept().await {
                Ok((client, _)) => {
                    drop(tokio::spawn(self.clone().serve(member_id, backend, client)))
                }
                Err(_) => sleep(ACCEPT_RETRY).await,
            }
        }
    }

    /// Proxies one connection. The handshake tells the session, to which the faults then apply. A
    /// connection that begins with anything else, such as a four-letter command, is copied as it
    /// is.
    async fn serve(
        self,
        member_id: u16,
        backend: SocketAddr,
        mut client: TcpStream,
    ) -> io::Result<()> {
        let key = (member_id, client.peer_addr()?);
        let request = read_frame(&mut client).await?;
        let connect = jute::from_slice::<ConnectRequest<'_>>(&request[HEADER_LEN..]);
        if let Ok(connect) = &connect {
            let mut next = [0];
            tokio::select! {
                biased;
                () = self.hold_while_cut_off(connect.session_id) => {}
                // An abandoned attempt must not take the session from the client's next connection.
                Ok(0) | Err(_) = client.peek(&mut next) => return Ok(()),
            }
        }

        let mut member = TcpStream::connect(backend).await?;
        member.set_nodelay(true)?;
        member.write_all(&request).await?;
        if connect.is_err() {
            tokio::io::copy_bidirectional(&mut client, &mut member).await?;
            return Ok(());
        }

        let response = read_frame(&mut member).await?;
        let granted = jute::from_slice::<ConnectResponse<'_>>(&response[HEADER_LEN..]);
        let session = granted.map_err(io::Error::other)?.session_id;
        client.write_all(&response).await?;

        let (registration, disconnected) = oneshot::channel();
        self.update(|state| state.connections.insert(key, (session, registration)));
        self.update(|state| state.seen.insert(session));

        let relay = Relay {
            proxy: &self,
            session,
            lost_xid: OnceLock::new(),
        };
        let (from_client, to_client) = client.split();
        let (from_member, to_member) = member.split();
        let result = tokio::select! {
            biased;
            _ = disconnected => Ok(()),
            result = relay.responses(from_member, to_client) => result,
            result = relay.requests(from_client, to_member) => result,
        };

        self.update(|state| state.connections.remove(&key));
        // Passes a client's reset on, because members record how a connection ended.
        result.or_else(|_| member.set_zero_linger())
    }

    async fn hold_while_cut_off(&self, session: SessionId) {
        let may_pass = |state: &ProxyState| !state.cut_until.contains_key(&session);
        let _ = self.0.subscribe().wait_for(may_pass).await;
    }
}

/// The two directions of a connection that has a session.
struct Relay<'a> {
    proxy: &'a Proxy,
    session: SessionId,
    /// The request whose response is to be lost.
    lost_xid: OnceLock<i32>,
}

impl Relay<'_> {
    /// Forwards the client's requests to the member. Holds a request while the session is cut off,
    /// and ends the connection in place of a request that is to be lost.
    async fn requests(&self, client: ReadHalf<'_>, mut member: WriteHalf<'_>) -> io::Result<()> {
        let mut client = BufReader::new(client);
        loop {
            let frame = read_frame(&mut client).await;
            self.proxy.hold_while_cut_off(self.session).await;
            let frame = match frame {
                Err(e) if e.kind() == io::ErrorKind::UnexpectedEof => break,
                frame => frame?,
            };

            if let Some(Loss::Request) = self.take_loss(&frame[HEADER_LEN..]) {
                return Ok(());
            }
            if member.write_all(&frame).await.is_err() {
                break;
            }
        }

        // The connection ends after the member's last response.
        let _ = member.shutdown().await;
        std::future::pending().await
    }

    /// Forwards the member's responses after the configured delay, and ends the connection in place
    /// of a response that is to be lost. Receives and sends concurrently, so that the delays of
    /// pipelined responses do not add up.
    async fn responses(&self, member: ReadHalf<'_>, mut client: WriteHalf<'_>) -> io::Result<()> {
        let (queue, mut queued) = mpsc::channel(QUEUED_FRAMES_MAX);
        let receive = async move {
            let mut member = BufReader::new(member);
            while let Ok(frame) = read_frame(&mut member).await
                && let Ok(ReplyHeader { xid, .. }) = jute::read(&mut &frame[HEADER_LEN..])
                && self.lost_xid.get() != Some(&xid)
            {
                let due = Instant::now() + self.proxy.state().delay;
                queue.send((due, frame)).await.map_err(io::Error::other)?;
            }
            io::Result::Ok(())
        };

        let send = async {
            while let Some((due, frame)) = queued.recv().await {
                // A timer would round up to the next millisecond.
                if due > Instant::now() {
                    sleep_until(due).await;
                }
                self.proxy.hold_while_cut_off(self.session).await;
                client.write_all(&frame).await?;
            }
            Ok(())
        };

        tokio::try_join!(receive, send).map(drop)
    }

    /// Takes the oldest pending loss that applies to this request. A connection suffers at most
    /// one.
    fn take_loss(&self, mut request: &[u8]) -> Option<Loss> {
        let header: RequestHeader = jute::read(&mut request).ok()?;
        let write = Write::of(header.op)?;

        let applies = |(_, top): &(Loss, String)| {
            let is_below = |path: &str| !path.is_empty() && client::path::is_within(path, top);
            match write {
                Write::Multi => ops::any_path(request, is_below),
                _ => is_below(ops::leading_path(request)),
            }
        };
        let index = self.proxy.state().losses.iter().position(applies)?;
        let loss = self.proxy.state().losses[index].0;

        self.lost_xid.set(header.xid).ok()?;
        self.proxy.update(|state| state.losses.remove(index));
        Some(loss)
    }
}

/// A frame with its length prefix. Four bytes that are no valid length are returned alone, for the
/// member to judge.
async fn read_frame(from: &mut (impl AsyncRead + Unpin)) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; HEADER_LEN];
    from.read_exact(&mut bytes).await?;
    if let Ok(Some(length)) = frame::length(&bytes, FRAME_BYTES_MAX)
        && from.take(length as u64).read_to_end(&mut bytes).await? < length
    {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    Ok(bytes)
}

//! The member's side of quorum connections: accepted as a leader, opened as a learner.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use base::ids::{ServerId, Zxid};
use base::injected_bug::{InjectedBug, is_enabled};
use base::locks::Mutex;
use base::timestamp::wall_ms;
use bytes::BytesMut;
use datatree::ops;
use net::peer_stream::{PeerStream, is_probe};
use net::quorum::{self, Events, Link};
use net::slots::ConnectionSlot;
use pipeline::prep::Wake;
use pipeline::role::Role;
use proto::quorum::{PacketKind, QuorumPacket};
use tokio::io::AsyncReadExt;
use tokio::net::{TcpListener, TcpStream};
use zab::{Input, Status};

use crate::jitter::random_below;
use crate::metrics::Heard;
use crate::{Core, DeferredAction, QuorumPeer};

/// Retry delay for binding the port.
const LISTEN_PAUSE: Duration = Duration::from_millis(100);

/// A learner gets a snapshot when missing more log bytes than both this limit and the size of the tree.
pub(super) const HISTORY_BYTES_MAX: u64 = 64 << 20;

/// Backpressure for a syncing learner: the link is not read while more bytes than this wait for the disk.
pub(super) const JOINING_BYTES_MAX: usize = 16 << 20;

/// The task that accepts learners, and its addresses.
pub(super) struct Accepting {
    addresses: Vec<(String, u16)>,
    task: tokio::task::AbortHandle,
}

impl QuorumPeer {
    /// Opens the quorum port before a new leader does anything else, and closes the port when this server stops
    /// leading.
    pub(super) fn change_role(self: &Arc<Self>, core: &mut Core) {
        let accepting = core.accepting.take().map(|accepting| accepting.task);
        for task in [accepting, core.dialing.take()].into_iter().flatten() {
            task.abort();
        }
        self.listen(core);
    }

    /// Listens on the addresses of the committed configuration. A leader listens for all learners. A serving follower
    /// listens for observers, on a port that is the same across the ensemble. Call this when the role or configuration
    /// changes.
    pub(super) fn listen(self: &Arc<Self>, core: &mut Core) {
        let port = match core.peer.status() {
            Status::Leading => None,
            Status::Following(_) if core.peer.serving().is_some() => {
                match self.settings.observer_master_port {
                    None => return,
                    port => port,
                }
            }
            _ => return,
        };
        let Some(own) = core.peer.committed_config().servers.get(&self.settings.id) else {
            return;
        };
        let own = own.addresses.iter();
        let mut addresses: Vec<(String, u16)> = own
            .map(|a| (a.host.clone(), port.unwrap_or(a.quorum_port)))
            .collect();
        addresses.dedup();
        let before = core
            .accepting
            .take_if(|before| before.addresses != addresses);
        if core.accepting.is_some() {
            return;
        }
        if let Some(before) = before {
            before.task.abort();
        }
        let (member, all) = (self.clone(), addresses.clone());
        let task = self.runtime.spawn(async move {
            let mut accepting = tokio::task::JoinSet::new();
            for (host, port) in all {
                let member = member.clone();
                accepting.spawn(async move {
                    let listener = member.listener(&host, port).await;
                    member.accept(listener).await;
                });
            }
            while accepting.join_next().await.is_some() {}
        });
        core.accepting = Some(Accepting {
            addresses,
            task: task.abort_handle(),
        });
    }

    /// Retries until successful or aborted, because an unreachable leader is useless.
    async fn listener(&self, host: &str, port: u16) -> TcpListener {
        let on_all = self.settings.listen_on_all_addresses;
        for attempt in 1_u64.. {
            match quorum::listen(host, port, on_all).await {
                Ok(listener) => return listener,
                // Ignore the first failure: the previous role's listener may still be closing.
                Err(e) if attempt == 2 => {
                    tracing::error!("cannot listen for learners on {host}:{port}, retrying: {e}");
                }
                Err(_) => {}
            }
            tokio::time::sleep(LISTEN_PAUSE).await;
        }
        unreachable!("the loop retries forever")
    }

    async fn accept(self: Arc<Self>, listener: TcpListener) {
        quorum::accept(listener, &self.inbound, |stream, remote, slot| {
            let member = self.clone();
            self.runtime.spawn(async move {
                if let Err(e) = member.serve(stream, remote, slot).await {
                    tracing::warn!("closing the connection of a learner at {remote}: {e}");
                }
            });
        })
        .await;
    }

    /// Runs a learner's link, once the TLS handshake and authentication are done and the first bytes have arrived.
    async fn serve(
        self: &Arc<Self>,
        stream: TcpStream,
        remote: SocketAddr,
        slot: ConnectionSlot,
    ) -> io::Result<()> {
        let settings = &self.settings;
        let hear = async {
            if is_probe(&stream).await {
                Ok(None)
            } else {
                self.hear(stream, remote).await.map(Some)
            }
        };
        let Some((stream, received)) = slot.wait(settings.handshake_limit, hear).await? else {
            tracing::debug!(
                "{remote} connected to the quorum port and disconnected without sending data"
            );
            return Ok(());
        };
        let learner = self.inbound.enter(remote)?;
        drop(slot);
        let events = Arc::new(Inbound(self.clone()));
        let limits = settings.link_limits;
        self.transport
            .run(stream, received, remote, events, limits, Some(learner))
            .await;
        Ok(())
    }

    /// Performs the TLS handshake and authentication, then waits for the start of the learner's first packet.
    async fn hear(
        &self,
        stream: TcpStream,
        remote: SocketAddr,
    ) -> io::Result<(PeerStream, BytesMut)> {
        let mut stream = self.settings.security.accepted(stream).await?;
        let mut received = BytesMut::new();
        if let Some(auth) = &self.settings.auth {
            received = auth.ask(&mut stream, received, remote).await?;
        }
        if received.is_empty() && stream.read_buf(&mut received).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        Ok((stream, received))
    }

    async fn connect(&self, hosts: &[(String, u16)]) -> io::Result<(PeerStream, SocketAddr)> {
        let settings = &self.settings;
        let dialled = quorum::dial(hosts, &settings.dialling, &settings.security);
        let (mut stream, remote) = dialled.await?;
        self.prove(&mut stream, hosts, remote).await?;
        Ok((stream, remote))
    }

    /// Authenticates this member to the member with these addresses, if required.
    pub(super) async fn prove(
        &self,
        stream: &mut PeerStream,
        hosts: &[(String, u16)],
        remote: SocketAddr,
    ) -> io::Result<()> {
        match (&self.settings.auth, hosts.last()) {
            (Some(auth), Some((host, _))) => {
                within(
                    self.settings.handshake_limit,
                    auth.prove(stream, host, remote),
                )
                .await
            }
            _ => Ok(()),
        }
    }

    pub(super) fn dial(self: &Arc<Self>, core: &mut Core, leader: ServerId) {
        if let Some(task) = core.dialing.take() {
            task.abort();
        }
        let Some(line) = core.peer.committed_config().servers.get(&leader) else {
            tracing::warn!("server {leader} leads, but is not in the configuration");
            let member = self.clone();
            self.runtime
                .spawn(async move { member.input(Input::Unreachable(leader)) });
            return;
        };
        let of_leader: Vec<(String, u16)> = line
            .addresses
            .iter()
            .map(|a| (a.host.clone(), a.quorum_port))
            .collect();
        let masters = self.masters(core);
        let member = self.clone();
        let is_observer = core.peer.is_observer();
        // The previous role may still have much to apply. A snapshot must not overtake that work: the old clients would
        // see the new tree, and their watches would miss the changes in between.
        let (done, last_role_ends) = tokio::sync::oneshot::channel();
        core.deferred.push_back(DeferredAction::Report(done));
        let task = self.runtime.spawn(async move {
            let settings = &member.settings;
            // Add jitter: many observers may have lost the same leader at once.
            let pause = if is_observer {
                random_below(settings.observer_reconnect_ms_max)
            } else {
                0
            };
            let pause = Duration::from_millis(pause);
            tokio::time::sleep(pause).await;
            let _ = last_role_ends.await;
            member.disk_is_ready().await;
            // A follower that serves this observer is known only by its address.
            let server = masters.is_none().then_some(leader);
            let connected = match masters {
                Some(masters) => member.connect_to_one(masters).await,
                None => member.connect(&of_leader).await,
            };
            match connected {
                Ok((stream, remote)) => {
                    // A separate task, because the link outlives the connection attempt.
                    let runtime = member.runtime.clone();
                    runtime.spawn(async move {
                        let events = Arc::new(Outbound {
                            member: member.clone(),
                            leader,
                            server,
                            heard: Mutex::default(),
                        });
                        let limits = member.settings.link_limits;
                        let received = BytesMut::new();
                        member
                            .transport
                            .run(stream, received, remote, events, limits, None)
                            .await;
                    });
                }
                Err(e) => {
                    tracing::warn!("cannot reach the leader, server {leader}: {e}");
                    member.input(Input::Unreachable(leader));
                }
            }
        });
        core.dialing = Some(task.abort_handle());
    }

    fn up(self: &Arc<Self>, link: &Arc<Link>, input: Input) {
        self.links.lock().insert(link.id, link.clone());
        self.close_if_leaving(link);
        self.input(input);
    }

    fn packets(self: &Arc<Self>, link: &Arc<Link>, packets: &mut Vec<QuorumPacket>) {
        let packets = packets.drain(..);
        self.inputs(packets.map(|packet| Input::Packet(link.id, packet)));
    }

    /// Reports a learner at `zxid` as far behind if the DIFF would be too large. A Java learner holds the whole DIFF in
    /// memory.
    #[cold]
    fn check_diff_size(self: &Arc<Self>, zxid: Zxid) {
        if self.log.bytes_from(zxid.0) > HISTORY_BYTES_MAX.max(self.state.tree_bytes()) {
            self.input(Input::FarBehind(zxid));
        }
    }

    fn down(self: &Arc<Self>, link: &Arc<Link>, closing: Duration) {
        let closing = closing.as_millis() as i64;
        self.pipeline
            .stats
            .metrics
            .socket_closing_time
            .record(closing);
        self.links.lock().remove(&link.id);
        self.input(Input::Down(link.id));
    }
}

pub(super) async fn within<T>(
    time: Duration,
    work: impl Future<Output = io::Result<T>>,
) -> io::Result<T> {
    match tokio::time::timeout(time, work).await {
        Ok(done) => done,
        Err(_) => Err(io::Error::new(
            io::ErrorKind::TimedOut,
            "the handshake timed out",
        )),
    }
}

/// Event handler for a connection from a learner.
struct Inbound(Arc<QuorumPeer>);

impl Events for Inbound {
    fn up(&self, link: &Arc<Link>) {
        self.0.up(link, Input::Accepted(link.id));
    }

    fn packets(&self, link: &Arc<Link>, packets: &mut Vec<QuorumPacket>) -> Result<(), String> {
        let has_many = |packet: &QuorumPacket| packet.ids().len() > 1024;
        if is_enabled(InjectedBug::ManyIdentities) && packets.iter().any(has_many) {
            return Err("too many identities".to_owned());
        }
        // A learner waits for the response to ACKEPOCH, so that packet is always the last.
        if let Some(last) = packets.last()
            && last.kind == PacketKind::ACKEPOCH
        {
            self.0.check_diff_size(Zxid(last.zxid));
        }
        keep_last_acks(packets);
        self.0.packets(link, packets);
        Ok(())
    }

    fn part(&self, link: &Arc<Link>) {
        self.0.input(Input::Heard(link.id));
    }

    fn snapshot(&self, _: &Arc<Link>, _: &mut BytesMut) -> Result<bool, String> {
        Err("a learner sent a snapshot".to_owned())
    }

    fn down(&self, link: &Arc<Link>, closing: Duration) {
        self.0.down(link, closing);
    }
}

/// Event handler for the connection to the leader.
struct Outbound {
    member: Arc<QuorumPeer>,
    leader: ServerId,
    /// The id of the server at the other end. `None` if that is a follower that serves observers.
    server: Option<ServerId>,
    /// For latency metrics and the clock skew warning.
    heard: Mutex<Heard>,
}

impl Outbound {
    #[cold]
    fn warn_of_clock_skew(&self, ms: i64) {
        let leader = self.leader;
        let (seconds, how) = (
            ms.unsigned_abs() / 1000,
            if ms < 0 { "behind" } else { "ahead of" },
        );
        tracing::warn!(
            "this server's clock is {seconds} s {how} that of server {leader}, the leader: synchronise them, as by NTP"
        );
    }
}

impl Events for Outbound {
    fn up(&self, link: &Arc<Link>) {
        if let Some(server) = self.server {
            link.belongs_to(server);
        }
        self.member.up(link, Input::Connected(self.leader, link.id));
    }

    fn packets(&self, link: &Arc<Link>, packets: &mut Vec<QuorumPacket>) -> Result<(), String> {
        for packet in &*packets {
            check(packet).map_err(|wrong| {
                let zxid = Zxid(packet.zxid);
                format!(
                    "server {} sent {} {zxid}: {wrong}",
                    self.leader, packet.kind
                )
            })?;
        }
        let upstream = self
            .member
            .upstream
            .read()
            .as_ref()
            .map(|upstream| upstream.id);
        if upstream == Some(link.id) {
            let metrics = &self.member.pipeline.stats.metrics;
            let skew = self.heard.lock().packets(packets, wall_ms(), metrics);
            if let Some(ms) = skew {
                self.warn_of_clock_skew(ms);
            }
        }
        self.member.read_leader_extensions(packets);
        self.member.snapshot.read_announcement(packets);
        self.member.packets(link, packets);
        if is_enabled(InjectedBug::LinkWaitsForDisk) {
            self.member.pipeline.sync.schedule_flush(Wake::WriteHere);
        }
        Ok(())
    }

    fn part(&self, link: &Arc<Link>) {
        self.member.input(Input::Heard(link.id));
    }

    fn snapshot(&self, link: &Arc<Link>, bytes: &mut BytesMut) -> Result<bool, String> {
        self.member.snapshot.push(link.id, bytes)
    }

    fn has_space(&self) -> bool {
        let pipeline = &self.member.pipeline;
        // The other half is for the groups that are logged but not yet applied.
        let budget = pipeline.settings().memory.outstanding.limit() / 2;
        let bytes_max = match pipeline.role() {
            // Pings arrive behind the proposals in the socket, so a serving learner reads as far as its memory allows.
            Role::Learner => budget,
            _ => budget.min(JOINING_BYTES_MAX),
        };
        pipeline.sync.received_bytes() <= bytes_max && !self.member.snapshot.awaits_release()
    }

    fn down(&self, link: &Arc<Link>, closing: Duration) {
        self.member.down(link, closing);
    }
}

/// Keeps only the last of consecutive ACKs. Zxids increase, so the last one covers the others.
fn keep_last_acks(packets: &mut Vec<QuorumPacket>) {
    let is_ack =
        |packet: &QuorumPacket| packet.kind == PacketKind::ACK && Zxid(packet.zxid).counter() > 0;
    packets.dedup_by(|next, kept| {
        let are_both = is_ack(next) && is_ack(kept);
        if are_both {
            std::mem::swap(next, kept);
        }
        are_both
    });
}

/// Validates the transaction in a leader's packet, because the transaction is later logged and applied unchecked.
fn check(packet: &QuorumPacket) -> Result<(), String> {
    let activated;
    let txn = match packet.kind {
        PacketKind::PROPOSAL | PacketKind::INFORM => packet.data_or_empty(),
        PacketKind::INFORMANDACTIVATE => {
            let parts = packet.designated_leader();
            activated = parts.map_err(|e| e.to_string())?.1;
            &activated[..]
        }
        _ => return Ok(()),
    };
    ops::validate(Zxid(packet.zxid), txn).map_err(|e| e.to_string())
}

#[cfg(test)]
pub(super) mod tests {
    use proto::txn::{ErrorTxn, TxnHeader};
    use proto::{ErrorCode, OpCode};

    use super::*;

    const ZXID: i64 = 0x2_0000_0001;

    /// A transaction that changes nothing.
    pub(in super::super) fn txn(zxid: i64) -> Vec<u8> {
        let header = TxnHeader {
            client_id: 1,
            cxid: 2,
            zxid,
            time: 3,
            op: OpCode::ERROR,
        };
        let mut bytes = jute::to_vec(&header).expect("it fits");
        let err = ErrorCode::NO_NODE;
        bytes.extend(jute::to_vec(&ErrorTxn { err }).expect("it fits"));
        bytes
    }

    #[test]
    fn consecutive_acks_are_coalesced() {
        let new_leader = Zxid::new(base::ids::Epoch(2), 0).0;
        let packet = |(kind, zxid)| QuorumPacket::new(kind, zxid);
        let came = [
            (PacketKind::ACK, new_leader),
            (PacketKind::ACK, ZXID),
            (PacketKind::ACK, ZXID + 1),
            (PacketKind::PING, ZXID),
            (PacketKind::ACK, ZXID + 2),
        ];
        let mut packets: Vec<QuorumPacket> = came.into_iter().map(packet).collect();
        keep_last_acks(&mut packets);
        let kept = [came[0], came[2], came[3], came[4]];
        assert_eq!(packets, kept.map(packet));
    }

    #[test]
    fn proposal_must_hold_a_valid_transaction_with_its_zxid() {
        let good = txn(ZXID);
        let cases = [
            (&good[..], ""),
            (&[], "header cannot be read"),
            (&good[..31], "header cannot be read"),
            (&good[..33], "cannot be read: the input ends"),
            (&txn(ZXID + 1), "header has zxid 0x200000002"),
        ];
        for (bytes, wrong) in cases {
            for kind in [PacketKind::PROPOSAL, PacketKind::INFORM] {
                let packet = QuorumPacket::with_data(kind, ZXID, bytes.to_vec());
                let said = check(&packet).err().unwrap_or_default();
                assert!(
                    said.contains(wrong) && said.is_empty() == wrong.is_empty(),
                    "{said}"
                );
            }
            let kind = PacketKind::INFORMANDACTIVATE;
            let packet = QuorumPacket::with_designated_leader(kind, ZXID, 1, bytes);
            assert_eq!(check(&packet).is_ok(), wrong.is_empty());
        }
        let without_leader = QuorumPacket::with_data(PacketKind::INFORMANDACTIVATE, ZXID, vec![1]);
        assert!(check(&without_leader).is_err());
        assert_eq!(check(&QuorumPacket::new(PacketKind::COMMIT, ZXID)), Ok(()));
    }
}

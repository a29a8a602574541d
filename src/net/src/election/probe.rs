//! Tries whether a member could open new connections to another, and disturbs none that exist.
//!
//! No probe sends a greeting, which would replace the election connection. At the election port a
//! probe is a status query, and at the quorum port a connection without data. A **rehearsal**
//! begins with [`REHEARSAL`] in plaintext. The other member echoes that, and then accepts a status
//! query with the TLS and SASL settings of its next start. Those settings are not in force yet, so
//! the response tells only that they have accepted the query.
//!
//! Java logs an error for every probe, so probe only members that have
//! [offered it](ElectionNet::accepts_probes).

use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use base::ids::ServerId;
use bytes::BytesMut;
use proto::election::{QUESTION, REHEARSAL};
use proto::membership::{Membership, PeerAddress};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::{ElectionNet, ElectionNetConfig, Shared, ask};
use crate::reach::Tries;
use crate::{names, within};

const ACCEPTED: &str = "accepted";
/// The least time for a probe of one address, because `cnxTimeout` need not allow for TLS and SASL.
const TIMEOUT_MIN: Duration = Duration::from_secs(5);

/// Reads the settings of this member's next start. Yields `None` if the member would not start.
pub type NextSettings =
    dyn Fn() -> Pin<Box<dyn Future<Output = Option<Arc<ElectionNetConfig>>> + Send>> + Send + Sync;

impl ElectionNet {
    /// Sets the callback for rehearsals. Call before the first election.
    pub fn rehearse_with(&self, settings: Box<NextSettings>) {
        let is_first = self.shared.next_settings.set(settings).is_ok();
        assert!(is_first, "the callback for rehearsals is set only once");
    }

    /// Whether this member answers rehearsals, and so may be probed.
    pub fn accepts_probes(&self) -> bool {
        self.shared.next_settings.get().is_some()
    }

    /// The settings in force, for probing the members of `committed`.
    pub fn running_settings(&self, committed: Membership) -> ElectionNetConfig {
        ElectionNetConfig {
            committed,
            ..self.shared.config.clone()
        }
    }
}

impl ElectionNetConfig {
    /// Returns the member's response to a status query.
    pub async fn probe_election_port(&self, member: ServerId) -> io::Result<String> {
        let addresses = Vec::from_iter(self.listed(member).map(PeerAddress::election));
        let query = ask::exchange(self, &addresses, QUESTION, "");
        within(self.probe_timeout(member), query).await
    }

    /// Tries to open a TCP connection to the member's quorum port. Only a leader listens there, so
    /// the other members refuse the connection. Of the errors at several addresses a refusal wins,
    /// which shows that packets arrive.
    pub async fn probe_quorum_port(&self, member: ServerId) -> io::Result<()> {
        let addresses = Vec::from_iter(self.listed(member).map(PeerAddress::quorum));
        let check = self.reachability_check;
        let mut tries = Tries::begin(&addresses, self.family, check, self.connect_timeout).await;

        let mut best = io::Error::from(io::ErrorKind::NotFound);
        while let Some((_, connected)) = tries.next().await {
            match connected {
                Ok(_) => return Ok(()),
                Err(_) if best.kind() == io::ErrorKind::ConnectionRefused => {}
                Err(error) => best = error,
            }
        }
        Err(best)
    }

    /// Tries whether the member would accept this one after the member's restart. Returns `None` if
    /// the rehearsal does not begin, as behind a proxy that passes only TLS.
    pub async fn rehearse(&self, member: ServerId) -> Option<io::Result<()>> {
        let addresses = Vec::from_iter(self.listed(member).map(PeerAddress::election));
        let check = self.reachability_check;
        let mut tries = Tries::begin(&addresses, self.family, check, self.connect_timeout).await;

        let mut outcome = None;
        // As in an election, one address that works is enough.
        while !matches!(outcome, Some(Ok(())))
            && let Some((address, connected)) = tries.next().await
        {
            if let Ok(tcp) = connected {
                outcome = Some(self.rehearse_at(member, address, tcp).await?);
            }
        }
        outcome
    }

    /// Runs a rehearsal on one connection. Returns `None` if the member does not echo
    /// [`REHEARSAL`], and otherwise whether the member has accepted the query.
    async fn rehearse_at(
        &self,
        member: ServerId,
        address: &str,
        mut tcp: TcpStream,
    ) -> Option<io::Result<()>> {
        let mut echo = [0; REHEARSAL.len()];
        tcp.write_all(&REHEARSAL).await.ok()?;
        let limit = self.probe_timeout(member);
        within(limit, tcp.read_exact(&mut echo)).await.ok()?;
        if echo != REHEARSAL {
            return None;
        }

        let response = within(limit, ask::converse(self, address, tcp, QUESTION, "")).await;
        Some(response.and_then(|response| match &*response {
            ACCEPTED => Ok(()),
            _ => Err(io::ErrorKind::UnexpectedEof.into()),
        }))
    }

    /// Whether a new process, which remembers no addresses, would find the member.
    pub async fn resolves(&self, member: ServerId) -> bool {
        for address in self.listed(member) {
            if self.resolve(address).await.is_ok() {
                return true;
            }
        }
        false
    }

    /// Fails if a new process could listen at none of the hosts of its own line.
    pub async fn check_own_hosts(&self) -> io::Result<()> {
        if self.listen_on_all_addresses {
            return Ok(());
        }

        let mut outcome = Ok(());
        for address in self.listed(self.id) {
            let resolved = self.resolve(address).await;
            outcome = resolved.and_then(|found| UdpSocket::bind(&*found).map(drop));
            if outcome.is_ok() {
                break;
            }
        }
        outcome
    }

    async fn resolve(&self, address: &PeerAddress) -> io::Result<Vec<SocketAddr>> {
        within(self.connect_timeout, names::look_up_afresh(&address.host)).await
    }

    /// The member's addresses in the committed configuration.
    fn listed(&self, member: ServerId) -> std::slice::Iter<'_, PeerAddress> {
        let line = self.committed.servers.get(&member);
        line.map_or_default(|line| line.addresses.iter())
    }

    fn probe_timeout(&self, member: ServerId) -> Duration {
        self.connect_timeout.max(TIMEOUT_MIN) * self.listed(member).len() as u32
    }
}

/// Whether the connection begins with [`REHEARSAL`]. Consumes nothing.
pub(super) async fn is_rehearsal(tcp: &TcpStream) -> bool {
    let mut first = [0; REHEARSAL.len()];
    tcp.peek(&mut first).await.is_ok() && first == REHEARSAL
}

/// Answers a rehearsal: echoes [`REHEARSAL`], accepts a query with the TLS and SASL settings of
/// this member's next start, and responds with [`ACCEPTED`]. Closes the connection without an echo
/// if those settings are not available.
pub(super) async fn answer_rehearsal(
    shared: &Shared,
    mut tcp: TcpStream,
    remote: SocketAddr,
) -> io::Result<()> {
    let Some(read_settings) = shared.next_settings.get() else {
        return Ok(());
    };
    let Some(next) = read_settings().await else {
        return Ok(());
    };

    tcp.read_exact(&mut [0; REHEARSAL.len()]).await?;
    tcp.write_all(&REHEARSAL).await?;

    let mut stream = next.security.accepted_quietly(tcp).await?;
    let mut read = BytesMut::with_capacity(256);
    while read.len() < QUESTION.len() && stream.read_buf(&mut read).await? > 0 {}
    let rest = read.strip_prefix(&QUESTION);
    let rest = rest.ok_or_else(|| io::Error::other("the query is not understood"))?;
    if let Some(auth) = &next.auth {
        auth.authenticate_peer_quietly(&mut stream, rest.into(), remote)
            .await?;
    }

    stream.write_all(ACCEPTED.as_bytes()).await?;
    stream.hang_up(next.handshake_timeout).await;
    Ok(())
}

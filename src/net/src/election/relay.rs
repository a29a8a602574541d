//! Carries a request from one member to another, and the response back. Java has no counterpart.
//!
//! Unless members authenticate, anybody can connect to the election port and claim any id. So a member never takes a
//! request from an inbound connection. The sender offers a ticket, and the receiver fetches the request from the
//! address that its own configuration has for the sender:
//!
//! ```text
//! sender --- OFFER, ticket ---> receiver
//! sender <-- FETCH, ticket ---- receiver    on a second connection
//! sender --- request ---------> receiver    on the second connection
//! sender <-- response --------- receiver
//! ```
//!
//! A ticket is random and valid once, so a stranger can neither make one up nor replay one. Both connections use TLS
//! and SASL if elections do. An inbound connection holds a handshake slot to its end, and no thread.

use std::collections::HashMap;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;

use base::ids::ServerId;
use base::locks::Mutex;
use bytes::{Buf, BytesMut};
use proto::election::{FETCH, OFFER};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::ask::exchange;
use super::{ElectionNet, Shared};
use crate::denied;
use crate::peer_stream::PeerStream;

/// [`OFFER`] or [`FETCH`], the sender's id, and the ticket.
const MESSAGE_BYTES: usize = 32;
/// Limit on a request, and on a response.
const PAYLOAD_BYTES_MAX: u64 = 8 << 20;

/// Executes another member's request, and returns the response.
pub type Executor = dyn Fn(Vec<u8>) -> Pin<Box<dyn Future<Output = Vec<u8>> + Send>> + Send + Sync;

/// This member's requests that wait to be fetched, by ticket.
pub(super) type Offers = Mutex<HashMap<u128, Vec<u8>>>;

/// Withdraws the request on drop.
struct Offer<'a> {
    offers: &'a Offers,
    ticket: u128,
}

impl Drop for Offer<'_> {
    fn drop(&mut self) {
        self.offers.lock().remove(&self.ticket);
    }
}

impl ElectionNet {
    pub fn execute_relayed_with(&self, executor: Arc<Executor>) {
        let is_first = self.shared.executor.set(executor).is_ok();
        assert!(is_first, "the executor is set only once");
    }

    /// Has a configured member execute the request. The caller must apply a timeout, and limit concurrent calls.
    pub async fn relay(&self, member: ServerId, request: Vec<u8>) -> io::Result<Vec<u8>> {
        let mut random = [0; 16];
        getrandom::fill(&mut random).map_err(|e| io::Error::other(e.to_string()))?;
        let ticket = u128::from_be_bytes(random);
        let offers = &self.shared.offers;
        offers.lock().insert(ticket, request);
        let _offer = Offer { offers, ticket };
        send(&self.shared, member, OFFER, ticket).await
    }
}

async fn send(shared: &Shared, to: ServerId, kind: [u8; 8], ticket: u128) -> io::Result<Vec<u8>> {
    let id = shared.config.id.0.to_be_bytes();
    let message = [&kind[..], &id, &ticket.to_be_bytes()].concat();
    let addresses = shared.configs.lock().addresses(to);
    let payload = exchange(&shared.config, &addresses, &message, PAYLOAD_BYTES_MAX).await?;
    if payload.is_empty() {
        return Err(denied(format!("server {to} refused a relayed request")));
    }
    Ok(payload)
}

/// Responds to the [`OFFER`] or [`FETCH`] at the start of `read`.
pub(super) async fn answer(
    shared: &Shared,
    mut stream: PeerStream,
    mut read: BytesMut,
    remote: SocketAddr,
) -> io::Result<()> {
    while read.len() < MESSAGE_BYTES {
        if stream.read_buf(&mut read).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    let is_offer = read.split_to(OFFER.len()) == OFFER[..];
    let sender = ServerId(read.get_i64());
    let ticket = read.get_u128();
    if let Some(auth) = &shared.config.auth {
        auth.ask(&mut stream, read, remote).await?;
    }
    let payload = match shared.executor.get() {
        Some(execute) if is_offer => execute(send(shared, sender, FETCH, ticket).await?).await,
        _ if is_offer => Vec::new(),
        _ => shared.offers.lock().remove(&ticket).unwrap_or_default(),
    };
    stream.write_all(&payload).await?;
    stream.hang_up(shared.config.handshake_timeout).await;
    Ok(())
}

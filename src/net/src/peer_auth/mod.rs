//! SASL authentication between members, before any packet is sent on a connection.
//!
//! The dialling side proves its identity, to the accepting side. The exchange is the same on the
//! election port and on quorum ports. Knows the wire format, not what the connection is for.
//! Corresponds to Java's `SaslQuorumAuthLearner` and `SaslQuorumAuthServer`.

mod kerberos;

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use bytes::{Buf, BytesMut};
use proto::quorum::QuorumAuthPacket;
use security::sasl::digest_md5::{Client, Refusal, Server, Service};
use security::sasl::{Accounts, Login, gssapi, nonce};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

pub use self::kerberos::{KerberosLearner, KerberosServer, MemberHosts};
use crate::denied;

/// Active Directory's limit for a Kerberos token, whose ticket lists the groups of the principal.
const TOKEN_BYTES_MAX: usize = 48_000;
const HEADER_BYTES: usize = 16;

pub trait Stream: AsyncRead + AsyncWrite + Unpin {}

impl<S: AsyncRead + AsyncWrite + Unpin> Stream for S {}

/// How this member authenticates to other members, and how other members authenticate to this one.
#[derive(Clone, Debug)]
pub struct PeerAuth {
    /// `None`: this member does not authenticate (`quorum.auth.learnerRequireSasl`).
    pub learner: Option<LearnerMechanism>,
    pub server: ServerMechanism,
    /// Members that do not authenticate are rejected (`quorum.auth.serverRequireSasl`).
    pub is_required: bool,
    pub hosts: Arc<MemberHosts>,
}

#[derive(Clone, Debug)]
pub enum LearnerMechanism {
    DigestMd5(Login),
    Gssapi(Arc<KerberosLearner>),
}

#[derive(Clone, Debug)]
pub enum ServerMechanism {
    DigestMd5(Accounts),
    Gssapi(Arc<KerberosServer>),
}

#[derive(Debug, thiserror::Error)]
enum AuthError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Refusal(#[from] Refusal),
    #[error(transparent)]
    Gssapi(#[from] gssapi::Refusal),
    #[error(
        "{0} is not authorized: a member's principal must have the host of a server.N line, as in name/host@REALM"
    )]
    NotMember(String),
    #[error("{0}")]
    Protocol(&'static str),
}

/// A message of the exchange. A null token counts as empty.
struct Message {
    status: i32,
    token: Vec<u8>,
}

impl PeerAuth {
    pub fn uses_digest_md5(&self) -> bool {
        matches!(self.learner, Some(LearnerMechanism::DigestMd5(_)))
            || matches!(self.server, ServerMechanism::DigestMd5(_))
    }

    /// Authenticates after connecting to `host`. Nothing may be sent on the stream before this is
    /// done.
    pub async fn prove(
        &self,
        stream: &mut impl Stream,
        host: &str,
        remote: SocketAddr,
    ) -> io::Result<()> {
        self.prove_quietly(stream, host, remote).await?;
        if self.learner.is_some() {
            tracing::info!(
                "Successfully completed the authentication using SASL. server addr: {remote}, status: SUCCESS"
            );
        }
        Ok(())
    }

    /// As [`PeerAuth::prove`], without a line in the log.
    pub(crate) async fn prove_quietly(
        &self,
        stream: &mut impl Stream,
        host: &str,
        remote: SocketAddr,
    ) -> io::Result<()> {
        let Some(learner) = &self.learner else {
            tracing::debug!("Skipping SASL authentication as quorum.auth.learnerRequireSasl=false");
            return Ok(());
        };

        let proved = match learner {
            LearnerMechanism::DigestMd5(login) => respond_to_challenge(stream, login).await,
            LearnerMechanism::Gssapi(learner) => {
                learner
                    .initiate(stream, &self.hosts, host, remote.ip())
                    .await
            }
        };

        if let Err(error) = proved {
            let why = format!("SASL authentication against server addr {remote} failed: {error}");
            return Err(denied(why));
        }
        Ok(())
    }

    /// Authenticates the peer after accepting. `read` holds bytes that were already read. Returns
    /// any bytes that follow the exchange.
    pub async fn authenticate_peer(
        &self,
        stream: &mut impl Stream,
        mut read: BytesMut,
        remote: SocketAddr,
    ) -> io::Result<BytesMut> {
        let outcome = self.exchange_as_server(stream, &mut read, remote).await;
        self.admit(&outcome)?;

        match outcome {
            Ok(Some(user)) => tracing::info!(
                "Successfully completed the authentication using SASL. learner addr: {remote}, user: {user}"
            ),
            Ok(None) => {}
            Err(error) => tracing::warn!(
                "Maintaining learner connection despite SASL authentication failure. learner addr: {remote}, \
                 quorum.auth.serverRequireSasl: false: {error}"
            ),
        }
        Ok(read)
    }

    /// As [`PeerAuth::authenticate_peer`], without a line in the log.
    pub(crate) async fn authenticate_peer_quietly(
        &self,
        stream: &mut impl Stream,
        mut read: BytesMut,
        remote: SocketAddr,
    ) -> io::Result<BytesMut> {
        self.admit(&self.exchange_as_server(stream, &mut read, remote).await)?;
        Ok(read)
    }

    /// Decides whether the connection may go on after an exchange. A failed or skipped exchange is
    /// an error only if authentication is required.
    fn admit(&self, outcome: &Result<Option<String>, AuthError>) -> io::Result<()> {
        match outcome {
            Ok(None) if self.is_required => Err(denied(
                "Learner not trying to authenticate and authentication is required",
            )),
            Err(error) if self.is_required => Err(denied(format!(
                "Failed to authenticate using SASL: {error}"
            ))),
            _ => Ok(()),
        }
    }

    /// Runs the accepting side of the exchange. Returns the authenticated user, or `None` if the
    /// peer skips the exchange. On failure, sends an error status to the peer.
    async fn exchange_as_server(
        &self,
        stream: &mut impl Stream,
        read: &mut BytesMut,
        remote: SocketAddr,
    ) -> Result<Option<String>, AuthError> {
        if !is_exchange(stream, read).await? {
            return Ok(None);
        }

        let verified = match &self.server {
            ServerMechanism::DigestMd5(accounts) => {
                let verified = challenge_and_verify(stream, read, accounts).await;
                verified.map(|(user, answer)| (user, Some(answer)))
            }
            ServerMechanism::Gssapi(server) => {
                let accepted = server.accept(stream, read, &self.hosts, remote.ip()).await;
                accepted.map(|principal| (principal, None))
            }
        };

        match verified {
            Ok((user, answer)) => {
                send(stream, QuorumAuthPacket::SUCCESS, answer.as_deref()).await?;
                Ok(Some(user))
            }
            Err(error) => {
                send(stream, QuorumAuthPacket::ERROR, Some(b"")).await.ok();
                Err(error)
            }
        }
    }
}

/// Runs the dialling side of DIGEST-MD5, and checks that the server knows the password too.
async fn respond_to_challenge(stream: &mut impl Stream, login: &Login) -> Result<(), AuthError> {
    let challenge = round_trip(stream, b"", QuorumAuthPacket::IN_PROGRESS).await?;
    let client = Client::new(Service::MEMBERS, login, nonce().map_err(io::Error::other)?);
    let (response, reply) = client.respond(&challenge)?;
    let answer = round_trip(stream, &response, QuorumAuthPacket::SUCCESS).await?;
    Ok(reply.check(&answer)?)
}

/// Sends a learner's token, and returns the server's token if the server responds with the status
/// `expected`.
async fn round_trip(
    stream: &mut impl Stream,
    token: &[u8],
    expected: i32,
) -> Result<Vec<u8>, AuthError> {
    send(stream, QuorumAuthPacket::IN_PROGRESS, Some(token)).await?;
    let response = receive(stream, &mut BytesMut::new()).await?;
    if response.status != expected {
        return Err(AuthError::Protocol(
            "the server rejected the authentication, or does not use quorum SASL",
        ));
    }
    Ok(response.token)
}

/// Runs the accepting side of DIGEST-MD5. Returns the user, and the token that the caller sends
/// with the final status.
async fn challenge_and_verify(
    stream: &mut impl Stream,
    read: &mut BytesMut,
    accounts: &Accounts,
) -> Result<(String, Vec<u8>), AuthError> {
    let first = receive(stream, read).await?;
    if !first.token.is_empty() {
        return Err(AuthError::Protocol(
            "DIGEST-MD5 must not have an initial response; the peer may be using Kerberos",
        ));
    }

    let server = Server::new(Service::MEMBERS, nonce().map_err(io::Error::other)?);
    let challenge = server.challenge();
    send(stream, QuorumAuthPacket::IN_PROGRESS, Some(&challenge)).await?;

    let response = receive(stream, read).await?;
    let verified = server.verify(&response.token, accounts)?;
    Ok((verified.user, verified.answer))
}

/// Whether the stream begins with an authentication exchange, or skips it. Consumes nothing.
async fn is_exchange(stream: &mut impl Stream, read: &mut BytesMut) -> io::Result<bool> {
    let magic = QuorumAuthPacket::MAGIC.to_be_bytes();
    loop {
        let known = read.len().min(magic.len());
        if read[..known] != magic[..known] {
            return Ok(false);
        }
        if known == magic.len() {
            return Ok(true);
        }

        // Java also treats a closed connection as a failed exchange. The next read reports the EOF.
        if stream.read_buf(read).await? == 0 {
            return Ok(false);
        }
    }
}

async fn send(stream: &mut impl Stream, status: i32, token: Option<&[u8]>) -> io::Result<()> {
    let packet = QuorumAuthPacket {
        magic: QuorumAuthPacket::MAGIC,
        status,
        token: token.into(),
    };
    let bytes = jute::to_vec(&packet).map_err(io::Error::other)?;
    stream.write_all(&bytes).await?;
    stream.flush().await
}

/// Reads one message of the exchange. Consumes exactly that message, because bytes that follow the
/// exchange may have arrived already.
async fn receive(stream: &mut impl Stream, read: &mut BytesMut) -> Result<Message, AuthError> {
    fill(stream, read, HEADER_BYTES).await?;
    let magic = read.get_i64();
    let status = read.get_i32();
    let length = read.get_i32();

    if magic != QuorumAuthPacket::MAGIC {
        return Err(AuthError::Protocol(
            "the peer did not send a quorum SASL packet",
        ));
    }
    let length = usize::try_from(length).unwrap_or(0);
    if length > TOKEN_BYTES_MAX {
        return Err(AuthError::Protocol("the token is too long"));
    }

    fill(stream, read, length).await?;
    let token = read.split_to(length).to_vec();
    Ok(Message { status, token })
}

/// Reads until `read` has this many bytes.
async fn fill(stream: &mut impl Stream, read: &mut BytesMut, length: usize) -> io::Result<()> {
    while read.len() < length {
        let missing = (length - read.len()) as u64;
        if stream.take(missing).read_buf(read).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;

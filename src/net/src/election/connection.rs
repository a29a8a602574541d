//! An established election connection: receives and sends frames until it fails or is replaced.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use base::ids::ServerId;
use bytes::{Buf, BytesMut};
use proto::election::{FRAME_LEN_MAX, Notification};
use socket2::SockRef;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::peers::Worker;
use super::{Shared, dial};
use crate::names;
use crate::peer_stream::PeerStream;

/// After this many messages in a second, reading pauses until the next second. A server sends about
/// ten in an election.
const MESSAGES_PER_SECOND_MAX: u32 = 200;
/// A larger message counts as several.
const BYTES_PER_MESSAGE: usize = 4096;
/// A member's connection fails once TCP has retransmitted for this long, and the message is resent
/// over a new one. TCP's backoff would notice the network's return only seconds later. A long round
/// trip or a frozen peer causes no retransmission.
const RETRANSMIT_MAX: Duration = Duration::from_millis(300);
const SECOND: Duration = Duration::from_secs(1);

/// Rate limit on incoming messages.
struct RateLimit {
    since: Instant,
    messages: u32,
}

impl RateLimit {
    /// Returns how long to pause reading: the rest of the second if the limit is reached, and
    /// otherwise zero. Begins a new second if the limit is reached or the second is over.
    fn pause(&mut self, now: Instant) -> Duration {
        let passed = now - self.since;
        if self.messages < MESSAGES_PER_SECOND_MAX && passed < SECOND {
            return Duration::ZERO;
        }

        let pause = SECOND.saturating_sub(passed);
        *self = RateLimit {
            since: now + pause,
            messages: 0,
        };
        pause
    }
}

/// Runs the connection to `peer` until the connection fails, or is closed by either side.
/// `read_ahead` holds the bytes that followed the handshake. After a timeout, dials a listed peer
/// again.
pub(super) async fn run(
    shared: Arc<Shared>,
    peer: ServerId,
    worker: Worker,
    stream: PeerStream,
    read_ahead: BytesMut,
) {
    if shared.configs.lock().is_listed(peer) {
        // After an error, the handshake's longer timeout still applies.
        let _ =
            platform::sockets::limit_retransmission(&SockRef::from(stream.tcp()), RETRANSMIT_MAX);
    }

    let ended = tokio::select! {
        ended = read(&shared, peer, stream.clone(), read_ahead) => Some(ended),
        ended = write(&shared, peer, &worker, stream.clone()) => Some(ended),
        never = names::keep_resolved(|| shared.configs.lock().addresses(peer)) => never,
        () = worker.stop.notified() => None,
    };

    match &ended {
        Some(Err(error)) if error.kind() == io::ErrorKind::InvalidData => {
            tracing::warn!("closing the election connection to server {peer}: {error}");
        }
        // Debug level only: a server's departure is already logged by its leader, and by failed
        // dial attempts.
        Some(Err(error)) => tracing::debug!("election connection to server {peer} ends: {error}"),
        Some(Ok(())) => {
            tracing::debug!("election connection to server {peer} was closed by the peer")
        }
        None => tracing::debug!("election connection to server {peer} is replaced"),
    }

    shared.peers.lock().end_connection(peer, &worker);
    // The peer may still be running, and may have missed the last message.
    let is_cut_off = matches!(&ended, Some(Err(error)) if error.kind() == io::ErrorKind::TimedOut);
    if is_cut_off && shared.configs.lock().is_listed(peer) {
        dial::dial_configured(shared, peer);
    }
}

/// Decodes notifications into the inbox, within the rate limit, until the peer closes the
/// connection. A malformed notification is skipped, but an invalid frame length is an error.
async fn read(
    shared: &Shared,
    peer: ServerId,
    mut from: PeerStream,
    mut bytes: BytesMut,
) -> io::Result<()> {
    let mut rate_limit = RateLimit {
        since: Instant::now(),
        messages: 0,
    };

    loop {
        while let Some(length) = frame_length(&bytes)? {
            if bytes.len() < 4 + length {
                bytes.reserve(4 + length - bytes.len());
                break;
            }

            bytes.advance(4);
            let payload = bytes.split_to(length);
            rate_limit.messages += length.div_ceil(BYTES_PER_MESSAGE) as u32;

            match Notification::decode(&payload) {
                Ok(notification) => {
                    let listing = shared.configs.lock().listing(peer);
                    shared.inbox.put(peer, notification, listing);
                }
                Err(error) => {
                    tracing::warn!("skipping a notification of server {peer}: {error}");
                }
            }

            let pause = rate_limit.pause(Instant::now());
            if !pause.is_zero() {
                tokio::time::sleep(pause).await;
            }
        }

        if from.read_buf(&mut bytes).await? == 0 {
            return Ok(());
        }
    }
}

/// The length of the first frame's payload. `None` if the length prefix is incomplete.
fn frame_length(bytes: &[u8]) -> io::Result<Option<usize>> {
    let Some(header) = bytes.first_chunk() else {
        return Ok(None);
    };
    let claimed = i32::from_be_bytes(*header);
    match usize::try_from(claimed) {
        Ok(length) if (1..=FRAME_LEN_MAX).contains(&length) => Ok(Some(length)),
        _ => Err(io::Error::new(
            io::ErrorKind::InvalidData,
            format!("frame length: {claimed}, allowed are 1 to {FRAME_LEN_MAX}"),
        )),
    }
}

/// Sends the peer's pending message whenever there is one. Returns only with an error.
async fn write(
    shared: &Shared,
    peer: ServerId,
    worker: &Worker,
    mut to: PeerStream,
) -> io::Result<()> {
    loop {
        worker.wake.notified().await;
        loop {
            let next = shared.peers.lock().next_frame(peer, worker);
            let Some(frame) = next else { break };
            to.write_all(&frame).await?;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flooding_peer_is_paused_until_the_next_second() {
        let began = Instant::now();
        let at = |ms| began + Duration::from_millis(ms);
        let mut rate_limit = RateLimit {
            since: began,
            messages: MESSAGES_PER_SECOND_MAX - 1,
        };
        assert_eq!(rate_limit.pause(at(100)), Duration::ZERO);
        rate_limit.messages += 1;
        assert_eq!(rate_limit.pause(at(100)), Duration::from_millis(900));
        rate_limit.messages = MESSAGES_PER_SECOND_MAX - 1;
        assert_eq!(rate_limit.pause(at(2000)), Duration::ZERO);
        rate_limit.messages += 1;
        assert_eq!(
            rate_limit.pause(at(2001)),
            Duration::ZERO,
            "a second has begun"
        );
    }
}

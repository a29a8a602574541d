//! Splits a connection's input into frames. A frame is a four-byte length, and that many bytes.
//!
//! There are two irregular cases: a request that is [`oversized`], and ClickHouse's frames with a
//! 64-bit xid.

use std::borrow::Cow;

use connection::client::{ClientState, Phase};
use connection::xid64;
use datatree::ops;
use jute::frame::{FrameError, HEADER_LEN};
use proto::ErrorCode;
use proto::client::RequestHeader;

use super::oversized::{self, SEEN_BYTES, SKIPPED_BYTES_MAX};
use super::routing::Router;

/// The length and the protocol version with which ClickHouse asks to add OpenTelemetry contexts to
/// its requests.
const TRACING_HANDSHAKE: [u8; 8] = [0, 0, 0, 45, 0, 0, 0, 12];

/// A cursor in the input of one batch.
pub(super) struct Frames<'b> {
    /// The input that is not consumed yet.
    pub rest: &'b [u8],
    /// The number of frames consumed.
    pub count: usize,
    /// With 64-bit xids: the bytes to skip, so that a frame has the ordinary layout.
    xid_extra_bytes: usize,
    /// `rest` starts with the handshake for 64-bit xids.
    is_xid64_handshake: bool,
}

impl<'b> Frames<'b> {
    pub(super) fn new(input: &'b [u8], state: &ClientState) -> Self {
        Frames {
            rest: input,
            count: 0,
            xid_extra_bytes: usize::from(state.output.xid64.is_some()) * xid64::EXTRA_BYTES,
            is_xid64_handshake: state.phase() == Phase::New && xid64::is_handshake(input),
        }
    }

    /// Consumes the frame that precedes `after`.
    pub(super) fn advance(&mut self, after: &'b [u8]) {
        self.rest = after;
        self.count += 1;
    }

    /// Returns the next frame and the input after that frame, without advancing past the frame. The
    /// frame lacks the length prefix and the extra bytes of a 64-bit xid. Returns `None` if more
    /// input is needed, if an oversized request was being discarded, or if the input ends the
    /// connection.
    #[inline]
    pub(super) fn next_frame(
        &mut self,
        router: &mut Router<'_, '_>,
    ) -> Option<(&'b [u8], &'b [u8])> {
        if router.state.oversized.is_some() {
            return self.skip_oversized(router);
        }
        if self.is_xid64_handshake {
            return self.rest[HEADER_LEN..].split_at_checked(xid64::HANDSHAKE_BYTES - HEADER_LEN);
        }

        let settings = &router.context.settings;
        let rest = self.rest;
        let split = jute::frame::split(rest, settings.frame_bytes_max)
            .or_else(|_| jute::frame::split(rest, self.oversized_limit(router)));
        let announced = match split {
            Ok(Some((frame, _))) => Some(frame.len()),
            Ok(None) => jute::frame::length(rest, settings.frame_bytes_max).ok()?,
            Err(error) => return self.reject_frame(router, &error),
        };

        if !router.admit_length(announced?) {
            return None;
        }
        let (frame, after) = split.ok()??;
        Some((frame.get(self.xid_extra_bytes..).unwrap_or_default(), after))
    }

    /// The part of the next request that has arrived, in the ordinary layout.
    pub(super) fn beginning(&self) -> &'b [u8] {
        let start = HEADER_LEN + self.xid_extra_bytes;
        self.rest.get(start..).unwrap_or_default()
    }

    #[cold]
    fn oversized_limit(&self, router: &Router<'_, '_>) -> usize {
        oversized::limit(router.context, router.client, self.beginning())
    }

    /// Splits the next request into header and body, or closes the connection. A 64-bit xid is
    /// replaced by its alias.
    #[inline]
    pub(super) fn split_request(
        &self,
        router: &mut Router<'_, '_>,
        mut request: &'b [u8],
    ) -> Option<(RequestHeader, &'b [u8])> {
        let Ok(mut header) = jute::read::<RequestHeader>(&mut request) else {
            router.state.close_in_order();
            return None;
        };

        if let Some(xids) = &mut router.state.output.xid64
            && let Some(xid) = self.rest[HEADER_LEN..].first_chunk()
        {
            header.xid = xids.enter(i64::from_be_bytes(*xid), header.op);
        }
        Some((header, request))
    }

    /// Handles a frame whose length is invalid. An oversized request of an established session goes
    /// to [`oversized::reject`], once enough has arrived to name the request in the log. Any other
    /// such frame closes the connection. Always returns `None`, which ends the batch.
    #[cold]
    fn reject_frame(
        &mut self,
        router: &mut Router<'_, '_>,
        error: &FrameError,
    ) -> Option<(&'b [u8], &'b [u8])> {
        let client = router.client;
        let state = &mut *router.state;
        match *error {
            FrameError::TooLong { length, .. }
                if state.phase() == Phase::Established && length <= SKIPPED_BYTES_MAX =>
            {
                if self.rest.len() < HEADER_LEN + length.min(SEEN_BYTES) {
                    return None;
                }

                let (header, body) = self.split_request(router, self.beginning())?;
                oversized::reject(router.context, client, router.state, header, body, length);
                self.rest = &self.rest[HEADER_LEN..];
                self.skip_oversized(router)
            }
            _ => {
                let hint = wrong_port_hint(self.rest);
                tracing::warn!(remote = %client.remote, "closing a connection: {error}{hint}");
                state.close_in_order();
                None
            }
        }
    }

    /// Discards the bytes of an oversized request, and responds after the last. Ends the batch.
    #[cold]
    fn skip_oversized<T>(&mut self, router: &mut Router<'_, '_>) -> Option<T> {
        let request = router.state.oversized.as_mut()?;
        let skipped = request.left_bytes.min(self.rest.len());
        self.rest = &self.rest[skipped..];
        request.left_bytes -= skipped;

        if request.left_bytes == 0 {
            let xid = request.xid;
            router.state.oversized = None;
            // ClickHouse reports this error to its user, and does not retry.
            router.refuse(xid, ErrorCode::BAD_ARGUMENTS);
            self.count += 1;
        }
        router.touch_session();
        None
    }

    /// How many bytes the remainder needs before it is worth parsing again.
    pub(super) fn wanted(&self, router: &Router<'_, '_>) -> usize {
        if router.state.oversized.is_some() {
            // The remainder starts in the middle of a frame, so it has no length prefix.
            return 0;
        }
        if self.is_xid64_handshake {
            return xid64::HANDSHAKE_BYTES;
        }

        let Some(length) = self.rest.first_chunk::<HEADER_LEN>() else {
            return HEADER_LEN;
        };
        let length = u32::from_be_bytes(*length) as usize;
        let is_oversized = length > router.context.settings.frame_bytes_max
            && length > self.oversized_limit(router);
        if is_oversized {
            HEADER_LEN + length.min(SEEN_BYTES)
        } else {
            HEADER_LEN + length
        }
    }

    /// Returns the ordinary connect request within a connection's first frame, or closes the
    /// connection.
    pub(super) fn connect_request(
        &mut self,
        router: &mut Router<'_, '_>,
        frame: &'b [u8],
    ) -> Option<Cow<'b, [u8]>> {
        if self.rest.starts_with(&TRACING_HANDSHAKE) {
            tracing::warn!(
                remote = %router.client.remote,
                "closing a connection: OpenTelemetry contexts are not supported. Switch off \
                 pass_opentelemetry_tracing_context in ClickHouse"
            );
            router.state.finish();
            return None;
        }

        if !std::mem::take(&mut self.is_xid64_handshake) {
            return Some(frame.into());
        }

        let Some(request) = xid64::connect_request(frame) else {
            tracing::warn!(
                remote = %router.client.remote,
                "closing a connection: compression is not supported. Switch off use_compression in ClickHouse"
            );
            router.state.finish();
            return None;
        };

        router.state.output.xid64 = Some(Box::default());
        self.xid_extra_bytes = xid64::EXTRA_BYTES;
        Some(request.into())
    }

    /// For each complete frame that is left, the path that its request starts with, or "".
    pub(super) fn paths(&self, bytes_max: usize) -> impl Iterator<Item = &[u8]> {
        const HEADER_BYTES: usize = 8;
        let start = HEADER_BYTES + self.xid_extra_bytes;
        let mut input = self.rest;
        std::iter::from_fn(move || {
            let (frame, rest) = jute::frame::split(input, bytes_max).ok()??;
            input = rest;
            Some(ops::leading_bytes(frame.get(start..).unwrap_or_default()))
        })
    }
}

/// Returns a hint for the log if the supposed length prefix looks like another protocol.
#[cold]
fn wrong_port_hint(bytes: &[u8]) -> &'static str {
    match bytes.first_chunk() {
        Some(b"GET " | b"HEAD" | b"POST" | b"OPTI") => {
            ". The client sent HTTP, which is for the AdminServer (admin.serverPort)"
        }
        Some([0x16, 3, ..]) => ". The client sent TLS, which is for secureClientPort",
        _ => "",
    }
}

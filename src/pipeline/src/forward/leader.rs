//! The leader's end of forwarding: prepares the requests of learners, and tracks their sessions.
//! Corresponds to Java's `LearnerHandler.run` and the session owners in `SessionTrackerImpl`.

use std::sync::Arc;
use std::time::{Duration, Instant};

use base::ids::{LinkId, SessionId, Zxid};
use base::time::{WallTime, millis};
use base::time_slice::TimeSlice;
use context::Context;
use datatree::auth::Id;
use datatree::ops::{self, Route, Write};
use datatree::session::Session;
use datatree::session::owner::{Origin, Owner};
use datatree::tree::Tree;
use proto::additions::piggyback::Revalidate;
use proto::quorum::{ForwardedRequest, PacketError, QuorumPacket};
use proto::{ErrorCode, OpCode};

use super::{Forwarder, RequestNumbers, fence};
use crate::completion::Completion;
use crate::group::GroupSource;
use crate::prep::{Prep, PrepProcessor, Wake, WriteRequest};
use crate::sync::SyncProcessor;

/// Requests prepared per acquisition of the locks.
const REQUESTS_MAX: usize = 256;

/// The stages that a learner's requests pass through.
#[derive(Clone, Copy)]
pub(crate) struct LearnerRequests<'a> {
    pub context: &'a Context,
    pub prep: &'a PrepProcessor,
    pub sync: &'a SyncProcessor,
    pub forwarder: &'a Forwarder,
}

/// The result of a session check: the error for any request, and the error for creating an
/// ephemeral.
struct SessionErrors {
    session_error: Option<ErrorCode>,
    ephemeral_error: Option<ErrorCode>,
}

impl SessionErrors {
    fn for_any_request(error: Option<ErrorCode>) -> SessionErrors {
        SessionErrors {
            session_error: error,
            ephemeral_error: error,
        }
    }
}

impl LearnerRequests<'_> {
    /// Prepares a learner's forwarded requests. Each becomes exactly one transaction, possibly an
    /// error, because the learner waits for one. If a packet cannot be decoded, the packets before
    /// it still take effect.
    ///
    /// Subtracts the time spent from `time_left`, and stops when none is left. Returns the number
    /// of packets consumed, at least one.
    pub(crate) fn prepare(
        &self,
        link: LinkId,
        packets: &[QuorumPacket],
        time_left: &mut Duration,
    ) -> Result<usize, PacketError> {
        let mut taken = 0;
        for batch in packets.chunks(REQUESTS_MAX) {
            let (prepared, wake) = self.prepare_batch(link, batch, time_left);
            self.sync.schedule_flush(wake);
            taken += prepared?;
            if time_left.is_zero() {
                break;
            }
        }
        Ok(taken)
    }

    /// Prepares packets under one acquisition of the locks, until the time is used up or a packet
    /// cannot be decoded. Returns the number of packets consumed, and the flush that the caller
    /// must schedule, even after an error.
    fn prepare_batch(
        &self,
        link: LinkId,
        packets: &[QuorumPacket],
        time_left: &mut Duration,
    ) -> (Result<usize, PacketError>, Wake) {
        let tree = self.context.tree.read();
        let time = WallTime::now();
        let mut preparing = self.prep.lock();
        // Prep is gone only if this server no longer leads, and the packets are then dropped. A
        // hand-over does not remove prep: the driver holds the learners' requests meanwhile.
        let Some(prep) = preparing.prep() else {
            return (Ok(packets.len()), Wake::Nobody);
        };

        // Time spent waiting for the locks is not charged, because others caused it.
        let began = Instant::now();
        let mut slice = TimeSlice::new(began, *time_left);
        let mut submitted = 0;
        let mut decoded = Ok(());

        // Consecutive requests from one client share their identities.
        let mut sent_ids = &[][..];
        let mut ids = Vec::new();
        for packet in packets {
            let request = match ForwardedRequest::decode(packet) {
                Ok(request) => request,
                Err(e) => {
                    decoded = Err(e);
                    break;
                }
            };

            if !std::ptr::eq(packet.ids(), sent_ids) {
                sent_ids = packet.ids();
                ids.clear();
                ids.extend(sent_ids.iter().map(Id::from_wire));
            }

            let origin = Origin {
                link,
                server_byte: RequestNumbers::server_byte(request.cxid),
                // A REQUEST's zxid is what the client's server had applied when it last began to
                // serve. If the session belongs to another link of that server, the write is
                // accepted only if that zxid is later than the session's last resumption (P4).
                joined_at: packet.zxid,
            };
            self.prepare_one(origin, &request, &ids, &tree, prep, time);

            submitted += 1;
            if slice.count_step(ops::route(request.op).may_take_long()) {
                break;
            }
        }

        *time_left = time_left.saturating_sub(began.elapsed());
        // A learner always counts as `Many`, because the inline flush is only for a single local
        // connection.
        let wake = preparing.finish_batch(submitted, GroupSource::Many);
        (decoded.map(|()| submitted), wake)
    }

    /// Turns one forwarded request into a transaction. That is an error transaction if the session
    /// check fails, the disk is too full, or the opcode is not a write.
    fn prepare_one(
        &self,
        origin: Origin,
        request: &ForwardedRequest,
        ids: &[Id],
        tree: &Tree,
        prep: &mut Prep,
        time: WallTime,
    ) {
        let id = request.session_id;
        let op = match (Write::of(request.op), ops::route(request.op)) {
            (Some(op), Route::Write(_)) | (Some(op @ Write::CreateSession), _) => op,
            _ => Write::Unknown,
        };

        let mut claim = self.claim(id, origin, request);
        let waiting = prep.waiting_bytes();
        // A fence must fail as moved even on a full disk.
        let has_moved = claim.session_error == Some(ErrorCode::SESSION_MOVED);
        let lacks_space = op != Write::CreateSession
            && !has_moved
            && self.prep.refuses(op, &request.record, waiting);
        if lacks_space {
            claim = SessionErrors::for_any_request(Some(ErrorCode::SYSTEM_ERROR));
        }

        let request = WriteRequest {
            session: id,
            session_error: claim.session_error,
            ephemeral_error: claim.ephemeral_error,
            cxid: request.cxid,
            op,
            body: &request.record,
            ids,
            is_remote: true,
            completion: Completion::default(),
        };
        prep.submit(tree, &self.context.rules, time, request);
    }

    /// Checks the session of a forwarded request, and returns the errors with which the request
    /// must fail. Call under the prep lock: see [`Prep::claim_session`].
    ///
    /// The check also updates the session. A createSession begins to track the session, and a
    /// closeSession marks the session as closing. Any other request claims the session for
    /// `origin`, and gets `SESSION_MOVED` if that fails. An unknown session has expired, unless it
    /// may be a local session of another server. Such a session may write, but may not create
    /// ephemerals.
    fn claim(&self, id: SessionId, origin: Origin, request: &ForwardedRequest) -> SessionErrors {
        if request.op == OpCode::CREATE_SESSION {
            let session = self.track_requested(request);
            session.set_creator(Owner::Learner {
                link: origin.link,
                server_byte: Some(id.server_byte()),
            });
            return SessionErrors::for_any_request(None);
        }

        let Some(session) = self.context.sessions.get(id) else {
            return SessionErrors {
                session_error: (!self.context.may_be_local_elsewhere(id))
                    .then_some(ErrorCode::SESSION_EXPIRED),
                ephemeral_error: Some(ErrorCode::SESSION_EXPIRED),
            };
        };

        if request.op == OpCode::CLOSE_SESSION {
            session.begin_closing();
            return SessionErrors::for_any_request(None);
        }
        if session.is_closing() {
            return SessionErrors::for_any_request(Some(ErrorCode::SESSION_EXPIRED));
        }
        SessionErrors::for_any_request(
            (!session.claim_for(origin)).then_some(ErrorCode::SESSION_MOVED),
        )
    }

    /// Tracks the session of a learner's createSession. A follower does this for its observers too:
    /// they may serve and report the session long before the follower has logged the transaction.
    pub(crate) fn track_requested(&self, request: &ForwardedRequest) -> Arc<Session> {
        let record = request.record.first_chunk();
        let timeout = millis(record.map_or(0, |bytes| i32::from_be_bytes(*bytes)));
        let id = request.session_id;
        self.context.sessions.track(id, timeout, self.context.now())
    }

    /// Whether another server may have resumed the session after this handshake reached the
    /// learner. The client may then have given the handshake up, and moving the session would
    /// disconnect the client.
    pub(crate) fn is_contested(&self, link: LinkId, request: Revalidate) -> bool {
        let session = self.context.sessions.get(request.touch.session_id);
        let server_byte = request.server_byte;
        let asker = Owner::Learner { link, server_byte };
        session
            .zip(request.applied)
            .is_some_and(|(session, applied)| {
                session.ownership().resumed_elsewhere_since(asker, applied)
            })
    }

    /// Moves a session to the learner on `link`, at which the client has reconnected, and renews
    /// the session with the new `timeout`. Returns false if the session cannot be resumed, usually
    /// because the session has ended.
    ///
    /// `server_byte` is set if the learner submits the [`fence`]. Otherwise, as for a Java learner,
    /// this leader does so if fences are in use.
    pub(crate) fn revalidate(
        &self,
        link: LinkId,
        id: SessionId,
        timeout: Duration,
        server_byte: Option<u8>,
    ) -> bool {
        let known = self.context.sessions.get(id);
        let Some(session) = known.filter(|s| s.is_resumable() && !s.is_local()) else {
            return false;
        };

        let now = self.context.now();
        self.context.sessions.touch_with(&session, timeout, now);
        self.forwarder.record_touch(&session, now);
        let prepared = self.prep.prepared().unwrap_or_default();
        session.move_to(Owner::Learner { link, server_byte }, prepared);

        if server_byte.is_none() && self.forwarder.uses_fences() {
            self.sync.schedule_flush(self.submit_fence(link, id));
        }
        true
    }

    /// Prepares a session's [`fence`] as if the learner on `link` had forwarded the request.
    /// Returns the flush that the caller must schedule.
    fn submit_fence(&self, link: LinkId, session: SessionId) -> Wake {
        let request = ForwardedRequest {
            session_id: session,
            // A Java learner would take a client's xid for the transaction of that client's
            // request.
            cxid: self.forwarder.numbers.next(),
            op: OpCode::MULTI,
            record: fence::body().into(),
        };

        let tree = self.context.tree.read();
        let mut preparing = self.prep.lock();
        if let Some(prep) = preparing.prep() {
            let origin = Origin {
                link,
                server_byte: None,
                joined_at: Zxid::NONE,
            };
            self.prepare_one(origin, &request, &[], &tree, prep, WallTime::now());
        }
        preparing.finish_batch(1, GroupSource::Many)
    }
}

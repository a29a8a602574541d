//! Completes the requests at the head of a connection's queue: the write whose transaction was
//! applied, and then the requests that waited for that write.

use std::sync::Arc;
use std::time::{Duration, Instant};

use base::ids::Zxid;
use base::time::{AsMillis, SessionTime};
use connection::client::{Client, ClientState};
use connection::reply::put_reply;
use connection::request_queue::Waiting;
use connection::waits::WaitRecorder;
use connection::welcome;
use context::Context;
use datatree::auth::Id;
use datatree::ops::{self, Applied, Read, WatchTable, Write};
use datatree::tree::Tree;
use proto::client::{ErrorResponse, MultiHeader};
use proto::txn::TxnHeader;
use proto::{ErrorCode, OpCode};

use super::watches::WatchDispatcher;
use super::{FinalProcessor, read};
use crate::forward::fence;

/// The responses that one transaction released on its connection.
pub(super) struct Responses {
    count: u64,
    /// The arrival time of the oldest request.
    oldest: Option<Instant>,
    /// The client's write that caused the transaction.
    requested: Option<Write>,
}

/// A transaction's header and bytes, and the result of the apply.
type Done<'a> = (&'a TxnHeader, &'a [u8], &'a Applied<'a>);

impl FinalProcessor {
    /// Responds to the request that caused a transaction, and to the reads queued behind it.
    /// Returns `None` if the connection is closed.
    pub(super) fn complete(
        &self,
        client: &Arc<Client>,
        done: Done<'_>,
        tree: &Tree,
        dispatcher: &mut WatchDispatcher<'_>,
    ) -> Option<Responses> {
        let mut state = dispatcher.state_for_response(client);
        if !state.is_open() {
            return None;
        }
        if state.output.schedule_flush() {
            dispatcher.to_flush.push(client.clone());
        }

        let (mut oldest, requested) = self.complete_head(client, &mut state, done).unzip();
        let mut count = u64::from(oldest.is_some());
        let watches = &mut dispatcher.watchers.watches;
        let before = state.output.own_bytes();
        count += self.respond_to_waiting(client, &mut state, tree, watches, &mut oldest);
        dispatcher.output_bytes += state.output.own_bytes().saturating_sub(before);

        Some(Responses {
            count,
            oldest,
            requested,
        })
    }

    /// Removes the transaction's request from the head of the queue, and completes that request. A
    /// write gets its response, a handshake gets its new session, and a fence only lets the
    /// connection continue. Returns the arrival time and the operation if the request was a
    /// client's write.
    fn complete_head(
        &self,
        client: &Client,
        state: &mut ClientState,
        done: Done<'_>,
    ) -> Option<(Instant, Write)> {
        let (header, txn, applied) = done;
        match state.queue.pop_front() {
            Some(Waiting::Write {
                xid,
                op,
                since,
                asked,
                submission,
                ..
            }) => {
                let forwarded = submission.forwarded();
                // A forwarded write is identified by request number, and a write prepared here by
                // xid. The xid has lost its sign bit, because negative values are reserved for
                // request numbers.
                let is_own_txn = forwarded.is_some_and(|write| header.cxid == write.number)
                    || header.cxid == xid & i32::MAX;
                assert!(
                    is_own_txn,
                    "the transaction of request {} found request {xid} at the head of the connection's queue",
                    header.cxid
                );

                // A learner forwards the creation of an ephemeral even if the session is local and
                // may not be upgraded. The leader rejects that write, but only the learner knows
                // the right error code.
                let refused_as = forwarded.and_then(|write| write.refused_as);
                // This releases a forwarded write's permits. Those of a write prepared here are in
                // its transaction.
                drop(submission);

                // A request that uses ClickHouse Keeper's extensions is logged as an ordinary
                // multi, so its response is rebuilt from the request and the results of that multi.
                let body = asked.as_deref();
                let extended =
                    body.and_then(|body| ops::keeper::answer(op.code(), body, txn, applied));
                let applied = extended.as_ref().unwrap_or(applied);

                // This error is never sent to the client: the connection is closed instead.
                let has_moved = applied.says(ErrorCode::SESSION_MOVED);
                if !has_moved {
                    // This response advances the client's zxid, so responses to setWatches need no
                    // longer repeat the zxid from the handshake.
                    state.mark_zxid_sent();
                    let bytes = put_reply(state.out(), xid, header.zxid, |out| {
                        put_applied(out, applied).map_err(|code| refused_as.unwrap_or(code))
                    });
                    self.context.stats.count_response(bytes);
                }

                if op == Write::CloseSession || has_moved {
                    state.finish();
                }
                return Some((since, op));
            }
            Some(Waiting::Connect(terms)) => {
                let id = header.client_id;
                let now = self.context.now();
                let session = self.context.sessions.track(id, terms.timeout, now);
                welcome::complete_new_session(&self.context, client, state, session, terms);
            }
            // A fence logs that the session has resumed on this connection, so that the previous
            // member closes the old connection and never resends its writes (P4). The client gets
            // no response.
            Some(Waiting::Fence { .. }) => {
                // The session has moved on: the leader says so, or a follower has cancelled its
                // observer's request.
                if !fence::is_fence(header, txn, applied) {
                    state.finish();
                }
                state.wake();
            }
            _ => panic!("a transaction without its request at the head of the connection's queue"),
        }
        None
    }

    /// Responds to the requests at the head of the queue, up to the first that must still wait,
    /// such as a write. Returns the number of responses that count in the metrics. Sets `oldest`,
    /// if unset, to the arrival time of the first of those.
    pub(crate) fn respond_to_waiting(
        &self,
        client: &Client,
        state: &mut ClientState,
        tree: &Tree,
        watches: &mut dyn WatchTable,
        oldest: &mut Option<Instant>,
    ) -> u64 {
        let mut count = 0;
        while let Some(next) = state.queue.pop_ready() {
            if let Some(since) = self.respond(client, state, tree, watches, next) {
                count += 1;
                oldest.get_or_insert(since);
            }
        }
        count
    }

    /// Responds to one queued request that needs no transaction. Returns the request's arrival time
    /// if the response counts in the metrics.
    fn respond(
        &self,
        client: &Client,
        state: &mut ClientState,
        tree: &Tree,
        watches: &mut dyn WatchTable,
        request: Waiting,
    ) -> Option<Instant> {
        let context = &*self.context;
        match request {
            Waiting::Read {
                xid,
                op,
                body,
                ids,
                since,
                held,
                bytes,
            } => {
                drop(held);
                let body = &*body;
                let ids = &*ids;
                let read = QueuedRead {
                    xid,
                    op,
                    body,
                    ids,
                    since,
                    estimate: bytes,
                };
                self.read(client, state, tree, watches, read);
                return Some(since);
            }
            Waiting::Sync {
                xid,
                body,
                since,
                held,
                ..
            } => {
                drop(held);
                let request = (OpCode::SYNC, ops::leading_path(&body), body.len());
                let recorder = WaitRecorder::new(context, client, state, Instant::now());
                recorder.record_queued(since, request, Duration::ZERO);

                let op = Read::Sync;
                let ids = state.ids().clone();
                read::execute(context, client, state, tree, watches, xid, op, &body, &ids);
                return Some(since);
            }
            Waiting::Refused {
                xid,
                err,
                since,
                held,
            } => {
                drop(held);
                let zxid = state.response_zxid(tree);
                put_reply(state.out(), xid, zxid, |_| Err(err));
                return Some(since);
            }
            Waiting::CloseLocal { xid, since } => {
                let zxid = state.response_zxid(tree);
                put_reply(state.out(), xid, zxid, |_| Ok(()));
                state.finish();
                if let Some(session) = state.session() {
                    context.sessions.remove(session.id);
                }
                return Some(since);
            }
            Waiting::Ready(bytes) => state.out().extend_from_slice(&bytes),
            Waiting::Close => state.finish(),
            Waiting::Write { .. } | Waiting::Fence { .. } | Waiting::Connect(_) => {
                unreachable!("these entries wait for a transaction")
            }
            Waiting::Job { .. } => unreachable!("this entry waits for its job"),
        }
        None
    }

    /// Executes a queued read, or closes the connection if znodes have grown so much since the read
    /// was queued that reads would hold up applying.
    ///
    /// For example, a getData is queued while its znode has 10 bytes, and the znode has 1 MB when
    /// the read runs. The work beyond the estimate is charged to the connection's allowance, and
    /// once that is used up, to a budget of the whole server. While that budget is exceeded, and
    /// always for a multiRead, the charge comes first and may fail.
    fn read(
        &self,
        client: &Client,
        state: &mut ClientState,
        tree: &Tree,
        watches: &mut dyn WatchTable,
        read: QueuedRead<'_>,
    ) {
        let QueuedRead {
            xid,
            op,
            body,
            ids,
            since,
            estimate,
        } = read;
        let try_charge = |state: &mut ClientState, work: usize| {
            work <= estimate
                || !state.queue.charge_overrun(work - estimate, since)
                || self.connections.try_charge_overrun(work - estimate, since)
        };
        let context = &*self.context;
        let mut execute = |state: &mut ClientState| {
            read::execute(context, client, state, tree, watches, xid, op, body, ids)
        };

        // Charging afterwards saves a tree lookup. But a multiRead may fail after much work, so it
        // is charged up front.
        let is_charged_afterwards = op != Read::MultiRead && !self.connections.is_overrun();
        if is_charged_afterwards {
            let work = execute(state);
            try_charge(state, work);
        } else if try_charge(state, ops::estimate_response_bytes(tree, op, body, ids)) {
            execute(state);
        } else {
            tracing::warn!(
                remote = %client.remote,
                "closing a connection: znodes grew too much while its reads were queued"
            );
            state.kill();
            state.wake();
        }
    }
}

/// A read that has waited in its connection's queue.
struct QueuedRead<'a> {
    xid: i32,
    op: Read,
    body: &'a [u8],
    ids: &'a [Id],
    since: Instant,
    /// The cost that was estimated when the read was queued.
    estimate: usize,
}

/// Records responses in the metrics. Writes that arrived together on one connection have the same
/// latency and are recorded together, because each update takes a dozen atomic operations.
pub(super) struct ResponseMetrics<'a> {
    context: &'a Context,
    /// The clock is read once for a whole group.
    now: Instant,
    pub session_time: SessionTime,
    unrecorded: Option<Unrecorded>,
}

/// Consecutive responses of one connection, with one arrival time, that are not yet recorded in the
/// metrics.
struct Unrecorded {
    client: Arc<Client>,
    arrived: Option<Instant>,
    took: Duration,
    txns: u64,
    responses: u64,
    last: Zxid,
}

impl ResponseMetrics<'_> {
    pub(crate) fn new(context: &Context, now: Instant) -> ResponseMetrics<'_> {
        ResponseMetrics {
            context,
            now,
            session_time: context.clock.at(now),
            unrecorded: None,
        }
    }

    /// Counts the responses that the transaction `zxid` has released. They join the unrecorded ones
    /// if the connection and the arrival time are the same, and otherwise those are recorded first.
    /// Only the first write of such a run is reported if slow.
    pub(crate) fn add(
        &mut self,
        client: &Arc<Client>,
        responses: Responses,
        zxid: Zxid,
        txn: &[u8],
    ) {
        let differs = |u: &Unrecorded| u.arrived != responses.oldest || u.client.id != client.id;
        if self.unrecorded.as_ref().is_some_and(differs) {
            self.flush();
        }

        let same = self.unrecorded.get_or_insert_with(|| {
            let since = responses.oldest.unwrap_or(self.now);
            let took = self.now.saturating_duration_since(since);
            if took >= self.context.settings.live.slow_threshold() {
                WaitRecorder::new(self.context, client, &mut client.state(), self.now)
                    .record_write(since, responses.requested, txn);
            }
            Unrecorded {
                client: client.clone(),
                arrived: responses.oldest,
                took,
                txns: 0,
                responses: 0,
                last: zxid,
            }
        });

        same.txns += 1;
        same.responses += responses.count;
        same.last = zxid;
    }

    /// Records the unrecorded responses in the metrics of the server and of their connection.
    pub(crate) fn flush(&mut self) {
        let Some(batch) = self.unrecorded.take() else {
            return;
        };

        let took_us = batch.took.as_micros() as i64;
        let took_ms = batch.took.millis_i64();
        let stats = &self.context.stats;
        stats.stages.write.record_many(took_us, batch.txns);
        stats.record_response(batch.responses, took_ms);
        stats.metrics.updatelatency.record_many(took_ms, batch.txns);
        let of_client = &batch.client.stats;
        of_client.record_response(batch.responses, took_ms, batch.last, self.session_time);
    }
}

/// Encodes the body of a write's response, or returns the error for the reply header. A failed
/// multi has its errors in the body.
pub fn put_applied(out: &mut Vec<u8>, applied: &Applied<'_>) -> Result<(), ErrorCode> {
    match applied {
        Applied::Nothing => {}
        Applied::Error(code) => return Err(*code),
        Applied::Path(path) => ops::put(out, path),
        Applied::PathStat(path, stat) => {
            ops::put(out, path);
            ops::put_stat(out, stat);
        }
        Applied::Stat(stat) => ops::put_stat(out, stat),
        Applied::Data(data, stat) => {
            ops::put(out, data);
            ops::put_stat(out, stat);
        }
        Applied::Multi(results) => {
            for (op, result) in results {
                put_part(out, *op, result);
            }
            ops::put(out, &MultiHeader::END);
        }
    }
    Ok(())
}

/// Encodes one result of a multi.
fn put_part(out: &mut Vec<u8>, op: OpCode, result: &Applied<'_>) {
    if let Applied::Error(err) = result {
        ops::put(out, &MultiHeader::failure(*err));
        ops::put(out, &ErrorResponse { err: *err });
        return;
    }

    // Clients know only one result type for all creates that return a stat.
    let op = match op {
        OpCode::CREATE_CONTAINER | OpCode::CREATE_TTL => OpCode::CREATE2,
        other => other,
    };
    ops::put(out, &MultiHeader::success(op));
    if put_applied(out, result).is_err() {
        unreachable!("errors were handled above");
    }
}

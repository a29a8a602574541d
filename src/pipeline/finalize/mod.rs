//! The last stage: applies durable transactions in zxid order, fires watches and sends responses. Corresponds to Java's
//! `FinalRequestProcessor`.

pub mod audit;
pub mod events;

use std::sync::Arc;
use std::time::{Duration, Instant};

use base::ids::{SessionId, Zxid};
use datatree::ops::{self, Applied, Read, WatchTable, Write};
use datatree::tree::Tree;
use proto::client::{ErrorResponse, MultiHeader};
use proto::txn::TxnHeader;
use proto::{ErrorCode, OpCode};

use crate::Pipeline;
use crate::connection::client::{Client, State, Waiting};
use crate::connection::connections::WatchDispatcher;
use crate::connection::outbox::deliver;
use crate::connection::reply::put_reply;
use crate::journal::{Final, Group, Queued, Role};

/// Limits on the transactions applied per acquisition of the tree's lock, which bound how long readers wait. One large
/// transaction may touch thousands of znodes.
const APPLY_MAX: usize = 256;
const APPLY_BYTES_MAX: usize = 1 << 20;
/// Once a group has produced this much output, the output is flushed before the next transaction is applied. Only a
/// flush charges output to the response budget.
const OUTPUT_BYTES_MAX: usize = 32 << 20;

/// How many of `txns` to apply in the next chunk.
fn piece(txns: &[Queued]) -> usize {
    let end = txns.first().map_or(0, |txn| txn.start + APPLY_BYTES_MAX);
    let few = txns.iter().take(APPLY_MAX);
    few.take_while(|txn| txn.start < end).count()
}

/// Responses not yet recorded in the metrics. Writes that arrived together on one connection have the same latency and
/// are recorded together, because each update takes a dozen atomic operations.
struct Uncounted {
    client: Arc<Client>,
    came: Option<Instant>,
    txns: u64,
    answers: u64,
    last_zxid: i64,
}

impl Final for Pipeline {
    fn applied(&self) -> Zxid {
        self.tree.read().applied_zxid()
    }

    fn finalize(&self, group: &mut Group) -> Duration {
        let mut to_flush: Vec<Arc<Client>> = Vec::new();
        // Read the clocks once for the whole group.
        let (now, now_ms) = (Instant::now(), self.now_ms());
        let mut rest = &mut group.txns[..];
        let mut room = OUTPUT_BYTES_MAX;
        while !rest.is_empty() {
            let next = piece(rest);
            let chunk = &mut rest[..next];
            let mut done = 0;
            let mut tree = self.tree.write();
            let mut watchers = self.connections.watchers();
            let metrics = &self.stats.metrics;
            let mut firing =
                WatchDispatcher::new(&mut watchers, &self.rules, metrics, &mut to_flush);
            let bytes_of = |txn: &Queued| &group.bytes[txn.start..txn.end];
            let mut fetched = 0;
            let mut uncounted: Option<Uncounted> = None;
            while done < chunk.len() && !firing.took_long() && firing.output_bytes < room {
                let at = done;
                done += 1;
                // Prefetch even in a small tree: this thread has been waiting for the disk or the quorum, so its caches
                // are cold.
                if at == fetched {
                    fetched +=
                        tree.fetch(chunk[at..].iter().map(|txn| ops::path_of(bytes_of(txn))));
                }
                let txn = &mut chunk[at];
                let bytes = bytes_of(txn);
                if self.settings.audit {
                    audit_end_of_session(bytes, &tree, &mut firing);
                }
                let (header, applied) = match ops::apply(&mut tree, bytes, &mut firing) {
                    Ok(done) => done,
                    Err(e) => panic!("cannot decode a server-generated transaction: {e}"),
                };
                firing.end_txn();
                if self.settings.audit {
                    self.audit_request(&header, (bytes, &applied), &mut firing);
                }
                if header.op == OpCode::CREATE_SESSION {
                    // The client may be gone already, in which case the session expires normally.
                    let id = SessionId(header.client_id);
                    let timeout_ms = tree.session_timeout(id).unwrap_or(0);
                    self.sessions.track_created(id, timeout_ms, now_ms);
                }
                if txn.origin.is_none() {
                    txn.origin = self.waits_here(&header, firing.watchers);
                }
                if header.op == OpCode::CLOSE_SESSION {
                    self.session_closed(
                        &mut firing,
                        SessionId(header.client_id),
                        txn.origin.as_ref(),
                    );
                }
                // Release before responding, so that the client's next request finds the freed capacity.
                txn.held = None;
                if let Some(client) = &txn.origin
                    && let Some((answers, came)) =
                        self.complete(client, (&header, bytes, &applied), &tree, &mut firing)
                {
                    let other = uncounted.take_if(|u| u.came != came || u.client.id != client.id);
                    self.count_responses(other, now, now_ms);
                    let same = uncounted.get_or_insert_with(|| Uncounted {
                        client: client.clone(),
                        came,
                        txns: 0,
                        answers: 0,
                        last_zxid: 0,
                    });
                    same.txns += 1;
                    same.answers += answers;
                    same.last_zxid = header.zxid;
                }
            }
            firing.end();
            self.count_responses(uncounted, now, now_ms);
            let sent = firing.sent;
            room = room.saturating_sub(firing.output_bytes);
            let audit = std::mem::take(&mut firing.audit);
            let last = tree.last_zxid();
            drop(watchers);
            drop(tree);
            rest = &mut std::mem::take(&mut rest)[done..];
            audit.iter().for_each(audit::write);
            self.stats.sent(sent);
            self.journal.applied(last);
            if room == 0 {
                to_flush.drain(..).for_each(|client| client.flush());
                room = OUTPUT_BYTES_MAX;
            }
            self.connections.enforce_response_budget();
        }
        if group.is_prepared {
            self.journal.completed(group);
        }
        deliver(to_flush);
        let took = now.elapsed();
        self.stats.stages.apply.record(took.as_micros() as i64);
        took
    }
}

impl Pipeline {
    #[cold]
    fn audit_request(
        &self,
        header: &TxnHeader,
        done: (&[u8], &Applied<'_>),
        firing: &mut WatchDispatcher<'_>,
    ) {
        let number = match self.role() {
            Role::Learner => header.cxid.into(),
            _ => header.zxid,
        };
        let key = (SessionId(header.client_id), number);
        self.unrecorded.applied(key, done, &mut firing.audit);
    }

    fn session_closed(
        &self,
        firing: &mut WatchDispatcher<'_>,
        id: SessionId,
        origin: Option<&Arc<Client>>,
    ) {
        self.upstream.session_ended(id);
        let Some(session) = self.sessions.remove(id) else {
            return;
        };
        let Some(conn) = session.conn() else { return };
        if origin.is_some_and(|o| o.id == conn) {
            return;
        }
        if let Some(client) = firing.watchers.clients.get(&conn) {
            client.state().kill();
            client.wake();
        }
    }

    /// Responds to the request behind a transaction, and to the reads queued after that request. Returns the number of
    /// responses and the arrival time of the oldest request, or `None` if the connection is closed.
    fn complete(
        &self,
        client: &Arc<Client>,
        (header, txn, applied): (&TxnHeader, &[u8], &Applied<'_>),
        tree: &Tree,
        firing: &mut WatchDispatcher<'_>,
    ) -> Option<(u64, Option<Instant>)> {
        let mut state = firing.state_for_response(client);
        if !state.is_open() {
            return None;
        }
        if state.output.schedule_flush() {
            firing.to_flush.push(client.clone());
        }
        let mut answered = 0;
        let mut slowest = None;
        match state.queue.pop_front() {
            Some(Waiting::Connect { timeout_ms, legacy }) => {
                self.session_opened(
                    client,
                    &mut state,
                    SessionId(header.client_id),
                    timeout_ms,
                    legacy,
                );
            }
            Some(Waiting::Write {
                xid,
                op,
                number: _,
                since,
                held,
                refused_as,
                asked,
                bytes,
            }) => {
                state.write_done(bytes);
                drop(held);
                let body = asked.as_deref();
                let answer =
                    body.and_then(|body| ops::keeper::answer(op.code(), body, txn, applied));
                let applied = answer.as_ref().unwrap_or(applied);
                answered += 1;
                slowest = Some(since);
                // This error is never sent to the client: the connection is closed instead.
                let moved = applied.says(ErrorCode::SESSION_MOVED);
                if !moved {
                    put_reply(state.out(), xid, header.zxid, |out| {
                        put_applied(out, applied).map_err(|code| refused_as.unwrap_or(code))
                    });
                }
                if op == Write::CloseSession || moved {
                    state.finish();
                }
            }
            Some(Waiting::EarlierWrites { .. }) => state.wake(),
            _ => panic!("a transaction without its request at the head of the connection's queue"),
        }
        let watches = &mut firing.watchers.watches;
        let before = state.output.own_bytes();
        answered += self.respond_to_waiting(client, &mut state, tree, watches, &mut slowest);
        firing.output_bytes += state.output.own_bytes().saturating_sub(before);
        Some((answered, slowest))
    }

    #[inline]
    fn count_responses(&self, uncounted: Option<Uncounted>, now: Instant, now_ms: i64) {
        let Some(Uncounted {
            client,
            came,
            txns,
            answers,
            last_zxid,
        }) = uncounted
        else {
            return;
        };
        let took = came.map_or(Duration::ZERO, |came| now.saturating_duration_since(came));
        let (stats, took_ms) = (&self.stats, took.as_millis() as i64);
        stats
            .stages
            .write
            .record_many(took.as_micros() as i64, txns);
        stats.answered(answers, took_ms);
        stats.metrics.updatelatency.record_many(took_ms, txns);
        client.stats.answered(answers, took_ms, last_zxid, now_ms);
    }

    /// Responds to all queued requests up to the next write.
    pub(crate) fn respond_to_waiting(
        &self,
        client: &Client,
        state: &mut State,
        tree: &Tree,
        watches: &mut dyn WatchTable,
        slowest: &mut Option<Instant>,
    ) -> u64 {
        let mut answered = 0;
        while let Some(next) = state.next_in_turn() {
            match next {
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
                    answered += 1;
                    slowest.get_or_insert(since);
                    let may_cost = |state: &mut State, work: usize| {
                        work <= bytes
                            || !state.overruns(work - bytes, since)
                            || self.connections.may_overrun(work - bytes, since)
                    };
                    // Charging afterwards saves a tree lookup. But a multiRead may fail after much work, so it is
                    // charged up front.
                    if op != Read::MultiRead && !self.connections.is_overrun() {
                        let work = self.answer(client, state, tree, watches, xid, op, &body, &ids);
                        may_cost(state, work);
                    } else if may_cost(state, ops::estimate_response_bytes(tree, op, &body, &ids)) {
                        self.answer(client, state, tree, watches, xid, op, &body, &ids);
                    } else {
                        tracing::warn!(
                            remote = %client.remote,
                            "closing a connection: znodes grew too much while its reads were queued"
                        );
                        state.kill();
                        state.wake();
                    }
                }
                Waiting::Refused {
                    xid,
                    err,
                    since,
                    held,
                } => {
                    drop(held);
                    answered += 1;
                    slowest.get_or_insert(since);
                    let zxid = state.zxid_to_tell(tree);
                    put_reply(state.out(), xid, zxid, |_| Err(err));
                }
                Waiting::Sync {
                    xid,
                    body,
                    since,
                    held,
                    synced: _,
                } => {
                    drop(held);
                    answered += 1;
                    slowest.get_or_insert(since);
                    let ids = state.ids.clone();
                    self.answer(client, state, tree, watches, xid, Read::Sync, &body, &ids);
                }
                Waiting::CloseLocal { xid, since } => {
                    answered += 1;
                    slowest.get_or_insert(since);
                    let zxid = state.zxid_to_tell(tree);
                    put_reply(state.out(), xid, zxid, |_| Ok(()));
                    state.finish();
                    if let Some(session) = &state.session {
                        self.sessions.remove(session.id);
                    }
                }
                Waiting::Ready(bytes) => state.out().extend_from_slice(&bytes),
                Waiting::Close => state.finish(),
                Waiting::Write { .. } | Waiting::EarlierWrites { .. } | Waiting::Connect { .. } => {
                    unreachable!("these entries wait for a transaction")
                }
            }
        }
        answered
    }
}

/// Audits the ephemerals that a closeSession is about to delete, while they still exist.
#[cold]
fn audit_end_of_session(txn: &[u8], tree: &Tree, firing: &mut WatchDispatcher<'_>) {
    let Ok(header) = jute::from_slice::<TxnHeader>(txn) else {
        return;
    };
    if header.op == OpCode::CLOSE_SESSION {
        let session = SessionId(header.client_id);
        let paths = tree.ephemerals_of(session).map(|id| tree.path_of(id));
        audit::session_ended(session.0, &paths.collect::<Vec<_>>(), &mut firing.audit);
    }
}

/// Encodes the body of a write's response.
fn put_applied(out: &mut Vec<u8>, applied: &Applied<'_>) -> Result<(), ErrorCode> {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn apply_chunks_are_bounded_by_count_and_bytes() {
        let pieces = |bytes: usize, count: usize| {
            let txn = |n| Queued {
                start: n * bytes,
                end: (n + 1) * bytes,
                origin: None,
                held: None,
            };
            let txns: Vec<_> = (0..count).map(txn).collect();
            let mut rest = &txns[..];
            let mut pieces = Vec::new();
            while !rest.is_empty() {
                pieces.push(piece(rest));
                rest = &rest[piece(rest)..];
            }
            pieces
        };
        assert_eq!(pieces(100, 600), [256, 256, 88]);
        assert_eq!(pieces(400 << 10, 7), [3, 3, 1]);
        assert_eq!(pieces(2 << 20, 3), [1, 1, 1]);
    }
}

//! The last stage: applies committed transactions in zxid order, fires watches and sends responses.
//! Corresponds to Java's `FinalRequestProcessor`.
//!
//! This stage has no thread, and commit calls it for one group at a time. A group is applied in
//! chunks, each under one acquisition of the tree's write lock. Sockets are written only after the
//! lock is released.

mod audit;
pub(crate) mod read;
pub(crate) mod responses;
mod watches;

use std::sync::Arc;
use std::time::{Duration, Instant};

use audit::PendingAudits;
pub(crate) use audit::WriteId;
use base::ids::{SessionId, Zxid};
use base::locks::{MutexGuard, RwLockWriteGuard};
use connection::Connections;
use connection::client::{Client, ClientState};
use connection::outbox::flush_clients;
use connection::request_queue::Waiting;
use context::{Context, PipelineRole};
use datatree::ops::{self, Applied};
use datatree::tree::Tree;
use proto::OpCode;
use proto::txn::{CloseSessionTxn, TxnHeader};
use responses::ResponseMetrics;
use telemetry::audit::AuditRecord;
use telemetry::client_log::{ConnectionState, SessionState};
use watches::WatchDispatcher;

use crate::commit::Final;
use crate::completion::Completion;
use crate::forward::{Forwarder, fence};
use crate::group::{Group, GroupTxn, Totals};
use crate::prep::PrepProcessor;

/// Limits on the transactions applied per acquisition of the tree's lock, which bound how long
/// readers wait. One large transaction may touch thousands of znodes.
const CHUNK_TXNS_MAX: usize = 256;
const CHUNK_BYTES_MAX: usize = 1 << 20;
/// Once a group has produced this much output, the output is flushed before the next transaction is
/// applied. Only a flush charges output to the response budget.
const OUTPUT_BYTES_MAX: usize = 32 << 20;

/// Applies committed transactions, and responds to the requests that waited for them.
pub(crate) struct FinalProcessor {
    context: Arc<Context>,
    connections: Arc<Connections>,
    /// Finalize reports each applied zxid, so that prep can drop the outstanding changes.
    prep: Arc<PrepProcessor>,
    /// On a learner, knows which connection waits for a transaction.
    forwarder: Arc<Forwarder>,
    pub audits: PendingAudits,
}

/// What applying a group has produced, and what is done with it once the tree is unlocked.
struct Output<'a> {
    /// Connections with new responses or watch events, and the bytes that they got.
    to_flush: Vec<Arc<Client>>,
    bytes: usize,
    audit: Vec<AuditRecord>,
    metrics: ResponseMetrics<'a>,
}

/// The locked state to which a chunk is applied, and the destinations of its output.
struct Chunk<'c, 'a> {
    tree: &'c mut Tree,
    dispatcher: WatchDispatcher<'c>,
    audit: &'c mut Vec<AuditRecord>,
    metrics: &'c mut ResponseMetrics<'a>,
}

impl Final for FinalProcessor {
    fn applied(&self) -> Zxid {
        self.context.tree.read().applied_zxid()
    }

    fn finalize(&self, group: &mut Group) -> Duration {
        let began = Instant::now();
        let mut output = Output {
            to_flush: Vec::new(),
            bytes: 0,
            audit: Vec::new(),
            metrics: ResponseMetrics::new(&self.context, began),
        };

        let mut next = 0;
        while next < group.txns.len() {
            let txns = &mut group.txns[next..];
            let len = chunk_len(txns);
            let (count, last) = self.apply_chunk(&group.bytes, &mut txns[..len], &mut output);
            next += count;

            let prepared = if group.is_prepared { count } else { 0 };
            output
                .audit
                .drain(..)
                .for_each(|r| telemetry::audit::write(&r));
            self.prep.on_applied(last, Totals::of(&txns[..prepared]));
            self.connections.gate.on_applied(last);

            if output.bytes >= OUTPUT_BYTES_MAX {
                output.to_flush.drain(..).for_each(|client| client.flush());
                output.bytes = 0;
            }
            self.connections.enforce_response_budget();
            self.connections.evict_displaced_watches();
        }

        flush_clients(output.to_flush);
        let took = began.elapsed();
        let stages = &self.context.stats.stages;
        stages.apply.record(took.as_micros() as i64);
        took
    }
}

impl FinalProcessor {
    pub(crate) fn new(
        context: &Arc<Context>,
        connections: &Arc<Connections>,
        prep: &Arc<PrepProcessor>,
        forwarder: &Arc<Forwarder>,
    ) -> FinalProcessor {
        FinalProcessor {
            context: context.clone(),
            connections: connections.clone(),
            prep: prep.clone(),
            forwarder: forwarder.clone(),
            audits: PendingAudits::default(),
        }
    }

    /// Applies transactions from the front of `txns` under one acquisition of the tree's write
    /// lock. Applies at least one, and stops early once watches have taken too long or there is too
    /// much output. `bytes` is the buffer of their group. Returns how many were applied, and the
    /// tree's last zxid.
    fn apply_chunk(
        &self,
        bytes: &[u8],
        txns: &mut [GroupTxn],
        output: &mut Output<'_>,
    ) -> (usize, Zxid) {
        let Context { rules, stats, .. } = &*self.context;
        let mut tree = self.context.tree.write();
        let mut watchers = self.connections.watchers();
        let to_flush = &mut output.to_flush;
        let mut chunk = Chunk {
            tree: &mut tree,
            dispatcher: WatchDispatcher::new(&mut watchers, rules, &stats.metrics, to_flush),
            audit: &mut output.audit,
            metrics: &mut output.metrics,
        };

        let mut count = 0;
        let mut prefetched = 0;
        while count < txns.len()
            && !chunk.dispatcher.took_long()
            && output.bytes + chunk.dispatcher.output_bytes < OUTPUT_BYTES_MAX
        {
            // Prefetch even in a small tree: this thread has been waiting for the disk or the
            // quorum, so its caches are cold.
            if count == prefetched {
                let path = |txn: &GroupTxn| ops::path_of(&bytes[txn.start..txn.end]);
                prefetched += chunk.tree.fetch(txns[count..].iter().map(path));
            }

            let txn = &mut txns[count];
            self.apply_txn(&bytes[txn.start..txn.end], &mut txn.completion, &mut chunk);
            count += 1;
        }
        assert!(count > 0, "a chunk makes progress");

        chunk.dispatcher.end();
        chunk.metrics.flush();
        stats.sent.add(chunk.dispatcher.sent);
        stats
            .metrics
            .watch_bytes
            .add(chunk.dispatcher.sent_bytes as u64);
        output.bytes += chunk.dispatcher.output_bytes;
        let last = chunk.tree.last_zxid();

        // The next chunk or group may follow at once, and would starve the threads that wait.
        MutexGuard::unlock_fair(watchers);
        RwLockWriteGuard::unlock_fair(tree);
        (count, last)
    }

    /// Applies one transaction to the tree, fires its watches, and responds if its client is
    /// connected here.
    ///
    /// Also keeps the sessions in step: a createSession begins to track the session, a closeSession
    /// removes the session, and a [`fence`] that no connection here waits for closes the connection
    /// that the session has left.
    fn apply_txn(&self, txn: &[u8], completion: &mut Completion, chunk: &mut Chunk<'_, '_>) {
        let Context {
            settings, sessions, ..
        } = &*self.context;
        if settings.audit {
            audit::audit_before_txn(txn, chunk.tree, chunk.audit);
        }
        if self.forwarder.has_suspended() {
            self.complete_earlier_syncs(txn, chunk);
        }

        let previous = chunk.tree.applied_zxid();
        let nodes_before = chunk.tree.node_count();
        let (header, applied) = match ops::apply(chunk.tree, txn, &mut chunk.dispatcher) {
            Ok(done) => done,
            Err(e) => panic!("cannot decode a server-generated transaction: {e}"),
        };
        let zxid = header.zxid;
        let session = header.client_id;
        assert!(zxid.follows(previous), "applied {zxid} after {previous}");
        chunk.dispatcher.end_txn();

        if settings.audit {
            self.audit_request(&header, (txn, &applied), chunk.audit);
        }
        if header.op == OpCode::CREATE_SESSION {
            // The client may be gone already, in which case the session expires normally.
            let timeout = chunk.tree.session_timeout(session).unwrap_or_default();
            sessions.track_created(session, timeout, chunk.metrics.session_time);
        }

        // Release before responding, so that the client's next request finds the freed capacity.
        completion.release_permits();
        let watchers = &*chunk.dispatcher.watchers;
        let client = completion.client_or(|| self.forwarder.on_delivered(&header, watchers));

        if header.op == OpCode::CLOSE_SESSION {
            // The transaction may list only some of the ephemerals, or none.
            let ephemerals = nodes_before - chunk.tree.node_count();
            self.on_session_closed(&header, txn, ephemerals, client, &chunk.dispatcher);
        } else if client.is_none() && fence::is_fence(&header, txn, &applied) {
            self.on_session_moved(session, &chunk.dispatcher);
        }

        if let Some(client) = client {
            let done = (&header, txn, &applied);
            if let Some(sent) = self.complete(client, done, chunk.tree, &mut chunk.dispatcher) {
                chunk.metrics.add(client, sent, zxid, txn);
            }
        }
    }

    /// Builds the audit records of an applied transaction, if a client of this server has requested
    /// the write. A learner knows the request by its number, and a leader by its zxid.
    #[cold]
    fn audit_request(
        &self,
        header: &TxnHeader,
        done: (&[u8], &Applied<'_>),
        records: &mut Vec<AuditRecord>,
    ) {
        let id = match self.context.role() {
            PipelineRole::Learner | PipelineRole::Looking => WriteId::Forwarded(header.cxid),
            _ => WriteId::Prepared(header.zxid),
        };
        let key = (header.client_id, id);
        self.audits.on_applied(key, done, records);
    }

    /// Handles an applied closeSession, which has deleted this many `ephemerals`. Forgets the
    /// session, and closes its connection unless that connection is the `requester` of the close.
    /// The client log records the end if the session concerns this member, has expired, or had
    /// ephemerals.
    fn on_session_closed(
        &self,
        header: &TxnHeader,
        txn: &[u8],
        ephemerals: usize,
        requester: Option<&Arc<Client>>,
        dispatcher: &WatchDispatcher<'_>,
    ) {
        let id = header.client_id;
        self.forwarder.on_session_ended(id);
        let Some(session) = self.context.sessions.remove(id) else {
            return;
        };

        let (state, reason) = match requester {
            // The leader's own requests have no xid, in Java too.
            None if header.cxid == 0 => (SessionState::Expired, ConnectionState::Silent),
            _ => (SessionState::Closed, ConnectionState::Moved),
        };
        let mut record = session.record(state);
        let decoded = jute::from_slice::<(TxnHeader, CloseSessionTxn<'_>)>(txn);
        let paths = decoded.iter().flat_map(|(_, body)| &body.paths2_delete);
        record.set_ephemerals(ephemerals, paths.map(|path| path.or_empty().to_owned()));

        // A close without consequences is recorded only by the client's own members.
        let is_own = requester.is_some() || id.server_byte() == self.context.sessions.server();
        let is_logged = is_own || state == SessionState::Expired || record.ephemerals > 0;
        if is_logged {
            session.log_end(&self.context.events.client_log, record, header.time());
        }

        let conn = session.conn();
        let other = conn.filter(|conn| requester.is_none_or(|client| client.id != *conn));
        if let Some(client) = other.and_then(|conn| dispatcher.watchers.clients.get(&conn)) {
            client.set_end_reason(reason);
            client.state().kill();
            client.wake();
        }
    }

    /// Handles an applied [`fence`] that no connection here waits for: closes the connection that
    /// the session has left, if that connection is to this server. A connection that still waits
    /// for its own fence stays open.
    ///
    /// The fence also counts as a touch, because the leader may fail before its next ping spreads
    /// the handshake's touch.
    #[cold]
    fn on_session_moved(&self, id: SessionId, dispatcher: &WatchDispatcher<'_>) {
        let Some(session) = self.context.sessions.get(id) else {
            return;
        };
        self.context
            .sessions
            .touch_late(&session, self.context.now());

        // If this member submits no fences, the leader may submit one for a new connection here.
        // That fence must not close the connection.
        let applies = self.forwarder.uses_fences() || self.context.role() == PipelineRole::Looking;
        if applies
            && let Some(conn) = session.conn()
            && let Some(client) = dispatcher.watchers.clients.get(&conn)
        {
            let mut state = client.state();
            if !fence::is_awaited(&state) {
                state.set_end_reason(ConnectionState::Moved);
                state.kill();
                state.wake();
            }
        }
    }

    /// Completes the syncs that precede a transaction's request in a suspended queue.
    ///
    /// Call before applying a transaction whose request may be from an earlier role. The responses
    /// to the syncs before that request were lost with the role, but the transaction is proof
    /// enough: it was committed after the syncs arrived. The reads behind those syncs must not see
    /// the transaction.
    ///
    /// For example, a client sends a sync, a getData and a setData, and the leader fails. If the
    /// next leader commits the setData, the sync and the getData get their responses just before
    /// the setData is applied.
    #[cold]
    fn complete_earlier_syncs(&self, txn: &[u8], chunk: &mut Chunk<'_, '_>) {
        let Ok(header) = jute::from_slice::<TxnHeader>(txn) else {
            return;
        };
        let dispatcher = &mut chunk.dispatcher;
        let client = self
            .forwarder
            .possible_requester(&header, dispatcher.watchers);
        let Some(client) = client.cloned() else {
            return;
        };

        let mut state = dispatcher.state_for_response(&client);
        if state.queue.complete_syncs_before(header.cxid) {
            let watches = &mut dispatcher.watchers.watches;
            self.respond_to_waiting(&client, &mut state, chunk.tree, watches, &mut None);
        }
    }

    /// Completes the job at the head of a connection's queue, such as an admin command or a SASL
    /// step. Calls `respond` with the job's xid, serves the requests behind the job, and flushes.
    /// Does nothing if the connection has closed. The caller must hold no lock.
    pub(crate) fn complete_job(
        &self,
        client: &Client,
        respond: impl FnOnce(&mut ClientState, &Tree, i32),
    ) {
        self.connections.enforce_response_budget();
        let tree = self.context.tree.read();
        let mut state = client.state();
        if !state.is_open() {
            return;
        }
        let Some(&Waiting::Job { xid, .. }) = state.queue.front() else {
            return;
        };

        state.queue.pop_front();
        respond(&mut state, &tree, xid);
        // The session may have ended meanwhile, which queues the close.
        let mut watches = self.connections.watches(client);
        self.respond_to_waiting(client, &mut state, &tree, &mut watches, &mut None);

        drop((watches, state, tree));
        client.flush();
        client.wake();
    }

    /// Responds to the client's oldest sync, whose preceding transactions are all applied, and to
    /// the reads behind the sync. The caller must hold no lock.
    pub(crate) fn complete_sync(&self, client: &Client) {
        self.connections.enforce_response_budget();
        let tree = self.context.tree.read();
        let mut state = client.state();
        if state.queue.complete_oldest_sync() {
            let mut watches = self.connections.watches(client);
            self.respond_to_waiting(client, &mut state, &tree, &mut watches, &mut None);
        }

        drop(state);
        drop(tree);
        client.flush();
        client.wake();
    }
}

/// How many of `txns` the next chunk may have.
fn chunk_len(txns: &[GroupTxn]) -> usize {
    let end = txns.first().map_or(0, |txn| txn.start + CHUNK_BYTES_MAX);
    let candidates = txns.iter().take(CHUNK_TXNS_MAX);
    candidates.take_while(|txn| txn.start < end).count()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn apply_chunks_are_bounded_by_count_and_bytes() {
        let chunks = |bytes: usize, count: usize| {
            let txn = |n| GroupTxn {
                start: n * bytes,
                end: (n + 1) * bytes,
                completion: Completion::default(),
            };
            let txns: Vec<_> = (0..count).map(txn).collect();
            let mut remaining = &txns[..];
            let mut chunks = Vec::new();
            while !remaining.is_empty() {
                chunks.push(chunk_len(remaining));
                remaining = &remaining[chunk_len(remaining)..];
            }
            chunks
        };
        assert_eq!(chunks(100, 600), [256, 256, 88]);
        assert_eq!(chunks(400 << 10, 7), [3, 3, 1]);
        assert_eq!(chunks(2 << 20, 3), [1, 1, 1]);
    }
}

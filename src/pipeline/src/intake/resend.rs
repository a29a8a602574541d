//! Submits the requests again that were in flight when the last role ended.
//! [`crate::forward::resend`] decides whether and when that is safe.
//!
//! A request may itself be what breaks the link, as when the leader has a lower `jute.maxbuffer`.
//! So resends are counted, also across epochs: if the leader needs this member for its quorum, each
//! broken link is an election.

use std::cmp::Reverse;
use std::iter;
use std::sync::Arc;

use base::ids::Zxid;
use connection::client::{Client, ClientState};
use connection::request_queue::{ForwardedWrite, Submission, Waiting};
use context::PipelineRole;
use datatree::auth::Id;
use datatree::ops::Write;
use datatree::session::Session;
use proto::ErrorCode;
use telemetry::client_log::ConnectionState;

use super::batch::Batch;
use super::local;
use crate::completion::Completion;
use crate::finalize::WriteId;
use crate::prep::WriteRequest;
use crate::stages::Stages;

/// How often a connection's requests are resent while none of them completes.
const RESENDS_MAX: u8 = 8;

/// The lower limit on resends for the connection with the longest request. That request is the
/// likely cause, and so fails first and alone.
const LONGEST_RESENDS_MAX: u8 = 2;

/// Starts the resend of the suspended requests: at once, or after a sync if the leader may still
/// commit earlier copies of the writes. Call once the new role has begun, with no lock held.
/// Returns the number of undecided writes.
pub(crate) fn start(stages: &Stages) -> u64 {
    let forwarder = &stages.forwarder;
    let writes_of = |client: &Arc<Client>| {
        let state = client.state();
        u64::from(state.is_open()) * state.queue.suspended_writes() as u64
    };
    let writes = stages.connections.all().iter().map(writes_of).sum();

    if forwarder.needs_sync_before_resend() && writes > 0 {
        forwarder.sync_before_resend();
    } else {
        resend_all(stages);
    }
    writes
}

/// Resends the requests of all suspended queues. The caller must hold no lock.
pub(crate) fn resend_all(stages: &Stages) {
    if stages.forwarder.take_suspended() {
        if stages.context.role() == PipelineRole::Learner {
            enforce_resend_limits(stages);
        }
        for client in stages.connections.all() {
            let mut batch = Batch::new(stages);
            resend(&mut batch, &client, &mut client.state());
            batch.finish(&client);
        }
    }
    stages.finalize.audits.forget_suspended();
}

/// Closes the connections whose requests were resent too often. The connection with the longest
/// request is allowed [`LONGEST_RESENDS_MAX`] resends, and all others [`RESENDS_MAX`].
fn enforce_resend_limits(stages: &Stages) {
    let suspended = |client: Arc<Client>| {
        let session = client.open_session()?.id;
        let longest = client.state().queue.longest_suspended()?;
        Some((longest, session, client))
    };
    let mut clients: Vec<_> = stages
        .connections
        .all()
        .into_iter()
        .filter_map(suspended)
        .collect();
    clients.sort_by_key(|(longest, ..)| Reverse(*longest));

    let limits = iter::once(LONGEST_RESENDS_MAX).chain(iter::repeat(RESENDS_MAX));
    for (((bytes, resends), session, client), limit) in clients.into_iter().zip(limits) {
        if resends >= limit {
            tracing::warn!(
                remote = %client.remote,
                "closing the connection of session {session}: a request of {bytes} bytes was resent {resends} times, \
                 and each time the link to the leader broke. Check that all members have the same jute.maxbuffer"
            );
            let metrics = &stages.context.stats.metrics;
            metrics.election_closed_connections.increment();
            client.set_end_reason(ConnectionState::NoQuorum);
            client.close();
        }
    }
}

/// Submits the connection's suspended requests again in the new role: to the leader, or to prep if
/// this member leads now. Closes the connection if that role or the session ends meanwhile.
fn resend(batch: &mut Batch<'_>, client: &Arc<Client>, state: &mut ClientState) {
    // A closed connection has its queue until its task ends.
    if !state.is_open() {
        return;
    }
    let Some(session) = &state.session().cloned() else {
        return;
    };

    let requests = state.queue.resume();
    let mut resender = Resender {
        batch,
        client,
        session,
    };
    let mut requests = requests.into_iter();
    if !requests.all(|(request, body)| resender.resend(request, body).is_some()) {
        state.set_end_reason(ConnectionState::NoQuorum);
        state.kill();
        state.wake();
    }
}

/// Resends the requests of one connection. The methods return `None` if the role or the session has
/// ended.
struct Resender<'a, 'b> {
    batch: &'b mut Batch<'a>,
    client: &'b Arc<Client>,
    session: &'b Session,
}

impl Resender<'_, '_> {
    /// Submits one request again, if the request is a write or a sync without a response from the
    /// leader. A learner forwards the write under a new number, and a member that now leads
    /// prepares the write. `body` is the write's buffered body.
    fn resend(&mut self, request: &mut Waiting, body: &[u8]) -> Option<()> {
        let Stages {
            context, finalize, ..
        } = self.batch.stages;
        match request {
            Waiting::Sync {
                xid,
                body,
                synced: false,
                ..
            } => {
                let is_sent = self.batch.sync(self.client, self.session.id, *xid, body);
                return is_sent.then_some(());
            }
            Waiting::Write {
                xid,
                op,
                submission,
                ..
            } => {
                let Submission::Forwarded(ForwardedWrite {
                    number,
                    resend_ids: Some(ids),
                    ..
                }) = submission
                else {
                    unreachable!("a write that cannot be resent closes its connection");
                };

                let ephemeral_error = self.update_session(*op, body)?;
                let id = if context.role() == PipelineRole::Learner {
                    (*number, _) = self.batch.forward(self.session.id, *op, body, ids);
                    WriteId::Forwarded(*number)
                } else {
                    WriteId::Prepared(self.prepare(*xid, *op, body, ids, ephemeral_error)?)
                };

                if context.settings.audit {
                    let key = (self.session.id, id);
                    finalize.audits.add(key, self.client, ids, *op, body);
                }
                context.stats.metrics.election_resent_writes.increment();
            }
            _ => {}
        }
        Some(())
    }

    /// Repeats what `Forwarder::prepare_resend` took back: marks the session as closing for a
    /// closeSession, and upgrades a local session if the write needs that. The inner option is the
    /// error for creating an ephemeral.
    fn update_session(&mut self, op: Write, body: &[u8]) -> Option<Option<ErrorCode>> {
        if op == Write::CloseSession {
            self.session.begin_closing();
        }

        let upgrade = || local::upgrade_for(self.batch, self.session, op, body);
        match self.session.is_local().then(upgrade) {
            None | Some(Ok(())) => Some(None),
            Some(Err(local::NoUpgrade::Refused(code))) => Some(Some(code)),
            Some(Err(local::NoUpgrade::Ended)) => None,
        }
    }

    /// Submits a write to prep, on the member that has become leader. Returns the zxid of the
    /// write's transaction.
    fn prepare(
        &mut self,
        xid: i32,
        op: Write,
        body: &[u8],
        ids: &[Id],
        ephemeral_error: Option<ErrorCode>,
    ) -> Option<Zxid> {
        let processor = &self.batch.stages.prep;
        let is_refused = processor.refuses(op, body, self.batch.waiting_bytes());
        let refusal = self.batch.prep()?.claim_session(self.session);
        let session_error = refusal
            .filter(|_| op != Write::CloseSession)
            .or(is_refused.then_some(ErrorCode::SYSTEM_ERROR));

        self.batch.submit(WriteRequest {
            session_error,
            ephemeral_error: ephemeral_error.or(session_error),
            cxid: xid & i32::MAX,
            ids,
            // The queue expects a transaction for each write.
            is_remote: true,
            completion: Completion::new(self.client.clone(), None),
            ..WriteRequest::internal(self.session.id, op, body)
        })?;
        Some(self.batch.prep()?.last())
    }
}

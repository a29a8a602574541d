//! Runs captured requests through the server's operations, each on the tree that Java had.
//!
//! A read runs at the zxid of its response. A write is validated just before that zxid, and must
//! give the transaction in Java's log. It is always Java's transaction that is applied, so one
//! difference does not cause others.

use base::atomics::AtomicBool;
use base::ids::{ConnId, Zxid};
use capture::{Content, Exchange, Message};
use datatree::auth::{AuthOutcome, Id, scheme};
use datatree::ops::{self, Read, ReadContext, Route, Rules, Write, WriteContext};
use proto::client::{AuthPacket, ReplyHeader, WatcherEvent};
use proto::txn::TxnHeader;
use proto::{ErrorCode, OpCode};
use tools::Error;

use super::clients::Clients;
use super::diff::{self, Response};
use super::releases::Releases;
use crate::findings::{Deliberate, Findings, JavaFault, Location, Outcome, Subject, Unchecked};
use crate::history::History;

/// The errors that do not follow from the request and the tree.
const SERVER_ERRORS: [ErrorCode; 8] = [
    ErrorCode::SESSION_EXPIRED,
    ErrorCode::SESSION_MOVED,
    ErrorCode::UNKNOWN_SESSION,
    ErrorCode::EPHEMERAL_ON_LOCAL_SESSION,
    ErrorCode::SESSION_CLOSED_REQUIRE_SASL_AUTH,
    ErrorCode::NOT_READ_ONLY,
    ErrorCode::THROTTLED_OP,
    ErrorCode::UNIMPLEMENTED,
];
/// Each member writes this znode without a transaction.
const MEMBERSHIP: &str = "/zookeeper/config";

pub(super) struct Replay<'a> {
    rules: &'a Rules,
    releases: &'a Releases,
    history: &'a mut History,
    findings: &'a mut Findings,
    clients: Clients<'a>,
}

impl<'a> Replay<'a> {
    pub(super) fn new(
        rules: &'a Rules,
        releases: &'a Releases,
        history: &'a mut History,
        findings: &'a mut Findings,
    ) -> Self {
        let clients = Clients::new(&rules.providers);
        Replay {
            rules,
            releases,
            history,
            findings,
            clients,
        }
    }

    pub(super) fn handle(&mut self, message: Message) -> Result<(), Error> {
        let conn = message.conn;
        let client = self.clients.get_or_insert(conn, message.client);
        match message.content {
            Content::Handshake(session) => {
                client.session = Some(session);
                client.knows_ids = true;
                client.knows_watches = true;
                client.knows_events = true;
            }
            Content::Exchange(exchange) => self.compare(conn, &exchange)?,
            Content::Unreadable(why) => self.findings.skip(Subject::Connections, why.into(), 1),
            Content::Skipped {
                why,
                responses,
                events,
            } => {
                client.knows_ids = false;
                self.findings
                    .skip(Subject::Responses, why.into(), responses);
                self.skip_events(conn, why.into(), events);
            }
            Content::Closed => self.clients.remove(conn),
        }
        Ok(())
    }

    /// Runs one captured request, and records how the response and the preceding events compare
    /// with Java's. Pings are not counted.
    fn compare(&mut self, conn: ConnId, exchange: &Exchange) -> Result<(), Error> {
        let op = exchange.request.op;
        let zxid = exchange.response.zxid;
        let is_refused = zxid < Zxid::ZERO || SERVER_ERRORS.contains(&exchange.response.err);
        let outcome = match ops::route(op) {
            Route::Identity => self.authenticate(conn, exchange),
            Route::Read(read) if !is_refused => {
                let outcome = self
                    .seek(conn, zxid)?
                    .map(|()| self.read(conn, read, exchange));
                self.settle_events(conn, exchange, outcome)
            }
            Route::Write(write) if !is_refused && write != Write::Reconfig => {
                let outcome = self.write(conn, write, exchange)?;
                self.settle_events(conn, exchange, outcome)
            }
            _ => self.settle_events(conn, exchange, Err(Unchecked::ServerState)),
        };

        if op == OpCode::CLOSE_SESSION {
            self.clients.forget_watches(conn);
        }

        if op != OpCode::PING {
            let address = self.clients.get(conn).address;
            *self.findings.clients.entry(address.ip()).or_default() += 1;
            self.findings
                .record(Subject::Responses, outcome, || Location {
                    zxid,
                    operation: op.to_string(),
                    path: diff::path_of(exchange).to_owned(),
                    client: Some(address),
                });
        }
        Ok(())
    }

    /// Brings the tree to `zxid`, or tells why that is impossible.
    fn seek(&mut self, conn: ConnId, zxid: Zxid) -> Result<Result<(), Unchecked>, Error> {
        self.history
            .advance(zxid, &mut self.clients, self.findings)?;
        let seen = self.clients.get(conn).seen.replace(zxid);
        if seen.is_some_and(|seen| seen < self.history.origin()) {
            // The replay has jumped over transactions.
            self.clients.forget_watches(conn);
        }
        Ok(self.history.check_at(zxid))
    }

    /// Compares the events before a response if the request was run, and returns the outcome for
    /// the response.
    fn settle_events(
        &mut self,
        conn: ConnId,
        exchange: &Exchange,
        run: Result<Outcome, Unchecked>,
    ) -> Outcome {
        match run {
            Ok(outcome) => {
                self.clients.get(conn).compare_events(
                    &exchange.events,
                    exchange.response.zxid,
                    self.findings,
                );
                if matches!(outcome, Outcome::Deliberate(Deliberate::NeedsRead)) {
                    // Only Java may have set a watch.
                    self.clients.get(conn).knows_watches = false;
                }
                outcome
            }
            Err(why) => {
                self.skip_events(conn, why, exchange.events.len());
                Outcome::Unchecked(why)
            }
        }
    }

    /// Counts the events that Java has `sent` as not compared, or ours if those are more.
    fn skip_events(&mut self, conn: ConnId, why: Unchecked, sent: usize) {
        let count = sent.max(self.clients.get(conn).due_count());
        self.findings.skip(Subject::Events, why, count);
        self.clients.forget_watches(conn);
    }

    fn authenticate(&mut self, conn: ConnId, exchange: &Exchange) -> Outcome {
        let client = self.clients.get(conn);
        let packet = jute::from_slice::<AuthPacket<'_>>(&exchange.request_body);
        let (OpCode::AUTH, Ok(AuthPacket { scheme, auth, .. })) = (exchange.request.op, packet)
        else {
            client.knows_ids = false;
            client.ids.extend(digest_md5_user(exchange));
            return Outcome::Unchecked(Unchecked::Identity);
        };

        let ours = match self.rules.providers.authenticate(
            scheme.as_str(),
            auth.as_bytes(),
            client.address.ip(),
        ) {
            AuthOutcome::Added(mut ids) => {
                ids.retain(|id| !client.ids.contains(id));
                client.ids.extend(ids);
                Ok(Vec::new())
            }
            AuthOutcome::Accepted => Ok(Vec::new()),
            AuthOutcome::Refused | AuthOutcome::Close => Err(ErrorCode::AUTH_FAILED),
        };
        diff::responses(exchange, &ours)
    }

    /// Runs a read on the current tree, and compares the response with Java's. A difference counts
    /// as unchecked if the capture may lack the identities or the earlier state that explain Java's
    /// response.
    fn read(&mut self, conn: ConnId, op: Read, exchange: &Exchange) -> Outcome {
        let (client, watches) = self.clients.with_watches(conn);
        let mut events = Vec::new();
        let mut respond = |ids: &[Id], events: &mut Vec<u8>| {
            let context = ReadContext {
                tree: self.history.tree(),
                watches,
                rules: self.rules,
                conn,
                session: client.session.unwrap_or_default(),
                ids,
                work_meter: Default::default(),
                is_extended: &AtomicBool::new(false),
                shared: Default::default(),
            };
            run_read(context, op, &exchange.request_body, events)
        };
        let ours = respond(&client.ids, &mut events);

        let lacks_state = match op {
            Read::CheckWatches | Read::RemoveWatches => !client.knows_watches,
            Read::GetEphemerals => client.session.is_none(),
            _ => false,
        };
        let outcome = match diff::responses(exchange, &ours) {
            _ if lacks_state => Outcome::Unchecked(Unchecked::EarlierState),
            Outcome::Equal => Outcome::Equal,
            Outcome::Deliberate(Deliberate::NeedsRead)
                if !client.knows_ids && self.releases.allows_any_exists =>
            {
                Outcome::Deliberate(Deliberate::MayNeedRead)
            }
            _ if self.releases.lacks_config && diff::lacks_only_config(exchange, &ours) => {
                Outcome::JavaFault(JavaFault::NoConfig)
            }
            _ if diff::path_of(exchange) == MEMBERSHIP => {
                Outcome::Unchecked(Unchecked::ServerState)
            }
            _ if client
                .super_user_ids()
                .is_some_and(|ids| respond(&ids, &mut Vec::new()) != ours) =>
            {
                Outcome::Unchecked(Unchecked::Identity)
            }
            different => different,
        };

        let has_added_watch = matches!(op, Read::AddWatch) && ours.is_ok();
        if self.releases.replaces_watches
            && has_added_watch
            && let Ok(request) = jute::from_slice(&exchange.request_body)
        {
            client.replace_watch(&request);
        }
        self.findings.peak_watches = self.findings.peak_watches.max(watches.total());

        let mut frames = &events[..];
        while !frames.is_empty()
            && let Ok((_length, _header, event)) =
                jute::read::<(i32, ReplyHeader, WatcherEvent<'_>)>(&mut frames)
        {
            client.expect(event.into(), exchange.response.zxid);
        }
        outcome
    }

    /// Validates a write on the tree just before the write's zxid, and then applies Java's
    /// transaction. Compares the transactions, and if those are equal, the responses. The inner
    /// error says why the write could not be run.
    fn write(
        &mut self,
        conn: ConnId,
        op: Write,
        exchange: &Exchange,
    ) -> Result<Result<Outcome, Unchecked>, Error> {
        let zxid = exchange.response.zxid;
        if let Err(why) = self.seek(conn, zxid.previous())? {
            // A response with the zxid of another write has no transaction, as at the end of a
            // local session.
            let is_local = self.history.check_at(zxid).is_ok();
            return Ok(Err(if is_local {
                Unchecked::ServerState
            } else {
                why
            }));
        }

        let client = self.clients.get(conn);
        let Some(header) = self.history.next_header().filter(|next| next.zxid == zxid) else {
            return Ok(Err(Unchecked::OutsideFiles));
        };
        let is_other_request = header.cxid != exchange.request.xid
            || client.session.is_some_and(|id| id != header.client_id);
        if is_other_request {
            return Ok(Err(Unchecked::OtherRequest));
        }
        client.session = Some(header.client_id);

        let mut logged = self.history.take_next();
        let prepared = self.prepare(conn, op, exchange, header, &mut logged);
        let applied = self
            .history
            .apply(&logged, &mut self.clients, self.findings)?;
        if prepared != Outcome::Equal {
            return Ok(Ok(prepared));
        }

        let mut body = Vec::new();
        let ours = pipeline::put_applied(&mut body, &applied).map(|()| body);
        Ok(Ok(diff::responses(exchange, &ours)))
    }

    /// Validates a write, and compares its transaction with the logged one.
    fn prepare(
        &mut self,
        conn: ConnId,
        op: Write,
        exchange: &Exchange,
        header: TxnHeader,
        logged: &mut [u8],
    ) -> Outcome {
        let client = self.clients.get(conn);
        let prepare = |ids: &[Id]| {
            let mut context = WriteContext {
                tree: self.history.tree(),
                pending: &mut Default::default(),
                rules: self.rules,
                session: header.client_id,
                session_error: None,
                ephemeral_error: None,
                ids,
                zxid: header.zxid,
                time: header.time(),
                is_remote: true,
                members: None,
                work_meter: Default::default(),
            };
            let mut txn = Vec::new();
            ops::write(
                &mut context,
                header.cxid,
                op,
                &exchange.request_body,
                &mut txn,
            );
            txn
        };

        let ours = prepare(&client.ids);
        if header.op == OpCode::MULTI {
            diff::restore_failed_multi(logged, &ours);
        }

        let ended = self.history.ended_sessions();
        match diff::transactions(header.zxid, logged, &ours, self.rules) {
            Outcome::Equal => Outcome::Equal,
            _ if ended.explain(self.history.tree(), header, logged, &ours) => {
                Outcome::JavaFault(JavaFault::NotEmpty)
            }
            _ if client
                .super_user_ids()
                .is_some_and(|ids| prepare(&ids) != ours) =>
            {
                Outcome::Unchecked(Unchecked::Identity)
            }
            different => different,
        }
    }
}

/// The user of a SASL login that Java has accepted. DIGEST-MD5 sends the name in the clear, unlike
/// Kerberos.
fn digest_md5_user(exchange: &Exchange) -> Option<Id> {
    let request: &str = jute::from_slice(&exchange.request_body).ok()?;
    let response: &str = jute::from_slice(&exchange.response_body).ok()?;
    let (_, rest) = request.split_once("username=\"")?;
    let (user, _) = rest.split_once('"')?;
    response
        .starts_with("rspauth=")
        .then(|| Id::new(scheme::SASL, user))
}

/// Runs a read, and copies the values that the response shares with the tree into the body.
fn run_read(
    mut context: ReadContext<'_>,
    op: Read,
    request: &[u8],
    events: &mut Vec<u8>,
) -> Response {
    let mut body = Vec::new();
    ops::read(&mut context, op, request, &mut body, events)?;
    // The values are inserted from the back, so that the offsets of the others stay valid.
    for (at, value) in context.shared.into_iter().rev() {
        body.splice(at..at, value.iter().copied());
    }
    Ok(body)
}

//! Plays a script on one server and records the responses.
//!
//! The clients act one at a time: the player waits for a step's responses and then pings every
//! connection, so that all notifications of the step arrive before the next step. The transcript
//! therefore depends only on the script and the server.
//!
//! In an ensemble each client stays on its own member, and a step ends when all members have
//! applied the highest zxid that any member has reported.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::Result;

use crate::admin::Admin;
use crate::connection::{Connection, Incoming};
use crate::keeper::Model;
use crate::reply::{Outcome, View, header, raw};
use crate::request::{Field, Request, framed, op_name};
use crate::script::{Action, Hello, Password, Script, Step, request_text};

/// One observation.
#[derive(Clone, Debug)]
pub(crate) struct Entry {
    pub client: usize,
    /// The request, for display in a difference report.
    pub cause: String,
    /// The operation, for grouping differences.
    pub op: String,
    /// The text that is compared.
    pub text: String,
    pub outcomes: Vec<Outcome>,
    notification_zxid: Option<i64>,
}

/// The entries of each step. The script's steps are followed by steps that close all sessions and
/// dump the tree.
pub(crate) struct Transcript {
    pub steps: Vec<Vec<Entry>>,
}

/// Timeouts for expected responses and disconnects.
#[derive(Clone, Copy)]
pub(crate) struct Timeouts {
    pub reply: Duration,
    pub close: Duration,
}

/// Session id and password.
type Session = (i64, Vec<u8>);

#[derive(Default)]
struct Client {
    connection: Option<Connection>,
    session: Option<Session>,
}

pub(crate) struct Player<'a> {
    /// The servers, assigned to clients round-robin.
    addresses: Vec<SocketAddr>,
    admins: &'a mut [Admin],
    /// The highest zxid in any response.
    seen: i64,
    view: View,
    clients: Vec<Client>,
    patience: Timeouts,
    entries: Vec<Entry>,
    /// Sessions that a client abandoned for a new one. Unless closed, they would expire during a
    /// later script.
    left_behind: Vec<(usize, Session)>,
    /// Zxids of the session closes in this step. Their ephemerals are deleted in no particular
    /// order.
    closings: Vec<i64>,
    has_model: bool,
}

impl<'a> Player<'a> {
    pub(crate) fn new(
        addresses: Vec<SocketAddr>,
        admins: &'a mut [Admin],
        zxid_base: i64,
        patience: Timeouts,
    ) -> Player<'a> {
        Player {
            addresses,
            admins,
            seen: zxid_base,
            view: View::new(zxid_base),
            clients: Vec::new(),
            patience,
            entries: Vec::new(),
            left_behind: Vec::new(),
            closings: Vec::new(),
            has_model: false,
        }
    }

    /// Sets whether the model of ClickHouse Keeper's extensions sits between the clients and the
    /// server.
    pub(crate) fn with_model(self, has_model: bool) -> Self {
        Player { has_model, ..self }
    }

    pub(crate) fn play(mut self, script: &Script) -> Result<Transcript> {
        let count = script.steps.iter().map(|s| s.client + 1).max().unwrap_or(0);
        self.clients.resize_with(count, Client::default);
        let mut steps = Vec::new();
        self.await_members()?;
        for step in &script.steps {
            self.step(step)?;
            steps.push(self.finish_step()?);
        }
        steps.push(self.dump()?);
        for client in 0..count {
            self.close_session(client)?;
            steps.push(self.finish_step()?);
        }
        for (client, session) in std::mem::take(&mut self.left_behind) {
            self.clients[client].session = Some(session);
            self.close_session(client)?;
            steps.push(self.finish_step()?);
        }
        steps.push(self.dump()?);
        Ok(Transcript { steps })
    }

    /// An ensemble that Ferrokeeper leads logs one transaction for a reconnect, and Java's logs
    /// none. A failed write makes up for that, so that later zxids can still be compared.
    fn step(&mut self, step: &Step) -> Result<()> {
        if self.admins.len() == 1 || !matches!(step.action, Action::Reconnect(_, Password::Own)) {
            self.act(step);
            return Ok(());
        }
        let before = self.admins[0].spend_zxid()?;
        self.act(step);
        self.await_fence(step.client);
        self.seen = self.admins[0].spend_zxid()?;
        if self.seen == before + 1 {
            self.seen = self.admins[0].spend_zxid()?;
        }
        self.await_members()
    }

    /// Waits for the transaction of a reconnect. The handshake's response can precede it, but a
    /// read cannot.
    fn await_fence(&mut self, client: usize) {
        let Some(mut connection) = self.clients[client].connection.take() else {
            return;
        };
        let exists = Request::new(3, vec![Field::str("/"), Field::Bool(false)]);
        connection.send(&exists.frame(connection.next_xid, self.view.zxid_base));
        connection.next_xid += 1;
        match self.await_reply(client, &mut connection) {
            Incoming::Frame(_) => self.clients[client].connection = Some(connection),
            Incoming::Closed => self.note(client, "fence", "", "closed".into()),
            Incoming::Silence => self.note(client, "fence", "", "silence".into()),
        }
    }

    fn act(&mut self, step: &Step) {
        let client = step.client;
        let connected = self.clients[client].connection.is_some();
        match &step.action {
            Action::Connect(hello) if !connected => {
                let bytes = self.hello_bytes(hello, 0, &vec![0; hello.passwd_len.max(0) as usize]);
                self.shake_hands(client, &bytes, "connect");
            }
            Action::ConnectSend(hello, requests) if !connected => {
                let mut bytes = self.hello_bytes(hello, 0, &[0; 16]);
                for (i, request) in requests.iter().enumerate() {
                    let xid = request.xid.unwrap_or(i as i32 + 1);
                    bytes.extend_from_slice(&request.frame(xid, self.view.zxid_base));
                }
                self.shake_hands(client, &bytes, "connectsend");
                if let Some(mut connection) = self.clients[client].connection.take() {
                    connection.next_xid += requests.len() as i32;
                    self.replies(client, connection, requests);
                }
            }
            // The effect of a wrong password on a live connection is a deliberate difference.
            Action::Reconnect(_, Password::Wrong | Password::Empty) if connected => {
                self.note(client, "step", "", "impossible".into());
            }
            Action::Reconnect(hello, password) => {
                let (session, own) = self.clients[client]
                    .session
                    .clone()
                    .unwrap_or((0x1234_5678, vec![7; 16]));
                let passwd = match password {
                    Password::Own => own,
                    Password::Wrong => own.iter().map(|b| b ^ 0x55).collect(),
                    Password::Empty => Vec::new(),
                };
                let bytes = self.hello_bytes(hello, session, &passwd);
                let old = self.clients[client].connection.take();
                self.shake_hands(client, &bytes, "reconnect");
                if let Some(old) = old {
                    self.await_close(client, old, "reconnect: the earlier connection");
                }
            }
            Action::RawHello(bytes) if !connected => self.shake_hands(client, bytes, "rawhello"),
            Action::Drop => self.clients[client].connection = None,
            Action::Raw(bytes) if connected => {
                if let Some(mut connection) = self.clients[client].connection.take() {
                    connection.send(bytes);
                    self.await_close(client, connection, "raw");
                }
            }
            Action::Send(requests) if connected => self.send(client, requests),
            _ => self.note(client, "step", "", "impossible".into()),
        }
    }

    fn hello_bytes(&self, hello: &Hello, session: i64, passwd: &[u8]) -> Vec<u8> {
        let mut body = Vec::new();
        body.extend_from_slice(&0i32.to_be_bytes());
        let zxid = if hello.last_zxid == 0 {
            0
        } else {
            self.view.zxid_base + hello.last_zxid
        };
        body.extend_from_slice(&zxid.to_be_bytes());
        body.extend_from_slice(&hello.timeout.to_be_bytes());
        body.extend_from_slice(&session.to_be_bytes());
        if hello.passwd_len < 0 {
            body.extend_from_slice(&(-1i32).to_be_bytes());
        } else {
            body.extend_from_slice(&framed(passwd));
        }
        if !hello.legacy {
            body.push(u8::from(hello.read_only));
        }
        framed(&body)
    }

    fn shake_hands(&mut self, client: usize, bytes: &[u8], cause: &str) {
        let address = self.addresses[client % self.addresses.len()];
        let Ok(mut connection) = Connection::open(address) else {
            return self.note(client, cause, "", "connection refused".into());
        };
        connection.send(bytes);
        match connection.receive(self.patience.close) {
            Incoming::Frame(frame) => {
                let (text, granted) = self.view.hello(&frame);
                self.note(client, cause, "", text);
                match granted {
                    Some(session) => {
                        let of = &mut self.clients[client];
                        of.connection = Some(connection);
                        if let Some(old) = of.session.replace(session.clone())
                            && old.0 != session.0
                        {
                            self.left_behind.push((client, old));
                        }
                    }
                    None => self.await_close(client, connection, cause),
                }
            }
            Incoming::Closed => self.note(client, cause, "", "closed".into()),
            Incoming::Silence => self.note(client, cause, "", "silence".into()),
        }
    }

    fn send(&mut self, client: usize, requests: &[Request]) {
        let Some(mut connection) = self.clients[client].connection.take() else {
            return;
        };
        if self.has_model {
            let member = client % self.addresses.len();
            let admin = self
                .admins
                .iter_mut()
                .find(|admin| admin.address == self.addresses[member]);
            let served = admin.and_then(|admin| {
                let model = Model {
                    connection: &mut connection,
                    admin,
                    zxid_base: self.view.zxid_base,
                    patience: self.patience.reply,
                    zxid: 0,
                    output: Vec::new(),
                };
                model.serve(requests)
            });
            return match served {
                Some(()) => self.replies(client, connection, requests),
                None => self.note(client, "model", "", "no answer".into()),
            };
        }
        let mut bytes = Vec::new();
        for request in requests {
            let xid = request.xid.unwrap_or(connection.next_xid);
            connection.next_xid += 1;
            bytes.extend_from_slice(&request.frame(xid, self.view.zxid_base));
        }
        connection.send(&bytes);
        self.replies(client, connection, requests);
    }

    fn replies(&mut self, client: usize, mut connection: Connection, requests: &[Request]) {
        for request in requests {
            let cause = request_text(request);
            match self.await_reply(client, &mut connection) {
                Incoming::Frame(frame) => {
                    if self.reply(client, request, &cause, &frame) {
                        return self.await_close(client, connection, &op_name(request.op));
                    }
                }
                Incoming::Closed => {
                    return self.note(client, &op_name(request.op), &cause, "closed".into());
                }
                // Stop here: if this response were merely late, it could not be told apart from the
                // following ones.
                Incoming::Silence => {
                    return self.note(client, &op_name(request.op), &cause, "silence".into());
                }
            }
        }
        self.clients[client].connection = Some(connection);
    }

    /// Records a response. Returns true if the server must now close the connection.
    fn reply(&mut self, client: usize, request: &Request, cause: &str, frame: &[u8]) -> bool {
        let Some((mut h, body)) = header(frame) else {
            self.note(client, &op_name(request.op), cause, raw(frame));
            return false;
        };
        self.seen = self.seen.max(h.zxid);
        // setWatches and setWatches2: see `zxid-of-split-watches` in `deliberate`.
        if matches!(request.op, 101 | 105) {
            h.zxid = 0;
        }
        let (body, outcomes) = self.view.body(request, h.err, body);
        let text = format!("{} {body}", self.view.header(h))
            .trim_end()
            .to_string();
        self.entries.push(Entry {
            client,
            cause: cause.to_string(),
            op: op_name(request.op),
            text,
            outcomes,
            notification_zxid: None,
        });
        if request.op == -11 {
            self.closings.push(h.zxid);
        }
        request.op == -11 || matches!(h.err, -115 | -124) || (h.err == -6 && h.zxid == -1)
    }

    /// Returns the next frame that is not a notification, and records the notifications before that
    /// frame.
    fn await_reply(&mut self, client: usize, connection: &mut Connection) -> Incoming {
        loop {
            match connection.receive(self.patience.reply) {
                Incoming::Frame(frame) => match header(&frame) {
                    Some((h, body)) if h.xid == -1 => {
                        let text = self.view.notification(h, body);
                        self.entries.push(Entry {
                            client,
                            cause: String::new(),
                            op: "notification".into(),
                            text,
                            outcomes: Vec::new(),
                            notification_zxid: Some(h.zxid),
                        });
                    }
                    _ => return Incoming::Frame(frame),
                },
                other => return other,
            }
        }
    }

    /// Reads until the server closes the connection.
    fn await_close(&mut self, client: usize, mut connection: Connection, cause: &str) {
        loop {
            match connection.receive(self.patience.close) {
                Incoming::Closed => return self.note(client, cause, "", "closed".into()),
                Incoming::Silence => {
                    self.note(client, cause, "", "left open".into());
                    // Drop the connection, so that the script continues as on a server that closed
                    // it.
                    return;
                }
                Incoming::Frame(frame) => match header(&frame) {
                    Some((h, body)) if h.xid == -1 => {
                        let text = self.view.notification(h, body);
                        self.note(client, "notification", cause, text);
                    }
                    _ => self.note(client, cause, "", format!("surplus {}", raw(&frame))),
                },
            }
        }
    }

    /// Waits until all members have applied the highest zxid seen.
    fn await_members(&mut self) -> Result<()> {
        if self.admins.len() > 1 {
            for admin in self.admins.iter_mut() {
                admin.await_zxid(self.seen, self.patience.reply)?;
            }
        }
        Ok(())
    }

    /// Waits for the step's notifications, and sorts the entries that have no defined order.
    fn finish_step(&mut self) -> Result<Vec<Entry>> {
        if self.admins.len() > 1 {
            // Learn the zxid of each client's member, which includes a new session's transaction.
            // Then wait for all members to catch up.
            self.ping_all(false);
            self.await_members()?;
        }
        self.ping_all(true);
        // The sort is stable, so the order within a connection is kept.
        self.entries.sort_by_key(|e| e.client);
        let closings = std::mem::take(&mut self.closings);
        for run in self
            .entries
            .chunk_by_mut(|a, b| a.client == b.client && a.notification_zxid == b.notification_zxid)
        {
            if run[0]
                .notification_zxid
                .is_some_and(|z| closings.contains(&z))
            {
                run.sort_by(|a, b| a.text.cmp(&b.text));
            }
        }
        Ok(std::mem::take(&mut self.entries))
    }

    /// Reads everything that has been sent to the clients so far.
    fn ping_all(&mut self, shown: bool) {
        let ping = Request::new(11, vec![]).frame(-2, 0);
        for client in &mut self.clients {
            if let Some(connection) = &mut client.connection {
                connection.send(&ping);
            }
        }
        for client in 0..self.clients.len() {
            let Some(mut connection) = self.clients[client].connection.take() else {
                continue;
            };
            loop {
                match self.await_reply(client, &mut connection) {
                    Incoming::Frame(frame) => match header(&frame) {
                        Some((h, [])) if h.xid == -2 => {
                            self.seen = self.seen.max(h.zxid);
                            if shown {
                                let text = self.view.header(h);
                                self.note(client, "barrier", "", text);
                            }
                            self.clients[client].connection = Some(connection);
                            break;
                        }
                        _ => self.note(client, "barrier", "", format!("surplus {}", raw(&frame))),
                    },
                    Incoming::Closed => {
                        self.note(client, "barrier", "", "closed".into());
                        break;
                    }
                    Incoming::Silence => {
                        self.note(client, "barrier", "", "silence".into());
                        break;
                    }
                }
            }
        }
    }

    /// Closes the client's session, so that no session expires during a later script.
    fn close_session(&mut self, client: usize) -> Result<()> {
        if self.clients[client].session.is_none() {
            return Ok(());
        }
        if self.clients[client].connection.is_none() {
            self.step(&Step {
                client,
                action: Action::Reconnect(Hello::USUAL, Password::Own),
            })?;
        }
        self.send(client, &[Request::new(-11, vec![])]);
        Ok(())
    }

    fn dump(&mut self) -> Result<Vec<Entry>> {
        self.await_members()?;
        for member in 0..self.admins.len() {
            for (cause, text) in self.admins[member].dump(&mut self.view)? {
                self.note(0, "dump", &cause, text);
            }
        }
        Ok(std::mem::take(&mut self.entries))
    }

    fn note(&mut self, client: usize, op: &str, cause: &str, text: String) {
        self.entries.push(Entry {
            client,
            cause: cause.to_string(),
            op: op.to_string(),
            text,
            outcomes: Vec::new(),
            notification_zxid: None,
        });
    }
}

#[cfg(test)]
pub(crate) fn entry_for_tests(op: &str, text: &str) -> Entry {
    Entry {
        client: 0,
        cause: String::new(),
        op: op.to_string(),
        text: text.to_string(),
        outcomes: Vec::new(),
        notification_zxid: None,
    }
}

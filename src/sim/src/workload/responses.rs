//! Checks a client's responses as they arrive.

use base::ids::{Epoch, SessionId, Zxid};
use datatree::ops::keeper::Flag;
use datatree::ops::{Route, route};
use proto::{ErrorCode, OpCode};

use super::large_nodes::LARGE_NODES_ROOT;
use super::{Action, Client, History, Link, Request, RequestKind, Response, Time};
use crate::checkers::linearizability::{self, Call};
use crate::checkers::requests::acknowledged;
use crate::checkers::session_order::SessionOrder;
use crate::checkers::watches::Kind;
use crate::checkers::{Verdict, Violation, ephemerals, reads, violated};
use crate::requests;
use crate::truth::Truth;

impl Client {
    pub fn on_response(
        &mut self,
        now: Time,
        response: Response,
        truth: &Truth,
        newest: Option<Epoch>,
        history: &mut History,
        acts: &mut Vec<Action>,
    ) -> Verdict {
        self.heard_at = now;

        match response {
            Response::Connected {
                session,
                timeout_ms,
                is_read_only,
            } => {
                if session != SessionId::NONE {
                    self.timeout_ms = timeout_ms;
                    self.is_read_only = is_read_only;
                }
                self.connected(now, session, acts);
            }
            Response::Pong => {}
            Response::Event { zxid, kind, path } => {
                self.look_again |= path == "/lock";
                let next = self.outstanding.front().map(|request| &request.what);
                if zxid > Zxid::ZERO && matches!(next, Some(RequestKind::Flags)) {
                    self.rewatched(truth, zxid.previous());
                }

                return match &mut self.recursive_watch {
                    Some(watch) if path.starts_with(LARGE_NODES_ROOT) => {
                        watch.fired(truth, &path, kind, zxid)
                    }
                    _ => self.watches.fired(truth, &path, kind, zxid),
                };
            }
            Response::Reply {
                xid,
                zxid,
                error,
                path,
                body,
                epoch,
            } => {
                let Some(outstanding) = self.outstanding.pop_front() else {
                    return violated("session order", format!("a response to {xid} out of order"));
                };
                self.order
                    .replied(self.session, xid, outstanding.xid, zxid)?;
                self.last_zxid = self.last_zxid.max(zxid);

                let is_write = matches!(route(outstanding.op), Route::Write(_));
                // A server that is out of disk space or has no leader rejects writes locally,
                // without a transaction.
                let is_judged =
                    !matches!(error, ErrorCode::SYSTEM_ERROR | ErrorCode::NOT_READ_ONLY);
                if is_write && is_judged && outstanding.op != OpCode::CLOSE_SESSION {
                    acknowledged(truth, self.session, xid, zxid, error, path.as_deref())?;
                }

                if matches!(outstanding.what, RequestKind::Flags) {
                    self.rewatched(truth, zxid);
                }
                if !matches!(outstanding.what, RequestKind::Watches) {
                    self.watches.seen(truth, zxid)?;
                }
                if let Some(watch) = &mut self.recursive_watch {
                    watch.seen(truth, zxid)?;
                }

                let stale = newest.is_some_and(|newest| newest > epoch);
                let reply = Reply {
                    zxid,
                    error,
                    path,
                    body,
                    stale,
                };
                self.reply(now, outstanding.what, reply, truth, history)?;
                if matches!(error, ErrorCode::SESSION_EXPIRED | ErrorCode::SESSION_MOVED) {
                    self.drop_link(acts);
                }
            }
        }
        Ok(())
    }

    fn connected(&mut self, now: Time, session: SessionId, acts: &mut Vec<Action>) {
        self.link = Link::Up;
        if session == SessionId::NONE {
            self.session = SessionId::NONE;
            self.watches.clear();
            self.ticket = None;
            self.drop_link(acts);
            return;
        }

        if self.session == SessionId::NONE {
            self.order = SessionOrder::default();
        }
        self.session = session;

        acts.push(Action::Send(Request::Auth(format!(
            "client{}:secret",
            self.number
        ))));

        if !self.watches.is_empty() {
            let body = requests::set_watches(
                self.last_zxid,
                &self.watches.of(Kind::Data),
                &self.watches.of(Kind::Exist),
                &self.watches.of(Kind::Child),
            );
            self.send(RequestKind::Watches, OpCode::SET_WATCHES, body, now, acts);
        }

        // Sent after setWatches, because any response may reflect a later state than the client
        // last saw.
        let body = requests::get(Flag::PATH, false);
        self.send(RequestKind::Flags, OpCode::GET_DATA, body, now, acts);

        if std::mem::take(&mut self.is_in_doubt) {
            let body = requests::sync("/");
            self.send(RequestKind::Sync, OpCode::SYNC, body, now, acts);
        }
    }

    fn reply(
        &mut self,
        now: Time,
        what: RequestKind,
        reply: Reply,
        truth: &Truth,
        history: &mut History,
    ) -> Verdict {
        let Reply { zxid, error, .. } = reply;
        match what {
            RequestKind::Write(at) => conclude(history, &[at], now, zxid, error)?,
            RequestKind::Pair(a, b) => conclude(history, &[a, b], now, zxid, error)?,
            RequestKind::Read {
                path,
                watch,
                counts,
            } => {
                let seen = requests::data(&reply.body).filter(|_| error == ErrorCode::OK);
                reads::node(
                    truth,
                    &path,
                    zxid,
                    seen.as_ref()
                        .map(|(data, version)| (data.as_slice(), *version)),
                )?;

                if watch && error == ErrorCode::OK {
                    self.watches.set(&path, Kind::Data, zxid);
                }

                // A deposed leader that does not know of its successor responds to a sync from
                // stale state, as Java does.
                if let Some(at) = counts
                    && !reply.stale
                {
                    let response = match seen {
                        None => linearizability::Response::NoNode,
                        Some((data, version)) => linearizability::Response::Found {
                            value: number(&data),
                            version,
                        },
                    };
                    history.end(at, now, zxid, response);
                }
            }
            RequestKind::Exists { path, watch } => {
                let exists = error == ErrorCode::OK;
                if exists != truth.node(&path, zxid).is_some() {
                    return violated(
                        "reads",
                        format!("{path} at {zxid} was reported to be there: {exists}"),
                    );
                }

                if watch {
                    let kind = if exists { Kind::Data } else { Kind::Exist };
                    self.watches.set(&path, kind, zxid);
                }
            }
            RequestKind::Children { watch } => {
                let is_there = self.listed(&reply, truth)?;
                if is_there && watch {
                    self.watches.set("/lock", Kind::Child, zxid);
                }
            }
            // A client in the lock queue watches the queue for changes.
            RequestKind::Rank => {
                if self.listed(&reply, truth)? {
                    self.watches.set("/lock", Kind::Child, zxid);
                }
            }
            RequestKind::Queue => {
                self.ticket = reply.path;
                self.look_again = true;
            }
            RequestKind::Watches => {}
            RequestKind::Flags => self.has_extensions = error == ErrorCode::OK,
            RequestKind::Close if error == ErrorCode::OK => {
                self.is_done = true;
                ephemerals::closed(truth, self.session)?;
            }
            RequestKind::Probe if error == ErrorCode::OK => self.is_done = true,
            RequestKind::Close => {
                self.session = SessionId::NONE;
                self.is_done = true;
            }
            RequestKind::Other(expected) => self.check(&expected, &reply, truth)?,
            RequestKind::Sync if error != ErrorCode::OK => {
                // The read after a failed sync may be stale.
                if let Some(RequestKind::Read { counts, .. }) =
                    self.outstanding.front_mut().map(|next| &mut next.what)
                {
                    *counts = None;
                }
            }
            RequestKind::Sync if !reply.stale => {
                history
                    .effects
                    .synced(self.session, self.connection, zxid)?;
            }
            RequestKind::Sync
            | RequestKind::Release
            | RequestKind::Ephemeral
            | RequestKind::Probe => {}
        }
        Ok(())
    }

    /// Checks a listing of the lock znode. Returns whether the znode existed.
    fn listed(&self, reply: &Reply, truth: &Truth) -> Result<bool, Violation> {
        if reply.error != ErrorCode::OK {
            if truth.node("/lock", reply.zxid).is_some() {
                violated("reads", format!("/lock was missed at {}", reply.zxid))?;
            }
            return Ok(false);
        }

        let names = requests::names(&reply.body).unwrap_or_default();
        reads::children(truth, "/lock", reply.zxid, &names)?;
        Ok(true)
    }

    /// A watch on a missing znode does not fire if the znode was created and deleted while the
    /// client was disconnected. Java behaves the same way. The response to setWatches does not say
    /// when the watches were restored, so `zxid` is from the next response or event.
    fn rewatched(&mut self, truth: &Truth, zxid: Zxid) {
        for path in self.watches.of(Kind::Exist) {
            if truth.node(&path, zxid).is_none() {
                self.watches.move_on(&path, Kind::Exist, zxid);
            }
        }
    }
}

pub(crate) struct Reply {
    pub zxid: Zxid,
    pub error: ErrorCode,
    path: Option<String>,
    pub body: Vec<u8>,
    /// The server was still in an old epoch.
    stale: bool,
}

fn number(data: &[u8]) -> u64 {
    data.first_chunk().map_or(0, |b| u64::from_be_bytes(*b))
}

fn conclude(
    history: &mut History,
    ops: &[usize],
    now: Time,
    zxid: Zxid,
    error: ErrorCode,
) -> Verdict {
    use linearizability::Response;
    for at in ops {
        if let Call::Set { value, .. } | Call::Create { value } = history.operations[*at].call {
            history.effects.answered(value, zxid, error)?;
        }
    }

    // The error of a multi does not say which of its operations failed.
    let is_single = ops.len() == 1;
    let response = match error {
        ErrorCode::OK => Response::Done,
        ErrorCode::NO_NODE if is_single => Response::NoNode,
        ErrorCode::NODE_EXISTS if is_single => Response::Exists,
        ErrorCode::BAD_VERSION if is_single => Response::BadVersion,
        _ => {
            for at in ops {
                history.forget(*at);
            }
            return Ok(());
        }
    };

    for at in ops {
        history.end(*at, now, zxid, response);
    }
    Ok(())
}

//! Draining: moves clients away from a member before maintenance, and keeps new ones out. The member still votes.
//! Java has no counterpart, apart from closing a share of the connections once.
//!
//! A drain must not expire a session. Clients try every other address before they try one again, so a session that
//! comes back after a refusal has found no other server, and is let in.
//!
//! Rebalancing closes connections likewise, but refuses nobody. A session that comes back is not moved again.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use base::ids::SessionId;
use base::locks::Mutex;
use base::time::{SessionTime, millis};
use proto::additions::drain::{DrainResponse, RebalanceRequest, RebalanceResponse, TOOL_PASSWORD};
use proto::client::ConnectRequest;
use telemetry::client_log::ConnectionState;

use crate::Pipeline;
use crate::connection::client::{Phase, State};

/// At this limit the sessions are forgotten, which costs a returning client one more attempt.
const SENT_AWAY_MAX: usize = 8192;
/// How long a rebalanced session may take to try the other members.
const RETURN_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Default)]
pub struct Drain {
    is_on: AtomicBool,
    /// The sessions that were refused or rebalanced, and until when that counts. A leaf lock.
    sent_away: Mutex<BTreeMap<SessionId, SessionTime>>,
}

/// How a drain treats a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DrainClass {
    Movable,
    Tool,
    /// The client has found no other server.
    Returned,
}

impl Drain {
    pub fn is_on(&self) -> bool {
        self.is_on.load(Ordering::Relaxed)
    }

    /// `None` if the handshake is refused. Call under the connection's lock, so that [`Pipeline::shed_clients`] misses
    /// no connection.
    pub(crate) fn admit(
        &self,
        request: &ConnectRequest<'_>,
        now: SessionTime,
    ) -> Option<DrainClass> {
        let session = request.session_id;
        if session == SessionId::NONE && request.passwd.or_empty() == TOOL_PASSWORD {
            return Some(DrainClass::Tool);
        }
        if session == SessionId::NONE {
            return (!self.is_on()).then_some(DrainClass::Movable);
        }
        let until = self.sent_away.lock().remove(&session);
        if until.is_some_and(|until| now <= until) {
            return Some(DrainClass::Returned);
        }
        if !self.is_on() {
            return Some(DrainClass::Movable);
        }
        self.send_away(session, now + millis(request.time_out));
        None
    }

    fn send_away(&self, session: SessionId, until: SessionTime) {
        let mut sent_away = self.sent_away.lock();
        if sent_away.len() == SENT_AWAY_MAX {
            sent_away.clear();
        }
        sent_away.insert(session, until);
    }
}

/// These methods lock every connection in turn, so the caller must hold no lock.
impl Pipeline {
    /// Returns whether the state has changed.
    pub fn set_drained(&self, is_drained: bool) -> bool {
        let was_drained = self.context.drain.is_on.swap(is_drained, Ordering::Relaxed);
        if was_drained != is_drained {
            self.context.drain.sent_away.lock().clear();
            for client in self.connections.all() {
                let class = &mut client.state().drain_class;
                if *class == DrainClass::Returned {
                    *class = DrainClass::Movable;
                }
            }
        }
        was_drained != is_drained
    }

    /// Closes up to `close_max` connections, each after the responses to the requests that it has in flight.
    pub fn shed_clients(&self, close_max: i32) -> DrainResponse {
        let mut counts = DrainResponse::default();
        let mut clients = self.connections.all();
        clients.sort_unstable_by_key(|client| client.id);
        for client in clients {
            let mut state = client.state();
            if state.phase == Phase::New || !state.takes_requests() {
                continue;
            }
            match state.drain_class {
                DrainClass::Tool => {}
                DrainClass::Returned => counts.returned += 1,
                DrainClass::Movable
                    if counts.closed < close_max && state.phase == Phase::Established =>
                {
                    let is_local = state.session.as_ref().is_some_and(|one| one.is_local());
                    counts.closed += 1;
                    counts.closed_local += i32::from(is_local);
                    shed(&mut state);
                    drop(state);
                    client.wake();
                }
                DrainClass::Movable => counts.remaining += 1,
            }
        }
        counts
    }

    /// Closes the connections beyond `clients_max`, as far as their sessions may move.
    ///
    /// Owners of ephemeral nodes go last, and otherwise the newest connections first. So a client that comes from another
    /// full member moves on, and few clients are disturbed.
    pub fn rebalance(&self, request: RebalanceRequest) -> RebalanceResponse {
        let mut counts = RebalanceResponse::default();
        let mut movable = Vec::new();
        for client in self.connections.all() {
            let state = client.state();
            let is_connected = state.phase == Phase::Established && state.takes_requests();
            let class = state.drain_class;
            let Some(session) = state.session.clone().filter(|_| is_connected) else {
                continue;
            };
            drop(state);
            counts.clients += i32::from(class != DrainClass::Tool);
            counts.returned += i32::from(class == DrainClass::Returned);
            let is_owner = self.tree().ephemerals_of(session.id).next().is_some();
            if class == DrainClass::Movable
                && !session.is_local()
                && (request.moves_owners || !is_owner)
            {
                counts.movable += 1;
                movable.push((is_owner, session.id, client));
            }
        }
        movable.sort_unstable_by_key(|(is_owner, _, client)| (*is_owner, Reverse(client.id)));
        let until = self.context.now() + RETURN_TIMEOUT;
        for (_, session, client) in movable {
            if counts.clients <= request.clients_max {
                break;
            }
            counts.clients -= 1;
            counts.movable -= 1;
            let mut state = client.state();
            if state.takes_requests() {
                counts.closed += 1;
                self.context.drain.send_away(session, until);
                shed(&mut state);
                drop(state);
                client.wake();
            }
        }
        counts
    }
}

fn shed(state: &mut State) {
    state.set_end_reason(ConnectionState::Shed);
    state.close_in_order();
}

#[cfg(test)]
mod tests {
    use base::ids::Zxid;

    use super::*;
    use crate::testing::{Rig, connect, create};

    fn request(session_id: i64, password: &[u8]) -> ConnectRequest<'_> {
        ConnectRequest {
            protocol_version: 0,
            last_zxid_seen: Zxid::ZERO,
            time_out: 1000,
            session_id: SessionId(session_id),
            passwd: password.into(),
            read_only: proto::Trailing(None),
        }
    }

    #[test]
    fn drained_member_admits_only_tools_and_sessions_that_return() {
        let drain = Drain::default();
        let admit =
            |session, ms| drain.admit(&request(session, &[0; 16]), SessionTime::from_millis(ms));
        assert_eq!(admit(0, 0), Some(DrainClass::Movable));
        drain.is_on.store(true, Ordering::Relaxed);
        assert_eq!([admit(0, 0), admit(0, 1)], [None, None]);
        let of_tool = drain.admit(&request(0, TOOL_PASSWORD), SessionTime::ZERO);
        assert_eq!(of_tool, Some(DrainClass::Tool));
        assert_eq!([admit(7, 0), admit(8, 0)], [None, None]);
        assert_eq!(admit(7, 1000), Some(DrainClass::Returned));
        // Session 8 has outlived its timeout, so another server has served it meanwhile.
        assert_eq!(admit(8, 1001), None);
        for session in 10..3 * SENT_AWAY_MAX as i64 {
            admit(session, 0);
            assert!(drain.sent_away.lock().len() <= SENT_AWAY_MAX);
        }
    }

    #[test]
    fn shedding_answers_the_writes_in_flight() {
        let rig = Rig::new();
        let first = rig.connected();
        let _second = rig.connected();
        rig.send(&first, &create(1, "/a", 0));
        assert!(rig.pipeline.set_drained(true));
        let counts = rig.pipeline.shed_clients(1);
        assert_eq!((counts.closed, counts.remaining), (1, 1));
        assert_eq!(rig.pipeline.shed_clients(0).remaining, 1);
        rig.disk();
        assert_eq!(rig.answers(&first), [(1, 0)]);
        assert!(!first.client.state().is_open());

        let late = rig.peer();
        rig.send(&late, &connect());
        assert!(!late.client.state().is_open());
        assert!(rig.pipeline.set_drained(false));
        assert!(rig.connected().client.state().is_open());
    }
}

//! Closes connections for `ferrokeeper ensemble drain` and `rebalance`. [`connection::drain`]
//! decides who may come back.
//!
//! These functions lock every connection in turn, so the caller must hold no lock.

use std::cmp::Reverse;
use std::time::Duration;

use connection::Connections;
use connection::client::{ClientState, Phase};
use connection::drain::DrainClass;
use pipeline::AdminRequest;
use proto::additions::admin::AdminError;
use proto::additions::drain::{DrainRequest, DrainResponse, RebalanceRequest, RebalanceResponse};
use telemetry::client_log::ConnectionState;
use telemetry::events::ServerEvent;

use crate::common::access::who;
use crate::status::Status;

/// Begins or ends the drain. While the member is drained, each request also closes up to
/// `close_max` connections.
pub(super) fn execute(status: &Status, request: &AdminRequest) -> Result<Vec<u8>, AdminError> {
    let DrainRequest {
        is_drained,
        close_max,
    } = jute::from_slice(&request.body)?;

    if set_drained(&status.connections, is_drained) {
        let event = if is_drained {
            ServerEvent::Drained
        } else {
            ServerEvent::Undrained
        };
        tracing::info!("this server {event}, on request of {}", who(request));
        status.context.events.record(event);
    }

    let counts = if is_drained {
        shed_clients(&status.connections, close_max)
    } else {
        DrainResponse::default()
    };
    Ok(jute::to_vec(&counts)?)
}

pub(super) fn rebalance(status: &Status, request: &AdminRequest) -> Result<Vec<u8>, AdminError> {
    let counts = close_surplus(status, jute::from_slice(&request.body)?);
    if counts.closed > 0 {
        tracing::info!(
            "rebalancing: disconnected {} clients, on request of {}",
            counts.closed,
            who(request)
        );
    }
    Ok(jute::to_vec(&counts)?)
}

/// How long a rebalanced session may take to try the other members.
const RETURN_TIMEOUT: Duration = Duration::from_mins(1);

/// Begins or ends the drain. Returns whether the state has changed.
fn set_drained(connections: &Connections, is_drained: bool) -> bool {
    let has_changed = connections.drain.set(is_drained);
    if has_changed {
        for client in connections.all() {
            let class = &mut client.state().drain_class;
            if *class == DrainClass::Returned {
                *class = DrainClass::Movable;
            }
        }
    }
    has_changed
}

/// Closes up to `close_max` connections, each after the responses to the requests that it has in
/// flight.
fn shed_clients(connections: &Connections, close_max: i32) -> DrainResponse {
    let mut counts = DrainResponse::default();
    let mut clients = connections.all();
    clients.sort_unstable_by_key(|client| client.id);

    for client in clients {
        let mut state = client.state();
        if state.phase() == Phase::New || !state.takes_requests() {
            continue;
        }

        match state.drain_class {
            DrainClass::Tool => {}
            DrainClass::Returned => counts.returned += 1,
            DrainClass::Movable
                if counts.closed < close_max && state.phase() == Phase::Established =>
            {
                let is_local = state.session().is_some_and(|one| one.is_local());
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
/// Owners of ephemeral nodes go last, and otherwise the newest connections first. So a client that
/// comes from another full member moves on, and few clients are disturbed.
fn close_surplus(status: &Status, request: RebalanceRequest) -> RebalanceResponse {
    let mut counts = RebalanceResponse::default();
    let mut movable = Vec::new();
    for client in status.connections.all() {
        let state = client.state();
        let is_connected = state.phase() == Phase::Established && state.takes_requests();
        if !is_connected {
            continue;
        }
        let class = state.drain_class;
        let Some(session) = state.session().cloned() else {
            continue;
        };
        drop(state);

        counts.clients += i32::from(class != DrainClass::Tool);
        counts.returned += i32::from(class == DrainClass::Returned);

        let is_owner = status
            .context
            .tree
            .read()
            .ephemerals_of(session.id)
            .next()
            .is_some();
        let may_move = class == DrainClass::Movable
            && !session.is_local()
            && (request.moves_owners || !is_owner);
        if may_move {
            counts.movable += 1;
            movable.push((is_owner, session.id, client));
        }
    }

    movable.sort_unstable_by_key(|(is_owner, _, client)| (*is_owner, Reverse(client.id)));
    let until = status.context.now() + RETURN_TIMEOUT;
    for (_, session, client) in movable {
        if counts.clients <= request.clients_max {
            break;
        }

        counts.clients -= 1;
        counts.movable -= 1;
        let mut state = client.state();
        if state.takes_requests() {
            counts.closed += 1;
            status.connections.drain.send_away(session, until);
            shed(&mut state);
            drop(state);
            client.wake();
        }
    }
    counts
}

fn shed(state: &mut ClientState) {
    state.set_end_reason(ConnectionState::Shed);
    state.close_in_order();
}

#[cfg(test)]
mod tests {
    use pipeline::testing::{Rig, connect, create};

    use super::*;

    #[test]
    fn shedding_answers_the_writes_in_flight() {
        let rig = Rig::new();
        let first = rig.connected();
        let _second = rig.connected();
        rig.send(&first, &create(1, "/a", 0));
        assert!(set_drained(rig.pipeline.connections(), true));
        let counts = shed_clients(rig.pipeline.connections(), 1);
        assert_eq!((counts.closed, counts.remaining), (1, 1));
        assert_eq!(shed_clients(rig.pipeline.connections(), 0).remaining, 1);
        rig.disk();
        assert_eq!(rig.answers(&first), [(1, 0)]);
        assert!(!first.client.state().is_open());

        let late = rig.peer();
        rig.send(&late, &connect());
        assert!(!late.client.state().is_open());
        assert!(set_drained(rig.pipeline.connections(), false));
        assert!(rig.connected().client.state().is_open());
    }
}

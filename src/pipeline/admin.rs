//! Passes administrative requests to the server's [`Administration`], and sends the responses. This module knows no
//! command and no right. Java has no counterpart.
//!
//! A command may be slow, so another thread executes the command, with no lock held. A request waits until its
//! connection is idle, and the connection takes no further request until the response. That preserves the order of
//! responses, and bounds the pending commands by the number of connections.

use std::sync::Arc;

use datatree::auth::Id;
use proto::ErrorCode;
use proto::admin::{AdminCommand, AdminError, put_response};

use crate::Pipeline;
use crate::connection::client::{Client, State};
use crate::connection::reply::put_reply;
use crate::connection::request_queue::Waiting;
use crate::context::Context;

/// A pending body is not charged to the memory budget.
const BODY_BYTES_MAX: usize = 4 << 10;

pub struct AdminRequest {
    pub client: Arc<Client>,
    /// The connection's identities when the request arrived.
    pub ids: Arc<[Id]>,
    pub command: AdminCommand,
    pub body: Vec<u8>,
}

/// Dropped when the request is complete, or when its connection closes.
pub type AdminJob = Box<dyn Send>;

pub trait Administration: Send + Sync {
    /// Has another thread execute the request, and then call [`Pipeline::complete_admin`]. Called under the tree's read
    /// lock and the client's lock.
    fn submit(&self, request: AdminRequest) -> AdminJob;
}

impl Pipeline {
    /// Call once, before the client ports open.
    pub fn serve_admin(&self, administration: Box<dyn Administration>) {
        let is_first = self.administration.set(administration).is_ok();
        assert!(is_first, "a server has one administration");
    }

    /// Responds to the client's administrative request, unless the connection has closed. The caller must hold no lock.
    pub fn complete_admin(&self, client: &Client, result: &Result<Vec<u8>, AdminError>) {
        self.connections.enforce_response_budget();
        let tree = self.tree.read();
        let mut state = client.state();
        let (true, Some(&Waiting::Admin { xid, .. })) = (state.is_open(), state.queue.front())
        else {
            return;
        };
        state.queue.pop_front();
        let zxid = state.zxid_to_tell(&tree);
        put_reply(state.out(), xid, zxid, |out| put_response(out, result));
        // The session may have ended meanwhile, which queues the close.
        let mut watches = self.connections.watches();
        self.finalize
            .respond_to_waiting(client, &mut state, &tree, &mut watches, &mut None);
        drop((watches, state, tree));
        client.flush();
        client.wake();
    }
}

/// Submits a request of a connection that has no other request outstanding.
#[cold]
pub(crate) fn submit(
    context: &Context,
    client: &Arc<Client>,
    state: &mut State,
    xid: i32,
    mut body: &[u8],
) -> Result<(), ErrorCode> {
    let administration = context.administration.get();
    let administration = administration.ok_or(ErrorCode::UNIMPLEMENTED)?;
    let command = jute::read(&mut body).map_err(|_| ErrorCode::MARSHALLING_ERROR)?;
    if body.len() > BODY_BYTES_MAX {
        return Err(ErrorCode::BAD_ARGUMENTS);
    }
    let _job = administration.submit(AdminRequest {
        client: client.clone(),
        ids: state.ids.clone(),
        command,
        body: body.to_vec(),
    });
    state.queue.push_back(Waiting::Admin { xid, _job });
    Ok(())
}

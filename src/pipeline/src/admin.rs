//! Passes administrative requests to the server's [`Administration`], and sends the responses. This module knows no
//! command and no right. Java has no counterpart.
//!
//! A command may be slow, so each request is a [job](crate::job).

use std::sync::Arc;

use datatree::auth::Id;
use proto::ErrorCode;
use proto::additions::admin::{AdminCommand, AdminError, put_response};

use crate::Pipeline;
use crate::connection::client::{Client, State};
use crate::connection::reply::put_reply;
use crate::connection::request_queue::Waiting;
use crate::context::Context;
use crate::job::Job;

/// A pending body is not charged to the memory budget.
const BODY_BYTES_MAX: usize = 4 << 10;

pub struct AdminRequest {
    pub client: Arc<Client>,
    /// The connection's identities when the request arrived.
    pub ids: Arc<[Id]>,
    pub command: AdminCommand,
    pub body: Vec<u8>,
}

pub trait Administration: Send + Sync {
    /// Has another thread execute the request, and then call [`Pipeline::complete_admin`]. Called under the tree's read
    /// lock and the client's lock.
    fn submit(&self, request: AdminRequest) -> Job;
}

impl Pipeline {
    /// Call once, before the client ports open.
    pub fn serve_admin(&self, administration: Box<dyn Administration>) {
        let is_first = self.context.administration.set(administration).is_ok();
        assert!(is_first, "a server has one administration");
    }

    /// Responds to the client's administrative request, unless the connection has closed. The caller must hold no lock.
    pub fn complete_admin(&self, client: &Client, result: &Result<Vec<u8>, AdminError>) {
        self.complete_job(client, |state, tree, xid| {
            let zxid = state.zxid_to_tell(tree);
            put_reply(state.out(), xid, zxid, |out| put_response(out, result));
        });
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
    state.queue.push_back(Waiting::Job { xid, _job });
    Ok(())
}

//! Serves a client's request for a planned hand-over of leadership. Java has no counterpart.
//!
//! A hand-over is no transaction, and spans an epoch change. So a request is served like a read,
//! and the client asks again for the result.

use base::ids::SessionId;
use connection::client::ClientState;
use connection::reply::put_reply;
use datatree::access::Right;
use datatree::ops::put;
use datatree::tree::Tree;
use proto::ErrorCode;
use proto::additions::hand_over::{HandOverRequest, HandOverResponse, Refusal, successor};

use crate::stages::Stages;

/// Responds to a hand-over request. The connection must have no other request outstanding.
#[cold]
pub(crate) fn serve(stages: &Stages, state: &mut ClientState, tree: &Tree, xid: i32, body: &[u8]) {
    let response = execute(stages, state, tree, body);
    let zxid = state.response_zxid(tree);
    put_reply(state.out(), xid, zxid, |out| {
        response.map(|response| put(out, &response))
    });
}

/// Checks the client's right to manage members, and returns the current leader and any refusal of
/// the session's earlier request. If the request begins a hand-over, also asks for that hand-over,
/// and reports no refusal.
fn execute(
    stages: &Stages,
    state: &ClientState,
    tree: &Tree,
    body: &[u8],
) -> Result<HandOverResponse, ErrorCode> {
    let leadership = stages
        .handlers
        .leadership
        .get()
        .ok_or(ErrorCode::UNIMPLEMENTED)?;
    let request: HandOverRequest =
        jute::from_slice(body).map_err(|_| ErrorCode::MARSHALLING_ERROR)?;

    let allowed = stages
        .context
        .user(state.ids())
        .authorize(Right::ManageMembers, tree);
    allowed.map_err(|_| ErrorCode::NO_AUTH)?;

    let session = state.session().map_or(SessionId::NONE, |s| s.id);
    let mut response = leadership.take_result(session.0);
    if request.begins {
        // The refusal of an earlier request.
        response.refusal = Refusal::NONE;
        tracing::info!("session {session} requests a hand-over of leadership");
        leadership.request(successor(request.to), session.0);
    }
    Ok(response)
}

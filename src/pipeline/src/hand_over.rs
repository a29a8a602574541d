//! The pipeline's part in a planned hand-over of leadership: serves a client's request for one, and pauses prep. Java
//! has no counterpart.
//!
//! A hand-over is no transaction, and spans an epoch change. So a request is served like a read, and the client asks
//! again for the result.

use base::ids::{ServerId, SessionId, Zxid};
use datatree::access::{Right, User};
use datatree::ops::put;
use datatree::tree::Tree;
use proto::ErrorCode;
use proto::additions::hand_over::{HandOverRequest, HandOverResponse, Refusal, successor};

use crate::Pipeline;
use crate::connection::client::State;
use crate::connection::reply::put_reply;
use crate::context::Context;

/// The way to the leader. Called under the tree's read lock and a client's lock.
pub trait Leadership: Send + Sync {
    fn request(&self, to: Option<ServerId>, ticket: i64);
    /// The current leader, and the refusal of the request with this ticket, if there is one.
    fn take_result(&self, ticket: i64) -> HandOverResponse;
}

impl Pipeline {
    /// Call once, on a member.
    pub fn serve_hand_overs(&self, leadership: Box<dyn Leadership>) {
        let is_first = self.context.leadership.set(leadership).is_ok();
        assert!(is_first, "a server joins its ensemble once");
    }

    /// On a leader: keeps new requests from prep until [`Pipeline::resume_prep`] or the end of the role. The requests
    /// in flight still get their responses. Returns the last prepared zxid.
    pub fn pause_prep(&self) -> Option<Zxid> {
        // Waits for the batches that have already passed the gate.
        let _tree = self.context.tree.write();
        let last = self.prep.prepared()?;
        self.prep.set_paused(true);
        self.context.gate.shut(self.now());
        Some(last)
    }

    pub fn resume_prep(&self) {
        let tree = self.context.tree.write();
        // After the end of the role, the gate stays shut.
        if self.prep.is_paused() {
            self.prep.set_paused(false);
            self.context.gate.open();
            drop(tree);
            self.context.gate.wake_all();
        }
    }
}

/// Serves a request of a connection that has no other request outstanding.
#[cold]
pub(crate) fn serve(context: &Context, state: &mut State, tree: &Tree, xid: i32, body: &[u8]) {
    let response = execute(context, state, tree, body);
    let zxid = state.zxid_to_tell(tree);
    put_reply(state.out(), xid, zxid, |out| {
        response.map(|response| put(out, &response))
    });
}

fn execute(
    context: &Context,
    state: &State,
    tree: &Tree,
    body: &[u8],
) -> Result<HandOverResponse, ErrorCode> {
    let leadership = context.leadership.get().ok_or(ErrorCode::UNIMPLEMENTED)?;
    let request: HandOverRequest =
        jute::from_slice(body).map_err(|_| ErrorCode::MARSHALLING_ERROR)?;
    let providers = &context.rules.providers;
    let ids = &*state.ids;
    let allowed = User { providers, ids }.authorize(Right::ManageMembers, tree);
    allowed.map_err(|_| ErrorCode::NO_AUTH)?;
    let session = state.session.as_ref().map_or(SessionId::NONE, |s| s.id);
    let mut response = leadership.take_result(session.0);
    if request.begins {
        // The refusal of an earlier request.
        response.refusal = Refusal::NONE;
        tracing::info!("session {session} requests a hand-over of leadership");
        leadership.request(successor(request.to), session.0);
    }
    Ok(response)
}

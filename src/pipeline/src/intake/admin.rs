//! Passes administrative requests to the server's [`Administration`](crate::Administration). This
//! module knows no command and no right. Java has no counterpart.
//!
//! A command may be slow, so each request is a [job](connection::job).

use std::sync::Arc;

use connection::client::{Client, ClientState};
use connection::request_queue::Waiting;
use proto::ErrorCode;

use crate::handlers::{AdminRequest, Handlers};

/// The longest body, which suffices for a long path and 200 session ids. The limit is low, because
/// a pending body is not charged to the memory budget.
const BODY_BYTES_MAX: usize = 10 << 10;

/// Starts an administrative request as a job, and queues the entry that waits for the result. The
/// connection must have no other request outstanding. The caller responds with the error, if there
/// is one.
#[cold]
pub(crate) fn submit(
    handlers: &Handlers,
    client: &Arc<Client>,
    state: &mut ClientState,
    xid: i32,
    mut body: &[u8],
) -> Result<(), ErrorCode> {
    let administration = handlers.administration.get();
    let administration = administration.ok_or(ErrorCode::UNIMPLEMENTED)?;
    let command = jute::read(&mut body).map_err(|_| ErrorCode::MARSHALLING_ERROR)?;
    if body.len() > BODY_BYTES_MAX {
        return Err(ErrorCode::BAD_ARGUMENTS);
    }

    let _job = administration.submit(AdminRequest {
        client: client.clone(),
        ids: state.ids().clone(),
        command,
        body: body.to_vec(),
    });
    state.queue.push_back(Waiting::Job { xid, _job });
    Ok(())
}

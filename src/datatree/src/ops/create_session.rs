//! createSession: opens a global session. Issued by the server on behalf of a connecting client.

use base::time::millis;
use proto::txn::CreateSessionTxn;
use proto::{ErrorCode, OpCode};

use super::apply_context::{Applied, Apply};
use super::{ChangeListener, put};

pub(super) fn check(body: &[u8], out: &mut Vec<u8>) -> Result<OpCode, ErrorCode> {
    let txn: CreateSessionTxn = jute::from_slice(body)?;
    put(out, &txn);
    Ok(OpCode::CREATE_SESSION)
}

pub(super) fn apply<'a>(
    cx: &mut Apply<'_, impl ChangeListener>,
    body: &mut &'a [u8],
) -> Result<Applied<'a>, jute::Error> {
    let txn: CreateSessionTxn = jute::read(body)?;
    cx.tree.add_session(cx.session, millis(txn.time_out));
    Ok(Applied::Nothing)
}

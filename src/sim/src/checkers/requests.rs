//! Client writes: an acknowledged write was committed exactly once, with the reported result, and
//! at the zxid of the response.

use base::ids::{SessionId, Zxid};
use proto::ErrorCode;

use super::{Verdict, violated};
use crate::truth::{Committed, Truth};

const NAME: &str = "requests";

pub fn acknowledged(
    truth: &Truth,
    session: SessionId,
    cxid: i32,
    zxid: Zxid,
    error: ErrorCode,
    path: Option<&str>,
) -> Verdict {
    // A forwarded request carries a cxid assigned by the learner. A client's own xids may restart.
    let is_it = |txn: &&Committed| txn.session == session && (txn.cxid == cxid || txn.cxid < 0);
    let txn = truth.at(zxid).filter(is_it);
    let Some(txn) = txn.or_else(|| truth.of_request(session, cxid)) else {
        return violated(
            NAME,
            format!("session {session}: request {cxid} was answered at {zxid} and never committed"),
        );
    };

    let is_same_result = txn.zxid == zxid
        && txn.error == error
        && path.is_none_or(|p| txn.path.as_deref() == Some(p));
    if !is_same_result {
        return violated(
            NAME,
            format!(
                "session {session}: request {cxid} was answered with {error} {path:?} at {zxid}, and committed with {} {:?} at {}",
                txn.error, txn.path, txn.zxid
            ),
        );
    }
    Ok(())
}

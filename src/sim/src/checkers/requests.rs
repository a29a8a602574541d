//! Client writes: an acknowledged write was committed exactly once, with the reported result, at the zxid of the
//! response, and in session order.

use std::collections::BTreeMap;

use base::ids::{SessionId, Zxid};
use proto::ErrorCode;

use super::{Verdict, violated};
use crate::truth::{Committed, Truth};

const NAME: &str = "requests";

#[derive(Default)]
pub struct Requests {
    /// The cxid of each session's latest successful committed request.
    newest: BTreeMap<SessionId, i32>,
}

impl Requests {
    pub fn committed(&mut self, txn: &Committed) -> Verdict {
        if txn.cxid == 0 || txn.error != ErrorCode::OK {
            return Ok(());
        }

        let newest = self.newest.entry(txn.session).or_insert(txn.cxid);
        if txn.cxid < *newest {
            return violated(
                NAME,
                format!(
                    "session {}: request {} took effect at {}, after request {newest}",
                    txn.session, txn.cxid, txn.zxid
                ),
            );
        }

        *newest = txn.cxid;
        Ok(())
    }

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
                format!(
                    "session {session}: request {cxid} was answered at {zxid} and never committed"
                ),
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
}

//! Ephemeral znodes live exactly as long as their session: every ephemeral has a live session,
//! closing a session deletes all of its ephemerals, and no session expires while the client is in
//! contact.

use base::ids::SessionId;
use proto::OpCode;

use super::{Verdict, violated};
use crate::truth::Truth;

const NAME: &str = "ephemerals";

/// Checks the newest committed transaction.
pub fn committed(truth: &Truth) -> Verdict {
    let Some(txn) = truth.committed.last() else {
        return Ok(());
    };

    let leaves_ephemerals =
        txn.op == OpCode::CLOSE_SESSION && truth.tree.ephemerals_of(txn.session).next().is_some();
    if leaves_ephemerals {
        return violated(
            NAME,
            format!(
                "session {} ended at {} and left ephemerals",
                txn.session, txn.zxid
            ),
        );
    }

    for (owner, _) in truth.tree.ephemeral_owners() {
        if truth.tree.session_timeout(owner).is_none() {
            return violated(
                NAME,
                format!(
                    "{} left an ephemeral of session {owner}, which does not exist",
                    txn.zxid
                ),
            );
        }
    }
    Ok(())
}

/// Checks a session after the client was told that the session is closed.
pub fn closed(truth: &Truth, session: SessionId) -> Verdict {
    let left = truth.tree.ephemerals_of(session).count();
    if left > 0 || truth.tree.session_timeout(session).is_some() {
        return violated(
            NAME,
            format!("session {session} was reported to have ended, and lives on with {left} nodes"),
        );
    }
    Ok(())
}

/// Checks a session that the leader expires. `slack_ms` allows for touches that were still in
/// flight to the leader.
pub fn expires(
    session: SessionId,
    now_ms: u64,
    heard_at_ms: u64,
    timeout_ms: u64,
    slack_ms: u64,
) -> Verdict {
    let silent_ms = now_ms.saturating_sub(heard_at_ms);
    if silent_ms + slack_ms < timeout_ms {
        return violated(
            NAME,
            format!("session {session} expires after {silent_ms} of {timeout_ms} ms"),
        );
    }
    Ok(())
}

/// Checks the tree after all clients have left and the longest session timeout has passed.
pub fn all_gone(truth: &Truth) -> Verdict {
    let nodes = truth.tree.ephemeral_count();
    let sessions = truth.tree.sessions().count();
    if nodes + sessions == 0 {
        return Ok(());
    }
    violated(
        NAME,
        format!("{nodes} ephemerals and {sessions} sessions outlived their clients"),
    )
}

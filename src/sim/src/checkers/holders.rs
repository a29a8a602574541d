//! Never two holders: a client has given up its session's locks by the time that the session
//! expires, because another client may take the locks from then on. A client gives up when its
//! connection closes, or when nothing has arrived for two thirds of the session timeout.

use super::{Verdict, violated};
use crate::truth::Truth;
use crate::workload::{Client, MS, Time};

const NAME: &str = "two holders";

/// The shortest session for which the server promises this: the default of `minSessionTimeout`.
pub const TIMEOUT_MS_MIN: u64 = 4000;

pub fn check(truth: &Truth, client: &Client, now: Time) -> Verdict {
    if !client.holds_locks(now) || (client.timeout_ms as u64) < TIMEOUT_MS_MIN {
        return Ok(());
    }

    let session = client.session;
    let silent_ms = (now - client.heard_at) / MS;
    match truth.expiry_of(session) {
        Some(zxid) => violated(
            NAME,
            format!(
                "session {session} expired at {zxid}; the client got a response {silent_ms} ms ago"
            ),
        ),
        None => Ok(()),
    }
}

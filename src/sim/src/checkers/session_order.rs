//! Ordering within a session, across reconnects: response zxids never decrease, so the client reads
//! its own writes and never goes back in time. Responses arrive in request order.

use base::ids::{SessionId, Zxid};

use super::{Verdict, violated};

const NAME: &str = "session order";

#[derive(Default)]
pub struct SessionOrder {
    seen: Zxid,
}

impl SessionOrder {
    pub fn replied(&mut self, session: SessionId, xid: i32, expected: i32, zxid: Zxid) -> Verdict {
        if xid != expected {
            return violated(
                NAME,
                format!("session {session}: request {xid} was answered before {expected}"),
            );
        }
        if zxid < self.seen {
            return violated(
                NAME,
                format!(
                    "session {session}: the reply to {xid} is of {zxid}, an earlier one was of {}",
                    self.seen
                ),
            );
        }

        self.seen = zxid;
        Ok(())
    }
}

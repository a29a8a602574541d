//! A member's last contact with the quorum is never later than the start of a newer leader, which restarts the timers
//! of all sessions. Otherwise the member would respond to clients whose sessions may have expired.

use zab::Timestamp;

use super::{Verdict, violated};
use crate::network::NodeIx;

const NAME: &str = "leases";

/// A learner subtracts ages that other clocks have measured, and clocks drift.
const DRIFT_MS_MAX: u64 = 50;

/// Checks a member that still serves in an old epoch. Both times are on the member's clock.
pub fn superseded(node: NodeIx, contact: Option<Timestamp>, since: Timestamp) -> Verdict {
    match contact.map(|contact| contact.ms_since(since)) {
        Some(late_ms) if late_ms > DRIFT_MS_MAX => violated(
            NAME,
            format!(
                "server {node} claims contact {late_ms} ms after a newer leader began to serve"
            ),
        ),
        _ => Ok(()),
    }
}

//! A member's last contact with the quorum is never later than the start of a newer leader, which
//! restarts the timers of all sessions. Otherwise the member would respond to clients whose
//! sessions may have expired.

use std::time::Duration;

use base::time::PeerTime;

use super::{Verdict, violated};
use crate::network::NodeIx;

const NAME: &str = "leases";

/// A learner subtracts ages that other clocks have measured, and clocks drift.
const DRIFT_MAX: Duration = Duration::from_millis(50);

/// Checks a member that still serves in an old epoch. Both times are on the member's clock.
pub fn superseded(node: NodeIx, contact: Option<PeerTime>, since: PeerTime) -> Verdict {
    match contact.map(|contact| contact - since) {
        Some(late) if late > DRIFT_MAX => violated(
            NAME,
            format!(
                "server {node} claims contact {} ms after a newer leader began to serve",
                late.as_millis()
            ),
        ),
        _ => Ok(()),
    }
}

//! Votes reflect durable state: a server in leader election votes for itself with exactly the last
//! zxid of its durable log and its durable epoch.

use base::ids::{Epoch, Zxid};

use super::{Verdict, violated};
use crate::network::NodeIx;

const NAME: &str = "votes";

/// Checks a looking server's vote for itself.
pub fn for_itself(node: NodeIx, vote: (Zxid, Epoch), log_end: Zxid, current: Epoch) -> Verdict {
    if vote == (log_end, current) {
        return Ok(());
    }
    violated(
        NAME,
        format!(
            "server {node} votes for itself with {} in epoch {}, and has {log_end} in epoch {}",
            vote.0, vote.1.0, current.0
        ),
    )
}

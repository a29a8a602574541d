//! A server with the data of another ensemble, or from before a recovery, stays out: the server
//! never serves and keeps its history, and no other server takes its epochs or its configuration.

use base::ids::Epoch;
use zab::{Output, Write};

use super::{Verdict, violated};
use crate::network::NodeIx;

const NAME: &str = "foreign data";

/// Only another ensemble uses epochs this high.
pub const FOREIGN_EPOCH: Epoch = Epoch(0x7ff0_0000);

/// Checks an output of a server whose data is foreign, or is not.
pub fn output(node: NodeIx, is_foreign: bool, output: &Output) -> Verdict {
    let what = match output {
        Output::Serve { .. } if is_foreign => "serves with foreign data",
        Output::Persist(Write::Append(_) | Write::Truncate(_) | Write::Snapshot { .. })
            if is_foreign =>
        {
            "changes its foreign history"
        }
        Output::Persist(Write::AcceptedEpoch(epoch)) if !is_foreign && *epoch >= FOREIGN_EPOCH => {
            "accepts a foreign epoch"
        }
        Output::Configure { committed, .. }
            if !is_foreign && committed.version.epoch() >= FOREIGN_EPOCH =>
        {
            "adopts a foreign configuration"
        }
        _ => return Ok(()),
    };
    violated(NAME, format!("server {node} {what}"))
}

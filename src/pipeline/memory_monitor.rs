//! The periodic part of the memory budget (`base::memory`): charges what is cheaper to sample than to track, warns of a
//! tree that approaches its limit, and evicts watches whose memory the tree has taken back.

use base::locks::Mutex;
use base::memory::{MemoryBudget, Reservation};

use crate::connection::connections::Connections;
use crate::context::Context;

/// The first warning is logged at this many tenths of the tree's limit, and another at each further tenth.
const WARNING_TENTHS: usize = 7;

pub(crate) struct MemoryMonitor {
    outstanding: Mutex<Reservation>,
    warnings: Mutex<Warnings>,
}

impl MemoryMonitor {
    pub(crate) fn new(budget: &MemoryBudget) -> MemoryMonitor {
        MemoryMonitor {
            outstanding: Mutex::new(budget.outstanding.reserve(0)),
            warnings: Mutex::default(),
        }
    }

    /// Brings the accounts up to date. This also charges a tree that has replaced the previous one.
    pub(crate) fn sample(&self, context: &Context, outstanding_bytes: usize) {
        context.tree().charge_to(&context.settings.memory.tree);
        self.outstanding.lock().resize(outstanding_bytes);
    }

    pub(crate) fn check(&self, context: &Context, connections: &Connections) {
        let limit = &context.rules.tree_limit;
        let (bytes, bytes_max) = (context.tree().content_bytes(), limit.content_bytes_max());
        if self.warnings.lock().is_due(bytes / (bytes_max / 10).max(1)) {
            tracing::warn!(
                "the memory is filling up: the tree takes {} MiB, and {} has memory for {} MiB; delete znodes, or give \
                 that server more memory. Writes that grow the tree beyond that size are refused",
                bytes >> 20,
                limit.owner(),
                bytes_max >> 20
            );
        }
        connections.enforce_watch_budget();
    }
}

#[derive(Default)]
struct Warnings {
    highest_tenths: usize,
}

impl Warnings {
    /// The tree must shrink by more than a tenth before a warning is repeated, so that the log does not flap.
    fn is_due(&mut self, tenths: usize) -> bool {
        let is_due = tenths >= WARNING_TENTHS && tenths > self.highest_tenths;
        self.highest_tenths = self.highest_tenths.clamp(tenths, tenths + 1);
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_tenth_is_logged_once_until_the_tree_has_shrunk() {
        let mut warnings = Warnings::default();
        let sizes = [6, 7, 7, 6, 7, 9, 8, 9, 2, 7];
        let logged: Vec<_> = sizes
            .into_iter()
            .filter(|size| warnings.is_due(*size))
            .collect();
        assert_eq!(logged, [7, 9, 7]);
    }
}

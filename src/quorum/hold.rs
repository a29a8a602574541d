//! Decides whether the clients of a member whose role has ended wait for the next role.

use base::injected_bug::{InjectedBug, is_enabled};

use crate::QuorumPeer;

impl QuorumPeer {
    /// Holds the connections, unless this member is not going to serve them from its current tree.
    pub(super) fn hold_clients(&self) {
        let core = self.core.lock();
        let (peer, pinged_at) = (&core.peer, core.pinged_at);
        let is_listed = peer
            .committed_config()
            .servers
            .contains_key(&self.settings.id);
        let holds = is_listed && peer.exclusion().is_none() && !peer.withholds_tree();
        if peer.role_timed_out() && !is_enabled(InjectedBug::ShortHoldInSilence) {
            self.pipeline.gate.extend_hold(self.settings.sync_limit);
        }
        drop(core);
        if holds {
            let was_learner = self.pipeline.role() == pipeline::Role::Learner;
            self.pipeline
                .hold_clients(pinged_at.filter(|_| was_learner));
        } else {
            self.pipeline.stop_serving();
        }
    }
}

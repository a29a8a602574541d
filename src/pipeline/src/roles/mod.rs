//! Sets the stages up for each role. Java builds a new server with a new chain of processors for
//! each role. Here the stages stay, and so can the client connections: see [`hold`].

mod hold;

use base::ids::{Epoch, Zxid};
use context::PipelineRole;
use datatree::ops::keeper::Reach;
use datatree::tree::Tree;
pub use hold::Clients;

use crate::stages::Stages;

/// A role, with what the stages need to take it up.
#[derive(Clone, Copy)]
pub enum NewRole {
    Standalone,
    /// Leads this epoch. The history must be committed and applied.
    Leading(Epoch),
    /// Follows or observes in this epoch. The leader's history must have arrived.
    Learner(Epoch),
    /// Serves read-only clients while there is no leader. Neither the tree nor the disk is written.
    ReadOnly,
    /// Serves no requests until the next role begins.
    Looking(Clients),
}

impl Stages {
    /// Sets the stages up for a role. Sync, commit and finalize run in every role, because a member
    /// logs and applies a leader's history before it serves.
    pub(crate) fn change_role(&self, new: NewRole) {
        let mut tree = self.context.tree.write();
        if tree.is_placeholder() {
            match new {
                NewRole::Looking(_) => {}
                // The request was overtaken by a new leader's snapshot.
                NewRole::ReadOnly => return,
                _ => panic!("a server starts serving without its tree"),
            }
        }

        let role = match new {
            // prep -> sync -> commit, once durable -> finalize
            NewRole::Standalone => {
                let applied = tree.applied_zxid();
                self.begin_term(PipelineRole::Standalone, &mut tree, applied);
                self.prep.start_after(applied);
                PipelineRole::Standalone
            }
            // prep -> sync and commit in parallel -> finalize, once a quorum has acknowledged
            NewRole::Leading(epoch) => {
                self.begin_term(PipelineRole::Leading, &mut tree, Zxid::new(epoch, 0));
                self.context.stats.proposal_bytes.reset();
                self.prep.start_epoch(epoch);
                PipelineRole::Leading
            }
            // forward -> the leader -> sync and commit in parallel -> finalize, once the leader has
            // committed
            NewRole::Learner(epoch) => {
                self.begin_term(PipelineRole::Learner, &mut tree, Zxid::new(epoch, 0));
                PipelineRole::Learner
            }
            // Only reads, in local sessions.
            NewRole::ReadOnly => {
                self.begin_hold(PipelineRole::Looking, Clients::Close);
                // The driver restores the lease before the next role serves.
                self.connections.gate.set_quorum_contact(None);
                self.context.sessions.clear();
                self.context.rules.extensions.set_reach(Reach::Nowhere);
                PipelineRole::ReadOnly
            }
            // No requests.
            NewRole::Looking(clients) => {
                let ended = self.context.role();
                // First, because some readers of the role do not hold the tree's lock.
                self.context.set_role(PipelineRole::Looking, &mut tree);
                self.begin_hold(ended, clients);
                self.prep.stop();
                self.forwarder.clear_waiters();
                self.finalize.audits.suspend();
                return;
            }
        };

        self.context.set_role(role, &mut tree);
        self.connections.gate.open();
        drop(tree);
        self.end_hold();
    }

    /// Prepares the tree and the sessions for a role that serves, and whose transactions follow
    /// zxid `at`. Each session gets a full timeout, until a quorum has told the new leader which
    /// clients are silent.
    fn begin_term(&self, role: PipelineRole, tree: &mut Tree, at: Zxid) {
        tree.begin_epoch(at);
        self.resume_held(role, tree);
        let now = self.context.now();
        for (id, timeout) in tree.sessions() {
            self.context.sessions.track_created(id, timeout, now);
        }
    }
}

//! Role transitions: which clients are served, which sessions are tracked, and what the tree says about the membership.
//! Corresponds to the subclasses of Java's `ZooKeeperServer`.

use base::ids::{Epoch, LinkId, SessionId, Zxid};
use base::injected_bug::{InjectedBug, is_enabled};
use datatree::ops::keeper::Reach;
use datatree::session::Owner;
use datatree::tree::{Tree, path};
use proto::membership::Membership;

use crate::journal::Role;
use crate::{Pipeline, wall_ms};

/// The data version of `/zookeeper/config`, which never changes.
const CONFIG_VERSION: i32 = -1;

impl Pipeline {
    /// Whether the current role accepts clients.
    pub fn serves_clients(&self) -> bool {
        match self.role() {
            Role::Looking => false,
            Role::Leading => self.settings.leader_serves,
            Role::Standalone | Role::Learner | Role::ReadOnly => true,
        }
    }

    pub fn role(&self) -> Role {
        self.journal.role()
    }

    /// Whether this server expires global sessions.
    pub(crate) fn owns_sessions(&self) -> bool {
        matches!(self.role(), Role::Standalone | Role::Leading)
    }

    /// Starts leading this epoch. Call after the election, once the history is committed and applied.
    pub fn lead(&self, epoch: Epoch) {
        let mut tree = self.tree.write();
        tree.begin_epoch(Zxid::new(epoch, 0));
        self.track_all_sessions(&tree);
        self.stats.proposal_bytes.reset();
        self.journal.lead(epoch, &mut tree);
    }

    /// Starts serving as a learner. Call once the leader's history has been received.
    pub fn learn(&self, epoch: Epoch) {
        let mut tree = self.tree.write();
        tree.begin_epoch(Zxid::new(epoch, 0));
        self.track_all_sessions(&tree);
        self.journal.learn(&mut tree);
    }

    /// Starts serving read-only clients while there is no leader. Neither the tree nor the disk is written.
    pub fn serve_read_only(&self) {
        let mut tree = self.tree.write();
        self.sessions.clear();
        self.rules.extensions.set_reach(Reach::Nowhere);
        self.journal.serve_read_only(&mut tree);
    }

    /// Stops serving, as when the leader is lost. All clients are disconnected and look for another server.
    pub fn rest(&self) {
        {
            let mut tree = self.tree.write();
            self.journal.rest(&mut tree);
            self.upstream.forget();
            self.unrecorded.forget();
        }
        for client in self.connections.all() {
            client.kill();
        }
    }

    /// Updates `/zookeeper/config`. Apart from reconfig transactions, the znode changes only here, locally on each
    /// server before clients are served: for the initial configuration, and for one learned in an election.
    pub fn set_configuration(&self, membership: &Membership) {
        let mut tree = self.tree.write();
        if let Some(node) = tree.find(path::CONFIG) {
            let text = membership.to_string();
            tree.set_data(
                node,
                Some(text.as_bytes()),
                CONFIG_VERSION,
                membership.version,
                wall_ms(),
            );
        }
    }

    /// Resumes standalone mode with the current tree.
    pub(crate) fn resume_standalone(&self) {
        let mut tree = self.tree.write();
        let at = tree.applied_zxid();
        tree.begin_epoch(at);
        self.track_all_sessions(&tree);
        self.journal.serve_standalone(at, &mut tree);
    }

    /// It is unknown which clients are alive, so each session gets its whole timeout.
    fn track_all_sessions(&self, tree: &Tree) {
        let now_ms = self.now_ms();
        self.sessions.clear();
        if is_enabled(InjectedBug::SessionsForgotten) {
            return;
        }
        for (id, timeout_ms) in tree.sessions() {
            self.sessions.track(id, timeout_ms, now_ms);
        }
    }

    /// A learner reported a session as alive. If the client has moved since, the timeout of its new connection is kept.
    pub fn touch_remote(&self, link: LinkId, id: SessionId, timeout_ms: i32) {
        if let Some(session) = self.sessions.get(id) {
            if session.has_other_owner(Owner::Link(link)) {
                return self.sessions.touch(&session, self.now_ms());
            }
            self.sessions
                .touch_with(&session, timeout_ms, self.now_ms());
        }
    }
}

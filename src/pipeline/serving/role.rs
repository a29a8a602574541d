//! What the server does when its role changes: who is served, whose sessions it looks after, and what its tree says of the
//! members. Answers to the subclasses of `ZooKeeperServer`.

use crate::ids::{Epoch, LinkId, SessionId, Zxid};
use crate::membership::Membership;
use crate::mistake::{Mistake, makes};
use crate::ops::keeper::Reach;
use crate::pipeline::journal::Role;
use crate::pipeline::{Pipeline, wall_ms};
use crate::session::Owner;
use crate::tree::{Tree, path};

/// The data version of `/zookeeper/config`, for ever.
const CONFIG_VERSION: i32 = -1;

impl Pipeline {
    /// Not every server that takes part has clients.
    pub fn serves_clients(&self) -> bool {
        match self.role() {
            Role::Idle => false,
            Role::Leading => self.settings.leader_serves,
            Role::Alone | Role::Learning | Role::ReadOnly => true,
        }
    }

    pub fn role(&self) -> Role {
        self.journal.role()
    }

    /// Whether sessions end here when they fall silent.
    pub(super) fn owns_sessions(&self) -> bool {
        matches!(self.role(), Role::Alone | Role::Leading)
    }

    /// Elected, and the history is committed and applied: requests become transactions of this epoch.
    pub fn lead(&self, epoch: Epoch) {
        let mut tree = self.tree.write();
        tree.begin_epoch(Zxid::new(epoch, 0));
        self.track_all_sessions(&tree);
        self.stats.proposal_bytes.reset();
        self.journal.lead(epoch, &mut tree);
    }

    /// Follows a leader, and has the leader's history.
    pub fn learn(&self, epoch: Epoch) {
        let mut tree = self.tree.write();
        tree.begin_epoch(Zxid::new(epoch, 0));
        self.track_all_sessions(&tree);
        self.journal.learn(&mut tree);
    }

    /// Still without a leader: serves clients that only read. Nothing is written, neither to the tree nor to the disk.
    pub fn serve_read_only(&self) {
        let mut tree = self.tree.write();
        self.sessions.clear();
        self.rules.extensions.set_reach(Reach::Nowhere);
        self.journal.serve_read_only(&mut tree);
    }

    /// No leader any more: all clients are disconnected, and look for a server that has one.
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

    /// The node that tells who the members are. Besides by the transaction of a reconfiguration it changes here, on every
    /// server by itself, before clients are served: with the first version, and with what an election brought.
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

    /// Alone again, with the tree that is there now.
    pub(in crate::pipeline) fn resume_alone(&self) {
        let mut tree = self.tree.write();
        let at = tree.applied_zxid();
        tree.begin_epoch(at);
        self.track_all_sessions(&tree);
        self.journal.serve_alone(at, &mut tree);
    }

    /// It is unknown which clients are alive, so each session gets its whole timeout.
    fn track_all_sessions(&self, tree: &Tree) {
        let now_ms = self.now_ms();
        self.sessions.clear();
        if makes(Mistake::SessionsForgotten) {
            return;
        }
        for (id, timeout_ms) in tree.sessions() {
            self.sessions.track(id, timeout_ms, now_ms);
        }
    }

    /// A learner heard of a session. If its client has moved since, the timeout of its new connection counts.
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

//! The request pipeline: takes requests from connections, and turns writes into durable, applied
//! transactions. Corresponds to the chain of request processors in Java's `ZooKeeperServer`.
//!
//! ```text
//! standalone   intake -> prep -> sync -> commit -> finalize
//! leader       intake -> prep -> sync and commit -> finalize
//! learner      intake -> forward -> (the leader) -> sync and commit -> finalize
//! a read       intake -> finalize::read
//! ```
//!
//! | Folder | Job | In Java |
//! |---|---|---|
//! | `intake` | splits the input into requests, and routes each | `ZooKeeperServer.processPacket` |
//! | `prep` | validates a write, and encodes its transaction | `PrepRequestProcessor` |
//! | `sync` | writes transactions to the log | `SyncRequestProcessor` |
//! | `commit` | holds transactions until they are committed | `CommitProcessor` |
//! | `finalize` | applies transactions, fires watches, responds | `FinalRequestProcessor` |
//! | `forward` | sends a learner's writes to the leader | `FollowerRequestProcessor` |
//!
//! `stages.rs` wires them, and `roles` sets them up for each role. Unlike in Java, a stage is a
//! function call and not a thread, except for sync and a standalone server's apply thread. A
//! **group** is the transactions that are proposed, logged or applied together. `prep::Queue` is
//! the log's queue in every role, even on a learner, which prepares nothing.
//!
//! The client port calls [`Pipeline`]. The quorum peer (crate `quorum`) calls [`Replica`], and is
//! called through the traits of [`ensemble`]. This crate knows neither sockets nor ZAB, nor how the
//! tree gets to disk.
//!
//! # A write at a follower
//!
//! 1. The connection's task (`Connection::handle` in crate `server`) passes its input to
//!    [`Pipeline::receive`]. `Router::forward` in `intake/routing.rs` replaces the xid by a request
//!    number that is unique among the members, queues a REQUEST by [`Forward::request`], and leaves
//!    an entry in the connection's request queue. `Batch::finish` sends the packets.
//! 2. The leader gets the packet by [`Replica::prepare_forwarded`], in `forward/leader.rs`.
//!    `Prep::submit` in `prep/validation.rs` assigns the zxid, and has the operation (such as
//!    `datatree::ops::create`) check the write against the tree and the outstanding changes. The
//!    transaction is encoded once, with the request number as its cxid. A rejected write becomes an
//!    error transaction.
//! 3. The leader's sync stage calls [`Quorum::propose`]. The quorum peer fetches the group by
//!    [`Replica::take_proposal`], sends PROPOSAL, and has the group logged by
//!    [`Replica::append_own`].
//! 4. Each follower gets the proposal by [`Replica::append`]. `sync/proposals.rs` gives one copy to
//!    the sync thread and one to commit. After the fsync, [`Quorum::on_durable`] makes the quorum
//!    peer send ACK.
//! 5. Once a quorum has acknowledged, the leader sends COMMIT, and each member gets
//!    [`Replica::deliver`]. Commit passes the group to finalize, even if the member's own fsync has
//!    not ended yet.
//! 6. `apply_txn` in `finalize/mod.rs` changes the tree and fires watches. On our follower,
//!    `Forwarder::on_delivered` recognises the number and finds the connection.
//!    `finalize/responses.rs` encodes the response, and executes the reads that were queued behind
//!    the write. The applying thread then calls `Client::flush`, or leaves that to the I/O threads
//!    if there are many connections. Output waits if the member's lease has run out
//!    (`connection::flow::gate`).
//!
//! The header of crate `quorum` follows the packets between these calls, through the protocol in
//! crate `zab`.
//!
//! A write at the leader goes from intake straight to prep. A standalone server commits whatever is
//! durable.
//!
//! # A read
//!
//! A read never leaves its connection's task. The task takes the tree's read lock once for all
//! complete frames, and encodes the responses from the znodes into the send buffer. Only a read
//! behind an outstanding write of the same connection waits, for step 6. That preserves the order
//! within a session.
//!
//! [`base::locks::Rank`] gives the lock order.

#![forbid(unsafe_code)]

mod commit;
mod completion;
pub mod ensemble;
mod finalize;
mod forward;
mod group;
mod handlers;
mod intake;
mod prep;
mod replica;
mod roles;
mod session_tracker;
mod stages;
mod sync;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::task::{Poll, Waker};
use std::time::Duration;

use base::ids::SessionId;
use base::locks::Mutex;
use connection::Connections;
use connection::client::Client;
use connection::flow::pacer::Grants;
use connection::reply::put_reply;
use connection::sasl::{SaslPool, SaslSettings};
use context::{Context, Settings};
use datatree::ops::{Rules, Write, encoded};
use datatree::tree::Tree;
use proto::additions::admin::{AdminError, put_response};
use storage::{Log, LogHandle, StorageError};

use crate::ensemble::{Forward, Leadership, Quorum};
pub use crate::finalize::responses::put_applied;
pub use crate::forward::ServingPeriod;
use crate::handlers::SaslHandler;
pub use crate::handlers::{AdminRequest, Administration};
pub use crate::intake::Received;
pub use crate::prep::{JobLength, LogJob};
pub use crate::replica::{LogBacklog, Replica, Validity};
pub use crate::roles::{Clients, NewRole};
pub use crate::session_tracker::SessionTracker;
use crate::stages::Stages;
pub use crate::sync::Proposal;

/// The request pipeline of one server.
pub struct Pipeline {
    stages: Arc<Stages>,
}

/// Setting up.
impl Pipeline {
    /// Creates the pipeline of a standalone server. A member calls [`Pipeline::join`] next.
    pub fn new(tree: Tree, rules: Rules, settings: Settings) -> Arc<Pipeline> {
        let stages = Arc::new(Stages::new(tree, rules, settings));
        Arc::new(Pipeline { stages })
    }

    /// Makes this the pipeline of a member, which serves nobody until it has a role. Call once,
    /// before anything runs.
    pub fn join(&self, quorum: Arc<dyn Quorum>, forward: Arc<dyn Forward>, log: LogHandle) {
        self.stages.commit.join(quorum, log);
        self.stages.forwarder.join(forward);
        self.stages.change_role(NewRole::Looking(Clients::Close));
    }

    /// Lets clients ask for a hand-over of leadership. Call once, on a member.
    pub fn serve_hand_overs(&self, leadership: Box<dyn Leadership>) {
        let is_first = self.stages.handlers.leadership.set(leadership).is_ok();
        assert!(is_first, "a server joins its ensemble once");
    }

    /// Lets clients authenticate by SASL. Call once, before the client ports open.
    pub fn serve_sasl(&self, settings: Arc<SaslSettings>, pool: Box<dyn SaslPool>) {
        let settings = Mutex::new(settings);
        let handler = SaslHandler { settings, pool };
        let is_first = self.stages.handlers.sasl.set(handler).is_ok();
        assert!(is_first, "a server has one SASL pool");
    }

    /// How clients authenticate by SASL, if they can.
    pub fn sasl(&self) -> Option<Arc<SaslSettings>> {
        self.stages.handlers.sasl.get().map(SaslHandler::settings)
    }

    /// Replaces the settings of [`Pipeline::serve_sasl`] for later logins.
    pub fn replace_sasl(&self, settings: Arc<SaslSettings>) {
        if let Some(handler) = self.stages.handlers.sasl.get() {
            *handler.settings.lock() = settings;
        }
    }

    /// Sets who executes administrative requests. Call once, before the client ports open.
    pub fn serve_admin(&self, administration: Box<dyn Administration>) {
        let is_first = self
            .stages
            .handlers
            .administration
            .set(administration)
            .is_ok();
        assert!(is_first, "a server has one administration");
    }

    #[inline]
    pub fn context(&self) -> &Arc<Context> {
        &self.stages.context
    }

    #[inline]
    pub fn connections(&self) -> &Arc<Connections> {
        &self.stages.connections
    }

    /// The interface that changes the role and the log: mainly for the quorum peer, and also for a
    /// restore.
    pub fn replica(&self) -> Arc<dyn Replica> {
        self.stages.clone()
    }
}

/// Requests.
impl Pipeline {
    /// Handles one batch: the complete frames at the front of `input`, as far as flow control
    /// allows.
    #[inline]
    pub fn receive(&self, client: &Arc<Client>, input: &[u8], grants: &mut Grants) -> Received {
        intake::receive(&self.stages, client, input, grants)
    }

    /// Continues a handshake that waits, for example for the end of an election. If the handshake
    /// must wait longer, registers `waker` and returns `Pending`. An overdue handshake waits no
    /// longer: the client is served or refused now.
    pub fn poll_handshake(
        &self,
        client: &Arc<Client>,
        waker: &Waker,
        is_overdue: bool,
    ) -> Poll<()> {
        intake::handshake::poll_waiting(&self.stages, client, waker, is_overdue)
    }

    /// Responds to the client's administrative request, unless the connection has closed. The
    /// caller must hold no lock.
    pub fn complete_admin(&self, client: &Client, result: &Result<Vec<u8>, AdminError>) {
        self.stages
            .finalize
            .complete_job(client, |state, tree, xid| {
                let zxid = state.response_zxid(tree);
                put_reply(state.out(), xid, zxid, |out| put_response(out, result));
            });
    }

    #[inline]
    pub fn session_tracker(&self) -> SessionTracker<'_> {
        SessionTracker(&self.stages)
    }

    /// Removes an empty container or an expired TTL znode. Returns false if this server neither
    /// leads nor is standalone.
    pub fn remove_outdated(&self, path: &str) -> bool {
        self.stages
            .submit_own(SessionId::NONE, Write::DeleteContainer, &encoded(&path))
    }

    /// Closes the connections that have waited too long for a leader. Call at least every second,
    /// and again after the returned time.
    pub fn close_overdue(&self) -> Option<Duration> {
        self.stages.close_overdue_at(self.context().now())
    }
}

/// The sync thread.
impl Pipeline {
    /// Writes the log until [`Pipeline::stop_sync`]. After an error the process must exit.
    pub fn run_sync(&self, log: Log) -> Result<Log, StorageError> {
        self.stages.sync.run(log)
    }

    /// Has the sync thread return once everything submitted so far is durable.
    pub fn stop_sync(&self) {
        self.stages.sync.stop();
    }

    /// Reads the free disk space before the sync thread runs, which does so from then on.
    pub fn poll_free_space(&self, log: &Log) {
        self.stages.sync.poll_free_space(log);
    }

    /// How long the current write to the log has taken so far.
    pub fn log_busy_for(&self) -> Duration {
        self.stages.sync.busy_for()
    }

    /// The size of the prepared transactions that the sync stage has not taken yet.
    pub fn waiting_bytes(&self) -> usize {
        self.stages.prep.waiting_bytes()
    }
}

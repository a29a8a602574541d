//! What a member's pipeline needs from its quorum peer. [`Replica`](crate::Replica) is the other
//! direction.

use base::ids::{ServerId, SessionId, Zxid};
use datatree::auth::Id;
use proto::OpCode;
use proto::additions::hand_over::HandOverResponse;
use proto::additions::piggyback::Revalidate;

/// The quorum peer as the sync and commit stages see it. The peer decides what is committed. Called
/// with no locks held except the log's.
pub trait Quorum: Send + Sync {
    /// Tells the quorum peer that prep has transactions to propose. The peer fetches them by
    /// [`Replica::take_proposal`](crate::Replica::take_proposal).
    fn propose(&self);
    /// Reports that everything up to `zxid` is on disk.
    fn on_durable(&self, zxid: Zxid);
    /// Whether this server acknowledges what it logs. An observer does not. May be called under the
    /// prep lock.
    fn acknowledges(&self) -> bool;
    /// Tells the quorum peer that this leader's own clients have issued syncs. The peer fetches
    /// them by [`Replica::take_syncs`](crate::Replica::take_syncs).
    fn sync(&self);
}

/// A learner's link to its leader.
pub trait Forward: Send + Sync {
    /// Queues a REQUEST packet. Called under the tree's read lock and a client's lock, so it must
    /// only enqueue.
    ///
    /// `joined_at` is what this learner had applied when it began to serve, and becomes the
    /// packet's zxid. By that the leader rejects a write from before its session resumed elsewhere.
    fn request(
        &self,
        session: SessionId,
        cxid: i32,
        op: OpCode,
        body: &[u8],
        ids: &[Id],
        joined_at: Zxid,
    );
    /// Queues a REVALIDATE packet, which asks the leader whether a session is still valid.
    fn revalidate(&self, request: Revalidate);

    /// Sends the queued requests. Called with no lock held.
    fn flush(&self);
}

/// Asks the leader for a hand-over. Called under the tree's read lock and a client's lock.
pub trait Leadership: Send + Sync {
    /// Asks that leadership pass to the member `to`, if one is named. `ticket` identifies the
    /// request in [`Leadership::take_result`], and is the id of the client's session.
    fn request(&self, to: Option<ServerId>, ticket: i64);
    /// The current leader, and the refusal of the request with this ticket, if there is one.
    fn take_result(&self, ticket: i64) -> HandOverResponse;
}

//! Which server may write in a session. This is rule 3 of "Resend, fence and owner" in
//! `zab/PROTOCOL.md`. Pure.
//!
//! A client that moves to another server may leave writes behind on its old connection. The leader
//! refuses those, because they must not take effect after the writes of the new connection.
//!
//! ```text
//!             create, first write           resume
//! Unclaimed ----------------------> First ----------> Resumed <--+
//!     |                                                ^   |     | resume
//!     +------------------ resume ----------------------+   +-----+
//!
//! any state -- revoke --> Revoked
//! ```
//!
//! Each role, and so each epoch, begins with [`Ownership::Unclaimed`].

use base::ids::{LinkId, Zxid};

/// The server that has a session's connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Owner {
    /// This server.
    Here,
    /// A learner, described as in [`Origin`].
    Learner {
        link: LinkId,
        server_byte: Option<u8>,
    },
}

/// Where a forwarded write comes from.
#[derive(Clone, Copy, Debug)]
pub struct Origin {
    /// A follower and its observers share one link, and a learner that keeps its clients may return
    /// on another.
    pub link: LinkId,
    /// The low byte of the id of the server that has the connection. `None` for a Java server.
    pub server_byte: Option<u8>,
    /// What that server had applied when it last began to serve.
    pub joined_at: Zxid,
}

/// What a leader knows about a session's owner.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Ownership {
    /// The session is older than the epoch. The first server that writes becomes its owner.
    #[default]
    Unclaimed,
    /// The session has had only one connection in this epoch.
    First(Owner),
    /// The client last resumed the session when the leader had prepared everything up to `at`.
    Resumed { owner: Owner, at: Zxid },
    /// An operator has killed the session. No server may write in it.
    Revoked { resumed_at: Option<Zxid> },
}

impl Owner {
    fn is_behind(self, other: LinkId) -> bool {
        matches!(self, Owner::Learner { link, .. } if link == other)
    }
}

impl Ownership {
    /// Makes the server that creates the session its owner. The zxid of an earlier resumption
    /// stays.
    pub fn create(&mut self, owner: Owner) {
        *self = match *self {
            Ownership::Unclaimed | Ownership::First(_) => Ownership::First(owner),
            Ownership::Resumed { at, .. } => Ownership::Resumed { owner, at },
            revoked @ Ownership::Revoked { .. } => revoked,
        };
    }

    /// Makes `owner` the owner, because the client has resumed the session there. `at` is the last
    /// zxid that the leader had prepared by then. A revoked session stays revoked.
    pub fn resume(&mut self, owner: Owner, at: Zxid) {
        match self {
            Ownership::Revoked { resumed_at } => *resumed_at = Some(at),
            _ => *self = Ownership::Resumed { owner, at },
        }
    }

    /// Revokes the session, so that no server may write in it. Returns false if the session was
    /// revoked already.
    pub fn revoke(&mut self) -> bool {
        let is_first = !self.is_revoked();
        let resumed_at = self.resumed_at();
        *self = Ownership::Revoked { resumed_at };
        is_first
    }

    /// Returns whether a request on a connection to this server may proceed. This server becomes
    /// the owner of an unclaimed session.
    pub fn claim_here(&mut self) -> bool {
        if *self == Ownership::Unclaimed {
            *self = Ownership::First(Owner::Here);
        }
        self.owner() == Some(Owner::Here)
    }

    /// Returns whether a write that a learner has forwarded may proceed. That learner becomes the
    /// owner of an unclaimed session. The owner is a server, whichever link that server uses.
    ///
    /// For example, with Ferrokeeper on all servers, a client resumes its session at server 1 when
    /// the leader has prepared zxid 0x10. A write from server 2 is then refused. A write from
    /// server 1 passes on the link of the resumption. On another link, the write passes only if
    /// server 1 joined after 0x10.
    pub fn claim_for(&mut self, origin: Origin) -> bool {
        if *self == Ownership::Unclaimed {
            *self = Ownership::First(Owner::Learner {
                link: origin.link,
                server_byte: origin.server_byte,
            });
        }
        let Some(Owner::Learner { link, server_byte }) = self.owner() else {
            return false;
        };

        // `None` if either server is Java.
        let is_same_server = server_byte.zip(origin.server_byte).map(|(a, b)| a == b);
        match (link == origin.link, self.resumed_at()) {
            (true, None) => true,
            (true, Some(_)) => is_same_server != Some(false),
            (false, None) => is_same_server == Some(true),
            // A link from before the resumption may still carry the writes of an earlier connection
            // to the same server.
            (false, Some(at)) => is_same_server == Some(true) && origin.joined_at > at,
        }
    }

    pub fn is_revoked(self) -> bool {
        matches!(self, Ownership::Revoked { .. })
    }

    /// Whether the client's last handshake is known not to have come over this link.
    pub fn has_other_owner(self, link: LinkId) -> bool {
        match self {
            Ownership::Unclaimed => false,
            // The same learner may have returned on a new link.
            Ownership::First(owner) => owner == Owner::Here,
            Ownership::Resumed { owner, .. } => !owner.is_behind(link),
            Ownership::Revoked { resumed_at } => resumed_at.is_some(),
        }
    }

    /// Whether the session last resumed at another server than `asker`, and after `zxid` was
    /// prepared.
    pub fn resumed_elsewhere_since(self, asker: Owner, zxid: Zxid) -> bool {
        self.resumed_at().is_some_and(|at| at >= zxid) && self.owner() != Some(asker)
    }

    fn owner(self) -> Option<Owner> {
        match self {
            Ownership::First(owner) | Ownership::Resumed { owner, .. } => Some(owner),
            Ownership::Unclaimed | Ownership::Revoked { .. } => None,
        }
    }

    fn resumed_at(self) -> Option<Zxid> {
        match self {
            Ownership::Unclaimed | Ownership::First(_) => None,
            Ownership::Resumed { at, .. } => Some(at),
            Ownership::Revoked { resumed_at } => resumed_at,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RESUMED_AT: Zxid = Zxid(10);

    fn learner(link: u64, server_byte: Option<u8>) -> Owner {
        let link = LinkId(link);
        Owner::Learner { link, server_byte }
    }

    fn origin(link: u64, server_byte: Option<u8>, joined_at: i64) -> Origin {
        Origin {
            link: LinkId(link),
            server_byte,
            joined_at: Zxid(joined_at),
        }
    }

    fn resumed(owner: Owner) -> Ownership {
        let mut ownership = Ownership::Unclaimed;
        ownership.resume(owner, RESUMED_AT);
        ownership
    }

    #[test]
    fn first_writer_becomes_the_owner_and_may_change_its_link() {
        let mut forwarded = Ownership::Unclaimed;
        assert!(forwarded.claim_for(origin(1, Some(1), 0)));
        assert!(forwarded.claim_for(origin(2, Some(1), 0)));
        assert!(!forwarded.claim_for(origin(2, Some(2), 0)));
        assert!(!forwarded.claim_here());

        let mut local = Ownership::Unclaimed;
        assert!(local.claim_here());
        assert!(!local.claim_for(origin(1, Some(1), 0)));
    }

    #[test]
    fn resumption_refuses_the_writes_of_earlier_connections() {
        for (origin, is_accepted, case) in [
            (origin(1, Some(1), 0), true, "the new connection"),
            (origin(1, Some(2), 0), false, "an observer on that link"),
            (origin(2, Some(2), 11), false, "another server"),
            (origin(2, Some(1), 10), false, "the owner's earlier link"),
            (origin(2, Some(1), 11), true, "the owner's later link"),
        ] {
            let mut ownership = resumed(learner(1, Some(1)));
            assert_eq!(ownership.claim_for(origin), is_accepted, "{case}");
        }
    }

    #[test]
    fn java_learner_is_known_by_its_link_alone() {
        let mut ownership = resumed(learner(1, None));
        assert!(ownership.claim_for(origin(1, None, 0)));
        assert!(!ownership.claim_for(origin(2, None, 11)));
    }

    #[test]
    fn handshake_is_contested_only_by_a_later_one_at_another_server() {
        let ownership = resumed(learner(1, Some(1)));
        let other = learner(1, Some(2));
        assert!(ownership.resumed_elsewhere_since(other, RESUMED_AT));
        assert!(!ownership.resumed_elsewhere_since(other, RESUMED_AT.next()));
        assert!(!ownership.resumed_elsewhere_since(learner(1, Some(1)), RESUMED_AT));
    }

    #[test]
    fn revoked_session_gets_no_owner_again() {
        let mut ownership = Ownership::First(Owner::Here);
        assert!(ownership.revoke());
        assert!(!ownership.revoke());

        ownership.create(Owner::Here);
        assert!(!ownership.claim_here());
        ownership.resume(learner(1, Some(1)), RESUMED_AT);
        assert!(!ownership.claim_for(origin(1, Some(1), 11)));
    }
}

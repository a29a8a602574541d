//! The context, helpers and error type for validating a write.

use base::ids::{SessionId, Zxid};
use base::time::WallTime;
use proto::{Acl, ErrorCode};

use super::members::Members;
use super::outstanding::{ChangeRecord, Effect, Pending};
use super::{Rules, WorkMeter};
use crate::auth;
use crate::auth::Id;
use crate::tree::Tree;
use crate::tree::acl::AclList;

/// The input for validating a write.
pub struct WriteContext<'a> {
    pub tree: &'a Tree,
    pub pending: &'a mut Pending,
    pub rules: &'a Rules,
    pub session: SessionId,
    /// The session's error, if any. Each operation reports it at the same point of validation as
    /// Java.
    pub session_error: Option<ErrorCode>,
    /// The error if the session cannot own ephemerals, which requires a global session.
    pub ephemeral_error: Option<ErrorCode>,
    pub ids: &'a [Id],
    pub zxid: Zxid,
    /// Wall clock; the same for every part of a multi.
    pub time: WallTime,
    /// The request was forwarded by a learner, which waits for a transaction even if the request is
    /// malformed.
    pub is_remote: bool,
    /// Set only on a leader; `None` when standalone.
    pub members: Option<&'a mut Members>,
    pub work_meter: WorkMeter,
}

/// ACLs longer than `SHORT_ACL` are rechecked for each watcher when a notification is sent, so they
/// are charged as if the znode had `ASSUMED_WATCHERS` watchers.
const SHORT_ACL: usize = 8;
const ASSUMED_WATCHERS: usize = 16;

impl WriteContext<'_> {
    pub(super) fn check_session(&self) -> Result<(), ErrorCode> {
        self.session_error.map_or(Ok(()), Err)
    }

    /// Fails unless the session may own ephemerals.
    pub(super) fn check_owner(&self) -> Result<(), ErrorCode> {
        self.ephemeral_error.map_or(Ok(()), Err)
    }

    /// The znode at `path`, with all outstanding changes applied.
    pub(super) fn node(&self, path: &str) -> Result<ChangeRecord, ErrorCode> {
        self.pending.get(self.tree, path).ok_or(ErrorCode::NO_NODE)
    }

    /// Records an outstanding change, so that later requests see the znode in this state.
    pub(super) fn record_change(&mut self, path: &str, change: ChangeRecord, effect: Effect<'_>) {
        self.pending.put(self.tree, self.zxid, path, change, effect);
    }

    /// Fails with NoAuth unless the znode's ACL grants the client `perm`. Charges the check to the
    /// request's limit of work first.
    pub(super) fn allow(&self, node: &ChangeRecord, perm: i32) -> Result<(), ErrorCode> {
        let entries = auth::weight(&node.acl);
        let times = if entries > SHORT_ACL {
            self.ids.len().max(ASSUMED_WATCHERS)
        } else {
            self.ids.len()
        };
        self.work_meter.charge(entries * times)?;

        if self.rules.providers.check(&node.acl, perm, self.ids) {
            Ok(())
        } else {
            Err(ErrorCode::NO_AUTH)
        }
    }

    /// Validates and expands a requested ACL into the ACL to store.
    pub(super) fn fix_up(&self, requested: Option<&[Acl<'_>]>) -> Result<AclList, ErrorCode> {
        fix_up(self.tree, self.rules, self.ids, requested)
    }
}

/// Validates a requested ACL and expands it with the connection's identities. Returns the ACL to
/// store.
pub(super) fn fix_up(
    tree: &Tree,
    rules: &Rules,
    ids: &[Id],
    requested: Option<&[Acl<'_>]>,
) -> Result<AclList, ErrorCode> {
    let requested = requested.unwrap_or_default();
    if let [only] = requested
        && is_open(only)
    {
        return Ok(tree.open_acl());
    }
    rules.providers.fix_up(requested, ids).map(AclList::from)
}

/// Whether this is `world:anyone` with all permissions.
pub(super) fn is_open(acl: &Acl<'_>) -> bool {
    acl.perms == auth::perm::ALL && acl.id.scheme == "world" && acl.id.id == "anyone"
}

/// Checks the version that the client expects, and returns the next one.
pub(super) fn next_version(current: i32, expected: i32) -> Result<i32, ErrorCode> {
    if expected != -1 && expected != current {
        return Err(ErrorCode::BAD_VERSION);
    }
    // -1 means "any version", so skip it on wraparound.
    Ok(match current.wrapping_add(1) {
        -1 => 0,
        next => next,
    })
}

/// Size of the digest that follows a transaction's record.
pub(super) const DIGEST_BYTES: usize = 12;

/// Why a write is rejected.
pub(super) enum Refusal {
    /// The request is malformed. Consumes a zxid if the request is a multi or comes from a learner.
    Undecodable,
    /// The request is malformed. Consumes a zxid only if the request comes from a learner.
    UndecodableEarly,
    Code(ErrorCode),
}

impl From<ErrorCode> for Refusal {
    fn from(code: ErrorCode) -> Self {
        Refusal::Code(code)
    }
}

impl From<jute::Error> for Refusal {
    fn from(_: jute::Error) -> Self {
        Refusal::Undecodable
    }
}

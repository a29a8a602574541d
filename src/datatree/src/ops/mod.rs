//! The client operations, one per file. A write has a *check* (validates the request, and produces
//! transaction bytes or an error) and an *apply* (applies the transaction to the tree). A read has
//! one function that builds the response. Corresponds to Java's `PrepRequestProcessor`,
//! `DataTree.processTxn` and `FinalRequestProcessor`.
//!
//! Synchronous and pure: no socket, clock or disk. Only the check rejects requests; applying cannot
//! fail, and produces the same tree on every server.

#![deny(clippy::disallowed_methods)]

mod apply;
mod apply_context;
mod check_version;
mod close_session;
pub mod create;
mod create_session;
mod delete;
mod early;
mod ephemerals;
mod forwarding;
mod global;
pub mod keeper;
mod kinds;
pub mod members;
mod multi;
pub mod outstanding;
mod quota;
mod raise;
pub mod read;
mod read_context;
mod reconfig;
mod set_acl;
mod set_data;
mod shared_values;
#[cfg(test)]
mod tests;
mod tree_limit;
mod validate;
pub mod watches;
mod write;
mod write_context;

use std::cell::{Cell, RefCell};
use std::sync::Arc;
use std::time::Duration;

pub use apply::{apply, leading_bytes, leading_path, path_of};
pub use apply_context::{Applied, Change, ChangeListener, Unwatched};
use base::atomics::{AtomicBool, Ordering};
use base::hashing::RandomState;
use base::time::{AtomicTime, WallClock, WallTime};
pub use early::refusal as early_refusal;
pub use forwarding::Forwarding;
pub use global::needs_global_session;
use hashbrown::HashMap;
pub use kinds::{Read, Route, Write, route};
pub use multi::{any_path, only_deletes, parts};
use proto::ErrorCode;
pub use quota::{quota_gauges, rebuild_quota_index, recount_quotas};
pub use read::{LONG_READ_BYTES, estimate_response_bytes, new_list_bytes, put_stat, read};
pub use read_context::{ReadContext, WatchTable};
pub use shared_values::SharedValues;
use telemetry::metrics::Metrics;
pub use tree_limit::TreeLimit;
pub use validate::{Invalid, validate};
pub use write::{Written, write};
pub use write_context::WriteContext;

use crate::auth::{self, AclEntry, Id, Providers};
use crate::tree::Kind;
use crate::tree::quota::Exceeded;

/// The settings that decide which requests are allowed.
pub struct Rules {
    pub providers: Providers,
    /// Whether TTL nodes are enabled.
    pub extended_types: bool,
    /// Changes at a reload.
    pub enforce_quota: AtomicBool,
    /// Whether a closeSession transaction lists the session's ephemerals.
    pub close_session_lists_paths: bool,
    /// The longest string or buffer that all members accept in a packet or in their log:
    /// `jute.maxbuffer` plus its `extrasize`.
    pub txn_bytes_max: usize,
    pub reconfig_enabled: bool,
    /// Containers that never had a child are removed at this age.
    pub unused_container_age_max: Option<Duration>,
    pub quota_warnings: LogRateLimit,
    /// Counts the writes that a quota refuses.
    pub metrics: Arc<Metrics>,
    pub multi_read: read::MultiReadLimits,
    pub extensions: keeper::Extensions,
    pub tree_limit: TreeLimit,
}

impl Rules {
    pub fn enforces_quota(&self) -> bool {
        self.enforce_quota.load(Ordering::Relaxed)
    }
}

/// Rate-limits a warning that would otherwise be logged for every request.
#[derive(Default)]
pub struct LogRateLimit {
    logged_at: AtomicTime<WallClock>,
}

impl LogRateLimit {
    /// Whether `pause` has passed since the last warning. If so, starts the next pause. Tolerates
    /// the wall clock going backwards.
    fn admit(&self, now: WallTime, pause: Duration) -> bool {
        let is_due = now.abs_diff(self.logged_at.load(Ordering::Relaxed)) >= pause;
        if is_due {
            self.logged_at.store(now, Ordering::Relaxed);
        }
        is_due
    }
}

impl Rules {
    /// Whether a childless container or TTL znode is due for removal.
    pub fn is_outdated(&self, kind: Kind, cversion: i32, age: Duration) -> bool {
        let age_max = self.unused_container_age_max;
        match kind {
            Kind::Container => cversion > 0 || age_max.is_some_and(|max| age > max),
            Kind::Ttl(ttl) => age > ttl,
            Kind::Persistent | Kind::Ephemeral(_) => false,
        }
    }

    /// Exceeding a soft limit only logs a rate-limited warning.
    fn warn_of_soft_quota(&self, path: &str, exceeded: &Exceeded, now: WallTime) {
        const PAUSE: Duration = Duration::from_secs(1);
        if self.quota_warnings.admit(now, PAUSE) {
            tracing::warn!("{}", exceeded.message(path));
        }
    }
}

/// The error for a transaction or response that would be too large for its readers, or too
/// expensive to produce.
const LIMIT_EXCEEDED: ErrorCode = ErrorCode::MARSHALLING_ERROR;

/// Meters the work of one request, in comparisons of an identity with an ACL entry. Znodes that are
/// visited but not returned are charged too. Needed because every operation of a multi may hit the
/// same large ACL.
#[derive(Debug, Default)]
pub struct WorkMeter {
    work: Cell<usize>,
    /// The total weight of the ACLs that a read has checked, plus the number of identities for each
    /// check.
    entries: Cell<usize>,
    /// The cached results of ACL checks. Allocated only once a read has checked many ACL entries.
    checked: RefCell<Option<AclCheckCache>>,
}

/// Maps (address of an ACL in the tree, permission) to (whether granted, ACL weight).
type AclCheckCache = HashMap<(usize, i32), (bool, usize), RandomState>;

/// After this many ACL entries, a read caches the results of its checks: many znodes share the same
/// ACL.
const ACL_CACHE_THRESHOLD: usize = 1 << 10;

/// Limit on the work of one request: ACL entries compared, children filtered or listed, outstanding
/// changes scanned. A request that exceeds the limit gets `MarshallingError`.
const WORK_MAX: usize = 1 << 23;

/// Checking one ACL entry or identity costs as much as producing this many response bytes.
const ENTRY_BYTES: usize = 16;

impl WorkMeter {
    /// The cost of a read's ACL checks, in the unit of [`estimate_response_bytes`].
    pub fn acl_bytes(&self) -> usize {
        self.entries.get() * ENTRY_BYTES
    }

    /// Charges one check of `acl` against `ids`.
    fn count(&self, acl: &[AclEntry], ids: &[Id]) -> Result<(), ErrorCode> {
        let entries = auth::weight(acl);
        self.entries.set(self.entries.get() + entries + ids.len());
        self.charge(entries * ids.len())
    }

    /// Checks an ACL of the tree, using this read's cached result if there is one. The work counts
    /// towards [`WORK_MAX`] either way.
    fn check(
        &self,
        providers: &Providers,
        acl: &[AclEntry],
        perm: i32,
        ids: &[Id],
    ) -> Result<bool, ErrorCode> {
        let check = || {
            self.count(acl, ids)
                .map(|()| providers.check(acl, perm, ids))
        };
        if self.entries.get() < ACL_CACHE_THRESHOLD {
            return check();
        }

        let mut checked = self.checked.borrow_mut();
        let checked = checked.get_or_insert_default();
        let key = (acl.as_ptr().addr(), perm);
        if let Some(&(may, weight)) = checked.get(&key) {
            self.entries.set(self.entries.get() + 1);
            return self.charge(weight * ids.len()).map(|()| may);
        }

        let may = check()?;
        checked.insert(key, (may, auth::weight(acl)));
        Ok(may)
    }

    /// Charges work. Fails only if the limit was already exceeded before this call, so the first
    /// operation may be arbitrarily large.
    fn charge(&self, work: usize) -> Result<(), ErrorCode> {
        let before = self.work.get();
        self.work.set(before + work);
        if before > WORK_MAX {
            Err(LIMIT_EXCEEDED)
        } else {
            Ok(())
        }
    }
}

/// Appends a record to a growable buffer. This cannot fail for the server's own records.
pub fn put<T: serde::Serialize + ?Sized>(out: &mut Vec<u8>, record: &T) {
    if let Err(e) = jute::write(out, record) {
        panic!("cannot serialize a server-generated record: {e}");
    }
}

/// Serializes a server-generated record.
pub fn encoded(record: &impl serde::Serialize) -> Vec<u8> {
    let mut bytes = Vec::new();
    put(&mut bytes, record);
    bytes
}

/// Appends a server-generated record, preceded by its length.
pub fn put_frame(out: &mut Vec<u8>, record: &impl serde::Serialize) {
    let start = out.len();
    put(out, &(0i32, record));
    let len = (out.len() - start - 4) as u32;
    out[start..start + 4].copy_from_slice(&len.to_be_bytes());
}

/// Unwraps a path or other string that must not be null.
pub(crate) fn required<'a>(text: &'a jute::Text<'_>) -> Result<&'a str, ErrorCode> {
    text.as_str().ok_or(ErrorCode::MARSHALLING_ERROR)
}

/// Validates a path for use in a transaction. Null gives the same error as any other invalid path.
fn valid_path<'a>(text: &'a jute::Text<'_>) -> Result<&'a str, ErrorCode> {
    text.as_str()
        .filter(|path| crate::tree::path::is_valid(path))
        .ok_or(ErrorCode::BAD_ARGUMENTS)
}

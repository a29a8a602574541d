//! The operations that clients can request, one in each file. A write has a *check* (request to transaction bytes, or
//! the error that refuses it), and an *apply* (transaction to tree); a read has one function that answers it. Answers
//! to `PrepRequestProcessor`, `DataTree.processTxn` and `FinalRequestProcessor`.
//!
//! Synchronous and pure: no socket, clock or disk. The check decides about every refusal; applying cannot fail, and
//! gives the same tree on every server.

#![deny(clippy::disallowed_methods)]

mod apply;
mod applying;
mod check_version;
mod close_session;
mod create;
mod create_session;
mod delete;
mod early;
mod ephemerals;
mod forwarding;
mod global;
mod judging;
pub mod keeper;
mod kinds;
pub mod members;
mod multi;
pub mod pending;
mod quota;
pub mod read;
mod reading;
mod reconfig;
mod set_acl;
mod set_data;
#[cfg(test)]
mod tests;
mod validate;
pub mod watches;
mod write;

pub use apply::{apply, leading_bytes, leading_path, path_of, recount_quotas, retally_quotas};
pub use applying::{Applied, Change, Observer, Unwatched};
pub use early::refusal as early_refusal;
pub use forwarding::Forwarding;
pub use global::needs_global_session;
pub use judging::WriteContext;
pub use kinds::{Read, Route, Write, route};
pub use multi::{only_deletes, parts};
pub use read::{LONG_READ_BYTES, answer_bytes, new_list_bytes, put_stat, read};
pub use reading::{ReadContext, WatchTable};
pub use validate::{Invalid, validate};
pub use write::{Written, write};

use std::cell::{Cell, RefCell};
use std::sync::atomic::{AtomicI64, Ordering};

use hashbrown::HashMap;

use crate::auth::{self, AclEntry, Id, Providers};
use crate::hashing::RandomState;
use crate::proto::ErrorCode;
use crate::tree::Kind;
use crate::tree::quota::Exceeded;

/// The settings that decide which requests are allowed.
pub struct Rules {
    pub providers: Providers,
    /// Whether TTL nodes are enabled.
    pub extended_types: bool,
    pub enforce_quota: bool,
    /// Whether the transaction that closes a session lists its ephemerals.
    pub close_session_lists_paths: bool,
    /// The longest string or buffer that all members accept, in a packet or in their log: `jute.maxbuffer` and its
    /// `extrasize`.
    pub txn_bytes_max: usize,
    pub reconfig_enabled: bool,
    /// Containers that never had a child are removed at this age; 0: never.
    pub container_never_used_ms: i64,
    pub quota_warnings: Seldom,
    pub multi_read: read::MultiReadLimits,
    pub extensions: keeper::Extensions,
}

/// Limits how often a warning is logged that would otherwise come with every request.
#[derive(Default)]
pub struct Seldom {
    last_ms: AtomicI64,
}

impl Seldom {
    const PAUSE_MS: u64 = 1000;

    /// The clock may have been set back.
    fn is_due(&self, now_ms: i64) -> bool {
        let is_due = now_ms.abs_diff(self.last_ms.load(Ordering::Relaxed)) >= Self::PAUSE_MS;
        if is_due {
            self.last_ms.store(now_ms, Ordering::Relaxed);
        }
        is_due
    }
}

impl Rules {
    /// Whether the server removes a node that has no children.
    pub fn is_outdated(&self, kind: Kind, cversion: i32, age_ms: i64) -> bool {
        let never_used_ms = self.container_never_used_ms;
        match kind {
            Kind::Container => cversion > 0 || (never_used_ms != 0 && age_ms > never_used_ms),
            Kind::Ttl(ms) => age_ms > ms,
            Kind::Persistent | Kind::Ephemeral(_) => false,
        }
    }

    /// Exceeding a soft limit only gives a warning, and not with every write.
    fn soft_quota_exceeded(&self, path: &str, exceeded: &Exceeded, now_ms: i64) {
        if self.quota_warnings.is_due(now_ms) {
            tracing::warn!("{}", exceeded.message(path));
        }
    }
}

/// The error if a transaction or an answer would be too long for its readers, or would take too long.
const TOO_MUCH: ErrorCode = ErrorCode::MARSHALLING_ERROR;

/// Counts the work of one request: how often it compared an identity with an ACL entry, or looked at a node that is not
/// in its answer. A request with many parts may use the same long ACL list in each.
#[derive(Debug, Default)]
pub struct Compared {
    times: Cell<usize>,
    /// The weight of the access lists that a read has checked, and the identities for each.
    entries: Cell<usize>,
    /// Only in reads that have checked many entries.
    checked: RefCell<Option<Checked>>,
}

/// For the address of a list in the tree and a permission: whether the list gives it, and its weight.
type Checked = HashMap<(usize, i32), (bool, usize), RandomState>;

/// A read that has checked so many entries checks each further list only once: many nodes have the same one.
const REMEMBERED_FROM: usize = 1 << 10;

const COMPARED_MAX: usize = 1 << 23;

/// Checking an entry of an access list, or an identity, takes as long as making so many bytes of an answer.
const ENTRY_BYTES: usize = 16;

impl Compared {
    /// The work of a read for access lists, as [`answer_bytes`] counts it.
    pub fn acl_bytes(&self) -> usize {
        self.entries.get() * ENTRY_BYTES
    }

    fn count(&self, acl: &[AclEntry], ids: &[Id]) -> Result<(), ErrorCode> {
        let entries = auth::weight(acl);
        self.entries.set(self.entries.get() + entries + ids.len());
        self.count_many(entries * ids.len())
    }

    /// Counts the check of a list of the tree, and makes it unless this read knows the result. For
    /// [`COMPARED_MAX`] it counts either way.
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
        if self.entries.get() < REMEMBERED_FROM {
            return check();
        }
        let mut checked = self.checked.borrow_mut();
        let (checked, key) = (checked.get_or_insert_default(), (acl.as_ptr().addr(), perm));
        if let Some(&(may, weight)) = checked.get(&key) {
            self.entries.set(self.entries.get() + 1);
            return self.count_many(weight * ids.len()).map(|()| may);
        }
        let may = check()?;
        checked.insert(key, (may, auth::weight(acl)));
        Ok(may)
    }

    /// Counts more work. An error if the limit was exceeded before, so that the first part may be as large as it likes.
    fn count_many(&self, times: usize) -> Result<(), ErrorCode> {
        let before = self.times.get();
        self.times.set(before + times);
        match before > COMPARED_MAX {
            true => Err(TOO_MUCH),
            false => Ok(()),
        }
    }
}

/// Appends a record to a growing buffer, which cannot fail for the records of this server.
pub(crate) fn put<T: serde::Serialize + ?Sized>(out: &mut Vec<u8>, record: &T) {
    if let Err(e) = jute::write(out, record) {
        panic!("a record of our own does not fit the format: {e}");
    }
}

/// A path, or another text that must not be null.
pub(crate) fn required<'a>(text: &'a jute::Text<'_>) -> Result<&'a str, ErrorCode> {
    text.as_str().ok_or(ErrorCode::MARSHALLING_ERROR)
}

/// A path that a transaction may store. Null gives the same error as other invalid paths.
fn valid_path<'a>(text: &'a jute::Text<'_>) -> Result<&'a str, ErrorCode> {
    text.as_str()
        .filter(|path| crate::tree::path::is_valid(path))
        .ok_or(ErrorCode::BAD_ARGUMENTS)
}

//! ACLs: validating and normalizing a requested ACL, checking permissions, and masking digest
//! hashes.
//!
//! Corresponds to Java's `PrepRequestProcessor.fixupACL`, `ZooKeeperServer.checkACL` and the
//! masking in `FinalRequestProcessor`.

use std::borrow::Cow;
use std::collections::HashSet;
use std::hash::{BuildHasher, Hash};
use std::ops::Deref;

use base::hashing::RandomState;
use hashbrown::HashTable;
use proto::ErrorCode;

use super::{
    Acl, AclEntry, Id, Provider, Providers, digest, ip, is_super, perm, sasl, scheme, x509,
};

/// Size limit for an ACL after expanding `auth` entries, which are repeated for each of the
/// client's identities. A larger ACL could not be read back.
const EXPANDED_BYTES_MAX: usize = 4 << 20;

/// Limit on the entries of an ACL. The whole ACL is checked for every request and watch event on
/// its znode, which blocks other clients.
const ENTRIES_MAX: usize = 1024;

/// While entries times identities is at most this, all pairs are compared instead of building an
/// index.
const PAIRWISE_COMPARISONS_MAX: usize = 256;

/// A client's identities, indexed for repeated permission checks when there are many.
pub struct IndexedIds<I> {
    ids: I,
    /// Indexes into `ids`, keyed by scheme and id.
    named: HashTable<usize>,
    seed: RandomState,
    /// The identities that can match an entry without being equal to it.
    others: Vec<Id>,
    is_super: bool,
}

impl<I: Deref<Target = [Id]>> IndexedIds<I> {
    pub fn ids(&self) -> &I {
        &self.ids
    }

    fn has(&self, entry: &AclEntry) -> bool {
        let is_it = |at: &usize| {
            let id = &self.ids[*at];
            id.id == entry.id && id.scheme == entry.scheme
        };
        let hash = self.seed.hash_one((&*entry.scheme, hashed(&entry.id)));
        self.named.find(hash, is_it).is_some()
    }
}

impl Providers {
    /// Validates an ACL requested by a client with `ids`, and returns the ACL to store. A null id
    /// gives MarshallingError if its scheme needs one, because Java fails on that.
    pub(crate) fn fix_up(
        &self,
        requested: &[proto::Acl<'_>],
        ids: &[Id],
    ) -> Result<Vec<AclEntry>, ErrorCode> {
        check_nulls_like_java(requested)?;
        let requested = without_duplicates(requested.iter().collect());
        if requested.is_empty() {
            return Err(ErrorCode::INVALID_ACL);
        }

        let mut fixed = Vec::with_capacity(requested.len());
        let mut expanded_bytes = 0;
        for entry in requested {
            let scheme = entry.id.scheme.as_str().ok_or(ErrorCode::INVALID_ACL)?;
            if scheme == scheme::AUTH {
                self.expand_auth(entry.perms, ids, &mut fixed, &mut expanded_bytes)?;
                continue;
            }
            let id = self.check_id(scheme, entry.id.id.as_str())?;
            fixed.push(AclEntry::new(entry.perms, scheme, id));
        }

        if fixed.len() > ENTRIES_MAX {
            return Err(ErrorCode::INVALID_ACL);
        }
        Ok(fixed)
    }

    /// Expands one `auth` entry: appends an entry with `perms` to `fixed` for each authenticated
    /// identity of the client. Fails if the client has no such identity, or if `expanded_bytes`,
    /// the running total for the whole ACL, exceeds the limit.
    fn expand_auth(
        &self,
        perms: i32,
        ids: &[Id],
        fixed: &mut Vec<AclEntry>,
        expanded_bytes: &mut usize,
    ) -> Result<(), ErrorCode> {
        let before = fixed.len();
        for id in ids {
            let is_authenticated = self
                .provider(&id.scheme)
                .is_some_and(Provider::authenticates);
            if is_authenticated {
                *expanded_bytes += size_of::<AclEntry>() + id.scheme.len() + id.id.len();
                if *expanded_bytes > EXPANDED_BYTES_MAX {
                    return Err(ErrorCode::INVALID_ACL);
                }
                fixed.push(AclEntry::new(perms, id.scheme.clone(), id.id.clone()));
            }
        }

        if fixed.len() == before {
            return Err(ErrorCode::INVALID_ACL);
        }
        Ok(())
    }

    /// Checks that `id` is valid in an ACL entry of this scheme.
    fn check_id<'a>(&self, scheme: &str, id: Option<&'a str>) -> Result<&'a str, ErrorCode> {
        let is_valid: fn(&str) -> bool = match self.provider(scheme) {
            None if scheme == scheme::WORLD => |id| id == super::ANYONE,
            None | Some(Provider::Ensemble) => return Err(ErrorCode::INVALID_ACL),
            Some(Provider::Digest) => digest::is_valid_id,
            Some(Provider::Ip) => |id| ip::Pattern::parse(id).is_some(),
            Some(Provider::X509) => x509::is_valid_name,
            Some(Provider::Sasl) => sasl::is_valid_name,
        };

        let id = id.ok_or(ErrorCode::MARSHALLING_ERROR)?;
        if !is_valid(id) {
            return Err(ErrorCode::INVALID_ACL);
        }
        Ok(id)
    }

    /// Whether `acl` grants any of the permissions in `perm` to a client with `ids`.
    pub fn check(&self, acl: &Acl, perm: i32, ids: &[Id]) -> bool {
        self.allows_everyone(acl, perm) || is_super(ids) || self.any_entry_matches(acl, perm, ids)
    }

    /// Whether every client has the permission. Fast path: nearly every ACL is open to the world,
    /// and then the identities do not matter. The order of the checks does not affect the result.
    fn allows_everyone(&self, acl: &Acl, perm: i32) -> bool {
        self.settings.skip_acl
            || acl.is_empty()
            || acl
                .iter()
                .any(|entry| entry.perms & perm != 0 && entry.is_world())
    }

    /// Whether an entry that grants any of `perm` matches one of `ids`. Compares all pairs if they
    /// are few, and otherwise indexes the identities first.
    fn any_entry_matches(&self, acl: &Acl, perm: i32, ids: &[Id]) -> bool {
        if acl.len().saturating_mul(ids.len()) <= PAIRWISE_COMPARISONS_MAX {
            let mut entries = acl.iter().filter(|entry| entry.perms & perm != 0);
            return entries.any(|entry| self.entry_matches(entry, ids))
                || address_matches(acl, perm, ids)
                || self.x509_super_user_matches(acl, perm, ids);
        }
        self.check_indexed(acl, perm, &self.indexed_ids(ids))
    }

    /// Builds the index of a client's identities for [`Providers::check_indexed`].
    pub fn indexed_ids<I: Deref<Target = [Id]>>(&self, ids: I) -> IndexedIds<I> {
        let seed = RandomState::default();
        let hash = |id: &Id| seed.hash_one((&*id.scheme, hashed(&id.id)));
        let mut named = HashTable::with_capacity(ids.len());
        for (at, id) in ids.iter().enumerate() {
            named.insert_unique(hash(id), at, |at| hash(&ids[*at]));
        }

        let others = ids.iter().filter(|id| self.can_match_inexactly(id));
        IndexedIds {
            others: others.cloned().collect(),
            is_super: is_super(&ids),
            ids,
            named,
            seed,
        }
    }

    /// Like [`Providers::check`], but the cost does not depend on the number of identities.
    pub fn check_indexed<I: Deref<Target = [Id]>>(
        &self,
        acl: &Acl,
        perm: i32,
        indexed_ids: &IndexedIds<I>,
    ) -> bool {
        let mut entries = acl.iter().filter(|entry| entry.perms & perm != 0);
        self.allows_everyone(acl, perm)
            || indexed_ids.is_super
            || entries.any(|entry| match self.provider(&entry.scheme) {
                Some(Provider::Digest | Provider::X509 | Provider::Sasl)
                    if indexed_ids.has(entry) =>
                {
                    true
                }
                _ => self.entry_matches(entry, &indexed_ids.others),
            })
            || address_matches(acl, perm, &indexed_ids.others)
            || self.x509_super_user_matches(acl, perm, &indexed_ids.others)
    }

    /// Whether the client is this server's X.509 super user, and an `x509` entry grants any of the
    /// permissions. As in Java, that user matches every `x509` entry, even after a login at a
    /// member that lacks the setting. Takes a lock, so call this only when nothing else grants the
    /// permission.
    fn x509_super_user_matches(&self, acl: &Acl, perm: i32, ids: &[Id]) -> bool {
        let grants = |entry: &AclEntry| entry.perms & perm != 0 && &*entry.scheme == scheme::X509;
        let mut subjects = ids.iter().filter(|id| &*id.scheme == scheme::X509);
        self.x509
            && acl.iter().any(grants)
            && subjects.any(|id| self.super_users.lock().x509.as_deref() == Some(&*id.id))
    }

    /// Whether an identity can match an entry without being equal to it.
    fn can_match_inexactly(&self, id: &Id) -> bool {
        match &*id.scheme {
            scheme::IP | scheme::X509 => true,
            scheme::SASL => {
                &*id.id == sasl::SUPER_USER || self.settings.let_any_sasl_user_do.is_some()
            }
            _ => false,
        }
    }

    /// Whether one of `ids` matches the entry. `ip` entries are handled by [`address_matches`].
    fn entry_matches(&self, entry: &AclEntry, ids: &[Id]) -> bool {
        let Some(provider) = self.provider(&entry.scheme) else {
            return false;
        };

        let mut same_scheme = ids.iter().filter(|id| id.scheme == entry.scheme);
        match provider {
            Provider::Digest | Provider::X509 => same_scheme.any(|id| id.id == entry.id),
            Provider::Sasl => same_scheme.any(|id| {
                &*id.id == sasl::SUPER_USER
                    || id.id == entry.id
                    || self.settings.let_any_sasl_user_do.as_deref() == Some(&*entry.id)
            }),
            Provider::Ip | Provider::Ensemble => false,
        }
    }

    /// The ACL that getACL returns to a client with `ids`, or `None` if the client may not see it.
    pub(crate) fn visible_acl<'a>(&self, acl: &'a Acl, ids: &[Id]) -> Option<Cow<'a, Acl>> {
        if self.check(acl, perm::ADMIN, ids) {
            Some(Cow::Borrowed(acl))
        } else if self.check(acl, perm::READ, ids) {
            Some(self.mask(acl))
        } else {
            None
        }
    }

    /// Masks the hashes of digest ids, for a client that has READ but not ADMIN permission.
    pub fn mask<'a>(&self, acl: &'a Acl) -> Cow<'a, Acl> {
        if acl.iter().all(|entry| &*entry.scheme != scheme::DIGEST) {
            return Cow::Borrowed(acl);
        }

        let masked = acl.iter().map(|entry| {
            if &*entry.scheme == scheme::DIGEST {
                AclEntry::new(entry.perms, scheme::DIGEST, digest::mask(&entry.id))
            } else {
                entry.clone()
            }
        });
        Cow::Owned(masked.collect())
    }
}

/// Whether an `ip` entry grants any of the permissions. The client's address is parsed once for the
/// whole ACL.
fn address_matches(acl: &Acl, perm: i32, ids: &[Id]) -> bool {
    let entries = acl.iter().filter(|entry| entry.perms & perm != 0);
    let mut patterns = entries
        .filter_map(|entry| entry.addresses.as_deref())
        .peekable();
    let own = ids.iter().filter(|id| &*id.scheme == scheme::IP);
    let mut own = own.filter_map(|id| ip::parse(&id.id));
    patterns.peek().is_some() && own.any(|ip| patterns.clone().any(|pattern| pattern.matches(ip)))
}

/// The part of an id that is hashed: only the tail, which holds a digest's hash, because an id in
/// an ACL can be as long as a request.
pub(super) fn hashed(id: &str) -> &[u8] {
    const HASHED_BYTES_MAX: usize = 64;
    &id.as_bytes()[id.len().saturating_sub(HASHED_BYTES_MAX)..]
}

/// Fails with the error that Java gives for a null scheme or id in an ACL. Java's duplicate removal
/// compares each entry with the earlier distinct entries, and fails if a comparison hits a null.
/// This function repeats those comparisons, so a null that no comparison reaches passes.
fn check_nulls_like_java(list: &[proto::Acl<'_>]) -> Result<(), ErrorCode> {
    let has_no_nulls = list
        .iter()
        .all(|e| !e.id.scheme.is_null() && !e.id.id.is_null());
    if has_no_nulls {
        return Ok(());
    }

    let mut kept: Vec<&proto::Acl<'_>> = Vec::new();
    for (at, entry) in list.iter().enumerate() {
        if at == NULL_CHECK_ENTRIES_MAX {
            return Err(ErrorCode::INVALID_ACL);
        }

        let mut known = false;
        for earlier in kept.iter().filter(|e| e.perms == entry.perms) {
            let scheme = entry
                .id
                .scheme
                .as_str()
                .ok_or(ErrorCode::MARSHALLING_ERROR)?;
            if earlier.id.scheme == scheme {
                known =
                    earlier.id.id == entry.id.id.as_str().ok_or(ErrorCode::MARSHALLING_ERROR)?;
                if known {
                    break;
                }
            }
        }

        if !known {
            kept.push(entry);
        }
    }
    Ok(())
}

/// Limit on the entries, including duplicates, in that comparison. An ACL with nulls is always a
/// mistake, so longer ones are rejected.
const NULL_CHECK_ENTRIES_MAX: usize = 256;

/// Removes exact duplicates, keeping the first occurrence. Nearly all ACLs are tiny; long ones use
/// a set to keep the cost linear.
fn without_duplicates<T: Copy + Eq + Hash>(mut list: Vec<T>) -> Vec<T> {
    const SMALL: usize = 8;
    if list.len() <= SMALL {
        let mut kept = 0;
        for at in 0..list.len() {
            if !list[..kept].contains(&list[at]) {
                list[kept] = list[at];
                kept += 1;
            }
        }
        list.truncate(kept);
    } else {
        let mut seen = HashSet::with_capacity(list.len());
        list.retain(|entry| seen.insert(*entry));
    }
    list
}

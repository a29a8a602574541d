//! The replay cache: each authenticator is accepted only once while its timestamp is valid.
//!
//! The cache is bounded. Only otherwise valid authenticators are stored, so unauthenticated peers cannot fill it. When
//! full, the cache evicts the entries of the principals that have the most, and accepts only newer authenticators from
//! those principals. The cache does not survive a restart, as on the JVM.

use std::collections::HashMap;

use sha2::{Digest, Sha256};

use super::principal::Principal;

/// About 28 MiB. Entries live for up to twice the allowed clock skew, so this supports 800 logins per second.
const PROOFS_MAX: usize = 1 << 19;
/// How often expired entries are removed.
const SWEEP_SECONDS: i64 = 60;

/// A truncated hash of an authenticator, long enough that finding another with the same value is infeasible.
type Fingerprint = [u8; 16];

#[derive(Debug, Default)]
pub(super) struct ReplayCache {
    shown: HashMap<Principal, Proofs>,
    /// Total number of entries across all principals.
    count: usize,
    swept: i64,
}

/// The cached authenticators of one principal.
#[derive(Debug, Default)]
struct Proofs {
    /// Each authenticator with its expiry time in Unix seconds.
    fingerprints: HashMap<Fingerprint, i64>,
    /// The latest expiry time among evicted entries.
    evicted_until: Option<i64>,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum ReplayCheck {
    Fresh,
    Duplicate,
    CannotTell,
}

impl ReplayCache {
    pub(super) fn check(
        &mut self,
        client: &Principal,
        proof: &[u8],
        now: i64,
        until: i64,
    ) -> ReplayCheck {
        self.check_with_capacity(PROOFS_MAX, client, proof, now, until)
    }

    fn check_with_capacity(
        &mut self,
        proofs_max: usize,
        client: &Principal,
        proof: &[u8],
        now: i64,
        until: i64,
    ) -> ReplayCheck {
        let hash = Sha256::digest(proof);
        let mut fingerprint = Fingerprint::default();
        fingerprint.copy_from_slice(&hash[..size_of::<Fingerprint>()]);
        // Also sweeps after the clock was set back.
        if (now - self.swept).abs() >= SWEEP_SECONDS {
            self.sweep(now);
        }
        if self.shown.len() >= proofs_max && !self.shown.contains_key(client) {
            return ReplayCheck::CannotTell;
        }
        let own = self.shown.entry(client.clone()).or_default();
        if own
            .fingerprints
            .get(&fingerprint)
            .is_some_and(|until| *until >= now)
        {
            return ReplayCheck::Duplicate;
        }
        if Some(until) <= own.evicted_until {
            return ReplayCheck::CannotTell;
        }
        self.count += usize::from(own.fingerprints.insert(fingerprint, until).is_none());
        if self.count >= proofs_max {
            self.evict();
        }
        ReplayCheck::Fresh
    }

    fn evict(&mut self) {
        let most = self.shown.values().map(|own| own.fingerprints.len()).max();
        for own in self.shown.values_mut() {
            if Some(2 * own.fingerprints.len()) > most {
                self.count -= own.fingerprints.len();
                own.evicted_until = std::mem::take(&mut own.fingerprints).into_values().max();
            }
        }
    }

    fn sweep(&mut self, now: i64) {
        self.swept = now;
        self.shown.retain(|_, own| {
            own.fingerprints.retain(|_, until| *until >= now);
            own.fingerprints.shrink_to_fit();
            !own.fingerprints.is_empty() || own.evicted_until >= Some(now)
        });
        self.count = self.shown.values().map(|own| own.fingerprints.len()).sum();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn user(name: &str) -> Principal {
        Principal::new(vec![name.to_owned()], "R".to_owned())
    }

    #[test]
    fn replay_is_detected_until_expiry() {
        let mut replays = ReplayCache::default();
        assert_eq!(
            replays.check(&user("a"), b"a", 1000, 1300),
            ReplayCheck::Fresh
        );
        assert_eq!(
            replays.check(&user("a"), b"b", 1000, 1300),
            ReplayCheck::Fresh
        );
        assert_eq!(
            replays.check(&user("a"), b"a", 1300, 1600),
            ReplayCheck::Duplicate
        );
        // By then the entry has expired, and the timestamp check rejects the authenticator instead.
        assert_eq!(
            replays.check(&user("a"), b"a", 1301, 1600),
            ReplayCheck::Fresh
        );
    }

    #[test]
    fn cache_is_bounded_and_entries_expire() {
        let mut replays = ReplayCache::default();
        let check = |replays: &mut ReplayCache, proof: u8, now| {
            replays.check_with_capacity(3, &user("a"), &[proof], now, now + 300)
        };
        for proof in 0..3 {
            assert_eq!(check(&mut replays, proof, 1000), ReplayCheck::Fresh);
        }
        assert_eq!(check(&mut replays, 3, 1000), ReplayCheck::CannotTell);
        assert_eq!(check(&mut replays, 0, 1000), ReplayCheck::CannotTell);
        assert_eq!(check(&mut replays, 3, 1000 + 301), ReplayCheck::Fresh);
        assert_eq!(replays.count, 1);
    }

    #[test]
    fn one_principal_does_not_lock_out_the_others() {
        let mut replays = ReplayCache::default();
        let mut check =
            |name, proof: u8| replays.check_with_capacity(100, &user(name), &[proof], 0, 300);
        for proof in 0..100 {
            check("mallory", proof);
        }
        assert_eq!(check("mallory", 100), ReplayCheck::CannotTell);
        assert_eq!(check("alice", 101), ReplayCheck::Fresh);
    }

    #[test]
    fn flood_from_many_principals_causes_no_lockout_or_replay() {
        let mut replays = ReplayCache::default();
        let mut check = |name: &str, proof: u8, now| {
            replays.check_with_capacity(100, &user(name), &[proof], now, 300)
        };
        assert_eq!(check("alice", 0, 0), ReplayCheck::Fresh);
        let flood =
            || (0..30).flat_map(|name| (0..100).map(move |proof| (name.to_string(), proof)));
        for (name, proof) in flood() {
            check(&name, proof, 0);
        }
        assert_eq!(check("alice", 1, 0), ReplayCheck::Fresh);
        assert_eq!(check("bob", 0, 0), ReplayCheck::Fresh);
        for (name, proof) in flood() {
            assert_ne!(check(&name, proof, 300), ReplayCheck::Fresh);
        }
        assert!(replays.count < 100);
        assert_eq!(
            replays.check(&user("0"), b"new", 300, 301),
            ReplayCheck::Fresh
        );
    }
}

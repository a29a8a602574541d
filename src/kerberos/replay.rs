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
type Mark = [u8; 16];

#[derive(Debug, Default)]
pub(super) struct Replays {
    shown: HashMap<Principal, Proofs>,
    /// Total number of entries across all principals.
    count: usize,
    swept: i64,
}

/// The cached authenticators of one principal.
#[derive(Debug, Default)]
struct Proofs {
    /// Each authenticator with its expiry time in Unix seconds.
    marks: HashMap<Mark, i64>,
    /// The latest expiry time among evicted entries.
    forgotten: Option<i64>,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Shown {
    First,
    Again,
    CannotTell,
}

impl Replays {
    pub(super) fn show(&mut self, client: &Principal, proof: &[u8], now: i64, until: i64) -> Shown {
        self.show_below(PROOFS_MAX, client, proof, now, until)
    }

    fn show_below(
        &mut self,
        proofs_max: usize,
        client: &Principal,
        proof: &[u8],
        now: i64,
        until: i64,
    ) -> Shown {
        let hash = Sha256::digest(proof);
        let mut mark = Mark::default();
        mark.copy_from_slice(&hash[..size_of::<Mark>()]);
        // Also sweeps after the clock was set back.
        if (now - self.swept).abs() >= SWEEP_SECONDS {
            self.sweep(now);
        }
        if self.shown.len() >= proofs_max && !self.shown.contains_key(client) {
            return Shown::CannotTell;
        }
        let own = self.shown.entry(client.clone()).or_default();
        if own.marks.get(&mark).is_some_and(|until| *until >= now) {
            return Shown::Again;
        }
        if Some(until) <= own.forgotten {
            return Shown::CannotTell;
        }
        self.count += usize::from(own.marks.insert(mark, until).is_none());
        if self.count >= proofs_max {
            self.make_room();
        }
        Shown::First
    }

    fn make_room(&mut self) {
        let most = self.shown.values().map(|own| own.marks.len()).max();
        for own in self.shown.values_mut() {
            if Some(2 * own.marks.len()) > most {
                self.count -= own.marks.len();
                own.forgotten = std::mem::take(&mut own.marks).into_values().max();
            }
        }
    }

    fn sweep(&mut self, now: i64) {
        self.swept = now;
        self.shown.retain(|_, own| {
            own.marks.retain(|_, until| *until >= now);
            own.marks.shrink_to_fit();
            !own.marks.is_empty() || own.forgotten >= Some(now)
        });
        self.count = self.shown.values().map(|own| own.marks.len()).sum();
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
        let mut replays = Replays::default();
        assert_eq!(replays.show(&user("a"), b"a", 1000, 1300), Shown::First);
        assert_eq!(replays.show(&user("a"), b"b", 1000, 1300), Shown::First);
        assert_eq!(replays.show(&user("a"), b"a", 1300, 1600), Shown::Again);
        // By then the entry has expired, and the timestamp check rejects the authenticator instead.
        assert_eq!(replays.show(&user("a"), b"a", 1301, 1600), Shown::First);
    }

    #[test]
    fn cache_is_bounded_and_entries_expire() {
        let mut replays = Replays::default();
        let show = |replays: &mut Replays, proof: u8, now| {
            replays.show_below(3, &user("a"), &[proof], now, now + 300)
        };
        for proof in 0..3 {
            assert_eq!(show(&mut replays, proof, 1000), Shown::First);
        }
        assert_eq!(show(&mut replays, 3, 1000), Shown::CannotTell);
        assert_eq!(show(&mut replays, 0, 1000), Shown::CannotTell);
        assert_eq!(show(&mut replays, 3, 1000 + 301), Shown::First);
        assert_eq!(replays.count, 1);
    }

    #[test]
    fn one_principal_does_not_lock_out_the_others() {
        let mut replays = Replays::default();
        let mut show = |name, proof: u8| replays.show_below(100, &user(name), &[proof], 0, 300);
        for proof in 0..100 {
            show("mallory", proof);
        }
        assert_eq!(show("mallory", 100), Shown::CannotTell);
        assert_eq!(show("alice", 101), Shown::First);
    }

    #[test]
    fn flood_from_many_principals_causes_no_lockout_or_replay() {
        let mut replays = Replays::default();
        let mut show =
            |name: &str, proof: u8, now| replays.show_below(100, &user(name), &[proof], now, 300);
        assert_eq!(show("alice", 0, 0), Shown::First);
        let flood =
            || (0..30).flat_map(|name| (0..100).map(move |proof| (name.to_string(), proof)));
        for (name, proof) in flood() {
            show(&name, proof, 0);
        }
        assert_eq!(show("alice", 1, 0), Shown::First);
        assert_eq!(show("bob", 0, 0), Shown::First);
        for (name, proof) in flood() {
            assert_ne!(show(&name, proof, 300), Shown::First);
        }
        assert!(replays.count < 100);
        assert_eq!(replays.show(&user("0"), b"new", 300, 301), Shown::First);
    }
}

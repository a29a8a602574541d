//! Rate limit for new and resumed sessions: a token bucket, plus an early-drop probability that
//! rises while the bucket is empty. Without the early drop, clients that always arrive slightly
//! later than the rest would never get a token. Time and randomness are passed in as arguments.
//! Corresponds to Java's `BlueThrottle`.

use std::time::Duration;

use base::time::{AsMillis, SessionTime};
use config::ConnectionThrottleSettings;

pub struct ConnectionThrottle {
    settings: ConnectionThrottleSettings,
    tokens: i64,
    filled_at: SessionTime,
    drop_chance: f64,
    changed_at: SessionTime,
}

impl ConnectionThrottle {
    pub fn new(settings: ConnectionThrottleSettings, now: SessionTime) -> ConnectionThrottle {
        ConnectionThrottle {
            tokens: settings.tokens_max,
            filled_at: now,
            drop_chance: 0.0,
            changed_at: now,
            settings,
        }
    }

    /// Takes the tokens for a session, if the session is admitted. `random` is in `0.0..1.0`.
    pub fn admit(&mut self, is_new: bool, now: SessionTime, random: f64) -> bool {
        self.fill(now);

        if let Some(freeze) = self.settings.freeze {
            self.update_drop_chance(freeze, now);
            if random < self.drop_chance {
                return false;
            }
        }

        let needed = if is_new {
            self.settings.new_session_tokens
        } else {
            self.settings.renewed_session_tokens
        };
        if self.tokens < needed {
            return false;
        }
        self.tokens -= needed;
        true
    }

    /// How many tokens are missing from a full bucket.
    pub fn deficit(&self) -> i64 {
        self.settings.tokens_max - self.tokens
    }

    pub fn drop_chance(&self) -> f64 {
        self.drop_chance
    }

    /// Adds the tokens for the time since the last refill, if more than one interval has passed. As
    /// in Java, a refill in the middle of an interval loses the elapsed part of that interval.
    fn fill(&mut self, now: SessionTime) {
        let settings = &self.settings;
        let passed = now - self.filled_at;
        if passed > settings.fill_interval {
            let new = passed.millis_i64().saturating_mul(settings.fill_tokens)
                / settings.fill_interval.millis_i64();
            self.tokens = self.tokens.saturating_add(new).min(settings.tokens_max);
            self.filled_at = now;
        }
    }

    /// Raises the drop chance if the bucket is empty, and lowers the chance if the bucket is nearly
    /// full. Does so at most once in each `freeze`.
    fn update_drop_chance(&mut self, freeze: Duration, now: SessionTime) {
        if now - self.changed_at <= freeze {
            return;
        }
        self.changed_at = now;

        let settings = &self.settings;
        let few = (settings.tokens_max as f64 * settings.decrease_ratio).round();
        if self.tokens == 0 {
            self.drop_chance = (self.drop_chance + settings.drop_increase).min(1.0);
        } else if self.deficit() as f64 <= few {
            self.drop_chance = (self.drop_chance - settings.drop_decrease).max(0.0);
        }
    }
}

#[cfg(test)]
mod tests {
    use base::time::millis;

    use super::*;

    fn at(ms: i64) -> SessionTime {
        SessionTime::from_millis(ms)
    }

    fn settings() -> ConnectionThrottleSettings {
        ConnectionThrottleSettings {
            tokens_max: 4,
            fill_interval: millis(100),
            fill_tokens: 1,
            freeze: None,
            drop_increase: 0.25,
            drop_decrease: 0.125,
            decrease_ratio: 0.5,
            new_session_tokens: 1,
            renewed_session_tokens: 1,
        }
    }

    fn admitted(throttle: &mut ConnectionThrottle, times: usize, now: i64) -> usize {
        (0..times)
            .filter(|_| throttle.admit(true, at(now), 0.999))
            .count()
    }

    #[test]
    fn full_bucket_admits_its_capacity() {
        let mut throttle = ConnectionThrottle::new(settings(), at(0));
        assert_eq!(admitted(&mut throttle, 10, 50), 4);
        assert_eq!(throttle.deficit(), 4);
    }

    #[test]
    fn tokens_refill_up_to_capacity() {
        let mut throttle = ConnectionThrottle::new(settings(), at(0));
        admitted(&mut throttle, 4, 0);
        // The interval must be exceeded, not just reached.
        assert_eq!(admitted(&mut throttle, 4, 100), 0);
        assert_eq!(admitted(&mut throttle, 4, 101), 1);
        assert_eq!(admitted(&mut throttle, 4, 301), 2);
        assert_eq!(admitted(&mut throttle, 9, 1_000_000), 4);
        assert_eq!(admitted(&mut throttle, 9, i64::MAX), 4);
    }

    #[test]
    fn heavy_sessions_take_more() {
        let weighed = ConnectionThrottleSettings {
            new_session_tokens: 3,
            renewed_session_tokens: 2,
            ..settings()
        };
        let mut throttle = ConnectionThrottle::new(weighed, at(0));
        assert!(throttle.admit(true, at(0), 0.5));
        assert!(!throttle.admit(true, at(0), 0.5));
        assert!(!throttle.admit(false, at(0), 0.5));
        let mut throttle = ConnectionThrottle::new(weighed, at(0));
        assert!(throttle.admit(false, at(0), 0.5));
        assert!(throttle.admit(false, at(0), 0.5));
        assert!(!throttle.admit(false, at(0), 0.5));
    }

    #[test]
    fn empty_bucket_raises_drop_probability_once_per_period() {
        let blue = ConnectionThrottleSettings {
            freeze: Some(millis(10)),
            fill_interval: millis(1000),
            ..settings()
        };
        let mut throttle = ConnectionThrottle::new(blue, at(0));
        assert_eq!(admitted(&mut throttle, 4, 0), 4);
        for (now, chance) in [(10, 0.0), (11, 0.25), (21, 0.25), (22, 0.5), (33, 0.75)] {
            throttle.admit(true, at(now), 0.999);
            assert_eq!(throttle.drop_chance(), chance, "at {now}");
        }
        for step in 1..=3 {
            throttle.admit(true, at(33 + 11 * step), 0.999);
        }
        assert_eq!(throttle.drop_chance(), 1.0);
    }

    #[test]
    fn drop_probability_rejects_clients_and_decays_with_spare_tokens() {
        let blue = ConnectionThrottleSettings {
            freeze: Some(millis(10)),
            ..settings()
        };
        let mut throttle = ConnectionThrottle::new(blue, at(0));
        admitted(&mut throttle, 4, 0);
        throttle.admit(true, at(11), 0.999);
        throttle.admit(true, at(22), 0.999);
        assert_eq!(throttle.drop_chance(), 0.5);
        // The bucket is full again: the probability drops one step, and is checked before the
        // tokens.
        assert!(!throttle.admit(true, at(1000), 0.3));
        assert_eq!((throttle.drop_chance(), throttle.deficit()), (0.375, 0));
        assert!(throttle.admit(true, at(1000), 0.375));
        // With more than half of the tokens missing, the probability stays the same.
        admitted(&mut throttle, 2, 1000);
        throttle.admit(true, at(1011), 0.0);
        assert_eq!(throttle.drop_chance(), 0.375);
    }

    #[test]
    fn no_early_drop_without_freeze_time() {
        let mut throttle = ConnectionThrottle::new(settings(), at(0));
        admitted(&mut throttle, 10, 0);
        throttle.admit(true, at(50), 0.0);
        assert_eq!(throttle.drop_chance(), 0.0);
        assert!(throttle.admit(true, at(500), 0.0));
    }
}

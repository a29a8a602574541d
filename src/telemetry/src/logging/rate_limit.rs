//! Rate-limits log lines per call site. Unauthenticated peers can trigger log lines, and could
//! otherwise fill the disk. Each call site has a token bucket that is refilled every second. Excess
//! lines are dropped and counted.

use std::collections::HashMap;
use std::hash::Hash;
use std::time::{Duration, Instant};

/// The token bucket of one call site. Further lines are suppressed, and counted.
const BURST_LINES: u64 = 300;
const LINES_PER_SECOND: u64 = 10;
/// Size limit for the message and for each field.
const TEXT_BYTES_MAX: usize = 4 << 10;

/// Bounded by the number of call sites.
pub(super) struct CallSiteLimiter<K>(HashMap<K, CallSite>);

struct CallSite {
    left: u64,
    since: Instant,
    left_out: u64,
}

impl<K> Default for CallSiteLimiter<K> {
    fn default() -> CallSiteLimiter<K> {
        CallSiteLimiter(HashMap::new())
    }
}

impl<K: Eq + Hash> CallSiteLimiter<K> {
    /// Returns how many lines of this call site were dropped before this one, or `None` if this one
    /// must be dropped.
    pub(crate) fn admit(&mut self, call_site: K, now: Instant) -> Option<u64> {
        let call_site = self.0.entry(call_site).or_insert(CallSite {
            left: BURST_LINES,
            since: now,
            left_out: 0,
        });

        let seconds = now.saturating_duration_since(call_site.since).as_secs();
        call_site.since += Duration::from_secs(seconds);
        call_site.left = BURST_LINES.min(call_site.left.saturating_add(seconds * LINES_PER_SECOND));

        match call_site.left.checked_sub(1) {
            Some(left) => {
                call_site.left = left;
                Some(std::mem::take(&mut call_site.left_out))
            }
            None => {
                call_site.left_out += 1;
                None
            }
        }
    }
}

/// Truncates overlong text and appends an ellipsis.
pub(super) fn cut(text: &mut String) {
    *text = super::abridged(text, TEXT_BYTES_MAX);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flooding_call_site_is_rate_limited() {
        let mut flood = CallSiteLimiter::default();
        let begin = Instant::now();
        let mut lines = |call_site, ms| {
            let now = begin + Duration::from_millis(ms);
            let admitted = (0..1000).filter_map(|_| flood.admit(call_site, now));
            let admitted: Vec<u64> = admitted.collect();
            (admitted.len() as u64, admitted.first().copied())
        };
        assert_eq!(lines("a", 0), (BURST_LINES, Some(0)));
        assert_eq!(lines("a", 999), (0, None));
        assert_eq!(
            lines("b", 999),
            (BURST_LINES, Some(0)),
            "others have theirs"
        );
        let left_out = 2000 - BURST_LINES;
        assert_eq!(lines("a", 1001), (LINES_PER_SECOND, Some(left_out)));
        assert_eq!(lines("a", 3_600_000).0, BURST_LINES);
    }

    #[test]
    fn long_texts_are_truncated() {
        let mut text = "é".repeat(TEXT_BYTES_MAX);
        cut(&mut text);
        assert!(text.len() < TEXT_BYTES_MAX + 4 && text.ends_with("é…"));
        let mut short = "short".to_owned();
        cut(&mut short);
        assert_eq!(short, "short");
    }
}

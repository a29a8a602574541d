//! Limits how many large listings of watches or ephemerals are built and sent concurrently.
//!
//! A listing is built in one piece and then sits in the connection's output buffer, so a few slow readers could pin
//! several times the memory of the largest listing. Over the limit, the client gets an error and must retry later.

use std::net::IpAddr;

use base::locks::Mutex;
use net::fair_semaphore::{FairSemaphore, Permit};

use super::{Response, StatusSource, Whitelist, Word, answer};

/// Smaller listings do not count against `LONG_MAX`.
const LONG_BYTES_MIN: usize = 1 << 20;
const LONG_MAX: usize = 1;
/// Beyond `LONG_MAX`, this many client addresses may each have one large listing in flight.
const SPARE_LONG_MAX: usize = 2;
/// Limit on listing requests that are queued or being built (one at a time). Beyond the limit, the same number of
/// client addresses may each add one request.
const QUEUED_MAX: usize = 8;

pub struct ListingLimiter {
    long: FairSemaphore,
    asked: FairSemaphore,
    turn: Mutex<()>,
}

impl Default for ListingLimiter {
    fn default() -> ListingLimiter {
        ListingLimiter {
            long: FairSemaphore::new(LONG_MAX, SPARE_LONG_MAX),
            asked: FairSemaphore::new(QUEUED_MAX, QUEUED_MAX),
            turn: Mutex::default(),
        }
    }
}

/// Whether the response may be slow to build, and so must not be built on a thread that serves clients.
pub fn is_list(word: Word) -> bool {
    matches!(word, Word::Dump | Word::Wchc | Word::Wchp | Word::Wchs)
}

impl ListingLimiter {
    /// Like [`answer`], but subject to the limits. Hold the returned permit for as long as the text is buffered.
    pub fn answer(
        &self,
        asker: IpAddr,
        word: Word,
        argument: &[u8],
        whitelist: &Whitelist,
        source: &dyn StatusSource,
    ) -> (Response, Option<Permit>) {
        if !is_list(word) || !whitelist.allows(word) {
            return (answer(word, argument, whitelist, source), None);
        }
        let asked = self.asked.take(asker);
        let turn = asked.as_ref().map(|_| self.turn.lock());
        let long = turn.as_ref().and_then(|_| self.long.take(asker));
        // `wchs` scans all watches, but its response is short.
        let has_space = word == Word::Wchs || long.is_some();
        if turn.is_none() || !has_space {
            let name = word.name();
            let text = format!("{name}: too many long lists are being sent, ask again later.\n");
            return (Response::Text(text), None);
        }
        let answer = answer(word, argument, whitelist, source);
        let is_long = matches!(&answer, Response::Text(text) if text.len() >= LONG_BYTES_MIN);
        (answer, long.filter(|_| is_long))
    }
}

//! Limits how many large listings of watches or ephemerals are built and sent concurrently.
//!
//! A listing is built in one piece and then sits in the connection's output buffer, so a few slow readers could pin
//! several times the memory of the largest listing. Over the limit, the client gets an error and must retry later.

use std::net::IpAddr;

use parking_lot::Mutex;

use super::{Answer, StatusSource, Whitelist, Word, answer};
use crate::turns::{Turn, Turns};

/// Smaller listings do not count against `LONG_MAX`.
const LONG_BYTES_MIN: usize = 1 << 20;
const LONG_MAX: usize = 1;
/// Beyond `LONG_MAX`, this many client addresses may each have one large listing in flight.
const SPARE_LONG_MAX: usize = 2;
/// Limit on listing requests that are queued or being built (one at a time). Beyond the limit, the same number of
/// client addresses may each add one request.
const ASKED_MAX: usize = 8;

pub struct Lists {
    long: Turns,
    asked: Turns,
    turn: Mutex<()>,
}

impl Default for Lists {
    fn default() -> Lists {
        Lists {
            long: Turns::new(LONG_MAX, SPARE_LONG_MAX),
            asked: Turns::new(ASKED_MAX, ASKED_MAX),
            turn: Mutex::default(),
        }
    }
}

/// Whether the response may be slow to build, and so must not be built on a thread that serves clients.
pub fn is_list(word: Word) -> bool {
    matches!(word, Word::Dump | Word::Wchc | Word::Wchp | Word::Wchs)
}

impl Lists {
    /// Like [`answer`], but subject to the limits. Hold the returned permit for as long as the text is buffered.
    pub fn answer(
        &self,
        asker: IpAddr,
        word: Word,
        argument: &[u8],
        whitelist: &Whitelist,
        source: &dyn StatusSource,
    ) -> (Answer, Option<Turn>) {
        if !is_list(word) || !whitelist.allows(word) {
            return (answer(word, argument, whitelist, source), None);
        }
        let asked = self.asked.take(asker);
        let turn = asked.as_ref().map(|_| self.turn.lock());
        let long = turn.as_ref().and_then(|_| self.long.take(asker));
        // `wchs` scans all watches, but its response is short.
        let has_room = word == Word::Wchs || long.is_some();
        if turn.is_none() || !has_room {
            let name = word.name();
            let text = format!("{name}: too many long lists are being sent, ask again later.\n");
            return (Answer::Text(text), None);
        }
        let answer = answer(word, argument, whitelist, source);
        let is_long = matches!(&answer, Answer::Text(text) if text.len() >= LONG_BYTES_MIN);
        (answer, long.filter(|_| is_long))
    }
}

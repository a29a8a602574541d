//! Limits how many long lists, of watches or ephemerals, are made and sent at a time.
//!
//! A list is made at once and then waits in the connection's output. So a few slow readers would hold several times the
//! memory of the longest list. If too many are being sent, a client gets an error and has to ask again later.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;

use super::{Answer, StatusSource, Whitelist, Word, answer};

/// Shorter lists do not count.
const LONG_BYTES_MIN: usize = 1 << 20;
const LONG_MAX: usize = 2;
/// Requests whose list is being made, one at a time, or waits for its turn.
const ASKED_MAX: usize = 8;

#[derive(Default)]
pub struct Lists {
    long: Arc<AtomicUsize>,
    asked: Arc<AtomicUsize>,
    turn: Mutex<()>,
}

/// Counts a long list until it is sent or dropped.
pub struct LongList(Arc<AtomicUsize>);

impl LongList {
    /// Counts one more, or returns `None` if there are `max` already.
    fn one_of(count: &Arc<AtomicUsize>, max: usize) -> Option<LongList> {
        let counted = LongList(count.clone());
        (count.fetch_add(1, Ordering::Relaxed) < max).then_some(counted)
    }
}

impl Drop for LongList {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Whether the answer may take long: then no thread that serves clients should make it.
pub fn is_list(word: Word) -> bool {
    matches!(word, Word::Dump | Word::Wchc | Word::Wchp | Word::Wchs)
}

impl Lists {
    /// As [`answer`]. The second value has to be kept as long as the text.
    pub fn answer(
        &self,
        word: Word,
        argument: &[u8],
        whitelist: &Whitelist,
        source: &dyn StatusSource,
    ) -> (Answer, Option<LongList>) {
        if !is_list(word) || !whitelist.allows(word) {
            return (answer(word, argument, whitelist, source), None);
        }
        let asked = LongList::one_of(&self.asked, ASKED_MAX);
        let turn = asked.as_ref().map(|_| self.turn.lock());
        // `wchs` goes through all watches, but its answer is short.
        let has_room = word == Word::Wchs || self.long.load(Ordering::Relaxed) < LONG_MAX;
        if turn.is_none() || !has_room {
            let name = word.name();
            let text = format!("{name}: too many long lists are being sent, ask again later.\n");
            return (Answer::Text(text), None);
        }
        let answer = answer(word, argument, whitelist, source);
        let is_long = matches!(&answer, Answer::Text(text) if text.len() >= LONG_BYTES_MIN);
        let held = is_long.then(|| LongList::one_of(&self.long, LONG_MAX));
        (answer, held.flatten())
    }
}

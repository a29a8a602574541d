//! A candidate that wins elections and then finds no followers leaves the next election to the
//! others.
//!
//! The election port says nothing about the quorum port, so a candidate behind a firewall would win
//! for ever, as in Java. A yielding server proposes nobody, but still votes for any history that is
//! as recent as its own, because the others may need that vote. If no such candidate exists, the
//! server is a candidate again after a while.

use std::time::Duration;

use base::time::PeerTime;

use super::{Candidacy, Election};
use crate::PeerConfig;
use crate::vote::Vote;

/// How many failures to lead have no consequence. One failure is usually a voter that died or
/// changed its vote.
const FAILURES_TOLERATED: u32 = 1;
/// How long a leader yields after its followers fell silent. Enough for the others to elect a
/// leader, also with the 200 ms that Java waits for a better vote.
const AFTER_SILENCE: Duration = Duration::from_millis(500);

/// The time for which a server is no candidate.
#[derive(Clone, Copy, Debug)]
pub(super) struct Yielding {
    length: Duration,
    /// When the server is a candidate again. The time starts when another voter is LOOKING. Until
    /// then the others may still be dialling this server.
    pub(super) until: Option<PeerTime>,
}

impl Yielding {
    pub(super) fn new(length: Duration) -> Yielding {
        Yielding {
            length,
            until: None,
        }
    }

    pub(super) fn on_voter_looking(&mut self, now: PeerTime) {
        self.until.get_or_insert(now + self.length);
    }
}

/// Whether the candidate lacks nothing that this server has.
pub(super) fn accepts(own: Candidacy, vote: &Vote) -> bool {
    (vote.peer_epoch, vote.zxid) >= (own.current_epoch, own.zxid)
}

impl Election {
    /// Makes this server yield in the next election, after its followers fell silent. They may
    /// still hear this server, and would vote for it again.
    pub(crate) fn yield_after_silence(&mut self) {
        self.yield_for = Some(AFTER_SILENCE);
    }

    /// Makes this server yield in the next election, if it has won too many elections in a row
    /// without a quorum joining. The time of yielding doubles with each failure, up to twice the
    /// time for which a voter may be stuck dialling this server.
    pub(crate) fn yield_after_failures(&mut self, failures: u32, config: &PeerConfig) {
        let is_quorum_alone = self.configs.is_quorum(|id| id == config.id);
        if failures <= FAILURES_TOLERATED || is_quorum_alone {
            return;
        }

        let longest = 2 * config.init_limit.max(config.connect_limit);
        let ticks = 1 << (failures - FAILURES_TOLERATED).min(16);
        tracing::warn!(
            "this server won {failures} elections in a row, and no quorum joined: leaving the next election to the \
             others. Check that they can reach this server's quorum port"
        );
        self.yield_for = Some(longest.min(config.tick * ticks));
    }
}

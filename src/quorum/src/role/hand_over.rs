//! Passes a client's request for a planned hand-over to the state machine, and keeps the result for
//! that client. `zab::leader::hand_over` decides.

use std::sync::Arc;

use base::ids::{Epoch, ServerId};
use base::locks::Mutex;
use pipeline::ensemble::Leadership;
use proto::additions::hand_over::{HandOverResponse, Refusal};
use zab::Input;

use crate::driver::DriverHandle;

/// How many refusals are kept. A few suffice: clients poll every few milliseconds, and few may
/// request a hand-over.
const REFUSALS_MAX: usize = 16;

/// The pipeline's handle for requesting a hand-over, and for polling the result.
#[derive(Clone)]
pub(crate) struct HandOvers {
    feed: DriverHandle,
    results: Arc<Mutex<Results>>,
}

/// What a client learns when asking for the result. Behind a leaf lock, because clients ask under
/// the tree's lock.
#[derive(Default)]
struct Results {
    /// The leader under which this server has served last, and the epoch.
    leader: (ServerId, Epoch),
    /// The latest refusals by ticket, oldest first.
    refusals: Vec<(i64, Refusal)>,
}

impl HandOvers {
    pub(crate) fn new(feed: &DriverHandle) -> HandOvers {
        HandOvers {
            feed: feed.clone(),
            results: Arc::default(),
        }
    }

    pub(crate) fn on_serving(&self, leader: ServerId, epoch: Epoch) {
        self.results.lock().leader = (leader, epoch);
    }

    pub(crate) fn record_refusal(&self, ticket: i64, why: Refusal) {
        let refusals = &mut self.results.lock().refusals;
        if refusals.len() == REFUSALS_MAX {
            refusals.remove(0);
        }
        refusals.push((ticket, why));
    }
}

impl Leadership for HandOvers {
    fn request(&self, to: Option<ServerId>, ticket: i64) {
        self.feed.input_later(Input::HandOver { to, ticket });
    }

    fn take_result(&self, ticket: i64) -> HandOverResponse {
        let mut results = self.results.lock();
        let at = results.refusals.iter().position(|(of, _)| *of == ticket);
        let refusal = at.map_or(Refusal::NONE, |at| results.refusals.remove(at).1);
        let (leader, epoch) = results.leader;
        HandOverResponse {
            leader,
            epoch,
            refusal,
        }
    }
}

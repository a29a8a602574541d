//! Executes a planned hand-over: passes requests to the state machine, pauses prep, and keeps the result for the client
//! that has asked. `zab::leader::hand_over` decides.

use std::sync::Arc;
use std::time::{Duration, Instant};

use base::ids::{Epoch, ServerId};
use pipeline::hand_over::Leadership;
use proto::additions::hand_over::{HandOverResponse, Refusal};
use zab::{Input, Status};

use crate::{QuorumAdapter, QuorumPeer};

/// How long a stopping leader tries to hand over, and how often the leader checks for the end.
const STOP_DELAY_MAX: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(1);

/// What a client learns when asking for the result. Behind a leaf lock, because clients ask under the tree's lock.
#[derive(Default)]
pub(super) struct Results {
    /// The leader under which this server has served last, and the epoch.
    leader: (i64, i64),
    /// The latest refusals by ticket, oldest first.
    refusals: Vec<(i64, Refusal)>,
}

impl Results {
    /// Clients ask every few milliseconds, and few clients have the right.
    const REFUSALS_MAX: usize = 16;

    pub(super) fn serves(&mut self, own: ServerId, status: Status, epoch: Epoch) {
        let leader = match status {
            Status::Following(leader) | Status::Observing(leader) => leader,
            Status::Leading | Status::Looking => own,
        };
        self.leader = (leader.0, epoch.0);
    }

    pub(super) fn refused(&mut self, ticket: i64, why: Refusal) {
        if self.refusals.len() == Self::REFUSALS_MAX {
            self.refusals.remove(0);
        }
        self.refusals.push((ticket, why));
    }
}

impl QuorumPeer {
    /// Asks the leader to hand over, without waiting and without taking a lock.
    pub fn request_hand_over(self: &Arc<Self>, to: Option<ServerId>, ticket: i64) {
        let member = self.clone();
        let request = async move { member.input(Input::HandOver { to, ticket }) };
        self.runtime.spawn(request);
    }

    /// Call at shutdown, while clients are still served. On a leader, blocks until the hand-over has ended.
    pub fn hand_over_before_stop(self: &Arc<Self>) {
        if !self.pipeline.settings().seamless_elections {
            return;
        }
        self.input(Input::Stopping);
        let began = Instant::now();
        while self.core.lock().peer.is_handing_over() && began.elapsed() < STOP_DELAY_MAX {
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    /// A deferred action, like the handling of learners' requests, so none of those is being prepared.
    pub(super) fn pause_prep(self: &Arc<Self>) {
        if let Some(last) = self.pipeline.pause_prep() {
            self.input(Input::PrepPaused(last));
        }
    }
}

impl Leadership for QuorumAdapter {
    fn request(&self, to: Option<ServerId>, ticket: i64) {
        self.0.request_hand_over(to, ticket);
    }

    fn take_result(&self, ticket: i64) -> HandOverResponse {
        let mut results = self.0.hand_over_results.lock();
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

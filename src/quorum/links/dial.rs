//! Chooses an observer's learner master, if followers serve observers.
//!
//! An observer tries all voters in a random order. Each attempt starts with a different voter, even if the previous one
//! worked well before failing, which spreads observers over the followers. The leader is one of the voters, but does
//! not listen on that port. Corresponds to Java's `QuorumPeer.findLearnerMaster` and `Observer.waitForReconnectDelay`.
//!
//! Unlike in Java, an observer that no follower accepts in time "visits" the leader: it connects there temporarily. The
//! observer may be a voter in a proposed configuration. The leader may then need the observer for a quorum, and no
//! follower serves until the leader has one.

use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use base::ids::ServerId;
use net::peer_stream::PeerStream;
use proto::membership::{Membership, Role};

use crate::jitter::random_below;
use crate::{Core, QuorumPeer};

/// Delay between rounds: a follower may not be serving yet.
const ROUND_PAUSE: Duration = Duration::from_millis(100);

#[derive(Debug, Default)]
pub(super) struct Masters {
    /// The order of the current attempt.
    order: Vec<ServerId>,
    /// The next attempt goes to the leader: no follower accepted this observer, or the last visit ended without a
    /// quorum.
    visits_next: bool,
    /// The current attempt goes to the leader.
    visits_leader: bool,
}

/// The addresses of one voter.
type Addresses = Vec<(String, u16)>;

impl Masters {
    /// The order for the next attempt: all voters, beginning after the first one of the last order.
    fn next(&mut self, voters: &BTreeSet<ServerId>, chance: impl Fn(u64) -> u64) -> &[ServerId] {
        let known: BTreeSet<ServerId> = self.order.iter().copied().collect();
        if known == *voters {
            let count = self.order.len().min(1);
            self.order.rotate_left(count);
        } else {
            self.order = voters.iter().copied().collect();
            for last in (1..self.order.len()).rev() {
                let other = chance(last as u64 + 1) as usize;
                self.order.swap(last, other);
            }
        }
        &self.order
    }

    /// The voter at index `place` accepted this observer. Rotates that voter to the front, so that the next attempt
    /// starts with the following one.
    fn chose(&mut self, place: usize) {
        let count = place.min(self.order.len());
        self.order.rotate_left(count);
    }

    /// The voter that accepted this observer last.
    pub(super) fn serving(&self) -> Option<ServerId> {
        self.order.first().copied()
    }

    /// A visiting observer disconnects once in sync, because the operator wants observers attached to followers.
    pub(super) fn visits_leader(&self) -> bool {
        self.visits_leader
    }

    /// Called on NEWLEADER. A leader that gives up now may have needed other observers too, so a visiting observer
    /// returns to the leader immediately. Observers that tried the followers in between could miss each other forever.
    pub(super) fn waits_for_quorum(&mut self) {
        self.visits_next = self.visits_leader;
    }

    pub(super) fn end_visit(&mut self) {
        self.visits_next = false;
    }
}

impl QuorumPeer {
    /// Addresses to try, best first. `None`: learn from the leader.
    pub(super) fn masters(&self, core: &mut Core) -> Option<Vec<Addresses>> {
        let port = self.settings.observer_master_port?;
        let is_observer = core.peer.is_observer();
        core.masters.visits_leader = std::mem::take(&mut core.masters.visits_next) && is_observer;
        if !is_observer || core.masters.visits_leader {
            return None;
        }
        let committed = core.peer.committed_config();
        let servers = committed.servers.iter();
        let voters = servers.filter(|(_, line)| line.role == Role::Participant);
        let voters = voters.map(|(id, _)| *id).collect();
        let order = core.masters.next(&voters, random_below).iter();
        let addresses = order.map(|id| addresses(committed, *id, port));
        Some(addresses.collect())
    }

    /// Tries the voters in rounds, until one accepts or the timeout expires.
    pub(super) async fn connect_to_one(
        self: &Arc<Self>,
        masters: Vec<Addresses>,
    ) -> io::Result<(PeerStream, SocketAddr)> {
        let attempts = async {
            loop {
                for (place, addresses) in masters.iter().enumerate() {
                    match self.connect_once(addresses).await {
                        Ok(connected) => {
                            self.core.lock().masters.chose(place);
                            return Ok(connected);
                        }
                        Err(e) => tracing::debug!(
                            "cannot connect to the observer master at {addresses:?}: {e}"
                        ),
                    }
                }
                let delay = random_below(self.settings.observer_reconnect_ms_max);
                tokio::time::sleep(ROUND_PAUSE + Duration::from_millis(delay)).await;
            }
        };
        let limit = self.settings.dialling.limit;
        if let Ok(connected) = tokio::time::timeout(limit, attempts).await {
            return connected;
        }
        self.core.lock().masters.visits_next = true;
        let why = "no follower serves observers";
        Err(io::Error::new(io::ErrorKind::TimedOut, why))
    }

    async fn connect_once(&self, addresses: &Addresses) -> io::Result<(PeerStream, SocketAddr)> {
        let settings = &self.settings;
        let dialled = settings.dialling.once(addresses, &settings.security);
        let (mut stream, remote) = dialled.await?;
        self.prove(&mut stream, addresses, remote).await?;
        Ok((stream, remote))
    }
}

fn addresses(membership: &Membership, id: ServerId, port: u16) -> Addresses {
    let line = membership.servers.get(&id);
    let addresses = line.map_or(&[][..], |line| &line.addresses);
    addresses.iter().map(|a| (a.host.clone(), port)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ids(numbers: &[i64]) -> BTreeSet<ServerId> {
        numbers.iter().map(|id| ServerId(*id)).collect()
    }

    fn order(masters: &Masters) -> Vec<i64> {
        masters.order.iter().map(|id| id.0).collect()
    }

    #[test]
    fn each_attempt_starts_with_the_next_voter() {
        let mut masters = Masters::default();
        // With this `chance` the shuffled order is always 2, 3, 1.
        masters.next(&ids(&[1, 2, 3]), |_| 0);
        assert_eq!(order(&masters), [2, 3, 1]);
        masters.next(&ids(&[1, 2, 3]), |_| 0);
        assert_eq!(order(&masters), [3, 1, 2]);
        // The second voter accepted. After a failure, the next attempt starts with a different one.
        masters.chose(1);
        assert_eq!(masters.serving(), Some(ServerId(1)));
        masters.next(&ids(&[1, 2, 3]), |_| 0);
        assert_eq!(order(&masters), [2, 3, 1]);
        masters.next(&ids(&[1, 4]), |_| 1);
        assert_eq!(order(&masters), [1, 4], "other voters, another order");
        assert!(masters.next(&ids(&[]), |_| 0).is_empty());
    }
}

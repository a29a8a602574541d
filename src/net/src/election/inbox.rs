//! Pending incoming notifications. Only the newest of each sender is kept, and members have
//! priority. So a server that floods the port cannot block notifications between members.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use base::ids::ServerId;
use base::locks::Mutex;
use proto::election::Notification;
use tokio::sync::Notify;

use super::peers::Listing;

/// Limit on pending notifications from unlisted servers. At the limit, the oldest is evicted.
const UNLISTED_MAX: usize = 100;
/// Delay before each notification from an unlisted server. These are not urgent, and there may be
/// many.
const UNLISTED_DELAY: Duration = Duration::from_millis(1);

type Queue = VecDeque<(ServerId, Notification)>;

#[derive(Default)]
struct Arrived {
    members: Queue,
    unlisted: Queue,
}

#[derive(Default)]
pub(super) struct SharedInbox {
    arrived: Mutex<Arrived>,
    wake: Notify,
}

/// The receiving end of the inbox. There is a single consumer.
#[derive(Default)]
pub struct ElectionInbox {
    pub(super) shared: Arc<SharedInbox>,
}

impl SharedInbox {
    /// Adds a notification, replacing any pending one from the same server.
    pub(super) fn put(&self, from: ServerId, notification: Notification, listing: Listing) {
        let is_listed = listing == Listing::Listed;
        let mut arrived = self.arrived.lock();
        let queue = if is_listed {
            &mut arrived.members
        } else {
            &mut arrived.unlisted
        };

        match queue.iter_mut().find(|(sender, _)| *sender == from) {
            Some((_, before)) => *before = notification,
            None => {
                if !is_listed && queue.len() == UNLISTED_MAX {
                    queue.pop_front();
                }
                queue.push_back((from, notification));
            }
        }

        drop(arrived);
        self.wake.notify_one();
    }
}

impl ElectionInbox {
    /// Waits for the next notification. Cancel safe. A notification of an unlisted server is
    /// returned only after `UNLISTED_DELAY`, and only if no member's is pending by then.
    pub async fn recv(&mut self) -> (ServerId, Notification) {
        loop {
            if let Some(first) = self.next_of_members() {
                return first;
            }

            if self.shared.arrived.lock().unlisted.is_empty() {
                self.shared.wake.notified().await;
                continue;
            }

            tokio::time::sleep(UNLISTED_DELAY).await;
            let member = self.next_of_members();
            let stranger = || self.shared.arrived.lock().unlisted.pop_front();
            if let Some(first) = member.or_else(stranger) {
                return first;
            }
        }
    }

    fn next_of_members(&self) -> Option<(ServerId, Notification)> {
        self.shared.arrived.lock().members.pop_front()
    }
}

#[cfg(test)]
mod tests {
    use base::ids::{Epoch, Zxid};
    use proto::election::PeerState;

    use super::*;

    fn said(round: i64) -> Notification {
        Notification {
            state: PeerState::Looking,
            leader: ServerId(1),
            zxid: Zxid(2),
            election_epoch: round,
            peer_epoch: Epoch(3),
            version: 0,
            config: None,
            trailer: None,
        }
    }

    #[tokio::test]
    async fn members_have_priority_over_unlisted_servers() {
        let mut inbox = ElectionInbox::default();
        let ring = inbox.shared.clone();
        ring.put(ServerId(1), said(1), Listing::Listed);
        ring.put(ServerId(2), said(1), Listing::Listed);
        for round in 0..1000 {
            ring.put(ServerId(1), said(round), Listing::Listed);
            ring.put(ServerId(1000 + round), said(round), Listing::Unlisted);
        }
        assert_eq!(inbox.recv().await, (ServerId(1), said(999)), "the newest");
        assert_eq!(inbox.recv().await, (ServerId(2), said(1)));
        assert_eq!(ring.arrived.lock().unlisted.len(), UNLISTED_MAX);
        assert_eq!(inbox.recv().await, (ServerId(1900), said(900)));
        ring.put(ServerId(2), said(2), Listing::Listed);
        assert_eq!(inbox.recv().await, (ServerId(2), said(2)));
    }
}

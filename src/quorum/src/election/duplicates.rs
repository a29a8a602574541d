//! Reports a second process with the `myid` of another member.
//!
//! A member that looks for a leader has no link. So if notifications say that a member is looking,
//! and that member's link still outlives `syncLimit`, two processes use the id. The leader detects
//! this for its learners, and a learner for its leader. A second process that cannot get an
//! election connection reports itself (`admin::checks::duplicate`).

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use base::ids::{Epoch, LinkId, ServerId};
use proto::election::{Notification, PeerState};
use telemetry::alarms::{Alarm, AlarmKind, Alarms};
use zab::{Peer, Status};

/// How many notifications it takes to prove a duplicate. A few prove nothing, because a new
/// election connection repeats the last notification, however old.
const NOTIFICATIONS_MIN: u32 = 5;
/// A suspicion and its alarm end after this long without a notification. By default, a looking
/// member sends a notification at least once a minute.
const QUIET: Duration = Duration::from_secs(150);

/// Identifies an unbroken connection to a member: the epoch, and for a learner also the link.
type Bond = (Epoch, Option<LinkId>);

/// The members that have a link, and still claim to be looking.
pub(crate) struct Duplicates {
    /// The link of a member that is really looking does not last this long.
    link_limit: Duration,
    suspects: BTreeMap<ServerId, Suspect>,
}

/// The LOOKING notifications that have arrived under one server id, during one unbroken connection.
struct Suspect {
    bond: Bond,
    first: Instant,
    last: Instant,
    notifications: u32,
}

impl Duplicates {
    pub(crate) fn new(sync_limit: Duration) -> Duplicates {
        Duplicates {
            link_limit: 2 * sync_limit,
            suspects: BTreeMap::new(),
        }
    }

    /// Raises the alarm if this notification proves that two processes use the sender's id. Call
    /// for each notification.
    pub(crate) fn check(
        &mut self,
        peer: &Peer,
        alarms: &Alarms,
        from: ServerId,
        said: &Notification,
    ) {
        if said.state == PeerState::Looking
            && let Some(bond) = bond_with(peer, from)
            && self.count_notification(from, bond, Instant::now())
        {
            let text = format!(
                "two processes have the myid {from}: server {from} is part of the ensemble, and another process asks \
                 for votes under that id. Stop the second process, or correct its myid"
            );
            let alarm = Alarm::new(AlarmKind::DuplicateId, text);
            alarms.raise(alarm.about(from).lasting(QUIET));
        }
    }

    /// Counts a LOOKING notification from server `id`, and returns whether a duplicate is now
    /// proven: enough notifications have arrived, over at least `link_limit`, while the same
    /// connection lasted. The count starts again with a new connection, or after [`QUIET`].
    fn count_notification(&mut self, id: ServerId, bond: Bond, now: Instant) -> bool {
        self.suspects.retain(|other, known| {
            now - known.last < QUIET && (*other != id || known.bond == bond)
        });

        let suspect = self.suspects.entry(id).or_insert(Suspect {
            bond,
            first: now,
            last: now,
            notifications: 0,
        });
        suspect.last = now;
        suspect.notifications = suspect.notifications.saturating_add(1);

        suspect.notifications >= NOTIFICATIONS_MIN && now - suspect.first >= self.link_limit
    }
}

/// Identifies the current connection to `other`, if this member serves, and `other` is the leader
/// that this member follows or a synchronised learner of this member.
fn bond_with(peer: &Peer, other: ServerId) -> Option<Bond> {
    let epoch = peer.serving()?;
    match peer.status() {
        Status::Following(leader) if leader == other => Some((epoch, None)),
        _ => {
            let mut learners = peer.learners().into_iter();
            let learner = learners.find(|one| one.server == Some(other) && one.is_synced)?;
            Some((epoch, Some(learner.link)))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether notifications at these seconds, each under the link with that number, prove a
    /// duplicate.
    fn is_proven(notifications: impl IntoIterator<Item = (u64, u64)>) -> bool {
        let mut duplicates = Duplicates::new(Duration::from_secs(10));
        let began = Instant::now();
        notifications.into_iter().any(|(second, link)| {
            let at = began + Duration::from_secs(second);
            duplicates.count_notification(ServerId(2), (Epoch(1), Some(LinkId(link))), at)
        })
    }

    #[test]
    fn only_a_link_that_outlives_many_notifications_proves_a_duplicate() {
        assert!(is_proven((0..=20).map(|second| (second, 1))));
        let restarted = (0..=10).map(|second| (second, 1));
        assert!(!is_proven(restarted));
        let crash_loop = (0..100).map(|second| (second, second / 10));
        assert!(!is_proven(crash_loop));
        let reconnects = (0..100).map(|hour| (hour * 3600, 1));
        assert!(!is_proven(reconnects));
    }
}

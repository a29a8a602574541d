//! Graceful departure from the ensemble at shutdown.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use base::ids::{LinkId, ServerId};
use net::quorum::Link;
use proto::additions::hand_over::HandOverMessage;
use proto::quorum::{PacketKind, QuorumPacket};
use telemetry::events::{ServerEvent, Text};
use zab::Input;

use super::Core;
use crate::QuorumPeer;

/// How long a stopping leader tries to hand over.
const HAND_OVER_LIMIT: Duration = Duration::from_secs(2);
/// How often a stopping leader checks whether it may go on.
const LOOK_EVERY: Duration = Duration::from_millis(1);

/// Whether a leaving member still processes this input: only log completions, local or from
/// followers. New work is refused: if others sent faster than the disk writes, the log would never
/// drain.
pub(crate) fn still_counts(input: &Input) -> bool {
    match input {
        Input::Persisted(_) => true,
        Input::Packet(_, packet) => packet.kind == PacketKind::ACK && packet.zxid.counter() != 0,
        _ => false,
    }
}

impl QuorumPeer {
    /// Closes all links, so that the other members start an election immediately.
    ///
    /// A leader first waits until the followers have logged all committed transactions. A Java 3.8
    /// follower that loses its leader can drop transactions that are applied but not yet logged
    /// (ZOOKEEPER-4409). They are never resent, so that follower lacks those writes after the next
    /// restart.
    pub fn leave(&self) {
        self.replica.suspend_expiry();
        self.leaving.store(true, Ordering::Relaxed);
        let began = Instant::now();
        let mut core = self.core.lock();
        self.timer.notify_one();

        let mut behind = self.followers_behind(&core);
        for server in &behind {
            tracing::info!("waiting for server {server} to log what is committed");
        }
        while !behind.is_empty() && began.elapsed() < self.settings.leaving_limit {
            base::locks::MutexGuard::unlocked(&mut core, || std::thread::sleep(LOOK_EVERY));
            behind = self.followers_behind(&core);
        }
        for server in &behind {
            tracing::warn!("server {server} has not logged all that is committed; stopping anyway");
        }

        // The core is still locked, so nothing more has been committed.
        for link in self.links.all() {
            link.close();
        }
    }

    /// Closes a new link if this member is leaving, because nothing would respond. An observer may
    /// reconnect to its old leader during the election, and would otherwise hang until the final
    /// checkpoint is written.
    pub(crate) fn close_if_leaving(&self, link: &Link) {
        if self.leaving.load(Ordering::Relaxed) {
            link.close();
        }
    }

    /// The followers that a stopping leader still waits for. Skips closed links, because the state
    /// machine is not notified of them while this member is leaving.
    fn followers_behind(&self, core: &Core) -> Vec<ServerId> {
        let learners = core.peer.learners().into_iter();
        learners
            .filter(|learner| learner.is_behind && self.links.get(learner.link).is_some())
            .filter_map(|learner| learner.server)
            .collect()
    }

    /// Logs and records, once per link, that the other member has announced a planned stop. An
    /// operator can then tell that stop from a crash.
    pub(super) fn note_planned_stop(&self, link: LinkId, packet: &QuorumPacket) {
        if HandOverMessage::from_packet(packet) == Some(HandOverMessage::Stopping)
            && let Some(link) = self.links.get(link)
            && !link.is_stopping.swap(true, Ordering::Relaxed)
        {
            tracing::info!("{link} is stopping, as planned");
            let peer = Text::new(&link.to_string());
            self.context
                .events
                .record(ServerEvent::PlannedStop { peer });
        }
    }

    /// Tells the state machine that this member is about to stop, so that a leader hands over to a
    /// follower. Call at shutdown, while clients are still served. On a leader, blocks until the
    /// hand-over has ended, or for two seconds. Does nothing with `election.seamless=false`.
    pub fn hand_over_before_stop(&self) {
        if !self.context.settings.seamless_elections {
            return;
        }

        self.input(Input::Stopping);
        let began = Instant::now();
        while self.core.lock().peer.is_handing_over() && began.elapsed() < HAND_OVER_LIMIT {
            std::thread::sleep(LOOK_EVERY);
        }
    }
}

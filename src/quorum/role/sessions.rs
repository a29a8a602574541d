//! Tells the other members when clients were heard: "Sessions and leases" in `zab/PROTOCOL.md`.
//!
//! Everything here runs under the core lock, and never as deferred work. The next output of the state machine may be a
//! ping or a lease, which vouches for all touches that have arrived.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Instant;

use base::ids::{LinkId, ServerId, SessionId, Zxid};
use base::injected_bug::{InjectedBug, is_enabled};
use datatree::session::Session;
use datatree::session::lease::LastReport;
use jute::Trailing;
use pipeline::Pipeline;
use proto::additions::lease::{ReportAge, SessionUpdate, Silence};
use proto::quorum::{PacketKind, QuorumPacket, Touch};
use zab::{LearnerStatus, Peer, Status, Timestamp};

use crate::driver::{Clock, Deferred, Outbox};
use crate::settings::Settings;

/// Keeps a packet within the default `jute.maxbuffer`, whatever this member's own setting is.
const PACKET_BYTES_MAX: usize = 1 << 20;
/// Upper bound on the size of a SESSIONS packet without entries.
const HEADER_BYTES: usize = 64;
/// A touch with its age.
const ENTRY_BYTES_MAX: usize = 16;
/// Younger touches count as new, so that no ages are sent while the pings are on time.
const AGE_MS_MIN: i32 = 250;

pub(crate) struct Sessions {
    settings: Arc<Settings>,
    pipeline: Arc<Pipeline>,
    clock: Clock,
    /// When this server last responded to a ping from a leader.
    pub pinged_at: Option<Instant>,
    knowledge: Knowledge,
    /// The served learners that take leases.
    learners: BTreeMap<LinkId, Learner>,
    /// What learners have reported since the last ping, with the ages. On a follower only the unknown sessions: an
    /// observer that comes from another follower may be ahead of this member.
    reported: Vec<(Touch, i32)>,
}

struct Learner {
    server: ServerId,
    is_follower: bool,
    /// Applies once the next ping response arrives, which has the observers' touches.
    observers: Vec<ReportAge>,
    /// The ages of the touches in the next ping response.
    ages_ms: Option<Vec<i32>>,
}

/// Whether the times at which sessions were last heard are of use to another member.
enum Knowledge {
    /// As after a start, and under a Java leader.
    Incomplete,
    /// A new leader has the times of these members, and was without service for `outage_ms`.
    Collecting {
        from: BTreeSet<ServerId>,
        outage_ms: i64,
    },
    Complete,
}

impl Sessions {
    pub(crate) fn new(
        settings: &Arc<Settings>,
        pipeline: &Arc<Pipeline>,
        clock: Clock,
    ) -> Sessions {
        Sessions {
            settings: settings.clone(),
            pipeline: pipeline.clone(),
            clock,
            pinged_at: None,
            knowledge: Knowledge::Incomplete,
            learners: BTreeMap::new(),
            reported: Vec::new(),
        }
    }

    /// Heartbeats for a learner that takes leases overtake the proposals on the link.
    pub(crate) fn send(&self, outbox: &mut Outbox, link: LinkId, packet: &QuorumPacket) {
        let heartbeats = [PacketKind::PING, PacketKind::LEASE, PacketKind::SESSIONS];
        let is_urgent = heartbeats.contains(&packet.kind)
            && self.learners.contains_key(&link)
            && !is_enabled(InjectedBug::PingsBehindProposals);
        match outbox.link(link) {
            Some(link) if is_urgent => link.send_urgent(packet),
            Some(link) => link.send(packet),
            None => {}
        }
    }

    /// Call after UPTODATE.
    pub(crate) fn joined(&mut self, outbox: &mut Outbox, server: ServerId, status: &LearnerStatus) {
        if !status.is_ferrokeeper || !self.pipeline.settings().seamless_elections {
            return;
        }
        let learner = Learner {
            server,
            is_follower: !status.is_observer,
            observers: Vec::new(),
            ages_ms: None,
        };
        self.learners.insert(status.link, learner);
        if !status.is_observer {
            self.send(outbox, status.link, &self.silences().to_packet());
        }
    }

    pub(crate) fn left(&mut self, link: LinkId) {
        self.learners.remove(&link);
    }

    /// Call when this member starts to serve. `contact` is the last contact with the previous quorum.
    pub(crate) fn begin(
        &mut self,
        peer: &Peer,
        outbox: &mut Outbox,
        contact: Option<Timestamp>,
        upstream: Option<LinkId>,
    ) {
        let (pipeline, now_ms) = (&self.pipeline, self.pipeline.now_ms());
        let confirmed_ms = match (contact, self.pinged_at) {
            (Some(contact), _) => pipeline.context.ms_at(self.clock.instant(contact)),
            // A Java leader confirms nothing.
            (None, Some(at)) => pipeline.context.ms_at(at) - i64::from(pipeline.settings().tick_ms),
            (None, None) => 0,
        };
        pipeline.session_tracker().repeat_touches(confirmed_ms);
        let own = self.silences();
        self.knowledge = Knowledge::Incomplete;
        self.learners.clear();
        self.reported.clear();
        match upstream {
            _ if peer.contact().is_none() || peer.is_observer() => {}
            Some(leader) => self.send(outbox, leader, &own.to_packet()),
            None => {
                let (from, outage_ms) = (BTreeSet::new(), now_ms - confirmed_ms);
                self.knowledge = Knowledge::Collecting { from, outage_ms };
                let own = own.silences.unwrap_or_default();
                self.collect_silences(peer, outbox, self.settings.id, &own);
            }
        }
    }

    /// Call before each ping to a learner. A leader passes all touches on to its followers.
    pub(crate) fn spread_touches(&mut self, peer: &Peer, outbox: &mut Outbox) {
        if peer.status() != Status::Leading || peer.serving().is_none() {
            return;
        }
        for chunk in self.take_touched().chunks(self.entries_max()) {
            let (touched, ages_ms) = self.split_ages(chunk);
            let update = SessionUpdate {
                touched,
                ages_ms,
                ..SessionUpdate::default()
            };
            self.tell_followers(outbox, &update);
        }
    }

    /// Returns the response, which has the touches since the last one. Sends their ages and the observers' reports first.
    pub(crate) fn ping_response(
        &mut self,
        peer: &Peer,
        outbox: &mut Outbox,
        link: LinkId,
        zxid: Zxid,
    ) -> QuorumPacket {
        let touched = self.take_touched();
        let (touched, ages_ms) = self.split_ages(&touched);
        let mut update = SessionUpdate {
            ages_ms,
            ..SessionUpdate::default()
        };
        if self.settings.observer_master_port.is_some() {
            let now_ms = self.pipeline.now_ms();
            let age = |(server, report): (ServerId, LastReport)| ReportAge {
                server_id: server.0,
                asked_ms: ms_between(report.complete_ms, now_ms),
                arrived_ms: ms_between(report.arrived_ms, now_ms),
            };
            update.observers = prune_reports(&self.pipeline).into_iter().map(age).collect();
        }
        if peer.contact().is_some() && update != SessionUpdate::default() {
            self.send(outbox, link, &update.to_packet());
        }
        QuorumPacket::with_data(PacketKind::PING, zxid.0, Touch::encode_all(&touched))
    }

    /// Handles a learner's PING, or SESSIONS from either end. `None` if the packet is malformed.
    pub(crate) fn read(
        &mut self,
        peer: &Peer,
        outbox: &mut Outbox,
        link: LinkId,
        packet: &QuorumPacket,
    ) -> Option<()> {
        let tracker = self.pipeline.session_tracker();
        let leads = peer.status() == Status::Leading;
        let touch = |(one, age_ms): (Touch, i32)| {
            tracker.touch_remote(link, SessionId(one.session_id), one.timeout_ms, age_ms)
        };
        if packet.kind == PacketKind::PING {
            let learner = self.learners.get_mut(&link);
            let ages_ms = learner.and_then(|learner| learner.ages_ms.take());
            for (one, age_ms) in with_ages(Touch::decode_all(packet).ok()?, ages_ms) {
                touch((one, age_ms));
                if leads || !tracker.relay_touch(SessionId(one.session_id), age_ms) {
                    self.reported.push((one, age_ms));
                }
            }
            return Some(());
        }
        let update = SessionUpdate::from_packet(packet)?;
        if let Some(learner) = self.learners.get_mut(&link) {
            learner.observers = update.observers;
            learner.ages_ms = update.ages_ms.0;
            if let (server, Some(silences)) = (learner.server, update.silences) {
                self.collect_silences(peer, outbox, server, &silences);
            }
        } else if !leads {
            with_ages(update.touched, update.ages_ms.0).for_each(touch);
            if let Some(silences) = update.silences {
                self.set_heard(&silences, |_, of_leader| of_leader);
                self.knowledge = Knowledge::Complete;
            }
        }
        Some(())
    }

    /// Handles [`zab::Output::Reported`].
    pub(crate) fn record_report(&mut self, link: LinkId, asked_at: Timestamp) {
        let learner = self.learners.get_mut(&link);
        let Some(learner) = learner.filter(|_| !is_enabled(InjectedBug::MissingReportsIgnored))
        else {
            return;
        };
        let asked_ms = self.pipeline.context.ms_at(self.clock.instant(asked_at));
        let now_ms = self.pipeline.now_ms();
        let own = ReportAge {
            server_id: learner.server.0,
            asked_ms: 0,
            arrived_ms: 0,
        };
        for age in learner.observers.drain(..).chain([own]) {
            let report = LastReport {
                complete_ms: asked_ms - i64::from(age.asked_ms),
                arrived_ms: now_ms - i64::from(age.arrived_ms),
            };
            self.pipeline
                .context
                .liveness
                .record_report(ServerId(age.server_id), report);
        }
    }

    /// A new leader takes the latest time that any member of a quorum knows. The outage counts against no session.
    fn collect_silences(
        &mut self,
        peer: &Peer,
        outbox: &mut Outbox,
        server: ServerId,
        silences: &[Silence],
    ) {
        let Knowledge::Collecting { from, outage_ms } = &mut self.knowledge else {
            return;
        };
        from.insert(server);
        if !peer.is_quorum(|id| from.contains(&id)) {
            return self.set_heard(silences, i64::max);
        }
        if is_enabled(InjectedBug::OutageCountsAsSilence) {
            *outage_ms = 0;
        }
        let (now_ms, outage_ms) = (self.pipeline.now_ms(), *outage_ms);
        self.set_heard(silences, |own, other| {
            (own.max(other) + outage_ms).min(now_ms)
        });
        self.knowledge = Knowledge::Complete;
        if !is_enabled(InjectedBug::ElectionRestartsTimeouts) {
            outbox.defer(Deferred::ContinueTimeouts);
        }
        self.tell_followers(outbox, &self.silences());
    }

    /// Leaving a session out is always safe. A leader could measure a renegotiated session by the wrong timeout.
    fn silences(&self) -> SessionUpdate {
        let (now_ms, mut silences) = (self.pipeline.now_ms(), Vec::new());
        if let Knowledge::Complete = self.knowledge {
            let sessions = self.pipeline.sessions().global();
            silences.extend(
                sessions
                    .iter()
                    .filter(|session| !session.is_renegotiated())
                    .take(self.entries_max())
                    .map(|session| Silence {
                        session_id: session.id.0,
                        silent_ms: ms_between(session.heard_ms(), now_ms),
                    }),
            );
        }
        SessionUpdate {
            silences: Some(silences),
            ..SessionUpdate::default()
        }
    }

    fn tell_followers(&self, outbox: &mut Outbox, update: &SessionUpdate) {
        let packet = update.to_packet();
        for (link, _) in self.learners.iter().filter(|(_, one)| one.is_follower) {
            self.send(outbox, *link, &packet);
        }
    }

    /// `combine` gets this member's time and the other member's.
    fn set_heard(&self, silences: &[Silence], combine: impl Fn(i64, i64) -> i64) {
        let now_ms = self.pipeline.now_ms();
        for session in self.pipeline.sessions().global() {
            let at = silences.binary_search_by_key(&session.id.0, |one| one.session_id);
            let silent_ms = at.map_or(0, |at| silences[at].silent_ms.max(0));
            session.set_heard(|own_ms| combine(own_ms, now_ms - i64::from(silent_ms)));
        }
    }

    /// The reported and the queued touches, with their ages.
    fn take_touched(&mut self) -> Vec<(Touch, i32)> {
        let now_ms = self.pipeline.now_ms();
        let with_age = |session: Arc<Session>| {
            let touch = Touch {
                session_id: session.id.0,
                timeout_ms: session.timeout_ms(),
            };
            let age_ms = ms_between(session.touched_ms(), now_ms);
            let is_new = age_ms < AGE_MS_MIN || is_enabled(InjectedBug::LateTouchCountsAsNew);
            (touch, if is_new { 0 } else { age_ms })
        };
        let touched = self.pipeline.forwarder.take_touched();
        self.reported.extend(touched.into_iter().map(with_age));
        std::mem::take(&mut self.reported)
    }

    /// Omits ages that do not fit into one packet. Those touches count as new, which only delays expiry.
    fn split_ages(&self, touches: &[(Touch, i32)]) -> (Vec<Touch>, Trailing<Vec<i32>>) {
        let (touches, mut ages_ms): (Vec<_>, Vec<_>) = touches.iter().copied().unzip();
        ages_ms.truncate(self.entries_max());
        let is_any_late = ages_ms.iter().any(|ms| *ms > 0);
        (touches, Trailing(is_any_late.then_some(ages_ms)))
    }

    fn entries_max(&self) -> usize {
        let bytes = PACKET_BYTES_MAX.min(self.settings.link_limits.packet_bytes_max);
        (bytes - HEADER_BYTES) / ENTRY_BYTES_MAX
    }
}

fn with_ages(
    touches: impl IntoIterator<Item = Touch>,
    ages_ms: Option<Vec<i32>>,
) -> impl Iterator<Item = (Touch, i32)> {
    let ages_ms = ages_ms.into_iter().flatten().map(|ms| ms.max(0));
    touches.into_iter().zip(ages_ms.chain(std::iter::repeat(0)))
}

/// Forgets the reports whose leases have ended for every session.
pub(crate) fn prune_reports(pipeline: &Pipeline) -> BTreeMap<ServerId, LastReport> {
    let timeout_ms_max = i64::from(pipeline.settings().session_timeout_ms_max);
    pipeline
        .context
        .liveness
        .prune_reports(pipeline.now_ms() - timeout_ms_max)
}

fn ms_between(earlier_ms: i64, later_ms: i64) -> i32 {
    let ms = later_ms.saturating_sub(earlier_ms);
    ms.try_into().unwrap_or(i32::MAX)
}

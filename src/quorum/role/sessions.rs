//! Tells the other members when clients were heard: "Sessions and leases" in `zab/PROTOCOL.md`.
//!
//! Everything here runs under the core lock, and never as deferred work. The next output of the state machine may be a
//! ping or a lease, which vouches for all touches that have arrived.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use base::ids::{LinkId, ServerId, SessionId, Zxid};
use base::injected_bug::{InjectedBug, is_enabled};
use datatree::session::lease::LastReport;
use proto::additions::lease::{ReportAge, SessionUpdate, Silence};
use proto::quorum::{NO_ZXID, PacketKind, QuorumPacket, Touch};
use zab::{Status, Timestamp};

use crate::{Core, DeferredAction, QuorumPeer};

/// Keeps a packet within the default `jute.maxbuffer`, whatever this member's own setting is.
const PACKET_BYTES_MAX: usize = 1 << 20;

/// The state of one role.
#[derive(Default)]
pub(super) struct SessionExchange {
    knowledge: Knowledge,
    /// The served learners that take leases.
    learners: BTreeMap<LinkId, Learner>,
    /// On a leader: what learners have reported since the last ping.
    reported: Vec<Touch>,
}

struct Learner {
    server: ServerId,
    is_follower: bool,
    /// Applies once the next ping response arrives, which has the observers' touches.
    observers: Vec<ReportAge>,
}

/// Whether the times at which sessions were last heard are of use to another member.
#[derive(Default)]
enum Knowledge {
    /// As after a start, and under a Java leader.
    #[default]
    Incomplete,
    /// A new leader has the times of these members, and was without service for `outage_ms`.
    Collecting {
        from: BTreeSet<ServerId>,
        outage_ms: i64,
    },
    Complete,
}

impl SessionExchange {
    /// Whether the packet overtakes the proposals on that link.
    pub(super) fn is_urgent(&self, link: LinkId, kind: PacketKind) -> bool {
        matches!(
            kind,
            PacketKind::PING | PacketKind::LEASE | PacketKind::SESSIONS
        ) && self.learners.contains_key(&link)
            && !is_enabled(InjectedBug::PingsBehindProposals)
    }

    pub(super) fn left(&mut self, link: LinkId) {
        self.learners.remove(&link);
    }
}

impl QuorumPeer {
    /// Call when this member starts to serve, before its contact with the quorum is renewed.
    pub(super) fn begin_session_exchange(&self, core: &mut Core, upstream: Option<LinkId>) {
        let (pipeline, now_ms) = (&self.pipeline, self.pipeline.now_ms());
        let confirmed_ms = match (core.contact, core.pinged_at) {
            (Some(contact), _) => pipeline.ms_at(self.instant(contact)),
            // A Java leader confirms nothing.
            (None, Some(at)) => pipeline.ms_at(at) - i64::from(pipeline.settings().tick_ms),
            (None, None) => 0,
        };
        pipeline.session_tracker().repeat_touches(confirmed_ms);
        let own = self.silences(core);
        core.sessions = SessionExchange::default();
        match upstream {
            _ if core.peer.contact().is_none() || core.peer.is_observer() => {}
            Some(leader) => self.send(core, leader, &own.to_packet()),
            None => {
                let (from, outage_ms) = (BTreeSet::new(), now_ms - confirmed_ms);
                core.sessions.knowledge = Knowledge::Collecting { from, outage_ms };
                self.collect_silences(core, self.settings.id, &own.silences.unwrap_or_default());
            }
        }
    }

    /// Call after UPTODATE to a Ferrokeeper learner.
    pub(super) fn add_session_learner(
        &self,
        core: &mut Core,
        link: LinkId,
        server: ServerId,
        is_follower: bool,
    ) {
        let learner = Learner {
            server,
            is_follower,
            observers: Vec::new(),
        };
        core.sessions.learners.insert(link, learner);
        if is_follower {
            self.send(core, link, &self.silences(core).to_packet());
        }
    }

    /// Call before each ping to a learner. A leader passes all touches on to its followers.
    pub(super) fn spread_touches(&self, core: &mut Core) {
        if core.peer.status() != Status::Leading || core.peer.serving().is_none() {
            return;
        }
        let mut all = std::mem::take(&mut core.sessions.reported);
        all.extend(self.take_touched());
        for touched in all.chunks(self.entries_max()) {
            let update = SessionUpdate {
                touched: touched.to_vec(),
                ..SessionUpdate::default()
            };
            self.tell_followers(core, &update);
        }
    }

    /// Responds with the sessions that were touched since the last response.
    pub(super) fn answer_ping(&self, core: &mut Core, link: LinkId, zxid: Zxid) {
        if self.settings.observer_master_port.is_some() && core.peer.contact().is_some() {
            let now_ms = self.pipeline.now_ms();
            let age = |(server, report): (ServerId, LastReport)| ReportAge {
                server_id: server.0,
                asked_ms: ms_between(report.complete_ms, now_ms),
                arrived_ms: ms_between(report.arrived_ms, now_ms),
            };
            let update = SessionUpdate {
                observers: self.prune_reports().into_iter().map(age).collect(),
                ..SessionUpdate::default()
            };
            if !update.observers.is_empty() {
                self.send(core, link, &update.to_packet());
            }
        }
        let touches = Touch::encode_all(&self.take_touched());
        let mut response = QuorumPacket::with_data(PacketKind::PING, zxid.0, touches);
        self.report_observers(core, &mut response);
        self.send(core, link, &response);
    }

    /// Called periodically. Prunes old reports, and spreads touches.
    ///
    /// If no ping has arrived for a tick, sends an unsolicited ping response to keep this server
    /// and its sessions alive. A Java leader's pings may be stuck behind other traffic.
    pub fn send_heartbeat_if_due(self: &Arc<Self>) {
        let tick = Duration::from_millis(self.pipeline.settings().tick_ms as u64);
        let upstream = self.upstream.read().as_ref().map(|link| link.id);
        self.prune_reports();
        let mut core = self.core.lock();
        // A leader without learners sends no pings.
        self.spread_touches(&mut core);
        let is_due = core.pinged_at.is_none_or(|at| at.elapsed() >= tick);
        if let Some(link) = upstream.filter(|link| is_due && self.link(*link).is_some())
            && !is_enabled(InjectedBug::LinkWaitsForDisk)
        {
            self.answer_ping(&mut core, link, Zxid(NO_ZXID));
        }
        self.finish_with(core, QuorumPeer::run_deferred_later);
    }

    /// Handles a learner's PING, or SESSIONS from either end. `None` if the packet is malformed.
    pub(super) fn read_sessions(
        &self,
        core: &mut Core,
        link: LinkId,
        packet: &QuorumPacket,
    ) -> Option<()> {
        let (tracker, leads) = (
            self.pipeline.session_tracker(),
            core.peer.status() == Status::Leading,
        );
        let touch =
            |one: &Touch| tracker.touch_remote(link, SessionId(one.session_id), one.timeout_ms);
        if packet.kind == PacketKind::PING {
            for one in Touch::decode_all(packet).ok()? {
                touch(&one);
                if leads {
                    core.sessions.reported.push(one);
                } else {
                    tracker.relay_touch(SessionId(one.session_id));
                }
            }
            return Some(());
        }
        let update = SessionUpdate::from_packet(packet)?;
        if let Some(learner) = core.sessions.learners.get_mut(&link) {
            learner.observers = update.observers;
            if let (server, Some(silences)) = (learner.server, update.silences) {
                self.collect_silences(core, server, &silences);
            }
        } else if !leads {
            update.touched.iter().for_each(touch);
            if let Some(silences) = update.silences {
                self.set_heard(&silences, |_, of_leader| of_leader);
                core.sessions.knowledge = Knowledge::Complete;
            }
        }
        Some(())
    }

    /// Handles [`zab::Output::Reported`].
    pub(super) fn record_report(&self, core: &mut Core, link: LinkId, asked_at: Timestamp) {
        let learner = core.sessions.learners.get_mut(&link);
        let Some(learner) = learner.filter(|_| !is_enabled(InjectedBug::MissingReportsIgnored))
        else {
            return;
        };
        let (asked_ms, now_ms) = (
            self.pipeline.ms_at(self.instant(asked_at)),
            self.pipeline.now_ms(),
        );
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
                .liveness
                .record_report(ServerId(age.server_id), report);
        }
    }

    /// A new leader takes the latest time that any member of a quorum knows. The outage counts against no session.
    fn collect_silences(&self, core: &mut Core, server: ServerId, silences: &[Silence]) {
        let Knowledge::Collecting { from, outage_ms } = &mut core.sessions.knowledge else {
            return;
        };
        from.insert(server);
        if !core.peer.is_quorum(|id| from.contains(&id)) {
            return self.set_heard(silences, i64::max);
        }
        if is_enabled(InjectedBug::OutageCountsAsSilence) {
            *outage_ms = 0;
        }
        let now_ms = self.pipeline.now_ms();
        self.set_heard(silences, |own, other| {
            (own.max(other) + *outage_ms).min(now_ms)
        });
        core.sessions.knowledge = Knowledge::Complete;
        if !is_enabled(InjectedBug::ElectionRestartsTimeouts) {
            core.deferred.push_back(DeferredAction::ContinueTimeouts);
        }
        self.tell_followers(core, &self.silences(core));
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

    /// Leaving a session out is always safe. A leader could measure a renegotiated session by the wrong timeout.
    fn silences(&self, core: &Core) -> SessionUpdate {
        let (now_ms, mut silences) = (self.pipeline.now_ms(), Vec::new());
        if let Knowledge::Complete = core.sessions.knowledge {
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

    fn tell_followers(&self, core: &mut Core, update: &SessionUpdate) {
        let followers = core
            .sessions
            .learners
            .iter()
            .filter(|(_, learner)| learner.is_follower);
        let packet = update.to_packet();
        for link in followers.map(|(link, _)| *link).collect::<Vec<_>>() {
            self.send(core, link, &packet);
        }
    }

    fn take_touched(&self) -> Vec<Touch> {
        let touch = |(session, timeout_ms): (SessionId, i32)| Touch {
            session_id: session.0,
            timeout_ms,
        };
        self.pipeline
            .forwarder
            .take_touched()
            .into_iter()
            .map(touch)
            .collect()
    }

    /// Forgets the reports whose leases have ended for every session.
    fn prune_reports(&self) -> BTreeMap<ServerId, LastReport> {
        let timeout_ms_max = i64::from(self.pipeline.settings().session_timeout_ms_max);
        self.pipeline
            .liveness
            .prune_reports(self.pipeline.now_ms() - timeout_ms_max)
    }

    fn entries_max(&self) -> usize {
        self.settings
            .link_limits
            .packet_bytes_max
            .min(PACKET_BYTES_MAX)
            / size_of::<Touch>()
    }

    pub(super) fn instant(&self, at: Timestamp) -> Instant {
        self.began + Duration::from_millis(at.0)
    }
}

fn ms_between(earlier_ms: i64, later_ms: i64) -> i32 {
    (later_ms - earlier_ms).try_into().unwrap_or(i32::MAX)
}

//! Decides when sessions expire in an ensemble, and how long a member without contact to a quorum
//! may still respond, so that **no lock has two holders**. Touches (signs of life from a client),
//! reports, leases and expiry are one state machine without clock, locks or I/O. "Sessions and
//! leases" in `zab/PROTOCOL.md` has the rules and the argument. The server, the model and both
//! simulators run this code. Java has only the touches.
//!
//! The round trips of pings date a member's last contact with the quorum. A member sends to a
//! client only for a quarter of the session timeout after that contact (the lease), so the
//! client gives up its locks before the session can expire. The leader tells its followers when
//! each client was heard, so an election normally does not restart the timeouts.
//!
//! `zab` decides who leads, who has joined and when to ping, and says so in [`Input`]s. The machine
//! answers two questions:
//!
//! - Until when may this member send to a client? For [`lease`] after [`Leases::contact`].
//! - From when may this leader expire a session? From [`Leases::expiry`].
//!
//! In the server, `quorum::role::sessions` steps the machine, and flow control's gate keeps a copy
//! of the contact. A request does not step the machine. The request stores a time in the
//! [`SessionTable`], where the next ping finds that time.

#![forbid(unsafe_code)]
#![deny(clippy::disallowed_methods)]

mod bounds;
mod contact;
mod elections;
mod reports;
mod table;
#[cfg(any(test, feature = "testing"))]
mod testing;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::Duration;

use base::ids::{LinkId, ServerId};
use base::time::SessionTime;
use bounds::LastReport;
pub use bounds::{latest_expiry, lease, timeout_min};
use contact::{Grant, Recipients, Responses};
use elections::Knowledge;
use proto::additions::lease::{Lease, Lessee, ReportAge, SessionUpdate};
use proto::quorum::{PacketKind, QuorumPacket, Touch};
use reports::AgedTouch;
pub use table::{SessionTable, SessionTimes};
#[cfg(any(test, feature = "testing"))]
pub use testing::PlainTable;

/// One member's state machine for leases and session expiry.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Leases {
    role: LeaseRole,
    /// The last contact with the quorum. The start of the process is a valid first value: a member
    /// serves only after a quorum has named its leader since then.
    contact: SessionTime,
    /// Whether the contact was kept up to date in the role in which this member served last.
    is_leased: bool,
    /// When this member last answered a leader that grants no leases.
    answered_at: SessionTime,
    learners: BTreeMap<LinkId, Learner>,
    /// The last report of each process that has taken leases in this role, directly or through a
    /// follower.
    reports: BTreeMap<Lessee, LastReport>,
    /// What learners have reported since the last ping. On a follower only the sessions that its
    /// table lacks.
    relayed: Vec<AgedTouch>,
    knowledge: Knowledge,
    /// See [`Leases::is_mixed`].
    is_mixed: bool,
    /// When this member learned that the ensemble is mixed.
    mixed_at: SessionTime,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
enum LeaseRole {
    /// The server has had no role in an ensemble.
    #[default]
    Standalone,
    Looking,
    Leading {
        since: SessionTime,
    },
    Learning {
        upstream: LinkId,
        responses: Responses,
    },
}

/// What a leader or an observer master knows about one of its learners.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Learner {
    greeting: LearnerGreeting,
    grant: Grant,
    /// The ages of the last reports of this follower's observers. They apply once the next ping
    /// response arrives, which has the observers' touches.
    observers: Vec<ReportAge>,
    /// The ages of the touches in the next ping response, as in [`SessionUpdate`].
    ages_ms: Option<Vec<i32>>,
}

/// What a learner says about itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct LearnerGreeting {
    pub server: ServerId,
    pub is_follower: bool,
    /// `None` for a Java server, and with `election.seamless=false`.
    pub lessee: Option<Lessee>,
}

impl LearnerGreeting {
    fn is_leased(self) -> bool {
        self.lessee.is_some()
    }
}

/// How this member is served by its leader or observer master.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Terms {
    pub is_follower: bool,
    /// False if either end is a Java server, or has `election.seamless=false`.
    pub is_leased: bool,
}

/// The settings of the state machine.
#[derive(Clone, Copy, Debug)]
pub struct Settings {
    pub id: ServerId,
    /// How often this member pings its learners. `None` if this member grants no leases.
    pub interval: Option<Duration>,
    pub tick: Duration,
    /// `maxSessionTimeout`.
    pub timeout_max: Duration,
    /// How many sessions fit into one packet.
    pub entries_max: usize,
}

/// The voters of the current configuration, and of a proposed one.
pub trait Voters {
    fn is_quorum(&self, has: &dyn Fn(ServerId) -> bool) -> bool;
}

/// What the driver lends to the machine for one step.
pub struct Context<'a> {
    /// Never goes backwards. Read after the input has arrived, and before the step.
    pub now: SessionTime,
    pub settings: &'a Settings,
    pub voters: &'a dyn Voters,
    pub sessions: &'a mut dyn SessionTable,
    pub out: &'a mut Vec<Output>,
}

/// An event for the machine. The driver must keep the order, because a ping or a lease vouches for
/// all earlier touches.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Input {
    /// This member starts to serve as the leader.
    Lead,
    /// This member starts to serve as a learner on this link.
    Learn(LinkId, Terms),
    /// The role is over, with all its links.
    RoleEnded,
    /// A learner was sent UPTODATE.
    Joined(LinkId, LearnerGreeting),
    Left(LinkId),
    /// Leader or observer master: the leases are due for renewal.
    Heartbeat,
    /// A ping follows on this link, after the outputs.
    Ping(LinkId),
    /// The data of a learner's PING.
    Touches(LinkId, Vec<Touch>),
    /// The learner's last PING was the response to the oldest unanswered ping. If the learner
    /// `is_waiting`, the lease is sent as soon as possible, and not only with the next heartbeat.
    Responded {
        link: LinkId,
        is_waiting: bool,
    },
    /// SESSIONS, from either end of a link.
    Update(LinkId, SessionUpdate),
    /// Learner: a report is due, in response to a ping or because the pings are late.
    Report {
        is_response: bool,
    },
    /// Learner: LEASE.
    Lease(Lease),
    /// Periodic work, about once a second: drops old reports, and lets a leader spread touches.
    Sweep,
}

impl Input {
    /// Decodes a learner's PING, or SESSIONS. `None` if the packet is malformed.
    pub fn from_packet(link: LinkId, packet: &QuorumPacket) -> Option<Input> {
        Some(match packet.kind {
            PacketKind::PING => Input::Touches(link, Touch::decode_all(packet).ok()?),
            _ => Input::Update(link, SessionUpdate::from_packet(packet)?),
        })
    }
}

/// An action for the driver. Packets keep their order with each other and with the pings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output {
    Lease(LinkId, Lease),
    Update(LinkId, SessionUpdate),
    /// The data of a PING that responds to no ping: an earlier part of a long report.
    Touches(LinkId, Vec<Touch>),
    /// The last output of [`Input::Report`]: the data of the PING.
    Report(Vec<Touch>),
    /// Leader: sessions may now expire earlier than a timeout after the election, at their
    /// [`latest_expiry`].
    ContinueTimeouts,
}

impl Leases {
    /// Handles one input, and appends the resulting outputs to `ctx.out`.
    pub fn step(&mut self, input: Input, ctx: &mut Context<'_>) {
        match input {
            Input::Lead => self.lead(ctx),
            Input::Learn(upstream, terms) => self.learn(upstream, terms, ctx),
            Input::RoleEnded => self.end_role(),
            Input::Joined(link, greeting) => self.on_joined(link, greeting, ctx),
            Input::Left(link) => drop(self.learners.remove(&link)),
            Input::Heartbeat => self.renew_leases(Recipients::All, ctx),
            Input::Ping(link) => {
                self.spread_touches(ctx);
                if let Some(learner) = self.learners.get_mut(&link) {
                    learner.grant.record_ping(ctx.now);
                }
            }
            Input::Touches(link, touches) => self.read_touches(link, touches, ctx),
            Input::Responded { link, is_waiting } => {
                self.record_report(link, is_waiting, ctx.now);
                self.renew_leases(Recipients::Waiting, ctx);
            }
            Input::Update(link, update) => self.read_update(link, update, ctx),
            Input::Report { is_response } => self.report(is_response, ctx),
            Input::Lease(lease) => self.accept_lease(lease, ctx.now),
            Input::Sweep => {
                // The leases behind older reports have ended for every session.
                let since = ctx.now - ctx.settings.timeout_max;
                self.reports.retain(|_, last| last.arrived_at >= since);
                // A leader without learners sends no pings.
                self.spread_touches(ctx);
            }
        }
    }

    /// The last proved contact with the quorum. `None` if this member serves without a lease: as
    /// the only voter, in a mixed ensemble, or without [`Settings::interval`].
    pub fn contact(&self) -> Option<SessionTime> {
        // A member keeps its lease until a quorum knows that the ensemble is mixed: until then
        // followers elect early.
        let is_known = self.contact > self.mixed_at;
        let is_waived = self.is_mixed && is_known;
        (self.is_leased && !is_waived).then_some(self.contact)
    }

    /// Whether the leader, or one of the leader's learners, took no leases when this member last
    /// served. Such an ensemble elects as Java does.
    pub fn is_mixed(&self) -> bool {
        self.is_mixed
    }

    /// Returns when this member may expire a global session, unless a later input says otherwise.
    /// `None` if only an input can allow that: on a member that is neither standalone nor the
    /// leader, and on a leader with leases whose contact is from before the client's next touch was
    /// due. The times in `session` must not be from before the last step.
    pub fn expiry(&self, session: &SessionTimes) -> Option<SessionTime> {
        let since = match self.role {
            LeaseRole::Standalone => SessionTime::MIN,
            LeaseRole::Leading { since } => since,
            LeaseRole::Looking | LeaseRole::Learning { .. } => return None,
        };

        // Without the silences of a quorum this leader may lack a touch, so timeouts count from the
        // election (P5).
        let is_informed = self.knowledge == Knowledge::Complete;
        let heard_at = if is_informed {
            session.heard_at
        } else {
            session.heard_at.max(since)
        };

        // Without a quorum, the client has had nobody to turn to.
        if self.is_leased && self.contact < bounds::due_at(heard_at, session.timeout) {
            return None;
        }

        // Any member may have a lease from an earlier leader.
        let earlier = LastReport {
            complete_until: SessionTime::MIN,
            arrived_at: since,
        };
        let reports = self.reports.values().copied().chain([earlier]);
        Some(bounds::expiry(heard_at, session.timeout, reports))
    }

    /// The memory of the learners' touches that wait for the next ping or report. The driver
    /// charges that memory, because dropping a touch could expire a live session.
    pub fn relayed_bytes(&self) -> usize {
        self.relayed.capacity() * size_of::<AgedTouch>()
    }

    /// Whether this member grants leases on the link.
    pub fn grants(&self, link: LinkId) -> bool {
        let learner = self.learners.get(&link);
        learner.is_some_and(|learner| learner.greeting.is_leased())
    }

    /// Handles a SESSIONS packet. From a learner, the packet has ages that belong to the next PING,
    /// or silences for a new leader. From the leader, the packet has touches or silences to adopt.
    fn read_update(&mut self, link: LinkId, update: SessionUpdate, ctx: &mut Context<'_>) {
        let ids = update.part.0.unwrap_or_default();
        if let Some(learner) = self.learners.get_mut(&link) {
            learner.observers = update.observers;
            learner.ages_ms = update.ages_ms.0;

            let server = learner.greeting.server;
            if let Some(silences) = update.silences {
                self.collect_silences(server, &silences, ids, ctx);
            }
        } else if matches!(self.role, LeaseRole::Learning { upstream, .. } if upstream == link) {
            for (touch, age) in reports::with_ages(update.touched, update.ages_ms.0) {
                ctx.sessions.hear(link, touch, age, ctx.now);
            }
            if let Some(silences) = update.silences {
                self.adopt_silences(&silences, ids, ctx);
            }
        }
    }

    fn leads(&self) -> bool {
        matches!(self.role, LeaseRole::Leading { .. })
    }

    /// Sends `update` to each follower that takes leases.
    fn send_to_followers(&self, update: &SessionUpdate, ctx: &mut Context<'_>) {
        for (link, learner) in &self.learners {
            if learner.greeting.is_follower && learner.greeting.is_leased() {
                ctx.out.push(Output::Update(*link, update.clone()));
            }
        }
    }
}

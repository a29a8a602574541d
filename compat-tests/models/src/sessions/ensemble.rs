//! What surrounds the machines: three voters, an observer, their links, and one client. Elections
//! and joins take no time. Packets arrive at once unless their direction is stalled.

use std::collections::VecDeque;
use std::sync::Arc;

use base::ids::{LinkId, ServerId, SessionId};
use base::injected_bug::{InjectedBug, is_enabled};
use base::time::{SessionTime, millis};
use leases::{
    Context, Input, LearnerGreeting, Leases, Output, PlainTable, Settings, Terms, Voters,
};
use proto::additions::lease::{Lease, Lessee, SessionUpdate};
use proto::quorum::Touch;

use super::{A, B, C, Client, Event, OBSERVER, Scenario, TICK, TIMEOUT};

const SESSION: SessionId = SessionId(1);
const JAVA_LINK: LinkId = LinkId(9);
const VOTERS: [usize; 3] = [A, B, C];

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Ensemble {
    pub now: SessionTime,
    pub client: Client,
    pub had_two_holders: bool,
    /// Only the newest leader can commit an expiry.
    leader: usize,
    /// A Java observer is connected to that leader.
    has_java: bool,
    members: [Arc<Member>; 4],
    /// By learner.
    links: [Link; 4],
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Member {
    leases: Leases,
    sessions: PlainTable,
    has_restarted: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Link {
    /// `None` once either end has left its role. Packets from a former leader may still arrive.
    upstream: Option<usize>,
    /// By [`Way`].
    packets: [VecDeque<Arc<Packet>>; 2],
    is_stalled: [bool; 2],
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Way {
    Down,
    Up,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Packet {
    Ping,
    Response(Vec<Touch>),
    Lease(Lease),
    Sessions(SessionUpdate),
}

struct Majority;

impl Voters for Majority {
    fn is_quorum(&self, has: &dyn Fn(ServerId) -> bool) -> bool {
        VOTERS
            .iter()
            .filter(|at| has(ServerId(**at as i64)))
            .count()
            >= 2
    }
}

impl Ensemble {
    /// An ensemble that has been healthy for long enough that every member has a lease.
    pub(super) fn new(scenario: &Scenario) -> Ensemble {
        let mut ensemble = Ensemble {
            now: SessionTime::ZERO,
            client: Client::Connected {
                member: scenario.client_at,
                sent_at: SessionTime::ZERO,
            },
            had_two_holders: false,
            leader: A,
            has_java: false,
            members: Default::default(),
            links: Default::default(),
        };
        for member in (A..=OBSERVER).filter(|member| Some(*member) != scenario.lagging) {
            ensemble.apply(member);
        }
        ensemble.elect(A, B);
        ensemble.join(C, A);
        if scenario.client_at == OBSERVER || scenario.events.contains(&Event::Resume(OBSERVER)) {
            ensemble.join(OBSERVER, B);
        }
        ensemble.deliver();
        for _ in 0..3 {
            ensemble.tick(scenario.heartbeats);
        }
        ensemble.touch();
        if scenario.is_client_dead {
            let since = ensemble.now;
            ensemble.client = Client::Dead { since };
        }
        ensemble
    }

    pub(super) fn expiry(&self) -> Option<SessionTime> {
        let leader = &self.members[self.leader];
        leader.leases.expiry(leader.sessions.get(SESSION)?)
    }

    pub(super) fn has_expired(&self) -> bool {
        self.expiry().is_some_and(|at| at <= self.now)
    }

    /// Whether a member serves without a lease, although a quorum could still replace the leader
    /// before `syncLimit`.
    pub(super) fn waives_lease_early(&self) -> bool {
        let waives =
            |member: &Arc<Member>| member.leases.is_mixed() && member.leases.contact().is_none();
        let knows = |id: ServerId| self.members[id.0 as usize].leases.is_mixed();
        self.has_java && self.members.iter().any(waives) && !Majority.is_quorum(&knows)
    }

    /// The client gets a byte at the very end of the lease, as late as A1 allows, and gives up as
    /// late as A2 allows.
    fn check_holders(&mut self) {
        if let Some(contact) = self.clients_contact()
            && let Some(expiry) = self.expiry()
        {
            let received_at = contact + leases::lease(TIMEOUT) + TIMEOUT / 12;
            self.had_two_holders |= expiry.max(self.now) < received_at + TIMEOUT * 2 / 3;
        }
    }

    fn clients_contact(&self) -> Option<SessionTime> {
        match self.client {
            Client::Connected { member, .. } => self.members[member].leases.contact(),
            Client::Orphaned { contact } => Some(contact),
            _ => None,
        }
    }

    /// The heartbeats come last, so that a touch just misses them. `None` if the client has to send
    /// first.
    pub(super) fn tick(&mut self, heartbeats: i64) -> Option<()> {
        if let Client::Connected { sent_at, .. } = self.client {
            (self.now < sent_at + TIMEOUT / 2).then_some(())?;
        }
        self.now += TICK - millis(2 * heartbeats);
        for learners in (0..heartbeats).flat_map(|_| [&[OBSERVER][..], &VOTERS]) {
            for learner in learners {
                if let Some(upstream) = self.links[*learner].upstream {
                    self.step(upstream, Input::Heartbeat);
                    self.step(upstream, Input::Ping(LinkId(*learner as u64)));
                    self.send(upstream, *learner, Packet::Ping);
                }
            }
            self.deliver();
            self.now += millis(1);
        }
        Some(())
    }

    pub(super) fn touch(&mut self) -> Option<()> {
        let Client::Connected { member, sent_at } = &mut self.client else {
            return None;
        };
        (*sent_at < self.now).then_some(())?;
        *sent_at = self.now;
        let member = Arc::make_mut(&mut self.members[*member]);
        member.sessions.touch(SESSION, self.now);
        Some(())
    }

    /// `None` if the event is not possible now.
    pub(super) fn happen(&mut self, event: Event) -> Option<()> {
        match event {
            Event::Stall(learner, way) => self.links[learner].is_stalled[way as usize] = true,
            Event::Flow(learner, way) => {
                std::mem::take(&mut self.links[learner].is_stalled[way as usize]).then_some(())?;
            }
            Event::Rejoin(follower) => self.rejoin(follower, self.leader),
            Event::RejoinAfterReadOnly(follower) => {
                Arc::make_mut(&mut self.members[follower]).sessions = PlainTable::default();
                self.apply(follower);
                self.rejoin(follower, self.leader);
            }
            Event::Restart(follower) => {
                self.end_role(follower);
                if matches!(self.client, Client::Connected { member, .. } if member == follower) {
                    let contact = self.clients_contact()?;
                    self.client = Client::Orphaned { contact };
                }
                self.members[follower] = Arc::new(Member {
                    has_restarted: true,
                    ..Member::default()
                });
                self.apply(follower);
            }
            Event::Observe(master) => {
                (master == self.leader || self.links[master].upstream.is_some()).then_some(())?;
                self.rejoin(OBSERVER, master);
            }
            Event::Elect(leader, follower) => self.elect(leader, follower),
            Event::Outage(leader, follower) => {
                self.now += TIMEOUT;
                self.client = match self.client {
                    Client::Connected { .. } => Client::Reconnecting { since: self.now },
                    _ => Client::Disconnected,
                };
                self.elect(leader, follower);
            }
            Event::JavaJoins => {
                self.has_java = true;
                let greeting = LearnerGreeting {
                    server: ServerId(9),
                    is_follower: false,
                    lessee: None,
                };
                self.step(self.leader, Input::Joined(JAVA_LINK, greeting));
            }
            Event::JavaLeaves => {
                std::mem::take(&mut self.has_java).then_some(())?;
                self.step(self.leader, Input::Left(JAVA_LINK));
            }
            Event::Disconnect => self.client = Client::Disconnected,
            Event::Resume(member) => self.resume(member)?,
        }
        self.deliver();
        self.check_holders();
        Some(())
    }

    fn resume(&mut self, member: usize) -> Option<()> {
        let mut route = std::iter::successors(Some(member), |at| self.links[*at].upstream);
        route.find(|at| *at == self.leader)?;
        let sent_at = self.now;
        self.client = Client::Connected { member, sent_at };
        for at in [member, self.leader] {
            Arc::make_mut(&mut self.members[at])
                .sessions
                .touch(SESSION, sent_at);
        }
        // Every later leader has applied the fence, and the earliest time is the worst.
        if !is_enabled(InjectedBug::FenceIsNoTouch) {
            VOTERS.into_iter().for_each(|voter| self.apply(voter));
        }
        Some(())
    }

    fn apply(&mut self, member: usize) {
        let member = Arc::make_mut(&mut self.members[member]);
        member.sessions.apply(SESSION, TIMEOUT, self.now);
    }

    fn elect(&mut self, leader: usize, follower: usize) {
        if let Client::Dead { since } = &mut self.client {
            *since += self.now - self.members[leader].leases.contact().unwrap_or_default();
        }
        // The client may have been at the Java member, whose last touches are lost.
        if std::mem::take(&mut self.has_java) {
            self.client = Client::Reconnecting { since: self.now };
        }
        self.end_role(leader);
        self.leader = leader;
        self.step(leader, Input::Lead);
        self.join(follower, leader);
    }

    fn rejoin(&mut self, learner: usize, upstream: usize) {
        self.links[learner].is_stalled = [false; 2];
        self.join(learner, upstream);
    }

    fn join(&mut self, learner: usize, upstream: usize) {
        self.end_role(learner);
        self.links[learner].upstream = Some(upstream);
        let link = LinkId(learner as u64);
        let terms = Terms {
            is_follower: learner != OBSERVER,
            is_leased: true,
        };
        let is_new =
            self.members[learner].has_restarted && !is_enabled(InjectedBug::RestartKeepsLessee);
        let greeting = LearnerGreeting {
            server: ServerId(learner as i64),
            is_follower: terms.is_follower,
            lessee: Some(Lessee(2 * learner as i64 + i64::from(is_new))),
        };
        self.step(upstream, Input::Joined(link, greeting));
        self.step(learner, Input::Learn(link, terms));
    }

    fn end_role(&mut self, member: usize) {
        self.step(member, Input::RoleEnded);
        self.links[member].upstream = None;
        self.links[member].packets = Default::default();
        for link in &mut self.links {
            link.upstream.take_if(|upstream| *upstream == member);
        }
    }

    /// Only a ping gets a response, so three passes empty the links.
    fn deliver(&mut self) {
        for way in [Way::Down, Way::Up, Way::Down] {
            for learner in A..=OBSERVER {
                while !self.links[learner].is_stalled[way as usize]
                    && let Some(packet) = self.links[learner].packets[way as usize].pop_front()
                {
                    self.receive(learner, way, Arc::unwrap_or_clone(packet));
                }
            }
        }
    }

    fn receive(&mut self, learner: usize, way: Way, packet: Packet) {
        let member = match (way, self.links[learner].upstream) {
            (Way::Down, _) => learner,
            (Way::Up, Some(upstream)) => upstream,
            (Way::Up, None) => return,
        };
        let link = LinkId(learner as u64);
        let input = match packet {
            Packet::Ping => Input::Report { is_response: true },
            Packet::Lease(lease) => Input::Lease(lease),
            Packet::Sessions(update) => Input::Update(link, update),
            Packet::Response(touches) => {
                self.step(member, Input::Touches(link, touches));
                self.step(
                    member,
                    Input::Responded {
                        link,
                        is_waiting: false,
                    },
                );
                // The earliest lease is the worst.
                Input::Heartbeat
            }
        };
        self.step(member, input);
    }

    fn step(&mut self, at: usize, input: Input) {
        let settings = Settings {
            id: ServerId(at as i64),
            interval: Some(TICK),
            tick: TICK,
            timeout_max: TIMEOUT,
            entries_max: usize::MAX,
        };
        let member = Arc::make_mut(&mut self.members[at]);
        let mut out = Vec::new();
        let mut ctx = Context {
            now: self.now,
            settings: &settings,
            voters: &Majority,
            sessions: &mut member.sessions,
            out: &mut out,
        };
        member.leases.step(input, &mut ctx);
        for output in out {
            match output {
                Output::Lease(link, lease) => self.send(at, link.0 as usize, Packet::Lease(lease)),
                Output::Update(link, update) => {
                    self.send(at, link.0 as usize, Packet::Sessions(update))
                }
                Output::Report(touches) => self.send(at, at, Packet::Response(touches)),
                Output::Touches(..) => unreachable!("every list fits into one packet"),
                Output::ContinueTimeouts => {}
            }
        }
        self.check_holders();
    }

    fn send(&mut self, from: usize, learner: usize, packet: Packet) {
        let link = &mut self.links[learner];
        let way = if from == learner { Way::Up } else { Way::Down };
        let packets = &mut link.packets[way as usize];
        let is_repeated =
            matches!(packet, Packet::Lease(_)) && packets.iter().any(|one| **one == packet);
        if !is_repeated && (from == learner || link.upstream == Some(from)) {
            packets.push_back(Arc::new(packet));
        }
    }
}

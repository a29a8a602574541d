//! Three voters with elections, crashes, lost messages, accidents of volumes, backlogs, early
//! commits, and a write that is resent.
//!
//! `zab::Peer` holds timers and packet queues, and has too many states. This model is abstract, and
//! calls the real rules: the quorum, the order of votes, what a standing allows, who is stale,
//! foreign or a successor, where a log is cut, and who owns a session. A message takes effect in
//! one step or never. So an election with its discovery is one step, which a deposed leader need
//! not hear of. The simulators interleave the packets within such steps.
//!
//! A commit counts as applied everywhere, whatever the disks hold. A follower's backlog is then a
//! message in flight, and only the leader's backlog needs state.

use base::ids::{Epoch, LinkId, ServerId, Zxid};
use datatree::session::owner::{Origin, Owner, Ownership};
use proto::additions::identity::EnsembleId;
use proto::additions::standing::{Lead, MemberStanding};
use proto::additions::trailer::{MemberSummary, Trailer};
use stateright::{Model, Property};
use zab::quorum::Quorum;
use zab::vote::{self, Vote};
use zab::{LogShape, identity, recovery, sync_plan};

const ALL: [usize; 3] = [0, 1, 2];
const GROUPS: [&[usize]; 4] = [&[0, 1], &[0, 2], &[1, 2], &ALL];

/// The sender of the client's write. Its position is later than any resumption, which is the worst
/// case.
const SUBJECT: Origin = Origin {
    link: LinkId(1),
    server_byte: Some(1),
    joined_at: Zxid(i64::MAX),
};
/// The server to which the client moves.
const ELSEWHERE: Owner = Owner::Learner {
    link: LinkId(2),
    server_byte: Some(2),
};

const ONE_LEADER: &str = "each epoch has one leader";
const ONE_HISTORY: &str =
    "committed histories are prefixes of each other, or an alarm says otherwise";
const ONE_COPY: &str = "an acknowledged write survives while a voter has kept it";
const AT_MOST_ONCE: &str = "a write takes effect at most once, and not after its session has moved";
const MAJORITY_WORKS: &str = "an intact majority can elect a leader";
const COPIES_WORK: &str = "all voters together can elect a leader, whichever of them are copies";
const FRESH_SYNC: &str = "a sync covers every acknowledged write";
const NO_RIVAL: &str = "members that hear a successor elect no leader";

/// A rule of the page, changed or left out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Wrong {
    /// Not a rule but an assumption: the other voters know that the volume had more.
    LossWithoutInformant,
    StaleMemberVotes,
    InformantRetracts,
    UncommittedPositions,
    LostVotersCountInAnyQuorum,
    CopyNeverLeads,
    CopyRankedByEpoch,
    NoAlarm,
    ForgottenEpochsReused,
    IdentityIgnored,
    SuccessorIgnored,
    SuccessorStored,
    HandOverSkipsDiscovery,
    CutBackToApplied,
    ResendWithoutSync,
    OldLinkNotDropped,
    FenceIgnored,
    OwnerIgnored,
    LeaderCountsBacklog,
    PositionsOfApplied,
    EarlyCommitBeforeDurable,
    EarlyCommitTakenForCommit,
    EarlyCommitsForgotten,
    SyncOmitsEarlyCommits,
    SyncWithoutPartner,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct State {
    members: [Member; 3],
    /// The member whose volume is lost, or that has the client.
    subject: usize,
    /// The voter that has told the subject that it is stale.
    informant: Option<usize>,
    /// How many more of each may happen.
    left: Bounds,
    write: Write,
    /// The longest history that a member has applied.
    acknowledged: Vec<Txn>,
    /// The epochs in which a leader has served.
    served: Vec<i64>,
    has_alarm: bool,
    broken: Option<&'static str>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Bounds {
    elections: u8,
    txns: u8,
    /// The subject gets an empty, stale or foreign volume.
    swaps: u8,
    /// A member finds its files damaged, and so knows of its loss.
    damages: u8,
    /// A member finds that its log was set back, or hears so from an informant.
    copies: u8,
    /// An informant tells the subject that it is stale, and may then forget why.
    claims: u8,
    early_commits: u8,
    /// A leader's disk stops writing.
    stalls: u8,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Member {
    accepted: i64,
    current: i64,
    log: Vec<Txn>,
    volume: Volume,
    /// How far this member has seen the subject come.
    position: Zxid,
    role: Role,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
enum Volume {
    #[default]
    Intact,
    /// Empty or stale. The member itself cannot tell.
    Rewound,
    Damaged,
    /// Set back or stale, and the member knows that it is lost, whatever becomes of the informant.
    Copy,
    Foreign,
    RecoveredClone,
    /// Only with [`Wrong::SuccessorStored`].
    Superseded,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
enum Role {
    #[default]
    Looking,
    /// Both under the leader of the accepted epoch.
    Joining,
    Following,
    Leading(Leader),
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Leader {
    /// Lengths of the log. `None` before the acknowledgement of NEWLEADER, and before the leader
    /// serves.
    acked: [Option<usize>; 3],
    committed: Option<usize>,
    /// While the disk stalls: how much of the log is durable.
    stalled_at: Option<usize>,
    /// How far each follower has been sent early commits. 0 once `committed` has caught up.
    early: [usize; 3],
    /// Copies of the client's write that wait for prep.
    queued: u8,
    ownership: Ownership,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Txn(Zxid, Kind);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Kind {
    Other,
    Write,
    Fence,
}

/// The one write of the subject's client.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
enum Write {
    #[default]
    None,
    /// The epoch is that in which the write was last sent.
    Sent(i64),
    Suspended(i64),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Action {
    /// These members hear each other, and this one asks for their promises: after a vote, or as a
    /// named successor.
    Elect(usize, &'static [usize]),
    /// The first member finds the second one leading.
    Join(usize, usize),
    /// The leader's next TRUNC, history or proposal reaches this member's disk, and the leader gets
    /// the acknowledgement.
    Replicate(usize),
    Propose(usize, Kind),
    Commit(usize),
    /// This leader's disk stalls, or catches up.
    Stall(usize),
    Flush(usize),
    /// The leader sends this follower EARLYCOMMIT.
    CommitEarly(usize),
    /// This follower applies its early commits, and responds to clients.
    Apply(usize),
    /// This follower gets the subject's position.
    Ping(usize),
    /// The member crashes and loses its backlog, or loses its links.
    Leave(usize),
    Swap(Volume),
    /// The subject is restored from a copy with this many transactions.
    Restore(usize),
    Damage(usize),
    /// This member's log is set back to this many transactions.
    SetBack(usize, usize),
    /// This voter tells the subject that it is stale.
    Claim(usize),
    /// That voter crashes before it has stored the position, and reports none after its restart.
    Forget,
    Resend,
}

impl Member {
    fn last(&self) -> Zxid {
        self.zxid_at(self.log.len())
    }

    fn zxid_at(&self, length: usize) -> Zxid {
        self.log[..length].last().map_or(Zxid::ZERO, |txn| txn.0)
    }

    /// The length of the log without the backlog.
    fn durable(&self) -> usize {
        match self.role {
            Role::Leading(leader) => leader.stalled_at.unwrap_or(self.log.len()),
            _ => self.log.len(),
        }
    }

    /// The standing that the member knows of.
    fn standing(&self) -> MemberStanding {
        match self.volume {
            Volume::Damaged => MemberStanding::Intact.damaged(),
            Volume::Copy => MemberStanding::Intact.stale(Some(EnsembleId(0xa))),
            _ => MemberStanding::Intact,
        }
    }

    fn history(&self) -> Zxid {
        vote::history(Epoch(self.current), self.last())
    }

    fn leader(&mut self) -> Option<&mut Leader> {
        match &mut self.role {
            Role::Leading(leader) => Some(leader),
            _ => None,
        }
    }
}

impl Leader {
    /// The last COMMIT for a member.
    fn commit_sent(&self, at: usize) -> Option<usize> {
        Some(self.committed?.max(self.early[at]))
    }
}

impl State {
    /// The leader that a member is linked to, or the member itself.
    fn leader_of(&self, at: usize) -> Option<(usize, Leader)> {
        let own = &self.members[at];
        ALL.into_iter().find_map(|other| match self.members[other] {
            Member {
                role: Role::Leading(leader),
                accepted,
                ..
            } if accepted == own.accepted && own.role != Role::Looking => Some((other, leader)),
            _ => None,
        })
    }

    fn set_role(&mut self, at: usize, role: Role) {
        self.members[at].role = role;
        if let (Write::Sent(epoch), true) = (self.write, at == self.subject) {
            self.write = Write::Suspended(epoch);
        }
    }
}

fn spend(budget: &mut u8) -> Option<()> {
    *budget = budget.checked_sub(1)?;
    Some(())
}

fn require(holds: bool) -> Option<()> {
    holds.then_some(())
}

struct Ensemble {
    bounds: Bounds,
    wrong: Option<Wrong>,
    quorum: Quorum,
    own: MemberSummary,
    foreign: MemberSummary,
    clone: MemberSummary,
}

impl Ensemble {
    fn new(bounds: Bounds, wrong: Option<Wrong>) -> Ensemble {
        let trailer = |text| MemberSummary::decode(text).expect("a valid trailer");
        let own = trailer("identity=a\nconfirmed=true");
        let members = "server.0=a:1:2\nserver.1=b:1:2\nserver.2=c:1:2".parse();
        Ensemble {
            bounds,
            wrong,
            quorum: Quorum::new(&members.expect("valid lines")),
            foreign: trailer("identity=b\nconfirmed=true"),
            clone: MemberSummary {
                record: recovery::recovered(&own.record, EnsembleId(0xc), None),
                ..MemberSummary::default()
            },
            own,
        }
    }

    fn is(&self, wrong: Wrong) -> bool {
        self.wrong == Some(wrong)
    }

    /// How much of its log a member vouches for.
    fn vouched(&self, member: &Member, with_backlog: Wrong) -> usize {
        if self.is(with_backlog) {
            member.log.len()
        } else {
            member.durable()
        }
    }

    fn is_quorum(&self, has: impl Fn(usize) -> bool) -> bool {
        self.quorum.met(|id| has(id.0 as usize))
    }

    fn trailer(&self, member: &Member) -> Option<&MemberSummary> {
        match member.volume {
            Volume::Foreign => Some(&self.foreign),
            Volume::RecoveredClone => Some(&self.clone),
            _ => None,
        }
    }

    fn stays_out(&self, member: &Member) -> bool {
        let is_foreign = identity::foreign(&self.own, self.trailer(member)).is_some();
        (is_foreign && !self.is(Wrong::IdentityIgnored)) || member.volume == Volume::Superseded
    }

    fn is_informant(state: &State, at: usize) -> bool {
        let subject = &state.members[state.subject];
        let informant = &state.members[at];
        vote::is_stale(
            subject.history(),
            Some(&informant.position),
            // A crash would leave no more.
            vote::history(
                Epoch(informant.current),
                informant.zxid_at(informant.durable()),
            ),
        )
    }

    fn rank(&self, member: &Member, at: usize) -> impl Ord + use<> {
        let is_copy = member.standing().may_lead() == Lead::FromCopy;
        let end = if is_copy && !self.is(Wrong::CopyRankedByEpoch) {
            member.last()
        } else {
            member.history()
        };
        vote::rank(end, is_copy, ServerId(at as i64))
    }

    fn elect(&self, state: &mut State, leader: usize, group: &[usize]) -> Option<()> {
        let subject = &state.members[state.subject];
        let is_successor =
            |said| identity::is_successor(&self.own.record, state.members[leader].last(), said);
        let hears_subject = group.contains(&state.subject);
        if hears_subject
            && self.trailer(subject).is_some_and(is_successor)
            && !self.is(Wrong::SuccessorIgnored)
        {
            require(self.is(Wrong::SuccessorStored) && leader != state.subject)?;
            state.members[leader].volume = Volume::Superseded;
            return Some(());
        }
        let is_rival = hears_subject && subject.volume == Volume::RecoveredClone;
        let is_stale = group.iter().any(|at| Self::is_informant(state, *at))
            && !self.is(Wrong::StaleMemberVotes);
        let present = ALL.map(|at| group.contains(&at) && !self.stays_out(&state.members[at]));
        let lost = ALL.map(|at| {
            !state.members[at].standing().has_vote() || (at == state.subject && is_stale)
        });
        let votes = |at: usize| present[at] && !lost[at];
        let vote = |at: usize| Vote {
            // Any member with the best history may win, as after a hand-over.
            leader: ServerId(0),
            zxid: state.members[at].last(),
            round: 0,
            peer_epoch: Epoch(state.members[at].current),
        };
        let is_beaten = ALL
            .iter()
            .any(|at| votes(*at) && vote(*at).is_better_than(&vote(leader)));
        let is_copy =
            |at: usize| present[at] && state.members[at].standing().may_lead() == Lead::FromCopy;
        let remaining = ALL.into_iter().filter(|at| votes(*at) || is_copy(*at));
        let best = remaining.max_by_key(|at| self.rank(&state.members[*at], *at))?;
        // An intact quorum may also give up waiting for the copy.
        let is_from_copy = is_copy(best) && (leader == best || !self.is_quorum(votes));
        if is_from_copy {
            require(leader == best && !self.is(Wrong::CopyNeverLeads))?;
            state.members[leader].volume = Volume::Intact;
        } else {
            require(votes(leader) && (!is_beaten || self.is(Wrong::HandOverSkipsDiscovery)))?;
        }
        let promising = ALL.into_iter().filter(|at| present[*at]);
        let mut epoch = promising
            .clone()
            .map(|at| state.members[at].accepted)
            .max()?
            + 1;
        if is_from_copy || !self.is_quorum(votes) {
            require(
                present == [true; 3]
                    || (self.is(Wrong::LostVotersCountInAnyQuorum)
                        && self.is_quorum(|at| present[at])),
            )?;
            epoch += if self.is(Wrong::ForgottenEpochsReused) {
                0
            } else {
                1000
            };
            state.has_alarm |= self.is_quorum(|at| lost[at]) && !self.is(Wrong::NoAlarm);
        }
        if is_rival {
            state.broken = Some(NO_RIVAL);
        }
        for at in promising {
            state.members[at].accepted = epoch;
            state.set_role(at, Role::Joining);
        }
        state.members[leader].current = epoch;
        state.members[leader].role = Role::Leading(Leader::default());
        Some(())
    }

    fn join(&self, state: &mut State, at: usize, leader: usize) -> Option<()> {
        let member = &state.members[at];
        let epoch = state.members[leader].accepted;
        require(
            member.role == Role::Looking && member.accepted <= epoch && !self.stays_out(member),
        )?;
        // A member that has just started has no old notifications, and so finds only a leader that
        // has a quorum.
        let follows = |other| state.leader_of(other).is_some_and(|(of, _)| of == leader);
        require(member.volume == Volume::Intact || self.is_quorum(follows))?;
        let leader = state.members[leader].leader()?;
        if at == state.subject && !self.is(Wrong::OldLinkNotDropped) {
            leader.queued = 0;
        }
        if self.is(Wrong::EarlyCommitsForgotten) {
            leader.early[at] = 0;
        }
        state.members[at].accepted = epoch;
        state.members[at].role = Role::Joining;
        Some(())
    }

    fn replicate(&self, state: &mut State, at: usize) -> Option<()> {
        let (of, _) = state.leader_of(at).filter(|(of, _)| *of != at)?;
        let [member, leader] = state.members.get_disjoint_mut([at, of]).ok()?;
        if member.role == Role::Following {
            member.log.push(*leader.log.get(member.log.len())?);
        } else {
            let end = leader.leader()?.commit_sent(at).unwrap_or(leader.log.len());
            let mut shape = LogShape::default();
            leader
                .log
                .iter()
                .try_for_each(|txn| shape.append(txn.0))
                .ok()?;
            if let Some(fork) = sync_plan::fork_point(member.last(), &shape, leader.zxid_at(end))
                && member.volume == Volume::Intact
                && member.log.iter().any(|txn| txn.0 == fork)
            {
                // A member that has restarted may have applied nothing.
                member
                    .log
                    .retain(|txn| txn.0 <= fork && !self.is(Wrong::CutBackToApplied));
                leader.leader()?.acked[at] = None;
                return Some(());
            }
            member.log = leader.log[..end].to_vec();
            member.current = leader.current;
            member.position = leader.position;
            member.volume = Volume::Intact;
            member.role = Role::Following;
        }
        leader.leader()?.acked[at] = Some(member.log.len());
        Some(())
    }

    fn propose(&self, state: &mut State, at: usize, kind: Kind) -> Option<()> {
        let member = &mut state.members[at];
        let prepared = member.history();
        let leader = member
            .leader()
            .filter(|leader| leader.committed.is_some())?;

        match kind {
            Kind::Other => require(state.write == Write::None)?,
            Kind::Fence => {
                let has_moved = matches!(leader.ownership, Ownership::Resumed { .. });
                require(state.write != Write::None && !has_moved)?;
                leader.ownership.resume(ELSEWHERE, prepared);
            }
            Kind::Write => {
                spend(&mut leader.queued)?;
                require(leader.ownership.claim_for(SUBJECT) || self.is(Wrong::OwnerIgnored))?;
            }
        }
        member.log.push(Txn(prepared.next(), kind));
        spend(&mut state.left.txns)
    }

    fn commit(&self, state: &mut State, at: usize) -> Option<()> {
        let member = &mut state.members[at];
        let length = self.vouched(member, Wrong::LeaderCountsBacklog);
        let epoch = member.current;
        let leader = member.leader()?;
        let acked = |id: ServerId| {
            if id.0 as usize == at {
                Some(length)
            } else {
                leader.acked[id.0 as usize]
            }
        };
        let committed = self
            .quorum
            .highest_reached(acked)?
            .filter(|length| Some(*length) > leader.committed)?;
        leader.early = leader
            .early
            .map(|early| if early > committed { early } else { 0 });
        if leader.committed.replace(committed).is_none() {
            if state.served.contains(&epoch) {
                state.broken = Some(ONE_LEADER);
                return Some(());
            }
            state.served.push(epoch);
        }
        Self::acknowledge(state, at, committed);
        Some(())
    }

    /// Each of three voters forms a quorum with the leader.
    fn commit_early(&self, state: &mut State, at: usize) -> Option<()> {
        let (of, leader) = state.leader_of(at)?;
        let length = self.vouched(&state.members[of], Wrong::EarlyCommitBeforeDurable);
        require(length > leader.commit_sent(at)?)?;
        state.members[of].leader()?.early[at] = length;
        spend(&mut state.left.early_commits)
    }

    fn apply(&self, state: &mut State, at: usize) -> Option<()> {
        let (of, leader) = state.leader_of(at)?;
        let mut length = leader.early[at];
        if !self.is(Wrong::EarlyCommitTakenForCommit) {
            length = length.min(state.members[at].log.len());
        }
        require(length > leader.committed?)?;
        Self::acknowledge(state, of, length);
        Some(())
    }

    /// A member applies this much of a leader's log.
    fn acknowledge(state: &mut State, leader: usize, length: usize) {
        let Member { log, current, .. } = &state.members[leader];
        let history = log[..length].to_vec();
        let is_deposed = state.served.iter().any(|other| other > current);
        let may_lag = is_deposed || log.starts_with(&state.acknowledged);
        if may_lag && state.acknowledged.starts_with(&history) {
            return;
        }
        let mut missing = state
            .acknowledged
            .iter()
            .filter(|txn| !history.contains(txn));
        let mut intact = state
            .members
            .iter()
            .filter(|member| member.volume == Volume::Intact);
        match missing.next() {
            Some(txn) if intact.any(|member| member.log.contains(txn)) => {
                state.broken = Some(ONE_COPY)
            }
            _ if !history.starts_with(&state.acknowledged) && !state.has_alarm => {
                state.broken = Some(ONE_HISTORY)
            }
            _ => state.acknowledged = history,
        }
    }

    fn stall(state: &mut State, at: usize) -> Option<()> {
        let member = &mut state.members[at];
        member.leader()?.committed?;
        member.leader()?.stalled_at = Some(member.durable());
        spend(&mut state.left.stalls)
    }

    fn leave(state: &mut State, at: usize) {
        let member = &mut state.members[at];
        member.log.truncate(member.durable());
        state.set_role(at, Role::Looking);
    }

    /// What a client of this member would see after a sync, if the sync can complete without the
    /// third member.
    fn after_sync<'a>(&self, state: &'a State, at: usize) -> Option<&'a [Txn]> {
        require(state.members[at].role == Role::Following || self.is(Wrong::SyncWithoutPartner))?;
        let (of, leader) = state.leader_of(at)?;
        let log = &state.members[of].log;
        let committed = leader.committed?;
        Some(if self.is(Wrong::SyncOmitsEarlyCommits) {
            &log[..committed]
        } else {
            log
        })
    }

    fn ping(&self, state: &mut State, at: usize) -> Option<()> {
        let (of, leader) = state
            .leader_of(at)
            .filter(|_| state.members[at].role == Role::Following)?;
        let member = &state.members[of];
        let acked = if of == state.subject {
            self.vouched(member, Wrong::PositionsOfApplied)
        } else {
            leader.acked[state.subject]?
        };
        let committed = leader.committed.map(|length| {
            if self.is(Wrong::UncommittedPositions) {
                acked
            } else {
                length
            }
        })?;
        let position = vote::position(
            Epoch(member.current),
            member.zxid_at(acked),
            member.zxid_at(committed),
        );
        state.members[of].position = position;
        state.members[at].position = position;
        Some(())
    }

    fn swap(&self, state: &mut State, volume: Volume, log: Vec<Txn>, epoch: i64) -> Option<()> {
        state.members[state.subject] = Member {
            accepted: epoch,
            current: epoch,
            log,
            volume,
            ..Member::default()
        };
        let knows = |at: &usize| {
            *at == state.subject
                || state.members[*at].volume == Volume::Damaged
                || Self::is_informant(state, *at)
        };
        require(
            volume != Volume::Rewound
                || ALL.iter().all(knows)
                || self.is(Wrong::LossWithoutInformant),
        )?;
        spend(&mut state.left.swaps)
    }

    /// The worst copy: its promise is as old as its log, and its current epoch is the latest.
    fn set_back(state: &mut State, at: usize, length: usize) -> Option<()> {
        let member = &mut state.members[at];
        *member = Member {
            accepted: member.zxid_at(length).epoch().0,
            current: member.current,
            log: member.log[..length].to_vec(),
            volume: Volume::Copy,
            ..Member::default()
        };
        spend(&mut state.left.copies)
    }

    fn claim(state: &mut State, at: usize) -> Option<()> {
        require(Self::is_informant(state, at))?;
        let subject = &mut state.members[state.subject];
        // An empty member stores its loss.
        require(subject.volume == Volume::Rewound && subject.current > 0)?;
        subject.volume = Volume::Copy;
        state.informant = Some(at);
        spend(&mut state.left.claims)
    }

    fn forget(&self, state: &mut State) -> Option<()> {
        let informant = state.informant.take()?;
        Self::leave(state, informant);
        state.members[informant].position = Zxid::ZERO;
        let subject = &mut state.members[state.subject];
        if subject.volume == Volume::Copy && self.is(Wrong::InformantRetracts) {
            subject.volume = Volume::Rewound;
        }
        Some(())
    }

    fn resend(&self, state: &mut State) -> Option<()> {
        let (Write::Suspended(epoch), member) = (state.write, &state.members[state.subject]) else {
            return None;
        };
        let (of, leader) = state
            .leader_of(state.subject)
            .filter(|_| member.role != Role::Joining)?;
        let applied = &member.log[..leader.commit_sent(state.subject)?.min(member.log.len())];
        let is_synced =
            applied.len() == state.members[of].log.len() || self.is(Wrong::ResendWithoutSync);
        let has = |kind| applied.iter().any(|txn| txn.1 == kind);
        require((member.current > epoch || is_synced) && !has(Kind::Write))?;
        require(!has(Kind::Fence) || self.is(Wrong::FenceIgnored))?;
        state.write = Write::Sent(member.current);
        state.members[of].leader()?.queued = 2.min(leader.queued + 1);
        Some(())
    }

    fn has_client(&self) -> bool {
        self.bounds.swaps == 0 && self.bounds.copies == 0
    }
}

impl Model for Ensemble {
    type State = State;
    type Action = Action;

    /// Member 0 serves in epoch 1. Members 1 and 2 are interchangeable.
    fn init_states(&self) -> Vec<State> {
        let mut members = ALL.map(|_| Member {
            accepted: 1,
            current: 1,
            position: Zxid::new(Epoch(1), 0),
            role: Role::Following,
            ..Member::default()
        });
        members[0].role = Role::Leading(Leader {
            acked: [None, Some(0), Some(0)],
            committed: Some(0),
            ..Leader::default()
        });
        let state = |subject| State {
            members: members.clone(),
            subject,
            left: self.bounds,
            write: if self.has_client() {
                Write::Suspended(0)
            } else {
                Write::None
            },
            served: vec![1],
            ..State::default()
        };
        if self.bounds.copies > 0 {
            // Any member may be set back, so the subject makes no difference.
            return vec![state(0)];
        }
        vec![state(0), state(1)]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        use Action::*;
        if state.broken.is_some() {
            return;
        }
        for at in ALL {
            let groups = GROUPS
                .into_iter()
                .filter(|group| group.contains(&at) && state.left.elections > 0);
            actions.extend(groups.map(|group| Elect(at, group)));
            actions.extend((state.left.damages > 0).then_some(Damage(at)));
            actions.extend((state.left.claims > 0).then_some(Claim(at)));
            if state.left.copies > 0 {
                let lengths = 0..=state.members[at].log.len();
                actions.extend(lengths.map(|length| SetBack(at, length)));
            }
            match state.members[at].role {
                Role::Looking => actions.extend(ALL.map(|leader| Join(at, leader))),
                Role::Joining => actions.extend([Replicate(at), Leave(at)]),
                Role::Following => {
                    actions.extend([Replicate(at), Leave(at)]);
                    if self.bounds.early_commits > 0 {
                        actions.extend([CommitEarly(at), Apply(at)]);
                    }
                }
                Role::Leading(leader) => {
                    actions.extend((state.left.stalls > 0).then_some(Stall(at)));
                    actions.extend(leader.stalled_at.map(|_| Flush(at)));
                    actions.extend([Commit(at), Leave(at)]);
                    actions.extend(
                        [Kind::Other, Kind::Write, Kind::Fence].map(|kind| Propose(at, kind)),
                    );
                }
            }
        }
        actions.extend(self.has_client().then_some(Resend));
        actions.extend(state.informant.map(|_| Forget));
        if state.left.swaps > 0 {
            actions.extend(ALL.map(Ping));
            actions.extend([Volume::Rewound, Volume::Foreign, Volume::RecoveredClone].map(Swap));
            actions.extend((0..=state.members[state.subject].log.len()).map(Restore));
        }
    }

    fn next_state(&self, before: &State, action: Action) -> Option<State> {
        let mut state = before.clone();
        match action {
            Action::Elect(leader, group) => {
                spend(&mut state.left.elections)?;
                self.elect(&mut state, leader, group)?;
            }
            Action::Join(at, leader) => self.join(&mut state, at, leader)?,
            Action::Replicate(at) => self.replicate(&mut state, at)?,
            Action::Propose(at, kind) => self.propose(&mut state, at, kind)?,
            Action::Commit(at) => self.commit(&mut state, at)?,
            Action::Stall(at) => Self::stall(&mut state, at)?,
            Action::Flush(at) => state.members[at].leader()?.stalled_at = None,
            Action::CommitEarly(at) => self.commit_early(&mut state, at)?,
            Action::Apply(at) => self.apply(&mut state, at)?,
            Action::Ping(at) => self.ping(&mut state, at)?,
            Action::Leave(at) => Self::leave(&mut state, at),
            Action::Swap(Volume::Rewound) => {
                self.swap(&mut state, Volume::Rewound, Vec::new(), 0)?
            }
            Action::Swap(volume) => self.swap(&mut state, volume, Vec::new(), 500)?,
            Action::Restore(length) => {
                let subject = &before.members[before.subject];
                let epoch = subject.zxid_at(length).epoch().0.max(1);
                self.swap(
                    &mut state,
                    Volume::Rewound,
                    subject.log[..length].to_vec(),
                    epoch,
                )?;
            }
            Action::Damage(at) => {
                spend(&mut state.left.damages)?;
                state.members[at] = Member {
                    volume: Volume::Damaged,
                    ..Member::default()
                };
            }
            Action::SetBack(at, length) => Self::set_back(&mut state, at, length)?,
            Action::Claim(at) => Self::claim(&mut state, at)?,
            Action::Forget => self.forget(&mut state)?,
            Action::Resend => self.resend(&mut state)?,
        }
        // A member whose leader is gone can do nothing but look for another.
        for at in ALL {
            if state.leader_of(at).is_none() {
                state.set_role(at, Role::Looking);
            }
        }
        Some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::<Self>::always(ONE_LEADER, |_, state| state.broken != Some(ONE_LEADER)),
            Property::<Self>::always(ONE_HISTORY, |_, state| state.broken != Some(ONE_HISTORY)),
            Property::<Self>::always(ONE_COPY, |_, state| state.broken != Some(ONE_COPY)),
            Property::<Self>::always(NO_RIVAL, |_, state| state.broken != Some(NO_RIVAL)),
            Property::<Self>::always(AT_MOST_ONCE, |_, state| {
                // With a client, each transaction is its write or a fence.
                state
                    .acknowledged
                    .iter()
                    .skip(1)
                    .all(|txn| txn.1 != Kind::Write)
            }),
            Property::<Self>::always(FRESH_SYNC, |model, state| {
                let mut seen = ALL.iter().filter_map(|at| model.after_sync(state, *at));
                state.has_alarm || seen.all(|log| log.starts_with(&state.acknowledged))
            }),
            Property::<Self>::always(MAJORITY_WORKS, |model, state| {
                let is_intact = |at: &usize| {
                    matches!(
                        state.members[*at].volume,
                        Volume::Intact | Volume::Superseded
                    )
                };
                let mut pairs = GROUPS[..3].iter().filter(|pair| pair.iter().all(is_intact));
                pairs.all(|pair| {
                    pair.iter()
                        .any(|at| model.elect(&mut state.clone(), *at, pair).is_some())
                })
            }),
            Property::<Self>::always(COPIES_WORK, |model, state| {
                let wins = |at| model.elect(&mut state.clone(), at, &ALL).is_some();
                model.bounds.copies == 0 || ALL.into_iter().any(wins)
            }),
            Property::<Self>::sometimes(
                "a run uses up all bounds, and commits everything",
                |model, state| {
                    state.left == Bounds::default()
                        && state.acknowledged.len() == usize::from(model.bounds.txns)
                },
            ),
        ]
    }
}

const ONE_VOLUME: Bounds = Bounds {
    elections: 3,
    txns: 2,
    swaps: 1,
    damages: 0,
    copies: 0,
    claims: 0,
    early_commits: 0,
    stalls: 0,
};
const TWO_VOLUMES: Bounds = Bounds {
    elections: 2,
    damages: 1,
    ..ONE_VOLUME
};
const COPIES: Bounds = Bounds {
    elections: 2,
    swaps: 0,
    copies: 2,
    ..ONE_VOLUME
};
const RESENDS: Bounds = Bounds {
    txns: 3,
    swaps: 0,
    ..ONE_VOLUME
};
const EARLY_COMMITS: Bounds = Bounds {
    elections: 2,
    early_commits: 2,
    ..ONE_VOLUME
};
const BACKLOGS: Bounds = Bounds {
    elections: 1,
    stalls: 1,
    ..EARLY_COMMITS
};

#[test]
fn promises_hold_when_members_apply_their_backlogs() {
    crate::assert_holds("backlogs", Ensemble::new(BACKLOGS, None));
    let resends = Bounds {
        elections: 2,
        swaps: 0,
        ..BACKLOGS
    };
    crate::assert_holds("backlogs and resends", Ensemble::new(resends, None));
}

#[test]
fn promises_hold_with_early_commits() {
    crate::assert_holds("early commits", Ensemble::new(EARLY_COMMITS, None));
    let resends = Bounds {
        swaps: 0,
        ..EARLY_COMMITS
    };
    crate::assert_holds("early commits and resends", Ensemble::new(resends, None));
}

#[test]
fn promises_hold_when_a_volume_is_lost() {
    crate::assert_holds("one volume", Ensemble::new(ONE_VOLUME, None));
}

#[test]
fn promises_hold_when_a_second_volume_is_damaged() {
    crate::assert_holds("two volumes", Ensemble::new(TWO_VOLUMES, None));
}

#[test]
fn promises_hold_when_volumes_are_copies() {
    crate::assert_holds("copies", Ensemble::new(COPIES, None));
}

#[test]
fn promises_hold_when_all_members_are_restored_one_by_one() {
    let bounds = Bounds {
        elections: 1,
        copies: 3,
        damages: 1,
        ..COPIES
    };
    crate::assert_holds("one by one", Ensemble::new(bounds, None));
}

#[test]
fn each_wrong_rule_for_copies_breaks_a_promise() {
    for (wrong, promise) in [
        (Wrong::CopyNeverLeads, COPIES_WORK),
        (Wrong::CopyRankedByEpoch, ONE_COPY),
        (Wrong::LostVotersCountInAnyQuorum, ONE_COPY),
        (Wrong::NoAlarm, ONE_HISTORY),
    ] {
        crate::assert_breaks(wrong, Ensemble::new(COPIES, Some(wrong)), promise);
    }
}

#[test]
fn stale_member_must_stay_lost_when_its_informant_reports_otherwise() {
    let bounds = Bounds {
        elections: 1,
        claims: 1,
        ..ONE_VOLUME
    };
    crate::assert_holds("claims", Ensemble::new(bounds, None));
    let wrong = Wrong::InformantRetracts;
    crate::assert_breaks(wrong, Ensemble::new(bounds, Some(wrong)), ONE_COPY);
}

#[test]
fn promises_hold_when_a_write_is_resent() {
    crate::assert_holds("resends", Ensemble::new(RESENDS, None));
}

#[test]
fn each_wrong_rule_breaks_a_promise() {
    for (wrong, bounds, promise) in [
        (Wrong::LossWithoutInformant, ONE_VOLUME, ONE_COPY),
        (Wrong::StaleMemberVotes, ONE_VOLUME, ONE_COPY),
        (Wrong::UncommittedPositions, ONE_VOLUME, MAJORITY_WORKS),
        (Wrong::LostVotersCountInAnyQuorum, ONE_VOLUME, ONE_COPY),
        (Wrong::NoAlarm, TWO_VOLUMES, ONE_HISTORY),
        (Wrong::ForgottenEpochsReused, TWO_VOLUMES, ONE_LEADER),
        (Wrong::IdentityIgnored, ONE_VOLUME, ONE_COPY),
        (Wrong::SuccessorIgnored, ONE_VOLUME, NO_RIVAL),
        (Wrong::SuccessorStored, ONE_VOLUME, MAJORITY_WORKS),
        (Wrong::HandOverSkipsDiscovery, ONE_VOLUME, ONE_COPY),
        (Wrong::CutBackToApplied, ONE_VOLUME, ONE_COPY),
        (Wrong::ResendWithoutSync, RESENDS, AT_MOST_ONCE),
        (Wrong::OldLinkNotDropped, RESENDS, AT_MOST_ONCE),
        (Wrong::FenceIgnored, RESENDS, AT_MOST_ONCE),
        (Wrong::OwnerIgnored, RESENDS, AT_MOST_ONCE),
        (Wrong::LeaderCountsBacklog, BACKLOGS, ONE_COPY),
        (Wrong::PositionsOfApplied, BACKLOGS, MAJORITY_WORKS),
        (Wrong::EarlyCommitBeforeDurable, BACKLOGS, ONE_COPY),
        (Wrong::EarlyCommitTakenForCommit, EARLY_COMMITS, ONE_COPY),
        (Wrong::EarlyCommitsForgotten, EARLY_COMMITS, ONE_COPY),
        (Wrong::SyncOmitsEarlyCommits, EARLY_COMMITS, FRESH_SYNC),
        (Wrong::SyncWithoutPartner, EARLY_COMMITS, FRESH_SYNC),
    ] {
        crate::assert_breaks(wrong, Ensemble::new(bounds, Some(wrong)), promise);
    }
}

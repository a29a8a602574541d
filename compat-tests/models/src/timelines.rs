//! Three voters whose volumes go back in time, with or without a sign of that, while elections and
//! writes go on.
//!
//! The model calls the real rules for timelines and for the rank of histories. Each transaction
//! also names the election that it came from, which the members cannot see, so the model knows when
//! equal zxids name different writes.
//!
//! An election is one step, which ends the previous leader (A5). Any quorum may hold one at any
//! time, and may ignore the third voter. That covers all timers, so no promise here depends on one.
//! A fault decides freely whether its member counts as lost, which covers all that informants may
//! know.

use base::ids::{Epoch, ServerId, Zxid};
use proto::additions::identity::EnsembleId;
use proto::additions::standing::{Fetch, Lead, Loss, MemberStanding};
use proto::additions::timeline::{EpochTag, TaggedEpoch, Timeline};
use stateright::{Model, Property};
use zab::timeline::Lineage;
use zab::{FORGOTTEN_EPOCHS_MAX, vote};

const ALL: [usize; 3] = [0, 1, 2];
const GROUPS: [&[usize]; 4] = [&[0, 1], &[0, 2], &[1, 2], &ALL];
const QUORUM: usize = 2;

const WRITES_STAY: &str = "an acknowledged write stays while a quorum keeps it";
const ONE_HISTORY: &str = "members that serve have one history";
const NOBODY_FOREIGN: &str = "a minority of known faults makes nobody foreign";
const LEARNER_STAYS: &str = "a learner that crashes is not foreign to its leader";

/// A rule of the page, changed or left out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Wrong {
    /// Members keep no timelines, as in Java.
    NoTimelines,
    /// Not a rule but A5: a member whose log is older than its epoch file has an informant, and so
    /// does not vote.
    CutWithoutInformant,
    EmptyEpochIsEvidence,
    HistoryBeforeTimeline,
    GapIgnored,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Bounds {
    elections: u8,
    writes: u8,
    faults: u8,
    /// The operator takes a newer copy of a volume. Each has one from the start.
    copies: u8,
    /// A member crashes while it enters an epoch.
    crashes: u8,
    /// A member runs Java while it wins an election, or enters an epoch.
    untagged: u8,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Txn {
    zxid: Zxid,
    election: u8,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Disk {
    accepted: Epoch,
    current: Epoch,
    log: Vec<Txn>,
    timeline: Timeline,
    /// A restored member that nobody can date is intact.
    standing: MemberStanding,
}

/// Set back, and without an informant: the member votes, and skips epochs as a leader.
const SET_BACK: MemberStanding = MemberStanding::SetBack(EnsembleId(1));
/// A candidate without a vote. It stands for a wiped member too, which could do less.
const COPY: MemberStanding = MemberStanding::Lost(Loss::Stale(EnsembleId(1)));

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Leader {
    at: usize,
    epoch: Epoch,
    timeline: Timeline,
    links: [Link; 3],
}

/// A member's relation to the leader, which has one to itself too.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Link {
    None,
    Promised,
    Crashed,
    Entered,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct State {
    disks: [Disk; 3],
    copies: [Disk; 3],
    leader: Option<Leader>,
    /// The acknowledged writes that no fault has left on fewer disks than a quorum.
    kept: Vec<Txn>,
    has_silent_fault: bool,
    left: Bounds,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Action {
    Elect(usize, &'static [usize], Release),
    /// The member enters the leader's epoch, or crashes after an earlier write.
    Enter(usize, Stored, Release),
    /// The leader and these members log a write. The others have left.
    Write(&'static [usize]),
    Copy(usize),
    Fault(usize, Fault, MemberStanding),
}

/// The writes with which a member enters an epoch, in order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Stored {
    Timeline,
    /// All but the last transaction.
    MostOfHistory,
    History,
    Epoch,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Release {
    This,
    Untagged,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    Restore,
    /// The last entry of the log is unreadable.
    Cut,
    Wipe,
}

impl Disk {
    fn last(&self) -> Zxid {
        self.log.last().map_or(Zxid::ZERO, |txn| txn.zxid)
    }

    /// Either of two equal histories may win.
    fn rank(&self) -> impl Ord + use<> {
        let is_copy = self.standing.may_lead() == Lead::FromCopy;
        let end = if is_copy {
            self.last()
        } else {
            vote::history(self.current, self.last())
        };
        (vote::rank(end, is_copy, ServerId(0)), self.last())
    }

    /// The log after a synchronisation. DIFF and TRUNC go by zxids alone, and a lost member gets a
    /// snapshot.
    fn synchronised_with(&self, leader: &[Txn]) -> Vec<Txn> {
        let known = leader.partition_point(|txn| txn.zxid <= self.last());
        let floor = leader[..known].last().map(|txn| txn.zxid);
        match self.log.iter().position(|txn| Some(txn.zxid) == floor) {
            Some(at) if self.standing.must_fetch() == Fetch::Difference => {
                [&self.log[..=at], &leader[known..]].concat()
            }
            _ => leader.to_vec(),
        }
    }
}

impl Leader {
    fn serves(&self) -> bool {
        let entered = self.links.iter().filter(|link| **link == Link::Entered);
        self.links[self.at] == Link::Entered && entered.count() >= QUORUM
    }
}

fn spend(budget: &mut u8) -> Option<()> {
    *budget = budget.checked_sub(1)?;
    Some(())
}

fn require(holds: bool) -> Option<()> {
    holds.then_some(())
}

struct Timelines {
    bounds: Bounds,
    wrong: Option<Wrong>,
}

impl Timelines {
    fn is(&self, wrong: Wrong) -> bool {
        self.wrong == Some(wrong)
    }

    fn lineage<'a>(&self, disk: &'a Disk) -> Lineage<'a> {
        match self.wrong {
            Some(Wrong::NoTimelines) => Lineage::default(),
            Some(Wrong::EmptyEpochIsEvidence) => {
                let history = vote::history(disk.current, disk.last());
                Lineage::new(&disk.timeline, disk.current, history)
            }
            _ => Lineage::new(&disk.timeline, disk.current, disk.last()),
        }
    }

    fn are_foreign(&self, one: &Disk, other: &Disk) -> bool {
        self.lineage(one).fork(self.lineage(other)).is_some()
    }

    /// Whether `at` can get the promises of this group.
    fn may_lead(&self, disks: &[Disk; 3], at: usize, group: &[usize]) -> bool {
        let own = &disks[at];
        let mut members = group.iter().map(|member| &disks[*member]);
        let votes = members
            .clone()
            .filter(|disk| disk.standing.has_vote())
            .count();
        let accepts = |disk: &Disk| !self.are_foreign(own, disk) && disk.rank() <= own.rank();
        group.contains(&at) && (votes >= QUORUM || group == ALL) && members.all(accepts)
    }

    fn elect(&self, state: &mut State, at: usize, group: &[usize], by: Release) -> Option<()> {
        spend(&mut state.left.elections)?;
        require(self.may_lead(&state.disks, at, group))?;

        let own = &state.disks[at];
        let members = group.iter().map(|member| &state.disks[*member]);
        let votes = members
            .clone()
            .filter(|disk| disk.standing.has_vote())
            .count();
        let mut epoch = members.map(|disk| disk.accepted).max()?.next();
        if own.standing != MemberStanding::Intact || votes < QUORUM {
            epoch.0 += FORGOTTEN_EPOCHS_MAX;
        }

        let tag = EpochTag(state.left.elections.into());
        let new = TaggedEpoch { epoch, tag };
        let timeline = match by {
            Release::This if self.is(Wrong::GapIgnored) => {
                Timeline::new([own.timeline.epochs(), &[new]].concat())?
            }
            Release::This => self.lineage(own).continued_by(new),
            Release::Untagged => {
                spend(&mut state.left.untagged)?;
                Timeline::default()
            }
        };

        let mut links = [Link::None; 3];
        for member in group {
            state.disks[*member].accepted = epoch;
            links[*member] = Link::Promised;
        }
        state.leader = Some(Leader {
            at,
            epoch,
            timeline,
            links,
        });
        Some(())
    }

    fn enter(&self, state: &mut State, at: usize, stored: Stored, by: Release) -> Option<()> {
        let leader = state.leader.as_mut()?;
        // The leader's history, as its trailer shows it from the promises on.
        let source = Disk {
            current: leader.epoch,
            timeline: leader.timeline.clone(),
            ..state.disks[leader.at].clone()
        };
        let disk = &mut state.disks[at];
        let may_join = match leader.links[at] {
            Link::Promised => true,
            Link::None | Link::Crashed => disk.standing.has_vote() || leader.serves(),
            Link::Entered => false,
        };
        require(may_join && disk.accepted <= leader.epoch && !self.are_foreign(disk, &source))?;

        disk.accepted = leader.epoch;
        let is_postponed = self.is(Wrong::HistoryBeforeTimeline) && stored < Stored::Epoch;
        if by == Release::Untagged {
            // Java may leave the record as it is.
            spend(&mut state.left.untagged)?;
        } else if !is_postponed {
            disk.timeline = source.timeline;
        }
        match stored {
            Stored::Timeline => {}
            Stored::MostOfHistory => {
                let (last, rest) = source.log.split_last()?;
                require(!disk.log.contains(last))?;
                disk.log = disk.synchronised_with(rest);
            }
            Stored::History | Stored::Epoch => disk.log = disk.synchronised_with(&source.log),
        }
        if stored == Stored::Epoch {
            disk.current = leader.epoch;
            disk.standing = MemberStanding::Intact;
            leader.links[at] = Link::Entered;
            return Some(());
        }

        leader.links[at] = Link::Crashed;
        if at == leader.at {
            state.leader = None;
        }
        spend(&mut state.left.crashes)
    }

    fn write(state: &mut State, members: &[usize]) -> Option<()> {
        spend(&mut state.left.writes)?;
        let leader = state.leader.as_mut().filter(|leader| leader.serves())?;
        let have_entered = members.iter().all(|at| leader.links[*at] == Link::Entered);
        require(have_entered && members.contains(&leader.at))?;

        let txn = Txn {
            zxid: vote::history(leader.epoch, state.disks[leader.at].last()).next(),
            election: state.left.elections,
        };
        for at in ALL {
            if members.contains(&at) {
                state.disks[at].log.push(txn);
            } else {
                leader.links[at] = Link::None;
            }
        }

        if members.len() >= QUORUM {
            state.kept.push(txn);
        } else {
            state.leader = None;
        }
        Some(())
    }

    fn fault(state: &mut State, at: usize, fault: Fault, standing: MemberStanding) -> Option<()> {
        spend(&mut state.left.faults)?;
        let disk = &mut state.disks[at];
        match fault {
            Fault::Restore => disk.clone_from(&state.copies[at]),
            Fault::Cut => drop(disk.log.pop()?),
            Fault::Wipe => *disk = Disk::default(),
        }
        disk.standing = standing;
        state.has_silent_fault |= standing.has_vote();

        let holders = |txn| {
            state
                .disks
                .iter()
                .filter(|disk| disk.log.contains(&txn))
                .count()
        };
        state.kept.retain(|txn| holders(*txn) >= QUORUM);
        if let Some(leader) = &mut state.leader {
            leader.links[at] = Link::None;
        }
        state.leader.take_if(|leader| !leader.serves());
        Some(())
    }

    /// P11 and P12 need a tag for every epoch.
    fn is_tagged(&self, state: &State) -> bool {
        state.left.untagged == self.bounds.untagged
    }
}

impl Model for Timelines {
    type State = State;
    type Action = Action;

    /// Member 0 serves in epoch 1, and all have one write.
    fn init_states(&self) -> Vec<State> {
        let epoch = Epoch(1);
        let tag = EpochTag(u64::MAX);
        let timeline = Lineage::default().continued_by(TaggedEpoch { epoch, tag });
        let txn = Txn {
            zxid: Zxid::new(epoch, 1),
            election: self.bounds.elections,
        };
        let disks = ALL.map(|_| Disk {
            accepted: epoch,
            current: epoch,
            log: vec![txn],
            timeline: timeline.clone(),
            standing: MemberStanding::Intact,
        });
        vec![State {
            copies: disks.clone(),
            disks,
            leader: Some(Leader {
                at: 0,
                epoch,
                timeline,
                links: [Link::Entered; 3],
            }),
            kept: vec![txn],
            has_silent_fault: false,
            left: self.bounds,
        }]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        let left = state.left;
        for at in ALL {
            if left.elections > 0 {
                actions.extend(GROUPS.map(|group| Action::Elect(at, group, Release::This)));
            }
            actions.push(Action::Enter(at, Stored::Epoch, Release::This));
            if left.untagged > 0 {
                actions.push(Action::Enter(at, Stored::Epoch, Release::Untagged));
                actions.extend(GROUPS.map(|group| Action::Elect(at, group, Release::Untagged)));
            }
            if left.crashes > 0 {
                let early = [Stored::Timeline, Stored::MostOfHistory, Stored::History];
                actions.extend(early.map(|stored| Action::Enter(at, stored, Release::This)));
            }
            actions.extend((left.copies > 0).then_some(Action::Copy(at)));
            if left.faults > 0 {
                let faults = [
                    (Fault::Restore, MemberStanding::Intact),
                    (Fault::Restore, SET_BACK),
                    (Fault::Restore, COPY),
                    (Fault::Cut, COPY),
                    (Fault::Wipe, COPY),
                ];
                actions.extend(faults.map(|(fault, standing)| Action::Fault(at, fault, standing)));
                if self.is(Wrong::CutWithoutInformant) {
                    actions.push(Action::Fault(at, Fault::Cut, SET_BACK));
                }
            }
        }
        if left.writes > 0 {
            let alone: [&[usize]; 3] = [&[0], &[1], &[2]];
            actions.extend(alone.into_iter().chain(GROUPS).map(Action::Write));
        }
    }

    fn next_state(&self, before: &State, action: Action) -> Option<State> {
        let mut state = before.clone();
        match action {
            Action::Elect(at, group, by) => self.elect(&mut state, at, group, by)?,
            Action::Enter(at, stored, by) => self.enter(&mut state, at, stored, by)?,
            Action::Write(members) => Self::write(&mut state, members)?,
            Action::Copy(at) => {
                spend(&mut state.left.copies)?;
                require(state.disks[at].standing == MemberStanding::Intact)?;
                state.copies[at] = state.disks[at].clone();
            }
            Action::Fault(at, fault, standing) => Self::fault(&mut state, at, fault, standing)?,
        }
        Some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            // Judges every election that could come next, also beyond the bounds.
            Property::<Self>::always(WRITES_STAY, |model, state| {
                let may_lead = |at: &usize| {
                    let mut groups = GROUPS.into_iter();
                    groups.any(|group| model.may_lead(&state.disks, *at, group))
                };
                let has_all = |at: usize| {
                    let log = &state.disks[at].log;
                    state.kept.iter().all(|txn| log.contains(txn))
                };
                !model.is_tagged(state) || ALL.into_iter().filter(may_lead).all(has_all)
            }),
            Property::<Self>::always(ONE_HISTORY, |model, state| {
                let Some(leader) = state.leader.as_ref().filter(|_| model.is_tagged(state)) else {
                    return true;
                };
                let mut entered = ALL
                    .into_iter()
                    .filter(|at| leader.links[*at] == Link::Entered);
                entered.all(|at| state.disks[at].log == state.disks[leader.at].log)
            }),
            Property::<Self>::always(NOBODY_FOREIGN, |model, state| {
                let faults = usize::from(model.bounds.faults - state.left.faults);
                let are_foreign = |pair: &&[usize]| {
                    model.are_foreign(&state.disks[pair[0]], &state.disks[pair[1]])
                };
                state.has_silent_fault || faults >= QUORUM || !GROUPS[..3].iter().any(are_foreign)
            }),
            Property::<Self>::always(LEARNER_STAYS, |model, state| {
                let Some(leader) = state.leader.as_ref().filter(|leader| leader.serves()) else {
                    return true;
                };
                let mut crashed = ALL
                    .into_iter()
                    .filter(|at| leader.links[*at] == Link::Crashed);
                !crashed.any(|at| model.are_foreign(&state.disks[at], &state.disks[leader.at]))
            }),
            Property::<Self>::sometimes(
                "a member stays out beside a quorum that serves",
                |model, state| {
                    let Some(leader) = state.leader.as_ref().filter(|leader| leader.serves())
                    else {
                        return false;
                    };
                    let is_out = |disk| model.are_foreign(disk, &state.disks[leader.at]);
                    state.disks.iter().any(is_out)
                },
            ),
        ]
    }
}

const RESTORES: Bounds = Bounds {
    elections: 2,
    writes: 2,
    faults: 3,
    copies: 0,
    crashes: 0,
    untagged: 0,
};
const COPIES: Bounds = Bounds {
    faults: 2,
    copies: 1,
    ..RESTORES
};
const CRASHES: Bounds = Bounds {
    elections: 3,
    faults: 1,
    crashes: 1,
    ..RESTORES
};
const JAVA_MEMBERS: Bounds = Bounds {
    faults: 1,
    untagged: 2,
    ..RESTORES
};

#[test]
fn restored_voters_keep_what_they_have_acknowledged() {
    for (name, bounds) in [
        ("timelines, three faults", RESTORES),
        ("timelines, later copies", COPIES),
        ("timelines, crashes", CRASHES),
        ("timelines, Java members", JAVA_MEMBERS),
    ] {
        let wrong = None;
        crate::assert_holds(name, Timelines { bounds, wrong });
    }
}

#[test]
fn each_wrong_rule_breaks_a_promise() {
    for (wrong, bounds, promise) in [
        (Wrong::NoTimelines, RESTORES, WRITES_STAY),
        (Wrong::NoTimelines, RESTORES, ONE_HISTORY),
        (Wrong::CutWithoutInformant, RESTORES, WRITES_STAY),
        (Wrong::EmptyEpochIsEvidence, CRASHES, NOBODY_FOREIGN),
        (Wrong::HistoryBeforeTimeline, CRASHES, LEARNER_STAYS),
        (Wrong::GapIgnored, JAVA_MEMBERS, NOBODY_FOREIGN),
    ] {
        let model = Timelines {
            bounds,
            wrong: Some(wrong),
        };
        crate::assert_breaks(wrong, model, promise);
    }
}

//! Decides from the members' reports whether this server may be recovered, or may join another.
//! Does no I/O.

use base::ids::{Epoch, ServerId, Zxid};
use proto::additions::identity::{EnsembleId, Identity};
use proto::membership::Membership;
use quorum::recovery::HistoryReport;
use zab::quorum::is_quorum;
use zab::timeline::Lineage;
use zab::vote;

/// What a member has, by its report or by its files.
#[derive(Clone, Debug)]
pub(super) struct Member {
    pub id: ServerId,
    pub history: HistoryReport,
    /// The list in force.
    pub list: Membership,
}

/// What a query told about another member.
#[derive(Debug)]
pub(super) enum Response {
    Report(Box<Member>),
    /// Something listens at the election port, but sent no report: a Java server,
    /// or a member that rejects this server's credentials.
    Opaque(String),
    Unreachable(String),
}

/// This server and the other members.
#[derive(Debug)]
pub(super) struct Survey {
    pub own: Member,
    pub others: Vec<(ServerId, Response)>,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum JoinVerdict {
    Join(Identity),
    /// This server has that ensemble's history, and keeps its data. It may need the list.
    KeepHistory,
    Refuse(String),
}

impl Member {
    pub(super) fn is_foreign_to(&self, other: &Member) -> bool {
        let ids = self.confirmed().zip(other.confirmed());
        ids.is_some_and(|(own, other)| own != other)
    }

    pub(super) fn has_forked_from(&self, other: &Member) -> bool {
        self.lineage().fork(other.lineage()).is_some()
    }

    /// Whether this member has been recovered, or its ensemble continues the history of `old`.
    fn succeeds(&self, old: &Member) -> bool {
        let record = &self.history.record;
        let predecessor = record.identity.and_then(|identity| identity.predecessor);
        record.is_recovering || (predecessor.is_some() && predecessor == old.ensemble())
    }

    fn ensemble(&self) -> Option<EnsembleId> {
        self.history.record.ensemble()
    }

    fn confirmed(&self) -> Option<EnsembleId> {
        self.history.record.confirmed_identity()
    }

    fn lineage(&self) -> Lineage<'_> {
        let history = &self.history;
        Lineage::new(
            &history.record.timeline,
            history.current_epoch,
            history.last,
        )
    }

    /// Histories are ordered as in an election.
    fn rank(&self) -> (Epoch, Zxid) {
        let last = self.history.last;
        (self.history.current_epoch.max(last.epoch()), last)
    }
}

/// Decides whether `own` may give up its data and its list for those of `source`.
///
/// The source must have a history, and must list this server. An empty server needs no more,
/// because it loses nothing. One with data is protected against the likely mistakes, unless
/// `is_forced`.
pub(super) fn judge_join(own: &Member, source: &Member, is_forced: bool) -> JoinVerdict {
    let id = source.id;
    let theirs = &source.history;
    if id == own.id {
        return JoinVerdict::Refuse(format!(
            "the other server has this server's id, {id}. Check the file myid, and name another member"
        ));
    }
    let Some(identity) = theirs
        .record
        .identity
        .filter(|_| !theirs.record.standing.is_lost())
    else {
        return JoinVerdict::Refuse(format!(
            "server {id} has no ensemble's history to give. Name the member that was recovered, or one that serves"
        ));
    };

    let ours = &own.history;
    let is_same_history = own.ensemble() == Some(identity.id) && !own.has_forked_from(source);
    let is_intact = !ours.is_unused && !ours.is_damaged && !ours.record.standing.is_lost();
    // An interrupted join may have left some of the old files.
    let has_data = !ours.is_unused && ours.record.standing.awaits().is_none();
    let is_recovered = source.succeeds(own);

    // Such a member gives up nothing, and the source may need its vote in order to serve. A newer
    // list with other members is a sign of a restore that the timelines do not show.
    let fits_list =
        own.list.version <= source.list.version || own.list.has_same_members(&source.list);
    let keeps_history = is_same_history && is_intact && fits_list && !is_forced;

    let mistake = if !has_data || keeps_history || is_forced {
        None
    } else if theirs.record.is_recovering && ours.last > theirs.last {
        Some(format!(
            "server {id} was recovered but has not served yet, and this server is ahead. To keep this server's data, \
             stop all members, and begin the recovery again here, without --join. To give up this server's data, pass \
             both --join and --force"
        ))
    } else if !is_recovered && !theirs.is_serving {
        Some(format!(
            "server {id} does not serve, and has not been recovered. Wait until it serves, or follow `ferrokeeper help \
             recovery lost-quorum`. If it has the right data, and needs this server for its quorum, add --force"
        ))
    } else if !is_recovered && !is_same_history && theirs.is_unused {
        Some(format!(
            "server {id} serves an empty tree, and this server has data. To keep that data, stop the other members, and \
             recover here, without --join. To give it up, add --force"
        ))
    } else {
        None
    };

    if let Some(mistake) = mistake {
        JoinVerdict::Refuse(mistake)
    } else if !source.list.servers.contains_key(&own.id) {
        JoinVerdict::Refuse(format!(
            "the ensemble of server {id} does not list this server. Leave this server off. Once that ensemble serves, \
             add the server there, and repeat this command: see `ferrokeeper help recovery bring-a-server-back`"
        ))
    } else if keeps_history {
        JoinVerdict::KeepHistory
    } else {
        JoinVerdict::Join(identity)
    }
}

impl Survey {
    fn reports(&self) -> impl Iterator<Item = &Member> {
        let responses = self.others.iter();
        responses.filter_map(|(_, response)| match response {
            Response::Report(member) => Some(&**member),
            _ => None,
        })
    }

    /// Members with data that may be of this server's ensemble.
    fn survivors(&self) -> impl Iterator<Item = &Member> {
        let reports = self.reports();
        reports.filter(|other| !other.history.is_unused && !self.own.is_foreign_to(other))
    }

    /// A member with the history of a recovery that has taken place already.
    pub(super) fn successor(&self) -> Option<&Member> {
        let own = &self.own;
        let is_awaited = |other: &Member| {
            own.history.record.standing.awaits().is_some() && other.ensemble() == own.ensemble()
        };
        // A member that has only joined so far has none of the recovered data.
        let mut with_data = self
            .reports()
            .filter(|other| !other.history.record.standing.is_lost());
        with_data.find(|other| other.succeeds(own) || is_awaited(other))
    }

    /// The identity of the other survivors.
    pub(super) fn old_identity(&self) -> Option<EnsembleId> {
        self.survivors().find_map(Member::confirmed)
    }

    pub(super) fn highest_epoch(&self) -> Epoch {
        let all = self.reports().chain([&self.own]);
        let epochs =
            all.flat_map(|member| [member.history.accepted_epoch, member.list.version.epoch()]);
        epochs.fold(Epoch::ZERO, Epoch::max)
    }

    /// The reason not to recover from this server's data, with the list `decided`.
    pub(super) fn objection(&self, decided: &Membership) -> Option<String> {
        let own = &self.own;
        // The recovered ensemble would succeed that member's too, which would then stop voting.
        if let Some(Member { id, .. }) = self.survivors().find(|other| own.has_forked_from(other)) {
            return Some(format!(
                "server {id} is running on another branch of the history, and may have writes that this server lacks. \
                 To choose between the two, see `ferrokeeper help recovery two-histories`"
            ));
        }

        let in_use = |other: &&Member| other.history.is_serving && !other.history.is_unused;
        for other in self.reports().filter(in_use) {
            let id = other.id;
            if !own.is_foreign_to(other) {
                return Some(format!(
                    "the quorum is not lost: server {id} is serving. Start this server, and it joins"
                ));
            }
            if decided.servers.contains_key(&id) {
                return Some(format!(
                    "server {id} is serving another ensemble, to which clients have written. To replace that data by \
                     this server's, stop the members of that ensemble, and repeat this command"
                ));
            }
        }

        let best = self.survivors().max_by_key(|other| other.rank());
        if let Some(best) = best.filter(|best| best.rank() > own.rank()) {
            return Some(format!(
                "server {} is ahead of this server, at zxid {}. Start this server, and recover there",
                best.id, best.history.last
            ));
        }

        if is_quorum(&own.list, &|id| self.may_vote(id)) && own.list.voters().count() > 1 {
            return Some(
                "the quorum is not lost: this server and the members that are running can elect a leader. Start this \
                 server. Members that send no report count here: stop those that have no data"
                    .to_owned(),
            );
        }

        // An operator who takes votes away has named the survivors, and each of those has to be
        // compared.
        let names_survivors = own.list.voter_ids().any(|id| !decided.is_voter(id));
        self.others.iter().find_map(|(id, response)| {
            let advice = match response {
                Response::Opaque(_) => "If it is a Java server, compare with `ferrokeeper history`, and stop it",
                Response::Unreachable(_) if names_survivors && decided.is_voter(*id) => {
                    "Start that member if it has data. Otherwise leave it out of --voters, and add it later"
                }
                _ => return None,
            };
            Some(format!(
                "server {id} may be ahead of this server, and sends no report. {advice}"
            ))
        })
    }

    /// Whether this server and server `id` would count each other's vote.
    fn may_vote(&self, id: ServerId) -> bool {
        let mut reports = self.reports();
        let had_data = reports.any(|other| other.history.record.had_data.contains(&id));
        let reach =
            |member: &Member| vote::history(member.history.current_epoch, member.history.last);
        let with_data = || self.survivors().chain([&self.own]);
        let votes = |member: &Member| {
            let record = &member.history.record;
            let is_stale = with_data().any(|other| {
                vote::is_stale(
                    reach(member),
                    other.history.record.reached.get(&id),
                    reach(other),
                )
            });
            let has_replaced_data = record.standing.is_of_unknown_age() && had_data;
            // A member adopts a newer list, but not one that the operator has edited here.
            let list = &self.own.list;
            let shares_list =
                member.list.version < list.version || member.list.voter_ids().eq(list.voter_ids());
            shares_list && record.standing.has_vote() && !is_stale && !has_replaced_data
        };

        let is_opaque = |(other, response): &(ServerId, Response)| {
            *other == id && matches!(response, Response::Opaque(_))
        };
        with_data().any(|member| member.id == id && votes(member))
            || self.others.iter().any(is_opaque)
    }
}

#[cfg(test)]
pub(super) mod tests {
    #![allow(clippy::unwrap_used)]
    use proptest::prelude::*;
    use proto::additions::identity::MemberRecord;
    use zab::recovery::{joined, recovered};

    use super::*;
    use crate::testing::voters;

    const OWN: u64 = 0xa;

    /// One of three voters, whose log ends at `counter`.
    pub(crate) fn member(id: i64, ensemble: u64, counter: u32) -> Member {
        let identity = Identity {
            id: EnsembleId(ensemble),
            is_confirmed: true,
            predecessor: None,
        };
        let history = HistoryReport {
            is_serving: false,
            is_unused: counter == 0,
            is_damaged: false,
            accepted_epoch: Epoch(1),
            current_epoch: Epoch(1),
            last: Zxid::new(Epoch(1), counter),
            voters: Vec::new(),
            record: MemberRecord {
                identity: Some(identity),
                ..MemberRecord::default()
            },
        };
        Member {
            id: ServerId(id),
            history,
            list: voters(3),
        }
    }

    fn looking(ensemble: u64, counter: u32) -> Response {
        Response::Report(Box::new(member(0, ensemble, counter)))
    }

    fn serving(ensemble: u64, counter: u32) -> Response {
        let mut member = member(0, ensemble, counter);
        member.history.is_serving = true;
        Response::Report(Box::new(member))
    }

    /// This server is server 1 of `count` voters, at counter 5. The others get the next ids.
    fn survey(count: i64, others: impl IntoIterator<Item = Response>) -> Survey {
        let mut others = Vec::from_iter((2..).map(ServerId).zip(others));
        for (id, response) in &mut others {
            if let Response::Report(member) = response {
                member.id = *id;
                member.list = voters(count);
            }
        }
        let own = Member {
            list: voters(count),
            ..member(1, OWN, 5)
        };
        Survey { own, others }
    }

    fn tag(member: &mut Member, tag: &str) {
        let text = format!("timeline={}:{tag}", member.history.last.epoch());
        member.history.record.timeline = MemberRecord::decode(&text).unwrap().timeline;
    }

    #[test]
    fn objections() {
        let down = || Response::Unreachable(String::new());
        let opaque = || Response::Opaque(String::new());
        let cases = [
            (3, 3, vec![down(), down()], None),
            (3, 3, vec![serving(OWN, 5)], Some("server 2 is serving.")),
            (3, 3, vec![looking(OWN, 4)], Some("can elect")),
            (3, 3, vec![opaque()], Some("can elect")),
            (5, 5, vec![opaque()], Some("sends no report")),
            (5, 5, vec![looking(OWN, 5)], None),
            (5, 5, vec![down(), looking(OWN, 6)], Some("3 is ahead")),
            (3, 3, vec![looking(0xb, 9)], None),
            (3, 3, vec![serving(0xb, 0), serving(0xb, 0)], None),
            (3, 3, vec![serving(0xb, 1)], Some("another ensemble")),
            (3, 1, vec![serving(0xb, 1), down()], None),
            (5, 2, vec![down()], Some("sends no report")),
            (3, 4, vec![down(), down(), down()], None),
        ];
        for (count, decided, others, expected) in cases {
            let survey = survey(count, others);
            match (survey.objection(&voters(decided)), expected) {
                (None, None) => {}
                (Some(text), Some(part)) if text.contains(part) => {}
                (objection, _) => panic!("{survey:?}: {objection:?}"),
            }
        }
    }

    #[test]
    fn survivors_are_no_quorum_of_a_list_that_only_this_server_has() {
        let mut survey = survey(5, [looking(OWN, 5)]);
        survey.own.list = voters(2);
        assert_eq!(survey.objection(&voters(2)), None);

        survey.own.list.version = Zxid(1);
        assert!(survey.objection(&voters(2)).unwrap().contains("can elect"));
    }

    #[test]
    fn running_member_on_another_branch_prevents_a_recovery() {
        for (ensemble, other_tag, is_refused) in
            [(OWN, "a", false), (OWN, "b", true), (0xb, "b", false)]
        {
            let mut other = member(2, ensemble, 1);
            tag(&mut other, other_tag);
            let mut survey = survey(5, [Response::Report(Box::new(other))]);
            tag(&mut survey.own, "a");

            let objection = survey.objection(&voters(1));
            assert_eq!(objection.is_some(), is_refused, "{objection:?}");
        }
    }

    /// What a member may be, beside the old ensemble `OWN` and its successor.
    #[derive(Clone, Copy, Debug, PartialEq)]
    enum State {
        Blank,
        Old,
        OtherBranch,
        Foreign,
        Recovered,
        Successor,
        Joined,
    }

    fn in_state(id: i64, state: State, counter: u32) -> Member {
        let mut member = member(id, OWN, counter);
        tag(
            &mut member,
            if state == State::OtherBranch {
                "b"
            } else {
                "a"
            },
        );
        let recovered = recovered(&member.history.record, EnsembleId(0xb), None);

        member.history.is_unused |= matches!(state, State::Blank | State::Joined);
        member.history.record = match state {
            State::Blank => MemberRecord::default(),
            State::Old | State::OtherBranch => member.history.record,
            State::Foreign => self::member(id, 0xc, counter).history.record,
            State::Recovered => recovered,
            State::Successor => MemberRecord {
                is_recovering: false,
                ..recovered
            },
            State::Joined => joined(recovered.identity.unwrap(), ServerId(3)),
        };
        member
    }

    #[test]
    fn only_a_member_with_the_recovered_data_is_joined_unasked() {
        for (state, is_joined) in [
            (State::Recovered, true),
            (State::Successor, true),
            (State::Joined, false),
            (State::Foreign, false),
        ] {
            let survey = survey(3, [Response::Report(Box::new(in_state(2, state, 5)))]);
            assert_eq!(survey.successor().is_some(), is_joined, "{survey:?}");
        }
    }

    fn any_state() -> impl Strategy<Value = State> {
        use State::*;
        prop::sample::select(
            &[
                Blank,
                Old,
                OtherBranch,
                Foreign,
                Recovered,
                Successor,
                Joined,
            ][..],
        )
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(4000))]
        #[test]
        fn join_follows_its_rules(
            (own_state, own_counter) in (any_state(), 1..3_u32),
            (state, counter) in (any_state(), 0..3_u32),
            [serves, is_listed, is_forced] in any::<[bool; 3]>(),
        ) {
            let own = in_state(3, own_state, own_counter);
            let mut source = in_state(1, state, counter);
            source.history.is_serving = serves && state != State::Recovered;
            source.list = voters(if is_listed { 3 } else { 2 });
            let verdict = judge_join(&own, &source, is_forced);
            let is_refused = matches!(verdict, JoinVerdict::Refuse(_));

            let is_of_recovery = |state: &State| matches!(state, State::Recovered | State::Successor);
            let has_history = !matches!(state, State::Blank | State::Joined);
            let has_nothing_to_lose = matches!(own_state, State::Blank | State::Joined);
            if !has_history || !is_listed {
                prop_assert!(is_refused);
            } else if has_nothing_to_lose {
                prop_assert_eq!(verdict, JoinVerdict::Join(source.history.record.identity.unwrap()));
            } else if is_forced {
                prop_assert!(matches!(verdict, JoinVerdict::Join(_)));
            } else if own_state == state || [own_state, state].iter().all(is_of_recovery) {
                prop_assert_eq!(verdict, JoinVerdict::KeepHistory);
            } else if state == State::Recovered {
                prop_assert_eq!(is_refused, own_counter > counter);
            } else if state == State::Successor && own_state == State::Old {
                prop_assert!(!is_refused);
            } else if state == State::Foreign {
                prop_assert_eq!(is_refused, !serves || counter == 0);
            }
        }
    }
}

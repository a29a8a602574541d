//! Decides from the members' reports whether this server may be recovered, or may join another.
//! Does no I/O.

use base::ids::{Epoch, ServerId, Zxid};
use proto::additions::identity::EnsembleId;
use proto::additions::piggyback::EpochEnds;
use proto::membership::Membership;
use quorum::recovery::{HistoryReport, join_command};
use zab::quorum::is_quorum;
use zab::timeline::Lineage;
use zab::vote;

/// What a member has, by its report or by its files.
#[derive(Clone, Debug)]
pub(super) struct Member {
    pub id: ServerId,
    pub history: HistoryReport,
    /// The size of the tree, if that is known.
    pub znodes: Option<u64>,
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
    /// This server's data is a prefix of the source's history. The server may need the list.
    KeepData,
    GiveUpData,
    Refuse(String),
}

/// How another member's history relates to this server's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Relation {
    /// Both have one identity, and no fork shows.
    Same,
    /// The other member has been recovered from this server's ensemble.
    Continued,
    /// The timelines have forked.
    Branch,
    /// The other member has the data of another ensemble.
    Foreign,
    /// One of the two has no confirmed identity, or has been recovered from data without one.
    Unknown,
}

impl Member {
    pub(super) fn is_foreign_to(&self, other: &Member) -> bool {
        let ids = self.confirmed().zip(other.confirmed());
        ids.is_some_and(|(own, other)| own != other)
    }

    pub(super) fn has_forked_from(&self, other: &Member) -> bool {
        self.lineage().fork(other.lineage()).is_some()
    }

    /// Classifies the other member's history by the two identities and timelines. Different
    /// ensembles take precedence over a fork, and a fork over a common identity.
    pub(super) fn relation(&self, other: &Member) -> Relation {
        let is_known_as = |id: Option<EnsembleId>| {
            id.is_some() && [self.ensemble(), self.ensemble_of_log()].contains(&id)
        };
        let is_same = self.ensemble().is_some() && self.ensemble() == other.ensemble();
        let is_continued = is_known_as(other.predecessor());
        // A member that was recovered from data without an identity may have any ensemble's data.
        let is_foreign = self.is_foreign_to(other)
            && self.ensemble_of_log().is_some()
            && other.ensemble_of_log().is_some();

        if is_foreign && !is_same && !is_continued {
            Relation::Foreign
        } else if self.has_forked_from(other) {
            Relation::Branch
        } else if is_same {
            Relation::Same
        } else if is_continued {
            Relation::Continued
        } else {
            Relation::Unknown
        }
    }

    /// Whether this member's history is provably a prefix of the other's.
    ///
    /// Members that have entered an epoch with the same tag had the same history at that moment. So
    /// the other must have entered this member's last epoch, and must have all that this member has
    /// logged there. An epoch without transactions counts too, because it wins elections.
    fn is_prefix_of(&self, other: &Member) -> bool {
        let HistoryReport {
            current_epoch,
            last,
            record,
            ..
        } = &self.history;
        let reach = vote::history(*current_epoch, *last);
        let own = Lineage::new(&record.timeline, *current_epoch, reach);

        let mut ends = other.history.epoch_ends.clone();
        ends.insert(0, other.history.last);
        // If the other's log no longer shows the end of that epoch, a later epoch that both have
        // entered still proves that the other has the transactions.
        let has_log = EpochEnds(ends)
            .has(*last)
            .unwrap_or(last.epoch() < reach.epoch());

        self.ensemble().is_some()
            && self.ensemble() == other.ensemble()
            && other.lineage().has_end_of(own)
            && has_log
    }

    /// Whether this member has been recovered, or its ensemble continues the history of `old`.
    fn succeeds(&self, old: &Member) -> bool {
        let predecessor = self.predecessor();
        self.history.record.is_recovering
            || (predecessor.is_some() && predecessor == old.ensemble())
    }

    /// Whether this recovered member has the timeline of its log, without which a fork does not
    /// show. A restore has none, and a restart after the member's election loses the timeline.
    fn has_timeline_of_log(&self) -> bool {
        let history = &self.history;
        let newest = history.record.timeline.epochs().last();
        newest.is_some_and(|newest| newest.epoch < history.current_epoch)
    }

    fn predecessor(&self) -> Option<EnsembleId> {
        self.history.record.identity?.predecessor
    }

    /// The ensemble whose zxids the log ends with. A recovered member has a new identity, and has
    /// yet to log anything under it.
    fn ensemble_of_log(&self) -> Option<EnsembleId> {
        if self.history.record.is_recovering {
            self.predecessor()
        } else {
            self.ensemble()
        }
    }

    fn ensemble(&self) -> Option<EnsembleId> {
        self.history.record.ensemble()
    }

    fn confirmed(&self) -> Option<EnsembleId> {
        self.history.record.confirmed_identity()
    }

    fn lineage(&self) -> Lineage<'_> {
        let history = &self.history;
        let timeline = &history.record.timeline;
        // The epoch of a recovery has no tag, and the timeline is that of the recovered log.
        let newest = timeline.epochs().last();
        let current_epoch = match newest.filter(|_| history.record.is_recovering) {
            Some(newest) => newest.epoch.min(history.current_epoch),
            None => history.current_epoch,
        };
        Lineage::new(timeline, current_epoch, history.last)
    }

    /// Returns the key by which an election orders histories: the epoch, and then the last zxid.
    fn rank(&self) -> (Epoch, Zxid) {
        let last = self.history.last;
        (self.history.current_epoch.max(last.epoch()), last)
    }
}

/// Decides whether `own` may join `source`, and whether it then keeps its data.
///
/// The source must have a history, and must list this server. If this server would give up data,
/// the join is also refused where [`likely_mistake`] finds one, unless `is_forced`.
pub(super) fn judge_join(own: &Member, source: &Member, is_forced: bool) -> JoinVerdict {
    let id = source.id;
    let theirs = &source.history;
    if id == own.id {
        return JoinVerdict::Refuse(format!(
            "the other server has this server's id, {id}. Check the file myid, and name another member"
        ));
    }
    // An ensemble that only Java has led has no identity.
    let has_history = theirs.record.identity.is_some() || theirs.is_serving;
    if !has_history || theirs.record.standing.is_lost() {
        return JoinVerdict::Refuse(format!(
            "server {id} has no data that this server could take. Name the member that was recovered, or one that serves"
        ));
    }

    let ours = &own.history;
    let is_intact = !ours.is_damaged && !ours.record.standing.is_lost();
    // A newer list with other members has come from a history that the source lacks.
    let fits_list =
        own.list.version <= source.list.version || own.list.has_same_members(&source.list);
    // Such a member gives up nothing, and the source may need its vote in order to serve.
    let keeps_data = is_intact && fits_list && own.is_prefix_of(source) && !is_forced;

    // An interrupted join may have left some of the old files.
    let has_data = !ours.is_unused && ours.record.standing.awaits().is_none();
    let mistake = (has_data && !keeps_data && !is_forced).then(|| likely_mistake(own, source));

    if let Some(mistake) = mistake.flatten() {
        JoinVerdict::Refuse(mistake)
    } else if !source.list.servers.contains_key(&own.id) {
        JoinVerdict::Refuse(format!(
            "the ensemble of server {id} does not list this server. Leave this server off. Once that ensemble serves, \
             follow `ferrokeeper help lost-quorum bring-a-server-back`"
        ))
    } else if keeps_data {
        JoinVerdict::KeepData
    } else {
        JoinVerdict::GiveUpData
    }
}

/// Why an operator would probably not want `own` to give up its data for that of `source`.
fn likely_mistake(own: &Member, source: &Member) -> Option<String> {
    let id = source.id;
    let theirs = &source.history;

    if theirs.record.is_recovering && own.history.last > theirs.last {
        // Zxids compare only within one history.
        let finding = match own.relation(source) {
            // A recovery takes a new epoch. A standalone run counts on in the old one, and so has
            // used this server's zxids for other writes.
            Relation::Continued if theirs.current_epoch <= own.history.current_epoch => {
                return None;
            }
            Relation::Branch | Relation::Foreign => return None,
            Relation::Same | Relation::Continued if source.has_timeline_of_log() => "is ahead",
            _ => "may be ahead: compare the two trees above",
        };
        Some(format!(
            "server {id} was recovered but has not served yet, and this server {finding}. To keep this server's data, \
             stop all members, and begin the recovery again here, without --join. To give up this server's data, pass \
             both --join and --force"
        ))
    } else if source.succeeds(own) {
        None
    } else if !theirs.is_serving && source.is_prefix_of(own) && !own.history.is_damaged {
        Some(format!(
            "server {id} does not serve, and this server has all the data that server {id} has. Start this server, and the \
             members elect a leader. To give up the newer data of this server instead, add --force"
        ))
    } else if !theirs.is_serving {
        Some(format!(
            "server {id} does not serve, and has not been recovered. Wait until it serves, or follow `ferrokeeper help \
             lost-quorum`. If it has the right data, and needs this server for its quorum, add --force"
        ))
    } else if theirs.is_unused {
        Some(format!(
            "server {id} serves an empty tree, and this server has data. To keep that data, stop the other members, and \
             recover here, without --join. To give it up, add --force"
        ))
    } else {
        None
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

    /// Returns the reason not to recover from this server's data, with the list `decided`, if there
    /// is one. The checks are, in order: a survivor is on another branch; a member serves this
    /// ensemble, or serves another and is in `decided`; a survivor is ahead; the running members
    /// and this server could elect a leader; or a member that sends no report may be ahead.
    pub(super) fn objection(&self, decided: &Membership) -> Option<String> {
        let own = &self.own;
        // The recovered ensemble would succeed that member's too, which would then stop voting.
        if let Some(Member { id, .. }) = self.survivors().find(|other| own.has_forked_from(other)) {
            return Some(format!(
                "server {id} is running on another branch of the history, and may have writes that this server lacks. \
                 To choose between the two, see `ferrokeeper help two-histories`"
            ));
        }

        let in_use = |other: &&Member| other.history.is_serving && !other.history.is_unused;
        for other in self.reports().filter(in_use) {
            let id = other.id;
            if !own.is_foreign_to(other) {
                let caution = match own.relation(other) {
                    Relation::Unknown => {
                        ". But if the serving members have started empty, and this server has the right data, stop \
                         them, and repeat this command"
                    }
                    _ => "",
                };
                return Some(format!(
                    "the quorum is not lost: server {id} is serving. Start this server, and it joins{caution}"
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
            let (id, last) = (best.id, best.history.last);
            let advice = match own.relation(best) {
                Relation::Unknown => format!(
                    ", unless it has the data of another ensemble. To compare both trees, run {} with --dry-run. If \
                     this server has the right data, stop server {id}, and repeat this command. Otherwise start this \
                     server, and recover there",
                    join_command(own.list.servers.get(&id))
                ),
                _ => ". Start this server, and recover there".to_owned(),
            };
            return Some(format!(
                "server {id} is ahead of this server, at zxid {last}{advice}"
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
    use proto::additions::identity::{Identity, MemberRecord};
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
            epoch_ends: Vec::new(),
            written_at: None,
            voters: Vec::new(),
            record: MemberRecord {
                identity: Some(identity),
                ..MemberRecord::default()
            },
        };
        Member {
            id: ServerId(id),
            history,
            znodes: None,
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

        if state == State::Recovered {
            member.history.current_epoch = Epoch(1000);
        }
        member.history.is_unused |= matches!(state, State::Blank | State::Joined);
        member.history.record = match state {
            State::Blank => MemberRecord::default(),
            State::Old | State::OtherBranch => member.history.record,
            State::Foreign => self::member(id, 0xc, counter).history.record,
            State::Recovered => MemberRecord {
                timeline: member.history.record.timeline,
                ..recovered
            },
            State::Successor => MemberRecord {
                is_recovering: false,
                timeline: member.history.record.timeline,
                ..recovered
            },
            State::Joined => joined(recovered.identity, ServerId(3)),
        };
        member
    }

    #[test]
    fn only_a_member_with_the_recovered_data_prevents_a_second_recovery() {
        for (state, is_successor) in [
            (State::Recovered, true),
            (State::Successor, true),
            (State::Joined, false),
            (State::Foreign, false),
        ] {
            let survey = survey(3, [Response::Report(Box::new(in_state(2, state, 5)))]);
            assert_eq!(survey.successor().is_some(), is_successor, "{survey:?}");
        }
    }

    /// A serving member of `OWN` with this timeline, whose log has these ends of epochs.
    fn with_history(id: i64, timeline: &str, ends: &[(i64, u32)]) -> Member {
        let mut member = member(id, OWN, 1);
        let history = &mut member.history;
        let record = match timeline {
            "" => MemberRecord::default(),
            _ => MemberRecord::decode(&format!("timeline={timeline}")).unwrap(),
        };
        let newest = record.timeline.epochs().last();
        let ends = ends.iter().map(|(epoch, n)| Zxid::new(Epoch(*epoch), *n));

        history.is_serving = true;
        history.epoch_ends = ends.rev().collect();
        history.last = history.epoch_ends[0];
        history.current_epoch = newest.map_or(history.last.epoch(), |newest| newest.epoch);
        history.record.timeline = record.timeline;
        member
    }

    #[test]
    fn only_a_provable_prefix_is_kept() {
        let source = with_history(1, "1:a,2:b,4:d,5:e", &[(2, 7), (4, 3)]);
        for (name, timeline, last, is_kept) in [
            ("the same", "1:a,2:b,4:d,5:e", (4, 3), true),
            ("behind", "1:a,2:b,4:d", (4, 1), true),
            ("an earlier epoch", "1:a,2:b", (2, 7), true),
            ("before the source's log", "1:a,2:b", (1, 9), true),
            ("ahead", "1:a,2:b,4:d,5:e", (5, 1), false),
            ("ahead in an earlier epoch", "1:a,2:b", (2, 8), false),
            ("ahead by an election", "2:b,4:d,5:e,6:f", (4, 3), false),
            ("an epoch that the source lacks", "2:b,3:c", (2, 7), false),
            ("another tag", "1:a,2:c", (2, 1), false),
            ("an end that the source has purged", "1:a", (1, 9), false),
            ("no timeline", "", (4, 1), false),
        ] {
            let own = with_history(3, timeline, &[last]);
            let expected = if is_kept {
                JoinVerdict::KeepData
            } else {
                JoinVerdict::GiveUpData
            };
            assert_eq!(judge_join(&own, &source, false), expected, "{name}");
        }
    }

    #[test]
    fn member_without_an_identity_is_a_source_only_while_it_serves() {
        let mut source = member(1, OWN, 5);
        source.history.record.identity = None;
        let verdict = |source: &Member| judge_join(&member(3, OWN, 5), source, false);
        assert!(matches!(verdict(&source), JoinVerdict::Refuse(_)));

        source.history.is_serving = true;
        assert_eq!(verdict(&source), JoinVerdict::GiveUpData);
    }

    #[test]
    fn member_only_may_be_ahead_of_a_recovery_without_the_timeline_of_its_log() {
        let own = in_state(3, State::OtherBranch, 9);
        let mut source = in_state(1, State::Recovered, 5);
        let elected = MemberRecord::decode("timeline=1001:c").unwrap();
        for timeline in [elected.timeline, Default::default()] {
            source.history.record.timeline = timeline;
            let verdict = judge_join(&own, &source, false);
            assert!(matches!(verdict, JoinVerdict::Refuse(why) if why.contains("may be ahead")));
        }
    }

    #[test]
    fn member_is_not_called_ahead_of_a_standalone_run() {
        let own = in_state(3, State::Old, 9);
        let mut source = member(1, OWN, 5);
        source.history.record =
            recovered(&MemberRecord::default(), EnsembleId(0xb), own.ensemble());
        assert_eq!(judge_join(&own, &source, false), JoinVerdict::GiveUpData);
    }

    #[test]
    fn member_that_is_ahead_of_a_source_without_a_quorum_is_told_to_start() {
        let (own, source) = (in_state(3, State::Old, 9), in_state(1, State::Old, 5));
        let verdict = judge_join(&own, &source, false);
        assert!(matches!(verdict, JoinVerdict::Refuse(why) if why.contains("Start this server")));
    }

    #[test]
    fn zxids_of_data_without_an_identity_decide_nothing() {
        let mut survey = survey(5, [looking(0xb, 9)]);
        survey.own.history.record.identity = None;
        let objection = survey.objection(&voters(5)).unwrap();
        assert!(objection.contains("unless it has the data of another"));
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
            source.history.is_serving = serves && !matches!(state, State::Recovered | State::Blank);
            source.list = voters(if is_listed { 3 } else { 2 });
            let verdict = judge_join(&own, &source, is_forced);
            let is_refused = matches!(verdict, JoinVerdict::Refuse(_));

            let is_of_recovery = |state: &State| matches!(state, State::Recovered | State::Successor);
            let has_history = !matches!(state, State::Blank | State::Joined);
            let has_nothing_to_lose = matches!(own_state, State::Blank | State::Joined);
            if !has_history || !is_listed {
                prop_assert!(is_refused);
            } else if has_nothing_to_lose || is_forced {
                prop_assert_eq!(verdict, JoinVerdict::GiveUpData);
            } else if own_state == state || [own_state, state].iter().all(is_of_recovery) {
                let has_tag = !matches!(own_state, State::Recovered | State::Foreign);
                let is_prefix = has_tag && own_counter <= counter;
                prop_assert_eq!(verdict == JoinVerdict::KeepData, is_prefix);
            } else if verdict == JoinVerdict::KeepData {
                prop_assert!(false, "the data of another history is kept");
            } else if state == State::Recovered {
                prop_assert_eq!(is_refused, own_state == State::Old && own_counter > counter);
            } else if state == State::Successor && own_state == State::Old {
                prop_assert!(!is_refused);
            } else if state == State::Foreign {
                prop_assert_eq!(is_refused, !serves || counter == 0);
            }
        }
    }
}

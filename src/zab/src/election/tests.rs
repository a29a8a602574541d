#![allow(clippy::unwrap_used)]

use base::time::millis;

use super::*;

const MIN: Duration = Duration::from_millis(200);
const MAX: Duration = Duration::from_mins(1);
const WAIT: Duration = Duration::from_millis(200);
const NOW: PeerTime = PeerTime::from_millis(1000);

fn three() -> Membership {
    "server.1=a:1:2\nserver.2=b:1:2\nserver.3=c:1:2\nserver.4=d:1:2:observer\nversion=100000000"
        .parse()
        .unwrap()
}

fn settings(id: i64) -> ElectionSettings {
    ElectionSettings {
        id: ServerId(id),
        min_notification: MIN,
        max_notification: MAX,
        finalize_wait: WAIT,
        reconfig_enabled: true,
        is_declared_new: false,
    }
}

fn lost_candidacy() -> Candidacy {
    Candidacy {
        standing: MemberStanding::Intact.lost(),
        ..candidacy(1, 0)
    }
}

fn candidacy(epoch: i64, zxid: i64) -> Candidacy {
    Candidacy {
        standing: MemberStanding::Intact,
        zxid: Zxid(zxid),
        current_epoch: Epoch(epoch),
        abstains: false,
    }
}

/// A server and its latest output.
struct Server {
    election: Election,
    out: Vec<Output>,
}

impl Server {
    /// A server that has been LOOKING since `NOW`.
    fn looking(id: i64, candidacy: Candidacy) -> Server {
        let mut server = Server {
            election: Election::new(settings(id), candidacy, &three(), None),
            out: Vec::new(),
        };
        server.election.look_for_leader(
            candidacy,
            None,
            &mut ElectionCtx::without_trailer(NOW, &mut server.out),
        );
        server
    }

    fn hears(&mut self, from: i64, notification: Notification) -> Option<Outcome> {
        self.hears_at(NOW, from, notification)
    }

    fn hears_at(&mut self, now: PeerTime, from: i64, n: Notification) -> Option<Outcome> {
        self.out.clear();
        self.election.on_notification(
            ServerId(from),
            &n.into(),
            &mut ElectionCtx::without_trailer(now, &mut self.out),
        )
    }

    fn on_time(&mut self, now: PeerTime) -> Option<Outcome> {
        self.out.clear();
        self.election
            .on_time(&mut ElectionCtx::without_trailer(now, &mut self.out))
    }

    /// The notifications: receiver, state, leader, zxid, round, epoch.
    fn said(&self) -> Vec<(i64, PeerState, i64, i64, i64, i64)> {
        let said = |output: &Output| match output {
            Output::Notify(to, n) => (
                to.0,
                n.state,
                n.leader.0,
                n.zxid.0,
                n.election_epoch,
                n.peer_epoch.0,
            ),
            other => panic!("{other:?}"),
        };
        self.out.iter().map(said).collect()
    }
}

fn told(state: PeerState, leader: i64, zxid: i64, round: i64, epoch: i64) -> Notification {
    Notification {
        state,
        leader: ServerId(leader),
        zxid: Zxid(zxid),
        election_epoch: round,
        peer_epoch: Epoch(epoch),
        version: Notification::VERSION,
        config: Some(three().to_string().into()),
        trailer: None,
    }
}

use PeerState::{Following, Leading, Looking, Observing};

fn decided(status: Status) -> Option<Outcome> {
    Some(Outcome::Decided(status))
}

#[test]
fn election_starts_by_sending_self_vote_to_other_voters() {
    let server = Server::looking(2, candidacy(1, 5));
    assert_eq!(
        server.said(),
        [(1, Looking, 2, 5, 1, 1), (3, Looking, 2, 5, 1, 1)]
    );
    assert_eq!(server.election.deadline(), Some(NOW + MIN));
}

#[test]
fn election_needs_quorum_of_proposed_config_too() {
    let seen: Membership = "server.1=a:1:2\nserver.5=e:1:2\nserver.6=f:1:2\nversion=100000005"
        .parse()
        .unwrap();
    let mut election = Election::new(settings(1), candidacy(1, 5), &three(), Some(&seen));
    let mut out = Vec::new();
    election.look_for_leader(
        candidacy(1, 5),
        None,
        &mut ElectionCtx::without_trailer(NOW, &mut out),
    );
    let mut server = Server { election, out };
    let asked: Vec<i64> = server.said().iter().map(|said| said.0).collect();
    assert_eq!(asked, [2, 3, 5, 6]);
    server.hears(2, told(Looking, 1, 5, 1, 1));
    assert_eq!(
        server.on_time(NOW + WAIT),
        None,
        "a quorum of the committed one alone"
    );
    let later = NOW + WAIT;
    server.hears_at(later, 6, told(Looking, 1, 5, 1, 1));
    assert_eq!(server.on_time(later + WAIT), decided(Status::Leading));
}

/// Seed 286 of the simulated operator: servers that had seen a never-committed configuration waited
/// for each other.
#[test]
fn joins_leader_that_does_not_know_last_seen_config() {
    let seen: Membership = "server.1=a:1:2\nserver.5=e:1:2\nversion=100000005"
        .parse()
        .unwrap();
    let mut election = Election::new(settings(1), candidacy(1, 5), &three(), Some(&seen));
    let mut out = Vec::new();
    election.look_for_leader(
        candidacy(1, 5),
        None,
        &mut ElectionCtx::without_trailer(NOW, &mut out),
    );
    let mut server = Server { election, out };
    server.hears(2, told(Following, 3, 4, 9, 2));
    assert_eq!(
        server.hears(3, told(Leading, 3, 4, 9, 2)),
        decided(Status::Following(ServerId(3)))
    );
}

/// Seed 508 of the simulated operator: the only voter crashed before its proposed reconfiguration
/// was durable. It needs the vote of the joining server, which has the reconfiguration.
#[test]
fn non_candidate_votes_for_any_candidate() {
    let mut server = Server::looking(9, candidacy(3, 7));
    server.hears(1, told(Looking, 1, 5, 1, 3));
    assert_eq!(server.said()[0], (1, Looking, 1, 5, 1, 3));
    server.hears(2, told(Looking, 2, 4, 1, 3));
    assert_eq!(server.said(), [(2, Looking, 1, 5, 1, 3)]);
}

/// Seed 351: the only candidate never learned the other servers' round.
#[test]
fn non_candidate_adopts_round_of_candidate() {
    let mut server = Server::looking(9, candidacy(3, 7));
    server.election.reset();
    for _ in 0..3 {
        server.election.look_for_leader(
            candidacy(3, 7),
            None,
            &mut ElectionCtx::without_trailer(NOW, &mut server.out),
        );
    }
    server.hears(1, told(Looking, 1, 5, 1, 3));
    assert_eq!(server.said()[0], (1, Looking, 1, 5, 1, 3));
    server.hears(2, told(Looking, 2, 5, 4, 3));
    assert_eq!(server.said()[0], (1, Looking, 2, 5, 4, 3));
    server.hears(1, told(Looking, 1, 5, 1, 3));
    assert_eq!(server.said(), [], "it has a candidate now");
}

#[test]
fn better_vote_is_broadcast_and_worse_vote_answered_once() {
    let mut server = Server::looking(2, candidacy(1, 5));
    assert_eq!(server.hears(1, told(Looking, 1, 4, 1, 1)), None);
    assert_eq!(server.said(), [(1, Looking, 2, 5, 1, 1)]);
    assert_eq!(server.hears(1, told(Looking, 1, 4, 1, 1)), None);
    assert_eq!(server.said(), []);
    server.hears(1, told(Looking, 1, 6, 1, 1));
    assert_eq!(
        server.said(),
        [(1, Looking, 1, 6, 1, 1), (3, Looking, 1, 6, 1, 1)]
    );
    server.hears(3, told(Looking, 3, 0, 1, 2));
    assert_eq!(
        server.said(),
        [(1, Looking, 3, 0, 1, 2), (3, Looking, 3, 0, 1, 2)]
    );
}

/// Seed 1026419 of the simulated operator: a leader had truncated this server's log, and servers
/// unaware of that still voted for it.
#[test]
fn stale_vote_for_self_starts_new_round() {
    let mut server = Server::looking(2, candidacy(1, 5));
    assert_eq!(server.hears(1, told(Looking, 2, 9, 1, 1)), None);
    assert_eq!(
        server.said(),
        [(1, Looking, 2, 5, 2, 1), (3, Looking, 2, 5, 2, 1)]
    );
    server.hears(1, told(Looking, 2, 9, 4, 1));
    assert_eq!(server.said()[0], (1, Looking, 2, 5, 5, 1), "a later round");
    server.hears(1, told(Looking, 2, 5, 5, 1));
    assert_eq!(server.on_time(NOW + WAIT), decided(Status::Leading));
    assert_eq!(server.election.vote().unwrap().zxid, Zxid(5));
}

#[test]
fn stale_vote_for_self_loses_to_better_vote() {
    let mut server = Server::looking(2, candidacy(1, 5));
    server.hears(3, told(Looking, 3, 0, 1, 2));
    server.hears(1, told(Looking, 2, 9, 1, 1));
    assert_eq!(server.said(), [(1, Looking, 3, 0, 1, 2)]);
}

#[test]
fn quorum_wins_after_finalize_wait() {
    let mut server = Server::looking(3, candidacy(1, 5));
    assert_eq!(server.hears(1, told(Looking, 3, 5, 1, 1)), None);
    assert_eq!(server.election.deadline(), Some(NOW + WAIT));
    assert_eq!(server.on_time(NOW + WAIT - millis(1)), None);
    assert_eq!(server.on_time(NOW + WAIT), decided(Status::Leading));
    assert_eq!(server.election.deadline(), None);
    let vote = server.election.vote().unwrap();
    assert_eq!(
        (vote.leader, vote.zxid, vote.round, vote.peer_epoch),
        (ServerId(3), Zxid(5), 1, Epoch(1))
    );
}

#[test]
fn unanimous_vote_skips_finalize_wait() {
    let mut server = Server::looking(3, candidacy(1, 5));
    server.hears(1, told(Looking, 3, 5, 1, 1));
    // A worse vote is answered with the proposal.
    server.hears(2, told(Looking, 2, 5, 1, 1));
    assert_eq!(server.said(), [(2, Looking, 3, 5, 1, 1)]);
    assert_eq!(server.election.deadline(), Some(NOW + WAIT));
    server.hears(2, told(Looking, 3, 5, 1, 1));
    assert_eq!(server.on_time(NOW), decided(Status::Leading));
}

#[test]
fn lost_leaders_vote_is_not_awaited() {
    let lost = Some(ServerId(3));
    let mut server = Server::looking(2, candidacy(1, 5));
    server.election.look_for_leader(
        candidacy(1, 5),
        lost,
        &mut ElectionCtx::without_trailer(NOW, &mut Vec::new()),
    );
    server.hears(1, told(Looking, 2, 5, 2, 1));
    assert_eq!(server.on_time(NOW), decided(Status::Leading));

    // If the lost leader is alive, its vote counts.
    let mut server = Server::looking(2, candidacy(1, 5));
    server.election.look_for_leader(
        candidacy(1, 5),
        lost,
        &mut ElectionCtx::without_trailer(NOW, &mut Vec::new()),
    );
    server.hears(3, told(Looking, 3, 6, 2, 1));
    assert_eq!(server.on_time(NOW), None);
    server.hears(1, told(Looking, 3, 6, 2, 1));
    assert_eq!(server.on_time(NOW), decided(Status::Following(ServerId(3))));
}

#[test]
fn missing_voter_is_awaited_unless_it_is_the_lost_leader() {
    let mut server = Server::looking(2, candidacy(1, 5));
    let lost = Some(ServerId(1));
    server.election.look_for_leader(
        candidacy(1, 5),
        lost,
        &mut ElectionCtx::without_trailer(NOW, &mut Vec::new()),
    );
    server.hears(1, told(Looking, 2, 5, 2, 1));
    assert_eq!(server.on_time(NOW), None);
    assert_eq!(server.on_time(NOW + WAIT), decided(Status::Leading));
}

#[test]
fn better_vote_during_finalize_wait_continues_election() {
    let mut server = Server::looking(2, candidacy(1, 5));
    server.hears(1, told(Looking, 2, 5, 1, 1));
    let later = NOW + millis(100);
    server.hears_at(later, 3, told(Looking, 3, 5, 1, 1));
    assert_eq!(
        server.said(),
        [(1, Looking, 3, 5, 1, 1), (3, Looking, 3, 5, 1, 1)]
    );
    // The sender agrees, so the wait begins again.
    assert_eq!(server.on_time(NOW + WAIT), None);
    assert_eq!(
        server.on_time(later + WAIT),
        decided(Status::Following(ServerId(3)))
    );
}

#[test]
fn other_notifications_extend_finalize_wait() {
    let mut server = Server::looking(3, candidacy(1, 5));
    server.hears(1, told(Looking, 3, 5, 1, 1));
    server.hears_at(NOW + millis(150), 2, told(Looking, 2, 5, 1, 1));
    assert_eq!(server.on_time(NOW + WAIT), None);
    assert_eq!(
        server.on_time(NOW + millis(150) + WAIT),
        decided(Status::Leading)
    );
}

#[test]
fn sole_voter_elects_itself() {
    let alone: Membership = "server.7=a:1:2\nversion=0".parse().unwrap();
    let mut election = Election::new(settings(7), candidacy(1, 5), &alone, None);
    let mut out = Vec::new();
    election.look_for_leader(
        candidacy(1, 5),
        None,
        &mut ElectionCtx::without_trailer(NOW, &mut out),
    );
    assert!(out.is_empty());
    assert_eq!(
        election.on_time(&mut ElectionCtx::without_trailer(NOW, &mut out)),
        decided(Status::Leading)
    );
}

#[test]
fn higher_round_restarts_count_with_better_vote() {
    let mut server = Server::looking(2, candidacy(1, 5));
    server.hears(3, told(Looking, 3, 5, 4, 1));
    assert_eq!(
        server.said(),
        [(1, Looking, 3, 5, 4, 1), (3, Looking, 3, 5, 4, 1)]
    );
    let mut server = Server::looking(2, candidacy(1, 5));
    server.hears(1, told(Looking, 1, 4, 4, 1));
    assert_eq!(
        server.said(),
        [(1, Looking, 2, 5, 4, 1), (3, Looking, 2, 5, 4, 1)]
    );
    // Votes from the previous round are ignored, so there is no quorum.
    server.hears(3, told(Looking, 2, 5, 1, 1));
    assert_eq!(server.on_time(NOW + WAIT), None);
}

#[test]
fn a_lower_round_is_answered_and_does_not_count() {
    let mut server = Server::looking(2, candidacy(1, 5));
    server.hears(3, told(Looking, 2, 5, 4, 1));
    let settled = server.election.deadline();
    server.hears(1, told(Looking, 1, 9, 3, 1));
    assert_eq!(server.said(), [(1, Looking, 2, 5, 4, 1)]);
    assert_eq!(server.election.deadline(), settled);
    assert_eq!(server.on_time(NOW + WAIT), decided(Status::Leading));
}

#[test]
fn proposal_is_resent_with_backoff() {
    let mut server = Server::looking(2, candidacy(1, 5));
    let mut at = NOW;
    for wait in [
        200, 400, 800, 1600, 3200, 6400, 12_800, 25_600, 51_200, 60_000, 60_000,
    ] {
        assert_eq!(server.on_time(at + millis(wait - 1)), None);
        assert_eq!(server.said(), []);
        at += millis(wait);
        server.on_time(at);
        assert_eq!(
            server.said(),
            [(1, Looking, 2, 5, 1, 1), (3, Looking, 2, 5, 1, 1)],
            "{wait}"
        );
    }
}

#[test]
fn notifications_do_not_postpone_the_resend() {
    for zxid in [5, -1] {
        let mut lost = Server::looking(2, lost_candidacy());
        lost.hears_at(NOW + MIN - millis(1), 3, told(Looking, 3, zxid, 1, 1));
        assert_eq!(lost.election.deadline(), Some(NOW + MIN));
    }
}

/// The member has led, and is back with less data before its followers have noticed.
#[test]
fn lost_member_does_not_lead_its_former_followers() {
    for (candidacy, outcome) in [
        (candidacy(1, 5), decided(Status::Leading)),
        (lost_candidacy(), None),
    ] {
        let mut server = Server::looking(2, candidacy);
        let first = server.hears(1, told(Following, 2, 5, 1, 1));
        let second = server.hears(3, told(Following, 2, 5, 1, 1));
        assert_eq!(first.or(second), outcome);
    }
}

#[test]
fn votes_that_may_have_lost_data_neither_count_nor_win() {
    let mut server = Server::looking(2, candidacy(1, 5));
    server.hears(3, told(Looking, 3, -1, 7, 9));
    assert_eq!(server.said(), []);
    assert_eq!(server.election.clock, 1);
    server.hears(1, told(Looking, 2, 5, 1, 1));
    assert_eq!(server.on_time(NOW + WAIT), decided(Status::Leading));

    let mut lost = Server::looking(2, lost_candidacy());
    lost.hears(1, told(Looking, 3, 5, 1, 1));
    lost.hears(3, told(Looking, 3, 5, 1, 1));
    assert_eq!(lost.on_time(NOW + WAIT), None);
    // The server can still join an ensemble that has a leader.
    lost.hears(1, told(Following, 3, 5, 1, 2));
    assert_eq!(
        lost.hears(3, told(Leading, 3, 5, 1, 2)),
        decided(Status::Following(ServerId(3)))
    );
}

#[test]
fn votes_from_or_for_non_voters_do_not_count() {
    let mut server = Server::looking(2, candidacy(1, 5));
    assert_eq!(server.hears(1, told(Looking, 4, 9, 1, 9)), None);
    assert_eq!(
        server.hears(1, told(Looking, i64::MIN, i64::MIN, 1, i64::MIN)),
        None
    );
    assert_eq!(server.said(), []);
    server.hears(4, told(Looking, 2, 5, 1, 1));
    assert_eq!(server.on_time(NOW + WAIT - millis(1)), None);
    assert_eq!(server.election.deadline(), Some(NOW + MIN));
}

#[test]
fn joins_leader_that_reports_leading_and_has_quorum() {
    let mut server = Server::looking(1, candidacy(1, 5));
    assert_eq!(server.hears(2, told(Following, 3, 4, 9, 2)), None);
    assert_eq!(
        server.hears(3, told(Leading, 3, 7, 8, 2)),
        decided(Status::Following(ServerId(3)))
    );
    assert_eq!(server.election.clock, 8);

    let mut server = Server::looking(1, candidacy(1, 5));
    server.hears(3, told(Following, 2, 4, 9, 2));
    // Two servers follow a server that does not report LEADING.
    assert_eq!(server.hears(2, told(Following, 2, 4, 9, 2)), None);
}

#[test]
fn out_of_election_the_epochs_of_votes_have_to_agree() {
    let mut server = Server::looking(1, candidacy(1, 5));
    server.hears(2, told(Following, 3, 4, 9, 1));
    assert_eq!(server.hears(3, told(Leading, 3, 4, 9, 2)), None);
    // The epoch of a server that sends no version need not match.
    let mut server = Server::looking(1, candidacy(1, 5));
    let old = Notification {
        version: 0,
        config: None,
        ..told(Following, 3, 4, 9, 1)
    };
    server.hears(2, old);
    assert_eq!(
        server.hears(3, told(Leading, 3, 4, 9, 2)),
        decided(Status::Following(ServerId(3)))
    );
}

#[test]
fn in_the_same_round_the_leader_is_enough() {
    let mut server = Server::looking(1, candidacy(1, 5));
    server.hears(2, told(Following, 3, 4, 1, 1));
    assert_eq!(
        server.hears(3, told(Leading, 3, 4, 1, 2)),
        decided(Status::Following(ServerId(3)))
    );
}

#[test]
fn followed_server_leads_only_in_its_current_round() {
    let follows_me = |round| told(Following, 1, 5, round, 1);
    let mut server = Server::looking(1, candidacy(1, 5));
    server.hears(2, follows_me(3));
    assert_eq!(
        server.hears(3, follows_me(3)),
        None,
        "from before a restart"
    );
    let mut server = Server::looking(1, candidacy(1, 5));
    assert_eq!(server.hears(2, follows_me(1)), decided(Status::Leading));
}

#[test]
fn observing_notifications_do_not_support_a_leader() {
    let mut server = Server::looking(1, candidacy(1, 5));
    server.hears(3, told(Observing, 2, 5, 1, 1));
    assert_eq!(server.hears(2, told(Leading, 2, 5, 1, 1)), None);
}

#[test]
fn settled_server_answers_only_looking_servers() {
    let mut server = Server::looking(2, candidacy(1, 5));
    server.hears(3, told(Looking, 3, 5, 1, 1));
    assert_eq!(
        server.on_time(NOW + WAIT),
        decided(Status::Following(ServerId(3)))
    );
    server.hears(1, told(Looking, 1, 9, 7, 1));
    assert_eq!(server.said(), [(1, Following, 3, 5, 1, 1)]);
    server.election.on_serving(Epoch(2));
    server.hears(1, told(Looking, 1, 9, 7, 1));
    assert_eq!(server.said(), [(1, Following, 3, 5, 1, 2)]);
    for state in [Following, Leading, Observing] {
        server.hears(1, told(state, 3, 5, 1, 1));
        assert_eq!(server.said(), [], "{state:?} needs no answer");
    }
}

#[test]
fn non_voter_is_answered_with_current_round() {
    let mut server = Server::looking(2, candidacy(1, 5));
    server.hears(3, told(Looking, 2, 5, 6, 1));
    server.hears(4, told(Looking, i64::MIN, i64::MIN, 1, i64::MIN));
    // The response carries the vote from the last completed election. There was none, so the vote
    // is for this server.
    assert_eq!(server.said(), [(4, Looking, 2, 5, 6, 1)]);
    server.on_time(NOW + WAIT);
    server.hears(9, told(Following, 2, 5, 1, 1));
    assert_eq!(server.said(), [(9, Leading, 2, 5, 6, 1)]);
    server.election.pause();
    server.hears(9, told(Looking, 9, 5, 1, 1));
    assert_eq!(server.said(), [(9, Looking, 2, 5, 6, 1)]);
}

/// A server that follows server 2, or looks for a leader.
fn in_state(id: i64, has_leader: bool) -> Server {
    let mut server = Server::looking(id, candidacy(1, 5));
    if has_leader {
        server.hears(3, told(Following, 2, 5, 3, 1));
        assert!(server.hears(2, told(Leading, 2, 5, 3, 1)).is_some());
    }
    server
}

/// Server 4 is an observer, and server 9 is unlisted. One may have contacted the other while that
/// was still a voter.
#[test]
fn responses_do_not_loop_forever() {
    for ids in [[4, 9], [9, 4], [1, 4], [4, 1], [1, 9], [9, 1]] {
        for have_leader in [[false, false], [false, true], [true, false], [true, true]] {
            let mut servers = [0, 1].map(|at| in_state(ids[at], have_leader[at]));
            let mut said = told(Looking, 2, 5, 1, 1);
            let ends = (0..6).any(|turn| {
                let server = &mut servers[turn % 2];
                let from = ids[1 - turn % 2];
                server.hears(from, said.clone());
                let answer = server.out.iter().find_map(|output| match output {
                    Output::Notify(to, answer) if to.0 == from => Some(answer.clone()),
                    _ => None,
                });
                answer.map(|answer| said = answer).is_none()
            });
            assert!(ends, "{ids:?} {have_leader:?}");
        }
    }
}

/// The non-voter may be the only server whose address the other one knows.
#[test]
fn non_voter_reports_its_leader_and_newer_config() {
    let mut server = in_state(4, true);
    server.hears(9, told(Looking, 9, 5, 1, 1));
    assert_eq!(server.said(), [(9, Observing, 2, 5, 3, 1)]);

    let mut server = in_state(4, false);
    let outdated = Notification {
        config: Some("server.4=d:1:2\nserver.9=e:1:2\nversion=0".into()),
        ..told(Looking, 9, 5, 1, 1)
    };
    server.hears(9, outdated);
    assert_eq!(server.said(), [(9, Looking, 4, 5, 1, 1)]);
}

#[test]
fn observers_propose_nobody_and_join() {
    let mut server = Server::looking(4, candidacy(1, 5));
    let nobody = |to| (to, Looking, i64::MIN, i64::MIN, 1, i64::MIN);
    assert_eq!(server.said(), [nobody(1), nobody(2), nobody(3)]);
    server.hears(1, told(Following, 2, 5, 3, 1));
    assert_eq!(
        server.hears(2, told(Leading, 2, 5, 3, 1)),
        decided(Status::Observing(ServerId(2)))
    );
    server.hears(1, told(Looking, 1, 5, 9, 1));
    assert_eq!(server.said(), [(1, Observing, 2, 5, 3, 1)]);
}

#[test]
fn observer_keeps_asking_while_looking_voters_name_the_lost_leader() {
    let mut server = Server::looking(4, candidacy(1, 5));
    let lost = Some(ServerId(3));
    server.election.look_for_leader(
        candidacy(1, 5),
        lost,
        &mut ElectionCtx::without_trailer(NOW, &mut server.out),
    );
    let mut now = NOW;
    for _ in 0..10 {
        for voter in [1, 2] {
            assert_eq!(server.hears_at(now, voter, told(Looking, 3, 5, 2, 1)), None);
        }
        now += MIN;
        assert_eq!(server.on_time(now), None);
        assert_eq!(server.said().len(), 3);
    }
    server.hears_at(now, 1, told(Following, 2, 5, 2, 2));
    assert_eq!(
        server.hears_at(now, 2, told(Leading, 2, 5, 2, 2)),
        decided(Status::Observing(ServerId(2)))
    );
}

#[test]
fn a_joiner_has_a_history_but_no_candidate() {
    let mut server = Server::looking(9, candidacy(3, 5));
    assert_eq!(server.said()[0], (1, Looking, i64::MIN, 5, 1, 3));
    server.hears(1, told(Following, 2, 5, 3, 1));
    assert_eq!(
        server.hears(2, told(Leading, 2, 5, 3, 1)),
        decided(Status::Following(ServerId(2)))
    );
}

/// Server `id` of three, in the LOOKING state.
fn where_3_has_no_weight(id: i64) -> Server {
    let weighted = format!("{}\ngroup.1=1:2:3\nweight.3=0", three());
    let weighted: Membership = weighted.parse().unwrap();
    let mut election = Election::new(settings(id), candidacy(1, 5), &weighted, None);
    election.look_for_leader(
        candidacy(1, 5),
        None,
        &mut ElectionCtx::without_trailer(NOW, &mut Vec::new()),
    );
    Server {
        election,
        out: Vec::new(),
    }
}

#[test]
fn weightless_servers_never_win() {
    let mut server = where_3_has_no_weight(1);
    server.hears(3, told(Looking, 3, 9, 1, 9));
    assert_eq!(server.said(), [(3, Looking, 1, 5, 1, 1)]);
    server.hears(2, told(Looking, 2, 5, 1, 1));
    assert_eq!(server.said().len(), 2);
}

/// A proposed configuration may need the zero-weight server's vote.
#[test]
fn a_weightless_server_votes_for_one_that_can_win() {
    let mut server = where_3_has_no_weight(3);
    server.hears(2, told(Looking, 2, 5, 1, 1));
    assert_eq!(
        server.said(),
        [(1, Looking, 2, 5, 1, 1), (2, Looking, 2, 5, 1, 1)]
    );
}

#[test]
fn newer_config_is_returned_only_while_looking() {
    let newer: Membership = three()
        .to_string()
        .replace("version=1", "version=2")
        .parse()
        .unwrap();
    let mut with_config = told(Looking, 3, 5, 1, 1);
    with_config.config = Some(newer.to_string().into());
    let mut server = Server::looking(2, candidacy(1, 5));
    let outcome = server.hears(3, with_config.clone());
    assert_eq!(outcome, Some(Outcome::NewerConfig(newer.clone())));
    assert_eq!(server.said(), [], "nothing else was done");
    server.election.set_configs(&newer, None);
    assert_eq!(server.hears(3, with_config.clone()), None);
    assert_eq!(server.said().len(), 2);

    let mut settled = Server::looking(2, candidacy(1, 5));
    settled.hears(3, told(Looking, 3, 5, 1, 1));
    settled.on_time(NOW + WAIT);
    assert_eq!(settled.hears(3, with_config.clone()), None);

    let fixed = ElectionSettings {
        reconfig_enabled: false,
        ..settings(2)
    };
    let mut election = Election::new(fixed, candidacy(1, 5), &three(), None);
    election.look_for_leader(
        candidacy(1, 5),
        None,
        &mut ElectionCtx::without_trailer(NOW, &mut Vec::new()),
    );
    assert_eq!(
        election.on_notification(
            ServerId(3),
            &with_config.into(),
            &mut ElectionCtx::without_trailer(NOW, &mut Vec::new())
        ),
        None
    );
}

#[test]
fn unparsable_config_does_not_invalidate_vote() {
    let mut server = Server::looking(2, candidacy(1, 5));
    let mut odd = told(Looking, 3, 5, 1, 1);
    odd.config = Some("server.1=a:b:c;;;;\nversion=ffffffff".into());
    assert_eq!(server.hears(3, odd), None);
    assert_eq!(server.said().len(), 2);
}

#[test]
fn first_word_of_a_voter_ends_the_backoff() {
    let mut server = Server::looking(1, candidacy(1, 5));
    let mut now = NOW;
    for is_first in [true, false] {
        for _ in 0..5 {
            now = server.election.deadline().unwrap();
            server.on_time(now);
        }
        server.hears_at(now, 2, told(Following, 3, 5, 1, 1));
        assert_eq!(server.election.deadline() < Some(now + MIN), is_first);
    }
}

#[test]
fn wait_for_a_better_vote_ends_once_the_candidate_leads() {
    let mut server = Server::looking(1, candidacy(1, 5));
    server.hears(3, told(Looking, 3, 5, 2, 1));
    server.hears(3, told(Leading, 3, 5, 1, 1));
    assert_eq!(server.on_time(NOW), None, "an earlier round");
    server.hears(3, told(Leading, 3, 5, 2, 1));
    assert_eq!(server.on_time(NOW), decided(Status::Following(ServerId(3))));
}

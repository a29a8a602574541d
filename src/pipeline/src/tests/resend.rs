//! Requests that are in flight when a role ends, and the fence for sessions that move.

use base::ids::{Epoch, LinkId};
use base::time::{SessionTime, millis};
use proto::Txn;

use super::member::*;
use super::*;
use crate::forward::ServingPeriod;

const OTHER_LINK: LinkId = LinkId(8);
const EPHEMERAL: i32 = 1;

fn period(epoch: i64) -> ServingPeriod {
    ServingPeriod {
        epoch: Epoch(epoch),
        fenced_since: Some(Epoch(1)),
        is_relayed: false,
    }
}

fn server(id: u8, local_sessions: bool) -> Server {
    Server::of(Settings {
        session_id_byte: id,
        local_sessions,
        local_session_upgrades: local_sessions,
        ..settings()
    })
}

/// Ends the role. Whatever the server has forwarded and the leader has not read is lost.
fn look(server: &Server) {
    server.pipeline().hold_clients();
    server.upstream.requests.lock().clear();
}

fn lead(server: &Server, period: ServingPeriod) {
    server.pipeline().stages.forwarder.set_period(period);
    server.pipeline().lead(period.epoch);
}

fn learn(server: &Server, period: ServingPeriod) {
    server.pipeline().stages.forwarder.set_period(period);
    server.pipeline().learn(period.epoch);
}

fn forwarded_ops(learner: &Server) -> Vec<OpCode> {
    let requests = learner.upstream.requests.lock();
    requests.iter().map(|(_, _, op, _)| *op).collect()
}

struct Members {
    leader: Server,
    learner: Server,
}

impl Members {
    fn of(first: ServingPeriod, local_sessions: bool) -> Members {
        let leader = server(2, local_sessions);
        let learner = server(1, local_sessions);
        lead(&leader, first);
        learn(&learner, first);
        Members { leader, learner }
    }

    fn with_client() -> (Members, Peer) {
        let mut members = Members::of(period(1), false);
        let peer = client_of(&mut members.learner, &mut members.leader);
        (members, peer)
    }

    fn send(&self, peer: &Peer, frames: &[Vec<u8>]) {
        self.learner.rig.send(peer, &frames.concat());
    }

    fn answers(&self, peer: &Peer) -> Vec<(i32, i32)> {
        self.learner.rig.answers(peer)
    }

    /// The leader commits the learner's first `count` writes, and never reads the other requests.
    fn commit_only(&mut self, count: usize) -> Vec<Txn> {
        let mut requests = self.learner.upstream.requests.lock();
        requests.retain(|(_, _, op, _)| *op != OpCode::SYNC);
        requests.truncate(count);
        drop(requests);
        self.learner.pass_on(LINK, &self.leader);
        self.leader.commit()
    }

    fn commit_all(&mut self) -> Vec<Txn> {
        let txns = self.commit_only(usize::MAX);
        self.learner.follow(&txns);
        txns
    }

    /// The same server wins the election, and sends `diff` to the learner.
    fn elect(&mut self, diff: &[Txn], next: ServingPeriod) {
        look(&self.leader);
        look(&self.learner);
        if !diff.is_empty() {
            self.learner.follow(diff);
        }
        lead(&self.leader, next);
        learn(&self.learner, next);
    }

    fn answer_sync(&self) {
        assert_eq!(
            self.learner
                .pipeline()
                .stages
                .forwarder
                .record_sync_response(),
            None
        );
        self.learner.pipeline().stages.complete_sync();
    }

    /// Resumes the session at the learner. The fence is forwarded, and the leader has not read the
    /// fence yet.
    fn resume(&self, session: SessionId) -> Peer {
        let peer = self.learner.rig.peer();
        self.send(&peer, &[greeting(session, 4000, false)]);
        let leader = self.leader.pipeline();
        assert!(
            leader
                .stages
                .learner_requests()
                .revalidate(LINK, session, millis(4000), Some(1))
        );
        self.learner.pipeline().revalidated(session, true);
        self.learner.rig.connect_responses(&peer);
        peer
    }

    /// Resumes the session at a Java follower. Returns the fence.
    fn move_to_java(&mut self, session: SessionId) -> Vec<Txn> {
        let leader = self.leader.pipeline();
        assert!(leader.stages.learner_requests().revalidate(
            OTHER_LINK,
            session,
            millis(4000),
            None
        ));
        self.leader.commit()
    }
}

fn session_of(peer: &Peer) -> SessionId {
    peer.client.session().unwrap().id
}

#[test]
fn only_undelivered_writes_are_resent() {
    let (mut members, peer) = Members::with_client();
    let writes = [create(1, "/a", 0), create(2, "/a/b", 0), delete(3, "/a/b")];
    members.send(&peer, &writes);
    let diff = members.commit_only(1);
    members.elect(&diff, period(2));
    assert_eq!(members.learner.pipeline().outstanding(), 2);
    members.commit_all();
    assert_eq!(members.answers(&peer), [(1, OK), (2, OK), (3, OK)]);
    assert_eq!(members.learner.pipeline().outstanding(), 0);
}

#[test]
fn writes_survive_several_elections() {
    let (mut members, peer) = Members::with_client();
    members.send(&peer, &[create(1, "/a", 0), create(2, "/a/b", 0)]);
    members.elect(&[], period(2));
    let diff = members.commit_only(1);
    members.elect(&diff, period(5));
    assert_eq!(members.commit_all().len(), 1);
    assert_eq!(members.answers(&peer), [(1, OK), (2, OK)]);
}

#[test]
fn new_leader_prepares_the_writes_that_it_had_forwarded() {
    let (mut members, peer) = Members::with_client();
    let requests = [create(1, "/a", 0), sync(2), get(3, "/a"), delete(4, "/a")];
    members.send(&peer, &requests);
    look(&members.learner);
    lead(&members.learner, period(2));
    assert_eq!(members.learner.commit().len(), 2);
    assert_eq!(members.answers(&peer), [(1, OK), (2, OK), (3, OK), (4, OK)]);
}

#[test]
fn delivered_write_completes_the_sync_before_it() {
    let (mut members, peer) = Members::with_client();
    let requests = [sync(1), get(2, "/a"), create(3, "/a", 0), sync(4)];
    members.send(&peer, &requests);
    let diff = members.commit_only(1);
    members.elect(&diff, period(2));
    assert_eq!(members.answers(&peer), [(1, OK), (2, NO_NODE), (3, OK)]);
    assert_eq!(forwarded_ops(&members.learner), [OpCode::SYNC]);
    members.answer_sync();
    assert_eq!(members.answers(&peer), [(4, OK)]);
}

#[test]
fn same_epoch_resends_after_a_sync() {
    let (mut members, peer) = Members::with_client();
    members.send(&peer, &[create(1, "/a", 0), create(2, "/b", 0)]);
    let late = members.commit_only(1);
    look(&members.learner);
    learn(&members.learner, period(1));
    assert_eq!(forwarded_ops(&members.learner), [OpCode::SYNC]);
    let overtaking = create(3, "/c", 0);
    let pipeline = members.learner.pipeline();
    let received = pipeline.receive_unpaced(&peer.client, &overtaking);
    assert_eq!(received.consumed, 0);

    members.learner.follow(&late);
    members.answer_sync();
    members.send(&peer, &[overtaking]);
    assert_eq!(members.commit_all().len(), 2);
    assert_eq!(members.answers(&peer), [(1, OK), (2, OK), (3, OK)]);
}

#[test]
fn connections_are_closed_where_resending_is_unsafe() {
    let fenced = |epoch, since: Option<i64>| ServingPeriod {
        fenced_since: since.map(Epoch),
        ..period(epoch)
    };
    let relayed = ServingPeriod {
        is_relayed: true,
        ..period(1)
    };
    let cases = [
        ("after a Java leader", fenced(1, None), fenced(2, Some(2))),
        ("under a Java leader", period(1), fenced(2, None)),
        ("after an unseen Java leader", period(1), fenced(3, Some(3))),
        ("through a follower, in one epoch", relayed, relayed),
    ];
    for (case, first, next) in cases {
        let mut members = Members::of(first, false);
        let [decided, undecided, syncing] =
            [(); 3].map(|()| client_of(&mut members.learner, &mut members.leader));
        members.send(&decided, &[create(1, "/a", 0)]);
        members.send(&undecided, &[create(1, "/b", 0)]);
        members.send(&syncing, &[sync(1)]);
        let diff = members.commit_only(1);
        members.elect(&diff, next);
        let ended = [&decided, &undecided, &syncing].map(has_ended);
        if !next.is_relayed {
            assert_eq!(ended, [true; 3], "{case}");
            assert_eq!(forwarded_ops(&members.learner), [], "{case}");
            continue;
        }
        assert_eq!(members.answers(&decided), [(1, OK)], "{case}");
        assert_eq!(ended, [false, true, false], "{case}");
        assert_eq!(forwarded_ops(&members.learner), [OpCode::SYNC], "{case}");
    }
}

#[test]
fn former_leader_closes_connections_with_undecided_writes() {
    let mut leader = server(2, false);
    lead(&leader, period(1));
    let [writing, syncing] = [(); 2].map(|()| leader.rig.peer());
    leader.rig.send(&writing, &connect());
    leader.rig.send(&syncing, &connect());
    leader.commit();
    leader.rig.send(&writing, &create(1, "/a", 0));
    leader.rig.send(&syncing, &sync(1));
    look(&leader);
    learn(&leader, period(2));
    assert_eq!([&writing, &syncing].map(has_ended), [true, false]);
    assert_eq!(forwarded_ops(&leader), [OpCode::SYNC]);
}

#[test]
fn write_of_a_moved_session_is_not_resent() {
    let (mut members, peer) = Members::with_client();
    members.send(&peer, &[create(1, "/a", 0)]);
    let fence = members.move_to_java(session_of(&peer));
    members.elect(&fence, period(2));
    assert!(has_ended(&peer));
    assert!(forwarded_ops(&members.learner).is_empty());
}

#[test]
fn resuming_at_the_leader_closes_the_old_connection() {
    let (mut members, old) = Members::with_client();
    let rig = &members.leader.rig;
    let new = rig.peer();
    rig.send(&new, &greeting(session_of(&old), 4000, false));
    let fence = members.leader.commit();
    members.learner.follow(&fence);
    assert_eq!([&old, &new].map(has_ended), [true, false]);
}

#[test]
fn new_connection_waits_for_its_fence_and_survives_older_ones() {
    let (mut members, old) = Members::with_client();
    let session = session_of(&old);
    let older = members.move_to_java(session);
    let new = members.resume(session);
    members.send(&new, &[get(1, "/")]);
    members.learner.follow(&older);
    assert!(members.answers(&new).is_empty());
    assert_eq!(members.commit_all().len(), 1);
    assert_eq!(members.answers(&new), [(1, OK)]);
}

#[test]
fn fence_tells_every_member_that_the_client_was_heard() {
    let (mut members, old) = Members::with_client();
    let session = old.client.session().unwrap();
    session.set_heard(|_| SessionTime::from_millis(-1000));
    let fence = members.move_to_java(session.id);
    members.learner.follow(&fence);
    assert!(session.heard_at() >= SessionTime::ZERO);
}

#[test]
fn overtaken_fence_closes_its_own_connection() {
    let (mut members, old) = Members::with_client();
    let session = session_of(&old);
    let overtaken = members.resume(session);
    let newer = members.move_to_java(session);
    members.learner.follow(&newer);
    members.commit_all();
    assert!(has_ended(&overtaken));
}

/// As by a follower that relays requests, once the session has resumed at another of its observers.
#[test]
fn cancelled_fence_closes_its_connection() {
    let (mut members, old) = Members::with_client();
    let new = members.resume(session_of(&old));
    for (_, _, op, body) in &mut *members.learner.upstream.requests.lock() {
        *op = OpCode::DELETE;
        *body = delete(0, "/")[12..].to_vec();
    }
    members.commit_all();
    assert!(has_ended(&new));
}

#[test]
fn undecided_fence_closes_its_connection() {
    let (mut members, old) = Members::with_client();
    let new = members.resume(session_of(&old));
    members.elect(&[], period(2));
    assert!(has_ended(&new));
}

/// A follower and its observers share one link to the leader.
#[test]
fn write_is_rejected_if_the_session_moved_within_a_link() {
    let (mut members, peer) = Members::with_client();
    members.send(&peer, &[create(1, "/a", 0)]);
    let leader = members.leader.pipeline();
    assert!(leader.stages.learner_requests().revalidate(
        LINK,
        session_of(&peer),
        millis(4000),
        Some(9)
    ));
    let codes: Vec<i32> = members.commit_all().iter().map(error_of).collect();
    assert_eq!(codes, [ErrorCode::SESSION_MOVED.0]);
}

#[test]
fn lost_close_is_resent() {
    let (mut members, peer) = Members::with_client();
    members.send(&peer, &[close(1)]);
    members.elect(&[], period(2));
    members.commit_all();
    assert_eq!(members.answers(&peer), [(1, OK)]);
    assert_eq!(members.leader.pipeline().tree().sessions().count(), 0);
}

#[test]
fn upgrade_of_a_local_session_is_resent_only_if_lost() {
    let both = [OpCode::CREATE_SESSION, OpCode::CREATE];
    for committed in [0, 1] {
        let mut members = Members::of(period(1), true);
        let (peer, session) = super::local::client_of(&members.learner);
        members.send(&peer, &[create(1, "/e", EPHEMERAL)]);
        let diff = members.commit_only(committed);
        members.elect(&diff, period(2));
        assert_eq!(forwarded_ops(&members.learner), both[committed..]);
        members.commit_all();
        assert_eq!(members.answers(&peer), [(1, OK)]);
        assert!(!session.is_local());
    }
}

#[test]
fn write_that_breaks_the_link_fails_alone() {
    let (mut members, short) = Members::with_client();
    let long = client_of(&mut members.learner, &mut members.leader);
    members.send(&short, &[create(1, "/a", 0)]);
    members.send(&long, &[create(1, "/too-long", 0)]);
    for rejoin in 1..=3 {
        look(&members.learner);
        learn(&members.learner, period(1));
        members.answer_sync();
        assert_eq!(has_ended(&long), rejoin == 3);
    }
    assert_eq!(members.commit_all().len(), 1);
    assert_eq!(members.answers(&short), [(1, OK)]);
}

#[test]
fn resends_end_across_epochs_unless_requests_complete() {
    let (mut members, stuck) = Members::with_client();
    let busy = client_of(&mut members.learner, &mut members.leader);
    members.send(&stuck, &[sync(1)]);
    for election in 1..=9 {
        members.send(&busy, &[create(election, "/longer-than-the-sync", 0)]);
        members.elect(&[], period(i64::from(election) + 1));
        members.commit_all();
        assert_eq!([&stuck, &busy].map(has_ended), [election == 9, false]);
    }
}

#[test]
fn held_session_writes_through_another_link() {
    let (mut members, elected) = Members::with_client();
    members.elect(&[], period(2));
    members.send(&elected, &[create(1, "/first", 0)]);
    members.commit_all();
    assert_eq!(members.answers(&elected), [(1, OK)]);
    let [created, old] = [(); 2].map(|()| client_of(&mut members.learner, &mut members.leader));
    let resumed = members.resume(session_of(&old));
    members.commit_all();
    look(&members.learner);
    learn(&members.learner, period(2));
    for (peer, path) in [(elected, "/a"), (created, "/b"), (resumed, "/c")] {
        members.send(&peer, &[create(2, path, 0)]);
        members.learner.pass_on(OTHER_LINK, &members.leader);
        members.commit_all();
        assert_eq!(members.answers(&peer), [(2, OK)], "{path}");
    }
}

/// The write waits in the follower that an observer has left, while the client resumes at the same
/// observer.
#[test]
fn write_of_an_earlier_connection_is_rejected_on_an_earlier_link() {
    let (mut members, old) = Members::with_client();
    look(&members.learner);
    learn(&members.learner, period(1));
    members.send(&old, &[create(1, "/a", 0)]);
    let delayed = members.learner.take_packets();
    members.resume(session_of(&old));
    members.commit_all();
    members.leader.hears(OTHER_LINK, &delayed);
    let codes: Vec<i32> = members.leader.commit().iter().map(error_of).collect();
    assert_eq!(codes, [ErrorCode::SESSION_MOVED.0]);
}

#[test]
fn fences_leave_the_end_of_the_reserve_for_deletes() {
    let (mut members, old) = Members::with_client();
    let session = session_of(&old);
    members.send(&old, &[create(1, "/a", 0)]);
    members.commit_all();
    super::leave(&members.learner.rig, 500);
    let resumed = members.resume(session);
    assert_eq!(members.commit_all().len(), 1);
    for rig in [&members.leader.rig, &members.learner.rig] {
        super::leave(rig, 249);
        let refused = rig.peer();
        rig.send(&refused, &greeting(session, 4000, false));
        assert!(has_ended(&refused));
    }
    assert!(members.leader.commit().is_empty() && !has_ended(&resumed));
    let new = client_of(&mut members.learner, &mut members.leader);
    members.send(&new, &[delete(1, "/a")]);
    members.commit_all();
    assert_eq!(members.answers(&new), [(1, OK)]);
}

//! Only a leader or a standalone server prepares transactions, and each transaction completes only
//! its own request.

use std::assert_matches;

use base::ids::{Epoch, LinkId, Zxid};
use base::time::millis;

use super::member::{LINK, Server, client_of, create_as, error_of};
use super::*;

#[test]
fn former_leader_prepares_nothing_and_logs_proposals() {
    let mut next = Server::new();
    let mut old = Server::leader();
    next.pipeline().lead(Epoch(2));
    let writer = next.rig.peer();
    next.rig.send(&writer, &connect());
    let mut sent = next.commit();
    next.rig.send(&writer, &create(1, "/a", 0));
    sent.extend(next.commit());

    let peer = old.rig.peer();
    old.rig.send(&peer, &connect());
    old.commit();
    assert!(old.pipeline().remove_outdated("/container"));
    old.pipeline().stop_serving();
    assert!(!old.pipeline().remove_outdated("/container"));
    old.pipeline().learn(Epoch(2));
    for txn in &sent {
        old.pipeline().stages.sync.append(std::slice::from_ref(txn));
        assert!(!old.pipeline().remove_outdated("/container"));
        old.pipeline().session_tracker().check_sessions(FAR_FUTURE);
    }
    old.write();
    old.deliver(&sent[1]);
    assert!(old.told.proposed.lock().is_empty());
    assert!(old.pipeline().tree().get("/a").is_some());
}

/// Otherwise a link could seal the open group, queue a job behind it and append more, which would
/// be written first.
#[test]
fn queue_stays_locked_between_sealed_check_and_open_group() {
    let mut leader = Server::leader();
    let peer = leader.rig.peer();
    leader.rig.send(&peer, &connect());
    let pipeline = leader.rig.pipeline.clone();
    BEFORE_OPEN_GROUP.set(Some(Box::new(move || {
        assert!(pipeline.stages.prep.is_locked())
    })));
    assert_eq!(leader.commit().len(), 1);
    assert!(BEFORE_OPEN_GROUP.take().is_none(), "it was called");
}

/// A member that lost its leader may still be applying transactions when the next leader's snapshot
/// arrives.
#[test]
fn old_commits_are_not_applied_to_installed_snapshot() {
    let mut leader = Server::leader();
    let mut learner = Server::learner();
    let peer = client_of(&mut learner, &mut leader);
    let session = peer.client.session().unwrap().id;
    // More than is applied per acquisition of the tree's lock.
    for number in 0..300 {
        create_as(&leader, LINK, session, number, "/a");
    }
    let txns = leader.commit();
    learner.pipeline().stages.sync.append(&txns);
    learner.write();
    let next = Zxid::new(Epoch(2), 7);
    let mut other = Tree::new(true);
    other.set_last_zxid(next);
    let mut log = learner.log.take().unwrap();
    let install = learner.state.files().stage(&other).unwrap();
    let pipeline = learner.pipeline();
    let state = &learner.state;
    std::thread::scope(|scope| {
        // The applying thread needs this lock between two chunks.
        let queue = pipeline.stages.prep.queue();
        let last = txns.last().unwrap().zxid;
        scope.spawn(move || pipeline.stages.commit.deliver(last).unwrap());
        wait_until(|| {
            pipeline
                .context()
                .tree
                .try_read()
                .map(|tree| tree.applied_zxid())
                > Some(txns[0].zxid)
        });
        assert!(pipeline.stages.commit.is_delivering());
        let log = &mut log;
        scope.spawn(move || {
            checkpoint::replace::install(pipeline.context(), state, other, install, log).unwrap();
        });
        drop(queue);
    });
    assert_eq!(pipeline.tree().applied_zxid(), next);
    assert!(pipeline.tree().get("/a").is_none());
}

/// Resumes `session` on a new connection to the same learner.
fn resumed(learner: &Server, leader: &Server, session: SessionId) -> Peer {
    let peer = learner.rig.peer();
    learner.rig.send(&peer, &greeting(session, 4000, false));
    let is_valid =
        leader
            .pipeline()
            .stages
            .learner_requests()
            .revalidate(LINK, session, millis(4000), None);
    learner.pipeline().revalidated(session, is_valid);
    learner.rig.connect_responses(&peer);
    assert_eq!(peer.client.phase(), Phase::Established);
    peer
}

/// Some clients restart their xids on each connection.
#[test]
fn txn_from_earlier_connection_completes_no_request() {
    let mut leader = Server::leader();
    let mut learner = Server::learner();
    let peer = client_of(&mut learner, &mut leader);
    let session = peer.client.session().unwrap().id;
    let elsewhere = LinkId(8);
    for is_elsewhere in [true, false] {
        if is_elsewhere {
            leader.pipeline().stages.learner_requests().revalidate(
                elsewhere,
                session,
                millis(4000),
                None,
            );
            create_as(&leader, elsewhere, session, 1, "/a");
        } else {
            let before = resumed(&learner, &leader, session);
            learner.rig.send(&before, &create(1, "/b", 0));
            learner.pass_on(LINK, &leader);
            learner.pipeline().disconnect(&before.client);
        }
        let now = resumed(&learner, &leader, session);
        learner.rig.send(&now, &create(1, "/nowhere/c", 0));
        learner.pass_on(LINK, &leader);
        let txns = leader.commit();
        let codes: Vec<i32> = txns.iter().map(error_of).collect();
        assert_matches!(codes[..], [OK, .., NO_NODE]);
        learner.follow(&txns[..1]);
        assert!(learner.rig.answers(&now).is_empty());
        learner.follow(&txns[1..]);
        assert_eq!(learner.rig.answers(&now), [(1, NO_NODE)]);
        learner.pipeline().disconnect(&now.client);
    }
}

#[test]
fn sync_response_is_routed_to_its_requester() {
    let mut leader = Server::leader();
    let mut learner = Server::learner();
    let peer = client_of(&mut learner, &mut leader);
    let observer = LinkId(9);
    let pipeline = learner.rig.pipeline.clone();
    pipeline.stages.forwarder.sync_for_observer(observer, || {});
    learner.rig.send(&peer, &member::sync(1));
    pipeline.stages.forwarder.sync_for_observer(observer, || {});
    // The leader's responses arrive before anything is delivered.
    let answers = [(); 4].map(|()| pipeline.stages.forwarder.record_sync_response());
    assert_eq!(answers, [Some(observer), None, Some(observer), None]);
    assert!(learner.rig.answers(&peer).is_empty());
    pipeline.stages.complete_sync();
    assert_eq!(learner.rig.answers(&peer), [(1, OK)]);
}

#[test]
fn sync_gets_no_response_after_role_ends() {
    let mut leader = Server::leader();
    let mut learner = Server::learner();
    let peer = client_of(&mut learner, &mut leader);
    let pipeline = learner.pipeline();
    pipeline.stop_serving();
    let asked = [member::sync(1), get(2, "/")].concat();
    learner.rig.send(&peer, &asked);
    assert_eq!(learner.rig.answers(&peer), []);
    assert!(member::has_ended(&peer));
}

#[test]
fn expiry_stops_after_a_time_slice_and_spares_a_session_that_returns_meanwhile() {
    let rig = Rig::new();
    let peers = [(); 3].map(|()| rig.connected());
    let sessions = peers.each_ref().map(|peer| peer.client.session().unwrap());
    for peer in &peers {
        rig.pipeline.disconnect(&peer.client);
    }
    let tracker = rig.pipeline.session_tracker();
    let later = rig.pipeline.now() + millis(100_000);
    let open = || Vec::from_iter(sessions.iter().filter(|session| !session.is_closing()));

    tracker.check_sessions_for(std::time::Duration::ZERO, later);
    assert_eq!(open().len(), 2);

    let returned = open()[0];
    rig.pipeline.sessions().touch(returned, later);
    tracker.check_sessions(later);
    assert_eq!(
        Vec::from_iter(open().iter().map(|session| session.id)),
        [returned.id]
    );
}

#[test]
fn server_pause_does_not_expire_sessions() {
    let rig = Rig::new();
    let peer = rig.connected();
    let gone = rig.connected();
    rig.pipeline.disconnect(&gone.client);
    let session = |peer: &Peer| peer.client.session().unwrap();
    let later = rig.pipeline.now() + millis(10_000);
    rig.pipeline
        .connections()
        .liveness
        .record_disk_stall(later, millis(10_000));
    rig.pipeline.session_tracker().check_sessions(later);
    assert!(!session(&peer).is_closing());
    assert!(session(&gone).is_closing(), "nobody spoke for it");
    rig.pipeline
        .session_tracker()
        .check_sessions(later + millis(10_000));
    assert!(session(&peer).is_closing(), "once for each time");

    // While the whole process is paused, heartbeats from other servers' clients are missed too.
    let other = SessionId(7);
    let last = later + millis(20_000);
    let other = rig
        .pipeline
        .sessions()
        .track(other, millis(4000), later + millis(10_000));
    rig.pipeline
        .connections()
        .liveness
        .detect_process_pause(last - millis(5000));
    rig.pipeline
        .connections()
        .liveness
        .detect_process_pause(last);
    rig.pipeline.session_tracker().check_sessions(last);
    assert!(!other.is_closing());
    rig.pipeline
        .connections()
        .liveness
        .detect_process_pause(last + millis(1000));
    rig.pipeline
        .session_tracker()
        .check_sessions(last + millis(10_000));
    assert!(other.is_closing());
}

/// The client's machine lost power, so its connection stays open.
#[test]
fn periodic_disk_stalls_do_not_keep_dead_session_alive() {
    let rig = Rig::new();
    let gone = rig.connected().client.session().unwrap();
    let began = rig.pipeline.now();
    let ended = (1..20).find(|second| {
        let now = began + millis(second * 1000);
        rig.pipeline
            .connections()
            .liveness
            .record_disk_stall(now, millis(150));
        rig.pipeline.session_tracker().check_sessions(now);
        gone.is_closing()
    });
    // The four-second timeout, plus the lost time, plus a grace period.
    assert!(
        ended.is_some_and(|second| (5..=7).contains(&second)),
        "{ended:?}"
    );
}

#[test]
fn a_read_at_a_learner_waits_for_writes_of_the_last_connection() {
    let mut leader = Server::leader();
    let mut learner = Server::learner();
    let old = client_of(&mut learner, &mut leader);
    learner.rig.send(&old, &create(1, "/lock", 1));
    let new = resumed(&learner, &leader, old.client.session().unwrap().id);
    learner.rig.send(&new, &get(2, "/lock"));
    learner.pass_on(LINK, &leader);
    learner.follow(&leader.commit());
    assert_eq!(learner.rig.answers(&new), [(2, OK)]);
}

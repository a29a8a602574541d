//! Races that a single thread cannot show: requests that overtake each other between two locks or
//! atomics.

use base::interleave::interleave;
use base::time::{AsMillis, millis};
use leases::SessionTable;

use super::member::{LINK, Server, client_of};
use super::*;

const SEEDS: u64 = 200;
const EPHEMERAL: i32 = 1;

fn without_owner(pipeline: &Pipeline) -> usize {
    let tree = pipeline.tree();
    let owners = tree.ephemeral_owners();
    owners
        .filter(|(owner, _)| tree.session_timeout(*owner).is_none())
        .count()
}

#[test]
fn no_ephemeral_outlives_its_session() {
    let mut created = 0;
    let mut refused = 0;
    for seed in 0..SEEDS {
        let rig = Arc::new(Rig::new());
        let peer = Arc::new(rig.connected());
        let creating = rig.clone();
        let expiring = rig.clone();
        let applying = rig.clone();
        let client = peer.clone();
        interleave(
            seed,
            vec![
                Box::new(move || creating.send(&client, &create(1, "/e", EPHEMERAL))),
                Box::new(move || {
                    expiring
                        .pipeline
                        .session_tracker()
                        .check_sessions(FAR_FUTURE)
                }),
                Box::new(move || {
                    applying.disk();
                }),
            ],
        );
        rig.disk();
        assert_eq!(
            without_owner(&rig.pipeline),
            0,
            "seed {seed}: an ephemeral node has no owner"
        );
        match rig.answers(&peer)[..] {
            [(1, OK)] => created += 1,
            _ => refused += 1,
        }
    }
    assert!(
        created > 0 && refused > 0,
        "{created} created, {refused} refused"
    );
}

/// A local session's expiry races with its upgrade. Exactly one of the two wins.
#[test]
fn local_session_either_expires_or_is_upgraded() {
    let mut expired = 0;
    let mut known = 0;
    for seed in 0..SEEDS / 4 {
        let (mut leader, learner) = super::local::leader_and_learner(true);
        let (peer, session) = super::local::client_of(&learner);
        let peer = Arc::new(peer);
        let pipeline = learner.rig.pipeline.clone();
        let client = peer.clone();
        let expiring = pipeline.clone();
        interleave(
            seed,
            vec![
                Box::new(move || {
                    pipeline.receive_unpaced(&client.client, &create(1, "/e", EPHEMERAL));
                }),
                Box::new(move || expiring.session_tracker().check_sessions(FAR_FUTURE)),
            ],
        );
        learner.pass_on(LINK, &leader);
        leader.commit();
        let is_known = leader
            .pipeline()
            .tree()
            .session_timeout(session.id)
            .is_some();
        assert_ne!(is_known, session.has_ended_locally(), "seed {seed}");
        assert_eq!(without_owner(leader.pipeline()), 0, "seed {seed}");
        expired += usize::from(!is_known);
        known += usize::from(is_known);
    }
    assert!(
        expired > 0 && known > 0,
        "{expired} expired, {known} became known"
    );
}

/// The third connection may be served before the second has closed the first.
#[test]
fn a_read_waits_for_earlier_writes_if_two_connections_resume_at_once() {
    let mut answered = 0;
    for seed in 0..SEEDS {
        let rig = Arc::new(Rig::new());
        let first = rig.connected();
        let session = first.client.session().unwrap().id;
        rig.send(&first, &create(1, "/lock", EPHEMERAL));
        let peers = [rig.peer(), rig.peer()].map(Arc::new);
        let resume = |peer: &Arc<Peer>| -> Box<dyn FnOnce() + Send> {
            let rig = rig.clone();
            let peer = peer.clone();
            Box::new(move || {
                rig.send(&peer, &greeting(session, 4000, false));
                rig.connect_responses(&peer);
                rig.pipeline.receive_unpaced(&peer.client, &get(2, "/lock"));
            })
        };
        interleave(seed, peers.iter().map(resume).collect());
        rig.disk();
        for answer in peers.iter().flat_map(|peer| rig.answers(peer)) {
            assert_eq!(answer, (2, OK), "seed {seed}");
            answered += 1;
        }
    }
    assert_eq!(answered, SEEDS, "one connection is left each time");
}

/// A connection to an expired session would get no responses, and nothing would close it.
#[test]
fn a_local_session_that_expires_while_it_is_resumed_leaves_no_connection() {
    for seed in 0..SEEDS {
        let (_leader, learner) = super::local::leader_and_learner(true);
        let (_old, session) = super::local::client_of(&learner);
        let peer = Arc::new(learner.rig.peer());
        let pipeline = learner.rig.pipeline.clone();
        let client = peer.clone();
        let expiring = pipeline.clone();
        let shorter = greeting(session.id, session.timeout().millis_i32() - 1, false);
        interleave(
            seed,
            vec![
                Box::new(move || {
                    pipeline.receive_unpaced(&client.client, &shorter);
                }),
                Box::new(move || expiring.session_tracker().check_sessions(FAR_FUTURE)),
            ],
        );
        let is_served = peer.client.session().is_some() && peer.client.state().is_open();
        assert!(!(is_served && session.has_ended_locally()), "seed {seed}");
    }
}

#[test]
fn a_local_session_that_is_closed_while_it_is_resumed_leaves_no_connection() {
    for seed in 0..SEEDS {
        let (_leader, learner) = super::local::leader_and_learner(true);
        let (old, session) = super::local::client_of(&learner);
        let new = learner.rig.peer();
        let says = |peer: &Peer, frame: Vec<u8>| -> Box<dyn FnOnce() + Send> {
            let pipeline = learner.rig.pipeline.clone();
            let client = peer.client.clone();
            Box::new(move || {
                pipeline.receive_unpaced(&client, &frame);
            })
        };
        let resume = greeting(session.id, session.timeout().millis_i32(), false);
        interleave(seed, vec![says(&new, resume), says(&old, close(1))]);
        learner.rig.pipeline.disconnect(&old.client);
        let is_served = new.client.session().is_some() && new.client.state().is_open();
        assert_ne!(is_served, session.has_ended_locally(), "seed {seed}");
    }
}

#[test]
fn replaced_connection_does_not_kill_the_closing_one() {
    let (_leader, learner) = super::local::leader_and_learner(true);
    let (old, session) = super::local::client_of(&learner);
    let rig = &learner.rig;
    let new = learner.rig.peer();
    rig.send(
        &new,
        &greeting(session.id, session.timeout().millis_i32(), false),
    );
    rig.send(&new, &[create(1, "/a", 0), close(2)].concat());
    rig.pipeline.disconnect(&old.client);
    assert!(session.has_ended_locally() && new.client.state().is_open());
}

#[test]
fn a_touch_during_a_report_is_in_that_report_or_the_next() {
    let mut learner = Server::learner();
    let peer = client_of(&mut learner, &mut Server::leader());
    let session = peer.client.session().unwrap();
    let pipeline = learner.pipeline();
    let forwarder = &pipeline.stages.forwarder;
    let mut now = pipeline.now();
    for seed in 0..5 * SEEDS {
        forwarder.record_touch(&session, now);
        let later = now + millis(1);
        let touch = || forwarder.record_touch(&session, later);
        let mut reported = Vec::new();
        let mut report = || reported.extend(pipeline.session_tracker().take_queued());
        interleave(seed, vec![Box::new(touch), Box::new(&mut report)]);
        report();
        let last = reported.last().unwrap();
        assert_eq!(last.touched_at, later, "seed {seed}: a touch is lost");
        now = later;
    }
}

#[test]
fn writes_that_are_forwarded_out_of_order_get_their_responses_and_release_their_permits() {
    let mut leader = Server::leader();
    let mut learner = Server::learner();
    let peers = [(); 2].map(|()| client_of(&mut learner, &mut leader));
    let mut overtaken = 0;
    for seed in 0..SEEDS {
        let rig = &learner.rig;
        let exists = || rig.send(&peers[0], &create(1, "/zookeeper", 0));
        let has_no_parent = || rig.send(&peers[1], &create(1, "/a/b", 0));
        interleave(seed, vec![Box::new(exists), Box::new(has_no_parent)]);
        let is_in_order = learner
            .upstream
            .requests
            .lock()
            .is_sorted_by_key(|(_, number, ..)| *number);
        overtaken += usize::from(!is_in_order);
        learner.pass_on(LINK, &leader);
        learner.follow(&leader.commit());
        for (peer, error) in peers.iter().zip([ErrorCode::NODE_EXISTS.0, NO_NODE]) {
            assert_eq!(learner.rig.answers(peer), [(1, error)], "seed {seed}");
        }
        let admission = &learner.pipeline().connections().limits.admission;
        assert_eq!(
            (admission.requests(), admission.bytes()),
            (0, 0),
            "seed {seed}"
        );
    }
    assert!(overtaken > 0);
}

/// Reads with watches race with each other and with a delete. Exactly those that found the znode
/// get the event, and get it after the response.
#[test]
fn event_follows_each_read_that_set_a_watch() {
    const EVENT: (i32, i32) = (-1, OK);
    let body = GetDataRequest {
        path: Text::from("/a"),
        watch: true,
    };
    let read = request(1, OpCode::GET_DATA, &body);
    let mut notified = 0;
    let mut late = 0;
    for seed in 0..SEEDS {
        let rig = Rig::new();
        let writer = rig.connected();
        let readers = [(); 3].map(|()| rig.connected());
        rig.send(&writer, &create(1, "/a", 0));
        rig.disk();
        rig.send(&writer, &delete(2, "/a"));
        let mut threads: Vec<Box<dyn FnOnce() + Send>> = vec![Box::new(|| _ = rig.disk())];
        for reader in &readers {
            threads.push(Box::new(|| rig.send(reader, &read)));
        }
        interleave(seed, threads);
        for reader in &readers {
            match rig.answers(reader)[..] {
                [(1, OK), EVENT] => notified += 1,
                [(1, NO_NODE)] => late += 1,
                ref other => panic!("seed {seed}: an event is lost or early: {other:?}"),
            }
        }
        assert_eq!(rig.pipeline.connections().watch_count(), 0, "seed {seed}");
    }
    assert!(notified > 0 && late > 0, "{notified} notified, {late} late");
}

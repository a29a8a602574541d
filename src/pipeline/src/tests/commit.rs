//! What a member proposes, logs and delivers, and which thread writes.

use std::time::Duration;

use base::ids::{Epoch, Zxid};
use context::PipelineRole;
use proto::Txn;

use super::member::*;
use super::*;
use crate::commit::Final;
use crate::group::Group;

#[test]
fn leader_proposes_and_responds_while_its_log_is_stalled() {
    let mut leader = Server::leader();
    let peer = leader.rig.peer();
    leader.rig.send(&peer, &connect());
    leader.commit();
    leader.rig.connect_responses(&peer);
    leader.told.durable.lock().clear();
    leader.pipeline().stages.prep.queue().is_writer_busy = true;
    let mut zxids = Vec::new();
    for (xid, path) in (1..).zip(["/a", "/b", "/c", "/d"]) {
        if xid == 3 {
            let before = zxids[1];
            leader.pipeline().stages.sync.log_job(
                JobLength::Short,
                Box::new(move |log| {
                    assert_eq!(log.last_zxid(), before);
                    Ok(())
                }),
            );
        }
        leader.rig.send(&peer, &create(xid, path, 0));
        let proposal = leader.told.proposed.lock().pop().unwrap();
        leader.deliver(&proposal);
        assert_eq!(leader.rig.answers(&peer), [(xid, OK)]);
        zxids.push(proposal.zxid);
    }
    assert!(leader.told.durable.lock().is_empty());
    assert!(leader.pipeline().stages.sync.backlog_bytes() > 0);
    leader.write();
    assert_eq!(*leader.told.durable.lock(), [zxids[1].0, zxids[3].0]);
    assert_eq!(leader.pipeline().stages.sync.backlog_bytes(), 0);
}

#[test]
fn learner_applies_what_it_has_not_written() {
    let mut leader = Server::leader();
    let learner = Server::learner();
    leader.rig.send(&leader.rig.peer(), &connect());
    let txns = leader.commit();
    learner.pipeline().stages.sync.append(&txns);
    learner.deliver(&txns[0]);
    assert_eq!(learner.pipeline().tree().applied_zxid(), txns[0].zxid);
    assert!(learner.told.durable.lock().is_empty());
}

#[test]
fn role_end_drops_unproposed_and_keeps_logged_txns() {
    let mut leader = Server::leader();
    let peer = leader.rig.peer();
    leader.rig.send(&peer, &connect());
    leader.commit();
    leader.rig.connect_responses(&peer);
    leader.rig.send(&peer, &create(1, "/logged", 0));
    leader.write();
    let logged = std::mem::take(&mut *leader.told.proposed.lock());
    leader.rig.send(&peer, &create(2, "/lost", 0));
    leader.pipeline().stop_serving();
    leader.write();
    assert!(leader.told.proposed.lock().is_empty());
    assert_eq!(leader.pipeline().outstanding(), 1, "the logged one");
    assert_eq!(leader.pipeline().role(), PipelineRole::Looking);
    // Under the next leader, the logged transaction turns out to be committed.
    leader.pipeline().learn(Epoch(2));
    leader.deliver(&logged[0]);
    assert!(leader.pipeline().tree().get("/logged").is_some());
    assert!(leader.pipeline().tree().get("/lost").is_none());
    assert_eq!(leader.pipeline().outstanding(), 0);
}

#[test]
fn txns_logged_before_and_after_role_start_are_delivered() {
    let mut leader = Server::leader();
    let mut learner = Server::new();
    let peer = leader.rig.peer();
    leader.rig.send(&peer, &connect());
    leader.rig.connect_responses(&peer);
    let mut txns = leader.commit();
    for (xid, path) in ["/a", "/b", "/c", "/d"].into_iter().enumerate() {
        leader.rig.send(&peer, &create(xid as i32, path, 0));
        txns.extend(leader.commit());
    }
    learner.pipeline().stages.sync.append(&txns[..2]);
    learner.write();
    learner.pipeline().learn(Epoch(1));
    learner.pipeline().stages.sync.append(&txns[2..]);
    learner.write();
    learner.deliver(&txns[0]);
    assert!(learner.pipeline().tree().get("/a").is_none());
    learner.deliver(&txns[3]);
    assert!(learner.pipeline().tree().get("/c").is_some());
    assert!(learner.pipeline().tree().get("/d").is_none());
    learner.deliver(&txns[4]);
    assert!(learner.pipeline().tree().get("/d").is_some());
    assert_eq!(learner.pipeline().outstanding(), 0);
}

#[test]
fn member_tracks_disk_latency() {
    let mut leader = Server::leader();
    let mut learner = Server::learner();
    let peer = leader.rig.peer();
    leader.rig.send(&peer, &connect());
    learner
        .pipeline()
        .stages
        .sync
        .disk
        .set_usual_latency(Duration::from_hours(1));
    let before = learner.pipeline().stages.sync.disk.usual_latency();
    learner.follow(&leader.commit());
    assert!(learner.pipeline().stages.sync.disk.usual_latency() < before);
}

/// The number of samples in each metric.
fn counts(server: &Server) -> [u64; 4] {
    let metrics = &server.pipeline().context().stats.metrics;
    [
        &metrics.proposal_ack_creation_latency,
        &metrics.quorum_ack_latency,
        &metrics.propagation_latency,
        &metrics.write_commit_proc_issued,
    ]
    .map(|summary| summary.totals().count)
}

#[test]
fn a_leader_and_a_learner_measure_how_long_a_transaction_takes() {
    let mut leader = Server::leader();
    let mut learner = Server::learner();
    let peer = leader.rig.peer();
    leader.rig.send(&peer, &connect());
    let mut txns = leader.commit();
    leader
        .rig
        .send(&peer, &[create(1, "/a", 0), create(2, "/b", 0)].concat());
    txns.extend(leader.commit());
    assert_eq!(counts(&leader), [3, 3, 3, 2]);
    learner.follow(&txns);
    assert_eq!(counts(&learner), [3, 0, 3, 1]);
    let committed = |server: &Server| {
        server
            .pipeline()
            .context()
            .stats
            .metrics
            .request_commit_queued
            .get()
    };
    assert_eq!((committed(&leader), committed(&learner)), (3, 3));
}

#[test]
fn catch_up_txns_are_excluded_from_latency_metrics() {
    let mut leader = Server::leader();
    let peer = leader.rig.peer();
    leader.rig.send(&peer, &connect());
    let txns = leader.commit();
    let mut learner = Server::new();
    // Sent by the leader before UPTODATE.
    learner.follow(&txns);
    assert_eq!(counts(&learner)[..3], [0, 0, 0]);
}

/// Records the last zxid of each delivered group.
#[derive(Default)]
struct Delivered(Mutex<Vec<i64>>);

impl Final for Delivered {
    fn finalize(&self, group: &mut Group) -> Duration {
        assert_eq!(self.applied().0 + group.txns.len() as i64, group.last.0);
        self.0.lock().push(group.last.0);
        Duration::ZERO
    }

    fn applied(&self) -> Zxid {
        Zxid(self.0.lock().last().copied().unwrap_or(0))
    }
}

#[test]
fn a_long_history_is_written_in_groups_and_its_start_is_read_from_the_log() {
    let mut learner = Server::new();
    let pipeline = learner.rig.pipeline.clone();
    let delivered = Delivered::default();
    let mut receive = |zxids: std::ops::RangeInclusive<i64>| {
        for zxid in zxids.map(Zxid) {
            // One MiB including the length prefix.
            let mut bytes = vec![0; (1 << 20) - 4];
            bytes[12..20].copy_from_slice(&zxid.0.to_be_bytes());
            let bytes = bytes.into();
            pipeline.stages.sync.append(&[Txn { zxid, bytes }]);
        }
        learner.write();
    };
    receive(1..=74);
    pipeline
        .stages
        .commit
        .deliver_to(Zxid(65), &delivered)
        .unwrap();
    receive(75..=76);
    pipeline
        .stages
        .commit
        .deliver_to(Zxid(76), &delivered)
        .unwrap();
    assert_eq!(*learner.told.durable.lock(), [32, 64, 74, 76]);
    let expected: Vec<i64> = [8].into_iter().chain(11..=76).collect();
    assert_eq!(*delivered.0.lock(), expected);
}

/// Prepares a create, and takes its group as the log writer would.
fn prepared_create(rig: &Rig, path: &'static str) -> Group {
    rig.send(&rig.connected(), &create(1, path, 0));
    rig.pipeline.stages.prep.take_prepared()
}

#[test]
#[should_panic(expected = "applied 0x2 after 0x2")]
fn finalize_stops_at_a_repeated_transaction() {
    let rig = Rig::new();
    let mut group = prepared_create(&rig, "/a");
    let mut copy = Group::default();
    copy.push(group.last, &group.bytes[4..]);
    rig.pipeline.stages.finalize.finalize(&mut group);
    rig.pipeline.stages.finalize.finalize(&mut copy);
}

#[test]
#[should_panic(expected = "a group begins with 0x2, but follows 0x0")]
fn commit_stops_at_a_gap() {
    let rig = Rig::new();
    let group = prepared_create(&rig, "/a");
    rig.pipeline
        .stages
        .commit
        .on_logged(Zxid::ZERO, group, false);
}

/// A former leader's transactions may be applied after the server has begun its next term.
#[test]
fn txns_of_an_earlier_term_do_not_count_against_the_next() {
    let mut leader = Server::leader();
    leader.rig.send(&leader.rig.peer(), &connect());
    leader.write();
    let earlier = std::mem::take(&mut *leader.told.proposed.lock());
    leader.pipeline().stop_serving();
    leader.pipeline().lead(Epoch(2));
    leader.pipeline().stages.prepare_empty();
    let outstanding = |server: &Server| server.pipeline().outstanding();
    leader.deliver(&earlier[0]);
    assert_eq!(outstanding(&leader), 1);
    leader.commit();
    assert_eq!(outstanding(&leader), 0);
}

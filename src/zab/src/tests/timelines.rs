//! A member that has missed the restore of a majority.

use proto::additions::timeline::Timeline;
use proto::quorum::PacketKind;

use super::cluster::{Cluster, Store};
use super::*;
use crate::identity::Exclusion;

/// Longer than every timeout, and than the election's backoff.
const LONG: Duration = Duration::from_secs(200);

/// Members 1 and 2 are restored to the first three transactions, and serve. Before that, the
/// ensemble has held `elections` elections, and has then committed `writes` transactions. The other
/// members have those, and are stopped.
fn restored_majority(observers: i64, elections: u32, writes: u32) -> Cluster {
    let all = Vec::from_iter(1..=3 + observers);
    let mut cluster = Cluster::new(&members(3, observers));
    cluster.start_all();
    cluster.until_served_by(&all);
    cluster.commit(3);
    cluster.pass(millis(2000));
    let copies: [(i64, Store); 2] = [1, 2].map(|id| (id, cluster.nodes[&id].store.clone()));

    for _ in 0..elections {
        all.iter().for_each(|id| cluster.crash(*id));
        cluster.start_all();
        cluster.until_served_by(&all);
    }
    if writes > 0 {
        cluster.commit(writes);
    }

    all.iter().for_each(|id| cluster.crash(*id));
    cluster.history.truncate(3);
    cluster.established.clear();
    for (id, copy) in copies {
        cluster.nodes.get_mut(&id).unwrap().store = copy;
        cluster.start(id);
    }
    cluster.until_served_by(&[1, 2]);
    cluster
}

/// The member has not joined, has kept its log, and knows that the histories part after the first
/// epoch.
#[track_caller]
fn assert_stays_out(cluster: &mut Cluster, id: i64) {
    let log = cluster.nodes[&id].store.log.clone();
    cluster.pass(LONG);
    assert!(cluster.serves(&[1, 2]) && !cluster.serves(&[id]));
    assert_eq!(cluster.nodes[&id].store.log, log);

    let Some(Exclusion::Forked(others, fork)) = cluster.peer(id).exclusion() else {
        panic!("{:?}", cluster.peer(id).exclusion());
    };
    assert_eq!(others, [ServerId(1), ServerId(2)]);
    assert_eq!(fork.last_shared, Some(Epoch(1)));
}

#[test]
fn old_member_neither_deposes_nor_joins_a_majority_that_has_taken_writes() {
    for (elections, writes) in [(1, 1), (1, 9), (2, 1), (1, 0), (2, 0)] {
        for all_restart in [false, true] {
            let mut cluster = restored_majority(0, elections, writes);
            let written = cluster.commit(5);
            cluster.start(3);
            if all_restart {
                (1..=2).for_each(|id| cluster.crash(id));
                (1..=2).for_each(|id| cluster.start(id));
            }
            assert_stays_out(&mut cluster, 3);
            assert_eq!(cluster.nodes[&1].store.tree.last(), Some(&written));
            assert_eq!(cluster.established.len(), 1 + usize::from(all_restart));
        }
    }
}

#[test]
fn old_observer_stays_out_too() {
    let mut cluster = restored_majority(1, 1, 2);
    cluster.commit(5);
    cluster.start(4);
    assert_stays_out(&mut cluster, 4);
}

#[test]
fn emptied_member_joins() {
    let mut cluster = restored_majority(0, 1, 2);
    cluster.commit(5);
    cluster.start(3);
    assert_stays_out(&mut cluster, 3);

    cluster.wipe(3);
    cluster.start(3);
    cluster.until_served_by(&[1, 2, 3]);
    assert_eq!(cluster.peer(1).why_foreign(ServerId(3)), None);
    cluster.assert_trees_equal(&[1, 2, 3]);
}

#[test]
fn epochs_without_transactions_keep_nobody_out() {
    let mut cluster = restored_majority(0, 2, 0);
    cluster.start(3);
    cluster.until_served_by(&[1, 2, 3]);
}

/// Member 3 has entered another epoch 2, which is empty. It may join once the majority has written
/// in epoch 3.
#[test]
fn crash_at_any_moment_of_a_sync_makes_nobody_foreign() {
    let mut ended_in_epoch_two = 0;
    for events in 0..120 {
        let mut cluster = restored_majority(0, 1, 0);
        cluster.commit(2);
        cluster.crash(1);
        cluster.start(1);
        cluster.until("a new epoch", |cluster| cluster.established.len() == 2);
        cluster.until_served_by(&[1, 2]);
        cluster.commit(1);

        cluster.start(3);
        for _ in 0..events {
            cluster.happen(0);
        }
        cluster.crash(3);
        let last = cluster.nodes[&3].store.log.last().unwrap().zxid;
        ended_in_epoch_two += u32::from(last.epoch() == Epoch(2));

        cluster.start(3);
        cluster.until_served_by(&[1, 2, 3]);
        cluster.assert_trees_equal(&[1, 2, 3]);
    }
    assert!(ended_in_epoch_two > 0);
}

#[test]
fn all_members_store_the_timeline_of_their_leader() {
    let mut cluster = Cluster::new(&members(3, 1));
    for _ in 0..Timeline::EPOCHS_MAX + 2 {
        (1..=4).for_each(|id| cluster.crash(id));
        cluster.start_all();
        cluster.until_served_by(&[1, 2, 3, 4]);
    }

    let timeline = &cluster.nodes[&1].store.record.timeline;
    let epochs = Vec::from_iter(timeline.epochs().iter().map(|entry| entry.epoch.0));
    assert_eq!(epochs, Vec::from_iter(3..=66));
    for node in cluster.nodes.values() {
        assert_eq!(node.store.record.timeline, *timeline);
    }
}

#[test]
fn learner_drops_its_timeline_before_it_takes_the_history_of_a_java_leader() {
    let durable = Durable {
        record: MemberRecord::decode("identity=7\ntimeline=1:a").unwrap(),
        ..script::used(3, 3)
    };
    let mut script = script::Script::asking(durable, 2);
    assert_eq!(script.peer.record().timeline.epochs().len(), 1);

    assert_eq!(script.up(PacketKind::DIFF, z(1, 3)), ["write record"]);
    assert_eq!(script.peer.record().timeline, Timeline::default());
}

//! Members that serve ahead of their own disks. `syncLimit` is 5 s.

use proto::quorum::PacketKind;

use super::cluster::Cluster;
use super::script::*;
use super::*;

/// Three voters, of which server 3 leads. It has proposed (1, 1) after these disks stalled.
fn ensemble(stalled: &[i64]) -> Cluster {
    let mut cluster = Cluster::new(&members(3, 0));
    cluster.start_all();
    cluster.until_served_by(&[1, 2, 3]);
    for id in stalled {
        cluster.stall_disk(*id);
    }
    cluster.commit(1);
    cluster
}

/// A leader of Java followers, a follower and an observer.
fn each_role() -> [Script; 3] {
    let mut observer = Script::observing(used(3, 3));
    observer.ask(2);
    observer.join(z(1, 3));
    [
        Script::leading_two(used(3, 3)),
        Script::serving(used(3, 3)),
        observer,
    ]
}

/// The other members commit a transaction, and this member applies it without its disk.
fn commit(script: &mut Script, counter: u32) {
    let zxid = z(2, counter);
    match script.peer.status() {
        Status::Leading => {
            script.propose([zxid]);
            script.from(1, PacketKind::ACK, zxid);
            script.from(2, PacketKind::ACK, zxid);
        }
        Status::Following(_) => {
            script.up_proposal(zxid);
            script.up(PacketKind::COMMIT, zxid);
        }
        _ => {
            let inform = QuorumPacket::with_data(PacketKind::INFORM, zxid, txn(zxid).bytes);
            script.step(Input::Packet(UP, inform));
        }
    }
    assert_eq!(script.peer.delivered(), zxid);
}

/// Repeats `input` while the other members stay in touch. Returns when the role ended, if within
/// `limit`.
fn leaves_after(script: &mut Script, input: &Input, limit: Duration) -> Option<Duration> {
    let times = (1..).map(|step| millis(500) * step);
    times.take_while(|time| *time <= limit).find(|_| {
        if script.peer.status() == Status::Leading {
            script.from(1, PacketKind::PING, z(2, 0));
            script.from(2, PacketKind::PING, z(2, 0));
        } else {
            script.up(PacketKind::PING, z(2, 0));
        }
        script.pass(millis(500));
        script.step(input.clone());
        script.peer.serving().is_none()
    })
}

#[test]
fn every_role_ends_after_sync_limit_or_sooner_if_the_backlog_is_full() {
    for (input, limit) in [(Input::Tick, 5000), (Input::BacklogFull, 2000)] {
        for mut script in each_role() {
            commit(&mut script, 1);
            assert_eq!(
                leaves_after(&mut script, &input, millis(10_000)),
                Some(millis(limit))
            );
            assert!(script.peer.is_disk_stalled());
            script.persist_all();
            assert!(!script.peer.is_disk_stalled());
        }
    }
}

#[test]
fn no_role_ends_if_bursts_fill_the_backlog_of_a_working_disk() {
    for mut script in each_role() {
        commit(&mut script, 1);
        // The backlog is never empty.
        for counter in 2..10 {
            assert_eq!(
                leaves_after(&mut script, &Input::BacklogFull, millis(1500)),
                None
            );
            commit(&mut script, counter);
            script.persist();
        }
    }
}

#[test]
fn pause_of_the_process_is_no_stall_but_hides_none() {
    for mut script in each_role() {
        commit(&mut script, 1);
        script.now += millis(4500);
        script.step(Input::BacklogFull);
        assert!(!script.peer.is_disk_stalled());
        assert_eq!(
            leaves_after(&mut script, &Input::BacklogFull, millis(10_000)),
            Some(millis(1000))
        );
    }
}

#[test]
fn member_that_a_pause_has_cost_its_role_keeps_its_clients() {
    let [_, mut script, _] = each_role();
    commit(&mut script, 1);
    script.pass(millis(60_000));
    assert_eq!(script.peer.status(), Status::Looking);
    script.pass(millis(100));
    assert!(!script.peer.is_disk_stalled());
}

#[test]
fn no_role_ends_while_the_other_disks_commit_nothing() {
    let [mut leader, mut follower, _] = each_role();
    leader.propose([z(2, 1)]);
    leader.from(1, PacketKind::ACK, z(2, 1));
    follower.up_proposal(z(2, 1));
    for mut script in [leader, follower] {
        assert_eq!(
            leaves_after(&mut script, &Input::BacklogFull, millis(10_000)),
            None
        );
    }
}

#[test]
fn leader_stays_if_its_followers_are_no_quorum() {
    let mut cluster = ensemble(&[3]);
    cluster.crash(1);
    cluster.pass(millis(20_000));
    assert!(cluster.serves(&[2, 3]));
}

#[test]
fn broken_link_does_not_shorten_the_limit_for_a_disk() {
    let [_, mut script, _] = each_role();
    commit(&mut script, 1);
    script.step(Input::Down(UP));
    for _ in 0..5 {
        assert!(!script.peer.is_disk_stalled());
        script.pass(millis(1000));
    }
    assert!(script.peer.is_disk_stalled());
}

#[test]
fn ensemble_outlasts_a_stall_of_all_disks() {
    let mut cluster = ensemble(&[1, 2, 3]);
    cluster.pass(millis(3000));
    for id in 1..=3 {
        cluster.input(id, Input::BacklogFull);
    }
    assert_eq!(cluster.history, []);
    for id in 1..=3 {
        cluster.resume_disk(id);
        cluster.run();
        cluster.input(3, Input::BacklogFull);
        assert!(cluster.serves(&[1, 2, 3]));
    }
    assert_eq!(cluster.commit(1), z(1, 2));
    assert_eq!(cluster.history, [z(1, 1), z(1, 2)]);
}

/// The member must not rejoin with the zxid of its tree while its log lacks that transaction.
#[test]
fn zookeeper_4882_what_was_applied_ahead_of_the_disk_reaches_the_log() {
    for id in [1, 3] {
        for crashes in [false, true] {
            let mut cluster = ensemble(&[id]);
            assert_eq!(cluster.nodes[&id].store.tree, [z(1, 1)]);
            assert_eq!(cluster.nodes[&id].store.log, []);
            if crashes {
                cluster.crash(id);
                cluster.start(id);
            } else {
                cluster.pass(millis(20_000));
                assert!(!cluster.serves(&[id]));
                cluster.resume_disk(id);
            }
            cluster.until_served_by(&[1, 2, 3]);
            cluster.crash(id);
            assert_eq!(cluster.nodes[&id].store.tree, [z(1, 1)]);
        }
    }
}

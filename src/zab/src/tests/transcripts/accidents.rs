//! Transcripts of the accidents that `ARCHITECTURE.md` lists.

use proto::additions::standing::MemberStanding;

use super::Topic::{Invitations, Packets, Votes, Writes};
use super::*;
use crate::identity::Exclusion;
use crate::tests::cluster::Store;

/// Longer than every timeout, and than the election's backoff.
const LONG: Duration = Duration::from_secs(200);

fn store(cluster: &mut Cluster, id: i64) -> &mut Store {
    &mut cluster.nodes.get_mut(&id).unwrap().store
}

/// A backup of a running server's disk, after the driver has stored the positions of the voters.
fn back_up(cluster: &mut Cluster, id: i64) -> Store {
    cluster.pass(millis(2000));
    Store {
        record: cluster.peer(id).record().clone(),
        ..cluster.nodes[&id].store.clone()
    }
}

fn assert_no_leader(cluster: &mut Cluster) {
    let epochs = cluster.established.len();
    cluster.pass(LONG);
    assert_eq!(
        (cluster.leader(), cluster.established.len()),
        (None, epochs)
    );
}

#[test]
fn stalled_disk() {
    let mut transcript = Transcript::new(
        "The leader's disk stalls",
        "The disk of server 3, the leader, stops completing writes. The other two disks are a
        quorum, so writes go on. But server 3 keeps in memory what its log lacks, and must not do
        so without limit. `syncLimit` is 5 s.",
        serving(3),
    );
    transcript.step(
        "The followers commit 1.2. The leader applies that transaction before logging it.",
        &[Packets, Writes],
        |cluster| {
            cluster.stall_disk(3);
            cluster.commit(1);
            assert_eq!(cluster.peer(3).delivered(), z(1, 2));
        },
    );
    transcript.step(
        "After `syncLimit` the leader hands over. Server 3 then stays out, because a vote or a
        promise must rest only on what is durable.",
        &[],
        |cluster| {
            cluster.until("the limit", |cluster| cluster.peer(3).is_disk_stalled());
            assert_eq!(cluster.leader(), Some(2), "without an election");
            cluster.commit(1);
            assert!(!cluster.serves(&[3]));
        },
    );
    transcript.step(
        "Server 2 has committed 2.1. The stalled disk recovers, and server 3 rejoins.",
        &[Writes],
        |cluster| {
            cluster.resume_disk(3);
            cluster.until_served_by(&[1, 2, 3]);
            cluster.assert_trees_equal(&[1, 2, 3]);
        },
    );
    transcript.compare_with("stalled-disk.md");
}

#[test]
fn foreign_volume() {
    let mut cluster = serving(3);
    cluster.crash(1);
    let volume = store(&mut cluster, 1);
    volume.accepted = Epoch(50);
    volume.current = Epoch(50);
    volume.record = MemberRecord::decode("identity=b\nconfirmed=true").unwrap();

    let mut transcript = Transcript::new(
        "Two ensembles meet",
        "Server 1 was given a volume of another ensemble. That volume is in
        epoch 50. By ZooKeeper's rules server 1 would win the next election, and replace the data of
        servers 2 and 3.",
        cluster,
    );
    transcript.step(
        "Server 1 starts. The identities differ, so the others refuse the vote.",
        &[Votes],
        |cluster| {
            cluster.start(1);
            cluster.pass(millis(5000));
            let others = vec![ServerId(2), ServerId(3)];
            let exclusion = cluster.peer(1).exclusion();
            assert_eq!(exclusion, Some(Exclusion::Outnumbered(others)));
        },
    );
    transcript.step(
        "The leader crashes. Servers 1 and 2 would be a majority, but ignore each other's votes.",
        &[],
        |cluster| {
            cluster.crash(3);
            assert_no_leader(cluster);
        },
    );
    transcript.step(
        "Server 3 returns. The next epoch is 2, not 51, and server 1 keeps its data.",
        &[],
        |cluster| {
            cluster.start(3);
            cluster.until_served_by(&[2, 3]);
            assert!(!cluster.serves(&[1]) && cluster.peer(2).accepted_epoch() == Epoch(2));
        },
    );
    transcript.compare_with("foreign-volume.md");
}

#[test]
fn restored_majority() {
    let mut cluster = serving(3);
    let backups = [1, 2].map(|id| (id, back_up(&mut cluster, id)));
    (1..=3).for_each(|id| cluster.crash(id));
    cluster.start_all();
    cluster.until_served_by(&[1, 2, 3]);
    cluster.commit(2);
    (1..=3).for_each(|id| cluster.crash(id));
    for (id, backup) in backups {
        *store(&mut cluster, id) = backup;
    }
    cluster.history.truncate(1);
    cluster.established.clear();

    let mut transcript = Transcript::new(
        "A majority is restored, and another member is not",
        "The ensemble had reached 2.2. Then the operator restored servers 1 and 2 from backups that
        end at 1.1. They will use epoch 2 and its zxids again, for other writes. Server 3 must not
        take its own 2.1 for theirs, nor overwrite theirs because its log is longer.",
        cluster,
    );
    transcript.step(
        "Servers 1 and 2 start, and commit a new 2.1. Their leader draws a new tag for epoch 2.",
        &[Writes],
        |cluster| {
            (1..=2).for_each(|id| cluster.start(id));
            cluster.until_served_by(&[1, 2]);
            cluster.commit(1);
        },
    );
    transcript.step(
        "Server 3 starts. The last transaction of server 3 is in an epoch 2 with another tag, so the histories
        have forked. Both sides keep their data, and server 3 waits for the operator.",
        &[Votes],
        |cluster| {
            cluster.start(3);
            cluster.pass(LONG);
            assert!(cluster.serves(&[1, 2]) && !cluster.serves(&[3]));
            assert_eq!(cluster.peer(3).log().last(), z(2, 2));
        },
    );
    transcript.compare_with("restored-majority.md");
}

#[test]
fn lost_volume() {
    let mut cluster = serving(3);
    cluster.crash(1);
    cluster.commit(1);
    cluster.crash(3);
    cluster.wipe(2);

    let mut transcript = Transcript::new(
        "A volume is lost",
        "Servers 2 and 3 committed 1.2 while server 1 was down. Then server 2 lost its volume, so
        only server 3 still has 1.2. By ZooKeeper's rules, servers 1 and 2 would now elect server 1,
        and that write would be lost. A member that cannot read its files is treated like server 2.",
        cluster,
    );
    transcript.step(
        "Servers 1 and 2 start. Server 2 cannot tell a lost volume from a first start, but server 1
        remembers that server 2 has had data. Server 2 gives up its vote, and nobody leads.",
        &[Votes, Writes],
        |cluster| {
            (1..=2).for_each(|id| cluster.start(id));
            assert_no_leader(cluster);
            assert!(cluster.nodes[&2].store.record.standing.is_lost());
        },
    );
    transcript.step(
        "Server 3 starts, and forms a quorum with server 1. Server 2 asks for a snapshot, and may
        vote again after storing the leader's history.",
        &[Packets],
        |cluster| {
            let began = cluster.now;
            cluster.start(3);
            cluster.until_served_by(&[1, 2, 3]);
            assert!(cluster.now < began + millis(1000), "without a backoff");
            assert_eq!(cluster.nodes[&2].store.tree, [z(1, 1), z(1, 2)]);
        },
    );
    transcript.step(
        "Servers 2 and 3 crash, and server 2 restarts. The vote of server 2 counts again.",
        &[],
        |cluster| {
            (2..=3).for_each(|id| cluster.crash(id));
            cluster.start(2);
            cluster.until_served_by(&[1, 2]);
        },
    );
    transcript.compare_with("lost-volume.md");
}

#[test]
fn stale_volume() {
    let mut cluster = serving(3);
    let old = back_up(&mut cluster, 2);
    cluster.commit(1);
    let lagging = back_up(&mut cluster, 1);
    cluster.crash(1);
    cluster.commit(1);
    (2..=3).for_each(|id| cluster.crash(id));
    *store(&mut cluster, 1) = lagging;
    *store(&mut cluster, 2) = old;

    let mut transcript = Transcript::new(
        "A volume is restored from an old backup",
        "Servers 2 and 3 committed 1.3 while server 1 was down. Then the volume of server 2 was
        restored to 1.1, and shows no sign of that. By ZooKeeper's rules, servers 1 and 2 would now
        elect server 1, and 1.3 would be lost.",
        cluster,
    );
    transcript.step(
        "Servers 1 and 2 start. Server 1 has recorded that server 2 had acknowledged 1.2. Server 2
        gives up its vote, and nobody leads. Only one member's claim supports the new standing, so
        server 2 does not store that standing.",
        &[Votes, Writes],
        |cluster| {
            (1..=2).for_each(|id| cluster.start(id));
            assert_no_leader(cluster);
            assert!(!cluster.nodes[&2].store.record.standing.is_lost());
        },
    );
    transcript.step(
        "Server 3 starts, and forms a quorum with server 1. Server 2 stores the lost standing before
        the snapshot replaces the files, and `Intact` before entering the epoch. The vote returns once that epoch is stored.",
        &[Writes],
        |cluster| {
            cluster.start(3);
            cluster.until_served_by(&[1, 2, 3]);
            assert_eq!(cluster.nodes[&2].store.tree.len(), 3);
        },
    );
    transcript.step(
        "Server 3 crashes. The vote of server 2 counts again.",
        &[],
        |cluster| {
            cluster.crash(3);
            cluster.pass(LONG);
            assert!(cluster.serves(&[1, 2]));
        },
    );
    transcript.compare_with("stale-volume.md");
}

#[test]
fn lost_majority() {
    let mut cluster = serving(3);
    cluster.crash(1);
    (2..=3).for_each(|id| cluster.wipe(id));

    let mut transcript = Transcript::new(
        "A majority loses its volumes",
        "Servers 2 and 3 have lost their volumes, so no quorum of intact voters is left. Once all
        voters are present, no better history than that of server 1 can exist, and the ensemble
        goes on with that history. Servers 2 and 3 alone may have committed more, so all members
        raise an alarm.",
        cluster,
    );
    transcript.step(
        "Servers 1 and 2 start. Nobody leads, because server 3 might have more.",
        &[],
        |cluster| {
            (1..=2).for_each(|id| cluster.start(id));
            assert_no_leader(cluster);
        },
    );
    transcript.step(
        "Server 3 starts, and is lost too. Server 1 invites the others, and needs the promises of
        all voters. The leader skips 1,000 epochs, which the lost voters may have used.",
        &[Invitations, Packets],
        |cluster| {
            cluster.start(3);
            cluster.until_served_by(&[1, 2, 3]);
            cluster.assert_trees_equal(&[1, 2, 3]);
            assert!((1..=3).all(|id| cluster.peer(id).may_have_lost_writes()));
        },
    );
    transcript.compare_with("lost-majority.md");
}

#[test]
fn newest_copy() {
    let mut cluster = serving(3);
    let mut backups = Vec::from([2, 3].map(|id| (id, back_up(&mut cluster, id))));
    cluster.commit(1);
    backups.push((1, back_up(&mut cluster, 1)));
    for (id, backup) in backups {
        cluster.crash(id);
        *store(&mut cluster, id) = backup;
    }
    cluster.history.truncate(1);
    let record = &mut store(&mut cluster, 1).record;
    *record = MemberRecord {
        timeline: record.timeline.clone(),
        standing: MemberStanding::SetBack(record.ensemble().unwrap()),
        ..MemberRecord::default()
    };

    let mut transcript = Transcript::new(
        "The newest backup belongs to a member without a vote",
        "All three servers were restored. Servers 2 and 3 got whole volumes that end at 1.1, and
        take themselves for intact. Server 1 got only `version-2`, which ends at 1.2, and has
        noticed at its start that the files were set back. Server 1 will lose its vote, but its
        copy is the best history, which ZooKeeper would elect.",
        cluster,
    );
    transcript.step(
        "Servers 1 and 2 start. Server 1 learns that it has had data, and so may have acknowledged
        more than it has. Server 2 sees the better copy, and withholds its own vote.",
        &[Votes],
        |cluster| {
            (1..=2).for_each(|id| cluster.start(id));
            assert_no_leader(cluster);
        },
    );
    transcript.step(
        "Server 3 starts. An intact quorum now waits for the copy, so server 1 invites both. The leader
        skips 1,000 epochs, which the ensemble may have used after the backups were taken. Once both have
        promised, the files of server 1 no longer count as a copy, but server 1 stays lost until the
        new epoch is stored.",
        &[Invitations, Packets],
        |cluster| {
            cluster.start(3);
            cluster.until_served_by(&[1, 2, 3]);
            assert_eq!(cluster.nodes[&3].store.tree, [z(1, 1), z(1, 2)]);
        },
    );
    transcript.compare_with("newest-copy.md");
}

#[test]
fn newcomers() {
    let mut cluster = serving(3);
    let mut list = members(5, 0);
    list.servers.retain(|id, _| [1, 4, 5].contains(&id.0));
    // Otherwise the new servers would adopt the old list, because reconfiguration is enabled.
    list.version = cluster.peer(1).committed_config().version;
    for id in [4, 5] {
        cluster.add(id, &list);
        store(&mut cluster, id).accepted = list.version.epoch();
    }

    let mut transcript = Transcript::new(
        "New, empty hosts form a quorum",
        "The operator replaces servers 2 and 3 by the empty servers 4 and 5, whose configuration
        lists 1, 4 and 5. Server 1 still has the old list. By ZooKeeper's rules, servers 4 and 5 are
        a quorum, and would serve an empty tree.",
        cluster,
    );
    transcript.step(
        "Servers 4 and 5 start, and agree on a vote. But the response of server 1 shows
        data, so they do not act on that vote.",
        &[Votes],
        |cluster| {
            (4..=5).for_each(|id| cluster.start(id));
            cluster.pass(LONG);
            assert!((4..=5).all(|id| cluster.peer(id).current_epoch() == Epoch::ZERO));
        },
    );
    transcript.step(
        "The operator stops the old servers, and restarts server 1 with the new list. Server 1 has
        the best history, and is elected.",
        &[],
        |cluster| {
            (1..=3).for_each(|id| cluster.crash(id));
            store(cluster, 1).committed = list;
            cluster.start(1);
            cluster.pass(millis(500));
            assert!(cluster.serves(&[1, 4, 5]));
            assert_eq!(cluster.nodes[&5].store.tree, [z(1, 1)]);
        },
    );
    transcript.compare_with("newcomers.md");
}

#[test]
fn different_trees() {
    let mut transcript = Transcript::new(
        "Trees differ",
        "All servers have applied 1.1, but a fault has changed the tree of server 1. That tree has
        the digest 8, and the other two have 7. A mismatch between two servers does not show which one is
        wrong, so only a quorum that agrees decides.",
        serving(3),
    );
    transcript.step(
        "The leader asks for the digests at its last commit.",
        &[Packets],
        |cluster| {
            (1..=3).for_each(|id| cluster.input(id, Input::CompareTrees { may_repair: true }));
        },
    );
    transcript.step(
        "Servers 2 and 3 agree. Server 1 stops serving, and rejoins the same leader for a snapshot.",
        &[Packets, Writes],
        |cluster| {
            for (id, digest) in [(3, 7), (1, 8), (2, 7)] {
                cluster.input(id, Input::TreeMeasured(z(1, 1), digest));
            }
            assert_eq!(cluster.nodes[&1].store.base, z(1, 1), "from a snapshot");
            assert!(cluster.serves(&[1]) && !cluster.peer(1).withholds_tree());
        },
    );
    transcript.compare_with("different-trees.md");
}

#[test]
fn recovery() {
    let mut cluster = serving(3);
    (1..=3).for_each(|id| cluster.crash(id));
    cluster.wipe(2);
    let survivor = store(&mut cluster, 1);
    survivor.record = crate::recovery::recovered(&survivor.record, EnsembleId(0xc), None);
    survivor.accepted = Epoch(50);
    survivor.current = Epoch(50);

    let mut transcript = Transcript::new(
        "The operator recovers a lost quorum",
        "Server 2 has lost its volume, and server 3 seems to be gone for good. So the operator has
        run `ensemble recover` on server 1, which now has a later epoch and a new identity.
        Server 1 must be able to lead with an empty voter, and server 3 must do no harm if it
        returns.",
        cluster,
    );
    transcript.step(
        "Servers 1 and 2 start. Server 2 is lost, but after a recovery any quorum is enough.",
        &[Votes, Writes],
        |cluster| {
            (1..=2).for_each(|id| cluster.start(id));
            cluster.until_served_by(&[1, 2]);
            assert!(!cluster.peer(2).may_have_lost_writes());
        },
    );
    transcript.step(
        "Server 3 returns with the old identity. The new identity names the old one as its
        predecessor, so server 3 casts no vote while the others respond.",
        &[Votes],
        |cluster| {
            cluster.start(3);
            cluster.pass(LONG);
            assert!(cluster.serves(&[1, 2]) && !cluster.serves(&[3]));
        },
    );
    transcript.compare_with("recovery.md");
}

//! Transcripts of an ensemble in which every disk keeps its data.

use super::Topic::{Packets, Pings, Votes, Writes};
use super::*;

/// Kills a server's process. Unlike after `Cluster::crash`, the others see its links close.
fn kill(cluster: &mut Cluster, id: i64) {
    cluster.cut_off(id);
    cluster.crash(id);
    cluster.reconnect(id);
}

#[test]
fn election() {
    let mut transcript = Transcript::new(
        "An election after the leader has crashed",
        "Server 3 leads in epoch 1. The next leader must have every committed transaction, so the
        most recent history wins the election, and the higher id breaks a tie. The winner serves
        only after a quorum has promised to follow no older epoch, and has stored the winner's
        history.",
        serving(3),
    );
    transcript.step(
        "Server 3 crashes. The followers vote for themselves, and server 1 adopts the better vote.
        Nobody waits for the vote of the former leader.",
        &[Votes],
        |cluster| {
            cluster.firewalled.insert(2);
            kill(cluster, 3);
            cluster.until("a winner", |cluster| {
                cluster.peer(1).status() == Status::Following(ServerId(2))
            });
        },
    );
    transcript.step(
        "Server 1 connects to server 2. Discovery agrees on epoch 2, and ends with ACKEPOCH.
        Synchronisation has nothing to send, and ends with the ACK of NEWLEADER. Each
        acknowledgement follows the disk write that is being confirmed.",
        &[Packets, Writes],
        |cluster| {
            cluster.firewalled.clear();
            cluster.tick_all();
        },
    );
    transcript.step(
        "A client writes. The transaction is committed once two of the three disks have it.",
        &[Packets, Writes],
        |cluster| assert_eq!(cluster.commit(1), z(2, 1)),
    );
    transcript.step(
        "Server 3 restarts. A quorum reports the same leader, so server 3 follows without an
        election.",
        &[Votes],
        |cluster| {
            cluster.start(3);
            cluster.until_served_by(&[1, 2, 3]);
            cluster.assert_trees_equal(&[1, 2, 3]);
            assert_eq!(cluster.leader(), Some(2));
        },
    );
    transcript.compare_with("election.md");
}

#[test]
fn diff() {
    let mut cluster = serving(3);
    kill(&mut cluster, 1);
    cluster.commit(2);

    let mut transcript = Transcript::new(
        "DIFF: a follower catches up from the leader's log",
        "Server 1 was stopped while the others committed 1.2 and 1.3. The log of server 1 is a
        prefix of the leader's, so the leader sends only the missing transactions.",
        cluster,
    );
    transcript.step(
        "Server 1 restarts. Both transactions are logged before the ACK of NEWLEADER, and are applied
        at UPTODATE.",
        &[Packets, Writes],
        |cluster| {
            cluster.start(1);
            cluster.until_served_by(&[1]);
            cluster.assert_trees_equal(&[1, 2, 3]);
        },
    );
    transcript.compare_with("diff.md");
}

#[test]
fn trunc() {
    let mut transcript = Transcript::new(
        "TRUNC: a former leader drops what was never committed",
        "Server 3 leads, and is about to log a proposal that no other server receives. The next
        leader does not have that proposal, so server 3 must remove the proposal from its log
        before following.",
        serving(3),
    );
    transcript.step(
        "A partition cuts server 3 off, just before the proposal 1.2. The others elect server 2.",
        &[Writes],
        |cluster| {
            cluster.cut_off(3);
            cluster.commit(1);
            cluster.until("a new leader", |cluster| {
                cluster.leader() == Some(2) && cluster.peer(3).status() == Status::Looking
            });
            assert_eq!(cluster.peer(3).log().last(), z(1, 2));
        },
    );
    transcript.step("Server 2 commits 2.1.", &[Writes], |cluster| {
        cluster.commit(1);
    });
    transcript.step(
        "The partition ends. Server 3 has not applied 1.2, so truncating the log is enough. The
        leader then sends what follows 1.1.",
        &[Packets, Writes],
        |cluster| {
            cluster.reconnect(3);
            cluster.until_served_by(&[3]);
            assert_eq!(cluster.nodes[&3].store.tree, [z(1, 1), z(2, 1)]);
        },
    );
    transcript.compare_with("trunc.md");
}

#[test]
fn snap() {
    let mut cluster = serving(3);
    kill(&mut cluster, 1);
    cluster.commit(2);
    cluster.purge(2);
    cluster.purge(3);

    let mut transcript = Transcript::new(
        "SNAP: a follower gets the whole tree",
        "Server 1 was stopped while the others committed 1.2 and 1.3, and then purged their logs.
        The leader can no longer send the missing transactions, and sends a snapshot.",
        cluster,
    );
    transcript.step(
        "Server 1 restarts. The snapshot replaces the tree and the log.",
        &[Packets, Writes],
        |cluster| {
            cluster.start(1);
            cluster.until_served_by(&[1]);
        },
    );
    transcript.step(
        "The next transaction starts a new log after the snapshot.",
        &[Writes],
        |cluster| {
            cluster.commit(1);
            cluster.assert_trees_equal(&[1, 2, 3]);
        },
    );
    transcript.compare_with("snap.md");
}

#[test]
fn hand_over() {
    let mut transcript = Transcript::new(
        "A planned hand-over",
        "The operator wants server 1 to lead in place of server 3, while proposal 1.2 is in flight.
        That write must not fail, and no server should wait for an election or a timeout.",
        serving(3),
    );
    transcript.step(
        "The leader offers the role to server 1, and then pauses new writes. Once server 1 has
        logged everything, the leader names server 1 to all learners. No votes are exchanged.",
        &[Votes, Packets],
        |cluster| {
            cluster.firewalled.insert(1);
            cluster.propose(1);
            let to = Some(ServerId(1));
            cluster.input(3, Input::HandOver { to, ticket: 7 });
        },
    );
    transcript.step(
        "The others connect to server 1, which establishes an epoch like an elected leader. So
        safety does not depend on the hand-over.",
        &[Packets],
        |cluster| {
            cluster.firewalled.clear();
            cluster.tick_all();
            cluster.run();
            assert!(cluster.leader() == Some(1) && cluster.serves(&[1, 2, 3]));
            assert_eq!(cluster.nodes[&1].store.tree, [z(1, 1), z(1, 2)]);
        },
    );
    transcript.compare_with("hand-over.md");
}

#[test]
fn sync() {
    let responses = |cluster: &Cluster| {
        let notes = cluster.nodes[&3].notes.iter();
        notes.filter(|note| **note == Output::SyncedHere).count()
    };

    let mut transcript = Transcript::new(
        "`sync` confirms that the leader still leads",
        "After a `sync`, a client must see whatever any client saw before. Server 3 may have been
        replaced, and not know that. So server 3 responds only after a quorum has confirmed the
        epoch. Java's leader responds at once (ZOOKEEPER-2136).",
        serving(3),
    );
    transcript.step(
        "A client of server 3 calls `sync`. The leader pings its followers, and one response
        completes the quorum.",
        &[Pings],
        |cluster| {
            cluster.input(3, Input::SyncHere(z(1, 1)));
            assert_eq!(responses(cluster), 1);
        },
    );

    let mut frozen = None;
    transcript.step(
        "The process of server 3 freezes. The others elect server 2, and commit 2.1.",
        &[],
        |cluster| {
            frozen = cluster.nodes.get_mut(&3).unwrap().peer.take();
            cluster.until("a new leader", |cluster| cluster.leader() == Some(2));
            cluster.commit(1);
        },
    );
    transcript.step(
        "Server 3 wakes up, and still takes itself for the leader. A client calls `sync` again. A
        response would let that client read a tree without 2.1. But nobody answers the pings.",
        &[Pings],
        |cluster| {
            cluster.nodes.get_mut(&3).unwrap().peer = frozen;
            cluster.input(3, Input::SyncHere(z(1, 1)));
            assert_eq!(cluster.peer(3).pending_sync_count(), 1);
        },
    );
    transcript.step(
        "Server 3 gives up its role, and so never responds as the leader of epoch 1.",
        &[],
        |cluster| {
            cluster.until("a rejoin", |cluster| cluster.peer(3).delivered() == z(2, 1));
            assert_eq!(responses(cluster), 1);
        },
    );
    transcript.compare_with("sync.md");
}

#[test]
fn zookeeper_5143_ack_does_not_count_after_a_truncation() {
    let mut transcript = Transcript::new(
        "An ACK does not count after its sender was truncated",
        "Server 5 leads five voters, so a commit needs three disks. Server 1 acknowledges proposal
        1.2, reconnects, and is told to truncate that proposal. If the old ACK still counted, two
        disks would commit 1.2, and the other three servers could elect a leader without 1.2.
        ZooKeeper 3.10.0 has that defect (ZOOKEEPER-5143, pull request 2521). Here the leader keeps
        a follower's ACKs with the follower's link, and forgets them when the link closes.",
        serving(5),
    );
    transcript.step(
        "The disks of servers 2, 3 and 4 are slow. Only servers 5 and 1 log the proposal.",
        &[Packets, Writes],
        |cluster| {
            (2..=4).for_each(|id| cluster.stall_disk(id));
            cluster.commit(1);
        },
    );
    transcript.step(
        "Server 1 restarts. The proposal is not committed, so the leader sends TRUNC, and then
        the proposal again. Now the disk of server 1 is slow too.",
        &[Packets, Writes],
        |cluster| {
            kill(cluster, 1);
            cluster.start(1);
            while cluster.nodes[&1].store.log_end() == z(1, 2) {
                assert!(cluster.happen(0), "the log was not truncated");
            }
            cluster.stall_disk(1);
        },
    );
    transcript.step(
        "Server 2 logs the proposal. Three servers have now acknowledged 1.2, but only two have 1.2.
        The leader does not commit.",
        &[Packets, Writes],
        |cluster| {
            cluster.resume_disk(2);
            cluster.run();
            assert_eq!(cluster.peer(5).delivered(), z(1, 1));
        },
    );
    transcript.step(
        "Server 1 logs the proposal again, which completes the quorum.",
        &[Packets, Writes],
        |cluster| {
            cluster.resume_disk(1);
            cluster.run();
            assert_eq!(cluster.peer(5).delivered(), z(1, 2));
        },
    );
    transcript.compare_with("truncated-ack.md");
}

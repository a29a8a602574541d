//! Tests of snapshots that take the place of a follower's tree.

use datatree::tree::Tree;
use storage::snapshot::SnapshotWriter;

use super::*;

const NEXT_EPOCH: Epoch = Epoch(3);

fn set_root(counter: u32, data: &[u8]) -> QuorumPacket {
    let zxid = Zxid::new(EPOCH, counter).0;
    let header = TxnHeader {
        client_id: SessionId(1),
        cxid: 2,
        zxid: Zxid(zxid),
        time: 3,
        op: OpCode::SET_DATA,
    };
    let change = SetDataTxn {
        path: Text::from("/"),
        data: Buffer::from(data),
        version: counter as i32,
    };
    let txn = jute::to_vec(&(header, change)).unwrap();
    QuorumPacket::with_data(PacketKind::PROPOSAL, Zxid(zxid), txn)
}

fn root_data(member: &QuorumPeer) -> Vec<u8> {
    let tree = member.context.tree.read();
    tree.get("/").unwrap().data().unwrap().to_vec()
}

fn empty_snapshot() -> Vec<u8> {
    let tree = Tree::new(true);
    let mut bytes = Vec::new();
    let mut writer = SnapshotWriter::packet(&tree);
    while writer.fill(&tree, 1 << 20, &mut bytes) {}
    bytes
}

/// A follower that has applied "committed" to the root and logged "proposed", neither of them in a
/// checkpoint. The next leader has announced a snapshot at `zxid`, and the follower has released
/// its tree.
async fn receiving(zxid: Zxid) -> Follower {
    let mut follower = Follower::serving().await;
    let member = follower.member.clone();
    for (counter, data) in [(1, "committed"), (2, "proposed")] {
        follower.say(&[set_root(counter, data.as_bytes())]).await;
        follower.acknowledges(counter).await;
    }
    let commit = QuorumPacket::new(PacketKind::COMMIT, Zxid::new(EPOCH, 1));
    follower.say(&[commit]).await;
    until(|| root_data(&member) == b"committed").await;

    follower.leader.shutdown().await.unwrap();
    follower.leader = accept(&follower.listener, &member).await;
    assert_eq!(follower.hears().await.kind, PacketKind::FOLLOWERINFO);
    let begin = Zxid::new(NEXT_EPOCH, 0).0;
    let info = QuorumPacket::with_number(PacketKind::LEADERINFO, Zxid(begin), PROTOCOL_VERSION);
    follower.say(&[info]).await;
    assert_eq!(follower.hears().await.kind, PacketKind::ACKEPOCH);
    let snap = QuorumPacket::new(PacketKind::SNAP, zxid);
    follower.say(&[snap]).await;
    until(|| member.context.tree.read().is_placeholder()).await;
    assert_eq!(root_data(&member), b"");
    follower
}

#[tokio::test]
async fn interrupted_or_damaged_snapshot_brings_the_old_tree_back() {
    let whole = empty_snapshot();
    let damaged = [&whole[..whole.len() - 1], b"?"].concat();
    for stream in [&whole[..whole.len() / 2], &damaged, &whole] {
        let mut follower = receiving(Zxid::new(NEXT_EPOCH, 7)).await;
        let member = follower.member.clone();
        follower.leader.write_all(stream).await.unwrap();
        follower.leader.shutdown().await.unwrap();
        // The member looks for a leader only once the tree is loaded.
        accept(&follower.listener, &member).await;
        assert_eq!(root_data(&member), b"committed");
        assert_eq!(
            member.context.tree.read().applied_zxid(),
            Zxid::new(EPOCH, 1)
        );
        assert_eq!(last(&follower.log), Zxid::new(EPOCH, 2));
        stop(&member, follower.disk);
    }
}

#[tokio::test]
async fn read_only_mode_waits_for_the_old_tree() {
    let mut follower = receiving(Zxid::new(NEXT_EPOCH, 7)).await;
    let member = follower.member.clone();
    let (release, hang) = std::sync::mpsc::channel::<()>();
    member.replica.log_job(
        JobLength::Short,
        Box::new(move |_| {
            let _ = hang.recv();
            Ok(())
        }),
    );
    follower.leader.shutdown().await.unwrap();
    until(|| member.core.lock().peer.status() == Status::Looking).await;

    member
        .records
        .epochs
        .write(|epochs| epochs.note_committed(Zxid::new(EPOCH, 2)));
    member.begin_read_only();
    member.serve_read_only();
    assert_eq!(member.context.role(), PipelineRole::Looking);

    drop(release);
    until(|| member.core.lock().peer.has_tree()).await;
    member.begin_read_only();
    until(|| member.context.role() == PipelineRole::ReadOnly).await;
    assert_eq!(root_data(&member), b"proposed");
    stop(&member, follower.disk);
}

#[tokio::test]
async fn follower_continues_its_own_tree_if_the_snapshot_is_older_than_its_log() {
    let mut follower = receiving(Zxid::new(EPOCH, 1)).await;
    let member = follower.member.clone();
    follower.leader.write_all(&empty_snapshot()).await.unwrap();
    let commit = QuorumPacket::new(PacketKind::COMMIT, Zxid::new(EPOCH, 2));
    let new_leader = QuorumPacket::new(PacketKind::NEWLEADER, Zxid::new(NEXT_EPOCH, 0));
    let history = [set_root(2, b"proposed"), commit, new_leader];
    follower.say(&history).await;
    assert_eq!(follower.hears().await.kind, PacketKind::ACK);
    assert_eq!(root_data(&member), b"committed");
    let up_to_date = QuorumPacket::new(PacketKind::UPTODATE, Zxid(-1));
    follower.say(&[up_to_date]).await;
    until(|| member.context.role() == PipelineRole::Learner).await;
    assert_eq!(root_data(&member), b"proposed");
    stop(&member, follower.disk);
}

#[tokio::test]
async fn unrequested_snapshot_closes_the_link_and_leaves_the_tree() {
    let mut follower = Follower::serving().await;
    let member = follower.member.clone();
    let snap = QuorumPacket::new(PacketKind::SNAP, Zxid::new(EPOCH, 9));
    follower.say(&[snap]).await;
    accept(&follower.listener, &member).await;
    assert_eq!(member.context.installs(), 0);
    stop(&member, follower.disk);
}

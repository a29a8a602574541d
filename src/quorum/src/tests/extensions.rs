//! Tests of when members enable ClickHouse Keeper's extensions.

use datatree::ops::keeper::Reach;

use super::*;

/// The features of a learner or of an ensemble: the byte about the extensions, no TTLs, and plenty
/// of memory.
fn features(extensions: u8) -> Vec<u8> {
    [&[extensions, 0][..], &(1_i64 << 40).to_be_bytes()].concat()
}

/// The leader announces whether the ensemble supports the extensions. A Java leader announces
/// nothing.
#[tokio::test]
async fn a_follower_has_the_extensions_that_its_leader_has() {
    let mut follower = Follower::serving().await;
    let reach = |follower: &Follower| follower.member.context.rules.extensions.reach();
    assert_eq!(reach(&follower), Reach::Nowhere);
    for (said, expected) in [
        (features(2), Reach::Everywhere),
        (features(1), Reach::Here),
        (Vec::new(), Reach::Nowhere),
    ] {
        let ping = QuorumPacket::with_data(PacketKind::PING, Zxid::ZERO, said);
        follower.say(&[ping]).await;
        assert_eq!(follower.hears().await.kind, PacketKind::PING);
        assert_eq!(reach(&follower), expected);
    }
    follower.member.leave();
    follower.disk.stop();
}

/// A held client goes on reading, and does not retry after UNIMPLEMENTED.
#[tokio::test]
async fn the_extensions_outlast_a_role() {
    let mut follower = Follower::serving().await;
    let ping = QuorumPacket::with_data(
        PacketKind::PING,
        Zxid::ZERO,
        features(Reach::Everywhere as u8),
    );
    follower.say(&[ping]).await;
    assert_eq!(follower.hears().await.kind, PacketKind::PING);
    let member = follower.member;
    let serves = || {
        (
            member.context.role(),
            member.context.rules.extensions.reach(),
        )
    };
    let link = member.links.all()[0].id;
    let mut core = member.core.lock();
    member.step(&mut core, Input::Down(link));
    assert_eq!(serves(), (PipelineRole::Learner, Reach::Everywhere));
    member.finish(core);
    assert_eq!(serves(), (PipelineRole::Looking, Reach::Everywhere));
    member.leave();
    follower.disk.stop();
}

#[tokio::test]
async fn leader_advertises_extensions_only_while_all_members_support_them() {
    let dir = tempfile::tempdir().unwrap();
    let host = own_host();
    let zoo_cfg = format!(
        "dataDir={}\ntickTime=2000\ninitLimit=1000\nsyncLimit=1000\nstandaloneEnabled=false\n\
         server.1={host}:9888:9889:participant;2181\nserver.5=127.0.0.1:10:11:observer\n",
        dir.path().display(),
    );
    let (member, inbox, disk) = member_of(dir.path(), &zoo_cfg).await;
    member.begin(inbox, NoListeners);
    let reaches = async |reach| {
        while member.context.rules.extensions.reach() != reach {
            tokio::task::yield_now().await;
        }
    };
    let come_and_go = async {
        while member.context.role() != PipelineRole::Leading {
            tokio::task::yield_now().await;
        }
        reaches(Reach::Everywhere).await;
        let extensions = &member.context.rules.extensions;
        assert!(extensions.may_have_java_members(), "server 5 is unknown");
        let join = async |serverid, has_them: &[u8]| {
            let info = LearnerInfo {
                serverid,
                protocol_version: PROTOCOL_VERSION,
                config_version: Zxid::ZERO,
            };
            let data = [&info.encode()[..], has_them].concat();
            let greeting = QuorumPacket::with_data(PacketKind::OBSERVERINFO, Zxid::ZERO, data);
            let mut bytes = BytesMut::new();
            greeting.encode(&mut bytes);
            let mut observer = connect(&host, 9888).await;
            observer.write_all(&bytes).await.unwrap();
            observer
        };
        let plain = join(ServerId(5), &[]).await;
        reaches(Reach::Here).await;
        drop(plain);
        let replaced = join(ServerId(5), &features(1)).await;
        reaches(Reach::Everywhere).await;
        assert!(!extensions.may_have_java_members());
        // A learner that is not a member counts only while connected.
        let stranger = join(ServerId(6), &[]).await;
        reaches(Reach::Here).await;
        drop(stranger);
        reaches(Reach::Everywhere).await;
        // Between two terms of this leader, a member may have been rolled back to Java.
        drop(replaced);
        while !member.core.lock().peer.learners().is_empty() {
            tokio::task::yield_now().await;
        }
        {
            let mut guard = member.core.lock();
            let core = &mut *guard;
            core.extensions.on_role_ended();
            core.extensions.update(&core.peer, &mut core.outbox);
            member.finish(guard);
        }
        while !extensions.may_have_java_members() {
            tokio::task::yield_now().await;
        }
    };
    let heard = tokio::time::timeout(PATIENCE, come_and_go).await;
    heard.expect("it goes by what each learner says");
    member.leave();
    disk.stop();
}

//! The contents of the audit log.

use base::ids::Epoch;

use super::member::{LINK, Server, client_of};
use super::*;

#[test]
fn write_is_audited_once_after_client_disconnects() {
    let audited = || Settings {
        audit: true,
        ..settings()
    };
    let hang_up = |rig: &Rig, peer: Peer, path| {
        rig.send(&peer, &create(1, path, 0));
        rig.pipeline.disconnect(&peer.client);
    };
    let file = tempfile::NamedTempFile::new().unwrap();
    let log = tracing_subscriber::fmt().with_writer(file.reopen().unwrap());
    tracing::subscriber::with_default(log.finish(), || {
        let alone = Rig::of(audited());
        hang_up(&alone, alone.connected(), "/alone");
        alone.disk();

        let mut leader = Server::of(audited());
        let mut learner = Server::of(audited());
        leader.pipeline().lead(Epoch(1));
        learner.pipeline().learn(Epoch(1));
        let peer = client_of(&mut learner, &mut leader);
        hang_up(&learner.rig, peer, "/learner");
        learner.pass_on(LINK, &leader);
        learner.follow(&leader.commit());
    });
    let text = std::fs::read_to_string(file.path()).unwrap();
    for record in ["znode=/alone", "znode=/learner"] {
        assert_eq!(text.matches(record).count(), 1, "{text}");
    }
}

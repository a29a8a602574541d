//! The text of a membership, as members exchange it and as clients send it in a reconfig.

use proto::membership::Membership;
use proto::membership::change::{self, MembershipLimits};

pub(crate) const LIMITS: MembershipLimits = MembershipLimits {
    standalone_enabled: false,
    multiple_addresses: true,
};

const THREE: &str = "server.1=a:2888:3888:participant;0.0.0.0:2181\n\
                     server.2=[::1]:2888:3888|b:2889:3889;2181\n\
                     server.3=c:2888:3888:observer;2181;2281\n\
                     version=100000000";

pub(crate) fn three() -> Membership {
    THREE.parse().expect("a valid membership")
}

pub(crate) fn run(input: &[u8]) {
    let text = String::from_utf8_lossy(input);
    if let Ok(membership) = text.parse::<Membership>() {
        let _ = (membership.to_string(), membership.effective_weights());
    }
    let before = three();
    let changes = [
        change::replace(&text, LIMITS),
        change::adjust(&before, Some(&text), None, LIMITS),
        change::adjust(&before, None, Some(&text), LIMITS),
    ];
    // Every member reads the text that the leader proposes.
    for after in changes.into_iter().flatten() {
        let _ = change::describe(&before, &after);
        let proposed = after.to_string();
        let read: Membership = proposed.parse().expect("the text of a reconfig");
        assert_eq!(read.to_string(), proposed);
    }
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let groups = "server.1=a:1:2;3\nserver.2=b:1:2;3\ngroup.1=1:2\nweight.1=2\nweight.2=1";
    let texts = [
        THREE,
        groups,
        &groups.replace('\n', ","),
        "server.4=10.0.0.4:1:2;[::]:3",
        "2,3",
    ];
    texts.map(Vec::from).into()
}

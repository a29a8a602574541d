//! The identity of an ensemble. Java has no counterpart.

use proto::identity::{Identity, Trailer};

use crate::role::Ctx;

/// A learner that has the leader's history takes over what the leader knows about the ensemble. Called at NEWLEADER,
/// before the current epoch is written, and with each later trailer. `None`: the leader is a Java server.
pub(super) fn learn(leader: Option<&Trailer>, ctx: &mut Ctx<'_>) {
    let tentative = |own| Identity {
        is_confirmed: false,
        ..own
    };
    let of_leader = leader.and_then(|trailer| trailer.record.identity);
    ctx.disk.update_record(
        |record| record.identity = of_leader.or(record.identity.map(tentative)),
        ctx.out,
    );
}

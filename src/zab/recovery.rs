//! What `ferrokeeper ensemble recover` changes in a member's record after the quorum is lost.
//!
//! A recovery starts a new ensemble with the history of one member. The new identity names the old one as its
//! predecessor, so old members that return count for nothing. Java has no counterpart.

use base::ids::{ServerId, Zxid};
use proto::additions::identity::{EnsembleId, Identity, MemberRecord};

use crate::disk::Disk;
use crate::role::End;

/// The record of the member whose history the new ensemble starts with. `predecessor` is used if the member's own data
/// has no identity, as after a restore.
///
/// Repeating a recovery keeps its identity, which other members may have joined already. That ends once the member
/// has a position: the member has then sent its history to others, which may have served without the member.
pub fn recovered(
    old: &MemberRecord,
    fresh: EnsembleId,
    predecessor: Option<EnsembleId>,
) -> MemberRecord {
    let repeated = old
        .identity
        .filter(|_| old.is_recovering && old.reached.is_empty());
    let identity = repeated.unwrap_or(Identity {
        id: fresh,
        is_confirmed: true,
        predecessor: old.identity.map(|old| old.id).or(predecessor),
    });
    MemberRecord {
        identity: Some(identity),
        is_recovering: true,
        ..MemberRecord::default()
    }
}

/// Call before a leader sends its history, which ends at `last`. The operator's decision has committed a recovered one.
pub(super) fn note_position(record: &mut MemberRecord, id: ServerId, last: Zxid) {
    if record.is_recovering {
        record.reached.insert(id, last);
    }
}

/// The record of a member that gives up its history for that of a recovered ensemble. The member's log stays until a
/// snapshot replaces the log, but counts as lost. Otherwise such members could elect each other.
pub fn joined(recovered: Identity) -> MemberRecord {
    MemberRecord {
        identity: Some(recovered),
        has_lost_data: true,
        ..MemberRecord::default()
    }
}

/// Handles [`Input::Recovered`](crate::Input::Recovered). A member without an identity has nothing to give up.
pub(super) fn yield_to(recovered: Identity, unused_at: Zxid, disk: &mut Disk) -> Result<(), End> {
    let own = disk.record();
    let is_other = own.identity.is_some_and(|own| own.id != recovered.id);
    if !is_other || own.is_recovering || !disk.has_tree() || disk.log().last() > unused_at {
        return Ok(());
    }
    disk.assume_data_lost(joined(recovered));
    End::look(format!(
        "ensemble {} replaces this one, in which no client has changed a znode",
        recovered.id
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recovery_names_the_predecessor_and_can_be_repeated() {
        let [first, second, third] = [1, 2, 3].map(EnsembleId);
        let ids = |record: &MemberRecord| record.identity.map(|own| (own.id, own.predecessor));
        let restored = recovered(&MemberRecord::default(), second, Some(first));
        assert_eq!(ids(&restored), Some((second, Some(first))));
        assert_eq!(recovered(&restored, third, None), restored);
        let served = MemberRecord {
            is_recovering: false,
            ..restored
        };
        let again = recovered(&served, third, Some(first));
        assert_eq!(ids(&again), Some((third, Some(second))));
    }
}

//! What `ferrokeeper ensemble recover` changes in a member's record after the quorum is lost.
//!
//! A recovery starts a new ensemble with the history of one stopped member, which gets a new epoch
//! and a new identity. The new identity names the old one as its predecessor, so old members that
//! return count for nothing. Java has no counterpart.
//!
//! Empty voters count for the recovered member until it knows that a quorum has its history. Old
//! members that are not serving abstain while they hear from the new ensemble (`peer::foreign`). An
//! ensemble in which no client has changed a znode yields to the recovered member
//! (`quorum::records::recovery`). A member with data persists neither decision before a leader's
//! snapshot has arrived.
//!
//! Example: `transcripts/recovery.md`.

use base::ids::{ServerId, Zxid};
use proto::additions::identity::{EnsembleId, Identity, MemberRecord};
use proto::additions::standing::{Loss, MemberStanding};

use crate::disk::Disk;
use crate::errors::Cause;
use crate::role::End;

/// The record of the member whose history the new ensemble starts with. `predecessor` is used if
/// the member's own data has no identity, as after a restore.
///
/// Repeating a recovery keeps the predecessor. The id is kept too, because other members may have
/// joined it, unless the member has sent its history to others: those may have served without the
/// member.
pub fn recovered(
    old: &MemberRecord,
    fresh: EnsembleId,
    predecessor: Option<EnsembleId>,
) -> MemberRecord {
    let identity = match old.identity {
        Some(own) if old.is_recovering && old.reached.is_empty() => own,
        Some(own) if old.is_recovering => Identity { id: fresh, ..own },
        own => Identity {
            id: fresh,
            is_confirmed: true,
            predecessor: own.map(|own| own.id).or(predecessor),
        },
    };

    MemberRecord {
        identity: Some(identity),
        is_recovering: true,
        // An emptied member must count as lost until it has the new identity, or it could elect an
        // old member.
        had_data: old.had_data.clone(),
        ..MemberRecord::default()
    }
}

/// Records that a recovered leader sends its history up to `last`, so that another recovery draws a
/// new id.
pub(super) fn note_position(record: &mut MemberRecord, id: ServerId, last: Zxid) {
    if record.is_recovering {
        record.reached.insert(id, last);
    }
}

/// The record of a member that the operator has emptied, so that it takes the history of server
/// `source`. An ensemble that only Java has led has no identity.
pub fn joined(ensemble: Option<Identity>, source: ServerId) -> MemberRecord {
    MemberRecord {
        identity: ensemble,
        standing: MemberStanding::Lost(Loss::Joined(source)),
        ..MemberRecord::default()
    }
}

/// The record of a member that has given up its history for that of another ensemble. The member
/// counts as lost, so such members elect neither each other nor an empty leader.
fn without_history(ensemble: Identity) -> MemberRecord {
    MemberRecord {
        identity: Some(ensemble),
        standing: MemberStanding::Lost(Loss::Missing),
        ..MemberRecord::default()
    }
}

/// Gives up this member's ensemble for the recovered one, if the log ends at or before `unused_at`,
/// so that no client has changed a znode. The member then counts as lost, in memory only, and ends
/// its role. Handles [`Input::Recovered`](crate::Input::Recovered). A member without an identity
/// has nothing to give up.
pub(super) fn yield_to(recovered: Identity, unused_at: Zxid, disk: &mut Disk) -> Result<(), End> {
    let own = disk.record();
    let is_other = own.identity.is_some_and(|own| own.id != recovered.id);
    let is_unused = disk.log().last() <= unused_at;
    // The operator's decision stands. It came with a list of members, which has a version of its
    // own, and could overrule the list of the other recovery.
    let is_decided = own.is_recovering || own.standing.awaits().is_some();
    let may_yield = is_other && is_unused && !is_decided && disk.has_tree();
    if !may_yield {
        return Ok(());
    }

    disk.assume_data_lost(without_history(recovered));
    End::look(Cause::EnsembleReplaced(recovered.id))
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
        let mut sent = restored.clone();
        note_position(&mut sent, ServerId(1), Zxid(5));
        assert_eq!(
            ids(&recovered(&sent, third, None)),
            Some((third, Some(first)))
        );
        let served = MemberRecord {
            is_recovering: false,
            ..restored
        };
        let again = recovered(&served, third, Some(first));
        assert_eq!(ids(&again), Some((third, Some(second))));
    }
}

//! The driver's part in comparing the members' trees: reads the digest, and raises the alarm. `zab` decides which
//! member has to replace its tree.

use std::sync::Arc;

use base::alarms::AlarmKind;
use base::hooks;
use base::ids::Zxid;
use storage::StorageError;
use zab::{Input, Status, TreeVerdict};

use crate::QuorumPeer;

/// Follows the tree's count of transactions with another digest. Under a Java leader there is no other evidence.
#[derive(Default)]
pub(super) struct Mismatches {
    count: u64,
    applied: Zxid,
    /// Whether the latest transactions had a mismatch.
    are_recent: bool,
}

impl Mismatches {
    fn update(&mut self, count: u64, applied: Zxid) {
        // The count restarts at zero when the tree is replaced.
        if (count, applied) != (self.count, self.applied) {
            self.are_recent = count != self.count && count > 0;
        }
        (self.count, self.applied) = (count, applied);
    }
}

impl QuorumPeer {
    /// Called periodically.
    pub fn compare_trees(self: &Arc<Self>) {
        let may_repair = self.may_repair();
        self.input(Input::CompareTrees { may_repair });
        let (count, applied) = {
            let tree = self.pipeline.tree();
            let count = tree.digest().map_or(0, |digest| digest.mismatches());
            (count, tree.applied_zxid())
        };
        let mut core = self.core.lock();
        core.mismatches.update(count, applied);
        let has_mismatches = core.mismatches.are_recent;
        let (verdict, status) = (core.peer.tree_verdict(), core.peer.status());
        drop(core);
        let text = alarm_text(verdict, status, may_repair, has_mismatches);
        self.pipeline.alarms.set(AlarmKind::TreesDiffer, text);
    }

    pub(super) fn measure_tree(self: &Arc<Self>, zxid: Zxid) {
        let digest = {
            let tree = self.pipeline.tree();
            // The role may have ended since, and a snapshot may be arriving.
            tree.digest_sum().filter(|_| !tree.is_placeholder())
        };
        if let Some(digest) = digest {
            self.input(Input::TreeMeasured(zxid, digest));
        }
    }

    /// Call before a snapshot is installed. Replacing a wrong tree is a repair, which keeps the old data as evidence.
    pub(super) fn record_repair_of_wrong_tree(&self) -> Result<(), StorageError> {
        let TreeVerdict::Wrong(zxid) = self.core.lock().peer.tree_verdict() else {
            return Ok(());
        };
        hooks::reached("tree differs");
        self.record_repair(&format!(
            "the tree differed from that of most members at zxid {zxid}"
        ))
    }
}

fn alarm_text(
    verdict: TreeVerdict,
    status: Status,
    may_repair: bool,
    has_mismatches: bool,
) -> Option<String> {
    const HELP: &str = "See `ferrokeeper help alarms trees_differ`";
    let what = match verdict {
        TreeVerdict::Wrong(zxid) => {
            let next = match (status, may_repair) {
                (Status::Leading, _) => "This leader steps down as soon as the others can go on alone",
                (_, true) => "This member serves no clients until a leader has sent the right tree",
                (_, false) => {
                    "This member serves no clients, and waits until the last repair is an hour old"
                }
            };
            format!("most members have another tree than this member, since zxid {zxid}. {next}")
        }
        TreeVerdict::Disputed(zxid) => format!(
            "the leader and another member have different trees since zxid {zxid}, and no quorum of Ferrokeeper \
             members agrees on a tree, so all of them go on serving. Start the members that are down"
        ),
        TreeVerdict::Unknown if has_mismatches => "the digests in recent transactions differ from this member's \
            tree. No quorum of Ferrokeeper members can tell whether the tree is wrong, so this member goes on \
            serving. Compare the members' trees"
            .to_owned(),
        TreeVerdict::Unknown | TreeVerdict::Confirmed => return None,
    };
    Some(format!("{what}. {HELP}."))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mismatches_are_recent_until_transactions_match_again() {
        let mut mismatches = Mismatches::default();
        let mut after = |count, applied| {
            mismatches.update(count, Zxid(applied));
            mismatches.are_recent
        };
        assert!(!after(0, 5));
        assert!(after(2, 7));
        assert!(after(2, 7), "nothing was applied");
        assert!(!after(2, 8));
        assert!(after(3, 9));
        assert!(!after(0, 9), "the tree was replaced");
    }

    /// After a parent's counter has ended, all members have the same tree, and all see mismatches.
    #[test]
    fn mismatches_raise_no_alarm_if_a_quorum_confirms_the_tree() {
        let text = |verdict| alarm_text(verdict, Status::Leading, true, true);
        assert!(text(TreeVerdict::Unknown).is_some());
        assert_eq!(text(TreeVerdict::Confirmed), None);
    }
}

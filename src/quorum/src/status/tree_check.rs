//! The alarm about differing trees. `zab` decides which member has to replace its tree.

use zab::{Status, TreeVerdict};

/// Returns the text of the alarm `trees_differ`, or `None` if there is no reason for the alarm.
///
/// `may_repair` says that the last repair is at least an hour old. `has_mismatches` says that the
/// latest digest in a transaction was not the tree's. Under a Java leader there is no other
/// evidence.
pub(crate) fn alarm_text(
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
            serving. Compare the members' trees".to_owned(),
        TreeVerdict::Unknown | TreeVerdict::Confirmed => return None,
    };

    Some(format!("{what}. {HELP}."))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// After a parent's counter has ended, all members have the same tree, and all see mismatches.
    #[test]
    fn mismatches_raise_no_alarm_if_a_quorum_confirms_the_tree() {
        let text = |verdict| alarm_text(verdict, Status::Leading, true, true);
        assert!(text(TreeVerdict::Unknown).is_some());
        assert_eq!(text(TreeVerdict::Confirmed), None);
    }
}

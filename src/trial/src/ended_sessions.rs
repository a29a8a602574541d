//! Recognises the deletes that Java refuses with NotEmpty just after the end of a session.
//!
//! `PrepRequestProcessor` does not lower a parent's child count for the ephemerals that a
//! closeSession deletes. The count is right again once the parent has no outstanding change.

use std::collections::VecDeque;
use std::time::Duration;

use base::time::WallTime;
use datatree::ops;
use datatree::tree::Tree;
use datatree::tree::path::parent_of;
use proto::txn::TxnHeader;
use proto::{ErrorCode, OpCode};

use crate::history::operations;

/// How long a change is taken to be outstanding at most. The log does not tell when a transaction
/// was applied.
const OUTSTANDING_MAX: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(crate) struct EndedSessions {
    /// The parents of the sessions' ephemerals, with the time of each end, oldest first.
    parents: VecDeque<(WallTime, String)>,
}

impl EndedSessions {
    /// Records the parents of the ephemerals that a closeSession is about to delete. Call before a
    /// transaction is applied to `tree`.
    pub(crate) fn observe(&mut self, tree: &Tree, header: TxnHeader) {
        if header.op != OpCode::CLOSE_SESSION {
            return;
        }

        let now = header.time();
        let outdated = self
            .parents
            .partition_point(|(end, _)| now - *end > OUTSTANDING_MAX);
        self.parents.drain(..outdated);

        for id in tree.ephemerals_of(header.client_id) {
            self.parents
                .push_back((now, parent_of(&tree.path_of(id)).to_owned()));
        }
    }

    /// Whether two transactions first differ in a delete that Java has refused although the znode
    /// had no child left.
    pub(crate) fn explain(
        &self,
        tree: &Tree,
        header: TxnHeader,
        theirs: &[u8],
        ours: &[u8],
    ) -> bool {
        let theirs = operations(header.zxid, theirs).unwrap_or_default();
        let ours = operations(header.zxid, ours).unwrap_or_default();
        let equal = theirs
            .iter()
            .zip(&ours)
            .take_while(|(theirs, ours)| theirs == ours)
            .count();
        let (Some((OpCode::ERROR, error)), Some((OpCode::DELETE, record))) =
            (theirs.get(equal), ours.get(equal))
        else {
            return false;
        };

        let path = ops::leading_path(record);
        let is_recent = |end: &WallTime| header.time() - *end <= OUTSTANDING_MAX;
        let follows_end_of_session = || {
            self.parents
                .iter()
                .any(|(end, parent)| parent == path && is_recent(end))
        };
        matches!(jute::from_slice(error), Ok(ErrorCode::NOT_EMPTY))
            && children_after(tree, path, &ours[..equal]) == 0
            && follows_end_of_session()
    }
}

/// The number of a znode's children after the first operations of a multi.
fn children_after(tree: &Tree, path: &str, operations: &[(OpCode, &[u8])]) -> i64 {
    let before = tree.get(path).map_or(0, |node| node.child_count());
    let changes = operations
        .iter()
        .filter(|(_, record)| parent_of(ops::leading_path(record)) == path)
        .map(|(op, _)| i64::from(op.is_create()) - i64::from(*op == OpCode::DELETE));
    i64::from(before) + changes.sum::<i64>()
}

#[cfg(test)]
mod tests {
    use base::ids::{SessionId, Zxid};

    use super::*;

    /// Whether a delete at `time` is explained by a session that had ephemerals below two znodes,
    /// and ended at time 0.
    fn is_explained(path: &str, error: ErrorCode, time: i64) -> bool {
        let parents = ["/zookeeper", "/zookeeper/quota"];
        let ended = EndedSessions {
            parents: parents
                .map(|path| (WallTime::from_millis(0), path.to_owned()))
                .into(),
        };
        let header = |op| TxnHeader {
            client_id: SessionId(1),
            cxid: 1,
            zxid: Zxid(1),
            time,
            op,
        };
        let theirs = ops::encoded(&(header(OpCode::ERROR), error));
        let ours = ops::encoded(&(header(OpCode::DELETE), path));
        ended.explain(&Tree::new(false), header(OpCode::ERROR), &theirs, &ours)
    }

    #[test]
    fn only_not_empty_for_a_recently_emptied_parent_is_explained() {
        assert!(is_explained("/zookeeper/quota", ErrorCode::NOT_EMPTY, 5));
        assert!(!is_explained("/zookeeper/quota", ErrorCode::NO_AUTH, 5));
        assert!(!is_explained(
            "/zookeeper/quota",
            ErrorCode::NOT_EMPTY,
            60_000
        ));
        assert!(
            !is_explained("/zookeeper/config", ErrorCode::NOT_EMPTY, 5),
            "had no ephemeral"
        );
        assert!(
            !is_explained("/zookeeper", ErrorCode::NOT_EMPTY, 5),
            "still has children"
        );
    }
}

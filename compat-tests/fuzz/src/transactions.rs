//! Transactions from a leader. One that is valid is logged, so applying it must not fail.

use base::ids::Zxid;
use datatree::ops::{self, Unwatched};
use datatree::tree::Tree;
use proto::txn::TxnHeader;

use crate::java_log;
use crate::seeds::{encoded, golden, join, split};

pub(crate) fn run(input: &[u8]) {
    let mut tree = Tree::new(true);
    for (zxid, mut record) in (1..).map(Zxid).zip(split(input)) {
        let Ok(header) = jute::read::<TxnHeader>(&mut record) else {
            continue;
        };
        // Replication keeps the zxids in order.
        let txn = [&encoded(TxnHeader { zxid, ..header }), record].concat();
        if ops::validate(zxid, &txn).is_ok() {
            let _ = (ops::path_of(&txn), ops::parts(&txn).count());
            ops::apply(&mut tree, &txn, &mut Unwatched).expect("a valid transaction");
        }
    }
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let logs = golden("log");
    let txns: Vec<_> = java_log::entries(&logs[0])
        .map(|(_, txn)| txn.to_vec())
        .collect();
    (1..=txns.len()).map(|count| join(&txns[..count])).collect()
}

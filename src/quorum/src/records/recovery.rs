//! A running member's part in `ferrokeeper ensemble recover`: reports the member's history to that
//! command, and lets an unused ensemble yield to a recovered member.
//!
//! Empty members that start before the recovered one may form a new ensemble. As long as no client
//! has changed a znode there, nothing is lost by giving that ensemble up. A member that was away
//! meanwhile follows the others later.

use std::ops::Deref;

use base::ids::{Epoch, ServerId, Zxid};
use base::time::WallTime;
use datatree::tree::Tree;
use datatree::tree::quota::QUOTA_ROOT;
use proto::OpCode;
use proto::additions::identity::{Identity, MemberRecord};
use proto::election::Notification;
use proto::membership::{PeerAddress, ServerLine};
use proto::txn::{MultiTxn, TxnHeader};
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use storage::LogHandle;
use zab::Peer;
use zab::identity::Exclusion;

use super::Records;

/// Limit on the transactions that are read to tell whether the ensemble is unused. Bounds the time
/// for which a notification or a status query waits for the log.
const TAIL_TXNS_MAX: usize = 10_000;

/// What a member tells about its history, in the response to a status query.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistoryReport {
    pub is_serving: bool,
    /// No client has ever changed a znode.
    pub is_unused: bool,
    /// The report describes interim stores. The damaged files may have any amount of data.
    pub is_damaged: bool,
    #[serde(deserialize_with = "epoch")]
    pub accepted_epoch: Epoch,
    #[serde(deserialize_with = "epoch")]
    pub current_epoch: Epoch,
    /// The end of the log, committed or not.
    pub last: Zxid,
    /// The last zxid of each recent epoch in the log, newest first. 0.5.0 sends none.
    #[serde(default)]
    pub epoch_ends: Vec<Zxid>,
    /// See [`written_at`].
    #[serde(default)]
    pub written_at: Option<WallTime>,
    pub voters: Vec<ServerId>,
    #[serde(serialize_with = "encode", deserialize_with = "decode")]
    pub record: MemberRecord,
}

/// Rejects an epoch that does not fit into a zxid.
fn epoch<'de, D: Deserializer<'de>>(input: D) -> Result<Epoch, D::Error> {
    Ok(Epoch(i32::deserialize(input)?.into()))
}

fn encode<S: Serializer>(record: &MemberRecord, out: S) -> Result<S::Ok, S::Error> {
    record.encode().serialize(out)
}

fn decode<'de, D: Deserializer<'de>>(input: D) -> Result<MemberRecord, D::Error> {
    MemberRecord::decode(&String::deserialize(input)?)
        .ok_or_else(|| D::Error::custom("invalid member record"))
}

/// When a server's data was last written: the time of the last transaction in the log. After a
/// restore or a leader's snapshot the log is empty, and then the znodes in `tree` tell the time.
pub fn written_at<T: Deref<Target = Tree>>(
    log: &LogHandle,
    tree: impl FnOnce() -> T,
) -> Option<WallTime> {
    let mut reader = log.read_from(log.last_zxid());
    let last = reader.next().ok().flatten();
    let logged_at = last.and_then(|(_, txn)| TxnHeader::time_of(txn));
    let modified_at = || tree().all().map(|(_, node)| node.mtime).max();
    logged_at
        .or_else(modified_at)
        .filter(|time| *time > WallTime::ZERO)
}

/// The command that lets a stopped member join `source`, as advice quotes it.
pub fn join_command(source: Option<&ServerLine>) -> String {
    let addresses = source.into_iter().flat_map(|line| &line.addresses);
    let mut dialable = addresses.filter(|address| !address.is_wildcard());
    let address = dialable
        .next()
        .map_or("HOST".to_owned(), PeerAddress::election);
    format!("`ferrokeeper ensemble recover zoo.cfg --join {address}`")
}

/// Returns the identity of a notification's sender, if this ensemble has to yield to the sender in
/// case the ensemble is unused. The sender must be in the configuration. The sender must also have
/// just been recovered, or have a confirmed identity while [`has_missed_recovery`] holds here.
pub(crate) fn successor(peer: &Peer, from: ServerId, said: &Notification) -> Option<Identity> {
    let record = &said.trailer.as_ref()?.sender.record;
    let recovered = record.identity?;
    let prevails = record.is_recovering || recovered.is_confirmed && has_missed_recovery(peer);
    (prevails && peer.committed_config().servers.contains_key(&from)).then_some(recovered)
}

/// Whether so many voters have left this server's ensemble that no quorum remains. A member that
/// has yielded counts as having lost data, and so does not go back and forth between two other
/// ensembles.
fn has_missed_recovery(peer: &Peer) -> bool {
    !peer.record().standing.is_lost() && matches!(peer.exclusion(), Some(Exclusion::Outnumbered(_)))
}

impl Records {
    /// The last zxid up to which no client has changed a znode, unless the tree shows a change
    /// already. Includes the uncommitted end of the log, which never commits once the other members
    /// have yielded.
    pub(crate) fn unused_at(&self) -> Option<Zxid> {
        let mut last = self.tree_unused_at()?;
        let mut reader = self.log.read_after(last)?;
        for _ in 0..TAIL_TXNS_MAX {
            match reader.next() {
                Ok(Some((zxid, txn))) if changes_no_znode(txn) => last = zxid,
                _ => break,
            }
        }
        Some(last)
    }

    /// Returns the tree's applied zxid, if no client has ever changed a znode in the tree.
    fn tree_unused_at(&self) -> Option<Zxid> {
        let tree = self.context.tree.read();

        // Any other change needs a znode below one of these, and creating or deleting a child sets
        // the pzxid.
        let is_unchanged = |path| {
            let stat = tree.get(path).map(|node| tree.stat(node));
            stat.is_some_and(|stat| {
                (stat.mzxid, stat.pzxid, stat.aversion) == (Zxid::ZERO, Zxid::ZERO, 0)
            })
        };

        let is_unused = ["/", "/zookeeper", QUOTA_ROOT]
            .into_iter()
            .all(is_unchanged);
        (is_unused && !tree.is_placeholder()).then(|| tree.applied_zxid())
    }
}

/// Whether the transaction leaves every znode of an unused tree unchanged. In such a tree, a
/// session has no ephemeral znodes to delete. A resumed session logs a multi that only checks.
fn changes_no_znode(mut txn: &[u8]) -> bool {
    let only_checks = |multi: MultiTxn<'_>| {
        let mut parts = multi.txns.iter();
        parts.all(|part| matches!(part.op, OpCode::CHECK | OpCode::ERROR))
    };
    match jute::read::<TxnHeader>(&mut txn).map(|header| header.op) {
        Ok(OpCode::CREATE_SESSION | OpCode::CLOSE_SESSION | OpCode::ERROR) => true,
        Ok(OpCode::MULTI) => jute::from_slice(txn).is_ok_and(only_checks),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use base::ids::SessionId;

    use super::*;

    #[test]
    fn multi_that_only_checks_changes_no_znode() {
        let multi = |op| {
            let header = TxnHeader {
                client_id: SessionId(1),
                cxid: -1,
                zxid: Zxid(1),
                time: 0,
                op: OpCode::MULTI,
            };
            let data = (&b""[..]).into();
            let txns = vec![proto::txn::Txn { op, data }];
            let mut txn = Vec::new();
            datatree::ops::put(&mut txn, &header);
            datatree::ops::put(&mut txn, &MultiTxn { txns });
            txn
        };
        assert!(changes_no_znode(&multi(OpCode::CHECK)));
        assert!(!changes_no_znode(&multi(OpCode::CREATE)));
    }
}

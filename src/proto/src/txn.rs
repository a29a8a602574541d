//! Transactions, as the log stores them and servers replicate them.
//!
//! Records only. Corresponds to Java's `org.apache.zookeeper.txn`.

use base::ids::{SessionId, Zxid};
use base::time::WallTime;
use jute::{Buffer, Text};
use serde::{Deserialize, Serialize};

use crate::client::{ErrorResponse, PathRecord, SetAclRequest, SetDataRequest, VersionedPath};
use crate::codes::OpCode;
use crate::data::Acl;

/// Precedes the record of every transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct TxnHeader {
    /// The session that made the request.
    pub client_id: SessionId,
    pub cxid: i32,
    pub zxid: Zxid,
    /// Milliseconds since 1970 by the leader's clock.
    pub time: i64,
    pub op: OpCode,
}

impl TxnHeader {
    /// The offset of `time`, which follows the session, the cxid and the zxid.
    const TIME_AT: usize = 20;
    /// The length of a header; the record follows.
    pub const LEN: usize = 32;

    /// Reads only the time from a transaction's bytes.
    pub fn time_of(txn: &[u8]) -> Option<WallTime> {
        let bytes = txn.get(Self::TIME_AT..)?.first_chunk()?;
        Some(WallTime::from_millis(i64::from_be_bytes(*bytes)))
    }

    #[inline]
    pub fn time(&self) -> WallTime {
        WallTime::from_millis(self.time)
    }
}

/// Follows the record of a transaction: the digest of the tree after the transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct TxnDigest {
    pub version: i32,
    pub tree_digest: i64,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CreateTxn<'a> {
    #[serde(borrow)]
    pub path: Text<'a>,
    #[serde(borrow)]
    pub data: Buffer<'a>,
    #[serde(borrow)]
    pub acl: Option<Vec<Acl<'a>>>,
    pub ephemeral: bool,
    pub parent_c_version: i32,
}

pub type DeleteTxn<'a> = PathRecord<'a>;

/// `version` is the new version, not the expected one.
pub type SetDataTxn<'a> = SetDataRequest<'a>;

/// `version` is the new version, not the expected one.
pub type SetAclTxn<'a> = SetAclRequest<'a>;
pub type CheckVersionTxn<'a> = VersionedPath<'a>;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct CreateSessionTxn {
    pub time_out: i32,
}

/// Logs written before 3.6 omit this record. The paths are then the session's ephemerals.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CloseSessionTxn<'a> {
    #[serde(borrow)]
    pub paths2_delete: Vec<Text<'a>>,
}

/// A request that failed but consumed a zxid.
pub type ErrorTxn = ErrorResponse;

/// One entry of a multi.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Txn<'a> {
    pub op: OpCode,
    /// The record of that operation.
    #[serde(borrow)]
    pub data: Buffer<'a>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MultiTxn<'a> {
    #[serde(borrow)]
    pub txns: Vec<Txn<'a>>,
}

//! The records of the protocol between clients and servers.
//!
//! Records only: this file knows nothing of operations, sessions or framing. Corresponds to Java's
//! `org.apache.zookeeper.proto`.

use base::ids::{SessionId, Zxid};
use jute::{Buffer, Text, Trailing};
use serde::{Deserialize, Serialize};

use crate::codes::{ErrorCode, EventType, KeeperState, OpCode};
use crate::data::{Acl, ClientInfo, Stat};

// The handshake: frames without a header.

/// The first frame of every connection.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConnectRequest<'a> {
    pub protocol_version: i32,
    pub last_zxid_seen: Zxid,
    pub time_out: i32,
    pub session_id: SessionId,
    #[serde(borrow)]
    pub passwd: Buffer<'a>,
    /// Omitted by 3.3 clients and some others. The response then omits it too.
    pub read_only: Trailing<bool>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConnectResponse<'a> {
    pub protocol_version: i32,
    pub time_out: i32,
    pub session_id: SessionId,
    #[serde(borrow)]
    pub passwd: Buffer<'a>,
    pub read_only: Trailing<bool>,
}

// Headers.

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct RequestHeader {
    pub xid: i32,
    pub op: OpCode,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplyHeader {
    pub xid: i32,
    pub zxid: Zxid,
    pub err: ErrorCode,
}

/// Precedes each entry of a multi and of its result, and follows the last.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct MultiHeader {
    pub op: OpCode,
    pub done: bool,
    pub err: ErrorCode,
}

impl MultiHeader {
    /// The header that follows the last entry.
    pub const END: MultiHeader = MultiHeader {
        op: OpCode::ERROR,
        done: true,
        err: ErrorCode::SYSTEM_ERROR,
    };

    /// Precedes an entry of a request.
    #[inline]
    pub const fn request(op: OpCode) -> Self {
        MultiHeader {
            op,
            done: false,
            err: ErrorCode::SYSTEM_ERROR,
        }
    }

    /// Precedes an entry of a result that succeeded.
    #[inline]
    pub const fn success(op: OpCode) -> Self {
        MultiHeader {
            op,
            done: false,
            err: ErrorCode::OK,
        }
    }

    /// Precedes an [`ErrorResponse`], which repeats the code.
    #[inline]
    pub const fn failure(err: ErrorCode) -> Self {
        MultiHeader {
            op: OpCode::ERROR,
            done: false,
            err,
        }
    }
}

/// Body of a notification.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WatcherEvent<'a> {
    pub kind: EventType,
    pub state: KeeperState,
    #[serde(borrow)]
    pub path: Text<'a>,
}

// Records that the schema repeats under several names.

/// A record with nothing but a path.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PathRecord<'a> {
    #[serde(borrow)]
    pub path: Text<'a>,
}

/// A znode and its version.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VersionedPath<'a> {
    #[serde(borrow)]
    pub path: Text<'a>,
    pub version: i32,
}

/// A read that may set a watch.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WatchedPath<'a> {
    #[serde(borrow)]
    pub path: Text<'a>,
    pub watch: bool,
}

/// One step of a SASL exchange, in either direction.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SaslToken<'a> {
    #[serde(borrow)]
    pub token: Buffer<'a>,
}

// Authentication.

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuthPacket<'a> {
    /// Ignored by servers.
    pub kind: i32,
    #[serde(borrow)]
    pub scheme: Text<'a>,
    #[serde(borrow)]
    pub auth: Buffer<'a>,
}

pub type GetSaslRequest<'a> = SaslToken<'a>;

pub type SetSaslResponse<'a> = SaslToken<'a>;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WhoAmIResponse<'a> {
    #[serde(borrow)]
    pub client_info: Vec<ClientInfo<'a>>,
}

// Writes.

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CreateRequest<'a> {
    #[serde(borrow)]
    pub path: Text<'a>,
    #[serde(borrow)]
    pub data: Buffer<'a>,
    #[serde(borrow)]
    pub acl: Option<Vec<Acl<'a>>>,
    pub flags: i32,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CreateTtlRequest<'a> {
    #[serde(borrow)]
    pub path: Text<'a>,
    #[serde(borrow)]
    pub data: Buffer<'a>,
    #[serde(borrow)]
    pub acl: Option<Vec<Acl<'a>>>,
    pub flags: i32,
    pub ttl: i64,
}

pub type CreateResponse<'a> = PathRecord<'a>;

pub type DeleteRequest<'a> = VersionedPath<'a>;

/// The path is a buffer in the schema, but its bytes are a string.
pub type DeleteContainerRequest<'a> = PathRecord<'a>;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetDataRequest<'a> {
    #[serde(borrow)]
    pub path: Text<'a>,
    #[serde(borrow)]
    pub data: Buffer<'a>,
    pub version: i32,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetAclRequest<'a> {
    #[serde(borrow)]
    pub path: Text<'a>,
    #[serde(borrow)]
    pub acl: Option<Vec<Acl<'a>>>,
    pub version: i32,
}

pub type CheckVersionRequest<'a> = VersionedPath<'a>;
pub type SyncRequest<'a> = PathRecord<'a>;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReconfigRequest<'a> {
    #[serde(borrow)]
    pub joining_servers: Text<'a>,
    #[serde(borrow)]
    pub leaving_servers: Text<'a>,
    #[serde(borrow)]
    pub new_members: Text<'a>,
    pub cur_config_id: Zxid,
}

// Reads.

pub type ExistsRequest<'a> = WatchedPath<'a>;
pub type GetDataRequest<'a> = WatchedPath<'a>;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GetDataResponse<'a> {
    #[serde(borrow)]
    pub data: Buffer<'a>,
    pub stat: Stat,
}

pub type GetChildrenRequest<'a> = WatchedPath<'a>;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GetChildrenResponse<'a> {
    #[serde(borrow)]
    pub children: Vec<Text<'a>>,
}

pub type GetChildren2Request<'a> = WatchedPath<'a>;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GetChildren2Response<'a> {
    #[serde(borrow)]
    pub children: Vec<Text<'a>>,
    pub stat: Stat,
}

pub type GetAclRequest<'a> = PathRecord<'a>;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GetAclResponse<'a> {
    #[serde(borrow)]
    pub acl: Vec<Acl<'a>>,
    pub stat: Stat,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GetEphemeralsRequest<'a> {
    #[serde(borrow)]
    pub prefix_path: Text<'a>,
}

pub type GetAllChildrenNumberRequest<'a> = PathRecord<'a>;

// Watches.

/// Watches that a client had on its previous connection.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetWatches<'a> {
    pub relative_zxid: Zxid,
    #[serde(borrow)]
    pub data_watches: Option<Vec<Text<'a>>>,
    #[serde(borrow)]
    pub exist_watches: Option<Vec<Text<'a>>>,
    #[serde(borrow)]
    pub child_watches: Option<Vec<Text<'a>>>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetWatches2<'a> {
    pub relative_zxid: Zxid,
    #[serde(borrow)]
    pub data_watches: Option<Vec<Text<'a>>>,
    #[serde(borrow)]
    pub exist_watches: Option<Vec<Text<'a>>>,
    #[serde(borrow)]
    pub child_watches: Option<Vec<Text<'a>>>,
    #[serde(borrow)]
    pub persistent_watches: Option<Vec<Text<'a>>>,
    #[serde(borrow)]
    pub persistent_recursive_watches: Option<Vec<Text<'a>>>,
}

impl<'a> From<SetWatches<'a>> for SetWatches2<'a> {
    fn from(old: SetWatches<'a>) -> Self {
        SetWatches2 {
            relative_zxid: old.relative_zxid,
            data_watches: old.data_watches,
            exist_watches: old.exist_watches,
            child_watches: old.child_watches,
            persistent_watches: Some(Vec::new()),
            persistent_recursive_watches: Some(Vec::new()),
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddWatchRequest<'a> {
    #[serde(borrow)]
    pub path: Text<'a>,
    pub mode: i32,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckWatchesRequest<'a> {
    #[serde(borrow)]
    pub path: Text<'a>,
    pub kind: i32,
}

pub type RemoveWatchesRequest<'a> = CheckWatchesRequest<'a>;

// ClickHouse Keeper's extensions. createIfNotExists, checkNotExists and tryRemove have the records
// of create, check and delete.

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FilteredListRequest<'a> {
    #[serde(borrow)]
    pub path: Text<'a>,
    pub watch: bool,
    /// All children, only persistent ones, or only ephemeral ones.
    pub filter: u8,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListWithStatsAndDataRequest<'a> {
    #[serde(borrow)]
    pub path: Text<'a>,
    pub watch: bool,
    pub filter: u8,
    pub with_stats: bool,
    pub with_data: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListRecursiveRequest<'a> {
    #[serde(borrow)]
    pub path: Text<'a>,
    /// An unsigned number.
    pub limit: i32,
}

pub type RemoveRecursiveRequest<'a> = ListRecursiveRequest<'a>;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckStatRequest<'a> {
    #[serde(borrow)]
    pub path: Text<'a>,
    pub version: i32,
    /// -1 matches any value.
    pub stat: Stat,
}

// Errors.

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ErrorResponse {
    pub err: ErrorCode,
}

//! The reads that only our tools send.

use serde::{Deserialize, Serialize};

use crate::{Stat, Text};

/// Requests the first `limit` names after the name `after`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GetChildrenPageRequest<'a> {
    #[serde(borrow)]
    pub path: Text<'a>,
    #[serde(borrow)]
    pub after: Text<'a>,
    pub limit: i32,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GetChildrenPageResponse<'a> {
    #[serde(borrow)]
    pub children: Vec<Text<'a>>,
    pub stat: Stat,
    pub has_more: bool,
}

/// Follows a `GetAclRequest` to ask that the stat's owner show the mark of a container or TTL
/// znode, as it did up to ZooKeeper 3.5.3. Java ignores trailing bytes.
pub const SHOW_KIND: i64 = i64::from_be_bytes(*b"showkind");

//! Java's snapshot format, used for snapshot files and for the stream that follows a SNAP packet to
//! a learner.
//!
//! ```text
//! file only   "ZKSN", i32 2, i64 -1
//!             sessions: i32 count, {i64 id, i32 timeout}
//!             ACL lists: i32 count, {i64 key, list}; the open list has the key -1 and is not listed
//!             nodes, parents first: path ("" is the root), data, i64 ACL key, stat
//!             the path "/"
//! packet only "BenWasHere"
//! file only   seal; then, both optional: i64 zxid, i32 version, i64 digest, seal; i64 zxid, seal
//! ```
//!
//! A seal is the Adler-32 of all preceding bytes, as an i64, followed by the string "/". A snapshot
//! is *fuzzy*: it is named after the zxid at which writing began, but may include later
//! transactions. Those are replayed on top of the snapshot, which is idempotent. Corresponds to
//! Java's `FileSnap`, `SerializeUtils` and `SnapStream`.
//!
//! This module does not open files or sockets.

mod acl_copy;
mod reader;
mod state;
#[cfg(test)]
mod tests;
mod writer;

use base::ids::{SessionId, Zxid};
use datatree::ops::put;
use jute::{Buffer, Text};
use proto::{Acl, StatPersisted};
pub use reader::{Snapshot, SnapshotError, SnapshotLimits, SnapshotReader};
use serde::{Deserialize, Serialize};
pub use state::StateWriter;
pub use writer::SnapshotWriter;

const MAGIC: i32 = i32::from_be_bytes(*b"ZKSN");
const VERSION: i32 = 2;
/// The path that terminates the node list and every seal.
const END: &str = "/";
/// Terminates the stream that follows a SNAP packet.
const SIGNATURE: &str = "BenWasHere";
/// Java's key for the open ACL: `world:anyone` with all permissions.
const OPEN_KEY: i64 = -1;

#[derive(Debug, Serialize, Deserialize)]
struct FileHeader {
    magic: i32,
    version: i32,
    db_id: i64,
}

const FILE_HEADER: FileHeader = FileHeader {
    magic: MAGIC,
    version: VERSION,
    db_id: -1,
};

/// The header of a final snapshot. No reader interprets the `db_id`, which only gives the file
/// other checksums than an ordinary snapshot of the same tree has: see `disk/stop_mark.rs`.
const FINAL_FILE_HEADER: FileHeader = FileHeader {
    db_id: -2,
    ..FILE_HEADER
};

#[derive(Debug, Serialize, Deserialize)]
struct SessionRecord {
    id: SessionId,
    timeout_ms: i32,
}

#[derive(Debug, Serialize, Deserialize)]
struct AclRecord<'a> {
    key: i64,
    #[serde(borrow)]
    list: Option<Vec<Acl<'a>>>,
}

/// The record that follows a path: data, ACL key and `StatPersisted`.
#[derive(Debug, Serialize, Deserialize)]
struct NodeRecord<'a> {
    #[serde(borrow)]
    data: Buffer<'a>,
    acl: i64,
    stat: StatPersisted,
}

fn put_node(out: &mut Vec<u8>, path: &str, data: Option<&[u8]>, acl: i64, stat: StatPersisted) {
    let data = data.into();
    put(out, &(path, NodeRecord { data, acl, stat }));
}

#[derive(Debug, Serialize, Deserialize)]
struct DigestRecord {
    zxid: Zxid,
    version: i32,
    digest: i64,
}

#[derive(Debug, Serialize, Deserialize)]
struct Seal<'a> {
    sum: i64,
    #[serde(borrow)]
    end: Text<'a>,
}

fn put_seal(out: &mut Vec<u8>, sum: &simd_adler32::Adler32) {
    let sum = sum.finish().into();
    let end = END.into();
    put(out, &Seal { sum, end });
}

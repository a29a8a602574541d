//! Incrementally parses a snapshot into a new tree.
//!
//! The input is untrusted. Counts never drive preallocation, strings and buffers have a size limit,
//! and malformed input yields an error with the offset and what was expected there. The live tree
//! is not modified.

use base::hashing::RandomState;
use base::ids::Zxid;
use base::time::millis;
use datatree::ops;
use datatree::tree::acl::{self, AclList};
use datatree::tree::missing_acls;
use datatree::tree::stored::StoredNode;
use datatree::tree::{Tree, digest};
use hashbrown::HashMap;
use jute::Text;
use serde::Deserialize;

use super::{
    AclRecord, DigestRecord, END, FileHeader, MAGIC, NodeRecord, OPEN_KEY, SIGNATURE, Seal,
    SessionRecord, VERSION,
};

/// Size limits for one item.
#[derive(Clone, Copy, Debug)]
pub struct SnapshotLimits {
    /// The maximum length of a string or buffer: `jute.maxbuffer` plus its extra size.
    pub field_bytes_max: usize,
}

/// Size limit for the rest of an item, apart from its one or two large fields.
const REST_OF_ITEM: usize = 64 << 10;
/// Size limit for the trailer after a file's nodes. The trailer is parsed at end of file.
const TAIL_BYTES_MAX: usize = 1024;

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("byte {offset} of the snapshot: expected {expected}, found {found}")]
pub struct SnapshotError {
    /// The offset of the malformed item.
    pub offset: u64,
    pub expected: &'static str,
    pub found: String,
}

/// The item that the reader expects next. The numbers count the records that remain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Header,
    SessionCount,
    Sessions(u32),
    AclCount,
    Acls(u32),
    Nodes,
    Signature,
    /// A file's trailer: the seals and the sections between them.
    Tail,
    Complete,
}

/// The content of a snapshot.
pub struct Snapshot {
    pub tree: Tree,
    /// The digest and the zxid it was taken at, which may be later than the snapshot's zxid.
    pub digest: Option<(Zxid, u64)>,
}

/// Builds a tree from the bytes of a snapshot, as they arrive.
pub struct SnapshotReader {
    stage: Stage,
    is_file: bool,
    limits: SnapshotLimits,
    tree: Tree,
    /// Maps Java's ACL keys to this tree's ACL ids.
    keys: HashMap<i64, u32, RandomState>,
    /// The id of each distinct ACL in the tree.
    acl_ids: HashMap<AclList, u32, RandomState>,
    /// The buffered start of an incomplete item.
    carry: Vec<u8>,
    /// The offset of the next item.
    offset: u64,
    sum: simd_adler32::Adler32,
    digest: Option<(Zxid, u64)>,
    /// The zxid in a file's trailer.
    last: Option<Zxid>,
    has_root: bool,
}

impl SnapshotReader {
    /// Reads the stream that follows a SNAP packet. `into` is a [`Tree::bare`].
    pub fn packet(into: Tree, limits: SnapshotLimits) -> SnapshotReader {
        Self::new(into, limits, Stage::SessionCount)
    }

    /// Reads the content of a snapshot file.
    pub fn file(into: Tree, limits: SnapshotLimits) -> SnapshotReader {
        Self::new(into, limits, Stage::Header)
    }

    fn new(tree: Tree, limits: SnapshotLimits, stage: Stage) -> SnapshotReader {
        let mut acl_ids = HashMap::default();
        acl_ids.insert(tree.open_acl(), acl::OPEN);
        SnapshotReader {
            stage,
            is_file: stage == Stage::Header,
            limits,
            tree,
            keys: HashMap::default(),
            acl_ids,
            carry: Vec::new(),
            offset: 0,
            sum: simd_adler32::Adler32::new(),
            digest: None,
            last: None,
            has_root: false,
        }
    }

    /// Feeds in more bytes and returns how many belong to the snapshot: all of them, until the
    /// snapshot is complete.
    ///
    /// An incomplete item at the end is buffered until the next call. Fails if an item is malformed
    /// or exceeds the size limit.
    pub fn push(&mut self, bytes: &[u8]) -> Result<usize, SnapshotError> {
        if self.stage == Stage::Complete {
            return Ok(0);
        }

        if self.carry.is_empty() {
            let used = self.take_items(bytes)?;
            if self.stage == Stage::Complete {
                return Ok(used);
            }
            self.carry.extend_from_slice(&bytes[used..]);
        } else {
            self.carry.extend_from_slice(bytes);
            let mut carry = std::mem::take(&mut self.carry);
            let used = self.take_items(&carry)?;
            if self.stage == Stage::Complete {
                // The buffered bytes did not hold a complete item, so all leftover bytes came from
                // this call.
                return Ok(bytes.len() - (carry.len() - used));
            }
            carry.drain(..used);
            self.carry = carry;
        }

        let longest = match self.stage {
            Stage::Tail => TAIL_BYTES_MAX,
            _ => 2 * self.limits.field_bytes_max + REST_OF_ITEM,
        };
        if self.carry.len() > longest {
            let found = format!("{} bytes of an unterminated item", self.carry.len());
            return Err(self.error(found));
        }
        Ok(bytes.len())
    }

    /// The part of the tree that has been read.
    pub fn tree(&self) -> &Tree {
        &self.tree
    }

    /// Whether a SNAP stream has been read completely. Never true for a file: see
    /// [`SnapshotReader::finish`].
    pub fn is_complete(&self) -> bool {
        self.stage == Stage::Complete
    }

    /// Like [`SnapshotReader::finish`], but takes the zxid from the trailer, for a file whose name
    /// does not contain it.
    pub fn finish_file(mut self) -> Result<(Snapshot, Zxid), SnapshotError> {
        if self.stage == Stage::Tail {
            self.take_tail()?;
        }
        let Some(zxid) = self.last.filter(|zxid| *zxid >= Zxid::ZERO) else {
            return Err(self.error("no zxid at the end".to_owned()));
        };
        Ok((self.finish(zxid)?, zxid))
    }

    /// Completes the tree, after the last byte. `zxid` is the snapshot's zxid.
    pub fn finish(mut self, zxid: Zxid) -> Result<Snapshot, SnapshotError> {
        if self.stage == Stage::Tail {
            self.take_tail()?;
        }
        if self.stage != Stage::Complete {
            return Err(self.error("the end".to_owned()));
        }

        self.tree.add_reserved();
        self.tree.finish_restore(zxid);
        self.tree.mark_from_snapshot();
        // A file records the zxid at which writing ended. A leader's stream does not.
        if self.is_file {
            self.tree.start_digest_grace();
        }
        ops::recount_quotas(&mut self.tree);

        Ok(Snapshot {
            tree: self.tree,
            digest: self.digest,
        })
    }

    /// Parses all complete items and returns the number of bytes consumed.
    fn take_items(&mut self, bytes: &[u8]) -> Result<usize, SnapshotError> {
        let mut rest = bytes;
        while self.stage != Stage::Complete && self.stage != Stage::Tail {
            let before = rest;
            match self.take_item(&mut rest) {
                Ok(()) => {}
                Err(ItemError::Incomplete) => {
                    rest = before;
                    break;
                }
                Err(ItemError::Wrong(found)) => return Err(self.error(found)),
            }
            self.offset += (before.len() - rest.len()) as u64;
        }

        let taken = bytes.len() - rest.len();
        if self.is_file {
            self.sum.write(&bytes[..taken]);
        }
        Ok(taken)
    }

    /// Parses the one item that the stage expects, adds the item to the tree, and advances the
    /// stage. If the item is incomplete, the tree and the stage are unchanged, and the caller
    /// rewinds `rest`.
    fn take_item(&mut self, rest: &mut &[u8]) -> Result<(), ItemError> {
        self.stage = match self.stage {
            Stage::Header => {
                let header: FileHeader = self.read(rest)?;
                if header.magic != MAGIC || header.version != VERSION {
                    return Err(ItemError::Wrong(format!(
                        "magic {:08x} and version {}",
                        header.magic, header.version
                    )));
                }
                Stage::SessionCount
            }
            Stage::SessionCount => Stage::Sessions(self.read_count(rest)?),
            Stage::Sessions(0) => Stage::AclCount,
            Stage::Sessions(left) => {
                let session: SessionRecord = self.read(rest)?;
                self.tree
                    .restore_session(session.id, millis(session.timeout_ms));
                Stage::Sessions(left - 1)
            }
            Stage::AclCount => Stage::Acls(self.read_count(rest)?),
            Stage::Acls(0) => Stage::Nodes,
            Stage::Acls(left) => {
                let record: AclRecord<'_> = self.read(rest)?;
                let list = record.list.unwrap_or_default();
                let number = self.intern_acl(list.iter().map(acl::from_wire).collect());
                self.keys.insert(record.key, number);
                Stage::Acls(left - 1)
            }
            Stage::Nodes => {
                let path: Text<'_> = self.read(rest)?;
                let Some(path) = path.as_str() else {
                    return Err(ItemError::Wrong("null".to_owned()));
                };
                if path != END {
                    let node: NodeRecord<'_> = self.read(rest)?;
                    self.add_node(path, &node)?;
                    Stage::Nodes
                } else if !self.has_root {
                    return Err(ItemError::Wrong(
                        "the end marker before the root znode".to_owned(),
                    ));
                } else if self.is_file {
                    Stage::Tail
                } else {
                    Stage::Signature
                }
            }
            Stage::Signature => {
                let text: Text<'_> = self.read(rest)?;
                if text != SIGNATURE {
                    return Err(ItemError::Wrong(format!("{text:?}")));
                }
                Stage::Complete
            }
            stage @ (Stage::Tail | Stage::Complete) => stage,
        };
        Ok(())
    }

    /// Checks a node's path, translates the node's ACL key to an id, and adds the node to the tree.
    /// The root has the path "", and must come first.
    fn add_node(&mut self, path: &str, node: &NodeRecord<'_>) -> Result<(), ItemError> {
        let is_root = path.is_empty();
        if self.has_root && self.tree.find(path).is_some() {
            return Err(ItemError::Wrong(format!("{path:?} a second time")));
        }

        // The parent of "//a" would be the root, as is that of "/a".
        let is_child = self.has_root
            && path.starts_with('/')
            && !path.starts_with("//")
            && !path.ends_with('/');
        if !is_root && !is_child {
            return Err(ItemError::Wrong(format!(
                "{path:?}, which is not a valid path or precedes the root"
            )));
        }

        let acl = match self.keys.get(&node.acl) {
            _ if node.acl == OPEN_KEY => acl::OPEN,
            Some(number) => *number,
            // A fuzzy snapshot may reference an ACL created after the ACL table was written. The
            // transaction that set the ACL follows. Until then the node denies everybody.
            None => self.intern_acl(missing_acls::stand_in()),
        };

        let stored = StoredNode {
            stat: node.stat,
            acl,
            data: node.data.as_bytes(),
        };
        self.has_root = true;
        self.tree
            .restore_node(if is_root { "/" } else { path }, stored)
            .map_err(|e| ItemError::Wrong(e.to_string()))
    }

    /// Interns an ACL: each distinct ACL gets one id, however many keys it has in the snapshot.
    fn intern_acl(&mut self, list: AclList) -> u32 {
        if let Some(number) = self.acl_ids.get(&list) {
            return *number;
        }
        let number = self.acl_ids.len() as u32;
        self.tree.restore_acl(number, list.clone());
        self.acl_ids.insert(list, number);
        number
    }

    /// Parses a file's trailer. Only the length shows which optional sections are present.
    fn take_tail(&mut self) -> Result<(), SnapshotError> {
        /// The length of the last section, the only one that servers without digests write.
        const ZXID_ALONE: usize = 8 + 8 + 4 + 1;
        let tail = std::mem::take(&mut self.carry);
        let mut rest = &tail[..];

        self.take_seal(&mut rest)?;
        if !rest.is_empty() && rest.len() != ZXID_ALONE {
            self.take_digest(&mut rest)?;
            self.take_seal(&mut rest)?;
        }

        if !rest.is_empty() {
            let last: Zxid = self.take_tail_part(&mut rest)?;
            self.tree.extend_fuzzy_range(last);
            self.take_seal(&mut rest)?;
            self.last = Some(last);
        }

        if !rest.is_empty() {
            return Err(self.error(format!("{} more bytes", rest.len())));
        }
        self.stage = Stage::Complete;
        Ok(())
    }

    /// Parses the digest section of the trailer. Keeps the digest only if that has our version and
    /// names a zxid.
    fn take_digest(&mut self, rest: &mut &[u8]) -> Result<(), SnapshotError> {
        let (_, version): (i64, i32) = jute::from_slice(rest).unwrap_or_default();
        if version < digest::VERSION {
            // Older digest versions are computed differently, so skip them.
            let _: (i64, i32) = self.take_tail_part(rest)?;
            let _: Text<'_> = self.take_tail_part(rest)?;
            return Ok(());
        }

        let record: DigestRecord = self.take_tail_part(rest)?;
        if record.version == digest::VERSION && record.zxid != Zxid::ZERO {
            self.digest = Some((record.zxid, record.digest as u64));
            self.tree.extend_fuzzy_range(record.zxid);
        }
        Ok(())
    }

    /// Parses a seal, and fails unless the seal has the checksum of all preceding bytes.
    fn take_seal(&mut self, rest: &mut &[u8]) -> Result<(), SnapshotError> {
        let sum = i64::from(self.sum.finish());
        let before = self.offset;
        let seal: Seal<'_> = self.take_tail_part(rest)?;

        if seal.sum != sum || seal.end != END {
            self.offset = before;
            return Err(self.error(format!(
                "checksum {:x} in the seal (computed {sum:x})",
                seal.sum
            )));
        }
        Ok(())
    }

    /// Parses one value of the trailer, and adds the value's bytes to the checksum and the offset.
    fn take_tail_part<'a, T: Deserialize<'a>>(
        &mut self,
        rest: &mut &'a [u8],
    ) -> Result<T, SnapshotError> {
        let before = *rest;
        let part = jute::read(rest).map_err(|e| self.error(e.to_string()))?;
        let bytes = &before[..before.len() - rest.len()];
        self.sum.write(bytes);
        self.offset += bytes.len() as u64;
        Ok(part)
    }

    fn read<'a, T: Deserialize<'a>>(&self, rest: &mut &'a [u8]) -> Result<T, ItemError> {
        jute::read_limited(rest, self.limits.field_bytes_max).map_err(|e| match e {
            jute::Error::UnexpectedEnd => ItemError::Incomplete,
            e => ItemError::Wrong(e.to_string()),
        })
    }

    fn read_count(&self, rest: &mut &[u8]) -> Result<u32, ItemError> {
        let count: i32 = self.read(rest)?;
        u32::try_from(count).map_err(|_| ItemError::Wrong(count.to_string()))
    }

    #[cold]
    fn error(&self, found: String) -> SnapshotError {
        SnapshotError {
            offset: self.offset,
            expected: match self.stage {
                Stage::Header => "the header of a snapshot",
                Stage::SessionCount => "a number of sessions",
                Stage::Sessions(_) => "a session",
                Stage::AclCount => "a number of ACL lists",
                Stage::Acls(_) => "an ACL list",
                Stage::Nodes => "a node or the end of the nodes",
                Stage::Signature => "the signature behind the nodes",
                Stage::Tail => "a seal, the digest or the last zxid",
                Stage::Complete => "nothing more",
            },
            found,
        }
    }
}

/// Why an item was not parsed: more bytes are needed, or the item is malformed.
enum ItemError {
    Incomplete,
    Wrong(String),
}

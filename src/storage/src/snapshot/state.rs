//! Writes the on-disk state as a snapshot file. Unlike a snapshot of the live tree, the result is
//! not fuzzy, so a restore needs no later transactions. Only sessions and ACLs are buffered in
//! memory.

use std::io::{self, Write};

use base::ids::{SessionId, Zxid};
use datatree::ops::put;
use datatree::tree::acl;
use datatree::tree::digest::{self, NodeDigest};
use datatree::tree::stored::StoredNode;

use super::{DigestRecord, END, FILE_HEADER, OPEN_KEY, SessionRecord, put_node, put_seal};
use crate::{RecordError, StateVisitor};

/// Encodes the records of the state as a snapshot file.
pub struct StateWriter<W> {
    out: W,
    sum: simd_adler32::Adler32,
    /// Buffered output.
    piece: Vec<u8>,
    sessions: Vec<SessionRecord>,
    /// The encoded ACLs, with their ids.
    acls: Vec<(u32, Vec<u8>)>,
    nodes: u64,
    digest: u64,
    zxid: Zxid,
}

impl<W: Write> StateWriter<W> {
    pub fn new(out: W) -> StateWriter<W> {
        StateWriter {
            out,
            sum: simd_adler32::Adler32::new(),
            piece: Vec::new(),
            sessions: Vec::new(),
            acls: Vec::new(),
            nodes: 0,
            digest: 0,
            zxid: Zxid::ZERO,
        }
    }

    pub fn node_count(&self) -> u64 {
        self.nodes
    }

    /// Buffers all that precedes the first node: the file's header, the sessions and the ACLs.
    fn put_header_and_tables(&mut self) {
        put(&mut self.piece, &FILE_HEADER);
        put(&mut self.piece, &std::mem::take(&mut self.sessions));
        put(&mut self.piece, &(self.acls.len() as i32));
        for (id, list) in std::mem::take(&mut self.acls) {
            put(&mut self.piece, &i64::from(id));
            self.piece.extend_from_slice(&list);
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        self.sum.write(&self.piece);
        self.out.write_all(&self.piece)?;
        self.piece.clear();
        Ok(())
    }

    /// Writes a seal, which is the checksum of all bytes so far.
    fn seal(&mut self) -> io::Result<()> {
        self.flush()?;
        put_seal(&mut self.piece, &self.sum);
        self.flush()
    }

    /// Writes the trailer, after the last node. Returns the snapshot's zxid and the writer.
    pub fn finish(mut self) -> io::Result<(Zxid, W)> {
        assert!(self.nodes > 0, "a state without a root");
        put(&mut self.piece, END);
        self.seal()?;

        let record = DigestRecord {
            zxid: self.zxid,
            version: digest::VERSION,
            digest: self.digest as i64,
        };
        put(&mut self.piece, &record);
        self.seal()?;

        put(&mut self.piece, &self.zxid);
        self.seal()?;

        self.out.flush()?;
        Ok((self.zxid, self.out))
    }
}

impl<W: Write> StateVisitor for StateWriter<W> {
    fn acl(&mut self, id: u32, bytes: &[u8]) -> Result<(), RecordError> {
        self.acls.push((id, bytes.to_vec()));
        Ok(())
    }

    fn session(&mut self, id: SessionId, timeout_ms: i32) {
        self.sessions.push(SessionRecord { id, timeout_ms });
    }

    fn node(&mut self, path: &str, node: StoredNode<'_>) -> Result<(), RecordError> {
        if self.nodes == 0 {
            self.put_header_and_tables();
        }
        self.nodes += 1;

        let path = if path == "/" { "" } else { path };
        if digest::counts(path) {
            let digest = NodeDigest::of_body(path, node.data).with(&node.stat);
            self.digest = self.digest.wrapping_add(digest.value());
        }

        let acl = match node.acl {
            acl::OPEN => OPEN_KEY,
            id => i64::from(id),
        };
        put_node(&mut self.piece, path, node.data, acl, node.stat);
        Ok(self.flush()?)
    }

    fn marker(&mut self, zxid: Zxid) {
        self.zxid = zxid;
    }
}

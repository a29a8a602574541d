//! Serialises the live tree in chunks, while writes continue between chunks.
//!
//! Uses one bit of memory per node, a few bytes per session and one reference per distinct ACL. The
//! caller holds the tree lock for only one chunk at a time.

use base::ids::Zxid;
use base::time::AsMillis;
use datatree::ops::put;
use datatree::tree::cursor::Cursor;
use datatree::tree::{Tree, digest};

use super::acl_copy::AclCopy;
use super::{
    DigestRecord, END, FILE_HEADER, FINAL_FILE_HEADER, SIGNATURE, SessionRecord, put_node, put_seal,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Form {
    Packet,
    File,
    FinalFile,
}

enum Stage {
    CopyAcls,
    Header,
    Sessions(std::vec::IntoIter<SessionRecord>),
    /// With the id of the next ACL.
    Acls(u32),
    Nodes,
    End,
    Done,
}

/// Encodes a tree as a snapshot, one chunk at a time.
pub struct SnapshotWriter {
    form: Form,
    stage: Stage,
    cursor: Cursor,
    sessions: Vec<SessionRecord>,
    acls: AclCopy,
    sum: simd_adler32::Adler32,
}

impl SnapshotWriter {
    /// Writes the stream that follows a SNAP packet carrying [`SnapshotWriter::zxid`].
    pub fn packet(tree: &Tree) -> SnapshotWriter {
        Self::new(tree, Form::Packet)
    }

    /// Writes the content of a file `snapshot.<zxid>`.
    pub fn file(tree: &Tree) -> SnapshotWriter {
        Self::new(tree, Form::File)
    }

    /// Passes a whole file to `write`, in pieces.
    pub(crate) fn write_whole_file<E>(
        tree: &Tree,
        write: impl FnMut(&[u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        Self::file(tree).write_all(tree, write)
    }

    /// Like [`SnapshotWriter::write_whole_file`], for a final snapshot.
    pub(crate) fn write_whole_final_file<E>(
        tree: &Tree,
        write: impl FnMut(&[u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        Self::new(tree, Form::FinalFile).write_all(tree, write)
    }

    fn write_all<E>(
        mut self,
        tree: &Tree,
        mut write: impl FnMut(&[u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        let mut piece = Vec::new();
        while self.fill(tree, 1 << 20, &mut piece) {
            write(&piece)?;
            piece.clear();
        }
        write(&piece)
    }

    fn new(tree: &Tree, form: Form) -> SnapshotWriter {
        let sessions = tree.sessions().map(|(id, timeout)| SessionRecord {
            id,
            timeout_ms: timeout.millis_i32(),
        });
        SnapshotWriter {
            form,
            stage: Stage::CopyAcls,
            cursor: Cursor::new(tree),
            sessions: sessions.collect(),
            acls: AclCopy::new(tree),
            sum: simd_adler32::Adler32::new(),
        }
    }

    /// The tree's zxid when the writer was created. All later transactions must follow the
    /// snapshot.
    pub fn zxid(&self) -> Zxid {
        self.cursor.as_of()
    }

    /// Appends a chunk of about `bytes_max` bytes (one node may exceed that), or nothing while many
    /// ACLs are being copied. Returns false once everything is written. The tree may be modified
    /// between calls, but must be the same tree.
    pub fn fill(&mut self, tree: &Tree, bytes_max: usize, out: &mut Vec<u8>) -> bool {
        let start = out.len();
        let mut summed = start;
        while out.len() - start < bytes_max && !matches!(self.stage, Stage::Done) {
            self.step(tree, start + bytes_max, &mut summed, out);
            if matches!(self.stage, Stage::CopyAcls) {
                break;
            }
        }

        self.add_to_sum(&out[summed..]);
        !matches!(self.stage, Stage::Done)
    }

    fn add_to_sum(&mut self, bytes: &[u8]) {
        if self.form != Form::Packet {
            self.sum.write(bytes);
        }
    }

    /// Does the next piece of the current stage, and advances the stage when that is complete.
    /// Sessions and nodes are appended until `out` reaches the length `end`. `summed` is the offset
    /// in `out` up to which the checksum has been computed.
    fn step(&mut self, tree: &Tree, end: usize, summed: &mut usize, out: &mut Vec<u8>) {
        match &mut self.stage {
            Stage::CopyAcls => {
                if !self.acls.advance(tree) {
                    self.stage = Stage::Header;
                }
            }
            Stage::Header => {
                match self.form {
                    Form::Packet => {}
                    Form::File => put(out, &FILE_HEADER),
                    Form::FinalFile => put(out, &FINAL_FILE_HEADER),
                }

                put(out, &(self.sessions.len() as i32));
                self.stage = Stage::Sessions(std::mem::take(&mut self.sessions).into_iter());
            }
            Stage::Sessions(left) => {
                for session in left.by_ref() {
                    put(out, &session);
                    if out.len() >= end {
                        return;
                    }
                }

                put(out, &(self.acls.len() as i32));
                self.stage = Stage::Acls(0);
            }
            Stage::Acls(next) => {
                let Some((id, list)) = self.acls.first_from(*next) else {
                    self.stage = Stage::Nodes;
                    return;
                };

                *next = id + 1;
                put(out, &(i64::from(id), &**list));
            }
            Stage::Nodes => {
                let more = self.cursor.advance(tree, |path, node| {
                    let key = self.acls.key_of(tree, node);
                    put_node(out, path, node.data(), key, node.stat_fields());
                    out.len() < end
                });
                if !more {
                    put(out, END);
                    self.stage = Stage::End;
                }
            }
            Stage::End if self.form == Form::Packet => {
                put(out, SIGNATURE);
                self.stage = Stage::Done;
            }
            Stage::End => {
                self.seal(summed, out);

                // Without a digest, omit the last zxid too: Java's reader would mistake it for the
                // digest.
                if let Some(sum) = tree.digest_sum() {
                    let zxid = tree.applied_zxid();
                    // If the tree is not consistent at a single zxid, no reader could reproduce the
                    // digest, because nodes newer than the snapshot's zxid were skipped above.
                    let is_exact = tree.exact_from() <= zxid;
                    let record = DigestRecord {
                        zxid: if is_exact { zxid } else { Zxid::ZERO },
                        version: digest::VERSION,
                        digest: if is_exact { sum as i64 } else { 0 },
                    };
                    put(out, &record);
                    self.seal(summed, out);

                    put(out, &zxid);
                    self.seal(summed, out);
                }

                self.stage = Stage::Done;
            }
            Stage::Done => {}
        }
    }

    /// Appends a seal, which is the checksum of all bytes so far.
    fn seal(&mut self, summed: &mut usize, out: &mut Vec<u8>) {
        self.add_to_sum(&out[*summed..]);
        *summed = out.len();
        put_seal(out, &self.sum);
    }
}

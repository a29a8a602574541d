//! The packets with which Ferrokeeper members compare their trees. Java has no such packets, and is
//! never sent one.
//!
//! The zxid of each packet is the commit point at which the trees are compared. The data is a tag,
//! then the digests.

use base::ids::Zxid;

use crate::quorum::{PacketKind, QuorumPacket};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TreeCheck {
    /// To a learner: report the digest of the tree after everything committed so far.
    Request,
    /// From a learner: that digest.
    Response(u64),
    /// To a learner: the outcome.
    Tally(Tally),
}

/// The outcome of one comparison.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Tally {
    /// The digest of the sender's tree, which a snapshot would bring.
    pub sender: u64,
    /// The digest on which a quorum agrees, if there is one.
    pub quorum: Option<u64>,
}

const REQUEST: u8 = 0;
const RESPONSE: u8 = 1;
const TALLY: u8 = 2;

impl TreeCheck {
    pub fn to_packet(self, zxid: Zxid) -> QuorumPacket {
        let (tag, digests) = match self {
            TreeCheck::Request => (REQUEST, [None, None]),
            TreeCheck::Response(digest) => (RESPONSE, [Some(digest), None]),
            TreeCheck::Tally(tally) => (TALLY, [Some(tally.sender), tally.quorum]),
        };
        let mut data = vec![tag];
        data.extend(digests.into_iter().flatten().flat_map(u64::to_be_bytes));
        QuorumPacket::with_data(PacketKind::TREECHECK, zxid, data)
    }

    /// Decodes a TREECHECK packet. `None` if the data is malformed, or has the tag of a later
    /// release.
    pub fn from_packet(packet: &QuorumPacket) -> Option<TreeCheck> {
        let (tag, digests) = packet.data_or_empty().split_first()?;
        let digest = |at: usize| Some(u64::from_be_bytes(*digests.get(at..)?.first_chunk()?));
        match *tag {
            REQUEST => Some(TreeCheck::Request),
            RESPONSE => Some(TreeCheck::Response(digest(0)?)),
            TALLY => Some(TreeCheck::Tally(Tally {
                sender: digest(0)?,
                quorum: digest(size_of::<u64>()),
            })),
            _ => None,
        }
    }
}

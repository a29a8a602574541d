//! The records that travel in Java's own packets, in bytes that Java does not read.

use base::ids::{Epoch, ServerId, SessionId, Zxid};
use serde::{Deserialize, Serialize};

use crate::quorum::{LearnerInfo, PacketError, PacketKind, QuorumPacket, Touch};
use crate::{Id, Text, Trailing};

/// What a Ferrokeeper learner supports, and how large its tree may be. Follows the [`LearnerInfo`]
/// in FOLLOWERINFO and OBSERVERINFO.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LearnerFeatures {
    /// ClickHouse Keeper's extensions.
    pub has_extensions: bool,
    pub has_ttl: bool,
    /// The limit of the memory account for the tree.
    pub tree_bytes_max: i64,
}

impl LearnerFeatures {
    /// Reads the features from a learner's greeting. `None` for a Java learner.
    pub fn of(greeting: &QuorumPacket) -> Option<LearnerFeatures> {
        jute::from_slice(greeting.data_or_empty().get(LearnerInfo::LEN..)?).ok()
    }

    pub fn support(self) -> Support {
        match (self.has_extensions, self.has_ttl) {
            (false, _) => Support::Plain,
            (true, false) => Support::Extensions,
            (true, true) => Support::ExtensionsAndTtl,
        }
    }
}

/// The data of UPTODATE and of a PING to a Ferrokeeper learner.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EnsembleFeatures {
    /// The members that support ClickHouse Keeper's extensions: 1 for the leader, 2 for all
    /// members.
    pub reach: u8,
    pub all_have_ttl: bool,
    /// The bytes of requests that the learner may have in flight.
    pub window_bytes: i64,
}

impl EnsembleFeatures {
    /// Reads the features from a leader's packet. `None` for a Java leader.
    pub fn of(packet: &QuorumPacket) -> Option<EnsembleFeatures> {
        jute::from_slice(packet.data_or_empty()).ok()
    }
}

impl QuorumPacket {
    /// Appends a record of fixed size to the data.
    pub fn append(&mut self, record: &impl Serialize) {
        let mut data = self.data_or_empty().to_vec();
        jute::write(&mut data, record).expect("a short record always encodes");
        self.data = Some(data.into());
    }
}

/// What a learner supports. A follower lists its observers with their support in the authinfo of a
/// ping response.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Support {
    Plain = 0,
    Extensions = 1,
    ExtensionsAndTtl = 2,
}

impl Support {
    pub fn to_entry((server, support): (ServerId, Support)) -> Id<'static> {
        Id {
            scheme: Text::from((support as u8).to_string()),
            id: Text::from(server.to_string()),
        }
    }

    pub fn from_entry(entry: &Id<'_>) -> Option<(ServerId, Support)> {
        let support = match entry.scheme.or_empty() {
            "1" => Support::Extensions,
            "2" => Support::ExtensionsAndTtl,
            _ => Support::Plain,
        };
        Some((ServerId(entry.id.or_empty().parse().ok()?), support))
    }
}

/// The data of a learner's REVALIDATE.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Revalidate {
    pub touch: Touch,
    /// The low byte of the learner's id, if the learner submits the session's fence itself.
    pub server_byte: Option<u8>,
    /// Only with `server_byte`: what the learner had applied when the handshake arrived. Allows
    /// [`Contested`].
    pub applied: Option<Zxid>,
}

impl Revalidate {
    pub fn to_packet(self) -> QuorumPacket {
        let record = (
            self.touch,
            Trailing(self.server_byte),
            Trailing(self.applied),
        );
        QuorumPacket::with_record(PacketKind::REVALIDATE, &record)
    }

    pub fn from_packet(packet: &QuorumPacket) -> Result<Revalidate, PacketError> {
        let data = packet.data_or_empty();
        let applied = data.get(Touch::LEN + 1..);
        Ok(Revalidate {
            touch: Touch::decode_one(packet)?,
            server_byte: data.get(Touch::LEN).copied(),
            applied: applied.and_then(|bytes| jute::from_slice(bytes).ok()),
        })
    }
}

/// A leader's REVALIDATE that decides nothing: the session may have resumed elsewhere after the
/// handshake arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Contested {
    pub session_id: SessionId,
}

impl Contested {
    /// In the place of [`Revalidated::is_valid`](crate::quorum::Revalidated::is_valid).
    const VERDICT: u8 = 2;

    pub fn to_packet(self) -> QuorumPacket {
        QuorumPacket::with_record(PacketKind::REVALIDATE, &(self.session_id, Self::VERDICT))
    }

    pub fn from_packet(packet: &QuorumPacket) -> Option<Contested> {
        let (session_id, verdict): (SessionId, u8) =
            jute::from_slice(packet.data_or_empty()).ok()?;
        (verdict == Self::VERDICT).then_some(Contested { session_id })
    }
}

/// The data of SNAP: the last zxid of each of the most recent epochs in the leader's history,
/// newest first.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct EpochEnds(pub Vec<Zxid>);

impl EpochEnds {
    pub const COUNT_MAX: usize = 64;
    const MAGIC: &[u8] = b"FKee";

    pub fn encode(&self) -> Vec<u8> {
        let ends = self.0.iter().flat_map(|end| end.0.to_be_bytes());
        Self::MAGIC.iter().copied().chain(ends).collect()
    }

    /// Decodes the data of a SNAP whose snapshot is at the zxid `snapshot`. A Java leader sends no
    /// such data, so of its history only the snapshot's zxid is known.
    pub fn decode(data: &[u8], snapshot: Zxid) -> EpochEnds {
        let Some(data) = data.strip_prefix(Self::MAGIC) else {
            return EpochEnds(vec![snapshot]);
        };
        let ends = data.as_chunks().0.iter().copied().take(Self::COUNT_MAX);
        EpochEnds(ends.map(i64::from_be_bytes).map(Zxid).collect())
    }

    /// Whether a learner's log, which ends at `last`, is known to have exactly the transactions up
    /// to `snapshot`. `epoch` is the learner's current epoch.
    ///
    /// A snapshot whose counter is 0 stands for the start of an epoch, and is no transaction. If
    /// the ends are 0x300000000 and 0x200000007, a log that ends at 0x200000007 is level with the
    /// snapshot 0x300000000 only if the learner has entered epoch 3. If the ends are 0x300000005
    /// and 0x200000007, that log is level in any epoch.
    pub fn is_level_with(&self, snapshot: Zxid, last: Zxid, epoch: Epoch) -> bool {
        if snapshot.counter() != 0 {
            return snapshot == last;
        }

        // A member that has entered an epoch has all that was committed before that epoch.
        let is_reached = |end: &Zxid| *end <= last || (end.counter() == 0 && end.epoch() <= epoch);
        let end = self.0.iter().find(|end| **end <= snapshot);
        let lacks_nothing = end.is_some_and(is_reached);
        let has_nothing_more = last <= snapshot && self.has(last) != Some(false);
        lacks_nothing && has_nothing_more
    }

    /// Whether the history includes everything up to `zxid`. `None` if the known part begins in a
    /// later epoch.
    pub fn has(&self, zxid: Zxid) -> Option<bool> {
        if zxid <= Zxid::ZERO {
            return Some(true);
        }
        let end = self.0.iter().find(|end| end.epoch() <= zxid.epoch())?;
        // A zxid with the counter 0 is not a transaction.
        Some(zxid <= *end || zxid.counter() == 0)
    }
}

//! The quorum port's protocol between a leader and its learners: a stream of unframed packets, and
//! the records in the data of some packets.
//!
//! Bytes and records only; `zab` decides which packet is valid when. Corresponds to `QuorumPacket`,
//! `LearnerInfo` and `QuorumAuthPacket` in Java's schema, and to the data that `Learner` and
//! `LearnerHandler` serialise by hand.

use std::fmt;
use std::sync::Arc;

use base::ids::{ServerId, SessionId, Zxid};
use bytes::{Buf, BufMut, Bytes, BytesMut};
use jute::{Buffer, Text};
use serde::{Deserialize, Serialize};

use crate::codes::OpCode;
use crate::data::Id;

/// The type of a packet. Unknown values are not an error: receivers skip them.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PacketKind(pub i32);

macro_rules! packet_kinds {
    ($list:ident: $($name:ident = $number:literal,)*) => {
        impl PacketKind {
            $(pub const $name: PacketKind = PacketKind($number);)*

            pub const $list: &'static [(PacketKind, &'static str)] = &[$((PacketKind($number), stringify!($name)),)*];
        }
    };
}
pub(crate) use packet_kinds;

packet_kinds! {
    NAMED:
    REQUEST = 1,
    PROPOSAL = 2,
    ACK = 3,
    COMMIT = 4,
    PING = 5,
    REVALIDATE = 6,
    SYNC = 7,
    INFORM = 8,
    COMMITANDACTIVATE = 9,
    NEWLEADER = 10,
    FOLLOWERINFO = 11,
    UPTODATE = 12,
    DIFF = 13,
    TRUNC = 14,
    SNAP = 15,
    OBSERVERINFO = 16,
    LEADERINFO = 17,
    ACKEPOCH = 18,
    INFORMANDACTIVATE = 19,
}

impl PacketKind {
    pub fn name(self) -> Option<&'static str> {
        let named = Self::NAMED
            .iter()
            .chain(Self::ADDED)
            .find(|(kind, _)| *kind == self);
        named.map(|(_, name)| *name)
    }
}

impl fmt::Display for PacketKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.name() {
            Some(name) => f.write_str(name),
            None => write!(f, "packet of the unknown type {}", self.0),
        }
    }
}

impl fmt::Debug for PacketKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// A malformed packet. The start of the next packet cannot be found, so the connection has to be
/// closed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PacketError {
    #[error("{kind}: {field} claims a length of {length}, allowed are -1 to {max}")]
    Length {
        kind: PacketKind,
        field: &'static str,
        length: i32,
        max: usize,
    },
    #[error("{kind}: {count} entries of authinfo take more than {IDS_BYTES_MAX} bytes")]
    Ids { kind: PacketKind, count: i32 },
    #[error("{kind}: data: {reason}")]
    Data {
        kind: PacketKind,
        reason: &'static str,
    },
}

/// Limit for a client's identities, which are forwarded with its request. Java followers have no
/// such limit. This one allows tens of thousands before the link is closed.
const IDS_BYTES_MAX: usize = 4 << 20;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuorumPacket {
    pub kind: PacketKind,
    pub zxid: Zxid,
    pub data: Option<Bytes>,
    pub authinfo: Option<Arc<[Id<'static>]>>,
}

impl QuorumPacket {
    pub fn new(kind: PacketKind, zxid: Zxid) -> Self {
        QuorumPacket {
            kind,
            zxid,
            data: None,
            authinfo: None,
        }
    }

    pub fn with_data(kind: PacketKind, zxid: Zxid, data: impl Into<Bytes>) -> Self {
        QuorumPacket {
            data: Some(data.into()),
            ..QuorumPacket::new(kind, zxid)
        }
    }

    /// A packet without a zxid, whose data is one record.
    pub(crate) fn with_record(kind: PacketKind, record: &impl Serialize) -> Self {
        QuorumPacket::with_data(kind, Zxid::NONE, encoded(record))
    }

    /// The data, or an empty slice if it is null.
    pub fn data_or_empty(&self) -> &[u8] {
        self.data.as_deref().unwrap_or_default()
    }

    /// The authinfo, or an empty slice if it is null.
    pub fn ids(&self) -> &[Id<'static>] {
        self.authinfo.as_deref().unwrap_or_default()
    }

    /// Consumes the packet at the front of `src`. If the packet is incomplete, returns `None` and
    /// reserves space in `src` for the bytes known to be missing. A string or data longer than
    /// `length_max` is rejected as soon as its length has arrived. The data shares memory with
    /// `src`.
    pub fn decode(
        src: &mut BytesMut,
        length_max: usize,
    ) -> Result<Option<QuorumPacket>, PacketError> {
        QuorumPacket::decode_resuming(src, length_max, &mut DecoderState::default())
    }

    /// Like [`QuorumPacket::decode`], but resumes where the previous call stopped. For callers that
    /// retry whenever `src` has grown.
    pub fn decode_resuming(
        src: &mut BytesMut,
        length_max: usize,
        progress: &mut DecoderState,
    ) -> Result<Option<QuorumPacket>, PacketError> {
        let shape = match Scan::new(src, length_max).packet(progress) {
            Ok(shape) => shape,
            Err(Stop::Missing(bytes)) => {
                if src.capacity() - src.len() < bytes {
                    src.reserve(bytes + USUAL_IDS_LEN.min(bytes));
                }
                return Ok(None);
            }
            Err(Stop::Wrong(error)) => return Err(error),
        };

        progress.ids = 0;
        progress.bytes = 0;

        let authinfo = shape.ids.map(|at| progress.last.ids(&src[at..shape.end]));
        let behind_data = shape.end - shape.data.as_ref().map_or(0, |data| data.end);
        let data = shape.data.map(|data| {
            src.advance(data.start);
            src.split_to(data.len()).freeze()
        });
        src.advance(behind_data);

        Ok(Some(QuorumPacket {
            kind: shape.kind,
            zxid: shape.zxid,
            data,
            authinfo,
        }))
    }

    pub fn encode(&self, out: &mut BytesMut) {
        let data = self.data_or_empty();
        out.reserve(HEAD_LEN + data.len() + NULL_LEN);
        let length = self.data.as_deref().map_or(NULL, length_of);
        put_head(out, self.kind, self.zxid, length);
        out.extend_from_slice(data);
        match &self.authinfo {
            Some(ids) => put_ids(out, ids),
            None => out.extend_from_slice(&NULL.to_be_bytes()),
        }
    }

    /// As [`QuorumPacket::put`], without copying the data: appends only the head, and returns the
    /// parts that follow.
    pub fn put_shared(
        out: &mut BytesMut,
        kind: PacketKind,
        zxid: Zxid,
        data: &Bytes,
    ) -> [Bytes; 2] {
        const NO_IDS: &[u8] = &NULL.to_be_bytes();
        put_head(out, kind, zxid, length_of(data));
        [data.clone(), Bytes::from_static(NO_IDS)]
    }

    /// As [`QuorumPacket::encode`], without authinfo and with borrowed data.
    pub fn put(out: &mut BytesMut, kind: PacketKind, zxid: Zxid, data: &[u8]) {
        out.reserve(HEAD_LEN + data.len() + NULL_LEN);
        put_head(out, kind, zxid, length_of(data));
        out.extend_from_slice(data);
        out.extend_from_slice(&NULL.to_be_bytes());
    }
}

/// The size from which links refer to a transaction instead of copying it. A link is charged for
/// the transaction's length, so such a transaction must not be a slice of a much larger buffer.
pub const SHARED_TXN_BYTES_MIN: usize = 64 << 10;

const NULL: i32 = -1;
const NULL_LEN: usize = 4;
/// Type, zxid and the length of the data.
const HEAD_LEN: usize = 16;
/// Space for the authinfo that follows the data. Growing a buffer for these few bytes would copy
/// all the data.
const USUAL_IDS_LEN: usize = 256;

fn encoded(record: &impl Serialize) -> Bytes {
    jute::to_vec(record)
        .expect("callers keep lists below the jute limit")
        .into()
}

fn length_of(bytes: &[u8]) -> i32 {
    i32::try_from(bytes.len()).expect("callers keep data below the jute limit")
}

/// Appends a packet's type, zxid and data length. Avoids `BytesMut::put_i32` and similar calls:
/// they are not inlined, and every transaction takes several packets.
fn put_head(out: &mut BytesMut, kind: PacketKind, zxid: Zxid, length: i32) {
    out.extend_from_slice(&kind.0.to_be_bytes());
    out.extend_from_slice(&zxid.0.to_be_bytes());
    out.extend_from_slice(&length.to_be_bytes());
}

fn put_ids(out: &mut BytesMut, ids: &[Id<'_>]) {
    jute::write(out, ids).expect("ids decoded from the wire can be serialized");
}

type Range = std::ops::Range<usize>;
/// The positions of an identity's scheme and id.
type IdAt = (Option<Range>, Option<Range>);

/// The positions of the parts of a complete packet.
struct Shape {
    kind: PacketKind,
    zxid: Zxid,
    data: Option<Range>,
    /// The offset of the identities, after their count. They extend to the end of the packet.
    ids: Option<usize>,
    end: usize,
}

/// A connection's decoder state between calls.
#[derive(Debug, Default)]
pub struct DecoderState {
    /// The count and byte length of the already validated identities of an incomplete packet. There
    /// may be half a million.
    ids: usize,
    bytes: usize,
    last: LastIds,
}

/// Caches the identities of the last request, and their encoding. A client's requests tend to
/// arrive consecutively, and can share them.
#[derive(Debug, Default)]
struct LastIds {
    bytes: Vec<u8>,
    ids: Arc<[Id<'static>]>,
}

impl LastIds {
    /// Longer encodings are not cached.
    const BYTES_MAX: usize = 1 << 10;

    /// Decodes the identities, or returns the cached ones. `bytes` must consist of complete
    /// identities.
    fn ids(&mut self, bytes: &[u8]) -> Arc<[Id<'static>]> {
        if self.bytes == bytes {
            return self.ids.clone();
        }

        let mut scan = Scan::new(bytes, bytes.len());
        let text = |range: Option<Range>| match range {
            Some(range) => jute::decode_utf8(&bytes[range]).into_owned().into(),
            None => Text::NULL,
        };
        let id = |(scheme, id): IdAt| Id {
            scheme: text(scheme),
            id: text(id),
        };
        let ids: Arc<[Id<'static>]> = std::iter::from_fn(|| scan.id().ok()).map(id).collect();

        if bytes.len() <= Self::BYTES_MAX {
            bytes.clone_into(&mut self.bytes);
            self.ids = ids.clone();
        }
        ids
    }
}

/// Why a scan has found no complete packet.
enum Stop {
    /// At least this many more bytes are needed.
    Missing(usize),
    Wrong(PacketError),
}

/// A cursor over input that may be incomplete.
struct Scan<'a> {
    bytes: &'a [u8],
    at: usize,
    kind: PacketKind,
    length_max: usize,
}

impl<'a> Scan<'a> {
    fn new(bytes: &'a [u8], length_max: usize) -> Self {
        Scan {
            bytes,
            at: 0,
            kind: PacketKind(0),
            length_max,
        }
    }

    /// Finds the parts of the packet at the start of the input, without copying them.
    fn packet(&mut self, progress: &mut DecoderState) -> Result<Shape, Stop> {
        self.kind = PacketKind(self.i32()?);
        let zxid = Zxid(i64::from_be_bytes(self.array()?));
        let data = self.range("data")?;
        let ids = match self.i32()? {
            NULL => None,
            count => Some(self.ids(count, progress)?),
        };
        Ok(Shape {
            kind: self.kind,
            zxid,
            data,
            ids,
            end: self.at,
        })
    }

    /// Skips `count` identities, and returns the offset at which they begin. Resumes after the
    /// identities that `progress` has from earlier calls, so that a long list that arrives in
    /// pieces is scanned only once.
    fn ids(&mut self, count: i32, progress: &mut DecoderState) -> Result<usize, Stop> {
        let kind = self.kind;
        let too_many = Stop::Wrong(PacketError::Ids { kind, count });
        let Ok(count) = usize::try_from(count) else {
            return Err(too_many);
        };

        let began = self.at;
        self.take(progress.bytes)?;
        for missing in (1..=count.saturating_sub(progress.ids)).rev() {
            // An identity consists of two strings, so it takes at least their two length fields.
            let bytes = self.at - began + missing.saturating_mul(2 * NULL_LEN);
            if bytes > IDS_BYTES_MAX {
                return Err(too_many);
            }

            self.id()?;
            progress.ids += 1;
            progress.bytes = self.at - began;
        }
        Ok(began)
    }

    fn id(&mut self) -> Result<IdAt, Stop> {
        let scheme = self.range("scheme of authinfo")?;
        Ok((scheme, self.range("id of authinfo")?))
    }

    /// Skips a length-prefixed field, and returns the position of its bytes, or `None` for null.
    /// `field` names the field in an error.
    fn range(&mut self, field: &'static str) -> Result<Option<Range>, Stop> {
        let claimed = self.i32()?;
        match usize::try_from(claimed) {
            Err(_) if claimed == NULL => Ok(None),
            Ok(length) if length <= self.length_max => self.take(length).map(Some),
            _ => Err(Stop::Wrong(PacketError::Length {
                kind: self.kind,
                field,
                length: claimed,
                max: self.length_max,
            })),
        }
    }

    fn i32(&mut self) -> Result<i32, Stop> {
        self.array().map(i32::from_be_bytes)
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], Stop> {
        let range = self.take(N)?;
        Ok(self.bytes[range].try_into().expect("the slice has N bytes"))
    }

    fn take(&mut self, length: usize) -> Result<Range, Stop> {
        let end = self.at + length;
        if end > self.bytes.len() {
            return Err(Stop::Missing(end - self.bytes.len()));
        }
        let range = self.at..end;
        self.at = end;
        Ok(range)
    }
}

/// Data of FOLLOWERINFO and OBSERVERINFO.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LearnerInfo {
    pub serverid: ServerId,
    pub protocol_version: i32,
    pub config_version: Zxid,
}

/// The protocol version on both sides of a quorum connection, unchanged since 3.4.
pub const PROTOCOL_VERSION: i32 = 0x10000;

impl LearnerInfo {
    pub const LEN: usize = 20;

    /// Decodes the data of a learner's greeting. Old learners send less: only their id, or their id
    /// and protocol version. A learner that sends no data is anonymous.
    pub fn decode(packet: &QuorumPacket) -> Result<Option<LearnerInfo>, PacketError> {
        let mut data = packet.data_or_empty();
        if data.is_empty() {
            return Ok(None);
        }

        let serverid = ServerId(packet.require(data.try_get_i64(), "no server id of 8 bytes")?);
        let protocol_version = match data.len() {
            0 => 0,
            _ => packet.require(
                data.try_get_i32(),
                "a protocol version of less than 4 bytes",
            )?,
        };
        let config_version = match data.len() {
            0 => 0,
            _ => packet.require(data.try_get_i64(), "a config version of less than 8 bytes")?,
        };

        Ok(Some(LearnerInfo {
            serverid,
            protocol_version,
            config_version: Zxid(config_version),
        }))
    }

    pub fn encode(&self) -> Bytes {
        encoded(self)
    }
}

/// A client's request that a learner forwards to the leader: data of REQUEST, with the packet's
/// authinfo.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ForwardedRequest {
    pub session_id: SessionId,
    pub cxid: i32,
    pub op: OpCode,
    /// The request record as the client sent it.
    pub record: Bytes,
}

impl ForwardedRequest {
    const HEAD_LEN: usize = 16;

    /// Reads only the operation.
    pub fn op_of(packet: &QuorumPacket) -> Option<OpCode> {
        let op = packet.data_or_empty().get(12..)?.first_chunk()?;
        Some(OpCode(i32::from_be_bytes(*op)))
    }

    pub fn decode(packet: &QuorumPacket) -> Result<ForwardedRequest, PacketError> {
        let mut data = packet.data.clone().unwrap_or_default();
        let too_short = "a request needs a session id, a cxid and a type, 16 bytes";
        Ok(ForwardedRequest {
            session_id: SessionId(packet.require(data.try_get_i64(), too_short)?),
            cxid: packet.require(data.try_get_i32(), too_short)?,
            op: OpCode(packet.require(data.try_get_i32(), too_short)?),
            record: data,
        })
    }

    pub fn encode(&self) -> Bytes {
        let mut data = BytesMut::with_capacity(ForwardedRequest::HEAD_LEN + self.record.len());
        data.put_i64(self.session_id.0);
        data.put_i32(self.cxid);
        data.put_i32(self.op.0);
        data.put_slice(&self.record);
        data.freeze()
    }

    /// Appends the whole packet, from borrowed parts. Java sends [`Zxid::NONE`] as `joined_at`, and
    /// never reads it.
    pub fn put(
        out: &mut BytesMut,
        joined_at: Zxid,
        session_id: SessionId,
        cxid: i32,
        op: OpCode,
        record: &[u8],
        ids: &[Id<'_>],
    ) {
        out.reserve(HEAD_LEN + ForwardedRequest::HEAD_LEN + record.len() + USUAL_IDS_LEN);
        let length = length_of(record) + ForwardedRequest::HEAD_LEN as i32;
        put_head(out, PacketKind::REQUEST, joined_at, length);

        out.extend_from_slice(&session_id.0.to_be_bytes());
        out.extend_from_slice(&cxid.to_be_bytes());
        out.extend_from_slice(&op.0.to_be_bytes());
        out.extend_from_slice(record);
        put_ids(out, ids);
    }
}

/// A session whose client was active on a learner, as sent in the learner's PING responses and
/// REVALIDATE.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Touch {
    pub session_id: SessionId,
    pub timeout_ms: i32,
}

impl Touch {
    pub(crate) const LEN: usize = 12;

    /// Data of a PING response.
    pub fn decode_all(packet: &QuorumPacket) -> Result<Vec<Touch>, PacketError> {
        let (touches, rest) = packet.data_or_empty().as_chunks::<{ Touch::LEN }>();
        if !rest.is_empty() {
            return Err(packet.data_error("touched sessions have 12 bytes each"));
        }
        Ok(touches.iter().map(Touch::read).collect())
    }

    pub fn encode_all(touches: &[Touch]) -> Bytes {
        let mut data = BytesMut::with_capacity(touches.len() * Touch::LEN);
        for touch in touches {
            data.put_i64(touch.session_id.0);
            data.put_i32(touch.timeout_ms);
        }
        data.freeze()
    }

    /// Data of a learner's REVALIDATE.
    pub fn decode_one(packet: &QuorumPacket) -> Result<Touch, PacketError> {
        let first = packet.data_or_empty().first_chunk();
        first
            .map(Touch::read)
            .ok_or_else(|| packet.data_error("a session to revalidate has 12 bytes"))
    }

    fn read(bytes: &[u8; Touch::LEN]) -> Touch {
        let mut bytes = &bytes[..];
        Touch {
            session_id: SessionId(bytes.get_i64()),
            timeout_ms: bytes.get_i32(),
        }
    }
}

/// Data of a leader's REVALIDATE.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct Revalidated {
    pub session_id: SessionId,
    pub is_valid: bool,
}

impl Revalidated {
    pub fn decode(packet: &QuorumPacket) -> Result<Revalidated, PacketError> {
        let mut data = packet.data_or_empty();
        let too_short = "a revalidated session has 9 bytes";
        Ok(Revalidated {
            session_id: SessionId(packet.require(data.try_get_i64(), too_short)?),
            is_valid: packet.require(data.try_get_u8(), too_short)? == 1,
        })
    }

    pub fn encode(&self) -> Bytes {
        encoded(self)
    }
}

/// Data that is a single number: LEADERINFO (a protocol version), ACKEPOCH (the current epoch, or
/// -1 if the new epoch was already accepted).
impl QuorumPacket {
    pub fn with_number(kind: PacketKind, zxid: Zxid, number: i32) -> Self {
        QuorumPacket::with_data(kind, zxid, number.to_be_bytes().to_vec())
    }

    pub fn number(&self) -> Result<i32, PacketError> {
        let mut data = self.data_or_empty();
        self.require(data.try_get_i32(), "a number of 4 bytes is needed")
    }

    /// Data of COMMITANDACTIVATE and INFORMANDACTIVATE: the id of the designated leader, then the
    /// proposal, or nothing.
    pub fn designated_leader(&self) -> Result<(ServerId, Bytes), PacketError> {
        let mut data = self.data.clone().unwrap_or_default();
        let leader = self.require(
            data.try_get_i64(),
            "the number of the designated leader is needed",
        )?;
        Ok((ServerId(leader), data))
    }

    pub fn with_designated_leader(
        kind: PacketKind,
        zxid: Zxid,
        leader: ServerId,
        proposal: &[u8],
    ) -> Self {
        let mut data = BytesMut::with_capacity(8 + proposal.len());
        data.put_i64(leader.0);
        data.put_slice(proposal);
        QuorumPacket::with_data(kind, zxid, data)
    }

    /// Unwraps a field that was read from the packet's data, or fails with `reason`.
    fn require<T, E>(&self, part: Result<T, E>, reason: &'static str) -> Result<T, PacketError> {
        part.map_err(|_| self.data_error(reason))
    }

    fn data_error(&self, reason: &'static str) -> PacketError {
        PacketError::Data {
            kind: self.kind,
            reason,
        }
    }
}

/// Both directions of the SASL exchange that precedes a quorum or election connection. This is not
/// a quorum packet.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuorumAuthPacket<'a> {
    pub magic: i64,
    pub status: i32,
    #[serde(borrow)]
    pub token: Buffer<'a>,
}

impl QuorumAuthPacket<'_> {
    /// Lets a listener distinguish a SASL exchange from a peer that does not authenticate.
    pub const MAGIC: i64 = 0x5F24_3501_3501_EDCC;
    pub const IN_PROGRESS: i32 = 0;
    pub const SUCCESS: i32 = 1;
    pub const ERROR: i32 = -1;
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    const LENGTH_MAX: usize = 64;

    #[test]
    fn buffers_do_not_grow_for_the_ids_behind_large_data() {
        let record = vec![7; 900_000];
        let mut wire = BytesMut::new();
        let ids = [Id {
            scheme: "ip".into(),
            id: "127.0.0.1".into(),
        }];
        ForwardedRequest::put(
            &mut wire,
            Zxid::NONE,
            SessionId(1),
            2,
            OpCode::SET_DATA,
            &record,
            &ids,
        );
        assert!(wire.capacity() < 901_000, "{}", wire.capacity());

        let mut src = BytesMut::from(&wire[..100]);
        assert_eq!(QuorumPacket::decode(&mut src, wire.len()), Ok(None));
        let reserved = src.capacity();
        src.extend_from_slice(&wire[100..wire.len() - 1]);
        assert_eq!(QuorumPacket::decode(&mut src, wire.len()), Ok(None));
        assert_eq!(src.capacity(), reserved);
    }

    fn encoded(packet: &QuorumPacket) -> BytesMut {
        let mut out = BytesMut::new();
        packet.encode(&mut out);
        out
    }

    fn texts() -> impl Strategy<Value = Text<'static>> {
        prop::option::of("[a-z:\u{e9}]{0,12}").prop_map(|text| text.map_or(Text::NULL, Text::from))
    }

    fn packets() -> impl Strategy<Value = QuorumPacket> {
        let ids = vec(
            (texts(), texts()).prop_map(|(scheme, id)| Id { scheme, id }),
            0..4,
        );
        let data = prop::option::of(vec(any::<u8>(), 0..LENGTH_MAX).prop_map(Bytes::from));
        (any::<i32>(), any::<i64>(), data, prop::option::of(ids)).prop_map(
            |(kind, zxid, data, authinfo)| QuorumPacket {
                kind: PacketKind(kind),
                zxid: Zxid(zxid),
                data,
                authinfo: authinfo.map(Arc::from),
            },
        )
    }

    proptest! {
        #[test]
        fn packets_round_trip_in_chunks(packets in vec(packets(), 0..4), piece in 1..40_usize) {
            let mut wire = BytesMut::new();
            for packet in &packets {
                packet.encode(&mut wire);
            }
            let mut src = BytesMut::new();
            let mut decoded = Vec::new();
            let mut progress = DecoderState::default();
            for piece in wire.chunks(piece) {
                src.put_slice(piece);
                while let Some(packet) = QuorumPacket::decode_resuming(&mut src, LENGTH_MAX, &mut progress).unwrap() {
                    decoded.push(packet);
                }
            }
            prop_assert_eq!(decoded, packets);
            prop_assert!(src.is_empty());
        }

        #[test]
        fn incomplete_packet_consumes_nothing(packet in packets()) {
            let wire = encoded(&packet);
            for end in 0..wire.len() {
                let mut src = BytesMut::from(&wire[..end]);
                prop_assert_eq!(QuorumPacket::decode(&mut src, LENGTH_MAX).unwrap(), None);
                prop_assert_eq!(src.len(), end);
            }
        }

        #[test]
        fn garbage_does_not_panic_or_overallocate(bytes in vec(any::<u8>(), 0..80), kind in 0..20) {
            let mut src = BytesMut::from(&bytes[..]);
            let _ = QuorumPacket::decode(&mut src, LENGTH_MAX);
            prop_assert!(src.capacity() < 80 + 2 * LENGTH_MAX + 64, "{} reserved", src.capacity());
            let packet = QuorumPacket::with_data(PacketKind(kind), Zxid::ZERO, bytes);
            let _ = (LearnerInfo::decode(&packet), ForwardedRequest::decode(&packet), Touch::decode_all(&packet));
            let _ = (Touch::decode_one(&packet), Revalidated::decode(&packet), packet.number(), packet.designated_leader());
        }

        #[test]
        fn packet_data_round_trips(session_id: i64, number: i32, flag: bool, record in vec(any::<u8>(), 0..30)) {
            let of = |data: Bytes| QuorumPacket::with_data(PacketKind::REQUEST, Zxid(-1), data);
            let request = ForwardedRequest { session_id: SessionId(session_id), cxid: number, op: OpCode(number), record: record.clone().into() };
            let mut whole = BytesMut::new();
            ForwardedRequest::put(&mut whole, Zxid::NONE, SessionId(session_id), number, OpCode(number), &record, &[]);
            let whole = QuorumPacket::decode(&mut whole, usize::MAX).unwrap().unwrap();
            let encoded = QuorumPacket { authinfo: Some(Arc::default()), ..of(request.encode()) };
            prop_assert_eq!(whole, encoded);
            prop_assert_eq!(ForwardedRequest::decode(&of(request.encode())).unwrap(), request);
            let touches: Vec<Touch> = (0..3).map(|n| Touch { session_id: SessionId(session_id), timeout_ms: n }).collect();
            let packet = of(Touch::encode_all(&touches));
            prop_assert_eq!(Touch::decode_all(&packet).unwrap(), touches.clone());
            prop_assert_eq!(Touch::decode_one(&packet).unwrap(), touches[0]);
            let revalidated = Revalidated { session_id: SessionId(session_id), is_valid: flag };
            prop_assert_eq!(Revalidated::decode(&of(revalidated.encode())).unwrap(), revalidated);
            let info = LearnerInfo { serverid: ServerId(session_id), protocol_version: number, config_version: Zxid(7) };
            prop_assert_eq!(LearnerInfo::decode(&of(info.encode())).unwrap(), Some(info));
            let packet = QuorumPacket::with_designated_leader(PacketKind::INFORMANDACTIVATE, Zxid(1), ServerId(session_id), &record);
            prop_assert_eq!(packet.designated_leader().unwrap(), (ServerId(session_id), Bytes::from(record)));
        }
    }

    #[test]
    fn invalid_length_is_rejected_early_and_names_field() {
        let mut head = BytesMut::new();
        head.put_i32(2);
        head.put_i64(1);
        let mut too_long = head.clone();
        too_long.put_i32(LENGTH_MAX as i32 + 1);
        let error = QuorumPacket::decode(&mut too_long, LENGTH_MAX).unwrap_err();
        assert_eq!(
            error.to_string(),
            "PROPOSAL: data claims a length of 65, allowed are -1 to 64"
        );
        let mut negative = head.clone();
        negative.put_i32(-2);
        QuorumPacket::decode(&mut negative, LENGTH_MAX).unwrap_err();

        let mut ids = head;
        ids.put_i32(-1);
        ids.put_i32(i32::MAX);
        let error = QuorumPacket::decode(&mut ids, LENGTH_MAX).unwrap_err();
        assert_eq!(
            error.to_string(),
            "PROPOSAL: 2147483647 entries of authinfo take more than 4194304 bytes"
        );
    }

    /// Otherwise each byte of a packet that trickles in costs as much as the whole packet.
    #[test]
    fn identities_are_not_checked_again_while_the_rest_is_missing() {
        let id = Id {
            scheme: Text::from("ip"),
            id: Text::from("::1"),
        };
        let mut src = encoded(&QuorumPacket {
            authinfo: Some(vec![id; 3].into()),
            ..QuorumPacket::new(PacketKind::REQUEST, Zxid::NONE)
        });
        src.truncate(src.len() - 1);
        let mut progress = DecoderState::default();
        let mut decode =
            |src: &mut BytesMut| QuorumPacket::decode_resuming(src, LENGTH_MAX, &mut progress);
        assert_eq!(decode(&mut src), Ok(None));
        // Corrupts the length of the first scheme.
        src[HEAD_LEN + NULL_LEN] = 1;
        QuorumPacket::decode(&mut src, LENGTH_MAX).unwrap_err();
        assert_eq!(decode(&mut src), Ok(None));
    }

    #[test]
    fn consecutive_requests_share_equal_identities() {
        let mut src = BytesMut::new();
        let mut progress = DecoderState::default();
        let mut decoded = |names: &[&str]| {
            let id = |name: &&str| Id {
                scheme: Text::from("sasl"),
                id: Text::from(name.to_string()),
            };
            let ids: Vec<_> = names.iter().map(id).collect();
            ForwardedRequest::put(
                &mut src,
                Zxid::NONE,
                SessionId(1),
                2,
                OpCode::CREATE,
                b"",
                &ids,
            );
            let packet = QuorumPacket::decode_resuming(&mut src, LENGTH_MAX, &mut progress);
            let decoded = packet.unwrap().unwrap().authinfo.unwrap();
            assert_eq!(*decoded, ids);
            decoded
        };
        assert!(Arc::ptr_eq(&decoded(&["ann"]), &decoded(&["ann"])));
        for names in [&["bob"][..], &[], &["bob", "ann"], &["ann"; 100], &["bob"]] {
            decoded(names);
        }
    }

    #[test]
    fn short_learner_info_is_accepted() {
        let info = |data: &[u8]| {
            let packet =
                QuorumPacket::with_data(PacketKind::FOLLOWERINFO, Zxid::ZERO, data.to_vec());
            LearnerInfo::decode(&packet)
        };
        let full = LearnerInfo {
            serverid: ServerId(3),
            protocol_version: PROTOCOL_VERSION,
            config_version: Zxid(9),
        };
        let bytes = full.encode();
        assert_eq!(info(&bytes), Ok(Some(full)));
        let config_version = 0;
        assert_eq!(
            info(&bytes[..12]),
            Ok(Some(LearnerInfo {
                config_version: Zxid(config_version),
                ..full
            }))
        );
        let protocol_version = 0;
        let oldest = LearnerInfo {
            serverid: ServerId(3),
            protocol_version,
            config_version: Zxid(config_version),
        };
        assert_eq!(info(&bytes[..8]), Ok(Some(oldest)));
        assert_eq!(info(&[]), Ok(None));
        for length in [1, 7, 9, 13, 19] {
            info(&bytes[..length]).unwrap_err();
        }
    }

    #[test]
    fn kinds_have_names() {
        assert_eq!(PacketKind::NAMED.len(), 19);
        assert_eq!(
            PacketKind::INFORMANDACTIVATE.to_string(),
            "INFORMANDACTIVATE"
        );
        assert_eq!(PacketKind(40).to_string(), "packet of the unknown type 40");
    }
}

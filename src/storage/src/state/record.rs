//! The encoding of a node in the state: a few varints, then the data.
//!
//! Most nodes are written once and have no children, so their three zxids are equal, both times are
//! equal and all versions are zero. A flag byte says which fields differ, and only those are
//! stored, as deltas. A persistent node with 100 B of data takes about 112 B. This file must not
//! know where records are stored. Corresponds to Java's `DataNode` and `StatPersisted`.

use base::ids::Zxid;
use datatree::tree::stored::StoredNode;
use proto::StatPersisted;

const HAS_DATA: u8 = 1;
const HAS_OWNER: u8 = 2;
const HAS_MZXID: u8 = 4;
const HAS_PZXID: u8 = 8;
const HAS_MTIME: u8 = 16;
const HAS_VERSION: u8 = 32;
const HAS_CVERSION: u8 = 64;
const HAS_AVERSION: u8 = 128;

/// Upper bound on the size of a record without its data: the flags, the owner, and nine varints.
pub(super) const FIELD_BYTES_MAX: usize = 1 + 8 + 9 * 10;

/// Appends the node to `out`.
pub(super) fn encode(node: &StoredNode<'_>, out: &mut Vec<u8>) {
    let stat = &node.stat;
    let flags_at = out.len();
    out.push(0);
    put_signed(out, stat.czxid.0);
    put_signed(out, stat.ctime);
    put_varint(out, u64::from(node.acl));

    if stat.ephemeral_owner != 0 {
        out[flags_at] |= HAS_OWNER;
        // A session id uses its upper bits, so a varint would be longer.
        out.extend_from_slice(&stat.ephemeral_owner.to_be_bytes());
    }

    for (flag, value) in [
        (HAS_MZXID, stat.mzxid.0.wrapping_sub(stat.czxid.0)),
        (HAS_PZXID, stat.pzxid.0.wrapping_sub(stat.czxid.0)),
        (HAS_MTIME, stat.mtime.wrapping_sub(stat.ctime)),
        (HAS_VERSION, stat.version.into()),
        (HAS_CVERSION, stat.cversion.into()),
        (HAS_AVERSION, stat.aversion.into()),
    ] {
        if value != 0 {
            out[flags_at] |= flag;
            put_signed(out, value);
        }
    }

    if let Some(data) = node.data {
        out[flags_at] |= HAS_DATA;
        out.extend_from_slice(data);
    }
}

/// Decodes a node. Returns `None` if the bytes are malformed.
pub(super) fn decode(bytes: &[u8]) -> Option<StoredNode<'_>> {
    let (&flags, mut input) = bytes.split_first()?;
    let czxid = take_signed(&mut input)?;
    let ctime = take_signed(&mut input)?;
    let acl = u32::try_from(take_varint(&mut input)?).ok()?;
    let ephemeral_owner = match flags & HAS_OWNER {
        0 => 0,
        _ => jute::read(&mut input).ok()?,
    };

    let mut next = |flag: u8| match flags & flag {
        0 => Some(0),
        _ => take_signed(&mut input),
    };
    // The fields are read in this order.
    let stat = StatPersisted {
        czxid: Zxid(czxid),
        ctime,
        ephemeral_owner,
        mzxid: Zxid(czxid.wrapping_add(next(HAS_MZXID)?)),
        pzxid: Zxid(czxid.wrapping_add(next(HAS_PZXID)?)),
        mtime: ctime.wrapping_add(next(HAS_MTIME)?),
        version: next(HAS_VERSION)?.try_into().ok()?,
        cversion: next(HAS_CVERSION)?.try_into().ok()?,
        aversion: next(HAS_AVERSION)?.try_into().ok()?,
    };

    let data = (flags & HAS_DATA != 0).then_some(input);
    let is_consumed = data.is_some() || input.is_empty();
    is_consumed.then_some(StoredNode { stat, acl, data })
}

fn put_varint(out: &mut Vec<u8>, mut value: u64) {
    while value >= 0x80 {
        out.push(value as u8 | 0x80);
        value >>= 7;
    }
    out.push(value as u8);
}

/// Zigzag encoding, so that small negative numbers are short too.
fn put_signed(out: &mut Vec<u8>, value: i64) {
    put_varint(out, ((value << 1) ^ (value >> 63)) as u64);
}

fn take_varint(input: &mut &[u8]) -> Option<u64> {
    let mut value = 0u64;
    for shift in (0..64).step_by(7) {
        let (&byte, rest) = input.split_first()?;
        *input = rest;
        let part = u64::from(byte & 0x7f);
        if shift == 63 && part > 1 {
            return None;
        }
        value |= part << shift;
        if byte & 0x80 == 0 {
            return Some(value);
        }
    }
    None
}

fn take_signed(input: &mut &[u8]) -> Option<i64> {
    let value = take_varint(input)?;
    Some((value >> 1) as i64 ^ -((value & 1) as i64))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn encode_decode_round_trips(
            z in any::<[i64; 6]>(), v in any::<[i32; 3]>(), acl in any::<u32>(),
            same in any::<u8>(), data in any::<Option<Vec<u8>>>(),
        ) {
            let stat = StatPersisted {
                czxid: Zxid(z[0]),
                mzxid: if same & 1 == 0 { Zxid(z[0]) } else { Zxid(z[1]) },
                pzxid: if same & 2 == 0 { Zxid(z[0]) } else { Zxid(z[2]) },
                ctime: z[3],
                mtime: if same & 4 == 0 { z[3] } else { z[4] },
                ephemeral_owner: if same & 8 == 0 { 0 } else { z[5] },
                version: v[0], cversion: v[1], aversion: v[2],
            };
            let node = StoredNode { stat, acl, data: data.as_deref() };
            let mut bytes = Vec::new();
            encode(&node, &mut bytes);
            prop_assert_eq!(decode(&bytes), Some(node));
        }

        #[test]
        fn garbage_is_refused_or_read_but_never_panics(bytes in any::<Vec<u8>>()) {
            let _ = decode(&bytes);
        }
    }

    #[test]
    fn a_fresh_leaf_of_100_bytes_costs_at_most_20_more() {
        let data = [7; 100];
        let node = StoredNode {
            stat: StatPersisted {
                czxid: Zxid(1 << 32 | 1_000_000),
                mzxid: Zxid(1 << 32 | 1_000_000),
                pzxid: Zxid(1 << 32 | 1_000_000),
                ctime: 1_700_000_000_000,
                mtime: 1_700_000_000_000,
                ..Default::default()
            },
            acl: 1,
            data: Some(&data),
        };
        let mut bytes = Vec::new();
        encode(&node, &mut bytes);
        assert!(bytes.len() <= 120, "{} bytes", bytes.len());
    }

    #[test]
    fn null_data_and_empty_data_differ() {
        for data in [None, Some(&[][..])] {
            let mut bytes = Vec::new();
            let node = StoredNode {
                data,
                ..StoredNode::default()
            };
            encode(&node, &mut bytes);
            assert_eq!(decode(&bytes).unwrap().data, data);
        }
    }

    #[test]
    fn the_format_on_disk_is_fixed() {
        let stat = StatPersisted {
            czxid: Zxid(1),
            ctime: 2,
            ephemeral_owner: 4,
            mzxid: Zxid(6),
            pzxid: Zxid(7),
            mtime: 9,
            version: 8,
            cversion: 9,
            aversion: -1,
        };
        let acl = 3;
        let data = Some(&b"x"[..]);
        let mut bytes = Vec::new();
        encode(&StoredNode { stat, acl, data }, &mut bytes);
        assert_eq!(
            bytes,
            b"\xff\x02\x04\x03\0\0\0\0\0\0\0\x04\x0a\x0c\x0e\x10\x12\x01x"
        );
    }
}

//! Encodes reply frames: length, header and body.

use base::ids::Zxid;
use datatree::ops::put;
use proto::ErrorCode;
use proto::client::ReplyHeader;

/// The length and the header.
pub const HEAD_BYTES: usize = 20;

/// Appends a reply frame, and returns its size. If `body` returns an error code, the bytes that it
/// wrote are discarded.
#[inline]
pub fn put_reply(
    out: &mut Vec<u8>,
    xid: i32,
    zxid: Zxid,
    body: impl FnOnce(&mut Vec<u8>) -> Result<(), ErrorCode>,
) -> usize {
    // The length and the error code are zero until the body is written.
    let start = out.len();
    let xid = xid.to_be_bytes();
    out.extend_from_slice(&[0, 0, 0, 0, xid[0], xid[1], xid[2], xid[3]]);
    out.extend_from_slice(&zxid.0.to_be_bytes());
    out.extend_from_slice(&[0; 4]);

    if let Err(code) = body(out) {
        out.truncate(start + HEAD_BYTES);
        out[start + 16..].copy_from_slice(&code.0.to_be_bytes());
    }

    let len = (out.len() - start - 4) as u32;
    out[start..start + 4].copy_from_slice(&len.to_be_bytes());
    out.len() - start
}

/// The error of a reply frame.
pub fn error_of(mut reply: &[u8]) -> Option<ErrorCode> {
    let _length: i32 = jute::read(&mut reply).ok()?;
    let header: ReplyHeader = jute::read(&mut reply).ok()?;
    (header.err != ErrorCode::OK).then_some(header.err)
}

/// A reply with only a header.
pub fn header_frame(xid: i32, zxid: Zxid, err: ErrorCode) -> Vec<u8> {
    let mut out = 16i32.to_be_bytes().to_vec();
    put(&mut out, &ReplyHeader { xid, zxid, err });
    out
}

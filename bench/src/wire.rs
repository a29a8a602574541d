//! The requests and replies that the load generator uses, encoded by hand.
//!
//! Encoding must be cheap: requests are appended to a buffer, and only the header and the necessary
//! parts of a reply are read. Knows nothing of sockets or workloads. Deliberately avoids the
//! server's own codec, whose bugs would otherwise go unnoticed here. Corresponds to Java's
//! `org.apache.zookeeper.ZooDefs` and the generated `proto` records.

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};

pub mod op {
    pub const CREATE: i32 = 1;
    pub const DELETE: i32 = 2;
    pub const EXISTS: i32 = 3;
    pub const GET_DATA: i32 = 4;
    pub const SET_DATA: i32 = 5;
    pub const GET_CHILDREN: i32 = 8;
    pub const SYNC: i32 = 9;
    pub const PING: i32 = 11;
    pub const MULTI: i32 = 14;
    pub const AUTH: i32 = 100;
    pub const ADD_WATCH: i32 = 106;
    pub const CREATE_SESSION: i32 = -10;
    pub const CLOSE: i32 = -11;
}

pub mod err {
    pub const NO_NODE: i32 = -101;
    pub const NODE_EXISTS: i32 = -110;
}

pub const XID_NOTIFICATION: i32 = -1;
pub const XID_PING: i32 = -2;
pub const XID_AUTH: i32 = -4;

pub const EPHEMERAL_SEQUENTIAL: i32 = 3;

/// Far longer than any expected reply. A larger length means that framing was lost.
const FRAME_BYTES_MAX: usize = 256 << 20;

pub struct Reply<'a> {
    pub xid: i32,
    pub err: i32,
    pub body: &'a [u8],
}

/// The first complete frame of `buf` and the bytes after it; `None` if the frame is incomplete.
pub fn next_frame(buf: &[u8]) -> Result<Option<(&[u8], &[u8])>> {
    let Some((length, rest)) = buf.split_first_chunk::<4>() else {
        return Ok(None);
    };
    Ok(rest.split_at_checked(frame_length(*length)?))
}

pub fn frame_length(prefix: [u8; 4]) -> Result<usize> {
    let length = u32::from_be_bytes(prefix) as usize;
    ensure!(
        length <= FRAME_BYTES_MAX,
        "the server sent a frame length that is no length"
    );
    Ok(length)
}

pub fn reply(frame: &[u8]) -> Result<Reply<'_>> {
    let Some((header, body)) = frame.split_first_chunk::<16>() else {
        bail!("a reply of {} bytes has no header", frame.len());
    };
    Ok(Reply {
        xid: i32_at(header, 0)?,
        err: i32_at(header, 12)?,
        body,
    })
}

pub fn i32_at(buf: &[u8], at: usize) -> Result<i32> {
    let bytes = buf.get(at..).and_then(|b| b.first_chunk::<4>());
    bytes
        .map(|b| i32::from_be_bytes(*b))
        .context("a reply is too short")
}

/// The string that begins at `at`, and where it ends.
pub fn str_at(buf: &[u8], at: usize) -> Result<(&str, usize)> {
    let length = usize::try_from(i32_at(buf, at)?).context("a null string in a reply")?;
    let start = at + 4;
    let bytes = buf
        .get(start..start.saturating_add(length))
        .context("a reply is too short")?;
    Ok((std::str::from_utf8(bytes)?, start + length))
}

/// The strings of a vector at the beginning of the body (getChildren).
pub fn strings(body: &[u8]) -> Result<Vec<&str>> {
    let mut found = Vec::new();
    let mut at = 4;
    for _ in 0..i32_at(body, 0)? {
        let (s, end) = str_at(body, at)?;
        found.push(s);
        at = end;
    }
    Ok(found)
}

pub fn put_i32(out: &mut Vec<u8>, v: i32) {
    out.extend_from_slice(&v.to_be_bytes());
}

pub fn put_bytes(out: &mut Vec<u8>, v: &[u8]) {
    put_i32(out, v.len() as i32);
    out.extend_from_slice(v);
}

fn frame(out: &mut Vec<u8>, xid: i32, op: i32, body: impl FnOnce(&mut Vec<u8>)) {
    let start = out.len();
    put_i32(out, 0);
    put_i32(out, xid);
    put_i32(out, op);
    body(out);
    let length = (out.len() - start - 4) as i32;
    out[start..start + 4].copy_from_slice(&length.to_be_bytes());
}

pub fn auth(out: &mut Vec<u8>, scheme: &str, secret: &str) {
    frame(out, XID_AUTH, op::AUTH, |out| {
        put_i32(out, 0);
        put_bytes(out, scheme.as_bytes());
        put_bytes(out, secret.as_bytes());
    });
}

/// Request bodies without the header, shared with the operations of a multi.
pub mod body {
    use super::{put_bytes, put_i32};

    pub fn create(out: &mut Vec<u8>, path: &str, data: &[u8], flags: i32) {
        put_bytes(out, path.as_bytes());
        put_bytes(out, data);
        put_i32(out, 1);
        put_i32(out, 31);
        put_bytes(out, b"world");
        put_bytes(out, b"anyone");
        put_i32(out, flags);
    }

    pub fn delete(out: &mut Vec<u8>, path: &str) {
        put_bytes(out, path.as_bytes());
        put_i32(out, -1);
    }

    pub fn set(out: &mut Vec<u8>, path: &str, data: &[u8]) {
        put_bytes(out, path.as_bytes());
        put_bytes(out, data);
        put_i32(out, -1);
    }
}

pub fn create(out: &mut Vec<u8>, xid: i32, path: &str, data: &[u8], flags: i32) {
    frame(out, xid, op::CREATE, |o| body::create(o, path, data, flags));
}

pub fn delete(out: &mut Vec<u8>, xid: i32, path: &str) {
    frame(out, xid, op::DELETE, |o| body::delete(o, path));
}

pub fn set(out: &mut Vec<u8>, xid: i32, path: &str, data: &[u8]) {
    frame(out, xid, op::SET_DATA, |o| body::set(o, path, data));
}

/// getData, exists and getChildren have the same form.
pub fn read(out: &mut Vec<u8>, xid: i32, op: i32, path: &str, watch: bool) {
    frame(out, xid, op, |o| {
        put_bytes(o, path.as_bytes());
        o.push(watch.into());
    });
}

pub fn sync(out: &mut Vec<u8>, xid: i32, path: &str) {
    frame(out, xid, op::SYNC, |o| put_bytes(o, path.as_bytes()));
}

/// Encodes a multi. `parts` writes the operations, each starting with [`multi_part`].
pub fn multi(out: &mut Vec<u8>, xid: i32, parts: impl FnOnce(&mut Vec<u8>)) {
    frame(out, xid, op::MULTI, |o| {
        parts(o);
        multi_header(o, -1, true);
    });
}

/// The header of one part of a multi. Its body follows.
pub fn multi_part(out: &mut Vec<u8>, op: i32) {
    multi_header(out, op, false);
}

fn multi_header(out: &mut Vec<u8>, op: i32, done: bool) {
    put_i32(out, op);
    out.push(done.into());
    put_i32(out, -1);
}

/// The error of a failed multi may be in the reply header, or only in its results.
pub fn multi_error(err: i32, body: &[u8]) -> Result<i32> {
    if err != 0 {
        return Ok(err);
    }
    let kind = i32_at(body, 0)?;
    if kind != -1 {
        return Ok(0);
    }

    // Operations before the failed one report 0, so this finds the first non-zero code.
    let mut at = 0;
    while i32_at(body, at)? == -1 && body.get(at + 4) == Some(&0) {
        let code = i32_at(body, at + 9)?;
        if code != 0 {
            return Ok(code);
        }
        at += 13;
    }
    bail!("a failed multi without an error")
}

pub fn add_persistent_watch(out: &mut Vec<u8>, xid: i32, path: &str) {
    frame(out, xid, op::ADD_WATCH, |o| {
        put_bytes(o, path.as_bytes());
        put_i32(o, 0);
    });
}

pub fn ping(out: &mut Vec<u8>) {
    frame(out, XID_PING, op::PING, |_| ());
}

pub fn close(out: &mut Vec<u8>) {
    frame(out, i32::MAX, op::CLOSE, |_| ());
}

pub fn connect(out: &mut Vec<u8>, timeout: Duration) {
    put_i32(out, 45);
    put_i32(out, 0);
    out.extend_from_slice(&[0; 8]);
    put_i32(out, timeout.as_millis() as i32);
    out.extend_from_slice(&[0; 8]);
    put_bytes(out, &[0; 16]);
    out.push(0);
}

/// Fails if a ConnectResponse has no session timeout, which means that the session was refused.
pub fn check_granted(frame: &[u8]) -> Result<()> {
    ensure!(i32_at(frame, 4)? > 0, "the server refused a new session");
    Ok(())
}

/// An encoded request. Before each use, the xid and the digits at the end of the path are replaced.
pub struct Template {
    bytes: Vec<u8>,
    key_at: usize,
}

pub const KEY_DIGITS: usize = 8;

impl Template {
    /// `encode` receives a path that ends with placeholder digits, whose offset in the frame is
    /// fixed.
    pub fn new(prefix: &str, encode: impl FnOnce(&mut Vec<u8>, &str)) -> Template {
        let path = format!("{prefix}{}", "0".repeat(KEY_DIGITS));
        let mut bytes = Vec::new();
        encode(&mut bytes, &path);
        // 16 bytes for frame length, xid, opcode and path length: every request used here begins
        // with its path.
        Template {
            bytes,
            key_at: 16 + prefix.len(),
        }
    }

    pub fn put(&self, out: &mut Vec<u8>, xid: i32, key: u64) {
        let frame = repeat(out, xid, &self.bytes);
        put_key(frame, self.key_at, key);
    }
}

/// Appends an encoded request with a new xid, and returns the copy.
#[inline]
pub fn repeat<'a>(out: &'a mut Vec<u8>, xid: i32, request: &[u8]) -> &'a mut [u8] {
    let start = out.len();
    out.extend_from_slice(request);
    let frame = &mut out[start..];
    frame[4..8].copy_from_slice(&xid.to_be_bytes());
    frame
}

pub fn put_key(frame: &mut [u8], at: usize, mut key: u64) {
    for digit in frame[at..at + KEY_DIGITS].iter_mut().rev() {
        *digit = b'0' + (key % 10) as u8;
        key /= 10;
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn template_matches_encoder() {
        let template = Template::new("/a/n", |o, path| set(o, 0, path, b"data"));
        let mut made = Vec::new();
        let mut wanted = Vec::new();
        template.put(&mut made, 77, 1234);
        set(&mut wanted, 77, "/a/n00001234", b"data");
        assert_eq!(made, wanted);
    }

    #[test]
    fn only_complete_frames_are_returned() {
        let mut bytes = Vec::new();
        ping(&mut bytes);
        for cut in 0..bytes.len() {
            assert!(next_frame(&bytes[..cut]).unwrap().is_none());
        }
        bytes.push(9);
        let (frame, rest) = next_frame(&bytes).unwrap().unwrap();
        assert_eq!((frame.len(), rest), (8, &[9u8][..]));
        assert!(next_frame(&[0xff; 4]).is_err());
    }

    #[test]
    fn multi_error_is_first_nonzero_result() {
        let mut results = Vec::new();
        for code in [0i32, -101, -2] {
            results.extend_from_slice(&(-1i32).to_be_bytes());
            results.push(0);
            results.extend_from_slice(&code.to_be_bytes());
            results.extend_from_slice(&code.to_be_bytes());
        }
        assert_eq!(multi_error(0, &results).unwrap(), -101);
        assert_eq!(multi_error(-4, &results).unwrap(), -4);
        assert_eq!(multi_error(0, &5i32.to_be_bytes()).unwrap(), 0);
    }
}

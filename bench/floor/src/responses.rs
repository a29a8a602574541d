//! Encodes the frames that a server sends to its clients.

use ferrokeeper_bench::wire::{XID_NOTIFICATION, put_bytes, put_i32};

pub(crate) mod event {
    pub(crate) const DELETED: i32 = 2;
    pub(crate) const DATA_CHANGED: i32 = 3;
}

/// The server's response to a connect request.
pub(crate) fn connect_response(out: &mut Vec<u8>) {
    put_i32(out, 37);
    put_i32(out, 0);
    put_i32(out, 30_000);
    out.extend_from_slice(&[1; 8]);
    put_bytes(out, &[0; 16]);
    out.push(0);
}

/// The server's reply to a request.
pub(crate) fn write_reply(out: &mut Vec<u8>, xid: i32, err: i32, body: impl FnOnce(&mut Vec<u8>)) {
    let start = out.len();
    put_i32(out, 0);
    put_i32(out, xid);
    out.extend_from_slice(&[0; 8]);
    put_i32(out, err);
    body(out);
    let length = (out.len() - start - 4) as i32;
    out[start..start + 4].copy_from_slice(&length.to_be_bytes());
}

/// The server's watch notification.
pub(crate) fn notification(out: &mut Vec<u8>, event: i32, path: &str) {
    const CONNECTED: i32 = 3;
    write_reply(out, XID_NOTIFICATION, 0, |out| {
        put_i32(out, event);
        put_i32(out, CONNECTED);
        put_bytes(out, path.as_bytes());
    });
}

//! ClickHouse's 64-bit xids.

use std::io;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::Waker;

use connection::client::Sink;
use proto::client::{AddWatchRequest, MultiHeader};

use super::*;

fn handshake(wants_compression: bool) -> Vec<u8> {
    let mut bytes = connect();
    bytes[7] = 11;
    bytes.insert(8, wants_compression.into());
    bytes
}

/// An ordinary request frame with another xid.
fn wide(xid: i64, frame: &[u8]) -> Vec<u8> {
    framed(|out| {
        put(out, &xid);
        out.extend_from_slice(&frame[8..]);
    })
}

/// A socket that is full after each `CHUNK_BYTES`, so that sends end at every offset of a frame.
struct SlowWire {
    wire: Wire,
    sends: AtomicUsize,
}

const CHUNK_BYTES: usize = 7;

impl Sink for SlowWire {
    fn try_send(&self, bytes: &[u8], last: bool) -> io::Result<usize> {
        if self.sends.fetch_add(1, Ordering::Relaxed) & 1 == 1 {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        self.wire
            .try_send(&bytes[..bytes.len().min(CHUNK_BYTES)], last)
    }

    fn end(&self) {}
}

fn drain(peer: &Peer) -> Vec<Vec<u8>> {
    peer.client.flush();
    while let Next::SendOn | Next::AwaitWritable = peer.client.next(Waker::noop(), false) {
        peer.client.flush_rest();
    }
    let sent = std::mem::take(&mut *peer.wire.0.lock());
    let mut rest = &sent[..];
    let mut frames = Vec::new();
    while let Some((frame, after)) = jute::frame::split(rest, usize::MAX).unwrap() {
        frames.push(frame.to_vec());
        rest = after;
    }
    assert!(rest.is_empty());
    frames
}

fn xids(frames: &[Vec<u8>]) -> Vec<i64> {
    let xid = |frame: &Vec<u8>| jute::from_slice::<i64>(frame).unwrap();
    frames.iter().map(xid).collect()
}

fn connected(rig: &Rig) -> Peer {
    let wire = Wire::default();
    let remote = "127.0.0.1:1000".parse().unwrap();
    let sink = Box::new(SlowWire {
        wire: wire.clone(),
        sends: AtomicUsize::new(0),
    });
    let connections = &rig.pipeline.connections();
    let client = connections.add(remote, Vec::new(), sink, Arc::default());
    let peer = Peer { client, wire };
    rig.send(&peer, &handshake(false));
    rig.disk();
    let [response] = &drain(&peer)[..] else {
        panic!("expected only the connect response");
    };
    assert_eq!((response.len(), &response[..4]), (37, &[0, 0, 0, 11][..]));
    peer
}

fn set(path: &'static str, data: &[u8]) -> impl serde::Serialize {
    SetDataRequest {
        path: Text::from(path),
        data: Buffer::from(data),
        version: -1,
    }
}

#[test]
fn handshake_waits_for_the_byte_beyond_its_length() {
    let rig = Rig::new();
    let peer = rig.peer();
    let bytes = handshake(false);
    for length in 1..bytes.len() {
        let received = rig.pipeline.receive_unpaced(&peer.client, &bytes[..length]);
        assert_eq!(received.consumed, 0);
        assert!((length + 1..=bytes.len()).contains(&received.wanted));
    }
}

#[test]
fn compression_is_refused() {
    let rig = Rig::new();
    let peer = rig.peer();
    rig.send(&peer, &handshake(true));
    assert_eq!(rig.disk(), 0);
    assert_eq!(peer.client.next(Waker::noop(), false), Next::AwaitEnd);
}

#[test]
fn responses_echo_all_64_bits() {
    let rig = Rig::new();
    let peer = connected(&rig);
    // Low halves that are negative, reserved or equal; and the xid with which ClickHouse closes a
    // session.
    let requests = [
        (1 << 31, create(0, "/a", 0)),
        (0xffff_ffff, get(0, "/a")),
        (0xffff_fffe, delete(0, "/a")),
        (-2, ping()),
        (5 << 32, get(0, "/a")),
        (4 << 32, get(0, "/")),
        (i64::MAX, close(0)),
    ];
    for (xid, frame) in &requests {
        rig.send(&peer, &wide(*xid, frame));
    }
    rig.disk();
    assert_eq!(xids(&drain(&peer)), requests.map(|(xid, _)| xid));
}

#[test]
fn oversized_request_gets_its_error() {
    let rig = Rig::new();
    let peer = connected(&rig);
    let oversized = request(0, OpCode::SET_DATA, &set("/a", &vec![0; 2 << 20]));
    rig.send(&peer, &wide(0x1_ffff_ffff, &oversized));
    rig.send(&peer, &wide(2 << 32, &get(0, "/")));
    let frames = drain(&peer);
    assert_eq!(xids(&frames), [0x1_ffff_ffff, 2 << 32]);
    assert_eq!(frames[0][16..], ErrorCode::BAD_ARGUMENTS.0.to_be_bytes());
}

/// Large values and the events of a large transaction are shared among connections.
#[test]
fn output_differs_only_in_the_xids() {
    let rig = Rig::new();
    let peer = connected(&rig);
    let writer = rig.connected();
    let others: Vec<_> = (0..20).map(|_| rig.connected()).collect();
    rig.send(&writer, &create(1, "/a", 0));
    rig.send(
        &writer,
        &request(2, OpCode::SET_DATA, &set("/a", &[7; 40_000])),
    );
    rig.disk();
    let send_all = |xid: i32, frame: Vec<u8>| {
        rig.send(&peer, &wide(xid.into(), &frame));
        peer.client.flush();
        for other in &others {
            rig.send(other, &frame);
        }
    };
    let path = Text::from("/a");
    let mode = 0;
    send_all(
        1,
        request(1, OpCode::ADD_WATCH, &AddWatchRequest { path, mode }),
    );
    send_all(2, get(2, "/a"));
    send_all(3, get(3, "/a"));
    let multi = framed(|out| {
        let op = OpCode::MULTI;
        put(out, &RequestHeader { xid: 3, op });
        for _ in 0..5000 {
            put(out, &MultiHeader::request(OpCode::SET_DATA));
            put(out, &set("/a", b"y"));
        }
        put(out, &MultiHeader::END);
    });
    rig.send(&writer, &multi);
    rig.disk();
    send_all(4, get(4, "/a"));

    let widen =
        |frame: Vec<u8>| [&[if frame[0] == 0xff { 0xff } else { 0 }; 4], &frame[..]].concat();
    let expected: Vec<_> = drain(&others[0]).into_iter().map(widen).collect();
    assert_eq!(expected.len(), 5004);
    assert!(drain(&peer) == expected);
}

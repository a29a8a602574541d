//! A packet capture for `ferrokeeper trial`. Each response belongs to its request, no byte is
//! delivered twice, and each connection's last message closes it.

use std::collections::BTreeSet;

use capture::{Connections, Content, Message, Packets, Port};
use etherparse::PacketBuilder;

const SERVER: u16 = 2181;
const CLIENT: u16 = 50_000;

pub(crate) fn run(input: &[u8]) {
    let messages = read(input);
    let mut closed = BTreeSet::new();
    let mut bytes = 0;
    for message in &messages {
        assert!(!closed.contains(&message.conn));
        match &message.content {
            Content::Exchange(exchange) => {
                assert_eq!(exchange.request.xid, exchange.response.xid);
                bytes += exchange.request_body.len() + exchange.response_body.len();
            }
            Content::Closed => assert!(closed.insert(message.conn)),
            _ => {}
        }
    }
    assert!(bytes <= input.len());
    assert!(
        messages
            .iter()
            .all(|message| closed.contains(&message.conn))
    );
}

fn read(input: &[u8]) -> Vec<Message> {
    let mut messages = Vec::new();
    let mut connections = Connections::new([(SERVER, Port::Plain)].into());
    if let Ok(mut packets) = Packets::new(input) {
        while let Ok(Some(segment)) = packets.next_segment() {
            connections.push(&segment, &mut messages);
        }
    }
    connections.finish(&mut messages);
    messages
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let words = |words: &[u32]| Vec::from_iter(words.iter().flat_map(|word| word.to_le_bytes()));
    let mut pcap = words(&[0xa1b2_c3d4, 0x4_0002, 0, 0, 1 << 18, 1]);
    let mut pcapng = words(&[0x0a0d_0d0a, 28, 0x1a2b_3c4d, 1, !0, !0, 28, 1, 20, 1, 0, 20]);
    for mut packet in conversation() {
        packet.resize(packet.len().next_multiple_of(4), 0);
        let len = packet.len() as u32;
        pcap.extend([words(&[0, 0, len, len]), packet.clone()].concat());
        pcapng.extend(
            [
                words(&[6, len + 32, 0, 0, 0, len, len]),
                packet,
                words(&[len + 32]),
            ]
            .concat(),
        );
    }
    let seeds = vec![pcap, pcapng];
    assert!(seeds.iter().all(|seed| {
        read(seed)
            .iter()
            .any(|message| matches!(message.content, Content::Exchange(_)))
    }));
    seeds
}

/// The two SYNs, a handshake, two requests, an event and two responses.
fn conversation() -> [Vec<u8>; 7] {
    [
        packet(CLIENT, 0, &[]),
        packet(SERVER, 0, &[]),
        packet(CLIENT, 1, &[28, 0, 0, 0, 4000, 0, 0, 0]),
        packet(SERVER, 1, &[20, 0, 4000, 0, 1, 0]),
        packet(CLIENT, 33, &[12, 1, 9, 0, 8, -2, 11]),
        packet(SERVER, 25, &[28, -1, -1, -1, 0, 3, 3, 0]),
        packet(SERVER, 57, &[20, 1, 0, 1, 0, 0, 16, -2, 0, 1, 0]),
    ]
}

fn packet(from: u16, sequence: u32, payload: &[i32]) -> Vec<u8> {
    let to = if from == CLIENT { SERVER } else { CLIENT };
    let tcp = PacketBuilder::ethernet2([0; 6], [0; 6])
        .ipv4([1; 4], [1; 4], 64)
        .tcp(from, to, sequence, 0);
    let tcp = if sequence == 0 { tcp.syn() } else { tcp.ack(1) };
    let payload = Vec::from_iter(payload.iter().flat_map(|word| word.to_be_bytes()));
    let mut packet = Vec::new();
    tcp.write(&mut packet, &payload).expect("a small packet");
    packet
}

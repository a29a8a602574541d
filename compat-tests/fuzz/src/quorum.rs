//! However a stream is chunked, it yields the same quorum packets, and no payload makes a decoder
//! panic.

use base::ids::Zxid;
use bytes::BytesMut;
use proto::additions::hand_over::HandOverMessage;
use proto::additions::lease::{Lease, SessionUpdate};
use proto::additions::piggyback::{EnsembleFeatures, LearnerFeatures, Revalidate};
use proto::additions::trailer::GreetingTrailer;
use proto::additions::tree_check::TreeCheck;
use proto::quorum::{
    DecoderState, ForwardedRequest, LearnerInfo, PacketKind, QuorumPacket, Revalidated, Touch,
};

const LENGTH_MAX: usize = 1024;

/// The packets of `stream` if it arrives in pieces of `piece_len` bytes, and whether an error ended
/// them.
fn receive(stream: &[u8], piece_len: usize) -> (Vec<QuorumPacket>, bool) {
    let mut received = BytesMut::new();
    let mut progress = DecoderState::default();
    let mut packets = Vec::new();
    for piece in stream.chunks(piece_len.max(1)) {
        received.extend_from_slice(piece);
        loop {
            match QuorumPacket::decode_resuming(&mut received, LENGTH_MAX, &mut progress) {
                Ok(Some(packet)) => packets.push(packet),
                Ok(None) => break,
                Err(_) => return (packets, true),
            }
        }
    }
    (packets, false)
}

pub(crate) fn run(input: &[u8]) {
    let Some((&piece_len, stream)) = input.split_first() else {
        return;
    };
    let whole = receive(stream, stream.len());
    assert_eq!(receive(stream, piece_len.into()), whole);
    for packet in &whole.0 {
        let _ = packet.trailer::<GreetingTrailer>();
        let _ = packet.number();
        let _ = packet.designated_leader();
        let _ = LearnerInfo::decode(packet);
        let _ = ForwardedRequest::op_of(packet);
        let _ = ForwardedRequest::decode(packet);
        let _ = Touch::decode_all(packet);
        let _ = Touch::decode_one(packet);
        let _ = Revalidate::from_packet(packet);
        let _ = LearnerFeatures::of(packet);
        let _ = EnsembleFeatures::of(packet);
        let _ = Revalidated::decode(packet);
        let _ = HandOverMessage::from_packet(packet);
        let _ = Lease::from_packet(packet);
        let _ = SessionUpdate::from_packet(packet);
        let _ = TreeCheck::from_packet(packet);
    }
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let kinds = PacketKind::NAMED
        .iter()
        .chain(PacketKind::ADDED)
        .map(|(kind, _)| *kind);
    let mut packets: Vec<_> = kinds
        .map(|kind| QuorumPacket::with_data(kind, Zxid(1), vec![1; 24]))
        .collect();
    packets.extend([
        QuorumPacket::new(PacketKind::PING, Zxid(1)).with_trailer(&crate::election::trailer()),
        TreeCheck::Request.to_packet(Zxid(1)),
        SessionUpdate::default().to_packet(),
    ]);
    let seed = |packet: &QuorumPacket| {
        let mut input = BytesMut::from(&[3][..]);
        packet.encode(&mut input);
        packet.encode(&mut input);
        input.to_vec()
    };
    packets.iter().map(seed).collect()
}

//! Golden bytes, on which other releases depend. The trailer's text is in `trailer`.

#![allow(clippy::unwrap_used)]

use base::ids::{ServerId, SessionId, Zxid};
use bytes::BytesMut;

use super::admin::*;
use super::drain::*;
use super::hand_over::*;
use super::lease::*;
use super::piggyback::*;
use super::reads::*;
use super::trailer::MemberSummary;
use super::tree_check::*;
use super::*;
use crate::Text;
use crate::quorum::{ForwardedRequest, LearnerInfo, QuorumPacket, Touch};

const TOUCH: Touch = Touch {
    session_id: SessionId(1),
    timeout_ms: 2,
};

/// `golden` lists the fields in hexadecimal. `2a/4` stands for `0000002a`.
#[track_caller]
fn assert_bytes(bytes: &[u8], golden: &str) {
    let padded = |field: &str| {
        let (digits, width) = field.split_once('/').unwrap_or((field, "0"));
        format!("{digits:0>0$}", 2 * width.parse::<usize>().unwrap())
    };
    let actual: Vec<_> = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
    assert_eq!(
        actual.concat(),
        golden.split(' ').map(padded).collect::<String>()
    );
}

#[track_caller]
fn assert_packet(packet: &QuorumPacket, (name, number): (&str, i32), golden: &str) {
    assert_eq!((packet.kind.name(), packet.kind.0), (Some(name), number));
    assert_bytes(packet.data_or_empty(), golden);
}

#[track_caller]
fn assert_record(record: impl serde::Serialize, golden: &str) {
    assert_bytes(&jute::to_vec(&record).unwrap(), golden);
}

#[test]
fn tree_check() {
    let tally = |quorum| TreeCheck::Tally(Tally { sender: 7, quorum });
    for (check, golden) in [
        (TreeCheck::Request, "00"),
        (TreeCheck::Response(u64::MAX), "01 ffffffffffffffff"),
        (tally(None), "02 7/8"),
        (tally(Some(0)), "02 7/8 0/8"),
    ] {
        assert_packet(&check.to_packet(Zxid(5)), ("TREECHECK", 1000), golden);
        assert_eq!(
            TreeCheck::from_packet(&check.to_packet(Zxid(5))),
            Some(check)
        );
    }
}

#[test]
fn hand_over() {
    let why = Refusal::LAGS;
    let ticket = 9;
    let request = |to| HandOverMessage::Request { to, ticket };
    for (message, golden) in [
        (request(None), "0/8 ffffffffffffffff 9/8"),
        (request(Some(ServerId(0))), "0/8 0/8 9/8"),
        (HandOverMessage::Refused { why, ticket }, "1/8 8/8 9/8"),
        (HandOverMessage::Offer(5), "2/8 5/8 0/8"),
        (HandOverMessage::Accept(6), "3/8 6/8 0/8"),
        (HandOverMessage::Designate(ServerId(7)), "4/8 7/8 0/8"),
        (HandOverMessage::Stopping, "5/8 0/8 0/8"),
    ] {
        let packet = message.to_packet();
        assert_packet(&packet, ("HANDOVER", 1001), golden);
        assert_eq!(HandOverMessage::from_packet(&packet), Some(message));
    }
}

#[test]
fn lease() {
    let lease = Lease {
        interval_ms: 1,
        responses: 2,
        is_mixed: true,
    };
    let mut packet = lease.to_packet();
    assert_packet(&packet, ("LEASE", 1010), "1/8 2/8 1/1");
    packet.append(&"a field of a later release");
    assert_eq!(Lease::from_packet(&packet), Some(lease));
}

#[test]
fn sessions() {
    let update = SessionUpdate {
        touched: vec![TOUCH],
        silences: Some(vec![Silence {
            session_id: SessionId(3),
            silent_ms: 4,
        }]),
        observers: vec![ReportAge {
            lessee: Lessee(5),
            asked_ms: 6,
            arrived_ms: 7,
        }],
        ages_ms: jute::Trailing(Some(vec![8])),
        part: jute::Trailing(Some(IdRange {
            first: SessionId(2),
            last: SessionId(3),
        })),
    };
    for (update, golden) in [
        (
            update,
            "1/4 1/8 2/4 1/4 3/8 4/4 1/4 5/8 6/4 7/4 1/4 8/4 2/8 3/8",
        ),
        (SessionUpdate::default(), "0/4 ffffffff 0/4"),
    ] {
        assert_packet(&update.to_packet(), ("SESSIONS", 1011), golden);
        assert_eq!(
            SessionUpdate::from_packet(&update.to_packet()),
            Some(update)
        );
    }
}

#[test]
fn malformed_data_is_ignored() {
    let packet = |data: &[u8]| QuorumPacket::with_data(PacketKind(0), Zxid::NONE, data.to_vec());
    for data in [&[][..], &[0; 23], &[9; 24]] {
        assert_eq!(HandOverMessage::from_packet(&packet(data)), None);
    }
    for data in [&[][..], &[1, 1, 2], &[2], &[9; 17]] {
        assert_eq!(TreeCheck::from_packet(&packet(data)), None);
    }
    assert_eq!(Lease::from_packet(&packet(&[9; 15])), None);
}

#[test]
fn features() {
    let learner = LearnerFeatures {
        has_extensions: true,
        has_ttl: false,
        tree_bytes_max: 3,
    };
    let mut packet = QuorumPacket::with_data(
        PacketKind::FOLLOWERINFO,
        Zxid::ZERO,
        vec![0; LearnerInfo::LEN],
    );
    assert_eq!(LearnerFeatures::of(&packet), None);
    packet.append(&learner);
    assert_bytes(packet.data_or_empty(), "0/20 01 00 3/8");
    assert_eq!(LearnerFeatures::of(&packet), Some(learner));

    let ensemble = EnsembleFeatures {
        reach: 2,
        all_have_ttl: true,
        window_bytes: 3,
    };
    assert_record(ensemble, "02 01 3/8");

    let observer = (ServerId(4), Support::ExtensionsAndTtl);
    let entry = Support::to_entry(observer);
    assert_record(&entry, "1/4 32 1/4 34");
    assert_eq!(Support::from_entry(&entry), Some(observer));
}

#[test]
fn other_bytes_in_javas_packets() {
    for (server_byte, applied, golden) in [
        (None, None, "1/8 2/4"),
        (Some(3), None, "1/8 2/4 03"),
        (Some(3), Some(Zxid(4)), "1/8 2/4 03 4/8"),
    ] {
        let record = Revalidate {
            touch: TOUCH,
            server_byte,
            applied,
        };
        assert_packet(&record.to_packet(), ("REVALIDATE", 6), golden);
        assert_eq!(Revalidate::from_packet(&record.to_packet()), Ok(record));
    }
    let contested = Contested {
        session_id: SessionId(1),
    };
    assert_packet(&contested.to_packet(), ("REVALIDATE", 6), "1/8 02");
    assert_eq!(
        Contested::from_packet(&contested.to_packet()),
        Some(contested)
    );

    let ends = EpochEnds(vec![Zxid(2), Zxid(1)]);
    assert_bytes(&ends.encode(), "464b6565 2/8 1/8");

    let ping =
        QuorumPacket::new(PacketKind::PING, Zxid::ZERO).with_trailer(&MemberSummary::default());
    assert_record(ping.ids(), "1/4 b/4 666572726f6b6565706572 0/4");

    let mut request = BytesMut::new();
    ForwardedRequest::put(
        &mut request,
        Zxid(7),
        SessionId(3),
        4,
        OpCode::DELETE,
        &[],
        &[],
    );
    assert_bytes(&request, "1/4 7/8 10/4 3/8 4/4 2/4 0/4");
}

#[test]
fn requests_of_tools() {
    let path = Text::from("/");
    let after = Text::from("a");
    let limit = 3;
    let page = GetChildrenPageRequest { path, after, limit };
    assert_record(
        (OpCode::GET_CHILDREN_PAGE, page),
        "2329/4 1/4 2f 1/4 61 3/4",
    );
    assert_record(SHOW_KIND, "73686f776b696e64");
    let hand_over = HandOverRequest {
        begins: true,
        to: ServerId(2),
    };
    assert_record((OpCode::HAND_OVER, hand_over), "232a/4 01 2/8");
    let drain = DrainRequest {
        is_drained: true,
        close_max: 2,
    };
    assert_record(
        (OpCode::ADMIN, AdminCommand::DRAIN, drain),
        "232b/4 3/4 01 2/4",
    );
    let raise = super::raise::RaiseRequest {
        path: Text::from("/"),
        expected: super::raise::Versions {
            czxid: Zxid(3),
            version: 4,
            aversion: 5,
        },
        number: super::raise::Number::AclVersion,
        target: 6,
    };
    assert_record((OpCode::RAISE, raise), "232c/4 1/4 2f 3/8 4/4 5/4 2/4 6/8");
}

//! Messages between servers encode to the same bytes as in Java.

use base::ids::{Epoch, ServerId, Zxid};
use bytes::BytesMut;
use proto::election::{Greeting, GreetingVersion, Notification, PeerState};
use proto::quorum::{PacketKind, QuorumPacket};
use proto::{Buffer, Id};
use serde::Deserialize;

use crate::fill;
use crate::golden::{GOLDEN, Variant, golden, hex};

/// A quorum packet with the schema's fields, to be filled with the values that `Golden.java` uses.
#[derive(Deserialize)]
struct SchemaPacket {
    kind: i32,
    zxid: i64,
    #[serde(borrow = "'static")]
    data: Buffer<'static>,
    #[serde(borrow = "'static")]
    authinfo: Option<Vec<Id<'static>>>,
}

#[test]
fn quorum_packets() {
    for name in ["filled", "empty", "null"] {
        let bytes = &golden()[&("QuorumPacket", name)];
        let mut source = Variant {
            name,
            null_as_empty: false,
        };
        let schema: SchemaPacket = fill::record("QuorumPacket", &mut source);
        let expected = QuorumPacket {
            kind: PacketKind(schema.kind),
            zxid: Zxid(schema.zxid),
            data: schema
                .data
                .into_inner()
                .map(|data| data.into_owned().into()),
            authinfo: schema.authinfo.map(Into::into),
        };
        let mut encoded = BytesMut::new();
        expected.encode(&mut encoded);
        assert_eq!(encoded[..], bytes[..], "{name}");
        let decoded = QuorumPacket::decode(&mut encoded, 100);
        assert_eq!(decoded, Ok(Some(expected)), "{name}");
        assert!(encoded.is_empty(), "{name}");
    }
}

fn lines(kind: &str) -> impl Iterator<Item = Vec<&'static str>> {
    let lines = GOLDEN
        .lines()
        .map(|line| line.split(' ').collect::<Vec<_>>());
    let kind = kind.to_owned();
    lines.filter(move |words| words[0] == kind)
}

#[test]
fn greetings() {
    let mut compared = 0;
    for words in lines("greeting") {
        let first = "127.0.0.1:3888".to_owned();
        let (version, addresses) = match words[1] {
            "V1" => (GreetingVersion::V1, vec![first]),
            _ => (
                GreetingVersion::V2,
                vec![first, "[0:0:0:0:0:0:0:1]:3889".to_owned()],
            ),
        };
        let server_id = ServerId(words[2].parse().unwrap());
        let expected = Greeting {
            server_id,
            addresses,
            version,
        };
        let bytes = hex(words[3]);
        let mut encoded = BytesMut::new();
        expected.encode(&mut encoded);
        assert_eq!(encoded[..], bytes[..], "{}", words[1]);
        assert_eq!(Greeting::decode(&mut encoded), Ok(Some(expected)));
        compared += 1;
    }
    assert_eq!(compared, 2);
}

#[test]
fn notifications() {
    let current = Notification {
        state: PeerState::Following,
        leader: ServerId(3),
        zxid: Zxid(0x2_0000_0005),
        election_epoch: 9,
        peer_epoch: Epoch(4),
        version: Notification::VERSION,
        config: Some("server.1=h:1:2:participant\nversion=0".into()),
        trailer: None,
    };
    let mut compared = 0;
    for words in lines("notification") {
        let bytes = hex(words[2]);
        let expected = match words[1] {
            "current" => current.clone(),
            // From a release that sends 40 bytes. The last four are ignored.
            "old" => Notification {
                state: PeerState::Leading,
                version: 0,
                config: None,
                ..current.clone()
            },
            _ => Notification {
                state: PeerState::Looking,
                leader: ServerId(i64::MIN),
                zxid: Zxid(i64::MIN),
                election_epoch: 1,
                peer_epoch: Epoch(i64::MIN),
                config: Some("".into()),
                ..current.clone()
            },
        };
        assert_eq!(
            Notification::decode(&bytes).as_ref(),
            Ok(&expected),
            "{}",
            words[1]
        );
        if expected.config.is_some() {
            let mut encoded = BytesMut::new();
            expected.encode(&mut encoded);
            assert_eq!(encoded[..], bytes[..], "{}", words[1]);
        }
        compared += 1;
    }
    assert_eq!(compared, 3);
}

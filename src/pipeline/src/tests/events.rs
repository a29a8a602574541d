//! Batched watch events: those of one group, and thousands from one transaction to many
//! connections.

use std::task::Waker;

use base::ids::Zxid;
use datatree::auth::perm;
use proto::client::{AddWatchRequest, MultiHeader, SetWatches, WatcherEvent};

use super::*;

const PERSISTENT: i32 = 0;
const RECURSIVE: i32 = 1;

fn watching(rig: &Rig, path: &'static str, mode: i32) -> Peer {
    let peer = rig.connected();
    let path = Text::from(path);
    let watch = AddWatchRequest { path, mode };
    rig.send(&peer, &request(1, OpCode::ADD_WATCH, &watch));
    assert_eq!(rig.answers(&peer), [(1, OK)]);
    peer
}

/// A multi of `count` setData operations that cycles through `paths`.
fn sets(xid: i32, paths: &[&'static str], count: usize) -> Vec<u8> {
    framed(|out| {
        let op = OpCode::MULTI;
        put(out, &RequestHeader { xid, op });
        for path in paths.iter().cycle().take(count) {
            put(out, &MultiHeader::request(OpCode::SET_DATA));
            let set = SetDataRequest {
                path: Text::from(*path),
                data: Buffer::from(b"y"),
                version: -1,
            };
            put(out, &set);
        }
        put(out, &MultiHeader::END);
    })
}

/// Drains the output. Returns its size and the path of each event, with "" for a response.
fn told(peer: &Peer) -> (usize, Vec<String>) {
    peer.client.flush();
    while peer.client.next(Waker::noop(), false) == Next::SendOn {
        peer.client.flush();
    }
    let sent = std::mem::take(&mut *peer.wire.0.lock());
    let mut rest = &sent[..];
    let mut told = Vec::new();
    while let Some((mut frame, after)) = jute::frame::split(rest, usize::MAX).unwrap() {
        let header: ReplyHeader = jute::read(&mut frame).unwrap();
        told.push(match header.xid {
            -1 => {
                let event: WatcherEvent<'_> = jute::read(&mut frame).unwrap();
                event.path.or_empty().to_owned()
            }
            _ => String::new(),
        });
        rest = after;
    }
    (sent.len(), told)
}

#[test]
fn batched_events_precede_later_responses() {
    let rig = Rig::new();
    let writer = rig.connected();
    rig.send(&writer, &create(1, "/a", 0));
    rig.disk();
    let [one, other] = [(); 2].map(|()| watching(&rig, "/a", PERSISTENT));
    for (xid, peer) in (2..).zip([&writer, &writer, &one, &writer]) {
        rig.send(peer, &sets(xid, &["/a"], 1));
    }
    assert_eq!(rig.disk(), 4);
    assert_eq!(told(&one).1, ["/a", "/a", "/a", "", "/a"]);
    assert_eq!(told(&other).1, ["/a"; 4]);
}

#[test]
fn many_events_are_shared_between_connections() {
    let rig = Rig::new();
    let writer = rig.connected();
    for path in ["/a", "/b", "/c"] {
        rig.send(&writer, &create(1, path, 0));
    }
    let only = |perms, scheme, id| {
        let scheme = Text::from(scheme);
        let id = Text::from(id);
        let id = Id { scheme, id };
        Some(vec![Acl { perms, id }])
    };
    let lists = [
        ("/b", only(perm::ALL, "ip", "127.0.0.1")),
        ("/c", only(perm::WRITE, "world", "anyone")),
    ];
    for (path, acl) in lists {
        let path = Text::from(path);
        let version = -1;
        let set = SetAclRequest { path, acl, version };
        rig.send(&writer, &request(1, OpCode::SET_ACL, &set));
    }
    rig.disk();
    let all: Vec<Peer> = (0..40).map(|_| watching(&rig, "/", RECURSIVE)).collect();
    let one = watching(&rig, "/a", PERSISTENT);
    rig.send(&writer, &sets(2, &["/a", "/b", "/c"], 3000));
    rig.disk();
    rig.send(&all[0], &get(2, "/a"));
    let copied = |peer: &Peer| peer.client.state().output.own_bytes();
    let copied: usize = all.iter().map(copied).sum();

    let mut sent = 0;
    let events = ["/a", "/b"].repeat(1000);
    for (n, peer) in all.iter().enumerate() {
        let (bytes, mut told) = told(peer);
        sent += bytes;
        if n == 0 {
            assert_eq!(told.pop().as_deref(), Some(""), "the answer comes last");
        }
        assert_eq!(told, events);
    }
    assert!(copied < sent / 3, "{copied} of {sent} bytes");
    assert_eq!(told(&one).1, ["/a"].repeat(1000));
}

const ABOVE: [&str; 10] = ["/0", "/1", "/2", "/3", "/4", "/5", "/6", "/7", "/8", "/9"];
const BELOW: [&str; 10] = [
    "/0/x", "/1/x", "/2/x", "/3/x", "/4/x", "/5/x", "/6/x", "/7/x", "/8/x", "/9/x",
];

/// Each change has a different audience than the previous one.
#[test]
fn overlapping_audiences_receive_all_events() {
    let rig = Rig::new();
    let writer = rig.connected();
    for path in ABOVE.into_iter().chain(BELOW) {
        rig.send(&writer, &create(1, path, 0));
    }
    rig.disk();
    let some = ABOVE.map(|path| watching(&rig, path, RECURSIVE));
    let one = watching(&rig, "/3/x", PERSISTENT);
    let all: Vec<Peer> = (0..400).map(|_| watching(&rig, "/", RECURSIVE)).collect();
    rig.send(&writer, &sets(2, &BELOW, 6000));
    rig.disk();
    assert!(all.iter().all(|peer| peer.client.state().is_open()));
    for peer in &all[..5] {
        assert_eq!(told(peer).1, BELOW.repeat(600));
    }
    for (peer, below) in some.iter().zip(BELOW) {
        assert_eq!(told(peer).1, [below].repeat(600));
    }
    assert_eq!(told(&one).1, ["/3/x"].repeat(600));
}

/// The recipients must be computed separately for each of many long ACLs.
#[test]
fn watchers_are_disconnected_when_dispatch_limit_is_exceeded() {
    let rig = Rig::new();
    let writer = rig.connected();
    for (n, path) in ABOVE.into_iter().enumerate() {
        rig.send(&writer, &create(1, path, 0));
        let ids = (0..1000).map(|id| format!("10.{n}.{}.{}", id / 250, id % 250));
        let ids = ["127.0.0.1".to_owned()].into_iter().chain(ids);
        let entries = ids.map(|id| Acl {
            perms: perm::ALL,
            id: Id {
                scheme: Text::from("ip"),
                id: Text::from(id),
            },
        });
        let set = SetAclRequest {
            path: Text::from(path),
            acl: Some(entries.collect()),
            version: -1,
        };
        rig.send(&writer, &request(1, OpCode::SET_ACL, &set));
    }
    rig.send(&writer, &create(1, "/open", 0));
    rig.disk();
    rig.answers(&writer);
    let one = watching(&rig, "/0", PERSISTENT);
    let all: Vec<Peer> = (0..2000).map(|_| watching(&rig, "/", RECURSIVE)).collect();
    // The first events are copied to each connection.
    let paths = [&["/open"; 10][..], &ABOVE].concat();
    rig.send(&writer, &sets(2, &paths, paths.len()));
    rig.disk();
    assert!(all.iter().all(|peer| !peer.client.state().is_open()));
    assert_eq!(rig.answers(&writer), [(2, OK)]);
    assert_eq!(told(&one).1, ["/0"]);
}

/// Creates "/a" with an ACL whose single entry is slow to parse.
fn with_long_entry(rig: &Rig) -> Peer {
    let peer = rig.connected();
    let id = Id {
        scheme: Text::from("ip"),
        id: Text::from(format!("{}127.0.0.1", "0".repeat(900_000))),
    };
    let set = SetAclRequest {
        path: Text::from("/a"),
        acl: Some(vec![Acl {
            perms: perm::ALL,
            id,
        }]),
        version: -1,
    };
    rig.send(&peer, &create(1, "/a", 0));
    rig.send(&peer, &request(2, OpCode::SET_ACL, &set));
    rig.disk();
    assert_eq!(rig.answers(&peer), [(1, OK), (2, OK)]);
    peer
}

#[test]
fn long_acl_entry_is_charged_as_many() {
    let rig = Rig::new();
    let peer = with_long_entry(&rig);
    rig.send(
        &peer,
        &[sets(3, &["/a"], 2), sets(4, &["/a"], 100)].concat(),
    );
    rig.disk();
    assert_eq!(
        rig.answers(&peer),
        [(3, OK), (4, ErrorCode::MARSHALLING_ERROR.0)]
    );
}

#[test]
fn events_with_long_paths_are_shared_between_connections() {
    let rig = Rig::new();
    let writer = rig.connected();
    let path: &str = format!("/{}", "x".repeat(100_000)).leak();
    rig.send(&writer, &create(1, path, 0));
    rig.disk();
    let all: Vec<Peer> = (0..100).map(|_| watching(&rig, "/", RECURSIVE)).collect();
    rig.send(&writer, &sets(2, &[path], 4));
    rig.disk();
    let copied = all
        .iter()
        .map(|peer| peer.client.state().output.own_bytes());
    assert!(copied.sum::<usize>() < 1 << 20);
    assert_eq!(told(&all[0]).1, [path; 4]);
}

#[test]
fn too_expensive_set_watches_closes_connection() {
    let rig = Rig::new();
    let peer = with_long_entry(&rig);
    let watches = SetWatches {
        relative_zxid: Zxid::ZERO,
        data_watches: Some(vec![Text::from("/a"); 2000]),
        exist_watches: Some(vec![Text::from("/b")]),
        child_watches: Some(Vec::new()),
    };
    rig.send(&peer, &request(-8, OpCode::SET_WATCHES, &watches));
    assert!(!peer.client.state().is_open());
    assert_eq!(told(&peer).1.last().unwrap(), "/a");
}

//! Permissions: which operations and watch events a connection is allowed.

use base::ids::Zxid;
use proto::additions::reads::{GetChildrenPageRequest, GetChildrenPageResponse};
use proto::client::{AddWatchRequest, AuthPacket, MultiHeader, SetWatches, WatcherEvent};

use super::*;

#[test]
fn set_watches_fires_only_for_readable_znodes() {
    let rig = Rig::new();
    let owner = rig.connected();
    for (xid, path) in [(1, "/open"), (2, "/closed")] {
        rig.send(&owner, &create(xid, path, 0));
    }
    rig.send(&owner, &closed_to_all(3, "/closed"));
    rig.disk();
    let peer = rig.connected();
    let paths = ["/open", "/closed", "/gone"].map(Text::from);
    let watches = SetWatches {
        relative_zxid: Zxid::ZERO,
        data_watches: Some(paths.to_vec()),
        exist_watches: Some(paths.to_vec()),
        child_watches: Some(paths.to_vec()),
    };
    rig.send(&peer, &request(-8, OpCode::SET_WATCHES, &watches));
    let told = rig.answers(&peer);
    let notifications = told.iter().filter(|(xid, _)| *xid == -1).count();
    // Three for the readable znode, and two for the missing one.
    assert_eq!((notifications, told.last()), (5, Some(&(-8, OK))));
}

#[test]
fn x509_auth_requires_client_certificate() {
    let rig = Rig::new();
    let shown = rig.connected();
    let other = rig.connected();
    let ids = rig.pipeline.context().rules.providers.x509_ids("CN=a");
    assert!(shown.client.state().try_add_ids(&ids));
    for (peer, error) in [(shown, ErrorCode::OK), (other, ErrorCode::AUTH_FAILED)] {
        let before = peer.client.ids();
        rig.send(&peer, &request(-4, OpCode::AUTH, &(0, "x509", "CN=b")));
        assert_eq!(rig.answers(&peer), [(-4, error.0)]);
        assert_eq!(peer.client.ids(), before);
    }
}

#[test]
fn events_respect_acls_with_many_identities() {
    let rig = Rig::new();
    let peers = [rig.connected(), rig.connected()];
    for (peer, first) in peers.iter().zip([0, 100]) {
        for user in first..first + 20 {
            let credentials = format!("{user}:secret");
            let packet = AuthPacket {
                kind: 0,
                scheme: Text::from("digest"),
                auth: Buffer::from(credentials.as_bytes()),
            };
            rig.send(peer, &request(-4, OpCode::AUTH, &packet));
        }
    }
    let [owner, stranger] = &peers;
    let only_mine = SetAclRequest {
        path: Text::from("/a"),
        acl: Some(vec![Acl {
            perms: 31,
            id: Id {
                scheme: Text::from("auth"),
                id: Text::from(""),
            },
        }]),
        version: -1,
    };
    rig.send(owner, &create(1, "/a", 0));
    rig.send(owner, &request(2, OpCode::SET_ACL, &only_mine));
    rig.disk();
    let watch = AddWatchRequest {
        path: Text::from("/a"),
        mode: 0,
    };
    for peer in &peers {
        rig.send(peer, &request(3, OpCode::ADD_WATCH, &watch));
        rig.answers(peer);
    }
    let set = SetDataRequest {
        path: Text::from("/a"),
        data: Buffer::from(b"y"),
        version: -1,
    };
    let twice = [4, 5].map(|xid| request(xid, OpCode::SET_DATA, &set));
    rig.send(owner, &twice.concat());
    rig.disk();
    let event = (-1, OK);
    assert_eq!(rig.answers(owner), [event, (4, OK), event, (5, OK)]);
    assert_eq!(rig.answers(stranger), []);
}

#[test]
fn the_events_of_one_transaction_come_in_its_order() {
    let rig = Rig::new();
    let writer = rig.connected();
    let all = rig.connected();
    let one = rig.connected();
    for path in ["/a", "/b", "/c"] {
        rig.send(&writer, &create(1, path, 0));
    }
    let unreadable = SetAclRequest {
        path: Text::from("/b"),
        acl: Some(vec![Acl {
            perms: datatree::auth::perm::WRITE,
            id: Id {
                scheme: Text::from("world"),
                id: Text::from("anyone"),
            },
        }]),
        version: -1,
    };
    rig.send(&writer, &request(2, OpCode::SET_ACL, &unreadable));
    rig.disk();
    for (peer, path, mode) in [(&all, "/", 1), (&one, "/c", 0)] {
        let path = Text::from(path);
        let watch = AddWatchRequest { path, mode };
        rig.send(peer, &request(3, OpCode::ADD_WATCH, &watch));
        rig.answers(peer);
    }
    let sets = framed(|out| {
        let op = OpCode::MULTI;
        put(out, &RequestHeader { xid: 4, op });
        for path in ["/a", "/a", "/b", "/c", "/a", "/c"] {
            put(out, &MultiHeader::request(OpCode::SET_DATA));
            let set = SetDataRequest {
                path: Text::from(path),
                data: Buffer::from(b"y"),
                version: -1,
            };
            put(out, &set);
        }
        put(out, &MultiHeader::END);
    });
    rig.send(&writer, &sets);
    rig.disk();
    let told = |peer: &Peer| {
        peer.client.flush();
        let sent = std::mem::take(&mut *peer.wire.0.lock());
        let mut rest = &sent[..];
        let mut told = Vec::new();
        while let Some((mut frame, after)) = jute::frame::split(rest, usize::MAX).unwrap() {
            jute::read::<ReplyHeader>(&mut frame).unwrap();
            let event: WatcherEvent<'_> = jute::read(&mut frame).unwrap();
            told.push(event.path.or_empty().to_owned());
            rest = after;
        }
        told
    };
    assert_eq!(told(&all), ["/a", "/a", "/c", "/a", "/c"]);
    assert_eq!(told(&one), ["/c", "/c"]);
}

#[test]
fn only_servers_delete_containers() {
    let rig = Rig::new();
    let peer = rig.connected();
    rig.send(&peer, &create(1, "/a", 0));
    rig.disk();
    let delete = request(2, OpCode::DELETE_CONTAINER, &Text::from("/a"));
    rig.send(&peer, &[delete, get(3, "/a")].concat());
    assert_eq!(rig.answers(&peer), [(1, OK)]);
    assert!(!peer.client.state().is_open());
    assert_eq!(rig.disk(), 0);
}

#[test]
fn outstanding_set_acl_applies_to_later_requests() {
    let rig = Rig::new();
    let peer = rig.connected();
    let asked = [
        create(1, "/a", 0),
        closed_to_all(2, "/a"),
        create(3, "/a/b", 0),
    ];
    rig.send(&peer, &asked.concat());
    rig.disk();
    let refused = (3, ErrorCode::NO_AUTH.0);
    assert_eq!(rig.answers(&peer), [(1, OK), (2, OK), refused]);
}

#[test]
fn paginated_list_requires_read_permission() {
    let rig = Rig::new();
    let peer = rig.connected();
    for (xid, path) in (1..).zip(["/a", "/a/3", "/a/1", "/a/4", "/a/2"]) {
        rig.send(&peer, &create(xid, path, 0));
    }
    rig.disk();
    rig.answers(&peer);
    let page = |after: &'static str, limit| {
        let record = GetChildrenPageRequest {
            path: Text::from("/a"),
            after: Text::from(after),
            limit,
        };
        rig.send(&peer, &request(9, OpCode::GET_CHILDREN_PAGE, &record));
        peer.client.flush();
        let sent = std::mem::take(&mut *peer.wire.0.lock());
        let mut answer = &sent[4..];
        let header: ReplyHeader = jute::read(&mut answer).unwrap();
        let names = match header.err {
            ErrorCode::OK => jute::read::<GetChildrenPageResponse<'_>>(&mut answer).unwrap(),
            err => return Err(err),
        };
        let more = names.has_more.then_some("...".to_owned());
        let names = names.children.iter().map(|name| name.or_empty().to_owned());
        Ok(names.chain(more).collect::<Vec<_>>().join(" "))
    };
    assert_eq!(page("", 3), Ok("1 2 3 ...".to_owned()));
    assert_eq!(page("3", 3), Ok("4".to_owned()));
    assert_eq!(page("4", 3), Ok(String::new()));
    assert_eq!(page("", -1), Err(ErrorCode::BAD_ARGUMENTS));
    rig.send(&peer, &closed_to_all(10, "/a"));
    rig.disk();
    rig.answers(&peer);
    assert_eq!(page("", 3), Err(ErrorCode::NO_AUTH));
}

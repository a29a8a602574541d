//! ClickHouse Keeper's extensions as clients see them on the wire.

use datatree::ops::keeper::Reach;
use proto::client::{
    CheckVersionRequest, FilteredListRequest, GetChildrenRequest, ListRecursiveRequest,
    ListWithStatsAndDataRequest, MultiHeader, RemoveRecursiveRequest,
};

use super::*;

impl Rig {
    /// The bodies of the responses so far. Each response must be a success.
    fn bodies(&self, peer: &Peer) -> Vec<Vec<u8>> {
        peer.client.flush();
        let sent = std::mem::take(&mut *peer.wire.0.lock());
        let mut rest = &sent[..];
        let mut bodies = Vec::new();
        while let Some((mut frame, after)) = jute::frame::split(rest, usize::MAX).unwrap() {
            let header: ReplyHeader = jute::read(&mut frame).unwrap();
            assert_eq!(header.err, ErrorCode::OK);
            bodies.push(frame.to_vec());
            rest = after;
        }
        bodies
    }
}

fn read(path: &'static str, watch: bool) -> GetDataRequest<'static> {
    GetDataRequest {
        path: Text::from(path),
        watch,
    }
}

fn names(body: &[u8]) -> Vec<String> {
    let names: Vec<Text<'_>> = jute::from_slice(body).unwrap();
    names
        .iter()
        .map(|name| name.or_empty().to_owned())
        .collect()
}

fn data_of(body: &[u8]) -> Vec<u8> {
    let data: Buffer<'_> = jute::from_slice(body).unwrap();
    data.or_empty().to_vec()
}

#[test]
fn features_are_discovered_through_virtual_znodes() {
    let rig = Rig::new();
    let peer = rig.connected();
    let ask = |paths: &[&'static str]| {
        let frames = paths.iter().map(|path| get(1, path));
        rig.send(&peer, &frames.collect::<Vec<_>>().concat());
    };
    ask(&["/keeper/feature_flags", "/keeper/api_version"]);
    let told: Vec<_> = rig.bodies(&peer).iter().map(|body| data_of(body)).collect();
    assert_eq!(told, [&[0xf7, 0xfc][..], b"3"]);
    let list = |path| request(2, OpCode::GET_CHILDREN, &read(path, false));
    rig.send(&peer, &[list("/"), list("/keeper")].concat());
    let lists: Vec<_> = rig.bodies(&peer).iter().map(|body| names(body)).collect();
    assert_eq!(lists[0], ["zookeeper"]);
    assert_eq!(lists[1], ["api_version", "feature_flags"]);

    // A real znode shadows the virtual one of the same name.
    rig.send(&peer, &create(3, "/keeper", 0));
    rig.disk();
    rig.answers(&peer);
    ask(&["/keeper/feature_flags"]);
    assert_eq!(rig.answers(&peer), [(1, NO_NODE)]);
}

#[test]
fn all_reads_see_virtual_znodes() {
    use proto::Stat;
    const TOP: &str = "/keeper";
    let rig = Rig::new();
    let peer = rig.connected();
    let answer = |frame: Vec<u8>| {
        rig.send(&peer, &frame);
        rig.bodies(&peer).remove(0)
    };
    let all = answer(request(1, OpCode::GET_CHILDREN2, &read(TOP, false)));
    let filtered = |filter: u8| answer(request(1, OpCode::FILTERED_LIST, &(TOP, false, filter)));
    assert_eq!(filtered(1), all);
    assert!(names(&filtered(2)).is_empty());

    let paths: Vec<_> = names(&all)
        .iter()
        .map(|name| format!("{TOP}/{name}"))
        .collect();
    let recursive = |limit: i32| names(&answer(request(1, OpCode::LIST_RECURSIVE, &(TOP, limit))));
    assert_eq!(recursive(-1), paths);
    assert_eq!(recursive(1), paths[..1]);

    let nodes: Vec<_> = paths
        .iter()
        .map(|path| answer(request(1, OpCode::GET_DATA, &(path, false))))
        .collect();
    let (data, stats): (Vec<_>, Vec<_>) = nodes
        .iter()
        .map(|body| jute::from_slice::<(Buffer<'_>, Stat)>(body).unwrap())
        .unzip();
    let full = |filter: u8| {
        let asked = (TOP, false, filter, true, true);
        answer(request(1, OpCode::LIST_WITH_STATS_AND_DATA, &asked))
    };
    assert_eq!(
        full(0),
        [all, jute::to_vec(&(stats, data)).unwrap()].concat()
    );
    assert_eq!(full(2), [filtered(2), vec![0; 8]].concat());

    assert_eq!(
        answer(request(1, OpCode::GET_ALL_CHILDREN_NUMBER, &TOP)),
        [0, 0, 0, 2]
    );
    let page = proto::additions::reads::GetChildrenPageRequest {
        path: TOP.into(),
        after: "b".into(),
        limit: 1,
    };
    assert_eq!(
        names(&answer(request(1, OpCode::GET_CHILDREN_PAGE, &page))),
        ["feature_flags"]
    );
    let acl = answer(request(1, OpCode::GET_ACL, &TOP));
    assert!(acl.starts_with(&jute::to_vec(&(1, 1, "world", "anyone")).unwrap()));
}

#[test]
fn virtual_znodes_reject_removal_and_check_not_exists() {
    let rig = Rig::new();
    let peer = rig.connected();
    let ask = |frame: Vec<u8>| {
        rig.send(&peer, &frame);
        rig.disk();
        rig.answers(&peer)[0].1
    };
    for op in [
        OpCode::REMOVE_RECURSIVE,
        OpCode::TRY_REMOVE,
        OpCode::CHECK_NOT_EXISTS,
    ] {
        assert_eq!(
            ask(request(1, op, &("/keeper", -1))),
            ErrorCode::BAD_ARGUMENTS.0
        );
        assert_eq!(ask(request(1, op, &("/keeper_map", -1))), OK);
    }
    assert_eq!(ask(create(1, "/keeper", 0)), OK);
    assert_eq!(
        ask(request(1, OpCode::REMOVE_RECURSIVE, &("/keeper", -1))),
        OK
    );
}

/// Curator and Kazoo create a path by creating each ancestor that does not exist.
#[test]
fn application_can_create_paths_under_keeper() {
    let rig = Rig::new();
    let peer = rig.connected();
    for path in ["/keeper", "/keeper/locks"] {
        rig.send(&peer, &request(1, OpCode::EXISTS, &read(path, false)));
        rig.send(&peer, &create(2, path, 0));
        rig.disk();
        assert_eq!(rig.answers(&peer), [(1, NO_NODE), (2, OK)], "{path}");
    }
}

#[test]
fn extensions_are_not_advertised_unless_all_members_have_them() {
    let rig = Rig::new();
    let peer = rig.connected();
    let list = FilteredListRequest {
        path: Text::from("/"),
        watch: false,
        filter: 0,
    };
    for (reach, known) in [(Reach::Here, true), (Reach::Nowhere, false)] {
        rig.pipeline.context().rules.extensions.set_reach(reach);
        rig.send(&peer, &get(1, "/keeper/feature_flags"));
        assert_eq!(rig.answers(&peer), [(1, NO_NODE)]);
        rig.send(&peer, &request(2, OpCode::FILTERED_LIST, &list));
        let code = if known {
            OK
        } else {
            ErrorCode::UNIMPLEMENTED.0
        };
        assert_eq!(rig.answers(&peer), [(2, code)]);
    }
}

#[test]
fn list_requests_honour_filters_and_limits() {
    let rig = Rig::new();
    let peer = rig.connected();
    let made = [
        create(1, "/a", 0),
        create(2, "/a/p", 0),
        create(3, "/a/e", 1),
        create(4, "/a/p/q", 0),
    ];
    rig.send(&peer, &made.concat());
    rig.disk();
    rig.answers(&peer);
    let filtered = |filter| {
        let path = Text::from("/a");
        let watch = false;
        let request = FilteredListRequest {
            path,
            watch,
            filter,
        };
        super::request(1, OpCode::FILTERED_LIST, &request)
    };
    let recursive = |limit| {
        let path = Text::from("/a");
        request(
            1,
            OpCode::LIST_RECURSIVE,
            &ListRecursiveRequest { path, limit },
        )
    };
    let asked = [
        filtered(0),
        filtered(1),
        filtered(2),
        recursive(-1),
        recursive(1),
        recursive(0),
    ];
    rig.send(&peer, &asked.concat());
    let mut lists: Vec<_> = rig.bodies(&peer).iter().map(|body| names(body)).collect();
    lists[0].sort();
    assert_eq!(lists[..3], [vec!["e", "p"], vec!["p"], vec!["e"]]);
    assert_eq!(lists[3].len(), 3);
    assert_eq!(lists[3][2], "/a/p/q");
    assert_eq!(lists[4], lists[3][..1]);
    assert!(lists[5].is_empty());

    let all = ListWithStatsAndDataRequest {
        path: Text::from("/a"),
        watch: false,
        filter: 1,
        with_stats: true,
        with_data: true,
    };
    rig.send(&peer, &request(1, OpCode::LIST_WITH_STATS_AND_DATA, &all));
    let body = rig.bodies(&peer).remove(0);
    let mut rest = &body[..];
    let names: Vec<Text<'_>> = jute::read(&mut rest).unwrap();
    let parent: proto::Stat = jute::read(&mut rest).unwrap();
    let stats: Vec<proto::Stat> = jute::read(&mut rest).unwrap();
    let data: Vec<Buffer<'_>> = jute::read(&mut rest).unwrap();
    assert!(rest.is_empty());
    assert_eq!((names.len(), parent.num_children), (1, 2));
    assert_eq!((stats.len(), stats[0].num_children), (1, 1));
    assert_eq!(data, [Buffer::from(b"x")]);
}

#[test]
fn extended_multi_read_supports_more_reads_and_watches() {
    let rig = Rig::new();
    let peer = rig.connected();
    let other = rig.connected();
    rig.send(&peer, &get(1, "/keeper/feature_flags"));
    rig.bodies(&peer);
    let body = framed(|out| {
        put(
            out,
            &RequestHeader {
                xid: 1,
                op: OpCode::MULTI_READ,
            },
        );
        put(out, &MultiHeader::request(OpCode::EXISTS));
        put(out, &read("/a", true));
        put(out, &MultiHeader::request(OpCode::GET_CHILDREN2));
        let path = Text::from("/");
        put(out, &GetChildrenRequest { path, watch: false });
        put(out, &MultiHeader::END);
    });
    rig.send(&peer, &body);
    let answer = rig.bodies(&peer).remove(0);
    let mut rest = &answer[..];
    let missing = MultiHeader {
        err: ErrorCode::NO_NODE,
        ..MultiHeader::success(OpCode::EXISTS)
    };
    assert_eq!(jute::read(&mut rest), Ok(missing));
    let listed = MultiHeader::success(OpCode::GET_CHILDREN2);
    assert_eq!(jute::read(&mut rest), Ok(listed));
    rig.send(&other, &create(1, "/a", 0));
    rig.disk();
    const NOTIFICATION: i32 = -1;
    assert_eq!(rig.answers(&peer), [(NOTIFICATION, OK)]);
}

#[test]
fn extended_writes_get_responses_of_their_own_type() {
    let rig = Rig::new();
    let peer = rig.connected();
    let create_as = |op: OpCode| {
        let mut frame = create(1, "/a", 0);
        frame[8..12].copy_from_slice(&op.0.to_be_bytes());
        frame
    };
    let path = || Text::from("/a");
    let try_remove = request(
        1,
        OpCode::TRY_REMOVE,
        &CheckVersionRequest {
            path: path(),
            version: 7,
        },
    );
    let remove = request(
        1,
        OpCode::REMOVE_RECURSIVE,
        &RemoveRecursiveRequest {
            path: path(),
            limit: 9,
        },
    );
    let created = create_as(OpCode::CREATE_IF_NOT_EXISTS);
    rig.send(
        &peer,
        &[&created[..], &created, &try_remove, &remove, &remove].concat(),
    );
    assert_eq!(rig.disk(), 5);
    let told = b"\0\0\0\x02/a".to_vec();
    assert_eq!(
        rig.bodies(&peer),
        [told.clone(), told, Vec::new(), Vec::new(), Vec::new()]
    );
}

#[test]
fn multi_read_behaves_like_java_until_flags_are_read() {
    let rig = Rig::new();
    let peer = rig.connected();
    let multi_read = |op| {
        framed(|out| {
            put(
                out,
                &RequestHeader {
                    xid: 1,
                    op: OpCode::MULTI_READ,
                },
            );
            put(out, &MultiHeader::request(op));
            put(out, &read("/a", true));
            put(out, &MultiHeader::END);
        })
    };
    // Listing the flags znode does not count as reading the flags.
    rig.send(
        &peer,
        &request(
            1,
            OpCode::GET_CHILDREN2,
            &read("/keeper/feature_flags", false),
        ),
    );
    rig.bodies(&peer);
    rig.send(&peer, &multi_read(OpCode::GET_DATA));
    let failure = jute::from_slice(&rig.bodies(&peer)[0]);
    assert_eq!(failure, Ok(MultiHeader::failure(ErrorCode::NO_NODE)));
    rig.send(&peer, &multi_read(OpCode::EXISTS));
    assert_eq!(rig.answers(&peer), [(1, ErrorCode::MARSHALLING_ERROR.0)]);
}

fn bytes(hex: &str) -> Vec<u8> {
    let digits: Vec<u8> = hex.bytes().filter(u8::is_ascii_hexdigit).collect();
    let byte = |pair: &[u8]| u8::from_str_radix(std::str::from_utf8(pair).unwrap(), 16).unwrap();
    digits.chunks(2).map(byte).collect()
}

/// Requests recorded from a table engine of ClickHouse 26.11, and responses that the engine
/// accepts.
#[test]
fn recorded_clickhouse_requests_get_recorded_responses() {
    let rig = Rig::new();
    let peer = rig.connected();
    rig.send(&peer, &get(1, "/keeper/feature_flags"));
    rig.bodies(&peer);
    let create_if_not_exists = "00000008 0000000e 000001f6 00 ffffffff 0000000b 2f6b65657065725f6d6170 00000000 \
        00000001 0000001f 00000005 776f726c64 00000006 616e796f6e65 00000000 ffffffff 01 ffffffff";
    let made = "000001f6 00 00000000 0000000b 2f6b65657065725f6d6170 ffffffff 01 ffffffff";
    let multi_read = "00000010 00000016 00000004 00 ffffffff 00000017 2f6b65657065725f6d61702f742f646174612f4157343d \
        00 ffffffff 01 ffffffff";
    let missing = "00000004 00 ffffff9b ffffffff 01 ffffffff";
    for (asked, answered) in [
        (create_if_not_exists, made),
        (create_if_not_exists, made),
        (multi_read, missing),
    ] {
        rig.send(&peer, &framed(|out| out.extend(bytes(asked))));
        rig.disk();
        assert_eq!(rig.bodies(&peer), [bytes(answered)]);
    }
}

/// The bytes are written by hand from ClickHouse Keeper's layout, so they do not depend on the
/// records of `proto`.
#[test]
fn records_match_clickhouse_keeper_wire_format() {
    const A: &str = "00000002 2f61";
    const B: &str = "00000004 2f612f62";
    const DATA_AND_ACL: &str =
        "00000001 78 00000001 0000001f 00000005 776f726c64 00000006 616e796f6e65";
    const END: &str = "ffffffff 01 ffffffff";
    let any = "ff".repeat(56);
    let names = "00000001 00000001 62";
    // Opcode, request body and response. A path in the response stands for that znode's Stat.
    let records = [
        (501, format!("{A} ffffffff"), String::new()),
        (502, format!("{A} {DATA_AND_ACL} 00000000"), A.to_owned()),
        (
            19,
            format!("{B} {DATA_AND_ACL} 00000004"),
            format!("{B} /a/b"),
        ),
        (500, format!("{A} 00 01"), format!("{names} /a")),
        (505, format!("{B} 00000000"), String::new()),
        (
            21,
            format!("{B} {DATA_AND_ACL} 00000005 000000000000ea60"),
            format!("{B} /a/b"),
        ),
        (500, format!("{A} 00 02"), "00000000 /a".to_owned()),
        (
            504,
            format!("{A} 00000000 {any} 00000001 ffffffffffffffff"),
            String::new(),
        ),
        (
            506,
            format!("{A} 00 01 01 00"),
            format!("{names} /a 00000001 /a/b 00000000"),
        ),
        (
            506,
            format!("{A} 00 00 00 01"),
            format!("{names} /a 00000000 00000001 00000001 78"),
        ),
        (507, format!("{A} ffffffff"), format!("00000001 {B}")),
        (503, format!("{A} 00000002"), String::new()),
        (501, format!("{A} ffffffff"), String::new()),
    ];
    for is_part in [false, true] {
        let rig = Rig::new();
        let peer = rig.connected();
        rig.send(&peer, &get(1, "/keeper/feature_flags"));
        rig.bodies(&peer);
        for (op, body, answer) in &records {
            let multi = if matches!(op, 500 | 506 | 507) {
                22
            } else {
                14
            };
            // As in Java, every create with a Stat is reported as create2. ClickHouse parses the
            // result by its own request.
            let answered = if *op < 500 { 15 } else { *op };
            let (asked, answer) = if !is_part {
                (format!("00000001 {op:08x} {body}"), answer.clone())
            } else {
                (
                    format!("00000001 {multi:08x} {op:08x} 00 ffffffff {body} {END}"),
                    format!("{answered:08x} 00 00000000 {answer} {END}"),
                )
            };
            rig.send(&peer, &framed(|out| out.extend(bytes(&asked))));
            rig.disk();
            let field = |word: &str| {
                if !word.starts_with('/') {
                    return bytes(word);
                }
                let tree = rig.pipeline.tree();
                jute::to_vec(&tree.stat(tree.get(word).unwrap())).unwrap()
            };
            let expected: Vec<u8> = answer.split(' ').flat_map(field).collect();
            assert_eq!(rig.bodies(&peer), [expected], "{asked}");
        }
    }
}

#[test]
fn forbidden_subtree_is_skipped_by_list_and_blocks_removal() {
    let rig = Rig::new();
    let peer = rig.connected();
    let made = ["/a", "/a/b", "/a/c", "/a/b/d"].map(|path| create(1, path, 0));
    rig.send(&peer, &[made.concat(), closed_to_all(2, "/a/b")].concat());
    rig.disk();
    rig.answers(&peer);

    let filtered = |filter| FilteredListRequest {
        path: Text::from("/a"),
        watch: false,
        filter,
    };
    let recursive = ListRecursiveRequest {
        path: Text::from("/a"),
        limit: -1,
    };
    rig.send(&peer, &request(1, OpCode::LIST_RECURSIVE, &recursive));
    assert_eq!(names(&rig.bodies(&peer)[0]), ["/a/c"]);

    let remove = RemoveRecursiveRequest {
        path: Text::from("/a"),
        limit: -1,
    };
    let of = |path| CheckVersionRequest {
        path: Text::from(path),
        version: -1,
    };
    let asked = [
        request(1, OpCode::FILTERED_LIST, &filtered(0)),
        request(2, OpCode::FILTERED_LIST, &filtered(1)),
        request(3, OpCode::REMOVE_RECURSIVE, &remove),
        request(4, OpCode::CHECK_NOT_EXISTS, &of("/a/b")),
        request(5, OpCode::TRY_REMOVE, &of("/a/b/d")),
    ];
    rig.send(&peer, &asked.concat());
    rig.disk();
    rig.send(&peer, &request(6, OpCode::FILTERED_LIST, &filtered(2)));
    rig.send(&peer, &get(7, "/a/c"));
    let no_auth = ErrorCode::NO_AUTH.0;
    let refused = (2..=6).map(|xid| (xid, no_auth));
    let expected: Vec<_> = std::iter::once((1, OK))
        .chain(refused)
        .chain([(7, OK)])
        .collect();
    assert_eq!(rig.answers(&peer), expected);
}

/// A watcher gets an event for each removed znode, and none for a createIfNotExists of an existing
/// znode.
#[test]
fn watches_fire_only_for_actual_changes() {
    let rig = Rig::new();
    let peer = rig.connected();
    let other = rig.connected();
    rig.send(&other, &[create(1, "/a", 0), create(2, "/a/b", 0)].concat());
    rig.disk();
    let exists = |xid, path| request(xid, OpCode::EXISTS, &read(path, true));
    rig.send(&peer, &[exists(1, "/a"), exists(2, "/a/b")].concat());
    assert_eq!(rig.answers(&peer), [(1, OK), (2, OK)]);

    let mut create_if_not_exists = create(3, "/a", 0);
    create_if_not_exists[8..12].copy_from_slice(&OpCode::CREATE_IF_NOT_EXISTS.0.to_be_bytes());
    rig.send(&other, &create_if_not_exists);
    rig.disk();
    assert_eq!(rig.answers(&peer), []);

    let remove = RemoveRecursiveRequest {
        path: Text::from("/a"),
        limit: -1,
    };
    rig.send(&other, &request(4, OpCode::REMOVE_RECURSIVE, &remove));
    rig.disk();
    const NOTIFICATION: (i32, i32) = (-1, OK);
    assert_eq!(rig.answers(&peer), [NOTIFICATION, NOTIFICATION]);
}

//! Encodes the requests of simulated clients, and decodes the responses.

use base::ids::Zxid;
use jute::{Buffer, Text};
use proto::client::{
    CreateRequest, DeleteRequest, ExistsRequest, GetChildrenRequest, GetChildrenResponse,
    GetDataRequest, GetDataResponse, MultiHeader, ReconfigRequest, RemoveRecursiveRequest,
    SetDataRequest, SetWatches, SyncRequest,
};
use proto::{Acl, ErrorCode, Id, OpCode};

/// A jute record is just its fields in order, so a tuple works too.
pub(crate) fn bytes<T: serde::Serialize>(record: &T) -> Vec<u8> {
    jute::to_vec(record).expect("a record of our own fits the format")
}

pub(crate) const PERSISTENT: i32 = 0;
pub(crate) const EPHEMERAL: i32 = 1;
pub(crate) const EPHEMERAL_SEQUENTIAL: i32 = 3;
pub(crate) const CONTAINER: i32 = 4;
const SEQUENTIAL_WITH_TTL: i32 = 6;

/// An ACL that grants all permissions to one identity.
fn acl(scheme: &'static str, id: &'static str) -> Option<Vec<Acl<'static>>> {
    let scheme = Text::from(scheme);
    let id = Text::from(id);
    Some(vec![Acl {
        perms: datatree::auth::perm::ALL,
        id: Id { scheme, id },
    }])
}

pub(crate) fn create(path: &str, data: &[u8], flags: i32) -> Vec<u8> {
    bytes(&CreateRequest {
        path: Text::from(path),
        data: Buffer::from(data),
        acl: acl("world", "anyone"),
        flags,
    })
}

pub(crate) fn create_ttl(prefix: &str, ttl_ms: i64) -> Vec<u8> {
    [create(prefix, b"", SEQUENTIAL_WITH_TTL), bytes(&ttl_ms)].concat()
}

/// Creates a znode that only the connection's identities may access.
pub(crate) fn create_own(path: &str, flags: i32) -> Vec<u8> {
    bytes(&(path, "", acl("auth", ""), flags))
}

pub(crate) fn set_own_acl(path: &str) -> Vec<u8> {
    bytes(&(path, acl("auth", ""), -1))
}

pub(crate) fn reconfig(joining: Option<&str>, leaving: Option<&str>, all: Option<&str>) -> Vec<u8> {
    bytes(&ReconfigRequest {
        joining_servers: joining.into(),
        leaving_servers: leaving.into(),
        new_members: all.into(),
        cur_config_id: Zxid::NONE,
    })
}

pub(crate) fn auth(credentials: &str) -> Vec<u8> {
    bytes(&(0, "digest", credentials))
}

/// Each field of the stat is -1, which matches every value.
pub(crate) fn check_any_stat(path: &str) -> Vec<u8> {
    const STAT_BYTES: usize = 68;
    [bytes(&(path, -1)), vec![0xff; STAT_BYTES]].concat()
}

/// A setWatches2 whose first four lists are empty.
pub(crate) fn set_recursive_watch(path: &str) -> Vec<u8> {
    bytes(&(0_i64, 0, 0, 0, 0, vec![path]))
}

pub(crate) fn set(path: &str, data: &[u8], version: i32) -> Vec<u8> {
    bytes(&SetDataRequest {
        path: Text::from(path),
        data: Buffer::from(data),
        version,
    })
}

pub(crate) fn delete(path: &str, version: i32) -> Vec<u8> {
    bytes(&DeleteRequest {
        path: Text::from(path),
        version,
    })
}

pub(crate) fn remove_recursive(path: &str) -> Vec<u8> {
    bytes(&RemoveRecursiveRequest {
        path: Text::from(path),
        limit: 10,
    })
}

pub(crate) fn get(path: &str, watch: bool) -> Vec<u8> {
    bytes(&GetDataRequest {
        path: Text::from(path),
        watch,
    })
}

pub(crate) fn exists(path: &str, watch: bool) -> Vec<u8> {
    bytes(&ExistsRequest {
        path: Text::from(path),
        watch,
    })
}

pub(crate) fn children(path: &str, watch: bool) -> Vec<u8> {
    bytes(&GetChildrenRequest {
        path: Text::from(path),
        watch,
    })
}

pub(crate) fn sync(path: &str) -> Vec<u8> {
    bytes(&SyncRequest {
        path: Text::from(path),
    })
}

/// A multi that checks that the first znode exists, then sets the data of all the znodes.
pub(crate) fn multi(sets: &[(&str, &[u8])]) -> Vec<u8> {
    let check = sets
        .first()
        .map(|(path, _)| (OpCode::CHECK, bytes(&(path, -1))));
    let sets = sets
        .iter()
        .map(|(path, data)| (OpCode::SET_DATA, set(path, data, -1)));
    multi_of(check.into_iter().chain(sets))
}

pub(crate) fn multi_of(parts: impl IntoIterator<Item = (OpCode, Vec<u8>)>) -> Vec<u8> {
    let mut out = Vec::new();
    for (op, body) in parts {
        out.extend(bytes(&MultiHeader::request(op)));
        out.extend(body);
    }
    out.extend(bytes(&MultiHeader::END));
    out
}

/// The result of the first operation of a multiRead, unless that operation failed.
pub(crate) fn first_part(mut body: &[u8]) -> Option<&[u8]> {
    let header: MultiHeader = jute::read(&mut body).ok()?;
    (header.err == ErrorCode::OK).then_some(body)
}

pub(crate) fn set_watches(
    last_zxid: Zxid,
    data: &[String],
    exist: &[String],
    child: &[String],
) -> Vec<u8> {
    let texts = |paths: &[String]| {
        Some(
            paths
                .iter()
                .map(|p| Text::from(p.clone()))
                .collect::<Vec<_>>(),
        )
    };
    bytes(&SetWatches {
        relative_zxid: last_zxid,
        data_watches: texts(data),
        exist_watches: texts(exist),
        child_watches: texts(child),
    })
}

/// The data and version in a getData response.
pub(crate) fn data(body: &[u8]) -> Option<(Vec<u8>, i32)> {
    let response: GetDataResponse<'_> = jute::from_slice(body).ok()?;
    Some((response.data.or_empty().to_vec(), response.stat.version))
}

pub(crate) fn names(body: &[u8]) -> Option<Vec<String>> {
    let response: GetChildrenResponse<'_> = jute::from_slice(body).ok()?;
    Some(
        response
            .children
            .iter()
            .map(|name| name.or_empty().to_owned())
            .collect(),
    )
}

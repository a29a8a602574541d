//! Finds the znode that a request is about, for the hot paths and the slow log.

use datatree::ops::{self, Route};
use proto::OpCode;
use proto::client::{MultiHeader, RequestHeader};
use telemetry::hot_paths::PATH_BYTES_MAX;

/// The path that a request starts with, and whether the request is a write. A multi counts for its
/// first path.
pub fn path_of(frame: &[u8]) -> Option<(&str, bool)> {
    let mut body = frame;
    let header: RequestHeader = jute::read(&mut body).ok()?;

    let is_write = match header.op {
        OpCode::MULTI | OpCode::MULTI_READ => {
            jute::read::<MultiHeader>(&mut body).ok()?;
            header.op == OpCode::MULTI
        }
        // These have several paths, no path, or a path that does not name a znode.
        OpCode::RECONFIG
        | OpCode::CLOSE_SESSION
        | OpCode::PING
        | OpCode::WHO_AM_I
        | OpCode::SET_WATCHES
        | OpCode::SET_WATCHES2
        | OpCode::GET_EPHEMERALS => return None,
        op => match ops::route(op) {
            Route::Write(_) => true,
            Route::Read(_) => false,
            Route::Identity | Route::Refused => return None,
        },
    };

    let path = ops::leading_path(body);
    (!path.is_empty() && path.len() <= PATH_BYTES_MAX).then_some((path, is_write))
}

#[cfg(test)]
mod tests {
    use datatree::ops::put;
    use jute::Text;

    use super::*;

    fn frame(op: OpCode, path: &str) -> Vec<u8> {
        let mut out = Vec::new();
        put(&mut out, &RequestHeader { xid: 1, op });
        put(&mut out, &Text::from(path.to_owned()));
        out
    }

    #[test]
    fn multi_counts_for_its_first_path() {
        let mut multi = Vec::new();
        let op = OpCode::MULTI;
        put(&mut multi, &RequestHeader { xid: 1, op });
        put(&mut multi, &MultiHeader::request(OpCode::DELETE));
        put(&mut multi, &Text::from("/a"));
        assert_eq!(path_of(&multi), Some(("/a", true)));
    }

    #[test]
    fn requests_without_znode_path_are_ignored() {
        let long = "/".to_owned() + &"x".repeat(PATH_BYTES_MAX);
        let frames = [
            Vec::new(),
            vec![0; 8],
            frame(OpCode::PING, "/a"),
            frame(OpCode::MULTI, "/a"),
            frame(OpCode::AUTH, "/a"),
            frame(OpCode(-7), "/a"),
            frame(OpCode::GET_DATA, "a"),
            frame(OpCode::GET_DATA, &long),
            frame(OpCode::GET_DATA, "/cut")[..10].to_vec(),
        ];
        for frame in frames {
            assert_eq!(path_of(&frame), None, "{frame:?}");
        }
        let told = frame(OpCode::GET_CHILDREN, "/a");
        assert_eq!(path_of(&told), Some(("/a", false)));
    }
}

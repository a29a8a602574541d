//! Deletes or lists a subtree with one request, if the server has ClickHouse Keeper's extensions. `None` means that the
//! caller must go znode by znode: the server lacks the extension, or the subtree is partly inaccessible or too large.

use datatree::ops::keeper::Flag;
use jute::Text;
use proto::client::{
    GetDataRequest, GetDataResponse, ListRecursiveRequest, RemoveRecursiveRequest,
};
use proto::{ErrorCode, OpCode};

use crate::Client;
use crate::calls::{Call, CallError, texts};

/// The limit is unsigned on the wire, so this is the maximum.
const NO_LIMIT: i32 = -1;

impl Client {
    /// Returns the number of znodes deleted.
    pub fn delete_tree(&self, path: &str) -> Call<Option<usize>> {
        if !self.has(Flag::RemoveRecursive) {
            return Ok(None);
        }
        // A leaf is left to a plain delete, which needs fewer permissions.
        let below = match self.get_all_children_number(path) {
            Err(_) | Ok(0) => return Ok(None),
            Ok(below) => below,
        };
        let request = RemoveRecursiveRequest {
            path: self.inside(path)?.into(),
            limit: NO_LIMIT,
        };
        let op = OpCode::REMOVE_RECURSIVE;
        let removed = self.call(op, Some(path), &request, None, |_| Ok(()));
        removed.map(|()| Some(below as usize + 1)).or_else(none)
    }

    /// Returns all descendants, in no particular order.
    pub fn list_tree(&self, path: &str) -> Call<Option<Vec<String>>> {
        if !self.has(Flag::ListRecursive) {
            return Ok(None);
        }
        let Ok(below) = self.get_all_children_number(path) else {
            return Ok(None);
        };
        let request = ListRecursiveRequest {
            path: self.inside(path)?.into(),
            limit: NO_LIMIT,
        };
        let op = OpCode::LIST_RECURSIVE;
        let listed = self.call(op, Some(path), &request, None, |answer| {
            let paths: Vec<Text<'_>> = jute::from_slice(answer)?;
            Ok(texts(paths))
        });
        // The server omits znodes that the client may not read.
        let listed = listed.map(|paths| (paths.len() == below as usize).then_some(paths));
        let listed = listed.or_else(none)?;
        Ok(listed.map(|paths| paths.iter().map(|path| self.strip_chroot(path)).collect()))
    }

    fn has(&self, flag: Flag) -> bool {
        let request = GetDataRequest {
            path: Flag::PATH.into(),
            watch: false,
        };
        let flags = self.call(OpCode::GET_DATA, None, &request, None, |answer| {
            let answer: GetDataResponse<'_> = jute::from_slice(answer)?;
            Ok(flag.is_in(answer.data.or_empty()))
        });
        flags.unwrap_or(false)
    }
}

fn none<T>(error: CallError) -> Call<Option<T>> {
    let code = match &error {
        CallError::Server(failure) => failure.code,
        CallError::Path(_) => return Err(error),
    };
    match code {
        ErrorCode::NO_AUTH
        | ErrorCode::NOT_EMPTY
        | ErrorCode::BAD_ARGUMENTS
        | ErrorCode::MARSHALLING_ERROR => Ok(None),
        _ => Err(error),
    }
}

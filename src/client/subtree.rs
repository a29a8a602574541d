//! Deletes or lists a subtree with one request, if the server has ClickHouse Keeper's extensions. `None` means that the
//! caller must go znode by znode: the server lacks the extension, or the subtree is partly inaccessible or too large.

use datatree::ops::keeper::Flag;
use proto::client::{ListRecursiveRequest, RemoveRecursiveRequest};
use proto::{ErrorCode, OpCode};

use crate::Client;
use crate::calls::{Call, CallError, data_and_stat, names, nothing};

/// The limit is unsigned on the wire, so this is the maximum.
const NO_LIMIT: i32 = -1;

impl Client {
    /// Returns the number of znodes deleted.
    pub(crate) fn delete_tree(&self, path: &str) -> Call<Option<usize>> {
        if !self.has(Flag::RemoveRecursive) {
            return Ok(None);
        }
        // A leaf is left to a plain delete, which needs fewer permissions.
        let below = match self.get_all_children_number(path) {
            Err(_) | Ok(0) => return Ok(None),
            Ok(below) => below,
        };
        let request = RemoveRecursiveRequest {
            path: self.inside(path)?,
            limit: NO_LIMIT,
        };
        let removed = self.call(OpCode::REMOVE_RECURSIVE, request, nothing);
        Ok(if_possible(removed.wait_at(path))?.map(|()| below as usize + 1))
    }

    /// Returns all descendants, in no particular order.
    pub(crate) fn list_tree(&self, path: &str) -> Call<Option<Vec<String>>> {
        if !self.has(Flag::ListRecursive) {
            return Ok(None);
        }
        let Ok(below) = self.get_all_children_number(path) else {
            return Ok(None);
        };
        let request = ListRecursiveRequest {
            path: self.inside(path)?,
            limit: NO_LIMIT,
        };
        let listed = self.call(OpCode::LIST_RECURSIVE, request, names);
        // The server omits znodes that the client may not read.
        let listed = if_possible(listed.wait_at(path))?.filter(|all| all.len() == below as usize);
        Ok(listed.map(|paths| paths.iter().map(|path| self.strip_chroot(path)).collect()))
    }

    fn has(&self, flag: Flag) -> bool {
        let flags = self.read(OpCode::GET_DATA, Flag::PATH.into(), false, data_and_stat);
        matches!(flags.wait(), Ok((Some(flags), _)) if flag.is_in(&flags))
    }
}

fn if_possible<T>(result: Call<T>) -> Call<Option<T>> {
    match result.as_ref().map_err(CallError::code) {
        Err(ErrorCode::NO_AUTH | ErrorCode::NOT_EMPTY) => Ok(None),
        Err(ErrorCode::BAD_ARGUMENTS | ErrorCode::MARSHALLING_ERROR) => Ok(None),
        _ => result.map(Some),
    }
}

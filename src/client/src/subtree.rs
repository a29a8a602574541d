//! Creates, deletes and walks subtrees. If the server has ClickHouse Keeper's extensions, one
//! request deletes or lists a subtree. Otherwise, and if the subtree is partly inaccessible or too
//! large, the client goes znode by znode.

use std::collections::{HashMap, VecDeque};

use datatree::ops::keeper::Flag;
use proto::client::{ListRecursiveRequest, RemoveRecursiveRequest};
use proto::{ErrorCode, OpCode};

use crate::calls::{Call, CallError, data_and_stat, has_failed, names, nothing};
use crate::pipelined::{ANY_VERSION, Write};
use crate::{Client, CreateKind, Response, Watch, acl, path};

/// The default number of deletes per multi, and the maximum number of multis in flight.
const BATCH: i32 = 1000;
const BATCHES_IN_FLIGHT_MAX: usize = 10;
/// The limit is unsigned on the wire, so this is the maximum.
const NO_LIMIT: i32 = -1;
/// The errors that end the work on a subtree, because they concern all remaining znodes.
pub(crate) const SESSION_ERRORS: [ErrorCode; 3] = [
    ErrorCode::CONNECTION_LOSS,
    ErrorCode::SESSION_EXPIRED,
    ErrorCode::AUTH_FAILED,
];

impl Client {
    /// Creates the missing ancestors of `path`, empty and with an open ACL. Looks for the nearest
    /// existing ancestor from below, because creating one that exists may fail for lack of rights.
    pub fn create_parents(&self, path: &str) -> Call<()> {
        let kind = CreateKind::default();
        let create = |end: usize| match self.create(&path[..end], Some(&[]), &acl::open(), kind) {
            created if has_failed(&created, ErrorCode::NODE_EXISTS) => Ok(()),
            created => created.map(drop),
        };

        let ends = path.rmatch_indices('/').map(|(end, _)| end);
        let mut missing = Vec::new();
        for end in ends.filter(|end| *end > 0) {
            let created = create(end);
            if !has_failed(&created, ErrorCode::NO_NODE) {
                created?;
                break;
            }
            missing.push(end);
        }

        missing.into_iter().rev().try_for_each(create)
    }

    /// Deletes a subtree, with `batch` deletes per multi. Returns the number of znodes, or `None`
    /// if the server refused some multi.
    pub fn delete_all(&self, root: &str, batch: Option<i32>) -> Call<Option<usize>> {
        if batch.is_none()
            && let Some(count) = self.delete_tree(root)?
        {
            return Ok(Some(count));
        }

        let mut tree = self.subtree_paths(root)?;
        tree.reverse();
        let batch = batch.unwrap_or(BATCH);
        if batch <= 0 {
            for path in &tree {
                self.delete(path, -1)?;
            }
            return Ok(Some(tree.len()));
        }

        let mut in_flight = VecDeque::new();
        let mut all_done = true;
        let is_done = |batch: Response<Option<_>>| match batch.wait() {
            Err(code) if SESSION_ERRORS.contains(&code) => Err(CallError::at(root, code)),
            outcome => Ok(outcome == Ok(None)),
        };
        for paths in tree.chunks(batch as usize) {
            if in_flight.len() == BATCHES_IN_FLIGHT_MAX
                && let Some(oldest) = in_flight.pop_front()
            {
                all_done &= is_done(oldest)?;
            }
            if !all_done {
                break;
            }

            let delete = |path: &String| Write::delete(self, path, ANY_VERSION);
            in_flight.push_back(self.begin_multi(paths.iter().map(delete).collect()));
        }

        for batch in in_flight {
            all_done &= is_done(batch)?;
        }
        Ok(all_done.then_some(tree.len()))
    }

    /// The znode and all its descendants, parents first.
    fn subtree_paths(&self, root: &str) -> Call<Vec<String>> {
        let mut tree = vec![root.to_owned()];
        if let Some(mut listed) = self.list_tree(root)? {
            listed.sort_unstable();
            tree.extend(listed);
            return Ok(tree);
        }

        let mut at = 0;
        while let Some(path) = tree.get(at).cloned() {
            let (children, _) = self.get_children(&path, Watch::None)?;
            tree.extend(children.iter().map(|name| path::child(&path, name)));
            at += 1;
        }
        Ok(tree)
    }

    /// Visits a znode, then its children in name order, then the descendants of each child. This is
    /// zkCli.sh's order.
    pub fn visit<E: From<CallError>>(
        &self,
        root: &str,
        watch: Watch,
        mut visit: impl FnMut(&str) -> Result<(), E>,
    ) -> Result<(), E> {
        self.get_data(root, watch)?;
        visit(root)?;

        let mut listed = if watch == Watch::Set {
            None
        } else {
            self.list_tree(root)?.map(by_parent)
        };
        let mut parents = vec![root.to_owned()];
        while let Some(parent) = parents.pop() {
            let mut children = match &mut listed {
                Some(listed) => listed.remove(&parent).unwrap_or_default(),
                None => match self.get_children(&parent, watch) {
                    // The znode was deleted after it was listed.
                    Err(CallError::Server(ErrorCode::NO_NODE, _)) => continue,
                    found => found?.0,
                },
            };

            children.sort_by(|a, b| a.encode_utf16().cmp(b.encode_utf16()));
            let children = children.iter().map(|name| path::child(&parent, name));
            let children: Vec<String> = children.collect();

            for child in &children {
                visit(child)?;
            }
            parents.extend(children.into_iter().rev());
        }
        Ok(())
    }

    /// Deletes a subtree with one request. Returns the number of znodes deleted, or `None` if one
    /// request cannot do that.
    fn delete_tree(&self, path: &str) -> Call<Option<usize>> {
        // Recursive removal is limited in size, and so has no flag. It comes with the recursive
        // listing.
        if !self.has(Flag::ListRecursive) {
            return Ok(None);
        }

        // A leaf is left to a plain delete, which needs fewer permissions.
        let below = match self.get_all_children_number(path) {
            Err(_) | Ok(0) => return Ok(None),
            Ok(below) => below,
        };

        let request = RemoveRecursiveRequest {
            path: self.server_path(path)?,
            limit: NO_LIMIT,
        };
        let removed = self.call(OpCode::REMOVE_RECURSIVE, request, nothing);
        Ok(if_possible(removed.wait_at(path))?.map(|()| below as usize + 1))
    }

    /// Returns all descendants, in no particular order, or `None` if one request cannot list them.
    fn list_tree(&self, path: &str) -> Call<Option<Vec<String>>> {
        if !self.has(Flag::ListRecursive) {
            return Ok(None);
        }
        let Ok(below) = self.get_all_children_number(path) else {
            return Ok(None);
        };

        let request = ListRecursiveRequest {
            path: self.server_path(path)?,
            limit: NO_LIMIT,
        };
        let listed = self.call(OpCode::LIST_RECURSIVE, request, names);
        // The server omits znodes that the client may not read.
        let listed = if_possible(listed.wait_at(path))?.filter(|all| all.len() == below as usize);
        Ok(listed.map(|paths| paths.iter().map(|path| self.strip_chroot(path)).collect()))
    }

    /// Whether the server announces this extension of ClickHouse Keeper.
    fn has(&self, flag: Flag) -> bool {
        let flags = self.read(
            OpCode::GET_DATA,
            Flag::PATH.into(),
            Watch::None,
            data_and_stat,
        );
        matches!(flags.wait(), Ok((Some(flags), _)) if flag.is_in(&flags))
    }
}

/// The children's names by parent.
fn by_parent(paths: Vec<String>) -> HashMap<String, Vec<String>> {
    let mut children: HashMap<String, Vec<String>> = HashMap::new();
    for (parent, name) in paths.iter().map(|path| path::split(path)) {
        children.entry(parent.into()).or_default().push(name.into());
    }
    children
}

/// Turns the errors after which the caller falls back to single znodes into `None`.
fn if_possible<T>(result: Call<T>) -> Call<Option<T>> {
    match result.as_ref().map_err(CallError::code) {
        Err(ErrorCode::NO_AUTH | ErrorCode::NOT_EMPTY) => Ok(None),
        Err(ErrorCode::BAD_ARGUMENTS | ErrorCode::MARSHALLING_ERROR) => Ok(None),
        _ => result.map(Some),
    }
}

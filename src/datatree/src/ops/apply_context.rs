//! The context for applying a transaction, and the change events reported to watchers.

use base::ids::{SessionId, Zxid};
use base::time::WallTime;
use jute::{Buffer, Text};
use proto::{ErrorCode, OpCode, Stat};

use super::quota;
use crate::tree::acl::AclList;
use crate::tree::{Kind, NodeId, Tree, path};

/// A znode change to report to watchers. The ACLs determine which clients may be notified.
#[derive(Clone, Copy)]
pub enum Change<'a> {
    Created {
        path: &'a str,
        acl: &'a AclList,
        parent: &'a str,
        parent_acl: &'a AclList,
    },
    Deleted {
        path: &'a str,
        acl: &'a AclList,
        parent: &'a str,
        parent_acl: &'a AclList,
    },
    Data {
        path: &'a str,
        acl: &'a AclList,
    },
}

pub trait ChangeListener {
    /// Returns false if there are no watches, in which case changes need not be reported.
    fn is_watching(&self) -> bool;
    fn on_changed(&mut self, zxid: Zxid, change: Change<'_>);
    /// A znode was created, set or deleted. This and the next two callbacks are invoked even if
    /// there are no watches.
    fn on_written(&mut self, _path: &str, _data_bytes: usize) {}
    fn on_ttl_node_created(&mut self) {}
    fn on_ttl_node_deleted(&mut self) {}
}

/// A no-op listener, for log replay.
pub struct Unwatched;

impl ChangeListener for Unwatched {
    fn is_watching(&self) -> bool {
        false
    }

    fn on_changed(&mut self, _zxid: Zxid, _change: Change<'_>) {}
}

/// The result of a transaction, for the client that requested it.
#[derive(Clone, Debug, PartialEq)]
pub enum Applied<'a> {
    /// Of a delete, a check, a createSession or a closeSession.
    Nothing,
    Error(ErrorCode),
    /// Of a create.
    Path(Text<'a>),
    /// Of a create2, and of the creation of a container or a TTL znode.
    PathStat(Text<'a>, Stat),
    /// Of a setData or a setACL.
    Stat(Stat),
    /// Of a reconfig.
    Data(Buffer<'a>, Stat),
    Multi(Vec<(OpCode, Applied<'a>)>),
}

impl Applied<'_> {
    /// Whether the result, or any result of a multi, is this error.
    pub fn says(&self, code: ErrorCode) -> bool {
        match self {
            Applied::Error(err) => *err == code,
            Applied::Multi(results) => results.iter().any(|(_, result)| result.says(code)),
            _ => false,
        }
    }
}

/// Applies a single transaction to the tree.
pub(super) struct Apply<'t, O: ChangeListener> {
    pub tree: &'t mut Tree,
    pub listener: &'t mut O,
    pub session: SessionId,
    pub zxid: Zxid,
    pub time: WallTime,
}

impl<O: ChangeListener> Apply<'_, O> {
    /// Reports a new znode to the listener. The change for watchers is built only if there are
    /// watches.
    pub(super) fn on_created(&mut self, id: NodeId, path: &str) {
        self.listener
            .on_written(path, self.tree.node(id).data_len());
        if !self.listener.is_watching() {
            return;
        }

        let parent = path::parent_of(path);
        let Some(parent_node) = self.tree.get(parent) else {
            return;
        };
        let change = Change::Created {
            path,
            acl: self.tree.acl(self.tree.node(id)),
            parent: path::shown(parent),
            parent_acl: self.tree.acl(parent_node),
        };
        self.listener.on_changed(self.zxid, change);
    }

    pub(super) fn on_data_changed(&mut self, id: NodeId, path: &str) {
        self.listener
            .on_written(path, self.tree.node(id).data_len());
        if self.listener.is_watching() {
            let acl = self.tree.acl(self.tree.node(id));
            self.listener
                .on_changed(self.zxid, Change::Data { path, acl });
        }
    }

    /// Deletes a znode and its descendants. In a consistent tree there are no descendants, because
    /// prep rejects such a delete. After a fuzzy snapshot the znode may already be gone, or have
    /// children from later transactions. Replaying those transactions recreates the children.
    pub(super) fn delete(&mut self, path: &str) -> Result<(), ErrorCode> {
        let Some(id) = self.tree.find(path) else {
            self.tree.delete_missing_child(path, self.zxid);
            return Err(ErrorCode::NO_NODE);
        };
        self.delete_node(id, path)
    }

    /// Like [`Apply::delete`], for a znode that is known to exist.
    pub(super) fn delete_node(&mut self, id: NodeId, path: &str) -> Result<(), ErrorCode> {
        if path::is_reserved(path::shown(path)) {
            // Only possible with a corrupt log.
            return Err(ErrorCode::BAD_ARGUMENTS);
        }

        if self.tree.node(id).child_count() > 0 {
            for below in self.tree.all_below(id) {
                self.remove(below, &self.tree.path_of(below));
            }
        }
        self.remove(id, path);
        Ok(())
    }

    /// Removes a znode without children, updates the quota usage, and reports the deletion to the
    /// listener.
    fn remove(&mut self, id: NodeId, path: &str) {
        let node = self.tree.node(id);
        let data_len = node.data_len();
        let parent = node.parent_or_root();
        // The ACL may leave the tree with the node.
        let watched_acl = self
            .listener
            .is_watching()
            .then(|| self.tree.acl(node).clone());

        self.listener.on_written(path, 0);
        if let Kind::Ttl(_) = self.tree.kind(node) {
            self.listener.on_ttl_node_deleted();
        }
        self.tree.delete_with_path(id, path, self.zxid);
        quota::on_deleted(self.tree, path, data_len);

        if let Some(acl) = &watched_acl {
            let change = Change::Deleted {
                path,
                acl,
                parent: path::shown(path::parent_of(path)),
                parent_acl: self.tree.acl(self.tree.node(parent)),
            };
            self.listener.on_changed(self.zxid, change);
        }
    }
}

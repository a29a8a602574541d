//! The context for serving a read.

use base::atomics::AtomicBool;
use base::ids::{ConnId, SessionId};
use proto::ErrorCode;

use super::{Rules, SharedValues, WorkMeter};
use crate::auth::Id;
use crate::tree::watch::{Full, Modes, Watches};
use crate::tree::{Node, NodeId, Tree};

/// Access to the watch table. Some implementations take a lock.
pub trait WatchTable {
    fn with(&mut self, change: &mut dyn FnMut(&mut Watches));

    /// Sets a watch, which every later access finds.
    fn add(&mut self, conn: ConnId, path: &str, modes: Modes) -> Result<(), Full>;
}

impl WatchTable for Watches {
    fn with(&mut self, change: &mut dyn FnMut(&mut Watches)) {
        change(self);
    }

    fn add(&mut self, conn: ConnId, path: &str, modes: Modes) -> Result<(), Full> {
        Watches::add(self, conn, path, modes)
    }
}

/// The tree, the settings and the client's state that a read needs.
pub struct ReadContext<'a> {
    pub tree: &'a Tree,
    /// Locked only by requests that need it.
    pub watches: &'a mut dyn WatchTable,
    pub rules: &'a Rules,
    pub conn: ConnId,
    pub session: SessionId,
    pub ids: &'a [Id],
    pub work_meter: WorkMeter,
    /// The client knows ClickHouse Keeper's extensions.
    pub is_extended: &'a AtomicBool,
    /// Receives the parts of the response that are not copied. Starts empty.
    pub shared: SharedValues,
}

impl<'t> ReadContext<'t> {
    pub(super) fn watch(&mut self, path: &str, modes: Modes) -> Result<(), ErrorCode> {
        let added = self.watches.add(self.conn, path, modes);
        added.map_err(|Full| ErrorCode::QUOTA_EXCEEDED)
    }

    /// Fails with NoAuth unless the znode's ACL grants the client `perm`. Also fails if the request
    /// has exceeded its limit of work.
    pub(super) fn allow(&self, node: &Node, perm: i32) -> Result<(), ErrorCode> {
        if self.tree.acl_is_open(node) {
            return Ok(());
        }

        let providers = &self.rules.providers;
        let acl = self.tree.acl(node);
        if self.work_meter.check(providers, acl, perm, self.ids)? {
            Ok(())
        } else {
            Err(ErrorCode::NO_AUTH)
        }
    }

    pub(super) fn find(&self, path: &str) -> Result<(NodeId, &'t Node), ErrorCode> {
        let id = self.tree.find(path).ok_or(ErrorCode::NO_NODE)?;
        Ok((id, self.tree.node(id)))
    }
}

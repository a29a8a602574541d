//! The stages as request handling sees them: references that are cheap to copy.

use base::ids::SessionId;
use base::time::WallTime;
use datatree::ops::Write;

use crate::commit::CommitProcessor;
use crate::connection::connections::Connections;
use crate::context::Context;
use crate::finalize::FinalProcessor;
use crate::forward::Forwarder;
use crate::group::GroupSource;
use crate::prep::{PrepProcessor, Request, Wake};
use crate::sync::SyncProcessor;

#[derive(Clone, Copy)]
pub(crate) struct Stages<'a> {
    pub context: &'a Context,
    pub connections: &'a Connections,
    pub prep: &'a PrepProcessor,
    pub sync: &'a SyncProcessor,
    pub commit: &'a CommitProcessor,
    pub forwarder: &'a Forwarder,
    pub finalize: &'a FinalProcessor,
}

impl Stages<'_> {
    /// Submits a server-generated request. Returns false if this server is neither leader nor standalone.
    pub(crate) fn submit_own(&self, session: SessionId, op: Write, body: &[u8]) -> bool {
        let tree = self.context.tree.read();
        let mut preparing = self.prep.lock();
        let Some(prep) = preparing.prep() else {
            return false;
        };
        let request = Request::internal(session, op, body);
        prep.submit(&tree, &self.context.rules, WallTime::now(), request);
        preparing.submitted(1, GroupSource::Many);
        drop(tree);
        self.sync.schedule_flush(Wake::Disk);
        true
    }
}

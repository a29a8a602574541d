//! The handle through which the member's other modules pass an input to the driver, when a task or
//! a disk write completes.

use std::sync::{Arc, Weak};

use base::ids::LinkId;
use tokio::runtime::Handle;
use tokio::task::AbortHandle;
use zab::Input;

use crate::QuorumPeer;

/// A weak reference to the member, and the runtime on which the member's tasks run.
#[derive(Clone)]
pub(crate) struct DriverHandle(Weak<QuorumPeer>, Handle);

impl DriverHandle {
    pub(crate) fn new(member: Weak<QuorumPeer>) -> DriverHandle {
        DriverHandle(member, Handle::current())
    }

    /// Steps the state machine with `input` now. Takes the core lock.
    pub(crate) fn input(&self, input: Input) {
        self.member().input(input);
    }

    /// Steps the state machine with `input` on a new task. Takes no lock, and does not wait.
    pub(crate) fn input_later(&self, input: Input) {
        let member = self.member();
        self.spawn(async move { member.input(input) });
    }

    /// Drains a link's backlog, in order with the other deferred work.
    pub(crate) fn poll_backlog(&self, link: LinkId) {
        let member = self.member();
        let mut core = member.core.lock();
        core.outbox.poll_backlog(link);
        member.finish(core);
    }

    pub(crate) fn spawn(&self, work: impl Future<Output = ()> + Send + 'static) -> AbortHandle {
        self.1.spawn(work).abort_handle()
    }

    pub(super) fn member(&self) -> Arc<QuorumPeer> {
        self.0.upgrade().expect("the pipeline keeps its member")
    }
}

/// A task that is aborted when dropped.
pub(crate) struct Task(pub AbortHandle);

impl Drop for Task {
    fn drop(&mut self) {
        self.0.abort();
    }
}

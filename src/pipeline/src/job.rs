//! Requests that may block, which another thread executes with no lock held: administrative requests and the steps of
//! Kerberos authentication.
//!
//! Such a request waits until its connection is idle, and the connection takes no further request until the response.
//! That preserves the order of responses, and bounds the pending jobs by the number of connections.

use datatree::tree::Tree;
use tokio::task::{AbortHandle, JoinHandle};

use crate::Pipeline;
use crate::connection::client::{Client, State};
use crate::connection::request_queue::Waiting;

/// Dropped when the request is complete, or when its connection closes.
pub type Job = Box<dyn Send>;

/// The job for a task that waits for a thread. If the connection closes, the task leaves the wait queue.
pub fn abort_on_drop(task: &JoinHandle<()>) -> Job {
    struct AbortOnDrop(AbortHandle);

    impl Drop for AbortOnDrop {
        fn drop(&mut self) {
            self.0.abort();
        }
    }

    Box::new(AbortOnDrop(task.abort_handle()))
}

impl Pipeline {
    /// Calls `respond` with the xid of the client's job, unless the connection has closed. The caller must hold no
    /// lock.
    pub(crate) fn complete_job(
        &self,
        client: &Client,
        respond: impl FnOnce(&mut State, &Tree, i32),
    ) {
        self.connections.enforce_response_budget();
        let tree = self.context.tree.read();
        let mut state = client.state();
        if !state.is_open() {
            return;
        }
        let Some(&Waiting::Job { xid, .. }) = state.queue.front() else {
            return;
        };
        state.queue.pop_front();
        respond(&mut state, &tree, xid);
        // The session may have ended meanwhile, which queues the close.
        let mut watches = self.connections.watches();
        self.finalize
            .respond_to_waiting(client, &mut state, &tree, &mut watches, &mut None);
        drop((watches, state, tree));
        client.flush();
        client.wake();
    }
}

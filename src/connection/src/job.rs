//! Requests that may block, which another thread executes with no lock held: administrative
//! requests and the steps of Kerberos authentication.
//!
//! Such a request waits until its connection is idle, and the connection takes no further request
//! until the response. That preserves the order of responses, and bounds the pending jobs by the
//! number of connections.

use std::mem::DropGuard;

use tokio::task::JoinHandle;

/// The handle of a request that another thread executes. The handle is dropped when the request is
/// complete, or when its connection closes.
pub type Job = Box<dyn Send>;

/// Wraps a spawned task, so that closing the connection cancels the task while it still waits for a
/// thread.
pub fn abort_on_drop(task: &JoinHandle<()>) -> Job {
    Box::new(DropGuard::new(task.abort_handle(), |task| task.abort()))
}

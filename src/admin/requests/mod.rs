//! Executes the administrative requests that tools send in a session. A new command is a module and an arm in
//! `execute`. Java has no counterpart.
//!
//! Every command needs a [`Right`], and runs in one of the `pools` with no lock held.

pub mod backup;
mod drain;
mod log_level;
mod top;

use std::sync::{Arc, Weak};

use datatree::access::{Forbidden, NEEDS_SUPER_USER, Right};
use pipeline::admin::{AdminRequest, Administration};
use pipeline::job::{self, Job};
use proto::ErrorCode;
use proto::additions::admin::{AdminCommand, AdminError};
use tokio::runtime::Handle;

use crate::admin_server::dashboard::users;
use crate::commands::AdminSource;
use crate::status::Status;

/// Executes the pipeline's administrative requests on the current runtime.
pub fn serve(status: &Arc<Status>) {
    status.pipeline.serve_admin(Box::new(Executor {
        status: Arc::downgrade(status),
        runtime: Handle::current(),
    }));
}

struct Executor {
    /// Weak, because the status owns the pipeline.
    status: Weak<Status>,
    runtime: Handle,
}

impl Administration for Executor {
    fn submit(&self, request: AdminRequest) -> Job {
        let task = self.runtime.spawn(run(self.status.clone(), request));
        job::abort_on_drop(&task)
    }
}

async fn run(status: Weak<Status>, request: AdminRequest) {
    let Some(status) = status.upgrade() else {
        return;
    };
    let pool = match request.command {
        AdminCommand::BACKUP => status.pools.expensive.clone(),
        _ => status.pools.cheap.clone(),
    };
    let remote = request.client.remote.ip();
    let respond = move || {
        let result = execute(&status, &request);
        status.pipeline.complete_admin(&request.client, &result);
    };
    // Fails only while the server stops, which closes the connection.
    let _ = pool.run(remote, respond).await;
}

fn execute(status: &Arc<Status>, request: &AdminRequest) -> Result<Vec<u8>, AdminError> {
    let right = match request.command {
        AdminCommand::BACKUP => Right::ReadHistory,
        AdminCommand::DRAIN | AdminCommand::SETTINGS => Right::ManageMembers,
        _ => Right::Operate,
    };
    let (user, tree) = (status.pipeline.user(&request.ids), status.pipeline.tree());
    let applied = tree.applied_zxid().0;
    user.authorize(right, tree).map_err(|why| match why {
        Forbidden::NoAdministrator => AdminError::Code(ErrorCode::NO_AUTH),
        Forbidden::ProtectedZnodes => AdminError::Refused(NEEDS_SUPER_USER.to_owned()),
    })?;
    match request.command {
        AdminCommand::BACKUP => backup::execute(status, request, applied),
        AdminCommand::TOP => top::execute(&status.pipeline, request),
        AdminCommand::DRAIN => drain::execute(&status.pipeline, request),
        AdminCommand::SETTINGS => Ok(status.initial_configuration().into_bytes()),
        AdminCommand::LOG_LEVEL => log_level::execute(request),
        _ => Err(AdminError::Code(ErrorCode::UNIMPLEMENTED)),
    }
}

/// The sender of a request, for the log: `alice from 10.0.0.1:5000`.
fn who(request: &AdminRequest) -> String {
    let (users, remote) = (users(&request.ids), request.client.remote);
    if users.is_empty() {
        format!("a client from {remote}")
    } else {
        format!("{} from {remote}", users.join(","))
    }
}

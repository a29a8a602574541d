//! Executes the administrative requests that tools send in a session. A new command is a module and an arm in
//! `execute`. Java has no counterpart.
//!
//! Every command needs a [`Right`], and runs in one of the `pools` with no lock held.

pub mod backup;
mod drain;
mod kill;
mod log_level;
mod top;

use std::sync::{Arc, Weak};

use datatree::access::{Forbidden, NEEDS_SUPER_USER, Right};
use datatree::auth::Id;
use net::fair_semaphore::FairSemaphore;
use pipeline::admin::{AdminRequest, Administration};
use pipeline::job::{self, Job};
use proto::ErrorCode;
use proto::additions::admin::{AdminCommand, AdminError};
use tokio::runtime::Handle;

use self::backup::RemoteBackups;
use crate::status::Status;
use crate::{clients, events, lock, sessions, slow};

const KILL_STEPS: [AdminCommand; 3] = [
    AdminCommand::REVOKE_SESSION,
    AdminCommand::DISCONNECT_SESSION,
    AdminCommand::CLOSE_SESSION,
];

/// Executes the pipeline's administrative requests on the current runtime.
pub(crate) fn serve(status: &Arc<Status>) {
    status.pipeline.serve_admin(Box::new(Executor {
        status: Arc::downgrade(status),
        backups: Arc::default(),
        runtime: Handle::current(),
    }));
}

struct Executor {
    /// Weak, because the status owns the pipeline.
    status: Weak<Status>,
    backups: Arc<RemoteBackups>,
    runtime: Handle,
}

impl Administration for Executor {
    fn submit(&self, request: AdminRequest) -> Job {
        let work = run(self.status.clone(), self.backups.clone(), request);
        job::abort_on_drop(&self.runtime.spawn(work))
    }
}

async fn run(status: Weak<Status>, backups: Arc<RemoteBackups>, request: AdminRequest) {
    let Some(status) = status.upgrade() else {
        return;
    };
    let pool = pool_for(&status, request.command);
    let remote = request.client.remote.ip();
    let respond = move || {
        let result = execute(&status, &backups, &request);
        status.pipeline.complete_admin(&request.client, &result);
    };
    // Fails only while the server stops, which closes the connection.
    let _ = pool.run(remote, respond).await;
}

pub(crate) fn pool_for(status: &Status, command: AdminCommand) -> Arc<FairSemaphore> {
    match command {
        AdminCommand::BACKUP | AdminCommand::SESSION => status.pools.expensive.clone(),
        _ => status.pools.cheap.clone(),
    }
}

fn execute(
    status: &Status,
    backups: &RemoteBackups,
    request: &AdminRequest,
) -> Result<Vec<u8>, AdminError> {
    let right = match request.command {
        AdminCommand::BACKUP => Right::ReadHistory,
        AdminCommand::DRAIN | AdminCommand::REBALANCE | AdminCommand::SETTINGS => {
            Right::ManageMembers
        }
        // The end of a session deletes znodes, whatever their ACLs.
        command if KILL_STEPS.contains(&command) => Right::ReplaceTree,
        _ => Right::Operate,
    };
    let user = status.pipeline.user(&request.ids);
    let tree = status.pipeline.tree();
    let applied = tree.applied_zxid();
    user.authorize(right, tree).map_err(|why| match why {
        Forbidden::NoAdministrator => AdminError::Code(ErrorCode::NO_AUTH),
        Forbidden::ProtectedZnodes => AdminError::Refused(NEEDS_SUPER_USER.to_owned()),
    })?;
    match request.command {
        AdminCommand::BACKUP => backups.execute(status, request, applied),
        AdminCommand::TOP => top::execute(&status.pipeline, request),
        AdminCommand::REBALANCE => drain::rebalance(&status.pipeline, request),
        AdminCommand::DRAIN => drain::execute(&status.pipeline, request),
        AdminCommand::SETTINGS => Ok(status.config.source.redacted_text().into_bytes()),
        AdminCommand::LOG_LEVEL => log_level::execute(request),
        command if KILL_STEPS.contains(&command) => kill::execute(&status.pipeline, request),
        command => query(status, command, &request.body, &request.ids),
    }
}

/// The commands that change nothing, and that the dashboard sends too. The caller has checked [`Right::Operate`].
pub(crate) fn query(
    status: &Status,
    command: AdminCommand,
    body: &[u8],
    ids: &[Id],
) -> Result<Vec<u8>, AdminError> {
    match command {
        AdminCommand::SESSION => sessions::execute(status, body, ids),
        AdminCommand::CLIENTS => clients::execute(status, body),
        AdminCommand::EVENTS => Ok(events::execute(&status.pipeline)),
        AdminCommand::LOCK => lock::execute(&status.pipeline, body, ids),
        AdminCommand::SLOW => slow::execute(&status.pipeline, body, ids),
        _ => Err(AdminError::Code(ErrorCode::UNIMPLEMENTED)),
    }
}

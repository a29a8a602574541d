//! Executes the administrative requests that tools send in a session. A new command is a module and
//! an arm in `execute`. Java has no counterpart.
//!
//! Every command needs a [`Right`], and runs in one of the `pools` with no lock held.

pub mod backup;
mod drain;
mod kill;
mod log_level;

use std::sync::{Arc, Weak};

use connection::job::{self, Job};
use datatree::access::{Forbidden, LOG_NEEDS_SUPER_USER, NEEDS_SUPER_USER, Right};
use datatree::auth::Id;
use net::fair_semaphore::FairSemaphore;
use pipeline::{AdminRequest, Administration};
use proto::ErrorCode;
use proto::additions::admin::{AdminCommand, AdminError};
use serde_json::{Value, json};
use tokio::runtime::Handle;

use self::backup::RemoteBackups;
use crate::diagnoses::query::Query;
use crate::diagnoses::{clients, lock, sessions, slow};
use crate::status::Status;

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

    let query: Option<Query> = if request.command == AdminCommand::QUERY {
        serde_json::from_slice(&request.body).ok()
    } else {
        None
    };
    let pool = match &query {
        Some(query) => pool_for(&status, query),
        None if request.command == AdminCommand::BACKUP => status.pools.expensive.clone(),
        None => status.pools.cheap.clone(),
    };

    let remote = request.client.remote.ip();
    let respond = move || {
        let result = execute(&status, &backups, &request, query);
        status.pipeline.complete_admin(&request.client, &result);
    };
    // Fails only while the server stops, which closes the connection.
    let _ = pool.run(remote, respond).await;
}

pub(crate) fn pool_for(status: &Status, query: &Query) -> Arc<FairSemaphore> {
    match query {
        Query::FindSessions { .. } | Query::ClientLog { .. } => status.pools.expensive.clone(),
        _ => status.pools.cheap.clone(),
    }
}

/// Checks the right that the request's command needs, and executes the command. `query` is the
/// parsed body of a `QUERY`.
fn execute(
    status: &Status,
    backups: &RemoteBackups,
    request: &AdminRequest,
    query: Option<Query>,
) -> Result<Vec<u8>, AdminError> {
    let right = match request.command {
        AdminCommand::BACKUP => Right::ReadLog,
        AdminCommand::DRAIN | AdminCommand::REBALANCE | AdminCommand::SETTINGS => {
            Right::ManageMembers
        }
        // The end of a session deletes znodes, whatever their ACLs.
        command if KILL_STEPS.contains(&command) => Right::ReplaceTree,
        _ => Right::Operate,
    };

    let user = status.context.user(&request.ids);
    let tree = status.context.tree.read();
    let applied = tree.applied_zxid();
    user.authorize(right, tree).map_err(|why| match why {
        Forbidden::NoAdministrator => AdminError::Code(ErrorCode::NO_AUTH),
        Forbidden::ProtectedZnodes => AdminError::Refused(NEEDS_SUPER_USER.to_owned()),
        Forbidden::ProtectedLog => AdminError::Refused(LOG_NEEDS_SUPER_USER.to_owned()),
    })?;

    match request.command {
        AdminCommand::BACKUP => backups.execute(status, request, applied),
        AdminCommand::QUERY => {
            let query = query.ok_or(AdminError::Code(ErrorCode::MARSHALLING_ERROR))?;
            let response = answer(status, query, &request.ids).map_err(AdminError::Refused)?;
            Ok(response.to_string().into())
        }
        AdminCommand::REBALANCE => drain::rebalance(status, request),
        AdminCommand::DRAIN => drain::execute(status, request),
        AdminCommand::SETTINGS => Ok(status.source_in_force().redacted_settings().into_bytes()),
        AdminCommand::LOG_LEVEL => log_level::execute(request),
        command if KILL_STEPS.contains(&command) => kill::execute(&status.pipeline, request),
        _ => Err(AdminError::Code(ErrorCode::UNIMPLEMENTED)),
    }
}

/// Answers a query from a tool or a dashboard, or says why not. The caller has checked
/// [`Right::Operate`].
pub(crate) fn answer(status: &Status, query: Query, ids: &[Id]) -> Result<Value, String> {
    Ok(match query {
        Query::Events => json!(status.context.events.list()),
        Query::Slow { since } => json!(slow::report(&status.context, since, ids)),
        Query::Lock { path, sessions } => json!(lock::report(
            &status.context,
            &status.connections,
            &path,
            sessions,
            ids
        )?),
        Query::FindSessions { who, period } => json!(sessions::find(status, &who, period)),
        Query::ClientLog { sessions } => json!(sessions::entries(status, &sessions, ids)),
        Query::Clients { order, offset } => json!(clients::ranking(status, &order, offset.into())),
        Query::Top { from, window } => json!(clients::top::list(
            &status.context,
            &status.connections,
            from,
            window.0,
            ids
        )),
    })
}

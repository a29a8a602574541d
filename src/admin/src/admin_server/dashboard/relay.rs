//! Asks all members for a viewer of the dashboard, and executes what other members ask for theirs.
//!
//! A session at another member's client port would have this member's address, certificate and login, and would need the
//! viewer's password. Instead, this member authenticates the viewer and relays the identities on the election port, as
//! a follower forwards a client's identities with a write. Each member then applies its own rules to those identities
//! alone, and executes only commands that change nothing.
//!
//! A relayed request is never relayed again, and does not run in the pool that waits for other members. So members that
//! ask each other cannot deadlock, and a frozen member occupies no thread that monitoring needs.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use datatree::access::Right;
use datatree::auth::{Id, scheme};
use proto::additions::admin::{AdminCommand, AdminError, put_response, read_response};
use serde::{Deserialize, Serialize};
use tokio::runtime::Handle;

use super::NOT_AN_OPERATOR;
use super::view_request::ViewRequest;
use crate::access::is_super;
use crate::admin_server::auth;
use crate::ensemble::responses::{AskError, Members};
use crate::ensemble::survey::Member;
use crate::requests;
use crate::status::Status;

const TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Serialize, Deserialize)]
struct Request {
    /// Only decides whose turn it is in a pool. An `ip` identity is among `ids`.
    remote: IpAddr,
    has_certificate: bool,
    /// Schemes and ids.
    ids: Vec<(String, String)>,
    command: AdminCommand,
    body: Vec<u8>,
}

/// The members as one viewer reaches them. Use only in the pool for the ensemble.
pub(super) struct RelayedMembers<'a> {
    pub viewer: &'a ViewRequest,
    /// From the latest poll, so that nobody waits for a member that is known to be down.
    pub members: &'a [Member],
}

impl Members for RelayedMembers<'_> {
    fn ask(&self, command: AdminCommand, body: &[u8]) -> Vec<(&Member, Result<Vec<u8>, AskError>)> {
        let runtime = Handle::current();
        let start = |member: &Member| {
            let request = Request::of(self.viewer, command, body);
            let response = ask(self.viewer.status.clone(), member.clone(), request);
            runtime.spawn(tokio::time::timeout(TIMEOUT, response))
        };
        let tasks = Vec::from_iter(self.members.iter().map(start));
        let responses = tasks.into_iter().map(|task| match runtime.block_on(task) {
            Ok(Ok(response)) => response,
            _ => Err(AskError::Timeout(TIMEOUT)),
        });
        self.members.iter().zip(responses).collect()
    }
}

impl Request {
    fn of(viewer: &ViewRequest, command: AdminCommand, body: &[u8]) -> Request {
        // No ACL has the hash of the super user's password, so that hash stays here.
        let is_needed = |id: &&Id| !is_super(&viewer.ids) || &*id.scheme == scheme::SUPER;
        let ids = viewer.ids.iter().filter(is_needed);
        let ids = ids.map(|id| (id.scheme.to_string(), id.id.to_string()));
        Request {
            remote: viewer.remote,
            has_certificate: viewer.has_certificate,
            ids: ids.collect(),
            command,
            body: body.to_vec(),
        }
    }
}

async fn ask(status: Arc<Status>, member: Member, request: Request) -> Result<Vec<u8>, AskError> {
    member.check_not_java()?;
    member.report?;
    let other = member.id.filter(|id| *id != status.server_id());
    let response = match status.member.as_ref().zip(other) {
        Some((peer, id)) => {
            let request = crate::json::encode(request);
            read_response(&peer.election_net().relay(id, request).await?)
        }
        None => execute(status, request).await,
    };
    Ok(response?)
}

/// Executes the requests of other members' dashboards, also if this member has none.
pub(crate) fn serve(status: &Arc<Status>) {
    let Some(peer) = &status.member else {
        return;
    };
    let status = Arc::downgrade(status);
    let net = peer.election_net();
    net.execute_relayed_with(Arc::new(move |request| {
        let understood = status.upgrade().zip(serde_json::from_slice(&request).ok());
        Box::pin(async move {
            let mut response = Vec::new();
            if let Some((status, request)) = understood {
                // After an error code the response stays empty, which is a refusal too.
                let _ = put_response(&mut response, &execute(status, request).await);
            }
            response
        })
    }));
}

/// Runs a query from this member's dashboard or from another's, with the viewer's identities.
async fn execute(status: Arc<Status>, request: Request) -> Result<Vec<u8>, AdminError> {
    let pool = requests::pool_for(&status, request.command);
    let work = move || {
        let ids = request
            .ids
            .iter()
            .map(|(scheme, id)| Id::new(&**scheme, &**id));
        let ids = Vec::from_iter(ids);
        let user = status.pipeline.user(&ids);
        if !auth::could_use_client_port(&status, request.has_certificate, &ids)
            || user
                .authorize(Right::Operate, status.pipeline.tree())
                .is_err()
        {
            return Err(AdminError::Refused(NOT_AN_OPERATOR.to_owned()));
        }
        requests::query(&status, request.command, &request.body, &ids)
    };
    let result = pool.run(request.remote, work).await;
    result.map_err(|e| AdminError::Refused(e.to_string()))?
}

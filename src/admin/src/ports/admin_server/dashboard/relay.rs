//! Relays a dashboard's queries to the other members on the election port, and answers theirs.
//!
//! **What the relay protects.** The tools ask on the client port, but the dashboard cannot. Its
//! session there would have this member's address, certificate and SASL login, so every viewer
//! would gain the rights that ACLs give to members. A viewer's own certificate could not be passed
//! on, and a password would travel to every member. And a member without a quorum grants no
//! session, just when its events matter most.
//!
//! Instead, this member authenticates the viewer and relays the identities, as a follower forwards
//! a client's identities with a write. Each member applies its own rules to those identities alone,
//! and a [`Query`] changes no data.
//!
//! **Whom the relay trusts.** A member believes relayed identities only if its election port
//! requires a certificate or SASL. Otherwise anybody could claim them, so the member answers as it
//! would answer an anonymous viewer.
//!
//! A relayed query is never relayed again, and does not run in the pool that waits for other
//! members. So members that ask each other cannot deadlock, and a frozen member occupies no thread
//! that monitoring needs.

use std::sync::Arc;
use std::time::Duration;

use datatree::access::Right;
use datatree::auth::{is_super, scheme};
use proto::additions::admin::AdminError;
use serde_json::{Value, json};
use tokio::runtime::Handle;

use super::NOT_AN_OPERATOR;
use super::view_request::ViewRequest;
use crate::diagnoses::ensemble::survey::{AskError, Member};
use crate::diagnoses::query::Query;
use crate::ports::admin_server::auth::Viewer;
use crate::requests;
use crate::status::Status;

const TIMEOUT: Duration = Duration::from_secs(5);
const NOT_BELIEVED: &str = "Members do not authenticate each other, so your credentials do not count at this member: \
    use its own dashboard, or the command line";

/// Asks all members for one viewer. Blocks, so use it only in the pool for the ensemble. `members`
/// are from the latest poll, so that nobody waits for a member that is known to be down.
pub(super) fn ask_all<'a>(
    asked: &ViewRequest,
    members: &'a [Member],
    query: &Query,
) -> Vec<(&'a Member, Result<Value, AskError>)> {
    let runtime = Handle::current();
    let start = |member: &Member| {
        let response = ask(
            asked.status.clone(),
            member.clone(),
            asked.viewer.clone(),
            query.clone(),
        );
        runtime.spawn(tokio::time::timeout(TIMEOUT, response))
    };

    // All tasks start before the first is awaited, so that the timeouts of silent members do not
    // add up.
    let tasks = Vec::from_iter(members.iter().map(start));
    let responses = tasks.into_iter().map(|task| match runtime.block_on(task) {
        Ok(Ok(response)) => response,
        _ => Err(AskError::Timeout(TIMEOUT)),
    });
    members.iter().zip(responses).collect()
}

/// Puts the viewer's query to one member: directly if that is this server, and otherwise on the
/// election port.
async fn ask(
    status: Arc<Status>,
    member: Member,
    mut viewer: Viewer,
    query: Query,
) -> Result<Value, AskError> {
    member.check_not_java()?;
    member.report?;

    if is_super(&viewer.ids) {
        // No ACL has the hash of the super user's password, so that hash stays here.
        viewer.ids.retain(|id| &*id.scheme == scheme::SUPER);
    }

    let other = member.id.filter(|id| *id != status.server_id());
    let response = match status.member.as_ref().zip(other) {
        Some((peer, id)) => {
            let request = json!([viewer, query]).to_string();
            serde_json::from_str(&peer.election_net().relay(id, request).await?)?
        }
        None => execute(status, viewer, query).await,
    };
    Ok(response.map_err(AdminError::Refused)?)
}

/// Answers the queries of other members' dashboards, also if this member has none.
pub(crate) fn serve(status: &Arc<Status>) {
    let Some(peer) = &status.member else {
        return;
    };

    let status = Arc::downgrade(status);
    let net = peer.election_net();
    net.execute_relayed_with(Arc::new(move |request| {
        let understood = status.upgrade().zip(serde_json::from_str(&request).ok());
        Box::pin(async move {
            let response = match understood {
                Some((status, (viewer, query))) => execute_relayed(status, viewer, query).await,
                None => Err("the query is not understood".to_owned()),
            };
            json!(response).to_string()
        })
    }));
}

/// Answers a query that has arrived on the election port.
async fn execute_relayed(
    status: Arc<Status>,
    claimed: Viewer,
    query: Query,
) -> Result<Value, String> {
    if status.config.authenticates_members() {
        return execute(status, claimed, query).await;
    }
    let response = execute(status, Viewer::anonymous(claimed.remote), query).await;
    response.map_err(|why| format!("{why}. {NOT_BELIEVED}"))
}

/// Answers a query from this member's dashboard or from another's, with the viewer's identities.
async fn execute(status: Arc<Status>, viewer: Viewer, query: Query) -> Result<Value, String> {
    let pool = requests::pool_for(&status, &query);
    let remote = viewer.remote;
    let work = move || {
        viewer
            .authorize(&status, Right::Operate)
            .map_err(|_| NOT_AN_OPERATOR)?;
        requests::answer(&status, query, &viewer.ids)
    };
    pool.run(remote, work).await.map_err(|e| e.to_string())?
}

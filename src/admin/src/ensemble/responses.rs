//! Sends one administrative request to all members, and collects the responses, which are JSON.

use std::io;
use std::time::Duration;

use base::ids::ServerId;
use proto::additions::admin::{AdminCommand, AdminError};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::survey::{Member, NoReport};
use crate::report::ServerState;

/// A way to reach all members with one user's rights.
pub trait Members {
    /// Blocks until each member has responded, or has failed to.
    fn ask(&self, command: AdminCommand, body: &[u8]) -> Vec<(&Member, Result<Vec<u8>, AskError>)>;
}

/// Why one member has not executed an administrative request.
#[derive(Debug, thiserror::Error)]
pub enum AskError {
    #[error(transparent)]
    NoReport(#[from] NoReport),
    #[error("does not serve clients ({0})")]
    NotServing(ServerState),
    #[error("a Java server cannot answer this question")]
    Java,
    #[error("no response within {0:?}")]
    Timeout(Duration),
    #[error(transparent)]
    Connection(#[from] io::Error),
    #[error(transparent)]
    Request(#[from] AdminError),
    #[error(transparent)]
    Response(#[from] serde_json::Error),
}

pub struct Responses<T> {
    /// Never empty. Each report has the id of its member, unless the server is standalone.
    pub reports: Vec<(Option<ServerId>, T)>,
    /// Names each of the other members, and says why the member has not responded.
    pub warnings: Vec<String>,
}

#[derive(Debug, thiserror::Error)]
pub enum NoResponse {
    #[error("{}", .0.join("\n"))]
    Members(Vec<String>),
    #[error(transparent)]
    Request(#[from] jute::Error),
}

/// A record, and the member that it came from.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Sourced<T> {
    /// `None` for a standalone server.
    pub server: Option<ServerId>,
    #[serde(flatten)]
    pub record: T,
}

impl<T: DeserializeOwned> Responses<T> {
    /// Fails unless some member responds.
    pub fn collect(
        members: &dyn Members,
        command: AdminCommand,
        request: &impl Serialize,
    ) -> Result<Self, NoResponse> {
        let mut reports = Vec::new();
        let mut warnings = Vec::new();
        for (member, response) in members.ask(command, &jute::to_vec(request)?) {
            let parse = |json: Vec<u8>| Ok(serde_json::from_slice(&json)?);
            match response.and_then(parse) {
                Ok(report) => reports.push((member.id, report)),
                Err(why) => warnings.push(format!("{}: {why}", member.name())),
            }
        }
        if reports.is_empty() {
            return Err(NoResponse::Members(warnings));
        }
        Ok(Responses { reports, warnings })
    }
}

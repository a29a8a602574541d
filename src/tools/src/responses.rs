//! Reaches all members on their client ports, and prints what `admin` makes of their responses.

use std::io::{self, Write};

use admin::ensemble::in_parallel;
use admin::ensemble::responses::{AskError, Members, NoResponse};
use admin::ensemble::survey::{Member, Survey};
use proto::additions::admin::AdminCommand;
use serde::Serialize;
use serde_json::json;

use crate::error::{Error, Result};
use crate::remote::Remote;
use crate::text::escaped;

pub(crate) struct RemoteMembers<'a> {
    remote: &'a Remote,
    survey: Survey,
}

impl RemoteMembers<'_> {
    pub(crate) fn find(remote: &Remote) -> RemoteMembers<'_> {
        let survey = Survey::take(remote);
        RemoteMembers { remote, survey }
    }

    /// Prints the warnings, and the result as text or as JSON.
    pub(crate) fn print(
        &self,
        text: &str,
        result: &impl Serialize,
        warnings: &[String],
    ) -> Result<()> {
        for warning in warnings {
            let _ = writeln!(io::stderr(), "warning: {}", escaped(warning));
        }
        self.remote.output.print(text, json!(result))
    }
}

impl Members for RemoteMembers<'_> {
    fn ask(&self, command: AdminCommand, body: &[u8]) -> Vec<(&Member, Result<Vec<u8>, AskError>)> {
        let ask = |member: &Member| {
            let client = self.remote.admin_session(member)?;
            Ok(client.admin(command, body)?)
        };
        in_parallel(&self.survey.members, |member| (member, ask(member)))
    }
}

impl From<NoResponse> for Error {
    fn from(error: NoResponse) -> Error {
        let lines = Vec::from_iter(error.to_string().lines().map(escaped));
        Error::failed(lines.join("\n"))
    }
}

/// A table's cell for a value that may be missing.
pub(crate) fn cell(value: Option<impl ToString>) -> String {
    value.map_or("-".to_owned(), |value| value.to_string())
}

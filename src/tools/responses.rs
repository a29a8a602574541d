//! Sends one administrative request to all members, and collects the responses, which are JSON.

use std::io::{self, Write};

use proto::additions::admin::AdminCommand;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::ensemble::survey::Survey;
use crate::error::{Error, Result, bail};
use crate::remote::{Remote, in_parallel};
use crate::text::escaped;

pub(crate) struct Responses<T> {
    /// Never empty. Each report has the id of its member, unless the server is standalone.
    pub reports: Vec<(Option<i64>, T)>,
    /// Why each of the other members has not answered.
    warnings: Vec<String>,
}

impl<T: DeserializeOwned + Send> Responses<T> {
    /// Fails unless some member answers.
    pub(crate) fn collect(
        remote: &Remote,
        survey: &Survey,
        command: AdminCommand,
        request: &impl Serialize,
    ) -> Result<Self> {
        let body = jute::to_vec(request)?;
        let results = in_parallel(&survey.members, |member| -> Result<T> {
            if member.is_java() {
                bail!("a Java server cannot answer this question");
            }
            let client = remote.session_at(std::slice::from_ref(member.serving_address()?))?;
            let response = client.admin(command, &body).map_err(Error::failed)?;
            serde_json::from_slice(&response).map_err(Error::failed)
        });
        let (mut reports, mut warnings) = (Vec::new(), Vec::new());
        for (member, result) in survey.members.iter().zip(results) {
            match result {
                Ok(report) => reports.push((member.id.map(|id| id.0), report)),
                Err(why) => warnings.push(escaped(&format!("{}: {why}", member.name()))),
            }
        }
        if reports.is_empty() {
            return Err(Error::failed(warnings.join("\n")));
        }
        Ok(Responses { reports, warnings })
    }

    /// Prints the result with the warnings.
    pub(crate) fn print(&self, remote: &Remote, text: &str, mut json: Value) -> Result<()> {
        json["warnings"] = json!(self.warnings);
        for warning in &self.warnings {
            let _ = writeln!(io::stderr(), "warning: {warning}");
        }
        remote.output.print(text, json)
    }
}

/// A record as JSON, with the id of the member that it came from.
pub(crate) fn with_server((server, record): &(Option<i64>, impl Serialize)) -> Value {
    let mut json = json!(record);
    json["server"] = json!(server);
    json
}

/// A table's cell for a value that may be missing.
pub(crate) fn cell(value: Option<impl ToString>) -> String {
    value.map_or("-".to_owned(), |value| value.to_string())
}

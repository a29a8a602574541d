//! Runs a diagnosis for `events`, `slow`, `lock`, `session` and `report`: asks all members on their
//! client ports, and prints what `admin` makes of the responses. See [`admin::diagnoses::query`].

use admin::diagnoses::ensemble::in_parallel;
use admin::diagnoses::ensemble::survey::{AskError, Member, Survey};
use admin::diagnoses::query::{Inquiry, Query};
use serde_json::Value;

use crate::common::error::Result;
use crate::common::progress::note;
use crate::common::remote::{self, Remote};

/// Finds the members, lets `gather` ask them, and prints the warnings and the resulting text or
/// JSON.
pub(super) fn diagnose(
    remote: &Remote,
    gather: impl FnOnce(&mut Inquiry<'_>) -> Result<(String, Value)>,
) -> Result<()> {
    let survey = Survey::take(remote);
    let members = |query: &Query| ask_all(remote, &survey, query);
    let mut inquiry = Inquiry::new(&members);
    let (text, json) = gather(&mut inquiry)?;

    print_warnings(&inquiry);
    remote.output.print(text, inquiry.finish(json))
}

pub(super) fn ask_all<'a>(
    remote: &Remote,
    survey: &'a Survey,
    query: &Query,
) -> Vec<(&'a Member, Result<Value, AskError>)> {
    let ask = |member: &Member| remote::query(&remote.admin_session(member)?, query);
    in_parallel(&survey.members, |member| (member, ask(member)))
}

pub(super) fn print_warnings(inquiry: &Inquiry<'_>) {
    for warning in &inquiry.warnings {
        note(format!("warning: {warning}"));
    }
}

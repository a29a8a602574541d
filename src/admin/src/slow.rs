//! What was slow, and why: a server's slow log as one user may see it, for `ferrokeeper slow` and the dashboard.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use base::time::WallTime;
use datatree::auth::Id;
use pipeline::Pipeline;
use proto::additions::admin::{AdminCommand, AdminError};
use serde::{Deserialize, Serialize};
use telemetry::events::EventRecord;
use telemetry::slow_log::{Cause, SlowRequest};

use crate::access::history_filter;
use crate::ensemble::responses::{Members, NoResponse, Responses, Sourced};
use crate::events::{self, Line};

/// Keeps a response below a client's `jute.maxbuffer`.
const REQUESTS_MAX: usize = 100;

#[derive(Debug, Serialize, Deserialize)]
struct SlowReport {
    /// The slowest requests.
    requests: Vec<SlowRequest>,
    /// Includes the requests that are not listed.
    counts: BTreeMap<Cause, u64>,
    /// The reason for the election that delayed a request longest.
    election: Option<String>,
    /// A request that arrives during a pause is read afterwards, and so does not seem slow.
    pauses: Vec<EventRecord>,
}

/// The slow requests of all members.
#[derive(Serialize)]
pub struct SlowRequests {
    /// The slowest first.
    pub requests: Vec<Sourced<SlowRequest>>,
    pub pauses: Vec<Line>,
    pub summary: String,
    pub warnings: Vec<String>,
}

pub fn gather(members: &dyn Members, since: WallTime) -> Result<SlowRequests, NoResponse> {
    let Responses { reports, warnings } =
        Responses::<SlowReport>::collect(members, AdminCommand::SLOW, &since)?;
    let pauses = reports
        .iter()
        .map(|(server, report)| (*server, report.pauses.clone()));
    let pauses = events::merge(pauses);
    let mut summary = summary(reports.iter().map(|(_, report)| report));
    if let Some(pause) = events::longest_pause(&pauses) {
        summary += &format!(" {pause}");
    }
    let mut requests = Vec::new();
    for (server, report) in reports {
        let records = report.requests.into_iter();
        requests.extend(records.map(|record| Sourced { server, record }));
    }
    requests.sort_by_key(|request| Reverse(request.record.waited));
    Ok(SlowRequests {
        requests,
        pauses,
        summary,
        warnings,
    })
}

pub(crate) fn execute(pipeline: &Pipeline, body: &[u8], ids: &[Id]) -> Result<Vec<u8>, AdminError> {
    let report = report(pipeline, jute::from_slice(body)?, ids);
    Ok(crate::json::encode(report))
}

/// The waits that ended after that time. The caller has checked that the user may operate the server.
fn report(pipeline: &Pipeline, since: WallTime, ids: &[Id]) -> SlowReport {
    let mut requests = pipeline.context.slow_log.requests();
    let mut counts = BTreeMap::new();
    requests.retain(|request| request.time >= since);
    for request in &requests {
        *counts.entry(request.cause).or_default() += request.count;
    }
    requests.sort_by_key(|request| Reverse(request.waited));
    let delayed = requests
        .iter()
        .find(|request| request.cause == Cause::Election);
    let election = delayed.and_then(|request| election_before(pipeline, request.time));
    requests.truncate(REQUESTS_MAX);
    let is_visible = history_filter(pipeline, ids);
    for SlowRequest { path, time, .. } in &mut requests {
        path.take_if(|path| !is_visible(path, *time));
    }
    let mut pauses = pipeline.context.events.list();
    let threshold = Some(pipeline.settings().slow_threshold);
    pauses.retain(|one| one.time >= since && one.event.pause() >= threshold);
    SlowReport {
        requests,
        counts,
        pauses,
        election,
    }
}

fn election_before(pipeline: &Pipeline, time: WallTime) -> Option<String> {
    let mut records = pipeline.context.events.list().into_iter();
    let record = records.rfind(|one| one.event.ends_role() && one.time <= time)?;
    Some(format!("The server {}", record.event))
}

/// A sentence about the cause that delayed the most requests.
fn summary<'a>(reports: impl IntoIterator<Item = &'a SlowReport>) -> String {
    let mut counts = BTreeMap::<Cause, u64>::new();
    let reports = Vec::from_iter(reports);
    let election = reports.iter().find_map(|report| report.election.as_deref());
    for (cause, count) in reports.iter().flat_map(|report| &report.counts) {
        *counts.entry(*cause).or_default() += count;
    }
    let all: u64 = counts.values().sum();
    let Some((cause, count)) = counts.into_iter().max_by_key(|(_, count)| *count) else {
        return "No wait above slowRequest.thresholdMs is on record for this period.".to_owned();
    };
    let explanation = match cause {
        Cause::Admission => "Too many requests were in flight: `ferrokeeper top` shows whose",
        Cause::Election => election.unwrap_or("The server had no leader: its log file says why"),
        Cause::Quorum => "The other members were slow: check their disks, and the network",
        Cause::Disk => "The server's disk stalled: see `ferrokeeper help alarms slow_disk`",
        Cause::Client => "The client did not read its responses: check the client and its network",
        Cause::Cpu => "The server was busy: look for large requests and CPU limits",
        Cause::Pause => "The server's process did not run",
    };
    format!("Likely cause: {cause} ({count} of {all} slow requests). {explanation}.")
}

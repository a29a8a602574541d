//! Merges the members' slow logs and names the likely cause, for `ferrokeeper slow` and the
//! dashboard.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use base::time::WallTime;
use context::Context;
use datatree::auth::Id;
use serde::{Deserialize, Serialize};
use telemetry::events::EventRecord;
use telemetry::slow_log::{Cause, SlowRequest};

use crate::common::access::history_filter;
use crate::diagnoses::events::{self, Line};
use crate::diagnoses::query::{Inquiry, NoResponse, Query, Sourced, sourced};

/// The maximum number of requests in one member's report. Keeps a response below a client's
/// `jute.maxbuffer`.
const REQUESTS_MAX: usize = 100;

/// One member's slow log, as one user may see it.
#[derive(Serialize, Deserialize)]
pub(crate) struct SlowReport {
    /// The slowest requests.
    requests: Vec<SlowRequest>,
    /// Includes the requests that are not listed.
    counts: BTreeMap<Cause, u64>,
    /// The reason for the election that delayed a request longest.
    election: Option<String>,
    /// The member's pauses. A request that arrives during a pause is read afterwards, and so does
    /// not seem slow.
    pauses: Vec<EventRecord>,
}

/// The slow requests of all members.
#[derive(Serialize)]
pub struct SlowRequests {
    /// The slowest first.
    pub requests: Vec<Sourced<SlowRequest>>,
    pub pauses: Vec<Line>,
    pub summary: String,
}

/// Merges the slow requests and the pauses of all members since that time, and names the likely
/// cause.
pub fn gather(inquiry: &mut Inquiry<'_>, since: WallTime) -> Result<SlowRequests, NoResponse> {
    let mut requests = Vec::new();
    let mut pauses = Vec::new();
    let mut counts = BTreeMap::new();
    let mut election = None;
    for Sourced { record, server } in inquiry.ask::<SlowReport>(Query::Slow { since })? {
        requests.extend(sourced(server, record.requests));
        pauses.extend(sourced(server, record.pauses));
        election = election.or(record.election);
        for (cause, count) in record.counts {
            *counts.entry(cause).or_default() += count;
        }
    }

    requests.sort_by_key(|request| Reverse(request.record.waited));
    let pauses = events::merge(pauses);

    let mut summary = summary(counts, election.as_deref());
    if let Some(pause) = events::longest_pause(&pauses) {
        summary += &format!(" {pause}");
    }

    Ok(SlowRequests {
        requests,
        pauses,
        summary,
    })
}

/// Reports this member's slow requests and pauses that ended at `since` or later. The caller has
/// checked that the user may operate the server.
pub(crate) fn report(context: &Context, since: WallTime, ids: &[Id]) -> SlowReport {
    let mut requests = context.slow_log.requests();
    let mut counts = BTreeMap::new();
    requests.retain(|request| request.time >= since);
    for request in &requests {
        *counts.entry(request.cause).or_default() += request.count;
    }

    requests.sort_by_key(|request| Reverse(request.waited));
    let delayed = requests
        .iter()
        .find(|request| request.cause == Cause::Election);
    let election = delayed.and_then(|request| election_before(context, request.time));

    requests.truncate(REQUESTS_MAX);
    let is_visible = history_filter(context, ids);
    for SlowRequest { path, time, .. } in &mut requests {
        path.take_if(|path| !is_visible(path, *time));
    }

    let mut pauses = context.events.list();
    let threshold = Some(context.settings.live.slow_threshold());
    pauses.retain(|one| one.time >= since && one.event.pause() >= threshold);

    SlowReport {
        requests,
        counts,
        pauses,
        election,
    }
}

fn election_before(context: &Context, time: WallTime) -> Option<String> {
    let mut records = context.events.list().into_iter();
    let record = records.rfind(|one| one.event.ends_role() && one.time <= time)?;
    Some(format!("The server {}", record.event))
}

/// A sentence about the cause that delayed the most requests.
fn summary(counts: BTreeMap<Cause, u64>, election: Option<&str>) -> String {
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

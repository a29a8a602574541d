//! Says whose fault the end of a session probably was. Where the facts fit several causes, the
//! sentence names them all.

use std::time::Duration;

use base::time::WallTime;
use telemetry::client_log::{ClientEvent, ConnectionRecord, ConnectionState, Outage, SessionState};

use super::report::Evidence;
use crate::diagnoses::ensemble::survey::server_name;

/// How long a server may take to notice an event: a closed socket after an outage, or a session's
/// deadline.
const SLACK: Duration = Duration::from_secs(2);
const NOT_IN_TIME: &str = "and the client did not reconnect in time";

pub(super) struct Facts<'a> {
    pub state: SessionState,
    pub timeout: Duration,
    pub ended_at: WallTime,
    /// The most precise entry of the last known connection.
    pub last: Option<&'a Evidence>,
    pub is_killed: bool,
    /// The client tried to resume the session after its end.
    pub has_returned: bool,
    /// The starts and outages of all members.
    pub of_servers: Vec<&'a Evidence>,
    pub is_partial: bool,
}

/// The name of a cause, and the sentence.
type Verdict = (&'static str, String);

/// Returns the probable cause of the session's end, or says that the session is alive.
pub(super) fn verdict(facts: &Facts<'_>) -> Verdict {
    if facts.state == SessionState::Expired
        && !facts.is_killed
        && let Some(verdict) = of_expiry(facts)
    {
        return verdict;
    }

    if facts.state == SessionState::Alive
        && let Some(silence) = overdue(facts)
    {
        let text = format!(
            "The session is alive. But its client has been silent for {} s of the timeout's {} s, and may be frozen.",
            silence.as_secs(),
            facts.timeout.as_secs()
        );
        return ("alive", text);
    }

    let (cause, text) = match facts.state {
        SessionState::Alive => ("alive", "The session is alive."),
        SessionState::Closed => ("closed", "Nobody's fault: the client closed the session."),
        _ if facts.is_killed => ("killed", "An administrator killed the session."),
        _ if facts.is_partial => (
            "unknown",
            "The cause is unknown: the client's last member is probably missing from this answer, and if that \
             member failed, the client reached no other in time.",
        ),
        _ => (
            "unknown",
            "The cause is unknown: no server has a record of the last connection's end.",
        ),
    };
    (cause, text.to_owned())
}

/// For how long an open connection has been silent, if the client has missed a ping.
fn overdue(facts: &Facts<'_>) -> Option<Duration> {
    let last = facts.last?;
    let connection = last.connection()?;
    let silence = last.record.time - connection.heard_at;
    let is_overdue = connection.state == ConnectionState::Open && silence > facts.timeout / 2;
    is_overdue.then_some(silence)
}

/// Explains an expiry by the session's last connection: by a restart of the member, by an outage,
/// or by how the connection ended. `None` if the entries do not tell.
fn of_expiry(facts: &Facts<'_>) -> Option<Verdict> {
    let last = facts.last?;
    let outlived = facts.ended_at - last.record.time;
    if facts.is_partial && outlived > facts.timeout * 3 / 2 + SLACK {
        // Some other connection has probably kept the session alive.
        return None;
    }

    let Some(connection) = last.connection() else {
        return of_restart(facts, last);
    };
    of_outage(facts, last, connection).or_else(|| of_connection(facts, last, connection))
}

/// Blames the member of the last connection, if that member has started since the connection's last
/// entry. A server that stops records no end for its connections.
fn of_restart(facts: &Facts<'_>, last: &Evidence) -> Option<Verdict> {
    let is_start =
        |one: &&&Evidence| one.server == last.server && one.record.event == ClientEvent::Started;
    let start = facts.of_servers.iter().find(is_start)?;

    let text = format!(
        "Probably the ensemble's fault: {} stopped or crashed, and the client did not reconnect in time.",
        server_name(last.server)
    );
    (start.record.time > last.record.time).then_some(("member_stopped", text))
}

/// Blames an outage of the ensemble, such as a pause or an election. An outage is to blame if the
/// connection was lost in the outage, and late enough for a client to give up.
fn of_outage(facts: &Facts<'_>, last: &Evidence, connection: ConnectionRecord) -> Option<Verdict> {
    use ConnectionState::{Closed, NoQuorum, Reset};
    let lost_at = last.record.time.min(facts.ended_at);
    let was_given_up = matches!(connection.state, Closed | Reset | NoQuorum);

    let outages = facts.of_servers.iter().filter_map(|one| {
        let ClientEvent::Outage(outage, _) = one.record.event else {
            return None;
        };

        let patient_until = one.began_at() + facts.timeout / 3;
        let is_here = one.server == last.server;
        let period = patient_until..=one.record.time + SLACK;
        let is_affected = if was_given_up {
            is_here || connection.was_waiting
        } else {
            is_here && outage == Outage::Pause && lost_at <= one.record.time
        };
        let is_cause = is_affected && patient_until <= one.record.time && period.contains(&lost_at);
        is_cause.then_some((outage, one))
    });
    let (outage, evidence) = outages.min()?;

    let cause = match outage {
        Outage::Pause => "member_paused",
        Outage::DiskStall => "disk_stall",
        Outage::Election => "election",
    };
    let text = format!(
        "Probably the ensemble's fault: {}, during which the client lost its connection, and the client did not \
         reconnect in time.",
        evidence.line()?.text
    );
    Some((cause, text))
}

/// Derives the cause of an expiry from the state in which the last connection ended.
fn of_connection(
    facts: &Facts<'_>,
    last: &Evidence,
    connection: ConnectionRecord,
) -> Option<Verdict> {
    use ConnectionState::*;
    // Clients send a ping after a third of the timeout.
    let was_overdue = last.record.time - connection.heard_at > facts.timeout / 2;

    let (cause, whose, conclusion) = match connection.state {
        Open | Moved | SessionClosed => return None,
        Silent => (
            "silent",
            "the client's or the network's",
            "and the server cannot tell a frozen process from a cut link",
        ),
        Frozen => (
            "client_frozen",
            "the client's",
            "so the process was frozen, as by a GC pause (behind a proxy, a cut link looks the same)",
        ),
        Unreachable => (
            "network",
            "the network's",
            "so the link was cut or that machine was down, which the server cannot tell apart",
        ),
        NotReading => (
            "client_not_reading",
            "the client's",
            "so the process was stuck or frozen",
        ),
        Closed | Reset | NoQuorum if was_overdue && !connection.was_waiting => (
            "silent",
            "the client's or the network's",
            "but had fallen silent before, and the server cannot tell a frozen process from a cut link",
        ),
        Closed | Reset if facts.has_returned => (
            "client_late",
            "the client's or the network's",
            "and the client came back too late, after a pause or because no member was reachable",
        ),
        Closed | Reset => (
            "client_gone",
            "the client's",
            "and the client never came back, so the process was killed or exited without closing the session \
             (or a proxy dropped the connection)",
        ),
        NoQuorum => ("election", "the ensemble's", NOT_IN_TIME),
        Evicted => ("evicted", "the client's", NOT_IN_TIME),
        Shed | Rejected => ("disconnected", "the client's", NOT_IN_TIME),
    };

    let server = server_name(last.server);
    let state = connection.state.describe();
    let text = format!("Probably {whose} fault: the connection to {server} {state}, {conclusion}.");
    Some((cause, text))
}

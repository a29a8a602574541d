//! Asks the other members for their reports. Ferrokeeper members are queried on the election port,
//! which every member has. Java members are queried with `srvr` on the client port.
//!
//! The dashboard asks for itself. The four-letter command `mbrs` asks for a tool that reaches only
//! this member. That needs no credentials, because each member shows the same report to anybody. A
//! stranger cannot choose who is dialled, or cause more than one round of queries at a time. The
//! dashboard's cache would not do: a restart may follow the tool's verdict, so a response has only
//! reports that were made after its request.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use base::ids::ServerId;
use proto::four_letter::Command;
use quorum::{MemberView, QuorumPeer};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::common::pools::ENSEMBLE_THREADS;
use crate::report::{RelayedReport, Report, ReportedRole};

const SRVR_TIMEOUT: Duration = Duration::from_millis(500);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);
const RESPONSE_BYTES_MAX: u64 = 4096;
/// Back-off after a member did not understand the election-port query. A Java server logs an error
/// each time.
const QUERY_BACK_OFF: Duration = Duration::from_mins(10);
/// The pause between two rounds for `mbrs`.
const RELAY_PAUSE: Duration = Duration::from_millis(250);

type RelayRequest = oneshot::Sender<Vec<RelayedReport>>;

/// The handle to the task that collects the reports for `mbrs`, away from the threads that serve
/// clients.
pub(crate) struct ReportRelay(mpsc::Sender<RelayRequest>);

impl ReportRelay {
    /// Starts the task on the current runtime.
    pub(crate) fn start(own: &Arc<QuorumPeer>) -> ReportRelay {
        let (sender, requests) = mpsc::channel(ENSEMBLE_THREADS);
        tokio::spawn(relay(Arc::downgrade(own), requests));
        ReportRelay(sender)
    }

    /// Returns the other members' reports. Blocks until the next round is complete, so use it only
    /// in the pool for the ensemble. `None` while the server stops.
    pub(crate) fn reports(&self) -> Option<Vec<RelayedReport>> {
        let (request, response) = oneshot::channel();
        self.0.blocking_send(request).ok()?;
        response.blocking_recv().ok()
    }
}

/// Answers the requests of `mbrs` in rounds. All waiting requests share the reports of the next
/// round, and a pause follows each round.
async fn relay(own: Weak<QuorumPeer>, mut requests: mpsc::Receiver<RelayRequest>) {
    let mut methods = BTreeMap::new();
    let mut waiting = Vec::new();
    while requests.recv_many(&mut waiting, ENSEMBLE_THREADS).await > 0
        && let Some(own) = own.upgrade()
    {
        let reports = ask_all(&own, &mut methods).await;
        for request in waiting.drain(..) {
            let _ = request.send(reports.clone());
        }
        tokio::time::sleep(RELAY_PAUSE).await;
    }
}

/// Returns the reports of the members that give one, and updates `methods` for the next round.
async fn ask_all(
    own: &Arc<QuorumPeer>,
    methods: &mut BTreeMap<ServerId, QueryMethod>,
) -> Vec<RelayedReport> {
    let mut asked = JoinSet::new();
    for view in own.members().into_iter().filter(|view| !view.is_self) {
        let before = methods.get(&view.id).copied();
        let own = own.clone();
        asked.spawn(async move { (view.id, ask(&own, &view, before).await) });
    }

    methods.clear();
    let mut reports = Vec::new();
    while let Some(finished) = asked.join_next().await {
        let Ok((id, Ok((method, report)))) = finished else {
            continue;
        };
        match method {
            // Ferrokeeper has replaced Java there, and `srvr` would hide its alarms. The next round
            // asks anew.
            QueryMethod::Srvr if !report.is_java && report.is_in_quorum() => continue,
            QueryMethod::Srvr | QueryMethod::ElectionPort => {
                reports.push(RelayedReport::new(id, report))
            }
            QueryMethod::Neither(_) => {}
        }
        methods.insert(id, method);
    }

    reports
}

/// How a member was queried.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum QueryMethod {
    ElectionPort,
    Srvr,
    /// The member is connected, but has given no usable response since this time.
    Neither(Instant),
}

/// Asks one member for a report, and returns the method that was used. `before` is how that member
/// was queried last time. Unless the election port worked then, `srvr` goes first, because a Java
/// server logs an error for each query on the election port.
pub(crate) async fn ask(
    own: &Arc<QuorumPeer>,
    view: &MemberView,
    before: Option<QueryMethod>,
) -> io::Result<(QueryMethod, Report)> {
    if before != Some(QueryMethod::ElectionPort) {
        let from_srvr = match &view.client {
            Some((host, port)) => timeout(SRVR_TIMEOUT, ask_srvr(host, *port))
                .await
                .ok()
                .flatten(),
            None => None,
        };
        if let Some(report) = from_srvr
            && (before.is_some() || report.is_java)
        {
            return Ok((QueryMethod::Srvr, report));
        }

        if let Some(QueryMethod::Neither(since)) = before
            && since.elapsed() < QUERY_BACK_OFF
            && own.election_net().is_connected(view.id)
        {
            return Ok((QueryMethod::Neither(since), Report::default()));
        }
    }

    let answer = timeout(RESPONSE_TIMEOUT, own.election_net().ask(view.id)).await??;
    Ok(match parse(&answer) {
        Some(report) => (QueryMethod::ElectionPort, report),
        None => (QueryMethod::Neither(Instant::now()), Report::default()),
    })
}

async fn ask_srvr(host: &str, port: u16) -> Option<Report> {
    let mut stream = TcpStream::connect((host, port)).await.ok()?;
    stream.write_all(Command::Srvr.encode()).await.ok()?;
    let mut text = Vec::new();
    let mut stream = stream.take(RESPONSE_BYTES_MAX);
    stream.read_to_end(&mut text).await.ok()?;
    parse(&String::from_utf8_lossy(&text))
}

/// Parses the response to a status query or to `srvr`. The peer may only pretend to be a member.
pub(crate) fn parse(text: &str) -> Option<Report> {
    let mut report = Report::from_json(text).or_else(|| Report::from_srvr(text))?;
    report.received_at = Some(Instant::now());
    (report.role != Some(ReportedRole::Standalone)).then_some(report)
}

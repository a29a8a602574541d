//! Asks the other members for their reports. Ferrokeeper members are queried on the election port, which every member
//! has. Java members are queried with `srvr` on the client port.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use proto::four_letter::Command;
use quorum::{MemberView, QuorumPeer};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::report::{Report, Role};

const WORD_LIMIT: Duration = Duration::from_millis(500);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);
const RESPONSE_BYTES_MAX: u64 = 4096;
/// Back-off after a member did not understand the election-port query. A Java server logs an error each time.
const QUESTION_AGAIN: Duration = Duration::from_secs(600);

/// How a member was queried.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum QueryMethod {
    ElectionPort,
    Srvr,
    /// The member is connected, but has given no usable response since this time.
    Neither(Instant),
}

/// Asks one member. `before` is how that member was queried last time.
pub(crate) async fn ask(
    own: &Arc<QuorumPeer>,
    view: &MemberView,
    before: Option<QueryMethod>,
) -> io::Result<(QueryMethod, Report)> {
    if before != Some(QueryMethod::ElectionPort) {
        let word = match &view.client {
            Some((host, port)) => timeout(WORD_LIMIT, word(host, *port)).await.ok().flatten(),
            None => None,
        };
        if let Some(report) = word
            && (before.is_some() || report.is_java)
        {
            return Ok((QueryMethod::Srvr, report));
        }
        if let Some(QueryMethod::Neither(since)) = before
            && since.elapsed() < QUESTION_AGAIN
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

async fn word(host: &str, port: u16) -> Option<Report> {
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
    (report.role != Some(Role::Standalone)).then_some(report)
}

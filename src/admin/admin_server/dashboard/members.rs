//! Polls the state of each ensemble member. Ferrokeeper members are queried on the election port, which every member
//! has. Java members are queried with `srvr` on the client port.
//!
//! Only members are polled, only while the dashboard is open, and at most once every few seconds. An unresponsive
//! member delays the page only briefly.

use std::collections::HashMap;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use base::alarms::AlarmKind;
use base::ids::{ServerId, Zxid};
use base::json::{Json, Object};
use base::timestamp::wall_ms;
use base::version;
use quorum::{MemberView, QuorumPeer};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::Mutex;
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::admin_server::response::hex;
use crate::four_letter::StatusSource;
use crate::status::Status;

const EVERY: Duration = Duration::from_secs(3);
const WORD_LIMIT: Duration = Duration::from_millis(500);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);
const RESPONSE_BYTES_MAX: u64 = 4096;
/// Back-off after a member did not understand the election-port query. A Java server logs an error each time.
const QUESTION_AGAIN: Duration = Duration::from_secs(600);
/// After a longer pause between polls, a member that is down again may have been up in between.
const CONTINUITY: Duration = Duration::from_secs(120);
/// Limit on the absent members in one report, so that the report fits into a response.
const ABSENCES_MAX: usize = 16;

/// The status that a member reports.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct StatusReport {
    state: String,
    zxid: Option<i64>,
    /// How many transactions the member was ahead of this server at response time. `None` if the epochs differ, because
    /// then the distance is unknown.
    ahead: Option<i64>,
    version: Option<String>,
    /// Free and total bytes of its disk.
    disk: Option<(i64, i64)>,
    /// The address of the member's dashboard, and whether the dashboard uses TLS.
    dashboard: Option<(SocketAddr, bool)>,
    is_drained: bool,
    alarms: Vec<AlarmKind>,
    /// The members that this member has lost contact with, and when, by this server's clock.
    absences: Vec<(ServerId, i64)>,
}

/// How a member was queried.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum QueryMethod {
    ElectionPort,
    Srvr,
    /// The member is connected, but has given no usable response since this time.
    Neither(Instant),
}

#[derive(Clone, Debug)]
struct Failure {
    why: String,
    /// When the first of the consecutive failed queries was made.
    noticed_unix_ms: i64,
}

/// The result of querying each of the other members.
#[derive(Clone, Default)]
pub(super) struct Poll(HashMap<ServerId, Result<(QueryMethod, StatusReport), Failure>>);

#[derive(Default)]
pub(super) struct Poller(Mutex<Option<(Instant, Poll)>>);

impl Poller {
    pub async fn look(&self, status: &Status) -> Poll {
        let Some(own) = status.member() else {
            return Poll::default();
        };
        let mut last = self.0.lock().await;
        let (before, is_continuous) = match &*last {
            Some((at, poll)) if at.elapsed() < EVERY => return poll.clone(),
            Some((at, poll)) => (poll.clone(), at.elapsed() < CONTINUITY),
            None => (Poll::default(), false),
        };
        let (mut asked, began_unix_ms) = (JoinSet::new(), wall_ms());
        for view in own.members().into_iter().filter(|view| !view.is_self) {
            let way = before.response(view.id).map(|(way, _)| *way);
            let own = own.clone();
            asked.spawn(async move { (view.id, ask(&own, &view, way).await) });
        }
        let mut poll = Poll::default();
        while let Some(finished) = asked.join_next().await {
            let Ok((id, result)) = finished else {
                continue;
            };
            let result = match result {
                Ok((way, mut report)) => {
                    let own = status.pipeline.tree().last_zxid();
                    let zxid = report
                        .zxid
                        .filter(|zxid| Zxid(*zxid).epoch() == own.epoch());
                    report.ahead = zxid.map(|zxid| zxid - own.0);
                    Ok((way, report))
                }
                Err(error) => {
                    let earlier = before.failure(id).filter(|_| is_continuous);
                    Err(Failure {
                        why: diagnose(&error),
                        noticed_unix_ms: earlier
                            .map_or(began_unix_ms, |failure| failure.noticed_unix_ms),
                    })
                }
            };
            poll.0.insert(id, result);
        }
        *last = Some((Instant::now(), poll.clone()));
        poll
    }
}

impl Poll {
    fn response(&self, id: ServerId) -> Option<&(QueryMethod, StatusReport)> {
        self.0.get(&id)?.as_ref().ok()
    }

    fn failure(&self, id: ServerId) -> Option<&Failure> {
        self.0.get(&id)?.as_ref().err()
    }
}

/// What a failed query says about the member.
fn diagnose(error: &io::Error) -> String {
    match error.kind() {
        ErrorKind::ConnectionRefused => {
            "Connection refused: the process is not running.".to_owned()
        }
        ErrorKind::TimedOut => {
            "No response: the process is frozen, the machine is down, or the network is cut."
                .to_owned()
        }
        ErrorKind::HostUnreachable | ErrorKind::NetworkUnreachable => {
            "No route to the host: the machine is down, or the network is cut.".to_owned()
        }
        _ => format!("The election port cannot be queried: {error}"),
    }
}

/// When contact with a member ended, according to the best witness. The leader exchanges heartbeats with the member,
/// whereas another member may notice nothing for hours.
fn absent_since<'a>(id: ServerId, reports: impl Iterator<Item = &'a StatusReport>) -> Option<i64> {
    let testimonies = reports.filter_map(|report| {
        let (_, since) = report.absences.iter().find(|(absent, _)| *absent == id)?;
        Some((report.state == "leader", *since))
    });
    testimonies.max().map(|(_, since)| since)
}

async fn ask(
    own: &Arc<QuorumPeer>,
    view: &MemberView,
    before: Option<QueryMethod>,
) -> io::Result<(QueryMethod, StatusReport)> {
    if before != Some(QueryMethod::ElectionPort) {
        let word = match &view.client {
            Some((host, port)) => timeout(WORD_LIMIT, word(host, *port)).await.ok().flatten(),
            None => None,
        };
        if let Some(report) = word
            && (before.is_some() || report.is_of_java())
        {
            return Ok((QueryMethod::Srvr, report));
        }
        if let Some(QueryMethod::Neither(since)) = before
            && since.elapsed() < QUESTION_AGAIN
            && own.is_connected(view.id)
        {
            return Ok((QueryMethod::Neither(since), StatusReport::of_silent(view)));
        }
    }
    let answer = timeout(RESPONSE_TIMEOUT, own.ask(view.id)).await??;
    Ok(match parse(&answer) {
        Some(report) => (QueryMethod::ElectionPort, report),
        None => (
            QueryMethod::Neither(Instant::now()),
            StatusReport::of_silent(view),
        ),
    })
}

async fn word(host: &str, port: u16) -> Option<StatusReport> {
    let mut stream = TcpStream::connect((host, port)).await.ok()?;
    stream.write_all(b"srvr").await.ok()?;
    let mut text = Vec::new();
    let mut stream = stream.take(RESPONSE_BYTES_MAX);
    stream.read_to_end(&mut text).await.ok()?;
    parse(&String::from_utf8_lossy(&text))
}

/// This server's response to a status query: some lines of `srvr`, and a few more.
pub fn about(status: &Status) -> String {
    let zxid = status.pipeline.tree().last_zxid().0;
    let mut text = format!(
        "Zookeeper version: {}\nZxid: 0x{zxid:x}\nMode: {}\n",
        version::FULL,
        state(status)
    );
    text += &crate::duplicate::process_line(status);
    if let Some((free, total)) = status.disk_space() {
        text += &format!("Disk: {free} {total}\n");
    }
    if let Some(address) = status.dashboard.get() {
        text += &format!("Dashboard: {address}\n");
    }
    if status.pipeline.drain.is_on() {
        text += "Drained: true\n";
    }
    for kind in alarm_kinds(status) {
        text += &format!("Alarm: {}\n", kind.name());
    }
    if let Some(member) = status.member() {
        // Ages rather than times, because the members' clocks may differ.
        for (id, age) in member.absences().iter().take(ABSENCES_MAX) {
            text += &format!("Absent: {id} {}\n", age.as_millis());
        }
        text += &member.history_report().to_string();
    }
    text
}

fn alarm_kinds(status: &Status) -> Vec<AlarmKind> {
    let kinds = AlarmKind::ALL.iter().copied();
    kinds
        .filter(|kind| status.pipeline.alarms.is_raised(*kind))
        .collect()
}

fn state(status: &Status) -> &'static str {
    match (status.state(), status.peer_state()) {
        (Some(state), _) => state.name(),
        (None, Some(state)) if state != "looking" => "joining",
        (None, _) => "looking",
    }
}

/// Parses a response. The input is untrusted: the peer may only pretend to be a member.
fn parse(text: &str) -> Option<StatusReport> {
    if text.contains("not currently serving") {
        return Some(StatusReport {
            state: "not serving".to_owned(),
            ..StatusReport::default()
        });
    }
    let line = |name: &str| text.lines().find_map(|line| line.strip_prefix(name));
    let known = [
        "leader",
        "follower",
        "observer",
        "read-only",
        "looking",
        "joining",
    ];
    let state = line("Mode: ")?.trim();
    let state = known.into_iter().find(|known| *known == state)?;
    let zxid = line("Zxid: 0x")?.trim();
    let disk = line("Disk: ").and_then(|disk| disk.split_once(' '));
    let dashboard = line("Dashboard: ").and_then(|url| {
        let (scheme, rest) = url.split_once("://")?;
        let at = rest.strip_suffix('/')?.parse().ok()?;
        Some((at, scheme == "https"))
    });
    let lines = |name: &'static str| text.lines().filter_map(move |line| line.strip_prefix(name));
    let alarms = AlarmKind::ALL.iter().copied();
    let alarms = alarms.filter(|kind| lines("Alarm: ").any(|name| name == kind.name()));
    let absences = lines("Absent: ").filter_map(|absence| {
        let (id, age_ms) = absence.split_once(' ')?;
        let since = wall_ms().checked_sub_unsigned(age_ms.parse().ok()?)?;
        Some((ServerId(id.parse().ok()?), since))
    });
    Some(StatusReport {
        state: state.to_owned(),
        zxid: Some(i64::from_str_radix(zxid, 16).ok()?),
        ahead: None,
        version: line("Zookeeper version: ").map(named_version),
        disk: disk.and_then(|(free, total)| Some((free.parse().ok()?, total.parse().ok()?))),
        dashboard,
        is_drained: line("Drained: ") == Some("true"),
        alarms: alarms.collect(),
        absences: absences.collect(),
    })
}

/// Shortens `3.9.5-ferrokeeper-0.1.0, built on ...` to `Ferrokeeper 0.1.0`.
fn named_version(report: &str) -> String {
    let report = report.split(',').next().unwrap_or_default();
    match report.split_once("-ferrokeeper-") {
        Some((_, own)) => format!("Ferrokeeper {own}"),
        None => format!("ZooKeeper {}", report.split('-').next().unwrap_or_default()),
    }
}

impl StatusReport {
    fn is_of_java(&self) -> bool {
        let version = self.version.as_deref().unwrap_or_default();
        version.starts_with("ZooKeeper")
    }

    fn of_silent(view: &MemberView) -> StatusReport {
        StatusReport {
            state: view.state.unwrap_or("up").to_owned(),
            ..StatusReport::default()
        }
    }

    fn of_self(status: &Status, zxid: i64) -> StatusReport {
        let absences = status
            .member()
            .into_iter()
            .flat_map(|member| member.absences());
        let absences = absences.map(|(id, age)| (id, wall_ms() - age.as_millis() as i64));
        StatusReport {
            state: state(status).to_owned(),
            zxid: Some(zxid),
            ahead: Some(0),
            version: Some(named_version(version::FULL)),
            disk: status
                .disk_space()
                .map(|(free, total)| (free as i64, total as i64)),
            dashboard: None,
            is_drained: status.pipeline.drain.is_on(),
            alarms: alarm_kinds(status),
            absences: absences.collect(),
        }
    }
}

/// Adds the ensemble's status to the overview.
pub(super) fn show(status: &Status, own_zxid: i64, poll: &Poll, out: &mut Object) {
    let Some(member) = status.member() else {
        return;
    };
    let report = |view: &MemberView| {
        if view.is_self {
            Some(StatusReport::of_self(status, own_zxid))
        } else {
            poll.response(view.id).map(|(_, report)| report.clone())
        }
    };
    let members: Vec<_> = member
        .members()
        .into_iter()
        .map(|v| (report(&v), v))
        .collect();
    let ahead = members
        .iter()
        .filter_map(|(report, _)| report.as_ref()?.ahead);
    let first = ahead.max().unwrap_or(0);
    let serves = |report: &Option<StatusReport>| {
        let state = report.as_ref().map_or("", |report| &*report.state);
        matches!(state, "leader" | "follower") || state == "up" && status.state().is_some()
    };
    let voters = members.iter().filter(|(_, view)| view.is_voter);
    let serving = voters.clone().filter(|(report, _)| serves(report));
    let serving: Vec<ServerId> = serving.map(|(_, view)| view.id).collect();
    let leader = members.iter().find(|(report, _)| {
        report
            .as_ref()
            .is_some_and(|report| report.state == "leader")
    });
    let up = voters
        .clone()
        .filter(|(report, _)| report.is_some())
        .count();
    let quorum = Object::default()
        .with("serving", serving.len())
        .with("voters", voters.count())
        .with("up", up)
        .with("holds", leader.is_some() && member.are_quorum(&serving))
        .with("leader", leader.map(|(_, view)| view.id.0));
    let shown = members.iter().map(|(report, view)| {
        let mut one = Object::default()
            .with("id", view.id.0)
            .with("self", view.is_self)
            .with("voter", view.is_voter)
            .with("host", &*view.host);
        let Some(report) = report else {
            let reports = members.iter().filter_map(|(report, _)| report.as_ref());
            one.put("down_since", absent_since(view.id, reports));
            if let Some(failure) = poll.failure(view.id) {
                one.put("down_noticed", failure.noticed_unix_ms);
                one.put("why", &*failure.why);
            }
            return one.with("state", "down");
        };
        one.put("state", &*report.state);
        one.put("drained", report.is_drained);
        one.put("zxid", report.zxid.map(hex));
        one.put("behind", report.ahead.map(|ahead| first - ahead));
        one.put("version", report.version.as_deref());
        let alarms = report.alarms.iter().map(|kind| {
            Object::default()
                .with("name", kind.name())
                .with("severity", kind.severity().name())
        });
        one.put("alarms", alarms.collect::<Vec<_>>());
        if let Some((free, total)) = report.disk {
            one.put("disk_free", free);
            one.put("disk_total", total);
        }
        if let Some((at, is_tls)) = report.dashboard {
            one.put("dashboard", link(&view.host, at, is_tls));
        }
        one
    });
    out.put("quorum", quorum);
    out.put("members", shown.collect::<Vec<_>>());
}

/// The link to a member's dashboard, or null if the dashboard listens only on another machine's loopback address.
fn link(host: &str, at: SocketAddr, is_tls: bool) -> Json {
    let is_here = host == "localhost"
        || host
            .parse()
            .is_ok_and(|ip: std::net::IpAddr| ip.is_loopback());
    if at.ip().is_loopback() && !is_here {
        return Json::Null;
    }
    let scheme = if is_tls { "https" } else { "http" };
    let host = match at.ip().is_unspecified() {
        true if host.contains(':') => format!("[{host}]"),
        true => host.to_owned(),
        false => return format!("{scheme}://{at}/").into(),
    };
    format!("{scheme}://{host}:{}/", at.port()).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_status_reports_and_rejects_garbage() {
        let java = "Zookeeper version: 3.9.5-x, built on y\nLatency min/avg/max: 0/0.0/0\nZxid: 0x100000005\nMode: follower\nNode count: 5\n";
        let report = parse(java).expect("it is an answer");
        assert_eq!(
            (&*report.state, report.zxid),
            ("follower", Some(0x1_0000_0005))
        );
        assert_eq!(report.version.as_deref(), Some("ZooKeeper 3.9.5"));
        assert!(report.is_of_java());
        let own = "Zookeeper version: 3.9.5-ferrokeeper-0.1.0, built on y\nZxid: 0x1\nMode: looking\nDisk: 5 10\nDashboard: https://[::]:8080/\n";
        let report = parse(own).expect("it is an answer");
        assert_eq!((report.is_of_java(), report.disk), (false, Some((5, 10))));
        let (at, is_tls) = report.dashboard.expect("it has one");
        assert_eq!((at.port(), is_tls), (8080, true));
        for text in [
            "",
            "Zxid: 0xnothing\nMode: leader\n",
            "Zxid: 0x1\nMode: <b>\n",
        ] {
            assert_eq!(parse(text), None, "{text}");
        }
    }

    #[test]
    fn absence_is_dated_by_the_leader_or_else_by_the_latest_witness() {
        let report = |mode: &str, absent: &str| {
            parse(&format!("Zxid: 0x1\nMode: {mode}\nAbsent: {absent}\n")).expect("it is an answer")
        };
        let reports = [
            report("follower", "1 86400000"),
            report("follower", "1 1000"),
            report("leader", "1 3600000"),
        ];
        let since = |witnesses: usize| absent_since(ServerId(1), reports[..witnesses].iter());
        assert_eq!(since(0), None);
        assert_eq!(since(2), Some(reports[1].absences[0].1));
        assert_eq!(since(3), Some(reports[2].absences[0].1));
        assert_eq!(absent_since(ServerId(2), reports.iter()), None);
        for garbage in ["1", "x 1", "1 -1", "1 18446744073709551615"] {
            assert_eq!(report("leader", garbage).absences, [], "{garbage}");
        }
    }

    #[test]
    fn a_dashboard_has_a_link_where_a_browser_can_reach_it() {
        let of = |host: &str, at: &str| link(host, at.parse().expect("it is valid"), false);
        assert_eq!(of("zk1", "0.0.0.0:8080"), "http://zk1:8080/".into());
        assert_eq!(of("::1", "[::]:8080"), "http://[::1]:8080/".into());
        assert_eq!(of("zk1", "10.0.0.1:8080"), "http://10.0.0.1:8080/".into());
        assert_eq!(of("127.0.0.2", "127.0.0.1:1"), "http://127.0.0.1:1/".into());
        assert_eq!(of("zk1", "127.0.0.1:8080"), Json::Null);
    }
}

//! Polls the state of each ensemble member for the dashboard.
//!
//! Only members are polled, only while the dashboard is open, and at most once every few seconds.
//! An unresponsive member delays the page only briefly.

use std::collections::HashMap;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use base::ids::ServerId;
use base::time::WallTime;
use proto::membership::HostText;
use quorum::{MemberView, QuorumPeer};
use serde_json::{Value, json};
use tokio::sync::Mutex;
use tokio::task::JoinSet;

use crate::common::other_members::{QueryMethod, ask};
use crate::diagnoses::ensemble::is_loopback;
use crate::diagnoses::ensemble::survey::{Member, NoReport, Survey};
use crate::report::{Mode, Report, ServerState};
use crate::status::Status;
use crate::status::self_check::PAUSE_FOR_MEMBERS;

const EVERY: Duration = Duration::from_secs(3);
/// The longest pause between two polls across which a failure counts as the same one. After a
/// longer pause, a member that is down again may have been up in between.
const CONTINUITY: Duration = Duration::from_mins(2);

/// A member that is up.
#[derive(Clone)]
struct PolledMember {
    method: QueryMethod,
    report: Report,
    /// How many transactions the member was ahead of this server at response time. `None` if the
    /// epochs differ, because then the distance is unknown.
    ahead: Option<i64>,
}

impl PolledMember {
    fn mode(&self, view: &MemberView) -> &str {
        match self.method {
            QueryMethod::Neither(_) => view.mode.map_or("up", Mode::name),
            _ => self.report.mode_name(),
        }
    }
}

#[derive(Clone, Debug)]
struct Failure {
    why: String,
    /// When the first of the consecutive failed queries was made.
    noticed_at: WallTime,
}

#[derive(Clone, Default)]
pub(super) struct Poll {
    /// The result of querying each of the other members.
    others: HashMap<ServerId, Result<PolledMember, Failure>>,
    /// All members, as `ferrokeeper ensemble` judges them.
    pub survey: Survey,
}

#[derive(Default)]
pub(super) struct Poller(Mutex<Option<(Instant, Poll)>>);

impl Poller {
    /// Polls the other members in parallel, and surveys all members. Returns the previous poll if
    /// that is younger than [`EVERY`].
    pub(crate) async fn poll_members(&self, status: &Arc<Status>, viewer: IpAddr) -> Poll {
        let mut poll = Poll::default();
        let Some(own) = &status.member else {
            poll.survey
                .members
                .push(Member::new(None, Ok(Report::default())));
            return poll;
        };

        // The lock is held for the whole poll, so that viewers who arrive meanwhile share its
        // result.
        let mut last = self.0.lock().await;
        let (before, is_continuous) = match &*last {
            Some((at, poll)) if at.elapsed() < EVERY => return poll.clone(),
            Some((at, poll)) => (poll.clone(), at.elapsed() < CONTINUITY),
            None => (Poll::default(), false),
        };

        status.refresh_self_check(PAUSE_FOR_MEMBERS);
        let mut asked = JoinSet::new();
        let began_at = WallTime::now();
        for view in own.members().into_iter().filter(|view| !view.is_self) {
            let way = before.response(view.id).map(|seen| seen.method);
            let own = own.clone();
            asked.spawn(async move { (view.id, ask(&own, &view, way).await) });
        }

        while let Some(finished) = asked.join_next().await {
            let Ok((id, result)) = finished else {
                continue;
            };
            let result = match result {
                Ok((method, report)) => {
                    let own = status.context.tree.read().last_zxid();
                    let zxid = report.zxid.filter(|zxid| zxid.epoch() == own.epoch());
                    let ahead = zxid.map(|zxid| zxid.0 - own.0);
                    Ok(PolledMember {
                        method,
                        report,
                        ahead,
                    })
                }
                Err(error) => {
                    let earlier = before.failure(id).filter(|_| is_continuous);
                    Err(Failure {
                        why: diagnose(&error),
                        noticed_at: earlier.map_or(began_at, |failure| failure.noticed_at),
                    })
                }
            };
            poll.others.insert(id, result);
        }

        let status = status.clone();
        let pool = status.pools.cheap.clone();
        let report = pool.run(viewer, move || status.report());
        poll.survey = poll.survey(own, report.await.unwrap_or_default());
        poll.survey.compare_with(&before.survey);

        *last = Some((Instant::now(), poll.clone()));
        poll
    }
}

impl Poll {
    fn survey(&self, peer: &QuorumPeer, own: Report) -> Survey {
        let member = |view: &MemberView| {
            let report = match self.others.get(&view.id) {
                _ if view.is_self => Ok(own.clone()),
                Some(Ok(polled)) if matches!(polled.method, QueryMethod::Neither(_)) => {
                    Ok(presumed_report(view, &own))
                }
                Some(Ok(polled)) => Ok(polled.report.clone()),
                Some(Err(failure)) => Err(NoReport::Unreachable(failure.why.clone())),
                None => Err(NoReport::NotPolled),
            };
            Member {
                is_voter: view.is_voter,
                ..Member::new(Some(view.id), report)
            }
        };

        let members = peer.members().iter().map(member).collect();
        Survey::default().with_members(peer.position().membership, members)
    }

    fn response(&self, id: ServerId) -> Option<&PolledMember> {
        self.others.get(&id)?.as_ref().ok()
    }

    fn failure(&self, id: ServerId) -> Option<&Failure> {
        self.others.get(&id)?.as_ref().err()
    }
}

/// Makes up a report for a member that is connected, but sends none. A Java member whose client
/// port is unknown or closed is up, and tells no more. The member is taken to serve while this
/// server does.
fn presumed_report(view: &MemberView, own: &Report) -> Report {
    let serves = own.is_in_quorum() && view.mode != Some(Mode::Joining);
    Report {
        is_java: true,
        state: if serves {
            ServerState::Serving
        } else {
            ServerState::NotServing
        },
        role: view.mode.and_then(Mode::role),
        epoch: own.epoch,
        ..Report::default()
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

/// How long ago contact with a member ended, according to the most reliable report. The leader
/// exchanges heartbeats with the member, whereas another member may notice nothing for hours.
fn absent_for<'a>(id: ServerId, reports: impl Iterator<Item = &'a Report>) -> Option<Duration> {
    let testimonies = reports.filter_map(|report| {
        let (_, age) = report
            .member
            .absences
            .iter()
            .find(|(absent, _)| *absent == id)?;
        Some((
            !report.leads(),
            age.0 + report.received_at.map_or(Duration::ZERO, |at| at.elapsed()),
        ))
    });
    testimonies.min().map(|(_, age)| age)
}

/// Adds the disk space and the ensemble's status to the overview. `report` is this server's.
pub(super) fn show(status: &Status, report: Report, poll: &Poll, out: &mut Value) {
    show_disk_space(&report, out);
    let Some(member) = &status.member else {
        return;
    };

    let own = PolledMember {
        method: QueryMethod::ElectionPort,
        report,
        ahead: Some(0),
    };
    let seen = |view: &MemberView| view.is_self.then_some(&own).or(poll.response(view.id));
    let members = member.members();
    let up = members.iter().filter_map(|view| Some((view, seen(view)?)));
    let first = up.clone().filter_map(|(_, seen)| seen.ahead).max();

    out["verdict"] = json!(poll.survey.verdict());
    let restarts = poll.survey.restarts();

    let shown = members.iter().map(|view| {
        let mut one = json!({
            "id": view.id,
            "self": view.is_self,
            "voter": view.is_voter,
            "host": view.host,
        });

        let Some(seen @ PolledMember { report, ahead, .. }) = seen(view) else {
            let reports = up.clone().map(|(_, seen)| &seen.report);
            one["down_since"] =
                json!(absent_for(view.id, reports).map(|age| WallTime::now() - age));
            if let Some(failure) = poll.failure(view.id) {
                one["down_noticed"] = json!(failure.noticed_at);
                one["why"] = json!(failure.why);
            }
            one["state"] = json!("down");
            return one;
        };

        one["state"] = json!(seen.mode(view));
        // From the same reports as the verdict, so that a card does not contradict the verdict.
        let judged = poll.survey.member(view.id);
        one["slow"] = json!(judged.is_some_and(Member::is_slow));
        one["lagging"] = json!(judged.is_some_and(|member| member.is_lagging));
        let disk_lag = judged.and_then(Member::disk_lag);
        one["disk_lag_us"] = json!(disk_lag.map(|lag| lag.as_micros() as u64));
        one["restart"] = json!(restarts.of(view.id));

        one["drained"] = json!(report.process.is_drained);
        one["zxid"] = json!(report.zxid.map(|zxid| zxid.to_string()));
        one["behind"] = json!(first.zip(*ahead).map(|(first, ahead)| first - ahead));
        one["write_us"] = json!(report.process.write_us.first());
        one["fsync_us"] = json!(report.process.fsync_us.first());
        one["version"] = json!(named_version(report));

        let kinds = report.process.alarm_kinds();
        one["alarms"] = kinds
            .map(|kind| json!({ "name": kind, "severity": kind.severity() }))
            .collect();
        show_disk_space(report, &mut one);
        if !view.is_self
            && let Some(url) = &report.process.dashboard
        {
            one["dashboard"] = json!(link(&view.host, url));
        }
        one
    });
    out["members"] = shown.collect();
}

fn show_disk_space(report: &Report, out: &mut Value) {
    if let Some(free) = report.process.disk_free_bytes {
        out["disk_free"] = json!(free);
        out["disk_total"] = json!(report.process.disk_total_bytes);
    }
}

fn named_version(report: &Report) -> Option<String> {
    match &*report.version {
        "" => None,
        version if report.is_java => Some(format!("ZooKeeper {version}")),
        version => Some(format!("Ferrokeeper {version}")),
    }
}

/// The link to a member's dashboard, unless the dashboard listens only on another machine's
/// loopback address. `url` is untrusted.
fn link(host: &str, url: &str) -> Option<String> {
    let (scheme, rest) = url.split_once("://")?;
    let scheme = if scheme == "https" { scheme } else { "http" };
    let at: SocketAddr = rest.strip_suffix('/')?.parse().ok()?;

    if at.ip().is_unspecified() {
        return Some(format!("{scheme}://{}:{}/", HostText(host), at.port()));
    }
    let is_reachable = is_loopback(host) || !at.ip().is_loopback();
    is_reachable.then(|| format!("{scheme}://{at}/"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::common::other_members::parse;

    #[test]
    fn parses_status_reports_and_rejects_garbage() {
        let java = "Zookeeper version: 3.9.5-x, built on y\nLatency min/avg/max: 0/0.0/0\nZxid: 0x100000005\nMode: follower\nNode count: 5\n";
        let report = parse(java).expect("it is an answer");
        assert_eq!(
            (report.mode_name(), report.zxid),
            ("follower", Some(base::ids::Zxid(0x1_0000_0005)))
        );
        assert_eq!(named_version(&report).as_deref(), Some("ZooKeeper 3.9.5"));
        assert!(report.is_java);
        let own = concat!(
            r#"{"version":"0.1.0","zxid":"0x1","state":"looking","disk_free_bytes":5,"#,
            r#""disk_total_bytes":10,"dashboard":"https://[::]:8080/"}"#
        );
        let report = parse(own).expect("it is an answer");
        assert_eq!(
            (
                report.is_java,
                report
                    .process
                    .disk_free_bytes
                    .zip(report.process.disk_total_bytes)
            ),
            (false, Some((5, 10)))
        );
        let url = report.process.dashboard.expect("it has one");
        assert_eq!(link("a", &url).as_deref(), Some("https://a:8080/"));
        for text in [
            "",
            "Zxid: 0xnothing\nMode: leader\n",
            "Zxid: 0x1\nMode: <b>\n",
        ] {
            assert!(parse(text).is_none(), "{text}");
        }
    }

    #[test]
    fn absence_is_dated_by_the_leader_or_else_by_the_latest_report() {
        let report = |role: &str, absent: &str| {
            Report::from_json(&format!(
                r#"{{"state":"serving","role":"{role}","absences":[[{absent}]]}}"#
            ))
        };
        let reports = [
            report("follower", "1,86400000"),
            report("follower", "1,1000"),
            report("leader", "1,3600000"),
        ];
        let reports = reports.map(|report| report.expect("it is an answer"));
        let age = |count: usize| absent_for(ServerId(1), reports[..count].iter());
        assert_eq!(age(0), None);
        assert_eq!(age(2), Some(Duration::from_secs(1)));
        assert_eq!(age(3), Some(Duration::from_hours(1)));
        assert_eq!(absent_for(ServerId(2), reports.iter()), None);
        for garbage in ["1", "x,1", "1,18446744073709551615"] {
            assert!(report("leader", garbage).is_none(), "{garbage}");
        }
    }

    #[test]
    fn a_dashboard_has_a_link_where_a_browser_can_reach_it() {
        let of = |host: &str, at: &str| json!(link(host, &format!("http://{at}/")));
        assert_eq!(of("zk1", "0.0.0.0:8080"), "http://zk1:8080/");
        assert_eq!(of("::1", "[::]:8080"), "http://[::1]:8080/");
        assert_eq!(of("zk1", "10.0.0.1:8080"), "http://10.0.0.1:8080/");
        assert_eq!(of("127.0.0.2", "127.0.0.1:1"), "http://127.0.0.1:1/");
        assert_eq!(of("zk1", "127.0.0.1:8080"), Value::Null);
    }
}

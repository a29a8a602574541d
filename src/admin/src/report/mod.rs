//! Defines the report, in which a server describes itself to the dashboard and the tools.
//!
//! | Question | Encoding | Who responds |
//! |---|---|---|
//! | `rprt` | one line of JSON | Ferrokeeper |
//! | `mbrs` | a JSON list with a [`RelayedReport`] of each other member that responds | Ferrokeeper members |
//! | `srvr` | `Name: value` lines, with only the [`Summary`] | also Java |
//! | a status query on the election port | the same JSON, with the history and the dashboard's URL | Ferrokeeper members |
//!
//! A member that is looking or synchronising grants no session, so none of these needs one. Anybody
//! may therefore read the report, which must contain no hidden znode path, no address of a client
//! and no file name.

pub mod key_fingerprints;
pub mod self_check;

use std::collections::BTreeSet;
use std::fmt::{self, Display};
use std::str::FromStr;
use std::time::Instant;

use base::ids::{Epoch, ServerId, Zxid, parse_hex};
use base::time::Millis;
use proto::additions::identity::EnsembleId;
use proto::four_letter::NOT_SERVING;
use proto::membership::address::listen_address;
use proto::membership::{ListenAddress, Membership};
use quorum::recovery::HistoryReport;
pub use quorum::view::{Mode, ReportedRole};
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use telemetry::alarms::AlarmKind;

use self::key_fingerprints::KeyFingerprints;
use self::self_check::SelfCheckReport;

/// Label of an `srvr` line that appears only when such znodes exist.
pub const LONG_NODES: &str = "Nodes nearly too long for clients";

/// What a server says about itself. A field that the server does not report is `None` or empty. In
/// JSON, the nested records are flattened.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Report {
    /// The release of Ferrokeeper, or of ZooKeeper if the server is Java.
    pub version: String,
    #[serde(skip_serializing)]
    pub is_java: bool,
    pub state: ServerState,
    /// A member has its role before it serves. `None` while looking, and in read-only mode.
    pub role: Option<ReportedRole>,
    /// Java does not report the leader's id.
    pub leader: Option<ServerId>,
    /// How many znodes have arrived, while a learner receives a snapshot.
    pub snapshot_nodes: Option<u64>,
    /// The epoch in which the member serves.
    pub epoch: Option<Epoch>,
    #[serde(serialize_with = "text", deserialize_with = "zxid")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub zxid: Option<Zxid>,
    pub nodes: Option<u64>,
    pub clients: Option<u64>,
    /// The number of requests received so far.
    pub requests: Option<u64>,
    #[serde(flatten)]
    pub process: ProcessReport,
    #[serde(flatten)]
    pub member: MemberReport,
    #[serde(skip)]
    pub summary: Option<Summary>,
    #[serde(skip)]
    pub received_at: Option<Instant>,
}

/// The report of a member, as another member passes it on.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RelayedReport {
    /// The member that was asked.
    pub id: ServerId,
    is_java: bool,
    report: Report,
}

impl RelayedReport {
    /// Wraps a report for relaying, without the parts that only a status query gets.
    pub(crate) fn new(id: ServerId, mut report: Report) -> RelayedReport {
        report.member.history = None;
        report.process.dashboard = None;
        RelayedReport {
            id,
            is_java: report.is_java,
            report,
        }
    }

    /// Unwraps the report, and dates it by the request, so that the report never passes for newer
    /// than it is.
    pub(crate) fn to_report(&self, asked_at: Instant) -> Report {
        Report {
            is_java: self.is_java,
            received_at: Some(asked_at),
            ..self.report.clone()
        }
    }
}

/// The condition of the process and its resources. Java does not report these.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ProcessReport {
    /// Identifies the process, and so changes at a restart.
    pub instance: Option<u64>,
    /// Why the server does not serve.
    pub outage: Option<String>,
    /// The usage of the memory account for the tree. At the limit, writes are refused.
    pub memory_used_bytes: Option<u64>,
    pub memory_limit_bytes: Option<u64>,
    pub disk_free_bytes: Option<u64>,
    pub disk_total_bytes: Option<u64>,
    /// How long the current write to the log has taken so far.
    #[serde(rename = "log_wait_ms")]
    pub log_wait: Millis,
    /// The mean latency of this server's writes in the last few seconds that had any, the newest
    /// first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub write_us: Vec<u64>,
    /// The same for the fsyncs of the log.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub fsync_us: Vec<u64>,
    pub alarms: Vec<Alarm>,
    /// Whether the plaintext port is closed. `None` without a TLS port.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub is_tls_only: Option<bool>,
    /// `portUnification`: the quorum and election ports accept plaintext beside TLS.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_unified_member_ports: bool,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_drained: bool,
    /// The dashboard's URL.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dashboard: Option<String>,
    #[serde(skip_serializing_if = "PendingSettings::is_empty")]
    pub pending_settings: PendingSettings,
    /// `None` for Java, which knows only its own key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub session_keys: Option<KeyFingerprints>,
}

/// The keys of zoo.cfg and the sections of the JAAS file that were not in force when the server
/// last read those files, by what would apply them.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct PendingSettings {
    pub reload: BTreeSet<String>,
    pub restart: BTreeSet<String>,
    /// The session keys after a restart, if they differ from those in force.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub session_keys: Option<KeyFingerprints>,
}

impl PendingSettings {
    fn is_empty(&self) -> bool {
        self.reload.is_empty() && self.restart.is_empty() && self.session_keys.is_none()
    }
}

/// A member's view of the ensemble, in any role. Java does not report this.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct MemberReport {
    pub id: Option<ServerId>,
    /// The confirmed identity of the member's data.
    #[serde(serialize_with = "text", deserialize_with = "parsed")]
    pub ensemble: Option<EnsembleId>,
    pub reconfig_enabled: Option<bool>,
    #[serde(serialize_with = "text", deserialize_with = "parsed")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub membership: Option<Membership>,
    pub client_addresses: Vec<Announced>,
    /// The members that this member has lost contact with, and how long ago, because the members'
    /// clocks may differ.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub absences: Vec<(ServerId, Millis)>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub history: Option<HistoryReport>,
    /// `None` if the member does not check itself, like a Java member.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub self_check: Option<SelfCheckReport>,
}

/// The part of a report that takes constant time, as Java words and counts it in `srvr`, `mntr` and
/// the metrics.
#[derive(Clone, Debug)]
pub struct Summary {
    /// With the revision and the date of the build.
    pub version: Option<String>,
    /// `None` while the server does not serve.
    pub role: Option<ReportedRole>,
    pub zxid: Zxid,
    /// Java counts the root twice: a fresh server has 5.
    pub nodes: u64,
    pub connections: u64,
    pub outstanding: u64,
    pub received: u64,
    /// How many znodes are close to the size limit of clients.
    pub long_nodes: u64,
}

base::named_enum! {
    #[derive(Default)]
    pub enum ServerState {
        Serving = "serving",
        /// Takes part in the quorum, and refuses clients.
        Drained = "drained",
        Syncing = "syncing",
        Looking = "looking",
        ReadOnly = "read-only",
        /// Still has its role, but has not heard from a quorum for seconds.
        NoContact = "no contact",
        Stopping = "stopping",
        /// All that Java reports while looking or syncing. Also any state that a later release
        /// adds.
        #[default]
        #[serde(other)]
        NotServing = "not serving",
    }
}

/// An alarm in a report, which displays as a line of `alrm`. Names are text, because a later
/// release may add alarms.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Alarm {
    pub name: String,
    pub severity: String,
    pub since: String,
    pub text: String,
}

impl Display for Alarm {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Alarm: {} {}", self.name, self.severity)?;
        write!(f, " since {}: {}", self.since, self.text)
    }
}

/// Where a member has said that it listens for clients.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Announced {
    pub id: ServerId,
    #[serde(serialize_with = "text", deserialize_with = "address")]
    pub plain: Option<ListenAddress>,
    #[serde(serialize_with = "text", deserialize_with = "address")]
    pub secure: Option<ListenAddress>,
}

impl Report {
    /// Whether the server says that it is in step with a leader, or serves standalone.
    pub fn is_in_quorum(&self) -> bool {
        matches!(self.state, ServerState::Serving | ServerState::Drained)
    }

    /// Whether the server says that it leads a quorum.
    pub(crate) fn leads(&self) -> bool {
        self.is_in_quorum() && self.role == Some(ReportedRole::Leader)
    }

    /// Names the role of a server that serves, and otherwise its progress towards one.
    pub(crate) fn mode_name(&self) -> &'static str {
        match self.state {
            ServerState::NotServing | ServerState::ReadOnly => self.state.name(),
            ServerState::Syncing => Mode::Joining.name(),
            _ => self.role.map_or(Mode::Looking, Mode::Serving).name(),
        }
    }

    /// Parses the response to `rprt` or to a status query. The input is untrusted.
    pub fn from_json(text: &str) -> Option<Report> {
        serde_json::from_str(text).ok()
    }

    /// Parses the response to `srvr`. The input is untrusted.
    pub fn from_srvr(text: &str) -> Option<Report> {
        if text.starts_with(NOT_SERVING) {
            return Some(Report::default());
        }

        let value = |name: &str| {
            text.lines()
                .find_map(|line| Some(line.strip_prefix(name)?.strip_prefix(':')?.trim()))
        };
        let number = |name| value(name).and_then(|text| text.parse().ok()).unwrap_or(0);

        let summary = Summary {
            version: value("Zookeeper version").map(str::to_owned),
            role: Some(ReportedRole::parse(value("Mode")?)?),
            zxid: Zxid(parse_hex(value("Zxid")?)?),
            nodes: number("Node count"),
            connections: number("Connections"),
            outstanding: number("Outstanding"),
            received: number("Received"),
            long_nodes: number(LONG_NODES),
        };
        Some(summary.into())
    }
}

impl Summary {
    pub fn mode_name(&self) -> &'static str {
        self.role.map_or(Mode::Looking, Mode::Serving).name()
    }
}

impl ProcessReport {
    pub(crate) fn alarm_kinds(&self) -> impl Iterator<Item = AlarmKind> {
        let kinds = AlarmKind::ALL.iter().copied();
        kinds.filter(|kind| self.alarms.iter().any(|alarm| alarm.name == kind.name()))
    }
}

impl From<Summary> for Report {
    fn from(summary: Summary) -> Report {
        let full = summary.version.as_deref().unwrap_or_default();
        let (version, is_java) = match full.split_once("-ferrokeeper-") {
            Some((_, own)) => (own.split(',').next(), false),
            None => (full.split(['-', ',']).next(), true),
        };

        let role = summary.role;
        let state = match role {
            None => ServerState::NotServing,
            Some(ReportedRole::ReadOnly) => ServerState::ReadOnly,
            Some(_) => ServerState::Serving,
        };

        Report {
            version: version.unwrap_or_default().to_owned(),
            is_java,
            state,
            role: role.filter(|role| *role != ReportedRole::ReadOnly),
            // A Java leader's zxid has the new epoch from the start. A follower's need not.
            epoch: (role == Some(ReportedRole::Leader)).then_some(summary.zxid.epoch()),
            zxid: Some(summary.zxid),
            nodes: Some(summary.nodes),
            // Not the connection that asks.
            clients: Some(summary.connections.saturating_sub(1)),
            requests: Some(summary.received),
            summary: Some(summary),
            ..Report::default()
        }
    }
}

fn text<S: Serializer>(value: &Option<impl Display>, out: S) -> Result<S::Ok, S::Error> {
    value.as_ref().map(ToString::to_string).serialize(out)
}

fn zxid<'de, D: Deserializer<'de>>(input: D) -> Result<Option<Zxid>, D::Error> {
    let zxid = parse_hex(&String::deserialize(input)?).map(Zxid).map(Some);
    zxid.ok_or_else(|| D::Error::custom("a zxid is hexadecimal, as 0x100000007"))
}

fn parsed<'de, D: Deserializer<'de>, T: FromStr<Err: Display>>(
    input: D,
) -> Result<Option<T>, D::Error> {
    let value = Option::<String>::deserialize(input)?.map(|text| text.parse());
    value.transpose().map_err(D::Error::custom)
}

fn address<'de, D: Deserializer<'de>>(input: D) -> Result<Option<ListenAddress>, D::Error> {
    let text = Option::<String>::deserialize(input)?;
    Ok(text.as_deref().and_then(listen_address))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn java_is_read_from_srvr() {
        let srvr = "Zookeeper version: 3.9.5-abc, built on x\nReceived: 9\nConnections: 3\nZxid: 0x200000005\n\
                    Mode: leader\n";
        let report = Report::from_srvr(srvr).unwrap();
        assert!(report.is_java && report.is_in_quorum() && report.version == "3.9.5");
        assert_eq!((report.clients, report.epoch), (Some(2), Some(Epoch(2))));
        assert_eq!(
            Report::from_srvr(NOT_SERVING).unwrap().state,
            ServerState::NotServing
        );
        assert!(Report::from_srvr("HTTP/1.1 400 Bad Request").is_none());
    }

    #[test]
    fn encodings_survive_a_round_trip() {
        let json = concat!(
            r#"{"version":"0.1.0","instance":7,"state":"no contact","outage":null,"zxid":"0x100000002","nodes":4,"#,
            r#""clients":1,"requests":9,"memory_used_bytes":1,"memory_limit_bytes":2,"disk_free_bytes":3,"#,
            r#""disk_total_bytes":4,"log_wait_ms":0,"alarms":[{"name":"a","severity":"b","since":"c","text":"d"}],"#,
            r#""id":1,"role":"leader","leader":1,"epoch":1,"ensemble":"000000000000000e","snapshot_nodes":null,"#,
            r#""reconfig_enabled":true,"membership":"server.1=a:1:2:participant\nversion=0","#,
            r#""client_addresses":[{"id":1,"plain":"0.0.0.0:2181","secure":null}]}"#,
        );
        let mut json: serde_json::Value = json.parse().unwrap();
        for (role, leader, snapshot_nodes) in [
            (Some("leader"), Some(1), None),
            (Some("follower"), Some(2), Some(410)),
            (Some("observer"), Some(2), None),
            (Some("standalone"), None, None),
            (None, None, None),
        ] {
            json["role"] = role.into();
            json["leader"] = leader.into();
            json["snapshot_nodes"] = snapshot_nodes.into();
            let report: Report = serde_json::from_str(&json.to_string()).unwrap();
            assert_eq!(serde_json::json!(report), json);
        }
        json["write_us"] = [900, 700].into();
        json["fsync_us"] = [400].into();
        json["dashboard"] = "https://[::]:8080/".into();
        json["is_drained"] = true.into();
        json["pending_settings"] = serde_json::json!({"reload": [], "restart": ["tickTime"]});
        json["absences"] = [[2, 1000]].into();
        let report: Report = serde_json::from_str(&json.to_string()).unwrap();
        assert_eq!(serde_json::json!(report), json);
    }

    #[test]
    fn history_survives_a_round_trip_unless_an_epoch_is_too_large() {
        let mut report = Report {
            zxid: Some(Zxid(1)),
            ..Report::default()
        };
        report.member.history = Some(HistoryReport {
            is_serving: false,
            is_unused: true,
            is_damaged: true,
            accepted_epoch: Epoch(3),
            current_epoch: Epoch(2),
            last: Zxid::new(Epoch(2), 7),
            epoch_ends: vec![Zxid::new(Epoch(2), 7), Zxid::new(Epoch(1), 3)],
            written_at: Some(base::time::WallTime::from_millis(5)),
            voters: vec![ServerId(1), ServerId(4)],
            record: proto::additions::identity::MemberRecord {
                is_recovering: true,
                ..Default::default()
            },
        });
        let history = |text: &str| Report::from_json(text)?.member.history;
        let response = serde_json::to_string(&report).unwrap();
        assert_eq!(history(&response), report.member.history);
        let huge_epoch = response.replace("epoch\":3", "epoch\":9223372036854775807");
        for text in ["", "{}", &huge_epoch] {
            assert_eq!(history(text), None, "{text}");
        }
    }

    #[test]
    fn later_releases_may_add_fields_and_states() {
        let report: Report = serde_json::from_str(r#"{"state":"asleep","later":1}"#).unwrap();
        assert_eq!(report.state, ServerState::NotServing);
    }
}

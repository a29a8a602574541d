//! What one server says about itself: in response to `rprt`, or to `srvr` if the server is Java.

use std::io;
use std::time::{Duration, Instant};

use base::ids::{ServerId, Zxid};
use client::four_letter::NOT_SERVING;
use proto::membership::address::listen_address;
use proto::membership::{ListenAddress, Membership};
use serde::de::Error;
use serde::{Deserialize, Deserializer};

use crate::remote::{Address, Remote};

/// What a frozen member costs.
const TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(from = "String")]
pub enum State {
    Serving,
    /// Takes part in the quorum, and keeps clients out.
    Drained,
    Syncing,
    Looking,
    ReadOnly,
    /// Still has its role, but has not heard from a quorum for seconds.
    NoContact,
    Stopping,
    /// All that Java says while looking or syncing. Also any state that a later release adds.
    #[default]
    NotServing,
}

impl State {
    pub fn name(self) -> &'static str {
        match self {
            State::Serving => "serving",
            State::Drained => "drained",
            State::Syncing => "syncing",
            State::Looking => "looking",
            State::ReadOnly => "read-only",
            State::NoContact => "no contact",
            State::Stopping => "stopping",
            State::NotServing => "not serving",
        }
    }
}

impl From<String> for State {
    fn from(name: String) -> State {
        use State::*;
        let all = [
            Serving, Drained, Syncing, Looking, ReadOnly, NoContact, Stopping,
        ];
        all.into_iter()
            .find(|state| state.name() == name)
            .unwrap_or_default()
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    Leader,
    Follower,
    Observer,
    Standalone,
}

impl Role {
    pub fn name(self) -> &'static str {
        match self {
            Role::Leader => "leader",
            Role::Follower => "follower",
            Role::Observer => "observer",
            Role::Standalone => "standalone",
        }
    }
}

/// `None` and empty stand for what the server does not tell.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct Report {
    pub id: Option<i64>,
    pub state: State,
    pub role: Option<Role>,
    /// Why the server does not serve.
    pub outage: Option<String>,
    pub leader: Option<i64>,
    /// The epoch in which the member serves.
    pub epoch: Option<i64>,
    #[serde(deserialize_with = "zxid")]
    pub zxid: Option<Zxid>,
    pub nodes: Option<u64>,
    /// How many znodes of a snapshot have arrived.
    pub snapshot_nodes: Option<u64>,
    pub clients: Option<u64>,
    /// A counter.
    pub requests: Option<u64>,
    /// Of the memory account for the tree. At the limit, writes are refused.
    pub memory_used_bytes: Option<u64>,
    pub memory_limit_bytes: Option<u64>,
    pub disk_free_bytes: Option<u64>,
    pub disk_total_bytes: Option<u64>,
    /// How long the current write to the log has taken so far.
    pub log_wait_ms: u64,
    pub version: String,
    pub is_java: bool,
    /// Changes at a restart.
    pub instance: Option<u64>,
    /// The confirmed identity of the member's data.
    pub ensemble: Option<String>,
    pub reconfig_enabled: Option<bool>,
    pub alarms: Vec<Alarm>,
    #[serde(deserialize_with = "membership")]
    pub membership: Option<Membership>,
    pub client_addresses: Vec<Announced>,
    #[serde(skip)]
    pub received_at: Option<Instant>,
}

#[derive(Clone, Debug, Default, Deserialize)]
pub struct Alarm {
    pub name: String,
    pub severity: String,
    pub since: String,
    pub text: String,
}

/// Where a member has said that it listens for clients.
#[derive(Clone, Debug, Deserialize)]
pub struct Announced {
    pub id: i64,
    #[serde(deserialize_with = "address")]
    pub plain: Option<ListenAddress>,
    #[serde(deserialize_with = "address")]
    pub secure: Option<ListenAddress>,
}

impl Report {
    /// Whether the server says that it is in step with a leader, or serves standalone.
    pub fn is_in_quorum(&self) -> bool {
        matches!(self.state, State::Serving | State::Drained)
    }
}

/// Asks any server, member or not. The error says why there is no report.
pub fn fetch(remote: &Remote, address: &Address) -> Result<Report, String> {
    let ask = |word| remote.ask_within(address, word, TIMEOUT);
    // `srvr` goes first, because Java logs a warning about a command that it does not know.
    let srvr = ask("srvr").map_err(|e| e.to_string())?;
    let brief = of_srvr(&srvr).ok_or("the response is not that of a ZooKeeper server")?;
    let report = match (!brief.is_java).then(|| ask("rprt")) {
        Some(Err(e)) if e.kind() == io::ErrorKind::TimedOut => return Err(e.to_string()),
        Some(Ok(text)) if !text.is_empty() => {
            serde_json::from_str(&text).map_err(|e| format!("the report is invalid: {e}"))?
        }
        // Java, which without a quorum does not even tell its version, or a release that lacks the command.
        _ => brief,
    };
    Ok(Report {
        received_at: Some(Instant::now()),
        ..report
    })
}

fn of_srvr(text: &str) -> Option<Report> {
    if text.starts_with(NOT_SERVING) {
        return Some(Report::default());
    }
    let value = |name: &str| text.lines().find_map(|line| line.strip_prefix(name));
    let number = |name| value(name).and_then(|text| text.parse::<u64>().ok());
    let version = value("Zookeeper version: ")?;
    let own_version = version.split_once("-ferrokeeper-").map(|(_, own)| own);
    let mode = value("Mode: ")?;
    let roles = [
        Role::Leader,
        Role::Follower,
        Role::Observer,
        Role::Standalone,
    ];
    let role = roles.into_iter().find(|role| role.name() == mode);
    let zxid = value("Zxid: ").and_then(crate::arguments::hex).map(Zxid);
    Some(Report {
        state: role.map_or(State::ReadOnly, |_| State::Serving),
        role,
        // A Java leader's zxid has the new epoch from the start. A follower's need not.
        epoch: zxid
            .filter(|_| role == Some(Role::Leader))
            .map(|zxid| zxid.epoch().0),
        zxid,
        nodes: number("Node count: "),
        // Not the connection that asks.
        clients: number("Connections: ").map(|count| count.saturating_sub(1)),
        requests: number("Received: "),
        version: own_version
            .unwrap_or(version)
            .split(['-', ','])
            .next()?
            .to_owned(),
        is_java: own_version.is_none(),
        ..Report::default()
    })
}

/// The id and the membership of a serving Java member: from `conf` if that is allowed, and otherwise in a session.
pub(super) fn identify_java(remote: &Remote, address: &Address) -> Option<(ServerId, Membership)> {
    let conf = remote.ask_within(address, "conf", TIMEOUT).ok()?;
    of_conf(&conf).or_else(|| {
        let client = remote.session_at(std::slice::from_ref(address)).ok()?;
        let text = String::from_utf8(client.get_config(false).ok()?.0?).ok()?;
        let membership: Membership = text.parse().ok()?;
        // The top byte of a session id is the low byte of the id of the server that created the session.
        let creator = (client.session_id() >> 56) as u8;
        let id = *membership.servers.keys().find(|id| id.0 as u8 == creator)?;
        Some((id, membership))
    })
}

fn of_conf(text: &str) -> Option<(ServerId, Membership)> {
    let (settings, membership) = text.split_once("membership:")?;
    let id = settings
        .lines()
        .find_map(|line| line.strip_prefix("serverId="))?;
    Some((ServerId(id.parse().ok()?), membership.parse().ok()?))
}

fn zxid<'de, D: Deserializer<'de>>(input: D) -> Result<Option<Zxid>, D::Error> {
    let zxid = crate::arguments::zxid(&String::deserialize(input)?);
    Ok(Some(Zxid(zxid.map_err(D::Error::custom)?)))
}

fn membership<'de, D: Deserializer<'de>>(input: D) -> Result<Option<Membership>, D::Error> {
    let membership = String::deserialize(input)?.parse();
    membership.map(Some).map_err(D::Error::custom)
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
    fn java_is_read_from_srvr_and_conf() {
        let srvr = "Zookeeper version: 3.9.5-abc, built on x\nReceived: 9\nConnections: 3\nZxid: 0x200000005\n\
                    Mode: leader\n";
        let report = of_srvr(srvr).unwrap();
        assert!(report.is_java && report.is_in_quorum() && report.version == "3.9.5");
        assert_eq!((report.clients, report.epoch), (Some(2), Some(2)));
        assert_eq!(of_srvr(NOT_SERVING).unwrap().state, State::NotServing);
        assert!(of_srvr("HTTP/1.1 400 Bad Request").is_none());
        let (id, members) = of_conf("serverId=2\nmembership: \nserver.2=a:1:2\nversion=0").unwrap();
        assert_eq!((id, members.servers.len()), (ServerId(2), 1));
    }

    #[test]
    fn later_releases_may_add_fields_and_states() {
        let report: Report = serde_json::from_str(r#"{"state":"asleep","later":1}"#).unwrap();
        assert_eq!(report.state, State::NotServing);
    }
}

//! Asks the members about themselves. The survey of `ferrokeeper ensemble` does not fit, because it
//! may open a session.

use std::net::{SocketAddr, ToSocketAddrs};

use client::four_letter;
use config::{Config, ListenAddress, ServerLine};
use proto::four_letter::Command;
use serde::Serialize;

use crate::findings::{Findings, Subject, Unchecked};

#[derive(Serialize)]
pub(crate) struct Member {
    pub address: String,
    pub version: String,
    pub mode: String,
    /// `None` unless the member allows `mntr`.
    pub watches: Option<u32>,
    pub connections: u32,
    #[serde(skip)]
    pub resolved: Vec<SocketAddr>,
    /// Whether this is the server beside which the trial runs.
    #[serde(skip)]
    pub is_local: bool,
    #[serde(skip)]
    conf: Option<String>,
}

impl Member {
    /// The number of connections, without the one on which the trial has asked.
    pub(crate) fn clients(&self) -> usize {
        self.connections.saturating_sub(1) as usize
    }
}

pub(super) fn ask_all(config: &Config, is_ensemble: bool, findings: &mut Findings) -> Vec<Member> {
    let own = config.client_address.as_ref();
    let ask_member = |line: &ServerLine| {
        let host = &line.addresses.first()?.host;
        let is_local = config.server_id == Some(line.id);
        match &line.client {
            Some(client) => ask_listener(client, host, is_local),
            None => ask(host, own?.port, is_local),
        }
    };
    let asked: Vec<_> = if is_ensemble {
        config.membership.servers.values().map(ask_member).collect()
    } else {
        vec![own.and_then(|own| ask_listener(own, "localhost", true))]
    };

    let silent = asked.iter().filter(|member| member.is_none()).count();
    findings.skip(Subject::Installation, Unchecked::SilentMember, silent);
    if silent > 0 {
        findings.doubt(
            "check the clients and the version of each member that did not respond: 3.4 needs a stop of all members",
        );
    }

    let members = Vec::from_iter(asked.into_iter().flatten());
    for member in &members {
        compare_settings(member, config, findings);
    }
    members
}

/// Adds a step for each setting with which a member runs, and which Ferrokeeper would not get from
/// this file.
fn compare_settings(member: &Member, config: &Config, findings: &mut Findings) {
    let Some(conf) = &member.conf else {
        return findings.skip(Subject::Installation, Unchecked::NoConf, 1);
    };

    for (key, ours) in [
        ("tickTime=", config.tick.as_millis()),
        ("minSessionTimeout=", config.session_timeout_min.as_millis()),
        ("maxSessionTimeout=", config.session_timeout_max.as_millis()),
        (
            "maxClientCnxns=",
            config.reloadable.connections_per_ip_max.into(),
        ),
        ("initLimit=", config.ensemble.init_limit_ticks.into()),
        ("syncLimit=", config.ensemble.sync_limit_ticks.into()),
    ] {
        if let Some(theirs) = number(conf, key)
            && ours != u128::from(theirs)
        {
            let address = &member.address;
            findings.step(format!("check {key}{ours}: {address} runs with {theirs}"));
        }
    }
}

fn ask_listener(listener: &ListenAddress, machine: &str, is_local: bool) -> Option<Member> {
    let host = listener.host.as_deref().filter(|_| !listener.is_wildcard());
    ask(host.unwrap_or(machine), listener.port, is_local)
}

fn ask(host: &str, port: u16, is_local: bool) -> Option<Member> {
    let send = |command| four_letter::ask((host, port), None, command).ok();
    let srvr = send(Command::Srvr)?;
    let version_end = if srvr.contains("-ferrokeeper-") {
        ','
    } else {
        '-'
    };

    Some(Member {
        address: format!("{host}:{port}"),
        version: field(&srvr, "Zookeeper version:")?
            .split(version_end)
            .next()?
            .to_owned(),
        mode: field(&srvr, "Mode:")?.to_owned(),
        watches: send(Command::Mntr).and_then(|mntr| number(&mntr, "zk_watch_count")),
        connections: number(&srvr, "Connections:")?,
        resolved: (host, port).to_socket_addrs().ok()?.collect(),
        is_local,
        conf: send(Command::Conf).filter(|conf| conf.contains('=')),
    })
}

fn number(response: &str, name: &str) -> Option<u32> {
    field(response, name)?.parse().ok()
}

fn field<'a>(response: &'a str, name: &str) -> Option<&'a str> {
    response
        .lines()
        .find_map(|line| Some(line.strip_prefix(name)?.trim()))
}

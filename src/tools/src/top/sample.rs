//! Reads the counters of one member's connections: by an administrative request, or by `cons` from Java.

use std::time::{Duration, Instant};

use base::ids::{ServerId, SessionId};
use base::time::AsMillis;
use client::{AdminError, Client};
use proto::additions::admin::{AdminCommand, TopConnection, TopPath, TopRequest, TopResponse};
use proto::four_letter::{Command, NOT_SERVING};

use crate::error::{Error, Result, bail};
use crate::remote::{Address, Remote};

pub(super) struct Sample {
    pub server: Option<ServerId>,
    pub at: Instant,
    pub connections: Vec<TopConnection>,
    /// False if the list of connections was cut off.
    pub is_complete: bool,
    /// Java reports no paths, users, watches or ephemerals.
    pub is_java: bool,
    pub paths: Vec<TopPath>,
}

impl Sample {
    pub(crate) fn omission(&self) -> Option<&'static str> {
        if !self.is_complete {
            Some("the response to `cons` is too long, so some clients are missing, and all paths")
        } else if self.is_java {
            Some("Java reports no paths, users, watches or ephemerals")
        } else {
            None
        }
    }
}

/// Keeps the session at one member between samples, and the time of the last request.
#[derive(Default)]
pub(super) struct Sampler(Option<(Client, Instant)>);

impl Sampler {
    pub(crate) fn sample(
        &mut self,
        remote: &Remote,
        server: Option<ServerId>,
        address: &Address,
    ) -> Result<Sample> {
        let (client, since) = match self.0.take() {
            Some(last) => last,
            None => {
                let session = remote.session_at(std::slice::from_ref(address));
                (session?, Instant::now())
            }
        };
        let now = Instant::now();
        let mut sample = ask(&client, server, now - since).map_err(Error::failed)?;
        let in_chroot = |hot: TopPath| {
            let path = remote.servers.relative(&hot.path)?;
            Some(TopPath { path, ..hot })
        };
        sample.paths = sample.paths.into_iter().filter_map(in_chroot).collect();
        self.0 = Some((client, now));
        Ok(sample)
    }
}

fn ask(client: &Client, server: Option<ServerId>, window: Duration) -> Result<Sample, AdminError> {
    let mut connections = Vec::new();
    let mut paths = Vec::new();
    let mut from = 0;
    let window_ms = window.millis_i64();
    loop {
        let page: TopResponse = client.ask(AdminCommand::TOP, &TopRequest { from, window_ms })?;
        connections.extend(page.connections);
        paths.extend(page.paths);
        if page.next <= from {
            break;
        }
        from = page.next;
    }
    connections.retain(|connection| connection.session != client.session_id());
    Ok(Sample {
        server,
        at: Instant::now(),
        connections,
        is_complete: true,
        is_java: false,
        paths,
    })
}

pub(super) fn of_java(
    remote: &Remote,
    server: Option<ServerId>,
    address: &Address,
) -> Result<Sample> {
    let response = remote.ask(address, Command::Cons)?;
    if response.contains("not in the whitelist") {
        bail!("add cons to 4lw.commands.whitelist to see the clients of Java");
    }
    if response.starts_with(NOT_SERVING) {
        bail!("does not serve clients");
    }
    Ok(Sample {
        server,
        at: Instant::now(),
        connections: response.lines().filter_map(parse_cons).collect(),
        is_complete: response.lines().last().is_none_or(str::is_empty),
        is_java: true,
        paths: Vec::new(),
    })
}

/// Parses ` /10.0.0.1:5000[1](queued=0,recved=7,sent=7,sid=0x1,...)`. `None` for a connection without a session.
fn parse_cons(line: &str) -> Option<TopConnection> {
    let (head, fields) = line.strip_suffix(')')?.split_once("](")?;
    let (_, address) = head.rsplit_once('[')?.0.split_once('/')?;
    let field = |name: &str| fields.split(',').find_map(|pair| pair.strip_prefix(name));
    Some(TopConnection {
        address: address.to_owned(),
        session: SessionId(crate::arguments::hex(field("sid=")?)?),
        received: field("recved=")?.parse().ok()?,
        queued: field("queued=")?.parse().ok()?,
        ..TopConnection::default()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_whole_lines_with_a_session_are_clients() {
        let line =
            " /[0:0:0:0:0:0:0:1]:5000[1](queued=2,recved=7,sent=5,sid=0xff00000000000001,lop=PING)";
        let expected = TopConnection {
            address: "[0:0:0:0:0:0:0:1]:5000".to_owned(),
            session: SessionId(0xff00_0000_0000_0001_u64 as i64),
            received: 7,
            queued: 2,
            ..TopConnection::default()
        };
        assert_eq!(parse_cons(line), Some(expected));
        let without_session = " /127.0.0.1:5000[0](queued=0,recved=1,sent=0)";
        for other in [without_session, &line[..70], ""] {
            assert_eq!(parse_cons(other), None, "{other}");
        }
    }
}

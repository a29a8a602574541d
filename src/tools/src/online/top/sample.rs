//! Reads the counters of one member's connections: by an administrative request, or by `cons` from
//! Java.

use std::time::Instant;

use admin::diagnoses::clients::ClientRow;
use admin::diagnoses::clients::top::TopPage;
use admin::diagnoses::query::Query;
use base::ids::ServerId;
use client::Client;
use proto::four_letter::{Command, NOT_SERVING};
use telemetry::hot_paths::HotPath;

use crate::common::error::{Error, Result, bail};
use crate::common::remote::{Address, Remote, query};

pub(super) struct Sample {
    pub server: Option<ServerId>,
    pub at: Instant,
    pub connections: Vec<ClientRow>,
    /// False if the list of connections was cut off.
    pub is_complete: bool,
    /// Java reports no paths, users, watches or ephemerals.
    pub is_java: bool,
    pub paths: Vec<HotPath>,
}

impl Sample {
    /// Keeps the clients that are not known to have all of these schemes. Drops the paths, which
    /// count all clients.
    pub(crate) fn keep_clients_without(&mut self, schemes: &[String]) {
        let lacks_one = |row: &ClientRow| schemes.iter().any(|name| !row.schemes.contains(name));
        self.connections.retain(lacks_one);
        self.paths.clear();
    }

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
        let window = (now - since).into();
        let mut connections = Vec::new();
        let mut paths = Vec::new();
        let mut from = 0;
        loop {
            let page: TopPage =
                query(&client, &Query::Top { from, window }).map_err(Error::failed)?;
            connections.extend(page.connections);
            paths.extend(page.paths);
            if page.next <= from {
                break;
            }
            from = page.next;
        }

        let own = client.session_id().to_string();
        connections.retain(|connection| connection.id != own);
        self.0 = Some((client, now));

        let in_chroot = |hot: HotPath| {
            let path = remote.servers.relative(&hot.path)?.into();
            Some(HotPath { path, ..hot })
        };
        Ok(Sample {
            server,
            at: Instant::now(),
            connections,
            is_complete: true,
            is_java: false,
            paths: paths.into_iter().filter_map(in_chroot).collect(),
        })
    }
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

/// Parses ` /10.0.0.1:5000[1](queued=0,recved=7,sent=7,sid=0x1,...)`. `None` for a connection
/// without a session.
fn parse_cons(line: &str) -> Option<ClientRow> {
    let (head, fields) = line.strip_suffix(')')?.split_once("](")?;
    let (_, address) = head.rsplit_once('[')?.0.split_once('/')?;
    let field = |name: &str| fields.split(',').find_map(|pair| pair.strip_prefix(name));
    Some(ClientRow {
        address: address.to_owned(),
        id: field("sid=")?.to_owned(),
        received: field("recved=")?.parse().ok()?,
        queued: field("queued=")?.parse().ok()?,
        ..ClientRow::default()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_whole_lines_with_a_session_are_clients() {
        let line =
            " /[0:0:0:0:0:0:0:1]:5000[1](queued=2,recved=7,sent=5,sid=0xff00000000000001,lop=PING)";
        let expected = ClientRow {
            address: "[0:0:0:0:0:0:0:1]:5000".to_owned(),
            id: "0xff00000000000001".to_owned(),
            received: 7,
            queued: 2,
            ..ClientRow::default()
        };
        assert_eq!(parse_cons(line), Some(expected));
        let without_session = " /127.0.0.1:5000[0](queued=0,recved=1,sent=0)";
        for other in [without_session, &line[..70], ""] {
            assert_eq!(parse_cons(other), None, "{other}");
        }
    }
}

//! Compares the captured traffic with what Ferrokeeper would have sent.
//!
//! `files` merges the captures. `order` sorts the exchanges by zxid, so that one pass over the
//! history serves all of them. `replay` runs each request, `clients` keeps the identities and
//! watches of the connections, and `diff` names the part that differs.

mod clients;
mod diff;
mod files;
mod order;
mod releases;
mod replay;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::path::PathBuf;

use capture::{Connections, Port};
use config::Config;
use files::CaptureFiles;
use order::ZxidOrder;
pub(crate) use releases::Releases;
use replay::Replay;
use tools::Error;

use crate::census::Census;
use crate::findings::Findings;
use crate::history::History;

/// Replays the captured requests in the order of their zxids, and records each outcome in
/// `findings`. Returns the census of the captured connections.
pub(crate) fn compare(
    files: &[PathBuf],
    config: &Config,
    releases: &Releases,
    history: &mut History,
    findings: &mut Findings,
) -> Result<Census, Error> {
    let rules = context::settings::rules(config)?;
    let mut replay = Replay::new(&rules, releases, history, findings);
    let mut connections = Connections::new(client_ports(config));
    let mut order = ZxidOrder::default();
    let mut messages = Vec::new();
    let mut census = Census::default();
    let mut files = CaptureFiles::new(files)?;

    while let Some(segment) = files.next_segment()? {
        connections.push(&segment, &mut messages);
        messages.iter().for_each(|message| census.note(message));
        messages.drain(..).for_each(|message| order.push(message));
        while order.is_full()
            && let Some(message) = order.pop()
        {
            replay.handle(message)?;
        }
    }

    connections.finish(&mut messages);
    messages.into_iter().for_each(|message| order.push(message));
    while let Some(message) = order.pop() {
        replay.handle(message)?;
    }

    Ok(census)
}

fn client_ports(config: &Config) -> BTreeMap<u16, Port> {
    let members = config
        .membership
        .servers
        .values()
        .map(|line| (&line.client, &line.secure_client));
    members
        .chain([(&config.client_address, &config.secure_client_address)])
        .flat_map(|(plain, secure)| [(plain, Port::Plain), (secure, Port::Secure)])
        .filter_map(|(address, kind)| Some((address.as_ref()?.port, kind)))
        .collect()
}

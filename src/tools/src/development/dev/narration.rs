//! Reports faults and their effects on stderr while `dev` runs. Every figure is observed from
//! outside, at the members' client ports and in the proxy.

use std::fmt::Display;
use std::net::SocketAddr;
use std::time::Instant;

use base::time::WallTime;

use super::member::Member;
use super::proxy::Proxy;
use crate::common::progress;
use crate::common::text::count;

pub(super) fn narrate(event: impl Display) {
    progress::note(format!("{}  {event}", WallTime::now().local("%T")));
}

/// The moment before a fault, from which the fault's effects are measured.
pub(super) struct Baseline {
    at: Instant,
    connections: Vec<(u16, SocketAddr)>,
}

impl Baseline {
    pub(super) fn now(proxy: &Proxy) -> Baseline {
        Baseline {
            connections: proxy.state().connections.keys().copied().collect(),
            at: Instant::now(),
        }
    }

    /// Appends the time since the baseline, as in `2 leads after 24 ms`.
    pub(super) fn timed(&self, event: impl Display) -> String {
        format!("{event} after {} ms", self.at.elapsed().as_millis())
    }

    /// Says how many of the baseline's connections are still open at a running member, as in `50 of
    /// 53 connections kept`. `None` if there was no connection.
    pub(super) fn connections_kept(&self, proxy: &Proxy, members: &[Member]) -> Option<String> {
        let is_kept = |key: &&(u16, SocketAddr)| {
            let runs = |member: &Member| member.id == key.0 && member.is_running();
            members.iter().any(runs) && proxy.state().connections.contains_key(key)
        };
        let kept = self.connections.iter().filter(is_kept).count();

        let all = count(self.connections.len() as u64, "connection");
        match self.connections.len() {
            0 => None,
            before if before == kept => Some(format!("{all} kept")),
            _ => Some(format!("{kept} of {all} kept")),
        }
    }
}

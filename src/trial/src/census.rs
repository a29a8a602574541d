//! Counts the clients that the capture does not show.
//!
//! `srvr` gives only the number of a member's connections, so this compares numbers: the
//! connections at the time of the trial with those at the end of the capture.

use std::collections::{BTreeSet, HashMap};
use std::net::SocketAddr;

use base::ids::ConnId;
use capture::{Content, Message};
use proto::OpCode;
use tools::common::text::count;

use crate::findings::{Findings, Subject, UNCHECKED_PART, Unchecked};
use crate::installation::Member;

#[derive(Default)]
pub(crate) struct Census {
    /// The addresses at which the capture shows clients.
    servers: BTreeSet<SocketAddr>,
    /// The open connections, and whether each has sent more than pings.
    open: HashMap<ConnId, bool>,
}

impl Census {
    pub(crate) fn note(&mut self, message: &Message) {
        let is_active = match &message.content {
            Content::Handshake(_) => false,
            Content::Exchange(exchange) => exchange.request.op != OpCode::PING,
            Content::Unreadable(_) => true,
            Content::Skipped { .. } => return,
            Content::Closed => {
                self.open.remove(&message.conn);
                return;
            }
        };

        self.servers.insert(message.server);
        *self.open.entry(message.conn).or_default() |= is_active;
    }

    /// Counts the clients of `members` that were not seen, and doubts the verdict if they matter.
    pub(crate) fn judge(&self, members: &[Member], findings: &mut Findings) {
        let mut expected = 0;
        for member in members.iter().filter(|member| member.clients() > 0) {
            if self.covers(member, members) {
                expected += member.clients();
            } else {
                // Even a single client counts: it may be the only one of its application.
                findings.skip(Subject::Clients, Unchecked::OtherMember, member.clients());
                let clients = count(member.clients() as u64, "client");
                findings.doubt(format!(
                    "add a capture from {}, which has {clients}",
                    member.address
                ));
            }
        }

        let active = self.open.values().filter(|is_active| **is_active).count();
        let unseen = expected.saturating_sub(self.open.len());
        findings.skip(Subject::Clients, Unchecked::Idle, self.open.len() - active);
        findings.skip(Subject::Clients, Unchecked::NotCaptured, unseen);
        if unseen as u64 > active as u64 / UNCHECKED_PART {
            findings.doubt(format!(
                "capture at all members until just before the trial: it has not seen {unseen} of {}",
                count(expected as u64, "client")
            ));
        }
    }

    /// An address that no member is known by, such as that of a second interface, counts for this
    /// machine's member.
    fn covers(&self, member: &Member, all: &[Member]) -> bool {
        self.servers.iter().any(|server| {
            let is_unknown = || !all.iter().any(|any| any.resolved.contains(server));
            member.resolved.contains(server) || (member.is_local && is_unknown())
        })
    }
}

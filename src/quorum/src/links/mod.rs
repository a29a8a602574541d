//! The member's open links, and how they come about: `accept` on a leader, `dial` on a learner.
//! Must not know what a packet means.

mod accept;
mod dial;

use std::collections::BTreeMap;
use std::sync::Arc;

pub(crate) use accept::LearnerPort;
use base::ids::{LinkId, Zxid};
use base::locks::{Mutex, Rank};
use context::Context;
pub(crate) use dial::Destination;
use net::quorum::{self, InboundSlots, Link};
use proto::membership::{PeerAddress, ServerLine};
use storage::LogHandle;

use crate::settings::Settings;
use crate::sync::streams::fill_stubs;

/// The member's open links by id, and what is needed to accept or dial more.
pub(crate) struct Links {
    settings: Arc<Settings>,
    open: Mutex<BTreeMap<LinkId, Arc<Link>>>,
    transport: quorum::Links,
    /// Connection slots for learners.
    inbound: InboundSlots,
    /// The followers that an observer may learn from.
    masters: Mutex<dial::Masters>,
}

impl Links {
    pub(crate) fn new(settings: &Arc<Settings>, context: &Context, log: LogHandle) -> Arc<Links> {
        let account = context.settings.memory.links.clone();
        Arc::new(Links {
            settings: settings.clone(),
            open: Rank::Links.mutex(BTreeMap::new()),
            transport: quorum::Links::new(account, move |packets| {
                Box::new(fill_stubs(log.clone(), packets))
            }),
            inbound: InboundSlots::default(),
            masters: Mutex::default(),
        })
    }

    pub(crate) fn insert(&self, link: &Arc<Link>) {
        self.open.lock().insert(link.id, link.clone());
    }

    pub(crate) fn remove(&self, id: LinkId) {
        self.open.lock().remove(&id);
    }

    pub(crate) fn get(&self, id: LinkId) -> Option<Arc<Link>> {
        self.open.lock().get(&id).cloned()
    }

    /// The open links, in the order of their ids.
    pub(crate) fn all(&self) -> Vec<Arc<Link>> {
        self.open.lock().values().cloned().collect()
    }

    pub(crate) fn close(&self, id: LinkId) {
        if let Some(link) = self.get(id) {
            link.close();
        }
    }

    pub(crate) fn with_unread_input(&self) -> Vec<LinkId> {
        let unread = self.all().into_iter().filter(|link| link.has_unread());
        unread.map(|link| link.id).collect()
    }

    /// Whether a send queue has a stub for a transaction in this part of the log.
    pub(crate) fn need_log_up_to(&self, up_to: Zxid) -> bool {
        let has_stub = |link: &Arc<Link>| link.first_stub().is_some_and(|zxid| zxid <= up_to);
        self.open.lock().values().any(has_stub)
    }

    /// Closes the link of the learner with the largest send queue, if the send queues to learners
    /// exceed the memory budget for links.
    pub(crate) fn enforce_budget(&self) {
        if self.transport.is_over_budget() {
            self.transport.close_largest(self.open.lock().values());
        }
    }
}

/// The hosts and ports of one member.
type Addresses = Vec<(String, u16)>;

/// The member's hosts, each with `port`, or else with its quorum port.
fn addresses(member: &ServerLine, port: Option<u16>) -> Addresses {
    let address = |at: &PeerAddress| (at.host.clone(), port.unwrap_or(at.quorum_port));
    member.addresses.iter().map(address).collect()
}

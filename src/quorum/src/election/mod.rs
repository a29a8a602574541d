//! The member's election port. `zab::election` decides what to send.
//!
//! Members tell each other where they listen for clients, because the usual `server.N` line does
//! not say. That lets a tool find all members from any one.
//!
//! The addresses travel in the trailer of notifications, so they are known without a quorum. Java
//! members tell nothing.

mod duplicates;

use std::collections::BTreeMap;

use base::ids::ServerId;
use base::locks::Mutex;
use config::Config;
pub(crate) use duplicates::Duplicates;
use net::election::{ElectionInbox, ElectionNet};
use proto::additions::identity::ClientAddresses;
use proto::election::Notification;

use crate::JoinError;
use crate::settings::{Settings, election_config};

/// Limit on the servers whose client addresses are remembered. Servers that are about to join send
/// notifications too, under any id.
const SERVERS_MAX: usize = 256;

/// The election port, and what the members tell each other there about their client ports.
pub(crate) struct ElectionPort {
    pub net: ElectionNet,
    own: ClientAddresses,
    others: Mutex<BTreeMap<ServerId, Announcement>>,
}

/// What another member has told about its ports.
struct Announcement {
    clients: ClientAddresses,
    accepts_probes: bool,
}

impl ElectionPort {
    pub(crate) async fn open(
        config: &Config,
        settings: &Settings,
    ) -> Result<(ElectionPort, ElectionInbox), JoinError> {
        let security = settings.security.clone();
        let auth = settings.auth.clone();
        let started =
            ElectionNet::start(election_config(config, settings.id, security, auth)).await;
        let (net, inbox) = started.map_err(|e| JoinError::Ensemble(e.to_string()))?;

        let own = ClientAddresses {
            plain: config.client_address.clone(),
            secure: config.secure_client_address.clone(),
        };
        let others = Mutex::default();
        Ok((ElectionPort { net, own, others }, inbox))
    }

    /// Sends a notification. Adds this member's client addresses to the trailer, and whether this
    /// member accepts probes.
    pub(crate) fn send(&self, to: ServerId, mut notification: Notification) {
        if let Some(trailer) = &mut notification.trailer {
            trailer.clients = self.own.clone();
            trailer.accepts_probes = self.net.accepts_probes();
        }
        self.net.send(to, &notification);
    }

    /// Remembers the sender's client addresses, and whether the sender accepts probes. After a
    /// notification without a trailer, the known addresses stay, and the sender accepts no probes.
    pub(crate) fn learn_addresses(&self, from: ServerId, notification: &Notification) {
        let mut others = self.others.lock();
        let has_space = others.len() < SERVERS_MAX || others.contains_key(&from);
        if let Some(trailer) = &notification.trailer
            && has_space
        {
            let told = Announcement {
                clients: trailer.clients.clone(),
                accepts_probes: trailer.accepts_probes,
            };
            others.insert(from, told);
        } else if let Some(told) = others.get_mut(&from) {
            // Java has replaced the member. The client port is probably the same.
            told.accepts_probes = false;
        }
    }

    pub(crate) fn probe_offers(&self) -> Vec<ServerId> {
        let others = self.others.lock();
        let offers = others.iter().filter(|(_, told)| told.accepts_probes);
        offers.map(|(id, _)| *id).collect()
    }

    pub(crate) fn client_addresses(&self, own_id: ServerId) -> BTreeMap<ServerId, ClientAddresses> {
        let others = self.others.lock();
        let others = others.iter().map(|(id, told)| (*id, told.clients.clone()));
        others.chain([(own_id, self.own.clone())]).collect()
    }
}

//! Members tell each other where they listen for clients, because the usual `server.N` line does not say. That lets a
//! tool find all members from any one.
//!
//! The addresses travel in the trailer of notifications, so they are known without a quorum. Java members tell nothing.

use std::collections::BTreeMap;

use base::ids::ServerId;
use base::locks::Mutex;
use config::Config;
use proto::additions::identity::ClientAddresses;
use proto::election::Notification;

use crate::QuorumPeer;

/// Servers that are about to join send notifications too, under any id.
const SERVERS_MAX: usize = 256;

/// The lock is a leaf.
pub(crate) struct AddressBook {
    own: ClientAddresses,
    others: Mutex<BTreeMap<ServerId, ClientAddresses>>,
}

impl AddressBook {
    pub fn new(config: &Config) -> AddressBook {
        AddressBook {
            own: ClientAddresses {
                plain: config.client_address.clone(),
                secure: config.secure_client_address.clone(),
            },
            others: Mutex::default(),
        }
    }

    pub fn announce(&self, notification: &mut Notification) {
        if let Some(trailer) = &mut notification.trailer {
            trailer.clients = self.own.clone();
        }
    }

    pub fn learn(&self, from: ServerId, notification: &Notification) {
        let mut others = self.others.lock();
        // The entry of a member that Java has replaced stays: the port is probably the same.
        if let Some(trailer) = &notification.trailer
            && (others.len() < SERVERS_MAX || others.contains_key(&from))
        {
            others.insert(from, trailer.clients.clone());
        }
    }
}

impl QuorumPeer {
    /// The addresses that the members were started with, as far as known. A `server.N` line with a port takes
    /// precedence, because a reconfiguration may have moved the port.
    pub fn client_addresses(&self) -> BTreeMap<ServerId, ClientAddresses> {
        let mut all = self.address_book.others.lock().clone();
        all.insert(self.settings.id, self.address_book.own.clone());
        let core = self.core.lock();
        all.retain(|id, _| core.peer.committed_config().servers.contains_key(id));
        all
    }
}

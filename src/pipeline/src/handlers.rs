//! The parts of the server to which intake passes the requests that no stage executes.

use std::sync::{Arc, OnceLock};

use base::locks::Mutex;
use connection::client::Client;
use connection::job::Job;
use connection::sasl::{SaslPool, SaslSettings};
use datatree::auth::Id;
use proto::additions::admin::AdminCommand;

use crate::ensemble::Leadership;

/// The handlers of admin, SASL and hand-over requests. Each is set at most once, before the client
/// ports open.
#[derive(Default)]
pub(crate) struct Handlers {
    pub administration: OnceLock<Box<dyn Administration>>,
    /// Unset if SASL is disabled.
    pub sasl: OnceLock<SaslHandler>,
    /// Unset on a standalone server.
    pub leadership: OnceLock<Box<dyn Leadership>>,
}

/// How clients authenticate by SASL, and the threads for the steps that block.
pub(crate) struct SaslHandler {
    pub settings: Mutex<Arc<SaslSettings>>,
    pub pool: Box<dyn SaslPool>,
}

impl SaslHandler {
    pub(crate) fn settings(&self) -> Arc<SaslSettings> {
        self.settings.lock().clone()
    }
}

/// A request of an operator's tool.
pub struct AdminRequest {
    pub client: Arc<Client>,
    /// The connection's identities when the request arrived.
    pub ids: Arc<[Id]>,
    pub command: AdminCommand,
    pub body: Vec<u8>,
}

/// Executes the requests of operators' tools.
pub trait Administration: Send + Sync {
    /// Has another thread execute the request, and then call `Pipeline::complete_admin`. Called
    /// under the tree's read lock and the client's lock.
    fn submit(&self, request: AdminRequest) -> Job;
}

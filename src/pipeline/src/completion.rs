//! The handle that ties a transaction to its request. Prep, sync and commit carry the handle
//! without looking inside; only finalize opens it.

use std::sync::Arc;

use connection::client::Client;
use connection::flow::admission::AdmissionPermit;
use connection::flow::throttle::HeldPermits;

/// The connection that waits for a transaction, and the permits of its request. The default has
/// neither: the transaction came from a leader, from a learner, from the log, or from the server
/// itself.
#[derive(Default)]
pub(crate) struct Completion {
    client: Option<Arc<Client>>,
    held: HeldPermits,
    /// The admission permit of a whole batch. Its last transaction carries the permit, which is so
    /// released once all are applied.
    admission: Option<AdmissionPermit>,
}

impl Completion {
    pub(crate) fn new(client: Arc<Client>, held: HeldPermits) -> Completion {
        let client = Some(client);
        Completion {
            client,
            held,
            admission: None,
        }
    }

    /// Keeps a batch's admission permit until this transaction is applied or dropped.
    pub(crate) fn hold(&mut self, permit: AdmissionPermit) {
        self.admission = Some(permit);
    }

    /// Returns the connection that waits for the transaction. If the handle has none, as for a
    /// write that a learner has forwarded, `find` may supply one.
    pub(crate) fn client_or(
        &mut self,
        find: impl FnOnce() -> Option<Arc<Client>>,
    ) -> Option<&Arc<Client>> {
        if self.client.is_none() {
            self.client = find();
        }
        self.client.as_ref()
    }

    pub(crate) fn release_permits(&mut self) {
        self.held = None;
        self.admission = None;
    }
}

//! The table of all client connections, with their watches and memory budgets.

use std::net::SocketAddr;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Instant;

use base::atomics::{AtomicBool, Ordering};
use base::ids::ConnId;
use base::locks::{Mutex, MutexGuard};
use context::Context;
use datatree::auth::{Id, Providers};
use datatree::ops::WatchTable;
use datatree::session::Session;
use datatree::tree::watch::{Modes, Watches};
use telemetry::client_log::ConnectionState;

use super::client::{Client, Sink};
use super::outbox::Outbox;
use super::request_queue::Overrun;
use crate::client_log::Disconnects;
use crate::drain::Drain;
use crate::flow::buffer_budget::BufferBudget;
use crate::flow::gate::Gate;
use crate::flow::liveness::Liveness;
use crate::flow::pacer::FlowLimits;
use crate::watchers::{SharedWatchers, ThreadWatches, Watchers};

/// All client connections of a server, and what they share.
pub struct Connections {
    pub limits: FlowLimits,
    pub gate: Arc<Gate>,
    pub liveness: Liveness,
    pub drain: Drain,
    context: Arc<Context>,
    disconnects: Disconnects,
    watchers: SharedWatchers,
    /// Budget for unsent responses.
    pub output: Arc<BufferBudget>,
    /// The work charged against [`OVERRUNS_BYTES_MAX`].
    overruns: Mutex<Overrun>,
    /// The last charge exceeded that limit.
    is_overrun: AtomicBool,
}

/// Limits the work beyond the estimate for all reads that are queued at the same time. That work
/// blocks applying transactions.
const OVERRUNS_BYTES_MAX: usize = 128 << 20;

impl Connections {
    pub fn new(context: &Arc<Context>) -> Connections {
        let memory = &context.settings.memory;
        Connections {
            limits: FlowLimits::new(&context.settings),
            gate: Arc::new(Gate::new(context.clock)),
            liveness: Liveness::new(context.settings.tick),
            drain: Drain::default(),
            context: context.clone(),
            disconnects: Disconnects::default(),
            watchers: SharedWatchers::new(&memory.watches),
            output: BufferBudget::new(memory.output.clone()),
            overruns: Mutex::default(),
            is_overrun: AtomicBool::new(false),
        }
    }

    /// Adds a new connection. `proved` has the identities established before the first frame.
    pub fn add(
        &self,
        remote: SocketAddr,
        proved: Vec<Id>,
        sink: Box<dyn Sink>,
        outbox: Arc<Outbox>,
    ) -> Arc<Client> {
        let ids = std::iter::once(Providers::initial_id(remote.ip())).chain(proved);
        let settings = self.context.settings.live.get();

        let mut watchers = self.watchers.lock();
        let id = watchers.new_id();
        let mut client = Client::new(
            id,
            remote,
            ids.collect(),
            sink,
            outbox,
            self.gate.clone(),
            self.output.charge_for(id),
        );
        client.enforced_schemes = settings.enforced_schemes.clone();
        let client = Arc::new(client);

        watchers.clients.insert(id, client.clone());
        client
    }

    /// Closes the connection, detaches the session, and takes the connection out of the table. Only
    /// its watches remain, for [`Connections::remove_some_watches`].
    pub fn leave(&self, client: &Client) {
        let shared = || self.get(client.id);
        let log = &self.context.events.client_log;
        self.disconnects
            .record(log, client, shared, self.context.now());

        client.kill();
        self.gate.forget(client.id);
        if let Some(session) = client.session() {
            session.detach(client.id);
            if session.has_ended_locally() {
                // The queued close will never be processed now.
                self.context.sessions.remove(session.id);
                self.close_resuming_connection(&session);
            }
        }

        self.watchers.lock().clients.remove(&client.id);
        self.context.stats.metrics.connection_drop_count.increment();
    }

    /// Finds out why the clients of expired sessions were silent. Call about once a second.
    pub fn check_probes(&self) {
        let log = &self.context.events.client_log;
        self.disconnects.check_probes(log, self.context.now());
    }

    /// Closes a connection that resumed a local session while an earlier connection was closing the
    /// session. The new connection would get no responses.
    fn close_resuming_connection(&self, session: &Session) {
        let client = session.conn().and_then(|conn| self.get(conn));
        // Spare the connection that sent the close: it accepts no more requests, but must still get
        // its responses.
        if let Some(client) = client.filter(|client| client.state().takes_requests()) {
            client.close();
        }
    }

    /// Removes some of a closed connection's watches. Call repeatedly until it returns false. Each
    /// call blocks applying transactions.
    pub fn remove_some_watches(&self, conn: ConnId) -> bool {
        let mut watchers = self.watchers.lock();
        let more = watchers.watches.remove_some(conn);
        MutexGuard::unlock_fair(watchers);
        more
    }

    /// Whether the watches take so much of their budget that a new one may be refused.
    pub fn is_short_of_watch_memory(&self) -> bool {
        !Watches::is_sure_to_admit(&self.watchers.memory, 0)
    }

    /// Enforces the watch budget if the tree's growth has pushed the watches over that budget. Call
    /// after the tree has grown, which can be faster than a periodic check notices.
    #[inline]
    pub fn evict_displaced_watches(&self) {
        if self.watchers.memory.is_exceeded() {
            self.enforce_watch_budget();
        }
    }

    /// Closes the connections with the most watch memory if the budget for watches is nearly used
    /// up. That budget shrinks as the tree grows, so housekeeping calls this periodically.
    pub fn enforce_watch_budget(&self) {
        let evicted = self.watchers.lock().watches.to_evict();
        for (conn, bytes) in evicted {
            let Some(client) = self.get(conn).filter(|client| client.state().is_open()) else {
                continue;
            };

            self.watchers.memory.count_refusal();
            tracing::warn!(
                remote = %client.remote,
                "closing a connection: {} KiB of watches, watch budget exhausted",
                bytes >> 10
            );
            client.set_end_reason(ConnectionState::Evicted);
            client.kill();
        }
    }

    pub fn get(&self, id: ConnId) -> Option<Arc<Client>> {
        self.watchers.lock().clients.get(&id).cloned()
    }

    pub fn all(&self) -> Vec<Arc<Client>> {
        self.watchers.lock().clients.values().cloned().collect()
    }

    pub fn count(&self) -> usize {
        self.watchers.lock().clients.len()
    }

    pub fn watch_count(&self) -> usize {
        self.watchers.lock().watches.total()
    }

    pub fn watched_path_count(&self) -> usize {
        self.watchers.lock().watches.path_count()
    }

    /// Number of paths that a client watches.
    pub fn watch_count_of(&self, client: ConnId) -> usize {
        self.watchers.lock().watches.count_of(client)
    }

    /// The open connections that watch exactly this path in one of the `wanted` modes.
    pub fn watchers_of(&self, path: &str, wanted: Modes) -> Vec<(ConnId, Modes)> {
        let watchers = self.watchers.lock();
        let mut found = watchers.watches.watchers_of(path, wanted);
        found.retain(|(conn, _)| watchers.clients.contains_key(conn));
        found
    }

    /// Calls `each` for every path with the open connections that watch its data. Yields the
    /// lock between batches, so that watch events are not held up.
    pub fn each_data_watch(
        &self,
        mut each: impl FnMut(&str, &mut dyn Iterator<Item = ConnId>) -> ControlFlow<()>,
    ) {
        let mut watchers = self.watchers.lock();
        let mut next = 0;

        loop {
            let Some(paths) = watchers.watches.data_watches(&mut next) else {
                return;
            };
            for (path, conns) in paths {
                let mut open = conns.filter(|conn| watchers.clients.contains_key(conn));
                if each(path, &mut open).is_break() {
                    return;
                }
            }
            MutexGuard::bump(&mut watchers);
        }
    }

    /// Locks the watches and the table. Hold the lock while applying transactions, so that every
    /// watcher sees all events in order.
    #[inline]
    pub fn watchers(&self) -> MutexGuard<'_, Watchers> {
        self.watchers.lock()
    }

    /// Access to the watch table for the reads of this client. Hold the tree's lock while setting a
    /// watch.
    #[inline]
    pub fn watches(&self, client: &Client) -> impl WatchTable + use<'_> {
        ThreadWatches {
            shared: &self.watchers,
            thread: client.outbox().thread,
        }
    }

    /// Charges `more` bytes of work beyond a queued read's estimate to the server-wide limit.
    /// Returns false if the limit is exceeded, and the read's connection must be closed.
    #[cold]
    pub fn try_charge_overrun(&self, more: usize, arrived_at: Instant) -> bool {
        let fits = self.overruns.lock().add(more, arrived_at) <= OVERRUNS_BYTES_MAX;
        self.is_overrun.store(!fits, Ordering::Relaxed);
        fits
    }

    /// Whether the last [`Connections::try_charge_overrun`] exceeded the limit.
    #[inline]
    pub fn is_overrun(&self) -> bool {
        self.is_overrun.load(Ordering::Relaxed)
    }

    /// Evicts slow clients while the output account is exceeded. Call before producing more
    /// responses, and without the lock of any connection.
    #[inline]
    pub fn enforce_response_budget(&self) {
        if self.output.is_exceeded() {
            self.evict_slow_readers();
        }
    }

    /// Closes connections with much unsent output, oldest output first, until the budget is met.
    #[cold]
    fn evict_slow_readers(&self) {
        self.output.evict(|conn, bytes_min| {
            let Some(client) = self.get(conn) else {
                return false;
            };
            let bytes = client.state().output.retained_bytes();
            if bytes < bytes_min {
                return false;
            }

            client.set_end_reason(ConnectionState::NotReading);
            client.evict(&format!(
                "client is not reading its responses ({bytes} bytes)"
            ));
            true
        });
    }
}

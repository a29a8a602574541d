//! Fires watches while transactions are applied, and queues the events for the connections that may
//! read the znode. Corresponds to Java's `WatchManager.triggerWatch` and `NIOServerCnxn.process`.
//!
//! All of this runs under the tree's write lock, where no time slice applies. One transaction can
//! multiply znodes, watchers, ACL entries and identities into minutes of work, during which no ping
//! is served. The caches and limits in this file prevent that.

use std::sync::Arc;

use base::hashing::RandomState;
use base::ids::{ConnId, Zxid};
use base::locks::MutexGuard;
use connection::Watchers;
use connection::client::{Client, ClientState};
use connection::events::{EventCollector, EventCursor};
use connection::send_buffer::SendBuffer;
use datatree::auth::{self, Id, IndexedIds, Providers, perm};
use datatree::ops::watches::put_event;
use datatree::ops::{Change, ChangeListener, Rules};
use datatree::tree::acl::AclList;
use datatree::tree::watch::Table;
use hashbrown::HashMap;
use proto::EventType;
use telemetry::client_log::ConnectionState;
use telemetry::metrics::Metrics;

/// Sends watch notifications while transactions are applied.
pub(super) struct WatchDispatcher<'a> {
    pub watchers: &'a mut Watchers,
    pub metrics: &'a Metrics,
    /// Clients with new output, to be flushed after the batch.
    pub to_flush: &'a mut Vec<Arc<Client>>,
    pub sent: u64,
    pub sent_bytes: usize,
    /// Bytes of events and read responses added to output buffers.
    pub output_bytes: usize,
    permissions: ReadPermissions<'a>,
    /// Reused lists of the recipients of one event: those that watch the znode itself, those with a
    /// recursive watch on an ancestor, and those that watch the children of a deleted znode.
    here: Vec<ConnId>,
    above: Vec<ConnId>,
    children: Vec<ConnId>,
    /// Encoded events that are not yet copied to their recipients, and their count.
    frames: Vec<u8>,
    events: u64,
    /// Event copies made for this transaction, summed over all connections.
    copies: usize,
    /// This transaction's remaining events, once `copies` exceeds `COPIES_MAX`.
    shared: EventCollector,
    /// The work charged against [`GROUPING_WORK_MAX`].
    grouping_work: usize,
}

/// Checks which connections may read a znode, and therefore receive its events.
struct ReadPermissions<'a> {
    providers: &'a Providers,
    /// Cached lookups for connections with many identities.
    indexed_ids: HashMap<ConnId, IndexedIds<Arc<[Id]>>, RandomState>,
    /// Caches whether a long ACL is world-readable, keyed by its address. Holding the ACL keeps the
    /// address from being reused.
    long_acls: HashMap<usize, (AclList, bool), RandomState>,
    /// Work done so far, in watches and ACL entries.
    work: usize,
}

impl ReadPermissions<'_> {
    /// Whether the ACL lets everybody read. Closing a session may repeat this check on the same
    /// parent for each ephemeral.
    fn all_may_read(&mut self, acl: &AclList) -> bool {
        let check = || self.providers.check(acl, perm::READ, &[]);
        if acl.len() <= FEW_ENTRIES {
            return check();
        }

        let known = self.long_acls.entry(acl.as_ptr().addr());
        let (_, all_may) = known.or_insert_with(|| {
            self.work += acl.len();
            (acl.clone(), check())
        });
        *all_may
    }

    /// Whether the ACL lets a connection with these identities read. Many identities are indexed
    /// once per connection, and again if they have changed.
    fn may_read(&mut self, conn: ConnId, ids: &Arc<[Id]>, acl: &AclList) -> bool {
        self.work += auth::weight(acl);
        if ids.len() <= FEW_IDS {
            return self.providers.check(acl, perm::READ, ids);
        }

        let new = || self.providers.indexed_ids(ids.clone());
        let indexed_ids = self.indexed_ids.entry(conn).or_insert_with(new);
        if !Arc::ptr_eq(indexed_ids.ids(), ids) {
            *indexed_ids = new();
        }
        self.providers.check_indexed(acl, perm::READ, indexed_ids)
    }
}

/// Up to this many identities, caching the ACL check costs more than repeating it.
const FEW_IDS: usize = 8;
/// The same threshold for ACL entries.
const FEW_ENTRIES: usize = 8;
/// After this much work, the locks are released before the next transaction.
const WORK_MAX: usize = 1 << 18;
/// Maximum event copies per transaction. Further events are stored once and shared by all
/// connections.
const COPIES_MAX: usize = 1 << 14;

/// A copy counts once more for every this many bytes of path.
const COPY_BYTES: usize = 256;
/// A copy counts once more for every this many ACL entries, since the ACL is checked for each copy.
const COPY_ENTRIES: usize = 32;
/// Limits the work of grouping connections by the events that they receive from one transaction:
/// connections times ACL entries, summed over the groups. There are almost always few groups.
/// Beyond the limit, it is cheaper to disconnect the clients and let them re-read what they watch.
const GROUPING_WORK_MAX: usize = 1 << 23;
/// Groups up to this size do not count towards [`GROUPING_WORK_MAX`].
const FEW_CONNS: usize = 16;

impl<'a> WatchDispatcher<'a> {
    pub(crate) fn new(
        watchers: &'a mut Watchers,
        rules: &'a Rules,
        metrics: &'a Metrics,
        to_flush: &'a mut Vec<Arc<Client>>,
    ) -> Self {
        WatchDispatcher {
            watchers,
            metrics,
            to_flush,
            sent: 0,
            sent_bytes: 0,
            output_bytes: 0,
            permissions: ReadPermissions {
                providers: &rules.providers,
                indexed_ids: HashMap::default(),
                long_acls: HashMap::default(),
                work: 0,
            },
            here: Vec::new(),
            above: Vec::new(),
            children: Vec::new(),
            frames: Vec::new(),
            events: 0,
            copies: 0,
            shared: EventCollector::default(),
            grouping_work: 0,
        }
    }

    /// Queues one watch event for those connections in `to` that `acl` allows to read the znode.
    /// There are three ways:
    ///
    /// - Once the transaction has exceeded [`COPIES_MAX`], the event is stored once and shared.
    /// - An event that everybody may read joins a batch of events with the same recipients, which
    ///   is copied out later.
    /// - Any other event is copied at once, after an ACL check for each connection.
    fn send(&mut self, zxid: Zxid, kind: EventType, path: &str, acl: &AclList, to: &[ConnId]) {
        if to.is_empty() {
            return;
        }

        self.permissions.work += to.len();
        self.copies += to.len() * (1 + path.len() / COPY_BYTES + acl.len() / COPY_ENTRIES);
        let is_for_all = self.permissions.all_may_read(acl);
        if self.copies > COPIES_MAX {
            let acl = (!is_for_all).then_some(acl);
            return self.share(to, acl, |out| put_event(out, zxid, kind, path));
        }

        if is_for_all {
            // Consecutive events often have the same recipients. Batch them and copy them in one
            // go.
            if self.watchers.recipients != to {
                self.distribute();
                self.watchers.recipients.extend_from_slice(to);
            }
            let before = self.frames.len();
            put_event(&mut self.frames, zxid, kind, path);
            self.events += 1;
            self.output_bytes += to.len() * (self.frames.len() - before);
            return;
        }

        self.distribute();
        put_event(&mut self.frames, zxid, kind, path);
        for conn in to {
            let Some((client, mut state)) = lock_if_open(self.watchers, *conn) else {
                continue;
            };
            if self.permissions.may_read(*conn, state.ids(), acl) {
                output(client, &mut state, self.to_flush)
                    .tail()
                    .extend_from_slice(&self.frames);
                self.sent += 1;
                self.sent_bytes += self.frames.len();
                self.output_bytes += self.frames.len();
            }
        }
        self.frames.clear();
    }

    /// Stores one shared copy of an event for the connections in `to` that `acl` allows to read the
    /// znode.
    ///
    /// `acl` is `None` if everybody may read. The recipients are computed once for each pair of
    /// `to` and `acl`. If that work exceeds [`GROUPING_WORK_MAX`], the connections are closed
    /// instead.
    #[cold]
    fn share(&mut self, to: &[ConnId], acl: Option<&AclList>, put: impl FnOnce(&mut Vec<u8>)) {
        self.distribute();
        let audience = match self.shared.find(to, acl) {
            Some(known) => known,
            None => {
                if to.len() > FEW_CONNS {
                    // The first group is never limited.
                    if self.grouping_work > GROUPING_WORK_MAX {
                        return self.disconnect(to);
                    }
                    self.grouping_work += to.len() * (1 + acl.map_or(0, |acl| auth::weight(acl)));
                }

                let clients = &self.watchers.clients;
                let permissions = &mut self.permissions;
                let mut may_read = |conn: &ConnId| match (acl, clients.get(conn)) {
                    (Some(acl), Some(client)) => {
                        permissions.may_read(*conn, client.state().ids(), acl)
                    }
                    (None, Some(_)) => true,
                    (_, None) => false,
                };
                let recipients = to.iter().copied().filter(|conn| may_read(conn));
                let recipients = recipients.collect();
                self.shared.add(to, acl, recipients)
            }
        };

        self.shared.push(audience, put);
    }

    /// Closes connections whose events would cost too much to deliver, and begins to remove their
    /// watches.
    fn disconnect(&mut self, conns: &[ConnId]) {
        for conn in conns {
            let client = self.watchers.clients.get(conn);
            if let Some(client) = client.filter(|client| client.state().is_open()) {
                tracing::warn!(
                    remote = %client.remote,
                    "closing a connection: one transaction triggered too many watch events"
                );
                client.set_end_reason(ConnectionState::Evicted);
                client.kill();
            }

            // Without this, the next event would find the connection again.
            self.watchers.watches.remove_some(*conn);
        }
    }

    /// Hands out the shared events. Call after each transaction.
    pub(crate) fn end_txn(&mut self) {
        self.copies = 0;
        if !self.shared.is_empty() {
            self.distribute_shared();
        }
    }

    /// Locks the state of a connection that is about to get a response, after copying out its
    /// batched events, which must precede the response.
    pub(crate) fn state_for_response<'c>(
        &mut self,
        client: &'c Client,
    ) -> MutexGuard<'c, ClientState> {
        if self.watchers.recipients.binary_search(&client.id).is_ok() {
            self.distribute();
        }
        client.state()
    }

    /// Hands out the batched events. Call before unlocking the tree, so that no connection can read
    /// a change before its event is queued.
    pub(crate) fn end(&mut self) {
        self.distribute();
    }

    /// Gives each recipient a cursor over its selection of the transaction's shared events.
    #[cold]
    fn distribute_shared(&mut self) {
        self.grouping_work = 0;
        let shared = std::mem::take(&mut self.shared);
        let (events, selections) = shared.finish();
        for (conn, selection) in selections {
            if let Some((client, mut state)) = lock_if_open(self.watchers, conn) {
                self.sent += selection.events;
                self.sent_bytes += selection.bytes;
                let events = events.clone();
                output(client, &mut state, self.to_flush)
                    .push_events(EventCursor { events, selection });
            }
        }
    }

    /// Copies the batched events to their recipients.
    fn distribute(&mut self) {
        if self.events == 0 {
            return;
        }

        for conn in &self.watchers.recipients {
            if let Some((client, mut state)) = lock_if_open(self.watchers, *conn) {
                output(client, &mut state, self.to_flush)
                    .tail()
                    .extend_from_slice(&self.frames);
                self.sent += self.events;
                self.sent_bytes += self.frames.len();
            }
        }

        self.watchers.recipients.clear();
        self.frames.clear();
        self.events = 0;
    }

    /// Whether watches have cost so much work that the locks must be released before the next
    /// transaction.
    pub(crate) fn took_long(&self) -> bool {
        self.permissions.work > WORK_MAX
    }

    /// Records how many watches a change fired, if any.
    fn count(&self, kind: EventType, watches: usize) {
        let fired = match kind {
            _ if watches == 0 => return,
            EventType::NODE_CREATED => &self.metrics.node_created_watch_count,
            EventType::NODE_DELETED => &self.metrics.node_deleted_watch_count,
            EventType::NODE_DATA_CHANGED => &self.metrics.node_changed_watch_count,
            EventType::NODE_CHILDREN_CHANGED => &self.metrics.node_children_watch_count,
            _ => return,
        };
        fired.record(watches as i64);
    }

    /// Fires the watches that an event on `path` triggers. Leaves the watchers in `self.here` and
    /// `self.above`, where the handling of a deletion looks for duplicates.
    fn trigger(&mut self, zxid: Zxid, kind: EventType, path: &str, acl: &AclList) {
        let table = match kind {
            EventType::NODE_CHILDREN_CHANGED => Table::Child,
            _ => Table::Data,
        };

        let mut here = std::mem::take(&mut self.here);
        let mut above = std::mem::take(&mut self.above);
        let watches = &mut self.watchers.watches;
        watches.trigger(path, table, &mut here, &mut above);

        self.count(kind, here.len() + above.len());
        self.send(zxid, kind, path, acl, &here);
        self.send(zxid, kind, path, acl, &above);
        self.here = here;
        self.above = above;
    }
}

fn lock_if_open(
    watchers: &Watchers,
    conn: ConnId,
) -> Option<(&Arc<Client>, MutexGuard<'_, ClientState>)> {
    let client = watchers.clients.get(&conn)?;
    let state = client.state();
    state.is_open().then_some((client, state))
}

/// The connection's send buffer. Adds the connection to `to_flush`, unless a flush is already
/// scheduled.
fn output<'s>(
    client: &Arc<Client>,
    state: &'s mut ClientState,
    to_flush: &mut Vec<Arc<Client>>,
) -> &'s mut SendBuffer {
    if state.output.schedule_flush() {
        to_flush.push(client.clone());
    }
    &mut state.output
}

impl ChangeListener for WatchDispatcher<'_> {
    fn on_written(&mut self, path: &str, data_bytes: usize) {
        self.metrics
            .write_per_namespace
            .record(path.as_bytes(), data_bytes);
    }

    fn on_ttl_node_created(&mut self) {
        self.metrics.ttl_node_created_count.increment();
    }

    fn on_ttl_node_deleted(&mut self) {
        self.metrics.ttl_node_deleted_count.increment();
    }

    fn is_watching(&self) -> bool {
        self.watchers.watches.total() > 0
    }

    fn on_changed(&mut self, zxid: Zxid, change: Change<'_>) {
        match change {
            Change::Created {
                path,
                acl,
                parent,
                parent_acl,
            } => {
                self.trigger(zxid, EventType::NODE_CREATED, path, acl);
                self.trigger(zxid, EventType::NODE_CHILDREN_CHANGED, parent, parent_acl);
            }
            Change::Deleted {
                path,
                acl,
                parent,
                parent_acl,
            } => {
                self.trigger(zxid, EventType::NODE_DELETED, path, acl);

                let mut to = std::mem::take(&mut self.children);
                let watches = &mut self.watchers.watches;
                watches.trigger(path, Table::Child, &mut to, &mut Vec::new());
                self.count(EventType::NODE_DELETED, to.len());

                // A connection that watches both the data and the children gets only one event.
                let is_notified = |conn: &ConnId| {
                    let notified = [&self.here, &self.above];
                    notified
                        .iter()
                        .any(|conns| conns.binary_search(conn).is_ok())
                };
                to.retain(|conn| !is_notified(conn));
                self.send(zxid, EventType::NODE_DELETED, path, acl, &to);
                self.children = to;

                self.trigger(zxid, EventType::NODE_CHILDREN_CHANGED, parent, parent_acl);
            }
            Change::Data { path, acl } => {
                self.trigger(zxid, EventType::NODE_DATA_CHANGED, path, acl);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use datatree::auth::AclEntry;

    use super::*;
    use crate::testing::Rig;

    #[test]
    fn long_acl_is_not_rechecked_for_each_event() {
        let rig = Rig::new();
        let pipeline = &rig.pipeline;
        let to = [rig.connected().client.id];
        let list = |perms| AclList::from(vec![AclEntry::world(perms); 1000]);
        let lists = [list(perm::WRITE), list(perm::READ)];
        let _tree = pipeline.context().tree.write();
        let mut watchers = pipeline.connections().watchers();
        let mut to_flush = Vec::new();
        let metrics = &pipeline.context().stats.metrics;
        let mut dispatcher = WatchDispatcher::new(
            &mut watchers,
            &pipeline.context().rules,
            metrics,
            &mut to_flush,
        );
        for acl in lists.iter().cycle().take(10_000) {
            dispatcher.send(Zxid(1), EventType::NODE_CHILDREN_CHANGED, "/a", acl, &to);
        }
        dispatcher.end_txn();
        dispatcher.end();
        assert_eq!(dispatcher.sent, 5000);
        assert!(dispatcher.permissions.work < 500_000);
    }
}

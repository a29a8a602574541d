//! All connections of clients: by number, with what they watch, and with what this server keeps for them. And who of them hears
//! what when a transaction is applied.

use std::net::SocketAddr;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use hashbrown::HashMap;
use tokio::sync::Semaphore;

use super::audit;
use super::client::{Client, Overrun, Sink, State};
use super::events::{Gathered, Untaken};
use super::kept::Kept;
use super::outbox::Outbox;
use crate::admin::metrics::Metrics;
use crate::auth::{self, Asker, Id, Providers, perm};
use crate::hashing::RandomState;
use crate::ids::ConnId;
use crate::locks::{Mutex, MutexGuard};
use crate::ops::{Change, Observer, Rules, WatchTable, watches::put_event};
use crate::pipeline::wall_ms;
use crate::proto::EventType;
use crate::tree::acl::AclList;
use crate::tree::watch::{Table, Watches};

pub struct Connections {
    watchers: Mutex<Watchers>,
    /// Answers that they do not take.
    untaken: Arc<Kept>,
    /// Requests of which the end does not come.
    unread: Arc<Kept>,
    /// Has [`HEAVY_READERS_MAX`] permits.
    pub(super) heavy_readers: Arc<Semaphore>,
    /// What counts for [`OVERRUNS_BYTES_MAX`].
    overruns: Mutex<Overrun>,
    /// The last count was beyond that limit.
    is_overrun: AtomicBool,
}

/// So many connections at a time may have much to read behind their writes.
const HEAVY_READERS_MAX: usize = 32;
/// Limits the unforeseen work for all reads that wait at the same time. No transaction is applied while it is done.
const OVERRUNS_BYTES_MAX: usize = 128 << 20;
/// Watches that take no more memory than this are forgotten at once when their connection ends.
const FEW_WATCHES_BYTES: usize = 16 << 10;

impl Connections {
    pub(in crate::pipeline) fn new(memory_share_bytes: usize) -> Connections {
        let kept = || Arc::new(Kept::new(memory_share_bytes));
        Connections {
            watchers: Mutex::new(Watchers::new(memory_share_bytes)),
            untaken: kept(),
            unread: kept(),
            heavy_readers: Arc::new(Semaphore::new(HEAVY_READERS_MAX)),
            overruns: Mutex::default(),
            is_overrun: AtomicBool::new(false),
        }
    }

    /// `proved` is who it is by what came before its first frame.
    pub fn add(
        &self,
        remote: SocketAddr,
        proved: Vec<Id>,
        sink: Box<dyn Sink>,
        outbox: Arc<Outbox>,
    ) -> Arc<Client> {
        let ids = std::iter::once(Providers::initial_id(remote.ip())).chain(proved);
        self.add_as(remote, ids.collect(), sink, outbox)
    }

    /// With these identities and no others.
    pub fn add_as(
        &self,
        remote: SocketAddr,
        ids: Arc<[Id]>,
        sink: Box<dyn Sink>,
        outbox: Arc<Outbox>,
    ) -> Arc<Client> {
        let mut watchers = self.watchers.lock();
        let id = watchers.new_id();
        let client = Arc::new(Client::new(
            id,
            remote,
            wall_ms(),
            ids,
            sink,
            outbox,
            [&self.untaken, &self.unread].map(Arc::clone),
        ));
        watchers.clients.insert(id, client.clone());
        client
    }

    /// Forgets some of what a connection that left was watching; to be called until nothing is left. Transactions are not
    /// applied meanwhile.
    pub fn forget_some(&self, client: &Client) -> bool {
        let mut watchers = self.watchers.lock();
        let more = watchers.watches.remove_some(client.id);
        if !more {
            watchers.clients.remove(&client.id);
        }
        MutexGuard::unlock_fair(watchers);
        more
    }

    /// The memory for its watches, if others would notice the time that it takes to forget those of many such connections.
    pub fn watches_much(&self, client: &Client) -> Option<usize> {
        let bytes = self.watchers.lock().watches.bytes_of(client.id);
        (bytes > FEW_WATCHES_BYTES).then_some(bytes)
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

    /// Paths that a client watches.
    pub fn watch_count_of(&self, client: ConnId) -> usize {
        self.watchers.lock().watches.count_of(client)
    }

    /// Calls `each` for every path with those who watch its data. Events happen in between: nobody waits for who asks.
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
            for (path, mut conns) in paths {
                if each(path, &mut conns).is_break() {
                    return;
                }
            }
            MutexGuard::bump(&mut watchers);
        }
    }

    /// For as long as transactions are applied: everybody hears of all of them, in their order.
    pub(super) fn watchers(&self) -> MutexGuard<'_, Watchers> {
        self.watchers.lock()
    }

    /// The watches, for a single request.
    pub(super) fn watches(&self) -> Locked<'_> {
        Locked(&self.watchers)
    }

    /// Counts unforeseen work for a read that came at `came`. False if its connection has to be closed.
    #[cold]
    pub(super) fn may_overrun(&self, more: usize, came: Instant) -> bool {
        let may = self.overruns.lock().add(more, came) <= OVERRUNS_BYTES_MAX;
        self.is_overrun.store(!may, Ordering::Relaxed);
        may
    }

    pub(super) fn is_overrun(&self) -> bool {
        self.is_overrun.load(Ordering::Relaxed)
    }

    /// To be called before there are more answers.
    pub fn make_room_for_answers(&self) {
        self.make_room(&self.untaken, "it does not take its answers");
    }

    /// To be called when bytes of a client are kept for later. The whole buffer counts, not only its content.
    pub fn keeps_unread(&self, client: &Client, unread: &Vec<u8>) {
        if client.keeps_unread(unread.capacity()) {
            self.make_room(&self.unread, "its request is incomplete or has to wait");
        }
    }

    fn make_room(&self, kept: &Kept, why: &str) {
        while let Some(conn) = kept.next_to_go() {
            if let Some(client) = self.get(conn) {
                tracing::warn!(remote = %client.remote, "closing a connection: {why}, and others need the memory");
                client.give_up();
            }
        }
    }
}

/// The watches behind their lock.
pub(super) struct Locked<'a>(&'a Mutex<Watchers>);

impl WatchTable for Locked<'_> {
    fn with(&mut self, change: &mut dyn FnMut(&mut Watches)) {
        change(&mut self.0.lock().watches);
    }
}

#[derive(Default)]
pub(super) struct Watchers {
    pub watches: Watches,
    pub clients: HashMap<ConnId, Arc<Client>, RandomState>,
    next: u32,
    /// Connections that get the same events next, sorted. Empty while no transactions are applied.
    told: Vec<ConnId>,
}

impl Watchers {
    fn new(watched_bytes_max: usize) -> Watchers {
        Watchers {
            watches: Watches::new(watched_bytes_max),
            ..Watchers::default()
        }
    }

    /// A number that no living connection has.
    fn new_id(&mut self) -> ConnId {
        loop {
            let id = ConnId(self.next);
            // The last one is kept free: sessions store the number plus one.
            self.next = if self.next == u32::MAX - 1 {
                0
            } else {
                self.next + 1
            };
            if !self.clients.contains_key(&id) {
                return id;
            }
        }
    }
}

/// Sends notifications while transactions are applied.
pub(super) struct Firing<'a> {
    pub watchers: &'a mut Watchers,
    pub metrics: &'a Metrics,
    /// Clients with new output, for the flush after the batch.
    pub to_flush: &'a mut Vec<Arc<Client>>,
    pub sent: u64,
    /// Memory of the events and of the answers to reads that were added to outputs.
    pub output_bytes: usize,
    /// For the audit log, when no lock is held any more.
    pub audit: Vec<audit::Record>,
    readers: Readers<'a>,
    here: Vec<ConnId>,
    above: Vec<ConnId>,
    children: Vec<ConnId>,
    /// Events that are not handed out yet, and how many there are.
    frames: Vec<u8>,
    events: u64,
    /// Events of this transaction, counted for each connection.
    copies: usize,
    /// Further events of this transaction, if these are many.
    shared: Gathered,
    /// What counts for [`SORTED_OUT_MAX`].
    sorted_out: usize,
}

/// Checks which connections may read a node, and so hear its events.
struct Readers<'a> {
    providers: &'a Providers,
    /// Connections with many identities.
    askers: HashMap<ConnId, Asker<Arc<[Id]>>, RandomState>,
    /// Whether long access lists let everybody read, by their address. Keeping a list keeps its address taken.
    long_lists: HashMap<usize, (AclList, bool), RandomState>,
    /// Watches, and entries of the access lists.
    looked_at: usize,
}

impl Readers<'_> {
    /// The end of a session may ask this of the same parent for each of its ephemerals.
    fn all_may_read(&mut self, acl: &AclList) -> bool {
        let check = || self.providers.check(acl, perm::READ, &[]);
        if acl.len() <= FEW_ENTRIES {
            return check();
        }
        let known = self.long_lists.entry(acl.as_ptr().addr());
        let (_, all_may) = known.or_insert_with(|| {
            self.looked_at += acl.len();
            (acl.clone(), check())
        });
        *all_may
    }

    fn may_read(&mut self, conn: ConnId, ids: &Arc<[Id]>, acl: &AclList) -> bool {
        self.looked_at += auth::weight(acl);
        if ids.len() <= FEW_IDS {
            return self.providers.check(acl, perm::READ, ids);
        }
        let new = || self.providers.asker(ids.clone());
        let asker = self.askers.entry(conn).or_insert_with(new);
        if !Arc::ptr_eq(asker.ids(), ids) {
            *asker = new();
        }
        self.providers.check_asker(acl, perm::READ, asker)
    }
}

/// With so few it takes longer to remember somebody.
const FEW_IDS: usize = 8;
/// The same for an access list.
const FEW_ENTRIES: usize = 8;
/// When so many were looked at, others have their turn before the next transaction.
const LOOKED_AT_MAX: usize = 1 << 18;
/// The most copies of events that one transaction makes. Further events are kept once for all connections.
const COPIES_MAX: usize = 1 << 14;

/// An event counts once more for so many bytes of its path.
const COPY_BYTES: usize = 256;
/// And for so many entries of its access list, which is checked for each copy.
const COPY_ENTRIES: usize = 32;
/// Limits the groups of connections that hear the same events of one transaction: connections over all groups, times the
/// entries of access lists. There are nearly always few groups. Beyond the limit, it is cheaper for a client to be
/// disconnected and to read again what it watches.
const SORTED_OUT_MAX: usize = 1 << 23;
/// Groups up to this size do not count for [`SORTED_OUT_MAX`].
const FEW_CONNS: usize = 16;

impl<'a> Firing<'a> {
    pub fn new(
        watchers: &'a mut Watchers,
        rules: &'a Rules,
        metrics: &'a Metrics,
        to_flush: &'a mut Vec<Arc<Client>>,
    ) -> Self {
        Firing {
            watchers,
            metrics,
            to_flush,
            sent: 0,
            output_bytes: 0,
            audit: Vec::new(),
            readers: Readers {
                providers: &rules.providers,
                askers: HashMap::default(),
                long_lists: HashMap::default(),
                looked_at: 0,
            },
            here: Vec::new(),
            above: Vec::new(),
            children: Vec::new(),
            frames: Vec::new(),
            events: 0,
            copies: 0,
            shared: Gathered::default(),
            sorted_out: 0,
        }
    }

    fn send(&mut self, zxid: i64, kind: EventType, path: &str, acl: &AclList, to: &[ConnId]) {
        if to.is_empty() {
            return;
        }
        self.readers.looked_at += to.len();
        self.copies += to.len() * (1 + path.len() / COPY_BYTES + acl.len() / COPY_ENTRIES);
        let is_for_all = self.readers.all_may_read(acl);
        if self.copies > COPIES_MAX {
            let acl = (!is_for_all).then_some(acl);
            return self.share(to, acl, |out| put_event(out, zxid, kind, path));
        }
        if is_for_all {
            // Many events in a row are often for the same connections. They get all of them at once.
            if self.watchers.told != to {
                self.hand_out();
                self.watchers.told.extend_from_slice(to);
            }
            let before = self.frames.len();
            put_event(&mut self.frames, zxid, kind, path);
            self.events += 1;
            self.output_bytes += to.len() * (self.frames.len() - before);
            return;
        }
        self.hand_out();
        put_event(&mut self.frames, zxid, kind, path);
        for conn in to {
            let Some(client) = self.watchers.clients.get(conn) else {
                continue;
            };
            let mut state = client.state();
            if !state.is_open() || !self.readers.may_read(*conn, &state.ids, acl) {
                continue;
            }
            state.out().extend_from_slice(&self.frames);
            self.sent += 1;
            self.output_bytes += self.frames.len();
            if !std::mem::replace(&mut state.is_to_flush, true) {
                self.to_flush.push(client.clone());
            }
        }
        self.frames.clear();
    }

    /// Keeps an event once for all connections of `to` that `acl` lets read the node.
    #[cold]
    fn share(&mut self, to: &[ConnId], acl: Option<&AclList>, put: impl FnOnce(&mut Vec<u8>)) {
        self.hand_out();
        let audience = match self.shared.find(to, acl) {
            Some(known) => known,
            None => {
                if to.len() > FEW_CONNS {
                    // The first group has no limit.
                    if self.sorted_out > SORTED_OUT_MAX {
                        return self.disconnect(to);
                    }
                    self.sorted_out += to.len() * (1 + acl.map_or(0, |acl| auth::weight(acl)));
                }
                let (clients, readers) = (&self.watchers.clients, &mut self.readers);
                let mut may_read = |conn: &ConnId| match (acl, clients.get(conn)) {
                    (Some(acl), Some(client)) => readers.may_read(*conn, &client.state().ids, acl),
                    (None, Some(_)) => true,
                    (_, None) => false,
                };
                let hearing = to.iter().copied().filter(|conn| may_read(conn));
                let hearing = hearing.collect();
                self.shared.add(to, acl, hearing)
            }
        };
        self.shared.push(audience, put);
    }

    fn disconnect(&mut self, conns: &[ConnId]) {
        for conn in conns {
            let client = self.watchers.clients.get(conn);
            if let Some(client) = client.filter(|client| client.state().is_open()) {
                tracing::warn!(
                    remote = %client.remote,
                    "closing a connection: one transaction has too many events for those who watch"
                );
                client.give_up();
            }
            // Without this, the next event would find the connection again.
            self.watchers.watches.remove_some(*conn);
        }
    }

    /// To be called after each transaction.
    pub fn end_txn(&mut self) {
        self.copies = 0;
        if !self.shared.is_empty() {
            self.hand_out_shared();
        }
    }

    /// The state of a connection that is about to get an answer. Its events so far come before that.
    pub fn state_for_answer<'c>(&mut self, client: &'c Client) -> MutexGuard<'c, State> {
        if self.watchers.told.binary_search(&client.id).is_ok() {
            self.hand_out();
        }
        client.state()
    }

    /// To be called before the tree is unlocked: then a connection can read what these events are about.
    pub fn end(&mut self) {
        self.hand_out();
    }

    #[cold]
    fn hand_out_shared(&mut self) {
        self.sorted_out = 0;
        let shared = std::mem::take(&mut self.shared);
        let heard = shared.heard();
        let clients = &self.watchers.clients;
        let Some(any) = heard.iter().find_map(|(conn, _)| clients.get(conn)) else {
            return;
        };
        let events = shared.shared(|bytes| any.share(bytes));
        for (conn, heard) in heard {
            let Some(client) = clients.get(&conn) else {
                continue;
            };
            let mut state = client.state();
            if !state.is_open() {
                continue;
            }
            self.sent += heard.events;
            state.put_events(Untaken {
                events: events.clone(),
                heard,
            });
            if !std::mem::replace(&mut state.is_to_flush, true) {
                self.to_flush.push(client.clone());
            }
        }
    }

    fn hand_out(&mut self) {
        if self.events == 0 {
            return;
        }
        for conn in &self.watchers.told {
            let Some(client) = self.watchers.clients.get(conn) else {
                continue;
            };
            let mut state = client.state();
            if !state.is_open() {
                continue;
            }
            state.out().extend_from_slice(&self.frames);
            self.sent += self.events;
            if !std::mem::replace(&mut state.is_to_flush, true) {
                self.to_flush.push(client.clone());
            }
        }
        self.watchers.told.clear();
        self.frames.clear();
        self.events = 0;
    }

    pub fn took_long(&self) -> bool {
        self.readers.looked_at > LOOKED_AT_MAX
    }

    /// How many watches a change fires, if any.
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

    fn trigger(&mut self, zxid: i64, kind: EventType, path: &str, acl: &AclList, table: Table) {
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

impl Observer for Firing<'_> {
    fn ttl_node_created(&mut self) {
        self.metrics.ttl_node_created_count.increment();
    }

    fn ttl_node_deleted(&mut self) {
        self.metrics.ttl_node_deleted_count.increment();
    }

    fn is_watching(&self) -> bool {
        self.watchers.watches.total() > 0
    }

    fn changed(&mut self, zxid: i64, change: Change<'_>) {
        match change {
            Change::Created {
                path,
                acl,
                parent,
                parent_acl,
            } => {
                self.trigger(zxid, EventType::NODE_CREATED, path, acl, Table::Data);
                self.trigger(
                    zxid,
                    EventType::NODE_CHILDREN_CHANGED,
                    parent,
                    parent_acl,
                    Table::Child,
                );
            }
            Change::Deleted {
                path,
                acl,
                parent,
                parent_acl,
            } => {
                self.trigger(zxid, EventType::NODE_DELETED, path, acl, Table::Data);
                let mut to = std::mem::take(&mut self.children);
                let watches = &mut self.watchers.watches;
                watches.trigger(path, Table::Child, &mut to, &mut Vec::new());
                self.count(EventType::NODE_DELETED, to.len());
                let has_heard = |conn: &ConnId| {
                    let told = [&self.here, &self.above];
                    told.iter().any(|conns| conns.binary_search(conn).is_ok())
                };
                to.retain(|conn| !has_heard(conn));
                self.send(zxid, EventType::NODE_DELETED, path, acl, &to);
                self.children = to;
                self.trigger(
                    zxid,
                    EventType::NODE_CHILDREN_CHANGED,
                    parent,
                    parent_acl,
                    Table::Child,
                );
            }
            Change::Data { path, acl } => {
                self.trigger(zxid, EventType::NODE_DATA_CHANGED, path, acl, Table::Data);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::auth::AclEntry;
    use crate::pipeline::tests::Rig;

    #[test]
    fn a_long_access_list_is_not_checked_for_each_event_of_a_transaction() {
        let rig = Rig::new();
        let (pipeline, to) = (&rig.pipeline, [rig.connected().client.id]);
        let list = |perms| AclList::from(vec![AclEntry::world(perms); 1000]);
        let lists = [list(perm::WRITE), list(perm::READ)];
        let (mut watchers, mut to_flush) = (pipeline.connections.watchers(), Vec::new());
        let metrics = &pipeline.stats.metrics;
        let mut firing = Firing::new(&mut watchers, &pipeline.rules, metrics, &mut to_flush);
        for acl in lists.iter().cycle().take(10_000) {
            firing.send(1, EventType::NODE_CHILDREN_CHANGED, "/a", acl, &to);
        }
        firing.end_txn();
        firing.end();
        assert_eq!(firing.sent, 5000);
        assert!(firing.readers.looked_at < 500_000);
    }
}

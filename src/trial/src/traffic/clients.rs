//! What the capture has shown of each connection: its session, identities and watches, and the
//! events that are due.
//!
//! Java sends the events of a transaction before any response that reflects the transaction. So at
//! each response, the events that have arrived must be exactly those that are due. Their order
//! between two responses is not compared.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::net::SocketAddr;

use base::ids::{ConnId, SessionId, Zxid};
use capture::Event;
use datatree::auth::{Id, Providers, perm, scheme};
use datatree::ops::{Change, ChangeListener};
use datatree::tree::acl::AclList;
use datatree::tree::path::shown;
use datatree::tree::watch::{Modes, Table, Watches};
use proto::EventType;
use proto::client::AddWatchRequest;

use crate::findings::{Deliberate, Findings, JavaFault, Location, Outcome, Subject, Unchecked};

/// The mode of an addWatch that is not recursive.
const PERSISTENT: i32 = 0;

pub(super) struct Client {
    pub address: SocketAddr,
    pub session: Option<SessionId>,
    pub ids: Vec<Id>,
    /// Whether `ids` are all identities of the connection.
    pub knows_ids: bool,
    /// Whether the table has all watches of the connection. The table never has a watch that Java
    /// lacks.
    pub knows_watches: bool,
    /// Whether the capture has all events since the last response.
    pub knows_events: bool,
    /// The zxid of the last response.
    pub seen: Option<Zxid>,
    due: BTreeMap<Event, Triggers>,
    /// The paths on which Java has dropped any recursive watch for a later persistent one.
    replaced: BTreeSet<String>,
}

/// The zxids at which one event has fired.
#[derive(Default)]
struct Triggers {
    expected: VecDeque<Zxid>,
    /// The client may not read the znode.
    withheld: VecDeque<Zxid>,
    /// Only watches that Java has replaced have fired.
    replaced: VecDeque<Zxid>,
}

impl Client {
    /// Identities that pass every check, if the connection may have unknown ones. A result that
    /// changes with these cannot be compared.
    pub(super) fn super_user_ids(&self) -> Option<[Id; 2]> {
        (!self.knows_ids).then(|| {
            [
                Id::new(scheme::SUPER, ""),
                Id::new(scheme::DIGEST, "unknown:"),
            ]
        })
    }

    pub(super) fn expect(&mut self, event: Event, zxid: Zxid) {
        self.due.entry(event).or_default().expected.push_back(zxid);
    }

    pub(super) fn due_count(&self) -> usize {
        self.due
            .values()
            .map(|triggers| triggers.expected.len() + triggers.replaced.len())
            .sum()
    }

    /// Records an addWatch at a release that keeps only the latest mode for each path.
    pub(super) fn replace_watch(&mut self, request: &AddWatchRequest<'_>) {
        let path = request.path.or_empty();
        if request.mode == PERSISTENT {
            self.replaced.insert(path.to_owned());
        } else {
            self.replaced.remove(path);
        }
    }

    /// Whether the connection has recursive watches above `path`, and Java has replaced all of
    /// them.
    fn has_lost_watches_above(&self, conn: ConnId, path: &str, watches: &Watches) -> bool {
        let ancestors = path.match_indices('/').map(|(at, _)| shown(&path[..at]));
        let mut watched = ancestors
            .filter(|above| watches.has(conn, above, Modes::RECURSIVE))
            .peekable();
        watched.peek().is_some() && watched.all(|above| self.replaced.contains(above))
    }

    /// Compares the events that are due with those that Java sent before its response at `zxid`.
    pub(super) fn compare_events(&mut self, sent: &[Event], zxid: Zxid, findings: &mut Findings) {
        let locate = |event: &Event, zxid| Location {
            zxid,
            operation: event.kind.to_string(),
            path: event.path.clone(),
            client: Some(self.address),
        };

        for event in sent {
            let mut none = Triggers::default();
            let triggers = self.due.get_mut(event).unwrap_or(&mut none);
            let was_due =
                triggers.expected.pop_front().is_some() || triggers.replaced.pop_front().is_some();
            let outcome = if was_due {
                Outcome::Equal
            } else if !self.knows_watches {
                Outcome::Unchecked(Unchecked::EarlierState)
            } else if !self.knows_ids {
                Outcome::Unchecked(Unchecked::Identity)
            } else if triggers.withheld.pop_front().is_some() {
                Outcome::Deliberate(Deliberate::NeedsRead)
            } else {
                Outcome::Differs("only ZooKeeper sends this event".to_owned())
            };
            findings.record(Subject::Events, outcome, || locate(event, zxid));
        }

        for (event, triggers) in std::mem::take(&mut self.due) {
            let expected = triggers.expected.into_iter().map(|fired| {
                let what = "only Ferrokeeper sends this event".to_owned();
                (fired, Outcome::Differs(what))
            });
            let replaced = triggers
                .replaced
                .into_iter()
                .map(|fired| (fired, Outcome::JavaFault(JavaFault::ReplacedWatch)));
            for (fired, outcome) in expected.chain(replaced) {
                let outcome = if self.knows_events {
                    outcome
                } else {
                    Outcome::Unchecked(Unchecked::LostPackets)
                };
                findings.record(Subject::Events, outcome, || locate(&event, fired));
            }
        }

        self.knows_events = true;
    }
}

pub(super) struct Clients<'a> {
    watches: Watches,
    open: HashMap<ConnId, Client>,
    providers: &'a Providers,
}

impl<'a> Clients<'a> {
    pub(super) fn new(providers: &'a Providers) -> Self {
        Clients {
            watches: Watches::default(),
            open: HashMap::new(),
            providers,
        }
    }

    /// Adds a connection, unless it is known.
    pub(super) fn get_or_insert(&mut self, conn: ConnId, address: SocketAddr) -> &mut Client {
        self.open.entry(conn).or_insert_with(|| Client {
            address,
            session: None,
            ids: vec![Providers::initial_id(address.ip())],
            knows_ids: false,
            knows_watches: false,
            knows_events: false,
            seen: None,
            due: BTreeMap::new(),
            replaced: BTreeSet::new(),
        })
    }

    pub(super) fn get(&mut self, conn: ConnId) -> &mut Client {
        self.with_watches(conn).0
    }

    pub(super) fn with_watches(&mut self, conn: ConnId) -> (&mut Client, &mut Watches) {
        let client = self
            .open
            .get_mut(&conn)
            .expect("each message begins with `get_or_insert`");
        (client, &mut self.watches)
    }

    /// Drops a connection's watches, after something that may have changed them unseen.
    pub(super) fn forget_watches(&mut self, conn: ConnId) {
        let (client, watches) = self.with_watches(conn);
        while watches.remove_some(conn) {}
        client.knows_watches = false;
        client.knows_events = false;
        client.due.clear();
        client.replaced.clear();
    }

    pub(super) fn remove(&mut self, conn: ConnId) {
        self.forget_watches(conn);
        self.open.remove(&conn);
    }

    /// Triggers the watches for one change, and records the event at each watching connection: as
    /// expected, as withheld for lack of READ, or as lost with a watch that Java has replaced.
    fn fire(&mut self, zxid: Zxid, kind: EventType, path: &str, acl: &AclList) {
        let tables: &[Table] = match kind {
            EventType::NODE_CHILDREN_CHANGED => &[Table::Child],
            EventType::NODE_DELETED => &[Table::Data, Table::Child],
            _ => &[Table::Data],
        };

        let mut direct = BTreeSet::new();
        let mut recursive = BTreeSet::new();
        for table in tables {
            if *table == Table::Data {
                // `here` omits the connections that are also in `above`.
                let exact = self.watches.watchers_of(path, Modes::DATA_TABLE);
                direct.extend(exact.into_iter().map(|(conn, _)| conn));
            }
            let mut here = Vec::new();
            let mut above = Vec::new();
            self.watches.trigger(path, *table, &mut here, &mut above);
            direct.extend(here);
            recursive.extend(above);
        }

        let providers = self.providers;
        for &conn in direct.union(&recursive) {
            let (client, watches) = self.with_watches(conn);
            let is_replaced =
                !direct.contains(&conn) && client.has_lost_watches_above(conn, path, watches);
            let event = Event {
                kind,
                path: path.to_owned(),
            };

            let triggers = client.due.entry(event).or_default();
            if !providers.check(acl, perm::READ, &client.ids) {
                triggers.withheld.push_back(zxid);
            } else if is_replaced {
                triggers.replaced.push_back(zxid);
            } else {
                triggers.expected.push_back(zxid);
            }
        }
    }
}

/// Takes the place of the server's `WatchDispatcher`, which writes to live connections.
impl ChangeListener for Clients<'_> {
    fn is_watching(&self) -> bool {
        self.watches.total() > 0
    }

    fn on_changed(&mut self, zxid: Zxid, change: Change<'_>) {
        match change {
            Change::Created { path, acl, .. } => {
                self.fire(zxid, EventType::NODE_CREATED, path, acl)
            }
            Change::Deleted { path, acl, .. } => {
                self.fire(zxid, EventType::NODE_DELETED, path, acl)
            }
            Change::Data { path, acl } => self.fire(zxid, EventType::NODE_DATA_CHANGED, path, acl),
        }

        if let Change::Created {
            parent, parent_acl, ..
        }
        | Change::Deleted {
            parent, parent_acl, ..
        } = change
        {
            self.fire(zxid, EventType::NODE_CHILDREN_CHANGED, parent, parent_acl);
        }
    }
}

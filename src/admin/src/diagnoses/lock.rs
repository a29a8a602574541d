//! Finds a lock's holders, waiters and watchers, for `ferrokeeper lock` and the dashboard.
//!
//! A lock is a convention among clients, so this module infers the recipe from the names of the
//! znodes. Every member knows the queue, but only its own clients and watches.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use base::ids::{ConnId, SessionId, Zxid};
use base::time::{Millis, WallTime};
use connection::Connections;
use connection::client::Client;
use context::Context;
use datatree::auth::{Id, perm};
use datatree::tree::watch::Modes;
use datatree::tree::{Kind, Node, NodeId, Tree, path};
use serde::{Deserialize, Serialize};

use crate::common::access::users;
use crate::diagnoses::query::{Inquiry, NoResponse, Query, Sourced};

/// The maximum number of children of a lock. The children are sorted while the tree is locked.
const CHILDREN_MAX: u32 = 20_000;
/// The znodes and ACL entries that a search for locks visits while the tree is locked.
const SEARCH_WORK_MAX: usize = 50_000;
/// Limits on the size of a report.
const LOCKS_BELOW_MAX: usize = 100;
const PATH_BYTES_MAX: usize = 1024;
/// The longest path that can be asked for. Looking up all its ancestors takes quadratic time under
/// the tree's lock.
const QUERIED_PATH_BYTES_MAX: usize = 4 << 10;
const LISTED_MAX: usize = 200;
const TEXT_BYTES_MAX: usize = 128;
const SEQUENCE_DIGITS: usize = 10;

/// What precedes the sequence number, the recipe, and whether such contenders share the lock.
const RECIPES: [(&str, &str, bool); 10] = [
    ("__READ__", "Curator read-write lock", true),
    ("__WRIT__", "Curator read-write lock", false),
    ("latch-", "Curator leader latch", false),
    ("lease-", "Semaphore; the last lease may still wait", true),
    ("lock-", "Curator or ZooKeeper lock", false),
    ("__rlock__", "Kazoo lock", true),
    ("__lock__", "Kazoo lock", false),
    ("read-", "ZooKeeper shared lock", true),
    ("write-", "ZooKeeper shared lock", false),
    ("n_", "ZooKeeper election", false),
];

/// A path's contenders and watchers, according to all members.
#[derive(Default, Serialize, Deserialize)]
pub struct Lock {
    pub exists: bool,
    pub summary: String,
    /// The holders, the waiters in order, and then those who only watch.
    pub participants: Vec<Participant>,
    pub locks_below: Vec<LockBelow>,
}

#[derive(Serialize, Deserialize)]
pub struct Participant {
    pub state: ParticipantState,
    /// `shared` or `exclusive`, or the modes of a watch.
    pub mode: String,
    /// A contender's name, or a watched path.
    pub znode: String,
    /// The session that owns the znode or the watch. This and the remaining fields need the
    /// permission to read the znode. `None` unless the znode is ephemeral.
    pub session: Option<String>,
    #[serde(rename = "age_ms")]
    pub age: Option<Millis>,
    /// The beginning of the data, where recipes put a participant's name.
    pub data: Option<String>,
    /// `None` unless the session is connected to a member that has responded.
    pub client: Option<Sourced<Connection>>,
}

base::named_enum! {
    pub enum ParticipantState {
        Holds = "holds",
        Waits = "waits",
        Watches = "watches",
    }
}

#[derive(Serialize, Deserialize)]
pub struct LockBelow {
    pub path: String,
    /// The holder, or the first holder if the lock is shared.
    pub holder: Participant,
    pub waiting: usize,
}

#[derive(Clone, Serialize, Deserialize)]
pub struct Connection {
    pub address: String,
    pub users: Vec<String>,
}

/// What one member knows.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct LockReport {
    /// The last transaction that the queue reflects.
    zxid: Zxid,
    /// The lock with the front of its queue, and without watchers or clients.
    lock: Lock,
    /// The sessions of the contenders and of the holders below, if the user may know them.
    owners: Vec<SessionId>,
    /// The watchers, without the contenders, who watch each other.
    watchers: Vec<Participant>,
    watcher_count: usize,
    /// By session: those of the owners and watchers that are connected to this server.
    clients: BTreeMap<String, Connection>,
}

/// A contender's znode, and what its name means.
struct Contender<'a> {
    node: &'a Node,
    sequence: Option<&'a str>,
    recipe: Option<&'static str>,
    shares: bool,
}

/// Joins the newest queue that a member has with the clients and watchers of all members.
pub fn gather(inquiry: &mut Inquiry<'_>, path: &str) -> Result<Lock, NoResponse> {
    let mut ask = |sessions| {
        inquiry.ask::<LockReport>(Query::Lock {
            path: path.to_owned(),
            sessions,
        })
    };

    let queues = ask(Vec::new())?.into_iter().map(|queue| queue.record);
    // A member that does not believe a relayed identity hides contenders that the user may read.
    let newest = queues
        .max_by_key(|queue| (queue.shows_all_contenders(), queue.zxid))
        .unwrap_or_default();

    let mut lock = newest.lock;
    let mut clients = BTreeMap::new();
    let mut watcher_count = 0;
    // Each member sees a busy lock at another moment, so a second round asks for the owners of this
    // very queue.
    for Sourced { record, server } in ask(newest.owners)? {
        let connections = record.clients.into_iter();
        clients.extend(connections.map(|(session, record)| (session, Sourced { record, server })));
        lock.participants.extend(record.watchers);
        watcher_count += record.watcher_count;
    }

    let holders_below = lock.locks_below.iter_mut().map(|lock| &mut lock.holder);
    for participant in lock.participants.iter_mut().chain(holders_below) {
        let session = participant.session.as_ref();
        participant.client = session.and_then(|session| clients.get(session)).cloned();
    }

    lock.summary += &format!(", {watcher_count} watching.");
    Ok(lock)
}

/// Describes a lock, and the connections of `sessions`. The caller has checked that the user may
/// operate the server.
pub(crate) fn report(
    context: &Context,
    connections: &Connections,
    path: &str,
    mut sessions: Vec<SessionId>,
    ids: &[Id],
) -> Result<LockReport, String> {
    if path.len() > QUERIED_PATH_BYTES_MAX {
        return Err("the path is too long".to_owned());
    }
    if !path::is_valid(path) {
        return Err(format!("{path} is not a valid path"));
    }

    let tree = context.tree.read();
    let providers = &context.rules.providers;
    let may_read = |node: &Node| providers.check(tree.acl(node), perm::READ, ids);
    // Clients may watch a path that does not exist. The nearest ancestor's ACL applies then.
    let nearest = ancestors(path).find_map(|above| tree.get(above));
    if !tree.get(path).or(nearest).is_some_and(may_read) {
        return Err(format!("this user has no permission to read {path}"));
    }

    let id = tree.find(path);
    let queue = match id {
        Some(id) => queue(&tree, id).map_err(|why| format!("{path} {why}"))?,
        None => Vec::new(),
    };
    let holders = holders(&queue);
    let waiters = queue.len() - holders;

    let mut report = LockReport {
        zxid: tree.applied_zxid(),
        ..LockReport::default()
    };
    report.lock.exists = id.is_some();
    report.lock.summary = match queue.first() {
        Some(first) => format!("{}: {holders} holding, {waiters} waiting", first.kind()),
        None => "No contenders".to_owned(),
    };

    let mut watched = vec![path.to_owned()];
    for (position, entry) in queue.iter().take(LISTED_MAX).enumerate() {
        let state = if position < holders {
            ParticipantState::Holds
        } else {
            ParticipantState::Waits
        };
        let is_readable = may_read(entry.node);
        let contender = report.describe(&tree, entry, state, is_readable);
        if is_readable {
            watched.push(format!(
                "{}/{}",
                path.trim_end_matches('/'),
                contender.znode
            ));
        }
        report.lock.participants.push(contender);
    }

    if let Some(id) = id
        && !is_lock(&queue)
    {
        report.add_locks_below(&tree, id, may_read);
    }

    let contenders = Vec::from_iter(queue.iter().map(|entry| SessionId(entry.node.owner)));
    drop(tree);

    let conn_of = |id| context.sessions.get(id)?.conn();
    let contenders = BTreeSet::from_iter(contenders.into_iter().filter_map(conn_of));
    let direct = watched.iter().map(|path| (&**path, Modes::ANY));
    for (path, wanted) in direct.chain(ancestors(path).map(|path| (path, Modes::RECURSIVE))) {
        for (conn, modes) in connections.watchers_of(path, wanted) {
            if !contenders.contains(&conn) {
                report.add_watcher(connections, conn, path, modes);
            }
        }
    }

    sessions.extend(&report.owners);
    let conns = sessions.into_iter().filter_map(conn_of);
    for client in conns.filter_map(|conn| connections.get(conn)) {
        report.add_client(&client);
    }
    Ok(report)
}

impl LockReport {
    /// Whether the user could read every listed contender. Only those have an age.
    fn shows_all_contenders(&self) -> bool {
        let holders_below = self.lock.locks_below.iter().map(|lock| &lock.holder);
        let mut contenders = self.lock.participants.iter().chain(holders_below);
        contenders.all(|contender| contender.age.is_some())
    }

    /// Describes a contender, and notes its owner.
    fn describe(
        &mut self,
        tree: &Tree,
        entry: &Contender<'_>,
        state: ParticipantState,
        is_readable: bool,
    ) -> Participant {
        let readable = is_readable.then_some(entry.node);
        let ephemeral = readable.filter(|node| is_ephemeral(tree, node));
        self.owners
            .extend(ephemeral.map(|node| SessionId(node.owner)));

        Participant {
            state,
            mode: if entry.shares { "shared" } else { "exclusive" }.to_owned(),
            znode: beginning(entry.node.name().as_bytes()),
            session: ephemeral.map(|node| SessionId(node.owner).to_string()),
            age: readable.map(|node| Millis(WallTime::now() - node.ctime)),
            data: readable.and_then(Node::data).map(beginning),
            client: None,
        }
    }

    /// Adds the locks below `top` to the report, up to the limits on work and size. Searches
    /// breadth first, and only where the user could list the children.
    fn add_locks_below(&mut self, tree: &Tree, top: NodeId, may_read: impl Fn(&Node) -> bool) {
        let mut parents = VecDeque::from([top]);
        let mut work = 0;
        let mut is_complete = true;

        while let Some(id) = parents.pop_front() {
            let node = tree.node(id);
            work += node.child_count() as usize + tree.acl(node).len();
            let is_at_limit =
                work > SEARCH_WORK_MAX || self.lock.locks_below.len() == LOCKS_BELOW_MAX;
            if is_at_limit {
                is_complete = false;
                break;
            }
            if !may_read(node) {
                continue;
            }

            let queue = queue(tree, id).unwrap_or_default();
            if is_lock(&queue) {
                let first = &queue[0];
                work += tree.acl(first.node).len();
                let holder =
                    self.describe(tree, first, ParticipantState::Holds, may_read(first.node));
                let mut path = tree.path_of(id);
                path.truncate(path.floor_char_boundary(PATH_BYTES_MAX));
                self.lock.locks_below.push(LockBelow {
                    path,
                    holder,
                    waiting: queue.len() - holders(&queue),
                });
            } else {
                let inner = tree
                    .children(id)
                    .filter(|(_, child)| child.child_count() > 0);
                parents.extend(inner.map(|(id, _)| id));
            }
        }

        self.lock.locks_below.sort_by(|a, b| a.path.cmp(&b.path));
        match (self.lock.locks_below.len(), is_complete) {
            (0, true) => {}
            (1, true) => self.lock.summary += ", 1 lock below",
            (count, true) => self.lock.summary += &format!(", {count} locks below"),
            (count, false) => self.lock.summary += &format!(", {count} or more locks below"),
        }
    }

    fn add_watcher(&mut self, connections: &Connections, conn: ConnId, path: &str, modes: Modes) {
        self.watcher_count += 1;
        if self.watchers.len() < LISTED_MAX
            && let Some(client) = connections.get(conn)
            && let Some(session) = self.add_client(&client)
        {
            self.watchers.push(Participant {
                state: ParticipantState::Watches,
                mode: Vec::from_iter(modes.names()).join(","),
                znode: path.to_owned(),
                session: Some(session),
                age: None,
                data: None,
                client: None,
            });
        }
    }

    /// Returns the client's session, unless the connection is closed.
    fn add_client(&mut self, client: &Client) -> Option<String> {
        let session = client.open_session()?.id.to_string();
        let address = client.remote.to_string();
        let users = users(&client.ids());
        self.clients
            .insert(session.clone(), Connection { address, users });
        Some(session)
    }
}

/// The contenders in order: the sequential children, or else the ephemeral children, or the
/// ephemeral znode itself. An error completes a sentence about the path.
fn queue(tree: &Tree, id: NodeId) -> Result<Vec<Contender<'_>>, String> {
    let node = tree.node(id);
    if is_ephemeral(tree, node) {
        let entry = Contender::of(node);
        if entry.recipe.is_some() {
            return Err("is one contender: the lock is its parent".to_owned());
        }
        return Ok(vec![entry]);
    }

    if node.child_count() > CHILDREN_MAX {
        return Err(format!("has more than {CHILDREN_MAX} children"));
    }

    let mut queue = Vec::from_iter(tree.children(id).map(|(_, child)| Contender::of(child)));
    queue.retain(|entry| entry.recipe.is_some() || is_ephemeral(tree, entry.node));
    if queue.iter().any(|entry| entry.sequence.is_some()) {
        queue.retain(|entry| entry.sequence.is_some());
    }
    queue.sort_by_key(|entry| (entry.sequence, entry.node.czxid));
    Ok(queue)
}

impl Contender<'_> {
    /// Infers the recipe and the sequence number from a znode's name.
    fn of(node: &Node) -> Contender<'_> {
        let name = node.name();
        let at = name.len().checked_sub(SEQUENCE_DIGITS);
        let parts = at.and_then(|at| name.split_at_checked(at));
        let (prefix, sequence) = parts
            .filter(|(_, digits)| digits.bytes().all(|b| b.is_ascii_digit()))
            .unzip();
        let prefix = prefix.unwrap_or_default();

        let (recipe, shares) = match RECIPES
            .iter()
            .find(|(mark, ..)| ends_with_word(prefix, mark))
        {
            Some((_, recipe, shares)) => (Some(*recipe), *shares),
            // ZooKeeper's `WriteLock` puts the session id between its mark and the sequence number.
            None => (prefix.starts_with("x-").then_some("ZooKeeper lock"), false),
        };

        Contender {
            node,
            sequence,
            recipe,
            shares,
        }
    }

    fn kind(&self) -> &'static str {
        match (self.recipe, self.sequence) {
            (Some(recipe), _) => recipe,
            (None, Some(_)) => "Unknown recipe; assuming that the lowest number holds",
            (None, None) => "Plain ephemeral",
        }
    }
}

/// Whether `text` ends with `word`, and not with a longer word. For example, `thread-` does not end
/// with the word `read-`.
fn ends_with_word(text: &str, word: &str) -> bool {
    let is_separate = |rest: &str| word.starts_with('_') || !rest.ends_with(char::is_alphabetic);
    text.strip_suffix(word).is_some_and(is_separate)
}

/// How many contenders at the front of the queue hold the lock. Curator's writer takes the read
/// lock too by reusing its sequence number, and znodes without a number do not exclude each other.
fn holders(queue: &[Contender<'_>]) -> usize {
    let holds = |entry: &&Contender<'_>| {
        entry.sequence == queue[0].sequence || entry.shares && queue[0].shares
    };
    queue.iter().take_while(holds).count()
}

/// Whether the contenders form a lock's queue, which needs sequence numbers.
fn is_lock(queue: &[Contender<'_>]) -> bool {
    queue.first().is_some_and(|first| first.sequence.is_some())
}

/// Returns the ancestors of a path, the nearest first.
fn ancestors(path: &str) -> impl Iterator<Item = &str> {
    let slashes = path.trim_end_matches('/').rmatch_indices('/');
    slashes.map(|(at, _)| &path[..at.max(1)])
}

fn is_ephemeral(tree: &Tree, node: &Node) -> bool {
    matches!(tree.kind(node), Kind::Ephemeral(_))
}

fn beginning(text: &[u8]) -> String {
    String::from_utf8_lossy(&text[..text.len().min(TEXT_BYTES_MAX)]).into_owned()
}

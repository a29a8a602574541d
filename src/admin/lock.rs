//! A lock's holders, waiters and watchers, for `ferrokeeper lock` and the dashboard.
//!
//! A lock is a convention among clients, so this module infers the recipe from the names of the znodes. Every member
//! knows the queue, but only its own clients and watches.

use std::collections::BTreeMap;

use base::ids::SessionId;
use base::timestamp::wall_ms;
use datatree::auth::{Id, perm};
use datatree::tree::watch::Modes;
use datatree::tree::{Kind, Node, Tree, path};
use pipeline::Pipeline;
use pipeline::admin::AdminRequest;
use pipeline::connection::client::Client;
use proto::additions::admin::AdminError;
use serde::{Deserialize, Serialize};

use crate::access::users;

/// The children are sorted while the tree is locked.
const CHILDREN_MAX: u32 = 20_000;
/// Limits on the size of a report.
const LISTED_MAX: usize = 200;
const TEXT_BYTES_MAX: usize = 128;
const SEQUENCE_DIGITS: usize = 10;

/// What precedes the sequence number, the recipe, and whether such contenders share the lock.
const RECIPES: [(&str, &str, bool); 10] = [
    ("__READ__", "Curator read-write lock", true),
    ("__WRIT__", "Curator read-write lock", false),
    ("latch-", "Curator leader latch", false),
    ("lease-", "semaphore; the last lease may still wait", true),
    ("lock-", "Curator or ZooKeeper lock", false),
    ("__rlock__", "Kazoo lock", true),
    ("__lock__", "Kazoo lock", false),
    ("read-", "ZooKeeper shared lock", true),
    ("write-", "ZooKeeper shared lock", false),
    ("n_", "ZooKeeper election", false),
];

#[derive(Debug, Default, Serialize, Deserialize)]
pub struct LockReport {
    /// The last transaction that the queue reflects.
    pub zxid: i64,
    pub summary: String,
    /// The front of the queue, in order.
    pub contenders: Vec<Participant>,
    pub watchers: Vec<Participant>,
    pub watcher_count: usize,
    /// By session: those of the contenders and watchers that are connected to this server.
    pub clients: BTreeMap<String, Connection>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Participant {
    /// `holds`, `waits` or `watches`.
    pub state: String,
    /// `shared` or `exclusive`, or the modes of a watch.
    pub mode: String,
    /// A contender's name, or a watched path.
    pub znode: String,
    /// This and the remaining fields need the permission to read the znode. `None` unless the znode is ephemeral.
    pub session: Option<String>,
    pub age_ms: Option<i64>,
    /// The beginning of the data, where recipes put a participant's name.
    pub data: Option<String>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Connection {
    pub address: String,
    pub users: Vec<String>,
}

/// A contender's znode, and what its name means.
struct Entry<'a> {
    node: &'a Node,
    sequence: Option<&'a str>,
    recipe: Option<&'static str>,
    shares: bool,
}

pub(crate) fn execute(pipeline: &Pipeline, request: &AdminRequest) -> Result<Vec<u8>, AdminError> {
    let (path, sessions) = jute::from_slice(&request.body)?;
    let report = report(pipeline, path, sessions, &request.ids).map_err(AdminError::Refused)?;
    Ok(serde_json::json!(report).to_string().into())
}

/// Also describes the connections of `sessions`. The caller has checked that the user may operate the server.
pub(crate) fn report(
    pipeline: &Pipeline,
    path: &str,
    mut sessions: Vec<i64>,
    ids: &[Id],
) -> Result<LockReport, String> {
    if !path::is_valid(path) {
        return Err(format!("{path} is not a valid path"));
    }
    let (tree, providers) = (pipeline.tree(), &pipeline.rules().providers);
    let may_read = |node: &Node| providers.check(tree.acl(node), perm::READ, ids);
    // Clients may watch a path that does not exist. The nearest ancestor's ACL applies then.
    let nearest = ancestors(path).find_map(|above| tree.get(above));
    if !tree.get(path).or(nearest).is_some_and(may_read) {
        return Err(format!("this user has no permission to read {path}"));
    }
    let queue = queue(&tree, path)?;
    let holders = holders(&queue);
    let (recipe, waiters) = (recipe(tree.get(path), &queue), queue.len() - holders);
    let mut report = LockReport {
        zxid: tree.applied_zxid().0,
        summary: format!("{path} ({recipe}): {holders} holding, {waiters} waiting"),
        ..LockReport::default()
    };
    let (mut watched, parent) = (vec![path.to_owned()], path.trim_end_matches('/'));
    for (position, entry) in queue.iter().take(LISTED_MAX).enumerate() {
        let node = entry.node;
        let mode = if entry.shares { "shared" } else { "exclusive" };
        let mut contender = Participant {
            state: if position < holders { "holds" } else { "waits" }.to_owned(),
            mode: mode.to_owned(),
            znode: beginning(node.name().as_bytes()),
            ..Participant::default()
        };
        if may_read(node) {
            let owner = is_ephemeral(&tree, node).then_some(node.owner);
            contender.age_ms = Some(wall_ms().saturating_sub(node.ctime).max(0));
            contender.session = owner.map(|id| SessionId(id).to_string());
            contender.data = node.data().map(beginning);
            sessions.extend(owner);
            watched.push(format!("{parent}/{}", contender.znode));
        }
        report.contenders.push(contender);
    }
    drop(tree);

    for path in &watched {
        report.add_watchers(pipeline, path, Modes::ANY);
    }
    for path in ancestors(path) {
        report.add_watchers(pipeline, path, Modes::RECURSIVE);
    }
    let conn_of = |id| pipeline.sessions().get(SessionId(id))?.conn();
    let conns = sessions.into_iter().filter_map(conn_of);
    for client in conns.filter_map(|conn| pipeline.connections.get(conn)) {
        report.add_client(&client);
    }
    Ok(report)
}

impl LockReport {
    fn add_watchers(&mut self, pipeline: &Pipeline, path: &str, wanted: Modes) {
        for (conn, modes) in pipeline.connections.watchers_of(path, wanted) {
            self.watcher_count += 1;
            if self.watchers.len() < LISTED_MAX
                && let Some(client) = pipeline.connections.get(conn)
                && let Some(session) = self.add_client(&client)
            {
                self.watchers.push(Participant {
                    state: "watches".to_owned(),
                    mode: Vec::from_iter(modes.names()).join(","),
                    znode: path.to_owned(),
                    session: Some(session),
                    ..Participant::default()
                });
            }
        }
    }

    /// Returns the client's session, unless the connection is closed.
    fn add_client(&mut self, client: &Client) -> Option<String> {
        let session = client.open_session()?.id.to_string();
        let (address, users) = (client.remote.to_string(), users(&client.ids()));
        self.clients
            .insert(session.clone(), Connection { address, users });
        Some(session)
    }
}

/// The contenders in order: the sequential children, or else the ephemeral children, or the ephemeral znode itself.
fn queue<'a>(tree: &'a Tree, path: &str) -> Result<Vec<Entry<'a>>, String> {
    let Some(id) = tree.find(path) else {
        return Ok(Vec::new());
    };
    let node = tree.node(id);
    if is_ephemeral(tree, node) {
        let entry = Entry::of(node);
        if entry.recipe.is_some() {
            return Err(format!("{path} is one contender: the lock is its parent"));
        }
        return Ok(vec![entry]);
    }
    if node.child_count() > CHILDREN_MAX {
        return Err(format!("{path} has more than {CHILDREN_MAX} children"));
    }
    let mut queue = Vec::from_iter(tree.children(id).map(|(_, child)| Entry::of(child)));
    queue.retain(|entry| entry.recipe.is_some() || is_ephemeral(tree, entry.node));
    if queue.iter().any(|entry| entry.sequence.is_some()) {
        queue.retain(|entry| entry.sequence.is_some());
    }
    queue.sort_by_key(|entry| (entry.sequence, entry.node.czxid));
    Ok(queue)
}

impl Entry<'_> {
    fn of(node: &Node) -> Entry<'_> {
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
        Entry {
            node,
            sequence,
            recipe,
            shares,
        }
    }
}

/// `thread-` does not end with the word `read-`.
fn ends_with_word(text: &str, word: &str) -> bool {
    let is_separate = |rest: &str| word.starts_with('_') || !rest.ends_with(char::is_alphabetic);
    text.strip_suffix(word).is_some_and(is_separate)
}

/// How many contenders at the front of the queue hold the lock. Curator's writer takes the read lock too by reusing its
/// sequence number, and znodes without a number do not exclude each other.
fn holders(queue: &[Entry<'_>]) -> usize {
    let holds =
        |entry: &&Entry<'_>| entry.sequence == queue[0].sequence || entry.shares && queue[0].shares;
    queue.iter().take_while(holds).count()
}

fn recipe(node: Option<&Node>, queue: &[Entry<'_>]) -> &'static str {
    match queue.first().map(|first| (first.recipe, first.sequence)) {
        Some((Some(recipe), _)) => recipe,
        Some((None, Some(_))) => "unknown recipe; assuming that the lowest number holds",
        Some((None, None)) => "plain ephemeral",
        None if node.is_some_and(|node| node.child_count() > 0) => {
            "no lock itself, but its children may be locks: `ferrokeeper cli ls` lists them"
        }
        None if node.is_some() => "no contenders",
        None => "no such znode",
    }
}

/// The nearest first.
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

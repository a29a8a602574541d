//! The ground truth, which no simulated server can know: every proposed transaction, the single
//! committed history, and every state that a client may have seen. The checkers compare against
//! this model.
//!
//! Knows servers and clients only by number.

use std::collections::BTreeMap;

use base::ids::{SessionId, Zxid};
use bytes::Bytes;
use datatree::ops::{self, Applied, Change, ChangeListener};
use datatree::tree::{Kind, Tree};
use proto::{ErrorCode, EventType, OpCode};

use crate::network::NodeIx;

pub struct Proposal {
    pub by: NodeIx,
    pub bytes: Bytes,
}

pub struct Committed {
    pub zxid: Zxid,
    pub bytes: Bytes,
    pub session: SessionId,
    pub cxid: i32,
    pub op: OpCode,
    /// The error code that the client must get.
    pub error: ErrorCode,
    /// The path of the created znode, if any.
    pub path: Option<String>,
}

impl Committed {
    fn is_expiry(&self) -> bool {
        self.op == OpCode::CLOSE_SESSION && self.cxid == 0
    }
}

/// The state of a znode from some zxid on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Version {
    pub version: i32,
    pub data: Vec<u8>,
    pub ephemeral: Option<SessionId>,
}

#[derive(Default, Clone, Copy)]
pub struct Lifetime {
    pub created: Zxid,
    pub closed: Option<Zxid>,
}

pub struct Truth {
    pub proposed: BTreeMap<Zxid, Proposal>,
    pub committed: Vec<Committed>,
    pub tree: Tree,
    pub sessions: BTreeMap<SessionId, Lifetime>,
    nodes: BTreeMap<String, Vec<(Zxid, Option<Version>)>>,
    events: BTreeMap<String, Vec<(Zxid, EventType)>>,
    /// All watch events, in order.
    pub changes: Vec<(Zxid, String, EventType)>,
    by_request: BTreeMap<(SessionId, i32), usize>,
    /// Whether a client's xids restart with each connection.
    pub restarts_xids: bool,
}

impl Default for Truth {
    fn default() -> Self {
        Truth {
            proposed: BTreeMap::new(),
            committed: Vec::new(),
            tree: Tree::new(true),
            sessions: BTreeMap::new(),
            nodes: BTreeMap::new(),
            events: BTreeMap::new(),
            changes: Vec::new(),
            by_request: BTreeMap::new(),
            restarts_xids: false,
        }
    }
}

impl Truth {
    pub fn last(&self) -> Zxid {
        self.committed.last().map_or(Zxid::ZERO, |c| c.zxid)
    }

    /// How many committed transactions a tree at this zxid holds.
    pub fn position(&self, zxid: Zxid) -> usize {
        self.committed.partition_point(|c| c.zxid <= zxid)
    }

    pub fn at(&self, zxid: Zxid) -> Option<&Committed> {
        let at = self
            .committed
            .binary_search_by_key(&zxid, |c| c.zxid)
            .ok()?;
        self.committed.get(at)
    }

    /// The session that the last transaction closed, if the session expired.
    pub fn expired(&self) -> Option<SessionId> {
        let last = self.committed.last()?;
        last.is_expiry().then_some(last.session)
    }

    /// The zxid at which the session expired, if it has.
    pub fn expiry_of(&self, session: SessionId) -> Option<Zxid> {
        let closed = self.sessions.get(&session)?.closed?;
        self.at(closed)?.is_expiry().then_some(closed)
    }

    /// The committed transaction for a request, if any.
    pub fn of_request(&self, session: SessionId, cxid: i32) -> Option<&Committed> {
        self.by_request
            .get(&(session, cxid))
            .and_then(|at| self.committed.get(*at))
    }

    /// The state of a znode at `zxid`.
    pub fn node(&self, path: &str, zxid: Zxid) -> Option<&Version> {
        let history = self.nodes.get(path)?;
        let after = history.partition_point(|(at, _)| *at <= zxid);
        history.get(after.checked_sub(1)?)?.1.as_ref()
    }

    /// The sorted names of a znode's children at `zxid`.
    pub fn children(&self, parent: &str, zxid: Zxid) -> Vec<&str> {
        let names = self.below(parent, zxid).map(|(name, _)| name);
        names.filter(|name| !name.contains('/')).collect()
    }

    /// All descendants of `top` at `zxid`, with their relative paths.
    pub fn below(&self, top: &str, zxid: Zxid) -> impl Iterator<Item = (&str, &Version)> + use<'_> {
        let prefix = format!("{top}/");
        self.nodes
            .range(prefix.clone()..)
            .map_while(move |(path, _)| Some((path, path.strip_prefix(&prefix)?)))
            .filter_map(move |(path, name)| Some((name, self.node(path, zxid)?)))
    }

    /// Records that an operator restored the tree as of zxid `to`. Clients see the restored tree
    /// from zxid `from` on.
    pub fn roll_back(&mut self, to: Zxid, from: Zxid) {
        self.tree = Tree::new(true);
        for txn in &self.committed[..self.position(to)] {
            ops::apply(&mut self.tree, &txn.bytes, &mut ops::Unwatched)
                .expect("it was applied before");
        }

        for versions in self.nodes.values_mut() {
            let then = versions.iter().rfind(|(at, _)| *at <= to);
            versions.push((from, then.and_then(|(_, version)| version.clone())));
        }
    }

    /// The first change to a znode after `since` that fires an event of one of these kinds.
    pub fn first_event(
        &self,
        path: &str,
        kinds: &[EventType],
        since: Zxid,
    ) -> Option<(Zxid, EventType)> {
        let events = self.events.get(path)?;
        let after = events.partition_point(|(at, _)| *at <= since);
        events[after..]
            .iter()
            .copied()
            .find(|(_, kind)| kinds.contains(kind))
    }

    /// Adds a transaction to the committed history. Fails if the bytes are not a transaction, or if
    /// the request was already committed.
    pub fn commit(&mut self, zxid: Zxid, bytes: &Bytes) -> Result<(), String> {
        let mut changes = Changes::default();
        let (header, applied) =
            ops::apply(&mut self.tree, bytes, &mut changes).map_err(|e| e.to_string())?;
        if header.zxid != zxid {
            return Err(format!("{zxid} carries {}", header.zxid));
        }

        let session = header.client_id;
        let (error, path) = outcome(&applied);
        self.committed.push(Committed {
            zxid,
            bytes: bytes.clone(),
            session,
            cxid: header.cxid,
            op: header.op,
            error,
            path,
        });

        for (path, kind) in changes.0 {
            if kind != EventType::NODE_CHILDREN_CHANGED {
                let now = self.current(&path);
                self.nodes
                    .entry(path.clone())
                    .or_default()
                    .push((zxid, now));
            }
            self.changes.push((zxid, path.clone(), kind));
            self.events.entry(path).or_default().push((zxid, kind));
        }

        match header.op {
            OpCode::CREATE_SESSION => {
                self.sessions.entry(session).or_default().created = zxid;
            }
            OpCode::CLOSE_SESSION => {
                self.sessions
                    .entry(session)
                    .or_default()
                    .closed
                    .get_or_insert(zxid);
            }
            _ if header.cxid != 0 => {
                let at = self.committed.len() - 1;
                let before = self.by_request.insert((session, header.cxid), at);
                // A negative cxid is assigned by a learner, and so is unique even if the client's
                // xids restart.
                let is_unique = !self.restarts_xids || header.cxid < 0;
                if is_unique && let Some(before) = before {
                    return Err(format!(
                        "request {} of session {session} was committed at {} and again at {zxid}",
                        header.cxid, self.committed[before].zxid
                    ));
                }
            }
            _ => {}
        }

        Ok(())
    }

    fn current(&self, path: &str) -> Option<Version> {
        let node = self.tree.get(path)?;
        Some(Version {
            version: node.version,
            data: node.data().unwrap_or_default().to_vec(),
            ephemeral: match self.tree.kind(node) {
                Kind::Ephemeral(owner) => Some(owner),
                _ => None,
            },
        })
    }
}

/// The result that the client gets: the error code, and the path of the created znode, if any.
pub(crate) fn outcome(applied: &Applied<'_>) -> (ErrorCode, Option<String>) {
    match applied {
        Applied::Error(code) => (*code, None),
        Applied::Path(path) | Applied::PathStat(path, _) => {
            (ErrorCode::OK, Some(path.or_empty().to_owned()))
        }
        Applied::Multi(parts) => parts
            .iter()
            .map(|(_, part)| outcome(part))
            .find(|(code, _)| *code != ErrorCode::OK)
            .unwrap_or((ErrorCode::OK, None)),
        Applied::Nothing | Applied::Stat(_) | Applied::Data(..) => (ErrorCode::OK, None),
    }
}

#[derive(Default)]
struct Changes(Vec<(String, EventType)>);

impl ChangeListener for Changes {
    fn is_watching(&self) -> bool {
        true
    }

    fn on_changed(&mut self, _zxid: Zxid, change: Change<'_>) {
        match change {
            Change::Created { path, parent, .. } => {
                self.0.push((path.to_owned(), EventType::NODE_CREATED));
                self.0
                    .push((parent.to_owned(), EventType::NODE_CHILDREN_CHANGED));
            }
            Change::Deleted { path, parent, .. } => {
                self.0.push((path.to_owned(), EventType::NODE_DELETED));
                self.0
                    .push((parent.to_owned(), EventType::NODE_CHILDREN_CHANGED));
            }
            Change::Data { path, .. } => {
                self.0.push((path.to_owned(), EventType::NODE_DATA_CHANGED));
            }
        }
    }
}

//! Extended writes and conditions. Each request becomes exactly one ordinary multi, so both servers
//! use the same zxids.

use std::collections::BTreeMap;

use super::*;

const READ: i32 = 1;
const CREATE: i32 = 4;
const DELETE: i32 = 8;

const NOT_TRIED: i32 = -2;
const NO_NODE: i32 = -101;
const BAD_VERSION: i32 = -103;
const NODE_EXISTS: i32 = -110;
const NOT_EMPTY: i32 = -111;

/// The body for each operation, or the index and error code of the operation that failed.
type Outcome = Result<Vec<Vec<u8>>, (usize, i32)>;

impl Model<'_> {
    pub(super) fn write(&mut self, request: &Request) -> Option<Answer> {
        let outcome = self.transaction(std::slice::from_ref(request))?;
        Some(
            outcome
                .map(|bodies| bodies.concat())
                .map_err(|(_, err)| err),
        )
    }

    pub(super) fn multi(&mut self, parts: &[Request]) -> Option<Vec<u8>> {
        Some(match self.transaction(parts)? {
            Ok(bodies) => results(
                parts
                    .iter()
                    .zip(bodies)
                    .map(|(part, body)| (part.op, 0, body)),
            ),
            Err((failed, err)) => {
                let mut codes = vec![0; failed];
                codes.push(err);
                codes.resize(parts.len(), NOT_TRIED);
                results(
                    codes
                        .iter()
                        .map(|code| (-1, *code, code.to_be_bytes().to_vec())),
                )
            }
        })
    }

    fn transaction(&mut self, parts: &[Request]) -> Option<Outcome> {
        let mut tree = self.tree()?;
        // For each ordinary request: the index of the original operation, and the error code if the
        // model rejects that operation.
        let mut ordinary = Vec::new();
        let mut origins = Vec::new();
        for (at, part) in parts.iter().enumerate() {
            let instead = tree.instead_of(part, path_of(part)?, &self.numbers(part));
            let refusal = instead.as_ref().err().copied();
            for request in instead.unwrap_or_else(|_| vec![delete("/nothing/here")]) {
                tree.apply(&request);
                ordinary.push(request);
                origins.push((at, refusal));
            }
        }
        let answer = self
            .ask(&Request::new(14, vec![Field::Multi(ordinary)]))?
            .ok()?;
        let mut c = Cursor { rest: &answer };
        let unchanged = |part: &Request| match part.op {
            CREATE_IF_NOT_EXISTS => encoded(&part.fields[..1]),
            _ => Vec::new(),
        };
        let mut bodies: Vec<_> = parts.iter().map(unchanged).collect();
        for (at, refusal) in origins {
            match (c.int()?, c.boolean()?, c.int()?) {
                (-1, _, 0) => _ = c.int()?,
                (-1, _, err) => return Some(Err((at, refusal.unwrap_or(err)))),
                (1, ..) => bodies[at] = framed(c.buffer()??),
                (5, ..) => bodies[at] = encoded(&stat_fields(read_stat(&mut c)?)),
                _ => {}
            }
        }
        Some(Ok(bodies))
    }

    /// The numeric fields of a request.
    fn numbers(&self, request: &Request) -> Vec<i64> {
        let number = |field: &Field| match *field {
            Field::Int(value) => Some(value.into()),
            Field::Long(value) => Some(value),
            Field::Zxid(value) => Some(self.zxid_base + value),
            _ => None,
        };
        request.fields.iter().filter_map(number).collect()
    }

    fn tree(&mut self) -> Option<Tree> {
        let identities = self.ask(&Request::new(107, vec![]))?.ok()?;
        let mut tree = Tree {
            nodes: BTreeMap::new(),
            // Each connection has its address as an identity.
            is_logged_in: Cursor { rest: &identities }.int()? > 1,
            zxid: self.zxid + 1,
        };
        let get_acl = |path| Request::new(6, vec![Field::Str(path)]);
        let requests: Vec<_> = self.admin.paths().ok()?.into_iter().map(get_acl).collect();
        for (request, (_, body)) in requests.iter().zip(self.admin.call(&requests).ok()?) {
            let mut c = Cursor { rest: &body };
            let perms = tree.granted(&mut c)?;
            let stat = read_stat(&mut c)?;
            tree.nodes
                .insert(path_of(request)?.to_owned(), Node { perms, stat });
        }
        Some(tree)
    }
}

struct Node {
    /// The client's permissions.
    perms: i32,
    stat: Stat,
}

/// The server's tree, with the changes of a multi's earlier operations applied.
struct Tree {
    nodes: BTreeMap<String, Node>,
    is_logged_in: bool,
    zxid: i64,
}

impl Tree {
    /// Decodes an ACL and returns the client's permissions. The scripts have only one user.
    fn granted(&self, acl: &mut Cursor) -> Option<i32> {
        (0..acl.int()?).try_fold(0, |granted, _| {
            let perms = acl.int()?;
            let scheme = acl.buffer()??;
            let _ = acl.buffer()?;
            let counts = scheme == b"world" || self.is_logged_in;
            Some(if counts { granted | perms } else { granted })
        })
    }

    /// The znode's Stat, if the znode exists. Fails if the znode exists and the client lacks
    /// `perm`.
    fn stat(&self, path: &str, perm: i32) -> Result<Option<&Stat>, i32> {
        match self.nodes.get(path) {
            Some(node) if node.perms & perm == 0 => Err(NO_AUTH),
            node => Ok(node.map(|node| &node.stat)),
        }
    }

    /// The ordinary requests that are equivalent to `part`.
    fn instead_of(&self, part: &Request, path: &str, numbers: &[i64]) -> Result<Vec<Request>, i32> {
        let is = |value: i64, expected: i64| expected == -1 || value == expected;
        match (part.op, numbers) {
            (CHECK_NOT_EXISTS, &[version]) => match self.stat(path, READ)? {
                Some(stat) if is(stat[VERSION], version) => Err(NODE_EXISTS),
                _ => Ok(Vec::new()),
            },
            (CHECK_STAT, [version, expected @ ..]) => {
                let stat = self.stat(path, READ)?.ok_or(NO_NODE)?;
                let is_same = stat.iter().zip(expected).all(|(a, b)| is(*a, *b));
                (is_same && is(stat[VERSION], *version))
                    .then(Vec::new)
                    .ok_or(BAD_VERSION)
            }
            (CREATE_IF_NOT_EXISTS, [2 | 3]) => Err(BAD_ARGUMENTS),
            (CREATE_IF_NOT_EXISTS, _) if self.nodes.contains_key(path) => {
                self.stat(parent(path), CREATE).map(|_| Vec::new())
            }
            (CREATE_IF_NOT_EXISTS, _) => Ok(vec![Request::new(1, part.fields.clone())]),
            (TRY_REMOVE | REMOVE_RECURSIVE, _) if path == "/" => Err(BAD_ARGUMENTS),
            (TRY_REMOVE, &[version]) => {
                self.stat(parent(path), DELETE)?;
                let goes =
                    |node: &&Node| is(node.stat[VERSION], version) && node.stat[CHILDREN] == 0;
                Ok(Vec::from_iter(
                    self.nodes.get(path).filter(goes).map(|_| delete(path)),
                ))
            }
            (REMOVE_RECURSIVE, &[limit]) => {
                self.stat(parent(path), DELETE)?;
                let below = format!("{path}/");
                let all = self
                    .nodes
                    .keys()
                    .filter(|one| *one == path || one.starts_with(&below));
                if all.clone().count() > limit as u32 as usize {
                    return Err(NOT_EMPTY);
                }
                all.rev()
                    .map(|one| self.stat(one, DELETE).map(|_| delete(one)))
                    .collect()
            }
            _ => Ok(vec![part.clone()]),
        }
    }

    /// Applies an ordinary request, assuming success. If the server rejects the request, the later
    /// operations do not matter.
    fn apply(&mut self, request: &Request) -> Option<()> {
        let path = path_of(request)?;
        let body = encoded(&request.fields[1..]);
        let mut c = Cursor { rest: &body };
        let more_children = match request.op {
            1 => {
                let mut stat = Stat::default();
                [stat[CZXID], stat[MZXID], stat[PZXID]] = [self.zxid; 3];
                stat[DATA_LENGTH] = c.buffer()?.unwrap_or_default().len() as i64;
                let perms = self.granted(&mut c)?;
                // Scripts cannot know a session id or a timestamp.
                stat[OWNER] = if c.int()? == 1 { i64::MAX } else { 0 };
                stat[MZXID + 1..VERSION].fill(i64::MAX);
                self.nodes.insert(path.to_owned(), Node { perms, stat });
                1
            }
            2 => self.nodes.remove(path).map(|_| -1)?,
            5 => {
                let stat = &mut self.nodes.get_mut(path)?.stat;
                stat[DATA_LENGTH] = c.buffer()?.unwrap_or_default().len() as i64;
                stat[VERSION] += 1;
                stat[MZXID] = self.zxid;
                return Some(());
            }
            _ => return Some(()),
        };
        let stat = &mut self.nodes.get_mut(parent(path))?.stat;
        stat[CHILDREN] += more_children;
        stat[CVERSION] += 1;
        stat[PZXID] = self.zxid;
        Some(())
    }
}

fn delete(path: &str) -> Request {
    Request::new(2, vec![Field::str(path), Field::Int(-1)])
}

fn parent(path: &str) -> &str {
    path.rfind('/').map_or("", |at| &path[..at.max(1)])
}

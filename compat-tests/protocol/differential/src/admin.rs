//! A superuser session on one server: dumps the tree, empties the tree, and aligns two servers.
//!
//! Two servers are aligned when the next script sees the same zxid, and the same counters on the
//! znodes that cannot be deleted. A difference leaves the servers misaligned. Instead of restarting
//! both, the lagging server is moved forward.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};

use crate::connection::{Connection, Incoming};
use crate::reply::{Cursor, Header, View, header};
use crate::request::{Field, Request, framed};

pub(crate) const RESERVED: [&str; 4] = ["/", "/zookeeper", "/zookeeper/quota", "/zookeeper/config"];
const SUPER: &[u8] = b"super:test";
/// Requests per socket write.
const BURST: usize = 200;

pub(crate) struct Admin {
    connection: Connection,
    pub address: SocketAddr,
    pub zxid: i64,
}

/// The stat fields of a reserved znode that cannot be reset.
#[derive(Clone, Copy, Debug, PartialEq)]
struct Counters {
    mzxid: i64,
    version: i32,
    creations: i32,
    aversion: i32,
    pzxid: i64,
}

pub(crate) fn open_acl(perms: i32) -> Field {
    Field::List(vec![Field::Acl(
        perms,
        Box::new(Field::str("world")),
        Box::new(Field::str("anyone")),
    )])
}

impl Admin {
    pub(crate) fn open(address: SocketAddr) -> Result<Admin> {
        let mut connection = Connection::open(address)?;
        let mut hello = vec![0; 12];
        hello.extend_from_slice(&600_000i32.to_be_bytes());
        hello.extend_from_slice(&0i64.to_be_bytes());
        hello.extend_from_slice(&framed(&[0; 16]));
        hello.push(0);
        connection.send(&framed(&hello));
        let Incoming::Frame(_) = connection.receive(Duration::from_secs(30)) else {
            bail!("no session for the administrator");
        };
        let mut admin = Admin {
            connection,
            address,
            zxid: 0,
        };
        let auth = Request::new(
            100,
            vec![
                Field::Int(0),
                Field::str("digest"),
                Field::Buf(SUPER.to_vec()),
            ],
        );
        ensure!(
            admin.call(&[auth])?[0].0.err == 0,
            "the super user's password is not accepted"
        );
        Ok(admin)
    }

    /// Sends the requests in bursts, and returns the responses in order.
    pub(crate) fn call(&mut self, requests: &[Request]) -> Result<Vec<(Header, Vec<u8>)>> {
        let mut replies = Vec::new();
        for burst in requests.chunks(BURST) {
            let bytes: Vec<u8> = burst.iter().flat_map(|r| r.frame(1, 0)).collect();
            self.connection.send(&bytes);
            for _ in burst {
                let Incoming::Frame(frame) = self.connection.receive(Duration::from_secs(30))
                else {
                    bail!("the administrator's connection was lost");
                };
                let (h, body) = header(&frame).context("a reply without header")?;
                self.zxid = self.zxid.max(h.zxid);
                replies.push((h, body.to_vec()));
            }
        }
        Ok(replies)
    }

    /// Logs a transaction that changes nothing, by deleting a missing znode. Returns its zxid.
    pub(crate) fn spend_zxid(&mut self) -> Result<i64> {
        let delete = Request::new(2, vec![Field::str("/never-created"), Field::Int(-1)]);
        self.call(&[delete])?;
        Ok(self.zxid)
    }

    /// All paths, parents first, siblings sorted.
    pub(crate) fn paths(&mut self) -> Result<Vec<Vec<u8>>> {
        let mut all: Vec<Vec<u8>> = vec![b"/".to_vec()];
        let mut level = 0..1;
        while !level.is_empty() {
            let parents: Vec<Vec<u8>> = all[level.clone()].to_vec();
            let requests: Vec<Request> = parents
                .iter()
                .map(|p| Request::new(8, vec![Field::Str(p.clone()), Field::Bool(false)]))
                .collect();
            for (parent, (h, body)) in parents.iter().zip(self.call(&requests)?) {
                ensure!(
                    h.err == 0,
                    "getChildren {}: {}",
                    String::from_utf8_lossy(parent),
                    h.err
                );
                let mut names = Cursor { rest: &body }
                    .names()
                    .context("undecodable children")?;
                names.sort();
                for name in names {
                    let prefix: &[u8] = if parent == b"/" { b"" } else { parent };
                    all.push([prefix, b"/", &name].concat());
                }
            }
            level = level.end..all.len();
        }
        Ok(all)
    }

    /// Waits until the server has applied that transaction.
    pub(crate) fn await_zxid(&mut self, zxid: i64, timeout: Duration) -> Result<()> {
        let deadline = Instant::now() + timeout;
        loop {
            let replies = self.call(&[Request::new(11, vec![])])?;
            if replies.iter().any(|(h, _)| h.zxid >= zxid) {
                return Ok(());
            }
            ensure!(
                Instant::now() < deadline,
                "a member has not got {zxid:x} within {timeout:?}"
            );
            std::thread::sleep(Duration::from_micros(300));
        }
    }

    /// Dumps the data, stat and ACL of each znode as text.
    pub(crate) fn dump(&mut self, view: &mut View) -> Result<Vec<(String, String)>> {
        let paths = self.paths()?;
        let requests: Vec<Request> = paths
            .iter()
            .flat_map(|p| {
                [
                    Request::new(4, vec![Field::Str(p.clone()), Field::Bool(false)]),
                    Request::new(6, vec![Field::Str(p.clone())]),
                ]
            })
            .collect();
        let replies = self.call(&requests)?;
        let mut lines: Vec<(String, String)> = Vec::new();
        for (i, (h, body)) in replies.iter().enumerate() {
            let (text, _) = view.body(&requests[i], h.err, body);
            let path = String::from_utf8_lossy(&paths[i / 2]).into_owned();
            lines.push((path.clone(), format!("node={path:?} err={} {text}", h.err)));
        }
        lines.push(("number of nodes".into(), format!("nodes={}", paths.len())));
        Ok(lines)
    }

    /// Deletes everything that can be deleted.
    pub(crate) fn wipe(&mut self) -> Result<()> {
        let paths = self.paths()?;
        let requests: Vec<Request> = paths
            .iter()
            .rev()
            .filter(|p| !RESERVED.iter().any(|r| r.as_bytes() == p.as_slice()))
            .map(|p| Request::new(2, vec![Field::Str(p.clone()), Field::Int(-1)]))
            .collect();
        for (request, (h, _)) in requests.iter().zip(self.call(&requests)?) {
            ensure!(
                h.err == 0,
                "cannot delete {:?}: {}",
                request.path().map(String::from_utf8_lossy),
                h.err
            );
        }
        Ok(())
    }

    /// Advances the counters of the reserved znodes to match the other server.
    fn forward(&mut self, own: &[Counters], other: &[Counters]) -> Result<()> {
        let mut requests = Vec::new();
        for (path, (own, other)) in RESERVED.iter().zip(own.iter().zip(other)) {
            for _ in own.version..other.version {
                requests.push(Request::new(
                    5,
                    vec![Field::str(path), Field::Buf(vec![]), Field::Int(-1)],
                ));
            }
            for _ in own.aversion..other.aversion {
                requests.push(Request::new(
                    7,
                    vec![Field::str(path), open_acl(31), Field::Int(-1)],
                ));
            }
            for _ in own.creations..other.creations {
                requests.extend(create_and_delete(path));
            }
        }
        requests.push(Request::new(11, vec![]));
        self.call(&requests).map(|_| ())
    }

    /// Gives the first `count` reserved znodes the data, ACL and zxids that scripts start with.
    fn touch(&mut self, count: usize) -> Result<()> {
        let mut requests = Vec::new();
        for (i, path) in RESERVED.iter().enumerate().take(count) {
            requests.push(Request::new(
                5,
                vec![Field::str(path), Field::Buf(vec![]), Field::Int(-1)],
            ));
            let perms = if i == 3 { 1 } else { 31 };
            requests.push(Request::new(
                7,
                vec![Field::str(path), open_acl(perms), Field::Int(-1)],
            ));
            requests.extend(create_and_delete(path));
        }
        for (h, _) in self.call(&requests)? {
            ensure!(h.err == 0, "cannot touch a reserved node: {}", h.err);
        }
        Ok(())
    }

    fn counters(&mut self) -> Result<Vec<Counters>> {
        let requests: Vec<Request> = RESERVED
            .iter()
            .map(|p| Request::new(3, vec![Field::str(p), Field::Bool(false)]))
            .collect();
        self.call(&requests)?
            .iter()
            .map(|(h, body)| {
                ensure!(h.err == 0, "exists on a reserved node: {}", h.err);
                let mut c = Cursor { rest: body };
                (|| {
                    let _ = c.long()?;
                    let mzxid = counter(c.long()?);
                    let _ = c.long()?;
                    let _ = c.long()?;
                    let version = c.int()?;
                    let cversion = c.int()?;
                    let aversion = c.int()?;
                    let _ = c.long()?;
                    let _ = c.int()?;
                    let children = c.int()?;
                    let pzxid = counter(c.long()?);
                    Some(Counters {
                        mzxid,
                        version,
                        creations: (cversion + children) / 2,
                        aversion,
                        pzxid,
                    })
                })()
                .context("undecodable stat")
            })
            .collect()
    }
}

/// Strips the epoch: scripts do not observe how many elections each ensemble has held.
fn counter(zxid: i64) -> i64 {
    zxid & 0xffff_ffff
}

/// Empties both trees and makes the servers equal in everything that a script can observe. Returns
/// their zxids, which differ only in the epoch.
pub(crate) fn level(left: &mut Admin, right: &mut Admin) -> Result<(i64, i64)> {
    let emptied = |admin: &mut Admin| {
        admin.wipe()?;
        admin.counters()
    };
    let (a, b) = both(left, right, emptied, emptied)?;
    both(
        left,
        right,
        |admin| admin.forward(&a, &b),
        |admin| admin.forward(&b, &a),
    )?;
    let ahead = counter(right.zxid) - counter(left.zxid);
    let behind = ahead.unsigned_abs() as usize;
    let nothing = Request::new(2, vec![Field::str("/nothing/here"), Field::Int(-1)]);
    let lagging = if ahead > 0 { &mut *left } else { &mut *right };
    lagging.call(&vec![nothing; behind])?;
    // The config znode keeps its initial state until a script has changed it.
    let born = |c: &Counters| c.mzxid == 0 && c.aversion == -1 && c.pzxid == 0;
    let count = if born(&a[3]) && born(&b[3]) { 3 } else { 4 };
    let new_counters = |admin: &mut Admin| {
        admin.touch(count)?;
        admin.counters()
    };
    let (a, b) = both(left, right, new_counters, new_counters)?;
    ensure!(
        counter(left.zxid) == counter(right.zxid),
        "not level: zxid {:x} and {:x}",
        left.zxid,
        right.zxid
    );
    ensure!(a == b, "not level: {a:?} and {b:?}");
    Ok((left.zxid, right.zxid))
}

/// Runs one closure on each server, concurrently.
fn both<T: Send>(
    left: &mut Admin,
    right: &mut Admin,
    on_left: impl FnOnce(&mut Admin) -> Result<T>,
    on_right: impl FnOnce(&mut Admin) -> Result<T> + Send,
) -> Result<(T, T)> {
    std::thread::scope(|scope| {
        let other = scope.spawn(|| on_right(right));
        let own = on_left(left);
        let other = other.join().map_err(|_| anyhow::anyhow!("panicked"))?;
        Ok((own?, other?))
    })
}

fn create_and_delete(parent: &str) -> [Request; 2] {
    let path = Field::Str(format!("{}/level", parent.trim_end_matches('/')).into_bytes());
    [
        Request::new(
            1,
            vec![
                path.clone(),
                Field::Buf(vec![]),
                open_acl(31),
                Field::Int(0),
            ],
        ),
        Request::new(2, vec![path, Field::Int(-1)]),
    ]
}

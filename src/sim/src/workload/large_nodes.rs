//! The large-node workload, and the operations that keys and locks do not exercise. Most operations
//! use `/large`: a subtree with large znodes, containers and TTL znodes, which inflates logs and
//! snapshots. Each client also has a znode that only that client may access.

use proto::{ErrorCode, OpCode};

use super::responses::Reply;
use super::{Action, Client, LARGE_BYTES, RequestKind, Time};
use crate::checkers::watches::RecursiveWatch;
use crate::checkers::{Verdict, reads, violated};
use crate::requests::{self, CONTAINER, PERSISTENT, bytes};
use crate::truth::Truth;

pub(crate) const LARGE_NODES_ROOT: &str = "/large";
/// The addWatch mode, and the watcher type in checkWatches and removeWatches.
const RECURSIVE_MODE: i32 = 1;
const RECURSIVE_KIND: i32 = 5;

/// The expected content of a response, beyond what is checked for every write.
#[derive(Clone, Debug)]
pub(crate) enum Expected {
    Anything,
    /// The names of this znode's children.
    Children(String),
    /// The number of this znode's descendants.
    Count(String),
    /// The number of the session's ephemerals.
    Ephemerals,
    /// The data of this znode, as the only result of a multiRead.
    Part(String),
    /// Whether the client has permission.
    Right(bool),
    /// The recursive watch is added, checked, or removed.
    WatchBegins,
    WatchIsThere,
    WatchEnds,
}

type Asked = (OpCode, Vec<u8>, Expected);

impl Client {
    pub(super) fn send_large_node_request(&mut self, now: Time, acts: &mut Vec<Action>) {
        let (op, body, expected) = match self.rng.below(20) {
            0..2 => self.large_node_read(),
            2 => self.use_rights(),
            3 if self.has_extensions => self.use_extension(),
            _ => self.large_node_write(),
        };
        self.send(RequestKind::Other(expected), op, body, now, acts);
    }

    /// Random paths of a directory below `/large` and of a znode in that directory.
    fn large_node_paths(&mut self) -> (String, String) {
        let directory = format!("{LARGE_NODES_ROOT}/d{}", self.rng.below(4));
        let node = format!("{directory}/n{}", self.rng.below(2));
        (directory, node)
    }

    fn large_node_write(&mut self) -> Asked {
        let (directory, node) = self.large_node_paths();
        let data = [self.rng.next_u64() as u8; LARGE_BYTES];
        let large = format!("{LARGE_NODES_ROOT}/l{}", self.rng.below(16));

        let (op, body) = match self.rng.below(20) {
            0 => (
                OpCode::CREATE,
                requests::create(LARGE_NODES_ROOT, b"", PERSISTENT),
            ),
            1..3 => (
                OpCode::CREATE_CONTAINER,
                requests::create(&directory, b"", CONTAINER),
            ),
            3 => (OpCode::DELETE, requests::delete(&directory, -1)),
            4..6 => (OpCode::CREATE2, requests::create(&node, &data, PERSISTENT)),
            6..9 => (OpCode::DELETE, requests::delete(&node, -1)),
            9..11 => (OpCode::CREATE_TTL, requests::create_ttl("/large/t", 100)),
            11..14 => (OpCode::CREATE, requests::create(&large, &data, PERSISTENT)),
            14 => (
                OpCode::MULTI,
                rebuild(&format!("{large}/r{}", self.rng.below(3))),
            ),
            _ => (OpCode::SET_DATA, requests::set(&large, &data, -1)),
        };
        (op, body, Expected::Anything)
    }

    fn large_node_read(&mut self) -> Asked {
        let (path, node) = self.large_node_paths();
        match self.rng.below(10) {
            0 => (
                OpCode::GET_CHILDREN2,
                requests::children(&path, false),
                Expected::Children(path),
            ),
            1 => (
                OpCode::GET_CHILDREN_PAGE,
                bytes(&(&path, "", 100)),
                Expected::Children(path),
            ),
            2 => (
                OpCode::GET_ALL_CHILDREN_NUMBER,
                bytes(&LARGE_NODES_ROOT),
                Expected::Count(LARGE_NODES_ROOT.to_owned()),
            ),
            3 => (OpCode::GET_EPHEMERALS, bytes(&"/"), Expected::Ephemerals),
            4 => {
                let parts = [(OpCode::GET_DATA, requests::get(&node, false))];
                (
                    OpCode::MULTI_READ,
                    requests::multi_of(parts),
                    Expected::Part(node),
                )
            }
            5 => (OpCode::WHO_AM_I, Vec::new(), Expected::Right(true)),
            6 => (
                OpCode::CHECK_WATCHES,
                bytes(&(LARGE_NODES_ROOT, RECURSIVE_KIND)),
                Expected::WatchIsThere,
            ),
            7 => (
                OpCode::REMOVE_WATCHES,
                bytes(&(LARGE_NODES_ROOT, RECURSIVE_KIND)),
                Expected::WatchEnds,
            ),
            8 => (
                OpCode::SET_WATCHES2,
                requests::set_recursive_watch(LARGE_NODES_ROOT),
                Expected::WatchBegins,
            ),
            _ => (
                OpCode::ADD_WATCH,
                bytes(&(LARGE_NODES_ROOT, RECURSIVE_MODE)),
                Expected::WatchBegins,
            ),
        }
    }

    fn use_rights(&mut self) -> Asked {
        let owner = self.rng.between(1, 2);
        let path = format!("/own{owner}");
        let is_own = owner == self.number;
        let (op, body) = match self.rng.below(6) {
            0..3 if is_own => (OpCode::CREATE, requests::create_own(&path, PERSISTENT)),
            3 => (OpCode::SET_ACL, requests::set_own_acl(&path)),
            4 => (OpCode::GET_ACL, bytes(&path)),
            5 => (OpCode::SET_DATA, requests::set(&path, b"", -1)),
            _ => (OpCode::GET_DATA, requests::get(&path, false)),
        };
        (op, body, Expected::Right(is_own))
    }

    /// One of ClickHouse Keeper's operations.
    fn use_extension(&mut self) -> Asked {
        let (path, _) = self.large_node_paths();
        let list = (&path, false, 0_u8);
        match self.rng.below(7) {
            0 => (
                OpCode::FILTERED_LIST,
                bytes(&list),
                Expected::Children(path),
            ),
            1 => (
                OpCode::LIST_WITH_STATS_AND_DATA,
                bytes(&(list, true, false)),
                Expected::Children(path),
            ),
            2 => (
                OpCode::LIST_RECURSIVE,
                bytes(&(&path, 100)),
                Expected::Count(path),
            ),
            3 => (
                OpCode::CHECK_NOT_EXISTS,
                bytes(&(path, -1)),
                Expected::Anything,
            ),
            4 => (
                OpCode::CHECK_STAT,
                requests::check_any_stat(&path),
                Expected::Anything,
            ),
            _ => (
                OpCode::REMOVE_RECURSIVE,
                requests::remove_recursive(&path),
                Expected::Anything,
            ),
        }
    }

    pub(super) fn check(&mut self, expected: &Expected, reply: &Reply, truth: &Truth) -> Verdict {
        let Reply { zxid, error, .. } = *reply;
        let is_ok = error == ErrorCode::OK;
        // A list begins with its length.
        let count = reply
            .body
            .first_chunk()
            .map(|n| u32::from_be_bytes(*n) as usize);

        let holds = match expected {
            Expected::Anything => true,
            Expected::Children(path) | Expected::Count(path) if !is_ok => {
                error == ErrorCode::NO_NODE && truth.node(path, zxid).is_none()
            }
            Expected::Children(path) => {
                let names = requests::names(&reply.body).unwrap_or_default();
                return reads::children(truth, path, zxid, &names);
            }
            Expected::Count(path) => count == Some(truth.below(path, zxid).count()),
            Expected::Ephemerals => {
                let owners = truth.below("", zxid).filter_map(|(_, node)| node.ephemeral);
                count == Some(owners.filter(|owner| *owner == self.session).count())
            }
            Expected::Part(path) => {
                let seen = requests::first_part(&reply.body).and_then(requests::data);
                let seen = seen.as_ref().map(|(data, version)| (&data[..], *version));
                return reads::node(truth, path, zxid, seen);
            }
            Expected::Right(true) => error != ErrorCode::NO_AUTH,
            Expected::Right(false) => !is_ok,
            Expected::WatchBegins => {
                self.recursive_watch = Some(RecursiveWatch::new(truth, LARGE_NODES_ROOT, zxid));
                is_ok
            }
            Expected::WatchIsThere => is_ok == self.recursive_watch.is_some(),
            Expected::WatchEnds => is_ok == self.recursive_watch.take().is_some(),
        };

        if holds {
            Ok(())
        } else {
            violated(
                "reads",
                format!("{expected:?} at {zxid}: {error}, {count:?}"),
            )
        }
    }
}

/// A multi with dependent operations: creates a znode, deletes the znode, and recreates it with a
/// child.
fn rebuild(path: &str) -> Vec<u8> {
    let create = |path: &str| (OpCode::CREATE, requests::create(path, b"", PERSISTENT));
    requests::multi_of([
        create(path),
        (OpCode::SET_DATA, requests::set(path, b"first", -1)),
        (OpCode::DELETE, requests::delete(path, -1)),
        create(path),
        create(&format!("{path}/child")),
    ])
}

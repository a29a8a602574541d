//! Workloads that consist of independent requests: reads, writes, a mix of both, multi, delete and
//! fill.

use anyhow::Result;
use rand_xoshiro::SplitMix64;
use rand_xoshiro::rand_core::{Rng, SeedableRng};

use crate::client::create_all;
use crate::engine::{Limits, Workload};
use crate::tree_shape::FillTree;
use crate::wire::{self, KEY_DIGITS, Reply, Template, body, op};

/// A uniform number in `0..end`. All generators have fixed seeds, so every run has the same
/// sequence.
#[inline]
fn below(random: &mut SplitMix64, end: u64) -> u64 {
    ((u128::from(random.next_u64()) * u128::from(end)) >> 64) as u64
}

/// Bytes that cannot be compressed.
pub fn random_data(size: usize) -> Vec<u8> {
    let mut data = vec![0; size];
    SplitMix64::seed_from_u64(1).fill_bytes(&mut data);
    data
}

/// Creates `parent`, and `nodes` children with the names that the templates use.
pub(crate) fn create_numbered(
    limits: &Limits,
    parent: &str,
    nodes: u64,
    data: &[u8],
) -> Result<()> {
    create_all(limits, &[parent.to_string()], b"")?;
    create_all(limits, &numbered_paths(parent, nodes), data)
}

fn numbered_paths(parent: &str, nodes: u64) -> Vec<String> {
    (0..nodes)
        .map(|key| format!("{parent}/n{key:0KEY_DIGITS$}"))
        .collect()
}

/// Reads and writes on `nodes` znodes in a fixed ratio. At 0 % or 100 % reads this is a pure set,
/// get or exists workload.
pub(crate) struct ReadWrite {
    read: Template,
    write: Template,
    value_bytes: usize,
    reads_percent: u64,
    nodes: u64,
    random: SplitMix64,
}

impl ReadWrite {
    pub(crate) fn new(
        root: &str,
        read_op: i32,
        reads_percent: u64,
        nodes: u64,
        data: &[u8],
    ) -> ReadWrite {
        let prefix = format!("{root}/n");
        ReadWrite {
            read: Template::new(&prefix, |o, path| wire::read(o, 0, read_op, path, false)),
            write: Template::new(&prefix, |o, path| wire::set(o, 0, path, data)),
            value_bytes: data.len(),
            reads_percent,
            nodes,
            random: SplitMix64::seed_from_u64(2),
        }
    }
}

impl Workload for ReadWrite {
    fn request(&mut self, _conn: usize, xid: i32, out: &mut Vec<u8>) -> Option<u32> {
        let key = below(&mut self.random, self.nodes);
        let reads = self.reads_percent >= 100 || below(&mut self.random, 100) < self.reads_percent;
        let template = if reads { &self.read } else { &self.write };
        template.put(out, xid, key);
        if !reads {
            // A log of equal values could be compressed. Only the version follows the value.
            let end = out.len() - size_of::<i32>();
            self.random
                .fill_bytes(&mut out[end - self.value_bytes..end]);
        }
        Some(1)
    }
}

/// The same request again and again.
pub(crate) struct Repeated {
    request: Vec<u8>,
}

impl Repeated {
    pub(crate) fn sync() -> Repeated {
        let mut request = Vec::new();
        wire::sync(&mut request, 0, "/");
        Repeated { request }
    }

    /// Creates a node with children, for getChildren.
    pub(crate) fn children(limits: &Limits, root: &str, children: u64) -> Result<Repeated> {
        let parent = format!("{root}/parent");
        let mut paths = vec![root.to_string(), parent.clone()];
        paths.extend((0..children).map(|n| format!("{parent}/child-{n:06}")));
        create_all(limits, &paths, b"")?;
        let mut request = Vec::new();
        wire::read(&mut request, 0, op::GET_CHILDREN, &parent, false);
        Ok(Repeated { request })
    }
}

impl Workload for Repeated {
    fn request(&mut self, _conn: usize, xid: i32, out: &mut Vec<u8>) -> Option<u32> {
        wire::repeat(out, xid, &self.request);
        Some(1)
    }
}

/// Creates or deletes numbered nodes. Every connection has its own parent.
pub(crate) struct Numbered {
    per_conn: Vec<(Template, u64)>,
    /// The requests of each connection. The measurement ends when the fastest connection has sent
    /// its share.
    share: u64,
}

impl Numbered {
    pub(crate) fn create(limits: &Limits, root: &str, data: &[u8]) -> Result<Numbered> {
        Numbered::prepare(limits, root, u64::MAX, |o, path| {
            wire::create(o, 0, path, data, 0)
        })
    }

    /// Also creates the nodes that the workload deletes.
    pub(crate) fn delete(limits: &Limits, root: &str, ops: u64, data: &[u8]) -> Result<Numbered> {
        let share = ops.div_ceil(limits.connections as u64);
        let work = Numbered::prepare(limits, root, share, |o, path| wire::delete(o, 0, path))?;
        let paths =
            (0..limits.connections).flat_map(|conn| numbered_paths(&parent(root, conn), share));
        create_all(limits, &Vec::from_iter(paths), data)?;
        Ok(work)
    }

    /// Creates the parents.
    fn prepare(
        limits: &Limits,
        root: &str,
        share: u64,
        encode: impl Fn(&mut Vec<u8>, &str),
    ) -> Result<Numbered> {
        let mut paths = vec![root.to_string()];
        let mut per_conn = Vec::new();
        for conn in 0..limits.connections {
            let parent = parent(root, conn);
            per_conn.push((Template::new(&format!("{parent}/n"), &encode), 0));
            paths.push(parent);
        }

        create_all(limits, &paths, b"")?;
        Ok(Numbered { per_conn, share })
    }
}

impl Workload for Numbered {
    fn request(&mut self, conn: usize, xid: i32, out: &mut Vec<u8>) -> Option<u32> {
        let (template, next) = &mut self.per_conn[conn];
        if *next == self.share {
            return None;
        }
        template.put(out, xid, *next);
        *next += 1;
        Some(1)
    }
}

fn parent(root: &str, conn: usize) -> String {
    format!("{root}/c{conn:05}")
}

/// A multi of `batch` setData operations on distinct znodes.
pub(crate) struct Multi {
    request: Vec<u8>,
    key_positions: Vec<usize>,
    nodes: u64,
    random: SplitMix64,
}

impl Multi {
    pub(crate) fn new(root: &str, batch: u64, nodes: u64, data: &[u8]) -> Multi {
        let mut request = Vec::new();
        let mut key_positions = Vec::new();
        let path = format!("{root}/n{}", "0".repeat(KEY_DIGITS));
        wire::multi(&mut request, 0, |o| {
            for _ in 0..batch {
                wire::multi_part(o, op::SET_DATA);
                key_positions.push(o.len() + 4 + path.len() - KEY_DIGITS);
                body::set(o, &path, data);
            }
        });

        Multi {
            request,
            key_positions,
            nodes,
            random: SplitMix64::seed_from_u64(3),
        }
    }
}

impl Workload for Multi {
    fn request(&mut self, _conn: usize, xid: i32, out: &mut Vec<u8>) -> Option<u32> {
        let frame = wire::repeat(out, xid, &self.request);
        // Consecutive znodes from a random start, so that every operation has a different one.
        let first = below(&mut self.random, self.nodes);
        for (n, &at) in self.key_positions.iter().enumerate() {
            wire::put_key(frame, at, (first + n as u64) % self.nodes);
        }
        Some(1)
    }

    fn verdict(&self, reply: &Reply) -> Result<i32> {
        wire::multi_error(reply.err, reply.body)
    }
}

/// Creates the leaves of a large tree, one by one or in multis.
pub(crate) struct Fill {
    tree: FillTree,
    next: u64,
    batch: u64,
    data: Vec<u8>,
    random: SplitMix64,
}

impl Fill {
    pub(crate) fn prepare(limits: &Limits, leaves: u64, batch: u64, size: usize) -> Result<Fill> {
        let tree = FillTree::new(leaves);
        create_all(limits, &tree.inner_levels().concat(), b"")?;
        Ok(Fill {
            tree,
            next: 0,
            batch: batch.max(1),
            data: vec![0; size],
            random: SplitMix64::seed_from_u64(4),
        })
    }
}

impl Workload for Fill {
    fn request(&mut self, _conn: usize, xid: i32, out: &mut Vec<u8>) -> Option<u32> {
        let n = self.batch.min(self.tree.leaves() - self.next);
        if n == 0 {
            return None;
        }

        let first = self.next;
        self.next += n;
        if self.batch == 1 {
            self.random.fill_bytes(&mut self.data);
            wire::create(out, xid, &self.tree.leaf(first), &self.data, 0);
        } else {
            wire::multi(out, xid, |o| {
                for leaf in first..first + n {
                    self.random.fill_bytes(&mut self.data);
                    wire::multi_part(o, op::CREATE);
                    body::create(o, &self.tree.leaf(leaf), &self.data, 0);
                }
            });
        }
        Some(n as u32)
    }

    fn verdict(&self, reply: &Reply) -> Result<i32> {
        if self.batch == 1 {
            Ok(reply.err)
        } else {
            wire::multi_error(reply.err, reply.body)
        }
    }
}

/// Reads and writes in a fixed ratio, on random leaves of a tree that `fill` made.
pub(crate) struct ReadWriteFilled {
    tree: FillTree,
    reads_percent: u64,
    data: Vec<u8>,
    random: SplitMix64,
}

impl ReadWriteFilled {
    pub(crate) fn new(reads_percent: u64, leaves: u64, data: Vec<u8>) -> ReadWriteFilled {
        ReadWriteFilled {
            tree: FillTree::new(leaves),
            reads_percent,
            data,
            random: SplitMix64::seed_from_u64(5),
        }
    }
}

impl Workload for ReadWriteFilled {
    fn request(&mut self, _conn: usize, xid: i32, out: &mut Vec<u8>) -> Option<u32> {
        let path = self.tree.leaf(below(&mut self.random, self.tree.leaves()));
        if below(&mut self.random, 100) < self.reads_percent {
            wire::read(out, xid, op::GET_DATA, &path, false);
        } else {
            // A tree of equal values could be compressed.
            self.random.fill_bytes(&mut self.data);
            wire::set(out, xid, &path, &self.data);
        }
        Some(1)
    }
}

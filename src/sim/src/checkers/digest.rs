//! Trees and session tables at the same zxid are equal on all servers.

use std::collections::BTreeMap;

use base::ids::Zxid;
use datatree::tree::Tree;

use super::{Verdict, violated};
use crate::image;
use crate::network::NodeIx;

const NAME: &str = "digest";

#[derive(Default)]
pub struct Digests {
    seen: BTreeMap<Zxid, (NodeIx, u64)>,
}

impl Digests {
    pub fn at(&mut self, node: NodeIx, zxid: Zxid, tree: &Tree) -> Verdict {
        let digest = image::digest(tree);
        let first = *self.seen.entry(zxid).or_insert((node, digest));
        if first.1 == digest {
            return Ok(());
        }
        violated(
            NAME,
            format!(
                "servers {} and {node} have different trees at {zxid}",
                first.0
            ),
        )
    }
}

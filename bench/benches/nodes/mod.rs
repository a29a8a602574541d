//! A tree of 100,000 nodes with 100 bytes each.

use base::ids::Zxid;
use base::time::WallTime;
use datatree::tree::{Kind, NewNode, Tree};

pub(crate) const PARENTS: usize = 100;
pub(crate) const LEAVES: usize = 1000;

pub(crate) fn leaf(n: usize) -> String {
    format!(
        "/benchmark000/parent{:06}/leaf{:08}",
        n / LEAVES,
        n % LEAVES
    )
}

pub(crate) fn new_node<'a>(tree: &Tree, path: &'a str, data: &'a [u8]) -> NewNode<'a> {
    NewNode {
        path,
        data: Some(data),
        acl: tree.open_acl(),
        kind: Kind::Persistent,
        parent_cversion: -1,
        zxid: Zxid(1),
        time: WallTime::from_millis(1),
    }
}

pub(crate) fn add(tree: &mut Tree, path: &str) {
    let node = new_node(tree, path, &[7; 100]);
    tree.create(node)
        .expect("parents come first and every path once");
}

pub(crate) fn filled() -> (Tree, Vec<String>) {
    let mut tree = Tree::new(false);
    add(&mut tree, "/benchmark000");
    for n in 0..PARENTS {
        add(&mut tree, &format!("/benchmark000/parent{n:06}"));
    }
    let leaves: Vec<String> = (0..PARENTS * LEAVES).map(leaf).collect();
    for path in &leaves {
        add(&mut tree, path);
    }
    // Drains the changes as a checkpoint would, to resemble a server that has run for a while.
    let mut image = tree.begin_image();
    while tree.take_nodes(&mut image, usize::MAX, |_, _| true) {}
    (tree, leaves)
}

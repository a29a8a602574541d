//! The children of a node, sorted by name. The tree does not store them sorted: all are looked at in pieces, and the
//! first names are kept. A write waits for one piece at most.

use super::{Asked, error};
use crate::json::{Json, Object};
use crate::tree::first_names::FirstNames;
use crate::tree::{NodeId, Tree, path};

/// Children that are looked at while the tree is locked once, and the most that one answer has.
const CHILDREN_SEEN_MAX: usize = 2000;
const CHILDREN_MAX: usize = 2000;
/// The default length of an answer.
const CHILDREN_SHOWN: usize = 200;
/// A name may be as long as a request, so the names of a piece, and of an answer, are limited together.
const NAMES_BYTES_MAX: usize = 128 << 10;
/// When the child where the last piece ended is deleted, the search begins again: this often at most.
const LOOKS_MAX: usize = 5;

/// The first children after the name `after` whose names contain `find`.
pub(super) fn children(asked: &Asked) -> Object {
    match (0..LOOKS_MAX).find_map(|_| look(asked)) {
        Some(answer) => answer,
        None => error("the list changes too quickly: ask again"),
    }
}

fn look(asked: &Asked) -> Option<Object> {
    let [wanted, after, find] = ["path", "after", "find"].map(|name| asked.argument(name));
    let find = find.to_lowercase();
    let limit = asked.argument("limit").parse().unwrap_or(CHILDREN_SHOWN);
    let mut first = FirstNames::new(limit.min(CHILDREN_MAX), NAMES_BYTES_MAX);
    let mut found = 0;
    let mut seen = None::<String>;
    loop {
        let tree = asked.status.pipeline.tree();
        let parent = Some(wanted).filter(|wanted| path::is_valid(wanted));
        let Some(parent) = parent.and_then(|wanted| tree.find(wanted)) else {
            return Some(error("no such node"));
        };
        if !asked.may_read(&tree, tree.node(parent)) {
            return Some(Object::default().with("denied", true));
        }
        let mut rest = match &seen {
            None => tree.children(parent),
            Some(seen) => tree.children_behind(child_of(&tree, wanted, seen)?),
        };
        let mut piece = piece(rest.by_ref().map(|(_, child)| child.name()));
        let is_last = rest.next().is_none();
        let count = i64::from(tree.node(parent).child_count());
        // Searching a long name takes much longer than copying it.
        drop(tree);
        for name in &piece {
            if !find.is_empty() && !name.to_lowercase().contains(&find) {
                continue;
            }
            found += 1;
            if name.as_str() > after {
                first.see(name);
            }
        }
        if !is_last {
            seen = piece.pop();
            continue;
        }
        let FirstNames {
            names, has_more, ..
        } = &first;
        let next = names.last().filter(|_| *has_more).cloned();
        let shown = names.iter().filter_map(|name| {
            let tree = asked.status.pipeline.tree();
            let child = tree.node(child_of(&tree, wanted, name)?);
            let one = Object::default().with("name", name.as_str());
            // Only users who may read a child see more than its name.
            Some(match asked.may_read(&tree, child) {
                true => one
                    .with("children", i64::from(child.child_count()))
                    .with("bytes", child.data_len())
                    .with("ephemeral", tree.stat(child).ephemeral_owner != 0),
                false => one,
            })
        });
        return Some(
            Object::default()
                .with("count", count)
                .with("found", found)
                .with("children", shown.collect::<Vec<_>>())
                .with("next", next.map_or(Json::Null, Json::from)),
        );
    }
}

/// The names that are copied while the tree is locked once.
fn piece<'a>(names: impl Iterator<Item = &'a str>) -> Vec<String> {
    let (mut piece, mut bytes) = (Vec::new(), 0);
    for name in names.take(CHILDREN_SEEN_MAX) {
        piece.push(name.to_owned());
        bytes += name.len();
        if bytes >= NAMES_BYTES_MAX {
            break;
        }
    }
    piece
}

fn child_of(tree: &Tree, parent: &str, name: &str) -> Option<NodeId> {
    let parent = if parent == "/" { "" } else { parent };
    tree.find(&format!("{parent}/{name}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_piece_has_few_long_names_and_leaves_the_rest() {
        for (bytes, count) in [
            (1, CHILDREN_SEEN_MAX),
            (NAMES_BYTES_MAX / 4, 4),
            (1 << 20, 1),
        ] {
            let name = "x".repeat(bytes);
            let mut names = std::iter::repeat_n(name.as_str(), count + 3);
            assert_eq!(piece(names.by_ref()).len(), count);
            assert_eq!(names.len(), 3);
        }
    }
}

//! Java's wrong digests after a create with the container flag are corrected, and no others.

use super::*;
use crate::ops::create::FLAG_CONTAINER;
use crate::ops::write_context::DIGEST_BYTES;

type Request = (OpCode, Vec<u8>);

/// A follower that gets its digests from another tree, which stands for the outstanding changes of
/// a Java leader.
struct Pair {
    follower: Server,
    predictor: Server,
}

impl Pair {
    fn new() -> Pair {
        Pair {
            follower: Server::new(Tree::new(true)),
            predictor: Server::new(Tree::new(true)),
        }
    }

    /// Applies `real` with the digest of `predicted`, and returns whether the follower sees a
    /// difference.
    fn differs(&mut self, real: &Request, predicted: &Request) -> bool {
        self.follower.submit(1, real.0, &real.1);
        self.predictor.submit(1, predicted.0, &predicted.1);
        let txn = &mut self.follower.waiting[0];
        if txn.len() > TxnHeader::LEN + DIGEST_BYTES {
            *txn.last_chunk_mut::<DIGEST_BYTES>().unwrap() =
                *self.predictor.waiting[0].last_chunk().unwrap();
        }
        self.follower.apply(1);
        self.predictor.apply(1);
        self.follower.tree.digest().unwrap().differs()
    }
}

fn flagged(path: &str) -> Request {
    (OpCode::CREATE2, create(path, b"", FLAG_CONTAINER))
}

fn container(path: &str) -> Request {
    (OpCode::CREATE_CONTAINER, create(path, b"", FLAG_CONTAINER))
}

proptest! {
    #[test]
    fn drift_is_followed_through_later_writes(writes: Vec<(u8, u8)>) {
        let mut pair = Pair::new();
        for path in ["/a", "/b", "/a/a"] {
            prop_assert!(!pair.differs(&flagged(path), &container(path)));
        }
        for (kind, which) in writes {
            let write = request(kind, which, b"x");
            prop_assert!(!pair.differs(&write, &write));
        }
    }
}

#[test]
fn drift_is_found_in_a_multi() {
    let with = |middle| {
        (
            OpCode::MULTI,
            multi(&[flagged("/a"), middle, flagged("/b/c")], false),
        )
    };
    assert!(!Pair::new().differs(&with(flagged("/b")), &with(container("/b"))));
}

#[test]
fn drift_hides_no_other_difference() {
    let mut pair = Pair::new();
    assert!(!pair.differs(&flagged("/a"), &container("/a")));
    assert!(pair.differs(&flagged("/b"), &container("/other")));
    assert!(pair.differs(&flagged("/c"), &container("/c")));
    assert!(pair.differs(&flagged("/d"), &flagged("/d")));
}

#[test]
fn container_that_only_this_tree_has_is_a_difference() {
    assert!(Pair::new().differs(&container("/a"), &flagged("/a")));
}

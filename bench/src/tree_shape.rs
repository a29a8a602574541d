//! The tree that `fill` creates: four levels, twelve-character names, and a thousand leaves per
//! parent. Names are computed from a leaf's number, so that later workloads can find the leaves
//! without listing them.

pub(crate) const FILL_ROOT: &str = "/zkload-fill0";

const LEAVES_PER_PARENT: u64 = 1000;
const PARENTS_PER_GROUP: u64 = 100;

#[derive(Clone)]
pub(crate) struct FillTree {
    leaves: u64,
}

impl FillTree {
    pub(crate) fn new(leaves: u64) -> FillTree {
        FillTree { leaves }
    }

    pub(crate) fn leaves(&self) -> u64 {
        self.leaves
    }

    /// The inner nodes, with a list for each level, from the top down.
    pub(crate) fn inner_levels(&self) -> [Vec<String>; 3] {
        let parents = self.leaves.div_ceil(LEAVES_PER_PARENT);
        let groups = parents.div_ceil(PARENTS_PER_GROUP);
        [
            vec![FILL_ROOT.to_string()],
            (0..groups).map(group).collect(),
            (0..parents).map(parent).collect(),
        ]
    }

    pub(crate) fn leaf(&self, n: u64) -> String {
        let mut path = parent(n / LEAVES_PER_PARENT);
        push_name(&mut path, n);
        path
    }
}

fn group(n: u64) -> String {
    let mut path = String::with_capacity(4 * 13);
    path.push_str(FILL_ROOT);
    push_name(&mut path, n);
    path
}

fn parent(n: u64) -> String {
    let mut path = group(n / PARENTS_PER_GROUP);
    push_name(&mut path, n);
    path
}

/// Appends twelve random-looking hex digits. Distinct numbers get distinct names, because each step
/// is a bijection on 48 bits.
fn push_name(path: &mut String, n: u64) {
    const MASK: u64 = (1 << 48) - 1;
    let mut x = n & MASK;
    for factor in [0x9e37_79b9_7f4b, 0xbf58_476d_1ce5] {
        x = x.wrapping_mul(factor) & MASK;
        x ^= x >> 25;
    }
    path.push('/');
    for shift in (0..12).rev() {
        path.push(char::from(
            b"0123456789abcdef"[(x >> (shift * 4)) as usize & 15],
        ));
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;

    #[test]
    fn leaves_are_unique_and_well_formed_and_have_parents() {
        let tree = FillTree::new(250_000);
        let [_, groups, parents] = tree.inner_levels();
        let groups: HashSet<_> = groups.into_iter().collect();
        let parents: HashSet<_> = parents.into_iter().collect();
        let mut seen = HashSet::new();
        for n in 0..tree.leaves() {
            let leaf = tree.leaf(n);
            assert!(leaf.split('/').skip(1).map(str::len).eq([12; 4]), "{leaf}");
            let parent = &leaf[..39];
            assert!(
                parents.contains(parent) && groups.contains(&parent[..26]),
                "{leaf}"
            );
            assert!(seen.insert(leaf));
        }
    }
}

//! Benchmarks of the tree: finding, reading and changing znodes among 100,000.

use std::hint::black_box;

use base::ids::Zxid;
use base::time::WallTime;
use criterion::{BatchSize, Criterion, criterion_group, criterion_main};
use nodes::{filled, new_node};

mod nodes;

/// Visits the leaves in a scattered order. 7919 is coprime with the number of leaves.
fn scattered(leaves: &[String]) -> impl Iterator<Item = &String> {
    (0..).map(|n: usize| &leaves[n * 7919 % leaves.len()])
}

fn benches(c: &mut Criterion) {
    let (mut tree, leaves) = filled();
    let mut group = c.benchmark_group("tree of 100,000");

    let mut order = scattered(&leaves);
    group.bench_function("find and stat", |b| {
        b.iter(|| {
            let node = order
                .next()
                .and_then(|path| tree.get(path))
                .expect("it was made above");
            black_box(tree.stat(node))
        })
    });

    let parent = tree
        .find("/benchmark000/parent000042")
        .expect("it was made above");
    let mut out = Vec::with_capacity(1 << 16);
    group.bench_function("listing of 1000 children", |b| {
        b.iter(|| {
            out.clear();
            out.extend_from_slice(tree.listing(parent).expect("the parent has children"));
            black_box(out.len())
        })
    });

    let mut order = scattered(&leaves);
    let mut version = 0;
    group.bench_function("set 100 bytes", |b| {
        b.iter(|| {
            let id = order
                .next()
                .and_then(|path| tree.find(path))
                .expect("it was made above");
            version += 1;
            tree.set_data(
                id,
                Some(black_box(&[8; 100])),
                version,
                Zxid(2),
                WallTime::from_millis(2),
            );
        })
    });

    group.bench_function("create and delete", |b| {
        b.iter_batched_ref(
            || (),
            |()| {
                let node = new_node(&tree, "/benchmark000/parent000042/another", &[7; 100]);
                let id = tree.create(node).expect("it was deleted before");
                tree.delete(id, Zxid(3));
            },
            BatchSize::SmallInput,
        )
    });
    group.finish();
}

criterion_group!(tree, benches);
criterion_main!(tree);

//! Benchmarks of the storage layer: the log, and a snapshot and a checkpoint of 100,000 znodes,
//! with a start from each. Appends are not synced, so the results show CPU cost rather than disk
//! latency.

use std::hint::black_box;
use std::path::Path;

use base::ids::{SessionId, Zxid};
use criterion::{Criterion, criterion_group, criterion_main};
use datatree::ops::encoded;
use datatree::tree::acl;
use proto::OpCode;
use proto::txn::TxnHeader;
use storage::{CheckpointBatch, Log, Storage, StorageConfig, group};

mod nodes;

const GROUP_TXNS: usize = 20;
const GROUPS: usize = 1000;

fn open(directory: &Path) -> Storage {
    let config = StorageConfig {
        force_sync: false,
        ..StorageConfig::new(directory)
    };
    storage::open(&config).expect("the directory is ours").0
}

fn append(log: &mut Log) {
    let mut bytes = Vec::new();
    let mut zxid = log.last_zxid();
    for _ in 0..GROUP_TXNS {
        zxid = zxid.next();
        let header = TxnHeader {
            client_id: SessionId(1),
            cxid: 1,
            zxid,
            time: 1,
            op: OpCode::SET_DATA,
        };
        let mut txn = jute::to_vec(&header).expect("it is a record");
        txn.resize(160, 7);
        group::push(&mut bytes, &txn);
    }
    log.append(zxid, &bytes).expect("the disk is healthy");
}

fn log(c: &mut Criterion) {
    let directory = tempfile::tempdir().expect("there is a place for temporary files");
    let mut store = open(directory.path());
    (0..GROUPS).for_each(|_| append(&mut store.log));
    let handle = store.log.handle();
    c.bench_function("log/read 20,000 transactions", |b| {
        b.iter(|| {
            let mut reader = handle.read_from(Zxid(1));
            while black_box(reader.next().expect("the disk is healthy")).is_some() {}
        });
    });
    c.bench_function("log/append a group of 20", |b| {
        b.iter(|| append(&mut store.log))
    });
}

fn state(c: &mut Criterion) {
    let directory = tempfile::tempdir().expect("there is a place for temporary files");
    let mut store = open(directory.path());
    let (mut tree, _) = nodes::filled();
    tree.set_last_zxid(Zxid(1));
    let mut save = || {
        let install = store.files.stage(&tree);
        let saved = install.and_then(|install| install.switch(&mut store.log, &store.state));
        saved.expect("the disk is healthy");
    };
    save();
    c.bench_function("snapshot/write 100,000 nodes", |b| b.iter(&mut save));
    drop(store);
    c.bench_function("snapshot/start with 100,000 nodes", |b| {
        b.iter(|| open(directory.path()))
    });

    let store = open(directory.path());
    let mut save = || {
        store.state.discard().expect("the disk is healthy");
        tree.mark_all(0, u32::MAX);
        let mut image = tree.begin_image();
        let mut batch = CheckpointBatch::new(image.zxid);
        for (id, list) in tree.acl_lists() {
            batch.put_acl(id, &encoded(&Vec::from_iter(list.iter().map(acl::to_wire))));
        }
        while tree.take_nodes(&mut image, usize::MAX, |path, node| {
            batch.put_node(path, node);
            true
        }) {}
        let mut checkpoint = store
            .state
            .begin(batch.zxid(), 0)
            .expect("the disk is healthy");
        checkpoint
            .put(&mut batch, || storage::Urgency::Urgent)
            .expect("the disk is healthy");
        checkpoint.finish().expect("the disk is healthy");
    };
    save();
    c.bench_function("state/write 100,000 nodes", |b| b.iter(&mut save));
    drop(store);
    assert!(
        !open(directory.path()).state.is_empty(),
        "a start ignores the state"
    );
    c.bench_function("state/start with 100,000 nodes", |b| {
        b.iter(|| open(directory.path()))
    });
}

criterion_group! {
    name = benches;
    config = Criterion::default().sample_size(20);
    targets = log, state
}
criterion_main!(benches);

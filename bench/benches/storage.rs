//! Benchmarks of the storage layer, which is mostly RocksDB: the log, a checkpoint of 100,000 znodes, and startup from
//! that checkpoint. Appends are not synced, so the results show CPU cost rather than disk latency.

use std::hint::black_box;
use std::path::Path;

use criterion::{Criterion, criterion_group, criterion_main};
use pipeline::checkpoint::recovery::Restoring;
use pipeline::checkpoint::write_aside;
use proto::OpCode;
use proto::txn::TxnHeader;
use storage::{Log, Storage, StorageConfig, group};

mod nodes;

const GROUP_TXNS: usize = 20;
const GROUPS: usize = 1000;

fn open(directory: &Path) -> Storage {
    let config = StorageConfig {
        force_sync: false,
        warm_log: false,
        ..StorageConfig::new(directory)
    };
    storage::open(&config, &mut Restoring::new(false, true)).expect("the directory is ours")
}

fn append(log: &mut Log) {
    let (mut bytes, mut zxid) = (Vec::new(), log.last_zxid());
    for _ in 0..GROUP_TXNS {
        zxid += 1;
        let header = TxnHeader {
            client_id: 1,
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
            let mut reader = handle.read_from(1);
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
    let (tree, _) = nodes::filled();
    let mut save = || {
        let install = write_aside(&tree, tree.last_zxid(), &store.places);
        let saved = install.and_then(|install| install.switch(&mut store.log, &store.state));
        saved.expect("the disk is healthy");
    };
    save();
    c.bench_function("state/write 100,000 nodes", |b| b.iter(&mut save));
    drop(store);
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

//! Synced appends: the server's log in RocksDB beside a prototype in ZooKeeper's format. The files are in Cargo's target
//! directory, because the temporary directory is often in memory.

use std::path::Path;
use std::time::Duration;

use base::ids::Zxid;
use criterion::{Criterion, SamplingMode, criterion_group, criterion_main};
use pipeline::checkpoint::recovery::Restoring;
use proto::OpCode;
use proto::txn::TxnHeader;
use prototype::{Method, Prototype};
use storage::snapshot::Limits;
use storage::{Storage, StorageConfig, group, java};
use tempfile::TempDir;

mod prototype;

/// The number of transactions in a group, and the bytes of each.
const GROUPS: [(usize, usize); 6] = [
    (1, 160),
    (8, 160),
    (64, 160),
    (512, 160),
    (1, 100_000),
    (1, 900_000),
];
/// `None` is the server's log.
const METHODS: [Option<Method>; 4] = [
    None,
    Some(Method::Append),
    Some(Method::Zeroed),
    Some(Method::ZeroedDirect),
];

fn append(criterion: &mut Criterion) {
    for (txns, txn_bytes) in GROUPS {
        let mut benchmarks = criterion.benchmark_group(format!("{txns} x {txn_bytes} B"));
        benchmarks.sampling_mode(SamplingMode::Flat);
        for method in METHODS {
            let name = method.map_or("RocksDB".to_owned(), |method| format!("{method:?}"));
            // Criterion calls the closure for each sample, and never for a benchmark that is filtered out.
            let mut run = None;
            benchmarks.bench_function(name, |bencher| {
                let run = run.get_or_insert_with(|| Run::new(method, txn_bytes));
                bencher.iter(|| run.append(txns));
            });
            if let Some(run) = run {
                run.finish();
            }
        }
    }
}

enum Log {
    RocksDb(Box<Storage>),
    Prototype(Prototype),
}

struct Run {
    log: Log,
    directory: TempDir,
    txn: Vec<u8>,
    group: Vec<u8>,
    last: Zxid,
    disk_bytes_before: u64,
}

impl Run {
    fn new(method: Option<Method>, txn_bytes: usize) -> Run {
        let directory =
            tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("Cargo creates the directory");
        let log = match method {
            Some(method) => Log::Prototype(
                Prototype::create(directory.path(), method).expect("the disk is healthy"),
            ),
            None => Log::RocksDb(Box::new(open(directory.path()))),
        };
        Run {
            log,
            directory,
            txn: vec![7; txn_bytes],
            group: Vec::new(),
            last: Zxid::ZERO,
            disk_bytes_before: disk_bytes(),
        }
    }

    fn append(&mut self, txns: usize) {
        let first = Zxid(self.last.0 + 1);
        self.group.clear();
        for _ in 0..txns {
            self.last.0 += 1;
            let header = TxnHeader {
                client_id: 1,
                cxid: 1,
                zxid: self.last.0,
                time: 1,
                op: OpCode::SET_DATA,
            };
            let header = jute::to_vec(&header).expect("a header is a record");
            self.txn[..header.len()].copy_from_slice(&header);
            group::push(&mut self.group, &self.txn);
        }
        match &mut self.log {
            Log::RocksDb(store) => {
                store
                    .log
                    .append(self.last.0, &self.group)
                    .expect("the disk is healthy");
            }
            Log::Prototype(log) => log
                .append(first, self.last, &self.group)
                .expect("the disk is healthy"),
        }
    }

    /// Prints the write amplification, and checks that the prototype's files hold every transaction.
    fn finish(self) {
        let logged = self.last.0 as f64 * self.txn.len() as f64;
        let written = (disk_bytes() - self.disk_bytes_before) as f64;
        println!(
            "bytes written for each byte logged: {:.2}\n",
            written / logged
        );
        if let Log::Prototype(_) = self.log {
            let limits = Limits {
                field_bytes_max: self.txn.len(),
            };
            let mut files =
                java::logs_after(self.directory.path(), 0, limits).expect("the files exist");
            let txns = std::iter::from_fn(|| files.next().expect("the files are valid"));
            assert_eq!(txns.last(), Some((self.last.0, self.txn)));
        }
    }
}

fn open(directory: &Path) -> Storage {
    let config = StorageConfig::new(directory);
    storage::open(&config, &mut Restoring::new(false, true)).expect("the directory is ours")
}

/// The bytes that the kernel has charged to this process, without the file system's journal. A buffered write is charged
/// each folio that it dirties in full, so the count is too high for small groups.
fn disk_bytes() -> u64 {
    let counters = std::fs::read_to_string("/proc/self/io").expect("the kernel counts I/O");
    let bytes = counters
        .lines()
        .find_map(|line| line.strip_prefix("write_bytes: "));
    bytes
        .and_then(|bytes| bytes.parse().ok())
        .expect("the counter is a number")
}

criterion_group! {
    name = benches;
    config = Criterion::default()
        .sample_size(20)
        .warm_up_time(Duration::from_millis(500))
        .measurement_time(Duration::from_secs(2));
    targets = append
}
criterion_main!(benches);

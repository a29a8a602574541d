//! Synced appends to the log. The files are in Cargo's target directory, because the temporary
//! directory is often in memory.

use std::time::Duration;

use base::ids::{SessionId, Zxid};
use criterion::{Criterion, SamplingMode, criterion_group, criterion_main};
use proto::OpCode;
use proto::txn::TxnHeader;
use storage::{Log, StorageConfig, group, java};
use tempfile::TempDir;

/// The number of transactions in a group, and the bytes of each.
const GROUPS: [(usize, usize); 6] = [
    (1, 160),
    (8, 160),
    (64, 160),
    (512, 160),
    (1, 100_000),
    (1, 900_000),
];

fn append(criterion: &mut Criterion) {
    let mut benchmarks = criterion.benchmark_group("synced append");
    benchmarks.sampling_mode(SamplingMode::Flat);
    for (txns, txn_bytes) in GROUPS {
        // Criterion calls the closure for each sample, and never for a benchmark that is filtered
        // out.
        let mut run = None;
        benchmarks.bench_function(format!("{txns} x {txn_bytes} B"), |bencher| {
            let run = run.get_or_insert_with(|| Run::new(txn_bytes));
            bencher.iter(|| run.append(txns));
        });
        if let Some(run) = run {
            run.finish();
        }
    }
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
    fn new(txn_bytes: usize) -> Run {
        let directory =
            tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("Cargo creates the directory");
        let (storage, _) =
            storage::open(&StorageConfig::new(directory.path())).expect("the directory is ours");
        Run {
            log: storage.log,
            directory,
            txn: vec![7; txn_bytes],
            group: Vec::new(),
            last: Zxid::ZERO,
            disk_bytes_before: disk_bytes(),
        }
    }

    fn append(&mut self, txns: usize) {
        self.group.clear();
        for _ in 0..txns {
            self.last.0 += 1;
            let header = TxnHeader {
                client_id: SessionId(1),
                cxid: 1,
                zxid: self.last,
                time: 1,
                op: OpCode::SET_DATA,
            };
            let header = jute::to_vec(&header).expect("a header is a record");
            self.txn[..header.len()].copy_from_slice(&header);
            group::push(&mut self.group, &self.txn);
        }
        self.log
            .append(self.last, &self.group)
            .expect("the disk is healthy");
    }

    /// Prints the write amplification, and checks that the files hold every transaction.
    fn finish(self) {
        let logged = self.last.0 as f64 * self.txn.len() as f64;
        let written = (disk_bytes() - self.disk_bytes_before) as f64;
        println!(
            "bytes written for each byte logged: {:.2}\n",
            written / logged
        );
        let limits = StorageConfig::new(self.directory.path()).limits;
        let mut files =
            java::logs_after(self.directory.path(), Zxid::ZERO, limits).expect("the files exist");
        let txns = std::iter::from_fn(|| files.next().expect("the files are valid"));
        assert_eq!(txns.last(), Some((self.last, self.txn)));
    }
}

/// The bytes that the kernel has charged to this process, without the file system's journal. A
/// buffered write is charged each folio that it dirties in full, so the count is too high for small
/// groups.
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

//! Decides how many threads handle requests and transactions. The cores alone must not decide that:
//! a container without a CPU limit sees all cores of its host, however little memory it has.

use base::memory::{MemoryBudget, THREAD_BYTES};
use base::threads::IO_THREADS_MAX;
use config::Config;

/// The most I/O threads without a setting. They all share the tree's lock.
const DEFAULT_IO_MAX: usize = 16;
/// One worker may be applying transactions for a long time.
const WORKERS_MIN: usize = 2;
const WORKERS_MAX: usize = 8;
/// The workers get this part of the threads that the memory covers.
const WORKERS_PART: usize = 3;
/// An I/O thread takes four descriptors, so the threads take at most 1/64 of the limit away from
/// clients.
const DESCRIPTOR_LIMIT_PER_THREAD: u64 = 256;

#[derive(Clone, Copy)]
pub(crate) struct ThreadCounts {
    /// The threads that serve clients.
    pub io: usize,
    /// The threads for a member's links and HTTP ports. A standalone server starts none.
    pub workers: usize,
}

impl ThreadCounts {
    /// Chooses the counts for this process, and logs the choice.
    pub(crate) fn choose(config: &Config, memory: &MemoryBudget) -> ThreadCounts {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let descriptors = platform::descriptors::limit().unwrap_or(u64::MAX);
        let default = ThreadCounts::within(cores, memory, descriptors);

        // Java's setting may only raise the count, because there it counts only selector threads.
        let raised = default
            .io
            .max(config.client_threads_min.min(IO_THREADS_MAX));
        let io = config.client_threads.unwrap_or(raised);

        tracing::info!("client threads: {io}, cores: {cores}");
        if io > default.io && io + default.workers > memory.threads_max() {
            tracing::warn!(
                "{io} client threads may take the server beyond its memory, because each keeps about {} MiB under large \
                 values; set clientThreads={}, or give the server more memory",
                THREAD_BYTES >> 20,
                default.io
            );
        }

        ThreadCounts { io, ..default }
    }

    /// The default counts. Clients get at most half of the cores. The rest are for the disk, for
    /// applying transactions, and for the kernel's network stack.
    fn within(cores: usize, memory: &MemoryBudget, descriptors: u64) -> ThreadCounts {
        let covered = memory.threads_max();
        let workers = cores
            .min(covered / WORKERS_PART)
            .clamp(WORKERS_MIN, WORKERS_MAX);
        let io = cores
            .div_ceil(2)
            .min(covered.saturating_sub(workers))
            .min((descriptors / DESCRIPTOR_LIMIT_PER_THREAD) as usize)
            .clamp(1, DEFAULT_IO_MAX);
        ThreadCounts { io, workers }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scarcest_resource_decides() {
        for (cores, mib, descriptors, io_and_workers) in [
            (1, 65_536, 65_536, (1, 2)),
            (8, 65_536, 65_536, (4, 8)),
            (256, 65_536, 65_536, (16, 8)),
            (256, 64, 65_536, (1, 2)),
            (256, 1024, 65_536, (2, 2)),
            (256, 2048, 65_536, (6, 2)),
            (256, 4096, 65_536, (12, 5)),
            (256, 6144, 65_536, (16, 8)),
            (256, 65_536, 1024, (4, 8)),
            (256, 65_536, 100, (1, 8)),
        ] {
            let counts = ThreadCounts::within(cores, &MemoryBudget::new(mib << 20), descriptors);
            assert_eq!(
                (counts.io, counts.workers),
                io_and_workers,
                "{cores} {mib} {descriptors}"
            );
        }
    }
}

//! Samples of a process's CPU time, context switches and resident memory.

use std::collections::HashMap;

use anyhow::{Context, Result};
use platform::counters;

#[derive(Clone, Copy, Default)]
pub(crate) struct Sample {
    /// User and system time of all threads, including those that have ended.
    pub cpu_us: f64,
    pub rss_kib: u64,
}

/// The sum for several processes; `None` if there are none.
pub(crate) fn sum(pids: &[u32]) -> Result<Option<Sample>> {
    let mut all = Sample::default();
    for pid in pids {
        let one = sample(*pid)?;
        all.cpu_us += one.cpu_us;
        all.rss_kib += one.rss_kib;
    }
    Ok((!pids.is_empty()).then_some(all))
}

fn sample(pid: u32) -> Result<Sample> {
    let used =
        counters::consumption(pid).with_context(|| format!("cannot measure process {pid}"))?;
    Ok(Sample {
        cpu_us: used.cpu_seconds * 1e6,
        rss_kib: used.resident_bytes >> 10,
    })
}

pub(crate) fn threads(pid: u32) -> Result<Vec<u32>> {
    counters::threads(pid).with_context(|| format!("cannot measure process {pid}"))
}

/// The voluntary and the involuntary context switches of each thread. The kernel shows no sum for a
/// process.
#[derive(Default)]
pub(crate) struct Switches(HashMap<u32, (u64, u64)>);

impl Switches {
    pub(crate) fn sample(pids: &[u32]) -> Result<Switches> {
        let mut switches = HashMap::new();
        for &pid in pids {
            for thread in threads(pid)? {
                // The thread may have ended meanwhile.
                if let Some(counts) = counters::context_switches(pid, thread) {
                    switches.insert(thread, counts);
                }
            }
        }
        Ok(Switches(switches))
    }

    /// The wake-ups and the preemptions since `earlier`, without those of threads that have ended.
    pub(crate) fn since(&self, earlier: &Switches) -> (u64, u64) {
        self.0.iter().fold((0, 0), |sum, (thread, now)| {
            let before = earlier.0.get(thread).unwrap_or(&(0, 0));
            (
                sum.0 + now.0.saturating_sub(before.0),
                sum.1 + now.1.saturating_sub(before.1),
            )
        })
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::Switches;

    #[test]
    fn switches_include_new_threads_and_omit_ended_ones() {
        let before = Switches([(1, (10, 1)), (2, (500, 500))].into());
        let after = Switches([(1, (15, 2)), (3, (7, 1))].into());
        assert_eq!(after.since(&before), (12, 2));
    }

    #[test]
    fn several_processes_are_summed() {
        let own = std::process::id();
        assert!(super::sum(&[]).unwrap().is_none());
        let one = super::sum(&[own]);
        let two = super::sum(&[own, own]);
        assert!(two.unwrap().unwrap().rss_kib > one.unwrap().unwrap().rss_kib);
    }

    #[test]
    fn own_sample_has_rss_and_increasing_cpu_time() {
        let before = super::sample(std::process::id()).unwrap();
        assert!(before.rss_kib > 100);
        let mut x = 0u64;
        while super::sample(std::process::id()).unwrap().cpu_us <= before.cpu_us {
            x = std::hint::black_box(x + 1);
        }
    }
}

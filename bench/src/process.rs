//! Samples from `/proc`: a process's CPU time, context switches and resident memory, and the
//! machine's steal time.

use std::collections::HashMap;
use std::fs;

use anyhow::{Context, Result};
use nix::unistd::{SysconfVar, sysconf};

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
    let stat = fs::read_to_string(format!("/proc/{pid}/stat"))
        .with_context(|| format!("no process {pid}"))?;
    // The second field is a parenthesized name that may contain anything, so fields are counted
    // from the last `)`.
    let fields: Vec<&str> = stat
        .rsplit_once(')')
        .context("a strange /proc stat")?
        .1
        .split_whitespace()
        .collect();
    let ticks: u64 = fields.get(11).context("utime")?.parse::<u64>()?
        + fields.get(12).context("stime")?.parse::<u64>()?;
    let ticks_per_second = sysconf(SysconfVar::CLK_TCK)?.context("no CLK_TCK")?;

    let status = fs::read_to_string(format!("/proc/{pid}/status"))?;
    Ok(Sample {
        cpu_us: ticks as f64 * 1e6 / ticks_per_second as f64,
        rss_kib: field(&status, "VmRSS:")?,
    })
}

pub(crate) fn threads(pid: u32) -> Result<Vec<u32>> {
    let tasks = fs::read_dir(format!("/proc/{pid}/task"));
    let tasks = tasks.with_context(|| format!("no process {pid}"))?;
    tasks
        .map(|task| Ok(task?.file_name().to_string_lossy().parse()?))
        .collect()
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
                if let Ok(status) = fs::read_to_string(format!("/proc/{pid}/task/{thread}/status"))
                {
                    let voluntary = field(&status, "voluntary_ctxt_switches:")?;
                    let involuntary = field(&status, "nonvoluntary_ctxt_switches:")?;
                    switches.insert(thread, (voluntary, involuntary));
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

/// The ticks of all processors, and those in which the host of a virtual machine ran something
/// else.
#[derive(Default)]
pub(crate) struct Ticks {
    all: u64,
    stolen: u64,
}

impl Ticks {
    pub(crate) fn sample() -> Result<Ticks> {
        Ticks::parse(&fs::read_to_string("/proc/stat")?).context("a strange /proc/stat")
    }

    fn parse(stat: &str) -> Option<Ticks> {
        // Steal time is the eighth number. The guest times after it are already part of the user
        // times.
        let numbers = stat.split_whitespace().skip(1).take(8);
        let ticks: Vec<u64> = numbers.map(|n| n.parse().ok()).collect::<Option<_>>()?;
        Some(Ticks {
            all: ticks.iter().sum(),
            stolen: *ticks.get(7)?,
        })
    }

    pub(crate) fn steal_percent_since(&self, earlier: &Ticks) -> f64 {
        let stolen = self.stolen.saturating_sub(earlier.stolen);
        100.0 * stolen as f64 / self.all.saturating_sub(earlier.all).max(1) as f64
    }
}

/// The number after `name` in a `status` file.
fn field(status: &str, name: &str) -> Result<u64> {
    let value = status.lines().find_map(|line| line.strip_prefix(name));
    let value = value.with_context(|| format!("no {name} in a /proc status"))?;
    Ok(value.trim_end_matches("kB").trim().parse()?)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::{Switches, Ticks};

    #[test]
    fn steal_is_a_share_of_all_ticks() {
        let before = Ticks::parse("cpu  10 0 10 70 0 0 0 10 5 0\ncpu0 1").unwrap();
        let after = Ticks::parse("cpu  60 0 60 120 0 0 0 60 55 0\ncpu0 1").unwrap();
        assert_eq!(after.steal_percent_since(&before), 25.0);
    }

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

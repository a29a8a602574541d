//! The periodic part of the memory budget (`base::memory`): charges what is cheaper to sample than
//! to track, and warns when the tree, the watches or the whole process approach their limit.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use base::hooks;
use base::locks::Mutex;
use base::memory::{Account, MemoryBudget, Reservation};
use pipeline::Pipeline;
use telemetry::alarms::AlarmKind;

/// The alarm is raised at this many tenths of a limit.
const WARNING_TENTHS: usize = 7;
/// The same for the memory that the process holds, which includes the buffers and the allocator's
/// free pages.
const PROCESS_WARNING_TENTHS: usize = 9;

/// Samples the memory budget, and raises its alarm.
pub struct MemoryMonitor {
    pipeline: Arc<Pipeline>,
    outstanding: Mutex<Reservation>,
    /// The number of refused writes when the tree last had space.
    old_refusals: AtomicU64,
    /// Whether the alarm is raised for the whole process. Such an alarm must not lower the
    /// thresholds of the tree and the watches.
    is_process_low: AtomicBool,
}

impl MemoryMonitor {
    pub(crate) fn new(pipeline: &Arc<Pipeline>) -> MemoryMonitor {
        let budget = &pipeline.context().settings.memory;
        MemoryMonitor {
            pipeline: pipeline.clone(),
            outstanding: Mutex::new(budget.outstanding.reserve(0)),
            old_refusals: AtomicU64::new(0),
            is_process_low: AtomicBool::new(false),
        }
    }

    /// Returns the memory budget, with all accounts up to date. This also charges a tree that has
    /// replaced the previous one.
    pub(crate) fn sample(&self) -> &MemoryBudget {
        let context = self.pipeline.context();
        let budget = &context.settings.memory;
        let admitted = self.pipeline.connections().limits.admission.bytes();
        let unlogged = self.pipeline.replica().backlog().bytes;
        context.tree.read().charge_to(&budget.tree);
        self.outstanding.lock().resize(admitted + unlogged);
        budget
    }

    /// Updates the accounts and the alarm. Call about once a second.
    pub fn check(&self) {
        self.sample();

        let context = self.pipeline.context();
        let alarms = &context.alarms;
        let limit = &context.rules.tree_limit;
        let bytes = context.tree.read().content_bytes();
        let bytes_max = limit.content_bytes_max();
        let was_process_low = self.is_process_low.load(Ordering::Relaxed);
        let was_low = alarms.is_raised(AlarmKind::MemoryLow) && !was_process_low;

        let warning = is_low(bytes / (bytes_max / 10).max(1), WARNING_TENTHS, was_low).then(|| {
            format!(
                "the memory is filling up: the tree takes {} MiB, and {} has memory for {} MiB; delete znodes, or give \
                 that server more memory. Writes that grow the tree beyond that size are refused",
                bytes >> 20,
                limit.owner(),
                bytes_max >> 20
            )
        });
        let warning = warning.or_else(|| watch_warning(&context.settings.memory.watches, was_low));

        let of_process = process_warning(&context.settings.memory, was_process_low)
            .filter(|_| warning.is_none());
        self.is_process_low
            .store(of_process.is_some(), Ordering::Relaxed);
        alarms.set(AlarmKind::MemoryLow, warning.or(of_process));
    }

    /// Explains why writes are refused. Returns a text from the first refused write until the tree
    /// has shrunk.
    pub fn refusal(&self) -> Option<String> {
        let context = self.pipeline.context();
        let refusals = context.settings.memory.tree.refusals();
        let limit = &context.rules.tree_limit;
        let why = limit.explain_if_nearly_full(&context.tree.read());
        if why.is_none() {
            self.old_refusals.store(refusals, Ordering::Relaxed);
        }
        why.filter(|_| refusals > self.old_refusals.load(Ordering::Relaxed))
    }
}

fn watch_warning(watches: &Account, was_low: bool) -> Option<String> {
    let bytes = watches.used();
    let bytes_max = watches.limit();
    is_low(bytes / (bytes_max / 10).max(1), WARNING_TENTHS, was_low).then(|| {
        format!(
            "the memory is filling up: watches take {} MiB of the {} MiB that the tree leaves; find their owners with \
             `ferrokeeper top --sort watches`, or give this server more memory. At that size new watches are refused",
            bytes >> 20,
            bytes_max >> 20
        )
    })
}

/// Warns of memory that is in no account, such as fragments and the pages of threads.
fn process_warning(budget: &MemoryBudget, was_low: bool) -> Option<String> {
    if hooks::shares_process() {
        return None;
    }

    let bytes = platform::memory::held_bytes()? as usize;
    let bytes_max = budget.total_bytes;
    is_low(bytes / (bytes_max / 10).max(1), PROCESS_WARNING_TENTHS, was_low).then(|| {
        format!(
            "the memory is filling up: the process holds {} MiB of its {} MiB, of which the tree takes {} MiB; give this \
             server more memory. Beyond the limit the kernel may kill the process",
            bytes >> 20,
            bytes_max >> 20,
            budget.tree.used() >> 20
        )
    })
}

/// Whether the alarm is due. The usage must shrink by a tenth before the alarm ends, so that the
/// alarm does not flap.
fn is_low(tenths: usize, warning_tenths: usize, was_low: bool) -> bool {
    tenths + usize::from(was_low) >= warning_tenths
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn alarm_lasts_until_the_tree_has_shrunk() {
        let mut was_low = false;
        let lows = [6, 7, 6, 9, 5, 6].map(|tenths| {
            was_low = is_low(tenths, WARNING_TENTHS, was_low);
            was_low
        });
        assert_eq!(lows, [false, true, true, true, false, false]);
    }
}

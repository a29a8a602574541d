//! Counters and plain summaries, sharded across cache lines to avoid contention between threads.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicI64, AtomicU64};

use base::java_text;

use super::slot::{Cells, Slot};
use super::{MetricSink, Value};

/// A reset races with the load-then-store of each cell's owner thread. The second pass clears stale
/// values that an owner wrote back.
pub(super) const RESET_PASSES: usize = 2;

/// One thread's part of a counter. Cells take two cache lines, because processors fetch adjacent
/// lines together.
#[derive(Default)]
#[repr(align(128))]
struct CounterCell(AtomicU64);

#[derive(Default)]
pub struct Counter {
    cells: Cells<CounterCell>,
}

impl Counter {
    pub fn add(&self, amount: u64) {
        let slot = Slot::of_this_thread();
        slot.add(&self.cells.of(slot).0, amount);
    }

    pub fn increment(&self) {
        self.add(1);
    }

    pub fn get(&self) -> u64 {
        self.cells
            .iter()
            .fold(0, |sum, cell| sum.wrapping_add(cell.0.load(Relaxed)))
    }

    pub fn reset(&self) {
        for cell in (0..RESET_PASSES).flat_map(|_| self.cells.iter()) {
            cell.0.store(0, Relaxed);
        }
    }
}

#[repr(align(128))]
struct SummaryCell {
    count: AtomicU64,
    // A signed number in two's complement.
    sum: AtomicU64,
    min: AtomicI64,
    max: AtomicI64,
    last: AtomicI64,
}

impl Default for SummaryCell {
    fn default() -> Self {
        SummaryCell {
            count: AtomicU64::new(0),
            sum: AtomicU64::new(0),
            min: AtomicI64::new(i64::MAX),
            max: AtomicI64::new(i64::MIN),
            last: AtomicI64::new(0),
        }
    }
}

/// Count, sum, minimum and maximum of the recorded values.
#[derive(Default)]
pub struct Summary {
    cells: Cells<SummaryCell>,
}

/// A snapshot of a summary.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Totals {
    pub count: u64,
    pub sum: i64,
    /// 0 if nothing was recorded; likewise `max`.
    pub min: i64,
    pub max: i64,
}

impl Totals {
    pub fn average(&self) -> f64 {
        java_text::average(self.sum, self.count)
    }
}

impl Summary {
    pub fn record(&self, value: i64) {
        self.record_many(value, value, value, 1);
    }

    /// Records `count` values at once, given their sum, minimum and maximum.
    pub fn record_many(&self, sum: i64, min: i64, max: i64, count: u64) {
        let slot = Slot::of_this_thread();
        let cell = self.cells.of(slot);
        slot.add(&cell.count, count);
        slot.add(&cell.sum, sum.cast_unsigned());
        cell.last.store(max, Relaxed);

        // The extremes rarely change, and a load is cheaper than an atomic read-modify-write.
        if min < cell.min.load(Relaxed) {
            cell.min.fetch_min(min, Relaxed);
        }
        if max > cell.max.load(Relaxed) {
            cell.max.fetch_max(max, Relaxed);
        }
    }

    /// The last, the least and the greatest value, as in Java's `BufferStats`: -1 before the first.
    /// Threads share no cell, so the last value is that of the busiest thread.
    pub fn last_min_max(&self) -> [i64; 3] {
        let Totals {
            count, min, max, ..
        } = self.totals();
        match self
            .cells
            .iter()
            .max_by_key(|cell| cell.count.load(Relaxed))
        {
            Some(busiest) if count > 0 => [busiest.last.load(Relaxed), min, max],
            _ => [-1; 3],
        }
    }

    pub fn totals(&self) -> Totals {
        let cells = || self.cells.iter();
        let counts = cells().map(|cell| cell.count.load(Relaxed));
        let sums = cells().map(|cell| cell.sum.load(Relaxed));
        let min = cells().map(|cell| cell.min.load(Relaxed)).min();
        let max = cells().map(|cell| cell.max.load(Relaxed)).max();

        Totals {
            count: counts.fold(0, u64::wrapping_add),
            sum: sums.fold(0, u64::wrapping_add).cast_signed(),
            min: min.filter(|min| *min != i64::MAX).unwrap_or(0),
            max: max.filter(|max| *max != i64::MIN).unwrap_or(0),
        }
    }

    pub fn reset(&self) {
        for cell in (0..RESET_PASSES).flat_map(|_| self.cells.iter()) {
            cell.count.store(0, Relaxed);
            cell.sum.store(0, Relaxed);
            cell.min.store(i64::MAX, Relaxed);
            cell.max.store(i64::MIN, Relaxed);
        }
    }

    pub(super) fn dump(&self, name: &str, sink: &mut MetricSink<'_>) {
        let totals = self.totals();
        sink(&format!("avg_{name}"), Value::Float(totals.average()));
        sink(&format!("min_{name}"), Value::Int(totals.min));
        sink(&format!("max_{name}"), Value::Int(totals.max));
        sink(&format!("cnt_{name}"), Value::Int(totals.count as i64));
        sink(&format!("sum_{name}"), Value::Int(totals.sum));
    }
}

//! Counters by kind or by cause, for things that happen rarely. Java has no such metrics.

use std::fmt::Display;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use crate::prometheus::{Exposition, Kind};

/// One counter for each value of a label. All exist from the start, so that Prometheus sees the
/// first increase too.
pub struct LabeledCounters<L>(Vec<(L, AtomicU64)>);

impl<L: Copy + PartialEq + Display> LabeledCounters<L> {
    pub(crate) fn new(values: &[L]) -> Self {
        let counters = values.iter().map(|value| (*value, AtomicU64::new(0)));
        LabeledCounters(counters.collect())
    }

    /// Adds `amount` to the counter for `value`. Ignores a value that has no counter.
    pub fn add(&self, value: L, amount: u64) {
        if let Some((_, counter)) = self.0.iter().find(|(known, _)| *known == value) {
            counter.fetch_add(amount, Relaxed);
        }
    }

    pub fn expose(&self, name: &str, label: &str, out: &mut Exposition) {
        self.expose_divided(name, label, 1.0, out);
    }

    /// Writes the counters in a larger unit than they were recorded in.
    pub(crate) fn expose_divided(
        &self,
        name: &str,
        label: &str,
        divisor: f64,
        out: &mut Exposition,
    ) {
        out.family(name, Kind::Counter);
        for (value, counter) in &self.0 {
            let total = counter.load(Relaxed) as f64 / divisor;
            out.sample(name, &[(label, &value.to_string())], total);
        }
    }
}

//! Keeps the members of an ensemble from doing their background work in the same seconds.
//!
//! All members log the same transactions, and so would reach each threshold together. A write needs
//! only a quorum of disks, so clients do not notice one member that is busy. They do wait if
//! all members are busy at once.

use std::time::Duration;

use context::PipelineRole;

/// A threshold is raised by up to this fraction. Lowering one would shorten the retained history.
const FRACTION_MAX: f64 = 0.25;

/// A random factor for the thresholds at which checkpoints and snapshots are due. One factor holds
/// from one snapshot to the next, so that the two kinds of work keep their order.
#[derive(Clone, Copy)]
pub(crate) struct Jitter(f64);

impl Jitter {
    pub(crate) fn draw(role: PipelineRole) -> Jitter {
        if role == PipelineRole::Standalone {
            return Jitter(1.0);
        }
        let unit = f64::from(getrandom::u32().unwrap_or(0)) / f64::from(u32::MAX);
        Jitter(1.0 + FRACTION_MAX * unit)
    }

    pub(crate) fn raise(self, threshold: u64) -> u64 {
        (threshold as f64 * self.0) as u64
    }

    pub(crate) fn extend(self, period: Duration) -> Duration {
        period.mul_f64(self.0)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn thresholds_of_members_differ_and_never_fall() {
        let drawn =
            BTreeSet::from_iter((0..1000).map(|_| Jitter::draw(PipelineRole::Looking).raise(100)));
        assert!(drawn.len() > 20, "{drawn:?}");
        assert!(
            drawn.iter().all(|value| (100..=125).contains(value)),
            "{drawn:?}"
        );
    }
}

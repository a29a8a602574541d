//! Decides which counters and versions a load restores, and whether the load may begin. Knows no
//! server.
//!
//! The limits apply to the whole load, because the sum of its writes is what makes a server purge
//! its history.

use std::fmt;

use proto::additions::raise::{NUMBER_MAX, Number};

use crate::common::text;

/// The defaults of `--max-sequence-gap` and `--max-version`, for stepping only.
const STEPPED_GAP_MAX: u64 = 10_000_000;
const STEPPED_VERSION_MAX: u32 = 1000;
/// By default a server writes a snapshot and purges after this much log, at the earliest.
const LOG_BYTES_MAX: u64 = 256 << 20;
/// Java's default for `snapCount`, which many configurations repeat.
const TRANSACTIONS_MAX: u64 = 100_000;
/// A load is worth a note from 1/`NOTED_PART` of either limit on.
const NOTED_PART: u64 = 100;
/// The approximate size of a write in a multi or in the log, without path and data. Also covers the
/// stat in a response.
pub(super) const WRITE_BYTES: usize = 80;

/// How a load advances a number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Method {
    /// With one request, whatever the distance.
    Raise,
    /// By one at a time, with ordinary requests, because the server does not accept a raise.
    Step(NoRaise),
}

/// Why a server does not accept a raise.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NoRaise {
    Unsupported,
    NoAdministrator,
}

impl fmt::Display for NoRaise {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            NoRaise::Unsupported => {
                "the server or its leader seems to be Java. A Ferrokeeper leader as --server avoids that"
            }
            NoRaise::NoAdministrator => "you lack some permissions on /. An administrator's --auth avoids that",
        })
    }
}

/// A number that is below the dump's.
#[derive(Clone, Copy, Debug)]
pub(super) struct Gap<'a> {
    pub path: &'a str,
    pub number: Number,
    pub reached: i64,
    pub target: i64,
    /// The size of the data or the ACL that is written again.
    pub content_bytes: usize,
}

impl Gap<'_> {
    fn steps(&self) -> u64 {
        self.target.abs_diff(self.reached)
    }

    /// The approximate size of one step, without the data or the ACL, which each transaction
    /// carries once.
    pub(super) fn step_bytes(&self) -> usize {
        let write = WRITE_BYTES + self.path.len();
        match self.number {
            Number::Counter => 2 * write,
            Number::DataVersion | Number::AclVersion => write,
        }
    }

    /// The approximate size of all transactions that close the gap.
    pub(super) fn log_bytes(&self, method: Method) -> u64 {
        let steps = match method {
            Method::Raise => 1,
            Method::Step(_) => self.steps(),
        };
        let contents = self.transactions(method) * self.content_bytes as u64;
        steps * self.step_bytes() as u64 + contents
    }

    fn transactions(&self, method: Method) -> u64 {
        match (method, self.number) {
            (Method::Raise, _) => 1,
            // A multi cannot set an ACL.
            (_, Number::AclVersion) => self.steps(),
            _ => self
                .steps()
                .div_ceil((super::BATCH_BYTES / self.step_bytes()).max(1) as u64),
        }
    }
}

/// Why a gap stays open.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Excess {
    Overflow,
    Version,
    SequenceGap,
}

impl fmt::Display for Excess {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Excess::Overflow => "the number is above 2^31 - 1",
            Excess::Version => "the number is above --max-version",
            Excess::SequenceGap => "the load would exceed --max-sequence-gap",
        })
    }
}

/// Values of `--max-sequence-gap` and `--max-version`.
#[derive(Clone, Copy, Debug, Default)]
struct Limits {
    sequence_gap: u64,
    version: i64,
}

/// Sums up what one pass over the dump writes.
pub(super) struct Budget {
    method: Method,
    limits: Limits,
    /// The lowest limits that admit every gap so far.
    needed: Limits,
    /// The sum of all gaps so far, of counters and of versions.
    needed_steps: u64,
    /// The sum of the admitted gaps of counters.
    sequence_gap: u64,
    transactions: u64,
    log_bytes: u64,
}

impl Budget {
    pub(super) fn new(method: Method, gap_max: Option<u64>, version_max: Option<u32>) -> Budget {
        let (sequence_gap, version) = match method {
            Method::Raise => (u64::MAX, u32::MAX),
            Method::Step(_) => (STEPPED_GAP_MAX, STEPPED_VERSION_MAX),
        };

        Budget {
            method,
            limits: Limits {
                sequence_gap: gap_max.unwrap_or(sequence_gap),
                version: version_max.unwrap_or(version).into(),
            },
            needed: Limits::default(),
            needed_steps: 0,
            sequence_gap: 0,
            transactions: 0,
            log_bytes: 0,
        }
    }

    pub(super) fn charge(&mut self, transactions: u64, log_bytes: u64) {
        self.transactions += transactions;
        self.log_bytes = self.log_bytes.saturating_add(log_bytes);
    }

    /// Charges the writes that close a gap, unless they exceed a limit.
    pub(super) fn admit(&mut self, gap: &Gap<'_>) -> Result<(), Excess> {
        if gap.target > NUMBER_MAX {
            return Err(Excess::Overflow);
        }

        let (sequence_gap, version) = match gap.number {
            Number::Counter => (gap.steps(), 0),
            Number::DataVersion | Number::AclVersion => (0, gap.target),
        };
        self.needed_steps += gap.steps();
        self.needed.sequence_gap += sequence_gap;
        self.needed.version = self.needed.version.max(version);

        if version > self.limits.version {
            return Err(Excess::Version);
        }
        if self.sequence_gap + sequence_gap > self.limits.sequence_gap {
            return Err(Excess::SequenceGap);
        }

        self.sequence_gap += sequence_gap;
        self.charge(gap.transactions(self.method), gap.log_bytes(self.method));
        Ok(())
    }

    /// The options that are too low, each with the value that suffices.
    pub(super) fn needed_options(&self) -> Vec<String> {
        let Limits {
            sequence_gap,
            version,
        } = self.needed;
        let options = [
            (sequence_gap > self.limits.sequence_gap)
                .then(|| format!("--max-sequence-gap {sequence_gap}")),
            (version > self.limits.version).then(|| format!("--max-version {version}")),
        ];
        options.into_iter().flatten().collect()
    }

    /// Refuses a load that is large enough to cause a purge by itself.
    pub(super) fn check_history(&self) -> Result<(), String> {
        if self.log_bytes < LOG_BYTES_MAX && self.transactions < TRANSACTIONS_MAX {
            return Ok(());
        }
        Err(format!(
            "its {} transactions with {} may make the servers purge the history that another undo needs. First dump \
             all that you may need, or copy a member's snapshots and logs. Then add --allow-purge",
            self.transactions,
            text::bytes(self.log_bytes)
        ))
    }

    /// What the operator is told before the first write.
    pub(super) fn notes(&self) -> Vec<String> {
        let mut notes = Vec::new();
        if let Method::Step(why) = self.method
            && self.needed_steps > 0
        {
            let steps = text::count(self.needed_steps, "step");
            notes.push(format!(
                "restoring all counters and versions takes {steps}, because {why}"
            ));
        }

        let hastens_purge = self.log_bytes >= LOG_BYTES_MAX / NOTED_PART
            || self.transactions >= TRANSACTIONS_MAX / NOTED_PART;
        if hastens_purge {
            notes.push(format!(
                "the load adds about {} to each member's log, which brings the next purge of the oldest history closer",
                text::bytes(self.log_bytes)
            ));
        }
        notes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STEP: Method = Method::Step(NoRaise::Unsupported);

    fn gap(number: Number, target: i64) -> Gap<'static> {
        Gap {
            path: "/a",
            number,
            reached: 0,
            target,
            content_bytes: 0,
        }
    }

    /// Every load of three gaps, with sizes around the limits.
    fn loads() -> Vec<[Gap<'static>; 3]> {
        let targets = [1, 1000, 1001, 4_000_000, 10_000_000, NUMBER_MAX];
        let gaps = Number::ALL
            .map(|number| targets.map(|target| gap(number, target)))
            .concat();
        let n = gaps.len();
        (0..n.pow(3))
            .map(|i| [i % n, i / n % n, i / n / n].map(|at| gaps[at]))
            .collect()
    }

    #[test]
    fn steps_of_the_whole_load_are_limited_and_the_advice_suffices() {
        for load in loads() {
            let mut budget = Budget::new(STEP, None, None);
            let admitted = Vec::from_iter(load.into_iter().filter(|gap| budget.admit(gap).is_ok()));
            let counters = admitted.iter().filter(|gap| gap.number == Number::Counter);
            assert!(counters.map(Gap::steps).sum::<u64>() <= STEPPED_GAP_MAX);

            let options = budget.needed_options();
            assert_eq!(options.is_empty(), admitted.len() == load.len());
            let value = |name: &str| options.iter().find_map(|option| option.strip_prefix(name));
            let steps = value("--max-sequence-gap ").and_then(|text| text.parse().ok());
            let version = value("--max-version ").and_then(|text| text.parse().ok());
            let mut advised = Budget::new(STEP, steps, version);
            assert!(
                load.iter().all(|gap| advised.admit(gap).is_ok()),
                "{load:?}"
            );
        }
    }

    #[test]
    fn raises_cost_the_same_for_any_distance() {
        let cost = |load: [Gap<'_>; 3]| {
            let mut budget = Budget::new(Method::Raise, None, None);
            assert!(load.iter().all(|gap| budget.admit(gap).is_ok()));
            budget.log_bytes
        };
        for load in loads() {
            assert_eq!(cost(load), cost(load.map(|it| gap(it.number, 10))));
        }
    }

    #[test]
    fn no_option_admits_an_overflow() {
        for method in [Method::Raise, STEP] {
            let mut budget = Budget::new(method, Some(u64::MAX), None);
            assert_eq!(
                budget.admit(&gap(Number::Counter, NUMBER_MAX + 1)),
                Err(Excess::Overflow)
            );
            assert!(budget.needed_options().is_empty());
        }
    }

    #[test]
    fn many_small_transactions_endanger_the_history() {
        let mut budget = Budget::new(Method::Raise, None, None);
        for _ in 0..TRANSACTIONS_MAX {
            assert!(budget.check_history().is_ok());
            assert_eq!(budget.admit(&gap(Number::DataVersion, 1)), Ok(()));
        }
        assert!(budget.check_history().is_err());
    }

    #[test]
    fn steps_of_many_small_versions_endanger_the_history() {
        let mut budget = Budget::new(STEP, Some(0), None);
        for _ in 0..STEPPED_GAP_MAX / 1000 {
            assert_eq!(budget.admit(&gap(Number::DataVersion, 1000)), Ok(()));
        }
        assert!(budget.check_history().is_err());
    }

    #[test]
    fn znodes_and_steps_together_endanger_the_history() {
        let mut budget = Budget::new(STEP, None, None);
        assert_eq!(budget.admit(&gap(Number::Counter, 1_000_000)), Ok(()));
        assert!(budget.check_history().is_ok());
        budget.charge(1, LOG_BYTES_MAX / 2);
        assert!(budget.check_history().is_err());
    }

    #[test]
    fn only_a_sizeable_load_mentions_the_purge() {
        let mut budget = Budget::new(Method::Raise, None, None);
        budget.charge(1, 100);
        assert!(budget.notes().is_empty());

        budget.charge(1, 3 << 20);
        assert!(budget.notes().concat().contains("the next purge"));
    }
}

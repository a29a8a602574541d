//! Counts responses by operation and error code, and reports required combinations that never
//! occurred.

use std::collections::BTreeMap;

use crate::keeper;
use crate::play::Transcript;
use crate::profile::Covers;
use crate::request::{OPCODES, op_name};

#[derive(Default)]
pub(crate) struct Coverage {
    counts: BTreeMap<String, BTreeMap<i32, u64>>,
    notifications: BTreeMap<String, u64>,
}

/// Never sent, because Java's handling of these operations is a defect.
const NOT_SENT: [i32; 2] = [20, -10];
/// A standalone server rejects reconfig, and `check` is only valid inside a multi.
const NEVER_SUCCEEDS: [i32; 2] = [16, 13];
/// These requests have no arguments that can be invalid.
const NEVER_FAILS: [i32; 4] = [11, 102, 107, -11];
const ERROR_CODES: [i32; 14] = [
    -2, -5, -6, -8, -101, -102, -103, -108, -110, -111, -114, -115, -121, -123,
];
const QUOTA_EXCEEDED: i32 = -125;
const MULTI_WRITES: [i32; 7] = [1, 2, 5, 13, 15, 19, 21];

impl Coverage {
    pub(crate) fn add(&mut self, transcript: &Transcript) {
        for entry in transcript.steps.iter().flatten() {
            for (op, err) in &entry.outcomes {
                *self
                    .counts
                    .entry(op.clone())
                    .or_default()
                    .entry(*err)
                    .or_default() += 1;
            }
            if entry.op == "notification" {
                let kind = entry
                    .text
                    .split(' ')
                    .find(|w| w.starts_with("type="))
                    .unwrap_or("type=?");
                *self.notifications.entry(kind.to_string()).or_default() += 1;
            }
        }
    }

    pub(crate) fn print(&self) {
        println!("\n{:<32} answers (code x times)", "operation");
        for (op, codes) in &self.counts {
            let codes: Vec<String> = codes
                .iter()
                .rev()
                .map(|(code, n)| format!("{code} x {n}"))
                .collect();
            println!("{op:<32} {}", codes.join(", "));
        }
        let kinds: Vec<String> = self
            .notifications
            .iter()
            .map(|(k, n)| format!("{k} x {n}"))
            .collect();
        println!("{:<32} {}", "notifications", kinds.join(", "));
    }

    /// Lists the expected outcomes that never occurred.
    pub(crate) fn gaps(&self, covers: Covers) -> Vec<String> {
        match covers {
            Covers::Protocol => [
                self.operation_gaps(|op| !NOT_SENT.contains(&op) && !keeper::OPS.contains(&op)),
                self.multi_gaps(MULTI_WRITES),
                self.error_gaps(&ERROR_CODES),
                self.notification_gaps(),
            ]
            .concat(),
            Covers::Quotas => self.error_gaps(&[QUOTA_EXCEEDED]),
            Covers::Extensions => [
                self.operation_gaps(|op| keeper::OPS.contains(&op)),
                self.multi_gaps(keeper::WRITES),
            ]
            .concat(),
            Covers::Nothing => Vec::new(),
        }
    }

    fn operation_gaps(&self, is_wanted: impl Fn(i32) -> bool) -> Vec<String> {
        let mut gaps = Vec::new();
        for (name, code) in OPCODES.iter().filter(|(_, code)| is_wanted(*code)) {
            let seen = self.counts.get(*name);
            if !NEVER_SUCCEEDS.contains(code) && !seen.is_some_and(|s| s.contains_key(&0)) {
                gaps.push(format!("{name} never succeeded"));
            }
            if !NEVER_FAILS.contains(code) && !seen.is_some_and(|s| s.keys().any(|c| *c != 0)) {
                gaps.push(format!("{name} never failed"));
            }
        }
        gaps
    }

    fn multi_gaps(&self, ops: impl IntoIterator<Item = i32>) -> Vec<String> {
        let mut gaps = Vec::new();
        for op in ops {
            let name = format!("{} in multi", op_name(op));
            let seen = self.counts.get(&name);
            // A tryRemove rarely fails except on bad arguments.
            let below = if op == 505 { -2 } else { -100 };
            if !seen.is_some_and(|s| s.contains_key(&0) && s.keys().any(|c| *c < below)) {
                gaps.push(format!("{name} needs successes and failures"));
            }
        }
        gaps
    }

    fn error_gaps(&self, codes: &[i32]) -> Vec<String> {
        codes
            .iter()
            .filter(|code| !self.counts.values().any(|seen| seen.contains_key(code)))
            .map(|code| format!("no response with error {code}"))
            .collect()
    }

    fn notification_gaps(&self) -> Vec<String> {
        (1..=4)
            .filter(|kind| !self.notifications.contains_key(&format!("type={kind}")))
            .map(|kind| format!("no notification of type {kind}"))
            .collect()
    }
}

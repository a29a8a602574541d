//! Counts what a pass over the dump does, and reports that.

use proto::additions::raise::Number;
use serde_json::{Value, json};

use super::plan::Action;
use crate::common::text;
use crate::online::tree::format::DumpRecord;
use crate::online::tree::{Warnings, note};

#[derive(Default)]
pub(super) struct Totals {
    created: u64,
    /// Those of the created znodes that the dump lacks.
    parents: u64,
    overwritten: u64,
    kept: u64,
    /// Those of the kept znodes that differ from the dump.
    differing: u64,
    /// Znodes that belong to the server.
    pub reserved: u64,
    pub unreadable: Warnings,
    /// The versions that stay below those of the dump.
    pub reset_versions: u64,
    /// The sequence counters that stay below those of the dump.
    pub stale_counters: u64,
}

impl Totals {
    pub(super) fn count(&mut self, record: &DumpRecord, action: Action) {
        match action {
            Action::Create => {
                self.created += 1;
                self.parents += u64::from(record.is_implied);
            }
            Action::Overwrite => self.overwritten += 1,
            Action::Keep => self.kept += u64::from(!record.is_implied),
            Action::KeepDiffering => {
                self.kept += 1;
                self.differing += 1;
            }
        }
    }

    pub(super) fn count_reset(&mut self, number: Number) {
        match number {
            Number::Counter => self.stale_counters += 1,
            Number::DataVersion | Number::AclVersion => self.reset_versions += 1,
        }
    }

    pub(super) fn shortfall(&self) -> String {
        format!(
            "{} and {} cannot be restored. A client that gets a number twice may fail or lose data",
            text::count(self.stale_counters, "sequence counter"),
            text::count(self.reset_versions, "version")
        )
    }

    pub(super) fn summary(&self, is_dry_run: bool) -> String {
        let (create, overwrite, keep) = if is_dry_run {
            ("would create", "overwrite", "keep")
        } else {
            ("created", "overwrote", "kept")
        };
        format!(
            "{create} {}, {overwrite} {}, {keep} {} ({} different from the dump)",
            text::count(self.created, "znode"),
            self.overwritten,
            self.kept,
            self.differing
        )
    }

    pub(super) fn json(&self, is_dry_run: bool, is_finished: bool) -> Value {
        json!({
            "dry_run": is_dry_run,
            "finished": is_finished,
            "created": self.created,
            "overwritten": self.overwritten,
            "kept": self.kept,
            "differing": self.differing,
            "reset_versions": self.reset_versions,
            "unreadable": self.unreadable.count,
            "stale_sequence_counters": self.stale_counters,
        })
    }

    pub(super) fn explain(&self) {
        if self.differing > 0 {
            note(
                "note: --dry-run lists the znodes that differ, and --overwrite replaces them, except for ephemerals",
            );
        }

        if self.parents > 0 {
            note(format_args!(
                "note: missing parents ({}) are not in the dump, and get no data and an open ACL",
                self.parents
            ));
        }

        if self.reserved > 0 {
            note(
                "note: /zookeeper belongs to the server, so the configuration and quotas are not loaded",
            );
        }

        if self.created + self.overwritten > 0 {
            note(
                "note: a load cannot restore zxids, times or ephemerals, so restart the subtree's clients. If they wrote \
                 after the moment of the dump, first read \"Restore a subtree\" in the handbook: sequence numbers \
                 may repeat, and ClickHouse then loses rows",
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::plan::implied;
    use super::*;

    fn created(path: &str, counter: i64) -> Totals {
        let record = DumpRecord {
            counter: Some(counter),
            is_implied: false,
            ..implied(path)
        };
        let mut totals = Totals::default();
        totals.count(&record, Action::Create);
        totals
    }

    #[test]
    fn one_znode_is_singular() {
        assert_eq!(
            created("/hello", 0).summary(false),
            "created 1 znode, overwrote 0, kept 0 (0 different from the dump)"
        );
    }
}

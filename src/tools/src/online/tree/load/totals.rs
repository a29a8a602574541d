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
    /// Whether a znode of the dump has had children, and so may hand out sequence numbers.
    has_counters: bool,
    /// Whether the dump has the znode below which a replicated table of ClickHouse numbers its
    /// inserts.
    has_clickhouse_table: bool,
}

impl Totals {
    pub(super) fn count(&mut self, record: &DumpRecord, action: Action) {
        self.has_counters |= record.counter > Some(0);
        self.has_clickhouse_table |= record.path.ends_with("/block_numbers");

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

        let mut summary = format!("{create} {}", text::count(self.created, "znode"));
        if self.overwritten > 0 {
            summary += &format!(", {overwrite} {}", self.overwritten);
        }
        if self.kept > 0 {
            summary += &format!(
                ", {keep} {} ({} different from the dump)",
                self.kept, self.differing
            );
        }
        summary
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
            note(self.note_about_clients());
        }
    }

    fn note_about_clients(&self) -> String {
        let mut text = "note: a load cannot restore zxids, times or ephemerals, so restart the subtree's clients".to_owned();
        if self.has_counters || self.has_clickhouse_table {
            text += ". If they wrote after the moment of the dump, first read \"Restore a subtree\" in the handbook: \
                     sequence numbers may repeat";
        }
        if self.has_clickhouse_table {
            text += ", and ClickHouse then loses rows";
        }
        text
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
    fn summary_names_only_what_has_happened() {
        let mut totals = created("/hello", 0);
        assert_eq!(totals.summary(false), "created 1 znode");

        totals.count(&implied("/a"), Action::Overwrite);
        totals.count(&implied("/b"), Action::KeepDiffering);
        assert_eq!(
            totals.summary(true),
            "would create 1 znode, overwrite 1, keep 1 (1 different from the dump)"
        );
    }

    #[test]
    fn note_warns_only_of_what_the_dump_has() {
        let note = |path, counter| created(path, counter).note_about_clients();
        assert!(note("/hello", 0).ends_with("restart the subtree's clients"));
        assert!(note("/queue", 3).ends_with("sequence numbers may repeat"));
        assert!(note("/table/block_numbers", 0).ends_with("ClickHouse then loses rows"));
    }
}

//! `ferrokeeper tree du`: the largest subtrees.

use std::cmp::Reverse;

use clap::{Args, ValueEnum};
use datatree::tree::Kind;
use serde::Serialize;
use serde_json::json;

use super::note;
use super::source::{Scope, Source, SourceArgs, WalkEntry, Znode, check_complete};
use crate::common::error::Result;
use crate::common::progress::Progress;
use crate::common::text;

#[derive(Debug, PartialEq, Args)]
pub struct DuArgs {
    /// Show subtrees down to this many levels below PATH
    #[arg(long, default_value_t = 1, value_name = "LEVELS")]
    max_depth: usize,
    /// What "largest" means
    #[arg(long, value_enum, default_value_t = Sort::Size)]
    sort: Sort,
    /// Show this many subtrees; 0 shows all
    #[arg(long, default_value_t = 20, value_name = "COUNT")]
    limit: usize,
    #[command(flatten)]
    pub(super) source: SourceArgs,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
enum Sort {
    #[default]
    Size,
    Znodes,
}

pub(super) fn run(arguments: &DuArgs, source: Source) -> Result<()> {
    let mut usage = Usage::new(arguments.max_depth, arguments.sort, arguments.limit);
    let scope = Scope {
        depth_max: usize::MAX,
        with_data: false,
    };
    let unreadable = source.walk(scope, Progress::new("reading znodes", 0), |entry| {
        if let WalkEntry::Znode(znode) = entry {
            usage.add(&znode);
        }
        Ok(())
    })?;
    usage.finish();

    let json = json!({
        "subtrees": usage.largest,
        "omitted": usage.omitted,
        "unreadable": unreadable,
    });
    let mut table = text::Table::new(&[">SIZE", ">ZNODES", ">EPHEMERALS", "PATH"]);
    for row in usage.largest {
        let znodes = row.znodes.to_string();
        let ephemerals = row.ephemerals.to_string();
        table.row(vec![text::bytes(row.bytes), znodes, ephemerals, row.path]);
    }

    let output = arguments.source.remote.output;
    let omitted = usage.omitted;
    output.print(table, json)?;
    if omitted > 0 && !output.is_json() {
        note(format!(
            "{omitted} smaller subtrees are not shown: raise --limit"
        ));
    }

    check_complete(unreadable)
}

#[derive(Debug, Default, Serialize)]
struct Subtree {
    path: String,
    /// The size of the paths and the data. Without the paths, a million empty znodes would seem to
    /// take no space.
    bytes: u64,
    data_bytes: u64,
    znodes: u64,
    ephemerals: u64,
}

/// Sums up znodes that arrive in pre-order, and keeps only the largest subtrees.
#[derive(Default)]
struct Usage {
    depth_max: usize,
    sort: Sort,
    limit: usize,
    /// The subtrees that contain the last znode, by depth.
    open: Vec<Subtree>,
    largest: Vec<Subtree>,
    omitted: usize,
}

impl Usage {
    fn new(depth_max: usize, sort: Sort, limit: usize) -> Usage {
        Usage {
            depth_max,
            sort,
            limit: if limit == 0 { usize::MAX } else { limit },
            ..Usage::default()
        }
    }

    fn add(&mut self, znode: &Znode) {
        if znode.depth <= self.depth_max {
            self.largest.extend(self.open.drain(znode.depth..));
            self.open.push(Subtree {
                path: znode.path.clone(),
                ..Subtree::default()
            });
        }

        let data_bytes = u64::try_from(znode.stat.data_length).unwrap_or(0);
        for subtree in &mut self.open {
            subtree.bytes += znode.path.len() as u64 + data_bytes;
            subtree.data_bytes += data_bytes;
            subtree.znodes += 1;
            subtree.ephemerals += u64::from(matches!(znode.kind, Kind::Ephemeral(_)));
        }

        if self.largest.len() / 2 > self.limit {
            self.prune();
        }
    }

    fn finish(&mut self) {
        self.largest.append(&mut self.open);
        self.prune();
    }

    fn prune(&mut self) {
        let size = |subtree: &Subtree| match self.sort {
            Sort::Size => Reverse(subtree.bytes),
            Sort::Znodes => Reverse(subtree.znodes),
        };
        self.largest
            .sort_unstable_by(|a, b| (size(a), &a.path).cmp(&(size(b), &b.path)));
        self.omitted += self.largest.len().saturating_sub(self.limit);
        self.largest.truncate(self.limit);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn largest(depth: usize, sort: Sort, limit: usize) -> (String, usize) {
        let mut usage = Usage::new(depth, sort, limit);
        for (path, bytes) in [
            ("/", 0),
            ("/a", 0),
            ("/a/x", 1),
            ("/a/y", 2),
            ("/b", 100),
            ("/c", 0),
            ("/d", 0),
        ] {
            usage.add(&Znode::example(path, bytes));
        }
        usage.finish();
        let row = |row: &Subtree| format!("{} {} {};", row.path, row.znodes, row.bytes);
        (usage.largest.iter().map(row).collect(), usage.omitted)
    }

    #[test]
    fn subtrees_include_znodes_below_the_depth() {
        assert_eq!(
            largest(1, Sort::Size, 3),
            ("/ 7 120;/b 1 102;/a 3 13;".into(), 2)
        );
        assert_eq!(largest(1, Sort::Znodes, 2), ("/ 7 120;/a 3 13;".into(), 3));
        assert_eq!(largest(0, Sort::Size, 9), ("/ 7 120;".into(), 0));
        assert_eq!(largest(2, Sort::Size, 1), ("/ 7 120;".into(), 6));
    }
}

//! Reads the znodes of a subtree as a stream, from a server or from a backup: in pre-order,
//! siblings sorted by name.

use std::collections::HashMap;
use std::path::PathBuf;

use base::ids::Zxid;
use base::time::WallTime;
use clap::Args;
use client::Client;
use config::Config;
use datatree::tree::{Kind, Tree, acl};
use proto::{Acl, Stat};

use super::numbers::Number;
use super::{Warnings, incomplete, live, note};
use crate::common::arguments::Environment;
use crate::common::error::{Error, Result, bail};
use crate::common::progress::Progress;
use crate::common::remote::RemoteArgs;
use crate::common::text;
use crate::common::time;
use crate::files::common::data::{self, QuarantineArgs};
use crate::files::common::locate::Files;
use crate::files::common::owner::become_reader;
use crate::files::history;
use crate::files::restore::{self, Target};

#[derive(Debug, PartialEq, Args)]
pub struct SourceArgs {
    /// The top of the subtree
    #[arg(default_value = "/", value_parser = super::path)]
    path: String,
    /// Read the backup in this directory, or the files of the server with this configuration file.
    /// Needs memory for the whole tree. With --time, --zxid or --before, by default the server in
    /// this directory or container
    #[arg(long, value_name = "DIR|FILE")]
    from: Option<PathBuf>,
    /// Read the backup or the files as of this time: 2026-11-21T15:04:05, or 15m, 2h, 3d ago. By
    /// default, the end
    #[arg(long, value_parser = time::parse, conflicts_with = "zxid")]
    time: Option<WallTime>,
    /// Read the backup or the files as of this transaction, and including it: 0x100000007
    #[arg(long, value_parser = crate::common::arguments::zxid)]
    zxid: Option<Zxid>,
    /// Read the backup or the files as of just before this transaction, such as the first delete
    #[arg(long, value_name = "ZXID", value_parser = crate::common::arguments::zxid, conflicts_with_all = ["zxid", "time"])]
    before: Option<Zxid>,
    #[command(flatten)]
    quarantine: QuarantineArgs,
    #[command(flatten)]
    pub(super) remote: RemoteArgs,
}

impl SourceArgs {
    pub(super) fn open(&self, environment: &Environment) -> Result<Source> {
        let target = Target::of(self.zxid, self.before, self.time);
        let (origin, logs) = match self.files(target, environment)? {
            Some(Files::Server(config)) => {
                let config = self.quarantine.redirect(&become_reader(*config)?);
                let tree = read_files(&config, target)?;
                (Origin::InMemory(Box::new(tree)), Some(config.data_log_dir))
            }
            Some(Files::Other(_)) if self.quarantine.name.is_some() => {
                return Err(Error::wrong("--quarantine needs --from zoo.cfg"));
            }
            Some(Files::Other(dir)) => {
                let bare = Tree::bare(false).without_digest();
                let tree = restore::in_memory(&dir, target, bare)?;
                (Origin::InMemory(Box::new(tree)), Some(dir))
            }
            None => (
                Origin::Server(self.remote.open(environment)?.session()?),
                None,
            ),
        };

        Ok(Source {
            top: self.path.clone(),
            origin,
            later_logs: logs.filter(|_| !matches!(target, Target::End)),
        })
    }

    /// Finds the files to read. Returns `None` for a live server.
    fn files(&self, target: Target, environment: &Environment) -> Result<Option<Files>> {
        if self.from.is_none() && target == Target::End && self.quarantine.name.is_none() {
            return Ok(None);
        }

        Files::find(
            self.from.as_deref(),
            self.remote.named_server(),
            environment,
        )
        .map(Some)
    }
}

fn read_files(config: &Config, target: Target) -> Result<Tree> {
    let zxid = match target {
        Target::End => return data::last_tree(&data::open(config)?),
        Target::Zxid(zxid) => zxid,
        Target::Before(zxid) => history::zxid_before(config, zxid)?,
        Target::Time(time) => history::zxid_at(config, time)?,
    };
    let _progress = Progress::new("reading the tree", 0);
    Ok(storage::tree_at(&server::storage_config(config), zxid)?)
}

pub(super) struct Source {
    pub top: String,
    origin: Origin,
    /// The directory with the logs, if they may go on after the moment of the stream.
    later_logs: Option<PathBuf>,
}

enum Origin {
    Server(Client),
    InMemory(Box<Tree>),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Znode {
    pub path: String,
    /// 0 for the top of the subtree.
    pub depth: usize,
    pub stat: Stat,
    /// A Java server shows containers and TTL znodes as persistent.
    pub kind: Kind,
    pub acl: Vec<Acl<'static>>,
    /// `None` for null data, and without [`Scope::with_data`].
    pub data: Option<Vec<u8>>,
}

pub(super) enum WalkEntry {
    Znode(Box<Znode>),
    /// The path of a znode whose ACL hides the znode and its descendants.
    Unreadable(String),
}

#[derive(Clone, Copy)]
pub(super) struct Scope {
    pub depth_max: usize,
    pub with_data: bool,
}

pub(super) type Visit<'a> = &'a mut dyn FnMut(WalkEntry) -> Result<()>;

/// Fails with the exit code for an incomplete result if [`Source::walk`] has found unreadable
/// znodes.
pub(super) fn check_complete(unreadable: u64) -> Result<()> {
    match unreadable {
        0 => Ok(()),
        count => Err(incomplete(format!(
            "incomplete: {} and all descendants could not be read. Add --auth, or read a backup with --from",
            text::count(count, "znode")
        ))),
    }
}

impl Source {
    /// The zxid at which the stream is exact. A server's tree may change during the walk.
    pub(crate) fn zxid(&self) -> Option<Zxid> {
        match &self.origin {
            Origin::Server(_) => None,
            Origin::InMemory(tree) => Some(tree.applied_zxid()),
        }
    }

    /// The first unused sequence number of each znode that has given out numbers after the moment
    /// of the stream.
    ///
    /// A log that cannot be read only causes a warning, because that damage may be the reason for
    /// the earlier moment.
    pub(crate) fn later_counters(&self) -> HashMap<String, u32> {
        let mut counters = HashMap::new();
        let (Origin::InMemory(tree), Some(dir)) = (&self.origin, &self.later_logs) else {
            return counters;
        };

        let _progress = Progress::new("reading the later log", 0);
        let record = |parent: &str, number: u32| {
            let stat = tree.find(parent).map(|id| tree.stat(tree.node(id)));
            if stat.is_some_and(|stat| i64::from(number) >= Number::Counter.of(&stat)) {
                let next = counters.entry(parent.to_owned()).or_default();
                *next = u32::max(*next, number + 1);
            }
        };

        if let Err(error) = history::sequence_numbers(dir, &self.top, tree.applied_zxid(), record) {
            note(format_args!(
                "warning: sequence numbers may repeat after a load, because the later log cannot be read: {error}"
            ));
        }
        counters
    }

    /// Visits the subtree in pre-order, and fails if the top does not exist. Returns the number of
    /// unreadable znodes.
    pub(crate) fn walk(
        &self,
        scope: Scope,
        progress: Progress,
        mut visit: impl FnMut(WalkEntry) -> Result<()>,
    ) -> Result<u64> {
        let mut unreadable = Warnings::default();
        let mut exists = false;
        let mut visit = |entry: WalkEntry| {
            exists = true;
            progress.add(1);
            if let WalkEntry::Unreadable(path) = &entry {
                unreadable.add(format_args!("no permission to read {path}"));
            }
            visit(entry)
        };

        match &self.origin {
            Origin::Server(client) => live::walk(client, &self.top, scope, &mut visit)?,
            Origin::InMemory(tree) => walk_tree(tree, &self.top, scope, &mut visit)?,
        }

        let top = &self.top;
        match self.zxid() {
            _ if exists => Ok(unreadable.count),
            None => bail!("{top} does not exist"),
            Some(zxid) => bail!(
                "{top} does not exist in the backup or the files at zxid {zxid}. Choose another moment: \
                 `ferrokeeper history [DIR|FILE] --path {top}` shows when the znode was created and deleted, and \
                 --before takes the zxid of the accident's first delete"
            ),
        }
    }
}

fn walk_tree(tree: &Tree, top: &str, scope: Scope, visit: Visit<'_>) -> Result<()> {
    let mut stack = Vec::from_iter(tree.find(top).map(|id| (id, 0)));
    while let Some((id, depth)) = stack.pop() {
        let node = tree.node(id);
        // A backup does not say whether its server had TTL znodes enabled.
        let kind = Kind::of(node.owner, Kind::is_ttl(node.owner));
        let mut stat = tree.stat(node);
        if let Kind::Ttl(_) = kind {
            stat.ephemeral_owner = 0;
        }

        let acl = tree.acl(node).iter();
        visit(WalkEntry::Znode(Box::new(Znode {
            path: if depth == 0 {
                top.to_owned()
            } else {
                tree.path_of(id)
            },
            depth,
            stat,
            kind,
            acl: acl.map(|entry| acl::to_wire(entry).into_owned()).collect(),
            data: node.data().filter(|_| scope.with_data).map(<[u8]>::to_vec),
        })))?;

        if depth < scope.depth_max {
            let first = stack.len();
            stack.extend(tree.children(id).map(|(child, _)| (child, depth + 1)));
            stack[first..].sort_unstable_by_key(|(id, _)| std::cmp::Reverse(tree.node(*id).name()));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    impl Znode {
        /// A persistent znode in a walk from the root.
        pub(crate) fn example(path: &str, data_length: i32) -> Znode {
            Znode {
                path: path.to_owned(),
                depth: path.trim_end_matches('/').matches('/').count(),
                stat: Stat {
                    data_length,
                    ..Stat::default()
                },
                kind: Kind::Persistent,
                acl: client::acl::open(),
                data: None,
            }
        }
    }
}

//! `ferrokeeper tree find`: the znodes that meet some conditions.

use std::io::Write;

use base::ids::SessionId;
use base::time::WallTime;
use clap::Args;
use client::shell::print::stat_json;
use datatree::auth::perm;
use datatree::tree::acl;
use proto::Acl;
use serde_json::json;

use super::source::{Scope, Source, SourceArgs, WalkEntry, Znode, check_complete};
use crate::common::error::Result;
use crate::common::output::stdout;
use crate::common::progress::Progress;
use crate::common::{text, time};

#[derive(Debug, PartialEq, Args)]
pub struct FindArgs {
    #[command(flatten)]
    filter: Filter,
    /// Search only this many levels below PATH
    #[arg(long, value_name = "LEVELS")]
    max_depth: Option<usize>,
    /// Also show the size of the data, the number of children, the time of the last change, and the
    /// owning session
    #[arg(long, short)]
    long: bool,
    #[command(flatten)]
    pub(super) source: SourceArgs,
}

#[derive(Debug, Default, PartialEq, Args)]
struct Filter {
    /// The last part of the path matches this pattern, with * and ?
    #[arg(long, value_name = "PATTERN", value_parser = pattern)]
    name: Option<String>,
    /// The data has at least this size: 500, 100k, 1m
    #[arg(long, value_name = "BYTES", value_parser = size)]
    min_size: Option<u64>,
    /// The znode has at least this many children
    #[arg(long, value_name = "COUNT")]
    min_children: Option<u32>,
    /// The data was last written before this time: 2026-11-21T15:04:05, or 15m, 2h, 3d ago
    #[arg(long, value_name = "TIME", value_parser = time::parse)]
    older: Option<WallTime>,
    /// The data was last written at or after this time
    #[arg(long, value_name = "TIME", value_parser = time::parse)]
    newer: Option<WallTime>,
    /// The znode is ephemeral
    #[arg(long)]
    ephemeral: bool,
    /// The znode is an ephemeral of this session: 0x100000abcdef0000
    #[arg(long, value_name = "SESSION", value_parser = crate::common::arguments::session)]
    owner: Option<SessionId>,
    /// The ACL lets everybody read or change the znode. --open=r asks only for reading, --open=cdwa
    /// only for changing
    #[arg(long, value_name = "PERMISSIONS", value_parser = permissions)]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "cdrwa")]
    open: Option<i32>,
}

fn pattern(text: &str) -> Result<String, &'static str> {
    if text.contains('/') {
        return Err("a name contains no slash: give the parent as PATH");
    }
    Ok(text.to_owned())
}

fn size(text: &str) -> Result<u64, &'static str> {
    config::values::size_bytes(text).ok_or("write a size as 500, 100k or 1m")
}

fn permissions(letters: &str) -> Result<i32, &'static str> {
    let add = |all, letter| Some(all | perm::of_letter(letter)?);
    let all = letters.chars().try_fold(0, add).filter(|all| *all != 0);
    all.ok_or("write permissions with the letters cdrwa")
}

pub(super) fn run(arguments: &FindArgs, source: Source) -> Result<()> {
    let scope = Scope {
        depth_max: arguments.max_depth.unwrap_or(usize::MAX),
        with_data: false,
    };

    let is_json = arguments.source.remote.output.is_json();
    // Line-buffered, because matches may be minutes apart.
    let mut out = stdout();
    if arguments.long && !is_json {
        let headings = row(["DATA", "CHILDREN", "MODIFIED", "EPHEMERAL OWNER", "PATH"]);
        writeln!(out, "{headings}")?;
    }

    let progress = Progress::beside_output("reading znodes", 0);
    let unreadable = source.walk(scope, progress, |entry| match entry {
        WalkEntry::Znode(znode) if arguments.filter.matches(&znode) => {
            Ok(writeln!(out, "{}", line(&znode, is_json, arguments.long))?)
        }
        _ => Ok(()),
    })?;
    check_complete(unreadable)
}

fn line(Znode { path, stat, .. }: &Znode, is_json: bool, is_long: bool) -> String {
    if is_json {
        return json!({ "path": path, "stat": stat_json(stat) }).to_string();
    }

    let path = text::escaped(path);
    if !is_long {
        return path;
    }

    let owner = match stat.ephemeral_owner {
        0 => "-".to_owned(),
        session => format!("0x{session:x}"),
    };
    let size = text::bytes(stat.data_length as u64);
    let children = stat.num_children.to_string();
    let time = WallTime::from_millis(stat.mtime).to_string();
    row([&size, &children, &time, &owner, &path])
}

/// Formats one row of `--long`. The widths are fixed, because rows are printed as they are found.
fn row([size, children, time, owner, path]: [&str; 5]) -> String {
    format!("{size:>8}  {children:>8}  {time:<28}  {owner:<18}  {path}")
}

impl Filter {
    fn matches(
        &self,
        Znode {
            path, stat, acl, ..
        }: &Znode,
    ) -> bool {
        let (_, name) = client::path::split(path);
        let size = stat.data_length as u64;
        let children = stat.num_children as u32;
        let mtime = WallTime::from_millis(stat.mtime);

        glob_matches(self.name.as_deref().unwrap_or("*"), name)
            && self.min_size.is_none_or(|min| size >= min)
            && self.min_children.is_none_or(|min| children >= min)
            && self.older.is_none_or(|time| mtime < time)
            && self.newer.is_none_or(|time| mtime >= time)
            && (!self.ephemeral || stat.ephemeral_owner != 0)
            && self.owner.is_none_or(|id| stat.ephemeral_owner == id.0)
            && self.open.is_none_or(|perms| is_open(acl, perms))
    }
}

/// Whether everybody has one of these permissions. An empty ACL allows everything.
fn is_open(entries: &[Acl<'_>], perms: i32) -> bool {
    let grants = |entry: &Acl<'_>| entry.perms & perms != 0 && acl::from_wire(entry).is_public();
    entries.is_empty() || entries.iter().any(grants)
}

/// Whether the name matches a pattern with `*` and `?`. Backtracks only to the last `*`, so the
/// time is at most the product of the lengths.
fn glob_matches(pattern: &str, name: &str) -> bool {
    let mut pattern = pattern.chars();
    let mut name = name.chars();
    let mut last_star = None;
    loop {
        let wanted = pattern.next();
        if wanted == Some('*') {
            last_star = Some((pattern.clone(), name.clone()));
            continue;
        }

        match (wanted, name.next()) {
            (None, None) => return true,
            (Some(wanted), Some(found)) if wanted == '?' || wanted == found => {}
            _ => {
                let Some((after_star, rest)) = &mut last_star else {
                    return false;
                };
                if rest.next().is_none() {
                    return false;
                }
                pattern = after_star.clone();
                name = rest.clone();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_match_whole_names() {
        for (pattern, name) in [
            ("*", ""),
            ("a*", "a"),
            ("*-?", "x-y-ä"),
            ("a*b*c", "abbcbc"),
        ] {
            assert!(glob_matches(pattern, name), "{pattern} {name}");
        }
        for (pattern, name) in [
            ("a", "ab"),
            ("b", "ab"),
            ("?", ""),
            ("a*b", "abc"),
            ("", "a"),
        ] {
            assert!(!glob_matches(pattern, name), "{pattern} {name}");
        }
    }

    #[test]
    fn all_conditions_must_hold() {
        let mut znode = Znode::example("/locks/lock-1", 10);
        znode.stat.mtime = 500;
        let filter = |older| Filter {
            name: Some("lock-*".to_owned()),
            min_size: Some(10),
            older: Some(WallTime::from_millis(older)),
            ..Filter::default()
        };
        assert!(filter(501).matches(&znode));
        assert!(!filter(500).matches(&znode));
    }
}

//! `--voters`: the smaller membership, and the configuration files for it.

use std::os::unix::fs::{MetadataExt, chown};
use std::path::Path;
use std::{fs, io};

use base::atomic_file;
use base::ids::{ServerId, Zxid};
use config::dynamic::{self, DynamicFiles};
use config::{Config, properties};
use proto::membership::{Membership, Role, ServerLine};

use crate::error::{Error, Result};

/// These members as voters of equal weight, and no others.
pub(super) fn shrink(config: &Config, voters: &[ServerId]) -> Result<Membership> {
    let mut kept = Membership {
        version: config.membership.version,
        ..Membership::default()
    };
    for id in voters {
        let own = config.own_line().filter(|own| own.id == *id);
        let line = config.membership.servers.get(id).or(own).cloned();
        let line = line.ok_or_else(|| format!("--voters: server {id} is not a member"))?;
        let role = Role::Participant;
        kept.servers.insert(*id, ServerLine { role, ..line });
    }
    Ok(kept)
}

/// Makes `members` the committed membership of the stopped server, and discards a proposed one.
pub(super) fn write(config: &Config, id: ServerId, members: &Membership) -> Result<()> {
    let path = config.source.path.as_deref();
    let path = path.ok_or_else(|| Error::failed("--voters needs a configuration file"))?;
    let is_sole_voter = members.servers.len() == 1 && config.standalone_enabled;
    keeping_the_owner(path, || replace(config, path, id, members, is_sole_voter)).map_err(|e| {
        let setting = if is_sole_voter {
            "\nstandaloneEnabled=false"
        } else {
            ""
        };
        Error::failed(format!(
            "the data is ready, but {} cannot be changed: {e}. Before you start this server, replace its list of \
             members by these lines:\n{}{setting}",
            path.display(),
            dynamic::committed_text(members)
        ))
    })
}

fn replace(
    config: &Config,
    path: &Path,
    id: ServerId,
    members: &Membership,
    is_sole_voter: bool,
) -> io::Result<()> {
    let is_in_data_dir = dynamic::newest_in_data_dir(&config.data_dir).is_some();
    let is_dynamic = is_in_data_dir || members.version != Zxid::ZERO;
    let mut text = fs::read(path)?;
    let backup = path.with_added_extension("before-recovery");
    let is_writable = atomic_file::replace_as(&backup, &text, path).is_ok()
        && DynamicFiles::new(path, id).try_to_replace().is_ok();
    if is_sole_voter {
        // A standalone server would refuse the data, and could not grow by reconfiguration.
        text.extend(b"\nstandaloneEnabled=false\n");
        atomic_file::replace_as(path, &text, path)?;
    }
    if !is_dynamic {
        let entries = properties::parse(&text).map_err(io::Error::other)?;
        let text = dynamic::with_members(&entries, members);
        return atomic_file::replace_as(path, text.as_bytes(), path);
    }
    let files = if is_writable && !is_in_data_dir {
        DynamicFiles::new(path, id)
    } else {
        DynamicFiles::in_data_dir(&config.data_dir, id)
    };
    files.write_committed(members, members.version, None)
}

/// A file that root replaces belongs to root, and the server's user may then be unable to read the file.
fn keeping_the_owner(path: &Path, replace: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
    let before = fs::metadata(path)?;
    let replaced = replace();
    // Only root may do this, and only root needs to.
    let _ = chown(path, Some(before.uid()), Some(before.gid()));
    replaced
}

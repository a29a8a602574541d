//! `--voters`: the smaller membership, and the configuration files for it.

use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::{fs, io};

use base::atomic_file;
use base::ids::{ServerId, Zxid};
use config::dynamic::{self, DynamicFiles};
use config::{Config, properties};
use nix::unistd::{AccessFlags, access, geteuid};
use proto::membership::{Membership, Role, ServerLine};

use crate::common::error::{Error, Result};
use crate::files::common::owner::as_root;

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
    replace(config, path, id, members, is_sole_voter).map_err(|e| {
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
) -> Result<()> {
    let is_in_data_dir = dynamic::newest_in_data_dir(&config.data_dir).is_some();
    let is_dynamic = is_in_data_dir || members.version != Zxid::ZERO;
    let beside = DynamicFiles::new(path, id);

    let has_members = with_rights_for(path, || {
        let mut text = fs::read(path)?;
        let backup = path.with_added_extension("before-recovery");
        let is_writable = atomic_file::replace_as(&backup, &text, path).is_ok()
            && beside.try_to_replace().is_ok();

        if is_sole_voter {
            // A standalone server would refuse the data, and could not grow by reconfiguration.
            text.extend(b"\nstandaloneEnabled=false\n");
            atomic_file::replace_as(path, &text, path)?;
        }

        if !is_dynamic {
            let entries = properties::parse(&text).map_err(io::Error::other)?;
            let text = dynamic::with_members(&entries, members);
            atomic_file::replace_as(path, text.as_bytes(), path)?;
        } else if is_writable && !is_in_data_dir {
            beside.write_committed(members, members.version, None)?;
        } else {
            return Ok(false);
        }
        Ok(true)
    })?;

    if !has_members {
        let files = DynamicFiles::in_data_dir(&config.data_dir, id);
        files.write_committed(members, members.version, None)?;
    }
    Ok(())
}

/// Runs `edit` as the server's user if that user could put links beside zoo.cfg, and otherwise as root.
fn with_rights_for<T>(zoo_cfg: &Path, edit: impl FnOnce() -> Result<T>) -> Result<T> {
    let dir = zoo_cfg.with_file_name(".");
    let owner = as_root(|| Ok(dir.metadata()?.uid()))?;
    if owner == geteuid().as_raw() || access(&dir, AccessFlags::W_OK).is_ok() {
        edit()
    } else {
        as_root(edit)
    }
}

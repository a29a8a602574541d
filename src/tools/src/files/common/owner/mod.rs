//! Makes a tool that root has started act as the owner of the files that it works on.
//!
//! The server's user controls every name in its directories, so a symbolic link there could lead
//! root to any file. As that user, a tool can do no more than the server can, and its new files
//! belong to the server whatever the umask is. Only `as_root` returns to root's rights: for
//! backups, credentials and root's own configuration.
//!
//! Java's tools stay root.

mod access;
mod choice;
mod user;

use std::path::{Path, PathBuf};

use access::Access;
use choice::{Choice, Evidence};
use config::Config;
use nix::unistd::geteuid;
pub use user::User;

use crate::common::error::{Error, Result, bail};
use crate::common::progress::note;

/// The user as whom some directories are accessed. The default never changes the user.
#[derive(Default)]
pub struct Owner(Option<User>);

/// Becomes the owner of a server's data for the rest of the process, in order to read the data.
pub(crate) fn become_reader(config: Config) -> Result<Config> {
    let (owner, config) = Owner::of_server(config)?;
    owner.assume().map(|()| config)
}

/// Like [`become_reader`], in order to change the data. Fails at once if that user could not finish
/// the job.
pub(crate) fn become_writer(config: Config) -> Result<Config> {
    let (owner, config) = Owner::find_for_server(config, Access::Write)?;
    owner.assume().map(|()| config)
}

/// Runs `work` as root, if root has started the tool.
pub(crate) fn as_root<T>(work: impl FnOnce() -> Result<T>) -> Result<T> {
    let was_root = platform::users::was_root();
    Owner(was_root.then_some(User::ROOT)).run(work)
}

impl Owner {
    /// Finds the owner of the existing files in data directories, or in a backup. Also returns the
    /// paths by which that owner reaches the directories.
    pub fn of<const N: usize>(dirs: [PathBuf; N]) -> Result<(Owner, [PathBuf; N])> {
        Owner::find(dirs, Access::Read)
    }

    /// Like [`Owner::of`], for the directories in a configuration.
    pub(crate) fn of_server(config: Config) -> Result<(Owner, Config)> {
        Owner::find_for_server(config, Access::Read)
    }

    /// Becomes the owner for the rest of the process.
    pub fn assume(&self) -> Result<()> {
        let assumed = self.0.as_ref().map_or(Ok(()), User::assume);
        assumed.map_err(cannot_change_user)
    }

    /// Runs `work` as the owner.
    pub(crate) fn run<T>(&self, work: impl FnOnce() -> Result<T>) -> Result<T> {
        match &self.0 {
            Some(user) => user.run(work).map_err(cannot_change_user)?,
            None => work(),
        }
    }

    fn find_for_server(mut config: Config, access: Access) -> Result<(Owner, Config)> {
        let (owner, dirs) = Owner::find([config.data_dir, config.data_log_dir], access)?;
        [config.data_dir, config.data_log_dir] = dirs;
        Ok((owner, config))
    }

    /// Finds the user as whom to access `dirs`, and the paths by which that user reaches them. A
    /// process that is not root's keeps its user.
    fn find<const N: usize>(
        mut dirs: [PathBuf; N],
        access: Access,
    ) -> Result<(Owner, [PathBuf; N])> {
        if !geteuid().is_root() {
            return Ok((Owner::default(), dirs));
        }

        let evidence = dirs.iter().flat_map(|dir| Evidence::collect(dir));
        let user = |found: &Evidence| User::owning(found.uid, found.gid);
        match choice::choose(evidence, access, |found| user(found).run(|| ()).is_ok()) {
            Choice::StayRoot => Ok((Owner(Some(User::ROOT)), dirs)),
            Choice::Refuse(Evidence { path, uid, .. }) => bail!(
                "{} belongs to user {uid}, and this process may not change its user. Run the command as user {uid}",
                path.display()
            ),
            Choice::RefuseLink(Evidence { path, uid, .. }) => bail!(
                "the link {path} belongs to user {uid}, and leads to another user's files. If that is intended, run \
                 `chown -h 0 {path}`",
                path = path.display()
            ),
            Choice::Become(found) => {
                let user = user(&found);
                // Equal paths must stay equal.
                for same in dirs.chunk_by_mut(|a, b| a == b) {
                    same.fill(reach(&user, &same[0], access)?);
                }
                Ok((Owner(Some(user)), dirs))
            }
        }
    }
}

/// Returns a path by which `user` reaches `dir`, and reports a file that is closed to that user, as
/// after `sudo cp`.
fn reach(user: &User, dir: &Path, access: Access) -> Result<PathBuf> {
    let reachable = access::reachable_path(user, dir)?;

    if let Some(closed) = user.run(|| access.first_denied(&reachable))? {
        let uid = user.uid;
        let text = format!(
            "this command acts as user {uid}, the owner of the data, who lacks permissions for {}. Give the files \
             to that user: `chown -R {uid} {}`, or to root if the server runs as root",
            closed.display(),
            dir.display()
        );
        match access {
            Access::Read => note(format!("warning: {text}")),
            Access::Write => bail!("{text}. Nothing was changed"),
        }
    }

    Ok(reachable)
}

fn cannot_change_user(error: std::io::Error) -> Error {
    Error::failed(format!(
        "cannot change the user: {error}. Run the command as the owner of the data"
    ))
}

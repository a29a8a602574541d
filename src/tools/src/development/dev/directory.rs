//! Manages the directories of `dev`: the temporary one, which disappears even if `dev` gets
//! SIGKILL, and `--data-dir`, which stays.
//!
//! A child process, `dev --janitor`, creates the temporary directory, reads a pipe to its end, and
//! deletes the directory. `dev` and all members hold the pipe open, so the end comes when nobody
//! can write another file.

use std::env;
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, Write};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::MetadataExt;
use std::os::unix::process::CommandExt;
use std::path::{self, Path, PathBuf};
use std::process::{Child, Command, Stdio};

use nix::unistd::{geteuid, mkdtemp};
use platform::signals::{self, Signal};

use crate::common::error::{Result, bail, in_file};
use crate::common::output::print_line;

const PREFIX: &str = "ferrokeeper-dev-";
/// Contains the control URL, and is locked while `dev` runs.
const CONTROL_FILE: &str = "control";

pub(super) struct Directory {
    /// Has the members' data and logs.
    pub path: PathBuf,
    temporary: PathBuf,
    janitor: Child,
    locks: Vec<File>,
}

impl Directory {
    /// Starts the janitor, and waits until the janitor has created the temporary directory.
    /// `errors` is the janitor's stderr.
    pub(super) fn create(errors: Stdio) -> Result<Directory> {
        let (reader, writer) = io::pipe()?;
        // In a group of its own, because test runners kill whole groups.
        let janitor = Command::new(env::current_exe()?)
            .args(["dev", "--janitor"])
            .process_group(0)
            .stdin(Stdio::piped())
            .stdout(writer)
            .stderr(errors)
            .spawn()?;

        let Some(line) = BufReader::new(reader).lines().next() else {
            bail!("cannot create a temporary directory: set TMPDIR to a writable one");
        };
        let temporary = PathBuf::from(line?);

        Ok(Directory {
            path: temporary.clone(),
            temporary,
            janitor,
            locks: Vec::new(),
        })
    }

    /// Uses `path` for the members' data. An earlier run may have left data there.
    pub(super) fn keep_data_in(&mut self, path: &Path, members: u16) -> Result<()> {
        fs::create_dir_all(path).map_err(in_file(path))?;
        self.path = path::absolute(path)?;

        let name = path.display();
        let lock = File::open(path).map_err(in_file(path))?;
        if let Err(fs::TryLockError::WouldBlock) = lock.try_lock() {
            bail!("another `dev` uses {name}: run `ferrokeeper dev stop`, or change --data-dir");
        }
        self.locks.push(lock);

        // Other members could form a quorum that lacks acknowledged writes.
        let earlier = (1..).take_while(|id| self.home(*id).join("myid").exists());
        match earlier.last() {
            Some(earlier) if earlier != members => {
                bail!(
                    "{name} has another ensemble's data: pass --members {earlier}, or change --data-dir"
                )
            }
            _ => Ok(()),
        }
    }

    pub(super) fn home(&self, member_id: u16) -> PathBuf {
        self.path.join(member_id.to_string())
    }

    /// Duplicates the write end of the janitor's pipe. The temporary directory stays for as long as
    /// this descriptor is open.
    pub(super) fn pin(&self) -> io::Result<OwnedFd> {
        let pipe = self.janitor.stdin.as_ref().expect("stdin is piped");
        pipe.as_fd().try_clone_to_owned()
    }

    /// Writes the control URL to a locked file, where [`find_control_url`] finds the URL.
    pub(super) fn publish_control_url(&mut self, url: &str) -> io::Result<()> {
        let mut file = File::create(self.temporary.join(CONTROL_FILE))?;
        file.write_all(url.as_bytes())?;
        file.lock()?;
        self.locks.push(file);
        Ok(())
    }

    /// Releases the locks, and waits until the temporary directory is gone. So drop the members
    /// first.
    pub(super) fn release(&mut self) {
        self.locks.clear();
        // Closes the pipe first.
        let _ = self.janitor.wait();
    }
}

impl Drop for Directory {
    fn drop(&mut self) {
        self.release();
    }
}

pub(super) fn open_log(path: &Path) -> Result<File> {
    let file = File::options().create(true).append(true).open(path);
    file.map_err(in_file(path))
}

/// Runs the janitor: creates the temporary directory, prints the path, and deletes the directory
/// once stdin ends.
pub(super) fn run_janitor() -> Result<()> {
    for ignored in [Signal::SIGHUP, Signal::SIGINT, Signal::SIGTERM] {
        signals::ignore(ignored);
    }

    let template = path::absolute(env::temp_dir().join(format!("{PREFIX}XXXXXX")))?;
    let path = mkdtemp(&template).map_err(in_file(&template))?;

    // An error means that `dev` has ended already.
    let _ = print_line(path.display());
    let _ = io::copy(&mut io::stdin(), &mut io::sink());
    fs::remove_dir_all(&path).map_err(in_file(&path))
}

/// The control URL of this user's only running `dev`.
pub(super) fn find_control_url() -> Result<String> {
    let parent = env::temp_dir();
    let entries = fs::read_dir(&parent).map_err(in_file(&parent))?;
    let urls: Vec<String> = entries.flatten().filter_map(control_url).collect();
    match &urls[..] {
        [url] => Ok(url.clone()),
        [] => bail!("no `ferrokeeper dev` is running: start one, or name its URL with --control"),
        _ => bail!("several are running: set --control or FERROKEEPER_DEV to one of {urls:?}"),
    }
}

fn control_url(entry: fs::DirEntry) -> Option<String> {
    let is_dev = entry.file_name().to_str()?.starts_with(PREFIX);
    if !is_dev || entry.metadata().ok()?.uid() != geteuid().as_raw() {
        return None;
    }

    let file = File::open(entry.path().join(CONTROL_FILE)).ok()?;
    let is_running = file.try_lock_shared().is_err();
    let url = io::read_to_string(file).ok()?;
    is_running.then_some(url)
}

//! Starts child processes that end with this process, even if it gets SIGKILL.

use std::io;
use std::mem::MaybeUninit;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};

use nix::errno::Errno;

/// A command whose processes are killed when this process ends, even if they are frozen. On Linux
/// that already happens when the thread ends that has started them.
pub struct TiedCommand(Command);

/// A process of a [`TiedCommand`]. Drop this as soon as the process has been waited for.
pub struct TiedChild {
    pub process: Child,
    _watchdog: Option<Watchdog>,
}

impl TiedCommand {
    /// Makes the kernel kill the command's processes when their parent ends. A child whose parent
    /// has ended before that request took effect does not start.
    #[cfg(linux)]
    pub fn new(mut command: Command) -> TiedCommand {
        let parent = std::process::id();
        let die_with_parent = move || {
            nix::sys::prctl::set_pdeathsig(nix::sys::signal::Signal::SIGKILL)?;
            if std::os::unix::process::parent_id() != parent {
                return Err(io::ErrorKind::NotFound.into());
            }
            Ok(())
        };
        // SAFETY: the closure only makes system calls, and does not allocate.
        unsafe { command.pre_exec(die_with_parent) };
        TiedCommand(command)
    }

    #[cfg(not(linux))]
    pub fn new(command: Command) -> TiedCommand {
        TiedCommand(command)
    }

    /// Starts a process. The portable implementation also starts a watchdog for the process.
    pub fn spawn(&mut self) -> io::Result<TiedChild> {
        let mut process = self.0.spawn()?;
        let watchdog = crate::IS_PORTABLE.then(|| Watchdog::start(process.id()));
        let watchdog = watchdog
            .transpose()
            .inspect_err(|_| kill_and_reap(&mut process))?;
        Ok(TiedChild {
            process,
            _watchdog: watchdog,
        })
    }
}

impl TiedChild {
    /// Blocks until all threads of the process have stopped or ended. Does not reap the process.
    pub fn wait_until_stopped(&self) -> io::Result<()> {
        let flags = libc::WSTOPPED | libc::WEXITED | libc::WNOWAIT;
        let mut info = MaybeUninit::zeroed();
        // SAFETY: `waitid` only writes the given struct.
        let result =
            unsafe { libc::waitid(libc::P_PID, self.process.id(), info.as_mut_ptr(), flags) };
        Ok(Errno::result(result).map(drop)?)
    }
}

/// A shell that kills a process when its input ends. Only this process holds the other end.
struct Watchdog(Child);

impl Watchdog {
    fn start(pid: u32) -> io::Result<Watchdog> {
        // In a group of its own, because test runners kill whole groups.
        let shell = Command::new("/bin/sh")
            .args(["-c", &format!("read -r line; kill -KILL {pid}")])
            .process_group(0)
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()?;
        Ok(Watchdog(shell))
    }
}

impl Drop for Watchdog {
    /// Kills the shell, so that the shell cannot kill another process that gets the same PID.
    fn drop(&mut self) {
        kill_and_reap(&mut self.0);
    }
}

fn kill_and_reap(process: &mut Child) {
    let _ = process.kill();
    let _ = process.wait();
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::os::unix::process::ExitStatusExt;

    use super::*;

    #[test]
    fn watchdog_kills_when_its_input_ends() {
        let mut victim = Command::new("sleep").arg("60").spawn().unwrap();
        let mut watchdog = Watchdog::start(victim.id()).unwrap();
        drop(watchdog.0.stdin.take());
        assert_eq!(victim.wait().unwrap().signal(), Some(libc::SIGKILL));
    }

    #[test]
    fn dropped_watchdog_kills_nothing() {
        let mut spared = Command::new("cat").stdin(Stdio::piped()).spawn().unwrap();
        drop(Watchdog::start(spared.id()).unwrap());
        assert!(spared.wait().unwrap().success());
    }
}

//! Fault injection: runs a process that uses a store and, for each system call that modifies a file
//! in turn, kills the process there or fails the call.
//!
//! The process is traced with `ptrace`, which also sees the calls of RocksDB's threads. The
//! register access is specific to x86-64.

use std::io::{Read, Seek};
use std::os::unix::process::CommandExt;
use std::process::Stdio;

use base::child_process;
use nix::sys::ptrace::{self, Options};
use nix::sys::signal::{Signal, kill};
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::unistd::Pid;

use super::*;

#[derive(Clone, Copy, Debug)]
enum Fault {
    Kill,
    /// The call does nothing and returns this error.
    Error(i32),
}

struct Step {
    run: fn(&mut Storage),
    /// The history afterwards.
    leaves: &'static [i64],
    /// If the step is interrupted, any prefix of the previous history with this many transactions
    /// may remain.
    keeps: usize,
}

const fn step(run: fn(&mut Storage), leaves: &'static [i64]) -> Step {
    Step {
        run,
        leaves,
        keeps: usize::MAX,
    }
}

/// The child's workload: the steps after each of two starts.
const STARTS: [&[Step]; 2] = [
    &[
        step(|s| s.append([1]), &[1]),
        step(|s| s.append([2]), &[1, 2]),
        step(|s| s.snapshot(1, 2), &[1, 2]),
        step(|s| s.append([3]), &[1, 2, 3]),
        step(|s| s.snapshot(3, 3), &[1, 2, 3]),
        step(|s| s.purge(3), &[1, 2, 3]),
        step(|s| s.checkpoint(3), &[1, 2, 3]),
    ],
    &[
        step(|s| s.append([4]), &[1, 2, 3, 4]),
        step(|s| s.append([5]), &[1, 2, 3, 4, 5]),
        step(|s| s.append([E1 + 1]), &[1, 2, 3, 4, 5, E1 + 1]),
        Step {
            keeps: 4,
            ..step(|s| s.log.truncate(Zxid(4)).unwrap(), &[1, 2, 3, 4])
        },
        // A snapshot that is newer than all files.
        step(|s| s.install([7]), &[7]),
        step(|s| s.append([8]), &[7, 8]),
        step(|s| s.append([E2 + 1]), &[7, 8, E2 + 1]),
        // One that the old log must not continue.
        Step {
            keeps: 0,
            ..step(|s| s.install([6, 8]), &[6, 8])
        },
        step(|s| s.append([9]), &[6, 8, 9]),
    ],
];
const DONE: &str = "a step is done";

/// Ends with the first error.
fn live(dir: &Path) {
    let config = StorageConfig {
        data_log_dir: dir.join("log"),
        ..StorageConfig::new(dir.join("data"))
    };
    for steps in STARTS {
        let (mut storage, _) = open(&config).unwrap();
        for step in steps {
            (step.run)(&mut storage);
            println!("{DONE}");
        }
    }
}

/// Runs the child and injects `fault` at call number `at`. Returns the child's output and whether
/// that call was reached.
fn run(dir: &Path, at: usize, fault: Fault) -> (String, bool) {
    let mut output = tempfile::tempfile().unwrap();
    let mut command = child_process::command(dir);
    command
        .env("RUST_BACKTRACE", "0")
        .stdout(Stdio::from(output.try_clone().unwrap()))
        .stderr(Stdio::null());
    // SAFETY: a plain system call between fork and exec.
    #[expect(
        unsafe_code,
        reason = "the child must ask to be traced before it executes"
    )]
    unsafe {
        command.pre_exec(|| Ok(ptrace::traceme()?))
    };
    let mut child = command.spawn().unwrap();
    let reached = trace(Pid::from_raw(child.id() as i32), at, fault);
    // `trace` has already reaped the child.
    let _ = child.wait();
    let mut text = String::new();
    output.rewind().unwrap();
    output.read_to_string(&mut text).unwrap();
    (text, reached)
}

/// Traces all threads of a process until it ends.
///
/// A `ptrace` call fails if the thread was killed meanwhile. The next `waitpid` then reports the
/// exit.
fn trace(process: Pid, at: usize, fault: Fault) -> bool {
    let options =
        Options::PTRACE_O_TRACESYSGOOD | Options::PTRACE_O_TRACECLONE | Options::PTRACE_O_EXITKILL;
    // Only the processes that this thread traces, because `Command` in other tests waits for its
    // own.
    let traced = WaitPidFlag::__WALL | WaitPidFlag::__WNOTHREAD;
    // The process stops just after its exec.
    waitpid(process, Some(traced)).unwrap();
    ptrace::setoptions(process, options).unwrap();
    ptrace::syscall(process, None).unwrap();
    let mut calls = 0;
    // The thread whose call has to fail.
    let mut failing = None;
    loop {
        let (thread, signal) = match waitpid(None, Some(traced)).unwrap() {
            WaitStatus::Exited(thread, _) | WaitStatus::Signaled(thread, ..)
                if thread == process =>
            {
                return calls > at;
            }
            WaitStatus::PtraceSyscall(thread) => {
                let Ok(mut now) = ptrace::getregs(thread) else {
                    continue;
                };
                if let Fault::Error(code) = fault
                    && failing == Some(thread)
                {
                    failing = None;
                    now.rax = -i64::from(code) as u64;
                    let _ = ptrace::setregs(thread, now);
                } else if now.rax as i64 == BEFORE_A_CALL && changes_a_file(&now, fault) {
                    calls += 1;
                    match fault {
                        Fault::Kill if calls == at + 1 => kill(process, Signal::SIGKILL).unwrap(),
                        Fault::Error(_) if calls == at + 1 => {
                            failing = Some(thread);
                            now.orig_rax = u64::MAX;
                            let _ = ptrace::setregs(thread, now);
                        }
                        _ => {}
                    }
                }
                (thread, None)
            }
            // A thread that has started another, or the new thread.
            WaitStatus::PtraceEvent(thread, ..) | WaitStatus::Stopped(thread, Signal::SIGSTOP) => {
                (thread, None)
            }
            WaitStatus::Stopped(thread, signal) => (thread, Some(signal)),
            _ => continue,
        };
        let _ = ptrace::syscall(thread, signal);
    }
}

/// The value of the result register at system call entry.
const BEFORE_A_CALL: i64 = -(libc::ENOSYS as i64);

fn changes_a_file(now: &libc::user_regs_struct, fault: Fault) -> bool {
    let creates = |flags: u64| flags & libc::O_CREAT as u64 != 0;
    match now.orig_rax as libc::c_long {
        // Ignore writes to stdout and stderr.
        libc::SYS_write | libc::SYS_pwrite64 | libc::SYS_writev => now.rdi > 2,
        libc::SYS_open => creates(now.rsi),
        libc::SYS_openat => creates(now.rdx),
        // A kill leaves the same files before and after a sync.
        libc::SYS_fsync | libc::SYS_fdatasync => matches!(fault, Fault::Error(_)),
        libc::SYS_ftruncate | libc::SYS_fallocate => true,
        libc::SYS_rename | libc::SYS_renameat | libc::SYS_renameat2 => true,
        libc::SYS_mkdir | libc::SYS_mkdirat | libc::SYS_rmdir => true,
        libc::SYS_link | libc::SYS_linkat | libc::SYS_unlink | libc::SYS_unlinkat => true,
        _ => false,
    }
}

/// Injects the fault at each call in turn, and checks each time what a start finds.
fn every_step(fault: impl Fn(usize) -> Fault) {
    if let Some(dir) = child_process::directory() {
        return live(&dir);
    }
    let steps = Vec::from_iter(STARTS.into_iter().flatten());
    for at in 0.. {
        let server = Server::with_log_dir();
        let (output, reached) = run(server.root.path(), at, fault(at));
        let (done, left) = steps.split_at(output.matches(DONE).count());
        println!("call {at}, {:?}, after {} steps", fault(at), done.len());
        let before = done.last().map_or(&[][..], |step| step.leaves);
        let found = server.history();
        let explains = |step: &&Step| {
            found == step.leaves || (before.starts_with(&found) && found.len() >= step.keeps)
        };
        assert!(
            found == before || left.first().is_some_and(explains),
            "{found:x?}"
        );
        server.open().append([E3 + 1]);
        delete(&server.own(""));
        assert_eq!(server.history(), [found, vec![E3 + 1]].concat());
        if !reached {
            assert!(left.is_empty() && at > 100, "{output}");
            break;
        }
    }
}

#[test]
#[ignore = "needs ptrace"]
fn store_reopens_after_kill_at_any_syscall() {
    every_step(|_| Fault::Kill);
}

#[test]
#[ignore = "needs ptrace"]
fn store_reopens_after_failure_of_any_syscall() {
    let errors = [libc::EIO, libc::ENOSPC, libc::EACCES];
    every_step(|at| Fault::Error(errors[at % errors.len()]));
}

/// Kills `work` at each call in turn, on a new server from `prepare`, and lets `check` judge what
/// is left.
fn kill_at_every_call(prepare: fn() -> Server, work: fn(StorageConfig), check: fn(&Server)) {
    if let Some(dir) = child_process::directory() {
        return work(StorageConfig::new(dir));
    }
    for at in 0.. {
        let server = prepare();
        let (output, reached) = run(&server.config.data_dir, at, Fault::Kill);
        println!("call {at}");
        check(&server);
        if !reached {
            assert!(at > 10 && output.contains("1 passed"), "{output}");
            break;
        }
    }
}

#[test]
#[ignore = "needs ptrace"]
fn kill_during_a_start_never_hides_that_the_log_was_cut() {
    let prepare = || {
        let mut server = Server::with_logs(&[&[1, 2, 3]]);
        server.config.replay = Replay::None;
        server.open().join_epoch(1);
        crate::disk::mark::AckMark::create(&Layout::of(&server.config).log, Zxid(1)).unwrap();
        flip_entry(&server.file("log.1"), 2);
        server
    };
    let start = |mut config: StorageConfig| {
        config.replay = Replay::None;
        assert!(open(&config).unwrap().0.opened.may_have_cut_writes);
    };
    kill_at_every_call(prepare, start, |server| {
        let storage = server.open();
        assert_eq!(storage.log.last_zxid(), Zxid(1));
        assert!(storage.epochs.record().standing.is_of_unknown_age());
    });
}

#[test]
#[ignore = "needs ptrace"]
fn kill_during_an_install_leaves_no_gap_after_the_next_start() {
    let prepare = || Server::with_logs(&[&[1, 2], &[3]]);
    let install = |config| open(&config).unwrap().0.install([9]);
    kill_at_every_call(prepare, install, |server| {
        match server.history()[..] {
            [9] => assert_eq!(server.listing(), "snapshot.9"),
            [1, 2, 3] => assert_eq!(server.listing(), "log.1 log.3 snapshot.0"),
            ref other => panic!("{other:?}"),
        }
        assert!(!server.file("ferrokeeper.install-mark").exists());
    });
}

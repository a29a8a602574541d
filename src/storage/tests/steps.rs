//! Fault injection: runs a process that uses a store and, for each system call that modifies a file in turn, kills the
//! process there or fails the call.
//!
//! The process is traced with `ptrace`, which also sees the calls of RocksDB's threads. The register access is specific
//! to x86-64.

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

/// The child's workload. Prints each acknowledged zxid.
fn live(dir: &Path) -> Result<(), StorageError> {
    for _ in 0..2 {
        let mut storage = open(&config(dir), &mut Restored::default())?;
        for _ in 0..3 {
            let last = storage.log.last_zxid();
            let mut bytes = Vec::new();
            let path = format!("/n{}", last + 1);
            group::push(&mut bytes, &txn(last + 1, &path, Some(b"data")));
            storage.log.append(last + 1, &bytes)?;
            println!("ack {}", last + 1);
        }
        let zxid = storage.log.last_zxid();
        let mut batch = CheckpointBatch::new(zxid);
        for n in 1..=zxid {
            let node = StoredNode {
                stat: proto::StatPersisted {
                    mzxid: n,
                    ..Default::default()
                },
                data: Some(b"data"),
                ..StoredNode::default()
            };
            batch.put_node(&format!("/n{n}"), &node);
        }
        storage.state.write(batch)?;
    }
    Ok(())
}

/// Runs the child and injects `fault` at call number `at`. Returns the child's output and whether that call was
/// reached.
fn run(dir: &Path, at: usize, fault: Fault) -> (String, bool) {
    let mut output = tempfile::tempfile().unwrap();
    let mut command = child_process::command(dir);
    command
        .stdout(Stdio::from(output.try_clone().unwrap()))
        .stderr(Stdio::null());
    // SAFETY: a plain system call between fork and exec.
    unsafe { command.pre_exec(|| Ok(ptrace::traceme()?)) };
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
/// A `ptrace` call fails if the thread was killed meanwhile. The next `waitpid` then reports the exit.
fn trace(process: Pid, at: usize, fault: Fault) -> bool {
    let options =
        Options::PTRACE_O_TRACESYSGOOD | Options::PTRACE_O_TRACECLONE | Options::PTRACE_O_EXITKILL;
    // Only the processes that this thread traces, because `Command` in other tests waits for its own.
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
                } else if now.rax as i64 == BEFORE_A_CALL && changes_a_file(&now) {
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

fn changes_a_file(now: &libc::user_regs_struct) -> bool {
    let creates = |flags: u64| flags & libc::O_CREAT as u64 != 0;
    match now.orig_rax as libc::c_long {
        // Ignore writes to stdout and stderr.
        libc::SYS_write | libc::SYS_pwrite64 | libc::SYS_writev => now.rdi > 2,
        libc::SYS_open => creates(now.rsi),
        libc::SYS_openat => creates(now.rdx),
        libc::SYS_fsync | libc::SYS_fdatasync | libc::SYS_ftruncate | libc::SYS_fallocate => true,
        libc::SYS_rename | libc::SYS_renameat | libc::SYS_renameat2 => true,
        libc::SYS_mkdir | libc::SYS_mkdirat | libc::SYS_rmdir => true,
        libc::SYS_link | libc::SYS_linkat | libc::SYS_unlink | libc::SYS_unlinkat => true,
        _ => false,
    }
}

/// Killing a process loses nothing in the page cache, so these tests need no real disk. Their thousands of syncs would
/// slow down all other tests.
fn directory_in_memory() -> tempfile::TempDir {
    let memory = Path::new("/dev/shm");
    match crate::disk_space(memory) {
        Some((left, _)) if left >= 4 << 30 => tempfile::tempdir_in(memory),
        _ => tempfile::tempdir(),
    }
    .unwrap()
}

/// Injects the fault at each call in turn, and checks each time that the store reopens.
fn every_step(fault: impl Fn(usize) -> Fault) {
    if let Some(dir) = child_process::directory() {
        if let Err(error) = live(&dir) {
            println!("ends: {error}");
        }
        return;
    }
    let mut failures = Vec::new();
    for at in 0.. {
        let dir = directory_in_memory();
        let (output, reached) = run(dir.path(), at, fault(at));
        let mut acknowledged = output.lines().filter_map(|line| line.split_once("ack "));
        let acknowledged = acknowledged
            .next_back()
            .map_or(0, |(_, zxid)| zxid.parse().unwrap());
        let (storage, restored) = match open_at(dir.path()) {
            Ok(opened) => opened,
            Err(error) => {
                failures.push(format!("call {at}, {:?}: {error}\n{output}", fault(at)));
                continue;
            }
        };
        let last = storage.log.last_zxid();
        let found = format!("call {at}, {:?}: {last}, {output}", fault(at));
        // One more transaction may have reached the disk without its acknowledgement.
        assert!((acknowledged..=acknowledged + 1).contains(&last), "{found}");
        assert_eq!(restored.twin.nodes.len() as i64, last, "{found}");
        if !reached {
            assert_eq!(last, 6, "{found}");
            assert!(at > 50, "{found}");
            break;
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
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

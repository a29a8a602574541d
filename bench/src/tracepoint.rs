//! Counts how often the threads of some processes pass a kernel tracepoint or a uprobe, with
//! `perf_event_open`.

use std::fs::{self, File};
use std::io::{self, Read};
use std::os::fd::{FromRawFd, RawFd};
use std::str::FromStr;

use anyhow::{Context, Result};
use nix::libc;

use crate::process;

const EVENTS: &str = "/sys/kernel/tracing/events";

/// The argument `NAME=GROUP:EVENT`.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Tracepoint {
    name: String,
    id: u64,
}

impl FromStr for Tracepoint {
    type Err = String;

    fn from_str(text: &str) -> Result<Tracepoint, String> {
        let is_word = |name: &str| name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
        let (name, event) = text
            .split_once('=')
            .filter(|(name, _)| is_word(name))
            .ok_or("expected NAME=GROUP:EVENT, such as syscalls=raw_syscalls:sys_enter")?;

        let path = format!("{EVENTS}/{}/id", event.replace(':', "/"));
        let id = fs::read_to_string(&path).map_err(|e| {
            format!(
                "{path}: {e}. Counting needs root, and `mount -t tracefs none /sys/kernel/tracing`"
            )
        })?;
        Ok(Tracepoint {
            name: name.to_string(),
            id: id.trim().parse().map_err(|e| format!("{path}: {e}"))?,
        })
    }
}

pub(crate) struct Counter {
    pub name: String,
    /// One for each thread, which includes the threads that it starts later.
    files: Vec<File>,
}

impl Counter {
    pub(crate) fn open(tracepoint: &Tracepoint, pids: &[u32]) -> Result<Counter> {
        let name = tracepoint.name.clone();
        let mut files = Vec::new();
        for &pid in pids {
            for thread in process::threads(pid)? {
                match perf_event_open(tracepoint.id, thread) {
                    // The thread has ended meanwhile.
                    Err(e) if e.raw_os_error() == Some(libc::ESRCH) => {}
                    other => files.push(
                        other.with_context(|| format!("cannot count {name} in process {pid}"))?,
                    ),
                }
            }
        }
        Ok(Counter { name, files })
    }

    /// The count since `open`.
    pub(crate) fn read(&self) -> Result<u64> {
        let mut sum = 0;
        for mut file in &self.files {
            let mut count = [0; 8];
            file.read_exact(&mut count)?;
            sum += u64::from_ne_bytes(count);
        }
        Ok(sum)
    }
}

fn perf_event_open(tracepoint: u64, thread: u32) -> io::Result<File> {
    /// The first version of the kernel's `perf_event_attr`.
    #[repr(C)]
    #[derive(Default)]
    struct Attributes {
        kind: u32,
        size: u32,
        config: u64,
        sampling: [u64; 3],
        flags: u64,
        unused: [u64; 2],
    }
    const TYPE_TRACEPOINT: u32 = 2;
    const INHERIT: u64 = 1 << 1;
    const ANY_CPU: libc::c_long = -1;
    const NO_GROUP: libc::c_long = -1;
    const CLOSE_ON_EXEC: libc::c_ulong = 1 << 3;

    let mut attributes = Attributes {
        kind: TYPE_TRACEPOINT,
        size: size_of::<Attributes>() as u32,
        config: tracepoint,
        flags: INHERIT,
        ..Attributes::default()
    };

    // SAFETY: the kernel accesses only `size` bytes of `attributes`, and only during the call.
    let fd = unsafe {
        libc::syscall(
            libc::SYS_perf_event_open,
            &raw mut attributes,
            libc::c_ulong::from(thread),
            ANY_CPU,
            NO_GROUP,
            CLOSE_ON_EXEC,
        )
    };
    if fd < 0 {
        return Err(io::Error::last_os_error());
    }

    // SAFETY: the descriptor is new, and has no other owner.
    Ok(unsafe { File::from_raw_fd(fd as RawFd) })
}

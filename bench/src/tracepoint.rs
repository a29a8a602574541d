//! Counts how often the threads of some processes pass a kernel tracepoint or a uprobe.

use std::fs::File;
use std::io::Read;
use std::str::FromStr;

use anyhow::{Context, Result};
use nix::libc;
use platform::counters::{count_tracepoint, tracepoint_id};

use crate::process;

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

        Ok(Tracepoint {
            name: name.to_string(),
            id: tracepoint_id(event)?,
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
                match count_tracepoint(tracepoint.id, thread) {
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

//! The threads of this process. The portable implementation cannot list them.

use std::path::Path;
use std::time::Duration;

use nix::time::{ClockId, clock_gettime};

use crate::procfs;

const THREADS: &str = "/proc/self/task";

/// The CPU time that this thread has used.
#[inline]
pub fn cpu_time() -> Duration {
    clock_gettime(ClockId::CLOCK_THREAD_CPUTIME_ID).map_or(Duration::ZERO, Duration::from)
}

/// Whether the caller is certainly the only thread of the process.
pub fn is_only_thread() -> bool {
    cfg_select! {
        linux => procfs::list(THREADS).is_ok_and(|threads| threads.count() == 1),
        target_os = "macos" => {
            // SAFETY: the function has this signature in `pthread.h`, and no precondition.
            unsafe extern "C" {
                safe fn pthread_is_threaded_np() -> libc::c_int;
            }
            pthread_is_threaded_np() == 0
        }
        // SAFETY: the name is NUL-terminated. glibc has this flag since 2.32, and lets any thread
        // read it.
        _ => unsafe {
            let flag = libc::dlsym(libc::RTLD_DEFAULT, c"__libc_single_threaded".as_ptr());
            !flag.is_null() && flag.cast::<u8>().read() != 0
        },
    }
}

/// Gives a nice value to the calling thread, and to the threads with one of these names. The
/// portable implementation does nothing, because POSIX has one nice value for a whole process.
pub fn set_nice(nice: i32, names: &[&str]) {
    if crate::IS_PORTABLE {
        return;
    }

    let is_named = |id: &u32| {
        procfs::read(format!("{THREADS}/{id}/comm"))
            .is_ok_and(|name| names.contains(&name.trim_end()))
    };
    let named = procfs::ids(THREADS).into_iter().flatten().filter(is_named);
    // Thread 0 is the calling thread.
    for id in [0].into_iter().chain(named) {
        // SAFETY: a plain system call. On Linux it affects a single thread, and failure is
        // harmless.
        unsafe { libc::setpriority(libc::PRIO_PROCESS, id, nice) };
    }
}

/// One line for each thread, which says what the thread is doing.
pub fn describe_all() -> std::io::Result<Vec<String>> {
    let threads = procfs::list(THREADS)?;
    Ok(threads
        .filter_map(|thread| describe(&thread.path()))
        .collect())
}

/// What the kernel knows of the thread with this directory in /proc. `None` if the thread has
/// ended.
fn describe(dir: &Path) -> Option<String> {
    let read = |name| procfs::read(dir.join(name)).ok();
    let stat = read("stat")?;
    // The name may contain any character, but ends at the last parenthesis.
    let (id, rest) = stat.split_once(" (")?;
    let (name, fields) = rest.rsplit_once(") ")?;
    let state = match fields.split(' ').next()? {
        "R" => "running",
        "S" => "sleeping",
        "D" => "blocked on I/O",
        other => other,
    };

    let mut text = format!("thread {id} {name:?}: {state}");
    // Not every kernel shows these two files.
    if let Some(function) = read("wchan").filter(|name| !matches!(name.trim(), "" | "0")) {
        text += &format!(" in {}", function.trim());
    }
    let cpu_ns = read("schedstat").and_then(|text| text.split(' ').next()?.parse::<u64>().ok());
    if let Some(cpu_ns) = cpu_ns {
        text += &format!(", {} ms of CPU time", cpu_ns / 1_000_000);
    }
    Some(text)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    #[test]
    fn second_thread_is_not_the_only_one() {
        assert!(!std::thread::spawn(super::is_only_thread).join().unwrap());
    }
}

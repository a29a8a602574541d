//! Runs the current test again in a child process: to kill or trace the child, or to give the child
//! its own limits and mounts.

#![allow(clippy::unwrap_used)]

use std::fs::File;
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Set in a child only.
const DIRECTORY: &str = "FERROKEEPER_TEST_CHILD";

/// The command that runs the current test in a child. There [`directory`] returns `dir`.
pub fn command(dir: &Path) -> Command {
    let mut command = Command::new(std::env::current_exe().unwrap());
    command.args(arguments()).env(DIRECTORY, dir);
    command
}

/// The directory that the parent passed to [`command`], or `None` in the parent.
pub fn directory() -> Option<PathBuf> {
    std::env::var_os(DIRECTORY).map(PathBuf::from)
}

/// Runs `test` in a child that `launcher` starts. The launcher gets the child's command line as its
/// last arguments.
fn run_under(launcher: &[&str], test: impl FnOnce()) {
    if directory().is_some() {
        return test();
    }

    let child = Command::new(launcher[0])
        .args(&launcher[1..])
        .arg(std::env::current_exe().unwrap())
        .args(arguments())
        .env(DIRECTORY, "")
        .output()
        .unwrap();

    let [stdout, stderr] = [&child.stdout, &child.stderr].map(|text| String::from_utf8_lossy(text));
    // Indented, so that the child's report is not mistaken for the parent's.
    let report = format!("{stdout}{stderr}").replace('\n', "\n    ");
    assert!(
        child.status.success() && stdout.contains(" 1 passed"),
        "{report}"
    );
}

/// Runs `test` in a private mount namespace, where any user may mount a tmpfs. That takes root or
/// user namespaces, so mark the test as ignored. The extended tier runs the ignored tests.
pub fn in_mount_namespace(test: impl FnOnce()) {
    let unshare: &[&str] = if nix::unistd::geteuid().is_root() {
        &["unshare", "--mount"]
    } else {
        &["unshare", "--mount", "--map-root-user"]
    };
    run_under(unshare, test);
}

/// Runs `test` in a child process that may open 256 files.
pub fn with_low_limit(test: impl FnOnce()) {
    run_under(&["sh", "-c", "ulimit -n 256 && exec \"$@\"", "sh"], test);
}

/// Takes all free file descriptors below this number.
pub fn use_up_to(number: i32) -> Vec<File> {
    let files = std::iter::repeat_with(|| File::open("/dev/null").unwrap());
    files.take_while(|file| file.as_raw_fd() < number).collect()
}

fn arguments() -> [String; 4] {
    // The test runner names each thread after its test.
    let test = std::thread::current().name().unwrap().to_owned();
    ["--exact", &test, "--include-ignored", "--nocapture"].map(str::to_owned)
}

//! The directories of simulated servers, in shared memory if available. Each new process of a server gets a copy of the
//! previous process's directory, because the files of a killed process stay open and locked.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use storage::disk_space;

use super::system::disks;

/// A container may have less shared memory than a few worlds need.
const MEMORY_BYTES_MIN: u64 = 1 << 30;
/// The operator creates this file to declare that a server without data is new.
const INITIALIZE: &str = "data/initialize";

/// The directory of the world that runs in this process. The first call must come from outside a world.
pub fn of_world(process: u32) -> PathBuf {
    static PARENT: LazyLock<PathBuf> = LazyLock::new(|| {
        let memory = Path::new("/dev/shm");
        match disk_space(memory) {
            Some((_, size)) if size >= MEMORY_BYTES_MIN => memory.to_owned(),
            _ => std::env::temp_dir(),
        }
    });
    PARENT.join(format!("ferrokeeper-sim-{process:010}"))
}

pub fn prepare(dir: &Path, id: usize, zoo_cfg: &str) {
    let data = dir.join("data");
    fs::create_dir_all(&data).expect("there is space for a directory");
    write(&data.join("myid"), &id.to_string());
    let text = format!("dataDir={}\n{zoo_cfg}", data.display());
    write(&dir.join("zoo.cfg"), &text);
}

fn write(path: &Path, text: &str) {
    let written = fs::write(path, text).and_then(|()| File::open(path)?.sync_all());
    written.expect("there is space for a small file");
}

pub fn mark_new(dir: &Path) {
    write(&dir.join(INITIALIZE), "");
}

pub fn is_marked_new(dir: &Path) -> bool {
    dir.join(INITIALIZE).exists()
}

/// The directory for the next process.
pub fn next(dir: &Path) -> PathBuf {
    let name = dir.file_name().and_then(|name| name.to_str());
    let number: u32 = name.and_then(|name| name.parse().ok()).unwrap_or(0);
    dir.with_file_name((number + 1).to_string())
}

/// Copies a process's files for the next process. After a power failure, files are truncated to their synced length.
pub fn copy(dir: &Path, power_failed: bool) -> PathBuf {
    let next = next(dir);
    copy_all(dir, &next, power_failed).expect("no other thread runs");
    // The file contains the paths of the data directory and of the dynamic configuration.
    let file = next.join("zoo.cfg");
    let text = fs::read_to_string(&file).expect("a server always has its zoo.cfg");
    let [old, new] = [dir, &next].map(|dir| format!("{}/", dir.display()));
    write(&file, &text.replace(&old, &new));
    next
}

fn copy_all(from: &Path, to: &Path, power_failed: bool) -> io::Result<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let (from, to, about) = (entry.path(), to.join(entry.file_name()), entry.metadata()?);
        if about.is_dir() {
            copy_all(&from, &to, power_failed)?;
            continue;
        }
        let mut copy = File::create(to)?;
        // A ballast file is entirely sparse.
        if about.blocks() > 0 {
            io::copy(&mut File::open(from)?, &mut copy)?;
        }
        let synced = disks::synced_bytes(&about).min(about.len());
        copy.set_len(if power_failed { synced } else { about.len() })?;
        disks::set_synced_bytes(&copy.metadata()?, synced);
    }
    Ok(())
}
